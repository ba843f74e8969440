//! Removes escapes from a text, and maps positions in the result back to the original. Invalid
//! escapes are kept, because the text is a message that only quotes encoded parts.

use std::{iter, ops::Range};

use super::CHARACTERS_MIN;

/// Decodes the escape after its first byte, and returns it with the rest of the text.
type EscapeDecoder = fn(&[u8]) -> Option<(Unescaped, &[u8])>;

/// URLs; string literals of JSON, Go and Rust; HTML.
const DECODERS: [(u8, EscapeDecoder); 3] = [
    (b'%', decode_byte),
    (b'\\', decode_backslash),
    (b'&', decode_entity),
];

/// The length of the longest code or name between delimiters.
const DELIMITED_BYTES_MAX: usize = 8;

enum Unescaped {
    Byte(u8),
    Character(char),
}

pub(super) struct UnescapedText {
    pub(super) bytes: Vec<u8>,
    /// The end of each escape, in `bytes` and in the original.
    ends: Vec<(usize, usize)>,
}

impl UnescapedText {
    pub(super) fn original_range(&self, range: Range<usize>) -> Range<usize> {
        let original = |position: usize| {
            let count = self.ends.partition_point(|(end, _)| *end <= position);
            let (end, original_end) = self.ends[..count].last().copied().unwrap_or_default();
            original_end + position - end
        };
        // A range ends before the separator that follows its last byte.
        let first = self.ends.partition_point(|(end, _)| *end < range.end);
        let end = match self.ends.get(first) {
            Some(&(end, original_end)) if end == range.end => original_end,
            _ => original(range.end),
        };
        original(range.start)..end
    }
}

/// Returns the text once for each kind of escape in it, without the escapes of that kind.
pub(super) fn variants(text: &[u8]) -> impl Iterator<Item = UnescapedText> {
    let decoders = DECODERS.into_iter();
    let escapes = decoders.filter_map(move |(marker, decode)| unescape(text, marker, decode));
    // A word before the digits can end in one, as `id` does.
    let hexadecimal = (0..2).filter_map(move |skipped| decode_hexadecimal(text, skipped));
    escapes.chain(hexadecimal)
}

/// Decodes the runs of hexadecimal bytes that are long enough for a secret, except for the first
/// `skipped` digits of each.
fn decode_hexadecimal(text: &[u8], skipped: usize) -> Option<UnescapedText> {
    let mut bytes = Vec::new();
    let mut ends = Vec::new();
    let mut copied = 0;
    let mut at = 0;
    while at < text.len() {
        let digits = text[at..]
            .iter()
            .take_while(|byte| byte.is_ascii_hexdigit())
            .count();
        let start = at + skipped;
        if digits == 0
            || hexadecimal_bytes(text, start)
                .nth(CHARACTERS_MIN - 1)
                .is_none()
        {
            at += digits + 1;
            continue;
        }

        bytes.extend_from_slice(&text[copied..start]);
        for (byte, end) in hexadecimal_bytes(text, start) {
            // A second entry for the same position skips the separator.
            ends.push((bytes.len(), end - 2));
            bytes.push(byte);
            ends.push((bytes.len(), end));
            copied = end;
        }
        at = copied;
    }
    if ends.is_empty() {
        return None;
    }
    bytes.extend_from_slice(&text[copied..]);
    Some(UnescapedText { bytes, ends })
}

/// Returns each byte of a run such as `6162` or `61:62`, with the position after its digits.
fn hexadecimal_bytes(text: &[u8], start: usize) -> impl Iterator<Item = (u8, usize)> {
    let read = move |at: usize| {
        let digit = |at: usize| char::from(*text.get(at)?).to_digit(16);
        Some((u8::try_from(digit(at)? * 16 + digit(at + 1)?).ok()?, at + 2))
    };
    iter::successors(read(start), move |&(_, end)| {
        let has_separator = matches!(text.get(end), Some(b' ' | b':' | b'-'));
        read(end + usize::from(has_separator))
    })
}

fn unescape(text: &[u8], marker: u8, decode: EscapeDecoder) -> Option<UnescapedText> {
    if !text.contains(&marker) {
        return None;
    }
    let mut bytes = Vec::with_capacity(text.len());
    let mut ends = Vec::new();
    let mut rest = text;
    while let Some((&byte, after)) = rest.split_first() {
        let escape = if byte == marker { decode(after) } else { None };
        let Some((unescaped, after)) = escape else {
            bytes.push(byte);
            rest = after;
            continue;
        };
        match unescaped {
            Unescaped::Byte(byte) => bytes.push(byte),
            Unescaped::Character(character) => {
                bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
            }
        }
        rest = after;
        ends.push((bytes.len(), text.len() - rest.len()));
    }
    (!ends.is_empty()).then_some(UnescapedText { bytes, ends })
}

fn decode_byte(text: &[u8]) -> Option<(Unescaped, &[u8])> {
    let (digits, rest) = text.split_at_checked(2)?;
    let byte = u8::try_from(parse_number(digits, 16)?).ok()?;
    Some((Unescaped::Byte(byte), rest))
}

fn decode_backslash(text: &[u8]) -> Option<(Unescaped, &[u8])> {
    let (&kind, rest) = text.split_first()?;
    let byte = match kind {
        b'"' | b'\'' | b'/' | b'\\' => kind,
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'x' => return decode_byte(rest),
        b'u' => return decode_unicode(rest),
        _ => return None,
    };
    Some((Unescaped::Byte(byte), rest))
}

/// Decodes the text after `\u`: a code in braces, a UTF-16 unit or a surrogate pair.
fn decode_unicode(text: &[u8]) -> Option<(Unescaped, &[u8])> {
    if let Some(inside) = text.strip_prefix(b"{") {
        let (digits, rest) = split_delimited(inside, b'}')?;
        let character = char::from_u32(parse_number(digits, 16)?)?;
        return Some((Unescaped::Character(character), rest));
    }
    let (first, rest) = split_utf16_unit(text)?;
    if let Some(character) = char::from_u32(first.into()) {
        return Some((Unescaped::Character(character), rest));
    }
    let (second, rest) = split_utf16_unit(rest.strip_prefix(b"\\u")?)?;
    let character = char::decode_utf16([first, second]).next()?.ok()?;
    Some((Unescaped::Character(character), rest))
}

fn decode_entity(text: &[u8]) -> Option<(Unescaped, &[u8])> {
    let (name, rest) = split_delimited(text, b';')?;
    let character = match name {
        b"amp" => '&',
        b"apos" => '\'',
        b"gt" => '>',
        b"lt" => '<',
        b"quot" => '"',
        [b'#', b'x' | b'X', digits @ ..] => char::from_u32(parse_number(digits, 16)?)?,
        [b'#', digits @ ..] => char::from_u32(parse_number(digits, 10)?)?,
        _ => return None,
    };
    Some((Unescaped::Character(character), rest))
}

fn split_utf16_unit(text: &[u8]) -> Option<(u16, &[u8])> {
    let (digits, rest) = text.split_at_checked(4)?;
    Some((u16::try_from(parse_number(digits, 16)?).ok()?, rest))
}

fn split_delimited(text: &[u8], delimiter: u8) -> Option<(&[u8], &[u8])> {
    let mut start = text.iter().take(DELIMITED_BYTES_MAX + 1);
    let end = start.position(|byte| *byte == delimiter)?;
    Some((&text[..end], &text[end + 1..]))
}

fn parse_number(digits: &[u8], radix: u32) -> Option<u32> {
    // The parser would accept a sign.
    let digits = str::from_utf8(digits).ok()?;
    u32::from_str_radix(digits, radix)
        .ok()
        .filter(|_| !digits.starts_with('+'))
}
