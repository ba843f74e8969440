//! Keeps series and streams in order when their backlog is in queues from several nodes.
//!
//! A handed-off record carries a *barrier*: the time from which its queue has held all data of its
//! series. It waits until the other queues, here and on other nodes, have nothing from before that
//! time. The node's own records wait for all older records that it has inherited.
//!
//! A record waits only for strictly older data, so the oldest record can always be sent.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::time::{Instant, sleep};

use crate::{
    batch::QueueLocation,
    cluster::{QueueOrder, unix_milliseconds},
    delivery::{consumer::QueueConsumer, pair::QueuePair, record},
};

/// The WAL counter with the time at which the last handoff from this WAL began.
pub(super) const LAST_HANDOFF: &str = "last handoff";

/// The first and the longest interval at which a waiting queue checks the others.
const POLL_INTERVALS: [Duration; 2] = [Duration::from_millis(10), Duration::from_secs(1)];

/// How long a queue waits for older data that makes no progress before it tries to send anyway.
const STALL_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// Decides when the records of one ordered queue may be sent. Times are Unix milliseconds.
pub(crate) struct RecordOrder {
    cluster: Option<QueueOrder>,
    pair: Arc<QueuePair>,
    place: QueueLocation,
    /// The barrier of all records if a handoff was interrupted, because a peer has the older ones.
    remainder_since: u64,
    /// The oldest record that the queue waits for, and since when.
    waiting: Option<(u64, Instant)>,
    /// The record that the queue has stopped waiting for.
    stalled: Option<u64>,
}

impl RecordOrder {
    /// Returns `None` if the order of the consumer's data does not matter.
    pub(crate) fn of(consumer: &QueueConsumer) -> Option<Self> {
        // Parked records had their turn before they were parked.
        if consumer.slot.place.is_parked() {
            return None;
        }

        let (services, queue) = (consumer.ctx.services(), &consumer.queue);
        let cluster = services.cluster().queue_order(queue.name());
        // A shared log orders its data itself, and keeps the backlog that a departed node reported.
        let log = services.shared_log().get();
        let cluster = cluster.filter(|_| log.is_none_or(|log| !log.replicates(queue.name())));
        if cluster.is_none() && !consumer.context.payload_format.is_ordered() {
            return None;
        }
        let predates_handoff = |oldest: &u64| {
            let began = services.wal().tally(LAST_HANDOFF);
            began.is_ok_and(|began| *oldest <= began.get())
        };
        let oldest = cluster.as_ref().and_then(|_| queue.oldest());
        let remainder_since = oldest.map(unix_milliseconds).filter(predates_handoff);
        Some(Self {
            cluster,
            pair: consumer.slot.pair.clone(),
            place: consumer.slot.place,
            remainder_since: remainder_since.unwrap_or_default(),
            waiting: None,
            stalled: None,
        })
    }

    /// Whether a record has to wait for older data in another queue.
    pub(crate) fn must_wait(&self, record: &wal::Record) -> bool {
        let cluster = self.cluster.as_ref();
        cluster.is_some_and(|order| order.must_wait(record.accepted_at))
            || self.blocker(record).is_some()
    }

    /// Whether a record may join a request whose first record was accepted at `first`.
    pub(crate) fn may_merge(&self, first: SystemTime, next: &wal::Record) -> bool {
        let cluster = self.cluster.as_ref();
        cluster.is_none_or(|order| order.may_merge(first, next.accepted_at))
            && self.blocker(next).is_none()
    }

    /// Waits until a record may be sent, or until the data before it has stalled. Cancel safe.
    pub(crate) async fn wait_for_turn(&mut self, queue: &str, record: &wal::Record) {
        let [mut interval, longest] = POLL_INTERVALS;
        loop {
            if let Some(cluster) = &mut self.cluster {
                cluster.wait_for_turn(queue, record.accepted_at).await;
            }
            let Some(oldest) = self.blocker(record) else {
                return;
            };
            self.waiting.take_if(|(known, _)| *known != oldest);
            let (_, since) = *self.waiting.get_or_insert((oldest, Instant::now()));
            if since.elapsed() >= STALL_TIMEOUT {
                self.stalled = Some(oldest);
                tracing::warn!(
                    queue,
                    "older data from before a handoff has not been delivered for \
                     {STALL_TIMEOUT:?}; sending newer data first"
                );
                return;
            }
            sleep(interval).await;
            interval = (2 * interval).min(longest);
        }
    }

    /// The oldest record of another queue that `record` has to wait for.
    fn blocker(&self, record: &wal::Record) -> Option<u64> {
        let accepted = unix_milliseconds(record.accepted_at);
        let remainder = self.remainder_since.min(accepted);
        let (local_barrier, barrier) = if self.place.is_inherited() {
            let barrier = record::barrier(record).clamp(remainder, accepted);
            (barrier, barrier)
        } else {
            (accepted, remainder)
        };
        let local = self.pair.oldest_of_other_origins(self.place);
        let local = local
            .map(unix_milliseconds)
            .filter(|oldest| *oldest < local_barrier);
        let cluster = self.cluster.as_ref().filter(|_| barrier > 0);
        let remote = cluster.and_then(QueueOrder::oldest_on_peers);
        let remote = remote.filter(|oldest| *oldest < barrier);
        let oldest = local.into_iter().chain(remote).min();
        oldest.filter(|oldest| self.stalled != Some(*oldest))
    }
}
