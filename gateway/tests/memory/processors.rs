//! Translators, processors and connectors whose output or state can be much larger than their input.

use crate::{
    harness::{assert_bounded, budget_mib, is_long_form, peak_mib, start_gateway},
    inputs::*,
    pipelines::*,
};

#[tokio::test]
async fn otlp_to_prometheus() {
    let pipeline = otlp_receiver("metrics", "otelcol.exporter.prometheus.test.input")
        + &forwarding("otelcol.exporter.prometheus", "", PROMETHEUS);
    let input = |count: usize| points(false, count);
    assert_bounded(&pipeline, METRICS, COPIES, input).await;
}

#[tokio::test]
async fn transform_metrics() {
    let arguments = r#"metric_statements {
        context    = "datapoint"
        statements = [`set(attributes["service"], resource.attributes["service.name"])`]
    }"#;
    let pipeline = through(
        "metrics",
        "otelcol.processor.transform",
        arguments,
        "metrics",
    );
    let input = |count: usize| points(false, count);
    assert_bounded(&pipeline, METRICS, COPIES, input).await;
}

#[tokio::test]
async fn queued_lines_that_are_too_large_together_are_delivered() {
    // The conversion copies the label into every record.
    let stages = format!(
        "stage.multiline {{ firstline = \"START\" }}
        stage.static_labels {{ values = {{ note = \"{}\" }} }}",
        "n".repeat(20_000)
    );
    let address = test_support::free_address();
    let pipeline = loki_receiver("loki.process.test.receiver")
        .replace("PORT", &address.port().to_string())
        + &forwarding(
            "loki.process",
            &stages,
            "otelcol.receiver.loki.test.receiver",
        )
        + &to_otlp("otelcol.receiver.loki", "", "logs");
    let directory = tempfile::tempdir().unwrap();
    let gateway = start_gateway(directory.path(), &pipeline, &[]).await;

    let lines = "x\n".repeat(700).into();
    LOKI_RAW
        .send(&gateway, &address.to_string(), "a", lines)
        .await
        .unwrap();
    let delivered = r#"otlphttp.out",signal="logs",tenant="a",outcome="delivered",reason=""} 700"#;
    gateway.until("/metrics", delivered).await.unwrap();
}

#[tokio::test]
async fn exposed_series_do_not_use_the_budget_for_requests() {
    let address = test_support::free_address();
    let pipeline = otlp_receiver("metrics", "otelcol.exporter.prometheus_pull.test.input")
        .replace("PORT", &address.port().to_string())
        + &format!(
            "otelcol.exporter.prometheus_pull \"test\" {{ endpoint = \"{}\" }}",
            test_support::free_address()
        );
    let directory = tempfile::tempdir().unwrap();
    let gateway = start_gateway(directory.path(), &pipeline, &[]).await;

    let mut point = Vec::new();
    protos::write::fixed64(&mut point, 6, 1);
    let gauge = [field(1, "up"), field(5, field(1, point))].concat();
    let body = otlp("shop", field(2, gauge)).into();
    METRICS
        .send(&gateway, &address.to_string(), "a", body)
        .await
        .unwrap();
    gateway
        .until("/metrics", r#"outcome="delivered",reason=""} 1"#)
        .await
        .unwrap();
    let (_, page) = gateway.get("/metrics").await.unwrap();
    assert!(!page.contains("\ncorten_memory_state_bytes 0"), "{page}");
}

#[tokio::test]
#[ignore = "long"]
async fn otlp_to_loki() {
    let pipeline = otlp_receiver("logs", "otelcol.exporter.loki.test.input")
        + &forwarding("otelcol.exporter.loki", "", LOKI);
    assert_bounded(&pipeline, LOGS, COPIES, records).await;
    assert_bounded(&pipeline, LOGS, TINY, empty_records).await;
    assert_bounded(&pipeline, LOGS, TINY, empty_attributes).await;
}

#[tokio::test]
#[ignore = "long"]
async fn loki_to_otlp() {
    let pipeline = loki_receiver("otelcol.receiver.loki.test.receiver")
        + &to_otlp("otelcol.receiver.loki", "", "logs");
    assert_bounded(&pipeline, LOKI_PUSH, COPIES, stream).await;
}

#[tokio::test]
#[ignore = "long"]
async fn prometheus_to_otlp() {
    let pipeline = remote_write_receiver("otelcol.receiver.prometheus.test.receiver")
        + &to_otlp("otelcol.receiver.prometheus", "", "metrics");
    assert_bounded(&pipeline, REMOTE_WRITE, COPIES, samples).await;
}

#[tokio::test]
#[ignore = "long"]
async fn loki_write_with_labels_that_fill_a_request() {
    let template = r#"{"streams":[{"stream":{"path":"LONG"},"values":[...]}]}"#;
    let template = template.replace("LONG", &"LONG".repeat(20));
    let pipeline = loki_receiver(LOKI);
    let input = |count: usize| json(&template, r#"["1","x"]"#, count);
    assert_bounded(&pipeline, LOKI_PUSH, COPIES, input).await;
}

#[tokio::test]
#[ignore = "long"]
async fn loki_process() {
    let stages = r#"stage.logfmt { mapping = { id = "" } }
        stage.labels { values = { id = "" } }"#;
    let pipeline =
        loki_receiver("loki.process.test.receiver") + &forwarding("loki.process", stages, LOKI);
    assert_bounded(&pipeline, LOKI_PUSH, COPIES, stream).await;
    assert_bounded(&pipeline, LOKI_RAW, TINY, short_lines).await;
}

#[tokio::test]
#[ignore = "long"]
async fn loki_process_with_queued_lines() {
    let stages = r#"stage.multiline {
            firstline     = "."
            max_wait_time = "10ms"
        }
        stage.logfmt { mapping = { id = "" } }
        stage.labels { values = { id = "" } }
        stage.label_drop { values = ["path"] }"#;
    let pipeline =
        loki_receiver("loki.process.test.receiver") + &forwarding("loki.process", stages, LOKI);
    assert_bounded(&pipeline, LOKI_PUSH, COPIES, stream).await;
}

#[tokio::test]
#[ignore = "long"]
async fn loki_stages_that_parse_one_line() {
    for (stage, template) in [
        (
            r#"stage.json { expressions = { b = "" } }"#,
            r#"{"a":[...]}"#,
        ),
        ("stage.split_json { }", "[...]"),
    ] {
        let pipeline =
            loki_receiver("loki.process.test.receiver") + &forwarding("loki.process", stage, LOKI);
        assert_bounded(&pipeline, LOKI_RAW, TINY / 4, |count| {
            json(template, "[0]", count)
        })
        .await;
    }
}

#[tokio::test]
#[ignore = "long"]
async fn ottl_functions_that_parse_one_item() {
    for (call, template, element) in [
        ("ParseJSON(body)", r#"{"LONG":[...]}"#, "[0]"),
        (r#"Split(body, "")"#, "...", "abc"),
        ("ParseXML(body)", "<a>...</a>", "<b/>"),
    ] {
        let statements = format!(r#"[`set(cache["a"], {call})`, `flatten(cache)`]"#);
        let arguments =
            format!("log_statements {{\ncontext = \"log\"\nstatements = {statements}\n}}");
        let pipeline = through("logs", "otelcol.processor.transform", &arguments, "logs");
        let input = |count: usize| {
            otlp(
                "shop",
                field(2, field(5, field(1, json(template, element, count)))),
            )
        };
        assert_bounded(&pipeline, LOGS, TINY / 4, input).await;
    }
}

#[tokio::test]
#[ignore = "long"]
async fn attributes() {
    let action = format!(
        "action {{\nkey = \"a\"\naction = \"insert\"\nvalue = \"{:01000}\"\n}}",
        0
    );
    let pipeline = through("logs", "otelcol.processor.attributes", &action, "logs");
    assert_bounded(&pipeline, LOGS, TINY, empty_records).await;
    assert_bounded(&pipeline, LOGS, TINY, empty_attributes).await;
}

#[tokio::test]
#[ignore = "long"]
async fn transform_logs() {
    let arguments = r#"log_statements {
        context    = "log"
        statements = [`set(attributes["service"], resource.attributes["service.name"])`]
    }"#;
    let pipeline = through("logs", "otelcol.processor.transform", arguments, "logs");
    assert_bounded(&pipeline, LOGS, COPIES, records).await;
    assert_bounded(&pipeline, LOGS, TINY, empty_attributes).await;
}

#[tokio::test]
#[ignore = "long"]
async fn group_by_attributes() {
    let arguments = r#"keys = ["id"]"#;
    let pipeline = through("logs", "otelcol.processor.groupbyattrs", arguments, "logs");
    assert_bounded(&pipeline, LOGS, COPIES, records).await;
}

#[tokio::test]
#[ignore = "long"]
async fn redaction() {
    let arguments = r#"summary = "debug""#;
    let pipeline = through("logs", "otelcol.processor.redaction", arguments, "logs");
    assert_bounded(&pipeline, LOGS, TINY, empty_attributes).await;
}

#[tokio::test]
#[ignore = "long"]
async fn kafka_exporter_that_partitions_by_trace() {
    let cluster = rdkafka::mocking::MockCluster::new(1).unwrap();
    cluster.create_topic("otlp_spans", 1, 1).unwrap();
    let exporter = format!(
        r#"otelcol.exporter.kafka "test" {{
            brokers                = ["{}"]
            protocol_version       = "2.1.0"
            partition_traces_by_id = true
        }}"#,
        cluster.bootstrap_servers()
    );
    let pipeline = otlp_receiver("traces", "otelcol.exporter.kafka.test.input") + &exporter;
    let count = if is_long_form() { COPIES / 4 } else { 160 };
    assert_bounded(&pipeline, TRACES, count, spans).await;
}

#[tokio::test]
#[ignore = "long"]
async fn span_logs() {
    let arguments = "spans = true";
    let pipeline = through("traces", "otelcol.connector.spanlogs", arguments, "logs");
    assert_bounded(&pipeline, TRACES, COPIES, spans).await;
}

#[tokio::test]
#[ignore = "long"]
async fn count() {
    let arguments = r#"logs {
        name = "records"
        attributes { key = "id" }
        attributes { key = "service.name" }
    }"#;
    let pipeline = through("logs", "otelcol.connector.count", arguments, "metrics");
    assert_bounded(&pipeline, LOGS, COPIES, records).await;
}

#[tokio::test]
#[ignore = "long"]
async fn span_metrics() {
    let arguments = r#"metrics_flush_interval = "1s"
    histogram {
        explicit { }
    }"#;
    let pipeline = through(
        "traces",
        "otelcol.connector.spanmetrics",
        arguments,
        "metrics",
    );
    assert_bounded(&pipeline, TRACES, COPIES / 16, spans).await;
}

#[tokio::test]
#[ignore = "long"]
async fn tail_sampling() {
    let arguments = r#"decision_wait = "1s"
    policy {
        name = "all"
        type = "always_sample"
    }"#;
    let pipeline = through(
        "traces",
        "otelcol.processor.tail_sampling",
        arguments,
        "traces",
    );
    assert_bounded(&pipeline, TRACES, COPIES, spans).await;
}

#[tokio::test]
#[ignore = "long"]
async fn delta_to_cumulative() {
    let pipeline = through(
        "metrics",
        "otelcol.processor.deltatocumulative",
        "",
        "metrics",
    );
    let input = |count: usize| points(true, count);
    assert_bounded(&pipeline, METRICS, COPIES, input).await;
}

#[tokio::test]
#[ignore = "long"]
async fn cumulative_to_delta() {
    let arguments = r#"initial_value = "keep""#;
    let pipeline = through(
        "metrics",
        "otelcol.processor.cumulativetodelta",
        arguments,
        "metrics",
    );
    let input = |count: usize| points(false, count);
    assert_bounded(&pipeline, METRICS, COPIES, input).await;
}

#[tokio::test]
#[ignore = "long"]
async fn interval() {
    let arguments = r#"interval = "1s""#;
    let pipeline = through(
        "metrics",
        "otelcol.processor.interval",
        arguments,
        "metrics",
    );
    let input = |count: usize| points(false, count);
    assert_bounded(&pipeline, METRICS, COPIES, input).await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_attributes_do_not_accumulate_across_requests() {
    for (name, temporality) in [
        ("otelcol.processor.deltatocumulative", 1),
        ("otelcol.processor.interval", 2),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let address = test_support::free_address();
        let pipeline =
            through("metrics", name, "", "metrics").replace("PORT", &address.port().to_string());
        let gateway = start_gateway(directory.path(), &pipeline, &[]).await;
        for id in 0..2 * budget_mib() {
            let mut point = pair(7, &id.to_string(), field(1, "v".repeat(1 << 20)));
            protos::write::fixed64(&mut point, 6, 1);
            let mut sum = field(1, point);
            protos::write::varint(&mut sum, 2, temporality);
            protos::write::varint(&mut sum, 3, 1);
            let body = otlp("shop", field(2, [field(1, "m"), field(7, sum)].concat()));
            METRICS
                .send(&gateway, &address.to_string(), "a", body.into())
                .await
                .unwrap();
        }
        let peak = peak_mib(&gateway);
        println!("{name}: {peak} MiB");
        assert!(peak <= 2 * budget_mib());
    }
}
