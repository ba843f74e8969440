//! Converts the ClickHouse exporter.

use super::{
    CollectorComponent,
    exporters::exporter,
    transport::{CLIENT_TLS, QUEUE, RETRY},
};
use crate::{
    body::BlockBody,
    table::{
        Converter, FieldMapping, block, boolean, custom, duration, elsewhere, group, ignored, text,
        unsupported,
    },
    yaml::YamlNode,
};

pub(super) const EXPORTER: CollectorComponent =
    exporter(&["clickhouse"], "otelcol.exporter.clickhouse", FIELDS);

const FIELDS: &[FieldMapping] = &[
    text("username"),
    text("password"),
    text("database").default("default"),
    text("logs_table_name").default("otel_logs"),
    text("traces_table_name").default("otel_traces"),
    text("metrics_table_name").default("otel_metrics"),
    text("cluster_name"),
    duration("ttl"),
    boolean("create_schema").default("true"),
    boolean("async_insert").default("true"),
    custom("table_engine", table_engine),
    custom("endpoint", convert_client).absent("none"),
    elsewhere("timeout"),
    elsewhere("tls"),
    block(
        "metrics_tables",
        &[
            group("gauge", &[text("name").named("gauge")]),
            group("sum", &[text("name").named("sum")]),
            group("histogram", &[text("name").named("histogram")]),
            group(
                "exponential_histogram",
                &[text("name").named("exponential_histogram")],
            ),
            group("summary", &[text("name").named("summary")]),
        ],
    ),
    block("sending_queue", QUEUE),
    block("retry_on_failure", RETRY),
    ignored("compress", "requests are compressed with gzip"),
    unsupported(
        "connection_params",
        "add ClickHouse settings to the query of `client.endpoint`",
    ),
    unsupported("json", "attributes are stored as maps"),
    unsupported("ttl_days", "set `ttl`"),
];

const CLIENT: &[FieldMapping] = &[duration("timeout"), block("tls", CLIENT_TLS)];

fn table_engine(converter: &mut Converter, exporter: &YamlNode, body: &mut BlockBody) {
    if let Some(engine) = exporter
        .get("table_engine")
        .filter(|it| !it.text_of("name").is_empty())
    {
        let engine = format!("{}({})", engine.text_of("name"), engine.text_of("params"));
        body.set("table_engine", converter.variables.expression(&engine));
    }
}

/// Converts the connection string of ClickHouse's Go driver.
fn convert_client(converter: &mut Converter, exporter: &YamlNode, body: &mut BlockBody) {
    let endpoint = exporter.text_of("endpoint");
    let line = exporter.get("endpoint").unwrap_or(exporter).line;
    let (address, query) = endpoint.split_once('?').unwrap_or((endpoint, ""));

    let mut is_secure = exporter
        .get("tls")
        .is_some_and(|tls| tls.text_of("insecure") != "true");
    for parameter in query.split('&') {
        match parameter.split_once('=').unwrap_or((parameter, "true")) {
            ("secure", value) => is_secure |= value != "false",
            ("" | "compress" | "dial_timeout", _) => {}
            (key, _) => converter.report.error(line, format!("the parameter `{key}` of `endpoint` is not converted; set the exporter's own key instead")),
        }
    }

    let mut url = address.to_owned();
    if let Some((scheme, rest)) = address.split_once("://") {
        let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
        if !database.is_empty() && matches!(exporter.text_of("database"), "" | "default") {
            body.set("database", converter.variables.expression(database));
        }
        url = format!("{scheme}://{authority}");

        if !matches!(scheme, "http" | "https") {
            let (native, scheme, port) = if is_secure {
                (":9440", "https", 8443)
            } else {
                (":9000", "http", 8123)
            };
            match authority.strip_suffix(native).filter(|host| !host.contains(',')) {
                Some(host) => {
                    url = format!("{scheme}://{host}:{port}");
                    let message = format!("ClickHouse's native protocol is not supported, so Corten uses its HTTP interface on port {port}; set `endpoint` to that URL");
                    converter.report.inexact(line, message);
                }
                None => converter.report.error(line, "ClickHouse's native protocol is not supported; set `endpoint` to the URL of its HTTP interface"),
            }
        }
    }

    let mut client = BlockBody::default();
    client.set("endpoint", converter.variables.expression(&url));
    client.append(converter.part(CLIENT, exporter));
    body.block("client", client);
}
