//! Divides the share of one service among its patterns.
//!
//! The *ceiling* is the volume at which the sum of `min(volume, ceiling)` over all patterns equals
//! the share. Patterns below it pass, and the others are thinned to it. Averages lag behind the
//! traffic, so a balance of unspent share corrects how far they are thinned.

use protos::StateCharge;

use crate::{
    Verdict,
    candidates::Candidate,
    find_level,
    line_seconds::LineSeconds,
    pattern_table::PatternTable,
    seconds::{SecondAmounts, WINDOW_SECONDS},
    selection::{LineSelector, SelectionBias},
    tally::{LineRun, ServiceAllowance},
};

/// A pattern with at most this many recent lines passes, however long they are.
const FIRST_LINES: f64 = 5.0;

/// The fraction of the share from which such lines are paid, so that they cannot escape the budget.
const FIRST_LINES_SHARE: f64 = 0.25;

/// The burst of such lines, which lets a stack trace pass even if the share is tiny.
const FIRST_LINES_BYTES: f64 = 65_536.0;

/// Many services with that burst would exceed a small budget for minutes. They divide one burst,
/// unless that leaves them less than this many seconds of their share. A service that is thinned
/// less gets fewer, because its ceiling lets more of its rare lines pass.
const FIRST_LINES_SECONDS: f64 = 30.0;

/// The fraction of its share that a service has for other lines, however many match `keep`.
const UNRESERVED_SHARE_MIN: f64 = 0.1;

/// The time constant of the correction, and its range.
const CORRECTION_SECONDS: f64 = 4.0;
const CORRECTION_RANGE: (f64, f64) = (0.25, 1.5);

/// The range of the balance that is carried into a second, in seconds of the share.
const BALANCE_RANGE: (f64, f64) = (-5.0, 3.0);

/// A flood repays its excess in this many seconds before it was thinned.
const REPAID_SECONDS: i64 = 2 * WINDOW_SECONDS;

/// The relative change of its inputs after which the ceiling is computed again.
const CEILING_TOLERANCE: f64 = 0.03;

/// The state of a service that has recently exceeded its share.
#[derive(Debug)]
pub(crate) struct ServiceThinning {
    pub(crate) table: PatternTable,
    /// The second of arrival to which the table has decayed.
    pub(crate) aged_until: i64,
    /// The bytes that the service has received of each second's share.
    pub(crate) received_shares: LineSeconds,
    /// The second of the first line that may be thinned. The pause before it earns no share.
    first_second: i64,
    bias: SelectionBias,
    pub(crate) ceiling: f64,
    /// The target and the table's bytes from which `ceiling` was computed.
    ceiling_inputs: [f64; 2],
    /// Unspent share in bytes, which is negative after overspending.
    pub(crate) balance: f64,
    /// The balance before the last share was added.
    carried: f64,
    /// The bytes that the first lines of patterns have used and not yet repaid.
    first_lines_bytes: f64,
}

impl ServiceThinning {
    /// Starts at the arrival `now`, with a line of `second`. Earlier lines were not thinned.
    pub(crate) fn new(now: i64, second: i64) -> Self {
        Self {
            table: PatternTable::default(),
            aged_until: now,
            received_shares: LineSeconds::default(),
            first_second: second,
            bias: SelectionBias::default(),
            ceiling: f64::INFINITY,
            ceiling_inputs: [0.0; 2],
            balance: 0.0,
            carried: 0.0,
            first_lines_bytes: 0.0,
        }
    }

    /// Lets the time until `now` pass for the patterns.
    pub(crate) fn age(&mut self, now: i64, memory: &mut StateCharge) {
        if now > self.aged_until {
            self.table.age(now - self.aged_until, memory);
            self.aged_until = now;
            self.ceiling_inputs = [0.0; 2];
        }
    }

    pub(crate) fn charged_bytes(&self) -> usize {
        self.table.charged_bytes() + self.received_shares.charged_bytes()
    }

    /// Charges the `whole` bytes that passed as a burst just before `second`. A node that restarts
    /// or takes over a flood cannot know that the burst is spent, so a burst is only a loan.
    pub(crate) fn repay_burst(
        &mut self,
        second: i64,
        whole: &mut LineSeconds,
        allowance: ServiceAllowance,
        memory: &mut StateCharge,
    ) {
        for earlier in second - REPAID_SECONDS..=second {
            let bytes = whole.get(earlier);
            if bytes > 0.0 {
                whole.set(earlier, 0.0, self.aged_until, memory);
                let share = (bytes * allowance.fraction).min(allowance.level);
                self.received_shares
                    .add(earlier, share, self.aged_until, memory);
                self.balance -= bytes - share;
            }
        }
    }

    /// Adds the allowed fraction of a run to the balance, as far as the shares of its second and of
    /// a pause before it last. A run takes only its own part, because the streams of a service can
    /// be late by different amounts. Returns what remains of `allowance` after the lines that match
    /// `keep`.
    pub(crate) fn receive_share(
        &mut self,
        run: &mut LineRun,
        allowance: ServiceAllowance,
        memory: &mut StateCharge,
    ) -> ServiceAllowance {
        let allowed = allowance.remaining_part * allowance.fraction * run.bytes as f64;
        let mut missing = allowed;
        for second in paying_seconds(run) {
            if missing <= 0.0 || second == self.first_second - 1 {
                break;
            }
            let rest = allowance.level - self.received_shares.get(second);
            let bytes = rest.clamp(0.0, missing);
            self.received_shares
                .add(second, bytes, self.aged_until, memory);
            missing -= bytes;
        }
        self.received_shares.trim(self.aged_until, memory);
        run.received = allowed - missing;

        let unreserved = self.unreserved_part(allowance.fraction);
        let (income, share) = (run.received * unreserved, allowance.share * unreserved);
        run.spent = -income;
        if income > 0.0 {
            let repaid = income / allowance.remaining_part * FIRST_LINES_SHARE;
            self.first_lines_bytes = (self.first_lines_bytes - repaid).max(0.0);
            self.carried = self
                .balance
                .clamp(BALANCE_RANGE.0 * share, BALANCE_RANGE.1 * share);
            self.balance = self.carried + income;
        }
        ServiceAllowance {
            fraction: allowance.fraction * unreserved,
            share,
            ..allowance
        }
    }

    /// Takes back the income and the charge of a run, which its retry will have again.
    pub(crate) fn refund(&mut self, run: &LineRun, memory: &mut StateCharge) {
        self.balance += run.spent;
        let mut rest = run.received;
        for second in paying_seconds(run) {
            let bytes = rest.min(self.received_shares.get(second));
            self.received_shares
                .add(second, -bytes, self.aged_until, memory);
            rest -= bytes;
        }
    }

    /// The part of the allowed `fraction` that remains after the lines that match `keep`.
    fn unreserved_part(&self, fraction: f64) -> f64 {
        let allowed = fraction * (self.table.bytes + self.table.exempt_bytes);
        let reserved = self.table.exempt_bytes / allowed.max(f64::MIN_POSITIVE);
        (1.0 - reserved).max(UNRESERVED_SHARE_MIN)
    }

    /// Writes the verdicts for the lines of a run, which the table has counted. Returns the bytes
    /// that were charged to the share.
    pub(crate) fn decide(
        &mut self,
        allowance: ServiceAllowance,
        budget: f64,
        lines: &[Candidate],
        selector: &mut LineSelector,
        verdicts: &mut [Verdict],
    ) -> f64 {
        let ServiceAllowance {
            fraction, share, ..
        } = allowance;
        self.update_ceiling(fraction * (self.table.bytes + self.table.exempt_bytes));

        // Within a second, the correction changes only once that second's share is overspent.
        let correction = 1.0 + self.carried.min(self.balance) / (CORRECTION_SECONDS * share);
        let correction = correction.clamp(CORRECTION_RANGE.0, CORRECTION_RANGE.1);
        let corrected = self.ceiling * correction * allowance.remaining_part;
        let burst = share
            * (FIRST_LINES_BYTES / budget).max(FIRST_LINES_SECONDS * (1.0 - fraction).powi(2));
        // A node's own share is tiny until the flood has reached it.
        let first_lines_max =
            (share * FIRST_LINES_SHARE).max(burst.max(allowance.level).min(FIRST_LINES_BYTES));

        let mut spent = 0.0;
        for (line, verdict) in lines.iter().zip(verdicts) {
            let key = line.pattern.as_ref().map(|pattern| pattern.hash);
            let Some(pattern) = key.and_then(|key| self.table.patterns.get_mut(&key)) else {
                continue;
            };
            pattern.decided_lines += 1.0;

            let thinned = (corrected / pattern.bytes).min(1.0);
            let probability = if pattern.bytes <= self.ceiling {
                1.0
            } else if pattern.decided_lines <= FIRST_LINES
                && self.first_lines_bytes < first_lines_max
            {
                // The pattern's own part of the share pays for the rest.
                self.first_lines_bytes += line.bytes * (1.0 - thinned);
                1.0
            } else {
                thinned
            };
            *verdict = selector.select(line.randomness, probability, &mut self.bias);
            spent += line.kept_bytes(*verdict, selector.sample_rate_key_bytes);
        }
        self.balance -= spent;
        spent
    }

    fn update_ceiling(&mut self, target: f64) {
        let inputs = [target, self.table.bytes];
        let mut pairs = inputs.iter().zip(self.ceiling_inputs);
        if pairs.any(|(new, old)| (new - old).abs() > CEILING_TOLERANCE * old) {
            let patterns = self.table.patterns.values();
            // A rare pattern has the volume of a whole line when its next line is judged.
            let volumes = patterns.map(|pattern| {
                let volume = pattern.bytes.max(pattern.line_bytes);
                (volume, pattern.bytes / volume)
            });
            self.ceiling = find_level(volumes.collect(), target);
            self.ceiling_inputs = inputs;
        }
    }
}

/// The seconds whose shares can pay for a run, newest first.
fn paying_seconds(run: &LineRun) -> impl Iterator<Item = i64> + use<> {
    (run.second - WINDOW_SECONDS + 1..=run.second).rev()
}
