//! Charges the memory of a scrape target to the process's limit.

use engine::{graph::ComponentContext, services::StateBudget};
use protos::StateCharge;
use tokio::time::{Instant, timeout_at};

/// A target may exceed the size that the budget last granted by this fraction (1/n), so that a full
/// budget fails only new and growing targets.
const TOLERANCE_DIVISOR: usize = 8;

/// A target does not fit in the available memory.
#[derive(Debug, thiserror::Error)]
#[error("the target needs at least {bytes} bytes of memory, which are not available: raise {flag}")]
pub struct TargetMemoryError {
    bytes: usize,
    flag: &'static str,
}

/// The memory of one target: its state, and the scrape in progress. The default is unlimited.
#[derive(Debug, Default)]
pub struct TargetMemory {
    budget: StateBudget,
    charge: StateCharge,
    granted: usize,
    /// The largest size since the end of the last scrape.
    peak: usize,
}

impl TargetMemory {
    /// Creates an empty charge for a target of this component.
    pub fn new(ctx: &ComponentContext) -> Self {
        let budget = ctx.services().state_budget().clone();
        Self {
            charge: budget.exact_charge(ctx.id()),
            budget,
            granted: 0,
            peak: 0,
        }
    }

    /// Raises the charge to `bytes`, and waits until `deadline` if memory is short.
    ///
    /// # Errors
    /// If the memory is still not available.
    pub async fn grow_to(
        &mut self,
        bytes: usize,
        deadline: Instant,
    ) -> Result<(), TargetMemoryError> {
        if self.try_grow_to(bytes) {
            return Ok(());
        }

        let budget = self.budget.clone();
        let grown = budget
            .waiters()
            .wait(bytes as u64, || self.try_grow_to(bytes));
        if timeout_at(deadline, grown).await.is_ok() || self.try_grow_to(bytes) {
            return Ok(());
        }

        // Other work needs the memory that the caller now frees.
        self.granted = 0;
        let flag = budget.flag();
        Err(TargetMemoryError { bytes, flag })
    }

    /// Raises the charge to `bytes`, and returns whether the memory is available.
    pub fn try_grow_to(&mut self, bytes: usize) -> bool {
        if bytes <= self.peak {
            return true;
        }
        if self.charge.resize(bytes) {
            self.granted = self.granted.max(bytes);
        } else if bytes <= self.granted + self.granted / TOLERANCE_DIVISOR {
            self.charge.set(bytes);
        } else {
            return false;
        }
        self.peak = bytes;
        true
    }

    /// Ends a scrape, after which the target holds `bytes`.
    pub fn end_scrape(&mut self, bytes: usize) {
        // The samples of the next scrape may take as much again. Other targets may use the rest of
        // the peak by then, so it must be requested again.
        self.granted = self.granted.min(2 * bytes);
        self.peak = bytes;
        self.charge.set(bytes);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use engine::{batch::MemoryBudget, services::Services, telemetry::LogHandle};
    use tokio::time::sleep;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const MIB: usize = 1 << 20;
    const LIMIT: u64 = 256 << 20;

    fn create_context() -> (ComponentContext, StateBudget) {
        let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
        let budget = services.state_budget().clone();
        budget.follow_process(0, LIMIT);
        (
            ComponentContext::alone("prometheus.scrape.test", services),
            budget,
        )
    }

    #[tokio::test(start_paused = true)]
    async fn scrape_waits_for_memory() {
        let (ctx, _) = create_context();
        let [mut first, mut second] = [&ctx; 2].map(TargetMemory::new);
        let start = Instant::now();
        first.grow_to(120 * MIB, start).await.unwrap();

        let release = async {
            sleep(5 * SECOND).await;
            first.end_scrape(0);
        };
        let (result, ()) = tokio::join!(second.grow_to(120 * MIB, start + 9 * SECOND), release);
        result.unwrap();
        assert_eq!(start.elapsed(), 5 * SECOND);

        let error = first.grow_to(120 * MIB, start + 20 * SECOND).await;
        assert!(
            error
                .unwrap_err()
                .to_string()
                .ends_with("raise --memory.limit")
        );
    }

    #[tokio::test(start_paused = true)]
    async fn full_memory_fails_only_growing_targets_and_too_many_small_ones() {
        let (ctx, budget) = create_context();
        let now = Instant::now();
        let mut known = TargetMemory::new(&ctx);
        known.grow_to(40 * MIB, now).await.unwrap();
        known.end_scrape(30 * MIB);
        budget.follow_process(LIMIT, LIMIT);
        // The target is down for one scrape.
        known.end_scrape(30 * MIB);

        known.grow_to(44 * MIB, now).await.unwrap();
        known.end_scrape(30 * MIB);
        assert!(known.grow_to(48 * MIB, now).await.is_err());

        let mut small = [&ctx; 100].map(TargetMemory::new);
        let mut accepted = 0;
        for target in &mut small {
            accepted += usize::from(target.grow_to(MIB / 2, now).await.is_ok());
        }
        assert!((10..=16).contains(&accepted), "{accepted}");
    }
}
