//! A range of a request's items that is sent as one request, and what is known about it.

use std::{ops::Range, sync::Arc};

use super::item_order::SplitBoundary;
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
    pub(crate) failures: PoisonFailures,
    pub(crate) isolation: IsolationState,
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

/// Failures that the data itself may have caused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PoisonFailures {
    /// Failures of exactly these items.
    pub(crate) own: u32,
    /// The same, plus the failures of the sub-requests that it was split from.
    pub(crate) total: u32,
    /// The backend's count of accepted requests at the parent's last failure, or else at the first
    /// own failure. A higher count proves that the backend has worked since.
    pub(crate) accepted_before: Option<u64>,
}

/// Whether a sub-request is a single item that keeps failing. Later items do not wait for those.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum IsolationState {
    #[default]
    None,
    /// The current bisection round has yet to retry it.
    Due,
    /// It is retried in the next round.
    Resting,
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

impl PoisonFailures {
    /// Counts a failure, given the backend's current count of accepted requests.
    pub(crate) fn record(&mut self, accepted: u64) {
        self.own = self.own.saturating_add(1);
        self.total = self.total.saturating_add(1);
        self.accepted_before.get_or_insert(accepted);
    }

    /// Whether the backend has accepted other data since this data began to fail.
    pub(crate) fn others_succeeded(self, accepted: u64) -> bool {
        self.accepted_before.is_some_and(|before| accepted > before)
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
            failures: PoisonFailures {
                own: 0,
                ..self.failures
            },
            ..self.clone()
        }
    }

    pub(crate) fn items(&self) -> u64 {
        self.range.end - self.range.start
    }

    /// Whether it is a single item that keeps failing while the backend accepts other data.
    pub(crate) fn is_proven_poison(&self, accepted: u64) -> bool {
        self.isolation != IsolationState::None && self.failures.others_succeeded(accepted)
    }

    /// Whether all of its items are probably rejected, so that they are sent one by one.
    pub(super) fn is_likely_rejected(&self) -> bool {
        self.route == SendRoute::Suspect || self.is_late
    }

    /// Whether the rejection being searched for has this cause.
    pub(super) fn is_rejected_for(&self, fault: RejectionCause) -> bool {
        let rejection = self.rejection.as_ref();
        rejection.is_some_and(|rejection| rejection.fault == fault)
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
