//! Runs one request as a task, and records its outcome in the WAL.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, SystemTime},
};

use futures::{FutureExt, future::BoxFuture};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::{
    QueueConsumer,
    merged_request::{MergedRequest, interrupted, items_within},
    order::{InFlightOrder, OrderKeys},
    request_sender::{RequestSender, UnfinishedReason},
};
use crate::{
    batch::CodecError,
    delivery::{
        DeadLetter, DeadLetters,
        bisect::{
            progress::{REQUEUED, RequestProgress, UndeliveredItems},
            queue::BisectionInterrupt,
        },
        classify::rejections::OUT_OF_ORDER,
        permits::RequestPermit,
    },
};

/// How long dead letters wait for space, which is enough for a briefly full WAL to free some.
const DEAD_LETTER_TIMEOUT: Duration = Duration::from_secs(30);

/// The interval between attempts to write dead letters.
const DEAD_LETTER_RETRY: Duration = Duration::from_secs(1);

/// A request with its progress.
pub(crate) struct OutgoingRequest {
    pub(crate) request: MergedRequest,
    pub(crate) progress: RequestProgress,
    /// The series or streams of its pending items, apart from suspects.
    pub(super) keys: OrderKeys,
    /// The series of its suspects.
    suspect_keys: Option<OrderKeys>,
    /// The version of the suspects for which the keys were computed.
    suspects_version: Option<u64>,
    /// Ends its latest bisection.
    pub(crate) interrupt: Option<BisectionInterrupt>,
}

/// What a task does with a request.
pub(crate) enum TaskKind {
    /// Sends it on the main path.
    Send(RequestPermit),
    Bisect(BisectionInterrupt),
    /// Accounts for an interrupted verification with what is known.
    Conclude,
}

pub(crate) struct TaskResult {
    pub(super) outgoing: OutgoingRequest,
    /// `None` if the request is done.
    pub(super) unfinished: Option<UnfinishedReason>,
}

pub(crate) type RequestTask = BoxFuture<'static, TaskResult>;

impl OutgoingRequest {
    pub(super) fn new(request: MergedRequest, progress: RequestProgress) -> Self {
        Self {
            keys: request.keys(),
            request,
            progress,
            suspect_keys: None,
            suspects_version: None,
            interrupt: None,
        }
    }

    /// Whether no earlier request in flight shares a series with its pending items.
    pub(crate) fn is_first(&self, order: &InFlightOrder) -> bool {
        let position = self.request.first_position();
        let is_first = |keys: &OrderKeys| order.is_first(position, keys);
        !self.request.payload_format.has_series()
            || (!self.has_regular_items() || is_first(&self.keys))
                && self.suspect_keys.as_ref().is_none_or(is_first)
    }

    /// Whether it has pending items that are not suspects.
    pub(super) fn has_regular_items(&self) -> bool {
        self.progress.pending_ranges(false).next().is_some()
    }

    /// Makes later requests with the same keys wait for this one.
    pub(super) fn enter(&self, order: &mut InFlightOrder) {
        for keys in std::iter::once(&self.keys).chain(&self.suspect_keys) {
            order.enter(self.request.first_position(), keys);
        }
    }

    /// Lets later requests with the same keys proceed.
    pub(super) fn leave(&self, order: &mut InFlightOrder) {
        for keys in std::iter::once(&self.keys).chain(&self.suspect_keys) {
            order.leave(keys);
        }
    }

    /// Separates the items of recently rejected origins from a new request, and updates the keys.
    pub(super) fn split_off_suspects(&mut self, sender: &RequestSender) {
        let suspects = sender.suspects();
        if self.suspects_version.replace(suspects.changes()) == Some(suspects.changes()) {
            return;
        }

        let request = &self.request;
        let progress = &mut self.progress;
        if progress.last.is_none() {
            progress.reset();
            if !suspects.is_empty() {
                let mut order = request.item_order();
                let named = request.named(suspects.cited().unwrap_or_default());
                let start = order.arrange(&(0..request.items()), |item, origin| {
                    suspects.has(origin) || named.contains(&item)
                });
                if start < request.items() {
                    progress.split_off_suspects(order, start);
                }
            }
        }
        drop(suspects);

        let format = sender.payload_format;
        let Some(order) = progress.order.as_ref().filter(|_| format.is_ordered()) else {
            self.keys = request.keys();
            self.suspect_keys = None;
            return;
        };
        let keys = |suspects| {
            let origins = progress
                .pending_ranges(suspects)
                .flat_map(|range| order.origins(range));
            OrderKeys::known(format, origins.map(|origin| format.order_key(origin)))
        };
        self.keys = keys(false);
        self.suspect_keys = format.has_series().then(|| keys(true));
    }
}

impl QueueConsumer {
    /// Spawns the task, so that compression and TLS use all cores. Dropping the result aborts it.
    pub(crate) fn spawn(
        self: &Arc<Self>,
        mut outgoing: OutgoingRequest,
        kind: TaskKind,
    ) -> RequestTask {
        let consumer = self.clone();
        // A queue's only record has nothing to run in parallel with, so it needs no task of its own.
        let is_inline = self.is_sparse
            && matches!(kind, TaskKind::Send(_))
            && self.queue.pending_records() == 1;
        let task = async move {
            let work = consumer.run_task(&outgoing.request, &mut outgoing.progress, kind);
            let unfinished = work.await.err();
            TaskResult {
                outgoing,
                unfinished,
            }
        };
        if is_inline {
            return Box::pin(task);
        }
        let task = AbortOnDropHandle::new(tokio::spawn(task));
        Box::pin(async move {
            match task.await {
                Ok(result) => result,
                Err(error) => interrupted(error).await,
            }
        })
    }

    async fn run_task(
        &self,
        request: &MergedRequest,
        progress: &mut RequestProgress,
        kind: TaskKind,
    ) -> Result<(), UnfinishedReason> {
        progress.last = Some(request.last());
        progress.since.get_or_insert_with(Instant::now);

        // Only a bisection is ordered behind earlier suspects, which must be parked first.
        match kind {
            TaskKind::Send(_) => self.divert_held_origins(request, progress, false),
            TaskKind::Bisect(_) => self.divert_held_origins(request, progress, true),
            TaskKind::Conclude => {}
        }
        let result = self.advance(request, progress, kind).await;
        if !progress.parking().is_empty() {
            let committed = self.commit_parked(request, progress).boxed().await;
            committed.map_err(UnfinishedReason::Failed)?;
        }
        result?;

        self.complete(request, progress).await;
        Ok(())
    }

    async fn advance(
        &self,
        request: &MergedRequest,
        progress: &mut RequestProgress,
        kind: TaskKind,
    ) -> Result<(), UnfinishedReason> {
        let sender = &self.sender;
        match kind {
            TaskKind::Send(_permit) => {
                let bytes = request.decompressed_bytes(sender.body_codec());
                let _large = sender.permits.acquire_decompressed(bytes).await;
                sender.send(request, progress).boxed().await?;
            }
            TaskKind::Bisect(interrupt) => {
                let backoff = (&self.retry, self.ctx.services().shutdown());
                match sender
                    .bisect(request, progress, backoff, &interrupt.end)
                    .boxed()
                    .await
                {
                    Err(UnfinishedReason::Bisect) if interrupt.is_final() => {
                        self.learn(request, progress);
                        return Err(UnfinishedReason::Deferred);
                    }
                    result => result?,
                }
            }
            TaskKind::Conclude => {
                progress.abandon_verification(&sender.suspects(), self.was_delayed(request));
                if !progress.is_done() {
                    return Err(UnfinishedReason::Bisect);
                }
            }
        }
        Ok(())
    }

    /// Finalises the losses of a request that has nothing pending, and stores its dead letters.
    pub(super) async fn complete(&self, request: &MergedRequest, progress: &mut RequestProgress) {
        let health = &self.sender.health;
        let first = request.first_position();
        progress.finish_verification(|| request.samples(), self.was_delayed(request));
        // A clean stop waits for responses, so the requests that it leaves behind did not succeed.
        let was_left =
            first < self.slot.pair.end_at_open && !self.ctx.services().wal().predates_crash(first);
        if was_left || self.has_moved_records() || health.may_be_overtaken(first) {
            progress.doubt_replayed();
        }
        self.learn(request, progress);
        self.write_dead_letters(request, progress).await;
    }

    /// Whether the records have waited in another queue before.
    fn has_moved_records(&self) -> bool {
        self.slot.location.is_inherited() || self.slot.location.is_parked()
    }

    /// Whether another writer has had time to send newer samples than those of a request.
    fn was_delayed(&self, request: &MergedRequest) -> bool {
        self.has_moved_records() || self.sender.health.was_delayed(request.first_position())
    }

    /// Remembers which origins the backend rejected.
    fn learn(&self, request: &MergedRequest, progress: &RequestProgress) {
        if let Some(rejection) = &progress.cited {
            self.sender.suspects().cite(&rejection.full_message);
        }
        let Some(order) = &progress.order else { return };
        let is_rejected = |loss: &&UndeliveredItems| loss.is_rejected();
        let rejected = progress.losses().iter().filter(is_rejected);
        let rejected = rejected.map(|loss| (&loss.range, loss.reason == OUT_OF_ORDER));
        let unknown = progress.losses().iter().filter(|loss| !is_rejected(loss));
        let unknown = unknown.map(|loss| &loss.range);
        let unknown = unknown.chain(progress.pending().map(|sub| &sub.range));
        self.sender
            .suspects()
            .learn(order, request.items(), rejected, unknown);
    }

    /// Acknowledges the records of a completed request in the WAL.
    pub(super) fn acknowledge(&self, request: &MergedRequest, progress: &RequestProgress) {
        let sender = &self.sender;
        for loss in progress
            .losses()
            .iter()
            .filter(|loss| loss.reason != REQUEUED)
        {
            let bytes = request.plain_bytes() / request.items().max(1) * loss.items();
            sender
                .destination
                .lost(&sender.key.tenant, loss.reason, loss.items(), bytes);
        }

        for (losses, (position, _)) in request.outcomes(progress).iter().zip(&request.entries) {
            let dropped: Vec<_> = losses
                .iter()
                .map(|(reason, items)| (&**reason, *items))
                .collect();
            let outcome = match dropped.as_slice() {
                [] => wal::Outcome::Delivered,
                dropped => wal::Outcome::Mixed { dropped },
            };

            let tracker = self.ctx.services().trace_tracker();
            if tracker.is_tracking(sender.key.signal)
                && let Some(spans) = request.spans_at(*position)
            {
                tracker.record_outcome(&sender.component, &spans, &dropped);
            }
            self.queue.ack(*position, outcome);
        }

        if let Some(order) = &self.order {
            order.record_completed(request.first());
        }
        sender.health.record_completed();
    }

    /// Stores the dead letters of a request. If the WAL stays full they are dropped, because a queue
    /// must not stall for data that will never be delivered.
    async fn write_dead_letters(&self, request: &MergedRequest, progress: &mut RequestProgress) {
        let component = &self.sender.component;
        let letters = match self.dead_letters(request, progress).await {
            Ok(letters) if letters.is_empty() => return,
            Ok(letters) => letters,
            Err(error) => {
                tracing::error!(%component, "failed to build dead letters; dropping the items: {error}");
                return progress.discard_dead_letters();
            }
        };

        let mut by_reason: BTreeMap<&str, (u64, &str)> = BTreeMap::new();
        for letter in &letters {
            by_reason
                .entry(&letter.reason)
                .or_insert((0, &letter.message))
                .0 += letter.items;
        }
        for (reason, (items, message)) in by_reason {
            let signal = &self.sender.key.signal;
            let tenant = &self.sender.key.tenant;
            tracing::error!(
                %component, %signal, %tenant, items, reason, "permanent error from the backend: {message}"
            );
        }

        let store = DeadLetters::new(self.ctx.services().wal().clone())
            .weighted(self.ctx.services().tenants().weights());
        let deadline = Instant::now() + DEAD_LETTER_TIMEOUT;
        while let Err(error) = store.write_dead_letters(component, &letters).boxed().await {
            let is_permanent = matches!(error, wal::CommitError::TooLarge { .. });
            if is_permanent || Instant::now() >= deadline {
                tracing::error!(%component, "failed to store dead letters; dropping the items: {error}");
                return progress.discard_dead_letters();
            }
            tokio::time::sleep(DEAD_LETTER_RETRY).await;
        }
    }

    /// Builds one dead letter for each record and range of lost items. Unconfirmed items are
    /// scattered over all series, so those of a record share one.
    async fn dead_letters(
        &self,
        request: &MergedRequest,
        progress: &RequestProgress,
    ) -> Result<Vec<DeadLetter>, CodecError> {
        let mut groups: BTreeMap<(Option<u64>, &str, &str), Vec<u64>> = BTreeMap::new();
        for (loss, message) in progress.dead_letters() {
            let start = loss.is_rejected().then_some(loss.range.start);
            let group = groups.entry((start, loss.reason, message)).or_default();
            group.extend(progress.items(&loss.range));
        }
        let mut letters = Vec::new();
        for ((_, reason, message), mut lost) in groups {
            lost.sort();
            for ((record, span), (position, _)) in request.spans().zip(&request.entries) {
                let items = items_within(&lost, &span);
                let Some(first) = items.first() else { continue };
                letters.push(DeadLetter {
                    key: self.sender.key.clone(),
                    origin: position.sequence(),
                    first: first - span.start,
                    items: items.len() as u64,
                    reason: reason.to_owned(),
                    message: message.to_owned(),
                    refused_at: SystemTime::now(),
                    accepted_at: record.accepted_at,
                    frame: request.frame_with(items, record.frame.codec).await?,
                    metadata: record.metadata.clone(),
                    merging: record.merging,
                });
            }
        }

        // A replay sends them in this order, in which each series must be ascending.
        letters.sort_by_key(|letter| (letter.origin, letter.first));
        Ok(letters)
    }
}
