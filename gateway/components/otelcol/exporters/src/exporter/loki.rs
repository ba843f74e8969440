//! Converts OpenTelemetry logs to Loki log entries.
//!
//! The hint attributes `loki.attribute.labels` and `loki.resource.labels` select the attributes
//! that become labels. Everything else goes into the log line as JSON or logfmt, or only the body
//! is kept, depending on `loki.format`. Hints cannot set the tenant; use `stage.tenant` or
//! `otelcol.processor.tenant`.
//!
//! ```alloy
//! otelcol.exporter.loki "default" {
//!     forward_to = [loki.write.default.receiver]
//! }
//!
//! loki.write "default" {
//!     endpoint {
//!         url = "http://loki:3100/loki/api/v1/push"
//!     }
//! }
//! ```

mod encoded;
mod hinted;
mod restore;

use std::{collections::BTreeMap, sync::Arc};

use data_encoding::HEXLOWER;
use engine::{
    batch::{
        Batch, ConsumeFuture, Consumer, Labels, LokiEntry, LokiPayload, Payload, Refusal,
        StagedWrites, WorkingMemory,
    },
    graph::{
        self, ComponentContext, ComponentError, ConsumerHandle, Fanout, InputSignals,
        UnsupportedSignal,
    },
};
use gocompat::{go_json, logfmt::pairs as logfmt_pairs};
use otelcol_shared::{
    decoded::{with_identity, with_item},
    logfmt,
    loki_records::LABELS_HINT,
    severity::SEVERITIES,
    text::{format_plain, json_value},
};
use prometheus_client::metrics::counter::Counter;
use protos::{
    RequestPart, Scope,
    otlp::{
        common::v1::{AnyValue, InstrumentationScope, KeyValue, any_value::Value},
        logs::v1::LogRecord,
        resource::v1::Resource,
    },
    resources,
};
use serde_json::Value as Json;
use support::{
    component_metrics::counter,
    rate_limited_log::RateLimitedLog,
    receivers::loki::{LogsReceiver, fanout},
    time::log_time,
};
use tokio::time::Instant;

use self::encoded::EncodedConverter;

/// The next component encodes or copies the entries, so they are charged twice.
const COPIES: usize = 2;

/// Hint attributes, which control the conversion and are omitted from the line.
const HINTS: [&str; 4] = [ATTRIBUTES, RESOURCES, "loki.tenant", FORMAT];
const ATTRIBUTES: &str = LABELS_HINT;
const RESOURCES: &str = "loki.resource.labels";
const FORMAT: &str = "loki.format";

/// Arguments of `otelcol.exporter.loki`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Receivers to send log entries to.
    #[attr]
    forward_to: Vec<LogsReceiver>,
    /// Whether records from `otelcol.receiver.loki` become the original entries again, with their
    /// labels, structured metadata and line. Specific to Corten.
    #[attr(default = false)]
    restore_entries: bool,
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Accepts logs. Metrics and traces are ignored, as in Alloy.
    #[attr]
    input: ConsumerHandle,
}

/// The `otelcol.exporter.loki` component.
pub struct Component {
    ctx: ComponentContext,
    outputs: Fanout,
    restores_entries: bool,
    total: Counter,
    failed: Counter,
    processed: Counter,
    warnings: RateLimitedLog,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    const INPUT_SIGNALS: InputSignals =
        InputSignals::LOGS.otherwise(UnsupportedSignal::Dropped("not_logs"));

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let metric = |name, help| counter(&ctx, name, help);
        Ok(Self {
            outputs: fanout(&arguments.forward_to).for_component(&ctx),
            restores_entries: arguments.restore_entries,
            total: metric(
                "loki_exporter_entries",
                "Total number of log records received",
            ),
            failed: metric(
                "loki_exporter_entries_failed",
                "Total number of log records that could not be converted",
            ),
            processed: metric(
                "loki_exporter_entries_processed",
                "Total number of log records converted",
            ),
            warnings: RateLimitedLog::default(),
            ctx,
        })
    }

    fn exports(&self) -> Exports {
        Exports {
            input: ConsumerHandle(self.ctx.input()),
        }
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }
}

impl Consumer for Component {
    fn consume(&self, mut batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let items = batch.items();
            let body = batch.payload.otlp()?.bytes();
            let malformed = |reason: String| Refusal::malformed(reason);
            let body = body.map_err(|error| malformed(error.to_string()))?;
            let mut memory = self.ctx.working_memory(&batch);
            let (mut loki, failed) = if self.restores_entries {
                restore::restore_request(&body, log_time, &mut memory)?
            } else {
                translate_request(&body, log_time, &mut memory)?
            };
            memory.attach_all(&mut batch.context)?;
            if loki.names_other_tenant(&batch.context.tenant) {
                if let Some(times) = self.warnings.count("tenant_hint", Instant::now()) {
                    tracing::warn!(
                        component = %self.ctx.id(),
                        times,
                        "ignored a hint for the label __tenant_id__; to take the tenant from an \
                         attribute, use otelcol.processor.tenant or stage.tenant"
                    );
                }
                // Clients write the hints that create labels, and must not pick a tenant that way.
                loki.restrict_to(&batch.context.tenant);
            }

            let entries = loki.entries();
            let mut staged = match entries {
                0 => StagedWrites::nothing(),
                _ => {
                    let payload = Payload::Loki(loki);
                    self.outputs.consume(Batch { payload, ..batch }).await?
                }
            };

            staged.effects.add(&self.total, items);
            staged.effects.add(&self.processed, entries);
            staged.effects.add(&self.failed, failed.count);
            staged.reject("invalid", failed.count, failed.reason.unwrap_or_default());
            Ok(staged)
        })
    }
}

/// The number of records that failed to convert, and the first error.
#[derive(Debug, Default)]
struct ConversionErrors {
    count: u64,
    reason: Option<String>,
}

/// The results for the records of a request.
#[derive(Default)]
struct ConvertedLines {
    entries: Vec<(Arc<Labels>, LokiEntry)>,
    failed: ConversionErrors,
}

impl ConvertedLines {
    /// Adds the result for a decoded record.
    fn add(
        &mut self,
        converted: Result<(Labels, LokiEntry), String>,
        memory: &mut WorkingMemory,
    ) -> Result<(), Refusal> {
        match converted {
            Ok((labels, mut entry)) => {
                let labels = match self.entries.last() {
                    Some((last, _)) if **last == labels => last.clone(),
                    _ => {
                        memory.reserve(COPIES * labels.memory_size())?;
                        Arc::new(labels)
                    }
                };
                entry.line.shrink_to_fit();
                self.push(labels, entry, memory)
            }
            Err(reason) => {
                self.failed.count += 1;
                self.failed.reason.get_or_insert(reason);
                Ok(())
            }
        }
    }

    /// Adds an entry whose labels are already charged.
    fn push(
        &mut self,
        labels: Arc<Labels>,
        entry: LokiEntry,
        memory: &mut WorkingMemory,
    ) -> Result<(), Refusal> {
        memory.reserve(COPIES * entry.memory_size())?;
        self.entries.push((labels, entry));
        Ok(())
    }
}

/// Converts a request to Loki streams. Every line repeats its resource and scope, so the streams can
/// be thousands of times larger than the request.
fn translate_request(
    body: &[u8],
    now: fn() -> i64,
    memory: &mut WorkingMemory,
) -> Result<(LokiPayload, ConversionErrors), Refusal> {
    let mut lines = ConvertedLines::default();
    for_each_scope(body, memory, |resource, scope, records, memory| {
        let mut converter = EncodedConverter::new(resource, scope, now);
        for record in records.entries() {
            match converter.convert(record, memory)? {
                Some((labels, entry)) => lines.push(labels, entry, memory)?,
                None => with_item(RequestPart::LogRecord, record, memory, |record, memory| {
                    lines.add(convert_record(record, resource, Some(scope), now), memory)
                })?,
            }
        }
        converter.release(memory);
        Ok(())
    })?;
    Ok((LokiPayload::gather(lines.entries), lines.failed))
}

/// Calls `convert` with the resource attributes, the decoded scope and the records of each scope.
fn for_each_scope(
    body: &[u8],
    memory: &mut WorkingMemory,
    mut convert: impl FnMut(
        &[KeyValue],
        &InstrumentationScope,
        Scope<'_>,
        &mut WorkingMemory,
    ) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    let mut convert_scope = |resource: &Resource, entry: Scope<'_>, memory: &mut WorkingMemory| {
        with_identity(
            RequestPart::Scope,
            entry.bytes(),
            memory,
            |scope, memory| convert(&resource.attributes, scope, entry, memory),
        )
    };

    for entry in resources(body) {
        with_identity(
            RequestPart::Resource,
            entry.bytes(),
            memory,
            |resource, memory| {
                entry
                    .scopes()
                    .try_for_each(|scope| convert_scope(resource, scope, memory))
            },
        )?;
    }
    Ok(())
}

/// Converts a record to its labels and entry.
fn convert_record(
    record: &LogRecord,
    resource: &[KeyValue],
    scope: Option<&InstrumentationScope>,
    now: fn() -> i64,
) -> Result<(Labels, LokiEntry), String> {
    let mut attributes = record.attributes.clone();
    add_level(record, &mut attributes);
    let labels = record_labels(&attributes, resource);
    let left = LineFields::new(&attributes, resource, scope, &labels);
    let line = match line_format(&attributes, resource).as_str() {
        "json" => left.json(record),
        "logfmt" => left.logfmt(record),
        "raw" => format_plain(record.body.as_ref()),
        other => {
            return Err(format!(
                "invalid format {other:?} in {FORMAT}, expected json, logfmt or raw"
            ));
        }
    };
    let times = [record.time_unix_nano, record.observed_time_unix_nano];
    Ok((sanitize_labels(labels), loki_entry(line, times, now)))
}

fn line_format(attributes: &[KeyValue], resource: &[KeyValue]) -> String {
    let format = find_attribute(resource, FORMAT).or_else(|| find_attribute(attributes, FORMAT));
    format.map_or_else(|| "json".to_owned(), |value| format_plain(Some(value)))
}

/// Creates an entry with the first of `times` that is set, or else with the result of `now`.
fn loki_entry(line: String, times: [u64; 2], now: fn() -> i64) -> LokiEntry {
    let time = times.into_iter().find(|time| *time != 0);
    LokiEntry {
        timestamp_nanoseconds: time
            .map_or_else(now, |time| i64::try_from(time).unwrap_or(i64::MAX)),
        line,
        metadata: Vec::new(),
    }
}

fn sanitize_labels(labels: BTreeMap<String, String>) -> Labels {
    labels
        .into_iter()
        .map(|(name, value)| (label_name(&name), value))
        .collect()
}

fn find_attribute<'a>(attributes: &'a [KeyValue], name: &str) -> Option<&'a AnyValue> {
    let found = attributes.iter().find(|pair| pair.key == name);
    found.and_then(|pair| pair.value.as_ref())
}

fn text_value(text: impl Into<String>) -> Option<AnyValue> {
    Some(AnyValue {
        value: Some(Value::StringValue(text.into())),
    })
}

/// Adds the severity as the `level` attribute and hints it as a label.
fn add_level(record: &LogRecord, attributes: &mut Vec<KeyValue>) {
    let number = usize::try_from(record.severity_number).unwrap_or_default();
    let Some(level) = number.checked_sub(1).and_then(|at| SEVERITIES.get(at)) else {
        return;
    };
    let pair = |key: &str, value| KeyValue {
        key: key.to_owned(),
        value,
        ..KeyValue::default()
    };
    match attributes.iter_mut().find(|pair| pair.key == ATTRIBUTES) {
        None => attributes.push(pair(ATTRIBUTES, text_value("level"))),
        Some(hint) => match hint.value.as_mut().and_then(|value| value.value.as_mut()) {
            Some(Value::StringValue(names)) => names.push_str(",level"),
            Some(Value::ArrayValue(names)) => names.values.extend(text_value("level")),
            _ => {}
        },
    }
    if find_attribute(attributes, "level").is_none() {
        attributes.push(pair("level", text_value(*level)));
    }
}

/// Returns a record's labels, keyed by their unsanitized attribute names.
fn record_labels(attributes: &[KeyValue], resource: &[KeyValue]) -> BTreeMap<String, String> {
    let mut labels = BTreeMap::from([("exporter".to_owned(), "OTLP".to_owned())]);
    if let Some(service) = find_attribute(resource, "service.name") {
        let service = format_plain(Some(service));
        let job = match find_attribute(resource, "service.namespace") {
            Some(namespace) => format!("{}/{service}", format_plain(Some(namespace))),
            None => service,
        };
        labels.insert("job".to_owned(), job);
    }
    if let Some(instance) = find_attribute(resource, "service.instance.id") {
        labels.insert("instance".to_owned(), format_plain(Some(instance)));
    }
    for (hint, of) in [
        (find_attribute(resource, RESOURCES), resource),
        (find_attribute(attributes, RESOURCES), resource),
        (find_attribute(attributes, ATTRIBUTES), attributes),
    ] {
        let Some(hint) = hint else { continue };
        for (name, value) in hinted::select_attributes(of, hinted_names(hint)) {
            labels.insert(name, format_plain(Some(value)));
        }
    }
    labels
}

/// Parses a hint, which is a comma-separated string or a list.
fn hinted_names(hint: &AnyValue) -> Vec<String> {
    match &hint.value {
        Some(Value::ArrayValue(list)) => {
            let names = list.values.iter().map(|value| format_plain(Some(value)));
            names.map(|name| name.trim().to_owned()).collect()
        }
        _ => {
            let names = format_plain(Some(hint));
            names
                .split(',')
                .map(|name| name.trim().to_owned())
                .collect()
        }
    }
}

/// Sanitizes a name into a valid Prometheus label name.
fn label_name(name: &str) -> String {
    let good = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    let name: String = name
        .chars()
        .map(|c| if good(c) { c } else { '_' })
        .collect();
    match name.bytes().next() {
        Some(b'0'..=b'9') => format!("key_{name}"),
        Some(b'_') if !name.starts_with("__") => format!("key{name}"),
        _ => name,
    }
}

/// The attributes that did not become labels.
struct LineFields<'a> {
    attributes: Vec<&'a KeyValue>,
    resource: Vec<&'a KeyValue>,
    scope: Option<&'a InstrumentationScope>,
}

fn is_set(id: &[u8]) -> bool {
    id.iter().any(|byte| *byte != 0)
}

fn attributes_to_json<'a>(pairs: impl Iterator<Item = &'a KeyValue>) -> Json {
    let members = pairs.map(|pair| (pair.key.clone(), json_value(pair.value.as_ref())));
    Json::Object(members.collect())
}

impl<'a> LineFields<'a> {
    fn new(
        attributes: &'a [KeyValue],
        resource: &'a [KeyValue],
        scope: Option<&'a InstrumentationScope>,
        labels: &BTreeMap<String, String>,
    ) -> Self {
        let is_left = |pair: &&KeyValue| {
            !HINTS.contains(&pair.key.as_str()) && !labels.contains_key(&pair.key)
        };
        Self {
            attributes: attributes.iter().filter(is_left).collect(),
            resource: resource.iter().filter(is_left).collect(),
            scope: scope.filter(|scope| !scope.name.is_empty()),
        }
    }

    fn json(&self, record: &LogRecord) -> String {
        let mut members: Vec<(&str, Json)> = Vec::new();
        if record
            .body
            .as_ref()
            .is_some_and(|body| body.value.is_some())
        {
            members.push(("body", json_value(record.body.as_ref())));
        }
        for (name, id) in [("traceid", &record.trace_id), ("spanid", &record.span_id)] {
            if is_set(id) {
                members.push((name, HEXLOWER.encode(id).into()));
            }
        }
        if !record.severity_text.is_empty() {
            members.push(("severity", record.severity_text.clone().into()));
        }
        if record.flags != 0 {
            members.push(("flags", record.flags.into()));
        }

        for (name, pairs) in [
            ("attributes", &self.attributes),
            ("resources", &self.resource),
        ] {
            if !pairs.is_empty() {
                members.push((name, attributes_to_json(pairs.iter().copied())));
            }
        }

        if let Some(scope) = self.scope {
            // The scope's fields keep this order and are not sorted.
            let mut text = format!("{{\"name\":{}", go_json::text(&scope.name));
            if !scope.version.is_empty() {
                text.push_str(",\"version\":");
                text.push_str(&go_json::text(&scope.version));
            }
            if !scope.attributes.is_empty() {
                text.push_str(",\"attributes\":");
                text.push_str(&go_json::write(&attributes_to_json(
                    scope.attributes.iter(),
                )));
            }
            text.push('}');
            return json_object(&members, Some(("instrumentation_scope", &text)));
        }
        json_object(&members, None)
    }

    fn logfmt(&self, record: &LogRecord) -> String {
        let mut pairs = body_pairs(record.body.as_ref());
        let mut set = |name: &str, value: String| match pairs.iter_mut().find(|(n, _)| n == name) {
            Some((_, present)) => *present = value,
            None => pairs.push((name.to_owned(), value)),
        };
        for (name, id) in [("traceID", &record.trace_id), ("spanID", &record.span_id)] {
            if is_set(id) {
                set(name, HEXLOWER.encode(id));
            }
        }
        if !record.severity_text.is_empty() {
            set("severity", record.severity_text.clone());
        }
        if record.flags != 0 {
            set("flags", record.flags.to_string());
        }

        for (prefix, attributes) in [
            ("attribute", &self.attributes),
            ("resource", &self.resource),
        ] {
            for pair in attributes {
                flatten_value(
                    &format!("{prefix}_{}", pair.key),
                    pair.value.as_ref(),
                    &mut pairs,
                );
            }
        }

        if let Some(scope) = self.scope {
            let prefix = "instrumentation_scope";
            pairs.push((format!("{prefix}_name"), scope.name.clone()));
            if !scope.version.is_empty() {
                pairs.push((format!("{prefix}_version"), scope.version.clone()));
            }
            for pair in &scope.attributes {
                let name = format!("{prefix}_attribute_{}", pair.key);
                flatten_value(&name, pair.value.as_ref(), &mut pairs);
            }
        }
        logfmt::line(pairs.iter().map(|(name, value)| (&**name, &**value)))
    }
}

/// Encodes a JSON object, preserving member order.
fn json_object(members: &[(&str, Json)], last: Option<(&str, &str)>) -> String {
    let members = members
        .iter()
        .map(|(name, value)| (*name, go_json::write(value)));
    let last = last.map(|(name, text)| (name, text.to_owned()));
    let members: Vec<String> = members
        .chain(last)
        .map(|(name, value)| format!("\"{name}\":{value}"))
        .collect();
    format!("{{{}}}", members.join(","))
}

/// Converts a body to logfmt pairs. Maps and lists are flattened, and a value that is not logfmt
/// becomes `msg`.
fn body_pairs(body: Option<&AnyValue>) -> Vec<(String, String)> {
    let mut pairs = Vec::new();
    match body.and_then(|body| body.value.as_ref()) {
        None => {}
        Some(Value::StringValue(text)) => match logfmt_pairs(text) {
            Some(found) => pairs = found,
            None => pairs.push(("msg".to_owned(), text.clone())),
        },
        Some(Value::KvlistValue(_)) => flatten_value("", body, &mut pairs),
        Some(Value::ArrayValue(_)) => flatten_value("body", body, &mut pairs),
        Some(_) => pairs.push(("msg".to_owned(), format_plain(body))),
    }
    pairs
}

/// Flattens maps and lists into pairs, joining path segments with underscores.
fn flatten_value(name: &str, value: Option<&AnyValue>, pairs: &mut Vec<(String, String)>) {
    let below = |part: &str| match name {
        "" => part.to_owned(),
        name => format!("{name}_{part}"),
    };
    match value.and_then(|value| value.value.as_ref()) {
        None => {}
        Some(Value::KvlistValue(map)) => {
            for pair in &map.values {
                flatten_value(&below(&pair.key), pair.value.as_ref(), pairs);
            }
        }
        Some(Value::ArrayValue(list)) => {
            for (number, item) in list.values.iter().enumerate() {
                flatten_value(&below(&number.to_string()), Some(item), pairs);
            }
        }
        Some(_) => pairs.push((name.to_owned(), format_plain(value))),
    }
}

#[cfg(test)]
mod tests {
    use engine::batch::{BatchContext, MemoryBudget, RefusalKind};
    use protos::otlp::{
        ExportLogsServiceRequest, Message,
        common::v1::{ArrayValue, KeyValueList},
        logs::v1::{ResourceLogs, ScopeLogs},
    };

    use super::*;

    fn text_attribute(key: &str, value: &str) -> KeyValue {
        KeyValue {
            key: key.to_owned(),
            value: text_value(value),
            ..KeyValue::default()
        }
    }

    fn logs_request(record: LogRecord, resource: &[(&str, &str)]) -> ExportLogsServiceRequest {
        let scope = InstrumentationScope {
            name: "lib".to_owned(),
            version: "1".to_owned(),
            ..InstrumentationScope::default()
        };
        ExportLogsServiceRequest {
            resource_logs: vec![ResourceLogs {
                resource: Some(Resource {
                    attributes: resource.iter().map(|(k, v)| text_attribute(k, v)).collect(),
                    ..Resource::default()
                }),
                scope_logs: vec![ScopeLogs {
                    scope: Some(scope),
                    log_records: vec![record],
                    ..ScopeLogs::default()
                }],
                ..ResourceLogs::default()
            }],
        }
    }

    fn convert_request(request: &ExportLogsServiceRequest) -> (LokiPayload, ConversionErrors) {
        let mut memory = WorkingMemory::new(&MemoryBudget::new(1 << 20), &BatchContext::default());
        translate_request(&request.encode_to_vec(), || 7, &mut memory).unwrap()
    }

    /// Returns the labels and line of one record.
    fn convert_one(record: LogRecord, resource: &[(&str, &str)]) -> (String, String) {
        let (loki, failed) = convert_request(&logs_request(record, resource));
        assert_eq!(failed.count, 0);
        let stream = &loki.streams()[0];
        (stream.labels.to_string(), stream.entries[0].line.clone())
    }

    fn sample_record(attributes: &[(&str, &str)]) -> LogRecord {
        LogRecord {
            body: text_value("hello <b>"),
            attributes: attributes
                .iter()
                .map(|(k, v)| text_attribute(k, v))
                .collect(),
            ..LogRecord::default()
        }
    }

    #[test]
    fn lines_match_the_collector() {
        let hinted = LogRecord {
            severity_number: 9,
            severity_text: "Info".to_owned(),
            trace_id: vec![1; 16],
            ..sample_record(&[
                ("loki.attribute.labels", "event.name, x"),
                ("event.name", "e"),
                ("y", "z"),
            ])
        };
        let resource = [
            ("service.name", "shop"),
            ("service.namespace", "eu"),
            ("service.instance.id", "i1"),
            ("loki.resource.labels", "host.name"),
            ("host.name", "h"),
        ];

        let (labels, line) = convert_one(hinted, &resource);
        assert_eq!(
            labels,
            r#"{event_name="e", exporter="OTLP", host_name="h", instance="i1", job="eu/shop", level="INFO"}"#
        );
        assert_eq!(
            line,
            r#"{"body":"hello \u003cb\u003e","traceid":"01010101010101010101010101010101","severity":"Info","attributes":{"y":"z"},"resources":{"service.instance.id":"i1","service.name":"shop","service.namespace":"eu"},"instrumentation_scope":{"name":"lib","version":"1"}}"#
        );

        let (labels, line) = convert_one(sample_record(&[("loki.format", "raw")]), &[]);
        assert_eq!(
            (labels.as_str(), line.as_str()),
            (r#"{exporter="OTLP"}"#, "hello <b>")
        );
        let (_, line) = convert_one(sample_record(&[("a", "b c")]), &[("loki.format", "logfmt")]);
        assert_eq!(
            line,
            "hello= <b>= attribute_a=\"b c\" instrumentation_scope_name=lib \
             instrumentation_scope_version=1"
        );
    }

    #[test]
    fn nested_attributes_become_labels() {
        let inner = KeyValueList {
            values: vec![text_attribute("b.c", "deep")],
        };
        let map = KeyValue {
            key: "a".to_owned(),
            value: Some(AnyValue {
                value: Some(Value::KvlistValue(inner)),
            }),
            ..KeyValue::default()
        };
        let list = ArrayValue {
            values: text_value("a.b.c").into_iter().collect(),
        };
        let hint = KeyValue {
            key: ATTRIBUTES.to_owned(),
            value: Some(AnyValue {
                value: Some(Value::ArrayValue(list)),
            }),
            ..KeyValue::default()
        };
        let record = LogRecord {
            attributes: vec![map, hint],
            ..sample_record(&[])
        };
        assert_eq!(
            convert_one(record, &[]).0,
            r#"{a_b_c="deep", exporter="OTLP"}"#
        );
    }

    #[test]
    fn handles_label_names_timestamps_and_invalid_formats() {
        for (name, expected) in [
            ("host.name", "host_name"),
            ("name (of the host)", "name__of_the_host_"),
            ("2 cents", "key_2_cents"),
            ("__name", "__name"),
            ("_name", "key_name"),
        ] {
            assert_eq!(label_name(name), expected);
        }
        let at = |time, observed| {
            let record = LogRecord {
                time_unix_nano: time,
                observed_time_unix_nano: observed,
                ..sample_record(&[])
            };
            let (loki, _) = convert_request(&logs_request(record, &[]));
            loki.streams()[0].entries[0].timestamp_nanoseconds
        };
        assert_eq!((at(5, 6), at(0, 6), at(0, 0)), (5, 6, 7));
        let (loki, failed) =
            convert_request(&logs_request(sample_record(&[("loki.format", "xml")]), &[]));
        assert_eq!((loki.entries(), failed.count), (0, 1));
        assert!(failed.reason.unwrap().contains("xml"));
    }

    #[test]
    fn repeated_resource_is_charged_to_the_memory_budget() {
        let budget = MemoryBudget::new(1 << 20);
        let long = "v".repeat(10_000);
        let reserved_for = |records: usize| {
            let mut request = logs_request(sample_record(&[]), &[("process.command_line", &long)]);
            request.resource_logs[0].scope_logs[0].log_records = vec![sample_record(&[]); records];
            let mut memory = WorkingMemory::new(&budget, &BatchContext::default());
            translate_request(&request.encode_to_vec(), || 7, &mut memory).map(|_| budget.used())
        };

        assert!(reserved_for(10).unwrap() > 100_000);
        let too_large = reserved_for(1000).unwrap_err();
        assert!(matches!(too_large.kind, RefusalKind::TooLarge));
        assert_eq!(budget.used(), 0);

        let _other_requests = budget.reserve(1_000_000).unwrap();
        assert!(reserved_for(10).unwrap_err().is_retryable());
    }
}
