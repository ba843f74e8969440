//! The cluster name and version, from `/`.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::Value;
use tokio::time::Instant;

use super::rows::text_at;
use crate::page::ExpositionWriter;

/// The last response, and when it was requested.
#[derive(Clone, Debug, Default)]
pub(super) struct ClusterInfo {
    response: Option<Value>,
    requested_at: Option<Instant>,
    is_up: bool,
    /// Unix times of the last success and the last failure.
    succeeded: Option<f64>,
    failed: Option<f64>,
}

impl ClusterInfo {
    /// Whether a refresh is due: after `interval`, or immediately after a failure.
    pub(super) fn is_due(&self, interval: Duration) -> bool {
        let is_old =
            |requested_at: Instant| !interval.is_zero() && requested_at.elapsed() >= interval;
        !self.is_up || self.requested_at.is_none_or(is_old)
    }

    /// Records a response, or a failure if `None`.
    pub(super) fn update(&mut self, response: Option<Value>) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now = Some(now.unwrap_or_default().as_secs_f64().floor());
        self.requested_at = Some(Instant::now());
        self.is_up = response.is_some();
        match response {
            Some(response) => {
                self.response = Some(response);
                self.succeeded = now;
            }
            None => self.failed = now,
        }
    }

    /// The cluster's name.
    pub(super) fn cluster(&self) -> &str {
        let name = self
            .response
            .as_ref()
            .map(|it| text_at(it, &["cluster_name"]));
        name.unwrap_or("unknown_cluster")
    }

    pub(super) fn write(&self, url: &str, page: &mut ExpositionWriter) {
        let labels = [("url", url)];
        if let Some(response) = &self.response {
            let labels = [
                ("cluster", text_at(response, &["cluster_name"])),
                ("cluster_uuid", text_at(response, &["cluster_uuid"])),
                ("build_date", text_at(response, &["version", "build_date"])),
                ("build_hash", text_at(response, &["version", "build_hash"])),
                ("version", text_at(response, &["version", "number"])),
                (
                    "lucene_version",
                    text_at(response, &["version", "lucene_version"]),
                ),
            ];
            let help = "Cluster name and server version.";
            page.info("elasticsearch_clusterinfo_version_info", help, &labels);
        }

        let mut gauge = |name: &str, help: &str, value: Option<f64>| {
            if let Some(value) = value {
                let name = format!("elasticsearch_clusterinfo_{name}");
                page.gauge(&name, help, &labels, value);
            }
        };
        let is_up = f64::from(u8::from(self.is_up));
        gauge(
            "up",
            "Whether the last request for cluster information succeeded.",
            Some(is_up),
        );
        let help = "Unix time of the last successful request for cluster information.";
        gauge("last_retrieval_success_ts", help, self.succeeded);
        let help = "Unix time of the last failed request for cluster information.";
        gauge("last_retrieval_failure_ts", help, self.failed);
    }
}
