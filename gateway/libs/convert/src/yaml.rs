//! Parses YAML into a tree with line numbers, resolving aliases and merge keys. Scalars stay
//! strings, and each converter interprets them.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use saphyr_parser::{Event, Parser, ScalarStyle, StrInput};

/// Maximum nesting depth of lists and maps.
const NESTING_MAX: usize = 100;

/// Maximum number of nodes after alias expansion, which stops a few lines from expanding to
/// gigabytes.
const NODES_MAX: usize = 1_000_000;

/// A value.
#[derive(Clone, Debug, Default)]
pub(crate) struct YamlNode {
    /// The one-based line number.
    pub(crate) line: usize,
    pub(crate) content: NodeContent,
}

#[derive(Clone, Debug)]
pub(crate) enum NodeContent {
    Scalar {
        text: String,
        /// Whether the scalar is unquoted, so that it may be a number or boolean.
        plain: bool,
    },
    List(Vec<YamlNode>),
    Map(Vec<MapEntry>),
}

/// A key and its value.
#[derive(Clone, Debug)]
pub(crate) struct MapEntry {
    pub(crate) key: String,
    pub(crate) line: usize,
    pub(crate) value: YamlNode,
    pub(crate) read: ReadFlag,
}

impl MapEntry {
    pub(crate) fn new(key: String, line: usize, value: YamlNode) -> Self {
        Self {
            key,
            line,
            value,
            read: ReadFlag::default(),
        }
    }
}

/// Whether a key was read. Copies of an entry share it. A lookup by name sets it, and code that
/// iterates over the entries must do so itself.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReadFlag(Arc<AtomicBool>);

impl ReadFlag {
    pub(crate) fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// The source file cannot be parsed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct SyntaxError {
    /// The 1-based line number.
    pub(crate) line: usize,
    pub(crate) message: String,
}

impl SyntaxError {
    pub(crate) fn new(line: usize, message: impl Into<String>) -> Self {
        Self {
            line,
            message: message.into(),
        }
    }
}

/// Parses the first document. Empty input is an empty map.
///
/// The agents' parsers accept any indentation between brackets, unlike the specification. A line
/// that fails for this reason is therefore indented further.
pub(crate) fn read(text: &str) -> Result<YamlNode, SyntaxError> {
    const REPAIRS_MAX: usize = 64;
    const ADDED_SPACES: usize = 64;

    let mut text = text.to_owned();
    for _ in 0..REPAIRS_MAX {
        match read_strictly(&text) {
            Err(error)
                if error.message.trim_end_matches(" in flow construct")
                    == "invalid YAML: invalid indentation" =>
            {
                let lines_before = text
                    .split_inclusive('\n')
                    .take(error.line.saturating_sub(1));
                let line_start = lines_before.map(str::len).sum();
                text.insert_str(line_start, &" ".repeat(ADDED_SPACES));
            }
            result => return result,
        }
    }
    read_strictly(&text)
}

fn read_strictly(text: &str) -> Result<YamlNode, SyntaxError> {
    let mut composer = YamlComposer {
        parser: Parser::new_from_str(text.strip_prefix('\u{feff}').unwrap_or(text)),
        anchors: HashMap::new(),
        nodes: 0,
    };
    // Skip the stream start and document start events.
    composer.next()?;
    if matches!(composer.next()?.0, Event::StreamEnd) {
        return Ok(YamlNode::empty(1));
    }
    let first = composer.next()?;
    let node = composer.node(first, 0)?;
    // Report a syntax error that directly follows the document.
    composer.next()?;
    if node.is_null() {
        Ok(YamlNode::empty(node.line))
    } else {
        Ok(node)
    }
}

/// Like [`read`], with line numbers as if `lines` other lines preceded the text.
pub(crate) fn read_below(lines: usize, text: &str) -> Result<YamlNode, SyntaxError> {
    read(&("\n".repeat(lines) + text.trim_start_matches('\u{feff}')))
}

/// The characters of `${NAME:-default}` that YAML would interpret, and private-use stand-ins.
const MASKS: [(char, char); 4] = [
    ('{', '\u{e000}'),
    ('}', '\u{e001}'),
    (',', '\u{e002}'),
    (':', '\u{e003}'),
];

/// Like [`read`], for a program that substitutes `${NAME}` before parsing. A variable may then
/// appear unquoted where its braces are not valid YAML, as in `[${NAME}]`.
pub(crate) fn read_with_variables(text: &str) -> Result<YamlNode, SyntaxError> {
    let mut masked = String::new();
    let mut rest = text;
    while let Some(start) = rest.find("${") {
        let (before, variable) = rest.split_at(start);
        let length = match variable.find(['}', '\n', '"', '\'']) {
            Some(end) if variable[end..].starts_with('}') => end + 1,
            _ => 1,
        };
        masked.push_str(before);
        masked.extend(variable[..length].chars().map(|plain| {
            MASKS
                .iter()
                .find(|mask| mask.0 == plain)
                .map_or(plain, |mask| mask.1)
        }));
        rest = &variable[length..];
    }
    masked.push_str(rest);
    let mut root = read(&masked)?;
    unmask_variables(&mut root);
    Ok(root)
}

fn unmask_variables(node: &mut YamlNode) {
    let restore = |text: &mut String| {
        let original = |it| {
            MASKS
                .iter()
                .find(|mask| mask.1 == it)
                .map_or(it, |mask| mask.0)
        };
        *text = text.chars().map(original).collect();
    };
    match &mut node.content {
        NodeContent::Scalar { text, .. } => restore(text),
        NodeContent::List(elements) => elements.iter_mut().for_each(unmask_variables),
        NodeContent::Map(entries) => {
            for entry in entries {
                restore(&mut entry.key);
                unmask_variables(&mut entry.value);
            }
        }
    }
}

/// Serialises a node as a YAML document.
pub(crate) fn write(node: &YamlNode) -> String {
    let mut text = String::new();
    write_at(node, 0, &mut text);
    text
}

/// Writes a value after its key. Maps and lists start on the next line.
fn write_at(node: &YamlNode, depth: usize, out: &mut String) {
    let begin = |out: &mut String| {
        if !out.is_empty() {
            out.push('\n');
        }
    };

    match &node.content {
        NodeContent::Map(entries) if !entries.is_empty() => {
            begin(out);
            for entry in entries {
                out.push_str(&"  ".repeat(depth));
                out.push_str(&write_scalar(&entry.key, false));
                out.push(':');
                write_at(&entry.value, depth + 1, out);
            }
        }
        NodeContent::List(elements) if !elements.is_empty() => {
            begin(out);
            for element in elements {
                out.push_str(&"  ".repeat(depth));
                out.push('-');
                write_at(element, depth + 1, out);
            }
        }
        NodeContent::Map(_) => out.push_str(" {}\n"),
        NodeContent::List(_) => out.push_str(" []\n"),
        NodeContent::Scalar { text, plain } => {
            out.extend([" ", &write_scalar(text, *plain), "\n"]);
        }
    }
}

/// Writes a scalar unquoted if it was unquoted or cannot be mistaken for another type.
fn write_scalar(text: &str, plain: bool) -> String {
    let word =
        |character: char| character.is_ascii_alphanumeric() || matches!(character, '_' | '-' | '/');
    let is_word = text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.chars().all(word)
        && !matches!(
            text.to_ascii_lowercase().as_str(),
            "null" | "true" | "false" | "yes" | "no" | "on" | "off" | "y" | "n"
        );
    if text.contains(char::is_control) {
        // A JSON string is also a valid YAML string.
        crate::body::quote(text)
    } else if plain || is_word {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', "''"))
    }
}

struct YamlComposer<'a> {
    parser: Parser<'a, StrInput<'a>>,
    /// Anchored nodes by the parser's anchor ID.
    anchors: HashMap<usize, YamlNode>,
    nodes: usize,
}

impl<'a> YamlComposer<'a> {
    fn next(&mut self) -> Result<(Event<'a>, usize), SyntaxError> {
        match self.parser.next_event() {
            Some(Ok((event, span))) => Ok((event, span.start.line())),
            Some(Err(error)) => {
                let reason = format!("invalid YAML: {}", error.info());
                Err(SyntaxError::new(error.marker().line(), reason))
            }
            None => Err(SyntaxError::new(1, "invalid YAML: unexpected end of input")),
        }
    }

    fn node(
        &mut self,
        (event, line): (Event<'a>, usize),
        depth: usize,
    ) -> Result<YamlNode, SyntaxError> {
        if depth > NESTING_MAX {
            let reason = format!("YAML is nested too deeply (limit: {NESTING_MAX} levels)");
            return Err(SyntaxError::new(line, reason));
        }
        self.count(1, line)?;

        let (anchor, content) = match event {
            Event::Alias(anchor) => {
                let target = self.anchors.get(&anchor).cloned();
                let target = target.ok_or_else(|| {
                    SyntaxError::new(line, "YAML alias refers to an unknown anchor")
                })?;
                self.count(target.size(), line)?;
                return Ok(target);
            }
            Event::Scalar(text, style, anchor, _) => {
                let plain = style == ScalarStyle::Plain;
                let text = text.into_owned();
                (anchor, NodeContent::Scalar { text, plain })
            }
            Event::SequenceStart(anchor, _) => (anchor, self.list(depth + 1)?),
            Event::MappingStart(anchor, _) => (anchor, self.map(depth + 1)?),
            _ => return Err(SyntaxError::new(line, "expected a YAML value")),
        };

        let node = YamlNode { line, content };
        if anchor > 0 {
            self.anchors.insert(anchor, node.clone());
        }
        Ok(node)
    }

    fn count(&mut self, nodes: usize, line: usize) -> Result<(), SyntaxError> {
        self.nodes += nodes;
        if self.nodes > NODES_MAX {
            Err(SyntaxError::new(
                line,
                format!("YAML document has too many values (limit: {NODES_MAX})"),
            ))
        } else {
            Ok(())
        }
    }

    fn list(&mut self, depth: usize) -> Result<NodeContent, SyntaxError> {
        let mut elements = Vec::new();
        loop {
            let event = self.next()?;
            if matches!(event.0, Event::SequenceEnd) {
                return Ok(NodeContent::List(elements));
            }
            elements.push(self.node(event, depth)?);
        }
    }

    fn map(&mut self, depth: usize) -> Result<NodeContent, SyntaxError> {
        let mut entries: Vec<MapEntry> = Vec::new();
        let mut merged = Vec::new();

        loop {
            let event = self.next()?;
            if matches!(event.0, Event::MappingEnd) {
                break;
            }

            let line = event.1;
            let key = self.node(event, depth)?;
            let NodeContent::Scalar { text: key, plain } = key.content else {
                return Err(SyntaxError::new(line, "a key must be a string"));
            };

            let value = self.next()?;
            let value = self.node(value, depth)?;
            if plain && key == "<<" {
                merged.push(value);
            } else if let Some(first) = entries.iter().find(|entry| entry.key == key) {
                let reason = format!(
                    "duplicate key `{key}`, first defined on line {}",
                    first.line
                );
                return Err(SyntaxError::new(line, reason));
            } else {
                entries.push(MapEntry::new(key, line, value));
            }
        }

        for map in merged {
            merge_entries(map, &mut entries)?;
        }
        Ok(NodeContent::Map(entries))
    }
}

/// Merges a map or a list of maps, without overwriting existing keys.
fn merge_entries(from: YamlNode, entries: &mut Vec<MapEntry>) -> Result<(), SyntaxError> {
    match from.content {
        NodeContent::Map(others) => {
            for entry in others {
                if entries.iter().all(|existing| existing.key != entry.key) {
                    entries.push(entry);
                }
            }
            Ok(())
        }
        NodeContent::List(maps) => maps
            .into_iter()
            .try_for_each(|map| merge_entries(map, entries)),
        NodeContent::Scalar { .. } => Err(SyntaxError::new(
            from.line,
            "`<<` requires a map or a list of maps",
        )),
    }
}

impl YamlNode {
    /// Creates an empty map.
    pub(crate) fn empty(line: usize) -> Self {
        let content = NodeContent::Map(Vec::new());
        Self { line, content }
    }

    /// Creates a quoted string.
    pub(crate) fn string(line: usize, text: &str) -> Self {
        let text = text.to_owned();
        let plain = false;
        let content = NodeContent::Scalar { text, plain };
        Self { line, content }
    }

    /// Creates a map, skipping entries without a value.
    pub(crate) fn map(
        line: usize,
        entries: impl IntoIterator<Item = (String, Option<Self>)>,
    ) -> Self {
        let entry = |(key, value): (String, Option<Self>)| Some(MapEntry::new(key, line, value?));
        let content = NodeContent::Map(entries.into_iter().filter_map(entry).collect());
        Self { line, content }
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(&self.content, NodeContent::Scalar { text, plain: true }
            if matches!(text.as_str(), "" | "~" | "null" | "Null" | "NULL"))
    }

    /// Whether the value disables a feature, as `false`, `[]`, `enabled: false` and maps of these
    /// do. Programs that dump their configuration print every key.
    pub(crate) fn is_off(&self) -> bool {
        match &self.content {
            NodeContent::Scalar { text, .. } => {
                self.is_null() || matches!(text.as_str(), "" | "false" | "0" | "0s")
            }
            // A string element may be meaningful.
            NodeContent::List(elements) => elements.iter().all(|element| match element.content {
                NodeContent::Scalar { .. } => element.is_null(),
                _ => element.is_off(),
            }),
            NodeContent::Map(entries) => {
                entries.iter().all(|entry| entry.value.is_off())
                    || self.text_of("enabled") == "false"
            }
        }
    }

    /// Whether it is a scalar without quotes.
    pub(crate) fn is_plain(&self) -> bool {
        matches!(self.content, NodeContent::Scalar { plain: true, .. })
    }

    /// Returns the entries of a map, or nothing for other nodes.
    pub(crate) fn entries(&self) -> &[MapEntry] {
        match &self.content {
            NodeContent::Map(entries) => entries,
            _ => &[],
        }
    }

    pub(crate) fn entry(&self, key: &str) -> Option<&MapEntry> {
        self.peek(key).inspect(|entry| entry.read.set())
    }

    /// Like [`entry`](Self::entry), but does not count as reading the key.
    pub(crate) fn peek(&self, key: &str) -> Option<&MapEntry> {
        self.entries().iter().find(|entry| entry.key == key)
    }

    /// Returns a key's value unless it is missing or null.
    pub(crate) fn get(&self, key: &str) -> Option<&Self> {
        let entry = self.entry(key)?;
        (!entry.value.is_null()).then_some(&entry.value)
    }

    /// Adds an entry unless the key already exists.
    pub(crate) fn inherit(&mut self, entry: MapEntry) {
        let has_key = self.peek(&entry.key).is_some();
        if let NodeContent::Map(entries) = &mut self.content
            && !has_key
        {
            entries.push(entry);
        }
    }

    pub(crate) fn remove(&mut self, key: &str) {
        if let NodeContent::Map(entries) = &mut self.content {
            entries.retain(|entry| entry.key != key);
        }
    }

    /// Returns the elements of a list. Any other non-null node is treated as a one-element list.
    pub(crate) fn elements(&self) -> &[Self] {
        match &self.content {
            NodeContent::List(elements) => elements,
            _ if self.is_null() => &[],
            _ => std::slice::from_ref(self),
        }
    }

    /// Returns the elements of a list or the values of a map.
    pub(crate) fn children(&self) -> impl Iterator<Item = &Self> {
        let elements: &[Self] = match &self.content {
            NodeContent::List(elements) => elements,
            _ => &[],
        };
        elements
            .iter()
            .chain(self.entries().iter().map(|entry| &entry.value))
    }

    /// The text of a scalar.
    pub(crate) fn text(&self) -> Option<&str> {
        match &self.content {
            NodeContent::Scalar { text, .. } if !self.is_null() => Some(text),
            _ => None,
        }
    }

    /// Returns a key's scalar value, or an empty string.
    pub(crate) fn text_of(&self, key: &str) -> &str {
        self.get(key).and_then(Self::text).unwrap_or_default()
    }

    fn size(&self) -> usize {
        match &self.content {
            NodeContent::Scalar { .. } => 1,
            NodeContent::List(elements) => 1 + elements.iter().map(Self::size).sum::<usize>(),
            NodeContent::Map(entries) => {
                let values = entries.iter().map(|entry| entry.value.size());
                1 + values.sum::<usize>()
            }
        }
    }
}

impl Default for NodeContent {
    fn default() -> Self {
        Self::Map(Vec::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tolerates_bom_tabs_and_crlf() {
        let text = "\u{feff}# a\tcomment\r\nbase: &base\r\n  a: 1\r\n  b: 2\r\nall:\r\n  <<: *base\r\n  b: '3' #\tb\r\n";
        let root = read(text).unwrap();
        let all = root.get("all").unwrap();
        assert_eq!((all.text_of("a"), all.text_of("b")), ("1", "3"));
        assert_eq!(all.entry("b").unwrap().line, 7);
        assert!(read("").unwrap().entries().is_empty());
        assert!(read("# only this\n").unwrap().entries().is_empty());
    }

    #[test]
    fn lines_between_brackets_need_no_indentation() {
        let loose = read("a:\n  b: ['x',\n  'y',\nz\n]\n  c: 1\n").unwrap();
        let strict = read("a: {b: ['x', 'y', z], c: 1}").unwrap();
        assert_eq!(write(&loose), write(&strict));
    }

    #[test]
    fn serialisation_round_trips() {
        let text = "modules:\n  a:\n    - {b: '{}', c: \"4\", d: 4}\n    - [x, [], {}]\n    - 'l\n\n      \"m\"'\n";
        let written = write(&read(text).unwrap());
        assert_eq!(write(&read(&written).unwrap()), written);
        assert!(written.contains("c: '4'\n"), "{written}");
        assert!(written.contains("d: 4\n"), "{written}");
        assert_eq!(write(&YamlNode::string(1, "it's")), " 'it''s'\n");
    }

    #[test]
    fn errors_have_line_numbers() {
        assert_eq!(read("a: 1\nb: 2\na: 3\n").unwrap_err().line, 3);
        assert_eq!(read("a: 1\nb: [1, 2\n").unwrap_err().line, 3);
        assert!(read(&"[".repeat(500)).is_err());
        let mut bomb = "a0: &a0 [x, x]\n".to_owned();
        for at in 1..40 {
            let before = at - 1;
            bomb += &format!("a{at}: &a{at} [*a{before}, *a{before}]\n");
        }
        assert!(read(&bomb).unwrap_err().message.contains("too many"));
    }
}
