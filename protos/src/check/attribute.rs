//! Fast path for attributes as SDKs encode them: key then value, ASCII only, with one-byte lengths.
//!
//! Most fields on the wire belong to such attributes, and they come in runs. Each is matched in a
//! fixed-size window, which avoids bounds checks and branches on string length. Anything else falls
//! back to the general path.

use super::text;

/// Window size for one attribute: the longest field with a one-byte length, plus one word.
const WINDOW_BYTES: usize = 144;

/// Returns the length of the field at the start of `bytes` if it has this tag and is a `KeyValue`
/// with a valid simple scalar. Bytes after the field are read but ignored.
#[inline(always)]
pub(super) fn plain_length(bytes: &[u8], key: u8) -> Option<usize> {
    let field = bytes.first_chunk::<WINDOW_BYTES>()?;
    let [first, length, 0x0a, name, ..] = *field else {
        return None;
    };
    if first != key || length | name >= 0x80 {
        return None;
    }

    let end = 2 + usize::from(length);
    let value = 4 + usize::from(name & 0x7f);
    let content = length.checked_sub(name + 6)?;
    let head = u32::from_le_bytes(*field[value..].first_chunk()?);
    if head & 0xffff != 0x12 | u32::from(content + 2) << 8 {
        return None;
    }

    let [_, _, kind, next] = head.to_le_bytes();
    let ascii = match (kind, content) {
        (0x0a, _) if next == content => end,
        (0x10 | 0x18, 0) => end,
        (0x18, 1) if next >= 0x80 && field[value + 4] < 0x80 => value,
        (0x21, 7) => value,
        _ => return None,
    };
    text::begins_with_ascii(field, ascii).then_some(end)
}
