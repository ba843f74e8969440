//! Argument blocks shared by exporters.

use std::time::Duration;

use syntax::ByteSize;

mod compression;
mod headers;
mod link;
mod queue;
mod retry;
mod tls;

pub use compression::{Compression, CompressionError};
pub use headers::{HeaderError, header_map};
pub use link::LinkBlock;
pub use queue::SendingQueue;
pub use retry::RetryOnFailure;
pub use tls::{ClientTlsBlock, ready};

/// A buffer size is too large. Holds the name of the argument.
#[derive(Debug, thiserror::Error)]
#[error(
    "client.{0} must not exceed 64MiB, because every connection allocates a buffer of that size"
)]
pub struct BufferSizeError(String);

/// Converts a timeout argument, where zero means no timeout.
pub fn limit(timeout: Duration) -> Duration {
    if timeout.is_zero() {
        Duration::MAX
    } else {
        timeout
    }
}

/// Maximum size of a per-connection buffer. No request is larger.
const BUFFER_BYTES_MAX: u64 = 64 << 20;

/// Validates a connection buffer size.
///
/// # Errors
/// Fails if it exceeds the largest possible request.
pub fn buffer(argument: &str, size: ByteSize) -> Result<usize, BufferSizeError> {
    match usize::try_from(size.bytes()) {
        Ok(bytes) if size.bytes() <= BUFFER_BYTES_MAX => Ok(bytes),
        _ => Err(BufferSizeError(argument.to_owned())),
    }
}
