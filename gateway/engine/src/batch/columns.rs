//! Compresses OTLP requests in the [`columnar`] format, and restores them.

#[cfg(test)]
mod tests;

use std::io::Write;

use bytes::Bytes;
use columnar::RestoreError;
pub use columnar::is_columnar;
use zstd::zstd_safe::CParameter;

use super::{BudgetExhausted, Codec, CodecError};

/// A buffer of this size ends a zstd block, so that the next one gets its own entropy tables.
const BLOCK_MIN: usize = 256;

/// For small inputs, zstd's default allows shorter matches. Those occur at random in numbers and
/// IDs, and cost more bytes than they save.
const MATCH_LENGTH_MIN: u32 = 5;

/// Rearranges a message and compresses it as one zstd frame. Returns `None` if it is not canonical
/// protobuf, or has too many different fields.
pub fn compress(message: &[u8], level: i32) -> Option<Bytes> {
    let parts = columnar::rearrange(message)?;

    let length: usize = parts.iter().map(Vec::len).sum();
    let mut frame = zstd::stream::write::Encoder::new(Vec::new(), level).ok()?;
    frame.set_pledged_src_size(Some(length as u64)).ok()?;
    frame
        .set_parameter(CParameter::MinMatch(MATCH_LENGTH_MIN))
        .ok()?;

    for part in parts {
        frame.write_all(&part).ok()?;
        if part.len() >= BLOCK_MIN {
            frame.flush().ok()?;
        }
    }
    frame.finish().ok().map(Bytes::from)
}

/// Restores a message of at most `limit` bytes, and calls `admit` before allocating.
///
/// # Errors
/// If the body is corrupt or exceeds the limit, or if `admit` fails.
pub fn restore(
    body: &[u8],
    limit: u64,
    admit: &mut dyn FnMut(u64) -> Result<(), BudgetExhausted>,
) -> Result<Vec<u8>, CodecError> {
    columnar::restore(body, limit, admit).map_err(|error| match error {
        RestoreError::Corrupt => CodecError::Corrupt {
            codec: Codec::Zstd,
            reason: "its columns are corrupt",
        },
        RestoreError::TooLarge => CodecError::TooLarge { limit },
        RestoreError::Refused(exhausted) => exhausted.into(),
    })
}
