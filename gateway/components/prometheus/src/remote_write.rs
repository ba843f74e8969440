//! Writes series to endpoints by Prometheus's remote write.
//!
//! What comes in is on disk for each endpoint before its sender is answered, and stays there until the
//! endpoint has it, also after a restart. Samples of one series arrive in the order in which they came.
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
mod meters;
mod outgoing;

use std::{sync::Arc, time::Duration};

use backend::Backend;
use backlog_rules::{APPLIED_RULES, BacklogRules};
use engine::{
    batch::{
        Batch, Codec, ConsumeFuture, Consumer, Metadata, Payload, Prometheus, QueueKey, Refusal,
        Staged, offload,
    },
    delivery::{self, Endpoints, Family, Pauses, QueueName, Sender, Settings, admit},
    graph::{self, ComponentContext},
};
use futures::future::try_join_all;
use meters::{Meters, Taken, raise};
use outgoing::{Made, Outgoing, Wishes};
use protos::prometheus::Version;
use tokio_util::sync::CancellationToken;

use super::{MetricsReceiver, ReceiverExports};

pub use arguments::{Arguments, Endpoint as EndpointBlock, MetadataConfig, QueueConfig, Wal};

/// How often what is owed is looked up for metrics.
const LOOK: Duration = Duration::from_secs(5);

/// Series on their way to endpoints.
pub struct Component {
    arguments: Arguments,
    ctx: ComponentContext,
    taken: Taken,
    /// What is sent, each with the endpoints that want the same.
    routes: Vec<Route>,
}

/// What is sent to endpoints that want the same.
struct Route {
    outgoing: Arc<Outgoing>,
    endpoints: Vec<Endpoint>,
}

/// An endpoint with its queue.
struct Endpoint {
    sender: Sender,
    meters: Meters,
    /// Lists its relabelling rules, for the records that it queues.
    applied_rules: Metadata,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = ReceiverExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, String> {
        let mut routes: Vec<Route> = Vec::new();
        let keys = arguments.keys();
        let known = keys.iter().zip(&arguments.endpoints);
        let known = known.map(|(key, endpoint)| delivery::Endpoint {
            key: key.clone(),
            is_named: !endpoint.name.is_empty(),
            target: endpoint.target(),
        });
        let queues = Endpoints::new(ctx.id(), known.collect())?;
        let pauses = Arc::default();
        for (number, (endpoint, key)) in arguments.endpoints.iter().zip(&keys).enumerate() {
            let wishes = Wishes::new(&arguments, endpoint)?;
            let queue = QueueName::Endpoint(queues.clone(), number);
            let built = Endpoint::new(&arguments, (endpoint, key), queue, &ctx)?.sharing(&pauses);
            match routes
                .iter_mut()
                .find(|route| route.outgoing.is_for(&wishes))
            {
                Some(route) => route.endpoints.push(built),
                None => routes.push(Route {
                    outgoing: Arc::new(Outgoing::new(wishes)),
                    endpoints: vec![built],
                }),
            }
        }
        Ok(Self {
            taken: Taken::new(&ctx),
            arguments,
            ctx,
            routes,
        })
    }

    fn exports(&self) -> ReceiverExports {
        ReceiverExports {
            receiver: MetricsReceiver(self.ctx.input()),
        }
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
        self.warn();
        let senders = self
            .endpoints()
            .map(|endpoint| endpoint.sender.run(stop.clone()));
        let deliver = async {
            try_join_all(senders).await?;
            stop.cancelled().await;
            Ok(())
        };
        tokio::select! {
            ended = deliver => ended,
            () = self.look() => Ok(()),
        }
    }
}

impl Endpoint {
    fn new(
        arguments: &Arguments,
        (endpoint, key): (&arguments::Endpoint, &str),
        queue: QueueName,
        ctx: &ComponentContext,
    ) -> Result<Self, String> {
        let sizes = endpoint.queue_config.sizes();
        let (name, url) = (engine::delivery::Endpoint::shown(key), endpoint.address());
        let meters = Meters::new(ctx, &name, &engine::telemetry::redact::text(&url), sizes);
        let wal = arguments.wal.as_ref();
        let settings = Settings {
            queue: Some(
                endpoint
                    .queue_config
                    .queue(wal.and_then(|wal| wal.max_keepalive_time)),
            ),
            retry: endpoint.queue_config.retry(),
            codec: match endpoint.protobuf_message.version() {
                Version::V1 => Codec::Snappy,
                Version::V2 => Codec::Identity,
            },
            context_keys: vec![APPLIED_RULES.to_owned()],
        };
        let rules = BacklogRules::new(&endpoint.write_relabel_configs)?;
        let applied_rules = rules.applied();
        let backend = Arc::new(Backend::new(endpoint, rules, meters.clone())?);
        admit(ctx, &*backend)?;
        Ok(Self {
            sender: Sender::of(Family::Prometheus, queue, ctx.clone(), settings, backend),
            meters,
            applied_rules,
        })
    }

    /// The same beside others of one component, whose health is that of all.
    fn sharing(self, pauses: &Arc<Pauses>) -> Self {
        let sender = self.sender.sharing(pauses);
        Self { sender, ..self }
    }
}

impl Consumer for Component {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(self.take(batch))
    }
}

impl Component {
    async fn take(&self, batch: Batch) -> Result<Staged, Refusal> {
        let came = batch.payload.prometheus()?.clone();
        let (latest, made) = self.make(&came).await?;
        let mut staged = Staged::nothing();
        for (route, made) in self.routes.iter().zip(&made) {
            for endpoint in &route.endpoints {
                for piece in &made.pieces {
                    let mut batch = Batch {
                        payload: Payload::Prometheus(piece.clone()),
                        ..batch.clone()
                    };
                    batch.context.metadata = endpoint.applied_rules.clone();
                    staged.merge(endpoint.sender.consume(batch).await?);
                }
            }
        }
        // Counted behind the hop: a batch that comes again is not counted twice.
        for (route, made) in self.routes.iter().zip(made) {
            for endpoint in &route.endpoints {
                raise(&endpoint.meters.highest, latest);
                endpoint.meters.count_left_out(made.left_out);
            }
        }
        self.taken.count(came.written(), latest);
        Ok(staged)
    }

    /// The latest time in what came, in milliseconds since 1970, and what is sent of it on each route.
    async fn make(&self, came: &Prometheus) -> Result<(Option<i64>, Vec<Made>), Refusal> {
        let (taken, came, bytes) = (self.taken.clone(), came.clone(), came.body().len());
        let outgoing: Vec<_> = self
            .routes
            .iter()
            .map(|route| route.outgoing.clone())
            .collect();
        let work = move || {
            let made = outgoing.iter().map(|outgoing| outgoing.make(&came));
            (taken.look(came.body()), made.collect())
        };
        offload(bytes, work).await.map_err(not_ready)
    }

    fn endpoints(&self) -> impl Iterator<Item = &Endpoint> {
        self.routes.iter().flat_map(|route| &route.endpoints)
    }

    /// Says what the configuration asks for and does not get.
    fn warn(&self) {
        let component = self.ctx.id();
        if self.arguments.endpoints.is_empty() {
            tracing::warn!(%component, "there is no endpoint: what comes in goes nowhere");
        }
    }

    /// Looks at the queues again and again, for metrics.
    async fn look(&self) {
        let mut timer = tokio::time::interval(LOOK);
        loop {
            timer.tick().await;
            self.taken.show_active();
            let queues = self.ctx.services().log().queues();
            for endpoint in self.endpoints() {
                let name = endpoint.sender.name();
                let own = queues.iter().filter(|queue| {
                    QueueKey::parse(&queue.name).is_some_and(|(owner, _)| *owner == *name)
                });
                endpoint.meters.look(own);
            }
        }
    }
}

fn not_ready(error: tokio::task::JoinError) -> Refusal {
    let message = format!("series were not made ready for the WAL: {error}");
    Refusal::unavailable("not_ready", message)
}

impl std::fmt::Debug for Component {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Component({})", self.ctx.id())
    }
}
