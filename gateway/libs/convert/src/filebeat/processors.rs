//! Converts processors, and the fields and tags that Filebeat adds to every event.

use serde_json::{Value, json};

use super::{
    operators::{HOSTNAME, check, to_json},
    settings::{check_references, flag, list_at, non_empty},
};
use crate::{table::Converter, yaml::YamlNode};

/// Index names often contain Filebeat's version, which its configuration does not state.
const VERSION: &str = "${FILEBEAT_VERSION:8.19.0}";

/// Alternatives for common processors that have no equivalent.
const ALTERNATIVES: [(&str, &str); 4] = [
    (
        "add_cloud_metadata",
        "remove it, or use `otelcol.processor.resourcedetection`",
    ),
    (
        "add_docker_metadata",
        "remove it, or use `discovery.docker` and `loki.source.docker`",
    ),
    (
        "add_kubernetes_metadata",
        "remove it, or use `otelcol.processor.k8sattributes`",
    ),
    ("script", "use `otelcol.processor.transform`"),
];

/// Returns the operator for all processing of an input, in Filebeat's order. `beat` is the value of
/// `@metadata.beat`.
pub(super) fn operator(
    converter: &mut Converter,
    root: &YamlNode,
    input: &YamlNode,
    kind: &str,
    beat: &str,
) -> Value {
    let pipeline =
        non_empty(input, "pipeline").map(|_| json!({ "pipeline": input.text_of("pipeline") }));
    let own = json!({ "input": { "type": kind }, "@metadata": pipeline });
    let mut processors = vec![json!({ "add_fields": { "target": "", "fields": own } })];
    for level in [root, input] {
        if let Some(tags) = level.get("tags").filter(|tags| !tags.elements().is_empty()) {
            check_references(converter, tags);
            processors.push(json!({ "add_tags": { "tags": to_json(tags) } }));
        }
    }
    for level in [root, input] {
        if let Some(fields) = level.get("fields") {
            let target = flag(converter, level, "fields_under_root", false).then_some("");
            let processor =
                json!({ "add_fields": { "target": target, "fields": to_json(fields) } });
            processors.extend(checked(converter, fields, "`fields`", processor));
        }
    }
    processors.extend(convert_list(converter, input, "processors"));
    let name = root
        .get("name")
        .and_then(YamlNode::text)
        .unwrap_or(HOSTNAME);
    let agent = json!({
        "@metadata": { "beat": beat, "type": "_doc", "version": VERSION },
        "agent": { "name": name, "type": "filebeat", "version": VERSION },
        "ecs": { "version": "8.0.0" },
        "host": { "name": name },
    });
    processors
        .push(json!({ "add_fields": { "target": "", "overwrite_keys": false, "fields": agent } }));
    processors.extend(convert_list(converter, root, "processors"));
    json!({ "type": "beats_processors", "processors": processors })
}

fn convert_list(converter: &mut Converter, parent: &YamlNode, key: &str) -> Vec<Value> {
    list_at(parent, key)
        .iter()
        .filter_map(|node| convert(converter, node))
        .collect()
}

fn convert(converter: &mut Converter, node: &YamlNode) -> Option<Value> {
    let mut processor = to_json(node);
    if node.get("if").is_some() {
        for branch in ["then", "else"] {
            processor[branch] = convert_list(converter, node, branch).into();
        }
    } else if let [entry] = node.entries() {
        let name = entry.key.as_str();
        if let Some((_, alternative)) = ALTERNATIVES.iter().find(|(other, _)| *other == name) {
            converter.report.error(
                node.line,
                format!("`{name}` is not converted: {alternative}"),
            );
            return None;
        }
        if name == "add_host_metadata" {
            let message = "`add_host_metadata` adds only `host.hostname`, without the addresses, ID, architecture and operating system";
            converter.report.inexact(node.line, message);
            let when = entry.value.get("when").map(to_json);
            processor = json!({ "add_fields": { "target": "host", "fields": { "hostname": HOSTNAME }, "when": when } });
        } else if entry.value.is_null() {
            processor[name] = json!({});
        } else if controls_indexing(&entry.value) {
            let message = format!(
                "`{name}` uses `@metadata`, whose index, pipeline and ID only Logstash and Kafka receive"
            );
            converter.report.inexact(node.line, message);
        }
    }
    checked(converter, node, "this processor", processor)
}

/// Whether a processor may write to the metadata that Filebeat's Elasticsearch output reads.
fn controls_indexing(settings: &YamlNode) -> bool {
    let text = to_json(settings).to_string();
    text.contains("@metadata")
        && ["index", "pipeline", "_id", "op_type"]
            .iter()
            .any(|key| text.contains(key))
}

fn checked(
    converter: &mut Converter,
    node: &YamlNode,
    what: &str,
    processor: Value,
) -> Option<Value> {
    check_references(converter, node);
    let operator = json!({ "type": "beats_processors", "processors": [processor] });
    check(converter, node.line, what, &operator).then_some(processor)
}
