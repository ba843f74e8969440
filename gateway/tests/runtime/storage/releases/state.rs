//! Cluster members, stateful components and tenants continue from their stored state.

use std::{collections::BTreeSet, fs};

use serde_json::Value;

use super::{
    EXPERIMENTAL, RELEASE_0_4_0, RELEASES_SINCE_0_3_0, node::UpgradedNode, recording::Recording,
};

#[tokio::test(flavor = "multi_thread")]
async fn member_of_de656648_remembers_its_cluster() {
    check_members("de656648").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn member_of_99e5d7c05_remembers_its_cluster() {
    check_members("99e5d7c05").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn member_of_c750e4edb_remembers_its_cluster() {
    check_members("c750e4edb").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn member_of_de319575e_remembers_its_cluster() {
    check_members("de319575e").await;
}

async fn check_members(commit: &str) {
    let recording = Recording::extract(commit, "members.zip");
    let flags = recording.cluster_flags();
    let flags = flags.each_ref().map(String::as_str);
    let node = UpgradedNode::start(&recording, &["config.alloy"], &flags).await;

    for row in [
        r#"corten_cluster_missing_peers{cluster_name=""} 2"#,
        r#"corten_cluster_no_quorum{cluster_name=""} 1"#,
    ] {
        node.expect_metric(row).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tail_sampler_decides_queued_traces_and_keeps_its_decisions() {
    for commit in RELEASES_SINCE_0_3_0 {
        let recording = Recording::extract(commit, "sampler.zip");
        let node = UpgradedNode::start(&recording, &["sampler.alloy", "outputs.alloy"], &[]).await;
        assert_eq!(node.send(&recording, "late span").await, 200);
        node.expect_exactly(&recording.expected().undelivered).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tail_sampler_decides_spans_that_waited_for_their_owner() {
    for commit in RELEASES_SINCE_0_3_0 {
        let recording = Recording::extract(commit, "outgoing.zip");
        let node = UpgradedNode::start(&recording, &["sampler.alloy", "outputs.alloy"], &[]).await;
        node.expect_exactly(&recording.expected().undelivered).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn spans_and_logs_in_wal_format_3_keep_their_processors() {
    let recording = Recording::extract(RELEASE_0_4_0, "revisions.zip");
    let format = fs::read_to_string(recording.directory().join("data/format")).unwrap();
    assert!(format.contains('3'), "{format}");
    let files = ["revisions.alloy", "outputs.alloy"];
    let node = UpgradedNode::start(&recording, &files, &[EXPERIMENTAL]).await;
    node.expect_exactly(&recording.expected().undelivered).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stateful_components_count_their_input_once_and_keep_their_baselines() {
    for commit in RELEASES_SINCE_0_3_0 {
        let recording = Recording::extract(commit, "stateful.zip");
        let files = ["stateful.alloy", "outputs.alloy"];
        let node = UpgradedNode::start(&recording, &files, &[EXPERIMENTAL]).await;
        assert_eq!(node.send(&recording, "next total").await, 200);
        let expected = recording.expected().undelivered;
        node.expect_items(&expected).await;

        // An item's number is its value. Counters start at 0, and each flush repeats them.
        let mut arrived = node.backend.items();
        arrived.retain(|item| item != "aggregated/write-total/0");
        assert_eq!(
            BTreeSet::from_iter(&arrived),
            BTreeSet::from_iter(&expected)
        );
        for name in ["stateful/delta/7", "stateful/latest/2", "stateful/joined/0"] {
            let count = arrived.iter().filter(|item| *item == name).count();
            assert_eq!(count, 1, "{name}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tenants_keep_their_usage_overrides_and_signing_keys() {
    for commit in RELEASES_SINCE_0_3_0 {
        let recording = Recording::extract(commit, "tenants.zip");
        let node = UpgradedNode::start(&recording, &["tenants.alloy", "outputs.alloy"], &[]).await;

        let recorded: Value = recording.read_json("usage.json");
        let usage: Value = serde_json::from_str(&node.get("/api/v0/tenants").await).unwrap();
        for count in ["items", "bytes"] {
            let pointer = format!("/tenants/limited/logs/{count}");
            let expected = recorded.pointer(&pointer).unwrap();
            assert_eq!(usage.pointer(&pointer), Some(expected), "{usage}");
        }

        // The issuer is down, and the file with the limit of one stream is invalid.
        assert_eq!(node.send(&recording, "first stream").await, 204);
        assert_eq!(node.send(&recording, "second stream").await, 400);
        node.expect_exactly(&recording.expected().undelivered).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn usage_includes_that_of_a_decommissioned_member() {
    for commit in RELEASES_SINCE_0_3_0 {
        let recording = Recording::extract(commit, "wal.zip");
        let node = UpgradedNode::start(&recording, &["config.alloy"], &[]).await;
        let usage: Value = serde_json::from_str(&node.get("/api/v0/tenants").await).unwrap();
        // Each of the two members accepted two lines.
        assert_eq!(usage["tenants"]["moved"]["logs"]["items"], 4, "{usage}");
    }
}
