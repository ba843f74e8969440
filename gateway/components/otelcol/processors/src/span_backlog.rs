//! Queues spans for a stateful component in their received compression, so that the WAL stores one
//! small copy for all components and destinations.

use std::collections::VecDeque;

use bytes::Bytes;
use engine::{
    batch::{Batch, BatchContext, Codec, ConsumeFuture, Consumer, OtlpPayload, QueueKey},
    delivery::batch_of,
    graph::{ComponentContext, ComponentError},
    stateful::InputBacklog,
};
use parking_lot::{Mutex, MutexGuard};

/// Limits of the cache. It only has to hold the requests that arrive during one fsync.
const CACHED_REQUESTS_MAX: usize = 64;
const CACHED_BYTES_MAX: u64 = 4 << 20;

/// A backlog whose workers reuse the body that the receiver decompressed, unless they lag behind.
pub(crate) struct SpanBacklog {
    pub(crate) queues: InputBacklog,
    recent: Mutex<RecentRequests>,
}

impl SpanBacklog {
    pub(crate) fn new(ctx: ComponentContext) -> Self {
        Self {
            queues: InputBacklog::new(ctx),
            recent: Mutex::default(),
        }
    }

    /// Returns the context and uncompressed body of a record.
    pub(crate) fn read(
        &self,
        key: &QueueKey,
        record: &wal::Record,
    ) -> Result<(BatchContext, Bytes), ComponentError> {
        let batch = batch_of(key, record)?;
        let stored = batch.payload.otlp()?;
        let cached = self.recent().remove(stored);
        let body = cached.as_ref().unwrap_or(stored).bytes()?;
        Ok((batch.context, body))
    }

    fn recent(&self) -> MutexGuard<'_, RecentRequests> {
        self.recent.lock()
    }
}

impl Consumer for SpanBacklog {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let mut staged = self.queues.stage_unchanged(&batch).await?;
            for (_, record) in &mut staged.appends {
                // Sampling rates must follow the simulated clock of `corten test`.
                record.accepted_at = support::clock::now();
            }
            self.recent().add(batch.payload.otlp()?);
            Ok(staged)
        })
    }
}

/// Compressed requests that were staged but not read yet, oldest first.
#[derive(Default)]
struct RecentRequests {
    requests: VecDeque<OtlpPayload>,
    bytes: u64,
}

impl RecentRequests {
    fn add(&mut self, request: &OtlpPayload) {
        if request.frame().codec == Codec::Identity || request_bytes(request) > CACHED_BYTES_MAX {
            return;
        }
        self.bytes += request_bytes(request);
        self.requests.push_back(request.clone());
        while (self.bytes > CACHED_BYTES_MAX || self.requests.len() > CACHED_REQUESTS_MAX)
            && let Some(oldest) = self.requests.pop_front()
        {
            self.bytes -= request_bytes(&oldest);
        }
    }

    /// Removes and returns the request with the same compressed bytes.
    fn remove(&mut self, stored: &OtlpPayload) -> Option<OtlpPayload> {
        let index = self
            .requests
            .iter()
            .position(|request| request.frame() == stored.frame())?;
        self.bytes -= request_bytes(stored);
        self.requests.remove(index)
    }
}

fn request_bytes(request: &OtlpPayload) -> u64 {
    request.frame().plain_length + request.frame().bytes.len() as u64
}

#[cfg(test)]
mod tests {
    use engine::batch::OtlpFrame;
    use protos::Signal;

    use super::*;

    fn sample_request(number: u8, plain_length: u64, plain: Option<Bytes>) -> OtlpPayload {
        let frame = OtlpFrame {
            codec: Codec::Gzip,
            bytes: vec![number].into(),
            plain_length,
        };
        OtlpPayload::new(Signal::Traces, 1, frame, plain)
    }

    #[test]
    fn cache_returns_the_newest_bodies_within_its_limits() {
        for (length, retained) in [(2, 64), (1 << 20, 3), (9 << 20, 0)] {
            let mut recent = RecentRequests::default();
            let body = |number: u8| Bytes::from(vec![number; 2]);
            for number in 0..100 {
                recent.add(&sample_request(number, length, Some(body(number))));
            }
            for number in (0..100).rev() {
                let cached = recent.remove(&sample_request(number, length, None));
                let cached = cached.map(|request| request.bytes().unwrap());
                assert_eq!(cached, (number >= 100 - retained).then(|| body(number)));
            }
            assert_eq!(recent.bytes, 0);
        }
    }
}
