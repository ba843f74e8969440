//! Tracks since which epoch this node has owned its keys.

use std::{sync::Arc, time::Duration};

use ring::{Ring, RingKey};
use tokio::time::Instant;

/// How long a move is remembered although no backlog is known, in case gossip is behind.
const RETENTION_MIN: Duration = Duration::from_secs(30);

/// After this time, each series that moved has a stamped record, which its later ones follow.
const RETENTION_MAX: Duration = Duration::from_secs(15 * 60);

/// Each move costs a ring in memory, and a pass over every request.
const MOVES_MAX: usize = 8;

/// The recent handovers that moved keys to this node, newest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyTenure(Vec<KeyMove>);

#[derive(Clone, Debug)]
pub(crate) struct KeyMove {
    pub(crate) epoch: u64,
    /// The ring before the move and this node's index in it, or `None` if all keys moved.
    pub(crate) previous: Option<(Arc<Ring>, usize)>,
    time: Instant,
}

impl KeyTenure {
    pub(crate) fn moves(&self) -> &[KeyMove] {
        &self.0
    }

    /// The epoch in which a key moved to this node, or 0 if that no longer matters.
    pub(crate) fn owned_since(&self, key: RingKey) -> u64 {
        let includes_key = |key_move: &&KeyMove| {
            let previous = key_move.previous.as_ref();
            previous.is_none_or(|(ring, me)| ring.owner_index(key) != Some(*me))
        };
        self.0
            .iter()
            .find(includes_key)
            .map_or(0, |key_move| key_move.epoch)
    }

    /// Records a handover. Without an `old` ring, other members may have owned every key.
    pub(in crate::cluster) fn record(
        &mut self,
        me: &str,
        old: Option<&Ring>,
        new: &Ring,
        epoch: u64,
    ) {
        let previous = old.and_then(|ring| {
            let index = ring.members().iter().position(|member| member == me)?;
            Some((Arc::new(ring.clone()), index))
        });
        if previous.is_none() {
            self.0.clear();
        }
        self.0.insert(
            0,
            KeyMove {
                epoch,
                previous,
                time: Instant::now(),
            },
        );

        // Keys come only from members that leave or from pins, and return with those members.
        self.0.retain(|key_move| {
            key_move.previous.as_ref().is_none_or(|(ring, _)| {
                let has_left = |member| new.members().binary_search(member).is_err();
                ring.pins() != new.pins() || ring.members().iter().any(has_left)
            })
        });

        if self.0.len() > MOVES_MAX {
            self.0.truncate(MOVES_MAX);
            self.0[MOVES_MAX - 1].previous = None;
        }
    }

    /// Forgets the moves whose keys need no more stamps.
    pub(in crate::cluster) fn expire(&mut self, oldest_awaited_epoch: Option<u64>) {
        self.0.retain(|key_move| {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tenure_matches_the_history_of_each_key() {
        let rings = [
            "abcd", "abc", "ab", "abd", "abde", "ade", "de", "ade", "ae", "abe",
        ];
        let rings = rings.map(|members| Ring::new(members.chars().map(String::from)));
        let mut tenure = KeyTenure::default();

        for epoch in 1..rings.len() {
            tenure.record("a", Some(&rings[epoch - 1]), &rings[epoch], epoch as u64);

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
}
