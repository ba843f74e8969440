//! Reads and splits the log records of an encoded request.

use std::borrow::Cow;

use data_encoding::HEXLOWER;
use log_budget::{Candidates, LineTally, LogLevel, LogLine, Verdict};
use protos::{
    AttributeValue, Fields, LogRecord, MemoryMeter, Resource, Signal, Value,
    edit::{Encoded, Message, edit_metered},
    resources,
};
use support::line_budget::{SAMPLE_RATE, prior_sample_rate, write_service_part};

/// Field numbers of `LogRecord`.
const TIME: u32 = 1;
const BODY: u32 = 5;
const ATTRIBUTE: u32 = 6;
const OBSERVED_TIME: u32 = 11;
const EVENT_NAME: u32 = 12;

/// Field numbers of `KeyValue`.
const KEY: u32 = 1;
const VALUE: u32 = 2;

/// The field number of a string in `AnyValue`.
const STRING_VALUE: u32 = 1;

fn records_of(resource: Resource<'_>) -> impl Iterator<Item = LogRecord<'_>> {
    resource
        .scopes()
        .flat_map(|scope| scope.entries())
        .map(LogRecord::new)
}

pub(super) fn all(body: &[u8]) -> impl Iterator<Item = (Resource<'_>, LogRecord<'_>)> {
    resources(body).flat_map(|resource| records_of(resource).map(move |record| (resource, record)))
}

/// What a budget needs of every record. It is read in one pass.
#[derive(Default)]
struct RecordCost {
    time: i64,
    observed_time: i64,
    bytes: usize,
}

impl RecordCost {
    #[inline]
    fn new(record: LogRecord<'_>) -> Self {
        let nanoseconds = |time: u64| i64::try_from(time).unwrap_or(i64::MAX);
        let mut cost = Self::default();
        for field in record.fields() {
            match (field.number, field.value) {
                (TIME, Value::Fixed64(time)) => cost.time = nanoseconds(time),
                (OBSERVED_TIME, Value::Fixed64(time)) => cost.observed_time = nanoseconds(time),
                (BODY, Value::Bytes(body)) => cost.bytes += value_size(body),
                (ATTRIBUTE, Value::Bytes(attribute)) => cost.bytes += attribute_size(attribute),
                (EVENT_NAME, Value::Bytes(name)) => cost.bytes += name.len(),
                _ => {}
            }
        }
        cost
    }
}

/// The length of a string, or else of the encoded `AnyValue`.
#[inline]
fn value_size(value: &[u8]) -> usize {
    let text = Fields::new(value).find(|field| field.number == STRING_VALUE);
    text.and_then(|text| text.value.bytes())
        .unwrap_or(value)
        .len()
}

#[inline]
fn attribute_size(attribute: &[u8]) -> usize {
    let sizes = Fields::new(attribute).map(|field| match (field.number, field.value) {
        (KEY, Value::Bytes(key)) => key.len(),
        (VALUE, Value::Bytes(value)) => value_size(value),
        _ => 0,
    });
    sizes.sum()
}

/// Counts the records by the service that the attributes `by` name.
pub(super) fn tally(body: &[u8], by: &[String], now: i64) -> LineTally {
    let mut tally = LineTally::new(now);
    let mut service = String::new();
    let mut values = Vec::with_capacity(by.len());
    for resource in resources(body) {
        values.clear();
        values.extend(
            by.iter()
                .map(|name| resource.attribute(name).map(|value| value.to_text())),
        );
        let depends_on_record = values.contains(&None);

        for (index, record) in records_of(resource).enumerate() {
            if index == 0 || depends_on_record {
                service.clear();
                for (name, value) in by.iter().zip(&values) {
                    if let Some(value) = value {
                        write_service_part(&mut service, name, value);
                    } else if let Some(value) = record.attributes().get(name) {
                        write_service_part(&mut service, name, &value.to_text());
                    }
                }
                tally.set_service(&service);
            }
            let cost = RecordCost::new(record);
            tally.add(cost.time, cost.observed_time, cost.bytes);
        }
    }
    tally
}

/// A structured body is judged as the JSON that it resembles.
pub(super) fn add_candidate(
    candidates: &mut Candidates,
    record: LogRecord<'_>,
    is_exempt: impl FnOnce(&str) -> bool,
) {
    let attributes: Vec<_> = (record.attributes())
        .map(|attribute| (attribute.key, attribute.value.to_text()))
        .collect();
    let mut text = record.body().to_text();
    if text.is_empty() {
        text = match record.event_name() {
            "" => AttributeValue::Map(record.attributes()).to_text(),
            name => Cow::Borrowed(name),
        };
    }

    let cost = RecordCost::new(record);
    candidates.push(&LogLine {
        text: &text,
        attributes: &attributes,
        bytes: cost.bytes,
        time: if cost.time == 0 {
            cost.observed_time
        } else {
            cost.time
        },
        level: LogLevel::from_severity_number(record.severity_number())
            .or_else(|| LogLevel::from_field(record.severity_text())),
        trace_id: match record.trace_id() {
            [] => None,
            id => Some(HEXLOWER.encode(id).into()),
        },
        sample_rate: find_sample_rate(record),
        is_exempt: is_exempt(&text),
    });
}

fn find_sample_rate(record: LogRecord<'_>) -> f64 {
    let value = record.attributes().get(SAMPLE_RATE);
    prior_sample_rate(value.map(|value| value.to_text()).as_deref())
}

/// The request without the records that are over the budget.
pub(super) fn kept(body: &[u8], verdicts: &[Verdict], meter: &mut dyn MemoryMeter) -> Vec<u8> {
    edit_records(body, verdicts, meter, |record, verdict| match verdict {
        Verdict::Pass => {}
        Verdict::Sample(rate) => {
            let rate = find_sample_rate(LogRecord::new(record.bytes())) * f64::from(rate);
            let value = if rate as i64 as f64 == rate {
                Encoded::from(rate as i64)
            } else {
                Encoded::from(rate)
            };
            record.attributes(|attributes| attributes.set(SAMPLE_RATE, value));
        }
        Verdict::Overflow => record.remove(),
    })
}

/// The request with only the records that are over the budget.
pub(super) fn overflow(body: &[u8], verdicts: &[Verdict], meter: &mut dyn MemoryMeter) -> Vec<u8> {
    edit_records(body, verdicts, meter, |record, verdict| {
        if verdict != Verdict::Overflow {
            record.remove();
        }
    })
}

fn edit_records(
    body: &[u8],
    verdicts: &[Verdict],
    meter: &mut dyn MemoryMeter,
    edit: impl Fn(&mut Message<'_, '_>, Verdict),
) -> Vec<u8> {
    let mut verdicts = verdicts.iter().copied();
    let edited = edit_metered(Signal::Logs, body, meter, |resource| {
        resource.each(&mut |scope| {
            scope.each(&mut |record| edit(record, verdicts.next().unwrap_or(Verdict::Pass)));
        });
    });
    edited.unwrap_or_else(|| body.to_vec())
}

#[cfg(test)]
mod tests {
    use log_budget::TenantBudget;
    use protos::{StateCharge, write};

    use super::*;
    use crate::processor::threshold::Randomness;

    const TRACE_ID: u32 = 9;

    fn field(number: u32, content: &[u8]) -> Vec<u8> {
        let mut message = Vec::new();
        write::bytes(&mut message, number, content);
        message
    }

    #[test]
    fn body_and_attributes_are_charged() {
        let value = field(VALUE, &field(STRING_VALUE, &[b'x'; 300]));
        let record = [
            field(BODY, &field(STRING_VALUE, b"failed")),
            field(ATTRIBUTE, &[field(KEY, b"stack"), value].concat()),
            field(TRACE_ID, &[1; 16]),
        ];
        let cost = RecordCost::new(LogRecord::new(&record.concat()));
        assert_eq!(cost.bytes, "failed".len() + "stack".len() + 300);
    }

    #[test]
    fn traces_are_kept_in_the_order_of_the_samplers_randomness() {
        const BUDGET: u64 = 1000;
        const SECOND: i64 = 1_800_000_000;

        let ids: Vec<_> = (1..=2000_u128).map(u128::to_be_bytes).collect();
        let body = field(BODY, &field(STRING_VALUE, b"order"));
        let records: Vec<_> = (ids.iter())
            .flat_map(|id| field(2, &[body.as_slice(), &field(TRACE_ID, id)].concat()))
            .collect();
        let request = field(1, &field(2, &records));

        let mut budget = TenantBudget::new(SECOND, StateCharge::default()).unwrap();
        let mut tally = tally(&request, &[], SECOND * 1_000_000_000);
        budget.count(&mut tally, BUDGET);
        let candidates = Candidates::collect(&tally, BUDGET, all(&request), |all, (_, record)| {
            add_candidate(all, record, |_| false);
        });
        let verdicts = budget.select(&mut tally, candidates).verdicts;

        // The first lines of a pattern always pass.
        let mut outcomes: Vec<_> = (ids.iter().zip(verdicts).skip(5))
            .map(|(id, verdict)| {
                (
                    Randomness::of_hashed_trace(id).text(),
                    verdict != Verdict::Overflow,
                )
            })
            .collect();
        outcomes.sort();
        assert!(outcomes.is_sorted_by_key(|(_, is_kept)| *is_kept));
        let kept = outcomes.iter().filter(|(_, is_kept)| *is_kept).count();
        assert!((900..1100).contains(&kept), "{kept}");
    }
}
