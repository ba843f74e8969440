//! Derives each key's probability from one tenant's traffic and budget.
//!
//! The *level* is the rate at which the sum of `min(rate, level)` over all keys equals the budget.
//! Keys below it keep everything, and the others are thinned to it. Averages lag behind the
//! traffic, so a balance of unspent budget corrects the rate to which those others are thinned.
//!
//! Spans are multiplied by the number of nodes as they are counted. All quantities therefore refer to
//! the whole cluster, and stay valid when it is resized.

use std::sync::Arc;

use hashbrown::DefaultHashBuilder;
use indexmap::IndexMap;
use protos::StateCharge;

use super::{
    policy::{AdaptivePolicy, SamplingKey},
    rate::{MovingRate, StepTraffic},
    snapshot::{KeySnapshot, PolicySnapshot},
};

/// The probability of a key that has not been measured.
const INITIAL_PROBABILITY: f64 = 0.1;

/// A balance of up to this many seconds of budget is corrected gradually, and any excess at once.
const TOLERANCE_SECONDS: f64 = 2.0;

/// The time constant of the gradual correction.
const CORRECTION_SECONDS: f64 = 20.0;

/// Limits of the balance, in seconds of budget. The credit covers the batch delay of SDKs.
const CREDIT_SECONDS_MAX: f64 = 5.0;
const DEBT_SECONDS_MAX: f64 = 30.0;

/// The fraction of the budget that can be spent while a debt is repaid.
const SPENDING_MIN: f64 = 0.5;

/// The lowest fraction of the level to which keys are thinned. It limits the weight of a trace.
const CORRECTION_MIN: f64 = 1.0 / 32.0;

/// A key expires after this long without spans.
const IDLE_SECONDS: f64 = 120.0;

/// The estimated memory of a key, with its label.
const KEY_BYTES: usize = 300;

const OVERFLOW_LABEL: &str = "(overflow)";

#[derive(Debug, Default)]
struct KeyState {
    label: String,
    rate: MovingRate,
    step: StepTraffic,
    idle_seconds: f64,
}

/// The state of one adaptive policy for one tenant.
#[derive(Debug)]
pub(super) struct BudgetController {
    pub(super) policy: Arc<AdaptivePolicy>,
    /// By hash. The hash of the overflow key is the policy's fingerprint.
    keys: IndexMap<u64, KeyState, DefaultHashBuilder>,
    total: MovingRate,
    /// Infinite while everything is kept.
    level: f64,
    /// The rate to which keys above the level are thinned.
    corrected_level: f64,
    /// Unspent budget in spans, which is negative after overspending.
    balance: f64,
    memory: StateCharge,
}

impl BudgetController {
    pub(super) fn new(policy: Arc<AdaptivePolicy>, memory: StateCharge) -> Self {
        Self {
            policy,
            keys: IndexMap::default(),
            total: MovingRate::default(),
            level: f64::INFINITY,
            corrected_level: f64::INFINITY,
            // The first step reduces this to the maximum credit.
            balance: f64::INFINITY,
            memory,
        }
    }

    /// Discards all measurements.
    pub(super) fn reset(&mut self) {
        self.memory.set(0);
        *self = Self::new(self.policy.clone(), std::mem::take(&mut self.memory));
    }

    /// Counts a trace in the current step. Returns the hash under which it was counted.
    pub(super) fn count_trace(&mut self, key: &SamplingKey, spans: f64) -> u64 {
        let traffic = StepTraffic { traces: 1, spans };
        if let Some(state) = self.keys.get_mut(&key.hash) {
            state.step.add(traffic);
            return key.hash;
        }

        let overflow = self.policy.fingerprint;
        let tracked = self.keys.len() - usize::from(self.keys.contains_key(&overflow));
        let (hash, label) = if tracked < self.policy.max_keys && self.memory.grow(KEY_BYTES) {
            (key.hash, &*key.label)
        } else {
            (overflow, OVERFLOW_LABEL)
        };

        let state = self.keys.entry(hash).or_insert_with(|| KeyState {
            label: label.to_owned(),
            rate: self.total.without_spans(),
            ..KeyState::default()
        });
        state.step.add(traffic);
        hash
    }

    /// Counts spans of decided traces, if the key belongs to this policy.
    pub(super) fn count_late_spans(&mut self, hash: u64, spans: f64, are_sampled: bool) {
        if let Some(state) = self.keys.get_mut(&hash) {
            state.step.spans += spans;
            if are_sampled {
                self.spend(spans);
            }
        }
    }

    pub(super) fn spend(&mut self, spans: f64) {
        self.balance -= spans;
    }

    /// Sets the probabilities for the traces that were counted during the last `seconds`. `budget`
    /// is in spans per second, or 0 for no limit.
    pub(super) fn finish_step(&mut self, seconds: f64, budget: u64) {
        self.update_rates(seconds);
        if budget == 0 {
            self.level = f64::INFINITY;
            self.balance = 0.0;
        } else {
            self.update_levels(seconds, budget as f64);
        }
        self.age_keys(seconds);
    }

    fn update_rates(&mut self, seconds: f64) {
        let mut traffic = StepTraffic::default();
        self.keys.values().for_each(|key| traffic.add(key.step));
        if self.total.is_burst(traffic, seconds) {
            self.scale_small_keys(seconds);
            self.restart_new_keys(seconds);
        }

        self.total.add_step(traffic, seconds);
        for key in self.keys.values_mut() {
            key.rate.add_step(key.step, seconds);
        }
    }

    /// Detects a common burst of the keys that have too few traces to show one individually.
    fn scale_small_keys(&mut self, seconds: f64) {
        let is_small =
            |key: &KeyState| key.rate.per_second() > 0.0 && !key.rate.is_burst(key.step, seconds);
        let mut traffic = StepTraffic::default();
        let mut usual_spans = 0.0;
        for key in self.keys.values().filter(|key| is_small(key)) {
            traffic.add(key.step);
            usual_spans += key.rate.per_second() * seconds.max(1.0);
        }

        if traffic.is_double(usual_spans) {
            for key in self.keys.values_mut().filter(|key| is_small(key)) {
                key.rate.scale(traffic.spans / usual_spans);
            }
        }
    }

    /// A new key normally counts as rare, because it had no spans so far. That does not hold if
    /// many appear at once.
    fn restart_new_keys(&mut self, seconds: f64) {
        let is_new =
            |key: &KeyState| key.rate.per_second() == 0.0 && !key.rate.is_burst(key.step, seconds);
        let mut traffic = StepTraffic::default();
        for key in self.keys.values().filter(|key| is_new(key)) {
            traffic.add(key.step);
        }

        if self.total.is_burst(traffic, seconds) {
            for key in self.keys.values_mut().filter(|key| is_new(key)) {
                key.rate = MovingRate::default();
            }
        }
    }

    fn update_levels(&mut self, seconds: f64, budget: f64) {
        let tolerance = TOLERANCE_SECONDS * budget;
        let allowance = seconds * budget;
        let mut carried = self
            .balance
            .clamp(-DEBT_SECONDS_MAX * budget, CREDIT_SECONDS_MAX * budget);

        let rates = self.keys.values().map(|key| key.rate.per_second());
        let level = find_level(rates.map(|rate| (rate, 1.0)).collect(), budget);

        // A tenant within its budget is not thinned because of one large batch.
        if self.level.is_infinite() {
            let spans: f64 = self.keys.values().map(|key| key.step.spans).sum();
            self.balance = carried.min(tolerance) + allowance;
            if level.is_infinite() || spans <= self.balance + tolerance {
                return;
            }
            carried = carried.min(0.0);
        }

        self.level = level;
        self.balance = carried + allowance;

        let correction = (1.0 + carried / (CORRECTION_SECONDS * budget)).max(SPENDING_MIN);
        let active_keys = self.keys.values().filter(|key| key.step.spans > 0.0);
        let busiest = active_keys
            .map(|key| key.rate.per_second())
            .fold(0.0, f64::max);
        let lowest = self.level_spending(self.balance - tolerance).min(busiest);
        let highest = self.level_spending((self.balance + tolerance).max(SPENDING_MIN * allowance));
        self.corrected_level = (level * correction)
            .max(lowest)
            .min(highest)
            .max(level * CORRECTION_MIN);
    }

    /// The corrected level at which this step is expected to keep `spans`.
    fn level_spending(&self, mut spans: f64) -> f64 {
        let mut thinned = Vec::new();
        for key in self.keys.values().filter(|key| key.step.spans > 0.0) {
            let rate = key.rate.per_second();
            if rate <= self.level {
                spans -= key.step.spans;
            } else {
                thinned.push((rate, key.step.spans / rate));
            }
        }
        find_level(thinned, spans)
    }

    /// Removes only a few idle keys at a time. During a flood of unique keys, the whole table would
    /// otherwise be refilled at once with keys that look rare.
    fn age_keys(&mut self, seconds: f64) {
        let mut removable = self.policy.max_keys as f64 * seconds / IDLE_SECONDS;
        self.keys.retain(|_, key| {
            let is_idle = std::mem::take(&mut key.step).spans == 0.0;
            key.idle_seconds = if is_idle {
                key.idle_seconds + seconds
            } else {
                0.0
            };

            let expires = key.idle_seconds > IDLE_SECONDS && removable > 0.0;
            removable -= f64::from(expires);
            !expires
        });
        self.memory.set(self.keys.len() * KEY_BYTES);
    }

    /// The probability for the traces that were counted in the last step.
    pub(super) fn probability(&self, hash: u64) -> f64 {
        self.find_rate(hash)
            .map_or(INITIAL_PROBABILITY, |rate| self.probability_at(rate))
    }

    /// The probability for traces that were not counted, and which the correction therefore ignores.
    /// The average lacks them, so their `own_rate` applies if it is higher.
    pub(super) fn uncorrected_probability(&self, hash: u64, own_rate: f64) -> f64 {
        if self.level.is_infinite() {
            return 1.0;
        }
        self.find_rate(hash).map_or(INITIAL_PROBABILITY, |rate| {
            (self.level / rate.max(own_rate)).min(1.0)
        })
    }

    fn find_rate(&self, hash: u64) -> Option<f64> {
        let key = self
            .keys
            .get(&hash)
            .or_else(|| self.keys.get(&self.policy.fingerprint))?;
        Some(key.rate.per_second())
    }

    pub(super) fn probability_at(&self, rate: f64) -> f64 {
        if rate <= self.level {
            1.0
        } else {
            (self.corrected_level / rate).min(1.0)
        }
    }

    /// Each key's label and spans per second, busiest first.
    pub(super) fn key_rates(&self) -> Vec<(&str, f64)> {
        let mut rates: Vec<_> = self
            .keys
            .values()
            .map(|key| (key.label.as_str(), key.rate.per_second()))
            .collect();
        rates.sort_by(|left, right| right.1.total_cmp(&left.1));
        rates
    }

    pub(super) fn snapshot(&self) -> PolicySnapshot {
        let keys = self.keys.iter().map(|(hash, key)| KeySnapshot {
            hash: *hash,
            label: key.label.clone(),
            rate: key.rate,
            idle_seconds: key.idle_seconds,
        });
        PolicySnapshot {
            fingerprint: self.policy.fingerprint,
            keys: keys.collect(),
            total: self.total,
            level: self.level,
            corrected_level: self.corrected_level,
            balance: self.balance,
        }
    }

    pub(super) fn restore(&mut self, snapshot: &PolicySnapshot) {
        self.total = snapshot.total;
        self.level = snapshot.level;
        self.corrected_level = snapshot.corrected_level;
        self.balance = snapshot.balance;

        let (overflow, tracked): (Vec<_>, Vec<_>) = snapshot
            .keys
            .iter()
            .partition(|key| key.hash == snapshot.fingerprint);
        for key in tracked
            .into_iter()
            .take(self.policy.max_keys)
            .chain(overflow)
        {
            let state = KeyState {
                label: key.label.clone(),
                rate: key.rate,
                step: StepTraffic::default(),
                idle_seconds: key.idle_seconds,
            };
            self.keys.insert(key.hash, state);
        }
        self.memory.set(self.keys.len() * KEY_BYTES);
    }
}

/// Given pairs of a rate and a weight, finds the level at which the sum of
/// `weight * min(rate, level)` is `target`. It is infinite if the sum never exceeds the target.
fn find_level(mut rates: Vec<(f64, f64)>, mut target: f64) -> f64 {
    if target <= 0.0 {
        return 0.0;
    }

    rates.sort_by(|left, right| left.0.total_cmp(&right.0));
    let mut remaining_weight: f64 = rates.iter().map(|(_, weight)| weight).sum();
    for (rate, weight) in rates {
        if rate * remaining_weight > target {
            return target / remaining_weight;
        }
        target -= rate * weight;
        remaining_weight -= weight;
    }
    f64::INFINITY
}
