//! Options of `corten replay`.

use std::path::PathBuf;

use clap::Args;
use jiff::Timestamp;

/// Examples and exit codes of `replay`, for its help and reference page.
const HELP: &str = "\
After a restart, Prometheus and Alloy do not send the samples that were still unsent in their WAL. Their metric \
prometheus_remote_storage_queue_highest_sent_timestamp_seconds shows how far they got. Stop them and replay the \
rest before newer samples of the same series are written, because most backends reject out-of-order samples:

    corten replay /var/lib/alloy/data/prometheus.remote_write.default/wal --since=1767312000 \\
        --label=cluster=eu http://mimir:9009/api/v1/push

The WAL holds series as they were scraped, so pass any external_labels with --label. write_relabel_configs are \
not applied. The WAL is not modified.

Exits 0 if the backend accepted all samples, and 1 if it rejected any.";

/// `corten replay`
#[derive(Debug, Args)]
#[command(after_long_help = HELP)]
pub struct ReplayOptions {
    /// The `wal` directory of Prometheus, a Prometheus agent or Alloy's prometheus.remote_write, or
    /// its parent directory
    pub folder: PathBuf,

    /// Remote write URL. It may include a username and password
    pub url: String,

    /// Skip samples up to this time, given as Unix seconds or as 2026-01-02T15:04:05Z
    #[arg(long, value_name = "TIME", value_parser = time)]
    pub since: Option<Timestamp>,

    /// External label to add to series that lack it, such as cluster=eu. The WAL does not store
    /// external_labels. Can be repeated
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = label)]
    pub labels: Vec<(String, String)>,

    /// Tenant to send in X-Scope-OrgID
    #[arg(long, value_name = "TENANT")]
    pub tenant: Option<String>,

    #[command(flatten)]
    pub connection: super::ConnectionOptions,
}

fn label(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').unwrap_or_default();
    if name.is_empty() || value.is_empty() {
        Err("expected NAME=VALUE, such as cluster=eu".to_owned())
    } else {
        Ok((name.to_owned(), value.to_owned()))
    }
}

fn time(text: &str) -> Result<Timestamp, String> {
    let seconds = text.parse::<f64>().ok();
    let found = match seconds {
        Some(seconds) => Timestamp::from_millisecond((seconds * 1000.0) as i64),
        None => text.parse(),
    };
    found.map_err(|_| "expected a time such as 1767312000 or 2026-01-02T15:04:05Z".to_owned())
}
