//! Queues the samples that were accepted for a `prometheus.remote_write` which is no longer
//! configured. They have passed no `write_relabel_config`, so the endpoint that sends them applies
//! all of its own.

use std::{collections::BTreeMap, sync::Arc};

use engine::{
    batch::{
        Batch, BatchContext, ConsumeFuture, Consumer, QueueKey, Refusal, RequestMetadata,
        StagedWrites,
    },
    delivery::{APPLIED_RULES, HA_REPLICA, OrphanedQueues},
    graph::{self, ComponentContext, ComponentError, Definition, NoExports, component},
};

use super::outgoing::{EncodingOptions, SeriesEncoder};

pub(crate) static ORPHAN: Definition = component::<OrphanWriter>("orphan");

/// The arguments of `prometheus.remote_write` that change its records.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
struct OrphanArguments {
    /// As in `prometheus.remote_write`.
    #[attr(default)]
    external_labels: BTreeMap<String, String>,
    /// As in `prometheus.remote_write`.
    #[block(name = "endpoint")]
    endpoints: Vec<OrphanEndpoint>,
}

/// The arguments of an endpoint that change its records.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct OrphanEndpoint {
    /// As in `prometheus.remote_write`.
    #[attr(default = "cluster")]
    pub(super) ha_cluster_label: String,
    /// As in `prometheus.remote_write`.
    #[attr(default = "__replica__")]
    pub(super) ha_replica_label: String,
    /// As in `prometheus.remote_write`.
    #[attr(default = true)]
    pub(super) send_exemplars: bool,
    /// As in `prometheus.remote_write`.
    #[attr(default = true)]
    pub(super) send_native_histograms: bool,
}

struct OrphanWriter {
    queues: OrphanedQueues,
    encoders: Vec<SeriesEncoder>,
}

impl graph::Component for OrphanWriter {
    type Arguments = OrphanArguments;
    type Exports = NoExports;

    fn build(arguments: OrphanArguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let options = |endpoint| EncodingOptions::of_orphan(&arguments.external_labels, endpoint);
        let options = arguments.endpoints.iter().map(options);
        Ok(Self {
            queues: OrphanedQueues::new(ctx),
            encoders: options.map(SeriesEncoder::new).collect(),
        })
    }

    fn exports(&self) -> NoExports {
        NoExports
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }
}

impl Consumer for OrphanWriter {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(self.stage(batch))
    }
}

impl OrphanWriter {
    async fn stage(&self, batch: Batch) -> Result<StagedWrites, Refusal> {
        if batch.context.is_for_known_series {
            return Ok(StagedWrites::nothing());
        }
        let key = QueueKey {
            signal: batch.signal(),
            tenant: batch.context.tenant.clone(),
        };
        let mut staged = StagedWrites::nothing();
        for (index, encoder) in self.encoders.iter().enumerate() {
            let prepared = encoder.prepare(batch.payload.prometheus()?, &mut Vec::new());
            for (replica, piece) in prepared.pieces {
                let context = BatchContext {
                    metadata: RequestMetadata::new([
                        (APPLIED_RULES.to_owned(), String::new()),
                        (HA_REPLICA.to_owned(), replica),
                    ]),
                    ..BatchContext::default()
                };
                let (frame, items) = (piece.frame(), piece.items());
                staged.merge(
                    self.queues
                        .stage(index, &key, &context, &frame, items)
                        .await?,
                );
            }
        }
        Ok(staged)
    }
}
