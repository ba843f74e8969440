//! UTF-8 validation tuned for short ASCII strings, where calling the standard library costs more
//! than the check.

use std::str;

/// Bytes checked per iteration in a long string.
const STEP: usize = 32;

const HIGH_BITS: u64 = 0x8080_8080_8080_8080;

/// Bytes read regardless of the string's length.
const PREFIX_BYTES: usize = 64;

/// High bits followed by as many zeros. A window into it masks a prefix of any length.
static MASK: [u8; 2 * PREFIX_BYTES] = {
    let mut mask = [0; 2 * PREFIX_BYTES];
    let mut at = 0;
    while at < PREFIX_BYTES {
        mask[at] = 0x80;
        at += 1;
    }
    mask
};

#[inline(always)]
pub(super) fn is_valid(text: &[u8]) -> bool {
    is_ascii(text) || str::from_utf8(text).is_ok()
}

/// Whether the first `length` bytes are ASCII. Branch-free for up to [`PREFIX_BYTES`] bytes.
#[inline(always)]
pub(super) fn begins_with_ascii(bytes: &[u8], length: usize) -> bool {
    let mask = PREFIX_BYTES
        .checked_sub(length)
        .map(|hidden| &MASK[hidden..]);
    let (Some(bytes), Some(mask)) = (bytes.first_chunk(), mask.and_then(<[u8]>::first_chunk))
    else {
        return is_ascii(&bytes[..length]);
    };
    let (bytes, mask): (&[u8; PREFIX_BYTES], &[u8; PREFIX_BYTES]) = (bytes, mask);
    let words = bytes.as_chunks().0.iter().zip(mask.as_chunks().0);
    words.fold(0, |bits, (bytes, mask)| {
        bits | load_word(bytes) & load_word(mask)
    }) == 0
}

/// Length of the valid prefix of an invalid string.
#[cold]
pub(super) fn valid_len(text: &[u8]) -> usize {
    str::from_utf8(text).map_or_else(|error| error.valid_up_to(), str::len)
}

/// Reads whole words. The last one overlaps its predecessor, which avoids a loop for the remainder.
#[inline(always)]
pub(crate) fn is_ascii(text: &[u8]) -> bool {
    if text.len() > STEP {
        return is_ascii_long(text);
    }
    let bits = match (text.first_chunk::<8>(), text.last_chunk::<8>()) {
        (Some(first), Some(last)) if text.len() <= 16 => load_word(first) | load_word(last),
        (Some(_), Some(last)) => text
            .chunks_exact(8)
            .filter_map(|chunk| chunk.first_chunk())
            .fold(load_word(last), |bits, chunk| bits | load_word(chunk)),
        _ => match (text.first_chunk::<4>(), text.last_chunk::<4>()) {
            (Some(first), Some(last)) => {
                u64::from(u32::from_le_bytes(*first) | u32::from_le_bytes(*last))
            }
            _ => text.iter().fold(0, |bits, &byte| bits | u64::from(byte)),
        },
    };
    bits & HIGH_BITS == 0
}

#[inline(never)]
fn is_ascii_long(text: &[u8]) -> bool {
    let steps = text
        .chunks_exact(STEP)
        .filter_map(|chunk| chunk.first_chunk::<STEP>());
    let last = text.last_chunk::<STEP>().into_iter();
    for step in steps.chain(last) {
        if step.iter().fold(0, |bits, &byte| bits | byte) >= 0x80 {
            return false;
        }
    }
    true
}

#[inline(always)]
fn load_word(bytes: &[u8; 8]) -> u64 {
    u64::from_le_bytes(*bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_byte_is_found_at_any_offset() {
        for len in 0..100 {
            let mut text = vec![b'a'; len];
            assert!(is_valid(&text), "{len}");
            for at in 0..len {
                text[at] = 0xff;
                assert!(!is_valid(&text), "{at} of {len}");
                assert_eq!(valid_len(&text), at);
                text[at] = b'a';
            }
        }
    }

    #[test]
    fn bytes_after_prefix_are_ignored() {
        for at in 0..140 {
            let mut bytes = [b'a'; 140];
            bytes[at] = 0x80;
            for length in 0..=140 {
                assert_eq!(
                    begins_with_ascii(&bytes, length),
                    length <= at,
                    "{at} {length}"
                );
            }
        }
    }

    #[test]
    fn multibyte_characters_are_valid() {
        for text in [
            "é",
            "naïve café",
            "日本語のとても長いログメッセージです。",
            "🦀🦀🦀🦀🦀🦀🦀🦀🦀🦀",
        ] {
            assert!(is_valid(text.as_bytes()));
            assert!(!is_valid(&text.as_bytes()[..text.len() - 1]));
        }
    }
}
