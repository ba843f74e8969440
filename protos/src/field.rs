//! An iterator over the fields of an encoded message.
//!
//! All zero-copy readers are built on it. It is meant for bodies that passed
//! [`check`](crate::check), and stops at the first malformed field.

use crate::error::{RawError, WireErrorKind};
use crate::{WireError, varint};

/// An encoded field.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Field<'a> {
    /// The field number.
    pub number: u32,
    /// The value.
    pub value: Value<'a>,
    /// The whole field including tag and length, ready to copy into another message.
    pub raw: &'a [u8],
}

/// A field value by wire type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value<'a> {
    /// A bool, an enum, or an integer.
    Varint(u64),
    /// A `fixed64`, `sfixed64` or `double`.
    Fixed64(u64),
    /// A `fixed32`, `sfixed32` or `float`.
    Fixed32(u32),
    /// A message, string, bytes, or packed numbers.
    Bytes(&'a [u8]),
    /// A group without its end tag. OTLP has none.
    Group(&'a [u8]),
}

impl<'a> Value<'a> {
    /// Returns the content of a length-delimited value.
    #[inline]
    pub fn bytes(self) -> Option<&'a [u8]> {
        match self {
            Self::Bytes(bytes) => Some(bytes),
            _ => None,
        }
    }
}

/// Iterates over the fields of a message in wire order.
#[derive(Clone, Debug)]
pub struct Fields<'a> {
    message: &'a [u8],
    at: usize,
}

impl<'a> Fields<'a> {
    /// Iterates over `message`, which excludes the enclosing tag and length.
    #[inline]
    pub fn new(message: &'a [u8]) -> Self {
        Self { message, at: 0 }
    }

    /// Offset of the next field.
    #[inline]
    pub fn offset(&self) -> usize {
        self.at
    }

    /// Checks that iteration reached the end of the message.
    ///
    /// # Errors
    /// Fails if bytes remain, which means a field is malformed.
    pub fn finish(&self) -> Result<(), WireError> {
        if self.at == self.message.len() {
            Ok(())
        } else {
            Err(WireError::unnamed(RawError::new(
                self.at,
                WireErrorKind::Truncated,
            )))
        }
    }

    /// Returns the field at `start` and its end offset. Inlining lets callers skip the parts of the
    /// field that they do not use, instead of receiving all of it through memory.
    #[inline(always)]
    fn read(message: &'a [u8], start: usize) -> Option<(Field<'a>, usize)> {
        let (key, at) = varint::read(message, start)?;
        let number = u32::try_from(key >> 3).ok()?;
        let (value, end) = match key & 7 {
            0 => {
                let (value, end) = varint::read(message, at)?;
                (Value::Varint(value), end)
            }
            1 => {
                let bytes = message.get(at..)?.first_chunk()?;
                (Value::Fixed64(u64::from_le_bytes(*bytes)), at + 8)
            }
            2 => {
                let (len, at) = varint::read(message, at)?;
                let bytes = message.get(at..)?.get(..usize::try_from(len).ok()?)?;
                (Value::Bytes(bytes), at + bytes.len())
            }
            3 => {
                let (content, end) = find_group_end(message, at)?;
                (Value::Group(&message[at..content]), end)
            }
            5 => {
                let bytes = message.get(at..)?.first_chunk()?;
                (Value::Fixed32(u32::from_le_bytes(*bytes)), at + 4)
            }
            _ => return None,
        };
        let raw = &message[start..end];
        Some((Field { number, value, raw }, end))
    }
}

impl<'a> Iterator for Fields<'a> {
    type Item = Field<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Field<'a>> {
        let (field, end) = Self::read(self.message, self.at)?;
        self.at = end;
        Some(field)
    }
}

/// Returns the end of the content and the end of the closing tag for the group at `at`. It is
/// iterative, so it needs no depth limit.
#[cold]
fn find_group_end(message: &[u8], mut at: usize) -> Option<(usize, usize)> {
    let mut open = 1usize;
    loop {
        let (key, value) = varint::read(message, at)?;
        let end = match key & 7 {
            0 => varint::read(message, value)?.1,
            1 => value.checked_add(8)?,
            2 => {
                let (len, start) = varint::read(message, value)?;
                start.checked_add(usize::try_from(len).ok()?)?
            }
            3 => {
                open += 1;
                value
            }
            4 => {
                open -= 1;
                if open == 0 {
                    return Some((at, value));
                }
                value
            }
            5 => value.checked_add(4)?,
            _ => return None,
        };

        if end > message.len() {
            return None;
        }
        at = end;
    }
}

/// Returns the content of the first field and the bytes after it, if it is the length-delimited
/// field `number`, has a one-byte tag and is shorter than 16 KiB.
#[inline(always)]
pub(crate) fn split_delimited(message: &[u8], number: u8) -> Option<(&[u8], &[u8])> {
    match message {
        [tag, ..] if *tag != number << 3 | 2 => None,
        [_, length @ 0..0x80, rest @ ..] => rest.split_at_checked(usize::from(*length)),
        [_, low, high @ 0..0x80, rest @ ..] => {
            rest.split_at_checked(usize::from(low & 0x7f) | usize::from(*high) << 7)
        }
        _ => None,
    }
}

/// The contents of fields 1 and 2, such as a label's name and value. An absent field is empty.
#[inline(always)]
pub(crate) fn pair(message: &[u8]) -> (&[u8], &[u8]) {
    let content = |number| bytes(message, number).unwrap_or_default();
    plain_pair(message).unwrap_or_else(|| (content(1), content(2)))
}

/// Like [`pair`], if the message consists of exactly these two fields in the usual encoding.
#[inline(always)]
pub(crate) fn plain_pair(message: &[u8]) -> Option<(&[u8], &[u8])> {
    let (first, rest) = split_delimited(message, 1)?;
    let (second, rest) = split_delimited(rest, 2)?;
    rest.is_empty().then_some((first, second))
}

/// Iterates over the length-delimited values of field `number`.
pub(crate) fn all(message: &[u8], number: u32) -> impl Iterator<Item = &[u8]> + Clone {
    Fields::new(message)
        .filter(move |field| field.number == number)
        .filter_map(|field| field.value.bytes())
}

/// The bytes of field `number`. The last occurrence wins, as in a decoder.
pub(crate) fn bytes(message: &[u8], number: u32) -> Option<&[u8]> {
    all(message, number).last()
}

/// The string in field `number`, empty when absent.
pub(crate) fn text(message: &[u8], number: u32) -> &str {
    bytes(message, number).map_or("", utf8)
}

/// The varint of field `number`, 0 when absent.
pub(crate) fn varint(message: &[u8], number: u32) -> u64 {
    Fields::new(message)
        .filter(|field| field.number == number)
        .fold(0, |last, field| match field.value {
            Value::Varint(value) => value,
            _ => last,
        })
}

/// The `fixed64` of field `number`, 0 when absent.
pub(crate) fn fixed64(message: &[u8], number: u32) -> u64 {
    Fields::new(message)
        .filter(|field| field.number == number)
        .fold(0, |last, field| match field.value {
            Value::Fixed64(value) => value,
            _ => last,
        })
}

/// The `fixed32` of field `number`, 0 when absent.
pub(crate) fn fixed32(message: &[u8], number: u32) -> u32 {
    Fields::new(message)
        .filter(|field| field.number == number)
        .fold(0, |last, field| match field.value {
            Value::Fixed32(value) => value,
            _ => last,
        })
}

/// The varints of a repeated field, packed or not.
pub(crate) fn varints(message: &[u8], number: u32) -> impl Iterator<Item = u64> + '_ {
    Fields::new(message)
        .filter(move |field| field.number == number)
        .flat_map(|field| {
            let (packed, single) = match field.value {
                Value::Bytes(packed) => (packed, None),
                Value::Varint(value) => (&[][..], Some(value)),
                _ => (&[][..], None),
            };
            let mut at = 0;
            single.into_iter().chain(std::iter::from_fn(move || {
                let (value, end) = varint::read(packed, at)?;
                at = end;
                Some(value)
            }))
        })
}

/// Appends a varint as field `number`.
#[inline]
pub fn write_varint(out: &mut Vec<u8>, number: u32, value: u64) {
    varint::write(out, u64::from(number) << 3);
    varint::write(out, value);
}

/// Appends a message, string or bytes as field `number`.
#[inline]
pub fn write_bytes(out: &mut Vec<u8>, number: u32, bytes: &[u8]) {
    varint::write(out, u64::from(number) << 3 | 2);
    varint::write(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Appends a message as field `number`. `write_content` appends its fields, so that it needs no
/// buffer of its own.
#[inline]
pub fn write_nested<T>(
    out: &mut Vec<u8>,
    number: u32,
    write_content: impl FnOnce(&mut Vec<u8>) -> T,
) -> T {
    varint::write(out, u64::from(number) << 3 | 2);
    out.push(0);
    let start = out.len();

    let result = write_content(out);
    patch_length(out, start);
    result
}

/// Writes the length of `out[start..]` into the byte that was reserved before it.
#[inline(always)]
pub(crate) fn patch_length(out: &mut Vec<u8>, start: usize) {
    match u8::try_from(out.len() - start) {
        Ok(length @ 0..0x80) => out[start - 1] = length,
        _ => patch_long_length(out, start),
    }
}

#[inline(never)]
fn patch_long_length(out: &mut Vec<u8>, start: usize) {
    let end = out.len();
    let mut length = end - start;
    let shift = varint::len(length as u64) - 1;
    out.resize(end + shift, 0);
    out.copy_within(start..end, start + shift);

    for byte in &mut out[start - 1..start + shift] {
        *byte = length as u8 | 0x80;
        length >>= 7;
    }
    out[start + shift - 1] &= 0x7f;
}

/// Appends a `fixed64`, `sfixed64` or `double` as field `number`.
#[inline]
pub fn write_fixed64(out: &mut Vec<u8>, number: u32, value: u64) {
    varint::write(out, u64::from(number) << 3 | 1);
    out.extend_from_slice(&value.to_le_bytes());
}

/// Appends a `fixed32`, `sfixed32` or `float` as field `number`.
#[inline]
pub fn write_fixed32(out: &mut Vec<u8>, number: u32, value: u32) {
    varint::write(out, u64::from(number) << 3 | 5);
    out.extend_from_slice(&value.to_le_bytes());
}

/// Converts a string from a validated body. Returns an empty string for invalid UTF-8.
#[inline]
pub(crate) fn utf8(bytes: &[u8]) -> &str {
    simdutf8::basic::from_utf8(bytes).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_messages_equal_buffered_ones() {
        for length in [0, 1, 127, 128, 16_383, 16_384, 1 << 21] {
            let content: Vec<u8> = (0..=250).cycle().take(length).collect();
            let mut expected = vec![9];
            write_bytes(&mut expected, 20, &content);

            let mut actual = vec![9];
            write_nested(&mut actual, 20, |out| out.extend_from_slice(&content));
            assert!(actual == expected, "{length}");
        }
    }

    #[test]
    fn all_wire_types_are_read() {
        let message = [
            0x08, 0x96, 0x01, // 1: 150
            0x11, 1, 0, 0, 0, 0, 0, 0, 0, // 2: 1
            0x1a, 2, b'h', b'i', // 3: "hi"
            0x25, 2, 0, 0, 0, // 4: 2
            0x2b, 0x08, 0x01, 0x33, 0x34, 0x2c, // 5: nested groups
        ];
        let values: Vec<_> = Fields::new(&message)
            .map(|field| (field.number, field.value))
            .collect();
        assert_eq!(
            values,
            [
                (1, Value::Varint(150)),
                (2, Value::Fixed64(1)),
                (3, Value::Bytes(b"hi")),
                (4, Value::Fixed32(2)),
                (5, Value::Group(&[0x08, 0x01, 0x33, 0x34])),
            ]
        );
        let raw: Vec<u8> = Fields::new(&message)
            .flat_map(|field| field.raw.to_vec())
            .collect();
        assert_eq!(raw, message);
    }

    #[test]
    fn malformed_field_stops_iteration() {
        let whole = [0x0a, 1, b'a', 0x12, 3, b'b', b'c', b'd'];
        for end in 3..whole.len() {
            let fields = Fields::new(&whole[..end]);
            assert_eq!(fields.count(), 1, "cut at {end}");
        }
        assert_eq!(
            Fields::new(&[0x0b, 0x12, 0xff, 0x01]).count(),
            0,
            "length beyond the group"
        );
    }

    #[test]
    fn last_occurrence_wins() {
        let message = [0x0a, 1, b'a', 0x0a, 1, b'b', 0x10, 1, 0x10, 2];
        assert_eq!(text(&message, 1), "b");
        assert_eq!(varint(&message, 2), 2);
        assert_eq!(all(&message, 1).count(), 2);
    }
}
