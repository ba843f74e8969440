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
pub(crate) struct Run {
    /// A hash of the origin.
    pub(crate) identity: u64,
    pub(crate) items: u64,
    /// The boundary before the run.
    pub(crate) joint: SplitBoundary,
}

/// A permutation of a request's items. An index is a position in the permutation; an item number is
/// a position in the request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ItemOrder {
    /// The item number at each index.
    items: Vec<u32>,
    /// The run of each item.
    runs_of: Vec<u32>,
    runs: Vec<Placed>,
    /// Whether each series is contiguous.
    by_series: bool,
}

/// A run and its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Placed {
    identity: u64,
    joint: SplitBoundary,
    record: u32,
    /// The first run with the same identity.
    first: u32,
}

impl ItemOrder {
    /// The items of these records in their original order.
    pub(crate) fn new(records: impl IntoIterator<Item = Vec<Run>>, by_series: bool) -> Self {
        let (mut runs, mut runs_of) = (Vec::new(), Vec::new());
        let mut firsts = HashMap::new();
        for (record, found) in records.into_iter().enumerate() {
            for run in found {
                let number = runs.len() as u32;
                let first = *firsts.entry(run.identity).or_insert(number);
                runs.push(Placed {
                    identity: run.identity,
                    joint: run.joint,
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
    pub(crate) fn arrange(&mut self, places: &Range<u64>, apart: impl Fn(u64, u64) -> bool) -> u64 {
        let is_apart = |item: u32| apart(u64::from(item), self.run(item).identity);
        let mut keyed: Vec<(bool, u32, u32)> = self.items[range(places)]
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
        for (place, (.., item)) in self.items[range(places)].iter_mut().zip(keyed) {
            *place = item;
        }
        places.start + begins
    }

    /// The index at which to split a range: the greatest boundary, and among equals the one nearest
    /// to the middle. Returns `None` if there is no boundary of at least `least`.
    pub(crate) fn middle(&self, places: &Range<u64>, least: SplitBoundary) -> Option<u64> {
        let middle = places.start + (places.end - places.start) / 2;
        (places.start + 1..places.end)
            .map(|place| (self.joint(place), Reverse(place.abs_diff(middle)), place))
            .max_by_key(|(joint, distance, _)| (*joint, *distance))
            .filter(|(joint, ..)| *joint >= least)
            .map(|(.., place)| place)
    }

    /// The item numbers in a range, ascending.
    pub(crate) fn items(&self, places: &Range<u64>) -> Vec<u64> {
        let mut items: Vec<u64> = self.items[range(places)]
            .iter()
            .map(|item| u64::from(*item))
            .collect();
        items.sort_unstable();
        items
    }

    /// The number of the last item of each series in a range, ascending.
    pub(crate) fn newest(&self, places: &Range<u64>) -> Vec<u64> {
        let is_last =
            |place: &u64| *place + 1 == places.end || self.joint(*place + 1) > SplitBoundary::Item;
        let newest = places.clone().filter(is_last);
        let mut items: Vec<u64> = newest
            .map(|place| u64::from(self.items[place as usize]))
            .collect();
        items.sort_unstable();
        items
    }

    /// The indexes in this range whose sample is not the newest of its series.
    pub(crate) fn older(&self, range: Range<u64>) -> impl Iterator<Item = u64> {
        let followed = range.start..range.end.saturating_sub(1);
        followed.filter(|index| self.joint(index + 1) == SplitBoundary::Item)
    }

    /// The identity of the resource, series or stream of the item with this number.
    pub(crate) fn origin_of(&self, item: u64) -> u64 {
        self.run(item as u32).identity
    }

    /// The identity of each item in a range.
    pub(crate) fn origins(&self, places: &Range<u64>) -> impl Iterator<Item = u64> {
        let items = self.items[range(places)].iter();
        items.map(|item| self.run(*item).identity)
    }

    /// Whether the earlier of two ranges ends with the series that the later one starts with.
    pub(crate) fn share_series(&self, one: &Range<u64>, other: &Range<u64>) -> bool {
        let (first, second) = if one.start < other.start {
            (one, other)
        } else {
            (other, one)
        };
        let first_of = |place: u64| self.run(self.items[place as usize]).first;
        first_of(first.end - 1) == first_of(second.start)
    }

    /// Whether each series is contiguous.
    pub(crate) fn is_by_series(&self) -> bool {
        self.by_series
    }

    fn joint(&self, place: u64) -> SplitBoundary {
        let [before, item] = [place - 1, place].map(|place| self.items[place as usize]);
        let (one, other) = (self.run(before), self.run(item));
        if self.by_series {
            let record = |run: &Placed| self.runs[run.first as usize].record;
            return match one.first == other.first {
                true => SplitBoundary::Item,
                false if record(one) == record(other) => SplitBoundary::Origin,
                false => SplitBoundary::Record,
            };
        }
        let [one_run, other_run] = [before, item].map(|item| self.runs_of[item as usize]);
        match () {
            () if one.record != other.record => SplitBoundary::Record,
            () if one_run == other_run => SplitBoundary::Item,
            () if one_run + 1 == other_run => other.joint,
            () => SplitBoundary::Origin,
        }
    }

    fn run(&self, item: u32) -> &Placed {
        &self.runs[self.runs_of[item as usize] as usize]
    }
}

fn range(places: &Range<u64>) -> Range<usize> {
    places.start as usize..places.end as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(identity: u64, items: u64, joint: SplitBoundary) -> Run {
        Run {
            identity,
            items,
            joint,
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
                let runs = runs.iter().map(|(items, joint)| {
                    identity += 1;
                    run(identity, *items, *joint)
                });
                runs.collect()
            });
            let layout = ItemOrder::new(records.collect::<Vec<_>>(), false);
            let places = 0..layout.items.len() as u64;
            assert_eq!(layout.middle(&places, SplitBoundary::Item), expected);
        }
    }

    #[test]
    fn arranging_groups_series_and_moves_selected_items_last() {
        // Two scrapes of three series.
        let scrape = || {
            (1..=3)
                .map(|series| run(series, 1, SplitBoundary::Origin))
                .collect()
        };
        let mut layout = ItemOrder::new([scrape(), scrape()], true);
        let all = 0..6;
        let begins = layout.arrange(&all, |_, identity| identity == 2);
        assert_eq!(begins, 4);
        assert_eq!(layout.items, [0, 3, 2, 5, 1, 4]);
        assert_eq!(layout.items(&(1..3)), [2, 3]);
        assert_eq!(layout.newest(&all), [3, 4, 5]);
        assert_eq!(layout.middle(&(0..4), SplitBoundary::Origin), Some(2));
        assert_eq!(layout.middle(&(0..2), SplitBoundary::Origin), None);
        assert_eq!(layout.middle(&(0..2), SplitBoundary::Item), Some(1));
        assert!(layout.share_series(&(0..1), &(1..4)));
        assert!(!layout.share_series(&(0..2), &(2..4)));
        assert_eq!(layout.origins(&(4..6)).collect::<Vec<_>>(), [2, 2]);
    }
}
