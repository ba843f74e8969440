//! Converts the deprecated Loki exporter. Its client becomes a separate `loki.write`.

use super::{ComponentSource, prometheus};
use crate::{
    body::{BlockBody, GeneratedBlock, list},
    table::{
        Converter, FieldMapping, custom, duration, elsewhere, ignored, map, text, unsupported,
        within,
    },
    yaml::YamlNode,
};

const QUEUED_IN_WAL: &str = "data is queued in the WAL and retried until the backend accepts it";

pub(super) const EXPORTER: &[FieldMapping] = &[
    elsewhere("endpoint"),
    elsewhere("headers"),
    elsewhere("timeout"),
    elsewhere("tls"),
    elsewhere("auth"),
    unsupported(
        "default_labels_enabled",
        "drop the labels with a `loki.relabel` rule",
    ),
    ignored("retry_on_failure", QUEUED_IN_WAL),
    ignored("sending_queue", QUEUED_IN_WAL),
];

const WRITE: &[FieldMapping] = &[within(
    "endpoint",
    &[
        text("endpoint").named("url"),
        custom("headers", headers),
        duration("timeout").named("remote_timeout").default("10s"),
        custom("tls", prometheus::tls),
    ],
)];

/// Converts the headers. The tenant header becomes an argument.
fn headers(converter: &mut Converter, exporter: &YamlNode, body: &mut BlockBody) {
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
pub(super) fn write(
    converter: &mut Converter,
    source: &ComponentSource<'_>,
    exporter: &mut BlockBody,
) -> Vec<GeneratedBlock> {
    let receiver = format!("loki.write.{}.receiver", source.label);
    exporter.set("forward_to", list(&[receiver]));
    let mut write = converter.part(WRITE, source.settings);
    prometheus::authorize(converter, source, "loki.write", &mut write);
    vec![GeneratedBlock::new("loki.write", source.label, write)]
}
