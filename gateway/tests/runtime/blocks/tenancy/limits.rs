//! Limits and usage. A rate of one byte per second keeps a tenant in debt for the whole test.

mod downstream;

use test_support::eventually;
use tokio::{io::AsyncWriteExt, net::TcpStream};

use super::{PushProtocol::*, *};

const AS_A: [(&str, &str); 1] = [("x-scope-orgid", "a")];
const AS_B: [(&str, &str); 1] = [("x-scope-orgid", "b")];
const SMALL: [(&str, &str); 1] = [("x", "1")];

async fn send_large(gateway: &TenantGateway) {
    assert_accepted(
        gateway
            .send(
                Otlp,
                &AS_A,
                &[("x", &test_support::incompressible_text(5000))],
            )
            .await,
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn tenant_over_its_rate_is_refused_alone_until_the_file_raises_it() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("limits.yaml");
    let write = |limit: &str| {
        let temporary = path.with_extension("tmp");
        std::fs::write(&temporary, format!("overrides: {{a: {{{limit}}}}}")).unwrap();
        std::fs::rename(temporary, &path).unwrap();
    };
    write("bytes_per_second: 1");
    let gateway = TenantGateway::start(&format!(
        r#"local.file "limits" {{
            filename       = {path:?}
            poll_frequency = "200ms"
        }}
        tenancy {{
            overrides {{ content = local.file.limits.content }}
        }}"#
    ))
    .await;

    send_large(&gateway).await;

    write("bytes_per_secnd: 0");
    gateway.gateway.until("/", "bytes_per_secnd").await.unwrap();
    for (protocol, status) in [(Otlp, 429), (RemoteWrite, 503), (Loki, 429)] {
        assert_response(
            gateway.send(protocol, &AS_A, &SMALL).await,
            status,
            "bytes_per_second = 1 ",
        );
        assert_accepted(gateway.send(protocol, &AS_B, &SMALL).await);
    }
    assert_eq!(
        gateway.usage("a").await["refused"],
        json!({"bytes_per_second": 3})
    );

    write("bytes_per_second: 0");
    eventually(async || gateway.send(Loki, &AS_A, &SMALL).await.0 == 204).await;
    gateway.expect_stored(&[("a", 2), ("b", 3)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_refused_tenant_is_shown_with_its_own_error() {
    let gateway = TenantGateway::start("tenancy { limits { bytes_per_second = \"1B\" } }").await;
    // Refusals are counted from the first reading on.
    gateway.gateway.get("/api/v0/status").await.unwrap();
    let large = test_support::incompressible_text(5000);
    for headers in [AS_A, AS_B] {
        assert_accepted(gateway.send(Otlp, &headers, &[("x", &large)]).await);
        assert_eq!(gateway.send(Loki, &headers, &SMALL).await.0, 429);
    }

    for tenant in ["a", "b"] {
        let problem =
            format!("from tenant {tenant} (reason bytes_per_second); last error: tenant ");
        for (path, quote) in [("/api/v0/status", "\\\""), ("/", "&quot;")] {
            let expected = format!("{problem}{quote}{tenant}{quote} is over");
            gateway.gateway.until(path, &expected).await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn series_limit_rejects_only_new_series_and_names_the_label() {
    let gateway =
        TenantGateway::start("tenancy { limits { active_series = 2\nactive_streams = 2 } }").await;
    let items = [("x", "1"), ("x", "2"), ("x", "3"), ("x", "4")];
    for (protocol, tenant, status) in [(Otlp, "a", 200), (RemoteWrite, "b", 400), (Loki, "c", 400)]
    {
        let headers = [("x-scope-orgid", tenant)];
        assert_accepted(gateway.send(protocol, &headers, &items[2..]).await);
        assert_response(
            gateway.send(protocol, &headers, &items).await,
            status,
            "pod",
        );
        assert_response(
            gateway.send(protocol, &headers, &items[..1]).await,
            status,
            " = 2",
        );
        assert_accepted(gateway.send(protocol, &headers, &items[2..]).await);
    }
    gateway.expect_stored(&[("a", 6), ("b", 6), ("c", 6)]).await;
    assert_eq!(
        gateway.usage("b").await["over_limit"],
        json!({"active_series": 3})
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn queue_limit_covers_all_destinations_and_loses_nothing() {
    let gateway = TenantGateway::start("tenancy { limits { queue_bytes = \"2KiB\" } }").await;
    gateway.backend.set(ResponseMode::Down);
    send_large(&gateway).await;
    assert_response(
        gateway.send(Loki, &AS_A, &SMALL).await,
        429,
        "queue_bytes = 2048",
    );
    assert_accepted(gateway.send(Loki, &AS_B, &SMALL).await);
    gateway.backend.set(ResponseMode::default());
    eventually(async || gateway.send(Loki, &AS_A, &SMALL).await.0 == 204).await;
    gateway.expect_stored(&[("a", 2), ("b", 1)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn observe_mode_counts_without_refusing_and_usage_survives_a_restart() {
    let mut gateway = TenantGateway::start(
        "tenancy { mode = \"observe\"\nlimits { bytes_per_second = \"1B\"\nactive_series = 1 } }",
    )
    .await;
    send_large(&gateway).await;
    for protocol in PROTOCOLS {
        assert_accepted(gateway.send(protocol, &AS_A, &SMALL).await);
    }
    assert_accepted(gateway.send(Loki, &[("x-scope-orgid", "-1")], &SMALL).await);
    gateway.expect_stored(&[("-1", 1), ("a", 4)]).await;

    gateway.gateway.end().await.unwrap();
    gateway.gateway = Gateway::start(gateway.directory.path(), &gateway.configuration, &[])
        .await
        .unwrap();
    let usage = gateway.usage("a").await;
    assert_eq!(
        usage["over_limit"],
        json!({"active_series": 2, "bytes_per_second": 3})
    );
    assert_eq!(usage["logs"], json!({"bytes": 4, "items": 1}));
    assert_eq!(
        (&usage["refused"], &usage["peak_series"]),
        (&json!({}), &json!(3))
    );

    for (path, text) in [
        ("/api/v0/tenants.csv", "\n'-1,4,1,0,"),
        ("/tenants?name=A", "bytes_per_second"),
        (
            "/metrics",
            "corten_tenant_accepted_items_total{tenant=\"a\",signal=\"metrics\"} 3",
        ),
    ] {
        assert_response(gateway.gateway.get(path).await.unwrap(), 200, text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn protocols_without_partial_success_report_the_series_limit() {
    let metrics = "endpoint = \"127.0.0.1:PORT\"
        output { metrics = [otelcol.exporter.otlphttp.out.input] }";
    let logs = "http { listen_address = \"127.0.0.1\"\nlisten_port = PORT }
        forward_to = [loki.write.out.receiver]";
    let faro = "server { listen_port = PORT }\noutput { logs = [loki.write.out.receiver] }";
    let cases = [
        ("otelcol.receiver.influxdb", metrics, "/write", "m f=1", 400),
        (
            "otelcol.receiver.datadog",
            metrics,
            "/api/v1/series",
            r#"{"series":[{"metric":"m","type":"gauge","points":[[1,1]]}]}"#,
            400,
        ),
        (
            "otelcol.receiver.splunkhec",
            metrics,
            "/services/collector",
            r#"{"time":1,"event":"metric","fields":{"metric_name:m":1}}"#,
            400,
        ),
        ("faro.receiver", faro, "/collect", r#"{"logs":[{}]}"#, 400),
        (
            "loki.source.heroku",
            logs,
            "/heroku/api/v1/drain",
            "16 <1>1 - h a p - x",
            400,
        ),
        (
            "loki.source.awsfirehose",
            logs,
            "/awsfirehose/api/v1/push",
            r#"{"records":[{"data":"eA=="}]}"#,
            413,
        ),
    ];

    let ports = cases.map(|_| free_port().to_string());
    let mut blocks = "tenancy { limits { active_series = 1\nactive_streams = 1 } }".to_owned();
    for ((name, arguments, ..), port) in cases.iter().zip(&ports) {
        blocks += &format!("\n{name} \"in\" {{\n{arguments}\n}}").replace("PORT", port);
    }
    let gateway = TenantGateway::start(&blocks).await;

    for protocol in [Otlp, Loki] {
        assert_accepted(gateway.send(protocol, &AS_A, &SMALL).await);
    }
    for ((name, _, path, body, status), port) in cases.into_iter().zip(ports) {
        let address = format!("127.0.0.1:{port}");
        let send = async |tenant: &str| {
            let headers = [
                ("content-type", "application/json"),
                ("x-scope-orgid", tenant),
            ];
            http_request(&address, Method::POST, path, &headers, body)
                .await
                .unwrap()
        };
        assert_response(send("a").await, status, "has reached its limit active_s");
        assert_accepted(send(name).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_tcp_sender_replaces_an_idle_one_at_the_connection_limit() {
    let address = format!("127.0.0.1:{}", free_port());
    let gateway = TenantGateway::start(&format!(
        r#"loki.source.syslog "in" {{
            listener {{
                address         = "{address}"
                labels          = {{ job = "syslog" }}
                max_connections = 1
            }}
            forward_to = [loki.write.out.receiver]
        }}"#
    ))
    .await;
    let mut idle = TcpStream::connect(&address).await.unwrap();
    idle.write_all(b"<1>1 - - - - - - x\n").await.unwrap();
    gateway.expect_stored(&[("", 1)]).await;
    eventually(async || {
        drop(TcpStream::connect(&address).await);
        matches!(idle.try_read(&mut [0]), Ok(0))
    })
    .await;
}

fn write_overrides(format: &str, defaults: &str, content: &str) -> String {
    format!(
        "tenancy {{\nlimits {{ {defaults} }}\noverrides {{\nformat = {format:?}\ncontent = {content:?}\n}}\n}}"
    )
}

/// Sends one item for each of `count` pods of a team, as tenant `a`.
async fn send_pods(
    gateway: &TenantGateway,
    protocol: PushProtocol,
    team: &str,
    count: u32,
) -> (u16, String) {
    let pods: Vec<_> = (0..count).map(|pod| pod.to_string()).collect();
    let items: Vec<_> = pods.iter().map(|pod| (team, pod.as_str())).collect();
    gateway.send(protocol, &AS_A, &items).await
}

#[tokio::test(flavor = "multi_thread")]
async fn ha_pair_counts_once() {
    let content = "overrides: {a: {accept_ha_samples: true, ha_cluster_label: __name__, \
                   ha_replica_label: team, max_global_series_per_user: 10}}";
    let gateway = TenantGateway::start(&write_overrides("mimir", "", content)).await;

    for replica in ["first", "second"] {
        assert_accepted(send_pods(&gateway, RemoteWrite, replica, 10).await);
        assert_response(
            send_pods(&gateway, RemoteWrite, replica, 11).await,
            400,
            "= 10",
        );
    }
    assert_eq!(gateway.usage("a").await["active_series"], 10);
    gateway.expect_stored(&[("a", 40)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ha_pair_shares_the_sample_rate() {
    let content = "overrides: {a: {accept_ha_samples: true, ha_cluster_label: __name__, \
                   ha_replica_label: team, ingestion_rate: 0.001, ingestion_burst_size: 1000}}";
    let gateway = TenantGateway::start(&write_overrides("mimir", "", content)).await;

    for (replica, samples) in [("x", 1), ("y", 900), ("x", 900), ("y", 900)] {
        assert_accepted(send_pods(&gateway, RemoteWrite, replica, samples).await);
    }
    assert_response(
        send_pods(&gateway, RemoteWrite, "x", 1).await,
        503,
        "items_per_second",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_series_do_not_use_the_rate() {
    let gateway = TenantGateway::start(
        "tenancy { limits { active_series = 1\nitems_per_second = 1\nburst_items = 10 } }",
    )
    .await;

    assert_response(
        send_pods(&gateway, RemoteWrite, "x", 1000).await,
        400,
        "active_series",
    );
    assert_accepted(send_pods(&gateway, RemoteWrite, "x", 1).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn usage_counts_the_items_of_throttled_requests() {
    let gateway = TenantGateway::start("tenancy { limits { bytes_per_second = \"1B\" } }").await;
    send_large(&gateway).await;

    for items in [500, 20] {
        assert_eq!(send_pods(&gateway, Loki, "x", items).await.0, 429);
    }
    let usage = gateway.usage("a").await;
    assert_eq!(usage["refused"], json!({"bytes_per_second": 520}));
    assert_eq!(usage["over_limit"], usage["refused"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn loki_rate_lifts_the_default_for_logs_only() {
    let content = "overrides: {a: {ingestion_rate_mb: 4}}";
    let gateway = TenantGateway::start(&write_overrides(
        "loki",
        "bytes_per_second = \"1B\"",
        content,
    ))
    .await;
    send_large(&gateway).await;

    assert_accepted(gateway.send(Loki, &AS_A, &SMALL).await);
    assert_eq!(gateway.send(Otlp, &AS_A, &SMALL).await.0, 429);
    for text in [
        "MiB <code>logs.bytes_per_second",
        "bytes_per_second (except logs)",
    ] {
        assert_response(gateway.gateway.get("/tenants").await.unwrap(), 200, text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_overrides_remove_limits_only_at_startup() {
    let content = "overrides: {a: {active_streams: 1}}";
    let mut gateway = TenantGateway::start(&write_overrides("corten", "", content)).await;

    for (team, replacement, is_limited) in [
        ("empty", "", true),
        ("blank", " ", true),
        ("comment", "# none", false),
        ("restored", content, true),
    ] {
        let configuration = gateway.configuration.replace(content, replacement);
        std::fs::write(gateway.directory.path().join("config.alloy"), configuration).unwrap();
        assert_eq!(gateway.gateway.get("/-/reload").await.unwrap().0, 200);
        if replacement.trim().is_empty() {
            gateway
                .gateway
                .until("/", "the document is empty")
                .await
                .unwrap();
        }
        let response = send_pods(&gateway, Loki, team, 2).await;
        if is_limited {
            assert_response(response, 400, "active_streams");
        } else {
            assert_accepted(response);
        }
    }

    let configuration = gateway.configuration.replace(content, "");
    gateway.gateway.kill().await.unwrap();
    gateway.gateway = Gateway::start(gateway.directory.path(), &configuration, &FLAGS)
        .await
        .unwrap();
    assert_accepted(send_pods(&gateway, Loki, "restarted", 2).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_overrides_fall_back_to_the_last_valid_ones_after_a_restart() {
    let content = "overrides: {a: {active_streams: 1}, '*': {active_streams: 2}}\n---\n";
    let mut gateway = TenantGateway::start(&write_overrides("corten", "", content)).await;
    let items = [("x", "1"), ("x", "2"), ("x", "3"), ("x", "4")];

    for (typo, error) in [
        ("active_streems: 9", "active_streems"),
        ("[", "all tenants"),
    ] {
        let configuration = gateway
            .configuration
            .replace("active_streams: 1", typo)
            .replace("active_streams: 2", "active_streams: 3");
        gateway.gateway.kill().await.unwrap();
        gateway.gateway = Gateway::start(gateway.directory.path(), &configuration, &FLAGS)
            .await
            .unwrap();

        gateway.gateway.until("/", error).await.unwrap();
        assert_response(gateway.send(Loki, &AS_A, &items).await, 400, "= 1,");
        assert_response(gateway.send(Loki, &AS_B, &items).await, 400, "= 3,");
    }
}
