//! Keeps the cluster's count of a tenant's series right while the ring changes.
//!
//! A node stops counting a series when it loses the series' key, and the new owner counts it from
//! its next write. The new owner cannot tell it from a new series, so the limit is relaxed for
//! [`SERIES_MOVE_SECONDS`].

use std::sync::Arc;

use ring::{Ring, RingKey};

use super::{demand::DemandReport, series_set::SeriesPlacement};

/// How long after a change of the ring a series may first appear on its new owner: two scrapes at
/// the default interval.
const SERIES_MOVE_SECONDS: u64 = 120;

/// How long after a change of the ring a peer may still route by the previous one. Series are then
/// reassigned once more, because each write makes a series count on the node that stores it.
const STALE_ROUTING_SECONDS: u64 = 8;

/// The keys that the ring assigns to this node.
#[derive(Debug, Default)]
pub(super) struct OwnedKeys(Option<(String, Ring)>);

impl OwnedKeys {
    /// Takes this node's name and the ring, or `None` if no other node owns any key.
    pub(super) fn new(shared: Option<(&str, &Ring)>) -> Self {
        Self(shared.map(|(me, ring)| (me.to_owned(), ring.clone())))
    }

    /// Whether the keys of series can differ between the two rings.
    fn has_other_keys(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (Some((_, ring)), Some((_, other))) => ring.layout().has_other_keys(other.layout()),
            // The keys may have changed while this node was alone.
            (Some((_, ring)), None) | (None, Some((_, ring))) => {
                ring.layout().routing_keys().next().is_some()
            }
            (None, None) => false,
        }
    }

    pub(super) fn contains(&self, key: RingKey) -> bool {
        let shared = self.0.as_ref();
        shared.is_none_or(|(me, ring)| ring.owner(key) == Some(me.as_str()))
    }
}

/// The last change of the ring.
#[derive(Debug, Default)]
pub(super) struct RingChange {
    pub(super) owned: Arc<OwnedKeys>,
    /// In seconds since the process started.
    pub(super) time: u64,
    /// Whether the keys that are stored with the series are out of date.
    pub(super) has_other_keys: bool,
}

impl RingChange {
    /// The same change for log streams, whose keys never change.
    pub(super) fn of_fixed_keys(&self) -> Self {
        Self {
            owned: self.owned.clone(),
            time: self.time,
            has_other_keys: false,
        }
    }
}

/// This node's view of the ring and of its peers' series, from one round to the next.
#[derive(Debug, Default)]
pub(super) struct SeriesMoves {
    fingerprint: Option<u64>,
    pub(super) change: RingChange,
    /// Whether no request that was routed by an earlier ring is expected any more.
    is_settled: bool,
    peers: DemandReport,
    /// The peers' reports at the last change, for as long as their series may still arrive here.
    moving: Option<DemandReport>,
}

impl SeriesMoves {
    /// Records the current ring and reports. Returns whether series must be reassigned.
    pub(super) fn observe(
        &mut self,
        fingerprint: u64,
        owned: impl FnOnce() -> OwnedKeys,
        peers: &DemandReport,
        now: u64,
    ) -> bool {
        let previous = std::mem::replace(&mut self.peers, peers.clone());
        if self.fingerprint.replace(fingerprint) != Some(fingerprint) {
            // A member that has left is only in the previous reports, and a new one only in these.
            self.moving = Some(previous.max(peers));
            let owned = Arc::new(owned());
            self.change = RingChange {
                has_other_keys: owned.has_other_keys(&self.change.owned),
                owned,
                time: now,
            };
            self.is_settled = false;
            return true;
        }

        self.change.has_other_keys = false;
        if now > self.change.time + SERIES_MOVE_SECONDS {
            self.moving = None;
        }
        now >= self.change.time + STALE_ROUTING_SECONDS
            && !std::mem::replace(&mut self.is_settled, true)
    }
}

/// A tenant's sharded series on the other nodes.
#[derive(Debug, Default)]
pub(super) struct PeerSeries {
    owned: Arc<OwnedKeys>,
    count: u64,
    /// The part of `count` that may have moved to this node.
    moving: u64,
    /// The cluster's count before series began to move. It can be above the limit, because nodes
    /// admit series concurrently, and a limit can be lowered.
    total_before_moves: Option<u64>,
}

impl PeerSeries {
    /// Reads the entry `key` of the peers' reports. `own` is the count before any reassignment.
    pub(super) fn update(&mut self, moves: &SeriesMoves, key: u64, limit: u64, own: u64) {
        let count_in = |report: &DemandReport| (report.get(key) * limit as f64).round() as u64;
        let moving = moves.moving.as_ref().map(count_in);
        self.owned = moves.change.owned.clone();
        self.count = match self.owned.0 {
            Some(_) => count_in(&moves.peers),
            // A member that is leaving reports its series for another moment.
            None => 0,
        };
        self.moving = moving.unwrap_or(0);
        self.total_before_moves = moving.map(|moving| {
            self.total_before_moves
                .unwrap_or(own.saturating_add(moving))
        });
    }

    /// The count that the limit applies to when an unknown series arrives.
    pub(super) fn total_for(&self, own: u64, placement: SeriesPlacement) -> u64 {
        match placement {
            // The sender has seen a change of the ring before this node.
            SeriesPlacement::Key(key) if !self.owned.contains(key) => own,
            _ => own.saturating_add(self.count.saturating_sub(self.moving)),
        }
    }

    /// Whether the cluster counts fewer series than before they began to move.
    pub(super) fn expects_series(&self, own: u64) -> bool {
        self.total_before_moves
            .is_some_and(|before| own.saturating_add(self.count) < before)
    }
}
