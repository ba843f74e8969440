use protos::otlp::{
    ExportLogsServiceRequest, ExportTraceServiceRequest, Message as _,
    common::v1::{AnyValue, KeyValue, any_value::Value},
    logs::v1::{LogRecord, ResourceLogs, ScopeLogs},
    trace::v1::{ResourceSpans, ScopeSpans, Span},
};
use serde_json::{Map, Value as Json, json};
use support::testing::decode;

use super::*;

fn decode_arguments(text: &str) -> Result<Arguments, String> {
    decode(&format!("{text}\noutput {{ }}"))
}

fn build_sampler(text: &str) -> ProbabilisticSampler {
    ProbabilisticSampler::from_arguments(&decode_arguments(text).unwrap())
}

fn typed_attribute(key: &str, value: Value) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue { value: Some(value) }),
        ..KeyValue::default()
    }
}

fn encode_traces(spans: Vec<Span>) -> Vec<u8> {
    let scope_spans = vec![ScopeSpans {
        spans,
        ..ScopeSpans::default()
    }];
    let resource_spans = vec![ResourceSpans {
        scope_spans,
        ..ResourceSpans::default()
    }];
    ExportTraceServiceRequest { resource_spans }.encode_to_vec()
}

fn encode_logs(log_records: Vec<LogRecord>) -> Vec<u8> {
    let scope_logs = vec![ScopeLogs {
        log_records,
        ..ScopeLogs::default()
    }];
    let resource_logs = vec![ResourceLogs {
        scope_logs,
        ..ResourceLogs::default()
    }];
    ExportLogsServiceRequest { resource_logs }.encode_to_vec()
}

fn decode_hex(text: &str) -> Vec<u8> {
    let digits = (0..text.len()).step_by(2).map(|at| &text[at..at + 2]);
    digits
        .map(|byte| u8::from_str_radix(byte, 16).unwrap())
        .collect()
}

/// Builds the sampler for a golden row.
fn sampler_for(row: &Json) -> ProbabilisticSampler {
    let source = if row["record"] == true {
        "record"
    } else {
        "traceID"
    };
    build_sampler(&format!(
        "mode = {}\nsampling_percentage = {}\nhash_seed = {}\nfail_closed = {}\n\
         sampling_precision = {}\nattribute_source = {source:?}\nfrom_attribute = \"id\"\n\
         sampling_priority = \"prio\"",
        row["mode"], row["percentage"], row["seed"], row["fail_closed"], row["precision"],
    ))
}

/// Samples a row's span. Returns its trace state, or null if it is dropped.
fn sample_span(row: &Json) -> Json {
    let text = |name: &str| row[name].as_str().unwrap().to_owned();
    let priority = Some(text("priority")).filter(|priority| !priority.is_empty());
    let priority = priority.map(|priority| typed_attribute(PRIORITY, Value::StringValue(priority)));
    let body = encode_traces(vec![Span {
        trace_id: decode_hex(&text("trace_id")),
        trace_state: text("trace_state"),
        attributes: priority.into_iter().collect(),
        ..Span::default()
    }]);
    let after = sampler_for(row).edit(
        Signal::Traces,
        &body,
        &mut Dropped::default(),
        &mut protos::Unmetered,
    );
    let mut request = ExportTraceServiceRequest::decode(&after.unwrap_or(body)[..]).unwrap();
    match request.resource_spans.pop() {
        None => Json::Null,
        Some(mut resource) => json!(resource.scope_spans.remove(0).spans.remove(0).trace_state),
    }
}

/// Samples a row's log record. Returns its attributes, or null if it is dropped.
fn log_record(row: &Json) -> Json {
    let attributes = row["attributes"].as_object().unwrap().iter();
    let attributes = attributes.map(|(key, value)| {
        let value = match value {
            Json::String(text) => Value::StringValue(text.clone()),
            value => Value::IntValue(value.as_i64().unwrap()),
        };
        typed_attribute(key, value)
    });
    let body = encode_logs(vec![LogRecord {
        trace_id: decode_hex(row["trace_id"].as_str().unwrap()),
        attributes: attributes.collect(),
        ..LogRecord::default()
    }]);

    let after = sampler_for(row).edit(
        Signal::Logs,
        &body,
        &mut Dropped::default(),
        &mut protos::Unmetered,
    );
    let mut request = ExportLogsServiceRequest::decode(&after.unwrap_or(body)[..]).unwrap();
    let Some(mut resource) = request.resource_logs.pop() else {
        return Json::Null;
    };

    let attributes = resource
        .scope_logs
        .remove(0)
        .log_records
        .remove(0)
        .attributes;
    let attributes = attributes.into_iter().map(|pair| {
        let value = match pair.value.unwrap().value.unwrap() {
            Value::StringValue(text) => json!(text),
            Value::IntValue(number) => json!(number),
            other => panic!("unexpected value {other:?}"),
        };
        (pair.key, value)
    });
    Json::Object(attributes.collect::<Map<_, _>>())
}

/// `golden.json` holds the results of the Collector's sampler, version 0.158.0, for the same items.
/// The rows cover every pair of settings, and every setting with every outcome.
#[test]
fn decisions_match_the_collector() {
    let rows: Vec<Json> = serde_json::from_str(include_str!("golden.json")).unwrap();
    let mismatches = rows.iter().filter_map(|row| {
        let after = match row["signal"].as_str() {
            Some("traces") => sample_span(row),
            _ => log_record(row),
        };
        (after != row["kept"]).then(|| format!("{after} for {row}"))
    });
    let mismatches: Vec<String> = mismatches.collect();
    assert!(
        mismatches.is_empty(),
        "{} of {}:\n{}",
        mismatches.len(),
        rows.len(),
        mismatches.join("\n")
    );
}

#[test]
fn keeps_the_percentage_and_complete_traces() {
    const TRACES: u64 = 20_000;
    let spans = (0..2 * TRACES).map(|number| {
        let trace = number % TRACES + 1;
        let id = u128::from(trace).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
        Span {
            trace_id: id.to_be_bytes().to_vec(),
            ..Span::default()
        }
    });
    let body = encode_traces(spans.collect());
    for mode in ["hash_seed", "proportional", "equalizing"] {
        let mut dropped = Dropped::default();
        let after = build_sampler(&format!("mode = {mode:?}\nsampling_percentage = 20"))
            .edit(Signal::Traces, &body, &mut dropped, &mut protos::Unmetered)
            .unwrap();
        let after = ExportTraceServiceRequest::decode(&after[..]).unwrap();
        let sampled = &after.resource_spans[0].scope_spans[0].spans;
        assert_eq!(dropped, [2 * TRACES - sampled.len() as u64, 0, 0]);
        let share = sampled.len() as f64 / (2 * TRACES) as f64;
        assert!((0.19..0.21).contains(&share), "{mode} keeps {share}");
        let (first, second) = sampled.split_at(sampled.len() / 2);
        let ids = |spans: &[Span]| spans.iter().map(|span| span.trace_id.clone()).collect();
        let first: Vec<_> = ids(first);
        let second: Vec<_> = ids(second);
        assert_eq!(first, second, "{mode} splits traces");
    }
}

#[test]
fn dropped_items_are_counted_by_reason() {
    let span = |trace_id: u8, priority: Option<i64>| Span {
        trace_id: vec![trace_id; 16],
        attributes: priority
            .map(|value| typed_attribute(PRIORITY, Value::IntValue(value)))
            .into_iter()
            .collect(),
        ..Span::default()
    };
    let body = encode_traces(vec![
        span(0xff, None),
        span(1, None),
        span(0xff, Some(0)),
        span(0, None),
    ]);
    let mut dropped = Dropped::default();
    let sampler = build_sampler("mode = \"proportional\"\nsampling_percentage = 50");
    let after = sampler
        .edit(Signal::Traces, &body, &mut dropped, &mut protos::Unmetered)
        .unwrap();
    assert_eq!(dropped, [1, 1, 1]);
    assert_eq!(protos::count_items(Signal::Traces, &after), 1);
}

#[test]
fn percentage_and_precision_are_validated() {
    for (text, named) in [
        ("sampling_percentage = -1", "sampling_percentage"),
        (
            "sampling_percentage = 0.000000000000001",
            "sampling_percentage",
        ),
        ("sampling_precision = 0", "sampling_precision"),
        ("sampling_precision = 15", "sampling_precision"),
        ("mode = \"random\"", "mode"),
        ("attribute_source = \"traceid\"", "attribute_source"),
    ] {
        assert!(
            decode_arguments(text).unwrap_err().contains(named),
            "{text}"
        );
    }
    assert!(decode_arguments("sampling_percentage = 150").is_ok());
}
