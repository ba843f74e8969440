//! String handling that matches Go where Rust is stricter.

use std::borrow::Cow;

/// Integers with more digits than this may not fit in 64 bits.
const LONG_NUMBER: usize = 19;

/// Truncates a string to at most `limit` bytes, at a character boundary.
pub fn cut(text: &mut String, limit: usize) {
    if text.len() > limit {
        text.truncate(text.floor_char_boundary(limit));
    }
}

/// Quotes integers in JSON that are too long for any numeric type, so that they keep their digits.
pub fn long_numbers(text: &str) -> Cow<'_, str> {
    let bytes = text.as_bytes();
    let mut out = String::new();
    let mut copied = 0;
    let mut at = 0;
    let mut in_string = false;

    while let Some(byte) = bytes.get(at) {
        match byte {
            b'\\' if in_string => at += 1,
            b'"' => in_string = !in_string,
            b'-' | b'0'..=b'9' if !in_string => {
                let rest = &bytes[at..];
                let is_part =
                    |byte: &u8| matches!(byte, b'0'..=b'9' | b'+' | b'-' | b'.' | b'e' | b'E');
                let length = rest.iter().take_while(|byte| is_part(byte)).count();
                let digits = rest[1..length].iter().all(u8::is_ascii_digit);
                if length > LONG_NUMBER && digits {
                    out.push_str(&text[copied..at]);
                    out.push('"');
                    out.push_str(&text[at..at + length]);
                    out.push('"');
                    copied = at + length;
                }
                at += length - 1;
            }
            _ => {}
        }
        at += 1;
    }

    match copied {
        0 => Cow::Borrowed(text),
        _ => Cow::Owned(out + &text[copied..]),
    }
}

/// Uppercases a character, unless that would produce several characters.
pub fn upper(letter: char) -> char {
    let mut upper = letter.to_uppercase();
    match upper.len() {
        1 => upper.next().unwrap_or(letter),
        _ => letter,
    }
}

/// Lowercases a character, regardless of its position in the word.
pub fn lower(letter: char) -> char {
    letter.to_lowercase().next().unwrap_or(letter)
}

pub fn to_upper(text: &str) -> String {
    text.chars().map(upper).collect()
}

pub fn to_lower(text: &str) -> String {
    text.chars().map(lower).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_integers_are_quoted() {
        let long = "123456789012345678901234567890";
        let text = format!(
            r#"{{"a{long}": -{long}, "b": [{long}], "c": "\"{long}", "d": 1.{long}, "e": 5}}"#
        );
        let expected = text
            .replace(&format!(": -{long},"), &format!(": \"-{long}\","))
            .replace(&format!("[{long}]"), &format!("[\"{long}\"]"));
        assert_eq!(long_numbers(&text), expected);
        assert!(matches!(long_numbers("[1, 2.5e7]"), Cow::Borrowed(_)));
    }
}
