//! Keeps the ledger's series consistent when a tenant gains or loses its label value.
//!
//! Counts must not move between exposed series, because `increase()` would report old items and
//! losses as new. Those of a series that ends go to a metric of their own.

use std::{
    collections::{BTreeMap, HashSet},
    fmt,
};

use prometheus_client::{
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, counter::ConstCounter},
};
use tokio::sync::watch;

use super::{
    Ledger, LedgerLabels, LedgerState, QueueLabels, TENANTS_LABELLED, labels_of, outcome_counts,
};
use crate::batch::{QueueKey, Tenant, TenantLabels};

/// The tenant under which the counts of ended series are stored. It is not a valid name.
pub(super) const RELEASED: &str = "[released]";

/// A queue's counts are listed under its tenant's current label. These corrections return the
/// earlier ones to the label under which they were counted.
#[derive(Debug, Default)]
pub(super) struct SeriesOffsets(BTreeMap<LedgerLabels, i64>);

impl SeriesOffsets {
    pub(super) fn remove_components(&mut self, names: &HashSet<String>) {
        self.0
            .retain(|labels, _| !names.contains(&labels.component));
    }

    /// As in a move between queues, pending items leave the old series and are accepted again.
    fn relabel_queue(
        &mut self,
        component: &str,
        key: &QueueKey,
        stats: &wal::QueueStats,
        has_label: bool,
    ) {
        let (old, new) = if has_label {
            (Tenant::OVERFLOW_NAME, key.tenant.as_str())
        } else {
            (RELEASED, Tenant::OVERFLOW_NAME)
        };
        let mut add = |tenant: &str, outcome: &str, reason: &str, items: i64| {
            let labels = LedgerLabels {
                component: component.to_owned(),
                signal: key.signal.as_str(),
                tenant: tenant.to_owned(),
                outcome: outcome.to_owned(),
                reason: reason.to_owned(),
            };
            *self.0.entry(labels).or_default() += items;
        };

        for (outcome, reason, items) in outcome_counts(stats) {
            add(old, outcome, reason, items.cast_signed());
            add(new, outcome, reason, -items.cast_signed());
        }
        if stats.items > 0 {
            add(old, "dropped", "moved", stats.items.cast_signed());
            add(new, "accepted", "", stats.items.cast_signed());
        }
    }
}

impl Ledger {
    /// The value of the `tenant` label in any metric: the tenant's name for the 1,000 busiest
    /// tenants, and `(other)` for the rest.
    pub fn tenant_label(&self, tenant: &Tenant) -> Tenant {
        self.shared.tenants.label_for(tenant)
    }

    /// Whether the series with this value of the `tenant` label must be removed.
    pub fn is_label_released(&self, label: &str) -> bool {
        label != Tenant::OVERFLOW_NAME
            && Tenant::new(label).is_ok_and(|tenant| !self.shared.tenants.has_label(&tenant))
    }

    /// Changes when a tenant has gained or lost its label value.
    pub fn watch_labels(&self) -> watch::Receiver<()> {
        self.shared.label_changes.subscribe()
    }

    pub(crate) fn labels(&self) -> &TenantLabels<TENANTS_LABELLED> {
        &self.shared.tenants
    }

    /// Releases the labels of `idle` tenants, and gives the labels to the busiest others.
    pub(crate) fn reassign_labels(&self, idle: &HashSet<Tenant>) {
        let retiring = self.shared.retiring();
        let changed = self.shared.tenants.reassign(idle);
        let Some(wal) = self.shared.wal.get().filter(|_| !changed.is_empty()) else {
            return;
        };

        let mut offsets = self.shared.offsets.lock();
        let open = wal
            .iter_queues()
            .filter(|stats| !retiring.contains_key(&stats.name));
        for stats in open.chain(retiring.values().cloned()) {
            if let Some((component, key)) = QueueKey::parse(&stats.name)
                && changed.contains(&key.tenant)
            {
                offsets.relabel_queue(
                    component,
                    &key,
                    &stats,
                    self.shared.tenants.has_label(&key.tenant),
                );
            }
        }
        for (mut labels, items) in std::mem::take(&mut offsets.0) {
            if self.is_label_released(&labels.tenant) {
                labels.tenant = RELEASED.to_owned();
            }
            *offsets.0.entry(labels).or_default() += items;
        }

        self.release_counters(wal);
        self.shared.label_changes.send_replace(());
    }

    /// A counter that is part of a commit in flight stays until the next call.
    fn release_counters(&self, wal: &wal::Wal) {
        self.shared
            .counters
            .write()
            .retain(|key, _| !self.is_label_released(key.tenant.as_str()));

        for counter in wal.counters() {
            let Some(labels) =
                labels_of(counter.name()).filter(|labels| self.is_label_released(&labels.tenant))
            else {
                continue;
            };
            let name = counter.name().to_owned();
            drop(counter);

            let LedgerLabels {
                component,
                signal,
                outcome,
                reason,
                ..
            } = labels;
            if let Ok(total) = wal.open_counter(&format!(
                "{component}/{signal}/{RELEASED}/{outcome}/{reason}"
            )) {
                wal.remove_counter(&name, Some(&total));
            }
        }
    }
}

impl LedgerState {
    /// All counts, by the series under which they were counted.
    pub(super) fn series_rows(
        &self,
        series: &BTreeMap<QueueLabels, wal::QueueStats>,
    ) -> BTreeMap<LedgerLabels, u64> {
        let mut rows = self.rows(series);
        for (labels, offset) in &self.offsets.lock().0 {
            let items = rows.entry(labels.clone()).or_default();
            *items = items.saturating_add_signed(*offset);
        }
        rows
    }
}

pub(super) fn encode_released(
    rows: &BTreeMap<LedgerLabels, u64>,
    encoder: &mut DescriptorEncoder<'_>,
) -> fmt::Result {
    let mut family = encoder.encode_descriptor(
        "corten_ledger_released_items",
        "Final counts of the series of corten_ledger_items whose tenant label was released",
        None,
        MetricType::Counter,
    )?;
    for (labels, items) in rows.iter().filter(|(labels, _)| labels.tenant == RELEASED) {
        let labels = [
            ("component", labels.component.as_str()),
            ("signal", labels.signal),
            ("outcome", labels.outcome.as_str()),
            ("reason", labels.reason.as_str()),
        ];
        ConstCounter::new(*items).encode(family.encode_family(&labels)?)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list_counts(ledger: &Ledger) -> Vec<String> {
        let (series, _) = ledger.queue_series(&ledger.shared.retiring());
        let rows = ledger.shared.series_rows(&series).into_iter();
        rows.filter(|(_, items)| *items > 0)
            .map(|(labels, items)| format!("{} {} {items}", labels.tenant, labels.outcome))
            .collect()
    }

    async fn deliver_next(queue: &wal::Queue) {
        let mut reader = queue.reader().unwrap();
        queue.ack(
            reader.next().await.unwrap().position,
            wal::Outcome::Delivered,
        );
    }

    #[tokio::test]
    async fn counts_stay_in_their_series_when_labels_change() {
        let directory = tempfile::tempdir().unwrap();
        let wal = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
        let ledger = Ledger::default();
        ledger.follow(wal.clone());
        for number in 1..TENANTS_LABELLED {
            ledger
                .labels()
                .record(&Tenant::sanitize(&number.to_string()), 1000);
        }

        let mut queues = Vec::new();
        for (tenant, records) in [("quiet", &[1][..]), ("busy", &[100, 20])] {
            let queue = wal
                .queue(&format!("a.b.c/logs/{tenant}"), wal::QueueLimits::default())
                .unwrap();
            for &items in records {
                ledger.labels().record(&Tenant::sanitize(tenant), items);
                let record = wal::Record {
                    payload: "x".into(),
                    attributes: "".into(),
                    items,
                    accepted_at: std::time::SystemTime::now(),
                };
                wal.commit(vec![wal::Append {
                    queues: (&queue).into(),
                    record,
                }])
                .await
                .unwrap();
            }
            deliver_next(&queue).await;
            queues.push(queue);
        }

        ledger.reassign_labels(&HashSet::new());
        let other = [
            "(other) accepted 120",
            "(other) delivered 100",
            "(other) dropped 20",
        ];
        assert_eq!(list_counts(&ledger)[..3], other);
        assert_eq!(
            list_counts(&ledger)[3..],
            [
                "[released] accepted 1",
                "[released] delivered 1",
                "busy accepted 20"
            ]
        );

        deliver_next(&queues[1]).await;
        for queue in &queues {
            assert!(ledger.retire_queue(queue.name()).await);
        }
        ledger.reassign_labels(&["quiet", "busy"].map(Tenant::sanitize).into());
        assert_eq!(list_counts(&ledger)[..3], other);
        assert_eq!(
            list_counts(&ledger)[3..],
            ["[released] accepted 21", "[released] delivered 21"]
        );
        assert!(
            wal.counters()
                .iter()
                .all(|counter| !counter.name().contains("busy"))
        );
    }
}
