//! Blocked Bloom filters that expire. A million series take about 3 MB. Times are Unix milliseconds.

use std::collections::HashSet;

use xxhash_rust::xxh3::xxh3_64;

/// How long a filter is used. PromQL's lookback has ended its series by then.
const LIFETIME: i64 = 5 * 60 * 1000;

/// How long a filter is filled, and so the least time for which a series is known.
const FILL_TIME: i64 = LIFETIME / 2;

const CAPACITY_MIN: u64 = 1024;

/// A filter of this capacity takes 10 MB. Once it is full, no series is recorded for the rest of its
/// `FILL_TIME`, so that a cardinality explosion cannot use up the memory.
const CAPACITY_MAX: u64 = 8_000_000;

/// Up to this size, a filter has far more bits per key than it needs.
const SMALL_BITS_MAX: u64 = 4 << 20;

const FORMAT_VERSION: u64 = 1;

/// A key sets two bits in each word of one block.
type Block = [u64; 4];

#[derive(Debug)]
struct BloomFilter {
    started_at: i64,
    count: u64,
    capacity: u64,
    /// The paths by which its series came. They are exact, so that a false positive never lets a
    /// series pass that has skipped its relabel rules.
    paths: HashSet<u64>,
    blocks: Vec<Block>,
}

impl BloomFilter {
    fn new(capacity: u64, now: i64) -> Self {
        let capacity = capacity.clamp(CAPACITY_MIN, CAPACITY_MAX);
        let bits = (128 * capacity).min(SMALL_BITS_MAX).max(10 * capacity);
        Self {
            started_at: now,
            count: 0,
            capacity,
            paths: HashSet::new(),
            blocks: vec![Block::default(); bits.div_ceil(256) as usize],
        }
    }

    /// The clock may have been set back.
    fn age(&self, now: i64) -> i64 {
        now.saturating_sub(self.started_at).saturating_abs()
    }

    #[inline]
    fn locate(&self, key: u64) -> (usize, Block) {
        let index = ((key >> 32) * self.blocks.len() as u64) >> 32;
        let mixed = key.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let bit = |shift: u32| 1 << ((mixed >> shift) & 63);
        let mask = [16, 28, 40, 52].map(|shift| bit(shift) | bit(shift + 6));
        (index as usize, mask)
    }

    #[inline]
    fn insert(&mut self, key: u64) {
        let (index, mask) = self.locate(key);
        let mut added = 0;
        for (word, bits) in self.blocks[index].iter_mut().zip(mask) {
            added |= bits & !*word;
            *word |= bits;
        }
        self.count += u64::from(added != 0);
    }

    fn contains(&self, key: u64) -> bool {
        let (index, mask) = self.locate(key);
        let mut words = self.blocks[index].iter().zip(mask);
        words.all(|(word, bits)| word & bits == bits)
    }
}

/// The last filter is the one that is being filled.
#[derive(Debug, Default)]
pub(super) struct SeriesFilters {
    filters: Vec<BloomFilter>,
    has_changed: bool,
}

impl SeriesFilters {
    pub(super) fn insert(&mut self, path: u64, keys: impl Iterator<Item = u64>, now: i64) {
        let mut keys = keys.peekable();
        while keys.peek().is_some() && !self.is_saturated(now) {
            let mut filter = self.take_writable(now);
            filter.paths.insert(path);
            while filter.count < filter.capacity
                && let Some(key) = keys.next()
            {
                filter.insert(key);
            }
            self.filters.push(filter);
            self.has_changed = true;
        }
    }

    fn is_saturated(&self, now: i64) -> bool {
        let last = self.filters.last();
        last.is_some_and(|it| it.count >= CAPACITY_MAX && it.age(now) < FILL_TIME)
    }

    fn take_writable(&mut self, now: i64) -> BloomFilter {
        let is_writable = |it: &mut BloomFilter| it.count < it.capacity && it.age(now) < FILL_TIME;
        if let Some(filter) = self.filters.pop_if(is_writable) {
            return filter;
        }
        let capacity = self.filters.last().map_or(0, |last| {
            if last.count < last.capacity {
                last.count + last.count / 4
            } else {
                4 * last.capacity
            }
        });
        self.filters.retain(|filter| filter.age(now) < LIFETIME);
        BloomFilter::new(capacity, now)
    }

    pub(super) fn has_series(&self, now: i64) -> bool {
        self.filters.iter().any(|it| it.age(now) < LIFETIME)
    }

    pub(super) fn contains(&self, path: u64, key: u64, now: i64) -> bool {
        let mut live = self.filters.iter().filter(|it| it.age(now) < LIFETIME);
        live.any(|filter| filter.contains(key) && filter.paths.contains(&path))
    }

    /// Encodes the filters as little-endian words, followed by a checksum.
    pub(super) fn encode_if_changed(&mut self) -> Option<Vec<u8>> {
        if !std::mem::take(&mut self.has_changed) {
            return None;
        }
        let mut bytes = FORMAT_VERSION.to_le_bytes().to_vec();
        for filter in &self.filters {
            let header = [
                filter.started_at.cast_unsigned(),
                filter.count,
                filter.capacity,
                filter.paths.len() as u64,
                filter.blocks.len() as u64,
            ];
            let words = header.iter().chain(&filter.paths);
            let words = words.chain(filter.blocks.as_flattened());
            bytes.extend(words.flat_map(|word| word.to_le_bytes()));
        }
        bytes.extend(xxh3_64(&bytes).to_le_bytes());
        Some(bytes)
    }

    /// Returns `None` if the bytes are corrupt, or from another version.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (content, checksum) = bytes.split_last_chunk()?;
        let words = content.as_chunks().0.iter().copied();
        let words = Vec::from_iter(words.map(u64::from_le_bytes));
        let (&version, mut rest) = words.split_first()?;
        if version != FORMAT_VERSION || xxh3_64(content) != u64::from_le_bytes(*checksum) {
            return None;
        }

        let mut decoded = Self::default();
        while let Some((&[started_at, count, capacity, paths, blocks], body)) =
            rest.split_first_chunk()
        {
            rest = body;
            let paths = rest.split_off(..paths as usize)?;
            let blocks = rest.split_off(..blocks as usize * 4)?;
            decoded.filters.push(BloomFilter {
                started_at: started_at.cast_signed(),
                count,
                capacity,
                paths: paths.iter().copied().collect(),
                blocks: blocks.as_chunks().0.to_vec(),
            });
        }
        Some(decoded)
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    const PATH: u64 = 7;

    fn keys(numbers: Range<u64>) -> impl Iterator<Item = u64> {
        numbers.map(|number| xxh3_64(&number.to_le_bytes()))
    }

    fn count_known(filters: &SeriesFilters, numbers: Range<u64>, now: i64) -> usize {
        let known = keys(numbers).filter(|key| filters.contains(PATH, *key, now));
        known.count()
    }

    #[test]
    fn series_is_known_on_its_path_until_it_expires() {
        let mut filters = SeriesFilters::default();
        filters.insert(PATH, keys(0..5000), 0);
        assert_eq!(count_known(&filters, 0..10_000, LIFETIME - 1), 5000);
        assert!(keys(0..5000).all(|key| !filters.contains(PATH + 1, key, 0)));

        filters.insert(PATH, keys(0..100), FILL_TIME);
        assert_eq!(count_known(&filters, 0..5000, LIFETIME), 100);
        assert!(!filters.has_series(FILL_TIME + LIFETIME));
    }

    #[test]
    fn million_series_take_under_four_bytes_each() {
        const SERIES: u64 = 1_000_000;
        let mut filters = SeriesFilters::default();
        for now in [0, 1, FILL_TIME, LIFETIME] {
            filters.insert(PATH, keys(0..SERIES), now);
        }
        let blocks: usize = filters.filters.iter().map(|it| it.blocks.len()).sum();
        assert!(blocks * size_of::<Block>() < 4 * SERIES as usize);
        assert_eq!(count_known(&filters, 0..10_000, LIFETIME), 10_000);
        let mistaken = count_known(&filters, SERIES..SERIES + 10_000, LIFETIME);
        assert!(mistaken < 200, "{mistaken}");
    }

    #[test]
    fn filters_stop_growing_at_their_limit() {
        let mut filters = SeriesFilters::default();
        filters.filters.push(BloomFilter {
            count: CAPACITY_MAX - 10,
            ..BloomFilter::new(u64::MAX, 0)
        });
        filters.insert(PATH, keys(0..100), 0);
        assert_eq!(count_known(&filters, 0..100, 0), 10);

        filters.insert(PATH, keys(0..100), FILL_TIME);
        assert_eq!(count_known(&filters, 0..100, FILL_TIME), 100);
        let capacities = Vec::from_iter(filters.filters.iter().map(|it| it.capacity));
        assert_eq!(capacities, [CAPACITY_MAX; 2]);
    }

    #[test]
    fn saved_filters_are_restored_unless_they_are_corrupt() {
        let mut filters = SeriesFilters::default();
        filters.insert(PATH, keys(0..2000), 0);
        let mut bytes = filters.encode_if_changed().unwrap();
        assert_eq!(filters.encode_if_changed(), None);
        let restored = SeriesFilters::decode(&bytes).unwrap();
        assert_eq!(count_known(&restored, 0..4000, 0), 2000);

        assert!(SeriesFilters::decode(&bytes[..bytes.len() - 8]).is_none());
        bytes[100] ^= 1;
        assert!(SeriesFilters::decode(&bytes).is_none());
    }
}
