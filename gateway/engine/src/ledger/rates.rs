//! The delivery rate of each destination over the last two minutes.

use std::{
    collections::{HashMap, VecDeque},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{INTERVAL, QueueLabels};

/// The averaging window, which covers two scrapes at the default interval.
const WINDOW: Duration = Duration::from_secs(120);

/// A destination that accepts data but delivers none for this long has a rate of zero.
const STALL_TIME: Duration = Duration::from_secs(15);

/// A delivery rate.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct DeliveryRate {
    /// Items per second.
    pub items: f64,
    /// Stored bytes per second.
    pub bytes: f64,
    /// Items per second that the destination accepts from the pipeline.
    pub accepted_items: f64,
}

/// A destination's delivered totals at one time.
#[derive(Clone, Copy, Debug)]
pub(super) struct DeliveredTotals {
    pub(super) accepted: u64,
    pub(super) items: u64,
    pub(super) bytes: u64,
    /// The items in its queue.
    pub(super) queued: u64,
}

/// The samples of the last two minutes for each destination, oldest first.
#[derive(Debug, Default)]
pub(super) struct DeliveryRates(Mutex<HashMap<QueueLabels, VecDeque<(Instant, DeliveredTotals)>>>);

impl DeliveryRates {
    /// Records a sample; call it every [`INTERVAL`]. Destinations that are not listed are removed.
    pub(super) fn observe(&self, now: Instant, delivered: Vec<(QueueLabels, DeliveredTotals)>) {
        let mut known = self.0.lock();
        let mut before = std::mem::replace(&mut *known, HashMap::with_capacity(delivered.len()));
        for (labels, delivered) in delivered {
            // New labels were allocated among temporary data, whose pages they would keep resident.
            let (labels, mut samples) = before
                .remove_entry(&labels)
                .unwrap_or((labels, VecDeque::new()));
            push_sample(&mut samples, now, delivered);
            known.insert(labels, samples);
        }
    }

    /// Records a sample in which no total has changed.
    pub(super) fn repeat(&self, now: Instant) {
        for samples in self.0.lock().values_mut() {
            if let Some(&(_, delivered)) = samples.back() {
                push_sample(samples, now, delivered);
            }
        }
    }

    /// The items per second that a destination accepted, and by which its queue grew, up to the
    /// last sample.
    pub(super) fn sampled_growth(&self, labels: &QueueLabels) -> (f64, f64) {
        let history = self.0.lock();
        let ends = history
            .get(labels)
            .and_then(|samples| samples.front().zip(samples.back()));
        let Some(((start, first), (end, last))) = ends else {
            return (0.0, 0.0);
        };
        let seconds = end.duration_since(*start).max(INTERVAL).as_secs_f64();
        let rate = |now: u64, before: u64| now.saturating_sub(before) as f64 / seconds;
        (
            rate(last.accepted, first.accepted),
            rate(last.queued, first.queued),
        )
    }

    /// The rate of a destination whose current totals are `delivered`.
    pub(super) fn rate_at(
        &self,
        now: Instant,
        labels: &QueueLabels,
        delivered: DeliveredTotals,
    ) -> DeliveryRate {
        let history = self.0.lock();
        let first = history.get(labels).and_then(|samples| samples.front());
        let Some((at, before)) = first else {
            return DeliveryRate::default();
        };
        // A shorter interval would overstate the rate of a new destination.
        let seconds = now.duration_since(*at).max(INTERVAL).as_secs_f64();
        let rate = |now: u64, before: u64| now.saturating_sub(before) as f64 / seconds;

        let mut since_delivery = history[labels]
            .iter()
            .filter(|(_, totals)| totals.items == delivered.items);
        let accepted_then = since_delivery
            .next()
            .map_or(0, |(_, totals)| totals.accepted);
        let is_stalled = since_delivery.any(|(time, totals)| {
            totals.accepted > accepted_then && now.duration_since(*time) >= STALL_TIME
        });
        let base = if is_stalled { &delivered } else { before };

        DeliveryRate {
            items: rate(delivered.items, base.items),
            bytes: rate(delivered.bytes, base.bytes),
            accepted_items: rate(delivered.accepted, before.accepted),
        }
    }
}

fn push_sample(
    samples: &mut VecDeque<(Instant, DeliveredTotals)>,
    now: Instant,
    delivered: DeliveredTotals,
) {
    samples.push_back((now, delivered));
    // Keep one sample from before the window as the base.
    while samples
        .get(1)
        .is_some_and(|(at, _)| now.duration_since(*at) >= WINDOW)
    {
        samples.pop_front();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_covers_only_the_window() {
        let rates = DeliveryRates::default();
        let start = Instant::now();
        let labels = QueueLabels {
            component: "a.b.c".into(),
            signal: "logs",
            tenant: String::new(),
        };
        // Ten items of 100 bytes per second for two minutes, then nothing.
        let at = |second: u64| DeliveredTotals {
            accepted: 10 * second.min(120),
            items: 10 * second.min(120),
            bytes: 1000 * second.min(120),
            queued: 0,
        };
        let mut seen = Vec::new();
        for second in (0..=245).step_by(5) {
            let now = start + Duration::from_secs(second);
            seen.push(rates.rate_at(now, &labels, at(second)).items.round());
            if second <= 150 {
                rates.observe(now, vec![(labels.clone(), at(second))]);
            } else {
                rates.repeat(now);
            }
        }
        assert_eq!((seen[0], seen[1], seen[24]), (0.0, 10.0, 10.0));
        assert_eq!((seen[36], seen[49]), (5.0, 0.0));
        rates.observe(start, Vec::new());
        assert_eq!(
            rates.rate_at(start, &labels, at(9)),
            DeliveryRate::default()
        );

        // The backend goes down after two minutes, and data keeps arriving.
        let outage = |second| DeliveredTotals {
            accepted: 10 * second,
            ..at(second)
        };
        for second in (0..=140).step_by(5) {
            rates.observe(
                start + Duration::from_secs(second),
                vec![(labels.clone(), outage(second))],
            );
        }
        let rate = rates.rate_at(start + Duration::from_secs(140), &labels, outage(140));
        assert_eq!((rate.items, rate.accepted_items), (0.0, 10.0));
    }
}
