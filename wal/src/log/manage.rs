//! Creates, renames and removes queues. The writer does this, so no group is in progress, and each
//! change is fsynced before it completes.

use std::collections::{BTreeMap, BTreeSet};

use crate::error::Error;
use crate::format::frame::AtomicWriteBatch;
use crate::format::metadata::{MetadataKey, encode_members};
use crate::log::NAME_BYTES_MAX;
use crate::log::stats::{self, QueueStats};
use crate::log::writer::WalWriter;
use crate::options::QueueLimits;

/// The drop reason for the pending items of a removed queue.
const REMOVED: &str = "removed";

impl WalWriter {
    pub(crate) fn create(&mut self, name: &str, limits: QueueLimits) -> Result<u32, Error> {
        self.ensure_writable()
            .map_err(|error| Error::Store(error.to_string()))?;
        self.raise_format_for(name)?;

        let mut index = self.shared.index();
        if let Some(id) = index.queue_id(name) {
            return Ok(id);
        }

        let id = index.create_queue(name, limits);
        let mut changes = AtomicWriteBatch::default();
        changes
            .metadata
            .push((MetadataKey::Queue(id), name.as_bytes().to_vec()));
        index.encode_progress(
            &BTreeSet::from([id]),
            &BTreeMap::new(),
            &mut changes.metadata,
        );
        changes
            .metadata
            .push((MetadataKey::Clock, index.next_ids.encode()));
        drop(index);

        self.put(&changes, true).map(|()| id).map_err(|error| {
            self.shared.index().remove_queue(id);
            Error::Store(self.handle_write_error(&error).to_string())
        })
    }

    pub(crate) fn rename(&mut self, names: &[(String, String)]) -> Result<(), Error> {
        self.ensure_open()
            .map_err(|error| Error::Store(error.to_string()))?;

        let mut index = self.shared.index();
        let mut taken = BTreeSet::new();
        for (_, new) in names {
            if new.is_empty() || new.len() > NAME_BYTES_MAX {
                return Err(Error::BadName {
                    limit: NAME_BYTES_MAX,
                });
            }
            if index.queue_id(new).is_some() || !taken.insert(new) {
                return Err(Error::Store(format!("a queue named {new:?} exists")));
            }
        }

        let mut changes = AtomicWriteBatch::default();
        let mut renamed = Vec::new();
        for (old, new) in names {
            if let Some(id) = index.queue_id(old) {
                index.rename_queue(id, new);
                let entry = (MetadataKey::Queue(id), new.as_bytes().to_vec());
                changes.metadata.push(entry);
                renamed.push((id, old));
            }
        }
        drop(index);

        if let Err(error) = self.put(&changes, true) {
            for (id, old) in renamed {
                self.shared.index().rename_queue(id, old);
            }
            return Err(Error::Store(self.handle_write_error(&error).to_string()));
        }
        for (id, _) in renamed {
            if let Some(queue) = self.shared.index().queues.get_mut(&id) {
                queue.pool = None;
            }
        }
        Ok(())
    }

    pub(crate) fn remove(&mut self, id: u32, if_unused: bool) -> Result<Option<QueueStats>, Error> {
        self.ensure_open()
            .map_err(|error| Error::Store(error.to_string()))?;

        let mut index = self.shared.index();
        let queue = index.queues.get(&id);
        if if_unused
            && queue.is_some_and(|queue| queue.has_reader || index.pending(queue).records > 0)
        {
            return Ok(None);
        }

        let stats = queue.map(|queue| stats::collect_queue_stats(&index, queue));
        let (Some(mut stats), Some((state, orphans))) = (stats, index.remove_queue(id)) else {
            return Err(Error::NoQueue {
                queue: format!("#{id}"),
            });
        };

        if stats.items > 0 {
            *stats.dropped.entry(REMOVED.to_owned()).or_default() += stats.items;
        }
        stats.records = 0;
        stats.items = 0;
        stats.bytes = 0;
        stats.oldest = None;

        let mut changes = AtomicWriteBatch {
            deleted_keys: vec![MetadataKey::Queue(id), MetadataKey::Progress(id)],
            ..AtomicWriteBatch::default()
        };
        for stream in state.cursors.keys() {
            if let Some(entry) = index.streams.get(stream) {
                let members = encode_members(&entry.members);
                changes
                    .metadata
                    .push((MetadataKey::Stream(*stream), members));
            }
        }
        for &stream in &orphans {
            changes
                .deleted_keys
                .extend([MetadataKey::Stream(stream), MetadataKey::Head(stream)]);
            changes.trims.push((stream, 0, u64::MAX));
        }
        drop(index);

        if let Err(error) = self.put(&changes, true) {
            return Err(Error::Store(self.handle_write_error(&error).to_string()));
        }
        // Only after the write, because a failure restores the queue and its streams.
        self.shared.index().discarded.extend(orphans);
        self.lower_format_after(&stats.name);
        Ok(Some(stats))
    }
}
