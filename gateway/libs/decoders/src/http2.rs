//! Reads HTTP/2 frame headers before h2 does.

mod large_frames;

pub use large_frames::{FRAME_MAX, LargeFrameLimiter};

/// Length of the HTTP/2 client preface.
pub const PREFACE: usize = 24;

/// Length of a frame header: length, type, flags and stream ID.
pub const HEADER: usize = 9;

pub const TYPE_DATA: u8 = 0;
pub const TYPE_HEADERS: u8 = 1;
pub const TYPE_PING: u8 = 6;
pub const TYPE_GO_AWAY: u8 = 7;
pub const FLAG_ACK: u8 = 1;
pub const FLAG_END_STREAM: u8 = 1;
pub const FLAG_PADDED: u8 = 8;

/// The highest bit of a stream ID is reserved, and a receiver must ignore it (RFC 9113, 4.1).
const STREAM_ID_MASK: u32 = u32::MAX >> 1;

/// A frame header: length (3 bytes), type, flags, stream ID (4 bytes).
pub type Header = [u8; HEADER];

/// Tracks frame boundaries without parsing payloads.
#[derive(Debug)]
pub struct Http2FrameTracker {
    /// Bytes until the next header.
    skip: usize,
    header: [u8; HEADER],
    header_filled: usize,
    /// Whether the preface and the first frame header have been seen.
    pub has_begun: bool,
    /// The highest stream ID of a request.
    pub last_stream: u32,
}

impl Http2FrameTracker {
    /// Expects the first frame after `skip` bytes.
    pub fn after(skip: usize) -> Self {
        Self {
            skip,
            header: [0; HEADER],
            header_filled: 0,
            has_begun: false,
            last_stream: 0,
        }
    }

    /// Whether the stream is at a frame boundary.
    pub fn is_at_boundary(&self) -> bool {
        self.skip == 0 && self.header_filled == 0
    }

    /// Returns the number of pings that start in `bytes`, excluding acknowledgements.
    pub fn count_pings(&mut self, mut bytes: &[u8]) -> u32 {
        let mut pings = 0;
        while !bytes.is_empty() {
            let skipped = self.skip.min(bytes.len());
            self.skip -= skipped;
            bytes = &bytes[skipped..];
            if self.skip > 0 || bytes.is_empty() {
                break;
            }

            let copied = (HEADER - self.header_filled).min(bytes.len());
            self.header[self.header_filled..self.header_filled + copied]
                .copy_from_slice(&bytes[..copied]);
            self.header_filled += copied;
            bytes = &bytes[copied..];
            if self.header_filled == HEADER {
                let [high, middle, low, kind, flags, stream @ ..] = self.header;
                if kind == TYPE_HEADERS {
                    let stream_id = u32::from_be_bytes(stream) & STREAM_ID_MASK;
                    self.last_stream = self.last_stream.max(stream_id);
                }
                self.skip = u32::from_be_bytes([0, high, middle, low]) as usize;
                self.header_filled = 0;
                self.has_begun = true;
                pings += u32::from(kind == TYPE_PING && flags & FLAG_ACK == 0);
            }
        }
        pings
    }
}

/// The payload length of a frame.
pub fn length([high, middle, low, ..]: Header) -> u32 {
    u32::from_be_bytes([0, high, middle, low])
}

/// Replaces the payload length.
pub fn with_length(mut header: Header, length: u32) -> Header {
    header[..3].copy_from_slice(&length.to_be_bytes()[1..]);
    header
}
