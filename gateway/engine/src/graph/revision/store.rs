//! Keeps the texts of a component's revisions in a queue of the WAL, one in each record. An
//! adoption therefore copies them with the data.

use std::{
    collections::HashSet,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use crate::{batch::revisions_name, error::ComponentError};

/// The bytes that are read at a time.
const READ_BYTES: usize = 1 << 20;

/// How long to wait for a record before checking whether it was corrupt.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Reads the stored texts of a component, oldest first.
pub(crate) async fn read_revision_texts(
    wal: &wal::Wal,
    component: &str,
) -> Result<Vec<Bytes>, wal::Error> {
    let Some(queue) = wal.find_queue(&revisions_name(component)) else {
        return Ok(Vec::new());
    };
    let read = move || {
        let mut texts = Vec::new();
        let mut next = Some(wal::Position::default());
        while let Some(from) = next {
            let records;
            (records, next) = queue.peek(from, READ_BYTES)?;
            // A slice would keep the whole buffer that it was read into.
            texts.extend(records.iter().map(|it| Bytes::copy_from_slice(&it.payload)));
        }
        Ok(texts)
    };
    let texts = wal::spawn_blocking(read).await;
    texts.unwrap_or(Err(wal::Error::Closed))
}

/// Returns when the text is durable.
pub(super) async fn append_text(
    wal: &wal::Wal,
    component: &str,
    text: Bytes,
) -> Result<(), ComponentError> {
    let (opener, name) = (wal.clone(), revisions_name(component));
    // Creating a queue blocks on an fsync.
    let opened = wal::spawn_blocking(move || opener.queue(&name, wal::QueueLimits::default()));
    let queue = opened.await.unwrap_or(Err(wal::Error::Closed))?;
    queue.mark_as_state();

    let record = wal::Record {
        payload: text,
        attributes: Bytes::new(),
        items: 0,
        accepted_at: SystemTime::now(),
    };
    let queues = (&queue.unlimited()).into();
    Ok(wal.commit(vec![wal::Append { queues, record }]).await?)
}

/// Removes the texts with these hashes.
pub(super) async fn remove_texts(
    wal: &wal::Wal,
    component: &str,
    hashes: &HashSet<u64>,
) -> Result<(), wal::Error> {
    let Some(queue) = wal.find_queue(&revisions_name(component)) else {
        return Ok(());
    };
    let mut reader = queue.reader()?;
    let mut staying = 0;
    while queue.pending_records() > staying {
        let Ok(entry) = tokio::time::timeout(READ_TIMEOUT, reader.next()).await else {
            continue;
        };
        let entry = entry?;
        if hashes.contains(&xxh3_64(&entry.record.payload)) {
            queue.ack(entry.position, wal::Outcome::Delivered);
        } else {
            staying += 1;
        }
    }
    queue.save_acks();
    Ok(())
}
