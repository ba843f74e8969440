//! Converts the `elasticsearch` and `opensearch` outputs, which write the same documents.

use super::{
    ComponentList, NextInputs,
    directive::Directive,
    placeholders::ChunkKeys,
    statements::{StatementGroup, TAG, concat_strings, member_path, tag_part},
    strings::{alloy_expression, ottl_literal, ruby_string},
    time::ISO_8601,
};
use crate::{
    body::{BlockBody, list, quote},
    report::DiagnosticLevel,
    table::sorted_object,
};

const TIMESTAMP: &str = r#"body["@timestamp"]"#;

pub(super) fn convert(output: &Directive, components: &mut ComponentList) -> NextInputs {
    output.ignore(
        "reload_* reconnect_on_error resurrect_after verify_es_version_at_startup verify_os_version_at_startup default_elasticsearch_version log_es_400_reason log_os_400_reason with_transporter_log ssl_version compression_level default_opensearch_version max_retry_get_* fail_on_detecting_* validate_client_version http_backend* bulk_message_request_threshold prefer_oj_serializer sniffer_class_name",
        "it only tunes Fluentd's client",
    );
    output.ignore(
        "type_name suppress_type_name",
        "documents have no type since Elasticsearch 7",
    );
    output.require("utc_index", "true");
    output.require("write_operation", "index");
    for key in ["enable_ilm", "flatten_hashes", "rollover_index"] {
        output.require(key, "false");
    }
    if !output.rules(&["template_file", "templates"]).is_empty() {
        output.report(
            DiagnosticLevel::Warning,
            "Corten installs no index templates; those that Fluentd has installed still apply",
        );
    }
    output.ignore("template* customize_template use_legacy_template", "");

    let is_daily = output.flag("logstash_format", false);
    let mut group = StatementGroup::default();
    set_index(output, is_daily, &mut group);
    if output.flag("include_timestamp", false) || is_daily {
        set_timestamp(output, &mut group);
    } else {
        output.ignore(
            "time_key* time_precision",
            "it needs `logstash_format` or `include_timestamp`",
        );
    }
    let tag_key = output.text("tag_key").unwrap_or("tag");
    if output.flag("include_tag_key", false) {
        group.set(&member_path("body", tag_key), TAG);
    }
    for key in output.array("remove_keys") {
        group.push(format!("delete_key(body, {})", quote(&key)));
    }
    let mut body = convert_connection(output);
    let mut date = output.arguments(&[
        ("logstash_prefix_separator", "prefix_separator"),
        ("logstash_dateformat", "date_format"),
    ]);
    if is_daily {
        date.set("enabled", "true");
        body.block("logstash_format", date);
    }
    let mut mapping = BlockBody::default();
    mapping.set("mode", quote("bodymap"));
    body.block("mapping", mapping);
    components.add_exporter("otelcol.exporter.elasticsearch", output, body, group)
}

fn set_index(output: &Directive, is_daily: bool, group: &mut StatementGroup) {
    let (key, default, unused) = if is_daily {
        ("logstash_prefix", "logstash", "index_name")
    } else {
        ("index_name", "fluentd", "logstash_prefix")
    };
    output.ignore(unused, "it has no effect with this `logstash_format`");
    let template = output.text(key).unwrap_or(default);
    let name = if output.plugin() == "elasticsearch_dynamic" {
        for fixed in ["logstash_dateformat", "tag_key"] {
            if output.text(fixed).is_some_and(|value| value.contains("${")) {
                output.reject(fixed, "remove its placeholders");
            }
        }
        expand_dynamic_index(template, group).unwrap_or_else(|| {
            output.reject(
                key,
                "a placeholder must be `tag_parts[N]` or `record['KEY']`",
            );
            quote(default)
        })
    } else {
        ChunkKeys::from_output(output, "tag").expand(key, template, group)
    };
    group.set(
        r#"attributes["elasticsearch.index"]"#,
        &format!("ToLowerCase({name})"),
    );
}

/// As in Fluentd, an event fails if the value of a placeholder is not a string.
fn expand_dynamic_index(mut template: &str, group: &mut StatementGroup) -> Option<String> {
    let mut parts = Vec::new();
    while let Some((before, after)) = template.split_once("${") {
        let (code, after) = after.split_once("]}")?;
        let path = match code.split_once('[')? {
            ("tag_parts", index) => tag_part(TAG, index)?,
            ("record", key) => member_path("body", ruby_string(key)?),
            _ => return None,
        };
        let value = group.variable(&[&path]);
        group.fail_if(&format!("not IsString({value})"));
        parts.extend([ottl_literal(before), value]);
        template = after;
    }

    parts.push(ottl_literal(template));
    Some(concat_strings(parts))
}

/// A record's own `@timestamp` is kept, and selects the daily index.
fn set_timestamp(output: &Directive, group: &mut StatementGroup) {
    output.require("time_key", "@timestamp");
    for format in ISO_8601.into_iter().chain(["%F %T", "%F %T %z"]) {
        group.set_if(
            "time",
            &format!(r#"Time({TIMESTAMP}, "{format}", "UTC")"#),
            &format!("{TIMESTAMP} != nil"),
        );
    }

    let fraction = match output.constant("time_precision") {
        Some("0") => "",
        Some("3") => ".%L",
        Some("6") => ".%6N",
        None | Some("9") => ".%N",
        Some(_) => {
            output.reject("time_precision", "expected 0, 3, 6 or 9");
            ""
        }
    };
    let formatted = format!(r#"RubyTime(time, "%FT%T{fraction}%:z")"#);
    group.set_if(TIMESTAMP, &formatted, &format!("{TIMESTAMP} == nil"));
}

fn convert_connection(output: &Directive) -> BlockBody {
    let scheme = output.text("scheme").unwrap_or("http");
    let host = output.text("host").unwrap_or("localhost");
    let port = output.text("port").unwrap_or("9200");
    let path = output.text("path").unwrap_or("");

    let url = |host: &String| match host.split_once("://") {
        Some((_, rest)) if rest.contains('/') => host.clone(),
        Some(_) => format!("{host}{path}"),
        None if host.contains(':') => format!("{scheme}://{host}{path}"),
        None => format!("{scheme}://{host}:{port}{path}"),
    };
    let mut urls: Vec<_> = output.array("hosts").iter().map(url).collect();
    if urls.is_empty() {
        urls.push(format!("{scheme}://{host}:{port}{path}"));
    }
    let others = ["user", "password", "pipeline"];
    let mut values = urls
        .iter()
        .map(String::as_str)
        .chain(others.into_iter().filter_map(|key| output.text(key)));
    if values.any(|it| it.contains("${") || it.contains("%{")) {
        output.reject(
            "host",
            "the address, credentials and pipeline cannot contain `${...}` or `%{...}`",
        );
    }
    let urls: Vec<_> = urls.iter().map(|it| alloy_expression(it)).collect();
    let mut body = output.arguments(&others.map(|key| (key, key)));
    let mut client = BlockBody::default();
    if urls.len() > 1 {
        body.set("additional_endpoints", list(&urls[1..]));
    }
    client.set("endpoint", urls[0].as_str());
    if let Some(timeout) = output.duration("request_timeout") {
        client.set("timeout", timeout);
    }
    if let Some(key) = output.text("api_key") {
        body.set(
            "api_key",
            format!("encoding.to_base64({})", alloy_expression(key)),
        );
    }
    let headers = output.hash("custom_headers");
    if !headers.is_empty() {
        let quoted = headers
            .into_iter()
            .map(|(name, value)| (name, quote(&value)));
        client.set("headers", sorted_object(quoted.collect()));
    }

    let mut tls = output.arguments(&[
        ("ca_file", "ca_file"),
        ("client_cert", "cert_file"),
        ("client_key", "key_file"),
    ]);
    if let Some(is_insecure) = output.flag_condition("ssl_verify", false) {
        tls.set("insecure_skip_verify", is_insecure);
    }
    client.block("tls", tls);
    body.block("client", client);
    body.without_empty_blocks()
}
