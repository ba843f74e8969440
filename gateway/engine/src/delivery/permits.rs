//! Limits the requests in flight to a destination without letting one queue block the others.

use std::sync::{Arc, Once};

use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

/// Queues that can each have one request in flight while slow ones hold all shared permits. It
/// bounds the memory of request bodies when thousands of tenants retry at once.
const RESERVED_PERMITS: usize = 64;

/// A request that must be decompressed to more than this size needs an additional permit. Its records
/// can be tiny, so nothing else limits how many are queued.
const LARGE_REQUEST_BYTES: u64 = 4 << 20;

/// The number of those permits. One queue may hold half of them.
const LARGE_PERMITS: usize = 4;

/// The permits of one destination.
#[derive(Debug)]
pub(crate) struct DestinationPermits {
    shared: Arc<Semaphore>,
    reserved: Arc<Semaphore>,
    large: Semaphore,
    extended: Once,
}

/// One queue's access to the permits of its destination.
#[derive(Clone, Debug)]
pub(crate) struct QueuePermits {
    destination: Arc<DestinationPermits>,
    /// Free while the queue has no first request in flight.
    first: Arc<Semaphore>,
    large: Arc<Semaphore>,
}

/// Allows one request until it is dropped.
#[derive(Debug)]
pub(crate) struct RequestPermit {
    _destination: Option<OwnedSemaphorePermit>,
    _first: Option<OwnedSemaphorePermit>,
}

impl DestinationPermits {
    /// Permits for `requests` concurrent requests, which all queues share.
    pub(crate) fn new(requests: usize) -> Arc<Self> {
        Arc::new(Self {
            shared: Arc::new(Semaphore::new(requests.max(1))),
            reserved: Arc::new(Semaphore::new(RESERVED_PERMITS)),
            large: Semaphore::new(LARGE_PERMITS),
            extended: Once::new(),
        })
    }

    pub(crate) fn for_queue(self: &Arc<Self>) -> QueuePermits {
        QueuePermits {
            destination: self.clone(),
            first: Arc::new(Semaphore::new(1)),
            large: Arc::new(Semaphore::new(LARGE_PERMITS / 2)),
        }
    }
}

impl QueuePermits {
    /// Adds shared permits to the destination, unless a queue has already done so.
    pub(crate) fn extend_once(&self, permits: usize) {
        let destination = &self.destination;
        destination
            .extended
            .call_once(|| destination.shared.add_permits(permits));
    }

    /// Waits until a request may be decompressed to `bytes`.
    pub(crate) async fn acquire_decompressed(
        &self,
        bytes: u64,
    ) -> Option<[SemaphorePermit<'_>; 2]> {
        if bytes <= LARGE_REQUEST_BYTES {
            return None;
        }
        let own = self.large.acquire().await.ok()?;
        Some([own, self.destination.large.acquire().await.ok()?])
    }

    /// Waits for a shared permit, or for a reserved one if the queue holds none. Each queue has one
    /// waiter and the semaphores are FIFO, so queues take turns.
    pub(crate) async fn acquire(&self) -> RequestPermit {
        let DestinationPermits {
            shared, reserved, ..
        } = &*self.destination;
        let mut first = self.first.clone().try_acquire_owned().ok();
        let reserve = async {
            if first.is_none() {
                first = self.first.clone().acquire_owned().await.ok();
            }
            reserved.clone().acquire_owned().await
        };
        // None of the semaphores is ever closed.
        let permit = tokio::select! {
            biased;
            permit = shared.clone().acquire_owned() => permit.ok(),
            permit = reserve => permit.ok(),
        };
        RequestPermit {
            _destination: permit,
            _first: first,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn acquire_all(queue: &QueuePermits) -> Vec<RequestPermit> {
        std::iter::from_fn(|| queue.acquire().now_or_never()).collect()
    }

    #[test]
    fn each_queue_gets_one_permit_while_a_slow_queue_holds_the_shared_ones() {
        let destination = DestinationPermits::new(10);
        let (slow, quiet) = (destination.for_queue(), destination.for_queue());
        let held = acquire_all(&slow);
        assert_eq!((held.len(), acquire_all(&quiet).len()), (10, 1));
        drop(held);
        assert_eq!(acquire_all(&quiet).len(), 10);
    }

    #[test]
    fn requests_in_flight_are_bounded_for_any_number_of_queues() {
        let destination = DestinationPermits::new(10);
        let queues = (0..1000).map(|_| destination.for_queue());
        let held: Vec<_> = queues.flat_map(|queue| acquire_all(&queue)).collect();
        assert_eq!(held.len(), 10 + RESERVED_PERMITS);
    }
}
