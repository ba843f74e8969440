//! The budget for memory that components keep between requests (`--memory.limit` or
//! `--memory.state-budget`).
//!
//! It is separate from the budget for requests, because state is released only when it expires, and
//! must not make receivers refuse all data until then.

use std::{
    collections::{HashMap, HashSet},
    fmt,
    panic::{RefUnwindSafe, UnwindSafe},
    sync::Arc,
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};
use protos::{StateCharge, StateMeter};
use tokio::time::Instant;

use crate::{
    batch::{BatchContext, MemoryPlan, MemoryWaiters, Refusal, RefusalKind, Tenant},
    tenancy::StateAccounts,
};

/// A tenant may hold this multiple of the memory that is still free, which is seven eighths of the
/// budget if it is alone.
const SHARE_OF_FREE: f64 = 7.0;

/// The same for memory that is measured to be free. Up to three quarters of a tenant's estimate are
/// for copies that exist only during a flush or while a table grows, and those must still fit.
const SHARE_OF_MEASURED_FREE: f64 = 4.0 / 3.0;

/// Tenants flush and grow at the same time, so this part of the others' estimates must fit as well.
const OTHERS_WEIGHT: f64 = 0.5;

/// The others count as at most this multiple of a tenant's own estimate, so that a small tenant can
/// still grow when the large ones have stopped.
const OTHERS_MULTIPLE_MAX: f64 = 32.0;

/// An exact charge may hold this multiple of the memory that is still free, so that the largest one
/// stops first.
const EXACT_SHARE_OF_FREE: usize = 4;

/// Exact charges up to this size can always share [`MemoryPlan::small_targets`], so that
/// other work cannot keep small scrape targets from starting.
const SMALL_BYTES: usize = 1 << 20;

/// A blocked input opens again when the tenant's state can grow by this fraction (1/n).
const REOPEN_DIVISOR: usize = 16;

/// Series expire slowly, so an earlier retry would rarely succeed.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// The minimum time between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The memory that the state of all components may use. It starts unlimited. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct StateBudget(Arc<StateAccount>);

#[derive(Debug, Default)]
struct StateAccount {
    usage: Mutex<StateUsage>,
    waiters: MemoryWaiters,
}

// `StateMeter` requires these. The usage is an estimate, so it stays usable after a panic.
impl UnwindSafe for StateBudget {}
impl RefUnwindSafe for StateBudget {}

#[derive(Debug, Default)]
struct StateUsage {
    limit: Option<usize>,
    /// The memory limit of the process, if `limit` is derived from it.
    process_limit: Option<u64>,
    used: usize,
    /// The part of `used` in exact charges, and the part of that in small ones.
    exact: usize,
    exact_small: usize,
    tenants: HashMap<Tenant, usize>,
    /// The components whose queued data has taken a tenant over its share.
    blocked_inputs: HashMap<Tenant, HashSet<Arc<str>>>,
    refusals: u64,
    last_warning: Option<Instant>,
}

#[derive(Debug)]
struct StateReservation {
    budget: StateBudget,
    component: Arc<str>,
    /// `None` for an exact charge.
    tenant: Option<Tenant>,
    bytes: usize,
}

impl StateBudget {
    /// Sets the size of the budget.
    pub fn set_limit(&self, bytes: u64) {
        self.usage().limit = usize::try_from(bytes).ok();
        self.waiters().wake();
    }

    /// Derives the budget from the resident memory of the process and its limit. Sizes of state are
    /// upper estimates, so a limit on their sum would refuse series that fit.
    pub fn follow_process(&self, resident: u64, limit: u64) {
        let free = (limit - MemoryPlan::new(limit, None).code_and_kernel).saturating_sub(resident);
        let mut usage = self.usage();
        usage.process_limit = Some(limit);
        usage.limit = usize::try_from(free.saturating_add(usage.used as u64)).ok();
        drop(usage);
        self.waiters().wake();
    }

    /// The tasks that wait until a charge can grow.
    pub fn waiters(&self) -> &MemoryWaiters {
        &self.0.waiters
    }

    /// The memory that must stay free for the next flush of all state, in bytes.
    pub fn flush_bytes(&self) -> u64 {
        self.usage().flush_bytes() as u64
    }

    /// The memory that queues may use, and the flag that determines it.
    pub(super) fn queue_capacity(&self) -> (u64, &'static str) {
        let usage = self.usage();
        let fixed = usage.limit.map_or(u64::MAX, |limit| limit as u64);
        (
            usage
                .process_limit
                .map_or(fixed, |limit| MemoryPlan::new(limit, None).open_queues),
            usage.flag(),
        )
    }

    /// The flag that determines the budget, for error messages.
    pub fn flag(&self) -> &'static str {
        self.usage().flag()
    }

    /// Handles a batch whose series exceed its tenant's share. A batch without a client proceeds, so
    /// that nothing is lost and no queue stalls. The component that held it refuses input instead.
    ///
    /// # Errors
    /// If the batch has a client that can retry it.
    pub fn push_back(&self, component: &str, context: &BatchContext) -> Result<(), Refusal> {
        let mut usage = self.usage();
        let tenant = &context.tenant;
        if let Some(holder) = &context.held_by {
            let blocked = usage.blocked_inputs.entry(tenant.clone()).or_default();
            blocked.insert(holder.clone());
            return Ok(());
        }
        let limit = usage
            .process_limit
            .unwrap_or(usage.limit.unwrap_or_default() as u64);
        let message = format!(
            "tenant \"{tenant}\" has used its share of {} = {limit} with about {} bytes of series, \
             so {component} cannot accept new ones; reduce the cardinality, or retry later",
            usage.flag(),
            usage.held(tenant)
        );
        Err(Refusal {
            kind: RefusalKind::Throttled {
                retry_after: RETRY_AFTER,
            },
            reason: "state_memory",
            cause: None,
            message: message.into(),
        })
    }

    /// Checks whether a component may queue a batch.
    ///
    /// # Errors
    /// While the tenant is over its share because of data that the component queued earlier.
    pub fn check_input(&self, component: &str, context: &BatchContext) -> Result<(), Refusal> {
        let mut usage = self.usage();
        let tenant = &context.tenant;
        let blocked = usage.blocked_inputs.get(tenant);
        if !blocked.is_some_and(|blocked| blocked.contains(component)) {
            return Ok(());
        }
        if usage.available(tenant) >= usage.held(tenant) / REOPEN_DIVISOR {
            usage.blocked_inputs.remove(tenant);
            return Ok(());
        }
        drop(usage);
        self.push_back(component, context)
    }

    /// Makes a component's state for one tenant count towards the budget, unless it already does.
    pub fn attach(&self, charge: &mut StateCharge, component: &Arc<str>, tenant: &Tenant) {
        charge.attach(|| {
            Box::new(StateReservation {
                budget: self.clone(),
                component: component.clone(),
                tenant: Some(tenant.clone()),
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

    /// Returns an empty charge for state that belongs to no tenant and is never copied as a whole.
    /// Its size is its resident memory, so it may use more of the free memory than an estimate.
    pub fn exact_charge(&self, component: &Arc<str>) -> StateCharge {
        let mut charge = StateCharge::default();
        charge.attach(|| {
            Box::new(StateReservation {
                budget: self.clone(),
                component: component.clone(),
                tenant: None,
                bytes: 0,
            })
        });
        charge
    }

    fn usage(&self) -> MutexGuard<'_, StateUsage> {
        self.0.usage.lock()
    }
}

impl StateAccounts for StateBudget {
    fn attach_charge(&self, charge: &mut StateCharge, tenant: &Tenant) {
        self.attach(charge, &"tenancy".into(), tenant);
    }
}

impl StateUsage {
    /// The flag that determines the budget.
    fn flag(&self) -> &'static str {
        self.process_limit
            .map_or("--memory.state-budget", |_| "--memory.limit")
    }

    fn held(&self, tenant: &Tenant) -> usize {
        self.tenants.get(tenant).copied().unwrap_or_default()
    }

    /// The bytes that a tenant may add.
    fn available(&self, tenant: &Tenant) -> usize {
        let free = self.limit.unwrap_or(usize::MAX).saturating_sub(self.used);
        let free = free as f64;
        let held = self.held(tenant) as f64;
        // The largest n for which weight * (held + n) + others <= share * (free - n).
        let solve = |share: f64, weight: f64, others: f64| {
            ((share * free - weight * held - others) / (share + weight)) as usize
        };
        if self.process_limit.is_none() {
            return solve(SHARE_OF_FREE, 1.0, 0.0);
        }
        let others = OTHERS_WEIGHT * ((self.used - self.exact) as f64 - held);
        let if_small = solve(SHARE_OF_MEASURED_FREE, 1.0 + OTHERS_MULTIPLE_MAX, 0.0);
        solve(SHARE_OF_MEASURED_FREE, 1.0, others).max(if_small)
    }

    /// About half of an estimate is for copies that exist only during a flush.
    fn flush_bytes(&self) -> usize {
        (self.used - self.exact) / 2
    }

    /// The bytes that an exact charge of `held` bytes may add.
    fn available_exact(&self, held: usize) -> usize {
        let limit = self.limit.unwrap_or(usize::MAX);
        let flush_bytes = self.process_limit.map_or(0, |_| self.flush_bytes());
        let free = limit.saturating_sub(self.used + flush_bytes);
        // Many charges together must not take all of a fixed budget from the tenants.
        let (size, weight) = match self.process_limit {
            Some(process_limit) => (process_limit as usize, held),
            None => (limit, self.exact),
        };
        let share = free
            .saturating_mul(EXACT_SHARE_OF_FREE)
            .saturating_sub(weight);
        let guaranteed = (MemoryPlan::new(size as u64, None).small_targets as usize)
            .max(2 * SMALL_BYTES)
            .saturating_sub(self.exact_small);
        (share / (EXACT_SHARE_OF_FREE + 1)).max(guaranteed.min(SMALL_BYTES.saturating_sub(held)))
    }

    fn replace(&mut self, tenant: Option<&Tenant>, old: usize, new: usize) {
        self.used = self.used - old + new;
        let Some(tenant) = tenant else {
            let if_small = |bytes: usize| if bytes <= SMALL_BYTES { bytes } else { 0 };
            self.exact = self.exact - old + new;
            self.exact_small = self.exact_small - if_small(old) + if_small(new);
            return;
        };
        let held = self.tenants.remove(tenant).unwrap_or_default() - old + new;
        if held > 0 {
            self.tenants.insert(tenant.clone(), held);
        } else {
            self.blocked_inputs.remove(tenant);
        }
    }
}

impl StateMeter for StateReservation {
    fn reserve(&mut self, needed: usize, wanted: usize) -> Option<usize> {
        let mut usage = self.budget.usage();
        let available = match &self.tenant {
            Some(tenant) => usage.available(tenant),
            None => usage.available_exact(self.bytes),
        };
        let bytes = wanted.min(self.bytes + available);
        if bytes >= needed {
            usage.replace(self.tenant.as_ref(), self.bytes, bytes);
            self.bytes = bytes;
            return Some(bytes);
        }
        usage.refusals += 1;
        if usage
            .last_warning
            .is_none_or(|at| at.elapsed() >= WARNING_INTERVAL)
        {
            usage.last_warning = Some(Instant::now());
            let flag = usage.flag();
            drop(usage);
            let tenant = self.tenant.clone().unwrap_or_default();
            tracing::warn!(
                component = %self.component, %tenant, bytes = self.bytes,
                "no memory is available for more series or buffered data: reduce the cardinality, \
                 or raise {flag}"
            );
        }
        None
    }

    fn set(&mut self, bytes: usize) {
        self.budget
            .usage()
            .replace(self.tenant.as_ref(), self.bytes, bytes);
        if bytes < self.bytes {
            self.budget.waiters().wake();
        }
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
                "Memory limit for the state of components",
                usage.limit.unwrap_or(usize::MAX),
            ),
        ] {
            let gauge = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            ConstGauge::new(bytes as f64).encode(gauge)?;
        }
        ConstCounter::new(usage.refusals).encode(encoder.encode_descriptor(
            "corten_memory_state_refusals",
            "Number of times that a component's state reached its memory limit",
            None,
            MetricType::Counter,
        )?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_budget_depends_on_measured_memory_and_not_on_the_sum_of_estimates() {
        let budget = StateBudget::default();
        let [mut first, mut second, mut third, mut quiet] = ["a", "b", "c", "quiet"]
            .map(|tenant| budget.charge(&"a.b".into(), &Tenant::new(tenant).unwrap()));
        for charge in [&mut first, &mut second, &mut third] {
            budget.follow_process(0, 1600);
            assert!(charge.grow(550));
        }
        budget.follow_process(600, 1600);
        assert!(!first.grow(100));
        assert!(quiet.grow(100));
        assert_eq!(budget.flag(), "--memory.limit");
    }

    #[test]
    fn many_large_tenants_leave_memory_for_flushes_and_small_tenants() {
        let budget = StateBudget::default();
        let charge = |id: u32| budget.charge(&"a.b".into(), &Tenant::new(&id.to_string()).unwrap());
        let mut charges: Vec<_> = (0..50).map(charge).collect();
        let mut resident = 0;
        for _ in 0..200 {
            for charge in &mut charges {
                budget.follow_process(resident, 1_600_000);
                resident += 250 * u64::from(charge.grow(1000));
            }
        }
        assert!((400_000..800_000).contains(&resident), "{resident}");
        assert!(charge(50).grow(20_000));
    }

    #[test]
    fn queued_data_blocks_only_its_own_input_until_series_expire() {
        let budget = StateBudget::default();
        budget.set_limit(800);
        let context = |tenant: &str, holder: Option<&str>| BatchContext {
            tenant: Tenant::new(tenant).unwrap(),
            held_by: holder.map(Arc::from),
            ..BatchContext::default()
        };
        let is_open = |component: &str, tenant: &str| {
            budget
                .check_input(component, &context(tenant, None))
                .is_ok()
        };
        let queued = context("noisy", Some("second"));
        let mut charge = budget.charge(&"series".into(), &queued.tenant);
        charge.begin_request(true);
        assert!(charge.grow(720) && charge.is_over_limit());
        budget.push_back("series", &queued).unwrap();
        assert!(!is_open("second", "noisy"));
        assert!(is_open("second", "quiet") && is_open("first", "noisy"));
        budget
            .check_input("second", &context("noisy", Some("first")))
            .unwrap();
        assert!(!is_open("first", "noisy"));
        charge.set(100);
        assert!(is_open("first", "noisy") && is_open("second", "noisy"));
    }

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

    #[test]
    fn exact_charge_leaves_memory_for_the_flush_of_other_state() {
        let budget = StateBudget::default();
        let mut series = budget.charge(&"a.b".into(), &Tenant::default());
        series.set(100 << 20);
        budget.follow_process(50 << 20, 160 << 20);
        let mut target = budget.exact_charge(&"c.d".into());
        assert!(!target.grow(50 << 20));
        assert!(target.grow(20 << 20));
    }
}
