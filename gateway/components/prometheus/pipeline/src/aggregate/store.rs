//! Commits each flush's outputs together with the state that includes them.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use aggregate::{Clock, Flush, GroupKey, GroupTable, Timing};
use engine::{
    batch::{
        Batch, BatchContext, CommitEffects, CommitEffectsConsumer, Payload, PrometheusPayload,
        Refusal, Signal, Tenant,
    },
    graph::{ComponentError, ErrorContext},
    ingest::Intake,
};
use parking_lot::{Mutex, MutexGuard};
use protos::prometheus::Written;
use support::clock;
use tokio::{
    sync::{Mutex as AsyncMutex, Notify, OwnedMappedMutexGuard, OwnedMutexGuard},
    task::yield_now,
    time::Instant,
};

use super::{Aggregator, Component, input::context_of, journal::GroupJournal};

/// The minimum time between a tenant's warnings about bucket layouts.
const LAYOUT_WARNING_INTERVAL: Duration = Duration::from_mins(10);

/// Empty until the journal has been read.
type StoreSlot = Arc<AsyncMutex<Option<GroupStore>>>;

pub(super) type StoreGuard = OwnedMappedMutexGuard<Option<GroupStore>, GroupStore>;

/// The groups of all tenants. They survive reloads.
#[derive(Default)]
pub(super) struct TenantStores(Mutex<HashMap<Tenant, StoreSlot>>);

impl TenantStores {
    pub(super) fn tenants(&self) -> Vec<Tenant> {
        self.slots().keys().cloned().collect()
    }

    /// Whether no tenant has groups. A store that is in use may have some.
    pub(super) fn are_empty(&self) -> bool {
        self.slots().values().all(|slot| {
            slot.try_lock()
                .is_ok_and(|store| store.as_ref().is_some_and(GroupStore::is_empty))
        })
    }

    /// Frees a tenant's store if it is unused and empty. Returns whether it is gone.
    pub(super) fn close_if_empty(&self, tenant: &Tenant) -> bool {
        let mut slots = self.slots();
        let store = slots
            .get_mut(tenant)
            .and_then(Arc::get_mut)
            .and_then(|slot| slot.get_mut().as_ref());
        if store.is_some_and(GroupStore::is_empty) {
            slots.remove(tenant);
        }
        !slots.contains_key(tenant)
    }

    fn slots(&self) -> MutexGuard<'_, HashMap<Tenant, StoreSlot>> {
        self.0.lock()
    }
}

impl Aggregator {
    /// Locks a tenant's groups, without those that another node has superseded.
    pub(super) async fn lock_store(&self, tenant: &Tenant) -> Result<StoreGuard, ComponentError> {
        let slot = self
            .stores
            .slots()
            .entry(tenant.clone())
            .or_default()
            .clone();
        let mut slot = slot.lock_owned().await;
        let mut store = match slot.take() {
            Some(store) => store,
            None => GroupStore::open(&self.component, tenant)
                .await
                .context(format!(
                    "failed to load the aggregates of tenant \"{tenant}\""
                ))?,
        };

        let now = self.presence.now();
        self.continuity.observe_clock(now);
        store.table.observe_clock(now);
        store.receiving_since = store.receiving_since.min(now);

        store.discard_superseded(&self.component, self.presence.superseded_at());
        Ok(OwnedMutexGuard::map(slot, |slot| slot.insert(store)))
    }
}

impl Component {
    /// The timing, with baselines kept for as much longer as the clock was recently set forward.
    pub(super) fn current_timing(&self) -> Timing {
        let retention = Duration::from_millis(2 * self.timing.baseline_expiry.unsigned_abs());
        let advance = clock::recent_advance(retention);
        self.timing.after_step(advance.as_millis() as i64)
    }
}

/// The groups of one tenant.
pub(super) struct GroupStore {
    pub(super) table: GroupTable,
    /// When the store was opened, or the worker last had to wait for the cluster.
    pub(super) receiving_since: i64,
    /// Older groups have been discarded, and older input must not be ingested again.
    pub(super) superseded_at: i64,
    /// Wakes the worker after groups were imported or removed.
    pub(super) changed: Arc<Notify>,
    tenant: Tenant,
    journal: GroupJournal,
    uncommitted: VecDeque<StagedFlush>,
    last_layout_warning: Option<Instant>,
}

struct StagedFlush {
    /// See [`BatchContext::owned_since`].
    owned_since: u64,
    output: PrometheusPayload,
    states: Vec<(wal::Queue, wal::Record)>,
}

impl GroupStore {
    async fn open(component: &Component, tenant: &Tenant) -> Result<Self, ComponentError> {
        let mut table = GroupTable::new(component.ctx.state_charge(tenant));
        Ok(Self {
            journal: GroupJournal::open(&component.ctx, tenant, &mut table).await?,
            table,
            receiving_since: clock::milliseconds(),
            superseded_at: 0,
            tenant: tenant.clone(),
            changed: Arc::default(),
            uncommitted: VecDeque::new(),
            last_layout_warning: None,
        })
    }

    fn is_empty(&self) -> bool {
        self.table.is_empty() && self.uncommitted.is_empty()
    }

    fn discard_superseded(&mut self, component: &Component, superseded_at: i64) {
        if std::mem::replace(&mut self.superseded_at, superseded_at) == superseded_at {
            return;
        }
        let keys = self.table.keys_owned_before(superseded_at);
        if !keys.is_empty() {
            tracing::warn!(
                component = %component.ctx.id(), tenant = %self.tenant, aggregates = keys.len(),
                "discarding aggregates, because other nodes may have taken them over while this node was out of the cluster"
            );
            self.remove(&keys);
        }
    }

    /// Removes groups. The next commit stores that.
    pub(super) fn remove(&mut self, keys: &[GroupKey]) {
        let flush = self.table.remove(keys);
        self.stage(flush);
    }

    /// Queues a flush for the next commit.
    pub(super) fn stage(&mut self, flush: Flush) {
        self.stage_outputs(flush, 0);
        self.changed.notify_one();
    }

    fn stage_outputs(&mut self, mut flush: Flush, owned_since: u64) {
        if !flush.state.is_empty() {
            let (body, written) = flush.output.take();
            self.uncommitted.push_back(StagedFlush {
                owned_since,
                output: PrometheusPayload::new(body.into(), written),
                states: vec![self.journal.stage(flush.number, flush.state)],
            });
        }
    }

    /// Emits the closed windows of these groups.
    pub(super) async fn emit(
        &mut self,
        component: &Component,
        mut keys: Vec<GroupKey>,
        owned_since: u64,
        now: i64,
    ) -> Result<(), Refusal> {
        let clock = Clock {
            now,
            receiving_since: self.receiving_since,
        };
        let timing = component.current_timing();
        self.commit(component).await?;
        let is_combined = component
            .outputs
            .metric_consumers()
            .find_combiner()
            .is_some();
        loop {
            let flush = self.table.flush(&mut keys, clock, &timing);
            if let Some(series) = &flush.mixed_layouts {
                self.warn_about_layouts(component, series);
            }
            self.stage_outputs(flush, owned_since);
            if keys.is_empty() || !is_combined {
                self.join_uncommitted();
                self.commit(component).await?;
            }

            if keys.is_empty() {
                return Ok(());
            }
            yield_now().await;
        }
    }

    /// Makes one batch of the staged flushes, for a downstream component that combines data points.
    fn join_uncommitted(&mut self) {
        let outputs = self
            .uncommitted
            .iter()
            .filter(|flush| flush.output.items() > 0);
        if outputs.count() < 2 {
            return;
        }

        let (mut body, mut states) = (Vec::new(), Vec::new());
        let mut written = Written::default();
        let mut owned_since = 0;
        for flush in self.uncommitted.drain(..) {
            body.extend_from_slice(flush.output.body());
            written += flush.output.written();
            states.extend(flush.states);
            owned_since = flush.owned_since.max(owned_since);
        }
        self.uncommitted.push_back(StagedFlush {
            owned_since,
            output: PrometheusPayload::new(body.into(), written),
            states,
        });
    }

    fn warn_about_layouts(&mut self, component: &Component, series: &str) {
        if self
            .last_layout_warning
            .is_none_or(|time| time.elapsed() >= LAYOUT_WARNING_INTERVAL)
        {
            self.last_layout_warning = Some(Instant::now());
            tracing::warn!(
                component = %component.ctx.id(), tenant = %self.tenant, series,
                "the inputs of a histogram have different buckets, which distorts its quantiles; keep a label that separates them"
            );
        }
    }

    /// Saves all ingested input.
    pub(super) async fn checkpoint(&mut self, component: &Component) -> Result<(), Refusal> {
        let mut keys = self.table.keys();
        self.commit(component).await?;
        while !keys.is_empty() {
            let flush = self.table.checkpoint(&mut keys, clock::milliseconds());
            self.stage(flush);
            self.commit(component).await?;
        }
        Ok(())
    }

    /// Commits the staged flushes in order. A refused one stays for the next attempt.
    pub(super) async fn commit(&mut self, component: &Component) -> Result<(), Refusal> {
        let ctx = &component.ctx;
        while let Some(flush) = self.uncommitted.front_mut() {
            let consumer = CommitEffectsConsumer {
                consumer: component.outputs.clone(),
                appends: flush.states.clone(),
                effects: CommitEffects::default(),
            };
            let batch = Batch {
                context: BatchContext {
                    owned_since: flush.owned_since,
                    ..context_of(&self.tenant)
                },
                payload: Payload::Prometheus(flush.output.clone()),
            };
            let items = batch.items();

            match Box::pin(Intake::behind_backlog(ctx).submit(&consumer, batch)).await {
                Ok(_) => drop(self.uncommitted.pop_front()),
                Err(refusal) if refusal.is_retryable() || items == 0 => return Err(refusal),
                Err(refusal) => {
                    tracing::error!(component = %ctx.id(), tenant = %self.tenant, "dropping aggregated samples after a permanent error: {refusal}");
                    ctx.services().ledger().count_dropped(
                        ctx.id(),
                        Signal::Metrics,
                        &self.tenant,
                        refusal.reason,
                        items,
                    );

                    // Joined states can be too large for one commit.
                    let (owned_since, states) =
                        (flush.owned_since, std::mem::take(&mut flush.states));
                    self.uncommitted.pop_front();
                    for state in states.into_iter().rev() {
                        self.uncommitted.push_front(StagedFlush {
                            owned_since,
                            output: PrometheusPayload::new(bytes::Bytes::new(), Written::default()),
                            states: vec![state],
                        });
                    }
                }
            }
        }
        self.journal
            .index_committed()
            .map_err(|error| Refusal::unavailable("log_unavailable", error.to_string()))
    }

    /// Frees replaced journal records, and returns the sequence below which all ingested input is
    /// durable.
    pub(super) async fn release_saved(&mut self) -> Result<u64, ComponentError> {
        if !self.uncommitted.is_empty() {
            return Ok(0);
        }
        self.journal
            .truncate(self.table.oldest_needed_flush().unwrap_or(u64::MAX))
            .await?;
        Ok(self.table.oldest_unsaved().unwrap_or(u64::MAX))
    }
}
