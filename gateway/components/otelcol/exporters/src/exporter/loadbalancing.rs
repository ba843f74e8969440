//! Distributes telemetry over several backends, so that each trace, service or metric always goes
//! to the same one.
//!
//! Each backend has its own queue in the write-ahead log. When a backend is removed, its queued
//! data is rerouted to the remaining ones. Nodes of a Corten cluster do not need this exporter: see
//! the `clustering` blocks of `otelcol.receiver.otlp` and `otelcol.processor.tail_sampling`.
//!
//! ```alloy
//! otelcol.exporter.loadbalancing "samplers" {
//!     routing_key = "traceID"
//!
//!     resolver {
//!         static {
//!             hostnames = ["sampler-1:4317", "sampler-2:4317"]
//!         }
//!     }
//!
//!     protocol {
//!         otlp {
//!             client {
//!                 tls {
//!                     insecure = true
//!                 }
//!             }
//!         }
//!     }
//! }
//! ```

mod attribute_keys;
mod placement;
mod resolver;
mod routing;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
    time::Duration,
};

use arc_swap::ArcSwap;
use engine::{
    batch::{
        Batch, ConsumeFuture, Consumer, OtlpPayload, Payload, QueueKey, QueueRole, Refusal,
        RefusalKind, StagedWrites,
    },
    delivery::{PayloadFamily, QueueSender, batch_of},
    graph::{
        self, ComponentContext, ComponentError, ConsumerHandle, Health, InputSignals, TenantRole,
    },
    ingest::Intake,
    ledger::ItemOutcome,
};
use futures::future::{join_all, try_join_all};
use otelcol_shared::{
    DebugMetrics,
    blocks::{LinkBlock, RetryOnFailure, SendingQueue},
    storage::queue_import::QueueImporter,
};
use parking_lot::Mutex;
use support::ArgumentError;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use self::{
    placement::BackendRing,
    resolver::{ResolverBlock, with_default_port},
    routing::RoutingKey,
};
use super::otlp;

/// How often to check for queues of removed backends. A batch may have been in flight to one when
/// it was removed.
const REROUTE_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Held while a queue is being removed. The removal continues even if its caller is cancelled.
type Removal = Arc<tokio::sync::Mutex<()>>;

/// Number of records rerouted concurrently, so that their commits share a sync.
const REROUTE_CONCURRENCY: usize = 32;

/// Delay before restarting a sender after a WAL error.
const RESTART_DELAY: Duration = Duration::from_secs(5);

/// Timeout for reading the next record, which may be corrupt.
const READ_WAIT: Duration = Duration::from_secs(1);

/// Arguments of `otelcol.exporter.loadbalancing`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// What to route by: `traceID` (logs and traces), `randomness` (traces), `service` or
    /// `attributes` (all signals), or `resource`, `metric` or `streamID` (metrics).
    #[attr(default = "traceID")]
    routing_key: RoutingKey,
    /// The attributes that the routing key `attributes` uses. Each is read from the resource, or
    /// else the scope, or else the item. `span.name`, `span.kind`, `log.severity` and `log.body`
    /// select those fields.
    #[attr(default)]
    routing_attributes: Vec<String>,
    /// Timeout for routing a request to its backends.
    #[attr(default = "0s", unused = "set the timeout in `protocol`")]
    timeout: Duration,
    /// How to discover the backends.
    #[block]
    resolver: ResolverBlock,
    /// How to send to the backends.
    #[block(default)]
    protocol: ProtocolBlock,
    /// Ignored except for `storage`. Each backend has its own queue, configured in `protocol`.
    #[block]
    sending_queue: Option<SendingQueue>,
    /// Retries for routing a request to its backends.
    #[block(unused = "data for a removed backend is always rerouted; set retries in `protocol`")]
    retry_on_failure: Option<RetryOnFailure>,
    /// Configures the component's own metrics.
    #[block(default)]
    debug_metrics: DebugMetrics,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        let reason = match (
            self.routing_key == RoutingKey::Attributes,
            self.routing_attributes.is_empty(),
        ) {
            (true, true) => "must not be empty if routing_key is \"attributes\"",
            (false, false) => "requires routing_key = \"attributes\"",
            _ => return Ok(()),
        };
        Err(ArgumentError::new("routing_attributes", reason))
    }
}

/// The protocol for the backends. Only OTLP over gRPC is available.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct ProtocolBlock {
    /// Settings as in `otelcol.exporter.otlp`.
    #[block(default)]
    otlp: OtlpSettings,
}

/// Exporter settings that apply to each backend.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct OtlpSettings {
    /// Timeout of one attempt. `"0s"` means no timeout.
    #[attr(default = "5s")]
    timeout: Duration,
    /// gRPC client settings.
    #[block(default)]
    client: otlp::ConnectionSettings,
    /// Configures each backend's queue.
    #[block(default)]
    queue: SendingQueue,
    /// Configures retries of failed requests.
    #[block(default)]
    retry: RetryOnFailure,
}

impl OtlpSettings {
    /// Returns the OTLP exporter arguments for one backend.
    fn to(&self, backend: &str, debug_metrics: &DebugMetrics) -> otlp::Arguments {
        otlp::Arguments {
            timeout: self.timeout,
            client: otlp::GrpcClientBlock {
                endpoint: with_default_port(backend),
                connection: self.client.clone(),
            },
            retry_on_failure: self.retry.clone(),
            sending_queue: self.queue.clone(),
            link: LinkBlock::DISABLED,
            debug_metrics: debug_metrics.clone(),
        }
    }
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Accepts the signals that `routing_key` supports.
    #[attr]
    input: ConsumerHandle,
}

/// A snapshot of the backends and their senders.
#[derive(Default)]
struct BackendPool {
    placement: BackendRing,
    senders: Vec<(String, Arc<QueueSender>)>,
}

/// The last resolved backends, which are used until the resolver responds after a reload.
type LastBackends = Mutex<BTreeSet<String>>;

/// A running sender.
struct RunningSender {
    stop: CancellationToken,
    task: AbortOnDropHandle<()>,
}

/// The `otelcol.exporter.loadbalancing` component.
pub struct Component {
    ctx: ComponentContext,
    arguments: Arguments,
    pool: ArcSwap<BackendPool>,
}

impl fmt::Debug for Component {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Component({})", self.ctx.id())
    }
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let component = Self {
            ctx,
            arguments,
            pool: ArcSwap::default(),
        };
        // Build a trial sender, so that invalid client arguments fail at load time.
        component.sender("localhost")?;
        let listed = component.arguments.resolver.listed();
        let present = listed.unwrap_or_else(|| component.known());
        component.pool.store(component.pool_of(&present).into());
        Ok(component)
    }

    fn tenant_role(arguments: &Arguments) -> TenantRole {
        TenantRole::of_exporter(arguments.protocol.otlp.client.headers.keys())
    }

    fn input_signals(arguments: &Arguments) -> InputSignals {
        InputSignals::matching(|signal| arguments.routing_key.applies_to(signal))
            .limited_by("routing_key")
    }

    fn exports(&self) -> Exports {
        Exports {
            input: ConsumerHandle(self.ctx.input()),
        }
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let (sender, backends) = watch::channel(BTreeSet::new());
        let mut has_failed = false;
        let found = |found: Result<BTreeSet<String>, ComponentError>| match found {
            Ok(found) => {
                if std::mem::take(&mut has_failed) {
                    self.ctx.report(Health::healthy("resolved backends"));
                }
                self.remember(&found);
                sender.send_if_modified(|present| {
                    let is_new = *present != found;
                    *present = found;
                    is_new
                });
            }
            Err(why) => {
                tracing::warn!(component = %self.ctx.id(), "{why}; keeping the previous backends");
                self.ctx.report(Health::unhealthy(why));
                has_failed = true;
            }
        };

        let queue = self.arguments.sending_queue.as_ref();
        let left_in = queue.and_then(SendingQueue::left_in);
        let unsent = QueueImporter {
            ctx: &self.ctx,
            to: &*self,
            folder: left_in.as_deref(),
            kinds: &["loadbalancing"],
        };
        let delivery = async {
            tokio::select! {
                ended = self.arguments.resolver.follow(found) => ended,
                ended = self.follow(backends, &stop) => Ok(ended?),
            }
        };
        unsent.run_alongside(delivery).await
    }
}

impl Component {
    /// Creates the sender for a backend.
    fn sender(&self, backend: &str) -> Result<QueueSender, ComponentError> {
        let otlp_settings = &self.arguments.protocol.otlp;
        let exporter = otlp_settings.to(backend, &self.arguments.debug_metrics);
        let (settings, destination) = exporter.delivery()?;
        let name = self.queue_name(backend);
        let ctx = self.ctx.clone();
        let destination = Arc::new(destination);
        let sender = QueueSender::for_family(PayloadFamily::Otlp, name, ctx, settings, destination);
        Ok(sender)
    }

    fn known(&self) -> BTreeSet<String> {
        let known = self.ctx.reload_state::<LastBackends>();
        let known = known.lock();
        known.clone()
    }

    fn remember(&self, backends: &BTreeSet<String>) {
        let known = self.ctx.reload_state::<LastBackends>();
        let mut known = known.lock();
        known.clone_from(backends);
    }

    /// The owner name of a backend's queues. Component IDs never contain `#`, and `/` is a
    /// separator in queue names.
    fn queue_name(&self, backend: &str) -> Arc<str> {
        format!("{}#{}", self.ctx.id(), backend.replace('/', "|")).into()
    }

    /// Keeps one sender running per backend until `stop` is cancelled.
    async fn follow(
        &self,
        mut backends: watch::Receiver<BTreeSet<String>>,
        stop: &CancellationToken,
    ) -> Result<(), ComponentError> {
        let mut running: BTreeMap<String, RunningSender> = BTreeMap::new();
        let removal = Removal::default();
        loop {
            let names = running.keys().map(|backend| self.queue_name(backend));
            tokio::select! {
                () = stop.cancelled() => break,
                changed = backends.changed() => if changed.is_err() {
                    break;
                },
                ended = self.reroute_orphaned_queues(names.collect(), &removal) => return ended,
            }
            // A backend that returns must not get the queue that is being removed.
            drop(removal.lock().await);
            let present = backends.borrow_and_update().clone();
            self.change(&present, &mut running).await;
        }
        drop(removal.lock().await);
        stop_senders(running.into_values()).await;
        Ok(())
    }

    /// Starts senders for new backends and stops those of removed ones.
    async fn change(
        &self,
        present: &BTreeSet<String>,
        running: &mut BTreeMap<String, RunningSender>,
    ) {
        let pool = self.pool_of(present);
        for (backend, sender) in &pool.senders {
            let start = || RunningSender::start(sender.clone());
            running.entry(backend.clone()).or_insert_with(start);
        }
        tracing::info!(component = %self.ctx.id(), backends = ?present, "the set of load balancing backends changed");
        self.pool.store(pool.into());
        let gone = running.extract_if(.., |backend, _| !present.contains(backend));
        let gone: Vec<RunningSender> = gone.map(|(_, running)| running).collect();
        stop_senders(gone).await;
    }

    /// Builds a pool for `backends`, reusing existing senders.
    fn pool_of(&self, backends: &BTreeSet<String>) -> BackendPool {
        let before = self.pool.load();
        let sender = |backend: &String| {
            let mut present = before.senders.iter();
            if let Some(present) = present.find(|(name, _)| name == backend) {
                return Some(present.clone());
            }
            match self.sender(backend) {
                Ok(sender) => Some((backend.clone(), Arc::new(sender))),
                Err(why) => {
                    tracing::error!(component = %self.ctx.id(), backend, "skipping backend: {why}");
                    None
                }
            }
        };
        let senders: Vec<_> = backends.iter().filter_map(sender).collect();
        BackendPool {
            placement: BackendRing::new(senders.iter().map(|(name, _)| &**name)),
            senders,
        }
    }

    /// Keeps rerouting the queues of removed backends. Returns only on error.
    async fn reroute_orphaned_queues(
        &self,
        present: Vec<Arc<str>>,
        removal: &Removal,
    ) -> Result<(), ComponentError> {
        loop {
            let queues = if present.is_empty() {
                Vec::new()
            } else {
                self.ctx.services().wal().queues()
            };
            for stats in queues {
                let Some((owner, key)) = QueueKey::parse(&stats.name) else {
                    continue;
                };
                let is_ours = owner
                    .strip_prefix(&**self.ctx.id())
                    .is_some_and(|rest| rest.starts_with('#'));
                if is_ours
                    && !present.iter().any(|name| **name == *owner)
                    && engine::batch::set_aside_from(owner).is_none()
                {
                    // All backends have the same tenant and user.
                    if let Some((_, sender)) = self.pool.load_full().senders.first() {
                        sender.set_aside_unrelated(owner).await?;
                    }
                    self.empty(&stats.name, owner, &key, removal).await?;
                }
            }
            sleep(REROUTE_CHECK_INTERVAL).await;
        }
    }

    /// Reroutes a queue's records, then removes the queue if it is still empty.
    async fn empty(
        &self,
        name: &str,
        owner: &str,
        key: &QueueKey,
        removal: &Removal,
    ) -> Result<(), ComponentError> {
        let wal = self.ctx.services().wal().clone();
        let Some(queue) = wal.find_queue(name) else {
            return Ok(());
        };
        let failed = |error: wal::Error| error.to_string();
        let mut reader = queue.reader().map_err(failed)?;
        let accounts = engine::delivery::QueuedAccounts::load(&wal, owner);

        while queue.pending_records() > 0 {
            let Ok(first) = timeout(READ_WAIT, reader.next()).await else {
                continue;
            };
            let mut entries = vec![first.map_err(failed)?];
            while entries.len() < REROUTE_CONCURRENCY
                && let Some(entry) = reader.try_next().map_err(failed)?
            {
                entries.push(entry);
            }
            let outcomes =
                join_all(entries.iter().map(|entry| self.reroute_record(key, entry))).await;
            // After each group, because rerouted records get a new time of acceptance.
            for (_, sender) in &self.pool.load().senders {
                accounts.pass_to(&wal, &sender.name())?;
            }
            for (entry, outcome) in entries.iter().zip(outcomes) {
                queue.ack(entry.position, outcome?);
            }
        }
        drop(reader);

        let guard = removal.clone().lock_owned().await;
        let ctx = self.ctx.clone();
        let name = name.to_owned();
        let key = key.clone();
        let remove = move || {
            let _guard = guard;
            let Some(account) = wal.remove_unused_queue(&name)? else {
                return Ok(());
            };
            // Carry the queue's counts over to the component's own ID.
            let ledger = ctx.services().ledger();
            let dropped = account.dropped.values().sum();
            for (outcome, items) in [
                (ItemOutcome::Accepted, account.accepted),
                (ItemOutcome::Delivered, account.delivered),
                (ItemOutcome::Dropped("backend_gone"), dropped),
            ] {
                ledger.count(ctx.id(), key.signal, &key.tenant, outcome, items);
            }
            Ok(())
        };

        let removed = engine::task::run_blocking(remove).await;
        Ok(removed?.map_err(failed)?)
    }

    /// Reroutes one record of a removed backend.
    async fn reroute_record(
        &self,
        key: &QueueKey,
        entry: &wal::Entry,
    ) -> Result<wal::Outcome<'static>, ComponentError> {
        let batch = batch_of(key, &entry.record)?;
        let intake = Intake::behind_backlog(&self.ctx);
        loop {
            match intake.submit(self, batch.clone()).await {
                Ok(_) => return Ok(wal::Outcome::Delivered),
                Err(Refusal {
                    kind:
                        RefusalKind::Unavailable { retry_after }
                        | RefusalKind::Throttled { retry_after },
                    ..
                }) => sleep(retry_after).await,
                Err(Refusal { reason, .. }) => return Ok(wal::Outcome::Dropped { reason }),
            }
        }
    }

    async fn route_batch(&self, batch: Batch) -> Result<StagedWrites, Refusal> {
        let otlp = batch.payload.otlp()?;
        let signal = otlp.signal();
        let key = self.arguments.routing_key;
        let pool = self.pool.load_full();
        if pool.senders.is_empty() {
            let message = format!("{} has no backends yet", self.ctx.id());
            return Err(Refusal::unavailable("no_backend", message));
        }

        let body = otlp
            .bytes()
            .map_err(|error| Refusal::malformed(error.to_string()))?;
        let parts = key.split(
            &self.arguments.routing_attributes,
            signal,
            &body,
            &pool.placement,
        );
        let role = QueueRole::Share(self.ctx.id().clone());
        if let [part] = &parts[..] {
            // Forward the original frame without re-encoding.
            let sender = &pool.senders[part.bucket as usize].1;
            return Ok(sender.consume(batch).await?.with_role(&role));
        }

        let staged = parts.into_iter().map(|part| {
            let batch = Batch {
                context: batch.context.clone(),
                payload: Payload::Otlp(OtlpPayload::plain(signal, part.items, part.body)),
            };
            pool.senders[part.bucket as usize].1.consume(batch)
        });
        let staged = try_join_all(staged).await?;
        let rejected = staged.iter().map(|staged| staged.rejected).sum();
        let mut all = StagedWrites::nothing();
        staged.into_iter().for_each(|staged| all.merge(staged));
        Ok(StagedWrites { rejected, ..all }.with_role(&role))
    }
}

impl Consumer for Component {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(self.route_batch(batch))
    }
}

impl RunningSender {
    fn start(sender: Arc<QueueSender>) -> Self {
        let stop = CancellationToken::new();
        let deliver = |(sender, stop): (Arc<QueueSender>, CancellationToken)| async move {
            while let Err(error) = sender.run(stop.clone()).await {
                tracing::error!("failed to deliver to a backend: {error}");
                sleep(RESTART_DELAY).await;
            }
        };
        let task = engine::task::spawn(graph::restart_on_panic(
            "load balancer backend",
            (sender, stop.clone()),
            deliver,
        ));
        Self {
            stop,
            task: AbortOnDropHandle::new(task),
        }
    }
}

/// Stops senders and waits for them.
async fn stop_senders(running: impl IntoIterator<Item = RunningSender>) {
    let ending = running.into_iter().map(|running| {
        running.stop.cancel();
        running.task
    });
    join_all(ending).await;
}
