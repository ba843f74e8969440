//! Decodes JSON objects into log records, for `otelcol.receiver.awss3`.
//!
//! Each object becomes the body of a record, as a map. Records have only an observed timestamp.
//! Decoding stops at the first value that is not a valid object.
//!
//! ```alloy
//! otelcol.encoding.jsonlog "default" {
//!     array_mode = false
//! }
//!
//! otelcol.receiver.awss3 "default" {
//!     start_time = "2026-01-01 01:00"
//!     end_time   = "2026-01-02"
//!
//!     s3downloader {
//!         region    = "eu-west-1"
//!         s3_bucket = "telemetry"
//!     }
//!
//!     encoding {
//!         extension = otelcol.encoding.jsonlog.default.handler
//!         suffix    = ".jsonl"
//!     }
//!
//!     output {
//!         logs = [otelcol.exporter.debug.default.input]
//!     }
//! }
//!
//! otelcol.exporter.debug "default" { }
//! ```

use std::{
    io::{self, BufRead},
    sync::Arc,
};

use engine::graph::{self, ComponentContext, ComponentError};
use otelcol_shared::{
    handler::{AuthHandler, HandlerExports, LogDecoder, RecordSink},
    json_body::{Integers, estimate_memory, parse_body, to_otlp_value},
    json_stream::JsonStream,
};
use protos::lenient::repair_json;

use super::log_record;

/// A repaired copy has three bytes for each invalid one.
const REPAIRED_GROWTH: usize = 3;

/// Arguments of `otelcol.encoding.jsonlog`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Whether a document is an array of objects. If `false`, it is a sequence of objects, such as
    /// one per line.
    #[attr(default = true)]
    array_mode: bool,
    /// The fields of an encoded record: `body` or `body_with_inline_attributes`.
    #[attr(default = "body", unused = "no component encodes logs with a handler")]
    mode: String,
    /// Whether integers stay integers. If `false`, those below 2^53 become doubles. Integers beyond
    /// the range of int64 always become strings.
    #[attr(default = false)]
    parse_ints: bool,
}

/// The `otelcol.encoding.jsonlog` component.
#[derive(Debug)]
pub struct Component {
    handler: AuthHandler,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = HandlerExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let handler = AuthHandler::of_encoding(ctx.id(), Arc::new(arguments));
        Ok(Self { handler })
    }

    fn exports(&self) -> HandlerExports {
        HandlerExports {
            handler: self.handler.clone(),
        }
    }
}

impl LogDecoder for Arguments {
    fn decode(&self, document: &mut dyn BufRead, sink: &mut dyn RecordSink) -> io::Result<()> {
        let mut stream = JsonStream::new(document)?;
        if !self.array_mode {
            while stream.peek()?.is_some() {
                self.add_record(&mut stream, sink)?;
            }
            return Ok(());
        }

        if stream.peek()? == Some(b'[') {
            stream.for_each(*b"[]", |stream| self.add_record(stream, sink))?;
            if stream.peek()?.is_none() {
                return Ok(());
            }
        }
        Err(io::Error::other(
            "the document is not one JSON array; set array_mode = false for one object per line",
        ))
    }
}

impl Arguments {
    fn add_record(&self, stream: &mut JsonStream<'_>, sink: &mut dyn RecordSink) -> io::Result<()> {
        if stream.peek()? != Some(b'{') {
            return Err(io::Error::other(
                "a log record is not a JSON object; check array_mode",
            ));
        }
        let mut text = Vec::new();
        stream.read_value(&mut text, sink)?;
        if str::from_utf8(&text).is_err() {
            sink.reserve(REPAIRED_GROWTH * text.len())?;
        }
        let object: &str = &repair_json(&text);

        sink.reserve(object.len() + estimate_memory(object.as_bytes()))?;
        let json = parse_body(object).map_err(invalid_json)?;
        let integers = if self.parse_ints {
            Integers::Keep
        } else {
            Integers::ToDouble
        };
        let record = log_record(to_otlp_value(json, integers));
        sink.push(&record)
    }
}

fn invalid_json(error: serde_json::Error) -> io::Error {
    io::Error::other(format!("invalid JSON: {error}"))
}

#[cfg(test)]
mod tests {
    use support::testing::decode;

    use super::{super::testing::decode_bodies, *};

    const SEQUENCE: &str = "array_mode = false";

    fn bodies(arguments: &str, input: &str) -> Result<String, String> {
        decode_bodies(&decode::<Arguments>(arguments)?, input.as_bytes())
    }

    #[test]
    fn each_object_becomes_a_record() {
        for (arguments, input, expected) in [
            (
                "",
                r#"[{"a": 1}, {"b": [null]}]"#,
                r#"[{"a":1.0},{"b":[null]}]"#,
            ),
            ("", "\u{feff}[]", "[]"),
            (
                "",
                r#"[{"id": 9007199254740993, "u": 18446744073709551617}]"#,
                r#"[{"id":9007199254740993,"u":"18446744073709551617"}]"#,
            ),
            (
                "parse_ints = true",
                r#"[{"id": 9007199254740993, "b": 1.5}]"#,
                r#"[{"id":9007199254740993,"b":1.5}]"#,
            ),
            (
                SEQUENCE,
                "{\"a\": \"b\"}\n\n{\n}{}\n",
                r#"[{"a":"b"},{},{}]"#,
            ),
        ] {
            assert_eq!(bodies(arguments, input).unwrap(), expected, "{input}");
        }
    }

    #[test]
    fn invalid_document_is_refused_with_its_cause() {
        for (arguments, input, expected) in [
            ("", "{}\n{}", "set array_mode = false"),
            ("", "[1]", "not a JSON object"),
            (SEQUENCE, "[{}]", "not a JSON object"),
            (SEQUENCE, "{}\n{\"a\"", "EOF while parsing"),
        ] {
            let error = bodies(arguments, input).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn nested_values_are_charged() {
        let input = format!("{{\"a\": [{}0]}}", "0,".repeat(100_000));
        let error = bodies(SEQUENCE, &input).unwrap_err();
        assert!(error.contains("bytes of memory"), "{error}");
    }
}
