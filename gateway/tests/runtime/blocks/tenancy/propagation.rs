//! The tenant that reaches the backend after data has changed its format or waited in a component.

use sha2::{Digest, Sha256};
use tokio::{io::AsyncWriteExt, net::TcpStream};

use super::{PushProtocol::*, *};

/// The credentials `a:pw`.
const LOGIN: (&str, &str) = ("authorization", "Basic YTpwdw==");

fn token_policy() -> String {
    format!(
        "tenancy {{\nfrom.token {{ tokens = {{\"{:x}\" = \"a\"}} }}\n}}",
        Sha256::digest("pw")
    )
}

/// Sends Loki pushes through `stage`, and then as OTLP through `route`.
fn routed_pipelines(stage: &str, route: &str) -> String {
    let components = format!(
        r#"loki.process "stages" {{
            {stage}
            forward_to = [otelcol.receiver.loki.convert.receiver]
        }}
        otelcol.receiver.loki "convert" {{
            output {{ logs = [otelcol.connector.routing.teams.input] }}
        }}
        otelcol.connector.routing "teams" {{
            route {{
                {route}
                output {{ logs = [otelcol.exporter.otlphttp.out.input] }}
            }}
        }}"#
    );
    PIPELINES.replace("[loki.write.out.", "[loki.process.stages.") + &components
}

#[tokio::test(flavor = "multi_thread")]
async fn multiline_block_keeps_its_route_and_user() {
    let stage = "stage.multiline {\nfirstline = \"^l\"\nmax_wait_time = \"100ms\"\n}";
    let route = "context = \"request\"\ncondition = `request[\"X-Scope-OrgID\"] == \"a\"`";
    let gateway = TenantGateway::start_with(&token_policy(), &routed_pipelines(stage, route)).await;

    assert_accepted(gateway.send(Loki, &[LOGIN], &[("x", "1")]).await);
    gateway.expect_stored(&[("a", 1)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tenant_stage_applies_to_otlp_and_its_routes() {
    let pipelines = routed_pipelines("stage.tenant { label = \"team\" }", "tenants = [\"eu-*\"]");
    let gateway = TenantGateway::start_with("", &pipelines).await;

    assert_accepted(
        gateway
            .send(Loki, &[], &[("us-a", "1"), ("eu-a", "1"), ("eu-b", "1")])
            .await,
    );
    gateway.expect_stored(&[("eu-a", 1), ("eu-b", 1)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn login_outranks_tenant_id_and_a_hint_does_not() {
    let pipelines = PIPELINES
        .replace(
            "metrics = [otelcol.processor.tenant.split.",
            "logs = [otelcol.exporter.loki.convert.",
        )
        .replace("batch_wait", "tenant_id = \"fallback\"\nbatch_wait")
        + "otelcol.exporter.loki \"convert\" { forward_to = [loki.write.out.receiver] }";
    let hints = json!([
        {"key": "loki.attribute.labels", "value": {"stringValue": "__tenant_id__"}},
        {"key": "__tenant_id__", "value": {"stringValue": "other"}},
    ]);

    for (policy, expected) in [(&*token_policy(), "a"), ("", "fallback")] {
        let gateway = TenantGateway::start_with(policy, &pipelines).await;
        let address = format!("127.0.0.1:{}", gateway.ports[Otlp as usize]);
        for attributes in [&hints, &json!([])] {
            let record = json!({"body": {"stringValue": "line"}, "attributes": attributes});
            let body = json!({"resourceLogs": [{"scopeLogs": [{"logRecords": [record]}]}]});
            let headers = [LOGIN, ("content-type", "application/json")];
            assert_accepted(
                http_request(
                    &address,
                    Method::POST,
                    "/v1/logs",
                    &headers,
                    body.to_string().into_bytes(),
                )
                .await
                .unwrap(),
            );
        }
        gateway.expect_stored(&[(expected, 2)]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn htpasswd_user_is_sent_only_after_an_opt_in() {
    let pipelines = PIPELINES.replace(
        "\thttp {",
        "\thttp {\nauth = otelcol.auth.basic.teams.handler\n",
    );
    for (policy, setting, expected) in [
        ("", "", &[("", 2), ("a", 1)][..]),
        ("", "users_are_tenants = true", &[("a", 3)]),
        ("tenancy { }", "", &[("a", 3)]),
    ] {
        let users = format!(
            "{policy}\notelcol.auth.basic \"teams\" {{\n{setting}\nhtpasswd {{ inline = \"a:pw\" }}\n}}"
        );
        let gateway = TenantGateway::start_with(&users, &pipelines).await;
        for protocol in PROTOCOLS {
            assert_accepted(gateway.send(protocol, &[LOGIN], &[("x", "1")]).await);
        }

        // The OTLP exporter is configured to send the user name.
        gateway.expect_stored(expected).await;
        assert_eq!(
            gateway.gateway.log().contains("set users_are_tenants"),
            policy.is_empty() && setting.is_empty()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn listener_uses_the_default_tenant_unless_a_processor_assigns_one() {
    let address = format!("127.0.0.1:{}", free_port());
    let gateway = TenantGateway::start(&format!(
        r#"tenancy {{ default_tenant = "rest" }}
        otelcol.receiver.tcplog "in" {{
            listen_address = "{address}"
            output {{ logs = [otelcol.exporter.otlphttp.out.input, otelcol.processor.transform.team.input] }}
        }}
        otelcol.processor.transform "team" {{
            log_statements {{
                context    = "resource"
                statements = [`set(attributes["team"], "a")`]
            }}
            output {{ logs = [otelcol.processor.tenant.logs.input] }}
        }}
        otelcol.processor.tenant "logs" {{
            from_resource = "team"
            output {{ logs = [otelcol.exporter.otlphttp.out.input] }}
        }}"#
    )).await;

    let mut connection = TcpStream::connect(address).await.unwrap();
    connection.write_all(b"line\n").await.unwrap();
    gateway.expect_stored(&[("a", 1), ("rest", 1)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shared_login_keeps_both_its_user_and_the_tenant_of_its_header() {
    let blocks = r#"tenancy { limits { bytes_per_second = "10MiB" } }
        otelcol.auth.basic "shared" {
            username = "a"
            password = "pw"
        }"#;
    let from_user = "from_attribute = \"username\"";

    for (source, expected) in [(from_user, "a"), ("from_context = \"X-Scope-OrgID\"", "b")] {
        let pipelines = PIPELINES
            .replace(
                "\thttp {",
                "\thttp {\nauth = otelcol.auth.basic.shared.handler\n",
            )
            .replace(from_user, source);
        let gateway = TenantGateway::start_with(blocks, &pipelines).await;

        assert_accepted(
            gateway
                .send(Otlp, &[LOGIN, ("x-scope-orgid", "b")], &[("x", "1")])
                .await,
        );
        gateway.expect_stored(&[(expected, 1)]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn listener_data_cannot_name_a_tenant_that_is_not_allowed() {
    let address = format!("127.0.0.1:{}", free_port());
    let gateway = TenantGateway::start(&format!(
        r#"tenancy {{ allowed_tenants = ["a"] }}
        loki.source.syslog "in" {{
            listener {{
                address = "{address}"
                labels  = {{job = "syslog"}}
            }}
            forward_to = [loki.process.teams.receiver]
        }}
        loki.process "teams" {{
            stage.regex {{ expression = "(?P<team>[ab])" }}
            stage.tenant {{ source = "team" }}
            forward_to = [loki.write.out.receiver]
        }}"#
    ))
    .await;

    let mut connection = TcpStream::connect(address).await.unwrap();
    connection
        .write_all(b"<13>1 - - - - - - b\n<13>1 - - - - - - a\n")
        .await
        .unwrap();
    gateway.expect_stored(&[("a", 1)]).await;

    let (_, metrics) = gateway.gateway.get("/metrics").await.unwrap();
    assert!(!metrics.contains("tenant=\"b\""), "{metrics}");
}

#[tokio::test(flavor = "multi_thread")]
async fn constant_tenant_is_allowed_unless_the_data_names_it() {
    // Joined lines pass through the component's own queue.
    for joining in [
        "",
        "stage.multiline {\nfirstline = \".\"\nmax_wait_time = \"10ms\"\n}",
    ] {
        let address = format!("127.0.0.1:{}", free_port());
        let gateway = TenantGateway::start(&format!(
            r#"tenancy {{ allowed_tenants = ["a"] }}
            loki.source.syslog "in" {{
                listener {{
                    address = "{address}"
                    labels  = {{job = "syslog"}}
                }}
                forward_to = [loki.process.teams.receiver]
            }}
            loki.process "teams" {{
                stage.match {{
                    selector = `{{job="syslog"}} |= "link"`
                    stage.tenant {{ value = "network" }}
                }}
                {joining}
                stage.regex {{ expression = "team=(?P<team>.+)" }}
                stage.tenant {{ source = "team" }}
                forward_to = [loki.write.out.receiver]
            }}"#
        ))
        .await;

        let lines = ["team=network", "link down", "team=a"]
            .map(|line| format!("<13>1 - - - - - - {line}\n"));
        let mut connection = TcpStream::connect(address).await.unwrap();
        connection
            .write_all(lines.concat().as_bytes())
            .await
            .unwrap();
        gateway.expect_stored(&[("a", 1), ("network", 1)]).await;
    }
}
