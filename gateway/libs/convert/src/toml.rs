//! Parses TOML into the same tree as YAML.

use ::toml::{
    Spanned,
    de::{DeTable, DeValue},
};

use crate::yaml::{MapEntry, NodeContent, SyntaxError, YamlNode};

/// Parses a document.
pub(crate) fn read(text: &str) -> Result<YamlNode, SyntaxError> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let lines = LineIndex(text);
    match DeTable::parse(text) {
        Ok(table) => Ok(lines.table(table.get_ref(), 1)),
        Err(error) => {
            let at = error.span().map_or(text.len(), |span| span.start);
            let reason = format!("invalid TOML: {}", error.message());
            Err(SyntaxError::new(lines.at(at), reason))
        }
    }
}

/// Whether the text is TOML rather than YAML or JSON, judging by its first non-empty line.
pub(crate) fn is_toml(text: &str) -> bool {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut lines = text.lines().map(str::trim);
    let first = lines.find(|line| !line.is_empty() && !line.starts_with('#'));
    let Some(first) = first else {
        return false;
    };
    let key =
        |character: char| character.is_ascii_alphanumeric() || "_-.\"' \t".contains(character);
    match first.split_once('=') {
        Some((name, _)) if !name.is_empty() => name.chars().all(key),
        _ => first.starts_with('[') && first.contains(']'),
    }
}

struct LineIndex<'a>(&'a str);

impl LineIndex<'_> {
    /// Returns the one-based line of a byte offset.
    fn at(&self, byte: usize) -> usize {
        let before = &self.0.as_bytes()[..byte.min(self.0.len())];
        1 + before.iter().filter(|byte| **byte == b'\n').count()
    }

    fn value(&self, value: &Spanned<DeValue<'_>>) -> YamlNode {
        let line = self.at(value.span().start);
        let scalar = |text: String, plain| NodeContent::Scalar { text, plain };
        let content = match value.get_ref() {
            DeValue::String(text) => scalar(text.to_string(), false),
            DeValue::Integer(number) => scalar(number.to_string(), true),
            DeValue::Float(number) => scalar(number.to_string(), true),
            DeValue::Boolean(is) => scalar(is.to_string(), true),
            DeValue::Datetime(time) => scalar(time.to_string(), true),
            DeValue::Array(values) => {
                NodeContent::List(values.iter().map(|value| self.value(value)).collect())
            }
            DeValue::Table(table) => return self.table(table, line),
        };
        YamlNode { line, content }
    }

    /// Converts a table, keeping the keys in source order.
    fn table(&self, table: &DeTable<'_>, line: usize) -> YamlNode {
        let mut entries: Vec<_> = table.iter().collect();
        entries.sort_by_key(|(key, _)| key.span().start);
        let entries = entries.into_iter().map(|(key, value)| {
            MapEntry::new(
                key.get_ref().to_string(),
                self.at(key.span().start),
                self.value(value),
            )
        });
        let content = NodeContent::Map(entries.collect());
        YamlNode { line, content }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_keep_lines_and_order() {
        let text = "# one\n[b]\nx.y = 1\nz = [ 'a', 2.5 ]\n\n[[a]]\nt = true\n[[a]]\nt = 0x10\n";
        assert!(is_toml(text));
        let root = read(text).unwrap();
        let keys: Vec<_> = root
            .entries()
            .iter()
            .map(|entry| (entry.key.as_str(), entry.line))
            .collect();
        assert_eq!(keys, [("b", 2), ("a", 6)]);
        let b = root.get("b").unwrap();
        assert_eq!(b.get("x").unwrap().text_of("y"), "1");
        assert_eq!(b.get("z").unwrap().elements()[1].text(), Some("2.5"));
        assert_eq!(root.get("a").unwrap().elements().len(), 2);
        let SyntaxError { line, message } = read("a = 1\nb = \n").unwrap_err();
        assert!(line == 2 && message.contains("TOML"), "{line} {message}");
    }

    #[test]
    fn yaml_and_json_are_not_detected_as_toml() {
        for (text, expected) in [
            ("sources:\n  a: 1", false),
            ("{\"sources\": {}}", false),
            ("url: 'http://x?a=b'", false),
            ("", false),
            ("data_dir = \"/x\"", true),
            ("  [sources.x]", true),
        ] {
            assert_eq!(is_toml(text), expected, "{text}");
        }
    }
}
