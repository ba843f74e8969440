//! Converts the deprecated Loki exporter. Its client becomes a separate `loki.write`.

use super::{ComponentSource, prometheus};
use crate::{
    body::{BlockBody, GeneratedBlock, list, quote},
    scalar,
    table::{Converter, FieldMapping, custom, duration, elsewhere, ignored, map, text, within},
    yaml::YamlNode,
};

const QUEUED_IN_WAL: &str = "data is queued in the WAL and retried until the backend accepts it";

pub(super) const EXPORTER: &[FieldMapping] = &[
    elsewhere("endpoint"),
    elsewhere("headers"),
    elsewhere("timeout"),
    elsewhere("tls"),
    elsewhere("auth"),
    elsewhere("default_labels_enabled"),
    ignored("retry_on_failure", QUEUED_IN_WAL),
    ignored("sending_queue", QUEUED_IN_WAL),
];

const WRITE: &[FieldMapping] = &[within(
    "endpoint",
    &[
        text("endpoint").named("url"),
        custom("headers", convert_headers),
        duration("timeout").named("remote_timeout").default("10s"),
        custom("tls", prometheus::convert_tls),
    ],
)];

/// Converts the headers. The tenant header becomes an argument.
fn convert_headers(converter: &mut Converter, exporter: &YamlNode, body: &mut BlockBody) {
    const TENANT: &str = "x-scope-orgid";
    const HEADERS: &[FieldMapping] = &[map("headers")];
    let Some(headers) = exporter.get("headers") else {
        return;
    };
    let tenant = |key: &str| key.eq_ignore_ascii_case(TENANT);
    let named = headers.entries().iter().find(|header| tenant(&header.key));
    let mut others = exporter.clone();
    if let Some(header) = named {
        body.set("tenant_id", converter.text(&header.value));
        let rest = headers
            .entries()
            .iter()
            .filter(|header| !tenant(&header.key));
        let rest = rest.map(|header| (header.key.clone(), Some(header.value.clone())));
        let rest = YamlNode::map(headers.line, rest);
        others = YamlNode::map(headers.line, [("headers".to_owned(), Some(rest))]);
    }
    body.append(converter.part(HEADERS, &others));
}

/// Builds the component that sends the exporter's output.
pub(super) fn build_write_components(
    converter: &mut Converter,
    source: &ComponentSource<'_>,
    exporter: &mut BlockBody,
) -> Vec<GeneratedBlock> {
    let mut receiver = format!("loki.write.{}.receiver", source.label);
    let mut write = converter.part(WRITE, source.settings);
    prometheus::add_credentials(converter, source, "loki.write", &mut write);
    let mut blocks = Vec::new();
    let disabled = disabled_labels(converter, source.settings);
    if !disabled.is_empty() {
        let mut relabel = BlockBody::default();
        let mut rule = BlockBody::default();
        rule.set("action", quote("labeldrop"));
        rule.set("regex", quote(&disabled.join("|")));
        relabel.set("forward_to", list(&[receiver]));
        relabel.block("rule", rule);
        blocks.push(GeneratedBlock::new("loki.relabel", source.label, relabel));
        receiver = format!("loki.relabel.{}.receiver", source.label);
    }
    exporter.set("forward_to", list(&[receiver]));
    blocks.push(GeneratedBlock::new("loki.write", source.label, write));
    blocks
}

fn disabled_labels(converter: &mut Converter, exporter: &YamlNode) -> Vec<&'static str> {
    let Some(switches) = exporter.get("default_labels_enabled") else {
        return Vec::new();
    };
    let labels = ["exporter", "instance", "job", "level"].into_iter();
    labels
        .filter(|label| scalar::parse_boolean(converter.constant(switches, label)) == Some(false))
        .collect()
}
