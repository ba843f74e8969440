//! The series cache of a target, which maps the raw bytes of each series to its encoded labels.
//!
//! Both are stored back to back in one buffer, with a hash index on the raw bytes. Most lookups
//! skip the index: expositions keep their order, so each entry records its successor.
//!
//! Between scrapes the buffer is unused and highly repetitive, so it is compressed, to less than a
//! tenth of its size. The index is kept only for targets whose series order changes.

use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
};

use bytes::Bytes;
use hashbrown::HashTable;

use super::staleness_handoff::ActiveSeries;

/// Maximum size of the buffer, which has 32-bit offsets.
const TEXT_BYTES_MAX: usize = u32::MAX as usize;

/// Sentinel for no entry.
const NONE: u32 = u32::MAX;

/// Sentinel scrape number for a series that was never seen.
pub(super) const NEVER: u32 = u32::MAX;

/// Smaller buffers are not compressed.
const PACKED_MIN: usize = 16 << 10;

/// The buffer is recompressed when it has grown by more than 1/8.
const NEW: usize = 8;

/// Minimum number of stale entries that justifies compaction.
const GONE_MIN: usize = 64;

/// A target has too many series to cache.
#[derive(Debug, thiserror::Error)]
#[error("the target's series exceed the cache limit of {TEXT_BYTES_MAX} bytes")]
pub(super) struct CacheFullError;

/// The series cache of one target.
#[derive(Debug, Default)]
pub(super) struct SeriesCache {
    /// The buffer. While compressed, it holds only the tail that follows the compressed prefix.
    text: Vec<u8>,
    /// The compressed prefix of the buffer. It is kept while the prefix is unchanged, to avoid
    /// recompressing.
    packed: Vec<u8>,
    /// Uncompressed length of that prefix.
    packed_text: usize,
    is_resting: bool,
    entries: Vec<CacheEntry>,
    /// Covers either all entries or none.
    index: HashTable<u32>,
    /// Whether the cache was filled before this scrape, and whether this scrape has used the index.
    is_known: bool,
    has_looked_up: bool,
    /// Randomly seeded, so that targets cannot cause hash flooding.
    hasher: RandomState,
    /// The entry that was looked up last.
    last: Option<u32>,
    /// The first entry of the previous scrape.
    first: Option<u32>,
}

/// A cached series.
#[derive(Clone, Copy, Debug)]
pub(super) struct CacheEntry {
    at: u32,
    raw_len: u32,
    labels_len: u32,
    /// The entry that followed this one in the previous scrape.
    next: u32,
    /// Number of the last scrape that contained the series.
    pub(super) seen: u32,
    /// Whether the series needs a staleness marker when it disappears.
    pub(super) live: bool,
    /// Whether its last sample had an explicit timestamp.
    pub(super) stamped: bool,
    /// Whether its samples are native histograms.
    pub(super) histogram: bool,
}

impl CacheEntry {
    /// Whether relabeling drops the series, which leaves it without labels.
    pub(super) fn is_dropped(&self) -> bool {
        self.labels_len == 0
    }
}

impl SeriesCache {
    /// Prepares for a new scrape.
    pub(super) fn rewind(&mut self) {
        self.wake();
        self.last = None;
        self.is_known = !self.entries.is_empty();
        self.has_looked_up = false;
    }

    /// The memory in use during a scrape, with the index and spare capacity of the entries.
    pub(super) fn memory_size(&self) -> usize {
        self.text.len() + 2 * size_of_val(&self.entries[..])
    }

    /// The memory in use between scrapes.
    pub(super) fn resting_size(&self) -> usize {
        self.packed.len() + self.memory_size()
    }

    /// Compresses the buffer. No lookups are allowed until [`Self::wake`].
    pub(super) fn rest(&mut self) {
        if !(self.is_known && self.has_looked_up) {
            self.index = HashTable::new();
        }
        if self.is_resting || self.text.len() < PACKED_MIN {
            return;
        }
        if self.text.len() - self.packed_text > self.packed_text / NEW {
            self.packed = lz4_flex::block::compress(&self.text);
            self.packed.shrink_to_fit();
            self.packed_text = self.text.len();
        }
        self.text = self.text.split_off(self.packed_text);
        self.is_resting = true;
    }

    /// Decompresses the buffer.
    pub(super) fn wake(&mut self) {
        if !std::mem::take(&mut self.is_resting) {
            return;
        }
        let new = std::mem::take(&mut self.text);
        self.text = vec![0; self.packed_text + new.len()];
        let (old, behind) = self.text.split_at_mut(self.packed_text);
        lz4_flex::block::decompress_into(&self.packed, old)
            .expect("the buffer was compressed by this cache");
        behind.copy_from_slice(&new);
    }

    /// The raw bytes of the next series, assuming the order of the previous scrape.
    #[inline]
    pub(super) fn expected(&self) -> &[u8] {
        self.guess()
            .and_then(|slot| self.entries.get(slot as usize))
            .map_or(&[], |entry| self.raw(entry))
    }

    #[inline]
    fn guess(&self) -> Option<u32> {
        match self.last {
            None => self.first,
            Some(last) => Some(self.entries[last as usize].next).filter(|next| *next != NONE),
        }
    }

    /// Returns the index of a series, and records its position in the order.
    #[inline]
    pub(super) fn find(&mut self, raw: &[u8]) -> Option<u32> {
        let guess = self
            .guess()
            .filter(|slot| self.raw(&self.entries[*slot as usize]) == raw);
        let found = guess.or_else(|| self.look_up(raw))?;
        self.follow(found);
        Some(found)
    }

    /// Looks up a key in the hash index, without affecting the recorded order.
    pub(super) fn look_up(&mut self, key: &[u8]) -> Option<u32> {
        self.complete_index();
        let is_it = |slot: &u32| self.raw(&self.entries[*slot as usize]) == key;
        self.index.find(self.hasher.hash_one(key), is_it).copied()
    }

    /// Inserts a synthetic series without affecting the recorded order.
    ///
    /// # Errors
    /// Fails if the buffer is full.
    pub(super) fn insert_aside(
        &mut self,
        key: &[u8],
        labels: &[u8],
    ) -> Result<u32, CacheFullError> {
        let last = self.last;
        let first = self.first;
        let slot = self.insert(key, labels)?;
        if let Some(last) = last {
            self.entries[last as usize].next = NONE;
        }
        self.last = last;
        self.first = first;
        Ok(slot)
    }

    /// Inserts a new series.
    ///
    /// # Errors
    /// Fails if the buffer is full.
    pub(super) fn insert(&mut self, raw: &[u8], labels: &[u8]) -> Result<u32, CacheFullError> {
        if self.text.len() + raw.len() + labels.len() > TEXT_BYTES_MAX {
            return Err(CacheFullError);
        }
        self.complete_index();
        make_room(&mut self.text, raw.len() + labels.len());
        make_room(&mut self.entries, 1);
        let slot = self.entries.len() as u32;
        self.entries.push(CacheEntry {
            at: self.text.len() as u32,
            raw_len: raw.len() as u32,
            labels_len: labels.len() as u32,
            next: NONE,
            seen: NEVER,
            live: false,
            stamped: false,
            histogram: false,
        });
        self.text.extend_from_slice(raw);
        self.text.extend_from_slice(labels);
        self.add_to_index(slot);
        self.follow(slot);
        Ok(slot)
    }

    fn complete_index(&mut self) {
        self.has_looked_up = true;
        if self.index.len() < self.entries.len() {
            self.index = HashTable::with_capacity(self.entries.len());
            (0..self.entries.len() as u32).for_each(|slot| self.add_to_index(slot));
        }
    }

    fn add_to_index(&mut self, slot: u32) {
        let text = &self.text;
        let entries = &self.entries;
        let hasher = &self.hasher;
        let hash_of = |slot: &u32| hasher.hash_one(raw_series(text, &entries[*slot as usize]));
        let hash = hash_of(&slot);
        self.index.insert_unique(hash, slot, hash_of);
    }

    /// Records that a series followed the last one.
    #[inline]
    fn follow(&mut self, slot: u32) {
        match self.last {
            None => self.first = Some(slot),
            Some(last) => self.entries[last as usize].next = slot,
        }
        self.last = Some(slot);
    }

    /// The entry at an index.
    #[inline]
    pub(super) fn entry(&mut self, slot: u32) -> &mut CacheEntry {
        &mut self.entries[slot as usize]
    }

    /// All entries.
    pub(super) fn entries(&mut self) -> impl Iterator<Item = &mut CacheEntry> {
        self.entries.iter_mut()
    }

    /// The encoded labels of a series.
    #[inline]
    pub(super) fn labels(&self, entry: &CacheEntry) -> &[u8] {
        let start = entry.at as usize + entry.raw_len as usize;
        &self.text[start..start + entry.labels_len as usize]
    }

    /// The series that need a staleness marker when they disappear.
    pub(super) fn live(&self) -> impl Iterator<Item = ActiveSeries> {
        let live = self.entries.iter().filter(|entry| entry.live);
        live.map(|entry| ActiveSeries {
            labels: Bytes::copy_from_slice(self.labels(entry)),
            histogram: entry.histogram,
        })
    }

    /// Marks `series` as active, and returns those that are not in the cache.
    pub(super) fn revive(&mut self, series: Vec<ActiveSeries>) -> Vec<ActiveSeries> {
        let slots: HashMap<&[u8], usize> = self
            .entries
            .iter()
            .enumerate()
            .map(|(slot, entry)| (self.labels(entry), slot))
            .collect();
        let slot = |series: &ActiveSeries| slots.get(&*series.labels).copied();
        let (there, gone): (Vec<_>, Vec<_>) = series
            .into_iter()
            .map(|series| (slot(&series), series))
            .partition(|(slot, _)| slot.is_some());
        for slot in there.into_iter().filter_map(|(slot, _)| slot) {
            self.entries[slot].live = true;
        }
        gone.into_iter().map(|(_, series)| series).collect()
    }

    fn raw(&self, entry: &CacheEntry) -> &[u8] {
        raw_series(&self.text, entry)
    }

    /// Compacts the cache if many series were missing from `scrape`. Returns the new index for each
    /// old index (`u32::MAX` if removed), or `None` if nothing moved.
    pub(super) fn forget(&mut self, scrape: u32) -> Option<Vec<u32>> {
        let gone = self
            .entries
            .iter()
            .filter(|entry| entry.seen != scrape)
            .count();
        if gone < GONE_MIN || gone * 4 < self.entries.len() {
            return None;
        }

        let text = std::mem::take(&mut self.text);
        let entries = std::mem::take(&mut self.entries);
        self.index.clear();
        self.packed = Vec::new();
        self.packed_text = 0;
        self.last = None;
        self.first = None;
        self.text
            .reserve_exact(text.len() / entries.len() * (entries.len() - gone));
        self.entries.reserve_exact(entries.len() - gone);

        let mut moved = vec![NONE; entries.len()];
        for (before, entry) in entries.into_iter().enumerate() {
            if entry.seen != scrape {
                continue;
            }
            let slot = self.entries.len() as u32;
            moved[before] = slot;
            let start = entry.at as usize;
            let bytes = entry.raw_len as usize + entry.labels_len as usize;
            let at = self.text.len() as u32;
            self.text.extend_from_slice(&text[start..start + bytes]);
            self.entries.push(CacheEntry {
                at,
                next: NONE,
                ..entry
            });
            self.add_to_index(slot);
            self.follow(slot);
        }
        Some(moved)
    }
}

/// Grows a vector by at least an eighth. Doubling would waste memory, because a target's size
/// rarely changes.
fn make_room<T>(vector: &mut Vec<T>, more: usize) {
    if vector.capacity() - vector.len() < more {
        vector.reserve_exact(more.max(vector.len() / 8));
    }
}

fn raw_series<'t>(text: &'t [u8], entry: &CacheEntry) -> &'t [u8] {
    let start = entry.at as usize;
    &text[start..start + entry.raw_len as usize]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn insert_series(cache: &mut SeriesCache, raw: &str) -> u32 {
        assert_eq!(cache.find(raw.as_bytes()), None);
        cache
            .insert(raw.as_bytes(), format!("labels of {raw}").as_bytes())
            .unwrap()
    }

    #[test]
    fn finds_series_in_any_order_and_predicts_the_next() {
        let mut cache = SeriesCache::default();
        assert_eq!(cache.expected(), b"");
        let slots = ["a", "b", "c"].map(|raw| insert_series(&mut cache, raw));
        cache.rewind();
        for (raw, slot) in ["a", "b", "c"].into_iter().zip(slots) {
            assert_eq!(cache.expected(), raw.as_bytes());
            assert_eq!(cache.find(raw.as_bytes()), Some(slot));
            let entry = *cache.entry(slot);
            assert_eq!(cache.labels(&entry), format!("labels of {raw}").as_bytes());
        }
        // The cache learns a new order.
        for _ in 0..2 {
            cache.rewind();
            for raw in ["c", "a", "b"] {
                assert!(cache.find(raw.as_bytes()).is_some());
            }
        }
        cache.rewind();
        assert_eq!(cache.expected(), b"c");
        cache.find(b"c");
        assert_eq!(cache.expected(), b"a");
    }

    #[test]
    fn index_exists_only_when_order_changes() {
        let mut cache = SeriesCache::default();
        for (response, indexed) in [
            ("ab", 0),
            ("ab", 0),
            ("ba", 2),
            ("bca", 3),
            ("bca", 0),
            ("c", 3),
        ] {
            cache.rewind();
            for raw in response.as_bytes().chunks(1) {
                let slot = cache.find(raw).or_else(|| cache.insert(raw, b"x").ok());
                assert_eq!(slot, Some(u32::from(raw[0] - b'a')), "{response}");
            }
            cache.rest();
            assert_eq!(cache.index.len(), indexed, "{response}");
        }
    }

    #[test]
    fn buffer_is_compressed_between_scrapes() {
        let mut cache = SeriesCache::default();
        let mut known = Vec::new();
        for more in [1, 1000, 0, 10, 10, 1000] {
            cache.rewind();
            for number in known.len()..known.len() + more {
                let raw = format!("http_requests_total{{path=\"/{number}\"}}");
                known.push((insert_series(&mut cache, &raw), raw));
            }
            let plain = cache.text.len();
            cache.rest();
            if known.len() > 1000 {
                assert!(cache.text.len() + cache.packed.len() < plain / 4, "{plain}");
            }
            cache.wake();
            assert_eq!(cache.text.len(), plain);
            for (slot, raw) in &known {
                assert_eq!(cache.find(raw.as_bytes()), Some(*slot));
                let entry = *cache.entry(*slot);
                assert_eq!(cache.labels(&entry), format!("labels of {raw}").as_bytes());
            }
        }
    }

    #[test]
    fn compacts_when_many_series_are_stale() {
        let mut cache = SeriesCache::default();
        for number in 0..1000 {
            let slot = insert_series(&mut cache, &format!("series {number}"));
            cache.entry(slot).seen = if number % 2 == 0 { 2 } else { 1 };
        }
        let before = cache.text.len();
        let moved = cache.forget(2).unwrap();
        assert_eq!((moved[0], moved[1], moved[998]), (0, u32::MAX, 499));
        assert_eq!(cache.entries.len(), 500);
        assert!(cache.text.len() < before * 6 / 10);
        for number in 0..1000 {
            let raw = format!("series {number}");
            let found = cache.find(raw.as_bytes());
            assert_eq!(found.is_some(), number % 2 == 0, "{raw}");
            if let Some(slot) = found {
                let entry = *cache.entry(slot);
                assert_eq!(cache.labels(&entry), format!("labels of {raw}").as_bytes());
            }
        }
        let slot = cache.find(b"series 0").unwrap();
        cache.entry(slot).seen = 1;
        assert_eq!(
            cache.forget(2),
            None,
            "one stale series does not trigger compaction"
        );
        assert_eq!(cache.entries.len(), 500);
    }
}
