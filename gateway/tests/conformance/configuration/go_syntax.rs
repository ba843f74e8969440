//! Settings that take a Go time layout or a glob read it the same way.

use std::fs;

use gocompat::template::Template;
use jiff::Timestamp;
use serde_json::{Value, json};
use stanza::{LogEntry, OperatorPipeline, PipelineState};
use support::{files::Glob, testing::GLOBS};
use test_support::{capture, corten};

const TIME: &str = "2024-03-05T14:07:09Z";

/// Layouts, each with Go's rendering of `TIME`.
const LAYOUTS: [(&str, &str); 8] = [
    ("2006-01-02T15:04:05.999Z07:00", TIME),
    ("02_Jan_2006 15:04:05", "05_Mar_2024 14:07:09"),
    ("2006-002 15:04:05", "2024-065 14:07:09"),
    ("2006 __2 15:04:05", "2024  65 14:07:09"),
    ("2006-01-02  15:04:05,000", "2024-03-05  14:07:09,000"),
    ("Month 1/2/06 3:4:5.00PM", "Month 3/5/24 2:7:9.00PM"),
    (
        "Mon Jan _2 15:04:05 MST 2006",
        "Tue Mar  5 14:07:09 UTC 2024",
    ),
    ("20060102150405-07:00:00", "20240305140709+00:00:00"),
];

fn expected_nanoseconds() -> i64 {
    TIME.parse::<Timestamp>().unwrap().as_second() * 1_000_000_000
}

fn run_operator(operator: Value, body: Value) -> LogEntry {
    let compile = |source: &str| source.parse().map_err(ottl::RegexError::new);
    let pipeline = OperatorPipeline::new(&[operator], compile).unwrap();

    let mut state = PipelineState::default();
    pipeline.process(LogEntry::new(body, 0, (1, 1)), &mut state);
    state.ready(u64::MAX).0.pop().unwrap()
}

#[test]
fn time_parser_reads_layouts() {
    let lenient = [
        ("2006-01-02 15:04:05.000", "2024-3- 5 14:7:9"),
        ("2006-01-02T15:04:05Z07:00", "2024-03-05T16:07:09+0200"),
        ("2006-01-02 15:04:05 MST", "2024-03-05 17:07:09 +03"),
    ];
    for (layout, text) in LAYOUTS.into_iter().chain(lenient) {
        let operator = json!({
            "type": "time_parser", "parse_from": "body",
            "layout_type": "gotime", "layout": layout, "location": "UTC",
        });
        let entry = run_operator(operator, text.into());
        assert_eq!(entry.timestamp, Some(expected_nanoseconds()), "{layout}");
    }
}

#[test]
fn expressions_read_and_write_layouts() {
    let evaluate = |expression: String| {
        let value = format!("EXPR({expression})");
        run_operator(
            json!({"type": "add", "field": "body", "value": value}),
            Value::Null,
        )
        .body
    };
    for (layout, text) in LAYOUTS {
        assert_eq!(
            evaluate(format!("date('{text}', '{layout}')")),
            TIME,
            "{layout}"
        );
        assert_eq!(evaluate(format!("date('{TIME}').Format('{layout}')")), text);
    }
}

#[test]
fn filebeat_timestamp_reads_layouts() {
    for (layout, text) in LAYOUTS {
        let processor = json!({"timestamp": {"field": "time", "layouts": [layout]}});
        let operator = json!({"type": "beats_processors", "processors": [processor]});
        let entry = run_operator(operator, json!({"time": text}));
        assert_eq!(
            entry.body["@timestamp"], "2024-03-05T14:07:09.000Z",
            "{layout}"
        );
    }
}

#[test]
fn templates_read_and_write_layouts() {
    for (layout, text) in LAYOUTS {
        // Without an offset, `toDate` would use the host's time zone.
        let parse = format!(r#"toDate "{layout} -07" "{text} +00""#);
        let source = format!(r#"{{{{ dateInZone "{layout}" ({parse}) "UTC" }}}}"#);
        assert_eq!(Template::new(&source).unwrap().run(&[]).unwrap(), text);
    }
}

#[test]
fn timestamp_stage_reads_layouts() {
    let mut config = String::new();
    for (index, (layout, text)) in LAYOUTS.iter().enumerate() {
        config += &format!(
            r#"
            loki.process "p{index}" {{
                forward_to = [loki.echo.e{index}.receiver]
                stage.regex {{ expression = "at (?P<time>.*)" }}
                stage.timestamp {{
                    source   = "time"
                    format   = "{layout}"
                    location = "UTC"
                }}
            }}
            loki.echo "e{index}" {{ }}
            test "layout{index}" {{
                inputs  = {{"loki.process.p{index}" = [`{{job="a"}} at {text}`]}}
                outputs = {{"loki.process.p{index}" = [`{TIME} {{job="a"}} at {text}`]}}
            }}
            "#
        );
    }
    run_pipeline_tests(&config);
}

#[test]
fn file_patterns_match_globs() {
    for (pattern, text, is_match) in GLOBS {
        assert_eq!(
            Glob::new(pattern).unwrap().is_match(text),
            is_match,
            "{pattern} {text}"
        );
    }
}

#[test]
fn textfile_directories_match_globs() {
    for (pattern, text, is_match) in GLOBS {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join(text);
        fs::create_dir(&directory).unwrap();

        let paths = collectors::glob::expand(&format!("{}/{pattern}", root.path().display()));
        assert_eq!(paths.contains(&directory), is_match, "{pattern} {text}");
    }
}

#[test]
fn ottl_and_dimensions_match_globs() {
    let mut config = String::new();
    for (index, (pattern, text, is_match)) in GLOBS.into_iter().enumerate() {
        let span = json!({
            "traceId": "1".repeat(32), "spanId": "1".repeat(16), "name": text,
            "attributes": [{"key": text, "value": {"stringValue": "matched"}}],
        });
        let service = json!({"key": "service.name", "value": {"stringValue": "shop"}});
        let request = json!({"resourceSpans": [{
            "resource": {"attributes": [service]}, "scopeSpans": [{"spans": [span]}],
        }]});
        let operator = if is_match { "==" } else { "!=" };

        config += &format!(
            r#"
            otelcol.processor.transform "t{index}" {{
                trace_statements {{
                    context    = "span"
                    statements = [`replace_match(span.name, "{pattern}", "matched")`]
                }}
                output {{ traces = [otelcol.connector.spanmetrics.m{index}.input] }}
            }}
            otelcol.connector.spanmetrics "m{index}" {{
                dimension {{ glob = "{pattern}" }}
                histogram {{
                    explicit {{ }}
                }}
                output {{ }}
            }}
            test "glob{index}" {{
                input {{
                    to   = "otelcol.processor.transform.t{index}"
                    data = [`{request}`]
                }}
                output {{
                    from       = "otelcol.connector.spanmetrics.m{index}"
                    at         = "60s"
                    contains   = ["traces.span.metrics.calls"]
                    conditions = [
                        `datapoint.attributes["span.name"] {operator} "matched"`,
                        `datapoint.attributes["{text}"] {operator} "matched"`,
                    ]
                }}
            }}
            "#
        );
    }
    run_pipeline_tests(&config);
}

fn run_pipeline_tests(config: &str) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("syntax.test");
    fs::write(&path, config).unwrap();

    let (status, output) = capture(corten().arg("test").arg(path));
    assert!(status.success(), "{output}");
}
