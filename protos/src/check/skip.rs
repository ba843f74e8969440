//! Skips unknown fields under the same rules as a decoder.

use super::{delimited_range, skip_fixed, skip_varint};
use crate::error::{RawError, WireErrorKind};
use crate::varint;

/// Returns the end of the unknown field whose tag is at `at`. `left` of `levels` nesting levels
/// remain; decoders count one level for a skipped field and one for each group in it.
#[cold]
pub(super) fn unknown(
    window: &[u8],
    at: usize,
    levels: usize,
    left: usize,
) -> Result<usize, RawError> {
    let (_, wire_type, value) = read_tag(window, at)?;
    skip_value(window, at, value, wire_type, levels, left)
}

/// Builds the error for a tag that the table does not allow.
#[cold]
pub(super) fn mismatch(window: &[u8], at: usize) -> RawError {
    match read_tag(window, at) {
        Ok((_, 4, _)) => RawError::new(at, WireErrorKind::Group),
        Ok(_) => RawError::new(at, WireErrorKind::WireType),
        Err(fault) => fault,
    }
}

/// Returns the field number, wire type and value offset of the tag at `at`.
fn read_tag(window: &[u8], at: usize) -> Result<(u32, u8, usize), RawError> {
    let (key, value) = varint::read(window, at).ok_or(RawError::new(at, WireErrorKind::Number))?;
    let key = u32::try_from(key).map_err(|_| RawError::new(at, WireErrorKind::Key))?;
    let wire_type = (key & 7) as u8;
    if key >> 3 == 0 || wire_type > 5 {
        return Err(RawError::new(at, WireErrorKind::Key));
    }
    Ok((key >> 3, wire_type, value))
}

fn skip_value(
    window: &[u8],
    start: usize,
    value: usize,
    wire_type: u8,
    levels: usize,
    left: usize,
) -> Result<usize, RawError> {
    if left == 0 {
        return Err(RawError::new(start, WireErrorKind::Depth(levels as u32)));
    }
    match wire_type {
        0 => skip_varint(window, start, value),
        1 => skip_fixed(window, start, value, 8),
        2 => Ok(delimited_range(window, start, value)?.1),
        5 => skip_fixed(window, start, value, 4),
        3 => skip_group(window, start, value, levels, left),
        _ => Err(RawError::new(start, WireErrorKind::Group)),
    }
}

/// Returns the end of the group whose tag is at `start` and whose first field is at `at`.
fn skip_group(
    window: &[u8],
    start: usize,
    mut at: usize,
    levels: usize,
    left: usize,
) -> Result<usize, RawError> {
    let (number, ..) = read_tag(window, start)?;
    loop {
        let (inner, wire_type, value) = read_tag(window, at)?;
        if wire_type == 4 {
            if inner != number {
                return Err(RawError::new(at, WireErrorKind::Group));
            }
            return Ok(value);
        }
        at = skip_value(window, at, value, wire_type, levels, left - 1)?;
    }
}
