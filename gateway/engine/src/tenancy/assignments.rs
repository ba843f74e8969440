//! Counts received data for the last tenant that the pipeline assigns to it, which is the tenant
//! for which it is sent.

use super::{TenantRegistry, series_keys, usage_counters::UsageTotal};
use crate::batch::{Batch, Payload, ReceivedData, Signal, SignalUsage, Tenant, TenantAssignments};

impl TenantAssignments {
    /// Measures the batch from which these assignments result, by the tenants that it had before.
    pub(crate) fn measure_original(&self, batch: &Batch) -> Vec<(Tenant, ReceivedData)> {
        let (payload, tenant) = (&batch.payload, &batch.context.tenant);
        if let Payload::Loki(loki) = payload {
            return ReceivedData::of_streams(loki, tenant);
        }

        let usage = SignalUsage {
            bytes: payload.uncompressed_bytes(),
            items: payload.items(),
        };
        // Hashing is the expensive part, and has often been done for the whole batch.
        let series = if self.total.has_series() && self.total.usage.items != usage.items {
            series_keys::sketch_hashes(payload)
        } else {
            self.total.series.clone()
        };
        vec![(tenant.clone(), ReceivedData { usage, series })]
    }

    /// The totals that grow because the data no longer belongs to `previous`.
    fn changes<'a>(
        &'a self,
        previous: &'a Tenant,
    ) -> impl Iterator<Item = (&'a Tenant, UsageTotal, SignalUsage)> {
        let kept = self.tenants.get(previous).map(|data| data.usage);
        let lost = self.total.usage.saturating_sub(kept.unwrap_or_default());
        let others = self.tenants.iter().filter(move |it| it.0 != previous);
        others
            .map(|(tenant, data)| (tenant, UsageTotal::ReassignedIn, data.usage))
            .chain([(previous, UsageTotal::ReassignedOut, lost)])
            .filter(|(.., usage)| usage.items > 0)
    }
}

impl TenantRegistry {
    /// Measures a payload for [`TenantAssignments::complete`].
    pub fn measure(&self, payload: &Payload) -> ReceivedData {
        let usage = SignalUsage {
            bytes: payload.uncompressed_bytes(),
            items: payload.items(),
        };
        self.measure_series(payload, usage)
    }

    /// Like [`TenantRegistry::measure`], for a payload whose size is known.
    pub(crate) fn measure_series(&self, payload: &Payload, usage: SignalUsage) -> ReceivedData {
        let mut data = ReceivedData::from(usage);
        if self.counts_series() {
            data.series = series_keys::sketch_hashes(payload);
        }
        data
    }

    /// The increments for the commit that stores reassigned data. After the commit, the caller must
    /// call [`TenantRegistry::count_assignments`].
    pub(crate) fn reassigned_increments(
        &self,
        previous: &Tenant,
        assignments: &TenantAssignments,
    ) -> Vec<(wal::PersistentCounter, u64)> {
        let Some(signal) = assignments.signal else {
            return Vec::new();
        };
        let changes = assignments.changes(previous);
        let increments = changes
            .filter_map(|(tenant, total, usage)| self.increments(tenant, &total, signal, usage));
        increments.flatten().collect()
    }

    /// Counts the assignments of a durable batch. If `was_queued`, its series already count for
    /// `previous`.
    pub(crate) fn count_assignments(
        &self,
        previous: &Tenant,
        assignments: &TenantAssignments,
        was_queued: bool,
    ) {
        let Some(signal) = assignments.signal else {
            return;
        };
        let now = self.now();
        for (tenant, total, usage) in assignments.changes(previous) {
            self.count(tenant, usage.bytes, (0, 0), |of| {
                total.add(of, signal, usage);
            });
            if was_queued && signal == Signal::Metrics && total == UsageTotal::ReassignedOut {
                self.state(tenant).lock().series_reassigned = Some(now);
            }
        }

        for (tenant, data) in &assignments.tenants {
            if data.series.is_empty() || was_queued && tenant == previous {
                continue;
            }
            let state = self.state(tenant);
            let sketch = &mut state.lock().received_series;
            for hash in &data.series {
                sketch.insert(*hash, now);
            }
        }
    }
}
