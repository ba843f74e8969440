//! A bounded cache of recently used keys.

use std::hash::Hash;

use hashbrown::HashMap;

/// An approximate LRU cache with two generations. It keeps between `size` and twice `size` entries,
/// and evicts the older generation at once, so it needs no linked list.
#[derive(Clone, Debug)]
pub(super) struct RecentCache<K, V> {
    size: usize,
    young: HashMap<K, V>,
    old: HashMap<K, V>,
}

impl<K: Eq + Hash, V: Copy> RecentCache<K, V> {
    pub(super) fn new(size: usize) -> Self {
        let young = HashMap::new();
        let old = HashMap::new();
        Self { size, young, old }
    }

    pub(super) fn add(&mut self, key: K, value: V) {
        if self.young.len() >= self.size {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(key, value);
    }

    /// Looks up a key. A hit counts as a use.
    pub(super) fn get(&mut self, key: &K) -> Option<V> {
        if let Some(value) = self.young.get(key) {
            return Some(*value);
        }
        let (key, value) = self.old.remove_entry(key)?;
        self.add(key, value);
        Some(value)
    }

    pub(super) fn remove(&mut self, key: &K) {
        self.young.remove(key);
        self.old.remove(key);
    }

    /// Visits the entries, the older generation first.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.old.iter().chain(&self.young)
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
            assert!(recent.get(&0).is_some(), "recently used");
            let from = (number + 1_i32).saturating_sub(9).max(0);
            let remembered = (from..=number).filter(|number| recent.peek(number) == Some(number));
            assert_eq!(remembered.count() as i32, number + 1 - from);
            assert!(recent.young.len() + recent.old.len() <= 20);
        }
        assert!(recent.get(&500).is_none());
    }
}
