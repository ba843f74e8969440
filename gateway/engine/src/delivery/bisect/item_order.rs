//! The order in which the items of a rejected request are bisected.
//!
//! A request is merged from several client requests, and usually only one of them is at fault. So
//! it is split between records first, then between resources, series or streams, and only then
//! between items. If the backend needs the samples of a series in order, each series is made
//! contiguous, so that two parts share no series and can be sent concurrently.

use std::{cmp::Reverse, collections::HashMap, ops::Range};

/// What separates two neighbouring items. A greater boundary is a better place to split.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SplitBoundary {
    /// Nothing.
    Item,
    /// They are in different scopes.
    Part,
    /// They are in different resources, series or streams.
    Origin,
    /// They are in different records.
    Record,
}

/// Consecutive items of one resource, series or stream, which is called their origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ItemRun {
    /// A hash of the origin.
    pub(crate) identity: u64,
    pub(crate) items: u64,
    /// The boundary before the run.
    pub(crate) boundary: SplitBoundary,
}

/// A permutation of a request's items. An index is a position in the permutation; an item number is
/// a position in the request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ItemOrder {
    /// The item number at each index.
    items: Vec<u32>,
    /// The run of each item.
    runs_of: Vec<u32>,
    runs: Vec<LocatedRun>,
    /// Whether each series is contiguous.
    by_series: bool,
}

/// A run and its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LocatedRun {
    identity: u64,
    boundary: SplitBoundary,
    record: u32,
    /// The first run with the same identity.
    first: u32,
}

impl ItemOrder {
    /// The items of these records in their original order.
    pub(crate) fn new(records: impl IntoIterator<Item = Vec<ItemRun>>, by_series: bool) -> Self {
        let mut runs = Vec::new();
        let mut runs_of = Vec::new();
        let mut firsts = HashMap::new();
        for (record, found) in records.into_iter().enumerate() {
            for run in found {
                let number = runs.len() as u32;
                let first = *firsts.entry(run.identity).or_insert(number);
                runs.push(LocatedRun {
                    identity: run.identity,
                    boundary: run.boundary,
                    record: record as u32,
                    first,
                });
                runs_of.extend((0..run.items).map(|_| number));
            }
        }
        Self {
            items: (0..runs_of.len() as u32).collect(),
            runs_of,
            runs,
            by_series,
        }
    }

    /// Sorts a range, moving the items for which `apart(item, identity)` holds to its end. Returns
    /// the index of the first of those.
    pub(crate) fn arrange(
        &mut self,
        indexes: &Range<u64>,
        apart: impl Fn(u64, u64) -> bool,
    ) -> u64 {
        let is_apart = |item: u32| apart(u64::from(item), self.run(item).identity);
        let mut keyed: Vec<(bool, u32, u32)> = self.items[to_usize_range(indexes)]
            .iter()
            .map(|item| {
                let series = if self.by_series {
                    self.run(*item).first
                } else {
                    0
                };
                (is_apart(*item), series, *item)
            })
            .collect();
        keyed.sort_unstable();
        let begins = keyed.partition_point(|(is_apart, ..)| !is_apart) as u64;
        for (index, (.., item)) in self.items[to_usize_range(indexes)].iter_mut().zip(keyed) {
            *index = item;
        }
        indexes.start + begins
    }

    /// Whether `is_match(item, identity)` holds for any item in a range.
    pub(crate) fn contains(
        &self,
        indexes: &Range<u64>,
        is_match: impl Fn(u64, u64) -> bool,
    ) -> bool {
        let mut items = self.items[to_usize_range(indexes)].iter();
        items.any(|item| is_match(u64::from(*item), self.run(*item).identity))
    }

    /// The index at which to split a range: the greatest boundary, and among equals the one nearest
    /// to the middle. Returns `None` if there is no boundary of at least `least`.
    pub(crate) fn middle(&self, indexes: &Range<u64>, least: SplitBoundary) -> Option<u64> {
        let middle = indexes.start + (indexes.end - indexes.start) / 2;
        (indexes.start + 1..indexes.end)
            .map(|index| (self.boundary(index), Reverse(index.abs_diff(middle)), index))
            .max_by_key(|(boundary, distance, _)| (*boundary, *distance))
            .filter(|(boundary, ..)| *boundary >= least)
            .map(|(.., index)| index)
    }

    /// The item numbers in a range, ascending.
    pub(crate) fn items(&self, indexes: &Range<u64>) -> Vec<u64> {
        let mut items: Vec<u64> = self.items[to_usize_range(indexes)]
            .iter()
            .map(|item| u64::from(*item))
            .collect();
        items.sort_unstable();
        items
    }

    /// The number of the last item of each series in a range, ascending.
    pub(crate) fn newest(&self, indexes: &Range<u64>) -> Vec<u64> {
        let is_last = |index: &u64| {
            *index + 1 == indexes.end || self.boundary(*index + 1) > SplitBoundary::Item
        };
        let newest = indexes.clone().filter(is_last);
        let mut items: Vec<u64> = newest
            .map(|index| u64::from(self.items[index as usize]))
            .collect();
        items.sort_unstable();
        items
    }

    /// The indexes in this range whose sample is not the newest of its series.
    pub(crate) fn older(&self, range: Range<u64>) -> impl Iterator<Item = u64> {
        let followed = range.start..range.end.saturating_sub(1);
        followed.filter(|index| self.boundary(index + 1) == SplitBoundary::Item)
    }

    /// The identity of the resource, series or stream of the item with this number.
    pub(crate) fn origin_of(&self, item: u64) -> u64 {
        self.run(item as u32).identity
    }

    /// The identity of each item in a range.
    pub(crate) fn origins(&self, indexes: &Range<u64>) -> impl Iterator<Item = u64> {
        let items = self.items[to_usize_range(indexes)].iter();
        items.map(|item| self.run(*item).identity)
    }

    /// Whether the earlier of two ranges ends with the series that the later one starts with.
    pub(crate) fn share_series(&self, one: &Range<u64>, other: &Range<u64>) -> bool {
        let (first, second) = if one.start < other.start {
            (one, other)
        } else {
            (other, one)
        };
        let first_of = |index: u64| self.run(self.items[index as usize]).first;
        first_of(first.end - 1) == first_of(second.start)
    }

    /// Whether each series is contiguous.
    pub(crate) fn is_by_series(&self) -> bool {
        self.by_series
    }

    fn boundary(&self, index: u64) -> SplitBoundary {
        let [before, item] = [index - 1, index].map(|index| self.items[index as usize]);
        let one = self.run(before);
        let other = self.run(item);
        if self.by_series {
            let record = |run: &LocatedRun| self.runs[run.first as usize].record;
            return if one.first == other.first {
                SplitBoundary::Item
            } else if record(one) == record(other) {
                SplitBoundary::Origin
            } else {
                SplitBoundary::Record
            };
        }
        let [one_run, other_run] = [before, item].map(|item| self.runs_of[item as usize]);
        match () {
            () if one.record != other.record => SplitBoundary::Record,
            () if one_run == other_run => SplitBoundary::Item,
            () if one_run + 1 == other_run => other.boundary,
            () => SplitBoundary::Origin,
        }
    }

    fn run(&self, item: u32) -> &LocatedRun {
        &self.runs[self.runs_of[item as usize] as usize]
    }
}

fn to_usize_range(indexes: &Range<u64>) -> Range<usize> {
    indexes.start as usize..indexes.end as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item_run(identity: u64, items: u64, boundary: SplitBoundary) -> ItemRun {
        ItemRun {
            identity,
            items,
            boundary,
        }
    }

    #[test]
    fn splits_by_record_then_origin_then_scope_then_item() {
        use SplitBoundary::{Origin, Part};
        for (records, expected) in [
            (
                &[&[(8, Origin)][..], &[(1, Origin)], &[(1, Origin)]][..],
                Some(8),
            ),
            (&[&[(8, Origin), (1, Origin), (1, Origin)]], Some(8)),
            (&[&[(5, Origin), (1, Part), (2, Part)]], Some(5)),
            (&[&[(7, Origin)]], Some(3)),
            (&[&[(0, Origin), (4, Origin), (0, Origin)]], Some(2)),
            (&[&[(1, Origin)]], None),
        ] {
            let mut identity = 0;
            let records = records.iter().map(|runs| {
                let runs = runs.iter().map(|(items, boundary)| {
                    identity += 1;
                    item_run(identity, *items, *boundary)
                });
                runs.collect()
            });
            let item_order = ItemOrder::new(records.collect::<Vec<_>>(), false);
            let indexes = 0..item_order.items.len() as u64;
            assert_eq!(item_order.middle(&indexes, SplitBoundary::Item), expected);
        }
    }

    #[test]
    fn arranging_groups_series_and_moves_selected_items_last() {
        // Two scrapes of three series.
        let scrape = || {
            (1..=3)
                .map(|series| item_run(series, 1, SplitBoundary::Origin))
                .collect()
        };
        let mut item_order = ItemOrder::new([scrape(), scrape()], true);
        let all = 0..6;
        let begins = item_order.arrange(&all, |_, identity| identity == 2);
        assert_eq!(begins, 4);
        assert_eq!(item_order.items, [0, 3, 2, 5, 1, 4]);
        assert_eq!(item_order.items(&(1..3)), [2, 3]);
        assert_eq!(item_order.newest(&all), [3, 4, 5]);
        assert_eq!(item_order.middle(&(0..4), SplitBoundary::Origin), Some(2));
        assert_eq!(item_order.middle(&(0..2), SplitBoundary::Origin), None);
        assert_eq!(item_order.middle(&(0..2), SplitBoundary::Item), Some(1));
        assert!(item_order.share_series(&(0..1), &(1..4)));
        assert!(!item_order.share_series(&(0..2), &(2..4)));
        assert_eq!(item_order.origins(&(4..6)).collect::<Vec<_>>(), [2, 2]);
    }
}
