//! Reads the fields of ZooKeeper's responses. Every function fails if its field is truncated.

use bytes::{Buf, Bytes, TryGetError};

const XID_WATCH_EVENT: i32 = -1;

/// Reads a response header. Returns `None` for a watch event, which belongs to no request.
pub fn read_error_code(frame: &mut Bytes) -> Result<Option<i32>, TryGetError> {
    if frame.try_get_i32()? == XID_WATCH_EVENT {
        return Ok(None);
    }

    let _last_transaction = frame.try_get_i64()?;
    frame.try_get_i32().map(Some)
}

/// Reads length-prefixed bytes. Null, which has the length -1, is returned as empty.
pub fn read_buffer(input: &mut Bytes) -> Result<Bytes, TryGetError> {
    let length = usize::try_from(input.try_get_i32()?).unwrap_or_default();
    if length > input.len() {
        return Err(TryGetError {
            requested: length,
            available: input.len(),
        });
    }
    Ok(input.split_to(length))
}

/// Reads a list of strings, and replaces invalid UTF-8.
pub fn read_strings(input: &mut Bytes) -> Result<Vec<String>, TryGetError> {
    let mut strings = Vec::new();
    for _ in 0..input.try_get_i32()? {
        strings.push(String::from_utf8_lossy(&read_buffer(input)?).into_owned());
    }
    Ok(strings)
}
