//! String escaping that matches Go's `encoding/json`.

use std::fmt::Write;

/// In a loop that is not vectorised, the comparisons become branches that are often mispredicted.
static MAY_NEED_ESCAPE: [bool; 256] = {
    let mut table = [false; 256];
    let mut byte = 0;
    while byte < table.len() {
        table[byte] = may_need_escape(byte as u8);
        byte += 1;
    }
    table
};

/// Appends a JSON string, encoded like Go.
pub fn push_json_string(out: &mut String, text: &str) {
    out.push('"');
    let mut copied = 0;
    // Without an early exit, the compiler vectorises this loop.
    if text
        .bytes()
        .fold(false, |found, byte| found | may_need_escape(byte))
    {
        for (at, _) in text
            .bytes()
            .enumerate()
            .filter(|(_, byte)| MAY_NEED_ESCAPE[usize::from(*byte)])
        {
            let character = text[at..].chars().next().unwrap_or_default();
            out.push_str(&text[copied..at]);
            push_escaped(out, character);
            copied = at + character.len_utf8();
        }
    }
    out.push_str(&text[copied..]);
    out.push('"');
}

/// U+2028 and U+2029 start with the byte 0xe2.
const fn may_need_escape(byte: u8) -> bool {
    (byte < b' ')
        | (byte == b'"')
        | (byte == b'\\')
        | (byte == b'<')
        | (byte == b'>')
        | (byte == b'&')
        | (byte == 0xe2)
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
