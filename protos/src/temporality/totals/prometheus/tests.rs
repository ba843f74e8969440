use serde_json::{Value, json};

use super::*;
use crate::prometheus::from_otlp::{Converter, Options};
use crate::prometheus::{NAME, series};
use crate::temporality::UndoableState;
use crate::{Budget, Signal, check};

const NOW: u64 = 100 * STEP;

/// A resource of the service `shop` with one metric, `m`.
fn resource(pod: &str, kind: &str, points: &[Value]) -> Value {
    let attributes = [("service.name", "shop"), ("pod", pod)].map(attribute);
    let mut data = json!({"aggregationTemporality": 1, "dataPoints": points});
    if kind == "sum" {
        data["isMonotonic"] = true.into();
    }
    json!({
        "resource": {"attributes": attributes},
        "scopeMetrics": [{"metrics": [{"name": "m", kind: data}]}],
    })
}

fn attribute((key, value): (&str, &str)) -> Value {
    json!({"key": key, "value": {"stringValue": value}})
}

/// A delta for the millisecond before `time`.
fn delta(value: i64, time: u64) -> Value {
    json!({"asInt": value, "startTimeUnixNano": (time - 1) * STEP, "timeUnixNano": time * STEP})
}

/// Returns the samples as `NAME{INSTANCE} VALUE@TIME`, and then the reasons of dropped points.
fn add(totals: &mut RunningTotals, resources: &[Value]) -> (Vec<String>, AppliedDeltas) {
    let text = json!({"resourceMetrics": resources}).to_string();
    let budget = Budget::default();
    let body = crate::json::to_protobuf(Signal::Metrics, text.as_bytes(), &budget).unwrap();
    let options = Options {
        target_info: false,
        ..Options::default()
    };

    let mut converter = Converter::new();
    let deltas = converter.find_delta_series(&body, options).unwrap();
    let (added, applied) = totals.convert_for_prometheus(&body, &deltas, "node", NOW);
    let body = added.body.unwrap();
    check(Signal::Metrics, &body, &budget).unwrap();

    let mut lines = Vec::new();
    let converted = converter.convert(&body, options, 0, &mut ()).unwrap();
    for series in series(&converted.body) {
        let [name, instance] = [NAME, INSTANCE_LABEL].map(|name| series.labels().get(name));
        for sample in series.samples() {
            let (value, time) = (sample.value, sample.timestamp);
            lines.push(format!("{name}{{{instance}}} {value}@{time}"));
        }
    }
    lines.extend(added.dropped.keys().map(|reason| reason.to_string()));
    (lines, applied)
}

fn add_sums(totals: &mut RunningTotals, points: &[Value]) -> Vec<String> {
    add(totals, &[resource("a", "sum", points)]).0
}

#[test]
fn total_starts_at_zero_and_counts_a_retry_once() {
    let totals = &mut RunningTotals::default();
    let first = [resource("a", "sum", &[delta(3, 10), delta(1, 20)])];
    let (samples, applied) = add(totals, &first);
    assert_eq!(
        samples,
        [
            "m_total{node} 0@9",
            "m_total{node} 3@10",
            "m_total{node} 4@20"
        ]
    );

    totals.take_back(applied);
    let (samples, _) = add(totals, &first);
    assert_eq!(samples[0], "m_total{node} 0@9");
    assert_eq!(samples[2], "m_total{node} 4@20");

    for _ in 0..2 {
        assert_eq!(add_sums(totals, &[delta(2, 30)]), ["m_total{node} 6@30"]);
    }
}

#[test]
fn resources_with_the_same_labels_share_a_total() {
    let totals = &mut RunningTotals::default();
    let pods = ["a", "b", "c", "d"].map(|pod| resource(pod, "sum", &[delta(5, 100)]));
    assert_eq!(
        add(totals, &pods).0,
        [
            "m_total{node} 0@99",
            "m_total{node} 5@100",
            "m_total{node} 20@101"
        ]
    );

    let same_millisecond = json!({"asInt": 1, "timeUnixNano": 101 * STEP + 1});
    assert_eq!(
        add_sums(totals, &[same_millisecond]),
        ["m_total{node} 21@102"]
    );
}

#[test]
fn existing_instance_is_kept() {
    for key in [INSTANCE_ATTRIBUTE, INSTANCE_LABEL] {
        let mut point = delta(3, 10);
        point["attributes"] = json!([attribute((key, "edge"))]);
        assert_eq!(
            add_sums(&mut RunningTotals::default(), &[point]),
            ["m_total{edge} 0@9", "m_total{edge} 3@10"]
        );
    }
}

#[test]
fn negative_delta_does_not_reset_the_total() {
    let totals = &mut RunningTotals::default();
    add_sums(totals, &[delta(3, 10)]);
    assert_eq!(
        add_sums(totals, &[delta(-1, 20), delta(1, 30)]),
        ["m_total{node} 4@30", "invalid_sample"]
    );
}

#[test]
fn histogram_restarts_at_zero_with_other_buckets() {
    let totals = &mut RunningTotals::default();
    let mut counts = |bound: u64, time: u64| {
        let point = json!({
            "count": 2, "bucketCounts": [1, 1], "explicitBounds": [bound], "timeUnixNano": time * STEP,
        });
        let (mut samples, _) = add(totals, &[resource("a", "histogram", &[point])]);
        samples.retain(|sample| sample.starts_with("m_count"));
        samples
    };
    assert_eq!(counts(1, 10), ["m_count{node} 0@9", "m_count{node} 2@10"]);
    assert_eq!(counts(1, 20), ["m_count{node} 4@20"]);
    assert_eq!(counts(5, 30), ["m_count{node} 0@29", "m_count{node} 2@30"]);
}
