//! Decodes text into log records, for `otelcol.receiver.awss3`.
//!
//! The text between two separators becomes the body of a record, even if it is empty. Bytes that
//! are invalid in the character encoding become U+FFFD. Records have only an observed timestamp.
//!
//! ```alloy
//! otelcol.encoding.text "default" {
//!     encoding = "utf8"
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
//!         extension = otelcol.encoding.text.default.handler
//!         suffix    = ".txt"
//!     }
//!
//!     output {
//!         logs = [otelcol.exporter.debug.default.input]
//!     }
//! }
//!
//! otelcol.exporter.debug "default" { }
//! ```

use std::sync::Arc;

use engine::{
    batch::{Refusal, WorkingMemory},
    graph::{self, ComponentContext, ComponentError},
    relabel::search,
};
use otelcol_shared::{
    handler::{AuthHandler, HandlerExports, LogDecoder},
    log_request::LogRequestBuilder,
};
use protos::otlp::common::v1::any_value::Value;
use regex::Regex;
use support::{ArgumentError, charset::Charset};

use super::log_record;

/// One byte can decode to three in UTF-8.
const DECODED_GROWTH: usize = 3;

/// Arguments of `otelcol.encoding.text`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// The character encoding, such as `utf8`, `utf-16` or `shift_jis`.
    #[attr(default = "utf8")]
    encoding: String,
    /// The separator between encoded records.
    #[attr(default = "\n", unused = "no component encodes logs with a handler")]
    marshaling_separator: String,
    /// A regular expression that matches the separator between records. If it is empty, the whole
    /// input is one record.
    #[attr(default = "\r?\n")]
    unmarshaling_separator: String,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        self.decoder().map(drop)
    }

    fn decoder(&self) -> Result<TextDecoder, ArgumentError> {
        // `nop` keeps the bytes, which must be UTF-8 in a string.
        let name = match self.encoding.as_str() {
            "nop" => "utf8",
            name => name,
        };
        let charset = Charset::named_in_collector(name).ok_or_else(|| {
            ArgumentError::new("encoding", format!("is not a known encoding: {name:?}"))
        })?;

        let invalid = |why: String| ArgumentError::new("unmarshaling_separator", why);
        let separator = Some(&self.unmarshaling_separator)
            .filter(|source| !source.is_empty())
            .map(|source| search(source))
            .transpose()
            .map_err(|error| invalid(format!("is not a valid regular expression: {error}")))?;
        if separator.as_ref().is_some_and(|regex| regex.is_match("")) {
            return Err(invalid("must not match an empty string".to_owned()));
        }
        Ok(TextDecoder { charset, separator })
    }
}

/// The `otelcol.encoding.text` component.
#[derive(Debug)]
pub struct Component {
    handler: AuthHandler,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = HandlerExports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let handler = AuthHandler::of_encoding(ctx.id(), Arc::new(arguments.decoder()?));
        Ok(Self { handler })
    }

    fn exports(&self) -> HandlerExports {
        HandlerExports {
            handler: self.handler.clone(),
        }
    }
}

struct TextDecoder {
    charset: Charset,
    separator: Option<Regex>,
}

impl LogDecoder for TextDecoder {
    fn decode(&self, document: &[u8], memory: &mut WorkingMemory) -> Result<Vec<u8>, Refusal> {
        let encoding = self.charset.encoding;
        if !(encoding.is_ascii_compatible() && document.is_ascii()) {
            memory.reserve(DECODED_GROWTH * document.len())?;
        }
        let (text, ..) = encoding.decode(document);

        let mut request = LogRequestBuilder::default();
        let mut add = |line: &str| {
            let body = Value::StringValue(self.charset.text(line.to_owned()));
            memory.reserve(request.push(&log_record(Some(body))))
        };
        let mut start = 0;
        for separator in self
            .separator
            .iter()
            .flat_map(|regex| regex.find_iter(&text))
        {
            add(&text[start..separator.start()])?;
            start = separator.end();
        }
        if start < text.len() {
            add(&text[start..])?;
        }
        Ok(request.finish())
    }
}

#[cfg(test)]
mod tests {
    use support::testing::decode;

    use super::{super::testing::decode_bodies, *};

    fn bodies(arguments: &str, input: &[u8]) -> Result<String, String> {
        decode_bodies(&decode::<Arguments>(arguments)?.decoder().unwrap(), input)
    }

    #[test]
    fn text_is_split_into_records() {
        for (arguments, input, expected) in [
            ("", &b"a\r\n\nb\n"[..], r#"["a","","b"]"#),
            ("", b"a\xff", "[\"a\u{fffd}\"]"),
            ("", b"", "[]"),
            ("unmarshaling_separator = \"\"", b"a\nb", r#"["a\nb"]"#),
            (
                r#"unmarshaling_separator = "(\r?\n){2,}""#,
                b"a\nb\n\n\nc",
                r#"["a\nb","c"]"#,
            ),
            ("encoding = \"utf16\"", b"a\0\n\0\xfc\0", r#"["a","ü"]"#),
            ("encoding = \"ibm850\"", b"\x81\n", r#"["ü"]"#),
        ] {
            assert_eq!(bodies(arguments, input).unwrap(), expected, "{arguments}");
        }
    }

    #[test]
    fn invalid_arguments_are_named() {
        for (arguments, expected) in [
            ("encoding = \"utf9\"", "is not a known encoding"),
            ("unmarshaling_separator = \"(\"", "is not a valid regular"),
            ("unmarshaling_separator = \"a*\"", "an empty string"),
        ] {
            let error = bodies(arguments, b"").unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn empty_lines_are_charged() {
        let error = bodies("", &vec![b'\n'; 1 << 20]).unwrap_err();
        assert!(error.contains("bytes of memory"), "{error}");
    }
}
