//! The parser for expressions.

use ottl::Compile;

use super::{
    BinaryOperator, CompileError, ExpressionNode,
    collections::PREDICATES,
    functions,
    lexer::{Token, tokenize},
    time,
};
use crate::{Map, Value, field::FieldRoot};

/// Maximum nesting depth, which prevents a stack overflow.
const NESTING_MAX: usize = 64;

/// Maximum length of an expression.
const BYTES_MAX: usize = 64 << 10;

/// Binary operators and their precedence.
const OPERATORS: [(&str, BinaryOperator, u8); 24] = [
    ("||", BinaryOperator::Or, 10),
    ("or", BinaryOperator::Or, 10),
    ("&&", BinaryOperator::And, 15),
    ("and", BinaryOperator::And, 15),
    ("==", BinaryOperator::Equal, 20),
    ("!=", BinaryOperator::Unequal, 20),
    ("<", BinaryOperator::Less, 20),
    ("<=", BinaryOperator::LessOrEqual, 20),
    (">", BinaryOperator::Greater, 20),
    (">=", BinaryOperator::GreaterOrEqual, 20),
    ("in", BinaryOperator::In, 20),
    ("contains", BinaryOperator::Contains, 20),
    ("startsWith", BinaryOperator::StartsWith, 20),
    ("endsWith", BinaryOperator::EndsWith, 20),
    ("..", BinaryOperator::Range, 25),
    ("+", BinaryOperator::Plus, 30),
    ("-", BinaryOperator::Minus, 30),
    ("*", BinaryOperator::Times, 60),
    ("/", BinaryOperator::Divided, 60),
    ("%", BinaryOperator::Modulo, 60),
    ("**", BinaryOperator::Power, 100),
    ("^", BinaryOperator::Power, 100),
    ("??", BinaryOperator::Coalesce, 120),
    ("|", BinaryOperator::Or, 0),
];

/// Precedence of `matches`.
const MATCHES: u8 = 20;

/// Precedence of `not` and of a unary sign.
const NOT: u8 = 50;
const SIGN: u8 = 90;

struct ExpressionParser {
    tokens: Vec<Token>,
    at: usize,
    depth: usize,
    /// Number of enclosing predicates.
    predicates: usize,
    /// Names of the `let` variables in scope, outermost first.
    variables: Vec<String>,
    compile: Compile,
}

pub(super) fn parse(source: &str, compile: Compile) -> Result<ExpressionNode, CompileError> {
    if source.len() > BYTES_MAX {
        return Err(CompileError::TooLong(BYTES_MAX));
    }
    let mut parser = ExpressionParser {
        tokens: tokenize(source)?,
        at: 0,
        depth: 0,
        predicates: 0,
        variables: Vec::new(),
        compile,
    };
    let node = parser.expression()?;
    match parser.tokens.get(parser.at) {
        None => Ok(node),
        Some(token) => Err(CompileError::UnexpectedToken(describe_token(token))),
    }
}

fn describe_token(token: &Token) -> String {
    match token {
        Token::Name(text) | Token::Text(text) => format!("{text:?}"),
        Token::Int(number) => number.to_string(),
        Token::Double(number) => number.to_string(),
        Token::Sign(sign) => format!("{sign:?}"),
    }
}

impl ExpressionParser {
    fn peek(&self) -> Option<&Token> {
        self.tokens.get(self.at)
    }

    /// Consumes the next token if it is this operator or keyword.
    fn accept(&mut self, wanted: &str) -> bool {
        let found = match self.peek() {
            Some(Token::Sign(sign)) => *sign == wanted,
            Some(Token::Name(name)) => name == wanted,
            _ => false,
        };
        self.at += usize::from(found);
        found
    }

    fn expect(&mut self, wanted: &str) -> Result<(), CompileError> {
        if self.accept(wanted) {
            Ok(())
        } else {
            Err(CompileError::MissingToken(wanted.to_owned()))
        }
    }

    fn expression(&mut self) -> Result<ExpressionNode, CompileError> {
        if self.depth >= NESTING_MAX {
            return Err(CompileError::TooDeep(NESTING_MAX));
        }
        self.depth += 1;
        let node = if self.accept("let") {
            self.declaration()
        } else if self.accept("if") {
            self.conditional()
        } else {
            self.choice()
        };
        self.depth -= 1;
        node
    }

    /// Parses `name = value; body`, after `let`.
    fn declaration(&mut self) -> Result<ExpressionNode, CompileError> {
        let Some(Token::Name(name)) = self.peek().cloned() else {
            return Err(CompileError::MissingName("let"));
        };
        self.at += 1;
        self.expect("=")?;
        let value = self.expression()?;
        self.expect(";")?;
        self.variables.push(name);
        let body = self.expression();
        self.variables.pop();
        Ok(ExpressionNode::Let(Box::new(value), Box::new(body?)))
    }

    /// Parses `condition { a } else { b }`, after `if`.
    fn conditional(&mut self) -> Result<ExpressionNode, CompileError> {
        let condition = self.expression()?;
        let then = self.block()?;
        self.expect("else")?;
        let otherwise = match self.peek() {
            Some(Token::Name(name)) if name == "if" => self.expression()?,
            _ => self.block()?,
        };
        Ok(ExpressionNode::Choice(
            Box::new(condition),
            Box::new(then),
            Box::new(otherwise),
        ))
    }

    fn block(&mut self) -> Result<ExpressionNode, CompileError> {
        self.expect("{")?;
        let node = self.expression()?;
        self.expect("}")?;
        Ok(node)
    }

    /// Consumes `<`, `<=`, `>` or `>=`.
    fn ordering(&mut self) -> Option<BinaryOperator> {
        let mut orderings = OPERATORS
            .iter()
            .filter(|(sign, ..)| sign.starts_with(['<', '>']));
        orderings
            .find(|(sign, ..)| self.accept(sign))
            .map(|(_, operator, _)| *operator)
    }

    fn variable(&self, name: &str) -> Result<ExpressionNode, CompileError> {
        if let Some(index) = self.variables.iter().rev().position(|known| known == name) {
            return Ok(ExpressionNode::Variable(index));
        }
        Ok(match name {
            "true" => ExpressionNode::Literal(true.into()),
            "false" => ExpressionNode::Literal(false.into()),
            "nil" => ExpressionNode::Literal(Value::Null),
            "$env" => {
                let names = [
                    "body",
                    "attributes",
                    "resource",
                    "timestamp",
                    "severity",
                    "severity_text",
                ];
                let pairs = names
                    .into_iter()
                    .map(|name| Ok((ExpressionNode::Literal(name.into()), self.variable(name)?)));
                ExpressionNode::Object(pairs.collect::<Result<_, CompileError>>()?)
            }
            "timestamp" => ExpressionNode::Timestamp,
            "severity" => ExpressionNode::Severity,
            "severity_text" => ExpressionNode::SeverityText,
            _ => ExpressionNode::Root(
                FieldRoot::named(name)
                    .ok_or_else(|| CompileError::UnknownVariable(name.to_owned()))?,
            ),
        })
    }

    fn choice(&mut self) -> Result<ExpressionNode, CompileError> {
        let condition = self.binary(0)?;
        if !self.accept("?") {
            return Ok(condition);
        }
        if self.accept(":") {
            let other = self.expression()?;
            return Ok(ExpressionNode::Binary(
                BinaryOperator::Elvis,
                Box::new(condition),
                Box::new(other),
            ));
        }
        let one = self.expression()?;
        self.expect(":")?;
        let other = self.expression()?;
        Ok(ExpressionNode::Choice(
            Box::new(condition),
            Box::new(one),
            Box::new(other),
        ))
    }

    fn binary(&mut self, least: u8) -> Result<ExpressionNode, CompileError> {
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
                (_, Some((_, BinaryOperator::Power, _))) => {
                    let right = self.binary(strength)?;
                    ExpressionNode::Binary(BinaryOperator::Power, Box::new(left), Box::new(right))
                }
                (sign, Some((_, operator, _))) if sign.starts_with(['<', '>']) => {
                    let mut links = vec![(*operator, self.binary(strength + 1)?)];
                    while let Some(operator) = self.ordering() {
                        links.push((operator, self.binary(strength + 1)?));
                    }
                    ExpressionNode::Chain(Box::new(left), links)
                }
                (_, Some((_, operator, _))) => {
                    let right = self.binary(strength + 1)?;
                    ExpressionNode::Binary(*operator, Box::new(left), Box::new(right))
                }
                _ => return Err(CompileError::UnexpectedToken(format!("{word:?}"))),
            };
            left = if is_not {
                ExpressionNode::Not(Box::new(node))
            } else {
                node
            };
        }
    }

    fn matches(
        &self,
        text: ExpressionNode,
        pattern: ExpressionNode,
    ) -> Result<ExpressionNode, CompileError> {
        match pattern {
            ExpressionNode::Literal(Value::String(pattern)) => {
                let pattern = (self.compile)(&pattern)
                    .map_err(|error| CompileError::Regex(error.to_string()))?;
                Ok(ExpressionNode::Matches(Box::new(text), pattern))
            }
            pattern => Ok(ExpressionNode::MatchesSome(
                Box::new(text),
                Box::new(pattern),
                self.compile,
            )),
        }
    }

    /// Parses the call after `|`, with `first` as its first argument.
    fn piped(&mut self, first: ExpressionNode) -> Result<ExpressionNode, CompileError> {
        let Some(Token::Name(name)) = self.peek().cloned() else {
            return Err(CompileError::MissingName("|"));
        };
        self.at += 1;
        self.expect("(")?;
        let call = self.call(&name, Some(first))?;
        self.members(call)
    }

    fn unary(&mut self) -> Result<ExpressionNode, CompileError> {
        if self.depth >= NESTING_MAX {
            return Err(CompileError::TooDeep(NESTING_MAX));
        }
        self.depth += 1;
        let node = if self.accept("not") || self.accept("!") {
            self.binary(NOT)
                .map(|node| ExpressionNode::Not(Box::new(node)))
        } else if self.accept("-") {
            self.binary(SIGN)
                .map(|node| ExpressionNode::Minus(Box::new(node)))
        } else if self.accept("+") {
            self.binary(SIGN)
        } else {
            self.primary().and_then(|node| self.members(node))
        };
        self.depth -= 1;
        node
    }

    fn members(&mut self, mut node: ExpressionNode) -> Result<ExpressionNode, CompileError> {
        // After `?.`, a nil value short-circuits the rest of the chain.
        let mut is_optional = false;
        loop {
            let has_dot = self.accept("?.");
            is_optional |= has_dot;
            if (has_dot && !matches!(self.peek(), Some(Token::Sign("[")))) || self.accept(".") {
                let Some(Token::Name(name)) = self.peek().cloned() else {
                    return Err(CompileError::MissingName("."));
                };
                self.at += 1;
                if self.accept("(") {
                    let mut arguments = vec![node];
                    arguments.extend(self.list(")", Self::expression)?);
                    node = ExpressionNode::Method(
                        time::find_method(&name, arguments.len() - 1)?,
                        arguments,
                    );
                    continue;
                }
                node = ExpressionNode::Member {
                    of: Box::new(node),
                    name: Box::new(ExpressionNode::Literal(name.into())),
                    is_optional,
                };
            } else if self.accept("[") {
                node = self.bracket(node, is_optional)?;
            } else {
                return Ok(node);
            }
        }
    }

    fn bracket(
        &mut self,
        of: ExpressionNode,
        is_optional: bool,
    ) -> Result<ExpressionNode, CompileError> {
        let of = Box::new(of);
        let from = match self.peek() {
            Some(Token::Sign(":")) => None,
            _ => Some(Box::new(self.expression()?)),
        };
        if !self.accept(":") {
            self.expect("]")?;
            let name = from.ok_or(CompileError::MissingIndex)?;
            return Ok(ExpressionNode::Member {
                of,
                name,
                is_optional,
            });
        }
        let to = match self.peek() {
            Some(Token::Sign("]")) => None,
            _ => Some(Box::new(self.expression()?)),
        };
        self.expect("]")?;
        Ok(ExpressionNode::Slice { of, from, to })
    }

    fn primary(&mut self) -> Result<ExpressionNode, CompileError> {
        let token = self.peek().cloned().ok_or(CompileError::Truncated)?;
        self.at += 1;
        Ok(match token {
            Token::Text(text) => ExpressionNode::Literal(text.into()),
            Token::Int(number) => ExpressionNode::Literal(number.into()),
            Token::Double(number) => ExpressionNode::Literal(number.into()),
            Token::Name(name) if self.accept("(") => self.call(&name, None)?,
            Token::Name(name) => self.variable(&name)?,
            Token::Sign("(") => {
                let node = self.expression()?;
                self.expect(")")?;
                node
            }
            Token::Sign("[") => ExpressionNode::Array(self.list("]", Self::expression)?),
            Token::Sign("{") => ExpressionNode::Object(self.list("}", Self::pair)?),
            Token::Sign("#") if self.predicates > 0 => ExpressionNode::Element,
            Token::Sign("#index") if self.predicates > 0 => ExpressionNode::Index,
            Token::Sign("#acc") if self.predicates > 0 => ExpressionNode::Accumulator,
            // `.name` is short for `#.name`.
            Token::Sign(".") if self.predicates > 0 => {
                self.at -= 1;
                ExpressionNode::Element
            }
            token => return Err(CompileError::MissingValue(describe_token(&token))),
        })
    }

    fn pair(&mut self) -> Result<(ExpressionNode, ExpressionNode), CompileError> {
        let name = match self.peek().cloned() {
            Some(Token::Name(name) | Token::Text(name)) => {
                self.at += 1;
                ExpressionNode::Literal(name.into())
            }
            _ => {
                self.expect("(")?;
                let name = self.expression()?;
                self.expect(")")?;
                name
            }
        };
        self.expect(":")?;
        Ok((name, self.expression()?))
    }

    /// Parses comma-separated elements up to `end`.
    fn list<T>(
        &mut self,
        end: &str,
        element: impl Fn(&mut Self) -> Result<T, CompileError>,
    ) -> Result<Vec<T>, CompileError> {
        let mut elements = Vec::new();
        while !self.accept(end) {
            if !elements.is_empty() {
                self.expect(",")?;
                if self.accept(end) {
                    break;
                }
            }
            elements.push(element(self)?);
        }
        Ok(elements)
    }

    /// Parses the arguments of a call, after the opening parenthesis.
    fn call(
        &mut self,
        name: &str,
        first: Option<ExpressionNode>,
    ) -> Result<ExpressionNode, CompileError> {
        if let Some((_, predicate)) = PREDICATES.iter().find(|(known, _)| *known == name) {
            let (list, is_piped) = match first {
                Some(first) => (first, true),
                None => (self.expression()?, false),
            };
            if self.accept(")") {
                return Ok(ExpressionNode::Each(*predicate, Box::new(list), Vec::new()));
            }
            if !is_piped {
                self.expect(",")?;
            }
            self.predicates += 1;
            let question = self.question();
            self.predicates -= 1;
            let mut arguments = vec![question?];
            if predicate.has_extra_argument() && self.accept(",") {
                arguments.push(self.expression()?);
            }
            self.expect(")")?;
            return Ok(ExpressionNode::Each(*predicate, Box::new(list), arguments));
        }

        let function = functions::find(name)?;
        let mut arguments: Vec<ExpressionNode> = first.into_iter().collect();
        arguments.extend(self.list(")", Self::expression)?);

        let (least, most) = function.arguments;
        if !(least..=most).contains(&arguments.len()) {
            return Err(CompileError::ArgumentCount {
                name: function.name,
                least,
                most,
                actual: arguments.len(),
            });
        }
        Ok(ExpressionNode::Call(function, arguments))
    }

    /// Parses a predicate, which may be enclosed in braces.
    fn question(&mut self) -> Result<ExpressionNode, CompileError> {
        match self.peek() {
            Some(Token::Sign("{")) => self.block(),
            _ => self.expression(),
        }
    }
}

pub(super) fn object(pairs: Vec<(String, Value)>) -> Value {
    Value::Object(pairs.into_iter().collect::<Map<String, Value>>())
}
