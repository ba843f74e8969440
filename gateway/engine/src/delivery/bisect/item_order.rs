//! Who is in a request: its items in the order in which it is looked through when something in it was refused.
//!
//! Requests are merged of many clients', and mostly one of them is at fault. So a request is cut between
//! clients first, then between resources, series or streams, and only then between items. Where a backend needs
//! the samples of a series in their order, the items of each series stand together, so that two parts of a
//! request have no series in common and may go at once.

use std::{cmp::Reverse, collections::HashMap, ops::Range};

/// How much speaks for a cut between two items.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SplitBoundary {
    /// They have everything in common.
    Item,
    /// They are of two scopes.
    Part,
    /// They are of two resources, series or streams.
    Origin,
    /// They came in two requests.
    Record,
}

/// Items behind each other that have one origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    /// The same for the same resource, series or stream.
    pub(crate) identity: u64,
    pub(crate) items: u64,
    /// What speaks for a cut before it.
    pub(crate) joint: SplitBoundary,
}

/// The order in which the items of a request are looked through. A place is where an item stands in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ItemOrder {
    /// The item at each place.
    items: Vec<u32>,
    /// The run that each item is in.
    runs_of: Vec<u32>,
    runs: Vec<Placed>,
    /// Whether each series stands together.
    by_series: bool,
}

/// A run in its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Placed {
    identity: u64,
    joint: SplitBoundary,
    record: u32,
    /// The first run of the same identity.
    first: u32,
}

impl ItemOrder {
    /// The items of these records as they are.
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

    /// Puts the items in these places in order: those that are apart behind the others. Gives where they begin.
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

    /// Where to cut these places in two: between what has least in common, as near to the middle as may be. None
    /// if they cannot be cut between two that have no more than this in common.
    pub(crate) fn middle(&self, places: &Range<u64>, least: SplitBoundary) -> Option<u64> {
        let middle = places.start + (places.end - places.start) / 2;
        (places.start + 1..places.end)
            .map(|place| (self.joint(place), Reverse(place.abs_diff(middle)), place))
            .max_by_key(|(joint, distance, _)| (*joint, *distance))
            .filter(|(joint, ..)| *joint >= least)
            .map(|(.., place)| place)
    }

    /// The items in these places, in their own order.
    pub(crate) fn items(&self, places: &Range<u64>) -> Vec<u64> {
        let mut items: Vec<u64> = self.items[range(places)]
            .iter()
            .map(|item| u64::from(*item))
            .collect();
        items.sort_unstable();
        items
    }

    /// The last item of each series in these places, in their own order.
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

    /// The identity of each item in these places.
    pub(crate) fn origins(&self, places: &Range<u64>) -> impl Iterator<Item = u64> {
        let items = self.items[range(places)].iter();
        items.map(|item| self.run(*item).identity)
    }

    /// Whether two parts of the request end and begin with the same series, so that they must not go at once.
    pub(crate) fn share_series(&self, one: &Range<u64>, other: &Range<u64>) -> bool {
        let (first, second) = if one.start < other.start {
            (one, other)
        } else {
            (other, one)
        };
        let first_of = |place: u64| self.run(self.items[place as usize]).first;
        first_of(first.end - 1) == first_of(second.start)
    }

    /// Whether the items of each series stand together.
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
    fn faults_are_looked_for_by_client_then_origin_then_part_then_item() {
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
    fn a_series_stands_together_and_what_is_apart_behind_the_others() {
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
