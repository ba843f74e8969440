//! Shares of memory that is counted: what somebody holds of a whole that has a limit.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A share; given back when it is dropped.
#[derive(Debug)]
pub(crate) struct Share {
    all: Arc<AtomicUsize>,
    bytes: usize,
}

impl Share {
    /// Takes a share, whatever the limit.
    pub(crate) fn hold(all: &Arc<AtomicUsize>, bytes: usize) -> Self {
        all.fetch_add(bytes, Ordering::AcqRel);
        Self {
            all: all.clone(),
            bytes,
        }
    }

    /// Takes a share, unless more than `limit` would be taken in all. One alone always fits.
    pub(crate) fn take(all: &Arc<AtomicUsize>, bytes: usize, limit: usize) -> Option<Self> {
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

impl Drop for Share {
    fn drop(&mut self) {
        self.all.fetch_sub(self.bytes, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_is_given_back() {
        let all = Arc::default();
        let first = Share::take(&all, 100, 10).unwrap();
        assert!(Share::take(&all, 1, 10).is_none(), "only one alone");
        let held = Share::hold(&all, 5);
        assert_eq!((first.bytes(), all.load(Ordering::Relaxed)), (100, 105));
        drop((first, held));
        let both = (Share::take(&all, 5, 10), Share::take(&all, 5, 10));
        assert!(both.0.is_some() && both.1.is_some());
    }
}
