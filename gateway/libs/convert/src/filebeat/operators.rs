//! Operator settings. They are built as JSON, so that the operators' own code can check them.

use regex::Regex;
use serde_json::Value;
use stanza::OperatorPipeline;

use crate::{
    body::{list, object},
    scalar::{self, VariableSyntax},
    table::Converter,
    yaml::{NodeContent, YamlNode},
};

/// A longer object is printed with one field per line.
const INLINE_BYTES_MAX: usize = 90;

/// Stands for the name of the host that runs the result.
pub(super) const HOSTNAME: &str = "${constants.hostname}";

/// Converts a setting with the types of YAML 1.1, which Filebeat uses. Null entries are omitted.
pub(super) fn to_json(node: &YamlNode) -> Value {
    match &node.content {
        NodeContent::Scalar { text, plain: true } => {
            let number =
                scalar::normalize_number(text).and_then(|number| number.parse::<Value>().ok());
            let typed = number.or_else(|| scalar::parse_boolean(text).map(Value::Bool));
            typed.unwrap_or_else(|| node.text().into())
        }
        NodeContent::Scalar { text, .. } => text.as_str().into(),
        NodeContent::List(elements) => elements.iter().map(to_json).collect(),
        NodeContent::Map(entries) => {
            let entries = entries.iter().filter(|entry| !entry.value.is_null());
            entries
                .map(|entry| (entry.key.clone(), to_json(&entry.value)))
                .collect()
        }
    }
}

/// Returns whether an operator is valid, and otherwise reports why `what` is not converted.
pub(super) fn validate_operator(
    converter: &mut Converter,
    line: usize,
    what: &str,
    operator: &Value,
) -> bool {
    // Regular expressions have Go's syntax, and are checked when the result is validated.
    let accept_any: ottl::Compile = |_| Regex::new("").map_err(ottl::RegexError::new);
    let Err(error) = OperatorPipeline::new(std::slice::from_ref(operator), accept_any) else {
        return true;
    };
    // The message starts with the operator's type, and may end in a value, which could be a secret.
    let message = error.source.to_string();
    let cause = message
        .split_once(": ")
        .and_then(|(_, rest)| rest.split(", got ").next());
    converter.report.error(
        line,
        format!("{what} is not converted: {}", cause.unwrap_or_default()),
    );
    false
}

pub(crate) fn json_to_expression(value: &Value) -> String {
    match value {
        Value::String(text) if text == HOSTNAME => "constants.hostname".to_owned(),
        Value::String(text) => VariableSyntax::Braces.expression(text),
        Value::Array(elements) if elements.iter().any(Value::is_object) => {
            let lines: Vec<_> = elements.iter().map(json_to_expression).collect();
            format!("[\n{},\n]", lines.join(",\n"))
        }
        Value::Array(elements) => {
            list(&elements.iter().map(json_to_expression).collect::<Vec<_>>())
        }
        Value::Object(map) => {
            let fields = map.iter().filter(|(_, inner)| !inner.is_null());
            let fields: Vec<_> = fields
                .map(|(key, inner)| (key.clone(), json_to_expression(inner)))
                .collect();
            let lines = object(&fields);
            let line = lines
                .replace("{\n", "{")
                .replace(",\n}", "}")
                .replace('\n', " ");
            if line.len() <= INLINE_BYTES_MAX && !lines.contains("[\n") {
                line
            } else {
                lines
            }
        }
        other => other.to_string(),
    }
}
