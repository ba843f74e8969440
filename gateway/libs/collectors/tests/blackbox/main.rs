//! Probes against local test servers. The expected metrics are those of `blackbox_exporter`, as
//! verified by `gateway/tests/e2e/exporters_compare/test_blackbox.py`.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

mod dns;
mod http;
mod modules;
mod secure;
mod tcp;

use std::{collections::BTreeMap, future::Future, time::Duration};

use collectors::blackbox::{ProbeModules, ProbeRequest};
use protos::prometheus::exposition::Exposition;
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, BufReader},
    net::{TcpListener, TcpStream},
};

/// The result of a probe.
struct ProbeResult {
    /// Values by series, in exposition syntax.
    values: BTreeMap<String, f64>,
    failure: String,
}

impl ProbeResult {
    #[track_caller]
    fn value(&self, series: &str) -> f64 {
        let value = self.values.get(series).copied();
        value.unwrap_or_else(|| panic!("no {series} in {:#?} {}", self.values, self.failure))
    }

    /// Asserts the values of individual series.
    #[track_caller]
    fn has(&self, expected: &[(&str, f64)]) {
        for (series, value) in expected {
            assert_eq!(self.value(series), *value, "{series} {}", self.failure);
        }
    }

    /// Asserts that the probe succeeded.
    #[track_caller]
    fn succeeds(&self) {
        self.has(&[("probe_success", 1.0)]);
    }

    /// Asserts that the probe failed with an error that contains `reason`.
    #[track_caller]
    fn fails_with(&self, reason: &str) {
        assert!(!reason.is_empty(), "every error contains an empty reason");
        self.has(&[("probe_success", 0.0)]);
        assert!(
            self.failure.contains(reason),
            "{reason:?}: {}",
            self.failure
        );
    }

    /// Asserts the outcome that a row of a table expects: success, or a part of the error.
    #[track_caller]
    fn has_outcome(&self, expected: Result<(), &str>) {
        match expected {
            Ok(()) => self.succeeds(),
            Err(reason) => self.fails_with(reason),
        }
    }
}

/// Runs a probe with a module written in YAML flow style.
async fn run_probe(module: &str, target: &str) -> ProbeResult {
    let modules = ProbeModules::read(&format!("modules: {{ test: {module} }}")).unwrap();
    let request = ProbeRequest {
        module: "test",
        target,
        scrape_timeout: Some(Duration::from_secs(20)),
        ..ProbeRequest::default()
    };
    let mut page = Exposition::new();
    let failure = modules.probe(request, Duration::ZERO, &mut page).await;
    let lines = page.finish();
    let lines = lines.lines().filter(|line| !line.starts_with('#'));
    let values = lines.map(|line| {
        let (series, value) = line.rsplit_once(' ').unwrap();
        (series.to_owned(), value.parse().unwrap())
    });
    ProbeResult {
        values: values.collect(),
        failure: failure
            .unwrap()
            .map(|error| error.to_string())
            .unwrap_or_default(),
    }
}

/// Handles every connection to a new loopback port with `handler`.
async fn start_server<F: Future<Output = ()> + Send + 'static>(
    handler: impl Fn(TcpStream) -> F + Send + 'static,
) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(handler(stream));
        }
    });
    port
}

/// Reads a request head. Empty if the client sends none.
async fn read_head(stream: impl AsyncRead + Unpin) -> String {
    let mut stream = BufReader::new(stream);
    let mut text = String::new();
    while !text.ends_with("\r\n\r\n") {
        if stream.read_line(&mut text).await.unwrap_or_default() == 0 {
            break;
        }
    }
    text
}
