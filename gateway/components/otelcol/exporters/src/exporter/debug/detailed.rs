//! `detailed` verbosity for logs and traces. Metrics are in `metrics.rs`.

use std::fmt::Write;

use otelcol_shared::text::{format_id, format_time, format_typed};
use protos::{
    Signal,
    otlp::{
        ExportLogsServiceRequest, ExportMetricsServiceRequest, ExportTraceServiceRequest, Message,
        common::v1::{InstrumentationScope, KeyValue},
        logs::v1::LogRecord,
        resource::v1::Resource,
        trace::v1::{Span, span},
    },
};

use super::metrics::write_metric;

/// Formats a request.
pub(super) fn format_request(signal: Signal, body: &[u8]) -> Result<String, prost::DecodeError> {
    let mut text = String::new();
    match signal {
        Signal::Logs => write_logs(&mut text, &ExportLogsServiceRequest::decode(body)?),
        Signal::Metrics => write_metrics(&mut text, &ExportMetricsServiceRequest::decode(body)?),
        Signal::Traces => write_traces(&mut text, &ExportTraceServiceRequest::decode(body)?),
    }
    Ok(text)
}

/// Writing to a `String` cannot fail.
macro_rules! line {
    ($text:expr, $($words:tt)*) => {{ let _ = writeln!($text, $($words)*); }};
}
pub(super) use line;

fn write_logs(text: &mut String, request: &ExportLogsServiceRequest) {
    for (number, logs) in request.resource_logs.iter().enumerate() {
        line!(text, "ResourceLog #{number}");
        write_resource(text, &logs.schema_url, logs.resource.as_ref());
        for (number, part) in logs.scope_logs.iter().enumerate() {
            line!(text, "ScopeLogs #{number}");
            write_scope(text, "ScopeLogs", &part.schema_url, part.scope.as_ref());
            for (number, record) in part.log_records.iter().enumerate() {
                line!(text, "LogRecord #{number}");
                log_record(text, record);
            }
        }
    }
}

fn log_record(text: &mut String, record: &LogRecord) {
    line!(
        text,
        "ObservedTimestamp: {}",
        format_time(record.observed_time_unix_nano)
    );
    line!(text, "Timestamp: {}", format_time(record.time_unix_nano));
    line!(text, "SeverityText: {}", record.severity_text);
    let number = record.severity_number;
    line!(text, "SeverityNumber: {}({number})", severity_name(number));
    if !record.event_name.is_empty() {
        line!(text, "EventName: {}", record.event_name);
    }
    line!(text, "Body: {}", format_typed(record.body.as_ref()));
    write_attributes(text, "Attributes", &record.attributes);
    line!(text, "Trace ID: {}", format_id(&record.trace_id));
    line!(text, "Span ID: {}", format_id(&record.span_id));
    line!(text, "Flags: {}", record.flags);
}

/// Names a severity number. Each of the six levels spans four numbers.
fn severity_name(number: i32) -> String {
    const WORDS: [&str; 6] = ["Trace", "Debug", "Info", "Warn", "Error", "Fatal"];
    match usize::try_from(number - 1)
        .ok()
        .and_then(|index| Some((WORDS.get(index / 4)?, index)))
    {
        Some((word, index)) if index % 4 == 0 => (*word).to_owned(),
        Some((word, index)) => format!("{word}{}", index % 4 + 1),
        None if number == 0 => "Unspecified".to_owned(),
        None => String::new(),
    }
}

fn write_traces(text: &mut String, request: &ExportTraceServiceRequest) {
    for (number, spans) in request.resource_spans.iter().enumerate() {
        line!(text, "ResourceSpans #{number}");
        write_resource(text, &spans.schema_url, spans.resource.as_ref());
        for (number, part) in spans.scope_spans.iter().enumerate() {
            line!(text, "ScopeSpans #{number}");
            write_scope(text, "ScopeSpans", &part.schema_url, part.scope.as_ref());
            for (number, one) in part.spans.iter().enumerate() {
                line!(text, "Span #{number}");
                write_span(text, one);
            }
        }
    }
}

fn write_span(text: &mut String, span: &Span) {
    let status = span.status.clone().unwrap_or_default();
    for (name, value) in [
        ("Trace ID", format_id(&span.trace_id)),
        ("Parent ID", format_id(&span.parent_span_id)),
        ("ID", format_id(&span.span_id)),
        ("Name", span.name.clone()),
        (
            "Kind",
            enum_name(
                &[
                    "Unspecified",
                    "Internal",
                    "Server",
                    "Client",
                    "Producer",
                    "Consumer",
                ],
                span.kind,
            ),
        ),
        ("TraceState", span.trace_state.clone()),
        ("Start time", format_time(span.start_time_unix_nano)),
        ("End time", format_time(span.end_time_unix_nano)),
        (
            "Status code",
            enum_name(&["Unset", "Ok", "Error"], status.code),
        ),
        ("Status message", status.message),
    ] {
        if name != "TraceState" || !value.is_empty() {
            line!(text, "    {name:15}: {value}");
        }
    }

    write_attributes(text, "Attributes", &span.attributes);
    if !span.events.is_empty() {
        line!(text, "Events:");
        span.events
            .iter()
            .enumerate()
            .for_each(|(number, one)| write_event(text, number, one));
    }
    if !span.links.is_empty() {
        line!(text, "Links:");
        span.links
            .iter()
            .enumerate()
            .for_each(|(number, one)| write_link(text, number, one));
    }
}

fn write_event(text: &mut String, number: usize, event: &span::Event) {
    line!(text, "SpanEvent #{number}");
    line!(text, "     -> Name: {}", event.name);
    line!(
        text,
        "     -> Timestamp: {}",
        format_time(event.time_unix_nano)
    );
    line!(
        text,
        "     -> DroppedAttributesCount: {}",
        event.dropped_attributes_count
    );
    write_nested(text, "Attributes", &event.attributes);
}

fn write_link(text: &mut String, number: usize, link: &span::Link) {
    line!(text, "SpanLink #{number}");
    line!(text, "     -> Trace ID: {}", format_id(&link.trace_id));
    line!(text, "     -> ID: {}", format_id(&link.span_id));
    line!(text, "     -> TraceState: {}", link.trace_state);
    line!(
        text,
        "     -> DroppedAttributesCount: {}",
        link.dropped_attributes_count
    );
    write_nested(text, "Attributes", &link.attributes);
}

fn write_metrics(text: &mut String, request: &ExportMetricsServiceRequest) {
    for (number, metrics) in request.resource_metrics.iter().enumerate() {
        line!(text, "ResourceMetrics #{number}");
        write_resource(text, &metrics.schema_url, metrics.resource.as_ref());
        for (number, part) in metrics.scope_metrics.iter().enumerate() {
            line!(text, "ScopeMetrics #{number}");
            write_scope(text, "ScopeMetrics", &part.schema_url, part.scope.as_ref());
            for (number, one) in part.metrics.iter().enumerate() {
                line!(text, "Metric #{number}");
                write_metric(text, one);
            }
        }
    }
}

// === Shared by all signals ===

/// Names an enum value, falling back to its number.
pub(super) fn enum_name(words: &[&str], number: i32) -> String {
    let word = usize::try_from(number)
        .ok()
        .and_then(|index| words.get(index));
    word.map_or_else(|| number.to_string(), |word| (*word).to_owned())
}

fn write_resource(text: &mut String, schema_url: &str, resource: Option<&Resource>) {
    line!(text, "Resource SchemaURL: {schema_url}");
    if let Some(resource) = resource {
        write_attributes(text, "Resource attributes", &resource.attributes);
    }
}

fn write_scope(
    text: &mut String,
    kind: &str,
    schema_url: &str,
    scope: Option<&InstrumentationScope>,
) {
    line!(text, "{kind} SchemaURL: {schema_url}");
    let scope = scope.cloned().unwrap_or_default();
    line!(
        text,
        "InstrumentationScope {} {}",
        scope.name,
        scope.version
    );
    write_attributes(text, "InstrumentationScope attributes", &scope.attributes);
}

/// Writes a list of attributes, unless it is empty.
pub(super) fn write_attributes(text: &mut String, title: &str, attributes: &[KeyValue]) {
    if !attributes.is_empty() {
        line!(text, "{title}:");
    }
    for pair in attributes {
        line!(
            text,
            "     -> {}: {}",
            pair.key,
            format_typed(pair.value.as_ref())
        );
    }
}

/// Writes an indented list of attributes.
pub(super) fn write_nested(text: &mut String, title: &str, attributes: &[KeyValue]) {
    if !attributes.is_empty() {
        line!(text, "     -> {title}::");
    }
    for pair in attributes {
        line!(
            text,
            "          -> {}: {}",
            pair.key,
            format_typed(pair.value.as_ref())
        );
    }
}

#[cfg(test)]
mod tests {
    use protos::otlp::{
        common::v1::{AnyValue, any_value::Value},
        trace::v1::{ResourceSpans, ScopeSpans, Status},
    };

    use super::*;

    fn sample_attributes() -> Vec<KeyValue> {
        vec![KeyValue {
            key: "peer".to_owned(),
            value: Some(AnyValue {
                value: Some(Value::StringValue("a b".to_owned())),
            }),
            ..KeyValue::default()
        }]
    }

    #[test]
    fn formats_every_span_field() {
        let span = Span {
            trace_id: vec![0x3b; 16],
            span_id: vec![0x2c; 8],
            name: "pay".to_owned(),
            kind: 2,
            start_time_unix_nano: 1,
            attributes: sample_attributes(),
            events: vec![span::Event {
                name: "tick".to_owned(),
                attributes: sample_attributes(),
                ..span::Event::default()
            }],
            status: Some(Status {
                code: 2,
                message: "broke".to_owned(),
            }),
            ..Span::default()
        };

        let request = ExportTraceServiceRequest {
            resource_spans: vec![ResourceSpans {
                resource: Some(Resource {
                    attributes: sample_attributes(),
                    ..Resource::default()
                }),
                scope_spans: vec![ScopeSpans {
                    spans: vec![span],
                    ..ScopeSpans::default()
                }],
                schema_url: "s".to_owned(),
            }],
        };

        let expected = "\
ResourceSpans #0
Resource SchemaURL: s
Resource attributes:
     -> peer: Str(a b)
ScopeSpans #0
ScopeSpans SchemaURL: 
InstrumentationScope  
Span #0
    Trace ID       : 3b3b3b3b3b3b3b3b3b3b3b3b3b3b3b3b
    Parent ID      : 
    ID             : 2c2c2c2c2c2c2c2c
    Name           : pay
    Kind           : Server
    Start time     : 1970-01-01 00:00:00.000000001 +0000 UTC
    End time       : 1970-01-01 00:00:00 +0000 UTC
    Status code    : Error
    Status message : broke
Attributes:
     -> peer: Str(a b)
Events:
SpanEvent #0
     -> Name: tick
     -> Timestamp: 1970-01-01 00:00:00 +0000 UTC
     -> DroppedAttributesCount: 0
     -> Attributes::
          -> peer: Str(a b)
";
        assert_eq!(
            format_request(Signal::Traces, &request.encode_to_vec()).unwrap(),
            expected
        );
    }

    #[test]
    fn names_severities() {
        let table = [
            (0, "Unspecified"),
            (1, "Trace"),
            (4, "Trace4"),
            (9, "Info"),
            (24, "Fatal4"),
            (25, ""),
        ];
        for (number, word) in table {
            assert_eq!(severity_name(number), word);
        }
        assert_eq!(severity_name(i32::MIN + 1), "");
    }
}
