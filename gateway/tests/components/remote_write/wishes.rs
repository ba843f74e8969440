//! Endpoint settings: labels, relabeling, filtering, metadata, tenants and credentials.

use std::collections::BTreeSet;

use test_support::wait_until;

use crate::remote_write::{
    endpoint::{ItemValue, MockEndpoint},
    gateway::{Gateway, THEN, complaint, everything, request, scrape, series},
};

fn render_endpoint(url: &str, outer: &str, inner: &str) -> String {
    format!(
        "{outer}
        endpoint {{
            url = \"{url}\"
            queue_config {{ batch_send_deadline = \"10ms\" }}
            {inner}
        }}"
    )
}

#[tokio::test]
async fn external_labels_are_added_before_relabelling() {
    let directory = tempfile::tempdir().unwrap();
    let backend = MockEndpoint::start().await;
    let text = render_endpoint(
        &backend.url(),
        "external_labels = { cluster = \"eu\", job = \"other\", zone = \"\" }",
        "write_relabel_config {
            source_labels = [\"__name__\", \"cluster\"]
            regex         = \"secret.*;eu\"
            action        = \"drop\"
        }
        write_relabel_config {
            source_labels = [\"job\"]
            target_label  = \"app\"
        }",
    );
    let gateway = Gateway::start(directory.path(), &text).await;

    gateway
        .send(&request(vec![
            series(&[("__name__", "up"), ("job", "node")], &[(1.0, THEN)]),
            series(&[("__name__", "secret_total")], &[(1.0, THEN)]),
            series(&[("__name__", "up"), ("zone", "a")], &[(1.0, THEN)]),
        ]))
        .await;

    let arrived = backend.until(2).await;
    let labels: Vec<String> = arrived
        .iter()
        .map(|one| format!("{:?}", one.labels))
        .collect();
    assert_eq!(
        labels,
        [
            r#"{"__name__": "up", "app": "node", "cluster": "eu", "job": "node"}"#,
            r#"{"__name__": "up", "app": "other", "cluster": "eu", "job": "other", "zone": "a"}"#,
        ]
    );
    assert!(gateway.metrics().contains("reason=\"dropped_series\"} 1\n"));
    gateway.stop().await;
}

#[tokio::test]
async fn external_labels_are_added_without_rules() {
    let directory = tempfile::tempdir().unwrap();
    let backend = MockEndpoint::start().await;
    let outer = "external_labels = { a = \"first\", cluster = \"eu\", zzz = \"last\" }";
    let gateway = Gateway::start(
        directory.path(),
        &render_endpoint(&backend.url(), outer, ""),
    )
    .await;
    let own = series(
        &[("__name__", "up"), ("cluster", "own"), ("job", "x")],
        &[(1.0, THEN)],
    );
    gateway.send(&request(vec![own])).await;
    let labels = format!("{:?}", backend.until(1).await[0].labels);
    let expected =
        r#"{"__name__": "up", "a": "first", "cluster": "own", "job": "x", "zzz": "last"}"#;
    assert_eq!(labels, expected);
    gateway.stop().await;
}

#[tokio::test]
async fn disabled_exemplars_and_histograms_are_omitted() {
    for (arguments, count) in [
        ("", 4),
        ("send_exemplars = false", 3),
        ("send_exemplars = false\n send_native_histograms = false", 2),
        ("send_native_histograms = false", 3),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let backend = MockEndpoint::start().await;
        let text = render_endpoint(&backend.url(), "", arguments);
        let gateway = Gateway::start(directory.path(), &text).await;

        gateway.send(&everything()).await;
        let arrived = backend.until(count).await;

        let exemplars = arrived
            .iter()
            .any(|one| matches!(one.value, ItemValue::Exemplar { .. }));
        let histograms = arrived
            .iter()
            .any(|one| matches!(one.value, ItemValue::Histogram(_)));
        assert_eq!(
            exemplars,
            !arguments.contains("send_exemplars"),
            "{arguments}"
        );
        assert_eq!(
            histograms,
            !arguments.contains("send_native_histograms"),
            "{arguments}"
        );
        assert!(gateway.drained().await.is_empty());
        gateway.stop().await;
    }
}

#[tokio::test]
async fn metadata_is_sent_at_the_configured_interval() {
    for (arguments, described) in [
        ("", vec![true, false, false]),
        (
            "metadata_config { send = false }",
            vec![false, false, false],
        ),
        (
            "metadata_config { send_interval = \"0s\" }",
            vec![true, true, true],
        ),
        (
            "protobuf_message = \"io.prometheus.write.v2.Request\"",
            vec![true, true, true],
        ),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let backend = MockEndpoint::start().await;
        let gateway = Gateway::start(
            directory.path(),
            &render_endpoint(&backend.url(), "", arguments),
        )
        .await;
        for arrived in 1..=3 {
            gateway.send(&everything()).await;
            backend.until(4 * arrived).await;
        }
        let taken = backend.taken();
        let found: Vec<bool> = taken
            .iter()
            .map(|taken| !taken.metadata.is_empty())
            .collect();
        assert_eq!(found, described, "{arguments}");
        gateway.stop().await;
    }
}

#[tokio::test]
async fn metadata_only_request_is_delivered() {
    let directory = tempfile::tempdir().unwrap();
    let backend = MockEndpoint::start().await;
    let gateway = Gateway::start(directory.path(), &render_endpoint(&backend.url(), "", "")).await;
    let mut only = everything();
    only.timeseries.clear();
    gateway.send(&only).await;
    wait_until(async || !backend.taken().is_empty()).await;
    let taken = backend.taken();
    assert_eq!(
        taken[0].metadata["requests_total"],
        (1, "Requests.".to_owned())
    );
    gateway.stop().await;
}

#[tokio::test]
async fn request_has_the_tenant_header() {
    for (arguments, expected) in [
        ("", &["", "a", "b"][..]),
        ("headers = { \"X-Scope-OrgID\" = \"fixed\" }", &["fixed"]),
        (
            "http_headers = { \"x-scope-orgid\" = [\"fixed\"] }",
            &["fixed"],
        ),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let backend = MockEndpoint::start().await;
        let text = render_endpoint(&backend.url(), "", arguments);
        let gateway = Gateway::with(directory.path(), &text, "tenant { }").await;

        for tenant in ["", "a", "b"] {
            let body = protos::otlp::Message::encode_to_vec(&scrape(1, 1));
            let headers: &[(&str, &str)] = match tenant {
                "" => &[],
                tenant => &[("x-scope-orgid", tenant)],
            };
            assert_eq!(gateway.post(&body, headers).await.status, 204);
        }
        backend.until(3).await;

        let taken = backend.taken();
        let tenants: BTreeSet<String> = taken
            .iter()
            .map(|taken| {
                let value = taken.headers.get("x-scope-orgid");
                value.map_or("", |value| value.to_str().unwrap()).to_owned()
            })
            .collect();
        assert!(
            tenants
                .iter()
                .map(String::as_str)
                .eq(expected.iter().copied()),
            "{tenants:?}"
        );
        gateway.stop().await;
    }
}

#[tokio::test]
async fn request_has_the_configured_credentials() {
    let keys = "access_key = \"AKIDEXAMPLE\"\n secret_key = \"k\"\n region = \"eu-west-1\"";
    let sigv4 = format!("sigv4 {{ {keys} }}");
    for (arguments, expected) in [
        ("bearer_token = \"t\"", "Bearer t"),
        (
            "basic_auth {\n username = \"u\"\n password = \"p\"\n }",
            "Basic dTpw",
        ),
        ("headers = { \"Authorization\" = \"Own x\" }", "Own x"),
        (&sigv4, "AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/"),
        // Credentials in the URL.
        ("", "Basic dTpwQA=="),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let backend = MockEndpoint::start().await;
        let url = match arguments {
            "" => backend.url().replace("://", "://u:p%40@"),
            _ => backend.url(),
        };
        let gateway = Gateway::start(directory.path(), &render_endpoint(&url, "", arguments)).await;
        gateway.send(&scrape(1, 1)).await;
        backend.until(1).await;
        let headers = &backend.taken()[0].headers;
        let found = headers["authorization"].to_str().unwrap();
        assert!(found.starts_with(expected), "{found}");
        assert_eq!(
            headers.contains_key("x-amz-date"),
            arguments.contains("sigv4")
        );
        gateway.stop().await;
    }
}

#[test]
fn invalid_remote_write_arguments_are_rejected() {
    for (arguments, complaints) in [
        (
            "azuread { }",
            &["managed_identity, oauth, sdk and workload_identity"][..],
        ),
        (
            "google_iam { }\n sigv4 { }",
            &["google_iam", "keep one of them"],
        ),
        (
            "sigv4 { access_key = \"x\" }",
            &["access_key", "secret_key"],
        ),
        (
            "sigv4 { }\n bearer_token = \"x\"",
            &["sigv4", "keep one of them"],
        ),
        (
            "headers = { \"a b\" = \"x\" }",
            &["headers", "not a valid HTTP header name"],
        ),
        ("protobuf_message = \"x\"", &["protobuf_message"]),
        (
            "remote_timeout = \"0s\"",
            &["remote_timeout", "greater than zero"],
        ),
        (
            "queue_config { max_shards = 0 }",
            &["max_shards", "greater than zero"],
        ),
        (
            "queue_config { min_shards = 60 }",
            &["min_shards", "max_shards"],
        ),
        (
            "queue_config { min_backoff = \"9s\" }",
            &["min_backoff", "max_backoff"],
        ),
        (
            "metadata_config { max_samples_per_send = 0 }",
            &["max_samples_per_send"],
        ),
        (
            "write_relabel_config { action = \"hashmod\" }",
            &["modulus"],
        ),
        (
            "basic_auth { }\n bearer_token = \"x\"",
            &["bearer_token", "basic_auth"],
        ),
    ] {
        let text = format!(
            "prometheus.remote_write \"x\" {{ endpoint {{ url = \"http://a/b\"\n {arguments} }} }}"
        );
        let diagnostics = complaint(&text);
        for complaint in complaints {
            assert!(
                diagnostics.contains(complaint),
                "{arguments}: {diagnostics}"
            );
        }
    }

    for (outer, complaint) in [
        ("endpoint { url = \"a/b\" }", "url"),
        (
            "wal { truncate_frequency = \"0s\" }",
            "truncate_frequency must not be 0",
        ),
        ("wal { max_keepalive_time = \"1m\" }", "min_keepalive_time"),
        (
            "endpoint { url = \"http://a\" }\n endpoint { url = \"http://a\" }",
            "duplicated",
        ),
    ] {
        let diagnostics = crate::remote_write::gateway::complaint(&format!(
            "prometheus.remote_write \"x\" {{ {outer} }}"
        ));
        assert!(diagnostics.contains(complaint), "{outer}: {diagnostics}");
    }

    let fine = "prometheus.remote_write \"x\" {
        endpoint { url = \"http://a\" }
        endpoint {
            url     = \"http://a\"
            headers = {\"X-Scope-OrgID\" = \"b\"}
        }
        wal {
            max_keepalive_time = \"1h\"
        }
    }";
    assert_eq!(complaint(fine), "");
}
