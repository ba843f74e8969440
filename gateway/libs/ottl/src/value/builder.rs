//! Builds large maps in linear time.

use std::{borrow::Cow, hash::BuildHasher as _};

use hashbrown::{DefaultHashBuilder, HashTable};

use super::{OrderedMap, Value};

/// Up to this many entries, a linear search is faster than hashing.
pub(crate) const LINEAR_SEARCH_MAX: usize = 16;

/// A [`OrderedMap`] with a hash index, for code that looks up or inserts a number of keys that the input controls.
#[derive(Debug, Default)]
pub(crate) struct MapBuilder<'v> {
    map: OrderedMap<'v>,
    /// Positions of the first `indexed` entries.
    index: HashTable<usize>,
    indexed: usize,
    hasher: DefaultHashBuilder,
}

impl<'v> MapBuilder<'v> {
    /// The position of the first entry with this key.
    #[inline(always)]
    fn position(&mut self, key: &str) -> Option<usize> {
        let entries = &self.map.0;
        if entries.len() <= LINEAR_SEARCH_MAX {
            return entries.iter().position(|(found, _)| found == key);
        }
        self.indexed_position(key)
    }

    fn indexed_position(&mut self, key: &str) -> Option<usize> {
        let entries = &self.map.0;
        let hash = |at: &usize| self.hasher.hash_one(&*entries[*at].0);
        for at in self.indexed..entries.len() {
            let is_same = |other: &usize| entries[*other].0 == entries[at].0;
            self.index.entry(hash(&at), is_same, hash).or_insert(at);
        }
        self.indexed = entries.len();
        self.index
            .find(self.hasher.hash_one(key), |at| entries[*at].0 == key)
            .copied()
    }

    #[inline]
    pub(crate) fn get(&mut self, key: &str) -> Option<&mut Value<'v>> {
        self.position(key).map(|at| &mut self.map.0[at].1)
    }

    /// Inserts or replaces an entry.
    #[inline(always)]
    pub(crate) fn set(&mut self, key: impl Into<Cow<'v, str>>, value: Value<'v>) {
        let key = key.into();
        match self.get(&key) {
            Some(old) => *old = value,
            None => self.map.0.push((key, value)),
        }
    }

    pub(crate) fn finish(self) -> OrderedMap<'v> {
        self.map
    }
}

impl<'v> From<OrderedMap<'v>> for MapBuilder<'v> {
    fn from(map: OrderedMap<'v>) -> Self {
        Self {
            map,
            ..Self::default()
        }
    }
}

impl<'v> From<MapBuilder<'v>> for Value<'v> {
    fn from(builder: MapBuilder<'v>) -> Self {
        Self::Map(builder.map)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_maps_keep_their_order_and_replace_duplicates() {
        let mut builder = MapBuilder::default();
        for number in 0..300 {
            builder.set((number % 100).to_string(), Value::Int(number));
        }
        assert_eq!(builder.index.len(), 100);
        assert!(builder.get("100").is_none());
        let OrderedMap(entries) = builder.finish();
        assert_eq!(entries.len(), 100);
        for (number, (key, value)) in (0..).zip(entries) {
            assert_eq!(key, number.to_string());
            assert!(matches!(value, Value::Int(value) if value == number + 200));
        }
    }
}
