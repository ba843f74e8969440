//! The backlog of every protocol arrives, in every state of delivery.

use std::collections::BTreeSet;

use super::{kafka::restore_topics, node::UpgradedNode, recording::Recording};

#[tokio::test(flavor = "multi_thread")]
async fn wal_of_bbe24c16_is_delivered_by_a_single_node() {
    check_single_node("bbe24c16").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wal_of_bbe24c16_is_delivered_by_a_cluster_member() {
    check_cluster_member("bbe24c16").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kafka_messages_of_bbe24c16_are_delivered() {
    check_kafka("bbe24c16").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wal_of_de656648_is_delivered_by_a_single_node() {
    check_single_node("de656648").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wal_of_de656648_is_delivered_by_a_cluster_member() {
    check_cluster_member("de656648").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kafka_messages_of_de656648_are_delivered() {
    check_kafka("de656648").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wal_of_99e5d7c05_is_delivered_by_a_single_node() {
    check_single_node("99e5d7c05").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wal_of_99e5d7c05_is_delivered_by_a_cluster_member() {
    check_cluster_member("99e5d7c05").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kafka_messages_of_99e5d7c05_are_delivered() {
    check_kafka("99e5d7c05").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wal_of_c750e4edb_is_delivered_by_a_single_node() {
    check_single_node("c750e4edb").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wal_of_c750e4edb_is_delivered_by_a_cluster_member() {
    check_cluster_member("c750e4edb").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kafka_messages_of_c750e4edb_are_delivered() {
    check_kafka("c750e4edb").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wal_of_de319575e_is_delivered_by_a_single_node() {
    check_single_node("de319575e").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wal_of_de319575e_is_delivered_by_a_cluster_member() {
    check_cluster_member("de319575e").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kafka_messages_of_de319575e_are_delivered() {
    check_kafka("de319575e").await;
}

async fn check_single_node(commit: &str) {
    let recording = Recording::extract(commit, "wal.zip");
    let node = UpgradedNode::start(&recording, &["config.alloy"], &[]).await;
    check_delivery(&recording, &node).await;
    assert_delivered_once(&recording, &node);
}

async fn check_cluster_member(commit: &str) {
    let recording = Recording::extract(commit, "wal.zip");
    let flags = recording.cluster_flags();
    let flags = flags.each_ref().map(String::as_str);
    let node = UpgradedNode::start(&recording, &["config.alloy"], &flags).await;
    check_delivery(&recording, &node).await;
    assert_delivered_once(&recording, &node);
}

async fn check_kafka(commit: &str) {
    let recording = Recording::extract(commit, "kafka.zip");
    let cluster = restore_topics(&recording).await;
    let broker = cluster.bootstrap_servers();
    let files = ["config.alloy", "kafka_log.alloy"];
    let node = UpgradedNode::start_with(&recording, &files, &[], &[("BROKER", &broker)]).await;
    check_delivery(&recording, &node).await;
    // The topics of these releases repeat remote write samples that the backend already had.
    if !matches!(commit, "bbe24c16" | "de656648") {
        assert_delivered_once(&recording, &node);
    }
}

/// Checks that the queues drain in order, and that the dead letters are listed and replayed.
pub(super) async fn check_delivery(recording: &Recording, node: &UpgradedNode) {
    let expected = recording.expected();
    let mut queued = expected.undelivered.clone();
    queued.retain(|item| {
        let mut letters = expected.dead_letters.iter();
        letters.all(|letter| !item.starts_with(&letter.tenant))
    });
    node.expect_items(&queued).await;
    node.expect_letters(&expected.dead_letters).await;

    node.post("/api/v0/dead-letters/replay?all=true").await;
    node.expect_items(&expected.undelivered).await;
    node.expect_letters(&BTreeSet::new()).await;
    node.backend.assert_series_in_order();
}

fn assert_delivered_once(recording: &Recording, node: &UpgradedNode) {
    // Requests that were in flight are repeated whole, and an aggregated counter starts at 0.
    let is_unique =
        |item: &String| !item.starts_with("interrupted/") && !item.starts_with("aggregated/");
    let sort_unique = |mut items: Vec<String>| {
        items.retain(is_unique);
        items.sort();
        items
    };
    assert_eq!(
        sort_unique(node.backend.items()),
        sort_unique(recording.expected().undelivered)
    );
}
