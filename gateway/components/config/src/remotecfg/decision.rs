//! Decides whether a configuration delivers as well as the last good one. These are pure functions.

use engine::{
    batch::Signal,
    services::{ProblemId, ProblemKind},
};

use super::{
    collapse::expected_share,
    new_problems::has_problem,
    period::{PeriodSummary, SignalSummary},
    snapshot::PipelineEnd,
};

/// With fewer items in a period, chance alone halves a signal's volume too often.
pub(super) const JUDGED_ITEMS_MIN: f64 = 20.0;

/// Traffic seldom falls below this fraction by chance. Another trial would only lose more data.
pub(super) const COLLAPSED_VOLUME: f64 = 0.05;

/// A backend rejects a few items now and then under any configuration.
const LOST_ITEMS_TOLERATED: f64 = 5.0;

/// Leaves space for the advice that follows, within the 1,024 bytes that every server keeps.
const DESCRIPTION_BYTES_MAX: usize = 850;

/// A way in which a period was worse than the baseline.
#[derive(Clone, Debug)]
pub(super) struct Regression {
    kind: RegressionKind,
    message: String,
    /// Whether an outage or a lull that ended with the trial can explain it.
    may_be_transient: bool,
}

#[derive(Clone, Debug, PartialEq)]
enum RegressionKind {
    Problem(ProblemId),
    /// Of a source or destination.
    Collapse((String, Signal)),
    Undelivered(Signal),
    Lost(Signal),
    LowVolume(Signal),
}

/// The cause of a failed trial, with its description.
#[derive(Debug)]
pub(super) enum FailureCause {
    /// The last good configuration fails in the same way.
    Outage(String),
    /// The revision, or an outage that ended with the trial.
    Uncertain(Vec<Regression>),
    Revision(String),
}

/// The standard that a trial must meet.
#[derive(Debug)]
pub(super) struct Baseline {
    /// Recent periods of the last good configuration, oldest first.
    pub(super) periods: Vec<PeriodSummary>,
    pub(super) min_volume: f64,
}

impl Baseline {
    /// The regressions of a period. A trial passes if it has none.
    pub(super) fn compare(&self, period: &PeriodSummary) -> Vec<Regression> {
        let mut found = Vec::new();
        for (id, problem) in self.new_problems(period) {
            if !self.is_tolerated(id, period) {
                // The other kinds depend on clients, targets or backends.
                let is_local = matches!(
                    id.kind,
                    ProblemKind::ComponentFailed | ProblemKind::TargetFailed | ProblemKind::NoMatch
                );
                found.push(Regression {
                    kind: RegressionKind::Problem(id.clone()),
                    message: problem.description.clone(),
                    may_be_transient: !(is_local && period.early_problems.contains(id)),
                });
            }
        }
        for signal in Signal::ALL {
            found.extend(self.compare_signal(period, signal));
            found.extend(self.find_collapse_during_stall(period, signal));
        }
        // A loss ends a trial early, possibly before the next scrape.
        if !self.is_losing(period) {
            found.extend(self.find_collapses(period));
        }
        found
    }

    fn find_collapses(&self, period: &PeriodSummary) -> Vec<Regression> {
        let keys = self
            .periods
            .last()
            .into_iter()
            .flat_map(|good| good.rates.keys());
        keys.filter_map(|key| {
            let volume = self.compare_component(period, key)?;
            volume.has_collapsed.then(|| Regression {
                kind: RegressionKind::Collapse(key.clone()),
                message: format!(
                    "{}: {}",
                    key.0,
                    self.describe_volume(key.1, volume.fraction)
                ),
                may_be_transient: true,
            })
        })
        .collect()
    }

    /// Describes a stalled destination. One that was already dead is skipped while others deliver,
    /// because it would block every revision.
    fn find_stall(&self, period: &PeriodSummary, signal: Signal) -> Option<String> {
        let stalls = &period.signals[signal as usize].stalls;
        for (destination, message) in stalls {
            let earlier: Vec<Option<&String>> = self
                .periods
                .iter()
                .map(|good| good.signals[signal as usize].stalls.get(destination))
                .collect();
            // A new error suggests that the revision has changed the destination.
            let was_dead = !earlier.contains(&None) && earlier.contains(&Some(message));
            if !was_dead {
                return Some(message.clone());
            }
        }
        let delivers = period.signals.iter().any(|rates| rates.delivered > 0.0);
        stalls.values().next().filter(|_| !delivers).cloned()
    }

    pub(super) fn has_stall(&self, period: &PeriodSummary) -> bool {
        Signal::ALL
            .into_iter()
            .any(|signal| self.find_stall(period, signal).is_some())
    }

    /// An outage must not excuse a filter that drops everything, because each trial loses data.
    fn find_collapse_during_stall(
        &self,
        period: &PeriodSummary,
        signal: Signal,
    ) -> Option<Regression> {
        let is_stalled = self.find_stall(period, signal).is_some();
        let volume = self.fraction(period, signal, |rates| rates.volume)?;
        (is_stalled && volume < self.min_volume.min(COLLAPSED_VOLUME)).then(|| Regression {
            kind: RegressionKind::LowVolume(signal),
            message: self.describe_volume(signal, volume),
            // Backpressure from a full queue has the same effect.
            may_be_transient: true,
        })
    }

    fn describe_volume(&self, signal: Signal, fraction: f64) -> String {
        let percent = fraction * 100.0;
        let min_volume = self.min_volume;
        format!(
            "{signal} arrive at {percent:.0}% of their earlier rate, and corten:min_volume is {min_volume}"
        )
    }

    /// Returns only the first regression, because each can cause the later ones.
    fn compare_signal(&self, period: &PeriodSummary, signal: Signal) -> Option<Regression> {
        let now = &period.signals[signal as usize];
        let regression = |kind, message, may_be_transient| Regression {
            kind,
            message,
            may_be_transient,
        };
        if let Some(stall) = self.find_stall(period, signal) {
            return Some(regression(RegressionKind::Undelivered(signal), stall, true));
        }
        if self.loses_more(period, signal) {
            let items = now.lost * period.seconds;
            let message = format!(
                "{items:.0} items of {signal} were dropped or rejected, which is more than before"
            );
            return Some(regression(RegressionKind::Lost(signal), message, false));
        }

        let describe = |fraction: f64| self.describe_volume(signal, fraction);
        let volume = self.fraction(period, signal, |rates| rates.volume)?;
        if volume < self.min_volume {
            let removed = self
                .periods
                .last()?
                .rates_of(PipelineEnd::Source, signal)
                .find(|(id, _)| !period.components.contains(*id));
            let cause = removed
                .map(|(id, _)| format!(" ({id} was removed)"))
                .unwrap_or_default();
            // The median may be that of a burst.
            let was_as_low = self
                .periods
                .iter()
                .any(|good| now.volume > COLLAPSED_VOLUME * good.signals[signal as usize].volume);
            return Some(regression(
                RegressionKind::LowVolume(signal),
                describe(volume) + &cause,
                was_as_low,
            ));
        }
        let delivered = self.fraction(period, signal, |rates| rates.delivered)?;
        (delivered < self.min_volume).then(|| {
            regression(
                RegressionKind::Undelivered(signal),
                describe(delivered),
                true,
            )
        })
    }

    /// A rate as a fraction of its earlier median, or `None` if there was too little traffic.
    pub(super) fn fraction(
        &self,
        period: &PeriodSummary,
        signal: Signal,
        rate: fn(&SignalSummary) -> f64,
    ) -> Option<f64> {
        let rate_of = |period: &PeriodSummary| rate(&period.signals[signal as usize]);
        let mut rates: Vec<f64> = self
            .periods
            .iter()
            .map(|good| rate_of(good) * expected_share(good, period, signal))
            .collect();
        rates.sort_by(f64::total_cmp);
        let median = rates
            .get(rates.len() / 2)?
            .midpoint(rates[(rates.len() - 1) / 2]);
        (median * period.seconds >= JUDGED_ITEMS_MIN).then(|| rate_of(period) / median)
    }

    pub(super) fn is_losing(&self, period: &PeriodSummary) -> bool {
        Signal::ALL
            .into_iter()
            .any(|signal| self.loses_more(period, signal))
    }

    /// Whether a signal has lost more than in any earlier period, both in items and as a share of
    /// its traffic. This also holds for a trial in progress.
    fn loses_more(&self, period: &PeriodSummary, signal: Signal) -> bool {
        let now = &period.signals[signal as usize];
        let items = (now.volume + now.lost) * period.seconds;
        let expected = self.periods.iter().map(|earlier| {
            let rates = &earlier.signals[signal as usize];
            let share = rates.lost / (rates.volume + rates.lost).max(f64::EPSILON);
            (share * items).max(rates.lost * earlier.seconds)
        });
        let expected = expected.fold(0.0, f64::max);
        // The square root is the standard deviation of a count of independent events.
        let limit = 1.5 * expected + 3.0 * expected.sqrt() + LOST_ITEMS_TOLERATED;
        (now.lost * period.seconds).round() > limit
    }

    /// Finds the cause of a failed trial. `control` is the period after the revert.
    pub(super) fn find_cause(
        &self,
        trial: &PeriodSummary,
        control: &PeriodSummary,
    ) -> FailureCause {
        let remaining = self.compare(control);
        let remains = |kind: &RegressionKind| remaining.iter().any(|other| other.kind == *kind);
        let is_explained = |regression: &Regression| {
            remains(&regression.kind)
                || match regression.kind {
                    RegressionKind::Problem(ref id) => {
                        has_problem(control, id, trial)
                            || (regression.concerns_delivery() && self.has_stall(control))
                    }
                    // In the first half, sources catch up and clients reconnect.
                    RegressionKind::Collapse(ref key) => {
                        self.compare_component(trial, key).is_some_and(|volume| {
                            volume.rate >= self.min_volume * control.halves(key)[1]
                        })
                    }
                    RegressionKind::Lost(signal) => remains(&RegressionKind::Undelivered(signal)),
                    RegressionKind::LowVolume(signal) => {
                        let volume =
                            |period: &PeriodSummary| period.signals[signal as usize].volume;
                        let is_as_low =
                            |good: &PeriodSummary| volume(trial) >= self.min_volume * volume(good);
                        is_as_low(control)
                            || (regression.may_be_transient && self.periods.iter().any(is_as_low))
                    }
                    RegressionKind::Undelivered(_) => false,
                }
        };

        // A problem that the revision has caused ends with the revert.
        let is_uncertain = |regression: &Regression| {
            regression.may_be_transient
                || matches!(&regression.kind, RegressionKind::Problem(id) if control.early_problems.contains(id))
        };

        let (explained, own): (Vec<_>, Vec<_>) =
            self.compare(trial).into_iter().partition(is_explained);
        if own.is_empty() {
            FailureCause::Outage(describe(&explained))
        } else if own.iter().all(is_uncertain) {
            FailureCause::Uncertain(own)
        } else {
            FailureCause::Revision(describe(&own))
        }
    }
}

impl Regression {
    /// Whether data reached a destination's queue, and only its delivery failed.
    pub(super) fn concerns_delivery(&self) -> bool {
        self.is_failing_destination() || matches!(self.kind, RegressionKind::Undelivered(_))
    }

    fn is_failing_destination(&self) -> bool {
        matches!(&self.kind, RegressionKind::Problem(id) if id.kind == ProblemKind::DestinationFailing)
    }

    /// Whether the previous trial failed in the same way. Among many sources, one or another often
    /// has a lull.
    pub(super) fn repeats(&self, earlier: &[Self]) -> bool {
        earlier.iter().any(|other| other.kind == self.kind)
    }
}

/// Joins the messages of the first few regressions.
pub(super) fn describe(regressions: &[Regression]) -> String {
    // A stall quotes the destination's error too, so that comes last.
    let mut sorted = Vec::from_iter(regressions);
    sorted.sort_by_key(|regression| regression.is_failing_destination());
    let messages = sorted
        .iter()
        .take(4)
        .map(|regression| regression.message.as_str());
    let mut description = messages.collect::<Vec<_>>().join("; ");
    description.truncate(description.floor_char_boundary(DESCRIPTION_BYTES_MAX));
    description
}
