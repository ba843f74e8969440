//! The current policy and the state of every tenant.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use arc_swap::{ArcSwap, ArcSwapOption};
use parking_lot::{Mutex, RwLock};
use tokio::time::Instant;

use super::{
    BudgetGossip, StateAccounts, TenantLimits, TenantPolicy, TenantRates, TenantUsage,
    attached_queues::AttachedQueues, limiter::TenantLimiter, rate::RequestCost,
    recent_usage::RecentUsage, series::SeriesCapacity, series_keys, series_moves::SeriesMoves,
    series_sketch::ExpiringSketch, usage::increase_count, usage_counters::UsageCounters,
    usage_handoff::InheritedUsage,
};
use crate::batch::{Batch, Refusal, Signal, SignalUsage, Tenant, TenantLabels, TenantWeights};

/// The tenants whose usage is kept by name. Clients can choose tenant names, so the smallest ones
/// beyond this number are added to [`OTHER`].
pub(super) const TENANTS_KEPT: usize = 20_000;

/// If more tenants than this arrive between two evictions, the rest share the state of [`OTHER`].
const TENANTS_MAX: usize = 2 * TENANTS_KEPT;

/// The tenants that get their own label value in metrics.
pub(crate) const TENANTS_LABELLED: usize = 250;

/// The default time without data after which a tenant is released.
const IDLE_TIMEOUT: Duration = Duration::from_hours(1);

/// The registry's clock at the start, so that it can date a peer's series from before that.
const CLOCK_START_SECONDS: u64 = 1 << 24;

/// The name under which all further tenants are counted.
pub(super) const OTHER: &str = Tenant::OVERFLOW_NAME;

/// The limits and usage of all tenants. Cheap to clone.
#[derive(Clone, Debug)]
pub struct TenantRegistry(pub(super) Arc<RegistryState>);

#[derive(Debug)]
pub(super) struct RegistryState {
    pub(super) policy: ArcSwapOption<TenantPolicy>,
    pub(super) is_sealed: AtomicBool,
    pub(super) queues: AttachedQueues,
    pub(super) budgets: OnceLock<Arc<dyn BudgetGossip>>,
    pub(super) inherited: Mutex<InheritedUsage>,
    pub(super) tenants: RwLock<HashMap<Tenant, Arc<Mutex<TenantState>>>>,
    labels: TenantLabels<TENANTS_LABELLED>,
    /// The usage that tenants have had in this run while they had no label. The sum of their totals
    /// would jump whenever a label moves.
    pub(super) unlabelled: Mutex<TenantUsage>,
    series_capacity: Arc<SeriesCapacity>,
    /// Locked while the tenants are updated from it.
    pub(super) moves: tokio::sync::Mutex<SeriesMoves>,
    /// A copy of `moves` for tenants that become active between two updates.
    pub(super) published_moves: ArcSwap<SeriesMoves>,
    started: Instant,
    /// Whether usage has changed since it was saved.
    pub(super) is_dirty: AtomicBool,
    /// Held while the usage file is written.
    pub(super) saving: Mutex<()>,
    /// Absent during validation.
    pub(super) wal: OnceLock<wal::Wal>,
}

#[derive(Debug, Default)]
pub(super) struct TenantState {
    pub(super) usage: TenantUsage,
    pub(super) recent: RecentUsage,
    /// Absent without a policy, and while the tenant is idle.
    pub(super) limiter: Option<Box<TenantLimiter>>,
    /// The time of the last request under a policy, on the registry's clock.
    pub(super) last_seen: u64,
    /// Whether `usage` has changed since the usage of all tenants was saved.
    pub(super) is_changed: bool,
    /// The totals that have grown recently.
    pub(super) counters: Vec<UsageCounters>,
    /// The active series that belong to the tenant, from all sources.
    pub(super) received_series: ExpiringSketch,
    /// When some of those last went to another tenant. A sketch cannot remove them.
    pub(super) series_reassigned: Option<u64>,
    /// The active series of each destination that has any.
    pub(super) sent_series: Vec<(Arc<str>, ExpiringSketch)>,
}

/// A batch's charge against the rate limits of its tenant.
#[derive(Debug)]
pub struct RateCharge(Option<(Arc<Mutex<TenantState>>, RequestCost)>);

impl RateCharge {
    /// Takes the charge back, because the batch was refused for another reason.
    pub fn refund(self) {
        if let Some((state, cost)) = &self.0
            && let Some(limiter) = &mut state.lock().limiter
        {
            limiter.refund(*cost);
        }
    }

    /// Takes back the charge for rejected items, which are assumed to be of average size.
    pub fn refund_items(mut self, rejected: u64) {
        if let Some((_, cost)) = &mut self.0
            && (1..=cost.items).contains(&rejected)
        {
            cost.bytes = cost.bytes.saturating_mul(rejected) / cost.items;
            cost.items = rejected;
            self.refund();
        }
    }
}

impl TenantRegistry {
    /// Creates a registry without a policy. It tracks `series_bytes` of series free of charge.
    pub fn new(series_bytes: u64) -> Self {
        Self(Arc::new(RegistryState {
            policy: ArcSwapOption::empty(),
            is_sealed: AtomicBool::new(false),
            queues: AttachedQueues::default(),
            budgets: OnceLock::new(),
            inherited: Mutex::default(),
            tenants: RwLock::default(),
            labels: TenantLabels::default(),
            unlabelled: Mutex::default(),
            series_capacity: SeriesCapacity::new(series_bytes),
            moves: tokio::sync::Mutex::default(),
            published_moves: ArcSwap::default(),
            started: Instant::now(),
            is_dirty: AtomicBool::new(false),
            saving: Mutex::default(),
            wal: OnceLock::new(),
        }))
    }

    /// Sets where series under a limit are charged once the memory budget's allowance is used up.
    pub(crate) fn set_state_accounts(&self, accounts: impl StateAccounts + 'static) {
        self.0
            .series_capacity
            .accounts
            .get_or_init(|| Box::new(accounts));
    }

    /// Replaces the policy.
    pub fn install(&self, policy: &Arc<TenantPolicy>) {
        self.0.policy.store(Some(policy.clone()));
        self.update_queue_weights();
    }

    /// Removes a policy, unless it has been replaced or the registry is sealed.
    pub fn uninstall(&self, policy: &Arc<TenantPolicy>) {
        if !self.0.is_sealed.load(Ordering::Relaxed) {
            self.0.policy.compare_and_swap(&Some(policy.clone()), None);
            self.update_queue_weights();
        }
    }

    /// Keeps the policy until the process exits, because receivers can stop after its block.
    pub fn seal(&self) {
        self.0.is_sealed.store(true, Ordering::Relaxed);
    }

    /// The policy that applies to a component.
    pub fn policy(&self, component: &str) -> Option<Arc<TenantPolicy>> {
        let policy = self.0.policy.load_full();
        policy.filter(|policy| !policy.excluded_receivers.matches(component))
    }

    /// Whether the configuration has a `tenancy` block.
    pub fn has_policy(&self) -> bool {
        self.0.policy.load().is_some()
    }

    /// How long a tenant's queues, workers and labels stay after its last data.
    pub fn idle_timeout(&self) -> Duration {
        let policy = self.0.policy.load();
        policy
            .as_deref()
            .and_then(|policy| policy.idle_timeout)
            .unwrap_or(IDLE_TIMEOUT)
    }

    /// The label values of the usage metrics.
    pub(crate) fn labels(&self) -> &TenantLabels<TENANTS_LABELLED> {
        &self.0.labels
    }

    /// The tenant's weight under the current policy.
    pub fn weight(&self, tenant: &Tenant) -> u32 {
        let policy = self.0.policy.load();
        policy
            .as_deref()
            .map_or(1, |policy| policy.limits.weight_of(tenant))
    }

    /// The tenant's `log_budget_bytes_per_second` under the current policy.
    pub fn log_budget(&self, tenant: &Tenant) -> Option<u64> {
        let policy = self.0.policy.load();
        policy.as_deref()?.limits.log_budget_of(tenant)
    }

    /// The tenant's effective limits under the current policy.
    pub fn limits(&self, tenant: &Tenant) -> TenantLimits {
        let policy = self.0.policy.load();
        policy
            .as_deref()
            .map(|policy| policy.limits.for_tenant(tenant))
            .unwrap_or_default()
    }

    /// Whether data over a limit is counted but still accepted.
    pub fn only_observes(&self) -> bool {
        self.0
            .policy
            .load()
            .as_deref()
            .is_some_and(|policy| policy.only_observes)
    }

    /// A handle to all weights, which does not keep the registry alive.
    pub fn weights(&self) -> TenantWeights {
        let registry = Arc::downgrade(&self.0);
        TenantWeights::new(move |tenant| {
            registry
                .upgrade()
                .map_or(1, |state| Self(state).weight(tenant))
        })
    }

    /// Checks the rate limits before a request's body is read. Some requests over a limit pass, so
    /// that [`TenantRegistry::charge`] can count their items when it refuses them.
    ///
    /// # Errors
    /// If the tenant is over a limit.
    pub fn check_rates(
        &self,
        policy: &Arc<TenantPolicy>,
        tenant: &Tenant,
        signal: Signal,
    ) -> Result<(), Refusal> {
        if policy.only_observes {
            return Ok(());
        }
        self.with_limiter(policy, tenant, |limiter| {
            limiter.admit(tenant, signal, None)
        })
        .or_else(|refusal| {
            self.over_limit(policy, tenant, refusal, self.estimate_items(tenant, signal))
        })
    }

    /// Estimates the items in a request that is refused unread.
    pub fn estimate_items(&self, tenant: &Tenant, signal: Signal) -> u64 {
        let state = self.state(tenant);
        state
            .lock()
            .limiter
            .as_ref()
            .map_or(1, |limiter| limiter.refusals.estimate_items(signal))
    }

    /// Charges a batch against the rate limits.
    ///
    /// If `continues_request`, the batch is the second signal of a
    /// request. Limits on all signals do not refuse it, because the first signal would exhaust them
    /// again at every retry.
    ///
    /// # Errors
    /// If the tenant is over a limit.
    pub fn charge(
        &self,
        policy: &Arc<TenantPolicy>,
        batch: &Batch,
        continues_request: bool,
    ) -> Result<RateCharge, Refusal> {
        let tenant = &batch.context.tenant;
        let signal = batch.signal();
        let items = batch.items();
        let mut cost = RequestCost {
            signal,
            bytes: batch.payload.uncompressed_bytes(),
            items,
            replicas: 1,
            continues_request,
        };

        let admit = |limiter: &mut TenantLimiter| {
            if let Some(replicas) = &mut limiter.series.replicas
                && let Some(id) =
                    series_keys::find_request_replica(&replicas.labels, &batch.payload)
            {
                cost.replicas = replicas.count_live(id, self.now());
            }
            limiter.admit(tenant, signal, Some(cost))
        };

        let state = self.state(tenant);
        if let Err(refusal) = self.with_limiter_of(&state, policy, tenant, admit) {
            self.over_limit(policy, tenant, refusal, items)?;
            return Ok(RateCharge(None));
        }
        Ok(RateCharge(Some((state, cost))))
    }

    /// Counts data that is durable.
    pub fn count_accepted(&self, tenant: &Tenant, signal: Signal, accepted: SignalUsage) {
        self.count(tenant, accepted.bytes, (accepted.bytes, 0), |usage| {
            usage.receive(signal, accepted)
        });
    }

    /// Counts refused items.
    pub fn count_refused(&self, tenant: &Tenant, reason: &str, items: u64) {
        self.count(tenant, items, (0, items), |usage| {
            increase_count(&mut usage.refused, reason, items)
        });
    }

    /// This node's usage by tenant name, including that of the nodes that it has taken over from.
    pub fn usage(&self) -> BTreeMap<String, TenantUsage> {
        let states = self.states().into_iter();
        let usage = states.map(|(tenant, state)| (tenant.to_string(), state.lock().snapshot()));
        let mut usage: BTreeMap<_, _> = usage.collect();
        for (name, inherited) in &self.0.inherited.lock().tenants {
            usage.entry(name.clone()).or_default().merge(inherited);
        }
        usage
    }

    /// This node's rates over the last two minutes, for the tenants that had usage in that time.
    pub fn recent_rates(&self) -> BTreeMap<String, TenantRates> {
        let uptime = self.uptime_seconds();
        let active = self.states().into_iter().filter_map(|(tenant, state)| {
            let rates = state.lock().recent.rates(uptime);
            (rates != TenantRates::default()).then(|| (tenant.to_string(), rates))
        });
        active.collect()
    }

    /// Counts items over a limit, and returns the refusal if limits are enforced.
    pub(super) fn over_limit(
        &self,
        policy: &TenantPolicy,
        tenant: &Tenant,
        refusal: Refusal,
        items: u64,
    ) -> Result<(), Refusal> {
        self.count(tenant, items, (0, 0), |usage| {
            increase_count(&mut usage.over_limit, refusal.reason, items);
        });
        if policy.only_observes {
            Ok(())
        } else {
            Err(refusal)
        }
    }

    pub(super) fn with_limiter<T>(
        &self,
        policy: &Arc<TenantPolicy>,
        tenant: &Tenant,
        action: impl FnOnce(&mut TenantLimiter) -> T,
    ) -> T {
        self.with_limiter_of(&self.state(tenant), policy, tenant, action)
    }

    fn with_limiter_of<T>(
        &self,
        state: &Mutex<TenantState>,
        policy: &Arc<TenantPolicy>,
        tenant: &Tenant,
        action: impl FnOnce(&mut TenantLimiter) -> T,
    ) -> T {
        let mut state = state.lock();
        let now = self.now();
        if state.limiter.is_none() || state.last_seen != now {
            // A tenant that a processor assigns has active series, but no usage.
            self.0.labels.record(tenant, 1);
        }
        state.last_seen = now;
        let new = || Box::new(TenantLimiter::new(tenant, &self.0.series_capacity));
        let limiter = state.limiter.get_or_insert_with(new);
        limiter.configure(tenant, policy);
        action(limiter)
    }

    /// Counts new usage. `volume` ranks the tenant for a label.
    pub(super) fn count(
        &self,
        tenant: &Tenant,
        volume: u64,
        (accepted_bytes, refused_items): (u64, u64),
        change: impl Fn(&mut TenantUsage),
    ) {
        if self.0.labels.record(tenant, volume.max(1)).as_str() == OTHER {
            change(&mut self.0.unlabelled.lock());
        }
        let uptime = self.uptime_seconds();
        self.update_state(tenant, |state| {
            change(&mut state.usage);
            state.recent.add(uptime, accepted_bytes, refused_items);
        });
    }

    pub(super) fn update_usage(&self, tenant: &Tenant, change: impl FnOnce(&mut TenantUsage)) {
        self.update_state(tenant, |state| change(&mut state.usage));
    }

    pub(super) fn update_state(&self, tenant: &Tenant, change: impl FnOnce(&mut TenantState)) {
        let state = self.state(tenant);
        let mut state = state.lock();
        change(&mut state);
        state.is_changed = true;
        self.0.is_dirty.store(true, Ordering::Relaxed);
    }

    /// The registry's clock, in seconds.
    pub(super) fn now(&self) -> u64 {
        CLOCK_START_SECONDS + self.uptime_seconds()
    }

    pub(super) fn uptime_seconds(&self) -> u64 {
        self.0.started.elapsed().as_secs()
    }

    /// A copy of the table, so that visiting all tenants does not block new ones.
    pub(super) fn states(&self) -> Vec<(Tenant, Arc<Mutex<TenantState>>)> {
        let tenants = self.0.tenants.read();
        tenants
            .iter()
            .map(|(tenant, state)| (tenant.clone(), state.clone()))
            .collect()
    }

    pub(super) fn state(&self, tenant: &Tenant) -> Arc<Mutex<TenantState>> {
        let tenants = &self.0.tenants;
        if let Some(state) = tenants.read().get(tenant) {
            return state.clone();
        }
        let mut tenants = tenants.write();
        let name = if tenants.len() < TENANTS_MAX {
            tenant.clone()
        } else {
            Tenant::overflow()
        };
        tenants.entry(name).or_default().clone()
    }
}

impl TenantState {
    /// The counters, with the current numbers of series and streams.
    pub(super) fn snapshot(&mut self) -> TenantUsage {
        let Some(limiter) = &self.limiter else {
            return self.usage.clone();
        };
        let series = &limiter.series;
        let streams = &limiter.streams;
        self.usage.peak_series = self.usage.peak_series.max(series.count());
        let growing_label = series.growing_label().or(streams.growing_label());
        TenantUsage {
            active_series: series.count(),
            active_streams: streams.count(),
            growing_label: growing_label.map(str::to_owned),
            ..self.usage.clone()
        }
    }
}
