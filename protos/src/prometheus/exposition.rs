//! Exposition formats: Prometheus text 0.0.4, OpenMetrics 1.0 and delimited protobuf. [`Parser`]
//! reads all three, and [`Exposition`] writes the text format.
//!
//! The parser is streaming. It holds only the last chunk and one incomplete line (in protobuf, one
//! metric), so memory use does not depend on the body size:
//!
//! ```
//! # use protos::prometheus::exposition::{Entry, Format, Options, Parser};
//! let mut parser = Parser::new(Format::Text, Options::default());
//! let mut sum = 0.0;
//! for chunk in [&b"# TYPE requests counter\nreque"[..], b"sts{code=\"200\"} 3\n"] {
//!     parser.feed(chunk);
//!     while let Some(entry) = parser.next()? {
//!         if let Entry::Sample(sample) = entry {
//!             sum += sample.value;
//!         }
//!     }
//! }
//! parser.finish();
//! assert!(parser.next()?.is_none());
//! # assert_eq!(sum, 3.0);
//! # Ok::<(), protos::prometheus::exposition::ParseError>(())
//! ```
//!
//! It accepts what Prometheus 3 accepts, with two exceptions: raw newlines in quotes are allowed in
//! format 0.0.4 but not in OpenMetrics, and a NUL byte does not end the input.

mod entry;
mod error;
mod line;
mod lines;
mod protobuf;
mod series;
mod write;

pub use entry::{Entry, Exemplar, Exemplars, Histogram, Sample, Series, Text};
pub use error::{ParseError, Place, Problem};
pub use write::{Exposition, FamilyWriter};

use error::LineError;
use line::{LineContent, ParsedLine};
use lines::LineBuffer;
use protobuf::ProtobufParser;
use series::TextDialect;

use super::MetricKind;

/// Default maximum size of a text line or protobuf metric. Real ones reach a few kilobytes.
const LINE_BYTES: usize = 1 << 20;

/// An exposition format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// `text/plain; version=0.0.4` or `1.0.0`.
    Text,
    /// `application/openmetrics-text; version=1.0.0` or `0.0.1`.
    OpenMetrics,
    /// `application/vnd.google.protobuf` with length-delimited `io.prometheus.client.MetricFamily`
    /// messages.
    Protobuf,
}

/// Parser options.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Maximum size in bytes of a text line or protobuf metric.
    pub line_bytes: usize,
    /// Whether to read native histograms. If false, their classic buckets are read.
    pub native_histograms: bool,
    /// Whether to also read the classic buckets of a native histogram.
    pub classic_histograms: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            line_bytes: LINE_BYTES,
            native_histograms: true,
            classic_histograms: false,
        }
    }
}

/// A streaming parser for one exposition.
#[derive(Debug)]
pub struct Parser {
    form: FormatParser,
}

#[derive(Debug)]
enum FormatParser {
    Lines(TextParser),
    Protobuf(Box<ProtobufParser>),
}

/// State for the two text formats.
#[derive(Debug)]
struct TextParser {
    lines: LineBuffer,
    dialect: TextDialect,
    /// The most recently declared metric type.
    kind: MetricKind,
    /// Whether `# EOF` was read.
    ended: bool,
}

impl Parser {
    /// Creates a parser.
    pub fn new(format: Format, options: Options) -> Self {
        let text = |dialect| {
            FormatParser::Lines(TextParser {
                lines: LineBuffer::new(options.line_bytes),
                dialect,
                kind: MetricKind::Unknown,
                ended: false,
            })
        };
        let form = match format {
            Format::Text => text(TextDialect::Text),
            Format::OpenMetrics => text(TextDialect::OpenMetrics),
            Format::Protobuf => FormatParser::Protobuf(Box::new(ProtobufParser::new(options))),
        };
        Self { form }
    }

    /// Appends a copy of the next chunk. Drain the available entries first to keep memory use low.
    pub fn feed(&mut self, chunk: &[u8]) {
        match &mut self.form {
            FormatParser::Lines(text) => text.lines.feed(chunk),
            FormatParser::Protobuf(protobuf) => protobuf.feed(chunk),
        }
    }

    /// Signals the end of input. [`next`](Self::next) returns the remaining entries.
    pub fn finish(&mut self) {
        match &mut self.form {
            FormatParser::Lines(text) => text.lines.finish(),
            FormatParser::Protobuf(protobuf) => protobuf.finish(),
        }
    }

    /// Returns the next entry, or `None` if more input is needed or the input has ended.
    ///
    /// # Errors
    /// Fails if the exposition is malformed. The parser cannot be used afterwards.
    #[expect(
        clippy::should_implement_trait,
        reason = "an entry borrows from the parser"
    )]
    pub fn next(&mut self) -> Result<Option<Entry<'_>>, ParseError> {
        self.next_expecting(&[])
    }

    /// Like [`next`](Self::next), with a hint that the next series is `expected`, typically from
    /// the previous scrape.
    ///
    /// A correct hint replaces parsing the series with one comparison, and a wrong one is harmless.
    /// `expected` must be the raw bytes of a series returned by a parser of the same format.
    ///
    /// # Errors
    /// Same as [`next`](Self::next).
    #[inline]
    pub fn next_expecting(&mut self, expected: &[u8]) -> Result<Option<Entry<'_>>, ParseError> {
        self.next_matching(expected.len(), |raw| raw == expected)
    }

    /// Like [`next_expecting`](Self::next_expecting), for a caller that does not store the expected
    /// series. `is_expected` must return whether the first `length` bytes of a line are that series.
    ///
    /// # Errors
    /// Same as [`next`](Self::next).
    #[inline]
    pub fn next_matching(
        &mut self,
        length: usize,
        is_expected: impl Fn(&[u8]) -> bool,
    ) -> Result<Option<Entry<'_>>, ParseError> {
        match &mut self.form {
            FormatParser::Lines(text) => text.next(length, is_expected),
            FormatParser::Protobuf(protobuf) => protobuf.next(),
        }
    }
}

impl TextParser {
    #[inline]
    fn next(
        &mut self,
        length: usize,
        is_expected: impl Fn(&[u8]) -> bool,
    ) -> Result<Option<Entry<'_>>, ParseError> {
        let (range, content) = loop {
            let Some(range) = self.lines.next_line()? else {
                return self.end();
            };
            if self.ended {
                return Err(self
                    .lines
                    .error(LineError::new(0, Problem::BehindEnd), &range));
            }

            let bytes = self.lines.bytes(&range);
            let may_match = length > 0 && matches!(bytes.get(length), Some(b' ' | b'\t'));
            let series_end = (may_match && is_expected(&bytes[..length])).then_some(length);
            let line = match self.dialect {
                TextDialect::Text => line::parse_text(bytes, series_end),
                TextDialect::OpenMetrics => line::open_metrics(bytes, series_end),
            };
            match line {
                Ok(ParsedLine::Nothing) => self.lines.consume(&range),
                Ok(ParsedLine::End) => {
                    self.ended = true;
                    self.lines.consume(&range);
                }
                Ok(ParsedLine::Content(content)) => break (range, content),
                // The newline was inside quotes, so the line continues.
                Err(fault) if fault.problem == Problem::Quote && self.may_extend(&range) => {
                    self.lines.extend(&range, fault.at);
                }
                Err(fault) => return Err(self.lines.error(fault, &range)),
            }
        };

        if let LineContent::Kind { kind, .. } = content {
            self.kind = kind;
        }
        self.lines.consume(&range);
        Ok(Some(Entry::from_line(
            self.lines.bytes(&range),
            content,
            self.dialect,
            self.kind,
        )))
    }

    fn may_extend(&self, range: &lines::LineRange) -> bool {
        self.dialect == TextDialect::Text && !range.extended
    }

    fn end(&self) -> Result<Option<Entry<'_>>, ParseError> {
        if self.dialect == TextDialect::OpenMetrics && self.lines.is_finished() && !self.ended {
            Err(self.lines.unfinished())
        } else {
            Ok(None)
        }
    }
}
