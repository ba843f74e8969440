//! An OTLP request, kept in its received encoding until a component modifies it.

use std::{
    num::NonZeroU64,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use protos::Signal;
use tokio::sync::OnceCell;

use super::{Codec, CodecError, offload, plain_cache};

/// Smaller shards are stored uncompressed, because compression would save little.
const COMPRESSED_SHARD_BYTES_MIN: usize = 2 << 10;

/// Smaller shards are cheaper to merge and recompress than to send as requests of their own.
const UNMERGED_SHARD_BYTES_MIN: usize = 32 << 10;

/// An encoded `Export{Logs,Metrics,Trace}ServiceRequest` in its wire format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OtlpFrame {
    /// How `bytes` are compressed.
    pub codec: Codec,
    /// The body.
    pub bytes: Bytes,
    /// Length of the body uncompressed, in bytes.
    pub plain_length: u64,
}

impl OtlpFrame {
    /// The uncompressed body.
    pub(crate) fn plain(&self) -> Result<Bytes, CodecError> {
        if self.codec == Codec::Identity {
            return Ok(self.bytes.clone());
        }
        match plain_cache::get(self) {
            Some(plain) => Ok(plain),
            None => self.codec.decompress(&self.bytes, self.plain_length),
        }
    }

    /// Compresses the contents of several frames as one body.
    pub(crate) fn recompress(frames: &[Self], codec: Codec) -> Result<Bytes, CodecError> {
        let plain_bytes: u64 = frames.iter().map(|frame| frame.plain_length).sum();
        let mut parts = frames.iter().map(Self::plain);
        codec.compress_parts(plain_bytes as usize, &mut parts)
    }
}

/// A validated OTLP request for one signal.
///
/// The creator must have validated the body with `protos::check`, so readers can assume that it is
/// well formed.
#[derive(Clone, Debug)]
pub struct OtlpPayload {
    signal: Signal,
    items: u64,
    frame: OtlpFrame,
    plain: Arc<OnceLock<Bytes>>,
    /// Set for shards that are worth compressing.
    shard: Option<Arc<ShardCompression>>,
    is_verbatim: bool,
}

/// How a shard is compressed for queues.
#[derive(Debug, Default)]
pub(crate) struct ShardCompression {
    /// All destinations share the frame, so that the WAL stores it once.
    frame: OnceCell<OtlpFrame>,
    queue_codec: OnceLock<Codec>,
}

impl ShardCompression {
    /// The codec for large shards in the first compressed queue that this one reached unmodified.
    pub(crate) fn queue_codec(&self) -> Codec {
        self.queue_codec.get().copied().unwrap_or_default()
    }
}

impl OtlpPayload {
    /// Creates a request from a frame, with its uncompressed bytes if they are already available.
    pub fn new(signal: Signal, items: u64, frame: OtlpFrame, plain: Option<Bytes>) -> Self {
        let cell = OnceLock::new();
        if let Some(plain) = plain {
            let _ = cell.set(plain);
        }
        Self {
            signal,
            items,
            frame,
            plain: Arc::new(cell),
            shard: None,
            is_verbatim: false,
        }
    }

    /// Creates an uncompressed request.
    pub fn plain(signal: Signal, items: u64, bytes: Bytes) -> Self {
        let plain_length = bytes.len() as u64;
        let frame = OtlpFrame {
            codec: Codec::Identity,
            bytes,
            plain_length,
        };
        Self::new(signal, items, frame, None)
    }

    /// Creates a request that a client has sent uncompressed, in exactly these bytes. If it reaches a
    /// queue unmodified, it is stored as it is, so that forwarding it needs no copy.
    pub fn verbatim(signal: Signal, items: u64, bytes: Bytes) -> Self {
        Self {
            is_verbatim: true,
            ..Self::plain(signal, items, bytes)
        }
    }

    /// The body of a [verbatim](Self::verbatim) request.
    pub(crate) fn verbatim_body(&self) -> Option<&Bytes> {
        self.is_verbatim.then_some(&self.frame.bytes)
    }

    /// Creates the uncompressed part of a request that one cluster node owns. It is compressed
    /// again if it reaches a queue unmodified.
    pub fn shard(signal: Signal, items: u64, bytes: Bytes) -> Self {
        Self {
            shard: (bytes.len() >= COMPRESSED_SHARD_BYTES_MIN).then(Arc::default),
            ..Self::plain(signal, items, bytes)
        }
    }

    /// Creates a shard from a frame that may already be compressed.
    pub(crate) fn shard_from_frame(signal: Signal, items: u64, frame: OtlpFrame) -> Self {
        if frame.codec == Codec::Identity {
            return Self::shard(signal, items, frame.bytes);
        }
        Self {
            shard: Some(Arc::default()),
            ..Self::new(signal, items, frame, None)
        }
    }

    /// Returns `None` unless this is a shard that is worth compressing.
    pub(crate) fn shard_compression(&self) -> Option<&Arc<ShardCompression>> {
        self.shard.as_ref()
    }

    /// Lets a shard that is the whole of a compressed request use that request's frame.
    pub(crate) fn reuse_frame_of(&self, request: &Self) {
        if let Some(shard) = &self.shard
            && let Some(plain) = request.plain.get()
            && request.frame.codec != Codec::Identity
            && plain.as_ptr_range() == self.frame.bytes.as_ptr_range()
        {
            // A frame that is already there is just as valid.
            let _ = shard.frame.set(request.frame.clone());
        }
    }

    /// The frame to queue for a destination that sends `codec`.
    ///
    /// A large shard gets that codec, so it is compressed only once. A shard that will be merged
    /// with others gets zstd, which reaches the size of gzip in half the time.
    pub(crate) async fn frame_for_queue(&self, codec: Codec, is_batched: bool) -> OtlpFrame {
        let Some(shard) = self.shard.as_ref().filter(|_| codec != Codec::Identity) else {
            return self.frame.clone();
        };

        let codec = if is_batched { Codec::Zstd } else { codec };
        shard.queue_codec.get_or_init(|| codec);
        if self.frame.codec != Codec::Identity {
            return self.frame.clone();
        }

        let plain = self.frame.bytes.clone();
        let is_merged = plain.len() < UNMERGED_SHARD_BYTES_MIN;
        let codec = if is_merged { Codec::Zstd } else { codec };
        let compress = move || {
            offload(plain.len(), move || OtlpFrame {
                codec,
                bytes: codec.compress(&plain),
                plain_length: plain.len() as u64,
            })
        };

        // Boxed to keep the future small for requests that are not shards.
        let compressed = Box::pin(shard.frame.get_or_try_init(compress)).await;
        compressed.unwrap_or(&self.frame).clone()
    }

    /// Splits the request into two of about equally many items, in order. Returns `None` if it has
    /// only one item or is unreadable.
    pub fn halves(&self) -> Option<Vec<Self>> {
        let half = NonZeroU64::new(self.items.div_ceil(2))?;
        let parts = protos::split_items(self.signal, &self.bytes().ok()?, half).into_iter();
        let parts = parts.map(|part| Self::plain(self.signal, part.items, part.body));
        (parts.len() > 1).then(|| parts.collect())
    }

    /// The signal of the request.
    pub fn signal(&self) -> Signal {
        self.signal
    }

    /// The number of log records, data points or spans.
    pub fn items(&self) -> u64 {
        self.items
    }

    /// The request as it was received.
    pub fn frame(&self) -> &OtlpFrame {
        &self.frame
    }

    /// Returns the uncompressed message. The result of decompression is cached.
    ///
    /// # Errors
    /// If the frame is corrupt, which cannot happen after validation.
    pub fn bytes(&self) -> Result<Bytes, CodecError> {
        if self.frame.codec == Codec::Identity {
            return Ok(self.frame.bytes.clone());
        }
        if let Some(plain) = self.plain.get() {
            return Ok(plain.clone());
        }

        let plain = self.frame.plain()?;
        Ok(self.plain.get_or_init(|| plain).clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_shard_that_is_the_whole_request_reuses_its_frame() {
        let frame = OtlpFrame {
            codec: Codec::Gzip,
            bytes: Codec::Gzip.compress(&vec![7; 10_000]),
            plain_length: 10_000,
        };
        let request = OtlpPayload::new(Signal::Logs, 1, frame.clone(), None);

        for (length, is_reused) in [(10_000, true), (9_999, false)] {
            let body = request.bytes().unwrap().slice(..length);
            let shard = OtlpPayload::shard(Signal::Logs, 1, body);
            shard.reuse_frame_of(&request);
            let queued = shard.frame_for_queue(Codec::Gzip, false).await;
            assert_eq!(queued == frame, is_reused);
        }
    }

    #[tokio::test]
    async fn shards_are_compressed_once_for_all_queues() {
        for (length, destination, is_batched, expected) in [
            (100_000, Codec::Gzip, false, Codec::Gzip),
            (100_000, Codec::Gzip, true, Codec::Zstd),
            (10_000, Codec::Gzip, false, Codec::Zstd),
            (100, Codec::Gzip, false, Codec::Identity),
            (100_000, Codec::Identity, true, Codec::Identity),
        ] {
            let body = Bytes::from(vec![7; length]);
            let shard = OtlpPayload::shard(Signal::Logs, 1, body.clone());
            let copy = shard.clone();
            let frame = shard.frame_for_queue(destination, is_batched).await;
            assert_eq!(frame.codec, expected);
            assert_eq!(
                expected
                    .decompress(&frame.bytes, frame.plain_length)
                    .unwrap(),
                body
            );
            let second = copy.frame_for_queue(destination, is_batched).await;
            assert_eq!(second.bytes.as_ptr(), frame.bytes.as_ptr());

            let whole = OtlpPayload::plain(Signal::Logs, 1, body);
            assert_eq!(
                whole.frame_for_queue(destination, is_batched).await.codec,
                Codec::Identity
            );
        }
    }

    #[test]
    fn frames_of_any_codec_are_recompressed_as_one_member() {
        for length in [0, 50, 30_000] {
            let lines = (0_u32..).flat_map(|n| format!("{n} request {}\n", n * 7919).into_bytes());
            let plain: Vec<u8> = lines.take(length).collect();
            let frames = Codec::ALL.map(|codec| OtlpFrame {
                codec,
                bytes: codec.compress(&plain),
                plain_length: length as u64,
            });
            for codec in Codec::ALL {
                let merged = OtlpFrame::recompress(&frames, codec).unwrap();
                let body = codec.inflate(&merged, 1 << 20, &mut |_| Ok(())).unwrap();
                assert!(body.is_usual && body.bytes == plain.repeat(frames.len()));
            }
        }
    }
}
