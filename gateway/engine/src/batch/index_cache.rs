//! Caches the indexes of queued write requests, so that delivery need not decompress them.
//!
//! The key is a hash of the compressed request. In the WAL, the hashes of the series would take
//! about half as much space again as the samples.
//!
//! Every request needs its summary, but only concurrent or merged requests need their hashes. The
//! summaries are much smaller, so they are kept for longer.

use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use protos::prometheus::{SeriesIndex, SeriesSummary};

use super::{
    OtlpFrame,
    fifo_cache::{FifoCache, cache_key},
};

/// The memory of a cache entry without its hashes.
const ENTRY_BYTES: usize = 256;

/// Enough for 130,000 series between the commit and the delivery.
static INDEXES: LazyLock<Mutex<FifoCache<Arc<SeriesIndex>>>> =
    LazyLock::new(|| Mutex::new(FifoCache::new(1 << 20)));

static SUMMARIES: LazyLock<Mutex<FifoCache<SeriesSummary>>> =
    LazyLock::new(|| Mutex::new(FifoCache::new(1500 * ENTRY_BYTES)));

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
    SUMMARIES.lock().get(key).copied()
}

/// The index of a request, which is read unless it is cached. Returns `None` if it is corrupt.
pub(crate) fn get_or_read(frame: &OtlpFrame) -> Option<Arc<SeriesIndex>> {
    let cached = cache_key(frame).and_then(|key| INDEXES.lock().get(key).cloned());
    cached.or_else(|| {
        let index = Arc::new(SeriesIndex::new(&frame.plain().ok()?));
        insert(frame, index.clone());
        Some(index)
    })
}
