//! Builds routing keys from attributes, in the Collector's format: `NAME=VALUE|` for each name.

use std::borrow::Cow;

use protos::{AttributeValue, Attributes, LogRecord, Metric, Signal, Span, resources};

/// A resource's or scope's value is hashed again for each item, so only this much of it is used.
const SHARED_VALUE_BYTES_MAX: usize = 1024;

const SPAN_KINDS: [&str; 6] = [
    "Unspecified",
    "Internal",
    "Server",
    "Client",
    "Producer",
    "Consumer",
];

/// A routing attribute, and its value if the resource or scope has it.
type KeyPart<'a> = (&'a str, Option<Vec<u8>>);

/// Returns `owner` of the key of each log record, span or data point, in order.
pub(super) fn item_owners(
    names: &[String],
    signal: Signal,
    body: &[u8],
    owner: impl Fn(&[u8]) -> u64,
) -> Vec<u64> {
    let mut owners = Vec::new();
    let mut key = Vec::new();
    for resource in resources(body) {
        let mut of_resource: Vec<KeyPart<'_>> =
            names.iter().map(|name| (name.as_str(), None)).collect();
        fill_shared(&mut of_resource, signal, |name| resource.attribute(name));

        for scope in resource.scopes() {
            let mut parts = of_resource.clone();
            fill_shared(&mut parts, signal, |name| {
                Some(
                    scope
                        .attributes()
                        .find(|attribute| attribute.key == name)?
                        .value,
                )
            });

            for entry in scope.entries() {
                if signal == Signal::Metrics {
                    for point in Metric::new(entry).points() {
                        write_key(&mut key, &parts, |name| {
                            attribute_text(point.attributes(), name)
                        });
                        owners.push(owner(&key));
                    }
                } else {
                    write_key(&mut key, &parts, |name| entry_text(signal, entry, name));
                    owners.push(owner(&key));
                }
            }
        }
    }
    owners
}

fn fill_shared<'a>(
    parts: &mut [KeyPart<'_>],
    signal: Signal,
    find: impl Fn(&str) -> Option<AttributeValue<'a>>,
) {
    for (name, value) in parts.iter_mut().filter(|(_, value)| value.is_none()) {
        *value = find(name).map(|found| {
            found
                .to_text()
                .bytes()
                .take(SHARED_VALUE_BYTES_MAX)
                .collect()
        });
    }
    // For logs and metrics, the Collector's key starts with the values of the outer levels.
    if signal != Signal::Traces {
        parts.sort_by_key(|(_, value)| value.is_none());
    }
}

fn write_key<'a>(
    key: &mut Vec<u8>,
    parts: &[KeyPart<'_>],
    item_text: impl Fn(&str) -> Cow<'a, str>,
) {
    key.clear();
    for (name, shared) in parts {
        key.extend_from_slice(name.as_bytes());
        key.push(b'=');
        match shared {
            Some(value) => key.extend_from_slice(value),
            None => key.extend_from_slice(item_text(name).as_bytes()),
        }
        key.push(b'|');
    }
}

fn entry_text<'a>(signal: Signal, entry: &'a [u8], name: &str) -> Cow<'a, str> {
    match (signal, name) {
        (Signal::Logs, "log.body") => LogRecord::new(entry).body().to_text(),
        (Signal::Logs, "log.severity") => LogRecord::new(entry).severity_text().into(),
        (Signal::Logs, _) => attribute_text(LogRecord::new(entry).attributes(), name),
        (_, "span.kind") => {
            let kind = SPAN_KINDS.get(Span::new(entry).kind() as usize);
            kind.copied().unwrap_or_default().into()
        }
        (_, "span.name") => Span::new(entry).name().into(),
        _ => attribute_text(Span::new(entry).attributes(), name),
    }
}

fn attribute_text<'a>(attributes: Attributes<'a>, name: &str) -> Cow<'a, str> {
    attributes
        .get(name)
        .map(|value| value.to_text())
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn keys_have_the_format_of_the_collector() {
        let pair = |key: &str, value: i64| json!({"key": key, "value": {"intValue": value}});
        let own = json!([pair("item", 3), pair("host", 9)]);
        let span = json!({"kind": 2, "attributes": own});
        let record = json!({"severityText": "WARN", "attributes": own});
        let metric = json!({"gauge": {"dataPoints": [{"attributes": own}]}});

        for (signal, level, list, entry, last, expected) in [
            (
                Signal::Traces,
                "Spans",
                "spans",
                span,
                "span.kind",
                "item=3|library=2|host=1|span.kind=Server|",
            ),
            (
                Signal::Logs,
                "Logs",
                "logRecords",
                record,
                "log.severity",
                "host=1|library=2|item=3|log.severity=WARN|",
            ),
            (
                Signal::Metrics,
                "Metrics",
                "metrics",
                metric,
                "absent",
                "host=1|library=2|item=3|absent=|",
            ),
        ] {
            let scope = json!({"scope": {"attributes": [pair("library", 2)]}, list: [entry]});
            let mut resource = json!({"resource": {"attributes": [pair("host", 1)]}});
            resource[format!("scope{level}")] = json!([scope]);
            let request = format!(r#"{{"resource{level}": [{resource}]}}"#);
            let body =
                protos::json::to_protobuf(signal, request.as_bytes(), &protos::Budget::default())
                    .unwrap();

            let names = ["item", "library", "host", last].map(str::to_owned);
            let owners = item_owners(&names, signal, &body, |key| {
                assert_eq!(String::from_utf8_lossy(key), expected);
                7
            });
            assert_eq!(owners, [7]);
        }
    }
}
