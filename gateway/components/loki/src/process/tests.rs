//! Tests that run lines through stages decoded from configuration.

use std::time::Duration;

use engine::{
    batch::{LokiEntry, LokiStream, MemoryBudget},
    services::Services,
    telemetry::LogHandle,
};
use support::testing::decode;
use tokio::time::Instant;

use super::*;

fn build_pipeline(stages: &str) -> Result<StagePipeline, String> {
    let arguments: Arguments = decode(&format!("forward_to = []\n{stages}"))?;
    let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
    let ctx = ComponentContext::alone("loki.process.test", services);
    StagePipeline::new(&arguments.stages, &mut StageBuilder::new(&ctx))
        .map_err(|error| error.to_string())
}

/// Processes a batch and flushes all pending blocks.
fn process_payload(pipeline: &StagePipeline, loki: &LokiPayload) -> LokiPayload {
    let sets = Rc::default();
    let mut pending_blocks = PendingBlocks::default();
    let mut lines = Vec::new();
    for stream in loki.streams() {
        lines.extend(PipelineLine::from_stream(stream, &sets, lines.len()));
    }
    let mut pass = PipelinePass::new(
        &mut pending_blocks,
        sets,
        super::StageMemory::Remaining(usize::MAX),
    );
    let out = super::run_pipeline(pipeline, lines, &mut pass);
    pass.effects.apply();
    out
}

fn payload_of(lines: &[&str]) -> LokiPayload {
    let entry = |(number, line): (i64, &&str)| LokiEntry {
        timestamp_nanoseconds: number,
        line: (*line).to_owned(),
        metadata: Vec::new(),
    };
    LokiPayload::new(vec![LokiStream {
        labels: [("app", "shop"), ("pod", "p1")].into_iter().collect(),
        entries: (0..).zip(lines).map(entry).collect(),
    }])
}

/// Returns the labels and lines of each output stream.
fn run_stages(stages: &str, lines: &[&str]) -> Vec<(String, Vec<String>)> {
    let out = process_payload(&build_pipeline(stages).unwrap(), &payload_of(lines));
    let exposition = out.streams().iter().map(|stream| {
        let lines = stream.entries.iter().map(|entry| entry.line.clone());
        (stream.labels.to_string(), lines.collect())
    });
    exposition.collect()
}

/// Processes one line and returns the labels and text of the result.
fn process_line(stages: &str, line: &str) -> (String, String) {
    let mut out = run_stages(stages, &[line]);
    let (labels, mut lines) = out.pop().unwrap();
    (labels, lines.pop().unwrap())
}

fn process_entry(stages: &str, line: &str) -> LokiEntry {
    let out = process_payload(&build_pipeline(stages).unwrap(), &payload_of(&[line]));
    out.streams()[0].entries[0].clone()
}

#[test]
fn extracted_values_set_labels_and_output() {
    let json = r#"stage.json { expressions = { level = "", user = "a.user", n = "a.n", list = "a.l" } }
        stage.labels { values = { level = null, who = "user", n = "", list = "" } }
        stage.label_drop { values = ["pod"] }
        stage.output { source = "user" }"#;
    let line = r#"{"level": "warn", "a": {"user": "ann", "n": 1.50, "l": [1.0, "<"]}}"#;
    let (labels, text) = process_line(json, line);
    assert_eq!(
        labels,
        r#"{app="shop", level="warn", list="[1,\"\\u003c\"]", n="1.5", who="ann"}"#
    );
    assert_eq!(text, "ann");
    let logfmt = r#"stage.logfmt { mapping = { level = "", m = "msg" } }
        stage.labels { values = { level = "" } }
        stage.static_labels { values = { env = "prod" } }
        stage.label_keep { values = ["level", "env"] }
        stage.output { source = "m" }"#;
    let expected = (r#"{env="prod", level="info"}"#.to_owned(), "a b".to_owned());
    assert_eq!(
        process_line(logfmt, r#"level=info msg="a b" x=y"#),
        expected
    );
    let regex = r#"stage.regex {
            expression = "^(?P<ip>\\S+) (?P<verb>\\w+)"
            labels_from_groups = true
        }
        stage.label_keep { values = ["ip", "verb"] }"#;
    let expected = (
        r#"{ip="1.2.3.4", verb="GET"}"#.to_owned(),
        "1.2.3.4 GET /".to_owned(),
    );
    assert_eq!(process_line(regex, "1.2.3.4 GET /"), expected);
}

#[test]
fn json_keeps_large_numbers_and_tolerates_lone_surrogates() {
    let line = r#"{"a": 1234567890123456789, "b": -9007199254740993, "c": 18446744073709551615,
        "d": 123456789012345678901234567890, "e": 12.50, "f": 0.0000001, "in": {"id": 9007199254740993},
        "g": "\ud83d x"}"#;
    for (name, expected) in [
        ("a", "1234567890123456789"),
        ("b", "-9007199254740993"),
        ("c", "18446744073709551615"),
        ("d", "123456789012345678901234567890"),
        ("e", "12.5"),
        ("f", "0.0000001"),
        ("in.id", "9007199254740993"),
        ("in.id == `9007199254740992`", "false"),
        ("to_number(to_string(a))", "1234567890123456789"),
        ("g", "\u{fffd} x"),
    ] {
        let stages = format!(
            "stage.json {{ expressions = {{ out = {name:?} }} }}
            stage.output {{ source = \"out\" }}"
        );
        assert_eq!(process_line(&stages, line).1, expected, "{name}");
    }
    let docker = r#"{"log":"cut \ud83d\n","stream":"stderr","time":null}"#;
    assert_eq!(process_line("stage.docker { }", docker).1, "cut \u{fffd}\n");
}

#[test]
fn label_names_may_contain_any_character() {
    let stages = r#"stage.logfmt { mapping = { app = "", trace = "" } }
        stage.labels { values = { "service.name" = "app" } }
        stage.static_labels { values = { "a/b" = "c" } }
        stage.structured_metadata { values = { "trace.id" = "trace" } }"#;
    let out = process_payload(
        &build_pipeline(stages).unwrap(),
        &payload_of(&["app=x trace=y"]),
    );
    let stream = &out.streams()[0];
    assert_eq!(stream.labels.get("service.name"), Some("x"));
    assert_eq!(stream.labels.get("a/b"), Some("c"));
    let pair = ("trace.id".to_owned(), "y".to_owned());
    assert_eq!(stream.entries[0].metadata, [pair]);
}

#[test]
fn missing_source_leaves_entry_unchanged() {
    for stages in [
        r#"stage.json { expressions = { a = "" } }"#,
        r#"stage.json {
            source = "none"
            expressions = { a = "" }
        }"#,
        r#"stage.output { source = "none" }"#,
        r#"stage.regex { expression = "(?P<a>nothing like it)" }"#,
        r#"stage.timestamp {
            source = "none"
            format = "RFC3339"
        }"#,
        r#"stage.tenant { source = "none" }"#,
        "stage.docker { }",
        "stage.cri { }",
        "stage.split_json { }",
    ] {
        let expected = (r#"{app="shop", pod="p1"}"#.to_owned(), "text".to_owned());
        assert_eq!(process_line(stages, "text"), expected, "{stages}");
    }
}

#[test]
fn drop_conditions_drop_lines() {
    let lines = ["short", "a much longer line", r#"{"level":"debug"}"#];
    for (stages, left) in [
        (r#"stage.drop { expression = ".*longer.*" }"#, vec![0, 2]),
        (r#"stage.drop { longer_than = "5B" }"#, vec![0]),
        (r#"stage.drop { older_than = "1h" }"#, vec![]),
        (
            r#"stage.json { expressions = { level = "" } }
            stage.drop { source = "level" }"#,
            vec![0, 1],
        ),
        (
            r#"stage.json { expressions = { level = "" } }
            stage.drop {
                source = "level"
                value = "info"
            }"#,
            vec![0, 1, 2],
        ),
        (
            r#"stage.json { expressions = { level = "" } }
            stage.drop {
                source = "app,level"
                expression = "shop;debug"
            }"#,
            vec![0, 1],
        ),
        (
            r#"stage.json {
                expressions = { level = "" }
                drop_malformed = true
            }"#,
            vec![2],
        ),
        (
            r#"stage.match {
                selector = "{app=\"shop\"} |= \"longer\""
                action = "drop"
            }"#,
            vec![0, 2],
        ),
        ("stage.sampling { rate = 0 }", vec![]),
        ("stage.sampling { rate = 1 }", vec![0, 1, 2]),
        (
            "stage.limit {\n rate = 0.001\n burst = 2\n drop = true\n}",
            vec![0, 1],
        ),
        ("stage.limit {\n rate = 0.001\n burst = 2\n}", vec![0, 1, 2]),
    ] {
        let out = run_stages(stages, &lines);
        let found: Vec<String> = out.into_iter().flat_map(|(_, lines)| lines).collect();
        let expected: Vec<&str> = left.iter().map(|at: &usize| lines[*at]).collect();
        assert_eq!(found, expected, "{stages}");
    }
}

#[test]
fn timestamps_are_parsed_and_fudged() {
    let stages = r#"stage.json { expressions = { t = "" } }
        stage.timestamp {
            source = "t"
            format = "RFC3339"
            fallback_formats = ["UnixMs"]
        }"#;
    let lines = [
        r#"{"t":"1970-01-01T00:00:01Z"}"#,
        r#"{"t":"1970-01-01T00:00:01Z"}"#,
        "no time",
        r#"{"t":"3000"}"#,
    ];

    let out = process_payload(&build_pipeline(stages).unwrap(), &payload_of(&lines));
    let times: Vec<i64> = out.streams()[0]
        .entries
        .iter()
        .map(|entry| entry.timestamp_nanoseconds)
        .collect();
    assert_eq!(
        times,
        [1_000_000_000, 1_000_000_001, 1_000_000_002, 3_000_000_000]
    );

    for (format, text, expected) in [
        ("Unix", "1.5", 1_500_000_000),
        ("Unix", "1.5e+00", 1_500_000_000),
        ("UnixUs", "7", 7_000),
        ("UnixNs", "7", 7),
        ("2006-01-02", "1970-01-02", 86_400_000_000_000),
    ] {
        let stages = format!(
            "stage.regex {{ expression = \"(?P<t>.*)\" }}
            stage.timestamp {{
                source = \"t\"
                format = {format:?}
            }}"
        );
        assert_eq!(
            process_entry(&stages, text).timestamp_nanoseconds,
            expected,
            "{format}"
        );
    }
}

#[test]
fn match_applies_stages_to_matching_entries_only() {
    let stages = r#"stage.match {
            selector = "{app=\"shop\"} |~ \"err.*\""
            stage.static_labels { values = { bad = "yes" } }
        }"#;
    let out = run_stages(stages, &["fine", "error", "fine too"]);
    let of = |labels: &str, lines: &[&str]| {
        (
            labels.to_owned(),
            lines.iter().map(|line| (*line).to_owned()).collect(),
        )
    };
    let expected: [(String, Vec<String>); 2] = [
        of(r#"{app="shop", pod="p1"}"#, &["fine", "fine too"]),
        of(r#"{app="shop", bad="yes", pod="p1"}"#, &["error"]),
    ];
    assert_eq!(out, expected);
}

#[test]
fn template_and_replace_rewrite_text() {
    let stages = r#"stage.logfmt { mapping = { level = "", user = "" } }
        stage.template {
            source = "out"
            template = "{{ .level | ToUpper }} {{ .user }} of {{ .app }}: {{ len .Entry }}"
        }
        stage.output { source = "out" }"#;
    assert_eq!(
        process_line(stages, "level=info user=ann").1,
        "INFO ann of shop: 19"
    );
    let replace = r#"stage.replace {
            expression = "password (\\S+)"
            replace = "****"
        }"#;
    let line = "password one and password two";
    assert_eq!(
        process_line(replace, line).1,
        "password **** and password ****"
    );
    let hashed = r#"stage.replace {
            expression = "(?P<ip>\\d+\\.\\d+)"
            replace = "<{{ .Value }}>"
        }
        stage.labels { values = { ip = "" } }"#;
    let (labels, text) = process_line(hashed, "a 1.2 b 3.4");
    assert_eq!(text, "a <1.2> b <3.4>");
    assert!(labels.contains("ip=\"<1.2>\""), "{labels}");
}

#[test]
fn docker_and_cri_lines_are_parsed() {
    let docker = r#"{"log":"hello\n","stream":"stderr","time":"1970-01-01T00:00:01.5Z"}"#;
    let (labels, text) = process_line("stage.docker { }", docker);
    assert_eq!(
        (labels.as_str(), text.as_str()),
        (r#"{app="shop", pod="p1", stream="stderr"}"#, "hello\n")
    );
    assert_eq!(
        process_entry("stage.docker { }", docker).timestamp_nanoseconds,
        1_500_000_000
    );

    let lines = [
        "2019-01-01T01:00:00.000000001Z stdout P one ",
        "2019-01-01T01:00:00.000000002Z stderr F other",
        "2019-01-01T01:00:00.000000003Z stdout F two",
        "2019-01-01T01:00:00.000000004Z stdout three",
    ];
    let out = run_stages("stage.cri { }", &lines);
    assert_eq!(
        out,
        [
            (
                r#"{app="shop", pod="p1", stream="stderr"}"#.to_owned(),
                vec!["other".to_owned()]
            ),
            (
                r#"{app="shop", pod="p1", stream="stdout"}"#.to_owned(),
                vec!["one two".to_owned(), "three".to_owned()]
            ),
        ]
    );
}

#[test]
fn multiline_joins_blocks() {
    let stages = r#"stage.multiline { firstline = "^START" }"#;
    let lines = ["before", "START a", "  more\r", "START b", "  end"];
    let out = run_stages(stages, &lines);
    assert_eq!(out[0].1, ["before", "START a\n  more", "START b\n  end"]);
    let bounded = r#"stage.multiline {
            firstline = "^START"
            max_lines = 2
        }"#;
    let out = run_stages(bounded, &["START", "1", "2", "3", "4"]);
    assert_eq!(out[0].1, ["START\n1", "2\n3", "4"]);
}

#[test]
fn multiline_keeps_a_deep_stack_trace_whole() {
    let stages = r#"stage.multiline { firstline = "^START" }"#;
    let frame = "x".repeat(150);
    for (frames, entries) in [(1024, 1), (2048, 2)] {
        let lines = [vec!["START"], vec![frame.as_str(); frames]].concat();
        assert_eq!(run_stages(stages, &lines)[0].1.len(), entries);
    }
}

#[test]
fn cri_joins_the_partial_lines_of_many_streams() {
    let streams = ["P a", "F b"].into_iter().flat_map(|part| {
        (0..500).map(move |pod| LokiStream {
            labels: [("pod", pod.to_string())].into_iter().collect(),
            entries: vec![LokiEntry {
                timestamp_nanoseconds: 1,
                line: format!("2026-01-07T10:00:00Z stdout {part}"),
                metadata: Vec::new(),
            }],
        })
    });
    let pipeline = build_pipeline("stage.cri { }").unwrap();
    let out = process_payload(&pipeline, &LokiPayload::new(streams.collect()));

    let entries = out.streams().iter().flat_map(|stream| &stream.entries);
    let lines: Vec<&str> = entries.map(|entry| entry.line.as_str()).collect();
    assert_eq!(lines, ["ab"; 500]);
}

/// Feeds a pipeline in rounds, keeping pending blocks between them.
struct PipelineDriver {
    pipeline: StagePipeline,
    pending_blocks: PendingBlocks,
    next: usize,
    start: Instant,
}

impl PipelineDriver {
    fn new(stages: &str) -> Self {
        Self {
            pipeline: build_pipeline(stages).unwrap(),
            pending_blocks: PendingBlocks::streaming(usize::MAX, protos::StateCharge::default()),
            next: 0,
            start: Instant::now(),
        }
    }

    /// Processes one record that arrives after `seconds`. Returns the output, the number of its
    /// lines still pending, and the lines of earlier records that are no longer pending.
    fn run(&mut self, seconds: u64, lines: &[&str]) -> (Vec<String>, usize, Vec<usize>) {
        let sets = Rc::default();
        let first = self.next;
        let loki = payload_of(lines);
        let lines: Vec<PipelineLine> =
            PipelineLine::from_stream(&loki.streams()[0], &sets, first).collect();
        self.next += lines.len();
        let now = self.start + Duration::from_secs(seconds);
        self.pending_blocks.begin(first..self.next, [now; 2]);
        let mut pass = PipelinePass::new(
            &mut self.pending_blocks,
            sets,
            super::StageMemory::Remaining(usize::MAX),
        );
        let out = super::run_pipeline(&self.pipeline, lines, &mut pass);
        let entries = out.streams().iter().flat_map(|stream| &stream.entries);
        let out = entries.map(|entry| entry.line.clone()).collect();
        let pending = (first..self.next).filter(|line| self.pending_blocks.has(*line));
        (
            out,
            pending.count(),
            Vec::from_iter(self.pending_blocks.end_round()),
        )
    }
}

#[test]
fn truncated_lines_release_their_memory() {
    let mut rounds = PipelineDriver::new(
        "stage.cri {
            max_partial_line_size          = 3
            max_partial_line_size_truncate = true
        }",
    );
    rounds.pending_blocks = PendingBlocks::streaming(10_000, protos::StateCharge::default());
    let part = format!("2026-01-07T10:00:00Z stdout P {}", "x".repeat(1000));
    for _ in 0..20 {
        assert_eq!(rounds.run(0, &[&part]).1, 1);
        assert_eq!(
            rounds.run(0, &["2026-01-07T10:00:00Z stdout F y"]).0,
            ["xxx"]
        );
    }
}

#[test]
fn endless_line_does_not_split_other_streams() {
    let mut rounds = PipelineDriver::new("stage.cri { }");
    rounds.pending_blocks = PendingBlocks::streaming(10_000, protos::StateCharge::default());
    let text = "x".repeat(20_000);
    let part = format!("2026-01-07T10:00:00Z stdout P {text}");
    assert_eq!(
        rounds.run(0, &["2026-01-07T10:00:00Z stderr P a", &part]).0,
        [text]
    );
    assert_eq!(
        rounds.run(0, &["2026-01-07T10:00:00Z stderr F b"]).0,
        ["ab"]
    );
}

#[test]
fn multiline_timeout_is_per_stream_and_from_last_line() {
    let stages = r#"stage.regex {
            expression = "^(?P<stream>\\w+)"
            labels_from_groups = true
        }
        stage.multiline { firstline = "START" }"#;
    let mut rounds = PipelineDriver::new(stages);
    let texts = |lines: &[&str]| lines.iter().map(|line| (*line).to_owned()).collect();
    assert_eq!(
        rounds.run(0, &["a START", "b START", "c x"]),
        (texts(&["c x"]), 2, vec![])
    );

    for second in 1..5 {
        let before = format!("a START {}", second - 1);
        let line = format!("a START {second}");
        let out = match second {
            1 => texts(&["a START"]),
            // The other stream has been idle for three seconds.
            3 => texts(&["b START", &before]),
            _ => texts(&[&before]),
        };
        let (found, pending, done) = rounds.run(second, &[&line]);
        let mut found = found;
        found.sort_by_key(|line| line.starts_with('a'));
        assert_eq!((found, pending), (out, 1), "{second}");
        // The first record had lines of both streams.
        let expected = match second {
            1 => vec![0],
            2 => vec![3],
            3 => vec![1, 4],
            _ => vec![5],
        };
        let mut done = done;
        done.sort_unstable();
        assert_eq!(done, expected, "{second}");
    }

    assert_eq!(rounds.run(6, &["a  more"]), (vec![], 1, vec![]));
    assert_eq!(rounds.run(8, &[]), (vec![], 0, vec![]));
    assert_eq!(rounds.run(9, &[]).0, ["a START 4\na  more"]);
    assert_eq!(
        rounds.run(10, &["a  late"]),
        (texts(&["a  late"]), 0, vec![])
    );
}

#[test]
fn partial_lines_are_joined_across_rounds() {
    let mut rounds = PipelineDriver::new("stage.cri { }");
    let part = |stream: &str, rest: &str| format!("2019-01-01T01:00:00Z {stream} {rest}");
    let one = part("stdout", "P one ");
    let two = part("stdout", "F two");
    let other = part("stderr", "F other");
    assert_eq!(
        rounds.run(0, &[&one, &other]),
        (vec!["other".to_owned()], 1, vec![])
    );
    assert_eq!(
        rounds.run(2, &[&two]),
        (vec!["one two".to_owned()], 0, vec![0])
    );
    // An incomplete line is flushed after the timeout.
    assert_eq!(rounds.run(3, &[&one]).1, 1);
    assert_eq!(rounds.run(5, &[&other]).0, ["other"]);
    assert_eq!(rounds.run(6, &[]).0, ["one "]);
    assert_eq!(rounds.run(6, &[&two]).0, ["two"]);
    let long = "x".repeat(16 << 10);
    let docker = |log: &str| format!(r#"{{"log":"{log}","stream":"stdout","time":""}}"#);
    let mut rounds = PipelineDriver::new("stage.docker { }");
    assert_eq!(rounds.run(0, &[&docker(&long)]).1, 1);
    let whole = format!("{long}end\n");
    assert_eq!(rounds.run(0, &[&docker("end\\n")]).0, [whole]);
    // A short line without a newline is complete.
    assert_eq!(rounds.run(0, &[&docker("panic")]).0, ["panic"]);
}

#[test]
fn only_joining_stages_queue_lines() {
    let joining = |stages: &str| {
        let arguments: Arguments = decode(&format!("forward_to = []\n{stages}")).unwrap();
        JoinScope::from_stages(&arguments.stages, &mut true)
    };
    let cri = r#"stage.static_labels { values = { a = "b" } }
        stage.match {
            selector = "{a=\"b\"}"
            stage.cri { }
        }"#;
    for (stages, expected) in [
        ("stage.decolorize { }", JoinScope::Nothing),
        (cri, JoinScope::Parts),
        ("stage.docker { }\nstage.decolorize { }", JoinScope::Parts),
        ("stage.decolorize { }\nstage.cri { }", JoinScope::Everything),
        (
            &format!("{cri}\nstage.multiline {{ firstline = \"a\" }}"),
            JoinScope::Everything,
        ),
    ] {
        assert_eq!(joining(stages), expected, "{stages}");
    }
}

#[test]
fn structured_metadata_tenant_and_pack() {
    let stages = r#"stage.logfmt { mapping = { trace = "", level = "" } }
        stage.structured_metadata { values = { trace = "", pod_name = "pod" } }"#;
    let out = process_payload(
        &build_pipeline(stages).unwrap(),
        &payload_of(&["trace=x level=a"]),
    );
    let stream = &out.streams()[0];
    let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    assert_eq!(stream.labels.to_string(), r#"{app="shop"}"#);
    assert_eq!(
        stream.entries[0].metadata,
        [pair("pod_name", "p1"), pair("trace", "x")]
    );

    let dropped = format!("{stages}\nstage.structured_metadata_drop {{ values = [\"trace\"] }}");
    assert_eq!(
        process_entry(&dropped, "trace=x").metadata,
        [pair("pod_name", "p1")]
    );

    let (labels, _) = process_line(r#"stage.tenant { label = "app" }"#, "x");
    assert_eq!(labels, r#"{__tenant_id__="shop", app="shop", pod="p1"}"#);
    let pack = r#"stage.static_labels { values = { zone = "a" } }
        stage.pack { labels = ["pod", "zone", "none"] }"#;
    let (labels, text) = process_line(pack, "x");
    assert_eq!(
        (labels.as_str(), text.as_str()),
        (r#"{app="shop"}"#, r#"{"pod":"p1","zone":"a","_entry":"x"}"#)
    );

    let pack = r#"stage.pack { labels = ["pod"] }"#;
    let (labels, text) = process_line(pack, "say \"<hi>\"");
    assert_eq!(labels, r#"{app="shop"}"#);
    assert_eq!(text, r#"{"pod":"p1","_entry":"say \"\u003chi\u003e\""}"#);
    assert!(process_entry(pack, "x").timestamp_nanoseconds > 1_000_000_000);
}

#[test]
fn decolorize_truncate_and_luhn_rewrite_text() {
    let coloured = "\u{1b}[31mred\u{1b}[0m and \u{1b}[1;32mgreen\u{1b}[m";
    assert_eq!(
        process_line("stage.decolorize { }", coloured).1,
        "red and green"
    );

    let truncate = r#"stage.truncate {
            rule {
                limit = "5B"
                suffix = "..."
            }
            rule {
                limit = "2B"
                source_type = "label"
                sources = ["app"]
            }
        }
        stage.labels { values = { truncated = "" } }"#;
    let (labels, text) = process_line(truncate, "abcdefgh");
    assert_eq!(text, "ab...");
    assert_eq!(labels, r#"{app="sh", pod="p1", truncated="label,line"}"#);

    for (stages, line, expected) in [
        (
            "stage.luhn { }",
            "card 4242424242424242.",
            "card **REDACTED**.",
        ),
        (
            "stage.luhn { }",
            "card 4242424242424241.",
            "card 4242424242424241.",
        ),
        (
            "stage.luhn { min_length = 20 }",
            "4242424242424242",
            "4242424242424242",
        ),
        (
            "stage.luhn {\n replacement = \"X\"\n delimiters = \"-\"\n}",
            "a 4242-4242-4242-4242 b",
            "a X b",
        ),
        (
            "stage.luhn { skip_regex = \"id=\\\\d+\" }",
            "id=4242424242424242 4242424242424242",
            "id=4242424242424242 **REDACTED**",
        ),
    ] {
        assert_eq!(process_line(stages, line).1, expected, "{stages}");
    }

    let out = run_stages(
        "stage.split_json { }",
        &[r#" [ {"a":1}, "b" ,null] "#, "[1", "[]"],
    );
    assert_eq!(out[0].1, [r#"{"a":1}"#, "\"b\"", "null", "[1"]);
    let pattern = r#"stage.pattern { pattern = "<_> <verb> <_>" }
        stage.labels { values = { verb = "" } }"#;
    assert!(process_line(pattern, "x GET /").0.contains("verb=\"GET\""));
}

#[test]
fn windows_event_messages_are_parsed() {
    let stages = |stage: &str| {
        format!(
            "stage.json {{ expressions = {{ message = \"\" }} }}
            stage.{stage} {{ }}
            stage.template {{
                source = \"out\"
                template = \"{{{{ .Key }}}}|{{{{ .Logon_Type }}}}|{{{{ .Description }}}}\"
            }}
            stage.output {{ source = \"out\" }}"
        )
    };
    let line =
        r#"{"message": "Hello\r\n there\r\n\r\nKey: value\r\n\r\nLogon:\r\n\tType:\t5\r\n"}"#;
    assert_eq!(
        process_line(&stages("windowsevent"), line).1,
        "value|5|Hello there"
    );
    assert_eq!(
        process_line(&stages("eventlogmessage"), line).1,
        "value|<no value>|<no value>"
    );
}

/// The names of the warnings after a logfmt line.
fn warning_names(stages: &str) -> Vec<String> {
    let arguments: Arguments = decode(&format!("forward_to = []\n{stages}")).unwrap();
    let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
    let ctx = ComponentContext::alone("loki.process.test", services);
    let pipeline = StagePipeline::new(&arguments.stages, &mut StageBuilder::new(&ctx)).unwrap();
    process_payload(&pipeline, &payload_of(&["level=info"]));
    let mut names = Vec::from_iter(
        ctx.states()
            .input_errors()
            .into_iter()
            .map(|state| state.name),
    );
    names.sort();
    names
}

#[test]
fn warnings_distinguish_rare_fields_and_survive_an_inserted_stage() {
    let stages = r#"stage.logfmt { mapping = { level = "", error = "" } }
        stage.regex { expression = "(?P<panic>panic)" }
        stage.labels { values = { error = "", level = "levle" } }"#;
    let names = warning_names(stages);
    assert_eq!(names.len(), 3, "{names:?}");
    assert_eq!(names[0], "absent field error of stage.labels");
    assert_eq!(names[2], "source levle of stage.labels");

    let inserted = r#"stage.regex { expression = "(?P<all>.+)" }"#;
    assert_eq!(warning_names(&format!("{inserted}\n{stages}")), names);
}

#[test]
fn metrics_stage_exposes_metrics() {
    let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
    let ctx = ComponentContext::alone("loki.process.metrics", services.clone());
    let mut builder = StageBuilder::new(&ctx);
    let stages = r#"forward_to = []
        stage.logfmt { mapping = { took = "", level = "" } }
        stage.metrics {
            metric.counter {
                name = "lines_total"
                description = "All lines"
                match_all = true
                action = "inc"
            }
            metric.counter {
                name = "errors"
                source = "level"
                value = "error"
                action = "inc"
            }
            metric.gauge {
                name = "last"
                source = "took"
                prefix = "my_"
                action = "set"
            }
            metric.histogram {
                name = "took"
                buckets = [1, 5]
            }
        }"#;

    let arguments: Arguments = decode(stages).unwrap();
    let pipeline = StagePipeline::new(&arguments.stages, &mut builder).unwrap();
    process_payload(
        &pipeline,
        &payload_of(&["took=0.5 level=error", "took=3s", "took=9"]),
    );
    let exposition = services.metrics().encode().unwrap();
    let labels = r#"{component_id="loki.process.metrics",component_path="/",app="shop",pod="p1""#;
    for row in [
        format!("loki_process_custom_lines_total{labels}}} 3"),
        format!("loki_process_custom_errors{labels}}} 1"),
        format!("my_last{labels}}} 9"),
        format!("loki_process_custom_took_count{labels}}} 3"),
        format!("loki_process_custom_took_sum{labels}}} 12.5"),
        labels.replace('{', "loki_process_custom_took_bucket{le=\"5.0\",") + "} 2",
        labels.replace('{', "loki_process_custom_took_bucket{le=\"+Inf\",") + "} 3",
    ] {
        assert!(exposition.contains(&row), "{row} is not in\n{exposition}");
    }

    // Metrics keep their values across a reload.
    let next = StagePipeline::new(&arguments.stages, &mut builder).unwrap();
    process_payload(&next, &payload_of(&["x"]));
    let exposition = services.metrics().encode().unwrap();
    assert!(exposition.contains(&format!("lines_total{labels}}} 4")));

    // Metrics removed from the configuration disappear immediately.
    builder.custom.keep(&["my_last".to_owned()].into());
    let exposition = services.metrics().encode().unwrap();
    assert!(exposition.contains("my_last{") && !exposition.contains("loki_process_custom_"));
}

#[test]
fn errors_name_the_invalid_argument() {
    for (stages, words) in [
        ("stage.json { }", "expressions"),
        (
            r#"stage.labels { values = encoding.from_json("{\"\": \"a\"}") }"#,
            "empty label name",
        ),
        (
            r#"stage.json { expressions = { a = "size(x)" } }"#,
            "unknown function",
        ),
        ("stage.regex { expression = \"(\" }", "expression"),
        ("stage.drop { }", "source"),
        (
            "stage.template {\n source = \"a\"\n template = \"{{ nofunction }}\"\n}",
            "nofunction",
        ),
        (
            "stage.match { selector = \"{a=\\\"b\\\"}\" }",
            "requires at least one stage",
        ),
        (
            "stage.match {\n selector = \"{a\"\n action = \"drop\"\n}",
            "selector",
        ),
        (
            "stage.limit {\n rate = 1\n burst = 1\n by_label_name = \"app\"\n}",
            "drop",
        ),
        ("stage.sampling { rate = 2 }", "between 0 and 1"),
        (
            "stage.timestamp {\n source = \"a\"\n format = \"Unix\"\n location = \"No/Where\"\n}",
            "No/Where",
        ),
        ("stage.tenant { }", "must be set"),
        ("stage.multiline { firstline = \"\" }", "firstline"),
        ("stage.bogus { }", "bogus"),
    ] {
        let error = build_pipeline(stages).err().unwrap_or_default();
        assert!(error.contains(words), "{stages}: {error}");
    }
}

#[test]
fn forgetting_a_label_value_keeps_other_components_counters() {
    let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
    let [one, other] = ["one", "other"].map(|name| {
        let ctx = ComponentContext::alone(&format!("loki.process.{name}"), services.clone());
        stage::DropCounters::new(&ctx).by_label("app")
    });
    for drops in [&one, &other] {
        drops.count("shop", 1);
    }
    one.forget("shop");
    let exposition = services.metrics().encode().unwrap();
    let lines = exposition.lines();
    let left: Vec<&str> = lines
        .filter(|line| line.starts_with("loki_process_dropped_lines_by_label_total{"))
        .collect();
    assert!(
        matches!(left[..], [line] if line.contains("loki.process.other")),
        "{left:?}"
    );
}

/// With a linear search per key, this takes minutes instead of a fraction of a second.
#[test]
fn line_with_many_keys_keeps_each_key_once() {
    const KEYS: usize = 100_000;
    let pairs: Vec<String> = (0..KEYS).map(|key| format!("k{key:06}=old")).collect();
    let line = format!("{} k000000=new", pairs.join(" "));
    let stages = r#"stage.logfmt { regex = ".*" }
        stage.structured_metadata { values = { k000001 = "k000000" } }
        stage.structured_metadata { regex = "^k" }"#;

    let metadata = process_entry(stages, &line).metadata;
    let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    assert_eq!(metadata.len(), KEYS);
    assert_eq!(
        metadata[..2],
        [pair("k000001", "old"), pair("k000000", "new")]
    );
}

#[test]
fn invalid_regular_expression_names_its_argument_once() {
    for (stage, argument) in [
        ("regex", "expression"),
        ("json", "regex"),
        ("multiline", "firstline"),
    ] {
        let error = build_pipeline(&format!("stage.{stage} {{\n{argument} = \"(\"\n}}"))
            .err()
            .unwrap();
        assert!(
            error.contains(&format!("{argument} \"(\" is not")),
            "{error}"
        );
    }
}
