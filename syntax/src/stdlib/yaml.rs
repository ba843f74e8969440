//! Decodes YAML into values, as Alloy's library does.
//!
//! Only the first document is read. Anchors, aliases and merge keys are supported, and duplicate
//! keys are errors. Keys are always strings, so `8080:` is the field `"8080"`. In Alloy, an object
//! with such a key is inaccessible.

mod compose;
mod scalar;
mod timestamp;

use std::collections::{HashMap, HashSet};

use compose::{NodeContent, NodeId, YamlDocument, YamlNode};

use super::DATA_NESTING_MAX;
use crate::value::{Object, Value};

/// Maximum number of decoded values. Each use of an alias counts in full, because a few lines of
/// aliases can expand to billions of values.
const NODES_MAX: usize = 1_000_000;

/// A decoded value with its size and depth.
#[derive(Clone)]
struct DecodedValue {
    value: Value,
    nodes: usize,
    depth: usize,
}

struct YamlDecoder<'a> {
    document: &'a YamlDocument,
    /// The decoded anchors, for resolving aliases.
    known: HashMap<NodeId, DecodedValue>,
    /// The nodes being decoded, for detecting alias cycles.
    open: HashSet<NodeId>,
    nodes: usize,
    /// Whether to decode scalars as their source strings.
    texts: bool,
}

type Fields = indexmap::IndexMap<String, DecodedValue>;

/// Decodes the first document, or returns null if there is none.
///
/// # Errors
/// Returns a message with the line number of the error.
pub fn parse(text: &str) -> Result<Value, String> {
    decode(text, false)
}

/// Like [`parse`], but keeps all scalars except null as their source strings, so `1.10` is
/// `"1.10"`.
///
/// # Errors
/// Returns a message with the line number of the error.
pub fn parse_texts(text: &str) -> Result<Value, String> {
    decode(text, true)
}

fn decode(text: &str, texts: bool) -> Result<Value, String> {
    let Some(document) = compose::document(text)? else {
        return Ok(Value::Null);
    };
    let mut decoder = YamlDecoder {
        document: &document,
        known: HashMap::new(),
        open: HashSet::new(),
        nodes: 0,
        texts,
    };
    Ok(decoder.decode(document.root, 0)?.value)
}

impl<'a> YamlDecoder<'a> {
    fn decode(&mut self, id: NodeId, depth: usize) -> Result<DecodedValue, String> {
        let node = self.document.node(id);
        if let NodeContent::Alias(target) = node.content {
            return self.alias(target, node, depth);
        }

        self.enter(node, depth)?;
        self.open.insert(id);
        let decoded = match &node.content {
            NodeContent::Scalar(scalar) => {
                let value = scalar::resolve(scalar).map_err(|error| node.error(&error))?;
                let is_binary = scalar.tag.as_deref() == Some("!!binary");
                let value = match value {
                    Value::Null => value,
                    // Timestamps also keep their source form.
                    _ if self.texts && !is_binary => Value::from(scalar.text.as_str()),
                    value => value,
                };
                DecodedValue::new(value, [])
            }
            NodeContent::Sequence(elements) => {
                let elements = elements.iter().map(|id| self.decode(*id, depth + 1));
                let elements = elements.collect::<Result<Vec<_>, _>>()?;
                let values = elements.iter().map(|element| element.value.clone());
                DecodedValue::new(Value::array(values), &elements)
            }
            NodeContent::Mapping(fields) => {
                let fields = self.mapping(fields, depth)?;
                let values = fields
                    .iter()
                    .map(|(key, field)| (key.clone(), field.value.clone()));
                let object = values.collect::<Object>();
                DecodedValue::new(Value::Object(object), fields.values())
            }
            NodeContent::Alias(_) => DecodedValue::new(Value::Null, []),
        };
        self.open.remove(&id);

        // Aliases can create deep nesting from a flat document.
        if decoded.depth + depth > DATA_NESTING_MAX {
            return Err(too_deep(node));
        }
        if node.anchored {
            self.known.insert(id, decoded.clone());
        }
        Ok(decoded)
    }

    fn alias(
        &mut self,
        target: NodeId,
        node: &YamlNode,
        depth: usize,
    ) -> Result<DecodedValue, String> {
        if self.open.contains(&target) {
            return Err(node.error("the alias refers to an anchor that contains it"));
        }
        let Some(known) = self.known.get(&target).cloned() else {
            return self.decode(target, depth);
        };
        self.count(known.nodes, node)?;
        if known.depth + depth > DATA_NESTING_MAX {
            return Err(too_deep(node));
        }
        Ok(known)
    }

    /// Decodes a mapping: its own fields, followed by the merged fields that it does not override.
    fn mapping(&mut self, pairs: &[(NodeId, NodeId)], depth: usize) -> Result<Fields, String> {
        self.reject_duplicate_keys(pairs)?;
        let mut fields = Fields::new();
        let mut merge = None;
        for (key, value) in pairs {
            if self.document.node(*key).is_merge() {
                merge = Some(*value);
                continue;
            }
            let key = self.key(*key)?;
            let value = self.decode(*value, depth + 1)?;
            fields.insert(key, value);
        }
        if let Some(merge) = merge {
            self.merge(merge, &mut fields, depth + 1, true)?;
        }
        Ok(fields)
    }

    fn reject_duplicate_keys(&self, pairs: &[(NodeId, NodeId)]) -> Result<(), String> {
        let mut seen = HashMap::new();
        for (key, _) in pairs {
            let node = self.document.node(*key);
            if let Some(line) = seen.insert(node.identity(), node.line) {
                let (_, text) = node.identity();
                return Err(node.error(&format!(
                    "duplicate key {text:?}, first defined on line {line}"
                )));
            }
        }
        Ok(())
    }

    fn key(&mut self, id: NodeId) -> Result<String, String> {
        let node = self.document.node(id);
        match &self.document.target(id).content {
            NodeContent::Scalar(scalar) => {
                self.count(1, node)?;
                Ok(scalar.text.clone())
            }
            _ => Err(node.error("a list or a map cannot be a key")),
        }
    }

    /// Merges a map or a list of maps, without overwriting existing fields.
    fn merge(
        &mut self,
        id: NodeId,
        fields: &mut Fields,
        depth: usize,
        list_allowed: bool,
    ) -> Result<(), String> {
        let node = self.document.node(id);
        if let (NodeContent::Sequence(maps), true) = (&node.content, list_allowed) {
            return maps
                .iter()
                .try_for_each(|map| self.merge(*map, fields, depth, false));
        }

        let target = self.document.target(id);
        let NodeContent::Mapping(pairs) = &target.content else {
            return Err(node.error("a merge key (`<<`) needs a map, or a list of maps"));
        };

        self.enter(node, depth)?;
        let target_id = self.document.target_id(id);
        if !self.open.insert(target_id) {
            return Err(node.error("a merge key (`<<`) merges a map into itself"));
        }
        for (key, field) in self.mapping(pairs, depth)? {
            fields.entry(key).or_insert(field);
        }
        self.open.remove(&target_id);
        Ok(())
    }

    fn enter(&mut self, node: &YamlNode, depth: usize) -> Result<(), String> {
        if depth >= DATA_NESTING_MAX {
            return Err(too_deep(node));
        }
        self.count(1, node)
    }

    fn count(&mut self, nodes: usize, node: &YamlNode) -> Result<(), String> {
        self.nodes = self.nodes.saturating_add(nodes);
        if self.nodes > NODES_MAX {
            return Err(node.error(&format!(
                "the document expands to too many values (limit: YAML values, {NODES_MAX})"
            )));
        }
        Ok(())
    }
}

fn too_deep(node: &YamlNode) -> String {
    node.error(&format!(
        "nested too deeply (limit: nesting, {DATA_NESTING_MAX} levels)"
    ))
}

impl DecodedValue {
    fn new<'a>(value: Value, parts: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut nodes = 1usize;
        let mut depth = 0;
        for part in parts {
            nodes = nodes.saturating_add(part.nodes);
            depth = depth.max(part.depth + 1);
        }
        Self {
            value,
            nodes,
            depth,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maps_and_lists_are_decoded_in_order() {
        let table = [
            ("", "null"),
            ("# only a comment\n", "null"),
            (
                "b: 1\na: [x, {y: z}]\n",
                r#"{ b = 1, a = ["x", { y = "z" }] }"#,
            ),
            ("- 1\n- two\n-\n- - 3\n", r#"[1, "two", null, [3]]"#),
            ("{\"a\":1,\"b\":[1,2]}", "{ a = 1, b = [1, 2] }"),
            (
                "a: |\n  x\n   y\nb: >-\n  z\n  w\n",
                r#"{ a = "x\n y\n", b = "z w" }"#,
            ),
            (
                "a: 'it''s'\nb: \"\\u00e9\\x41\"",
                r#"{ a = "it's", b = "éA" }"#,
            ),
            (
                "8080: a\ntrue: b\n1.50: c",
                r#"{ "8080" = "a", "true" = "b", "1.50" = "c" }"#,
            ),
            ("a: 1\n---\nb: {", "{ a = 1 }"),
            ("\u{feff}a: 1", "{ a = 1 }"),
        ];
        for (text, expected) in table {
            let shown = parse(text).map(|value| value.to_string());
            assert_eq!(shown.as_deref(), Ok(expected), "{text:?}");
        }
    }

    #[test]
    fn anchors_aliases_and_merges() {
        let table = [
            ("a: &x 1\nb: *x", "{ a = 1, b = 1 }"),
            ("- &x [1]\n- *x\n- *x", "[[1], [1], [1]]"),
            ("&k a: 1\nb: *k", r#"{ a = 1, b = "a" }"#),
            (
                "x: &x {k: v, l: w}\ny:\n  <<: *x\n  k: own",
                r#"{ x = { k = "v", l = "w" }, y = { k = "own", l = "w" } }"#,
            ),
            ("<<: [{a: 1}, {a: 2, b: 3}]", "{ a = 1, b = 3 }"),
            ("<<: {<<: {a: 1, b: 2}, b: 3}", "{ b = 3, a = 1 }"),
            ("a: <<", r#"{ a = "<<" }"#),
        ];
        for (text, expected) in table {
            let shown = parse(text).map(|value| value.to_string());
            assert_eq!(shown.as_deref(), Ok(expected), "{text:?}");
        }
    }

    #[test]
    fn invalid_yaml_is_reported_with_line() {
        let table = [
            ("a: 1\nb: *x", "line 2: "),
            (
                "a: 1\na: 2",
                "line 2: duplicate key \"a\", first defined on line 1",
            ),
            (
                "a: &x [*x]",
                "line 1: the alias refers to an anchor that contains it",
            ),
            ("a: &x\n  <<: *x", "merges a map into itself"),
            ("[a, b]: c", "line 1: a list or a map cannot be a key"),
            ("<<: 1", "needs a map"),
            ("a: !!int x", "line 1: \"x\" is not a valid !!int"),
            ("a: {", "is not YAML"),
            ("a:\n\tb: 1", "is not YAML"),
        ];
        for (text, expected) in table {
            let error = parse(text).expect_err(text);
            assert!(error.contains(expected), "{text:?}: {error}");
        }
    }

    #[test]
    fn size_and_nesting_have_limits() {
        let mut bomb = "a0: &a0 x\n".to_owned();
        for level in 1..40 {
            let previous = format!("*a{}", level - 1);
            let list = vec![previous; 10].join(", ");
            bomb += &format!("a{level}: &a{level} [{list}]\n");
        }
        let error = parse(&bomb).expect_err("a bomb");
        assert!(error.contains("limit: YAML values, 1000000"), "{error}");

        let flow = "[".repeat(1000);
        let block = "- ".repeat(1000);
        let maps = "? ".repeat(1000);
        // This document is flat, but its aliases nest deeply.
        let mut stacked = "a0: &a0 x\n".to_owned();
        for level in 1..1000 {
            stacked += &format!("a{level}: &a{level} [*a{}]\n", level - 1);
        }
        let mut merged = "a0: &a0 {x: y}\n".to_owned();
        for level in 1..1000 {
            merged += &format!("a{level}: &a{level} {{<<: *a{}}}\n", level - 1);
        }
        for text in [flow, block, maps, stacked, merged] {
            let error = parse(&text).expect_err("too deep");
            assert!(error.contains("limit: nesting, 128"), "{error}");
        }
    }
}
