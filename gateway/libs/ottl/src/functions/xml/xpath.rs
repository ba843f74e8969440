//! The subset of XPath that selects nodes by name, attribute, text and position.
//!
//! It supports `/` and `//`, names, `*`, `.`, `..`, `@name`, `@*`, `text()`, `node()`, `comment()`
//! and unions with `|`. Predicates may use a position, `last()`, paths, comparisons of paths with
//! strings and numbers, `contains`, `starts-with`, `not`, `and` and `or`.

use std::collections::HashSet;

use super::document::{Document, Kind, ROOT};

/// A parsed XPath expression.
#[derive(Clone, Debug)]
pub(super) struct XPath(Vec<Route>);

#[derive(Clone, Debug)]
struct Route {
    is_absolute: bool,
    steps: Vec<Step>,
}

#[derive(Clone, Debug)]
struct Step {
    /// Whether the step searches all descendants.
    is_deep: bool,
    test: Test,
    predicates: Vec<Predicate>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Test {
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
enum Predicate {
    Position(usize),
    Last,
    Exists(Route),
    Compare(Route, bool, String),
    Contains(Route, String),
    StartsWith(Route, String),
    Not(Box<Self>),
    All(Vec<Self>),
    Any(Vec<Self>),
}

/// A selected node or attribute.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Match {
    Node(usize),
    Attribute(usize, String),
}

impl Match {
    /// The value of an attribute.
    pub(super) fn text<'d>(&self, document: &'d Document) -> &'d str {
        match self {
            Self::Attribute(node, name) => {
                let mut attributes = document.attributes(*node).iter();
                let found = attributes.find(|(found, _)| found == name);
                found.map_or("", |(_, value)| value)
            }
            Self::Node(_) => "",
        }
    }

    fn content(&self, document: &Document) -> String {
        match self {
            Self::Node(node) => document.content(*node),
            attribute => attribute.text(document).to_owned(),
        }
    }
}

impl XPath {
    pub(super) fn new(path: &str) -> Result<Self, String> {
        let mut reader = Reader { path, rest: path };
        let mut routes = vec![reader.route()?];
        while reader.take("|") {
            routes.push(reader.route()?);
        }
        if reader.rest.trim().is_empty() {
            Ok(Self(routes))
        } else {
            Err(reader.error())
        }
    }

    /// Returns the selected nodes in document order.
    pub(super) fn find(&self, document: &Document) -> Vec<Match> {
        let mut seen = HashSet::new();
        let all = self.0.iter().flat_map(|route| route.find(document, ROOT));
        all.filter(|found| seen.insert(found.clone())).collect()
    }
}

impl Route {
    fn find(&self, document: &Document, from: usize) -> Vec<Match> {
        let start = if self.is_absolute { ROOT } else { from };
        let mut present = vec![Match::Node(start)];
        for step in &self.steps {
            let mut next = Vec::new();
            let mut seen = HashSet::new();
            for found in &present {
                let Match::Node(node) = found else {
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
fn descendants(document: &Document, node: usize) -> Vec<usize> {
    let mut all = Vec::new();
    let mut open = vec![node];
    while let Some(node) = open.pop() {
        all.push(node);
        open.extend(document.node(node).children.iter().rev());
    }
    all
}

impl Step {
    fn find(&self, document: &Document, node: usize) -> Vec<Match> {
        let children = || document.node(node).children.iter().copied();
        let kind = |node: usize| &document.node(node).kind;
        let attribute = |(name, _): &(String, String)| Match::Attribute(node, name.clone());
        let mut found: Vec<Match> = match &self.test {
            Test::Name(name) => {
                let named = children().filter(|child| document.name(*child) == Some(name));
                named.map(Match::Node).collect()
            }
            Test::AnyElement => {
                let elements = children().filter(|child| document.name(*child).is_some());
                elements.map(Match::Node).collect()
            }
            Test::Text => {
                let is_text = |child: &usize| matches!(kind(*child), Kind::Text(_) | Kind::Data(_));
                children().filter(is_text).map(Match::Node).collect()
            }
            Test::Comment => {
                let is_comment = |child: &usize| matches!(kind(*child), Kind::Comment(_));
                children().filter(is_comment).map(Match::Node).collect()
            }
            Test::AnyNode => children().map(Match::Node).collect(),
            Test::Own => vec![Match::Node(node)],
            Test::Parent => vec![Match::Node(document.node(node).parent)],
            Test::AnyAttribute => document.attributes(node).iter().map(attribute).collect(),
            Test::Attribute(name) => {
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

impl Predicate {
    fn matches(&self, document: &Document, found: &Match, position: usize, count: usize) -> bool {
        let texts = |route: &Route| match found {
            Match::Node(node) => {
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

struct Reader<'p> {
    path: &'p str,
    rest: &'p str,
}

impl<'p> Reader<'p> {
    fn error(&self) -> String {
        let at = self.path.len() - self.rest.len() + 1;
        format!("invalid xpath {:?} at character {at}", self.path)
    }

    fn take(&mut self, sign: &str) -> bool {
        self.rest = self.rest.trim_start();
        match self.rest.strip_prefix(sign) {
            Some(rest) => {
                self.rest = rest;
                true
            }
            None => false,
        }
    }

    fn expect(&mut self, sign: &str) -> Result<(), String> {
        if self.take(sign) {
            Ok(())
        } else {
            Err(self.error())
        }
    }

    fn name(&mut self) -> &'p str {
        self.rest = self.rest.trim_start();
        let is_name = |letter: char| letter.is_alphanumeric() || "_-.:".contains(letter);
        let end = self.rest.find(|letter| !is_name(letter));
        let (name, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        self.rest = rest;
        name
    }

    fn route(&mut self) -> Result<Route, String> {
        let mut is_deep = self.take("//");
        let is_absolute = is_deep || self.take("/");
        let mut steps = Vec::new();
        let ends = |rest: &str| rest.trim_start().is_empty() || rest.trim_start().starts_with('|');
        if is_absolute && !is_deep && ends(self.rest) {
            return Ok(Route { is_absolute, steps });
        }
        loop {
            steps.push(self.step(is_deep)?);
            is_deep = self.take("//");
            if !is_deep && !self.take("/") {
                return Ok(Route { is_absolute, steps });
            }
        }
    }

    fn step(&mut self, is_deep: bool) -> Result<Step, String> {
        let test = if self.take("@") {
            if self.take("*") {
                Test::AnyAttribute
            } else {
                match self.name() {
                    "" => return Err(self.error()),
                    name => Test::Attribute(name.to_owned()),
                }
            }
        } else if self.take("*") {
            Test::AnyElement
        } else if self.take("..") {
            Test::Parent
        } else if self.take(".") {
            Test::Own
        } else {
            match self.name() {
                "" => return Err(self.error()),
                name if name.contains("::") => return Err(self.error()),
                name if self.rest.starts_with('(') => {
                    let test = match name {
                        "text" => Test::Text,
                        "node" => Test::AnyNode,
                        "comment" => Test::Comment,
                        _ => return Err(self.error()),
                    };
                    self.expect("(")?;
                    self.expect(")")?;
                    test
                }
                name => Test::Name(name.to_owned()),
            }
        };
        let mut predicates = Vec::new();
        while self.take("[") {
            predicates.push(self.any()?);
            self.expect("]")?;
        }
        Ok(Step {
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

    fn any(&mut self) -> Result<Predicate, String> {
        let mut parts = vec![self.all()?];
        while self.take_word("or") {
            parts.push(self.all()?);
        }
        Ok(match parts.len() {
            1 => parts.remove(0),
            _ => Predicate::Any(parts),
        })
    }

    fn all(&mut self) -> Result<Predicate, String> {
        let mut parts = vec![self.predicate()?];
        while self.take_word("and") {
            parts.push(self.predicate()?);
        }
        Ok(match parts.len() {
            1 => parts.remove(0),
            _ => Predicate::All(parts),
        })
    }

    fn predicate(&mut self) -> Result<Predicate, String> {
        self.rest = self.rest.trim_start();
        if self.take("last()") {
            return Ok(Predicate::Last);
        }
        if self.take("position()") {
            self.expect("=")?;
        }
        let digits = self.rest.bytes().take_while(u8::is_ascii_digit).count();
        if digits > 0 {
            let position = self.rest[..digits].parse().map_err(|_| self.error())?;
            self.rest = &self.rest[digits..];
            return Ok(Predicate::Position(position));
        }
        if self.take("not(") {
            let inner = self.any()?;
            self.expect(")")?;
            return Ok(Predicate::Not(Box::new(inner)));
        }
        let is_contains = self.take("contains(");
        if is_contains || self.take("starts-with(") {
            let route = self.route()?;
            self.expect(",")?;
            let text = self.literal()?;
            self.expect(")")?;
            return Ok(if is_contains {
                Predicate::Contains(route, text)
            } else {
                Predicate::StartsWith(route, text)
            });
        }
        if self.take("(") {
            let inner = self.any()?;
            self.expect(")")?;
            return Ok(inner);
        }
        let route = self.route()?;
        if self.take("!=") {
            return Ok(Predicate::Compare(route, false, self.literal()?));
        }
        if self.take("=") {
            Ok(Predicate::Compare(route, true, self.literal()?))
        } else {
            Ok(Predicate::Exists(route))
        }
    }

    /// Parses a quoted string or a number.
    fn literal(&mut self) -> Result<String, String> {
        for quote in ["'", "\""] {
            if self.take(quote) {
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
        let document = Document::new(text).unwrap();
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
