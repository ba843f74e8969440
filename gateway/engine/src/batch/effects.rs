//! Counter updates that are deferred until a batch is durable. A refused batch is retried, and
//! would otherwise be counted twice.

use std::{fmt, sync::Arc};

use prometheus_client::metrics::counter::Counter;

use super::{
    Batch, ConsumeFuture, Consumer, QueueRole, Signal, StagedWrites, Tenant, TenantAssignments,
};

/// Updates to apply once a batch is durable. Clones share their actions.
#[derive(Clone, Default)]
pub struct CommitEffects {
    /// The tenants for which the batch counts as received.
    pub assignments: TenantAssignments,
    drops: Vec<DroppedItems>,
    counts: Vec<(Counter, u64)>,
    actions: Vec<Arc<dyn Fn(wal::Committed) + Send + Sync>>,
}

/// Items that a component accepted and did not forward. They are recorded in the ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DroppedItems {
    /// The component's ID.
    pub component: Arc<str>,
    /// The signal of the items.
    pub signal: Signal,
    /// The tenant of the items.
    pub tenant: Tenant,
    /// The value of the `reason` label.
    pub reason: &'static str,
    /// The number of items.
    pub items: u64,
}

impl CommitEffects {
    /// Records that a component dropped items.
    pub fn dropped(
        &mut self,
        component: &Arc<str>,
        signal: impl Into<Signal>,
        tenant: &Tenant,
        reason: &'static str,
        items: u64,
    ) {
        if items > 0 {
            self.drops.push(DroppedItems {
                component: component.clone(),
                signal: signal.into(),
                tenant: tenant.clone(),
                reason,
                items,
            });
        }
    }

    /// Increases a counter.
    pub fn add(&mut self, counter: &Counter, amount: u64) {
        if amount > 0 {
            self.counts.push((counter.clone(), amount));
        }
    }

    /// Adds an arbitrary action.
    pub fn then(&mut self, action: impl Fn() + Send + Sync + 'static) {
        self.on_commit(move |committed| {
            if committed == wal::Committed::Appended {
                action();
            }
        });
    }

    /// Adds an action that also runs if the batch is a duplicate, which is not stored.
    pub fn on_commit(&mut self, action: impl Fn(wal::Committed) + Send + Sync + 'static) {
        self.actions.push(Arc::new(action));
    }

    /// Adds the effects of another component.
    pub fn merge(&mut self, other: Self) {
        self.assignments.add(other.assignments);
        self.drops.extend(other.drops);
        self.counts.extend(other.counts);
        self.actions.extend(other.actions);
    }

    /// Whether there are no effects.
    pub fn is_empty(&self) -> bool {
        self.assignments.is_empty()
            && self.drops.is_empty()
            && self.counts.is_empty()
            && self.actions.is_empty()
    }

    /// The drops, which are counted in the same commit as the batch.
    pub fn drops(&self) -> &[DroppedItems] {
        &self.drops
    }

    /// Applies the counters and actions. Call this once the batch is durable.
    pub fn apply(self) {
        for (counter, amount) in self.counts {
            counter.inc_by(amount);
        }
        for action in self.actions {
            action(wal::Committed::Appended);
        }
    }

    /// Reports a duplicate to the actions of [`CommitEffects::on_commit`], and applies nothing else.
    pub(crate) fn report_duplicate(self) {
        for action in self.actions {
            action(wal::Committed::Duplicate);
        }
    }
}

impl fmt::Debug for CommitEffects {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("CommitEffects")
            .field("assignments", &self.assignments)
            .field("drops", &self.drops)
            .field("counts", &self.counts)
            .field("actions", &self.actions.len())
            .finish()
    }
}

/// Wraps a consumer, and adds a source's own records and effects to the commit. The consumer is not
/// called for an empty batch.
#[derive(Debug)]
pub struct CommitEffectsConsumer<C> {
    /// The consumer of the batch.
    pub consumer: C,
    /// Records in addition to those of the destinations.
    pub appends: Vec<(wal::Queue, wal::Record)>,
    /// The source's effects.
    pub effects: CommitEffects,
}

impl<C: Consumer> Consumer for CommitEffectsConsumer<C> {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let mut staged = match batch.items() {
                0 => StagedWrites::nothing(),
                _ => self.consumer.consume(batch).await?,
            };

            let extra_writes = StagedWrites {
                appends: self.appends.clone(),
                ..StagedWrites::default()
            };
            staged.merge(extra_writes.with_role(&QueueRole::Backlog));
            staged.effects.merge(self.effects.clone());
            Ok(staged)
        })
    }
}
