//! Limits the memory of a scrape in progress.

use engine::batch::{MemoryBudget, MemoryReservation};

use super::limits::{ExceededLimit, ScrapeError};

/// Growth up to this size is not charged, so that a busy receiver cannot fail ordinary scrapes.
pub(super) const FREE_GROWTH_BYTES: usize = 4 << 20;

/// Charges the memory that a scrape needs beyond the target's last successful one.
pub(super) struct ScrapeMemory {
    reservation: MemoryReservation,
    free_bytes: u64,
    bytes_max: u64,
}

impl ScrapeMemory {
    pub(super) fn new(budget: &MemoryBudget, last_bytes: usize) -> Self {
        Self {
            reservation: budget.empty_reservation(None),
            free_bytes: peak_bytes(last_bytes + FREE_GROWTH_BYTES),
            bytes_max: budget.limit().max(FREE_GROWTH_BYTES as u64),
        }
    }

    /// Raises the reservation for a scrape that now uses `bytes`.
    pub(super) fn cover(&mut self, bytes: usize) -> Result<(), ScrapeError> {
        let bytes = peak_bytes(bytes);
        let missing = bytes.saturating_sub(self.free_bytes + self.reservation.bytes());
        if bytes <= self.bytes_max && (missing == 0 || self.reservation.grow(missing).is_ok()) {
            return Ok(());
        }
        Err(ScrapeError::over(
            ExceededLimit::Body,
            format!(
                "the target's series need at least {bytes} bytes of memory, which are not \
                 available: raise --memory.budget"
            ),
        ))
    }
}

/// Adds the copy that a buffer needs while it grows.
fn peak_bytes(bytes: usize) -> u64 {
    (bytes + bytes / 3) as u64
}
