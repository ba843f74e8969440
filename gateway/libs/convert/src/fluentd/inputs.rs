//! Converts `<source>` directives.

use super::{
    ComponentList, NextInputs,
    directive::Directive,
    parse_call::{IS_PARSED, PARSED},
    parsers::{ParserSettings, SYSLOG_MESSAGE},
    patterns::ruby_regex,
    statements::{StatementGroup, TAG, member_path},
    strings::{alloy_expression, host_and_port, is_dynamic, ottl_literal},
};
use crate::{
    body::{BlockBody, list, quote},
    report::DiagnosticLevel,
};

const FILE_PATH: &str = r#"attributes["log.file.path"]"#;

/// Fluentd's names, in the order of their numbers.
const FACILITIES: &str = "kern user mail daemon auth syslog lpr news uucp cron authpriv ftp ntp audit alert at local0 local1 local2 local3 local4 local5 local6 local7";
const SEVERITIES: &str = "emerg alert crit err warn notice info debug";

pub(super) fn convert(source: &Directive, next: NextInputs, components: &mut ComponentList) {
    let mut group = StatementGroup::default();
    let (component, body) = match source.plugin() {
        "forward" => (
            "otelcol.receiver.fluentforward",
            convert_forward(source, &mut group),
        ),
        "http" => (
            "otelcol.receiver.fluenthttp",
            super::http::convert(source, &mut group),
        ),
        "kafka_group" => (
            "otelcol.receiver.kafka",
            super::kafka::convert_input(source, &mut group),
        ),
        "kafka" => {
            return source.unsupported(
                "it reads one partition without a consumer group; change it to `kafka_group`",
            );
        }
        "debug_agent" => {
            return source.skip(
                DiagnosticLevel::Warning,
                "`debug_agent` is ignored: it emits no events, and only serves `fluent-debug`",
            );
        }
        "syslog" => (
            "otelcol.receiver.syslog",
            convert_syslog(source, &mut group),
        ),
        "tail" => ("otelcol.receiver.filelog", convert_tail(source, &mut group)),
        "tcp" => ("otelcol.receiver.tcplog", convert_tcp(source, &mut group)),
        "udp" => ("otelcol.receiver.syslog", convert_udp(source, &mut group)),
        "monitor_agent"
        | "prometheus"
        | "prometheus_monitor"
        | "prometheus_output_monitor"
        | "prometheus_tail_monitor" => {
            return source.skip(
                DiagnosticLevel::Inexact,
                "Fluentd's own metrics do not exist; scrape `/metrics` on the admin port",
            );
        }
        "dummy" | "sample" => return source.unsupported(
            "Corten generates no test events; remove it, and check the pipeline with `corten test`",
        ),
        "systemd" => return source.unsupported("add a `loki.source.journal`"),
        _ => return source.unsupported("keep it in a Fluentd that forwards to Corten"),
    };

    if matches!(source.plugin(), "tail" | "tcp") {
        source.report(
            DiagnosticLevel::Warning,
            "a line longer than 1 MiB is split; raise `max_log_size` if you have such lines",
        );
    }

    let label = components.label(source);
    let next = components.add_statements(&label, &[group], next);
    components.add_before(component, &label, body, &next);
}

pub(super) fn listen_address(source: &Directive, default_port: &str) -> String {
    host_and_port(
        source.text("bind").unwrap_or("0.0.0.0"),
        source.text("port").unwrap_or(default_port),
    )
}

/// Converts `<transport tls>`.
pub(super) fn server_tls(source: &Directive, listener: &mut BlockBody) {
    let Some(transport) = source
        .section("transport")
        .filter(|it| it.argument == "tls")
    else {
        return;
    };
    transport.require("version", "TLSv1_2");
    let mut tls = BlockBody::default();
    tls.set(
        "cert_file",
        alloy_expression(transport.required_text("cert_path")),
    );
    tls.set(
        "key_file",
        alloy_expression(transport.required_text("private_key_path")),
    );
    transport.ignore("ca_path", "");
    if transport.flag("client_cert_auth", false) {
        tls.set(
            "client_ca_file",
            alloy_expression(transport.required_text("ca_path")),
        );
    }
    listener.block("tls", tls);
}

/// Replaces the line with its record.
fn parse_line(
    parser: &ParserSettings<'_>,
    line: &str,
    keeps_unmatched: bool,
    group: &mut StatementGroup,
) {
    parser.convert(line, true, group);
    let unmatched = format!("not {IS_PARSED}");
    if keeps_unmatched {
        group.set_if("time_unix_nano", "observed_time_unix_nano", &unmatched);
        group.set_if(PARSED, r#"{"unmatched_line": body}"#, &unmatched);
    } else if parser.kind != "none" {
        group.fail_if(&unmatched);
    }
    group.set("body", PARSED);
}

fn preserve_whitespace(body: &mut BlockBody) {
    body.set("preserve_leading_whitespaces", "true");
    body.set("preserve_trailing_whitespaces", "true");
}

fn convert_forward(source: &Directive, group: &mut StatementGroup) -> BlockBody {
    source.ignore(
        "backlog linger_timeout send_keepalive_packet chunk_size_warn_limit",
        "it only tunes Fluentd's server",
    );
    if let Some(tag) = source.text("tag") {
        group.set(TAG, &ottl_literal(tag));
    }
    if let Some(prefix) = source.text("add_tag_prefix") {
        group.set(
            TAG,
            &format!(r#"Concat([{}, {TAG}], ".")"#, ottl_literal(prefix)),
        );
    }
    let mut body = BlockBody::default();
    body.set("endpoint", listen_address(source, "24224"));
    body.set("record_as_body", "true");
    server_tls(source, &mut body);
    body
}

fn convert_tcp(source: &Directive, group: &mut StatementGroup) -> BlockBody {
    let parser = ParserSettings::from_plugin(source, "");
    if source.text("delimiter").is_some_and(|it| it != "\n") {
        source.reject(
            "delimiter",
            "set `line_end_pattern` in the receiver's `multiline` block",
        );
    }
    group.set(TAG, &ottl_literal(source.required_text("tag")));
    source.report(
        DiagnosticLevel::Warning,
        "text after a connection's last line break is an event, whereas Fluentd drops it",
    );
    group.set("body", r#"TrimSuffix(body, "\n")"#);
    parse_line(&parser, "body", false, group);
    let mut body = BlockBody::default();
    body.set("listen_address", listen_address(source, "5170"));
    preserve_whitespace(&mut body);
    // Unlike the default, this keeps empty lines and carriage returns.
    let mut lines = BlockBody::default();
    lines.set("line_end_pattern", quote("\n"));
    body.block("multiline", lines);
    server_tls(source, &mut body);
    body
}

fn convert_udp(source: &Directive, group: &mut StatementGroup) -> BlockBody {
    source.require("remove_newline", "true");
    source.ignore("message_length_limit body_size_limit", "");
    source.report(DiagnosticLevel::Warning, "packets are not truncated at `message_length_limit`, and whitespace around them is removed");
    group.set(TAG, &ottl_literal(source.required_text("tag")));
    parse_line(
        &ParserSettings::from_plugin(source, ""),
        "body",
        false,
        group,
    );

    let mut listener = BlockBody::default();
    listener.set("listen_address", listen_address(source, "5160"));
    listener.set("one_log_per_packet", "true");

    let mut body = BlockBody::default();
    body.set("parse", "false");
    body.block("udp", listener);
    body
}

fn convert_syslog(source: &Directive, group: &mut StatementGroup) -> BlockBody {
    let transport = source
        .sections(&["transport"])
        .first()
        .copied()
        .map(|it| it.argument.as_str());
    let protocol = match source.constant("protocol_type").or(transport) {
        None | Some("udp") => "udp",
        Some("tcp" | "tls") => "tcp",
        Some(_) => {
            source.reject("transport", "expected `udp`, `tcp` or `tls`");
            "tcp"
        }
    };

    // The receiver's own parser names and splits the fields differently.
    group.push("keep_keys(attributes, [])");
    group.set("severity_number", "0");
    let priority = group.variable(&[r#"Int(ExtractPatterns(body, "^<(?P<n>[0-9]+)>")["n"])"#]);
    group.fail_if(&format!("{priority} == nil"));
    group.push(r#"replace_pattern(body, "^<[0-9]+>|\r?\n$", "")"#);
    group.set(SYSLOG_MESSAGE, "body");

    let parser = ParserSettings::from_plugin(source, "syslog");
    parser.section.require("with_priority", "true");
    parse_line(&parser, SYSLOG_MESSAGE, false, group);

    let mut name = |names: &str, number: String, key: &str| {
        let name = group.stringify(&format!(
            r#"Find(Split("{names}", " "), (index, name) => index == {number})"#
        ));
        if let Some(key) = source.text(key) {
            group.set(&member_path("body", key), &name);
        }
        name
    };
    let severity = name(
        SEVERITIES,
        format!("{priority} - {priority} / 8 * 8"),
        if source.text("priority_key").is_some() {
            "priority_key"
        } else {
            "severity_key"
        },
    );
    let facility = name(FACILITIES, format!("{priority} / 8"), "facility_key");
    let prefix = ottl_literal(source.required_text("tag"));
    group.set(
        TAG,
        &format!(r#"Concat([{prefix}, {facility}, {severity}], ".")"#),
    );

    let mut body = BlockBody::default();
    let mut listener = BlockBody::default();
    listener.set("listen_address", listen_address(source, "5140"));
    preserve_whitespace(&mut listener);
    server_tls(source, &mut listener);
    body.set("protocol", quote("rfc3164"));
    body.set("on_error", quote("send_quiet"));
    body.block(protocol, listener);
    body
}

fn convert_tail(source: &Directive, group: &mut StatementGroup) -> BlockBody {
    source.ignore(
        "refresh_interval rotate_wait follow_inodes read_lines_limit read_bytes_limit_per_second enable_stat_watcher enable_watch_timer open_on_every_update pos_file_compaction_interval skip_refresh_on_startup ignore_repeated_permission_error",
        "Corten polls files and follows their rotation",
    );
    source.require("encoding", "utf-8");
    source.require("from_encoding", "utf-8");

    let mut body = file_selection(source);
    body.set("include_file_name", "false");
    body.set("include_file_path", "true");
    preserve_whitespace(&mut body);

    let parser = ParserSettings::from_plugin(source, "");
    if parser.kind == "multiline_grok" {
        parser.section.skip(DiagnosticLevel::Error, "`multiline_grok` is converted only in a `parser` filter; join the lines with the `multiline` parser first");
    }
    let flush = source
        .duration("multiline_flush_interval")
        .filter(|_| parser.kind == "multiline");
    body.set("force_flush_period", flush.unwrap_or_else(|| quote("0s")));

    if parser.kind == "multiline" {
        let key = "format_firstline";
        let mut multiline = BlockBody::default();
        let regex =
            ruby_regex(parser.section, key, parser.section.required(key)).unwrap_or_default();
        // Fluentd starts an entry at the line that contains a match, not at the match.
        multiline.set(
            "line_start_pattern",
            alloy_expression(&format!("^.*?(?:{regex})")),
        );
        body.block("multiline", multiline);

        if source.flag("emit_unmatched_lines", false) {
            source.report(DiagnosticLevel::Inexact, "the lines before a file's first entry become one `unmatched_line`, whereas Fluentd emits each");
        }
        group.push(r#"replace_pattern(body, "\r?\n$", "")"#);
    } else {
        body.set("preserve_empty_lines", "true");
    }

    if let Some(path) = source.text("pos_file") {
        let mut positions = BlockBody::default();
        positions.set("format", quote("fluentd"));
        positions.set("paths", list(&[alloy_expression(path)]));
        body.block("legacy_positions", positions);
    }

    file_tag(source, group);
    parse_line(
        &parser,
        "body",
        source.flag("emit_unmatched_lines", false),
        group,
    );
    if let Some(key) = source.text("path_key") {
        let field = member_path("body", key);
        group.set_if(&field, FILE_PATH, &format!("{field} == nil"));
    }
    body
}

fn file_selection(source: &Directive) -> BlockBody {
    let path = source.required_text("path");
    let mut excluded = source.array("exclude_path");
    if path.contains('%') || excluded.iter().any(|it| it.contains('%')) {
        source.reject("path", "replace the date directives with `*`");
    }

    let mut body = BlockBody::default();
    let delimiter = source.constant("path_delimiter").unwrap_or(",");
    let include = if is_dynamic(path) {
        format!(
            "string.split({}, {})",
            alloy_expression(&path.replace(", /", ",/")),
            quote(delimiter)
        )
    } else {
        list(
            &path
                .split(delimiter)
                .filter(|it| !it.trim().is_empty())
                .map(|it| quote(it.trim()))
                .collect::<Vec<_>>(),
        )
    };
    body.set("include", include);

    excluded.extend(hidden_paths(source, path, delimiter));
    if !excluded.is_empty() {
        body.set(
            "exclude",
            list(
                &excluded
                    .iter()
                    .map(|it| alloy_expression(it))
                    .collect::<Vec<_>>(),
            ),
        );
    }

    if let Some(age) = source.duration("limit_recently_modified") {
        body.set("exclude_older_than", age);
    }
    if source.flag("read_from_head", false) {
        body.set("start_at", quote("beginning"));
    }
    body
}

/// In Ruby, a wildcard does not match the dot that starts a name, such as an editor's swap file.
fn hidden_paths(source: &Directive, path: &str, delimiter: &str) -> Vec<String> {
    let mut hidden = Vec::new();
    let mut names_hidden = false;
    if path.contains("/*") || path.starts_with('*') {
        names_hidden = path
            .split(delimiter)
            .filter_map(|it| it.trim().rsplit('/').next())
            .any(|name| name.starts_with('.'));
        hidden.push("**/.*".to_owned());
    }
    let has_directory_wildcard = path.contains("*/");
    if names_hidden || (has_directory_wildcard && (is_dynamic(path) || path.contains("/."))) {
        source.report(DiagnosticLevel::Warning, "the wildcards in `path` can also match hidden files or directories; list those in `exclude_path`");
        hidden.retain(|_| !names_hidden);
    } else if has_directory_wildcard {
        let roots = path
            .split(delimiter)
            .filter_map(|it| it.trim().split_once("/*"));
        hidden.extend(roots.map(|(root, _)| format!("{root}/**/.*/**")));
    }
    hidden
}

/// A `*` in the tag stands for the file's path, with dots for slashes.
fn file_tag(source: &Directive, group: &mut StatementGroup) {
    let tag = source.required_text("tag");
    if !tag.contains('*') {
        return group.set(TAG, &ottl_literal(tag));
    }
    let mut parts = source.required("tag").split('*');
    let [prefix, suffix] = [parts.next(), parts.next()].map(|it| quote(it.unwrap_or_default()));
    group.set(TAG, FILE_PATH);
    group.push(format!(r#"replace_pattern({TAG}, "[/.]+", ".")"#));
    group.set(
        TAG,
        &format!(r#"Concat([{prefix}, TrimPrefix({TAG}, "."), {suffix}], "")"#),
    );
}
