//! Metrics of each destination that are summed over its tenants and drop reasons.

use std::{collections::BTreeMap, fmt};

use prometheus_client::{
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};

use super::{
    Ledger, LedgerLabels, QueueLabels, RELEASED, forecast, recent::is_loss_at_destination,
};
use crate::batch::{component_of, exporter_type};

/// The stored size of an item that is assumed while the queues are empty.
const ITEM_BYTES: f64 = 100.0;

/// The drop reasons of items that never entered the queue.
const NOT_ENQUEUED: [&str; 2] = ["queue_full", "log_full"];

#[derive(Default)]
struct DestinationTotals {
    /// False for an exporter that only converts data for other components.
    delivers: bool,
    enqueue_failed: u64,
    send_failed: u64,
    queued_items: u64,
    queued_bytes: u64,
    /// The used fraction of the fullest queue's own limits.
    used: f64,
}

impl DestinationTotals {
    fn count(&mut self, outcome: &str, reason: &str, items: u64) {
        match outcome {
            "delivered" => self.delivers = true,
            "dropped" if NOT_ENQUEUED.contains(&reason) => self.enqueue_failed += items,
            "dropped" if !is_loss_at_destination(reason) => {}
            "dropped" | "dead_lettered" => self.send_failed += items,
            _ => {}
        }
    }

    /// Estimates the capacity in items, so that the queued items divided by it are how full the
    /// fullest queue is. Queues are limited by requests, bytes or age, and by the WAL's free space.
    fn capacity(&self, free_bytes: Option<u64>) -> f64 {
        let free_bytes = free_bytes.map_or(f64::INFINITY, |bytes| bytes as f64);
        if self.queued_items == 0 {
            return (free_bytes / ITEM_BYTES).round();
        }
        let bytes = self.queued_bytes as f64;
        (self.queued_items as f64 / self.used.max(bytes / (bytes + free_bytes))).round()
    }
}

pub(super) fn encode(
    rows: &BTreeMap<LedgerLabels, u64>,
    queues: &BTreeMap<QueueLabels, wal::QueueStats>,
    free_bytes: Option<u64>,
    encoder: &mut DescriptorEncoder<'_>,
) -> fmt::Result {
    let mut destinations: BTreeMap<(&str, &str), DestinationTotals> = BTreeMap::new();
    for (labels, items) in rows {
        if exporter_type(&labels.component).is_some() {
            let key = (component_of(&labels.component), labels.signal);
            destinations
                .entry(key)
                .or_default()
                .count(&labels.outcome, &labels.reason, *items);
        }
    }
    for (labels, stats) in queues {
        if let Some(totals) =
            destinations.get_mut(&(component_of(&labels.component), labels.signal))
        {
            totals.queued_items += stats.items;
            totals.queued_bytes += stats.bytes;
            totals.used = totals
                .used
                .max(forecast::used_fraction(stats).unwrap_or_default());
        }
    }

    let mut family = encoder.encode_descriptor(
        "corten_undelivered_items",
        "Number of items that a destination lost or dead-lettered, by the step that failed",
        None,
        MetricType::Counter,
    )?;
    for (&(component, signal), totals) in &destinations {
        for (step, items) in [
            ("enqueue", totals.enqueue_failed),
            ("send", totals.send_failed),
        ] {
            let labels = [("component", component), ("signal", signal), ("step", step)];
            ConstCounter::new(items).encode(family.encode_family(&labels)?)?;
        }
    }

    let mut family = encoder.encode_descriptor(
        "corten_queue_capacity_items",
        "Estimated number of queued items at which a destination's queue or the WAL is full",
        None,
        MetricType::Gauge,
    )?;
    for (&(component, signal), totals) in &destinations {
        if totals.delivers {
            let labels = [("component", component), ("signal", signal)];
            ConstGauge::new(totals.capacity(free_bytes)).encode(family.encode_family(&labels)?)?;
        }
    }
    Ok(())
}

impl Ledger {
    /// The items lost to a full queue or a full WAL, by destination and `tenant` label. Every queue
    /// has an entry.
    pub fn overflowed_items(&self) -> BTreeMap<(String, String), u64> {
        let retiring = self.shared.retiring();
        let (queues, _) = self.queue_series(&retiring);
        let mut rows = self.shared.series_rows(&queues);
        drop(retiring);
        rows.retain(|labels, _| labels.tenant != RELEASED);

        let mut totals: BTreeMap<_, u64> = BTreeMap::new();
        for (labels, items) in rows {
            let total = totals.entry((labels.component, labels.tenant)).or_default();
            let reason = labels.reason.as_str();
            if labels.outcome == "dropped"
                && (NOT_ENQUEUED.contains(&reason) || reason.starts_with("budget_"))
            {
                *total += items;
            }
        }
        totals
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfers_and_intended_drops_are_not_failures() {
        let mut totals = DestinationTotals::default();
        for reason in ["handed_off", "moved", "deduplicated", "write_relabel"] {
            totals.count("dropped", reason, 100);
        }
        totals.count("dropped", "queue_full", 1);
        totals.count("dropped", "log_full", 2);
        totals.count("dropped", "budget_age", 4);
        totals.count("dead_lettered", "invalid", 8);
        assert_eq!((totals.enqueue_failed, totals.send_failed), (3, 12));
    }

    #[test]
    fn capacity_follows_the_nearest_limit() {
        let totals = DestinationTotals {
            queued_items: 10,
            queued_bytes: 1000,
            used: 0.25,
            ..DestinationTotals::default()
        };
        assert_eq!(totals.capacity(None), 40.0);
        assert_eq!(totals.capacity(Some(1000)), 20.0);
    }
}
