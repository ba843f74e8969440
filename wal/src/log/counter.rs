//! The public handle of a [persistent counter](crate::index::counters).

use std::fmt;
use std::sync::Arc;

use crate::index::counters::CounterCell;
use crate::log::shared::SharedState;

/// A named counter in a WAL. Cheap to clone; all handles with one name share the counter.
#[derive(Clone)]
pub struct PersistentCounter {
    pub(crate) cell: Arc<CounterCell>,
    pub(crate) shared: Arc<SharedState>,
}

impl PersistentCounter {
    /// The counter's name.
    pub fn name(&self) -> &str {
        &self.cell.name
    }

    /// The value, accumulated across restarts.
    pub fn get(&self) -> u64 {
        self.cell.get()
    }

    /// Increments the counter.
    pub fn add(&self, count: u64) {
        self.cell.add(count);
        self.shared.schedule_counter_write();
    }
}

impl fmt::Debug for PersistentCounter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PersistentCounter({:?}, {})", self.name(), self.get())
    }
}
