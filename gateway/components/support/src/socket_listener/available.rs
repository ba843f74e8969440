//! Reads the bytes that are already available, so that many lines share one commit without delaying
//! any.

use std::io;

use futures::FutureExt;
use tokio::io::{AsyncRead, AsyncReadExt};

/// Initial buffer capacity. It is small because each of thousands of idle connections has one.
const FIRST_BYTES: usize = 4 << 10;

/// A parsed line takes hundreds of bytes however short it is, so a batch is also limited in lines.
/// The size of one read limits the excess.
const BATCH_LINES: usize = 8192;
const READ_BYTES_MAX: u64 = 16 << 10;

/// Waits for bytes and appends them to `buffer`. Returns how many were read; 0 means end of stream.
///
/// # Errors
/// If the read fails.
pub async fn read(from: &mut (impl AsyncRead + Unpin), buffer: &mut Vec<u8>) -> io::Result<usize> {
    buffer.reserve(FIRST_BYTES.max(buffer.len()));
    from.take(READ_BYTES_MAX).read_buf(buffer).await
}

/// Appends the bytes that are already available, up to `bytes_max` in the buffer. Returns `false`
/// at the end of the stream.
pub fn read_more(
    from: &mut (impl AsyncRead + Unpin),
    buffer: &mut Vec<u8>,
    bytes_max: usize,
) -> bool {
    let mut counted = 0;
    let mut lines = 0;
    while buffer.len() < bytes_max {
        lines += memchr::memchr_iter(b'\n', &buffer[counted..]).count();
        counted = buffer.len();
        if lines >= BATCH_LINES {
            break;
        }
        match read(from, buffer).now_or_never() {
            Some(Ok(1..)) => {}
            Some(_) => return false,
            None => break,
        }
    }
    true
}
