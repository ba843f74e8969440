//! From the bytes of a connection or a datagram to messages: with their length in front of them, or up
//! to the end of a line (RFC 6587). Each says by itself which way it comes.

use memchr::memchr2;

use super::stamp;

/// Bytes of a message without a length above which it is cut off: what has no line ends must not fill the memory.
const LINE_BYTES_MAX: usize = 2 << 20;

/// Digits of a length.
const DIGITS_MAX: usize = 9;

/// Bytes by which the beginning of a message can be told from a line that goes on: a priority with a length in
/// front, or a time.
const BEGINNING: usize = 40;

/// How messages are told apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Framing {
    /// What ends a message that has no length, beside a zero byte.
    pub end: u8,
    /// Whether each line is a message. Otherwise one may go on in lines that do not begin another.
    pub is_raw: bool,
    /// Whether all lines are of one message that do not begin another, also where it has no priority.
    pub is_datagram: bool,
    /// Bytes that a message with a length may have; the rest is cut off.
    pub message_bytes_max: usize,
}

/// Bytes that came and are no message yet.
#[derive(Debug)]
pub struct Frames {
    framing: Framing,
    buffer: Vec<u8>,
    /// Where in the buffer the next message begins.
    start: usize,
    /// How far the end of a line was looked for.
    looked: usize,
    passing: Passing,
    /// Whether a line is there as a whole, and only what follows it can say whether it is all of a message.
    may_go_on: bool,
    /// How many bytes the last message might have whose end was cut off.
    cut: Option<usize>,
    /// Whether the previous message used octet counting. A length prefix is then trusted even if no priority follows, so a
    /// malformed message does not swallow the next one.
    is_counting: bool,
}

/// What is passed by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Passing {
    Nothing,
    Bytes(usize),
    /// All up to the end of the line.
    Line,
}

/// What the first bytes of a message say of its length.
enum Length {
    /// The length, and how many bytes say it.
    Is(usize, usize),
    None,
    /// More bytes must come.
    Open,
}

impl Frames {
    /// Nothing yet.
    #[must_use]
    pub fn new(framing: Framing) -> Self {
        Self {
            framing,
            buffer: Vec::new(),
            start: 0,
            looked: 0,
            passing: Passing::Nothing,
            may_go_on: false,
            cut: None,
            is_counting: false,
        }
    }

    /// Where bytes are to be added.
    pub fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.buffer
    }

    /// Whether a line is there that may be all of a message.
    pub fn may_go_on(&self) -> bool {
        self.may_go_on
    }

    /// How many bytes a message might have whose end was cut off since this was asked before.
    pub fn take_cut(&mut self) -> Option<usize> {
        self.cut.take()
    }

    /// Gives the memory back of what was read. To be called when [`Frames::next`] finds nothing more.
    pub fn compact(&mut self) {
        self.buffer.drain(..self.start);
        self.looked = self.looked.saturating_sub(self.start);
        self.start = 0;
        if self.buffer.is_empty() {
            self.buffer = Vec::new();
        }
    }

    /// The next message that is there as a whole. `has_more` is whether more may come at once.
    pub fn next(&mut self, has_more: bool) -> Option<&[u8]> {
        self.may_go_on = false;
        self.pass_by();
        if self.passing != Passing::Nothing {
            return None;
        }
        // Some senders end messages that have a length with a line end, too.
        let between = self.buffer[self.start..].iter();
        self.start += between.take_while(|byte| is_end(**byte)).count();
        match self.length(self.start) {
            Length::Open => None,
            Length::None => {
                self.is_counting &= self.start == self.buffer.len();
                self.line(has_more)
            }
            Length::Is(length, digits) => {
                let start = self.start + digits + 1;
                let taken = length.min(self.framing.message_bytes_max);
                self.buffer.get(start..start + taken)?;
                self.start = start + taken;
                self.is_counting = true;
                if length > taken {
                    self.passing = Passing::Bytes(length - taken);
                    self.cut = Some(taken);
                }
                Some(&self.buffer[start..start + taken])
            }
        }
    }

    /// What is left when no more will come: also half a message is one.
    pub fn rest(&mut self) -> Option<&[u8]> {
        let start = match self.length(self.start) {
            Length::Is(_, digits) => self.start + digits + 1,
            _ => self.start,
        };
        self.start = self.buffer.len();
        let rest = &self.buffer[start.min(self.start)..];
        (self.passing == Passing::Nothing && !rest.is_empty()).then_some(rest)
    }

    fn length(&self, at: usize) -> Length {
        let bytes = &self.buffer[at.min(self.buffer.len())..];
        let digits = bytes
            .iter()
            .take_while(|byte| byte.is_ascii_digit())
            .count();
        if digits == 0 || digits > DIGITS_MAX {
            return Length::None;
        }
        match bytes.get(digits..).unwrap_or_default() {
            [] | [b' '] => Length::Open,
            // A line may begin with a number, too; a raw one need not begin with a priority.
            [b' ', next, ..] if *next == b'<' || self.framing.is_raw || self.is_counting => {
                let digits_of = bytes[..digits].iter();
                let length = digits_of.fold(0, |sum, digit| sum * 10 + usize::from(digit - b'0'));
                Length::Is(length, digits)
            }
            _ => Length::None,
        }
    }

    fn line(&mut self, has_more: bool) -> Option<&[u8]> {
        let start = self.start;
        let mut from = start.max(self.looked);
        let other = if self.framing.is_raw {
            self.framing.end
        } else {
            0
        };
        let end = loop {
            let Some(found) = memchr2(self.framing.end, other, &self.buffer[from..]) else {
                if self.buffer.len() - start > LINE_BYTES_MAX {
                    self.passing = Passing::Line;
                    self.cut = Some(LINE_BYTES_MAX);
                    self.start = start + LINE_BYTES_MAX;
                    return Some(&self.buffer[start..start + LINE_BYTES_MAX]);
                }
                self.looked = self.buffer.len();
                return None;
            };
            let end = from + found;
            if !self.goes_on_after_lines(start) {
                break end;
            }
            let between = self.buffer[end..].iter();
            let next = end + between.take_while(|byte| is_end(**byte)).count();
            let behind = &self.buffer[next..];
            if self.begins(next) || (behind.is_empty() && !has_more) {
                break end;
            }
            if has_more && behind.len() < BEGINNING && !behind.contains(&b'\n') {
                // It is seen when the next bytes are there.
                self.looked = end;
                self.may_go_on = true;
                return None;
            }
            from = next;
        };
        self.start = end + 1;
        self.looked = 0;
        Some(&self.buffer[start..end])
    }

    /// Whether the message that begins here may have several lines.
    fn goes_on_after_lines(&self, start: usize) -> bool {
        !self.framing.is_raw && (self.framing.is_datagram || priority(&self.buffer[start..]))
    }

    /// Whether a line begins another message.
    fn begins(&self, at: usize) -> bool {
        let line = &self.buffer[at..];
        let beginning = String::from_utf8_lossy(&line[..line.len().min(BEGINNING)]);
        priority(line)
            || matches!(self.length(at), Length::Is(..))
            || stamp::read(&beginning).is_some()
    }

    fn pass_by(&mut self) {
        let waiting = self.buffer.len() - self.start;
        match self.passing {
            Passing::Nothing => {}
            Passing::Bytes(left) => {
                let passed = left.min(waiting);
                self.start += passed;
                self.passing = match left - passed {
                    0 => Passing::Nothing,
                    left => Passing::Bytes(left),
                };
            }
            Passing::Line => {
                let mut rest = self.buffer[self.start..].iter();
                match rest.position(|byte| *byte == self.framing.end) {
                    Some(end) => {
                        self.start += end + 1;
                        self.passing = Passing::Nothing;
                    }
                    None => self.start = self.buffer.len(),
                }
            }
        }
    }
}

/// Whether a byte can stand between two messages.
fn is_end(byte: u8) -> bool {
    matches!(byte, b'\n' | b'\r' | 0)
}

/// Whether bytes begin with a priority.
fn priority(bytes: &[u8]) -> bool {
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

    const FRAMING: Framing = Framing {
        end: b'\n',
        is_raw: false,
        is_datagram: false,
        message_bytes_max: 20,
    };

    /// The messages of bytes that come in pieces of some size.
    fn read(framing: Framing, bytes: &[u8], size: usize) -> Vec<String> {
        let mut frames = Frames::new(framing);
        let mut found = Vec::new();
        let shown = |frame: &[u8]| String::from_utf8_lossy(frame).into_owned();
        for piece in bytes.chunks(size) {
            frames.buffer().extend_from_slice(piece);
            while let Some(frame) = frames.next(true) {
                found.push(shown(frame));
            }
            frames.compact();
        }
        while let Some(frame) = frames.next(false) {
            found.push(shown(frame));
        }
        found.extend(frames.rest().map(shown));
        found
    }

    #[test]
    fn messages_are_the_same_however_their_bytes_come() {
        for (bytes, expected) in [
            ("5 <1>ab4 <2>c\n3 <3>", &["<1>ab", "<2>c", "<3>"][..]),
            ("<1>a\n<2>b\r\n\n<3>c", &["<1>a", "<2>b\r", "<3>c"]),
            ("<1>a\0<2>b\0", &["<1>a", "<2>b"]),
            ("6 <1>a\nb5 <2>cd", &["<1>a\nb", "<2>cd"]),
            // Beyond the limit it is cut off.
            (
                "21 <1>456789012345678901<2>a",
                &["<1>45678901234567890", "<2>a"],
            ),
            // Half a message, and some without a priority.
            ("9 <1>a", &["<1>a"]),
            ("4 <1>a8 nonsense4 <2>b", &["<1>a", "nonsense", "<2>b"]),
            ("4 <1>ax", &["<1>a", "x"]),
            ("junk\n<1>a\n", &["junk", "<1>a"]),
            ("Jan  7 10:00:00 a\n  b\n", &["Jan  7 10:00:00 a", "  b"]),
            // Both ways in one connection.
            ("4 <1>a<2>b\n4 <3>c", &["<1>a", "<2>b", "<3>c"]),
            // A message goes on up to the next one, over empty lines, too.
            (
                "<1>panic\n  at a\n\n12 b\n<2>next\n",
                &["<1>panic\n  at a\n\n12 b", "<2>next"],
            ),
            ("<1>a\nJan  7 10:00:00 b\n", &["<1>a", "Jan  7 10:00:00 b"]),
            ("", &[]),
        ] {
            for size in 1..=bytes.len().max(1) {
                assert_eq!(
                    read(FRAMING, bytes.as_bytes(), size),
                    expected,
                    "{bytes:?} by {size}"
                );
            }
        }
        // Ten digits are no length.
        assert_eq!(read(FRAMING, b"1234567890 <1>a\n", 99), ["1234567890 <1>a"]);
        let datagram = Framing {
            is_datagram: true,
            ..FRAMING
        };
        assert_eq!(read(datagram, b"panic\n  at a\n", 99), ["panic\n  at a"]);
    }

    #[test]
    fn it_is_known_that_an_end_was_cut_off() {
        for (bytes, expected) in [
            ("20 <1>45678901234567890", None),
            ("21 <1>456789012345678901", Some(20)),
            ("<1>456789012345678901\n", None),
        ] {
            let mut frames = Frames::new(FRAMING);
            frames.buffer().extend_from_slice(bytes.as_bytes());
            assert!(frames.next(false).is_some(), "{bytes:?}");
            assert_eq!(frames.take_cut(), expected, "{bytes:?}");
            assert_eq!(frames.take_cut(), None);
        }
    }

    #[test]
    fn raw_lines_say_each_by_itself_how_they_come() {
        let raw = Framing {
            is_raw: true,
            ..FRAMING
        };
        let mixed = b"CEF:0|a\n5 CEF:12026-01-01 b\n<1>c\n";
        assert_eq!(
            read(raw, mixed, 99),
            ["CEF:0|a", "CEF:1", "2026-01-01 b", "<1>c"]
        );
        let nul = Framing { end: 0, ..raw };
        assert_eq!(read(nul, b"a\nb\0c\0", 99), ["a\nb", "c"]);
    }

    #[test]
    fn a_line_without_end_is_cut_off_and_the_next_is_taken() {
        let long = "x".repeat(LINE_BYTES_MAX + (1 << 17));
        let bytes = format!("<1>a\n<2>{long}\n<3>b\n");
        let found = read(FRAMING, bytes.as_bytes(), 1 << 16);
        let sizes: Vec<usize> = found.iter().map(String::len).collect();
        assert_eq!(sizes, [4, LINE_BYTES_MAX, 4]);
    }
}
