//! Queues and records keep their encoding, their destination and their operator's settings.

use std::fs;

use super::{
    RELEASE_0_3_0, RELEASE_0_4_0, RELEASES_SINCE_0_3_0, delivery::check_delivery,
    kafka::restore_topics, node::UpgradedNode, recording::Recording,
};

/// The window of the recording, in which no hash expires.
const DEDUPLICATION: &str = "--storage.deduplication-window=876000h";

async fn start_queues(commit: &str) -> (Recording, UpgradedNode) {
    let recording = Recording::extract(commit, "queues.zip");
    let files = ["queues.alloy", "outputs.alloy"];
    let node = UpgradedNode::start(&recording, &files, &[DEDUPLICATION]).await;
    (recording, node)
}

#[tokio::test(flavor = "multi_thread")]
async fn compressed_records_local_tenants_and_capped_dead_letters_arrive_once() {
    for commit in RELEASES_SINCE_0_3_0 {
        let (recording, node) = start_queues(commit).await;
        check_delivery(&recording, &node).await;
        node.expect_exactly(&recording.expected().undelivered).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ha_replicas_arrive_in_separate_requests() {
    for commit in RELEASES_SINCE_0_3_0 {
        let (recording, node) = start_queues(commit).await;
        let mut samples = recording.expected().undelivered;
        samples.retain(|item| item.contains("replica_"));
        assert_eq!(samples.len(), 6);
        node.expect_items(&samples).await;

        for request in node.backend.requests() {
            let has = |replica: &str| request.iter().any(|item| item.contains(replica));
            assert!(!has("replica_a") || !has("replica_b"), "{request:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ledger_keeps_its_counts() {
    for commit in RELEASES_SINCE_0_3_0 {
        let (recording, node) = start_queues(commit).await;
        let rows: Vec<String> = recording.read_json("ledger.json");
        assert!(!rows.is_empty());
        for row in rows {
            node.expect_metric(&row).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_request_is_recognised() {
    for commit in RELEASES_SINCE_0_3_0 {
        let (recording, node) = start_queues(commit).await;
        assert_eq!(node.send(&recording, "repeated").await, 200);
        node.expect_metric("corten_wal_duplicate_requests_total 1")
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_and_orphaned_queues_wait_for_the_operator() {
    for commit in RELEASES_SINCE_0_3_0 {
        let recording = Recording::extract(commit, "paused.zip");
        let node = UpgradedNode::start(&recording, &["outputs.alloy"], &[]).await;

        let query = "component=loki.write.removed&to=loki.write.out%23main&confirm=true";
        node.post(&format!("/api/v0/queues/move?{query}")).await;
        node.expect_exactly(&[]).await;
        // This fails unless the destination is paused.
        node.post("/api/v0/queues/resume?component=loki.write.out")
            .await;
        node.expect_exactly(&recording.expected().undelivered).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn backlog_of_a_previous_account_waits_for_the_operator() {
    let recording = Recording::extract(RELEASE_0_4_0, "accounts.zip");
    let node = UpgradedNode::start(&recording, &["accounts.alloy"], &[]).await;
    let mut current = recording.expected().undelivered;
    current.retain(|item| !item.contains("aside"));
    node.expect_exactly(&current).await;

    let query = "component=loki.write.out%23main~previous-1&to=loki.write.out%23main&confirm=true";
    node.post(&format!("/api/v0/queues/move?{query}")).await;
    node.expect_exactly(&recording.expected().undelivered).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backlog_in_rocksdb_arrives_once() {
    for commit in RELEASES_SINCE_0_3_0 {
        let recording = Recording::extract(commit, "checkpoint.zip");
        let node =
            UpgradedNode::start(&recording, &["checkpoint.alloy", "outputs.alloy"], &[]).await;
        node.expect_exactly(&recording.expected().undelivered).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn edited_endpoints_keep_their_queues_and_relabel_once() {
    for commit in RELEASES_SINCE_0_3_0 {
        let recording = Recording::extract(commit, "endpoints.zip");
        let node = UpgradedNode::start(&recording, &["endpoints.alloy"], &[]).await;
        node.expect_exactly(&recording.expected().undelivered).await;
    }
}

/// Starts on the recorded endpoints with a new URL, and with one more edit.
async fn start_edited(commit: &str, old: &str, new: &str) -> (Recording, UpgradedNode) {
    let recording = Recording::extract(commit, "endpoints.zip");
    let text = recording.configuration(&["endpoints.alloy"]);
    assert!(text.contains(old));
    let file = recording.directory().join("edited.alloy");
    fs::write(&file, text.replace(old, new)).unwrap();
    let node = UpgradedNode::start(&recording, &[file.to_str().unwrap()], &[]).await;
    (recording, node)
}

#[tokio::test(flavor = "multi_thread")]
async fn edited_rule_does_not_delete_the_backlog() {
    // Later releases record the endpoint, so the new URL is a takeover, to which the rule applies.
    let (recording, node) = start_edited(RELEASE_0_3_0, ".*east.*", ".*east/.*").await;
    node.expect_exactly(&recording.expected().undelivered).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backlog_does_not_follow_a_new_url_and_tenant() {
    for commit in RELEASES_SINCE_0_3_0 {
        let with_tenant = "?east\"\nheaders = {\"X-Scope-OrgID\" = \"other\"}";
        let (recording, node) = start_edited(commit, "?east\"", with_tenant).await;
        test_support::eventually(async || node.log().contains("east~previous-1")).await;
        let mut west = recording.expected().undelivered;
        west.retain(|item| item.contains("west"));
        node.expect_exactly(&west).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn edited_endpoints_keep_their_topics_on_an_empty_disk() {
    for commit in RELEASES_SINCE_0_3_0 {
        let recording = Recording::extract(commit, "kafka_endpoints.zip");
        fs::remove_dir_all(recording.directory().join("data")).unwrap();
        check_kafka_endpoints(&recording).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn local_copies_of_kafka_messages_cause_no_duplicates() {
    for commit in RELEASES_SINCE_0_3_0 {
        check_kafka_endpoints(&Recording::extract(commit, "kafka_endpoints.zip")).await;
    }
}

async fn check_kafka_endpoints(recording: &Recording) {
    let cluster = restore_topics(recording).await;
    let broker = cluster.bootstrap_servers();
    let files = ["endpoints.alloy", "kafka_log.alloy"];
    let node = UpgradedNode::start_with(recording, &files, &[], &[("BROKER", &broker)]).await;
    node.expect_exactly(&recording.expected().undelivered).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn outbox_is_written_to_kafka_and_delivered() {
    let recording = Recording::extract(RELEASE_0_4_0, "outbox.zip");
    let cluster = restore_topics(&recording).await;
    let broker = cluster.bootstrap_servers();
    let files = ["outbox.alloy", "outputs.alloy", "kafka_log.alloy"];
    let node = UpgradedNode::start_with(&recording, &files, &[], &[("BROKER", &broker)]).await;
    node.expect_exactly(&recording.expected().undelivered).await;
    let has_moved = async || node.get("/metrics").await.contains(r#"reason="moved""#);
    test_support::eventually(has_moved).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn converted_client_keeps_its_label_and_backlog() {
    for commit in RELEASES_SINCE_0_3_0 {
        let recording = Recording::extract(commit, "labels.zip");
        let flags = [
            "--config.format=promtail",
            "--config.extra-args=-config.expand-env",
        ];
        let node = UpgradedNode::start(&recording, &["promtail.yaml"], &flags).await;
        node.expect_exactly(&recording.expected().undelivered).await;
    }
}
