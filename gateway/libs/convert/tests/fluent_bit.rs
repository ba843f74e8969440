//! Which Fluent Bit files run, and the IDs to which their queues and offsets belong.

use convert::{ConversionResult, Format};

const TAIL: &str = "[INPUT];Name tail;Path /a.log";
const LOKI: &str = "[OUTPUT];Name loki;Match *";

/// A semicolon is a line break.
fn convert(source: &str) -> ConversionResult {
    convert::convert(Format::Fluentbit, &source.replace(';', "\n"), &[], |_| true)
}

/// Returns the result with single spaces between its tokens.
#[track_caller]
fn run(source: &str) -> String {
    let conversion = convert(source);
    let text = conversion.runnable(false);
    let text = text.unwrap_or_else(|| panic!("{source}\n{}", conversion.report(false)));
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn components_with_state_keep_their_ids() {
    let text = run("[INPUT];Name systemd;[INPUT];Name kubernetes_events;\
        [INPUT];Name tail;Path /a;[INPUT];Name tail;Path /b;multiline.parser cri;\
        [INPUT];Name prometheus_scrape;Host a;Port 1;\
        [OUTPUT];Name loki;Match *;[OUTPUT];Name loki;Alias ${TEAM};Match *;\
        [OUTPUT];Name opentelemetry;Match *;[OUTPUT];Name opentelemetry;Match *;Grpc on;\
        [OUTPUT];Name prometheus_remote_write;Match *");
    for block in [
        r#"loki.source.journal "systemd""#,
        r#"loki.source.kubernetes_events "kubernetes_events""#,
        r#"otelcol.receiver.filelog "tail""#,
        r#"otelcol.receiver.filelog "tail_2""#,
        r#"loki.process "tail_2""#,
        r#"loki.write "loki""#,
        r#"loki.write "__TEAM_""#,
        r#"otelcol.exporter.otlphttp "opentelemetry""#,
        r#"otelcol.exporter.otlp "opentelemetry_2""#,
        r#"prometheus.remote_write "prometheus_remote_write""#,
    ] {
        assert!(text.contains(block), "{block} in {text}");
    }
    assert!(!text.contains(r#"loki.process "tail""#), "{text}");
}

#[test]
fn metrics_and_traces_reach_the_outputs_that_match_their_tags() {
    let text = run(
        "[INPUT];Name opentelemetry;[INPUT];Name node_exporter_metrics;Tag host;\
        [OUTPUT];Name opentelemetry;Match v1_traces;\
        [OUTPUT];Name prometheus_remote_write;Alias mimir;Match_Regex host|v1_metrics",
    );
    for route in [
        "traces = [otelcol.exporter.otlphttp.opentelemetry.input]",
        "metrics = [otelcol.exporter.prometheus.mimir.input]",
        r#"scrape_timeout = "5s" forward_to = [prometheus.remote_write.mimir.receiver]"#,
    ] {
        assert!(text.contains(route), "{route} in {text}");
    }
}

#[test]
fn journal_filters_keep_their_operator() {
    for (operator, expected) in [("Or", "A=1 + B=2"), ("And", "A=1 B=2")] {
        let text = run(&format!(
            "[INPUT];Name systemd;Systemd_Filter A=1;Systemd_Filter B=2;Systemd_Filter_Type {operator};{LOKI}"
        ));
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn settings_convert_exactly() {
    for (input, filter, output) in [
        ("", "", ""),
        ("Read_from_Head 1;Ignore_Older 1h30m", "", ""),
        ("Generic.Encoding GBK;DB /a.db;DB.Sync off", "", ""),
        ("Docker_Mode on;Multiline_Flush 5", "", ""),
        ("", "Name grep;Match *;Regex log (?!a)", ""),
        ("", "Name grep;Match *;Regex log ^[^[]", ""),
        ("", r"Name grep;Match *;Exclude log \bDEBUG\b", ""),
        ("", "Name modify;Match *;Move_To_Start a;Move_To_End b", ""),
        ("Tag app.*", "Name lua;Match db.*;Script a.lua", ""),
        ("", "Name grep;Regex log a", ""),
        ("", "", "Header X-Team a;Tenant_ID_Key team;Label_Keys a"),
        ("", "", "Host ${HOST:loki};HTTP_User a;Bearer_Token b"),
    ] {
        let section = if filter.is_empty() { "" } else { "[FILTER]" };
        let source = format!("{TAIL};{input};{section};{filter};{LOKI};{output}");
        let conversion = convert(&source);
        let report = conversion.report(false);
        assert!(conversion.accepted(false).is_some(), "{source}\n{report}");
    }
}

#[test]
fn approximations_fail_a_conversion_but_still_run() {
    for (sections, cause) in [
        ("Truncate_Long_Lines on", "split"),
        ("Read_from_Head maybe", "the default applies"),
        ("Read_from_Head ${UNSET_VARIABLE}", "read now"),
        ("Parser logfmt", "ships with"),
        ("[FILTER];Name throttle;Match *;Rate 5", "token bucket"),
        (
            "[FILTER];Name kubernetes;Match *;Use_Journal on",
            "`use_journal`",
        ),
        ("[FILTER];Name grep;Match a;Match *", "only the last"),
        ("[INPUT];Name syslog;Mode udp;Parser own", "RFC 3164"),
        ("[INPUT];Name kubernetes_events", "timestamps"),
        ("[INPUT];Name opentelemetry;Tag_Key a", "fixed tag"),
        (
            "[INPUT];Name fluentbit_metrics;[OUTPUT];Name prometheus_exporter;Match *",
            "not opened",
        ),
        ("[OUTPUT];Name loki;Match *;AWS_Auth false", "`aws_auth`"),
        (
            "Parser p;[PARSER];Name p;Format regex;Regex (?<a>[^[]*)",
            "Go syntax",
        ),
        ("[OUTPUT];Name loki;Match *;TLS maybe", "which is `off`"),
        ("[INPUT];Name tail", "no `path`"),
        ("[FILTER];Name parser;Match *;Key_Name log", "no `parser`"),
        (
            "[FILTER];Name parser;Match *;Parser json",
            "`log` is parsed",
        ),
        ("[OUTPUT];Name loki;Match *;Line_Format a", "lines are JSON"),
        (
            "[OUTPUT];Name loki;Match *;Labels ${UNSET:-a=b}",
            "read now",
        ),
        ("[OUTPUT];Name loki;Match *;Label_Keys $a[0]", "array index"),
    ] {
        let source = format!("{TAIL};{sections};{LOKI}");
        run(&source);
        let conversion = convert(&source);
        let report = conversion.report(false);
        assert!(report.contains(cause), "{source}\n{report}");
        assert_eq!(conversion.accepted(false), None, "{source}");
    }
}

#[test]
fn filters_that_are_not_converted_do_not_run() {
    for (sections, cause) in [
        (
            "[FILTER];Name grep;Match *;Logical_Op or;Regex a b;Exclude c d",
            "one filter for each kind",
        ),
        ("[FILTER];Name grep;Match *;Regex log (a", "nested classes"),
        (
            r"[FILTER];Name modify;Match *;Remove_Regex \bkey",
            "only ASCII",
        ),
        (
            "[OUTPUT];Name loki;Match *;Remove_Keys $b[0]",
            "cannot be removed",
        ),
        (
            "[FILTER];Name kubernetes;Match *;K8S-Logging.Exclude maybe",
            "`on` or `off`",
        ),
        (
            "[FILTER];Name kubernetes;Match *;Exclude_Path a",
            "`exclude_path`",
        ),
        (
            "[INPUT];Name forward;[FILTER];Name kubernetes;Match *;K8S-Logging.Exclude on;Kube_Tag_Prefix app.",
            "excluded ones would be sent",
        ),
    ] {
        let conversion = convert(&format!("{TAIL};{sections};{LOKI}"));
        let report = conversion.report(false);
        assert!(report.contains(cause), "{sections}\n{report}");
        assert_eq!(conversion.runnable(false), None, "{sections}");
    }
}

#[test]
fn files_that_would_expose_or_lose_data_do_not_run() {
    for source in [
        format!("{TAIL};Tag app.*;[FILTER];Name lua;Match app.var.*;{LOKI}"),
        format!(
            "{TAIL};[FILTER];Name rewrite_tag;Match *;Rule $a b new true;[FILTER];Name lua;Match new;{LOKI}"
        ),
        "[INPUT];Name node_exporter_metrics;[OUTPUT];Name prometheus_exporter".to_owned(),
    ] {
        assert_eq!(convert(&source).runnable(false), None, "{source}");
    }
}

#[test]
fn empty_file_runs_without_components() {
    for source in ["", " ;", "# none"] {
        assert!(!run(source).contains('{'), "{source}");
        assert_eq!(convert(source).accepted(false), None, "{source}");
    }
}

#[test]
fn node_name_limits_only_the_pods_of_local_logs() {
    for (input, is_local) in [(TAIL, true), ("[INPUT];Name forward", false)] {
        let text = run(&format!("{input};[FILTER];Name kubernetes;Match *;{LOKI}"));
        assert_eq!(text.contains(r#"sys.env("NODE_NAME")"#), is_local, "{text}");
    }
}

#[test]
fn path_identifies_the_pod_if_the_tag_does_not() {
    for (tag, uses_path) in [("kube", true), ("kube.*", false)] {
        let text = run(&format!(
            "[INPUT];Name tail;Tag {tag};Path /none/var/log/containers/*.log;\
             [FILTER];Name kubernetes;Match kube*;{LOKI}"
        ));
        for part in [
            r#""fluent.unparsed", "log.file.path"])"#,
            r#"ExtractPatterns(Concat(Split(attributes["log.file.path"]"#,
        ] {
            assert_eq!(text.contains(part), uses_path, "{part} in {text}");
        }
    }
}

#[test]
fn variable_in_a_switch_has_its_current_value() {
    let text = run(&format!("{TAIL};{LOKI};TLS ${{UNSET_VARIABLE:-on}}"));
    assert!(text.contains("https://127.0.0.1:3100"), "{text}");

    // Cargo sets this variable for every test.
    let source = format!("{TAIL};[OUTPUT];Name loki;Match ${{CARGO_PKG_NAME}}");
    assert!(run(&source).contains("^convert$"));
}

#[test]
fn stock_nginx_parser_applies_unless_it_is_redefined() {
    let source = format!("{TAIL};Parser nginx;{LOKI}");
    let own = ";[PARSER];Name nginx;Format regex;Regex (?<own>.*)";
    for (source, is_stock) in [(source.clone() + own, false), (source, true)] {
        assert_eq!(run(&source).contains("<referer>"), is_stock, "{source}");
        let report = convert(&source).report(false);
        assert_eq!(report.contains("ships with"), is_stock, "{report}");
    }
}
