//! Limits and usage. A rate of one byte per second keeps a tenant in debt for the whole test.

use test_support::eventually;
use tokio::{io::AsyncWriteExt, net::TcpStream};

use super::{PushProtocol::*, *};

const AS_A: [(&str, &str); 1] = [("x-scope-orgid", "a")];
const AS_B: [(&str, &str); 1] = [("x-scope-orgid", "b")];
const SMALL: [(&str, &str); 1] = [("x", "1")];

async fn send_large(gateway: &TenantGateway) {
    assert_accepted(gateway.send(Otlp, &AS_A, &[("x", &"p".repeat(5000))]).await);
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
