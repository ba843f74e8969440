//! Applies the WAL's limits to the queues that hold dead letters.

use crate::batch::{dead_letters_of, has_capped_letters};

/// Makes a queue of dead letters yield its unprotected part to live data, and applies the cap
/// if its name has one.
pub(crate) fn limit_dead_letters(queue: &wal::Queue) {
    let Some(destination) = dead_letters_of(queue.name()) else {
        return;
    };
    let pool = wal::Pool::Destination(destination.into());
    if has_capped_letters(queue.name()) {
        queue.make_capped(pool);
    } else {
        queue.make_expendable(pool);
    }
}

/// Applies the limits to the letters of an earlier run.
pub(crate) fn limit_stored_dead_letters(wal: &wal::Wal) {
    for name in wal.queue_names(|name| dead_letters_of(name).is_some()) {
        if let Some(queue) = wal.find_queue(&name) {
            limit_dead_letters(&queue);
        }
    }
}
