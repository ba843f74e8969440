//! What each backend does with a request in which it rejects some items, as read from its source
//! code.
//!
//! Two facts determine the cost of a rejection. If the backend stores the valid items, they need
//! not be resent, and only the rejected ones must be found. And Prometheus's storage rejects a
//! repeat of all but the newest sample of a series, so such a rejection of a retry does not show
//! that the samples are missing.

use protos::Signal;

/// The reason for samples that are older than the newest of their series.
pub const OUT_OF_ORDER: &str = "out_of_order";

/// What happened to the valid items of a request in which some were rejected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ValidItemsOutcome {
    /// They are stored.
    Stored,
    /// The request was rolled back.
    Refused,
    /// Unknown. They must be resent, and may then be duplicates.
    #[default]
    Unknown,
}

/// The cause of a rejection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RejectionCause {
    /// The item itself.
    #[default]
    Item,
    /// Its series or stream. All its items are rejected until a limit or the client changes.
    Origin,
    /// Its timestamp. The backend already has the item, or a newer one of the same series.
    Stale,
    /// Its age. The backend rejects all samples that are this old, whatever their series.
    Expired,
}

impl RejectionCause {
    /// Whether the backend may reject a repeat of a stored sample for this cause.
    pub fn is_timestamp(self) -> bool {
        matches!(self, Self::Stale | Self::Expired)
    }
}

/// A lower-case phrase of an error message, and its reason and meaning.
struct RejectionPattern(
    &'static str,
    &'static str,
    ValidItemsOutcome,
    RejectionCause,
);

use RejectionCause::{Item, Origin, Stale};
use ValidItemsOutcome::{Refused, Stored};

/// Metrics backends, for remote write and OTLP.
const SERIES: &[RejectionPattern] = &[
    // Mimir: `pkg/distributor` and `pkg/ingester` skip rejected samples and store the rest.
    RejectionPattern(
        "err-mimir-max-series-per-user",
        "series_limit",
        Stored,
        Origin,
    ),
    RejectionPattern(
        "err-mimir-max-series-per-metric",
        "series_limit",
        Stored,
        Origin,
    ),
    RejectionPattern(
        "err-mimir-max-active-series",
        "series_limit",
        Stored,
        Origin,
    ),
    RejectionPattern("err-mimir-sample-out-of-order", OUT_OF_ORDER, Stored, Stale),
    RejectionPattern(
        "err-mimir-sample-duplicate-timestamp",
        OUT_OF_ORDER,
        Stored,
        Stale,
    ),
    RejectionPattern(
        "err-mimir-sample-timestamp-too-old",
        OUT_OF_ORDER,
        Stored,
        Stale,
    ),
    RejectionPattern(
        "err-mimir-too-far-in-future",
        "too_far_in_future",
        Stored,
        Item,
    ),
    // Mimir checks one series of the request before it stores any.
    RejectionPattern(
        "err-mimir-too-many-ha-clusters",
        "ha_cluster_limit",
        Refused,
        Origin,
    ),
    RejectionPattern("err-mimir-", "invalid", Stored, Origin),
    // Cortex, Mimir's ancestor, behaves alike with other messages.
    RejectionPattern("per-user series limit", "series_limit", Stored, Origin),
    RejectionPattern("per-metric series limit", "series_limit", Stored, Origin),
    RejectionPattern("per-labelset series limit", "series_limit", Stored, Origin),
    RejectionPattern(
        "per-user native histogram series limit",
        "series_limit",
        Stored,
        Origin,
    ),
    RejectionPattern("err: out of order sample", OUT_OF_ORDER, Stored, Stale),
    RejectionPattern(
        "err: duplicate sample for timestamp",
        OUT_OF_ORDER,
        Stored,
        Stale,
    ),
    RejectionPattern("err: out of bounds", OUT_OF_ORDER, Stored, Stale),
    RejectionPattern("err: too old sample", OUT_OF_ORDER, Stored, Stale),
    // The other errors of its storage that name a sample are about histograms.
    RejectionPattern(". timestamp=", "invalid", Stored, Item),
    RejectionPattern(
        "timestamp too old: ",
        "greater_than_max_sample_age",
        Stored,
        Item,
    ),
    RejectionPattern("timestamp too new: ", "too_far_in_future", Stored, Item),
    RejectionPattern("label name too long for metric", "invalid", Stored, Origin),
    RejectionPattern("label value too long for metric", "invalid", Stored, Origin),
    RejectionPattern(
        "labels size bytes exceeded for metric",
        "invalid",
        Stored,
        Origin,
    ),
    RejectionPattern("series has too many labels", "invalid", Stored, Origin),
    // Only this error fails the whole request.
    RejectionPattern("empty labels found", "invalid", Refused, Origin),
    RejectionPattern("sample invalid label", "invalid", Stored, Origin),
    RejectionPattern("sample invalid metric name", "invalid", Stored, Origin),
    RejectionPattern("sample missing metric name", "invalid", Stored, Origin),
    RejectionPattern("duplicate label name: ", "invalid", Stored, Origin),
    RejectionPattern("labels not sorted: ", "invalid", Stored, Origin),
    // Thanos: `pkg/receive/writer.go` appends what it can and reports the rest as a conflict.
    RejectionPattern("conflict", OUT_OF_ORDER, Stored, Stale),
    // Prometheus: `storage/remote/write_handler.go` rolls back at the first error.
    RejectionPattern("out of order", OUT_OF_ORDER, Refused, Stale),
    RejectionPattern("out-of-order", OUT_OF_ORDER, Refused, Stale),
    RejectionPattern("duplicate sample", OUT_OF_ORDER, Refused, Stale),
    RejectionPattern("too old", OUT_OF_ORDER, Refused, Stale),
    RejectionPattern("out of bounds", OUT_OF_ORDER, Refused, Stale),
];

/// Loki: `pkg/loghttp/push` parses all labels before anything is stored; `pkg/distributor` and
/// `pkg/ingester` skip rejected lines. The reasons are those of Loki's metrics.
const STREAMS: &[RejectionPattern] = &[
    RejectionPattern("couldn't parse labels", "invalid_labels", Refused, Origin),
    RejectionPattern(
        "must not contain the reserved labels",
        "invalid_labels",
        Refused,
        Origin,
    ),
    RejectionPattern("error parsing labels", "invalid_labels", Stored, Origin),
    RejectionPattern("too far behind", "too_far_behind", Stored, Item),
    RejectionPattern("out of order", "too_far_behind", Stored, Item),
    RejectionPattern(
        "has timestamp too old",
        "greater_than_max_sample_age",
        Stored,
        Item,
    ),
    RejectionPattern("has timestamp too new", "too_far_in_future", Stored, Item),
    RejectionPattern("max entry size", "line_too_long", Stored, Item),
    RejectionPattern(
        "label names; limit",
        "max_label_names_per_series",
        Stored,
        Origin,
    ),
    RejectionPattern(
        "label value too long",
        "label_value_too_long",
        Stored,
        Origin,
    ),
    RejectionPattern("label name too long", "label_name_too_long", Stored, Origin),
    RejectionPattern(
        "duplicate label name",
        "duplicate_label_names",
        Stored,
        Origin,
    ),
    RejectionPattern(
        "at least one label pair is required",
        "missing_labels",
        Stored,
        Origin,
    ),
    RejectionPattern(
        "missing required labels",
        "missing_enforced_labels",
        Stored,
        Origin,
    ),
    RejectionPattern(
        "structured metadata, but this feature",
        "disallowed_structured_metadata",
        Stored,
        Item,
    ),
    RejectionPattern(
        "structured metadata too large",
        "structured_metadata_too_large",
        Stored,
        Item,
    ),
    RejectionPattern(
        "too many structured metadata",
        "structured_metadata_too_many",
        Stored,
        Item,
    ),
    RejectionPattern(
        "ingestion blocked for user",
        "blocked_ingestion",
        Stored,
        Origin,
    ),
    RejectionPattern(
        "active stream limit exceeded",
        "stream_limit",
        Stored,
        Origin,
    ),
];

/// Tempo: `modules/distributor` validates all IDs before anything is stored.
const SPANS: &[RejectionPattern] = &[
    RejectionPattern("trace ids must be 128 bit", "invalid", Refused, Item),
    RejectionPattern("span ids must be 64 bit", "invalid", Refused, Item),
];

/// What an error message reveals about a rejection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KnownRejection {
    /// The reason for the ledger, if the message is recognised.
    pub reason: Option<&'static str>,
    /// What happened to the valid items.
    pub rest: ValidItemsOutcome,
    /// The cause.
    pub fault: RejectionCause,
}

impl KnownRejection {
    /// Whether Prometheus rolled the request back because of a timestamp. Some versions return 500
    /// for that, on every retry.
    pub fn is_rollback(&self) -> bool {
        self.rest == Refused && self.fault.is_timestamp()
    }
}

/// Looks up an error message of a backend for this signal.
pub fn look_up(signal: Signal, words: &str) -> KnownRejection {
    let words = without_label_values(words).to_ascii_lowercase();
    let table = match signal {
        Signal::Metrics => SERIES,
        Signal::Logs => STREAMS,
        Signal::Traces => SPANS,
    };
    let row = table
        .iter()
        .find(|RejectionPattern(text, ..)| has_phrase(&words, text));
    row.map_or_else(
        KnownRejection::default,
        |RejectionPattern(_, reason, rest, fault)| KnownRejection {
            reason: Some(reason),
            rest: *rest,
            fault: *fault,
        },
    )
}

/// Whether a message contains a phrase. A single word must not be part of a metric or label name.
fn has_phrase(message: &str, phrase: &str) -> bool {
    let is_separator = |character: char| !character.is_alphanumeric() && character != '_';
    if phrase.contains(is_separator) {
        message.contains(phrase)
    } else {
        message.split(is_separator).any(|word| word == phrase)
    }
}

/// Empties the values of the label sets that a message quotes, such as `{error="no org id"}`. They
/// are a client's data and must not decide how the response is classified.
pub(super) fn without_label_values(message: &str) -> String {
    let (mut kept, mut is_in_labels) = (String::new(), false);
    let mut characters = message.chars();
    while let Some(character) = characters.next() {
        match character {
            '{' | '}' => is_in_labels = character == '{',
            '"' if is_in_labels && kept.ends_with('=') => {
                let mut rest = characters.clone();
                let mut is_escaped = false;
                let is_closed = rest.any(|next| {
                    let closes = next == '"' && !is_escaped;
                    is_escaped = next == '\\' && !is_escaped;
                    closes
                });
                // Backends truncate long label sets, and the message continues after them.
                if is_closed && rest.as_str().starts_with([',', '}']) {
                    characters = rest;
                    kept.push('"');
                }
            }
            _ => {}
        }
        kept.push(character);
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognises_each_backend_by_its_message() {
        for (signal, words, reason, rest, fault) in [
            (
                Signal::Metrics,
                "failed pushing to ingester mimir-1: user=a: per-user series limit of 1 exceeded \
                 (err-mimir-max-series-per-user)",
                "series_limit",
                Stored,
                Origin,
            ),
            (
                Signal::Metrics,
                "out of order sample\n",
                "out_of_order",
                Refused,
                Stale,
            ),
            (
                Signal::Metrics,
                "maxFailure (quorum) on a given error family, addr=127.0.0.1:9095 state=ACTIVE zone=, rpc \
                 error: code = Code(400) desc = user=a: err: out of order sample. \
                 timestamp=2026-01-01T00:00:00Z, series={a=\"b\"}",
                "out_of_order",
                Stored,
                Stale,
            ),
            (
                Signal::Metrics,
                "user=a: err: duplicate sample for timestamp 1767225600000; overrides not allowed: existing \
                 1, new value 2. series={a=\"b\"}",
                "out_of_order",
                Stored,
                Stale,
            ),
            (
                Signal::Metrics,
                "timestamp too old: 1767225600000 metric: \"m\"",
                "greater_than_max_sample_age",
                Stored,
                Item,
            ),
            (
                Signal::Metrics,
                "label name too long for metric (actual: 80, limit: 64) metric: \"m\" label name: \"n\"",
                "invalid",
                Stored,
                Origin,
            ),
            (
                Signal::Metrics,
                "series has too many labels (actual: 13, limit: 8) series: 'm{a=\"b\"}'",
                "invalid",
                Stored,
                Origin,
            ),
            (
                Signal::Metrics,
                "user=a: per-metric series limit of 40 exceeded for metric m, please contact administrator",
                "series_limit",
                Stored,
                Origin,
            ),
            (
                Signal::Metrics,
                "duplicate sample for timestamp 1767225600000; overrides not allowed",
                "out_of_order",
                Refused,
                Stale,
            ),
            (
                Signal::Metrics,
                "store locally for endpoint 127.0.0.1:10901: conflict",
                "out_of_order",
                Stored,
                Stale,
            ),
            (
                Signal::Logs,
                "couldn't parse labels: 1:5: parse error: unexpected character: '.'",
                "invalid_labels",
                Refused,
                Origin,
            ),
            (
                Signal::Logs,
                "entry for stream '{a=\"b\"}' has 16 label names; limit 15",
                "max_label_names_per_series",
                Stored,
                Origin,
            ),
            (
                Signal::Traces,
                "trace ids must be 128 bit, received 64 bits",
                "invalid",
                Refused,
                Item,
            ),
        ] {
            let reason = Some(reason);
            let known = KnownRejection {
                reason,
                rest,
                fault,
            };
            assert_eq!(look_up(signal, words), known, "{words}");
        }
        let unknown = look_up(Signal::Traces, "out of order");
        assert_eq!(unknown, KnownRejection::default());
        assert_eq!(unknown.rest, ValidItemsOutcome::Unknown);
    }

    #[test]
    fn quoted_series_does_not_identify_a_backend() {
        for (message, reason) in [
            ("metric pg_stat_database_conflicts is not allowed", None),
            (r#"invalid series {a="\"}", status="409 Conflict"}"#, None),
            (r#"series {reason="too old"} is not allowed"#, None),
            (
                r#"series {a="b"} err="out of order sample", code=400"#,
                Some(OUT_OF_ORDER),
            ),
            (
                r#"series '{a="trunc' (err-mimir-label-value-too-long)"#,
                Some("invalid"),
            ),
        ] {
            assert_eq!(
                look_up(Signal::Metrics, message).reason,
                reason,
                "{message}"
            );
        }
    }
}
