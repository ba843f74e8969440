//! Generates access logs, logfmt, JSON and stack traces: fixed text around variable fields.

use opentelemetry_proto::tonic::{
    collector::logs::v1::ExportLogsServiceRequest,
    common::v1::{AnyValue, any_value::Value},
    logs::v1::{LogRecord, ResourceLogs, ScopeLogs},
};
use rand::{Rng, rngs::StdRng};

use super::{PodShare, ip_address, pick, random_id};
use crate::generate::{build_scope, integer_attribute, string_attribute, text};

pub(super) fn build_request(
    pods: Vec<PodShare>,
    time: u64,
    rng: &mut StdRng,
) -> ExportLogsServiceRequest {
    let resources = pods.into_iter().map(|pod| ResourceLogs {
        resource: Some(pod.resource),
        scope_logs: vec![ScopeLogs {
            scope: Some(build_scope()),
            log_records: (0..pod.items as u64)
                .map(|index| build_record(time + index * 10_000, rng))
                .collect(),
            ..Default::default()
        }],
        ..Default::default()
    });
    ExportLogsServiceRequest {
        resource_logs: resources.collect(),
    }
}

fn build_record(time: u64, rng: &mut StdRng) -> LogRecord {
    let (severity_number, severity, body) = draw_message(rng);
    let time = time + rng.random_range(0..10_000_u64);
    let mut record = LogRecord {
        time_unix_nano: time,
        observed_time_unix_nano: time,
        severity_number,
        severity_text: severity.into(),
        body: Some(AnyValue {
            value: Some(Value::StringValue(body)),
        }),
        attributes: vec![
            string_attribute("log.iostream", "stdout"),
            string_attribute("thread.name", format!("worker-{}", rng.random_range(0..32))),
            integer_attribute("code.line.number", pick(rng, &[41, 87, 152, 310])),
        ],
        ..Default::default()
    };
    if rng.random_bool(0.5) {
        record.flags = 1;
        record.trace_id = random_id(rng, 16);
        record.span_id = random_id(rng, 8);
    }
    record
}

/// Returns a severity number, its name and a body.
fn draw_message(rng: &mut StdRng) -> (i32, &'static str, String) {
    let id = text::random_hex(rng, 12);
    let peer = ip_address(rng);
    let path = pick(rng, &text::ROUTES).replace("{id}", &id);
    let service = pick(rng, &text::SERVICES);
    let number: u32 = rng.random_range(1..20_000);

    match rng.random_range(0..50) {
        0 => {
            let frames = text::SERVICES
                .map(|name| format!("\n\tat com.example.{name}.Client.call(Client.java:87)"));
            (
                17,
                "ERROR",
                format!("java.net.ConnectException: {peer}{}", frames.concat()),
            )
        }
        1..5 => (
            13,
            "WARN",
            format!("{service}: {}", text::random_sentence(rng, 160)),
        ),
        5..20 => (
            9,
            "INFO",
            format!(
                "{peer} - - \"GET {path} HTTP/1.1\" 200 {number} \"https://shop.example.com/\" \
             \"Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko/20100101 Firefox/128.0\""
            ),
        ),
        20..40 => (
            9,
            "INFO",
            format!(
                "caller=client.go:152 msg=\"upstream request completed\" upstream={service} \
             path={path} peer={peer}:8080 status=200 duration_us={number} request_id={id}"
            ),
        ),
        _ => {
            let event = serde_json::json!({
                "message": "cache entry refreshed",
                "logger": format!("com.example.{service}.Cache"),
                "key": id,
                "size_bytes": number,
            });
            (5, "DEBUG", event.to_string())
        }
    }
}
