use serde::Deserialize;

use super::*;

fn decode_arguments(text: &str) -> Arguments {
    support::testing::decode(&format!("{text}\noutput {{ }}")).unwrap()
}

fn large_reservation() -> RequestReservation {
    RequestReservation::new(engine::batch::MemoryBudget::new(1 << 30))
}

fn render_lines(arguments: &Arguments, item: OrderedPairs) -> Vec<(Arc<Labels>, LokiEntry)> {
    let meta = payload::FaroMeta::default().pairs();
    let mut reservation = large_reservation();
    let mut lines = LabeledLines::new(arguments, &meta, &mut reservation);
    lines.add(item).unwrap();
    lines.entries
}

fn parse_json<'a, T: Deserialize<'a>>(text: &'a str) -> T {
    serde_json::from_str(text).unwrap()
}

const LOG: &str = r#"{"message": "Basket restored from storage", "level": "info",
    "timestamp": "2026-03-14T08:05:42.250Z",
    "trace": {"trace_id": "7c01e5b2d94f4a6680b3c1f0a25d9e47", "span_id": "19d7f03b6ac2e854"}}"#;

#[test]
fn log_lines_match_alloy() {
    let exception = r#"{"type": "Error", "value": "Coupon 'spring' has expired",
        "timestamp": "2026-03-14T08:05:42.250Z", "stacktrace": {"frames": [
            {"function": "?", "filename": "http://shop:8080/assets/basket.js", "lineno": 310, "colno": 42},
            {"function": "applyCoupon", "filename": "http://shop:8080/a.js", "lineno": 77, "colno": 9}]}}"#;
    let measurement = r#"{"type": "sum", "values": {"render": 31.75, "fetch": 14},
        "timestamp": "2026-03-14T08:05:42.250Z", "context": {"host": "localhost"}}"#;
    let event = r#"{"name": "open_basket", "domain": "shop",
        "attributes": {"origin": "header"}, "timestamp": "2026-03-14T08:05:42.250Z"}"#;
    let time = r#"timestamp="2026-03-14 08:05:42.25 +0000 UTC""#;

    for (pairs, expected) in [
        (
            parse_json::<FaroLog>(LOG).pairs(),
            r#"kind=log message="Basket restored from storage" level=info traceID=7c01e5b2d94f4a6680b3c1f0a25d9e47 spanID=19d7f03b6ac2e854"#,
        ),
        (
            parse_json::<FaroException>(exception).pairs(),
            r#"kind=exception type=Error value="Coupon 'spring' has expired" stacktrace="Error: Coupon 'spring' has expired\n  at ? (http://shop:8080/assets/basket.js:310:42)\n  at applyCoupon (http://shop:8080/a.js:77:9)" hash=15827700990278048239"#,
        ),
        (
            parse_json::<FaroMeasurement>(measurement).pairs(),
            "kind=measurement type=sum fetch=14.000000 render=31.750000 context_host=localhost value_fetch=14 value_render=31.75",
        ),
        (
            parse_json::<FaroEvent>(event).pairs(),
            "kind=event event_name=open_basket event_domain=shop event_data_origin=header",
        ),
    ] {
        let written = render_lines(&decode_arguments(""), pairs);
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
    let payload: FaroPayload<'_> = parse_json(request);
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
    let arguments = decode_arguments(
        r#"log_format = "json"
        extra_log_labels = { app = "shop", kind = "", nothing = "" }"#,
    );
    let written = render_lines(&arguments, parse_json::<FaroLog>(LOG).pairs());
    assert_eq!(written[0].0.to_string(), r#"{app="shop", kind="log"}"#);
    assert_eq!(
        written[0].1.line,
        r#"{"browser_mobile":"false","kind":"log","level":"info","message":"Basket restored from storage","spanID":"19d7f03b6ac2e854","timestamp":"2026-03-14 08:05:42.25 +0000 UTC","traceID":"7c01e5b2d94f4a6680b3c1f0a25d9e47"}"#
    );
}

#[test]
fn limits_total_log_size_per_request() {
    let arguments = decode_arguments("");
    let mut meta = payload::FaroMeta::default();
    meta.app.name = "x".repeat(LINES_BYTES_MAX / 10);
    let meta = meta.pairs();
    let mut reservation = large_reservation();
    let mut lines = LabeledLines::new(&arguments, &meta, &mut reservation);
    let added = (0..20).map(|_| lines.add(FaroLog::default().pairs()));
    assert_eq!(added.take_while(Result::is_ok).count(), 9);
}

#[test]
fn parses_spans_and_refuses_malformed_ones() {
    let traces = r#"{"traces": {"resourceSpans": [{"scopeSpans": [{"spans": [
        {"traceId": "7c01e5b2d94f4a6680b3c1f0a25d9e47", "spanId": "19d7f03b6ac2e854", "name": "click"}]}]}]}}"#;
    let payload: FaroPayload<'_> = parse_json(traces);
    let spans = spans_of(payload.traces.unwrap(), &mut large_reservation()).unwrap();
    assert_eq!(spans.0.unwrap().items(), 1);
    let payload: FaroPayload<'_> = parse_json(r#"{"traces": {"resourceSpans": 1}}"#);
    assert_eq!(
        spans_of(payload.traces.unwrap(), &mut large_reservation())
            .unwrap_err()
            .reason,
        "malformed"
    );
}
