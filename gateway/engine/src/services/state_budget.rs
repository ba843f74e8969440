//! The budget for memory that components keep between requests (`--memory.state-budget`).
//!
//! It is separate from the budget for requests, because state is released only when it expires, and
//! must not make receivers refuse data until then.

use std::{
    collections::HashMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};
use protos::{StateCharge, StateMeter};
use tokio::time::Instant;

use crate::batch::Tenant;

/// A tenant may hold this multiple of the memory that is still free, which is seven eighths of the
/// budget if it is alone.
const SHARE_OF_FREE: usize = 7;

/// The minimum time between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The memory that the state of all components may use. It starts unlimited. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct StateBudget(Arc<Mutex<StateUsage>>);

#[derive(Debug, Default)]
struct StateUsage {
    limit: Option<usize>,
    used: usize,
    tenants: HashMap<Tenant, usize>,
    refusals: u64,
    last_warning: Option<Instant>,
}

#[derive(Debug)]
struct StateReservation {
    budget: StateBudget,
    component: Arc<str>,
    tenant: Tenant,
    bytes: usize,
}

impl StateBudget {
    /// Sets the size of the budget.
    pub fn set_limit(&self, bytes: u64) {
        self.usage().limit = usize::try_from(bytes).ok();
    }

    /// Makes a component's state for one tenant count towards the budget, unless it already does.
    pub fn attach(&self, charge: &mut StateCharge, component: &Arc<str>, tenant: &Tenant) {
        charge.attach(|| {
            Box::new(StateReservation {
                budget: self.clone(),
                component: component.clone(),
                tenant: tenant.clone(),
                bytes: 0,
            })
        });
    }

    /// Returns an empty charge that counts towards the budget.
    pub fn charge(&self, component: &Arc<str>, tenant: &Tenant) -> StateCharge {
        let mut charge = StateCharge::default();
        self.attach(&mut charge, component, tenant);
        charge
    }

    fn usage(&self) -> MutexGuard<'_, StateUsage> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StateUsage {
    /// The bytes that a tenant may add.
    fn available(&self, tenant: &Tenant) -> usize {
        let free = self.limit.unwrap_or(usize::MAX).saturating_sub(self.used);
        let held = self.tenants.get(tenant).copied().unwrap_or_default();
        // The largest n for which held + n <= share * (free - n).
        free.saturating_mul(SHARE_OF_FREE).saturating_sub(held) / (SHARE_OF_FREE + 1)
    }

    fn replace(&mut self, tenant: &Tenant, old: usize, new: usize) {
        self.used = self.used - old + new;
        let held = self.tenants.remove(tenant).unwrap_or_default() - old + new;
        if held > 0 {
            self.tenants.insert(tenant.clone(), held);
        }
    }
}

impl StateMeter for StateReservation {
    fn reserve(&mut self, needed: usize, wanted: usize) -> Option<usize> {
        let mut usage = self.budget.usage();
        let bytes = wanted.min(self.bytes + usage.available(&self.tenant));
        if bytes >= needed {
            usage.replace(&self.tenant, self.bytes, bytes);
            self.bytes = bytes;
            return Some(bytes);
        }
        usage.refusals += 1;
        if usage
            .last_warning
            .is_none_or(|at| at.elapsed() >= WARNING_INTERVAL)
        {
            usage.last_warning = Some(Instant::now());
            drop(usage);
            tracing::warn!(
                component = %self.component, tenant = %self.tenant, bytes = self.bytes,
                "no memory is available for more series or buffered data: reduce the cardinality, \
                 or raise --memory.state-budget"
            );
        }
        None
    }

    fn set(&mut self, bytes: usize) {
        self.budget.usage().replace(&self.tenant, self.bytes, bytes);
        self.bytes = bytes;
    }
}

impl Drop for StateReservation {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl Collector for StateBudget {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let usage = self.usage();
        for (name, help, bytes) in [
            (
                "corten_memory_state_bytes",
                "Estimated memory of the state that components keep between requests",
                usage.used,
            ),
            (
                "corten_memory_state_limit_bytes",
                "Memory limit for the state of components (--memory.state-budget)",
                usage.limit.unwrap_or(usize::MAX),
            ),
        ] {
            let gauge = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            ConstGauge::new(bytes as f64).encode(gauge)?;
        }
        ConstCounter::new(usage.refusals).encode(encoder.encode_descriptor(
            "corten_memory_state_refusals",
            "Number of times that a component's state could not grow within --memory.state-budget",
            None,
            MetricType::Counter,
        )?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tenant_leaves_memory_for_others_and_releases_its_own() {
        let budget = StateBudget::default();
        budget.set_limit(800);
        let [mut noisy, mut second, mut quiet] = ["noisy", "noisy", "quiet"]
            .map(|tenant| budget.charge(&"a.b".into(), &Tenant::new(tenant).unwrap()));
        assert_eq!((0..800).filter(|_| noisy.grow(1)).count(), 700);
        assert!(!second.grow(1));
        assert!(quiet.grow(80));
        noisy.set(100);
        assert!(second.grow(400));
        drop((noisy, second, quiet));
        let usage = budget.usage();
        assert_eq!((usage.used, usage.tenants.len()), (0, 0));
    }
}
