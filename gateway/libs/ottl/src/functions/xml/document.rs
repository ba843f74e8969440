//! A mutable XML tree, stored as a vector of nodes.

use quick_xml::{
    Reader,
    events::{BytesStart, Event},
};

use crate::error::EvalError;

#[derive(Debug)]
pub(super) struct XmlDocument {
    nodes: Vec<XmlNode>,
}

/// Index of the document node.
pub(super) const ROOT: usize = 0;

/// Maximum nesting depth of elements.
const DEPTH_MAX: usize = 1000;

#[derive(Debug)]
pub(super) struct XmlNode {
    pub(super) kind: NodeKind,
    pub(super) parent: usize,
    pub(super) children: Vec<usize>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum NodeKind {
    Document,
    Element {
        name: String,
        attributes: Vec<(String, String)>,
    },
    Text(String),
    /// A CDATA section.
    Data(String),
    Comment(String),
    /// `<?name content?>`.
    Instruction(String),
    /// `<!DOCTYPE content>`.
    Notation(String),
}

impl NodeKind {
    pub(super) fn element(name: &str) -> Self {
        Self::Element {
            name: name.to_owned(),
            attributes: Vec::new(),
        }
    }
}

impl XmlNode {
    /// Whether it can have children.
    pub(super) fn can_hold(&self) -> bool {
        matches!(self.kind, NodeKind::Document | NodeKind::Element { .. })
    }
}

impl XmlDocument {
    /// Parses a document, or a fragment with several top-level nodes.
    pub(super) fn new(text: &str) -> Result<Self, EvalError> {
        let root = XmlNode {
            kind: NodeKind::Document,
            parent: ROOT,
            children: Vec::new(),
        };
        let mut document = Self { nodes: vec![root] };
        let mut open = vec![ROOT];
        let mut reader = Reader::from_str(text);
        // The reader reports character references separately, but they belong to the surrounding text node.
        let mut escaped = String::new();

        loop {
            let at = open[open.len() - 1];
            let event = reader.read_event().map_err(|error| error.to_string())?;
            match &event {
                Event::Text(text) => escaped.push_str(&decode_lossy(text)),
                Event::GeneralRef(name) => escaped.extend(["&", &decode_lossy(name), ";"]),
                _ if escaped.is_empty() => {}
                _ => {
                    let content = unescape_entities(&std::mem::take(&mut escaped))?;
                    if at != ROOT || !content.trim().is_empty() {
                        document.add(at, NodeKind::Text(content));
                    }
                }
            }
            let kind = match &event {
                Event::Start(tag) | Event::Empty(tag) => parse_element(tag)?,
                Event::CData(content) => NodeKind::Data(decode_lossy(content)),
                Event::Comment(content) => NodeKind::Comment(decode_lossy(content)),
                Event::Decl(content) => NodeKind::Instruction(decode_lossy(content)),
                Event::PI(content) => NodeKind::Instruction(decode_lossy(content)),
                Event::DocType(content) => {
                    NodeKind::Notation(format!("DOCTYPE {}", decode_lossy(content)))
                }
                Event::Text(_) | Event::GeneralRef(_) => continue,
                // The reader has checked that the end tag matches an open element.
                Event::End(_) => {
                    open.pop();
                    continue;
                }
                Event::Eof => break,
            };
            let node = document.add(at, kind);
            if matches!(event, Event::Start(_)) {
                open.push(node);
            }
            if open.len() > DEPTH_MAX {
                return Err(format!("exceeded maximum XML nesting depth of {DEPTH_MAX}").into());
            }
        }

        if let Some(name) = document.name(open[open.len() - 1]) {
            return Err(format!("unexpected end of input: <{name}> is not closed").into());
        }
        let mut top = document.nodes[ROOT].children.iter();
        if top.any(|node| document.name(*node).is_some()) {
            Ok(document)
        } else {
            Err("invalid XML document: no root element".into())
        }
    }

    pub(super) fn node(&self, node: usize) -> &XmlNode {
        &self.nodes[node]
    }

    /// The name of an element.
    pub(super) fn name(&self, node: usize) -> Option<&str> {
        match &self.nodes[node].kind {
            NodeKind::Element { name, .. } => Some(name),
            _ => None,
        }
    }

    pub(super) fn attributes(&self, node: usize) -> &[(String, String)] {
        match &self.nodes[node].kind {
            NodeKind::Element { attributes, .. } => attributes,
            _ => &[],
        }
    }

    /// The concatenated text of a node and its descendants.
    pub(super) fn content(&self, node: usize) -> String {
        match &self.nodes[node].kind {
            NodeKind::Text(text) | NodeKind::Data(text) | NodeKind::Comment(text) => text.clone(),
            _ => {
                let children = self.nodes[node].children.iter();
                let is_text =
                    |node: &&usize| !matches!(self.nodes[**node].kind, NodeKind::Comment(_));
                children
                    .filter(is_text)
                    .map(|node| self.content(*node))
                    .collect()
            }
        }
    }

    /// Appends a child to `parent`.
    pub(super) fn add(&mut self, parent: usize, kind: NodeKind) -> usize {
        let node = self.nodes.len();
        self.nodes.push(XmlNode {
            kind,
            parent,
            children: Vec::new(),
        });
        self.nodes[parent].children.push(node);
        node
    }

    /// Appends copies of another document's nodes to `parent`.
    pub(super) fn graft(&mut self, parent: usize, other: &Self) {
        let mut open = vec![(ROOT, parent)];
        while let Some((from, to)) = open.pop() {
            for child in &other.nodes[from].children {
                let copy = self.add(to, other.nodes[*child].kind.clone());
                open.push((*child, copy));
            }
        }
    }

    /// Removes nodes from their parents, in one pass over the document.
    pub(super) fn detach(&mut self, nodes: &[usize]) {
        let mut is_removed = vec![false; self.nodes.len()];
        for node in nodes {
            is_removed[*node] = true;
        }
        for node in &mut self.nodes {
            node.children.retain(|child| !is_removed[*child]);
        }
    }

    pub(super) fn remove_attribute(&mut self, node: usize, name: &str) {
        if let NodeKind::Element { attributes, .. } = &mut self.nodes[node].kind {
            attributes.retain(|(found, _)| found != name);
        }
    }

    /// Replaces a node with a new element that contains it.
    pub(super) fn wrap(&mut self, node: usize, name: &str) {
        let kind = std::mem::replace(&mut self.nodes[node].kind, NodeKind::element(name));
        let parent = node;
        let inner = self.nodes.len();
        self.nodes.push(XmlNode {
            kind,
            parent,
            children: Vec::new(),
        });
        self.nodes[node].children.push(inner);
    }

    /// Serializes the document.
    pub(super) fn text(&self) -> String {
        let mut out = String::new();
        for node in &self.nodes[ROOT].children {
            self.write(*node, &mut out);
        }
        out
    }

    pub(super) fn write(&self, node: usize, out: &mut String) {
        match &self.nodes[node].kind {
            NodeKind::Document => {}
            NodeKind::Text(text) => escape(out, text),
            NodeKind::Data(text) => out.push_str(&format!("<![CDATA[{text}]]>")),
            NodeKind::Comment(text) => out.push_str(&format!("<!--{text}-->")),
            NodeKind::Instruction(text) => out.push_str(&format!("<?{text}?>")),
            NodeKind::Notation(text) => out.push_str(&format!("<!{text}>")),
            NodeKind::Element { name, attributes } => {
                out.push_str(&format!("<{name}"));
                for (name, value) in attributes {
                    out.push_str(&format!(" {name}=\""));
                    escape(out, value);
                    out.push('"');
                }
                out.push('>');
                for child in &self.nodes[node].children {
                    self.write(*child, out);
                }
                out.push_str(&format!("</{name}>"));
            }
        }
    }
}

fn decode_lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn parse_element(tag: &BytesStart<'_>) -> Result<NodeKind, EvalError> {
    let name = decode_lossy(tag.name().as_ref());
    // The reader accepts any name, so it would take `a < b > c` for a tag.
    let is_valid = |character: char| character.is_alphanumeric() || "_:.-".contains(character);
    if name.is_empty() || !name.chars().all(is_valid) {
        return Err("expected element name after <".into());
    }
    let mut attributes = Vec::new();
    // Go accepts duplicate attributes.
    for attribute in tag.attributes().with_checks(false) {
        let attribute =
            attribute.map_err(|error| format!("invalid attribute in <{name}>: {error}"))?;
        attributes.push((
            decode_lossy(attribute.key.as_ref()),
            unescape_entities(&decode_lossy(&attribute.value))?,
        ));
    }
    Ok(NodeKind::Element { name, attributes })
}

fn unescape_entities(text: &str) -> Result<String, EvalError> {
    let unescaped = quick_xml::escape::unescape(text);
    Ok(unescaped
        .map_err(|error| format!("invalid character entity: {error}"))?
        .into_owned())
}

/// Appends `text`, escaped as by Go's XML encoder.
pub(super) fn escape(out: &mut String, text: &str) {
    for character in text.chars() {
        match character {
            '"' => out.push_str("&#34;"),
            '\'' => out.push_str("&#39;"),
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '\t' => out.push_str("&#x9;"),
            '\n' => out.push_str("&#xA;"),
            '\r' => out.push_str("&#xD;"),
            character => out.push(character),
        }
    }
}
