//! Caches the indexes of queued write requests, so that delivery need not decompress them.
//!
//! The key is a hash of the compressed request. In the WAL, the hashes of the series would take
//! about half as much space again as the samples.
//!
//! Every request needs its summary, but only concurrent or merged requests need their hashes. The
//! summaries are much smaller, so they are kept for longer.

use std::{
    collections::{HashMap, VecDeque},
    sync::{Arc, LazyLock},
};

use parking_lot::Mutex;
use protos::prometheus::{SeriesIndex, SeriesSummary};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::{Codec, OtlpFrame};

/// The memory of a cache entry without its hashes.
const ENTRY_BYTES: usize = 256;

/// Enough for 130,000 series between the commit and the delivery.
static INDEXES: LazyLock<Mutex<FifoCache<Arc<SeriesIndex>>>> =
    LazyLock::new(|| Mutex::new(FifoCache::new(1 << 20)));

static SUMMARIES: LazyLock<Mutex<FifoCache<SeriesSummary>>> =
    LazyLock::new(|| Mutex::new(FifoCache::new(1500 * ENTRY_BYTES)));

/// Random, so that a client cannot compute the key of a request.
static KEY_SEED: LazyLock<u64> = LazyLock::new(rand::random);

/// Caches the index of a Snappy-compressed request.
pub fn insert(frame: &OtlpFrame, index: Arc<SeriesIndex>) {
    if let Some(key) = cache_key(frame) {
        let bytes = ENTRY_BYTES + index.hashes.capacity() * size_of::<u64>();
        SUMMARIES.lock().insert(key, index.summary, ENTRY_BYTES);
        INDEXES.lock().insert(key, index, bytes);
    }
}

/// Caches the summary of concatenated requests, if those of all parts are cached.
pub(crate) fn insert_joined<'f>(frame: &OtlpFrame, parts: impl Iterator<Item = &'f OtlpFrame>) {
    let mut joined = SeriesSummary::default();
    for part in parts {
        let Some(summary) = summary(part) else { return };
        joined.append(&summary);
    }
    if let Some(key) = cache_key(frame) {
        SUMMARIES.lock().insert(key, joined, ENTRY_BYTES);
    }
}

/// The summary of a request, if it is in the cache.
pub fn summary(frame: &OtlpFrame) -> Option<SeriesSummary> {
    let key = cache_key(frame)?;
    SUMMARIES.lock().values.get(&key).copied()
}

/// The index of a request, which is read unless it is cached. Returns `None` if it is corrupt.
pub(crate) fn get_or_read(frame: &OtlpFrame) -> Option<Arc<SeriesIndex>> {
    let cached = cache_key(frame).and_then(|key| INDEXES.lock().values.get(&key).cloned());
    cached.or_else(|| {
        let body = frame.codec.decompress(&frame.bytes, frame.plain_length);
        let index = Arc::new(SeriesIndex::new(&body.ok()?));
        insert(frame, index.clone());
        Some(index)
    })
}

fn cache_key(frame: &OtlpFrame) -> Option<u128> {
    (frame.codec == Codec::Snappy).then(|| xxh3_128_with_seed(&frame.bytes, *KEY_SEED))
}

/// A map that evicts its oldest entries.
struct FifoCache<T> {
    values: HashMap<u128, T>,
    /// The key and size of each entry, oldest first.
    order: VecDeque<(u128, usize)>,
    bytes: usize,
    bytes_max: usize,
}

impl<T> FifoCache<T> {
    fn new(bytes_max: usize) -> Self {
        Self {
            values: HashMap::new(),
            order: VecDeque::new(),
            bytes: 0,
            bytes_max,
        }
    }

    fn insert(&mut self, key: u128, value: T, bytes: usize) {
        if bytes > self.bytes_max || self.values.contains_key(&key) {
            return;
        }

        self.bytes += bytes;
        self.values.insert(key, value);
        self.order.push_back((key, bytes));

        while self.bytes > self.bytes_max
            && let Some((oldest, bytes)) = self.order.pop_front()
        {
            self.values.remove(&oldest);
            self.bytes -= bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_evicts_its_oldest_entries() {
        let mut cache = FifoCache::new(10);
        for (key, bytes) in [(1, 4), (2, 4), (2, 4), (3, 4), (4, 11)] {
            cache.insert(key, "value", bytes);
        }
        assert_eq!(cache.order, [(2, 4), (3, 4)]);
        assert_eq!((cache.values.len(), cache.bytes), (2, 8));
    }
}
