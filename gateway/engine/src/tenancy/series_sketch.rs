//! Counts distinct series with HyperLogLog, so that the counts of several nodes can be merged.
//!
//! Only the registers that are set take memory, because most tenants have few series.

use base64::{Engine, engine::general_purpose::STANDARD};
use hashbrown::HashMap;
use serde::{Deserialize, Serialize};

/// The hash bits that select one of 32,768 registers, for a standard error of 0.6%. It is part of
/// the protocol between nodes.
const REGISTER_BITS: u32 = 15;

/// The register of a hash, and its rank: the position of the first set bit among the others.
fn observe(hash: u64) -> (u16, u8) {
    // The sentinel bit limits the rank when the remaining bits are all zero.
    let rest = (hash << REGISTER_BITS) | (1 << (REGISTER_BITS - 1));
    let register = hash >> (u64::BITS - REGISTER_BITS);
    (register as u16, rest.leading_zeros() as u8 + 1)
}

/// Estimates the distinct values in a HyperLogLog sketch from the ranks of its registers. Empty
/// registers may be omitted.
///
/// This is the estimator of Ertl (2017), as in Redis. The original one is too high by over 2% at
/// about 2.5 values per register.
pub fn estimate_cardinality(registers: usize, ranks: impl Iterator<Item = u8>) -> u64 {
    let registers = registers as f64;
    let (mut filled, mut sum) = (0.0_f64, 0.0);
    for rank in ranks.filter(|rank| *rank > 0) {
        filled += 1.0;
        sum += 1.0 / (1_u64 << rank.min(63)) as f64;
    }
    if filled == 0.0 {
        return 0;
    }

    let mut power = (1.0 - filled / registers).max(0.0);
    let (mut sigma, mut weight) = (power, 1.0);
    while power > f64::EPSILON {
        power *= power;
        sigma += power * weight;
        weight *= 2.0;
    }
    let divisor = 2.0 * std::f64::consts::LN_2 * (sum + registers * sigma);
    (registers * registers / divisor).round() as u64
}

/// A set of series that can only be merged and counted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct SeriesSketch(HashMap<u16, u8>);

impl SeriesSketch {
    pub(super) fn insert(&mut self, hash: u64) {
        self.raise(observe(hash));
    }

    fn raise(&mut self, (register, rank): (u16, u8)) {
        let highest = self.0.entry(register).or_default();
        *highest = rank.max(*highest);
    }

    /// Adds the series of another sketch.
    pub fn merge(&mut self, other: &Self) {
        for (register, rank) in &other.0 {
            self.raise((*register, *rank));
        }
    }

    /// The estimated number of distinct series.
    pub fn estimate(&self) -> u64 {
        estimate_cardinality(1 << REGISTER_BITS, self.0.values().copied())
    }

    /// The length of the serialised form.
    pub fn encoded_bytes(&self) -> usize {
        4 * self.0.len()
    }
}

impl From<SeriesSketch> for String {
    fn from(sketch: SeriesSketch) -> Self {
        let entries = sketch.0.into_iter().flat_map(|(register, rank)| {
            let [low, high] = register.to_le_bytes();
            [low, high, rank]
        });
        STANDARD.encode(Vec::from_iter(entries))
    }
}

impl TryFrom<String> for SeriesSketch {
    type Error = base64::DecodeError;

    fn try_from(encoded: String) -> Result<Self, Self::Error> {
        let bytes = STANDARD.decode(encoded)?;
        let (entries, _) = bytes.as_chunks();
        let entry = |&[low, high, rank]: &[u8; 3]| (u16::from_le_bytes([low, high]), rank);
        Ok(Self(entries.iter().map(entry).collect()))
    }
}

/// A sketch from which series expire. It has the time at which each rank was last seen in each
/// register, which is at most one entry per series, and 350,000 for a million series.
#[derive(Debug, Default)]
pub(super) struct ExpiringSketch(HashMap<(u16, u8), u32>);

impl ExpiringSketch {
    pub(super) fn insert(&mut self, hash: u64, now: u64) {
        self.0.insert(observe(hash), now as u32);
    }

    /// Removes the series whose last item was before `cutoff`. Returns whether any are left.
    pub(super) fn expire(&mut self, cutoff: u64) -> bool {
        self.0.retain(|_, seen| u64::from(*seen) >= cutoff);
        self.0.shrink_to(2 * self.0.len());
        !self.0.is_empty()
    }

    pub(super) fn to_sketch(&self) -> SeriesSketch {
        let mut sketch = SeriesSketch::default();
        self.0.keys().for_each(|entry| sketch.raise(*entry));
        sketch
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use xxhash_rust::xxh3::xxh3_64;

    use super::*;

    fn hashes(series: Range<u64>) -> impl Iterator<Item = u64> {
        series.map(|number| xxh3_64(&number.to_le_bytes()))
    }

    fn sketch_of(series: Range<u64>) -> SeriesSketch {
        let mut sketch = SeriesSketch::default();
        hashes(series).for_each(|hash| sketch.insert(hash));
        sketch
    }

    #[test]
    fn overlapping_sketches_count_each_series_once() {
        for count in [0, 1, 10, 300, 5000, 40_000, 82_000, 120_000, 500_000] {
            let encoded = serde_json::to_string(&sketch_of(count / 3..count)).unwrap();
            let mut merged = sketch_of(0..count / 2);
            merged.merge(&serde_json::from_str(&encoded).unwrap());
            let estimate = merged.estimate();
            assert!(
                estimate.abs_diff(count) <= count / 50,
                "{count}: {estimate}"
            );
        }
    }

    #[test]
    fn expired_series_leave_no_trace() {
        let mut expiring = ExpiringSketch::default();
        hashes(0..100_000).for_each(|hash| expiring.insert(hash, 1));
        hashes(0..3000).for_each(|hash| expiring.insert(hash, 2));
        assert!(expiring.expire(2));
        assert_eq!(expiring.to_sketch(), sketch_of(0..3000));
        assert!(!expiring.expire(3));
        assert_eq!(expiring.0.capacity(), 0);
    }
}
