//! Commits each flush's outputs together with the state that includes them.

use std::time::Duration;

use aggregate::{Clock, Flush, GroupKey, GroupTable, RevisionTag, Timing};
use engine::{
    batch::{
        BatchContext, MetricUnit, Payload, PrometheusPayload, QueueKey, Signal, Tenant,
        UNLOADABLE_REVISION,
    },
    graph::ComponentError,
    stateful::{Checkpoint, Output, Step},
};
use protos::prometheus::Written;
use support::clock;
use tokio::time::Instant;

use super::{
    Aggregator, Component,
    input::context_of,
    journal::GroupJournal,
    revisions::{GroupRevision, HeldRevisions},
};

/// The minimum time between a tenant's warnings about bucket layouts.
const LAYOUT_WARNING_INTERVAL: Duration = Duration::from_mins(10);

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
    pub(super) journal: GroupJournal,
    pub(super) revisions: HeldRevisions,
    /// When the store was opened, or the worker last had to wait for the cluster.
    pub(super) receiving_since: i64,
    /// Older groups have been discarded, and older input must not be ingested again.
    pub(super) superseded_at: i64,
    tenant: Tenant,
    last_layout_warning: Option<Instant>,
}

/// Groups whose flushes have the same context.
pub(super) struct GroupBatch {
    /// See [`BatchContext::owned_since`].
    pub(super) owned_since: u64,
    pub(super) revision: RevisionTag,
    pub(super) keys: Vec<GroupKey>,
}

impl GroupStore {
    pub(super) async fn open(
        component: &Component,
        key: &QueueKey,
    ) -> Result<Self, ComponentError> {
        let mut table = GroupTable::new(component.ctx.state_charge(&key.tenant));
        let mut revisions = HeldRevisions::default();
        Ok(Self {
            journal: GroupJournal::open(component, key, &mut table, &mut revisions).await?,
            table,
            revisions,
            receiving_since: clock::milliseconds(),
            superseded_at: 0,
            tenant: key.tenant.clone(),
            last_layout_warning: None,
        })
    }

    /// Follows the clock, and discards the groups that another node has superseded. Call it before
    /// each use of the groups.
    pub(super) fn refresh(&mut self, aggregator: &Aggregator, step: &mut Step) {
        let now = aggregator.presence.now();
        aggregator.continuity.observe_clock(now);
        self.table.observe_clock(now);
        self.receiving_since = self.receiving_since.min(now);

        let superseded_at = aggregator.presence.superseded_at();
        if std::mem::replace(&mut self.superseded_at, superseded_at) == superseded_at {
            return;
        }
        let keys = self.table.keys_owned_before(superseded_at);
        if !keys.is_empty() {
            tracing::warn!(
                component = %aggregator.component.ctx.id(), tenant = %self.tenant, aggregates = keys.len(),
                "discarding aggregates, because other nodes may have taken them over while this node was out of the cluster"
            );
            self.remove(&keys, step);
        }
    }

    pub(super) fn remove(&mut self, keys: &[GroupKey], step: &mut Step) {
        let flush = self.table.remove(keys);
        self.save(flush, None, step);
    }

    /// Queues the commit of a flush that has no outputs, with the revision of its groups.
    pub(super) fn save(&self, flush: Flush, revision: Option<RevisionTag>, step: &mut Step) {
        if !flush.state.is_empty() {
            let checkpoint = Checkpoint {
                appends: vec![self.journal.stage(flush.number, flush.state, revision)],
                ..Checkpoint::default()
            };
            step.emit(Output::new(context_of(&self.tenant), []).with_checkpoint(checkpoint));
        }
    }

    /// Emits the closed windows of some groups, and removes those from the batch. A downstream
    /// component that combines data points gets the whole batch at once.
    pub(super) fn emit(
        &mut self,
        component: &Component,
        batch: &mut GroupBatch,
        now: i64,
        step: &mut Step,
    ) {
        let clock = Clock {
            now,
            receiving_since: self.receiving_since,
        };
        let timing = component.current_timing();
        let consumers = component.outputs.metric_consumers();
        let revision = self.revisions.find(batch.revision, &component.revisions);
        let is_combined = consumers.find_combiner().is_some()
            || matches!(&revision, Some(GroupRevision::Loaded(it)) if it.metric_unit() != MetricUnit::Point);

        let (mut body, mut written) = (Vec::new(), Written::default());
        let mut checkpoint = Checkpoint::default();
        loop {
            let mut flush = self.table.flush(&mut batch.keys, clock, &timing);
            if let Some(series) = &flush.mixed_layouts {
                self.warn_about_layouts(component, series);
            }
            if !flush.state.is_empty() {
                let (part, counts) = flush.output.take();
                body.extend(part);
                written += counts;
                let append = self
                    .journal
                    .stage(flush.number, flush.state, Some(batch.revision));
                checkpoint.appends.push(append);
            }
            if batch.keys.is_empty() || !is_combined {
                break;
            }
        }

        if checkpoint.appends.is_empty() {
            return;
        }
        if matches!(revision, Some(GroupRevision::Unloadable(_))) {
            let (id, items) = (component.ctx.id(), written.items());
            let effects = &mut checkpoint.effects;
            effects.dropped(
                id,
                Signal::Metrics,
                &self.tenant,
                UNLOADABLE_REVISION,
                items,
            );
        }
        let revision = revision.and_then(GroupRevision::into_loaded);
        let payload = revision
            .is_some()
            .then(|| PrometheusPayload::new(body.into(), written));
        let context = BatchContext {
            owned_since: batch.owned_since,
            revision,
            ..context_of(&self.tenant)
        };
        let output = Output::new(context, payload.map(Payload::Prometheus));
        step.emit(output.with_checkpoint(checkpoint));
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

    /// Frees replaced journal records, and returns the sequence below which all ingested input is
    /// durable. All flushes must have been committed.
    pub(super) fn release_saved(&mut self) -> u64 {
        self.journal
            .truncate(self.table.oldest_needed_flush().unwrap_or(u64::MAX));
        self.table.oldest_unsaved().unwrap_or(u64::MAX)
    }
}
