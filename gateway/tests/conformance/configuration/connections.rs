//! The warnings about connections whose target cannot process the signal.

use corten::{app, graph::Stability};
use syntax::{Severity, SourceFile};
use test_support::{ReceiverGateway, capture, corten, free_port};

/// The messages of a valid configuration that contain `word`.
pub(super) fn warnings_with(word: &str, text: &str) -> Vec<String> {
    let found = app::check(Stability::Experimental, &[SourceFile::new("t.alloy", text)]);
    for diagnostic in found.iter() {
        assert_eq!(
            diagnostic.severity,
            Severity::Warning,
            "{diagnostic:?}\n{text}"
        );
    }
    let messages = found.iter().map(|found| found.message.clone());
    messages.filter(|message| message.contains(word)).collect()
}

const DEBUG: &str = "otelcol.exporter.debug \"out\" { }\n";
const OUTPUT: &str = "output {
    logs    = [otelcol.exporter.debug.out.input]
    metrics = [otelcol.exporter.debug.out.input]
    traces  = [otelcol.exporter.debug.out.input]
}";
const POLICY: &str = "policy {\nname = \"all\"\ntype = \"always_sample\"\n}";

/// A receiver that sends `signals` to `inputs`.
fn receiver(signals: &[&str], inputs: &str) -> String {
    let outputs: Vec<String> = signals
        .iter()
        .map(|signal| format!("{signal} = {inputs}"))
        .collect();
    let outputs = outputs.join("\n");
    format!(
        "otelcol.receiver.otlp \"in\" {{
            http {{ endpoint = \"127.0.0.1:4318\" }}
            output {{\n{outputs}\n}}
        }}\n"
    )
}

fn sampler(output: &str) -> String {
    format!("otelcol.processor.tail_sampling \"x\" {{\n{POLICY}\n{output}\n}}\n")
}

/// A request with one item.
fn request(signal: &str) -> &'static str {
    match signal {
        "logs" => {
            r#"{"resourceLogs":[{"scopeLogs":[{"logRecords":[{"body":{"stringValue":"a"}}]}]}]}"#
        }
        "metrics" => {
            r#"{"resourceMetrics":[{"scopeMetrics":[{"metrics":[{"name":"a","gauge":{"dataPoints":[{"asInt":"1"}]}}]}]}]}"#
        }
        _ => {
            r#"{"resourceSpans":[{"scopeSpans":[{"spans":[{"name":"a","traceId":"0102030405060708090a0b0c0d0e0f10","spanId":"0102030405060708"}]}]}]}"#
        }
    }
}

#[tokio::test]
async fn validate_warns_about_exactly_the_signals_that_are_refused() {
    let closed = format!("127.0.0.1:{}", free_port());
    let balancer = format!(
        "protocol {{\notlp {{\nclient {{ }}\n}}\n}}\nresolver {{\nstatic {{\nhostnames = [\"{closed}\"]\n}}\n}}"
    );
    let cases: [(&str, String, &[&str]); 7] = [
        (
            "processor.tail_sampling",
            format!("{POLICY}\n{OUTPUT}"),
            &["logs", "metrics"],
        ),
        (
            "processor.probabilistic_sampler",
            OUTPUT.to_owned(),
            &["metrics"],
        ),
        (
            "processor.deltatocumulative",
            OUTPUT.to_owned(),
            &["logs", "traces"],
        ),
        ("processor.batch", OUTPUT.to_owned(), &[]),
        (
            "connector.servicegraph",
            OUTPUT.to_owned(),
            &["logs", "metrics"],
        ),
        (
            "exporter.syslog",
            format!("endpoint = \"127.0.0.1\"\nport = {}", free_port()),
            &["metrics", "traces"],
        ),
        ("exporter.loadbalancing", balancer, &["metrics"]),
    ];
    for (name, body, refused) in cases {
        let signals = ["logs", "metrics", "traces"];
        let text = receiver(&signals, &format!("[otelcol.{name}.x.input]"))
            + &format!("otelcol.{name} \"x\" {{\n{body}\n}}\n{DEBUG}");
        let warnings = warnings_with(" sends ", &text);
        assert_eq!(warnings.len(), refused.len(), "{name}: {warnings:#?}");

        let directory = tempfile::tempdir().unwrap();
        let text = text.replace(":4318", ":PORT");
        let gateway = ReceiverGateway::start(directory.path(), &text, free_port()).await;
        for signal in signals {
            let headers = [("content-type", "application/json")];
            let path = format!("/v1/{signal}");
            let (status, body) = gateway.post(&path, &headers, request(signal)).await;
            let is_refused = refused.contains(&signal);
            let expected = if is_refused { 400 } else { 200 };
            assert_eq!(status.as_u16(), expected, "{name}, {signal}: {body}");

            let start = format!("otelcol.receiver.otlp.in sends {signal}, but otelcol.{name}.x ");
            let has_warning = warnings.iter().any(|warning| warning.starts_with(&start));
            assert_eq!(has_warning, is_refused, "{name}, {signal}: {warnings:#?}");
        }
        gateway.kill().await;
    }
}

#[test]
fn warning_states_what_happens_to_the_data() {
    for (name, body, signal, ending) in [
        (
            "exporter.loki",
            "forward_to = []",
            "traces",
            "accepts only logs, not traces, so they are dropped",
        ),
        (
            "exporter.prometheus",
            "forward_to = []",
            "logs",
            "accepts only metrics, not logs, so they are dropped",
        ),
        (
            "exporter.otlphttp",
            "client { endpoint = \"\" }\ntraces_endpoint = \"http://tempo\"",
            "logs",
            "does not accept logs with its endpoints, so they stay in its queue",
        ),
        (
            "exporter.awss3",
            "s3_uploader { s3_bucket = \"logs\" }\nmarshaler { type = \"body\" }",
            "traces",
            "does not accept traces with its output format, so their requests are refused",
        ),
        (
            "processor.batch",
            "output { traces = [otelcol.exporter.debug.out.input] }",
            "logs",
            "has no output for logs, so it cannot forward them",
        ),
    ] {
        let text = receiver(&[signal], &format!("[otelcol.{name}.x.input]"))
            + &format!("otelcol.{name} \"x\" {{\n{body}\n}}\n{DEBUG}");
        assert_eq!(
            warnings_with(" sends ", &text),
            [format!(
                "otelcol.receiver.otlp.in sends {signal}, but otelcol.{name}.x {ending}"
            )]
        );
    }
}

#[test]
fn empty_output_is_deliberate() {
    for (name, output) in [("processor.batch", "logs = []"), ("connector.forward", "")] {
        let text = receiver(&["logs"], &format!("[otelcol.{name}.x.input]"))
            + &format!("otelcol.{name} \"x\" {{\noutput {{ {output} }}\n}}\n");
        assert_eq!(warnings_with(" sends ", &text), [""; 0]);
    }
}

#[test]
fn connections_are_followed_through_modules_and_unknown_arguments() {
    let module = |logs: &str| {
        let source = receiver(&["logs"], "argument.to.value.logs")
            .replace("output {", "output {\ntraces = argument.to.value.traces");
        let sampler = sampler("output { traces = [otelcol.exporter.otlp.out.input] }");
        format!(
            "declare \"source\" {{\nargument \"to\" {{ }}\n{source}}}
            declare \"sampling\" {{
                {sampler}
                otelcol.exporter.otlp \"out\" {{
                    client {{ endpoint = sys.env(\"CORTEN_TEST_ABSENT\") }}
                }}
                export \"input\" {{ value = otelcol.processor.tail_sampling.x.input }}
            }}
            sampling \"a\" {{ }}
            source \"a\" {{
                to = {{logs = array.concat([], [{logs}]), traces = [sampling.a.input]}}
            }}\n{DEBUG}"
        )
    };
    assert_eq!(
        warnings_with(" sends ", &module("sampling.a.input")),
        ["source.a/otelcol.receiver.otlp.in sends logs, but \
          sampling.a/otelcol.processor.tail_sampling.x accepts only traces, not logs, so their \
          requests are refused"]
    );
    let correct = module("otelcol.exporter.debug.out.input");
    assert_eq!(warnings_with(" sends ", &correct), [""; 0]);
}

#[test]
fn sampler_accepts_logs_with_a_preview_argument_and_without_kafka_log() {
    const OTHER_LOGS: &str = "other_logs_to = [otelcol.exporter.debug.out.input]";
    let pipeline = |output: &str| {
        receiver(&["logs"], "[otelcol.processor.tail_sampling.x.input]")
            + &sampler(&format!("{OTHER_LOGS}\n{output}"))
            + DEBUG
    };
    assert_eq!(warnings_with(" sends ", &pipeline(OUTPUT)), [""; 0]);

    let with_kafka = pipeline(OUTPUT) + "kafka_log { brokers = [\"kafka:9092\"] }";
    for (stability, text, error) in [
        (
            Stability::GenerallyAvailable,
            pipeline(OUTPUT),
            "argument \"other_logs_to\" is at stability level \"public-preview\"",
        ),
        (
            Stability::Experimental,
            pipeline("output { }"),
            "other_logs_to needs output.logs",
        ),
        (
            Stability::Experimental,
            with_kafka,
            "cannot be used with kafka_log",
        ),
    ] {
        let found = app::check(stability, &[SourceFile::new("t.alloy", &text)]);
        let mut errors = found.iter().filter(|it| it.severity == Severity::Error);
        assert!(errors.any(|it| it.message.contains(error)), "{found:?}");
    }
}

#[test]
fn template_is_reported_once() {
    let text = format!(
        "foreach \"each\" {{
            collection = [1, 2, 3]
            var = \"item\"
            template {{
                otelcol.processor.batch \"b\" {{
                    output {{ logs = [otelcol.processor.tail_sampling.x.input] }}
                }}
            }}
        }}\n{}{DEBUG}",
        sampler(OUTPUT)
    );
    assert_eq!(warnings_with(" sends ", &text).len(), 1);
}

#[test]
fn collector_pipeline_gets_a_warning_and_exit_code_zero() {
    let yaml = "\
receivers:
  otlp: {protocols: {grpc: {}}}
processors:
  tail_sampling:
    policies: [{name: all, type: always_sample}]
exporters:
  debug: {}
service:
  pipelines:
    logs: {receivers: [otlp], processors: [tail_sampling], exporters: [debug]}
";
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("collector.yaml");
    std::fs::write(&file, yaml).unwrap();
    let arguments = ["validate", "--config.format=otelcol"];
    let (status, output) = capture(corten().args(arguments).arg(&file));
    assert!(status.success(), "{output}");
    assert!(output.contains("accepts only traces, not logs"), "{output}");
}
