//! The time under which an archive files a log record, a data point or a span.

use std::ops::RangeInclusive;

use bytes::Bytes;
use protos::{
    DataPoint, LogRecord, Metric, MetricKind, Signal, Span, SplitGranularity, SplitPart,
    split_except,
};

const SECOND_NANOSECONDS: u64 = 1_000_000_000;

/// The Unix second of an encoded item, if it has a time.
pub fn item_second(signal: Signal, item: &[u8]) -> Option<u64> {
    let second = |time: u64| (time > 0).then_some(time / SECOND_NANOSECONDS);
    match signal {
        Signal::Logs => {
            let record = LogRecord::new(item);
            second(record.time_unix_nano()).or_else(|| second(record.observed_time_unix_nano()))
        }
        // All types of data point have their time in the same field.
        Signal::Metrics => second(DataPoint::new(MetricKind::Gauge, item).time_unix_nano()),
        Signal::Traces => {
            let span = Span::new(item);
            second(span.start_time_unix_nano()).or_else(|| second(span.end_time_unix_nano()))
        }
    }
}

/// The Unix second of each item of a request. Items without a time get `accepted`.
pub fn item_seconds(signal: Signal, body: &[u8], accepted: u64) -> Vec<u64> {
    let second = |item: &[u8]| item_second(signal, item).unwrap_or(accepted);
    let scopes = protos::resources(body).flat_map(|resource| resource.scopes());
    let entries = scopes.flat_map(|scope| scope.entries());
    if signal == Signal::Metrics {
        let points = entries.flat_map(|metric| Metric::new(metric).points());
        points.map(|point| second(point.bytes())).collect()
    } else {
        entries.map(second).collect()
    }
}

/// The items of a request for which `is_wanted` holds, if there are any. It is called in order.
pub fn select_items(
    signal: Signal,
    body: &Bytes,
    mut is_wanted: impl FnMut(&[u8]) -> bool,
) -> Option<SplitPart> {
    let key = |item: &[u8]| u64::from(is_wanted(item));
    split_except(signal, body, SplitGranularity::Item, 0, key).pop()
}

/// The name of an unpartitioned object up to its ID, which has the Unix seconds that its items span.
pub fn unpartitioned_name(signal: Signal, seconds: &RangeInclusive<u64>) -> String {
    format!("{signal}_{}-{}", seconds.start(), seconds.end())
}

/// The seconds in a name that starts with an [`unpartitioned_name`].
pub fn parse_seconds(name: &str) -> Option<RangeInclusive<u64>> {
    let (first, last) = name.split('_').nth(1)?.split_once('-')?;
    let seconds: RangeInclusive<u64> = first.parse().ok()?..=last.parse().ok()?;
    (!seconds.is_empty()).then_some(seconds)
}

#[cfg(test)]
mod tests {
    use protos::Budget;

    use super::*;

    #[test]
    fn items_of_every_signal_have_their_own_time_or_that_of_acceptance() {
        let logs = r#"{"resourceLogs":[{"scopeLogs":[{"logRecords":[
            {"timeUnixNano":"1999999999","observedTimeUnixNano":"5000000000"},
            {"observedTimeUnixNano":"2000000000"},{}]}]}]}"#;
        let metrics = r#"{"resourceMetrics":[{"scopeMetrics":[{"metrics":[
            {"sum":{"dataPoints":[{"startTimeUnixNano":"1","timeUnixNano":"1000000000"}]}},
            {"histogram":{"dataPoints":[{"timeUnixNano":"2000000000"},{}]}}]}]}]}"#;
        let spans = r#"{"resourceSpans":[{"scopeSpans":[{"spans":[
            {"startTimeUnixNano":"1000000000","endTimeUnixNano":"5000000000"},
            {"endTimeUnixNano":"2000000000"},{}]}]}]}"#;

        for (signal, json) in Signal::ALL.into_iter().zip([logs, metrics, spans]) {
            let body = protos::json::to_protobuf(signal, json.as_bytes(), &Budget::UNLIMITED);
            let body = Bytes::from(body.unwrap());
            assert_eq!(item_seconds(signal, &body, 9), [1, 2, 9], "{signal}");

            let is_wanted = |item: &[u8]| item_second(signal, item) != Some(2);
            let part = select_items(signal, &body, is_wanted).unwrap();
            assert_eq!(item_seconds(signal, &part.body, 9), [1, 9], "{signal}");
            assert_eq!(select_items(signal, &body, |_| false), None);
        }
    }

    #[test]
    fn name_has_the_seconds_of_its_items() {
        let name = unpartitioned_name(Signal::Logs, &(5..=70));
        assert_eq!(name, "logs_5-70");
        assert_eq!(parse_seconds(&format!("{name}_1.json")), Some(5..=70));
        for other in ["logs_1.json", "logs_7-5_1.json", "logs_a-b_1.json"] {
            assert_eq!(parse_seconds(other), None);
        }
    }
}
