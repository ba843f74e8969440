//! Reservations against a shared memory limit.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Reserved bytes, released on drop.
#[derive(Debug)]
pub(crate) struct MemoryReservation {
    all: Arc<AtomicUsize>,
    bytes: usize,
}

impl MemoryReservation {
    /// Reserves bytes regardless of the limit.
    pub(crate) fn hold(all: &Arc<AtomicUsize>, bytes: usize) -> Self {
        all.fetch_add(bytes, Ordering::AcqRel);
        Self {
            all: all.clone(),
            bytes,
        }
    }

    /// Reserves bytes unless the total would exceed `limit`. The first reservation always succeeds.
    pub(crate) fn acquire(all: &Arc<AtomicUsize>, bytes: usize, limit: usize) -> Option<Self> {
        let before = all.fetch_add(bytes, Ordering::AcqRel);
        let share = Self {
            all: all.clone(),
            bytes,
        };
        (before == 0 || before.saturating_add(bytes) <= limit).then_some(share)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.all.fetch_sub(self.bytes, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservation_is_released_on_drop() {
        let all = Arc::default();
        let first = MemoryReservation::acquire(&all, 100, 10).unwrap();
        assert!(
            MemoryReservation::acquire(&all, 1, 10).is_none(),
            "only the first reservation may exceed the limit"
        );
        let held = MemoryReservation::hold(&all, 5);
        assert_eq!((first.bytes(), all.load(Ordering::Relaxed)), (100, 105));
        drop((first, held));
        let both = (
            MemoryReservation::acquire(&all, 5, 10),
            MemoryReservation::acquire(&all, 5, 10),
        );
        assert!(both.0.is_some() && both.1.is_some());
    }
}
