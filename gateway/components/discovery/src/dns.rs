//! Discovers targets by periodically querying DNS.
//!
//! ```alloy
//! discovery.dns "api" {
//!     names = ["_metrics._tcp.api.example"]
//! }
//! ```

use std::{collections::BTreeMap, net::IpAddr, sync::Arc, time::Duration};

use engine::{
    discovery::Target,
    graph::{self, ComponentContext, ComponentError},
    net::DnsResolver,
};
use hickory_resolver::proto::rr::{RData, RecordType};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use support::{ArgumentError, component_metrics::counter};
use tokio_util::sync::CancellationToken;

use super::{
    Exports,
    finder::{DiscoveryState, TargetSink, refresh_periodically},
};

/// Maximum number of names per component. Each is queried on every refresh.
const NAMES_MAX: usize = 10_000;

/// Maximum number of concurrent lookups, to avoid flooding the resolver.
const CONCURRENT_LOOKUPS_MAX: usize = 16;

/// Arguments of `discovery.dns`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// DNS names to query.
    #[attr]
    pub names: Vec<String>,
    /// Port to use in target addresses. Ignored for SRV records.
    #[attr(default = 0)]
    pub port: u16,
    /// How often to refresh the targets.
    #[attr(default = "30s")]
    pub refresh_interval: Duration,
    /// Record type to query: `SRV`, `A`, `AAAA`, `MX` or `NS`. Case-insensitive.
    #[attr(default = "SRV", name = "type")]
    pub kind: String,
}

impl Arguments {
    /// # Errors
    /// Fails if an argument is invalid.
    pub fn check(&self) -> Result<(), ArgumentError> {
        let Some(kind) = record_type(&self.kind) else {
            let why = format!("must be SRV, A, AAAA, MX or NS, not {:?}", self.kind);
            return Err(ArgumentError::new("type", why));
        };
        if kind != RecordType::SRV && self.port == 0 {
            return Err(ArgumentError::new(
                "port",
                format!("is required for {kind} records"),
            ));
        }
        if self.refresh_interval.is_zero() {
            return Err(ArgumentError::new(
                "refresh_interval",
                "must be greater than 0",
            ));
        }
        if self.names.len() > NAMES_MAX {
            return Err(ArgumentError::new(
                "names",
                format!("has more than {NAMES_MAX} names"),
            ));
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

/// Queries names and keeps each one's last successful result.
#[derive(Debug)]
pub struct DnsDiscovery {
    arguments: Arguments,
    kind: RecordType,
    /// The last successful result for each name.
    found: Mutex<BTreeMap<String, Vec<Target>>>,
    metrics: DnsLookupMetrics,
}

/// Lookup metrics.
#[derive(Clone, Debug, Default)]
pub struct DnsLookupMetrics {
    lookups: Counter,
    failures: Counter,
}

/// The `discovery.dns` component.
#[derive(Debug)]
pub struct Component {
    search: DnsDiscovery,
    finder: DiscoveryState,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let count = |name, help| counter(&ctx, name, help);
        let metrics = DnsLookupMetrics {
            lookups: count("prometheus_sd_dns_lookups", "DNS lookups performed"),
            failures: count(
                "prometheus_sd_dns_lookup_failures",
                "DNS lookups that failed",
            ),
        };
        Ok(Self {
            search: DnsDiscovery::new(arguments, metrics),
            finder: DiscoveryState::new(ctx),
        })
    }

    fn exports(&self) -> Exports {
        self.finder.exports()
    }

    fn has_pending_exports(&self) -> bool {
        true
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        self.search.follow(&self.finder, stop).await;
        Ok(())
    }
}

impl DnsDiscovery {
    /// Creates a discoverer without querying.
    pub fn new(arguments: Arguments, metrics: DnsLookupMetrics) -> Self {
        Self {
            kind: record_type(&arguments.kind).unwrap_or(RecordType::SRV),
            found: Mutex::default(),
            arguments,
            metrics,
        }
    }

    /// Reports all targets at every interval until cancelled.
    pub async fn follow(&self, event_sink: &impl TargetSink, stop: CancellationToken) {
        refresh_periodically(self.arguments.refresh_interval, stop, &|| {
            Box::pin(self.refresh(event_sink))
        })
        .await;
    }

    async fn refresh(&self, event_sink: &impl TargetSink) {
        // Reload the resolver configuration, which may have changed.
        match DnsResolver::of_system() {
            Ok(resolver) => self.refresh_with(&resolver, event_sink).await,
            Err(error) => {
                let message =
                    format!("failed to read the system's resolver configuration: {error}");
                event_sink.failed(message);
            }
        }
    }

    async fn refresh_with(&self, resolver: &DnsResolver, event_sink: &impl TargetSink) {
        let mut problems = Vec::new();
        let mut unmatched = Vec::new();
        for names in self.arguments.names.chunks(CONCURRENT_LOOKUPS_MAX) {
            let lookups = names.iter().map(|name| self.look_up(resolver, name));
            for (name, result) in names.iter().zip(futures::future::join_all(lookups).await) {
                match result {
                    Ok(targets) => {
                        let is_empty = targets.is_empty();
                        if is_empty {
                            unmatched.push(format!("DNS has no {} records for {name}", self.kind));
                        }
                        let previous = self.found.lock().insert(name.clone(), targets);
                        if is_empty && previous.is_none_or(|previous| !previous.is_empty()) {
                            tracing::warn!(
                                "DNS has no {} records for {name}, so it yields no targets",
                                self.kind
                            );
                        }
                    }
                    Err(message) => problems.push(message),
                }
            }
        }
        let targets: Vec<Target> = self.found.lock().values().flatten().cloned().collect();
        event_sink.unmatched(unmatched);
        if !self.found.lock().is_empty() {
            event_sink.mark_listed();
        }
        let mut problems = problems.into_iter();
        event_sink.update(targets, problems.next());
        event_sink.further_errors(problems.collect());
    }

    async fn look_up(&self, resolver: &DnsResolver, name: &str) -> Result<Vec<Target>, String> {
        self.metrics.lookups.inc();
        match resolver.records(name, self.kind).await {
            Ok(records) => {
                let records = records.iter();
                Ok(records
                    .filter_map(|record| record_target(name, record, self.arguments.port))
                    .collect())
            }
            Err(error) => {
                self.metrics.failures.inc();
                Err(format!("failed to look up {} {name}: {error}", self.kind))
            }
        }
    }
}

/// Converts a record to a target. Returns `None` for a CNAME.
fn record_target(name: &str, data: &RData, port: u16) -> Option<Target> {
    let rooted = |name: &hickory_resolver::proto::rr::Name| {
        // `Display` would decode Punycode, and the result cannot be dialled.
        let mut text = name.to_ascii();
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
