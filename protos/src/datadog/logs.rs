//! Log records, and what an application has written into them as JSON.

use opentelemetry_proto::tonic::{
    common::v1::{AnyValue, InstrumentationScope, any_value::Value},
    logs::v1::{LogRecord, SeverityNumber},
};

use super::{
    metrics::resource_of,
    names::{of_tags, translated},
    span::wide,
    tree::Tree,
};
use crate::{
    lenient::{self, MILLISECOND},
    spans::{Elements, FormatError, Spans},
};

/// Under which names a record says when it was written, the best one first.
const TIMES: [&str; 4] = ["timestamp", "@timestamp", "date", "_timestamp"];

/// What a record says of itself, by the names in a message that is JSON: the first one counts.
const RESERVED: [(&str, &[&str]); 6] = [
    ("message", &["message"]),
    ("status", &["status", "level", "severity"]),
    ("hostname", &["hostname", "host"]),
    ("service", &["service"]),
    ("ddsource", &["ddsource"]),
    ("ddtags", &["ddtags"]),
];

/// What is known of the trace that wrote a record, and of its service.
const OF_TRACE: [&str; 3] = ["dd.trace_id", "dd.span_id", "_dd.p.tid"];
const OF_SERVICE: [(&str, &str); 3] = [
    ("dd.service", "service.name"),
    ("dd.env", "deployment.environment.name"),
    ("dd.version", "service.version"),
];

/// How records are read.
#[derive(Clone, Copy, Debug)]
pub struct LogOptions {
    /// Whether the fields of a message that is JSON become those of the record.
    pub decode_json_message: bool,
    /// The present time, in nanoseconds since 1970.
    pub now: u64,
    /// Reads a date and time of RFC 3339 as nanoseconds since 1970.
    pub date: fn(&str) -> Option<u64>,
}

/// Adds a record. One that says nothing is how the agent finds out whether a server is there.
pub(super) fn add(
    record: &Tree<'_>,
    options: LogOptions,
    mut elements: Elements,
    items: &mut Spans,
) -> Result<(), FormatError> {
    if record.members().is_empty() {
        return Ok(());
    }
    let message = record.get("message");
    let inner = Some(message.text())
        .filter(|text| options.decode_json_message && text.trim_start().starts_with('{'))
        .map(|text| Tree::json(text, &mut elements));
    let inner = match inner {
        Some(Err(error)) if error.is_memory_limit() => return Err(error),
        Some(Ok(inner)) => inner,
        _ => Tree::Null,
    };
    let fields = Fields {
        inner: &inner,
        outer: record,
    };
    let tags = record.get("ddtags").text().split(',');
    let (mut resource, mut attributes) = of_tags(&fields.reserved("hostname"), tags);
    let service = fields.reserved("service");
    if !service.is_empty() {
        resource.put_text("service.name", service);
    }
    for (name, translated) in OF_SERVICE {
        let value = fields.get(name).shown();
        if !value.is_empty() {
            resource.put_text(translated, value);
        }
    }
    let source = fields.reserved("ddsource");
    if !source.is_empty() {
        attributes.put_text("datadog.ddsource", source);
    }
    for (name, value) in fields.others() {
        let name = translated(name);
        attributes.put(&name, value);
    }
    let status = fields.reserved("status");
    let high = fields.get("_dd.p.tid").shown();
    let high = u64::from_str_radix(&high, 16).unwrap_or_default();
    let record = LogRecord {
        time_unix_nano: fields.time(options.date).unwrap_or_default(),
        observed_time_unix_nano: options.now,
        severity_number: severity(&status).into(),
        severity_text: status,
        body: Some(AnyValue {
            value: Some(Value::StringValue(fields.reserved("message"))),
        }),
        attributes: attributes.into_inner(),
        trace_id: match id(&fields.get("dd.trace_id").shown()) {
            0 => Vec::new(),
            id if id >> 64 == 0 => wide(high, id as u64),
            id => id.to_be_bytes().to_vec(),
        },
        span_id: match id(&fields.get("dd.span_id").shown()) as u64 {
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

/// The fields of a record, and those of its message, which say better what the application meant.
struct Fields<'t> {
    inner: &'t Tree<'t>,
    outer: &'t Tree<'t>,
}

impl<'t> Fields<'t> {
    /// A field. Some tracers write those that begin with `dd.` into an object of that name.
    fn get(&self, name: &str) -> &'t Tree<'t> {
        let nested = |fields: &'t Tree<'t>| match name.split_once('.') {
            Some((object, name)) => fields.get(object).get(name),
            None => &Tree::Null,
        };
        let places = [self.inner, self.outer].into_iter();
        let mut found = places.flat_map(|fields| [fields.get(name), nested(fields)]);
        found
            .find(|found| **found != Tree::Null)
            .unwrap_or(&Tree::Null)
    }

    /// What a record says of itself.
    fn reserved(&self, name: &str) -> String {
        let names = RESERVED.iter().find(|(reserved, _)| *reserved == name);
        let mut names = names.into_iter().flat_map(|(_, names)| names.iter());
        let inner = names.find_map(|name| {
            let found = self.inner.get(name).shown();
            Some(found).filter(|found| !found.is_empty())
        });
        let text = inner.unwrap_or_else(|| self.outer.get(name).shown());
        text.into_owned()
    }

    fn time(&self, date: fn(&str) -> Option<u64>) -> Option<u64> {
        [self.inner, self.outer].into_iter().find_map(|fields| {
            TIMES.iter().find_map(|name| match fields.get(name) {
                Tree::Text(text) => match text.parse::<u64>() {
                    Ok(time) => Some(lenient::timestamp(time, MILLISECOND)),
                    Err(_) => date(text),
                },
                time => Some(time.uint())
                    .filter(|time| *time > 0)
                    .map(|time| lenient::timestamp(time, MILLISECOND)),
            })
        })
    }

    /// What stays an attribute, by its names: that of the message goes before that of the record.
    fn others(&self) -> impl Iterator<Item = (&'t str, Value)> {
        let is_other = |name: &str, is_inner: bool| {
            let is_reserved = RESERVED.iter().any(|(reserved, names)| match is_inner {
                true => names.contains(&name),
                false => *reserved == name,
            });
            let is_known = OF_TRACE.contains(&name)
                || TIMES.contains(&name)
                || OF_SERVICE.iter().any(|(known, _)| *known == name);
            !name.is_empty() && !is_reserved && !is_known
        };
        let outer = self.outer.members().iter().map(|pair| (pair, false));
        let inner = self.inner.members().iter().map(|pair| (pair, true));
        outer
            .chain(inner)
            .filter_map(move |((name, value), is_inner)| {
                let name = name.text();
                let is_of_tracer = name == "dd" && matches!(value, Tree::Map(_));
                (is_other(name, is_inner) && !is_of_tracer).then_some(())?;
                Some((name, value.value()?))
            })
    }
}

/// An id as Datadog writes it: in decimal digits, or in hexadecimal ones if it came by OpenTelemetry.
fn id(text: &str) -> u128 {
    let is_hexadecimal = text.len() == 32 || text.bytes().any(|byte| byte.is_ascii_alphabetic());
    let radix = if is_hexadecimal { 16 } else { 10 };
    u128::from_str_radix(text, radix).unwrap_or_default()
}

fn severity(status: &str) -> SeverityNumber {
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
