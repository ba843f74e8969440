//! Decides whether the dead letter of a partly stored request is capped.
//!
//! A few bad series can make every request a dead letter. Such letters are mostly copies of stored
//! data, so only the newest are kept. Letters whose data a replay can rescue are never capped.

use super::{
    ERROR_BYTES_MAX,
    model::{ErrorMeaning, find_all_errors, normalize},
    pyroscope,
    rejections::ValidItemsOutcome,
};
use crate::{batch::Signal, delivery::Rejection};

/// A backend has rejected few items if they are less than one in this many.
const FEW_PART: u64 = 10;

/// The words with which backends without a model report an age, an order, a cardinality limit or a
/// rollback. Hyphens and underscores count as spaces.
const RESCUABLE_WORDS: [&str; 27] = [
    "too old",
    "too far behind",
    "too far in past",
    "in the past",
    "older than",
    "too late",
    "expired",
    "time window",
    "ingestion window",
    "written in order",
    "unordered",
    "out of order",
    "out of bounds",
    "retention",
    "cardinality",
    "series limit",
    "stream limit",
    "max series",
    "max streams",
    "active series",
    "active stream",
    "too many series",
    "too many streams",
    "number of series",
    "number of streams",
    "number of time series",
    "rolled back",
];

/// What an error implies about a replay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ErrorClass {
    /// The labels or values are invalid.
    Invalid,
    /// The data is valid, and the backend may accept it later.
    Rescuable,
    /// Only the number of rejected items decides.
    Other,
}

impl ErrorClass {
    /// A reason that is not listed is rescuable, so that a new one loses no data.
    fn of_reason(reason: &str) -> Self {
        match reason {
            "invalid"
            | "invalid_labels"
            | "missing_labels"
            | "missing_enforced_labels"
            | "duplicate_label_names"
            | "max_label_names_per_series"
            | "label_name_too_long"
            | "label_value_too_long"
            | "line_too_long"
            | "disallowed_structured_metadata"
            | "structured_metadata_too_large"
            | "structured_metadata_too_many"
            | "malformed_profile"
            | "profile_size_limit"
            | "samples_limit"
            | "sample_labels_limit" => Self::Invalid,
            "partial_success" | "refused" | "too_far_in_future" | "unsupported" => Self::Other,
            _ => Self::Rescuable,
        }
    }

    fn of_error(meaning: ErrorMeaning) -> Self {
        let reason = meaning.to_rejection().reason;
        reason.map_or(Self::Rescuable, Self::of_reason)
    }
}

/// Whether the dead letter of a request with this many items is capped.
pub(in crate::delivery) fn is_capped(signal: Signal, rejection: &Rejection, items: u64) -> bool {
    // A longer list of errors is truncated, and its end may have any error.
    if rejection.valid_items != ValidItemsOutcome::Stored
        || ErrorClass::of_reason(rejection.reason) == ErrorClass::Rescuable
        || rejection.full_message.len() >= ERROR_BYTES_MAX
    {
        return false;
    }

    let message = normalize(&rejection.full_message);
    let classes = classify_errors(signal, &message);
    let mut parts = message.split(['\n', ';']);
    if classes.contains(&ErrorClass::Rescuable) || parts.any(|part| is_rescuable(signal, part)) {
        return false;
    }

    let is_invalid = !classes.is_empty()
        && !classes.contains(&ErrorClass::Other)
        && (signal != Signal::Profiles || pyroscope::has_attempted_all(&message));
    let rejected = rejection.rejected.filter(|_| !rejection.is_lower_bound);
    is_invalid || rejected.is_some_and(|rejected| rejected.saturating_mul(FEW_PART) < items)
}

fn classify_errors(signal: Signal, message: &str) -> Vec<ErrorClass> {
    let errors = find_all_errors(signal, message).into_iter();
    errors.map(ErrorClass::of_error).collect()
}

/// Judges one error of a list, so that a known error does not hide an unknown one. The words are not
/// searched in a known error, where they can only be part of a name.
fn is_rescuable(signal: Signal, error: &str) -> bool {
    let classes = classify_errors(signal, error);
    if !classes.is_empty() {
        return classes.contains(&ErrorClass::Rescuable);
    }
    let error = error.replace(['-', '_'], " ");
    RESCUABLE_WORDS.iter().any(|words| error.contains(words))
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, StatusCode};
    use protos::{prometheus::Version, response::PartialSuccess};

    use super::*;
    use crate::delivery::{
        DeliveryVerdict,
        classify::{
            self,
            remote_write::{ResponseClass, WriteResponse},
        },
    };

    const ITEMS: u64 = 100;
    const WIDE: &str = "too many labels (err-mimir-max-label-names-per-series)";
    const FUTURE: &str = "too far in the future (err-mimir-too-far-in-future)";

    fn caps(signal: Signal, verdict: &DeliveryVerdict) -> bool {
        let DeliveryVerdict::Rejected(rejection) = verdict else {
            panic!("expected a rejection: {verdict:?}");
        };
        is_capped(signal, rejection, ITEMS)
    }

    #[test]
    fn error_without_a_count_is_capped_only_for_invalid_data() {
        use Signal::{Logs, Metrics, Profiles, Traces};
        let profile = |index| {
            format!("push series with index {index} and id 1 failed: invalid_argument: no type")
        };
        for (signal, status, error, expected) in [
            (Metrics, 400, WIDE, true),
            (Metrics, 400, "(err-mimir-exemplar-labels-too-long)", true),
            (Metrics, 400, "(err-mimir-sample-out-of-order)", false),
            (Metrics, 400, "(err-mimir-sample-timestamp-too-old)", false),
            (Metrics, 400, "(err-mimir-too-far-in-past)", false),
            (Metrics, 400, "(err-mimir-max-series-per-user)", false),
            (Metrics, 400, FUTURE, false),
            (Metrics, 400, "series has too many labels (actual: 31", true),
            (Metrics, 400, "per-user series limit of 1 exceeded", false),
            (Metrics, 409, "add 1 series: out of order labels", true),
            (
                Metrics,
                409,
                "add 1 series: out of order labels; add 2 samples: too old sample",
                false,
            ),
            (Metrics, 409, "conflict", false),
            (Metrics, 400, "invalid metric name or labels, got {}", false),
            (Metrics, 400, "an unknown error", false),
            (
                Logs,
                400,
                "stream '{a=\"entry too far behind\"}' has label name too long",
                true,
            ),
            (
                Logs,
                400,
                "has label name too long; has timestamp too old",
                false,
            ),
            (Logs, 400, "maximum active stream limit exceeded", false),
            (Logs, 400, "couldn't parse labels", false),
            (Traces, 400, "trace ids must be 128 bit", false),
            (Profiles, 400, profile(3).as_str(), true),
            (Profiles, 400, profile(0).as_str(), false),
            (
                Profiles,
                400,
                format!("{} outside of ingestion window", profile(3)).as_str(),
                false,
            ),
        ] {
            let status = StatusCode::from_u16(status).unwrap();
            let verdict = classify::http(signal, status, &HeaderMap::new(), error.as_bytes());
            assert_eq!(caps(signal, &verdict), expected, "{error}");
        }
    }

    #[test]
    fn partial_success_is_capped_below_a_tenth_unless_a_replay_can_rescue_it() {
        let late_error = format!("{} (err-mimir-sample-out-of-order)", "x".repeat(600));
        for (rejected, error, expected) in [
            (9, "", true),
            (10, "", false),
            (1, "data points are TOO_OLD", false),
            (1, "out-of-order samples", false),
            (1, "(err-mimir-max-series-per-metric)", false),
            (1, late_error.as_str(), false),
            (50, WIDE, true),
            (0, WIDE, true),
            (1, FUTURE, true),
            (0, FUTURE, false),
        ] {
            let partial = PartialSuccess {
                rejected,
                message: error.to_owned(),
            };
            let verdict = classify::classify_success(Signal::Metrics, partial);
            assert_eq!(
                caps(Signal::Metrics, &verdict),
                expected,
                "{rejected} {error}"
            );
        }
    }

    #[test]
    fn known_error_does_not_hide_a_rescuable_one() {
        for (error, expected) in [
            (format!("{WIDE}; 3 data points are too old"), false),
            (format!("{WIDE}\nout of order sample"), false),
            (format!("maximum number of series reached; {WIDE}"), false),
            (format!("{FUTURE}; points must be written in order"), false),
            (format!("series 'retention_seconds' has {WIDE}\n"), true),
            (format!("{WIDE}; {WIDE}"), true),
        ] {
            let verdict = DeliveryVerdict::partial_success(4, error.as_str());
            assert_eq!(caps(Signal::Metrics, &verdict), expected, "{error}");
        }
    }

    #[test]
    fn written_count_of_remote_write_is_a_report() {
        for (status, written, error, expected) in [
            (204, 99_u64, "", true),
            (204, 50, "", false),
            (400, 99, "an unknown error", true),
            (400, 50, "an unknown error", false),
            (400, 50, "invalid metric name or labels, got {}", true),
            (400, 99, "out of order sample for series {}", false),
            (
                400,
                98,
                "invalid labels for series, labels {}\ntoo old sample",
                false,
            ),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert("x-prometheus-remote-write-samples-written", written.into());
            let response = WriteResponse {
                sent: Version::V2,
                items: ITEMS,
                status: StatusCode::from_u16(status).unwrap(),
                headers,
                body: error.into(),
                retries_429: true,
            };
            let ResponseClass::Known(verdict) = response.classify() else {
                panic!("expected a verdict: {error}");
            };
            assert_eq!(
                caps(Signal::Metrics, &verdict),
                expected,
                "{written} {error}"
            );
        }
    }
}
