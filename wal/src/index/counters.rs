//! Named counters that persist across restarts. They are written in the same batches as the queues'
//! ledgers.
//!
//! An increment that is part of a commit is durable exactly when its records are. If the commit
//! fails, its records may be on disk without the increment, because the caller will count them
//! again. Any other increment is written with the next group or within 100 ms, or 500 ms while the
//! disk is full.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::format::frame::AtomicWriteBatch;
use crate::format::metadata::{MetadataKey, encode_counter};

/// The number of consecutive counters that share a dirty flag. Every group looks for changed
/// counters, and there are several for each tenant.
const BLOCK: usize = 16;

/// The shared value of a counter.
#[derive(Debug)]
pub(crate) struct CounterCell {
    pub(crate) name: Box<str>,
    count: AtomicU64,
    /// The dirty flag of its block.
    dirty: Arc<AtomicBool>,
}

/// The metadata entry of a counter.
#[derive(Debug)]
struct CounterSlot {
    number: u32,
    /// `None` after the counter has been removed. The slot stays, so that a failed deletion is
    /// repeated like a failed write.
    cell: Option<Arc<CounterCell>>,
    /// The on-disk value, unless it is unknown. An absent entry counts as 0.
    written: Option<u64>,
    /// The same for the backup.
    backed_up: Option<u64>,
}

/// All counters.
#[derive(Debug, Default)]
pub(crate) struct PersistentCounters {
    slots: Vec<CounterSlot>,
    by_name: BTreeMap<Box<str>, usize>,
    /// The slots without a counter.
    vacant: Vec<usize>,
    /// For each block of `slots`, whether a counter in it may differ from its on-disk value.
    dirty: Vec<Arc<AtomicBool>>,
}

impl CounterCell {
    pub(crate) fn get(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    pub(crate) fn add(&self, count: u64) {
        self.count.fetch_add(count, Ordering::Relaxed);
        self.mark_dirty();
    }

    /// Reverts the increment of a group that was not written.
    pub(crate) fn roll_back(&self, count: u64) {
        self.count.fetch_sub(count, Ordering::Relaxed);
        self.mark_dirty();
    }

    /// A swap, unlike a store, also publishes the changes of threads that set the flag earlier.
    fn mark_dirty(&self) {
        self.dirty.swap(true, Ordering::AcqRel);
    }
}

impl PersistentCounters {
    /// Returns the counter with this name, creating it at 0 if necessary.
    pub(crate) fn open(&mut self, name: &str) -> Arc<CounterCell> {
        if let Some(index) = self.by_name.get(name)
            && let Some(cell) = &self.slots[*index].cell
        {
            return cell.clone();
        }

        let number = self.slots.last().map_or(0, |slot| slot.number + 1);
        let index = self
            .vacant
            .pop()
            .unwrap_or_else(|| self.add_slot(number, 0));
        self.fill_slot(index, name, 0)
    }

    /// Restores a counter from disk.
    pub(crate) fn restore(&mut self, number: u32, name: &str, count: u64) {
        if !self.by_name.contains_key(name) {
            let index = self.add_slot(number, count);
            self.fill_slot(index, name, count);
        }
    }

    /// Removes a counter that has no handle, and returns its value.
    pub(crate) fn remove(&mut self, name: &str) -> Option<u64> {
        let index = *self.by_name.get(name)?;
        let slot = &mut self.slots[index];
        let cell = slot.cell.take_if(|cell| Arc::get_mut(cell).is_some())?;
        slot.written = None;
        slot.backed_up = None;
        cell.mark_dirty();

        self.by_name.remove(name);
        self.vacant.push(index);
        Some(cell.get())
    }

    pub(crate) fn count(&self) -> usize {
        self.by_name.len()
    }

    pub(crate) fn cells(&self) -> impl Iterator<Item = &Arc<CounterCell>> {
        self.slots.iter().filter_map(|slot| slot.cell.as_ref())
    }

    /// The number, name and value of every counter.
    pub(crate) fn all(&self) -> impl Iterator<Item = (u32, &str, u64)> {
        self.slots.iter().filter_map(|slot| {
            let cell = slot.cell.as_ref()?;
            Some((slot.number, &*cell.name, cell.get()))
        })
    }

    /// Adds the counters that were changed or removed since the last call.
    pub(crate) fn encode_changes(&mut self, changes: &mut AtomicWriteBatch) {
        // The flag is cleared first, so a concurrent change is either read now or sets it again.
        let blocks = self.slots.chunks_mut(BLOCK).zip(&self.dirty);
        let blocks = blocks.filter(|(_, dirty)| {
            dirty.load(Ordering::Relaxed) && dirty.swap(false, Ordering::AcqRel)
        });
        for slot in blocks.flat_map(|(block, _)| block) {
            let count = slot.cell.as_deref().map_or(0, CounterCell::get);
            if slot.written.replace(count) == Some(count) {
                continue;
            }
            let key = MetadataKey::Counter(slot.number);
            match &slot.cell {
                Some(cell) => changes
                    .metadata
                    .push((key, encode_counter(&cell.name, count))),
                None => changes.deleted_keys.push(key),
            }
        }
    }

    /// The number, name and value of the counters that have changed since the last call, or of all.
    /// A removed counter has only its number.
    pub(crate) fn take_backup_changes(
        &mut self,
        takes_all: bool,
    ) -> impl Iterator<Item = (u32, Option<(&str, u64)>)> {
        self.slots.iter_mut().filter_map(move |slot| {
            let counter = slot.cell.as_deref().map(|cell| (&*cell.name, cell.get()));
            let count = counter.map_or(0, |(_, count)| count);
            let has_changed = slot.backed_up.replace(count) != Some(count);
            let is_taken = if takes_all {
                counter.is_some()
            } else {
                has_changed
            };
            is_taken.then_some((slot.number, counter))
        })
    }

    /// Marks all on-disk values as unknown, so that they are written again.
    pub(crate) fn mark_all_dirty(&mut self) {
        for slot in &mut self.slots {
            slot.written = None;
        }
        for dirty in &self.dirty {
            dirty.swap(true, Ordering::AcqRel);
        }
    }

    fn add_slot(&mut self, number: u32, written: u64) -> usize {
        let index = self.slots.len();
        self.dirty.resize_with(index / BLOCK + 1, Arc::default);
        self.slots.push(CounterSlot {
            number,
            cell: None,
            written: Some(written),
            backed_up: None,
        });
        index
    }

    fn fill_slot(&mut self, index: usize, name: &str, count: u64) -> Arc<CounterCell> {
        let cell = Arc::new(CounterCell {
            name: name.into(),
            count: AtomicU64::new(count),
            dirty: self.dirty[index / BLOCK].clone(),
        });
        self.by_name.insert(name.into(), index);
        self.slots[index].backed_up = None;
        self.slots[index].cell.insert(cell).clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take_changes(counters: &mut PersistentCounters) -> AtomicWriteBatch {
        let mut changes = AtomicWriteBatch::default();
        counters.encode_changes(&mut changes);
        changes
    }

    #[test]
    fn each_change_is_reported_once_in_every_block() {
        let mut counters = PersistentCounters::default();
        let names = (0..=2 * BLOCK).map(|number| number.to_string());
        let cells: Vec<_> = names.map(|name| counters.open(&name)).collect();
        for (number, cell) in (0..).zip(&cells) {
            let entry = |count| {
                (
                    MetadataKey::Counter(number),
                    encode_counter(&cell.name, count),
                )
            };
            assert!(take_changes(&mut counters).metadata.is_empty());
            cell.add(5);
            assert_eq!(take_changes(&mut counters).metadata, [entry(5)]);
            cell.roll_back(2);
            assert_eq!(take_changes(&mut counters).metadata, [entry(3)]);
        }
        counters.mark_all_dirty();
        assert_eq!(take_changes(&mut counters).metadata.len(), cells.len());
    }

    #[test]
    fn deletion_is_repeated_after_a_failed_write() {
        let mut counters = PersistentCounters::default();
        counters.restore(7, "a", 1);
        assert_eq!(counters.remove("a"), Some(1));
        for _ in 0..2 {
            assert_eq!(
                take_changes(&mut counters).deleted_keys,
                [MetadataKey::Counter(7)]
            );
            assert!(take_changes(&mut counters).deleted_keys.is_empty());
            counters.mark_all_dirty();
        }
    }
}
