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

/// Marks a counter whose on-disk value is unknown.
const UNKNOWN: u64 = u64::MAX;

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

/// All counters, each with the number that is its metadata key.
#[derive(Debug, Default)]
pub(crate) struct PersistentCounters {
    cells: Vec<(u32, Arc<CounterCell>, u64)>,
    by_name: BTreeMap<Box<str>, usize>,
    /// For each block of `cells`, whether a counter in it may differ from its on-disk value.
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
        let number = self.cells.last().map_or(0, |(number, ..)| number + 1);
        self.insert(number, name, 0)
    }

    /// Restores a counter from disk.
    pub(crate) fn restore(&mut self, number: u32, name: &str, count: u64) {
        self.insert(number, name, count);
    }

    pub(crate) fn cells(&self) -> impl Iterator<Item = &Arc<CounterCell>> {
        self.cells.iter().map(|(_, cell, _)| cell)
    }

    /// The number, name and value of every counter.
    pub(crate) fn all(&self) -> impl Iterator<Item = (u32, &str, u64)> {
        let cells = self.cells.iter();
        cells.map(|(number, cell, _)| (*number, &*cell.name, cell.get()))
    }

    /// The number, name and value of each counter that changed since the last call.
    pub(crate) fn changed(&mut self) -> Vec<(u32, &str, u64)> {
        let mut changed = Vec::new();
        // The flag is cleared first, so a concurrent change is either read now or sets it again.
        let blocks = self.cells.chunks_mut(BLOCK).zip(&self.dirty);
        let blocks = blocks.filter(|(_, dirty)| {
            dirty.load(Ordering::Relaxed) && dirty.swap(false, Ordering::AcqRel)
        });
        for (number, cell, written) in blocks.flat_map(|(block, _)| block) {
            let count = cell.get();
            if count != *written {
                *written = count;
                changed.push((*number, &*cell.name, count));
            }
        }
        changed
    }

    /// Marks all on-disk values as unknown, so that they are written again.
    pub(crate) fn mark_all_dirty(&mut self) {
        for (_, cell, written) in &mut self.cells {
            *written = UNKNOWN;
            cell.mark_dirty();
        }
    }

    fn insert(&mut self, number: u32, name: &str, count: u64) -> Arc<CounterCell> {
        if let Some(index) = self.by_name.get(name) {
            return self.cells[*index].1.clone();
        }

        let block = self.cells.len() / BLOCK;
        self.dirty.resize_with(block + 1, Arc::default);
        let cell = Arc::new(CounterCell {
            name: name.into(),
            count: AtomicU64::new(count),
            dirty: self.dirty[block].clone(),
        });

        self.by_name.insert(name.into(), self.cells.len());
        self.cells.push((number, cell.clone(), count));
        cell
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_change_is_reported_once_in_every_block() {
        let mut counters = PersistentCounters::default();
        let names = (0..=2 * BLOCK).map(|number| number.to_string());
        let cells: Vec<_> = names.map(|name| counters.open(&name)).collect();
        for (number, cell) in (0..).zip(&cells) {
            assert!(counters.changed().is_empty());
            cell.add(5);
            assert_eq!(counters.changed(), [(number, &*cell.name, 5)]);
            cell.roll_back(2);
            assert_eq!(counters.changed(), [(number, &*cell.name, 3)]);
        }
        counters.mark_all_dirty();
        assert_eq!(counters.changed().len(), cells.len());
    }
}
