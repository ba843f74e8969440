//! Limits how often a queue's records are halved. A record in which every item is bad would
//! otherwise cost two requests per item.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The long-term interval between halvings.
const INTERVAL: Duration = Duration::from_secs(1);

/// The halvings that are possible at once, which find a few bad items among thousands.
const BURST: u32 = 32;

/// A token bucket, kept as the time at which it is full again.
#[derive(Debug, Default)]
pub(crate) struct HalvingBudget(Mutex<Option<Instant>>);

impl HalvingBudget {
    /// Uses up one halving, and returns whether there was one.
    pub(crate) fn try_spend(&self) -> bool {
        let now = Instant::now();
        let mut full_at = self.0.lock();
        let next = full_at.map_or(now, |full_at| full_at.max(now)) + INTERVAL;
        let is_available = next <= now + INTERVAL * BURST;
        if is_available {
            *full_at = Some(next);
        }
        is_available
    }

    /// Whether a new budget would allow no more than this one.
    pub(crate) fn is_full(&self) -> bool {
        self.0.lock().is_none_or(|at| at <= Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn allows_a_burst_and_then_one_halving_per_second() {
        let budget = HalvingBudget::default();
        let spend_all = || (0..100).filter(|_| budget.try_spend()).count();
        assert_eq!(spend_all(), 32);

        tokio::time::sleep(Duration::from_secs(3)).await;
        assert_eq!(spend_all(), 3);
        assert!(!budget.is_full());

        tokio::time::sleep(Duration::from_secs(3600)).await;
        assert!(budget.is_full());
        assert_eq!(spend_all(), 32);
    }
}
