//! Splits a TCP stream or UDP packet into syslog messages. Octet counting and non-transparent
//! framing (RFC 6587) are detected for each message.

use memchr::memchr2;

use super::time;

/// Size at which a message without a length prefix is truncated, unless the configured maximum is
/// higher, so that input without newlines cannot exhaust memory.
const LINE_BYTES_MAX: usize = 2 << 20;

/// Maximum number of digits in a length prefix.
const DIGITS_MAX: usize = 9;

/// Bytes needed to tell the start of a message (a length and priority, or a timestamp) from a
/// continuation line.
const BEGINNING: usize = 40;

/// Framing settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FramingConfig {
    /// The byte that, besides NUL, ends a message without a length prefix.
    pub end: u8,
    /// Whether every line is a message. Otherwise, lines that do not start a message continue the
    /// previous one.
    pub is_raw: bool,
    /// Whether a message can have continuation lines, unless `is_raw` is set.
    pub joins_lines: bool,
    /// Whether a message without a priority can also have continuation lines.
    pub is_datagram: bool,
    /// Maximum size of a message with a length prefix. The rest is discarded.
    pub message_bytes_max: usize,
}

/// Buffers received bytes and splits them into messages.
#[derive(Debug)]
pub struct FrameDecoder {
    framing: FramingConfig,
    buffer: Vec<u8>,
    /// Offset of the next message.
    start: usize,
    /// Offset up to which the buffer was searched for a line ending.
    scanned: usize,
    passing: DiscardState,
    /// Whether a complete line is buffered, and the following bytes will decide whether the message
    /// continues.
    may_go_on: bool,
    /// The limit at which the last truncated message was cut.
    cut: Option<usize>,
    /// Whether the previous message used octet counting. A length prefix is then trusted even if no
    /// priority follows, so a malformed message does not swallow the next one.
    is_counting: bool,
}

/// The rest of a truncated message, which is being discarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DiscardState {
    Nothing,
    Bytes(usize),
    /// Everything up to the end of the line.
    Line,
}

/// The result of looking for a length prefix.
enum LengthPrefix {
    /// The length, and its number of digits.
    Is(usize, usize),
    None,
    /// More bytes are needed to decide.
    Open,
}

impl FrameDecoder {
    /// Creates an empty buffer.
    #[must_use]
    pub fn new(framing: FramingConfig) -> Self {
        Self {
            framing,
            buffer: Vec::new(),
            start: 0,
            scanned: 0,
            passing: DiscardState::Nothing,
            may_go_on: false,
            cut: None,
            is_counting: false,
        }
    }

    /// The buffer that received bytes are appended to.
    pub fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.buffer
    }

    /// Whether a buffered line may already be a complete message.
    pub fn may_go_on(&self) -> bool {
        self.may_go_on
    }

    /// Whether the message that [`FrameDecoder::next`] just returned had a length prefix.
    pub fn is_octet_counted(&self) -> bool {
        self.is_counting
    }

    /// If a message was truncated since the last call, returns the size limit.
    pub fn take_cut(&mut self) -> Option<usize> {
        self.cut.take()
    }

    /// Frees consumed bytes. Call it when [`FrameDecoder::next`] returns `None`.
    pub fn compact(&mut self) {
        self.buffer.drain(..self.start);
        self.scanned = self.scanned.saturating_sub(self.start);
        self.start = 0;
        if self.buffer.is_empty() {
            self.buffer = Vec::new();
        }
    }

    /// Returns the next complete message. `has_more` is whether more bytes may arrive immediately.
    pub fn next(&mut self, has_more: bool) -> Option<&[u8]> {
        self.may_go_on = false;
        self.skip_rest();
        if self.passing != DiscardState::Nothing {
            return None;
        }
        // Some clients also append a newline to octet-counted messages.
        let between = self.buffer[self.start..].iter();
        self.start += between.take_while(|byte| is_end(**byte)).count();
        match self.length(self.start) {
            LengthPrefix::Open => None,
            LengthPrefix::None => {
                self.is_counting &= self.start == self.buffer.len();
                self.line(has_more)
            }
            LengthPrefix::Is(length, digits) => {
                let start = self.start + digits + 1;
                let taken = length.min(self.framing.message_bytes_max);
                self.buffer.get(start..start + taken)?;
                self.start = start + taken;
                self.is_counting = true;
                if length > taken {
                    self.passing = DiscardState::Bytes(length - taken);
                    self.cut = Some(taken);
                }
                Some(&self.buffer[start..start + taken])
            }
        }
    }

    /// Returns the remaining bytes as a message at the end of the stream, even if it is incomplete.
    pub fn rest(&mut self) -> Option<&[u8]> {
        let start = match self.length(self.start) {
            LengthPrefix::Is(_, digits) => self.start + digits + 1,
            _ => self.start,
        };
        self.start = self.buffer.len();
        let rest = &self.buffer[start.min(self.start)..];
        (self.passing == DiscardState::Nothing && !rest.is_empty()).then_some(rest)
    }

    fn length(&self, at: usize) -> LengthPrefix {
        let bytes = &self.buffer[at.min(self.buffer.len())..];
        let digits = bytes
            .iter()
            .take_while(|byte| byte.is_ascii_digit())
            .count();
        if digits == 0 || digits > DIGITS_MAX {
            return LengthPrefix::None;
        }
        match bytes.get(digits..).unwrap_or_default() {
            [] | [b' '] => LengthPrefix::Open,
            // An ordinary line may also start with a number, so a priority must follow, except in
            // raw mode.
            [b' ', next, ..] if *next == b'<' || self.framing.is_raw || self.is_counting => {
                let digits_of = bytes[..digits].iter();
                let length = digits_of.fold(0, |sum, digit| sum * 10 + usize::from(digit - b'0'));
                LengthPrefix::Is(length, digits)
            }
            _ => LengthPrefix::None,
        }
    }

    fn line(&mut self, has_more: bool) -> Option<&[u8]> {
        let start = self.start;
        let mut from = start.max(self.scanned);
        let other = if self.framing.is_raw {
            self.framing.end
        } else {
            0
        };
        let end = loop {
            let Some(found) = memchr2(self.framing.end, other, &self.buffer[from..]) else {
                let bytes_max = self.framing.message_bytes_max.max(LINE_BYTES_MAX);
                if self.buffer.len() - start > bytes_max {
                    self.passing = DiscardState::Line;
                    self.cut = Some(bytes_max);
                    self.start = start + bytes_max;
                    return Some(&self.buffer[start..start + bytes_max]);
                }
                self.scanned = self.buffer.len();
                return None;
            };
            let end = from + found;
            if !self.continues_after_newline(start) {
                break end;
            }
            let between = self.buffer[end..].iter();
            let next = end + between.take_while(|byte| is_end(**byte)).count();
            let after = &self.buffer[next..];
            if self.begins(next) || (after.is_empty() && !has_more) {
                break end;
            }
            if has_more && after.len() < BEGINNING && !after.contains(&b'\n') {
                // Decide when more bytes have arrived.
                self.scanned = end;
                self.may_go_on = true;
                return None;
            }

            // A partial line can look like a timestamp, so this check needs the whole beginning.
            let prefix = String::from_utf8_lossy(&after[..after.len().min(BEGINNING)]);
            if time::read(&prefix).is_some() {
                break end;
            }
            from = next;
        };
        self.start = end + 1;
        self.scanned = 0;
        Some(&self.buffer[start..end])
    }

    /// Whether the message at `start` may have continuation lines.
    fn continues_after_newline(&self, start: usize) -> bool {
        self.framing.joins_lines
            && !self.framing.is_raw
            && (self.framing.is_datagram || starts_with_priority(&self.buffer[start..]))
    }

    /// Whether the line at `at` starts with a priority or a length prefix.
    fn begins(&self, at: usize) -> bool {
        starts_with_priority(&self.buffer[at..]) || matches!(self.length(at), LengthPrefix::Is(..))
    }

    fn skip_rest(&mut self) {
        let waiting = self.buffer.len() - self.start;
        match self.passing {
            DiscardState::Nothing => {}
            DiscardState::Bytes(left) => {
                let passed = left.min(waiting);
                self.start += passed;
                self.passing = match left - passed {
                    0 => DiscardState::Nothing,
                    left => DiscardState::Bytes(left),
                };
            }
            DiscardState::Line => {
                let mut rest = self.buffer[self.start..].iter();
                match rest.position(|byte| *byte == self.framing.end) {
                    Some(end) => {
                        self.start += end + 1;
                        self.passing = DiscardState::Nothing;
                    }
                    None => self.start = self.buffer.len(),
                }
            }
        }
    }
}

/// Whether a byte can separate two messages.
fn is_end(byte: u8) -> bool {
    matches!(byte, b'\n' | b'\r' | 0)
}

/// Whether `bytes` starts with a priority such as `<13>`.
fn starts_with_priority(bytes: &[u8]) -> bool {
    let Some(inside) = bytes.strip_prefix(b"<") else {
        return false;
    };
    let digits = inside
        .iter()
        .take_while(|byte| byte.is_ascii_digit())
        .count();
    (1..=3).contains(&digits) && inside.get(digits) == Some(&b'>')
}

#[cfg(test)]
mod tests {
    use super::*;

    const FRAMING: FramingConfig = FramingConfig {
        joins_lines: true,
        end: b'\n',
        is_raw: false,
        is_datagram: false,
        message_bytes_max: 20,
    };

    /// Splits `bytes` into messages, feeding them in chunks of `size`.
    fn decode_in_chunks(framing: FramingConfig, bytes: &[u8], size: usize) -> Vec<String> {
        let mut frames = FrameDecoder::new(framing);
        let mut found = Vec::new();
        let to_text = |frame: &[u8]| String::from_utf8_lossy(frame).into_owned();
        for piece in bytes.chunks(size) {
            frames.buffer().extend_from_slice(piece);
            while let Some(frame) = frames.next(true) {
                found.push(to_text(frame));
            }
            frames.compact();
        }
        while let Some(frame) = frames.next(false) {
            found.push(to_text(frame));
        }
        found.extend(frames.rest().map(to_text));
        found
    }

    #[test]
    fn framing_is_independent_of_chunk_size() {
        for (bytes, expected) in [
            ("5 <1>ab4 <2>c\n3 <3>", &["<1>ab", "<2>c", "<3>"][..]),
            ("<1>a\n<2>b\r\n\n<3>c", &["<1>a", "<2>b\r", "<3>c"]),
            ("<1>a\0<2>b\0", &["<1>a", "<2>b"]),
            ("6 <1>a\nb5 <2>cd", &["<1>a\nb", "<2>cd"]),
            // A message over the limit is truncated.
            (
                "21 <1>456789012345678901<2>a",
                &["<1>45678901234567890", "<2>a"],
            ),
            // Incomplete messages, and messages without a priority.
            ("9 <1>a", &["<1>a"]),
            ("4 <1>a8 nonsense4 <2>b", &["<1>a", "nonsense", "<2>b"]),
            ("4 <1>ax", &["<1>a", "x"]),
            ("junk\n<1>a\n", &["junk", "<1>a"]),
            ("Jan  7 10:00:00 a\n  b\n", &["Jan  7 10:00:00 a", "  b"]),
            // Both framing methods on one connection.
            ("4 <1>a<2>b\n4 <3>c", &["<1>a", "<2>b", "<3>c"]),
            // A message continues up to the next one, even across empty lines.
            (
                "<1>panic\n  at a\n\n12 b\n<2>next\n",
                &["<1>panic\n  at a\n\n12 b", "<2>next"],
            ),
            ("<1>a\nJan  7 10:00:00 b\n", &["<1>a", "Jan  7 10:00:00 b"]),
            ("", &[]),
        ] {
            for size in 1..=bytes.len().max(1) {
                assert_eq!(
                    decode_in_chunks(FRAMING, bytes.as_bytes(), size),
                    expected,
                    "{bytes:?} by {size}"
                );
            }
        }

        // Ten digits are not a length.
        assert_eq!(
            decode_in_chunks(FRAMING, b"1234567890 <1>a\n", 99),
            ["1234567890 <1>a"]
        );
        let datagram = FramingConfig {
            is_datagram: true,
            ..FRAMING
        };
        assert_eq!(
            decode_in_chunks(datagram, b"panic\n  at a\n", 99),
            ["panic\n  at a"]
        );
    }

    #[test]
    fn truncation_is_reported() {
        for (bytes, expected) in [
            ("20 <1>45678901234567890", None),
            ("21 <1>456789012345678901", Some(20)),
            ("<1>456789012345678901\n", None),
        ] {
            let mut frames = FrameDecoder::new(FRAMING);
            frames.buffer().extend_from_slice(bytes.as_bytes());
            assert!(frames.next(false).is_some(), "{bytes:?}");
            assert_eq!(frames.take_cut(), expected, "{bytes:?}");
            assert_eq!(frames.take_cut(), None);
        }
    }

    #[test]
    fn raw_framing_is_detected_per_message() {
        let raw = FramingConfig {
            is_raw: true,
            ..FRAMING
        };
        let mixed = b"CEF:0|a\n5 CEF:12026-01-01 b\n<1>c\n";
        assert_eq!(
            decode_in_chunks(raw, mixed, 99),
            ["CEF:0|a", "CEF:1", "2026-01-01 b", "<1>c"]
        );
        let nul = FramingConfig { end: 0, ..raw };
        assert_eq!(decode_in_chunks(nul, b"a\nb\0c\0", 99), ["a\nb", "c"]);
    }

    #[test]
    fn overlong_line_is_truncated_and_next_is_read() {
        let long = "x".repeat(LINE_BYTES_MAX + (1 << 17));
        let bytes = format!("<1>a\n<2>{long}\n<3>b\n");
        let found = decode_in_chunks(FRAMING, bytes.as_bytes(), 1 << 16);
        let sizes: Vec<usize> = found.iter().map(String::len).collect();
        assert_eq!(sizes, [4, LINE_BYTES_MAX, 4]);

        let raised = FramingConfig {
            message_bytes_max: 2 * LINE_BYTES_MAX,
            ..FRAMING
        };
        let found = decode_in_chunks(raised, bytes.as_bytes(), 1 << 16);
        assert_eq!(found[1].len(), "<2>".len() + long.len());
    }
}
