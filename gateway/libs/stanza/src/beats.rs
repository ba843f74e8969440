//! The event model of Elastic's Beats, in which the body of an entry is the whole event.
//!
//! The `beats_*` operators follow Filebeat's rules for merging, missing fields and errors, which
//! differ from those of the Collector's operators.

mod autodiscover;
mod condition;
mod convert;
mod dissect;
pub(crate) mod event;
mod fields;
mod metadata;
pub(crate) mod multiline;
mod network;
pub(crate) mod processors;
pub(crate) mod select;
mod time;

use std::collections::BTreeMap;

pub use autodiscover::{ContainerCondition, apply_hints};
pub use metadata::{ContainerIndex, ContainerMetadata, FileMetadata, NodeMetadata, container_id};
use protos::{large_integers::quote_beyond_int64, lenient::repair_json};
use serde_json::{json, value::RawValue};

use crate::{EntryError, LogEntry, Map, SettingError, Value, settings::OperatorSettings};

type Event = Map<String, Value>;

const TIMESTAMP: &str = "@timestamp";
const METADATA: &str = "@metadata";

/// Protobuf decoders accept 100 levels, and each level of a map takes three.
const DEPTH_MAX: usize = 30;

/// Translates a JSON event to an encoded OTLP log record. `now` is in Unix nanoseconds.
///
/// # Errors
/// If the event is not a JSON object.
pub fn encode_record(json: &[u8], now: u64) -> Result<Vec<u8>, EntryError> {
    let event = parse_event(&quote_beyond_int64(&repair_json(json)))
        .map_err(|error| EntryError::invalid(format!("the event is not a JSON object: {error}")))?;

    Ok(encode_event(event, now))
}

/// Encodes a record whose `message` is the text of an event that could not be translated.
pub fn encode_unparsed_record(text: &[u8], error: &str, now: u64) -> Vec<u8> {
    let mut event = Event::new();
    set_time(&mut event, now.cast_signed());
    event.insert("message".to_owned(), String::from_utf8_lossy(text).into());
    event.insert("error".to_owned(), json!({ "message": error }));

    encode_event(event, now)
}

/// Parses an event. A field that exceeds the parser's depth or number range keeps its JSON text.
fn parse_event(json: &str) -> serde_json::Result<Event> {
    serde_json::from_str(json).or_else(|_| {
        let fields: BTreeMap<String, &RawValue> = serde_json::from_str(json)?;
        let parse_field =
            |text: &str| serde_json::from_str(text).unwrap_or_else(|_| Value::from(text));

        Ok(fields
            .into_iter()
            .map(|(name, raw)| (name, parse_field(raw.get())))
            .collect())
    })
}

fn encode_event(mut event: Event, now: u64) -> Vec<u8> {
    let mut entry = LogEntry::new(Value::Null, now.cast_signed(), (0, 0));
    if let Some(mut metadata) = event.shift_remove(METADATA) {
        limit_depth(&mut metadata, DEPTH_MAX);
        entry.set_attribute(METADATA, metadata);
    }
    entry.body = event.into();
    finish_entry(&mut entry);
    crate::encode::encode_record(&entry)
}

/// Prepares an entry for encoding after its event has changed.
fn finish_entry(entry: &mut LogEntry) {
    entry.timestamp = entry.body.get(TIMESTAMP).and_then(parse_time);
    limit_depth(&mut entry.body, DEPTH_MAX);
}

/// Replaces what is nested deeper than `levels` with its JSON text.
fn limit_depth(value: &mut Value, levels: usize) {
    match value {
        Value::Array(_) | Value::Object(_) if levels == 0 => *value = value.to_string().into(),
        Value::Array(list) => list
            .iter_mut()
            .for_each(|inner| limit_depth(inner, levels - 1)),
        Value::Object(map) => map
            .values_mut()
            .for_each(|inner| limit_depth(inner, levels - 1)),
        _ => {}
    }
}

fn parse_time(value: &Value) -> Option<i64> {
    let time: jiff::Timestamp = value.as_str()?.parse().ok()?;
    time.as_nanosecond().try_into().ok()
}

fn to_timestamp(nanoseconds: i64) -> jiff::Timestamp {
    // Every `i64` is within the supported range.
    jiff::Timestamp::from_nanosecond(nanoseconds.into()).unwrap_or_default()
}

fn format_time(nanoseconds: i64) -> Value {
    format!("{:.3}", to_timestamp(nanoseconds)).into()
}

fn set_time(event: &mut Event, nanoseconds: i64) {
    event.insert(TIMESTAMP.to_owned(), format_time(nanoseconds));
}

fn required_text(settings: &OperatorSettings<'_>, name: &str) -> Result<String, SettingError> {
    OperatorSettings::required(name, settings.text(name)?).map(str::to_owned)
}

/// The elements of a list. Like Filebeat, this accepts a single value too.
fn elements(value: Option<&Value>) -> &[Value] {
    match value {
        Some(Value::Array(list)) => list,
        Some(single) => std::slice::from_ref(single),
        None => &[],
    }
}

fn deny_unknown(settings: &OperatorSettings<'_>) -> Result<(), SettingError> {
    match settings.unknown().next() {
        Some(name) => Err(SettingError::invalid(format!(
            "unsupported setting '{name}'"
        ))),
        None => Ok(()),
    }
}
