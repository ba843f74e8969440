//! The input rate of each component, averaged over whole scrape intervals.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;
use ui::TimeSeries;

use crate::{batch::Signal, ledger::INTERVAL};

/// Items by signal, in the order of `Signal::ALL`.
pub(super) type BySignal<T> = [T; Signal::ALL.len()];

/// The shortest window, in readings: two minutes, or two scrapes at the default interval.
const WINDOW_MIN: usize = 24;

/// Ten minutes of readings, or two scrapes at the longest interval that avoids stale series.
const READINGS_MAX: usize = 121;

/// Recent readings of each component's item counters.
#[derive(Debug, Default)]
pub(super) struct ComponentRates(Mutex<HashMap<Arc<str>, BySignal<Vec<u64>>>>);

impl ComponentRates {
    /// Adds a reading; call it every [`INTERVAL`]. Components that are not listed are removed.
    pub(super) fn record(&self, counters: impl Iterator<Item = (Arc<str>, BySignal<u64>)>) {
        let mut known = self.0.lock();
        let mut before = std::mem::take(&mut *known);
        for (id, items) in counters {
            let mut history = before.remove(&id).unwrap_or_default();
            for (readings, items) in history.iter_mut().zip(items) {
                // A counter restarts if its component is removed and added again.
                if items == 0 || readings.last().is_some_and(|last| *last > items) {
                    readings.clear();
                } else if readings.len() == READINGS_MAX {
                    readings.remove(0);
                }
                readings.push(items);
            }
            known.insert(id, history);
        }
    }

    /// Returns a component's items per second.
    pub(super) fn for_component(&self, id: &str) -> BySignal<f64> {
        let known = self.0.lock();
        let rate = |readings: &Vec<u64>| {
            TimeSeries::rate(
                readings,
                INTERVAL,
                TimeSeries::window_for(readings, WINDOW_MIN),
            )
            .last()
        };
        known
            .get(id)
            .map(|history| history.each_ref().map(rate))
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_scrape_per_minute_has_a_steady_rate() {
        let rates = ComponentRates::default();
        for reading in 0..300 {
            rates.record([("a".into(), [0, reading / 12 * 600, 0, 0])].into_iter());
            if reading > 36 {
                assert_eq!(rates.for_component("a"), [0.0, 10.0, 0.0, 0.0], "{reading}");
            }
        }
    }
}
