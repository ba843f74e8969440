//! Collects server, replica set, database, collection and index metrics from MongoDB. Compatible
//! with `mongodb_exporter`.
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
//! The user needs the `clusterMonitor` role, and `read` on the `local` database for oplog metrics:
//!
//! ```text
//! db.getSiblingDB("admin").createUser({
//!     user: "corten", pwd: "...",
//!     roles: [{role: "clusterMonitor", db: "admin"}, {role: "read", db: "local"}],
//! })
//! ```
//!
//! `mongodb_up` is 0 while the server does not respond. Collection stops after eight seconds;
//! per-collection metrics are the first to be omitted. Connections are reused across scrapes.
//! MongoDB 3.6 or later is required.

use std::{sync::Arc, time::Duration};

use collectors::mongodb::{ConnectionString, MongoDb, MongoDbOptions, TlsOptions};
use engine::{
    graph::{ComponentContext, ComponentError},
    net::{
        dial::DialSettings,
        tls::{ClientTls, PemSource, TlsSettings},
    },
    telemetry::ScrapeQuery,
};
use protos::prometheus::exposition::Exposition;
use support::{
    ArgumentError, ArgumentWarning, blocks::http_client::TlsConfig, encrypted_key::decrypt_pem,
};
use syntax::Secret;

use super::{MetricsSource, dial::create_dialer};

/// Time limit for a collection, shorter than the default scrape timeout.
const LIMIT: Duration = Duration::from_secs(8);

/// Arguments of `prometheus.exporter.mongodb`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Connection string: `mongodb://user:password@host:27017/`, or `mongodb+srv://` with a DNS
    /// name.
    #[attr]
    mongodb_uri: Secret,
    /// Also exposes metrics under the names of the first version of `mongodb_exporter`.
    #[attr(default = true)]
    compatible_mode: bool,
    /// Enables all collectors except `enable_profile`.
    #[attr(default = true)]
    collect_all: bool,
    /// Collects from the named server instead of the primary of its replica set.
    #[attr(default = false)]
    direct_connect: bool,
    /// Discovers collections. Required by `enable_coll_stats` and `enable_index_stats`.
    #[attr(default = false)]
    discovering_mode: bool,
    /// Minimum duration of the operations that `enable_currentop_metrics` exposes.
    #[attr(default = "1m")]
    currentop_slow_time: Duration,
    /// Collects database sizes.
    #[attr(default = false)]
    enable_db_stats: bool,
    /// Collects free storage per database. Requires `enable_db_stats`.
    #[attr(default = false)]
    enable_db_stats_free_storage: bool,
    /// Collects server statistics from `getDiagnosticData`.
    #[attr(default = false)]
    enable_diagnostic_data: bool,
    /// Collects the status of replica set members.
    #[attr(default = false)]
    enable_replicaset_status: bool,
    /// Collects the replica set configuration.
    #[attr(default = false)]
    enable_replicaset_config: bool,
    /// Collects long-running operations.
    #[attr(default = false)]
    enable_currentop_metrics: bool,
    /// Collects the time spent on each collection.
    #[attr(default = false)]
    enable_top_metrics: bool,
    /// Collects index usage.
    #[attr(default = false)]
    enable_index_stats: bool,
    /// Collects the size and latency of each collection.
    #[attr(default = false)]
    enable_coll_stats: bool,
    /// Counts the slow operations that the server's profiler recorded in the last 30 seconds.
    #[attr(default = false)]
    enable_profile: bool,
    /// Collects the chunk distribution of a sharded cluster.
    #[attr(default = false)]
    enable_shards: bool,
    /// Collects the feature compatibility version.
    #[attr(default = false)]
    enable_fcv: bool,
    /// Collects metrics from Percona Backup for MongoDB.
    #[attr(default = false)]
    enable_pbm_metrics: bool,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        let address = ConnectionString::parse(self.mongodb_uri.expose());
        address
            .map(drop)
            .map_err(|error| ArgumentError::new("mongodb_uri", error))
    }

    fn warnings(&self) -> Vec<ArgumentWarning> {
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

    fn options(&self) -> MongoDbOptions {
        let all = self.collect_all;
        let collections = |is_wanted: bool| all || (self.discovering_mode && is_wanted);
        let operations = all || self.enable_currentop_metrics;
        MongoDbOptions {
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

/// Collects metrics from a MongoDB server or replica set.
#[derive(Debug)]
pub struct MongoDbSource {
    instance: String,
    mongodb: MongoDb,
}

impl MetricsSource for MongoDbSource {
    type Arguments = Arguments;

    const JOB: &'static str = "mongodb";

    fn new(arguments: Arguments, _: &ComponentContext) -> Result<Self, ComponentError> {
        let text = arguments.mongodb_uri.expose();
        let address = ConnectionString::parse(text).map_err(|why| format!("mongodb_uri {why}"))?;
        let dialer = create_dialer(DialSettings {
            tls: address.tls.as_ref().map(load_tls).transpose()?,
            ..DialSettings::default()
        });
        Ok(Self {
            instance: ConnectionString::host_list(text),
            mongodb: MongoDb::new(address, dialer, arguments.options()),
        })
    }

    fn instance(&self) -> String {
        self.instance.clone()
    }

    async fn collect(&self, _: &ScrapeQuery, page: &mut Exposition) -> Result<(), ComponentError> {
        self.mongodb.collect(page).await;
        Ok(())
    }
}

fn load_tls(options: &TlsOptions) -> Result<Arc<ClientTls>, ComponentError> {
    if options.key_password.is_none() {
        return build_tls(options);
    }

    // A renewed key has to be decrypted again.
    let file = |path: &str| (!path.is_empty()).then(|| PemSource::File(path.into()));
    let watched = TlsSettings {
        ca: file(&options.ca_file),
        certificate: file(&options.certificate_file),
        key: file(&options.key_file),
        ..TlsSettings::default()
    };
    let options = options.clone();
    let build = move || -> Result<_, ComponentError> {
        Ok(Arc::unwrap_or_clone(build_tls(&options)?.config()?))
    };
    ClientTls::from_factory(watched, build).map(Arc::new)
}

fn build_tls(options: &TlsOptions) -> Result<Arc<ClientTls>, ComponentError> {
    let mut config = TlsConfig {
        ca_file: options.ca_file.clone(),
        insecure_skip_verify: options.is_insecure,
        ..TlsConfig::default()
    };
    match &options.key_password {
        Some(password) if !options.key_file.is_empty() => {
            // The certificate's file can contain the key too.
            config.cert_pem = decrypt_file(&options.certificate_file, password)?;
            config.key_pem = Some(Secret::new(decrypt_file(&options.key_file, password)?));
        }
        _ => {
            config.cert_file.clone_from(&options.certificate_file);
            config.key_file.clone_from(&options.key_file);
        }
    }

    let client = config.client(&[])?;
    if options.allows_any_name {
        return Ok(Arc::new(client.without_name_verification()));
    }
    Ok(client)
}

fn decrypt_file(path: &str, password: &Secret) -> Result<String, ComponentError> {
    let text =
        std::fs::read_to_string(path).map_err(|error| format!("cannot read {path:?}: {error}"))?;
    let advice = "check tlsCertificateKeyFilePassword, and that the cipher is AES";
    decrypt_pem(&text, password.expose())
        .ok_or_else(|| format!("failed to decrypt {path:?}: {advice}").into())
}
