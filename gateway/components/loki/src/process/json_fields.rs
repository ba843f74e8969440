//! Extracts fields from a JSON object without building a tree for the other fields.

use std::{collections::HashSet, fmt};

use protos::large_integers::quote_beyond_int64;
use serde::de::{Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::{Value as Json, value::RawValue};

use super::jmespath::JmesPath;

/// Paths of field names, such as `request.method`. Each starts at a different field.
pub(super) struct FieldPaths(Vec<Vec<String>>);

impl FieldPaths {
    /// Returns `None` if the expressions are not such paths.
    pub(super) fn new<'a>(expressions: impl Iterator<Item = &'a JmesPath>) -> Option<Self> {
        let paths: Vec<Vec<String>> = expressions
            .map(JmesPath::field_names)
            .collect::<Option<_>>()?;
        let roots: HashSet<&String> = paths.iter().filter_map(|path| path.first()).collect();
        (roots.len() == paths.len()).then_some(Self(paths))
    }

    /// Returns the value at each path, or null. `None` if the text needs the general parser, because
    /// it is not a valid object or has escapes in a top-level name.
    pub(super) fn extract(&self, text: &str) -> Option<Vec<Json>> {
        let mut parser = serde_json::Deserializer::from_str(text);
        let fields = parser.deserialize_map(self).ok()?;
        parser.end().ok()?;

        let values = self.0.iter().zip(fields).map(|(path, field)| {
            let text = field.map_or("null", RawValue::get);
            let mut value: Json = if text.starts_with('"') {
                serde_json::from_str(text).ok()?
            } else {
                serde_json::from_str(&quote_beyond_int64(text)).ok()?
            };
            for name in &path[1..] {
                value = value.get_mut(name).map(Json::take).unwrap_or_default();
            }
            Some(value)
        });
        values.collect()
    }
}

impl<'de> Visitor<'de> for &FieldPaths {
    /// The top-level field of each path.
    type Value = Vec<Option<&'de RawValue>>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut fields = vec![None; self.0.len()];
        while let Some(name) = map.next_key::<&str>()? {
            match self.0.iter().position(|path| path[0] == name) {
                Some(index) => fields[index] = Some(map.next_value()?),
                None => _ = map.next_value::<IgnoredAny>()?,
            }
        }
        Ok(fields)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_equal_those_of_the_general_parser() {
        let paths = ["a", "b.c"].map(|text| JmesPath::new(text).unwrap());
        let fields = FieldPaths::new(paths.iter()).unwrap();
        for text in [
            "{}",
            r#" {"x": [{"a": 1}], "a": "\u00e4\n", "b": {"c": [1.50, null]}} "#,
            r#"{"a": 1, "b": [2], "a": {"z": 1, "y": 2}}"#,
            r#"{"a": 1234567890123456789012345678901234567890123, "b": "c"}"#,
        ] {
            let tree: Json = serde_json::from_str(&quote_beyond_int64(text)).unwrap();
            let expected = paths.iter().map(|path| path.search(&tree).unwrap());
            assert_eq!(fields.extract(text), Some(expected.collect()), "{text}");
        }
        for text in [
            "null",
            "[]",
            r#"{"a": 1} x"#,
            r#"{"x": tru}"#,
            r#"{"\u0061": 1}"#,
        ] {
            assert_eq!(fields.extract(text), None, "{text}");
        }
    }

    #[test]
    fn other_expressions_need_the_general_parser() {
        for other in ["@", "b[0]", "b || c", "a.b"] {
            let paths = ["a", other].map(|text| JmesPath::new(text).unwrap());
            assert!(FieldPaths::new(paths.iter()).is_none(), "{other}");
        }
    }
}
