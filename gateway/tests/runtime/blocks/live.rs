//! The `livedebugging` block: streaming a component's data when it is enabled.

use std::net::SocketAddr;

use test_support::{TIMEOUT, free_address};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use crate::blocks::gateway::Gateway;

/// A client of one component's live stream.
struct LiveClient {
    stream: TcpStream,
    seen: String,
}

impl LiveClient {
    async fn subscribe(gateway: &Gateway, component: &str) -> Self {
        let mut stream = TcpStream::connect(gateway.admin).await.unwrap();
        let request = format!(
            "GET /api/v0/web/debug/{component}?sampleProb=1 HTTP/1.1\r\nHost: localhost\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let seen = String::new();
        let mut live_subscriber = Self { stream, seen };
        live_subscriber.until("\r\n\r\n").await;
        assert!(
            live_subscriber.seen.starts_with("HTTP/1.1 200"),
            "{}",
            live_subscriber.seen
        );
        live_subscriber
    }

    /// Reads until `text` appears. Returns true if the response ended first.
    async fn until(&mut self, text: &str) -> bool {
        let mut buffer = [0; 4096];
        while !self.seen.contains(text) {
            let read = timeout(TIMEOUT, self.stream.read(&mut buffer)).await;
            let length = read.unwrap().unwrap();
            if length == 0 {
                return true;
            }
            let more = String::from_utf8_lossy(&buffer[..length]);
            self.seen.push_str(&more);
        }
        false
    }
}

pub(crate) async fn send_log(receiver: SocketAddr, text: &str) {
    let body = format!(
        "{{\"resourceLogs\":[{{\"scopeLogs\":[{{\"logRecords\":[{{\"body\":{{\"stringValue\":\
         \"{text}\"}}}}]}}]}}]}}"
    );
    let mut stream = TcpStream::connect(receiver).await.unwrap();
    let length = body.len();
    let request = format!(
        "POST /v1/logs HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
         Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
}

/// A configuration with this block, a receiver, a processor and an exporter.
pub(crate) fn pipeline(block: &str, receiver: SocketAddr) -> String {
    format!(
        "{block}
        otelcol.receiver.otlp \"r\" {{
            http {{
                endpoint = \"{receiver}\"
            }}
            output {{
                logs = [otelcol.processor.batch.b.input]
            }}
        }}
        otelcol.processor.batch \"b\" {{
            output {{
                logs = [otelcol.exporter.debug.d.input]
            }}
        }}
        otelcol.exporter.debug \"d\" {{ }}
        otelcol.auth.basic \"a\" {{
            username = \"u\"
            password = \"p\"
        }}"
    )
}

#[tokio::test]
async fn data_is_streamed_only_while_enabled() {
    let receiver = free_address();
    let debug = |component: &str| format!("/api/v0/web/debug/{component}");
    let gateway = Gateway::start(&pipeline("", receiver)).await;
    let (status, response) = gateway.get(&debug("otelcol.receiver.otlp.r"), &[]).await;
    assert_eq!(status, 403);
    assert!(
        response.contains("live debugging service is disabled"),
        "{response}"
    );

    let enabled = pipeline("livedebugging {\nenabled = true\n}", receiver);
    gateway.load(&enabled).await.unwrap();
    for (path, expected) in [
        ("otelcol.receiver.otlp.absent", 404),
        ("otelcol.auth.basic.a", 400),
        ("otelcol.receiver.otlp.r?sampleProb=2", 400),
    ] {
        assert_eq!(gateway.get(&debug(path), &[]).await.0, expected, "{path}");
    }
    let components = [
        "otelcol.receiver.otlp.r",
        "otelcol.processor.batch.b",
        "otelcol.exporter.debug.d",
    ];
    let mut subscribers = Vec::new();
    for component in components {
        subscribers.push(LiveClient::subscribe(&gateway, component).await);
    }
    send_log(receiver, "good morning").await;
    for live_subscriber in &mut subscribers {
        assert!(!live_subscriber.until("|;|").await);
        assert!(
            live_subscriber.seen.contains("Body: Str(good morning)"),
            "{}",
            live_subscriber.seen
        );
    }
    // Disabling the block ends open streams.
    gateway
        .load(&pipeline("livedebugging { }", receiver))
        .await
        .unwrap();
    send_log(receiver, "good night").await;
    for live_subscriber in &mut subscribers {
        live_subscriber.until("\r\n0\r\n").await;
        assert!(
            !live_subscriber.seen.contains("good night"),
            "{}",
            live_subscriber.seen
        );
    }
}
