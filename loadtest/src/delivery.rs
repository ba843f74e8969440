//! The item numbers and invalid items in one delivered request.

use opentelemetry_proto::tonic::collector::{
    logs::v1::ExportLogsServiceRequest, metrics::v1::ExportMetricsServiceRequest,
    trace::v1::ExportTraceServiceRequest,
};
use prost::Message;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    Signal,
    number::ItemNumber,
    skim::{ScannedItem, is_intact, read_number, skim},
    wire::{DecodeError, FieldCursor},
};

/// The field numbers of the timestamp in a log record and in a data point.
const LOG_TIME: u32 = 1;
const POINT_TIME: u32 = 3;

/// How thoroughly a backend checks requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckLevel {
    /// Decode the message as a real backend does, and recompute each item's checksum.
    Verify,
    /// Verify, and store only what the rules of Mimir, Prometheus, Loki and Tempo allow.
    Store,
    /// Only scan for item numbers, so that the backend uses little CPU in benchmarks.
    Skim,
}

/// Consecutive numbers of one stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SequenceRun {
    /// The first number.
    pub first: ItemNumber,
    /// The length of the run.
    pub count: u64,
}

/// A sample or log record, as far as a backend's rules on order are concerned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The item's number.
    pub number: ItemNumber,
    /// A hash of its series or stream.
    pub series: u64,
    /// Its timestamp in milliseconds.
    pub time: u64,
    /// A hash of a sample's value.
    pub value: u64,
}

/// The contents of one request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeliveredItems {
    /// Intact items, in the order of the request.
    pub runs: Vec<SequenceRun>,
    /// Items in the request, of any kind.
    pub items: u64,
    /// Items whose checksum does not match.
    pub corrupted: u64,
    /// Items without a number, which the generator did not send.
    pub strangers: u64,
    /// With [`CheckLevel::Store`], the intact samples or log records in the order of the request.
    pub entries: Vec<Entry>,
}

impl DeliveredItems {
    /// Reads an encoded and uncompressed export request of `signal`.
    pub fn read(signal: Signal, body: &[u8], check: CheckLevel) -> Result<Self, DecodeError> {
        if check != CheckLevel::Skim {
            check_decodes(signal, body)?;
        }
        let mut delivery = Self::default();
        let mut scratch = Vec::new();
        skim(signal, body, |item| {
            delivery.items += 1;
            let Some(offsets) = item.offsets else {
                delivery.strangers += 1;
                return Ok(());
            };
            let is_valid =
                check == CheckLevel::Skim || is_intact(body, &item, offsets, &mut scratch);
            match read_number(body, offsets) {
                Some(number) if is_valid => {
                    delivery.push(number);
                    if check == CheckLevel::Store && signal != Signal::Traces {
                        delivery.entries.push(Entry::read(body, &item, number)?);
                    }
                }
                _ => delivery.corrupted += 1,
            }
            Ok(())
        })?;
        Ok(delivery)
    }

    /// Collects the items of a request in another protocol than OTLP. `None` is a corrupt item.
    pub(crate) fn from_numbers(numbers: Vec<Option<ItemNumber>>) -> Self {
        let mut delivery = Self::default();
        for number in numbers {
            delivery.items += 1;
            match number {
                Some(number) => delivery.push(number),
                None => delivery.corrupted += 1,
            }
        }
        delivery
    }

    /// Removes and returns the last `count` intact items, for a partial success.
    pub(crate) fn split_off(&mut self, count: u64) -> Self {
        let mut rejected = Self::default();
        while let Some(mut run) = self.runs.pop() {
            let taken = run.count.min(count - rejected.items);
            run.count -= taken;
            rejected.items += taken;
            self.items -= taken;
            let sequence = run.first.sequence + run.count;
            if taken > 0 {
                rejected.runs.push(SequenceRun {
                    first: ItemNumber {
                        sequence,
                        ..run.first
                    },
                    count: taken,
                });
            }
            if run.count > 0 {
                self.runs.push(run);
                break;
            }
        }
        let remaining = self.entries.len().saturating_sub(rejected.items as usize);
        self.entries.truncate(remaining);
        rejected
    }

    /// Replaces the intact items by those that a backend has stored.
    pub(crate) fn keep_only(&mut self, stored: &[ItemNumber]) {
        self.items -= (self.entries.len() - stored.len()) as u64;
        self.runs.clear();
        for number in stored {
            self.push(*number);
        }
    }

    fn push(&mut self, number: ItemNumber) {
        if let Some(run) = self.runs.last_mut() {
            let next = ItemNumber {
                sequence: run.first.sequence.wrapping_add(run.count),
                ..run.first
            };
            if number == next {
                run.count += 1;
                return;
            }
        }
        self.runs.push(SequenceRun {
            first: number,
            count: 1,
        });
    }
}

impl Entry {
    /// A log stream is a resource and scope. A series is also a metric and a point's attributes.
    fn read(body: &[u8], item: &ScannedItem, number: ItemNumber) -> Result<Self, DecodeError> {
        let mut entry = Self {
            number,
            series: item.context,
            time: 0,
            value: 0,
        };
        let mut fields = FieldCursor::new(body, item.record.clone());
        while let Some(field) = fields.next()? {
            let payload = &body[field.payload];
            match item.point {
                None if field.number == LOG_TIME => {
                    let time = decode_milliseconds(payload)?;
                    return Ok(Self { time, ..entry });
                }
                None => {}
                Some(_) if field.number == POINT_TIME => entry.time = decode_milliseconds(payload)?,
                Some(point) if field.number == point.attributes => {
                    entry.series = xxh3_64_with_seed(payload, entry.series);
                }
                Some(point) if Some(field.number) == point.exemplars => {}
                Some(_) => entry.value = xxh3_64_with_seed(payload, entry.value),
            }
        }
        Ok(entry)
    }
}

fn decode_milliseconds(nanoseconds: &[u8]) -> Result<u64, DecodeError> {
    let bytes = nanoseconds.try_into().map_err(|_| DecodeError)?;
    Ok(u64::from_le_bytes(bytes) / 1_000_000)
}

fn check_decodes(signal: Signal, body: &[u8]) -> Result<(), DecodeError> {
    let decoded = match signal {
        Signal::Logs => ExportLogsServiceRequest::decode(body).map(drop),
        Signal::Metrics => ExportMetricsServiceRequest::decode(body).map(drop),
        Signal::Traces => ExportTraceServiceRequest::decode(body).map(drop),
    };
    decoded.map_err(|_| DecodeError)
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};

    use super::*;

    #[test]
    fn item_without_a_number_is_counted_as_unknown() {
        let request = ExportLogsServiceRequest {
            resource_logs: vec![ResourceLogs {
                scope_logs: vec![ScopeLogs {
                    log_records: vec![LogRecord::default(), LogRecord::default()],
                    ..Default::default()
                }],
                ..Default::default()
            }],
        };
        let delivery =
            DeliveredItems::read(Signal::Logs, &request.encode_to_vec(), CheckLevel::Verify);
        let expected = DeliveredItems {
            items: 2,
            strangers: 2,
            ..Default::default()
        };
        assert_eq!(delivery, Ok(expected));
    }

    #[test]
    fn the_last_items_are_split_off() {
        let number = |stream, sequence| ItemNumber {
            run: 1,
            stream,
            sequence,
        };
        let run = |first, count| SequenceRun { first, count };
        let whole = DeliveredItems {
            runs: vec![run(number(1, 10), 5), run(number(2, 0), 3)],
            items: 8,
            ..DeliveredItems::default()
        };

        let cases = [
            (0, 8, 0),
            (2, 6, 2),
            (3, 5, 3),
            (4, 4, 4),
            (8, 0, 8),
            (9, 0, 8),
        ];
        for (count, left, off) in cases {
            let mut remaining = whole.clone();
            let rejected = remaining.split_off(count);
            let sum =
                |delivery: &DeliveredItems| delivery.runs.iter().map(|run| run.count).sum::<u64>();
            assert_eq!((remaining.items, sum(&remaining)), (left, left), "{count}");
            assert_eq!((rejected.items, sum(&rejected)), (off, off), "{count}");
        }

        let mut whole = whole;
        let rejected = whole.split_off(4);
        assert_eq!(rejected.runs, [run(number(2, 0), 3), run(number(1, 14), 1)]);
    }

    #[test]
    fn only_verifying_decodes_as_a_backend_does() {
        // A resource with a non-UTF-8 attribute key is valid on the wire, but fails to decode.
        let body = [0x0a, 7, 0x0a, 5, 0x0a, 3, 0x0a, 1, 0xff];
        assert_eq!(
            DeliveredItems::read(Signal::Logs, &body, CheckLevel::Verify),
            Err(DecodeError)
        );
        assert_eq!(
            DeliveredItems::read(Signal::Logs, &body, CheckLevel::Skim),
            Ok(DeliveredItems::default())
        );
    }
}
