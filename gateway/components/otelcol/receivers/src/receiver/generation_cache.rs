//! A cache of limited size that keeps the entries that were used recently.

use std::{collections::HashMap, hash::Hash, mem};

/// The size of one generation. The cache has two.
const GENERATION_BYTES_MAX: usize = 8 << 20;

/// The memory of an entry, without its strings.
const ENTRY_BYTES: usize = 256;

/// Values with their sizes.
#[derive(Debug)]
pub(super) struct GenerationCache<K, V> {
    current: HashMap<K, (V, usize)>,
    current_bytes: usize,
    /// Evicted when `current` is full, except for the entries that were used in the meantime.
    previous: HashMap<K, (V, usize)>,
}

impl<K, V> Default for GenerationCache<K, V> {
    fn default() -> Self {
        Self {
            current: HashMap::new(),
            current_bytes: 0,
            previous: HashMap::new(),
        }
    }
}

impl<K: Eq + Hash, V: Clone> GenerationCache<K, V> {
    /// `bytes` is the size of the strings in the key and the value.
    pub(super) fn insert(&mut self, key: K, value: V, bytes: usize) {
        if self.current_bytes > GENERATION_BYTES_MAX {
            self.previous = mem::take(&mut self.current);
            self.current_bytes = 0;
        }
        self.current_bytes += ENTRY_BYTES + bytes;
        if let Some((_, replaced)) = self.current.insert(key, (value, bytes)) {
            self.current_bytes -= ENTRY_BYTES + replaced;
        }
    }

    pub(super) fn get(&mut self, key: K) -> Option<V> {
        if let Some((value, _)) = self.current.get(&key) {
            return Some(value.clone());
        }
        let (value, bytes) = self.previous.remove(&key)?;
        self.insert(key, value.clone(), bytes);
        Some(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_that_are_in_use_outlive_the_others() {
        const PER_GENERATION: usize = 256;

        let mut cache = GenerationCache::default();
        for key in 0..5 * PER_GENERATION {
            cache.insert(key, (), GENERATION_BYTES_MAX / PER_GENERATION);
            assert!(cache.get(0).is_some());
        }
        assert!(cache.get(1).is_none());
        assert!(cache.current.len() + cache.previous.len() <= 2 * PER_GENERATION);
    }
}
