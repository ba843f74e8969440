//! The timer of a tenant's worker, which runs only while the worker has work.

use std::{pin::Pin, time::Duration};

use tokio::time::{Instant, Sleep, sleep};

/// A tick that is later than this delays the following ones.
const LATENESS_MAX: Duration = Duration::from_millis(5);

/// An interval that can pause, and then resumes on its old schedule.
pub(crate) struct WorkTicker {
    period: Duration,
    next: Pin<Box<Sleep>>,
    is_paused: bool,
}

impl WorkTicker {
    /// The first tick is one period from now.
    pub(crate) fn new(period: Duration) -> Self {
        Self {
            period,
            next: Box::pin(sleep(period)),
            is_paused: false,
        }
    }

    /// The time of the next tick.
    pub(crate) fn deadline(&self) -> Instant {
        self.next.deadline()
    }

    /// Schedules the next tick if one is due.
    pub(crate) fn advance(&mut self) {
        let (due, now) = (self.deadline(), Instant::now());
        if let Some(lateness) = now.checked_duration_since(due) {
            let start = if lateness > LATENESS_MAX { now } else { due };
            self.next.as_mut().reset(start + self.period);
        }
    }

    /// Skips the ticks of a pause.
    pub(crate) fn resume(&mut self) {
        let now = Instant::now();
        if let Some(lateness) = now.checked_duration_since(self.deadline()) {
            let phase = Duration::from_nanos((lateness.as_nanos() % self.period.as_nanos()) as u64);
            self.next.as_mut().reset(now + (self.period - phase));
        }
    }

    /// Waits for the next tick, or indefinitely without work. Cancel-safe.
    pub(crate) async fn tick(&mut self, has_work: bool) {
        let was_paused = std::mem::replace(&mut self.is_paused, !has_work);
        if !has_work {
            return std::future::pending().await;
        }
        if was_paused {
            self.resume();
        }
        self.next.as_mut().await;
        self.advance();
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
