//! Go's string literals.

/// An invalid string literal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QuoteError {
    /// The input ends inside a quoted value.
    #[error("a string has no closing quote")]
    UnclosedQuote,
    /// The escape sequences of a value do not form UTF-8.
    #[error("a string is not valid UTF-8")]
    NotUtf8(#[source] std::string::FromUtf8Error),
    /// A backslash precedes a character that starts no escape sequence.
    #[error("invalid escape sequence \\{0}")]
    UnknownEscape(char),
    /// A numeric escape sequence is incomplete.
    #[error("too few digits in escape sequence")]
    ShortEscape,
    /// A Unicode escape sequence is a surrogate or out of range.
    #[error("escape sequence is not a valid Unicode code point")]
    InvalidCodePoint,
    /// An octal escape sequence does not fit in a byte.
    #[error("octal escape sequence exceeds \\377")]
    OctalOverflow,
}

/// Decodes the literal at the start of `input`, if there is one, and returns it with its length in
/// the input. Double and single quotes support escapes; backticks do not.
///
/// # Errors
/// Fails on an unterminated string or an invalid escape.
pub fn unquote_prefix(input: &str) -> Result<Option<(String, usize)>, QuoteError> {
    let quote = match input.chars().next() {
        Some(quote @ ('"' | '\'' | '`')) => quote,
        _ => return Ok(None),
    };
    let mut out = Vec::new();
    let mut characters = input.char_indices().skip(1);
    while let Some((at, character)) = characters.next() {
        match character {
            end if end == quote => {
                let text = String::from_utf8(out);
                return text
                    .map(|text| Some((text, at + 1)))
                    .map_err(QuoteError::NotUtf8);
            }
            '\\' if quote != '`' => {
                let skipped = decode_escape(&input[at + 1..], &mut out)?;
                for _ in 0..skipped {
                    characters.next();
                }
            }
            other => out.extend_from_slice(other.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    Err(QuoteError::UnclosedQuote)
}

/// Decodes the escape sequence after a backslash like Go's `strconv.UnquoteChar`, for which only the
/// enclosing `quote` can be escaped. Appends its bytes to `out` and returns its length, or `None` if
/// it is invalid.
pub fn unquote_escape(text: &str, quote: char, out: &mut Vec<u8>) -> Option<usize> {
    if text.starts_with(['"', '\'']) && !text.starts_with(quote) {
        return None;
    }
    decode_escape(text, out).ok()
}

/// Decodes one escape sequence into `out` and returns its length in characters.
fn decode_escape(text: &str, out: &mut Vec<u8>) -> Result<usize, QuoteError> {
    let Some(letter) = text.chars().next() else {
        return Err(QuoteError::UnclosedQuote);
    };
    let simple = match letter {
        'a' => 0x07,
        'b' => 0x08,
        'f' => 0x0c,
        'n' => b'\n',
        'r' => b'\r',
        't' => b'\t',
        'v' => 0x0b,
        '\\' | '"' | '\'' => letter as u8,
        _ => {
            let (start, digits, radix) = match letter {
                'x' => (1, 2, 16),
                'u' => (1, 4, 16),
                'U' => (1, 8, 16),
                '0'..='7' => (0, 3, 8),
                _ => return Err(QuoteError::UnknownEscape(letter)),
            };
            let number = text
                .get(start..start + digits)
                // `from_str_radix` accepts a sign.
                .filter(|digits| !digits.starts_with('+'))
                .and_then(|digits| u32::from_str_radix(digits, radix).ok())
                .ok_or(QuoteError::ShortEscape)?;
            if matches!(letter, 'u' | 'U') {
                let character = char::from_u32(number).ok_or(QuoteError::InvalidCodePoint)?;
                out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
            } else {
                out.push(u8::try_from(number).map_err(|_| QuoteError::OctalOverflow)?);
            }
            return Ok(start + digits);
        }
    };
    out.push(simple);
    Ok(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_are_decoded_as_in_go() {
        let cases: [(&str, char, Option<&[u8]>); 11] = [
            ("n", '"', Some(b"\n")),
            ("xff", '"', Some(b"\xff")),
            ("101", '"', Some(b"A")),
            ("u00e9", '"', Some("é".as_bytes())),
            ("'", '\'', Some(b"'")),
            ("'", '"', None),
            ("\"", '\'', None),
            ("x+4", '"', None),
            ("400", '"', None),
            ("ud800", '"', None),
            ("", '"', None),
        ];
        for (text, quote, expected) in cases {
            let mut bytes = Vec::new();
            let length = unquote_escape(text, quote, &mut bytes);
            assert_eq!(length, expected.map(|_| text.len()), "{text}");
            assert_eq!(bytes, expected.unwrap_or_default(), "{text}");
        }
    }
}
