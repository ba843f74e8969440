//! Exposes how much of the queued data is parked.

use std::{collections::BTreeMap, fmt};

use prometheus_client::{
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, gauge::ConstGauge},
};

use super::{LedgerState, QueueLabels};
use crate::batch::{QueueKey, QueueLocation};

impl LedgerState {
    pub(super) fn encode_parked(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        self.encode_items(
            encoder,
            "corten_queue_parked_items",
            "Number of queued items that are retried separately, because the backend keeps failing \
             on them while it accepts other data",
            QueueLocation::is_failing,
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
            if is_selected(QueueLocation::from_queue_name(&stats.name))
                && let Some((component, key)) = QueueKey::parse(&stats.name)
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
