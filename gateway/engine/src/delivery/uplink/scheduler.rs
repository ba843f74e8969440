//! Starts the requests of all queues of a destination by priority, within the link's window and the
//! bandwidth limit. Requests wait here because they cannot be reordered in a socket's buffer.

use std::{collections::BTreeMap, num::NonZeroU64, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep_until},
};

use super::estimate::LinkEstimate;

/// One in this many turns goes to the request that has waited longest, so that no queue starves.
const FAIR_TURN: u64 = 8;

/// Requests that may be in flight whatever their size, so that the link is busy during a response.
const IN_FLIGHT_MIN: usize = 2;

/// Unused bandwidth is saved for this long, which compensates for late timers.
const BURST: Duration = Duration::from_millis(100);

/// A request's rank, where lower goes first, and its number in the order of arrival.
type Ticket = (usize, u64);

#[derive(Debug)]
pub(super) struct LinkScheduler {
    bytes_per_second: Option<NonZeroU64>,
    state: Mutex<SchedulerState>,
}

#[derive(Debug, Default)]
struct SchedulerState {
    estimate: LinkEstimate,
    arrivals: u64,
    turns: u64,
    waiting: BTreeMap<Ticket, Arc<Notify>>,
    /// The time of the last progress of each request in flight, by turn.
    in_flight: BTreeMap<u64, Instant>,
    in_flight_bytes: u64,
    delivered_bytes: u64,
    /// When the bandwidth limit allows the next request.
    paced_until: Option<Instant>,
}

/// Removes a request from the waiting ones when it starts or is cancelled.
struct WaitGuard<'a>(&'a LinkScheduler, Ticket);

/// A request's share of the window, until it is dropped.
pub(super) struct LinkTurn<'a> {
    scheduler: &'a LinkScheduler,
    number: u64,
    bytes: u64,
    delivered_before: u64,
    was_full: bool,
    start: Instant,
}

impl SchedulerState {
    /// The waiting request that starts next, if the window has space.
    fn next_waiter(&self) -> Option<(&Ticket, &Arc<Notify>)> {
        if self.in_flight.len() >= IN_FLIGHT_MIN
            && self.in_flight_bytes as f64 >= self.estimate.window
        {
            None
        } else if (self.turns + 1).is_multiple_of(FAIR_TURN) {
            self.waiting.iter().min_by_key(|(ticket, _)| ticket.1)
        } else {
            self.waiting.first_key_value()
        }
    }

    fn wake_next(&self) {
        if let Some((_, waiter)) = self.next_waiter() {
            waiter.notify_one();
        }
    }
}

impl LinkScheduler {
    pub(super) fn new(bytes_per_second: Option<NonZeroU64>) -> Self {
        Self {
            bytes_per_second,
            state: Mutex::default(),
        }
    }

    /// The estimate, with a window of at most one second of the bandwidth limit.
    pub(super) fn estimate(&self) -> LinkEstimate {
        let mut estimate = self.state.lock().estimate;
        if let Some(limit) = self.bytes_per_second {
            estimate.window = estimate.window.min(limit.get() as f64);
            estimate.capacity = estimate.capacity.min(limit.get() as f64);
        }
        estimate
    }

    /// Waits until a request of this rank and compressed size may start. Cancel safe.
    pub(super) async fn wait_for_turn(&self, rank: usize, bytes: u64) -> LinkTurn<'_> {
        let waiter = Arc::new(Notify::new());
        let guard = {
            let mut state = self.state.lock();
            state.arrivals += 1;
            let ticket = (rank, state.arrivals);
            state.waiting.insert(ticket, waiter.clone());
            WaitGuard(self, ticket)
        };
        loop {
            let paced_until = {
                let mut state = self.state.lock();
                let is_next = state
                    .next_waiter()
                    .is_some_and(|(ticket, _)| *ticket == guard.1);
                if is_next
                    && state
                        .paced_until
                        .is_none_or(|until| until <= Instant::now())
                {
                    return self.start_locked(&mut state, bytes);
                }
                state.paced_until.filter(|_| is_next)
            };
            match paced_until {
                Some(until) => sleep_until(until).await,
                None => waiter.notified().await,
            }
        }
    }

    /// Starts a request without waiting.
    pub(super) fn start(&self, bytes: u64) -> LinkTurn<'_> {
        self.start_locked(&mut self.state.lock(), bytes)
    }

    fn start_locked(&self, state: &mut SchedulerState, bytes: u64) -> LinkTurn<'_> {
        let now = Instant::now();
        if let Some(limit) = self.bytes_per_second {
            let from = state.paced_until.filter(|until| *until + BURST >= now);
            let duration = Duration::from_secs_f64(bytes as f64 / limit.get() as f64);
            state.paced_until = Some(from.unwrap_or(now) + duration);
        }
        state.turns += 1;
        state.in_flight.insert(state.turns, now);
        state.in_flight_bytes += bytes;
        LinkTurn {
            scheduler: self,
            number: state.turns,
            bytes,
            delivered_before: state.delivered_bytes,
            was_full: state.in_flight_bytes as f64 >= state.estimate.window / 2.0,
            start: now,
        }
    }
}

impl LinkTurn<'_> {
    /// When the request started, or when one that was ahead of it on the link last completed.
    pub(super) fn last_progress(&self) -> Instant {
        let state = self.scheduler.state.lock();
        state
            .in_flight
            .get(&self.number)
            .copied()
            .unwrap_or(self.start)
    }

    /// Records that the receiver processed the request.
    pub(super) fn completed(self, plain_bytes: u64) {
        let mut state = self.scheduler.state.lock();
        let now = Instant::now();
        state.delivered_bytes += self.bytes;
        let delivered = state.delivered_bytes - self.delivered_before;
        state.estimate.record_sizes(plain_bytes, self.bytes);
        state
            .estimate
            .record_response(delivered, now - self.start, self.was_full);
        for (_, progress) in state.in_flight.range_mut(self.number..) {
            *progress = now;
        }
    }

    pub(super) fn timed_out(self) {
        self.scheduler.state.lock().estimate.record_timeout();
    }
}

impl Drop for LinkTurn<'_> {
    fn drop(&mut self) {
        let mut state = self.scheduler.state.lock();
        state.in_flight.remove(&self.number);
        state.in_flight_bytes -= self.bytes;
        state.wake_next();
    }
}

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.waiting.remove(&self.1);
        state.wake_next();
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, future::join_all};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn requests_are_paced_by_priority_without_starvation() {
        let scheduler = &LinkScheduler::new(NonZeroU64::new(1000));
        let start = Instant::now();
        let requests = [1, 1, 1, 0, 0, 0, 0, 0, 0, 0].map(|rank| async move {
            drop(scheduler.wait_for_turn(rank, 1000).await);
            start.elapsed().as_secs()
        });
        assert_eq!(join_all(requests).await, [0, 7, 9, 1, 2, 3, 4, 5, 6, 8]);
    }

    #[tokio::test(start_paused = true)]
    async fn full_window_blocks_and_a_cancelled_request_does_not() {
        let scheduler = LinkScheduler::new(None);
        let first = scheduler.start(1 << 20);
        let _second = scheduler.start(1 << 20);
        assert!(scheduler.wait_for_turn(0, 1).now_or_never().is_none());
        drop(first);
        assert!(scheduler.wait_for_turn(1, 1).now_or_never().is_some());
    }
}
