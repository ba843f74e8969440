//! Tests operators against the results that the Collector's tests expect.

#![cfg(test)]

use serde_json::json;
use stanza::{LogEntry, OperatorPipeline, PipelineState, Severity, Value};

const OBSERVED: i64 = 1_700_000_000_000_000_000;

fn pipeline(operators: Value) -> Result<OperatorPipeline, stanza::ConfigError> {
    OperatorPipeline::new(operators.as_array().unwrap(), |source| {
        regex::Regex::new(source).map_err(ottl::RegexError::new)
    })
}

/// Runs one operator on an entry. Returns the output and whether it failed.
fn run(operator: Value, entry: LogEntry) -> (Option<LogEntry>, bool) {
    let pipeline = pipeline(json!([operator])).unwrap_or_else(|error| panic!("{}", error.source));
    let mut state = PipelineState::default();
    pipeline.process(entry, &mut state);
    pipeline.finish(&mut state);
    let failed = !state.take_failures().is_empty();
    (state.ready(u64::MAX).0.pop(), failed)
}

fn entry(body: Value, attributes: Value) -> LogEntry {
    let mut entry = LogEntry::new(body, OBSERVED, (1, 1));
    *entry.attributes = attributes;
    entry
}

/// An operator, the input body and attributes, and the expected body and attributes.
type Case = (Value, Value, Value, Value, Value);

fn check(cases: impl IntoIterator<Item = Case>) {
    for (operator, body, attributes, new_body, new_attributes) in cases {
        let description = operator.to_string();
        let (output, failed) = run(operator, entry(body, attributes));
        let output = output.unwrap_or_else(|| panic!("{description} drops the entry"));
        assert!(!failed, "{description}");
        assert_eq!(
            (output.body, Value::clone(&output.attributes)),
            (new_body, new_attributes),
            "{description}"
        );
    }
}

#[test]
fn parsers_extract_fields() {
    check([
        (
            json!({"type": "json_parser"}),
            json!(r#"{"superkey": "superval", "n": 1, "o": {"f": 2.5, "l": [3]}}"#),
            json!({"kept": true}),
            json!(r#"{"superkey": "superval", "n": 1, "o": {"f": 2.5, "l": [3]}}"#),
            json!({"kept": true, "superkey": "superval", "n": 1.0, "o": {"f": 2.5, "l": [3.0]}}),
        ),
        (
            json!({"type": "json_parser", "parse_to": "body"}),
            json!(r#"{"n": 1, "l": [1234567890123456789], "u": 18446744073709551615}"#),
            json!({}),
            json!({"n": 1.0, "l": [1_234_567_890_123_456_789_i64], "u": "18446744073709551615"}),
            json!({}),
        ),
        (
            json!({"type": "json_parser", "parse_to": "body", "parse_ints": true}),
            json!(r#"{"n": 1, "f": 1.5}"#),
            json!({}),
            json!({"n": 1, "f": 1.5}),
            json!({}),
        ),
        (
            json!({"type": "json_parser", "body": "attributes.message"}),
            json!(r#"{"message": "hello"}"#),
            json!({}),
            json!("hello"),
            json!({"message": "hello"}),
        ),
        (
            json!({"type": "regex_parser", "regex": "a=(?P<a>.*)( b=(?P<b>.*))?"}),
            json!("a=b"),
            json!({}),
            json!("a=b"),
            json!({"a": "b", "b": ""}),
        ),
        (
            json!({"type": "csv_parser", "header": "name,sev,msg", "parse_to": "body"}),
            json!("stanza,INFO,\"started \"\"agent\"\", ok\""),
            json!({}),
            json!({"name": "stanza", "sev": "INFO", "msg": "started \"agent\", ok"}),
            json!({}),
        ),
        (
            json!({"type": "csv_parser", "header_attribute": "h", "delimiter": "\t", "header_delimiter": ","}),
            json!("a\tb"),
            json!({"h": "x,y"}),
            json!("a\tb"),
            json!({"h": "x,y", "x": "a", "y": "b"}),
        ),
        (
            json!({"type": "key_value_parser"}),
            json!("name=stanza age=2 text='a b'"),
            json!({}),
            json!("name=stanza age=2 text='a b'"),
            json!({"name": "stanza", "age": "2", "text": "a b"}),
        ),
        (
            json!({"type": "json_array_parser", "parse_to": "body"}),
            json!(r#"["Hello", 42, {"a": 1}, [1, 2], true, null]"#),
            json!({}),
            json!(["Hello", 42, "{\"a\":1}", "[1,2]", true, null]),
            json!({}),
        ),
        (
            json!({"type": "json_array_parser", "header": "origin,sev"}),
            json!(r#"[1, "debug"]"#),
            json!({}),
            json!(r#"[1, "debug"]"#),
            json!({"origin": 1, "sev": "debug"}),
        ),
        (
            json!({"type": "uri_parser", "parse_from": "attributes.uri", "parse_to": "attributes.parts"}),
            json!("x"),
            json!({"uri": "https://google.com:443/app?user=dev"}),
            json!("x"),
            json!({
                "uri": "https://google.com:443/app?user=dev",
                "parts": {
                    "scheme": "https", "host": "google.com", "port": "443", "path": "/app",
                    "query": {"user": ["dev"]}
                }
            }),
        ),
    ]);
}

#[test]
fn transformers_edit_entries() {
    let body = json!({"key": "val", "nested": {"nestedkey": "nestedval"}});
    let case = |operator: Value, new_body: Value, new_attributes: Value| {
        (
            operator,
            body.clone(),
            json!({"a": "b"}),
            new_body,
            new_attributes,
        )
    };

    check([
        case(
            json!({"type": "add", "field": "body.new", "value": "EXPR(body.key + \"_suffix\")"}),
            json!({"key": "val", "nested": {"nestedkey": "nestedval"}, "new": "val_suffix"}),
            json!({"a": "b"}),
        ),
        case(
            json!({"type": "add", "field": "attributes.list", "value": [1, 2]}),
            body.clone(),
            json!({"a": "b", "list": [1, 2]}),
        ),
        case(
            json!({"type": "copy", "from": "body.key", "to": "attributes.key2"}),
            body.clone(),
            json!({"a": "b", "key2": "val"}),
        ),
        case(
            json!({"type": "move", "from": "body.nested", "to": "body"}),
            json!({"key": "val", "nestedkey": "nestedval"}),
            json!({"a": "b"}),
        ),
        case(
            json!({"type": "move", "from": "attributes.a", "to": "body.nested.a"}),
            json!({"key": "val", "nested": {"nestedkey": "nestedval", "a": "b"}}),
            json!({}),
        ),
        case(
            json!({"type": "remove", "field": "body.nested"}),
            json!({"key": "val"}),
            json!({"a": "b"}),
        ),
        case(
            json!({"type": "remove", "field": "attributes"}),
            body.clone(),
            json!({}),
        ),
        case(
            json!({"type": "retain", "fields": ["body.nested.nestedkey"]}),
            json!({"nested": {"nestedkey": "nestedval"}}),
            json!({"a": "b"}),
        ),
        case(
            json!({"type": "flatten", "field": "body.nested"}),
            json!({"key": "val", "nestedkey": "nestedval"}),
            json!({"a": "b"}),
        ),
        case(
            json!({"type": "regex_replace", "field": "body.key", "regex": "(v)a", "replace_with": "${1}o"}),
            json!({"key": "vol", "nested": {"nestedkey": "nestedval"}}),
            json!({"a": "b"}),
        ),
        case(
            json!({"type": "remove", "field": "body", "if": "body.key == 'other'"}),
            body.clone(),
            json!({"a": "b"}),
        ),
    ]);

    check([
        (
            json!({"type": "assign_keys", "field": "body", "keys": ["origin", "sev"]}),
            json!([1, "debug"]),
            json!({}),
            json!({"origin": 1, "sev": "debug"}),
            json!({}),
        ),
        (
            json!({"type": "unquote", "field": "body"}),
            json!("\"a\\tb \\u00e4 \\\"c\\\" \\x41\""),
            json!({}),
            json!("a\tb ä \"c\" A"),
            json!({}),
        ),
        (
            json!({"type": "regex_replace", "field": "body", "regex_name": "ansi_control_sequences"}),
            json!("\u{1b}[31mred\u{1b}[0m"),
            json!({}),
            json!("red"),
            json!({}),
        ),
    ]);
}

#[test]
fn severities_are_mapped() {
    let find = |settings: Value, value: Value| {
        let mut operator = json!({"type": "severity_parser", "parse_from": "attributes.s"});
        operator
            .as_object_mut()
            .unwrap()
            .extend(settings.as_object().unwrap().clone());
        let (entry, failed) = run(operator, entry(json!("x"), json!({"s": value})));
        let entry = entry.unwrap();
        (entry.severity.0, entry.severity_text, failed)
    };
    for (settings, value, expected) in [
        (json!({}), json!("INFO"), (9, "INFO")),
        (json!({}), json!("warning"), (13, "warning")),
        (json!({}), json!("err3"), (19, "err3")),
        (json!({}), json!(9), (9, "9")),
        (
            json!({"mapping": {"13": "w", "info": null}}),
            json!("W"),
            (13, "W"),
        ),
        (
            json!({"mapping": {"default": "info"}, "overwrite_text": true}),
            json!("info"),
            (0, "info"),
        ),
        (json!({}), json!("24"), (24, "24")),
        (json!({}), json!("nonsense"), (0, "nonsense")),
        (json!({"preset": "none"}), json!("info"), (0, "info")),
        (json!({"preset": "otel"}), json!(17), (17, "17")),
        (
            json!({"mapping": {"error": "oops"}}),
            json!("OOPS"),
            (17, "OOPS"),
        ),
        (
            json!({"mapping": {"fatal": 100}}),
            json!(100.0),
            (21, "100"),
        ),
        (
            json!({"mapping": {"warn": ["4xx", 7]}}),
            json!(404),
            (13, "404"),
        ),
        (
            json!({"mapping": {"error2": [{"min": 500, "max": 599}]}, "overwrite_text": true}),
            json!("503"),
            (18, "ERROR2"),
        ),
    ] {
        let description = format!("{settings} {value}");
        let (number, text, failed) = find(settings, value);
        assert_eq!(
            (number, text.as_str(), failed),
            (expected.0, expected.1, false),
            "{description}"
        );
    }
    assert!(find(json!({}), json!(1.5)).2);
}

#[test]
fn time_layouts_are_parsed() {
    for (kind, layout, value, expected) in [
        (
            "strptime",
            "%a %b %e %H:%M:%S %Y",
            json!("Mon Feb  3 16:05:00 2025"),
            1_738_598_700_000_000_000,
        ),
        (
            "gotime",
            "2006-01-02T15:04:05.000Z07:00",
            json!("2025-02-03T17:05:00.5+01:00"),
            1_738_598_700_500_000_000,
        ),
        ("epoch", "s", json!("1136214245"), 1_136_214_245_000_000_000),
        (
            "epoch",
            "s",
            json!(1_136_214_245.0),
            1_136_214_245_000_000_000,
        ),
        (
            "epoch",
            "ms",
            json!(1_136_214_245_123_i64),
            1_136_214_245_123_000_000,
        ),
        (
            "epoch",
            "ns",
            json!("1136214245123456789"),
            1_136_214_245_123_456_789,
        ),
        (
            "epoch",
            "s.us",
            json!("1136214245.123456"),
            1_136_214_245_123_456_000,
        ),
        (
            "epoch",
            "s.ms",
            json!(1_136_214_245.123),
            1_136_214_245_123_000_000,
        ),
    ] {
        let operator = json!({
            "type": "time_parser", "parse_from": "attributes.t", "layout_type": kind, "layout": layout,
            "location": "UTC"
        });
        let (entry, failed) = run(operator, entry(json!("x"), json!({"t": value})));
        assert_eq!(
            (entry.unwrap().timestamp, failed),
            (Some(expected), false),
            "{kind} {layout} {value}"
        );
    }
}

#[test]
fn trace_context_and_scope_are_parsed() {
    let operator = json!({
        "type": "json_parser",
        "trace": {"trace_id": {"parse_from": "attributes.t"}, "span_id": {"parse_from": "attributes.s"}},
        "scope_name": {"parse_from": "attributes.logger"},
    });
    let body =
        r#"{"t": "480140f3d770a5ae32f0a22b6a812cff", "s": "92c3792d54ba94f3", "logger": "main"}"#;
    let (output, failed) = run(operator, entry(json!(body), json!({})));
    let output = output.unwrap();
    assert_eq!(
        (output.trace_id.len(), output.span_id[0], failed),
        (16, 0x92, false)
    );
    assert_eq!(output.scope_name, "main");
}

const POD: &str = "/var/log/pods/some_kube-scheduler-kind_49cc7c1fd3702c40b2686ea7486091d3/kube-scheduler44/1.log";

#[test]
fn partial_container_lines_are_joined() {
    let lines = [
        (
            r#"{"log":"INFO: log line here\n","stream":"stdout","time":"2029-03-30T08:31:20.545192187Z"}"#,
            1,
        ),
        (
            "2023-06-22T10:27:25.813799277Z stdout F standalone crio line",
            1,
        ),
        ("2024-04-13T07:59:37.505201169-10:00 stdout P partial ", 0),
        ("2024-04-13T07:59:37.505201170-10:00 stdout P line ", 0),
        ("2024-04-13T07:59:37.505201171-10:00 stdout F finished", 1),
        ("2024-04-13T07:59:37.505201171Z stdout F", 1),
    ];

    let pipeline = pipeline(json!([{"type": "container"}])).unwrap();
    let mut state = PipelineState::default();
    let mut output = Vec::new();
    for (number, (line, expected)) in (1..).zip(lines) {
        let mut entry = entry(json!(line), json!({"log.file.path": POD}));
        entry.lines = (number, number);
        pipeline.process(entry, &mut state);
        let (entries, bound) = state.ready(number + 1);
        assert_eq!(entries.len(), expected, "{line}");
        let first_part = if (3..5).contains(&number) {
            3
        } else {
            number + 1
        };
        assert_eq!(bound, first_part, "{line}");
        output.extend(entries);
    }

    let failures = state.take_failures();
    assert!(failures.is_empty(), "{failures:?}");
    let bodies: Vec<&Value> = output.iter().map(|entry| &entry.body).collect();
    let expected = [
        "INFO: log line here\n",
        "standalone crio line",
        "partial line finished",
        "",
    ];
    assert_eq!(bodies, expected);
    assert_eq!(output[2].timestamp, Some(1_713_031_177_505_201_169));
    assert_eq!(output[2].lines, (3, 5));
    let resource = json!({
        "k8s.container.name": "kube-scheduler44",
        "k8s.container.restart_count": "1",
        "k8s.namespace.name": "some",
        "k8s.pod.name": "kube-scheduler-kind",
        "k8s.pod.uid": "49cc7c1fd3702c40b2686ea7486091d3",
    });
    assert_eq!(*output[0].resource, resource);
    let attributes = json!({
        "log.file.path": POD, "log.iostream": "stdout", "logtag": "F"
    });
    assert_eq!(*output[1].attributes, attributes);
}

#[test]
fn partial_container_lines_are_joined_per_stream() {
    let cri = |stream: &str, tag: &str, text: &str| {
        format!("2026-01-07T10:00:00.5Z {stream} {tag} {text}")
    };
    let long = "x".repeat(16 << 10);
    let docker = |stream: &str, text: &str| {
        json!({"log": text, "stream": stream, "time": "2026-01-07T10:00:00.5Z"}).to_string()
    };
    let lines = [
        cri("stdout", "P", "one "),
        cri("stderr", "F", "other"),
        cri("stdout", "F", "line"),
        docker("stderr", &long),
        docker("stdout", "short, and without an end"),
        docker("stderr", "end\n"),
    ];

    let pipeline = pipeline(json!([{"type": "container"}])).unwrap();
    let mut state = PipelineState::default();
    for line in lines {
        pipeline.process(
            entry(json!(line), json!({"log.file.path": POD})),
            &mut state,
        );
    }
    let (output, _) = state.ready(u64::MAX);
    let output = output.into_iter().map(|entry| entry.body);

    let joined = long + "end\n";
    let expected = [
        "other",
        "one line",
        "short, and without an end",
        joined.as_str(),
    ];
    assert_eq!(output.collect::<Vec<_>>(), expected);
}

#[test]
fn non_container_line_passes_through() {
    let operator = json!({"type": "container", "format": "containerd"});
    let (output, failed) = run(operator, entry(json!("no such line"), json!({})));
    assert_eq!(
        (output.unwrap().body, failed),
        (json!("no such line"), true)
    );
    let drops = json!({"type": "container", "on_error": "drop_quiet"});
    assert_eq!(
        run(drops, entry(json!("no such line"), json!({}))),
        (None, false)
    );
    // The path is available even if it is not an attribute.
    let mut line = entry(json!("2023-06-22T10:27:25.8Z stderr F x"), json!({}));
    line.path = Some("/var/log/pods/a_b_c1-d2/e/0.log.20250219-233547".into());
    let (output, failed) = run(json!({"type": "container"}), line);
    assert_eq!(
        (
            output.unwrap().resource["k8s.container.name"].clone(),
            failed
        ),
        (json!("e"), false)
    );
}

/// Returns the combined bodies with their line ranges, and how many were emitted before the final
/// flush.
fn recombine(settings: Value, bodies: &[&str]) -> (Vec<(String, u64, u64)>, usize) {
    let mut operator = json!({"type": "recombine", "combine_field": "body"});
    operator
        .as_object_mut()
        .unwrap()
        .extend(settings.as_object().unwrap().clone());
    let pipeline = pipeline(json!([operator])).unwrap();
    let mut state = PipelineState::default();
    for (number, body) in (1..).zip(bodies) {
        let mut entry = entry(json!(body), json!({"n": number}));
        entry.lines = (number, number);
        pipeline.process(entry, &mut state);
    }
    let before = state.done();
    pipeline.finish(&mut state);
    let entries = state.ready(u64::MAX).0.into_iter();
    let output = entries.map(|entry| {
        (
            entry.body.as_str().unwrap().to_owned(),
            entry.lines.0,
            entry.lines.1,
        )
    });
    (output.collect(), before)
}

#[test]
fn parts_are_recombined() {
    let traces = [
        "Log message 1",
        "Error: java",
        "  at a",
        "  at b",
        "Another",
    ];
    let first = json!({"is_first_entry": "body matches \"^[^\\\\s]\""});
    let to_entries = |entries: &[(&str, u64, u64)]| -> Vec<(String, u64, u64)> {
        entries
            .iter()
            .map(|(text, first, last)| ((*text).to_owned(), *first, *last))
            .collect()
    };

    assert_eq!(
        recombine(first, &traces),
        (
            to_entries(&[
                ("Log message 1", 1, 1),
                ("Error: java\n  at a\n  at b", 2, 4),
                ("Another", 5, 5)
            ]),
            2
        )
    );

    let last = json!({"is_last_entry": "body == 'end'", "combine_with": "", "max_unmatched_batch_size": 3});
    assert_eq!(
        recombine(last, &["a", "end", "1", "2", "3", "4", "end"]),
        (
            to_entries(&[("aend", 1, 2), ("123", 3, 5), ("4end", 6, 7)]),
            3
        )
    );

    let sized = json!({"is_first_entry": "body == 'file1'", "max_batch_size": 2});
    assert_eq!(
        recombine(sized, &["file1", "file2", "file3"]),
        (to_entries(&[("file1\nfile2", 1, 2), ("file3", 3, 3)]), 1)
    );
}

#[test]
fn incomplete_entry_is_flushed_after_period() {
    let operator = json!({
        "type": "recombine", "combine_field": "body", "is_last_entry": "false", "force_flush_period": "1s"
    });
    let pipeline = pipeline(json!([operator])).unwrap();
    let mut state = PipelineState::default();
    pipeline.process(entry(json!("x"), json!({})), &mut state);
    for (after, expected) in [(999_999_999, 0), (1_000_000_000, 1)] {
        let now = OBSERVED + after;
        assert_eq!(pipeline.has_late(now, &state), expected == 1);
        pipeline.flush(now, &mut state);
        assert_eq!(state.done(), expected);
    }
}

#[test]
fn router_selects_outputs() {
    let operators = json!([
        {"type": "router", "routes": [
            {"expr": "body startsWith '{'", "output": "json", "attributes": {"kind": "EXPR('js' + 'on')"}},
            {"expr": "body == 'noise'", "output": "sink"},
        ], "default": "plain"},
        {"id": "json", "type": "json_parser", "output": "last"},
        {"id": "sink", "type": "filter", "expr": "true"},
        {"id": "plain", "type": "add", "field": "attributes.kind", "value": "plain"},
        {"id": "last", "type": "add", "field": "attributes.last", "value": true},
    ]);
    let pipeline = pipeline(operators).unwrap();
    let mut state = PipelineState::default();
    for (number, body) in (1..).zip(["{\"a\": 1}", "noise", "text"]) {
        let mut entry = entry(json!(body), json!({}));
        entry.lines = (number, number);
        pipeline.process(entry, &mut state);
    }
    let (entries, bound) = state.ready(4);
    let attributes: Vec<Value> = entries
        .into_iter()
        .map(|entry| Value::clone(&entry.attributes))
        .collect();
    let expected = [
        json!({"kind": "json", "a": 1.0, "last": true}),
        json!({"kind": "plain", "last": true}),
    ];
    assert_eq!((attributes, bound), (expected.to_vec(), 4));
    assert_eq!(
        state.take_dropped().into_iter().collect::<Vec<_>>(),
        [("filtered", 1)]
    );
}

#[test]
fn syslog_messages_are_parsed() {
    let operator = json!({"type": "syslog_parser", "protocol": "rfc5424"});
    let text = "<86>1 2015-08-05T21:58:59.693Z 192.168.1.132 SecureAuth0 23108 ID52020 \
                [SecureAuth@27389 UserHostAddress=\"192.168.2.132\" Realm=\"SecureAuth0\"] Found the user";
    let (output, failed) = run(operator, entry(json!(text), json!({})));
    let output = output.unwrap();
    let expected = json!({
        "appname": "SecureAuth0", "facility": 10, "facility_text": "authpriv", "hostname": "192.168.1.132",
        "message": "Found the user", "msg_id": "ID52020", "priority": 86, "proc_id": "23108", "version": 1,
        "structured_data": {"SecureAuth@27389": {"Realm": "SecureAuth0", "UserHostAddress": "192.168.2.132"}},
    });
    assert_eq!(
        (Value::clone(&output.attributes), failed),
        (expected, false)
    );
    assert_eq!(
        (output.severity, output.severity_text.as_str()),
        (Severity(9), "info")
    );
    assert_eq!(output.timestamp, Some(1_438_811_939_693_000_000));

    // A time without a zone uses the configured location.
    let operator =
        json!({"type": "syslog_parser", "protocol": "rfc3164", "location": "America/Detroit"});
    let (output, _) = run(
        operator,
        entry(
            json!("<34>Nov 14 10:13:20 1.2.3.4 apache_server: test message"),
            json!({}),
        ),
    );
    let output = output.unwrap();
    assert_eq!(output.timestamp, Some(1_699_974_800_000_000_000));
    assert_eq!(
        (output.severity.0, &output.attributes["message"]),
        (18, &json!("test message"))
    );

    let operator = json!({"type": "syslog_parser", "protocol": "rfc3164"});
    assert!(run(operator, entry(json!("no priority"), json!({}))).1);
}

#[test]
fn syslog_parser_requires_the_protocol_only_if_strict() {
    for (text, format) in [
        ("<34>Nov  4 10:13:20 host app: text", "rfc3164"),
        (
            "<34>1 2026-01-07T10:00:00.5+01:00 host app - - - text",
            "rfc5424",
        ),
        ("<34>1 - - - - - -", "rfc5424"),
        ("<34>1 - host app - - [unclosed text", "vendor"),
        ("<34>2026-01-07T10:00:00Z host app: text", "vendor"),
        ("<34>643: *Jan  7 10:00:00.123: %SYS-5: text", "vendor"),
        ("<34>date=2026-01-07 text", "vendor"),
    ] {
        for protocol in ["rfc3164", "rfc5424"] {
            let mut operator = json!({"type": "syslog_parser", "protocol": protocol});
            let (_, failed) = run(operator.clone(), entry(json!(text), json!({})));
            assert!(!failed, "{protocol}: {text}");
            operator["strict_protocol"] = true.into();
            let (output, failed) = run(operator, entry(json!(text), json!({})));
            assert_eq!(failed, protocol != format, "{protocol}: {text}");
            let output = output.unwrap();
            assert_eq!(output.body, text);
            assert_eq!(output.attributes.get("priority").is_none(), failed);
        }
    }
}

#[test]
fn invalid_operators_report_the_cause() {
    for (operators, index, expected) in [
        (json!(["x"]), 0, "object"),
        (json!([{"id": "x"}]), 0, "'type'"),
        (json!([{"type": "noop"}, {"type": "nope"}]), 1, "nope"),
        (
            json!([{"type": "regex_parser", "regex": "abc"}]),
            0,
            "named capture groups",
        ),
        (
            json!([{"type": "regex_parser", "regex": "(?P<a>("}]),
            0,
            "regex_parser",
        ),
        (
            json!([{"type": "json_parser", "parse_from": "timestamp"}]),
            0,
            "'parse_from' unrecognized prefix",
        ),
        (
            json!([{"type": "json_parser", "if": "body =="}]),
            0,
            "expression",
        ),
        (
            json!([{"type": "noop", "on_error": "explode"}]),
            0,
            "'on_error'",
        ),
        (
            json!([{"type": "noop", "output": "missing"}]),
            0,
            "'missing' does not exist",
        ),
        (
            json!([{"id": "a", "type": "noop", "output": "b"}, {"id": "b", "type": "noop", "output": "a"}]),
            0,
            "cycle",
        ),
        (
            json!([{"type": "recombine", "combine_field": "body"}]),
            0,
            "is_first_entry",
        ),
        (
            json!([{"type": "time_parser", "parse_from": "body", "layout": "%E"}]),
            0,
            "layout",
        ),
        (
            json!([{"type": "add", "field": "attributes.x"}]),
            0,
            "'value'",
        ),
        (json!([{"type": "stdout"}]), 0, "otelcol.exporter.debug"),
    ] {
        let description = operators.to_string();
        let error = pipeline(operators).unwrap_err();
        let at = error.index;
        let reason = error.source.to_string();
        assert!(
            at == index && reason.contains(expected),
            "{description}: {at} {reason}"
        );
    }
    let known =
        pipeline(json!([{"type": "container", "cache": {"size": 5}}, {"type": "noop", "x": 1}]));
    assert_eq!(known.unwrap().unknown(), ["noop.x"]);
}

#[test]
fn entries_become_records() {
    use protos::otlp::{ExportLogsServiceRequest, Message};
    let mut one = entry(json!("a"), json!({"k": {"l": [1, 2.5, null]}}));
    *one.resource = json!({"r": "s"});
    one.severity = Severity(17);
    one.trace_id = vec![1; 16];
    let mut raw = entry(json!("\u{f7ff}A"), json!({}));
    raw.is_raw = true;

    let bytes = stanza::encode(vec![one.clone(), raw, one], &Default::default());
    let counts = protos::check(protos::Signal::Logs, &bytes, &protos::Budget::UNLIMITED).unwrap();
    assert_eq!(counts.items, 3);

    let request = ExportLogsServiceRequest::decode(&*bytes).unwrap();
    let [first, second] = &request.resource_logs[..] else {
        panic!("two resources");
    };
    let records = &first.scope_logs[0].log_records;
    assert_eq!(
        (records.len(), records[0].severity_text.as_str()),
        (2, "ERROR")
    );
    assert_eq!(
        (
            records[0].time_unix_nano,
            records[0].observed_time_unix_nano
        ),
        (0, OBSERVED as u64)
    );
    let body = second.scope_logs[0].log_records[0]
        .body
        .clone()
        .unwrap()
        .value
        .unwrap();
    assert_eq!(
        body,
        protos::otlp::common::v1::any_value::Value::BytesValue(vec![0xff, b'A'])
    );
}

#[test]
fn recombine_flushes_only_above_max_log_size() {
    let settings = json!({"is_last_entry": "body == 'end'", "max_log_size": 4});
    let (entries, _) = recombine(settings, &["1234", "end", "12345", "", "end"]);
    let bodies: Vec<&str> = entries.iter().map(|(body, ..)| &**body).collect();
    assert_eq!(bodies, ["1234\nend", "12345", "end"]);
}

#[test]
fn json_operators_accept_lone_surrogates() {
    let line = json!(r#"{"log":"cut \ud83d","stream":"stdout","time":"2026-01-07T10:00:00Z"}"#);
    let (parsed, _) = run(
        json!({"type": "json_parser"}),
        entry(line.clone(), json!({})),
    );
    assert_eq!(parsed.unwrap().attributes["log"], "cut \u{fffd}");
    let container = json!({"type": "container", "add_metadata_from_filepath": false});
    let (parsed, _) = run(container, entry(line, json!({})));
    assert_eq!(parsed.unwrap().body, "cut \u{fffd}");
}

proptest::proptest! {
    #[test]
    fn container_lines_are_independent_of_earlier_lines(
        lines in proptest::collection::vec(
            (0..2usize, "2026-01-01T00:00:00Z std(out|err) F(:[a-c])? [ab]{0,2}|invalid"),
            1..20,
        ),
    ) {
        let pipeline = pipeline(json!([
            {"type": "container"},
            {"type": "copy", "if": "body == 'a'", "from": "body", "to": "attributes.copy"},
            {"type": "copy", "if": "body == 'b'", "from": "body", "to": "resource.copy"},
        ])).unwrap();
        let create_entry = |file: usize| {
            let path = format!("/pods/a_b_{file}/c/0.log");
            entry(Value::Null, json!({"log.file.path": path}))
        };
        let prototypes = [create_entry(0), create_entry(1)];

        let mut shared_state = PipelineState::default();
        let mut expected = Vec::new();
        for (file, line) in lines {
            let body = Value::from(line);
            let shared = LogEntry { body: body.clone(), ..prototypes[file].clone() };
            pipeline.process(shared, &mut shared_state);

            // A pending line of another file makes `recombine` take its general path.
            let mut state = PipelineState::default();
            let partial = LogEntry::new("2026-01-01T00:00:00Z stdout P x", OBSERVED, (2, 2));
            pipeline.process(partial, &mut state);
            pipeline.process(LogEntry { body, ..create_entry(file) }, &mut state);
            expected.extend(state.ready(3).0);
        }

        let scope = Default::default();
        let actual = stanza::encode(shared_state.ready(3).0, &scope);
        proptest::prop_assert_eq!(actual, stanza::encode(expected, &scope));
    }
}

#[test]
fn syslog_without_a_protocol_decodes_only_the_priority() {
    let parser = json!({"type": "syslog_parser", "protocol": "none"});
    let line = "<34>Oct 11 22:14:15 host su: failed";
    let attributes =
        json!({"message": line, "priority": 34, "facility": 4, "facility_text": "auth"});
    check([
        (
            parser.clone(),
            json!(line),
            json!({}),
            json!(line),
            attributes,
        ),
        (
            parser,
            json!("plain"),
            json!({}),
            json!("plain"),
            json!({"message": "plain"}),
        ),
    ]);
}

#[test]
fn otelcol_parses_both_encodings_of_the_collectors_logs() {
    for line in [
        r#"{"ts": "2026-01-01T01:00:00.500+0100", "level": "fatal", "msg": "a b", "logger": "otlp", "caller": "a/b.go:7", "stacktrace": "main", "n": 1, "resource": {"host": "h"}}"#,
        "2026-01-01T00:00:00.500Z\tfatal\totlp\ta/b.go:7\ta b\t{\"n\": 1, \"resource\": {\"host\": \"h\"}}\nmain",
    ] {
        let (output, failed) = run(json!({"type": "otelcol"}), entry(json!(line), json!({})));

        let output = output.unwrap();
        assert!(!failed, "{line}");
        assert_eq!(output.body, "a b");
        assert_eq!(output.timestamp, Some(1_767_225_600_500_000_000));
        assert_eq!(output.severity, Severity(23));
        assert_eq!(*output.resource, json!({"host": "h"}));
        assert_eq!(
            *output.attributes,
            json!({"logger": "otlp", "caller": "a/b.go:7", "stacktrace": "main", "n": 1.0})
        );
    }

    for line in ["no tabs", "yesterday\tinfo\ta"] {
        assert!(
            run(json!({"type": "otelcol"}), entry(json!(line), json!({}))).1,
            "{line}"
        );
    }
}
