//! The head of every pipeline: a source hands a batch in and hears when it is safe.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use tracing::{Instrument, Span, debug_span};

use super::repeat;
use crate::{
    batch::{
        Batch, Consumer, Dropped, Effects, Payload, QueueKey, Refusal, RefusalKind, Signal, Staged,
        Tenant,
    },
    graph::ComponentContext,
    ledger::Outcome,
    services::Services,
};

/// How often a client that waits for room in a queue looks again.
const FULL_QUEUE_POLL: Duration = Duration::from_millis(50);

/// How long a client may wait for room in a queue before it is told to come back after all: below
/// the time-out that SDKs use by default (10 s), so that it is answered.
const FULL_QUEUE_WAIT_MAX: Duration = Duration::from_secs(8);

/// How often it is said that a destination misses something: often enough to be seen, and not for each request.
const WARN_INTERVAL: Duration = Duration::from_secs(30);

/// What became of a batch that was taken.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Accepted {
    /// Items in it that were refused for good.
    pub rejected: u64,
    /// Why.
    pub message: Option<String>,
}

/// How a source reacts when a destination's share of the WAL is used up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Backpressure {
    /// The batch is refused as a whole, and the source or its client retries.
    Retry,
    /// The same, but the data is in the WAL already, so an empty queue always admits it.
    Transfer,
    /// The source cannot wait, so only the full destination misses the batch.
    Skip,
}

/// A source's way into the pipeline.
#[derive(Clone, Debug)]
pub struct Intake {
    component: Arc<str>,
    services: Services,
    /// Whether what is taken is counted here, and recognised when it comes again.
    counts_in_ledger: bool,
    /// Whether each large body that comes has its memory to itself.
    has_own_buffers: bool,
    backpressure: Backpressure,
    /// When it was last said that a destination misses something.
    warned: Arc<Mutex<Option<tokio::time::Instant>>>,
}

impl Intake {
    /// The intake of the component that stands here.
    pub fn new(ctx: &ComponentContext) -> Self {
        Self {
            component: ctx.id().clone(),
            services: ctx.services().clone(),
            counts_in_ledger: true,
            has_own_buffers: false,
            backpressure: Backpressure::Retry,
            warned: Arc::default(),
        }
    }

    /// The intake of a server whose bodies of OTLP went through [`in_own_buffer`]. The log keeps a large one without a
    /// copy; of a slice of something larger it would keep all, and count a part.
    pub fn with_own_buffers(ctx: &ComponentContext) -> Self {
        Self {
            has_own_buffers: true,
            ..Self::new(ctx)
        }
    }

    /// The intake of a component that has a [`Backlog`](super::Backlog): its queues keep the account of
    /// what it takes. Nor is anything taken for a repetition here: what leaves the backlog, or comes back
    /// from another node, may be the very bytes that came once.
    pub fn behind_backlog(ctx: &ComponentContext) -> Self {
        let counts_in_ledger = false;
        Self {
            counts_in_ledger,
            ..Self::new(ctx).transferring()
        }
    }

    /// For a component whose output replaces data in its own queue. A full WAL does not stop it.
    #[must_use]
    pub fn transferring(self) -> Self {
        let backpressure = Backpressure::Transfer;
        Self {
            backpressure,
            ..self
        }
    }

    /// For a source that cannot wait, such as a scrape or a UDP listener. A destination whose share
    /// of the WAL is used up misses the batch, which is counted, and the others receive it.
    #[must_use]
    pub fn without_backpressure(self) -> Self {
        let backpressure = Backpressure::Skip;
        Self {
            backpressure,
            ..self
        }
    }

    /// The component whose intake it is.
    pub fn component(&self) -> &Arc<str> {
        &self.component
    }

    /// Takes a batch through the pipeline and returns when every destination's queue holds it
    /// behind a synced commit.
    ///
    /// # Errors
    /// If it was not taken; nothing of it is kept then.
    pub fn submit(
        &self,
        to: &dyn Consumer,
        batch: Batch,
    ) -> impl Future<Output = Result<Accepted, Refusal>> {
        self.submit_noting(to, batch, Vec::new())
    }

    /// The same for a source that has something to note in the very commit with which the batch is
    /// durable, such as how far it has read.
    ///
    /// # Errors
    /// As [`Intake::submit`].
    pub fn submit_noting(
        &self,
        to: &dyn Consumer,
        batch: Batch,
        notes: Vec<(wal::Tally, u64)>,
    ) -> impl Future<Output = Result<Accepted, Refusal>> {
        // Not `async`: each such layer has room for the batch once more, and moves all that is inside.
        let span = match batch.context.own {
            true => Span::none(),
            false => debug_span!(
                "submit",
                otel.name = %self.component,
                component_id = %self.component,
                signal = %batch.signal(),
                items = batch.items(),
            ),
        };
        self.take(to, batch, notes).instrument(span)
    }

    async fn take(
        &self,
        to: &dyn Consumer,
        batch: Batch,
        mut counts: Vec<(wal::Tally, u64)>,
    ) -> Result<Accepted, Refusal> {
        let (signal, items) = (batch.signal(), batch.items());
        let tenant = batch.context.tenant.clone();
        // Held until the answer: what is in flight stays inside the memory budget.
        let _reservation = batch.context.reservation.clone();
        // What a source notes is new each time, whatever the bytes are.
        let may_repeat = self.counts_in_ledger && counts.is_empty();
        let key = match self.services.remembers_requests() && may_repeat {
            true => repeat::key(&self.component, &batch),
            false => None,
        };
        // Held, so that nothing else gets its address.
        let own = match &batch.payload {
            Payload::Otlp(otlp) if self.has_own_buffers => Some(otlp.frame().bytes.clone()),
            _ => None,
        };
        let result = match to.consume(batch).await {
            Ok(mut staged) => {
                let effects = std::mem::take(&mut staged.effects);
                let accepted = items.saturating_sub(staged.rejected);
                if self.counts_in_ledger {
                    let (ledger, outcome) = (self.services.ledger(), Outcome::Accepted);
                    let tally = ledger.tally(&self.component, signal, &tenant, outcome);
                    counts.extend(tally.map(|tally| (tally, accepted)));
                }
                counts.extend(self.drops(&effects));
                let shares = own.is_some_and(|own| {
                    let mut payloads = staged.appends.iter().map(|(_, record)| &record.payload);
                    payloads.all(|payload| payload.as_ptr_range() == own.as_ptr_range())
                });
                match self.commit(key, staged, counts, shares).await {
                    Ok((taken, wal::Committed::Duplicate)) => {
                        self.count(signal, &tenant, Outcome::Repeated, accepted);
                        Ok(taken)
                    }
                    Ok((taken, wal::Committed::Appended)) => {
                        effects.happen();
                        Ok(taken)
                    }
                    Err(refusal) => Err(refusal),
                }
            }
            Err(refusal) => Err(refusal),
        };
        let refused = |reason, items| self.refused(signal, &tenant, reason, items);
        match &result {
            Ok(accepted) => refused("rejected", accepted.rejected),
            Err(refusal) => refused(refusal.reason, items),
        }
        result
    }

    /// What components on the way have dropped: they took it, and it has ended there.
    fn drops(&self, effects: &Effects) -> Vec<(wal::Tally, u64)> {
        let ledger = self.services.ledger();
        let drops = effects.drops().iter().flat_map(|dropped| {
            let Dropped {
                component,
                signal,
                tenant,
                reason,
                items,
            } = dropped;
            let outcomes = [Outcome::Accepted, Outcome::Dropped(reason)];
            let tallies = outcomes.map(|outcome| ledger.tally(component, *signal, tenant, outcome));
            let tallies = tallies.into_iter().flatten();
            tallies.map(|tally| (tally, *items))
        });
        drops.collect()
    }

    /// Counts items that were refused before there was a batch.
    pub fn refused(
        &self,
        signal: impl Into<Signal>,
        tenant: &Tenant,
        reason: &'static str,
        items: u64,
    ) {
        self.count(signal.into(), tenant, Outcome::Refused(reason), items);
    }

    fn count(&self, signal: Signal, tenant: &Tenant, outcome: Outcome, items: u64) {
        if self.counts_in_ledger {
            let ledger = self.services.ledger();
            ledger.count(&self.component, signal, tenant, outcome, items);
        }
    }

    /// Writes what was staged, and the count of it, in one commit; nothing of a request with a key that
    /// was taken before.
    async fn commit(
        &self,
        key: Option<wal::RequestKey>,
        mut staged: Staged,
        counts: Vec<(wal::Tally, u64)>,
        shares: bool,
    ) -> Result<(Accepted, wal::Committed), Refusal> {
        let accepted = Accepted {
            rejected: staged.rejected,
            message: staged.rejection.take(),
        };
        if staged.appends.is_empty() {
            for (tally, items) in counts {
                tally.add(items);
            }
            return Ok((accepted, wal::Committed::Appended));
        }
        if self.backpressure == Backpressure::Transfer {
            for (queue, _) in &mut staged.appends {
                *queue = queue.clone().for_transfer();
            }
        }
        // Queues that are full, and the items that they miss.
        let mut missing: Vec<(String, u64)> = Vec::new();
        let deadline = tokio::time::Instant::now() + FULL_QUEUE_WAIT_MAX;
        loop {
            let appends = combine(&staged.appends);
            match self.write(key, appends, counts.clone(), shares).await {
                // A destination that is away does not keep from others what they want, too.
                Err(wal::CommitError::QueueFull { queue }) if staged.may_miss(&queue) => {
                    let is_full = |(of, _): &mut (wal::Queue, wal::Record)| of.name() == queue;
                    let out = staged.appends.extract_if(.., is_full);
                    let items = out.map(|(_, record)| record.items).sum();
                    missing.push((queue, items));
                }
                Err(wal::CommitError::QueueFull { .. })
                    if staged.waits_for_room && tokio::time::Instant::now() < deadline =>
                {
                    tokio::time::sleep(FULL_QUEUE_POLL).await;
                }
                Err(wal::CommitError::LogFull) if self.backpressure == Backpressure::Skip => {
                    self.commit_separately(&staged.appends, counts)
                        .await
                        .map_err(refusal)?;
                    break;
                }
                Ok(wal::Committed::Appended) => break,
                result => return result.map(|how| (accepted, how)).map_err(refusal),
            }
        }
        for (queue, items) in missing {
            self.miss(&queue, "queue_full", items);
        }
        Ok((accepted, wal::Committed::Appended))
    }

    /// Commits the records of each queue on their own, and counts those that are refused as missed.
    /// Fails if no queue admits its records.
    async fn commit_separately(
        &self,
        staged: &[(wal::Queue, wal::Record)],
        mut counts: Vec<(wal::Tally, u64)>,
    ) -> Result<(), wal::CommitError> {
        let mut by_queue: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for append in staged {
            by_queue
                .entry(append.0.name())
                .or_default()
                .push(append.clone());
        }
        let (queues, mut missed) = (by_queue.len(), Vec::new());
        for (queue, appends) in by_queue {
            match self
                .write(None, combine(&appends), counts.clone(), false)
                .await
            {
                // The source's counts go with the first commit that succeeds.
                Ok(_) => counts.clear(),
                Err(error) => {
                    let items = appends.iter().map(|(_, record)| record.items).sum();
                    missed.push((queue, refusal(error).reason, items));
                }
            }
        }
        if missed.len() == queues {
            return Err(wal::CommitError::LogFull);
        }
        for (queue, reason, items) in missed {
            self.miss(queue, reason, items);
        }
        Ok(())
    }

    /// Counts what a destination misses whose queue is full, and says so.
    fn miss(&self, queue: &str, reason: &'static str, items: u64) {
        let Some((owner, key)) = QueueKey::parse(queue) else {
            return;
        };
        let (owner, ledger) = (owner.into(), self.services.ledger());
        ledger.give_up(&owner, key.signal, &key.tenant, reason, items);
        let now = tokio::time::Instant::now();
        let mut warned = self.warned.lock().unwrap_or_else(PoisonError::into_inner);
        if warned.is_none_or(|last| now - last >= WARN_INTERVAL) {
            *warned = Some(now);
            tracing::error!(
                component = &*owner, signal = %key.signal, tenant = %key.tenant, items, reason,
                "queue is full; dropping data for this destination only"
            );
        }
    }

    async fn write(
        &self,
        key: Option<wal::RequestKey>,
        appends: Vec<wal::Append>,
        counts: Vec<(wal::Tally, u64)>,
        shares: bool,
    ) -> Result<wal::Committed, wal::CommitError> {
        let log = self.services.log();
        match key {
            key if shares => log.commit_sharing(key, appends, counts).await,
            Some(key) => log.commit_once(key, appends, counts).await,
            None => {
                let committed = log.commit_counting(appends, counts).await;
                committed.map(|()| wal::Committed::Appended)
            }
        }
    }
}

/// A body that the log would keep without a copy, in little more memory than its length. It is copied unless it is so
/// already, and nobody else has a part of its buffer.
pub fn in_own_buffer(body: Bytes) -> Bytes {
    if body.len() < wal::SHARED_BYTES_MIN {
        return body;
    }
    match body.try_into_mut() {
        Ok(mut own) => match own.try_reclaim(own.len() / 4) {
            true => Bytes::copy_from_slice(&own),
            false => own.freeze(),
        },
        Err(shared) => Bytes::copy_from_slice(&shared),
    }
}

/// Appends in which a record that goes to several queues stands once: a fan-out shares its bytes.
fn combine(staged: &[(wal::Queue, wal::Record)]) -> Vec<wal::Append> {
    let mut combined: Vec<wal::Append> = Vec::with_capacity(staged.len());
    for (queue, record) in staged {
        let same = |wal::Append { record: other, .. }: &&mut wal::Append| {
            other.payload.as_ptr_range() == record.payload.as_ptr_range()
                && other.attributes == record.attributes
        };
        match combined.iter_mut().find(same) {
            Some(append) => append.queues.insert(queue),
            None => combined.push(wal::Append {
                queues: queue.into(),
                record: record.clone(),
            }),
        }
    }
    combined
}

/// The log's refusal as the client should hear it.
fn refusal(error: wal::CommitError) -> Refusal {
    let message = error.to_string();
    match error {
        wal::CommitError::TooLarge { .. } => Refusal {
            kind: RefusalKind::TooLarge,
            reason: "too_large",
            message: message.into(),
        },
        wal::CommitError::QueueFull { .. } => Refusal::unavailable("queue_full", message),
        wal::CommitError::LogFull => Refusal::unavailable("log_full", message),
        wal::CommitError::DiskFull => Refusal::unavailable("disk_full", message),
        wal::CommitError::Unavailable(_) | wal::CommitError::QueueRemoved { .. } => {
            Refusal::unavailable("log_unavailable", message)
        }
    }
}

#[cfg(test)]
mod tests;
