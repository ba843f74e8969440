//! Recognises Pyroscope's errors by their messages.

use std::time::Duration;

use crate::delivery::{DeliveryVerdict, RetryCause};

/// Fragments of Pyroscope's permanent errors, and their `reason` labels. Status codes alone are
/// ambiguous.
const REASONS: [(&str, &str); 10] = [
    ("outside of ingestion window", "not_in_ingestion_window"),
    ("payload size exceeds limit", "profile_size_limit"),
    ("exceeds the size limit", "profile_size_limit"),
    ("exceeds the samples count limit", "samples_limit"),
    ("exceeds the sample labels limit", "sample_labels_limit"),
    ("label names; limit", "max_label_names_per_series"),
    ("label name too long", "label_name_too_long"),
    ("label value too long", "label_value_too_long"),
    ("duplicate label name", "duplicate_label_names"),
    ("invalid labels", "invalid_labels"),
];

/// The `reason` label of a permanent error.
pub fn reason_in(message: &str) -> Option<&'static str> {
    let known = REASONS.iter().find(|(words, _)| message.contains(words));
    known.map(|(_, reason)| *reason)
}

/// Classifies HTTP 500 or gRPC `UNKNOWN`, which Pyroscope's OTLP endpoint also returns for invalid
/// profiles and rate limits.
pub(super) fn server_error(after: Option<Duration>, message: String) -> DeliveryVerdict {
    match reason_in(&message) {
        Some(reason) => DeliveryVerdict::refused(reason, message),
        None if message.contains("resource_exhausted") => {
            DeliveryVerdict::retry(RetryCause::Busy, after, message)
        }
        None => DeliveryVerdict::Failed { after, message },
    }
}
