//! A range of a request's items that is sent as one request, and what is known about it.

use std::ops::Range;

/// Items that are sent together.
#[derive(Clone, Debug, Default)]
pub(crate) struct SubRequest {
    /// Indexes into the request's item order.
    pub(crate) range: Range<u64>,
    pub(crate) state: SendState,
    /// Whether it is part of a sub-request that was halved to find bad items.
    pub(crate) is_half: bool,
    /// Whether some of its series were sent alone, to find out if all its samples are stale.
    pub(crate) is_tested: bool,
    /// Consecutive attempts that failed, for any reason.
    pub(crate) retries: u32,
    /// Errors after which it was resent unchanged, so that the receiver could deduplicate it.
    pub(crate) unchanged_retries: u32,
    /// Whether exactly these items had a failure that other data might not have had.
    pub(crate) has_failed: bool,
    /// Whether it is sent without the metrics that have no points, because the backend rejects those.
    pub(crate) omits_empty_metrics: bool,
}

/// What the backend may hold of a sub-request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum SendState {
    /// Nothing: it was never sent, or every attempt certainly failed.
    #[default]
    Unsent,
    /// Any part of it: an attempt had an unknown outcome.
    MaybeStored,
}

impl SubRequest {
    pub(crate) fn new(range: Range<u64>, state: SendState) -> Self {
        Self {
            range,
            state,
            ..Self::default()
        }
    }

    /// A part of this sub-request. A failure of the whole does not apply to it.
    pub(super) fn part(&self, range: Range<u64>) -> Self {
        Self {
            range,
            has_failed: false,
            ..*self
        }
    }

    pub(crate) fn items(&self) -> u64 {
        self.range.end - self.range.start
    }
}
