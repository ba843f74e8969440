//! Decides whether a configuration delivers as well as the last good one. These are pure functions.

use engine::batch::{Signal, exporter_type};

use super::period::{PeriodSummary, SignalSummary};

/// With fewer items in a period, chance alone halves a signal's volume too often.
const JUDGED_ITEMS_MIN: f64 = 20.0;

/// Traffic seldom falls below this fraction by chance. Another trial would only lose more data.
const COLLAPSED_VOLUME: f64 = 0.05;

/// A backend rejects a few items now and then under any configuration.
const LOST_ITEMS_TOLERATED: f64 = 5.0;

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
    /// Holds the component's ID without its label, which a revision may change.
    Unhealthy(String),
    UnhealthyExporter,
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
    Uncertain(String),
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
        for (id, message) in &period.unhealthy {
            if self
                .periods
                .last()
                .is_some_and(|last| last.unhealthy.contains_key(id))
            {
                continue;
            }
            let is_exporter = exporter_type(id).is_some();
            let unlabelled = id.rsplit_once('.').map_or(id.as_str(), |(name, _)| name);
            found.push(Regression {
                kind: if is_exporter {
                    RegressionKind::UnhealthyExporter
                } else {
                    RegressionKind::Unhealthy(unlabelled.to_owned())
                },
                message: format!("{id} is unhealthy: {message}"),
                may_be_transient: is_exporter,
            });
        }
        for signal in Signal::ALL {
            found.extend(self.compare_signal(period, signal));
            found.extend(self.find_collapse_during_stall(period, signal));
        }
        found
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
            "{signal} arrive at {percent:.0}% of their earlier rate, and min_volume is {min_volume}"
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
            let earlier = &self.periods.last()?.notices;
            let message = match period.notices.difference(earlier).next() {
                Some(notice) => format!("{} ({notice})", describe(volume)),
                None => describe(volume),
            };
            return Some(regression(
                RegressionKind::LowVolume(signal),
                message,
                volume >= COLLAPSED_VOLUME,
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
    fn fraction(
        &self,
        period: &PeriodSummary,
        signal: Signal,
        rate: fn(&SignalSummary) -> f64,
    ) -> Option<f64> {
        let rate_of = |period: &PeriodSummary| rate(&period.signals[signal as usize]);
        let mut rates: Vec<f64> = self.periods.iter().map(rate_of).collect();
        rates.sort_by(f64::total_cmp);
        let median = rates
            .get(rates.len() / 2)?
            .midpoint(rates[(rates.len() - 1) / 2]);
        (median * period.seconds >= JUDGED_ITEMS_MIN).then(|| rate_of(period) / median)
    }

    /// Whether any signal had enough traffic for a comparison of its volume.
    pub(super) fn has_traffic(&self, period: &PeriodSummary) -> bool {
        let is_judged = |signal| {
            self.fraction(period, signal, |rates| rates.volume)
                .is_some()
        };
        Signal::ALL.into_iter().any(is_judged)
    }

    /// Whether a signal has lost more than in any earlier period, both in items and as a share of
    /// its traffic. This also holds for a trial in progress.
    pub(super) fn loses_more(&self, period: &PeriodSummary, signal: Signal) -> bool {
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
                    RegressionKind::UnhealthyExporter => self.has_stall(control),
                    RegressionKind::Lost(signal) => remains(&RegressionKind::Undelivered(signal)),
                    RegressionKind::LowVolume(signal) => {
                        let volume =
                            |period: &PeriodSummary| period.signals[signal as usize].volume;
                        let is_as_low =
                            |good: &PeriodSummary| volume(trial) >= self.min_volume * volume(good);
                        is_as_low(control)
                            || (regression.may_be_transient && self.periods.iter().any(is_as_low))
                    }
                    RegressionKind::Unhealthy(_) | RegressionKind::Undelivered(_) => false,
                }
        };

        let (explained, own): (Vec<_>, Vec<_>) =
            self.compare(trial).into_iter().partition(is_explained);
        if own.is_empty() {
            FailureCause::Outage(describe(&explained))
        } else if own.iter().all(|regression| regression.may_be_transient) {
            FailureCause::Uncertain(describe(&own))
        } else {
            FailureCause::Revision(describe(&own))
        }
    }
}

impl Regression {
    /// Whether data reached a destination's queue, and only its delivery failed.
    pub(super) fn concerns_delivery(&self) -> bool {
        matches!(
            self.kind,
            RegressionKind::UnhealthyExporter | RegressionKind::Undelivered(_)
        )
    }
}

/// Joins the messages of the first few regressions.
pub(super) fn describe(regressions: &[Regression]) -> String {
    let messages = regressions
        .iter()
        .take(4)
        .map(|regression| regression.message.as_str());
    messages.collect::<Vec<_>>().join("; ")
}
