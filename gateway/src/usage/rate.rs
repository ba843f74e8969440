//! The recent rate of a group, over 90 seconds or the last interval of a slower sender.

use std::{collections::VecDeque, time::Duration};

use super::ROUND;

/// The time over which a rate is averaged, unless the sender's interval is longer. A change is
/// complete two rounds later, so within two minutes.
pub const RATE_WINDOW: Duration = Duration::from_secs(90);

const WINDOW_ROUNDS: u32 = (RATE_WINDOW.as_secs() / ROUND.as_secs()) as u32;

/// The number and the items of each recent round that had any. The first only marks the start of
/// the period, so that the period spans whole intervals of the sender.
#[derive(Debug, Default)]
pub(super) struct RecentRate(VecDeque<(u32, f32)>);

impl RecentRate {
    /// Counts the items of a round. Rounds are numbered from 1.
    pub(super) fn add(&mut self, round: u32, items: f64) {
        match self.0.back_mut() {
            Some((last, sum)) if *last == round => *sum += items as f32,
            _ => self.0.push_back((round, items as f32)),
        }
        let start = self.period_start(round);
        self.0.drain(..start);
    }

    /// The position of the newest entry before the window. At least two entries follow from there.
    fn period_start(&self, round: u32) -> usize {
        let earlier = self
            .0
            .partition_point(|(number, _)| number + WINDOW_ROUNDS <= round);
        earlier
            .saturating_sub(1)
            .min(self.0.len().saturating_sub(2))
    }

    /// The items per second at the end of `round`.
    pub(super) fn per_second(&self, round: u32) -> f64 {
        let start = self.period_start(round);
        let (Some(&(first, _)), Some(&(last, last_items))) = (self.0.get(start), self.0.back())
        else {
            return 0.0;
        };
        let later = self.0.range(start + 1..);
        let gaps = self.0.range(start..).zip(later.clone());
        let interval = gaps.map(|(one, next)| next.0 - one.0).max().unwrap_or(0);
        let silence = round - last;
        if silence >= WINDOW_ROUNDS && silence + 1 >= 2 * interval {
            return 0.0;
        }

        let (items, rounds) = if interval == 0 {
            (last_items, round.min(WINDOW_ROUNDS))
        } else {
            let overdue = (silence + 1).saturating_sub(interval);
            (later.map(|(_, items)| items).sum(), last - first + overdue)
        };
        f64::from(items) / (f64::from(rounds) * ROUND.as_secs_f64())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_of_a_stopped_sender_falls_evenly() {
        let mut rate = RecentRate::default();
        (1..=20).for_each(|round| rate.add(round, 900.0));
        let rates = [20, 22, 24, 26].map(|round| rate.per_second(round));
        assert_eq!(rates, [60.0, 40.0, 20.0, 0.0]);
    }

    #[test]
    fn rate_is_steady_and_follows_a_fall_within_two_minutes_or_two_scrapes() {
        for interval in [1, 2, 3, 4, 6, 20] {
            let settling = WINDOW_ROUNDS.max(2 * interval);
            let mut rate = RecentRate::default();
            for (phase, per_second) in [(0, 100.0), (1, 10.0), (2, 0.0)] {
                for step in 1..=120_u32 {
                    let round = 120 * phase + step;
                    if step.is_multiple_of(interval) && per_second > 0.0 {
                        rate.add(round, per_second * f64::from(15 * interval));
                    }
                    let found = rate.per_second(round);
                    // The first interval of a phase still belongs to the previous one.
                    let is_settled = step >= settling + interval * u32::from(per_second > 0.0);
                    assert!(
                        !is_settled || (found - per_second).abs() < 0.01,
                        "{found} in round {round} at an interval of {interval}"
                    );
                }
            }
        }
    }
}
