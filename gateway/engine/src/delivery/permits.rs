//! Limits the requests in flight to a destination without letting one queue block the others.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Once,
        atomic::{AtomicU64, Ordering},
    },
};

use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit, oneshot};

use super::consumer::pacing::extension::REQUESTS_MAX;
use crate::batch::MemoryPlan;

/// Queues that can each have one request in flight while slow ones hold all shared permits. It
/// bounds the memory of request bodies when thousands of tenants retry at once.
const RESERVED_PERMITS: usize = 64;

/// A small memory budget allows one of them per MiB, but at least this many.
const RESERVED_PERMITS_MIN: usize = 16;

/// Requests are merged up to this size, however many queues are sending.
const MERGE_BYTES_MIN: u64 = 64 << 10;

/// Further reserved permits for each priority on an uplink. Without them, the log backlogs of many
/// tenants would hold all permits, and metrics would not reach the uplink's scheduler.
const RANK_PERMITS: usize = 4;

/// A request above this size also waits for memory. The number of permits bounds the smaller ones.
const LARGE_REQUEST_BYTES: u64 = 1 << 20;

/// The requests of extended windows. The other kinds of permits add up to less than the difference.
const EXTENSION_PERMITS: usize = REQUESTS_MAX - 128;

/// Each of them may need a connection. One destination gets this fraction (1/n) of the open-file limit.
const OPEN_FILES_PART: u64 = 8;

/// The memory of a connection's buffers, and of its request apart from the body.
const CONNECTION_BYTES: u64 = 32 << 10;

/// The permits of one destination.
#[derive(Debug)]
pub(crate) struct DestinationPermits {
    shared: Arc<Semaphore>,
    reserved: Arc<Semaphore>,
    reserved_count: usize,
    /// The memory for requests that wait for their queue's first permit, in KiB.
    waiting: Semaphore,
    by_rank: RankPermits,
    /// The memory for large requests in KiB, and the most that one queue may hold.
    large: Arc<Semaphore>,
    large_charge_max: u32,
    large_by_rank: RankPermits,
    extension: ExtensionPermits,
    scan: Semaphore,
    extended: Once,
    /// The memory of the requests that its queues have read ahead, and its limit.
    window_bytes: AtomicU64,
    window_bytes_max: u64,
}

/// One queue's part of the memory for reading ahead, until it is dropped.
#[derive(Debug)]
pub(crate) struct WindowMemory {
    destination: Arc<DestinationPermits>,
    bytes: u64,
}

impl WindowMemory {
    /// Changes the charge, and returns whether it may grow. A queue uses at most as much as stays
    /// free for the others.
    pub(crate) fn resize(&mut self, bytes: u64) -> bool {
        let total = &self.destination.window_bytes;
        if bytes != self.bytes {
            total.fetch_add(bytes.wrapping_sub(self.bytes), Ordering::Relaxed);
            self.bytes = bytes;
        }
        total.load(Ordering::Relaxed) + bytes < self.destination.window_bytes_max
    }
}

impl Drop for WindowMemory {
    fn drop(&mut self) {
        self.resize(0);
    }
}

/// The memory for the requests of [extended windows](super::consumer::pacing::extension), in KiB. A
/// minimum charge also limits their number.
#[derive(Debug)]
struct ExtensionPermits {
    memory: Arc<Semaphore>,
    capacity: u32,
    charge_min: u32,
}

impl ExtensionPermits {
    fn new(bytes: u64, open_files_max: u64) -> Self {
        let capacity = to_kibibytes(bytes).max(1);
        let requests = (open_files_max / OPEN_FILES_PART).clamp(1, EXTENSION_PERMITS as u64);
        Self {
            memory: Arc::new(Semaphore::new(capacity as usize)),
            capacity,
            charge_min: capacity.div_ceil(requests as u32),
        }
    }

    fn charge(&self, bytes: u64) -> u32 {
        to_kibibytes(bytes + CONNECTION_BYTES).max(self.charge_min)
    }
}

/// The same number of permits for each priority on an uplink.
#[derive(Debug)]
struct RankPermits {
    count: usize,
    semaphores: Mutex<BTreeMap<usize, Arc<Semaphore>>>,
}

impl RankPermits {
    fn new(count: usize) -> Self {
        Self {
            count,
            semaphores: Mutex::default(),
        }
    }

    async fn acquire(&self, rank: Option<usize>) -> Option<OwnedSemaphorePermit> {
        let rank = rank?;
        let permits = self
            .semaphores
            .lock()
            .entry(rank)
            .or_insert_with(|| Arc::new(Semaphore::new(self.count)))
            .clone();
        permits.acquire_owned().await.ok()
    }
}

/// One queue's access to the permits of its destination.
#[derive(Clone, Debug)]
pub(crate) struct QueuePermits {
    destination: Arc<DestinationPermits>,
    /// Free while the queue has no first request in flight.
    first: Arc<Semaphore>,
    large: Arc<Semaphore>,
    next_request: Arc<NextRequest>,
}

/// Passes a permit to a queue's waiting request, with the number of requests left in the turn.
type NextRequest = Mutex<Option<oneshot::Sender<(OwnedSemaphorePermit, u32)>>>;

/// Allows one request until it is dropped.
#[derive(Debug)]
pub(crate) struct RequestPermit {
    destination: Option<OwnedSemaphorePermit>,
    _first: Option<OwnedSemaphorePermit>,
    /// Further shared permits, for parts of the request that are sent concurrently.
    shards: Vec<OwnedSemaphorePermit>,
    _memory: Option<[OwnedSemaphorePermit; 2]>,
    /// The number of further requests that may reuse the permit, and the way to reach them.
    rest_of_turn: Option<(u32, Arc<NextRequest>)>,
}

impl RequestPermit {
    /// Removes the permits that [`QueuePermits::try_extend`] has added.
    pub(crate) fn take_shards(&mut self) -> Vec<OwnedSemaphorePermit> {
        std::mem::take(&mut self.shards)
    }
}

impl Drop for RequestPermit {
    fn drop(&mut self) {
        if let Some((left, next)) = &self.rest_of_turn
            && let Some(next) = next.lock().take()
            && let Some(permit) = self.destination.take()
        {
            // If no request is waiting, this returns the permit to the destination.
            drop(next.send((permit, *left)));
        }
    }
}

impl DestinationPermits {
    /// Permits for `requests` concurrent requests, which all queues share.
    pub(crate) fn new(requests: usize, plan: &MemoryPlan) -> Arc<Self> {
        let reserved_count =
            ((plan.budget >> 20) as usize).clamp(RESERVED_PERMITS_MIN, RESERVED_PERMITS);
        let large_kibibytes = to_kibibytes(plan.large_requests);
        Arc::new(Self {
            shared: Arc::new(Semaphore::new(requests.max(1))),
            reserved: Arc::new(Semaphore::new(reserved_count)),
            reserved_count,
            waiting: Semaphore::new((plan.waiting_requests / 1024) as usize),
            by_rank: RankPermits::new(RANK_PERMITS),
            extension: ExtensionPermits::new(
                plan.profile_requests,
                getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX),
            ),
            scan: Semaphore::new(1),
            large: Arc::new(Semaphore::new(large_kibibytes as usize)),
            // A request of any size gets its turn, and leaves memory for other queues if it hangs.
            large_charge_max: large_kibibytes / 2,
            large_by_rank: RankPermits::new(1),
            extended: Once::new(),
            window_bytes: AtomicU64::new(0),
            window_bytes_max: plan.queue_requests,
        })
    }

    pub(crate) fn for_queue(self: &Arc<Self>) -> QueuePermits {
        QueuePermits {
            destination: self.clone(),
            first: Arc::new(Semaphore::new(1)),
            large: Arc::new(Semaphore::new(self.large_charge_max as usize)),
            next_request: Arc::default(),
        }
    }
}

impl QueuePermits {
    pub(crate) fn window_memory(&self) -> WindowMemory {
        WindowMemory {
            destination: self.destination.clone(),
            bytes: 0,
        }
    }

    /// Adds up to `count` free shared permits to a request's, and returns their number.
    pub(crate) fn try_extend(&self, permit: &mut RequestPermit, count: usize) -> usize {
        let acquire = || self.destination.shared.clone().try_acquire_owned().ok();
        permit
            .shards
            .extend(std::iter::from_fn(acquire).take(count));
        permit.shards.len()
    }

    /// Whether the destination has all the requests in flight that its settings allow.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.destination.shared.available_permits() == 0
    }

    /// Whether extended windows have no room for a request of this size.
    pub(crate) fn is_extension_exhausted(&self, bytes: u64) -> bool {
        let extension = &self.destination.extension;
        extension.memory.available_permits() < extension.charge(bytes) as usize
    }

    /// Adds shared permits to the destination, unless a queue has already done so.
    pub(crate) fn extend_once(&self, permits: usize) {
        let destination = &self.destination;
        destination
            .extended
            .call_once(|| destination.shared.add_permits(permits));
    }

    /// The size up to which a request may be merged, so that the backlogs of many tenants together
    /// take about `shared_bytes`. The dispatcher limits a single queue.
    pub(crate) fn merge_bytes(&self, shared_bytes: u64) -> u64 {
        let destination = &self.destination;
        let share = match destination.reserved_count - destination.reserved.available_permits() {
            0 | 1 => u64::MAX,
            queues => (shared_bytes / queues as u64).max(MERGE_BYTES_MIN),
        };
        // A larger request would have to wait for the memory that slow queues hold.
        let free = destination.large.available_permits() as u64 * 1024;
        share.min(free.max(LARGE_REQUEST_BYTES))
    }

    /// Allows a request of this size to stay in memory while it waits for a permit.
    pub(crate) fn try_reserve_waiting(&self, bytes: u64) -> Option<SemaphorePermit<'_>> {
        let kibibytes = to_kibibytes(bytes);
        self.destination.waiting.try_acquire_many(kibibytes).ok()
    }

    async fn acquire_memory(
        &self,
        bytes: u64,
        rank: Option<usize>,
    ) -> Option<[OwnedSemaphorePermit; 2]> {
        if bytes <= LARGE_REQUEST_BYTES {
            return None;
        }
        let destination = &self.destination;
        let charge = to_kibibytes(bytes).min(destination.large_charge_max);
        let own = self.large.clone().acquire_many_owned(charge).await.ok()?;
        let shared = tokio::select! {
            biased;
            permit = destination.large.clone().acquire_many_owned(charge) => permit.ok()?,
            Some(permit) = destination.large_by_rank.acquire(rank) => permit,
        };
        Some([own, shared])
    }

    /// Waits until no other queue of the destination holds records to choose a probe from.
    pub(crate) async fn acquire_scan(&self) -> Option<SemaphorePermit<'_>> {
        self.destination.scan.acquire().await.ok()
    }

    /// Waits for `bytes` of memory, and then for a shared permit, or for a reserved one if the queue
    /// holds none. Each queue has one waiter and the semaphores are FIFO, so queues take turns.
    pub(crate) async fn acquire(&self, bytes: u64) -> RequestPermit {
        self.acquire_weighted(bytes, 1, None).await
    }

    /// Waits for a permit beyond the configured concurrency. A request that exceeds their memory never
    /// gets one.
    pub(crate) async fn acquire_extension(&self, bytes: u64) -> RequestPermit {
        let extension = &self.destination.extension;
        let charge = extension.charge(bytes);
        if charge > extension.capacity {
            return std::future::pending().await;
        }
        RequestPermit {
            destination: extension
                .memory
                .clone()
                .acquire_many_owned(charge)
                .await
                .ok(),
            _first: None,
            shards: Vec::new(),
            _memory: None,
            rest_of_turn: None,
        }
    }

    /// Like [`QueuePermits::acquire`], but a turn lasts for up to `weight` consecutive requests.
    /// `rank` is the queue's priority, if an uplink schedules its requests.
    pub(crate) async fn acquire_weighted(
        &self,
        bytes: u64,
        weight: u32,
        rank: Option<usize>,
    ) -> RequestPermit {
        let memory = self.acquire_memory(bytes, rank).await;
        let DestinationPermits {
            shared, reserved, ..
        } = &*self.destination;
        let mut first = self.first.clone().try_acquire_owned().ok();
        let reserve = async {
            if first.is_none() {
                first = self.first.clone().acquire_owned().await.ok();
            }
            tokio::select! {
                biased;
                permit = reserved.clone().acquire_owned() => permit,
                Some(permit) = self.destination.by_rank.acquire(rank) => Ok(permit),
            }
        };

        let reused = async {
            let (sender, receiver) = oneshot::channel();
            *self.next_request.lock() = Some(sender);
            receiver.await
        };

        // None of the semaphores is ever closed.
        let (permit, requests) = tokio::select! {
            biased;
            Ok((permit, left)) = reused, if weight > 1 => (Some(permit), left),
            permit = shared.clone().acquire_owned() => (permit.ok(), weight),
            permit = reserve => (permit.ok(), 1),
        };
        RequestPermit {
            destination: permit,
            _first: first,
            shards: Vec::new(),
            _memory: memory,
            rest_of_turn: (requests > 1).then(|| (requests - 1, self.next_request.clone())),
        }
    }
}

fn to_kibibytes(bytes: u64) -> u32 {
    u32::try_from(bytes / 1024).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn plan(budget: u64) -> MemoryPlan {
        MemoryPlan::new(u64::MAX, Some(budget))
    }

    fn acquire_all(queue: &QueuePermits) -> Vec<RequestPermit> {
        std::iter::from_fn(|| queue.acquire(0).now_or_never()).collect()
    }

    #[test]
    fn each_queue_gets_one_permit_while_a_slow_queue_holds_the_shared_ones() {
        let destination = DestinationPermits::new(10, &plan(256 << 20));
        let slow = destination.for_queue();
        let quiet = destination.for_queue();
        let held = acquire_all(&slow);
        assert_eq!((held.len(), acquire_all(&quiet).len()), (10, 1));
        drop(held);
        assert_eq!(acquire_all(&quiet).len(), 10);
    }

    #[test]
    fn requests_in_flight_are_bounded_for_any_number_of_queues() {
        let destination = DestinationPermits::new(10, &plan(256 << 20));
        let queues = (0..1000).map(|_| destination.for_queue());
        let held: Vec<_> = queues.flat_map(|queue| acquire_all(&queue)).collect();
        assert_eq!(held.len(), 10 + RESERVED_PERMITS);
    }

    #[test]
    fn extended_windows_stay_within_the_memory_and_the_open_files() {
        for (budget, open_files, bytes, expected) in [
            (256 << 20, 1 << 20, 1 << 10, 885),
            (256 << 20, 1 << 20, 224 << 10, 256),
            (32 << 20, 1 << 20, 32 << 10, 128),
            (256 << 20, 512, 1 << 10, 64),
            (32 << 20, 1 << 20, 9 << 20, 0),
        ] {
            let mut destination = DestinationPermits::new(10, &plan(budget));
            Arc::get_mut(&mut destination).unwrap().extension =
                ExtensionPermits::new(plan(budget).profile_requests, open_files);
            let acquire = |_| {
                destination
                    .for_queue()
                    .acquire_extension(bytes)
                    .now_or_never()
            };
            let held: Vec<_> = (0..2000).filter_map(acquire).collect();
            assert_eq!(held.len(), expected, "{budget} {open_files} {bytes}");
        }
    }

    #[test]
    fn many_queues_of_low_priority_leave_permits_for_a_higher_one() {
        let destination = DestinationPermits::new(10, &plan(256 << 20));
        let acquire = |rank| {
            let queue = destination.for_queue();
            queue.acquire_weighted(0, 1, Some(rank)).now_or_never()
        };
        let held: Vec<_> = (0..1000).filter_map(|_| acquire(2)).collect();
        assert_eq!(held.len(), 10 + RESERVED_PERMITS + RANK_PERMITS);
        assert!(acquire(0).is_some());
    }

    #[test]
    fn busy_queues_send_requests_in_proportion_to_their_weights() {
        let destination = DestinationPermits::new(1, &plan(256 << 20));
        destination.reserved.forget_permits(RESERVED_PERMITS);
        let queues = [1, 4].map(|weight| (destination.for_queue(), weight));
        let acquire = |index: usize| {
            queues[index]
                .0
                .acquire_weighted(0, queues[index].1, None)
                .boxed()
        };
        let mut waiting = [acquire(0), acquire(1)];
        let mut sent = [0, 0];
        for _ in 0..100 {
            let mut in_flight = Vec::new();
            for (index, request) in waiting.iter_mut().enumerate() {
                while let Some(permit) = request.as_mut().now_or_never() {
                    in_flight.push(permit);
                    sent[index] += 1;
                    *request = acquire(index);
                }
            }
            assert_eq!(in_flight.len(), 1);
        }
        // The first queue also takes the second turn, because it starts to wait earlier.
        assert_eq!(sent, [21, 79]);
    }

    #[test]
    fn requests_shrink_while_many_queues_are_sending() {
        let destination = DestinationPermits::new(1, &plan(256 << 20));
        let queue = destination.for_queue();
        let _own = acquire_all(&queue);
        let others: Vec<_> = (0..100)
            .flat_map(|_| acquire_all(&destination.for_queue()))
            .collect();
        assert_eq!(queue.merge_bytes(plan(32 << 20).merged_requests), 128 << 10);
        drop(others);
        assert_eq!(queue.merge_bytes(plan(32 << 20).merged_requests), 128 << 20);
    }

    #[test]
    fn hung_queue_or_priority_leaves_memory_for_a_large_request() {
        let destination = DestinationPermits::new(10, &plan(16 << 20));
        let acquire = |rank| {
            destination
                .for_queue()
                .acquire_weighted(100 << 20, 1, rank)
                .now_or_never()
        };
        let hung = destination.for_queue();
        let _held = [3 << 20, 8 << 20].map(|bytes| hung.acquire(bytes).now_or_never());
        assert!(acquire(None).is_some());

        let _logs: Vec<_> = (0..100).map(|_| acquire(Some(2))).collect();
        assert!(acquire(None).is_none() && acquire(Some(0)).is_some());
    }

    #[test]
    fn large_requests_of_many_queues_take_turns_and_small_ones_pass() {
        let destination = DestinationPermits::new(10, &plan(16 << 20));
        let acquire = |bytes| destination.for_queue().acquire(bytes).now_or_never();
        for (bytes, at_once) in [(4 << 20, 4), (100 << 20, 2)] {
            let held: Vec<_> = (0..100).filter_map(|_| acquire(bytes)).collect();
            assert_eq!(held.len(), at_once);
            let merged = destination
                .for_queue()
                .merge_bytes(plan(16 << 20).merged_requests);
            assert!(acquire(merged).is_some());
        }
    }
}
