//! Looks targets up in DNS, again and again.
//!
//! ```alloy
//! discovery.dns "api" {
//!     names = ["_metrics._tcp.api.example"]
//! }
//! ```

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use engine::{
    discovery::Target,
    graph::{self, ComponentContext},
    net::Names,
};
use hickory_resolver::proto::rr::{RData, RecordType};
use prometheus_client::metrics::counter::Counter;
use tokio_util::sync::CancellationToken;

use super::{
    Exports,
    finder::{Finder, Taker, every},
};
use crate::meters::counter;

/// Names that one component may look up: each is asked for at each interval.
const NAMES_MAX: usize = 10_000;

/// Names that are asked for at the same time, so that a resolver is not flooded.
const LOOKUPS_AT_ONCE: usize = 16;

/// What to look up.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Names to look up.
    #[attr]
    pub names: Vec<String>,
    /// Port of the targets; SRV records have their own.
    #[attr(default = 0)]
    pub port: u16,
    /// How often the names are looked up.
    #[attr(default = "30s")]
    pub refresh_interval: Duration,
    /// Type of the records: `SRV`, `A`, `AAAA`, `MX` or `NS`, in any case.
    #[attr(default = "SRV", name = "type")]
    pub kind: String,
}

impl Arguments {
    /// # Errors
    /// What is wrong: the argument, and a sentence.
    pub fn check(&self) -> Result<(), (&'static str, String)> {
        let Some(kind) = record_type(&self.kind) else {
            let why = format!("must be SRV, A, AAAA, MX or NS, not {:?}", self.kind);
            return Err(("type", why));
        };
        if kind != RecordType::SRV && self.port == 0 {
            return Err(("port", format!("is required for {kind} records")));
        }
        if self.refresh_interval.is_zero() {
            return Err(("refresh_interval", "must be above zero".to_owned()));
        }
        if self.names.len() > NAMES_MAX {
            return Err(("names", format!("has more than {NAMES_MAX} names")));
        }
        Ok(())
    }
}

fn record_type(word: &str) -> Option<RecordType> {
    match word.to_ascii_uppercase().as_str() {
        "SRV" => Some(RecordType::SRV),
        "A" => Some(RecordType::A),
        "AAAA" => Some(RecordType::AAAA),
        "MX" => Some(RecordType::MX),
        "NS" => Some(RecordType::NS),
        _ => None,
    }
}

/// Keeps what each name was last found to be.
#[derive(Debug)]
pub struct Search {
    arguments: Arguments,
    kind: RecordType,
    /// The targets of each name that was ever answered for.
    found: Mutex<BTreeMap<String, Vec<Target>>>,
    meters: Meters,
}

/// What is counted.
#[derive(Clone, Debug, Default)]
pub struct Meters {
    lookups: Counter,
    failures: Counter,
}

/// Keeps targets up to date with names.
#[derive(Debug)]
pub struct Component {
    search: Search,
    finder: Finder,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, String> {
        let count = |name, help| counter(&ctx, name, help);
        let meters = Meters {
            lookups: count("prometheus_sd_dns_lookups", "Names that were looked up"),
            failures: count("prometheus_sd_dns_lookup_failures", "Lookups that failed"),
        };
        Ok(Self {
            search: Search::new(arguments, meters),
            finder: Finder::new(ctx),
        })
    }

    fn exports(&self) -> Exports {
        self.finder.exports()
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
        self.search.follow(&self.finder, stop).await;
        Ok(())
    }
}

impl Search {
    /// A search that has not begun.
    pub fn new(arguments: Arguments, meters: Meters) -> Self {
        Self {
            kind: record_type(&arguments.kind).unwrap_or(RecordType::SRV),
            found: Mutex::default(),
            arguments,
            meters,
        }
    }

    /// Tells of all targets, again at each interval, until told to stop.
    pub async fn follow(&self, taker: &impl Taker, stop: CancellationToken) {
        every(self.arguments.refresh_interval, stop, || self.look(taker)).await;
    }

    async fn look(&self, taker: &impl Taker) {
        // The system's resolvers may have changed since the last time.
        match Names::of_system() {
            Ok(resolver) => self.look_with(&resolver, taker).await,
            Err(error) => {
                let message = format!("cannot read the system's resolvers: {error}");
                taker.failed(message);
            }
        }
    }

    async fn look_with(&self, resolver: &Names, taker: &impl Taker) {
        let mut problem = None;
        for names in self.arguments.names.chunks(LOOKUPS_AT_ONCE) {
            let asked = names.iter().map(|name| self.look_up(resolver, name));
            for (name, answer) in names.iter().zip(futures::future::join_all(asked).await) {
                match answer {
                    Ok(targets) => {
                        self.lock().insert(name.clone(), targets);
                    }
                    Err(message) => problem = Some(message),
                }
            }
        }
        let targets: Vec<Target> = self.lock().values().flatten().cloned().collect();
        taker.take(targets, problem);
    }

    async fn look_up(&self, resolver: &Names, name: &str) -> Result<Vec<Target>, String> {
        self.meters.lookups.inc();
        match resolver.records(name, self.kind).await {
            Ok(records) => {
                let records = records.iter();
                Ok(records
                    .filter_map(|record| target(name, record, self.arguments.port))
                    .collect())
            }
            Err(error) => {
                self.meters.failures.inc();
                Err(format!("cannot look up {} {name}: {error}", self.kind))
            }
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<String, Vec<Target>>> {
        self.found.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The target that a record of a name stands for; none for an alias.
fn target(name: &str, data: &RData, port: u16) -> Option<Target> {
    let rooted = |name: &hickory_resolver::proto::rr::Name| {
        let mut text = name.to_string();
        if !text.ends_with('.') {
            text.push('.');
        }
        text
    };
    let host = |name: &str| name.trim_end_matches('.').to_owned();
    let ip = |ip: IpAddr| match ip {
        IpAddr::V4(ip) => format!("{ip}:{port}"),
        IpAddr::V6(ip) => format!("[{ip}]:{port}"),
    };
    let mut labels = vec![("__meta_dns_name", name.to_owned())];
    let address = match data {
        RData::A(address) => ip(address.0.into()),
        RData::AAAA(address) => ip(address.0.into()),
        RData::SRV(record) => {
            let target = rooted(&record.target);
            let address = format!("{}:{}", host(&target), record.port);
            labels.push(("__meta_dns_srv_record_target", target));
            labels.push(("__meta_dns_srv_record_port", record.port.to_string()));
            address
        }
        RData::MX(record) => {
            let target = rooted(&record.exchange);
            let address = format!("{}:{port}", host(&target));
            labels.push(("__meta_dns_mx_record_target", target));
            address
        }
        RData::NS(record) => {
            let target = rooted(&record.0);
            let address = format!("{}:{port}", host(&target));
            labels.push(("__meta_dns_ns_record_target", target));
            address
        }
        _ => return None,
    };
    labels.push(("__address__", address));
    Some(Target::new(labels))
}

#[cfg(test)]
mod tests;
