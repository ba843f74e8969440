//! Sends log lines to Loki.
//!
//! Each endpoint has its own queue in the WAL for each tenant, so an outage of one Loki delays no
//! other. The queues hold finished push requests. A retry, also after a crash, sends the same lines
//! with the same timestamps, which Loki deduplicates.
//!
//! ```alloy
//! loki.write "default" {
//!     endpoint {
//!         url       = "http://loki:3100/loki/api/v1/push"
//!         tenant_id = "shop"
//!
//!         basic_auth {
//!             username = "corten"
//!             password = sys.env("PASSWORD")
//!         }
//!     }
//! }
//! ```

mod arguments;
mod backend;
mod encode;
mod metrics;
mod orphan;
mod overflow;

use std::{collections::BTreeMap, sync::Arc};

use backend::LokiBackend;
use encode::PushEncoder;
use engine::{
    batch::{
        Batch, BatchContext, ConsumeFuture, Consumer, LokiPayload, QueueKey, Refusal, Signal,
        SignalUsage, StagedWrites, Tenant, TenantAssignments, TenantSource,
    },
    delivery::{PayloadFamily, QueueName, QueueSender, admit},
    graph::{self, ComponentContext, ComponentError, TenantAmount, TenantRole},
};
use futures::future::try_join_all;
use metrics::WriteMetrics;
use tokio_util::sync::CancellationToken;

use super::{LogsReceiver, ReceiverExports};

pub use arguments::Arguments;
pub(crate) use orphan::ORPHAN;

/// The `loki.write` component.
pub struct Component {
    ctx: ComponentContext,
    external_labels: Vec<(String, String)>,
    max_streams: usize,
    drain_timeout: Option<std::time::Duration>,
    endpoints: Vec<EndpointSender>,
}

/// An endpoint.
struct EndpointSender {
    sender: Arc<QueueSender>,
    /// The tenant of lines that have no `__tenant_id__` label.
    tenant: Tenant,
    batch_bytes: usize,
    metrics: WriteMetrics,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = ReceiverExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        ctx.input().record_sent_by_endpoint();
        let queues = arguments.queues(ctx.id())?;
        let mut endpoints: Vec<EndpointSender> = Vec::new();
        for (number, endpoint) in arguments.endpoints.iter().enumerate() {
            let metrics = WriteMetrics::new(&ctx, &endpoint.push.host());
            let backend = LokiBackend::new(endpoint, metrics.clone())?;
            admit(&ctx, &backend)?;
            let settings = endpoint.settings();
            let sender = QueueSender::for_family(
                PayloadFamily::Loki,
                QueueName::Endpoint(queues.clone(), number),
                ctx.clone(),
                settings,
                Arc::new(backend),
            );
            endpoints.push(EndpointSender {
                sender: Arc::new(sender),
                tenant: endpoint.tenant()?,
                batch_bytes: usize::try_from(endpoint.batch_size.0).unwrap_or(usize::MAX),
                metrics,
            });
        }

        let assigns_tenants = endpoints.iter().all(|it| !it.tenant.is_none());
        ctx.input().set_assigns_tenants(assigns_tenants);
        Ok(Self {
            ctx,
            drain_timeout: arguments.drain_timeout(),
            external_labels: arguments.external_labels.into_iter().collect(),
            max_streams: usize::try_from(arguments.max_streams).unwrap_or(usize::MAX),
            endpoints,
        })
    }

    fn tenant_role(_arguments: &Arguments) -> TenantRole {
        TenantRole::Neutral
    }

    fn exports(&self) -> ReceiverExports {
        ReceiverExports {
            receiver: LogsReceiver(self.ctx.input()),
        }
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let shutdown = self.ctx.services().shutdown();
        shutdown.set_timeout(self.ctx.id(), self.drain_timeout);
        let mut hosts = BTreeMap::new();
        for endpoint in &self.endpoints {
            endpoint.metrics.start_counters(&endpoint.tenant);
            hosts.insert(endpoint.sender.name(), endpoint.metrics.host().to_owned());
        }
        overflow::expose(&self.ctx, hosts);

        let runs = self
            .endpoints
            .iter()
            .map(|end| end.sender.run(stop.clone()));
        let Some(first) = self.endpoints.first() else {
            stop.cancelled().await;
            return Ok(());
        };
        let hosts: Vec<_> = self
            .endpoints
            .iter()
            .map(|end| end.metrics.host())
            .collect();
        tokio::select! {
            result = try_join_all(runs) => drop(result?),
            () = first.metrics.remove_released_series(&hosts) => {}
        }
        Ok(())
    }
}

impl Consumer for Component {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            if self.endpoints.is_empty() {
                return self.ctx.input().handle_dead_end(&batch, "endpoint");
            }

            let loki = batch.payload.loki()?;
            let mut staged = StagedWrites::nothing();
            let reservation = batch.context.reservation.clone();
            staged.reservations.extend(reservation);
            let mut memory = self.ctx.working_memory(&batch);

            // Endpoints with the same tenant and batch size share their bodies, which the WAL
            // stores once.
            let mut encoded = BTreeMap::new();
            for endpoint in &self.endpoints {
                let fallback = fallback_tenant(&batch.context, &endpoint.tenant);
                let key = (fallback.clone(), endpoint.batch_bytes);
                let bodies = match encoded.entry(key) {
                    std::collections::btree_map::Entry::Occupied(entry) => entry.into_mut(),
                    std::collections::btree_map::Entry::Vacant(entry) => {
                        memory.reserve(
                            2 * encode::repeated_label_bytes(loki.streams(), endpoint.batch_bytes),
                        )?;
                        entry.insert(self.encode(loki, fallback, endpoint.batch_bytes))
                    }
                };
                endpoint.stage(bodies, &mut staged).await?;
                self.ctx.input().record_sent(
                    &endpoint.sender.name(),
                    &batch.payload,
                    bodies.amounts.clone(),
                    &mut staged.effects,
                );
            }

            let mut amounts = encoded.values().flat_map(|bodies| &bodies.amounts);
            if amounts.any(|amount| amount.tenant != batch.context.tenant) {
                for bodies in encoded.values() {
                    staged.effects.assignments.add_copy(bodies.assignments());
                }
            }
            Ok(staged)
        })
    }
}

/// The tenant of the lines without a tenant label, for an endpoint with this `tenant_id`.
fn fallback_tenant<'a>(context: &'a BatchContext, tenant_id: &'a Tenant) -> &'a Tenant {
    let has_login =
        context.metadata.has_tenant_from(TenantSource::Login) && !context.tenant.is_none();
    if has_login || tenant_id.is_none() {
        &context.tenant
    } else {
        tenant_id
    }
}

/// The requests for a batch, by tenant, and the streams that cannot be sent.
struct EncodedBatch {
    /// Each body with the number of its entries, and the size of their lines and metadata.
    requests: Vec<(Tenant, bytes::Bytes, u64, u64)>,
    amounts: Vec<TenantAmount>,
    rejected: Vec<RejectedStream>,
}

impl EncodedBatch {
    fn assignments(&self) -> TenantAssignments {
        let parts = self.amounts.iter().map(|amount| {
            let (bytes, items) = (amount.bytes, amount.items);
            (amount.tenant.clone(), SignalUsage { bytes, items }.into())
        });
        TenantAssignments::of_parts(Signal::Logs, parts.collect())
    }
}

/// A stream that cannot be sent.
#[derive(Debug, PartialEq, Eq)]
struct RejectedStream {
    tenant: Tenant,
    reason: &'static str,
    message: String,
    entries: u64,
    bytes: u64,
}

impl Component {
    /// Encodes streams for an endpoint with this default tenant.
    fn encode(&self, loki: &LokiPayload, fallback: &Tenant, bytes_max: usize) -> EncodedBatch {
        let mut encoder = PushEncoder::new(&self.external_labels, self.max_streams, bytes_max);
        for stream in loki.streams() {
            encoder.add(stream, fallback);
        }
        encoder.finish()
    }
}

impl EndpointSender {
    async fn stage(
        &self,
        encoded: &EncodedBatch,
        staged: &mut StagedWrites,
    ) -> Result<(), Refusal> {
        for (tenant, body, items, line_bytes) in &encoded.requests {
            let key = QueueKey {
                signal: Signal::Logs,
                tenant: tenant.clone(),
            };
            let writes = self
                .sender
                .stage_lines(key, body.clone(), *items, *line_bytes);
            staged.merge(writes.await?);
        }

        for rejected in &encoded.rejected {
            let RejectedStream {
                tenant,
                reason,
                entries,
                bytes,
                ..
            } = rejected;
            self.metrics.dropped(tenant, reason, *entries, *bytes);
            staged.rejected_by_reason.push((*reason, *entries));
        }

        let rejected = encoded
            .rejected
            .iter()
            .map(|rejected| rejected.entries)
            .sum();
        staged.rejected = staged.rejected.max(rejected);
        if let (None, Some(first)) = (&staged.rejection, encoded.rejected.first()) {
            staged.rejection = Some(first.message.clone());
        }
        Ok(())
    }
}
