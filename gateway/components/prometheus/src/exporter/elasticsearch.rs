//! Shows the metrics of Elasticsearch or OpenSearch, as `elasticsearch_exporter` does: the cluster's health, its nodes,
//! and on demand its indices, shards, snapshots and settings.
//!
//! ```alloy
//! prometheus.exporter.elasticsearch "search" {
//!     address = "http://localhost:9200"
//!     all     = true
//!     indices = true
//! }
//!
//! prometheus.scrape "search" {
//!     targets    = prometheus.exporter.elasticsearch.search.targets
//!     forward_to = [prometheus.remote_write.mimir.receiver]
//! }
//!
//! prometheus.remote_write "mimir" {
//!     endpoint {
//!         url = "http://127.0.0.1:9009/api/v1/push"
//!     }
//! }
//! ```
//!
//! The user needs the cluster's privilege `monitor`, for indices `monitor` on all of them, and for snapshots
//! `cluster:admin/snapshot/status` and `cluster:admin/repository/get`. Each part has a metric of its own that is 0
//! while it is not answered: `elasticsearch_cluster_health_up`, `elasticsearch_node_stats_up` and so on.

use std::time::Duration;

use collectors::elasticsearch::{Elasticsearch, Options};
use common::blocks::http_client::{BasicAuth, HttpClientArguments, TlsConfig};
use engine::{graph::ComponentContext, telemetry::Query};
use protos::prometheus::exposition::Exposition;

use super::{
    MetricsSource, pair,
    web::{instance, web},
};

/// Bytes of an answer: an index takes ten thousand with its shards, and large clusters have as many of them.
const ANSWER_BYTES: usize = 256 << 20;

/// Which cluster is asked, and for what.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// A node of the cluster.
    #[attr(default = "http://localhost:9200")]
    address: String,
    /// How long each part may take. It should be less than the scrape's timeout, so that a part that is too slow is
    /// missing by itself.
    #[attr(default = "5s")]
    timeout: Duration,
    /// Whether all nodes are shown, and not only `node`.
    #[attr(default = false)]
    all: bool,
    /// The node that is shown; `_local` is the one that is asked.
    #[attr(default = "_local")]
    node: String,
    /// Whether statistics of each index are shown.
    #[attr(default = false)]
    indices: bool,
    /// Whether settings of each index are shown.
    #[attr(default = false)]
    indices_settings: bool,
    /// Whether settings of the cluster are shown.
    #[attr(default = false)]
    cluster_settings: bool,
    /// Whether statistics of each shard are shown, and so of each index.
    #[attr(default = false)]
    shards: bool,
    /// Whether the aliases of indices are shown, with `indices` or `shards`.
    #[attr(default = true)]
    aliases: bool,
    /// Whether snapshots are shown.
    #[attr(default = false)]
    snapshots: bool,
    /// How often the cluster is asked for its name and version.
    #[attr(default = "5m")]
    clusterinfo_interval: Duration,
    /// Path of a file with the authorities that may vouch for the server; the system's if none is set.
    #[attr(file, default)]
    ca: String,
    /// Path of the key of `client_cert`.
    #[attr(file, default)]
    client_private_key: String,
    /// Path of the certificate shown to the server.
    #[attr(file, default)]
    client_cert: String,
    /// Whether any server is believed to be the right one: whoever is on the way can then read and change what is
    /// sent.
    #[attr(default = false)]
    ssl_skip_verify: bool,
    /// Whether data streams are shown.
    #[attr(default = false)]
    data_stream: bool,
    /// Whether the policies by which snapshots are made are shown. OpenSearch has none.
    #[attr(default = false)]
    slm: bool,
    /// Name and password.
    #[block]
    basic_auth: Option<BasicAuth>,
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        let at = self.client().at(&self.address);
        at.map(drop).map_err(|why| ("address", why))
    }

    fn warnings(&self) -> Option<(&'static str, &'static str)> {
        match (&*self.client_cert, &*self.client_private_key) {
            ("", "") => None,
            (_, "") => Some(("client_cert", "has no effect without client_private_key")),
            ("", _) => Some(("client_private_key", "has no effect without client_cert")),
            _ => None,
        }
    }

    fn client(&self) -> HttpClientArguments {
        let (cert_file, key_file) = pair(&self.client_cert, &self.client_private_key);
        HttpClientArguments {
            basic_auth: self.basic_auth.clone(),
            proxy_from_environment: true,
            tls_config: Some(TlsConfig {
                ca_file: self.ca.clone(),
                cert_file,
                key_file,
                insecure_skip_verify: self.ssl_skip_verify,
                ..TlsConfig::default()
            })
            .filter(|tls| *tls != TlsConfig::default()),
            ..HttpClientArguments::default()
        }
    }
}

/// A cluster.
#[derive(Debug)]
pub struct Cluster {
    instance: String,
    server: Elasticsearch,
}

impl MetricsSource for Cluster {
    type Arguments = Arguments;

    const JOB: &'static str = "elasticsearch";

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, String> {
        let (url, client) = arguments.client().at(&arguments.address)?;
        let web = web(&url, &client, arguments.timeout, ANSWER_BYTES)?;
        let options = Options {
            node: Some(arguments.node).filter(|_| !arguments.all),
            indices: arguments.indices,
            shards: arguments.shards,
            aliases: arguments.aliases,
            index_settings: arguments.indices_settings,
            cluster_settings: arguments.cluster_settings,
            snapshots: arguments.snapshots,
            snapshot_policies: arguments.slm,
            data_streams: arguments.data_stream,
            about_interval: arguments.clusterinfo_interval,
            timeout: arguments.timeout,
        };
        let mut shown = url.to_string();
        if !arguments.address.ends_with('/') && shown.ends_with('/') {
            shown.pop();
        }
        Ok(Self {
            instance: instance(&url),
            server: Elasticsearch::new(web, shown, options),
        })
    }

    fn instance(&self) -> String {
        self.instance.clone()
    }

    async fn collect(&self, _: &Query, page: &mut Exposition) -> Result<(), String> {
        self.server.collect(page).await;
        Ok(())
    }
}
