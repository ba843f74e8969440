//! Limits the rate of the requests that bisections send to a destination.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::Instant,
};

/// The minimum interval between requests, which allows 200 per second. Most of them are small.
const INTERVAL: Duration = Duration::from_millis(5);

/// The most requests in flight, over all tenants.
const CONCURRENCY: usize = 16;

#[derive(Debug)]
pub(crate) struct BisectionRateLimiter {
    permits: Semaphore,
    /// When the next request may start.
    next: Mutex<Instant>,
}

impl Default for BisectionRateLimiter {
    fn default() -> Self {
        Self {
            permits: Semaphore::new(CONCURRENCY),
            next: Mutex::new(Instant::now()),
        }
    }
}

impl BisectionRateLimiter {
    /// Waits until a request may start. Hold the result until the request has ended.
    pub(crate) async fn turn(&self) -> Option<SemaphorePermit<'_>> {
        // The semaphore is never closed.
        let permit = self.permits.acquire().await.ok();
        let turn = {
            let mut next = self.next.lock();
            let turn = Instant::now().max(*next);
            *next = turn + INTERVAL;
            turn
        };
        tokio::time::sleep_until(turn).await;
        permit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn allows_200_requests_per_second() {
        let bisection_limiter = BisectionRateLimiter::default();
        let start = Instant::now();
        let ask = async || {
            let _turn = bisection_limiter.turn().await;
            tokio::time::sleep(Duration::from_millis(1)).await;
        };
        futures::future::join_all((0..400).map(|_| ask())).await;
        let took = start.elapsed();
        let expected = Duration::from_millis(1990)..Duration::from_millis(2100);
        assert!(expected.contains(&took), "{took:?}");
    }
}
