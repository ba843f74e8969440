//! Checks that every sharded item has exactly one owner, by comparing the members' claims with the
//! full set.

use std::time::Duration;

use ring::KeyChecksum;
use tokio::time::Instant;

/// How long a mismatch must last to be reported. Claims take time to propagate, so every membership
/// change causes a brief one.
const GRACE_PERIOD: Duration = Duration::from_secs(10);

/// Compares one component's keys with the keys that members have claimed.
#[derive(Clone, Copy, Debug)]
pub(super) struct OwnershipAudit {
    all: KeyChecksum,
    claimed: KeyChecksum,
    differs_since: Option<Instant>,
}

/// Numbers of keys with no owner and with several owners.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct AuditResult {
    pub(super) unowned: u64,
    pub(super) multiply_owned: u64,
}

impl OwnershipAudit {
    /// Starts an audit of `all`, with no claims yet.
    pub(super) fn new(all: KeyChecksum, now: Instant) -> Self {
        Self {
            all,
            claimed: KeyChecksum::default(),
            differs_since: Some(now),
        }
    }

    /// The number of keys that this node knows of.
    pub(super) fn known_keys(&self) -> u64 {
        self.all.keys
    }

    /// Like [`OwnershipAudit::seen`]. During a rollout that renames the component, the other members'
    /// claims are among those for components that this node lacks.
    pub(super) fn seen_with(
        self,
        claimed: KeyChecksum,
        foreign: &[KeyChecksum],
        now: Instant,
    ) -> Self {
        let mut sums = foreign.iter().map(|other| claimed.and(*other));
        self.seen(sums.find(|sum| *sum == self.all).unwrap_or(claimed), now)
    }

    /// Updates the full set of keys.
    pub(super) fn with_expected(self, all: KeyChecksum, now: Instant) -> Self {
        Self { all, ..self }.seen(self.claimed, now)
    }

    /// Updates the sum of all members' claims.
    pub(super) fn seen(self, claimed: KeyChecksum, now: Instant) -> Self {
        let differs_since = if claimed == self.all {
            None
        } else {
            self.differs_since.or(Some(now))
        };
        Self {
            claimed,
            differs_since,
            ..self
        }
    }

    /// Reports a lasting mismatch. If some keys are unowned and others are owned twice, only the
    /// net difference is known; if that is zero, both are reported as 1.
    pub(super) fn finding(self, now: Instant) -> AuditResult {
        let is_new = |since: Instant| now.saturating_duration_since(since) < GRACE_PERIOD;
        if self.differs_since.is_none_or(is_new) {
            return AuditResult::default();
        }
        let all = self.all.keys;
        let claimed = self.claimed.keys;
        if all == claimed {
            AuditResult {
                unowned: 1,
                multiply_owned: 1,
            }
        } else {
            AuditResult {
                unowned: all.saturating_sub(claimed),
                multiply_owned: claimed.saturating_sub(all),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ring::RingKey;

    use super::*;

    fn checksum_keys(numbers: impl IntoIterator<Item = u8>) -> KeyChecksum {
        KeyChecksum::from_keys(
            numbers
                .into_iter()
                .map(|number| RingKey::from_identity(&[number])),
        )
    }

    #[tokio::test]
    async fn only_lasting_mismatches_are_reported() {
        let start = Instant::now();
        let late = start + GRACE_PERIOD;
        let audit = OwnershipAudit::new(checksum_keys(0..10), start);
        assert_eq!(audit.finding(start), AuditResult::default());
        let finding = |numbers: Vec<u8>| {
            let finding = audit.seen(checksum_keys(numbers), start).finding(late);
            (finding.unowned, finding.multiply_owned)
        };
        assert_eq!(finding((0..10).collect()), (0, 0));
        assert_eq!(finding((0..7).collect()), (3, 0));
        assert_eq!(finding((0..10).chain(0..2).collect()), (0, 2));
        assert_eq!(finding((1..10).chain([5]).collect()), (1, 1));
        let foreign = [checksum_keys(20..23), checksum_keys(7..10)];
        for (foreign, unowned) in [(&foreign[..], 0), (&foreign[..1], 3)] {
            let renamed = audit.seen_with(checksum_keys(0..7), foreign, start);
            assert_eq!(renamed.finding(late).unowned, unowned);
        }
        // A match in between resets the timer.
        let passed = audit
            .seen(checksum_keys(0..10), start)
            .seen(checksum_keys(0..9), late);
        assert_eq!(passed.finding(late), AuditResult::default());
        assert_eq!(passed.finding(late + GRACE_PERIOD).unowned, 1);
    }
}
