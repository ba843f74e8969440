//! A backend for OTLP, Loki and remote write, which records each item that it stores.

use std::{net::SocketAddr, sync::Arc};

use axum::{
    Router,
    body::Bytes,
    extract::{DefaultBodyLimit, State},
    http::{HeaderMap, StatusCode, Uri},
};
use parking_lot::Mutex;
use protos::{loki, prometheus};
use serde_json::Value;
use tokio::net::TcpListener;

use super::oracle::{Arrival, CounterSample};

pub(super) struct MockBackend {
    pub(super) address: SocketAddr,
    state: Arc<Mutex<BackendState>>,
}

#[derive(Default)]
struct BackendState {
    is_down: bool,
    arrivals: Vec<(String, Arrival)>,
}

impl MockBackend {
    pub(super) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let state = Arc::default();
        let router = Router::new()
            .fallback(store)
            .layer(DefaultBodyLimit::disable())
            .with_state(Arc::clone(&state));
        tokio::spawn(async move { axum::serve(listener, router).await });
        Self { address, state }
    }

    pub(super) fn set_down(&self, is_down: bool) {
        self.state.lock().is_down = is_down;
    }

    /// Everything that was stored, with its tenant.
    pub(super) fn arrivals(&self) -> Vec<(String, Arrival)> {
        self.state.lock().arrivals.clone()
    }
}

async fn store(
    State(state): State<Arc<Mutex<BackendState>>>,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> StatusCode {
    let mut state = state.lock();
    if state.is_down {
        return StatusCode::SERVICE_UNAVAILABLE;
    }
    let decompress = || snap::raw::Decoder::new().decompress_vec(&body).unwrap();
    let arrivals = match uri.path() {
        "/v1/traces" => spans(&serde_json::from_slice(&body).unwrap()),
        "/v1/metrics" => data_points(&serde_json::from_slice(&body).unwrap()),
        "/lines" => records(&decompress()),
        "/samples" => samples(&decompress()),
        _ => return StatusCode::NOT_FOUND,
    };
    let tenant = headers.get("x-scope-orgid");
    let tenant = tenant.map_or("", |value| value.to_str().unwrap());
    let arrivals = arrivals.into_iter().map(|each| (tenant.to_owned(), each));
    state.arrivals.extend(arrivals);
    StatusCode::OK
}

fn list<'a>(parent: &'a Value, key: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    parent[key].as_array().into_iter().flatten()
}

/// A service graph has the client's attributes with a prefix.
fn attribute(owner: &Value, key: &str) -> String {
    let keys = [key.to_owned(), format!("client_{key}")];
    let found = list(owner, "attributes").find(|pair| keys.iter().any(|key| pair["key"] == *key));
    let value = found.and_then(|pair| pair["value"]["stringValue"].as_str());
    value.unwrap_or_default().to_owned()
}

fn otlp_arrival(owner: &Value, sample: Option<CounterSample>) -> Arrival {
    Arrival {
        item: attribute(owner, "item"),
        marks: attribute(owner, "marks"),
        sample,
    }
}

fn spans(request: &Value) -> Vec<Arrival> {
    list(request, "resourceSpans")
        .flat_map(|resource| list(resource, "scopeSpans"))
        .flat_map(|scope| list(scope, "spans"))
        .map(|span| otlp_arrival(span, None))
        .collect()
}

fn data_points(request: &Value) -> Vec<Arrival> {
    const COUNTERS: [&str; 2] = [
        "traces.span.metrics.calls",
        "traces_service_graph_request_total",
    ];

    let integer = |value: &Value| value.as_str().map_or(0, |text| text.parse().unwrap());
    let metrics = list(request, "resourceMetrics")
        .flat_map(|resource| list(resource, "scopeMetrics"))
        .flat_map(|scope| list(scope, "metrics"));
    let mut arrivals = Vec::new();
    for metric in metrics {
        let gauges = list(&metric["gauge"], "dataPoints");
        arrivals.extend(gauges.map(|point| otlp_arrival(point, None)));
        if !COUNTERS.iter().any(|name| metric["name"] == *name) {
            continue;
        }
        for point in list(&metric["sum"], "dataPoints") {
            let node = attribute(point, "collector.instance.id");
            let sample = CounterSample {
                counter: format!("{node} {}", point["startTimeUnixNano"]),
                time: integer(&point["timeUnixNano"]),
                total: integer(&point["asInt"]) as f64,
            };
            arrivals.push(otlp_arrival(point, Some(sample)));
        }
    }
    arrivals
}

fn records(request: &[u8]) -> Vec<Arrival> {
    let arrival = |entry: loki::Entry<'_>| {
        let text = String::from_utf8_lossy(entry.line());
        let words: Vec<&str> = text.split_whitespace().collect();
        let marks = match words[..] {
            ["first", item, marks, "second", same] if item == same => marks.trim_end_matches(';'),
            _ => "not joined",
        };
        Arrival {
            item: words[1].to_owned(),
            marks: marks.to_owned(),
            sample: None,
        }
    };
    let entries = loki::streams(request).flat_map(|stream| stream.entries());
    entries.map(arrival).collect()
}

fn samples(request: &[u8]) -> Vec<Arrival> {
    let mut arrivals = Vec::new();
    for series in prometheus::series(request) {
        let labels = series.labels();
        let marks = match labels.get("pod") {
            "" => labels.get("marks"),
            _ => "not aggregated",
        };
        arrivals.extend(series.samples().map(|sample| Arrival {
            item: labels.get("item").to_owned(),
            marks: marks.to_owned(),
            sample: Some(CounterSample {
                counter: String::new(),
                time: sample.timestamp,
                total: sample.value,
            }),
        }));
    }
    arrivals
}
