//! Tracks simulated power cuts. Acknowledgements during a cut are not binding, and nothing may be
//! acknowledged once the storage is gone.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use crate::counters::Counter;

/// The phases of a cut: the storage is present, being removed, or gone.
const STEPS: u64 = 3;

/// The phase in which a request was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PowerPhase(u64);

/// The state of the storage, as a counter that advances by three for each cut.
#[derive(Default)]
pub struct PowerState {
    step: AtomicU64,
    acked_without_storage: Counter,
}

impl PowerState {
    /// Marks the start of a cut. Acknowledgements are not binding from now on.
    pub fn fail(&self) {
        self.step.fetch_add(1, SeqCst);
    }

    /// Marks the storage as gone. Requests sent from now on must not be acknowledged.
    pub fn failed(&self) {
        self.step.fetch_add(1, SeqCst);
    }

    /// Marks the storage as restored.
    pub fn back(&self) {
        let step = self.step.load(SeqCst);
        self.step.store(step.next_multiple_of(STEPS), SeqCst);
    }

    /// Returns the number of items that were both sent and acknowledged while the storage was gone.
    pub fn acked_without_storage(&self) -> u64 {
        self.acked_without_storage.get()
    }

    pub(crate) fn now(&self) -> PowerPhase {
        PowerPhase(self.step.load(SeqCst))
    }

    /// Returns whether an acknowledgement is binding, which requires that the storage has been
    /// present since `sent`.
    pub(crate) fn is_binding(&self, sent: PowerPhase, items: u64) -> bool {
        if sent != self.now() {
            return false;
        }
        if sent.0 % STEPS == STEPS - 1 {
            self.acked_without_storage.add(items);
        }
        sent.0.is_multiple_of(STEPS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acknowledgements_bind_only_while_storage_is_present() {
        let power = PowerState::default();
        let before = power.now();
        assert!(power.is_binding(before, 1));
        power.fail();
        assert!(
            !power.is_binding(before, 1),
            "the response came after the cut began"
        );
        assert!(!power.is_binding(power.now(), 1), "it may still be written");
        power.failed();
        assert_eq!(power.acked_without_storage(), 0);
        let without = power.now();
        assert!(!power.is_binding(without, 7));
        assert_eq!(power.acked_without_storage(), 7);
        power.back();
        assert!(!power.is_binding(without, 1), "it was sent during the cut");
        assert_eq!(power.acked_without_storage(), 7);
        assert!(power.is_binding(power.now(), 1));
        power.fail();
        power.back();
        assert!(power.is_binding(power.now(), 1), "a cut can be cancelled");
    }
}
