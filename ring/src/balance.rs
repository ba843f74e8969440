//! Bounded loads: pins heavy keys from overloaded members to idle ones.
//!
//! The ring gives each member about the same number of keys, regardless of their cost. If the load
//! is uneven, one member pins some heavy keys to other members and gossips the list. Ownership
//! depends only on the members and the pins, so nodes agree on it even if they know different keys
//! or costs. A key leaves its zone only if the whole zone is overloaded, and returns once it fits.
//!
//! ```text
//! Work of each member -> gossip -> Pins from the first member -> gossip -> every Ring
//! ```

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    str::FromStr,
};

use crate::{KeyCosts, Ring, RingKey, ZoneId, spread::SPREAD};

/// Number of heavy keys that a member reports, which keeps the gossiped value small. Once some have
/// moved, the next ones are reported.
pub const HEAVY_MAX: usize = 8;

/// A key is heavy above one part in this many of its member's load. Moving lighter keys has little
/// effect.
pub const HEAVY_PART: u64 = 50;

/// Maximum number of pinned keys, which keeps the gossiped list small.
pub const PINS_MAX: usize = 64;

/// Maximum number of keys moved per round. Each move causes a handoff.
const PINNED_AT_ONCE: usize = 16;

/// Load, as a percentage of the mean, above which balancing starts, as in consistent hashing with
/// bounded loads (Mirrokni, Thorup and Zadimoghaddam, 2017).
const UNEVEN_PERCENT: u64 = 125;

/// Load, as a percentage of the mean, at which balancing stops. The gap to the start threshold
/// provides hysteresis.
const EVEN_PERCENT: u64 = 110;

/// Minimum gain, as a percentage of the mean load, that justifies a handoff.
const WORTH_PERCENT: u64 = 5;

/// The throughput of a member's shard, as measured by that member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardWorkload {
    /// Bytes per second.
    pub rate: u64,
    /// The heaviest keys and their bytes per second. Pushed data is counted on the node that
    /// receives it, so a key's cost is the sum over all members.
    pub heavy: Vec<(RingKey, u64)>,
}

impl ShardWorkload {
    /// The highest cost that a key can have without being listed as heavy.
    fn unreported_cost_max(&self) -> u64 {
        let lightest = self.heavy.get(HEAVY_MAX - 1);
        lightest.map_or(self.rate / HEAVY_PART, |(_, cost)| *cost)
    }
}

/// Keys assigned to a member other than their owner on the ring.
///
/// Members may briefly publish different lists; the greatest one wins.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pins {
    /// Incremented on each change.
    pub(crate) version: u64,
    pub(crate) owners: BTreeMap<RingKey, String>,
}

impl Pins {
    pub(crate) const NONE: Self = Self {
        version: 0,
        owners: BTreeMap::new(),
    };

    /// The pinned keys and their owners.
    pub fn iter(&self) -> impl Iterator<Item = (RingKey, &str)> {
        self.owners.iter().map(|(key, owner)| (*key, &**owner))
    }

    /// The number of pinned keys.
    pub fn len(&self) -> usize {
        self.owners.len()
    }

    /// Whether no key is pinned.
    pub fn is_empty(&self) -> bool {
        self.owners.is_empty()
    }

    /// Computes pins that balance the load better than those of `ring`, given each member's `work`
    /// by name. It also moves the `spreadable` keys that are not spread. Returns `None` if no move
    /// helps.
    pub fn improved(
        ring: &Ring,
        work: &BTreeMap<&str, &ShardWorkload>,
        spreadable: &KeyCosts,
    ) -> Option<Self> {
        let mut table = LoadTable::new(ring, work, spreadable)?;
        let mut owners = ring.pins().owners.clone();
        let mut is_better = false;
        let is_uneven = table.is_uneven();
        for _ in 0..PINNED_AT_ONCE {
            let shifted = if is_uneven { table.shift() } else { None };
            let Some((key, to)) = shifted.or_else(|| table.return_to_zone()) else {
                break;
            };
            if ring.home(key) == Some(to) {
                drop(owners.remove(&key))
            } else {
                drop(owners.insert(key, ring.members()[to].clone()))
            }
            is_better = true;
        }

        if owners.len() > PINS_MAX {
            // Unpin keys that are no longer heavy.
            let has_traffic = |key: &RingKey| spreadable.is_empty() || spreadable.contains_key(key);
            owners.retain(|key, owner| {
                table.costs.contains_key(key) || (owner == SPREAD && has_traffic(key))
            });
        }
        let pins = Self {
            version: ring.pins().version + 1,
            owners,
        };
        (is_better && pins.len() <= PINS_MAX).then_some(pins)
    }

    /// The pins of `ring` without those that move a key out of its zone, or `None` if there are none.
    pub fn within_zones(ring: &Ring) -> Option<Self> {
        let mut owners = ring.pins().owners.clone();
        for (key, _) in cross_zone_pins(ring) {
            owners.remove(&key);
        }
        let version = ring.pins().version + 1;
        (owners.len() < ring.pins().len()).then_some(Self { version, owners })
    }
}

/// The keys that are pinned outside their zone, each with the index of its owner.
fn cross_zone_pins(ring: &Ring) -> impl Iterator<Item = (RingKey, usize)> {
    ring.pins().iter().filter_map(|(key, _)| {
        let owner = ring.owner_index(key)?;
        ring.crosses_zones(key, owner).then_some((key, owner))
    })
}

/// The members' loads and the keys that can be moved.
struct LoadTable<'a> {
    ring: &'a Ring,
    /// Bytes per second, indexed like the ring's members.
    loads: Vec<u64>,
    mean: u64,
    /// Each heavy key's cost and the index of its owner.
    costs: BTreeMap<RingKey, (u64, usize)>,
    /// The same for the keys that are pinned outside their zone, with an estimate for light ones.
    cross_zone: BTreeMap<RingKey, (u64, usize)>,
    overloaded_zones: BTreeSet<ZoneId>,
}

impl<'a> LoadTable<'a> {
    /// Returns `None` with fewer than two members.
    fn new(
        ring: &'a Ring,
        work: &BTreeMap<&str, &ShardWorkload>,
        spreadable: &KeyCosts,
    ) -> Option<Self> {
        let workloads = ring.members().iter().map(|name| work.get(&**name).copied());
        let loads: Vec<u64> = workloads
            .map(|work| work.map_or(0, |work| work.rate))
            .collect();
        let count = u64::try_from(loads.len()).ok().filter(|count| *count > 1)?;
        // The values come from peers, so the arithmetic must not overflow.
        let mean = loads
            .iter()
            .fold(0, |sum: u64, load| sum.saturating_add(*load))
            / count;

        let mut costs = BTreeMap::new();
        let heavy = work.values().flat_map(|work| &work.heavy);
        let unspread = spreadable
            .iter()
            .filter(|(key, _)| !ring.pins().is_spread(**key));
        for (key, cost) in heavy.map(|(key, cost)| (key, cost)).chain(unspread) {
            if let Some(owner) = ring.owner_index(*key) {
                let (known, _) = costs.entry(*key).or_insert((0_u64, owner));
                *known = known.saturating_add(*cost);
            }
        }
        let cross_zone = cross_zone_pins(ring).filter_map(|(key, owner)| {
            let unreported = work.get(&*ring.members()[owner])?.unreported_cost_max();
            let cost = costs.get(&key).map_or(unreported, |(cost, _)| *cost);
            Some((key, (cost, owner)))
        });
        Some(Self {
            ring,
            cross_zone: cross_zone.collect(),
            overloaded_zones: overloaded_zones(ring, &loads, mean),
            loads,
            mean,
            costs,
        })
    }

    fn is_uneven(&self) -> bool {
        let mut loads = self.loads.iter();
        loads.any(|load| exceeds_mean(*load, self.mean, UNEVEN_PERCENT))
    }

    /// The least loaded member to which a key may move.
    fn idlest_for(&self, key: RingKey) -> Option<usize> {
        let may_cross = self.overloaded_zones.contains(&ZoneId::from_key(key));
        (0..self.loads.len())
            .filter(|member| may_cross || !self.ring.crosses_zones(key, *member))
            .min_by_key(|member| self.loads[*member])
    }

    /// Moves the key that best evens out a busy member and an idle one. Returns `None` if no move is
    /// worthwhile.
    fn shift(&mut self) -> Option<(RingKey, usize)> {
        let busy = |member: &usize| exceeds_mean(self.loads[*member], self.mean, EVEN_PERCENT);
        let mut busiest: Vec<usize> = (0..self.loads.len()).filter(busy).collect();
        busiest.sort_by_key(|member| std::cmp::Reverse(self.loads[*member]));
        let (key, cost, from, to) = busiest.into_iter().find_map(|from| {
            let load = self.loads[from];
            let owned = self.costs.iter().filter(|(_, (_, owner))| *owner == from);
            let moves = owned.filter_map(|(key, (cost, _))| {
                let to = self.idlest_for(*key)?;
                let more = self.loads[to].saturating_add(*cost);
                Some((load.saturating_sub(*cost).max(more), *key, *cost, to))
            });
            let (after, key, cost, to) = moves.min()?;
            let is_worth_it = exceeds_mean(load.saturating_sub(after), self.mean, WORTH_PERCENT);
            is_worth_it.then_some((key, cost, from, to))
        })?;
        self.move_key(key, cost, from, to);
        Some((key, to))
    }

    /// Moves a key back to its zone, if a member there has the capacity.
    fn return_to_zone(&mut self) -> Option<(RingKey, usize)> {
        let (key, cost, from, to) = self.cross_zone.iter().find_map(|(key, (cost, from))| {
            let to = self.idlest_for(*key)?;
            let after = self.loads[to].saturating_add(*cost);
            let fits = !exceeds_mean(after, self.mean, EVEN_PERCENT);
            (fits && !self.ring.crosses_zones(*key, to)).then_some((*key, *cost, *from, to))
        })?;
        self.move_key(key, cost, from, to);
        Some((key, to))
    }

    fn move_key(&mut self, key: RingKey, cost: u64, from: usize, to: usize) {
        self.loads[from] = self.loads[from].saturating_sub(cost);
        self.loads[to] = self.loads[to].saturating_add(cost);
        self.costs.insert(key, (cost, to));
        self.cross_zone.remove(&key);
    }
}

/// The zones whose members would be overloaded even if they shared their load equally.
fn overloaded_zones(ring: &Ring, loads: &[u64], mean: u64) -> BTreeSet<ZoneId> {
    let mut totals = BTreeMap::<ZoneId, (u64, u64)>::new();
    for (zone, load) in ring.layout().zones().iter().zip(loads) {
        let (total, members) = totals.entry(*zone).or_default();
        *total = total.saturating_add(*load);
        *members += 1;
    }
    totals.retain(|_, (total, members)| exceeds_mean(*total / *members, mean, UNEVEN_PERCENT));
    totals.into_keys().collect()
}

/// Whether a load exceeds `percent` of the mean.
fn exceeds_mean(load: u64, mean: u64, percent: u64) -> bool {
    u128::from(load) * 100 > u128::from(mean) * u128::from(percent)
}

// === Gossip encoding ===

impl fmt::Display for ShardWorkload {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", round_coarsely(self.rate))?;
        for (key, rate) in &self.heavy {
            write!(formatter, " {key}:{}", round_coarsely(*rate))?;
        }
        Ok(())
    }
}

/// Keeps the five most significant bits, so that small fluctuations cause no gossip.
fn round_coarsely(number: u64) -> u64 {
    let rest = (u64::BITS - number.leading_zeros()).saturating_sub(5);
    number >> rest << rest
}

impl FromStr for ShardWorkload {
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

/// One line with the version, then one line per member with its keys and name.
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

    fn member_names(count: usize) -> Vec<String> {
        (0..count).map(|number| format!("node {number}")).collect()
    }

    fn numbered_key(number: u64) -> RingKey {
        RingKey::from_identity(&number.to_be_bytes())
    }

    /// The work that members would report for keys with these costs.
    fn measure_work(ring: &Ring, costs: &[u64]) -> Vec<ShardWorkload> {
        let mut work = vec![ShardWorkload::default(); ring.members().len()];
        for (number, cost) in (0..).zip(costs) {
            let owner = &mut work[ring.owner_index(numbered_key(number)).unwrap()];
            owner.rate += cost;
            owner.heavy.push((numbered_key(number), *cost));
        }
        for work in &mut work {
            let rate = work.rate;
            work.heavy.retain(|(_, cost)| cost * HEAVY_PART >= rate);
            work.heavy.sort_by_key(|(_, cost)| std::cmp::Reverse(*cost));
            work.heavy.truncate(HEAVY_MAX);
        }
        work
    }

    /// The highest load relative to the mean.
    fn peak_load_ratio(work: &[ShardWorkload]) -> f64 {
        let rates = work.iter().map(|work| work.rate as f64);
        let mean = rates.clone().sum::<f64>() / work.len() as f64;
        rates.fold(0.0, f64::max) / mean
    }

    /// Pins until no move helps. Returns the highest relative load before and after, and the number
    /// of pins.
    fn balance_until_stable(members: usize, costs: &[u64]) -> (f64, f64, usize) {
        let mut ring = Ring::new(member_names(members));
        let before = peak_load_ratio(&measure_work(&ring, costs));
        for _ in 0..100 {
            let work = measure_work(&ring, costs);
            let by_name = ring.members().iter().map(|name| &**name).zip(&work);
            let Some(pins) = Pins::improved(&ring, &by_name.collect(), &KeyCosts::new()) else {
                return (before, peak_load_ratio(&work), ring.pins().len());
            };
            assert!(pins > *ring.pins());
            ring = Ring::new(member_names(members)).pinning(&pins);
        }
        panic!("pinning does not converge");
    }

    /// One target in fifty has a hundred times the series of the others, which some rings
    /// distribute badly.
    #[test]
    fn heavy_keys_are_balanced_and_then_stay() {
        for seed in 0..40_u64 {
            let mut costs = vec![500; 2000];
            for heavy in 0..40 {
                costs[((seed * 77 + heavy * 31) % 2000) as usize] = 50_000;
            }
            let (before, after, pins) = balance_until_stable(5, &costs);
            assert!(after < 1.251, "{before} {after}");
            assert!(pins <= 16, "{pins} pins for {before}");
            assert_eq!(pins == 0, before == after, "{before} {after}");
        }
    }

    #[test]
    fn nothing_is_pinned_where_it_does_not_help() {
        // One key is nearly the whole load, so moving it only moves the problem.
        assert_eq!(balance_until_stable(3, &[1_000_000, 10, 10, 10]).2, 0);
        assert_eq!(balance_until_stable(1, &[1_000_000, 10, 10, 10]).2, 0);
        assert_eq!(balance_until_stable(3, &[]).2, 0);
        // Many light keys are already even.
        assert_eq!(balance_until_stable(3, &[7; 5000]).2, 0);
    }

    #[test]
    fn extreme_loads_do_not_overflow() {
        let ring = Ring::new(member_names(3));
        let much = ShardWorkload {
            rate: u64::MAX,
            heavy: vec![(numbered_key(1), u64::MAX), (numbered_key(2), u64::MAX / 2)],
        };
        let idle = ShardWorkload::default();
        for work in [[&much, &much, &much], [&much, &idle, &much]] {
            let by_name = ring.members().iter().map(|name| &**name).zip(work);
            let _ = Pins::improved(&ring, &by_name.collect(), &KeyCosts::new());
        }
    }

    #[test]
    fn key_moved_back_to_its_ring_owner_is_unpinned() {
        let ring = Ring::new(member_names(2));
        let home = ring.home(numbered_key(1)).unwrap();
        let away = Pins {
            version: 4,
            owners: BTreeMap::from([(numbered_key(1), member_names(2)[1 - home].clone())]),
        };
        let ring = ring.pinning(&away);
        assert_eq!(ring.owner_index(numbered_key(1)), Some(1 - home));
        let mut work = [ShardWorkload::default(), ShardWorkload::default()];
        work[1 - home] = ShardWorkload {
            rate: 100,
            heavy: vec![(numbered_key(1), 40)],
        };
        let by_name = ring.members().iter().map(|name| &**name).zip(&work);
        let pins = Pins::improved(&ring, &by_name.collect(), &KeyCosts::new()).unwrap();
        assert!(pins.is_empty() && pins > away);
    }

    #[test]
    fn malformed_values_are_rejected() {
        for text in ["", "x", "1 2", "1 2:x", "1 0000000000000001:-1"] {
            assert_eq!(text.parse::<ShardWorkload>(), Err(()), "{text}");
        }
        for text in ["", "x", "1\n", "1\nabc", "1\nxyz, a", "1\n a"] {
            assert_eq!(text.parse::<Pins>(), Err(()), "{text}");
        }
    }

    proptest! {
        #[test]
        fn gossip_encoding_round_trips(
            rate in any::<u64>(),
            heavy in prop::collection::vec((any::<u64>(), any::<u64>()), 0..HEAVY_MAX),
            owners in prop::collection::btree_map(any::<u64>(), "[a-z ,:.-]{1,9}", 0..PINS_MAX),
        ) {
            let key = RingKey::from_hash;
            let heavy = heavy.into_iter().map(|(hash, rate)| (key(hash), round_coarsely(rate)));
            let work = ShardWorkload { rate: round_coarsely(rate), heavy: heavy.collect() };
            prop_assert_eq!(work.to_string().parse(), Ok(work));
            prop_assert!(round_coarsely(rate) <= rate && rate - round_coarsely(rate) <= rate / 16);
            let owners = owners.into_iter().map(|(hash, name)| (key(hash), name)).collect();
            let pins = Pins { version: rate, owners };
            prop_assert_eq!(pins.to_string().parse(), Ok(pins));
        }
    }
}
