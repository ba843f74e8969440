//! The send loop of a consumer: starts requests as the limits and the order of samples allow, and
//! handles their results, until one fails.

use std::{pin::pin, sync::Arc, time::Duration};

use futures::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::{
    POLL_INTERVAL, QueueConsumer,
    order::InFlightOrder,
    request_builder::{ReadError, RequestBuilder},
    retry::{RetryState, RetryableFailure},
    task::{OutgoingRequest, TaskResult},
};
use crate::delivery::{order::RecordOrder, permits::RequestPermit};

/// How long requests in flight may take to finish when the consumer stops. The next consumer
/// redelivers those that do not.
const STOP_GRACE: Duration = Duration::from_secs(5);

/// A backend that responds within this time gets ordered requests one at a time, which is cheaper
/// than comparing their series.
const FAST_RESPONSE: Duration = Duration::from_millis(10);

/// Why the send loop ended.
pub(super) enum DispatchEnd {
    /// The consumer was stopped, and all requests have finished.
    Stopped,
    /// The consumer was stopped, and requests in flight were abandoned.
    Aborted,
    /// An operator paused the destination.
    Paused,
    Failed(RetryableFailure),
    Unreadable(ReadError),
}

pub(super) struct RequestDispatcher<'a> {
    consumer: &'a Arc<QueueConsumer>,
    /// The requests in flight, and their uncompressed size.
    in_flight: FuturesUnordered<BoxFuture<'static, TaskResult>>,
    in_flight_bytes: u64,
    /// Their ownership epoch. Concurrent requests park their series in any order, and peers rely on
    /// the first record of a parked queue having its lowest epoch.
    in_flight_epoch: u64,
    order: InFlightOrder,
    /// The next request, while it waits for its turn.
    ready: Option<(OutgoingRequest, RequestPermit)>,
    /// When the last request started, and whether the response before it was fast.
    last_start: Instant,
    is_fast: bool,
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
        let mut builder = match consumer.queue.reader() {
            Ok(reader) => RequestBuilder::new(reader),
            Err(error) => return DispatchEnd::Unreadable(error.into()),
        };
        let mut dispatcher = Self {
            consumer,
            in_flight: FuturesUnordered::new(),
            in_flight_bytes: 0,
            in_flight_epoch: 0,
            order: InFlightOrder::default(),
            ready: None,
            last_start: Instant::now(),
            is_fast: false,
            end: None,
        };

        let mut paused = pin!(consumer.until_paused(true));
        let mut backlog_checked: Option<Instant> = None;
        loop {
            let is_serial = dispatcher.is_serial();
            if dispatcher.end.is_none() {
                dispatcher.start_ready(is_serial);
            }
            let is_idle = dispatcher.in_flight.is_empty();
            if let Some(end) = dispatcher.end.take_if(|_| is_idle) {
                return end;
            }

            let is_sending = dispatcher.end.is_none();
            let must_wait = consumer.must_wait();
            let may_read = is_sending && !must_wait && dispatcher.has_room();
            let wake_at = [
                must_wait.then(|| Instant::now() + POLL_INTERVAL),
                (is_serial && dispatcher.ready.is_some())
                    .then(|| dispatcher.last_start + FAST_RESPONSE),
            ];
            let wake_at = wake_at.into_iter().flatten().min().filter(|_| is_sending);

            tokio::select! {
                biased;
                Some(result) = dispatcher.in_flight.next() => {
                    builder.response_time = dispatcher.last_start.elapsed();
                    dispatcher.is_fast = builder.response_time < FAST_RESPONSE;
                    dispatcher.task_ended(result, state);
                    let is_due = backlog_checked.is_none_or(|at| at.elapsed() >= POLL_INTERVAL);
                    if dispatcher.end.is_none() && is_due {
                        backlog_checked = Some(Instant::now());
                        consumer.slot.redirect_fresh_data(&consumer.ctx).await;
                    }
                }
                () = stop.cancelled() => {
                    let finished = timeout(STOP_GRACE, dispatcher.finish(state)).await;
                    return finished.map_or(DispatchEnd::Aborted, |()| DispatchEnd::Stopped);
                }
                () = &mut paused, if is_sending => dispatcher.end = Some(DispatchEnd::Paused),
                built = builder.next_request(consumer, state, is_idle), if may_read => match built {
                    Ok((request, progress, permit)) => {
                        let keys = request.keys();
                        dispatcher.ready = Some((OutgoingRequest { request, progress, keys }, permit));
                    }
                    Err(error) => dispatcher.end = Some(DispatchEnd::Unreadable(error)),
                },
                () = sleep_until_some(wake_at) => {}
            }
        }
    }

    /// Whether the next request waits for the one in flight because the backend is fast.
    fn is_serial(&self) -> bool {
        self.consumer.sender.payload_format.is_ordered()
            && self.is_fast
            && !self.in_flight.is_empty()
            && self.last_start.elapsed() < FAST_RESPONSE
    }

    /// Whether another request may be read.
    fn has_room(&self) -> bool {
        let limit = &self.consumer.sender.limit;
        limit.in_use(self.in_flight.len());
        // A request that cannot start would wait in memory. Its size is unknown until it is read.
        let expected_bytes = self.in_flight_bytes / self.in_flight.len().max(1) as u64;
        self.ready.is_none()
            && self.in_flight.len() < self.consumer.concurrency()
            && self.in_flight_bytes + expected_bytes <= self.memory_bytes_max()
    }

    /// Records that are small on disk can be a thousand times larger in memory.
    fn memory_bytes_max(&self) -> u64 {
        self.consumer.ctx.services().memory().plan().queue_requests
    }

    /// Starts the ready request, if it is its turn.
    fn start_ready(&mut self, is_serial: bool) {
        let sender = &self.consumer.sender;
        let bytes_max = self.memory_bytes_max();

        let may_start = |(outgoing, _): &mut (OutgoingRequest, RequestPermit)| {
            let bytes = self.in_flight_bytes + outgoing.request.plain_bytes();
            let must_be_alone = bytes > sender.in_flight_bytes_max().min(bytes_max)
                || self
                    .consumer
                    .order
                    .as_ref()
                    .is_some_and(RecordOrder::has_epochs)
                    && outgoing.request.first().stamp.epoch != self.in_flight_epoch;
            if is_serial || must_be_alone && !self.in_flight.is_empty() {
                return false;
            }

            let is_backlog = |position| sender.health.was_delayed(position);
            if !self.in_flight.is_empty() && self.order.is_far_ahead(&outgoing.keys, is_backlog) {
                return false;
            }
            self.order.is_free(&outgoing.keys)
        };

        let Some((outgoing, permit)) = self.ready.take_if(may_start) else {
            return;
        };
        self.last_start = Instant::now();
        self.in_flight_epoch = outgoing.request.first().stamp.epoch;
        self.in_flight_bytes += outgoing.request.plain_bytes();
        self.order
            .enter(outgoing.request.first_position(), &outgoing.keys);
        self.in_flight.push(self.consumer.spawn(outgoing, permit));
    }

    /// Acknowledges a request that is done, or saves its progress for the retry.
    fn task_ended(&mut self, (outgoing, result): TaskResult, state: &mut RetryState) {
        let OutgoingRequest {
            request,
            progress,
            keys,
        } = outgoing;
        self.in_flight_bytes -= request.plain_bytes();
        self.order.leave(&keys);
        if progress.reached_backend {
            state.record_reached(request.last());
        }

        match result {
            Ok(()) => {
                self.consumer.report_success(state);
                state.forget(request.first_position());
                self.consumer.acknowledge(&request, &progress);
            }
            Err(failure) => {
                state.save(request.first_position(), progress);
                self.fail(failure);
            }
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
            self.task_ended(result, state);
        }
    }
}

/// Sleeps until the deadline, or indefinitely if there is none.
async fn sleep_until_some(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
