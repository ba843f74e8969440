//! The `logging` and `tracing` blocks: forwarding Corten's own telemetry without feedback loops.

use std::{sync::Arc, time::Duration};

use axum::{Router, body::Bytes, extract::State, routing};
use protos::otlp::{
    ExportLogsServiceRequest, ExportTraceServiceRequest, Message,
    common::v1::{KeyValue, any_value::Value},
    logs::v1::LogRecord,
    trace::v1::Span,
};
use test_support::{TIMEOUT, free_address};
use tokio::sync::mpsc;

use crate::blocks::{gateway::Gateway, live::send_log};

type Bodies = mpsc::UnboundedSender<Bytes>;

/// Starts a backend that accepts all OTLP requests, and returns its URL and the request bodies.
pub(crate) async fn backend() -> (String, mpsc::UnboundedReceiver<Bytes>) {
    let (sender, bodies) = mpsc::unbounded_channel();
    async fn receive(State(bodies): State<Arc<Bodies>>, body: Bytes) {
        let _ = bodies.send(body);
    }
    let router = Router::new()
        .route("/v1/{signal}", routing::post(receive))
        .with_state(Arc::new(sender));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move { axum::serve(listener, router).await });
    (format!("http://{address}"), bodies)
}

pub(crate) fn exporter(backend: &str) -> String {
    format!(
        "otelcol.exporter.otlphttp \"backend\" {{
            client {{
                endpoint    = \"{backend}\"
                compression = \"none\"
            }}
        }}"
    )
}

fn find_attribute<'a>(attributes: &'a [KeyValue], key: &str) -> &'a str {
    let found = attributes.iter().find(|attribute| attribute.key == key);
    match found.and_then(|found| found.value.as_ref()?.value.as_ref()) {
        Some(Value::StringValue(text)) => text,
        _ => "",
    }
}

/// The log records in a request, which may be merged from several.
fn decode_records(body: &[u8]) -> Vec<LogRecord> {
    let request = ExportLogsServiceRequest::decode(body).unwrap();
    let resources = request.resource_logs.into_iter();
    let scopes = resources.flat_map(|resource| resource.scope_logs);
    scopes.flat_map(|scope| scope.log_records).collect()
}

/// Receives requests until `wanted` returns a value.
pub(crate) async fn until<T>(
    bodies: &mut mpsc::UnboundedReceiver<Bytes>,
    mut wanted: impl FnMut(&[u8]) -> Option<T>,
) -> T {
    let found = async {
        loop {
            if let Some(found) = wanted(&bodies.recv().await.unwrap()) {
                return found;
            }
        }
    };
    tokio::time::timeout(TIMEOUT, found).await.unwrap()
}

#[tokio::test]
async fn own_logs_are_forwarded_with_labels() {
    let (backend, mut bodies) = backend().await;
    let text = format!(
        "logging {{
            format   = \"json\"
            write_to = [otelcol.receiver.loki.own.receiver, loki.echo.shown.receiver]
        }}
        loki.echo \"shown\" {{ }}
        otelcol.receiver.loki \"own\" {{
            output {{
                logs = [otelcol.exporter.otlphttp.backend.input, otelcol.exporter.debug.d.input]
            }}
        }}
        otelcol.exporter.debug \"d\" {{
            verbosity = \"detailed\"
        }}
        {}",
        exporter(&backend)
    );
    let gateway = Gateway::start(&text).await;
    tracing::info!(target: "corten::test", marker = "kestrel", "a line of the gateway");
    let mut arrived = 0;
    let record = until(&mut bodies, |body| {
        let records = decode_records(body);
        arrived += records.len();
        records
            .into_iter()
            .find(|record| format!("{:?}", record.body).contains("kestrel"))
    })
    .await;
    assert_eq!(find_attribute(&record.attributes, "component"), "corten");
    assert_eq!(
        find_attribute(&record.attributes, "loki.attribute.labels"),
        "component"
    );
    let Some(Value::StringValue(line)) = record.body.unwrap().value else {
        panic!("the body is not a string")
    };
    let line: serde_json::Value = serde_json::from_str(&line).unwrap();
    assert_eq!(
        (&line["msg"], &line["level"]),
        (&"a line of the gateway".into(), &"info".into())
    );
    assert!(record.time_unix_nano > 1_600_000_000_000_000_000);

    // Two exporters print each line to the same log. Forwarding their output would loop
    // indefinitely.
    tokio::time::sleep(Duration::from_millis(1500)).await;
    while let Ok(body) = bodies.try_recv() {
        let records = decode_records(&body);
        for record in &records {
            let body = format!("{:?}", record.body);
            assert!(
                !body.contains("received log entry") && !body.contains("LogRecord"),
                "{body}"
            );
        }
        arrived += records.len();
    }
    assert!(arrived < 1000, "{arrived}");
    let (_, metrics) = gateway.get("/metrics", &[]).await;
    assert!(
        metrics.contains("corten_logging_lines_dropped_total 0"),
        "{metrics}"
    );
    gateway.load("").await.unwrap();
}

#[tokio::test]
async fn own_spans_are_forwarded_without_creating_more() {
    let (backend, mut bodies) = backend().await;
    let receiver = free_address();
    let text = format!(
        "tracing {{
            sampling_fraction = 1
            write_to          = [otelcol.processor.batch.own.input]
        }}
        otelcol.processor.batch \"own\" {{
            output {{
                traces = [otelcol.exporter.otlphttp.backend.input]
            }}
        }}
        otelcol.receiver.otlp \"traced\" {{
            http {{
                endpoint = \"{receiver}\"
            }}
            output {{
                logs = [otelcol.exporter.debug.traced.input]
            }}
        }}
        otelcol.exporter.debug \"traced\" {{ }}
        {}",
        exporter(&backend)
    );
    let gateway = Gateway::start(&text).await;

    send_log(receiver, "hello").await;
    // Other tests in this process also create spans.
    let spans = until(&mut bodies, |body| {
        let request = ExportTraceServiceRequest::decode(body).unwrap();
        let resource = request.resource_spans[0].resource.as_ref().unwrap();
        assert_eq!(
            find_attribute(&resource.attributes, "service.name"),
            "corten"
        );
        let scopes = request.resource_spans.into_iter();
        let scopes = scopes.flat_map(|resource| resource.scope_spans);
        let spans = scopes.flat_map(|scope| scope.spans);
        let ours: Vec<Span> = spans
            .filter(|span| span.name.ends_with(".traced"))
            .collect();
        (!ours.is_empty()).then_some(ours)
    })
    .await;

    let [exporter, receiver] = spans.as_slice() else {
        panic!("{spans:?}")
    };
    assert_eq!(receiver.name, "otelcol.receiver.otlp.traced");
    assert_eq!(exporter.name, "otelcol.exporter.debug.traced");
    assert_eq!(exporter.parent_span_id, receiver.span_id);
    assert_eq!(exporter.trace_id, receiver.trace_id);
    assert_eq!(
        find_attribute(&exporter.attributes, "component_id"),
        exporter.name
    );
    assert_eq!(find_attribute(&exporter.attributes, "signal"), "logs");

    // Forwarding the spans is not traced.
    tokio::time::sleep(Duration::from_millis(2500)).await;
    while let Ok(body) = bodies.try_recv() {
        let request = ExportTraceServiceRequest::decode(&*body).unwrap();
        for span in &request.resource_spans[0].scope_spans[0].spans {
            assert!(
                !span.name.ends_with(".own") && !span.name.ends_with(".backend"),
                "{span:?}"
            );
            assert_ne!(span.name, "tracing");
        }
    }
    gateway.load("").await.unwrap();
}

#[tokio::test]
async fn invalid_tracing_arguments_are_rejected() {
    let gateway = Gateway::start("").await;
    for (text, expected) in [
        (
            "sampler {\njaeger_remote {\nurl = \"ftp://a\"\n}\n}",
            "does not begin with http://",
        ),
        ("write_to = [loki.echo.e.receiver]", "otelcol.Consumer"),
    ] {
        let text = format!("tracing {{\n{text}\n}}\nloki.echo \"e\" {{ }}");
        let refused = gateway.load(&text).await.unwrap_err();
        assert!(refused.contains(expected), "{refused}");
    }
    let text = "logging {\nwrite_to = [otelcol.exporter.debug.d.input]\n}\n\
                otelcol.exporter.debug \"d\" { }";
    let refused = gateway.load(text).await.unwrap_err();
    assert!(refused.contains("loki.LogsReceiver"), "{refused}");
    let refused = gateway
        .load("logging {\ndestination = \"windows_event_log\"\n}")
        .await;
    assert!(refused.unwrap_err().contains("windows_event_log"));
}
