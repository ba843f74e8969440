//! Where Vector's events come from.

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

/// A source that can be converted: what it hands on, and how.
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

/// What to do about sources that are met often and become nothing.
const INSTEAD: &[(&str, &str)] = &[
    ("demo_logs", "leave it out"),
    ("exec", "let the program write to a file, and read that"),
    (
        "http",
        "let clients send OTLP, or push to a `loki.source.api`",
    ),
    (
        "http_server",
        "let clients send OTLP, or push to a `loki.source.api`",
    ),
    ("internal_logs", "set `write_to` in the block `logging`"),
    (
        "socket",
        "set up an `otelcol.receiver.tcplog`, or a `loki.source.syslog`",
    ),
    (
        "statsd",
        "set up a `prometheus.exporter.statsd`, and scrape it",
    ),
    ("stdin", "write the lines to a file, and read that"),
    (
        "vector",
        "let the other Vector send with its sink `opentelemetry`",
    ),
];

/// What a source hands on; none if there is no such source.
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
            let instead = instead.map_or("let Vector send it as OTLP", |(_, instead)| instead);
            let message = format!("the source `{}` is not converted: {instead}", source.key);
            converter.report.error(source.line, message);
        }
    }
}

/// Settings that mean nothing here, and what all sources have.
const COMMON: &[Field] = &[
    elsewhere("type"),
    ignored("acknowledgements", super::ON_DISK),
    ignored("data_dir", "set the flag `--storage.path`"),
];

fn known(converter: &mut Converter, fields: &'static [Field], source: &Entry) -> Body {
    converter.convert(&[also(COMMON), also(fields)], &source.value)
}

/// A number of seconds that is more than none.
fn duration(text: &str) -> Option<Duration> {
    let duration = Duration::try_from_secs_f64(text.parse().ok()?).ok()?;
    Some(duration).filter(|duration| !duration.is_zero())
}

fn fluent(vector: &mut Vector<'_>, converter: &mut Converter, source: &Entry) {
    const FIELDS: &[Field] = &[
        text("address").named("endpoint"),
        refused("tls", "let a proxy take connections with TLS"),
        ignored("connection_limit", "connections have one bound for all"),
        elsewhere("mode"),
    ];
    let missing = "let Vector take it and send it as OTLP";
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
        refused("tls", "set `tls` of the server in the result"),
        ignored("keepalive", "connections stay as long as clients want"),
        ignored("headers", "headers become no fields here"),
    ];
    const FIELDS: &[Field] = &[
        section("grpc", SERVER),
        section("http", SERVER),
        ignored("use_otlp_decoding", "OTLP stays as it is"),
    ];
    let body = known(converter, FIELDS, source);
    let signals = &["metrics", "logs", "traces"];
    telemetry(vector, "otelcol.receiver.otlp", source, body, signals);
}

/// A receiver, which has an output for each signal.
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
