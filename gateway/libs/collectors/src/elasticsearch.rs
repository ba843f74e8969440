//! Collects Elasticsearch and OpenSearch metrics, named as in `elasticsearch_exporter`.

mod cluster;
mod cluster_info;
mod indices;
mod nodes;
mod rows;
mod snapshots;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use parking_lot::Mutex;
use percent_encoding::utf8_percent_encode;
use protos::prometheus::exposition::Exposition;
use serde_json::Value;
use tokio::time::timeout;

use crate::{
    log_once::LogOnce,
    page::ExpositionWriter,
    web::{HttpTransport, PATH, RequestError},
};
use cluster_info::ClusterInfo;
use indices::{Aliases, IndexStats};

/// Selects the metrics to collect in addition to cluster health and node statistics.
#[derive(Clone, Debug, Default)]
pub struct ElasticsearchOptions {
    /// The node to collect statistics from. `None` means all.
    pub node: Option<String>,
    /// Statistics of each index.
    pub indices: bool,
    /// Statistics of each shard. Implies `indices`.
    pub shards: bool,
    /// Index aliases. Requires `indices` or `shards`.
    pub aliases: bool,
    /// Settings of each index.
    pub index_settings: bool,
    /// Settings of the cluster.
    pub cluster_settings: bool,
    /// Snapshots by repository.
    pub snapshots: bool,
    /// Snapshot lifecycle management policies.
    pub snapshot_policies: bool,
    /// Data streams.
    pub data_streams: bool,
    /// Interval between requests for the cluster name and version. 0 means once.
    pub about_interval: Duration,
    /// Timeout for each group of metrics.
    pub timeout: Duration,
}

/// The Elasticsearch collector.
#[derive(Debug)]
pub struct ElasticsearchCollector {
    web: HttpTransport,
    /// The server's URL, without credentials.
    url: String,
    options: ElasticsearchOptions,
    cluster_info: Mutex<ClusterInfo>,
    counters: Mutex<BTreeMap<&'static str, ScrapeCounters>>,
    error_log: LogOnce,
}

/// Request counters for one group of metrics.
#[derive(Clone, Copy, Debug, Default)]
struct ScrapeCounters {
    requests: f64,
    unreadable: f64,
}

impl ElasticsearchCollector {
    /// Creates the collector.
    pub fn new(web: HttpTransport, url: String, options: ElasticsearchOptions) -> Self {
        Self {
            web,
            url,
            options,
            cluster_info: Mutex::default(),
            counters: Mutex::default(),
            error_log: LogOnce::default(),
        }
    }

    /// Sends all requests concurrently, and writes the results of those that succeed.
    pub async fn collect(&self, exposition: &mut Exposition) {
        let options = &self.options;
        let web = &self.web;
        let nodes_path = match &options.node {
            None => "/_nodes/stats".to_owned(),
            Some(node) => format!("/_nodes/{}/stats", utf8_percent_encode(node, PATH)),
        };
        let has_indices = options.indices || options.shards;
        let settings = "/_cluster/settings?include_defaults=true";
        let (
            cluster_info,
            health,
            nodes,
            indices,
            snapshots,
            policies,
            settings,
            index_settings,
            streams,
        ) = tokio::join!(
            self.cluster_info(),
            self.fetch_if_enabled(true, web.json::<Value>("/_cluster/health")),
            self.fetch_if_enabled(true, web.json::<Value>(&nodes_path)),
            self.fetch_if_enabled(has_indices, self.indices()),
            self.fetch_if_enabled(options.snapshots, self.snapshots()),
            self.fetch_if_enabled(options.snapshot_policies, self.policies()),
            self.fetch_if_enabled(options.cluster_settings, web.json::<Value>(settings)),
            self.fetch_if_enabled(
                options.index_settings,
                web.json::<BTreeMap<String, Value>>("/_all/_settings")
            ),
            self.fetch_if_enabled(
                options.data_streams,
                web.json::<Value>("/_data_stream/*/_stats")
            ),
        );

        let page = &mut ExpositionWriter::new(exposition);
        cluster_info.write(&self.url, page);
        if let Some(response) = self.write_scrape_status("cluster_health", health, page) {
            cluster::write_health(&response, page);
        }
        if let Some(response) = self.write_scrape_status("node_stats", nodes, page) {
            nodes::write_nodes(&response, page);
        }
        if let Some((indices, aliases)) = self.write_scrape_status("index_stats", indices, page) {
            indices.write(cluster_info.cluster(), page);
            indices::write_aliases(&aliases, cluster_info.cluster(), page);
        }
        for (repository, response) in self
            .write_scrape_status("snapshot_stats", snapshots, page)
            .into_iter()
            .flatten()
        {
            snapshots::write_snapshots(&repository, &response, page);
        }
        if let Some((status, stats)) = self.write_scrape_status("slm_stats", policies, page) {
            snapshots::write_policies(&status, &stats, page);
        }
        if options.cluster_settings {
            let response = self.write_scrape_status("clustersettings_stats", settings, page);
            cluster::write_settings(response.as_ref(), page);
        }
        if options.index_settings {
            let response = self.write_scrape_status("indices_settings_stats", index_settings, page);
            cluster::write_index_settings(response.as_ref(), page);
        }
        if let Some(response) = self.write_scrape_status("data_stream_stats", streams, page) {
            cluster::write_streams(&response, page);
        }
    }

    /// Runs a request with the timeout, if it is enabled.
    async fn fetch_if_enabled<T>(
        &self,
        is_wanted: bool,
        part: impl Future<Output = Result<T, RequestError>>,
    ) -> Option<Result<T, RequestError>> {
        if !is_wanted {
            return None;
        }
        let limit = self.options.timeout;
        let response = timeout(limit, part).await;
        Some(response.unwrap_or(Err(RequestError::Timeout(limit))))
    }

    async fn indices(&self) -> Result<(IndexStats, Aliases), RequestError> {
        let level = if self.options.shards {
            "&level=shards"
        } else {
            ""
        };
        let stats = format!("/_all/_stats?ignore_unavailable=true{level}");
        let aliases = async {
            if self.options.aliases {
                self.web.json("/_alias").await
            } else {
                Ok(Aliases::new())
            }
        };
        tokio::try_join!(self.web.json(&stats), aliases)
    }

    /// Fetches the snapshots of each repository, skipping those that fail.
    async fn snapshots(&self) -> Result<Vec<(String, Value)>, RequestError> {
        let repositories: BTreeMap<String, Value> = self.web.json("/_snapshot").await?;
        let requests = repositories.into_keys().map(async |repository| {
            let name = utf8_percent_encode(&repository, PATH);
            let path = format!("/_snapshot/{name}/_all");
            let response = self.web.json(&path).await;
            let part = format!("snapshot repository {repository} at {}", self.url);
            self.error_log.failed(&part, response.as_ref().err());
            Some((repository, response.ok()?))
        });
        Ok(join_all(requests).await.into_iter().flatten().collect())
    }

    async fn policies(&self) -> Result<(Value, Value), RequestError> {
        let web = &self.web;
        tokio::try_join!(web.json("/_slm/status"), web.json("/_slm/stats"))
    }

    /// Writes the status metrics of a group, and returns its response.
    fn write_scrape_status<T>(
        &self,
        part: &'static str,
        response: Option<Result<T, RequestError>>,
        page: &mut ExpositionWriter,
    ) -> Option<T> {
        let response = response?;
        self.error_log.failed(
            &format!("Elasticsearch at {} ({part})", self.url),
            response.as_ref().err(),
        );

        let counters = {
            let mut all = self.counters.lock();
            let counters = all.entry(part).or_default();
            counters.requests += 1.0;
            if let Err(RequestError::Decode { .. }) = response {
                counters.unreadable += 1.0;
            }
            *counters
        };

        let name = |suffix: &str| format!("elasticsearch_{part}_{suffix}");
        let is_up = f64::from(u8::from(response.is_ok()));
        page.gauge(
            &name("up"),
            "Whether the last request succeeded.",
            &[],
            is_up,
        );
        let help = "Number of requests sent.";
        page.counter(&name("total_scrapes"), help, &[], counters.requests);
        let help = "Number of responses that could not be parsed.";
        page.counter(&name("json_parse_failures"), help, &[], counters.unreadable);
        response.ok()
    }

    /// Returns the cluster information, refreshing it if it is due.
    async fn cluster_info(&self) -> ClusterInfo {
        let cached = {
            let cluster_info = self.cluster_info.lock();
            cluster_info.clone()
        };
        if !cached.is_due(self.options.about_interval) {
            return cached;
        }
        let response = self
            .fetch_if_enabled(true, self.web.json::<Value>("/"))
            .await;
        let mut cluster_info = self.cluster_info.lock();
        cluster_info.update(response.and_then(Result::ok));
        cluster_info.clone()
    }
}
