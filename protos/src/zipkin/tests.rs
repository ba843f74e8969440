use proptest::prelude::*;
use serde_json::{Value as Json, json};

use super::*;
use crate::{Signal, json as otlp_json, write};

const OPTIONS: Options = Options {
    parse_string_tags: false,
    now: 7000,
};

fn translate(format: Format, body: &[u8], options: Options) -> Json {
    let request = to_otlp(format, body, options, &Budget::default()).unwrap();
    let text = otlp_json::from_protobuf(Signal::Traces, &request).unwrap();
    serde_json::from_str(&text).unwrap()
}

/// Returns the attributes of an OTLP JSON object as a map.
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

fn first_span(request: &Json) -> &Json {
    &request["resourceSpans"][0]["scopeSpans"][0]["spans"][0]
}

const V2: &str = r#"[{
    "traceId": "4d1e00c0db9010db86154a4ba6e91385", "parentId": "86154a4ba6e91385", "id": "4d1e00c0db9010db",
    "kind": "CLIENT", "name": "get", "timestamp": 1472470996199000, "duration": 207000,
    "localEndpoint": {"serviceName": "frontend", "ipv6": "7::80:807f"},
    "remoteEndpoint": {"serviceName": "backend", "ipv4": "192.168.99.101", "port": 9000},
    "annotations": [
        {"timestamp": 1472470996238000, "value": "foo"},
        {"timestamp": 1472470996238000, "value": "a|b|c"},
        {"timestamp": 1472470996238000, "value": "retry|{\"n\":2,\"why\":\"a|b\"}|1"}
    ],
    "tags": {
        "http.path": "/api", "error": "true", "size": "12", "host.name": "h", "otel.library.name": "lib",
        "otel.scope.name": "lib", "otel.scope.version": "1",
        "otlp.link.0": "4d1e00c0db9010db86154a4ba6e91385|4d1e00c0db9010db|s=1|{\"a\":1.5}|0"
    }
}]"#;

#[test]
fn v2_span_is_fully_translated() {
    let request = translate(Format::V2Json, V2.as_bytes(), OPTIONS);
    let resource = &request["resourceSpans"][0];
    assert_eq!(
        attributes(&resource["resource"]),
        json!({"host.name": {"stringValue": "h"}, "service.name": {"stringValue": "frontend"}})
    );
    assert_eq!(
        resource["scopeSpans"][0]["scope"],
        json!({"name": "lib", "version": "1"})
    );

    let span = first_span(&request);
    assert_eq!(
        attributes(span),
        json!({
            "http.path": {"stringValue": "/api"},
            "size": {"stringValue": "12"},
            "net.host.ip": {"stringValue": "7::80:807f"},
            "peer.service": {"stringValue": "backend"},
            "net.peer.ip": {"stringValue": "192.168.99.101"},
            "net.peer.port": {"intValue": "9000"},
        })
    );
    for (field, expected) in [
        ("traceId", json!("4d1e00c0db9010db86154a4ba6e91385")),
        ("spanId", json!("4d1e00c0db9010db")),
        ("parentSpanId", json!("86154a4ba6e91385")),
        ("kind", json!(3)),
        ("name", json!("get")),
        ("startTimeUnixNano", json!("1472470996199000000")),
        ("endTimeUnixNano", json!("1472470996406000000")),
        ("status", json!({"code": 2})),
    ] {
        assert_eq!(span[field], expected, "{field}");
    }

    let names = span["events"]
        .as_array()
        .unwrap()
        .iter()
        .map(|event| event["name"].as_str().unwrap());
    assert_eq!(names.collect::<Vec<_>>(), ["foo", "a|b|c", "retry"]);
    assert_eq!(
        attributes(&span["events"][2]),
        json!({"n": {"intValue": "2"}, "why": {"stringValue": "a|b"}})
    );
    assert_eq!(span["links"][0]["traceState"], "s=1");
    assert_eq!(
        attributes(&span["links"][0]),
        json!({"a": {"doubleValue": 1.5}})
    );
}

#[test]
fn any_error_tag_sets_error_status() {
    for (error, remaining) in [
        ("true", json!({})),
        ("no route", json!({"error": {"stringValue": "no route"}})),
        ("", json!({"error": {"stringValue": ""}})),
    ] {
        let body = json!([{"traceId": "1", "id": "2", "timestamp": 1, "tags": {"error": error}}]);
        let request = translate(Format::V2Json, body.to_string().as_bytes(), OPTIONS);
        assert_eq!(
            first_span(&request)["status"],
            json!({"code": 2}),
            "{error:?}"
        );
        assert_eq!(attributes(first_span(&request)), remaining, "{error:?}");
    }
}

#[test]
fn string_tags_are_parsed_when_enabled() {
    let typed = Options {
        parse_string_tags: true,
        ..OPTIONS
    };
    let body = r#"[{"traceId": "1", "id": "2", "tags":
        {"a": "-12", "b": "1.5", "c": "true", "d": "1.", "e": "", "f": "99999999999999999999"}}]"#;
    let request = translate(Format::V2Json, body.as_bytes(), typed);
    assert_eq!(
        attributes(first_span(&request)),
        json!({
            "a": {"intValue": "-12"},
            "b": {"doubleValue": 1.5},
            "c": {"boolValue": true},
            "d": {"stringValue": "1."},
            "e": {"stringValue": ""},
            "f": {"stringValue": "99999999999999999999"},
            "otel.zipkin.absentField.startTime": {"boolValue": true},
        })
    );
    assert_eq!(first_span(&request)["traceId"], format!("{:032x}", 1));
}

#[test]
fn spans_of_one_service_keep_their_hosts() {
    let one = |id: u32, host: &str| {
        format!(
            r#"{{"traceId": "1", "id": "{id}", "localEndpoint": {{"serviceName": "s"}},
                "tags": {{"host.name": "{host}"}}}}"#
        )
    };
    let body = format!("[{}, {}, {}]", one(1, "a"), one(2, "b"), one(3, "a"));
    let request = translate(Format::V2Json, body.as_bytes(), OPTIONS);
    let resources = request["resourceSpans"].as_array().unwrap();
    let shown = resources.iter().map(|resource| {
        let spans = resource["scopeSpans"][0]["spans"].as_array().unwrap().len();
        (
            attributes(&resource["resource"])["host.name"]["stringValue"].clone(),
            spans,
        )
    });
    assert_eq!(
        shown.collect::<Vec<_>>(),
        [(json!("a"), 2), (json!("b"), 1)]
    );
}

#[test]
fn protobuf_matches_json() {
    let mut end = Vec::new();
    write::bytes(&mut end, 1, b"frontend");
    write::bytes(&mut end, 2, &[10, 0, 0, 1]);
    write::varint(&mut end, 4, 80);
    let mut tag = Vec::new();
    write::bytes(&mut tag, 1, b"a");
    write::bytes(&mut tag, 2, b"b");
    let mut message = Vec::new();
    write::bytes(&mut message, 1, &[1; 8]);
    write::bytes(&mut message, 3, &[2; 8]);
    write::varint(&mut message, 4, 2);
    write::fixed64(&mut message, 6, 5);
    write::varint(&mut message, 7, 3);
    write::bytes(&mut message, 8, &end);
    write::bytes(&mut message, 11, &tag);
    let mut body = Vec::new();
    write::bytes(&mut body, 1, &message);
    let json = r#"[{"traceId": "0101010101010101", "id": "0202020202020202", "kind": "SERVER", "timestamp": 5,
        "duration": 3, "localEndpoint": {"serviceName": "frontend", "ipv4": "10.0.0.1", "port": 80},
        "tags": {"a": "b"}}]"#;
    assert_eq!(
        translate(Format::V2Proto, &body, OPTIONS),
        translate(Format::V2Json, json.as_bytes(), OPTIONS)
    );
}

#[test]
fn v1_span_is_derived_from_annotations() {
    let body = r#"[{
        "traceId": "0ed2e63cbe71f5a8", "id": "fe351a053fbcac1f", "name": "checkAvailability",
        "annotations": [
            {"timestamp": 5, "value": "sr", "endpoint": {"serviceName": "shop", "ipv4": "10.0.0.1", "port": 80}},
            {"timestamp": 6, "value": "half", "endpoint": {"serviceName": "shop"}},
            {"timestamp": 9, "value": "ss", "endpoint": {"serviceName": "shop"}}
        ],
        "binaryAnnotations": [
            {"key": "http.status_code", "value": "500", "endpoint": {"serviceName": "other"}},
            {"key": "sa", "value": true}, {"key": "lc", "value": "part"}
        ]
    }, {"traceId": "0ed2e63cbe71f5a8", "id": "1", "binaryAnnotations": [{"key": "lc", "value": "part"}]}]"#;

    let request = translate(Format::V1Json, body.as_bytes(), OPTIONS);
    let resources = request["resourceSpans"].as_array().unwrap();
    assert_eq!(
        attributes(&resources[0]["resource"]),
        json!({
            "service.name": {"stringValue": "shop"},
            "ipv4": {"stringValue": "10.0.0.1"},
            "port": {"stringValue": "80"},
        })
    );

    let first = first_span(&request);
    assert_eq!(
        attributes(first),
        json!({
            "http.status_code": {"stringValue": "500"},
            "sa": {"stringValue": "true"},
            "component": {"stringValue": "part"},
        })
    );
    assert_eq!(
        (&first["kind"], &first["status"]),
        (&json!(2), &json!({"code": 2}))
    );
    assert_eq!(first["endTimeUnixNano"], "9000");
    assert_eq!(
        first["events"],
        json!([{"timeUnixNano": "6000", "name": "half"}])
    );

    assert_eq!(
        attributes(&resources[1]["resource"]),
        json!({"service.name": {"stringValue": "part"}})
    );
    assert_eq!(
        resources[1]["scopeSpans"][0]["spans"][0]["startTimeUnixNano"],
        "7000"
    );
}

#[test]
fn thrift_is_read() {
    let text = |number: u8, text: &str| {
        let length = u32::try_from(text.len()).unwrap().to_be_bytes();
        [&[11, 0, number][..], &length, text.as_bytes()].concat()
    };
    let long = |number: u8, value: i64| [&[10, 0, number][..], &value.to_be_bytes()].concat();
    let host = [
        &[8, 0, 1, 10, 0, 0, 1, 6, 0, 2, 0xc3, 0x50][..],
        &text(3, "shop"),
        &[0],
    ]
    .concat();
    let annotation = [
        long(1, 5),
        text(2, "cs"),
        [&[12, 0, 3][..], &host].concat(),
        vec![0],
    ]
    .concat();
    let tag = [
        text(1, "n"),
        text(2, "\0\0\0\u{5}"),
        vec![8, 0, 3, 0, 0, 0, 3, 0],
    ]
    .concat();
    let list = |number, one: Vec<u8>| [&[15, 0, number, 12, 0, 0, 0, 1][..], &one].concat();
    let span_bytes = [
        long(1, 1),
        text(3, "get"),
        long(4, 2),
        list(6, annotation),
        list(8, tag),
        vec![2, 0, 9, 1],
        long(10, 5),
        long(11, 4),
        vec![0],
    ];
    let body = [&[12, 0, 0, 0, 1][..], &span_bytes.concat()].concat();

    let request = translate(Format::V1Thrift, &body, OPTIONS);
    assert_eq!(
        attributes(&request["resourceSpans"][0]["resource"])["port"],
        json!({"stringValue": "50000"})
    );
    let span = first_span(&request);
    assert_eq!(attributes(span), json!({"n": {"intValue": "5"}}));
    assert_eq!(
        (&span["kind"], &span["endTimeUnixNano"]),
        (&json!(3), &json!("9000"))
    );
}

#[test]
fn malformed_body_is_rejected_with_offset() {
    for (body, message) in [
        ("{}", "wrong type, expected an array at byte 0"),
        (
            r#"[{"traceId": "xyz"}]"#,
            "invalid hexadecimal id at byte 13",
        ),
        (
            r#"[{"traceId": "1""#,
            "invalid json, expected a comma or the end of the object at byte 16",
        ),
    ] {
        let error = to_otlp(Format::V2Json, body.as_bytes(), OPTIONS, &Budget::default());
        assert_eq!(error.unwrap_err().to_string(), message, "{body}");
    }
    let small = Budget {
        elements: 3,
        ..Budget::default()
    };
    let error = to_otlp(Format::V2Json, b"[{}, {}, {}, {}]", OPTIONS, &small);
    assert_eq!(error.unwrap_err().to_string(), "more than 3 elements");
}

#[test]
fn invalid_spans_are_skipped_and_counted() {
    let body = br#"[{"traceId": "1", "id": "2"}, {"traceId": "xyz", "tags": {}}, 5, {"traceId": "1", "id": "3"}]"#;
    for format in [Format::V1Json, Format::V2Json] {
        let translated = super::translate(format, body, OPTIONS, &Budget::default()).unwrap();
        assert_eq!(crate::count_items(Signal::Traces, &translated.body), 2);
        assert_eq!(translated.dropped, 2);
        let small = Budget {
            heap: 100,
            ..Budget::default()
        };
        assert!(
            super::translate(format, body, OPTIONS, &small)
                .unwrap_err()
                .is_memory_limit()
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(300) })]

    #[test]
    fn arbitrary_bytes_yield_valid_request_or_error(
        start in 0_usize..60, bytes in prop::collection::vec(any::<u8>(), 0..60),
    ) {
        let broken = [&V2.as_bytes()[..start * 12], &bytes].concat();
        for format in [Format::V1Json, Format::V1Thrift, Format::V2Json, Format::V2Proto] {
            for body in [&bytes, &broken] {
                if let Ok(request) = to_otlp(format, body, OPTIONS, &Budget::default()) {
                    crate::check(Signal::Traces, &request, &Budget::default()).unwrap();
                }
            }
        }
    }
}
