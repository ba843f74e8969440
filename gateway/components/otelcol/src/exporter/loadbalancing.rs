//! Sends each trace, service or metric always to the same of several backends.
//!
//! Each backend has a queue of its own in the log. What waits for one that is gone is sent to those who
//! have its keys now. Nodes of one cluster do not need this: see `clustering` of `otelcol.receiver.otlp`
//! and of `otelcol.processor.tail_sampling`.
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

mod placement;
mod resolver;
mod routing;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use arc_swap::ArcSwap;
use engine::{
    batch::{
        Batch, ConsumeFuture, Consumer, Otlp, Payload, QueueKey, QueueRole, Refusal, RefusalKind,
        Staged,
    },
    delivery::{Family, Intake, Pauses, Sender, batch_of},
    graph::{self, ComponentContext, ConsumerHandle, Health},
    ledger::Outcome,
};
use futures::future::{join_all, try_join_all};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use self::{
    placement::Placement,
    resolver::{Resolver, endpoint},
    routing::RoutingKey,
};
use super::{
    super::{DebugMetrics, storage::unsent::Unsent},
    blocks::{RetryOnFailure, SendingQueue},
    otlp,
};

/// How often it is looked whether there is something for backends that are gone: a batch may have been on
/// its way to one when it went.
const LOOK_AGAIN: Duration = Duration::from_secs(10);

/// Held while a queue is removed, which goes on when nobody waits for it any more.
type Removal = Arc<tokio::sync::Mutex<()>>;

/// Records for a backend that is gone that are sent elsewhere at once: their commits share a sync.
const MOVED_AT_ONCE: usize = 32;

/// How long to wait before a sender that failed runs again: the log is in trouble.
const RUN_AGAIN: Duration = Duration::from_secs(5);

/// How long to wait for a record that is to come: it may be damaged.
const READ_WAIT: Duration = Duration::from_secs(1);

/// What is sent where.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// What always goes to the same backend: `traceID` (logs and traces), `service` (logs, metrics and
    /// traces), `resource`, `metric` or `streamID` (metrics).
    #[attr(default = "traceID")]
    routing_key: RoutingKey,
    /// Without a meaning: what waits for a backend that is gone is sent to the others in any case.
    /// Accepted, because nothing then differs.
    #[attr(default = "0s")]
    timeout: Duration,
    /// Where the backends are found.
    #[block]
    resolver: Resolver,
    /// How they are spoken to.
    #[block(default)]
    protocol: Protocol,
    /// Without a meaning but for `storage`: the queues of the backends, in `protocol`, are enough for what it is there
    /// for.
    #[block]
    sending_queue: Option<SendingQueue>,
    /// Without a meaning, as `sending_queue`.
    #[block]
    retry_on_failure: Option<RetryOnFailure>,
    /// Metrics of the exporter about itself.
    #[block(default)]
    debug_metrics: DebugMetrics,
}

/// How backends are spoken to: only OTLP over gRPC is there.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Protocol {
    /// As `otelcol.exporter.otlp` does it.
    #[block(default)]
    otlp: OverGrpc,
}

/// What holds for each of the backends.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct OverGrpc {
    /// How long one attempt may take; `"0s"` is for ever.
    #[attr(default = "5s")]
    timeout: Duration,
    /// The connection.
    #[block(default)]
    client: otlp::Connection,
    /// How requests wait for a backend.
    #[block(default)]
    queue: SendingQueue,
    /// What happens to requests that failed.
    #[block(default)]
    retry: RetryOnFailure,
}

impl OverGrpc {
    /// The exporter for one backend.
    fn to(&self, backend: &str, debug_metrics: &DebugMetrics) -> otlp::Arguments {
        otlp::Arguments {
            timeout: self.timeout,
            client: otlp::Client {
                endpoint: endpoint(backend),
                connection: self.client.clone(),
            },
            retry_on_failure: self.retry.clone(),
            sending_queue: self.queue.clone(),
            debug_metrics: debug_metrics.clone(),
        }
    }
}

/// What others can refer to.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Takes what has a `routing_key`.
    #[attr]
    input: ConsumerHandle,
}

/// The backends of a moment, by name.
#[derive(Default)]
struct Pool {
    placement: Placement,
    senders: Vec<(String, Arc<Sender>)>,
}

/// The backends that were found last: what comes while the configuration is loaded goes there.
type Known = Mutex<BTreeSet<String>>;

/// A sender that works.
struct Running {
    stop: CancellationToken,
    task: AbortOnDropHandle<()>,
}

/// Senders, and who gets what.
pub struct Component {
    ctx: ComponentContext,
    arguments: Arguments,
    pool: ArcSwap<Pool>,
    pauses: Arc<Pauses>,
}

impl fmt::Debug for Component {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Component({})", self.ctx.id())
    }
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, String> {
        let component = Self {
            ctx,
            arguments,
            pool: ArcSwap::default(),
            pauses: Arc::default(),
        };
        // So that an argument that is wrong for all backends is found now.
        component.sender("localhost")?;
        let listed = component.arguments.resolver.listed();
        let present = listed.unwrap_or_else(|| component.known());
        component.pool.store(component.pool_of(&present).into());
        Ok(component)
    }

    fn exports(&self) -> Exports {
        Exports {
            input: ConsumerHandle(self.ctx.input()),
        }
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
        let (sender, backends) = watch::channel(BTreeSet::new());
        let mut has_failed = false;
        let found = |found: Result<BTreeSet<String>, String>| match found {
            Ok(found) => {
                if std::mem::take(&mut has_failed) {
                    self.ctx.report(Health::healthy("knows its backends again"));
                }
                self.remember(&found);
                sender.send_if_modified(|present| {
                    let is_new = *present != found;
                    *present = found;
                    is_new
                });
            }
            Err(why) => {
                tracing::warn!(component = %self.ctx.id(), "{why}; the last backends stay");
                self.ctx.report(Health::unhealthy(why));
                has_failed = true;
            }
        };
        let queue = self.arguments.sending_queue.as_ref();
        let left_in = queue.and_then(SendingQueue::left_in);
        let unsent = Unsent {
            ctx: &self.ctx,
            to: &*self,
            folder: left_in.as_deref(),
            kinds: &["loadbalancing"],
        };
        let delivery = async {
            tokio::select! {
                ended = self.arguments.resolver.follow(found) => ended,
                ended = self.follow(backends, &stop) => ended,
            }
        };
        unsent.beside(delivery).await
    }
}

impl Component {
    /// A sender to a backend.
    fn sender(&self, backend: &str) -> Result<Sender, String> {
        let over_grpc = &self.arguments.protocol.otlp;
        let exporter = over_grpc.to(backend, &self.arguments.debug_metrics);
        let (settings, destination) = exporter.delivery()?;
        let (name, ctx) = (self.queue_name(backend), self.ctx.clone());
        let destination = Arc::new(destination);
        let sender = Sender::of(Family::Otlp, name, ctx, settings, destination);
        Ok(sender.sharing(&self.pauses))
    }

    fn known(&self) -> BTreeSet<String> {
        let known = self.ctx.reload_state::<Known>();
        let known = known.lock().unwrap_or_else(PoisonError::into_inner);
        known.clone()
    }

    fn remember(&self, backends: &BTreeSet<String>) {
        let known = self.ctx.reload_state::<Known>();
        let mut known = known.lock().unwrap_or_else(PoisonError::into_inner);
        known.clone_from(backends);
    }

    /// By what the queues of a backend are known. An id has no #, and a slash has a meaning in such names.
    fn queue_name(&self, backend: &str) -> Arc<str> {
        format!("{}#{}", self.ctx.id(), backend.replace('/', "|")).into()
    }

    /// Keeps a sender for each backend that there is, until told to stop.
    async fn follow(
        &self,
        mut backends: watch::Receiver<BTreeSet<String>>,
        stop: &CancellationToken,
    ) -> Result<(), String> {
        let mut running: BTreeMap<String, Running> = BTreeMap::new();
        let removal = Removal::default();
        loop {
            let names = running.keys().map(|backend| self.queue_name(backend));
            tokio::select! {
                () = stop.cancelled() => break,
                changed = backends.changed() => if changed.is_err() {
                    break;
                },
                ended = self.move_on(names.collect(), &removal) => return ended,
            }
            // A backend that is back must not get the queue that is being removed.
            drop(removal.lock().await);
            let present = backends.borrow_and_update().clone();
            self.change(&present, &mut running).await;
        }
        drop(removal.lock().await);
        end(running.into_values()).await;
        Ok(())
    }

    /// Starts senders to new backends, and ends those to the ones that are gone.
    async fn change(&self, present: &BTreeSet<String>, running: &mut BTreeMap<String, Running>) {
        let pool = self.pool_of(present);
        for (backend, sender) in &pool.senders {
            let start = || Running::start(sender.clone());
            running.entry(backend.clone()).or_insert_with(start);
        }
        tracing::info!(component = %self.ctx.id(), backends = ?present, "sends to these");
        self.pool.store(pool.into());
        let gone = running.extract_if(.., |backend, _| !present.contains(backend));
        let gone: Vec<Running> = gone.map(|(_, running)| running).collect();
        end(gone).await;
    }

    /// These backends, with the senders that there are, and new ones.
    fn pool_of(&self, backends: &BTreeSet<String>) -> Pool {
        let before = self.pool.load();
        let sender = |backend: &String| {
            let mut present = before.senders.iter();
            if let Some(present) = present.find(|(name, _)| name == backend) {
                return Some(present.clone());
            }
            match self.sender(backend) {
                Ok(sender) => Some((backend.clone(), Arc::new(sender))),
                Err(why) => {
                    tracing::error!(component = %self.ctx.id(), backend, "left out: {why}");
                    None
                }
            }
        };
        let senders: Vec<_> = backends.iter().filter_map(sender).collect();
        Pool {
            placement: Placement::new(senders.iter().map(|(name, _)| &**name)),
            senders,
        }
    }

    /// Sends what waits for backends that are gone to the others, for ever.
    async fn move_on(&self, present: Vec<Arc<str>>, removal: &Removal) -> Result<(), String> {
        loop {
            let queues = match present.is_empty() {
                true => Vec::new(),
                false => self.ctx.services().log().queues(),
            };
            for stats in queues {
                let Some((owner, key)) = QueueKey::parse(&stats.name) else {
                    continue;
                };
                let is_ours = owner
                    .strip_prefix(&**self.ctx.id())
                    .is_some_and(|rest| rest.starts_with('#'));
                if is_ours && !present.iter().any(|name| **name == *owner) {
                    self.empty(&stats.name, &key, removal).await?;
                }
            }
            sleep(LOOK_AGAIN).await;
        }
    }

    /// Sends what is in a queue to who has it now, and removes the queue unless more has come.
    async fn empty(&self, name: &str, key: &QueueKey, removal: &Removal) -> Result<(), String> {
        let log = self.ctx.services().log().clone();
        let Some(queue) = log.find_queue(name) else {
            return Ok(());
        };
        let failed = |error: wal::Error| error.to_string();
        let mut reader = queue.reader().map_err(failed)?;
        while queue.owed_records() > 0 {
            let Ok(first) = timeout(READ_WAIT, reader.next()).await else {
                continue;
            };
            let mut entries = vec![first.map_err(failed)?];
            while entries.len() < MOVED_AT_ONCE
                && let Some(entry) = reader.try_next().map_err(failed)?
            {
                entries.push(entry);
            }
            let outcomes =
                join_all(entries.iter().map(|entry| self.send_elsewhere(key, entry))).await;
            for (entry, outcome) in entries.iter().zip(outcomes) {
                queue.settle(entry.position, outcome?);
            }
        }
        drop(reader);
        let under_way = removal.clone().lock_owned().await;
        let (ctx, name, key) = (self.ctx.clone(), name.to_owned(), key.clone());
        let remove = move || {
            let _under_way = under_way;
            let Some(account) = log.remove_unused_queue(&name)? else {
                return Ok(());
            };
            // What the queue had counted goes on under the component's own name.
            let ledger = ctx.services().ledger();
            let dropped = account.dropped.values().sum();
            for (outcome, items) in [
                (Outcome::Accepted, account.accepted),
                (Outcome::Delivered, account.delivered),
                (Outcome::Dropped("backend_gone"), dropped),
            ] {
                ledger.count(ctx.id(), key.signal, &key.tenant, outcome, items);
            }
            Ok(())
        };
        let removed = tokio::task::spawn_blocking(remove).await;
        removed.map_err(|error| error.to_string())?.map_err(failed)
    }

    /// Sends a record that waits for a backend that is gone to who has it now.
    async fn send_elsewhere(
        &self,
        key: &QueueKey,
        entry: &wal::Entry,
    ) -> Result<wal::Outcome<'static>, String> {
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

    async fn take(&self, batch: Batch) -> Result<Staged, Refusal> {
        let otlp = batch.payload.otlp()?;
        let (signal, key) = (otlp.signal(), self.arguments.routing_key);
        if !key.is_of(signal) {
            let (id, key) = (self.ctx.id(), key.as_str());
            let message = format!("{id} takes no {signal}: they have no {key}, its routing_key");
            return Err(Refusal::invalid("unsupported", message));
        }
        let pool = self.pool.load_full();
        if pool.senders.is_empty() {
            let message = format!("{} knows no backend yet", self.ctx.id());
            return Err(Refusal::unavailable("no_backend", message));
        }
        let body = otlp
            .bytes()
            .map_err(|error| Refusal::invalid("malformed", error.to_string()))?;
        let parts = key.split(signal, &body, &pool.placement);
        let role = QueueRole::Share(self.ctx.id().clone());
        if let [part] = &parts[..] {
            // In the very frame in which it came.
            let sender = &pool.senders[part.bucket as usize].1;
            return Ok(sender.consume(batch).await?.with_role(&role));
        }
        let staged = parts.into_iter().map(|part| {
            let batch = Batch {
                context: batch.context.clone(),
                payload: Payload::Otlp(Otlp::plain(signal, part.items, part.body)),
            };
            pool.senders[part.bucket as usize].1.consume(batch)
        });
        let staged = try_join_all(staged).await?;
        let rejected = staged.iter().map(|staged| staged.rejected).sum();
        let mut all = Staged::nothing();
        staged.into_iter().for_each(|staged| all.merge(staged));
        Ok(Staged { rejected, ..all }.with_role(&role))
    }
}

impl Consumer for Component {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(self.take(batch))
    }
}

impl Running {
    fn start(sender: Arc<Sender>) -> Self {
        let stop = CancellationToken::new();
        let task = tokio::spawn({
            let stop = stop.clone();
            async move {
                while let Err(error) = sender.run(stop.clone()).await {
                    tracing::error!("cannot deliver to a backend: {error}");
                    sleep(RUN_AGAIN).await;
                }
            }
        });
        Self {
            stop,
            task: AbortOnDropHandle::new(task),
        }
    }
}

/// Tells senders to stop, and waits until they have.
async fn end(running: impl IntoIterator<Item = Running>) {
    let ending = running.into_iter().map(|running| {
        running.stop.cancel();
        running.task
    });
    join_all(ending).await;
}
