//! Decides what a backend's response means for a sub-request. This is the state machine of
//! delivery; it has no side effects.
//!
//! ```text
//!   Unsent ---- no response, 5xx ----> MaybeStored
//!     |                                   |
//!     | rejected, the rest stored         | rejected, the rest stored
//!     v                                   v
//!   Verifying -- no response, 5xx --> VerifyingRetry
//! ```

use std::time::Duration;

use crate::delivery::{
    DeliveryVerdict, Rejection,
    bisect::{
        item_order::SplitBoundary,
        progress::UNCONFIRMED,
        sub_request::{SendRoute, SendState},
    },
    classify::rejections::{RejectionCause, ValidItemsOutcome},
};

/// The dead letter reason of items that the backend keeps failing on.
pub(super) const POISON: &str = "failed";

/// Failures after which a single item is isolated, and after which it becomes a dead letter.
const POISON_FAILURES: (u32, u32) = (3, 6);

/// The same for a backend that has recently failed requests and then accepted them unchanged.
const POISON_FAILURES_IF_FLAKY: (u32, u32) = (12, 18);

/// How long an item must have been retried before 503 or `UNAVAILABLE` makes it a dead letter. A
/// backend returns these for part of the data while one of its shards restarts.
const UNAVAILABLE_MIN: Duration = Duration::from_secs(3 * 60);

/// Everything that a decision depends on, apart from the response.
#[derive(Clone, Copy, Debug)]
pub(super) struct DecisionInput {
    pub(super) state: SendState,
    pub(super) route: SendRoute,
    pub(super) items: u64,
    pub(super) is_late: bool,
    /// Whether the backend rejects samples older than the newest of their series.
    pub(super) has_series: bool,
    /// Whether the sub-request holds several resources, series or streams. Only needed for
    /// rejections.
    pub(super) has_several_origins: bool,
    pub(super) finest_split: SplitBoundary,
    /// Whether the failure is attributed to the link, so that the data is not suspected.
    pub(super) is_link_failure: bool,
    /// Failures that these items may have caused, including the current one.
    pub(super) failures: u32,
    /// The time since the first attempt of the request.
    pub(super) age: Duration,
    /// Whether the backend has accepted other data since these items began to fail.
    pub(super) others_succeeded: bool,
    pub(super) backend: BackendState,
}

/// What recent responses say about the backend as a whole.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BackendState {
    /// It accepts data and fails particular requests.
    pub(super) has_poison: bool,
    /// It has recently failed a request and then accepted it unchanged.
    pub(super) is_flaky: bool,
    /// It has rejected all recent data without a recognised reason.
    pub(super) rejects_everything: bool,
}

/// What happens to a sub-request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SubRequestAction {
    /// All items are delivered.
    Deliver,
    /// The newest sample of each series is stored; the older ones are accounted for at the end.
    ConfirmNewest,
    /// This many items are dropped with this reason, and the others are delivered.
    Drop(u64, &'static str),
    /// All items become dead letters with this reason.
    DeadLetter(&'static str),
    /// All items are counted as `replayed`.
    Replayed,
    /// Resend it in smaller parts.
    Shrink,
    /// Resend the newest sample of each series, to check that an earlier attempt stored it.
    VerifyNewest,
    /// Halve it to find the rejected items.
    Bisect,
    /// Remove the items that the response names, and bisect the rest.
    Narrow,
    /// Retry it off the main path, after a backoff.
    Throttle,
    /// It is probably poison: halve it, or retry a single item at once.
    SearchPoison,
    /// It is a single item that keeps failing: retry it in the next bisection round.
    Isolate,
    /// Retry it after a backoff.
    Backoff,
    /// Retry it after a backoff, and mark the component unhealthy.
    Pause,
}

/// Returns the action for a response, and the next state of the sub-request.
pub(super) fn decide(
    verdict: &DeliveryVerdict,
    situation: &DecisionInput,
) -> (SubRequestAction, SendState) {
    let state = situation.state;
    let sent_newest_only = state.is_verifying() && situation.has_series && !situation.is_late;
    match verdict {
        DeliveryVerdict::Delivered if sent_newest_only => (SubRequestAction::ConfirmNewest, state),
        DeliveryVerdict::Delivered => (SubRequestAction::Deliver, state),
        DeliveryVerdict::Partial { .. } | DeliveryVerdict::Dropped { .. } if sent_newest_only => {
            (SubRequestAction::DeadLetter(UNCONFIRMED), state)
        }
        DeliveryVerdict::Partial { rejected, .. } => {
            (SubRequestAction::Drop(*rejected, "partial_success"), state)
        }
        DeliveryVerdict::Dropped { items, reason, .. } => {
            (SubRequestAction::Drop(*items, reason), state)
        }
        DeliveryVerdict::TooLarge { .. } if situation.items <= 1 => {
            (SubRequestAction::DeadLetter("too_large"), state)
        }
        DeliveryVerdict::TooLarge { .. } => (SubRequestAction::Shrink, state),
        DeliveryVerdict::Itemized(outcomes) => decide(&outcomes.verdict, situation),
        DeliveryVerdict::Refused(rejection) => decide_rejection(rejection, situation),
        DeliveryVerdict::Throttled { .. } => (SubRequestAction::Throttle, state.maybe_stored()),
        DeliveryVerdict::Unready { .. } => (SubRequestAction::Pause, state),
        DeliveryVerdict::Retry { .. } | DeliveryVerdict::Pause { .. } => {
            (decide_failure(verdict, situation), state)
        }
        DeliveryVerdict::Unanswered { .. } | DeliveryVerdict::Failed { .. } => {
            (decide_failure(verdict, situation), state.maybe_stored())
        }
    }
}

/// Decides about a failure that does not say whether the data or the backend is at fault.
fn decide_failure(verdict: &DeliveryVerdict, situation: &DecisionInput) -> SubRequestAction {
    let DecisionInput {
        failures, backend, ..
    } = *situation;
    let (isolate_after, give_up_after) = if backend.is_flaky {
        POISON_FAILURES_IF_FLAKY
    } else {
        POISON_FAILURES
    };
    let keeps_failing = failures >= isolate_after;
    let is_poison = verdict.may_be_poison()
        && !situation.is_link_failure
        && (backend.has_poison || keeps_failing && situation.others_succeeded);
    match verdict {
        DeliveryVerdict::Pause { .. } if !is_poison => SubRequestAction::Pause,
        _ if !is_poison => SubRequestAction::Backoff,
        _ if situation.items > 1 || !keeps_failing => SubRequestAction::SearchPoison,
        DeliveryVerdict::Retry { .. } if situation.age < UNAVAILABLE_MIN => {
            SubRequestAction::Isolate
        }
        _ if failures >= give_up_after && situation.others_succeeded => {
            SubRequestAction::DeadLetter(POISON)
        }
        _ => SubRequestAction::Isolate,
    }
}

fn decide_rejection(
    rejection: &Rejection,
    situation: &DecisionInput,
) -> (SubRequestAction, SendState) {
    let DecisionInput { state, items, .. } = *situation;
    if rejection.rest == ValidItemsOutcome::Unknown && situation.backend.rejects_everything {
        return (SubRequestAction::Pause, state);
    }
    let is_duplicate = rejection.fault == RejectionCause::Stale && state.is_retry();
    let is_rest_stored = state.is_verifying() || rejection.rest == ValidItemsOutcome::Stored;
    if is_duplicate && is_rest_stored && !situation.is_late {
        let action = match state {
            _ if !situation.has_series || items <= 1 => SubRequestAction::Replayed,
            SendState::MaybeStored => SubRequestAction::VerifyNewest,
            // Some series are duplicates; others may be rejected for another reason.
            _ if situation.has_several_origins => SubRequestAction::Bisect,
            _ => SubRequestAction::Replayed,
        };
        return (action, SendState::VerifyingRetry);
    }
    let stored_nothing = rejection.stored == Some(0);
    let is_splittable = match situation.finest_split {
        SplitBoundary::Item => items > 1,
        _ => situation.has_several_origins && !stored_nothing,
    };
    if !is_splittable {
        let action = if is_duplicate && !state.is_verifying() {
            SubRequestAction::Replayed
        } else {
            SubRequestAction::DeadLetter(rejection.reason)
        };
        return (action, state);
    }
    let is_over_limit =
        situation.route == SendRoute::Suspect && rejection.fault == RejectionCause::Origin;
    match rejection.rest {
        ValidItemsOutcome::Stored if !state.is_verifying() && (is_over_limit || stored_nothing) => {
            (SubRequestAction::DeadLetter(rejection.reason), state)
        }
        // Only the newest samples are resent, which a backend does not reject as duplicates.
        ValidItemsOutcome::Stored if situation.has_series => {
            (SubRequestAction::Narrow, state.partly_stored())
        }
        ValidItemsOutcome::Stored => (SubRequestAction::Narrow, SendState::VerifyingRetry),
        ValidItemsOutcome::Refused => (SubRequestAction::Narrow, state),
        ValidItemsOutcome::Unknown => (SubRequestAction::Narrow, state.maybe_stored()),
    }
}

#[cfg(test)]
mod tests {
    use SendState::*;
    use SubRequestAction::*;

    use super::*;
    use crate::delivery::RetryCause;

    /// Ten samples of several series, on their first attempt.
    const NEW: DecisionInput = DecisionInput {
        state: Unsent,
        route: SendRoute::Main,
        items: 10,
        is_late: false,
        has_series: true,
        has_several_origins: true,
        finest_split: SplitBoundary::Item,
        is_link_failure: false,
        failures: 1,
        age: Duration::ZERO,
        others_succeeded: false,
        backend: BackendState {
            has_poison: false,
            is_flaky: false,
            rejects_everything: false,
        },
    };

    const SINGLE: DecisionInput = DecisionInput {
        items: 1,
        has_several_origins: false,
        ..NEW
    };

    fn with(base: DecisionInput, change: impl FnOnce(&mut DecisionInput)) -> DecisionInput {
        let mut situation = base;
        change(&mut situation);
        situation
    }

    fn in_state(base: DecisionInput, state: SendState) -> DecisionInput {
        with(base, |situation| {
            situation.state = state;
            if state.is_verifying() {
                situation.finest_split = SplitBoundary::Origin;
            }
        })
    }

    fn rejected(rest: ValidItemsOutcome, fault: RejectionCause) -> DeliveryVerdict {
        DeliveryVerdict::Refused(Rejection {
            reason: "why",
            rest,
            fault,
            ..Rejection::default()
        })
    }

    fn check(table: &[(&DeliveryVerdict, DecisionInput, SubRequestAction, SendState)]) {
        for (verdict, situation, action, state) in table {
            let decision = decide(verdict, situation);
            assert_eq!(decision, (*action, *state), "{verdict:?} in {situation:?}");
        }
    }

    #[test]
    #[rustfmt::skip]
    fn successes_and_size_limits() {
        let message = String::new;
        let partial = DeliveryVerdict::Partial { rejected: 3, message: message() };
        let dropped = DeliveryVerdict::Dropped { items: 2, reason: "too_old", message: message() };
        let too_large = DeliveryVerdict::TooLarge { message: message() };
        let verifying = in_state(NEW, Verifying);
        check(&[
            (&DeliveryVerdict::Delivered, NEW, Deliver, Unsent),
            (&DeliveryVerdict::Delivered, verifying, ConfirmNewest, Verifying),
            (&DeliveryVerdict::Delivered, with(verifying, |s| s.is_late = true), Deliver, Verifying),
            (&DeliveryVerdict::Delivered, with(verifying, |s| s.has_series = false), Deliver, Verifying),
            (&partial, NEW, Drop(3, "partial_success"), Unsent),
            (&partial, verifying, DeadLetter("unconfirmed"), Verifying),
            (&dropped, NEW, Drop(2, "too_old"), Unsent),
            (&dropped, verifying, DeadLetter("unconfirmed"), Verifying),
            (&too_large, NEW, Shrink, Unsent),
            (&too_large, SINGLE, DeadLetter("too_large"), Unsent),
        ]);
    }

    #[test]
    #[rustfmt::skip]
    fn rejections() {
        let mimir = rejected(ValidItemsOutcome::Stored, RejectionCause::Stale);
        let limit = rejected(ValidItemsOutcome::Stored, RejectionCause::Origin);
        let prometheus = rejected(ValidItemsOutcome::Refused, RejectionCause::Stale);
        let unknown = rejected(ValidItemsOutcome::Unknown, RejectionCause::Item);
        let one_series = with(NEW, |s| s.has_several_origins = false);
        let broken = with(SINGLE, |s| s.backend.rejects_everything = true);
        check(&[
            (&mimir, NEW, Narrow, Verifying),
            (&mimir, SINGLE, DeadLetter("why"), Unsent),
            (&mimir, in_state(NEW, Verifying), Narrow, Verifying),
            (&mimir, in_state(one_series, Verifying), DeadLetter("why"), Verifying),
            (&mimir, in_state(NEW, MaybeStored), VerifyNewest, VerifyingRetry),
            (&mimir, in_state(SINGLE, MaybeStored), Replayed, VerifyingRetry),
            (&mimir, in_state(NEW, VerifyingRetry), Bisect, VerifyingRetry),
            (&mimir, in_state(one_series, VerifyingRetry), Replayed, VerifyingRetry),
            (&limit, in_state(SINGLE, MaybeStored), DeadLetter("why"), MaybeStored),
            (&limit, with(NEW, |s| s.route = SendRoute::Suspect), DeadLetter("why"), Unsent),
            (&limit, with(NEW, |s| s.has_series = false), Narrow, VerifyingRetry),
            (&prometheus, NEW, Narrow, Unsent),
            (&prometheus, SINGLE, DeadLetter("why"), Unsent),
            (&prometheus, in_state(SINGLE, MaybeStored), Replayed, MaybeStored),
            (&unknown, NEW, Narrow, MaybeStored),
            (&unknown, SINGLE, DeadLetter("why"), Unsent),
            (&unknown, broken, Pause, Unsent),
            (&prometheus, broken, DeadLetter("why"), Unsent),
        ]);
    }

    #[test]
    #[rustfmt::skip]
    fn failures() {
        let (after, message) = (None, String::new);
        let refused = DeliveryVerdict::retry(RetryCause::Unreachable, after, message());
        let failed = DeliveryVerdict::Failed { after, message: message() };
        let unanswered = DeliveryVerdict::Unanswered { after, message: message() };
        let forbidden = DeliveryVerdict::Pause { message: message() };
        let throttled = DeliveryVerdict::Throttled { after, message: message() };
        let unready = DeliveryVerdict::Unready { message: message() };
        let unavailable = DeliveryVerdict::retry(RetryCause::Unavailable, after, message());
        let poisoned = |base| with(base, |s| s.backend.has_poison = true);
        let failing = |failures, others_succeeded| {
            with(SINGLE, |s| (s.failures, s.others_succeeded) = (failures, others_succeeded))
        };
        let flaky = |base| with(base, |s| s.backend.is_flaky = true);
        check(&[
            (&refused, poisoned(failing(99, true)), Backoff, Unsent),
            (&unready, poisoned(NEW), Pause, Unsent),
            (&throttled, NEW, Throttle, MaybeStored),
            (&failed, NEW, Backoff, MaybeStored),
            (&failed, in_state(NEW, Verifying), Backoff, VerifyingRetry),
            (&forbidden, NEW, Pause, Unsent),
            (&failed, failing(99, false), Backoff, MaybeStored),
            (&forbidden, poisoned(NEW), SearchPoison, Unsent),
            (&unanswered, poisoned(NEW), SearchPoison, MaybeStored),
            (&unanswered, with(poisoned(NEW), |s| s.is_link_failure = true), Backoff, MaybeStored),
            (&failed, poisoned(failing(2, true)), SearchPoison, MaybeStored),
            (&failed, failing(3, true), Isolate, MaybeStored),
            (&failed, poisoned(failing(99, false)), Isolate, MaybeStored),
            (&failed, failing(6, true), DeadLetter("failed"), MaybeStored),
            (&unavailable, failing(99, true), Isolate, Unsent),
            (&unavailable, with(failing(6, true), |s| s.age = UNAVAILABLE_MIN), DeadLetter("failed"), Unsent),
            (&failed, flaky(failing(6, true)), Backoff, MaybeStored),
            (&failed, flaky(failing(18, true)), DeadLetter("failed"), MaybeStored),
        ]);
    }
}
