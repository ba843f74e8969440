//! The messages that are not copied yet: their size, their order, and fences on them.

use std::{
    collections::{BTreeMap, HashSet, VecDeque},
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use engine::services::{BacklogFence, UnreadData};
use kafka::PartitionId;

use super::{AssignedPartition, PartitionBatch, QueueWindow, WindowState};
use crate::{
    cursor::{QueueHash, ReadPass},
    order::{GroupProgress, MessageTime},
};

/// For each partition, the offset before which a fenced queue's messages are copied.
pub(super) type FenceOffsets = BTreeMap<i32, i64>;

struct WindowFence {
    window: Arc<QueueWindow>,
    queue: QueueHash,
    ends: Arc<FenceOffsets>,
}

impl BacklogFence for WindowFence {
    fn is_reached(&self) -> bool {
        let state = self.window.state.lock();
        let last = state
            .queues
            .get(&self.queue)
            .and_then(|queued| queued.messages.back());
        last.is_none_or(|message| message.end.is_some())
            && state.partitions.iter().all(|(id, assigned)| {
                let next = assigned.cursor.deferred.get(&self.queue);
                next.is_none() || next >= self.ends.get(&id.number)
            })
    }
}

impl WindowState {
    /// Whether a fence and the order allow copying a message. `time` is `None` if order does not matter.
    pub(super) fn admits(
        &self,
        queue: QueueHash,
        partition: i32,
        offset: i64,
        time: Option<MessageTime>,
        lead: i64,
    ) -> bool {
        let fence = self.fences.get(&queue).and_then(std::sync::Weak::upgrade);
        if fence
            .as_ref()
            .is_some_and(|ends| Some(&offset) >= ends.get(&partition))
        {
            return false;
        }
        let Some(time) = time else {
            return true;
        };

        if time.is_import && !self.order.has_seen(partition, offset) {
            return false;
        }

        // Other nodes rely on this bound, because copies are sent without a further check.
        let copies = self.queues.get(&queue).map(|queued| &queued.messages);
        let oldest_copy = copies.and_then(VecDeque::front);
        if oldest_copy.is_some_and(|copy| time.sampled - copy.sampled > lead) {
            return false;
        }

        // A rebalance can move the earlier copies of a series to another node, and leave this one.
        let newest_copy = copies.and_then(VecDeque::back);
        if newest_copy.is_some_and(|copy| time.has_other_layout(copy.partition_count)) {
            return false;
        }

        let has_backlog = self
            .partitions
            .values()
            .any(|assigned| assigned.unread.contains_key(&queue));
        if !has_backlog && !time.is_import && self.order.changed_at.is_none() {
            return true;
        }

        let others = self
            .partitions
            .iter()
            .filter(|(id, _)| id.number != partition);
        let mut fronts = others.filter_map(|(id, assigned)| match assigned.unread.get(&queue) {
            Some(unread) => Some(unread.front),
            None => self.head_front(id, assigned),
        });
        !fronts.any(|front| time.waits_for(front, lead))
            && (fence.is_some() || !self.order.must_wait(queue, time, lead))
    }

    /// The front of the messages that the group member has yet to read.
    fn head_front(&self, id: &PartitionId, assigned: &AssignedPartition) -> Option<MessageTime> {
        let end = self.order.progress.as_ref()?.ends.get(id)?;
        (assigned.cursor.head < *end).then_some(assigned.head_time)
    }

    fn unread(&self, queue: QueueHash) -> Option<UnreadData> {
        let mut total: Option<UnreadData> = None;
        for unread in self
            .partitions
            .values()
            .filter_map(|assigned| assigned.unread.get(&queue))
        {
            let total = total.get_or_insert_default();
            total.records += unread.records.max(0) as u64;
            total.items += unread.items.max(0) as u64;
            total.bytes += unread.bytes.max(0) as u64;
            if unread.front.written > 0 {
                let written = UNIX_EPOCH + Duration::from_millis(unread.front.written as u64);
                total.oldest = Some(total.oldest.unwrap_or(written).min(written));
            }
        }

        // A selected message is part of the backlog until the WAL has its record.
        let mut total = total?;
        if let Some(queued) = self.queues.get(&queue) {
            let newest_first = queued.messages.iter().rev();
            for message in newest_first.take_while(|message| message.end.is_none()) {
                total.records += 1;
                total.items += message.items;
                total.bytes += message.bytes;
            }
        }
        Some(total)
    }

    fn ordered_backlogs(&self) -> HashSet<QueueHash> {
        let unread = self
            .partitions
            .values()
            .flat_map(|assigned| &assigned.unread);
        unread
            .filter(|(_, unread)| unread.is_ordered)
            .map(|(queue, _)| *queue)
            .collect()
    }
}

impl QueueWindow {
    /// Returns `None` if the order needs no snapshot of the group, and otherwise whether it is urgent.
    pub(crate) fn request_progress(&self) -> Option<bool> {
        let mut state = self.state.lock();
        let backlogs = state.ordered_backlogs();
        if state.partitions.is_empty() || backlogs.is_empty() && state.order.changed_at.is_none() {
            state.order.progress = None;
            return None;
        }

        let is_moving = |queue| {
            state
                .queues
                .get(queue)
                .is_none_or(|queued| !queued.is_stalled())
        };
        Some(state.order.progress.is_none() || backlogs.iter().any(is_moving))
    }

    /// Applies a snapshot, unless the partitions have changed since it began.
    pub(crate) fn set_progress(&self, generation: u64, progress: GroupProgress) {
        let state = &mut *self.undelivered();
        if generation != state.order.generation {
            return;
        }

        let earliest_foreign = progress.all_fronts().min().copied();
        let backlogs = state.ordered_backlogs().into_iter();
        let has_copies = |queue| {
            state
                .queues
                .get(&queue)
                .is_some_and(|queued| queued.bytes > 0)
        };
        state
            .order
            .update(progress, backlogs.map(|queue| (queue, has_copies(queue))));

        let heads = state
            .partitions
            .iter()
            .filter_map(|(id, assigned)| state.head_front(id, assigned));
        let earliest = heads.chain(earliest_foreign).min();
        state
            .order
            .changed_at
            .take_if(|changed_at| earliest.is_none_or(|front| front.written >= *changed_at));
    }

    /// The messages of a queue in this node's partitions that are not copied yet.
    pub(crate) fn unread(&self, queue: QueueHash) -> Option<UnreadData> {
        self.state.lock().unread(queue)
    }

    /// The partitions in which a queue has unread messages, if that queue is stalled.
    pub(crate) fn stalled_partitions(&self, queue: QueueHash) -> HashSet<i32> {
        let state = self.state.lock();
        let is_stalled = state
            .queues
            .get(&queue)
            .is_some_and(|queued| queued.is_stalled());
        let deferred = state
            .partitions
            .iter()
            .filter(|(_, assigned)| is_stalled && assigned.unread.contains_key(&queue));
        deferred.map(|(id, _)| id.number).collect()
    }

    /// The number of undelivered items in this node's partitions.
    pub(crate) fn undelivered_items(&self) -> u64 {
        let state = self.undelivered();
        let copies = state.queues.values().flat_map(|queued| &queued.messages);
        let unread = state
            .partitions
            .values()
            .flat_map(|assigned| assigned.unread.values());
        copies
            .map(|message| message.items)
            .chain(unread.map(|unread| unread.items.max(0) as u64))
            .sum()
    }

    /// Where to read the messages that an earlier owner deferred, in order to count them.
    pub(crate) fn uncounted_offsets(&self) -> BTreeMap<PartitionId, i64> {
        let state = self.state.lock();
        state
            .partitions
            .iter()
            .filter_map(|(id, assigned)| Some((id.clone(), assigned.first_uncounted()?)))
            .collect()
    }

    /// Counts a batch that was read at one of the [`Self::uncounted_offsets`].
    pub(crate) fn count_inherited(&self, batch: &PartitionBatch) {
        if let Some(assigned) = self.state.lock().partitions.get_mut(&batch.partition)
            && let ReadPass::CatchUp(from) = batch.pass
            && assigned.first_uncounted() == Some(from)
        {
            assigned.count_inherited(&batch.messages, batch.end);
        }
    }

    pub(crate) fn fence(self: &Arc<Self>, queue: QueueHash) -> Arc<dyn BacklogFence> {
        let mut state = self.state.lock();
        let heads = state
            .partitions
            .iter()
            .map(|(id, assigned)| (id.number, assigned.cursor.head));
        let ends = Arc::new(heads.collect());
        state.fences.retain(|_, ends| ends.strong_count() > 0);
        state.fences.insert(queue, Arc::downgrade(&ends));
        Arc::new(WindowFence {
            window: self.clone(),
            queue,
            ends,
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;
    use crate::{order::LEAD_MAX, window::QueuedMessage};

    fn selected_message() -> QueuedMessage {
        QueuedMessage {
            partition: 0,
            offset: 0,
            tag: 0,
            bytes: 1,
            items: 1,
            sampled: 1,
            partition_count: 2,
            read_at: Instant::now(),
            end: None,
            position: None,
        }
    }

    #[test]
    fn backlog_includes_a_message_until_it_is_in_the_wal() {
        let queue = QueueHash(1);
        let mut state = WindowState::default();
        let queued = state.queues.entry(queue).or_default();
        queued.push(QueuedMessage {
            end: Some(wal::Position::default()),
            ..selected_message()
        });
        queued.push(selected_message());
        assert_eq!(state.unread(queue), None, "live data is not a backlog");

        let id = PartitionId {
            topic: "topic".into(),
            number: 0,
        };
        let assigned = state.partitions.entry(id).or_default();
        assigned.unread.entry(queue).or_default().items = 10;
        assert_eq!(state.unread(queue).unwrap().items, 11);
    }

    #[test]
    fn message_is_not_copied_behind_one_of_another_partition_count() {
        let queue = QueueHash(1);
        let admits = |state: &WindowState, partitions| {
            let time = MessageTime {
                written: 2,
                sampled: 1,
                partitions,
                is_import: false,
            };
            state.admits(queue, 1, 0, Some(time), LEAD_MAX)
        };
        let mut state = WindowState::default();
        assert!(admits(&state, 5));

        state
            .queues
            .entry(queue)
            .or_default()
            .push(selected_message());

        assert!(!admits(&state, 5));
        assert!(admits(&state, 2));
        // Earlier versions do not record the count.
        assert!(admits(&state, 0));
    }

    #[test]
    fn imported_logs_wait_for_older_ones_that_are_not_fetched_yet() {
        let id = |number| PartitionId {
            topic: "topic".into(),
            number,
        };
        let time = MessageTime {
            written: 9 * LEAD_MAX,
            sampled: 4 * LEAD_MAX,
            partitions: 2,
            is_import: true,
        };
        let admits = |state: &WindowState, offset| {
            state.admits(QueueHash(1), 0, offset, Some(time), LEAD_MAX)
        };
        let mut state = WindowState::default();
        state.partitions.entry(id(1)).or_default();
        assert!(!admits(&state, 0), "the other partition's end is unknown");

        state.order.progress = Some(GroupProgress {
            foreign: Vec::new(),
            ends: [(id(0), 1), (id(1), 1)].into(),
        });
        assert!(!admits(&state, 0), "the other partition is unread");

        state.partitions.entry(id(1)).or_default().cursor.head = 1;
        assert!(admits(&state, 0));
        assert!(!admits(&state, 1), "it is newer than the snapshot");
    }
}
