use protos::prometheus::{
    check_histogram,
    messages::{BucketSpan, Count, Histogram, ZeroCount},
};

use super::*;

#[test]
fn reset_applies_to_series_that_arrive_separately() {
    let mut node = TestNode::new(Aggregation::Histogram);
    node.send(&[
        ("m_count", 10, 5.0),
        ("m_count", 20, 8.0),
        ("m_count", 30, 9.0),
        ("m_sum", 10, 1.0),
    ]);
    node.send(&[
        ("m_bucket le=1", 10, 5.0),
        ("m_bucket le=1", 20, 2.0),
        ("m_bucket le=1", 30, 2.0),
    ]);
    node.run_until(80);
    node.send(&[("m_sum", 30, 40.0)]);

    assert_eq!(node.table.keys().len(), 1);
    assert_eq!(node.output("m_count"), "0@10 9@60");
    assert_eq!(node.output("m_bucket le=1"), "0@10 2@60");
    assert_eq!(node.output("m_sum"), "0@10 40@60");
}

#[test]
fn negative_observation_is_no_reset() {
    let mut node = TestNode::new(Aggregation::Histogram);
    node.send(&[
        ("m_bucket le=-1", 10, 5.0),
        ("m_sum", 10, 9.0),
        ("m_bucket le=-1", 20, 6.0),
        ("m_sum", 20, 7.0),
    ]);

    assert_eq!(node.output("m_bucket le=-1"), "0@10 1@60");
    assert_eq!(node.output("m_sum"), "0@10 -2@60");
}

#[test]
fn spellings_of_a_bound_merge_and_other_layouts_warn() {
    let mut node = TestNode::new(Aggregation::Histogram);
    for (second, value) in [(10, 1.0), (20, 3.0)] {
        node.send(&[
            ("m_bucket le=1 pod=a", second, value),
            ("m_bucket le=1.0 pod=b", second, value),
        ]);
    }
    assert_eq!(node.output("m_bucket le=1"), "0@10 4@60");
    assert!(!node.has_warned);

    node.send(&[("m_bucket le=2 pod=a", 150, 3.0)]);
    node.run_until(300);
    assert!(node.has_warned);
}

/// An integer histogram with consecutive buckets from `offset`.
fn native(schema: i32, offset: i32, counts: &[i64]) -> Histogram {
    let count: i64 = counts.iter().sum();
    Histogram {
        schema,
        count: Some(Count::Int(count as u64)),
        zero_count: Some(ZeroCount::Int(0)),
        sum: count as f64,
        positive_spans: vec![BucketSpan {
            offset,
            length: counts.len() as u32,
        }],
        positive_deltas: counts
            .iter()
            .zip([0].iter().chain(counts))
            .map(|(count, before)| count - before)
            .collect(),
        ..Histogram::default()
    }
}

/// Aggregates one sample per second, with a crash after each, and returns the total.
fn total_of(start: Option<i64>, samples: &[(&str, Histogram)]) -> Histogram {
    let mut node = TestNode::new(Aggregation::Histogram);
    for (second, (series, histogram)) in (10..).zip(samples) {
        let mut writer = SeriesWriter::new();
        writer
            .begin(&encode_labels(series))
            .histogram(&histogram.encode_to_vec(), at(second), start.map(at))
            .finish();
        node.receive(writer.bytes());

        let flush = node.table.checkpoint(&mut node.table.keys(), EPOCH);
        node.commit(flush);
        node.crash();
    }
    node.run_until(100);

    let emitted: Vec<_> = node
        .emitted
        .iter()
        .flat_map(|series| &series.histograms)
        .collect();
    for histogram in &emitted {
        check_histogram(&histogram.encode_to_vec()).unwrap();
    }
    assert_eq!(emitted[0].count, Some(Count::Int(0)));
    Histogram {
        timestamp: 0,
        ..emitted[1].clone()
    }
}

#[test]
fn native_histograms_merge_at_the_coarsest_schema() {
    let samples = [
        ("m pod=a", native(1, -1, &[1, 2, 3, 4])),
        ("m pod=b", native(0, 1, &[10, 20])),
    ];
    assert_eq!(total_of(Some(5), &samples), native(0, 0, &[3, 17, 20]));
}

#[test]
fn lower_bucket_is_a_reset_but_lower_resolution_is_not() {
    let samples = [
        ("m", native(1, 1, &[5, 5])),
        ("m", native(0, 1, &[11])),
        ("m", native(0, 1, &[2, 30])),
    ];
    assert_eq!(total_of(None, &samples), native(0, 1, &[3, 30]));
}

#[test]
fn zero_bucket_widens_to_a_bucket_boundary() {
    let wide = Histogram {
        zero_threshold: 1.5,
        ..native(0, 2, &[1])
    };
    let total = total_of(
        Some(5),
        &[("m pod=a", native(0, 0, &[1, 2, 4])), ("m pod=b", wide)],
    );

    assert_eq!(total.zero_threshold, 2.0);
    assert_eq!(total.zero_count, Some(ZeroCount::Int(3)));
    assert_eq!(total.positive_deltas, [5]);
}

#[test]
fn custom_buckets_merge_at_their_shared_bounds() {
    let custom = |bounds: &[f64], counts: &[i64]| Histogram {
        custom_values: bounds.to_vec(),
        ..native(-53, 0, counts)
    };
    let samples = [
        ("m pod=a", custom(&[1.0, 2.0], &[1, 2, 4])),
        ("m pod=b", custom(&[2.0, 3.0], &[10, 20, 40])),
    ];
    assert_eq!(total_of(Some(5), &samples), custom(&[2.0], &[13, 64]));
}

#[test]
fn lower_sum_is_no_reset_in_a_summary_or_with_a_zero_bound() {
    for counter in ["m_count", "m_bucket le=0"] {
        let mut node = TestNode::new(Aggregation::Histogram);
        node.send(&[
            (counter, 10, 1000.0),
            ("m_sum", 10, 500.0),
            (counter, 20, 1001.0),
            ("m_sum", 20, 499.0),
        ]);
        assert_eq!(node.output(counter), "0@10 1@60");
    }
}

#[test]
fn total_regains_its_resolution_when_the_coarse_input_is_gone() {
    let mut node = TestNode::new(Aggregation::Histogram);
    for (series, second, schema, count) in [
        ("m pod=a", 10, -2, 1),
        ("m pod=b", 20, 5, 1),
        ("m pod=b", 400, 5, 8),
    ] {
        let encoded = native(schema, 1, &[count]).encode_to_vec();
        let mut writer = SeriesWriter::new();
        writer
            .begin(&encode_labels(series))
            .histogram(&encoded, at(second), Some(at(5)))
            .finish();
        node.receive(writer.bytes());
    }
    node.run_until(500);

    let emitted = node.emitted.iter().flat_map(|series| &series.histograms);
    let totals: Vec<_> = emitted
        .map(|histogram| (histogram.schema, histogram.sum))
        .collect();
    assert_eq!(totals, [(-2, 0.0), (-2, 2.0), (5, 0.0), (5, 7.0)]);
}

#[test]
fn relabelled_young_histograms_count_once() {
    let samples = [
        ("m pod=a", native(0, 1, &[1, 2])),
        ("m pod=a", native(0, 1, &[2, 2])),
        ("m pod=other", native(0, 1, &[1, 10])),
        ("m pod=renamed", native(0, 1, &[3, 2])),
    ];
    assert_eq!(total_of(Some(5), &samples), native(0, 1, &[4, 12]));

    let names = ["m_bucket le=1", "m_count", "m_sum"];
    let mut node = TestNode::new(Aggregation::Histogram);
    for (pod, second, values) in [
        ("a", 10, [2.0, 5.0, 9.5]),
        ("renamed", 25, [2.0, 6.0, 11.0]),
    ] {
        for (name, value) in names.into_iter().zip(values) {
            node.receive(&request(
                &format!("{name} pod={pod}"),
                second,
                value,
                Some(5),
            ));
        }
    }
    assert_eq!(names.map(|name| node.total(name)), [2.0, 6.0, 11.0]);
}

fn native_request(series: &str, histogram: &Histogram) -> Vec<u8> {
    let mut writer = SeriesWriter::new();
    writer
        .begin(&encode_labels(series))
        .histogram(&histogram.encode_to_vec(), at(10), None)
        .finish();
    writer.take().0
}

#[test]
fn staleness_marker_follows_its_native_histogram() {
    const GAUGE_HINT: i32 = 3;
    let stale = Histogram {
        sum: STALE,
        ..Histogram::default()
    };
    for (aggregation, reset_hint, passes) in [
        (Aggregation::Counter, 0, true),
        (Aggregation::Max, 0, true),
        (Aggregation::Histogram, GAUGE_HINT, true),
        (Aggregation::Histogram, 0, false),
    ] {
        let node = TestNode::new(aggregation);
        let is_passed = |body: Vec<u8>| {
            let split = node.split(&body);
            split.entries.items == 0 || split.passed == body
        };

        let histogram = Histogram {
            reset_hint,
            ..native(0, 1, &[1])
        };
        assert_eq!(is_passed(native_request("m", &histogram)), passes);
        assert_eq!(is_passed(request("m", 20, STALE, None)), passes);
        assert_eq!(is_passed(native_request("m", &stale)), passes);
        assert!(!is_passed(request("m_count", 20, STALE, None)));
    }
}
