//! What the cluster has kept of the lines that were late, or over the budget, by period.
//!
//! Nodes can process the same seconds minutes apart, for example if one of them crashes while a
//! sampler holds its lines. Current rates then say nothing about those seconds.

use crate::seconds::{SecondAmounts, SecondRing};

/// Lines are booked by the period of their timestamp. It is part of the protocol between nodes.
const PERIOD_SECONDS: i64 = 4;

/// The periods that are remembered and reported.
const PERIODS: usize = 64;

/// Less than this in a period can be the few lines of a service that no sampler holds.
const PASSED_SECONDS: f64 = 0.25 * PERIOD_SECONDS as f64;

/// Other nodes that have kept this much of a period leave no room for a burst.
const FULL_SECONDS: f64 = 0.75 * PERIOD_SECONDS as f64;

/// The start of a flood exceeds the budget by a little more than the burst, and repays that itself.
const TOLERATED_DEBT_SECONDS: f64 = 6.0;

/// The time constant of the repayment, and the part of its share that a flood keeps meanwhile.
const REPAYMENT_SECONDS: f64 = 30.0;
const REPAYING_PART_MIN: f64 = 0.6;

/// The kept bytes by period, in seconds of the budget.
#[derive(Debug, Default)]
pub(crate) struct BudgetSpending {
    own: SecondRing<PERIODS>,
    on_peers: SecondRing<PERIODS>,
}

pub(crate) fn period_of(second: i64) -> i64 {
    second.div_euclid(PERIOD_SECONDS)
}

impl BudgetSpending {
    /// `amount` is negative for a refund.
    pub(crate) fn add(&mut self, second: i64, amount: f64) {
        self.own.add(period_of(second), amount);
    }

    /// Keeps the highest sum, because a peer that restarts or leaves stops reporting its part.
    pub(crate) fn observe_peers(&mut self, period: i64, sum: f64) {
        let gain = sum - self.on_peers.get(period);
        self.on_peers.add(period, gain.max(0.0));
    }

    /// This node's amount in each period.
    pub(crate) fn report(&self, now: i64) -> impl Iterator<Item = (i64, f64)> {
        (0..PERIODS as i64)
            .map(move |age| period_of(now) - age)
            .map(|period| (period, self.own.get(period)))
            .filter(|(_, amount)| *amount > 0.0)
    }

    /// Whether the other nodes have kept about the whole budget of the period of `second`.
    pub(crate) fn is_full_on_peers(&self, second: i64) -> bool {
        self.on_peers.get(period_of(second)) >= FULL_SECONDS
    }

    /// The part of its share that a flood has in `second`, while it repays an excess beyond the burst.
    /// Nodes cause one if they release the same seconds, each within the budget.
    pub(crate) fn part_after_repayment(&self, second: i64) -> f64 {
        let periods = period_of(second) - PERIODS as i64..period_of(second);
        let debt = periods.fold(0.0, |debt: f64, period| {
            let kept = self.own.get(period) + self.on_peers.get(period);
            (debt + kept - PERIOD_SECONDS as f64).max(0.0)
        });
        (1.0 - (debt - TOLERATED_DEBT_SECONDS) / REPAYMENT_SECONDS).clamp(REPAYING_PART_MIN, 1.0)
    }

    /// Whether the other nodes have spent much of a later period. Their rates then apply to other
    /// seconds than this one.
    pub(crate) fn have_peers_passed(&self, second: i64, now: i64) -> bool {
        let first = (period_of(second) + 2).max(period_of(now) - PERIODS as i64);
        (first..=period_of(now)).any(|period| self.on_peers.get(period) >= PASSED_SECONDS)
    }

    /// The bytes that the other nodes have left of `second`, as a fraction of the budget.
    pub(crate) fn remaining(&self, second: i64) -> f64 {
        1.0 - self.on_peers.get(period_of(second)) / PERIOD_SECONDS as f64
    }
}
