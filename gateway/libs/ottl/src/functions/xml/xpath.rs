//! The subset of XPath that selects nodes by name, attribute, text and position.
//!
//! It supports `/` and `//`, names, `*`, `.`, `..`, `@name`, `@*`, `text()`, `node()`, `comment()`
//! and unions with `|`. Predicates may use a position, `last()`, paths, comparisons of paths with
//! strings and numbers, `contains`, `starts-with`, `not`, `and` and `or`.

use std::collections::HashSet;

use super::document::{NodeKind, ROOT, XmlDocument};
use crate::error::XPathError;

/// A parsed XPath expression.
#[derive(Clone, Debug)]
pub(super) struct XPath(Vec<LocationPath>);

#[derive(Clone, Debug)]
struct LocationPath {
    is_absolute: bool,
    steps: Vec<LocationStep>,
}

#[derive(Clone, Debug)]
struct LocationStep {
    /// Whether the step searches all descendants.
    is_deep: bool,
    test: NodeTest,
    predicates: Vec<XPathPredicate>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum NodeTest {
    Name(String),
    AnyElement,
    Attribute(String),
    AnyAttribute,
    Text,
    Comment,
    AnyNode,
    Own,
    Parent,
}

#[derive(Clone, Debug)]
enum XPathPredicate {
    Position(usize),
    Last,
    Exists(LocationPath),
    Compare(LocationPath, bool, String),
    Contains(LocationPath, String),
    StartsWith(LocationPath, String),
    Not(Box<Self>),
    All(Vec<Self>),
    Any(Vec<Self>),
}

/// A selected node or attribute.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum XPathMatch {
    Node(usize),
    Attribute(usize, String),
}

impl XPathMatch {
    /// The value of an attribute.
    pub(super) fn text<'d>(&self, document: &'d XmlDocument) -> &'d str {
        match self {
            Self::Attribute(node, name) => {
                let mut attributes = document.attributes(*node).iter();
                let found = attributes.find(|(found, _)| found == name);
                found.map_or("", |(_, value)| value)
            }
            Self::Node(_) => "",
        }
    }

    fn content(&self, document: &XmlDocument) -> String {
        match self {
            Self::Node(node) => document.content(*node),
            attribute => attribute.text(document).to_owned(),
        }
    }
}

impl XPath {
    pub(super) fn new(path: &str) -> Result<Self, XPathError> {
        let mut reader = XPathParser { path, rest: path };
        let mut routes = vec![reader.route()?];
        while reader.consume("|") {
            routes.push(reader.route()?);
        }
        if reader.rest.trim().is_empty() {
            Ok(Self(routes))
        } else {
            Err(reader.error())
        }
    }

    /// Returns the selected nodes in document order.
    pub(super) fn find(&self, document: &XmlDocument) -> Vec<XPathMatch> {
        let mut seen = HashSet::new();
        let all = self.0.iter().flat_map(|route| route.find(document, ROOT));
        all.filter(|found| seen.insert(found.clone())).collect()
    }
}

impl LocationPath {
    fn find(&self, document: &XmlDocument, from: usize) -> Vec<XPathMatch> {
        let start = if self.is_absolute { ROOT } else { from };
        let mut present = vec![XPathMatch::Node(start)];
        for step in &self.steps {
            let mut next = Vec::new();
            let mut seen = HashSet::new();
            for found in &present {
                let XPathMatch::Node(node) = found else {
                    continue;
                };
                let tops = if step.is_deep {
                    descendants(document, *node)
                } else {
                    vec![*node]
                };
                for top in tops {
                    for found in step.find(document, top) {
                        if seen.insert(found.clone()) {
                            next.push(found);
                        }
                    }
                }
            }
            present = next;
        }
        present
    }
}

/// A node and its descendants.
fn descendants(document: &XmlDocument, node: usize) -> Vec<usize> {
    let mut all = Vec::new();
    let mut open = vec![node];
    while let Some(node) = open.pop() {
        all.push(node);
        open.extend(document.node(node).children.iter().rev());
    }
    all
}

impl LocationStep {
    fn find(&self, document: &XmlDocument, node: usize) -> Vec<XPathMatch> {
        let children = || document.node(node).children.iter().copied();
        let kind = |node: usize| &document.node(node).kind;
        let attribute = |(name, _): &(String, String)| XPathMatch::Attribute(node, name.clone());

        let mut found: Vec<XPathMatch> = match &self.test {
            NodeTest::Name(name) => {
                let named = children().filter(|child| document.name(*child) == Some(name));
                named.map(XPathMatch::Node).collect()
            }
            NodeTest::AnyElement => {
                let elements = children().filter(|child| document.name(*child).is_some());
                elements.map(XPathMatch::Node).collect()
            }
            NodeTest::Text => {
                let is_text =
                    |child: &usize| matches!(kind(*child), NodeKind::Text(_) | NodeKind::Data(_));
                children().filter(is_text).map(XPathMatch::Node).collect()
            }
            NodeTest::Comment => {
                let is_comment = |child: &usize| matches!(kind(*child), NodeKind::Comment(_));
                children()
                    .filter(is_comment)
                    .map(XPathMatch::Node)
                    .collect()
            }
            NodeTest::AnyNode => children().map(XPathMatch::Node).collect(),
            NodeTest::Own => vec![XPathMatch::Node(node)],
            NodeTest::Parent => vec![XPathMatch::Node(document.node(node).parent)],
            NodeTest::AnyAttribute => document.attributes(node).iter().map(attribute).collect(),
            NodeTest::Attribute(name) => {
                let attributes = document.attributes(node).iter();
                attributes
                    .filter(|(found, _)| found == name)
                    .map(attribute)
                    .collect()
            }
        };

        for predicate in &self.predicates {
            let count = found.len();
            let mut position = 0;
            found.retain(|found| {
                position += 1;
                predicate.matches(document, found, position, count)
            });
        }
        found
    }
}

impl XPathPredicate {
    fn matches(
        &self,
        document: &XmlDocument,
        found: &XPathMatch,
        position: usize,
        count: usize,
    ) -> bool {
        let texts = |route: &LocationPath| match found {
            XPathMatch::Node(node) => {
                let found = route.find(document, *node).into_iter();
                found.map(|found| found.content(document)).collect()
            }
            attribute => vec![attribute.content(document)],
        };
        let matches = |inner: &Self| inner.matches(document, found, position, count);
        match self {
            Self::Position(wanted) => position == *wanted,
            Self::Last => position == count,
            Self::Exists(route) => !texts(route).is_empty(),
            Self::Compare(route, is_equal, text) => texts(route)
                .iter()
                .any(|found| (found == text) == *is_equal),
            Self::Contains(route, text) => texts(route).iter().any(|found| found.contains(text)),
            Self::StartsWith(route, text) => {
                texts(route).iter().any(|found| found.starts_with(text))
            }
            Self::Not(inner) => !matches(inner),
            Self::All(inner) => inner.iter().all(matches),
            Self::Any(inner) => inner.iter().any(matches),
        }
    }
}

struct XPathParser<'p> {
    path: &'p str,
    rest: &'p str,
}

impl<'p> XPathParser<'p> {
    fn error(&self) -> XPathError {
        XPathError {
            path: self.path.to_owned(),
            position: self.path.len() - self.rest.len() + 1,
        }
    }

    fn consume(&mut self, sign: &str) -> bool {
        self.rest = self.rest.trim_start();
        match self.rest.strip_prefix(sign) {
            Some(rest) => {
                self.rest = rest;
                true
            }
            None => false,
        }
    }

    fn expect(&mut self, sign: &str) -> Result<(), XPathError> {
        if self.consume(sign) {
            Ok(())
        } else {
            Err(self.error())
        }
    }

    fn name(&mut self) -> &'p str {
        self.rest = self.rest.trim_start();
        let is_name = |character: char| character.is_alphanumeric() || "_-.:".contains(character);
        let end = self.rest.find(|character| !is_name(character));
        let (name, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        self.rest = rest;
        name
    }

    fn route(&mut self) -> Result<LocationPath, XPathError> {
        let mut is_deep = self.consume("//");
        let is_absolute = is_deep || self.consume("/");
        let mut steps = Vec::new();
        let ends = |rest: &str| rest.trim_start().is_empty() || rest.trim_start().starts_with('|');
        if is_absolute && !is_deep && ends(self.rest) {
            return Ok(LocationPath { is_absolute, steps });
        }
        loop {
            steps.push(self.step(is_deep)?);
            is_deep = self.consume("//");
            if !is_deep && !self.consume("/") {
                return Ok(LocationPath { is_absolute, steps });
            }
        }
    }

    fn step(&mut self, is_deep: bool) -> Result<LocationStep, XPathError> {
        let test = if self.consume("@") {
            if self.consume("*") {
                NodeTest::AnyAttribute
            } else {
                match self.name() {
                    "" => return Err(self.error()),
                    name => NodeTest::Attribute(name.to_owned()),
                }
            }
        } else if self.consume("*") {
            NodeTest::AnyElement
        } else if self.consume("..") {
            NodeTest::Parent
        } else if self.consume(".") {
            NodeTest::Own
        } else {
            match self.name() {
                "" => return Err(self.error()),
                name if name.contains("::") => return Err(self.error()),
                name if self.rest.starts_with('(') => {
                    let test = match name {
                        "text" => NodeTest::Text,
                        "node" => NodeTest::AnyNode,
                        "comment" => NodeTest::Comment,
                        _ => return Err(self.error()),
                    };
                    self.expect("(")?;
                    self.expect(")")?;
                    test
                }
                name => NodeTest::Name(name.to_owned()),
            }
        };

        let mut predicates = Vec::new();
        while self.consume("[") {
            predicates.push(self.any()?);
            self.expect("]")?;
        }
        Ok(LocationStep {
            is_deep,
            test,
            predicates,
        })
    }

    fn take_word(&mut self, word: &str) -> bool {
        let rest = self.rest.trim_start();
        let behind = rest.strip_prefix(word);
        match behind.filter(|behind| behind.starts_with([' ', '('])) {
            Some(behind) => {
                self.rest = behind;
                true
            }
            None => false,
        }
    }

    fn any(&mut self) -> Result<XPathPredicate, XPathError> {
        let mut parts = vec![self.all()?];
        while self.take_word("or") {
            parts.push(self.all()?);
        }
        Ok(match parts.len() {
            1 => parts.remove(0),
            _ => XPathPredicate::Any(parts),
        })
    }

    fn all(&mut self) -> Result<XPathPredicate, XPathError> {
        let mut parts = vec![self.predicate()?];
        while self.take_word("and") {
            parts.push(self.predicate()?);
        }
        Ok(match parts.len() {
            1 => parts.remove(0),
            _ => XPathPredicate::All(parts),
        })
    }

    fn predicate(&mut self) -> Result<XPathPredicate, XPathError> {
        self.rest = self.rest.trim_start();
        if self.consume("last()") {
            return Ok(XPathPredicate::Last);
        }
        if self.consume("position()") {
            self.expect("=")?;
        }

        let digits = self.rest.bytes().take_while(u8::is_ascii_digit).count();
        if digits > 0 {
            let position = self.rest[..digits].parse().map_err(|_| self.error())?;
            self.rest = &self.rest[digits..];
            return Ok(XPathPredicate::Position(position));
        }

        if self.consume("not(") {
            let inner = self.any()?;
            self.expect(")")?;
            return Ok(XPathPredicate::Not(Box::new(inner)));
        }
        let is_contains = self.consume("contains(");
        if is_contains || self.consume("starts-with(") {
            let route = self.route()?;
            self.expect(",")?;
            let text = self.literal()?;
            self.expect(")")?;
            return Ok(if is_contains {
                XPathPredicate::Contains(route, text)
            } else {
                XPathPredicate::StartsWith(route, text)
            });
        }
        if self.consume("(") {
            let inner = self.any()?;
            self.expect(")")?;
            return Ok(inner);
        }

        let route = self.route()?;
        if self.consume("!=") {
            return Ok(XPathPredicate::Compare(route, false, self.literal()?));
        }
        if self.consume("=") {
            Ok(XPathPredicate::Compare(route, true, self.literal()?))
        } else {
            Ok(XPathPredicate::Exists(route))
        }
    }

    /// Parses a quoted string or a number.
    fn literal(&mut self) -> Result<String, XPathError> {
        for quote in ["'", "\""] {
            if self.consume(quote) {
                let (text, rest) = self.rest.split_once(quote).ok_or_else(|| self.error())?;
                self.rest = rest;
                return Ok(text.to_owned());
            }
        }
        match self.name() {
            "" => Err(self.error()),
            number => Ok(number.to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_select_nodes() {
        let text = r#"<a><b id="1">x</b><b id="2" k="v">y<c/></b><d>z</d></a>"#;
        let document = XmlDocument::new(text).unwrap();
        for (path, expected) in [
            ("/a/b", "x,y"),
            ("//b[2]", "y"),
            ("//b[last()]", "y"),
            ("//b[@id='1']", "x"),
            ("//b[@k and not(@id='1')]", "y"),
            ("//@id", "1,2"),
            ("/a/*[text()='z']", "z"),
            ("//b[contains(text(), 'x') or @id = 2]/@id", "1,2"),
            ("/a/d | /a/b[1]", "z,x"),
            ("//c/..", "y"),
            ("/a/none", ""),
        ] {
            let found = XPath::new(path).unwrap().find(&document);
            let texts: Vec<String> = found.iter().map(|found| found.content(&document)).collect();
            assert_eq!(texts.join(","), expected, "{path}");
        }
        for path in ["", "//", "a[", "a]", "a/b[@x=]", "ancestor::a", "f()"] {
            assert!(XPath::new(path).is_err(), "{path}");
        }
    }
}
