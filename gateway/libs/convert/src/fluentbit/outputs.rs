//! Converts `[OUTPUT]` sections. Every output whose `match` fits gets a copy of a record.

use super::settings::{
    base_url, client_tls, expand_template, is_on, match_condition, plugin_name, record_field,
    reject_plugin,
};
use super::{elasticsearch, grafana_loki, http, kafka, loki, metrics, modify::prepend_field, otlp};
use crate::{
    body::{BlockBody, list, quote},
    fluentd::{
        ComponentList, NextInputs,
        archives::ordered_queue,
        directive::Directive,
        statements::{StatementGroup, TAG, concat_strings, member_path},
        strings::{alloy_expression, host_and_port},
        time::output_format,
    },
    report::DiagnosticLevel,
};

const PATH_ATTRIBUTE: &str = "fluent.path";

/// Returns the inputs for log records.
pub(super) fn convert(
    root: &Directive,
    output: &Directive,
    label: &str,
    components: &mut ComponentList,
) -> NextInputs {
    let mut group = StatementGroup::default();
    let mut condition = match_condition(output);
    let name = plugin_name(output);
    let inputs = root.sections(&["input"]);
    if name.ends_with("loki") && inputs.iter().any(|it| plugin_name(it) == "opentelemetry") {
        // `otelcol.exporter.loki` would derive labels from these.
        group.push("keep_keys(resource.attributes, [])");
        group.set("severity_number", "0");
    }

    let mut add = |kind: &str, body: BlockBody| {
        components.add(
            &format!("otelcol.exporter.{kind}"),
            label,
            body.without_empty_blocks(),
        )
    };
    let exporter = match name.as_str() {
        "es" | "opensearch" => elasticsearch::convert(output, label, &mut group, components),
        "file" => add("logfile", convert_file(output, &mut group)),
        "forward" => add("fluentforward", convert_forward(output, &mut group)),
        "grafana-loki" => grafana_loki::convert(output, label, &mut group, components),
        "http" => http::convert_json(output, label, &mut group, components),
        "opentelemetry" => otlp::convert_output(output, label, &mut group, components),
        "prometheus_exporter" => {
            output.skip(DiagnosticLevel::Inexact, "the port of the `prometheus_exporter` output is not opened: Corten exposes its own metrics at `/metrics` on `--server.http.listen-addr`");
            return Vec::new();
        }
        "prometheus_remote_write" => {
            let body = metrics::convert_remote_write(output);
            components.add("prometheus.remote_write", label, body);
            return Vec::new();
        }
        "kafka" => kafka::convert_output(output, label, &mut group, components),
        "loki" => loki::convert(output, label, &mut group, components),
        "s3" => add("s3logs", convert_s3(output, &mut group)),
        "splunk" if is_on(output, "splunk_send_raw", false) => {
            add("httplog", convert_raw_splunk(output, &mut group))
        }
        "splunk" => add("splunkhec", convert_splunk(output, &mut group)),
        "stdout" => {
            output.skip(
                DiagnosticLevel::Warning,
                "`stdout` prints records in the format of `otelcol.exporter.debug`",
            );
            let mut body = BlockBody::default();
            body.set("verbosity", quote("normal"));
            add("debug", body)
        }
        "null" => {
            output.skip(
                DiagnosticLevel::Info,
                "the `null` output discards its records",
            );
            condition = Some("false".to_owned());
            Vec::new()
        }
        _ => {
            reject_plugin(
                output,
                "keep it in a Fluent Bit, and replace it here with a `forward` output to that",
            );
            return Vec::new();
        }
    };

    if inputs.into_iter().all(metrics::is_input) {
        return Vec::new();
    }
    let next = components.add_statements(&format!("{label}_output"), &[group], exporter);
    let Some(condition) = condition else {
        return next;
    };
    let mut logs = BlockBody::default();
    logs.set("context", quote("log"));
    logs.set(
        "conditions",
        list(&[alloy_expression(&format!("not {condition}"))]),
    );
    let mut filter = BlockBody::default();
    filter.block("log_conditions", logs);
    components.add_before(
        "otelcol.processor.filter",
        &format!("{label}_match"),
        filter,
        &next,
    )
}

fn convert_forward(output: &Directive, group: &mut StatementGroup) -> BlockBody {
    output.ignore(
        "require_ack_response send_options compress self_hostname",
        "each batch is sent uncompressed until the server acknowledges it",
    );
    if let Some(template) = output.text("tag") {
        let tag = expand_template(output, "tag", template, group);
        group.set(TAG, &tag);
    }
    if is_on(output, "time_as_integer", false) {
        group.set("time_unix_nano", "time_unix_nano / 1000000000 * 1000000000");
    }

    let mut body = BlockBody::default();
    body.set(
        "endpoints",
        list(&[host_and_port(
            output.text("host").unwrap_or("127.0.0.1"),
            output.text("port").unwrap_or("24224"),
        )]),
    );
    body.block("tls", client_tls(output));
    body.block("sending_queue", ordered_queue());
    body
}

fn convert_file(output: &Directive, group: &mut StatementGroup) -> BlockBody {
    output.ignore("mkdir", "directories are always created");
    match output
        .constant("format")
        .unwrap_or("out_file")
        .to_lowercase()
        .as_str()
    {
        "plain" => group.set("body", "RubyJSON(body)"),
        "out_file" => group.set(
            "body",
            &format!(r#"Concat([{TAG}, RubyTime(time, ": [%s.%N, "), RubyJSON(body), "]"], "")"#),
        ),
        "template" => fill_template(
            output.constant("template").unwrap_or("{time} {message}"),
            group,
        ),
        _ => output.reject("format", "expected `out_file`, `plain` or `template`"),
    }

    let file = output.text("file").unwrap_or_default();
    let path = match output.text("path") {
        None if !file.is_empty() => file.to_owned(),
        directory => format!("{}/{file}", directory.unwrap_or(".").trim_end_matches('/')),
    };
    if path.contains('$') {
        output.reject("file", "record accessors in the path are not supported");
    }

    let mut body = BlockBody::default();
    body.set("path", alloy_expression(&path));
    if file.is_empty() {
        body.set("path_attribute", quote("fluent.tag"));
    }
    body.block("sending_queue", ordered_queue());
    body
}

/// A placeholder for a missing field stays in the line.
fn fill_template(template: &str, group: &mut StatementGroup) {
    let mut parts = Vec::new();
    for piece in template.split_inclusive('}') {
        let Some((text, key)) = piece
            .strip_suffix('}')
            .and_then(|piece| piece.rsplit_once('{'))
        else {
            parts.push(quote(piece));
            continue;
        };

        let value = group.variable(&[&quote(&piece[text.len()..])]);
        if key == "time" {
            group.set(&value, r#"RubyTime(time, "%s.%6N")"#);
        } else {
            let field = member_path("body", key);
            group.set_if(
                &value,
                &format!("RubyString({field})"),
                &format!("{field} != nil"),
            );
            group.set_if(
                &value,
                &format!(r#"Format("%f", [{field}])"#),
                &format!("IsDouble({field})"),
            );
        }
        parts.extend([quote(text), value]);
    }
    group.set("body", &concat_strings(parts));
}

/// The expression for the event's time in the format that the setting `key` names.
pub(super) fn format_date(output: &Directive, key: &str, default: &str) -> &'static str {
    match output
        .constant(key)
        .unwrap_or(default)
        .to_lowercase()
        .as_str()
    {
        "iso8601" => r#"RubyTime(time, "%FT%T.%6NZ", "UTC")"#,
        "iso8601_ns" => r#"RubyTime(time, "%FT%T.%NZ", "UTC")"#,
        "java_sql_timestamp" => r#"RubyTime(time, "%F %T.%6N", "UTC")"#,
        "epoch" => "UnixSeconds(time)",
        "epoch_ms" => "UnixMilli(time)",
        _ => {
            output.require(key, "double");
            r#"Double(RubyTime(time, "%s.%6N"))"#
        }
    }
}

fn convert_s3(output: &Directive, group: &mut StatementGroup) -> BlockBody {
    output.ignore("total_file_size upload_chunk_size use_put_object store_dir* auto_retry_requests preserve_data_ordering send_content_md5", "each batch is queued in the WAL and uploaded as one object");
    output.report(DiagnosticLevel::Inexact, "an object's key has the minute of its records and ends in a UUID, whereas Fluent Bit uses the time of the first record and a short random string");
    let date = format_date(output, "json_date_format", "iso8601");
    let date_key = output.text("json_date_key").unwrap_or("date");
    if crate::scalar::parse_boolean(date_key) != Some(false) {
        prepend_field(date_key, date, group);
    }
    group.set("body", "RubyJSON(body)");

    let mut body = output.arguments(&[
        ("endpoint", "endpoint"),
        ("role_arn", "role_arn"),
        ("canned_acl", "acl"),
        ("storage_class", "storage_class"),
        ("content_type", "content_type"),
    ]);
    set_object_key(output, group, &mut body);
    body.set(
        "s3_bucket",
        alloy_expression(output.required_text("bucket")),
    );
    body.set(
        "region",
        alloy_expression(output.text("region").unwrap_or("us-east-1")),
    );
    body.set(
        "s3_force_path_style",
        output.text("endpoint").is_some().to_string(),
    );
    output.require("compression", "gzip");
    body.set("gzip", output.text("compression").is_some().to_string());

    let mut batch = BlockBody::default();
    batch.set(
        "flush_timeout",
        output
            .duration("upload_timeout")
            .unwrap_or_else(|| quote("10m")),
    );
    batch.set("min_size", "100000");
    let mut queue = ordered_queue();
    queue.block("batch", batch);
    body.block("sending_queue", queue);
    body
}

fn set_object_key(output: &Directive, group: &mut StatementGroup, body: &mut BlockBody) {
    const KEY: &str = "s3_key_format";

    let delimiters = output
        .constant("s3_key_format_tag_delimiters")
        .unwrap_or(".");
    if delimiters.is_empty() || !delimiters.is_ascii() {
        output.reject("s3_key_format_tag_delimiters", "expected ASCII characters");
    }

    let mut template = output
        .text(KEY)
        .unwrap_or("/fluent-bit-logs/$TAG/%Y/%m/%d/%H/%M/%S")
        .trim_start_matches('/')
        .to_owned();
    if !template.contains("$UUID") {
        template += "-object$UUID";
    }
    let template = template
        .replace("$UUID", "%%{uuid_flush}")
        .replace("$INDEX", "%%{index}");
    let (fixed, variable) = template.split_at(template.find(['%', '$']).unwrap_or(0));

    let mut parts = Vec::new();
    for (position, piece) in variable.split("$TAG").enumerate() {
        let (index, text) = piece
            .strip_prefix('[')
            .and_then(|rest| rest.split_once(']'))
            .filter(|(index, _)| position > 0 && matches!(index.as_bytes(), [b'0'..=b'9']))
            .unwrap_or(("", piece));
        if position > 0 {
            parts.push(select_tag_part(index, delimiters, group));
        }
        parts.push(format!(
            r#"RubyTime(time, {}, "UTC", 60)"#,
            output_format(output, KEY, text)
        ));
    }
    group.set(
        &member_path("attributes", PATH_ATTRIBUTE),
        &concat_strings(parts),
    );
    body.set("path", alloy_expression(fixed));
    body.set("path_attribute", quote(PATH_ATTRIBUTE));
}

/// Empty parts do not count. For a part that the tag lacks, Fluent Bit replaces only `$TAG`.
fn select_tag_part(index: &str, delimiters: &str, group: &mut StatementGroup) -> String {
    if index.is_empty() {
        return group.stringify(TAG);
    }

    let escapes: Vec<_> = delimiters
        .bytes()
        .map(|byte| format!(r"\x{byte:02x}"))
        .collect();
    let class = escapes.concat();
    let regex = format!("^[{class}]*(?:[^{class}]+[{class}]+){{{index}}}(?P<part>[^{class}]+)");
    let fallback = format!(r#"Concat([{TAG}, "[{index}]"], "")"#);
    let part = format!(r#"ExtractPatterns({TAG}, {})["part"]"#, quote(&regex));
    group.variable(&[&fallback, &part])
}

fn convert_splunk(output: &Directive, group: &mut StatementGroup) -> BlockBody {
    output.ignore(
        "compress http_buffer_size http_debug_bad_request",
        "it only tunes Fluent Bit's client",
    );
    match output.text("event_host") {
        Some(template) => {
            let host = expand_template(output, "event_host", template, group);
            group.set(r#"attributes["host.name"]"#, &host);
        }
        None => output.report(
            DiagnosticLevel::Inexact,
            "events have the host `unknown`; set `event_host`",
        ),
    }
    if let Some(template) = output.text("event_source") {
        let source = expand_template(output, "event_source", template, group);
        group.set(r#"attributes["com.splunk.source"]"#, &source);
    }
    if let Some(key) = output.constant("event_key") {
        group.set("body", &record_field(output, "event_key", key).path());
    }
    // Other attributes would become indexed fields.
    group.push(r#"keep_keys(attributes, ["host.name", "com.splunk.source"])"#);

    let mut client = BlockBody::default();
    client.set(
        "endpoint",
        alloy_expression(&(base_url(output, "8088") + "/services/collector/event")),
    );
    client.block("tls", client_tls(output));
    let mut splunk =
        output.arguments(&[("event_index", "index"), ("event_sourcetype", "sourcetype")]);
    splunk.set(
        "token",
        alloy_expression(output.required_text("splunk_token")),
    );

    let mut body = BlockBody::default();
    body.block("client", client);
    body.block("splunk", splunk);
    body
}

/// With `splunk_send_raw`, each record is a whole HEC event.
fn convert_raw_splunk(output: &Directive, group: &mut StatementGroup) -> BlockBody {
    output.ignore(
        "compress http_buffer_size http_debug_bad_request",
        "it only tunes Fluent Bit's client",
    );
    output.ignore(
        "event_field event_host event_index* event_source*",
        "it has no effect with `splunk_send_raw`",
    );
    group.set("body", "RubyJSON(body)");

    let credentials = format!("Splunk {}", output.required_text("splunk_token"));
    let mut client = BlockBody::default();
    client.set(
        "endpoint",
        alloy_expression(&(base_url(output, "8088") + "/services/collector/event")),
    );
    client.set("compression", quote("none"));
    client.set(
        "headers",
        crate::body::object(&[("Authorization".to_owned(), alloy_expression(&credentials))]),
    );
    client.block("tls", client_tls(output));

    let mut body = BlockBody::default();
    body.set("framing", quote("stream"));
    body.set("content_type", quote("application/json"));
    body.block("client", client);
    body
}
