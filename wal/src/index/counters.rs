//! Named counters that persist across restarts. They are written in the same batches as the queues'
//! ledgers.
//!
//! An increment that is part of a commit is durable exactly when its records are. If the commit
//! fails, its records may be on disk without the increment, because the caller will count them
//! again. Any other increment is written with the next group or within 100 ms, or 500 ms while the
//! disk is full.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Marks a counter whose on-disk value is unknown.
const UNKNOWN: u64 = u64::MAX;

/// The shared value of a counter.
#[derive(Debug)]
pub(crate) struct CounterCell {
    pub(crate) name: Box<str>,
    count: AtomicU64,
}

/// All counters, each with the number that is its metadata key.
#[derive(Debug, Default)]
pub(crate) struct PersistentCounters {
    cells: Vec<(u32, Arc<CounterCell>, u64)>,
    by_name: BTreeMap<Box<str>, usize>,
}

impl CounterCell {
    pub(crate) fn get(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    pub(crate) fn add(&self, count: u64) {
        self.count.fetch_add(count, Ordering::Relaxed);
    }

    /// Reverts the increment of a group that was not written.
    pub(crate) fn take_back(&self, count: u64) {
        self.count.fetch_sub(count, Ordering::Relaxed);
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
        for (number, cell, written) in &mut self.cells {
            let count = cell.get();
            if count != *written {
                *written = count;
                changed.push((*number, &*cell.name, count));
            }
        }
        changed
    }

    /// Marks all on-disk values as unknown, so that they are written again.
    pub(crate) fn forget_written(&mut self) {
        for (_, _, written) in &mut self.cells {
            *written = UNKNOWN;
        }
    }

    fn insert(&mut self, number: u32, name: &str, count: u64) -> Arc<CounterCell> {
        if let Some(at) = self.by_name.get(name) {
            return self.cells[*at].1.clone();
        }
        let cell = Arc::new(CounterCell {
            name: name.into(),
            count: AtomicU64::new(count),
        });
        self.by_name.insert(name.into(), self.cells.len());
        self.cells.push((number, cell.clone(), count));
        cell
    }
}
