//! Bounded loads: what is too much for one member is pinned to another.
//!
//! ```text
//! each member: Work, with its heaviest keys -> gossip -> the first member: Pins -> gossip -> every Ring
//! ```
//!
//! The ring gives each member as many keys, whatever these cost. Where that is uneven, one member pins
//! some of the heavy keys to others, and tells everybody. An owner follows from the members and the pins
//! alone: members that know different keys, or do not know yet what one costs, still agree on all of them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    str::FromStr,
};

use crate::{Ring, RingKey};

/// Keys that a member tells the cost of: those that are worth a move, in a value that is still gossiped in
/// one piece. When some of them have moved, others show.
pub const HEAVY_MAX: usize = 8;

/// The part of a member's work that makes a key heavy: a fiftieth. To move what is lighter changes little.
pub const HEAVY_PART: u64 = 50;

/// Keys that may be pinned: all of them go into one datagram.
pub const PINS_MAX: usize = 64;

/// Keys that are pinned at once, each of which is handed over.
const PINNED_AT_ONCE: usize = 16;

/// How much of the mean a member may do before anything is moved, in percent, as in consistent hashing with
/// bounded loads (Mirrokni, Thorup and Zadimoghaddam, 2017).
const UNEVEN_PERCENT: u64 = 125;

/// How much of the mean the busiest may do when it is over. Less than it takes to begin, so that small
/// changes begin nothing.
const EVEN_PERCENT: u64 = 110;

/// How much of the mean a move has to save, in percent, to be worth a hand-over.
const WORTH_PERCENT: u64 = 5;

/// What a member does of what is shared out, as it measures it itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Work {
    /// Bytes a second.
    pub rate: u64,
    /// Keys that are much of it, and their bytes a second. What comes in on several members is counted
    /// where it comes in, so that the cost of a key is the sum of what all say.
    pub heavy: Vec<(RingKey, u64)>,
}

/// Keys that belong to other members than the ring says.
///
/// Several members may tell different ones for a moment; the greatest count.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pins {
    /// How often they were changed.
    version: u64,
    owners: BTreeMap<RingKey, String>,
}

// === impl Pins ===

impl Pins {
    /// Nothing is pinned.
    pub(crate) const NONE: Self = Self {
        version: 0,
        owners: BTreeMap::new(),
    };

    /// The members to which keys are pinned.
    pub fn iter(&self) -> impl Iterator<Item = (RingKey, &str)> {
        self.owners.iter().map(|(key, owner)| (*key, &**owner))
    }

    /// How many keys are pinned.
    pub fn len(&self) -> usize {
        self.owners.len()
    }

    /// Whether none is.
    pub fn is_empty(&self) -> bool {
        self.owners.is_empty()
    }

    /// Better pins than those of `ring`, where its members do as much as `work` says, by their names. None
    /// if no member does much more than the others, or nothing can be done about it.
    pub fn improved(ring: &Ring, work: &BTreeMap<&str, &Work>) -> Option<Self> {
        let mut table = LoadTable::new(ring, work)?;
        let mut owners = ring.pins().owners.clone();
        let mut is_better = false;
        for _ in 0..PINNED_AT_ONCE {
            let Some((key, to)) = table.shift() else {
                break;
            };
            match ring.home(key) == Some(to) {
                true => drop(owners.remove(&key)),
                false => drop(owners.insert(key, ring.members()[to].clone())),
            }
            is_better = true;
        }
        if owners.len() > PINS_MAX {
            // What is not heavy any more goes home.
            owners.retain(|key, _| table.costs.contains_key(key));
        }
        let pins = Self {
            version: ring.pins().version + 1,
            owners,
        };
        (is_better && pins.len() <= PINS_MAX).then_some(pins)
    }
}

/// What members do, and what can be taken from them.
struct LoadTable {
    /// Bytes a second of each member of the ring.
    loads: Vec<u64>,
    mean: u64,
    /// Keys with their cost and the place of their owner.
    costs: BTreeMap<RingKey, (u64, usize)>,
}

impl LoadTable {
    /// None if the members do about the same.
    fn new(ring: &Ring, work: &BTreeMap<&str, &Work>) -> Option<Self> {
        let of = ring.members().iter().map(|name| work.get(&**name).copied());
        let loads: Vec<u64> = of.map(|work| work.map_or(0, |work| work.rate)).collect();
        let count = u64::try_from(loads.len()).ok().filter(|count| *count > 1)?;
        // Members say what they like: nothing here may overflow.
        let mean = loads
            .iter()
            .fold(0, |sum: u64, load| sum.saturating_add(*load))
            / count;
        if !loads
            .iter()
            .any(|load| exceeds(*load, mean, UNEVEN_PERCENT))
        {
            return None;
        }
        let mut costs = BTreeMap::new();
        for (key, cost) in work.values().flat_map(|work| &work.heavy) {
            if let Some(owner) = ring.owner_index(*key) {
                let (known, _) = costs.entry(*key).or_insert((0_u64, owner));
                *known = known.saturating_add(*cost);
            }
        }
        Some(Self { loads, mean, costs })
    }

    /// Moves the key from one of the busiest members to the idlest that evens them out most; none if
    /// that is not worth it.
    fn shift(&mut self) -> Option<(RingKey, usize)> {
        let idlest = (0..self.loads.len()).min_by_key(|member| self.loads[*member])?;
        let busy = |member: &usize| exceeds(self.loads[*member], self.mean, EVEN_PERCENT);
        let mut busiest: Vec<usize> = (0..self.loads.len()).filter(busy).collect();
        busiest.sort_by_key(|member| std::cmp::Reverse(self.loads[*member]));
        let best = busiest.into_iter().find_map(|from| {
            let load = self.loads[from];
            let moves = self.costs.iter().filter(|(_, (_, owner))| *owner == from);
            let after = |cost: u64| {
                let more = self.loads[idlest].saturating_add(cost);
                load.saturating_sub(cost).max(more)
            };
            let best = moves.min_by_key(|(_, (cost, _))| after(*cost));
            let (key, (cost, _)) = best?;
            let saved = load.saturating_sub(after(*cost));
            let is_worth_it = exceeds(saved, self.mean, WORTH_PERCENT);
            is_worth_it.then_some((*key, *cost, from))
        });
        let (key, cost, from) = best?;
        self.loads[from] = self.loads[from].saturating_sub(cost);
        self.loads[idlest] = self.loads[idlest].saturating_add(cost);
        self.costs.insert(key, (cost, idlest));
        Some((key, idlest))
    }
}

/// Whether a load is more than so much of the mean.
fn exceeds(load: u64, mean: u64, percent: u64) -> bool {
    u128::from(load) * 100 > u128::from(mean) * u128::from(percent)
}

// === In the gossip ===

impl fmt::Display for Work {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", rounded(self.rate))?;
        for (key, rate) in &self.heavy {
            write!(formatter, " {key}:{}", rounded(*rate))?;
        }
        Ok(())
    }
}

/// The number with its first five bits: what hardly changes is no news, and is not gossiped again.
fn rounded(number: u64) -> u64 {
    let rest = (u64::BITS - number.leading_zeros()).saturating_sub(5);
    number >> rest << rest
}

impl FromStr for Work {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let mut words = text.split(' ');
        let rate = words.next().unwrap_or_default();
        let heavy = words.take(HEAVY_MAX).map(|word| {
            let (key, rate) = word.split_once(':').ok_or(())?;
            Ok((key.parse()?, rate.parse().map_err(drop)?))
        });
        Ok(Self {
            rate: rate.parse().map_err(drop)?,
            heavy: heavy.collect::<Result<_, ()>>()?,
        })
    }
}

/// A line with the version, and one for each member: its keys and its name.
impl fmt::Display for Pins {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.version)?;
        let names: BTreeSet<&String> = self.owners.values().collect();
        for name in names {
            formatter.write_str("\n")?;
            for (key, _) in self.owners.iter().filter(|(_, owner)| *owner == name) {
                write!(formatter, "{key},")?;
            }
            write!(formatter, " {name}")?;
        }
        Ok(())
    }
}

impl FromStr for Pins {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let mut lines = text.split('\n');
        let version = lines.next().unwrap_or_default();
        let mut owners = BTreeMap::new();
        for line in lines {
            let (keys, name) = line.split_once(", ").ok_or(())?;
            for key in keys.split(',') {
                owners.insert(key.parse()?, name.to_owned());
            }
        }
        if owners.len() > PINS_MAX {
            return Err(());
        }
        Ok(Self {
            version: version.parse().map_err(drop)?,
            owners,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn names(count: usize) -> Vec<String> {
        (0..count).map(|number| format!("node {number}")).collect()
    }

    fn key(number: u64) -> RingKey {
        RingKey::of(&number.to_be_bytes())
    }

    /// What members say who have to do with these keys, each of which costs so much.
    fn measured(ring: &Ring, costs: &[u64]) -> Vec<Work> {
        let mut work = vec![Work::default(); ring.members().len()];
        for (number, cost) in (0..).zip(costs) {
            let owner = &mut work[ring.owner_index(key(number)).unwrap()];
            owner.rate += cost;
            owner.heavy.push((key(number), *cost));
        }
        for work in &mut work {
            let rate = work.rate;
            work.heavy.retain(|(_, cost)| cost * HEAVY_PART >= rate);
            work.heavy.sort_by_key(|(_, cost)| std::cmp::Reverse(*cost));
            work.heavy.truncate(HEAVY_MAX);
        }
        work
    }

    /// What the busiest does, as a part of the mean.
    fn busiest(work: &[Work]) -> f64 {
        let rates = work.iter().map(|work| work.rate as f64);
        let mean = rates.clone().sum::<f64>() / work.len() as f64;
        rates.fold(0.0, f64::max) / mean
    }

    /// Pins until nothing gets better; how often, and how many pins there are.
    fn settle(members: usize, costs: &[u64]) -> (f64, f64, usize) {
        let mut ring = Ring::new(names(members));
        let before = busiest(&measured(&ring, costs));
        for _ in 0..100 {
            let work = measured(&ring, costs);
            let by_name = ring.members().iter().map(|name| &**name).zip(&work);
            let Some(pins) = Pins::improved(&ring, &by_name.collect()) else {
                return (before, busiest(&work), ring.pins().len());
            };
            assert!(pins > *ring.pins());
            ring = Ring::new(names(members)).pinning(&pins);
        }
        panic!("keys are moved again and again");
    }

    /// One target in fifty has a hundred times the series of the others, which some rings give out badly.
    #[test]
    fn heavy_keys_are_evened_out_and_then_stay() {
        for seed in 0..40_u64 {
            let mut costs = vec![500; 2000];
            for heavy in 0..40 {
                costs[((seed * 77 + heavy * 31) % 2000) as usize] = 50_000;
            }
            let (before, after, pins) = settle(5, &costs);
            assert!(after < 1.251, "{before} {after}");
            assert!(pins <= 16, "{pins} pins for {before}");
            assert_eq!(pins == 0, before == after, "{before} {after}");
        }
    }

    #[test]
    fn nothing_is_pinned_where_it_does_not_help() {
        // One key is nearly everything, and its owner has it wherever it is.
        assert_eq!(settle(3, &[1_000_000, 10, 10, 10]).2, 0);
        assert_eq!(settle(1, &[1_000_000, 10, 10, 10]).2, 0);
        assert_eq!(settle(3, &[]).2, 0);
        // Many light ones are even anyway.
        assert_eq!(settle(3, &[7; 5000]).2, 0);
    }

    #[test]
    fn what_members_make_up_does_no_harm() {
        let ring = Ring::new(names(3));
        let much = Work {
            rate: u64::MAX,
            heavy: vec![(key(1), u64::MAX), (key(2), u64::MAX / 2)],
        };
        let idle = Work::default();
        for work in [[&much, &much, &much], [&much, &idle, &much]] {
            let by_name = ring.members().iter().map(|name| &**name).zip(work);
            // That it ends is all that is asked for.
            let _ = Pins::improved(&ring, &by_name.collect());
        }
    }

    #[test]
    fn a_key_that_is_pinned_home_is_pinned_no_more() {
        let ring = Ring::new(names(2));
        let home = ring.home(key(1)).unwrap();
        let away = Pins {
            version: 4,
            owners: BTreeMap::from([(key(1), names(2)[1 - home].clone())]),
        };
        let ring = ring.pinning(&away);
        assert_eq!(ring.owner_index(key(1)), Some(1 - home));
        let mut work = [Work::default(), Work::default()];
        work[1 - home] = Work {
            rate: 100,
            heavy: vec![(key(1), 40)],
        };
        let by_name = ring.members().iter().map(|name| &**name).zip(&work);
        let pins = Pins::improved(&ring, &by_name.collect()).unwrap();
        assert!(pins.is_empty() && pins > away);
    }

    #[test]
    fn what_is_not_understood_is_refused() {
        for text in ["", "x", "1 2", "1 2:x", "1 0000000000000001:-1"] {
            assert_eq!(text.parse::<Work>(), Err(()), "{text}");
        }
        for text in ["", "x", "1\n", "1\nabc", "1\nxyz, a", "1\n a"] {
            assert_eq!(text.parse::<Pins>(), Err(()), "{text}");
        }
    }

    proptest! {
        #[test]
        fn what_is_said_is_read(
            rate in any::<u64>(),
            heavy in prop::collection::vec((any::<u64>(), any::<u64>()), 0..HEAVY_MAX),
            owners in prop::collection::btree_map(any::<u64>(), "[a-z ,:.-]{1,9}", 0..PINS_MAX),
        ) {
            let key = RingKey::from_hash;
            let heavy = heavy.into_iter().map(|(hash, rate)| (key(hash), rounded(rate)));
            let work = Work { rate: rounded(rate), heavy: heavy.collect() };
            prop_assert_eq!(work.to_string().parse(), Ok(work));
            prop_assert!(rounded(rate) <= rate && rate - rounded(rate) <= rate / 16);
            let owners = owners.into_iter().map(|(hash, name)| (key(hash), name)).collect();
            let pins = Pins { version: rate, owners };
            prop_assert_eq!(pins.to_string().parse(), Ok(pins));
        }
    }
}
