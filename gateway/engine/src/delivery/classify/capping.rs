//! Decides whether the dead letter of a partly stored request is capped.
//!
//! A few bad series can make every request a dead letter. Such letters are mostly copies of stored
//! data, so only the newest are kept. That needs evidence that few items were rejected: the backend's
//! count, or the limit in its error. Letters for an age, an order or a cardinality are never capped.

use bytes::Bytes;

use super::{
    ERROR_BYTES_MAX,
    model::{ErrorMeaning, find_all_errors, normalize},
    rejections::ValidItemsOutcome,
    stated_limits::StatedLimits,
};
use crate::{
    batch::Signal,
    delivery::{PayloadFormat, Rejection},
};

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

/// Whether the backend may accept the rejected data later. A reason that is not listed counts as
/// such, so that a new one loses no data.
fn is_rescuable_reason(reason: &str) -> bool {
    !matches!(
        reason,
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
            | "sample_labels_limit"
            | "partial_success"
            | "refused"
            | "too_far_in_future"
            | "unsupported"
    )
}

/// Whether the dead letter of a request with this many items is capped. `body` returns the
/// uncompressed request, which is needed only if the backend reported no count.
pub(in crate::delivery) fn is_capped(
    (signal, format): (Signal, PayloadFormat),
    rejection: &Rejection,
    items: u64,
    body: impl FnOnce() -> Option<Bytes>,
) -> bool {
    // A longer list of errors is truncated, and its end may have any error.
    if rejection.valid_items != ValidItemsOutcome::Stored
        || is_rescuable_reason(rejection.reason)
        || rejection.full_message.len() >= ERROR_BYTES_MAX
    {
        return false;
    }

    let message = normalize(&rejection.full_message);
    let mut parts = message.split(['\n', ';']);
    if has_rescuable_error(signal, &message) == Some(true)
        || parts.any(|part| is_rescuable(signal, part))
    {
        return false;
    }

    let reported = rejection.rejected.filter(|_| !rejection.is_lower_bound);
    let rejected = reported.or_else(|| {
        let limits = StatedLimits::read(&message)?;
        let offenders = limits.count_offenders(format, &body()?, &rejection.full_message)?;
        Some(offenders.max(rejection.rejected.unwrap_or(0)))
    });
    rejected.is_some_and(|rejected| rejected.saturating_mul(FEW_PART) < items)
}

/// Whether one of the known errors in a message is rescuable. `None` if it has no known error.
fn has_rescuable_error(signal: Signal, message: &str) -> Option<bool> {
    let is_rescuable = |error: &ErrorMeaning| {
        let reason = error.to_rejection().reason;
        reason.is_none_or(is_rescuable_reason)
    };
    let errors = find_all_errors(signal, message);
    (!errors.is_empty()).then(|| errors.iter().any(is_rescuable))
}

/// Judges one error of a list, so that a known error does not hide an unknown one. The words are not
/// searched in a known error, where they can only be part of a name.
fn is_rescuable(signal: Signal, error: &str) -> bool {
    has_rescuable_error(signal, error).unwrap_or_else(|| {
        let error = error.replace(['-', '_'], " ");
        RESCUABLE_WORDS.iter().any(|words| error.contains(words))
    })
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, StatusCode};
    use protos::{
        prometheus::{LabelSet, SeriesWriter, Version},
        response::PartialSuccess,
    };

    use super::*;
    use crate::delivery::{
        DeliveryVerdict,
        classify::{
            self,
            remote_write::{ResponseClass, WriteResponse},
        },
    };

    const ITEMS: u64 = 100;
    const WIDE: &str = "received a series whose number of labels exceeds the limit (actual: 2, \
                        limit: 1) (err-mimir-max-label-names-per-series)";
    const FUTURE: &str = "too far in the future (err-mimir-too-far-in-future)";

    /// For a write request in which `wide` of the series have two labels.
    fn caps_with(signal: Signal, verdict: &DeliveryVerdict, wide: u64) -> bool {
        let DeliveryVerdict::Rejected(rejection) = verdict else {
            panic!("expected a rejection: {verdict:?}");
        };
        let mut writer = SeriesWriter::new();
        for number in 0..ITEMS {
            let mut set = LabelSet::new();
            set.push("__name__", &format!("up{number}"));
            if number < wide {
                set.push("a", "b");
            }
            let mut labels = Vec::new();
            set.encode(&mut labels).unwrap();
            writer.sample(&labels, 1.0, 5, None);
        }
        let body = || Some(writer.take().0.into());
        is_capped((signal, PayloadFormat::Prometheus), rejection, ITEMS, body)
    }

    fn caps(signal: Signal, verdict: &DeliveryVerdict) -> bool {
        caps_with(signal, verdict, 1)
    }

    fn reject(signal: Signal, status: u16, error: &str) -> DeliveryVerdict {
        let status = StatusCode::from_u16(status).unwrap();
        classify::http(signal, status, &HeaderMap::new(), error.as_bytes())
    }

    #[test]
    fn stated_limit_caps_a_request_with_under_a_tenth_of_offenders() {
        let verdict = reject(Signal::Metrics, 400, WIDE);
        for (wide, expected) in [(0, true), (9, true), (10, false), (ITEMS, false)] {
            assert_eq!(
                caps_with(Signal::Metrics, &verdict, wide),
                expected,
                "{wide}"
            );
        }
    }

    #[test]
    fn error_without_a_count_or_a_limit_is_not_capped() {
        use Signal::{Logs, Metrics, Profiles, Traces};
        let profile = "push series with index 3 and id 1 failed: invalid_argument: no type";
        for (signal, status, error) in [
            (Metrics, 400, "(err-mimir-max-label-names-per-series)"),
            (Metrics, 400, "(err-mimir-label-name-too-long)"),
            (Metrics, 400, "(err-mimir-exemplar-labels-missing)"),
            (Metrics, 400, "(err-mimir-sample-out-of-order)"),
            (Metrics, 400, "(err-mimir-sample-timestamp-too-old)"),
            (Metrics, 400, "(err-mimir-max-series-per-user)"),
            (Metrics, 400, FUTURE),
            (Metrics, 400, "series has too many labels (actual: 31"),
            (Metrics, 400, "per-user series limit of 1 exceeded"),
            (Metrics, 409, "add 1 series: out of order labels"),
            (Metrics, 409, "conflict"),
            (Metrics, 400, "invalid metric name or labels, got {}"),
            (Metrics, 400, "an unknown error"),
            (Logs, 400, "stream '{a=\"b\"}' has label name too long"),
            (Logs, 400, "maximum active stream limit exceeded"),
            (Logs, 400, "couldn't parse labels"),
            (Traces, 400, "trace ids must be 128 bit"),
            (Profiles, 400, profile),
        ] {
            assert!(!caps(signal, &reject(signal, status, error)), "{error}");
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
            (50, WIDE, false),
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
            (400, 50, "invalid metric name or labels, got {}", false),
            (400, 99, "invalid metric name or labels, got {}", true),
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
