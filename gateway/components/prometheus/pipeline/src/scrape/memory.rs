//! Limits the memory of a scrape in progress.

use engine::batch::{MemoryBudget, MemoryReservation};

use super::{
    collect::ScrapeCollector,
    limits::{ExceededLimit, ScrapeError},
};

/// Growth up to this size is not charged, so that a busy receiver cannot fail ordinary scrapes.
pub(super) const FREE_GROWTH_BYTES: usize = 4 << 20;

/// Memory up to this multiple of the response's size is charged only to the state budget. A target
/// with millions of ordinary series must work with the default budget for requests.
const FREE_EXPANSION: usize = 32;

/// Charges the memory that a scrape needs beyond the target's last successful one.
pub(super) struct ScrapeMemory {
    reservation: MemoryReservation,
    free_bytes: u64,
    bytes_max: u64,
    response_bytes: usize,
}

impl ScrapeMemory {
    pub(super) fn new(budget: &MemoryBudget, last_bytes: usize) -> Self {
        Self {
            reservation: budget.empty_reservation(None),
            free_bytes: peak_bytes(last_bytes + FREE_GROWTH_BYTES),
            bytes_max: budget.limit().max(FREE_GROWTH_BYTES as u64),
            response_bytes: 0,
        }
    }

    /// Counts uncompressed bytes of the response.
    pub(super) fn add_response_bytes(&mut self, bytes: usize) {
        self.response_bytes += bytes;
    }

    /// Raises the reservation for a scrape that now uses `bytes`.
    pub(super) fn cover(&mut self, bytes: usize) -> Result<(), ScrapeError> {
        let bytes = peak_bytes(bytes.saturating_sub(self.response_bytes * FREE_EXPANSION));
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

/// Charges the whole scrape to the state budget. A small target that has not grown always succeeds,
/// so that a runaway target does not fail the others.
pub(super) fn charge_state(collector: &mut ScrapeCollector) -> Result<(), ScrapeError> {
    let size = collector.memory_size();
    let last_size = collector.good_memory_size();
    let bytes = peak_bytes(size) as usize;
    if collector.charge.resize(bytes) {
        return Ok(());
    }
    if size <= FREE_GROWTH_BYTES.min(last_size + last_size / 8) {
        collector.charge.set(bytes);
        return Ok(());
    }
    Err(ScrapeError::over(
        ExceededLimit::Body,
        format!(
            "the target's series need at least {bytes} bytes of memory, which are not available: \
             raise --memory.state-budget"
        ),
    ))
}

/// Adds the copy that a buffer needs while it grows.
fn peak_bytes(bytes: usize) -> u64 {
    (bytes + bytes / 3) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_response_that_expands_is_limited_by_the_budget() {
        for (response_bytes, is_accepted) in [(100 << 20, true), (1 << 20, false)] {
            let mut memory = ScrapeMemory::new(&MemoryBudget::new(256 << 20), 0);
            memory.add_response_bytes(response_bytes);
            assert_eq!(memory.cover(500 << 20).is_ok(), is_accepted);
        }
    }
}
