//! Adds up the deltas of monotonic sums and histograms, because Prometheus stores only totals.
//!
//! Each node writes its own series, so a total never has to move to another node.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Weak},
    time::Duration,
};

use engine::{
    batch::{Batch, CommitTurn, OtlpPayload, Refusal, StagedWrites, Tenant, WorkingMemory},
    graph::ComponentContext,
};
use otelcol_shared::{
    instance_id,
    series_state::{PendingChange, SeriesLimit, TenantStates},
};
use parking_lot::Mutex;
use protos::{RunningTotals, Signal, count_items, prometheus::from_otlp::DeltaSeries};
use support::clock;
use tokio_util::sync::CancellationToken;

/// How long a total is kept after its last delta. It is the default of `deltatocumulative`.
const MAX_STALE: Duration = Duration::from_secs(5 * 60);

/// The totals of all exporters, by ID. An instance that is rebuilt for queued data has no reload
/// state, but writes the same series as the running one.
#[derive(Default)]
struct TotalsRegistry(Mutex<HashMap<Arc<str>, Weak<DeltaTotals>>>);

/// The totals of one exporter.
#[derive(Debug)]
pub(super) struct DeltaTotals {
    /// The value of `collector_instance_id`.
    instance: String,
    tenants: TenantStates<RunningTotals>,
}

/// The deltas of one request. They are rolled back unless its commit succeeds.
pub(super) struct AddedDeltas {
    change: PendingChange<RunningTotals>,
    dropped: BTreeMap<&'static str, u64>,
    turn: CommitTurn,
}

impl DeltaTotals {
    /// Returns the totals that all instances of a component share.
    pub(super) fn for_component(ctx: &ComponentContext) -> Arc<Self> {
        let registry = ctx.services().shared_state::<TotalsRegistry>();
        let mut by_id = registry.0.lock();
        if let Some(totals) = by_id.get(ctx.id()).and_then(Weak::upgrade) {
            return totals;
        }
        let totals = Arc::new(Self {
            instance: ctx
                .services()
                .cluster()
                .member()
                .unwrap_or_else(instance_id::generate),
            tenants: TenantStates::default(),
        });
        by_id.retain(|_, totals| totals.strong_count() > 0);
        by_id.insert(ctx.id().clone(), Arc::downgrade(&totals));
        totals
    }

    /// Removes idle totals until cancelled.
    pub(super) async fn sweep(&self, stop: CancellationToken) {
        self.tenants.sweep(MAX_STALE, stop).await;
    }

    /// The memory that adding the `deltas` of a request needs. Each can become two data points, and
    /// stays in the undo log.
    pub(super) fn estimate_memory(body: &[u8], deltas: u64) -> usize {
        const COPIES: usize = 3;
        const DELTA_BYTES: usize = 512;
        COPIES * body.len() + DELTA_BYTES * deltas as usize
    }

    /// Replaces the deltas in the payload of a batch with totals.
    pub(super) fn add(
        &self,
        ctx: &ComponentContext,
        batch: &mut Batch,
        (body, series): (&[u8], &DeltaSeries),
        memory: WorkingMemory,
    ) -> Result<AddedDeltas, Refusal> {
        let limit = SeriesLimit::new(ctx, batch);
        let state = self.tenants.for_tenant(&batch.context.tenant);
        let order = self.tenants.commit_order(&batch.context.tenant);
        let mut totals = state.lock();
        limit.begin(totals.charge());
        totals.set_source_hash(batch.context.source_hash);
        let (converted, applied) =
            totals.convert_for_prometheus(body, series, &self.instance, clock::activity_time());
        let checked = limit.check(totals.charge());
        let turn = order.take_turn();
        drop(totals);
        let change = PendingChange::new(state, applied);
        checked?;

        if let Some(body) = converted.body {
            memory.attach(&mut batch.context, body.len())?;
            let items = count_items(Signal::Metrics, &body);
            batch.payload = OtlpPayload::plain(Signal::Metrics, items, body.into()).into();
        }
        Ok(AddedDeltas {
            change,
            dropped: converted.dropped,
            turn,
        })
    }
}

impl AddedDeltas {
    /// Makes the deltas part of the request's commit.
    pub(super) fn stage(self, ctx: &ComponentContext, tenant: &Tenant, staged: &mut StagedWrites) {
        let Self {
            change,
            dropped,
            turn,
        } = self;
        staged.turns.push(turn);
        staged
            .effects
            .on_commit(move |outcome| change.commit(outcome));
        for (reason, items) in dropped {
            let effects = &mut staged.effects;
            effects.dropped(ctx.id(), Signal::Metrics, tenant, reason, items);
            if reason == RunningTotals::INVALID_DELTA {
                let message = "a monotonic delta is negative or not finite, or is a histogram with a \
                     scale below -4 or with buckets that contradict its count";
                staged.reject(reason, items, message);
            }
        }
    }
}
