//! Prometheus series, as an encoded remote write request.

use std::sync::Arc;

use bytes::Bytes;
use protos::prometheus::{SeriesIndex, Written};

use super::{Codec, OtlpFrame};

/// A request that was validated or written by Corten: series with sorted labels, their samples, and
/// metric metadata. See [`protos::prometheus`]. Cheap to clone.
#[derive(Clone, Debug)]
pub struct PrometheusPayload {
    body: Bytes,
    written: Written,
    /// The compressed request, if it is available.
    compressed: Option<OtlpFrame>,
    /// The index, if the producer supplied it.
    index: Option<Arc<SeriesIndex>>,
}

/// The index is ignored, because it follows from the body.
impl PartialEq for PrometheusPayload {
    fn eq(&self, other: &Self) -> bool {
        self.body == other.body
            && self.written == other.written
            && self.compressed == other.compressed
    }
}

impl Eq for PrometheusPayload {}

impl PrometheusPayload {
    /// Creates a payload from a request and its counts.
    pub fn new(body: Bytes, written: Written) -> Self {
        Self {
            body,
            written,
            compressed: None,
            index: None,
        }
    }

    /// Creates a payload from a request and its index, which saves the exporter a pass.
    pub fn indexed(body: Bytes, mut index: SeriesIndex) -> Self {
        debug_assert_eq!(index, SeriesIndex::new(&body));
        index.hashes.shrink_to_fit();
        Self {
            body,
            written: index.summary.written,
            compressed: None,
            index: Some(Arc::new(index)),
        }
    }

    /// The index of the request. Unless the producer supplied it, each call reads the body.
    pub fn index(&self) -> Arc<SeriesIndex> {
        self.index
            .clone()
            .unwrap_or_else(|| Arc::new(SeriesIndex::new(&self.body)))
    }

    /// Attaches the compressed form of the request.
    #[must_use]
    pub fn packed(self, codec: Codec, bytes: Bytes) -> Self {
        let compressed = OtlpFrame {
            codec,
            bytes,
            plain_length: self.body.len() as u64,
        };
        Self {
            compressed: Some(compressed),
            ..self
        }
    }

    /// The encoded request.
    pub fn body(&self) -> &Bytes {
        &self.body
    }

    /// Returns the compressed request if it is available, and the uncompressed one otherwise.
    pub fn frame(&self) -> OtlpFrame {
        self.compressed.clone().unwrap_or_else(|| OtlpFrame {
            codec: Codec::Identity,
            bytes: self.body.clone(),
            plain_length: self.body.len() as u64,
        })
    }

    /// The counts of the request's contents.
    pub fn written(&self) -> Written {
        self.written
    }

    /// The number of samples and histograms.
    pub fn items(&self) -> u64 {
        self.written.items()
    }
}
