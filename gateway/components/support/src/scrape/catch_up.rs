//! Schedules a late scrape of a target that may have had no owner when its last scrape was due.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::clock;

/// The age of the oldest scrape that is made up for. Detecting a failed node takes less time.
const WINDOW: Duration = Duration::from_secs(10);

/// Missed scrapes run in their order at this multiple of the usual rate, so that a node does not
/// start them all at once.
const SPEED_UP: u32 = 4;

/// A late scrape is omitted this close to the next regular one.
const DISTANCE_MIN: Duration = Duration::from_secs(1);

/// The previous owner's timer may have fired this much before the scheduled wall-clock time.
const TIMER_DRIFT: Duration = Duration::from_millis(100);

/// A late scrape by the new owner of a target.
pub(super) struct CatchUp {
    /// The earliest timestamp of the scrape that it replaces, in Unix milliseconds.
    pub(super) due: i64,
    delay: Duration,
    deadline: Instant,
}

impl CatchUp {
    /// Returns `None` if the last scrape was due too long ago, or the next one is due too soon.
    pub(super) fn plan(interval: Duration, until_next: Duration) -> Option<Self> {
        let age = interval.saturating_sub(until_next);
        let delay = WINDOW.min(interval).checked_sub(age)? / SPEED_UP;
        let time_left = until_next.checked_sub(DISTANCE_MIN)?;

        (delay < time_left).then(|| Self {
            due: clock::milliseconds() - (age + TIMER_DRIFT).as_millis() as i64,
            delay,
            deadline: Instant::now() + time_left,
        })
    }

    /// Waits for the scrapes that were due earlier, but never delays the next regular scrape.
    pub(super) async fn wait_for_turn(&self) {
        sleep_until(self.deadline.min(Instant::now() + self.delay)).await;
    }

    /// Whether the next regular scrape is so close that the late one is omitted.
    pub(super) fn has_expired(&self) -> bool {
        Instant::now() > self.deadline
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan_in_seconds(interval: u64, until_next: u64) -> Option<CatchUp> {
        CatchUp::plan(
            Duration::from_secs(interval),
            Duration::from_secs(until_next),
        )
    }

    #[test]
    fn recent_scrapes_are_spread_in_their_order() {
        for (interval, until_next, expected_millis) in [
            (60, 49, None),
            (60, 50, Some(0)),
            (60, 54, Some(1000)),
            (60, 59, Some(2250)),
            (10, 4, Some(1000)),
            (10, 1, None),
            (5, 4, Some(1000)),
            (1, 0, None),
        ] {
            let delay = plan_in_seconds(interval, until_next).map(|plan| plan.delay.as_millis());
            assert_eq!(delay, expected_millis, "{interval}, {until_next}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn expires_before_the_next_regular_scrape() {
        let catch_up = plan_in_seconds(10, 4).unwrap();
        tokio::time::advance(Duration::from_secs(3)).await;
        assert!(!catch_up.has_expired());

        tokio::time::advance(Duration::from_millis(1)).await;
        assert!(catch_up.has_expired());
    }
}
