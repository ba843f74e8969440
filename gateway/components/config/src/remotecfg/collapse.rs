//! Compares the volume of each source and destination that both revisions have.

use engine::batch::{Signal, exporter_type};

use super::{
    decision::{Baseline, COLLAPSED_VOLUME, JUDGED_ITEMS_MIN},
    period::PeriodSummary,
    snapshot::PipelineEnd,
};

/// A rate that has varied by more than this factor also halves by chance. Only a fall below
/// [`COLLAPSED_VOLUME`] counts then.
const EVEN_SPREAD_MAX: f64 = 3.0;

/// A steady source or destination during a trial.
pub(super) struct VolumeComparison {
    /// Its items per second.
    pub(super) rate: f64,
    /// That rate as a fraction of the lowest earlier one.
    pub(super) fraction: f64,
    pub(super) has_collapsed: bool,
}

impl Baseline {
    /// Returns `None` unless both revisions have the component, and it had enough traffic in every
    /// half of the earlier periods.
    pub(super) fn compare_component(
        &self,
        trial: &PeriodSummary,
        key: &(String, Signal),
    ) -> Option<VolumeComparison> {
        let name = name_in_trial(self.periods.last()?, trial, key)?;
        let removed = match trial.ends.get(&name)? {
            PipelineEnd::Source => 0.0,
            PipelineEnd::Destination => removed_input(self.periods.last()?, trial, key.1),
        };
        let earlier = || self.periods.iter().flat_map(|good| good.halves(key));
        let lowest = earlier().reduce(f64::min)? - removed;
        let highest = earlier().reduce(f64::max)? - removed;
        if lowest * trial.seconds < JUDGED_ITEMS_MIN {
            return None;
        }

        let is_even = highest <= EVEN_SPREAD_MAX * lowest;
        let [first, second] = trial.halves(&(name, key.1));
        // Open connections, or the old lines of another file, can fill the first half.
        let has_stopped = is_even && second == 0.0;
        let rate = if has_stopped {
            0.0
        } else {
            first.midpoint(second)
        };
        let limit = if is_even {
            self.min_volume
        } else {
            self.min_volume.min(COLLAPSED_VOLUME)
        };
        Some(VolumeComparison {
            rate,
            fraction: rate / lowest,
            has_collapsed: rate < limit * lowest,
        })
    }
}

/// A destination counts as renamed if exactly one of its protocol and signal has replaced one other.
fn name_in_trial(
    good: &PeriodSummary,
    trial: &PeriodSummary,
    key: &(String, Signal),
) -> Option<String> {
    if trial.ends.contains_key(&key.0) {
        return Some(key.0.clone());
    }
    let only_in = |period: &PeriodSummary, other: &PeriodSummary| -> Vec<String> {
        period
            .rates_of(PipelineEnd::Destination, key.1)
            .map(|(name, _)| name.clone())
            .filter(|name| {
                !other.ends.contains_key(name) && exporter_type(name) == exporter_type(&key.0)
            })
            .collect()
    };
    let mut added = only_in(trial, good);
    let is_pair = added.len() == 1 && only_in(good, trial).len() == 1;
    added.pop().filter(|_| is_pair)
}

/// The rate that a destination may lack because the revision has removed sources.
fn removed_input(good: &PeriodSummary, trial: &PeriodSummary, signal: Signal) -> f64 {
    let only_in = |period: &PeriodSummary, other: &PeriodSummary| {
        period
            .rates_of(PipelineEnd::Source, signal)
            .filter(|(id, _)| !other.components.contains(*id))
            .map(|(_, [first, second])| first.max(second))
            .sum::<f64>()
    };
    (only_in(good, trial) - only_in(trial, good)).max(0.0)
}

/// The share of a signal's volume that must remain. Removed destinations may have received copies,
/// unless others replace them.
pub(super) fn expected_share(good: &PeriodSummary, trial: &PeriodSummary, signal: Signal) -> f64 {
    if trial
        .rates_of(PipelineEnd::Destination, signal)
        .any(|(name, _)| !good.ends.contains_key(name))
    {
        return 1.0;
    }
    let (mut all, mut kept, mut largest) = (0.0, 0.0, 0.0_f64);
    for (name, [first, second]) in good.rates_of(PipelineEnd::Destination, signal) {
        let rate = first.midpoint(second);
        all += rate;
        largest = largest.max(rate);
        if trial.ends.contains_key(name) {
            kept += rate;
        }
    }
    if all > 0.0 {
        largest.max(kept) / all
    } else {
        1.0
    }
}
