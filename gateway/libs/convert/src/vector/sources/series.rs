//! Metrics that are scraped or written.

use std::time::Duration;

use super::{duration, known};
use crate::{
    body::{Body, label, list, quote},
    pipes::{self, Form},
    report::Level,
    table::{Converter, Field, also, boolean, custom, elsewhere, ignored, refused, texts_map},
    vector::{Vector, block, sinks},
    yaml::{Entry, Node},
};

const INTERVALS: &[Field] = &[
    elsewhere("scrape_interval_secs"),
    elsewhere("scrape_timeout_secs"),
];

/// A scrape of some targets.
fn series(vector: &mut Vector<'_>, source: &Entry, targets: String, mut body: Body) {
    body.set("targets", targets);
    let receivers = vector.receivers(&source.key, "", Form::Series);
    body.set("forward_to", list(&receivers));
    let time = |key| duration(source.value.text_of(key));
    // Vector's own choice.
    let interval = time("scrape_interval_secs").unwrap_or(Duration::from_secs(15));
    pipes::interval(interval, time("scrape_timeout_secs"), &mut body);
    vector
        .pipes
        .sources
        .push(block("prometheus.scrape", &source.key, body));
}

pub(super) fn scrape(vector: &mut Vector<'_>, converter: &mut Converter, source: &Entry) {
    const FIELDS: &[Field] = &[
        elsewhere("endpoints"),
        also(INTERVALS),
        boolean("honor_labels"),
        custom("auth", sinks::auth),
        custom("tls", sinks::tls),
        texts_map("query").named("params"),
        ignored("instance_tag", "the label is `instance`"),
        ignored("endpoint_tag", "the label is `instance`"),
    ];
    let body = known(converter, FIELDS, source);
    let mut targets = Vec::new();
    for url in source
        .value
        .get("endpoints")
        .map(Node::elements)
        .unwrap_or_default()
    {
        targets.extend(pipes::target(
            converter,
            url.line,
            url.text().unwrap_or_default(),
        ));
    }
    series(vector, source, list(&targets), body);
}

const NAMES: &str =
    "metrics have names of their own here: look at dashboards and alerts that use them";

pub(super) fn host(vector: &mut Vector<'_>, converter: &mut Converter, source: &Entry) {
    own(vector, converter, source, "prometheus.exporter.unix");
}

pub(super) fn internal(vector: &mut Vector<'_>, converter: &mut Converter, source: &Entry) {
    own(vector, converter, source, "prometheus.exporter.self");
}

fn own(vector: &mut Vector<'_>, converter: &mut Converter, source: &Entry, component: &str) {
    const FIELDS: &[Field] = &[
        also(INTERVALS),
        ignored("namespace", NAMES),
        ignored("tags", NAMES),
        ignored("collectors", "all collectors run; see `disable_collectors`"),
        ignored("cgroups", NAMES),
        ignored("disk", NAMES),
        ignored("filesystem", NAMES),
        ignored("network", NAMES),
        ignored("process", NAMES),
    ];
    known(converter, FIELDS, source);
    // Nothing takes them but what is not converted, such as an exporter of them.
    if vector.takers(&source.key, "", Form::Series).is_empty() {
        let message = format!(
            "`{}` is left out: nothing that is converted takes it",
            source.key
        );
        converter.report.add(Level::Info, source.line, message);
        return;
    }
    converter.report.warn(source.line, NAMES);
    vector
        .pipes
        .sources
        .push(block(component, &source.key, Body::default()));
    let targets = format!("{component}.{}.targets", label(&source.key));
    series(vector, source, targets, Body::default());
}

pub(super) fn written(vector: &mut Vector<'_>, converter: &mut Converter, source: &Entry) {
    const FIELDS: &[Field] = &[
        elsewhere("address"),
        elsewhere("path"),
        refused("auth", "let a proxy ask for credentials"),
        refused("tls", "set `tls` in the block `http` of the result"),
        ignored("keepalive", "connections stay as long as clients want"),
    ];
    known(converter, FIELDS, source);
    let mut http = Body::default();
    match pipes::address(source.value.text_of("address")) {
        Some((host, port)) => {
            http.set("listen_address", quote(host));
            http.set("listen_port", port);
        }
        None => {
            let message =
                "the `address` is no host with a port; set `listen_address` and `listen_port`";
            converter.report.error(source.value.line, message);
        }
    }
    let message = "clients write to the path `/api/v1/metrics/write` here";
    converter.report.warn(source.line, message);
    let mut body = Body::default();
    body.block("http", http);
    let receivers = vector.receivers(&source.key, "", Form::Series);
    body.set("forward_to", list(&receivers));
    vector
        .pipes
        .sources
        .push(block("prometheus.receive_http", &source.key, body));
}
