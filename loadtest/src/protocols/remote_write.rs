//! Prometheus remote write 1.0.

use prost::Message;

use super::Label;
use crate::compress::decompress_snappy;

/// The fields of `prometheus.WriteRequest` that are needed for counting.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct WriteRequest {
    #[prost(message, repeated, tag = "1")]
    pub(crate) series: Vec<Series>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Series {
    #[prost(message, repeated, tag = "1")]
    pub(crate) labels: Vec<Label>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) samples: Vec<Sample>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Sample {
    #[prost(double, tag = "1")]
    pub(crate) value: f64,
    #[prost(int64, tag = "2")]
    pub(crate) timestamp: i64,
}

impl WriteRequest {
    /// Decompresses and decodes a request's body. Returns `None` if it is malformed.
    pub(crate) fn read(body: &[u8]) -> Option<Self> {
        Self::decode(&decompress_snappy(body)?[..]).ok()
    }
}

impl Series {
    /// Returns the value of a label.
    pub(crate) fn label(&self, name: &str) -> Option<&str> {
        let label = self.labels.iter().find(|label| label.name == name);
        label.map(|label| label.value.as_str())
    }
}
