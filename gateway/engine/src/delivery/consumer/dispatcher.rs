//! The send loop of a consumer: starts requests as the limits allow, and handles their results, until
//! the whole queue has to back off.

use std::{pin::pin, sync::Arc, time::Duration};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::{
    POLL_INTERVAL, QueueConsumer,
    attempt::{
        progress::RequestProgress,
        task::{OutgoingRequest, TaskResult},
    },
    failure::{
        policy::RequestFailures, request_failure::FailureAction, retry::RetryState,
        retryable::RetryableFailure,
    },
    pacing::limit_monitor::LimitMonitor,
    window::{
        merged_request::MergedRequest,
        request_builder::{ReadError, RequestBuilder, SendCapacity},
        shards::ShardTracker,
    },
};
use crate::delivery::permits::RequestPermit;

/// How long requests in flight may take to finish when the consumer stops. The next consumer
/// redelivers those that do not.
const STOP_GRACE: Duration = Duration::from_secs(5);

/// The delay before the acknowledgements of records that passed others are saved.
const SAVE_ACKS_DELAY: Duration = Duration::from_millis(100);

/// How long a slow response may delay the other shards of its request, or a rebuild of the window.
const SLOW_REQUEST_WAIT: Duration = Duration::from_secs(1);

/// Why the send loop ended.
pub(super) enum DispatchEnd {
    /// The consumer was stopped, and all requests have finished.
    Stopped,
    /// The consumer was stopped, and requests in flight were abandoned.
    Aborted,
    /// An operator paused the destination.
    Paused,
    /// The window must be rebuilt from the oldest pending record.
    Outdated,
    /// Nothing succeeds, so the whole queue backs off.
    Failed(RetryableFailure),
    Unreadable(ReadError),
}

impl From<ReadError> for DispatchEnd {
    fn from(error: ReadError) -> Self {
        Self::Unreadable(error)
    }
}

pub(super) struct RequestDispatcher<'a> {
    consumer: &'a Arc<QueueConsumer>,
    builder: RequestBuilder<'a>,
    /// The requests in flight, their permits, and their size uncompressed and in memory.
    in_flight: FuturesUnordered<BoxFuture<'static, TaskResult>>,
    permits: usize,
    plain_bytes: u64,
    memory_bytes: u64,
    at_limit: Option<LimitMonitor>,
    has_unsaved_acks: bool,
    /// The requests in flight that have shards, by their first record.
    sharded: Vec<(wal::Position, Arc<ShardTracker>)>,
    /// When other data stops waiting for the requests in flight.
    slow_at: Option<Instant>,
    /// Set when no more requests may start. The loop ends once those in flight have finished, so
    /// that none is sent twice.
    end: Option<DispatchEnd>,
}

impl<'a> RequestDispatcher<'a> {
    /// Sends from the queue's cursor on.
    pub(super) async fn run(
        consumer: &'a Arc<QueueConsumer>,
        state: &mut RetryState,
        stop: &CancellationToken,
    ) -> DispatchEnd {
        let builder = match consumer.queue.reader() {
            Ok(reader) => RequestBuilder::new(consumer, reader),
            Err(error) => return DispatchEnd::Unreadable(error.into()),
        };
        state.retain_pending(&consumer.queue);
        let mut dispatcher = Self {
            consumer,
            builder,
            in_flight: FuturesUnordered::new(),
            permits: 0,
            plain_bytes: 0,
            memory_bytes: 0,
            at_limit: None,
            has_unsaved_acks: false,
            sharded: Vec::new(),
            slow_at: None,
            end: None,
        };

        let end = dispatcher.send(state, stop).await;
        dispatcher.save_acks();
        end
    }

    async fn send(&mut self, state: &mut RetryState, stop: &CancellationToken) -> DispatchEnd {
        let consumer = self.consumer;
        let shutdown = consumer.ctx.services().shutdown();
        let mut is_draining = shutdown.is_draining();
        let mut draining = pin!(shutdown.draining());
        let mut paused = pin!(consumer.until_paused(true));
        let mut save_due = pin!(sleep(SAVE_ACKS_DELAY));
        let mut backlog_checked: Option<Instant> = None;
        loop {
            let is_idle = self.in_flight.is_empty();
            if let Some(end) = self.end.take_if(|_| is_idle) {
                return end;
            }

            if self.sharded.is_empty() && !matches!(self.end, Some(DispatchEnd::Outdated)) {
                self.slow_at = None;
            } else if self.slow_at.is_none() {
                self.slow_at = Some(Instant::now() + SLOW_REQUEST_WAIT);
            }
            let slow_at = self.slow_at;

            let is_sending = self.end.is_none();
            let wake_at = if consumer.must_wait(state) {
                Some(Instant::now() + POLL_INTERVAL)
            } else {
                state.policy.paused_until(Instant::now())
            };
            let may_start = is_sending && wake_at.is_none() && self.has_room();
            let capacity = (may_start && !is_idle).then(|| self.capacity());
            let is_delay_requested = state.has_requested_delay();
            let has_failed = state.saved_requests() > 0;

            tokio::select! {
                biased;
                () = &mut save_due, if self.has_unsaved_acks => {
                    self.save_acks();
                    save_due.as_mut().reset(Instant::now() + SAVE_ACKS_DELAY);
                }
                Some(result) = self.in_flight.next() => {
                    self.task_ended(result, state).await;
                    let is_due = backlog_checked.is_none_or(|at| at.elapsed() >= POLL_INTERVAL);
                    if self.end.is_none() && state.policy.failing_since().is_none() && is_due {
                        backlog_checked = Some(Instant::now());
                        consumer.slot.redirect_fresh_data(&consumer.ctx).await;
                    }
                }
                () = stop.cancelled() => {
                    let finished = timeout(STOP_GRACE, self.finish(state).boxed()).await;
                    return finished.map_or(DispatchEnd::Aborted, |()| DispatchEnd::Stopped);
                }
                () = &mut paused, if is_sending => self.end = Some(DispatchEnd::Paused),
                () = &mut draining, if !is_draining => {
                    is_draining = true;
                    state.cancel_delays();
                }
                () = sleep_until_some(slow_at), if slow_at.is_some() => self.pass_slow_requests(state),
                built = self.builder.next_request(state, capacity), if may_start => match built {
                    Ok((request, progress, permit)) => self.start(request, progress, permit, state),
                    Err(end) => self.end = Some(end),
                },
                () = consumer.until_retry_is_overdue(is_delay_requested), if has_failed => state.cancel_delays(),
                () = sleep_until_some(wake_at), if is_sending => {}
            }
        }
    }

    /// Releases the delivered shards of the requests in flight, and rebuilds an outdated window.
    fn pass_slow_requests(&mut self, state: &mut RetryState) {
        self.slow_at = None;
        for (first, shards) in &self.sharded {
            let (permits, streams) = shards.release();
            self.permits -= permits;
            self.builder.window.release_streams(*first, &streams);
        }
        if matches!(self.end, Some(DispatchEnd::Outdated)) {
            let queue = &self.consumer.queue;
            state.retain_pending(queue);
            self.consumer.sender.health.record_delay(queue.end());
            self.builder.rewind();
            self.end = None;
        }
    }

    /// Whether another request may be read.
    fn has_room(&self) -> bool {
        let limit = &self.consumer.sender.limit;
        let allowed = self.consumer.concurrency();
        limit.in_use(self.permits);
        if self.permits >= allowed && limit.is_extended() {
            limit.record_demand(self.consumer.queue.pending_records() >= 2 * allowed as u64);
        }
        self.permits < allowed && self.has_memory()
    }

    /// A request that cannot start would wait in memory. Its size is unknown until it is read.
    fn has_memory(&self) -> bool {
        self.memory_bytes + self.expected_bytes() <= self.memory_bytes_max()
    }

    fn expected_bytes(&self) -> u64 {
        self.memory_bytes / self.in_flight.len().max(1) as u64
    }

    /// The setting that keeps another request from starting, if it is not the backend's behaviour.
    fn reached_limit(&self) -> Option<&'static str> {
        let QueueConsumer {
            sender,
            settings,
            slot,
            ..
        } = &**self.consumer;
        // Parked and waiting data is old for another reason.
        if slot.location.is_bypassed() {
            None
        } else if !self.has_memory() {
            Some("--memory.budget")
        } else if sender.limit.is_extensible() {
            let is_exhausted = sender.permits.is_extension_exhausted(self.expected_bytes());
            is_exhausted.then_some("--memory.budget or the open-file limit, or add nodes")
        } else if sender.permits.is_exhausted() {
            Some(settings.consumers_argument)
        } else {
            // Requests with the same series or streams are sent one at a time, so only larger ones help.
            settings.size_argument.filter(|_| self.builder.is_blocked)
        }
    }

    fn memory_bytes_max(&self) -> u64 {
        self.consumer.ctx.services().memory().plan().queue_requests
    }

    fn capacity(&self) -> SendCapacity {
        let sender = &self.consumer.sender;
        SendCapacity {
            plain_bytes: sender
                .in_flight_bytes_max()
                .saturating_sub(self.plain_bytes),
            memory_bytes: self.memory_bytes_max().saturating_sub(self.memory_bytes),
        }
    }

    fn start(
        &mut self,
        request: MergedRequest,
        mut progress: RequestProgress,
        mut permit: RequestPermit,
        state: &mut RetryState,
    ) {
        let consumer = self.consumer;
        progress.shards = consumer.acquire_shards(&request, &progress, &mut permit, self.permits);
        if let Some(shards) = &progress.shards {
            self.sharded
                .push((request.first_position(), shards.clone()));
        }
        let started = Instant::now();
        let outgoing = OutgoingRequest {
            number: state.policy.request_started(started),
            started,
            pending_items: progress.pending_items(),
            memory_bytes: consumer.sender.memory_bytes(&request),
            request,
            progress,
        };

        self.permits += outgoing.progress.permits();
        self.plain_bytes += outgoing.request.plain_bytes();
        self.memory_bytes += outgoing.memory_bytes;
        self.in_flight.push(consumer.spawn(outgoing, permit));
        if let Some(setting) = self.reached_limit()
            && state.saved_requests() == 0
        {
            LimitMonitor::record(&mut self.at_limit, consumer, setting, self.builder.latency);
        }
    }

    /// Acknowledges a request that is done, or saves its progress for the retry.
    async fn task_ended(&mut self, (mut outgoing, result): TaskResult, state: &mut RetryState) {
        let consumer = self.consumer;
        // If all its items were held, it shows nothing about the backend.
        let was_sent = !outgoing.progress.is_deferred
            || outgoing.progress.pending_items() < outgoing.pending_items;
        if was_sent {
            self.builder.latency = outgoing.started.elapsed();
            self.builder.overlap = state.policy.started() - outgoing.number;
        }
        self.permits -= outgoing.progress.permits();
        self.plain_bytes -= outgoing.request.plain_bytes();
        self.memory_bytes -= outgoing.memory_bytes;
        if outgoing.progress.reached_backend {
            state.record_reached(outgoing.request.last());
        }

        let first = outgoing.request.first_position();
        state.forget(first);
        if outgoing.progress.shards.take().is_some() {
            self.sharded.retain(|(other, _)| *other != first);
        }
        let has_place = self.builder.window.end_attempt(first);
        if !has_place && (result.is_err() || outgoing.progress.is_deferred) {
            // The reader may have skipped its records.
            self.end.get_or_insert(DispatchEnd::Outdated);
        }
        if let Err(failure) = result {
            self.at_limit = None;
            let in_flight = self.in_flight.len();
            let action = consumer.handle_request_failure(state, &mut outgoing, &failure, in_flight);
            let FailureAction::Drop(reason) = action else {
                if action == FailureAction::BackOffQueue
                    || matches!(self.end, Some(DispatchEnd::Failed(_)))
                {
                    self.fail(failure);
                }
                return self.save_for_retry(outgoing, state);
            };
            consumer
                .drop_request(&outgoing.request, &mut outgoing.progress, reason)
                .boxed()
                .await;
        } else {
            if was_sent {
                consumer.report_success(state);
                consumer.update_evidence(state, &mut outgoing);
            }
            if outgoing.progress.is_deferred {
                outgoing.progress.records = outgoing.request.record_positions();
                outgoing.progress.failures = RequestFailures::default();
                outgoing.progress.is_above_burst = false;
                self.builder.window.delay_next_pass(self.builder.latency);
                return self.save_for_retry(outgoing, state);
            }
            consumer.acknowledge(&outgoing.request, &outgoing.progress);
        }

        let window = &mut self.builder.window;
        window.complete(first);
        self.has_unsaved_acks |= window.has_older(outgoing.request.last());
    }

    fn save_for_retry(&mut self, outgoing: OutgoingRequest, state: &mut RetryState) {
        let OutgoingRequest {
            request, progress, ..
        } = outgoing;
        if self
            .consumer
            .dissolve_if_above_burst(state, &request, &progress)
        {
            self.has_unsaved_acks = true;
            self.end.get_or_insert(DispatchEnd::Outdated);
            return;
        }
        if self.end.is_none() {
            self.builder.window.put_back(&request, &progress);
        }
        state.save(request.first_position(), progress);
    }

    fn save_acks(&mut self) {
        if std::mem::take(&mut self.has_unsaved_acks) {
            self.consumer.queue.save_acks();
        }
    }

    fn fail(&mut self, failure: RetryableFailure) {
        self.end = Some(match self.end.take() {
            Some(DispatchEnd::Unreadable(error)) => DispatchEnd::Unreadable(error),
            Some(DispatchEnd::Failed(earlier)) => DispatchEnd::Failed(earlier.merge(failure)),
            _ => DispatchEnd::Failed(failure),
        });
    }

    /// Waits for the requests in flight.
    async fn finish(&mut self, state: &mut RetryState) {
        while let Some(result) = self.in_flight.next().await {
            self.task_ended(result, state).await;
        }
    }
}

/// Sleeps until the deadline, or indefinitely if there is none.
pub(super) async fn sleep_until_some(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
