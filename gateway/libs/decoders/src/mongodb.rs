//! The parts of MongoDB's `OP_MSG` responses that the relay reads and edits.
//!
//! Fields are edited in place. Decoding a whole BSON document would recurse once per nesting level,
//! and the server controls the depth.

use std::ops::Range;

use memchr::{memchr, memchr_iter};

/// The offset of the document in an `OP_MSG`, after the header, the flags and the section kind.
pub const BODY_OFFSET: usize = 21;

/// MongoDB's `maxMessageSizeBytes`.
const MESSAGE_BYTES_MAX: usize = 48_000_000;

/// The wire version of MongoDB 3.6, which introduced `OP_MSG`.
const SERVER_WIRE_VERSION_MIN: i32 = 6;

/// The wire version of MongoDB 4.4, the oldest that the driver accepts.
const DRIVER_WIRE_VERSION_MIN: i32 = 9;

/// BSON element types.
const BINARY: u8 = 0x05;
const BOOLEAN: u8 = 0x08;
const INT32: u8 = 0x10;

/// The size of a binary value's length and subtype.
const BINARY_HEADER_BYTES: usize = 5;

/// Returns the length of a message, including this prefix, or `None` if it is out of range.
pub fn message_length(prefix: u32) -> Option<usize> {
    let length = usize::try_from(prefix).ok()?;
    (BODY_OFFSET..=MESSAGE_BYTES_MAX)
        .contains(&length)
        .then_some(length)
}

/// Rewrites a `hello` response of MongoDB 3.6 to 4.2, and returns whether it was one. The driver
/// rejects these versions, although the exporter only runs plain commands, which they support.
pub fn raise_wire_version(response: &mut [u8]) -> bool {
    let Some(range) = find_value(response, "maxWireVersion", INT32) else {
        return false;
    };
    let value = &mut response[range];
    let is_old = read_i32(value).is_some_and(|version| {
        (SERVER_WIRE_VERSION_MIN..DRIVER_WIRE_VERSION_MIN).contains(&version)
    });
    if is_old {
        value.copy_from_slice(&DRIVER_WIRE_VERSION_MIN.to_le_bytes());
    }
    is_old
}

/// Whether this is the last SCRAM message of a server before 4.4. Those complete the login only
/// after another, empty `saslContinue`, which the driver does not send.
pub fn needs_empty_exchange(response: &[u8]) -> bool {
    read_done(response) == Some(false)
        && find_value(response, "payload", BINARY)
            .is_some_and(|range| response[range][BINARY_HEADER_BYTES..].starts_with(b"v="))
}

/// Returns the `done` field of a SASL response, or `None` if it is missing or invalid.
pub fn read_done(response: &[u8]) -> Option<bool> {
    match response[find_value(response, "done", BOOLEAN)?] {
        [0] => Some(false),
        [1] => Some(true),
        _ => None,
    }
}

/// Sets the `done` field of a SASL response to true, if it has one.
pub fn mark_done(response: &mut [u8]) {
    if let Some(range) = find_value(response, "done", BOOLEAN) {
        response[range].fill(1);
    }
}

/// Locates the value of the first top-level field with this name, if it has the expected type.
fn find_value(message: &[u8], name: &str, expected_type: u8) -> Option<Range<usize>> {
    let body = message.get(BODY_OFFSET..)?;
    let (&terminator, elements) = message.split_last()?;
    if read_length(body)? != body.len() || terminator != 0 {
        return None;
    }

    let mut offset = BODY_OFFSET + 4;
    loop {
        let (&element_type, rest) = elements.get(offset..)?.split_first()?;
        let key = &rest[..memchr(0, rest)?];
        let start = offset + key.len() + 2;
        let rest = &elements[start..];
        let length = value_length(element_type, rest).filter(|length| *length <= rest.len())?;
        offset = start + length;
        if key == name.as_bytes() {
            return (element_type == expected_type).then_some(start..offset);
        }
    }
}

/// Returns the length of the BSON value at the start of `bytes`.
fn value_length(element_type: u8, bytes: &[u8]) -> Option<usize> {
    Some(match element_type {
        // Undefined, null, maximum key and minimum key.
        0x06 | 0x0a | 0x7f | 0xff => 0,
        BOOLEAN => 1,
        INT32 => 4,
        // Double, date, timestamp and 64-bit integer.
        0x01 | 0x09 | 0x11 | 0x12 => 8,
        // Object ID.
        0x07 => 12,
        // Decimal.
        0x13 => 16,
        // Document, array and code with scope, whose lengths include the prefix.
        0x03 | 0x04 | 0x0f => read_length(bytes).filter(|length| *length > 4)?,
        // String, code and symbol.
        0x02 | 0x0d | 0x0e => 4 + read_length(bytes)?,
        BINARY => BINARY_HEADER_BYTES + read_length(bytes)?,
        // Database pointer: a string and an object ID.
        0x0c => 4 + read_length(bytes)? + 12,
        // Regular expression: a pattern and options, both null-terminated.
        0x0b => memchr_iter(0, bytes).nth(1)? + 1,
        _ => return None,
    })
}

fn read_length(bytes: &[u8]) -> Option<usize> {
    usize::try_from(read_i32(bytes)?).ok()
}

fn read_i32(bytes: &[u8]) -> Option<i32> {
    bytes.first_chunk().copied().map(i32::from_le_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a `hello` response whose first field has `depth` nested documents.
    fn build_hello(depth: u32, version: u8) -> Vec<u8> {
        let mut elements: Vec<u8> = Vec::new();
        for level in (0..depth).rev() {
            elements.extend(b"\x03a\0");
            elements.extend((5 + 8 * level).to_le_bytes());
        }
        elements.extend((0..depth).map(|_| 0_u8));
        elements.extend(b"\x10maxWireVersion\0");
        elements.extend([version, 0, 0, 0]);

        let mut message = vec![0_u8; BODY_OFFSET];
        message.extend(u32::try_from(elements.len() + 5).unwrap().to_le_bytes());
        message.extend(elements);
        message.push(0);
        message
    }

    #[test]
    fn only_old_wire_versions_are_raised() {
        for (version, expected) in [(5, 5), (6, 9), (8, 9), (9, 9), (21, 21)] {
            let mut hello = build_hello(1, version);
            assert_eq!(raise_wire_version(&mut hello), version != expected);
            assert_eq!(hello, build_hello(1, expected));
        }
    }

    #[test]
    fn deeply_nested_hello_does_not_overflow_the_stack() {
        let mut hello = build_hello(100_000, 6);
        assert!(raise_wire_version(&mut hello));
        assert!(hello.ends_with(&[9, 0, 0, 0, 0]));
    }

    #[test]
    fn message_length_is_limited() {
        assert_eq!(message_length(20), None);
        assert_eq!(message_length(21), Some(21));
        assert_eq!(message_length(48_000_000), Some(48_000_000));
        assert_eq!(message_length(48_000_001), None);
    }
}
