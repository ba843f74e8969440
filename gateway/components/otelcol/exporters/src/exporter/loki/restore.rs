//! The inverse of `otelcol.receiver.loki`: turns its records into the original entries.

use std::{collections::HashSet, sync::Arc};

use engine::batch::{Labels, LokiEntry, LokiPayload, Refusal, WorkingMemory};
use otelcol_shared::{
    decoded::with_item,
    loki_records::{
        FILE_NAME, FILE_PATH, FILENAME_LABEL, LABELS_HINT, LOSSLESS_LABELS, LOSSLESS_SCOPE,
    },
    text::format_plain,
};
use protos::{
    RequestPart, Scope,
    otlp::{
        common::v1::{InstrumentationScope, KeyValue, any_value::Value},
        logs::v1::LogRecord,
    },
};

use super::{
    COPIES, ConversionErrors, ConvertedLines, convert_record, find_attribute, for_each_scope,
    loki_entry,
};

/// Converts a request to Loki streams. Records from other receivers are converted as usual.
pub(super) fn restore_request(
    body: &[u8],
    now: fn() -> i64,
    memory: &mut WorkingMemory,
) -> Result<(LokiPayload, ConversionErrors), Refusal> {
    let mut lines = ConvertedLines::default();
    for_each_scope(body, memory, |resource, scope, records, memory| {
        restore_scope(resource, scope, records, now, &mut lines, memory)
    })?;
    Ok((LokiPayload::gather(lines.entries), lines.failed))
}

fn restore_scope(
    resource: &[KeyValue],
    scope: &InstrumentationScope,
    records: Scope<'_>,
    now: fn() -> i64,
    lines: &mut ConvertedLines,
    memory: &mut WorkingMemory,
) -> Result<(), Refusal> {
    let stream = (scope.name == LOSSLESS_SCOPE).then(|| Arc::new(stream_labels(resource, scope)));
    if let Some(labels) = &stream {
        memory.reserve(COPIES * labels.memory_size())?;
    }

    let mut restore = |record: &LogRecord, memory: &mut WorkingMemory| {
        if let Some(labels) = &stream {
            let entry = original_entry(record, record.attributes.iter(), now);
            return lines.push(labels.clone(), entry, memory);
        }
        let converted = match find_attribute(&record.attributes, LABELS_HINT) {
            Some(hint) if scope.name.is_empty() => {
                Ok(split_attributes(record, &format_plain(Some(hint)), now))
            }
            _ => convert_record(record, resource, Some(scope), now),
        };
        lines.add(converted, memory)
    };
    for record in records.entries() {
        with_item(RequestPart::LogRecord, record, memory, &mut restore)?;
    }
    Ok(())
}

/// The labels of records in the lossless layout.
fn stream_labels(resource: &[KeyValue], scope: &InstrumentationScope) -> Labels {
    let list = find_attribute(&scope.attributes, LOSSLESS_LABELS);
    let Some(Value::ArrayValue(list)) = list.and_then(|list| list.value.as_ref()) else {
        return Labels::default();
    };
    let names: HashSet<String> = list
        .values
        .iter()
        .map(|name| format_plain(Some(name)))
        .collect();
    let labels = resource.iter().filter(|pair| names.contains(&pair.key));
    labels.map(text_pair).collect()
}

/// Restores a record in Alloy's layout, whose attributes mix labels and structured metadata.
fn split_attributes(record: &LogRecord, hint: &str, now: fn() -> i64) -> (Labels, LokiEntry) {
    let names: HashSet<&str> = hint.split(',').collect();
    let is_added = |key: &str| {
        key == LABELS_HINT
            || names.contains(FILENAME_LABEL) && [FILE_PATH, FILE_NAME].contains(&key)
    };
    let is_label = |pair: &&KeyValue| names.contains(pair.key.as_str());

    let labels = record.attributes.iter().filter(is_label).map(text_pair);
    let metadata = record
        .attributes
        .iter()
        .filter(|pair| !is_label(pair) && !is_added(&pair.key));
    (labels.collect(), original_entry(record, metadata, now))
}

fn original_entry<'a>(
    record: &LogRecord,
    metadata: impl Iterator<Item = &'a KeyValue>,
    now: fn() -> i64,
) -> LokiEntry {
    let times = [record.time_unix_nano, record.observed_time_unix_nano];
    LokiEntry {
        metadata: metadata.map(text_pair).collect(),
        ..loki_entry(format_plain(record.body.as_ref()), times, now)
    }
}

fn text_pair(pair: &KeyValue) -> (String, String) {
    (pair.key.clone(), format_plain(pair.value.as_ref()))
}
