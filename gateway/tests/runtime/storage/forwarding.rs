//! Forwarding between two Cortens, through a proxy that loses responses.

use std::net::SocketAddr;

use http::Method;
use serde_json::json;
use test_support::{Gateway, eventually, free_address, http_request};
use tokio::{
    io::copy,
    net::{TcpListener, TcpStream},
    sync::watch,
};

/// Forwards connections to `target`. While `muted` is true it withholds responses, and afterwards it
/// closes the affected connections.
async fn proxy(listener: TcpListener, target: SocketAddr, muted: watch::Receiver<bool>) {
    loop {
        let (mut client, _) = listener.accept().await.unwrap();
        let mut server = TcpStream::connect(target).await.unwrap();
        let mut muted = muted.clone();
        tokio::spawn(async move {
            let (mut from_client, mut to_client) = client.split();
            let (mut from_server, mut to_server) = server.split();
            let responses = async {
                tokio::select! {
                    biased;
                    _ = muted.wait_for(|is_muted| *is_muted) => {}
                    _ = copy(&mut from_server, &mut to_client) => {}
                }
                let _ = muted.wait_for(|is_muted| !is_muted).await;
            };
            tokio::select! {
                _ = copy(&mut from_client, &mut to_server) => {}
                () = responses => {}
            }
        });
    }
}

/// The ledger's count of log records with this outcome, for components with this prefix.
async fn count(node: &Gateway, component: &str, outcome: &str) -> u32 {
    let (_, metrics) = node.get("/metrics").await.unwrap();
    let prefix = format!("corten_ledger_items_total{{component=\"{component}");
    let outcome = format!("outcome=\"{outcome}\"");
    let rows = metrics
        .lines()
        .filter(|row| row.starts_with(&prefix) && row.contains(&outcome));
    rows.map(|row| row.rsplit(' ').next().unwrap().parse::<u32>().unwrap())
        .sum()
}

fn configuration(server: &str, listen: SocketAddr, exporter: &str, to: SocketAddr) -> String {
    format!(
        "otelcol.receiver.otlp \"in\" {{
            {server} {{ endpoint = \"{listen}\" }}
            output {{ logs = [otelcol.exporter.{exporter}.out.input] }}
        }}
        otelcol.exporter.{exporter} \"out\" {{
            client {{ endpoint = \"http://{to}\" }}
            retry_on_failure {{ initial_interval = \"100ms\" }}
        }}"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_is_stored_once_and_identical_new_data_is_kept() {
    for (server, exporter) in [("grpc", "otlp"), ("http", "otlphttp")] {
        let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let input = free_address();
        let target = free_address();
        let text = configuration(server, target, exporter, free_address());
        let gateway = Gateway::start(directories[0].path(), &text, &[])
            .await
            .unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let text = configuration("http", input, exporter, listener.local_addr().unwrap());
        let edge = Gateway::start(directories[1].path(), &text, &[])
            .await
            .unwrap();
        let (mute, muted) = watch::channel(false);
        let proxy = tokio::spawn(proxy(listener, target, muted));

        let record = json!({ "body": { "stringValue": "the same line" } });
        let body = json!({ "resourceLogs": [{ "scopeLogs": [{ "logRecords": [record] }] }] });
        let input = input.to_string();
        let json = [("content-type", "application/json")];
        // The first response is lost before the negotiation, and the second after it.
        for sent in 1..=2 {
            mute.send_replace(true);
            let response = http_request(&input, Method::POST, "/v1/logs", &json, body.to_string());
            assert_eq!(response.await.unwrap().0, 200);
            eventually(async || count(&gateway, "otelcol.receiver", "accepted").await >= sent)
                .await;
            mute.send_replace(false);
            eventually(async || count(&edge, "otelcol.exporter", "delivered").await == sent).await;
            eventually(async || count(&gateway, "otelcol.receiver", "repeated").await >= sent)
                .await;
            assert_eq!(count(&gateway, "otelcol.receiver", "accepted").await, sent);
        }
        proxy.abort();
    }
}
