//! What a backend does with a request in which it rejects some items.
//!
//! Two facts determine the cost of a rejection. If the backend stores the valid items, nothing is
//! resent. And Prometheus's storage rejects a repeat of all but the newest sample of a series, so
//! such a rejection of a retry does not show that the samples are missing.

use protos::Signal;

use super::model::find_error;

/// The reason for samples from the standby of an HA pair. They are not a loss, because the backend
/// stores those of the elected replica.
pub const DEDUPLICATED: &str = "deduplicated";

/// The reason for samples that are older than the newest of their series.
pub const OUT_OF_ORDER: &str = "out_of_order";

/// What happened to the valid items of a request in which some were rejected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ValidItemsOutcome {
    /// They are stored.
    Stored,
    /// The request was rolled back.
    RolledBack,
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
    /// The type or temporality of its OTLP metric.
    MetricType,
    /// It is a native histogram, and the backend accepts none.
    NativeHistogram,
    /// An OTLP metric without points. No item is at fault.
    EmptyMetric,
    /// Its timestamp. The backend already has the item, or a newer one of the same series.
    Stale,
    /// Its age. The backend rejects all samples with this timestamp, whatever their series.
    Expired,
    /// Its timestamp is in the future. The backend rejects all samples with this timestamp.
    Premature,
}

impl RejectionCause {
    /// Whether the backend may reject a repeat of a stored sample for this cause.
    pub fn is_timestamp(self) -> bool {
        matches!(self, Self::Stale | Self::Expired)
    }
}

/// What an error message reveals about a rejection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KnownRejection {
    /// The reason for the ledger, if the message is recognised.
    pub reason: Option<&'static str>,
    /// What happened to the valid items.
    pub valid_items: ValidItemsOutcome,
    /// The cause.
    pub cause: RejectionCause,
}

/// Looks up the message of a rejection in the models of this signal's backends.
pub fn look_up(signal: Signal, message: &str) -> KnownRejection {
    let error = find_error(signal.into(), None, message);
    error.map_or_else(KnownRejection::default, |(_, meaning)| {
        meaning.to_rejection()
    })
}

/// Empties the values of the label sets that a message quotes, such as `{error="no org id"}`. They
/// are a client's data and must not decide how the response is classified.
pub(in crate::delivery) fn without_label_values(message: &str) -> String {
    let mut stripped = String::new();
    let mut is_in_labels = false;
    let mut characters = message.chars();
    while let Some(character) = characters.next() {
        match character {
            '{' | '}' => is_in_labels = character == '{',
            '"' if is_in_labels && stripped.ends_with('=') => {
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
                    stripped.push('"');
                }
            }
            _ => {}
        }
        stripped.push(character);
    }
    stripped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_of_another_signal_is_unknown() {
        let unknown = look_up(Signal::Traces, "out of order sample");
        assert_eq!(unknown, KnownRejection::default());
        assert_eq!(unknown.valid_items, ValidItemsOutcome::Unknown);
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
