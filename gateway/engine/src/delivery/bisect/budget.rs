//! Limits how often a queue's records are halved. A record in which every item is bad would
//! otherwise cost two requests per item.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The long-term interval between halvings.
const INTERVAL: Duration = Duration::from_secs(1);

/// The halvings that are possible at once, which find a few bad items among thousands.
const BURST: u32 = 32;

/// What a halving separates. Each kind has its own budget, so that a search that finds no valid item
/// does not prevent one that would.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HalvingKind {
    /// Older from newer samples, which saves the end of a record that is partly out of order.
    Timestamps,
    /// Native histograms from each other. A backend may reject them all.
    Histograms,
    /// Other origins or items.
    Items,
}

/// A token bucket for each kind, kept as the time at which it is full again.
#[derive(Debug, Default)]
pub(crate) struct HalvingBudget(Mutex<[Option<Instant>; 3]>);

impl HalvingBudget {
    /// Uses up one halving, and returns whether there was one.
    pub(crate) fn try_spend(&self, kind: HalvingKind) -> bool {
        let now = Instant::now();
        let full_at = &mut self.0.lock()[kind as usize];
        let next = full_at.map_or(now, |full_at| full_at.max(now)) + INTERVAL;
        let is_available = next <= now + INTERVAL * BURST;
        if is_available {
            *full_at = Some(next);
        }
        is_available
    }

    /// Whether a new budget would allow no more than this one.
    pub(crate) fn is_full(&self) -> bool {
        let full_at = *self.0.lock();
        full_at.iter().flatten().all(|at| *at <= Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn allows_a_burst_and_then_one_halving_per_second() {
        let budget = HalvingBudget::default();
        let spend_all = || {
            (0..100)
                .filter(|_| budget.try_spend(HalvingKind::Items))
                .count()
        };
        assert_eq!(spend_all(), 32);
        assert!(budget.try_spend(HalvingKind::Timestamps));

        tokio::time::sleep(Duration::from_secs(3)).await;
        assert_eq!(spend_all(), 3);
        assert!(!budget.is_full());

        tokio::time::sleep(Duration::from_secs(3600)).await;
        assert!(budget.is_full());
        assert_eq!(spend_all(), 32);
    }
}
