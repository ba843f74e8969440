//! Translates a Faro payload to OTLP.

use data_encoding::HEXLOWER_PERMISSIVE;
use otelcol_shared::string_value::{string_attribute, string_value};
use protos::{
    Budget, FormatError, Signal, Translated,
    otlp::{Message, logs::v1::LogRecord, resource::v1::Resource},
    write,
};
use serde_json::Value as Json;
use support::clock;
use xxhash_rust::xxh3::xxh3_64;

use super::line::{LineFields, array_elements, to_text};

const KINDS: [&str; 4] = ["log", "exception", "measurement", "event"];

/// Translates the traces or the logs of a request.
pub(super) fn request(
    signal: Signal,
    body: &[u8],
    budget: &Budget,
) -> Result<Translated, FormatError> {
    ensure_fits(protos::json_tree_size(body) + body.len(), budget)?;
    let payload: Json = otelcol_shared::json_body::parse_body(&protos::lenient::repair_json(body))
        .map_err(|error| FormatError::new(format!("invalid Faro payload: {error}")))?;
    match signal {
        _ if !payload.is_object() => Err(FormatError::new("a Faro payload must be a JSON object")),
        Signal::Traces if payload["traces"].is_null() => Ok(Translated::default()),
        Signal::Traces => translate_traces(&payload, budget),
        _ => translate_logs(&payload, budget),
    }
}

/// The parsed payload and the output may each use half of the budget.
fn ensure_fits(bytes: usize, budget: &Budget) -> Result<(), FormatError> {
    if bytes as u64 > budget.heap / 2 {
        return Err(FormatError::memory_limit(budget.heap));
    }
    Ok(())
}

/// The resource attributes of the application.
fn application_attributes(payload: &Json) -> Vec<(&'static str, String)> {
    let keys = [
        ("service.name", "name"),
        ("service.version", "version"),
        ("service.namespace", "namespace"),
        // The Collector has used both names.
        ("deployment.environment", "environment"),
        ("deployment.environment.name", "environment"),
        ("app_bundle_id", "bundleId"),
    ];
    let attributes =
        keys.map(|(attribute, key)| (attribute, to_text(&payload["meta"]["app"][key])));
    attributes
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .collect()
}

fn translate_traces(payload: &Json, budget: &Budget) -> Result<Translated, FormatError> {
    let json = payload["traces"].to_string();
    let mut translated = protos::json::translate(Signal::Traces, json.as_bytes(), budget)?;
    let attributes = application_attributes(payload);
    let added: usize = attributes
        .iter()
        .map(|(key, value)| key.len() + value.len())
        .sum();
    ensure_fits(
        2 * (translated.body.len() + added * protos::resources(&translated.body).count()),
        budget,
    )?;
    let edited = protos::edit::edit(Signal::Traces, &translated.body, |resource| {
        resource.attributes(|list| {
            for (key, value) in &attributes {
                list.set(key, value.as_str().into());
            }
        });
    });
    if let Some(body) = edited {
        translated.body = body;
    }
    Ok(translated)
}

fn translate_logs(payload: &Json, budget: &Budget) -> Result<Translated, FormatError> {
    let meta = LineFields::of_meta(&payload["meta"]);
    let mut translated = Translated::default();
    let mut scope = Vec::new();

    for kind in KINDS {
        let items = &payload[format!("{kind}s")];
        if !items.is_array() && !items.is_null() {
            return Err(FormatError::new(format!("{kind}s must be a JSON array")));
        }
        for item in array_elements(items) {
            if item.is_object() {
                write::bytes(
                    &mut scope,
                    2,
                    &log_record(kind, item, &meta).encode_to_vec(),
                );
                // The records are copied into the resource and then into the request.
                ensure_fits(3 * scope.len(), budget)?;
            } else {
                translated.dropped += 1;
                translated.reason.get_or_insert_with(|| {
                    FormatError::new(format!("{kind}s must contain JSON objects"))
                });
            }
        }
    }

    let resource = Resource {
        attributes: application_attributes(payload)
            .into_iter()
            .map(|(key, value)| string_attribute(key, value))
            .collect(),
        ..Resource::default()
    };
    let mut resource_logs = Vec::new();
    write::bytes(&mut resource_logs, 1, &resource.encode_to_vec());
    write::bytes(&mut resource_logs, 2, &scope);
    write::bytes(&mut translated.body, 1, &resource_logs);
    Ok(translated)
}

fn log_record(kind: &str, item: &Json, meta: &LineFields) -> LogRecord {
    let id = |key: &str, length: usize| {
        let id = HEXLOWER_PERMISSIVE.decode(to_text(&item["trace"][key]).as_bytes());
        id.ok().filter(|id| id.len() == length).unwrap_or_default()
    };
    let mut attributes = vec![string_attribute("kind", kind)];
    if kind == "exception" {
        attributes.push(string_attribute(
            "hash",
            xxh3_64(to_text(&item["value"]).as_bytes()).to_string(),
        ));
    }
    LogRecord {
        observed_time_unix_nano: clock::log_time(),
        body: Some(string_value(meta.line(kind, item))),
        attributes,
        trace_id: id("trace_id", 16),
        span_id: id("span_id", 8),
        ..LogRecord::default()
    }
}
