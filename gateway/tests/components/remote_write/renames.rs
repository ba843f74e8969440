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
