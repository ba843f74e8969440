//! Converts the `resource` processor to OTTL statements.

use crate::{
    body::{BlockBody, list, quote},
    table::{Converter, FieldMapping, any, custom, text},
    yaml::YamlNode,
};

pub(super) const FIELDS: &[FieldMapping] = &[custom("attributes", |converter, processor, body| {
    let blocks = ["trace_statements", "metric_statements", "log_statements"];
    statements(converter, processor, &blocks, body);
})];

pub(crate) const PROFILE_FIELDS: &[FieldMapping] =
    &[custom("attributes", |converter, processor, body| {
        statements(converter, processor, &["profile_statements"], body);
    })];

const ACTION: &[FieldMapping] = &[
    text("key"),
    any("value"),
    text("from_attribute"),
    text("from_context"),
    text("pattern"),
    text("converted_type"),
    text("action"),
];

/// Emits the same statements for each signal.
fn statements(
    converter: &mut Converter,
    processor: &YamlNode,
    blocks: &[&str],
    body: &mut BlockBody,
) {
    let mut statements = Vec::new();
    for action in processor
        .get("attributes")
        .map(YamlNode::elements)
        .unwrap_or_default()
    {
        converter.convert(ACTION, action);
        match statement(action) {
            Some(statement) => statements.push(converter.variables.expression(&statement)),
            None => {
                let message = "this action is not converted: rewrite it as a `transform` statement and \
                     convert again";
                converter.report.error(action.line, message);
            }
        }
    }
    for signal in blocks {
        let mut group = BlockBody::default();
        group.set("context", quote("resource"));
        group.set("statements", list(&statements));
        body.block(signal, group);
    }
}

fn statement(action: &YamlNode) -> Option<String> {
    let key = quote(action.text_of("key"));
    let from = action.text_of("from_attribute");
    let value = match action.get("value") {
        Some(value) => literal(value)?,
        None => format!("attributes[{}]", quote(from)),
    };
    let set = format!("set(attributes[{key}], {value})");
    let has_source = action.get("value").is_some() || !from.is_empty();
    let mut conditions = Vec::new();
    if !from.is_empty() {
        conditions.push(format!("{value} != nil"));
    }
    match action.text_of("action").to_lowercase().as_str() {
        "delete" if action.get("key").is_none() => {
            let pattern = quote(action.get("pattern")?.text()?);
            return Some(format!("delete_matching_keys(attributes, {pattern})"));
        }
        "delete" if action.get("pattern").is_none() => {
            return Some(format!("delete_key(attributes, {key})"));
        }
        "insert" if has_source => conditions.insert(0, format!("attributes[{key}] == nil")),
        "update" if has_source => conditions.insert(0, format!("attributes[{key}] != nil")),
        "upsert" if has_source => {}
        _ => return None,
    }
    if conditions.is_empty() {
        Some(set)
    } else {
        Some(format!("{set} where {}", conditions.join(" and ")))
    }
}

/// Formats a value as an OTTL literal, keeping the type of numbers and booleans.
pub(super) fn literal(value: &YamlNode) -> Option<String> {
    let text = value.text()?;
    let typed =
        value.is_plain() && (text.parse::<f64>().is_ok() || matches!(text, "true" | "false"));
    Some(if typed { text.to_owned() } else { quote(text) })
}
