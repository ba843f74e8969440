//! A bounded cache of recently used keys.

use std::{collections::HashMap, hash::Hash};

/// An approximate LRU cache with two generations. It keeps between `size` and twice `size` entries,
/// and evicts the older generation at once, so it needs no linked list.
#[derive(Clone, Debug)]
pub(super) struct RecentCache<K, V> {
    size: usize,
    young: HashMap<K, V>,
    old: HashMap<K, V>,
}

impl<K: Eq + Hash, V> RecentCache<K, V> {
    pub(super) fn new(size: usize) -> Self {
        let (young, old) = (HashMap::new(), HashMap::new());
        Self { size, young, old }
    }

    pub(super) fn add(&mut self, key: K, value: V) {
        if self.young.len() >= self.size {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(key, value);
    }

    /// Whether the key is cached. A hit counts as a use.
    pub(super) fn has(&mut self, key: &K) -> bool {
        if self.young.contains_key(key) {
            return true;
        }
        let found = self.old.remove_entry(key);
        let is_old = found.is_some();
        if let Some((key, value)) = found {
            self.add(key, value);
        }
        is_old
    }

    /// Looks up a key without counting it as a use.
    pub(super) fn peek(&self, key: &K) -> Option<&V> {
        self.young.get(key).or_else(|| self.old.get(key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_recent_keys_within_twice_the_size() {
        let mut recent = RecentCache::new(10);
        for number in 0..1000 {
            recent.add(number, number);
            assert!(recent.has(&0), "recently used");
            let from = (number + 1_i32).saturating_sub(9).max(0);
            let remembered = (from..=number).filter(|number| recent.peek(number) == Some(number));
            assert_eq!(remembered.count() as i32, number + 1 - from);
            assert!(recent.young.len() + recent.old.len() <= 20);
        }
        assert!(!recent.has(&500));
    }
}
