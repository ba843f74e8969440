//! Groups the lines of a source into entries.

use std::collections::VecDeque;

use regex::Regex;

/// Settings of a [`EntrySplitter`].
#[derive(Clone, Debug)]
pub struct SplitConfig {
    /// How entries are delimited.
    pub boundary: EntryBoundary,
    /// Whether the text that matches the pattern is removed.
    pub omits_pattern: bool,
    /// Whether leading whitespace is preserved.
    pub keeps_leading: bool,
    /// Whether trailing whitespace is preserved.
    pub keeps_trailing: bool,
    /// Maximum size of an entry.
    pub bytes_max: usize,
    /// Whether the rest of a longer entry is discarded, instead of becoming further entries.
    pub truncates: bool,
}

/// The delimiter of entries.
#[derive(Clone, Debug, Default)]
pub enum EntryBoundary {
    /// Each line is an entry.
    #[default]
    Line,
    /// A pattern that matches the start of an entry.
    Start(Regex),
    /// A pattern that matches the end of an entry.
    End(Regex),
}

/// The text of an entry, and the numbers of its first and last line.
pub type Piece = (String, (u64, u64));

/// Buffers the lines of one source until they form an entry.
#[derive(Debug, Default)]
pub struct EntrySplitter {
    text: String,
    /// Length of the prefix of `text` that was already returned. It is removed when the next line is added.
    consumed: usize,
    /// End offset in `text` and number of each pending line.
    ends: VecDeque<(usize, u64)>,
    /// Length of the pending text when it was last searched in full without finding an entry.
    searched: usize,
    /// Whether the pending text may continue an entry that was truncated.
    is_truncated: bool,
    /// Whether an entry has exceeded the maximum size.
    has_cut: bool,
}

/// Number of trailing lines that are searched for a boundary after each new line.
const RECENT_LINES: usize = 4;

impl SplitConfig {
    fn trimmed<'t>(&self, text: &'t str) -> &'t str {
        const WHITESPACE: [char; 4] = ['\r', '\n', '\t', ' '];

        // Most lines have nothing to trim, which shows without decoding characters.
        if let [b'!'..=u8::MAX, .., b'!'..=u8::MAX] = text.as_bytes() {
            return text;
        }

        let text = if self.keeps_leading {
            text
        } else {
            text.trim_start_matches(WHITESPACE)
        };
        if self.keeps_trailing {
            text
        } else {
            text.trim_end_matches(WHITESPACE)
        }
    }

    fn starts_entry(&self, text: &str) -> bool {
        let EntryBoundary::Start(pattern) = &self.boundary else {
            return false;
        };
        pattern
            .find(text)
            .is_some_and(|start| text[..start.start()].trim().is_empty())
    }

    /// Returns the range of the first entry in `text`, and the offset of the next one.
    fn first(&self, text: &str, is_all: bool) -> Option<((usize, usize), usize)> {
        match &self.boundary {
            EntryBoundary::Line => {
                let end = text.find('\n');
                let without_cr = |end: usize| end - usize::from(text[..end].ends_with('\r'));
                let end = end.map(|end| ((0, without_cr(end)), end + 1));
                end.or((is_all && !text.is_empty()).then_some(((0, text.len()), text.len())))
            }
            EntryBoundary::Start(pattern) => {
                let rest = (is_all && !text.is_empty()).then_some(text.len());
                let Some(first) = pattern.find(text) else {
                    return rest.map(|end| ((0, end), end));
                };
                // Text before the first match is an entry too, unless it is only whitespace.
                if !text[..first.start()].trim().is_empty() {
                    return Some(((0, first.start()), first.start()));
                }
                let start = if self.omits_pattern {
                    first.end()
                } else {
                    first.start()
                };
                let from = first.end().max(first.start() + 1);
                let from = (from..=text.len()).find(|at| text.is_char_boundary(*at))?;
                let next = pattern.find_at(text, from).map(|next| next.start());
                next.or(rest).map(|next| ((start, next), next))
            }
            EntryBoundary::End(pattern) => match pattern.find(text).filter(|found| found.end() > 0)
            {
                // The match may grow with more input.
                Some(found) if found.end() == text.len() && !is_all && !text.ends_with('\n') => {
                    None
                }
                Some(found) => {
                    let end = if self.omits_pattern {
                        found.start()
                    } else {
                        found.end()
                    };
                    Some(((0, end), found.end()))
                }
                None => (is_all && !text.is_empty()).then_some(((0, text.len()), text.len())),
            },
        }
    }
}

impl EntrySplitter {
    /// Frees the memory of returned entries if possible, and returns the bytes that remain.
    pub fn shrink(&mut self) -> usize {
        if self.consumed == self.text.len() && self.ends.is_empty() {
            *self = Self {
                is_truncated: self.is_truncated,
                has_cut: self.has_cut,
                ..Self::default()
            };
        }
        self.text.shrink_to(4 * self.text.len());
        self.text.len()
    }

    /// Appends a line. Line numbers must not decrease.
    pub fn push(&mut self, line: &str, number: u64) {
        if self.consumed > 0 {
            let consumed = std::mem::take(&mut self.consumed);
            self.text.drain(..consumed);
            self.ends.iter_mut().for_each(|(end, _)| *end -= consumed);
        }
        self.text.push_str(line);
        self.text.push('\n');
        self.ends.push_back((self.text.len(), number));
    }

    /// Appends a line, and adds the entries that it completes to `pieces`. A line that is an entry
    /// by itself is not copied.
    pub fn split_line(
        &mut self,
        config: &SplitConfig,
        line: String,
        number: u64,
        pieces: &mut Vec<Piece>,
    ) {
        let is_entry = matches!(config.boundary, EntryBoundary::Line)
            && self.ends.is_empty()
            && (1..=config.bytes_max).contains(&line.len())
            && config.trimmed(&line).len() == line.len()
            && memchr::memchr2(b'\n', b'\r', line.as_bytes()).is_none();
        if is_entry {
            return pieces.push((line, (number, number)));
        }

        self.push(&line, number);
        pieces.extend(std::iter::from_fn(|| self.next(config, false)));
    }

    /// Whether an entry was split or truncated at the maximum size since the last call.
    pub fn take_cut(&mut self) -> bool {
        std::mem::take(&mut self.has_cut)
    }

    /// The number of the first line that is still buffered.
    #[must_use]
    pub fn first_line(&self) -> Option<u64> {
        self.ends.front().map(|(_, number)| *number)
    }

    /// Returns the next complete entry. With `is_all`, the remaining text counts as complete.
    pub fn next(&mut self, split: &SplitConfig, is_all: bool) -> Option<Piece> {
        if !is_all && !self.may_have_entry(split) {
            return None;
        }
        loop {
            let pending = &self.text[self.consumed..];
            let first = split.first(pending, is_all);
            let ((start, end), next) = match first {
                Some(first) if first.0.1 - first.0.0 <= split.bytes_max => first,
                None if pending.len() <= split.bytes_max => {
                    self.searched = pending.len();
                    return None;
                }
                _ => {
                    self.has_cut = true;
                    let start = first.map_or(0, |((start, _), _)| start);
                    let end = pending.floor_char_boundary(start + split.bytes_max.max(4));
                    let entry_end = first.map_or(pending.len(), |(_, next)| next);
                    ((start, end), if split.truncates { entry_end } else { end })
                }
            };
            let is_remainder = self.is_truncated && !split.starts_entry(pending);
            self.is_truncated = split.truncates && first.is_none();

            let text = if is_remainder {
                String::new()
            } else {
                split.trimmed(&pending[start..end]).to_owned()
            };
            let lines = self.cut(self.consumed + next);
            // Skip the rest of the line if it is only whitespace.
            if let Some((end, number)) = self.ends.front().copied()
                && lines.is_some_and(|(_, last)| last == number)
                && self.text[self.consumed..end].trim_start().is_empty()
            {
                self.cut(end);
            }
            if !text.is_empty() {
                return Some((text, lines?));
            }
            if self.consumed == self.text.len() {
                return None;
            }
        }
    }

    /// A cheap test that avoids searching a long entry again after every line, which would be quadratic.
    ///
    /// A match that spans more than [`RECENT_LINES`] lines is found by the full search that runs whenever the pending text has
    /// doubled, or when it is flushed.
    fn may_have_entry(&self, split: &SplitConfig) -> bool {
        let (EntryBoundary::Start(pattern) | EntryBoundary::End(pattern)) = &split.boundary else {
            return true;
        };
        let pending = self.text.len() - self.consumed;
        if pending >= 2 * self.searched || pending > split.bytes_max {
            return true;
        }
        let recent = self.ends.iter().rev().nth(RECENT_LINES);
        recent.is_none_or(|(start, _)| pattern.is_match_at(&self.text, *start))
    }

    /// Consumes the text up to offset `length`, and returns the numbers of its first and last line.
    fn cut(&mut self, length: usize) -> Option<(u64, u64)> {
        let (_, first) = *self.ends.front()?;
        let mut last = first;
        while let Some((end, number)) = self.ends.front() {
            last = *number;
            if *end > length {
                break;
            }
            let is_last = *end == length;
            self.ends.pop_front();
            if is_last {
                break;
            }
        }
        self.consumed = length;
        self.searched = 0;
        Some((first, last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(boundary: EntryBoundary) -> SplitConfig {
        SplitConfig {
            boundary,
            omits_pattern: false,
            keeps_leading: false,
            keeps_trailing: false,
            bytes_max: 20,
            truncates: false,
        }
    }

    proptest::proptest! {
        #[test]
        fn unbuffered_lines_equal_buffered_ones(
            lines in proptest::collection::vec("[a-fé \r\n]{0,8}", 0..12),
            keeps_leading: bool,
            keeps_trailing: bool,
            truncates: bool,
        ) {
            let defaults = SplitConfig { bytes_max: 6, ..split(EntryBoundary::Line) };
            let config = SplitConfig { keeps_leading, keeps_trailing, truncates, ..defaults };
            let mut fast = EntrySplitter::default();
            let mut general = EntrySplitter::default();

            for (number, line) in (1..).zip(lines) {
                general.push(&line, number);
                let expected: Vec<_> = std::iter::from_fn(|| general.next(&config, false)).collect();

                let mut pieces = Vec::new();
                fast.split_line(&config, line, number, &mut pieces);
                proptest::prop_assert_eq!(pieces, expected);
                proptest::prop_assert_eq!(fast.first_line(), general.first_line());
            }
        }
    }

    #[test]
    fn truncation_discards_the_rest_of_a_multiline_entry() {
        let config = SplitConfig {
            truncates: true,
            bytes_max: 6,
            ..split(start("^#"))
        };
        let mut splitter = EntrySplitter::default();
        let mut entries = Vec::new();
        for (number, line) in (1..).zip(["#1", "long line", "more text", "x", "#2 is long", "#3"]) {
            splitter.push(line, number);
            entries.extend(
                std::iter::from_fn(|| splitter.next(&config, number == 6)).map(|(text, _)| text),
            );
        }
        assert_eq!(entries, ["#1\nlon", "#2 is", "#3"]);
    }

    fn start(pattern: &str) -> EntryBoundary {
        EntryBoundary::Start(Regex::new(&format!("(?m){pattern}")).unwrap())
    }

    fn end(pattern: &str) -> EntryBoundary {
        EntryBoundary::End(Regex::new(&format!("(?m){pattern}")).unwrap())
    }

    /// Returns the entries completed by `lines`, and those returned by the final flush.
    fn split_lines(split: &SplitConfig, lines: &[&str]) -> (Vec<Piece>, Vec<Piece>) {
        let mut splitter = EntrySplitter::default();
        let mut found = Vec::new();
        for (number, line) in (1..).zip(lines) {
            splitter.push(line, number);
            found.extend(std::iter::from_fn(|| splitter.next(split, false)));
        }
        let rest = std::iter::from_fn(|| splitter.next(split, true)).collect();
        assert_eq!(splitter.first_line(), None);
        (found, rest)
    }

    fn to_pieces(pieces: &[(&str, u64, u64)]) -> Vec<Piece> {
        let pieces = pieces.iter();
        pieces
            .map(|(text, first, last)| ((*text).to_owned(), (*first, *last)))
            .collect()
    }

    #[test]
    fn lines_are_trimmed() {
        let (found, rest) = split_lines(&split(EntryBoundary::Line), &["a", "", "  b\t", "c d"]);
        assert_eq!(found, to_pieces(&[("a", 1, 1), ("b", 3, 3), ("c d", 4, 4)]));
        assert!(rest.is_empty());
        let untrimmed = SplitConfig {
            keeps_leading: true,
            keeps_trailing: true,
            ..split(EntryBoundary::Line)
        };
        assert_eq!(
            split_lines(&untrimmed, &["  b "]).0,
            to_pieces(&[("  b ", 1, 1)])
        );
    }

    #[test]
    fn start_pattern_delimits_entries() {
        let lines = ["x", "LOG 1", " at a", "LOG 2 LOG 3", "LOG 4"];
        let (found, rest) = split_lines(&split(start("LOG")), &lines);
        let expected = [
            ("x", 1, 1),
            ("LOG 1\n at a", 2, 3),
            ("LOG 2", 4, 4),
            ("LOG 3", 4, 4),
        ];
        assert_eq!(
            (found, rest),
            (to_pieces(&expected), to_pieces(&[("LOG 4", 5, 5)]))
        );
        let omits = SplitConfig {
            omits_pattern: true,
            ..split(start("^LOG"))
        };
        let (found, rest) = split_lines(&omits, &["LOG 1", "b", "LOG 2"]);
        assert_eq!(
            (found, rest),
            (to_pieces(&[("1\nb", 1, 2)]), to_pieces(&[("2", 3, 3)]))
        );
    }

    #[test]
    fn end_pattern_delimits_entries() {
        let lines = ["a", "b;c;", "d"];
        let (found, rest) = split_lines(&split(end(";")), &lines);
        assert_eq!(
            (found, rest),
            (
                to_pieces(&[("a\nb;", 1, 2), ("c;", 2, 2)]),
                to_pieces(&[("d", 3, 3)])
            )
        );
    }

    #[test]
    fn long_entries_are_split_at_character_boundaries() {
        let long = "0123456789012345678ä-end";
        let (found, _) = split_lines(&split(EntryBoundary::Line), &[long]);
        assert_eq!(
            found,
            to_pieces(&[("0123456789012345678", 1, 1), ("ä-end", 1, 1)])
        );
        let (found, rest) =
            split_lines(&split(start("^LOG")), &["LOG 12345678", "0123456789", "x"]);
        assert_eq!(found, to_pieces(&[("LOG 12345678\n0123456", 1, 2)]));
        assert_eq!(rest, to_pieces(&[("789\nx", 2, 3)]));
    }

    #[test]
    fn carriage_returns_are_visible_to_patterns() {
        let lines = ["a\r", "END\r", "b\r", "END\r"];
        let (found, _) = split_lines(&split(end(r"END\r\n")), &lines);
        assert_eq!(found, to_pieces(&[("a\r\nEND", 1, 2), ("b\r\nEND", 3, 4)]));
        let untrimmed = SplitConfig {
            keeps_trailing: true,
            ..split(EntryBoundary::Line)
        };
        assert_eq!(
            split_lines(&untrimmed, &["a \r"]).0,
            to_pieces(&[("a ", 1, 1)])
        );
    }

    #[test]
    fn long_entries_are_searched_a_logarithmic_number_of_times() {
        let split = SplitConfig {
            bytes_max: 1 << 20,
            ..split(start(r"^\S"))
        };
        let mut splitter = EntrySplitter::default();
        let mut searches = 0;
        for number in 1..=4096 {
            splitter.push(if number == 1 { "first" } else { " more" }, number);
            searches += usize::from(splitter.may_have_entry(&split));
            assert_eq!(splitter.next(&split, false), None);
        }
        assert!(searches < 20, "{searches}");
        splitter.push("second", 4097);
        assert_eq!(splitter.next(&split, false).unwrap().1, (1, 4096));
    }

    #[test]
    fn matches_across_many_lines_are_found() {
        let split = SplitConfig {
            bytes_max: 1000,
            ..split(end(r"(?s)<.*?>"))
        };
        let lines = ["<", "1", "2", "3", "4", "5", "6", "7", "8", ">", "x"];
        let (found, rest) = split_lines(&split, &lines);
        let expected = [("<\n1\n2\n3\n4\n5\n6\n7\n8\n>", 1, 10), ("x", 11, 11)];
        assert_eq!([found, rest].concat(), to_pieces(&expected));
    }
}
