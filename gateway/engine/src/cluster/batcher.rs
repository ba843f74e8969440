//! Batches peer requests. While the maximum number of calls is in flight, new requests queue up and
//! then share the next call.
//!
//! An idle node adds no delay, and the cost per request falls as the load rises.

use std::collections::VecDeque;

/// Concurrent calls per member, component and signal. The second is transmitted while the owner
/// fsyncs the first.
const CALLS_MAX: usize = 2;

/// Maximum requests per call. Beyond a few dozen there is no measurable gain.
const REQUESTS_MAX: usize = 64;

/// Maximum size of a call with several requests: what the owner can read without flow control
/// pauses.
const BYTES_MAX: usize = 4 << 20;

/// A request that can be batched.
pub(super) trait Batchable {
    fn bytes(&self) -> usize;

    /// Whether the caller has stopped waiting for the response.
    fn is_cancelled(&self) -> bool;
}

/// The queued requests and the number of calls in flight.
#[derive(Debug)]
pub(super) struct RequestBatcher<T> {
    calls: usize,
    waiting: VecDeque<T>,
}

impl<T> Default for RequestBatcher<T> {
    fn default() -> Self {
        Self {
            calls: 0,
            waiting: VecDeque::new(),
        }
    }
}

impl<T: Batchable> RequestBatcher<T> {
    /// Queues a request. Returns a batch if a new call can start now.
    pub(super) fn add(&mut self, item: T) -> Option<Vec<T>> {
        self.waiting.push_back(item);
        if self.calls == CALLS_MAX {
            return None;
        }
        self.calls += 1;
        self.next()
    }

    /// Ends a call, and returns the next batch if any requests are queued.
    pub(super) fn next(&mut self) -> Option<Vec<T>> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < REQUESTS_MAX
            && let Some(item) = self.waiting.pop_front()
        {
            if item.is_cancelled() {
                continue;
            }
            bytes += item.bytes();
            if !batch.is_empty() && bytes > BYTES_MAX {
                self.waiting.push_front(item);
                break;
            }
            batch.push(item);
        }
        if batch.is_empty() {
            self.calls -= 1;
            return None;
        }
        Some(batch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The size, or `None` if cancelled.
    #[derive(Debug, PartialEq)]
    struct BatchedItem(Option<usize>);

    impl Batchable for BatchedItem {
        fn bytes(&self) -> usize {
            self.0.unwrap_or_default()
        }

        fn is_cancelled(&self) -> bool {
            self.0.is_none()
        }
    }

    fn sizes(batch: Option<Vec<BatchedItem>>) -> Vec<usize> {
        batch
            .into_iter()
            .flatten()
            .filter_map(|item| item.0)
            .collect()
    }

    #[test]
    fn requests_queue_only_at_the_call_limit() {
        let mut batcher = RequestBatcher::default();
        for size in 0..CALLS_MAX {
            assert_eq!(sizes(batcher.add(BatchedItem(Some(size)))), [size]);
        }
        for size in 10..13 {
            assert_eq!(batcher.add(BatchedItem(Some(size))), None);
        }
        assert_eq!(sizes(batcher.next()), [10, 11, 12]);
        for _ in 0..CALLS_MAX {
            assert_eq!(batcher.next(), None);
        }
        assert_eq!(sizes(batcher.add(BatchedItem(Some(1)))), [1]);
    }

    #[test]
    fn batch_is_bounded_and_skips_cancelled_requests() {
        let mut batcher = RequestBatcher::default();
        let busy = |batcher: &mut RequestBatcher<BatchedItem>| {
            while batcher.calls < CALLS_MAX {
                assert!(batcher.add(BatchedItem(Some(1))).is_some());
            }
        };
        busy(&mut batcher);
        for size in [
            Some(BYTES_MAX - 1),
            None,
            Some(1),
            Some(1),
            Some(2 * BYTES_MAX),
        ] {
            assert_eq!(batcher.add(BatchedItem(size)), None);
        }
        assert_eq!(sizes(batcher.next()), [BYTES_MAX - 1, 1]);
        assert_eq!(sizes(batcher.next()), [1]);
        assert_eq!(
            sizes(batcher.next()),
            [2 * BYTES_MAX],
            "an oversized request is sent alone"
        );
        for _ in 0..=REQUESTS_MAX {
            assert_eq!(batcher.add(BatchedItem(Some(1))), None);
        }
        assert_eq!(sizes(batcher.next()).len(), REQUESTS_MAX);
        assert_eq!(sizes(batcher.next()).len(), 1);
    }
}
