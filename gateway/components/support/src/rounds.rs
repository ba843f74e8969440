//! Limits the data that the workers of all tenants of a component have read from the WAL.
//!
//! A worker keeps the data of a round until its output accepts it. Waiting for that memory would let
//! a blocked tenant stop the others, so new rounds get smaller instead.

use std::sync::Arc;

use engine::batch::MemoryBudget;

/// The size of a round while few others are active.
pub const ROUND_BYTES_MAX: usize = 2 << 20;

/// Each round waits for an fsync, so smaller ones would be too slow.
const ROUND_BYTES_MIN: usize = 64 << 10;

/// The active rounds of one component.
#[derive(Debug)]
pub struct ActiveRounds {
    /// Each active round holds a reference.
    count: Arc<()>,
    shared_bytes: usize,
}

/// Counts a round as active until it is dropped.
#[derive(Debug)]
pub struct RoundShare {
    _count: Arc<()>,
    /// The size at which the round is full. It always has at least one record.
    pub bytes_max: usize,
}

impl ActiveRounds {
    pub fn new(budget: &MemoryBudget) -> Self {
        Self {
            count: Arc::default(),
            shared_bytes: usize::try_from(budget.plan().worker_rounds).unwrap_or(usize::MAX),
        }
    }

    /// Starts a round, which must have data to read.
    pub fn begin(&self) -> RoundShare {
        let share = self.shared_bytes / Arc::strong_count(&self.count);
        RoundShare {
            _count: self.count.clone(),
            bytes_max: share.clamp(ROUND_BYTES_MIN, ROUND_BYTES_MAX),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_shrink_while_many_tenants_are_blocked() {
        let rounds = ActiveRounds::new(&MemoryBudget::new(16 << 20));
        let blocked: Vec<_> = (0..150).map(|_| rounds.begin()).collect();
        assert!(blocked.iter().map(|round| round.bytes_max).sum::<usize>() < 16 << 20);
        assert_eq!(rounds.begin().bytes_max, ROUND_BYTES_MIN);
        drop(blocked);
        assert_eq!(rounds.begin().bytes_max, ROUND_BYTES_MAX);
    }
}
