//! Summarises the snapshots of one period.

use std::collections::{BTreeMap, BTreeSet};

use engine::{
    batch::Signal,
    services::{ProblemId, ProblemKind},
};

use super::snapshot::{DeliverySnapshot, PipelineEnd};

/// How one configuration behaved during a period.
#[derive(Clone, Debug, Default)]
pub(super) struct PeriodSummary {
    pub(super) seconds: f64,
    /// Indexed like [`Signal::ALL`].
    pub(super) signals: [SignalSummary; Signal::ALL.len()],
    pub(super) components: BTreeSet<String>,
    pub(super) ends: BTreeMap<String, PipelineEnd>,
    /// The items per second of each source and destination, in each half of the period.
    pub(super) rates: BTreeMap<(String, Signal), [f64; 2]>,
    /// The problems that occurred in the second half.
    pub(super) problems: BTreeMap<ProblemId, ObservedProblem>,
    /// The problems after a tenth of the period, when a load has taken effect.
    pub(super) early_problems: BTreeSet<ProblemId>,
}

/// A problem during one period.
#[derive(Clone, Debug)]
pub(super) struct ObservedProblem {
    pub(super) description: String,
    pub(super) is_lasting: bool,
}

/// The rates of one signal, in items per second.
#[derive(Clone, Debug, Default)]
pub(super) struct SignalSummary {
    /// New items that were delivered or queued. An outage and its catch-up do not change this.
    pub(super) volume: f64,
    /// The delivered part of the volume.
    pub(super) delivered: f64,
    pub(super) lost: f64,
    /// A message for each destination that queues this signal without delivering it.
    pub(super) stalls: BTreeMap<String, String>,
}

impl PeriodSummary {
    pub(super) fn new(snapshots: &[DeliverySnapshot]) -> Self {
        let [first, .., last] = snapshots else {
            return Self::default();
        };
        // The first half includes the start of components, and requests of their predecessors.
        let second_half = &snapshots[(snapshots.len() - 1) / 2..];
        let seconds = (last.time - first.time).as_secs_f64().max(f64::EPSILON);
        let rate = |from: u64, to: u64| to.saturating_sub(from) as f64 / seconds;

        let signals = Signal::ALL.map(|signal| {
            let (delivered_before, queued_before) = sum_queues(first, signal);
            let (delivered, queued) = sum_queues(last, signal);
            let volume = rate(delivered_before + queued_before, delivered + queued);
            SignalSummary {
                volume,
                delivered: rate(delivered_before, delivered).min(volume),
                lost: rate(first.lost[signal as usize], last.lost[signal as usize]),
                stalls: find_stalls(&second_half[0], last, signal),
            }
        });

        let middle = &second_half[0];
        let keys = last.received.keys().chain(last.queues.keys());
        let rates = keys
            .filter(|key| last.ends.contains_key(&key.0))
            .map(|key| {
                let halves = [(first, middle), (middle, last)].map(|(from, to)| {
                    let seconds = (to.time - from.time).as_secs_f64().max(f64::EPSILON);
                    to.items(key).saturating_sub(from.items(key)) as f64 / seconds
                });
                (key.clone(), halves)
            });
        Self {
            seconds,
            signals,
            components: last.components.clone(),
            ends: last.ends.clone(),
            rates: rates.collect(),
            problems: observe_problems(snapshots, second_half),
            early_problems: snapshots[(snapshots.len() - 1).div_ceil(10)]
                .problems
                .keys()
                .cloned()
                .collect(),
        }
    }

    /// The rates of a source or destination in each half.
    pub(super) fn halves(&self, key: &(String, Signal)) -> [f64; 2] {
        self.rates.get(key).copied().unwrap_or_default()
    }

    /// The sources or destinations of a signal, with their rates in each half.
    pub(super) fn rates_of(
        &self,
        end: PipelineEnd,
        signal: Signal,
    ) -> impl Iterator<Item = (&String, [f64; 2])> {
        self.rates
            .iter()
            .filter(move |(key, _)| key.1 == signal && self.ends.get(&key.0) == Some(&end))
            .map(|(key, halves)| (&key.0, *halves))
    }

    pub(super) fn first_stall(&self) -> Option<&String> {
        self.signals
            .iter()
            .find_map(|signal| signal.stalls.values().next())
    }
}

fn observe_problems(
    all: &[DeliverySnapshot],
    second_half: &[DeliverySnapshot],
) -> BTreeMap<ProblemId, ObservedProblem> {
    let latest: BTreeMap<_, _> = second_half
        .iter()
        .flat_map(|snapshot| &snapshot.problems)
        .collect();
    let observed = latest.into_iter().filter_map(|(id, description)| {
        let share = |snapshots: &[DeliverySnapshot]| {
            let listed = snapshots
                .iter()
                .filter(|snapshot| snapshot.problems.contains_key(id));
            listed.count() as f64 / snapshots.len() as f64
        };
        let is_lasting = match id.kind {
            // One refusal is listed for a minute, which can outlast a period or a revert.
            ProblemKind::Refusing => {
                let component = id.component.as_ref()?;
                let [start, middle, end] = [all.first()?, second_half.first()?, all.last()?]
                    .map(|snapshot| snapshot.refused.get(component).copied().unwrap_or(0));
                if middle == end {
                    return None;
                }
                start < middle && share(second_half) > 0.5
            }
            // One invalid item is listed for two minutes.
            ProblemKind::BadInput => share(second_half) >= 1.0,
            // A component that keeps failing is briefly healthy after each restart.
            _ => share(second_half) > 0.5,
        };
        let problem = ObservedProblem {
            description: description.clone(),
            is_lasting,
        };
        Some((id.clone(), problem))
    });
    observed.collect()
}

/// The delivered and the queued items of a signal.
fn sum_queues(snapshot: &DeliverySnapshot, signal: Signal) -> (u64, u64) {
    let queues = snapshot.queues.iter().filter(|(key, _)| key.1 == signal);
    queues.fold((0, 0), |(delivered, queued), (_, totals)| {
        (delivered + totals.delivered, queued + totals.queued)
    })
}

/// Checks each destination separately, because a working one would hide a broken one in a sum.
fn find_stalls(
    from: &DeliverySnapshot,
    to: &DeliverySnapshot,
    signal: Signal,
) -> BTreeMap<String, String> {
    let stalls = to.destinations.iter().filter_map(|destination| {
        let key = (destination.clone(), signal);
        let now = to.queues.get(&key)?;
        let before = from.queues.get(&key).cloned().unwrap_or_default();
        let is_overdue = now.queued > 0 && (before.queued > 0 || now.failure.is_some());
        (is_overdue && now.delivered == before.delivered).then(|| {
            let cause = now.failure.as_deref().unwrap_or("no request has completed");
            let message = format!("{destination} queues {signal} without delivering them: {cause}");
            (destination.clone(), message)
        })
    });
    stalls.collect()
}
