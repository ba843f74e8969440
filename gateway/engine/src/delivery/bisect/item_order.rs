//! The order of a request's items, in which every part of the request is a range.

use std::{collections::HashMap, ops::Range};

/// Consecutive items of one resource, series or stream, which is called their origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ItemRun {
    /// A hash of the origin.
    pub(crate) identity: u64,
    pub(crate) items: u64,
}

/// A permutation of a request's items. An index is a position in the permutation; an item number is
/// a position in the request. The item numbers of a sub-request's range are ascending.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ItemOrder {
    /// The item number at each index.
    items: Vec<u64>,
    /// The identity of each item's origin, by item number.
    origins: Vec<u64>,
}

impl ItemOrder {
    /// The items of these runs in their original order.
    pub(crate) fn new(runs: impl IntoIterator<Item = ItemRun>) -> Self {
        let origins: Vec<u64> = runs
            .into_iter()
            .flat_map(|run| std::iter::repeat_n(run.identity, run.items as usize))
            .collect();
        Self {
            items: (0..origins.len() as u64).collect(),
            origins,
        }
    }

    /// Moves the items for which `is_match(item, origin)` holds to the end of a range, keeping the
    /// order on both sides. Returns the index of the first of them.
    pub(crate) fn arrange(
        &mut self,
        indexes: &Range<u64>,
        is_match: impl Fn(u64, u64) -> bool,
    ) -> u64 {
        let (matching, mut arranged): (Vec<u64>, Vec<u64>) = self
            .items(indexes)
            .iter()
            .partition(|item| is_match(**item, self.origin_of(**item)));
        let boundary = indexes.start + arranged.len() as u64;
        arranged.extend(matching);
        self.items[to_usize_range(indexes)].copy_from_slice(&arranged);
        boundary
    }

    /// Moves the items of each origin for which `is_separate` holds behind the others of a range, keeping
    /// the order within each group. Returns the indexes at which the later groups begin.
    pub(crate) fn group(
        &mut self,
        indexes: &Range<u64>,
        is_separate: impl Fn(u64) -> bool,
    ) -> Vec<u64> {
        let mut groups = HashMap::new();
        let mut keyed = Vec::new();
        for item in self.items(indexes) {
            let origin = self.origin_of(*item);
            let key = is_separate(origin).then(|| *groups.entry(origin).or_insert(*item));
            keyed.push((key, *item));
        }
        keyed.sort_unstable();

        for (slot, (_, item)) in self.items[to_usize_range(indexes)].iter_mut().zip(&keyed) {
            *slot = *item;
        }
        let neighbours = (indexes.start + 1..).zip(keyed.windows(2));
        neighbours
            .filter(|(_, pair)| pair[0].0 != pair[1].0)
            .map(|(index, _)| index)
            .collect()
    }

    /// The origin of the items in a range, if all have the same.
    pub(crate) fn only_origin(&self, indexes: &Range<u64>) -> Option<u64> {
        let mut origins = self.origins(indexes);
        origins
            .next()
            .filter(|first| origins.all(|origin| origin == *first))
    }

    /// Restores the original order within a range.
    pub(crate) fn sort(&mut self, indexes: &Range<u64>) {
        self.items[to_usize_range(indexes)].sort_unstable();
    }

    /// Whether `is_match(item, origin)` holds for any item in a range.
    pub(crate) fn contains(
        &self,
        indexes: &Range<u64>,
        is_match: impl Fn(u64, u64) -> bool,
    ) -> bool {
        let mut items = self.items(indexes).iter();
        items.any(|item| is_match(*item, self.origin_of(*item)))
    }

    /// The item numbers in a range.
    pub(crate) fn items(&self, indexes: &Range<u64>) -> &[u64] {
        &self.items[to_usize_range(indexes)]
    }

    /// The identity of the origin of the item with this number.
    pub(crate) fn origin_of(&self, item: u64) -> u64 {
        self.origins[item as usize]
    }

    /// The identity of the origin of each item in a range.
    pub(crate) fn origins(&self, indexes: &Range<u64>) -> impl Iterator<Item = u64> {
        self.items(indexes).iter().map(|item| self.origin_of(*item))
    }
}

fn to_usize_range(indexes: &Range<u64>) -> Range<usize> {
    indexes.start as usize..indexes.end as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grouping_gives_each_separate_origin_a_range_of_its_own() {
        let runs = [1, 2, 3, 4, 1, 2, 3].map(|identity| ItemRun { identity, items: 1 });
        let mut order = ItemOrder::new(runs);

        assert_eq!(order.group(&(0..7), |origin| origin % 2 == 1), [3, 5]);
        assert_eq!(order.items(&(0..7)), [1, 3, 5, 0, 4, 2, 6]);
        assert_eq!(
            [0..3, 3..5].map(|range| order.only_origin(&range)),
            [None, Some(1)]
        );
    }

    #[test]
    fn arranging_moves_matching_items_last_and_keeps_their_order() {
        // Two scrapes of three series.
        let runs = [1, 2, 3, 1, 2, 3].map(|identity| ItemRun { identity, items: 1 });
        let mut order = ItemOrder::new(runs);

        assert_eq!(order.arrange(&(0..6), |_, origin| origin == 2), 4);
        assert_eq!(order.items(&(0..6)), [0, 2, 3, 5, 1, 4]);
        assert_eq!(order.origins(&(4..6)).collect::<Vec<_>>(), [2, 2]);
        assert!(!order.contains(&(0..4), |_, origin| origin == 2));
    }
}
