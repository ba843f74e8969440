//! Finds the boundaries of TLS records, which rustls does not expose.

/// A record's type, version and 16-bit length.
const HEADER_BYTES: usize = 5;

/// The position within the records of a connection.
#[derive(Debug, Default)]
pub struct RecordCursor {
    header: Vec<u8>,
    payload_remaining: usize,
}

impl RecordCursor {
    /// Moves past the next bytes of the connection.
    pub fn advance(&mut self, mut bytes: &[u8]) {
        loop {
            let skipped = self.payload_remaining.min(bytes.len());
            self.payload_remaining -= skipped;
            let Some((byte, rest)) = bytes[skipped..].split_first() else {
                return;
            };

            bytes = rest;
            self.header.push(*byte);
            if self.header.len() == HEADER_BYTES {
                self.payload_remaining =
                    u16::from_be_bytes([self.header[3], self.header[4]]).into();
                self.header.clear();
            }
        }
    }

    /// Whether the last record is incomplete.
    pub fn is_inside_record(&self) -> bool {
        self.payload_remaining > 0 || !self.header.is_empty()
    }
}
