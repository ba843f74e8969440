use super::*;
use crate::{HEAVY_MAX, KeyCosts, Pins, Ring, RingLayout, ShardWorkload};

const SIX: &str = "a1 a2 b1 b2 c1 c2";

/// The first character of each name is the member's zone.
fn zoned_ring(members: &str) -> Ring {
    let members = members
        .split(' ')
        .map(|name| (name.to_owned(), Some(ZoneId::from_name(&name[..1]))));
    Ring::from_layout(RingLayout::new(members, Pins::NONE))
}

fn plain_ring(members: &str) -> Ring {
    Ring::new(members.split(' ').map(str::to_owned))
}

fn zone_keys(zone: &str, count: u32, seed: u32) -> Vec<RingKey> {
    (0..count)
        .map(|number| RingKey::from_identity(format!("{zone} {number} {seed}").as_bytes()))
        .map(|key| ZoneId::from_name(zone).apply_to(key))
        .collect()
}

/// Pins keys of equal cost until no move helps.
fn balance(mut ring: Ring, keys: &[RingKey]) -> Ring {
    for _ in 0..10 {
        let mut work = vec![ShardWorkload::default(); ring.members().len()];
        for key in keys {
            let work = &mut work[ring.owner_index(*key).unwrap()];
            work.rate += 1000;
            work.heavy.push((*key, 1000));
            work.heavy.truncate(HEAVY_MAX);
        }
        let names = ring.members().iter().map(String::as_str);
        let improved = Pins::improved(&ring, &names.zip(&work).collect(), &KeyCosts::new());
        match improved {
            Some(pins) => ring = ring.pinning(&pins),
            None => return ring,
        }
    }
    panic!("the pins keep changing");
}

#[test]
fn owner_is_the_next_member_in_the_zone_or_else_on_the_whole_ring() {
    let ring = zoned_ring(SIX);
    for (zone, members) in [("a", "a1 a2"), ("c", "c1 c2"), ("d", SIX)] {
        let expected = plain_ring(members);
        let edges =
            [0, u64::MAX].map(|at| ZoneId::from_name(zone).apply_to(RingKey::from_hash(at)));
        for key in zone_keys(zone, 2000, 0).into_iter().chain(edges) {
            assert_eq!(ring.owner(key), expected.owner(key));
            assert_eq!(ring.home(key), ring.owner_index(key));
        }
    }
}

#[test]
fn keys_change_only_if_both_the_ring_and_the_item_have_zones() {
    let (plain, zoned) = (plain_ring(SIX), zoned_ring(SIX));
    assert_ne!(plain, zoned);
    for number in 0..2000_u32 {
        let key = RingKey::from_identity(&number.to_be_bytes());
        assert_eq!(plain.key_in_zone(key, Some(ZoneId::from_name("a"))), key);
        assert_eq!(zoned.key_in_zone(key, None), key);
        assert_eq!(zoned.owner(key), plain.owner(key));
    }
}

#[test]
fn zoned_keys_stay_the_same_in_every_version() {
    let key = ZoneId::from_name("a").apply_to(RingKey::from_hash(u64::MAX));
    assert_eq!(key.to_string(), "ffffffffff964e1f");
}

#[test]
fn only_the_keys_of_a_leaving_member_move() {
    let rings = [SIX, "a1 a2 b1 b2 c1", "a1 a2 b1 b2", "a1 b1 b2"].map(zoned_ring);
    let keys = ["a", "b", "c", "d"]
        .map(|zone| zone_keys(zone, 500, 0))
        .concat();
    for pair in rings.windows(2) {
        assert!(!pair[0].layout().has_other_zones(pair[1].layout()));
        for key in &keys {
            let before = pair[0].owner(*key).unwrap();
            assert_eq!(
                pair[1].owner(*key) == Some(before),
                pair[1].contains(before)
            );
        }
    }
}

#[test]
fn equally_loaded_zones_are_balanced_internally() {
    let ring = zoned_ring(SIX);
    let mut pinned = 0;
    for seed in 0..50 {
        let keys = ["a", "b", "c"].map(|zone| zone_keys(zone, 20, seed));
        let balanced = balance(ring.clone(), &keys.concat());
        assert_eq!(Pins::within_zones(&balanced), None, "seed {seed}");
        pinned += balanced.pins().len();
    }
    assert!(pinned > 0);
}

#[test]
fn overloaded_zone_is_relieved_until_it_has_capacity_again() {
    let keys = ["a", "b", "c"].map(|zone| zone_keys(zone, 20, 0)).concat();
    let degraded = balance(zoned_ring("a1 b1 b2 c1 c2"), &keys);
    let owned = |ring: &Ring| {
        keys.iter()
            .filter(|key| ring.owner(**key) == Some("a1"))
            .count()
    };
    assert!(owned(&degraded) <= 15);

    let recovered = balance(zoned_ring(SIX).pinning(degraded.pins()), &keys);
    assert_eq!(Pins::within_zones(&recovered), None);

    let strict = Pins::within_zones(&degraded).unwrap();
    assert!(strict > *degraded.pins());
    assert_eq!(owned(&degraded.pinning(&strict)), 20);
}
