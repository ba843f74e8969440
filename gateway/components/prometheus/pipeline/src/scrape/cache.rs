//! The series cache of a target, which maps each exposed series to its encoded labels.
//!
//! A series is identified by the hash and length of its raw bytes. Most lookups skip the index:
//! expositions keep their order, so each entry records its successor. The index is kept between
//! scrapes only for targets whose order changes.
//!
//! Labels are highly repetitive and are read only to build batches, so they are stored in
//! compressed blocks. A *slot* is the number of a block followed by a position in it.

use std::{
    hash::{BuildHasher, RandomState},
    ops::{Index, IndexMut, Range},
};

use hashbrown::HashTable;
use protos::prometheus::{Labels, SeriesIndex};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Sentinel for no slot.
const NONE: u32 = u32::MAX;

/// Sentinel scrape number for a series that was never seen.
pub(super) const NEVER: u32 = u32::MAX;

/// A block is full at this number of series or size of labels.
const BLOCK_SERIES: usize = 256;
const BLOCK_BYTES: usize = 64 << 10;

/// The most that a series takes in the index.
const INDEX_BYTES: usize = 12;

/// Minimum number of stale entries that justifies compaction.
const GONE_MIN: usize = 64;

/// The series cache of one target.
#[derive(Debug)]
pub(super) struct SeriesCache {
    blocks: SeriesBlocks,
    /// Covers either all entries or none.
    index: HashTable<u32>,
    /// Whether the cache was filled before this scrape, and whether this scrape has used the index.
    is_known: bool,
    has_looked_up: bool,
    /// Random, so that targets cannot cause hash flooding.
    seed: u64,
    /// The first slot of the previous scrape, the slot that was found last, and its likely
    /// successor.
    first: u32,
    last: u32,
    expected: u32,
}

/// A cached series.
#[derive(Clone, Copy, Debug)]
pub(super) struct CacheEntry {
    raw_hash: u64,
    /// Zero for a series that no lookup finds, which is cached only for its staleness marker.
    raw_len: u32,
    pub(super) labels_hash: u64,
    labels_at: u32,
    pub(super) labels_len: u32,
    /// The slot that followed this one in the previous scrape.
    next: u32,
    /// Number of the last scrape that contained the series.
    pub(super) seen: u32,
    /// The sample to forward, if `has_value` is set. An `Option` would enlarge every entry.
    pub(super) value: f64,
    pub(super) has_value: bool,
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

    fn labels_range(&self) -> Range<usize> {
        let start = self.labels_at as usize;
        start..start + self.labels_len as usize
    }
}

impl SeriesCache {
    pub(super) fn new() -> Self {
        Self {
            blocks: SeriesBlocks::default(),
            index: HashTable::new(),
            is_known: false,
            has_looked_up: false,
            seed: RandomState::new().hash_one(0_u8),
            first: NONE,
            last: NONE,
            expected: NONE,
        }
    }

    /// Prepares for a new scrape.
    pub(super) fn rewind(&mut self) {
        self.last = NONE;
        self.expected = self.first;
        self.is_known = self.blocks.series > 0;
        self.has_looked_up = false;
    }

    /// The memory in use, with the index but without the labels of one open block.
    pub(super) fn memory_size(&self) -> usize {
        self.blocks.compressed_bytes + self.blocks.series * (size_of::<CacheEntry>() + INDEX_BYTES)
    }

    /// Frees the memory that only lookups and insertions need.
    pub(super) fn shrink(&mut self) {
        if !(self.is_known && self.has_looked_up) {
            self.index = HashTable::new();
        }
        self.blocks.close();
    }

    /// The raw length of the next series, assuming the order of the previous scrape, or zero.
    pub(super) fn expected_len(&self) -> usize {
        match self.expected {
            NONE => 0,
            slot => self[slot].raw_len as usize,
        }
    }

    /// Whether `raw` is that series.
    pub(super) fn is_expected(&self, raw: &[u8]) -> bool {
        self.expected != NONE && self.matches(self.expected, raw, self.hash(raw))
    }

    /// Moves past the expected series, which must exist, and returns its slot.
    pub(super) fn advance(&mut self) -> u32 {
        self.last = self.expected;
        self.expected = self[self.last].next;
        self.last
    }

    /// Returns the slot of a series, and records its position in the order.
    pub(super) fn find(&mut self, raw: &[u8]) -> Option<u32> {
        if self.is_expected(raw) {
            return Some(self.advance());
        }
        let slot = self.look_up(raw)?;
        self.follow(slot);
        Some(slot)
    }

    /// Looks up a series in the index, without affecting the recorded order.
    pub(super) fn look_up(&mut self, raw: &[u8]) -> Option<u32> {
        self.complete_index();
        let hash = self.hash(raw);
        self.index
            .find(hash, |slot| self.matches(*slot, raw, hash))
            .copied()
    }

    /// Inserts a new series, without affecting the recorded order. If `raw` is empty, no lookup
    /// finds it.
    pub(super) fn insert(&mut self, raw: &[u8], labels: &[u8]) -> u32 {
        self.complete_index();
        // Equal hashes would make the index slow.
        let raw_hash = self.hash(if raw.is_empty() { labels } else { raw });
        let entry = CacheEntry {
            raw_hash,
            raw_len: raw.len() as u32,
            labels_hash: SeriesIndex::hash_of(Labels::new(labels)),
            labels_at: 0,
            labels_len: labels.len() as u32,
            next: NONE,
            seen: NEVER,
            value: 0.0,
            has_value: false,
            live: false,
            stamped: false,
            histogram: false,
        };
        let slot = self.blocks.push(entry, labels);
        self.index
            .insert_unique(raw_hash, slot, |slot| self.blocks.entry(*slot).raw_hash);
        slot
    }

    /// Records that a series followed the last one.
    pub(super) fn follow(&mut self, slot: u32) {
        match self.last {
            NONE => self.first = slot,
            last => self[last].next = slot,
        }
        self.last = slot;
        self.expected = self[slot].next;
    }

    /// Makes all lookups miss, so that every series is parsed and validated again.
    pub(super) fn invalidate(&mut self) {
        self.entries_mut().for_each(|entry| entry.raw_len = 0);
    }

    fn hash(&self, raw: &[u8]) -> u64 {
        xxh3_64_with_seed(raw, self.seed)
    }

    fn matches(&self, slot: u32, raw: &[u8], hash: u64) -> bool {
        let entry = &self[slot];
        entry.raw_hash == hash && entry.raw_len as usize == raw.len()
    }

    fn complete_index(&mut self) {
        self.has_looked_up = true;
        if self.index.len() < self.blocks.series {
            let mut index = HashTable::<u32>::with_capacity(self.blocks.series);
            for (slot, entry) in self.entries() {
                index.insert_unique(entry.raw_hash, slot, |slot| self[*slot].raw_hash);
            }
            self.index = index;
        }
    }

    /// All entries with their slots, in ascending order.
    pub(super) fn entries(&self) -> impl Iterator<Item = (u32, &CacheEntry)> {
        let blocks = self.blocks.blocks.iter().enumerate();
        blocks.flat_map(|(number, block)| (first_slot(number)..).zip(&block.entries))
    }

    pub(super) fn entries_mut(&mut self) -> impl Iterator<Item = &mut CacheEntry> {
        self.blocks
            .blocks
            .iter_mut()
            .flat_map(|block| &mut block.entries)
    }

    pub(super) fn label_reader(&self) -> LabelReader<'_> {
        LabelReader {
            blocks: &self.blocks,
            number: None,
            labels: Vec::new(),
        }
    }

    /// Returns one slot for each live label set that is missing from `scrape`, or for all of them.
    /// Different raw series can have the same labels, for example after relabeling.
    pub(super) fn find_ended(&self, scrape: Option<u32>) -> Vec<u32> {
        let is_present = |entry: &CacheEntry| Some(entry.seen) == scrape;
        let hash_of = |slot: &u32| self.hash(&self[*slot].labels_hash.to_le_bytes());

        let mut ended = HashTable::<u32>::new();
        for (slot, entry) in self.entries() {
            if entry.live && !is_present(entry) {
                let is_same = |other: &u32| self[*other].labels_hash == entry.labels_hash;
                ended
                    .entry(hash_of(&slot), is_same, hash_of)
                    .or_insert(slot);
            }
        }
        if ended.is_empty() {
            return Vec::new();
        }

        for (slot, entry) in self.entries().filter(|(_, entry)| is_present(entry)) {
            let is_same = |other: &u32| self[*other].labels_hash == entry.labels_hash;
            if let Ok(continued) = ended.find_entry(hash_of(&slot), is_same) {
                continued.remove();
            }
        }
        let mut slots: Vec<u32> = ended.into_iter().collect();
        slots.sort_unstable();
        slots
    }

    /// Removes the series that were missing from `scrape`, if there are many. Returns the new slot
    /// for each old slot (`u32::MAX` if removed), or `None` if nothing moved.
    pub(super) fn compact(&mut self, scrape: u32) -> Option<Vec<u32>> {
        let is_kept = |entry: &CacheEntry| entry.seen == scrape;
        let gone = self.entries().filter(|(_, entry)| !is_kept(entry)).count();
        if gone < GONE_MIN || gone * 4 < self.blocks.series {
            return None;
        }

        self.index = HashTable::new();
        self.blocks.close();
        let old = std::mem::take(&mut self.blocks).blocks;
        let mut moved = vec![NONE; old.len() * BLOCK_SERIES];
        let mut labels = Vec::new();
        // Each old block is freed before the next one is copied.
        for (block, moved) in old.into_iter().zip(moved.chunks_mut(BLOCK_SERIES)) {
            if !block.entries.iter().any(is_kept) {
                continue;
            }
            block.decompress(&mut labels);
            for (entry, moved) in block.entries.iter().zip(moved) {
                if is_kept(entry) {
                    *moved = self.blocks.push(*entry, &labels[entry.labels_range()]);
                }
            }
        }
        self.blocks.close();

        let relocate = |slot: u32| moved.get(slot as usize).copied().unwrap_or(NONE);
        self.entries_mut()
            .for_each(|entry| entry.next = relocate(entry.next));
        self.first = relocate(self.first);
        self.rewind();
        Some(moved)
    }
}

impl Index<u32> for SeriesCache {
    type Output = CacheEntry;

    fn index(&self, slot: u32) -> &CacheEntry {
        self.blocks.entry(slot)
    }
}

impl IndexMut<u32> for SeriesCache {
    fn index_mut(&mut self, slot: u32) -> &mut CacheEntry {
        let slot = slot as usize;
        &mut self.blocks.blocks[slot / BLOCK_SERIES].entries[slot % BLOCK_SERIES]
    }
}

fn first_slot(block: usize) -> u32 {
    (block * BLOCK_SERIES) as u32
}

/// Entries and labels. They grow by blocks, so a large target never needs a large copy.
#[derive(Debug, Default)]
struct SeriesBlocks {
    blocks: Vec<SeriesBlock>,
    /// The uncompressed labels of the last block, while series are added to it.
    open: Option<Vec<u8>>,
    series: usize,
    compressed_bytes: usize,
}

#[derive(Debug, Default)]
struct SeriesBlock {
    entries: Vec<CacheEntry>,
    compressed: Box<[u8]>,
}

impl SeriesBlock {
    fn labels_len(&self) -> usize {
        self.entries
            .last()
            .map_or(0, |last| last.labels_range().end)
    }

    fn is_full(&self) -> bool {
        self.entries.len() == BLOCK_SERIES || self.labels_len() >= BLOCK_BYTES
    }

    fn decompress(&self, labels: &mut Vec<u8>) {
        labels.resize(self.labels_len(), 0);
        if !labels.is_empty() {
            lz4_flex::block::decompress_into(&self.compressed, labels)
                .expect("the block was compressed by this cache");
        }
    }
}

impl SeriesBlocks {
    fn entry(&self, slot: u32) -> &CacheEntry {
        let slot = slot as usize;
        &self.blocks[slot / BLOCK_SERIES].entries[slot % BLOCK_SERIES]
    }

    /// Appends a series and returns its slot.
    fn push(&mut self, mut entry: CacheEntry, labels: &[u8]) -> u32 {
        if self.blocks.last().is_none_or(SeriesBlock::is_full) {
            self.close();
            self.blocks.push(SeriesBlock::default());
        }
        let number = self.blocks.len() - 1;
        let block = &mut self.blocks[number];
        let open = self.open.get_or_insert_with(|| {
            let mut earlier = Vec::new();
            block.decompress(&mut earlier);
            earlier
        });

        let slot = first_slot(number) + block.entries.len() as u32;
        entry.labels_at = open.len() as u32;
        open.extend_from_slice(labels);
        block.entries.push(entry);
        self.series += 1;
        slot
    }

    /// Compresses the open block, if there is one.
    fn close(&mut self) {
        if let (Some(labels), Some(block)) = (self.open.take(), self.blocks.last_mut()) {
            self.compressed_bytes -= block.compressed.len();
            block.compressed = lz4_flex::block::compress(&labels).as_slice().into();
            block.entries.shrink_to_fit();
            self.compressed_bytes += block.compressed.len();
        }
    }
}

/// Reads labels. It holds one decompressed block, so slots should be read in ascending order.
pub(super) struct LabelReader<'a> {
    blocks: &'a SeriesBlocks,
    number: Option<usize>,
    labels: Vec<u8>,
}

impl LabelReader<'_> {
    /// The encoded labels of a series.
    pub(super) fn read(&mut self, slot: u32) -> &[u8] {
        let number = slot as usize / BLOCK_SERIES;
        if self.number.replace(number) != Some(number) {
            let SeriesBlocks { blocks, open, .. } = self.blocks;
            match open {
                Some(open) if number == blocks.len() - 1 => self.labels.clone_from(open),
                _ => blocks[number].decompress(&mut self.labels),
            }
        }
        &self.labels[self.blocks.entry(slot).labels_range()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn insert_series(cache: &mut SeriesCache, raw: &str) -> u32 {
        assert_eq!(cache.find(raw.as_bytes()), None);
        let slot = cache.insert(raw.as_bytes(), format!("labels of {raw}").as_bytes());
        cache.follow(slot);
        slot
    }

    fn assert_labels(cache: &SeriesCache, series: &[(u32, String)]) {
        let mut reader = cache.label_reader();
        for (slot, raw) in series {
            assert_eq!(reader.read(*slot), format!("labels of {raw}").as_bytes());
        }
    }

    #[test]
    fn finds_series_in_any_order_and_predicts_the_next() {
        let mut cache = SeriesCache::new();
        assert_eq!(cache.expected_len(), 0);
        let slots = ["a", "b", "c"].map(|raw| insert_series(&mut cache, raw));
        cache.rewind();
        for (raw, slot) in ["a", "b", "c"].into_iter().zip(slots) {
            assert!(cache.is_expected(raw.as_bytes()) && !cache.is_expected(b"x"));
            assert_eq!(cache.find(raw.as_bytes()), Some(slot));
        }
        // The cache learns a new order.
        for has_learned in [false, true] {
            cache.rewind();
            for raw in [b"c", b"b", b"a"] {
                assert_eq!(cache.is_expected(raw), has_learned);
                assert!(cache.find(raw).is_some());
            }
        }
    }

    #[test]
    fn index_exists_only_when_order_changes() {
        let mut cache = SeriesCache::new();
        for (response, indexed) in [
            ("ab", 0),
            ("ab", 0),
            ("ba", 2),
            ("bca", 3),
            ("bca", 0),
            ("c", 3),
        ] {
            cache.rewind();
            for name in response.chars() {
                let raw = name.to_string();
                let slot = cache.find(raw.as_bytes());
                let slot = slot.unwrap_or_else(|| insert_series(&mut cache, &raw));
                assert_eq!(slot, u32::from(name) - u32::from('a'), "{response}");
            }
            cache.shrink();
            assert_eq!(cache.index.len(), indexed, "{response}");
        }
    }

    #[test]
    fn labels_are_compressed_and_stay_readable() {
        let mut cache = SeriesCache::new();
        let mut known = Vec::new();
        for (more, padding) in [(1, 0), (1000, 0), (0, 0), (10, 20_000), (10, 0), (1000, 0)] {
            cache.rewind();
            for number in known.len()..known.len() + more {
                let raw = format!("http_requests_total{{path=\"/{number:padding$}\"}}");
                known.push((insert_series(&mut cache, &raw), raw));
            }
            assert_labels(&cache, &known);
            cache.shrink();
            assert_labels(&cache, &known);
        }
        assert!(cache.blocks.compressed_bytes < 12 * known.len());
    }

    #[test]
    fn compacts_when_many_series_are_stale() {
        let mut cache = SeriesCache::new();
        for number in 0..1000 {
            let slot = insert_series(&mut cache, &format!("series {number}"));
            cache[slot].seen = if number % 2 == 0 { 2 } else { 1 };
        }
        let before = cache.memory_size();
        let moved = cache.compact(2).unwrap();
        assert_eq!((moved[0], moved[1], moved[998]), (0, u32::MAX, 499));
        assert!(cache.memory_size() < before * 6 / 10);

        let mut kept = Vec::new();
        for number in 0..1000 {
            let raw = format!("series {number}");
            let found = cache.find(raw.as_bytes());
            assert_eq!(found.is_some(), number % 2 == 0, "{raw}");
            kept.extend(found.map(|slot| (slot, raw)));
        }
        assert_labels(&cache, &kept);

        cache[0].seen = 1;
        assert_eq!(
            cache.compact(2),
            None,
            "one stale series does not trigger compaction"
        );
    }
}
