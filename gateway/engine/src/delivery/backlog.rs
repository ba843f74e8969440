//! The queues of a component that must see more before it knows what becomes of a batch: what it takes
//! waits in the log, one queue for each signal and tenant, and each queue has a worker of its own.

use std::{
    collections::{HashMap, HashSet},
    sync::{Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;
use tokio::{sync::Notify, task::JoinSet, time::sleep};
use tokio_util::sync::CancellationToken;

use super::{
    record,
    sender::{CROWDED_QUEUES, QUEUES_MAX, RESCAN_INTERVAL},
};
use crate::{
    batch::{
        Batch, Codec, ConsumeFuture, Consumer, Context, Frame, Otlp, Payload, QueueKey, QueuePlace,
        QueueRole, Refusal, Signal, Staged, Tenant,
    },
    boxed,
    graph::ComponentContext,
};

/// What a component keeps in the log. As a consumer it takes OTLP, and it is the log's as soon as the
/// source has committed it.
pub struct Backlog {
    ctx: ComponentContext,
    queues: Mutex<HashMap<QueueKey, wal::Queue>>,
    /// Told when a queue was opened.
    opened: Notify,
}

impl Backlog {
    /// The backlog of the component that stands here. Touches nothing until a batch comes or it runs.
    pub fn new(ctx: ComponentContext) -> Self {
        Self {
            ctx,
            queues: Mutex::default(),
            opened: Notify::new(),
        }
    }

    /// Starts a worker for each queue that there is or will be, and returns when it was told to stop and
    /// all have ended.
    ///
    /// # Errors
    /// If a queue cannot be opened or a worker fails; it can be run again then.
    pub async fn run<W>(
        &self,
        stop: CancellationToken,
        work: impl Fn(QueueKey, wal::Queue) -> W,
    ) -> Result<(), String>
    where
        W: Future<Output = Result<(), String>> + Send + 'static,
    {
        self.open_leftovers().await?;
        let mut running = HashSet::new();
        let mut workers = JoinSet::new();
        loop {
            let queues = self.lock().clone();
            for (key, queue) in queues {
                if running.insert(key.clone()) {
                    workers.spawn(work(key, queue));
                }
            }
            tokio::select! {
                () = self.opened.notified() => {}
                Some(ended) = workers.join_next() => {
                    ended.map_err(|error| format!("a worker failed: {error}"))??;
                }
                () = stop.cancelled() => break,
                // A predecessor may have opened a queue with its last breath.
                () = sleep(RESCAN_INTERVAL) => self.open_leftovers().await?,
            }
        }
        while let Some(ended) = workers.join_next().await {
            ended.map_err(|error| format!("a worker failed: {error}"))??;
        }
        Ok(())
    }

    /// Opens the queues of earlier runs. If there are many, the empty ones are removed instead, so that
    /// tenants that are gone do not count against the limit.
    async fn open_leftovers(&self) -> Result<(), String> {
        let queues = self.ctx.services().log().queues();
        let own = queues.iter().filter_map(|stats| {
            let (component, key) = QueueKey::parse(&stats.name)?;
            (component == &**self.ctx.id()).then_some((key, stats))
        });
        let own: Vec<_> = own.collect();
        let is_crowded = own.len() > CROWDED_QUEUES;
        for (key, stats) in own {
            if is_crowded && !stats.opened && stats.records == 0 {
                self.ctx.services().ledger().retire_queue(&stats.name).await;
            } else {
                self.queue(&key).await?;
            }
        }
        Ok(())
    }

    /// The queue of a signal and a tenant, opened at first use.
    async fn queue(&self, key: &QueueKey) -> Result<wal::Queue, String> {
        if let Some(queue) = self.lock().get(key) {
            return Ok(queue.clone());
        }
        let log = self.ctx.services().log().clone();
        let name = key.queue_name(self.ctx.id(), QueuePlace::First);
        // A new queue is a synced write.
        let opened = tokio::task::spawn_blocking(move || {
            let queue = log.queue(&name, wal::QueueLimits::default())?;
            queue.join_pool(wal::Pool::Staging).map(|()| queue)
        });
        let queue = opened.await.map_err(|error| error.to_string())?;
        let queue = queue.map_err(|error| error.to_string())?;
        self.lock().insert(key.clone(), queue.clone());
        self.opened.notify_one();
        Ok(queue)
    }

    async fn stage(&self, batch: Batch) -> Result<Staged, Refusal> {
        // It is going to be looked into more than once.
        let plain = batch.payload.otlp()?.bytes();
        let plain = plain.map_err(|error| Refusal::invalid("malformed", error.to_string()))?;
        let (signal, items) = (batch.signal(), batch.items());
        self.stage_as(signal, &batch.context, plain, items).await
    }

    /// The same for a component whose batches are no OTLP, in a form of its own.
    ///
    /// # Errors
    /// If there are too many tenants, or the log gives out no queue.
    #[boxed]
    pub async fn stage_as(
        &self,
        signal: Signal,
        context: &Context,
        body: Bytes,
        items: u64,
    ) -> Result<Staged, Refusal> {
        let record = record_of(context, body, items);
        self.stage_record(signal, &context.tenant, record).await
    }

    /// The same for a component that looks into a batch once: the log has its bytes only once if a destination
    /// takes them as they came, too.
    ///
    /// # Errors
    /// As [`Backlog::stage_as`].
    pub async fn stage_as_it_came(&self, batch: &Batch) -> Result<Staged, Refusal> {
        let (context, frame) = (&batch.context, batch.payload.otlp()?.frame());
        let record = record::encode(frame, batch.items(), &context.metadata, context);
        self.stage_record(batch.signal(), &context.tenant, record)
            .await
    }

    async fn stage_record(
        &self,
        signal: Signal,
        tenant: &Tenant,
        record: wal::Record,
    ) -> Result<Staged, Refusal> {
        let key = QueueKey {
            signal,
            tenant: tenant.clone(),
        };
        let is_crowded = {
            let queues = self.lock();
            queues.len() >= QUEUES_MAX && !queues.contains_key(&key)
        };
        if is_crowded {
            let message = format!("{} has {QUEUES_MAX} tenants already", self.ctx.id());
            return Err(Refusal::unavailable("too_many_tenants", message));
        }
        let queue = self.queue(&key).await;
        let queue = queue.map_err(|error| Refusal::unavailable("log_unavailable", error))?;
        Ok(Staged::append(queue, record).with_role(&QueueRole::Backlog))
    }

    /// Whether something of this signal and tenant waits, also what an earlier life has left.
    pub fn has_some(&self, signal: Signal, tenant: &Tenant) -> bool {
        let key = QueueKey {
            signal,
            tenant: tenant.clone(),
        };
        let queue = self.lock().get(&key).cloned();
        let log = self.ctx.services().log();
        let find = || log.find_queue(&key.queue_name(self.ctx.id(), QueuePlace::First));
        queue
            .or_else(find)
            .is_some_and(|queue| queue.owed_records() > 0)
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<QueueKey, wal::Queue>> {
        // A panic elsewhere cannot leave a map half changed.
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Consumer for Backlog {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(self.stage(batch))
    }
}

/// A record of a backlog.
pub fn record_of(context: &Context, body: Bytes, items: u64) -> wal::Record {
    let frame = Frame {
        codec: Codec::Identity,
        plain_length: body.len() as u64,
        bytes: body,
    };
    record::encode(&frame, items, &context.metadata, context)
}

/// What a record of a backlog holds in a form of the component's own, and with what it came.
///
/// # Errors
/// As [`batch_of`].
pub fn body_of(key: &QueueKey, record: &wal::Record) -> Result<(Context, Bytes), String> {
    let stored = record::decode(record)?;
    let body = stored.plain().map_err(|error| error.to_string())?;
    let context = Context {
        tenant: key.tenant.clone(),
        metadata: stored.metadata,
        merging: stored.merging,
        own: stored.own,
        ..Context::default()
    };
    Ok((context, body))
}

/// The batch that a record of a backlog holds.
///
/// # Errors
/// A sentence, if a newer version has written it.
pub fn batch_of(key: &QueueKey, record: &wal::Record) -> Result<Batch, String> {
    let stored = record::decode(record)?;
    let signal = key.signal.otlp();
    let signal = signal.ok_or_else(|| format!("{} do not come as OTLP", key.signal))?;
    Ok(Batch {
        context: Context {
            tenant: key.tenant.clone(),
            metadata: stored.metadata,
            merging: stored.merging,
            own: stored.own,
            ..Context::default()
        },
        payload: Payload::Otlp(Otlp::new(signal, stored.items, stored.frame, None)),
    })
}
