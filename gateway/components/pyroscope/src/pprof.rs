//! Decompression and validation of pprof profiles.

use std::io::Read;

use bytes::Bytes;
use engine::{
    batch::{Codec, MemoryBudget, Refusal},
    net::reservation::RequestReservation,
};
use flate2::bufread::GzDecoder;

/// Maximum uncompressed profile size. Pyroscope's default is 4 MiB.
const BYTES_MAX: u64 = 64 << 20;

/// The gzip magic number.
const GZIP: &[u8] = b"\x1f\x8b";

/// Bytes decompressed for a prefix check.
const HEAD_BYTES: usize = 2 << 10;

/// Compressed profiles below this size are fully validated, which costs little more.
const PEEKED_MIN: usize = 4 << 10;

/// Maximum plausible compression ratio. Real profiles reach 3 to 10. The trailer of a truncated
/// profile is arbitrary and rarely this small.
const RATIO_MAX: u64 = 20;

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
pub(super) fn open(profile: &Bytes, memory: &MemoryBudget) -> Result<ValidatedProfile, Refusal> {
    let codec = if profile.starts_with(GZIP) {
        Codec::Gzip
    } else {
        Codec::Identity
    };
    let mut share = RequestReservation::new(memory.clone());
    // The buffer is copied when it grows.
    let plain = codec.inflate(profile, BYTES_MAX, &mut |bytes| share.try_grow(2 * bytes));
    let bytes = plain.map_err(|error| share.undo(&error))?.bytes;
    let time = protos::pprof::check(&bytes)
        .map_err(|malformed| Refusal::invalid("malformed", malformed.to_string()))?;
    Ok(ValidatedProfile {
        bytes,
        time,
        _share: share,
    })
}

/// Checks the prefix and length trailer of a large compressed profile. Full decompression would be
/// 40% of the forwarding cost. If this fails, [`open`] determines whether the profile is invalid.
pub(super) fn seems_whole(profile: &[u8]) -> bool {
    let packed = profile.len() as u64;
    let said = profile.last_chunk().map(|bytes| u32::from_le_bytes(*bytes));
    let believed = packed..=BYTES_MAX.min(packed * RATIO_MAX);
    let mut head = [0; HEAD_BYTES];
    profile.len() >= PEEKED_MIN
        && said.is_some_and(|said| believed.contains(&said.into()))
        && GzDecoder::new(profile).read_exact(&mut head).is_ok()
        && protos::pprof::is_profile_prefix(&head)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A 60 kB profile whose last field is the timestamp 7.
    pub(in super::super) fn large() -> Vec<u8> {
        let mut profile = b"\x0a\x00\x32\x00".to_vec();
        for number in 0..6000_u32 {
            profile.extend(format!("\x32\x08{:08x}", number.wrapping_mul(2_654_435_761)).bytes());
        }
        [&profile[..], b"\x48\x07"].concat()
    }

    #[test]
    fn truncated_profiles_rarely_pass_quick_check() {
        let packed = Codec::Gzip.compress(&large());
        assert!(seems_whole(&packed));
        let cuts = (0..packed.len()).filter(|end| seems_whole(&packed[..*end]));
        assert!(cuts.count() < packed.len() / 1000);
    }

    #[test]
    fn other_bytes_do_not_seem_a_profile() {
        let lines = (0..5000).map(|number| format!("main;work{number} 1\n"));
        let padded = [large(), vec![0; 4 << 20]].concat();
        for plain in [
            lines.collect::<String>().into_bytes(),
            padded,
            large()[2..].to_vec(),
        ] {
            let packed = Codec::Gzip.compress(&plain);
            assert!(packed.len() >= PEEKED_MIN && !seems_whole(&packed));
        }
        assert!(!seems_whole(&large()));
    }
}
