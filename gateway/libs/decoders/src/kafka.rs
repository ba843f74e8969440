//! The parts of Kafka's protocol that Corten reads without librdkafka.
//! See <https://kafka.apache.org/protocol>.

pub mod relay;

use std::{io, sync::Arc};

use bytes::{Buf, BufMut};

/// The host on which the tunnel listens.
pub const LOOPBACK: &str = "127.0.0.1";

const PRODUCE: i16 = 0;
const FETCH: i16 = 1;
pub const METADATA: i16 = 3;
pub const FIND_COORDINATOR: i16 = 10;
pub const API_VERSIONS: i16 = 18;

/// The newest versions that librdkafka may use. Later ones have addresses in other places, to which
/// it would connect without the tunnel.
const VERSIONS_MAX: [(i16, i16); 4] = [
    (PRODUCE, 9),
    (FETCH, 15),
    (METADATA, 13),
    (FIND_COORDINATOR, 2),
];

/// Returns the loopback port of a broker.
pub type PortOpener<'a> = &'a (dyn Fn(&str) -> io::Result<u16> + Sync);

/// Formats `host:port`, with brackets around an IPv6 address.
pub fn format_address(host: &str, port: i32) -> String {
    if host.contains(':') && !host.starts_with('[') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// Returns the topics and partitions of a `ConsumerProtocolAssignment`.
pub fn read_assignment(mut bytes: &[u8]) -> Option<Vec<(Arc<str>, i32)>> {
    let _version = bytes.try_get_i16().ok()?;
    let mut partitions = Vec::new();
    for _ in 0..bytes.try_get_i32().ok()? {
        let length = usize::from(bytes.try_get_u16().ok()?);
        let topic: Arc<str> = str::from_utf8(bytes.split_off(..length)?).ok()?.into();
        for _ in 0..bytes.try_get_i32().ok()? {
            partitions.push((topic.clone(), bytes.try_get_i32().ok()?));
        }
    }
    Some(partitions)
}

/// Replaces the broker addresses with the tunnel's, and reads only up to the last one.
/// `body` is what follows the correlation ID.
pub fn rewrite_response(
    key: i16,
    version: i16,
    body: &[u8],
    open_port: PortOpener<'_>,
) -> io::Result<Vec<u8>> {
    let mut editor = ResponseEditor {
        input: body,
        output: Vec::with_capacity(body.len()),
        is_flexible: version >= if key == METADATA { 9 } else { 3 },
        open_port,
    };
    match key {
        METADATA => editor.rewrite_metadata(version)?,
        FIND_COORDINATOR => editor.rewrite_coordinator(version)?,
        _ => editor.limit_versions()?,
    }

    editor.output.extend_from_slice(editor.input);
    Ok(editor.output)
}

/// Copies a response field by field.
struct ResponseEditor<'a> {
    input: &'a [u8],
    output: Vec<u8>,
    /// Whether lengths are varints, and structures end with tagged fields.
    is_flexible: bool,
    open_port: PortOpener<'a>,
}

impl<'a> ResponseEditor<'a> {
    fn rewrite_metadata(&mut self, version: i16) -> io::Result<()> {
        self.copy_tags()?;
        if version >= 3 {
            let _throttle_time = self.copy_bytes(4)?;
        }

        for _ in 0..self.copy_length(4)? {
            self.rewrite_broker()?;
            if version >= 1 {
                let _rack = self.copy_string()?;
            }
            self.copy_tags()?;
        }
        Ok(())
    }

    fn rewrite_coordinator(&mut self, version: i16) -> io::Result<()> {
        if version >= 1 {
            let _throttle_time = self.copy_bytes(4)?;
        }
        let error_code = self.copy_bytes(2)?.get_i16();
        if error_code != 0 {
            return Ok(());
        }

        if version >= 1 {
            let _error_message = self.copy_string()?;
        }
        self.rewrite_broker()
    }

    fn limit_versions(&mut self) -> io::Result<()> {
        let error_code = self.copy_bytes(2)?.get_i16();
        if error_code != 0 {
            return Ok(());
        }

        for _ in 0..self.copy_length(4)? {
            let key = self.copy_bytes(2)?.get_i16();
            let _oldest = self.copy_bytes(2)?;
            let newest = self.read_bytes(2)?.get_i16();

            let limit = VERSIONS_MAX.iter().find(|(limited, _)| *limited == key);
            self.output
                .put_i16(limit.map_or(newest, |(_, max)| newest.min(*max)));
            self.copy_tags()?;
        }
        Ok(())
    }

    fn rewrite_broker(&mut self) -> io::Result<()> {
        let _node_id = self.copy_bytes(4)?;
        let host_offset = self.output.len();
        let host = String::from_utf8_lossy(self.copy_string()?);
        let port = self.read_bytes(4)?.get_i32();
        let local_port = (self.open_port)(&format_address(&host, port))?;

        self.output.truncate(host_offset);
        if self.is_flexible {
            self.output.put_u8(LOOPBACK.len() as u8 + 1);
        } else {
            self.output.put_i16(LOOPBACK.len() as i16);
        }
        self.output.put_slice(LOOPBACK.as_bytes());
        self.output.put_i32(local_port.into());
        Ok(())
    }

    fn copy_tags(&mut self) -> io::Result<()> {
        if self.is_flexible {
            for _ in 0..self.copy_varint()? {
                let _tag = self.copy_varint()?;
                let length = self.copy_varint()?;
                self.copy_bytes(length)?;
            }
        }
        Ok(())
    }

    fn copy_string(&mut self) -> io::Result<&'a [u8]> {
        let length = self.copy_length(2)?;
        self.copy_bytes(length)
    }

    /// Returns 0 for null. `width` is the size of the length if it is not a varint.
    fn copy_length(&mut self, width: usize) -> io::Result<usize> {
        if self.is_flexible {
            return Ok(self.copy_varint()?.saturating_sub(1));
        }
        Ok(usize::try_from(self.copy_bytes(width)?.get_int(width)).unwrap_or_default())
    }

    fn copy_varint(&mut self) -> io::Result<usize> {
        let mut value = 0;
        for shift in (0..32).step_by(7) {
            let byte = self.copy_bytes(1)?[0];
            value |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(malformed_response())
    }

    fn copy_bytes(&mut self, length: usize) -> io::Result<&'a [u8]> {
        let bytes = self.read_bytes(length)?;
        self.output.put_slice(bytes);
        Ok(bytes)
    }

    fn read_bytes(&mut self, length: usize) -> io::Result<&'a [u8]> {
        self.input
            .split_off(..length)
            .ok_or_else(malformed_response)
    }
}

fn malformed_response() -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        "the broker's response is malformed",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open_port(broker: &str) -> io::Result<u16> {
        assert_eq!(broker, "b:9");
        Ok(7)
    }

    #[test]
    fn responses_are_rewritten_and_truncated_ones_are_errors() {
        let responses: [(i16, i16, &[u8], &[u8]); 4] = [
            (
                METADATA,
                1,
                b"\0\0\0\x01node\0\x01b\0\0\0\x09\xff\xff",
                b"\0\0\0\x01node\0\x09127.0.0.1\0\0\0\x07\xff\xff",
            ),
            (
                METADATA,
                12,
                b"\0wait\x02node\x02b\0\0\0\x09\x05rack\x01\0\x03tag",
                b"\0wait\x02node\x0a127.0.0.1\0\0\0\x07\x05rack\x01\0\x03tag",
            ),
            (
                FIND_COORDINATOR,
                2,
                b"wait\0\0\xff\xffnode\0\x01b\0\0\0\x09",
                b"wait\0\0\xff\xffnode\0\x09127.0.0.1\0\0\0\x07",
            ),
            (
                API_VERSIONS,
                3,
                b"\0\0\x02\0\x01\0\x04\0\x11\0",
                b"\0\0\x02\0\x01\0\x04\0\x0f\0",
            ),
        ];

        for (key, version, body, expected) in responses {
            assert_eq!(
                rewrite_response(key, version, body, &open_port).unwrap(),
                expected
            );
            for length in 0..body.len() {
                rewrite_response(key, version, &body[..length], &open_port).unwrap_err();
            }
        }
    }
}
