//! The WAL queues of a stateful component, such as a tail sampler, which must see more data before
//! it can decide about a batch. There is one queue and one worker for each signal and tenant.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use bytes::Bytes;
use futures::TryFutureExt;
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::{Notify, RwLock},
    task::{JoinError, JoinSet},
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use crate::{
    batch::{
        Batch, BatchContext, Codec, ConsumeFuture, Consumer, OtlpFrame, QueueKey, QueueLocation,
        QueueRole, Refusal, Signal, StagedWrites, Tenant,
    },
    boxed,
    delivery::{
        CROWDED_QUEUES, DeadLetter, DeadLetters, QUEUES_MAX, RESCAN_INTERVAL, record_of,
        record_of_frame,
    },
    graph::{ComponentContext, ComponentError},
    ledger::DEAD_LETTERED,
    services::QueueCharge,
};

/// How long a queue must be unused before it is removed. This is much longer than for a destination,
/// because the worker stops too, and with it any series that it keeps sending.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// A stateful component's pending input. As a [`Consumer`] it accepts OTLP, which is durable once
/// the source has committed it.
pub struct InputBacklog {
    ctx: ComponentContext,
    queues: Mutex<HashMap<QueueKey, wal::Queue>>,
    charges: Mutex<HashMap<QueueKey, QueueCharge>>,
    /// Notified when a queue is opened.
    opened: Notify,
    /// Held for reading while a queue is created, because it looks like an unused one until then.
    opening: RwLock<()>,
    /// Above this many queues, idle ones are removed.
    pub(crate) crowded_queues: usize,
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

    fn stop_if_idle(&mut self) {
        let Ok(stats) = self.queue.stats() else {
            return;
        };
        if stats.records > 0 || stats.accepted != self.last_use.0 {
            self.last_use = (stats.accepted, Instant::now());
        } else if self.last_use.1.elapsed() >= IDLE_TIMEOUT {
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
            ctx,
            queues: Mutex::default(),
            charges: Mutex::default(),
            opened: Notify::new(),
            opening: RwLock::new(()),
            crowded_queues: CROWDED_QUEUES,
        }
    }

    /// Starts a worker for each existing and future queue. Returns after `stop` is cancelled and
    /// all workers have ended. A worker must end when its own token is cancelled, which also happens
    /// if there are many queues and its queue is idle.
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

        let mut running: HashMap<QueueKey, RunningWorker> = HashMap::new();
        let mut workers = JoinSet::new();
        let mut next_round = Instant::now() + RESCAN_INTERVAL;
        let worker_error =
            |error: JoinError| ComponentError::from(error).context("a worker failed");

        loop {
            for (key, queue) in self.queues.lock().iter() {
                if !running.contains_key(key) {
                    let worker = RunningWorker::new(queue.clone(), stop.child_token());
                    let work = work(key.clone(), queue.clone(), worker.stop.clone());
                    running.insert(key.clone(), worker);
                    let key = key.clone();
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
                        self.retire(&key).await;
                    }
                }
                () = sleep_until(next_round) => {
                    next_round = Instant::now() + RESCAN_INTERVAL;
                    let is_scarce = self.ctx.services().queue_memory().is_scarce(self.ctx.id());
                    if is_scarce || running.len() > self.crowded_queues {
                        running.values_mut().for_each(RunningWorker::stop_if_idle);
                    }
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

    /// Removes a queue that has no worker. If data has arrived in the meantime, the queue stays and
    /// gets a new worker.
    async fn retire(&self, key: &QueueKey) {
        let name = key.queue_name(self.ctx.id(), QueueLocation::First);
        if self.ctx.services().ledger().retire_queue(&name).await {
            self.lock_charges().remove(key);
            self.queues.lock().remove(key);
        }
    }

    /// Opens the queues of earlier runs. If there are many, the empty ones are removed instead, so that
    /// tenants that are gone do not count against the limit.
    #[boxed]
    async fn open_leftovers(&self) -> Result<(), wal::Error> {
        let queues = self.ctx.services().wal().queues();
        let own = queues.iter().filter_map(|stats| {
            let (component, key) = QueueKey::parse(&stats.name)?;
            (component == &**self.ctx.id()).then_some((key, stats))
        });
        let own: Vec<_> = own.collect();
        let tenants: HashSet<_> = own.iter().map(|(key, _)| key.tenant.as_str()).collect();
        self.remove_journals(&queues, &tenants).await;
        let is_crowded = own.len() > self.crowded_queues;
        for (key, stats) in own {
            if is_crowded && !stats.opened && stats.records == 0 {
                let _opening = self.opening.write().await;
                let is_open = self.queues.lock().contains_key(&key);
                if !is_open {
                    self.ctx.services().ledger().retire_queue(&stats.name).await;
                }
            } else {
                self.queue(&key).await?;
            }
        }
        Ok(())
    }

    /// Removes the journals of all tenants except `in_use`. A journal never becomes empty by itself,
    /// because it caches decisions.
    async fn remove_journals(&self, queues: &[wal::QueueStats], in_use: &HashSet<&str>) {
        for stats in queues {
            let tenant = QueueKey::journal_tenant(&stats.name, self.ctx.id());
            if tenant.is_some_and(|tenant| !in_use.contains(tenant)) {
                let wal = self.ctx.services().wal().clone();
                let name = stats.name.clone();
                // The next rescan retries after a failure.
                let _ = wal::spawn_blocking(move || wal.remove_queue(&name)).await;
            }
        }
    }

    /// The queue of a signal and a tenant, which is opened on first use.
    async fn queue(&self, key: &QueueKey) -> Result<wal::Queue, wal::Error> {
        if let Some(queue) = self.queues.lock().get(key) {
            return Ok(queue.clone());
        }
        let _opening = self.opening.read().await;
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
        self.lock_charges().insert(key.clone(), charge);

        self.queues.lock().insert(key.clone(), queue.clone());
        self.opened.notify_one();
        Ok(queue)
    }

    async fn stage(&self, batch: Batch) -> Result<StagedWrites, Refusal> {
        // Stored uncompressed, because the worker reads it more than once.
        let plain = batch.payload.otlp()?.bytes();
        let plain = plain.map_err(|error| Refusal::malformed(error.to_string()))?;
        let signal = batch.signal();
        let items = batch.items();
        self.stage_as(signal, &batch.context, plain, items).await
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
        let record = record_of(context, body, items);
        self.stage_record(signal, &context.tenant, record).await
    }

    /// Like [`InputBacklog::stage_as`], and compresses the body.
    ///
    /// # Errors
    /// As [`InputBacklog::stage_as`].
    #[boxed]
    pub async fn stage_compressed(
        &self,
        signal: Signal,
        context: &BatchContext,
        body: Bytes,
        items: u64,
    ) -> Result<StagedWrites, Refusal> {
        let budget = self.ctx.services().state_budget();
        budget.check_input(self.ctx.id(), context)?;

        let frame = OtlpFrame {
            codec: Codec::Snappy,
            plain_length: body.len() as u64,
            bytes: Codec::Snappy.compress(&body),
        };
        let record = record_of_frame(context, &frame, items);
        self.stage_record(signal, &context.tenant, record).await
    }

    /// Stages a batch without decompressing it, for a component that reads it once. If a
    /// destination also receives it unchanged, the WAL stores it only once.
    ///
    /// # Errors
    /// If there are too many tenants, or the queue cannot be opened.
    pub async fn stage_unchanged(&self, batch: &Batch) -> Result<StagedWrites, Refusal> {
        let context = &batch.context;
        let frame = batch.payload.otlp()?.frame();
        let record = record_of_frame(context, frame, batch.items());
        self.stage_record(batch.signal(), &context.tenant, record)
            .await
    }

    async fn stage_record(
        &self,
        signal: Signal,
        tenant: &Tenant,
        record: wal::Record,
    ) -> Result<StagedWrites, Refusal> {
        let key = QueueKey {
            signal,
            tenant: tenant.clone(),
        };
        let is_crowded = {
            let queues = self.queues.lock();
            queues.len() >= QUEUES_MAX && !queues.contains_key(&key)
        };
        if is_crowded {
            let message = format!(
                "{} has reached its limit of {QUEUES_MAX} tenants",
                self.ctx.id()
            );
            return Err(Refusal::unavailable("too_many_tenants", message));
        }

        // Held until the queue has its own charge, because many can be created at the same time.
        let is_new = !self.queues.lock().contains_key(&key);
        let memory = self.ctx.services().queue_memory();
        let _charge = is_new
            .then(|| memory.admit_queue(self.ctx.id(), tenant))
            .transpose()?;
        let queue = self.queue(&key).await;
        let queue =
            queue.map_err(|error| Refusal::unavailable("log_unavailable", error.to_string()))?;
        Ok(StagedWrites::append(queue, record).with_role(&QueueRole::Backlog))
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

    fn lock_charges(&self) -> MutexGuard<'_, HashMap<QueueKey, QueueCharge>> {
        self.charges.lock()
    }
}

impl Consumer for InputBacklog {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(self.stage(batch))
    }
}
