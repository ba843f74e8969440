//! Spreads the keys that are too heavy for one member.
//!
//! A *spreadable* key stands for many items that each have a key of their own, as a target does for
//! its series. Spreading it is a pin to `*`.

use std::{cmp::Reverse, collections::BTreeMap};

use crate::{PINS_MAX, Pins, RingKey};

/// The owner of a spread key in the list of pins.
pub(crate) const SPREAD: &str = "*";

/// A key is spread above the mean load of a member divided by this.
const SPREAD_PART: u64 = 2;

/// It is joined again below the mean divided by this. The gap provides hysteresis.
const JOIN_PART: u64 = 4;

/// Maximum number of spread keys, which leaves some of the list to ordinary pins.
const SPREAD_MAX: usize = PINS_MAX * 3 / 4;

/// The most spreadable keys that a member reports.
pub const SPREADABLE_MAX: usize = 2 * PINS_MAX;

/// The bytes per second of spreadable keys.
pub type KeyCosts = BTreeMap<RingKey, u64>;

impl Pins {
    /// Whether the items of `key` are assigned by their own keys.
    pub fn is_spread(&self, key: RingKey) -> bool {
        self.owners.get(&key).is_some_and(|owner| owner == SPREAD)
    }

    /// The spread keys, in order.
    pub fn spread_keys(&self) -> impl Iterator<Item = RingKey> {
        let spread = self.iter().filter(|(_, owner)| *owner == SPREAD);
        spread.map(|(key, _)| key)
    }

    /// These pins with the keys spread that are too heavy for a member whose load is `mean`. Returns
    /// `None` if nothing changes.
    pub fn spreading(&self, costs: &KeyCosts, mean: u64) -> Option<Self> {
        let cost = |key: &RingKey| costs.get(key).copied().unwrap_or(0);
        // A key without traffic stays spread, because its sender may return with a backlog.
        let is_light = |key: &RingKey| (1..mean / JOIN_PART).contains(&cost(key));
        let is_heavy = |key: &RingKey| cost(key) > mean / SPREAD_PART && !self.is_spread(*key);
        let mut spread: Vec<_> = self.spread_keys().filter(|key| !is_light(key)).collect();
        spread.extend(costs.keys().copied().filter(is_heavy));

        // A spread key counts double, so that two similar keys do not take turns in a full list.
        let rank = |key: &RingKey| cost(key).saturating_mul(1 + u64::from(self.is_spread(*key)));
        spread.sort_by_key(|key| Reverse(rank(key)));
        spread.truncate(SPREAD_MAX);

        let is_pinned = |(key, owner): &(RingKey, &str)| *owner != SPREAD && !spread.contains(key);
        let pinned = self.iter().filter(is_pinned);
        let owners = spread.iter().map(|key| (*key, SPREAD)).chain(pinned);
        let owners = owners.take(PINS_MAX).map(|(key, it)| (key, it.to_owned()));
        let pins = Self {
            version: self.version + 1,
            owners: owners.collect(),
        };
        (mean > 0 && pins.owners != self.owners).then_some(pins)
    }
}

pub(crate) fn format_costs(costs: &KeyCosts) -> String {
    let words = costs.iter().map(|(key, cost)| format!("{key}:{cost}"));
    words.collect::<Vec<_>>().join(" ")
}

/// Adds one member's report. Invalid entries are ignored, because they may come from a newer version.
pub(crate) fn add_costs(sum: &mut KeyCosts, report: &str) {
    let parse = |word: &str| -> Option<(RingKey, u64)> {
        let (key, cost) = word.split_once(':')?;
        Some((key.parse().ok()?, cost.parse().ok()?))
    };
    for (key, cost) in report.split(' ').take(SPREADABLE_MAX).filter_map(parse) {
        let total = sum.entry(key).or_default();
        *total = total.saturating_add(cost);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Ring, ShardWorkload};

    fn key(number: u64) -> RingKey {
        RingKey::from_identity(&number.to_be_bytes())
    }

    fn costs(costs: &[u64]) -> KeyCosts {
        (0..).map(key).zip(costs.iter().copied()).collect()
    }

    #[test]
    fn key_is_spread_above_half_of_the_mean_and_joined_below_a_quarter() {
        assert_eq!(Pins::default().spreading(&costs(&[500]), 1000), None);
        let pins = Pins::default().spreading(&costs(&[501]), 1000).unwrap();
        assert!(pins.is_spread(key(0)) && pins > Pins::default());
        assert_eq!(pins.to_string().parse(), Ok(pins.clone()));

        assert_eq!(pins.spreading(&costs(&[250]), 1000), None);
        assert_eq!(pins.spreading(&costs(&[]), 1000), None);
        assert!(pins.spreading(&costs(&[249]), 1000).unwrap().is_empty());
    }

    #[test]
    fn heaviest_keys_are_spread_and_a_full_list_is_stable() {
        let mut all: Vec<u64> = (0..200).map(|number| 2000 - number).collect();
        let pins = Pins::default().spreading(&costs(&all), 1000).unwrap();
        assert!((0..SPREAD_MAX as u64).all(|number| pins.is_spread(key(number))));
        all.reverse();
        assert_eq!(pins.spreading(&costs(&all), 1000), None);
        all[199] = 5000;
        let pins = pins.spreading(&costs(&all), 1000).unwrap();
        assert!(pins.is_spread(key(199)) && pins.len() == SPREAD_MAX);
    }

    #[test]
    fn reports_of_members_add_up() {
        let mut sum = KeyCosts::new();
        add_costs(&mut sum, &format_costs(&costs(&[1, 2])));
        add_costs(&mut sum, &(format_costs(&costs(&[10])) + " rubbish"));
        assert_eq!(sum, costs(&[11, 2]));
    }

    /// The load of the busiest member relative to the mean, once no pin helps any more.
    fn balanced_peak(members: u64, costs: &KeyCosts) -> f64 {
        let mean = costs.values().sum::<u64>() / members;
        let mut reported: Vec<_> = costs.clone().into_iter().collect();
        reported.sort_by_key(|(_, cost)| Reverse(*cost));
        let reported: KeyCosts = reported.into_iter().take(SPREADABLE_MAX).collect();

        let mut ring = Ring::new((0..members).map(|number| format!("corten-{number}")));
        for _ in 0..100 {
            let mut work = vec![ShardWorkload::default(); members as usize];
            for (key, cost) in costs {
                if ring.pins().is_spread(*key) {
                    work.iter_mut().for_each(|it| it.rate += cost / members);
                } else {
                    work[ring.owner_index(*key).unwrap()].rate += cost;
                }
            }

            let by_name = ring.members().iter().map(|name| &**name).zip(&work);
            let moved = || Pins::improved(&ring, &by_name.collect(), &reported);
            match ring.pins().spreading(&reported, mean).or_else(moved) {
                Some(pins) => ring = ring.pinning(&pins),
                None => return work.iter().map(|it| it.rate).max().unwrap() as f64 / mean as f64,
            }
        }
        panic!("the pins do not settle");
    }

    #[test]
    fn no_member_exceeds_one_and_a_half_times_the_mean() {
        let skewed = |targets: u64| (1..=targets).map(|rank| 100_000_000 / (rank + 20));
        let with_share = |percent: u64| {
            let others: u64 = skewed(20_000).sum();
            let heavy = others * percent / (100 - percent);
            [heavy].into_iter().chain(skewed(20_000)).collect()
        };
        let fleets: [(&str, Vec<u64>); 4] = [
            ("skewed targets", skewed(20_000).collect()),
            ("equal targets", vec![1000; 20_000]),
            ("one target with 15%", with_share(15)),
            ("one key with 30%", with_share(30)),
        ];
        for (fleet, targets) in fleets {
            for members in [3, 9, 30, 100] {
                let peak = balanced_peak(members, &costs(&targets));
                assert!(peak <= 1.5, "{fleet} on {members} members: {peak:.2}");
            }
        }
    }
}
