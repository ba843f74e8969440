//! Estimates the number of distinct values in bounded memory.

/// Number of hashes kept. Smaller counts are exact; larger ones have a standard error of about 6%.
const HASHES_MAX: usize = 256;

/// A k-minimum-values sketch. The denser the smallest hashes are, the more values there were.
#[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct DistinctCount {
    /// Ascending.
    smallest: Vec<u64>,
}

impl DistinctCount {
    /// Adds a value by its uniformly distributed hash.
    pub(super) fn insert(&mut self, hash: u64) {
        if self
            .smallest
            .get(HASHES_MAX - 1)
            .is_some_and(|largest| hash >= *largest)
        {
            return;
        }
        if let Err(index) = self.smallest.binary_search(&hash) {
            self.smallest.truncate(HASHES_MAX - 1);
            self.smallest.insert(index.min(HASHES_MAX - 1), hash);
        }
    }

    pub(super) fn merge(&mut self, other: &Self) {
        if self.smallest.is_empty() {
            return self.smallest.clone_from(&other.smallest);
        }
        other.smallest.iter().for_each(|hash| self.insert(*hash));
    }

    /// Returns the estimated number of distinct values.
    pub fn estimate(&self) -> usize {
        match self.smallest.last() {
            Some(largest) if self.smallest.len() == HASHES_MAX => {
                let covered = *largest as f64 / u64::MAX as f64;
                (((HASHES_MAX - 1) as f64 / covered) as usize).max(HASHES_MAX)
            }
            _ => self.smallest.len(),
        }
    }
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh3::xxh3_64;

    use super::*;

    fn count(values: std::ops::Range<u32>) -> DistinctCount {
        let mut count = DistinctCount::default();
        values.for_each(|value| count.insert(xxh3_64(&value.to_le_bytes())));
        count
    }

    #[test]
    fn small_counts_are_exact_and_large_ones_are_close() {
        assert_eq!(count(0..200).estimate(), 200);
        let mut merged = count(0..30_000);
        merged.merge(&count(20_000..50_000));
        assert!(
            (40_000..60_000).contains(&merged.estimate()),
            "{}",
            merged.estimate()
        );
    }
}
