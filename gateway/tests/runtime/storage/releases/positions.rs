//! Sources resume at their stored positions, without a gap or a duplicate.

use std::env;

use super::{
    EXPERIMENTAL, RELEASES_SINCE_0_3_0, kafka::restore_topics, mock_api::serve_responses,
    node::UpgradedNode, recording::Recording,
};

#[tokio::test(flavor = "multi_thread")]
async fn agent_of_de656648_resumes_its_files_and_cached_configuration() {
    check_agent("de656648").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_of_99e5d7c05_resumes_its_files_and_cached_configuration() {
    check_agent("99e5d7c05").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_of_c750e4edb_resumes_its_files_and_cached_configuration() {
    check_agent("c750e4edb").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_of_de319575e_resumes_its_files_and_cached_configuration() {
    check_agent("de319575e").await;
}

async fn check_agent(commit: &str) {
    let recording = Recording::extract(commit, "agent.zip");
    let node = UpgradedNode::start(&recording, &["agent.alloy"], &[EXPERIMENTAL]).await;
    node.expect_exactly(&recording.expected().undelivered).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn archives_held_lines_and_foreach_items_resume() {
    for commit in RELEASES_SINCE_0_3_0 {
        let recording = Recording::extract(commit, "files.zip");
        let files = ["files.alloy", "outputs.alloy"];
        let node = UpgradedNode::start(&recording, &files, &[EXPERIMENTAL]).await;
        node.expect_exactly(&recording.expected().undelivered).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cached_modules_load_and_resume_their_files() {
    for commit in RELEASES_SINCE_0_3_0 {
        let recording = Recording::extract(commit, "modules.zip");
        let node = UpgradedNode::start(&recording, &["modules.alloy", "outputs.alloy"], &[]).await;
        node.expect_exactly(&recording.expected().undelivered).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn kafka_source_resumes_after_the_commit_of_its_group() {
    for commit in RELEASES_SINCE_0_3_0 {
        let recording = Recording::extract(commit, "consumer.zip");
        let cluster = restore_topics(&recording).await;
        let broker = cluster.bootstrap_servers();
        let files = ["consumer.alloy", "outputs.alloy"];
        let node = UpgradedNode::start_with(&recording, &files, &[], &[("BROKER", &broker)]).await;
        node.expect_exactly(&recording.expected().undelivered).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn docker_kubernetes_journal_cloudflare_and_aws_sources_resume() {
    for commit in RELEASES_SINCE_0_3_0 {
        let recording = Recording::extract(commit, "sources.zip");
        let api = serve_responses(&recording).await;
        // The archive has a mock of `journalctl`.
        let path = format!("journal:{}", env::var("PATH").unwrap());
        let environment = [
            ("API", api.as_str()),
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_EC2_METADATA_DISABLED", "true"),
            ("AWS_ENDPOINT_URL_CLOUDWATCH_LOGS", &api),
            ("AWS_ENDPOINT_URL_STS", &api),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
            ("PATH", &path),
        ];
        let files = ["sources.alloy", "outputs.alloy"];
        let node =
            UpgradedNode::start_with(&recording, &files, &[EXPERIMENTAL], &environment).await;
        node.expect_exactly(&recording.expected().undelivered).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn import_of_a_collector_queue_resumes() {
    for commit in RELEASES_SINCE_0_3_0 {
        let recording = Recording::extract(commit, "import.zip");
        let node = UpgradedNode::start(&recording, &["import.alloy"], &[EXPERIMENTAL]).await;
        node.expect_exactly(&recording.expected().undelivered).await;
    }
}
