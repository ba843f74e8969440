//! `otelcol.receiver.beats` and `otelcol.exporter.logstash` in the `corten` binary.

use corten::batch::Codec;
use serde_json::{Value, json};
use test_support::{ReceiverGateway, free_port, loki::Loki};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use super::filelog::way;

fn encode_frame(kind: &[u8], number: usize, content: &[u8]) -> Vec<u8> {
    [kind, &(number as u32).to_be_bytes(), content].concat()
}

fn encode_event(sequence: usize, json: &str) -> Vec<u8> {
    encode_frame(
        &encode_frame(b"2J", sequence, b""),
        json.len(),
        json.as_bytes(),
    )
}

fn compress_frames(frames: &[u8]) -> Vec<u8> {
    let zlib = Codec::Deflate.compress(frames);
    encode_frame(b"2C", zlib.len(), &zlib)
}

/// Reads the number in a frame of this kind, or `None` if the connection was closed.
async fn read_frame(stream: &mut TcpStream, kind: &[u8]) -> Option<u32> {
    assert_eq!(stream.read_u16().await.ok()?.to_be_bytes(), kind);
    stream.read_u32().await.ok()
}

async fn read_ack(stream: &mut TcpStream) -> Option<u32> {
    loop {
        match read_frame(stream, b"2A").await {
            Some(0) => {}
            other => return other,
        }
    }
}

async fn connect_and_send(address: &str, bytes: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    stream
}

fn receiver(consumer: &str) -> String {
    format!(
        r#"otelcol.receiver.beats "in" {{
            endpoint = "127.0.0.1:PORT"
            keepalive_interval = "10ms"
            max_event_size = "1KiB"
            max_decompressed_size = "200KiB"
            output {{ logs = [otelcol.{consumer}.input] }}
        }}
        "#
    )
}

#[tokio::test]
async fn unusual_events_are_stored_and_oversized_ones_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let config = receiver("processor.attributes.hints") + &way(&address, "none");
    let gateway = ReceiverGateway::start(directory.path(), &config, free_port()).await;
    let large = json!({ "message": "x".repeat(150_000) }).to_string();
    let nested = format!("{}1{}", "[".repeat(130), "]".repeat(130));
    let deep = format!(r#"{{"message":"deep","nested":{nested}}}"#);

    let events = [
        encode_event(1, "{"),
        encode_event(2, &deep),
        encode_event(3, &large),
        encode_event(4, &large),
    ];
    let mut stream =
        connect_and_send(&gateway.api, &encode_frame(b"2W", 4, &events.concat())).await;
    assert_eq!(read_ack(&mut stream).await, Some(2));
    assert_eq!(read_ack(&mut stream).await, None);

    loki.until_lines(2).await;
    let (tenant, labels) = loki.names().remove(0);
    let lines = loki.stream(&tenant, &labels);
    let find_body = |message: &str| {
        let mut bodies = lines
            .iter()
            .map(|line| line.1.parse::<Value>().unwrap()["body"].take());
        bodies.find(|body| body["message"] == message).unwrap()
    };
    assert_eq!(lines.len(), 2);
    assert!(
        find_body("{")["error"]
            .to_string()
            .contains("not a JSON object")
    );
    assert_eq!(find_body("deep")["nested"], nested);
    let counted = r#"outcome="refused",reason="too_large"} 1"#;
    assert!(gateway.wait_for_text("/metrics", counted).await);
}

#[tokio::test]
async fn committed_part_of_a_broken_window_is_acknowledged() {
    let directory = tempfile::tempdir().unwrap();
    let config = receiver("exporter.debug.out").replace("1KiB", "3MiB")
        + "otelcol.exporter.debug \"out\" { }";
    let gateway = ReceiverGateway::start(directory.path(), &config, free_port()).await;
    let whole_batch = json!({ "message": "x".repeat(2 << 20) }).to_string();

    let events = [encode_event(1, &whole_batch), encode_event(2, "{}")];
    let mut stream =
        connect_and_send(&gateway.api, &encode_frame(b"2W", 3, &events.concat())).await;
    stream.shutdown().await.unwrap();

    assert_eq!(read_ack(&mut stream).await, Some(1));
    assert_eq!(read_ack(&mut stream).await, None);
}

#[tokio::test]
async fn acknowledged_events_survive_a_kill_and_invalid_ones_can_be_skipped() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let config = receiver("processor.attributes.hints") + &way(&address, "none");
    let config = config.replace(
        "max_event_size",
        "skip_invalid_events = true\nmax_event_size",
    );
    let holding = config.replace("batch_wait = \"20ms\"", "batch_wait = \"1h\"");
    let gateway = ReceiverGateway::start(directory.path(), &holding, free_port()).await;
    let mut no_checksum = Codec::Deflate.compress(&encode_event(1, "{}")).to_vec();
    no_checksum.truncate(no_checksum.len() - 4);
    for invalid in [
        encode_frame(
            b"2W",
            1,
            &encode_frame(b"2C", no_checksum.len(), &no_checksum),
        ),
        encode_frame(b"2W", 1, &compress_frames(&encode_event(1, "{}").repeat(2))),
        b"GET / HTTP/1.1\r\n".to_vec(),
        encode_frame(b"1W", 1, b""),
        encode_frame(b"2W", 1, &encode_frame(b"2C", 4, b"junk")),
        encode_frame(
            b"2W",
            1,
            &compress_frames(&compress_frames(&encode_event(1, "{}"))),
        ),
        encode_frame(
            b"2W",
            1,
            &compress_frames(&encode_event(1, &" ".repeat(300_000))),
        ),
    ] {
        assert_eq!(
            read_ack(&mut connect_and_send(&gateway.api, &invalid).await).await,
            None
        );
    }
    let timed = json!({ "@timestamp": "2026-01-02T03:04:05.5Z", "host": { "name": "a" } });
    let deep = format!("{}1{}", "{\"a\":".repeat(100), "}".repeat(100));
    let large = json!({ "message": "x".repeat(100_000) }).to_string();
    let frames = [
        encode_event(1, &large),
        encode_event(2, "{"),
        encode_event(3, &timed.to_string()),
    ];
    let pipelined = [
        encode_frame(b"2W", 3, &compress_frames(&frames.concat())),
        encode_frame(b"2W", 1, &encode_event(4, &deep)),
    ];
    let mut stream = connect_and_send(&gateway.api, &pipelined.concat()).await;
    assert_eq!(read_ack(&mut stream).await, Some(3));
    assert_eq!(read_ack(&mut stream).await, Some(4));
    let counted = r#"outcome="refused",reason="invalid"} 1"#;
    assert!(gateway.wait_for_text("/metrics", counted).await);
    gateway.kill().await;

    let _gateway = ReceiverGateway::start(directory.path(), &config, free_port()).await;
    loki.until_lines(2).await;
    let (tenant, labels) = loki.names().remove(0);
    let lines = loki.stream(&tenant, &labels);
    let line = lines
        .iter()
        .find(|line| line.0 == 1_767_323_045_500_000_000);
    assert_eq!(line.unwrap().1.parse::<Value>().unwrap()["body"], timed);
}

#[tokio::test]
async fn only_keep_alives_are_sent_until_the_pipeline_accepts() {
    let directory = tempfile::tempdir().unwrap();
    let logstash = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let exporter = format!(
        "otelcol.exporter.logstash \"out\" {{
            endpoints = [\"{0}\", \"{0}\"]
            sending_queue {{ enabled = false }}
        }}",
        logstash.local_addr().unwrap()
    );
    let config = receiver("exporter.logstash.out") + &exporter;
    let gateway = ReceiverGateway::start(directory.path(), &config, free_port()).await;

    let sent = encode_event(
        1,
        r#"{"@timestamp":"2026-01-02T03:04:05.500Z","a":[1.5],"@metadata":{"beat":"b"}}"#,
    );
    let mut client = connect_and_send(&gateway.api, &encode_frame(b"2W", 1, &sent)).await;
    // The first server closes the connection after a keep-alive, and the second acknowledges.
    for sequence in [0, 1] {
        let (mut server, _) = logstash.accept().await.unwrap();
        assert_eq!(read_frame(&mut server, b"2W").await, Some(1));
        let mut zlib = vec![0_u8; read_frame(&mut server, b"2C").await.unwrap() as usize];
        server.read_exact(&mut zlib).await.unwrap();
        assert_eq!(Codec::Deflate.decompress(&zlib.into(), 1024).unwrap(), sent);
        for _ in 0..3 {
            assert_eq!(read_frame(&mut client, b"2A").await, Some(0));
        }
        server
            .write_all(&encode_frame(b"2A", sequence, b""))
            .await
            .unwrap();
    }
    assert_eq!(read_ack(&mut client).await, Some(1));
}
