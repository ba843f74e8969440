//! `JMESPath` with the arithmetic and functions of the community edition. `$` and `let` are not
//! supported.

mod functions;

use std::{cmp::Ordering, collections::BTreeMap};

use serde_json::{Map, Value as Json};

use functions::FunctionArgument;

/// Maximum nesting depth of an expression.
const DEPTH_MAX: usize = 64;

/// A JMESPath expression is invalid.
#[derive(Debug, thiserror::Error)]
pub(super) enum PathError {
    #[error("{expression:?}: {reason}")]
    Syntax { expression: String, reason: String },
    #[error("{0:?}: unexpected input after the expression; {QUOTING_HINT}")]
    TrailingInput(String),
    #[error("of {name}: {source}")]
    Named { name: String, source: Box<Self> },
}

/// A compiled expression.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct JmesPath(JmesPathNode);

#[derive(Clone, Debug, PartialEq)]
enum JmesPathNode {
    Current,
    Literal(Json),
    Member(String),
    Index(i64),
    Slice(Option<i64>, Option<i64>, i64),
    /// Evaluates the right side on the result of the left.
    Then(Box<Self>, Box<Self>),
    /// A list projection.
    Each(Box<Self>, Box<Self>),
    /// An object projection.
    Values(Box<Self>, Box<Self>),
    /// Flattens nested lists by one level.
    Flatten(Box<Self>),
    Filter(Box<Self>, Box<Self>, Box<Self>),
    Or(Box<Self>, Box<Self>),
    And(Box<Self>, Box<Self>),
    Not(Box<Self>),
    Compare(&'static str, Box<Self>, Box<Self>),
    /// An arithmetic operation.
    Compute(&'static str, Box<Self>, Box<Self>),
    List(Vec<Self>),
    Object(Vec<(String, Self)>),
    Call(&'static str, Vec<Self>),
    /// An `&expression` function argument.
    By(Box<Self>),
}

#[derive(Clone, Debug, PartialEq)]
enum JmesPathToken {
    Name(String),
    Quoted(String),
    Literal(Json),
    Number(i64),
    Sign(&'static str),
}

const OPERATORS: [&str; 32] = [
    "||", "&&", "==", "!=", "<=", ">=", "[?", "[]", "//", ".", "[", "]", "*", "|", "!", "<", ">",
    "(", ")", "{", "}", ":", ",", "@", "&", "+", "-", "/", "%", "\u{2212}", "\u{d7}", "\u{f7}",
];

/// Hint for field names that need quoting.
const QUOTING_HINT: &str = "field names with characters other than letters, digits and _ must be quoted, as in \
     \"\\\"user-agent\\\"\"";

impl JmesPath {
    /// Compiles an expression.
    ///
    /// # Errors
    /// Fails on a syntax error.
    pub(super) fn new(text: &str) -> Result<Self, PathError> {
        let tokens = tokenize(text).map_err(|error| PathError::Syntax {
            expression: text.to_owned(),
            reason: error,
        })?;
        let mut parser = JmesPathParser {
            tokens,
            at: 0,
            depth: 0,
        };
        let node = parser.expression(0);
        let node = node.map_err(|error| PathError::Syntax {
            expression: text.to_owned(),
            reason: error,
        })?;
        if parser.at == parser.tokens.len() {
            Ok(Self(node))
        } else {
            Err(PathError::TrailingInput(text.to_owned()))
        }
    }

    /// Compiles named expressions. An empty expression defaults to its name.
    ///
    /// # Errors
    /// Fails on the first invalid expression.
    pub(super) fn named(
        expressions: &BTreeMap<String, String>,
    ) -> Result<Vec<(String, Self)>, PathError> {
        let compile = |(name, expression): (&String, &String)| {
            let text = if expression.is_empty() {
                name
            } else {
                expression
            };
            let path = Self::new(text).map_err(|error| PathError::Named {
                name: name.clone(),
                source: Box::new(error),
            })?;
            Ok((name.clone(), path))
        };
        expressions.iter().map(compile).collect()
    }

    /// Returns a warning if an expression looks like an unquoted field name with a dash. It parses
    /// as a subtraction and never matches.
    pub(super) fn dash_warning(expressions: &BTreeMap<String, String>) -> Option<String> {
        let is_part =
            |character: char| character.is_ascii_alphanumeric() || "_.-".contains(character);
        let texts = expressions
            .iter()
            .map(|(name, expression)| match &**expression {
                "" => name,
                _ => expression,
            });
        let mut dashed = texts.filter(|text| text.contains('-') && text.chars().all(is_part));
        let text = dashed.next()?;
        Some(format!(
            "contains {text:?}, which is parsed as a subtraction and never matches: {QUOTING_HINT}"
        ))
    }

    /// The names in an expression such as `request.method`. `None` for any other expression.
    pub(super) fn field_names(&self) -> Option<Vec<String>> {
        let mut names = Vec::new();
        let mut nodes = vec![&self.0];
        while let Some(node) = nodes.pop() {
            match node {
                JmesPathNode::Member(name) => names.push(name.clone()),
                JmesPathNode::Then(left, right) => nodes.extend([&**right, &**left]),
                _ => return None,
            }
        }
        Some(names)
    }

    /// Evaluates the expression. Missing fields yield null. Returns `None` if a function argument
    /// has the wrong type.
    pub(super) fn search(&self, data: &Json) -> Option<Json> {
        self.0.eval(data)
    }
}

fn tokenize(text: &str) -> Result<Vec<JmesPathToken>, String> {
    let mut tokens = Vec::new();
    let mut rest = text.trim_start();

    while let Some(first) = rest.chars().next() {
        let length = match first {
            'a'..='z' | 'A'..='Z' | '_' => {
                let is_part =
                    |character: &char| character.is_ascii_alphanumeric() || *character == '_';
                let length = rest.chars().take_while(is_part).count();
                tokens.push(JmesPathToken::Name(rest[..length].to_owned()));
                length
            }
            '0'..='9' | '-' if first != '-' || is_number(&rest[1..]) => {
                let digits = rest.bytes().skip(1).take_while(u8::is_ascii_digit).count();
                let number = rest[..=digits].parse();
                tokens.push(JmesPathToken::Number(
                    number.map_err(|_| "a number in the expression is too large")?,
                ));
                digits + 1
            }
            '"' | '\'' | '`' => {
                let end = find_closing_quote(rest, first)
                    .ok_or("unterminated quote in the expression")?;
                let inner = &rest[1..end];
                tokens.push(match first {
                    '"' => {
                        let text = serde_json::from_str(&rest[..=end]);
                        JmesPathToken::Quoted(text.map_err(|error| error.to_string())?)
                    }
                    '\'' => JmesPathToken::Literal(inner.replace("\\'", "'").into()),
                    _ => {
                        let inner = inner.replace("\\`", "`");
                        let json = serde_json::from_str(&inner);
                        JmesPathToken::Literal(json.unwrap_or_else(|_| Json::from(inner.trim())))
                    }
                });
                end + 1
            }
            _ => {
                let sign = OPERATORS.iter().find(|sign| rest.starts_with(*sign));
                let sign =
                    sign.ok_or_else(|| format!("unexpected character {first:?}; {QUOTING_HINT}"))?;
                tokens.push(JmesPathToken::Sign(sign));
                sign.len()
            }
        };

        rest = rest[length..].trim_start();
    }
    Ok(tokens)
}

fn is_number(text: &str) -> bool {
    text.starts_with(|character: char| character.is_ascii_digit())
}

/// Finds the quote that closes the one at the start of `text`.
fn find_closing_quote(text: &str, quote: char) -> Option<usize> {
    let mut escaped = false;
    text.char_indices().skip(1).find_map(|(at, character)| {
        let ends = character == quote && !escaped;
        escaped = character == '\\' && !escaped;
        ends.then_some(at)
    })
}

struct JmesPathParser {
    tokens: Vec<JmesPathToken>,
    at: usize,
    depth: usize,
}

/// Left binding power of a token.
fn binding_power(token: &JmesPathToken) -> u8 {
    match token {
        JmesPathToken::Sign("|") => 1,
        JmesPathToken::Sign("||") => 2,
        JmesPathToken::Sign("&&") => 3,
        JmesPathToken::Sign("==" | "!=" | "<" | "<=" | ">" | ">=") => 5,
        JmesPathToken::Sign("[]") => 9,
        JmesPathToken::Sign("[?") => 21,
        JmesPathToken::Sign(".") => 40,
        JmesPathToken::Sign("[") => 55,
        JmesPathToken::Sign(sign) => arithmetic_power(sign).unwrap_or_default(),
        _ => 0,
    }
}

/// Binding power of an arithmetic operator.
fn arithmetic_power(sign: &str) -> Option<u8> {
    match sign {
        "+" | "-" | "\u{2212}" => Some(6),
        "/" | "//" | "%" | "\u{d7}" | "\u{f7}" => Some(7),
        "*" => Some(8),
        _ => None,
    }
}

/// Tokens with less binding power than this end a projection.
const PROJECTION: u8 = 10;

impl JmesPathParser {
    fn peek(&self) -> Option<&JmesPathToken> {
        self.tokens.get(self.at)
    }

    fn next(&mut self) -> Result<JmesPathToken, String> {
        let token = self.peek().cloned().ok_or("unexpected end of expression")?;
        self.at += 1;
        Ok(token)
    }

    fn consume(&mut self, sign: &'static str) -> bool {
        let is_next = self.peek() == Some(&JmesPathToken::Sign(sign));
        self.at += usize::from(is_next);
        is_next
    }

    fn expect(&mut self, sign: &'static str) -> Result<(), String> {
        if self.consume(sign) {
            Ok(())
        } else {
            Err(format!("expected {sign}"))
        }
    }

    fn expression(&mut self, least: u8) -> Result<JmesPathNode, String> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(format!(
                "expression is nested more than {DEPTH_MAX} levels deep"
            ));
        }
        let mut left = self.first()?;
        while let Some(token) = self.peek().cloned()
            && binding_power(&token) > least
        {
            self.at += 1;
            left = self.parse_infix(left, &token)?;
        }
        self.depth -= 1;
        Ok(left)
    }

    fn first(&mut self) -> Result<JmesPathNode, String> {
        match self.next()? {
            JmesPathToken::Name(name) if self.consume("(") => self.call(&name),
            JmesPathToken::Sign("&") => Ok(JmesPathNode::By(Box::new(self.expression(0)?))),
            JmesPathToken::Name(name) | JmesPathToken::Quoted(name) => {
                Ok(JmesPathNode::Member(name))
            }
            JmesPathToken::Literal(json) => Ok(JmesPathNode::Literal(json)),
            JmesPathToken::Sign("@") => Ok(JmesPathNode::Current),
            JmesPathToken::Sign("!") => Ok(JmesPathNode::Not(Box::new(self.expression(45)?))),
            JmesPathToken::Sign(sign @ ("+" | "-" | "\u{2212}")) => {
                let zero = Box::new(JmesPathNode::Literal(0.into()));
                Ok(JmesPathNode::Compute(
                    sign,
                    zero,
                    Box::new(self.expression(6)?),
                ))
            }
            JmesPathToken::Sign("(") => {
                let inner = self.expression(0)?;
                self.expect(")")?;
                Ok(inner)
            }
            JmesPathToken::Sign("*") => {
                self.projection(|right| JmesPathNode::Values(JmesPathNode::here(), right))
            }
            JmesPathToken::Sign("[]") => self.projection(|right| {
                JmesPathNode::Each(Box::new(JmesPathNode::Flatten(JmesPathNode::here())), right)
            }),
            JmesPathToken::Sign("[?") => self.filter(JmesPathNode::Current),
            JmesPathToken::Sign("[") => match self.peek() {
                Some(JmesPathToken::Number(_) | JmesPathToken::Sign(":" | "*")) => {
                    self.bracket(JmesPathNode::Current)
                }
                _ => self.list(),
            },
            JmesPathToken::Sign("{") => self.object(),
            token => Err(format!("unexpected token {token:?}")),
        }
    }

    fn parse_infix(
        &mut self,
        left: JmesPathNode,
        token: &JmesPathToken,
    ) -> Result<JmesPathNode, String> {
        let left = Box::new(left);
        if let JmesPathToken::Sign(sign) = token
            && let Some(binding_power) = arithmetic_power(sign)
        {
            let right = Box::new(self.expression(binding_power)?);
            return Ok(JmesPathNode::Compute(sign, left, right));
        }

        match token {
            JmesPathToken::Sign("|") => Ok(JmesPathNode::Then(left, Box::new(self.expression(1)?))),
            JmesPathToken::Sign("||") => Ok(JmesPathNode::Or(left, Box::new(self.expression(2)?))),
            JmesPathToken::Sign("&&") => Ok(JmesPathNode::And(left, Box::new(self.expression(3)?))),
            JmesPathToken::Sign(sign @ ("==" | "!=" | "<" | "<=" | ">" | ">=")) => Ok(
                JmesPathNode::Compare(sign, left, Box::new(self.expression(5)?)),
            ),
            JmesPathToken::Sign(".") if self.consume("*") => {
                self.projection(|right| JmesPathNode::Values(left, right))
            }
            JmesPathToken::Sign(".") => {
                let right = match self.next()? {
                    JmesPathToken::Name(name) if self.consume("(") => self.call(&name)?,
                    JmesPathToken::Name(name) | JmesPathToken::Quoted(name) => {
                        JmesPathNode::Member(name)
                    }
                    JmesPathToken::Sign("[") => self.list()?,
                    JmesPathToken::Sign("{") => self.object()?,
                    token => return Err(format!("unexpected token {token:?} after a dot")),
                };
                Ok(JmesPathNode::Then(left, Box::new(right)))
            }
            JmesPathToken::Sign("[]") => self.projection(|right| {
                JmesPathNode::Each(Box::new(JmesPathNode::Flatten(left)), right)
            }),
            JmesPathToken::Sign("[?") => self.filter(*left),
            _ => self.bracket(*left),
        }
    }

    /// Parses an index, slice or wildcard in brackets.
    fn bracket(&mut self, left: JmesPathNode) -> Result<JmesPathNode, String> {
        if self.consume("*") {
            self.expect("]")?;
            return self.projection(|right| JmesPathNode::Each(Box::new(left), right));
        }
        let mut numbers = [None; 3];
        let mut colons = 0;
        loop {
            match self.next()? {
                JmesPathToken::Number(number) => numbers[colons] = Some(number),
                JmesPathToken::Sign(":") if colons < 2 => colons += 1,
                JmesPathToken::Sign("]") => break,
                token => return Err(format!("unexpected token {token:?} in brackets")),
            }
        }
        let inner = match (colons, numbers) {
            (0, [Some(index), ..]) => {
                return Ok(JmesPathNode::Then(
                    Box::new(left),
                    Box::new(JmesPathNode::Index(index)),
                ));
            }
            (0, _) => return Err("expected an index or a slice between the brackets".to_owned()),
            (_, [_, _, Some(0)]) => return Err("slice step must not be 0".to_owned()),
            (_, [start, end, step]) => JmesPathNode::Slice(start, end, step.unwrap_or(1)),
        };
        let sliced = JmesPathNode::Then(Box::new(left), Box::new(inner));
        self.projection(|right| JmesPathNode::Each(Box::new(sliced), right))
    }

    fn filter(&mut self, left: JmesPathNode) -> Result<JmesPathNode, String> {
        let condition = Box::new(self.expression(0)?);
        self.expect("]")?;
        self.projection(|right| JmesPathNode::Filter(Box::new(left), condition, right))
    }

    /// Parses the right side of a projection.
    fn projection(
        &mut self,
        make: impl FnOnce(Box<JmesPathNode>) -> JmesPathNode,
    ) -> Result<JmesPathNode, String> {
        let mut right = JmesPathNode::Current;
        while let Some(token) = self.peek().cloned()
            && binding_power(&token) >= PROJECTION
        {
            self.at += 1;
            right = self.parse_infix(right, &token)?;
        }
        Ok(make(Box::new(right)))
    }

    fn call(&mut self, name: &str) -> Result<JmesPathNode, String> {
        let mut arguments = Vec::new();
        while !self.consume(")") {
            arguments.push(self.expression(0)?);
            if !self.consume(",") {
                self.expect(")")?;
                break;
            }
        }
        let name =
            functions::find_function(name, arguments.len()).map_err(|error| error.to_string())?;
        Ok(JmesPathNode::Call(name, arguments))
    }

    fn list(&mut self) -> Result<JmesPathNode, String> {
        let mut nodes = Vec::new();
        loop {
            nodes.push(self.expression(0)?);
            if !self.consume(",") {
                self.expect("]")?;
                return Ok(JmesPathNode::List(nodes));
            }
        }
    }

    fn object(&mut self) -> Result<JmesPathNode, String> {
        let mut members = Vec::new();
        loop {
            let (JmesPathToken::Name(name) | JmesPathToken::Quoted(name)) = self.next()? else {
                return Err("expected a key name inside the braces".to_owned());
            };
            self.expect(":")?;
            members.push((name, self.expression(0)?));
            if !self.consume(",") {
                self.expect("}")?;
                return Ok(JmesPathNode::Object(members));
            }
        }
    }
}

impl JmesPathNode {
    fn here() -> Box<Self> {
        Box::new(Self::Current)
    }

    fn is_sliced(&self) -> bool {
        matches!(self, Self::Then(_, right) if matches!(**right, Self::Slice(..)))
    }

    /// Returns `None` if a function argument has the wrong type.
    fn eval(&self, data: &Json) -> Option<Json> {
        Some(match self {
            Self::Current => data.clone(),
            Self::Literal(json) => json.clone(),
            Self::Member(name) => data.get(name).cloned().unwrap_or_default(),
            Self::Index(index) => {
                let items = data.as_array().map(Vec::as_slice).unwrap_or_default();
                let at = resolve_index(*index, items.len());
                at.and_then(|at| items.get(at)).cloned().unwrap_or_default()
            }
            Self::Slice(start, end, step) => slice_value(data, *start, *end, *step),
            Self::Then(left, right) => right.eval(&left.eval(data)?)?,
            Self::Each(left, right) => match left.eval(data)? {
                Json::Array(items) => project_items(items.iter(), right)?,
                // A string slice is a single value, not a projection over characters.
                text @ Json::String(_) if left.is_sliced() => right.eval(&text)?,
                _ => Json::Null,
            },
            Self::Values(left, right) => match left.eval(data)? {
                Json::Object(members) => project_items(members.values(), right)?,
                _ => Json::Null,
            },
            Self::Flatten(left) => match left.eval(data)? {
                Json::Array(items) => {
                    let flat = items.into_iter().flat_map(|item| match item {
                        Json::Array(inner) => inner,
                        other => vec![other],
                    });
                    Json::Array(flat.collect())
                }
                _ => Json::Null,
            },
            Self::Filter(left, condition, right) => match left.eval(data)? {
                Json::Array(items) => {
                    let mut matching = Vec::new();
                    for item in &items {
                        if is_true(&condition.eval(item)?) {
                            matching.push(item);
                        }
                    }
                    project_items(matching.into_iter(), right)?
                }
                _ => Json::Null,
            },
            Self::Or(left, right) => match left.eval(data)? {
                found if is_true(&found) => found,
                _ => right.eval(data)?,
            },
            Self::And(left, right) => match left.eval(data)? {
                found if is_true(&found) => right.eval(data)?,
                found => found,
            },
            Self::Not(inner) => Json::Bool(!is_true(&inner.eval(data)?)),
            Self::Compare(sign, left, right) => {
                compare_values(sign, &left.eval(data)?, &right.eval(data)?)
            }
            Self::Compute(sign, left, right) => {
                apply_arithmetic(sign, &left.eval(data)?, &right.eval(data)?)
            }
            Self::List(_) | Self::Object(_) if data.is_null() => Json::Null,
            Self::List(nodes) => {
                let found = nodes.iter().map(|node| node.eval(data));
                Json::Array(found.collect::<Option<_>>()?)
            }
            Self::Object(members) => {
                let members = members.iter();
                let members = members.map(|(name, node)| Some((name.clone(), node.eval(data)?)));
                Json::Object(members.collect::<Option<Map<_, _>>>()?)
            }
            Self::Call(name, arguments) => {
                let arguments = arguments.iter().map(|node| match node {
                    Self::By(inner) => Some(FunctionArgument::By(inner)),
                    node => node.eval(data).map(FunctionArgument::Value),
                });
                functions::call_function(name, &arguments.collect::<Option<Vec<_>>>()?)?
            }
            // Valid only as a function argument.
            Self::By(_) => return None,
        })
    }
}

fn project_items<'d>(items: impl Iterator<Item = &'d Json>, right: &JmesPathNode) -> Option<Json> {
    let found = items.map(|item| right.eval(item));
    let found = found.filter(|found| found.as_ref().is_none_or(|found| !found.is_null()));
    found.collect::<Option<_>>().map(Json::Array)
}

/// Resolves an index, which counts from the end if it is negative.
fn resolve_index(index: i64, length: usize) -> Option<usize> {
    match usize::try_from(index) {
        Ok(at) => Some(at),
        Err(_) => length.checked_sub(usize::try_from(index.unsigned_abs()).ok()?),
    }
}

/// Slices a list or a string.
fn slice_value(data: &Json, start: Option<i64>, end: Option<i64>, step: i64) -> Json {
    match data {
        Json::Array(items) => Json::Array(slice_items(items, start, end, step)),
        Json::String(text) => {
            let characters: Vec<char> = text.chars().collect();
            Json::String(
                slice_items(&characters, start, end, step)
                    .into_iter()
                    .collect(),
            )
        }
        _ => Json::Null,
    }
}

fn slice_items<T: Clone>(items: &[T], start: Option<i64>, end: Option<i64>, step: i64) -> Vec<T> {
    let length = i64::try_from(items.len()).unwrap_or(i64::MAX);
    let (low, high) = if step > 0 {
        (0, length)
    } else {
        (-1, length - 1)
    };
    let bound = |index: Option<i64>, missing: i64| match index {
        None => missing,
        Some(index) if index < 0 => (index + length).clamp(low, high),
        Some(index) => index.clamp(low, high),
    };
    let (first, last) = if step > 0 { (low, high) } else { (high, low) };
    let mut at = bound(start, first);
    let end = bound(end, last);

    let mut sliced = Vec::new();
    while (step > 0 && at < end) || (step < 0 && at > end) {
        if let Some(item) = usize::try_from(at).ok().and_then(|at| items.get(at)) {
            sliced.push(item.clone());
        }
        at = at.saturating_add(step);
    }
    sliced
}

fn is_true(json: &Json) -> bool {
    match json {
        Json::Null | Json::Bool(false) => false,
        Json::String(text) => !text.is_empty(),
        Json::Array(items) => !items.is_empty(),
        Json::Object(members) => !members.is_empty(),
        _ => true,
    }
}

/// Orders two numbers by value. Integers are not converted, because large IDs would become equal.
fn compare_numbers(left: &Json, right: &Json) -> Option<Ordering> {
    match (left.as_i64(), right.as_i64()) {
        (Some(left), Some(right)) => Some(left.cmp(&right)),
        _ => left.as_f64()?.partial_cmp(&right.as_f64()?),
    }
}

/// Compares two values. Numbers compare by value, regardless of notation.
fn is_equal(left: &Json, right: &Json) -> bool {
    compare_numbers(left, right).map_or_else(|| left == right, Ordering::is_eq)
}

fn compare_values(sign: &str, left: &Json, right: &Json) -> Json {
    Json::Bool(match (sign, compare_numbers(left, right)) {
        ("==", _) => is_equal(left, right),
        ("!=", _) => !is_equal(left, right),
        (_, None) => return Json::Null,
        ("<", Some(order)) => order.is_lt(),
        ("<=", Some(order)) => order.is_le(),
        (">", Some(order)) => order.is_gt(),
        (_, Some(order)) => order.is_ge(),
    })
}

/// Returns null unless both operands are numbers.
fn apply_arithmetic(sign: &str, left: &Json, right: &Json) -> Json {
    let (Some(left), Some(right)) = (left.as_f64(), right.as_f64()) else {
        return Json::Null;
    };
    Json::from(match sign {
        "+" => left + right,
        "-" | "\u{2212}" => left - right,
        "*" | "\u{d7}" => left * right,
        "%" => left % right,
        "//" => (left / right).floor(),
        _ => left / right,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expressions_follow_jmespath_spec() {
        let data: Json = serde_json::from_str(
            r#"{"a": {"b": [1, {"c": "x"}, [2, 3]], "d-e": true}, "n": null, "s": "",
                "l": [{"k": 1, "v": "one"}, {"k": 2, "v": "two"}]}"#,
        )
        .unwrap();

        for (expression, expected) in [
            ("a.b[0]", "1"),
            ("a.b[1].c", "\"x\""),
            ("a.b[-1]", "[2,3]"),
            ("a.\"d-e\"", "true"),
            ("nothing.at.all", "null"),
            ("a.b[]", r#"[1,{"c":"x"},2,3]"#),
            ("a.b[*].c", r#"["x"]"#),
            ("l[*].v", r#"["one","two"]"#),
            ("l[?k > `1`].v | [0]", "\"two\""),
            ("l[?v == 'one'].k", "[1]"),
            ("s || n || 'z'", "\"z\""),
            ("a && s", "\"\""),
            ("!n", "true"),
            ("l[0].[k, v]", r#"[1,"one"]"#),
            ("l[0].{x: k}", r#"{"x":1}"#),
            ("a.b[::-1][0]", "[2]"),
            ("a.b[0:1]", "[1]"),
            ("a.*", r#"[[1,{"c":"x"},[2,3]],true]"#),
            ("@.s", "\"\""),
            ("l[0].k + l[1].k * l[1].k", "5.0"),
            ("(l[1].k - l[0].k) / `4`", "0.25"),
            ("[-l[0].k, `7` // `2`, `7` % `4`]", "[-1.0,3.0,3.0]"),
            ("a-b", "null"),
            ("l[1].v[0:2]", "\"tw\""),
            ("l[1].v[::-1]", "\"owt\""),
        ] {
            let found = JmesPath::new(expression).unwrap().search(&data).unwrap();
            assert_eq!(found.to_string(), expected, "{expression}");
        }
    }

    #[test]
    fn functions_match_alloy() {
        let data: Json = serde_json::from_str(
            r#"{"n": [3, -1.5, 2], "t": ["b", "a", "c"], "s": " Grün, rot ", "o": {"x": 1, "y": null},
                "l": [{"k": "b", "v": 2}, {"k": "a", "v": 1}, {"k": "b", "v": 2, "z": 0}], "e": []}"#,
        )
        .unwrap();

        for (expression, expected) in [
            ("abs(n[1])", "1.5"),
            ("[ceil(n[1]), floor(n[1])]", "[-1.0,-2.0]"),
            ("[sum(n), avg(n[:1]), avg(e)]", "[3.5,3.0,null]"),
            ("[max(n), min(n), max(t), max(e)]", "[3,-1.5,\"c\",null]"),
            ("[sort(n), sort(t)]", r#"[[-1.5,2,3],["a","b","c"]]"#),
            ("length(s)", "11"),
            ("[length(n), length(o)]", "[3,2]"),
            ("[lower(s), upper(t[0])]", r#"[" grün, rot ","B"]"#),
            (
                "[contains(s, 'rot'), contains(n, `3.0`), contains(t, 'x')]",
                "[true,true,false]",
            ),
            ("[starts_with(s, ' '), ends_with(s, 'x')]", "[true,false]"),
            ("join('-', t)", "\"b-a-c\""),
            (
                "[keys(o), values(o), items(o)]",
                r#"[["x","y"],[1,null],[["x",1],["y",null]]]"#,
            ),
            ("from_items(items(o)) == o", "true"),
            ("merge(o, {x: `2`})", r#"{"x":2,"y":null}"#),
            ("not_null(o.y, o.x)", "1"),
            ("[reverse(t), reverse('abc')]", r#"[["c","a","b"],"cba"]"#),
            ("[to_array(`1`), to_array(e)]", "[[1],[]]"),
            (
                "[to_number('1.5'), to_number('x'), to_number(e)]",
                "[1.5,null,null]",
            ),
            (
                "[to_string(`1`), to_string(o), to_string('a')]",
                r#"["1","{\"x\":1,\"y\":null}","a"]"#,
            ),
            (
                "[type(n), type(o.y), type(`true`)]",
                r#"["array","null","boolean"]"#,
            ),
            ("map(&v, l)", "[2,1,2]"),
            ("sort_by(l, &k)[*].v", "[1,2,2]"),
            ("[max_by(l, &v).z, min_by(l, &v).k]", "[null,\"a\"]"),
            ("group_by(l, &k).a", r#"[{"k":"a","v":1}]"#),
            ("l[0].length(k)", "1"),
            (
                "[find_first(s, 'r'), find_last(s, 'r'), find_first(s, 'r', `4`)]",
                "[2,8,8]",
            ),
            ("find_first(s, 'nothing')", "null"),
            (
                "[pad_left('7', `3`, '0'), pad_right('7', `3`)]",
                r#"["007","7  "]"#,
            ),
            (
                "[replace('a.b.c', '.', '-'), replace('a.b.c', '.', '-', `1`)]",
                r#"["a-b-c","a-b.c"]"#,
            ),
            (
                "[split('a,b,c', ','), split('a,b,c', ',', `1`)]",
                r#"[["a","b","c"],["a","b,c"]]"#,
            ),
            (
                "[split('übe', ''), split('', ',')]",
                r#"[["ü","b","e"],[]]"#,
            ),
            (
                "[trim(s), trim_left('xay', 'x'), trim_right('xay', 'y')]",
                r#"["Grün, rot","ay","xa"]"#,
            ),
            ("zip(n, t)[0]", r#"[3,"b"]"#),
        ] {
            let found = JmesPath::new(expression).unwrap().search(&data);
            assert_eq!(
                found.map(|found| found.to_string()).as_deref(),
                Some(expected),
                "{expression}"
            );
        }

        for expression in [
            "abs(s)",
            "sort(l)",
            "max_by(l, &nothing)",
            "join(',', n)",
            "l[*].abs(k)",
            "&n",
        ] {
            assert_eq!(
                JmesPath::new(expression).unwrap().search(&data),
                None,
                "{expression}"
            );
        }
    }

    #[test]
    fn invalid_expressions_are_rejected() {
        for (expression, words) in [
            ("", "unexpected end"),
            ("a.", "unexpected end"),
            ("a b", "unexpected input"),
            ("a[", "unexpected end"),
            ("size(a)", "unknown function size()"),
            ("length(a, b)", "2 arguments"),
            ("length(a", "expected )"),
            ("a +", "unexpected end"),
            ("@timestamp", "must be quoted"),
            ("x-1", "must be quoted"),
            ("#id", "must be quoted"),
            ("a[?b", "expected ]"),
            ("a$", "unexpected character"),
            ("\"a", "unterminated quote in the expression"),
            ("a[0:1:0]", "step"),
        ] {
            let error = JmesPath::new(expression).unwrap_err().to_string();
            assert!(error.contains(words), "{expression}: {error}");
        }
        assert!(
            JmesPath::new(&"!".repeat(100))
                .unwrap_err()
                .to_string()
                .contains("nested")
        );
    }
}
