//! Puts converted samples in time order. OTLP allows data points in any order, but Prometheus
//! discards a sample that follows a newer one of its series in a request, and returns success.

use hashbrown::HashMap;
use protos::prometheus::{Labels, SeriesView, SeriesWriter, metadata, series};

/// The field number of `WriteRequest.timeseries`.
const TIMESERIES: u32 = 1;

/// Sorts a write request that has one entry per data point, unless every series is in order.
pub(super) fn sorted_by_time(body: Vec<u8>) -> Vec<u8> {
    if is_in_order(&body) {
        return body;
    }
    let mut entries: Vec<_> = with_times(&body).collect();
    entries.sort_by_key(|(time, ..)| *time);
    let mut sorted = Vec::with_capacity(body.len());
    for (.., entry) in entries {
        protos::write::bytes(&mut sorted, TIMESERIES, entry.bytes());
    }
    let mut writer = SeriesWriter::new();
    for family in metadata(&body) {
        writer.metadata(&family);
    }
    sorted.extend(writer.take().0);
    sorted
}

fn is_in_order(body: &[u8]) -> bool {
    let mut newest = HashMap::new();
    with_times(body).all(|(time, labels, _)| {
        let previous = newest.insert(xxhash_rust::xxh3::xxh3_64(labels.encoded()), time);
        previous.is_none_or(|previous| previous <= time)
    })
}

/// The entries with their newest timestamps. One without samples stays with its predecessor.
fn with_times(body: &[u8]) -> impl Iterator<Item = (i64, Labels<'_>, SeriesView<'_>)> {
    series(body).scan(i64::MIN, |time, entry| {
        let (labels, latest) = entry.labels_and_latest();
        *time = latest.unwrap_or(*time);
        Some((*time, labels, entry))
    })
}

#[cfg(test)]
mod tests {
    use protos::prometheus::{LabelSet, Metadata, MetricKind};

    use super::*;

    fn write_request(samples: &[(&str, i64)]) -> Vec<u8> {
        let mut writer = SeriesWriter::new();
        for (name, time) in samples {
            let mut labels = LabelSet::new();
            let mut encoded = Vec::new();
            labels.push("__name__", name);
            labels.encode(&mut encoded).unwrap();
            writer.sample(&encoded, 1.0, *time, None);
        }
        writer.metadata(&Metadata {
            family: "a",
            kind: MetricKind::Gauge,
            help: "help",
            unit: "",
        });
        writer.take().0
    }

    #[test]
    fn request_is_sorted_only_if_a_series_is_out_of_order() {
        let ordered = write_request(&[("a", 2), ("b", 1), ("a", 3)]);
        assert_eq!(sorted_by_time(ordered.clone()), ordered);
        assert_eq!(
            sorted_by_time(write_request(&[("a", 3), ("b", 2), ("a", 1)])),
            write_request(&[("a", 1), ("b", 2), ("a", 3)])
        );
    }
}
