//! Measures how much data each tenant, service, metric and label contributes to each destination.
//!
//! Tenants are counted exactly. The other groups come from batches that are chosen at random
//! throughout each round, within a fixed budget, so the overhead is independent of throughput.

mod aggregation;
mod breakdown;
mod distinct;
mod rate;
mod round;
mod rule;
mod window;

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

pub use aggregation::{AggregationProposal, FamilySavings, LabelSavings};
pub use breakdown::{DataModel, UsageDimension, UsageKey};
pub use distinct::DistinctCount;
pub use rate::RATE_WINDOW;
pub use rule::{SuggestedRule, rule};
pub use window::{GroupTotals, UsageTotals};

use self::{
    round::{ComponentRound, ObservedBatch},
    window::UsageWindow,
};
use crate::{
    batch::{CommitEffects, Signal, offload},
    graph::{SentBatch, SentDataObserver},
};

/// Length of a sampling round.
pub const ROUND: Duration = Duration::from_secs(15);

/// The totals of each group.
type GroupSums = HashMap<UsageKey, GroupTotals>;

/// The destinations whose data is added up.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DestinationFilter {
    /// All of them.
    #[default]
    All,
    /// The one with this name.
    Named(String),
    /// One for each of these signals.
    BySignal(BTreeMap<String, String>),
}

impl DestinationFilter {
    fn selects(&self, destination: &str, signal: Signal) -> bool {
        match self {
            Self::All => true,
            Self::Named(name) => name == destination,
            Self::BySignal(names) => names
                .get(signal.as_str())
                .is_some_and(|name| name == destination),
        }
    }
}

/// Usage over the last hour.
#[derive(Debug, Default)]
pub struct UsageTracker {
    /// The current round, by component ID.
    rounds: Mutex<HashMap<Arc<str>, ComponentRound>>,
    hour: Mutex<UsageWindow>,
}

impl SentDataObserver for UsageTracker {
    fn observe(self: Arc<Self>, batch: SentBatch<'_>, effects: &mut CommitEffects) {
        let component = batch.component.clone();
        let mut rounds = self.rounds.lock();
        let plan = rounds.entry(component.clone()).or_default().plan(&batch);
        drop(rounds);

        let observed = ObservedBatch::new(batch, plan);
        effects.then(move || {
            let mut rounds = self.rounds.lock();
            rounds.entry(component.clone()).or_default().add(&observed);
        });
    }
}

impl UsageTracker {
    /// Adds the current round to the totals; call it every [`ROUND`].
    pub async fn finish_round(&self) {
        let mut finished = Vec::new();
        self.rounds
            .lock()
            .retain(|_, component| component.finish(&mut finished));

        let mut measured = Vec::new();
        for round in finished {
            measured.extend(offload(round.sampled_bytes(), move || round.measure()).await);
        }
        self.hour.lock().add_round(measured);
    }

    /// Returns the totals for the last `range`, rounded up to whole buckets.
    pub fn totals_within(&self, range: Duration, filter: &DestinationFilter) -> UsageTotals {
        self.hour.lock().totals(range, filter)
    }
}

#[cfg(test)]
mod tests;
