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
    Refused, Verdict,
    bisect::{
        item_order::SplitBoundary,
        progress::UNCONFIRMED,
        sub_request::{Route, SendState},
    },
    classify::refusals::{Fault, Rest},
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
pub(super) struct Situation {
    pub(super) state: SendState,
    pub(super) route: Route,
    pub(super) items: u64,
    pub(super) is_late: bool,
    /// Whether the backend rejects samples older than the newest of their series.
    pub(super) has_series: bool,
    /// Whether the sub-request holds several resources, series or streams. Only needed for
    /// rejections.
    pub(super) has_several_origins: bool,
    pub(super) finest_split: SplitBoundary,
    /// Whether the attempt timed out and a smaller request might not.
    pub(super) is_oversized: bool,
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
pub(super) enum Action {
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
pub(super) fn decide(verdict: &Verdict, situation: &Situation) -> (Action, SendState) {
    let state = situation.state;
    let sent_newest_only = state.is_verifying() && situation.has_series && !situation.is_late;
    match verdict {
        Verdict::Delivered if sent_newest_only => (Action::ConfirmNewest, state),
        Verdict::Delivered => (Action::Deliver, state),
        Verdict::Partial { .. } if sent_newest_only => (Action::DeadLetter(UNCONFIRMED), state),
        Verdict::Partial { rejected, .. } => (Action::Drop(*rejected, "partial_success"), state),
        Verdict::Dropped { items, reason, .. } => (Action::Drop(*items, reason), state),
        Verdict::TooLarge { .. } if situation.items <= 1 => {
            (Action::DeadLetter("too_large"), state)
        }
        Verdict::TooLarge { .. } => (Action::Shrink, state),
        Verdict::Refused(rejection) => decide_rejection(rejection, situation),
        Verdict::Throttled { .. } => (Action::Throttle, state.maybe_stored()),
        Verdict::Unready { .. } => (Action::Pause, state),
        Verdict::Retry { .. } | Verdict::Pause { .. } => {
            (decide_failure(verdict, situation), state)
        }
        Verdict::Unanswered { .. } | Verdict::Failed { .. } => {
            (decide_failure(verdict, situation), state.maybe_stored())
        }
    }
}

/// Decides about a failure that does not say whether the data or the backend is at fault.
fn decide_failure(verdict: &Verdict, situation: &Situation) -> Action {
    let Situation {
        failures, backend, ..
    } = *situation;
    let (isolate_after, give_up_after) = if backend.is_flaky {
        POISON_FAILURES_IF_FLAKY
    } else {
        POISON_FAILURES
    };
    let keeps_failing = failures >= isolate_after;
    let is_poison = verdict.may_be_poison()
        && !situation.is_oversized
        && (backend.has_poison || keeps_failing && situation.others_succeeded);
    match verdict {
        Verdict::Pause { .. } if !is_poison => Action::Pause,
        _ if !is_poison => Action::Backoff,
        _ if situation.items > 1 || !keeps_failing => Action::SearchPoison,
        Verdict::Retry { .. } if situation.age < UNAVAILABLE_MIN => Action::Isolate,
        _ if failures >= give_up_after && situation.others_succeeded => Action::DeadLetter(POISON),
        _ => Action::Isolate,
    }
}

fn decide_rejection(rejection: &Refused, situation: &Situation) -> (Action, SendState) {
    let Situation { state, items, .. } = *situation;
    if rejection.rest == Rest::Unknown && situation.backend.rejects_everything {
        return (Action::Pause, state);
    }
    let is_duplicate = rejection.fault == Fault::Stale && state.is_retry();
    let is_rest_stored = state.is_verifying() || rejection.rest == Rest::Stored;
    if is_duplicate && is_rest_stored && !situation.is_late {
        let action = match state {
            _ if !situation.has_series || items <= 1 => Action::Replayed,
            SendState::MaybeStored => Action::VerifyNewest,
            // Some series are duplicates; others may be rejected for another reason.
            _ if situation.has_several_origins => Action::Bisect,
            _ => Action::Replayed,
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
            Action::Replayed
        } else {
            Action::DeadLetter(rejection.reason)
        };
        return (action, state);
    }
    let is_over_limit = situation.route == Route::Suspect && rejection.fault == Fault::Origin;
    match rejection.rest {
        Rest::Stored if !state.is_verifying() && (is_over_limit || stored_nothing) => {
            (Action::DeadLetter(rejection.reason), state)
        }
        // Only the newest samples are resent, which a backend does not reject as duplicates.
        Rest::Stored if situation.has_series => (Action::Narrow, state.partly_stored()),
        Rest::Stored => (Action::Narrow, SendState::VerifyingRetry),
        Rest::Refused => (Action::Narrow, state),
        Rest::Unknown => (Action::Narrow, state.maybe_stored()),
    }
}

#[cfg(test)]
mod tests {
    use Action::*;
    use SendState::*;

    use super::*;

    /// Ten samples of several series, on their first attempt.
    const NEW: Situation = Situation {
        state: Unsent,
        route: Route::Main,
        items: 10,
        is_late: false,
        has_series: true,
        has_several_origins: true,
        finest_split: SplitBoundary::Item,
        is_oversized: false,
        failures: 1,
        age: Duration::ZERO,
        others_succeeded: false,
        backend: BackendState {
            has_poison: false,
            is_flaky: false,
            rejects_everything: false,
        },
    };

    const SINGLE: Situation = Situation {
        items: 1,
        has_several_origins: false,
        ..NEW
    };

    fn with(base: Situation, change: impl FnOnce(&mut Situation)) -> Situation {
        let mut situation = base;
        change(&mut situation);
        situation
    }

    fn in_state(base: Situation, state: SendState) -> Situation {
        with(base, |situation| {
            situation.state = state;
            if state.is_verifying() {
                situation.finest_split = SplitBoundary::Origin;
            }
        })
    }

    fn rejected(rest: Rest, fault: Fault) -> Verdict {
        Verdict::Refused(Refused {
            reason: "why",
            rest,
            fault,
            ..Refused::default()
        })
    }

    fn check(table: &[(&Verdict, Situation, Action, SendState)]) {
        for (verdict, situation, action, state) in table {
            let decision = decide(verdict, situation);
            assert_eq!(decision, (*action, *state), "{verdict:?} in {situation:?}");
        }
    }

    #[test]
    #[rustfmt::skip]
    fn successes_and_size_limits() {
        let message = String::new;
        let partial = Verdict::Partial { rejected: 3, message: message() };
        let dropped = Verdict::Dropped { items: 2, reason: "too_old", message: message() };
        let too_large = Verdict::TooLarge { message: message() };
        let verifying = in_state(NEW, Verifying);
        check(&[
            (&Verdict::Delivered, NEW, Deliver, Unsent),
            (&Verdict::Delivered, verifying, ConfirmNewest, Verifying),
            (&Verdict::Delivered, with(verifying, |s| s.is_late = true), Deliver, Verifying),
            (&Verdict::Delivered, with(verifying, |s| s.has_series = false), Deliver, Verifying),
            (&partial, NEW, Drop(3, "partial_success"), Unsent),
            (&partial, verifying, DeadLetter("unconfirmed"), Verifying),
            (&dropped, NEW, Drop(2, "too_old"), Unsent),
            (&too_large, NEW, Shrink, Unsent),
            (&too_large, SINGLE, DeadLetter("too_large"), Unsent),
        ]);
    }

    #[test]
    #[rustfmt::skip]
    fn rejections() {
        let mimir = rejected(Rest::Stored, Fault::Stale);
        let limit = rejected(Rest::Stored, Fault::Origin);
        let prometheus = rejected(Rest::Refused, Fault::Stale);
        let unknown = rejected(Rest::Unknown, Fault::Item);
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
            (&limit, with(NEW, |s| s.route = Route::Suspect), DeadLetter("why"), Unsent),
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
        let refused = Verdict::no_answer("cannot connect to backend");
        let failed = Verdict::Failed { after, message: message() };
        let unanswered = Verdict::Unanswered { after, message: message() };
        let forbidden = Verdict::Pause { message: message() };
        let throttled = Verdict::Throttled { after, message: message() };
        let unready = Verdict::Unready { message: message() };
        let unavailable = Verdict::Retry { after, message: "HTTP status 503".into() };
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
            (&unanswered, with(poisoned(NEW), |s| s.is_oversized = true), Backoff, MaybeStored),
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
