//! Large flushes of stateful components, followed by a processor that sums their data points.

use std::time::SystemTime;

use axum::{Router, body::Bytes, routing::post};
use http::Method;
use protos::{Metric, Resource, Scope, resources};
use serde_json::{Value, json};
use test_support::{Gateway, eventually, free_address, http_request};
use tokio::sync::watch;

/// With their long names, these series exceed the usual size of a request.
const SERIES: u32 = 1500;

const TO_SUM: &str = "output { metrics = [otelcol.processor.transform.sum.input] }";

fn series_names() -> impl Iterator<Item = String> {
    (0..SERIES).map(|number| format!("{number:01500}"))
}

fn gauges() -> Value {
    let now = SystemTime::UNIX_EPOCH
        .elapsed()
        .unwrap()
        .as_nanos()
        .to_string();
    let points = series_names().map(|name| {
        let id = json!({ "key": "id", "value": { "stringValue": name } });
        json!({ "attributes": [id], "timeUnixNano": now, "asDouble": 1 })
    });
    let metric = json!({ "name": "pod", "gauge": { "dataPoints": points.collect::<Value>() } });
    json!({ "resourceMetrics": [{ "scopeMetrics": [{ "metrics": [metric] }] }] })
}

/// Sends one request to the component `first`, and checks the first sum above zero.
async fn assert_whole_sum(first: &str, pipeline: &str, signal: &str, request: fn() -> Value) {
    let (sender, sums) = watch::channel(Vec::new());
    let record = move |body: Bytes| {
        let metrics = resources(&body)
            .flat_map(Resource::scopes)
            .flat_map(Scope::entries);
        let values = metrics.filter_map(|metric| Metric::new(metric).points().next()?.number());
        sender.send_modify(|sums| sums.extend(values.filter(|value| *value > 0.0)));
        std::future::ready(())
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let backend = listener.local_addr().unwrap();
    let router = Router::new().route("/v1/metrics", post(record));
    tokio::spawn(async move { axum::serve(listener, router).await });

    let receiver = free_address().to_string();
    let configuration = format!(
        r#"otelcol.receiver.otlp "in" {{
            http {{ endpoint = "{receiver}" }}
            output {{ {signal} = [{first}.test.input] }}
        }}
        {first} "test" {pipeline}
        otelcol.processor.transform "sum" {{
            statements {{ metric = [`aggregate_on_attributes("sum", []) where metric.name != ""`] }}
            output {{ metrics = [otelcol.exporter.otlphttp.out.input] }}
        }}
        otelcol.exporter.otlphttp "out" {{
            client {{
                endpoint    = "http://{backend}"
                compression = "none"
            }}
        }}"#
    );
    let directory = tempfile::tempdir().unwrap();
    let flags = ["--stability.level=experimental"];
    let _gateway = Gateway::start(directory.path(), &configuration, &flags)
        .await
        .unwrap();

    let json = [("content-type", "application/json")];
    let path = format!("/v1/{signal}");
    let sent = http_request(&receiver, Method::POST, &path, &json, request().to_string());
    assert_eq!(sent.await.unwrap().0, 200);
    eventually(async || !sums.borrow().is_empty()).await;
    assert_eq!(sums.borrow().first(), Some(&f64::from(SERIES)));
}

#[tokio::test]
async fn interval_keeps_a_resource_whole() {
    let pipeline = format!("{{\ninterval = `200ms`\n{TO_SUM}\n}}");
    assert_whole_sum("otelcol.processor.interval", &pipeline, "metrics", gauges).await;
}

#[tokio::test]
async fn spanmetrics_keeps_a_resource_whole() {
    let pipeline = format!(
        r#"{{
            metrics_flush_interval = "500ms"
            histogram {{
                disable = true
                explicit {{ }}
            }}
            {TO_SUM}
        }}"#
    );
    let request = || {
        let span =
            |name| json!({ "traceId": "1".repeat(32), "spanId": "1".repeat(16), "name": name });
        let spans: Value = series_names().map(span).collect();
        let service = json!({ "key": "service.name", "value": { "stringValue": "shop" } });
        json!({ "resourceSpans": [{
            "resource": { "attributes": [service] }, "scopeSpans": [{ "spans": spans }],
        }] })
    };
    assert_whole_sum(
        "otelcol.connector.spanmetrics",
        &pipeline,
        "traces",
        request,
    )
    .await;
}

#[tokio::test]
async fn aggregate_keeps_a_window_whole() {
    let pipeline = format!(
        r#"{{ forward_to = [prometheus.aggregate.test.receiver] }}
        prometheus.aggregate "test" {{
            interval   = "1s"
            delay      = "5s"
            forward_to = [otelcol.receiver.prometheus.test.receiver]
            rule {{
                match = "pod"
                type  = "gauge"
                by    = ["id"]
            }}
        }}
        otelcol.receiver.prometheus "test" {{
            {TO_SUM}
        }}"#
    );
    assert_whole_sum("otelcol.exporter.prometheus", &pipeline, "metrics", gauges).await;
}
