//! The backlog of an exporter whose label changes.

use std::sync::Arc;

use corten::delivery::{QueueAdmin, QueueOperation, QueueSelector};
use parking_lot::Mutex;

use crate::remote_write::{
    endpoint::{MockEndpoint, ScriptedResponse},
    gateway::{Gateway, THEN, scrape},
};

/// Queues samples under two labels during an outage, and checks that they arrive in order.
async fn check_rename(new_arguments: &str, needs_move: bool) {
    let backend = MockEndpoint::start().await;
    backend.respond_with(|_| ScriptedResponse::status(503));
    let directory = tempfile::tempdir().unwrap();
    let endpoint = |arguments| {
        let url = backend.url();
        format!(
            "endpoint {{\n url = {url:?}\n queue_config {{ batch_send_deadline = \"10ms\" }}\n {arguments} }}"
        )
    };

    let gateway = Gateway::labelled("old", directory.path(), &endpoint(""), "").await;
    gateway.send(&scrape(1, 1)).await;
    gateway.send(&scrape(1, 2)).await;
    gateway.stop().await;

    let gateway = Gateway::start(directory.path(), &endpoint(new_arguments)).await;
    gateway.send(&scrape(1, 3)).await;
    if needs_move {
        let selector = QueueSelector {
            component: Some("prometheus.remote_write.old".to_owned()),
            ..QueueSelector::default()
        };
        let operation = QueueOperation::Move {
            to: "prometheus.remote_write.out".to_owned(),
        };
        let moved = QueueAdmin::new(&gateway.services)
            .apply(&selector, &operation)
            .await
            .unwrap();
        assert_eq!(moved[0].stats.items, 2);
    }

    // A request with the newer sample may be in flight until the backlog has been tried twice.
    let attempts = backend.seen().len();
    test_support::eventually(async || backend.seen().len() > attempts + 2).await;
    let stored = Arc::new(Mutex::new(Vec::new()));
    backend.respond_with({
        let stored = stored.clone();
        move |request| {
            stored
                .lock()
                .extend(request.arrived.iter().map(|sample| sample.timestamp - THEN));
            ScriptedResponse::status(204)
        }
    });

    test_support::eventually(async || stored.lock().len() >= 3).await;
    assert_eq!(*stored.lock(), [1, 2, 3]);
    gateway.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn renamed_exporter_sends_its_backlog_first() {
    check_rename("", false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backlog_for_other_credentials_needs_a_move_and_then_goes_first() {
    check_rename("bearer_token = \"other\"", true).await;
}

/// An endpoint whose tenant is in a header.
fn endpoint_of(name: &str, backend: &MockEndpoint, tenant: &str) -> String {
    format!(
        "endpoint {{
            name    = {name:?}
            url     = {:?}
            headers = {{ \"X-Scope-OrgID\" = {tenant:?} }}
            queue_config {{ batch_send_deadline = \"10ms\" }}
        }}",
        backend.url()
    )
}

fn timestamps(backend: &MockEndpoint) -> Vec<i64> {
    let requests = backend.seen();
    let samples = requests.iter().flat_map(|request| &request.arrived);
    samples.map(|sample| sample.timestamp - THEN).collect()
}

/// Queues a sample for one account, and delivers a newer one to another URL and `tenant`.
async fn change_account(
    directory: &std::path::Path,
    name: &str,
    [old, new]: [&MockEndpoint; 2],
    tenant: &str,
) -> Gateway {
    old.respond_with(|_| ScriptedResponse::status(503));
    let gateway = Gateway::start(directory, &endpoint_of(name, old, "first")).await;
    gateway.send(&scrape(1, 1)).await;
    gateway.stop().await;

    let gateway = Gateway::start(directory, &endpoint_of(name, new, tenant)).await;
    gateway.send(&scrape(1, 2)).await;
    test_support::eventually(async || timestamps(new).contains(&2)).await;
    gateway
}

#[tokio::test(flavor = "multi_thread")]
async fn backlog_follows_a_new_url_only_within_its_account() {
    for (name, tenant, expected) in [
        ("", "first", &[1, 2][..]),
        ("", "second", &[2]),
        ("eu", "first", &[1, 2]),
        ("eu", "second", &[2]),
    ] {
        let (old, new) = (MockEndpoint::start().await, MockEndpoint::start().await);
        let directory = tempfile::tempdir().unwrap();
        let gateway = change_account(directory.path(), name, [&old, &new], tenant).await;
        gateway.stop().await;
        assert_eq!(timestamps(&new), expected, "{name:?} {tenant}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn backlog_of_another_account_is_sent_after_a_move() {
    let (old, new) = (MockEndpoint::start().await, MockEndpoint::start().await);
    let directory = tempfile::tempdir().unwrap();
    old.respond_with(|_| ScriptedResponse::status(503));
    let gateway = Gateway::start(directory.path(), &endpoint_of("", &old, "first")).await;
    gateway.send(&scrape(1, 1)).await;
    gateway.stop().await;

    let gateway = Gateway::start(directory.path(), &endpoint_of("", &new, "second")).await;
    let selector = QueueSelector {
        component: Some("prometheus.remote_write.out#~previous-1".to_owned()),
        ..QueueSelector::default()
    };
    let operation = QueueOperation::Move {
        to: "prometheus.remote_write.out".to_owned(),
    };
    let admin = QueueAdmin::new(&gateway.services);
    test_support::eventually(async || admin.apply(&selector, &operation).await.is_ok()).await;
    test_support::eventually(async || timestamps(&new) == [1]).await;
    gateway.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backlog_of_another_account_is_sent_when_that_account_returns() {
    for name in ["", "eu"] {
        let (old, new) = (MockEndpoint::start().await, MockEndpoint::start().await);
        let directory = tempfile::tempdir().unwrap();
        let gateway = change_account(directory.path(), name, [&old, &new], "second").await;
        gateway.stop().await;

        let attempts = timestamps(&old).len();
        old.respond_with(|_| ScriptedResponse::status(204));
        let gateway = Gateway::start(directory.path(), &endpoint_of(name, &old, "first")).await;
        gateway.send(&scrape(1, 3)).await;
        test_support::eventually(async || timestamps(&old)[attempts..] == [1, 3]).await;
        gateway.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn edited_rule_applies_to_a_backlog_only_after_a_move() {
    let rules = |regex: &str| {
        format!(
            "write_relabel_config {{
                source_labels = [\"__name__\"]
                regex         = {regex:?}
                action        = \"drop\"
            }}
            queue_config"
        )
    };
    for is_moved in [false, true] {
        let (old, new) = (MockEndpoint::start().await, MockEndpoint::start().await);
        old.respond_with(|_| ScriptedResponse::status(503));
        let directory = tempfile::tempdir().unwrap();
        let text = endpoint_of("eu", &old, "first").replace("queue_config", &rules("none"));
        let gateway = Gateway::start(directory.path(), &text).await;
        gateway.send(&scrape(1, 1)).await;
        gateway.stop().await;

        let tenant = if is_moved { "second" } else { "first" };
        let text = endpoint_of("eu", &new, tenant).replace("queue_config", &rules(".*"));
        let gateway = Gateway::start(directory.path(), &text).await;
        let admin = QueueAdmin::new(&gateway.services);
        let to = "prometheus.remote_write.out#eu".to_owned();
        if is_moved {
            let selector = QueueSelector {
                component: Some(format!("{to}~previous-1")),
                ..QueueSelector::default()
            };
            let operation = QueueOperation::Move { to };
            test_support::eventually(async || admin.apply(&selector, &operation).await.is_ok())
                .await;
        }
        test_support::eventually(async || {
            let queues = admin.list(&QueueSelector::default());
            queues.iter().all(|queue| queue.stats.records == 0)
        })
        .await;
        assert_eq!(timestamps(&new).is_empty(), is_moved);
        gateway.stop().await;
    }
}
