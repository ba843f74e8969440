//! A set of active series, of which only those that are on this node count.

use std::collections::HashMap;

use ring::RingKey;

use super::series_moves::RingChange;

/// What decides on which node of a cluster a series is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SeriesPlacement {
    /// The client: the series is not sharded.
    Local,
    /// The owner of this key.
    Key(RingKey),
    /// The owner of a key that is lost, because a processor may have changed the labels, or
    /// because the routing key has changed.
    UnknownKey,
}

/// The values of [`TrackedSeries::position`] that are not keys.
const LOCAL: u64 = 0;
const UNKNOWN_KEY: u64 = 1;

/// Packed, like [`TrackedSeries`], so that an entry has 20 bytes instead of 24.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(C, packed(4))]
struct SeriesHash(u64);

#[derive(Clone, Copy, Debug)]
#[repr(C, packed(4))]
struct TrackedSeries {
    position: u64,
    /// The time of the last item, on the registry's clock.
    last_seen: u32,
}

/// A series on its way to another node.
#[derive(Clone, Copy, Debug)]
pub(super) struct MovedSeries {
    pub(super) hash: u64,
    /// The position of its key, [`LOCAL`] or [`UNKNOWN_KEY`].
    pub(super) position: u64,
    pub(super) last_seen: u64,
}

impl MovedSeries {
    pub(super) fn placement(self) -> SeriesPlacement {
        match self.position {
            LOCAL => SeriesPlacement::Local,
            UNKNOWN_KEY => SeriesPlacement::UnknownKey,
            position => SeriesPlacement::Key(RingKey::from_hash(position)),
        }
    }
}

impl TrackedSeries {
    fn is_here(self, change: &RingChange) -> bool {
        let position = self.position;
        match position {
            LOCAL => true,
            UNKNOWN_KEY => u64::from(self.last_seen) > change.time,
            _ => change.owned.contains(RingKey::from_hash(position)),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct SeriesSet {
    here: HashMap<SeriesHash, TrackedSeries>,
    /// The series that another node counts now. They stay known, so they are accepted if they
    /// return.
    moved: HashMap<SeriesHash, TrackedSeries>,
}

impl SeriesSet {
    /// The number of series that count on this node.
    pub(super) fn counted(&self) -> usize {
        self.here.len()
    }

    /// The number of series in memory.
    pub(super) fn tracked(&self) -> usize {
        self.here.len() + self.moved.len()
    }

    /// Records an item of a series, which then counts here. Returns false if the series is unknown.
    pub(super) fn refresh(
        &mut self,
        hash: u64,
        find_placement: impl Fn() -> SeriesPlacement,
        now: u64,
    ) -> bool {
        let hash = SeriesHash(hash);
        let last_seen = now as u32;
        if let Some(series) = self.here.get_mut(&hash) {
            series.last_seen = last_seen;
            return true;
        }
        let has_moved = self.moved.remove(&hash).is_some();
        if has_moved {
            // Its key may have changed meanwhile.
            self.insert(hash.0, find_placement(), now);
        }
        has_moved
    }

    /// Adds an unknown series.
    pub(super) fn insert(&mut self, hash: u64, placement: SeriesPlacement, now: u64) {
        let series = TrackedSeries {
            position: match placement {
                SeriesPlacement::Local => LOCAL,
                SeriesPlacement::UnknownKey => UNKNOWN_KEY,
                SeriesPlacement::Key(key) => key.position(),
            },
            last_seen: now as u32,
        };
        self.here.insert(SeriesHash(hash), series);
    }

    /// All series in memory.
    pub(super) fn iter(&self) -> impl Iterator<Item = MovedSeries> {
        let all = self.here.iter().chain(&self.moved);
        all.map(|(hash, series)| MovedSeries {
            hash: hash.0,
            position: series.position,
            last_seen: u64::from(series.last_seen),
        })
    }

    pub(super) fn contains(&self, hash: u64) -> bool {
        let hash = SeriesHash(hash);
        self.here.contains_key(&hash) || self.moved.contains_key(&hash)
    }

    /// Adds a series from another node. One without a key counts only from its next write, because
    /// every member gets it.
    pub(super) fn import(&mut self, imported: MovedSeries) {
        let hash = SeriesHash(imported.hash);
        let mut series = TrackedSeries {
            position: imported.position,
            last_seen: imported.last_seen as u32,
        };
        let counted = self.here.remove(&hash);
        if let Some(known) = counted.or_else(|| self.moved.remove(&hash)) {
            series.last_seen = u32::max(series.last_seen, known.last_seen);
            if imported.position == UNKNOWN_KEY {
                series.position = known.position;
            }
        }
        if counted.is_some() || imported.position != UNKNOWN_KEY {
            self.here.insert(hash, series);
        } else {
            self.moved.insert(hash, series);
        }
    }

    /// Whether a series without a key does not count here.
    pub(super) fn has_keyless(&self) -> bool {
        let mut moved = self.moved.values();
        moved.any(|series| series.position == UNKNOWN_KEY)
    }

    /// Returns whether the series was known.
    pub(super) fn remove(&mut self, hash: u64) -> bool {
        let hash = SeriesHash(hash);
        self.here.remove(&hash).is_some() || self.moved.remove(&hash).is_some()
    }

    /// Counts the series that the new ring assigns to this node, and no other sharded ones.
    pub(super) fn reassign(&mut self, change: &RingChange) {
        let Self { here, moved } = self;
        if change.has_other_keys || change.has_other_routes {
            let all = here.values_mut().chain(moved.values_mut());
            for series in all.filter(|it| change.has_other_routes || it.position != LOCAL) {
                series.position = UNKNOWN_KEY;
            }
        }
        moved.extend(here.extract_if(|_, series| !series.is_here(change)));
        here.extend(moved.extract_if(|_, it| it.position != UNKNOWN_KEY && it.is_here(change)));
        self.shrink();
    }

    /// Removes the series whose last item was before `cutoff`.
    pub(super) fn expire(&mut self, cutoff: u64) {
        for series in [&mut self.here, &mut self.moved] {
            series.retain(|_, series| u64::from(series.last_seen) >= cutoff);
        }
        self.shrink();
    }

    fn shrink(&mut self) {
        for series in [&mut self.here, &mut self.moved] {
            series.shrink_to(2 * series.len());
        }
    }
}
