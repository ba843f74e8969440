//! Slows a queue down as its failures accumulate, before it backs off as a whole.

use std::time::Duration;

use tokio::time::Instant;

/// The rounds of failures after which the queue backs off. The pauses between them add up to almost
/// half a backoff, in which a rate limit refills.
const ROUNDS_MAX: u32 = 5;

/// The failed requests that may wait without delaying others. It is the Collector's default
/// `num_consumers`, each of which fails at most once per backoff.
const WAITING_MAX: u32 = 10;

/// The failures of a queue's requests since its last success.
#[derive(Debug, Default)]
pub(super) struct FailureStreak {
    /// The number of requests that have started.
    started: u64,
    /// The requests before this number were in flight at the last round, and do not begin another.
    round_end: u64,
    rounds: u32,
    failures: u32,
    since: Option<Instant>,
    paused_until: Option<Instant>,
    /// The latest backoff, which limits the wait for the request that tests the backend.
    backoff: Duration,
    test_deadline: Option<Instant>,
}

impl FailureStreak {
    /// Returns the number of a request that starts.
    pub(crate) fn record_start(&mut self) -> u64 {
        self.test_deadline = (self.failures > 1).then(|| Instant::now() + self.backoff);
        self.started += 1;
        self.started - 1
    }

    /// The number of the next request.
    pub(crate) fn next_number(&self) -> u64 {
        self.started
    }

    pub(super) fn record_success(&mut self) {
        self.rounds = 0;
        self.failures = 0;
        self.since = None;
        self.test_deadline = None;
    }

    /// Records the failure of a request while others are `waiting` for their retries. Returns whether
    /// it is a new sign of overload.
    pub(crate) fn record_failure(
        &mut self,
        number: u64,
        backoff: Duration,
        waiting: usize,
    ) -> bool {
        self.since.get_or_insert_with(Instant::now);
        self.failures = self.failures.saturating_add(1);
        let is_new = number >= self.round_end;
        if is_new || self.rounds == 0 {
            self.round_end = self.started;
            self.backoff = backoff;
            self.test_deadline = None;
            self.rounds = (self.rounds + 1).min(ROUNDS_MAX);
            if self.rounds > 1 {
                self.pause(backoff / (2 << (ROUNDS_MAX - self.rounds)));
            }
        }

        if waiting < WAITING_MAX as usize {
            return self.failures == 2;
        }
        self.pause(backoff / WAITING_MAX);
        is_new && self.failures == 1
    }

    /// Starts no request for this long.
    pub(super) fn pause(&mut self, duration: Duration) {
        self.paused_until = self.paused_until.max(Some(Instant::now() + duration));
    }

    pub(super) fn end_pause(&mut self) {
        self.paused_until = None;
        self.test_deadline = None;
    }

    pub(crate) fn paused_until(&self) -> Option<Instant> {
        self.paused_until
            .max(self.test_deadline)
            .filter(|until| *until > Instant::now())
    }

    pub(super) fn is_outage(&self) -> bool {
        self.rounds == ROUNDS_MAX
    }

    pub(crate) fn failures(&self) -> u32 {
        self.failures
    }

    /// When the first of the failures occurred.
    pub(crate) fn since(&self) -> Option<Instant> {
        self.since
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKOFF: Duration = Duration::from_secs(160);

    /// Fails a new request, and returns the pause in seconds.
    fn fail(streak: &mut FailureStreak, waiting: usize) -> u64 {
        let number = streak.record_start();
        streak.record_failure(number, BACKOFF, waiting);
        streak
            .paused_until()
            .map_or(0, |until| (until - Instant::now()).as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn pauses_grow_until_the_fifth_round_is_an_outage() {
        let mut streak = FailureStreak::default();
        assert_eq!(
            [0, 1, 2, 3].map(|waiting| fail(&mut streak, waiting)),
            [0, 10, 20, 40]
        );
        assert!(!streak.is_outage());
        fail(&mut streak, 4);
        assert!(streak.is_outage());
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_failures_are_one_round() {
        let mut streak = FailureStreak::default();
        let numbers = [(); 8].map(|()| streak.record_start());
        let overloads = numbers
            .into_iter()
            .filter(|number| streak.record_failure(*number, BACKOFF, 0));
        assert_eq!(overloads.count(), 1);
        assert_eq!(streak.paused_until(), None);
        streak.record_start();
        assert_eq!(streak.paused_until(), Some(Instant::now() + BACKOFF));
    }

    #[tokio::test(start_paused = true)]
    async fn scattered_failures_pause_only_while_ten_requests_wait() {
        let mut streak = FailureStreak::default();
        for waiting in 0..10 {
            assert_eq!(fail(&mut streak, waiting), 0);
            streak.record_success();
        }
        assert_eq!(fail(&mut streak, 10), 16);
    }
}
