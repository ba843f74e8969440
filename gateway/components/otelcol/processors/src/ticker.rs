//! The timer of a tenant's worker, which runs only while the worker has work.

use std::time::Duration;

use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

/// An interval that can pause, and then resumes on its old schedule.
pub(crate) struct WorkTicker {
    ticks: Interval,
    last_tick: Instant,
    is_paused: bool,
}

impl WorkTicker {
    /// The first tick is one period from now.
    pub(crate) fn new(period: Duration) -> Self {
        let now = Instant::now();
        let mut ticks = interval_at(now + period, period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            ticks,
            last_tick: now,
            is_paused: false,
        }
    }

    /// Waits for the next tick, or indefinitely without work. Cancel-safe.
    pub(crate) async fn tick(&mut self, has_work: bool) {
        let was_paused = std::mem::replace(&mut self.is_paused, !has_work);
        if !has_work {
            return std::future::pending().await;
        }
        if was_paused {
            let period = self.ticks.period();
            let phase = self.last_tick.elapsed().as_nanos() % period.as_nanos();
            self.ticks
                .reset_after(period - Duration::from_nanos(phase as u64));
        }
        self.last_tick = self.ticks.tick().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn ticks_without_work_are_skipped() {
        let started = Instant::now();
        let mut ticker = WorkTicker::new(Duration::from_secs(10));
        tokio::time::timeout(Duration::from_secs(33), ticker.tick(false))
            .await
            .unwrap_err();
        for second in [40, 50] {
            ticker.tick(true).await;
            assert_eq!(started.elapsed().as_secs(), second);
        }
    }
}
