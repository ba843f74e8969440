//! Writes the outboxes to Kafka. An outbox is a local queue for data that could not wait for Kafka.
//!
//! A node also writes the outboxes that others have handed off to it. While any of them has records,
//! newer data of its destination, signal and tenant either joins the node's own outbox or waits.

use std::{collections::HashMap, sync::Arc, time::Duration};

use engine::{
    batch::{QueueKey, QueueKind, QueueLocation},
    delivery::{PayloadFamily, PeerOutboxes},
};
use tokio::{
    task::{AbortHandle, JoinSet},
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{
    KafkaLog,
    copies::{self, MOVED},
    log::family_of,
    reader::BACKOFF,
    revisions,
    topic::LogTopic,
};

/// How often the WAL is searched for new outboxes.
const SCAN_INTERVAL: Duration = Duration::from_millis(250);

/// How often a waiting outbox or request checks whether it can continue.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long an empty outbox is kept.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a write may continue after a stop, so that the next run does not repeat it.
const STOP_GRACE: Duration = Duration::from_secs(1);

/// The limits of one write: its stored bytes, and the time in which its records were accepted.
const STEP_BYTES: usize = 1 << 20;
const STEP_SPAN: Duration = Duration::from_secs(5 * 60);

/// How many times faster than it arrived a backlog is written. Readers fetch partitions at different
/// moments, and Prometheus rejects a sample that is an hour behind those of another partition.
const SPEEDUP_MAX: u32 = 300;

/// The outboxes of a destination's signal and tenant that have records.
pub(crate) fn find_pending(log: &KafkaLog, destination: &str, key: &QueueKey) -> Vec<wal::Queue> {
    let own = key.queue_name(destination, QueueLocation::OUTBOX);
    let inherited = log.inherited_outboxes.lock().get(&own).cloned();
    let wal = log.ctx.services().wal();
    let names = inherited.into_iter().flatten().chain([own]);
    names
        .filter_map(|name| wal.find_queue(&name))
        .filter(|outbox| outbox.pending_records() > 0)
        .collect()
}

/// Lists the outboxes, and records the handed-off ones, because a search for each request would
/// visit every queue.
fn scan(log: &KafkaLog) -> Vec<String> {
    let is_outbox = |name: &str| QueueKind::parse(name).location().is_outbox();
    let names = log.ctx.services().wal().queue_names(is_outbox);
    let mut inherited = HashMap::<String, Vec<String>>::new();
    for name in &names {
        if let Some((destination, key)) = QueueKey::parse(name)
            && let own = key.queue_name(destination, QueueLocation::OUTBOX)
            && own != *name
        {
            inherited.entry(own).or_default().push(name.clone());
        }
    }
    *log.inherited_outboxes.lock() = inherited;
    names
}

/// Opens an outbox within its destination's budget and share of the WAL.
pub(crate) async fn open(
    log: &KafkaLog,
    destination: &str,
    key: &QueueKey,
) -> Result<wal::Queue, wal::Error> {
    let name = key.queue_name(destination, QueueLocation::OUTBOX);
    let pool = wal::Pool::Destination(destination.into());
    let outbox = copies::open_queue(log.ctx.services(), name, pool).await?;
    apply_budget(log, destination, &outbox);
    Ok(outbox)
}

/// Gives an outbox the current limits on bytes and age of its destination.
fn apply_budget(log: &KafkaLog, destination: &str, outbox: &wal::Queue) {
    if let Some(limits) = log.ctx.services().queues().limits(destination) {
        // It fails only if the outbox was removed, and a commit then opens another.
        let _ = outbox.set_limits(limits.budget);
    }
}

/// Waits until the records that an outbox has now are in Kafka. Returns false at the deadline.
pub(crate) async fn wait_until_written(outbox: &wal::Queue, deadline: Instant) -> bool {
    let end = outbox.end();
    while outbox.first_pending() < end {
        if Instant::now() >= deadline {
            return false;
        }
        sleep(POLL_INTERVAL).await;
    }
    true
}

/// Runs a writer for each outbox of a running destination, until `stop` is cancelled.
pub(crate) async fn write_outboxes(log: Arc<KafkaLog>, stop: CancellationToken) {
    let services = log.ctx.services();
    let mut tasks = JoinSet::new();
    let mut running = HashMap::<String, AbortHandle>::new();
    while !stop.is_cancelled() {
        while tasks.try_join_next().is_some() {}
        running.retain(|_, task| !task.is_finished());
        for name in scan(&log) {
            if !running.contains_key(&name)
                && let Some(writer) = OutboxWriter::new(&log, &name, &stop)
            {
                running.insert(name, tasks.spawn(writer.run()));
            }
        }
        stop.run_until_cancelled(sleep(SCAN_INTERVAL)).await;
    }

    // If the block was removed, the destinations now deliver their outboxes.
    services.queues().rescan();
    let _ = timeout(STOP_GRACE, tasks.join_all()).await;
}

/// Writes one outbox to the topic of its destination.
struct OutboxWriter {
    log: Arc<KafkaLog>,
    name: String,
    destination: String,
    key: QueueKey,
    family: PayloadFamily,
    stop: CancellationToken,
    peers: PeerOutboxes,
}

impl OutboxWriter {
    /// Returns `None` unless the destination is running.
    fn new(log: &Arc<KafkaLog>, name: &str, stop: &CancellationToken) -> Option<Self> {
        let (destination, key) = QueueKey::parse(name)?;
        let services = log.ctx.services();
        services.queues().limits(destination)?;
        Some(Self {
            log: log.clone(),
            name: name.to_owned(),
            destination: destination.to_owned(),
            key,
            family: family_of(destination)?,
            stop: stop.clone(),
            peers: PeerOutboxes::new(services, name),
        })
    }

    /// Runs until the outbox is idle, or an operator's command needs it.
    async fn run(mut self) {
        let lock = self.log.ctx.services().queues().lock_of(&self.name);
        let Some(_guard) = self.stop.run_until_cancelled(lock.acquire()).await else {
            return;
        };
        let result = tokio::select! {
            result = Box::pin(self.write_until_idle()) => result,
            () = lock.preempted() => Ok(()),
        };
        if let Err(error) = result {
            tracing::warn!(queue = self.name, "failed to read an outbox: {error}");
            self.stop.run_until_cancelled(sleep(10 * BACKOFF)).await;
        }
    }

    async fn write_until_idle(&mut self) -> Result<(), wal::Error> {
        let services = self.log.ctx.services().clone();
        while !self.stop.is_cancelled() && services.queues().limits(&self.destination).is_some() {
            let topic = self.log.topic_of(&self.destination);
            // An edit can set the queue aside under another name, so the handle is not kept.
            let Some(outbox) = services.wal().find_queue(&self.name) else {
                break;
            };
            outbox.join_pool(wal::Pool::Destination(self.destination.as_str().into()))?;
            apply_budget(&self.log, &self.destination, &outbox);

            if outbox.pending_records() == 0 {
                let pending = timeout(IDLE_TIMEOUT, outbox.until_pending());
                if let Some(Err(_)) = self.stop.run_until_cancelled(pending).await
                    && services.ledger().retire_queue(&self.name).await
                {
                    break;
                }
                continue;
            }
            let pause = match topic {
                Some(topic) => self.write_step(&topic, &outbox).await?,
                None => SCAN_INTERVAL,
            };
            self.stop.run_until_cancelled(sleep(pause)).await;
        }
        Ok(())
    }

    /// Whether another outbox has data that precedes this one's first record.
    fn must_wait(&mut self, outbox: &wal::Queue, first: &wal::Record) -> bool {
        if self.peers.has_epochs() {
            return self.peers.must_wait(first);
        }
        let own = (outbox.oldest(), outbox.name());
        let others = find_pending(&self.log, &self.destination, &self.key);
        others
            .iter()
            .any(|other| (other.oldest(), other.name()) < own)
    }

    /// Moves the oldest records to Kafka, and returns how long the next step must wait.
    async fn write_step(
        &mut self,
        topic: &Arc<LogTopic>,
        outbox: &wal::Queue,
    ) -> Result<Duration, wal::Error> {
        let Ok(layout) = topic.writable_layout() else {
            self.peers.restart_timeout();
            return Ok(SCAN_INTERVAL);
        };
        // The semaphore is never closed.
        let _permit = topic.outbox_writes.acquire().await;
        let mut reader = outbox.reader()?;
        let Ok(first) = timeout(BACKOFF, reader.next()).await else {
            return Ok(Duration::ZERO);
        };
        let first = first?;
        if topic.state.lock().is_unavailable() {
            self.peers.restart_timeout();
        }
        if self.must_wait(outbox, &first.record) {
            return Ok(SCAN_INTERVAL);
        }
        let (entries, span) = read_step(&mut reader, first).await?;
        // Records that were queued after an edit may be meant for another account.
        let current = self.log.topic_of(&self.destination);
        if !current.is_some_and(|current| Arc::ptr_eq(&current, topic)) {
            return Ok(Duration::ZERO);
        }

        let unpublished =
            revisions::find_unpublished(&self.log, entries.iter().map(|entry| &entry.record));
        if topic.feeds_sampler && !unpublished.is_empty() {
            let publish = Box::pin(revisions::publish(
                &self.log,
                &self.destination,
                unpublished,
            ));
            if !matches!(self.stop.run_until_cancelled(publish).await, Some(Ok(()))) {
                return Ok(BACKOFF);
            }
        }

        let mut messages = Vec::new();
        let mut encoded = Vec::new();
        for entry in entries {
            let record = &entry.record;
            let parts = self
                .log
                .encode(topic, layout, self.family, &self.key, record, true);
            match parts.await {
                Ok(parts) => {
                    messages.extend(parts);
                    encoded.push((entry.position, record.items));
                }
                Err(refusal) if refusal.is_retryable() => return Ok(BACKOFF),
                Err(refusal) => {
                    tracing::error!(
                        queue = self.name,
                        items = record.items,
                        "dropping data that cannot be written to Kafka: {refusal}"
                    );
                    let reason = refusal.reason;
                    outbox.ack(entry.position, wal::Outcome::Dropped { reason });
                }
            }
        }

        // A retry has no newer records, which could pass those that the producer has given up on.
        let messages = [(topic.name.clone(), messages)];
        loop {
            let result = self.log.producer.write(&messages).await;
            topic.state.lock().write_error = result.clone().err();
            if result.is_ok() {
                break;
            }
            self.stop.run_until_cancelled(sleep(BACKOFF)).await;
            if self.stop.is_cancelled() || topic.state.lock().layout != Some(layout) {
                return Ok(Duration::ZERO);
            }
        }
        for (position, items) in encoded {
            outbox.ack(position, MOVED);
            topic.counters.written.inc_by(items);
        }
        Ok(span / SPEEDUP_MAX)
    }
}

/// Reads the records of one write. Also returns the time in which they were accepted.
async fn read_step(
    reader: &mut wal::Reader,
    first: wal::Entry,
) -> Result<(Vec<wal::Entry>, Duration), wal::Error> {
    let mut bytes = first.record.payload.len();
    let mut span = Duration::ZERO;
    let mut entries = vec![first];
    while bytes < STEP_BYTES
        && (entries.len() as u64) < reader.queue().pending_records()
        && let Ok(next) = timeout(BACKOFF, reader.next()).await
    {
        let next = next?;
        let first = &entries[0].record;
        let lead = next.record.accepted_at.duration_since(first.accepted_at);
        let lead = lead.unwrap_or_default();
        if lead > STEP_SPAN || !PeerOutboxes::have_same_epoch(first, &next.record) {
            break;
        }
        span = span.max(lead);
        bytes += next.record.payload.len();
        entries.push(next);
    }
    Ok((entries, span))
}
