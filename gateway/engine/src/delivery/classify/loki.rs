//! Loki's write errors: `pkg/validation`, `pkg/loghttp/push` and `pkg/ingester`.
//!
//! Loki parses the whole request first. After that, it skips invalid lines and stores the rest. The
//! reasons are those of its own metrics.

use super::{
    model::{
        ANY_STATUS, BackendModel,
        ErrorMeaning::{Blocked, Busy, Rejected, Throttled, TooLarge},
        rule,
    },
    rejections::{
        RejectionCause::{Item, Origin},
        ValidItemsOutcome::{Refused, Stored},
    },
};

pub(super) static MODEL: BackendModel = BackendModel {
    counts_stored_samples: false,
    rules: &[
        rule(
            ANY_STATUS,
            Rejected("blocked_ingestion", Stored, Origin),
            &["ingestion blocked for user"],
        )
        .when(|message| message.contains("(policy: ")),
        rule(ANY_STATUS, Blocked, &["ingestion blocked for user"]),
        rule(
            &[429],
            TooLarge,
            &["ingestion rate limit exceeded for user"],
        )
        .when(is_above_rate),
        rule(&[429], Busy, &["ingestion rate limit exceeded for user"]),
        rule(&[429], Throttled, &["per stream rate limit exceeded"]),
        // The status is retryable, but the known streams are stored and the new ones fail every time.
        rule(
            &[400, 429],
            Rejected("stream_limit", Stored, Origin),
            &["active stream limit exceeded"],
        ),
        rule(
            &[400],
            Rejected("invalid_labels", Refused, Origin),
            &[
                "couldn't parse labels",
                "must not contain the reserved labels",
            ],
        ),
        // Over the push API this error has status 500, which is retried.
        rule(
            &[400],
            Rejected("invalid_labels", Refused, Item),
            &["normalization for label name"],
        ),
        rule(
            &[400],
            Rejected("invalid_labels", Stored, Origin),
            &["error parsing labels"],
        ),
        rule(
            &[400],
            Rejected("too_far_behind", Stored, Item),
            &["entry too far behind", "entry out of order"],
        ),
        rule(
            &[400],
            Rejected("greater_than_max_sample_age", Stored, Item),
            &["has timestamp too old"],
        ),
        rule(
            &[400],
            Rejected("too_far_in_future", Stored, Item),
            &["has timestamp too new"],
        ),
        rule(
            &[400],
            Rejected("line_too_long", Stored, Item),
            &["max entry size"],
        ),
        rule(
            &[400],
            Rejected("max_label_names_per_series", Stored, Origin),
            &["label names; limit"],
        ),
        rule(
            &[400],
            Rejected("label_value_too_long", Stored, Origin),
            &["has label value too long"],
        ),
        rule(
            &[400],
            Rejected("label_name_too_long", Stored, Origin),
            &["has label name too long"],
        ),
        rule(
            &[400],
            Rejected("duplicate_label_names", Stored, Origin),
            &["has duplicate label name"],
        ),
        rule(
            &[400],
            Rejected("missing_labels", Stored, Origin),
            &["at least one label pair is required"],
        ),
        rule(
            &[400],
            Rejected("missing_enforced_labels", Stored, Origin),
            &["missing required labels"],
        ),
        rule(
            &[400],
            Rejected("disallowed_structured_metadata", Stored, Item),
            &["structured metadata, but this feature"],
        ),
        rule(
            &[400],
            Rejected("structured_metadata_too_large", Stored, Item),
            &["structured metadata too large"],
        ),
        rule(
            &[400],
            Rejected("structured_metadata_too_many", Stored, Item),
            &["too many structured metadata"],
        ),
    ],
};

/// The default status for lines that Loki discards because an operator has blocked ingestion.
pub(super) const BLOCKED: u16 = 260;

/// Whether a request is larger than the tenant's limit per second. Loki does not report the burst,
/// and a smaller request succeeds sooner.
fn is_above_rate(message: &str) -> bool {
    let number_after = |prefix: &str| -> Option<u64> {
        let (_, rest) = message.split_once(prefix)?;
        let digits = rest.split(|digit: char| !digit.is_ascii_digit()).next()?;
        digits.parse().ok()
    };
    number_after("attempting to ingest '").is_some_and(|lines| lines > 1)
        && number_after("(limit: ")
            .is_some_and(|limit| number_after("lines totaling '") > Some(limit))
}
