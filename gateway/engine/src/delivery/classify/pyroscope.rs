//! Recognises Pyroscope's errors by their messages.

use std::time::Duration;

use super::rejections::{KnownRejection, RejectionCause, ValidItemsOutcome};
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

/// Looks up an error. Pyroscope stops at the first invalid profile without naming it, so all others
/// must be resent, as after a rollback. Unlike a run of unknown rejections, a run of known ones does
/// not pause the queue, which an expired backlog would block indefinitely.
pub(super) fn recognise(message: &str) -> KnownRejection {
    let known = REASONS.iter().find(|(words, _)| message.contains(words));
    known.map_or_else(KnownRejection::default, |&(_, reason)| KnownRejection {
        reason: Some(reason),
        rest: ValidItemsOutcome::Refused,
        fault: RejectionCause::Item,
    })
}

/// Classifies a status that Pyroscope returns alike for outages, invalid profiles and rate limits.
pub fn server_error(after: Option<Duration>, message: String) -> DeliveryVerdict {
    let known = recognise(&message);
    match known.reason {
        Some(reason) => super::refused(reason, message, "", known),
        None if message.contains("resource_exhausted") => {
            DeliveryVerdict::retry(RetryCause::Busy, after, message)
        }
        None => DeliveryVerdict::Failed { after, message },
    }
}
