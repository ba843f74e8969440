//! Converts `<inject>` and `<format>` sections, and the older parameters that they replace.

use super::{
    directive::Directive,
    statements::{StatementGroup, TAG, member_path},
    strings::{HOSTNAME, ottl_literal},
    time,
};
use crate::{
    body::{list, quote},
    report::DiagnosticLevel,
};

/// Adds the host name, the tag and the time to the record.
pub(super) fn inject_fields(output: &Directive, group: &mut StatementGroup) {
    let section = output.section("inject").unwrap_or(output);
    if let Some(key) = section.text("hostname_key") {
        group.set(
            &member_path("body", key),
            &ottl_literal(section.text("hostname").unwrap_or(HOSTNAME)),
        );
    }
    let has_tag = section.flag("include_tag_key", false);
    let has_time = section.flag("include_time_key", false);
    if let Some(key) = section.text("tag_key").or(has_tag.then_some("tag")) {
        group.set(&member_path("body", key), TAG);
    }
    match section.text("time_key").or(has_time.then_some("time")) {
        Some(key) => {
            let time = time::output_expression(
                section,
                section.text("time_format"),
                if has_time { "string" } else { "float" },
            );
            group.set(&member_path("body", key), &time);
        }
        None => section.ignore("time_format", "Fluentd uses it only with `time_key`"),
    }
}

/// The formatted record.
pub(super) struct FormattedLine {
    pub(super) expression: String,
    pub(super) has_newline: bool,
}

pub(super) fn format_line(output: &Directive) -> FormattedLine {
    let (section, kind, time_format) = match output.section("format") {
        Some(section) => (section, section.plugin(), section.text("time_format")),
        None => (output, output.constant("format").unwrap_or_default(), None),
    };
    section.require("newline", "lf");

    let expression = match kind {
        "" | "out_file" => {
            let mut columns = Vec::new();
            let time = format!(
                "RubyString({})",
                time::output_expression(section, time_format, "string")
            );
            columns.extend(section.flag("output_time", true).then_some(time));
            columns.extend(section.flag("output_tag", true).then(|| TAG.to_owned()));
            columns.push("RubyJSON(body)".to_owned());

            let delimiter = match section
                .constant("delimiter")
                .unwrap_or_default()
                .to_uppercase()
                .as_str()
            {
                "SPACE" => " ",
                "COMMA" => ",",
                _ => "\t",
            };
            return FormattedLine {
                expression: format!("Concat({}, {})", list(&columns), quote(delimiter)),
                has_newline: true,
            };
        }
        "json" => "RubyJSON(body)".to_owned(),
        "hash" => "RubyString(body)".to_owned(),
        "single_value" => format!(
            "RubyString({})",
            member_path("body", section.text("message_key").unwrap_or("message"))
        ),
        _ => {
            section.skip(DiagnosticLevel::Error, "this format is not converted: expected `out_file`, `json`, `hash` or `single_value`; build other lines in `otelcol.processor.transform`");
            "RubyJSON(body)".to_owned()
        }
    };

    section.ignore("utc localtime timezone", "");
    FormattedLine {
        expression,
        has_newline: section.flag("add_newline", true),
    }
}
