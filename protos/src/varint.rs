//! Protobuf varints.
//!
//! Like protobuf decoders, the reader accepts non-minimal encodings of up to ten bytes, where the
//! tenth holds one bit.

/// Maximum length of a varint.
const LEN_MAX: usize = 10;

/// Reads the varint at `at` and returns it with its end offset. Returns `None` if it is truncated
/// or exceeds 64 bits.
#[inline(always)]
pub fn read(window: &[u8], at: usize) -> Option<(u64, usize)> {
    let first = *window.get(at)?;
    if first < 0x80 {
        return Some((u64::from(first), at + 1));
    }
    let second = *window.get(at + 1)?;
    if second < 0x80 {
        return Some((u64::from(first & 0x7f) | u64::from(second) << 7, at + 2));
    }
    read_long(window, at)
}

#[inline(never)]
fn read_long(window: &[u8], at: usize) -> Option<(u64, usize)> {
    // Timestamps take six bytes, which are cheaper to decode as one word.
    if let Some(word) = window.get(at..)?.first_chunk() {
        let word = u64::from_le_bytes(*word);
        let ends = !word & 0x8080_8080_8080_8080;
        if ends != 0 {
            let bits = word & (ends ^ (ends - 1));
            let bits = (bits & 0x007f_007f_007f_007f) | ((bits & 0x7f00_7f00_7f00_7f00) >> 1);
            let bits = (bits & 0x0000_3fff_0000_3fff) | ((bits & 0x3fff_0000_3fff_0000) >> 2);
            let bits = (bits & 0x0000_0000_0fff_ffff) | ((bits & 0x0fff_ffff_0000_0000) >> 4);
            return Some((bits, at + ends.trailing_zeros() as usize / 8 + 1));
        }
    }
    let mut value = 0;
    for (index, &byte) in window.get(at..)?.iter().take(LEN_MAX).enumerate() {
        if index == LEN_MAX - 1 && byte > 1 {
            return None;
        }
        value |= u64::from(byte & 0x7f) << (7 * index);
        if byte < 0x80 {
            return Some((value, at + index + 1));
        }
    }
    None
}

/// Encoded length of `value`.
#[inline]
pub const fn len(value: u64) -> usize {
    // Each byte carries seven of the significant bits; zero has one.
    ((value | 1).ilog2() as usize) / 7 + 1
}

/// Appends `value`.
#[inline]
pub fn write(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edge_values_round_trip() {
        let edges = (0..64).flat_map(|bit| [(1u64 << bit) - 1, 1 << bit, u64::MAX >> bit]);
        for value in edges {
            let mut bytes = Vec::new();
            write(&mut bytes, value);
            assert_eq!(bytes.len(), len(value), "{value}");
            assert_eq!(read(&bytes, 0), Some((value, bytes.len())));
            assert_eq!(
                read(&bytes[..bytes.len() - 1], 0),
                None,
                "cut short: {value}"
            );
            bytes.extend([0xff, 0x7f].repeat(4));
            assert_eq!(read(&bytes, 0), Some((value, len(value))));
        }
    }

    #[test]
    fn tenth_byte_holds_one_bit() {
        let mut bytes = [0xff; 10];
        bytes[9] = 1;
        assert_eq!(read(&bytes, 0), Some((u64::MAX, 10)));
        bytes[9] = 2;
        assert_eq!(read(&bytes, 0), None);
        assert_eq!(
            read(&[0x80, 0x80, 0], 0),
            Some((0, 3)),
            "longer than necessary"
        );
    }
}
