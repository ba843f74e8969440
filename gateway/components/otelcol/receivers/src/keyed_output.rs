//! Labels the data of a sharded receiver with its ring keys, for downstream components whose state
//! moves with them.

use std::sync::Arc;

use engine::{
    batch::{
        Batch, BatchRouting, ConsumeFuture, Consumer, OtlpPayload, Payload, Refusal, StagedWrites,
    },
    cluster::ClusterNode,
};
use futures::future::join_all;
use otelcol_shared::sharding::{ShardingKey, ShardingKeys};
use protos::{Signal, SplitGranularity};
use ring::RingKey;

/// The output of a receiver for the data that this node owns.
pub(crate) struct KeyedOutput {
    pub(crate) component: Arc<str>,
    pub(crate) keys: ShardingKeys,
    pub(crate) cluster: ClusterNode,
    pub(crate) output: Arc<dyn Consumer>,
}

impl Consumer for KeyedOutput {
    fn consume(&self, mut batch: Batch) -> ConsumeFuture<'_> {
        match batch.signal().otlp().filter(|_| batch.context.is_sharded) {
            Some(Signal::Metrics) if self.cluster.needs_batch_keys() => {
                return Box::pin(self.split_by_key(batch));
            }
            Some(Signal::Traces) if self.keys.traces == ShardingKey::TraceId => {
                batch.context.routing = BatchRouting::TraceId;
            }
            _ => {}
        }
        self.output.consume(batch)
    }
}

impl KeyedOutput {
    /// Forwards one batch per key. All of them are committed together.
    async fn split_by_key(&self, mut batch: Batch) -> Result<StagedWrites, Refusal> {
        let body = batch.payload.otlp_body()?;
        let owners = self.cluster.owners().borrow().clone();
        let keys = self.keys.with_agreed(owners.routing_key(&self.component));
        let key_of = |resource| keys.ring_key(Signal::Metrics, resource).position();
        let parts = protos::split(Signal::Metrics, &body, SplitGranularity::Resource, key_of);
        let routing = |hash| BatchRouting::Key(RingKey::from_hash(hash));

        if let [only] = &parts[..] {
            // The original keeps its compressed form.
            batch.context.routing = routing(only.bucket);
            return self.output.consume(batch).await;
        }

        let forwards = parts.into_iter().map(|part| {
            let mut context = batch.context.clone();
            context.routing = routing(part.bucket);
            let payload = Payload::Otlp(OtlpPayload::shard(Signal::Metrics, part.items, part.body));
            self.output.consume(Batch { context, payload })
        });

        let mut staged = StagedWrites::nothing();
        for part in join_all(forwards).await {
            staged.add_part(part?);
        }
        Ok(staged)
    }
}
