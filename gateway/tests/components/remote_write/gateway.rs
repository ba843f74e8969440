//! An in-process gateway and a remote write client.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use corten::{
    app::App, batch::MemoryBudget, graph::Stability, services::Services, telemetry::LogHandle,
};
use parking_lot::Mutex;
use protos::{
    otlp::Message,
    prometheus::messages::{
        BucketSpan, Count, Histogram, ZeroCount,
        v1::{self, Exemplar, Label, MetricMetadata, Sample, TimeSeries, WriteRequest},
    },
};
use syntax::SourceFile;
use test_support::{eventually, free_address, wait_until};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

/// 2023-11-14, in Unix milliseconds.
pub(crate) const THEN: i64 = 1_700_000_000_000;

/// A gateway that receives remote write.
pub(crate) struct Gateway {
    pub(crate) services: Services,
    app: Arc<App>,
    receiver: String,
}

/// The gateway's response.
#[derive(Debug)]
pub(crate) struct WriteResponse {
    pub(crate) status: u16,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: String,
}

impl Gateway {
    /// Starts a gateway with these `prometheus.remote_write` arguments and its WAL in `directory`.
    pub(crate) async fn start(directory: &Path, remote_write: &str) -> Self {
        Self::with(directory, remote_write, "").await
    }

    /// Like `start`, with additional receiver arguments.
    pub(crate) async fn with(directory: &Path, remote_write: &str, receiver: &str) -> Self {
        Self::labelled("out", directory, remote_write, receiver).await
    }

    /// Like `with`, and sets the label of `prometheus.remote_write`.
    pub(crate) async fn labelled(
        label: &str,
        directory: &Path,
        remote_write: &str,
        receiver: &str,
    ) -> Self {
        let services = Services::new(MemoryBudget::new(256 << 20), LogHandle::start());
        services.open(wal::Wal::open(wal::Options::new(directory)).unwrap());
        let address = free_address();

        let text = format!(
            "prometheus.receive_http \"in\" {{
                http {{
                    listen_address = \"127.0.0.1\"
                    listen_port    = {}
                }}
                forward_to = [prometheus.remote_write.{label}.receiver]
                {receiver}
            }}
            prometheus.remote_write {label:?} {{ {remote_write} }}",
            address.port()
        );
        let sources = Arc::new(Mutex::new(text));
        let read = move || Ok(vec![SourceFile::new("t", &*sources.lock())]);

        let stability = Stability::GenerallyAvailable;
        let app = Arc::new(App::new(services.clone(), stability, Box::new(read)));
        if let Err(error) = app.load().await {
            panic!("{error}");
        }
        eventually(async || TcpStream::connect(address).await.is_ok()).await;
        Self {
            services,
            app,
            receiver: address.to_string(),
        }
    }

    /// Stops the gateway and closes the WAL.
    pub(crate) async fn stop(self) {
        self.app.drain().await;
    }

    /// Sends a 1.0 request that must succeed.
    pub(crate) async fn send(&self, request: &WriteRequest) {
        let response = self.post(&request.encode_to_vec(), &[]).await;
        assert_eq!(response.status, 204, "{response:?}");
    }

    /// Sends a body. `headers` add to or override those of 1.0.
    pub(crate) async fn post(&self, plain: &[u8], headers: &[(&str, &str)]) -> WriteResponse {
        let compressed = snap::raw::Encoder::new().compress_vec(plain).unwrap();
        self.post_raw("POST", PATH, &compressed, headers).await
    }

    pub(crate) async fn post_raw(
        &self,
        method: &str,
        path: &str,
        body: &[u8],
        headers: &[(&str, &str)],
    ) -> WriteResponse {
        post(&self.receiver, method, path, body, headers)
            .await
            .unwrap()
    }

    /// The queued items and the dropped items by reason, for all queues with this prefix.
    pub(crate) fn queue(&self, name: &str) -> (u64, BTreeMap<String, u64>) {
        let queues = self.services.wal().queues().into_iter();
        let mut items = 0;
        let mut dropped = BTreeMap::new();
        for queue in queues.filter(|queue| queue.name.starts_with(name)) {
            items += queue.items;
            for (reason, count) in queue.dropped {
                *dropped.entry(reason.to_string()).or_default() += count;
            }
        }
        (items, dropped)
    }

    /// Waits until the queue is empty, and returns the dropped items by reason.
    pub(crate) async fn drained(&self) -> BTreeMap<String, u64> {
        const QUEUE: &str = "prometheus.remote_write.out";
        wait_until(async || self.queue(QUEUE).0 == 0).await;
        let (items, dropped) = self.queue(QUEUE);
        assert_eq!(items, 0, "{dropped:?}");
        dropped
    }

    /// The health of `prometheus.remote_write`, as a string.
    pub(crate) async fn health(&self) -> String {
        let views = self.app.engine().view().await;
        let view = views
            .into_iter()
            .find(|view| *view.id == *"prometheus.remote_write.out");
        let health = view.unwrap().health;
        format!("{:?}: {}", health.state, health.message)
    }

    /// The metrics of the gateway.
    pub(crate) fn metrics(&self) -> String {
        self.services.metrics().encode().unwrap()
    }
}

/// The receiver's path.
pub(crate) const PATH: &str = "/api/v1/metrics/write";

/// Sends a request. `headers` add to or override those of 1.0.
pub(crate) async fn post(
    address: &str,
    method: &str,
    path: &str,
    body: &[u8],
    headers: &[(&str, &str)],
) -> std::io::Result<WriteResponse> {
    let mut all = BTreeMap::from([
        ("host", "localhost"),
        ("connection", "close"),
        ("content-type", "application/x-protobuf"),
        ("content-encoding", "snappy"),
    ]);
    all.extend(headers.iter().copied());
    let mut head = format!(
        "{method} {path} HTTP/1.1\r\ncontent-length: {}\r\n",
        body.len()
    );
    for (name, value) in all {
        head.push_str(&format!("{name}: {value}\r\n"));
    }
    head.push_str("\r\n");

    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(head.as_bytes()).await?;
    stream.write_all(body).await?;

    let mut response = Vec::new();
    stream.read_to_end(&mut response).await?;
    let response = String::from_utf8(response).unwrap();

    let cut = || std::io::Error::other("incomplete response");
    let (head, body) = response.split_once("\r\n\r\n").ok_or_else(cut)?;
    let mut lines = head.split("\r\n");
    let status = lines
        .next()
        .and_then(|line| line.split(' ').nth(1))
        .ok_or_else(cut)?;
    let headers = lines.filter_map(|line| line.split_once(": "));
    Ok(WriteResponse {
        status: status.parse().unwrap(),
        headers: headers
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect(),
        body: body.to_owned(),
    })
}

/// The diagnostics for a configuration.
pub(crate) fn complaint(text: &str) -> String {
    let files = [SourceFile::new("t", text)];
    corten::app::check(Stability::GenerallyAvailable, &files).render()
}

pub(crate) fn label(name: &str, value: &str) -> Label {
    Label {
        name: name.to_owned(),
        value: value.to_owned(),
    }
}

/// A series with these samples.
pub(crate) fn series(labels: &[(&str, &str)], samples: &[(f64, i64)]) -> TimeSeries {
    TimeSeries {
        labels: labels
            .iter()
            .map(|(name, value)| label(name, value))
            .collect(),
        samples: samples
            .iter()
            .map(|(value, timestamp)| Sample {
                value: *value,
                timestamp: *timestamp,
                start_timestamp: 0,
            })
            .collect(),
        ..TimeSeries::default()
    }
}

pub(crate) fn request(timeseries: Vec<TimeSeries>) -> WriteRequest {
    WriteRequest {
        timeseries,
        metadata: Vec::new(),
    }
}

/// One sample for each of `count` series, at the given time offset.
pub(crate) fn scrape(count: usize, moment: i64) -> WriteRequest {
    let one = |number: usize| {
        let instance = format!("host-{number}");
        let labels = [
            ("__name__", "up"),
            ("instance", &*instance),
            ("job", "node"),
        ];
        series(&labels, &[(moment as f64, THEN + moment)])
    };
    request((0..count).map(one).collect())
}

/// A request with every kind of data.
pub(crate) fn everything() -> WriteRequest {
    let counter = TimeSeries {
        exemplars: vec![Exemplar {
            labels: vec![label("trace_id", "4bf92f3577b34da6")],
            value: 0.7,
            timestamp: THEN + 1,
        }],
        samples: vec![Sample {
            value: 7.0,
            timestamp: THEN + 2,
            start_timestamp: THEN,
        }],
        ..series(&[("__name__", "requests_total"), ("path", "/ü")], &[])
    };
    let ended = series(
        &[("__name__", "requests_total"), ("path", "/gone")],
        &[(f64::from_bits(protos::prometheus::STALE_NAN), THEN + 3)],
    );

    let histogram = v1::TimeSeries {
        histograms: vec![Histogram {
            count: Some(Count::Int(6)),
            sum: 12.5,
            schema: 3,
            zero_threshold: 1e-128,
            zero_count: Some(ZeroCount::Int(1)),
            positive_spans: vec![BucketSpan {
                offset: 2,
                length: 2,
            }],
            positive_deltas: vec![2, 1],
            timestamp: THEN + 4,
            ..Histogram::default()
        }],
        ..series(&[("__name__", "latency_seconds")], &[])
    };

    WriteRequest {
        timeseries: vec![counter, ended, histogram],
        metadata: vec![MetricMetadata {
            kind: 1,
            metric_family_name: "requests_total".to_owned(),
            help: "Requests.".to_owned(),
            unit: String::new(),
        }],
    }
}
