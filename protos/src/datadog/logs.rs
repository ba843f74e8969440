//! Translates log records, including JSON embedded in their messages.

use opentelemetry_proto::tonic::{
    common::v1::{AnyValue, InstrumentationScope, any_value::Value},
    logs::v1::{LogRecord, SeverityNumber},
};

use super::{
    metrics::resource_of,
    names::{split_tags, translate_name},
    span::full_trace_id,
    tree::ValueTree,
};
use crate::{
    lenient::{self, MILLISECOND},
    translate::{ElementCounter, FormatError, RequestBuilder},
};

/// Timestamp field names in order of preference.
const TIMES: [&str; 4] = ["timestamp", "@timestamp", "date", "_timestamp"];

/// Reserved attributes and their aliases in a JSON message. The first match wins.
const RESERVED: [(&str, &[&str]); 6] = [
    ("message", &["message"]),
    ("status", &["status", "level", "severity"]),
    ("hostname", &["hostname", "host"]),
    ("service", &["service"]),
    ("ddsource", &["ddsource"]),
    ("ddtags", &["ddtags"]),
];

/// Fields that identify the record's trace and service.
const TRACE_FIELDS: [&str; 3] = ["dd.trace_id", "dd.span_id", "_dd.p.tid"];
const SERVICE_FIELDS: [(&str, &str); 3] = [
    ("dd.service", "service.name"),
    ("dd.env", "deployment.environment.name"),
    ("dd.version", "service.version"),
];

/// Options for translating log records.
#[derive(Clone, Copy, Debug)]
pub struct LogOptions {
    /// Whether to merge the fields of a JSON message into the record.
    pub decode_json_message: bool,
    /// Returns the observed time of the next log record, in Unix nanoseconds.
    pub observed_time: fn() -> u64,
    /// Parses an RFC 3339 timestamp into Unix nanoseconds.
    pub date: fn(&str) -> Option<u64>,
}

/// Adds a record. Empty records are the agent's connectivity checks and are skipped.
pub(super) fn add_record(
    record: &ValueTree<'_>,
    options: LogOptions,
    mut elements: ElementCounter,
    items: &mut RequestBuilder,
) -> Result<(), FormatError> {
    if !matches!(record, ValueTree::Map(_)) {
        return items.drop_item(FormatError::new("a log record must be an object"));
    }
    if record.members().is_empty() {
        return Ok(());
    }

    let message = record.get("message");
    let inner = Some(message.text())
        .filter(|text| options.decode_json_message && text.trim_start().starts_with('{'))
        .map(|text| ValueTree::json(text, &mut elements));
    let inner = match inner {
        Some(Err(error)) if error.is_memory_limit() => return Err(error),
        Some(Ok(inner)) => inner,
        _ => ValueTree::Null,
    };
    let fields = LogFields {
        inner: &inner,
        outer: record,
    };

    let tags = record.get("ddtags").text().split(',');
    let (mut resource, mut attributes) = split_tags(&fields.reserved("hostname"), tags);
    let service = fields.reserved("service");
    if !service.is_empty() {
        resource.put_text("service.name", service);
    }
    for (name, translated) in SERVICE_FIELDS {
        let value = fields.get(name).to_text();
        if !value.is_empty() {
            resource.put_text(translated, value);
        }
    }

    let source = fields.reserved("ddsource");
    if !source.is_empty() {
        attributes.put_text("datadog.ddsource", source);
    }
    for (name, value) in fields.others() {
        let name = translate_name(name);
        attributes.put(&name, value);
    }

    let status = fields.reserved("status");
    let high = fields.get("_dd.p.tid").to_text();
    let high = u64::from_str_radix(&high, 16).unwrap_or_default();
    let record = LogRecord {
        time_unix_nano: fields.time(options.date).unwrap_or_default(),
        observed_time_unix_nano: (options.observed_time)(),
        severity_number: parse_severity(&status).into(),
        severity_text: status,
        body: Some(AnyValue {
            value: Some(Value::StringValue(fields.reserved("message"))),
        }),
        attributes: attributes.into_inner(),
        trace_id: match parse_id(&fields.get("dd.trace_id").to_text()) {
            0 => Vec::new(),
            id if id >> 64 == 0 => full_trace_id(high, id as u64),
            id => id.to_be_bytes().to_vec(),
        },
        span_id: match parse_id(&fields.get("dd.span_id").to_text()) as u64 {
            0 => Vec::new(),
            id => id.to_be_bytes().to_vec(),
        },
        ..LogRecord::default()
    };
    items.add(
        &resource_of(resource),
        &InstrumentationScope::default(),
        &record,
    )
}

/// The fields of a record and of its JSON message. The message takes precedence.
struct LogFields<'t> {
    inner: &'t ValueTree<'t>,
    outer: &'t ValueTree<'t>,
}

impl<'t> LogFields<'t> {
    /// Looks up a field. Some tracers nest `dd.*` fields in a `dd` object.
    fn get(&self, name: &str) -> &'t ValueTree<'t> {
        let nested = |fields: &'t ValueTree<'t>| match name.split_once('.') {
            Some((object, name)) => fields.get(object).get(name),
            None => &ValueTree::Null,
        };
        let objects = [self.inner, self.outer].into_iter();
        let mut found = objects.flat_map(|fields| [fields.get(name), nested(fields)]);
        found
            .find(|found| **found != ValueTree::Null)
            .unwrap_or(&ValueTree::Null)
    }

    /// Looks up a reserved attribute.
    fn reserved(&self, name: &str) -> String {
        let names = RESERVED.iter().find(|(reserved, _)| *reserved == name);
        let mut names = names.into_iter().flat_map(|(_, names)| names.iter());
        let inner = names.find_map(|name| {
            let found = self.inner.get(name).to_text();
            Some(found).filter(|found| !found.is_empty())
        });
        let text = inner.unwrap_or_else(|| self.outer.get(name).to_text());
        text.into_owned()
    }

    fn time(&self, date: fn(&str) -> Option<u64>) -> Option<u64> {
        [self.inner, self.outer].into_iter().find_map(|fields| {
            TIMES.iter().find_map(|name| match fields.get(name) {
                ValueTree::Text(text) => match text.parse::<u64>() {
                    Ok(time) => Some(lenient::timestamp(time, MILLISECOND)),
                    Err(_) => date(text),
                },
                time => Some(time.uint())
                    .filter(|time| *time > 0)
                    .map(|time| lenient::timestamp(time, MILLISECOND)),
            })
        })
    }

    /// Returns the remaining fields, which become attributes. Message fields override record
    /// fields.
    fn others(&self) -> impl Iterator<Item = (&'t str, Value)> {
        let is_other = |name: &str, is_inner: bool| {
            let is_reserved = RESERVED.iter().any(|(reserved, names)| {
                if is_inner {
                    names.contains(&name)
                } else {
                    *reserved == name
                }
            });
            let is_known = TRACE_FIELDS.contains(&name)
                || TIMES.contains(&name)
                || SERVICE_FIELDS.iter().any(|(known, _)| *known == name);
            !name.is_empty() && !is_reserved && !is_known
        };
        let outer = self.outer.members().iter().map(|pair| (pair, false));
        let inner = self.inner.members().iter().map(|pair| (pair, true));
        outer
            .chain(inner)
            .filter_map(move |((name, value), is_inner)| {
                let name = name.text();
                let is_of_tracer = name == "dd" && matches!(value, ValueTree::Map(_));
                (is_other(name, is_inner) && !is_of_tracer).then_some(())?;
                Some((name, value.value()?))
            })
    }
}

/// Parses an ID, which is decimal, or hexadecimal if it originated in OpenTelemetry.
fn parse_id(text: &str) -> u128 {
    let is_hexadecimal = text.len() == 32 || text.bytes().any(|byte| byte.is_ascii_alphabetic());
    let radix = if is_hexadecimal { 16 } else { 10 };
    u128::from_str_radix(text, radix).unwrap_or_default()
}

fn parse_severity(status: &str) -> SeverityNumber {
    match &*status.trim().to_ascii_lowercase() {
        "trace" => SeverityNumber::Trace,
        "debug" => SeverityNumber::Debug,
        "info" | "informational" | "ok" => SeverityNumber::Info,
        "notice" => SeverityNumber::Info2,
        "warn" | "warning" => SeverityNumber::Warn,
        "error" | "err" => SeverityNumber::Error,
        "critical" | "crit" => SeverityNumber::Error2,
        "alert" => SeverityNumber::Error3,
        "emergency" | "emerg" | "fatal" => SeverityNumber::Fatal,
        _ => SeverityNumber::Unspecified,
    }
}
