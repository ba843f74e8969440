//! Applies the WAL's limits to the queues that hold dead letters.

use crate::batch::QueueKind;

/// Makes a queue of dead letters yield its unprotected part to live data, and applies the cap
/// if its name has one.
pub(crate) fn limit_dead_letters(queue: &wal::Queue) {
    let QueueKind::DeadLetters {
        destination,
        is_capped,
        ..
    } = QueueKind::parse(queue.name())
    else {
        return;
    };
    let pool = wal::Pool::Destination(destination.into());
    if is_capped {
        queue.make_capped(pool);
    } else {
        queue.make_expendable(pool);
    }
}

/// Applies the limits to the letters of an earlier run.
pub(crate) fn limit_stored_dead_letters(wal: &wal::Wal) {
    for name in wal.queue_names(|name| QueueKind::parse(name).is_dead_letters()) {
        if let Some(queue) = wal.find_queue(&name) {
            limit_dead_letters(&queue);
        }
    }
}
