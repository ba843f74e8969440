//! Collects MongoDB metrics, named as in `mongodb_exporter`.

mod address;
mod backups;
mod client;
mod collections;
mod diagnostics;
mod error;
mod fields;
mod legacy;
mod names;
mod relay;
mod replicas;
mod samples;
mod seed_list;
mod shards;
#[cfg(test)]
mod tests;
pub mod wire;

pub use address::{AddressError, ConnectionString, TlsOptions};

use std::time::Duration;

use mongodb::bson::{Document, doc};
use protos::prometheus::exposition::Exposition;
use tokio::{
    sync::Mutex,
    time::{Instant, timeout_at},
};

use self::error::MongoError;
use crate::{dial::Dialer, log_once::LogOnce, page::ExpositionWriter};
use client::{ConnectedServer, ServerRole};
use samples::{Labels, SampleWriter};

/// Selects the metrics to collect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MongoDbOptions {
    /// Whether to query the named server regardless of its replica set role.
    pub is_direct: bool,
    /// Whether to also expose legacy metric names.
    pub has_old_names: bool,
    /// Sizes of databases.
    pub databases: bool,
    /// Free storage per database, which is slow to compute.
    pub free_storage: bool,
    /// Server statistics.
    pub diagnostics: bool,
    /// Status of replica set members.
    pub replica_status: bool,
    /// The replica set configuration.
    pub replica_config: bool,
    /// Operations that have run for at least this long.
    pub slow_operations: Option<Duration>,
    /// Time spent on each collection.
    pub top: bool,
    /// Use of indexes.
    pub indexes: bool,
    /// Size and latency of each collection.
    pub collections: bool,
    /// Slow operations recorded by the profiler.
    pub profile: bool,
    /// Chunk distribution, from mongos.
    pub shards: bool,
    /// The feature compatibility version.
    pub compatibility: bool,
    /// Percona Backup for MongoDB.
    pub backups: bool,
    /// Timeout for a whole collection.
    pub limit: Duration,
}

/// The MongoDB collector.
#[derive(Debug)]
pub struct MongoDb {
    address: ConnectionString,
    dialer: Dialer,
    options: MongoDbOptions,
    /// The shared connection, which serializes collections.
    idle_server: Mutex<Option<ConnectedServer>>,
    error_log: LogOnce,
}

/// The state of one collection.
struct ScrapeContext<'a, 'b> {
    server: &'a ConnectedServer,
    samples: SampleWriter<'a, 'b>,
    /// Cluster and replica set labels, used on almost all metrics.
    labels: Labels,
    options: MongoDbOptions,
}

impl MongoDb {
    /// Creates the collector.
    pub fn new(address: ConnectionString, dialer: Dialer, options: MongoDbOptions) -> Self {
        let is_direct = options.is_direct || address.is_direct;
        Self {
            address,
            dialer,
            options: MongoDbOptions {
                is_direct,
                ..options
            },
            idle_server: Mutex::default(),
            error_log: LogOnce::default(),
        }
    }

    /// Runs the enabled collectors in order, and writes the results that arrive before the timeout.
    pub async fn collect(&self, exposition: &mut Exposition) {
        let end = Instant::now() + self.options.limit;
        let mut idle = self.idle_server.lock().await;
        let started_at = Instant::now();
        let server = self.server(idle.take(), end).await;
        let hosts = self.address.hosts.join(",");
        let part = format!("MongoDB at {hosts}");
        self.error_log.failed(&part, server.as_ref().err());

        let page = &mut ExpositionWriter::new(exposition);
        let mut samples = SampleWriter::new(page, self.options.has_old_names);
        let role = server.as_ref().map_or("", |server| server.role().word());
        let labels = vec![("cluster_role", role.to_owned())];
        let is_up = f64::from(u8::from(server.is_ok()));
        samples.gauge("up", "Whether the server is reachable.", labels, is_up);
        write_duration("general", started_at, &mut samples);

        let Ok(server) = server else {
            return;
        };
        let mut context = ScrapeContext {
            server: &server,
            samples,
            labels: Labels::new(),
            options: self.options,
        };
        // A timeout leaves a response unread, so the connection cannot be reused.
        let is_complete = timeout_at(end, context.all(&hosts, &self.error_log))
            .await
            .is_ok();
        let late = (!is_complete).then(|| {
            let limit = self.options.limit;
            format!("collection did not finish within {limit:?}")
        });
        self.error_log
            .failed(&format!("{part} (remaining collectors)"), late.as_ref());

        *idle = Some(server).filter(|_| is_complete);
    }

    /// Reuses the previous connection if its server is still suitable, or selects another.
    async fn server(
        &self,
        idle: Option<ConnectedServer>,
        end: Instant,
    ) -> Result<ConnectedServer, MongoError> {
        let is_direct = self.options.is_direct;
        if let Some(server) = idle
            && let Some(server) = server.again(is_direct, end).await
        {
            return Ok(server);
        }
        ConnectedServer::find(&self.address, &self.dialer, is_direct, end).await
    }
}

impl ScrapeContext<'_, '_> {
    async fn all(&mut self, hosts: &str, error_log: &LogOnce) {
        self.labels = replicas::fetch_topology_labels(self.server).await;
        let options = self.options;
        let role = self.server.role();
        let is_router = role == ServerRole::Mongos;
        let is_arbiter = role == ServerRole::Arbiter;
        // Arbiters and routers store no data.
        let has_data = !is_router && !is_arbiter;

        macro_rules! part {
            ($wanted:expr, $name:literal, $collect:expr) => {
                if $wanted {
                    let started_at = Instant::now();
                    let result: Result<(), MongoError> = $collect(self).await;
                    error_log.failed(
                        &format!("MongoDB at {hosts} ({})", $name),
                        result.err().as_ref(),
                    );
                    write_duration($name, started_at, &mut self.samples);
                }
            };
        }

        part!(
            options.diagnostics,
            "diagnostic_data",
            diagnostics::collect_diagnostics
        );
        part!(
            options.replica_status && has_data,
            "replset_status",
            replicas::collect_status
        );
        part!(
            options.replica_config && !is_router,
            "replset_config",
            replicas::collect_config
        );
        part!(
            options.databases && !is_arbiter,
            "dbstats",
            collections::collect_databases
        );
        part!(
            options.compatibility && has_data,
            "fcv",
            diagnostics::collect_compatibility
        );
        part!(options.top && has_data, "top", collections::collect_top);
        let slow = options.slow_operations.is_some();
        part!(
            slow && has_data,
            "currentop",
            diagnostics::collect_operations
        );
        part!(
            options.profile && has_data,
            "profile",
            collections::collect_profile
        );
        part!(
            options.shards && is_router,
            "shards",
            shards::collect_chunks
        );
        part!(
            options.backups && !is_arbiter,
            "pbm",
            backups::collect_backups
        );
        // These run last because there can be thousands of collections.
        part!(
            options.collections && !is_arbiter,
            "collstats",
            collections::collect_sizes
        );
        part!(
            options.indexes && !is_arbiter,
            "indexstats",
            collections::collect_indexes
        );
    }

    /// The common labels plus `more`.
    fn labels_with(&self, more: &[(&'static str, &str)]) -> Labels {
        let more = more
            .iter()
            .map(|(name, value)| (*name, (*value).to_owned()));
        self.labels.iter().cloned().chain(more).collect()
    }
}

/// Writes the duration of a collector.
fn write_duration(part: &str, started_at: Instant, samples: &mut SampleWriter) {
    samples.write(samples::FlattenedSample {
        name: "collector_scrape_time_ms".to_owned(),
        help: "Duration of the collector, in milliseconds.".to_owned(),
        kind: protos::prometheus::MetricKind::Gauge,
        labels: vec![
            ("collector", part.to_owned()),
            ("exporter", "mongodb".to_owned()),
        ],
        value: (started_at.elapsed().as_secs_f64() * 1e3).floor(),
    });
}

/// Builds a command without arguments.
fn build_command(name: &str) -> Document {
    doc! { name: 1 }
}
