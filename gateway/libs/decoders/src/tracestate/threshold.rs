//! Consistent probability sampling. Each item has 56 bits of randomness and is kept if they reach a
//! threshold, so all samplers agree on the same items.

/// The number of possible randomness values.
const RANGE: u64 = 1 << 56;

/// The number of hexadecimal digits in a randomness value.
pub const DIGITS: u32 = 14;

/// The smallest probability that a threshold can encode.
pub const PROBABILITY_MIN: f64 = 1.0 / RANGE as f64;

/// A rejection threshold: the number of randomness values that are dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RejectionThreshold(u64);

/// The randomness of an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Randomness(u64);

impl RejectionThreshold {
    /// Keeps everything.
    pub const ALWAYS: Self = Self(0);

    /// Keeps nothing.
    pub const NEVER: Self = Self(RANGE);

    /// Converts a probability to a threshold with `precision` significant digits. Returns `None` if
    /// it is out of range.
    #[inline]
    pub fn of_probability(probability: f64, precision: u32) -> Option<Self> {
        if !(PROBABILITY_MIN..=1.0).contains(&probability) {
            return None;
        }
        if probability == 1.0 {
            return Some(Self::ALWAYS);
        }
        // Near 0 and 1, the leading `0` or `f` digits are not significant, so keep as many extra
        // digits.
        let empty = leading_zeros(probability).max(leading_zeros(1.0 - probability)) / 4;
        let cut = 4 * DIGITS.saturating_sub(precision + empty);
        let threshold = RANGE - (probability * RANGE as f64).round() as u64;
        let half = (1 << cut) >> 1;
        Some(Self((threshold + half) >> cut << cut))
    }

    /// The inverse of [`Self::to_bits`]. Returns `None` if the number is out of range.
    #[inline]
    pub fn from_bits(bits: u64) -> Option<Self> {
        (bits <= RANGE).then_some(Self(bits))
    }

    /// The threshold as a number, for storage.
    #[inline]
    pub fn to_bits(self) -> u64 {
        self.0
    }

    /// Converts a 14-bit threshold of the `hash_seed` mode.
    #[inline]
    pub fn of_14_bits(left_out: u64) -> Self {
        Self(left_out << 42)
    }

    /// Parses a threshold from an attribute or trace state, where trailing zeros are omitted.
    pub fn parse(text: &str) -> Option<Self> {
        let digits = u32::try_from(text.len()).ok()?;
        let left = DIGITS.checked_sub(digits).filter(|_| digits > 0)?;
        parse_hex(text).map(|value| Self(value << (4 * left)))
    }

    /// Formats the threshold. The result is empty if it keeps nothing.
    pub fn text(self) -> String {
        match self {
            Self::ALWAYS => "0".to_owned(),
            Self::NEVER => String::new(),
            Self(value) => format!("{value:014x}").trim_end_matches('0').to_owned(),
        }
    }

    /// The fraction of items that it keeps.
    #[inline]
    pub fn probability(self) -> f64 {
        (RANGE - self.0) as f64 / RANGE as f64
    }

    /// Whether it keeps an item.
    #[inline]
    pub fn keeps(self, randomness: Randomness) -> bool {
        self.0 <= randomness.0
    }
}

impl Randomness {
    /// The maximum value, which every threshold except `NEVER` keeps.
    pub const KEPT: Self = Self(RANGE - 1);

    /// Extracts the randomness from a trace ID, as W3C Trace Context defines it.
    #[inline]
    pub fn of_trace(id: &[u8; 16]) -> Self {
        let (_, half) = id.split_at(8);
        let number = half
            .iter()
            .fold(0, |number, byte| number << 8 | u64::from(*byte));
        Self(number % RANGE)
    }

    /// Derives uniform randomness from any trace ID. The seed makes it independent of ring
    /// ownership, and must not change, because journaled decisions depend on it.
    #[inline]
    pub fn of_hashed_trace(id: &[u8; 16]) -> Self {
        const SEED: u64 = 0x7276;
        Self(xxhash_rust::xxh3::xxh3_64_with_seed(id, SEED) % RANGE)
    }

    /// Derives randomness from a hash. The Collector decides by the inverted low 14 bits, so they
    /// become the high bits here and downstream samplers agree.
    #[inline]
    pub fn of_hash(bytes: &[u8], seed: u32) -> Self {
        const BITS: u32 = 14;
        let hash = fnv1a(seed.to_le_bytes().iter().chain(bytes));
        let bucket = u64::from(hash) % (1 << BITS);
        let first = (1 << BITS) - 1 - bucket;
        let unused = u64::from(hash >> (32 - BITS));
        let middle = unused ^ (unused << 10);
        Self(first << 42 | middle << BITS | bucket)
    }

    /// Parses randomness from an attribute or trace state.
    pub fn parse(text: &str) -> Option<Self> {
        let is_whole = text.len() == DIGITS as usize;
        parse_hex(text).filter(|_| is_whole).map(Self)
    }

    /// Formats the value in hexadecimal.
    pub fn text(self) -> String {
        format!("{:014x}", self.0)
    }
}

/// The number of binary zeros after the point.
#[inline]
fn leading_zeros(fraction: f64) -> u32 {
    const BIAS: u32 = 1022;
    BIAS.saturating_sub((fraction.to_bits() >> 52) as u32)
}

fn parse_hex(text: &str) -> Option<u64> {
    let is_hexadecimal = text.bytes().all(|byte| byte.is_ascii_hexdigit());
    u64::from_str_radix(text, 16)
        .ok()
        .filter(|_| is_hexadecimal)
}

fn fnv1a<'a>(bytes: impl Iterator<Item = &'a u8>) -> u32 {
    bytes.fold(0x811c_9dc5, |hash: u32, byte| {
        (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193)
    })
}
