//! A log line as Loki validates it, whether it was sent to the push API or over OTLP.

use std::{borrow::Cow, collections::BTreeMap};

use decoders::loki_labels::parse_labels;
use protos::{Attribute, AttributeValue, LogRecord, Resource, Scope, loki};

use crate::batch::log_times::record_timestamp;

const SECOND_NANOSECONDS: u64 = 1_000_000_000;

/// Bounds the memory for a map with a long key, which each of its members repeats.
const PREFIX_CHARACTERS_MAX: usize = 256;

/// The stream that an error message names.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct NamedStream<'w> {
    text: &'w str,
    /// Empty if the text cannot be parsed, so that every OTLP record may be in the stream.
    labels: BTreeMap<String, String>,
}

impl<'w> NamedStream<'w> {
    pub(super) fn new(text: &'w str) -> Self {
        let labels = parse_labels(text).unwrap_or_default();
        Self { text, labels }
    }
}

#[derive(Clone, Copy)]
pub(super) enum LokiLine<'a> {
    Push(loki::Stream<'a>, loki::Entry<'a>),
    Otlp(Resource<'a>, Scope<'a>, LogRecord<'a>),
}

type FlatAttributes<'a> = Vec<(String, Cow<'a, str>)>;

impl<'a> LokiLine<'a> {
    pub(super) fn length(self) -> u64 {
        match self {
            Self::Push(_, entry) => entry.line().len() as u64,
            Self::Otlp(_, _, record) => record.body().to_text().len() as u64,
        }
    }

    /// Its Unix time, or `None` if Loki assigns the current one.
    pub(super) fn second(self) -> Option<u64> {
        let time = match self {
            Self::Push(_, entry) => u64::try_from(entry.timestamp_nanoseconds()).unwrap_or(0),
            Self::Otlp(_, _, record) => record_timestamp(record)?,
        };
        Some(time / SECOND_NANOSECONDS)
    }

    /// Loki's configuration decides which attributes become labels, so an OTLP record may be in any
    /// stream whose labels are among its attributes.
    pub(super) fn may_be_in(self, stream: &NamedStream<'_>) -> bool {
        if let Self::Push(own, _) = self {
            return own.labels() == stream.text.as_bytes();
        }
        let attributes = self.attributes();
        stream.labels.iter().all(|(label, value)| {
            let mut candidates = attributes
                .iter()
                .filter(|(key, _)| is_label_of(label, key))
                .peekable();
            is_added_by_loki(label) && candidates.peek().is_none()
                || candidates.any(|(_, own)| **own == **value)
        })
    }

    /// The size of each pair of its structured metadata, if it is in this stream.
    pub(super) fn metadata_sizes(self, stream: &NamedStream<'_>) -> Vec<usize> {
        let (scope, record) = match self {
            Self::Push(_, entry) => {
                return entry
                    .metadata()
                    .map(|(name, value)| name.len() + value.len())
                    .collect();
            }
            Self::Otlp(_, scope, record) => (scope, record),
        };
        let mut attributes = self.attributes();
        attributes.retain(|(key, _)| !stream.labels.keys().any(|label| is_label_of(label, key)));

        let digits = |number: u64| {
            number
                .checked_ilog10()
                .map_or(0, |power| power as usize + 1)
        };
        let observed = match record.time_unix_nano() {
            0 => 0,
            _ => record.observed_time_unix_nano(),
        };
        let fields = [
            ("observed_timestamp", digits(observed)),
            (
                "severity_number",
                digits(record.severity_number().unsigned_abs().into()),
            ),
            ("severity_text", record.severity_text().len()),
            (
                "dropped_attributes_count",
                digits(record.dropped_attributes_count().into()),
            ),
            ("flags", digits(record.flags().into())),
            ("trace_id", 2 * record.trace_id().len()),
            ("span_id", 2 * record.span_id().len()),
            ("event_name", record.event_name().len()),
            ("scope_name", scope.name().len()),
            ("scope_version", scope.version().len()),
            (
                "scope_dropped_attributes_count",
                digits(scope.dropped_attributes_count().into()),
            ),
        ];
        let fields = fields.into_iter().filter(|(_, bytes)| *bytes > 0);
        let attributes = attributes
            .iter()
            .map(|(key, value)| key.len() + value.len());
        fields
            .map(|(name, bytes)| name.len() + bytes)
            .chain(attributes)
            .collect()
    }

    fn attributes(self) -> FlatAttributes<'a> {
        let mut flat = Vec::new();
        if let Self::Otlp(resource, scope, record) = self {
            let all = resource
                .attributes()
                .chain(scope.attributes())
                .chain(record.attributes());
            flatten("", all, &mut flat);
        }
        flat
    }
}

/// Whether Loki adds this label to a stream that lacks it.
pub(super) fn is_added_by_loki(label: &str) -> bool {
    label == "service_name" || label.starts_with("__")
}

fn flatten<'a>(
    prefix: &str,
    attributes: impl Iterator<Item = Attribute<'a>>,
    flat: &mut FlatAttributes<'a>,
) {
    for attribute in attributes {
        let key = format!("{prefix}{}", attribute.key);
        match attribute.value {
            AttributeValue::Map(members) => {
                flatten(&format!("{key:.PREFIX_CHARACTERS_MAX$}_"), members, flat)
            }
            value => flat.push((key, value.to_text())),
        }
    }
}

/// Whether Loki normalises an attribute's key to this label name. Its versions differ in how they
/// replace punctuation.
fn is_label_of(label: &str, key: &str) -> bool {
    let label = match label.strip_prefix("key_") {
        Some(rest) if !key.starts_with(char::is_alphabetic) => rest,
        _ => label,
    };
    let [label, key] = [label, key].map(|name| name.bytes().filter(u8::is_ascii_alphanumeric));
    label.eq(key)
}
