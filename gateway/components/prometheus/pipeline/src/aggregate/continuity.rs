//! Persists since when each rule has been applied. Times are Unix milliseconds.

use std::collections::HashMap;

use aggregate::RuleId;
use engine::graph::ComponentContext;
use parking_lot::Mutex;
use support::clock;
use wal::PersistentCounter;

pub(super) struct Continuity {
    rules_since: HashMap<RuleId, PersistentCounter>,
    /// The rules that the previous instance or process did not have.
    pub(super) added: Vec<RuleId>,
    /// The rules that only the previous instance or process had.
    pub(super) removed: Vec<RuleId>,
    /// Guards changes of the counters.
    rewinding: Mutex<()>,
}

impl Continuity {
    pub(super) fn open(ctx: &ComponentContext, rules: &[RuleId]) -> Result<Self, wal::Error> {
        let wal = ctx.services().wal();
        let prefix = format!("rule-since:{}:", ctx.id());

        let mut rules_since = HashMap::new();
        let (mut added, mut removed) = (Vec::new(), Vec::new());
        for rule in rules {
            let since = wal.open_counter(&format!("{prefix}{rule}"))?;
            if since.get() == 0 {
                set_counter(&since, clock::milliseconds());
                added.push(*rule);
            }
            rules_since.insert(*rule, since);
        }
        for since in wal.counters() {
            let rule = since
                .name()
                .strip_prefix(&prefix)
                .and_then(|rule| rule.parse::<RuleId>().ok());
            if let Some(rule) = rule.filter(|it| since.get() > 0 && !rules_since.contains_key(it)) {
                set_counter(&since, 0);
                removed.push(rule);
            }
        }

        Ok(Self {
            rules_since,
            added,
            removed,
            rewinding: Mutex::default(),
        })
    }

    /// When a rule was added, or `None` if it is not in this node's configuration.
    pub(super) fn rule_since(&self, rule: RuleId) -> Option<i64> {
        Some(self.rules_since.get(&rule)?.get().cast_signed())
    }

    /// Rewinds the times that were recorded while the clock was ahead.
    pub(super) fn observe_clock(&self, now: i64) {
        let _rewinding = self.rewinding.lock();
        for since in self.rules_since.values() {
            if since.get().cast_signed() > now {
                set_counter(since, now);
            }
        }
    }
}

/// WAL counters can only be incremented, but they wrap around.
pub(super) fn set_counter(counter: &PersistentCounter, value: i64) {
    counter.add(value.cast_unsigned().wrapping_sub(counter.get()));
}
