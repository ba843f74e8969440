//! A bounded cache of values that are derived from Snappy frames.

use std::{
    collections::{HashMap, VecDeque},
    sync::LazyLock,
};

use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::{Codec, OtlpFrame};

/// Random, so that a client cannot compute the key of a request.
static KEY_SEED: LazyLock<u64> = LazyLock::new(rand::random);

/// Returns `None` for other codecs.
pub(super) fn cache_key(frame: &OtlpFrame) -> Option<u128> {
    (frame.codec == Codec::Snappy).then(|| xxh3_128_with_seed(&frame.bytes, *KEY_SEED))
}

/// A map that evicts its oldest entries.
pub(super) struct FifoCache<T> {
    values: HashMap<u128, T>,
    /// The key and size of each entry, oldest first.
    order: VecDeque<(u128, usize)>,
    bytes: usize,
    bytes_max: usize,
}

impl<T> FifoCache<T> {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            values: HashMap::new(),
            order: VecDeque::new(),
            bytes: 0,
            bytes_max,
        }
    }

    /// Takes effect at the next insertion.
    pub(super) fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
    }

    pub(super) fn get(&self, key: u128) -> Option<&T> {
        self.values.get(&key)
    }

    pub(super) fn insert(&mut self, key: u128, value: T, bytes: usize) {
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
