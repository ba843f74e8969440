//! Diagnostics from validating configurations with the real components.

use corten::{alloy, app, graph::Stability};
use syntax::{Severity, SourceFile};
use test_support::Gateway;

/// The diagnostics, each as `line severity message`.
fn collect_diagnostics(text: &str) -> Vec<String> {
    let files = [SourceFile::new("t.alloy", text)];
    let found = app::check(Stability::GenerallyAvailable, &files);
    let line = |found: &syntax::Diagnostic| {
        let line = found.file.line_of(found.span.start);
        let message = std::iter::once(&found.message).chain(&found.notes);
        let message = message.cloned().collect::<Vec<_>>().join("; ");
        format!("{line} {} {message}", found.severity)
    };
    found.iter().map(line).collect()
}

/// Checks that the diagnostics match `expected` in order, with none left over.
fn assert_diagnostics(text: &str, expected: &[&str]) {
    let found = collect_diagnostics(text);
    assert_eq!(found.len(), expected.len(), "{text}\n{found:#?}");
    for (found, expected) in found.iter().zip(expected) {
        let words: Vec<&str> = expected.splitn(3, ' ').collect();
        let [line, severity, message] = words[..] else {
            panic!("{expected:?} is not a line, a severity and a message");
        };
        let is_present =
            found.starts_with(&format!("{line} {severity} ")) && found.contains(message);
        assert!(is_present, "{expected:?} is not {found:?} in\n{text}");
    }
}

const OUT: &str = "otelcol.exporter.debug \"out\" { }\n";

#[test]
fn missing_alloy_component_is_reported_once_and_checking_continues() {
    let text = "\
otelcol.exporter.datadog \"d\" { x = [otelcol.exporter.debug.y.input, otelcol.exporter.debug.f.input] }
otelcol.receiver.otlp \"in\" {
	grpc { }

	output {
		logs    = [otelcol.exporter.datadog.d.input, otelcol.exporter.nothing.x.input]
		metrics = [otelcol.exporter.datadog.d.input]
		traces  = [string.format(\"%s\", otelcol.exporter.datadog.d.input)]
	}
}
otelcol.exporter.datadgo \"e\" { }
otelcol.exporter.debug \"f\" { verbos = 1 }
";
    assert_diagnostics(
        text,
        &[
            "1 error otelcol.exporter.datadog is an Alloy component that Corten does not have yet",
            "1 error component \"otelcol.exporter.debug.y.input\" does not exist",
            "6 error component \"otelcol.exporter.nothing.x.input\" does not exist",
            "11 error did you mean \"otelcol.exporter.datadog\"?",
            "12 error unknown attribute \"verbos\"",
        ],
    );
    assert!(collect_diagnostics(text)[0].contains("its stability is community"));
}

#[test]
fn renamed_component_suggests_new_name() {
    assert_diagnostics(
        "otelcol.exporter.logging \"x\" { }\n",
        &["1 error did you mean \"otelcol.exporter.debug\"?"],
    );
}

#[test]
fn references_to_invalid_component_add_no_errors() {
    for refused in [
        "otelcol.exporter.otlp \"x\" { }",
        "otelcol.exporter.otlp \"x\" {\n\tclient { endpoint = \"tempo:x\" }\n}",
        "otelcol.exporter.otlp \"x\" {\n\tclient { endpoint = 1 + \"a\" }\n}",
    ] {
        let text = format!(
            "{refused}\notelcol.processor.batch \"b\" {{\n\toutput {{ \
             logs = [otelcol.exporter.otlp.x.input] }}\n}}\n"
        );
        assert_eq!(
            collect_diagnostics(&text).len(),
            1,
            "{text}\n{:#?}",
            collect_diagnostics(&text)
        );
    }
}

#[test]
fn wrong_handle_type_is_found_even_if_not_built() {
    let expected_type = "capsule(otelcol.Consumer), got capsule(otelcol.Handler)";
    for credentials in [
        // Built.
        "client_auth {\n\t\tusername = \"a\"\n\t\tpassword = \"b\"\n\t}",
        // Not built, because the file is missing.
        "htpasswd {\n\t\tfile = \"/nonexistent/users\"\n\t\tinline = \"\"\n\t}",
    ] {
        let text = format!(
            "otelcol.auth.basic \"a\" {{\n\t{credentials}\n}}\n{OUT}otelcol.processor.batch \"b\" \
             {{\n\toutput {{\n\t\tlogs = [otelcol.exporter.debug.out.input, \
             otelcol.auth.basic.a.handler]\n\t}}\n}}\n"
        );
        let found = collect_diagnostics(&text);
        let errors = found
            .iter()
            .filter(|found| found.split(' ').nth(1) == Some("error"));
        let errors: Vec<_> = errors.collect();
        assert_eq!(errors.len(), 1, "{found:#?}");
        assert!(errors[0].contains("logs[1] should be") && errors[0].contains(expected_type));
    }
    assert_diagnostics(
        "otelcol.processor.batch \"b\" {\n\toutput {\n\t\tlogs = [\"out\"]\n\t}\n}\n",
        &["3 error should be capsule(otelcol.Consumer), got string"],
    );
}

#[test]
fn missing_file_warns_and_skips_dependents() {
    let text = "\
local.file \"secret\" { filename = \"/nonexistent/secret\" }
otelcol.auth.bearer \"b\" { token = local.file.secret.content }
otelcol.exporter.otlp \"x\" {
	client {
		endpoint = \"tempo:4317\"
		auth     = otelcol.auth.bearer.b.handler

		tls {
			ca_file = \"/nonexistent/ca.crt\"
		}
	}
}
";
    assert_diagnostics(
        text,
        &[
            "1 warning cannot read /nonexistent/secret on this host",
            "9 warning cannot read /nonexistent/ca.crt on this host",
        ],
    );
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("secret");
    std::fs::write(&path, "\u{1}").unwrap();
    let there = text.replace("/nonexistent/secret", path.to_str().unwrap());
    let found = collect_diagnostics(&there);
    assert!(
        found[0].starts_with("2 error failed to build otelcol.auth.bearer.b"),
        "{found:#?}"
    );
}

#[test]
fn build_errors_are_reported() {
    assert_diagnostics(
        "otelcol.exporter.otlp \"x\" {\n\tclient { endpoint = \"tempo:x\" }\n}\n",
        &["1 error is not a valid address: expected host:port"],
    );
    let cycle = "local.file \"a\" { filename = local.file.b.content }\n\
                 local.file \"b\" { filename = local.file.a.content }\n";
    assert_diagnostics(
        cycle,
        &["1 error cycle: local.file.a, local.file.b, local.file.a"],
    );
}

#[test]
fn deprecated_function_names_warn() {
    let text = "local.file \"a\" {\n\tfilename = env(\"PATH\") + \"/nonexistent\"\n}\n";
    let found = collect_diagnostics(text);
    assert!(
        found.len() == 2 && found[0].contains("2 warning \"env\""),
        "{found:#?}"
    );
    let files = [SourceFile::new("t", text)];
    let found = app::check(Stability::GenerallyAvailable, &files);
    assert!(
        found
            .iter()
            .all(|found| found.severity == Severity::Warning)
    );
}

#[test]
fn unset_variable_warns_and_skips_dependents() {
    let text = "\
otelcol.exporter.otlp \"x\" {
	client {
		endpoint = sys.env(\"CORTEN_TEST_ABSENT\") + \":4317\"
	}

	timeout = sys.env(\"PATH\")
}
";
    assert_diagnostics(
        text,
        &[
            "3 warning the variable CORTEN_TEST_ABSENT is not set on this host",
            "6 error timeout",
        ],
    );
}

#[tokio::test]
async fn failed_start_names_the_unset_variable() {
    let directory = tempfile::tempdir().unwrap();
    let text = "\
otelcol.auth.basic \"login\" {
	username = \"application\"
	password = sys.env(\"CORTEN_TEST_ABSENT\")
}
";
    assert!(Gateway::start(directory.path(), text, &[]).await.is_err());
    let log = std::fs::read_to_string(directory.path().join("log")).unwrap();
    assert!(log.contains("CORTEN_TEST_ABSENT is not set"), "{log}");
}

#[test]
fn error_that_depends_on_an_optional_variable_is_a_warning() {
    let text = "\
otelcol.exporter.otlphttp \"x\" {
	client {
		endpoint = coalesce(sys.env(\"CORTEN_TEST_ABSENT\"), \"tempo:4318\")
	}
}
";
    assert_diagnostics(text, &["1 warning optional variables are not set"]);

    let other_error = "otelcol.exporter.debug \"y\" { verbos = 1 }\n";
    assert_diagnostics(
        &format!("{text}{other_error}"),
        &["1 warning is not a valid URL", "6 error verbos"],
    );
}

#[test]
fn backend_urls_of_the_deployment_examples_are_checked() {
    for example in ["gateway", "agent"] {
        let path = format!("../examples/deployment/{example}.alloy");
        let text = std::fs::read_to_string(path).unwrap();
        let reports_url = |text: &str| {
            let found = collect_diagnostics(text);
            found.iter().any(|line| line.contains("invalid port"))
        };
        assert!(!reports_url(&text), "{example}");
        assert!(
            reports_url(&text.replace(":4318\"", ":43l8\"")),
            "{example}"
        );
    }
}

#[test]
fn invalid_port_is_reported() {
    for port in ["43l8", "65536"] {
        for (block, severity) in [
            (
                r#"otelcol.exporter.otlphttp "x" { client { endpoint = "URL" } }"#,
                "error",
            ),
            (
                r#"prometheus.remote_write "x" { endpoint { url = "URL" } }"#,
                "warning",
            ),
            (r#"loki.write "x" { endpoint { url = "URL" } }"#, "warning"),
            (
                r#"pyroscope.write "x" { endpoint { url = "URL" } }"#,
                "warning",
            ),
            (r#"discovery.http "x" { url = "URL" }"#, "warning"),
            (
                r#"discovery.http "x" { url = "http://a"
                proxy_url = "URL" }"#,
                "error",
            ),
        ] {
            let found =
                collect_diagnostics(&block.replace("URL", &format!("http://backend:{port}")));
            let is_expected =
                |line: &String| line.contains(severity) && line.contains("has an invalid port");
            assert!(found.iter().any(is_expected), "{block}\n{found:#?}");
        }
    }
}

#[test]
fn each_invalid_statement_is_reported_at_its_line() {
    let text = "\
otelcol.processor.transform \"t\" {
	log_statements {
		context    = \"log\"
		statements = [
			`sett(body, 1)`,
			`set(body, 1)`,
			`set(bodi, 1)`,
		]
	}

	output { }
}
";
    assert_diagnostics(text, &["5 error sett", "7 error bodi"]);
}

#[test]
fn excluded_components_give_the_reason() {
    let text = "prometheus.exporter.windows \"w\" { }\nprometheus.exporter.snowflake \"s\" { }\n";
    assert_diagnostics(
        text,
        &["1 error requires Windows", "2 error a paid service"],
    );
}

#[test]
fn missing_module_skips_its_uses() {
    let text = "\
import.file \"lib\" { filename = \"/nonexistent/lib.alloy\" }
lib.backend \"x\" { url = 1 }
otelcol.receiver.otlp \"in\" {
	grpc { }

	output {
		logs = [lib.backend.x.input]
	}
}
";
    assert_diagnostics(text, &["1 warning cannot read /nonexistent/lib.alloy"]);
}

#[test]
fn remote_sources_are_checked_without_fetching() {
    let text = "\
remotecfg {
	url            = \"http://nowhere.invalid\"
	poll_frequency = \"5s\"
	atributes      = { }
}
import.git \"a\" {
	repository = \"https://nowhere.invalid/a.git\"
	path       = \"modules\"
}
import.git \"b\" {
	repository = \"git://nowhere.invalid/b.git\"
	path       = \"modules\"
}
import.git \"c\" {
	repository = \"https://nowhere.invalid/c.git\"
	revision   = \"HEAD\"
	path       = \"modules\"
}
import.git \"d\" {
	repository = \"https://nowhere.invalid/c.git\"
}
a.pipe \"x\" {
	anything = otelcol.exporter.debug.absent.input
}
";
    assert_diagnostics(
        text,
        &[
            "3 error poll_frequency must be at least \"10s\"",
            "4 error unknown attribute \"atributes\"",
            "11 error repository has the unsupported scheme git",
            "16 error revision cannot be a special Git reference",
            "19 error missing required attribute \"path\"",
            "23 error component \"otelcol.exporter.debug.absent.input\" does not exist",
        ],
    );
}

/// A configuration that starts in Alloy must start here, so an ignored argument is a warning and
/// not an error.
#[test]
fn ignored_arguments_warn_with_reason() {
    let endpoint = "url = \"http://127.0.0.1:3100/loki/api/v1/push\"";
    for (text, expected) in [
        (
            format!(
                "loki.write \"l\" {{\n\tendpoint {{\n\t\t{endpoint}\n\t\tqueue_config {{\n\t\t\t\
                 drain_timeout = \"15s\"\n\t\t}}\n\t}}\n\twal {{\n\t\tenabled = false\n\t\t\
                 max_segment_age = \"1h\"\n\t}}\n}}\n"
            ),
            &[
                "9 warning enabled has no effect: lines are always written to disk",
                "10 warning max_segment_age has no effect: unsent lines stay",
            ][..],
        ),
        (
            "otelcol.storage.file \"q\" {\n\tdirectory = \"/queue\"\n\tfsync = true\n}\n".to_owned(),
            &["3 warning fsync has no effect: the WAL always syncs data before acknowledging it"],
        ),
        (
            "local.file_match \"m\" {\n\tpath_targets = [\n\t\t{\"__path__\" = \"/nowhere/*.log\"},\n\t\t\
             {\"__path_exclude__\" = \"/nowhere/a.log\"},\n\t]\n}\n"
                .to_owned(),
            &["2 warning path_targets has a target without __path__"],
        ),
        (
            "otelcol.exporter.otlp \"o\" {\n\tclient {\n\t\tendpoint = \"https://tempo/otlp\"\n\n\t\t\
             tls {\n\t\t\tmin_version = \"1.0\"\n\t\t}\n\t}\n}\n"
                .to_owned(),
            &[
                "3 warning endpoint has a path, which is ignored",
                "6 warning the oldest supported version is TLS 1.2",
            ],
        ),
        (
            "prometheus.remote_write \"w\" {\n\tendpoint {\n\t\turl = \
             \"http://user:password@127.0.0.1:9009/api/v1/push\"\n\t\tround_robin_dns = true\n\t}\n}\n"
                .to_owned(),
            &["4 warning round_robin_dns has no effect: a connection is kept to one address"],
        ),
        (
            "prometheus.remote_write \"w\" {\n\tendpoint {\n\t\turl = \"\"\n\t}\n}\n".to_owned(),
            &["3 warning url is not a valid URL"],
        ),
    ] {
        assert_diagnostics(&text, expected);
    }
}

#[test]
fn report_has_one_line_per_component() {
    let text = "\
loki.source.file \"a\" {
	targets    = []
	forward_to = [loki.relabel.b.receiver]
}

loki.relabel \"b\" {
	forward_to = []
}

declare \"c\" {
	prometheus.scrape \"d\" {
		targets        = []
		forward_to     = []
		scrape_classic = 1
	}
}

beyla.ebpf \"e\" { }
";
    let files = [SourceFile::new("t.alloy", text)];
    let found = app::check(Stability::GenerallyAvailable, &files);
    let lines: Vec<_> = alloy::report(&files, &found)
        .iter()
        .map(ToString::to_string)
        .collect();
    let expected = [
        "t.alloy:1: loki.source.file.a: different from Alloy: files are identified",
        "t.alloy:6: loki.relabel.b: same as Alloy",
        "t.alloy:11: prometheus.scrape.d: different from Alloy: unknown attribute",
        "t.alloy:18: beyla.ebpf.e: missing in Corten: run Beyla standalone",
    ];
    assert_eq!(lines.len(), expected.len(), "{lines:#?}");
    for (line, expected) in lines.iter().zip(expected) {
        assert!(line.starts_with(expected), "{line}");
    }
}

#[cfg(feature = "ebpf")]
#[test]
fn default_that_cannot_be_honoured_is_a_warning() {
    let warnings = |arguments: &str| {
        let text = format!("pyroscope.ebpf \"a\" {{\nforward_to = []\n{arguments}}}\n");
        app::check(
            Stability::GenerallyAvailable,
            &[SourceFile::new("t.alloy", text)],
        )
        .render()
    };
    assert!(warnings("").contains("is true by default"));
    let languages = ["python", "ruby", "perl", "php", "hotspot", "v8", "dotnet"];
    assert_eq!(
        warnings(
            &languages
                .map(|it| format!("{it}_enabled = false\n"))
                .concat()
        ),
        ""
    );
}

#[test]
fn unknown_prober_is_a_warning() {
    let text = r#"prometheus.exporter.blackbox "a" {
        config  = "modules: {http_2xx: {prober: HTTP}}"
        targets = [{name = "a", address = "127.0.0.1:1"}]
    }"#;
    let found = app::check(
        Stability::GenerallyAvailable,
        &[SourceFile::new("t.alloy", text)],
    );
    assert!(!found.has_errors() && found.render().contains("whose prober is not"));
}

#[test]
fn profiles_for_a_component_that_cannot_process_them_fail_the_load() {
    let text = r#"otelcol.receiver.otlp "in" {
    grpc { }
    output { profiles = [otelcol.exporter.loki.out.input] }
}
otelcol.exporter.loki "out" { forward_to = [] }
"#;
    let found = collect_diagnostics(text).join("\n");
    assert!(
        found.contains("otelcol.exporter.loki.out, which cannot process OTLP profiles"),
        "{found}"
    );
}

#[test]
fn routing_by_trace_id_gets_a_hint_unless_whole_traces_may_be_needed() {
    let components = r#"
        otelcol.exporter.otlphttp "out" {
            client { endpoint = "http://tempo:4318" }
        }
        otelcol.processor.batch "to_graph" {
            output { traces = [otelcol.connector.servicegraph.graph.input] }
        }
        otelcol.connector.servicegraph "graph" {
            output { metrics = [otelcol.exporter.otlphttp.out.input] }
        }
        declare "sampler" {
            argument "next" { }
            otelcol.processor.tail_sampling "all" {
                policy {
                    name = "all"
                    type = "always_sample"
                }
                output { traces = argument.next.value }
            }
            export "input" { value = otelcol.processor.tail_sampling.all.input }
        }
        otelcol.processor.tail_sampling "clustered" {
            policy {
                name = "all"
                type = "always_sample"
            }
            clustering { enabled = true }
            output { traces = [otelcol.processor.batch.to_graph.input] }
        }
        sampler "local" { next = [otelcol.exporter.otlphttp.out.input] }
        import.http "library" { url = "http://127.0.0.1:1/library.alloy" }
        library.pipeline "unread" { }
    "#;
    let enabled = "enabled = true";
    let to_exporter = "traces = [otelcol.exporter.otlphttp.out.input]";
    for (clustering, output, has_hint) in [
        (enabled, to_exporter, true),
        ("enabled = false", to_exporter, false),
        ("enabled = true\ntraces_by = \"none\"", to_exporter, false),
        (
            "enabled = true\ntraces_by = \"trace_id\"",
            to_exporter,
            false,
        ),
        (
            enabled,
            "traces = []\nlogs = [otelcol.exporter.otlphttp.out.input]",
            false,
        ),
        (
            enabled,
            "traces = [otelcol.processor.batch.to_graph.input]",
            false,
        ),
        (enabled, "traces = [sampler.local.input]", false),
        (
            enabled,
            "traces = [otelcol.processor.tail_sampling.clustered.input]",
            true,
        ),
        (
            enabled,
            "traces = [otelcol.processor.tail_sampling.clustered.input, otelcol.processor.batch.to_graph.input]",
            false,
        ),
        (enabled, "traces = [library.pipeline.unread.input]", false),
    ] {
        let receiver = format!(
            "otelcol.receiver.otlp \"in\" {{\ngrpc {{ }}\nclustering {{\n{clustering}\n}}\noutput {{\n{output}\n}}\n}}"
        );
        let files = [SourceFile::new(
            "t.alloy",
            format!("{receiver}{components}"),
        )];
        let found = app::check(Stability::GenerallyAvailable, &files);
        let report = found.render();
        assert!(!found.has_errors(), "{report}");
        assert_eq!(
            report.contains("needs whole traces"),
            has_hint,
            "{receiver}"
        );
    }
}
