//! A range of a request's items that is sent as one request, and what is known about it.

use std::{ops::Range, sync::Arc};

use super::item_order::{ItemOrder, SplitBoundary};
use crate::delivery::{Rejection, classify::rejections::RejectionCause};

/// Items that are sent together.
#[derive(Clone, Debug, Default)]
pub(crate) struct SubRequest {
    /// Indexes into the request's item order.
    pub(crate) range: Range<u64>,
    pub(crate) state: SendState,
    pub(crate) route: SendRoute,
    /// The rejection whose cause is being searched for.
    pub(crate) rejection: Option<Arc<Rejection>>,
    /// Whether it certainly contains a rejected item.
    pub(crate) has_rejected: bool,
    /// Whether the backend accepted all its series recently, so that it is worth sending whole.
    pub(super) is_likely_accepted: bool,
    /// Whether its samples are older than others of their series in the same request.
    pub(crate) is_late: bool,
    /// The end of the next sub-request, which contains the rejected item if this one is accepted.
    pub(super) sibling_end: Option<u64>,
    /// Within a group each series is contiguous, so only neighbours can share one. Sub-requests of
    /// different groups may share any series.
    pub(super) group: u64,
    /// Consecutive attempts that failed, for any reason.
    pub(crate) retries: u32,
    /// Errors after which it was resent unchanged, so that the receiver could deduplicate it.
    pub(crate) unchanged_retries: u32,
    /// Failures of exactly these items that other data might not have had.
    pub(crate) failures: u32,
}

/// What the backend may hold of a sub-request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum SendState {
    /// Nothing: it was never sent, or every attempt certainly failed.
    #[default]
    Unsent,
    /// Any part of it: an attempt had an unknown outcome.
    MaybeStored,
    /// Its valid items. It is resent only to find the rejected ones.
    Verifying,
    /// As `Verifying`, and an earlier attempt may have stored the items that were rejected.
    VerifyingRetry,
}

/// Which task sends a sub-request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum SendRoute {
    /// The consumer's main path.
    #[default]
    Main,
    /// A bisection, in parallel with the main path.
    Bisect,
    /// A bisection, from the first attempt on, because its origins were rejected recently.
    Suspect,
}

impl SendState {
    /// Whether an earlier attempt may have stored items that the backend now rejects as duplicates.
    pub(crate) fn is_retry(self) -> bool {
        matches!(self, Self::MaybeStored | Self::VerifyingRetry)
    }

    pub(crate) fn is_verifying(self) -> bool {
        matches!(self, Self::Verifying | Self::VerifyingRetry)
    }

    /// The state after an attempt with an unknown outcome.
    pub(crate) fn maybe_stored(self) -> Self {
        if self.is_verifying() {
            Self::VerifyingRetry
        } else {
            Self::MaybeStored
        }
    }

    /// The state after the backend stored the valid items and rejected others.
    pub(crate) fn partly_stored(self) -> Self {
        if self.is_retry() {
            Self::VerifyingRetry
        } else {
            Self::Verifying
        }
    }
}

impl SubRequest {
    pub(super) fn new(range: Range<u64>, state: SendState) -> Self {
        Self {
            group: range.start,
            range,
            state,
            ..Self::default()
        }
    }

    /// A part of this sub-request. What was learned about the whole does not apply to it.
    pub(super) fn part(&self, range: Range<u64>) -> Self {
        Self {
            range,
            has_rejected: false,
            is_likely_accepted: false,
            sibling_end: None,
            failures: 0,
            ..self.clone()
        }
    }

    pub(crate) fn items(&self) -> u64 {
        self.range.end - self.range.start
    }

    /// A part whose items were rearranged, so that it may share a series with any other.
    pub(super) fn rearranged_part(&self, range: Range<u64>) -> Self {
        Self {
            group: u64::MAX - range.start,
            ..self.part(range)
        }
    }

    /// The numbers of the items that an attempt sends, ascending. A backend accepts a repeat of a
    /// series' newest sample and rejects all older ones.
    pub(crate) fn items_to_send(&self, order: &ItemOrder) -> Vec<u64> {
        if self.state.is_verifying() && !self.is_late && order.is_by_series() {
            order.newest(&self.range)
        } else {
            order.items(&self.range)
        }
    }

    /// Whether all of its items are probably rejected, so that they are sent one by one.
    pub(super) fn is_likely_rejected(&self) -> bool {
        self.route == SendRoute::Suspect || self.is_late
    }

    /// Whether the rejection being searched for has this cause.
    pub(super) fn is_rejected_for(&self, fault: RejectionCause) -> bool {
        let rejection = self.rejection.as_ref();
        rejection.is_some_and(|rejection| rejection.cause == fault)
    }

    /// Whether the rejection being searched for is about a timestamp.
    pub(super) fn is_rejected_for_timestamp(&self) -> bool {
        self.rejection
            .as_ref()
            .is_some_and(|rejection| rejection.cause.is_timestamp())
    }

    /// The finest boundary at which a split is useful. If a series' newest sample is rejected for
    /// its timestamp or by a limit, so are all its older samples.
    pub(crate) fn finest_split(&self) -> SplitBoundary {
        if self.state.is_verifying() && !self.is_late && !self.is_rejected_for(RejectionCause::Item)
        {
            SplitBoundary::Origin
        } else {
            SplitBoundary::Item
        }
    }
}
