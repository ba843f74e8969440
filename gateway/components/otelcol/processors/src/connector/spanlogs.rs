//! Generates log records from spans, so that traces can be found by searching logs.
//!
//! It can log every span (`spans`), every root span (`roots`), every process in a trace
//! (`processes`) and every span event (`events`). Nothing is logged unless one of these is enabled.
//!
//! ```alloy
//! otelcol.connector.spanlogs "default" {
//!     roots           = true
//!     span_attributes = ["http.method"]
//!
//!     output {
//!         logs = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

use std::sync::Arc;

use data_encoding::HEXLOWER;
use engine::{
    batch::{Batch, ConsumeFuture, Consumer, Refusal, StagedWrites, WorkingMemory},
    graph::{self, ComponentContext, ComponentError, Fanout, InputSignals},
};
use otelcol_shared::{
    ConsumerHandle, OutputBlock,
    decoded::{with_identity, with_item},
    logfmt,
    text::format_plain,
};
use protos::{
    RequestPart, Scope, Signal,
    otlp::{
        Message,
        common::v1::{AnyValue, InstrumentationScope, KeyValue, any_value::Value},
        logs::v1::LogRecord,
        resource::v1::Resource,
        trace::v1::{Span, status::StatusCode},
    },
    resources, write,
};
use support::clock;

use super::derived::forward_derived;

const SERVICE_NAME: &str = "service.name";

/// Field numbers of a request's resources, and of a resource's scopes and a scope's records.
const RESOURCES: u32 = 1;
const INNER: u32 = 2;

/// An encoded record is copied into its growing scope, its resource and the request.
const RECORD_COPIES: usize = 4;

/// Arguments of `otelcol.connector.spanlogs`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Arguments {
    /// Event attributes to include in event lines.
    #[attr(default)]
    event_attributes: Vec<String>,
    /// Whether to log one line per span event.
    #[attr(default = false)]
    events: bool,
    /// Keys of a line to also set as attributes of the log record.
    #[attr(default)]
    labels: Vec<String>,
    /// Resource attributes to include in lines.
    #[attr(default)]
    process_attributes: Vec<String>,
    /// Whether to log one line per process in each trace.
    #[attr(default = false)]
    processes: bool,
    /// Whether to log one line per root span.
    #[attr(default = false)]
    roots: bool,
    /// Span attributes to include in lines. `otel.scope.name` and `otel.scope.version` refer to the
    /// instrumentation scope.
    #[attr(default)]
    span_attributes: Vec<String>,
    /// Whether to log one line per span.
    #[attr(default = false)]
    spans: bool,
    /// Overrides the keys of the standard fields.
    #[block(default)]
    overrides: OverridesBlock,
    /// Where to send the logs.
    #[block]
    output: OutputBlock,
}

/// The keys of the standard fields.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct OverridesBlock {
    /// Key for the span duration.
    #[attr(default = "dur")]
    duration_key: String,
    /// Log record attribute that holds the line type: `span`, `root`, `process` or `event`.
    #[attr(default = "traces")]
    logs_instance_tag: String,
    /// Key for the service name.
    #[attr(default = "svc")]
    service_key: String,
    /// Key for the span name.
    #[attr(default = "span")]
    span_name_key: String,
    /// Key for the span status, which is omitted if unset.
    #[attr(default = "status")]
    status_key: String,
    /// Key for the trace ID.
    #[attr(default = "tid")]
    trace_id_key: String,
}

impl Default for OverridesBlock {
    fn default() -> Self {
        Self {
            duration_key: "dur".to_owned(),
            logs_instance_tag: "traces".to_owned(),
            service_key: "svc".to_owned(),
            span_name_key: "span".to_owned(),
            status_key: "status".to_owned(),
            trace_id_key: "tid".to_owned(),
        }
    }
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Accepts traces.
    #[attr]
    input: ConsumerHandle,
}

/// The `otelcol.connector.spanlogs` component.
#[derive(Debug)]
pub struct Component {
    ctx: ComponentContext,
    log_lines: SpanLogger,
    output: Fanout,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    const INPUT_SIGNALS: InputSignals = InputSignals::TRACES;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let output = arguments
            .output
            .outputs(&ctx)
            .for_signal(Signal::Logs)
            .clone();
        Ok(Self {
            ctx,
            log_lines: SpanLogger(arguments),
            output,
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
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(self.accept(batch))
    }
}

impl Component {
    async fn accept(&self, batch: Batch) -> Result<StagedWrites, Refusal> {
        let malformed = |error: String| Refusal::malformed(error);
        let body = batch.payload.otlp()?.bytes();
        let body = body.map_err(|error| malformed(error.to_string()))?;
        let mut memory = self.ctx.working_memory(&batch);
        let (records, logs) =
            self.log_lines
                .convert_request(&body, clock::log_time, &mut memory)?;
        forward_derived(memory, &self.output, batch, (Signal::Logs, records, logs)).await
    }
}

/// Converts spans to log records.
#[derive(Debug)]
struct SpanLogger(Arguments);

/// The fields of a line, with unique keys in order of first insertion.
#[derive(Clone, Default)]
struct LogFields<'a>(Vec<(&'a str, Option<AnyValue>)>);

impl<'a> LogFields<'a> {
    fn put(&mut self, key: &'a str, value: Option<AnyValue>) {
        match self.0.iter_mut().find(|(known, _)| *known == key) {
            Some((_, present)) => *present = value,
            None => self.0.push((key, value)),
        }
    }

    fn put_text(&mut self, key: &'a str, text: String) {
        self.put(key, any_text(text));
    }

    fn put_attributes(&mut self, wanted: &'a [String], attributes: &[KeyValue]) {
        for key in wanted {
            if let Some(found) = attributes.iter().find(|attribute| attribute.key == *key) {
                self.put(key, found.value.clone());
            }
        }
    }
}

fn any_text(text: String) -> Option<AnyValue> {
    let value = Some(Value::StringValue(text));
    Some(AnyValue { value })
}

impl SpanLogger {
    /// Converts a request, and calls `now` for each record. Also returns the number of records.
    fn convert_request(
        &self,
        body: &[u8],
        now: fn() -> u64,
        memory: &mut WorkingMemory,
    ) -> Result<(u64, Vec<u8>), Refusal> {
        let mut records = 0;
        let mut request = Vec::new();
        for entry in resources(body) {
            let mut scopes = Vec::new();
            let convert = |resource: &Resource, memory: &mut WorkingMemory| {
                for scope in entry.scopes() {
                    let (count, logs) = self.scope(scope, &resource.attributes, now, memory)?;
                    if count > 0 {
                        records += count;
                        write::bytes(&mut scopes, INNER, &logs);
                    }
                }
                Ok(())
            };
            with_identity(RequestPart::Resource, entry.bytes(), memory, convert)?;
            if !scopes.is_empty() {
                write::bytes(&mut request, RESOURCES, &scopes);
            }
        }
        Ok((records, request))
    }

    /// Returns the number of records for a scope, and its encoded `ScopeLogs`.
    fn scope(
        &self,
        entry: Scope<'_>,
        resource: &[KeyValue],
        now: fn() -> u64,
        memory: &mut WorkingMemory,
    ) -> Result<(u64, Vec<u8>), Refusal> {
        let mut records = 0;
        let mut logs = Vec::new();
        let mut last_trace = None;

        with_identity(
            RequestPart::Scope,
            entry.bytes(),
            memory,
            |scope, memory| {
                let mut convert = |span: &Span, memory: &mut WorkingMemory| {
                    let is_new = last_trace.replace(span.trace_id.clone()) != last_trace;
                    self.span(span, scope, resource, is_new, |mut record| {
                        record.observed_time_unix_nano = now();
                        memory.reserve(RECORD_COPIES * record.encoded_len())?;
                        write::bytes(&mut logs, INNER, &record.encode_to_vec());
                        records += 1;
                        Ok(())
                    })
                };
                entry
                    .entries()
                    .try_for_each(|span| with_item(RequestPart::Span, span, memory, &mut convert))
            },
        )?;
        Ok((records, logs))
    }

    /// Passes the records of a span to `add`.
    fn span(
        &self,
        span: &Span,
        scope: &InstrumentationScope,
        resource: &[KeyValue],
        starts_trace: bool,
        mut add: impl FnMut(LogRecord) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        let arguments = &self.0;
        let keys = &self.0.overrides;
        let trace = HEXLOWER.encode(&span.trace_id);
        if arguments.processes && starts_trace {
            let mut process = LogFields::default();
            self.put_process(&mut process, resource);
            process.put_text(&keys.trace_id_key, trace.clone());
            add(self.record("process", &process))?;
        }

        let mut pairs = LogFields::default();
        self.put_span(&mut pairs, span, scope);
        self.put_process(&mut pairs, resource);
        pairs.put_text(&keys.trace_id_key, trace);
        if arguments.spans {
            add(self.record("span", &pairs))?;
        }
        if arguments.roots && span.parent_span_id.iter().all(|byte| *byte == 0) {
            add(self.record("root", &pairs))?;
        }

        for event in span.events.iter().filter(|_| arguments.events) {
            let mut pairs = pairs.clone();
            pairs.put_attributes(&arguments.event_attributes, &event.attributes);
            add(self.record("event", &pairs))?;
        }
        Ok(())
    }

    fn put_span<'a>(
        &'a self,
        pairs: &mut LogFields<'a>,
        span: &Span,
        scope: &InstrumentationScope,
    ) {
        let keys = &self.0.overrides;
        pairs.put_text(&keys.span_name_key, span.name.clone());
        let took = span.end_time_unix_nano as i128 - span.start_time_unix_nano as i128;
        pairs.put_text(&keys.duration_key, format!("{took}ns"));
        let status = match span.status.as_ref().map(|status| status.code()) {
            Some(StatusCode::Ok) => Some("Ok"),
            Some(StatusCode::Error) => Some("Error"),
            _ => None,
        };
        if let Some(status) = status {
            pairs.put_text(&keys.status_key, status.to_owned());
        }

        for key in &self.0.span_attributes {
            // Tempo and Jaeger display the scope as span attributes.
            let of_scope = match key.as_str() {
                "otel.scope.name" | "otel.library.name" => Some(&scope.name),
                "otel.scope.version" | "otel.library.version" => Some(&scope.version),
                _ => None,
            };
            if let Some(text) = of_scope.filter(|text| !text.is_empty()) {
                pairs.put_text(key, text.clone());
            }
        }
        pairs.put_attributes(&self.0.span_attributes, &span.attributes);
    }

    fn put_process<'a>(&'a self, pairs: &mut LogFields<'a>, resource: &[KeyValue]) {
        let service = resource.iter().find(|it| it.key == SERVICE_NAME);
        let service = service.map(|it| format_plain(it.value.as_ref()));
        pairs.put_text(&self.0.overrides.service_key, service.unwrap_or_default());
        pairs.put_attributes(&self.0.process_attributes, resource);
    }

    fn record(&self, kind: &str, pairs: &LogFields<'_>) -> LogRecord {
        let texts = pairs
            .0
            .iter()
            .map(|(key, value)| (*key, format_plain(value.as_ref())));
        let texts: Vec<_> = texts.collect();
        let line = logfmt::line(texts.iter().map(|(key, text)| (*key, text.as_str())));
        let mut attributes = LogFields::default();
        attributes.put_text(&self.0.overrides.logs_instance_tag, kind.to_owned());
        for (key, value) in &pairs.0 {
            if self.0.labels.iter().any(|label| label == key) {
                attributes.put(key, value.clone());
            }
        }
        let attributes = attributes.0.into_iter().map(|(key, value)| KeyValue {
            key: key.to_owned(),
            value,
            ..KeyValue::default()
        });
        LogRecord {
            body: any_text(line),
            attributes: attributes.collect(),
            ..LogRecord::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use engine::batch::{BatchContext, MemoryBudget};
    use protos::otlp::{
        ExportLogsServiceRequest, ExportTraceServiceRequest,
        trace::v1::{ResourceSpans, ScopeSpans, Status, span::Event},
    };
    use support::testing::decode;

    use super::*;

    fn typed_attribute(key: &str, value: Value) -> KeyValue {
        KeyValue {
            key: key.to_owned(),
            value: Some(AnyValue { value: Some(value) }),
            ..KeyValue::default()
        }
    }

    fn text_attribute(key: &str, value: &str) -> KeyValue {
        typed_attribute(key, Value::StringValue(value.to_owned()))
    }

    /// Two spans of one trace. The first is the root and has an event.
    fn sample_request() -> ExportTraceServiceRequest {
        let span = |name: &str, parent: u8| Span {
            trace_id: vec![0xab; 16],
            span_id: vec![1; 8],
            parent_span_id: vec![parent; 8],
            name: name.to_owned(),
            start_time_unix_nano: 100,
            end_time_unix_nano: 350,
            ..Span::default()
        };
        let root = Span {
            attributes: vec![typed_attribute("http.status", Value::IntValue(500))],
            status: Some(Status {
                code: StatusCode::Error.into(),
                ..Status::default()
            }),
            events: vec![Event {
                attributes: vec![text_attribute("message", "it \"broke\"")],
                ..Event::default()
            }],
            ..span("GET /", 0)
        };

        let resource = Resource {
            attributes: vec![
                text_attribute(SERVICE_NAME, "shop"),
                text_attribute("pod", "p1"),
            ],
            ..Resource::default()
        };
        ExportTraceServiceRequest {
            resource_spans: vec![ResourceSpans {
                resource: Some(resource),
                scope_spans: vec![ScopeSpans {
                    scope: Some(InstrumentationScope {
                        name: "http".to_owned(),
                        ..InstrumentationScope::default()
                    }),
                    spans: vec![root, span("query", 1)],
                    ..ScopeSpans::default()
                }],
                ..ResourceSpans::default()
            }],
        }
    }

    /// Returns the lines for a configuration, each prefixed with its record's attributes.
    fn log_lines(text: &str) -> Vec<String> {
        let arguments = decode(&format!("{text}\noutput {{ }}")).unwrap();
        let mut memory = WorkingMemory::new(&MemoryBudget::new(1 << 20), &BatchContext::default());
        let (count, logs) = SpanLogger(arguments)
            .convert_request(&sample_request().encode_to_vec(), || 400, &mut memory)
            .unwrap();
        let logs = ExportLogsServiceRequest::decode(&*logs).unwrap();
        let scopes = logs.resource_logs.into_iter().flat_map(|it| it.scope_logs);
        let records = scopes.flat_map(|scope| scope.log_records).map(|record| {
            assert_eq!(record.observed_time_unix_nano, 400);
            let attributes = record.attributes.iter();
            let attributes =
                attributes.map(|it| format!("{}:{}", it.key, format_plain(it.value.as_ref())));
            let attributes: Vec<_> = attributes.collect();
            format!(
                "[{}] {}",
                attributes.join(" "),
                format_plain(record.body.as_ref())
            )
        });
        let records: Vec<_> = records.collect();
        assert_eq!(count, records.len() as u64);
        records
    }

    #[test]
    fn each_line_type_is_opt_in() {
        let tid = "ab".repeat(16);
        assert_eq!(log_lines(""), [""; 0]);
        let root = format!("span=\"GET /\" dur=250ns status=Error svc=shop tid={tid}");
        let query = format!("span=query dur=250ns svc=shop tid={tid}");
        let found = [
            format!("[traces:span] {root}"),
            format!("[traces:span] {query}"),
        ];
        assert_eq!(log_lines("spans = true"), found);
        assert_eq!(log_lines("roots = true"), [format!("[traces:root] {root}")]);
        let process = format!("[traces:process] svc=shop tid={tid}");
        assert_eq!(log_lines("processes = true"), [process]);
        assert_eq!(
            log_lines("events = true"),
            [format!("[traces:event] {root}")]
        );
    }

    #[test]
    fn empty_overrides_block_has_default_keys() {
        let arguments: Arguments = decode("overrides { }\noutput { }").unwrap();
        assert_eq!(arguments.overrides, OverridesBlock::default());
    }

    #[test]
    fn attributes_appear_in_lines_and_as_labels() {
        let found = log_lines(
            "events = true
            event_attributes = [\"message\"]
            span_attributes = [\"otel.library.name\", \"http.status\", \"absent\"]
            process_attributes = [\"pod\"]
            labels = [\"http.status\", \"service\", \"message\"]
            overrides {
                service_key = \"service\"
                logs_instance_tag = \"kind\"
            }",
        );
        let tid = "ab".repeat(16);
        let line = format!(
            "[kind:event http.status:500 service:shop message:it \"broke\"] span=\"GET /\" dur=250ns \
             status=Error otel.library.name=http http.status=500 service=shop pod=p1 tid={tid} message=\"it \\\"broke\\\"\""
        );
        assert_eq!(found, [line]);
    }
}
