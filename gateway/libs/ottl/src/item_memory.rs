//! Limits the memory of the values that functions parse from one item.

use std::cell::Cell;

use crate::EvalError;

/// The limit where no meter can grant more, as in the conditions of a filter.
const UNMETERED_BYTES_MAX: usize = 64 << 20;

/// The peak memory of an element of a list or map that grows by doubling.
pub(crate) const ELEMENT_BYTES: usize = 256;

#[derive(Debug)]
pub(crate) struct ItemMemory {
    limit: usize,
    requested: Cell<usize>,
}

impl Default for ItemMemory {
    fn default() -> Self {
        Self::new(UNMETERED_BYTES_MAX)
    }
}

impl ItemMemory {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            limit,
            requested: Cell::new(0),
        }
    }

    /// The sum of all charges, including those that failed.
    pub(crate) fn requested(&self) -> usize {
        self.requested.get()
    }

    pub(crate) fn charge(&self, bytes: usize) -> Result<(), EvalError> {
        self.requested.set(self.requested().saturating_add(bytes));
        self.check()
    }

    /// Charges for splitting `text` at each of `delimiters`.
    pub(crate) fn charge_split(&self, text: &str, delimiters: &[&str]) -> Result<(), EvalError> {
        let counts = delimiters
            .iter()
            .map(|delimiter| match delimiter.as_bytes() {
                [byte] => memchr::memchr_iter(*byte, text.as_bytes()).count(),
                _ => text.matches(*delimiter).count(),
            });
        self.charge(2 * text.len() + ELEMENT_BYTES * counts.sum::<usize>())
    }

    /// Fails if a charge has failed.
    pub(crate) fn check(&self) -> Result<(), EvalError> {
        if self.requested() > self.limit {
            return Err(EvalError::new(format!(
                "the values parsed from one item need more than {} bytes of memory",
                self.limit
            )));
        }
        Ok(())
    }
}
