//! What delivery needs to know about a write request, so that it need not decompress the request.
//!
//! Indexes are cached in memory by a hash of the compressed request. In the WAL, the hashes of the
//! series would take about half as much space again as the samples.

use std::{
    collections::{HashMap, VecDeque},
    sync::{Arc, LazyLock},
};

use parking_lot::{Mutex, MutexGuard};
use protos::prometheus::{self, Labels, SeriesView, Written};
use xxhash_rust::{xxh3::xxh3_128_with_seed, xxh64::xxh64};

use super::{Codec, OtlpFrame};

/// Enough for 130,000 series between the commit and the delivery.
const CACHE_BYTES_MAX: usize = 1 << 20;

/// The memory of a cache entry without its hashes.
const ENTRY_BYTES: usize = 256;

static CACHE: LazyLock<Mutex<IndexCache>> = LazyLock::new(Mutex::default);

/// Random, so that a client cannot compute the key of a request.
static KEY_SEED: LazyLock<u64> = LazyLock::new(rand::random);

/// The series, counts and time range of a write request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SeriesIndex {
    /// The [hash](Self::hash_of) of each series.
    pub hashes: Vec<u64>,
    /// The counts of the request's contents.
    pub written: Written,
    /// The oldest timestamp, in Unix milliseconds.
    pub earliest: Option<i64>,
    /// The newest timestamp, in Unix milliseconds.
    pub latest: Option<i64>,
    /// Whether a native histogram has custom buckets.
    pub has_custom_buckets: bool,
}

impl SeriesIndex {
    /// Reads an uncompressed request.
    pub fn new(body: &[u8]) -> Self {
        let mut index = Self::default();
        for series in prometheus::series(body) {
            let (labels, series) = series.split_labels();
            index.add_series(Self::hash_of(labels), series);
        }
        index.written.metadata = prometheus::metadata(body).count() as u64;
        index
    }

    /// The hash by which delivery orders a series.
    #[inline]
    pub fn hash_of(labels: Labels<'_>) -> u64 {
        xxh64(labels.encoded(), 0)
    }

    /// Adds a series with one float sample.
    #[inline]
    pub fn add_sample(&mut self, hash: u64, timestamp: i64, has_start: bool) {
        self.hashes.push(hash);
        self.written.samples += 1;
        self.written.starts += u64::from(has_start);
        self.add_time(timestamp);
    }

    /// Adds any series.
    pub fn add_series(&mut self, hash: u64, series: SeriesView<'_>) {
        if let Some(sample) = series.only_sample() {
            self.add_sample(hash, sample.timestamp, sample.start != 0);
            return;
        }

        self.hashes.push(hash);
        self.written += series.survey().0;
        for sample in series.samples() {
            self.add_time(sample.timestamp);
        }
        for histogram in series.histograms() {
            self.add_time(histogram.timestamp());
            self.has_custom_buckets |= histogram.has_custom_buckets();
        }
    }

    #[inline]
    fn add_time(&mut self, time: i64) {
        self.earliest = Some(self.earliest.map_or(time, |earliest| earliest.min(time)));
        self.latest = self.latest.max(Some(time));
    }

    /// Caches this as the index of a Snappy-compressed request.
    pub fn cache_for(mut self, frame: &OtlpFrame) -> Arc<Self> {
        self.hashes.shrink_to_fit();
        let index = Arc::new(self);
        if let Some(key) = cache_key(frame) {
            lock_cache().insert(key, index.clone());
        }
        index
    }

    /// The index of a request, if it is in the cache.
    pub fn cached(frame: &OtlpFrame) -> Option<Arc<Self>> {
        let key = cache_key(frame)?;
        lock_cache().indexes.get(&key).cloned()
    }

    /// The index of a request, which is read unless it is cached. Returns `None` if it is corrupt.
    pub(crate) fn for_frame(frame: &OtlpFrame) -> Option<Arc<Self>> {
        Self::cached(frame).or_else(|| {
            let body = frame.codec.decompress(&frame.bytes, frame.plain_length);
            Some(Self::new(&body.ok()?).cache_for(frame))
        })
    }

    /// The index of concatenated requests, if those of all parts are cached.
    pub(crate) fn joined<'f>(parts: impl Iterator<Item = &'f OtlpFrame>) -> Option<Self> {
        let mut joined = Self::default();
        for part in parts {
            joined.append(&*Self::cached(part)?);
        }
        Some(joined)
    }

    fn append(&mut self, other: &Self) {
        self.hashes.extend_from_slice(&other.hashes);
        self.written += other.written;
        self.has_custom_buckets |= other.has_custom_buckets;
        for time in other.earliest.into_iter().chain(other.latest) {
            self.add_time(time);
        }
    }

    fn memory_size(&self) -> usize {
        ENTRY_BYTES + size_of_val(self.hashes.as_slice())
    }
}

fn cache_key(frame: &OtlpFrame) -> Option<u128> {
    (frame.codec == Codec::Snappy).then(|| xxh3_128_with_seed(&frame.bytes, *KEY_SEED))
}

fn lock_cache() -> MutexGuard<'static, IndexCache> {
    CACHE.lock()
}

#[derive(Default)]
struct IndexCache {
    indexes: HashMap<u128, Arc<SeriesIndex>>,
    /// The keys, oldest first.
    keys: VecDeque<u128>,
    bytes: usize,
}

impl IndexCache {
    fn insert(&mut self, key: u128, index: Arc<SeriesIndex>) {
        if index.memory_size() > CACHE_BYTES_MAX || self.indexes.contains_key(&key) {
            return;
        }

        self.bytes += index.memory_size();
        self.indexes.insert(key, index);
        self.keys.push_back(key);

        while self.bytes > CACHE_BYTES_MAX
            && let Some(oldest) = self.keys.pop_front()
        {
            let evicted = self.indexes.remove(&oldest);
            self.bytes -= evicted.map_or(0, |index| index.memory_size());
        }
    }
}

#[cfg(test)]
mod tests {
    use protos::prometheus::SeriesWriter;

    use super::*;

    #[test]
    fn index_describes_single_and_concatenated_requests() {
        // Field 4, the schema: -53 for custom buckets.
        const CUSTOM: [u8; 2] = [0x20, 105];
        let mut writer = SeriesWriter::new();
        writer.sample(b"\x0a\x03\x0a\x01a", 1.0, 5, Some(1));
        let (first, mut written) = writer.take();
        let series = writer.begin(b"").sample(1.0, 3, None);
        series.histogram(&CUSTOM, 9, None).finish();
        let (second, more) = writer.take();
        written += more;

        let mut joined = SeriesIndex::new(&first);
        joined.append(&SeriesIndex::new(&second));
        let body = [first, second].concat();
        let expected = SeriesIndex {
            hashes: prometheus::series_hashes(&body).collect(),
            written,
            earliest: Some(3),
            latest: Some(9),
            has_custom_buckets: true,
        };
        assert_eq!(joined, expected);
        assert_eq!(SeriesIndex::new(&body), expected);
    }

    #[test]
    fn cache_evicts_its_oldest_indexes() {
        let index = Arc::new(SeriesIndex {
            hashes: vec![0; 50_000],
            ..SeriesIndex::default()
        });
        let mut cache = IndexCache::default();
        for key in [1, 2, 2, 3] {
            cache.insert(key, index.clone());
        }
        assert_eq!(cache.keys, [2, 3]);
        assert_eq!(cache.indexes.len(), 2);
        assert_eq!(cache.bytes, 2 * index.memory_size());
    }
}
