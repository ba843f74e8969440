//! Converts `service.telemetry.metrics` and `resource`, which describe the Collector's own metrics.

use std::collections::BTreeMap;

use crate::{
    body::{BlockBody, GeneratedBlock, quote},
    report::DiagnosticLevel,
    table::{Converter, FieldMapping, boolean, inexact, sorted_object},
    yaml::{NodeContent, YamlNode},
};

const COMPONENT: &str = "otelcol.extension.internal_metrics";

const METRICS: &[FieldMapping] = &[inexact(
    "views",
    "all metrics are served; filter them in the scraper",
)];

const READER: &[FieldMapping] = &[
    boolean("without_type_suffix").default("true"),
    boolean("without_units").default("true"),
    inexact(
        "with_resource_constant_labels",
        "add the labels in the scraper",
    ),
    inexact(
        "translation_strategy",
        "set `without_type_suffix` and `without_units`",
    ),
];

/// The Collector's IDs of the generated components, which dashboards have as label values.
#[derive(Default)]
pub(super) struct CollectorNames {
    receivers: Vec<(String, String)>,
    processors: Vec<(String, String)>,
    exporters: Vec<(String, String)>,
}

impl CollectorNames {
    /// Records the components that the entry `id` of a section became.
    pub(super) fn add(&mut self, section: &str, id: &str, blocks: &BlockBody) {
        let names = match section {
            "receivers" => &mut self.receivers,
            "processors" => &mut self.processors,
            "exporters" => &mut self.exporters,
            _ => return,
        };
        let counts_items = |name: &String| !name.starts_with("discovery.");
        names.extend(
            blocks
                .ids()
                .filter(counts_items)
                .map(|name| (name, quote(id))),
        );
    }
}

/// Adds a component for each reader. The default port is opened only if the file configures or
/// scrapes it, because a Collector on the same host has it too.
pub(super) fn convert(
    converter: &mut Converter,
    root: &YamlNode,
    names: &CollectorNames,
    body: &mut BlockBody,
) {
    let servers = match node_at(root, ["service", "telemetry", "metrics"]) {
        Some(metrics) => configured_servers(converter, metrics, body),
        None if root.get("receivers").is_some_and(scrapes_default_port) => {
            vec![BlockBody::default()]
        }
        None => Vec::new(),
    };
    let mut attributes = Vec::new();
    match node_at(root, ["service", "telemetry", "resource"]) {
        Some(resource) if !servers.is_empty() => attributes = convert_resource(converter, resource),
        Some(resource) if !resource.is_off() => {
            let message = "`resource` is ignored: `service.telemetry.metrics` has no reader";
            converter
                .report
                .add(DiagnosticLevel::Info, resource.line, message);
        }
        _ => {}
    }
    for (index, mut server) in servers.into_iter().enumerate() {
        if !attributes.is_empty() {
            server.set("resource", sorted_object(attributes.clone()));
        }
        server.set("receiver_names", sorted_object(names.receivers.clone()));
        server.set("processor_names", sorted_object(names.processors.clone()));
        server.set("exporter_names", sorted_object(names.exporters.clone()));
        let label = match index {
            0 => "default".to_owned(),
            _ => format!("reader_{}", index + 1),
        };
        body.push(GeneratedBlock::new(COMPONENT, &label, server));
    }
}

/// Returns the names and expressions of the attributes, which are either the keys of the map or the
/// list in `attributes`. A null becomes an empty string, which removes a default attribute.
fn convert_resource(converter: &mut Converter, resource: &YamlNode) -> Vec<(String, String)> {
    if resource.text().is_some_and(|text| !text.is_empty()) {
        let message = "`resource` is ignored: expected a map";
        converter.report.warn(resource.line, message);
    }
    let mut attributes = BTreeMap::new();
    let mut add = |name: &str, value: &YamlNode| {
        let is_scalar = matches!(value.content, NodeContent::Scalar { .. });
        if is_scalar && !name.is_empty() && !matches!(name, "attributes_list" | "schema_url") {
            let expression = if value.is_null() {
                quote("")
            } else {
                converter.text(value)
            };
            attributes.insert(name.to_owned(), expression);
        } else if !value.is_off() {
            let message = format!(
                "`{name}` of `resource` is ignored: only attributes with a single value are converted"
            );
            converter.report.warn(value.line, message);
        }
    };
    for entry in resource.entries() {
        match &entry.value.content {
            NodeContent::List(pairs) if entry.key == "attributes" => {
                for pair in pairs {
                    if let Some(value) = pair.entry("value") {
                        add(pair.text_of("name"), &value.value);
                    }
                }
            }
            _ => add(&entry.key, &entry.value),
        }
    }
    attributes.into_iter().collect()
}

fn configured_servers(
    converter: &mut Converter,
    metrics: &YamlNode,
    body: &mut BlockBody,
) -> Vec<BlockBody> {
    if metrics.text_of("level").eq_ignore_ascii_case("none") {
        return Vec::new();
    }
    converter.part(METRICS, metrics);
    let views = metrics
        .get("views")
        .map(YamlNode::elements)
        .unwrap_or_default();
    for stream in views.iter().filter_map(|view| view.get("stream")) {
        let drops = stream
            .get("aggregation")
            .is_some_and(|it| it.entry("drop").is_some());
        if drops || stream.get("attribute_keys").is_some() {
            let message = "a view that drops metrics or attributes is not converted; remove it, and filter them in the scraper";
            converter.report.error(stream.line, message);
        }
    }

    let mut servers = Vec::new();
    let mut pushers = Vec::new();
    for reader in metrics
        .get("readers")
        .map(YamlNode::elements)
        .unwrap_or_default()
    {
        match node_at(reader, ["pull", "exporter", "prometheus"]) {
            Some(settings) => servers.push(pull_reader(converter, settings)),
            None => {
                let label = format!("internal_metrics_{}", pushers.len() + 1);
                pushers.extend(super::periodic_reader::convert(
                    converter, reader, &label, body,
                ));
            }
        }
    }

    let address = metrics.get("address").filter(|address| !address.is_off());
    if servers.is_empty() && (address.is_some() || metrics.get("readers").is_none()) {
        let mut server = BlockBody::default();
        if let Some(address) = address {
            server.set("endpoint", converter.text(address));
        }
        servers.push(server);
    }

    servers.append(&mut pushers);
    if !servers.is_empty() {
        let message =
            format!("only the main `otelcol_*` metrics are served; see `corten docs {COMPONENT}`");
        converter.report.warn(metrics.line, message);
    }
    servers
}

fn pull_reader(converter: &mut Converter, settings: &YamlNode) -> BlockBody {
    let or = |key, default| {
        settings
            .get(key)
            .and_then(|value| converter.source_text(value))
            .unwrap_or(default)
    };
    let host = or("host", "localhost");
    let port = or("port", "8888");
    let endpoint = match host.parse::<std::net::Ipv6Addr>() {
        Ok(_) => format!("[{host}]:{port}"),
        Err(_) => format!("{host}:{port}"),
    };
    let mut server = BlockBody::default();
    server.set("endpoint", converter.variables.expression(&endpoint));
    server.append(converter.part(READER, settings));
    server
}

pub(super) fn node_at<'a>(node: &'a YamlNode, path: [&str; 3]) -> Option<&'a YamlNode> {
    path.into_iter().try_fold(node, YamlNode::get)
}

fn scrapes_default_port(node: &YamlNode) -> bool {
    let is_default = |target: &YamlNode| {
        matches!(
            target.text(),
            Some("localhost:8888" | "127.0.0.1:8888" | "0.0.0.0:8888")
        )
    };
    match &node.content {
        NodeContent::Scalar { .. } => false,
        NodeContent::List(elements) => elements
            .iter()
            .any(|it| is_default(it) || scrapes_default_port(it)),
        NodeContent::Map(entries) => entries
            .iter()
            .any(|entry| scrapes_default_port(&entry.value)),
    }
}
