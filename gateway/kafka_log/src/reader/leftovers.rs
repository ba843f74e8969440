//! The copies that an earlier reader left in the WAL, for example in a crash.

use std::collections::{BTreeSet, HashMap};

use engine::batch::{QueueKey, QueueLocation, component_of};

use super::TopicReader;
use crate::{
    copies::{self, CopyOrigin},
    cursor::QueueHash,
};

/// The copies whose messages were not read again yet, by queue name and tag.
#[derive(Default)]
pub(super) struct LeftoverCopies(HashMap<String, HashMap<u64, (wal::Position, CopyOrigin)>>);

impl LeftoverCopies {
    /// Searches all queues of the reader's component, because an edit can rename those of an endpoint.
    pub(super) async fn find(reader: &TopicReader) -> Result<Self, wal::Error> {
        let wal = reader.log.ctx.services().wal();
        let component = component_of(&reader.destination);
        let mut leftovers = Self::default();
        for name in wal.queue_names(|name| name.starts_with(component)) {
            if let Some(queue) = wal.find_queue(&name) {
                let pending = copies::find_pending(&queue, queue.first_pending()).await?;
                leftovers.0.insert(
                    name,
                    pending.into_iter().map(|copy| (copy.1.tag, copy)).collect(),
                );
            }
        }
        leftovers.0.retain(|_, copies| !copies.is_empty());
        Ok(leftovers)
    }

    /// The position of the leftover copy of a record.
    pub(super) fn position_of(
        &self,
        queue: &wal::Queue,
        record: &wal::Record,
    ) -> Option<wal::Position> {
        Some(
            self.0
                .get(queue.name())?
                .get(&CopyOrigin::read(record)?.tag)?
                .0,
        )
    }

    /// Like [`Self::position_of`], and forgets the copy.
    pub(super) fn take(
        &mut self,
        queue: &wal::Queue,
        record: &wal::Record,
    ) -> Option<wal::Position> {
        Some(
            self.0
                .get_mut(queue.name())?
                .remove(&CopyOrigin::read(record)?.tag)?
                .0,
        )
    }

    /// Removes the copies whose messages go to another node or another queue, or count as unread.
    pub(super) async fn remove_unowned(&mut self, reader: &TopicReader) -> Result<(), wal::Error> {
        let services = reader.log.ctx.services();
        let window = &reader.topic.window;
        let owned = window.assignment().partitions;
        let Some(layout) = reader.topic.state.lock().layout else {
            return Ok(());
        };

        for (name, leftovers) in &mut self.0 {
            let (Some(queue), Some((_, key))) =
                (services.wal().find_queue(name), QueueKey::parse(name))
            else {
                continue;
            };
            // Kafka may delete an old message before another node has read it.
            if queue.pending_records() == 0 || queue.oldest_age_max() > Some(layout.retention / 2) {
                continue;
            }

            let is_renamed = *name != key.queue_name(&reader.destination, QueueLocation::First);
            let stalled = window.stalled_partitions(QueueHash::from_key(&key));
            let unowned = leftovers.extract_if(|_, (position, origin)| {
                origin.topic == window.topic_hash
                    && (is_renamed
                        || !owned.contains(&origin.partition)
                        || stalled.contains(&origin.partition))
                    && queue.is_pending(*position)
            });
            let positions: BTreeSet<_> = unowned.map(|(_, (position, _))| position).collect();
            if !positions.is_empty() {
                copies::remove_records(services, &queue, positions).await?;
            }
        }
        Ok(())
    }
}
