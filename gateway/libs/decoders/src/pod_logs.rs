//! Splits a container log from the API server into timestamped lines.

use gocompat::time::parse_rfc3339;

/// Longer lines are split, so that output without newlines cannot exhaust memory.
pub const LINE_BYTES_MAX: usize = 2 << 20;

/// Longer kubelet messages are truncated.
const MESSAGE_BYTES_MAX: usize = 512;

/// A line with its Unix time in nanoseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimestampedLine {
    pub time: u64,
    pub line: String,
}

/// An incremental decoder.
#[derive(Debug, Default)]
pub struct LineDecoder {
    buffer: Vec<u8>,
    start: usize,
    /// The buffer has no newline before this offset.
    searched: usize,
    /// The timestamp of a split line, for its remainder.
    cut: Option<u64>,
    /// Lines without a timestamp, which are error messages from the kubelet.
    pub messages: Vec<String>,
    /// Whether a line was split at [`LINE_BYTES_MAX`].
    pub has_split: bool,
}

impl LineDecoder {
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Frees the returned lines, because the container may now be silent for a long time.
    fn compact(&mut self) {
        self.buffer.drain(..self.start);
        self.searched -= self.start;
        self.start = 0;
        self.buffer.shrink_to(2 * self.buffer.len());
    }

    /// Returns the next complete or oversized line.
    pub fn next_line(&mut self) -> Option<TimestampedLine> {
        loop {
            let end = self.buffer[self.searched..]
                .iter()
                .position(|byte| *byte == b'\n');
            let (end, next) = match end {
                Some(end) => (self.searched + end, self.searched + end + 1),
                None => {
                    self.searched = self.buffer.len();
                    if self.searched - self.start <= LINE_BYTES_MAX {
                        self.compact();
                        return None;
                    }
                    (self.searched, self.searched)
                }
            };
            let found = self.line(end, end == next);
            self.start = next;
            self.searched = next;
            if found.is_some() {
                return found;
            }
        }
    }

    /// Returns the incomplete last line.
    pub fn rest(&mut self) -> Option<TimestampedLine> {
        let end = self.buffer.len();
        let found = self.line(end, false);
        self.start = end;
        self.searched = end;
        found
    }

    fn line(&mut self, end: usize, is_cut: bool) -> Option<TimestampedLine> {
        let text = &self.buffer[self.start..end];
        let text = match text {
            [text @ .., b'\r'] if !is_cut => text,
            text => text,
        };
        let (time, text) = match self.cut.take() {
            Some(time) => (time, text),
            None => match split_timestamp(text) {
                Some(found) => found,
                None => {
                    if !text.is_empty() {
                        let shown = &text[..text.len().min(MESSAGE_BYTES_MAX)];
                        let shown = String::from_utf8_lossy(shown).into_owned();
                        self.messages.push(shown);
                    }
                    return None;
                }
            },
        };
        self.cut = is_cut.then_some(time);
        self.has_split |= is_cut;
        let line = String::from_utf8_lossy(text).into_owned();
        Some(TimestampedLine { time, line })
    }
}

/// Splits off the leading timestamp.
fn split_timestamp(text: &[u8]) -> Option<(u64, &[u8])> {
    let space = text.iter().position(|byte| *byte == b' ')?;
    let time = parse_rfc3339(std::str::from_utf8(&text[..space]).ok()?)?;
    Some((u64::try_from(time).ok()?, &text[space + 1..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME: &str = "2026-01-02T03:04:05.000000006Z";

    fn decode_lines(bytes: &[u8], size: usize) -> (Vec<String>, LineDecoder) {
        let mut lines = LineDecoder::default();
        let mut found = Vec::new();
        for piece in bytes.chunks(size) {
            lines.push(piece);
            while let Some(TimestampedLine { time, line }) = lines.next_line() {
                assert_eq!(i64::try_from(time).ok(), parse_rfc3339(TIME));
                found.push(line);
            }
        }
        (found, lines)
    }

    #[test]
    fn decoding_is_independent_of_read_size() {
        let text = format!(
            "{TIME} one\n{TIME} \n{TIME} two  words\r\nfailed to watch the log\n\n{TIME} \u{e4}\n{TIME} half"
        );
        for size in 1..=text.len() {
            let (found, mut lines) = decode_lines(text.as_bytes(), size);
            assert_eq!(found, ["one", "", "two  words", "\u{e4}"], "by {size}");
            assert_eq!(lines.messages, ["failed to watch the log"]);
            assert_eq!(lines.rest().unwrap().line, "half");
            assert_eq!(lines.rest(), None);
        }
    }

    #[test]
    fn oversized_lines_are_split_without_loss() {
        let long = "x".repeat(2 * LINE_BYTES_MAX + 100);
        let (found, _) = decode_lines(format!("{TIME} {long}\n{TIME} next\n").as_bytes(), 1 << 16);
        assert_eq!(found.len(), 3);
        assert_eq!(found[..2].concat(), long);
        assert_eq!(found[2], "next");
    }

    #[test]
    fn idle_decoder_keeps_only_the_incomplete_line() {
        let mut decoder = LineDecoder::default();
        decoder.push(format!("2026-01-01T00:00:00Z {}\n2026", "x".repeat(1 << 20)).as_bytes());
        assert_eq!(std::iter::from_fn(|| decoder.next_line()).count(), 1);
        assert_eq!(decoder.buffer, b"2026");
        assert!(decoder.buffer.capacity() < 100);
    }
}
