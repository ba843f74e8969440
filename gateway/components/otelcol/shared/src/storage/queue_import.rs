//! Imports the unsent requests in a Collector's or Alloy's persistent queue, once and without
//! modifying the file.
//!
//! Progress is recorded in the same commit as the imported data.

use std::{
    convert::Infallible,
    fs::File,
    future::pending,
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use engine::{
    batch::{Batch, BatchContext, Consumer, OtlpPayload, Payload, RefusalKind},
    graph::{ComponentContext, ComponentError},
    ingest::Intake,
};
use prost::Message;
use protos::{Budget, Signal};
use rustix::fs::{FlockOperation, flock};
use support::positions::PositionStore;
use tokio::time::sleep;
use xxhash_rust::xxh64::xxh64;

use super::{BUCKET, bolt::BoltBucket, find_storage_files};

/// How often to check whether the other process has released the file.
const LOCK_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The first byte of a request that was stored with its context.
const WITH_CONTEXT: u8 = 0x0D;

/// Imports the queues left for one exporter.
pub struct QueueImporter<'a> {
    pub ctx: &'a ComponentContext,
    /// The exporter to submit requests to.
    pub to: &'a dyn Consumer,
    /// The storage directory, if one is configured.
    pub folder: Option<&'a Path>,
    /// The Collector's type names for this exporter.
    pub kinds: &'a [&'a str],
}

/// A Collector's persistent queue.
struct PersistentQueue {
    bucket: BoltBucket,
    /// Request indexes in delivery order.
    requests: Vec<u64>,
}

/// Queue metadata, stored under a single key since Collector 0.130.
#[derive(Clone, PartialEq, Message)]
struct QueueMetadata {
    #[prost(fixed64, tag = "3")]
    read: u64,
    #[prost(fixed64, tag = "4")]
    written: u64,
    #[prost(fixed64, repeated, tag = "5")]
    in_flight: Vec<u64>,
}

/// A request stored with its context.
#[derive(Clone, PartialEq, Message)]
struct StoredQueueRequest {
    #[prost(bytes = "bytes", tag = "3")]
    data: Bytes,
}

impl QueueImporter<'_> {
    /// Runs the import alongside `delivery`, until that finishes.
    pub async fn run_alongside<T>(&self, delivery: impl Future<Output = T>) -> T {
        tokio::select! {
            ended = delivery => ended,
            never = self.import() => match never {},
        }
    }

    /// Imports all queues, then waits forever.
    async fn import(&self) -> Infallible {
        if let Some(directory) = self.folder {
            for signal in [Signal::Logs, Signal::Metrics, Signal::Traces] {
                let ending = format!("_{signal}");
                match find_storage_files(directory, "exporter", self.kinds, self.ctx.id(), &ending)
                {
                    Ok(paths) => self.queues(signal, &paths).await,
                    Err(error) => self.log_failure(directory, &error.to_string()),
                }
            }
        }
        pending().await
    }

    async fn queues(&self, signal: Signal, paths: &[PathBuf]) {
        for path in paths {
            if let Err(why) = self.queue(signal, path).await {
                self.log_failure(path, &why.to_string());
            }
        }
    }

    fn log_failure(&self, path: &Path, why: &str) {
        let component = self.ctx.id();
        let path = path.display();
        tracing::error!(%component, "failed to import the queue in {path}: {why}");
    }

    async fn queue(&self, signal: Signal, path: &Path) -> Result<(), ComponentError> {
        let Some(queue) = self.open(path).await.map_err(|error| error.to_string())? else {
            return Ok(());
        };

        let positions = PositionStore::open(self.ctx.services(), self.ctx.id(), ["unsent"]).await?;
        let key = xxh64(path.as_os_str().as_encoded_bytes(), 0).max(1);
        let position = positions.for_key(key)?;
        let imported = position.get().map_or(0, |[imported]| imported);

        let mut items = 0;
        for (ordinal, number) in (1..)
            .zip(&queue.requests)
            .skip(usize::try_from(imported).unwrap_or(usize::MAX))
        {
            let request = queue.request(*number).map_err(|error| error.to_string())?;
            let notes = position.to([ordinal]);
            match request.map(|body| to_batch(signal, body)) {
                Some(Ok(batch)) => {
                    items += batch.items();
                    self.submit(batch, notes).await;
                }
                Some(Err(why)) => {
                    tracing::error!(path = %path.display(), number, "skipping a queued request: {why}");
                    position.set([ordinal]);
                }
                // The request was sent, but the queue's metadata was not updated.
                None => position.set([ordinal]),
            }
        }

        if items > 0 {
            let component = self.ctx.id();
            let path = path.display();
            tracing::info!(%component, %signal, items, "imported unsent data from {path}");
        }
        Ok(())
    }

    /// Opens a queue, if it exists, waiting until no other process has it locked.
    async fn open(&self, path: &Path) -> io::Result<Option<PersistentQueue>> {
        let mut has_logged = false;
        loop {
            let at = path.to_owned();
            let opened = engine::task::run_blocking(move || PersistentQueue::open(&at)).await;
            match opened.map_err(io::Error::other)? {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    if !has_logged {
                        let component = self.ctx.id();
                        let path = path.display();
                        tracing::warn!(%component, "{path} is in use by another process; it will be imported when \
                             that process exits");
                    }
                    has_logged = true;
                    sleep(LOCK_RETRY_INTERVAL).await;
                }
                opened => return opened.map(Some),
            }
        }
    }

    /// Submits a request, retrying until it is in the WAL or is rejected permanently.
    async fn submit(&self, batch: Batch, notes: Vec<(wal::PersistentCounter, u64)>) {
        let intake = Intake::behind_backlog(self.ctx);
        loop {
            let submitted = intake.submit_counting(self.to, batch.clone(), notes.clone());
            let refusal = match submitted.await {
                Ok(_) => return,
                Err(refusal) => refusal,
            };
            match refusal.kind {
                RefusalKind::Unavailable { retry_after }
                | RefusalKind::Throttled { retry_after } => {
                    sleep(retry_after).await;
                }
                _ => {
                    let component = self.ctx.id();
                    let items = batch.items();
                    tracing::error!(%component, items, "dropping an imported request: {refusal}");
                    notes
                        .iter()
                        .for_each(|(counter, change)| counter.add(*change));
                    return;
                }
            }
        }
    }
}

impl PersistentQueue {
    fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        flock(&file, FlockOperation::NonBlockingLockShared)?;
        let bytes = file.metadata()?.len();
        let Some(bucket) = BoltBucket::open(file, BUCKET)? else {
            return Err(io::Error::other(
                "the file is not an OpenTelemetry Collector storage file",
            ));
        };
        let metadata = match bucket.get("qmv0")? {
            Some(bytes) => QueueMetadata::decode(&*bytes).map_err(io::Error::other)?,
            None => QueueMetadata::before_0_130(&bucket)?,
        };
        if metadata.written.saturating_sub(metadata.read) > bytes {
            return Err(io::Error::other(
                "the file is corrupt: it lists more requests than it has bytes",
            ));
        }
        let mut requests = metadata.in_flight;
        requests.sort_unstable();
        requests.extend(metadata.read..metadata.written);
        Ok(Self { bucket, requests })
    }

    /// Returns the request at an index, if it exists.
    fn request(&self, number: u64) -> io::Result<Option<Bytes>> {
        let found = self.bucket.get(&number.to_string())?;
        found
            .map(|bytes| {
                let is_plain = bytes.first() != Some(&WITH_CONTEXT);
                if is_plain {
                    Ok(bytes.into())
                } else {
                    StoredQueueRequest::decode(&*bytes)
                        .map(|request| request.data)
                        .map_err(io::Error::other)
                }
            })
            .transpose()
    }
}

impl QueueMetadata {
    /// Reads the old format, which has one key per value.
    fn before_0_130(bucket: &BoltBucket) -> io::Result<Self> {
        let numbers = |key, skipped| -> io::Result<Vec<u64>> {
            let bytes = bucket.get(key)?.unwrap_or_default();
            let bytes = bytes.get(skipped..).unwrap_or_default().chunks_exact(8);
            Ok(bytes
                .filter_map(|bytes| bytes.try_into().ok())
                .map(u64::from_le_bytes)
                .collect())
        };
        let number =
            |key| Ok::<_, io::Error>(numbers(key, 0)?.first().copied().unwrap_or_default());
        Ok(Self {
            read: number("ri")?,
            written: number("wi")?,
            // The list starts with a 4-byte count.
            in_flight: numbers("di", 4)?,
        })
    }
}

fn to_batch(signal: Signal, body: Bytes) -> Result<Batch, String> {
    let counts =
        protos::check(signal, &body, &Budget::UNLIMITED).map_err(|error| error.to_string())?;
    Ok(Batch {
        context: BatchContext::default(),
        payload: Payload::Otlp(OtlpPayload::plain(signal, counts.items, body)),
    })
}

#[cfg(test)]
mod tests;
