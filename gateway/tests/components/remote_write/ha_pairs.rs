//! Prometheus HA pairs that write to an endpoint with Mimir's HA tracker.

use crate::remote_write::{
    endpoint::{MockEndpoint, ScriptedResponse},
    gateway::{Gateway, THEN, request, series},
};

/// Sends samples of an elected replica, a standby and a third client, apart and in one request.
async fn check_ha_tracker(replica_label: &'static str, arguments: &str, endpoint: &str) {
    let backend = MockEndpoint::start().await;
    backend.respond_with(
        move |request| match request.arrived[0].labels.get(replica_label) {
            Some(replica) if replica == "b" => ScriptedResponse {
                body: "replicas did not match, rejecting sample: replica=b, elected=a\n",
                ..ScriptedResponse::status(202)
            },
            _ => ScriptedResponse {
                keeps: true,
                ..ScriptedResponse::status(200)
            },
        },
    );
    let directory = tempfile::tempdir().unwrap();
    let url = backend.url();
    let config = format!("{arguments}\nendpoint {{\nurl = \"{url}\"\n{endpoint}\n}}");
    let gateway = Gateway::start(directory.path(), &config).await;

    let scrape_all = |time| {
        [(replica_label, "b"), (replica_label, "a"), ("job", "other")].map(|label| {
            series(
                &[("__name__", "up"), ("cluster", "eu"), label],
                &[(1.0, time)],
            )
        })
    };
    for client in scrape_all(THEN) {
        gateway.send(&request(vec![client])).await;
    }
    gateway.send(&request(scrape_all(THEN + 1).into())).await;

    backend.until(4).await;
    assert_eq!(
        gateway.drained().await,
        [("deduplicated".to_owned(), 2)].into()
    );
    for request in backend.seen() {
        let first = &request.arrived[0].labels;
        assert!(request.arrived.iter().all(|sample| sample.labels == *first));
        assert!(!format!("{:?}", request.headers).contains("replica"));
    }
    gateway.stop().await;
}

#[tokio::test]
async fn replicas_never_share_a_request() {
    check_ha_tracker("__replica__", "", "").await;
}

#[tokio::test]
async fn custom_ha_labels_apply_after_external_labels() {
    let endpoint = "ha_cluster_label = \"site\"\nha_replica_label = \"pod\"";
    check_ha_tracker("pod", "external_labels = { site = \"x\" }", endpoint).await;
}
