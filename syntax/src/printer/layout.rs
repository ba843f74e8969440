//! Interleaves tokens, whitespace and comments, with markers for alignment.
//!
//! Whitespace is buffered until the next token is known, because an intervening comment determines
//! its own spacing. If a token's source position is not known, it is assumed to follow the previous
//! token directly.
//!
//! In the output, a tab or vertical tab ends a column, a form feed is a line break that also ends
//! alignment, and text between two [`KEEP`] bytes is preserved verbatim.

use crate::ast::{Comment, CommentGroup};
use crate::source::SourceFile;

/// Delimits verbatim text. This byte never occurs in valid UTF-8.
pub(super) const KEEP: u8 = 0xFF;

/// Maximum number of consecutive line breaks to preserve, which allows one blank line.
const LINE_ENDS_MAX: u32 = 2;

/// Whitespace that is buffered until the next token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PendingSpace {
    Blank,
    /// The end of a column that is dropped if it is empty in all lines.
    Column,
    Newline,
    /// A line break that ends alignment.
    Break,
    Indent,
    Unindent,
}

/// A source position.
#[derive(Clone, Copy, Debug)]
struct SourcePosition {
    offset: u32,
    line: u32,
}

pub(super) struct LayoutWriter<'a> {
    source: &'a SourceFile,
    groups: std::iter::Peekable<std::slice::Iter<'a, CommentGroup>>,
    out: Vec<u8>,
    indent: usize,
    line_start: bool,
    waiting: Vec<Option<PendingSpace>>,
    /// The known or assumed position of the next token.
    next: SourcePosition,
    /// The end of the last token or comment.
    last: SourcePosition,
    /// Whether the last token is an integer, which a following dot would turn into a float.
    after_number: bool,
}

impl<'a> LayoutWriter<'a> {
    pub(super) fn new(source: &'a SourceFile, comments: &'a [CommentGroup]) -> Self {
        let start = SourcePosition { offset: 0, line: 1 };
        Self {
            source,
            groups: comments.iter().peekable(),
            out: Vec::new(),
            indent: 0,
            line_start: true,
            waiting: Vec::new(),
            next: start,
            last: start,
            after_number: false,
        }
    }

    /// Sets the source position of the next token.
    pub(super) fn at(&mut self, offset: u32) -> &mut Self {
        self.next = self.position_at(offset);
        self
    }

    /// Buffers whitespace before the next token.
    pub(super) fn space(&mut self, space: PendingSpace) -> &mut Self {
        self.waiting.push(Some(space));
        self.after_number = false;
        self
    }

    /// Writes an operator or a bracket.
    pub(super) fn sign(&mut self, text: &str) -> &mut Self {
        if self.after_number && text == "." {
            self.waiting.push(Some(PendingSpace::Blank));
        }
        self.word(text)
    }

    /// Writes a token.
    pub(super) fn word(&mut self, text: &str) -> &mut Self {
        self.write_word(text, false)
    }

    /// Writes a token verbatim.
    pub(super) fn verbatim(&mut self, text: &str) -> &mut Self {
        self.write_word(text, true)
    }

    /// Writes an integer.
    pub(super) fn number(&mut self, text: &str) -> &mut Self {
        self.word(text);
        self.after_number = true;
        self
    }

    /// Writes the remaining comments and returns the output.
    pub(super) fn finish(mut self) -> Vec<u8> {
        while let Some(group) = self.groups.next() {
            for comment in &group.comments {
                self.before_comment(comment, None);
                self.comment(comment);
            }
        }
        self.out
    }

    fn write_word(&mut self, text: &str, keep: bool) -> &mut Self {
        let next = self.next;
        if self
            .groups
            .peek()
            .is_some_and(|group| starts_by(group, next))
        {
            self.comments_before(next)
        } else {
            self.write_waiting(self.waiting.len())
        }
        self.write(next, text, keep);
        self.after_number = false;
        self
    }

    fn comments_before(&mut self, next: SourcePosition) {
        let mut last_comment = None;
        while let Some(group) = self.groups.next_if(|group| starts_by(group, next)) {
            for comment in &group.comments {
                self.before_comment(comment, Some(next));
                self.comment(comment);
                last_comment = Some(comment);
            }
        }
        if let Some(comment) = last_comment {
            self.after_comment(comment, next);
        }
    }

    /// Writes the whitespace before a comment.
    fn before_comment(&mut self, comment: &Comment, next: Option<SourcePosition>) {
        if self.out.is_empty() {
            return;
        }
        let line = self.source.line_of(comment.span.start);
        if line == self.last.line {
            // A trailing comment gets its own column; one between two tokens does not.
            let between = next.is_some_and(|next| next.line == line);
            self.write_space(if between { b' ' } else { b'\t' }, 1);
            return;
        }

        // For a comment on its own line, apply the indentation, drop the first other whitespace,
        // and keep the rest buffered.
        let indents = |space: &Option<PendingSpace>| {
            matches!(space, Some(PendingSpace::Indent | PendingSpace::Unindent))
        };
        if let Some(first) = self.waiting.iter().position(|space| !indents(space)) {
            self.waiting[first] = None;
            self.write_waiting(first);
        }

        let lines = line.saturating_sub(self.last.line);
        if lines > 0 {
            self.write_space(b'\x0c', lines.min(LINE_ENDS_MAX));
        }
    }

    fn comment(&mut self, comment: &Comment) {
        let position = self.position_at(comment.span.start);
        self.write(position, &comment.text, true);
    }

    /// Writes the whitespace after a comment.
    fn after_comment(&mut self, comment: &Comment, next: SourcePosition) {
        let end = comment.span.start + comment.text.len() as u32 - 1;
        if comment.text.starts_with("/*") && next.line == self.source.line_of(end) {
            self.write_space(b' ', 1);
        }
        let lines = next.line.saturating_sub(self.last.line);
        let breaks = self.waiting.contains(&Some(PendingSpace::Break));
        for space in &mut self.waiting {
            if !matches!(space, Some(PendingSpace::Indent | PendingSpace::Unindent)) {
                *space = None;
            }
        }
        self.write_waiting(self.waiting.len());
        if lines > 0 {
            let line_end = if breaks { b'\x0c' } else { b'\n' };
            self.write_space(line_end, lines.min(LINE_ENDS_MAX));
        }
    }

    /// Flushes the first `count` buffered whitespace items.
    fn write_waiting(&mut self, count: usize) {
        let rest = self.waiting.split_off(count);
        for space in std::mem::replace(&mut self.waiting, rest)
            .into_iter()
            .flatten()
        {
            match space {
                PendingSpace::Blank => self.write_space(b' ', 1),
                PendingSpace::Column => self.write_space(b'\x0b', 1),
                PendingSpace::Newline => self.write_space(b'\n', 1),
                PendingSpace::Break => self.write_space(b'\x0c', 1),
                PendingSpace::Indent => self.indent += 1,
                PendingSpace::Unindent => self.indent = self.indent.saturating_sub(1),
            }
        }
    }

    fn write_space(&mut self, byte: u8, count: u32) {
        self.write_indent();
        self.out.extend(std::iter::repeat_n(byte, count as usize));
        self.line_start = matches!(byte, b'\n' | b'\x0c');
    }

    fn write(&mut self, position: SourcePosition, text: &str, keep: bool) {
        self.write_indent();
        if keep {
            self.out.push(KEEP);
        }
        self.out.extend_from_slice(text.as_bytes());
        if keep {
            self.out.push(KEEP);
        }
        self.line_start = false;
        let lines = text
            .bytes()
            .filter(|byte| matches!(byte, b'\n' | b'\x0c'))
            .count() as u32;
        self.last = SourcePosition {
            offset: position.offset + text.len() as u32,
            line: position.line + lines,
        };
        self.next = self.last;
    }

    fn write_indent(&mut self) {
        if self.line_start {
            self.out.extend(std::iter::repeat_n(b'\t', self.indent));
        }
    }

    fn position_at(&self, offset: u32) -> SourcePosition {
        SourcePosition {
            offset,
            line: self.source.line_of(offset),
        }
    }
}

fn starts_by(group: &CommentGroup, next: SourcePosition) -> bool {
    group
        .comments
        .first()
        .is_some_and(|comment| comment.span.start <= next.offset)
}
