//! Exposes the entries lost to a full queue. They never reach an endpoint's sender, so only the
//! ledger counts them.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, OnceLock},
};

use engine::{graph::ComponentContext, ledger::Ledger};
use parking_lot::Mutex;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, counter::ConstCounter},
};

use super::metrics::MetricsState;

/// Kept across reloads, because a collector cannot be unregistered.
#[derive(Debug, Default)]
pub(super) struct EndpointHosts {
    by_destination: Mutex<BTreeMap<Arc<str>, String>>,
    is_registered: OnceLock<()>,
}

#[derive(Debug)]
struct OverflowCollector {
    component_id: Arc<str>,
    hosts: Arc<EndpointHosts>,
    ledger: Ledger,
}

/// Exposes the losses of these destinations, each with the value of its `host` label.
pub(super) fn expose(ctx: &ComponentContext, by_destination: BTreeMap<Arc<str>, String>) {
    let hosts = ctx.reload_state::<MetricsState>().hosts.clone();
    *hosts.by_destination.lock() = by_destination;
    hosts.is_registered.get_or_init(|| {
        ctx.services()
            .metrics()
            .collect(Box::new(OverflowCollector {
                component_id: ctx.id().clone(),
                hosts: hosts.clone(),
                ledger: ctx.services().ledger().clone(),
            }));
    });
}

impl Collector for OverflowCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let overflowed = self.ledger.overflowed_items();
        let hosts = self.hosts.by_destination.lock();
        // Several endpoints can have the same host.
        let mut totals: BTreeMap<(&str, String), u64> = BTreeMap::new();
        for ((destination, tenant), entries) in overflowed {
            if let Some(host) = hosts.get(destination.as_str()) {
                *totals.entry((host.as_str(), tenant)).or_default() += entries;
            }
        }

        let mut family = encoder.encode_descriptor(
            "loki_write_dropped_entries",
            "Number of log entries that were dropped or dead-lettered",
            None,
            MetricType::Counter,
        )?;
        for ((host, tenant), entries) in totals {
            let labels = [
                ("component_id", &*self.component_id),
                ("host", host),
                ("tenant", tenant.as_str()),
                ("reason", "queue_is_full"),
            ];
            ConstCounter::new(entries).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}
