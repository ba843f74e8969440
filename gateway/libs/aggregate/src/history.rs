//! What splitting a request needs to know about earlier requests.

use std::sync::atomic::{AtomicI64, Ordering};

use hashbrown::HashMap;
use parking_lot::{RwLock, RwLockReadGuard};

use crate::group::AHEAD_MAX;

/// Above this many metric names, all are evicted. The next samples restore those that are in use.
const NAMES_MAX: usize = 100_000;

/// What a rule does with the series of a metric name. Their staleness markers and exemplars look like
/// those of any other type, and must go the same way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NameHandling {
    AggregatedAsNative,
    /// At least one series was skipped.
    Skipped,
}

/// By a hash of the tenant, the rule's type and the metric name.
type HandledNames = HashMap<u64, NameHandling>;

/// The state of [`RuleSet::split`](crate::RuleSet::split), which should outlive a change of rules.
#[derive(Debug, Default)]
pub struct SplitHistory {
    names: RwLock<HandledNames>,
    last_accepted_at: AtomicI64,
}

impl SplitHistory {
    /// Returns `now`, but not less than before after a small step back of this node's clock. After a
    /// large one, samples from the false time are never compared with new ones.
    pub(crate) fn advance_clock(&self, now: i64) -> i64 {
        let previous = self.last_accepted_at.fetch_max(now, Ordering::Relaxed);
        if previous > now + AHEAD_MAX {
            self.last_accepted_at.store(now, Ordering::Relaxed);
            return now;
        }
        previous.max(now)
    }

    pub(crate) fn read_names(&self) -> NameLookup<'_> {
        NameLookup {
            history: self,
            known: self.names.read(),
            added: HandledNames::new(),
        }
    }
}

/// The handled names during one request.
pub(crate) struct NameLookup<'a> {
    history: &'a SplitHistory,
    known: RwLockReadGuard<'a, HandledNames>,
    added: HandledNames,
}

impl NameLookup<'_> {
    pub(crate) fn is_empty(&self) -> bool {
        self.known.is_empty() && self.added.is_empty()
    }

    pub(crate) fn get(&self, name: u64) -> Option<NameHandling> {
        self.added.get(&name).or(self.known.get(&name)).copied()
    }

    pub(crate) fn record(&mut self, name: u64, handling: NameHandling) {
        if self.get(name) < Some(handling) {
            self.added.insert(name, handling);
        }
    }

    /// Makes the recorded names visible to other requests.
    pub(crate) fn publish(self) {
        drop(self.known);
        if self.added.is_empty() {
            return;
        }

        let mut names = self.history.names.write();
        if names.len() > NAMES_MAX {
            names.clear();
        }
        names.extend(self.added);
    }
}
