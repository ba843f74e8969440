//! Keeps the cluster's count of a tenant's series right while the ring changes.
//!
//! A node stops counting a series when it loses the series' key, and
//! [sends](super::series_transfer) its hash to the new owner. The members' reports lag behind that,
//! so the limit applies to the count from before the change until they have caught up.
//!
//! If a member's hashes do not arrive, its series cannot be told from new ones. The limit is then
//! relaxed for [`SERIES_MOVE_SECONDS`].

use std::{collections::BTreeSet, sync::Arc};

use ring::{Ring, RingKey};

use super::{demand::DemandReport, series::SeriesAdmission, series_set::SeriesPlacement};

/// How long after a change of the ring a series may first appear on its new owner: two scrapes at
/// the default interval.
const SERIES_MOVE_SECONDS: u64 = 120;

/// How long a peer may lag behind this node, in its ring and in its report. Series are reassigned
/// once more after that, because each write makes a series count on the node that stores it.
const PEER_LAG_SECONDS: u64 = 8;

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

    fn has_other_routes(&self, other: &Self) -> bool {
        let mut rings = self.0.iter().zip(&other.0);
        rings.any(|((_, ring), (_, other))| {
            let (ring, other) = (ring.layout(), other.layout());
            ring.features() != other.features() || ring.default_routes() != other.default_routes()
        })
    }

    pub(super) fn contains(&self, key: RingKey) -> bool {
        let shared = self.0.as_ref();
        shared.is_none_or(|(me, ring)| ring.owner(key) == Some(me.as_str()))
    }

    /// The owner of a key, unless that is this node.
    pub(super) fn other_owner(&self, key: RingKey) -> Option<&str> {
        let (me, ring) = self.0.as_ref()?;
        ring.owner(key).filter(|owner| *owner != me.as_str())
    }

    /// The other members of the ring.
    pub(super) fn peers(&self) -> impl Iterator<Item = &String> {
        let shared = self.0.iter();
        shared.flat_map(|(me, ring)| ring.members().iter().filter(move |name| *name != me))
    }

    fn is_in_ring(&self) -> bool {
        self.0.as_ref().is_none_or(|(me, ring)| ring.contains(me))
    }
}

/// The last change of the ring.
#[derive(Clone, Debug, Default)]
pub(super) struct RingChange {
    pub(super) owned: Arc<OwnedKeys>,
    /// On the registry's clock.
    pub(super) time: u64,
    /// Whether the keys that are stored with the series are out of date.
    pub(super) has_other_keys: bool,
    /// Whether default routing may have started or ended, so that any series can move.
    pub(super) has_other_routes: bool,
}

impl RingChange {
    /// The same change for log streams, whose keys never change.
    pub(super) fn of_fixed_keys(&self) -> Self {
        Self {
            has_other_keys: false,
            ..self.clone()
        }
    }
}

/// How far series have moved since the last change of the ring.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum MovePhase {
    /// The reports count every series once.
    #[default]
    Stable,
    /// Hashes may still arrive.
    Transferring,
    /// All hashes have arrived, but a report may omit a series or repeat one.
    Reporting,
    /// Series without a key count nowhere until their next write.
    AwaitingWrites,
    /// Some hashes are lost.
    Relaxed,
}

/// This node's view of the ring and of its peers' series, from one round to the next.
#[derive(Clone, Debug, Default)]
pub(super) struct SeriesMoves {
    pub(super) fingerprint: Option<u64>,
    pub(super) change: RingChange,
    /// Whether no request that was routed by an earlier ring is expected any more.
    is_settled: bool,
    peers: DemandReport,
    /// The peers' reports at the last change, for as long as their series may still arrive here.
    moving: Option<DemandReport>,
    /// The members whose last chunk has not arrived.
    awaited: BTreeSet<String>,
    /// When the state transfer for this ring ended.
    transfer_end: Option<u64>,
    relaxed_until: u64,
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
            let members = self.change.owned.peers().chain(owned.peers());
            self.awaited.extend(members.cloned());
            if !owned.is_in_ring() {
                self.awaited.clear();
            }
            self.change = RingChange {
                has_other_keys: owned.has_other_keys(&self.change.owned),
                has_other_routes: owned.has_other_routes(&self.change.owned),
                owned,
                time: now,
            };
            self.is_settled = false;
            self.transfer_end = None;
            return true;
        }

        self.change.has_other_keys = false;
        self.change.has_other_routes = false;
        if now > self.change.time + SERIES_MOVE_SECONDS {
            self.moving = None;
        }
        now >= self.change.time + PEER_LAG_SECONDS && !std::mem::replace(&mut self.is_settled, true)
    }

    /// How much longer series whose hashes are lost may appear.
    pub(super) fn relaxed_seconds(&self, now: u64) -> u64 {
        self.relaxed_until.saturating_sub(now)
    }

    /// Records a member's last chunk. The series that it still expects may now be this node's.
    pub(super) fn record_export(&mut self, member: &str, relaxed_seconds: u64, now: u64) {
        self.awaited.remove(member);
        let until = now + relaxed_seconds.min(SERIES_MOVE_SECONDS);
        self.relaxed_until = self.relaxed_until.max(until);
    }

    /// Records that no further chunk is expected under this ring.
    pub(super) fn end_transfer(&mut self, now: u64) {
        self.transfer_end.get_or_insert(now);
        if !std::mem::take(&mut self.awaited).is_empty() {
            self.relaxed_until = self.change.time + SERIES_MOVE_SECONDS;
        }
    }

    fn phase(&self, now: u64) -> MovePhase {
        match self.transfer_end {
            _ if self.moving.is_none() => MovePhase::Stable,
            _ if now < self.relaxed_until => MovePhase::Relaxed,
            None => MovePhase::Transferring,
            Some(end) if now < end + PEER_LAG_SECONDS => MovePhase::Reporting,
            Some(_) => MovePhase::AwaitingWrites,
        }
    }
}

/// A tenant's sharded series on the other nodes.
#[derive(Debug, Default)]
pub(super) struct PeerSeries {
    owned: Arc<OwnedKeys>,
    phase: MovePhase,
    count: u64,
    /// The part of `count` that may have moved to this node.
    moving: u64,
    /// The cluster's count before series began to move. It can be above the limit, because nodes
    /// admit series concurrently, and a limit can be lowered.
    pub(super) total_before_moves: u64,
    /// The same, with the series that this node has admitted and expired since.
    pub(super) estimate: u64,
    /// Whether this node knows series that have no key and do not count here.
    pub(super) has_keyless: bool,
    /// Whether this node had no memory for some hashes.
    pub(super) is_incomplete: bool,
}

impl PeerSeries {
    /// Reads the entry `key` of the peers' reports, if the limit covers the cluster. `own` is the
    /// count before any reassignment.
    pub(super) fn update(
        &mut self,
        moves: &SeriesMoves,
        key: Option<u64>,
        limit: u64,
        own: u64,
        now: u64,
    ) {
        let count_in = |report: &DemandReport| {
            key.map_or(0, |key| (report.get(key) * limit as f64).round() as u64)
        };
        self.moving = moves.moving.as_ref().map_or(0, count_in);
        if !Arc::ptr_eq(&self.owned, &moves.change.owned) {
            self.owned = moves.change.owned.clone();
            self.record_total(own.saturating_add(self.moving));
        }
        self.count = match self.owned.0 {
            Some(_) => count_in(&moves.peers),
            // A member that is leaving reports its series for another moment.
            None => 0,
        };

        let phase = moves.phase(now);
        self.is_incomplete &= phase != MovePhase::Stable;
        self.phase = match phase {
            _ if self.is_incomplete => MovePhase::Relaxed,
            MovePhase::AwaitingWrites if !self.has_keyless => MovePhase::Stable,
            phase => phase,
        };
    }

    /// Records the reported count at a change of the ring, as far as the previous change allows.
    fn record_total(&mut self, reported: u64) {
        self.total_before_moves = match self.phase {
            MovePhase::Stable => reported,
            MovePhase::Transferring | MovePhase::Reporting => return,
            MovePhase::AwaitingWrites => reported.max(self.total_before_moves.min(self.estimate)),
            MovePhase::Relaxed => self.total_before_moves,
        };
        self.estimate = self.total_before_moves;
    }

    /// Adopts a peer's count from before the change, because a new member may lack some reports.
    pub(super) fn raise_total(&mut self, total_before_moves: u64) {
        let missing = total_before_moves.saturating_sub(self.total_before_moves);
        self.total_before_moves += missing;
        self.estimate = self.estimate.saturating_add(missing);
    }

    /// The count that the limit applies to when an unknown series arrives.
    pub(super) fn total(&self, own: u64) -> u64 {
        let reported = own.saturating_add(self.count);
        match self.phase {
            MovePhase::Stable => reported,
            MovePhase::Transferring | MovePhase::Reporting => self.estimate.max(own),
            MovePhase::AwaitingWrites => self.estimate.max(reported),
            MovePhase::Relaxed => own.saturating_add(self.count.saturating_sub(self.moving)),
        }
    }

    /// Decides about an unknown series once [`PeerSeries::total`] has reached the limit.
    pub(super) fn admit_at_limit(
        &self,
        own: u64,
        limit: u64,
        placement: SeriesPlacement,
        may_wait: bool,
    ) -> SeriesAdmission {
        // Its sender uses another ring, or cannot reach its owner.
        let is_foreign =
            matches!(placement, SeriesPlacement::Key(key) if !self.owned.contains(key));
        match self.phase {
            MovePhase::Relaxed if own.saturating_add(self.count) < self.total_before_moves => {
                SeriesAdmission::Accepted
            }
            MovePhase::Transferring if placement != SeriesPlacement::Local => {
                SeriesAdmission::Moving
            }
            MovePhase::Reporting if is_foreign => SeriesAdmission::Moving,
            _ if !is_foreign || own >= limit => SeriesAdmission::OverLimit,
            MovePhase::Stable | MovePhase::AwaitingWrites if may_wait => SeriesAdmission::Moving,
            _ => SeriesAdmission::Accepted,
        }
    }
}
