use serde::Deserialize;

use super::*;

fn arguments(text: &str) -> Arguments {
    common::testing::decode(&format!("{text}\noutput {{ }}")).unwrap()
}

fn share() -> RequestReservation {
    RequestReservation::new(engine::batch::MemoryBudget::new(1 << 30))
}

fn lines(arguments: &Arguments, item: OrderedPairs) -> Vec<(Arc<Labels>, LokiEntry)> {
    let meta = payload::FaroMeta::default().pairs();
    let mut share = share();
    let mut lines = LabeledLines::new(arguments, &meta, &mut share);
    lines.add(item).unwrap();
    lines.entries
}

fn read<'a, T: Deserialize<'a>>(text: &'a str) -> T {
    serde_json::from_str(text).unwrap()
}

const LOG: &str = r#"{"message": "React Router Future Flag Warning", "level": "info",
    "timestamp": "2021-09-30T10:46:17.680Z",
    "trace": {"trace_id": "a363d4f4417aa83158c437febd2d8838", "span_id": "42876ecc4c1feafa"}}"#;

#[test]
fn log_lines_match_alloy() {
    let exception = r#"{"type": "Error", "value": "Cannot read property 'find' of undefined",
        "timestamp": "2021-09-30T10:46:17.680Z", "stacktrace": {"frames": [
            {"function": "?", "filename": "http://fe:3002/static/js/vendors~main.chunk.js", "lineno": 8639, "colno": 42},
            {"function": "dispatchAction", "filename": "http://fe:3002/a.js", "lineno": 268095, "colno": 9}]}}"#;
    let measurement = r#"{"type": "sum", "values": {"ttfp": 20.12, "ttfb": 14},
        "timestamp": "2021-09-30T10:46:17.680Z", "context": {"host": "localhost"}}"#;
    let event = r#"{"name": "click_login_button", "domain": "frontend",
        "attributes": {"button_name": "login"}, "timestamp": "2021-09-30T10:46:17.680Z"}"#;
    let time = r#"timestamp="2021-09-30 10:46:17.68 +0000 UTC""#;
    for (pairs, expected) in [
        (
            read::<FaroLog>(LOG).pairs(),
            r#"kind=log message="React Router Future Flag Warning" level=info traceID=a363d4f4417aa83158c437febd2d8838 spanID=42876ecc4c1feafa"#,
        ),
        (
            read::<FaroException>(exception).pairs(),
            r#"kind=exception type=Error value="Cannot read property 'find' of undefined" stacktrace="Error: Cannot read property 'find' of undefined\n  at ? (http://fe:3002/static/js/vendors~main.chunk.js:8639:42)\n  at dispatchAction (http://fe:3002/a.js:268095:9)" hash=2735541995122471342"#,
        ),
        (
            read::<FaroMeasurement>(measurement).pairs(),
            "kind=measurement type=sum ttfb=14.000000 ttfp=20.120000 context_host=localhost value_ttfb=14 value_ttfp=20.12",
        ),
        (
            read::<FaroEvent>(event).pairs(),
            "kind=event event_name=click_login_button event_domain=frontend event_data_button_name=login",
        ),
    ] {
        let written = lines(&arguments(""), pairs);
        assert_eq!(
            written[0].1.line,
            format!("{time} {expected} browser_mobile=false")
        );
    }
}

#[test]
fn ignores_nulls_and_accepts_numbers_as_strings() {
    let request = r#"{"logs": null, "meta": {"user": {"id": 7, "email": null}, "session": null},
        "events": [{"name": "lcp", "trace": null, "attributes": {"size": 5, "is_last": true, "element": null}}]}"#;
    let payload: FaroPayload<'_> = read(request);
    let event: FaroEvent = item_of(payload.events[0]).unwrap();
    let written: Vec<(String, String)> = [event.pairs(), payload.meta.pairs()]
        .iter()
        .flat_map(|pairs| {
            pairs
                .string_pairs()
                .map(|(name, text)| (name.to_owned(), text))
        })
        .filter(|(name, _)| !["timestamp", "kind", "browser_mobile"].contains(&&**name))
        .collect();
    let expected = [
        ("event_name", "lcp"),
        ("event_data_is_last", "true"),
        ("event_data_size", "5"),
        ("user_id", "7"),
    ];
    assert_eq!(
        written,
        expected.map(|(name, text)| (name.to_owned(), text.to_owned()))
    );
}

#[test]
fn labels_use_static_or_entry_values() {
    let arguments = arguments(
        r#"log_format = "json"
        extra_log_labels = { app = "shop", kind = "", nothing = "" }"#,
    );
    let written = lines(&arguments, read::<FaroLog>(LOG).pairs());
    assert_eq!(written[0].0.to_string(), r#"{app="shop", kind="log"}"#);
    assert_eq!(
        written[0].1.line,
        r#"{"browser_mobile":"false","kind":"log","level":"info","message":"React Router Future Flag Warning","spanID":"42876ecc4c1feafa","timestamp":"2021-09-30 10:46:17.68 +0000 UTC","traceID":"a363d4f4417aa83158c437febd2d8838"}"#
    );
}

#[test]
fn limits_total_log_size_per_request() {
    let (arguments, mut meta) = (arguments(""), payload::FaroMeta::default());
    meta.app.name = "x".repeat(LINES_BYTES_MAX / 10);
    let meta = meta.pairs();
    let mut share = share();
    let mut lines = LabeledLines::new(&arguments, &meta, &mut share);
    let added = (0..20).map(|_| lines.add(FaroLog::default().pairs()));
    assert_eq!(added.take_while(Result::is_ok).count(), 9);
}

#[test]
fn parses_spans_and_refuses_malformed_ones() {
    let traces = r#"{"traces": {"resourceSpans": [{"scopeSpans": [{"spans": [
        {"traceId": "a363d4f4417aa83158c437febd2d8838", "spanId": "42876ecc4c1feafa", "name": "click"}]}]}]}}"#;
    let payload: FaroPayload<'_> = read(traces);
    let spans = spans_of(payload.traces.unwrap(), &mut share()).unwrap();
    assert_eq!(spans.0.unwrap().items(), 1);
    let payload: FaroPayload<'_> = read(r#"{"traces": {"resourceSpans": 1}}"#);
    assert_eq!(
        spans_of(payload.traces.unwrap(), &mut share())
            .unwrap_err()
            .reason,
        "malformed"
    );
}
