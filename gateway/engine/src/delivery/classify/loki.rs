//! Loki's write errors: `pkg/validation`, `pkg/loghttp/push` and `pkg/ingester`.
//!
//! Loki parses the whole request first. After that, it skips invalid lines and stores the rest. The
//! reasons are those of its own metrics.

use std::collections::BTreeMap;

use decoders::loki_labels::parse_labels;

use super::{
    model::{
        ANY_STATUS, BackendModel,
        ErrorMeaning::{Blocked, Busy, Limited, Rejected, Throttled},
        rule,
    },
    rejections::{
        RejectionCause::{Item, Origin},
        ValidItemsOutcome::{RolledBack, Stored},
    },
};

pub(super) static MODEL: BackendModel = BackendModel {
    counts_stored_samples: false,
    rules: &[
        rule(RETRYABLE, Throttled, &["ingestion blocked for user"]).when(names_policy),
        rule(RETRYABLE, Busy, &["ingestion blocked for user"]),
        rule(
            ANY_STATUS,
            Rejected("blocked_ingestion", Stored, Origin),
            &["ingestion blocked for user"],
        )
        .when(names_policy),
        rule(ANY_STATUS, Blocked, &["ingestion blocked for user"]),
        rule(&[429], Busy, &["ingestion rate limit exceeded for user"]),
        rule(&[429], Throttled, &["per stream rate limit exceeded"]),
        rule(
            &[429],
            Limited("stream_limit"),
            &["active stream limit exceeded"],
        ),
        rule(
            &[400],
            Rejected("stream_limit", Stored, Origin),
            &["active stream limit exceeded"],
        ),
        rule(
            &[400],
            Rejected("invalid_labels", RolledBack, Origin),
            &[
                "couldn't parse labels",
                "must not contain the reserved labels",
            ],
        ),
        // Over the push API, Loki returns 500 for these on every retry.
        rule(
            &[400, 500],
            Rejected("invalid_labels", RolledBack, Item),
            &["normalization for label name", "label name is empty"],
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

/// The reasons for which Loki rejects lines. A reason can appear more than once.
pub fn rejection_reasons() -> impl Iterator<Item = &'static str> {
    MODEL.rules.iter().filter_map(|rule| match rule.meaning {
        Rejected(reason, ..) | Limited(reason) => Some(reason),
        _ => None,
    })
}

/// Whether an error message is one of Loki's.
pub(in crate::delivery) fn is_loki_error(message: &str) -> bool {
    let message = message.to_ascii_lowercase();
    let mut phrases = MODEL.rules.iter().flat_map(|rule| rule.phrases);
    !message.is_empty() && phrases.any(|phrase| message.contains(phrase))
}

/// The last stream that a message names in full, as text and as labels.
pub(in crate::delivery) fn named_stream(message: &str) -> Option<(&str, BTreeMap<String, String>)> {
    message.rmatch_indices("stream").find_map(|(index, word)| {
        let rest = message[index + word.len()..].trim_start_matches([':', ' ', '\'']);
        let text = rest.starts_with('{').then(|| leading_labels(rest))??;
        let labels = parse_labels(text)
            .ok()
            .filter(|labels| !labels.is_empty())?;
        Some((text, labels))
    })
}

/// The text up to the first closing brace that is not in a quoted value.
fn leading_labels(text: &str) -> Option<&str> {
    let mut is_quoted = false;
    let mut bytes = text.bytes().enumerate();
    while let Some((index, byte)) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_quoted = !is_quoted,
            b'}' if !is_quoted => return Some(&text[..=index]),
            _ => {}
        }
    }
    None
}

/// Adds the stream that `error` names to its truncated `message`, unless that has it in full.
pub(super) fn keep_named_stream(message: String, error: &str) -> String {
    match named_stream(error) {
        Some((text, _)) if !message.contains(text) && !text.contains(char::is_control) => {
            format!("{message} (stream {text})")
        }
        _ => message,
    }
}

/// The default status for lines that Loki discards because an operator has blocked ingestion.
pub(super) const BLOCKED: u16 = 260;

/// The statuses with which an operator makes clients keep their data while ingestion is blocked.
const RETRYABLE: &[u16] = &[408, 429, 500, 502, 503, 504, 507, 529];

/// Whether only the streams of one policy are blocked.
fn names_policy(message: &str) -> bool {
    message.contains("(policy: ")
}
