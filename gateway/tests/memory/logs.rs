//! Many log files that catch up at once.

use std::{fs, path::Path};

use test_support::{Gateway, wait_until};

use crate::{
    harness::{budget_mib, peak_mib, start_gateway},
    inputs::gzip,
    pipelines::{LOKI, forwarding, to_otlp},
};

/// Writes files with `lines` lines of `width` bytes, and returns the number of all lines.
fn write_files(directory: &Path, prefix: &str, files: u64, lines: usize, width: usize) -> usize {
    for id in 0..files {
        let line = format!("{prefix}{id} {}\n", "x".repeat(width));
        fs::write(
            directory.join(format!("{prefix}{id}x.log")),
            line.repeat(lines),
        )
        .unwrap();
    }
    files as usize * lines
}

fn file_arguments(directory: &Path, pattern: &str) -> String {
    let path = directory.join(pattern);
    format!(
        "targets = [{{__path__ = {path:?}}}]\nfile_match {{\nenabled = true\nsync_period = \"100ms\"\n}}\n"
    )
}

/// Waits for as long as the number of delivered lines grows.
async fn assert_delivered(gateway: &Gateway, expected: usize) {
    let count = async || -> usize {
        let (_, page) = gateway.get("/metrics").await.unwrap();
        let series = page
            .lines()
            .filter(|line| line.contains(".out") && line.contains("\"delivered\""));
        series
            .filter_map(|line| line.rsplit_once(' ')?.1.parse().ok())
            .max()
            .unwrap_or(0)
    };
    let mut delivered = 0;
    while delivered < expected && wait_until(async || count().await > delivered).await {
        delivered = count().await;
    }
    assert_eq!(delivered, expected, "{}", gateway.log());
}

async fn assert_read_within_bound(pipeline: &str, lines: usize) {
    let directory = tempfile::tempdir().unwrap();
    let gateway = start_gateway(directory.path(), pipeline, &[]).await;
    assert_delivered(&gateway, lines).await;
    let peak = peak_mib(&gateway);
    assert!(peak <= 2 * budget_mib(), "{peak} MiB");
}

#[tokio::test]
async fn files_with_lines_of_all_lengths() {
    let files = tempfile::tempdir().unwrap();
    let lines = write_files(files.path(), "usual", 130, 300, 2000)
        + write_files(files.path(), "long", 30, 2, 500_000)
        + write_files(files.path(), "short", 10, 5000, 1);
    let arguments = file_arguments(files.path(), "*");
    assert_read_within_bound(&forwarding("loki.source.file", &arguments, LOKI), lines).await;
}

#[tokio::test]
async fn archives() {
    let files = tempfile::tempdir().unwrap();
    for id in 0..40 {
        let archive = gzip(format!("{id:<2000}\n").repeat(200).as_bytes());
        fs::write(files.path().join(format!("{id}x.gz")), archive).unwrap();
    }
    let arguments =
        file_arguments(files.path(), "*") + "decompression {\nenabled = true\nformat = \"gz\"\n}";
    assert_read_within_bound(&forwarding("loki.source.file", &arguments, LOKI), 40 * 200).await;
}

#[tokio::test]
async fn blocked_pipeline_does_not_stop_another() {
    let files = tempfile::tempdir().unwrap();
    // Twice as many files as can reserve a large read.
    let blocked = budget_mib() / 4;
    write_files(files.path(), "blocked", blocked, 300, 1000);
    let source = |pattern, next| {
        forwarding(
            "loki.source.file",
            &file_arguments(files.path(), pattern),
            next,
        )
    };
    let stages = "stage.limit {\nrate = 0.001\nburst = 1\n}\nstage.drop { expression = \"x\" }";
    let pipeline = source("blocked*", "loki.process.test.receiver")
        .replace("\"test\"", "\"blocked\"")
        + &forwarding("loki.process", stages, LOKI)
        + &source("{usual,long}*", LOKI);
    let directory = tempfile::tempdir().unwrap();
    let gateway = start_gateway(directory.path(), &pipeline, &[]).await;
    gateway.until("/metrics", "blocked0x.log").await.unwrap();

    let lines = write_files(files.path(), "usual", 3, 300, 1000)
        + write_files(files.path(), "long", 3, 2, 500_000);
    assert_delivered(&gateway, lines).await;
}

#[tokio::test]
#[ignore = "long"]
async fn filelog_files() {
    let files = tempfile::tempdir().unwrap();
    let lines = write_files(files.path(), "usual", 300, 2000, 300);
    let pattern = files.path().join("*");
    let arguments = format!("include = [{pattern:?}]\nstart_at = \"beginning\"");
    assert_read_within_bound(
        &to_otlp("otelcol.receiver.filelog", &arguments, "logs"),
        lines,
    )
    .await;
}
