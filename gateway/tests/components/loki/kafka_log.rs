//! Kafka as the log, on librdkafka's mock cluster. `make lost-node` covers all families on real
//! brokers.

use std::{env, process::Command};

use rdkafka::mocking::MockCluster;
use serde_json::json;
use test_support::{
    ReceiverGateway, capture, free_port,
    loki::{Loki, ResponseMode},
};

fn config(address: &str, brokers: &str, settings: &str) -> String {
    format!(
        r#"kafka_log {{
            brokers = ["{brokers}"]
            topics = {{ "loki.write.out#main" = "lines" }}
            manage_topics = false
            max_message_size = "16KiB"
            session_timeout = "6s"
            window_size = "1KiB"
            write_timeout = "30s"
            {settings}
        }}
        loki.source.api "in" {{
            http {{
                listen_address = "127.0.0.1"
                listen_port = PORT
            }}
            forward_to = [loki.write.out.receiver]
        }}
        loki.write "out" {{
            endpoint {{
                name = "main"
                url = "http://{address}/loki/api/v1/push"
                batch_wait = "20ms"
                min_backoff_period = "50ms"
                max_backoff_period = "100ms"
            }}
        }}"#
    )
}

const TENANTS: [&str; 2] = ["blocked", "team"];
const JOBS: [&str; 4] = ["a", "b", "c", "d"];

/// Pushes a line to each stream, and returns the status.
async fn push(gateway: &ReceiverGateway, tenant: &str, line: &str) -> u16 {
    let streams = JOBS.map(|job| json!({ "stream": { "job": job }, "values": [["1", line]] }));
    let headers = [
        ("content-type", "application/json"),
        ("x-scope-orgid", tenant),
    ];
    let body = json!({ "streams": streams }).to_string();
    gateway
        .post("/loki/api/v1/push", &headers, body)
        .await
        .0
        .as_u16()
}

#[tokio::test]
async fn backlog_of_a_blocked_tenant_delays_no_other_and_survives_the_loss_of_the_disk() {
    let (loki, address) = Loki::start().await;
    let mock = MockCluster::new(2).unwrap();
    mock.create_topic("lines", 3, 2).unwrap();
    let config = config(&address, &mock.bootstrap_servers(), "");
    let disks = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let lines = [
        "first".to_owned(),
        test_support::incompressible_text(50_000),
        "last".to_owned(),
    ];

    loki.lock().blocked_tenant = Some("blocked".to_owned());
    let gateway = ReceiverGateway::start(disks[0].path(), &config, free_port()).await;
    for (index, line) in lines.iter().enumerate() {
        for tenant in TENANTS {
            assert_eq!(push(&gateway, tenant, line).await, 204);
        }
        loki.until_lines(JOBS.len() * (index + 1)).await;
    }
    // Stopping commits every offset that the node considers safe.
    gateway.end().await;

    loki.lock().blocked_tenant = None;
    let _gateway = ReceiverGateway::start(disks[1].path(), &config, free_port()).await;
    loki.until_lines(TENANTS.len() * JOBS.len() * lines.len())
        .await;
    for tenant in TENANTS {
        for job in JOBS {
            let entries = loki.stream(tenant, &format!("{{job={job:?}}}"));
            assert!(
                entries.iter().map(|(_, line, _)| line).eq(&lines),
                "{tenant} {job}"
            );
        }
    }
}

#[tokio::test]
async fn unreplicated_topic_causes_backpressure_or_fallback() {
    let (loki, address) = Loki::start().await;
    let mock = MockCluster::new(1).unwrap();
    mock.create_topic("lines", 1, 1).unwrap();
    for (settings, status, lines) in [("", 503, 0), ("on_unavailable = \"local_wal\"", 204, 4)] {
        let disk = tempfile::tempdir().unwrap();
        let config = config(&address, &mock.bootstrap_servers(), settings);
        let gateway = ReceiverGateway::start(disk.path(), &config, free_port()).await;
        let error = "the replication factor is 1, but must be at least 2";
        assert!(
            gateway
                .wait_for_text("/api/v0/web/components/kafka_log", error)
                .await
        );
        assert_eq!(push(&gateway, "team", "line").await, status);
        loki.until_lines(lines).await;
    }
}

/// Adds a source that cannot wait.
fn with_udp_source(config: &str, port: u16) -> String {
    format!(
        r#"{config}
        loki.source.gelf "udp" {{
            listen_address = "127.0.0.1:{port}"
            forward_to = [loki.write.out.receiver]
        }}"#
    )
}

/// Sends the line `line-NUMBER`, and waits until the source has counted that many items with `outcome`.
async fn send_datagram(gateway: &ReceiverGateway, port: u16, number: usize, outcome: &str) {
    let series = format!(
        r#"corten_ledger_items_total{{component="loki.source.gelf.udp",signal="logs",tenant="",{outcome}}} {number}"#
    );
    let message =
        json!({ "version": "1.1", "host": "a", "short_message": format!("line-{number}") });
    let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    socket
        .send_to(message.to_string().as_bytes(), ("127.0.0.1", port))
        .unwrap();
    assert!(gateway.wait_for_text("/metrics", &series).await, "{series}");
}

const ACCEPTED: &str = r#"outcome="accepted",reason="""#;

/// Waits for the lines 1 to `count`, and checks their order.
async fn expect_datagrams(loki: &Loki, count: usize) {
    loki.until_lines(count).await;
    let entries = loki.stream("", r#"{job="loki.source.gelf.udp"}"#);
    assert_eq!(entries.len(), count);
    for (number, (_, line, _)) in (1..).zip(&entries) {
        assert!(line.contains(&format!("line-{number}")), "{line}");
    }
}

#[tokio::test]
async fn datagrams_of_an_outage_survive_a_kill_and_reach_kafka_in_order() {
    // The mock binds the port of a stopped broker again, and aborts the process if it is in use. A
    // child that another test is starting holds a copy of the socket, so this test runs alone.
    const IS_ALONE: &str = "CORTEN_TEST_IS_ALONE";
    if env::var_os(IS_ALONE).is_none() {
        let mut test = Command::new(env::current_exe().unwrap());
        let (status, output) = capture(test.arg("datagrams_of_an_outage").env(IS_ALONE, "1"));
        assert!(status.success() && output.contains(" 1 passed"), "{output}");
        return;
    }

    let (loki, address) = Loki::start().await;
    let mock = MockCluster::new(2).unwrap();
    mock.create_topic("lines", 3, 2).unwrap();
    let port = free_port();
    let config = with_udp_source(&config(&address, &mock.bootstrap_servers(), ""), port);
    let disk = tempfile::tempdir().unwrap();

    for broker in [1, 2] {
        mock.broker_down(broker).unwrap();
    }
    let gateway = ReceiverGateway::start(disk.path(), &config, free_port()).await;
    for number in 1..=3 {
        send_datagram(&gateway, port, number, ACCEPTED).await;
    }
    gateway.kill().await;
    let gateway = ReceiverGateway::start(disk.path(), &config, free_port()).await;
    send_datagram(&gateway, port, 4, ACCEPTED).await;
    assert!(
        gateway
            .wait_for_text("/api/v0/queues", r#""items":4"#)
            .await
    );

    for broker in [1, 2] {
        mock.broker_up(broker).unwrap();
    }
    for number in 5..=6 {
        send_datagram(&gateway, port, number, ACCEPTED).await;
    }
    expect_datagrams(&loki, 6).await;
    let read = r#"corten_kafka_log_read_items_total{component_id="kafka_log",topic="lines"} 6"#;
    assert!(gateway.wait_for_text("/metrics", read).await);

    // The first write of this outage stays with the producer, and must not be repeated.
    for broker in [1, 2] {
        mock.broker_down(broker).unwrap();
    }
    for number in 7..=8 {
        send_datagram(&gateway, port, number, ACCEPTED).await;
    }
    for broker in [1, 2] {
        mock.broker_up(broker).unwrap();
    }
    send_datagram(&gateway, port, 9, ACCEPTED).await;
    expect_datagrams(&loki, 9).await;
}

#[tokio::test]
async fn outbox_is_delivered_first_without_the_block() {
    let (loki, address) = Loki::start().await;
    let port = free_port();
    let brokers = format!("127.0.0.1:{}", free_port());
    let config = with_udp_source(&config(&address, &brokers, ""), port);
    let disk = tempfile::tempdir().unwrap();
    let gateway = ReceiverGateway::start(disk.path(), &config, free_port()).await;
    for number in 1..=2 {
        send_datagram(&gateway, port, number, ACCEPTED).await;
    }
    gateway.kill().await;

    let without_block = &config[config.find("loki.source.api").unwrap()..];
    let gateway = ReceiverGateway::start(disk.path(), without_block, free_port()).await;
    send_datagram(&gateway, port, 3, ACCEPTED).await;
    expect_datagrams(&loki, 3).await;
}

#[tokio::test]
async fn outbox_has_the_budget_of_its_destination() {
    let port = free_port();
    let unreachable = format!("127.0.0.1:{}", free_port());
    let config = format!(
        r#"kafka_log {{
            brokers = ["{unreachable}"]
        }}
        loki.source.gelf "udp" {{
            listen_address = "127.0.0.1:{port}"
            forward_to = [otelcol.receiver.loki.in.receiver]
        }}
        otelcol.receiver.loki "in" {{
            output {{
                logs = [otelcol.exporter.otlphttp.out.input]
            }}
        }}
        otelcol.exporter.otlphttp "out" {{
            client {{
                endpoint = "http://{unreachable}"
            }}
            sending_queue {{
                budget_age = "1s"
                on_full = "drop_oldest"
            }}
        }}"#
    );
    let disk = tempfile::tempdir().unwrap();
    let gateway = ReceiverGateway::start(disk.path(), &config, free_port()).await;
    send_datagram(&gateway, port, 1, ACCEPTED).await;
    let dropped = r#"outcome="dropped",reason="budget_age"} 1"#;
    assert!(gateway.wait_for_text("/metrics", dropped).await);
}

#[tokio::test]
async fn explicit_backpressure_refuses_datagrams() {
    let (_loki, address) = Loki::start().await;
    let mock = MockCluster::new(1).unwrap();
    mock.create_topic("lines", 1, 1).unwrap();
    let port = free_port();
    let settings = r#"on_unavailable = "backpressure""#;
    let config = with_udp_source(&config(&address, &mock.bootstrap_servers(), settings), port);
    let disk = tempfile::tempdir().unwrap();
    let gateway = ReceiverGateway::start(disk.path(), &config, free_port()).await;
    let refused = r#"outcome="refused",reason="kafka_unavailable""#;
    send_datagram(&gateway, port, 1, refused).await;
}

#[tokio::test]
async fn dead_letters_and_the_backlog_of_an_edited_endpoint_survive_the_loss_of_the_disk() {
    let (loki, address) = Loki::start().await;
    let mock = MockCluster::new(2).unwrap();
    let topic = "corten.loki.write.out-main-cdec64f9";
    for name in [topic, &format!("{topic}-held"), "corten.endpoints"] {
        mock.create_topic(name, 2, 2).unwrap();
    }
    let config = config(&address, &mock.bootstrap_servers(), "").replace("out#main", "unused");
    let disks = [(); 2].map(|()| tempfile::tempdir().unwrap());

    loki.set(ResponseMode::Strict);
    loki.lock().blocked_tenant = Some("blocked".to_owned());
    let gateway = ReceiverGateway::start(disks[0].path(), &config, free_port()).await;
    for number in 0..20 {
        assert_eq!(push(&gateway, "blocked", &number.to_string()).await, 204);
    }
    assert_eq!(push(&gateway, "team", "poison").await, 204);
    assert!(
        gateway
            .wait_for_text("/api/v0/status", r#""deadLetters":4"#)
            .await
    );
    gateway.end().await;

    // The backend would now accept the line, so the letters can only come from Kafka.
    loki.set(ResponseMode::Well);
    let config = config.replace(r#"name = "main""#, r#"name = "edited""#);
    let gateway = ReceiverGateway::start(disks[1].path(), &config, free_port()).await;
    assert!(
        gateway
            .wait_for_text("/api/v0/status", r#""deadLetters":4"#)
            .await
    );
    assert!(
        gateway
            .wait_for_text("/api/v0/queues", r#""items":80"#)
            .await
    );
    loki.lock().blocked_tenant = None;
    loki.until_lines(80).await;
}
