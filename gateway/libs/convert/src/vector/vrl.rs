//! Parses the subset of the Vector Remap Language (VRL) that stages can express: assignments,
//! deletions, parsers and conditions. Anything else becomes [`VrlStatement::Other`].

use crate::events::key_to_segment;

/// The name of the wrapper around a parser that is called with `!`.
const ABORT_ON_ERROR: &str = "!";

/// An expression.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum VrlExpr {
    /// A string, number or boolean.
    Literal(String, LiteralType),
    /// A regular expression.
    Pattern(String),
    /// An event field by path, such as `kubernetes.pod_name`. The empty path is the whole event.
    Field(String),
    /// A variable, optionally with a path into it.
    Variable(String),
    Call(String, Vec<Self>),
    List(Vec<Self>),
    Not(Box<Self>),
    /// `==`, `!=`, `&&` or `||`
    Binary(Box<Self>, &'static str, Box<Self>),
}

/// The type of a literal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LiteralType {
    String,
    Number,
    Boolean,
}

impl LiteralType {
    /// The result of `type()` in JMESPath.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Number => "number",
            Self::Boolean => "boolean",
        }
    }
}

/// A statement.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum VrlStatement {
    /// `target = value`
    Set(VrlExpr, VrlExpr),
    /// `target |= value`
    Merge(VrlExpr, VrlExpr),
    /// A call that is evaluated for its side effects.
    Do(VrlExpr),
    /// Unsupported syntax.
    Other,
}

#[derive(Clone, Debug, PartialEq)]
enum VrlToken {
    Text(String),
    Pattern(String),
    Number(String),
    Field(String),
    Word(String),
    Sign(&'static str),
    End,
}

/// Longer operators precede their prefixes.
const SIGNS: &[&str] = &[
    "->", "==", "!=", "&&", "||", "??", "|=", "=", "!", "(", ")", "[", "]", "{", "}", ",", ":",
    ";", "|", "+", "-", "*", "/", "%", "<", ">",
];

/// Maximum nesting depth of calls and parentheses.
const NESTING_MAX: usize = 50;

/// Parses a program into statements with zero-based line numbers.
pub(super) fn parse_program(text: &str) -> Vec<(usize, VrlStatement)> {
    let tokens = lex(text);
    let mut statements = Vec::new();
    let mut begin = 0;
    let mut depth = 0_i32;
    for (at, (token, _)) in tokens.iter().enumerate() {
        match token {
            VrlToken::Sign("(" | "[" | "{") => depth += 1,
            VrlToken::Sign(")" | "]" | "}") => depth -= 1,
            VrlToken::End | VrlToken::Sign(";")
                if depth <= 0 && !statement_continues(&tokens, at) =>
            {
                if at > begin {
                    let parser = VrlParser::new(&tokens[begin..at]);
                    statements.push((tokens[begin].1, parser.statement()));
                }
                begin = at + 1;
            }
            _ => {}
        }
    }
    statements
}

/// Whether a statement continues after a line break.
fn statement_continues(tokens: &[(VrlToken, usize)], at: usize) -> bool {
    let operator = |token: Option<&(VrlToken, usize)>| {
        matches!(
            token,
            Some((
                VrlToken::Sign("==" | "!=" | "&&" | "||" | "??" | "|=" | "=" | "|" | "+"),
                _
            ))
        )
    };
    let next_word =
        |word: &str| matches!(tokens.get(at + 1), Some((VrlToken::Word(next), _)) if next == word);
    tokens[at].0 == VrlToken::End
        && at + 1 < tokens.len()
        && (operator(at.checked_sub(1).and_then(|before| tokens.get(before)))
            || operator(tokens.get(at + 1))
            || next_word("else"))
}

/// Parses a condition. Returns `None` for unsupported syntax.
pub(super) fn parse_condition(text: &str) -> Option<VrlExpr> {
    let tokens: Vec<_> = lex(text)
        .into_iter()
        .filter(|(token, _)| *token != VrlToken::End)
        .collect();
    let mut parser = VrlParser::new(&tokens);
    let expression = parser.expression(0)?;
    parser.is_done().then_some(expression)
}

fn lex(text: &str) -> Vec<(VrlToken, usize)> {
    let mut tokens = Vec::new();
    let mut rest = text;
    let mut line = 0;

    while let Some(first) = rest.chars().next() {
        let (token, length) = match first {
            '\n' => (Some(VrlToken::End), 1),
            '#' => (None, rest.find('\n').unwrap_or(rest.len())),
            '"' => match lex_quoted(rest, 1) {
                // String interpolation is not supported.
                (Some(VrlToken::Text(text)), length) if text.contains("{{") => {
                    (Some(VrlToken::Sign("%")), length)
                }
                other => other,
            },
            '.' => lex_field_path(rest),
            'r' | 's' if rest[1..].starts_with('\'') => lex_raw(rest),
            first if first.is_ascii_digit() => {
                let end = rest.find(|character: char| {
                    !(character.is_ascii_digit() || character == '.' || character == '_')
                });
                let end = end.unwrap_or(rest.len());
                (Some(VrlToken::Number(rest[..end].replace('_', ""))), end)
            }
            first if first.is_ascii_alphabetic() || first == '_' => {
                let end = rest.find(|character: char| {
                    !(character.is_ascii_alphanumeric() || character == '_')
                });
                let end = end.unwrap_or(rest.len());
                let (path, more) = if rest[end..].starts_with('.') {
                    match lex_field_path(&rest[end..]) {
                        (Some(VrlToken::Field(path)), more) => (format!(".{path}"), more),
                        _ => (String::new(), 0),
                    }
                } else {
                    (String::new(), 0)
                };
                (
                    Some(VrlToken::Word(format!("{}{path}", &rest[..end]))),
                    end + more,
                )
            }
            first if first.is_whitespace() => (None, first.len_utf8()),
            first => match SIGNS.iter().find(|sign| rest.starts_with(**sign)) {
                Some(sign) => (Some(VrlToken::Sign(sign)), sign.len()),
                None => (Some(VrlToken::Sign("%")), first.len_utf8()),
            },
        };

        tokens.extend(token.map(|token| (token, line)));
        line += rest[..length].matches('\n').count();
        rest = &rest[length..];
    }

    tokens.push((VrlToken::End, line));
    tokens
}

/// Lexes a double-quoted string and returns its length.
fn lex_quoted(text: &str, begin: usize) -> (Option<VrlToken>, usize) {
    let mut found = String::new();
    let mut characters = text[begin..].char_indices();
    while let Some((at, character)) = characters.next() {
        match character {
            '"' => return (Some(VrlToken::Text(found)), begin + at + 1),
            '\\' => match characters.next() {
                Some((_, 'n')) => found.push('\n'),
                Some((_, 't')) => found.push('\t'),
                Some((_, 'r')) => found.push('\r'),
                Some((_, other)) => found.push(other),
                None => {}
            },
            character => found.push(character),
        }
    }
    (Some(VrlToken::Text(found)), text.len())
}

/// Lexes `r'...'` or `s'...'`, in which only the quote is escaped.
fn lex_raw(text: &str) -> (Option<VrlToken>, usize) {
    let mut escaped = false;
    let end = text[2..].find(|character: char| {
        let ends = character == '\'' && !escaped;
        escaped = character == '\\' && !escaped;
        ends
    });
    let end = end.map_or(text.len(), |end| end + 2);
    let inner = text[2..end].replace("\\'", "'");
    let token = if text.starts_with('r') {
        VrlToken::Pattern(compact_pattern(&inner))
    } else {
        VrlToken::Text(inner)
    };
    (Some(token), (end + 1).min(text.len()))
}

/// Removes the whitespace and comments from a `(?x)` pattern, because Go has no verbose mode.
fn compact_pattern(pattern: &str) -> String {
    let flags = pattern
        .strip_prefix("(?")
        .and_then(|rest| rest.split_once(')'));
    let is_flags = |flags: &str| flags.bytes().all(|byte| byte.is_ascii_alphabetic());
    let Some((flags, rest)) = flags.filter(|(flags, _)| is_flags(flags) && flags.contains('x'))
    else {
        return pattern.to_owned();
    };
    let flags = flags.replace('x', "");
    let mut compact_pattern = match flags.as_str() {
        "" => String::new(),
        flags => format!("(?{flags})"),
    };
    let mut characters = rest.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => match characters.next() {
                // These are escaped only because of verbose mode.
                Some(plain @ (' ' | '#')) => compact_pattern.push(plain),
                other => compact_pattern.extend([character].into_iter().chain(other)),
            },
            '#' => while characters.next().is_some_and(|character| character != '\n') {},
            character if character.is_whitespace() => {}
            character => compact_pattern.push(character),
        }
    }
    compact_pattern
}

/// Lexes a path such as `.a."b.c"`, and returns it without the leading dot.
fn lex_field_path(text: &str) -> (Option<VrlToken>, usize) {
    let mut path = String::new();
    let mut rest = &text[1..];
    loop {
        let end = rest.find(|character: char| {
            !(character.is_alphanumeric() || matches!(character, '_' | '@'))
        });
        let (segment, tail) = rest.split_at(end.unwrap_or(rest.len()));
        path.push_str(segment);
        rest = tail;
        if segment.is_empty() && rest.starts_with('"') {
            let (token, length) = lex_quoted(rest, 1);
            if let Some(VrlToken::Text(key)) = token {
                path.push_str(&self::key_to_segment(&key));
            }
            rest = &rest[length..];
        }
        match rest.strip_prefix('.') {
            Some(tail) => {
                path.push('.');
                rest = tail;
            }
            None => break,
        }
    }
    (Some(VrlToken::Field(path)), text.len() - rest.len())
}

struct VrlParser<'a> {
    tokens: &'a [(VrlToken, usize)],
    at: usize,
}

impl<'a> VrlParser<'a> {
    fn new(tokens: &'a [(VrlToken, usize)]) -> Self {
        Self { tokens, at: 0 }
    }

    fn peek(&self) -> Option<&'a VrlToken> {
        let mut rest = self.tokens[self.at.min(self.tokens.len())..].iter();
        rest.find(|(token, _)| *token != VrlToken::End)
            .map(|(token, _)| token)
    }

    fn next(&mut self) -> Option<&'a VrlToken> {
        while let Some((token, _)) = self.tokens.get(self.at) {
            self.at += 1;
            if *token != VrlToken::End {
                return Some(token);
            }
        }
        None
    }

    fn eat(&mut self, sign: &'static str) -> bool {
        let is_next = self.peek() == Some(&VrlToken::Sign(sign));
        if is_next {
            self.next();
        }
        is_next
    }

    fn is_done(&self) -> bool {
        self.peek().is_none()
    }

    fn statement(mut self) -> VrlStatement {
        self.try_statement()
            .filter(|_| self.is_done())
            .unwrap_or(VrlStatement::Other)
    }

    fn try_statement(&mut self) -> Option<VrlStatement> {
        let target = self.expression(0)?;
        // Skip the error variable of a fallible call.
        if self.eat(",") {
            self.expression(0)?;
        }
        if self.eat("=") {
            return Some(VrlStatement::Set(target, self.expression(0)?));
        }
        if self.eat("|=") {
            return Some(VrlStatement::Merge(target, self.expression(0)?));
        }
        matches!(target, VrlExpr::Call(..)).then_some(VrlStatement::Do(target))
    }

    fn expression(&mut self, depth: usize) -> Option<VrlExpr> {
        let mut left = self.all(depth)?;
        while self.eat("||") {
            left = VrlExpr::Binary(left.into(), "||", self.all(depth)?.into());
        }
        Some(left)
    }

    fn all(&mut self, depth: usize) -> Option<VrlExpr> {
        let mut left = self.comparison(depth)?;
        while self.eat("&&") {
            left = VrlExpr::Binary(left.into(), "&&", self.comparison(depth)?.into());
        }
        Some(left)
    }

    fn comparison(&mut self, depth: usize) -> Option<VrlExpr> {
        let left = self.value(depth)?;
        for sign in ["==", "!="] {
            if self.eat(sign) {
                return Some(VrlExpr::Binary(
                    left.into(),
                    sign,
                    self.value(depth)?.into(),
                ));
            }
        }
        Some(left)
    }

    fn value(&mut self, depth: usize) -> Option<VrlExpr> {
        if depth > NESTING_MAX {
            return None;
        }

        match self.next()? {
            VrlToken::Text(text) => Some(VrlExpr::Literal(text.clone(), LiteralType::String)),
            // Labels have the shortest notation of a number.
            VrlToken::Number(text) if text.contains('.') => {
                let shortest = text.parse::<f64>().ok()?.to_string();
                Some(VrlExpr::Literal(shortest, LiteralType::Number))
            }
            VrlToken::Number(text) => Some(VrlExpr::Literal(text.clone(), LiteralType::Number)),
            VrlToken::Pattern(pattern) => Some(VrlExpr::Pattern(pattern.clone())),
            VrlToken::Field(path) => Some(VrlExpr::Field(path.clone())),
            VrlToken::Sign("!") => Some(VrlExpr::Not(self.value(depth + 1)?.into())),
            VrlToken::Sign("(") => {
                let inner = self.expression(depth + 1)?;
                self.eat(")").then_some(inner)
            }
            VrlToken::Sign("[") => Some(VrlExpr::List(self.list(depth, "]")?)),
            VrlToken::Word(word) if matches!(word.as_str(), "true" | "false") => {
                Some(VrlExpr::Literal(word.clone(), LiteralType::Boolean))
            }
            VrlToken::Word(word) if matches!(word.as_str(), "if" | "else" | "abort" | "null") => {
                None
            }
            VrlToken::Word(word) => {
                let at = self.at;
                let fails = self.eat("!");
                if self.eat("(") {
                    let call = VrlExpr::Call(word.clone(), self.list(depth, ")")?);
                    if fails && word.starts_with("parse_") {
                        return Some(VrlExpr::Call(ABORT_ON_ERROR.to_owned(), vec![call]));
                    }
                    return Some(call);
                }

                if fails {
                    self.at = at;
                }
                Some(VrlExpr::Variable(word.clone()))
            }
            VrlToken::Sign(_) | VrlToken::End => None,
        }
    }

    /// Parses comma-separated values up to the closing bracket.
    fn list(&mut self, depth: usize, end: &'static str) -> Option<Vec<VrlExpr>> {
        let mut values = Vec::new();
        while !self.eat(end) {
            let mut value = self.expression(depth + 1)?;
            if self.eat(":") {
                // Arguments are interpreted by position, so a name must match its position.
                let position = match &value {
                    VrlExpr::Variable(name) if matches!(name.as_str(), "value" | "to") => 0,
                    VrlExpr::Variable(name)
                        if matches!(
                            name.as_str(),
                            "format" | "from" | "item" | "pattern" | "substring"
                        ) =>
                    {
                        1
                    }
                    _ => return None,
                };

                if position != values.len() {
                    return None;
                }
                value = self.expression(depth + 1)?;
            }

            values.push(value);
            if !self.eat(",") {
                return self.eat(end).then_some(values);
            }
        }
        Some(values)
    }
}

impl VrlExpr {
    /// Strips type assertions and other wrappers that do not change the value.
    pub(super) fn bare(&self) -> &Self {
        const TYPES: [&str; 6] = [
            "string",
            "to_string",
            "object",
            "array",
            "int",
            ABORT_ON_ERROR,
        ];
        match self {
            Self::Call(name, arguments) if TYPES.contains(&name.as_str()) => {
                arguments.first().map_or(self, Self::bare)
            }
            other => other,
        }
    }

    /// Whether the expression calls a parser that aborts the program on failure.
    pub(super) fn may_abort(&self) -> bool {
        matches!(self, Self::Call(name, arguments) if name == ABORT_ON_ERROR || arguments.iter().any(Self::may_abort))
    }

    /// Calls `found` with the path of each event or variable field in the expression.
    pub(super) fn paths(&self, found: &mut dyn FnMut(&str)) {
        match self {
            Self::Field(path) => found(path),
            Self::Variable(path) if path.contains('.') => found(path),
            Self::Call(_, values) | Self::List(values) => {
                values.iter().for_each(|value| value.paths(found));
            }
            Self::Not(value) => value.paths(found),
            Self::Binary(left, _, right) => {
                left.paths(found);
                right.paths(found);
            }
            Self::Variable(_) | Self::Literal(..) | Self::Pattern(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn field(path: &str) -> VrlExpr {
        VrlExpr::Field(path.to_owned())
    }

    #[test]
    fn parses_supported_statements() {
        let text = "# first\n.env = \"a\\\"b\"\n\ndel(.tag, .x)\n. |= parse_json!(string!(.message))\n\
                    p, err = parse_regex(.message, r'it\\'s (?P<a>\\d+)')\nif .a == 1 {\n  .b = 2\n}\n.c = .d ?? \
                    \"x\"; .\"e f\".g = 1_000\n.h = .i\n  || .j\n";
        let found = parse_program(text);

        let lines: Vec<_> = found.iter().map(|(line, _)| *line).collect();
        assert_eq!(lines, [1, 3, 4, 5, 6, 9, 9, 10]);

        let statements: Vec<_> = found.into_iter().map(|(_, statement)| statement).collect();
        assert_eq!(
            statements[0],
            VrlStatement::Set(
                field("env"),
                VrlExpr::Literal("a\"b".to_owned(), LiteralType::String)
            )
        );
        assert!(
            matches!(&statements[1], VrlStatement::Do(VrlExpr::Call(name, of)) if name == "del" && of.len() == 2)
        );
        assert!(
            matches!(&statements[2], VrlStatement::Merge(VrlExpr::Field(all), VrlExpr::Call(..)) if all.is_empty())
        );

        let VrlStatement::Set(VrlExpr::Variable(name), VrlExpr::Call(_, arguments)) =
            &statements[3]
        else {
            panic!("{:?}", statements[3]);
        };
        assert_eq!((name.as_str(), &arguments[0]), ("p", &field("message")));
        assert_eq!(
            arguments[1],
            VrlExpr::Pattern("it's (?P<a>\\d+)".to_owned())
        );

        assert_eq!(statements[4], VrlStatement::Other);
        assert_eq!(statements[5], VrlStatement::Other);
        assert!(
            matches!(&statements[6], VrlStatement::Set(VrlExpr::Field(path), _) if path == "e f.g")
        );
        assert!(matches!(
            &statements[7],
            VrlStatement::Set(_, VrlExpr::Binary(..))
        ));
    }

    #[test]
    fn verbose_patterns_are_compacted() {
        for (pattern, expected) in [
            (r"a b", r"a b"),
            (r"(?i)a b", r"(?i)a b"),
            (
                "(?x)\n  ^(?P<a>\\d+) # the number\n  \\ [a\\#]$",
                r"^(?P<a>\d+) [a#]$",
            ),
            (r"(?ix) a", r"(?i)a"),
            (r"(?P<x>a b)", r"(?P<x>a b)"),
        ] {
            assert_eq!(compact_pattern(pattern), expected);
        }
    }

    #[test]
    fn conditions_follow_precedence() {
        let found = parse_condition(".a == \"x\" && !exists(.b) || string!(.c) != \"y\"").unwrap();
        let VrlExpr::Binary(left, "||", right) = found else {
            panic!("{found:?}");
        };
        assert!(matches!(*left, VrlExpr::Binary(_, "&&", _)));
        assert!(matches!(*right, VrlExpr::Binary(_, "!=", _)));
        for broken in [
            "",
            ".a ==",
            "if .a { .b }",
            "(.a",
            ".a .b",
            &"(".repeat(9999),
        ] {
            assert_eq!(parse_condition(broken), None, "{broken}");
        }
    }
}
