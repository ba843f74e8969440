use proptest::prelude::*;
use serde_json::{Value as Json, json};

use super::*;
use crate::{Signal, json as otlp_json, write};

fn tracer() -> Tracer {
    Tracer {
        language: "python".to_owned(),
        language_version: "3.13".to_owned(),
        version: "4.0".to_owned(),
        container: "c1".to_owned(),
    }
}

fn to_json(signal: Signal, request: &[u8]) -> Json {
    let text = otlp_json::from_protobuf(signal, request).unwrap();
    serde_json::from_str(&text).unwrap()
}

fn convert_spans(format: Traces, body: &[u8]) -> Json {
    let ids = TraceIds::new(0);
    let budget = Budget::default();
    let request = traces(format, body, &tracer(), &ids, &budget).unwrap();
    to_json(Signal::Traces, &request)
}

fn convert_series(format: Metrics, body: &[u8]) -> Json {
    let request = super::metrics(format, body, 5, &Budget::default()).unwrap();
    to_json(Signal::Metrics, &request)
}

/// Returns the attributes of an OTLP JSON object as a plain map.
fn attributes(owner: &Json) -> Json {
    let list = owner["attributes"].as_array().into_iter().flatten();
    let pairs = list.map(|pair| {
        let value = pair["value"].as_object().unwrap().values().next();
        let value = value.cloned().unwrap_or_default();
        (pair["key"].as_str().unwrap().to_owned(), value)
    });
    pairs.collect::<serde_json::Map<_, _>>().into()
}

fn encode_msgpack(value: &Json) -> Vec<u8> {
    let length = |length: usize| u32::try_from(length).unwrap().to_be_bytes();
    match value {
        Json::Null => vec![0xc0],
        Json::Bool(value) => vec![0xc2 + u8::from(*value)],
        Json::Number(number) => match number.as_u64() {
            Some(number) => [&[0xcf][..], &number.to_be_bytes()].concat(),
            None => [&[0xcb][..], &number.as_f64().unwrap().to_be_bytes()].concat(),
        },
        Json::String(text) => [&[0xdb][..], &length(text.len()), text.as_bytes()].concat(),
        Json::Array(list) => {
            let elements: Vec<u8> = list.iter().flat_map(encode_msgpack).collect();
            [&[0xdd][..], &length(list.len()), &elements].concat()
        }
        Json::Object(members) => {
            let members = members.iter().map(|(key, value)| {
                // String table keys are integers, which JSON cannot express.
                let key = key.parse::<u64>().map_or(json!(key), |key| json!(key));
                [encode_msgpack(&key), encode_msgpack(value)].concat()
            });
            let count = members.len();
            let members = members.collect::<Vec<_>>().concat();
            [&[0xdf][..], &length(count), &members].concat()
        }
    }
}

fn request() -> Json {
    json!([[
        {
            "service": "shop", "name": "web.request", "resource": "GET /cart", "type": "web",
            "trace_id": u64::MAX, "span_id": 2, "parent_id": 0, "start": 1_000, "duration": 500, "error": 1,
            "meta": {
                "_dd.p.tid": "0000000000000007", "http.method": "GET", "http.route": "/cart", "version": "1.2", "env": "prod",
                "http.request.headers.accept": "text/html", "custom": "a",
                "_dd.span_links": "[{\"trace_id\":\"0a\",\"span_id\":\"0b\",\"attributes\":{\"n\":1}}]",
            },
            "metrics": {"_sampling_priority_v1": 1.0, "process_id": 12.0},
        },
        {
            "service": "postgres", "name": "postgresql.query", "resource": "select ?", "type": "sql",
            "trace_id": u64::MAX, "span_id": 3, "parent_id": 2, "start": 1_100, "duration": 50, "error": 0,
            "meta": {
                "_dd.base_service": "shop", "span.kind": "client", "db.operation": "SELECT", "db.instance": "carts",
                "peer.hostname": "db1",
            },
            "metrics": {},
        },
    ]])
}

#[test]
fn span_follows_semantic_conventions() {
    let request = convert_spans(Traces::Lists, request().to_string().as_bytes());
    let resources = request["resourceSpans"].as_array().unwrap();
    assert_eq!(resources.len(), 1, "the query belongs to the shop");
    assert_eq!(
        attributes(&resources[0]["resource"]),
        json!({
            "telemetry.sdk.name": "Datadog", "telemetry.sdk.version": "Datadog-4.0", "telemetry.sdk.language": "python",
            "process.runtime.version": "3.13", "container.id": "c1", "service.version": "1.2", "service.name": "shop",
            "deployment.environment.name": "prod",
        })
    );

    let scope = &resources[0]["scopeSpans"][0];
    assert_eq!(scope["scope"], json!({"name": "Datadog", "version": "4.0"}));
    let [web, query] = &scope["spans"].as_array().unwrap()[..] else {
        panic!("{scope}");
    };
    for (field, expected) in [
        ("traceId", json!("0000000000000007ffffffffffffffff")),
        ("spanId", json!("0000000000000002")),
        ("parentSpanId", Json::Null),
        ("name", json!("GET /cart")),
        ("kind", json!(2)),
        ("startTimeUnixNano", json!("1000")),
        ("endTimeUnixNano", json!("1500")),
        ("status", json!({"code": 2})),
    ] {
        assert_eq!(web[field], expected, "{field}");
    }
    assert_eq!(
        attributes(web),
        json!({
            "dd.span.Resource": "GET /cart", "datadog.span.id": "2", "datadog.trace.id": u64::MAX.to_string(),
            "sampling.priority": "1.000000", "_dd.p.tid": "0000000000000007", "http.request.method": "GET",
            "http.route": "/cart", "service.version": "1.2", "http.request.header.accept": "text/html", "custom": "a",
            "deployment.environment.name": "prod", "_sampling_priority_v1": 1.0, "process.pid": 12.0,
        })
    );

    let link = &web["links"][0];
    assert_eq!(link["traceId"], format!("{:032x}", 10));
    assert_eq!(attributes(link), json!({"n": "1"}));

    // Only the first span carries the upper half of the trace ID.
    assert_eq!(query["traceId"], web["traceId"]);
    assert_eq!(
        (&query["name"], &query["kind"]),
        (&json!("SELECT carts"), &json!(3))
    );
    let found = attributes(query);
    assert_eq!(
        (&found["service.name"], &found["server.address"]),
        (&json!("postgres"), &json!("db1"))
    );
}

#[test]
fn all_span_formats_translate_equally() {
    let lists = request();
    let expected = convert_spans(Traces::Lists, lists.to_string().as_bytes());
    assert_eq!(
        convert_spans(Traces::Lists, &encode_msgpack(&lists)),
        expected
    );

    let mut texts = vec![json!("")];
    let mut index = |text: &Json| {
        texts.push(text.clone());
        texts.len() - 1
    };
    let mut short = Vec::new();
    for span in lists[0].as_array().unwrap() {
        let mut map = |name: &str, is_text: bool| {
            let pairs = span[name].as_object().unwrap().iter().map(|(key, value)| {
                let value = if is_text {
                    json!(index(value))
                } else {
                    value.clone()
                };
                (index(&json!(key)).to_string(), value)
            });
            Json::Object(pairs.collect())
        };
        let meta = map("meta", true);
        let metrics = map("metrics", false);
        let get = |name: &str| span[name].clone();
        short.push(json!([
            index(&get("service")),
            index(&get("name")),
            index(&get("resource")),
            get("trace_id"),
            get("span_id"),
            get("parent_id"),
            get("start"),
            get("duration"),
            get("error"),
            meta,
            metrics,
            index(&get("type")),
        ]));
    }
    let body = encode_msgpack(&json!([texts, [short]]));
    assert_eq!(convert_spans(Traces::Dictionary, &body), expected);
}

#[test]
fn payload_metadata_becomes_resource() {
    let span = json!({
        "service": "s", "name": "n", "trace_id": 1, "span_id": 2,
        "span_events": [{"time_unix_nano": 7, "name": "e", "attributes": {
            "text": {"type": 0, "string_value": "t"}, "list": {"type": 4, "array_value": {"values": [
                {"type": 2, "int_value": 3}]}}}}],
        "span_links": [{"trace_id": 1, "trace_id_high": 2, "span_id": 3, "flags": 1}],
    });
    let payload = json!({
        "hostname": "h", "env": "prod", "tags": {"team": "a"}, "chunks": [{"priority": 2, "spans": [span]}],
    });

    let request = convert_spans(Traces::Payload, &encode_msgpack(&payload));
    let resource = attributes(&request["resourceSpans"][0]["resource"]);
    assert_eq!(
        (&resource["host.name"], &resource["team"]),
        (&json!("h"), &json!("a"))
    );
    assert_eq!(resource["deployment.environment.name"], "prod");

    let span = &request["resourceSpans"][0]["scopeSpans"][0]["spans"][0];
    assert_eq!(attributes(span)["sampling.priority"], "2.000000");
    assert_eq!(
        span["links"][0]["traceId"],
        "00000000000000020000000000000001"
    );
    let event = &span["events"][0];
    assert_eq!(
        (&event["name"], &event["timeUnixNano"]),
        (&json!("e"), &json!("7"))
    );
    assert_eq!(
        attributes(event),
        json!({"text": "t", "list": {"values": [{"intValue": "3"}]}})
    );
}

/// Encodes a protobuf message.
fn encode_message(fields: &[(u32, TestField<'_>)]) -> Vec<u8> {
    let mut out = Vec::new();
    for (number, part) in fields {
        match part {
            TestField::Bytes(bytes) => write::bytes(&mut out, *number, bytes),
            TestField::Int(value) => write::varint(&mut out, *number, *value),
            TestField::Double(value) => write::fixed64(&mut out, *number, value.to_bits()),
        }
    }
    out
}

enum TestField<'a> {
    Bytes(&'a [u8]),
    Int(u64),
    Double(f64),
}

#[test]
fn agent_payload_is_translated() {
    use TestField::{Bytes, Double, Int};
    let meta = encode_message(&[(1, Bytes(b"_dd.p.tid")), (2, Bytes(b"5"))]);
    let number = encode_message(&[(1, Bytes(b"n")), (2, Double(1.5))]);
    let span = encode_message(&[
        (1, Bytes(b"s")),
        (2, Bytes(b"n")),
        (4, Int(1)),
        (5, Int(2)),
        (10, Bytes(&meta)),
        (11, Bytes(&number)),
    ]);
    let chunk = encode_message(&[
        (1, Int(i64::from(i8::MIN).cast_unsigned())),
        (3, Bytes(&span)),
    ]);
    let payload = encode_message(&[(6, Bytes(&chunk)), (9, Bytes(b"own"))]);
    let body = encode_message(&[
        (1, Bytes(b"agent")),
        (2, Bytes(b"prod")),
        (5, Bytes(&payload)),
    ]);

    let request = convert_spans(Traces::Agent, &body);
    let resource = attributes(&request["resourceSpans"][0]["resource"]);
    assert_eq!(resource["host.name"], "own");
    assert_eq!(resource["deployment.environment.name"], "prod");
    let span = &request["resourceSpans"][0]["scopeSpans"][0]["spans"][0];
    assert_eq!(span["traceId"], "00000000000000050000000000000001");
    assert_eq!(attributes(span)["n"], 1.5);
    assert_eq!(attributes(span)["sampling.priority"], Json::Null);
}

/// A string table whose first entry is empty.
struct StringTable(Vec<String>);

impl StringTable {
    fn index(&mut self, text: &str) -> u64 {
        let found = self.0.iter().position(|known| known == text);
        let index = found.unwrap_or_else(|| {
            self.0.push(text.to_owned());
            self.0.len() - 1
        });
        index as u64
    }

    /// Encodes a string or number attribute.
    fn attribute(&mut self, name: &str, value: &Json) -> Vec<u8> {
        use TestField::{Bytes, Double, Int};
        let value = match value {
            Json::String(text) => encode_message(&[(1, Int(self.index(text)))]),
            value => encode_message(&[(3, Double(value.as_f64().unwrap()))]),
        };
        encode_message(&[(1, Int(self.index(name))), (2, Bytes(&value))])
    }
}

#[test]
fn indexed_payload_is_translated() {
    use TestField::{Bytes, Int};
    let mut texts = StringTable(vec![String::new()]);
    let id = (5_u128 << 64 | 1).to_be_bytes();
    let attributes_of_span = [("http.method", json!("GET")), ("n", json!(1.5))];
    let attributes_of_span = attributes_of_span.map(|(name, value)| texts.attribute(name, &value));
    let list = {
        let element = encode_message(&[(4, Int((-3_i64).cast_unsigned()))]);
        encode_message(&[(6, Bytes(&encode_message(&[(1, Bytes(&element))])))])
    };
    let list = encode_message(&[(1, Int(texts.index("list"))), (2, Bytes(&list))]);
    let event = encode_message(&[(2, Int(texts.index("e"))), (3, Bytes(&list))]);
    let link = encode_message(&[(1, Bytes(&id)), (5, Int(1))]);
    let span = [
        encode_message(&[
            (1, Int(texts.index("shop"))),
            (2, Int(texts.index("web.request"))),
            (5, Int(4)),
            (7, Int(500)),
            (8, Int(1)),
            (9, Bytes(&attributes_of_span[0])),
            (9, Bytes(&attributes_of_span[1])),
            (11, Bytes(&link)),
            (12, Bytes(&event)),
            (13, Int(texts.index("dev"))),
            (16, Int(2)),
        ]),
        write_fixed(4, 2),
        write_fixed(6, 1_000),
    ]
    .concat();
    let chunk = encode_message(&[(1, Int(2)), (4, Bytes(&span)), (6, Bytes(&id))]);
    let fields = encode_message(&[(8, Int(texts.index("h"))), (11, Bytes(&chunk))]);
    let texts: Vec<u8> = texts
        .0
        .iter()
        .flat_map(|text| encode_message(&[(1, Bytes(text.as_bytes()))]))
        .collect();
    let payload = [texts, fields.clone()].concat();
    let body = encode_message(&[(2, Bytes(b"prod")), (11, Bytes(&payload))]);

    let request = convert_spans(Traces::Agent, &body);
    let resource = attributes(&request["resourceSpans"][0]["resource"]);
    assert_eq!(
        (&resource["host.name"], &resource["service.name"]),
        (&json!("h"), &json!("shop"))
    );
    assert_eq!(resource["deployment.environment.name"], "prod");
    let span = &request["resourceSpans"][0]["scopeSpans"][0]["spans"][0];
    for (field, expected) in [
        ("traceId", json!("00000000000000050000000000000001")),
        ("spanId", json!("0000000000000002")),
        ("parentSpanId", json!("0000000000000004")),
        ("name", json!("GET")),
        ("kind", json!(2)),
        ("endTimeUnixNano", json!("1500")),
        ("status", json!({"code": 2})),
    ] {
        assert_eq!(span[field], expected, "{field}");
    }
    let found = attributes(span);
    assert_eq!(
        (&found["n"], &found["deployment.environment.name"]),
        (&json!(1.5), &json!("dev"))
    );
    assert_eq!(found["sampling.priority"], "2.000000");
    assert_eq!(span["links"][0]["traceId"], span["traceId"]);
    assert_eq!(
        attributes(&span["events"][0]),
        json!({"list": {"values": [{"intValue": "-3"}]}})
    );

    let without_texts = encode_message(&[(11, Bytes(&fields))]);
    let ids = TraceIds::new(0);
    let budget = Budget::default();
    traces(Traces::Agent, &without_texts, &tracer(), &ids, &budget).unwrap_err();
}

fn write_fixed(number: u32, value: u64) -> Vec<u8> {
    let mut out = Vec::new();
    write::fixed64(&mut out, number, value);
    out
}

#[test]
fn upper_trace_id_is_cached_across_requests() {
    let ids = TraceIds::new(2);
    assert_eq!(ids.high(1, None), 0);
    assert_eq!(ids.high(1, Some(7)), 7);
    assert_eq!((ids.high(1, None), ids.high(2, None)), (7, 0));
    for other in 10..12 {
        ids.high(other, Some(1));
    }
    assert_eq!(ids.high(1, None), 7, "recently used entry was evicted");
    for other in 20..30 {
        ids.high(other, Some(1));
    }
    assert_eq!(ids.high(1, None), 0);
    let none = TraceIds::new(0);
    none.high(1, Some(7));
    assert_eq!(none.high(1, None), 0);
}

#[test]
fn series_are_grouped_by_host() {
    let body = json!({"series": [
        {"metric": "hits", "type": "count", "host": "h", "interval": 10, "points": [[100, 3], [110, 4.5]],
            "tags": ["env:prod", "shard:1", "canary"]},
        {"metric": "load", "points": [[100, 0.5], [7]], "host": "h", "tags": ["env:prod"]},
        {"metric": "speed", "type": "rate", "interval": 10, "points": [[100, 2]]},
        {"metric": "empty", "type": "gauge", "points": []},
    ]});

    let request = convert_series(Metrics::Series1, body.to_string().as_bytes());
    let resources = request["resourceMetrics"].as_array().unwrap();
    assert_eq!(resources.len(), 2);
    assert_eq!(
        attributes(&resources[0]["resource"]),
        json!({"host.name": "h", "deployment.environment.name": "prod"})
    );

    let metrics = resources[0]["scopeMetrics"][0]["metrics"]
        .as_array()
        .unwrap();
    let hits = &metrics[0]["sum"];
    let load = &metrics[1]["gauge"]["dataPoints"];
    assert_eq!(hits["aggregationTemporality"], 1);
    let point = &hits["dataPoints"][0];
    assert_eq!(
        attributes(point),
        json!({"shard": "1", "unnamed_canary": "canary"})
    );
    assert_eq!(
        (
            &point["startTimeUnixNano"],
            &point["timeUnixNano"],
            &point["asDouble"]
        ),
        (&json!("90000000000"), &json!("100000000000"), &json!(3.0))
    );
    assert_eq!(load.as_array().unwrap().len(), 1);
    let speed = &resources[1]["scopeMetrics"][0]["metrics"][0]["sum"]["dataPoints"][0];
    assert_eq!(speed["asDouble"], 20.0);
}

#[test]
fn v2_series_in_json_and_protobuf() {
    use TestField::{Bytes, Double, Int};
    let body = json!({"series": [{
        "metric": "m", "type": 2, "interval": 10, "points": [{"timestamp": 100, "value": 1.5}], "tags": ["a:b"],
        "resources": [{"type": "host", "name": "h"}, {"type": "device", "name": "eth0"}], "source_type_name": "net",
    }]});
    let request = convert_series(Metrics::Series2Json, body.to_string().as_bytes());
    assert_eq!(
        attributes(&request["resourceMetrics"][0]["resource"]),
        json!({"host.name": "h", "device": "eth0", "source": "net"})
    );
    let host = encode_message(&[(1, Bytes(b"host")), (2, Bytes(b"h"))]);
    let device = encode_message(&[(1, Bytes(b"device")), (2, Bytes(b"eth0"))]);
    let point = encode_message(&[(1, Double(1.5)), (2, Int(100))]);
    let one = encode_message(&[
        (1, Bytes(&host)),
        (1, Bytes(&device)),
        (2, Bytes(b"m")),
        (3, Bytes(b"a:b")),
        (4, Bytes(&point)),
        (5, Int(2)),
        (7, Bytes(b"net")),
        (8, Int(10)),
    ]);
    let proto = convert_series(Metrics::Series2Proto, &encode_message(&[(1, Bytes(&one))]));
    assert_eq!(proto, request);
}

#[test]
fn v3_columnar_series() {
    use TestField::Bytes;
    let dictionary = |texts: &[&str]| {
        let texts = texts.iter().map(|text| {
            let length = u8::try_from(text.len()).unwrap();
            [&[length][..], text.as_bytes()].concat()
        });
        texts.collect::<Vec<_>>().concat()
    };
    let plain = |numbers: &[u64]| pack_varints(&mut numbers.iter().copied());
    let signed = |numbers: &[i64]| pack_varints(&mut numbers.iter().copied().map(zigzag));
    let float = 0.5_f32.to_le_bytes();
    let double = 1.1_f64.to_le_bytes();
    let columns = [
        (1, dictionary(&["hits", "load"])),
        (2, dictionary(&["env:prod", "shard:1", "shard:2"])),
        // The second set includes the first.
        (3, signed(&[2, 1, 1, 2, -1, 4])),
        (4, dictionary(&["host", "h", "device", "eth0"])),
        (5, plain(&[2])),
        (6, signed(&[1, 2])),
        (7, signed(&[2, 2])),
        (8, dictionary(&["net"])),
        (10, plain(&[0x11, 0x33, 0x23, 0x03])),
        (11, signed(&[1, 1, 0, 0])),
        (12, signed(&[1, 1, -2, 0])),
        (13, signed(&[1, 0, -1, 0])),
        (14, plain(&[10, 0, 0, 0])),
        (15, plain(&[2, 1, 1, 1])),
        (16, signed(&[100, 10, -10, 0, 1])),
        (17, signed(&[3, -4])),
        (18, float.to_vec()),
        (19, double.to_vec()),
        (23, signed(&[0, 1, -1, 0])),
    ];
    let data = |columns: &[(u32, Vec<u8>)]| {
        let columns = columns.iter().map(|(at, column)| (*at, Bytes(column)));
        encode_message(&columns.collect::<Vec<_>>())
    };
    let common = encode_message(&[(1, Bytes(b"team:a"))]);
    let body = encode_message(&[(2, Bytes(&common)), (3, Bytes(&data(&columns)))]);

    let host = json!([{"type": "host", "name": "h"}, {"type": "device", "name": "eth0"}]);
    let point = |time: u64, value: f64| json!({"timestamp": time, "value": value});
    let same = json!({"series": [
        {"metric": "hits", "type": 1, "interval": 10, "points": [point(100, 3.0), point(110, -4.0)],
            "tags": ["env:prod", "shard:1", "team:a"], "resources": host},
        {"metric": "load", "type": 3, "points": [point(100, 1.1)], "source_type_name": "net",
            "tags": ["env:prod", "shard:1", "shard:2", "team:a"], "resources": host},
        {"metric": "load", "type": 3, "points": [point(100, 0.5)], "tags": ["team:a"]},
        {"metric": "load", "type": 3, "points": [point(101, 0.0)], "tags": ["team:a"]},
    ]});
    assert_eq!(
        convert_series(Metrics::Series3, &body),
        convert_series(Metrics::Series2Json, same.to_string().as_bytes())
    );

    for missing in [1, 3, 7, 11, 14, 16, 17, 18, 19] {
        let rest = columns.iter().filter(|(at, _)| *at != missing).cloned();
        let body = encode_message(&[(3, Bytes(&data(&rest.collect::<Vec<_>>())))]);
        let read = super::metrics(Metrics::Series3, &body, 0, &Budget::default());
        assert!(read.is_err(), "without column {missing}");
    }
}

#[test]
fn service_checks_become_gauges() {
    let check = json!({"check": "app.ok", "host_name": "h", "status": 2, "tags": ["a:b"]});
    let one = convert_series(Metrics::Checks, check.to_string().as_bytes());
    let list = convert_series(Metrics::Checks, json!([check]).to_string().as_bytes());
    assert_eq!(one, list);
    let metric = &one["resourceMetrics"][0]["scopeMetrics"][0]["metrics"][0];
    let point = &metric["gauge"]["dataPoints"][0];
    assert_eq!(
        (&metric["name"], &point["asInt"]),
        (&json!("service_check"), &json!("2"))
    );
    assert_eq!(
        (attributes(point), &point["timeUnixNano"]),
        (json!({"a": "b", "check": "app.ok"}), &json!("5"))
    );
}

fn pack_varints(numbers: &mut dyn Iterator<Item = u64>) -> Vec<u8> {
    let mut out = Vec::new();
    numbers.for_each(|number| write::number(&mut out, number));
    out
}

fn zigzag(number: i64) -> u64 {
    (number << 1 ^ number >> 63).cast_unsigned()
}

fn encode_sketch(buckets: &[(i64, u64)]) -> Vec<u8> {
    use TestField::{Bytes, Double, Int};
    let indexes = pack_varints(&mut buckets.iter().map(|(index, _)| zigzag(*index)));
    let counts = pack_varints(&mut buckets.iter().map(|(_, count)| *count));
    let all = buckets.iter().map(|(_, count)| count).sum();
    let sketch = encode_message(&[
        (1, Int(100)),
        (2, Int(all)),
        (3, Double(-1.0)),
        (6, Double(2.5)),
        (7, Bytes(&indexes)),
        (8, Bytes(&counts)),
    ]);
    let one = encode_message(&[(1, Bytes(b"m")), (2, Bytes(b"h")), (7, Bytes(&sketch))]);
    encode_message(&[(1, Bytes(&one))])
}

#[test]
fn sketch_counts_are_distributed_over_buckets() {
    for (buckets, positive, negative) in [
        (&[(1338, 100)][..], json!([0, ["100"]]), Json::Null),
        (&[(1339, 100)], json!([0, ["39", "61"]]), Json::Null),
        (&[(1340, 100)], json!([1, ["80", "20"]]), Json::Null),
        (
            &[(1339, 100), (1340, 100)],
            json!([0, ["39", "141", "20"]]),
            Json::Null,
        ),
        (
            &[(-1339, 100), (0, 5)],
            Json::Null,
            json!([0, ["39", "61"]]),
        ),
    ] {
        let request = convert_series(Metrics::Sketches, &encode_sketch(buckets));
        let metric = &request["resourceMetrics"][0]["scopeMetrics"][0]["metrics"][0];
        let point = &metric["exponentialHistogram"]["dataPoints"][0];
        let side = |name: &str| match &point[name] {
            Json::Null => Json::Null,
            side => json!([
                side["offset"].as_i64().unwrap_or_default(),
                side["bucketCounts"]
            ]),
        };
        assert_eq!(
            (side("positive"), side("negative")),
            (positive, negative),
            "{buckets:?}"
        );
        assert_eq!((&point["scale"], &point["min"]), (&json!(5), &json!(-1.0)));
    }

    let nothing = convert_series(Metrics::Sketches, &encode_sketch(&[(50_000, 1)]));
    assert_eq!(nothing["resourceMetrics"], Json::Null);
}

#[test]
fn json_message_fields_are_merged() {
    let options = LogOptions {
        decode_json_message: true,
        observed_time: || 5,
        date: |text| (text == "then").then_some(9),
    };
    let message = json!({"message": "inner", "level": "warn", "@timestamp": "then", "dd.trace_id": "10", "n": 1});
    let body = json!([
        {"message": message.to_string(), "status": "info", "hostname": "h", "service": "s", "ddsource": "python",
            "ddtags": "env:prod,team:a", "timestamp": 3, "_dd.p.tid": "2"},
        {"message": "{no json", "status": "error", "dd": {"span_id": "4", "env": "dev"}, "extra": {"a": [true]}},
        {},
    ]);
    let read = |options| {
        let request = super::logs(body.to_string().as_bytes(), options, &Budget::default());
        to_json(Signal::Logs, &request.unwrap())
    };

    let request = read(options);
    let logs = request["resourceLogs"].as_array().unwrap();
    assert_eq!(
        attributes(&logs[0]["resource"]),
        json!({"host.name": "h", "deployment.environment.name": "prod", "service.name": "s"})
    );

    let record = |at: usize| &logs[at]["scopeLogs"][0]["logRecords"][0];
    let first = record(0);
    assert_eq!(first["body"], json!({"stringValue": "inner"}));
    assert_eq!(
        (&first["severityNumber"], &first["severityText"]),
        (&json!(13), &json!("warn"))
    );
    assert_eq!(
        (&first["timeUnixNano"], &first["observedTimeUnixNano"]),
        (&json!("9"), &json!("5"))
    );
    assert_eq!(first["traceId"], "0000000000000002000000000000000a");
    assert_eq!(
        attributes(first),
        json!({"datadog.ddsource": "python", "team": "a", "n": "1"})
    );

    let second = record(1);
    assert_eq!(
        (&second["body"]["stringValue"], &second["spanId"]),
        (&json!("{no json"), &json!("0000000000000004"))
    );
    assert_eq!(attributes(second).as_object().unwrap().len(), 1);
    assert_eq!(logs.len(), 2, "empty records must be skipped");

    let raw = read(LogOptions {
        decode_json_message: false,
        ..options
    });
    let first = &raw["resourceLogs"][0]["scopeLogs"][0]["logRecords"][0];
    assert_eq!(first["body"]["stringValue"], message.to_string());
    assert_eq!(first["timeUnixNano"], "3000000");
}

#[test]
fn amplification_is_limited() {
    let refused = |result: Result<Vec<u8>, FormatError>| {
        let error = result.unwrap_err();
        assert!(error.is_memory_limit() || error.to_string().contains("elements"));
    };
    // A long string referenced by every span.
    let span = json!([0, 0, 0, 1, 2, 0, 0, 0, 0, {}, {}, 0]);
    let body = encode_msgpack(&json!([["x".repeat(1 << 20)], [vec![span; 1000]]]));
    refused(traces(
        Traces::Dictionary,
        &body,
        &tracer(),
        &TraceIds::new(0),
        &Budget::default(),
    ));

    // Long tags repeated on every point.
    let body = json!({"series": [{"metric": "m", "tags": ["x".repeat(1 << 20)], "points": vec![[1, 1]; 1000]}]});
    refused(super::metrics(
        Metrics::Series1,
        body.to_string().as_bytes(),
        0,
        &Budget::default(),
    ));

    // Buckets far apart.
    let far = encode_sketch(&[(1, 1), (32_000, 1)]);
    refused(super::metrics(
        Metrics::Sketches,
        &far.repeat(1000),
        0,
        &Budget::default(),
    ));
}

proptest! {
    #[test]
    fn arbitrary_body_does_not_panic(body: Vec<u8>) {
        let tracer = tracer();
        let ids = TraceIds::new(1);
        let budget = Budget::default();
        for format in [Traces::Lists, Traces::Dictionary, Traces::Payload, Traces::Agent] {
            let _ = traces(format, &body, &tracer, &ids, &budget);
        }
        for format in [Metrics::Series2Proto, Metrics::Series3, Metrics::Sketches] {
            let _ = super::metrics(format, &body, 0, &budget);
        }
    }
}

#[test]
fn invalid_points_are_counted() {
    let body = br#"{"series": [{"metric": "a", "points": [[1, null], [2, 1], [3]]}]}"#;
    let found = translate_metrics(Metrics::Series1, body, 0, &Budget::default()).unwrap();
    assert_eq!(crate::count_items(crate::Signal::Metrics, &found.body), 1);
    assert_eq!(found.dropped, 2);
}
