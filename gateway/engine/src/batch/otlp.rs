//! An OTLP request, kept in its received encoding until a component modifies it.

use std::{
    num::NonZeroU64,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use protos::Signal;

use super::{Codec, CodecError};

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
        let plain = self
            .frame
            .codec
            .decompress(&self.frame.bytes, self.frame.plain_length)?;
        Ok(self.plain.get_or_init(|| plain).clone())
    }
}
