//! Keeps the partitions of a backlog in step, on one node and across nodes.
//!
//! Prometheus and Mimir reject a sample that is an hour behind the newest one of *any* series, so
//! order within a partition is not enough. A queue's *front* in a partition is its next message there.
//! A message waits while another partition has a front that was written earlier, and that either has
//! much older samples or was split over another number of partitions. The earliest front never
//! waits, so there is no deadlock.
//!
//! Loki has the same limit within a stream, and the OTLP logs of one stream are in every partition.

use std::{
    collections::{BTreeMap, HashMap},
    time::{Duration, SystemTime},
};

use engine::{
    batch::{QueueKey, Signal},
    delivery::{PayloadFamily, first_log_time, first_sample_time},
};
use kafka::{PartitionId, consumer::ConsumedRecord};
use tokio::time::Instant;

use crate::{
    cursor::QueueHash,
    envelope::{Envelope, unix_milliseconds},
};

/// How far samples may be ahead of a front, in milliseconds.
pub(crate) const LEAD_MAX: i64 = 30 * 60_000;

/// The lead at which a waiting partition is read again. It is lower, because every stop costs a fetch.
pub(crate) const RESUME_LEAD: i64 = 20 * 60_000;

/// How long an idle queue waits for another node that makes no progress.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(5 * 60);

/// Whether the data of a signal has series or streams whose order matters.
pub(crate) fn is_ordered(signal: Signal) -> bool {
    matches!(signal, Signal::Metrics | Signal::Logs)
}

/// The place of a message in the order. The default stands for a message that was not read yet, and
/// precedes all others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MessageTime {
    /// The message's timestamp in Unix milliseconds.
    pub(crate) written: i64,
    /// The time of its samples, or 0 if the backend does not compare streams.
    pub(crate) sampled: i64,
    /// See [`Envelope::partitions`].
    pub(crate) partitions: u32,
    /// Whether it holds old logs, of which hours can be written between two fetches.
    pub(crate) is_import: bool,
}

impl MessageTime {
    /// The timestamps of logs cost a decompression, so they are read only for a sequential
    /// destination. For the others, logs count as being as old as their message.
    pub(crate) fn from_message(
        family: PayloadFamily,
        is_sequential: bool,
        key: &QueueKey,
        envelope: &Envelope,
        message: &ConsumedRecord,
    ) -> Self {
        let written = message.timestamp.max(1);
        let record = || {
            let payload = message.value.clone().filter(|_| envelope.chunk.is_none())?;
            Some(envelope.clone().into_record(payload, written))
        };
        let is_otlp_logs = key.signal == Signal::Logs && family != PayloadFamily::Loki;
        let sampled = match key.signal {
            Signal::Metrics => record().and_then(|record| first_sample_time(family, &record)),
            Signal::Logs if !is_otlp_logs => Some(0),
            Signal::Logs if is_sequential => record().as_ref().and_then(first_log_time),
            _ => None,
        };
        let sampled = sampled.unwrap_or(written).clamp(0, written);
        Self {
            written,
            sampled,
            partitions: envelope.partitions,
            is_import: is_otlp_logs && written - sampled > LEAD_MAX,
        }
    }

    pub(crate) fn waits_for(self, front: Self, lead: i64) -> bool {
        (front.written, front.sampled) < (self.written, self.sampled)
            && (front == Self::default()
                || self.sampled - front.sampled > lead
                || self.has_other_layout(front.partitions))
    }

    /// Whether its series were in other partitions when the topic had this many.
    pub(crate) fn has_other_layout(self, partition_count: u32) -> bool {
        self.partitions != partition_count && self.partitions.min(partition_count) > 0
    }
}

/// The oldest undelivered messages in a partition that this node does not own.
#[derive(Default)]
pub(crate) struct PartitionFronts {
    pub(crate) by_queue: HashMap<QueueHash, MessageTime>,
    /// The front of all other queues.
    pub(crate) head: Option<MessageTime>,
}

/// A snapshot of a consumer group.
#[derive(Default)]
pub(crate) struct GroupProgress {
    pub(crate) foreign: Vec<PartitionFronts>,
    /// The end of each partition that has messages.
    pub(crate) ends: BTreeMap<PartitionId, i64>,
}

impl GroupProgress {
    fn fronts_of(&self, queue: QueueHash) -> impl Iterator<Item = MessageTime> {
        self.foreign
            .iter()
            .filter_map(move |fronts| fronts.by_queue.get(&queue).copied().or(fronts.head))
    }

    pub(crate) fn all_fronts(&self) -> impl Iterator<Item = &MessageTime> {
        self.foreign
            .iter()
            .flat_map(|fronts| fronts.by_queue.values().chain(&fronts.head))
    }
}

/// The state of the order across nodes.
#[derive(Default)]
pub(crate) struct GroupOrder {
    /// `None` until the first snapshot, and while none is needed.
    pub(crate) progress: Option<GroupProgress>,
    /// When the partitions last changed, until the messages from before then are read. At other times
    /// only a queue with a backlog on this node waits.
    pub(crate) changed_at: Option<i64>,
    /// The number of such changes.
    pub(crate) generation: u64,
    /// Each queue's earliest foreign front, and since when it has not moved.
    waits: HashMap<QueueHash, (MessageTime, Instant)>,
}

impl GroupOrder {
    pub(crate) fn record_change(&mut self) {
        self.progress = None;
        self.changed_at = Some(unix_milliseconds(SystemTime::now()) as i64);
        self.generation += 1;
    }

    /// Stores a snapshot. `deferred` has the queues with a backlog, and whether each has local copies.
    pub(crate) fn update(
        &mut self,
        progress: GroupProgress,
        deferred: impl Iterator<Item = (QueueHash, bool)>,
    ) {
        self.waits
            .retain(|queue, (front, _)| progress.fronts_of(*queue).min() == Some(*front));
        for (queue, has_copies) in deferred {
            let Some(front) = progress.fronts_of(queue).min() else {
                continue;
            };
            let (_, since) = self.waits.entry(queue).or_insert((front, Instant::now()));
            // While this node cannot deliver either, the backend is at fault.
            if has_copies && since.elapsed() < WAIT_MAX {
                *since = Instant::now();
            }
        }
        self.progress = Some(progress);
    }

    /// Whether the snapshot includes a message, and so also those written before it elsewhere.
    pub(crate) fn has_seen(&self, partition: i32, offset: i64) -> bool {
        self.progress.as_ref().is_some_and(|progress| {
            // A snapshot without ends stands in for those that keep failing.
            progress.ends.is_empty()
                || progress
                    .ends
                    .iter()
                    .any(|(id, end)| id.number == partition && offset < *end)
        })
    }

    /// Whether a message waits for a partition that this node does not own.
    pub(crate) fn must_wait(&self, queue: QueueHash, time: MessageTime, lead: i64) -> bool {
        let Some(progress) = &self.progress else {
            return true;
        };
        progress
            .fronts_of(queue)
            .any(|front| time.waits_for(front, lead))
            && self
                .waits
                .get(&queue)
                .is_none_or(|(_, since)| since.elapsed() < WAIT_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message_time(written: i64, minute: i64, partitions: u32) -> MessageTime {
        MessageTime {
            written,
            sampled: minute * 60_000,
            partitions,
            is_import: false,
        }
    }

    #[test]
    fn message_waits_only_for_an_earlier_one_that_it_could_get_rejected() {
        for (front, expected) in [
            (message_time(4, 70, 2), false),
            (message_time(4, 69, 2), true),
            (message_time(5, 69, 2), true),
            (message_time(6, 0, 2), false),
            (message_time(4, 100, 1), true),
            (message_time(4, 100, 0), false),
            (MessageTime::default(), true),
        ] {
            assert_eq!(
                message_time(5, 100, 2).waits_for(front, LEAD_MAX),
                expected,
                "{front:?}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn wait_ends_only_if_the_other_node_alone_is_stuck() {
        let queue = QueueHash(1);
        for (has_copies, speed, expected) in [(true, 0, true), (false, 1, true), (false, 0, false)]
        {
            let mut order = GroupOrder::default();
            for step in 0..3 {
                let fronts = PartitionFronts {
                    by_queue: [(queue, message_time(1 + step * speed, 0, 2))].into(),
                    head: None,
                };
                let progress = GroupProgress {
                    foreign: vec![fronts],
                    ..GroupProgress::default()
                };
                order.update(progress, std::iter::once((queue, has_copies)));
                tokio::time::advance(WAIT_MAX / 2).await;
            }
            assert_eq!(
                order.must_wait(queue, message_time(9, 100, 2), LEAD_MAX),
                expected
            );
            assert!(!order.must_wait(QueueHash(2), message_time(9, 100, 2), LEAD_MAX));
        }
    }
}
