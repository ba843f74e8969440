//! Finds the items that stateful components have not finished, for the adoption of their WAL.
//!
//! A record stays queued while any of its items waits. The progress that keeps a restart from
//! repeating the others refers to positions, so those items must not reach another WAL.

use wal::offline::{FindRemainder, QueueRemainders, Remainder};

use crate::{
    batch::{QueueKey, QueueLocation},
    graph::{ComponentRegistry, ReadProgress, StoredQueue},
    ingest::PROGRESS_PREFIX,
};

/// Reads the progress of all stateful components that have pending records. Blocks.
///
/// # Errors
/// If the WAL cannot be read.
pub fn read_remainders(
    wal: &wal::Wal,
    registry: &ComponentRegistry,
) -> Result<QueueRemainders, wal::Error> {
    let mut remainders = QueueRemainders::new();
    for name in wal.queue_names(|_| true) {
        if let Some((component, key)) = QueueKey::parse(&name)
            && key.queue_name(component, QueueLocation::First) == name
            && let Some(read) = progress_reader(registry, component)
            && let Some(queue) = wal.find_queue(&name).filter(|it| it.pending_records() > 0)
        {
            let stored = StoredQueue {
                wal,
                component,
                key,
                queue,
            };
            remainders.insert(name.clone(), read(&stored)?);
        }
    }
    Ok(remainders)
}

fn progress_reader(registry: &ComponentRegistry, component: &str) -> Option<ReadProgress> {
    let (name, _label) = component.rsplit('/').next()?.rsplit_once('.')?;
    registry.definition(name)?.read_progress
}

/// The [`ReadProgress`] of a component that stores its last finished record in the counter of
/// [`InputBacklog::open_progress`](super::InputBacklog::open_progress).
///
/// # Errors
/// If the queue's name is too long.
pub fn read_progress_counter(stored: &StoredQueue<'_>) -> Result<FindRemainder, wal::Error> {
    let name = format!("{PROGRESS_PREFIX}{}", stored.queue.name());
    let finished = stored.wal.open_counter(&name)?.get();
    Ok(Box::new(move |position, _| {
        if finished > 0 && position.sequence() <= finished {
            Remainder::Nothing
        } else {
            Remainder::Whole
        }
    }))
}
