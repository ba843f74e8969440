//! Benchmarks six statements that set, rename and delete two attributes each, and a filter that
//! drops half of the records by severity and an attribute.
//!
//! The request holds 512 log records of about 300 bytes, with typical SDK attributes.

use std::hint::black_box;

use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use ottl::{
    ClientInfo, ConditionFilter, ConditionSequence, ContextLevel, ErrorMode, StatementSequence,
};
use protos::Signal;
use protos::otlp::common::v1::any_value::Value;
use protos::otlp::common::v1::{AnyValue, KeyValue};
use protos::otlp::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};
use protos::otlp::{ExportLogsServiceRequest, Message};
use regex::Regex;

/// The allocator that Corten uses.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Log records per request.
const RECORDS: u64 = 512;

fn compile(pattern: &str) -> Result<Regex, ottl::RegexError> {
    Regex::new(pattern).map_err(ottl::RegexError::new)
}

fn value(text: &str) -> Option<AnyValue> {
    let value = Some(Value::StringValue(text.to_owned()));
    Some(AnyValue { value })
}

fn body() -> Vec<u8> {
    let attribute = |(key, text): (&str, &str)| KeyValue {
        key: key.to_owned(),
        value: value(text),
        ..KeyValue::default()
    };

    let record = |number: u64| LogRecord {
        time_unix_nano: 1_767_225_600_000_000_000 + number,
        observed_time_unix_nano: 1_767_225_600_000_000_000 + number,
        severity_number: 9,
        severity_text: "INFO".to_owned(),
        body: value("order placed: 3 items, 59.90 EUR, paid by card"),
        attributes: [
            ("http.request.method", "POST"),
            ("http.route", "/api/v1/orders"),
            ("user_agent", "curl/8.5.0"),
            ("pod", "checkout-6d5f7c9b8d-x2x7q"),
            (
                "env",
                if number.is_multiple_of(2) {
                    "prod"
                } else {
                    "test"
                },
            ),
            ("request_id", "5b8efff798038103"),
        ]
        .into_iter()
        .map(attribute)
        .collect(),
        trace_id: vec![7; 16],
        span_id: vec![7; 8],
        ..LogRecord::default()
    };

    let scope = ScopeLogs {
        log_records: (0..RECORDS).map(record).collect(),
        ..ScopeLogs::default()
    };
    let resource = ResourceLogs {
        scope_logs: vec![scope],
        ..ResourceLogs::default()
    };
    ExportLogsServiceRequest {
        resource_logs: vec![resource],
    }
    .encode_to_vec()
}

fn statements(criterion: &mut Criterion) {
    let body = body();
    let client = ClientInfo::default();
    let mut group = criterion.benchmark_group("log records");
    group.throughput(Throughput::Elements(RECORDS));

    let texts = [
        r#"set(attributes["cluster"], "eu-1")"#,
        r#"set(attributes["team"], "shop")"#,
        r#"set(attributes["k8s.pod.name"], attributes["pod"])"#,
        r#"set(attributes["user_agent.original"], attributes["user_agent"])"#,
        r#"delete_key(attributes, "pod")"#,
        r#"delete_key(attributes, "user_agent")"#,
    ];
    let none: [&str; 0] = [];
    let level = Some(ContextLevel::Log);
    let mode = ErrorMode::Propagate;
    let statements = StatementSequence::new(Signal::Logs, level, &texts, &none, mode, compile)
        .expect("valid statements");
    group.bench_function("set, rename and delete two attributes", |bencher| {
        bencher.iter(|| statements.apply(black_box(&body), &client, &mut |_, _| {}));
    });

    let text = r#"severity_number < SEVERITY_NUMBER_WARN and attributes["env"] == "test""#;
    let conditions = ConditionSequence::new(Signal::Logs, ContextLevel::Log, &[text], compile)
        .expect("valid condition");
    let filter = ConditionFilter::new(Signal::Logs, mode, vec![conditions]);
    group.bench_function("drop half by severity and an attribute", |bencher| {
        bencher.iter(|| filter.remove(black_box(&body), &client, &mut |_, _| {}));
    });
    group.finish();
}

criterion_group!(benches, statements);
criterion_main!(benches);
