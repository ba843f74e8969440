//! Batches peer requests, so that concurrent requests share one call and one fsync on the owner.
//!
//! Requests queue up while the maximum number of calls is in flight. A call also lingers for as many
//! requests as were pending when the previous call ended, because their clients are likely to send
//! again. Requests that never overlap are not delayed.

use std::{collections::VecDeque, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};

/// Concurrent calls per member, component, signal and tenant. The second is transmitted while the
/// owner fsyncs the first.
const CALLS_MAX: usize = 2;

/// Maximum requests per call. Beyond a few dozen there is no measurable gain.
const REQUESTS_MAX: usize = 64;

/// Maximum size of a call with several requests: what the owner can read without flow control
/// pauses.
const BYTES_MAX: usize = 4 << 20;

/// How long a request may wait for others. Its client waits too.
const LINGER: Duration = Duration::from_millis(2);

/// A call of this size does not linger, because its bytes cost more than the call and the fsync.
const LINGER_BYTES_MAX: usize = 512 << 10;

/// A request that can be batched.
pub(super) trait Batchable {
    fn bytes(&self) -> usize;

    /// Whether the caller has stopped waiting for the response.
    fn is_cancelled(&self) -> bool;
}

/// Groups requests into calls.
#[derive(Debug)]
pub(super) struct RequestBatcher<T> {
    state: Mutex<BatcherState<T>>,
    /// Wakes the call that lingers.
    filled: Notify,
}

#[derive(Debug)]
struct BatcherState<T> {
    /// The requests that are in no call yet, each with the time until which it may linger.
    queued: VecDeque<(T, Instant)>,
    calls: usize,
    /// Whether one of the calls has no batch yet.
    is_filling: bool,
    requests_in_flight: usize,
    /// The number of requests for which a call lingers.
    expected: usize,
}

impl<T> Default for RequestBatcher<T> {
    fn default() -> Self {
        Self {
            state: Mutex::new(BatcherState {
                queued: VecDeque::new(),
                calls: 0,
                is_filling: false,
                requests_in_flight: 0,
                expected: 0,
            }),
            filled: Notify::new(),
        }
    }
}

impl<T: Batchable> RequestBatcher<T> {
    /// Queues a request. Returns whether the caller must start a call with [`Self::next_batch`].
    #[must_use]
    pub(super) fn add(&self, request: T) -> bool {
        let mut state = self.state();
        state.queued.push_back((request, Instant::now() + LINGER));
        self.advance(&mut state)
    }

    /// Returns the requests of a call. The batch is empty if all of them were cancelled.
    pub(super) async fn next_batch(&self) -> Vec<T> {
        loop {
            let deadline = self.state().linger_deadline();
            let Some(deadline) = deadline else {
                return self.state().take_batch();
            };
            let _ = timeout_at(deadline, self.filled.notified()).await;
        }
    }

    /// Ends a call with this many requests. Returns whether the caller must start another.
    #[must_use]
    pub(super) fn end_call(&self, requests: usize) -> bool {
        let mut state = self.state();
        state.expected = REQUESTS_MAX.min(state.requests_in_flight + state.queued.len());
        state.requests_in_flight -= requests;
        state.calls -= 1;
        self.advance(&mut state)
    }

    /// Wakes the call that lingers if its batch is ready, or returns whether a new call starts.
    fn advance(&self, state: &mut BatcherState<T>) -> bool {
        if state.is_filling {
            if state.linger_deadline().is_none() {
                self.filled.notify_one();
            }
            return false;
        }
        state.is_filling = state.calls < CALLS_MAX && !state.queued.is_empty();
        state.calls += usize::from(state.is_filling);
        state.is_filling
    }

    fn state(&self) -> MutexGuard<'_, BatcherState<T>> {
        self.state.lock()
    }
}

impl<T: Batchable> BatcherState<T> {
    /// The time until which to wait for more requests, or `None` if the batch is ready.
    fn linger_deadline(&self) -> Option<Instant> {
        let (_, deadline) = self.queued.front()?;
        let sizes = self.queued.iter().map(|(request, _)| request.bytes());
        let lingers = self.queued.len() < self.expected
            && sizes.sum::<usize>() < LINGER_BYTES_MAX
            && Instant::now() < *deadline;
        lingers.then_some(*deadline)
    }

    fn take_batch(&mut self) -> Vec<T> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < REQUESTS_MAX
            && let Some((request, deadline)) = self.queued.pop_front()
        {
            if request.is_cancelled() {
                continue;
            }
            bytes += request.bytes();
            if !batch.is_empty() && bytes > BYTES_MAX {
                self.queued.push_front((request, deadline));
                break;
            }
            batch.push(request);
        }
        self.is_filling = false;
        self.requests_in_flight += batch.len();
        batch
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt;

    use super::*;

    /// The size, where 0 means cancelled.
    impl Batchable for usize {
        fn bytes(&self) -> usize {
            *self
        }

        fn is_cancelled(&self) -> bool {
            *self == 0
        }
    }

    fn ready_batch(batcher: &RequestBatcher<usize>) -> Vec<usize> {
        batcher.next_batch().now_or_never().unwrap()
    }

    /// An idle batcher whose last call had three requests.
    fn after_three_concurrent_requests() -> RequestBatcher<usize> {
        let batcher = RequestBatcher::default();
        assert_eq!(
            [1, 2, 3].map(|size| batcher.add(size)),
            [true, false, false]
        );
        assert_eq!(ready_batch(&batcher), [1, 2, 3]);
        assert!(!batcher.end_call(3));
        batcher
    }

    #[tokio::test(start_paused = true)]
    async fn call_lingers_until_the_clients_have_sent_again() {
        let batcher = after_three_concurrent_requests();
        assert!(batcher.add(4));
        let mut batch = pin!(batcher.next_batch());
        for size in [5, 6] {
            assert_eq!(batch.as_mut().now_or_never(), None);
            assert!(!batcher.add(size));
        }
        assert_eq!(batch.now_or_never().unwrap(), [4, 5, 6]);
        assert!(batcher.add(LINGER_BYTES_MAX));
        assert_eq!(ready_batch(&batcher), [LINGER_BYTES_MAX]);
    }

    #[tokio::test(start_paused = true)]
    async fn remaining_client_is_delayed_only_once() {
        let batcher = after_three_concurrent_requests();
        let start = Instant::now();
        for size in 1..10 {
            assert!(batcher.add(size));
            assert_eq!(batcher.next_batch().await, [size]);
            assert!(!batcher.end_call(1));
        }
        assert!((LINGER..2 * LINGER).contains(&start.elapsed()));
    }

    #[tokio::test(start_paused = true)]
    async fn calls_are_bounded_and_skip_cancelled_requests() {
        let batcher = RequestBatcher::<usize>::default();
        for _ in 0..CALLS_MAX {
            assert!(batcher.add(1));
            assert_eq!(ready_batch(&batcher), [1]);
        }
        let sizes = [BYTES_MAX - 1, 0, 1, 1, 2 * BYTES_MAX].into_iter();
        for size in sizes.chain([1; REQUESTS_MAX]).chain([0]) {
            assert!(!batcher.add(size));
        }
        let mut requests = 1;
        for expected in [
            vec![BYTES_MAX - 1, 1],
            vec![1],
            vec![2 * BYTES_MAX],
            vec![1; REQUESTS_MAX],
            vec![],
        ] {
            assert!(batcher.end_call(requests));
            assert_eq!(batcher.next_batch().await, expected);
            requests = expected.len();
        }
        assert!(!batcher.end_call(requests));
    }
}
