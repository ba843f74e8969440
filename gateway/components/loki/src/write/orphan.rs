//! Queues the lines that were accepted for a `loki.write` which is no longer configured.

use std::{collections::BTreeMap, sync::Arc};

use engine::{
    batch::{
        Batch, BatchContext, Codec, ConsumeFuture, Consumer, OtlpFrame, QueueKey, Refusal, Signal,
        StagedWrites, Tenant,
    },
    delivery::OrphanedQueues,
    graph::{self, ComponentContext, ComponentError, Definition, NoExports, component},
};
use syntax::ByteSize;

use super::{encode::PushEncoder, fallback_tenant};

pub(crate) static ORPHAN: Definition = component::<OrphanWriter>("orphan");

/// The arguments of `loki.write` that change its records.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
struct OrphanArguments {
    /// As in `loki.write`.
    #[attr(default)]
    external_labels: BTreeMap<String, String>,
    /// As in `loki.write`.
    #[block(name = "endpoint")]
    endpoints: Vec<OrphanEndpoint>,
}

/// The arguments of an endpoint that change its records.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
struct OrphanEndpoint {
    /// As in `loki.write`.
    #[attr(default = "1MiB")]
    batch_size: ByteSize,
    /// As in `loki.write`.
    #[attr(default)]
    tenant_id: String,
}

struct OrphanWriter {
    queues: OrphanedQueues,
    external_labels: Vec<(String, String)>,
    /// The tenant and the request size of each endpoint.
    endpoints: Vec<(Tenant, usize)>,
}

impl graph::Component for OrphanWriter {
    type Arguments = OrphanArguments;
    type Exports = NoExports;

    fn build(arguments: OrphanArguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let mut endpoints = Vec::new();
        for endpoint in arguments.endpoints {
            let bytes_max = usize::try_from(endpoint.batch_size.0).unwrap_or(usize::MAX);
            endpoints.push((Tenant::new(&endpoint.tenant_id)?, bytes_max));
        }
        Ok(Self {
            queues: OrphanedQueues::new(ctx),
            external_labels: arguments.external_labels.into_iter().collect(),
            endpoints,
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
        let mut staged = StagedWrites::nothing();
        let context = BatchContext::default();
        for (index, (tenant_id, bytes_max)) in self.endpoints.iter().enumerate() {
            let mut encoder = PushEncoder::new(&self.external_labels, 0, *bytes_max);
            for stream in batch.payload.loki()?.streams() {
                encoder.add(stream, fallback_tenant(&batch.context, tenant_id));
            }
            let encoded = encoder.finish();

            let mut writes = StagedWrites::nothing();
            for rejected in encoded.rejected {
                writes.reject(rejected.reason, rejected.entries, rejected.message);
            }
            for (tenant, body, lines, _) in encoded.requests {
                let signal = Signal::Logs;
                let key = QueueKey { signal, tenant };
                let frame = OtlpFrame {
                    codec: Codec::Identity,
                    plain_length: body.len() as u64,
                    bytes: body,
                };
                writes.merge(
                    self.queues
                        .stage(index, &key, &context, &frame, lines)
                        .await?,
                );
            }
            staged.merge(writes);
        }
        Ok(staged)
    }
}
