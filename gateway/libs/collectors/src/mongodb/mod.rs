//! What MongoDB tells of itself, as `mongodb_exporter` shows it.
//!
//! What is asked for is a dozen commands, so the protocol is spoken here: the official client would bring a second
//! library for encryption. One connection is kept from one look to the next.

mod address;
mod auth;
mod backups;
mod bson;
mod client;
mod collections;
mod diagnostics;
mod legacy;
mod names;
mod replicas;
mod samples;
mod shards;
#[cfg(test)]
mod tests;
mod wire;

pub use address::{Address, Tls};

use std::time::Duration;

use protos::prometheus::exposition::Exposition;
use tokio::{
    sync::Mutex,
    time::{Instant, timeout_at},
};

use crate::{dial::Dialer, page::Page, said::Said};
use bson::Document;
use client::{Role, Server};
use samples::{Labels, Samples};

/// What is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// Whether only the server that is named is asked, whatever its part in a set.
    pub is_direct: bool,
    /// Whether metrics have their old names, too.
    pub has_old_names: bool,
    /// Sizes of databases.
    pub databases: bool,
    /// Room in them that is free, which takes the server some time.
    pub free_storage: bool,
    /// What the server counts.
    pub diagnostics: bool,
    /// How the members of a set are.
    pub replica_status: bool,
    /// How a set is set up.
    pub replica_config: bool,
    /// Operations that take long: those that have run for as long as this.
    pub slow_operations: Option<Duration>,
    /// Time spent on each collection.
    pub top: bool,
    /// Use of indexes.
    pub indexes: bool,
    /// Sizes of collections, and how fast they answer.
    pub collections: bool,
    /// Slow operations that the server has written down.
    pub profile: bool,
    /// What routers know of chunks.
    pub shards: bool,
    /// The version by whose rules data is written.
    pub compatibility: bool,
    /// Backups of Percona's tool.
    pub backups: bool,
    /// How long a look may take.
    pub limit: Duration,
}

/// A server, or a set of them.
#[derive(Debug)]
pub struct MongoDb {
    address: Address,
    dialer: Dialer,
    options: Options,
    /// One look after the other: they share a connection.
    kept: Mutex<Option<Server>>,
    said: Said,
}

/// A look at a server.
struct Look<'a, 'b> {
    server: &'a mut Server,
    samples: Samples<'a, 'b>,
    /// Where the server belongs, on nearly all metrics.
    labels: Labels,
    options: Options,
}

impl MongoDb {
    /// One that has asked nothing yet.
    pub fn new(address: Address, dialer: Dialer, options: Options) -> Self {
        let is_direct = options.is_direct || address.is_direct;
        Self {
            address,
            dialer,
            options: Options {
                is_direct,
                ..options
            },
            kept: Mutex::default(),
            said: Said::default(),
        }
    }

    /// Asks for all that is wanted, one after the other, and shows what is answered in time.
    pub async fn collect(&self, exposition: &mut Exposition) {
        let end = Instant::now() + self.options.limit;
        let mut kept = self.kept.lock().await;
        let begun = Instant::now();
        let server = self.server(kept.take(), end).await;
        let place = self.address.hosts.join(",");
        let part = format!("MongoDB at {place}");
        self.said.failed(&part, server.as_ref().err());
        let page = &mut Page::new(exposition);
        let mut samples = Samples::new(page, self.options.has_old_names);
        let role = server.as_ref().map_or("", |server| server.role().word());
        let labels = vec![("cluster_role", role.to_owned())];
        let is_up = f64::from(u8::from(server.is_ok()));
        samples.gauge("up", "Whether the server answers.", labels, is_up);
        took("general", begun, &mut samples);
        let Ok(mut server) = server else {
            return;
        };
        let mut look = Look {
            server: &mut server,
            samples,
            labels: Labels::new(),
            options: self.options,
        };
        // What is under way then leaves the connection in between.
        let is_whole = timeout_at(end, look.all(&place, &self.said)).await.is_ok();
        let late = (!is_whole).then(|| {
            let limit = self.options.limit;
            format!("not all of it was told within {limit:?}")
        });
        self.said
            .failed(&format!("{part} (the rest)"), late.as_ref());
        *kept = Some(server).filter(|_| is_whole);
    }

    /// The server of the last look, if it still is the right one, or another.
    async fn server(&self, kept: Option<Server>, end: Instant) -> Result<Server, String> {
        let is_direct = self.options.is_direct;
        if let Some(server) = kept
            && let Some(server) = server.again(&self.address, is_direct, end).await
        {
            return Ok(server);
        }
        Server::find(&self.address, &self.dialer, is_direct, end).await
    }
}

impl Look<'_, '_> {
    async fn all(&mut self, place: &str, said: &Said) {
        self.labels = replicas::place(self.server).await;
        let options = self.options;
        let role = self.server.role();
        let (is_router, is_arbiter) = (role == Role::Mongos, role == Role::Arbiter);
        // Arbiters have no data, and routers none of their own.
        let has_data = !is_router && !is_arbiter;
        macro_rules! part {
            ($wanted:expr, $name:literal, $collect:expr) => {
                if $wanted {
                    let begun = Instant::now();
                    let result: Result<(), String> = $collect(self).await;
                    said.failed(
                        &format!("MongoDB at {place} ({})", $name),
                        result.err().as_ref(),
                    );
                    took($name, begun, &mut self.samples);
                }
            };
        }
        part!(options.diagnostics, "diagnostic_data", diagnostics::all);
        part!(
            options.replica_status && has_data,
            "replset_status",
            replicas::status
        );
        part!(
            options.replica_config && !is_router,
            "replset_config",
            replicas::config
        );
        part!(
            options.databases && !is_arbiter,
            "dbstats",
            collections::databases
        );
        part!(
            options.compatibility && has_data,
            "fcv",
            diagnostics::compatibility
        );
        part!(options.top && has_data, "top", collections::top);
        let slow = options.slow_operations.is_some();
        part!(slow && has_data, "currentop", diagnostics::operations);
        part!(options.profile && has_data, "profile", collections::profile);
        part!(options.shards && is_router, "shards", shards::all);
        part!(options.backups && !is_arbiter, "pbm", backups::all);
        // Last, as there can be thousands.
        part!(
            options.collections && !is_arbiter,
            "collstats",
            collections::sizes
        );
        part!(
            options.indexes && !is_arbiter,
            "indexstats",
            collections::indexes
        );
    }

    /// The labels of all, and these.
    fn labels_with(&self, more: &[(&'static str, &str)]) -> Labels {
        let more = more
            .iter()
            .map(|(name, value)| (*name, (*value).to_owned()));
        self.labels.iter().cloned().chain(more).collect()
    }
}

/// Shows how long a part took.
fn took(part: &str, begun: Instant, samples: &mut Samples) {
    samples.write(samples::Sample {
        name: "collector_scrape_time_ms".to_owned(),
        help: "Milliseconds that a part took.".to_owned(),
        kind: protos::prometheus::MetricKind::Gauge,
        labels: vec![
            ("collector", part.to_owned()),
            ("exporter", "mongodb".to_owned()),
        ],
        value: (begun.elapsed().as_secs_f64() * 1e3).floor(),
    });
}

/// A command that has no arguments.
fn command(name: &str) -> Document {
    Document::default().with(name, 1)
}
