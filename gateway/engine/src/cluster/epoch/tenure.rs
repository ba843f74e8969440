//! Tracks which keys the handovers have moved to this node, and when.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, SystemTime},
};

use ring::{Ring, RingKey};
use tokio::time::Instant;

use super::unix_milliseconds;
use crate::batch::SeriesTakeover;

/// How long a move is remembered although no backlog is known, in case gossip is behind.
const RETENTION_MIN: Duration = Duration::from_secs(30);

/// After this time, each series that moved has a stamped record, which its later ones follow.
const RETENTION_MAX: Duration = Duration::from_secs(15 * 60);

/// Each move costs a ring in memory, and a pass over every request.
const MOVES_MAX: usize = 8;

#[derive(Clone, Debug, Default)]
pub(crate) struct KeyTenure {
    /// The recent handovers that moved keys to this node, newest first.
    moves: Vec<KeyMove>,
    takeover: SeriesTakeover,
    /// When keys last moved away from this node, in Unix nanoseconds.
    released: u64,
    /// Whether the last ring had other members.
    had_peers: bool,
    /// By component ID. They outlast the rings that lack them, as during a rollback.
    routing_keys: Arc<BTreeMap<String, AgreedKey>>,
}

/// The last routing key that the members agreed on for a receiver.
#[derive(Clone, Debug)]
struct AgreedKey {
    names: Vec<String>,
    /// When it replaced another key, in Unix nanoseconds, or 0.
    changed_at: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct KeyMove {
    pub(crate) epoch: u64,
    /// The ring before the move and this node's index in it, or `None` if all keys moved.
    pub(crate) previous: Option<(Arc<Ring>, usize)>,
    time: Instant,
}

impl KeyTenure {
    pub(crate) fn moves(&self) -> &[KeyMove] {
        &self.moves
    }

    /// The epoch in which a key moved to this node, or 0 if that no longer matters.
    pub(crate) fn owned_since(&self, key: RingKey) -> u64 {
        let includes_key = |key_move: &&KeyMove| {
            let previous = key_move.previous.as_ref();
            previous.is_none_or(|(ring, me)| ring.owner_index(key) != Some(*me))
        };
        self.moves
            .iter()
            .find(includes_key)
            .map_or(0, |key_move| key_move.epoch)
    }

    pub(in crate::cluster) fn last_takeover(&self) -> SeriesTakeover {
        self.takeover
    }

    /// The last takeover, for the series of one receiver.
    pub(in crate::cluster) fn receiver_takeover(&self, component: &str) -> SeriesTakeover {
        let key = self.routing_keys.get(component);
        SeriesTakeover {
            key_changed_at: key.map_or(0, |key| key.changed_at),
            ..self.takeover
        }
    }

    fn record_routing_keys(&mut self, ring: &Ring, time: SystemTime) {
        for (component, names) in ring.layout().routing_keys() {
            let changed_at = match self.routing_keys.get(component) {
                Some(known) if known.names == *names => continue,
                Some(_) => unix_nanoseconds(time),
                None => 0,
            };
            let key = AgreedKey {
                names: names.clone(),
                changed_at,
            };
            Arc::make_mut(&mut self.routing_keys).insert(component.clone(), key);
        }
    }

    /// Records that other members may have processed this node's series since this time.
    pub(in crate::cluster) fn record_release(&mut self, time: SystemTime) {
        self.released = unix_nanoseconds(time);
    }

    /// Records a handover. Without an `old` ring, other members may have owned every key.
    pub(in crate::cluster) fn record_handover(
        &mut self,
        me: &str,
        old: Option<&Ring>,
        new: &Ring,
        epoch: u64,
        time: SystemTime,
    ) {
        self.record_move(me, old, new, epoch);
        self.record_routing_keys(new, time);
        // State does not follow a target whose key changes, so it is stale at once.
        if old.is_some_and(|old| moves_all_keys(old, new)) {
            self.record_release(time);
        }

        let has_peers = new.members().iter().any(|member| member != me);
        let had_peers = std::mem::replace(&mut self.had_peers, has_peers);
        if old.map_or(had_peers || has_peers, |old| gains_keys(me, old, new)) {
            self.takeover = SeriesTakeover {
                time: unix_nanoseconds(time),
                stale_before: self.released,
                key_changed_at: 0,
            };
        }
        if old.is_some_and(|old| gains_keys(me, new, old)) {
            self.record_release(time);
        }
    }

    /// Makes the keys that were elsewhere in `old` wait for the epochs before this one.
    pub(in crate::cluster) fn record_move(
        &mut self,
        me: &str,
        old: Option<&Ring>,
        new: &Ring,
        epoch: u64,
    ) {
        let old = old.filter(|old| !moves_all_keys(old, new));
        let previous = old.and_then(|ring| {
            let index = ring.members().iter().position(|member| member == me)?;
            Some((Arc::new(ring.clone()), index))
        });
        if previous.is_none() {
            self.moves.clear();
        }
        self.moves.insert(
            0,
            KeyMove {
                epoch,
                previous,
                time: Instant::now(),
            },
        );

        // Keys return with the members that they came from.
        self.moves.retain(|key_move| {
            let previous = key_move.previous.as_ref();
            previous.is_none_or(|(ring, _)| frees_keys(ring, new))
        });

        if self.moves.len() > MOVES_MAX {
            self.moves.truncate(MOVES_MAX);
            self.moves[MOVES_MAX - 1].previous = None;
        }
    }

    /// Forgets the moves whose keys need no more stamps.
    pub(in crate::cluster) fn expire(&mut self, oldest_awaited_epoch: Option<u64>) {
        self.moves.retain(|key_move| {
            let is_waiting = oldest_awaited_epoch.is_some_and(|epoch| epoch < key_move.epoch);
            key_move.time.elapsed()
                < if is_waiting {
                    RETENTION_MAX
                } else {
                    RETENTION_MIN
                }
        });
    }
}

/// Whether all keys count as moved, because targets may have other keys in the two rings, or pushed
/// series may have an owner in only one of them.
fn moves_all_keys(from: &Ring, to: &Ring) -> bool {
    from.layout().has_other_zones(to.layout()) || from.layout().features() != to.layout().features()
}

/// Whether keys can move to a member of both rings: only from members that leave, through pins, or
/// through a change of zones, features or routing keys.
fn frees_keys(from: &Ring, to: &Ring) -> bool {
    from.pins() != to.pins()
        || moves_all_keys(from, to)
        || from.layout().has_other_keys(to.layout())
        || from.members().iter().any(|member| !to.contains(member))
}

/// Whether keys can move from another member to this node.
fn gains_keys(me: &str, from: &Ring, to: &Ring) -> bool {
    let had_peers = from.members().iter().any(|member| member != me);
    had_peers && to.contains(me) && (!from.contains(me) || frees_keys(from, to))
}

fn unix_nanoseconds(time: SystemTime) -> u64 {
    unix_milliseconds(time).saturating_mul(1_000_000)
}

#[cfg(test)]
mod tests {
    use ring::{Feature, Pins, RingLayout, RoutingKeys, ZoneId};

    use super::*;

    #[test]
    fn state_is_stale_only_if_its_series_can_have_left_and_returned() {
        let at = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        let ring = |members: &str| Ring::new(members.chars().map(String::from));
        let mut tenure = KeyTenure::default();
        tenure.record_release(at(1));

        for (now, old, new, (time, stale_before)) in [
            (1, Some(""), "a", (0, 0)),
            (2, Some("bc"), "abc", (2, 1)),
            (3, Some("abc"), "ab", (3, 1)),
            (4, Some("ab"), "abc", (3, 1)),
            (5, Some("abc"), "ab", (5, 4)),
            (6, None, "a", (6, 4)),
            (7, None, "a", (6, 4)),
            (8, None, "ab", (8, 4)),
        ] {
            tenure.record_handover("a", old.map(ring).as_ref(), &ring(new), now, at(now));
            let expected = SeriesTakeover {
                time: unix_nanoseconds(at(time)),
                stale_before: unix_nanoseconds(at(stale_before)),
                key_changed_at: 0,
            };
            assert_eq!(tenure.last_takeover(), expected, "at {now}");
        }
    }

    #[test]
    fn only_another_routing_key_of_the_receiver_makes_its_state_stale() {
        let at = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        let mut tenure = KeyTenure::default();
        for (now, agreed, changed_at) in [
            (1, None, 0),
            (2, Some(("otlp", "resource")), 0),
            (3, Some(("other", "service")), 0),
            (4, Some(("otlp", "service")), 4),
            (5, None, 4),
            (6, Some(("otlp", "service")), 4),
            (7, Some(("otlp", "resource")), 7),
        ] {
            let keys = agreed.map(|(id, name)| {
                RoutingKeys::from([(String::from(id), vec![String::from(name)])])
            });
            let layout = Ring::new(["a", "b"].map(String::from)).layout().clone();
            let ring = Ring::from_layout(layout.with_routing_keys(keys.unwrap_or_default()));
            tenure.record_handover("a", None, &ring, now, at(now));
            assert_eq!(
                tenure.receiver_takeover("otlp").key_changed_at,
                unix_nanoseconds(at(changed_at)),
                "at {now}"
            );
        }
    }

    #[test]
    fn all_keys_move_when_a_feature_starts_or_ends() {
        let without = Ring::new(["a", "b"].map(String::from));
        let with = Ring::from_layout(without.layout().clone().with_features(Feature::ALL.into()));
        let mut tenure = KeyTenure::default();
        for (epoch, old, new) in [(1, &without, &with), (2, &with, &without)] {
            tenure.record_move("a", Some(old), new, epoch);
            for number in 0..100_u32 {
                let key = RingKey::from_identity(&number.to_be_bytes());
                assert_eq!(tenure.owned_since(key), epoch);
            }
        }
    }

    #[test]
    fn tenure_matches_the_history_of_each_key() {
        let rings = [
            "abcd", "abc", "ab", "abd", "abde", "ade", "de", "ade", "ae", "abe",
        ];
        let rings = rings.map(|members| Ring::new(members.chars().map(String::from)));
        let mut tenure = KeyTenure::default();

        for epoch in 1..rings.len() {
            tenure.record_move("a", Some(&rings[epoch - 1]), &rings[epoch], epoch as u64);

            let keys = (0..200_u32).map(|number| RingKey::from_identity(&number.to_be_bytes()));
            for key in keys.filter(|key| rings[epoch].owner(*key) == Some("a")) {
                let elsewhere = rings[..epoch]
                    .iter()
                    .rposition(|ring| ring.owner(key) != Some("a"));
                assert_eq!(
                    tenure.owned_since(key),
                    elsewhere.map_or(0, |last| last as u64 + 1)
                );
            }
        }
    }

    #[test]
    fn targets_that_move_through_zones_wait_for_their_previous_owner() {
        // Each member is a name and an optional zone. The flag is whether all keys count as moved.
        let history = [
            ("a b c", false),
            ("a1 b1 c2", true),
            ("a1 c2", false),
            ("a1 b2 c2", false),
            ("a1", false),
            ("a1 b1 c2", false),
            ("a1 b2 c2", true),
            ("a1 b2 c", true),
        ];
        let rings = history.map(|(members, _)| {
            let members = members.split(' ').map(|member| {
                let (name, zone) = member.split_at(1);
                (
                    name.to_owned(),
                    (!zone.is_empty()).then(|| ZoneId::from_name(zone)),
                )
            });
            Ring::from_layout(RingLayout::new(members, Pins::default()))
        });
        let key = |ring: &Ring, target: u32| {
            let zone = ZoneId::from_name(&(target % 3).to_string());
            ring.key_in_zone(RingKey::from_identity(&target.to_be_bytes()), Some(zone))
        };
        let owns = |ring: &Ring, target| ring.owner(key(ring, target)) == Some("a");

        let mut tenure = KeyTenure::default();
        let mut all_moved = 0;
        for (epoch, ring) in rings.iter().enumerate().skip(1) {
            let time = SystemTime::UNIX_EPOCH + Duration::from_secs(epoch as u64);
            tenure.record_handover("a", Some(&rings[epoch - 1]), ring, epoch as u64, time);
            if history[epoch].1 {
                all_moved = epoch;
                assert_eq!(tenure.last_takeover().stale_before, unix_nanoseconds(time));
            }
            for target in (0..200).filter(|target| owns(ring, *target)) {
                let elsewhere = rings[..epoch].iter().rposition(|ring| !owns(ring, target));
                let expected = elsewhere.map_or(0, |last| last + 1).max(all_moved);
                assert_eq!(
                    tenure.owned_since(key(ring, target)),
                    expected as u64,
                    "{epoch}"
                );
            }
        }
    }
}
