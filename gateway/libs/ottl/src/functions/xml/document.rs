//! A document as a list of nodes that know their parents.

/// A document.
#[derive(Debug)]
pub(super) struct Document {
    nodes: Vec<Node>,
}

/// The node that holds all others.
pub(super) const ROOT: usize = 0;

/// How deep elements may be nested.
const DEPTH_MAX: usize = 1000;

#[derive(Debug)]
pub(super) struct Node {
    pub(super) kind: Kind,
    pub(super) parent: usize,
    pub(super) children: Vec<usize>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Document,
    Element {
        name: String,
        attributes: Vec<(String, String)>,
    },
    Text(String),
    /// A text in `<![CDATA[ ]]>`.
    Data(String),
    Comment(String),
    /// `<?name content?>`.
    Instruction(String),
    /// `<!DOCTYPE content>`.
    Notation(String),
}

impl Kind {
    pub(super) fn element(name: &str) -> Self {
        Self::Element {
            name: name.to_owned(),
            attributes: Vec::new(),
        }
    }
}

impl Node {
    /// Whether it can have children.
    pub(super) fn can_hold(&self) -> bool {
        matches!(self.kind, Kind::Document | Kind::Element { .. })
    }
}

impl Document {
    /// Reads a document, or several elements and texts beside each other.
    pub(super) fn new(text: &str) -> Result<Self, String> {
        let root = Node {
            kind: Kind::Document,
            parent: ROOT,
            children: Vec::new(),
        };
        let mut document = Self { nodes: vec![root] };
        let mut open = vec![ROOT];
        let mut rest = text;
        while !rest.is_empty() {
            let at = open[open.len() - 1];
            let Some(tag) = rest.strip_prefix('<') else {
                let end = rest.find('<').unwrap_or(rest.len());
                let content = unescape(&rest[..end])?;
                if at != ROOT || !content.trim().is_empty() {
                    document.add(at, Kind::Text(content));
                }
                rest = &rest[end..];
                continue;
            };
            let until = |begin: &str, end: &'static str| -> Option<Result<(&str, &str), String>> {
                let inner = tag.strip_prefix(begin)?;
                let found = inner.split_once(end);
                Some(found.ok_or_else(|| format!("unexpected end, `{end}` is missing")))
            };
            if let Some(found) = until("!--", "-->") {
                let (content, behind) = found?;
                document.add(at, Kind::Comment(content.to_owned()));
                rest = behind;
            } else if let Some(found) = until("![CDATA[", "]]>") {
                let (content, behind) = found?;
                document.add(at, Kind::Data(content.to_owned()));
                rest = behind;
            } else if let Some(found) = until("?", "?>") {
                let (content, behind) = found?;
                document.add(at, Kind::Instruction(content.to_owned()));
                rest = behind;
            } else if let Some(found) = until("!", ">") {
                let (content, behind) = found?;
                document.add(at, Kind::Notation(content.to_owned()));
                rest = behind;
            } else if let Some(found) = until("/", ">") {
                let (name, behind) = found?;
                let opened = document.name(at).unwrap_or_default();
                if opened != name.trim_end() {
                    return Err(format!("element <{opened}> closed by </{name}>"));
                }
                open.pop();
                rest = behind;
            } else {
                let (kind, is_closed, behind) = start(tag)?;
                let node = document.add(at, kind);
                if !is_closed {
                    open.push(node);
                }
                if open.len() > DEPTH_MAX {
                    return Err(format!("exceeded maximum XML nesting depth of {DEPTH_MAX}"));
                }
                rest = behind;
            }
        }
        if let Some(name) = document.name(open[open.len() - 1]) {
            return Err(format!("unexpected end, <{name}> is open"));
        }
        let mut top = document.nodes[ROOT].children.iter();
        match top.any(|node| document.name(*node).is_some()) {
            true => Ok(document),
            false => Err("invalid XML document, it has no element".to_owned()),
        }
    }

    pub(super) fn node(&self, node: usize) -> &Node {
        &self.nodes[node]
    }

    /// The name of an element.
    pub(super) fn name(&self, node: usize) -> Option<&str> {
        match &self.nodes[node].kind {
            Kind::Element { name, .. } => Some(name),
            _ => None,
        }
    }

    pub(super) fn attributes(&self, node: usize) -> &[(String, String)] {
        match &self.nodes[node].kind {
            Kind::Element { attributes, .. } => attributes,
            _ => &[],
        }
    }

    /// The texts in a node and all below it.
    pub(super) fn content(&self, node: usize) -> String {
        match &self.nodes[node].kind {
            Kind::Text(text) | Kind::Data(text) | Kind::Comment(text) => text.clone(),
            _ => {
                let children = self.nodes[node].children.iter();
                let is_text = |node: &&usize| !matches!(self.nodes[**node].kind, Kind::Comment(_));
                children
                    .filter(is_text)
                    .map(|node| self.content(*node))
                    .collect()
            }
        }
    }

    /// Adds a node as the last child of another.
    pub(super) fn add(&mut self, parent: usize, kind: Kind) -> usize {
        let node = self.nodes.len();
        self.nodes.push(Node {
            kind,
            parent,
            children: Vec::new(),
        });
        self.nodes[parent].children.push(node);
        node
    }

    /// Adds copies of what another document holds.
    pub(super) fn graft(&mut self, parent: usize, other: &Self) {
        let mut open = vec![(ROOT, parent)];
        while let Some((from, to)) = open.pop() {
            for child in &other.nodes[from].children {
                let copy = self.add(to, other.nodes[*child].kind.clone());
                open.push((*child, copy));
            }
        }
    }

    pub(super) fn detach(&mut self, node: usize) {
        let parent = self.nodes[node].parent;
        self.nodes[parent].children.retain(|child| *child != node);
    }

    pub(super) fn remove_attribute(&mut self, node: usize, name: &str) {
        if let Kind::Element { attributes, .. } = &mut self.nodes[node].kind {
            attributes.retain(|(found, _)| found != name);
        }
    }

    /// Makes a node the only child of a new element in its place.
    pub(super) fn wrap(&mut self, node: usize, name: &str) {
        let kind = std::mem::replace(&mut self.nodes[node].kind, Kind::element(name));
        let parent = node;
        let inner = self.nodes.len();
        self.nodes.push(Node {
            kind,
            parent,
            children: Vec::new(),
        });
        self.nodes[node].children.push(inner);
    }

    /// The document as a text.
    pub(super) fn text(&self) -> String {
        let mut out = String::new();
        for node in &self.nodes[ROOT].children {
            self.write(*node, &mut out);
        }
        out
    }

    pub(super) fn write(&self, node: usize, out: &mut String) {
        match &self.nodes[node].kind {
            Kind::Document => {}
            Kind::Text(text) => escape(out, text),
            Kind::Data(text) => out.push_str(&format!("<![CDATA[{text}]]>")),
            Kind::Comment(text) => out.push_str(&format!("<!--{text}-->")),
            Kind::Instruction(text) => out.push_str(&format!("<?{text}?>")),
            Kind::Notation(text) => out.push_str(&format!("<!{text}>")),
            Kind::Element { name, attributes } => {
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

/// The start of an element, whether it is its end, too, and what is behind it.
fn start(tag: &str) -> Result<(Kind, bool, &str), String> {
    let is_name = |letter: char| letter.is_alphanumeric() || "_:.-".contains(letter);
    let name_of = |text: &str| text.find(|letter| !is_name(letter)).unwrap_or(text.len());
    let (name, mut rest) = tag.split_at(name_of(tag));
    if name.is_empty() {
        return Err("expected element name after <".to_owned());
    }
    let mut attributes = Vec::new();
    loop {
        rest = rest.trim_start();
        let (behind, is_closed) = match rest.strip_prefix("/>") {
            Some(behind) => (Some(behind), true),
            None => (rest.strip_prefix('>'), false),
        };
        if let Some(behind) = behind {
            let name = name.to_owned();
            return Ok((Kind::Element { name, attributes }, is_closed, behind));
        }
        let (attribute, behind) = rest.split_at(name_of(rest));
        let wrong = || format!("<{name}> has an attribute without a value in quotes");
        let value = behind
            .trim_start()
            .strip_prefix('=')
            .ok_or_else(wrong)?
            .trim_start();
        let quote = value
            .chars()
            .next()
            .filter(|quote| matches!(quote, '"' | '\''));
        let quote = quote.filter(|_| !attribute.is_empty()).ok_or_else(wrong)?;
        let (value, behind) = value[1..].split_once(quote).ok_or_else(wrong)?;
        attributes.push((attribute.to_owned(), unescape(value)?));
        rest = behind;
    }
}

/// The text that `&lt;` and the like stand for.
fn unescape(text: &str) -> Result<String, String> {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, behind)) = rest.split_once('&') {
        out.push_str(before);
        let wrong = || "invalid character entity".to_owned();
        let (name, behind) = behind.split_once(';').ok_or_else(wrong)?;
        let number = |digits: &str, radix| u32::from_str_radix(digits, radix).ok();
        let letter = match name {
            "lt" => Some('<'),
            "gt" => Some('>'),
            "amp" => Some('&'),
            "quot" => Some('"'),
            "apos" => Some('\''),
            name => match (name.strip_prefix("#x"), name.strip_prefix('#')) {
                (Some(digits), _) => number(digits, 16).and_then(char::from_u32),
                (None, Some(digits)) => number(digits, 10).and_then(char::from_u32),
                (None, None) => None,
            },
        };
        out.push(letter.ok_or_else(|| format!("invalid character entity &{name};"))?);
        rest = behind;
    }
    out.push_str(rest);
    Ok(out)
}

/// Appends a text with what Go escapes in XML.
pub(super) fn escape(out: &mut String, text: &str) {
    for letter in text.chars() {
        match letter {
            '"' => out.push_str("&#34;"),
            '\'' => out.push_str("&#39;"),
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '\t' => out.push_str("&#x9;"),
            '\n' => out.push_str("&#xA;"),
            '\r' => out.push_str("&#xD;"),
            letter => out.push(letter),
        }
    }
}
