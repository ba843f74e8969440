//! The `clustering` block of the receivers that produce OTLP, and their router.

use std::sync::Arc;

use engine::{batch::Signal, graph::ComponentContext, ingest::Intake};
use otelcol_shared::{
    output::SignalRouter,
    sharding::{ShardRouter, ShardingKey, ShardingKeys},
};
use support::ArgumentError;

use crate::keyed_output::KeyedOutput;

/// How data is distributed across the cluster.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct ClusteringBlock {
    /// Whether to forward data to the node that owns it. Has no effect without a cluster.
    #[attr]
    enabled: bool,
    /// The routing key for log records: `resource`, `service`, or `none` to keep them on the node
    /// that received them.
    #[attr(default = ShardingKey::Resource)]
    logs_by: ShardingKey,
    /// The routing key for data points: `resource` or `service`. A change takes effect once all nodes
    /// have it.
    #[attr(default = ShardingKey::Resource)]
    metrics_by: ShardingKey,
    /// The routing key for spans: `trace_id`, `resource`, `service`, or `none` to keep them on the
    /// node that received them. `trace_id` costs the most, and only service graphs and a tail sampler
    /// with `clustering` disabled need it.
    #[attr(default = ShardingKey::TraceId)]
    traces_by: ShardingKey,
}

impl ClusteringBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.logs_by == ShardingKey::TraceId {
            let why = "must be \"resource\", \"service\" or \"none\", because only spans always \
                 have a trace ID";
            return Err(ArgumentError::new("logs_by", why));
        }
        if !matches!(
            self.metrics_by,
            ShardingKey::Resource | ShardingKey::Service
        ) {
            let why = "must be \"resource\" or \"service\", because the data points of a series \
                 stay in order only on one node";
            return Err(ArgumentError::new("metrics_by", why));
        }
        Ok(())
    }

    /// Returns the routing keys, if clustering is enabled.
    fn keys(&self) -> Option<ShardingKeys> {
        self.enabled.then_some(ShardingKeys {
            logs: self.logs_by,
            metrics: self.metrics_by,
            traces: self.traces_by,
            is_by_target: false,
        })
    }
}

/// How a receiver routes its data.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReceiverRouting {
    pub(super) keys: ShardingKeys,
    /// Whether the block is omitted.
    is_default: bool,
}

impl ReceiverRouting {
    /// Returns `None` if the block disables routing.
    pub(super) fn from_block(block: Option<&ClusteringBlock>) -> Option<Self> {
        let keys = block.map_or(Some(ShardingKeys::BY_TRACE), ClusteringBlock::keys)?;
        Some(Self {
            keys,
            is_default: block.is_none(),
        })
    }

    /// Returns `None` if this node is not in a cluster.
    pub(super) fn router(
        self,
        ctx: &ComponentContext,
        outputs: &SignalRouter,
    ) -> Option<ShardRouter> {
        let signals = Signal::ALL.into_iter();
        let signals = signals.filter(|signal| !outputs.for_signal(*signal).is_empty());
        let output = Arc::new(KeyedOutput {
            component: ctx.id().clone(),
            keys: self.keys,
            cluster: ctx.services().cluster().clone(),
            output: Arc::new(outputs.clone()),
        });
        let router = ShardRouter::new(self.keys, ctx, Intake::new(ctx), output, signals)?;
        Some(router.by_default(self.is_default))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_cannot_stay_on_the_receiving_node() {
        let block = |metrics_by| ClusteringBlock {
            enabled: true,
            logs_by: ShardingKey::Unrouted,
            metrics_by,
            traces_by: ShardingKey::Unrouted,
        };
        assert!(block(ShardingKey::Service).check().is_ok());
        assert!(block(ShardingKey::Unrouted).check().is_err());
    }
}
