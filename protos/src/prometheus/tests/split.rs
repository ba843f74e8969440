//! Checks request splitting against decoded requests.

use proptest::prelude::*;

use super::arbitrary;
use crate::merge;
use crate::otlp::Message;
use crate::prometheus::messages::v1::{self, MetricMetadata, TimeSeries, WriteRequest};
use crate::prometheus::{
    LabelSet, Labels, Parts, SeriesWriter, Written, select, series, series_hashes, split_points,
    up_to, without_metadata,
};

/// An item with the labels of its series.
type Item = (Vec<v1::Label>, Vec<u8>);

/// All items in order, and all exemplars.
fn flatten_items(request: &WriteRequest) -> (Vec<Item>, Vec<v1::Exemplar>) {
    let mut items = Vec::new();
    for series in &request.timeseries {
        for sample in &series.samples {
            items.push((series.labels.clone(), sample.encode_to_vec()));
        }
        for histogram in &series.histograms {
            items.push((series.labels.clone(), histogram.encode_to_vec()));
        }
    }
    let exemplars = request.timeseries.iter().flat_map(|s| s.exemplars.clone());
    (items, exemplars.collect())
}

fn decode(body: &[u8]) -> WriteRequest {
    WriteRequest::decode(body).unwrap()
}

proptest! {
    #[test]
    fn parts_hold_every_item_once_in_order(
        request in arbitrary::request(),
        boundaries in prop::collection::vec(0..40u64, 0..5),
    ) {
        let body = request.encode_to_vec();
        let (items, exemplars) = flatten_items(&request);
        let total = items.len() as u64;
        let mut boundaries: Vec<u64> = boundaries.into_iter().map(|at| at.min(total)).collect();
        boundaries.extend([0, total]);
        boundaries.sort_unstable();
        boundaries.dedup();
        let ranges = boundaries.windows(2).map(|ends| ends[0]..ends[1]);
        let pieces: Vec<_> = ranges.map(|items| (select(&body, |item| items.contains(&item)), items)).collect();
        for (piece, range) in &pieces {
            let own = &items[range.start as usize..range.end as usize];
            prop_assert_eq!(&flatten_items(&decode(piece)).0, own);
        }
        let bodies: Vec<bytes::Bytes> = pieces.into_iter().map(|(body, _)| body.into()).collect();
        if !bodies.is_empty() {
            let merged = decode(&merge(&bodies));
            prop_assert_eq!(flatten_items(&merged), (items, exemplars));
            let names = |request: &WriteRequest| -> std::collections::BTreeSet<String> {
                request.metadata.iter().map(|m| m.metric_family_name.clone()).collect()
            };
            prop_assert_eq!(names(&merged), names(&request));
        }
    }

    #[test]
    fn parts_respect_size_limit(request in arbitrary::request(), bytes_max in 1..400usize) {
        let request = WriteRequest { metadata: Vec::new(), ..request };
        let body = request.encode_to_vec();
        let total = flatten_items(&request).0.len() as u64;
        let mut ends = split_points(&body, bytes_max);
        prop_assert!(ends.is_sorted_by(|a, b| a < b) && ends.iter().all(|at| (1..total).contains(at)));
        ends.push(total);
        let mut start = 0;
        for end in ends.into_iter().filter(|end| *end > 0) {
            let piece = select(&body, |item| (start..end).contains(&item));
            prop_assert!(piece.len() <= bytes_max || end - start == 1, "{start}..{end}");
            start = end;
        }
    }

    #[test]
    fn series_views_count_their_items(request in arbitrary::request()) {
        let body = request.encode_to_vec();
        for (view, series) in series(&body).zip(&request.timeseries) {
            prop_assert_eq!(view.items() as usize, series.samples.len() + series.histograms.len());
            let times = series.samples.iter().map(|sample| sample.timestamp);
            let times = times.chain(series.histograms.iter().map(|h| h.timestamp));
            let (written, latest) = view.survey();
            prop_assert_eq!(latest, times.max());
            let counts = [written.samples, written.histograms, written.exemplars, written.metadata];
            let own = [series.samples.len(), series.histograms.len(), series.exemplars.len(), 0];
            prop_assert_eq!(counts.map(|count| count as usize), own);
        }
        let again: Vec<u64> = series_hashes(&body).collect();
        prop_assert_eq!(again.len(), request.timeseries.len());
        for (hash, one) in again.iter().zip(&request.timeseries) {
            for (other_hash, other) in again.iter().zip(&request.timeseries) {
                prop_assert_eq!(hash == other_hash, one.labels == other.labels);
            }
        }
    }

    #[test]
    fn copy_keeps_selected_parts(request in arbitrary::request(), earliest in any::<i64>()) {
        let body = request.encode_to_vec();
        for parts in [
            Parts::ALL,
            Parts { exemplars: false, ..Parts::ALL },
            Parts { histograms: false, ..Parts::ALL },
            Parts { custom_buckets: false, ..Parts::ALL },
            Parts { starts: false, ..Parts::ALL },
            Parts { earliest, ..Parts::ALL },
        ] {
            let mut writer = SeriesWriter::new();
            for series in series(&body) {
                writer.copy(series.labels().encoded(), series, parts);
            }
            let mut expected = WriteRequest { metadata: Vec::new(), ..request.clone() };
            let has_items = |s: &TimeSeries| !s.samples.is_empty() || !s.histograms.is_empty();
            expected.timeseries.retain_mut(|series| {
                let had_items = has_items(series);
                series.samples.retain(|sample| sample.timestamp >= parts.earliest);
                series.histograms.retain(|h| parts.histograms && h.timestamp >= parts.earliest);
                series.histograms.retain(|h| parts.custom_buckets || h.schema != -53);
                series.exemplars.retain(|_| parts.exemplars);
                if !parts.starts {
                    series.samples.iter_mut().for_each(|sample| sample.start_timestamp = 0);
                    series.histograms.iter_mut().for_each(|histogram| histogram.start_timestamp = 0);
                }
                // Exemplar-only series are copied, but exemplars are dropped along with their
                // samples.
                has_items(series) || (!had_items && !series.exemplars.is_empty())
            });
            let (copied, written) = writer.take();
            prop_assert_eq!(written.items() as usize, flatten_items(&expected).0.len());
            prop_assert_eq!(decode(&copied), expected);
        }
    }
}

#[test]
fn existing_labels_win_over_added_ones() {
    let others = [("b", "2"), ("d", "4"), ("f", "6")].map(|(n, v)| (n.to_owned(), v.to_owned()));
    for (own, expected) in [
        (&[][..], r#"{b="2", d="4", f="6"}"#),
        (&[("a", "x")], r#"{a="x", b="2", d="4", f="6"}"#),
        (&[("d", "x")], r#"{b="2", d="x", f="6"}"#),
        (
            &[("b", "x"), ("c", "x"), ("g", "x")],
            r#"{b="x", c="x", d="4", f="6", g="x"}"#,
        ),
    ] {
        let mut encoded = Vec::new();
        let mut set: LabelSet = own.iter().copied().collect();
        set.encode(&mut encoded).unwrap();
        let mut out = Vec::new();
        Labels::new(&encoded).encode_with(&others, &mut out);
        assert_eq!(Labels::new(&out).to_string(), expected);
    }
}

#[test]
fn metadata_follows_its_series() {
    let series = |name: &str| TimeSeries {
        labels: vec![v1::Label {
            name: "__name__".to_owned(),
            value: name.to_owned(),
        }],
        samples: vec![v1::Sample {
            value: 1.0,
            timestamp: 1,
            start_timestamp: 0,
        }],
        ..TimeSeries::default()
    };
    let metadata = |name: &str| MetricMetadata {
        metric_family_name: name.to_owned(),
        ..MetricMetadata::default()
    };
    let request = WriteRequest {
        timeseries: ["a_total", "b_bucket", "b_sum"].map(series).into(),
        metadata: ["b", "a_total", "nobody"].map(metadata).into(),
    };

    let body = request.encode_to_vec();
    for (range, expected) in [
        (0..1, &["a_total", "nobody"][..]),
        (1..2, &["b"]),
        (1..3, &["b"]),
        (0..3, &["b", "a_total", "nobody"]),
    ] {
        let piece = decode(&select(&body, |item| range.contains(&item)));
        let names = piece.metadata.iter().map(|m| m.metric_family_name.as_str());
        assert_eq!(names.collect::<Vec<_>>(), expected, "{range:?}");
    }

    let found: Vec<_> = crate::prometheus::metadata(&body)
        .map(|m| m.family)
        .collect();
    assert_eq!(found, ["b", "a_total", "nobody"]);
    let bare = decode(&without_metadata(&body));
    assert_eq!((bare.timeseries.len(), bare.metadata.len()), (3, 0));
}

#[test]
fn up_to_drops_only_later_items() {
    let mut writer = SeriesWriter::new();
    for (name, times) in [("a", &[1, 9, 2][..]), ("b", &[3]), ("c", &[9])] {
        let mut labels = LabelSet::new();
        labels.push("__name__", name);
        let mut encoded = Vec::new();
        labels.encode(&mut encoded).unwrap();
        for time in times {
            writer.sample(&encoded, 1.0, *time, None);
        }
    }
    let body = writer.take().0;
    assert_eq!(up_to(&body, 9), None);
    let left = up_to(&body, 8).unwrap();
    let times = |request: WriteRequest| -> Vec<i64> {
        let series = request.timeseries.into_iter();
        series
            .flat_map(|s| s.samples)
            .map(|s| s.timestamp)
            .collect()
    };
    assert_eq!(times(decode(&left.body)), [1, 2, 3]);
    let written = Written {
        samples: 3,
        ..Written::default()
    };
    assert_eq!((left.written, &*left.series), (written, "{__name__=\"a\"}"));
}
