//! How fast what was refused is looked through: beside everything else, and at the cost of so many requests a
//! second.

use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};

use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::Instant,
};

/// The least time between two requests: so a destination gets at most two hundred a second, and mostly these are
/// small.
const BETWEEN: Duration = Duration::from_millis(5);

/// Requests that may be under way at once, of all tenants.
const AT_ONCE: usize = 16;

/// The pace at which a destination is asked about what it refused.
#[derive(Debug)]
pub(crate) struct BisectionRateLimiter {
    places: Semaphore,
    /// When the next request may go.
    next: Mutex<Instant>,
}

impl Default for BisectionRateLimiter {
    fn default() -> Self {
        Self {
            places: Semaphore::new(AT_ONCE),
            next: Mutex::new(Instant::now()),
        }
    }
}

impl BisectionRateLimiter {
    /// Waits for the turn of a request, which lasts for as long as this is held.
    pub(crate) async fn turn(&self) -> Option<SemaphorePermit<'_>> {
        // Closed only when the process ends.
        let permit = self.places.acquire().await.ok();
        let turn = {
            let mut next = self.next.lock().unwrap_or_else(PoisonError::into_inner);
            let turn = Instant::now().max(*next);
            *next = turn + BETWEEN;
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
    async fn a_destination_is_asked_so_often_a_second_and_no_more() {
        let (pace, began) = (BisectionRateLimiter::default(), Instant::now());
        let ask = async || {
            let _turn = pace.turn().await;
            tokio::time::sleep(Duration::from_millis(1)).await;
        };
        futures::future::join_all((0..400).map(|_| ask())).await;
        let took = began.elapsed();
        let expected = Duration::from_millis(1990)..Duration::from_millis(2100);
        assert!(expected.contains(&took), "{took:?}");
    }
}
