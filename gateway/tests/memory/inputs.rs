//! Builds inputs of two kinds: many tiny elements, and a long value that all elements share.

use std::io::Write;

use flate2::{Compression, write::GzEncoder};
use protos::write;

use crate::transport::Transport::{self, Http};

pub(crate) const JSON: &str = "application/json";
pub(crate) const PROTOBUF: &str = "application/x-protobuf";
pub(crate) const TEXT: &str = "text/plain";

pub(crate) const LOGS: Transport = Http("/v1/logs", PROTOBUF);
pub(crate) const METRICS: Transport = Http("/v1/metrics", PROTOBUF);
pub(crate) const TRACES: Transport = Http("/v1/traces", PROTOBUF);
pub(crate) const LOKI_PUSH: Transport = Http("/loki/api/v1/push", JSON);
pub(crate) const LOKI_RAW: Transport = Http("/loki/api/v1/raw", TEXT);
pub(crate) const REMOTE_WRITE: Transport = Http("/api/v1/metrics/write", PROTOBUF);

/// The number of tiny elements that about fill a request.
pub(crate) const TINY: usize = 4_000_000;

/// The number of copies of a long value that take a gigabyte.
pub(crate) const COPIES: usize = 16_384;

pub(crate) fn long() -> String {
    "v".repeat(60_000)
}

/// Replaces `LONG` in `template` with the long value, and `...` with a list of `count` elements.
pub(crate) fn json(template: &str, element: &str, count: usize) -> Vec<u8> {
    let list = format!("{element},").repeat(count - 1) + element;
    template
        .replace("LONG", &long())
        .replace("...", &list)
        .into()
}

/// A length-delimited protobuf field.
pub(crate) fn field(number: u32, content: impl AsRef<[u8]>) -> Vec<u8> {
    let mut out = Vec::new();
    write::bytes(&mut out, number, content.as_ref());
    out
}

/// A protobuf field that holds a name and a value.
pub(crate) fn pair(number: u32, name: &str, value: impl AsRef<[u8]>) -> Vec<u8> {
    field(number, [field(1, name), field(2, value)].concat())
}

/// An OTLP request of one service.
pub(crate) fn otlp(service: &str, items: Vec<u8>) -> Vec<u8> {
    let resource = field(1, pair(1, "service.name", field(1, service)));
    field(1, [resource, field(2, items)].concat())
}

pub(crate) fn empty_records(count: usize) -> Vec<u8> {
    otlp("shop", field(2, "").repeat(count))
}

pub(crate) fn empty_attributes(count: usize) -> Vec<u8> {
    otlp("shop", field(2, field(6, "").repeat(count)))
}

/// Log records with distinct values of `id`, under a long service name.
pub(crate) fn records(count: usize) -> Vec<u8> {
    let record = |id: usize| field(2, pair(6, "id", field(1, id.to_string())));
    otlp(&long(), (0..count).flat_map(record).collect())
}

/// Spans with distinct names and traces, under a long service name.
pub(crate) fn spans(count: usize) -> Vec<u8> {
    let span = |id: usize| {
        let trace = field(1, (id as u128).to_be_bytes());
        field(
            2,
            [trace, field(2, [1; 8]), field(5, id.to_string())].concat(),
        )
    };
    otlp(&long(), (1..=count).flat_map(span).collect())
}

/// Points of a monotonic sum with distinct values of `id`, under a long service name.
pub(crate) fn points(is_delta: bool, count: usize) -> Vec<u8> {
    let point = |id: usize| {
        let mut point = pair(7, "id", field(1, id.to_string()));
        write::fixed64(&mut point, 3, 1_700_000_000_000_000_000 + count as u64);
        write::fixed64(&mut point, 6, 1);
        field(1, point)
    };
    let mut sum: Vec<u8> = (0..count).flat_map(point).collect();
    write::varint(&mut sum, 2, if is_delta { 1 } else { 2 });
    write::varint(&mut sum, 3, 1);
    otlp(
        &long(),
        field(2, [field(1, "requests"), field(7, sum)].concat()),
    )
}

/// A remote write series with a long label.
pub(crate) fn samples(count: usize) -> Vec<u8> {
    let mut series = [pair(1, "__name__", "up"), pair(1, "path", long())].concat();
    for time in 1..=count {
        let mut sample = Vec::new();
        write::varint(&mut sample, 2, time as u64);
        write::bytes(&mut series, 2, &sample);
    }
    snappy(&field(1, series))
}

/// A Loki stream with a long label and distinct lines.
pub(crate) fn stream(count: usize) -> Vec<u8> {
    let entries: Vec<_> = (0..count).map(|id| format!(r#"["1","id={id}"]"#)).collect();
    json(
        r#"{"streams":[{"stream":{"path":"LONG"},"values":[...]}]}"#,
        &entries.join(","),
        1,
    )
}

pub(crate) fn short_lines(count: usize) -> Vec<u8> {
    b"1\n".repeat(count)
}

/// The head of a MessagePack or Thrift value: its type, and a 32-bit length.
pub(crate) fn sized(kind: &[u8], length: usize) -> Vec<u8> {
    [kind, &u32::try_from(length).unwrap().to_be_bytes()].concat()
}

pub(crate) fn gzip(plain: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::new(2));
    encoder.write_all(plain).unwrap();
    encoder.finish().unwrap()
}

pub(crate) fn snappy(plain: &[u8]) -> Vec<u8> {
    snap::raw::Encoder::new().compress_vec(plain).unwrap()
}
