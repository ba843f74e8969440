//! Validation errors, with the reason, byte offset and field path.
//!
//! The validator reports only an offset and a reason. The field path is found by a second pass, so
//! valid traffic does not pay for it.

use std::fmt;

use crate::schema::{FieldKind, MessageName};
use crate::varint;

/// Maximum number of names in a field path. Nested values could produce hundreds, and errors go to
/// logs and clients.
const PATH_NAMES: usize = 6;

/// Why a body is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WireErrorKind {
    /// A value extends past the end of its message.
    Truncated,
    /// A varint is unterminated or exceeds 64 bits.
    Number,
    /// A tag has an invalid field number or wire type.
    Key,
    /// A known field has the wrong wire type.
    WireType,
    /// An end-group tag has no matching start.
    Group,
    /// A string is not valid UTF-8.
    Utf8,
    /// Nesting exceeds this depth.
    Depth(u32),
    /// The number of sub-messages exceeds this limit.
    Elements(u64),
    /// The estimated decoded size exceeds this many bytes.
    Heap(u64),
}

impl WireErrorKind {
    /// Whether the body exceeded a limit, in which case it may be well formed.
    pub const fn is_limit(self) -> bool {
        matches!(self, Self::Depth(_) | Self::Elements(_) | Self::Heap(_))
    }
}

impl fmt::Display for WireErrorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Truncated => f.write_str("truncated value"),
            Self::Number => f.write_str("truncated or oversized varint"),
            Self::Key => f.write_str("invalid field key"),
            Self::WireType => f.write_str("wrong wire type"),
            Self::Group => f.write_str("misplaced end of group"),
            Self::Utf8 => f.write_str("invalid utf-8"),
            Self::Depth(limit) => write!(f, "more than {limit} levels of nesting"),
            Self::Elements(limit) => write!(f, "more than {limit} elements"),
            Self::Heap(limit) => write!(f, "more than {limit} bytes of memory once decoded"),
        }
    }
}

/// A validation error before its field path is resolved.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RawError {
    pub(crate) at: usize,
    pub(crate) reason: WireErrorKind,
}

impl RawError {
    #[cold]
    pub(crate) const fn new(at: usize, reason: WireErrorKind) -> Self {
        Self { at, reason }
    }
}

/// A body that is malformed or exceeds a limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WireError {
    reason: WireErrorKind,
    offset: usize,
    field: String,
}

impl WireError {
    /// Resolves the field path of an error in `body`, a message of type `root`.
    #[cold]
    pub(crate) fn locate(root: MessageName, body: &[u8], fault: RawError) -> Self {
        Self {
            reason: fault.reason,
            offset: fault.at,
            field: field_path(root, body, fault.at),
        }
    }

    /// An error in a message without a known schema.
    #[cold]
    pub(crate) fn unnamed(fault: RawError) -> Self {
        Self {
            reason: fault.reason,
            offset: fault.at,
            field: String::new(),
        }
    }

    /// Why the body is invalid.
    pub fn reason(&self) -> WireErrorKind {
        self.reason
    }

    /// Byte offset of the error in the body.
    pub fn offset(&self) -> usize {
        self.offset
    }

    /// Path of the invalid field, such as `resource_spans.scope_spans.spans.name`. It is truncated
    /// after six names, and empty outside any known field.
    pub fn field(&self) -> &str {
        &self.field
    }
}

impl fmt::Display for WireError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.reason)?;
        if !self.field.is_empty() {
            write!(f, " in {}", self.field)?;
        }
        write!(f, " at byte {}", self.offset)
    }
}

impl std::error::Error for WireError {}

/// Returns the path from the root to the field that contains `target`. The body must be well formed
/// before `target`.
fn field_path(root: MessageName, body: &[u8], target: usize) -> String {
    let mut names = Vec::new();
    let mut message = root;
    let mut window = body;
    let mut at = 0;

    while let Some((key, value)) = varint::read(window, at) {
        let end = value_end(window, value, (key & 7) as u8);
        if let Some(end) = end.filter(|end| *end <= target) {
            at = end;
            continue;
        }

        let Some(field) = u32::try_from(key >> 3)
            .ok()
            .and_then(|number| message.field(number))
        else {
            break;
        };
        if names.len() == PATH_NAMES {
            names.push("...");
            break;
        }
        names.push(field.name);

        let (FieldKind::Message(inner), 2, Some(end)) = (field.kind, key & 7, end) else {
            break;
        };
        let Some((_, start)) = varint::read(window, value).filter(|(_, start)| *start <= target)
        else {
            break;
        };
        message = inner;
        window = &window[..end];
        at = start;
    }
    names.join(".")
}

/// Returns the end of the value at `at`, or `None` if it is malformed. Groups end the search
/// because no known field is one.
fn value_end(window: &[u8], at: usize, wire_type: u8) -> Option<usize> {
    let end = match wire_type {
        0 => varint::read(window, at)?.1,
        1 => at.checked_add(8)?,
        2 => {
            let (len, start) = varint::read(window, at)?;
            start.checked_add(usize::try_from(len).ok()?)?
        }
        5 => at.checked_add(4)?,
        _ => return None,
    };
    (end <= window.len()).then_some(end)
}
