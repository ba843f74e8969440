//! Errors from reading JSON.

use std::fmt;

/// Maximum number of names in an error's field path.
const PATH_NAMES: usize = 6;

/// Why JSON input is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Problem {
    /// Invalid UTF-8.
    Utf8,
    /// A syntax error, with the expected token.
    Syntax(&'static str),
    /// A value of the wrong type, with the expected type.
    Type(&'static str),
    /// A number out of range for the named type.
    Range(&'static str),
    /// An unknown enum value name.
    EnumName,
    /// An ID that is not hexadecimal.
    Hex,
    /// Bytes that are not base64.
    Base64,
    /// Nesting exceeds this depth.
    Depth(u32),
    /// The number of objects exceeds this limit.
    Elements(u64),
    /// The output exceeds this many bytes.
    Memory(u64),
}

impl Problem {
    /// Whether the input exceeded a limit, in which case it may be well formed.
    pub const fn is_limit(self) -> bool {
        matches!(self, Self::Depth(_) | Self::Elements(_) | Self::Memory(_))
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Utf8 => f.write_str("invalid utf-8"),
            Self::Syntax(expected) => write!(f, "invalid json, expected {expected}"),
            Self::Type(expected) => write!(f, "wrong type, expected {expected}"),
            Self::Range(expected) => write!(f, "number does not fit {expected}"),
            Self::EnumName => f.write_str("unknown name of an enum value"),
            Self::Hex => f.write_str("invalid hexadecimal id"),
            Self::Base64 => f.write_str("invalid base64"),
            Self::Depth(limit) => write!(f, "more than {limit} levels of nesting"),
            Self::Elements(limit) => write!(f, "more than {limit} elements"),
            Self::Memory(limit) => write!(f, "more than {limit} bytes as protobuf"),
        }
    }
}

/// JSON input that is malformed or exceeds a limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonError {
    problem: Problem,
    offset: usize,
    /// Innermost first.
    path: Vec<String>,
}

impl JsonError {
    /// Whether translation stopped at [`Budget::heap`](crate::Budget::heap). It may succeed with a larger budget.
    pub fn is_memory_limit(&self) -> bool {
        matches!(self.problem, Problem::Memory(_))
    }

    #[cold]
    pub(super) fn new(offset: usize, problem: Problem) -> Self {
        Self {
            problem,
            offset,
            path: Vec::new(),
        }
    }

    /// Prepends a field to the error's path.
    #[cold]
    pub(super) fn within(mut self, field: impl Iterator<Item = u8>) -> Self {
        self.path.push(field.map(char::from).collect());
        self
    }

    /// Why the input is invalid.
    pub fn problem(&self) -> Problem {
        self.problem
    }

    /// Byte offset of the error in the input.
    pub fn offset(&self) -> usize {
        self.offset
    }
}

impl fmt::Display for JsonError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.problem)?;
        for (index, name) in self.path.iter().rev().take(PATH_NAMES).enumerate() {
            f.write_str(if index == 0 { " in " } else { "." })?;
            f.write_str(name)?;
        }
        if self.path.len() > PATH_NAMES {
            f.write_str("....")?;
        }
        write!(f, " at byte {}", self.offset)
    }
}

impl std::error::Error for JsonError {}
