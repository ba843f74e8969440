//! Converts the settings that turn lines into events: container formats, multiline, JSON and filters.

use serde_json::{Value, json};

use super::{
    operators::{to_json, validate_operator},
    settings::{list_at, read_duration, read_flag},
};
use crate::{
    table::{Converter, FieldMapping, elsewhere, ignored, unsupported},
    yaml::YamlNode,
};

/// Filebeat's default limit for an event.
pub(super) const EVENT_SIZE_MAX: &str = "10MiB";
const EVENT_BYTES_MAX: u64 = 10 << 20;

/// Returns the operators of an input, up to and including `beats_event`.
pub(super) fn build_operators(
    converter: &mut Converter,
    input: &YamlNode,
    kind: &str,
) -> Vec<Value> {
    let is_filestream = kind == "filestream";
    let mut parsers = Vec::new();
    if is_filestream {
        let entries = list_at(input, "parsers").iter().flat_map(YamlNode::entries);
        parsers.extend(entries.map(|entry| (entry.key.as_str(), &entry.value)));
    } else {
        parsers.extend((kind != "log").then_some(("container", input)));
        parsers.extend(input.get("json").map(|settings| ("ndjson", settings)));
        parsers.extend(
            input
                .get("multiline")
                .map(|settings| ("multiline", settings)),
        );
    }

    let mut operators = Vec::new();
    let mut event = json!({ "type": "beats_event" });
    event["filestream"] = is_filestream.then_some(true).into();

    let bytes_max = bytes_max(converter, input, is_filestream);
    event["max_bytes"] = bytes_max.into();
    if let Some(bytes) = bytes_max {
        // Filebeat skips a line that is this far above the limit.
        operators.push(json!({ "type": "filter", "expr": format!("len(body) > {}", 4 * bytes) }));
    }

    for (name, settings) in parsers {
        let json_key = event["json"]["message_key"].clone();
        match name {
            "multiline"
                if event.get("json").is_none() || (!is_filestream && json_key.is_string()) =>
            {
                let options = convert_multiline(converter, settings);
                let operator = json!({ "type": "beats_multiline", "multiline": options, "max_bytes": bytes_max, "json_key": json_key });
                if validate_operator(converter, settings.line, "`multiline`", &operator) {
                    operators.push(operator);
                }
            }
            _ if event.get("json").is_some() => {
                let message = format!(
                    "`{name}` is not converted after JSON decoding: use the `decode_json_fields` processor"
                );
                converter.report.error(settings.line, message);
            }
            "container" => {
                if is_filestream {
                    converter.convert(CONTAINER, settings);
                }
                operators.extend(convert_container(converter, settings));
            }
            "ndjson" => event["json"] = convert_ndjson(converter, settings, is_filestream),
            _ => {
                let message = format!(
                    "the `{name}` parser is not converted: remove it, and use processors or an ingest pipeline"
                );
                converter.report.error(settings.line, message);
            }
        }
    }

    if bytes_max.is_some() && event["json"]["message_key"].is_string() {
        let message =
            "the size limit does not truncate the value of `message_key`: remove the limit";
        converter.report.inexact(input.line, message);
    }

    for key in ["include_lines", "exclude_lines"] {
        if let Some(patterns) = input.get(key) {
            event[key] = patterns.elements().iter().map(YamlNode::text).collect();
        }
    }
    event["keep_null"] = read_flag(converter, input, "keep_null", false)
        .then_some(true)
        .into();

    operators.push(event);
    operators
}

/// Returns the size at which events are truncated, if it is below the default.
fn bytes_max(converter: &mut Converter, input: &YamlNode, is_filestream: bool) -> Option<u64> {
    let key = if is_filestream {
        "message_max_bytes"
    } else {
        "max_bytes"
    };
    let line = input.get(key)?.line;
    let bytes = input.text_of(key).parse().unwrap_or(u64::MAX);
    if !(1..=EVENT_BYTES_MAX).contains(&bytes) {
        let message = format!(
            "`{key}` is converted only as a number up to {EVENT_BYTES_MAX}, which applies instead"
        );
        converter.report.inexact(line, message);
    }
    (1..EVENT_BYTES_MAX).contains(&bytes).then_some(bytes)
}

pub(super) const CONTAINER: &[FieldMapping] = &[elsewhere("stream"), elsewhere("format")];

fn convert_container(converter: &mut Converter, settings: &YamlNode) -> Vec<Value> {
    let format = match converter.constant(settings, "format") {
        "docker" | "json-file" => Some("docker"),
        "cri" => Some("containerd"),
        _ => None,
    };

    let mut operators = vec![
        json!({ "type": "container", "format": format, "add_metadata_from_filepath": false, "on_error": "drop" }),
        // Docker omits the newline from all parts of a long line but the last.
        json!({
            "type": "recombine",
            "if": "attributes.logtag == nil",
            "is_last_entry": r#"body endsWith "\n""#,
            "combine_field": "body",
            "combine_with": "",
            "max_unmatched_batch_size": 0,
        }),
        json!({ "type": "regex_replace", "field": "body", "regex": r"\r?\n$", "replace_with": "" }),
    ];

    match settings.text_of("stream") {
        "" | "all" => {}
        stream @ ("stdout" | "stderr") => {
            let is_other = format!(r#"attributes["log.iostream"] != "{stream}""#);
            operators.push(json!({ "type": "filter", "expr": is_other }));
        }
        _ => converter.report.error(
            settings.line,
            "`stream` must be `all`, `stdout` or `stderr`",
        ),
    }
    operators
}

fn convert_multiline(converter: &mut Converter, settings: &YamlNode) -> Value {
    let mut options = to_json(settings);
    if let Value::Object(options) = &mut options {
        // These may be quoted, or lack a unit.
        for key in ["negate", "skip_newline"] {
            options.insert(
                key.to_owned(),
                read_flag(converter, settings, key, false)
                    .then_some(true)
                    .into(),
            );
        }
        options.insert(
            "timeout".to_owned(),
            read_duration(converter, settings, "timeout").into(),
        );
        if let Ok(lines) = settings.text_of("max_lines").parse::<u64>() {
            options.insert("max_lines".to_owned(), lines.into());
        }
    }
    options
}

fn convert_ndjson(converter: &mut Converter, settings: &YamlNode, is_filestream: bool) -> Value {
    const FIELDS: &[FieldMapping] = &[
        elsewhere("keys_under_root"),
        elsewhere("target"),
        elsewhere("message_key"),
        elsewhere("overwrite_keys"),
        elsewhere("expand_keys"),
        elsewhere("add_error_key"),
        ignored("ignore_decoding_error", "decoding errors are never logged"),
        unsupported(
            "document_id",
            "set the attribute `elasticsearch.document_id` and `logs_dynamic_id`",
        ),
    ];

    converter.convert(FIELDS, settings);

    let target = if is_filestream {
        settings.text_of("target")
    } else if read_flag(converter, settings, "keys_under_root", false) {
        ""
    } else {
        "json"
    };

    let mut options = json!({
        "target": target,
        "message_key": settings.get("message_key").and_then(YamlNode::text),
        "set_message": is_filestream,
    });
    for key in ["overwrite_keys", "expand_keys", "add_error_key"] {
        options[key] = read_flag(converter, settings, key, false)
            .then_some(true)
            .into();
    }
    options
}
