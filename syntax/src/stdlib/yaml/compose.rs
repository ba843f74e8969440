//! Builds a node tree from the YAML parser's events.

use std::borrow::Cow;
use std::collections::HashMap;

use saphyr_parser::{Event, Parser, ScalarStyle, Span, StrInput, Tag};

use super::DATA_NESTING_MAX;

/// The parser's error for more than 255 nested brackets.
const TOO_MANY_BRACKETS: &str = "recursion limit exceeded";

/// An index into [`YamlDocument::nodes`].
pub(super) type NodeId = usize;

/// The first document in the input.
pub(super) struct YamlDocument {
    nodes: Vec<YamlNode>,
    pub(super) root: NodeId,
}

pub(super) struct YamlNode {
    pub(super) content: NodeContent,
    /// Whether the node has an anchor.
    pub(super) anchored: bool,
    /// The one-based line number.
    pub(super) line: usize,
}

pub(super) enum NodeContent {
    Scalar(YamlScalar),
    Sequence(Vec<NodeId>),
    Mapping(Vec<(NodeId, NodeId)>),
    Alias(NodeId),
}

/// A scalar's text and the information that determines its type.
pub(super) struct YamlScalar {
    pub(super) text: String,
    /// The explicit tag in short form, such as `!!int`.
    pub(super) tag: Option<String>,
    /// Whether the scalar is neither quoted nor a block scalar.
    pub(super) plain: bool,
}

struct YamlComposer<'a> {
    parser: Parser<'a, StrInput<'a>>,
    nodes: Vec<YamlNode>,
    /// Anchored nodes by the parser's anchor ID.
    anchors: HashMap<usize, NodeId>,
    /// The last node, if it is a block scalar.
    last_block: Option<NodeId>,
}

/// Reads the first document. Returns `None` for empty input.
pub(super) fn document(text: &str) -> Result<Option<YamlDocument>, String> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let text = text.trim_end_matches(' ');
    let mut composer = YamlComposer {
        parser: Parser::new_from_str(text),
        nodes: Vec::new(),
        anchors: HashMap::new(),
        last_block: None,
    };
    // Skip the stream start and document start events.
    composer.next()?;
    if matches!(composer.next()?.0, Event::StreamEnd) {
        return Ok(None);
    }
    let first = composer.next()?;
    let root = composer.node(first, 0)?;
    // Report a syntax error that directly follows the document.
    composer.next()?;
    composer.end_block(text);
    Ok(Some(YamlDocument {
        nodes: composer.nodes,
        root,
    }))
}

impl<'a> YamlComposer<'a> {
    fn next(&mut self) -> Result<(Event<'a>, Span), String> {
        match self.parser.next_event() {
            Some(Ok(event)) => Ok(event),
            Some(Err(error)) => {
                let line = error.marker().line();
                // The parser looks ahead, and has a limit of its own for brackets.
                if error.info() == TOO_MANY_BRACKETS {
                    check_depth(DATA_NESTING_MAX + 1, line)?;
                }
                Err(format!("is not YAML: line {line}: {}", error.info()))
            }
            None => Err("is not YAML: unexpected end of input".to_owned()),
        }
    }

    /// Removes the line break that the parser appends to a final block scalar when the input does
    /// not end with one.
    fn end_block(&mut self, text: &str) {
        let last_line = text.rsplit('\n').next().unwrap_or_default().trim_start();
        let last = matches!(self.parser.next_event(), Some(Ok((Event::StreamEnd, _))));
        let block = self.last_block.filter(|_| last && !last_line.is_empty());
        if let Some(NodeContent::Scalar(scalar)) = block.map(|id| &mut self.nodes[id].content) {
            let ended = scalar.text.strip_suffix('\n');
            // The last line may be a comment after the block scalar.
            if ended.is_some_and(|content| content.ends_with(last_line)) {
                scalar.text.pop();
            }
        }
    }

    fn node(&mut self, (event, span): (Event<'a>, Span), depth: usize) -> Result<NodeId, String> {
        let line = span.start.line();
        let (id, content) = match event {
            Event::Alias(anchor) => {
                let target = self.anchors.get(&anchor).copied();
                let target = target.ok_or_else(|| no_anchor(line))?;
                (self.allocate_node(0, line), NodeContent::Alias(target))
            }
            Event::Scalar(text, style, anchor, tag) => {
                let plain = style == ScalarStyle::Plain;
                let tag = tag.as_deref().map(full_tag);
                let scalar = YamlScalar::new(text.into_owned(), tag, plain);
                let id = self.allocate_node(anchor, line);
                let block = matches!(style, ScalarStyle::Literal | ScalarStyle::Folded);
                self.last_block = block.then_some(id);
                (id, NodeContent::Scalar(scalar))
            }
            Event::SequenceStart(anchor, _) => {
                let id = self.allocate_node(anchor, line);
                (id, NodeContent::Sequence(self.sequence(depth + 1, line)?))
            }
            Event::MappingStart(anchor, _) => {
                let id = self.allocate_node(anchor, line);
                (id, NodeContent::Mapping(self.mapping(depth + 1, line)?))
            }
            _ => return Err(format!("is not YAML: line {line}: expected a value")),
        };
        self.nodes[id].content = content;
        Ok(id)
    }

    /// Allocates a node before its content is parsed, so that nested aliases can resolve to it.
    fn allocate_node(&mut self, anchor: usize, line: usize) -> NodeId {
        let id = self.nodes.len();
        self.last_block = None;
        self.nodes.push(YamlNode {
            content: NodeContent::Sequence(Vec::new()),
            anchored: anchor > 0,
            line,
        });
        if anchor > 0 {
            self.anchors.insert(anchor, id);
        }
        id
    }

    fn sequence(&mut self, depth: usize, line: usize) -> Result<Vec<NodeId>, String> {
        check_depth(depth, line)?;
        let mut elements = Vec::new();
        loop {
            let event = self.next()?;
            if matches!(event.0, Event::SequenceEnd) {
                return Ok(elements);
            }
            elements.push(self.node(event, depth)?);
        }
    }

    fn mapping(&mut self, depth: usize, line: usize) -> Result<Vec<(NodeId, NodeId)>, String> {
        check_depth(depth, line)?;
        let mut pairs = Vec::new();
        loop {
            let event = self.next()?;
            if matches!(event.0, Event::MappingEnd) {
                return Ok(pairs);
            }
            let key = self.node(event, depth)?;
            let value = self.next()?;
            pairs.push((key, self.node(value, depth)?));
        }
    }
}

fn no_anchor(line: usize) -> String {
    format!("is not YAML: line {line}: unknown anchor")
}

fn full_tag(tag: &Tag) -> String {
    format!("{}{}", tag.handle, tag.suffix)
}

fn check_depth(depth: usize, line: usize) -> Result<(), String> {
    if depth > DATA_NESTING_MAX {
        Err(format!(
            "cannot be decoded as YAML: line {line}: nested too deeply (limit: nesting, \
             {DATA_NESTING_MAX} levels)"
        ))
    } else {
        Ok(())
    }
}

impl YamlDocument {
    pub(super) fn node(&self, id: NodeId) -> &YamlNode {
        &self.nodes[id]
    }

    /// Resolves an alias to its target, which is never an alias itself.
    pub(super) fn target_id(&self, id: NodeId) -> NodeId {
        match self.nodes[id].content {
            NodeContent::Alias(target) => target,
            _ => id,
        }
    }

    pub(super) fn target(&self, id: NodeId) -> &YamlNode {
        &self.nodes[self.target_id(id)]
    }
}

impl YamlNode {
    /// Whether it is the key `<<`.
    pub(super) fn is_merge(&self) -> bool {
        match &self.content {
            NodeContent::Scalar(scalar) => {
                let tagged = scalar.tag.as_deref() == Some("!!merge");
                scalar.text == "<<" && (tagged || scalar.tag.is_none() && scalar.plain)
            }
            _ => false,
        }
    }

    /// Returns the kind and text, which determine whether two keys are duplicates.
    pub(super) fn identity(&self) -> (u8, Cow<'_, str>) {
        match &self.content {
            NodeContent::Scalar(scalar) => (0, Cow::Borrowed(&scalar.text)),
            NodeContent::Sequence(_) => (1, Cow::Borrowed("[...]")),
            NodeContent::Mapping(_) => (2, Cow::Borrowed("{...}")),
            NodeContent::Alias(target) => (3, Cow::Owned(target.to_string())),
        }
    }

    /// Formats an error with the node's line number.
    pub(super) fn error(&self, problem: &str) -> String {
        format!("cannot be decoded as YAML: line {}: {problem}", self.line)
    }
}

impl YamlScalar {
    pub(super) fn new(text: String, tag: Option<String>, plain: bool) -> Self {
        // The non-specific tag `!` is ignored.
        let tag = tag.filter(|tag| !tag.is_empty() && tag != "!");
        let short = |tag: String| match tag.strip_prefix("tag:yaml.org,2002:") {
            Some(name) => format!("!!{name}"),
            None => tag,
        };
        Self {
            text,
            tag: tag.map(short),
            plain,
        }
    }
}
