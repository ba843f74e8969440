//! Components that keep state, with input that names more and more series.

use test_support::{Gateway, free_address, wait_until};
use tokio::net::UdpSocket;

use crate::{
    harness::{budget_mib, is_long_form, peak_mib, start_gateway, start_with_flags},
    inputs::*,
    pipelines::*,
    transport::{Transport, until_packets_are_read},
};

async fn has_refused_state(gateway: &Gateway) -> bool {
    let (_, page) = gateway.get("/metrics").await.unwrap();
    let (_, count) = page
        .split_once("\ncorten_memory_state_refusals_total ")
        .unwrap();
    !count.starts_with('0')
}

/// Calls `send` with an address until state is refused. Every call must add at least 1 MiB, and the
/// long form continues until that exceeds twice the budget.
async fn assert_state_bounded(pipeline: &str, send: impl AsyncFn(&Gateway, &str, u64)) {
    let directory = tempfile::tempdir().unwrap();
    let address = free_address();
    let pipeline = pipeline.replace("PORT", &address.port().to_string());
    let gateway = start_gateway(directory.path(), &pipeline, &[]).await;
    let rounds_min = if is_long_form() { 2 * budget_mib() } else { 0 };
    let mut round = 0;
    // UDP can lose packets, and connectors read their input later.
    while round < rounds_min || !gateway.log().contains("raise --memory.state-budget") {
        send(&gateway, &address.to_string(), round).await;
        assert!(peak_mib(&gateway) <= 2 * budget_mib(), "{pipeline}");
        assert!(round < 200 * budget_mib(), "{}", gateway.log());
        round += 1;
    }
    assert!(wait_until(async || has_refused_state(&gateway).await).await);
    let peak = peak_mib(&gateway);
    println!(
        "{}: {peak} MiB",
        std::thread::current().name().unwrap_or_default()
    );
    assert!(peak <= 2 * budget_mib(), "{pipeline}");
}

/// Spreads the requests over tenants, which limits per tenant would not bound.
async fn assert_requests_bounded(
    pipeline: &str,
    transport: Transport<'_>,
    input: impl Fn(u64) -> Vec<u8>,
) {
    assert_state_bounded(pipeline, async |gateway, address, round| {
        let tenant = (round % 8).to_string();
        let sent = transport.send(gateway, address, &tenant, input(round).into());
        if let Err(error) = sent.await {
            assert!(error.starts_with("429"), "{error}");
        }
    })
    .await;
}

/// An exponential histogram whose buckets take 1 MiB when they are decoded.
fn wide_histogram(temporality: u64, id: u64) -> Vec<u8> {
    let mut point = field(8, field(2, vec![1; 1 << 17]));
    protos::write::fixed64(&mut point, 3, 4_000_000_000_000_000_000);
    protos::write::fixed64(&mut point, 4, 1 << 17);
    let mut histogram = field(1, point);
    protos::write::varint(&mut histogram, 2, temporality);
    otlp(
        "shop",
        field(
            2,
            [field(1, format!("m{id}")), field(10, histogram)].concat(),
        ),
    )
}

fn long_name(id: u64) -> String {
    id.to_string() + &"v".repeat(1 << 20)
}

#[tokio::test]
async fn memory_limit_refuses_only_new_series_of_the_large_tenant() {
    let pipeline = through(
        "metrics",
        "otelcol.processor.deltatocumulative",
        "",
        "metrics",
    );
    assert_refused_without_loss(&pipeline, 1, "--memory.limit=96MiB", true).await;
}

#[tokio::test]
async fn queued_series_pass_the_limit_and_their_input_is_refused() {
    let next = "otelcol.processor.metric_start_time";
    let pipeline = through(
        "metrics",
        "otelcol.processor.interval",
        "interval = \"10ms\"",
        "metrics",
    )
    .replace(OTLP, &format!("{next}.test.input"))
        + &to_otlp(next, "", "metrics");
    assert_refused_without_loss(&pipeline, 2, "--memory.state-budget=8MiB", false).await;
}

/// Adds series until the tenant is refused, and checks that all acknowledged points are delivered.
async fn assert_refused_without_loss(
    pipeline: &str,
    temporality: u64,
    flag: &str,
    accepts_known: bool,
) {
    let directory = tempfile::tempdir().unwrap();
    let address = free_address();
    let pipeline = pipeline.replace("PORT", &address.port().to_string());
    let gateway = start_with_flags(directory.path(), &pipeline, &[], &[flag]).await;
    let address = address.to_string();

    let send = async |tenant: &str, id: u64| {
        let body = wide_histogram(temporality, id).into();
        METRICS.send(&gateway, &address, tenant, body).await
    };
    let mut accepted = 0;
    let refusal = loop {
        assert!(accepted < 5000);
        match send("noisy", accepted).await {
            Ok(()) => accepted += 1,
            Err(refusal) => break refusal,
        }
    };

    let name = flag.split_once('=').unwrap().0;
    assert!(
        refusal.starts_with("429") && refusal.contains(name),
        "{refusal}"
    );

    let is_complete = |line: &str| {
        ["otlphttp.out", "\"noisy\"", "\"delivered\""]
            .iter()
            .all(|part| line.contains(part))
            && line.ends_with(&format!("}} {accepted}"))
    };
    let page = async || gateway.get("/metrics").await.unwrap().1;
    assert!(wait_until(async || page().await.lines().any(is_complete)).await);
    assert_eq!(send("noisy", 0).await.is_ok(), accepts_known);
    send("quiet", 0).await.unwrap();
}

#[tokio::test]
async fn state_is_limited_without_any_flag() {
    let directory = tempfile::tempdir().unwrap();
    let gateway = start_with_flags(directory.path(), "", &[], &[]).await;
    let host = std::fs::read_to_string("/proc/meminfo").unwrap();
    let kibibytes: f64 = host.split_whitespace().nth(1).unwrap().parse().unwrap();
    let is_limited = async || {
        let (_, page) = gateway.get("/metrics").await.unwrap();
        let limit = page
            .lines()
            .find_map(|line| line.strip_prefix("corten_memory_state_limit_bytes "));
        (1.0..1024.0 * kibibytes).contains(&limit.unwrap().parse::<f64>().unwrap())
    };
    assert!(wait_until(is_limited).await);
}

#[tokio::test]
async fn scrapes_succeed_above_the_memory_limit() {
    let next = "otelcol.processor.cumulativetodelta";
    let pipeline = [
        "prometheus.exporter.self \"test\" { }\n".to_owned(),
        forwarding(
            "prometheus.scrape",
            "targets = prometheus.exporter.self.test.targets\nscrape_interval = \"1s\"\nscrape_timeout = \"1s\"",
            "otelcol.receiver.prometheus.test.receiver",
        ),
        to_otlp("otelcol.receiver.prometheus", "", "metrics").replace(OTLP, &format!("{next}.test.input")),
        to_otlp(next, "initial_value = \"drop\"", "metrics"),
    ].concat();
    let directory = tempfile::tempdir().unwrap();
    let gateway =
        start_with_flags(directory.path(), &pipeline, &[], &["--memory.limit=1MiB"]).await;
    // Counted only when a scrape has succeeded and its counters are tracked.
    gateway
        .until("/metrics", "reason=\"initial\"")
        .await
        .unwrap();
    assert!(wait_until(async || has_refused_state(&gateway).await).await);
}

#[tokio::test]
async fn loki_metrics_stage() {
    let stages = r#"stage.metrics {
            metric.counter {
                name      = "lines"
                action    = "inc"
                match_all = true
            }
        }
        stage.label_drop { values = ["path"] }"#;
    let pipeline =
        loki_receiver("loki.process.test.receiver") + &forwarding("loki.process", stages, LOKI);
    let input = |id| {
        let path = long_name(id);
        format!(r#"{{"streams":[{{"stream":{{"path":"{path}"}},"values":[["1","x"]]}}]}}"#).into()
    };
    assert_requests_bounded(&pipeline, LOKI_PUSH, input).await;
}

#[tokio::test]
#[ignore = "long"]
async fn temporality_processors() {
    for (name, temporality) in [
        ("otelcol.processor.deltatocumulative", 1),
        ("otelcol.processor.cumulativetodelta", 2),
        ("otelcol.processor.metric_start_time", 2),
    ] {
        let pipeline = through("metrics", name, "", "metrics");
        assert_requests_bounded(&pipeline, METRICS, |id| wide_histogram(temporality, id)).await;
    }
}

#[tokio::test]
#[ignore = "long"]
async fn span_connectors() {
    for (name, arguments) in [
        (
            "otelcol.connector.spanmetrics",
            "histogram {\nexplicit { }\n}",
        ),
        ("otelcol.connector.servicegraph", "store { ttl = \"1h\" }"),
        (
            "otelcol.connector.host_info",
            "host_identifiers = [\"service.name\"]",
        ),
    ] {
        let input = |id: u64| {
            let mut span = [field(1, [1; 16]), field(2, (id + 1).to_be_bytes())].concat();
            protos::write::varint(&mut span, 6, 3);
            otlp(&long_name(id), field(2, span))
        };
        assert_requests_bounded(
            &through("traces", name, arguments, "metrics"),
            TRACES,
            input,
        )
        .await;
    }
}

#[tokio::test]
#[ignore = "long"]
async fn incomplete_gelf_messages() {
    let pipeline = forwarding("loki.source.gelf", LISTEN_ADDRESS, LOKI);
    let directory = tempfile::tempdir().unwrap();
    let address = free_address();
    let pipeline = pipeline.replace("PORT", &address.port().to_string());
    let gateway = start_gateway(directory.path(), &pipeline, &[]).await;
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let first_of_128 = |id: u64| [&[0x1e, 0x0f][..], &id.to_be_bytes(), &[0, 128]].concat();
    // The empty chunk lists of 256 messages take 1 MiB.
    let mut round = 0;
    while round < 2 * budget_mib()
        || !gateway
            .get("/metrics")
            .await
            .unwrap()
            .1
            .contains("reason=\"incomplete\"")
    {
        for id in 256 * round..256 * (round + 1) {
            socket.send_to(&first_of_128(id), address).await.unwrap();
        }
        until_packets_are_read(&address.to_string()).await;
        assert!(peak_mib(&gateway) <= 2 * budget_mib());
        assert!(round < 200 * budget_mib(), "{}", gateway.log());
        round += 1;
    }
}

#[tokio::test]
#[ignore = "long"]
async fn statsd() {
    let pipeline = "prometheus.exporter.statsd \"test\" {\nlisten_udp = \"127.0.0.1:PORT\"\nlisten_tcp = \"\"\n}\n";
    let lines = |id: u64| {
        (0..1000)
            .flat_map(|line| format!("m{id}_{line}:1|c|#a:b\n").into_bytes())
            .collect::<Vec<_>>()
    };
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    assert_state_bounded(pipeline, async |_, address, round| {
        socket.send_to(&lines(round), address).await.unwrap();
        until_packets_are_read(address).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "long"]
async fn decoded_filelog_records() {
    let directory = tempfile::tempdir().unwrap();
    let files = tempfile::tempdir().unwrap();
    // Each file has 32 KB, and takes more than 1 MiB when it is decoded.
    let line = [json(r#"{"a":[...]}"#, "0", 1000), b"\n".to_vec()].concat();
    for id in 0..16 {
        std::fs::write(files.path().join(id.to_string()), line.repeat(16)).unwrap();
    }
    let arguments = format!(
        "include = [\"{}/*\"]\nstart_at = \"beginning\"\noperators = [{{ type = \"json_parser\" }}]",
        files.path().display()
    );
    let pipeline = to_otlp("otelcol.receiver.filelog", &arguments, "logs");
    let flags = ["--memory.state-budget=512KiB"];
    let gateway = start_with_flags(directory.path(), &pipeline, &[], &flags).await;
    let is_complete = |line: &str| line.contains("\"delivered\"") && line.ends_with("} 256");
    let page = async || gateway.get("/metrics").await.unwrap().1;
    assert!(wait_until(async || page().await.lines().any(is_complete)).await);
    assert!(has_refused_state(&gateway).await);
    gateway
        .until("/metrics", "\ncorten_memory_state_bytes 0")
        .await
        .unwrap();
}
