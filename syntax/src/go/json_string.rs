//! String escaping that matches Go's `encoding/json`.

use std::fmt::Write;

/// In a loop that is not vectorised, the comparisons become branches that are often mispredicted.
static MAY_NEED_ESCAPE: [bool; 256] = {
    let mut table = [false; 256];
    let mut byte = 0;
    while byte < table.len() {
        table[byte] = needs_backslash(byte as u8) | may_need_code(byte as u8);
        byte += 1;
    }
    table
};

/// Appends a JSON string, encoded like Go.
pub fn push_json_string(out: &mut String, text: &str) {
    out.push('"');
    // Without an early exit, the compiler vectorises this loop.
    let (has_quotes, has_others) = text.bytes().fold((false, false), |(quotes, others), byte| {
        (quotes | needs_backslash(byte), others | may_need_code(byte))
    });
    if has_others {
        push_with_escapes(out, text);
    } else if has_quotes {
        push_with_backslashes(out, text);
    } else {
        out.push_str(text);
    }
    out.push('"');
}

fn push_with_escapes(out: &mut String, text: &str) {
    let mut copied = 0;
    let bytes = text.bytes().enumerate();
    for (at, _) in bytes.filter(|(_, byte)| MAY_NEED_ESCAPE[usize::from(*byte)]) {
        let character = text[at..].chars().next().unwrap_or_default();
        out.push_str(&text[copied..at]);
        push_escaped(out, character);
        copied = at + character.len_utf8();
    }
    out.push_str(&text[copied..]);
}

/// A log line in JSON has a quote every few bytes, so this loop has no branch for them.
fn push_with_backslashes(out: &mut String, mut text: &str) {
    const CHUNK_BYTES: usize = 128;

    let mut buffer = [0; 2 * CHUNK_BYTES];
    while !text.is_empty() {
        let (chunk, rest) = text.split_at(text.floor_char_boundary(CHUNK_BYTES));
        let mut length = 0;
        for byte in chunk.bytes() {
            buffer[length] = b'\\';
            length += usize::from(needs_backslash(byte));
            buffer[length] = byte;
            length += 1;
        }
        out.push_str(str::from_utf8(&buffer[..length]).expect("only ASCII was inserted"));
        text = rest;
    }
}

const fn needs_backslash(byte: u8) -> bool {
    (byte == b'"') | (byte == b'\\')
}

/// U+2028 and U+2029 start with the byte 0xe2.
const fn may_need_code(byte: u8) -> bool {
    (byte < b' ') | (byte == b'<') | (byte == b'>') | (byte == b'&') | (byte == 0xe2)
}

fn push_escaped(out: &mut String, character: char) {
    match character {
        '"' => out.push_str("\\\""),
        '\\' => out.push_str("\\\\"),
        '\n' => out.push_str("\\n"),
        '\r' => out.push_str("\\r"),
        '\t' => out.push_str("\\t"),
        '\u{8}' => out.push_str("\\b"),
        '\u{c}' => out.push_str("\\f"),
        '\0'..='\u{1f}' | '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => {
            // Writing to a String cannot fail.
            let _ = write!(out, "\\u{:04x}", u32::from(character));
        }
        other => out.push(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_and_wide_characters_survive_chunk_boundaries() {
        for part in ["\"", "\\", "é\"", "a\\😀", "\"\n"] {
            for count in 0..300 {
                let text = part.repeat(count);
                let mut expected = String::from('"');
                text.chars().for_each(|it| push_escaped(&mut expected, it));
                let mut encoded = String::new();
                push_json_string(&mut encoded, &text);
                assert_eq!(encoded, expected + "\"");
            }
        }
    }
}
