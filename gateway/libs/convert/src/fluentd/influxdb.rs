//! Converts the `influxdb` output. `otelcol.exporter.influxdb` has another schema, so statements build the lines.

use super::{
    ComponentList, NextInputs,
    archives::ordered_queue,
    directive::Directive,
    http_output::add_basic_auth,
    statements::{StatementGroup, TAG, member_path},
    strings::{alloy_expression, ottl_literal},
};
use crate::body::{BlockBody, list, quote};

pub(super) fn convert(output: &Directive, components: &mut ComponentList) -> NextInputs {
    output.ignore("retry", "data is retried until InfluxDB accepts it");
    let precision = output.constant("time_precision").unwrap_or("s");
    let label = components.label(output);

    let mut client = build_client(output, precision);
    let mut credentials = BlockBody::default();
    credentials.set(
        "username",
        alloy_expression(output.text("user").unwrap_or("root")),
    );
    credentials.set(
        "password",
        alloy_expression(output.text("password").unwrap_or("root")),
    );
    add_basic_auth(&label, credentials, &mut client, components);

    let mut body = BlockBody::default();
    body.set("content_type", quote("text/plain"));
    body.block("client", client);
    // Of two points with the same series and time, the later one wins.
    body.block("sending_queue", ordered_queue());
    let exporter = components.add("otelcol.exporter.httplog", &label, body);
    components.add_statements(&label, &[build_line(output, precision)], exporter)
}

fn build_client(output: &Directive, precision: &str) -> BlockBody {
    let scheme = if output.flag("use_ssl", false) {
        "https"
    } else {
        "http"
    };
    let host = output.text("host").unwrap_or("localhost");
    let port = output.text("port").unwrap_or("8086");
    if host.split('\0').step_by(2).any(|text| text.contains(',')) {
        output.reject("host", "name one host, such as a load balancer");
    }

    let encode = |value: &str| format!("\0encoding.url_encode({})\0", alloy_expression(value));
    let database = encode(output.text("dbname").unwrap_or("fluentd"));
    let mut url = format!("{scheme}://{host}:{port}/write?db={database}&precision={precision}");
    if let Some(policy) = output.text("default_retention_policy") {
        url += &format!("&rp={}", encode(policy));
    }

    let mut client = BlockBody::default();
    client.set("endpoint", alloy_expression(&url));
    client.set("compression", quote("none"));
    if let Some(is_insecure) = output.flag_condition("verify_ssl", false) {
        let mut tls = BlockBody::default();
        tls.set("insecure_skip_verify", is_insecure);
        client.block("tls", tls);
    }
    client
}

fn build_line(output: &Directive, precision: &str) -> StatementGroup {
    let mut group = StatementGroup::default();
    let event_time = match precision {
        "h" => "UnixSeconds(time) / 3600",
        "m" => "UnixSeconds(time) / 60",
        "s" => "UnixSeconds(time)",
        "ms" => "UnixMilli(time)",
        "u" => "UnixMicro(time)",
        "ns" => "UnixNano(time)",
        _ => {
            output.reject(
                "time_precision",
                "expected `h`, `m`, `s`, `ms`, `u` or `ns`",
            );
            return group;
        }
    };
    // The plugin skips such a record with a warning.
    group.fail_if(r#"Any(body, (key, value) => value == nil or value == "")"#);

    let time_key = output.text("time_key").unwrap_or("time");
    let timestamp = group.variable(&[event_time, &member_path("body", time_key)]);
    group.push(format!("delete_key(body, {})", ottl_literal(time_key)));

    let tag_keys: Vec<_> = output
        .array("tag_keys")
        .iter()
        .map(|key| quote(key))
        .collect();
    let point = group.variable(&[&format!(
        "FluentInfluxPoint(body, {}, {}, {}, {})",
        output
            .text("measurement")
            .map_or_else(|| TAG.to_owned(), ottl_literal),
        list(&tag_keys),
        output.flag("auto_tags", false),
        output.flag("cast_number_to_float", false),
    )]);
    group.fail_if(&format!(
        r#"({point} == nil or IsMatch({timestamp}, "\n"))"#
    ));
    group.set(
        "body",
        &format!(r#"Concat([{point}, RubyString({timestamp})], " ")"#),
    );
    group
}
