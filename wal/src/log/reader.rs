//! The queue reader. It dispatches records in order: from memory while it keeps up, and from disk
//! otherwise.

use std::fmt;
use std::sync::atomic::Ordering;

use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use crate::error::Error;
use crate::format::record::Record;
use crate::index::dispatch::{DispatchedRecord, ReadRange};
use crate::log::fetch::RecordChunk;
use crate::log::queue::{Position, Queue};
use crate::options::{READ_CHUNK_BYTES, READ_CHUNK_BYTES_MIN};

/// A chunk may use at most this fraction (1/n) of the remaining chunk memory, so that many readers
/// can progress.
const CHUNK_PART: usize = 8;

/// A dispatched record. It stays pending until its position is acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The position to acknowledge.
    pub position: Position,
    /// The record as it was appended.
    pub record: Record,
    /// Whether it was also dispatched before the last restart, so the destination may have it.
    pub replayed: bool,
}

/// The only reader of a queue. Dropping it allows a new reader.
pub struct Reader {
    queue: Queue,
    chunk: Option<RecordChunk>,
    pending_fetch: Option<oneshot::Receiver<Result<RecordChunk, Error>>>,
    /// Whether a whole chunk has been consumed. Until then nothing is prefetched, because each retry
    /// during an outage has a new reader that needs only the first records.
    is_draining: bool,
    /// A read watermark that has not been persisted yet.
    unpersisted_watermark: Option<u64>,
    watermark_write: Option<oneshot::Receiver<()>>,
}

impl Reader {
    pub(crate) fn new(queue: Queue) -> Self {
        Self {
            queue,
            chunk: None,
            pending_fetch: None,
            is_draining: false,
            unpersisted_watermark: None,
            watermark_write: None,
        }
    }

    /// The queue it reads.
    pub fn queue(&self) -> &Queue {
        &self.queue
    }

    /// Waits for the next record. Cancel-safe, and can be called again after an error.
    pub async fn next(&mut self) -> Result<Entry, Error> {
        loop {
            if let Some(entry) = self.try_next()? {
                return Ok(entry);
            }
            self.wait().await?;
        }
    }

    /// Returns the next record if it is in memory. Otherwise starts fetching it from disk.
    pub fn try_next(&mut self) -> Result<Option<Entry>, Error> {
        loop {
            if let Some(dispatched) = self.next_of_chunk() {
                return Ok(Some(self.dispatch(dispatched)));
            }

            let popped = self.queue.shared.index().pop_tail(self.queue.id);
            if let Some(dispatched) = popped {
                return Ok(Some(self.dispatch(dispatched)));
            }
            if !self.take_chunk()? {
                return Ok(None);
            }
        }
    }

    /// Persists the read watermark, so that the records dispatched so far are [`Entry::replayed`]
    /// after a kill. Call it before sending; otherwise the watermark is persisted a few
    /// milliseconds later. Cancel-safe.
    ///
    /// The write runs on a blocking thread, because a stalled disk blocks the writing thread.
    pub async fn persist_watermark(&mut self) {
        loop {
            if let Some(watermark_write) = &mut self.watermark_write {
                // It fails only when the runtime shuts down.
                let _ = watermark_write.await;
                self.watermark_write = None;
            }

            let Some(end) = self.unpersisted_watermark.take() else {
                return;
            };
            self.watermark_write = Some(self.queue.shared.write_watermark(self.queue.id, end));
        }
    }

    /// Frees the records that were read ahead, and continues at the oldest pending record, as a new
    /// reader does.
    pub fn rewind(&mut self) {
        self.chunk = None;
        self.pending_fetch = None;
        self.is_draining = false;

        let mut index = self.queue.shared.index();
        if let Some(queue) = index.queues.get_mut(&self.queue.id) {
            let freed = queue.rewind();
            index.tails_bytes -= freed;
        }
    }

    fn dispatch(&mut self, dispatched: DispatchedRecord) -> Entry {
        if dispatched.first {
            self.unpersisted_watermark = Some(dispatched.sequence + 1);
        }
        Entry {
            position: Position(dispatched.sequence),
            record: dispatched.record,
            replayed: dispatched.replayed,
        }
    }

    /// Takes the next record from the chunk, and releases the chunk when it is exhausted.
    fn next_of_chunk(&mut self) -> Option<DispatchedRecord> {
        let chunk = self.chunk.as_mut()?;
        let mut index = self.queue.shared.index();
        while let Some(stored) = chunk.records.pop_front() {
            if let Some(dispatched) = index.dispatch(self.queue.id, &stored) {
                return Some(dispatched);
            }
        }
        drop(index);
        self.finish_chunk();
        None
    }

    /// Releases the chunk after all its records were dispatched or skipped.
    fn finish_chunk(&mut self) {
        if let Some(chunk) = self.chunk.take() {
            self.is_draining = true;
            let shared = &self.queue.shared;
            let mut index = shared.index();
            index.finish_scan(self.queue.id, chunk.end);
            let corruptions = std::mem::take(&mut index.unreported_corruptions);
            drop(index);

            for corruption in corruptions {
                shared.metrics.record_corruption(corruption);
            }
            self.queue.shared.schedule_progress_write();
        }
    }

    /// Takes the next chunk if it has arrived and prefetches the following one. Returns false if no
    /// chunk is available.
    fn take_chunk(&mut self) -> Result<bool, Error> {
        if self.pending_fetch.is_none() {
            self.fetch(0);
        }
        let Some(pending_fetch) = self.pending_fetch.as_mut() else {
            return Ok(false);
        };

        let result = match pending_fetch.try_recv() {
            Ok(result) => result,
            Err(TryRecvError::Empty) => return Ok(false),
            Err(TryRecvError::Closed) => Err(Error::Closed),
        };
        self.receive(result).map(|()| true)
    }

    fn receive(&mut self, result: Result<RecordChunk, Error>) -> Result<(), Error> {
        self.pending_fetch = None;
        let chunk = result?;
        let end = chunk.end;
        self.chunk = Some(chunk);

        let shared = &self.queue.shared;
        // Without memory for a second chunk, the next one is fetched when this one is exhausted.
        let held_bytes = shared.chunks.load(Ordering::Relaxed);
        if self.is_draining && held_bytes <= shared.options.chunks_bytes / 2 {
            self.fetch(end);
        }
        Ok(())
    }

    fn fetch(&mut self, after: u64) {
        let shared = &self.queue.shared;
        let mut index = shared.index();
        let range = index.plan_read(self.queue.id, after, shared.options.tail_bytes);
        drop(index);

        let held_bytes = shared.chunks.load(Ordering::Relaxed);
        let share = shared.options.chunks_bytes.saturating_sub(held_bytes) / CHUNK_PART;
        let bytes = share.clamp(READ_CHUNK_BYTES_MIN, READ_CHUNK_BYTES);
        let range = range.map(|range| ReadRange { bytes, ..range });
        self.pending_fetch = range.map(|range| shared.fetcher.fetch(shared, range));
    }

    /// Waits until something may have changed.
    async fn wait(&mut self) -> Result<(), Error> {
        if self.queue.shared.is_closed() {
            return Err(Error::Closed);
        }
        if let Some(pending_fetch) = self.pending_fetch.as_mut() {
            let result = pending_fetch.await.unwrap_or(Err(Error::Closed));
            return self.receive(result);
        }

        if !self
            .queue
            .shared
            .index()
            .queues
            .contains_key(&self.queue.id)
        {
            return Err(Error::NoQueue {
                queue: self.queue.name.to_string(),
            });
        }

        self.queue.wake.notified().await;
        Ok(())
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let mut index = self.queue.shared.index();
        let Some(queue) = index.queues.get_mut(&self.queue.id) else {
            return;
        };
        queue.has_reader = false;
        let freed = queue.rewind();
        index.tails_bytes -= freed;
        drop(index);
        // Pass on a wakeup that the next reader may need.
        self.queue.wake.notify_one();
    }
}

impl fmt::Debug for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Reader").field(&self.queue.name).finish()
    }
}
