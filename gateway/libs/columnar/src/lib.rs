//! A reversible rearrangement of a protobuf message that puts the values of each field together.
//!
//! On large OTLP requests, zstd alone saves only about a tenth over gzip, because it mixes random
//! IDs, timestamps and text. The format needs no schema, and restores the message byte for byte:
//!
//! ```text
//! body   = MARKER, length of the message, its XXH3, number of columns, shape, column...
//! shape  = for each field, 1 + the index of its column; 0 ends a message
//! column = protobuf tag, kind, codes, data
//! ```
//!
//! Numbers are varints, and the shape, codes and data are prefixed with their lengths. Nodes of
//! different versions exchange this format, so a change needs a new marker and feature name.

mod decode;
mod encode;

pub use decode::{RestoreError, restore};
pub use encode::rearrange;

/// The first byte. It is not a valid protobuf tag.
const MARKER: u8 = 7;

const COLUMNS_MAX: usize = 8192;

/// Messages at a greater depth are treated as strings.
const DEPTH_MAX: usize = 12;

/// The number of strings in a column to which later ones can refer.
const DICTIONARY_MAX: usize = 1024;

/// The code of a time difference: its length in bytes, its sign, and whether it is in microseconds.
const TIME_LENGTH: u8 = 0x0f;
const TIME_NEGATIVE: u8 = 0x10;
const TIME_MICROSECONDS: u8 = 0x20;

/// How a column stores its values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ColumnKind {
    /// The fields follow in the shape.
    Message,
    /// The code is 0 for the previous string, `2 * length + 1` for a new one in the data, or
    /// `2 * index + 2` for one in the dictionary.
    String,
    /// The data has the unchanged values.
    Number,
    /// The first timestamp of a message, as the difference from the previous one in the column.
    FirstTime,
    /// A further timestamp, as the difference from the previous one in the message.
    LaterTime,
}

impl ColumnKind {
    const ALL: [Self; 5] = [
        Self::Message,
        Self::String,
        Self::Number,
        Self::FirstTime,
        Self::LaterTime,
    ];
}

/// Whether a decompressed body is in this format.
pub fn is_columnar(body: &[u8]) -> bool {
    body.first() == Some(&MARKER)
}

/// Reads a varint. It must have its shortest form, in which it is written back.
fn read_varint(input: &mut &[u8]) -> Option<u64> {
    let before = input.len();
    let value = prost::encoding::decode_varint(input).ok()?;
    (before - input.len() == prost::encoding::encoded_len_varint(value)).then_some(value)
}

fn read_bytes<'a>(input: &mut &'a [u8], length: u64) -> Option<&'a [u8]> {
    let (bytes, rest) = input.split_at_checked(usize::try_from(length).ok()?)?;
    *input = rest;
    Some(bytes)
}

fn read_prefixed<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = read_varint(input)?;
    read_bytes(input, length)
}

/// Reads the value of a protobuf field with this tag.
fn read_value<'a>(input: &mut &'a [u8], tag: u64) -> Option<&'a [u8]> {
    let length = match tag & 7 {
        0 => input.iter().take(10).position(|byte| *byte < 0x80)? as u64 + 1,
        1 => 8,
        2 => read_varint(input)?,
        5 => 4,
        _ => return None,
    };
    read_bytes(input, length)
}
