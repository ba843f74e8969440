//! Generates blocks from their argument schemas.

use syntax::{Field, FieldKind, Schema};

/// The maximum block depth. No component is deeper, but some blocks are recursive.
pub(crate) const DEPTH_MAX: usize = 6;

pub(crate) fn is_secret(field: &Field) -> bool {
    field.type_name.contains("secret")
}

/// The paths to all attributes of a block that match `wanted`.
pub(crate) fn find_paths(
    schema: &Schema,
    wanted: fn(&Field) -> bool,
    depth: usize,
) -> Vec<Vec<String>> {
    let mut found = Vec::new();
    for field in &schema.fields {
        match field.kind {
            FieldKind::Block { schema, .. } if depth < DEPTH_MAX => {
                for mut path in find_paths(schema(), wanted, depth + 1) {
                    path.insert(0, field.name.clone());
                    found.push(path);
                }
            }
            FieldKind::Attribute if wanted(field) => found.push(vec![field.name.clone()]),
            _ => {}
        }
    }
    found
}

/// A valid, non-default value for an attribute. Strings are set to `text`.
pub(crate) fn generate_value(field: &Field, text: &str) -> String {
    match (&*field.type_name, field.default.as_deref()) {
        ("bool", default) if default == Some("true") || text == "false" => "false".to_owned(),
        (type_name, _) => of_type(type_name, &field.name, text),
    }
}

fn of_type(type_name: &str, name: &str, text: &str) -> String {
    let element = |prefix| type_name.strip_prefix(prefix)?.strip_suffix(')');
    if let Some(element) = element("list(") {
        return if element.starts_with("capsule") {
            "[]".to_owned()
        } else {
            format!("[{}]", of_type(element, name, text))
        };
    }
    if let Some(element) = element("map(") {
        return format!("{{ a = {} }}", of_type(element, name, text));
    }
    match type_name {
        "number" => "7".to_owned(),
        "bool" => "true".to_owned(),
        "duration" => "\"7m\"".to_owned(),
        _ if text == crate::compliance::SECRET => format!("{text:?}"),
        _ if name.contains("url") || name.contains("endpoint") => {
            "\"http://127.0.0.1:1\"".to_owned()
        }
        _ => format!("{text:?}"),
    }
}

/// Writes a block body with its required fields, and `text` at `path`.
pub(crate) fn write_body(schema: &Schema, path: &[String], text: &str, out: &mut String) {
    out.push_str("{\n");
    for field in &schema.fields {
        let is_on_way = path.first() == Some(&field.name);
        if !field.required && !is_on_way {
            continue;
        }
        match &field.kind {
            FieldKind::Label => {}
            FieldKind::Block { schema, .. } => {
                let schema = schema();
                let rest = if is_on_way { &path[1..] } else { &[] };
                let label = if schema.has_label() { "\"x\" " } else { "" };
                out.push_str(&format!("{} {label}", field.name));
                write_body(schema, rest, text, out);
            }
            FieldKind::Attribute => {
                let default = field.keywords.first().unwrap_or(&"x");
                let value = generate_value(field, if is_on_way { text } else { default });
                out.push_str(&format!("{} = {value}\n", field.name));
            }
        }
    }
    out.push_str("}\n");
}
