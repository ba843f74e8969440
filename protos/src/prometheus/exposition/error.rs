//! Exposition parse errors.

use std::fmt;

/// Maximum bytes of target data quoted in an error message.
const EXCERPT_BYTES: usize = 40;

/// An error at a byte offset in a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LineError {
    pub(super) at: usize,
    pub(super) problem: Problem,
}

impl LineError {
    #[inline]
    pub(super) const fn new(at: usize, problem: Problem) -> Self {
        Self { at, problem }
    }
}

/// Why an exposition is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Problem {
    /// A metric name is missing.
    MetricName,
    /// A series has two metric names.
    TwoNames,
    /// A name is empty.
    EmptyName,
    /// A label name is missing.
    LabelName,
    /// A label name is not followed by `=`.
    Equal,
    /// `=` is not followed by a quoted value.
    LabelValue,
    /// A label is not followed by `,` or `}`.
    CommaOrBrace,
    /// A quoted string is unterminated.
    Quote,
    /// Invalid UTF-8.
    Utf8,
    /// The value is missing or invalid.
    Value,
    /// The timestamp is missing or invalid.
    Timestamp,
    /// A line has trailing data.
    EndOfLine,
    /// An unknown metric type.
    Kind,
    /// The unit is not a suffix of the family name.
    Unit,
    /// A line that is neither a series nor known metadata.
    Start,
    /// A blank line in OpenMetrics.
    BlankLine,
    /// Data after `# EOF`.
    BehindEnd,
    /// The exposition is truncated.
    Unfinished,
    /// A duplicate label name.
    TwoLabels,
    /// A line or protobuf metric exceeds this many bytes.
    Length(usize),
    /// A malformed protobuf message.
    Wire,
    /// A family's name or type follows one of its metrics.
    Order,
    /// An inconsistent native histogram.
    Histogram(&'static str),
}

impl fmt::Display for Problem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Self::MetricName => "expected a metric name",
            Self::TwoNames => "the metric has two names",
            Self::EmptyName => "a name is empty",
            Self::LabelName => "expected a label name",
            Self::Equal => "expected = after the label name",
            Self::LabelValue => "expected a quoted value",
            Self::CommaOrBrace => "expected , or }",
            Self::Quote => "unterminated quoted string",
            Self::Utf8 => "text is not UTF-8",
            Self::Value => "expected a number",
            Self::Timestamp => "expected a timestamp",
            Self::EndOfLine => "expected the end of the line",
            Self::Kind => "unknown metric type",
            Self::Unit => "the unit is not a suffix of the metric name",
            Self::Start => "expected a series, # HELP, # TYPE, # UNIT or # EOF",
            Self::BlankLine => "blank lines are not allowed in OpenMetrics",
            Self::BehindEnd => "unexpected data after # EOF",
            Self::Unfinished => "unexpected end of exposition",
            Self::TwoLabels => "duplicate label name",
            Self::Length(limit) => {
                return write!(formatter, "more than {limit} bytes in one line or metric");
            }
            Self::Wire => "malformed protobuf message",
            Self::Order => "a family's name and type must come before its metrics",
            Self::Histogram(problem) => return write!(formatter, "native histogram: {problem}"),
        };
        formatter.write_str(text)
    }
}

/// A fatal error in an exposition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParseError {
    problem: Problem,
    position: Place,
    excerpt: String,
}

/// The location of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// A position in a text format.
    Line {
        /// Line number, starting at 1.
        line: u64,
        /// Byte column, starting at 1.
        column: u64,
    },
    /// A byte offset in protobuf.
    Byte(u64),
}

impl ParseError {
    /// Creates an error. `rest` is the input from the error position on.
    #[cold]
    pub(super) fn new(problem: Problem, position: Place, rest: &[u8]) -> Self {
        let excerpt = rest.get(..EXCERPT_BYTES).unwrap_or(rest);
        Self {
            problem,
            position,
            excerpt: excerpt.escape_ascii().to_string(),
        }
    }

    /// Why the exposition is invalid.
    pub fn problem(&self) -> Problem {
        self.problem
    }

    /// The location of the error.
    pub fn place(&self) -> Place {
        self.position
    }
}

impl fmt::Display for ParseError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.position {
            Place::Line { line, column } => write!(formatter, "line {line}, column {column}: ")?,
            Place::Byte(byte) => write!(formatter, "byte {byte}: ")?,
        }
        write!(formatter, "{}", self.problem)?;
        if !self.excerpt.is_empty() {
            write!(formatter, " at \"{}\"", self.excerpt)?;
        }
        Ok(())
    }
}

impl std::error::Error for ParseError {}
