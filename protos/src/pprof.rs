//! Reads and writes encoded pprof profiles.
//!
//! A profile has sample types, samples (a stack of locations, one value per type, and labels), and
//! tables of locations, functions and strings that the samples refer to.

mod builder;
mod delta;
mod flame;

use crate::field::{Fields, Value};

pub use builder::{Mapping, ProfileBuilder, Times};
pub use delta::Delta;
pub use flame::{FlameGraph, FlameNode, flame_graph};

/// Field numbers of `Profile`.
const SAMPLE_TYPE: u32 = 1;
const SAMPLE: u32 = 2;
const MAPPING: u32 = 3;
const LOCATION: u32 = 4;
const FUNCTION: u32 = 5;
const TEXT: u32 = 6;
const TIME: u32 = 9;
const DURATION: u32 = 10;
const PERIOD_TYPE: u32 = 11;

/// A malformed profile.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the profile {reason}")]
pub struct ProfileError {
    /// The problem, phrased to follow "the profile".
    pub reason: &'static str,
}

const fn malformed<T>(reason: &'static str) -> Result<T, ProfileError> {
    Err(ProfileError { reason })
}

/// Validates an uncompressed profile. Returns its time in Unix nanoseconds, or 0 if it has none.
///
/// # Errors
/// Fails if a message is truncated or a required field is missing.
pub fn check(profile: &[u8]) -> Result<u64, ProfileError> {
    let seen = summarize_fields(profile)?;
    match seen {
        ProfileSummary { rest: 1.., .. } => malformed("is truncated or not in pprof format"),
        ProfileSummary {
            has_type: false, ..
        } => malformed("has no sample type"),
        ProfileSummary {
            has_text: false, ..
        } => malformed("has no string table"),
        ProfileSummary { time, .. } => Ok(time),
    }
}

/// What was found before the first unreadable field.
#[derive(Default)]
struct ProfileSummary {
    has_type: bool,
    has_text: bool,
    time: u64,
    /// Number of unread bytes.
    rest: usize,
}

fn summarize_fields(mut profile: &[u8]) -> Result<ProfileSummary, ProfileError> {
    let mut seen = ProfileSummary::default();
    while let Some((number, value, rest)) = split_field(profile) {
        profile = rest;
        match (number, value) {
            (SAMPLE_TYPE | SAMPLE | MAPPING | LOCATION | FUNCTION, Value::Bytes(message)) => {
                seen.has_type |= number == SAMPLE_TYPE;
                if !is_well_formed(message) {
                    return malformed("has a truncated message");
                }
            }
            (TEXT, Value::Bytes(text)) => {
                if !seen.has_text && !text.is_empty() {
                    return malformed("has a string table whose first entry is not empty");
                }
                seen.has_text = true;
            }
            (TIME, Value::Varint(value)) => seen.time = value,
            (SAMPLE_TYPE..=TEXT, _) => return malformed("has a field with the wrong wire type"),
            _ => {}
        }
    }
    seen.rest = profile.len();
    Ok(seen)
}

/// Splits off the first field, with a fast path for short messages and strings.
fn split_field(profile: &[u8]) -> Option<(u32, Value<'_>, &[u8])> {
    if let [key @ ..0x80, length @ ..0x80, rest @ ..] = profile
        && key & 7 == 2
    {
        let (bytes, rest) = rest.split_at_checked(usize::from(*length))?;
        return Some((u32::from(key >> 3), Value::Bytes(bytes), rest));
    }
    let field = Fields::new(profile).next()?;
    Some((field.number, field.value, &profile[field.raw.len()..]))
}

/// Whether a message ends on a field boundary. Small varints, which dominate profiles, are skipped
/// without decoding.
fn is_well_formed(mut message: &[u8]) -> bool {
    loop {
        message = match message {
            [] => return true,
            [key @ ..0x80, ..0x80, rest @ ..]
            | [key @ ..0x80, _, ..0x80, rest @ ..]
            | [key @ ..0x80, _, _, ..0x80, rest @ ..]
            | [key @ ..0x80, _, _, _, ..0x80, rest @ ..]
                if key & 7 == 0 =>
            {
                rest
            }
            [key @ ..0x80, length @ ..0x80, rest @ ..] if key & 7 == 2 => {
                match rest.get(usize::from(*length)..) {
                    Some(rest) => rest,
                    None => return false,
                }
            }
            _ => match Fields::new(message).next() {
                Some(field) => &message[field.raw.len()..],
                None => return false,
            },
        };
    }
}

#[cfg(test)]
mod tests {
    use super::{delta::tests::profile, *};

    #[test]
    fn is_well_formed_matches_field_iterator() {
        const BYTES: [u8; 8] = [0, 1, 2, 0x08, 0x0a, 0x0d, 0x80, 0x88];
        for number in 0..8_usize.pow(6) {
            let bytes: [u8; 6] = std::array::from_fn(|at| BYTES[number >> (3 * at) & 7]);
            let message = &bytes[..1 + number % 7 % 6];
            let mut fields = Fields::new(message);
            fields.by_ref().for_each(drop);
            assert_eq!(
                is_well_formed(message),
                fields.finish().is_ok(),
                "{message:x?}"
            );
        }
    }

    #[test]
    fn invalid_profiles_are_rejected() {
        let good = profile(1, &[(&["main"], [1, 2, 3, 4])]);
        assert_eq!(check(&good), Ok(1));
        let mut ends = Vec::new();
        for field in Fields::new(&good) {
            ends.push(ends.last().copied().unwrap_or(0) + field.raw.len());
        }
        for end in (1..good.len()).filter(|end| !ends.contains(end)) {
            assert!(check(&good[..end]).is_err(), "cut at {end}");
        }
        for (bytes, reason) in [
            (&b""[..], "no sample type"),
            (b"main;work 7\n", "truncated"),
            (b"\x08\x01", "wire type"),
            (b"\x32\x01a", "first entry"),
            (b"\x0a\x00", "no string table"),
            (b"\x0a\x01\x08", "truncated message"),
        ] {
            let error = check(bytes).unwrap_err().to_string();
            assert!(error.contains(reason), "{bytes:?}: {error}");
        }
    }
}
