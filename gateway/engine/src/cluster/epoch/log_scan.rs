//! Finds this node's log queues that other logs may have to wait for.

use std::{
    collections::{BTreeMap, HashMap},
    time::{Duration, SystemTime},
};

use super::{LogHead, OrderStamp, QueueScopes, scan::QueueProgress, unix_milliseconds};
use crate::batch::{QueueKind, QueueLocation, Signal, log_times::oldest_line};

/// A younger record of the open epoch is about to be sent, and is not worth decoding.
const READ_AFTER: Duration = Duration::from_secs(1);

/// The precision of the heads of the open epoch, in seconds. They change the report only this often.
const OPEN_EPOCH_PRECISION: u32 = 60;

/// The most destinations with a head of their own, if not every queue can have one.
const DESTINATION_HEADS_MAX: usize = 8;

/// A bound for all remaining queues takes one head for the open epoch, and one for earlier epochs.
const CATCH_ALL_HEADS: usize = 2;

/// The heads of the log queues, those of earlier epochs first.
///
/// Those of the open epoch hold no other logs back until the ring changes. Other members need them in
/// advance, because this node may crash, and because logs do not wait for the handover.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::cluster) struct LogBacklogs(
    pub(in crate::cluster) Vec<(QueueScopes, QueueLocation, LogHead)>,
);

impl LogBacklogs {
    pub(in crate::cluster) fn by_tenant(&self) -> HashMap<u32, Vec<(QueueLocation, LogHead)>> {
        let mut heads = HashMap::<_, Vec<_>>::new();
        for (scopes, location, head) in &self.0 {
            let of_tenant = heads.entry(scopes.tenant).or_default();
            of_tenant.push((*location, *head));
        }
        heads
    }

    /// At most `heads_max` heads for gossip, or [`CATCH_ALL_HEADS`] if that is more. The oldest are exact,
    /// so that a blocked tenant delays no other.
    pub(in crate::cluster) fn summarize(&self, heads_max: usize) -> Vec<LogHead> {
        let spare = heads_max.saturating_sub(CATCH_ALL_HEADS);
        let destinations_max = spare.min(DESTINATION_HEADS_MAX);
        let (exact, rest) = if self.0.len() <= heads_max {
            (&self.0[..], &[][..])
        } else {
            self.0.split_at(spare - destinations_max)
        };

        let mut widened = BTreeMap::new();
        for (scopes, _, head) in rest {
            let fits = widened.len() < destinations_max
                || widened.contains_key(&(scopes.destination, head.epoch));
            let scope = if fits {
                scopes.destination
            } else {
                QueueScopes::ALL
            };
            let bound = widened.entry((scope, head.epoch)).or_insert(*head);
            *bound = bound.widen(*head, scope);
        }

        let heads = exact.iter().map(|(.., head)| *head);
        let heads = heads.chain(widened.into_values());
        heads.map(round_if_in_open_epoch).collect()
    }
}

fn round_if_in_open_epoch(head: LogHead) -> LogHead {
    if head.epoch == LogHead::EARLIER_EPOCH {
        return head;
    }
    LogHead {
        oldest_line: head.oldest_line - head.oldest_line % OPEN_EPOCH_PRECISION,
        accepted: 0,
        ..head
    }
}

/// A log queue with pending records.
pub(in crate::cluster) struct PendingLogs {
    scopes: QueueScopes,
    location: QueueLocation,
    queue: wal::Queue,
}

/// What was read from the first record of a queue.
#[derive(Clone, Copy, Debug)]
struct FirstRecord {
    position: wal::Position,
    oldest_line: u32,
    accepted: u64,
    /// Whether it is a single line that no other was read with. A later record may change its date.
    is_only_line: bool,
}

#[derive(Debug, Default)]
pub(in crate::cluster) struct LogScanner {
    open_epoch: Option<u64>,
    /// The records before this position were queued before the open epoch.
    epoch_start: wal::Position,
    /// By queue name. A record is read only when its queue has advanced.
    cache: HashMap<String, (QueueProgress, FirstRecord)>,
}

impl LogScanner {
    /// The queues to [scan](Self::scan), which are usually none. This does not read from disk.
    pub(in crate::cluster) fn list(
        &mut self,
        wal: &wal::Wal,
        open_epoch: Option<u64>,
    ) -> Vec<PendingLogs> {
        let is_new_epoch = std::mem::replace(&mut self.open_epoch, open_epoch) != open_epoch;
        let mut listed = Vec::new();
        for stats in wal.backlogs() {
            let location = QueueKind::parse(&stats.name).location();
            let scopes = QueueScopes::of_signal(&stats.name, Signal::Logs);
            let Some(scopes) = scopes.filter(|_| !location.is_bypassed()) else {
                continue;
            };
            let Some(queue) = wal.find_queue(&stats.name) else {
                continue;
            };
            if is_new_epoch {
                self.epoch_start = queue.end();
            }

            let age = stats.oldest.and_then(|oldest| oldest.elapsed().ok());
            if age.is_none_or(|age| age >= READ_AFTER)
                || self.epoch_of(location, queue.first_pending()) == LogHead::EARLIER_EPOCH
            {
                listed.push(PendingLogs {
                    scopes,
                    location,
                    queue,
                });
            }
        }
        listed
    }

    /// Blocks, unless there are no queues.
    pub(in crate::cluster) fn scan(
        &mut self,
        wal: &wal::Wal,
        queues: Vec<PendingLogs>,
    ) -> LogBacklogs {
        let mut previous = std::mem::take(&mut self.cache);
        let now = SystemTime::now();
        let mut heads = Vec::new();
        for PendingLogs {
            scopes,
            location,
            queue,
        } in queues
        {
            let Some(progress) = QueueProgress::read(&queue) else {
                continue;
            };
            let cached = previous.remove(queue.name());
            let cached = cached.filter(|(known, _)| !progress.has_advanced(known));
            let cached = cached.map(|(_, first)| first);
            let Some(first) = cached.or_else(|| read_first_record(&queue)) else {
                continue;
            };
            if !first.is_only_line {
                self.cache
                    .insert(queue.name().to_owned(), (progress, first));
            }

            let head = LogHead {
                oldest_line: first.oldest_line,
                accepted: first.accepted,
                epoch: self.epoch_of(location, first.position),
                scope: scopes.tenant,
                block_scope: QueueScopes::block_scope(wal, queue.name()),
            };
            if head.epoch == LogHead::EARLIER_EPOCH || head.is_old(now) {
                heads.push((scopes, location, head));
            }
        }
        heads.sort_by_key(|(.., head)| (head.epoch, *head));
        LogBacklogs(heads)
    }

    fn epoch_of(&self, location: QueueLocation, position: wal::Position) -> u64 {
        self.open_epoch
            .filter(|_| !location.is_inherited() && position >= self.epoch_start)
            .unwrap_or(LogHead::EARLIER_EPOCH)
    }
}

/// Returns `None` if the queue is empty, or holds lines that were parked before a handoff.
fn read_first_record(queue: &wal::Queue) -> Option<FirstRecord> {
    let mut from = wal::Position::default();
    loop {
        let Ok((records, next)) = queue.peek_with_positions(from, wal::READ_CHUNK_BYTES_MIN) else {
            // The queue's consumer reports the error.
            let accepted = unix_milliseconds(queue.oldest()?);
            return Some(FirstRecord {
                position: queue.first_pending(),
                oldest_line: u32::try_from(accepted / 1000).ok()?,
                accepted,
                is_only_line: false,
            });
        };
        if let Some((position, record)) = records.first() {
            let following = records.get(1).map(|(_, following)| following);
            return (OrderStamp::read(record).depth == 0).then(|| FirstRecord {
                position: *position,
                oldest_line: date_backlog(queue.name(), record, following),
                accepted: unix_milliseconds(record.accepted_at),
                is_only_line: record.items == 1 && following.is_none(),
            });
        }
        from = next?;
    }
}

/// The oldest line of a backlog. A single line may have a wrong timestamp, so it counts only as far as
/// its time in the queue or the following record confirms it.
///
/// The result is never older than the first record, or else two backlogs could wait for each other.
fn date_backlog(queue: &str, first: &wal::Record, following: Option<&wal::Record>) -> u32 {
    let own = oldest_line(queue, first);
    let Some(following) = following.filter(|_| first.items == 1) else {
        return own;
    };
    let accepted = u32::try_from(unix_milliseconds(first.accepted_at) / 1000).unwrap_or(u32::MAX);
    own.max(oldest_line(queue, following).min(accepted))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::batch::{Codec, log_times::BodyAttributes};

    /// A record without lines counts as written when it was accepted.
    async fn append(wal: &wal::Wal, name: &str, age_minutes: u64, stamp: OrderStamp) {
        let queue = wal.queue(name, wal::QueueLimits::default()).unwrap();
        let append = wal::Append {
            queues: (&queue).into(),
            record: wal::Record {
                payload: Bytes::new(),
                attributes: stamp.merge_into(&Bytes::new()),
                items: 1,
                accepted_at: SystemTime::now() - Duration::from_secs(60 * age_minutes),
            },
        };
        wal.commit(vec![append]).await.unwrap();
    }

    #[test]
    fn single_line_makes_a_backlog_old_only_if_that_is_confirmed() {
        let line = |written: i64, accepted: u64| {
            let mut writer = protos::loki::Writer::default();
            writer.entry(written * 1_000_000_000, "line", std::iter::empty());
            writer.end_stream("{app=\"a\"}");
            let payload = Bytes::from(writer.finish().0);
            let attributes = BodyAttributes {
                codec: Codec::Identity.to_string(),
                plain_length: payload.len() as u64,
            };
            wal::Record {
                payload,
                attributes: prost::Message::encode_to_vec(&attributes).into(),
                items: 1,
                accepted_at: SystemTime::UNIX_EPOCH + Duration::from_secs(accepted),
            }
        };
        for (first, following, expected) in [
            (line(1, 9000), Some(line(9001, 9001)), 9000),
            (line(1, 9000), Some(line(2, 9001)), 2),
            (line(1, 1), Some(line(9001, 9001)), 1),
            (line(1, 9000), None, 1),
            (line(9000, 9000), Some(line(1, 9001)), 9000),
        ] {
            let dated = date_backlog("loki.write.a/logs/", &first, following.as_ref());
            assert_eq!(dated, expected);
        }
    }

    #[tokio::test]
    async fn only_inherited_and_earlier_logs_that_are_not_parked_hold_others_back() {
        let directory = tempfile::tempdir().unwrap();
        let wal = wal::Wal::open(wal::Options::new(directory.path())).unwrap();
        let mut scanner = LogScanner::default();
        let mut scan = |epoch| {
            let queues = scanner.list(&wal, epoch);
            let heads = scanner.scan(&wal, queues).0.into_iter();
            Vec::from_iter(heads.map(|(scopes, _, head)| (scopes.tenant, head.epoch)))
        };
        let scope = |name| QueueScopes::of_signal(name, Signal::Logs).unwrap().tenant;
        assert_eq!(scan(Some(1)), []);

        let [old, recent, inherited] = [
            "loki.write.a/logs/old",
            "loki.write.a/logs/recent",
            "inherited-queue/1/loki.write.a/logs/inherited",
        ];
        let was_parked = OrderStamp {
            depth: QueueLocation::Parked(1).depth(),
            ..OrderStamp::default()
        };
        append(
            &wal,
            "inherited-queue/2/loki.write.a/logs/a",
            90,
            was_parked,
        )
        .await;
        for (name, age) in [
            (old, 90),
            (recent, 5),
            (inherited, 1),
            ("parked-queue/1/loki.write.a/logs/a", 90),
            ("loki.process.a/logs/a", 90),
            ("otelcol.exporter.otlp.a/traces/a", 90),
        ] {
            append(&wal, name, age, OrderStamp::default()).await;
        }
        assert_eq!(scan(Some(1)), [(scope(inherited), 0), (scope(old), 1)]);

        let all = [old, recent, inherited].map(|name| (scope(name), 0));
        assert_eq!(scan(Some(2)), all);
        append(&wal, "loki.write.a/logs/new", 2, OrderStamp::default()).await;
        assert_eq!(scan(Some(2)), all);
        assert_eq!(scan(None).len(), 4, "a stopped node has no open epoch");
    }
}
