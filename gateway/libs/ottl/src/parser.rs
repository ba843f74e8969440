//! A single-pass precedence-climbing parser. The compiler checks which expressions are allowed
//! where.

use crate::CompileError;
use crate::lexer::{Token, TokenKind, tokenize};
use crate::tree::{
    ArithmeticOperator, CallExpression, ComparisonOperator, Expression, PathSegment, Statement,
    SyntaxNode, binding,
};

/// Maximum length of a statement or condition.
pub const STATEMENT_BYTES_MAX: usize = 64 << 10;
/// Maximum nesting depth. Each arithmetic operator counts as a level.
pub const NESTING_MAX: usize = 64;

/// Parses `editor(arguments) where condition`.
pub(crate) fn statement(text: &str) -> Result<Statement, CompileError> {
    let mut parser = Parser::new(text)?;
    let editor = parser.expression(binding::ANY)?;
    let condition = if parser.take_word("where") {
        Some(parser.expression(binding::ANY)?)
    } else {
        None
    };
    parser.end()?;
    Ok(Statement { editor, condition })
}

/// Parses a condition or a value.
pub(crate) fn expression(text: &str) -> Result<Expression, CompileError> {
    let mut parser = Parser::new(text)?;
    let expression = parser.expression(binding::ANY)?;
    parser.end()?;
    Ok(expression)
}

struct Parser<'t> {
    tokens: Vec<Token<'t>>,
    next: usize,
    depth: usize,
}

impl<'t> Parser<'t> {
    fn new(text: &'t str) -> Result<Self, CompileError> {
        if text.len() > STATEMENT_BYTES_MAX {
            let message = format!("the statement is longer than {STATEMENT_BYTES_MAX} bytes");
            return Err(CompileError::new(STATEMENT_BYTES_MAX, message));
        }
        Ok(Self {
            tokens: tokenize(text)?,
            next: 0,
            depth: 0,
        })
    }

    fn peek(&self) -> &Token<'t> {
        // The `End` token is never consumed.
        &self.tokens[self.next]
    }

    fn take_if(&mut self, kind: &TokenKind<'_>) -> bool {
        let is_next = self.peek().kind == *kind;
        self.next += usize::from(is_next);
        is_next
    }

    fn take_sign(&mut self, sign: &'static str) -> bool {
        self.take_if(&TokenKind::Sign(sign))
    }

    fn take_word(&mut self, word: &str) -> bool {
        self.take_if(&TokenKind::Word(word))
    }

    fn unexpected(&self, wanted: &str) -> CompileError {
        let Token { at, kind } = self.peek();
        CompileError::new(*at, format!("expected {wanted}, found {kind}"))
    }

    fn expect(&mut self, sign: &'static str) -> Result<(), CompileError> {
        if self.take_sign(sign) {
            Ok(())
        } else {
            Err(self.unexpected(&format!("`{sign}`")))
        }
    }

    fn end(&self) -> Result<(), CompileError> {
        match self.peek().kind {
            TokenKind::End => Ok(()),
            _ => Err(self.unexpected("the end")),
        }
    }

    fn deeper(&mut self) -> Result<(), CompileError> {
        self.depth += 1;
        if self.depth > NESTING_MAX {
            Err(CompileError::new(
                self.peek().at,
                format!("the statement is nested more than {NESTING_MAX} levels deep"),
            ))
        } else {
            Ok(())
        }
    }

    /// Parses an expression whose operators have a precedence of at least `floor`.
    fn expression(&mut self, floor: u8) -> Result<Expression, CompileError> {
        let depth = self.depth;
        self.deeper()?;
        let at = self.peek().at;
        let mut left = if floor <= binding::NOT && self.take_word("not") {
            let value = self.expression(binding::COMPARISON)?;
            let node = SyntaxNode::Not(Box::new(value));
            Expression { at, node }
        } else {
            self.signed()?
        };

        while let Some(infix) = self.infix(floor) {
            self.next += 1;
            self.deeper()?;
            let at = left.at;
            let right = self.expression(infix.binding() + 1)?;
            let node = match (infix, left.node) {
                // Flatten a chain into one list, so that its length does not count as depth.
                (InfixOperator::All, SyntaxNode::All(mut parts)) => {
                    self.depth -= 1;
                    parts.push(right);
                    SyntaxNode::All(parts)
                }
                (InfixOperator::Any, SyntaxNode::Any(mut parts)) => {
                    self.depth -= 1;
                    parts.push(right);
                    SyntaxNode::Any(parts)
                }
                (infix, node) => infix.join(Expression { at, node }, right),
            };
            left = Expression { at, node };
        }
        self.depth = depth;
        Ok(left)
    }

    /// Peeks at the next operator if its precedence is at least `floor`.
    fn infix(&self, floor: u8) -> Option<InfixOperator> {
        use ComparisonOperator::{Equal, Greater, GreaterOrEqual, Less, LessOrEqual, NotEqual};
        let infix = match self.peek().kind {
            TokenKind::Word("or") => InfixOperator::Any,
            TokenKind::Word("and") => InfixOperator::All,
            TokenKind::Sign(sign) => match sign {
                "==" => InfixOperator::Compare(Equal),
                "!=" => InfixOperator::Compare(NotEqual),
                "<" => InfixOperator::Compare(Less),
                "<=" => InfixOperator::Compare(LessOrEqual),
                ">=" => InfixOperator::Compare(GreaterOrEqual),
                ">" => InfixOperator::Compare(Greater),
                "+" => InfixOperator::Math(ArithmeticOperator::Add),
                "-" => InfixOperator::Math(ArithmeticOperator::Subtract),
                "*" => InfixOperator::Math(ArithmeticOperator::Multiply),
                "/" => InfixOperator::Math(ArithmeticOperator::Divide),
                _ => return None,
            },
            _ => return None,
        };
        (infix.binding() >= floor).then_some(infix)
    }

    fn signed(&mut self) -> Result<Expression, CompileError> {
        let at = self.peek().at;
        let is_minus = self.take_sign("-");
        if !is_minus && !self.take_sign("+") {
            return self.value();
        }
        let node = SyntaxNode::Signed(is_minus, Box::new(self.value()?));
        Ok(Expression { at, node })
    }

    fn value(&mut self) -> Result<Expression, CompileError> {
        let Token { at, kind } = self.peek().clone();
        let node = match kind {
            TokenKind::Text(text) => SyntaxNode::Text(text),
            TokenKind::Int(number) => SyntaxNode::Int(number),
            TokenKind::Double(number) => SyntaxNode::Double(number),
            TokenKind::Bytes(bytes) => SyntaxNode::Bytes(bytes),
            TokenKind::Word("nil") => SyntaxNode::Nil,
            TokenKind::Word("true") => SyntaxNode::Bool(true),
            TokenKind::Word("false") => SyntaxNode::Bool(false),
            TokenKind::Word("not" | "and" | "or" | "where") => {
                return Err(self.unexpected("a value"));
            }
            TokenKind::Word(name) => {
                self.next += 1;
                let node = self.named(name)?;
                return Ok(Expression { at, node });
            }
            TokenKind::Sign("[") => {
                self.next += 1;
                let node = SyntaxNode::List(self.list("]", Self::whole)?);
                return Ok(Expression { at, node });
            }
            TokenKind::Sign("{") => {
                self.next += 1;
                let node = SyntaxNode::Map(self.map()?);
                return Ok(Expression { at, node });
            }
            TokenKind::Sign("(") => {
                if let Some(names) = self.lambda() {
                    let node = SyntaxNode::Lambda(names, Box::new(self.whole()?));
                    return Ok(Expression { at, node });
                }
                self.next += 1;
                let inner = self.whole()?;
                self.expect(")")?;
                return Ok(Expression { at, ..inner });
            }
            TokenKind::Sign(_) | TokenKind::End => return Err(self.unexpected("a value")),
        };

        self.next += 1;
        Ok(Expression { at, node })
    }

    fn whole(&mut self) -> Result<Expression, CompileError> {
        self.expression(binding::ANY)
    }

    /// Parses the call, path or symbol that starts with `name`.
    fn named(&mut self, name: &str) -> Result<SyntaxNode, CompileError> {
        if self.take_sign("(") {
            let arguments = self.list(")", Self::argument)?;
            return Ok(SyntaxNode::Call(CallExpression {
                name: name.to_owned(),
                arguments,
                keys: self.keys()?,
            }));
        }
        if name.starts_with(|first: char| first.is_ascii_uppercase()) {
            return Ok(SyntaxNode::Name(name.to_owned()));
        }
        let mut segments = vec![PathSegment {
            name: name.to_owned(),
            keys: self.keys()?,
        }];
        while self.take_sign(".") {
            let TokenKind::Word(name) = self.peek().kind else {
                return Err(self.unexpected("the rest of a path"));
            };
            self.next += 1;
            segments.push(PathSegment {
                name: name.to_owned(),
                keys: self.keys()?,
            });
        }
        Ok(SyntaxNode::Path(segments))
    }

    fn argument(&mut self) -> Result<(Option<String>, Expression), CompileError> {
        let name = match (&self.peek().kind, self.tokens.get(self.next + 1)) {
            (TokenKind::Word(name), Some(next)) if next.kind == TokenKind::Sign("=") => {
                Some((*name).to_owned())
            }
            _ => None,
        };
        if name.is_some() {
            self.next += 2;
        }
        Ok((name, self.whole()?))
    }

    fn keys(&mut self) -> Result<Vec<Expression>, CompileError> {
        let mut keys = Vec::new();
        while self.take_sign("[") {
            keys.push(self.whole()?);
            self.expect("]")?;
        }
        Ok(keys)
    }

    /// Parses comma-separated items up to `end`.
    fn list<T>(
        &mut self,
        end: &'static str,
        item: impl Fn(&mut Self) -> Result<T, CompileError>,
    ) -> Result<Vec<T>, CompileError> {
        let mut items = Vec::new();
        if self.take_sign(end) {
            return Ok(items);
        }
        loop {
            items.push(item(self)?);
            if self.take_sign(end) {
                return Ok(items);
            }
            if !self.take_sign(",") {
                return Err(self.unexpected(&format!("`,` or `{end}`")));
            }
        }
    }

    /// Parses map entries. The commas between them are optional.
    fn map(&mut self) -> Result<Vec<(String, Expression)>, CompileError> {
        let mut entries = Vec::new();
        while !self.take_sign("}") {
            let TokenKind::Text(key) = self.peek().kind.clone() else {
                return Err(self.unexpected("a quoted key or `}`"));
            };
            self.next += 1;
            self.expect(":")?;
            entries.push((key, self.whole()?));
            self.take_sign(",");
        }
        Ok(entries)
    }

    /// Consumes `(names) =>` if it comes next.
    fn lambda(&mut self) -> Option<Vec<String>> {
        let mut names = Vec::new();
        let mut rest = self.tokens[self.next + 1..].iter().map(|token| &token.kind);
        let mut taken = 1;
        loop {
            taken += 2;
            match rest.next()? {
                TokenKind::Sign(")") if names.is_empty() => {
                    taken -= 1;
                    break;
                }
                TokenKind::Word(name) => names.push((*name).to_owned()),
                TokenKind::Sign("_") => names.push("_".to_owned()),
                _ => return None,
            }
            match rest.next()? {
                TokenKind::Sign(")") => break,
                TokenKind::Sign(",") => {}
                _ => return None,
            }
        }
        if rest.next()? != &TokenKind::Sign("=>") {
            return None;
        }
        self.next += taken + 1;
        Some(names)
    }
}

#[derive(Clone, Copy)]
enum InfixOperator {
    Any,
    All,
    Compare(ComparisonOperator),
    Math(ArithmeticOperator),
}

impl InfixOperator {
    const fn binding(self) -> u8 {
        match self {
            Self::Any => binding::ANY,
            Self::All => binding::ALL,
            Self::Compare(_) => binding::COMPARISON,
            Self::Math(operator) => operator.binding(),
        }
    }

    fn join(self, left: Expression, right: Expression) -> SyntaxNode {
        match self {
            Self::Any => SyntaxNode::Any(vec![left, right]),
            Self::All => SyntaxNode::All(vec![left, right]),
            Self::Compare(operator) => {
                SyntaxNode::Compare(operator, Box::new(left), Box::new(right))
            }
            Self::Math(operator) => SyntaxNode::Math(operator, Box::new(left), Box::new(right)),
        }
    }
}

#[cfg(test)]
mod tests;
