//! Converts Vector sources.

mod lines;
mod series;

use std::time::Duration;

use super::{Vector, block};
use crate::{
    body::{Body, list},
    pipes::Form,
    table::{Converter, Field, also, elsewhere, ignored, refused, section, text},
    yaml::Entry,
};

/// A supported source type, its data model and its conversion function.
type Source = (
    &'static str,
    Form,
    fn(&mut Vector<'_>, &mut Converter, &Entry),
);

const SOURCES: &[Source] = &[
    ("docker_logs", Form::Lines, lines::docker),
    ("file", Form::Lines, lines::files),
    ("fluent", Form::Signal("logs"), fluent),
    ("host_metrics", Form::Series, series::host),
    ("internal_metrics", Form::Series, series::internal),
    ("journald", Form::Lines, lines::journal),
    ("kafka", Form::Lines, lines::kafka),
    ("kubernetes_logs", Form::Lines, lines::pods),
    ("opentelemetry", Form::Signal("logs"), otlp),
    ("prometheus_remote_write", Form::Series, series::written),
    ("prometheus_scrape", Form::Series, series::scrape),
    ("syslog", Form::Lines, lines::syslog),
];

/// Alternatives for common sources that have no equivalent.
const INSTEAD: &[(&str, &str)] = &[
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
pub(super) fn form(kind: &str) -> Option<Form> {
    let source = SOURCES.iter().find(|(other, ..)| *other == kind);
    source.map(|(_, form, _)| *form)
}

pub(super) fn convert(vector: &mut Vector<'_>, converter: &mut Converter, source: &Entry) {
    let kind = converter.decided(&source.value, "type");
    match SOURCES.iter().find(|(other, ..)| *other == kind) {
        Some((.., convert)) => convert(vector, converter, source),
        None => {
            let instead = INSTEAD.iter().find(|(other, _)| *other == kind);
            let instead = instead.map_or(
                "keep it in Vector and forward its events as OTLP",
                |(_, instead)| instead,
            );
            let message = format!("the source `{}` is not converted: {instead}", source.key);
            converter.report.error(source.line, message);
        }
    }
}

/// The settings of every source.
const COMMON: &[Field] = &[
    elsewhere("type"),
    ignored("acknowledgements", super::ON_DISK),
    ignored("data_dir", "use the `--storage.path` flag"),
];

fn known(converter: &mut Converter, fields: &'static [Field], source: &Entry) -> Body {
    converter.convert(&[also(COMMON), also(fields)], &source.value)
}

/// Parses a positive number of seconds.
fn duration(text: &str) -> Option<Duration> {
    let duration = Duration::try_from_secs_f64(text.parse().ok()?).ok()?;
    Some(duration).filter(|duration| !duration.is_zero())
}

fn fluent(vector: &mut Vector<'_>, converter: &mut Converter, source: &Entry) {
    const FIELDS: &[Field] = &[
        text("address").named("endpoint"),
        refused("tls", "terminate TLS in a proxy"),
        ignored("connection_limit", "the connection limit is global"),
        elsewhere("mode"),
    ];
    let missing = "keep it in Vector and forward its events as OTLP";
    if !converter.has("otelcol.receiver.fluentforward", source, missing) {
        return;
    }
    let body = known(converter, FIELDS, source);
    telemetry(
        vector,
        "otelcol.receiver.fluentforward",
        source,
        body,
        &["logs"],
    );
}

fn otlp(vector: &mut Vector<'_>, converter: &mut Converter, source: &Entry) {
    const SERVER: &[Field] = &[
        text("address").named("endpoint"),
        refused("tls", "set the server's `tls` block in the result"),
        ignored(
            "keepalive",
            "connections stay open until the client closes them",
        ),
        ignored("headers", "headers are not copied to fields"),
    ];
    const FIELDS: &[Field] = &[
        section("grpc", SERVER),
        section("http", SERVER),
        ignored("use_otlp_decoding", "OTLP is forwarded unchanged"),
    ];
    let body = known(converter, FIELDS, source);
    let signals = &["metrics", "logs", "traces"];
    telemetry(vector, "otelcol.receiver.otlp", source, body, signals);
}

/// Adds an OTLP receiver with an output for each signal.
fn telemetry(
    vector: &mut Vector<'_>,
    component: &str,
    source: &Entry,
    mut body: Body,
    signals: &[&'static str],
) {
    let mut output = Body::default();
    for &signal in signals {
        let receivers = vector.receivers(&source.key, signal, Form::Signal(signal));
        if !receivers.is_empty() {
            output.set(signal, list(&receivers));
        }
    }
    body.block("output", output);
    vector
        .pipes
        .sources
        .push(block(component, &source.key, body));
}
