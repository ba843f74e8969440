//! The parser.
//!
//! After an error, the parser suppresses further errors until the end of the current statement or
//! list element, so that each message describes a distinct problem. Unparsable expressions become
//! [`Expr::Invalid`], so the rest of the file can still be checked.

mod expression;

use std::collections::VecDeque;

use crate::ast::{Attribute, Block, BlockName, Body, Expr, File, Ident, Label, Statement};
use crate::diagnostic::{Diagnostic, Diagnostics, ERRORS_MAX};
use crate::lexer::{self, is_identifier};
use crate::source::{FILE_BYTES_MAX, MODULE_BYTES_MAX, SourceFile, Span};
use crate::token::{Token, TokenKind};

/// Maximum nesting depth of blocks, brackets and recursive operators. Each level uses stack space;
/// real files stay below ten.
pub const NESTING_MAX: usize = 64;

/// Maximum depth of an expression's tree, which bounds the recursion of everything that walks it.
/// Each term of a sum and each step of `a.b[0].c` adds a level.
pub const EXPRESSION_HEIGHT_MAX: u32 = 512;

/// Parses a file. The tree is complete only if there are no errors.
pub fn parse(source: &SourceFile) -> (File, Diagnostics) {
    parse_within(source, FILE_BYTES_MAX)
}

/// Like [`parse`], with the size limit of a module.
pub fn parse_module(source: &SourceFile) -> (File, Diagnostics) {
    parse_within(source, MODULE_BYTES_MAX)
}

fn parse_within(source: &SourceFile, bytes_max: usize) -> (File, Diagnostics) {
    if source.text().len() > bytes_max {
        let message = format!(
            "the file is too large: {} bytes (limit: file size, {bytes_max} bytes)",
            source.text().len(),
        );
        let diagnostic = Diagnostic::error(source, Span::default(), message);
        let file = File {
            source: source.clone(),
            body: Body::default(),
            comments: Vec::new(),
        };
        return (file, diagnostic.into());
    }

    let (lexed, diagnostics) = lexer::lex(source);
    parse_lexed(source, lexed, diagnostics)
}

/// Parses the result of [`lexer::lex`].
pub(crate) fn parse_lexed(
    source: &SourceFile,
    lexed: lexer::Lexed,
    diagnostics: Diagnostics,
) -> (File, Diagnostics) {
    let mut parser = Parser::new(source, lexed.tokens, diagnostics);
    let mut body = parser.body(TokenKind::End);
    body.span = Span::new(0, source.text().len() as u32);
    let file = File {
        source: source.clone(),
        body,
        comments: lexed.comments,
    };
    (file, parser.finish())
}

/// Parses a single expression.
pub fn parse_expression(source: &SourceFile) -> (Expr, Diagnostics) {
    let (lexed, diagnostics) = lexer::lex(source);
    let mut parser = Parser::new(source, lexed.tokens, diagnostics);
    let expression = parser.expression();
    parser.eat(TokenKind::Terminator);
    if parser.kind() != TokenKind::End {
        parser.expected("the end of the expression");
    }
    (expression, parser.finish())
}

struct Parser<'a> {
    source: &'a SourceFile,
    tokens: VecDeque<Token>,
    diagnostics: Diagnostics,
    /// Set after an error, and cleared once the parser has resynchronised.
    recovering: bool,
    /// The line of the last error. Further errors on that line are probably follow-on errors.
    error_line: u32,
    nesting: usize,
    /// The end offset of the last consumed token.
    previous_end: u32,
}

impl<'a> Parser<'a> {
    fn new(source: &'a SourceFile, tokens: Vec<Token>, diagnostics: Diagnostics) -> Self {
        let tokens = VecDeque::from(tokens);
        let recovering = false;
        let error_line = 0;
        let nesting = 0;
        let previous_end = 0;
        Self {
            source,
            tokens,
            diagnostics,
            recovering,
            error_line,
            nesting,
            previous_end,
        }
    }

    fn finish(mut self) -> Diagnostics {
        self.diagnostics.sort();
        self.diagnostics
    }

    /// Parses statements up to, but not including, the closing token.
    fn body(&mut self, until: TokenKind) -> Body {
        let start = self.token().span.start;
        let mut statements = Vec::new();
        let mut is_complete = true;
        while self.kind() != until && self.kind() != TokenKind::End {
            statements.extend(self.statement());
            let is_last = self.kind() == until;
            if !is_last && !self.recovering && self.kind() != TokenKind::Terminator {
                self.expected("the end of the line");
            }
            is_complete &= !self.recovering;
            if is_last {
                break;
            }
            self.recover();
            let ended = self.eat(TokenKind::Terminator) || self.starts_statement();
            if !ended && self.kind() != until {
                // Skip an unmatched closing bracket.
                self.advance();
                self.eat(TokenKind::Terminator);
            }
        }
        self.recovering = false;
        Body {
            statements,
            is_complete,
            span: Span::new(start, self.token().span.end),
        }
    }

    fn statement(&mut self) -> Option<Statement> {
        let first = self.identifier("an attribute or a block")?;
        let mut parts = vec![first];
        while self.eat(TokenKind::Dot) {
            parts.push(self.identifier("a name")?);
        }
        let name = BlockName { parts };
        let label = match self.kind() {
            TokenKind::String => Some(self.label()),
            _ => None,
        };

        match self.kind() {
            TokenKind::Assign => {
                self.advance();
                self.attribute(name, label.as_ref())
                    .map(Statement::Attribute)
            }
            TokenKind::LeftCurly => {
                let label = label.filter(|label| !label.text.is_empty());
                self.block(name, label).map(Statement::Block)
            }
            _ if name.parts.len() == 1 && label.is_none() => {
                self.expected(&format!("`=` or `{{` after `{}`", name.dotted()));
                None
            }
            _ => {
                self.expected(&format!("`{{` after `{}`", name.dotted()));
                None
            }
        }
    }

    fn label(&mut self) -> Label {
        let token = self.advance();
        let literal = self.source.slice(token.span);
        let text = literal.get(1..literal.len() - 1).unwrap_or("").to_owned();
        if !literal.starts_with('"') {
            self.error(token.span, "a block's label needs double quotes");
            self.recovering = false;
        } else if !text.is_empty() && !is_identifier(&text) {
            let message = format!(
                "a block's label must be an identifier (letters, digits and underscores), got \
                 {literal}"
            );
            self.error(token.span, message);
            self.recovering = false;
        }
        Label {
            text,
            span: token.span,
        }
    }

    fn attribute(&mut self, name: BlockName, label: Option<&Label>) -> Option<Attribute> {
        if name.parts.len() > 1 {
            let message = format!("the attribute name `{}` may not have dots", name.dotted());
            self.error(name.span(), message);
            self.recovering = false;
        } else if let Some(label) = label {
            self.error(
                label.span,
                "an attribute cannot have a label; remove the label, or the `=` if this is a block",
            );
            self.recovering = false;
        }
        let value = self.expression();
        let name = name.parts.into_iter().next()?;
        Some(Attribute { name, value })
    }

    fn block(&mut self, name: BlockName, label: Option<Label>) -> Option<Block> {
        if !self.enter() {
            return None;
        }
        let open = self.advance().span;
        let mut body = self.body(TokenKind::RightCurly);
        body.span.start = open.start;
        if self.kind() == TokenKind::RightCurly {
            self.advance();
        } else {
            let at = self.source.position(open.start);
            let note = format!("the block `{}` starts on line {}", name.dotted(), at.line);
            self.expected_with("`}`", Some(note));
        }
        self.leave();
        body.span.end = self.previous_end;
        let span = Span::new(name.span().start, self.previous_end);
        Some(Block {
            name,
            label,
            body,
            span,
        })
    }

    fn identifier(&mut self, wanted: &str) -> Option<Ident> {
        if self.kind() != TokenKind::Ident {
            self.expected(wanted);
            return None;
        }
        let span = self.advance().span;
        Some(Ident {
            text: self.source.slice(span).to_owned(),
            span,
        })
    }

    /// Skips to the end of the statement: a terminator, a line that looks like a new statement, or
    /// the enclosing closing bracket.
    fn recover(&mut self) {
        let recovering = std::mem::take(&mut self.recovering);
        self.skip(|parser| {
            parser.kind() == TokenKind::Terminator || (recovering && parser.starts_statement())
        });
    }

    /// Whether the next token starts a line that is almost certainly a new statement. This is
    /// needed because a line that ends with an operator has no terminator.
    fn starts_statement(&self) -> bool {
        let kind = |ahead: usize| self.tokens.get(ahead).map(|token| token.kind);
        let named = match kind(1) {
            Some(TokenKind::Assign | TokenKind::LeftCurly) => true,
            Some(TokenKind::String) => kind(2) == Some(TokenKind::LeftCurly),
            _ => false,
        };
        let start = self.token().span.start;
        named
            && kind(0) == Some(TokenKind::Ident)
            && self.source.line_of(start) > self.source.line_of(self.previous_end)
    }

    /// Skips balanced brackets until `found` matches or an enclosing bracket closes.
    fn skip(&mut self, found: impl Fn(&Self) -> bool) {
        let mut depth = 0usize;
        loop {
            match self.kind() {
                TokenKind::End => return,
                _ if depth == 0 && found(self) => return,
                TokenKind::LeftCurly | TokenKind::LeftBracket | TokenKind::LeftParen => depth += 1,
                TokenKind::RightCurly | TokenKind::RightBracket | TokenKind::RightParen => {
                    if depth == 0 {
                        return;
                    }
                    depth -= 1;
                }
                _ => {}
            }
            self.advance();
        }
    }

    /// Enters a nesting level. At the limit, it skips the rest of the file and returns `false`.
    fn enter(&mut self) -> bool {
        self.nesting += 1;
        if self.nesting <= NESTING_MAX {
            return true;
        }
        let span = self.token().span;
        self.error(
            span,
            format!("nested too deeply (limit: nesting, {NESTING_MAX} levels)"),
        );
        self.skip_to_end();
        false
    }

    fn leave(&mut self) {
        self.nesting -= 1;
    }

    fn skip_to_end(&mut self) {
        let end = self.source.text().len() as u32;
        self.tokens = [Token {
            kind: TokenKind::End,
            span: Span::new(end, end),
        }]
        .into();
        self.error_line = self.source.line_of(end);
        self.recovering = true;
    }

    fn token(&self) -> Token {
        *self
            .tokens
            .front()
            .expect("the End token is never consumed")
    }

    fn kind(&self) -> TokenKind {
        self.token().kind
    }

    fn advance(&mut self) -> Token {
        let token = self.token();
        if token.kind != TokenKind::End {
            self.tokens.pop_front();
            // A terminator belongs to the line that it ends.
            self.previous_end = match token.kind {
                TokenKind::Terminator => token.span.start,
                _ => token.span.end,
            };
        }
        token
    }

    fn eat(&mut self, kind: TokenKind) -> bool {
        let found = self.kind() == kind;
        if found {
            self.advance();
        }
        found
    }

    fn expected(&mut self, wanted: &str) {
        self.expected_with(wanted, None);
    }

    fn expected_with(&mut self, wanted: &str, note: Option<String>) {
        let token = self.token();
        if token.kind == TokenKind::Illegal {
            // The lexer already reported it.
            self.recovering = true;
            return;
        }
        let found = match token.kind {
            TokenKind::Ident => format!("`{}`", self.source.slice(token.span)),
            kind => kind.to_string(),
        };
        let before = self.diagnostics.len();
        self.error(token.span, format!("expected {wanted}, found {found}"));
        if let (Some(note), true) = (note, self.diagnostics.len() > before) {
            let last = std::mem::take(&mut self.diagnostics)
                .into_iter()
                .enumerate();
            let annotate = |(index, diagnostic): (usize, Diagnostic)| match index {
                index if index == before => diagnostic.with_note(note.clone()),
                _ => diagnostic,
            };
            self.diagnostics = last.map(annotate).collect();
        }
    }

    fn error(&mut self, span: Span, message: impl Into<String>) {
        let line = self.source.line_of(span.start);
        let echo = self.recovering || self.error_line == line;
        self.recovering = true;
        if echo {
            return;
        }
        self.error_line = line;
        self.diagnostics
            .push(Diagnostic::error(self.source, span, message));
        if self.diagnostics.len() >= ERRORS_MAX {
            let message = format!(
                "too many errors; the rest of the file was not checked (limit: errors, \
                 {ERRORS_MAX})"
            );
            self.diagnostics
                .push(Diagnostic::error(self.source, span, message));
            self.skip_to_end();
        }
    }
}
