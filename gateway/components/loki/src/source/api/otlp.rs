//! Converts OTLP logs to streams, as Loki's own OTLP endpoint does.
//!
//! Certain resource attributes become labels, the body becomes the line, and everything else
//! becomes structured metadata.

use data_encoding::HEXLOWER;
use engine::batch::{Labels, LokiEntry, LokiStream, SERVICE_NAME};
use engine::graph::ComponentError;
use protos::{
    Accepted, Attribute, AttributeValue, Budget, FormatError, LogRecord, Resource, Scope, Signal,
    Translated, json, resources,
};
use support::loki_push::{DecodedPush, ENTRY_BYTES, PAIR_BYTES};

/// The resource attributes that Loki indexes as labels by default.
const INDEXED: [&str; 18] = [
    "service.name",
    "service.namespace",
    "service.instance.id",
    "deployment.environment",
    "deployment.environment.name",
    "cloud.region",
    "cloud.availability_zone",
    "k8s.cluster.name",
    "k8s.namespace.name",
    "k8s.pod.name",
    "k8s.container.name",
    "container.name",
    "k8s.replicaset.name",
    "k8s.deployment.name",
    "k8s.statefulset.name",
    "k8s.daemonset.name",
    "k8s.cronjob.name",
    "k8s.job.name",
];

type Pairs = Vec<(String, String)>;

/// Translates an OTLP/JSON request to protobuf.
///
/// # Errors
/// If the request is invalid or exceeds `budget`.
pub(super) fn read_json(body: &[u8], budget: &Budget) -> Result<Translated, FormatError> {
    Ok(json::translate(Signal::Logs, body, budget)?)
}

/// Validates a request, and removes invalid records.
///
/// # Errors
/// If it is not an OTLP logs request.
pub(super) fn validate_request(body: &[u8]) -> Result<Accepted, ComponentError> {
    let budget = Budget::for_bodies(body.len() as u64);
    let accepted = protos::accept(Signal::Logs, body, &budget);
    accepted.map_err(ComponentError::from)
}

/// Returns the memory, in bytes, that the entries of a validated request need. Resource and scope
/// attributes are copied into every entry, so a small request can expand greatly.
pub(super) fn estimate_memory(body: &[u8]) -> u64 {
    let mut weight = body.len() as u64;
    for resource in resources(body) {
        let of_resource = resource.identity().len() as u64 + weigh_pairs(0, resource.attributes());
        weight = weight.saturating_add(of_resource);
        for scope in resource.scopes() {
            let of_scope = scope.identity().len() as u64 + weigh_pairs(0, scope.attributes());
            weight = weight.saturating_add(of_scope);
            for record in scope.entries() {
                let own = weigh_pairs(0, LogRecord::new(record).attributes());
                weight = weight.saturating_add(ENTRY_BYTES + of_resource + of_scope + own);
            }
        }
    }
    weight
}

/// Returns the memory that flattened attributes need beyond their encoded size. Every member of a
/// map repeats the name of the map, which has `prefix_bytes`.
fn weigh_pairs<'a>(prefix_bytes: u64, attributes: impl Iterator<Item = Attribute<'a>>) -> u64 {
    let weights = attributes.map(|attribute| match attribute.value {
        AttributeValue::Map(members) => {
            weigh_pairs(prefix_bytes + attribute.key.len() as u64 + 1, members)
        }
        _ => PAIR_BYTES + prefix_bytes,
    });
    weights.sum()
}

/// Converts a validated request to streams. `now` is called for each record without a time.
pub(super) fn read_request(body: &[u8], now: fn() -> i64) -> DecodedPush {
    let streams = resources(body).map(|resource| {
        let (labels, of_resource) = split_attributes(resource);
        let mut entries = Vec::new();
        for scope in resource.scopes() {
            let of_scope = about_scope(scope);
            entries.extend(scope.entries().map(|record| {
                let record = LogRecord::new(record);
                let mut metadata = about_record(record);
                metadata.extend_from_slice(&of_resource);
                metadata.extend_from_slice(&of_scope);
                let times = [record.time_unix_nano(), record.observed_time_unix_nano()];
                let time = times.into_iter().find(|time| *time != 0);
                LokiEntry {
                    timestamp_nanoseconds: time
                        .map_or_else(now, |time| i64::try_from(time).unwrap_or(i64::MAX)),
                    line: record.body().to_string(),
                    metadata,
                }
            }));
        }
        LokiStream { labels, entries }
    });
    DecodedPush {
        streams: streams
            .filter(|stream| !stream.entries.is_empty())
            .collect(),
        ..DecodedPush::default()
    }
}

/// Splits the attributes of a resource into labels and structured metadata.
fn split_attributes(resource: Resource<'_>) -> (Labels, Pairs) {
    let mut indexed = Vec::new();
    let mut metadata = Vec::new();
    for attribute in resource.attributes() {
        let to = if INDEXED.contains(&attribute.key) {
            &mut indexed
        } else {
            &mut metadata
        };
        add_attribute(to, "", attribute.key, &attribute.value);
    }
    let mut labels: Labels = indexed.into_iter().collect();
    let service = labels.service();
    let service = service.map_or("unknown_service", |(_, value)| value);
    let service = service.to_owned();
    labels.set(SERVICE_NAME, service);
    (labels, metadata)
}

fn about_scope(scope: Scope<'_>) -> Pairs {
    let mut pairs = Vec::new();
    for attribute in scope.attributes() {
        add_attribute(&mut pairs, "", attribute.key, &attribute.value);
    }
    let dropped = scope.dropped_attributes_count();
    push_non_empty(&mut pairs, "scope_name", scope.name());
    push_non_empty(&mut pairs, "scope_version", scope.version());
    push_non_empty(
        &mut pairs,
        "scope_dropped_attributes_count",
        &format_nonzero(dropped.into()),
    );
    pairs
}

fn about_record(record: LogRecord<'_>) -> Pairs {
    let mut pairs = Vec::new();
    let event = record.event_name();
    for attribute in record.attributes() {
        // The `event_name` field takes precedence over an attribute of that name.
        if event.is_empty() || attribute.key != "event_name" {
            add_attribute(&mut pairs, "", attribute.key, &attribute.value);
        }
    }
    if record.time_unix_nano() != 0 {
        let observed = record.observed_time_unix_nano();
        push_non_empty(&mut pairs, "observed_timestamp", &format_nonzero(observed));
    }
    let severity = u64::try_from(record.severity_number()).unwrap_or_default();
    push_non_empty(&mut pairs, "severity_number", &format_nonzero(severity));
    push_non_empty(&mut pairs, "severity_text", record.severity_text());
    let dropped = record.dropped_attributes_count();
    push_non_empty(
        &mut pairs,
        "dropped_attributes_count",
        &format_nonzero(dropped.into()),
    );
    push_non_empty(&mut pairs, "flags", &format_nonzero(record.flags().into()));
    push_non_empty(&mut pairs, "trace_id", &format_id(record.trace_id()));
    push_non_empty(&mut pairs, "span_id", &format_id(record.span_id()));
    push_non_empty(&mut pairs, "event_name", event);
    pairs
}

/// Formats a number, or returns an empty string for zero.
fn format_nonzero(number: u64) -> String {
    match number {
        0 => String::new(),
        number => number.to_string(),
    }
}

/// Formats an ID, or returns an empty string if it is all zeros.
fn format_id(id: &[u8]) -> String {
    if id.iter().all(|byte| *byte == 0) {
        String::new()
    } else {
        HEXLOWER.encode(id)
    }
}

fn push_non_empty(pairs: &mut Pairs, name: &str, value: &str) {
    if !value.is_empty() {
        pairs.push((name.to_owned(), value.to_owned()));
    }
}

/// Adds an attribute. A map is flattened, with its name as the prefix of its members. Names without
/// a letter or digit are skipped.
fn add_attribute(pairs: &mut Pairs, prefix: &str, key: &str, value: &AttributeValue<'_>) {
    let name = match prefix {
        "" => label_name(key),
        prefix => label_name(&format!("{prefix}_{key}")),
    };
    let Some(name) = name else {
        return;
    };
    match value {
        AttributeValue::Map(members) => {
            for member in members.clone() {
                add_attribute(pairs, &name, member.key, &member.value);
            }
        }
        value => pairs.push((name, value.to_string())),
    }
}

/// Normalizes an attribute name as Loki does: each run of other characters than letters and digits
/// becomes one underscore.
fn label_name(key: &str) -> Option<String> {
    let inner = key
        .strip_prefix("__")
        .and_then(|key| key.strip_suffix("__"));
    let mut name = String::with_capacity(key.len());
    for letter in inner.unwrap_or(key).chars() {
        match letter {
            'a'..='z' | 'A'..='Z' | '0'..='9' => name.push(letter),
            _ if name.ends_with('_') => {}
            _ => name.push('_'),
        }
    }
    if name.bytes().all(|byte| byte == b'_') {
        return None;
    }
    Some(match inner {
        Some(_) => format!("__{name}__"),
        None if name.starts_with(|first: char| first.is_ascii_digit()) => format!("key_{name}"),
        None => name,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const REQUEST: &str = r#"{"resourceLogs": [{
        "resource": {"attributes": [
            {"key": "service.name", "value": {"stringValue": "shop"}},
            {"key": "k8s.pod.name", "value": {"stringValue": "p1"}},
            {"key": "host.name", "value": {"stringValue": "h"}},
            {"key": "os", "value": {"kvlistValue": {"values": [
                {"key": "type", "value": {"stringValue": "linux"}}]}}}]},
        "scopeLogs": [{
            "scope": {"name": "lib", "version": "1", "droppedAttributesCount": 2,
                "attributes": [{"key": "s", "value": {"boolValue": true}}]},
            "logRecords": [{
                "timeUnixNano": "5", "observedTimeUnixNano": "6", "severityNumber": 9,
                "severityText": "Info", "flags": 1, "eventName": "e",
                "traceId": "01010101010101010101010101010101", "spanId": "0202020202020202",
                "body": {"stringValue": "hello"},
                "attributes": [
                    {"key": "http.method", "value": {"stringValue": "GET"}},
                    {"key": "event_name", "value": {"stringValue": "other"}}]},
            {"observedTimeUnixNano": "7", "body": {"intValue": "12"}}, {}]}]},
        {"resource": {"attributes": [{"key": "k8s.job.name", "value": {"stringValue": "j"}}]},
            "scopeLogs": [{"logRecords": [{}]}]},
        {"scopeLogs": [{"logRecords": [{}]}]},
        {"scopeLogs": [{"logRecords": []}]}]}"#;

    #[test]
    fn records_are_converted_as_in_loki() {
        let body = read_json(REQUEST.as_bytes(), &Budget::default())
            .unwrap()
            .body;
        let push = read_request(&body, || 99);
        let labels: Vec<String> = push.streams.iter().map(|s| s.labels.to_string()).collect();
        assert_eq!(
            labels,
            [
                r#"{k8s_pod_name="p1", service_name="shop"}"#,
                r#"{k8s_job_name="j", service_name="j"}"#,
                r#"{service_name="unknown_service"}"#,
            ]
        );

        let entries = &push.streams[0].entries;
        let lines: Vec<(i64, &str)> = entries
            .iter()
            .map(|entry| (entry.timestamp_nanoseconds, entry.line.as_str()))
            .collect();
        assert_eq!(lines, [(5, "hello"), (7, "12"), (99, "")]);

        let metadata = |entry: &LokiEntry| {
            let pairs = entry
                .metadata
                .iter()
                .map(|(name, value)| format!("{name}={value}"));
            pairs.collect::<Vec<_>>().join(" ")
        };
        let common = "host_name=h os_type=linux s=true scope_name=lib scope_version=1 \
                      scope_dropped_attributes_count=2";
        assert_eq!(
            metadata(&entries[0]),
            format!(
                "http_method=GET observed_timestamp=6 severity_number=9 severity_text=Info flags=1 \
                 trace_id=01010101010101010101010101010101 span_id=0202020202020202 event_name=e {common}"
            )
        );
        assert_eq!(metadata(&entries[1]), common);
    }

    #[test]
    fn weight_includes_every_copy_of_an_attribute() {
        let request = |records: usize| {
            let value = "x".repeat(10_000);
            let records = vec!["{}"; records].join(",");
            let json = format!(
                r#"{{"resourceLogs": [{{"resource": {{"attributes": [{{"key": "a", "value":
                    {{"stringValue": "{value}"}}}}]}}, "scopeLogs": [{{"logRecords": [{records}]}}]}}]}}"#
            );
            read_json(json.as_bytes(), &Budget::default()).unwrap().body
        };
        assert!(estimate_memory(&request(1000)) > 1000 * 10_000);
        assert!(validate_request(b"nonsense").is_err());
        assert!(read_json(b"[]", &Budget::default()).is_err());
    }

    #[test]
    fn weight_includes_the_name_of_a_map_for_every_member() {
        let name = "x".repeat(10_000);
        let members = vec![r#"{"key": "a", "value": {"intValue": 1}}"#; 1000].join(",");
        let json = format!(
            r#"{{"resourceLogs": [{{"scopeLogs": [{{"logRecords": [{{"attributes": [{{"key": "{name}",
                "value": {{"kvlistValue": {{"values": [{members}]}}}}}}]}}]}}]}}]}}"#
        );
        let request = read_json(json.as_bytes(), &Budget::default()).unwrap().body;
        assert!(estimate_memory(&request) > 1000 * 10_000);
    }

    #[test]
    fn names_are_normalized_as_in_loki() {
        for (key, expected) in [
            ("http.method", Some("http_method")),
            ("a..b__c", Some("a_b_c")),
            ("9a", Some("key_9a")),
            ("_a", Some("_a")),
            ("__a.b__", Some("__a_b__")),
            ("", None),
            ("...", None),
        ] {
            assert_eq!(label_name(key).as_deref(), expected, "{key}");
        }
    }
}
