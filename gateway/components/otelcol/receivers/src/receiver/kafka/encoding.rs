//! Kafka message encodings, and their translation to OTLP.

use engine::{batch::Refusal, net::reservation::RequestReservation};
use otelcol_shared::json_body::{Integers, estimate_memory, parse_body, to_otlp_value};
use protos::{
    Budget, FormatError, Signal, Translated,
    jaeger::from_proto,
    json,
    otlp::{
        ExportLogsServiceRequest, Message,
        common::v1::{AnyValue, any_value::Value},
        logs::v1::{LogRecord, ResourceLogs, ScopeLogs},
    },
    write,
    zipkin::{self, Format},
};
use support::{charset::Charset, clock};

use super::super::{admission::complete, operators::TextEncoding};

/// An encoding cannot be used. The message follows the name of the argument.
#[derive(Debug, thiserror::Error)]
pub(super) enum EncodingError {
    #[error("has an unknown character set in encoding {0:?}")]
    Charset(String),
    #[error("has the unsupported encoding {name:?}: expected {known}")]
    Unsupported { name: String, known: String },
}

/// The encoding of record values.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum RecordEncoding {
    /// OTLP protobuf.
    Protobuf,
    /// OTLP/JSON.
    Json,
    /// A single Jaeger span.
    Jaeger,
    /// A list of Zipkin spans.
    Zipkin(Format),
    /// Raw bytes, used as the body of a log record.
    Raw,
    /// Text, used as the body of a log record.
    Text(Charset),
    /// JSON, used as the body of a log record.
    Body,
    /// The key and the value as text, used as a map in the body of a log record.
    KeyValue,
}

impl RecordEncoding {
    /// Looks up an encoding by name.
    ///
    /// # Errors
    /// If the signal does not support it.
    pub(super) fn named(signal: Signal, name: &str) -> Result<Self, EncodingError> {
        let text = name.strip_prefix("text_");
        let charset = text.and_then(|label| TextEncoding::new(label).ok());
        let charset = charset
            .filter(|encoding| !encoding.is_bytes)
            .map(|encoding| encoding.charset);

        Ok(match (signal, name) {
            (_, "" | "otlp_proto") => Self::Protobuf,
            (_, "otlp_json") => Self::Json,
            (Signal::Traces, "jaeger_proto") => Self::Jaeger,
            (Signal::Traces, "zipkin_proto") => Self::Zipkin(Format::V2Proto),
            (Signal::Traces, "zipkin_json") => Self::Zipkin(Format::V2Json),
            (Signal::Traces, "zipkin_thrift") => Self::Zipkin(Format::V1Thrift),
            (Signal::Logs, "raw") => Self::Raw,
            (Signal::Logs, "text" | "text_nop") => Self::Text(encoding_rs::UTF_8.into()),
            (Signal::Logs, "json") => Self::Body,
            (Signal::Logs, "key_value") => Self::KeyValue,
            (Signal::Logs, _) if text.is_some() => {
                Self::Text(charset.ok_or_else(|| EncodingError::Charset(name.to_owned()))?)
            }
            _ => {
                let others = match signal {
                    Signal::Logs => ", \"key_value\", \"raw\", \"text\" or \"json\"",
                    Signal::Metrics => "",
                    Signal::Traces => {
                        ", \"jaeger_proto\", \"zipkin_proto\", \"zipkin_json\" or \"zipkin_thrift\""
                    }
                };
                let known = format!("\"otlp_proto\", \"otlp_json\"{others}");
                return Err(EncodingError::Unsupported {
                    name: name.to_owned(),
                    known,
                });
            }
        })
    }

    /// Translates a record's value to an OTLP request, and charges the work to `reservation`. `time` is
    /// the record's timestamp in Unix nanoseconds.
    ///
    /// # Errors
    /// If the value is invalid, or if not enough memory is available.
    pub(super) fn request(
        &self,
        signal: Signal,
        key: Option<&[u8]>,
        payload: Option<&[u8]>,
        time: i64,
        mut reservation: RequestReservation,
    ) -> Result<Translated, Refusal> {
        let value = payload.unwrap_or_default();
        if *self == Self::Body {
            reservation.reserve(estimate_memory(value) as u64)?;
        }

        let key = key.filter(|_| *self == Self::KeyValue);
        reservation.translate(value.len() + key.unwrap_or_default().len(), |budget| {
            self.translate(signal, key, payload, time, budget)
        })
    }

    fn translate(
        &self,
        signal: Signal,
        key: Option<&[u8]>,
        payload: Option<&[u8]>,
        time: i64,
        budget: &Budget,
    ) -> Result<Translated, FormatError> {
        let value = payload.unwrap_or_default();
        Ok(complete(match self {
            Self::Protobuf => value.to_vec(),
            Self::Json => return Ok(json::translate(signal, value, budget)?),
            Self::Jaeger => {
                // The record is one span with its own process. Wrap it in the batch of a request.
                let mut batch = Vec::new();
                let mut request = Vec::new();
                write::bytes(&mut batch, 1, value);
                write::bytes(&mut request, 1, &batch);
                from_proto(&request, budget)?
            }
            Self::Zipkin(format) => {
                let options = zipkin::Options {
                    parse_string_tags: false,
                    now: clock::nanoseconds(),
                };
                return zipkin::translate(*format, value, options, budget);
            }
            Self::Raw => log_request(Some(Value::BytesValue(value.to_vec())), time),
            Self::Text(charset) => {
                let (text, _, _) = charset.encoding.decode(value);
                log_request(
                    Some(Value::StringValue(charset.text(text.into_owned()))),
                    time,
                )
            }
            Self::KeyValue => {
                let [key, value] = [key, payload].map(|part| part.map(String::from_utf8_lossy));
                log_request(
                    to_otlp_value(
                        serde_json::json!({ "key": key, "value": value }),
                        Integers::Keep,
                    ),
                    time,
                )
            }
            Self::Body => {
                let body = parse_body(&protos::lenient::repair_json(value));
                let body = body.map_err(|error| FormatError::new(error.to_string()))?;
                log_request(to_otlp_value(body, Integers::Keep), time)
            }
        }))
    }
}

/// Builds a request with one log record.
fn log_request(body: Option<Value>, time: i64) -> Vec<u8> {
    let record = LogRecord {
        time_unix_nano: u64::try_from(time).unwrap_or_default(),
        observed_time_unix_nano: clock::log_time(),
        body: Some(AnyValue { value: body }),
        ..LogRecord::default()
    };
    let scope = ScopeLogs {
        log_records: vec![record],
        ..ScopeLogs::default()
    };
    let resource = ResourceLogs {
        scope_logs: vec![scope],
        ..ResourceLogs::default()
    };
    let resource_logs = vec![resource];
    ExportLogsServiceRequest { resource_logs }.encode_to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode_record(signal: Signal, encoding: &str, value: &[u8]) -> Result<String, String> {
        let reservation = RequestReservation::new(engine::batch::MemoryBudget::new(1 << 20));
        let named = RecordEncoding::named(signal, encoding).map_err(|error| error.to_string())?;
        let request = named.request(signal, None, Some(value), 7, reservation);
        let request = request.map_err(|refusal| refusal.to_string())?.body;
        protos::check(signal, &request, &Budget::default()).map_err(|error| error.to_string())?;
        assert_eq!(protos::count_items(signal, &request), 1, "{encoding}");
        json::from_protobuf(signal, &request).map_err(|error| error.to_string())
    }

    #[test]
    fn decodes_each_encoding() {
        for (encoding, value, body) in [
            ("raw", &b"a"[..], r#""body":{"bytesValue":"YQ=="}"#),
            ("text_utf16", b"a\0", r#""stringValue":"a""#),
            ("text_ascii", b"\xc3\xbc", r#""stringValue":"ü""#),
            ("text_ibm850", b"\x81", r#""stringValue":"ü""#),
            ("text", b"a\xff", "\"body\":{\"stringValue\":\"a\u{fffd}\"}"),
            (
                "text_shift_jis",
                b"\x83\x65",
                r#""body":{"stringValue":"\u{30c6}"}"#,
            ),
            (
                "json",
                br#"{"a": [1, 2.5, null]}"#,
                r#""body":{"kvlistValue":{"values":[{"key":"a","value":{"arrayValue":{"values":[{"intValue":"1"},{"doubleValue":2.5},{}]}}}]}}"#,
            ),
        ] {
            let json = decode_record(Signal::Logs, encoding, value).unwrap();
            let body = body.replace("\\u{30c6}", "\u{30c6}");
            assert!(json.contains(&body), "{encoding}: {json}");
            assert!(json.contains(r#""timeUnixNano":"7""#), "{json}");
        }

        let zipkin = br#"[{"traceId": "0000000000000001", "id": "0000000000000002", "name": "a"}]"#;
        assert!(decode_record(Signal::Traces, "zipkin_json", zipkin).is_ok());

        // A span with IDs, a name, and a process with a service name.
        let mut span = Vec::new();
        write::bytes(&mut span, 1, &[1; 16]);
        write::bytes(&mut span, 2, &[2; 8]);
        write::bytes(&mut span, 3, b"get");
        write::bytes(&mut span, 10, b"\x0a\x04shop");
        let json = decode_record(Signal::Traces, "jaeger_proto", &span).unwrap();
        assert!(json.contains(r#""stringValue":"shop""#), "{json}");
    }

    #[test]
    fn rejects_invalid_values_and_encodings() {
        for (signal, encoding, value) in [
            (Signal::Logs, "otlp_proto", &b"a line"[..]),
            (Signal::Logs, "otlp_json", b"{"),
            (Signal::Logs, "json", b"a line"),
            (Signal::Traces, "zipkin_json", b"{}"),
            (Signal::Traces, "raw", b"a"),
            (Signal::Metrics, "text", b"a"),
            (Signal::Logs, "text_none", b"a"),
        ] {
            assert!(
                decode_record(signal, encoding, value).is_err(),
                "{encoding}"
            );
        }
    }
}
