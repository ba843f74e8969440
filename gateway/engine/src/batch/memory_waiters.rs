//! Waits for memory without polling.

use tokio::sync::{Mutex, Notify};

/// One class for each power of two. The last one also has all larger sizes.
const SIZE_CLASSES: usize = 32;

/// The tasks that wait for the memory of one account.
///
/// Tasks of a similar size wait in order, and only the first of them is woken. A small request
/// therefore never waits behind a large one, and a release wakes few tasks however many wait.
#[derive(Debug, Default)]
pub struct MemoryWaiters {
    turns: [Mutex<()>; SIZE_CLASSES],
    released: Notify,
}

impl MemoryWaiters {
    /// Must be called whenever more memory may be available.
    pub fn wake(&self) {
        self.released.notify_waiters();
    }

    /// Waits until `try_reserve` succeeds, behind other requests of about `bytes`. Cancel-safe.
    pub async fn wait(&self, bytes: u64, mut try_reserve: impl FnMut() -> bool) {
        if try_reserve() {
            return;
        }

        let class = (bytes.max(1).ilog2() as usize).min(SIZE_CLASSES - 1);
        let _turn = self.turns[class].lock().await;
        loop {
            // Created before the attempt, so that a concurrent release is not missed.
            let released = self.released.notified();
            if try_reserve() {
                return;
            }
            released.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures::{FutureExt, poll};

    use crate::batch::MemoryBudget;

    #[tokio::test]
    async fn small_request_passes_large_ones_which_keep_their_order() {
        let budget = MemoryBudget::new(100);
        let mut held = budget.reserve(100).unwrap();
        let mut waiting =
            [80, 80, 80, 10].map(|bytes| budget.reserve_until(bytes, pending()).boxed());
        for request in &mut waiting {
            assert!(poll!(request).is_pending());
        }
        let [cancelled, first, mut second, small] = waiting;

        held.shrink_to(90);
        assert_eq!(small.now_or_never().unwrap().unwrap().bytes(), 10);

        drop((cancelled, held));
        assert!(poll!(&mut second).is_pending());
        first.now_or_never().unwrap().unwrap();
        second.now_or_never().unwrap().unwrap();
        assert_eq!(budget.used(), 0);
    }

    #[tokio::test]
    async fn measurement_wakes_a_request_that_needs_the_overdraft() {
        let budget = MemoryBudget::with_request_max(100, 400);
        budget.set_spare(0);
        assert!(budget.reserve_until(300, ready(())).await.is_err());

        let mut large = budget.reserve_until(300, pending()).boxed();
        assert!(poll!(&mut large).is_pending());
        budget.set_spare(300);
        assert_eq!(large.now_or_never().unwrap().unwrap().bytes(), 300);
    }

    #[tokio::test]
    async fn small_growth_passes_a_new_request_of_the_same_total() {
        let budget = MemoryBudget::new(100);
        let mut others = budget.reserve(80).unwrap();
        let mut message = budget.reserve(20).unwrap();
        let mut new = budget.reserve_until(21, pending()).boxed();
        let mut growth = message.grow_to(21).boxed();
        assert!(poll!(&mut new).is_pending());
        assert!(poll!(&mut growth).is_pending());

        others.shrink_to(79);
        assert!(poll!(&mut growth).is_ready());
    }
}
