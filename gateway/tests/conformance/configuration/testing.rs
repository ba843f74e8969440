//! `corten test`: the examples and the manual's tests pass, and failures are explained.

use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::Stdio,
};

use test_support::{capture, corten};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Runs the tests in a file or directory, and returns the exit code and all output.
fn run_tests(path: &Path, flags: &[&str]) -> (Option<i32>, String) {
    let (status, text) = capture(corten().arg("test").args(flags).arg(path));
    (status.code(), text)
}

/// Runs tests given as text, in a directory with the example configurations.
fn test_text(text: &str, flags: &[&str]) -> (Option<i32>, String) {
    let directory = tempfile::tempdir().unwrap();
    for file in list_examples("alloy") {
        fs::copy(&file, directory.path().join(file.file_name().unwrap())).unwrap();
    }
    let path = directory.path().join("a.test");
    fs::write(&path, text).unwrap();
    run_tests(&path, flags)
}

fn list_examples(ending: &str) -> Vec<PathBuf> {
    let files = fs::read_dir(Path::new(ROOT).join("examples")).unwrap();
    let files = files.map(|entry| entry.unwrap().path());
    let files = files.filter(|path| path.extension().is_some_and(|it| it == ending));
    files.collect()
}

#[test]
fn example_tests_pass() {
    let (code, output) = run_tests(&Path::new(ROOT).join("examples"), &[]);
    assert_eq!(code, Some(0), "{output}");
    for file in list_examples("test") {
        let mut command = corten();
        let formatted = command.args(["fmt", "--test"]).arg(&file).status();
        assert!(formatted.unwrap().success(), "{file:?} is not formatted");
    }
}

#[test]
fn log_budget_example_passes() {
    let directory = Path::new(ROOT).join("examples/log-budget");
    let (code, output) = run_tests(&directory, &["--stability.level=public-preview"]);
    assert_eq!(code, Some(0), "{output}");
    assert!(output.contains("3 passed"), "{output}");
}

#[test]
fn tests_in_the_manual_pass() {
    let manual =
        fs::read_to_string(Path::new(ROOT).join("docs/process/test-a-configuration.md")).unwrap();
    let tests: Vec<&str> = manual
        .split("```alloy\n")
        .skip(1)
        .filter_map(|rest| rest.split("```").next())
        .collect();
    assert!(tests.len() >= 3);
    for text in tests {
        let (code, output) = test_text(text, &[]);
        assert_eq!(code, Some(0), "{text}\n{output}");
    }
}

const LEVELS: &str = r#"
loki.process "levels" {
	forward_to = [loki.write.out.receiver]

	stage.logfmt {
		mapping = {level = ""}
	}

	stage.labels {
		values = {level = ""}
	}
}

loki.write "out" {
	endpoint {
		url = string.format("%s/loki/api/v1/push", sys.env("LOKI_OF_A_TEST"))
	}
}

test "good" {
	environment = {LOKI_OF_A_TEST = "http://loki:3100"}
	inputs      = {"loki.process.levels" = ["level=warn x"]}
	outputs     = {"loki.write.out" = [`{level="warn"} level=warn x`]}
}

test "bad" {
	environment = {LOKI_OF_A_TEST = "http://loki:3100"}
	inputs      = {"loki.process.levels" = ["level=warn x", "level=info y"]}
	outputs     = {"loki.write.out" = [`{level="info"} level=info y`, `{level="error"} level=warn x`]}
}
"#;

#[test]
fn failure_prints_a_diff() {
    let (code, output) = test_text(LEVELS, &[]);
    assert_eq!(code, Some(1), "{output}");
    for expected in [
        "a.test:20 good\n",
        "a.test:26 bad\n",
        "  - {level=\"error\"} level=warn x\n",
        "  + {level=\"warn\"} level=warn x\n",
        " ^^^^\n",
        "(1 as expected)",
        "1 passed, 1 failed",
    ] {
        assert!(
            output.contains(expected),
            "{expected:?} is not in\n{output}"
        );
    }
    assert_eq!(test_text(LEVELS, &["--run", "^goo"]).0, Some(0));
    let (code, output) = test_text(LEVELS, &["--format=junit"]);
    assert_eq!(code, Some(1));
    assert!(output.contains("tests=\"2\" failures=\"1\""), "{output}");
}

#[test]
fn unrunnable_tests_exit_with_2() {
    let process = "loki.process \"p\" {\n\tforward_to = []\n}\n";
    for (text, expected) in [
        ("test \"a\" {", "a.test:1"),
        ("test \"a\" { }", "no configuration"),
        ("config = \"none.alloy\"\ntest \"a\" { }", "none.alloy"),
        (
            &format!("{process}test \"a\" {{\n\toutputs = {{\"loki.process.q\" = []}}\n}}"),
            "did you mean",
        ),
        (
            "loki.process \"p\" { }\ntest \"a\" {\n\toutputs = {\"loki.process.p\" = []}\n}",
            "forward_to",
        ),
        (
            "import.http \"m\" { url = \"http://127.0.0.1:9\" }\ntest \"a\" {\n\toutputs = {\"x\" = []}\n}",
            "tests do not fetch",
        ),
        (LEVELS, "no test matches"),
    ] {
        let (code, output) = test_text(text, &["--run=^a$"]);
        assert_eq!(code, Some(2), "{text}\n{output}");
        assert!(
            output.contains(expected),
            "{expected:?} is not in\n{output}"
        );
    }
}

#[test]
fn files_of_mocked_components_may_be_missing() {
    let text = r#"
test "a_line_passes" {
	config  = "gateway.alloy"
	inputs  = {"otelcol.receiver.otlp.default" = ["a line"]}
	outputs = {
		"otelcol.exporter.otlp.stack"       = ["a line"],
		"otelcol.exporter.otlphttp.archive" = ["a line"],
	}
}
"#;
    let (code, output) = test_text(text, &[]);
    assert_eq!(code, Some(0), "{output}");
}

#[test]
fn remote_module_is_replaced_by_a_file() {
    let text = r#"
import.git "lib" {
	repository = "http://127.0.0.1:9/lib.git"
	path       = "levels.alloy"
}

lib.levels "apps" {
	forward_to = []
}

test "parsed" {
	modules = {"import.git.lib" = "MODULE"}
	inputs  = {"lib.levels.apps/loki.process.levels" = ["level=warn x"]}
	outputs = {"lib.levels.apps/loki.process.levels" = [`{level="warn"} level=warn x`]}
}
"#;
    let module = r#"
declare "levels" {
	argument "forward_to" { }

	loki.process "levels" {
		forward_to = argument.forward_to.value

		stage.logfmt {
			mapping = {level = ""}
		}

		stage.labels {
			values = {level = ""}
		}
	}
}
"#;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("levels.alloy");
    fs::write(&path, module).unwrap();
    let text = text.replace("MODULE", path.to_str().unwrap());
    let (code, output) = test_text(&text, &[]);
    assert_eq!(code, Some(0), "{output}");
    let (code, output) = test_text(&text.replace("import.git.lib\"", "import.git.lob\""), &[]);
    assert_eq!(code, Some(2), "{output}");
    assert!(output.contains("did you mean"), "{output}");
}

#[test]
fn shared_error_is_reported_once() {
    let text = "loki.process \"p\" { }\n\
        test \"a\" {\n\toutputs = {\"loki.process.p\" = []}\n}\n\
        test \"b\" {\n\toutputs = {\"loki.process.p\" = []}\n}";
    let (code, output) = test_text(text, &[]);
    assert_eq!(code, Some(2), "{output}");
    assert_eq!(output.matches("forward_to").count(), 1, "{output}");
    assert!(output.contains("same error as in test a"), "{output}");
}

#[test]
fn intervals_fire_at_exact_simulated_times() {
    let text = r#"
otelcol.connector.spanmetrics "red" {
	histogram {
		explicit { }
	}

	output { }
}

test "three_times" {
	inputs = {"otelcol.connector.spanmetrics.red" = [`{"resourceSpans": [{
		"resource": {"attributes": [{"key": "service.name", "value": {"stringValue": "shop"}}]},
		"scopeSpans": [{"spans": [{"name": "a"}]}]
	}]}`]}

	output {
		from     = "otelcol.connector.spanmetrics.red"
		at       = "190s"
		count    = 7
		contains = [
			"\"timeUnixNano\":\"1767225660000000000\"",
			"\"timeUnixNano\":\"1767225720000000000\"",
			"\"timeUnixNano\":\"1767225780000000000\"",
		]
	}
}
"#;
    let (code, output) = test_text(text, &[]);
    assert_eq!(code, Some(0), "{output}");
}

#[test]
fn clock_advances_only_as_specified() {
    let text = r#"
loki.process "p" {
	forward_to = []

	stage.drop {
		older_than = "1h"
	}

	stage.limit {
		rate  = 1
		burst = 1
		drop  = true
	}

	stage.template {
		source   = "now"
		template = "{{ now | date \"2006\" }}"
	}

	stage.labels {
		values = {now = ""}
	}
}

test "rates_and_dates" {
	time = "2031-05-01T00:00:00Z"

	input {
		to   = "loki.process.p"
		data = ["a", "b", `2031-04-30T22:00:00Z {} c`]
	}

	output {
		from = "loki.process.p"
		at   = "0s"
		data = [`{now="2031"} a`]
	}

	input {
		to   = "loki.process.p"
		at   = "2s"
		data = ["d"]
	}

	output {
		from = "loki.process.p"
		data = [`2031-05-01T00:00:02Z {now="2031"} d`]
		at   = "2s"
	}
}
"#;
    let (code, output) = test_text(text, &[]);
    assert_eq!(code, Some(0), "{output}");
}

#[test]
fn mocked_components_export_values_from_the_test() {
    let text = r#"
remote.http "path" {
	url = "http://127.0.0.1:9/path"
}

discovery.kubernetes "pods" {
	role = "pod"
}

discovery.relabel "pods" {
	targets = discovery.kubernetes.pods.targets

	rule {
		source_labels = ["__meta_kubernetes_pod_label_app"]
		regex         = "shop"
		action        = "keep"
	}

	rule {
		target_label = "__metrics_path__"
		replacement  = remote.http.path.content
	}
}

otelcol.processor.k8sattributes "pods" {
	output {
		logs = [otelcol.exporter.otlp.out.input]
	}
}

otelcol.exporter.otlp "out" {
	client {
		endpoint = "127.0.0.1:9"
	}

	sending_queue {
		enabled = false
	}
}

test "found" {
	input {
		to      = "remote.http.path"
		exports = {content = "/metrics/shop"}
	}

	input {
		to   = "discovery.kubernetes.pods"
		data = [
			{__address__ = "10.0.0.1:80", __meta_kubernetes_pod_label_app = "shop"},
			{__address__ = "10.0.0.2:80", __meta_kubernetes_pod_label_app = "till"},
		]
	}

	inputs  = {"otelcol.processor.k8sattributes.pods" = ["a line"]}
	outputs = {
		"discovery.relabel.pods" = [{__address__ = "10.0.0.1:80", __metrics_path__ = "/metrics/shop"}],
		"otelcol.exporter.otlp.out" = ["a line"],
	}
}
"#;
    let (code, output) = test_text(text, &[]);
    assert_eq!(code, Some(0), "{output}");
}

/// Runs `corten rehearse`, as the web UI does, and returns its output.
fn run_trial(before: &str, after: &str) -> serde_json::Value {
    let block = |stage: &str| {
        let head = "loki.process \"a\" {\n\tforward_to = [loki.echo.next.receiver]\n";
        format!("{head}\t{stage}\n}}\n")
    };
    let task = serde_json::json!({
        "component": "loki.process.a",
        "before": block(before),
        "after": block(after),
        "input": [r#"{job="a"} one"#, r#"{job="a"} two"#],
        "tenant": "",
    });
    let mut command = corten();
    command.arg("rehearse").env_clear();
    command.env("MIMALLOC_ARENA_EAGER_COMMIT", "0");
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut process = command.spawn().unwrap();
    let mut input = process.stdin.take().unwrap();
    input.write_all(task.to_string().as_bytes()).unwrap();
    drop(input);
    let output = process.wait_with_output().unwrap();
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn try_a_change_compares_before_and_after() {
    let drop = "stage.drop {\n\t\texpression = \"two\"\n\t}";
    let trial = run_trial("", drop);
    let one = r#"{job="a"} one"#;
    let two = r#"{job="a"} two"#;
    assert_eq!(
        trial["before"]["Ok"],
        serde_json::json!([one, two]),
        "{trial}"
    );
    assert_eq!(trial["after"]["Ok"], serde_json::json!([one]), "{trial}");

    let trial = run_trial("", "stage.dorp { }");
    assert_eq!(trial["found"][0]["line"], 3, "{trial}");
    assert!(trial["after"].is_null(), "{trial}");
}

#[cfg(feature = "kafka")]
#[test]
fn kafka_log_is_not_used() {
    let (passing, _) = LEVELS.split_once("test \"bad\"").unwrap();
    let text = format!("kafka_log {{ brokers = [\"127.0.0.1:1\"] }}\n{passing}");
    let (code, output) = test_text(&text, &[]);
    assert_eq!(code, Some(0), "{output}");
}
