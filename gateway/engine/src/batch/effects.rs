//! What a component counts of a batch. It happens when the batch is durable: one that is refused comes
//! again, and would be counted once more.

use std::{fmt, sync::Arc};

use prometheus_client::metrics::counter::Counter;

use super::{Batch, ConsumeFuture, Consumer, QueueRole, Signal, Staged, Tenant};

/// What there is to count once a batch is durable. Cloning copies no action.
#[derive(Clone, Default)]
pub struct Effects {
    drops: Vec<Dropped>,
    counts: Vec<(Counter, u64)>,
    actions: Vec<Arc<dyn Fn() + Send + Sync>>,
}

/// Items that a component took and handed to nobody: a part of the account of every item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dropped {
    /// The component's id.
    pub component: Arc<str>,
    /// Which signal they are of.
    pub signal: Signal,
    /// Whose they are.
    pub tenant: Tenant,
    /// Why, as a name for counting.
    pub reason: &'static str,
    /// How many.
    pub items: u64,
}

impl Effects {
    /// A component took items and hands them to nobody.
    pub fn dropped(
        &mut self,
        component: &Arc<str>,
        signal: impl Into<Signal>,
        tenant: &Tenant,
        reason: &'static str,
        items: u64,
    ) {
        if items > 0 {
            self.drops.push(Dropped {
                component: component.clone(),
                signal: signal.into(),
                tenant: tenant.clone(),
                reason,
                items,
            });
        }
    }

    /// Adds to a metric of the component.
    pub fn add(&mut self, counter: &Counter, more: u64) {
        if more > 0 {
            self.counts.push((counter.clone(), more));
        }
    }

    /// Does something else.
    pub fn then(&mut self, action: impl Fn() + Send + Sync + 'static) {
        self.actions.push(Arc::new(action));
    }

    /// Adds those of another component.
    pub fn merge(&mut self, other: Self) {
        self.drops.extend(other.drops);
        self.counts.extend(other.counts);
        self.actions.extend(other.actions);
    }

    /// Whether there is nothing to count.
    pub fn is_empty(&self) -> bool {
        self.drops.is_empty() && self.counts.is_empty() && self.actions.is_empty()
    }

    /// What is counted in the very commit.
    pub fn drops(&self) -> &[Dropped] {
        &self.drops
    }

    /// The batch is durable: counts the rest.
    pub fn happen(self) {
        for (counter, more) in self.counts {
            counter.inc_by(more);
        }
        self.actions.into_iter().for_each(|action| action());
    }
}

impl fmt::Debug for Effects {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Effects")
            .field("drops", &self.drops)
            .field("counts", &self.counts)
            .field("actions", &self.actions.len())
            .finish()
    }
}

/// A consumer, with what a source has to count or to write in the commit of a batch for it. It is not asked
/// for a batch that is empty.
#[derive(Debug)]
pub struct With<C> {
    /// Who takes the batch.
    pub consumer: C,
    /// Records beside those of the destinations.
    pub appends: Vec<(wal::Queue, wal::Record)>,
    /// What is counted.
    pub effects: Effects,
}

impl<C: Consumer> Consumer for With<C> {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let mut staged = match batch.items() {
                0 => Staged::nothing(),
                _ => self.consumer.consume(batch).await?,
            };
            let beside = Staged {
                appends: self.appends.clone(),
                ..Staged::default()
            };
            staged.merge(beside.with_role(&QueueRole::Rest));
            staged.effects.merge(self.effects.clone());
            Ok(staged)
        })
    }
}
