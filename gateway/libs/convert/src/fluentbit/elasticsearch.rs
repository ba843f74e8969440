//! Converts the `es` and `opensearch` outputs.

use super::modify::prepend_field;
use super::settings::{base_url, client_tls, expand_template, is_on, plugin_name, record_field};
use crate::{
    body::{BlockBody, quote},
    fluentd::{
        ComponentList, NextInputs,
        directive::Directive,
        statements::{StatementGroup, TAG, concat_strings},
        strings::{alloy_expression, ottl_literal},
        time::output_format,
    },
    report::DiagnosticLevel,
};

const DOCUMENT_ID: &str = r#"attributes["elasticsearch.document_id"]"#;

pub(super) fn convert(
    output: &Directive,
    label: &str,
    group: &mut StatementGroup,
    components: &mut ComponentList,
) -> NextInputs {
    output.ignore(
        "type suppress_type_name",
        "documents have no type since Elasticsearch 7",
    );
    output.ignore("trace_* compress", "it only tunes Fluent Bit's client");
    output.require("write_operation", "create");
    if is_on(output, "current_time_index", false) {
        group.set("time", "Now()");
    }
    set_index(output, group);

    let mut body = output.arguments(&[
        ("http_user", "user"),
        ("http_passwd", "password"),
        ("http_api_key", "api_key"),
        ("pipeline", "pipeline"),
    ]);
    let id_key = output.constant("id_key");
    if let Some(key) = id_key {
        group.set(DOCUMENT_ID, &record_field(output, "id_key", key).path());
    }
    build_document(output, group);

    let generates_id = is_on(output, "generate_id", false);
    if generates_id {
        output.report(
            DiagnosticLevel::Warning,
            "document IDs are a hash of the content, but differ from Fluent Bit's",
        );
        group.set_if(
            DOCUMENT_ID,
            "Murmur3Hash128(RubyJSON(body))",
            &format!("{DOCUMENT_ID} == nil"),
        );
    }
    if generates_id || id_key.is_some() {
        body.set("logs_dynamic_id", "true");
    }

    let mut client = BlockBody::default();
    client.set(
        "endpoint",
        alloy_expression(&(base_url(output, "9200") + output.text("path").unwrap_or_default())),
    );
    if is_on(output, "aws_auth", false) {
        components.add("otelcol.auth.sigv4", label, build_signer(output));
        client.set("auth", format!("otelcol.auth.sigv4.{label}.handler"));
    } else {
        output.ignore(
            "aws_region aws_service_name aws_role_arn",
            "`aws_auth` is off",
        );
    }
    client.block("tls", client_tls(output));
    body.block("client", client);

    let mut mapping = BlockBody::default();
    mapping.set("mode", quote("bodymap"));
    body.block("mapping", mapping);
    components.add(
        "otelcol.exporter.elasticsearch",
        label,
        body.without_empty_blocks(),
    )
}

fn build_signer(output: &Directive) -> BlockBody {
    if output.text("http_user").is_some() {
        output.reject("http_user", "use either a password or `aws_auth`");
    }

    let mut signer = BlockBody::default();
    signer.set(
        "region",
        alloy_expression(output.required_text("aws_region")),
    );
    signer.set(
        "service",
        alloy_expression(output.text("aws_service_name").unwrap_or("es")),
    );
    signer.block("assume_role", output.arguments(&[("aws_role_arn", "arn")]));
    signer.without_empty_blocks()
}

fn set_index(output: &Directive, group: &mut StatementGroup) {
    let index = if is_on(output, "logstash_format", false) {
        output.ignore("index", "`logstash_format` is on");

        let prefix = group.variable(&[&ottl_literal(
            output.text("logstash_prefix").unwrap_or("logstash"),
        )]);
        if let Some(key) = output.constant("logstash_prefix_key") {
            let custom = expand_template(
                output,
                "logstash_prefix_key",
                &format!("${}", key.trim_start_matches('$')),
                group,
            );
            group.set_if(&prefix, &custom, &format!(r#"{custom} != """#));
        }

        let separator = ottl_literal(output.text("logstash_prefix_separator").unwrap_or("-"));
        concat_strings(vec![
            prefix,
            separator,
            format_time(output, "time", "logstash_dateformat", "%Y.%m.%d"),
        ])
    } else {
        output.ignore(
            "logstash_prefix* logstash_dateformat",
            "`logstash_format` is off",
        );
        match output.text("index") {
            Some(index) if index.contains('$') && plugin_name(output) == "opensearch" => {
                expand_template(output, "index", index, group)
            }
            _ => format_time(output, "Now()", "index", "fluent-bit"),
        }
    };

    group.set(r#"attributes["elasticsearch.index"]"#, &index);
}

fn format_time(output: &Directive, time: &str, key: &str, default: &str) -> String {
    format!(
        r#"RubyTime({time}, {}, "UTC")"#,
        output_format(output, key, output.text(key).unwrap_or(default))
    )
}

fn build_document(output: &Directive, group: &mut StatementGroup) {
    if is_on(output, "replace_dots", false) {
        group.set("body", "FluentReplaceDots(body)");
    }
    let tag_key = output.text("tag_key").unwrap_or("flb-key");
    if is_on(output, "include_tag_key", false) {
        prepend_field(tag_key, TAG, group);
    }

    let fraction = if is_on(output, "time_key_nanos", false) {
        "%N"
    } else {
        "%L"
    };
    let timestamp = concat_strings(vec![
        format_time(output, "time", "time_key_format", "%FT%T"),
        format!(r#"RubyTime(time, ".{fraction}Z", "UTC")"#),
    ]);
    prepend_field(
        output.text("time_key").unwrap_or("@timestamp"),
        &timestamp,
        group,
    );
}
