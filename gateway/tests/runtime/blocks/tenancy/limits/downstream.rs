//! Limits on the queues and the state of components behind the receiver.

use super::*;

/// Starts a gateway with a second OTLP receiver that sends spans to a connector. Returns the
/// address of that receiver too.
async fn start_with_spanmetrics(limits: &str, arguments: &str) -> (TenantGateway, String) {
    let address = format!("127.0.0.1:{}", free_port());
    let blocks = format!(
        r#"tenancy {{ limits {{ {limits} }} }}
        otelcol.receiver.otlp "spans" {{
            http {{ endpoint = "{address}" }}
            output {{ traces = [otelcol.connector.spanmetrics.test.input] }}
        }}
        otelcol.connector.spanmetrics "test" {{
            {arguments}
        }}"#
    );
    (TenantGateway::start(&blocks).await, address)
}

async fn send_spans(address: &str, names: &[&str]) {
    let spans: Value = names
        .iter()
        .map(|name| json!({"traceId": "1".repeat(32), "spanId": "1".repeat(16), "name": name}))
        .collect();
    let body = json!({"resourceSpans": [{
        "resource": {"attributes": [{"key": "service.name", "value": {"stringValue": "shop"}}]},
        "scopeSpans": [{"spans": spans}],
    }]});
    let headers = [("content-type", "application/json"), ("x-scope-orgid", "a")];
    assert_accepted(
        http_request(
            address,
            Method::POST,
            "/v1/traces",
            &headers,
            body.to_string(),
        )
        .await
        .unwrap(),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn queue_limit_covers_destinations_behind_a_stateful_component() {
    // The spans are far below the limit, and their metrics far above it.
    let arguments = format!(
        r#"namespace = "{}"
        metrics_flush_interval = "100ms"
        histogram {{ explicit {{ }} }}
        output {{ metrics = [otelcol.exporter.otlphttp.out.input] }}"#,
        test_support::incompressible_text(5000)
    );
    let (gateway, address) = start_with_spanmetrics("queue_bytes = \"4KiB\"", &arguments).await;
    gateway.backend.set(ResponseMode::Down);
    send_spans(&address, &["get"]).await;

    eventually(async || {
        let (_, metrics) = gateway.gateway.get("/metrics").await.unwrap();
        metrics.lines().any(|line| {
            line.starts_with("corten_queue_items{")
                && line.contains("otlphttp")
                && !line.ends_with(" 0")
        })
    })
    .await;
    assert_response(gateway.send(Loki, &AS_A, &SMALL).await, 429, "queue_bytes");
}

#[tokio::test(flavor = "multi_thread")]
async fn generated_series_are_limited_and_counted() {
    let arguments = r#"aggregation_temporality = "DELTA"
        metrics_flush_interval = "100ms"
        histogram { explicit { } }
        output { metrics = [otelcol.exporter.otlphttp.out.input] }"#;
    let (gateway, address) = start_with_spanmetrics("active_series = 3", arguments).await;
    send_spans(&address, &["a", "b", "c", "d", "e"]).await;

    gateway.expect_stored(&[("a", 3)]).await;
    let usage = gateway.usage("a").await;
    assert_eq!(usage["active_series"], 3);
    assert_eq!(usage["over_limit"], json!({"active_series": 7}));
}

async fn start_with_flags(tenancy: &str, flags: &[&str]) -> TenantGateway {
    let mut gateway = TenantGateway::start(tenancy).await;
    gateway.gateway.kill().await.unwrap();
    gateway.gateway = Gateway::start(gateway.directory.path(), &gateway.configuration, flags)
        .await
        .unwrap();
    gateway
}

#[tokio::test(flavor = "multi_thread")]
async fn backlogs_of_many_tenants_are_bounded_per_destination() {
    let gateway = start_with_flags("tenancy { }", &["--memory.state-budget=4MiB"]).await;
    let send = async |protocol, tenant: u32| {
        gateway
            .send(protocol, &[("x-scope-orgid", &tenant.to_string())], &SMALL)
            .await
    };
    gateway.backend.set(ResponseMode::Down);

    let mut tenant = 0;
    while send(Otlp, tenant).await.0 == 200 {
        tenant += 1;
        assert!(tenant < 200);
    }
    assert_response(send(Otlp, tenant).await, 503, "--memory.state-budget");
    assert_accepted(send(Otlp, 0).await);
    assert_accepted(send(Loki, tenant).await);

    gateway.backend.set(ResponseMode::default());
    eventually(async || send(Otlp, tenant).await.0 == 200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn full_series_table_does_not_lift_another_tenants_limit() {
    let tenancy = write_overrides(
        "corten",
        "active_series = 1",
        "overrides: {a: {active_series: 1000000}}",
    );
    // The table then has 32,768 entries.
    let gateway = start_with_flags(&tenancy, &["--memory.budget=4MiB"]).await;
    for team in 0..34 {
        assert_accepted(send_pods(&gateway, RemoteWrite, &team.to_string(), 1000).await);
    }

    let items = [("x", "1"), ("x", "2")];
    assert_response(gateway.send(RemoteWrite, &AS_B, &items).await, 400, "= 1,");
    assert_eq!(gateway.usage("a").await["active_series"], 34_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_apply_to_the_tenant_that_a_processor_assigns() {
    let overrides = "overrides: {a: {active_series: 1}, b: {bytes_per_second: 1}}";
    let gateway = TenantGateway::start(&write_overrides("corten", "", overrides)).await;

    let items = [("a", "1"), ("a", "2"), ("c", "1"), ("c", "2")];
    assert_response(
        gateway.send(RemoteWrite, &[], &items).await,
        400,
        "active_series = 1,",
    );

    assert_accepted(gateway.send(Otlp, &[], &[("b", &"p".repeat(5000))]).await);
    assert_response(
        gateway.send(Otlp, &[], &[("b", "1")]).await,
        429,
        "bytes_per_second",
    );
    gateway.expect_stored(&[("a", 1), ("b", 1), ("c", 2)]).await;
}
