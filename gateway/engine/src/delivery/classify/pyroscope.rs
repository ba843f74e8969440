//! Pyroscope's write errors: `pkg/validation`, `pkg/distributor` and `pkg/ingester/otlp`.
//!
//! Pyroscope attempts every profile of a request, and never deduplicates. Depending on the API and
//! the version, it returns the same error with 400, 422 or 500.

mod itemize;

use std::time::Duration;

pub use itemize::{itemize_grpc, itemize_http};

use super::{
    model::{
        BackendModel,
        ErrorMeaning::{Busy, Interrupted, Limited, Rejected},
        find_error, rule,
    },
    rejections::{
        RejectionCause::Item,
        ValidItemsOutcome::{RolledBack, Stored},
    },
};
use crate::{
    batch::Signal,
    delivery::{DeliveryVerdict, RetryCause, dead_letter::sanitize_message},
};

pub(super) static MODEL: BackendModel = BackendModel {
    counts_stored_samples: false,
    rules: &[
        rule(
            &[422, 429, 500],
            Limited("series_limit"),
            &["active series limit exceeded"],
        ),
        rule(
            &[422, 429, 500],
            Limited("usage_group_limit"),
            &["reached for usage group"],
        ),
        rule(&[429, 500], Busy, &["resource_exhausted: "]),
        rule(&[500], Interrupted, &["push series with index"]).when(has_retryable_failure),
        // These two are found before any profile is stored.
        rule(
            &[400, 422, 500],
            Rejected("profile_size_limit", RolledBack, Item),
            &["batched profile payload size exceeds limit"],
        ),
        rule(
            &[400, 422, 500],
            Rejected("malformed_profile", RolledBack, Item),
            &[
                "failed to convert otel profile",
                "missing profile metadata dictionary",
                "missing resource profiles",
            ],
        ),
        rule(
            &[400, 422, 500],
            Rejected("not_in_ingestion_window", Stored, Item),
            &["outside of ingestion window"],
        ),
        rule(
            &[400, 422, 500],
            Rejected("profile_size_limit", Stored, Item),
            &[
                "uncompressed profile payload size exceeds limit",
                "exceeds the size limit (max_profile_size",
            ],
        ),
        rule(
            &[400, 422, 500],
            Rejected("samples_limit", Stored, Item),
            &["exceeds the samples count limit"],
        ),
        rule(
            &[400, 422, 500],
            Rejected("sample_labels_limit", Stored, Item),
            &["exceeds the sample labels limit"],
        ),
        rule(
            &[400, 422, 500],
            Rejected("max_label_names_per_series", Stored, Item),
            &["label names; limit"],
        ),
        rule(
            &[400, 422, 500],
            Rejected("label_name_too_long", Stored, Item),
            &["has label name too long"],
        ),
        rule(
            &[400, 422, 500],
            Rejected("label_value_too_long", Stored, Item),
            &["has label value too long"],
        ),
        rule(
            &[400, 422, 500],
            Rejected("duplicate_label_names", Stored, Item),
            &["has duplicate label name"],
        ),
        rule(
            &[400, 422, 500],
            Rejected("invalid_labels", Stored, Item),
            &["invalid labels '"],
        ),
        rule(
            &[400, 422, 500],
            Rejected("missing_labels", Stored, Item),
            &["at least one label pair is required per profile"],
        ),
        // All other validation errors concern the structure of one profile.
        rule(
            &[400, 422, 500],
            Rejected("malformed_profile", Stored, Item),
            &["failed: invalid_argument: "],
        )
        .when(|message| message.contains(FAILURE)),
    ],
};

/// Starts the error of each failed profile.
const FAILURE: &str = "push series with index";

/// Whether several profiles failed, and not all of them because they are invalid.
fn has_retryable_failure(message: &str) -> bool {
    let failures = message.matches(FAILURE).count();
    failures > 1 && failures > message.matches("failed: invalid_argument").count()
}

/// Classifies a status that Pyroscope returns alike for outages, invalid profiles and rate limits.
pub fn server_error(after: Option<Duration>, error: &str) -> DeliveryVerdict {
    let message = sanitize_message(error);
    match find_error(Signal::Profiles, Some(500), error) {
        Some((_, meaning)) => meaning.to_verdict(after, message, error),
        None => DeliveryVerdict::retry(RetryCause::Failed, after, message),
    }
}
