//! Tracks when this node took over series from other members.

use std::{sync::Arc, time::SystemTime};

use ring::Ring;

use crate::{
    batch::SeriesTakeover,
    cluster::{OwnershipSnapshot, unix_milliseconds},
};

/// Compares the rings of consecutive handovers. Times are Unix nanoseconds.
pub(super) struct TakeoverTracker {
    me: String,
    owners: Arc<OwnershipSnapshot>,
    /// When series last moved away from this node.
    released: u64,
    has_stalled: bool,
    last: SeriesTakeover,
}

impl TakeoverTracker {
    /// State from before `started` is stale, because other members owned all series then.
    pub(super) fn new(me: String, owners: Arc<OwnershipSnapshot>, started: SystemTime) -> Self {
        Self {
            me,
            owners,
            released: unix_nanoseconds(started),
            has_stalled: false,
            last: SeriesTakeover::default(),
        }
    }

    /// Records a stall, during which other members may have owned all series.
    pub(super) fn record_stall(&mut self, ended: SystemTime) {
        self.released = unix_nanoseconds(ended);
        self.has_stalled = true;
    }

    /// Records a handover to `owners`, and returns the last takeover.
    pub(super) fn record_handover(
        &mut self,
        owners: &Arc<OwnershipSnapshot>,
        time: SystemTime,
    ) -> SeriesTakeover {
        let previous = std::mem::replace(&mut self.owners, owners.clone());
        let Some((old, new)) = previous.ring().zip(owners.ring()) else {
            return self.last;
        };
        let has_rejoined = std::mem::take(&mut self.has_stalled) && owners.shared().is_some();
        if has_rejoined || self.gains_keys(old, new) {
            self.last = SeriesTakeover {
                time: unix_nanoseconds(time),
                stale_before: self.released,
            };
        }
        if self.gains_keys(new, old) {
            self.released = unix_nanoseconds(time);
        }
        self.last
    }

    /// Whether a change of the ring can move keys from another member to this node.
    fn gains_keys(&self, from: &Ring, to: &Ring) -> bool {
        let old = from.members();
        let new = to.members();
        let gains_from_all = !old.contains(&self.me) || from.pins() != to.pins();
        let mut others = old.iter().filter(|member| **member != self.me);
        new.contains(&self.me) && others.any(|member| gains_from_all || !new.contains(member))
    }
}

fn unix_nanoseconds(time: SystemTime) -> u64 {
    unix_milliseconds(time).saturating_mul(1_000_000)
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    fn ownership_snapshot(members: &str) -> Arc<OwnershipSnapshot> {
        let ring = Ring::new(members.chars().map(String::from));
        Arc::new(OwnershipSnapshot::member("a".to_owned(), ring, true))
    }

    #[test]
    fn state_is_stale_only_if_its_series_can_have_left_and_returned() {
        let at = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
        let takeover = |time, stale_before| SeriesTakeover {
            time: unix_nanoseconds(at(time)),
            stale_before: unix_nanoseconds(at(stale_before)),
        };
        let mut alone = TakeoverTracker::new("a".to_owned(), ownership_snapshot(""), at(1));
        assert_eq!(
            alone.record_handover(&ownership_snapshot("a"), at(2)),
            takeover(0, 0)
        );

        let mut tracker = TakeoverTracker::new("a".to_owned(), ownership_snapshot("bc"), at(1));
        for (time, members, expected) in [
            (2, "abc", takeover(2, 1)),
            (3, "ab", takeover(3, 1)),
            (4, "abc", takeover(3, 1)),
            (5, "ab", takeover(5, 4)),
        ] {
            assert_eq!(
                tracker.record_handover(&ownership_snapshot(members), at(time)),
                expected
            );
        }
        tracker.record_stall(at(6));
        assert_eq!(
            tracker.record_handover(&ownership_snapshot("ab"), at(7)),
            takeover(7, 6)
        );
    }
}
