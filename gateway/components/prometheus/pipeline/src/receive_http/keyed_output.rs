//! Labels routed series with their ring keys, for downstream components whose state moves with them.

use std::sync::Arc;

use engine::{
    batch::{Batch, BatchRouting, ConsumeFuture, Consumer, Refusal, StagedWrites},
    cluster::{ClusterNode, Ring, RingKey},
    graph::{ComponentContext, Fanout},
};
use futures::future::join_all;
use parking_lot::Mutex;
use support::{clock, sharding::SplitContext};

use super::sharding::split_by_key;

/// The output for the series that this node owns.
pub(super) struct KeyedSeriesOutput {
    component: Arc<str>,
    cluster: ClusterNode,
    /// The configured labels of the key.
    series_by: Vec<String>,
    spread: Arc<SpreadTargets>,
    output: Fanout,
}

/// The targets whose series have keys of their own, and when they last changed, in Unix nanoseconds.
#[derive(Default)]
struct SpreadTargets(Mutex<Option<(Vec<RingKey>, u64)>>);

impl SpreadTargets {
    /// Returns the time of the last change, or 0.
    fn observe(&self, ring: &Ring) -> u64 {
        let pinned = ring.pins().iter().map(|(key, _)| key);
        let targets = Vec::from_iter(pinned.filter(|key| ring.pins().is_spread(*key)));
        let mut known = self.0.lock();
        let changed_at = match &*known {
            Some((previous, changed_at)) if *previous == targets => return *changed_at,
            Some(_) => clock::nanoseconds(),
            None => 0,
        };
        *known = Some((targets, changed_at));
        changed_at
    }
}

impl KeyedSeriesOutput {
    pub(super) fn new(ctx: &ComponentContext, series_by: Vec<String>, output: Fanout) -> Self {
        Self {
            component: ctx.id().clone(),
            cluster: ctx.services().cluster().clone(),
            series_by,
            spread: ctx.reload_state(),
            output,
        }
    }

    /// Forwards one batch per key. All of them are committed together.
    async fn forward_by_key(&self, mut batch: Batch) -> Result<StagedWrites, Refusal> {
        let owners = self.cluster.owners().borrow().clone();
        let Some(ring) = owners.ring() else {
            return self.output.consume(batch).await;
        };
        // Spreading a target changes the keys of its series, and state cannot follow that.
        let changed_at = &mut batch.context.takeover.key_changed_at;
        *changed_at = self.spread.observe(ring).max(*changed_at);

        // A node that is alone accepts requests before its key is in the ring.
        let own_key = owners.shared().is_none().then_some(&self.series_by[..]);
        let context = SplitContext {
            routing_key: owners.routing_key(&self.component).or(own_key),
            ..SplitContext::new(ring, &batch.context.tenant)
        };
        let parts = split_by_key(batch.payload.prometheus()?, context);
        let forwards = parts.into_iter().map(|(key, payload)| {
            let mut context = batch.context.clone();
            context.routing = key.map_or(BatchRouting::Untracked, BatchRouting::Key);
            self.output.consume(Batch { context, payload })
        });

        let mut staged = StagedWrites::nothing();
        for part in join_all(forwards).await {
            staged.add_part(part?);
        }
        Ok(staged)
    }
}

impl Consumer for KeyedSeriesOutput {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        // Only OTLP processors have such state.
        if batch.context.is_sharded
            && self.cluster.needs_batch_keys()
            && self.output.metric_consumers().includes_otlp()
        {
            return Box::pin(self.forward_by_key(batch));
        }
        self.output.consume(batch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_spreading_a_target_counts_as_a_change_of_keys() {
        let target = RingKey::from_identity(b"target");
        let ring = |owner: &str| {
            let pins = format!("1\n{target}, {owner}").parse().unwrap();
            Ring::new(["a", "b"].map(str::to_owned)).pinning(&pins)
        };
        let spread = SpreadTargets::default();
        assert_eq!(spread.observe(&ring("a")), 0);
        assert_eq!(spread.observe(&ring("b")), 0);
        let changed_at = spread.observe(&ring("*"));
        assert!(changed_at > 0);
        assert_eq!(spread.observe(&ring("*")), changed_at);
    }
}
