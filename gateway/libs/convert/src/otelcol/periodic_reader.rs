//! Converts a reader that pushes the Collector's own metrics with OTLP.

use super::internal_metrics::node_at;
use crate::{
    body::{BlockBody, GeneratedBlock, quote},
    table::{
        Converter, FieldKind, FieldMapping, boolean, custom, inexact, sorted_object, text, within,
    },
    yaml::{MapEntry, NodeContent, YamlNode},
};

const CLIENT: &[FieldMapping] = &[
    text("compression"),
    custom("headers", convert_headers),
    inexact("headers_list", "use `headers`"),
    within(
        "tls",
        &[
            boolean("insecure"),
            text("certificate").named("ca_file"),
            text("client_certificate").named("cert_file"),
            text("client_key").named("key_file"),
        ],
    ),
];

/// Adds the reader's exporter, and returns the arguments of the component that pushes to it.
pub(super) fn convert(
    converter: &mut Converter,
    reader: &YamlNode,
    label: &str,
    body: &mut BlockBody,
) -> Option<BlockBody> {
    let otlp = node_at(reader, ["periodic", "exporter", "otlp"]);
    let Some((otlp, (component, url))) =
        otlp.and_then(|otlp| Some((otlp, find_destination(otlp)?)))
    else {
        let message = "this reader is not converted: expected a cumulative `otlp` exporter with a `protocol`, and an `endpoint` that starts with `http://` or `https://`";
        converter.report.inexact(reader.line, message);
        return None;
    };
    let mut exporter = BlockBody::default();
    let mut client = BlockBody::default();
    client.set("endpoint", converter.variables.expression(url));
    let mut settings = otlp.clone();
    if component == "otelcol.exporter.otlp" && url.starts_with("http://") {
        settings.inherit(MapEntry::new(
            "insecure".to_owned(),
            otlp.line,
            YamlNode::string(otlp.line, "true"),
        ));
    }
    client.append(converter.part(CLIENT, &settings).without_empty_blocks());
    // Unlike the exporter, the reader appends nothing to a URL that has a path.
    if component == "otelcol.exporter.otlphttp" && url.matches('/').count() > 2 {
        exporter.set("metrics_endpoint", converter.variables.expression(url));
    }
    exporter.block("client", client);
    body.push(GeneratedBlock::new(component, label, exporter));

    let mut pusher = BlockBody::default();
    let mut output = BlockBody::default();
    pusher.set("endpoint", quote(""));
    let interval = reader.get("periodic")?.text_of("interval");
    if !matches!(interval, "" | "0") {
        pusher.set(
            "push_interval",
            converter.variables.expression(&format!("{interval}ms")),
        );
    }
    output.set("metrics", format!("[{component}.{label}.input]"));
    pusher.block("output", output);
    Some(pusher)
}

/// Returns the exporter component and its URL.
fn find_destination(otlp: &YamlNode) -> Option<(&'static str, &str)> {
    let component = match otlp.text_of("protocol") {
        "http/protobuf" => "otelcol.exporter.otlphttp",
        "grpc" | "grpc/protobuf" => "otelcol.exporter.otlp",
        _ => return None,
    };
    let url = otlp.text_of("endpoint");
    let is_cumulative = matches!(otlp.text_of("temporality_preference"), "" | "cumulative");
    let has_scheme = url.starts_with("http://") || url.starts_with("https://");
    (is_cumulative && has_scheme).then_some((component, url))
}

/// Converts a map, or a list of names and values.
fn convert_headers(converter: &mut Converter, otlp: &YamlNode, body: &mut BlockBody) {
    let Some(headers) = otlp.get("headers") else {
        return;
    };
    let object = match &headers.content {
        NodeContent::List(pairs) => {
            let header = |pair: &YamlNode| {
                (
                    pair.text_of("name").to_owned(),
                    pair.get("value")
                        .map_or_else(|| quote(""), |value| converter.text(value)),
                )
            };
            sorted_object(pairs.iter().map(header).collect())
        }
        _ => converter.collection(FieldKind::Map, headers),
    };
    body.set("headers", object);
}
