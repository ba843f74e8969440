//! Delivers metrics in order across nodes: data accepted after a [handover](super::handover) waits
//! until the other nodes have delivered the data that they accepted before it.
//!
//! A queue waits only for strictly older data. The oldest data in the cluster therefore never
//! waits, and nodes cannot deadlock even if their clocks differ.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use super::handover::{AGREEMENT_TIMEOUT, HandoverTimes, queue_group};
use crate::batch::SeriesTakeover;

/// How long a queue waits for a backlog that makes no progress before it tries to send anyway.
const STALL_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// A longer wait is logged. Every handover causes a short one.
const LOG_AFTER: Duration = Duration::from_secs(10);

/// Undelivered metrics from before a handover. Times are Unix milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct HandoverBacklogs {
    /// The start of a handover in progress. Until it ends, any queue may still receive such data.
    pub(super) changing_since: Option<u64>,
    /// When the oldest record was accepted, by group of queues.
    pub(super) oldest: BTreeMap<u32, u64>,
}

/// The inputs that decide which records may be sent.
#[derive(Debug, Default)]
pub(super) struct DeliverySchedule {
    pub(super) handovers: HandoverTimes,
    /// The backlogs of the other nodes.
    pub(super) peers: HandoverBacklogs,
    /// The last handover that moved series to this node.
    pub(super) takeover: SeriesTakeover,
}

/// The state that all queues of a node share.
#[derive(Clone, Debug)]
pub(super) struct DeliveryOrder {
    schedule: watch::Receiver<DeliverySchedule>,
    /// When the newest completed request was accepted, by group of queues.
    delivered: Arc<Mutex<HashMap<u32, u64>>>,
}

/// Decides when the records of one metrics queue may be sent.
#[derive(Debug)]
pub struct QueueOrder {
    node: DeliveryOrder,
    group: u32,
    waiting: Option<BacklogWait>,
}

/// A wait for another node's backlog.
#[derive(Debug)]
struct BacklogWait {
    /// The oldest record of that backlog. It changes when the backlog makes progress.
    oldest: u64,
    since: Instant,
    is_logged: bool,
    has_timed_out: bool,
}

impl DeliverySchedule {
    /// The oldest record on another node that a record accepted at `accepted` has to wait for.
    fn blocker(&self, group: u32, accepted: u64, delivered: u64) -> Option<u64> {
        // Nodes complete the same handover up to this far apart.
        let spread = AGREEMENT_TIMEOUT.as_millis() as u64;
        let blocks = |oldest: &u64| {
            // Waiting cannot save a backlog that is already overtaken, as after a crash.
            let handover = self.handovers.after(oldest.saturating_add(spread));
            let is_overtaken = handover.is_some_and(|handover| handover <= delivered);
            let next = self.handovers.after(delivered.max(*oldest));
            !is_overtaken && next.is_some_and(|handover| handover <= accepted)
        };
        let backlog = self.peers.oldest.get(&group).copied();
        let candidates = backlog.into_iter().chain(self.peers.changing_since);
        candidates.filter(blocks).min()
    }
}

impl DeliveryOrder {
    pub(super) fn new(schedule: watch::Receiver<DeliverySchedule>) -> Self {
        let delivered = Arc::default();
        Self {
            schedule,
            delivered,
        }
    }

    pub(super) fn handovers(&self) -> HandoverTimes {
        self.schedule.borrow().handovers.clone()
    }

    pub(super) fn takeover(&self) -> SeriesTakeover {
        self.schedule.borrow().takeover
    }

    pub(super) fn of_queue(&self, queue: &str) -> Option<QueueOrder> {
        Some(QueueOrder {
            group: queue_group(queue)?,
            node: self.clone(),
            waiting: None,
        })
    }

    fn delivered(&self) -> MutexGuard<'_, HashMap<u32, u64>> {
        self.delivered
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl QueueOrder {
    /// Whether a record has to wait for older data on another node.
    pub fn must_wait(&self, accepted_at: SystemTime) -> bool {
        self.blocker(accepted_at).is_some()
    }

    /// Waits until a record of `queue` may be sent, or until the backlog that precedes it has
    /// stalled. Cancel safe.
    pub async fn wait_for_turn(&mut self, queue: &str, accepted_at: SystemTime) {
        loop {
            self.node.schedule.mark_unchanged();
            let Some(oldest) = self.blocker(accepted_at) else {
                self.waiting = None;
                return;
            };
            let is_logged = self.waiting.as_ref().is_some_and(|wait| wait.is_logged);
            self.waiting.take_if(|waiting| waiting.oldest != oldest);
            let waiting = self.waiting.get_or_insert_with(|| BacklogWait {
                oldest,
                since: Instant::now(),
                is_logged,
                has_timed_out: false,
            });
            if waiting.has_timed_out {
                return;
            }
            let delay = if is_logged { STALL_TIMEOUT } else { LOG_AFTER };
            tokio::select! {
                Ok(()) = self.node.schedule.changed() => continue,
                () = sleep_until(waiting.since + delay) => {}
            }
            if is_logged {
                waiting.has_timed_out = true;
                tracing::warn!(
                    queue,
                    "another cluster node has not delivered its older samples for \
                     {STALL_TIMEOUT:?}; sending newer samples first"
                );
            } else {
                waiting.is_logged = true;
                tracing::info!(
                    queue,
                    "waiting for another cluster node to deliver its older samples"
                );
            }
        }
    }

    /// Whether two records may share a request, which they may not across a handover.
    pub fn may_merge(&self, first: SystemTime, next: SystemTime) -> bool {
        let schedule = self.node.schedule.borrow();
        let handover = schedule.handovers.after(unix_milliseconds(first));
        handover.is_none_or(|handover| unix_milliseconds(next) < handover)
    }

    /// When the oldest record that another node reports for this queue was accepted.
    pub(crate) fn oldest_on_peers(&self) -> Option<u64> {
        let schedule = self.node.schedule.borrow();
        schedule.peers.oldest.get(&self.group).copied()
    }

    /// Records that a request has left the queue.
    pub fn record_completed(&self, accepted_at: SystemTime) {
        let mut delivered = self.node.delivered();
        let newest = delivered.entry(self.group).or_default();
        *newest = unix_milliseconds(accepted_at).max(*newest);
    }

    fn blocker(&self, accepted_at: SystemTime) -> Option<u64> {
        let delivered = self.node.delivered().get(&self.group).copied();
        let (accepted, delivered) = (unix_milliseconds(accepted_at), delivered.unwrap_or(0));
        let schedule = self.node.schedule.borrow();
        schedule.blocker(self.group, accepted, delivered)
    }
}

pub(crate) fn unix_milliseconds(time: SystemTime) -> u64 {
    let elapsed = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    elapsed.as_millis() as u64
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    const QUEUE: &str = "a.b/metrics/red";

    fn at(seconds: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(seconds)
    }

    /// A queue on a node with handovers at 100 s and 200 s.
    fn queue() -> (watch::Sender<DeliverySchedule>, QueueOrder) {
        let mut schedule = DeliverySchedule::default();
        schedule.handovers.push(100_000);
        schedule.handovers.push(200_000);
        let (sender, receiver) = watch::channel(schedule);
        (
            sender,
            DeliveryOrder::new(receiver).of_queue(QUEUE).unwrap(),
        )
    }

    fn set_backlog(schedule: &watch::Sender<DeliverySchedule>, queue: &str, seconds: u64) {
        let oldest = [(queue_group(queue).unwrap(), seconds * 1000)].into();
        schedule.send_modify(|schedule| schedule.peers.oldest = oldest);
    }

    #[test]
    fn records_wait_only_for_data_from_before_their_handover() {
        // The peer's oldest record, this node's newest delivery, and its first record that waits.
        for (oldest, delivered, expected) in [
            (50, 0, Some(100)),
            (50, 99, Some(100)),
            (100, 0, Some(200)),
            (150, 120, Some(200)),
            (200, 0, None),
            // The peer completed the first handover a little earlier than this node.
            (98, 120, Some(200)),
            // The peer crashed, and its series have newer samples in the backend.
            (50, 120, None),
        ] {
            let (schedule, order) = queue();
            set_backlog(&schedule, QUEUE, oldest);
            order.record_completed(at(delivered));
            let first = (0..300).find(|seconds| order.must_wait(at(*seconds)));
            assert_eq!(first, expected, "{oldest} {delivered}");
        }
    }

    #[test]
    fn other_destinations_matter_only_during_a_handover() {
        let (schedule, order) = queue();
        set_backlog(&schedule, "a.other/metrics/red", 50);
        assert!(!order.must_wait(at(250)));
        schedule.send_modify(|schedule| schedule.peers.changing_since = Some(199_000));
        assert!(order.must_wait(at(250)) && !order.must_wait(at(199)));
    }

    #[test]
    fn requests_end_at_a_handover() {
        let (_schedule, order) = queue();
        assert!(order.may_merge(at(10), at(99)) && order.may_merge(at(200), at(900)));
        assert!(!order.may_merge(at(99), at(100)));
    }

    #[tokio::test(start_paused = true)]
    async fn wait_lasts_while_the_backlog_makes_progress() {
        let (schedule, mut order) = queue();
        let almost = STALL_TIMEOUT - Duration::from_secs(1);
        for oldest in [10, 20, 30] {
            set_backlog(&schedule, QUEUE, oldest);
            let wait = order.wait_for_turn(QUEUE, at(150));
            timeout(almost, wait).await.unwrap_err();
        }
        let started = Instant::now();
        order.wait_for_turn(QUEUE, at(150)).await;
        assert_eq!(started.elapsed().as_secs(), 1, "the backlog has stalled");

        set_backlog(&schedule, QUEUE, 40);
        let started = Instant::now();
        let deliver = async { set_backlog(&schedule, QUEUE, 120) };
        tokio::join!(order.wait_for_turn(QUEUE, at(150)), deliver);
        assert_eq!(started.elapsed(), Duration::ZERO);
    }
}
