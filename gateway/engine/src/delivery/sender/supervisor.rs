//! Runs one consumer for each queue of a destination, and removes the queues of idle tenants.
//!
//! A destination with many queues suspends the empty ones: their consumers end, and new ones start when
//! data arrives.

use std::{
    collections::HashMap,
    future::poll_fn,
    panic::AssertUnwindSafe,
    pin::pin,
    sync::{Arc, Weak},
    task::Poll,
    time::Duration,
};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    task::{JoinError, JoinSet},
    time::{Instant, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

use super::{PairKey, QUEUES_MAX, QueueSender, RESCAN_INTERVAL};
use crate::{
    batch::{QueueKey, QueueLocation, Signal},
    delivery::{
        QueueSettings,
        consumer::{QueueConsumer, pacing::concurrency::AdaptiveConcurrency},
        pair::{QueuePair, QueueSlot},
        parking::FIRST_PARKED,
        permits::DestinationPermits,
    },
    telemetry::MetricsRegistry,
};

/// How long a consumer waits after a panic. The record that caused it is still at the cursor.
const PANIC_BACKOFF: Duration = Duration::from_secs(30);

/// Above this many queues, new tenants are about to be refused, and idle queues go sooner.
pub(crate) const NEARLY_FULL_QUEUES: usize = QUEUES_MAX / 4 * 3;
const NEARLY_FULL_IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The number of consumers that keep running while their queues are empty. Each takes about 20 KiB.
const RESIDENT_CONSUMERS: usize = 64;

/// The first and the longest interval at which any other consumer checks whether it is idle.
const IDLE_CHECKS: [Duration; 2] = [Duration::from_millis(50), Duration::from_secs(30)];

/// A queue that was suspended for this long is suspended again as soon as it is empty. More data is unlikely
/// to follow, and the next consumer can reuse memory that is still in the CPU's cache.
const SPARSE_GAP: Duration = Duration::from_secs(1);

/// Queues removed in one round. Each removal is an fsync, and new consumers start between rounds.
const REMOVALS_PER_ROUND: usize = 64;

/// The pairs with a queue that has no consumer yet. Listing them keeps the cost of a new tenant
/// independent of the number of tenants.
#[derive(Debug, Default)]
pub(crate) struct OpenedQueues {
    pairs: Mutex<Vec<PairKey>>,
    notify: Notify,
}

impl OpenedQueues {
    pub(crate) fn push(&self, pair: PairKey) {
        self.pairs.lock().push(pair);
        self.notify.notify_one();
    }
}

/// The consumers of one [`QueueSender`].
pub(super) struct ConsumerSupervisor<'a> {
    sender: &'a QueueSender,
    settings: QueueSettings,
    stop: CancellationToken,
    permits: Arc<DestinationPermits>,
    /// All queues of a signal and a tenant go to the same backend, so they share one limit.
    limits: HashMap<QueueKey, Arc<AdaptiveConcurrency>>,
    /// The destination's own registry, because a component can outlive its destinations.
    metrics: MetricsRegistry,
    running: HashMap<PairKey, RunningConsumers>,
    /// A task returns its queue if that is to be suspended.
    tasks: JoinSet<Option<SuspendedQueue>>,
    /// Each completes when its queue needs a consumer again.
    suspended: FuturesUnordered<BoxFuture<'static, SuspendedQueue>>,
}

/// An empty queue without a consumer.
struct SuspendedQueue {
    slot: QueueSlot,
    queue: wal::Queue,
    /// Whether it was last suspended for at least [`SPARSE_GAP`].
    is_sparse: bool,
}

impl SuspendedQueue {
    fn pair_key(&self) -> PairKey {
        (self.slot.pair.component.clone(), self.slot.pair.key.clone())
    }

    fn until_pending(mut self) -> BoxFuture<'static, Self> {
        Box::pin(async move {
            let since = Instant::now();
            self.queue.until_pending().await;
            self.is_sparse = since.elapsed() >= SPARSE_GAP;
            self
        })
    }
}

/// The consumers of one queue pair. Dropping it stops them.
struct RunningConsumers {
    pair: Arc<QueuePair>,
    locations: Vec<QueueLocation>,
    /// The consumers own the token, so that it is freed while the pair is suspended.
    stop: Weak<CancellationToken>,
    /// Items that the pair had accepted when it was last seen in use, and when that was.
    last_use: (u64, Instant),
}

impl RunningConsumers {
    fn update_charge(&self) {
        self.pair.charge.set_active(self.stop.strong_count() > 0);
    }
}

impl Drop for RunningConsumers {
    fn drop(&mut self) {
        if let Some(stop) = self.stop.upgrade() {
            stop.cancel();
        }
    }
}

impl<'a> ConsumerSupervisor<'a> {
    pub(super) fn new(sender: &'a QueueSender, stop: &CancellationToken) -> Self {
        // An exporter without a queue may still have one that an earlier configuration filled.
        let settings = sender.settings.queue.clone().unwrap_or_default();
        Self {
            sender,
            permits: DestinationPermits::new(
                settings.consumers,
                &sender.ctx.services().memory().plan(),
            ),
            settings,
            stop: stop.clone(),
            limits: HashMap::new(),
            metrics: sender
                .ctx
                .services()
                .metrics()
                .for_component(&sender.name()),
            running: HashMap::new(),
            tasks: JoinSet::new(),
            suspended: FuturesUnordered::new(),
        }
    }

    /// Runs until the stop token is cancelled and all consumers have ended.
    pub(super) async fn run(mut self, rescan: &Notify) -> Result<(), wal::Error> {
        let sender = self.sender;
        let stop = self.stop.clone();
        let mut next_round = Instant::now() + self.sweep_interval().min(RESCAN_INTERVAL);
        let mut removable = Vec::new();

        let mut all: Vec<PairKey> = sender.queues.lock().keys().cloned().collect();
        // A fixed order makes simulations repeatable.
        all.sort_by_cached_key(|(owner, key)| key.queue_name(owner, QueueLocation::First));
        self.start_consumers(all);

        loop {
            tokio::select! {
                () = sender.opened.notify.notified() => {
                    let opened = std::mem::take(&mut *sender.opened.pairs.lock());
                    self.start_consumers(opened);
                }
                Some(ended) = self.tasks.join_next() => {
                    self.suspend_queue(ended);
                    while let Some(ended) = self.tasks.try_join_next() {
                        self.suspend_queue(ended);
                    }
                }
                Some(suspended) = self.suspended.next() => {
                    // One group of the WAL wakes many queues.
                    self.start_consumer(suspended);
                    while let Some(Some(suspended)) = self.suspended.next().now_or_never() {
                        self.start_consumer(suspended);
                    }
                }
                () = rescan.notified() => sender.open_leftovers().await?,
                () = stop.cancelled() => break,
                () = sleep_until(next_round) => {
                    let removed = self.remove_temporary_queues().await;
                    if removable.is_empty() {
                        removable = self.idle_queues();
                    }
                    let round = removable.split_off(removable.len().saturating_sub(REMOVALS_PER_ROUND));
                    let has_leftovers = self.remove_idle_queues(round).await;
                    if removable.is_empty() && removed < REMOVALS_PER_ROUND {
                        next_round = Instant::now() + self.sweep_interval();
                    }
                    // The instance that this one replaced may have opened a queue while it stopped.
                    if has_leftovers || removable.is_empty() {
                        sender.open_leftovers().await?;
                    }
                }
            }
        }

        while self.tasks.join_next().await.is_some() {}
        Ok(())
    }

    /// Suspends the queue of a consumer that ended because it was idle.
    fn suspend_queue(&mut self, ended: Result<Option<SuspendedQueue>, JoinError>) {
        let Ok(Some(idle)) = ended else { return };
        self.release_limit(&idle.slot.pair.key);
        if let Some(running) = self.running.get(&idle.pair_key()) {
            running.update_charge();
        }
        self.suspended.push(idle.until_pending());
    }

    fn start_consumers(&mut self, pairs: Vec<PairKey>) {
        let sender = self.sender;
        for pair_key in pairs {
            let Some(pair) = sender.queues.lock().get(&pair_key).cloned() else {
                continue;
            };
            let running =
                self.running
                    .entry(pair_key.clone())
                    .or_insert_with(|| RunningConsumers {
                        pair: pair.clone(),
                        locations: Vec::with_capacity(1),
                        stop: Weak::new(),
                        last_use: (0, Instant::now()),
                    });

            let mut queues = pair.queues();
            queues.retain(|(location, _)| !running.locations.contains(location));
            running
                .locations
                .extend(queues.iter().map(|(location, _)| *location));

            for (location, queue) in queues {
                sender
                    .ctx
                    .services()
                    .tenants()
                    .attach_queue(&pair_key.1.tenant, &queue);
                let pair = pair.clone();
                let slot = QueueSlot { pair, location };
                let opened = SuspendedQueue {
                    slot,
                    queue,
                    is_sparse: false,
                };
                if self.may_suspend(&pair_key) {
                    self.suspended.push(opened.until_pending());
                } else {
                    self.start_consumer(opened);
                }
            }
        }
    }

    /// An inherited queue is never suspended, because it counts as stranded without a consumer.
    fn may_suspend(&self, (owner, _): &PairKey) -> bool {
        self.tasks.len() >= RESIDENT_CONSUMERS && *owner == self.sender.name()
    }

    fn start_consumer(&mut self, suspended: SuspendedQueue) {
        let sender = self.sender;
        let pair_key = suspended.pair_key();
        let may_suspend = self.may_suspend(&pair_key);
        let pair = suspended.slot.pair.clone();
        let location = suspended.slot.location;
        // The pair may have been closed, and even opened again, while the queue was suspended.
        let running = self.running.get_mut(&pair_key);
        let running = running.filter(|running| Arc::ptr_eq(&running.pair, &pair));
        let Some(running) = running.filter(|_| !suspended.queue.is_removed()) else {
            return;
        };

        let stop = running.stop.upgrade();
        let stop = stop.unwrap_or_else(|| Arc::new(self.stop.child_token()));
        running.stop = Arc::downgrade(&stop);
        running.update_charge();

        let key = &pair_key.1;
        let ceiling = self.settings.consumers;
        let share = |mut limit: AdaptiveConcurrency| {
            // Another value was chosen on purpose, and stays a limit.
            if key.signal == Signal::Profiles && ceiling == QueueSettings::default().consumers {
                limit.allow_extension();
            }
            Arc::new(limit)
        };
        let limit = self.limits.entry(key.clone()).or_insert_with(|| {
            let services = sender.ctx.services();
            share(
                if services.ledger().tenant_label(&key.tenant) == key.tenant {
                    AdaptiveConcurrency::with_metric(&self.metrics, &sender.name(), key, ceiling)
                } else {
                    AdaptiveConcurrency::without_metric(ceiling)
                },
            )
        });
        // The failures of parked data must not lower the concurrency of other data.
        let limit = if location.is_bypassed() {
            &share(AdaptiveConcurrency::without_metric(ceiling))
        } else {
            &*limit
        };

        let queue = suspended.queue.clone();
        let slot = QueueSlot { pair, location };
        let context = sender.context(key, slot.clone(), limit, self.permits.for_queue());
        let consumer = sender.consumer(context, queue, slot, &self.settings, suspended.is_sparse);
        let supervised = supervise_consumer(Arc::new(consumer), stop, may_suspend);
        self.tasks
            .spawn(supervised.map(|is_idle| is_idle.then_some(suspended)));
    }

    /// Drops the concurrency limit of a signal and tenant, unless a consumer uses it.
    fn release_limit(&mut self, key: &QueueKey) {
        if self.limits.get(key).map(Arc::strong_count) == Some(1)
            && self
                .limits
                .remove(key)
                .is_some_and(|limit| limit.has_metric)
        {
            AdaptiveConcurrency::remove_metric(&self.metrics, &self.sender.name(), key);
        }
    }

    /// Removes the temporary queues that are empty, and returns how many it removed.
    async fn remove_temporary_queues(&mut self) -> usize {
        let services = self.sender.ctx.services();
        let mut removed = 0;
        for running in self.running.values_mut() {
            if removed >= REMOVALS_PER_ROUND || !running.locations.iter().copied().any(is_temporary)
            {
                continue;
            }
            for (location, queue) in running.pair.queues() {
                if !is_temporary(location) || queue.pending_records() > 0 {
                    continue;
                }
                let _stopped = services.queues().lock_of(queue.name()).preempt().await;
                if queue.is_removed() || services.ledger().retire_queue(queue.name()).await {
                    running.pair.close(location);
                    running.locations.retain(|other| *other != location);
                    removed += 1;
                }
            }
        }
        removed
    }

    fn is_nearly_full(&self) -> bool {
        let memory = self.sender.ctx.services().queue_memory();
        memory.is_scarce(&self.sender.name()) || self.running.len() > NEARLY_FULL_QUEUES
    }

    fn sweep_interval(&self) -> Duration {
        let interval = self.sender.ctx.services().sweep_interval();
        if self.is_nearly_full() {
            interval.min(RESCAN_INTERVAL)
        } else {
            interval
        }
    }

    /// The empty queues of tenants that have sent nothing for a while.
    fn idle_queues(&mut self) -> Vec<PairKey> {
        let mut timeout = self.sender.ctx.services().tenants().idle_timeout();
        if self.is_nearly_full() {
            timeout = timeout.min(NEARLY_FULL_IDLE_TIMEOUT);
        }

        let now = Instant::now();
        let mut idle = Vec::new();
        for (pair_key, running) in &mut self.running {
            // A request that is refused after it was staged starts no consumer.
            running.update_charge();
            let accepted = running.pair.accepted();
            if accepted != Some(running.last_use.0) || !running.pair.is_empty() {
                running.last_use = (accepted.unwrap_or_default(), now);
            }
            let has_tenant = !pair_key.1.tenant.as_str().is_empty();
            // Another instance of the component may have removed it.
            if accepted.is_none() || has_tenant && now - running.last_use.1 >= timeout {
                idle.push(pair_key.clone());
            }
        }
        idle
    }

    /// Removes the queues that are still idle. Their counts move to the ledger. Returns whether a queue
    /// has to be opened again.
    async fn remove_idle_queues(&mut self, mut idle: Vec<PairKey>) -> bool {
        idle.retain(|pair_key| {
            self.running.get(pair_key).is_some_and(|running| {
                running
                    .pair
                    .accepted()
                    .is_none_or(|items| items == running.last_use.0)
            })
        });

        let services = self.sender.ctx.services();
        let mut has_leftovers = false;
        for pair_key in &idle {
            let Some(pair) = self
                .running
                .remove(pair_key)
                .map(|running| running.pair.clone())
            else {
                continue;
            };

            for (_, queue) in pair.queues() {
                let _stopped = services.queues().lock_of(queue.name()).preempt().await;
                if !queue.is_removed() {
                    services.ledger().retire_queue(queue.name()).await;
                }
            }

            // If data arrived in the meantime, the queue is still there and is opened again.
            self.sender.queues.lock().remove(pair_key);
            has_leftovers |= pair
                .queues()
                .iter()
                .any(|(_, queue)| services.wal().find_queue(queue.name()).is_some());
            self.limits.remove(&pair_key.1);
            AdaptiveConcurrency::remove_metric(&self.metrics, &self.sender.name(), &pair_key.1);
        }
        has_leftovers
    }
}

/// Whether a queue is removed as soon as it is empty.
fn is_temporary(location: QueueLocation) -> bool {
    location.is_inherited() || location.is_bypassed() && location != FIRST_PARKED
}

/// Runs a consumer until `stop` is cancelled. It gives up the queue while an operator's command
/// works on it, and restarts after a panic, which affects only its own tenant. If it `may_suspend`, it
/// also ends when it is idle, and returns true.
async fn supervise_consumer(
    consumer: Arc<QueueConsumer>,
    stop: Arc<CancellationToken>,
    may_suspend: bool,
) -> bool {
    let ctx = &consumer.ctx;
    let queue = consumer.queue.name();
    let queue_lock = ctx.services().queues().lock_of(queue);

    while let Some(guard) = stop.run_until_cancelled(queue_lock.acquire()).await {
        if consumer.queue.is_removed() {
            break;
        }

        let pause = stop.child_token();
        let mut run = pin!(AssertUnwindSafe(consumer.clone().run(pause.clone())).catch_unwind());
        let ended = tokio::select! {
            biased;
            ended = &mut run => ended,
            () = until_idle(&consumer), if may_suspend => {
                // The consumer runs in this task, so it cannot start a request before it stops.
                pause.cancel();
                match run.await {
                    Ok(()) => {
                        consumer.blocked_queues.end(ctx, queue);
                        return true;
                    }
                    panicked => panicked,
                }
            }
            () = queue_lock.preempted() => {
                pause.cancel();
                let ended = run.await;
                // The command may remove the cause; if it does not, the next attempt reports it.
                consumer.blocked_queues.end(ctx, queue);
                ended
            }
        };
        drop(guard);

        if ended.is_err() {
            let component = ctx.id();
            let key = &consumer.sender.key;
            tracing::error!(
                %component, signal = %key.signal, tenant = %key.tenant, retry_in = ?PANIC_BACKOFF,
                "delivery panicked"
            );
            let reason = format!("delivery of {} panicked, see the log", key.signal);
            consumer.blocked_queues.begin(ctx, queue, reason);
            stop.run_until_cancelled(sleep(PANIC_BACKOFF)).await;
        }
    }
    false
}

/// Completes when a consumer has had nothing to send for one interval. The intervals grow, so the
/// consumer of a busy queue outlasts short gaps.
async fn until_idle(consumer: &QueueConsumer) {
    if consumer.is_sparse {
        // No waker is needed: the consumer acknowledges records in this task, and is polled first.
        return poll_fn(|_| {
            if consumer.is_replaceable() {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }
    let [mut interval, longest] = IDLE_CHECKS;
    let accepted = || consumer.slot.pair.accepted();
    loop {
        let before = accepted();
        sleep(interval).await;
        if accepted() == before && consumer.is_replaceable() {
            return;
        }
        interval = (4 * interval).min(longest);
    }
}
