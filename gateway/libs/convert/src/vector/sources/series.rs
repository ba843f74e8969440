//! Converts Vector's metric sources.

use std::time::Duration;

use super::{convert_settings, parse_seconds};
use crate::{
    body::{BlockBody, block_label, list, quote},
    report::DiagnosticLevel,
    table::{
        Converter, FieldMapping, also, boolean, custom, elsewhere, ignored, texts_map, unsupported,
    },
    vector::{VectorTopology, labeled_block, sinks},
    wiring::{self, DataModel},
    yaml::{MapEntry, YamlNode},
};

const INTERVALS: &[FieldMapping] = &[
    elsewhere("scrape_interval_secs"),
    elsewhere("scrape_timeout_secs"),
];

/// Adds a scrape of these targets.
fn add_scrape(
    vector: &mut VectorTopology<'_>,
    source: &MapEntry,
    targets: String,
    mut body: BlockBody,
) {
    body.set("targets", targets);
    let receivers = vector.receivers(&source.key, "", DataModel::Series);
    body.set("forward_to", list(&receivers));
    let time = |key| parse_seconds(source.value.text_of(key));
    // This is Vector's default interval.
    let interval = time("scrape_interval_secs").unwrap_or(Duration::from_secs(15));
    wiring::set_scrape_interval(interval, time("scrape_timeout_secs"), &mut body);
    vector
        .wiring
        .sources
        .push(labeled_block("prometheus.scrape", &source.key, body));
}

pub(super) fn convert_scrape(
    vector: &mut VectorTopology<'_>,
    converter: &mut Converter,
    source: &MapEntry,
) {
    const FIELDS: &[FieldMapping] = &[
        elsewhere("endpoints"),
        also(INTERVALS),
        boolean("honor_labels"),
        custom("auth", sinks::convert_auth),
        custom("tls", sinks::convert_tls),
        texts_map("query").named("params"),
        elsewhere("instance_tag"),
        unsupported(
            "endpoint_tag",
            "the target's address is in the `instance` label; rename it with a relabel rule",
        ),
    ];

    let body = convert_settings(converter, FIELDS, source);
    converter.require(
        &source.value,
        "instance_tag",
        "instance",
        "rename the label with a relabel rule",
    );

    let message = "the generated configuration adds `job` and `instance` labels, and the `up` and `scrape_*` series";
    converter.report.inexact(source.line, message);

    let mut targets = Vec::new();
    for url in source
        .value
        .get("endpoints")
        .map(YamlNode::elements)
        .unwrap_or_default()
    {
        targets.extend(wiring::url_to_target(
            converter,
            url.line,
            url.text().unwrap_or_default(),
        ));
    }

    add_scrape(vector, source, list(&targets), body);
}

const NAMES: &str =
    "the metrics have different names in Corten; update the dashboards and alerts that use them";

pub(super) fn convert_host_metrics(
    vector: &mut VectorTopology<'_>,
    converter: &mut Converter,
    source: &MapEntry,
) {
    convert_own_metrics(vector, converter, source, "prometheus.exporter.unix");
}

pub(super) fn convert_internal_metrics(
    vector: &mut VectorTopology<'_>,
    converter: &mut Converter,
    source: &MapEntry,
) {
    convert_own_metrics(vector, converter, source, "prometheus.exporter.self");
}

fn convert_own_metrics(
    vector: &mut VectorTopology<'_>,
    converter: &mut Converter,
    source: &MapEntry,
    component: &str,
) {
    const FIELDS: &[FieldMapping] = &[
        also(INTERVALS),
        ignored("namespace", NAMES),
        ignored("tags", NAMES),
        ignored(
            "collectors",
            "select collectors with `set_collectors` in the generated configuration",
        ),
        ignored("cgroups", NAMES),
        ignored("disk", NAMES),
        ignored("filesystem", NAMES),
        ignored("network", NAMES),
        ignored("process", NAMES),
    ];

    convert_settings(converter, FIELDS, source);
    // This happens if the only consumer is an unconverted sink, such as `prometheus_exporter`.
    if vector
        .consumers(&source.key, "", DataModel::Series)
        .is_empty()
    {
        let message = format!(
            "`{}` is ignored: no converted component consumes it",
            source.key
        );
        converter
            .report
            .add(DiagnosticLevel::Info, source.line, message);
        return;
    }

    converter.report.error(source.line, NAMES);

    vector
        .wiring
        .sources
        .push(labeled_block(component, &source.key, BlockBody::default()));
    let targets = format!("{component}.{}.targets", block_label(&source.key));
    add_scrape(vector, source, targets, BlockBody::default());
}

pub(super) fn convert_remote_write(
    vector: &mut VectorTopology<'_>,
    converter: &mut Converter,
    source: &MapEntry,
) {
    const FIELDS: &[FieldMapping] = &[
        elsewhere("address"),
        elsewhere("path"),
        unsupported("auth", "authenticate clients in a proxy"),
        unsupported(
            "tls",
            "set `tls` in the `http` block of the generated configuration",
        ),
        ignored(
            "keepalive",
            "connections stay open until the client closes them",
        ),
    ];

    convert_settings(converter, FIELDS, source);

    let mut http = BlockBody::default();
    match wiring::split_address(source.value.text_of("address")) {
        Some((host, port)) => {
            http.set("listen_address", quote(host));
            http.set("listen_port", port);
        }
        None => {
            let message = "`address` must be a host and port; set `listen_address` and \
                `listen_port` in the generated configuration";
            converter.report.error(source.value.line, message);
        }
    }

    let message = "`path` is not converted: clients must write to `/api/v1/metrics/write`";
    if source.value.text_of("path") != "/api/v1/metrics/write" {
        converter.report.error(source.line, message);
    }

    let mut body = BlockBody::default();
    body.block("http", http);
    let receivers = vector.receivers(&source.key, "", DataModel::Series);
    body.set("forward_to", list(&receivers));
    vector
        .wiring
        .sources
        .push(labeled_block("prometheus.receive_http", &source.key, body));
}
