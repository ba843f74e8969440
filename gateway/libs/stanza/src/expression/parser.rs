//! From the words of an expression to its parts.

use ottl::Compile;

use super::{
    Node, Operator,
    collections::PREDICATES,
    functions,
    lexer::{Token, tokens},
    time,
};
use crate::{Map, Value, field::Root};

/// Levels of an expression: reading it must not use up the stack.
const NESTING_MAX: usize = 64;

/// Bytes of an expression.
const BYTES_MAX: usize = 64 << 10;

/// How firmly operators hold what is beside them.
const OPERATORS: [(&str, Operator, u8); 24] = [
    ("||", Operator::Or, 10),
    ("or", Operator::Or, 10),
    ("&&", Operator::And, 15),
    ("and", Operator::And, 15),
    ("==", Operator::Equal, 20),
    ("!=", Operator::Unequal, 20),
    ("<", Operator::Less, 20),
    ("<=", Operator::LessOrEqual, 20),
    (">", Operator::Greater, 20),
    (">=", Operator::GreaterOrEqual, 20),
    ("in", Operator::In, 20),
    ("contains", Operator::Contains, 20),
    ("startsWith", Operator::StartsWith, 20),
    ("endsWith", Operator::EndsWith, 20),
    ("..", Operator::Range, 25),
    ("+", Operator::Plus, 30),
    ("-", Operator::Minus, 30),
    ("*", Operator::Times, 60),
    ("/", Operator::Divided, 60),
    ("%", Operator::Modulo, 60),
    ("**", Operator::Power, 100),
    ("^", Operator::Power, 100),
    ("??", Operator::Coalesce, 120),
    ("|", Operator::Or, 0),
];

/// How firmly `matches` does.
const MATCHES: u8 = 20;

/// How firmly `not` and the sign of a number hold what is behind them.
const NOT: u8 = 50;
const SIGN: u8 = 90;

struct Parser {
    tokens: Vec<Token>,
    at: usize,
    depth: usize,
    /// Whether it is inside a question about elements, and how many of them.
    predicates: usize,
    /// Names of the `let` variables in scope, outermost first.
    variables: Vec<String>,
    compile: Compile,
}

pub(super) fn parse(source: &str, compile: Compile) -> Result<Node, String> {
    if source.len() > BYTES_MAX {
        return Err(format!("it has more than {BYTES_MAX} bytes"));
    }
    let mut parser = Parser {
        tokens: tokens(source)?,
        at: 0,
        depth: 0,
        predicates: 0,
        variables: Vec::new(),
        compile,
    };
    let node = parser.expression()?;
    match parser.tokens.get(parser.at) {
        None => Ok(node),
        Some(token) => Err(format!("{} is one word too many", shown(token))),
    }
}

fn shown(token: &Token) -> String {
    match token {
        Token::Name(text) | Token::Text(text) => format!("{text:?}"),
        Token::Int(number) => number.to_string(),
        Token::Double(number) => number.to_string(),
        Token::Sign(sign) => format!("{sign:?}"),
    }
}

impl Parser {
    fn peek(&self) -> Option<&Token> {
        self.tokens.get(self.at)
    }

    /// Whether this sign or word is next, which is taken then.
    fn takes(&mut self, wanted: &str) -> bool {
        let found = match self.peek() {
            Some(Token::Sign(sign)) => *sign == wanted,
            Some(Token::Name(name)) => name == wanted,
            _ => false,
        };
        self.at += usize::from(found);
        found
    }

    fn needs(&mut self, wanted: &str) -> Result<(), String> {
        match self.takes(wanted) {
            true => Ok(()),
            false => Err(format!("{wanted:?} is missing")),
        }
    }

    fn expression(&mut self) -> Result<Node, String> {
        if self.depth >= NESTING_MAX {
            return Err(format!("it is nested in more than {NESTING_MAX} levels"));
        }
        self.depth += 1;
        let node = if self.takes("let") {
            self.declaration()
        } else if self.takes("if") {
            self.conditional()
        } else {
            self.choice()
        };
        self.depth -= 1;
        node
    }

    /// Parses `name = value; body`, after `let`.
    fn declaration(&mut self) -> Result<Node, String> {
        let Some(Token::Name(name)) = self.peek().cloned() else {
            return Err("expected a variable name after \"let\"".to_owned());
        };
        self.at += 1;
        self.needs("=")?;
        let value = self.expression()?;
        self.needs(";")?;
        self.variables.push(name);
        let body = self.expression();
        self.variables.pop();
        Ok(Node::Let(Box::new(value), Box::new(body?)))
    }

    /// Parses `condition { a } else { b }`, after `if`.
    fn conditional(&mut self) -> Result<Node, String> {
        let condition = self.expression()?;
        let then = self.block()?;
        self.needs("else")?;
        let otherwise = match self.peek() {
            Some(Token::Name(name)) if name == "if" => self.expression()?,
            _ => self.block()?,
        };
        Ok(Node::Choice(
            Box::new(condition),
            Box::new(then),
            Box::new(otherwise),
        ))
    }

    fn block(&mut self) -> Result<Node, String> {
        self.needs("{")?;
        let node = self.expression()?;
        self.needs("}")?;
        Ok(node)
    }

    /// Consumes `<`, `<=`, `>` or `>=`.
    fn ordering(&mut self) -> Option<Operator> {
        let mut orderings = OPERATORS
            .iter()
            .filter(|(sign, ..)| sign.starts_with(['<', '>']));
        orderings
            .find(|(sign, ..)| self.takes(sign))
            .map(|(_, operator, _)| *operator)
    }

    fn variable(&self, name: &str) -> Result<Node, String> {
        if let Some(index) = self.variables.iter().rev().position(|known| known == name) {
            return Ok(Node::Variable(index));
        }
        Ok(match name {
            "true" => Node::Literal(true.into()),
            "false" => Node::Literal(false.into()),
            "nil" => Node::Literal(Value::Null),
            "timestamp" => Node::Timestamp,
            "severity" => Node::Severity,
            "severity_text" => Node::SeverityText,
            _ => Node::Root(Root::named(name).ok_or_else(|| {
                format!("unknown variable {name:?}: expected body, attributes, resource, timestamp, severity or severity_text")
            })?),
        })
    }

    fn choice(&mut self) -> Result<Node, String> {
        let condition = self.binary(0)?;
        if !self.takes("?") {
            return Ok(condition);
        }
        if self.takes(":") {
            let other = self.expression()?;
            return Ok(Node::Binary(
                Operator::Coalesce,
                Box::new(condition),
                Box::new(other),
            ));
        }
        let one = self.expression()?;
        self.needs(":")?;
        let other = self.expression()?;
        Ok(Node::Choice(
            Box::new(condition),
            Box::new(one),
            Box::new(other),
        ))
    }

    fn binary(&mut self, least: u8) -> Result<Node, String> {
        let mut left = self.unary()?;
        loop {
            let start = self.at;
            // As in `a not in b`.
            let is_not = matches!(self.peek(), Some(Token::Name(name)) if name == "not");
            self.at += usize::from(is_not);
            let word = match self.peek() {
                Some(Token::Sign(sign)) => (*sign).to_owned(),
                Some(Token::Name(name)) => name.clone(),
                _ => String::new(),
            };
            let found = OPERATORS.iter().find(|(name, ..)| *name == word);
            let strength = found.map(|(.., strength)| *strength);
            let strength = strength.or((word == "matches").then_some(MATCHES));
            let Some(strength) = strength.filter(|strength| *strength >= least) else {
                self.at = start;
                return Ok(left);
            };
            self.at += 1;
            let node = match (word.as_str(), found) {
                ("matches", _) => {
                    let right = self.binary(strength + 1)?;
                    self.matches(left, right)?
                }
                ("|", _) => self.piped(left)?,
                (_, Some((_, Operator::Power, _))) => {
                    let right = self.binary(strength)?;
                    Node::Binary(Operator::Power, Box::new(left), Box::new(right))
                }
                (sign, Some((_, operator, _))) if sign.starts_with(['<', '>']) => {
                    let mut links = vec![(*operator, self.binary(strength + 1)?)];
                    while let Some(operator) = self.ordering() {
                        links.push((operator, self.binary(strength + 1)?));
                    }
                    Node::Chain(Box::new(left), links)
                }
                (_, Some((_, operator, _))) => {
                    let right = self.binary(strength + 1)?;
                    Node::Binary(*operator, Box::new(left), Box::new(right))
                }
                _ => return Err(format!("{word:?} has no meaning there")),
            };
            left = match is_not {
                true => Node::Not(Box::new(node)),
                false => node,
            };
        }
    }

    fn matches(&self, text: Node, pattern: Node) -> Result<Node, String> {
        match pattern {
            Node::Literal(Value::String(pattern)) => {
                Ok(Node::Matches(Box::new(text), (self.compile)(&pattern)?))
            }
            pattern => Ok(Node::MatchesSome(
                Box::new(text),
                Box::new(pattern),
                self.compile,
            )),
        }
    }

    /// A function that takes what stands in front of it first.
    fn piped(&mut self, first: Node) -> Result<Node, String> {
        let Some(Token::Name(name)) = self.peek().cloned() else {
            return Err("the name of a function is missing behind \"|\"".to_owned());
        };
        self.at += 1;
        self.needs("(")?;
        let call = self.call(&name, Some(first))?;
        self.members(call)
    }

    fn unary(&mut self) -> Result<Node, String> {
        if self.depth >= NESTING_MAX {
            return Err(format!("it is nested in more than {NESTING_MAX} levels"));
        }
        self.depth += 1;
        let node = if self.takes("not") || self.takes("!") {
            self.binary(NOT).map(|node| Node::Not(Box::new(node)))
        } else if self.takes("-") {
            self.binary(SIGN).map(|node| Node::Minus(Box::new(node)))
        } else if self.takes("+") {
            self.binary(SIGN)
        } else {
            self.primary().and_then(|node| self.members(node))
        };
        self.depth -= 1;
        node
    }

    fn members(&mut self, mut node: Node) -> Result<Node, String> {
        // After `?.`, a nil value short-circuits the rest of the chain.
        let mut is_optional = false;
        loop {
            let has_dot = self.takes("?.");
            is_optional |= has_dot;
            if (has_dot && !matches!(self.peek(), Some(Token::Sign("[")))) || self.takes(".") {
                let Some(Token::Name(name)) = self.peek().cloned() else {
                    return Err("a name is missing behind a dot".to_owned());
                };
                self.at += 1;
                if self.takes("(") {
                    let mut arguments = vec![node];
                    arguments.extend(self.list(")", Self::expression)?);
                    node = Node::Method(time::method(&name, arguments.len() - 1)?, arguments);
                    continue;
                }
                node = Node::Member {
                    of: Box::new(node),
                    name: Box::new(Node::Literal(name.into())),
                    is_optional,
                };
            } else if self.takes("[") {
                node = self.bracket(node, is_optional)?;
            } else {
                return Ok(node);
            }
        }
    }

    fn bracket(&mut self, of: Node, is_optional: bool) -> Result<Node, String> {
        let of = Box::new(of);
        let from = match self.peek() {
            Some(Token::Sign(":")) => None,
            _ => Some(Box::new(self.expression()?)),
        };
        if !self.takes(":") {
            self.needs("]")?;
            let name = from.ok_or("an index is missing")?;
            return Ok(Node::Member {
                of,
                name,
                is_optional,
            });
        }
        let to = match self.peek() {
            Some(Token::Sign("]")) => None,
            _ => Some(Box::new(self.expression()?)),
        };
        self.needs("]")?;
        Ok(Node::Slice { of, from, to })
    }

    fn primary(&mut self) -> Result<Node, String> {
        let token = self.peek().cloned().ok_or("a value is missing")?;
        self.at += 1;
        Ok(match token {
            Token::Text(text) => Node::Literal(text.into()),
            Token::Int(number) => Node::Literal(number.into()),
            Token::Double(number) => Node::Literal(number.into()),
            Token::Name(name) if self.takes("(") => self.call(&name, None)?,
            Token::Name(name) => self.variable(&name)?,
            Token::Sign("(") => {
                let node = self.expression()?;
                self.needs(")")?;
                node
            }
            Token::Sign("[") => Node::Array(self.list("]", Self::expression)?),
            Token::Sign("{") => Node::Object(self.list("}", Self::pair)?),
            Token::Sign("#") if self.predicates > 0 => Node::Element,
            Token::Sign("#index") if self.predicates > 0 => Node::Index,
            Token::Sign("#acc") if self.predicates > 0 => Node::Accumulator,
            // `.name` is short for `#.name`.
            Token::Sign(".") if self.predicates > 0 => {
                self.at -= 1;
                Node::Element
            }
            token => return Err(format!("a value is missing before {}", shown(&token))),
        })
    }

    fn pair(&mut self) -> Result<(Node, Node), String> {
        let name = match self.peek().cloned() {
            Some(Token::Name(name) | Token::Text(name)) => {
                self.at += 1;
                Node::Literal(name.into())
            }
            _ => {
                self.needs("(")?;
                let name = self.expression()?;
                self.needs(")")?;
                name
            }
        };
        self.needs(":")?;
        Ok((name, self.expression()?))
    }

    /// Elements with commas between them, up to a closing sign.
    fn list<T>(
        &mut self,
        end: &str,
        element: impl Fn(&mut Self) -> Result<T, String>,
    ) -> Result<Vec<T>, String> {
        let mut elements = Vec::new();
        while !self.takes(end) {
            if !elements.is_empty() {
                self.needs(",")?;
                if self.takes(end) {
                    break;
                }
            }
            elements.push(element(self)?);
        }
        Ok(elements)
    }

    /// A call whose bracket was opened.
    fn call(&mut self, name: &str, first: Option<Node>) -> Result<Node, String> {
        if let Some((_, predicate)) = PREDICATES.iter().find(|(known, _)| *known == name) {
            let (list, is_piped) = match first {
                Some(first) => (first, true),
                None => (self.expression()?, false),
            };
            if self.takes(")") {
                return Ok(Node::Each(*predicate, Box::new(list), Vec::new()));
            }
            if !is_piped {
                self.needs(",")?;
            }
            self.predicates += 1;
            let question = self.question();
            self.predicates -= 1;
            let mut arguments = vec![question?];
            if predicate.has_extra_argument() && self.takes(",") {
                arguments.push(self.expression()?);
            }
            self.needs(")")?;
            return Ok(Node::Each(*predicate, Box::new(list), arguments));
        }
        let function = functions::find(name)?;
        let mut arguments: Vec<Node> = first.into_iter().collect();
        arguments.extend(self.list(")", Self::expression)?);
        let (least, most) = function.arguments;
        if !(least..=most).contains(&arguments.len()) {
            return Err(format!(
                "{name} takes {least} to {most} arguments, and not {}",
                arguments.len()
            ));
        }
        Ok(Node::Call(function, arguments))
    }

    /// What is asked about each element, which may stand in braces.
    fn question(&mut self) -> Result<Node, String> {
        match self.peek() {
            Some(Token::Sign("{")) => self.block(),
            _ => self.expression(),
        }
    }
}

/// An object of names and values.
pub(super) fn object(pairs: Vec<(String, Value)>) -> Value {
    Value::Object(pairs.into_iter().collect::<Map<String, Value>>())
}
