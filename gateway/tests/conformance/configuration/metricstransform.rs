//! Runs the Collector's `metricstransform` rules and scrapes the result.

use serde_json::{Value, json};

use crate::configuration::collector::{TestCollector, samples};

const CONFIG: &str = r"
receivers: {otlp: {protocols: {http: {endpoint: '$OTLP'}}}}
exporters: {prometheus: {endpoint: '$A'}}
service:
  pipelines:
    metrics: {receivers: [otlp], processors: [metricstransform], exporters: [prometheus]}
processors:
  metricstransform:
    transforms:
    - include: ^(cp)u
      match_type: regexp
      action: insert
      new_name: all_$${1}u
      operations:
      - {action: aggregate_labels, label_set: [], aggregation_type: max}
      - {action: toggle_scalar_data_type}
      - {action: experimental_scale_value, experimental_scale: 0.5}
      - {action: add_label, new_label: env, new_value: prod}
    - include: cpu
      action: update
      operations:
      - {action: delete_label_value, label: k, label_value: a}
      - {action: aggregate_label_values, label: k, aggregated_values: [b, c], new_value: bc}
      - {action: update_label, label: k, new_label: m, value_actions: [{value: bc, new_value: z}]}
    - include: partial
      experimental_match_labels: {k: a}
      action: update
      new_name: not_renamed
      operations: [{action: experimental_scale_value, experimental_scale: 10}]
    - {include: '^io_(?P<op>.*)', match_type: regexp, action: combine, new_name: io, submatch_case: upper}
    - {include: ^(io|cpu), match_type: regexp, action: combine, new_name: incompatible}
    - {include: moved, action: group, group_resource_labels: {service.name: other}}
    - include: latency
      action: update
      operations: [{action: experimental_scale_value, experimental_scale: 0.25}]
";

/// A gauge whose points have the attribute `k` with the values `a`, `b` and `c`.
fn gauge(name: &str, values: &[u64]) -> Value {
    let points = values.iter().zip(["a", "b", "c"]).map(|(value, k)| {
        let attributes = json!([{ "key": "k", "value": { "stringValue": k } }]);
        json!({ "timeUnixNano": 1, "asInt": value, "attributes": attributes })
    });
    json!({ "name": name, "gauge": { "dataPoints": points.collect::<Value>() } })
}

#[tokio::test]
async fn every_action_and_operation() {
    let collector = TestCollector::start("otelcol", CONFIG).await;

    let latency = json!({ "name": "latency", "histogram": {
        "aggregationTemporality": 2,
        "dataPoints": [{
            "timeUnixNano": 1, "count": 1, "sum": 1, "explicitBounds": [2], "bucketCounts": [1, 0],
        }],
    } });
    let metrics = [
        gauge("cpu", &[1, 2, 5]),
        gauge("partial", &[1, 2]),
        gauge("io_read", &[3]),
        gauge("io_write", &[4]),
        gauge("moved", &[6]),
        latency,
    ];
    collector.send(&metrics).await;

    let mut scraped = samples(&collector.a).await;
    scraped.retain(|line| !line.starts_with("target_info"));
    scraped.sort();
    assert_eq!(
        scraped,
        [
            r#"all_cpu{env="prod"} 2.5"#,
            r#"cpu{m="z"} 7"#,
            r#"io{k="a",op="READ"} 3"#,
            r#"io{k="a",op="WRITE"} 4"#,
            r#"latency_bucket{le="+Inf"} 1"#,
            r#"latency_bucket{le="0.5"} 1"#,
            "latency_count 1",
            "latency_sum 0.25",
            r#"moved{job="other",k="a"} 6"#,
            r#"partial{k="a"} 10"#,
            r#"partial{k="b"} 2"#,
        ]
    );
}
