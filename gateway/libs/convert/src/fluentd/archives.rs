//! Converts the `file` and `s3` outputs.

use super::{
    ComponentList, NextInputs,
    directive::Directive,
    formatters,
    placeholders::ChunkKeys,
    statements::{StatementGroup, member_path},
    strings::alloy_expression,
};
use crate::{
    body::{BlockBody, quote},
    report::DiagnosticLevel,
};

const PATH_ATTRIBUTE: &str = "fluent.path";

/// The placeholders that `otelcol.exporter.s3logs` replaces.
const UNIQUE_PARTS: [&str; 4] = ["index}", "uuid_flush}", "hex_random}", "hms_slice}"];

pub(super) fn convert_file(output: &Directive, components: &mut ComponentList) -> NextInputs {
    let chunk = ChunkKeys::from_output(output, "time");
    let mut group = StatementGroup::default();
    let is_gzip = match output.constant("compress") {
        None | Some("text") => false,
        Some("gz" | "gzip") => true,
        Some(_) => {
            output.reject("compress", "expected `text` or `gzip`");
            false
        }
    };
    let template = file_name(output, &chunk) + if is_gzip { ".gz" } else { "" };
    let mut body = format_lines(output, &chunk, &template, is_gzip, &mut group);
    if output
        .text("symlink_path")
        .is_some_and(|it| it.contains("${") || it.contains('%'))
    {
        output.reject("symlink_path", "remove its placeholders");
    }
    body.append(output.arguments(&[("symlink_path", "symlink_path")]));
    body.block("sending_queue", ordered_queue());
    components.add_exporter("otelcol.exporter.logfile", output, body, group)
}

fn file_name(output: &Directive, chunk: &ChunkKeys<'_>) -> String {
    let path = output.required_text("path");
    let time = chunk.time_slice();
    let suffix = output.text("path_suffix").unwrap_or(".log");
    let suffix = if output.flag("add_path_suffix", true) {
        suffix
    } else {
        ""
    };
    let index = if output.flag("append", false) {
        ""
    } else {
        output.report(DiagnosticLevel::Warning, "lines are appended to the file with the index `_0` as they arrive, whereas Fluentd starts `_1` if it flushes again");
        "_0"
    };
    let has_time = output.text("time_slice_format").is_none()
        && time
            .split('%')
            .skip(1)
            .any(|it| path.contains(&format!("%{it}")));
    if path.contains('*') {
        path.replace('*', &format!("{time}{index}"))
    } else if has_time || time.is_empty() {
        format!("{path}{index}{suffix}")
    } else {
        format!("{path}.{time}{index}{suffix}")
    }
}

pub(super) fn convert_s3(output: &Directive, components: &mut ComponentList) -> NextInputs {
    output.ignore(
        "check_apikey_on_start check_bucket auto_create_bucket",
        "data is queued until the bucket exists and is writable",
    );
    if output
        .text("s3_endpoint")
        .is_some_and(|url| url.starts_with("http://"))
    {
        output.ignore("ssl_verify_peer", "`s3_endpoint` does not use TLS");
    } else {
        output.require("ssl_verify_peer", "true");
    }

    let chunk = ChunkKeys::from_output(output, "time");
    let mut group = StatementGroup::default();
    let (extension, content_type) = match output.constant("store_as").unwrap_or("gzip") {
        "gzip" | "gzip_command" => ("gz", "application/x-gzip"),
        "json" => ("json", "application/json"),
        other => {
            if other != "text" {
                output.reject("store_as", "expected `gzip`, `json` or `text`");
            }
            ("txt", "text/plain")
        }
    };
    let mut body = format_lines(
        output,
        &chunk,
        &object_key(output, &chunk, extension),
        extension == "gz",
        &mut group,
    );
    body.set("content_type", quote(content_type));
    body.set(
        "s3_bucket",
        alloy_expression(output.required_text("s3_bucket")),
    );
    body.set(
        "region",
        output.text("s3_region").map_or_else(
            || r#"coalesce(sys.env("AWS_REGION"), "us-east-1")"#.to_owned(),
            alloy_expression,
        ),
    );
    body.append(output.arguments(&[
        ("s3_endpoint", "endpoint"),
        ("aws_key_id", "access_key"),
        ("aws_sec_key", "secret_key"),
        ("acl", "acl"),
        ("storage_class", "storage_class"),
    ]));
    if output.flag("force_path_style", false) {
        body.set("s3_force_path_style", "true");
    }
    if let Some(role) = output.section("assume_role_credentials") {
        role.ignore("role_session_name", "Corten chooses the session name");
        body.append(role.arguments(&[("role_arn", "role_arn")]));
    }
    output.report(DiagnosticLevel::Warning, "an object is uploaded for each batch, so a period can have more objects than with Fluentd; raise `flush_timeout` for fewer");
    let mut queue = ordered_queue();
    let mut batch = BlockBody::default();
    let interval = output
        .section("buffer")
        .unwrap_or(output)
        .duration("flush_interval");
    batch.set("flush_timeout", interval.unwrap_or_else(|| quote("1m")));
    batch.set("min_size", "100000");
    queue.block("batch", batch);
    body.block("sending_queue", queue);
    components.add_exporter("otelcol.exporter.s3logs", output, body, group)
}

fn object_key(output: &Directive, chunk: &ChunkKeys<'_>, extension: &str) -> String {
    let default = if output.flag("check_object", true) {
        "%{path}%{time_slice}_%{index}.%{file_extension}"
    } else {
        "%{path}/%{time_slice}_%{hms_slice}.%{file_extension}"
    };
    let key = output
        .text("s3_object_key_format")
        .unwrap_or(default)
        .replace("%{path}", output.text("path").unwrap_or_default())
        .replace("%{time_slice}", chunk.time_slice())
        .replace("%{date_slice}", chunk.time_slice())
        .replace("%{hostname}", super::strings::HOSTNAME)
        .replace("%{file_extension}", extension);
    let is_known = |rest: &str| UNIQUE_PARTS.iter().any(|part| rest.starts_with(part));
    if !key.contains("%{") || !key.split("%{").skip(1).all(is_known) {
        output.reject("s3_object_key_format", "make the key unique with `%{index}`, `%{uuid_flush}`, `%{hex_random}` or `%{hms_slice}`, and remove unknown placeholders");
    }
    key
}

/// Computes each event's path and line, and returns the arguments that both exporters have.
fn format_lines(
    output: &Directive,
    chunk: &ChunkKeys<'_>,
    template: &str,
    is_gzip: bool,
    group: &mut StatementGroup,
) -> BlockBody {
    output.ignore(
        "time_slice_wait",
        "lines are written without waiting for the end of their period",
    );

    let (fixed, variable) = template.split_at(template.find(['%', '$']).unwrap_or(template.len()));
    let mut body = BlockBody::default();
    body.set(
        "path",
        alloy_expression(if fixed.is_empty() && output.plugin() == "file" {
            "./"
        } else {
            fixed
        }),
    );
    if !variable.is_empty() {
        let path = chunk.expand("path", variable, group);
        group.set(&member_path("attributes", PATH_ATTRIBUTE), &path);
        body.set("path_attribute", quote(PATH_ATTRIBUTE));
    }

    formatters::inject_fields(output, group);
    let line = formatters::format_line(output);
    group.set("body", &line.expression);

    if !line.has_newline {
        body.set("line_ending", quote(""));
    }
    if is_gzip {
        body.set("gzip", "true");
    }
    body
}

/// Fluentd has one flush thread by default, which keeps events in order.
pub(crate) fn ordered_queue() -> BlockBody {
    let mut queue = BlockBody::default();
    queue.set("num_consumers", "1");
    queue.set("catch_up", quote("in_order"));
    queue
}
