//! The Collector's rules for reading a value as the type of its setting.

use super::{Converter, FieldKind, FieldMapping, SourceProgram};
use crate::{
    body::quote,
    scalar::{self, VariableSyntax},
    yaml::{self, MapEntry, YamlNode},
};

impl Converter {
    /// Records the text that a list or map was parsed from. A password can look like either.
    pub(crate) fn record_source_text(&mut self, node: &YamlNode, text: String) {
        self.substituted_texts
            .insert((node.line, yaml::write(node)), text);
    }

    /// Returns the value for a string setting.
    pub(crate) fn source_text<'a>(&'a self, node: &'a YamlNode) -> Option<&'a str> {
        node.text().or_else(|| {
            let key = (node.line, yaml::write(node));
            self.substituted_texts.get(&key).map(String::as_str)
        })
    }

    /// Whether a value, such as that of an unset variable, leaves a non-string setting unset.
    pub(crate) fn is_blank(&self, node: &YamlNode) -> bool {
        self.program == SourceProgram::Collector
            && matches!(node.text().map(str::trim), Some("" | "null" | "~"))
    }

    /// Returns the elements of a list of strings. The Collector splits a single string at commas.
    pub(crate) fn list_elements(&mut self, node: &YamlNode) -> Vec<YamlNode> {
        match node
            .text()
            .filter(|_| self.program == SourceProgram::Collector)
        {
            None => node.elements().to_vec(),
            Some(_) if self.is_blank(node) => Vec::new(),
            Some(text) if self.variables.are_in(text) => {
                let message = "a variable in place of a list becomes one element; write the list, or run the file with `--config`";
                self.report.inexact(node.line, message);
                vec![node.clone()]
            }
            Some(text) => text
                .split(',')
                .map(|element| YamlNode::string(node.line, element))
                .collect(),
        }
    }

    /// Returns an expression that decodes an unresolved variable, if the setting needs one.
    pub(super) fn decode_variable(
        &mut self,
        field: &FieldMapping,
        entry: &MapEntry,
    ) -> Option<String> {
        let text = entry.value.text()?;
        if self.variables != VariableSyntax::Collector || !self.variables.are_in(text) {
            return None;
        }

        let value = self.variables.expression(text);
        let default = match field.kind {
            FieldKind::Bool if !field.absent.is_empty() => field.absent,
            FieldKind::Bool if field.default == Some("true") => "true",
            FieldKind::Bool => "false",
            FieldKind::Map | FieldKind::TextsMap => "{}",
            FieldKind::Texts => {
                let message = format!(
                    "the variable in `{}` is split at commas and cannot hold a YAML list; write the list, or run the file with `--config`",
                    entry.key
                );
                self.report.inexact(entry.line, message);
                return Some(format!("string.split({value}, \",\")"));
            }
            _ => return None,
        };
        Some(format!(
            "encoding.from_yaml(coalesce({value}, {}))",
            quote(default)
        ))
    }
}

/// Converts an unquoted boolean or number. `1.0` stays a float, because attributes have types.
pub(super) fn typed_literal(text: &str) -> Option<String> {
    if matches!(text, "true" | "True" | "TRUE" | "false" | "False" | "FALSE") {
        return Some(text.to_lowercase());
    }

    let number = scalar::normalize_number(text)?;
    let is_integer = text.parse::<i64>().is_ok() || text.starts_with("0x");
    if is_integer || number.contains('.') {
        Some(number)
    } else {
        Some(format!("{number}.0"))
    }
}
