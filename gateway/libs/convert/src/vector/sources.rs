//! Converts Vector sources.

mod lines;
mod series;

use std::time::Duration;

use super::{VectorTopology, labeled_block};
use crate::{
    body::{BlockBody, list},
    table::{
        Converter, FieldMapping, also, elsewhere, ignored, inexact, section, text, unsupported,
    },
    wiring::DataModel,
    yaml::MapEntry,
};

/// A supported source type, its data model and its conversion function.
type Source = (
    &'static str,
    DataModel,
    fn(&mut VectorTopology<'_>, &mut Converter, &MapEntry),
);

const SOURCES: &[Source] = &[
    ("docker_logs", DataModel::Lines, lines::convert_docker_logs),
    ("file", DataModel::Lines, lines::convert_file),
    ("fluent", DataModel::Signal("logs"), convert_fluent),
    (
        "host_metrics",
        DataModel::Series,
        series::convert_host_metrics,
    ),
    (
        "internal_metrics",
        DataModel::Series,
        series::convert_internal_metrics,
    ),
    ("journald", DataModel::Lines, lines::convert_journald),
    ("kafka", DataModel::Lines, lines::convert_kafka),
    (
        "kubernetes_logs",
        DataModel::Lines,
        lines::convert_kubernetes_logs,
    ),
    ("opentelemetry", DataModel::Signal("logs"), convert_otlp),
    (
        "prometheus_remote_write",
        DataModel::Series,
        series::convert_remote_write,
    ),
    (
        "prometheus_scrape",
        DataModel::Series,
        series::convert_scrape,
    ),
    ("syslog", DataModel::Lines, lines::convert_syslog),
];

/// Alternatives for common sources that have no equivalent.
const ALTERNATIVES: &[(&str, &str)] = &[
    ("demo_logs", "remove it"),
    ("exec", "write the command's output to a file and tail it"),
    (
        "http",
        "have clients send OTLP, or push to a `loki.source.api`",
    ),
    (
        "http_server",
        "have clients send OTLP, or push to a `loki.source.api`",
    ),
    ("internal_logs", "set `write_to` in the `logging` block"),
    (
        "socket",
        "add an `otelcol.receiver.tcplog` or a `loki.source.syslog`",
    ),
    ("statsd", "add a `prometheus.exporter.statsd` and scrape it"),
    ("stdin", "write the lines to a file and tail it"),
    (
        "vector",
        "use an `opentelemetry` sink in the other Vector instance",
    ),
];

/// Returns a source type's data model, or `None` if it is unsupported.
pub(super) fn data_model(kind: &str) -> Option<DataModel> {
    let source = SOURCES.iter().find(|(other, ..)| *other == kind);
    source.map(|(_, form, _)| *form)
}

/// Whether a source type has a field in Vector that its conversion does not provide.
pub(super) fn lacks_field(kind: &str, path: &str) -> bool {
    if let Some(field) = super::field_types::typed_field(path) {
        // These are numbers in Vector.
        return matches!((kind, field), ("kafka", "partition") | ("syslog", "procid"));
    }
    let root = path.split('.').next().unwrap_or_default();
    let is_mapped = |(field, _): &(&str, &str)| {
        path == *field || (field.ends_with('.') && path.starts_with(field))
    };
    matches!(root, "" | "message" | "source_type" | "timestamp") && root == path
        || match kind {
            "docker_logs" => matches!(path, "image" | "container_created_at" | "label"),
            "file" => path == "offset",
            "kafka" => matches!(root, "offset" | "message_key" | "headers"),
            "kubernetes_logs" => root == "kubernetes" && !lines::POD_FIELDS.iter().any(is_mapped),
            // Severities have other names, and dotted paths are structured data.
            "syslog" => {
                matches!(path, "severity" | "version") || (root != path && root != "kubernetes")
            }
            _ => false,
        }
}

pub(super) fn convert(
    vector: &mut VectorTopology<'_>,
    converter: &mut Converter,
    source: &MapEntry,
) {
    let kind = converter.constant(&source.value, "type");
    match SOURCES.iter().find(|(other, ..)| *other == kind) {
        Some((.., convert)) => convert(vector, converter, source),
        None => {
            let alternative = ALTERNATIVES.iter().find(|(other, _)| *other == kind);
            let alternative = alternative.map_or(
                "keep it in Vector and forward its events as OTLP",
                |(_, alternative)| alternative,
            );
            let message = format!(
                "the source `{}` is not converted: {alternative}",
                source.key
            );
            converter.report.error(source.line, message);
        }
    }
}

/// The settings of every source.
const COMMON: &[FieldMapping] = &[
    elsewhere("type"),
    ignored("acknowledgements", super::QUEUED_IN_WAL),
    ignored("data_dir", "use the `--storage.path` flag"),
];

fn convert_settings(
    converter: &mut Converter,
    fields: &'static [FieldMapping],
    source: &MapEntry,
) -> BlockBody {
    converter.convert(&[also(COMMON), also(fields)], &source.value)
}

/// Parses a positive number of seconds.
fn parse_seconds(text: &str) -> Option<Duration> {
    let duration = Duration::try_from_secs_f64(text.parse().ok()?).ok()?;
    Some(duration).filter(|duration| !duration.is_zero())
}

fn convert_fluent(vector: &mut VectorTopology<'_>, converter: &mut Converter, source: &MapEntry) {
    const FIELDS: &[FieldMapping] = &[
        text("address").named("endpoint"),
        unsupported("tls", "terminate TLS in a proxy"),
        ignored("connection_limit", "the connection limit is global"),
        elsewhere("mode"),
    ];
    let missing = "keep it in Vector and forward its events as OTLP";
    if !converter.has("otelcol.receiver.fluentforward", source, missing) {
        return;
    }
    converter.require(
        &source.value,
        "mode",
        "tcp",
        "Unix sockets are not supported",
    );
    let body = convert_settings(converter, FIELDS, source);
    add_otlp_receiver(
        vector,
        "otelcol.receiver.fluentforward",
        source,
        body,
        &["logs"],
    );
}

fn convert_otlp(vector: &mut VectorTopology<'_>, converter: &mut Converter, source: &MapEntry) {
    const SERVER: &[FieldMapping] = &[
        text("address").named("endpoint"),
        unsupported(
            "tls",
            "set the server's `tls` block in the generated configuration",
        ),
        ignored(
            "keepalive",
            "connections stay open until the client closes them",
        ),
        inexact("headers", "headers are not copied to fields"),
    ];
    const FIELDS: &[FieldMapping] = &[
        section("grpc", SERVER),
        section("http", SERVER),
        ignored("use_otlp_decoding", "OTLP is forwarded unchanged"),
    ];
    let body = convert_settings(converter, FIELDS, source);
    let signals = &["metrics", "logs", "traces"];
    add_otlp_receiver(vector, "otelcol.receiver.otlp", source, body, signals);
}

/// Adds an OTLP receiver with an output for each signal.
fn add_otlp_receiver(
    vector: &mut VectorTopology<'_>,
    component: &str,
    source: &MapEntry,
    mut body: BlockBody,
    signals: &[&'static str],
) {
    let mut output = BlockBody::default();
    for &signal in signals {
        let receivers = vector.receivers(&source.key, signal, DataModel::Signal(signal));
        if !receivers.is_empty() {
            output.set(signal, list(&receivers));
        }
    }
    body.block("output", output);
    vector
        .wiring
        .sources
        .push(labeled_block(component, &source.key, body));
}
