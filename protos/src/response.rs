//! OTLP export responses: full or partial success.
//!
//! The three signals' response messages are identical on the wire. Full success is an empty
//! message.

use bytes::Bytes;

use crate::field::{Fields, Value};
use crate::{WireError, varint};

/// The encoded full-success response.
pub const SUCCESS: Bytes = Bytes::new();

/// The response to a request that was partly accepted, or accepted with a warning. Clients do not
/// retry the rejected items.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartialSuccess {
    /// Number of rejected log records, data points or spans. If 0, `message` is a warning.
    pub rejected: i64,
    /// A human-readable explanation.
    pub message: String,
}

impl PartialSuccess {
    /// Whether it is equivalent to [`SUCCESS`].
    pub fn is_empty(&self) -> bool {
        self.rejected == 0 && self.message.is_empty()
    }

    /// Encodes the response. An empty one becomes [`SUCCESS`].
    pub fn encode(&self) -> Bytes {
        if self.is_empty() {
            return SUCCESS;
        }
        let mut content = Vec::with_capacity(self.message.len() + 16);
        if self.rejected != 0 {
            content.push(0x08);
            varint::write(&mut content, self.rejected as u64);
        }
        if !self.message.is_empty() {
            content.push(0x12);
            varint::write(&mut content, self.message.len() as u64);
            content.extend_from_slice(self.message.as_bytes());
        }
        let mut response =
            Vec::with_capacity(1 + varint::len(content.len() as u64) + content.len());
        response.push(0x0a);
        varint::write(&mut response, content.len() as u64);
        response.extend_from_slice(&content);
        response.into()
    }

    /// Decodes a response leniently, skipping unknown fields and replacing invalid UTF-8, because
    /// the backend has accepted the data either way.
    ///
    /// # Errors
    /// Fails if it is not a protobuf message.
    pub fn decode(response: &[u8]) -> Result<Self, WireError> {
        let mut partial = Self::default();
        let mut outer = Fields::new(response);
        for content in outer.by_ref().filter(|field| field.number == 1) {
            let mut inner = Fields::new(content.value.bytes().unwrap_or_default());
            for field in inner.by_ref() {
                match (field.number, field.value) {
                    (1, Value::Varint(rejected)) => partial.rejected = rejected as i64,
                    (2, Value::Bytes(text)) => {
                        partial.message = String::from_utf8_lossy(text).into_owned();
                    }
                    _ => {}
                }
            }
            inner.finish()?;
        }
        outer.finish()?;
        Ok(partial)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::otlp::{
        ExportLogsPartialSuccess, ExportLogsServiceResponse, ExportMetricsPartialSuccess,
        ExportMetricsServiceResponse, ExportTracePartialSuccess, ExportTraceServiceResponse,
        Message,
    };

    /// Encodes the same response with each signal's generated type.
    fn by_prost(rejected: i64, message: &str) -> [Vec<u8>; 3] {
        let error_message = message.to_owned();
        [
            ExportLogsServiceResponse {
                partial_success: Some(ExportLogsPartialSuccess {
                    rejected_log_records: rejected,
                    error_message: error_message.clone(),
                }),
            }
            .encode_to_vec(),
            ExportMetricsServiceResponse {
                partial_success: Some(ExportMetricsPartialSuccess {
                    rejected_data_points: rejected,
                    error_message: error_message.clone(),
                }),
            }
            .encode_to_vec(),
            ExportTraceServiceResponse {
                partial_success: Some(ExportTracePartialSuccess {
                    rejected_spans: rejected,
                    error_message,
                }),
            }
            .encode_to_vec(),
        ]
    }

    #[test]
    fn encoding_matches_all_signals() {
        for (rejected, message) in [(3, "too old"), (0, "warning"), (-1, ""), (i64::MAX, "é")] {
            let partial = PartialSuccess {
                rejected,
                message: message.to_owned(),
            };
            for encoded in by_prost(rejected, message) {
                assert_eq!(partial.encode(), encoded);
                assert_eq!(PartialSuccess::decode(&encoded), Ok(partial.clone()));
            }
        }
    }

    #[test]
    fn full_success_is_empty() {
        assert_eq!(PartialSuccess::default().encode(), SUCCESS);
        for response in [&[][..], &[0x0a, 0]] {
            assert!(PartialSuccess::decode(response).unwrap().is_empty());
        }
    }

    #[test]
    fn malformed_response_is_an_error() {
        for response in [&b"<html>"[..], &[0x0a, 5, 8], &[0x0a, 2, 0x12, 9]] {
            assert!(PartialSuccess::decode(response).is_err(), "{response:?}");
        }
    }

    #[test]
    fn invalid_utf8_in_message_is_replaced() {
        let partial = PartialSuccess::decode(&[0x0a, 3, 0x12, 1, 0xe9]).unwrap();
        assert_eq!(partial.message, "\u{fffd}");
    }
}
