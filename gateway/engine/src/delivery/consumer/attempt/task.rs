//! Runs one request as a task, and records its outcome in the WAL.

use std::{num::NonZeroU64, sync::Arc};

use futures::{FutureExt, future::BoxFuture};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::progress::{REQUEUED, RequestProgress};
use crate::delivery::{
    consumer::{
        QueueConsumer,
        failure::retryable::RetryableFailure,
        window::{
            merged_request::{MergedRequest, interrupted},
            shards::{split_by_stream, take_held_lines},
        },
    },
    permits::RequestPermit,
};

/// A request with its progress.
pub(crate) struct OutgoingRequest {
    pub(crate) request: MergedRequest,
    pub(crate) progress: RequestProgress,
    /// Counts the requests of the queue in the order in which they start.
    pub(crate) number: u64,
    pub(crate) started: Instant,
    /// The items that were pending at the start.
    pub(crate) pending_items: u64,
    pub(crate) memory_bytes: u64,
}

/// A request whose task has ended, and the failure that left it unfinished, if any.
pub(crate) type TaskResult = (OutgoingRequest, Result<(), RetryableFailure>);

impl QueueConsumer {
    /// Spawns the task, so that compression and TLS use all cores. Dropping the result aborts it.
    pub(crate) fn spawn(
        self: &Arc<Self>,
        mut outgoing: OutgoingRequest,
        permit: RequestPermit,
    ) -> BoxFuture<'static, TaskResult> {
        let consumer = self.clone();
        // A queue's only record has nothing to run in parallel with, so it needs no task of its own.
        let is_inline = self.is_sparse && self.queue.pending_records() == 1;
        let task = async move {
            let work = consumer.run_task(&outgoing.request, &mut outgoing.progress, permit);
            let result = work.await;
            (outgoing, result)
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
        permit: RequestPermit,
    ) -> Result<(), RetryableFailure> {
        let sender = &self.sender;
        if progress.records.is_empty() {
            request.split_off_late_samples(progress);
        }
        let mut held = take_held_lines(request, progress);
        held.extend(self.take_far_ahead(request, progress));
        let is_unsent = std::mem::take(&mut progress.is_deferred) || progress.records.is_empty();
        if is_unsent && progress.shards.is_some() {
            split_by_stream(request, progress);
        }
        if request.entries.len() > 1 && request.plain_bytes() > self.request_bytes_max() {
            // It was enlarged for streams that travel alone, and none of its parts may exceed the limit.
            progress.bytes_max = progress
                .bytes_max
                .or(NonZeroU64::new(self.request_bytes_max()));
        }
        progress.since.get_or_insert_with(Instant::now);
        self.unmark_recovered_streams(request);
        self.divert_held_origins(request, progress);
        self.separate_old_streams(request, progress);

        let sent = sender.send(request, progress).boxed().await;
        drop(permit);
        let has_held = !held.is_empty();
        for sub in held {
            progress.put_back(sub);
        }

        if !progress.parking().is_empty() {
            self.commit_parked(request, progress).boxed().await?;
        }
        sent?;
        progress.is_deferred = has_held;
        if progress.held_from.is_some() {
            // The wait does not count towards `max_elapsed_time`.
            progress.since = None;
        }
        if !has_held {
            self.record_newest_delivered(request, progress);
            self.write_dead_letters(request, progress).await;
        }
        Ok(())
    }

    /// Drops what is left of a request that the retry settings give up on.
    pub(crate) async fn drop_request(
        &self,
        request: &MergedRequest,
        progress: &mut RequestProgress,
        reason: &'static str,
    ) {
        let component = self.ctx.id();
        let items = progress.pending_items();
        if self.may_log("drop") {
            tracing::error!(%component, items, reason, "data dropped");
        }
        progress.drop_pending(reason);
        self.write_dead_letters(request, progress).await;
        self.acknowledge(request, progress);
    }

    /// Acknowledges the records of a completed request in the WAL.
    pub(crate) fn acknowledge(&self, request: &MergedRequest, progress: &RequestProgress) {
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

        self.acknowledge_records(request, progress, &request.outcomes(progress));

        if let Some(order) = &self.order {
            order.record_completed(request.first());
        }
        sender.health.record_completed();
    }

    /// Acknowledges the first records of a request, each with the number of its lost items by reason,
    /// and counts the other items as sent.
    pub(crate) fn acknowledge_records(
        &self,
        request: &MergedRequest,
        progress: &RequestProgress,
        outcomes: &[Vec<(String, u64)>],
    ) {
        let mut acknowledged = Vec::with_capacity(outcomes.len());
        for (index, (losses, (position, _))) in outcomes.iter().zip(&request.entries).enumerate() {
            let dropped: Vec<_> = losses
                .iter()
                .map(|(reason, items)| (&**reason, *items))
                .collect();
            if self.acknowledge_record(request, *position, &dropped) {
                acknowledged.push((index, dropped.iter().map(|(_, items)| items).sum::<u64>()));
            }
        }
        self.usage.count_records(request, progress, &acknowledged);
    }

    /// Returns false if the record already had an outcome, such as its eviction.
    fn acknowledge_record(
        &self,
        request: &MergedRequest,
        position: wal::Position,
        dropped: &[(&str, u64)],
    ) -> bool {
        let sender = &self.sender;
        let outcome = match dropped {
            [] => wal::Outcome::Delivered,
            dropped => wal::Outcome::Mixed { dropped },
        };

        let tracker = self.ctx.services().trace_tracker();
        if tracker.is_tracking(sender.key.signal)
            && let Some(spans) = request.spans_at(position)
        {
            tracker.record_outcome(&sender.component, &spans, dropped);
        }
        self.queue.ack(position, outcome)
    }
}
