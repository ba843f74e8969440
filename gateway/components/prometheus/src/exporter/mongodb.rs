//! Shows the metrics of MongoDB, as `mongodb_exporter` does: what the server counts, its replica set, databases,
//! collections and indexes.
//!
//! ```alloy
//! prometheus.exporter.mongodb "shop" {
//!     mongodb_uri = "mongodb://corten:secret@127.0.0.1:27017/?authSource=admin"
//! }
//!
//! prometheus.scrape "shop" {
//!     targets    = prometheus.exporter.mongodb.shop.targets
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
//! The user needs the role `clusterMonitor`, and `read` on `local` for the age of the replication's log:
//!
//! ```text
//! db.getSiblingDB("admin").createUser({
//!     user: "corten", pwd: "...",
//!     roles: [{role: "clusterMonitor", db: "admin"}, {role: "read", db: "local"}],
//! })
//! ```
//!
//! `mongodb_up` is 0 while the server does not answer. What is not told within eight seconds is missing, collections
//! first. One connection is kept from scrape to scrape.

use std::time::Duration;

use collectors::mongodb::{Address, MongoDb, Options};
use common::blocks::http_client::TlsConfig;
use engine::{graph::ComponentContext, telemetry::Query};
use protos::prometheus::exposition::Exposition;
use syntax::Secret;

use super::{MetricsSource, dial::dialer};

/// How long a look may take: less than a scrape usually has.
const LIMIT: Duration = Duration::from_secs(8);

/// Which server is asked, and for what.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// The server, `mongodb://user:password@host:27017/`, or `mongodb+srv://` with a name from the DNS.
    #[attr]
    mongodb_uri: Secret,
    /// Whether metrics have the names of the exporter's first version, too.
    #[attr(default = true)]
    compatible_mode: bool,
    /// Whether all of the following is shown, but for `enable_profile`.
    #[attr(default = true)]
    collect_all: bool,
    /// Whether the server that is named is shown, and not the primary of its set.
    #[attr(default = false)]
    direct_connect: bool,
    /// Whether collections are looked for, which `enable_coll_stats` and `enable_index_stats` need.
    #[attr(default = false)]
    discovering_mode: bool,
    /// How long an operation has run that `enable_currentop_metrics` shows.
    #[attr(default = "1m")]
    currentop_slow_time: Duration,
    /// Sizes of databases.
    #[attr(default = false)]
    enable_db_stats: bool,
    /// Free room in databases, with `enable_db_stats`.
    #[attr(default = false)]
    enable_db_stats_free_storage: bool,
    /// What the server counts.
    #[attr(default = false)]
    enable_diagnostic_data: bool,
    /// How the members of the replica set are.
    #[attr(default = false)]
    enable_replicaset_status: bool,
    /// How the replica set is set up.
    #[attr(default = false)]
    enable_replicaset_config: bool,
    /// Operations that take long.
    #[attr(default = false)]
    enable_currentop_metrics: bool,
    /// Time spent on each collection.
    #[attr(default = false)]
    enable_top_metrics: bool,
    /// How often indexes are used.
    #[attr(default = false)]
    enable_index_stats: bool,
    /// Sizes of collections, and how fast they answer.
    #[attr(default = false)]
    enable_coll_stats: bool,
    /// Slow operations of the last half minute, as far as the server's profiler writes them down.
    #[attr(default = false)]
    enable_profile: bool,
    /// Where the chunks of a sharded cluster are.
    #[attr(default = false)]
    enable_shards: bool,
    /// The version by whose rules data is written.
    #[attr(default = false)]
    enable_fcv: bool,
    /// Backups of Percona Backup for MongoDB.
    #[attr(default = false)]
    enable_pbm_metrics: bool,
}

type Wrong = (&'static str, String);

impl Arguments {
    fn check(&self) -> Result<(), Wrong> {
        let address = Address::parse(self.mongodb_uri.expose());
        address.map(drop).map_err(|why| ("mongodb_uri", why))
    }

    fn warnings(&self) -> Vec<Wrong> {
        let need_discovery = [
            ("enable_coll_stats", self.enable_coll_stats),
            ("enable_index_stats", self.enable_index_stats),
        ];
        let is_lost = !self.collect_all && !self.discovering_mode;
        let lost = need_discovery
            .into_iter()
            .filter(|(_, is_set)| *is_set && is_lost);
        let why = "has no effect without discovering_mode";
        lost.map(|(name, _)| (name, why.to_owned())).collect()
    }

    fn options(&self) -> Options {
        let all = self.collect_all;
        let collections = |is_wanted: bool| all || (self.discovering_mode && is_wanted);
        let operations = all || self.enable_currentop_metrics;
        Options {
            is_direct: self.direct_connect,
            has_old_names: self.compatible_mode,
            databases: all || self.enable_db_stats,
            free_storage: all || self.enable_db_stats_free_storage,
            diagnostics: all || self.enable_diagnostic_data,
            replica_status: all || self.enable_replicaset_status,
            replica_config: all || self.enable_replicaset_config,
            slow_operations: operations.then_some(self.currentop_slow_time),
            top: all || self.enable_top_metrics,
            indexes: collections(self.enable_index_stats),
            collections: collections(self.enable_coll_stats),
            profile: self.enable_profile,
            shards: all || self.enable_shards,
            compatibility: all || self.enable_fcv,
            backups: all || self.enable_pbm_metrics,
            limit: LIMIT,
        }
    }
}

/// A server, or a set of them.
#[derive(Debug)]
pub struct Server {
    instance: String,
    mongodb: MongoDb,
}

impl MetricsSource for Server {
    type Arguments = Arguments;

    const JOB: &'static str = "mongodb";

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, String> {
        let text = arguments.mongodb_uri.expose();
        let address = Address::parse(text).map_err(|why| format!("mongodb_uri {why}"))?;
        let tls = address.tls.as_ref().map(|tls| TlsConfig {
            ca_file: tls.ca_file.clone(),
            // One file has both.
            cert_file: tls.certificate_file.clone(),
            key_file: tls.certificate_file.clone(),
            insecure_skip_verify: tls.is_insecure,
            ..TlsConfig::default()
        });
        let dialer = dialer(tls.as_ref())?;
        Ok(Self {
            instance: Address::place(text),
            mongodb: MongoDb::new(address, dialer, arguments.options()),
        })
    }

    fn instance(&self) -> String {
        self.instance.clone()
    }

    async fn collect(&self, _: &Query, page: &mut Exposition) -> Result<(), String> {
        self.mongodb.collect(page).await;
        Ok(())
    }
}
