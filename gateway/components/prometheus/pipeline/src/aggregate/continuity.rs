//! Persists since when each rule has been applied, and whether other nodes have replaced this one.
//! Times are Unix milliseconds.

use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
};

use aggregate::RuleId;
use engine::graph::ComponentContext;
use support::clock;
use wal::PersistentCounter;

/// No member is declared dead sooner than this.
const FAILURE_DETECTION: i64 = 5000;

pub(super) struct Continuity {
    rules_since: HashMap<RuleId, i64>,
    /// A node that takes over a group emits nothing for this long.
    absence_max: i64,
    presence: Mutex<StoredPresence>,
}

struct StoredPresence {
    /// When this node last shared the ring with others, or 0 if no other node can replace it.
    heartbeat: PersistentCounter,
    superseded_at: PersistentCounter,
}

impl Continuity {
    pub(super) fn open(
        ctx: &ComponentContext,
        rules: &[RuleId],
        delay: i64,
    ) -> Result<Self, wal::Error> {
        let wal = ctx.services().wal();
        let prefix = format!("rule-since:{}:", ctx.id());

        let mut rules_since = HashMap::new();
        for rule in rules {
            let since = wal.tally(&format!("{prefix}{rule}"))?;
            if since.get() == 0 {
                store(&since, clock::milliseconds());
            }
            rules_since.insert(*rule, since.get().cast_signed());
        }
        for since in wal.tallies() {
            let rule = since
                .name()
                .strip_prefix(&prefix)
                .and_then(|rule| rule.parse::<RuleId>().ok());
            if rule.is_some_and(|rule| !rules_since.contains_key(&rule)) {
                store(&since, 0);
            }
        }

        let presence = StoredPresence {
            heartbeat: wal.tally(&format!("heartbeat:{}", ctx.id()))?,
            superseded_at: wal.tally(&format!("superseded:{}", ctx.id()))?,
        };
        Ok(Self {
            rules_since,
            absence_max: delay.max(FAILURE_DETECTION),
            presence: Mutex::new(presence),
        })
    }

    /// When a rule was added, or `None` if it is not in this node's configuration.
    pub(super) fn rule_since(&self, rule: RuleId) -> Option<i64> {
        self.rules_since.get(&rule).copied()
    }

    /// Records that this node owns its groups now.
    pub(super) fn record_heartbeat(&self, has_peers: bool) {
        let presence = self.presence.lock().unwrap_or_else(PoisonError::into_inner);
        let now = clock::milliseconds();
        presence.detect_absence(now, self.absence_max);
        store(&presence.heartbeat, if has_peers { now } else { 0 });
    }

    /// Groups and input from before this time are outdated: after a crash, stall or partition,
    /// another node may have restarted their totals.
    pub(super) fn superseded_at(&self) -> i64 {
        let presence = self.presence.lock().unwrap_or_else(PoisonError::into_inner);
        presence.detect_absence(clock::milliseconds(), self.absence_max);
        presence.superseded_at.get().cast_signed()
    }
}

impl StoredPresence {
    fn detect_absence(&self, now: i64, absence_max: i64) {
        let heartbeat = self.heartbeat.get().cast_signed();
        if heartbeat > 0 && now > heartbeat + absence_max {
            store(&self.superseded_at, heartbeat + absence_max);
        }
    }
}

/// WAL counters can only be incremented, but they wrap around.
fn store(counter: &PersistentCounter, time: i64) {
    counter.add(time.cast_unsigned().wrapping_sub(counter.get()));
}
