//! Converts XML documents to maps.

use std::collections::HashMap;

use super::document::{NodeKind, ROOT, XmlDocument};
use crate::Value;
use crate::error::EvalError;
use crate::value::{MapBuilder, OrderedMap};

/// Converts each element to a map of its tag, content, attributes and children.
pub(super) fn to_full_map(text: &str) -> Result<Value<'static>, EvalError> {
    let document = XmlDocument::new(text).map_err(|error| format!("unmarshal xml: {error}"))?;
    let children = &document.node(ROOT).children;
    let root = children.iter().find(|node| document.name(**node).is_some());
    let root = *root.ok_or("unmarshal xml: EOF")?;
    if children.last() != Some(&root) || !text.ends_with('>') {
        return Err("trailing bytes after parsing xml".into());
    }
    Ok(convert_element(&document, root))
}

fn local_name(name: &str) -> &str {
    name.rsplit_once(':').map_or(name, |(_, local)| local)
}

fn convert_element(document: &XmlDocument, node: usize) -> Value<'static> {
    let mut map = OrderedMap::default();
    let name = document.name(node).unwrap_or_default();
    map.set("tag", local_name(name).to_owned().into());
    let mut content = String::new();
    let mut children = Vec::new();
    for child in &document.node(node).children {
        match &document.node(*child).kind {
            NodeKind::Text(text) | NodeKind::Data(text) => content.push_str(text.trim()),
            NodeKind::Element { .. } => children.push(convert_element(document, *child)),
            _ => {}
        }
    }
    if !content.is_empty() {
        map.set("content", content.into());
    }
    let attributes = document.attributes(node).iter();
    let attributes = attributes.map(|(name, value)| (local_name(name).to_owned(), value.clone()));
    let attributes = OrderedMap::from_iter(attributes);
    if !attributes.0.is_empty() {
        map.set("attributes", attributes.into());
    }
    if !children.is_empty() {
        map.set("children", Value::List(children));
    }
    map.into()
}

/// Converts elements to map entries by name, ignoring attributes. Repeated elements become a list.
pub(super) fn to_simplified_map(document: &XmlDocument) -> Result<Value<'static>, EvalError> {
    Ok(convert_children(document, ROOT).into())
}

fn convert_children(document: &XmlDocument, node: usize) -> OrderedMap<'static> {
    let elements = document.node(node).children.iter();
    let elements: Vec<(&str, usize)> = elements
        .filter_map(|child| Some((document.name(*child)?, *child)))
        .collect();
    let mut counts: HashMap<&str, usize> = HashMap::new();
    for (name, _) in &elements {
        *counts.entry(name).or_default() += 1;
    }

    let mut map = MapBuilder::default();
    for (name, child) in &elements {
        if document.node(*child).children.is_empty() {
            continue;
        }
        let leaf = leaf_text(document, *child);
        let value = if !leaf.is_empty() {
            leaf.into()
        } else {
            convert_children(document, *child).into()
        };
        let is_empty = matches!(&value, Value::Map(map) if map.0.is_empty());
        if counts[name] > 1 {
            if map.get(name).is_none() {
                map.set((*name).to_owned(), Value::List(Vec::new()));
            }
            if let Some(Value::List(values)) = map.get(name)
                && !is_empty
            {
                values.push(value);
            }
        } else if !is_empty {
            map.set((*name).to_owned(), value);
        }
    }
    map.finish()
}

/// The text of an element that has no child elements.
fn leaf_text(document: &XmlDocument, node: usize) -> String {
    let children = &document.node(node).children;
    if children.iter().any(|child| document.name(*child).is_some()) {
        return String::new();
    }
    let texts = children
        .iter()
        .find_map(|child| match &document.node(*child).kind {
            NodeKind::Text(text) | NodeKind::Data(text) => Some(text.clone()),
            _ => None,
        });
    texts.unwrap_or_default()
}
