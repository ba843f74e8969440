//! Decompression and validation of pprof profiles.

use bytes::Bytes;
use engine::{
    batch::{Codec, MemoryBudget, Refusal},
    net::reservation::RequestReservation,
};

/// Maximum uncompressed profile size. Pyroscope's default is 4 MiB.
const BYTES_MAX: u64 = 64 << 20;

/// The gzip magic number.
const GZIP: &[u8] = b"\x1f\x8b";

/// A validated profile.
pub(super) struct ValidatedProfile {
    /// The decompressed profile.
    pub(super) bytes: Bytes,
    /// The profile's timestamp in Unix nanoseconds, or 0 if it has none.
    pub(super) time: u64,
    /// The memory reserved for the profile.
    _share: RequestReservation,
}

/// Decompresses and validates a profile.
///
/// # Errors
/// If it is malformed or too large, or the memory budget is exhausted.
pub(super) fn validate_profile(
    profile: &Bytes,
    memory: &MemoryBudget,
) -> Result<ValidatedProfile, Refusal> {
    let codec = if profile.starts_with(GZIP) {
        Codec::Gzip
    } else {
        Codec::Identity
    };
    let mut share = RequestReservation::new(memory.clone());
    // The buffer is copied when it grows.
    let plain = codec.inflate(profile, BYTES_MAX, &mut |bytes| share.try_grow(2 * bytes));
    let bytes = plain
        .map_err(|error| share.decompression_refusal(&error))?
        .bytes;
    let time = protos::pprof::check(&bytes)
        .map_err(|malformed| Refusal::malformed(malformed.to_string()))?;
    Ok(ValidatedProfile {
        bytes,
        time,
        _share: share,
    })
}
