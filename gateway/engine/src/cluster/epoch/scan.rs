//! Finds this node's queues that other queues may have to wait for.

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use super::{LogBacklogs, QueueHead, QueueScopes, unix_milliseconds};
use crate::batch::{QueueKind, QueueLocation};

/// Failing samples are awaited up to this age, at which backends reject them by default.
const FAILING_AGE_MAX: Duration = Duration::from_secs(3600);

/// These keep a report within the 4 KiB that members accept.
const TENANT_HEADS_MAX: usize = 25;
const DESTINATION_HEADS_MAX: usize = 8;

/// The heads of the queues with records from before the open epoch, or from other queues.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::cluster) struct BacklogScan {
    /// The lowest epoch in which the node still commits, or `None` if it has stopped.
    pub(in crate::cluster) open_epoch: Option<u64>,
    pub(in crate::cluster) queues: Vec<(QueueScopes, QueueLocation, QueueHead)>,
    pub(in crate::cluster) logs: LogBacklogs,
}

impl BacklogScan {
    pub(in crate::cluster) fn by_tenant(&self) -> HashMap<u32, Vec<(QueueLocation, QueueHead)>> {
        let mut heads = HashMap::<_, Vec<_>>::new();
        for (scopes, location, head) in &self.queues {
            heads
                .entry(scopes.tenant)
                .or_default()
                .push((*location, *head));
        }
        heads
    }

    /// The heads for gossip. The oldest are exact, so that a blocked tenant delays no other.
    pub(in crate::cluster) fn summarize(&self) -> Vec<QueueHead> {
        let (exact, rest) = self
            .queues
            .split_at(self.queues.len().min(TENANT_HEADS_MAX));

        let mut widened = BTreeMap::new();
        for (scopes, _, head) in rest {
            let fits =
                widened.len() < DESTINATION_HEADS_MAX || widened.contains_key(&scopes.destination);
            let scope = if fits {
                scopes.destination
            } else {
                QueueScopes::ALL
            };
            let bound = widened.entry(scope).or_insert(*head);
            *bound = bound.widen(*head, scope);
        }

        exact
            .iter()
            .map(|(.., head)| *head)
            .chain(widened.into_values())
            .collect()
    }
}

#[derive(Debug, Default)]
pub(in crate::cluster) struct BacklogScanner {
    /// By queue name. A head is read from disk only when its queue has advanced.
    cache: HashMap<String, (QueueProgress, QueueHead)>,
}

impl BacklogScanner {
    /// Returns the backlogs of metrics. Blocks.
    pub(in crate::cluster) fn scan(
        &mut self,
        wal: &wal::Wal,
        open_epoch: Option<u64>,
    ) -> BacklogScan {
        let mut previous = std::mem::take(&mut self.cache);
        let mut queues = Vec::new();

        // Records move to deeper queues during the scan, so those are listed and read later.
        for is_bypassed in [false, true] {
            let is_listed =
                |name: &str| QueueKind::parse(name).location().is_bypassed() == is_bypassed;
            let mut names: Vec<String> =
                wal.backlogs().into_iter().map(|stats| stats.name).collect();
            if is_bypassed && !names.is_empty() {
                names = wal.queue_names(is_listed);
            }
            names.retain(|name| is_listed(name));
            names.sort_by_key(|name| QueueKind::parse(name).location().depth());

            for name in names {
                let Some((scopes, queue)) =
                    QueueScopes::from_name(&name).zip(wal.find_queue(&name))
                else {
                    continue;
                };
                let location = QueueKind::parse(&name).location();
                if !is_awaited(&queue, location) {
                    continue;
                }

                let Some(progress) = QueueProgress::read(&queue) else {
                    continue;
                };
                let cached = previous
                    .remove(&name)
                    .filter(|(known, _)| !progress.has_advanced(known));
                let head = cached.map(|(_, head)| head);
                if let Some(head) = head.or_else(|| read_head(&queue, scopes.tenant, location)) {
                    self.cache.insert(name, (progress, head));
                    let block_scope = QueueScopes::block_scope(wal, queue.name());
                    queues.push((
                        scopes,
                        location,
                        QueueHead {
                            block_scope,
                            ..head
                        },
                    ));
                }
            }
        }

        // A queue that was moved within this node is merged with the current records of its target.
        let has_inherited = queues
            .iter()
            .any(|(_, location, _)| location.is_inherited());
        queues
            .retain(|(.., head)| has_inherited || open_epoch.is_none_or(|open| head.epoch < open));
        queues.sort_by_key(|(.., head)| *head);
        BacklogScan {
            open_epoch,
            queues,
            logs: LogBacklogs::default(),
        }
    }
}

#[derive(Debug)]
pub(super) struct QueueProgress {
    position: wal::Position,
    delivered: u64,
    evicted: u64,
}

impl QueueProgress {
    pub(super) fn read(queue: &wal::Queue) -> Option<Self> {
        let position = queue.first_pending();
        let stats = queue.stats().ok()?;
        let evictions = stats
            .dropped
            .iter()
            .filter(|(reason, _)| reason.starts_with("budget_"));
        Some(Self {
            position,
            delivered: stats.delivered,
            evicted: evictions.map(|(_, items)| *items).sum(),
        })
    }

    /// A stuck queue that only drops its oldest records must not keep other nodes waiting.
    pub(super) fn has_advanced(&self, before: &Self) -> bool {
        self.delivered != before.delivered
            || self.position != before.position && self.evicted == before.evicted
    }
}

fn is_awaited(queue: &wal::Queue, location: QueueLocation) -> bool {
    queue.oldest().is_some_and(|oldest| {
        !location.is_parked() || oldest.elapsed().unwrap_or_default() < FAILING_AGE_MAX
    })
}

fn read_head(queue: &wal::Queue, scope: u32, location: QueueLocation) -> Option<QueueHead> {
    let mut from = wal::Position::default();
    loop {
        let Ok((records, next)) = queue.peek_with_positions(from, wal::READ_CHUNK_BYTES_MIN) else {
            // The queue's consumer reports the error.
            return Some(QueueHead::unstamped(
                scope,
                unix_milliseconds(queue.oldest()?),
            ));
        };
        if let Some((_, record)) = records.first() {
            return Some(QueueHead::from_record(scope, location, record));
        }
        from = next?;
    }
}
