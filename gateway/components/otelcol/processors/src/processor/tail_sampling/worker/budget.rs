//! Connects a tenant's adaptive sampler to its limits, the cluster, the journal and the web UI.

use std::{
    collections::BTreeMap,
    sync::{Arc, Once},
    time::Duration,
};

use engine::batch::Tenant;
use parking_lot::{Mutex, MutexGuard};
use syntax::Object;
use tokio::time::Instant;

use super::{
    super::{
        adaptive::{AdaptiveSampler, BudgetContext, RatesSnapshot},
        journal::DecisionJournal,
    },
    SharedState,
};

/// The longest time for which changed rates are only in memory.
const STORE_INTERVAL: Duration = Duration::from_secs(15);

/// The number of keys per policy in the debug information, which the tenants share equally.
const DESCRIBED_KEYS_MAX: usize = 20_000;

/// The samplers of the running workers.
#[derive(Default)]
pub(crate) struct TenantBudgets(Mutex<BTreeMap<Tenant, Arc<Mutex<AdaptiveSampler>>>>);

impl TenantBudgets {
    pub(crate) fn debug_info(&self) -> Vec<(&'static str, Object)> {
        let samplers = self.0.lock().clone();
        let limit = DESCRIBED_KEYS_MAX.div_ceil(samplers.len().max(1));
        samplers
            .iter()
            .flat_map(|(tenant, sampler)| sampler.lock().describe_keys(tenant, limit))
            .map(|row| ("adaptive_key", row))
            .collect()
    }
}

pub(super) struct TenantBudget {
    common: Arc<SharedState>,
    tenant: Tenant,
    sampler: Arc<Mutex<AdaptiveSampler>>,
    /// The first change since the rates were stored.
    changed_at: Option<Instant>,
}

impl TenantBudget {
    /// Returns `None` if there is no adaptive policy.
    pub(super) fn new(
        common: &Arc<SharedState>,
        tenant: &Tenant,
        rates: &RatesSnapshot,
    ) -> Option<Self> {
        if common.rules.conditions.adaptive_policies().is_empty() {
            return None;
        }

        let sampler =
            AdaptiveSampler::new(&common.rules, rates, || common.ctx.state_charge(tenant));
        let sampler = Arc::new(Mutex::new(sampler));
        common
            .budgets
            .0
            .lock()
            .insert(tenant.clone(), sampler.clone());
        Some(Self {
            common: common.clone(),
            tenant: tenant.clone(),
            sampler,
            changed_at: None,
        })
    }

    /// Returns the sampler, updated with the current limits and cluster size.
    pub(super) fn begin_round(&mut self) -> MutexGuard<'_, AdaptiveSampler> {
        self.changed_at.get_or_insert_with(Instant::now);

        let services = self.common.ctx.services();
        let owners = services.cluster().owners().borrow().clone();
        // A node that is joining or leaving decides traces without being in the ring.
        let peers = owners.shared().map_or(0, |(me, ring)| {
            ring.members().iter().filter(|name| *name != me).count()
        });
        let readers = services
            .shared_log()
            .get()
            .and_then(|log| log.readers(self.common.ctx.id()));

        if peers > 0 && readers.is_none() && self.common.routing.is_none() {
            static WARNING: Once = Once::new();
            WARNING.call_once(|| {
                tracing::warn!(
                    component = %self.common.ctx.id(),
                    "each node spends an equal part of the adaptive budget; enable clustering in \
                     this component, unless traces are already sharded by trace ID"
                );
            });
        }

        let mut sampler = self.sampler.lock();
        sampler.set_context(BudgetContext {
            spans_per_second: services
                .tenants()
                .limits(&self.tenant)
                .sampled_spans_per_second,
            nodes: readers.unwrap_or(peers + 1),
            now: Duration::from_nanos(support::clock::nanoseconds()),
        });
        sampler
    }

    pub(super) fn has_changed(&self) -> bool {
        self.changed_at.is_some()
    }

    pub(super) fn is_store_due(&self) -> bool {
        self.changed_at
            .is_some_and(|time| time.elapsed() >= STORE_INTERVAL)
    }

    /// Stores the rates if they have changed.
    pub(super) async fn store_rates(&mut self, journal: &mut DecisionJournal) {
        if self.changed_at.take().is_none() {
            return;
        }

        let rates = self.sampler.lock().snapshot();
        if let Err(error) = journal.store_rates(rates).await {
            let component = self.common.ctx.id();
            tracing::warn!(%component, "failed to persist adaptive sampling rates: {error}");
        }
    }
}

impl Drop for TenantBudget {
    fn drop(&mut self) {
        self.common.budgets.0.lock().remove(&self.tenant);
    }
}
