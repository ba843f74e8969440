//! Per-tenant series state for the components that convert temporality or set start times.

use std::{
    collections::HashMap,
    mem,
    sync::{Arc, OnceLock},
    time::Duration,
};

use engine::{
    batch::{Batch, BatchContext, BatchRouting, CommitOrder, Refusal, Tenant},
    graph::ComponentContext,
};
use parking_lot::Mutex;
use protos::{ExpiringState, MovableState, StateCharge, UndoableState};
use support::clock;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use wal::Committed;

/// Maximum interval between sweeps for idle series.
pub const SWEEP: Duration = Duration::from_secs(60);

/// The series state of each tenant.
#[derive(Debug)]
pub struct TenantStates<S>(Mutex<HashMap<Tenant, TenantSeries<S>>>);

#[derive(Debug, Default)]
struct TenantSeries<S> {
    series: Arc<Mutex<S>>,
    order: CommitOrder,
    /// The limit of the last takeover that was applied.
    stale_before: u64,
    /// The last change of a routing key that was applied.
    key_changed_at: u64,
}

impl<S> Default for TenantStates<S> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<S> TenantStates<S> {
    /// The tenants that have state.
    pub fn tenants(&self) -> Vec<Tenant> {
        self.0.lock().keys().cloned().collect()
    }
}

impl<S: ExpiringState> TenantStates<S> {
    pub fn for_tenant(&self, tenant: &Tenant) -> Arc<Mutex<S>> {
        let mut tenants = self.0.lock();
        match tenants.get(tenant) {
            Some(state) => state.series.clone(),
            None => tenants.entry(tenant.clone()).or_default().series.clone(),
        }
    }

    /// The order of the requests that change the tenant's state. Call it while holding the result of
    /// [`TenantStates::for_tenant`], which prevents its eviction.
    pub fn commit_order(&self, tenant: &Tenant) -> CommitOrder {
        let mut tenants = self.0.lock();
        tenants.entry(tenant.clone()).or_default().order.clone()
    }

    /// Evicts the tenant's series that another cluster member may have processed since this node
    /// last saw them, unless their state moves with a ring key. It does so once per takeover, because
    /// a sender's timestamps can lag.
    pub fn forget_moved(&self, context: &BatchContext)
    where
        S: MovableState,
    {
        let stale_before = context.takeover.stale_before;
        if let Some(state) = self.0.lock().get_mut(&context.tenant)
            && state.stale_before < stale_before
        {
            state.stale_before = stale_before;
            state.series.lock().forget_unkeyed(stale_before);
        }
    }

    /// Evicts the tenant's series once per change of the routing key. Otherwise a series that returns
    /// to its previous key would continue from state that another node has superseded.
    pub fn forget_rekeyed(&self, context: &BatchContext) {
        let changed_at = context.takeover.key_changed_at;
        if matches!(context.routing, BatchRouting::Key(_))
            && changed_at > 0
            && let Some(state) = self.0.lock().get_mut(&context.tenant)
            && state.key_changed_at < changed_at
        {
            state.key_changed_at = changed_at;
            state.series.lock().forget(changed_at);
        }
    }

    /// Periodically evicts series that have been idle for `age`, until cancelled.
    pub async fn sweep(&self, age: Duration, stop: CancellationToken) {
        let pause = age.clamp(Duration::from_secs(1), SWEEP);
        while stop.run_until_cancelled(sleep(pause)).await.is_some() {
            self.forget(clock::cutoff(age));
        }
    }

    pub fn forget(&self, before: u64) {
        let all: Vec<_> = self.0.lock().values().map(|it| it.series.clone()).collect();
        for series in all {
            series.lock().forget(before);
        }
        // Keep empty state that a request is currently using.
        self.0
            .lock()
            .retain(|_, it| Arc::strong_count(&it.series) > 1 || !it.series.lock().is_empty());
    }
}

/// A request's changes to the series state. They are rolled back on drop unless the request became
/// durable.
pub struct PendingChange<S: UndoableState> {
    series: Arc<Mutex<S>>,
    parts: S::Parts,
    outcome: OnceLock<Committed>,
}

impl<S: UndoableState> PendingChange<S> {
    pub fn new(series: Arc<Mutex<S>>, parts: S::Parts) -> Self {
        Self {
            series,
            parts,
            outcome: OnceLock::new(),
        }
    }

    /// Records the outcome of the request's commit.
    pub fn commit(&self, outcome: Committed) {
        self.outcome.get_or_init(|| outcome);
    }
}

impl<S: UndoableState> Drop for PendingChange<S> {
    fn drop(&mut self) {
        let parts = mem::take(&mut self.parts);
        match self.outcome.get() {
            Some(Committed::Appended) => {}
            Some(Committed::Duplicate) => self.series.lock().discard_duplicate(parts),
            None => self.series.lock().take_back(parts),
        }
    }
}

/// Applies the tenant's memory limit to the series of one request.
pub struct SeriesLimit {
    ctx: ComponentContext,
    context: BatchContext,
}

impl SeriesLimit {
    pub fn new(ctx: &ComponentContext, batch: &Batch) -> Self {
        Self {
            ctx: ctx.clone(),
            context: batch.context.clone(),
        }
    }

    /// Call this before the conversion, and keep the state locked until [`SeriesLimit::check`].
    pub fn begin(&self, charge: &mut StateCharge) {
        self.ctx.limit_state(charge, &self.context.tenant);
        charge.begin_request(self.context.held_by.is_some());
    }

    /// Refuses the request if some of its points did not fit.
    pub fn check(&self, charge: &StateCharge) -> Result<(), Refusal> {
        if !charge.is_over_limit() {
            return Ok(());
        }
        let budget = self.ctx.services().state_budget();
        budget.push_back(self.ctx.id(), &self.context)
    }
}
