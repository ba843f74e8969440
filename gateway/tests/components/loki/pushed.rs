//! The `otelcol` network log receivers in the `corten` binary.

use std::{collections::BTreeMap, time::Duration};

use loadtest::ports;
use test_support::{ReceiverGateway, free_port, loki::Loki};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpStream, UdpSocket},
    time::{Instant, timeout},
};

use super::filelog::{arrived, way};

const OUTPUT: &str = "output {
    logs = [otelcol.processor.attributes.hints.input]
}";

/// Writes to a server and returns its first response bytes.
async fn send_request(address: &str, bytes: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    let mut response = vec![0; 4096];
    let length = stream.read(&mut response).await.unwrap();
    response.truncate(length);
    response
}

#[tokio::test]
async fn tcp_lines_and_syslog_messages_become_records() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let addresses = ports::free(2).unwrap();
    let [messages, datagrams] = [addresses[0], addresses[1]];
    let config = format!(
        "otelcol.receiver.tcplog \"in\" {{
            listen_address = \"127.0.0.1:PORT\"
            add_attributes = true
            {OUTPUT}
        }}
        otelcol.receiver.syslog \"in\" {{
            protocol = \"rfc5424\"
            tcp {{
                listen_address = \"{messages}\"
            }}
            udp {{
                listen_address = \"{datagrams}\"
            }}
            {OUTPUT}
        }}
        {}",
        way(&address, "net.peer.ip, hostname, appname")
    );
    let gateway = ReceiverGateway::start(directory.path(), &config, free_port()).await;
    let mut lines = TcpStream::connect(&gateway.api).await.unwrap();
    lines.write_all(b"one line\nand half").await.unwrap();
    lines.write_all(b" another\n").await.unwrap();
    let mut stream = TcpStream::connect(messages).await.unwrap();
    let message = b"<165>1 2026-01-02T03:04:05.5Z h app - - - by tcp\n";
    stream.write_all(message).await.unwrap();
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let datagram = b"<165>1 2026-01-02T03:04:05.5Z h app - - - by udp";
    socket.send_to(datagram, datagrams).await.unwrap();

    let found = arrived(&loki, 4).await;
    assert_eq!(
        found["one line"].1,
        r#"{exporter="OTLP", net_peer_ip="127.0.0.1"}"#
    );
    assert!(found.contains_key("and half another"), "{found:?}");
    for way in ["tcp", "udp"] {
        let message = format!("<165>1 2026-01-02T03:04:05.5Z h app - - - by {way}");
        let (times, labels) = &found[&message];
        assert!(labels.contains("hostname=\"h\""), "{labels}");
        assert!(times.contains(&1_767_323_045_500_000_000), "{times:?}");
    }
}

#[tokio::test]
async fn idle_connection_is_closed_and_its_incomplete_line_is_kept() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let syslog = test_support::free_address().to_string();
    let config = format!(
        "otelcol.receiver.tcplog \"in\" {{
            listen_address          = \"127.0.0.1:PORT\"
            connection_idle_timeout = \"2s\"
            {OUTPUT}
        }}
        otelcol.receiver.syslog \"in\" {{
            tcp {{
                listen_address          = \"{syslog}\"
                connection_idle_timeout = \"2s\"
            }}
            {OUTPUT}
        }}
        {}",
        way(&address, "appname")
    );
    let gateway = ReceiverGateway::start(directory.path(), &config, free_port()).await;
    let (line, message) = ("no newline", "<165>1 - h app - - - no newline");

    let responses = async {
        tokio::join!(
            send_request(&gateway.api, line.as_bytes()),
            send_request(&syslog, message.as_bytes())
        )
    };
    let begun = Instant::now();
    let responses = timeout(Duration::from_secs(60), responses).await;
    assert!(begun.elapsed() >= Duration::from_secs(2));
    assert_eq!(responses, Ok((Vec::new(), Vec::new())));
    assert!(arrived(&loki, 2).await.keys().eq([message, line]));
}

#[tokio::test]
async fn datagrams_have_a_host_name_unless_resolve_names_is_off() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let listeners = ports::free(2).unwrap();
    let receiver = |label: &str, address, argument: &str| {
        format!(
            "otelcol.receiver.syslog {label:?} {{
                udp {{
                    listen_address = \"{address}\"
                    add_attributes = true
                    {argument}
                }}
                {OUTPUT}
            }}"
        )
    };
    let config = [
        receiver("named", listeners[0], ""),
        receiver("unnamed", listeners[1], "resolve_names = false"),
        way(&address, "net.peer.ip, net.peer.name"),
    ];
    let _gateway = ReceiverGateway::start(directory.path(), &config.join("\n"), free_port()).await;

    let messages = ["named", "unnamed"].map(|text| format!("<165>1 - h app - - - {text}"));
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    for (message, listener) in messages.iter().zip(&listeners) {
        socket.send_to(message.as_bytes(), listener).await.unwrap();
    }

    let found = arrived(&loki, 2).await;
    let [named, unnamed] = messages.map(|message| &found[&message].1);
    assert!(named.contains("net_peer_name="), "{named}");
    // A failed lookup would return the address.
    assert!(!named.contains(r#"net_peer_name="127.0.0.1""#), "{named}");
    assert!(!unnamed.contains("net_peer_name="), "{unnamed}");
    assert!(unnamed.contains(r#"net_peer_ip="127.0.0.1""#), "{unnamed}");
}

#[tokio::test]
async fn queue_of_one_request_holds_many_single_entries() {
    let directory = tempfile::tempdir().unwrap();
    let backend = test_support::free_address();
    let config = format!(
        "otelcol.receiver.fluentforward \"in\" {{
            endpoint = \"127.0.0.1:PORT\"
            output {{
                logs = [otelcol.exporter.otlphttp.down.input]
            }}
        }}
        otelcol.exporter.otlphttp \"down\" {{
            client {{
                endpoint = \"http://{backend}\"
            }}
            sending_queue {{
                queue_size = 1
            }}
        }}"
    );
    let gateway = ReceiverGateway::start(directory.path(), &config, free_port()).await;

    for chunk in b'a'..=b'j' {
        // ["t", [[1700000000, {"log": CHUNK}]], {"chunk": CHUNK}]
        let mut event = b"\x93\xa1t\x91\x92\xce".to_vec();
        event.extend(1_700_000_000_u32.to_be_bytes());
        event.extend(b"\x81\xa3log\xa1");
        event.push(chunk);
        event.extend(b"\x81\xa5chunk\xa1");
        event.push(chunk);
        let response = timeout(Duration::from_secs(60), send_request(&gateway.api, &event)).await;
        assert_eq!(response.expect("the queue is full").last(), Some(&chunk));
    }
    gateway.kill().await;
}

#[tokio::test]
async fn fluent_forward_chunks_are_acknowledged() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let config = format!(
        "otelcol.receiver.fluentforward \"in\" {{
            endpoint = \"127.0.0.1:PORT\"
            {OUTPUT}
        }}
        {}",
        way(&address, "fluent.tag")
    );
    let gateway = ReceiverGateway::start(directory.path(), &config, free_port()).await;

    // ["t", [[1700000000, {"log": "line"}]], {"chunk": "c"}]
    let mut event = b"\x93\xa1t\x91\x92\xce".to_vec();
    event.extend(1_700_000_000_u32.to_be_bytes());
    event.extend(b"\x81\xa3log\xa4line\x81\xa5chunk\xa1c");
    assert_eq!(
        send_request(&gateway.api, &event).await,
        b"\x81\xa3ack\xa1c"
    );
    // Invalid data closes the connection without a response.
    assert_eq!(
        send_request(&gateway.api, b"\xc1GET / HTTP/1.1\r\n").await,
        b""
    );

    let found = arrived(&loki, 1).await;
    assert_eq!(found["line"].1, r#"{exporter="OTLP", fluent_tag="t"}"#);

    let heartbeat = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    heartbeat.send_to(&[0], &gateway.api).await.unwrap();
    assert_eq!(heartbeat.recv(&mut [0; 4]).await.unwrap(), 1);
}

#[tokio::test]
async fn splunk_hec_responses_match_splunk() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let config = format!(
        "otelcol.receiver.splunkhec \"in\" {{
            endpoint = \"127.0.0.1:PORT\"
            {OUTPUT}
        }}
        {}",
        way(&address, "field")
    );
    let gateway = ReceiverGateway::start(directory.path(), &config, free_port()).await;

    let post = async |path: &str, body: &'static str| {
        let path = format!("/services/collector{path}");
        let (status, response) = gateway.post(&path, &[], body).await;
        let response: BTreeMap<String, serde_json::Value> =
            serde_json::from_str(&response).unwrap();
        format!("{} {}", status.as_u16(), serde_json::json!(response))
    };

    let event =
        r#"{"time": 1700000000.5, "event": "one", "fields": {"field": "x"}}{"event": "two"}"#;
    let success = r#"200 {"code":0,"text":"Success"}"#;
    assert_eq!(post("/event", event).await, success);
    assert_eq!(post("/raw?host=h", "three\nfour\n").await, success);
    assert_eq!(
        post("/event", "").await,
        r#"400 {"code":5,"text":"No data"}"#
    );
    let blank = r#"400 {"code":13,"invalid-event-number":0,"text":"Event field cannot be blank"}"#;
    assert_eq!(post("/event", r#"{"event": ""}"#).await, blank);
    let metric = post(
        "/event",
        r#"{"event": "metric", "fields": {"metric_name:a": 1}}"#,
    )
    .await;
    assert!(metric.starts_with("400 "), "{metric}");
    assert_eq!(
        post("/health", "").await,
        r#"200 {"code":17,"text":"HEC is healthy"}"#
    );

    let found = arrived(&loki, 4).await;
    let (times, labels) = &found["one"];
    assert!(times.contains(&1_700_000_000_500_000_000), "{times:?}");
    assert!(labels.contains("field=\"x\""), "{labels}");
    assert!(
        found.contains_key("three") && found.contains_key("four"),
        "{found:?}"
    );
}
