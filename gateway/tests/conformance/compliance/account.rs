//! For components that consume batches, the ledger explains every difference between input and
//! output.

use std::{
    mem::{Discriminant, discriminant},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use corten::{
    batch::{
        Batch, BatchContext, ConsumeFuture, Consumer, LabeledProfile, Labels, LokiEntry,
        LokiPayload, LokiStream, OtlpPayload, Payload, ProfileContent, PrometheusPayload,
        PyroscopePayload, Refusal, StagedWrites,
    },
    graph::ComponentContext,
    ingest::Intake,
};
use parking_lot::Mutex;
use protos::{
    Budget, Signal, count_items, json,
    prometheus::{LabelSet, SeriesWriter},
};
use serde_json::{Value, json};
use support::clock;

use crate::compliance::{
    example::ReferenceExample,
    node::{TestNode, check_each_example, require},
    sandbox,
};

/// A mock for all of the component's outputs.
#[derive(Default)]
struct MockSink {
    items: AtomicU64,
    refuses: AtomicBool,
    /// The payload family of the last batch.
    family: Mutex<Option<Discriminant<Payload>>>,
}

impl Consumer for MockSink {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            if self.refuses.load(Relaxed) {
                return Err(Refusal::unavailable("full", "the sink is full"));
            }
            *self.family.lock() = Some(discriminant(&batch.payload));
            self.items.fetch_add(batch.items(), Relaxed);
            Ok(StagedWrites::nothing())
        })
    }
}

#[test]
#[ignore = "long"]
fn ledger_accounts_for_all_items_not_forwarded() {
    sandbox::run(async |directory| {
        let mut taken = 0;
        let mut dropped = 0;
        let faults = check_each_example(directory, async |node, example| {
            let exports = &(example.definition.exports)().fields;
            let takes = |(handle, _): &(&str, _)| {
                exports.iter().any(|field| field.type_name.contains(handle))
            };
            let (own, others): (Vec<_>, Vec<_>) = samples().into_iter().partition(takes);
            if own.is_empty() {
                return Ok(());
            }

            node.load(example).await?;
            let sink = Arc::new(MockSink::default());
            for other in node.engine.view().await {
                if *other.id != example.id {
                    node.engine.mock_component(&other.id, sink.clone()).await;
                }
            }

            let mut takes_any = false;
            for (_, payload) in own {
                sink.refuses.store(true, Relaxed);
                submit(node, example, &sink, payload.clone()).await?;
                sink.refuses.store(false, Relaxed);
                takes_any |= submit(node, example, &sink, payload).await?;
            }
            require(takes_any, || "it refuses every batch".into())?;
            // No valid configuration produces these batches. The component may refuse them, but
            // must not fail.
            for (_, payload) in others {
                submit(node, example, &sink, payload).await?;
            }
            for payload in empty_payloads() {
                submit(node, example, &sink, payload).await?;
            }

            taken += 1;
            let accounts = node.services.ledger().accounts();
            dropped += u32::from(accounts.iter().any(|account| account.lost() > 0));
            Ok(())
        })
        .await;
        assert!(
            !faults.is_empty() || (taken > 40 && dropped > 5),
            "{taken}, {dropped}"
        );
        faults
    });
}

/// Submits a batch as a source would, and returns whether it was accepted.
async fn submit(
    node: &TestNode,
    example: &ReferenceExample,
    sink: &MockSink,
    payload: Payload,
) -> Result<bool, String> {
    // Dropped, queued and delivered items all count as accepted.
    let accepted = || -> u64 {
        let accounts = node.services.ledger().accounts().into_iter();
        let own =
            accounts.filter(|account| account.component.split('#').next() == Some(&example.id));
        own.map(|account| account.accepted).sum()
    };
    let batch = Batch {
        context: BatchContext::default(),
        payload,
    };
    let signal = batch.signal();
    let family = discriminant(&batch.payload);
    let items = batch.items();

    let before = (accepted(), sink.items.load(Relaxed));
    let intake = Intake::new(&ComponentContext::alone("source", node.services.clone()));
    let port = node.engine.port(&example.id).await.unwrap();

    let result = intake.submit(&*port, batch).await;
    let counted = accepted() - before.0;
    let out = sink.items.load(Relaxed) - before.1;
    let received = sink.family.lock().take();

    let is_balanced = match (&result, received) {
        (Err(_), _) => counted == 0,
        // A connector can produce any number of items.
        _ if example.definition.name.contains(".connector.") => true,
        // Conversion can add items, such as `target_info`.
        (Ok(_), Some(other)) if other != family => counted + out >= items,
        // Items in the component's own queue can be forwarded at any time.
        (Ok(_), _) => counted == items || counted + out == items,
    };
    require(is_balanced, || {
        format!(
            "of {items} {signal} items, {out} were forwarded and {counted} are in the ledger: \
             {result:?}"
        )
    })?;
    Ok(result.is_ok())
}

/// Sample batches with the handle type that accepts each. The examples drop part of every batch.
pub(crate) fn samples() -> Vec<(&'static str, Payload)> {
    let now = clock::nanoseconds();
    let labels = |env| -> Labels {
        [("env", env), ("service_name", "shop")]
            .into_iter()
            .collect()
    };
    let streams = ["dev", "prod"].map(|env| LokiStream {
        labels: labels(env),
        entries: ["debug", "info"]
            .map(|level| LokiEntry {
                timestamp_nanoseconds: now as i64,
                line: json!({ "level": level }).to_string(),
                metadata: Vec::new(),
            })
            .into(),
    });
    let profiles = ["dev", "prod"].map(|env| LabeledProfile {
        labels: labels(env),
        content: ProfileContent::Ingest {
            query: "format=folded".to_owned(),
            content_type: "text/plain".to_owned(),
            body: Bytes::from_static(b"main;work 1"),
        },
    });
    let mut series = SeriesWriter::new();
    for name in ["go_threads", "up"] {
        let mut labels = LabelSet::new();
        let mut encoded = Vec::new();
        labels.push("__name__", name);
        labels.encode(&mut encoded).unwrap();
        series.sample(&encoded, 1.0, clock::milliseconds(), None);
    }
    let (body, written) = series.take();

    let attributes = |key, text| json!([{ "key": key, "value": { "stringValue": text } }]);
    let time = now.to_string();
    let records = [5, 9].map(|severity| json!({ "severityNumber": severity, "timeUnixNano": time, "body": { "stringValue": "a" } }));
    let spans = [("1", "/healthz"), ("e", "/cart")].map(|(digit, path)| json!({
        "traceId": digit.repeat(32), "spanId": digit.repeat(16), "name": "GET", "kind": 2,
        "startTimeUnixNano": time, "endTimeUnixNano": time, "attributes": attributes("url.path", path),
    }));
    let points = ["a", "b"].map(
        |pod| json!({ "asInt": "1", "timeUnixNano": time, "attributes": attributes("pod", pod) }),
    );
    let sum = |name, temporality| {
        json!({
            "name": name,
            "sum": { "aggregationTemporality": temporality, "isMonotonic": true, "dataPoints": points },
        })
    };
    let metrics = [sum("requests", 2), sum("errors", 1)];
    let otlp = |signal, request: Value| {
        let text = request.to_string();
        let budget = Budget::for_bodies(text.len() as u64);
        let body = json::to_protobuf(signal, text.as_bytes(), &budget).unwrap();
        let otlp = OtlpPayload::plain(signal, count_items(signal, &body), body.into());
        ("otelcol.Consumer", otlp.into())
    };
    let resource = json!({ "attributes": attributes("service.name", "shop") });
    vec![
        ("LogsReceiver", LokiPayload::new(streams.into()).into()),
        (
            "MetricsReceiver",
            Payload::Prometheus(PrometheusPayload::new(body.into(), written)),
        ),
        (
            "ProfilesReceiver",
            Payload::Pyroscope(PyroscopePayload::new(profiles.into())),
        ),
        otlp(
            Signal::Logs,
            json!({ "resourceLogs": [{ "resource": resource, "scopeLogs": [{ "logRecords": records }] }] }),
        ),
        otlp(
            Signal::Metrics,
            json!({ "resourceMetrics": [{ "resource": resource, "scopeMetrics": [{ "metrics": metrics }] }] }),
        ),
        otlp(
            Signal::Traces,
            json!({ "resourceSpans": [{ "resource": resource, "scopeSpans": [{ "spans": spans }] }] }),
        ),
    ]
}

fn empty_payloads() -> Vec<Payload> {
    let (body, written) = SeriesWriter::new().take();
    let mut empty = vec![
        LokiPayload::new(Vec::new()).into(),
        Payload::Prometheus(PrometheusPayload::new(body.into(), written)),
        Payload::Pyroscope(PyroscopePayload::new(Vec::new())),
    ];
    empty.extend(Signal::ALL.map(|signal| OtlpPayload::plain(signal, 0, Bytes::new()).into()));
    empty
}
