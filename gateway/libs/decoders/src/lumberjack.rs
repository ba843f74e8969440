//! Reads Lumberjack v2 frames. All numbers have 32 bits and are big-endian.
//!
//! ```text
//! 2W COUNT                  starts a window of events
//! 2J SEQUENCE LENGTH JSON   an event
//! 2C LENGTH ZLIB            more frames, compressed
//! 2A SEQUENCE               the server's acknowledgement; 0 is a keep-alive
//! ```

use std::io;

use flate2::{Decompress, FlushDecompress, Status};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};

/// The first byte of a TLS handshake.
const TLS_HANDSHAKE: u8 = 0x16;

/// A failure that ends the connection.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    #[error("the connection failed inside a window: {0}")]
    Connection(io::Error),
    #[error("{0}")]
    Malformed(String),
    #[error("a frame exceeds max_decompressed_size: lower the client's bulk_max_size")]
    TooLarge,
}

/// Reads frames from a connection, and decompresses them as they arrive.
pub struct FrameReader<R> {
    stream: BufReader<R>,
    /// Inside a compressed frame, its decoder and the number of its unread bytes.
    compressed: Option<(Decompress, usize)>,
    decompressed_max: u64,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    pub fn new(stream: R, decompressed_max: u64) -> Self {
        Self {
            stream: BufReader::new(stream),
            compressed: None,
            decompressed_max,
        }
    }

    /// Returns the number of events in the next window, or `None` if the client has disconnected.
    pub async fn window(&mut self) -> Result<Option<u32>, FrameError> {
        let mut header = [0; 2];
        match self.read_exact(&mut header).await {
            Ok(()) if &header == b"2W" => self.number().await.map(Some),
            Ok(()) => Err(unexpected_frame(header, "a window")),
            Err(FrameError::Connection(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the sequence number and the length of the next event, which must be read next.
    pub async fn event(&mut self) -> Result<(u32, usize), FrameError> {
        loop {
            let mut header = [0; 2];
            self.read_exact(&mut header).await?;
            match &header {
                b"2J" => return Ok((self.number().await?, self.number().await? as usize)),
                b"2C" if self.compressed.is_none() => {
                    let length = self.number().await? as usize;
                    self.compressed = Some((Decompress::new(true), length));
                }
                _ => return Err(unexpected_frame(header, "an event")),
            }
        }
    }

    /// Reads the checksum of a window's last compressed frame, which can arrive after its last event.
    pub async fn end_window(&mut self) -> Result<(), FrameError> {
        while self.compressed.is_some() {
            if self.read(&mut [0]).await? > 0 {
                let message = "a compressed frame continues after the last event of its window";
                return Err(FrameError::Malformed(message.to_owned()));
            }
        }
        Ok(())
    }

    pub async fn read_exact(&mut self, out: &mut [u8]) -> Result<(), FrameError> {
        let mut filled = 0;
        while filled < out.len() {
            filled += self.read(&mut out[filled..]).await?;
            // Highly compressed data seldom waits for the socket.
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }

    async fn number(&mut self) -> Result<u32, FrameError> {
        let mut bytes = [0; 4];
        self.read_exact(&mut bytes).await?;
        Ok(u32::from_be_bytes(bytes))
    }

    /// Makes progress in the stream, and returns the number of bytes written, which may be zero.
    async fn read(&mut self, out: &mut [u8]) -> Result<usize, FrameError> {
        let Some((decoder, unread)) = &mut self.compressed else {
            return self
                .stream
                .read_exact(out)
                .await
                .map_err(FrameError::Connection);
        };
        if *unread > 0
            && self
                .stream
                .fill_buf()
                .await
                .map_err(FrameError::Connection)?
                .is_empty()
        {
            return Err(FrameError::Connection(io::ErrorKind::UnexpectedEof.into()));
        }

        let input = self.stream.buffer();
        let input = &input[..input.len().min(*unread)];
        let read = decoder.total_in();
        let written = decoder.total_out();
        let status = decoder.decompress(input, out, FlushDecompress::None);
        let read = (decoder.total_in() - read) as usize;
        let written = (decoder.total_out() - written) as usize;
        self.stream.consume(read);
        *unread -= read;

        if decoder.total_out() > self.decompressed_max {
            return Err(FrameError::TooLarge);
        }
        match status {
            Ok(Status::StreamEnd) if *unread == 0 => self.compressed = None,
            Ok(Status::Ok | Status::BufError) if read + written > 0 => {}
            _ => {
                return Err(FrameError::Malformed(
                    "a compressed frame is corrupt".to_owned(),
                ));
            }
        }
        Ok(written)
    }
}

pub fn ack_frame(sequence: u32) -> [u8; 6] {
    let mut frame = *b"2A\0\0\0\0";
    frame[2..].copy_from_slice(&sequence.to_be_bytes());
    frame
}

fn unexpected_frame(header: [u8; 2], expected: &str) -> FrameError {
    let cause = match header[0] {
        TLS_HANDSHAKE => "the client uses TLS, but the receiver has no tls block",
        b'1' => "Lumberjack v1 is not supported",
        b'2' => "the client violates the protocol",
        _ => "the client must use output.logstash",
    };
    let message = format!(
        "expected {expected}, but received \"{}\": {cause}",
        header.escape_ascii()
    );
    FrameError::Malformed(message)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Returns the event of a window that has only one.
    fn read_window(stream: &[u8]) -> Option<Vec<u8>> {
        futures::executor::block_on(async {
            let mut reader = FrameReader::new(stream, 1000);
            reader.window().await.ok()??;
            let (_, length) = reader.event().await.ok()?;

            let mut event = vec![0; length.min(1000)];
            reader.read_exact(&mut event).await.ok()?;
            reader.end_window().await.ok()?;
            Some(event)
        })
    }

    fn prefix_length(header: &[u8], payload: &[u8]) -> Vec<u8> {
        [header, &(payload.len() as u32).to_be_bytes(), payload].concat()
    }

    proptest! {
        #[test]
        fn corrupt_compressed_window_never_yields_another_event(
            event: Vec<u8>,
            position: prop::sample::Index,
            byte: u8,
        ) {
            let frame = prefix_length(b"2J\0\0\0\x01", &event);
            let mut encoder = flate2::read::ZlibEncoder::new(&frame[..], Default::default());
            let mut compressed = Vec::new();
            io::copy(&mut encoder, &mut compressed).unwrap();
            let mut stream = prefix_length(b"2W\0\0\0\x012C", &compressed);
            prop_assert_eq!(read_window(&stream), Some(event.clone()));

            let offset = position.index(stream.len());
            prop_assert_eq!(read_window(&stream[..offset]), None);

            stream[offset] = byte;
            prop_assert!(read_window(&stream).is_none_or(|decoded| decoded == event));
        }
    }
}
