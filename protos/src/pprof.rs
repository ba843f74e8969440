//! Profiles in pprof's form, read and written on encoded bytes.
//!
//! A profile has types of values, samples (a stack of locations, a value of each type, labels), and
//! tables of locations, functions and texts to which the others point.

mod delta;
mod flame;
mod maker;

use std::fmt;

use crate::field::{Fields, Value};

pub use delta::Delta;
pub use flame::{Flame, Measured, measured};
pub use maker::{Maker, Mapping, Times};

/// Numbers of a profile's fields.
const SAMPLE_TYPE: u32 = 1;
const SAMPLE: u32 = 2;
const MAPPING: u32 = 3;
const LOCATION: u32 = 4;
const FUNCTION: u32 = 5;
const TEXT: u32 = 6;
const TIME: u32 = 9;
const DURATION: u32 = 10;
const PERIOD_TYPE: u32 = 11;

/// Why bytes are no profile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed {
    /// What is wrong, to be read behind "the profile".
    pub reason: &'static str,
}

impl fmt::Display for Malformed {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "the profile {}", self.reason)
    }
}

impl std::error::Error for Malformed {}

const fn malformed<T>(reason: &'static str) -> Result<T, Malformed> {
    Err(Malformed { reason })
}

/// Walks a profile once, without compression: whether it is one, and when it was taken, in nanoseconds
/// since 1970; 0 if it does not say.
///
/// # Errors
/// If a message is cut off, or what every profile has is not there.
pub fn check(profile: &[u8]) -> Result<u64, Malformed> {
    let seen = walk(profile)?;
    match seen {
        Seen { rest: 1.., .. } => malformed("is cut off, or is none of pprof's form"),
        Seen {
            has_type: false, ..
        } => malformed("says of no value what it is"),
        Seen {
            has_text: false, ..
        } => malformed("has no texts"),
        Seen { time, .. } => Ok(time),
    }
}

/// Whether the first bytes of a longer text are those of a profile: most of them are whole fields, and one says what a
/// value is. A profile may also begin otherwise.
pub fn begins_well(head: &[u8]) -> bool {
    walk(head).is_ok_and(|seen| seen.has_type && seen.rest < head.len() / 2)
}

/// What the fields of a profile say, up to one that cannot be read.
#[derive(Default)]
struct Seen {
    has_type: bool,
    has_text: bool,
    time: u64,
    /// Bytes from that one on.
    rest: usize,
}

fn walk(mut profile: &[u8]) -> Result<Seen, Malformed> {
    let mut seen = Seen::default();
    while let Some((number, value, rest)) = next(profile) {
        profile = rest;
        match (number, value) {
            (SAMPLE_TYPE | SAMPLE | MAPPING | LOCATION | FUNCTION, Value::Bytes(message)) => {
                seen.has_type |= number == SAMPLE_TYPE;
                if !is_whole(message) {
                    return malformed("has a message that is cut off");
                }
            }
            (TEXT, Value::Bytes(text)) => {
                if !seen.has_text && !text.is_empty() {
                    return malformed("has a first text that is not empty");
                }
                seen.has_text = true;
            }
            (TIME, Value::Varint(value)) => seen.time = value,
            (SAMPLE_TYPE..=TEXT, _) => return malformed("has a number where a message must be"),
            _ => {}
        }
    }
    seen.rest = profile.len();
    Ok(seen)
}

/// The first field of a profile, and what follows it. Nearly all are short messages or texts.
fn next(profile: &[u8]) -> Option<(u32, Value<'_>, &[u8])> {
    if let [key @ ..0x80, length @ ..0x80, rest @ ..] = profile
        && key & 7 == 2
    {
        let (bytes, rest) = rest.split_at_checked(usize::from(*length))?;
        return Some((u32::from(key >> 3), Value::Bytes(bytes), rest));
    }
    let field = Fields::new(profile).next()?;
    Some((field.number, field.value, &profile[field.raw.len()..]))
}

/// Whether a message ends with its last field. Most of a profile is small numbers, which are stepped over unread.
fn is_whole(mut message: &[u8]) -> bool {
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
    fn a_message_is_whole_where_its_fields_say_so() {
        const BYTES: [u8; 8] = [0, 1, 2, 0x08, 0x0a, 0x0d, 0x80, 0x88];
        for number in 0..8_usize.pow(6) {
            let bytes: [u8; 6] = std::array::from_fn(|at| BYTES[number >> (3 * at) & 7]);
            let message = &bytes[..1 + number % 7 % 6];
            let mut fields = Fields::new(message);
            fields.by_ref().for_each(drop);
            assert_eq!(is_whole(message), fields.finish().is_ok(), "{message:x?}");
        }
    }

    #[test]
    fn a_profile_is_told_from_other_bytes() {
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
            (&b""[..], "no value"),
            (b"main;work 7\n", "cut off"),
            (b"\x08\x01", "a number"),
            (b"\x32\x01a", "first text"),
            (b"\x0a\x00", "no texts"),
            (b"\x0a\x01\x08", "message that is cut off"),
        ] {
            let error = check(bytes).unwrap_err().to_string();
            assert!(error.contains(reason), "{bytes:?}: {error}");
        }
    }
}
