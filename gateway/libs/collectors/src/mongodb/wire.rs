//! Frames MongoDB's messages, and edits the responses of servers that the driver does not support.

use std::{io, ops::Range};

use mongodb::bson::{Bson, Document, RawDocument};
use tokio::io::{AsyncRead, AsyncReadExt};

/// The wire version of MongoDB 3.6, which introduced `OP_MSG`.
const SERVER_WIRE_VERSION_MIN: i32 = 6;

/// The wire version of MongoDB 4.4, the oldest that the driver accepts.
const DRIVER_WIRE_VERSION_MIN: i32 = 9;

/// The offset of the document in an `OP_MSG`, after the header, the flags and the section kind.
pub const BODY_OFFSET: usize = 21;

/// MongoDB's `maxMessageSizeBytes`.
const MESSAGE_BYTES_MAX: usize = 48_000_000;

/// Reads a message with its length prefix, or returns `None` at the end of the stream.
///
/// # Errors
/// Fails if the length is invalid, the message is truncated or reading fails.
pub async fn read_message(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Vec<u8>>> {
    let prefix = match stream.read_u32_le().await {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        prefix => prefix?,
    };
    let length = usize::try_from(prefix).unwrap_or(usize::MAX);
    if !(BODY_OFFSET..=MESSAGE_BYTES_MAX).contains(&length) {
        let reason =
            format!("invalid message length {prefix}; check that the address is a MongoDB server");
        return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    }
    let mut message = vec![0_u8; length];
    message[..4].copy_from_slice(&prefix.to_le_bytes());
    stream.read_exact(&mut message[4..]).await?;
    Ok(Some(message))
}

fn parse_body(message: &[u8]) -> Option<&RawDocument> {
    RawDocument::from_bytes(message.get(BODY_OFFSET..)?).ok()
}

/// Whether this is the last SCRAM message of a server before 4.4. Those complete the login only
/// after another, empty `saslContinue`, which the driver does not send.
pub fn needs_empty_exchange(response: &[u8]) -> bool {
    parse_body(response).is_some_and(|body| {
        matches!(body.get_bool("done"), Ok(false))
            && body
                .get_binary("payload")
                .is_ok_and(|payload| payload.bytes.starts_with(b"v="))
    })
}

/// Sets `done` in `response` to its value in the response to the empty `saslContinue`.
pub fn copy_login_result(last_response: &[u8], response: &mut [u8]) {
    let is_done =
        parse_body(last_response).is_some_and(|body| matches!(body.get_bool("done"), Ok(true)));
    overwrite_value(response, "done", &[u8::from(is_done)]);
}

/// Returns a copy of one of the driver's requests in which one field has another value.
pub(super) fn with_field(message: &[u8], name: &str, value: Bson) -> io::Result<Vec<u8>> {
    let parts = message.split_at_checked(BODY_OFFSET);
    let (header, body) = parts.ok_or(io::ErrorKind::InvalidData)?;
    let mut document = Document::from_reader(body).map_err(io::Error::other)?;
    document.insert(name, value);
    let body = document.to_vec().map_err(io::Error::other)?;
    let length = u32::try_from(BODY_OFFSET + body.len()).map_err(io::Error::other)?;
    Ok([&length.to_le_bytes()[..], &header[4..], &body].concat())
}

/// Rewrites a `hello` response of MongoDB 3.6 to 4.2, keeping its length. The driver rejects these
/// versions, although the exporter only runs plain commands, which they support.
pub fn raise_wire_version(response: &mut [u8]) {
    const FIELD: &str = "maxWireVersion";

    let version = parse_body(response).and_then(|body| body.get_i32(FIELD).ok());
    if let Some(SERVER_WIRE_VERSION_MIN..DRIVER_WIRE_VERSION_MIN) = version {
        overwrite_value(response, FIELD, &DRIVER_WIRE_VERSION_MIN.to_le_bytes());
    }
}

/// Overwrites a top-level value with one of the same size. Decoding the whole response would recurse
/// once per nesting level, and the server controls the depth.
fn overwrite_value(response: &mut [u8], name: &str, value: &[u8]) {
    if let Some(range) = locate_value(response, name)
        && range.len() == value.len()
    {
        response[range].copy_from_slice(value);
    }
}

fn locate_value(message: &[u8], name: &str) -> Option<Range<usize>> {
    let mut end = BODY_OFFSET + size_of::<i32>();
    for element in parse_body(message)?.iter_elements() {
        let element = element.ok()?;
        let key = element.key().as_str();
        // A type byte precedes the key, and a null byte follows it.
        let start = end + key.len() + 2;
        end = start + element.size();
        if key == name {
            return Some(start..end);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use mongodb::bson::doc;

    use super::*;

    #[test]
    fn only_old_wire_versions_are_raised() {
        let encode_hello = |version: i32| {
            let hello =
                doc! {"ok": 1.0, "me": "db", "tags": {"a": [true]}, "maxWireVersion": version};
            [vec![0; BODY_OFFSET], hello.to_vec().unwrap()].concat()
        };

        for (version, expected) in [(5, 5), (6, 9), (8, 9), (9, 9), (21, 21)] {
            let mut hello = encode_hello(version);
            raise_wire_version(&mut hello);
            assert_eq!(hello, encode_hello(expected));
        }
    }

    #[test]
    fn deeply_nested_hello_does_not_overflow_the_stack() {
        const DEPTH: usize = 100_000;

        let mut elements = Vec::new();
        for level in (0..DEPTH as u32).rev() {
            elements.extend(b"\x03a\0");
            elements.extend((5 + 8 * level).to_le_bytes());
        }
        elements.extend(vec![0; DEPTH]);
        elements.extend(b"\x10maxWireVersion\0\x06\0\0\0");
        let length = (elements.len() as u32 + 5).to_le_bytes();
        let mut hello = [&[0; BODY_OFFSET][..], &length, &elements, &[0]].concat();

        raise_wire_version(&mut hello);
        assert!(hello.ends_with(&[9, 0, 0, 0, 0]));
    }
}
