//! The `tenancy` block, judged by the data that a backend stores for each tenant.

mod combinations;
mod figures;
mod identity;
mod limits;
mod propagation;
mod unsent;

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
};

use axum::{
    Router,
    extract::{Path, State},
    routing::post,
};
use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};
use protos::{
    Signal,
    prometheus::{self, LabelSet, SeriesWriter},
};
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::{
    Gateway, free_port, http_request,
    store::{MockStore, ResponseMode},
    wait_until,
};

const FLAGS: [&str; 1] = ["--stability.level=experimental"];

const PIPELINES: &str = r#"
otelcol.receiver.otlp "in" {
	http { endpoint = "127.0.0.1:OTLP_PORT" }
	output { metrics = [otelcol.processor.tenant.split.input] }
}
otelcol.processor.tenant "split" {
	from_resource = "team"
	output { metrics = [otelcol.processor.batch.merge.input] }
}
otelcol.processor.batch "merge" {
	output { metrics = [otelcol.exporter.otlphttp.out.input] }
}
otelcol.auth.headers "tenant" {
	header {
		key            = "X-Scope-OrgID"
		from_attribute = "username"
	}
}
otelcol.exporter.otlphttp "out" {
	client {
		endpoint    = "http://BACKEND"
		compression = "none"
		auth        = otelcol.auth.headers.tenant.handler
	}
}
prometheus.receive_http "in" {
	http {
		listen_address = "127.0.0.1"
		listen_port    = WRITE_PORT
	}
	forward_to = [prometheus.tenant.split.receiver]
}
prometheus.tenant "split" {
	from_label = "team"
	forward_to = [prometheus.remote_write.out.receiver]
}
prometheus.remote_write "out" {
	endpoint {
		url = "http://BACKEND/v1/write"
		queue_config { batch_send_deadline = "100ms" }
	}
}
loki.source.api "in" {
	http {
		listen_address = "127.0.0.1"
		listen_port    = LOKI_PORT
	}
	forward_to = [loki.write.out.receiver]
}
loki.write "out" {
	endpoint {
		url        = "http://BACKEND/v1/loki"
		batch_wait = "100ms"
	}
}
"#;

#[derive(Clone, Copy, Debug, PartialEq)]
enum PushProtocol {
    Otlp,
    RemoteWrite,
    Loki,
}

const PROTOCOLS: [PushProtocol; 3] = [
    PushProtocol::Otlp,
    PushProtocol::RemoteWrite,
    PushProtocol::Loki,
];

/// A gateway with a receiver of each protocol, in front of a backend that counts items by tenant.
struct TenantGateway {
    gateway: Gateway,
    backend: MockStore<u64>,
    ports: [u16; 3],
    configuration: String,
    directory: TempDir,
}

impl TenantGateway {
    async fn start(tenancy: &str) -> Self {
        Self::start_with(tenancy, PIPELINES).await
    }

    async fn start_with(tenancy: &str, pipelines: &str) -> Self {
        let (backend, url) =
            MockStore::serve(Router::new().route("/v1/{kind}", post(store_items))).await;
        let ports = [(); 3].map(|()| free_port());
        let mut configuration = format!("{tenancy}{}", pipelines.replace("BACKEND", &url));
        for (name, port) in ["OTLP_PORT", "WRITE_PORT", "LOKI_PORT"].iter().zip(ports) {
            configuration = configuration.replace(name, &port.to_string());
        }
        let directory = tempfile::tempdir().unwrap();
        let gateway = Gateway::start(directory.path(), &configuration, &FLAGS)
            .await
            .unwrap();
        Self {
            gateway,
            backend,
            ports,
            configuration,
            directory,
        }
    }

    /// Sends one item for each pair of values of the labels `team` and `pod`.
    async fn send(
        &self,
        protocol: PushProtocol,
        headers: &[(&str, &str)],
        items: &[(&str, &str)],
    ) -> (u16, String) {
        let (path, content_type, body) = encode_push(protocol, items);
        let headers = [headers, &[("content-type", content_type)]].concat();
        let address = format!("127.0.0.1:{}", self.ports[protocol as usize]);
        http_request(&address, Method::POST, path, &headers, body)
            .await
            .unwrap()
    }

    /// Waits until the backend has exactly these numbers of items by tenant.
    async fn expect_stored(&self, expected: &[(&str, u64)]) {
        let expected: BTreeMap<_, _> = expected
            .iter()
            .map(|(name, items)| ((*name).to_owned(), *items))
            .collect();
        let stored = || -> BTreeMap<String, u64> {
            let taken = self.backend.lock().taken.clone().into_iter();
            taken
                .map(|((tenant, _), items)| (tenant, items.iter().sum()))
                .collect()
        };
        wait_until(async || stored() == expected).await;
        assert_eq!(stored(), expected);
    }

    async fn usage(&self, tenant: &str) -> Value {
        let (_, body) = self.gateway.get("/api/v0/tenants").await.unwrap();
        serde_json::from_str::<Value>(&body).unwrap()["tenants"][tenant].take()
    }
}

#[track_caller]
fn assert_response((status, body): (u16, String), expected: u16, text: &str) {
    assert!(status == expected && body.contains(text), "{status} {body}");
}

#[track_caller]
fn assert_accepted((status, body): (u16, String)) {
    assert!(
        status < 300 && !body.contains("rejected"),
        "{status} {body}"
    );
}

async fn store_items(
    State(backend): State<MockStore<u64>>,
    Path(kind): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> StatusCode {
    let plain = || snap::raw::Decoder::new().decompress_vec(&body).unwrap();
    let items = match &*kind {
        "metrics" => protos::count_items(Signal::Metrics, &body),
        "logs" => protos::count_items(Signal::Logs, &body),
        "write" => prometheus::series(&plain())
            .map(|series| series.items())
            .sum(),
        _ => protos::loki::streams(&plain())
            .map(|stream| stream.entries().count() as u64)
            .sum(),
    };

    let tenant = headers
        .get("x-scope-orgid")
        .map_or("", |name| name.to_str().unwrap());
    let mut state = backend.lock();
    if state.mood != ResponseMode::default() {
        return StatusCode::SERVICE_UNAVAILABLE;
    }
    state
        .taken
        .entry((tenant.to_owned(), String::new()))
        .or_default()
        .push(items);
    StatusCode::OK
}

fn encode_push(
    protocol: PushProtocol,
    items: &[(&str, &str)],
) -> (&'static str, &'static str, Vec<u8>) {
    // Each request differs, so that none is taken for a retry.
    static REQUESTS: AtomicU64 = AtomicU64::new(0);
    let time =
        jiff::Timestamp::now().as_millisecond() + REQUESTS.fetch_add(1, Ordering::Relaxed) as i64;
    let nanoseconds = format!("{time}000000");

    match protocol {
        PushProtocol::Otlp => {
            let attribute = |key, value| json!([{"key": key, "value": {"stringValue": value}}]);
            let resources = items.iter().map(|(team, pod)| {
                let point = json!({"attributes": attribute("pod", pod), "timeUnixNano": nanoseconds, "asInt": 1});
                json!({
                    "resource": {"attributes": attribute("team", team)},
                    "scopeMetrics": [{"metrics": [{"name": "up", "gauge": {"dataPoints": [point]}}]}],
                })
            });
            let body = json!({"resourceMetrics": resources.collect::<Value>()});
            ("/v1/metrics", "application/json", body.to_string().into())
        }
        PushProtocol::RemoteWrite => {
            let mut writer = SeriesWriter::new();
            for (team, pod) in items {
                let mut set = LabelSet::new();
                let mut labels = Vec::new();
                for (name, value) in [("__name__", "up"), ("pod", pod), ("team", team)] {
                    set.push(name, value);
                }
                set.encode(&mut labels).unwrap();
                writer.sample(&labels, 1.0, time, None);
            }
            let body = snap::raw::Encoder::new().compress_vec(&writer.take().0);
            (
                "/api/v1/metrics/write",
                "application/x-protobuf",
                body.unwrap(),
            )
        }
        PushProtocol::Loki => {
            let streams = items.iter().map(|(team, pod)| {
                json!({"stream": {"team": team, "pod": pod}, "values": [[nanoseconds, "line"]]})
            });
            let body = json!({"streams": streams.collect::<Value>()});
            (
                "/loki/api/v1/push",
                "application/json",
                body.to_string().into(),
            )
        }
    }
}
