use proptest::prelude::*;
use serde_json::{Value as Json, json};

use super::*;
use crate::{Budget, Signal, json as otlp_json, translate::FormatError, varint, write};

fn to_json(request: Result<Vec<u8>, FormatError>) -> Json {
    let text = otlp_json::from_protobuf(Signal::Traces, &request.unwrap()).unwrap();
    serde_json::from_str(&text).unwrap()
}

fn attributes(owner: &Json) -> Json {
    let list = owner["attributes"].as_array().into_iter().flatten();
    let pairs = list.map(|pair| {
        (
            pair["key"].as_str().unwrap().to_owned(),
            pair["value"].clone(),
        )
    });
    pairs.collect::<serde_json::Map<_, _>>().into()
}

fn encode_message(parts: &[(u32, Vec<u8>)]) -> Vec<u8> {
    let mut out = Vec::new();
    parts
        .iter()
        .for_each(|(number, bytes)| write::bytes(&mut out, *number, bytes));
    out
}

fn encode_number(field: u32, value: u64) -> Vec<u8> {
    let mut out = Vec::new();
    write::varint(&mut out, field, value);
    out
}

fn text_tag(key: &str, value: &str) -> Vec<u8> {
    encode_message(&[(1, key.into()), (3, value.into())])
}

/// Encodes a non-string tag.
fn encode_tag(key: &str, kind: u64, value: Vec<u8>) -> Vec<u8> {
    [
        encode_message(&[(1, key.into())]),
        encode_number(2, kind),
        value,
    ]
    .concat()
}

#[test]
fn grpc_batch_is_grouped_by_process() {
    let reference = |id: u8, kind| {
        [
            encode_message(&[(1, vec![1; 16]), (2, vec![id; 8])]),
            encode_number(3, kind),
        ]
        .concat()
    };
    let time = |seconds, nanos| [encode_number(1, seconds), encode_number(2, nanos)].concat();
    let log = encode_message(&[
        (1, time(1, 1)),
        (2, text_tag("event", "retry")),
        (2, encode_tag("n", 2, encode_number(5, 2))),
    ]);
    let own = encode_message(&[(1, "own".into())]);
    let span = encode_message(&[
        (1, vec![1; 16]),
        (2, vec![2; 8]),
        (3, "get".into()),
        (4, reference(3, 0)),
        (4, reference(4, 1)),
        (6, time(1, 0)),
        (7, time(0, 500)),
        (8, text_tag("span.kind", "client")),
        (8, encode_tag("error", 1, encode_number(4, 1))),
        (8, text_tag("otel.status_description", "bad")),
        (8, text_tag("otel.scope.name", "lib")),
        (8, text_tag("a", "1")),
        (8, text_tag("a", "2")),
        (9, log),
    ]);
    let span = [span, encode_number(5, 1)].concat();
    let other = encode_message(&[(1, vec![1; 16]), (2, vec![9; 8]), (10, own)]);
    let process = encode_message(&[
        (1, "shop".into()),
        (2, text_tag("hostname", "h")),
        (2, text_tag("jaeger.version", "Go-2")),
    ]);
    let batch = encode_message(&[(1, span), (1, Vec::new()), (1, other), (2, process)]);
    let request = to_json(from_proto(
        &encode_message(&[(1, batch)]),
        &Budget::default(),
    ));

    let resources = request["resourceSpans"].as_array().unwrap();
    assert_eq!(
        attributes(&resources[0]["resource"]),
        json!({
            "service.name": {"stringValue": "shop"},
            "host.name": {"stringValue": "h"},
            "opencensus.exporterversion": {"stringValue": "Jaeger-Go-2"},
        })
    );
    assert_eq!(
        attributes(&resources[1]["resource"]),
        json!({"service.name": {"stringValue": "own"}})
    );
    let scope = &resources[0]["scopeSpans"][0];
    assert_eq!(scope["scope"], json!({"name": "lib"}));
    assert_eq!(
        scope["spans"],
        json!([{
            "traceId": "01".repeat(16),
            "spanId": "02".repeat(8),
            "parentSpanId": "03".repeat(8),
            "name": "get",
            "kind": 3,
            "startTimeUnixNano": "1000000000",
            "endTimeUnixNano": "1000000500",
            "attributes": [{"key": "a", "value": {"stringValue": "2"}}],
            "events": [{
                "timeUnixNano": "1000000001",
                "name": "retry",
                "attributes": [{"key": "n", "value": {"intValue": "2"}}],
            }],
            "links": [{
                "traceId": "01".repeat(16),
                "spanId": "04".repeat(8),
                "attributes": [{"key": "opentracing.ref_type", "value": {"stringValue": "follows_from"}}],
            }],
            "status": {"code": 2, "message": "bad"},
            "flags": 1,
        }])
    );
}

#[test]
fn status_is_derived_from_tags() {
    let int = |code: i64| Value::IntValue(code);
    let text = |text: &str| Value::StringValue(text.to_owned());

    for (tags, kind, expected) in [
        (vec![], SpanKind::Client, None),
        (
            vec![("http.status_code", int(404))],
            SpanKind::Client,
            Some(ERROR),
        ),
        (vec![("http.status_code", int(404))], SpanKind::Server, None),
        (
            vec![("http.status_code", text("503"))],
            SpanKind::Server,
            Some(ERROR),
        ),
        (vec![("http.status_code", int(200))], SpanKind::Client, None),
        (
            vec![("http.response.status_code", int(500))],
            SpanKind::Server,
            Some(ERROR),
        ),
        (
            vec![
                ("otel.status_code", text("ok")),
                ("http.status_code", int(500)),
            ],
            SpanKind::Client,
            Some(OK),
        ),
        (
            vec![("error", Value::BoolValue(false))],
            SpanKind::Client,
            None,
        ),
        (
            vec![
                ("error", Value::BoolValue(true)),
                ("otel.status_code", text("OK")),
            ],
            SpanKind::Client,
            Some(ERROR),
        ),
    ] {
        let pairs = tags
            .iter()
            .map(|(key, value)| ((*key).to_owned(), value.clone()));
        let mut map = AttributeMap::new(pairs.collect());
        assert_eq!(
            take_status(&mut map, kind).map(|status| status.code),
            expected,
            "{tags:?}"
        );
        assert!(map.get("otel.status_code").is_none());
    }
}

/// A Thrift encoder.
struct ThriftWriter(Protocol);

impl ThriftWriter {
    /// Encodes struct field `number`, which follows field `before`.
    fn field(&self, before: u8, number: u8, kind: (u8, u8), value: Vec<u8>) -> Vec<u8> {
        match self.0 {
            Protocol::Binary => [vec![kind.0, 0, number], value].concat(),
            Protocol::Compact => [vec![(number - before) << 4 | kind.1], value].concat(),
        }
    }

    fn varint(value: u64) -> Vec<u8> {
        let mut out = Vec::new();
        varint::write(&mut out, value);
        out
    }

    fn integer(&self, value: i64, length: usize) -> Vec<u8> {
        match self.0 {
            Protocol::Binary => value.to_be_bytes()[8 - length..].to_vec(),
            Protocol::Compact => Self::varint((value << 1 ^ value >> 63).cast_unsigned()),
        }
    }

    fn long(&self, before: u8, number: u8, value: i64) -> Vec<u8> {
        self.field(before, number, (10, 6), self.integer(value, 8))
    }

    fn text(&self, before: u8, number: u8, text: &str) -> Vec<u8> {
        self.field(before, number, (11, 8), self.bytes(text))
    }

    fn bytes(&self, text: &str) -> Vec<u8> {
        let length = match self.0 {
            Protocol::Binary => self.integer(text.len().try_into().unwrap(), 4),
            Protocol::Compact => Self::varint(text.len() as u64),
        };
        [length, text.into()].concat()
    }

    fn list(&self, before: u8, number: u8, one: Vec<u8>) -> Vec<u8> {
        let head = match self.0 {
            Protocol::Binary => vec![12, 0, 0, 0, 1],
            Protocol::Compact => vec![1 << 4 | 12],
        };
        self.field(before, number, (15, 9), [head, one].concat())
    }

    fn flag(&self) -> Vec<u8> {
        let value = if self.0 == Protocol::Binary {
            vec![1]
        } else {
            Vec::new()
        };
        [
            self.text(0, 1, "error"),
            self.field(1, 2, (8, 5), self.integer(2, 4)),
            self.field(2, 5, (2, 1), value),
            vec![0],
        ]
        .concat()
    }

    fn batch(&self) -> Vec<u8> {
        let process = [self.text(0, 1, "shop"), vec![0]].concat();
        let span = [
            self.long(0, 1, 1),
            self.long(1, 2, -1),
            self.long(2, 3, 2),
            self.long(3, 4, 3),
            self.text(4, 5, "get"),
            self.field(5, 7, (8, 5), self.integer(1, 4)),
            self.long(7, 8, 5),
            self.long(8, 9, 4),
            self.list(9, 10, self.flag()),
            vec![0],
        ];
        let process = self.field(0, 1, (12, 12), process);
        [process, self.list(1, 2, span.concat()), vec![0]].concat()
    }

    fn call(&self, method: &str) -> Vec<u8> {
        let head = match self.0 {
            Protocol::Binary => vec![0x80, 1, 0, 4],
            Protocol::Compact => vec![0x82, 4 << 5 | 1, 1],
        };
        let mut call = [head, self.bytes(method)].concat();
        if self.0 == Protocol::Binary {
            call.extend([0, 0, 0, 1]);
        }
        [call, self.field(0, 1, (12, 12), self.batch()), vec![0]].concat()
    }
}

#[test]
fn both_thrift_protocols_are_read() {
    let budget = Budget::default();
    let expected = json!([{
        "traceId": format!("{:016x}{:016x}", u64::MAX, 1),
        "spanId": format!("{:016x}", 2),
        "parentSpanId": format!("{:016x}", 3),
        "name": "get",
        "startTimeUnixNano": "5000",
        "endTimeUnixNano": "9000",
        "status": {"code": 2},
        "flags": 1,
    }]);
    let bodies = [
        from_thrift(&ThriftWriter(Protocol::Binary).batch(), &budget),
        from_agent(
            Protocol::Binary,
            &ThriftWriter(Protocol::Binary).call("emitBatch"),
            &budget,
        ),
        from_agent(
            Protocol::Compact,
            &ThriftWriter(Protocol::Compact).call("emitBatch"),
            &budget,
        ),
    ];

    for body in bodies {
        let request = to_json(body);
        let resource = &request["resourceSpans"][0];
        assert_eq!(
            attributes(&resource["resource"]),
            json!({"service.name": {"stringValue": "shop"}})
        );
        assert_eq!(resource["scopeSpans"][0]["spans"], expected);
    }

    let zipkin = ThriftWriter(Protocol::Compact).call("emitZipkinBatch");
    let error = from_agent(Protocol::Compact, &zipkin, &budget).unwrap_err();
    assert_eq!(
        error.to_string(),
        "unknown agent method \"emitZipkinBatch\""
    );
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(500) })]

    #[test]
    fn arbitrary_bytes_yield_valid_request_or_error(cut in 0_usize..150, bytes in prop::collection::vec(any::<u8>(), 0..40)) {
        let budget = Budget::default();
        for protocol in [Protocol::Binary, Protocol::Compact] {
            let mut call = ThriftWriter(protocol).call("emitBatch");
            call.truncate(cut);
            call.extend(&bytes);
            let results = [
                from_agent(protocol, &call, &budget),
                from_thrift(&bytes, &budget),
                from_proto(&bytes, &budget),
            ];
            for request in results.into_iter().flatten() {
                crate::check(Signal::Traces, &request, &budget).unwrap();
            }
        }
    }
}
