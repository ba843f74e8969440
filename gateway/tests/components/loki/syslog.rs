//! Valid and malformed syslog messages in the `corten` binary.

use test_support::{
    ReceiverGateway, free_address, free_port,
    loki::{Loki, ResponseMode},
};
use tokio::{
    io::AsyncWriteExt,
    net::{TcpStream, UdpSocket},
};

/// A configuration with these listeners, of which the first is at `PORT`.
fn render_config(address: &str, listeners: &str) -> String {
    format!(
        "loki.relabel \"syslog\" {{
            forward_to = []
            rule {{
                action = \"labelmap\"
                regex = \"__syslog_message_(app_name|hostname|severity|sd_.+)\"
            }}
            rule {{
                action = \"drop\"
                source_labels = [\"app_name\"]
                regex = \"noise\"
            }}
        }}
        loki.source.syslog \"in\" {{
            forward_to = [loki.write.out.receiver]
            relabel_rules = loki.relabel.syslog.rules
            {listeners}
        }}
        loki.write \"out\" {{
            endpoint {{
                url = \"http://{address}/loki/api/v1/push\"
                batch_wait = \"20ms\"
                min_backoff_period = \"50ms\"
                max_backoff_period = \"100ms\"
            }}
        }}"
    )
}

/// The lines of a stream, without their times.
fn received_lines(loki: &Loki, labels: &str) -> Vec<String> {
    let lines = loki.stream("", labels).into_iter();
    lines.map(|(_, line, _)| line).collect()
}

/// Waits until this many messages have been accepted across all restarts.
async fn until_taken(gateway: &ReceiverGateway, count: usize) {
    let row = format!(
        "corten_ledger_items_total{{component=\"loki.source.syslog.in\",signal=\"logs\",tenant=\"\",\
         outcome=\"accepted\",reason=\"\"}} {count}\n"
    );
    assert!(gateway.wait_for_text("/metrics", &row).await, "{row}");
}

#[tokio::test]
async fn messages_become_lines_with_relabelled_labels() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let udp = free_address();
    let listeners = format!(
        "listener {{
            address = \"127.0.0.1:PORT\"
            label_structured_data = true
            use_incoming_timestamp = true
            labels = {{ way = \"tcp\" }}
        }}
        listener {{
            address = \"{udp}\"
            protocol = \"udp\"
            syslog_format = \"rfc3164\"
            labels = {{ way = \"udp\" }}
        }}"
    );
    let gateway = ReceiverGateway::start(
        directory.path(),
        &render_config(&address, &listeners),
        free_port(),
    )
    .await;
    let mut tcp = TcpStream::connect(&gateway.api).await.unwrap();
    let one = "<165>1 2026-01-02T03:04:05.5Z h app - - [x@1 k=\"v\"] counted\nlines";
    let counted = format!("{} {one}", one.len());
    tcp.write_all(counted.as_bytes()).await.unwrap();
    drop(tcp);
    let mut tcp = TcpStream::connect(&gateway.api).await.unwrap();
    tcp.write_all(b"<165>1 - h noise - - - dropped\n<165>1 - h app - - - half")
        .await
        .unwrap();
    drop(tcp);
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let message = b"<13>Dec  2 16:31:03 h app[1]: datagram";
    socket.send_to(message, udp).await.unwrap();

    loki.until_lines(3).await;
    let of_tcp = r#"{app_name="app", hostname="h", sd_x_1_k="v", severity="notice", way="tcp"}"#;
    let entries = loki.stream("", of_tcp);
    let expected = (
        1_767_323_045_500_000_000,
        "counted\nlines".to_owned(),
        vec![],
    );
    assert_eq!(entries, [expected]);
    let bare = r#"{app_name="app", hostname="h", severity="notice", way="tcp"}"#;
    assert_eq!(received_lines(&loki, bare), ["half"]);
    let of_udp = r#"{app_name="app", hostname="h", severity="notice", way="udp"}"#;
    assert_eq!(received_lines(&loki, of_udp), ["datagram"]);
}

#[tokio::test]
async fn malformed_messages_still_become_lines() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let udp = free_address();
    let listeners = format!(
        "listener {{
            address = \"127.0.0.1:PORT\"
            labels = {{ way = \"tcp\" }}
            max_message_length = 100
        }}
        listener {{
            address = \"{udp}\"
            protocol = \"udp\"
            labels = {{ way = \"udp\" }}
        }}"
    );
    let gateway = ReceiverGateway::start(
        directory.path(),
        &render_config(&address, &listeners),
        free_port(),
    )
    .await;
    let send = async |bytes: &[u8]| {
        let mut tcp = TcpStream::connect(&gateway.api).await.unwrap();
        tcp.write_all(bytes).await.unwrap();
        tcp
    };
    // A line that is not syslog, an invalid priority, an invalid timestamp and invalid UTF-8.
    let mut lines_of = b"GET / HTTP/1.1\n<999>1 - - - - - - x\n<13>1 never - - - - - x\n".to_vec();
    lines_of.extend_from_slice(b"<13>1 - - - - - - \xffbinary\n");
    let _open = send(&lines_of).await;
    // A message above the size limit, a frame without a syslog header (dropped), and a valid one.
    let long = format!("<13>1 - - - - - - {}", "x".repeat(100));
    let counted = format!(
        "{} {long}8 nonsense27 <13>1 - - - - - - behind it",
        long.len()
    );
    let _also_open = send(counted.as_bytes()).await;
    // Octet counting and newline framing on one connection, and a truncated message.
    drop(send(b"21 <13>1 - - - - - - one<13>1 - - - - - - two\n99 <13>1 - - - - - - half").await);
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    socket
        .send_to(b"no priority\nand two lines\0", udp)
        .await
        .unwrap();

    loki.until_lines(10).await;
    let mut found = received_lines(&loki, r#"{severity="notice", way="tcp"}"#);
    found.sort();
    let cut = "x".repeat(82);
    let expected = [
        "1 never - - - - - x",
        "behind it",
        "half",
        "one",
        "two",
        &cut,
        "\u{fffd}binary",
    ];
    assert_eq!(found, expected);
    let bare = received_lines(&loki, r#"{way="tcp"}"#);
    assert_eq!(bare, ["GET / HTTP/1.1", "<999>1 - - - - - - x"]);
    let of_udp = received_lines(&loki, r#"{way="udp"}"#);
    assert_eq!(of_udp, ["no priority\nand two lines"]);
    let row = "loki_source_syslog_parsing_errors_total{component_id=\"loki.source.syslog.in\",component_path=\"/\"} 5\n";
    assert!(gateway.wait_for_text("/metrics", row).await, "{row}");
}

#[tokio::test]
async fn tcp_messages_are_durable_and_survive_a_kill() {
    const COUNT: usize = 20_000;
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    loki.set(ResponseMode::Down);
    let listeners = "listener {
        address = \"127.0.0.1:PORT\"
        labels = { way = \"tcp\" }
    }";
    let configuration = render_config(&address, listeners);
    let ports = free_port();
    let gateway = ReceiverGateway::start(directory.path(), &configuration, ports).await;
    let mut tcp = TcpStream::connect(&gateway.api).await.unwrap();
    let messages = (0..COUNT).map(|number| format!("<13>1 - - - - - - line {number}\n"));
    let messages: String = messages.collect();
    tcp.write_all(messages.as_bytes()).await.unwrap();
    until_taken(&gateway, COUNT).await;
    gateway.kill().await;
    loki.set(ResponseMode::Well);
    let _gateway = ReceiverGateway::start(directory.path(), &configuration, ports).await;
    loki.until_lines(COUNT).await;
    let lines = received_lines(&loki, r#"{severity="notice", way="tcp"}"#);
    let expected = (0..COUNT).map(|number| format!("line {number}"));
    assert!(
        lines.into_iter().eq(expected),
        "lines must keep their order"
    );
}
