//! Settings that have no exact equivalent must fail the conversion and name the cause.

use convert::{DiagnosticLevel, Format, convert};

/// Asserts that the conversion fails with `cause`, or succeeds if `cause` is empty.
#[track_caller]
fn check(format: Format, source: &str, cause: &str) {
    let conversion = convert(format, source, &[], |_| true);
    let report = conversion.report(false);
    if cause.is_empty() {
        assert!(conversion.accepted(false).is_some(), "{source}\n{report}");
    } else {
        let mut diagnostics = conversion.diagnostics.iter();
        let is_reported = diagnostics
            .any(|it| it.level >= DiagnosticLevel::Inexact && it.message.contains(cause));
        assert!(is_reported, "expected {cause:?} for\n{source}\n{report}");
    }
}

/// Asserts that `cause` fails the conversion, but does not stop a gateway that runs the file.
#[track_caller]
fn check_inexact(format: Format, source: &str, cause: &str) {
    let conversion = convert(format, source, &[], |_| true);
    let report = conversion.report(false);
    assert!(
        report.contains(cause) && conversion.accepted(false).is_none(),
        "{source}\n{report}"
    );
    assert!(conversion.runnable(false).is_some(), "{source}\n{report}");
}

/// Asserts that `cause` also stops a gateway that runs the file.
#[track_caller]
fn check_error(format: Format, source: &str, cause: &str) {
    let conversion = convert(format, source, &[], |_| true);
    let mut diagnostics = conversion.diagnostics.iter();
    let is_reported =
        diagnostics.any(|it| it.level == DiagnosticLevel::Error && it.message.contains(cause));
    assert!(
        is_reported,
        "expected {cause:?} for\n{source}\n{}",
        conversion.report(false)
    );
}

fn vector(transform: &str, sink: &str) -> String {
    format!(
        "sources:\n  in: {{type: file, include: [a.log]}}\n\
         transforms:\n  step: {{inputs: [in], {transform}}}\n\
         sinks:\n  out: {{type: loki, inputs: [step], endpoint: 'http://loki', {sink}}}\n"
    )
}

const TEXT_SINK: &str = "labels: {env: '{{ env }}'}, encoding: {codec: text}";

#[test]
fn vrl_statements() {
    for (program, cause) in [
        (". |= parse_json!(.message)", ""),
        (r#".a = "b"; .env = upcase(.a)"#, ""),
        ("line = parse_json!(.message); .env = line.env", ""),
        (r#".env = "prod"; del(.password)"#, ""),
        (r#".timestamp = parse_timestamp!(.at, format: "%+")"#, ""),
        (". = parse_json!(.message)", "discards the message"),
        (r#". |= parse_json!(.message); .env = "prod""#, "undoes it"),
        (
            ".message = parse_json(.message) ?? .message",
            "no equivalent",
        ),
        (".message = parse_json!(.message)", "no equivalent"),
        (r#".message = "masked""#, "no equivalent"),
        (".message = .safe", "keeps the original line"),
        ("del(.message)", "no equivalent"),
        (r#". |= parse_key_value!(.message, ":")"#, "no equivalent"),
        (". = merge(.a, parse_json!(.message))", "no equivalent"),
        (r#".env = "{{ a }}""#, "no equivalent"),
        ("assert!(.a == 1)", "no equivalent"),
        (
            r#".timestamp = parse_timestamp!(.at, "%F %T")"#,
            "UTC offset",
        ),
        (".env = .offset", "not available"),
    ] {
        let remap = format!("type: remap, source: '{program}'");
        check(Format::Vector, &vector(&remap, TEXT_SINK), cause);
    }
}

#[test]
fn vector_masking_fails_if_the_sink_encodes_fields() {
    let sink = "labels: {job: a}, encoding: {codec: json}";
    for program in [r#".password = "masked""#, "del(.password)"] {
        let source = vector(&format!("type: remap, source: '{program}'"), sink);
        check(Format::Vector, &source, "without this change");
        check(Format::Vector, &source, "`codec`");
    }
}

#[test]
fn vector_transform_and_sink_options() {
    let pass = "type: filter, condition: 'true'";

    for (transform, sink, cause) in [
        (pass, TEXT_SINK, ""),
        (
            "type: remap, drop_on_error: true, source: '.a = 1'",
            TEXT_SINK,
            "drop_on_error",
        ),
        (
            "type: sample, rate: 2, key_field: a",
            TEXT_SINK,
            "key_field",
        ),
        (
            "type: throttle, threshold: 1, window_secs: 1, key_field: '{{ a }}{{ b }}'",
            TEXT_SINK,
            "key_field",
        ),
        (
            "type: filter, condition: {type: datadog_search, source: 'true'}",
            TEXT_SINK,
            "condition",
        ),
        (
            r#"type: filter, condition: '.a == "${A}"'"#,
            TEXT_SINK,
            "condition",
        ),
        (pass, "tenant_id: 'team-{{ a }}'", "tenant_id"),
        (pass, "labels: {day: '%F'}", "time formats"),
        (pass, "labels: {at: '{{ timestamp }}'}", "not available"),
        (
            pass,
            "labels: {a: '{{ a.b }}', b: '{{ a_b }}'}",
            "same label",
        ),
        (pass, "proxy: {http: 'http://proxy'}", "proxy"),
        (pass, "tls: {verify_hostname: false}", "verify_hostname"),
    ] {
        check(Format::Vector, &vector(transform, sink), cause);
    }
}

#[test]
fn vector_variables_may_be_unquoted_in_flow_collections() {
    let source = "sources:\n  in: {type: file, include: [${A}, ${B:-/b.log}]}\n";
    let conversion = convert(Format::Vector, source, &[], |_| true);
    let text = conversion.accepted(false).unwrap();
    assert!(text.contains(r#"sys.env("A")"#), "{text}");
    assert!(
        text.contains(r#"coalesce(sys.env("B"), "/b.log")"#),
        "{text}"
    );
}

#[test]
fn vector_wildcards_match_other_components_only() {
    let convert_with_input = |input: &str| {
        let source = format!(
            "sources:\n  app_logs_in: {{type: file, include: [a.log]}}\n\
             transforms:\n  app_logs_step: {{inputs: ['{input}'], type: remap, source: '.env = \"a\"'}}\n\
             sinks:\n  out: {{type: loki, inputs: [app_logs_step], endpoint: 'http://loki', {TEXT_SINK}}}\n"
        );
        let conversion = convert(Format::Vector, &source, &[], |_| true);
        conversion.accepted(false).map(|text| text.to_owned())
    };

    let expected = convert_with_input("app_logs_in");
    assert!(expected.is_some());
    for wildcard in ["*", "app_*", "*_in", "*_logs_*", "app_logs_i?"] {
        assert_eq!(convert_with_input(wildcard), expected, "{wildcard}");
    }
    assert_eq!(convert_with_input("*_step"), None);
}

#[test]
fn vector_wildcards_match_named_outputs() {
    let convert_with_inputs = |inputs: &str, reroute_unmatched: bool| {
        let source = format!(
            "sources:\n  app_errors: {{type: file, include: [a.log]}}\n  web: {{type: file, include: [b.log]}}\n\
             transforms:\n  split: {{inputs: [web], type: route, reroute_unmatched: {reroute_unmatched}, \
             route: {{web_errors: '.file == \"a\"', web_info: '.file == \"b\"'}}}}\n\
             sinks:\n  out: {{type: loki, inputs: [{inputs}], endpoint: 'http://loki', {TEXT_SINK}}}\n"
        );
        let conversion = convert(Format::Vector, &source, &[], |_| true);
        conversion.accepted(false).map(|text| text.to_owned())
    };

    for (wildcard, names) in [
        ("'*_errors'", "app_errors, split.web_errors"),
        ("'split.*'", "split.web_errors, split.web_info"),
        ("'split.web_[!e]nfo'", "split.web_info"),
    ] {
        let expected = convert_with_inputs(names, false);
        assert!(expected.is_some(), "{names}");
        assert_eq!(convert_with_inputs(wildcard, false), expected, "{wildcard}");
    }
    // This includes `_unmatched`, which cannot be converted.
    assert_eq!(convert_with_inputs("'split.*'", true), None);
}

#[test]
fn prometheus_rules_that_remove_job() {
    for (rule, cause) in [
        ("{action: labeldrop, regex: 'j.b'}", "`job` label"),
        ("{action: labelkeep, regex: '__.*'}", "`job` label"),
        ("{action: labeldrop, regex: pod}", ""),
    ] {
        let source = format!("scrape_configs: [{{job_name: a, relabel_configs: [{rule}]}}]");
        check(Format::Prometheus, &source, cause);
    }
}

#[test]
fn approximations_fail_a_conversion_but_still_run() {
    let pass = "type: filter, condition: 'true'";
    let pushed = "service: {telemetry: {metrics: {readers: [{periodic: {}}]}}}";

    for (format, source, cause) in [
        (
            Format::Vector,
            vector("type: sample, rate: 2", TEXT_SINK),
            "at random",
        ),
        (
            Format::Vector,
            vector(pass, "out_of_order_action: drop"),
            "out_of_order_action",
        ),
        (
            Format::Vector,
            "sources: {a: {type: prometheus_scrape}}".to_owned(),
            "`job`",
        ),
        (
            Format::Vector,
            vector(
                "type: remap, source: '. = parse_json!(.message)'",
                "encoding: {codec: json}",
            ),
            "`codec`",
        ),
        (Format::Otelcol, pushed.to_owned(), "reader"),
    ] {
        check_inexact(format, &source, cause);
    }
}

#[test]
fn vector_approximations() {
    for (program, cause) in [
        (". |= parse_json!(.message); .env = .host", "skips it"),
        (r#".b = downcase!(.c); .env = "a""#, "skips it"),
        (r#".env = "a"; .b = downcase!(.c)"#, "undoes"),
        (r#".env = "a"; .env = .b"#, "old value"),
        ("a = parse_json!(.message); .env = .a.env", "same name"),
        (
            "a = parse_json!(.message); a = parse_json!(.message)",
            "same name",
        ),
        (". |= parse_logfmt!(.message)", "single quotes"),
        (r". |= parse_regex!(.message, r''(?P<env>\w+)'')", "ASCII"),
    ] {
        let remap = format!("type: remap, source: '{program}'");
        check_inexact(Format::Vector, &vector(&remap, TEXT_SINK), cause);
    }

    let throttle = "type: throttle, threshold: 1, window_secs: 1, key_field: '{{ a }}'";
    check_inexact(Format::Vector, &vector(throttle, TEXT_SINK), "not limited");

    let parse = "type: remap, source: 'a = parse_json!(.message)'";
    let two_remaps = format!("{parse}}}\n  next: {{inputs: [step], {parse}");
    check_inexact(Format::Vector, &vector(&two_remaps, TEXT_SINK), "same name");

    let limited = format!("{TEXT_SINK}, request: {{rate_limit_num: 1}}");
    check_inexact(Format::Vector, &vector(parse, &limited), "rate_limit_num");

    let tenant = "sinks: {out: {type: prometheus_remote_write, tenant_id: a, \
        request: {headers: {b: c}}}}";
    check(Format::Vector, tenant, "move `tenant_id`");

    let headers = "sources: {in: {type: opentelemetry, http: {headers: [a]}}}";
    check_inexact(Format::Vector, headers, "headers");
    check_inexact(Format::Vector, "timezone: Asia/Tokyo", "timezone");
}

#[test]
fn unconverted_redactions_do_not_run() {
    let remap = |program: &str, encoding: &str| {
        vector(
            &format!("type: remap, source: '{program}'"),
            &format!("encoding: {{codec: json, {encoding}}}"),
        )
    };
    let parse = ". |= parse_json!(.message)";
    let otlp = "sources: {in: {type: opentelemetry}}\n\
        sinks: {out: {type: opentelemetry, inputs: [in.logs], \
        protocol: {uri: 'http://a/v1/logs', encoding: {except_fields: [password]}}}}";

    for (format, source) in [
        (Format::Vector, otlp.to_owned()),
        (Format::Vector, otlp.replace("except_fields", "only_fields")),
        (
            Format::Vector,
            remap(parse, "except_fields: [password]").replace("loki", "console"),
        ),
        (Format::Vector, remap(r#".password = "masked""#, "")),
        (Format::Vector, remap("del(.password)", "")),
        (Format::Vector, remap(parse, "except_fields: [password]")),
        (Format::Vector, remap(parse, "only_fields: [user]")),
    ] {
        let conversion = convert(format, &source, &[], |_| true);
        assert!(conversion.runnable(false).is_none(), "{source}");
        assert!(conversion.runnable(true).is_some(), "{source}");
    }
}

#[test]
fn filters_that_are_not_converted_do_not_run() {
    let source = |settings: &str| format!("sources: {{a: {{{settings}}}}}");
    for (file, cause) in [
        (
            vector(
                "type: filter, condition: 'includes([1, true], .a)'",
                TEXT_SINK,
            ),
            "no exact equivalent",
        ),
        (
            vector(
                r#"type: filter, condition: "match(.message, r'\\B')""#,
                TEXT_SINK,
            ),
            "ASCII",
        ),
        (
            vector("type: remap, source: 'del(.host); .env = .host'", TEXT_SINK),
            "deleted field",
        ),
        (
            vector("type: filter, condition: '.a == \"b\"'", TEXT_SINK).replace(
                "type: file, include: [a.log]",
                "type: fluent, address: 'a:1'",
            ),
            "another layout",
        ),
        (
            source("type: journald, exclude_units: ['${A}']"),
            "`exclude_units`",
        ),
        (
            source("type: docker_logs, exclude_containers: ['${A}']"),
            "`exclude_containers`",
        ),
        (
            source("type: file, include: [a], ignore_older_secs: '${A}'"),
            "`ignore_older_secs`",
        ),
    ] {
        check_error(Format::Vector, &file, cause);
    }

    for (input, rest, cause) in [
        (
            "type: filestream, exclude_files: [a]",
            "",
            "`exclude_files`",
        ),
        (
            "type: log, prospector.scanner.exclude_files: [a]",
            "",
            "`prospector`",
        ),
        ("type: log, exclude_line: [a]", "", "`exclude_line`"),
        ("type: log", "exclude_lines: [a]", "`exclude_lines`"),
        (
            "type: log",
            "processors: {drop_fields: {fields: [a]}}",
            "not a list",
        ),
    ] {
        let file = format!(
            "filebeat.inputs: [{{paths: [/a], {input}}}]\noutput.logstash.hosts: ['a:1']\n{rest}"
        );
        check_error(Format::Filebeat, &file, cause);
    }

    for (directives, cause) in [
        (
            "<source>;@type http;cors_allow_origins a;</source>",
            "`cors_allow_origins`",
        ),
        ("<source>;@type forward;exclude a;</source>", "`exclude`"),
        (
            r"<source>;@type forward;</source>;<match a>;@type rewrite_tag_filter;<rule>;key a;pattern /\ba/;tag b;</rule>;</match>",
            "only ASCII",
        ),
    ] {
        check_error(Format::Fluentd, &directives.replace(';', "\n"), cause);
    }

    let view = "service: {telemetry: {metrics: {views: [{stream: {aggregation: {drop: }}}]}}}";
    check_error(Format::Otelcol, view, "a view that drops");
}

#[test]
fn vector_conditions_keep_the_types_of_fields() {
    let parse = "type: remap, source: 'line = parse_json!(.message); .code = line.status'";
    let filter = "type: filter, condition: '.code == 500'";
    let transforms = format!("{parse}}}\n  next: {{inputs: [step], {filter}");
    let source = vector(&transforms, TEXT_SINK);
    let conversion = convert(Format::Vector, &source, &[], |_| true);
    let text = conversion.accepted(false).unwrap();
    for expected in [
        "type(status)",
        "or .line_status__type",
        "toString .code__type",
    ] {
        assert!(text.contains(expected), "{expected} in {text}");
    }
}

#[test]
fn vector_exclusions_are_converted() {
    let convert_source = |settings: &str| {
        let source = format!("sources: {{a: {{{settings}}}}}");
        let conversion = convert(Format::Vector, &source, &[], |_| true);
        let text = conversion.runnable(false).unwrap();
        text.replace(char::is_whitespace, "")
    };

    check(Format::Vector, "sources: {a: {type: kubernetes_logs}}", "");
    let pods = convert_source("type: kubernetes_logs");
    for expected in [
        "attach_metadata{namespace=true}",
        r#"["__meta_kubernetes_namespace_label_vector_dev_exclude"]regex="true"action="drop""#,
        r#"_vector_dev_exclude_containers"]target_label="__meta_kubernetes_pod_container_name"action="droplisted""#,
    ] {
        assert!(pods.contains(expected), "{expected} in {pods}");
    }
    let pods = convert_source("type: kubernetes_logs, insert_namespace_fields: false");
    assert!(!pods.contains("namespace"), "{pods}");

    for (include, exclude, expected) in [
        ("/log/*.log", "/log/a*.log", "/log/a*.log"),
        ("/log/**/*.log", "/log/*.tmp.log", "/log/{*,*/**/*}.tmp.log"),
        ("/log/*", "*.gz", "{*,*/**/*}.gz"),
        ("/log/*", "**/a.gz", "**/a.gz"),
    ] {
        let text = convert_source(&format!(
            "type: file, include: ['{include}'], exclude: ['{exclude}']"
        ));
        assert!(
            text.contains(&format!("__path_exclude__=\"{expected}\"")),
            "{text}"
        );
    }

    let journal = convert_source("type: journald, include_matches: {A: [b, c], D: [e]}");
    assert!(journal.contains(r#""A=bA=c+D=e""#), "{journal}");

    for empty in [
        "type: docker_logs, exclude_containers: []",
        "type: journald, exclude_units: []",
    ] {
        let text = convert_source(empty);
        assert!(!text.contains("drop"), "{text}");
    }
}

#[test]
fn collector_store_exporters() {
    for (signal, exporter, settings, cause) in [
        ("logs", "elasticsearch", "endpoint: 'http://a'", ""),
        (
            "metrics",
            "elasticsearch",
            "endpoint: 'http://a', mapping: {mode: raw}",
            "supports metrics only in the `otel` mode",
        ),
        ("metrics", "elasticsearch", "endpoint: 'http://a'", ""),
        (
            "traces",
            "elasticsearch",
            "mapping: {mode: ecs}",
            "only logs in the `ecs` mode",
        ),
        ("logs", "awss3", "marshaler: sumo_ic", "`marshaler`"),
        (
            "logs",
            "file",
            "path: a, encoding: text",
            "encoding extensions",
        ),
    ] {
        let source = format!(
            "receivers: {{otlp: {{protocols: {{grpc: }}}}}}\nexporters: {{{exporter}: {{{settings}}}}}\n\
             service: {{pipelines: {{{signal}: {{receivers: [otlp], exporters: [{exporter}]}}}}}}\n"
        );
        check(Format::Otelcol, &source, cause);
    }
}

#[test]
fn collector_batch_defaults_yield_to_the_configured_limits() {
    for (queue, expected) in [
        ("batch: ", "min_size=8192max_size=0}"),
        ("batch: {max_size: 3000}", "min_size=3000max_size=3000}"),
        ("sizer: items, queue_size: 5000, batch: ", "min_size=5000"),
        (
            "sizer: bytes, batch: {min_size: 9}",
            r#"min_size=9max_size=0sizer="bytes"}"#,
        ),
        (
            "sizer: bytes, queue_size: 8, batch: {min_size: 9}",
            "min_size=9max_size=0}",
        ),
    ] {
        let source = format!(
            "receivers: {{zipkin: }}\nexporters: {{otlp: {{endpoint: 'a:1', sending_queue: {{{queue}}}}}}}\n\
             service: {{pipelines: {{traces: {{receivers: [zipkin], exporters: [otlp]}}}}}}"
        );

        let text = convert(Format::Otelcol, &source, &[], |_| true)
            .text
            .unwrap();

        assert!(
            text.replace(char::is_whitespace, "").contains(expected),
            "{queue}: {text}"
        );
    }
}

#[test]
fn collector_policy_keeps_only_the_block_of_its_type() {
    let source = "
receivers: {zipkin: }
processors:
  tail_sampling:
    policies: [{name: a, type: latency, latency: {threshold_ms: 5}, composite: {max_total_spans_per_second: 1}}]
exporters: {debug: }
service: {pipelines: {traces: {receivers: [zipkin], processors: [tail_sampling], exporters: [debug]}}}";

    let conversion = convert(Format::Otelcol, source, &[], |_| true);

    assert!(conversion.report(false).contains("`composite` is ignored"));
    let text = conversion.text.unwrap();
    assert!(
        text.contains("threshold_ms") && !text.contains("composite"),
        "{text}"
    );
}

#[test]
fn collector_scraper_options() {
    for (receiver, settings, cause) in [
        ("hostmetrics", "scrapers: {cpu: }", ""),
        ("hostmetrics", "scrapers: {zfs: }", "`zfs`"),
        (
            "httpcheck",
            "targets: [{validations: [{contains: a}]}]",
            "`validations`",
        ),
        ("k8s_cluster", "distribution: openshift", "`distribution`"),
        ("k8s_cluster", "k8s_leader_elector: missing", "not defined"),
        ("kubeletstats", "auth_type: kubeConfig", "`auth_type`"),
        ("redis", "metrics: {redis.db.keys: {attributes: [db]}}", ""),
        (
            "redis",
            "resource_attributes: {redis.version: {metrics_include: [{strict: a}]}}",
            "`metrics_include`",
        ),
    ] {
        let source = format!(
            "receivers: {{{receiver}: {{{settings}}}}}\nexporters: {{debug: }}\n\
             service: {{pipelines: {{metrics: {{receivers: [{receiver}], exporters: [debug]}}}}}}"
        );
        check(Format::Otelcol, &source, cause);
    }
}

#[test]
fn profiles_pipelines_need_components_that_support_profiles() {
    let source = "receivers: {otlp: {protocols: {grpc: {}}}}\n\
        processors: {batch: {}, filter: {profiles: {profile: ['period > 1']}}}\n\
        exporters: {otlphttp: {endpoint: 'http://a', profiles_endpoint: 'http://b'}}\n\
        service: {pipelines: {logs: {receivers: [otlp], exporters: [otlphttp]}, \
        profiles: {receivers: [otlp], processors: [batch], exporters: [otlphttp]}}}\n";
    check(Format::Otelcol, source, "");
    check_inexact(
        Format::Otelcol,
        &source.replace("[batch]", "[filter]"),
        "`filter` is not supported for profiles",
    );
}

#[test]
fn kubernetes_detectors_default_to_the_service_account() {
    for (settings, expected) in [
        ("detectors: [k8s_api, kubeadm]", 2),
        (
            "detectors: [k8snode], k8snode: {node_from_env_var: NODE}",
            1,
        ),
        ("detectors: [k8s_api], k8s_api: {auth_type: kubeConfig}", 0),
        ("detectors: [env]", 0),
    ] {
        let source = format!(
            "receivers: {{otlp: {{protocols: {{grpc: {{}}}}}}}}\n\
             processors: {{resourcedetection: {{{settings}}}}}\n\
             exporters: {{debug: {{}}}}\n\
             service: {{pipelines: {{logs: {{receivers: [otlp], processors: [resourcedetection], exporters: [debug]}}}}}}\n"
        );
        let conversion = convert(Format::Otelcol, &source, &[], |_| true);
        let text = conversion.accepted(false).unwrap();
        assert_eq!(text.matches("serviceAccount").count(), expected, "{text}");
    }
}

#[test]
fn pubsub_encodings() {
    for (encoding, cause) in [("otlp_proto_log", ""), ("cloud_logging", "gcplog")] {
        let source = format!(
            "receivers: {{googlecloudpubsub: {{subscription: s, encoding: {encoding}}}}}\n\
             exporters: {{debug: }}\n\
             service: {{pipelines: {{logs: {{receivers: [googlecloudpubsub], exporters: [debug]}}}}}}"
        );
        check(Format::Otelcol, &source, cause);
    }
}

#[test]
fn event_hubs_category_rules() {
    for (action, cause) in [
        ("target_label: category", ""),
        ("action: drop", "by their category"),
    ] {
        let source = format!(
            "clients: [{{url: 'http://loki'}}]\nscrape_configs:\n- job_name: a\n  \
             azure_event_hubs: {{event_hubs: [a], connection_string: s}}\n  \
             relabel_configs: [{{source_labels: [__azure_event_hubs_category], {action}}}]"
        );
        check(Format::Promtail, &source, cause);
    }
}

#[test]
fn fluentd_fallbacks_are_errors_only_if_they_store_elsewhere() {
    let build =
        |rules: &str| format!("<source>;@type forward;</source>;{rules}").replace(';', "\n");
    let secondary = build(
        "<match>;@type opensearch;<secondary>;@type secondary_file;directory a;</secondary>;</match>",
    );
    check_inexact(Format::Fluentd, &secondary, "`<secondary>`");

    for (plugin, cause) in [("stdout", ""), ("opensearch", "`@ERROR`")] {
        let source = build(&format!(
            "<label @ERROR>;<match>;@type {plugin};</match>;</label>"
        ));
        check(Format::Fluentd, &source, cause);
    }
}

#[test]
fn record_reformer_reports_only_the_lines_with_ruby() {
    let source = "<source>;@type forward;</source>;<match a>;@type record_reformer;tag ${tag.upcase};remove_keys a;<record>;b c;d ${rand};</record>;</match>";
    let report = convert(Format::Fluentd, &source.replace(';', "\n"), &[], |_| true).report(false);

    assert_eq!(report.matches("(Error)").count(), 2, "{report}");
    assert!(
        report.contains("line 6: `tag`") && report.contains("line 10: `d`"),
        "{report}"
    );
}

#[test]
fn fluentd_directives() {
    let grep = |pattern: &str| {
        format!("<filter>;@type grep;<regexp>;key a;pattern {pattern};</regexp>;</filter>")
    };
    let parser = |settings: &str| {
        format!("<filter>;@type parser;key_name a;<parse>;{settings};</parse>;</filter>")
    };
    let record = |value: &str| {
        format!("<filter>;@type record_transformer;<record>;a {value};</record>;</filter>")
    };
    let output = |settings: &str| format!("<match a.**>;{settings};</match>");

    for (directives, cause) in [
        (grep("/^a#b$/i # comment"), ""),
        (grep("/a(?!b)/"), "specific to Ruby"),
        (grep("/(?m)a.b/"), "specific to Ruby"),
        (grep("/[a-z&&[^b]]/"), "specific to Ruby"),
        (grep(r"/\ba/"), ""),
        (parser(r"@type regexp;expression /\b(?<a>.)/"), "only ASCII"),
        (parser("@type msgpack"), "of the type"),
        (parser("@type grok"), "`grok_pattern`"),
        (parser("@type grok;grok_pattern %{OTHER:a}"), "`OTHER`"),
        (parser("@type grok;grok_pattern %{INT:a:array}"), "`types`"),
        (
            parser(r"@type regexp;expression /(?<a>.)\k<a>/"),
            "specific to Ruby",
        ),
        (output("@type influxdb;sequence_tag a"), "`sequence_tag`"),
        (
            parser("@type regexp;expression /(?<time>.*)/"),
            "`time_format`",
        ),
        (parser("@type json;time_format %Y %m"), "`time_format`"),
        (
            parser("@type json;estimate_current_event false"),
            "`estimate_current_event`",
        ),
        (record("\"#{ENV.fetch('A', 'b')}-${tag}\""), ""),
        (record("\"#{Time.now}\""), "embedded Ruby"),
        (record("${record[\"a\"].upcase}"), "rewrite"),
        (record("\"open"), "not closed"),
        (output("@type opensearch"), ""),
        (output("@type opensearch;retry_forever true"), ""),
        (output("@type opensearch;routing_key a"), "`routing_key`"),
        (output("@type elasticsearch;id_key a"), "`id_key`"),
        (output("@type elasticsearch;index_name a-%Y"), "placeholder"),
        (
            output("@type null;<secondary>;</secondary>"),
            "`<secondary>`",
        ),
        (output("@type relabel;@label @ROOT"), "cycle"),
        (output("@type relabel;@label @A"), "no `<label>`"),
        (output("@type mongo"), "the plugin `mongo`"),
        (output("@type s3;s3_bucket b"), ""),
        (
            output("@type s3;s3_bucket b;s3_object_key_format a"),
            "unique",
        ),
        (output("@type file;path a/${tag}"), "`<buffer KEYS>`"),
        (output("@type file;path a;format csv"), "this format"),
        (
            output("@type file;path \"#{ENV['A'] || 'a/%Y'}\""),
            "substitute",
        ),
        (
            output("@type forward;<security>;</security>"),
            "shared keys",
        ),
        (output("@type kafka2"), "no key"),
        (
            parser("@type json;time_format %Y-%m-%d %H:%M:%S %Z"),
            "zone name",
        ),
        (
            output(
                "@type loki;url http://a;extra_labels a:b;<buffer>;flush_thread_count 2;</buffer>",
            ),
            "`fluentd_thread`",
        ),
        (output("@type kafka2;use_event_time true"), "timestamp"),
        (
            output("@type rewrite_tag_filter;<rule>;key a;pattern a;tag $1;</rule>"),
            "`$N`",
        ),
        (
            "<filter>;@type kubernetes_metadata;</filter>".to_owned(),
            "`namespace_id`",
        ),
        (
            "<filter>;@type concat;key a;n_lines 2;</filter>".to_owned(),
            "`multiline_start_regexp`",
        ),
        ("@include a.conf".to_owned(), "`@include`"),
        ("<match>".to_owned(), "no end tag"),
    ] {
        let source = format!("\u{feff}<source>;@type forward;</source>;;{directives}");
        check(Format::Fluentd, &source.replace(';', "\r\n"), cause);
    }
}

#[test]
fn clickhouse_needs_its_http_interface() {
    let source = |endpoint: &str| {
        format!(
            "receivers: {{zipkin: {{}}}}\nexporters: {{clickhouse: {{endpoint: '{endpoint}'}}}}\n\
             service: {{pipelines: {{traces: {{receivers: [zipkin], exporters: [clickhouse]}}}}}}"
        )
    };
    check(Format::Otelcol, &source("http://a:8123/otel"), "");
    check(Format::Otelcol, &source("tcp://a:19000"), "native protocol");
    check(
        Format::Otelcol,
        &source("http://a?database=b"),
        "`database`",
    );
    check_inexact(
        Format::Otelcol,
        &source("tcp://a:9000?compress=lz4"),
        "port 8123",
    );
    check_inexact(
        Format::Otelcol,
        &source("clickhouse://a:9440?secure=true"),
        "port 8443",
    );
}

#[test]
fn cloud_integration_error_names_its_component() {
    let source = "integrations: {gcp_exporter: {enabled: true}}";
    check(
        Format::Static,
        source,
        "configure `prometheus.exporter.gcp`",
    );
}

#[test]
fn collector_overlays_merge_maps_and_replace_lists() {
    let base = "receivers: {zipkin: {}}\nexporters: {debug: , otlp: {endpoint: 'a:1'}}\n\
        service: {pipelines: {traces: {receivers: [zipkin], exporters: [debug]}}}";
    let overlay = "\u{feff}service: {pipelines: {traces: {exporters: [otlp]}}}\r\nexporters: {otlp: {timeout: 9s, typo: 1}}";
    let files = [("base", base), ("empty", "# none"), ("overlay", overlay)]
        .map(|(name, text)| syntax::SourceFile::new(name, text));
    let merged = convert::convert_merged(&files, Default::default(), |_| true);
    assert!(
        merged
            .report(false)
            .contains("overlay:2: unknown key `typo`")
    );
    let text = merged.text.unwrap();
    assert!(
        text.contains("a:1") && text.contains("9s") && !text.contains("debug"),
        "{text}"
    );
}

#[test]
fn annotations_cannot_name_other_hosts_or_files() {
    for (kind, config, expected) in [
        (
            "nginx",
            "endpoint: http://`endpoint`/s",
            "\"http://192.0.2.1:80/s\"",
        ),
        ("redis", "password: ${env:KEY}", "\"${env:KEY}\""),
        ("redis", "endpoint: other:80", "must be the pod's address"),
        ("redis", "endpoint:", "must be the pod's address"),
        (
            "httpcheck",
            "targets: [{endpoints: ['http://`endpoint`@other']}]",
            "must be the pod's address",
        ),
        ("redis", "tls: {key_file: key}", "`key_file` cannot be set"),
        ("filelog", "include: [other]", "`include` cannot be set"),
        ("redis", "username: a`1 + 1`", "unsupported expression"),
        ("redis", "method: GET", "unknown key `method`"),
        ("redis", "tls: {tpm: {path: a}}", "`tpm` cannot be set"),
        ("redis", "transport: unix", "`transport` cannot be set"),
        ("nginx", "[]", "expected a map"),
        ("nginx", "endpoint: []", "must be the pod's address"),
        ("httpcheck", "targets: [{proxy_url: a}]", "cannot be set"),
        ("filelog", "<<: {delete_after_read: true}", "cannot be set"),
        ("filelog", "resource: {a: EXPR(env('A'))}", "`env()`"),
        ("filelog", "attributes: {a: EXPR('A' | env ())}", "`env()`"),
        ("filelog", "operators: [{if: env/**/('A')}]", "`env()`"),
        (
            "filelog",
            r#"operators: [{if: "\x65nv//\n('A')"}]"#,
            "`env()`",
        ),
        ("filelog", "resource:\n a: EXPR(e`name`('A'))", "`env()`"),
        (
            "filelog",
            "resource: {endpoint: EXPR(body.env)}",
            "\"EXPR(body.env)\"",
        ),
    ] {
        let target = "192.0.2.1:80".to_owned();
        let receiver = convert::AnnotatedReceiver {
            kind: kind.to_owned(),
            config: config.to_owned(),
            variables: [
                ("endpoint".to_owned(), target.clone()),
                ("name".to_owned(), "nv".to_owned()),
            ]
            .into(),
            target,
        };

        let result = receiver.convert().unwrap_or_else(|error| error.to_string());
        assert!(result.contains(expected), "{config}: {result}");
    }
}

#[test]
fn collector_pipelines_with_opposite_orders_share_no_processor() {
    for (order, instances) in [("batch, filter", 1), ("filter, batch", 2)] {
        let source = format!(
            "receivers: {{otlp: }}\nprocessors: {{batch: , filter: }}\nexporters: {{debug: }}\nservice: {{pipelines: {{\
             logs: {{receivers: [otlp], processors: [batch, filter], exporters: [debug]}}, \
             traces: {{receivers: [otlp], processors: [{order}], exporters: [debug]}}}}}}"
        );
        let text = convert(Format::Otelcol, &source, &[], |_| true)
            .text
            .unwrap();
        assert_eq!(text.matches("processor.batch \"").count(), instances);
    }
}

#[test]
fn collector_settings_in_alternative_forms() {
    let source = "receivers: {kafka: {topic: old}}\n\
        processors: {memory_limiter: {limit_mib: '${env:LIMIT}', limit_percentage: 80}}\n\
        exporters: {prometheusremotewrite: {namespace: shop, headers: [{name: team, value: blue}]}}\n\
        service: {pipelines: {metrics: {receivers: [kafka], processors: [memory_limiter], exporters: [prometheusremotewrite]}}}";
    let conversion = convert(Format::Otelcol, source, &[], |_| true);
    let text = conversion.accepted(false).unwrap();
    for expected in [
        r#"topics = ["old"]"#,
        r#"sys.env("LIMIT") + "MiB""#,
        r#"= "shop""#,
        r#"team = "blue""#,
    ] {
        assert!(text.contains(expected), "no {expected} in {text}");
    }
    assert!(!text.contains("percentage"));
}

fn collector_logs(filter: &str, logging: &str) -> String {
    format!(
        "receivers: {{otlp: }}\nprocessors: {{filter: {{logs: {{{filter}}}}}}}\nexporters: {{logging: {{{logging}}}}}\n\
         service: {{pipelines: {{logs: {{receivers: [otlp], processors: [filter], exporters: [logging]}}}}}}"
    )
}

#[test]
fn collector_log_level_becomes_verbosity() {
    for (settings, verbosity, is_reported) in [
        ("logLevel: DEBUG", Some("detailed"), false),
        ("loglevel: info", Some("normal"), false),
        ("loglevel: warn", None, false),
        ("loglevel: '${env:LEVEL}'", None, true),
        ("loglevel: debug, verbosity: normal", Some("normal"), true),
    ] {
        let source = collector_logs("", settings);
        let conversion = convert(Format::Otelcol, &source, &[], |_| true);
        let text = conversion.accepted(false).unwrap();
        let found = ["detailed", "normal"]
            .into_iter()
            .find(|level| text.contains(*level));
        assert_eq!(found, verbosity, "{settings}");
        let report = conversion.report(false);
        assert_eq!(report.contains("loglevel"), is_reported, "{settings}");
    }
}

#[test]
fn collector_filter_lists_are_converted_or_reported() {
    for (filter, expected) in [
        (
            "include: {severity_number: {match_undefined: false}}",
            "not (severity_number >= SEVERITY_NUMBER_TRACE)",
        ),
        ("exclude: {bodies: ['$${file:a}']}", "\"${file:a}"),
    ] {
        let source = collector_logs(filter, "");
        let conversion = convert(Format::Otelcol, &source, &[], |_| true);
        let text = conversion.accepted(false).unwrap();
        assert!(text.contains(expected), "no {expected} in {text}");
    }
    for (filter, cause) in [
        ("exclude: {bodies: ['$$${file:a}']}", "is not supported"),
        (
            "exclude: {bodies: [a]}, log_record: ['true']",
            "cannot be combined",
        ),
    ] {
        check(Format::Otelcol, &collector_logs(filter, ""), cause);
    }
}

#[test]
fn collector_pipeline_mistakes_are_reported() {
    let source = collector_logs("", "").replace("processors: [", "processor: [");
    check_error(Format::Otelcol, &source, "unknown pipeline key `processor`");
    let conversion = convert(Format::Otelcol, "receivers: {otlp: }", &[], |_| true);
    assert!(
        conversion
            .report(false)
            .contains("`service.pipelines` is empty")
    );
}

#[test]
fn agent_integration_is_scraped_unless_that_is_disabled() {
    for (shared, own, is_scraped) in [
        (true, "", true),
        (false, "", false),
        (true, "scrape_integration: false", false),
        (false, "scrape_integration: true", true),
    ] {
        let source = format!(
            "
integrations:
  prometheus_remote_write: [{{url: 'http://mimir'}}]
  scrape_integrations: {shared}
  agent:
    enabled: true
    {own}
"
        );
        let conversion = convert(Format::Static, &source, &[], |_| true);
        let text = conversion.accepted(true).unwrap();
        assert!(text.contains("prometheus.exporter.self"), "{source}");
        assert_eq!(text.contains("prometheus.scrape"), is_scraped, "{source}");
    }
}

#[test]
fn remote_write_accepts_a_header_setter_that_only_forwards_the_tenant() {
    let source = "
extensions: {headers_setter: {headers: [{key: X-Scope-OrgID, from_context: SOURCE}]}}
receivers: {otlp: {protocols: {http: {include_metadata: true}}}}
exporters: {prometheusremotewrite: {endpoint: 'http://mimir', auth: {authenticator: headers_setter}}}
service:
  extensions: [headers_setter]
  pipelines: {metrics: {receivers: [otlp], exporters: [prometheusremotewrite]}}";

    for (header, cause) in [("x-scope-orgid", ""), ("team", "`auth` is not converted")] {
        check(Format::Otelcol, &source.replace("SOURCE", header), cause);
    }
}

#[test]
fn fluentd_tls_verification_can_depend_on_a_variable() {
    let is_off = r#"sys.env("V") == "false" || sys.env("V") == "no""#;
    let is_on = r#"sys.env("V") == "true" || sys.env("V") == "yes""#;
    for (output, condition) in [
        ("elasticsearch;ssl_verify", is_off),
        ("opensearch;ssl_verify", is_off),
        ("influxdb;verify_ssl", is_off),
        (
            "loki;url https://a;<label>;app;</label>;insecure_tls",
            is_on,
        ),
        ("splunk_hec;hec_host a;hec_token b;insecure_ssl", is_on),
        (
            "forward;<server>;host a;</server>;transport tls;tls_insecure_mode",
            is_on,
        ),
        (
            "http;endpoint https://a;tls_verify_mode",
            r#"sys.env("V") == "none""#,
        ),
    ] {
        let source = format!(
            "<source>;@type forward;</source>;<match **>;@type {output} \"#{{ENV['V']}}\";</match>"
        );
        let conversion = convert(Format::Fluentd, &source.replace(';', "\n"), &[], |_| true);
        let report = conversion.report(false);
        let converted = conversion.runnable(false).expect(&report);
        let expected = format!("insecure_skip_verify = {condition}\n");
        assert!(converted.contains(&expected), "{converted}");
    }
}

#[test]
fn fluentd_ssl_verify_keeps_the_default_of_its_variable() {
    for code in [
        "ENV['V'] || 'false'",
        "ENV['V'] || false",
        "ENV.fetch('V', false)",
    ] {
        let source = format!(
            "<source>;@type forward;</source>;<match **>;@type elasticsearch;ssl_verify \"#{{{code}}}\";</match>"
        );
        let conversion = convert(Format::Fluentd, &source.replace(';', "\n"), &[], |_| true);
        let converted = conversion.runnable(false).expect(code);
        let expected = r#"insecure_skip_verify = coalesce(sys.env("V"), "false") == "false""#;
        assert!(converted.contains(expected), "{converted}");
    }
}
