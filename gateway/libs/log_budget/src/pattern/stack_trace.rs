//! Finds the exceptions in a stack trace, and skips its frames.

use std::iter::once;

/// The rest of a longer cause is ignored.
const CAUSE_BYTES_MAX: usize = 1024;

/// These introduce a cause in Java, .NET, Node.js, Logback and PHP.
const CAUSE_MARKERS: &[&str] = &["Caused by:", "--->", "[cause]:", "Wrapped by:", "Next "];

/// The first and the last exception of a chain. Some languages print the root cause first, and
/// others last.
#[derive(Debug, Default)]
pub(crate) struct CauseChain {
    pub(super) first: String,
    /// Empty if there is only one.
    pub(super) last: String,
}

impl CauseChain {
    /// The exceptions in `text`, which may be a stack trace or only a message.
    pub(super) fn from_text(text: &str) -> Self {
        let mut chain = Self::default();
        let mut cause = String::new();
        let (mut has_marker, mut is_marked) = (false, false);
        for line in without_frames(text).chain(once(None)) {
            let marked = line.and_then(strip_marker);
            if line.is_none() || marked.is_some() {
                // Other text after a marked cause is context that the logger has appended.
                if is_marked || !has_marker {
                    chain.push(&cause);
                }
                cause.clear();
                is_marked = marked.is_some();
                has_marker |= is_marked;
            }
            if let Some(line) = marked.or(line).filter(|_| cause.len() < CAUSE_BYTES_MAX) {
                cause.extend([truncate(line), "\n"]);
            }
        }
        chain
    }

    pub(super) fn push(&mut self, cause: &str) {
        let cause = truncate(cause.trim());
        if cause.contains(char::is_alphabetic) && cause != self.first {
            let slot = if self.first.is_empty() {
                &mut self.first
            } else {
                &mut self.last
            };
            cause.clone_into(slot);
        }
    }

    pub(super) fn append(&mut self, later: &Self) {
        self.push(&later.first);
        self.push(&later.last);
    }

    pub(super) fn contains(&self, text: &str) -> bool {
        self.first.contains(text) || self.last.contains(text)
    }
}

/// Returns the first line and the rest, if the rest has frames or a cause.
pub(super) fn split_stack_trace(text: &str) -> Option<(&str, &str)> {
    let (first, rest) = text.split_once('\n')?;
    without_frames(rest)
        .any(|line| line.is_none_or(|line| line.starts_with(CAUSE_MARKERS[0])))
        .then_some((first, rest))
}

fn truncate(text: &str) -> &str {
    &text[..text.floor_char_boundary(CAUSE_BYTES_MAX)]
}

fn strip_marker(line: &str) -> Option<&str> {
    CAUSE_MARKERS
        .iter()
        .find_map(|marker| line.strip_prefix(marker))
}

/// The trimmed lines of `text`, with `None` for those that belong to a frame.
fn without_frames(text: &str) -> impl Iterator<Item = Option<&str>> {
    let next_lines = text.lines().skip(1).chain(once(""));
    let mut frame_indent = 0;
    text.lines().zip(next_lines).map(move |(line, next)| {
        let content = line.trim_start();
        let indent = line.len() - content.len();
        // Source code and suppressed exceptions are indented at least as far as their frame.
        if frame_indent > 0 && indent >= frame_indent {
            return None;
        }
        let is_frame = is_frame(content, indent, next);
        frame_indent = if is_frame { indent } else { 0 };
        (!is_frame).then_some(content.trim_end())
    })
}

fn is_frame(content: &str, indent: usize, next: &str) -> bool {
    let starts_with = |prefix: &str| content.starts_with(prefix);
    let is_go_location = |line: &str| line.starts_with(['\t', '/']) && line.contains(".go:");
    // Java, .NET, Node.js and Rust
    starts_with("at ") && (indent > 0 || content.contains('('))
        || starts_with("... ") && content.contains(|part: char| part.is_ascii_digit())
        || starts_with("--- End of ")
        // Python
        || starts_with("Traceback (most recent call last)")
        || starts_with("File \"")
        // Ruby
        || indent > 0 && content.contains(".rb:") && content.contains(":in ")
        // PHP
        || starts_with("Stack trace:")
        || matches!(content.as_bytes(), [b'#', b'0'..=b'9', ..])
        // Go prints a function, and then its location.
        || starts_with("goroutine ") && content.ends_with("]:")
        || indent > 0 && content.contains(".go:")
        || is_go_location(next)
}
