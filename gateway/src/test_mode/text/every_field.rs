//! Formats items with all their fields, so that "Try a change" shows any difference between them.

use jiff::Timestamp;
use protos::json;
use serde_json::{Map, Value};

use super::{DisplayedFields, format_items, list_names, untag_value};
use crate::batch::{Batch, OtlpPayload, Payload};

/// Formats the items of a batch, one per line. Lines and samples omit the timestamp `input_time`,
/// which input without a timestamp gets.
pub(crate) fn format_every_field(batch: &Batch, input_time: Timestamp) -> Vec<String> {
    let mut items = Vec::new();
    match &batch.payload {
        Payload::Loki(loki) => {
            for stream in loki.streams() {
                items.extend(stream.entries.iter().map(|entry| {
                    let shown = DisplayedFields {
                        time: i128::from(entry.timestamp_nanoseconds) != input_time.as_nanosecond(),
                        ..DisplayedFields::ALL
                    };
                    shown.came(&stream.labels, entry)
                }));
            }
        }
        Payload::Prometheus(series) => {
            for (text, time) in prometheus_pipeline::echo::samples(series.body()) {
                let is_dated = time != input_time.as_millisecond();
                items.push(if is_dated {
                    format!("{text} {time}")
                } else {
                    text
                });
            }
        }
        Payload::Otlp(otlp) => items = otlp_items(otlp).unwrap_or_default(),
        payload => items = format_items(payload, DisplayedFields::ALL),
    }

    let tenant = batch.context.tenant.as_str();
    if !tenant.is_empty() {
        for item in &mut items {
            *item = format!("[tenant {tenant}] {item}");
        }
    }
    items
}

/// Formats each log record, metric or span as JSON, followed by its scope and its resource.
fn otlp_items(otlp: &OtlpPayload) -> Option<Vec<String>> {
    let request = json::from_protobuf(otlp.signal(), &otlp.bytes().ok()?).ok()?;
    let mut request: Value = serde_json::from_str(&request).ok()?;
    shorten_values(&mut request);

    let [resources, scopes, items] = list_names(otlp.signal());
    let mut lines = Vec::new();
    for mut resource in take_list(&mut request, resources) {
        for mut scope in take_list(&mut resource, scopes) {
            for item in take_list(&mut scope, items) {
                let parts = [&item, &scope, &resource].map(Value::to_string);
                let parts: Vec<String> = parts.into_iter().filter(|part| part != "{}").collect();
                lines.push(parts.join(" "));
            }
        }
    }
    Some(lines)
}

fn take_list(owner: &mut Value, name: &str) -> Vec<Value> {
    match owner.as_object_mut().and_then(|fields| fields.remove(name)) {
        Some(Value::Array(list)) => list,
        _ => Vec::new(),
    }
}

/// Writes attributes as objects, and removes the type tags of their values and of bodies.
fn shorten_values(value: &mut Value) {
    match value {
        Value::Array(list) => list.iter_mut().for_each(shorten_values),
        Value::Object(fields) => {
            for (name, field) in fields {
                match name.as_str() {
                    "attributes" => *field = Value::Object(attribute_map(field)),
                    "body" => *field = untag_value(field),
                    _ => shorten_values(field),
                }
            }
        }
        _ => {}
    }
}

fn attribute_map(attributes: &Value) -> Map<String, Value> {
    let pairs = attributes.as_array().into_iter().flatten().map(|pair| {
        let key = pair["key"].as_str().unwrap_or_default().to_owned();
        (key, untag_value(&pair["value"]))
    });
    pairs.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        batch::{BatchContext, Tenant},
        test_mode::{TelemetryFamily, text::parse_payloads},
    };

    fn formatted(family: TelemetryFamily, input: &str, tenant: &str) -> Vec<String> {
        let batch = Batch {
            context: BatchContext {
                tenant: Tenant::new(tenant).unwrap(),
                ..BatchContext::default()
            },
            payload: parse_payloads(family, &[input.to_owned()])
                .unwrap()
                .remove(0),
        };
        format_every_field(&batch, Timestamp::UNIX_EPOCH)
    }

    #[test]
    fn every_field_makes_a_difference() {
        // Each `@` is a field that differs.
        for (family, template) in [
            (
                TelemetryFamily::Loki,
                r#"2026-01-01T00:00:0@Z {a="@"} {b="@"} @"#,
            ),
            (TelemetryFamily::Prometheus, r#"up{a="@"} @ @"#),
            (
                TelemetryFamily::Otlp,
                r#"{"resourceLogs":[{"schemaUrl":"@","scopeLogs":[{"scope":{"name":"@"},"logRecords":[
                {"timeUnixNano":"@","severityText":"@","body":{"stringValue":"@"}}]}]}]}"#,
            ),
            (
                TelemetryFamily::Otlp,
                r#"{"resourceSpans":[{"resource":{"attributes":[{"key":"a","value":{"intValue":"@"}}]},
                "scopeSpans":[{"scope":{"version":"@"},"spans":[{"name":"@"}]}]}]}"#,
            ),
        ] {
            let original = template.replace('@', "1");
            let before = formatted(family, &original, "");
            assert_eq!(before.len(), 1);
            assert_ne!(formatted(family, &original, "a"), before);
            for (offset, _) in template.match_indices('@') {
                let mut changed = original.clone();
                changed.replace_range(offset..=offset, "2");
                assert_ne!(formatted(family, &changed, ""), before, "{changed}");
            }
        }
    }
}
