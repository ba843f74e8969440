//! Decides what a backend's response means for a sub-request. This is the table in
//! `docs/contributing/delivery.md`; it has no side effects.

use crate::delivery::{
    DeliveryVerdict, Rejection,
    classify::rejections::{RejectionCause, ValidItemsOutcome},
};

/// Everything that a decision depends on, apart from the response.
#[derive(Clone, Copy, Debug)]
pub(super) struct DecisionInput {
    pub(crate) items: u64,
    /// Whether the backend adds a repeated item to the stored one, as it does for profiles.
    pub(crate) adds_duplicates: bool,
    /// Whether the backend accepts other data, so that failing data is worth parking.
    pub(super) may_park: bool,
}

/// What happens to a sub-request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SubRequestAction<'v> {
    /// All items are delivered.
    Deliver,
    /// This many items are dropped with this reason, and the others are delivered.
    Drop(u64, &'static str),
    /// Resend it in smaller parts, or make a dead letter of a single item.
    Shrink,
    /// Keep it as a dead letter, and resend nothing.
    KeepPartlyStored(&'v Rejection),
    /// Halve it to save the valid items, or else make a dead letter of it.
    Halve(&'v Rejection),
    /// Halve it to find the failing items, or else park it.
    Isolate,
    /// Retry it after a backoff.
    Backoff,
}

pub(super) fn decide(verdict: &DeliveryVerdict, input: DecisionInput) -> SubRequestAction<'_> {
    match verdict {
        DeliveryVerdict::Delivered => SubRequestAction::Deliver,
        DeliveryVerdict::Dropped { items, reason, .. } => SubRequestAction::Drop(*items, reason),
        DeliveryVerdict::Itemized(outcomes) => decide(&outcomes.verdict, input),
        DeliveryVerdict::TooLarge { .. } => SubRequestAction::Shrink,
        DeliveryVerdict::Rejected(rejection) => match rejection.valid_items {
            ValidItemsOutcome::Stored if rejection.cause == RejectionCause::EmptyMetric => {
                SubRequestAction::Deliver
            }
            ValidItemsOutcome::Stored => SubRequestAction::KeepPartlyStored(rejection),
            ValidItemsOutcome::Unknown if input.adds_duplicates && input.items > 1 => {
                SubRequestAction::KeepPartlyStored(rejection)
            }
            ValidItemsOutcome::RolledBack | ValidItemsOutcome::Unknown => {
                SubRequestAction::Halve(rejection)
            }
        },
        DeliveryVerdict::Retry { .. } if input.may_park => SubRequestAction::Isolate,
        DeliveryVerdict::Retry { .. } => SubRequestAction::Backoff,
    }
}

#[cfg(test)]
mod tests {
    use SubRequestAction::*;
    use ValidItemsOutcome::*;

    use super::*;

    const SAMPLES: DecisionInput = DecisionInput {
        items: 10,
        adds_duplicates: false,
        may_park: false,
    };

    #[test]
    fn rejected_request_is_resent_only_if_that_can_store_more() {
        for (valid_items, adds_duplicates, is_resent) in [
            (Stored, false, false),
            (RolledBack, false, true),
            (Unknown, false, true),
            (RolledBack, true, true),
            (Unknown, true, false),
        ] {
            let rejection = Rejection {
                valid_items,
                ..Rejection::default()
            };
            let input = DecisionInput {
                adds_duplicates,
                ..SAMPLES
            };
            let expected = if is_resent {
                Halve(&rejection)
            } else {
                KeepPartlyStored(&rejection)
            };
            let verdict = DeliveryVerdict::Rejected(rejection.clone());
            assert_eq!(decide(&verdict, input), expected);
        }
    }

    #[test]
    fn stored_request_with_an_empty_metric_is_delivered() {
        let verdict = DeliveryVerdict::Rejected(Rejection {
            valid_items: Stored,
            cause: RejectionCause::EmptyMetric,
            ..Rejection::default()
        });
        assert_eq!(decide(&verdict, SAMPLES), Deliver);
    }

    #[test]
    fn failure_is_isolated_only_while_other_data_is_accepted() {
        let verdict = DeliveryVerdict::unanswered("connection reset");
        for (may_park, expected) in [(false, Backoff), (true, Isolate)] {
            let input = DecisionInput {
                may_park,
                ..SAMPLES
            };
            assert_eq!(decide(&verdict, input), expected);
        }
    }
}
