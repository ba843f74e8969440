//! Determines the syntactic context of a cursor position. It uses tokens only, because a document
//! that is being edited often does not parse.

use syntax::{FieldKind, Schema, SourceFile, Span, Token, TokenKind, lex};

use crate::{graph::structural, registry::REGISTRY};

/// The block in a `foreach` that holds the repeated components.
pub(super) const TEMPLATE: &str = "template";

/// The context of a cursor position.
#[derive(Debug, Default)]
pub(super) struct CursorContext {
    /// The enclosing blocks, outermost first.
    pub(super) blocks: Vec<EnclosingBlock>,
    /// The attribute whose value contains the cursor.
    pub(super) attribute: Option<String>,
    /// The dotted name that contains the cursor or ends at it.
    pub(super) word: Span,
    /// Whether the cursor is in a string.
    pub(super) in_string: bool,
    /// Whether the cursor is in a comment.
    pub(super) in_comment: bool,
}

/// An enclosing block.
#[derive(Debug)]
pub(super) struct EnclosingBlock {
    /// The block name, such as `otelcol.exporter.otlp`.
    pub(super) name: String,
    /// The name with its label, such as `otelcol.exporter.otlp.default`.
    pub(super) id: String,
}

/// The construct that an open bracket belongs to.
enum OpenBracket {
    Block,
    Value,
}

impl CursorContext {
    /// Returns the context at an offset.
    pub(super) fn at(source: &SourceFile, offset: u32) -> Self {
        let (lexed, _) = lex(source);
        let mut comments = lexed.comments.iter().flat_map(|group| &group.comments);
        let mut context = Self {
            word: word_at(source, offset),
            in_comment: comments.any(|comment| {
                // A line comment includes the position after its last character.
                let last = if comment.text.starts_with("/*") {
                    comment.span.last()
                } else {
                    comment.span.end
                };
                comment.span.start < offset && offset <= last
            }),
            ..Self::default()
        };

        let mut open = Vec::new();
        let mut statement: Vec<Token> = Vec::new();
        for token in lexed.tokens {
            let text = source.slice(token.span);
            let is_closed = text.len() > 1 && text.ends_with('"');
            let last = if is_closed {
                token.span.last()
            } else {
                token.span.end
            };
            if text.starts_with('"') && token.span.start < offset && offset <= last {
                context.in_string = true;
                context.word = Span::new(token.span.start + 1, offset);
                break;
            }
            if token.span.start >= context.word.start {
                break;
            }
            context.push_token(source, token, &mut open, &mut statement);
        }
        context
    }

    fn push_token(
        &mut self,
        source: &SourceFile,
        token: Token,
        open: &mut Vec<OpenBracket>,
        statement: &mut Vec<Token>,
    ) {
        let in_value = matches!(open.last(), Some(OpenBracket::Value));
        match token.kind {
            TokenKind::LeftCurly if self.attribute.is_none() && !in_value => {
                self.blocks.push(enclosing_block(source, statement));
                open.push(OpenBracket::Block);
                statement.clear();
            }
            TokenKind::LeftCurly | TokenKind::LeftBracket | TokenKind::LeftParen => {
                open.push(OpenBracket::Value);
            }
            TokenKind::RightCurly | TokenKind::RightBracket | TokenKind::RightParen => {
                if let Some(OpenBracket::Block) = open.pop() {
                    self.blocks.pop();
                    self.attribute = None;
                    statement.clear();
                }
            }
            TokenKind::Terminator if !in_value => {
                self.attribute = None;
                statement.clear();
            }
            TokenKind::Assign if !in_value => {
                let name = statement
                    .last()
                    .map(|name| source.slice(name.span).to_owned());
                self.attribute = name;
            }
            _ if !in_value => statement.push(token),
            _ => {}
        }
    }

    /// Splits the enclosing blocks into scopes (`declare`, and `foreach` with its template) and the
    /// blocks inside them.
    pub(super) fn split(&self) -> (&[EnclosingBlock], &[EnclosingBlock]) {
        let mut spaces = 0;
        loop {
            let name = |at: usize| self.blocks.get(at).map(|block| block.name.as_str());
            match (name(spaces), name(spaces + 1)) {
                (Some("declare"), _) => spaces += 1,
                (Some("foreach"), Some(TEMPLATE)) => spaces += 2,
                _ => return self.blocks.split_at(spaces),
            }
        }
    }

    /// Returns the enclosing component or other top-level block.
    pub(super) fn owner(&self) -> Option<&EnclosingBlock> {
        self.split().1.first()
    }

    /// Returns the schema of the innermost block.
    pub(super) fn schema(&self) -> Option<&'static Schema> {
        let (_, inside) = self.split();
        let owner = inside.first()?;
        let mut schema = match REGISTRY.definition(&owner.name) {
            Some(definition) => (definition.arguments)(),
            None => structural(&owner.name)?,
        };
        for block in &inside[1..] {
            let FieldKind::Block { schema: inner, .. } = schema.field(&block.name)?.kind else {
                return None;
            };
            schema = inner();
        }
        Some(schema)
    }
}

fn enclosing_block(source: &SourceFile, statement: &[Token]) -> EnclosingBlock {
    let mut name = String::new();
    let mut id = String::new();
    for token in statement {
        let text = source.slice(token.span);
        if token.kind == TokenKind::String {
            id = format!("{name}.{}", text.trim_matches('"'));
        } else {
            name.push_str(text);
        }
    }
    if id.is_empty() {
        id.clone_from(&name);
    }
    EnclosingBlock { name, id }
}

/// Returns the dotted name at an offset.
fn word_at(source: &SourceFile, offset: u32) -> Span {
    let text = source.text();
    let offset = offset as usize;
    let (before, after) = text.split_at(offset.min(text.len()));
    let is_part = |letter: char| letter.is_alphanumeric() || letter == '_' || letter == '.';
    let start = before.trim_end_matches(is_part).len();
    let end = text.len() - after.trim_start_matches(is_part).len();
    Span::new(start as u32, end as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the context at the `|` in the text.
    fn context_at_marker(text: &str) -> (String, Option<String>, String, bool) {
        let offset = text.find('|').unwrap();
        let source = SourceFile::new("t", text.replacen('|', "", 1));
        let context = CursorContext::at(&source, offset as u32);
        let ids: Vec<_> = context
            .blocks
            .iter()
            .map(|block| block.id.as_str())
            .collect();
        let word = source.slice(context.word).to_owned();
        (ids.join(" "), context.attribute, word, context.in_string)
    }

    #[test]
    fn finds_context_in_incomplete_text() {
        for (text, ids, attribute, word, in_string) in [
            ("|", "", None, "", false),
            ("otelcol.exp|", "", None, "otelcol.exp", false),
            ("a.b \"c\" {\n\tcli|\n}", "a.b.c", None, "cli", false),
            (
                "a.b \"c\" {\n\td {\n\t\te = |\n",
                "a.b.c d",
                Some("e"),
                "",
                false,
            ),
            (
                "a.b \"c\" {\n\td { }\n\te = [x.y, z.|]\n}",
                "a.b.c",
                Some("e"),
                "z.",
                false,
            ),
            (
                "a.b \"c\" {\n\te = { x = [1] }\n\tf|",
                "a.b.c",
                None,
                "f",
                false,
            ),
            (
                "a.b \"c\" {\n\te = \"gz|\"\n}",
                "a.b.c",
                Some("e"),
                "gz",
                true,
            ),
            (
                "a.b \"c\" {\n\te = \"gz|\n}",
                "a.b.c",
                Some("e"),
                "gz",
                true,
            ),
            ("a.b \"c|\" {\n}", "", None, "c", true),
            ("a \"b\" {\n}\nlog|ging {", "", None, "logging", false),
            (
                "a \"b\" {\n\tx = f(1,\n\t\ty|",
                "a.b",
                Some("x"),
                "y",
                false,
            ),
        ] {
            let attribute = attribute.map(str::to_owned);
            let expected = (ids.to_owned(), attribute, word.to_owned(), in_string);
            assert_eq!(context_at_marker(text), expected, "{text}");
        }
    }
}
