//! Limits the memory of the batches that files and container logs collect.
//!
//! A few sources at a time get memory for a large batch. The others forward small batches instead
//! of waiting, because the memory may be held for a pipeline or a tenant that is blocked.

use engine::batch::{MemoryBudget, MemoryReservation};

/// A batch may always use this much memory. Larger batches reserve multiples of it.
const SMALL_BATCH_BYTES: u64 = 24 << 10;

/// The memory reserved for the current batch of one source.
#[derive(Debug)]
pub struct BatchMemory(MemoryReservation);

impl BatchMemory {
    pub(crate) fn new(budget: &MemoryBudget) -> Self {
        Self(budget.empty_reservation(None))
    }

    /// Whether a batch of `bytes` may keep growing. Otherwise, it must be forwarded now.
    #[inline]
    pub fn admits(&mut self, bytes: usize) -> bool {
        // Forwarding copies the batch.
        let needed = 2 * bytes as u64;
        let missing = needed.saturating_sub(SMALL_BATCH_BYTES + self.0.bytes());
        missing == 0
            || self
                .0
                .grow(missing.next_multiple_of(SMALL_BATCH_BYTES))
                .is_ok()
    }

    /// Releases the memory of a batch that has been forwarded or discarded.
    pub fn release(&mut self) {
        self.0.shrink_to(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocked_source_leaves_small_batches_to_the_others() {
        let budget = MemoryBudget::new(1 << 20);
        let mut blocked = BatchMemory::new(&budget);
        let mut other = BatchMemory::new(&budget);
        assert!(blocked.admits(512 << 10));
        assert!(other.admits(12 << 10));
        assert!(!other.admits(64 << 10));

        blocked.release();
        assert_eq!(budget.used(), 0);
        assert!(other.admits(64 << 10));
    }
}
