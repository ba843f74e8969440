//! Sends series to endpoints with Prometheus remote write.
//!
//! Samples are written to disk for each endpoint before they are acknowledged, and stay there until
//! the endpoint accepts them, also across restarts. The samples of a series are sent in the order
//! in which they arrived.
//!
//! ```alloy
//! prometheus.remote_write "default" {
//!     endpoint {
//!         url = "http://mimir:9009/api/v1/push"
//!
//!         basic_auth {
//!             username = "corten"
//!             password = sys.env("PASSWORD")
//!         }
//!     }
//! }
//! ```

mod active;
mod arguments;
mod backend;
mod backlog_rules;
mod identity;
mod metrics;
mod orphan;
mod outgoing;

use std::{sync::Arc, time::Duration};

use backend::RemoteWriteBackend;
use backlog_rules::BacklogRules;
use engine::{
    batch::{
        Batch, BatchContext, Codec, ConsumeFuture, Consumer, Payload, PrometheusPayload, QueueKey,
        Refusal, RequestMetadata, StagedWrites, copy_cost, offload,
    },
    delivery::{
        self, APPLIED_RULES, DeliverySettings, EndpointSet, HA_REPLICA, PayloadFamily, QueueName,
        QueueSender, admit,
    },
    graph::{self, ComponentContext, ComponentError, TenantAmount, TenantRole, TotalFailure},
};
use futures::future::try_join_all;
use metrics::{EndpointMetrics, InputMetrics, raise_timestamp};
use outgoing::{EncodingOptions, PreparedRequests, SeriesEncoder};
use protos::prometheus::Version;
use support::recent_series::RecentSeries;
use tokio_util::sync::CancellationToken;

use super::{MetricsReceiver, ReceiverExports};

pub use arguments::{Arguments, EndpointBlock, MetadataConfig, QueueConfig, WalBlock};
pub(crate) use orphan::ORPHAN;

/// How often the queue metrics are updated.
const METRICS_INTERVAL: Duration = Duration::from_secs(5);

/// The `prometheus.remote_write` component.
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
    input: InputMetrics,
    recent: RecentSeries,
    routes: Vec<EndpointGroup>,
    drops_everything: TotalFailure,
}

/// Endpoints that get identical requests.
struct EndpointGroup {
    outgoing: Arc<SeriesEncoder>,
    endpoints: Vec<EndpointQueue>,
}

/// An endpoint with its queue.
struct EndpointQueue {
    sender: QueueSender,
    metrics: EndpointMetrics,
    /// Lists its relabelling rules, for the records that it queues.
    applied_rules: RequestMetadata,
    /// The client headers to store with each record.
    forwarded_headers: Vec<String>,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = ReceiverExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        ctx.input().record_sent_by_endpoint();
        let mut routes: Vec<EndpointGroup> = Vec::new();
        let keys = arguments.keys();
        let identities = keys.iter().zip(&arguments.endpoints);
        let identities = identities.map(|(key, endpoint)| delivery::EndpointIdentity {
            key: key.clone(),
            is_named: !endpoint.name.is_empty(),
            target: endpoint.target(),
        });
        let queues = EndpointSet::new(ctx.id(), identities.collect())?;

        for (number, (endpoint, key)) in arguments.endpoints.iter().zip(&keys).enumerate() {
            let options = EncodingOptions::new(&arguments, endpoint)?;
            let queue = QueueName::Endpoint(queues.clone(), number);
            let built = EndpointQueue::new(&arguments, (endpoint, key), queue, &ctx)?;
            match routes
                .iter_mut()
                .find(|route| route.outgoing.is_for(&options))
            {
                Some(route) => route.endpoints.push(built),
                None => routes.push(EndpointGroup {
                    outgoing: Arc::new(SeriesEncoder::new(options)),
                    endpoints: vec![built],
                }),
            }
        }

        Ok(Self {
            input: InputMetrics::new(&ctx),
            recent: RecentSeries::new(&ctx),
            drops_everything: TotalFailure::new(ctx.states(), "write_relabel_config"),
            arguments,
            ctx,
            routes,
        })
    }

    fn tenant_role(_arguments: &Arguments) -> TenantRole {
        TenantRole::Neutral
    }

    fn exports(&self) -> ReceiverExports {
        ReceiverExports {
            receiver: MetricsReceiver(self.ctx.input()),
        }
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        self.warn();
        let senders = self
            .endpoints()
            .map(|endpoint| endpoint.sender.run(stop.clone()));
        let deliver = async {
            try_join_all(senders).await?;
            stop.cancelled().await;
            self.recent.save_at_shutdown().await;
            Ok(())
        };
        tokio::select! {
            ended = deliver => ended,
            () = self.update_metrics() => Ok(()),
        }
    }
}

impl EndpointQueue {
    fn new(
        arguments: &Arguments,
        (endpoint, key): (&arguments::EndpointBlock, &str),
        queue: QueueName,
        ctx: &ComponentContext,
    ) -> Result<Self, ComponentError> {
        let sizes = endpoint.queue_config.sizes();
        let name = engine::delivery::EndpointIdentity::shown(key);
        let url = endpoint.address();
        let metrics =
            EndpointMetrics::new(ctx, &name, &engine::telemetry::redact::url(&url), sizes);

        let forwarded_headers = endpoint.include_metadata_keys.clone();
        let mut context_keys = [APPLIED_RULES, delivery::RULES_ENDPOINT, HA_REPLICA]
            .map(str::to_owned)
            .to_vec();
        context_keys.extend_from_slice(&forwarded_headers);

        let wal = arguments.wal.as_ref();
        let settings = DeliverySettings {
            queue: Some(delivery::QueueSettings {
                accepts_out_of_order: endpoint.accepts_out_of_order,
                ..endpoint.queue_config.queue(
                    wal.and_then(|wal| wal.max_keepalive_time),
                    ctx.services().cluster().is_clustered(),
                )
            }),
            retry: endpoint.queue_config.retry(),
            codec: match endpoint.protobuf_message.version() {
                Version::V1 => Codec::Snappy,
                Version::V2 => Codec::Identity,
            },
            context_keys,
        };

        let rules = BacklogRules::new(
            &endpoint.write_relabel_configs,
            ctx.id(),
            (key, &endpoint.target()),
        )?;
        let applied_rules = rules.applied();
        let backend = Arc::new(RemoteWriteBackend::new(endpoint, rules, metrics.clone())?);
        admit(ctx, &*backend)?;
        Ok(Self {
            sender: QueueSender::for_family(
                PayloadFamily::Prometheus,
                queue,
                ctx.clone(),
                settings,
                backend,
            ),
            metrics,
            applied_rules,
            forwarded_headers,
        })
    }

    /// The metadata of a record from this HA replica and client.
    fn build_metadata(&self, replica: &str, client: &RequestMetadata) -> RequestMetadata {
        let forwarded = client.iter().filter(|(name, _)| {
            let mut headers = self.forwarded_headers.iter();
            headers.any(|header| header.eq_ignore_ascii_case(name))
        });
        let pairs = self.applied_rules.iter().chain([(HA_REPLICA, replica)]);
        let pairs = pairs.chain(forwarded);
        RequestMetadata::new(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())))
    }
}

impl Consumer for Component {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(self.stage_batch(batch))
    }
}

impl Component {
    async fn stage_batch(&self, mut batch: Batch) -> Result<StagedWrites, Refusal> {
        if !self.recent.remove_unknown(&mut batch)? {
            return Ok(StagedWrites::nothing());
        }
        let received = batch.payload.prometheus()?.clone();
        let (latest, prepared) = self.prepare(&received, &batch.context).await?;
        let mut staged = if self.routes.is_empty() {
            self.ctx.input().handle_dead_end(&batch, "endpoint")?
        } else {
            StagedWrites::nothing()
        };
        let mut has_queued = false;
        for (route, prepared) in self.routes.iter().zip(&prepared) {
            let mut writes = StagedWrites::nothing();
            for endpoint in &route.endpoints {
                for (replica, piece) in &prepared.pieces {
                    let mut batch = Batch {
                        payload: Payload::Prometheus(piece.clone()),
                        ..batch.clone()
                    };
                    batch.context.metadata =
                        endpoint.build_metadata(replica, &batch.context.metadata);
                    self.ctx.input().record_sent(
                        &endpoint.sender.name(),
                        &batch.payload,
                        vec![TenantAmount::of(&batch.context.tenant, &batch.payload)],
                        &mut writes.effects,
                    );
                    writes.merge(endpoint.sender.consume(batch).await?);
                }
            }

            let queued_items: u64 = prepared.pieces.iter().map(|(_, piece)| piece.items()).sum();
            has_queued |= queued_items > 0;
            if queued_items < batch.items() {
                writes.mark_as_subset();
            }
            staged.merge(writes);
        }
        if has_queued {
            self.drops_everything.succeeded();
        } else if !self.routes.is_empty() {
            let message = "has dropped all samples so far; check write_relabel_config";
            self.drops_everything
                .dropped(self.ctx.id(), "write_relabel", batch.items(), message);
        }
        // Counted after staging, so that a refused batch is not counted twice.
        for (route, prepared) in self.routes.iter().zip(prepared) {
            for endpoint in &route.endpoints {
                raise_timestamp(&endpoint.metrics.highest, latest);
                endpoint.metrics.count_dropped(prepared.left_out);
                staged.effects.dropped(
                    &endpoint.sender.name(),
                    batch.signal(),
                    &batch.context.tenant,
                    "native_histograms_disabled",
                    prepared.left_out.histograms,
                );
            }
        }
        self.input.count(received.written(), latest);
        Ok(staged)
    }

    /// Returns the newest timestamp of a batch in Unix milliseconds, and the requests for each
    /// route.
    async fn prepare(
        &self,
        received: &PrometheusPayload,
        context: &BatchContext,
    ) -> Result<(Option<i64>, Vec<PreparedRequests>), Refusal> {
        let active = self.input.active();
        let record_recent = self.recent.recorder(context);
        let bytes = received.body().len();
        let received = received.clone();
        let outgoing: Vec<_> = self
            .routes
            .iter()
            .map(|route| route.outgoing.clone())
            .collect();
        let costs = outgoing.iter().map(|outgoing| outgoing.cost(bytes));
        let cost = costs.sum::<usize>().max(copy_cost(bytes));
        let work = move || {
            let mut hashes = Vec::new();
            let prepared = Vec::from_iter(outgoing.iter().map(|outgoing| {
                // Each route finds the same series.
                hashes.clear();
                outgoing.prepare(&received, &mut hashes)
            }));
            let latest = match prepared.first() {
                Some(first) => first.latest,
                None => {
                    let index = received.index();
                    hashes.extend_from_slice(&index.hashes);
                    index.summary.latest
                }
            };
            hashes.iter().for_each(|hash| active.record(*hash));
            record_recent(&hashes);
            (latest, prepared)
        };
        offload(cost, work).await.map_err(not_ready)
    }

    fn endpoints(&self) -> impl Iterator<Item = &EndpointQueue> {
        self.routes.iter().flat_map(|route| &route.endpoints)
    }

    /// Logs warnings about the configuration.
    fn warn(&self) {
        let component = self.ctx.id();
        if self.arguments.endpoints.is_empty() {
            tracing::warn!(%component, "no endpoint is configured; scraped samples are dropped, and pushed samples are refused");
        }
    }

    /// Updates the queue metrics periodically.
    async fn update_metrics(&self) {
        let mut timer = tokio::time::interval(METRICS_INTERVAL);
        let mut revision = None;
        loop {
            timer.tick().await;
            self.input.update_active_series();

            let wal = self.ctx.services().wal();
            let previous = std::mem::replace(&mut revision, wal.idle_revision());
            if revision.is_some() && revision == previous {
                continue;
            }
            let names = wal.queue_names(|name| name.contains(&**self.ctx.id()));
            let queues: Vec<_> = names
                .iter()
                .filter_map(|name| wal.find_queue(name)?.stats().ok())
                .collect();
            for endpoint in self.endpoints() {
                let name = endpoint.sender.name();
                let own = queues.iter().filter(|queue| {
                    QueueKey::parse(&queue.name).is_some_and(|(owner, _)| *owner == *name)
                });
                endpoint.metrics.observe(own);
            }
        }
    }
}

fn not_ready(error: tokio::task::JoinError) -> Refusal {
    let message = format!("failed to prepare series for the WAL: {error}");
    Refusal::unavailable("not_ready", message)
}

impl std::fmt::Debug for Component {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Component({})", self.ctx.id())
    }
}
