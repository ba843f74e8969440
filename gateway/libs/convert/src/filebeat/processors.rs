//! Converts processors, and the fields and tags that Filebeat adds to every event.

use serde_json::{Value, json};

use super::{
    is_version_6,
    metadata::MetadataBlocks,
    operators::{HOSTNAME, to_json, validate_operator},
    settings::{check_references, list_at, non_empty, read_flag},
};
use crate::{
    report::contains_filter,
    table::Converter,
    yaml::{NodeContent, YamlNode},
};

/// Index names often contain Filebeat's version, which its configuration does not state.
pub(super) const VERSION: &str = "${FILEBEAT_VERSION:8.19.0}";

pub(super) fn version_template(root: &YamlNode) -> &'static str {
    if is_version_6(root) {
        "${FILEBEAT_VERSION:6.8.23}"
    } else {
        VERSION
    }
}

/// Returns the operator for all processing of an input, in Filebeat's order. `beat` is the value of
/// `@metadata.beat`.
pub(super) fn build_operator(
    converter: &mut Converter,
    root: &YamlNode,
    input: &YamlNode,
    kind: &str,
    beat: &str,
    blocks: &mut MetadataBlocks,
) -> Value {
    let pipeline =
        non_empty(input, "pipeline").map(|_| json!({ "pipeline": input.text_of("pipeline") }));
    let input_fields = json!({ "input": { "type": kind }, "@metadata": pipeline });
    let mut processors = vec![json!({ "add_fields": { "target": "", "fields": input_fields } })];
    if is_version_6(root) {
        processors.extend(version_6_fields(converter, input, kind));
    }
    for level in [root, input] {
        if let Some(tags) = level.get("tags").filter(|tags| !tags.elements().is_empty()) {
            check_references(converter, tags);
            processors.push(json!({ "add_tags": { "tags": to_json(tags) } }));
        }
    }
    for level in [root, input] {
        if let Some(fields) = level.get("fields") {
            if matches!(fields.content, NodeContent::List(_)) {
                converter.report.warn(
                    fields.line,
                    "`fields` is ignored, as in Filebeat, because it is a list; remove the dashes",
                );
                continue;
            }

            let target = read_flag(converter, level, "fields_under_root", false).then_some("");
            let processor =
                json!({ "add_fields": { "target": target, "fields": to_json(fields) } });
            processors.extend(validate_processor(converter, fields, "`fields`", processor));
        }
    }
    if blocks.has("autodiscover") {
        processors.push(json!({ "add_autodiscover_metadata": {} }));
    }
    processors.extend(convert_list(converter, input, "processors", blocks));
    let name = root
        .get("name")
        .and_then(YamlNode::text)
        .unwrap_or(HOSTNAME);
    let version = version_template(root);
    let agent = if is_version_6(root) && !blocks.has("autodiscover") {
        json!({
            "@metadata": { "beat": beat, "type": "doc", "version": version },
            "beat": { "name": name, "hostname": HOSTNAME, "version": version },
            "host": { "name": name },
        })
    } else {
        processors.push(json!({ "add_agent_metadata": {} }));
        json!({
            "@metadata": { "beat": beat, "type": "_doc", "version": version },
            "agent": { "name": name, "type": "filebeat", "version": version },
            "ecs": { "version": "8.0.0" },
            "host": { "name": name },
        })
    };
    processors
        .push(json!({ "add_fields": { "target": "", "overwrite_keys": false, "fields": agent } }));
    processors.extend(convert_list(converter, root, "processors", blocks));
    let has_metadata = ["cloud", "docker", "kubernetes"]
        .iter()
        .any(|name| blocks.has(name))
        || processors
            .iter()
            .any(|it| it.get("add_host_metadata").is_some());
    if is_version_6(root) && has_metadata {
        let message = "host, cloud and container metadata has the fields of Filebeat 8, not of Filebeat 6: adapt your queries";
        converter.report.inexact(input.line, message);
    }
    json!({ "type": "beats_processors", "processors": processors })
}

fn version_6_fields(converter: &mut Converter, input: &YamlNode, kind: &str) -> [Value; 3] {
    if input.get("type").is_none() {
        let message = "events have the fields of Filebeat 6.8, without the `type` and `input_type` of older versions: add those under `fields` if you need them, and set `type: log`";
        converter.report.inexact(input.line, message);
    }
    let step = |from: &str, to: &str| json!({ "fields": { "from": from, "to": to }, "fail_on_error": false });
    [
        json!({ "add_fields": { "target": "prospector", "fields": { "type": kind } } }),
        json!({ "copy_fields": step("log.file.path", "source") }),
        json!({ "rename": step("log.offset", "offset") }),
    ]
}

fn convert_list(
    converter: &mut Converter,
    parent: &YamlNode,
    key: &str,
    blocks: &mut MetadataBlocks,
) -> Vec<Value> {
    if key == "processors"
        && let Some(first) = parent.get(key).and_then(|map| map.entries().first())
        && first.key.parse::<usize>().is_err()
    {
        if parent.get(key).is_some_and(contains_filter) {
            converter.report.error(first.line, "`processors` is not a list, so its filters would have no effect; start each processor with a dash");
        } else {
            converter.report.warn(first.line, "`processors` is ignored, as in Filebeat, because it is not a list; start each processor with a dash");
        }
        return Vec::new();
    }

    list_at(parent, key)
        .iter()
        .filter_map(|node| convert_processor(converter, node, blocks))
        .collect()
}

fn convert_processor(
    converter: &mut Converter,
    node: &YamlNode,
    blocks: &mut MetadataBlocks,
) -> Option<Value> {
    let mut processor = to_json(node);
    if node.get("if").is_some() {
        for branch in ["then", "else"] {
            processor[branch] = convert_list(converter, node, branch, blocks).into();
        }
    } else if let [entry] = node.entries() {
        let name = entry.key.as_str();
        if let Some(settings) = blocks.processor(converter, name, &entry.value) {
            processor[name] = settings;
        } else if entry.value.is_null() {
            processor[name] = json!({});
        } else if controls_indexing(&entry.value) {
            let message = format!(
                "`{name}` uses `@metadata`, whose index, pipeline and ID only Logstash and Kafka receive"
            );
            converter.report.inexact(node.line, message);
        }
    }
    validate_processor(converter, node, "this processor", processor)
}

/// Whether a processor may write to the metadata that Filebeat's Elasticsearch output reads.
fn controls_indexing(settings: &YamlNode) -> bool {
    let text = to_json(settings).to_string();
    text.contains("@metadata")
        && ["index", "pipeline", "_id", "op_type"]
            .iter()
            .any(|key| text.contains(key))
}

fn validate_processor(
    converter: &mut Converter,
    node: &YamlNode,
    what: &str,
    processor: Value,
) -> Option<Value> {
    check_references(converter, node);
    let operator = json!({ "type": "beats_processors", "processors": [processor] });
    validate_operator(converter, node.line, what, &operator).then_some(processor)
}
