//! Takes over what a Collector, or Alloy, has not sent of a queue that it kept on disk: once, and leaves it as it was.
//!
//! How much of it was taken is noted in the commit with which that is durable.

use std::{
    convert::Infallible,
    fs::File,
    future::pending,
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use common::positions::Positions;
use engine::{
    batch::{Batch, Consumer, Context, Otlp, Payload, RefusalKind},
    delivery::Intake,
    graph::ComponentContext,
};
use prost::Message;
use protos::{Budget, Signal};
use rustix::fs::{FlockOperation, flock};
use tokio::time::sleep;
use xxhash_rust::xxh64::xxh64;

use super::{BUCKET, bolt::Bucket, left_by};

/// How long to wait before it is looked again whether the other program has ended.
const LOOK_AGAIN: Duration = Duration::from_secs(5);

/// The first byte of a request that was kept with its context, where others begin with their data.
const WITH_CONTEXT: u8 = 0x0D;

/// Queues of an exporter that may have been left.
pub(crate) struct Unsent<'a> {
    pub(crate) ctx: &'a ComponentContext,
    /// Who delivers.
    pub(crate) to: &'a dyn Consumer,
    /// The folder of the storage's files, if there is a storage.
    pub(crate) folder: Option<&'a Path>,
    /// What the Collector has called this kind of exporter.
    pub(crate) kinds: &'a [&'a str],
}

/// A queue on disk.
struct Queue {
    bucket: Bucket,
    /// The numbers of its requests, in the order in which they are to be sent.
    requests: Vec<u64>,
}

/// What stands under one key since the Collector 0.130.
#[derive(Clone, PartialEq, Message)]
struct Metadata {
    #[prost(fixed64, tag = "3")]
    read: u64,
    #[prost(fixed64, tag = "4")]
    written: u64,
    #[prost(fixed64, repeated, tag = "5")]
    under_way: Vec<u64>,
}

/// A request with the context in which it was made.
#[derive(Clone, PartialEq, Message)]
struct WithContext {
    #[prost(bytes = "bytes", tag = "3")]
    data: Bytes,
}

impl Unsent<'_> {
    /// Takes over while telemetry is delivered, until that ends.
    pub(crate) async fn beside<T>(&self, delivery: impl Future<Output = T>) -> T {
        tokio::select! {
            ended = delivery => ended,
            never = self.take_over() => match never {},
        }
    }

    /// Hands on all there is, and rests.
    async fn take_over(&self) -> Infallible {
        if let Some(folder) = self.folder {
            for signal in [Signal::Logs, Signal::Metrics, Signal::Traces] {
                let ending = format!("_{signal}");
                match left_by(folder, "exporter", self.kinds, self.ctx.id(), &ending) {
                    Ok(paths) => self.queues(signal, &paths).await,
                    Err(error) => self.fails(folder, &error.to_string()),
                }
            }
        }
        pending().await
    }

    async fn queues(&self, signal: Signal, paths: &[PathBuf]) {
        for path in paths {
            if let Err(why) = self.queue(signal, path).await {
                self.fails(path, &why);
            }
        }
    }

    fn fails(&self, path: &Path, why: &str) {
        let (component, path) = (self.ctx.id(), path.display());
        tracing::error!(%component, "cannot take over what waits in {path}: {why}");
    }

    async fn queue(&self, signal: Signal, path: &Path) -> Result<(), String> {
        let Some(queue) = self.open(path).await.map_err(|error| error.to_string())? else {
            return Ok(());
        };
        let log = self.ctx.services().log();
        let positions = Positions::open(log, self.ctx.id(), ["unsent"]).await?;
        let key = xxh64(path.as_os_str().as_encoded_bytes(), 0).max(1);
        let position = positions.of(key)?;
        let taken = position.get().map_or(0, |[taken]| taken);
        let mut items = 0;
        for (place, number) in (1..)
            .zip(&queue.requests)
            .skip(usize::try_from(taken).unwrap_or(usize::MAX))
        {
            let request = queue.request(*number).map_err(|error| error.to_string())?;
            let notes = position.to([place]);
            match request.map(|body| batch(signal, body)) {
                Some(Ok(batch)) => {
                    items += batch.items();
                    self.submit(batch, notes).await;
                }
                Some(Err(why)) => {
                    tracing::error!(path = %path.display(), number, "a request is left out: {why}");
                    position.set([place]);
                }
                // It was sent, and only that is not noted.
                None => position.set([place]),
            }
        }
        if items > 0 {
            let (component, path) = (self.ctx.id(), path.display());
            tracing::info!(%component, %signal, items, "took over what was not sent, from {path}");
        }
        Ok(())
    }

    /// Opens a queue, if there is one, when no other program has it open.
    async fn open(&self, path: &Path) -> io::Result<Option<Queue>> {
        let mut has_complained = false;
        loop {
            let at = path.to_owned();
            let opened = tokio::task::spawn_blocking(move || Queue::open(&at)).await;
            match opened.map_err(io::Error::other)? {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    if !has_complained {
                        let (component, path) = (self.ctx.id(), path.display());
                        tracing::warn!(%component, "{path} is taken over when the program has ended that uses it");
                    }
                    has_complained = true;
                    sleep(LOOK_AGAIN).await;
                }
                opened => return opened.map(Some),
            }
        }
    }

    /// Hands a request on, again and again until it is in the log.
    async fn submit(&self, batch: Batch, notes: Vec<(wal::Tally, u64)>) {
        let intake = Intake::behind_backlog(self.ctx);
        loop {
            let taken = intake.submit_noting(self.to, batch.clone(), notes.clone());
            let refusal = match taken.await {
                Ok(_) => return,
                Err(refusal) => refusal,
            };
            match refusal.kind {
                RefusalKind::Unavailable { retry_after }
                | RefusalKind::Throttled { retry_after } => {
                    sleep(retry_after).await;
                }
                _ => {
                    let (component, items) = (self.ctx.id(), batch.items());
                    tracing::error!(%component, items, "a request that was not sent is dropped: {refusal}");
                    notes.iter().for_each(|(tally, change)| tally.add(*change));
                    return;
                }
            }
        }
    }
}

impl Queue {
    fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        flock(&file, FlockOperation::NonBlockingLockShared)?;
        let bytes = file.metadata()?.len();
        let Some(bucket) = Bucket::open(file, BUCKET)? else {
            return Err(io::Error::other("it is no storage of a Collector"));
        };
        let metadata = match bucket.get("qmv0")? {
            Some(bytes) => Metadata::decode(&*bytes).map_err(io::Error::other)?,
            None => Metadata::before_0_130(&bucket)?,
        };
        if metadata.written.saturating_sub(metadata.read) > bytes {
            return Err(io::Error::other(
                "it is damaged: it has more requests than bytes",
            ));
        }
        let mut requests = metadata.under_way;
        requests.sort_unstable();
        requests.extend(metadata.read..metadata.written);
        Ok(Self { bucket, requests })
    }

    /// The request with a number, if it is there.
    fn request(&self, number: u64) -> io::Result<Option<Bytes>> {
        let found = self.bucket.get(&number.to_string())?;
        found
            .map(|bytes| {
                let is_plain = bytes.first() != Some(&WITH_CONTEXT);
                match is_plain {
                    true => Ok(bytes.into()),
                    false => WithContext::decode(&*bytes)
                        .map(|request| request.data)
                        .map_err(io::Error::other),
                }
            })
            .transpose()
    }
}

impl Metadata {
    /// It had a key for each number.
    fn before_0_130(bucket: &Bucket) -> io::Result<Self> {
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
            // How many they are stands before them.
            under_way: numbers("di", 4)?,
        })
    }
}

fn batch(signal: Signal, body: Bytes) -> Result<Batch, String> {
    let counts =
        protos::check(signal, &body, &Budget::UNLIMITED).map_err(|error| error.to_string())?;
    Ok(Batch {
        context: Context::default(),
        payload: Payload::Otlp(Otlp::plain(signal, counts.items, body)),
    })
}

#[cfg(test)]
mod tests;
