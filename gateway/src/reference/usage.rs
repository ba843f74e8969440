//! Generates a component's usage example: its required fields with placeholder values.

use std::fmt::Write;

use syntax::{Field, FieldKind, Schema, SourceFile};

use crate::{
    graph::{Definition, LabelRequirement},
    registry::TABLE,
};

/// Maximum nesting depth of required blocks. No component exceeds it.
const DEPTH_MAX: usize = 8;

/// Returns the formatted example.
pub(super) fn skeleton(definition: &Definition) -> String {
    let mut text = definition.name.to_owned();
    if definition.label == LabelRequirement::Required {
        text.push_str(" \"LABEL\"");
    }
    write_body(&mut text, (definition.arguments)(), 0);
    let (file, _) = syntax::parse(&SourceFile::new("usage", text));
    syntax::print(&file)
}

fn write_body(text: &mut String, schema: &Schema, depth: usize) {
    let needed = |field: &&Field| field.required && !matches!(field.kind, FieldKind::Label);
    let fields: Vec<&Field> = schema.fields.iter().filter(needed).collect();
    if fields.is_empty() || depth > DEPTH_MAX {
        return text.push_str(" { }\n");
    }
    text.push_str(" {\n");
    for field in fields {
        match &field.kind {
            FieldKind::Block { schema, .. } => {
                text.push_str(&field.name);
                let schema = schema();
                if schema.has_label() {
                    text.push_str(" \"LABEL\"");
                }
                write_body(text, schema, depth + 1);
            }
            _ => {
                let value = placeholder(&field.name, &field.type_name, field.keywords);
                // Writing to a `String` cannot fail.
                let _ = writeln!(text, "{} = {value}", field.name);
            }
        }
    }
    text.push_str("}\n");
}

/// Returns a placeholder value of the given type.
pub(super) fn placeholder(name: &str, type_name: &str, keywords: &[&str]) -> String {
    let inner = |prefix: &str| {
        let inner = type_name.strip_prefix(prefix)?.strip_suffix(')')?;
        Some(inner.to_owned())
    };
    if let Some(element) = inner("list(") {
        return format!("[{}]", placeholder(name, &element, keywords));
    }
    if let Some(element) = inner("map(") {
        return format!(
            "{{ \"<KEY>\" = {} }}",
            placeholder(name, &element, keywords)
        );
    }
    if inner("capsule(").is_some() {
        return exported_placeholder(type_name);
    }
    match (type_name, keywords.first()) {
        (_, Some(word)) => format!("{word:?}"),
        ("number", _) => "0".to_owned(),
        ("bool", _) => "false".to_owned(),
        ("duration", _) => "\"1m\"".to_owned(),
        _ => format!("\"<{}>\"", name.to_uppercase()),
    }
}

/// Returns a reference to an export of this capsule type, preferring the type's own family, such as
/// `loki` for `capsule(loki.Receiver)`.
fn exported_placeholder(type_name: &str) -> String {
    let family = type_name.trim_start_matches("capsule(").split('.').next();
    let is_of_it = |name: &str| name.split('.').next() == family;
    let export = |definition: &Definition| {
        let fields = &(definition.exports)().fields;
        let field = fields.iter().find(|field| field.type_name == type_name)?;
        Some(format!("{}.LABEL.{}", definition.name, field.name))
    };
    let mut own = TABLE.iter().filter(|definition| is_of_it(definition.name));
    let export = own
        .find_map(export)
        .or_else(|| TABLE.iter().find_map(export));
    export.unwrap_or_else(|| "null".to_owned())
}
