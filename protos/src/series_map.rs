//! A map from identities to state, for lookups that recur in the same order.

use std::ops::{Deref, DerefMut};

use hashbrown::DefaultHashBuilder;
use indexmap::IndexMap;

use crate::latest::Identity;

/// Most clients send their series in the same order each time. Trying the next entry first reads
/// memory sequentially, and needs no hash.
#[derive(Debug)]
pub(crate) struct SeriesMap<S> {
    entries: IndexMap<Identity, S, DefaultHashBuilder>,
    expected: usize,
}

impl<S> SeriesMap<S> {
    #[inline]
    pub(crate) fn find(&mut self, key: &[u8]) -> Option<&mut S> {
        let position = self.find_position(key)?;
        Some(&mut self.entries[position])
    }

    pub(crate) fn find_or_insert(&mut self, key: &[u8], create: impl FnOnce() -> S) -> &mut S {
        let position = match self.find_position(key) {
            Some(position) => position,
            None => self.entries.insert_full(key.into(), create()).0,
        };
        &mut self.entries[position]
    }

    /// Removes the other entries, and frees their capacity.
    pub(crate) fn retain_states(&mut self, mut is_kept: impl FnMut(&mut S) -> bool) {
        self.entries.retain(|_, state| is_kept(state));
        self.entries.shrink_to(2 * self.entries.len());
    }

    #[inline]
    fn find_position(&mut self, key: &[u8]) -> Option<usize> {
        let position = match self.entries.get_index(self.expected) {
            Some((identity, _)) if **identity == *key => self.expected,
            _ => self.entries.get_index_of(key)?,
        };
        self.expected = position + 1;
        Some(position)
    }
}

impl<S> Default for SeriesMap<S> {
    fn default() -> Self {
        Self {
            entries: IndexMap::default(),
            expected: 0,
        }
    }
}

impl<S> Deref for SeriesMap<S> {
    type Target = IndexMap<Identity, S, DefaultHashBuilder>;

    fn deref(&self) -> &Self::Target {
        &self.entries
    }
}

impl<S> DerefMut for SeriesMap<S> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.entries
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lookups_are_right_in_any_order_and_after_removals() {
        let mut map = SeriesMap::default();
        for key in [0_u8, 1, 2, 3, 0, 1, 3, 2, 2, 0] {
            assert_eq!(*map.find_or_insert(&[key], || key), key);
        }
        assert_eq!(map.len(), 4);

        map.retain_states(|state| *state != 1);
        let states = [1, 2, 0].map(|key| map.find(&[key]).copied());
        assert_eq!(states, [None, Some(2), Some(0)]);
    }
}
