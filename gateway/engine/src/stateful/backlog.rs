//! The WAL queues of a stateful component, such as a tail sampler, which must see more data before
//! it can decide about a batch. There is one queue and one worker for each signal and tenant.

mod recent;

use std::{
    collections::{HashMap, HashSet},
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use futures::TryFutureExt;
use parking_lot::Mutex;
use prometheus_client::metrics::family::Family;
use tokio::{
    sync::Notify,
    task::{JoinError, JoinSet},
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use self::recent::RecentRequests;
use super::waiting_input::WaitingInput;
use crate::{
    batch::{
        Batch, BatchContext, ConsumeFuture, Consumer, QueueKey, QueueKind, QueueLocation,
        QueueRole, Refusal, Signal, StagedWrites, Tenant,
    },
    boxed,
    delivery::{
        DeadLetter, DeadLetters, NEARLY_FULL_QUEUES, QUEUES_MAX, RESCAN_INTERVAL, batch_of,
        record_of, record_of_frame,
    },
    graph::{ComponentContext, ComponentError},
    ingest::{PROGRESS_PREFIX, remove_journal},
    ledger::DEAD_LETTERED,
    services::QueueCharge,
    task::{SecondsCounter, WorkerClocks},
};

/// A component is crowded if more workers than this keep exporting series, or if new tenants are about
/// to be refused. It then removes unused queues early, even if their series have not expired.
const CROWDED_EXPORTERS: usize = 3000;
const CROWDED_IDLE_TIMEOUT: Duration = Duration::from_mins(15);

/// A worker may keep the WAL's capacity divided by this number unacknowledged.
const UNACKED_WAL_DIVISOR: u64 = 8;

/// How long the WAL's capacity is cached. Measuring it visits the data of all tenants.
const CAPACITY_CACHE_TIME: Duration = Duration::from_secs(10);

/// A stateful component's pending input. As a [`Consumer`] it accepts OTLP without decompressing it,
/// so that the WAL stores one copy for all components and destinations.
pub struct InputBacklog {
    ctx: ComponentContext,
    queues: Mutex<HashMap<QueueKey, wal::Queue>>,
    charges: Mutex<HashMap<QueueKey, QueueCharge>>,
    /// The queues that may need a worker.
    unstarted: Mutex<Vec<QueueKey>>,
    /// Notified when a queue is opened.
    opened: Notify,
    /// See [`InputBacklog::set_exporting`].
    exporting: Mutex<HashSet<QueueKey>>,
    /// The WAL's capacity, and when it was measured.
    capacity: Mutex<Option<(u64, Instant)>>,
    recent: Mutex<RecentRequests>,
    waiting: WaitingInput,
    now: fn() -> SystemTime,
    /// See [`InputBacklog::with_unused_signal`].
    unused_signal: Option<Signal>,
}

struct RunningWorker {
    queue: wal::Queue,
    stop: CancellationToken,
    /// Items that the queue had accepted when it was last seen in use, and when that was.
    last_use: (u64, Instant),
    /// Whether it was stopped for being idle.
    is_idle: bool,
}

impl RunningWorker {
    fn new(queue: wal::Queue, stop: CancellationToken) -> Self {
        Self {
            queue,
            stop,
            last_use: (0, Instant::now()),
            is_idle: false,
        }
    }

    fn stop_if_idle(&mut self, timeout: Duration) {
        let Ok(stats) = self.queue.stats() else {
            return;
        };
        if stats.records > 0 || stats.accepted != self.last_use.0 {
            self.last_use = (stats.accepted, Instant::now());
        } else if self.last_use.1.elapsed() >= timeout {
            self.is_idle = true;
            self.stop.cancel();
        }
    }
}

impl InputBacklog {
    /// Creates the backlog of a component. It does not access the WAL until it runs or receives a
    /// batch.
    pub fn new(ctx: ComponentContext) -> Self {
        Self {
            waiting: WaitingInput::new(&ctx),
            ctx,
            queues: Mutex::default(),
            charges: Mutex::default(),
            opened: Notify::new(),
            unstarted: Mutex::default(),
            exporting: Mutex::default(),
            capacity: Mutex::default(),
            recent: Mutex::default(),
            now: SystemTime::now,
            unused_signal: None,
        }
    }

    /// Stamps records with this clock, such as the simulated one of `corten test`.
    #[must_use]
    pub fn with_clock(self, now: fn() -> SystemTime) -> Self {
        Self { now, ..self }
    }

    /// Removes the queues of a signal that only an earlier configuration accepted, once they are
    /// empty.
    #[must_use]
    pub fn with_unused_signal(self, unused_signal: Option<Signal>) -> Self {
        Self {
            unused_signal,
            ..self
        }
    }

    /// Starts a worker for each existing and future queue. Returns after `stop` is cancelled and
    /// all workers have ended. A worker must end when its own token is cancelled, which also happens
    /// when its tenant is idle.
    ///
    /// # Errors
    /// If a queue cannot be opened or a worker fails. The backlog can then be run again.
    pub async fn run<W>(
        &self,
        stop: CancellationToken,
        work: impl Fn(QueueKey, wal::Queue, CancellationToken) -> W,
    ) -> Result<(), ComponentError>
    where
        W: Future<Output = Result<(), ComponentError>> + Send + 'static,
    {
        let rescan = self
            .ctx
            .services()
            .queues()
            .register_backlog(self.ctx.id().clone());
        self.open_leftovers().await?;
        let open: Vec<_> = self.queues.lock().keys().cloned().collect();
        self.unstarted.lock().extend(open);

        let mut running: HashMap<QueueKey, RunningWorker> = HashMap::new();
        let mut workers = JoinSet::new();
        let clocks = self.ctx.services().shared_state::<WorkerClocks>();
        let mut next_round =
            Instant::now() + self.ctx.services().sweep_interval().min(RESCAN_INTERVAL);
        let worker_error =
            |error: JoinError| ComponentError::from(error).context("a worker failed");

        loop {
            let unstarted = std::mem::take(&mut *self.unstarted.lock());
            for key in unstarted {
                let queue = self.queues.lock().get(&key).cloned();
                if let Some(queue) = queue.filter(|_| !running.contains_key(&key)) {
                    let worker = RunningWorker::new(queue.clone(), stop.child_token());
                    let work = Box::pin(work(key.clone(), queue, worker.stop.clone()));
                    let work = clocks.measure(self.worker_cpu_seconds(), work);
                    running.insert(key.clone(), worker);
                    workers.spawn(work.map_ok(|()| key));
                }
            }

            // A queue that was opened just before the stop has a worker now, which flushes it.
            if stop.is_cancelled() {
                break;
            }
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                Some(ended) = workers.join_next() => {
                    let key = ended.map_err(worker_error)??;
                    if running.get(&key).is_some_and(|worker| worker.is_idle) {
                        running.remove(&key);
                        if !self.retire(&key).await {
                            self.unstarted.lock().push(key);
                        }
                    }
                }
                () = sleep_until(next_round) => {
                    next_round = Instant::now() + self.ctx.services().sweep_interval();
                    self.stop_idle_workers(&mut running);
                    self.remove_unused_counters();
                    // The instance that this one replaced may have opened a queue while it stopped.
                    self.open_leftovers().await?;
                }
                () = self.opened.notified() => {}
                () = rescan.notified() => self.open_leftovers().await?,
            }
        }

        while let Some(ended) = workers.join_next().await {
            ended.map_err(worker_error)??;
        }
        Ok(())
    }

    /// Records whether a worker keeps exporting series without new input. Its tenant is then not idle.
    pub fn set_exporting(&self, key: &QueueKey, is_exporting: bool) {
        let mut exporting = self.exporting.lock();
        if is_exporting {
            exporting.insert(key.clone());
        } else {
            exporting.remove(key);
        }
    }

    /// Opens a counter for a worker's position, which is removed with its queue.
    ///
    /// # Errors
    /// If the queue's name is too long.
    pub fn open_progress(&self, queue: &wal::Queue) -> Result<wal::PersistentCounter, wal::Error> {
        self.ctx
            .services()
            .wal()
            .open_counter(&format!("{PROGRESS_PREFIX}{}", queue.name()))
    }

    /// The most processed input that a worker should leave unacknowledged, in bytes.
    pub fn unacked_bytes_max(&self) -> u64 {
        let mut cached = self.capacity.lock();
        cached.take_if(|(_, measured)| measured.elapsed() >= CAPACITY_CACHE_TIME);
        let (capacity, _) = cached.get_or_insert_with(|| {
            let (pending, free) = self.ctx.services().wal().room();
            (free.map_or(u64::MAX, |free| pending + free), Instant::now())
        });
        *capacity / UNACKED_WAL_DIVISOR
    }

    fn stop_idle_workers(&self, running: &mut HashMap<QueueKey, RunningWorker>) {
        let services = self.ctx.services();
        let exporting = self.exporting.lock().clone();
        let is_crowded = exporting.len() > CROWDED_EXPORTERS
            || running.len() > NEARLY_FULL_QUEUES
            || services.queue_memory().is_scarce(self.ctx.id());
        let timeout = services.tenants().idle_timeout();

        for (key, worker) in running {
            worker.stop_if_idle(match (is_crowded, exporting.contains(key)) {
                _ if self.unused_signal == Some(key.signal) => Duration::ZERO,
                _ if key.tenant.is_none() => Duration::MAX,
                (true, true) => CROWDED_IDLE_TIMEOUT,
                (true, false) => CROWDED_IDLE_TIMEOUT.min(timeout),
                (false, true) => Duration::MAX,
                (false, false) => timeout,
            });
        }
    }

    /// Removes a queue that has no worker, and the journal with a tenant's last queue. Returns false
    /// if data or state has arrived in the meantime.
    #[boxed]
    async fn retire(&self, key: &QueueKey) -> bool {
        let services = self.ctx.services();
        let journal = services.wal().find_queue(&key.journal_name(self.ctx.id()));
        let journal = journal.filter(|_| !self.has_other_signal(key));
        let Ok(journal) = journal.as_ref().map(wal::Queue::reader).transpose() else {
            return false;
        };
        let name = key.queue_name(self.ctx.id(), QueueLocation::First);
        if !services.ledger().retire_queue(&name).await {
            return false;
        }

        self.charges.lock().remove(key);
        self.queues.lock().remove(key);
        self.set_exporting(key, false);
        if let Some(journal) = journal {
            remove_journal(services.wal(), journal).await;
        }
        true
    }

    fn has_other_signal(&self, key: &QueueKey) -> bool {
        let queues = self.queues.lock();
        Signal::ALL.into_iter().any(|signal| {
            let tenant = key.tenant.clone();
            signal != key.signal && queues.contains_key(&QueueKey { signal, tenant })
        })
    }

    /// Opens the queues of earlier runs, and removes the journals that have no queue.
    #[boxed]
    async fn open_leftovers(&self) -> Result<(), wal::Error> {
        let id = &**self.ctx.id();
        let wal = self.ctx.services().wal();
        let names = wal.queue_names(|name| name.contains(id));

        let mut tenants = HashSet::new();
        for name in &names {
            if let Some((component, key)) = QueueKey::parse(name)
                && component == id
            {
                self.queue(&key).await?;
                tenants.insert(key.tenant.to_string());
            }
        }
        for name in &names {
            if QueueKind::parse(name)
                .journal_tenant(id)
                .is_some_and(|tenant| !tenants.contains(tenant))
                && let Some(journal) = wal.find_queue(name).and_then(|queue| queue.reader().ok())
            {
                remove_journal(wal, journal).await;
            }
        }
        Ok(())
    }

    /// Removes the counters whose queue or journal no longer exists.
    fn remove_unused_counters(&self) {
        let id = &**self.ctx.id();
        let wal = self.ctx.services().wal();
        let is_unused = |counter: &str| {
            let queue = match counter.strip_prefix(PROGRESS_PREFIX) {
                Some(queue) => QueueKey::parse(queue)
                    .filter(|(owner, _)| *owner == id)
                    .and(Some(queue)),
                None => QueueKind::parse(counter)
                    .journal_tenant(id)
                    .and(Some(counter)),
            };
            queue.is_some_and(|queue| wal.find_queue(queue).is_none())
        };

        let names = wal
            .counters()
            .into_iter()
            .map(|counter| counter.name().to_owned());
        for name in names.filter(|name| is_unused(name)) {
            wal.remove_counter(&name, None);
        }
    }

    fn worker_cpu_seconds(&self) -> SecondsCounter {
        let totals: Family<[(&str, String); 1], SecondsCounter> = self.ctx.services().metrics().family(
            "corten_worker_cpu_seconds",
            "CPU time used by the workers of a stateful component, which has one worker for each tenant and signal",
        );
        let labels = [("component_id", self.ctx.id().to_string())];
        totals.get_or_create(&labels).clone()
    }

    /// The queue of a signal and a tenant, which is opened on first use.
    async fn queue(&self, key: &QueueKey) -> Result<wal::Queue, wal::Error> {
        if let Some(queue) = self.queues.lock().get(key) {
            return Ok(queue.clone());
        }
        let _permit = self.ctx.services().acquire_open_permit().await;
        let wal = self.ctx.services().wal().clone();
        let name = key.queue_name(self.ctx.id(), QueueLocation::First);
        // Creating a queue blocks on an fsync.
        let opened = wal::spawn_blocking(move || {
            let queue = wal.queue(&name, wal::QueueLimits::default())?;
            queue.join_pool(wal::Pool::Staging).map(|()| queue)
        });
        let queue = opened.await.unwrap_or(Err(wal::Error::Closed))?;

        let services = self.ctx.services();
        services.tenants().attach_queue(&key.tenant, &queue);
        let charge = services.queue_memory().charge_queue(self.ctx.id());
        charge.set_active(true);
        self.charges.lock().insert(key.clone(), charge);

        self.queues.lock().insert(key.clone(), queue.clone());
        self.unstarted.lock().push(key.clone());
        self.opened.notify_one();
        Ok(queue)
    }

    /// Stages a body in the component's own format.
    ///
    /// # Errors
    /// If there are too many tenants, the tenant's series downstream are over their memory limit, or
    /// the queue cannot be opened.
    #[boxed]
    pub async fn stage_as(
        &self,
        signal: Signal,
        context: &BatchContext,
        body: Bytes,
        items: u64,
    ) -> Result<StagedWrites, Refusal> {
        let budget = self.ctx.services().state_budget();
        budget.check_input(self.ctx.id(), context)?;
        let record = record_of(&self.stored_context(context), body, items);
        self.stage_record(signal, context, record).await
    }

    /// Returns the context and the uncompressed body of a record.
    ///
    /// # Errors
    /// If a newer version wrote the record.
    pub fn read(
        &self,
        key: &QueueKey,
        record: &wal::Record,
    ) -> Result<(BatchContext, Bytes), ComponentError> {
        let batch = batch_of(key, record)?;
        let stored = batch.payload.otlp()?;
        let cached = self.recent.lock().remove(stored);
        let body = cached.as_ref().unwrap_or(stored).bytes()?;
        Ok((batch.context, body))
    }

    fn stored_context(&self, context: &BatchContext) -> BatchContext {
        // An earlier queue has selected the headers for its revision.
        if context.revision.is_some() {
            return context.clone();
        }
        BatchContext {
            metadata: self.ctx.input().needed_metadata(context),
            ..context.clone()
        }
    }

    async fn stage_record(
        &self,
        signal: Signal,
        context: &BatchContext,
        mut record: wal::Record,
    ) -> Result<StagedWrites, Refusal> {
        let tenant = context.tenant.clone();
        let labels = self.ctx.services().ledger().labels();
        labels.record(&tenant, record.items);
        let queue = self.open(&QueueKey { signal, tenant }).await?;
        record.accepted_at = (self.now)();
        if context.has_waiting_source {
            self.waiting.record(record.accepted_at);
        }
        let staged = self.ctx.revisions().stage(context, queue, record).await?;
        Ok(staged.with_role(&QueueRole::Backlog))
    }

    /// Opens a queue, which starts its worker.
    ///
    /// # Errors
    /// If there are too many tenants, or the WAL is unavailable.
    pub async fn open(&self, key: &QueueKey) -> Result<wal::Queue, Refusal> {
        let is_crowded = {
            let queues = self.queues.lock();
            queues.len() >= QUEUES_MAX && !queues.contains_key(key)
        };
        if is_crowded {
            let message = format!(
                "{} has reached its limit of {QUEUES_MAX} tenants",
                self.ctx.id()
            );
            return Err(Refusal::unavailable("too_many_tenants", message));
        }

        // Held until the queue has its own charge, because many can be created at the same time.
        let is_new = !self.queues.lock().contains_key(key);
        let memory = self.ctx.services().queue_memory();
        let _charge = is_new
            .then(|| memory.admit_queue(self.ctx.id(), &key.tenant))
            .transpose()?;
        let queue = self.queue(key).await;
        queue.map_err(|error| Refusal::unavailable("log_unavailable", error.to_string()))
    }

    /// Moves records that a worker has read, and cannot process, to the dead letters.
    ///
    /// # Errors
    /// If they cannot be stored. They then stay in the queue.
    pub async fn dead_letter(
        &self,
        key: &QueueKey,
        entries: &[wal::Entry],
        reason: &str,
        message: &str,
    ) -> Result<(), ComponentError> {
        let mut letters = Vec::new();
        for entry in entries {
            letters.push(DeadLetter::of_entry(key, entry, reason, message)?);
        }

        let services = self.ctx.services();
        let store = DeadLetters::new(services.wal().clone()).weighted(services.tenants().weights());
        let reason = match store.write_dead_letters(self.ctx.id(), &letters).await {
            Ok(()) => format!("{DEAD_LETTERED}{reason}"),
            // Letters that can never fit must not block the queue.
            Err(wal::CommitError::TooLarge { .. }) => "log_full".to_owned(),
            Err(error) => return Err(error.into()),
        };

        let queue = self.queue(key).await?;
        for entry in entries {
            queue.ack(entry.position, wal::Outcome::Dropped { reason: &reason });
        }
        Ok(())
    }

    pub(super) fn keys(&self) -> Vec<QueueKey> {
        self.queues.lock().keys().cloned().collect()
    }

    /// Whether this signal and tenant have pending records, including those from before a restart.
    pub fn has_pending(&self, signal: Signal, tenant: &Tenant) -> bool {
        let key = QueueKey {
            signal,
            tenant: tenant.clone(),
        };
        let queue = self.queues.lock().get(&key).cloned();
        let wal = self.ctx.services().wal();
        let find = || wal.find_queue(&key.queue_name(self.ctx.id(), QueueLocation::First));
        queue
            .or_else(find)
            .is_some_and(|queue| queue.pending_records() > 0)
    }
}

impl Consumer for InputBacklog {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let (context, otlp) = (&batch.context, batch.payload.otlp()?);
            let record =
                record_of_frame(&self.stored_context(context), otlp.frame(), batch.items());
            let staged = self.stage_record(batch.signal(), context, record).await?;
            self.recent.lock().add(otlp);
            Ok(staged)
        })
    }
}
