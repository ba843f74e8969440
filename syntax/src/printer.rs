//! The formatter. Its output matches `alloy fmt` byte for byte.
//!
//! ```text
//! walk (token order) -> layout (comments, line breaks, indentation) -> columns (alignment) -> trim
//! ```
//!
//! It differs only where Alloy's formatter would change a file's meaning:
//! - Alloy realigns tabs and trims trailing whitespace inside strings. Strings that this would
//!   affect are preserved.
//! - Alloy re-escapes the escapes in quoted keys on every run. Keys are preserved.
//! - Alloy can move a comment across a token, so that the rest of a statement is commented out or
//!   moves to its own line. In that case, the exact source position of every token is used. If that
//!   does not help, the file is left unchanged.

mod columns;
mod layout;
mod trim;
mod walk;

use std::collections::HashSet;

use crate::ast::{Body, Expr, File, Statement};
use crate::lexer;
use crate::parser;
use crate::source::{FILE_BYTES_MAX, SourceFile};
use crate::token::{Token, TokenKind};

/// Formats a file, which must have parsed without errors.
pub fn print(file: &File) -> String {
    for mode in [PositionMode::Guessed, PositionMode::Exact] {
        let printed = render_preserving_strings(file, mode);
        if is_equivalent(&file.source, &SourceFile::new("", printed.as_str())) {
            return printed;
        }
    }
    file.source.text().to_owned()
}

/// How token positions are determined when comments are placed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PositionMode {
    /// Like Alloy: parentheses and field names are assumed to follow the previous token directly.
    Guessed,
    Exact,
}

/// Formats repeatedly, preserving more strings each time, until no string is altered.
fn render_preserving_strings(file: &File, mode: PositionMode) -> String {
    let mut verbatim = HashSet::new();
    let strings = string_literals(&file.body);
    loop {
        let mut text = render_file(file, &verbatim, mode);
        text.push('\n');
        let changed = altered_strings(&strings, &text);
        // This terminates because a preserved string cannot change.
        if changed.iter().all(|start| verbatim.contains(start)) {
            return text;
        }
        verbatim.extend(changed);
    }
}

fn render_file(file: &File, verbatim: &HashSet<u32>, mode: PositionMode) -> String {
    let laid_out = walk::file(file, verbatim, mode);
    let aligned = columns::align(&laid_out);
    let trimmed = trim::trim(&aligned);
    // The `KEEP` markers were the only invalid UTF-8, and they have been removed.
    String::from_utf8_lossy(&trimmed).into_owned()
}

/// Whether the output parses and has the same tokens and comments in the same order, ignoring
/// commas and terminators.
fn is_equivalent(source: &SourceFile, printed: &SourceFile) -> bool {
    let (before, _) = lexer::lex(source);
    let (after, errors) = lexer::lex(printed);
    let comments = |lexed: &lexer::Lexed| {
        let comments = lexed.comments.iter().flat_map(|group| &group.comments);
        comments
            .map(|comment| comment.text.clone())
            .collect::<Vec<_>>()
    };
    printed.text().len() <= FILE_BYTES_MAX
        && significant_words(source, &before.tokens).eq(significant_words(printed, &after.tokens))
        && comments(&before) == comments(&after)
        && !parser::parse_lexed(printed, after, errors).1.has_errors()
}

fn significant_words<'a>(
    source: &'a SourceFile,
    tokens: &'a [Token],
) -> impl Iterator<Item = &'a str> {
    let significant = |kind: TokenKind| {
        !matches!(
            kind,
            TokenKind::Comma | TokenKind::Terminator | TokenKind::End
        )
    };
    let word = move |pair: &'a [Token]| {
        let text = source.slice(pair[0].span);
        let next = pair.get(1).map(|next| next.kind);
        match (pair[0].kind, next) {
            // A key's quotes may change, and an empty label is removed.
            (TokenKind::String, Some(TokenKind::Assign)) => text.get(1..text.len() - 1),
            (TokenKind::String, Some(TokenKind::LeftCurly)) if text.len() == 2 => None,
            (kind, _) => Some(text).filter(|_| significant(kind)),
        }
    };
    (0..tokens.len()).filter_map(move |at| word(&tokens[at..tokens.len().min(at + 2)]))
}

/// Returns the start offsets of the strings that formatting altered.
fn altered_strings(strings: &[(u32, &str)], printed: &str) -> Vec<u32> {
    let fragile = |(_, text): &&(u32, &str)| text.bytes().any(|byte| matches!(byte, b'\t'..=0x0c));
    if !strings.iter().any(|string| fragile(&string)) {
        return Vec::new();
    }
    let (file, _) = parser::parse(&SourceFile::new("", printed));
    let after = string_literals(&file.body);
    let pairs = strings.iter().zip(after.iter());
    let different = pairs.filter(|((_, before), (_, after))| before != after);
    different.map(|((start, _), _)| *start).collect()
}

/// Returns the string literals of a body with their start offsets, in order.
fn string_literals(body: &Body) -> Vec<(u32, &str)> {
    let mut found = Vec::new();
    in_body(body, &mut found);
    found
}

fn in_body<'a>(body: &'a Body, found: &mut Vec<(u32, &'a str)>) {
    for statement in &body.statements {
        match statement {
            Statement::Attribute(attribute) => in_expr(&attribute.value, found),
            Statement::Block(block) => in_body(&block.body, found),
        }
    }
}

fn in_expr<'a>(expr: &'a Expr, found: &mut Vec<(u32, &'a str)>) {
    match expr {
        Expr::Literal(literal) if literal.kind == TokenKind::String => {
            found.push((literal.span.start, &literal.text));
        }
        Expr::Literal(_) | Expr::Ident(_) | Expr::Invalid(_) => {}
        Expr::Array(array) => array
            .elements
            .iter()
            .for_each(|element| in_expr(element, found)),
        Expr::Object(object) => object.fields.iter().for_each(|f| in_expr(&f.value, found)),
        Expr::Access(access) => in_expr(&access.value, found),
        Expr::Index(index) => {
            in_expr(&index.value, found);
            in_expr(&index.index, found);
        }
        Expr::Call(call) => {
            in_expr(&call.function, found);
            call.arguments
                .iter()
                .for_each(|argument| in_expr(argument, found));
        }
        Expr::Unary(unary) => in_expr(&unary.operand, found),
        Expr::Binary(binary) => {
            in_expr(&binary.left, found);
            in_expr(&binary.right, found);
        }
        Expr::Paren(paren) => in_expr(&paren.inner, found),
    }
}
