//! Log sources accept long entries by default, and the status shows every limit that they reach.

use std::fs;

use test_support::{ReceiverGateway, free_port, loki::Loki};
use tokio::{io::AsyncWriteExt, net::TcpStream};

use super::filelog::way;

const SYSLOG: &str = r#"loki.source.syslog "in" {
    forward_to = [loki.write.out.receiver]
    listener {
        address = "127.0.0.1:PORT"
        labels = {job = "a"}
    }
}"#;

const TO_OTLP: &str = "output { logs = [otelcol.processor.attributes.hints.input] }";

/// Passes `input` to a source through the file `FILE`, or through a connection to `PORT`.
async fn start(source: &str, input: &str) -> (ReceiverGateway, Loki, tempfile::TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let path = directory.path().join("a.log");
    fs::write(&path, input).unwrap();
    let config = source.replace("FILE", path.to_str().unwrap()) + "\n" + &way(&address, "job");
    let gateway = ReceiverGateway::start(directory.path(), &config, free_port()).await;
    if source.contains("PORT") {
        let mut tcp = TcpStream::connect(&gateway.api).await.unwrap();
        tcp.write_all(input.as_bytes()).await.unwrap();
    }
    (gateway, loki, directory)
}

fn octet_counted(text: &str) -> String {
    let message = format!("<13>1 - - - - - - {text}");
    format!("{} {message}", message.len())
}

#[tokio::test]
async fn long_syslog_message_stays_whole() {
    let text = "x".repeat(20_000);
    let (_gateway, loki, _directory) = start(SYSLOG, &octet_counted(&text)).await;

    loki.until_lines(1).await;
    assert_eq!(loki.stream("", r#"{job="a"}"#)[0].1, text);
}

#[tokio::test]
async fn reached_limits_appear_in_the_status() {
    let long = "x".repeat(4 << 20) + "\n";
    let many = "first\n".to_owned() + &format!("{}\n", "x".repeat(200)).repeat(1100);
    let filelog = |more: &str| {
        format!(
            "otelcol.receiver.filelog \"in\" {{\ninclude = [\"FILE\"]\nstart_at = \"beginning\"\n{more}\n{TO_OTLP}\n}}"
        )
    };
    let tcplog = format!(
        "otelcol.receiver.tcplog \"in\" {{\nlisten_address = \"127.0.0.1:PORT\"\n{TO_OTLP}\n}}"
    );
    let file = |stages: &str| {
        format!(
            "loki.source.file \"in\" {{
                targets = [{{__path__ = \"FILE\"}}]
                forward_to = [loki.process.in.receiver]
            }}
            loki.process \"in\" {{
                forward_to = [loki.write.out.receiver]
                {stages}
            }}"
        )
    };
    let recombine = r#"operators = [{type = "recombine", combine_field = "body", is_first_entry = "body == 'first'"}]"#;
    let multiline = r#"stage.multiline { firstline = "^first" }"#;

    for (source, input, expected) in [
        (
            SYSLOG.to_owned(),
            &octet_counted(&long),
            "truncated to 2097152 bytes",
        ),
        (tcplog, &long, "above 1048576 bytes was split"),
        (filelog(""), &long, "above 1048576 bytes was split"),
        (
            filelog("max_log_size = \"100B\""),
            &many,
            "above 100 bytes was split",
        ),
        (
            filelog(recombine),
            &many,
            "stopped joining lines at its max_batch_size",
        ),
        (file(""), &long, "above 2097152 bytes was split"),
        (file(multiline), &many, "see max_lines"),
    ] {
        let (gateway, _loki, _directory) = start(&source, input).await;
        assert!(
            gateway.wait_for_text("/api/v0/status", expected).await,
            "{source}"
        );
    }
}
