//! Why a destination does not get what it is owed, for as long as it does not.

use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::SystemTime,
};

use super::Ledger;

/// What keeps a queue from being delivered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetryableFailure {
    /// What the last attempt came to, in the words of whoever said it.
    pub message: String,
    /// Since when nothing went through.
    pub since: Option<SystemTime>,
    /// When it is tried again.
    pub again: SystemTime,
}

/// By the name of the queue.
#[derive(Debug, Default)]
pub(super) struct Setbacks(Mutex<HashMap<String, RetryableFailure>>);

impl Setbacks {
    pub(super) fn of(&self, queue: &str) -> Option<RetryableFailure> {
        self.lock().get(queue).cloned()
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, RetryableFailure>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Ledger {
    /// An attempt to deliver from a queue has failed.
    pub fn set_back(&self, queue: &str, setback: RetryableFailure) {
        let mut known = self.shared.setbacks.lock();
        known.insert(queue.to_owned(), setback);
    }

    /// A queue is delivered again, or nobody tries to.
    pub fn goes_on(&self, queue: &str) {
        self.shared.setbacks.lock().remove(queue);
    }
}
