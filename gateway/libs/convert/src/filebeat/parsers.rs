//! Converts the settings that turn lines into events: container formats, multiline, JSON and filters.

use serde_json::{Value, json};

use super::settings::{duration, flag, list_at};
use crate::{
    body::quote,
    table::{Converter, FieldMapping, elsewhere, ignored, inexact, unsupported},
    yaml::YamlNode,
};

/// Filebeat's default limits for an event.
pub(super) const EVENT_SIZE_MAX: &str = "10MiB";
const EVENT_LINES_MAX: u64 = 500;

pub(super) const TRUNCATES: &str =
    "Filebeat truncates a longer event, but Corten sends all of it, in parts of up to 10 MiB";

/// Returns the operators of an input, up to and including `beats_event`.
pub(super) fn operators(converter: &mut Converter, input: &YamlNode, kind: &str) -> Vec<Value> {
    let is_filestream = kind == "filestream";
    let mut parsers = Vec::new();
    if is_filestream {
        let entries = list_at(input, "parsers").iter().flat_map(YamlNode::entries);
        parsers.extend(entries.map(|entry| (entry.key.as_str(), &entry.value)));
    } else {
        parsers.extend((kind == "container").then_some(("container", input)));
        parsers.extend(input.get("json").map(|settings| ("ndjson", settings)));
        parsers.extend(
            input
                .get("multiline")
                .map(|settings| ("multiline", settings)),
        );
    }
    let (mut operators, mut event) = (Vec::new(), json!({ "type": "beats_event" }));
    for (name, settings) in parsers {
        match name {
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
                operators.extend(container(converter, settings));
            }
            "multiline" => operators.extend(multiline(converter, settings)),
            "ndjson" => event["json"] = ndjson(converter, settings, is_filestream),
            _ => {
                let message = format!(
                    "the `{name}` parser is not converted: only `container`, `multiline` and `ndjson` are"
                );
                converter.report.error(settings.line, message);
            }
        }
    }
    for key in ["include_lines", "exclude_lines"] {
        if let Some(patterns) = input.get(key) {
            event[key] = patterns.elements().iter().map(YamlNode::text).collect();
        }
    }
    event["keep_null"] = flag(converter, input, "keep_null", false)
        .then_some(true)
        .into();
    operators.push(event);
    operators
}

pub(super) const CONTAINER: &[FieldMapping] = &[elsewhere("stream"), elsewhere("format")];

fn container(converter: &mut Converter, settings: &YamlNode) -> Vec<Value> {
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

fn multiline(converter: &mut Converter, settings: &YamlNode) -> Option<Value> {
    const FIELDS: &[FieldMapping] = &[
        elsewhere("type"),
        elsewhere("pattern"),
        elsewhere("negate"),
        elsewhere("match"),
        elsewhere("timeout"),
        elsewhere("skip_newline"),
        inexact(
            "max_lines",
            "Filebeat discards further lines, but Corten sends them as another event",
        ),
        unsupported("flush_pattern", "add a second `recombine` operator"),
    ];
    converter.convert(FIELDS, settings);
    converter.require(settings, "type", "pattern", "add a `recombine` operator");
    let pattern = converter.constant(settings, "pattern");
    let boundary = match settings.text_of("match") {
        "after" if !pattern.is_empty() => "is_first_entry",
        "before" if !pattern.is_empty() => "is_last_entry",
        _ => {
            converter.report.error(
                settings.line,
                "`multiline` needs a `pattern`, and `match` set to `after` or `before`",
            );
            return None;
        }
    };
    let mut operator = json!({
        "type": "recombine",
        "combine_field": "body",
        "combine_with": flag(converter, settings, "skip_newline", false).then_some(""),
        "force_flush_period": duration(converter, settings, "timeout"),
        "max_batch_size": settings.text_of("max_lines").parse().unwrap_or(EVENT_LINES_MAX),
        "max_unmatched_batch_size": 0,
        "max_log_size": EVENT_SIZE_MAX,
    });
    // Filebeat's pattern selects the continuation lines.
    let matches = format!("body matches {}", quote(pattern));
    let is_negated = flag(converter, settings, "negate", false);
    operator[boundary] = Value::String(if is_negated {
        matches
    } else {
        format!("not ({matches})")
    });
    Some(operator)
}

fn ndjson(converter: &mut Converter, settings: &YamlNode, is_filestream: bool) -> Value {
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
    } else if flag(converter, settings, "keys_under_root", false) {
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
        options[key] = flag(converter, settings, key, false).then_some(true).into();
    }
    options
}
