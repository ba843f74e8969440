//! The consistent hash ring. Each member has many virtual nodes, and a key belongs to the next one
//! clockwise unless it is pinned. A key with a zone skips the members of other zones.
//!
//! The hash is fixed and the ring is built from the sorted names, so the same members give the same
//! owners on every node, CPU and version, regardless of the order in which they joined.

use std::{
    collections::BTreeMap,
    fmt,
    hash::{BuildHasherDefault, Hash, Hasher},
    str::FromStr,
    sync::Arc,
};

use hashring::HashRing;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::{Pins, RingLayout, ZoneId};

/// Virtual nodes per member. Shares deviate by about the inverse square root of this, 1/64. Each
/// takes 24 bytes, so the ring of 300 members takes 29 MB.
pub const VIRTUAL_NODES: u32 = 4096;

/// The binary logarithm of the size of the lookup table in front of the ring. With three members,
/// 98% of the lookups read one entry instead of doing a binary search.
const SLICES: u32 = 16;

/// Stands for an owner that must be searched in the ring.
const UNKNOWN: u8 = u8::MAX;

/// The ring position of a target, trace, resource, series or stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RingKey(u64);

/// Maps keys to a fixed set of members.
#[derive(Clone, Debug)]
pub struct Ring {
    layout: RingLayout,
    points: Arc<HashRing<VirtualNode, BuildHasherDefault<IdentityHasher>>>,
    /// The owners of each slice.
    slices: Arc<[SliceOwners]>,
    /// The sorted virtual nodes of each zone that has members.
    zone_points: Arc<[(ZoneId, Vec<VirtualNode>)]>,
    /// The keys pinned to current members and the members' indices, sorted by key.
    pinned: Arc<[(RingKey, usize)]>,
}

/// The owners of a slice that contains at most one virtual node.
#[derive(Clone, Copy, Debug)]
struct SliceOwners {
    /// The [offset](RingKey::offset) of the virtual node.
    boundary: u16,
    before: u8,
    after: u8,
}

/// A slice with several virtual nodes or a pinned key.
const MIXED: SliceOwners = SliceOwners {
    boundary: 0,
    before: UNKNOWN,
    after: UNKNOWN,
};

/// A virtual node.
#[derive(Clone, Copy, Debug)]
struct VirtualNode {
    position: u64,
    member: u32,
}

/// Keeps hashring from hashing positions a second time, with a hash that may change between versions.
#[derive(Default)]
struct IdentityHasher(u64);

impl RingKey {
    /// Hashes the stable identity of an item.
    pub fn from_identity(identity: &[u8]) -> Self {
        Self(xxh3_64(identity))
    }

    /// Uses an existing, uniformly distributed hash.
    pub fn from_hash(hash: u64) -> Self {
        Self(hash)
    }

    /// The position on the ring.
    pub fn position(self) -> u64 {
        self.0
    }

    /// The leading bits of the position within its slice.
    fn offset(self) -> u16 {
        (self.0 >> (u64::BITS - SLICES - u16::BITS)) as u16
    }

    fn slice(self) -> usize {
        (self.0 >> (u64::BITS - SLICES)) as usize
    }
}

/// 16 hexadecimal digits.
impl fmt::Display for RingKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:016x}", self.0)
    }
}

impl FromStr for RingKey {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let digits = text.bytes().filter(u8::is_ascii_hexdigit).count();
        if (digits, text.len()) != (16, 16) {
            return Err(());
        }
        u64::from_str_radix(text, 16).map(Self).map_err(drop)
    }
}

impl Ring {
    /// Builds the ring of these members. Duplicate names are ignored.
    pub fn new(members: impl IntoIterator<Item = String>) -> Self {
        let members = members.into_iter().map(|name| (name, None));
        Self::from_layout(RingLayout::new(members, Pins::NONE))
    }

    /// Builds a ring, which sorts thousands of points per member.
    pub fn from_layout(mut layout: RingLayout) -> Self {
        let pins = std::mem::take(&mut layout.pins);
        let members = &layout.members;
        let mut points = Vec::with_capacity(members.len() * VIRTUAL_NODES as usize);
        for (member, name) in (0..).zip(members) {
            points.extend((0..VIRTUAL_NODES).map(|number| {
                let position = xxh3_64_with_seed(name.as_bytes(), u64::from(number));
                VirtualNode { position, member }
            }));
        }
        points.sort_unstable_by_key(|point| (point.position, point.member));
        let slices = build_lookup_table(&points);
        let mut zone_points = BTreeMap::<ZoneId, Vec<VirtualNode>>::new();
        for point in &points {
            if let Some(zone) = layout.zones.get(point.member as usize) {
                zone_points.entry(*zone).or_default().push(*point);
            }
        }
        // `add` would sort the whole ring for every point.
        let mut ring = HashRing::with_hasher(BuildHasherDefault::default());
        ring.batch_add(points);
        let unpinned = Self {
            layout,
            points: Arc::new(ring),
            slices,
            zone_points: zone_points.into_iter().collect(),
            pinned: Arc::default(),
        };
        unpinned.pinning(&pins)
    }

    /// Applies pins. Pins to names that are not members have no effect.
    #[must_use]
    pub fn pinning(mut self, pins: &Pins) -> Self {
        let member_index = |owner: &str| {
            let found = self.members().binary_search_by(|name| (**name).cmp(owner));
            found.ok()
        };
        let pinned = pins
            .iter()
            .filter_map(|(key, owner)| Some((key, member_index(owner)?)));
        let pinned: Arc<[_]> = pinned.collect();
        for (key, _) in pinned.iter() {
            Arc::make_mut(&mut self.slices)[key.slice()] = MIXED;
        }
        self.layout.pins = pins.clone();
        Self { pinned, ..self }
    }

    /// The members, zones and pins.
    pub fn layout(&self) -> &RingLayout {
        &self.layout
    }

    /// The key of an item that a member in `zone` should own. It is unchanged unless zones apply.
    pub fn key_in_zone(&self, key: RingKey, zone: Option<ZoneId>) -> RingKey {
        let zone = zone.filter(|_| !self.zone_points.is_empty());
        zone.map_or(key, |zone| zone.apply_to(key))
    }

    /// All pins, including those to names that are not members.
    pub fn pins(&self) -> &Pins {
        &self.layout.pins
    }

    /// The members, sorted.
    pub fn members(&self) -> &[String] {
        &self.layout.members
    }

    /// Whether a member has this name.
    pub fn contains(&self, name: &str) -> bool {
        self.members()
            .binary_search_by(|member| member.as_str().cmp(name))
            .is_ok()
    }

    /// The owner of a key, or `None` if the ring is empty.
    pub fn owner(&self, key: RingKey) -> Option<&str> {
        self.owner_index(key).map(|index| &*self.members()[index])
    }

    /// The owner of a key as an index into [`Ring::members`].
    pub fn owner_index(&self, key: RingKey) -> Option<usize> {
        let slice = self.slices[key.slice()];
        let offset = key.offset();
        let owner = if offset < slice.boundary {
            slice.before
        } else {
            slice.after
        };
        if owner != UNKNOWN && offset != slice.boundary && self.points_in_zone(key).is_none() {
            return Some(usize::from(owner));
        }
        let pinned = self.pinned.binary_search_by_key(&key, |(key, _)| *key);
        pinned.map_or_else(|_| self.home(key), |at| Some(self.pinned[at].1))
    }

    /// The owner of a key ignoring pins, as an index into [`Ring::members`].
    pub fn home(&self, key: RingKey) -> Option<usize> {
        let point = match self.points_in_zone(key) {
            Some(points) => {
                let next = points.partition_point(|point| point.position < key.0);
                points.get(next).or(points.first())
            }
            None => self.points.get(&key),
        };
        point.map(|point| point.member as usize)
    }

    /// Whether a member is outside a key's zone, although that zone has members.
    pub(crate) fn crosses_zones(&self, key: RingKey, member: usize) -> bool {
        self.points_in_zone(key).is_some() && self.layout.zones[member] != ZoneId::from_key(key)
    }

    fn points_in_zone(&self, key: RingKey) -> Option<&[VirtualNode]> {
        let mut zones = self.zone_points.iter();
        let (_, points) = zones.find(|(zone, _)| *zone == ZoneId::from_key(key))?;
        Some(points.as_slice())
    }
}

/// Builds the lookup table from sorted points.
fn build_lookup_table(points: &[VirtualNode]) -> Arc<[SliceOwners]> {
    let owner = |index: usize| {
        // The ring wraps around.
        let point = points.get(index).or(points.first());
        point.map_or(UNKNOWN, |point| {
            u8::try_from(point.member).unwrap_or(UNKNOWN)
        })
    };
    let mut next = 0;
    let owners = |slice: usize| {
        let first = next;
        while points
            .get(next)
            .is_some_and(|point| RingKey(point.position).slice() == slice)
        {
            next += 1;
        }
        let boundary = match &points[first..next] {
            [] => 0,
            [only] => RingKey(only.position).offset(),
            _ => return MIXED,
        };
        SliceOwners {
            boundary,
            before: owner(first),
            after: owner(next),
        }
    };
    (0..1 << SLICES).map(owners).collect()
}

impl PartialEq for Ring {
    fn eq(&self, other: &Self) -> bool {
        self.layout == other.layout
    }
}

// === Hashing ===

impl Hash for VirtualNode {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.position);
    }
}

impl Hasher for IdentityHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        // Unreachable for points and keys, which are hashed as one `u64`.
        self.0 = xxh3_64_with_seed(bytes, self.0);
    }

    fn write_u64(&mut self, position: u64) {
        self.0 = position;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn member_names(count: usize) -> Vec<String> {
        (0..count)
            .map(|number| format!("corten-{number}"))
            .collect()
    }

    fn numbered_keys(count: u64) -> impl Iterator<Item = RingKey> {
        (0..count).map(|number| RingKey::from_identity(&number.to_be_bytes()))
    }

    #[test]
    fn empty_ring_has_no_owner() {
        assert_eq!(
            Ring::new(member_names(0)).owner(RingKey::from_identity(b"key")),
            None
        );
        assert_eq!(
            Ring::new(member_names(1)).owner(RingKey::from_identity(b"key")),
            Some("corten-0")
        );
    }

    /// Owners are part of the protocol between nodes of different versions.
    #[test]
    fn owners_stay_the_same_in_every_version() {
        let ring = Ring::new(member_names(5));
        let owners: Vec<_> = ["a", "b", "target", "trace", ""]
            .iter()
            .map(|key| {
                ring.owner_index(RingKey::from_identity(key.as_bytes()))
                    .unwrap()
            })
            .collect();
        assert_eq!(owners, OWNERS_OF_VERSION_1);
    }

    #[test]
    fn lookup_table_agrees_with_the_ring() {
        for members in [1, 2, 3, 40] {
            let ring = Ring::new(member_names(members));
            let resolved = ring.slices.iter().filter(|slice| slice.after != UNKNOWN);
            assert!(resolved.count() > 0);
            let edges = [0, 1, u64::MAX, 1 << (u64::BITS - SLICES)].map(RingKey::from_hash);
            let name = ring.members()[0].as_bytes();
            let around_points = (0..1000).flat_map(|number| {
                let position = xxh3_64_with_seed(name, number);
                [-(1 << 32), -1, 0, 1, 1 << 32]
                    .map(|step| RingKey(position.wrapping_add_signed(step)))
            });
            for key in numbered_keys(20_000).chain(edges).chain(around_points) {
                assert_eq!(ring.owner_index(key), ring.home(key));
            }
        }
    }

    #[test]
    fn pins_apply_only_to_current_members() {
        let pins: Pins = format!(
            "1\n{}, corten-1\n{}, corten-9",
            numbered_keys(1).next().unwrap(),
            RingKey::from_identity(b"x")
        )
        .parse()
        .unwrap();
        for members in [1, 2, 3, 10] {
            let plain = Ring::new(member_names(members));
            let ring = Ring::new(member_names(members)).pinning(&pins);
            assert_ne!(plain, ring);
            let owner = |key| ring.owner(key).unwrap();
            let pinned = numbered_keys(1).next().unwrap();
            assert_eq!(owner(pinned) == "corten-1", members > 1);
            assert_eq!(
                owner(RingKey::from_identity(b"x")) == "corten-9",
                members > 9
            );
            for key in numbered_keys(10_000).skip(1) {
                assert_eq!(ring.owner(key), plain.owner(key));
            }
        }
    }

    #[test]
    fn shares_are_even_within_five_percent() {
        const KEYS: u64 = 200_000;
        for members in [2, 3, 5, 10, 20] {
            let ring = Ring::new(member_names(members));
            let mut owned = vec![0_u64; members];
            for key in numbered_keys(KEYS) {
                owned[ring.owner_index(key).unwrap()] += 1;
            }
            let mean = KEYS as f64 / members as f64;
            for count in owned {
                let off = (count as f64 / mean - 1.0).abs();
                assert!(off < 0.05, "{members} members: a share is off by {off:.3}");
            }
        }
    }

    /// The load without pins, where one target in fifty has a hundred times the series of the
    /// others.
    #[test]
    fn uneven_targets_load_members_unevenly_within_bounds() {
        let cost = |target: u64| {
            if target.is_multiple_of(50) {
                50_000
            } else {
                500
            }
        };
        for (targets, usual, rare) in [(2000_u64, 1.35, 1.7), (20_000, 1.15, 1.25)] {
            let ring = Ring::new(member_names(5));
            let busiest = |component: u64| {
                let mut loads = [0_u64; 5];
                for target in 0..targets {
                    let key = [component.to_be_bytes(), target.to_be_bytes()].concat();
                    loads[ring.owner_index(RingKey::from_identity(&key)).unwrap()] += cost(target);
                }
                let mean = loads.iter().sum::<u64>() as f64 / 5.0;
                loads.into_iter().max().unwrap() as f64 / mean
            };
            let mut found: Vec<f64> = (0..40).map(busiest).collect();
            found.sort_by(f64::total_cmp);
            let median = found[20];
            let worst = found[38];
            println!(
                "{targets} targets: the busiest of 5 has {median:.2} times the mean load, \
                 rarely {worst:.2}"
            );
            assert!(median < usual && worst < rare, "{median} {worst}");
        }
    }

    #[test]
    fn join_moves_only_the_new_members_share() {
        const KEYS: u64 = 100_000;
        for members in [1, 3, 5, 20] {
            let old = Ring::new(member_names(members));
            let new = Ring::new(member_names(members + 1));
            let newcomer = format!("corten-{members}");
            let mut moved = 0;
            for key in numbered_keys(KEYS) {
                if old.owner(key) != new.owner(key) {
                    assert_eq!(new.owner(key), Some(&*newcomer));
                    moved += 1;
                }
            }
            let share = moved as f64 / KEYS as f64 * (members + 1) as f64;
            assert!((0.93..1.07).contains(&share), "{members}: {share:.3}");
        }
    }

    /// The specification of ownership, written without hashring: the first point at or after the key.
    #[test]
    fn owner_is_the_next_virtual_node() {
        let mut members = member_names(12);
        members.sort();
        let mut points = std::collections::BTreeMap::new();
        for name in &members {
            for seed in 0..u64::from(VIRTUAL_NODES) {
                points.insert(xxh3_64_with_seed(name.as_bytes(), seed), name.as_str());
            }
        }
        let ring = Ring::new(members.clone());
        let edges = points
            .keys()
            .step_by(50)
            .flat_map(|position| [position - 1, *position, position + 1]);
        let positions = numbered_keys(10_000).map(RingKey::position).chain(edges);
        for position in positions.chain([0, u64::MAX]) {
            let next = points.range(position..).next().or(points.first_key_value());
            let expected = next.map(|(_, name)| *name);
            assert_eq!(ring.owner(RingKey::from_hash(position)), expected);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        #[test]
        fn member_order_and_duplicates_do_not_matter(
            mut members in prop::collection::vec("[a-z]{1,4}", 1..8), key in any::<u64>()
        ) {
            let key = RingKey::from_hash(key);
            let one = Ring::new(members.clone());
            members.reverse();
            members.push(members[0].clone());
            let other = Ring::new(members);
            prop_assert_eq!(one.owner(key), other.owner(key));
            prop_assert_eq!(one, other);
        }
    }

    const OWNERS_OF_VERSION_1: [usize; 5] = [2, 3, 1, 1, 4];
}
