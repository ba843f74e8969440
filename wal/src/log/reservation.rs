//! Reservations against a shared memory limit.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Reserved bytes, released on drop.
#[derive(Debug)]
pub(crate) struct MemoryReservation {
    total_bytes: Arc<AtomicUsize>,
    bytes: usize,
}

impl MemoryReservation {
    /// Reserves bytes regardless of the limit.
    pub(crate) fn hold(total_bytes: &Arc<AtomicUsize>, bytes: usize) -> Self {
        total_bytes.fetch_add(bytes, Ordering::AcqRel);
        Self {
            total_bytes: total_bytes.clone(),
            bytes,
        }
    }

    /// Reserves bytes unless the total would exceed `limit`. The first reservation always succeeds.
    pub(crate) fn acquire(
        total_bytes: &Arc<AtomicUsize>,
        bytes: usize,
        limit: usize,
    ) -> Option<Self> {
        let previous_total = total_bytes.fetch_add(bytes, Ordering::AcqRel);
        let reservation = Self {
            total_bytes: total_bytes.clone(),
            bytes,
        };
        (previous_total == 0 || previous_total.saturating_add(bytes) <= limit)
            .then_some(reservation)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.total_bytes.fetch_sub(self.bytes, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservation_is_released_on_drop() {
        let total_bytes = Arc::default();
        let first = MemoryReservation::acquire(&total_bytes, 100, 10).unwrap();
        assert!(
            MemoryReservation::acquire(&total_bytes, 1, 10).is_none(),
            "only the first reservation may exceed the limit"
        );
        let held = MemoryReservation::hold(&total_bytes, 5);
        assert_eq!(
            (first.bytes(), total_bytes.load(Ordering::Relaxed)),
            (100, 105)
        );
        drop((first, held));
        let both = (
            MemoryReservation::acquire(&total_bytes, 5, 10),
            MemoryReservation::acquire(&total_bytes, 5, 10),
        );
        assert!(both.0.is_some() && both.1.is_some());
    }
}
