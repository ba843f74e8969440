//! The current delivery failure of each queue.

use std::{collections::HashMap, time::SystemTime};

use parking_lot::Mutex;

use super::Ledger;
use crate::batch::{QueueKind, QueueLocation};

/// The failure that is delaying a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetryableFailure {
    /// The error of the last attempt.
    pub message: String,
    /// When the first of the consecutive failures happened.
    pub since: Option<SystemTime>,
    /// When the next retry is due.
    pub again: SystemTime,
    /// The first series, stream or resource of the failing request, if the queue is parked.
    pub origin: Option<String>,
}

/// The failures by queue name.
#[derive(Debug, Default)]
pub(super) struct RetryableFailures(Mutex<HashMap<String, RetryableFailure>>);

impl RetryableFailures {
    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    pub(super) fn get(&self, queue: &str) -> Option<RetryableFailure> {
        self.0.lock().get(queue).cloned()
    }
}

/// The inherited queues of a signal and tenant share one entry, so that it can be found by name, and
/// so do the waiting queues.
fn failure_key(queue: &str) -> String {
    let kind = QueueKind::parse(queue);
    let shared = match kind.location() {
        QueueLocation::Inherited(_) => QueueLocation::Inherited(0),
        QueueLocation::Waiting(_) => QueueLocation::Waiting(0),
        QueueLocation::First | QueueLocation::Second | QueueLocation::Parked(_) => {
            return queue.to_owned();
        }
    };
    match kind.owner_and_key() {
        Some((owner, key)) => key.queue_name(owner, shared),
        None => queue.to_owned(),
    }
}

impl Ledger {
    /// Records a failed delivery attempt.
    pub fn record_failure(&self, queue: &str, mut failure: RetryableFailure) {
        failure.message = transport::secrets::hide(&failure.message).into_owned();
        self.record_request_error(queue, &failure.message);
        let mut known = self.shared.failures.0.lock();
        known.insert(failure_key(queue), failure);
    }

    /// Clears a queue's failure, after a success or when its consumer stops.
    pub fn clear_failure(&self, queue: &str) {
        let mut failures = self.shared.failures.0.lock();
        if !failures.is_empty() {
            failures.remove(&failure_key(queue));
        }
    }
}
