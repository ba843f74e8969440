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

use crate::delivery::{
    DeliveryVerdict, Rejection,
    bisect::{
        item_order::SplitBoundary,
        progress::UNCONFIRMED,
        sub_request::{SendRoute, SendState},
    },
    classify::rejections::{RejectionCause, ValidItemsOutcome},
};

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
    /// Whether the failure concerns only some data, which can be parked.
    pub(super) is_partial_failure: bool,
    /// Whether the backend has rejected all recent data without a recognised reason.
    pub(super) rejects_everything: bool,
    /// Whether the backend adds a repeated item to the stored one, as it does for profiles.
    pub(super) adds_duplicates: bool,
    /// The timestamp up to which a rejection shows samples to have expired.
    pub(super) cutoff: Option<i64>,
    /// Whether another writer has overtaken the request.
    pub(super) is_overtaken: bool,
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
    /// This many unnamed items are rejected, so a copy of all is kept as a dead letter.
    RejectSome(u64),
    /// The samples up to this timestamp become dead letters, and the search continues.
    Expire(i64),
    /// Send each client's request on its own, and make a dead letter of one that is rejected.
    SplitRecords,
    /// All items become dead letters with this reason.
    DeadLetter(&'static str),
    /// All items become `replayed` dead letters.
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
    /// Find the failing origins and park them.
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
            (SubRequestAction::RejectSome(*rejected), state)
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
        DeliveryVerdict::Unready { .. } => (SubRequestAction::Pause, state),
        DeliveryVerdict::Retry { .. } | DeliveryVerdict::Pause { .. } => {
            (decide_failure(verdict, situation), state)
        }
        DeliveryVerdict::Unanswered { .. }
        | DeliveryVerdict::Failed { .. }
        | DeliveryVerdict::Throttled { .. } => {
            (decide_failure(verdict, situation), state.maybe_stored())
        }
    }
}

/// Decides about a retryable failure, which never makes a dead letter.
fn decide_failure(verdict: &DeliveryVerdict, situation: &DecisionInput) -> SubRequestAction {
    match verdict {
        _ if situation.is_partial_failure => SubRequestAction::Isolate,
        DeliveryVerdict::Pause { .. } => SubRequestAction::Pause,
        DeliveryVerdict::Throttled { .. } => SubRequestAction::Throttle,
        _ => SubRequestAction::Backoff,
    }
}

fn decide_rejection(
    rejection: &Rejection,
    situation: &DecisionInput,
) -> (SubRequestAction, SendState) {
    let DecisionInput { state, items, .. } = *situation;
    if rejection.valid_items == ValidItemsOutcome::Unknown && situation.rejects_everything {
        return (SubRequestAction::Pause, state);
    }
    let is_rolled_back = rejection.valid_items == ValidItemsOutcome::Refused;
    if situation.adds_duplicates && items > 1 && !is_rolled_back {
        return (SubRequestAction::DeadLetter(UNCONFIRMED), state);
    }

    let stored_nothing = rejection.stored == Some(0);
    match (situation.cutoff, rejection.valid_items) {
        (Some(cutoff), ValidItemsOutcome::Refused) => {
            return (SubRequestAction::Expire(cutoff), state);
        }
        (Some(cutoff), ValidItemsOutcome::Stored) if !stored_nothing => {
            return (SubRequestAction::Expire(cutoff), state.partly_stored());
        }
        _ => {}
    }
    if situation.is_overtaken && is_rolled_back && state == SendState::Unsent {
        return (SubRequestAction::SplitRecords, state);
    }

    let is_duplicate = rejection.cause.is_timestamp() && state.is_retry();
    let is_rest_stored = state.is_verifying() || rejection.valid_items == ValidItemsOutcome::Stored;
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
        situation.route == SendRoute::Suspect && rejection.cause == RejectionCause::Origin;
    match rejection.valid_items {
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
        is_partial_failure: false,
        rejects_everything: false,
        adds_duplicates: false,
        cutoff: None,
        is_overtaken: false,
    };

    const SINGLE: DecisionInput = DecisionInput {
        items: 1,
        has_several_origins: false,
        ..NEW
    };

    fn modified_input(
        base: DecisionInput,
        change: impl FnOnce(&mut DecisionInput),
    ) -> DecisionInput {
        let mut situation = base;
        change(&mut situation);
        situation
    }

    fn in_state(base: DecisionInput, state: SendState) -> DecisionInput {
        modified_input(base, |situation| {
            situation.state = state;
            if state.is_verifying() {
                situation.finest_split = SplitBoundary::Origin;
            }
        })
    }

    fn rejected(valid_items: ValidItemsOutcome, cause: RejectionCause) -> DeliveryVerdict {
        DeliveryVerdict::Refused(Rejection {
            reason: "why",
            valid_items,
            cause,
            ..Rejection::default()
        })
    }

    fn check_decisions(table: &[(&DeliveryVerdict, DecisionInput, SubRequestAction, SendState)]) {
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
        check_decisions(&[
            (&DeliveryVerdict::Delivered, NEW, Deliver, Unsent),
            (&DeliveryVerdict::Delivered, verifying, ConfirmNewest, Verifying),
            (&DeliveryVerdict::Delivered, modified_input(verifying, |s| s.is_late = true), Deliver, Verifying),
            (&DeliveryVerdict::Delivered, modified_input(verifying, |s| s.has_series = false), Deliver, Verifying),
            (&partial, NEW, RejectSome(3), Unsent),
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
        let one_series = modified_input(NEW, |s| s.has_several_origins = false);
        let broken = modified_input(SINGLE, |s| s.rejects_everything = true);

        check_decisions(&[
            (&mimir, NEW, Narrow, Verifying),
            (&mimir, SINGLE, DeadLetter("why"), Unsent),
            (&mimir, in_state(NEW, Verifying), Narrow, Verifying),
            (&mimir, in_state(one_series, Verifying), DeadLetter("why"), Verifying),
            (&mimir, in_state(NEW, MaybeStored), VerifyNewest, VerifyingRetry),
            (&mimir, in_state(SINGLE, MaybeStored), Replayed, VerifyingRetry),
            (&mimir, in_state(NEW, VerifyingRetry), Bisect, VerifyingRetry),
            (&mimir, in_state(one_series, VerifyingRetry), Replayed, VerifyingRetry),
            (&limit, in_state(SINGLE, MaybeStored), DeadLetter("why"), MaybeStored),
            (&limit, modified_input(NEW, |s| s.route = SendRoute::Suspect), DeadLetter("why"), Unsent),
            (&limit, modified_input(NEW, |s| s.has_series = false), Narrow, VerifyingRetry),
            (&prometheus, NEW, Narrow, Unsent),
            (&prometheus, SINGLE, DeadLetter("why"), Unsent),
            (&prometheus, in_state(SINGLE, MaybeStored), Replayed, MaybeStored),
            (&prometheus, modified_input(NEW, |s| s.cutoff = Some(7)), Expire(7), Unsent),
            (&mimir, modified_input(NEW, |s| s.cutoff = Some(7)), Expire(7), Verifying),
            (&prometheus, modified_input(NEW, |s| s.is_overtaken = true), SplitRecords, Unsent),
            (&prometheus, modified_input(in_state(NEW, MaybeStored), |s| s.is_overtaken = true), Narrow, MaybeStored),
            (&limit, modified_input(NEW, |s| s.adds_duplicates = true), DeadLetter("unconfirmed"), Unsent),
            (&limit, modified_input(SINGLE, |s| s.adds_duplicates = true), DeadLetter("why"), Unsent),
            (&unknown, NEW, Narrow, MaybeStored),
            (&unknown, SINGLE, DeadLetter("why"), Unsent),
            (&unknown, broken, Pause, Unsent),
            (&prometheus, broken, DeadLetter("why"), Unsent),
        ]);
    }

    #[test]
    #[rustfmt::skip]
    fn failures() {
        let after = None; let message = String::new;
        let refused = DeliveryVerdict::retry(RetryCause::Unreachable, after, message());
        let failed = DeliveryVerdict::Failed { after, message: message() };
        let unanswered = DeliveryVerdict::Unanswered { after, message: message() };
        let forbidden = DeliveryVerdict::Pause { message: message() };
        let throttled = DeliveryVerdict::Throttled { after, message: message() };
        let unready = DeliveryVerdict::Unready { message: message() };
        let unavailable = DeliveryVerdict::retry(RetryCause::Unavailable, after, message());
        let partial = modified_input(SINGLE, |s| s.is_partial_failure = true);
        check_decisions(&[
            (&refused, SINGLE, Backoff, Unsent),
            (&unready, NEW, Pause, Unsent),
            (&throttled, NEW, Throttle, MaybeStored),
            (&failed, NEW, Backoff, MaybeStored),
            (&failed, in_state(NEW, Verifying), Backoff, VerifyingRetry),
            (&forbidden, NEW, Pause, Unsent),
            (&forbidden, partial, Isolate, Unsent),
            (&unavailable, partial, Isolate, Unsent),
            (&unanswered, partial, Isolate, MaybeStored),
            (&throttled, partial, Isolate, MaybeStored),
            (&failed, partial, Isolate, MaybeStored),
        ]);
    }
}
