//! Sorting for code that is not on a hot path.
//!
//! The compiler generates up to 10 KiB of code for each call of `sort_by`, and for each `collect`
//! into a B-tree, which also sorts. The methods here share one copy of the standard library's
//! sort. They are slower by a constant factor, so hot paths call the standard methods.

use std::{cmp::Ordering, mem};

/// Stable sorts that call their comparison through a pointer.
pub trait ColdSort<T> {
    /// Like [`slice::sort_by`].
    fn cold_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Like [`slice::sort_by_key`].
    fn cold_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.cold_sort_by(|left, right| key(left).cmp(&key(right)));
    }

    /// Like [`slice::sort_by_cached_key`].
    fn cold_sort_by_cached_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K);

    /// Like [`slice::sort`].
    fn cold_sort(&mut self)
    where
        T: Ord,
    {
        self.cold_sort_by(T::cmp);
    }
}

impl<T> ColdSort<T> for [T] {
    fn cold_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let sources = sort_indices(self.len(), &mut |left, right| {
            compare(&self[left], &self[right])
        });
        apply_permutation(self, sources);
    }

    fn cold_sort_by_cached_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K) {
        let keys: Vec<K> = self.iter().map(key).collect();
        let sources = sort_indices(keys.len(), &mut |left, right| keys[left].cmp(&keys[right]));
        apply_permutation(self, sources);
    }
}

/// Returns the indices in sorted order, or no indices if they are already in order.
#[inline(never)]
fn sort_indices(length: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    if (1..length).all(|index| compare(index, index - 1).is_ge()) {
        return Vec::new();
    }

    let mut indices: Vec<_> = (0..length).collect();
    indices.sort_by(|left, right| compare(*left, *right));
    indices
}

/// Moves the item at `sources[index]` to `index`, one cycle of the permutation at a time.
fn apply_permutation<T>(items: &mut [T], mut sources: Vec<usize>) {
    for start in 0..sources.len() {
        let mut index = start;
        loop {
            let source = mem::replace(&mut sources[index], index);
            if source == start {
                break;
            }
            items.swap(index, source);
            index = source;
        }
    }
}

/// Builds a `BTreeMap` or a `BTreeSet` by insertion.
pub trait CollectBTree: Iterator + Sized {
    /// Like [`Iterator::collect`]. Of entries with equal keys, it keeps the first key and the last
    /// value.
    fn collect_btree<B: Default + Extend<Self::Item> + FromIterator<Self::Item>>(self) -> B {
        let mut tree = B::default();
        tree.extend(self);
        tree
    }
}

impl<I: Iterator> CollectBTree for I {}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        #[test]
        fn sorts_match_the_standard_stable_sort(pairs in vec((0..8_u8, any::<u8>()), 0..100)) {
            let mut expected = pairs.clone();
            expected.sort_by_key(|pair| pair.0);

            for input in [&pairs, &expected] {
                let mut sorted = input.clone();
                sorted.cold_sort_by_key(|pair| pair.0);
                prop_assert_eq!(&sorted, &expected);

                let mut sorted = input.clone();
                sorted.cold_sort_by_cached_key(|pair| pair.0);
                prop_assert_eq!(&sorted, &expected);
            }

            let mut sorted = pairs;
            sorted.cold_sort();
            expected.sort_unstable();
            prop_assert_eq!(sorted, expected);
        }

        #[test]
        fn collect_btree_keeps_the_last_value_of_a_key(pairs in vec((0..8_u8, any::<u8>()), 0..100)) {
            let tree: BTreeMap<_, _> = pairs.iter().copied().collect_btree();
            prop_assert_eq!(tree, BTreeMap::from_iter(pairs));
        }
    }
}
