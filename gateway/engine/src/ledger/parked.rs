//! Reports how much of the queued data is parked.

use std::{collections::BTreeMap, fmt};

use prometheus_client::{
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, gauge::ConstGauge},
};

use super::{LedgerState, QueueLabels, RetryableFailure};
use crate::batch::{QueueKind, QueueLocation};

/// Queued data that is retried separately, because the backend keeps failing on it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ParkedData {
    /// The number of items.
    pub items: u64,
    /// The failure of one of the parked queues. There is none before the first retry.
    pub failure: Option<RetryableFailure>,
}

impl LedgerState {
    /// Adds a queue to the parked data of its account, if it holds any.
    pub(super) fn add_parked(
        &self,
        accounts: &mut BTreeMap<QueueLabels, ParkedData>,
        labels: &QueueLabels,
        stats: &wal::QueueStats,
    ) {
        if stats.items > 0 && QueueKind::parse(&stats.name).location().is_parked() {
            let parked = accounts.entry(labels.clone()).or_default();
            parked.items += stats.items;
            if parked.failure.is_none() {
                parked.failure = self.failures.get(&stats.name);
            }
        }
    }

    pub(super) fn encode_parked(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        self.encode_items(
            encoder,
            "corten_queue_parked_items",
            "Number of queued items that are retried separately, because the backend keeps failing \
             on them while it accepts other data",
            QueueLocation::is_parked,
        )?;
        self.encode_items(
            encoder,
            "corten_queue_waiting_items",
            "Number of queued samples that wait until other cluster members have delivered older ones",
            QueueLocation::is_waiting,
        )
    }

    fn encode_items(
        &self,
        encoder: &mut DescriptorEncoder<'_>,
        name: &str,
        help: &str,
        is_selected: fn(QueueLocation) -> bool,
    ) -> fmt::Result {
        let mut parked_items: BTreeMap<QueueLabels, u64> = BTreeMap::new();
        for stats in self.wal.get().into_iter().flat_map(wal::Wal::iter_queues) {
            let kind = QueueKind::parse(&stats.name);
            if is_selected(kind.location())
                && let Some((component, key)) = kind.owner_and_key()
            {
                let labels = QueueLabels {
                    component: component.to_owned(),
                    signal: key.signal.as_str(),
                    tenant: self.tenants.label_for(&key.tenant).to_string(),
                };
                *parked_items.entry(labels).or_default() += stats.items;
            }
        }

        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (labels, items) in parked_items {
            ConstGauge::new(items as f64).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}
