//! Span metrics from a gateway that is killed repeatedly.

use std::{cell::Cell, collections::HashMap, sync::Arc, time::Duration};

use axum::{Router, body::Bytes, extract::State, routing::post};
use http::Method;
use parking_lot::Mutex;
use protos::otlp::{
    ExportMetricsServiceRequest, Message,
    metrics::v1::{metric::Data, number_data_point::Value},
};
use serde_json::json;
use test_support::{free_address, wait_until};

/// The number of kills, each while spans are arriving.
const KILLS: u32 = 6;

/// The highest count of each series, by labels and start time.
type Counts = Arc<Mutex<HashMap<String, i64>>>;

async fn receive_metrics(State(counts): State<Counts>, body: Bytes) {
    let request = ExportMetricsServiceRequest::decode(body).unwrap();
    let mut counts = counts.lock();
    for resource in request.resource_metrics {
        let metrics = resource.scope_metrics.into_iter().flat_map(|it| it.metrics);
        for metric in metrics.filter(|metric| metric.name.ends_with("calls")) {
            let Some(Data::Sum(sum)) = metric.data else {
                panic!("calls must be a sum: {metric:?}");
            };
            for point in sum.data_points {
                let Some(Value::AsInt(count)) = point.value else {
                    panic!("calls must be an integer: {point:?}");
                };
                let series = format!("{:?} {}", point.attributes, point.start_time_unix_nano);
                let highest = counts.entry(series).or_default();
                *highest = count.max(*highest);
            }
        }
    }
}

/// Equal requests would be retries, so each has its own trace.
fn encode_spans(kill: u32, request: usize, count: usize) -> String {
    let span = json!({
        "traceId": format!("{kill:016x}{request:016x}"), "spanId": "0123456789abcdef", "name": "GET /",
        "kind": 2, "startTimeUnixNano": "1700000000000000000", "endTimeUnixNano": "1700000000100000000",
    });
    let name = json!({ "key": "service.name", "value": { "stringValue": "shop" } });
    json!({ "resourceSpans": [{
        "resource": { "attributes": [name] }, "scopeSpans": [{ "spans": vec![span; count] }],
    }] })
    .to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_spans_are_counted_once_across_kills() {
    let counts = Counts::default();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let backend = listener.local_addr().unwrap();
    let router = Router::new().route("/v1/metrics", post(receive_metrics));
    let router = router.with_state(counts.clone());
    tokio::spawn(async move { axum::serve(listener, router).await });

    let receiver = free_address().to_string();
    let configuration = format!(
        "otelcol.receiver.otlp \"in\" {{
            http {{ endpoint = \"{receiver}\" }}
            output {{ traces = [otelcol.connector.spanmetrics.calls.input] }}
        }}
        otelcol.connector.spanmetrics \"calls\" {{
            metrics_flush_interval = \"100ms\"
            histogram {{
                disable = true
                explicit {{ }}
            }}
            output {{ metrics = [otelcol.exporter.otlphttp.out.input] }}
        }}
        otelcol.exporter.otlphttp \"out\" {{
            client {{
                endpoint    = \"http://{backend}\"
                compression = \"none\"
            }}
        }}"
    );
    let directory = tempfile::tempdir().unwrap();
    let start = || test_support::Gateway::start(directory.path(), &configuration, &[]);

    let json = [("content-type", "application/json")];
    let acknowledged = Cell::new(0_usize);
    let mut open = 0;
    for kill in 0..KILLS {
        let mut gateway = start().await.unwrap();
        let sending = async {
            for request in 1.. {
                let count = 1 + request % 7;
                let sent = test_support::http_request(
                    &receiver,
                    Method::POST,
                    "/v1/traces",
                    &json,
                    encode_spans(kill, request, count),
                );
                match sent.await {
                    Ok((200, _)) => acknowledged.set(acknowledged.get() + count),
                    // The gateway was killed, and may have accepted the spans.
                    _ => return open += count,
                }
            }
        };
        let killing = async {
            tokio::time::sleep(Duration::from_millis(150 + 70 * u64::from(kill))).await;
            if kill == KILLS - 1 {
                // A slow host needs longer to acknowledge enough spans.
                wait_until(async || acknowledged.get() > 100).await;
            }
            gateway.process.kill().await.unwrap();
        };
        tokio::join!(sending, killing);
    }

    let gateway = start().await.unwrap();
    let total = || counts.lock().values().sum::<i64>();
    let acknowledged = i64::try_from(acknowledged.get()).unwrap();
    wait_until(async || total() >= acknowledged).await;
    gateway.end().await.unwrap();

    let most = acknowledged + i64::try_from(open).unwrap();
    assert!(
        acknowledged > 100,
        "too few spans were acknowledged: {acknowledged}"
    );
    assert!(
        (acknowledged..=most).contains(&total()),
        "{acknowledged} <= {} <= {most}",
        total()
    );
}
