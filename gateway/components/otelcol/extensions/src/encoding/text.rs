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

use std::{
    io::{self, BufRead, Read},
    sync::Arc,
};

use engine::{
    graph::{self, ComponentContext, ComponentError},
    relabel::search,
};
use otelcol_shared::handler::{AuthHandler, HandlerExports, LogDecoder, RecordSink};
use protos::otlp::common::v1::any_value::Value;
use regex::{Match, Regex};
use support::{ArgumentError, charset::Charset};

use super::log_record;

/// One byte can decode to three in UTF-8.
const DECODED_GROWTH: usize = 3;

/// The least that is read at a time.
const BLOCK_BYTES: usize = 64 << 10;

/// A separator this close to the end of the text so far may continue in the next block.
const LOOKAHEAD_BYTES: usize = 4 << 10;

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
    fn decode(&self, document: &mut dyn BufRead, sink: &mut dyn RecordSink) -> io::Result<()> {
        let mut decoder = self.charset.encoding.new_decoder();
        let mut text = String::new();
        let mut start = 0;
        loop {
            // Doubling keeps the repeated search of a long record linear.
            let wanted = text.len().max(BLOCK_BYTES);
            let mut block = Vec::new();
            let is_last =
                Read::take(&mut *document, wanted as u64).read_to_end(&mut block)? < wanted;
            sink.reserve((1 + DECODED_GROWTH) * block.len())?;
            text.reserve(
                decoder
                    .max_utf8_buffer_length(block.len())
                    .unwrap_or_default(),
            );
            let _ = decoder.decode_to_string(&block, &mut text, is_last);

            let lookahead = if is_last { 0 } else { LOOKAHEAD_BYTES };
            while let Some(separator) = self.find_separator(&text, start)
                && separator.end() + lookahead <= text.len()
            {
                self.add_record(&text[start..separator.start()], sink)?;
                start = separator.end();
            }
            if is_last {
                if start < text.len() {
                    self.add_record(&text[start..], sink)?;
                }
                return Ok(());
            }

            // One character stays, because `^` and `\b` depend on it.
            let decoded = text.floor_char_boundary(start.saturating_sub(1));
            text = text.split_off(decoded);
            start -= decoded;
        }
    }
}

impl TextDecoder {
    /// Returns the separator that ends the record at `start`.
    fn find_separator<'t>(&self, text: &'t str, start: usize) -> Option<Match<'t>> {
        let regex = self.separator.as_ref()?;
        let found = regex.find_at(text, start)?;
        if found.end() > start {
            return Some(found);
        }
        // An empty match, such as `\b`, at the end of the previous record.
        let next = start + text[start..].chars().next()?.len_utf8();
        regex.find_at(text, next)
    }

    fn add_record(&self, text: &str, sink: &mut dyn RecordSink) -> io::Result<()> {
        let body = Value::StringValue(self.charset.text(text.to_owned()));
        sink.push(&log_record(Some(body)))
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
            (
                r#"unmarshaling_separator = "\\b""#,
                b"a b",
                r#"["a"," ","b"]"#,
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
    fn blocks_split_no_character_and_no_separator() {
        let arguments = r#"unmarshaling_separator = "(\r?\n){2,}""#;
        for length in BLOCK_BYTES - 10..BLOCK_BYTES {
            let first = "x".repeat(length) + "ü";
            let input = format!("{first}\n\n\r\nb");
            let found = bodies(arguments, input.as_bytes()).unwrap();
            assert!(found == format!(r#"["{first}","b"]"#), "{length}");
        }
    }

    #[test]
    fn memory_depends_on_the_record_and_not_on_the_document() {
        let line = "x".repeat(1000);
        assert!(bodies("", format!("{line}\n").repeat(2000).as_bytes()).is_ok());
        let error = bodies("", line.repeat(2000).as_bytes()).unwrap_err();
        assert!(error.contains("bytes of memory"), "{error}");
    }
}
