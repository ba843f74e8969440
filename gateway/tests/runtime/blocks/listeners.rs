//! Listeners that cannot be bound, at startup and in reloads.

use std::{fmt::Display, fs, net::TcpListener};

use http::Method;
use test_support::{eventually, free_address, http_request};

use crate::blocks::{gateway::Gateway, live::send_log};

fn receiver(label: &str, endpoint: impl Display) -> String {
    format!(
        r#"otelcol.receiver.otlp "{label}" {{
            http {{ endpoint = "{endpoint}" }}
            output {{ logs = [otelcol.exporter.debug.{label}.input] }}
        }}
        otelcol.exporter.debug "{label}" {{ }}
        "#
    )
}

#[tokio::test]
async fn reload_that_cannot_bind_changes_nothing() {
    let [working, spare, taken] = [(); 3].map(|()| free_address());
    let _other_process = TcpListener::bind(taken).unwrap();
    let gateway = Gateway::start(&receiver("a", working)).await;

    for (text, expected) in [
        (
            receiver("a", spare) + &receiver("b", taken),
            "another process",
        ),
        (
            receiver("a", working) + &receiver("b", working),
            "another component",
        ),
        (
            receiver("b", working) + &receiver("c", working),
            "another component",
        ),
        (receiver("a", gateway.admin), "cannot listen on"),
    ] {
        let error = gateway.load(&text).await.unwrap_err();
        assert!(error.contains(expected), "{error}");
        send_log(working, "still there").await;
        assert_eq!(gateway.get("/-/healthy", &[]).await.0, 200);
    }
    eventually(async || TcpListener::bind(spare).is_ok()).await;
}

#[tokio::test]
async fn ports_that_a_reload_releases_are_free() {
    let [one, other] = [(); 2].map(|()| free_address());
    let gateway = Gateway::start(&(receiver("a", one) + &receiver("b", other))).await;

    for text in [
        receiver("a", other) + &receiver("b", one),
        receiver("renamed", one),
        receiver("renamed", format!("localhost:{}", one.port())),
        receiver("renamed", one),
    ] {
        gateway.load(&text).await.unwrap();
    }
    let address = one.to_string();
    eventually(async || {
        let response = http_request(&address, Method::GET, "/-/ready", &[], "").await;
        matches!(response, Ok((200, _)))
    })
    .await;
}

#[tokio::test]
async fn referenced_address_that_is_taken_keeps_the_listener() {
    let [working, taken] = [(); 2].map(|()| free_address());
    let _other_process = TcpListener::bind(taken).unwrap();
    let gateway = Gateway::unconfigured().await;
    let file = gateway.directory().join("address");
    fs::write(&file, working.to_string()).unwrap();
    let text = receiver("a", "").replace("\"\"", "local.file.address.content");
    let text = format!("{text}local.file \"address\" {{ filename = {file:?} }}");
    gateway.load(&text).await.unwrap();

    eventually(async || {
        fs::write(file.with_extension("new"), taken.to_string()).unwrap();
        fs::rename(file.with_extension("new"), &file).unwrap();
        let (_, components) = gateway.get("/api/v0/web/components", &[]).await;
        components.contains("another process")
    })
    .await;
    send_log(working, "still there").await;
}

#[tokio::test]
async fn health_check_fails_until_all_listeners_are_bound() {
    let [check, taken] = [(); 2].map(|()| free_address().to_string());
    let other_process = TcpListener::bind(&taken).unwrap();
    let extension = format!("otelcol.extension.health_check \"a\" {{ endpoint = \"{check}\" }}");
    let gateway = Gateway::start(&(receiver("a", &taken) + &extension)).await;
    gateway.app.publish_readiness();
    let responds_with = async |expected: u16| {
        let response = http_request(&check, Method::GET, "/", &[], "").await;
        response.is_ok_and(|(status, _)| status == expected)
    };

    eventually(async || responds_with(503).await).await;
    drop(other_process);
    eventually(async || responds_with(200).await).await;
}

#[tokio::test]
async fn source_that_cannot_start_is_only_unhealthy() {
    let gateway = Gateway::unconfigured().await;
    let path = gateway.directory().join("missing");
    let text = format!("loki.source.journal \"a\" {{\npath = {path:?}\nforward_to = []\n}}");
    gateway.load(&text).await.unwrap();

    eventually(async || gateway.get("/-/healthy", &[]).await.0 == 500).await;
    assert_eq!(gateway.get("/-/ready", &[]).await.0, 200);
}
