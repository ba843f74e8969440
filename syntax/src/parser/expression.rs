//! Parses expressions by precedence climbing, followed by field accesses, indexes and calls.

use super::{EXPRESSION_HEIGHT_MAX, Parser};
use crate::ast::{
    Access, Array, Binary, Call, Expr, Ident, Index, Literal, ObjectField, ObjectLiteral, Paren,
    Unary,
};
use crate::source::Span;
use crate::token::TokenKind;

/// An expression and the height of its tree.
struct ParsedExpression {
    expr: Expr,
    height: u32,
}

impl ParsedExpression {
    fn leaf(expr: Expr) -> Self {
        Self { expr, height: 1 }
    }
}

impl Parser<'_> {
    pub(super) fn expression(&mut self) -> Expr {
        self.tree().expr
    }

    fn tree(&mut self) -> ParsedExpression {
        self.binary(1)
    }

    /// Parses left-associative operators with a precedence of at least `weakest`.
    fn binary(&mut self, min_precedence: u8) -> ParsedExpression {
        let mut left = self.power();
        loop {
            let operator = self.kind();
            let strength = operator
                .precedence()
                .filter(|strength| *strength >= min_precedence);
            let Some(strength) = strength.filter(|_| !self.recovering) else {
                return left;
            };
            let operator_span = self.advance().span;
            let right = self.binary(strength + 1);
            left = self.join(left, operator, operator_span, right);
        }
    }

    /// `^` is right-associative, and has lower precedence than a sign on its left operand.
    fn power(&mut self) -> ParsedExpression {
        let left = self.unary();
        if self.recovering || self.kind() != TokenKind::Pow || !self.enter() {
            return left;
        }
        let operator_span = self.advance().span;
        let right = self.power();
        self.leave();
        self.join(left, TokenKind::Pow, operator_span, right)
    }

    fn join(
        &mut self,
        left: ParsedExpression,
        operator: TokenKind,
        operator_span: Span,
        right: ParsedExpression,
    ) -> ParsedExpression {
        let height = left.height.max(right.height);
        let left = Box::new(left.expr);
        let right = Box::new(right.expr);
        self.grow(
            height,
            Expr::Binary(Binary {
                left,
                operator,
                operator_span,
                right,
            }),
        )
    }

    fn unary(&mut self) -> ParsedExpression {
        let operator = self.kind();
        if !matches!(operator, TokenKind::Not | TokenKind::Sub) {
            return self.chain();
        }
        if !self.enter() {
            return self.invalid();
        }
        let operator_span = self.advance().span;
        let operand = self.unary();
        self.leave();
        let height = operand.height;
        let operand = Box::new(operand.expr);
        self.grow(
            height,
            Expr::Unary(Unary {
                operator,
                operator_span,
                operand,
            }),
        )
    }

    fn chain(&mut self) -> ParsedExpression {
        let mut tree = self.primary();
        while !self.recovering {
            tree = match self.kind() {
                TokenKind::Dot => self.access(tree),
                TokenKind::LeftBracket => self.index(tree),
                TokenKind::LeftParen => self.call(tree),
                TokenKind::LeftCurly => self.block_as_value(tree),
                TokenKind::String if self.labels_block() => self.block_as_value(tree),
                _ => return tree,
            };
        }
        tree
    }

    fn access(&mut self, tree: ParsedExpression) -> ParsedExpression {
        self.advance();
        let height = tree.height;
        let Some(name) = self.identifier("the name of a field after `.`") else {
            return self.invalid();
        };
        self.grow(
            height,
            Expr::Access(Access {
                value: Box::new(tree.expr),
                name,
            }),
        )
    }

    fn index(&mut self, tree: ParsedExpression) -> ParsedExpression {
        if !self.enter() {
            return self.invalid();
        }
        let open = self.advance().span.start;
        let index = self.tree();
        self.close(TokenKind::RightBracket);
        self.leave();
        let height = tree.height.max(index.height);
        let value = Box::new(tree.expr);
        let index = Box::new(index.expr);
        let close = self.previous_end.saturating_sub(1);
        self.grow(
            height,
            Expr::Index(Index {
                value,
                open,
                index,
                close,
            }),
        )
    }

    fn call(&mut self, tree: ParsedExpression) -> ParsedExpression {
        let open = self.token().span.start;
        let mut height = tree.height;
        let mut arguments = Vec::new();
        self.list(TokenKind::RightParen, |parser| {
            let argument = parser.tree();
            height = height.max(argument.height);
            arguments.push(argument.expr);
        });
        let function = Box::new(tree.expr);
        let close = self.previous_end.saturating_sub(1);
        self.grow(
            height,
            Expr::Call(Call {
                function,
                open,
                arguments,
                close,
            }),
        )
    }

    fn labels_block(&self) -> bool {
        let next = self.tokens.get(1);
        next.is_some_and(|next| next.kind == TokenKind::LeftCurly)
    }

    /// Parses a block in value position, to report a specific error.
    fn block_as_value(&mut self, tree: ParsedExpression) -> ParsedExpression {
        let start = tree.expr.span().start;
        if self.kind() == TokenKind::String {
            self.advance();
        }
        if !self.enter() {
            return self.invalid();
        }
        self.advance();
        self.body(TokenKind::RightCurly);
        self.close(TokenKind::RightCurly);
        self.leave();
        let span = Span::new(start, self.previous_end);
        if !self.recovering {
            self.error(span, "a block cannot be used as a value");
        }
        ParsedExpression::leaf(Expr::Invalid(span))
    }

    fn primary(&mut self) -> ParsedExpression {
        if self.starts_statement() {
            // Leave the next line to be parsed as a statement.
            let end = Span::new(self.previous_end, self.previous_end);
            self.error(end, "expected a value, found the end of the line");
            return ParsedExpression::leaf(Expr::Invalid(end));
        }

        let token = self.token();
        let kind = token.kind;
        match kind {
            TokenKind::Ident => {
                let span = self.advance().span;
                ParsedExpression::leaf(Expr::Ident(Ident {
                    text: self.source.slice(span).to_owned(),
                    span,
                }))
            }
            TokenKind::String
            | TokenKind::Number
            | TokenKind::Float
            | TokenKind::Bool
            | TokenKind::Null => {
                let span = self.advance().span;
                let text = self.source.slice(span).to_owned();
                ParsedExpression::leaf(Expr::Literal(Literal { kind, text, span }))
            }
            TokenKind::LeftParen => self.paren(),
            TokenKind::LeftBracket => self.array(),
            TokenKind::LeftCurly => self.object(),
            _ => {
                self.expected("a value");
                self.invalid()
            }
        }
    }

    fn paren(&mut self) -> ParsedExpression {
        if !self.enter() {
            return self.invalid();
        }
        let start = self.advance().span.start;
        let inner = self.tree();
        self.close(TokenKind::RightParen);
        self.leave();
        let span = Span::new(start, self.previous_end);
        self.grow(
            inner.height,
            Expr::Paren(Paren {
                inner: Box::new(inner.expr),
                span,
            }),
        )
    }

    fn array(&mut self) -> ParsedExpression {
        let start = self.token().span.start;
        let mut height = 0;
        let mut elements = Vec::new();
        self.list(TokenKind::RightBracket, |parser| {
            let element = parser.tree();
            height = height.max(element.height);
            elements.push(element.expr);
        });
        let span = Span::new(start, self.previous_end);
        self.grow(height, Expr::Array(Array { elements, span }))
    }

    fn object(&mut self) -> ParsedExpression {
        let start = self.token().span.start;
        let mut height = 0;
        let mut fields = Vec::new();
        self.list(TokenKind::RightCurly, |parser| {
            if let Some((name, quoted)) = parser.key() {
                let value = parser.tree();
                height = height.max(value.height);
                fields.push(ObjectField {
                    name,
                    quoted,
                    value: value.expr,
                });
            }
        });
        let span = Span::new(start, self.previous_end);
        self.grow(height, Expr::Object(ObjectLiteral { fields, span }))
    }

    /// Parses a field's key and `=`. An empty quoted key keeps its quotes, as in Alloy.
    fn key(&mut self) -> Option<(Ident, bool)> {
        let token = self.token();
        if !matches!(token.kind, TokenKind::String | TokenKind::Ident) {
            self.expected("the name of a field");
            return None;
        }
        self.advance();
        let written = self.source.slice(token.span);
        let quoted = token.kind == TokenKind::String && written.len() > 2;
        // An unterminated string was already reported and may end at any byte.
        let inner = written.get(1..written.len() - 1).filter(|_| quoted);
        let text = inner.unwrap_or(written);
        let name = Ident {
            text: text.to_owned(),
            span: token.span,
        };
        if !self.eat(TokenKind::Assign) {
            self.expected(&format!("`=` after the field name `{}`", name.text));
            return None;
        }
        Some((name, quoted))
    }

    /// Parses a bracketed, comma-separated list. An error in one element does not hide errors in
    /// the next.
    fn list(&mut self, until: TokenKind, mut element: impl FnMut(&mut Self)) {
        if !self.enter() {
            return;
        }
        self.advance();

        // A statement inside brackets means that they were not closed. Inside braces it may be a
        // field.
        let unclosed = |parser: &Self| until != TokenKind::RightCurly && parser.starts_statement();
        while self.kind() != until && self.kind() != TokenKind::End && !unclosed(self) {
            element(self);
            if self.kind() == until || self.eat(TokenKind::Comma) {
                continue;
            }

            let line_end = self.kind() == TokenKind::Terminator;
            match self.kind() {
                TokenKind::Terminator => {
                    let span = self.token().span;
                    self.error(
                        span,
                        format!("missing `,` at the end of the line, or {until}"),
                    );
                }
                _ => self.expected(&format!("`,` or {until}")),
            }

            // Skip the rest of this element and resume at the next.
            self.recovering = false;
            self.skip(|parser| matches!(parser.kind(), TokenKind::Comma | TokenKind::Terminator));
            if !self.eat(TokenKind::Comma) && !self.eat(TokenKind::Terminator) {
                break;
            }
            if line_end && unclosed(self) {
                // The unclosed bracket was already reported.
                self.recovering = true;
                break;
            }
        }

        self.close(until);
        self.leave();
    }

    fn close(&mut self, kind: TokenKind) {
        if !self.eat(kind) {
            self.expected(&kind.to_string());
        }
    }

    fn invalid(&mut self) -> ParsedExpression {
        ParsedExpression::leaf(Expr::Invalid(self.token().span))
    }

    fn grow(&mut self, height: u32, expr: Expr) -> ParsedExpression {
        let height = height + 1;
        if height > EXPRESSION_HEIGHT_MAX {
            let message = format!(
                "the expression has too many operators in a row (limit: expression height, \
                 {EXPRESSION_HEIGHT_MAX})"
            );
            self.error(expr.span(), message);
            self.skip_to_end();
            return self.invalid();
        }
        ParsedExpression { expr, height }
    }
}
