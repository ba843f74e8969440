//! Limits the number of scrapes in flight while memory is short.
//!
//! A scrape holds a connection and its buffers while it waits for a slow target or for memory. A
//! permanent limit would let such scrapes block healthy targets.

use engine::batch::MemoryBudget;
use tokio::sync::{Semaphore, SemaphorePermit};

/// The scrapes that may be in flight however little memory is free.
const GUARANTEED_SCRAPES: usize = 64;

static PERMITS: Semaphore = Semaphore::const_new(GUARANTEED_SCRAPES);

/// A scrape cannot start.
#[derive(Debug, thiserror::Error)]
#[error("too many scrapes are in flight for the available memory: raise --memory.limit")]
pub struct ScrapeAdmissionError;

/// Admits a scrape, which must hold the result until it ends. A target whose last scrape succeeded
/// may also use the reserves of the process, so that failing targets do not displace it.
///
/// # Errors
/// If neither memory nor a permit is free.
pub fn admit_scrape(
    memory: &MemoryBudget,
    was_up: bool,
) -> Result<Option<SemaphorePermit<'static>>, ScrapeAdmissionError> {
    if memory.spare() > 0 || was_up && memory.headroom() > 0 {
        return Ok(None);
    }
    PERMITS
        .try_acquire()
        .map(Some)
        .map_err(|_| ScrapeAdmissionError)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failing_targets_are_limited_before_healthy_ones() {
        let memory = MemoryBudget::new(1 << 20);
        for (spare, headroom, expected) in [
            (1, 1, [1000, 1000]),
            (0, 1, [GUARANTEED_SCRAPES, 1000]),
            (0, 0, [GUARANTEED_SCRAPES, 0]),
        ] {
            memory.set_spare(spare);
            memory.set_headroom(headroom);
            let in_flight = [false, true].map(|was_up| {
                let scrapes = (0..1000).filter_map(|_| admit_scrape(&memory, was_up).ok());
                scrapes.collect::<Vec<_>>()
            });
            assert_eq!(in_flight.map(|scrapes| scrapes.len()), expected);
        }
    }
}
