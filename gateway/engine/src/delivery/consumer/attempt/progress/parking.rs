//! The items of a request that leave it for a parked queue.

use super::RequestProgress;
use crate::delivery::consumer::{
    attempt::sub_request::SubRequest, failure::retryable::RetryableFailure,
};

/// The outcome of items that another queue of their destination has accepted. The WAL subtracts them
/// from the accepted items, so the ledger counts them once.
pub(crate) const REQUEUED: &str = "requeued";

/// What is failing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ParkScope {
    /// Only these items. They are parked before any newer ones of their origins.
    Items,
    /// As `Items`, for data that a limit on streams or series does not admit.
    OverLimit,
    /// Whole series, streams or resources, whose newer items must wait too.
    Origins,
}

impl RequestProgress {
    /// Marks a sub-request for parking.
    pub(crate) fn park(&mut self, sub: SubRequest, scope: ParkScope) {
        self.parking.push((sub, scope));
    }

    /// Marks all pending items of some origins for parking.
    pub(crate) fn park_origins(&mut self, is_parked: impl Fn(u64) -> bool) {
        for part in self.extract_pending(usize::MAX, |_, origin| is_parked(origin)) {
            self.park(part, ParkScope::Origins);
        }
    }

    /// The sub-requests that are marked for parking.
    pub(crate) fn parking(&self) -> &[(SubRequest, ParkScope)] {
        &self.parking
    }

    /// Removes the marked items from the request if they were committed, and otherwise makes them
    /// pending again. Returns the failure for which they were marked, if any.
    pub(crate) fn end_parking(&mut self, is_committed: bool) -> Option<RetryableFailure> {
        for (sub, _) in std::mem::take(&mut self.parking) {
            if is_committed {
                self.lose(sub.range, REQUEUED, None);
            } else {
                self.put_back(sub);
            }
        }
        self.park_cause.take()
    }
}
