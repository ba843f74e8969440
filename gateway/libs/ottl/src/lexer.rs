//! The OTTL lexer.

use std::fmt;

use data_encoding::HEXLOWER_PERMISSIVE;
use gocompat::quoted::unquote_escape;

use crate::CompileError;

/// A token and its byte offset.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Token<'t> {
    pub(crate) at: usize,
    pub(crate) kind: TokenKind<'t>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum TokenKind<'t> {
    /// A name or a keyword.
    Word(&'t str),
    Text(String),
    Int(i64),
    Double(f64),
    Bytes(Vec<u8>),
    Sign(&'static str),
    End,
}

impl fmt::Display for TokenKind<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Word(word) => write!(formatter, "`{word}`"),
            Self::Text(text) => write!(formatter, "{text:?}"),
            Self::Int(number) => write!(formatter, "{number}"),
            Self::Double(number) => write!(formatter, "{number}"),
            Self::Bytes(_) => formatter.write_str("bytes"),
            Self::Sign(sign) => write!(formatter, "`{sign}`"),
            Self::End => formatter.write_str("the end"),
        }
    }
}

/// Longer operators precede their prefixes.
const SIGNS: [&str; 22] = [
    "==", "!=", ">=", "<=", "=>", ">", "<", "=", "+", "-", "/", "*", "(", ")", "{", "}", "[", "]",
    ":", ",", ".", "_",
];

/// Splits `text` into tokens. The last token is `End`.
pub(crate) fn tokenize(text: &str) -> Result<Vec<Token<'_>>, CompileError> {
    let mut tokens = Vec::new();
    let mut at = 0;
    loop {
        let rest = text[at..].trim_start();
        at = text.len() - rest.len();
        let Some(first) = rest.chars().next() else {
            tokens.push(Token {
                at,
                kind: TokenKind::End,
            });
            return Ok(tokens);
        };

        let (kind, length) = match first {
            '"' => scan_string(rest, at)?,
            '0'..='9' => scan_number(rest, at)?,
            '.' if rest[1..].starts_with(|next: char| next.is_ascii_digit()) => {
                scan_number(rest, at)?
            }
            'a'..='z' | 'A'..='Z' => {
                let word =
                    &rest[..length_of(rest, |byte| byte.is_ascii_alphanumeric() || byte == b'_')];
                (TokenKind::Word(word), word.len())
            }
            _ => match SIGNS.iter().find(|sign| rest.starts_with(**sign)) {
                Some(sign) => (TokenKind::Sign(sign), sign.len()),
                None => {
                    return Err(CompileError::new(
                        at,
                        format!("unexpected character {first:?}"),
                    ));
                }
            },
        };

        tokens.push(Token { at, kind });
        at += length;
    }
}

fn length_of(text: &str, belongs: impl Fn(u8) -> bool) -> usize {
    text.bytes().take_while(|byte| belongs(*byte)).count()
}

fn scan_number(rest: &str, at: usize) -> Result<(TokenKind<'static>, usize), CompileError> {
    if let Some(digits) = rest.strip_prefix("0x") {
        let digits = &digits[..length_of(digits, |byte| byte.is_ascii_hexdigit())];
        if !digits.is_empty() {
            let bytes = unhex(digits.as_bytes());
            let bytes = bytes.ok_or_else(|| {
                CompileError::new(
                    at,
                    "a bytes literal needs an even number of hexadecimal digits",
                )
            })?;
            return Ok((TokenKind::Bytes(bytes), digits.len() + 2));
        }
    }

    let digits = |text: &str| length_of(text, |byte| byte.is_ascii_digit());
    let mut length = digits(rest);
    if !rest[length..].starts_with('.') {
        let number = rest[..length].parse();
        let number = number.map_err(|_| CompileError::new(at, "the number is too large"))?;
        return Ok((TokenKind::Int(number), length));
    }

    length += 1;
    length += digits(&rest[length..]);
    if let Some(exponent) = rest[length..].strip_prefix(['e', 'E']) {
        let sign = usize::from(exponent.starts_with(['+', '-']));
        let digits = digits(&exponent[sign..]);
        if digits > 0 {
            length += 1 + sign + digits;
        }
    }
    match rest[..length].parse::<f64>() {
        Ok(number) if number.is_finite() => Ok((TokenKind::Double(number), length)),
        _ => Err(CompileError::new(at, "the number is too large")),
    }
}

/// Decodes hexadecimal digits.
pub(crate) fn unhex(digits: &[u8]) -> Option<Vec<u8>> {
    HEXLOWER_PERMISSIVE.decode(digits).ok()
}

/// Parses a string literal with Go's escape sequences.
fn scan_string(rest: &str, at: usize) -> Result<(TokenKind<'static>, usize), CompileError> {
    let mut bytes = Vec::new();
    let mut characters = rest.char_indices().skip(1);

    while let Some((index, character)) = characters.next() {
        match character {
            '"' => {
                let text = String::from_utf8(bytes);
                let text =
                    text.map_err(|_| CompileError::new(at, "the string is not valid UTF-8"))?;
                return Ok((TokenKind::Text(text), index + 1));
            }
            '\n' => {
                return Err(CompileError::new(
                    at + index,
                    "a string must not contain a line break",
                ));
            }
            '\\' => {
                let length =
                    unquote_escape(&rest[index + 1..], '"', &mut bytes).ok_or_else(|| {
                        CompileError::new(
                            at + index,
                            "unknown escape sequence; write a backslash as \\\\",
                        )
                    })?;
                for _ in 0..length {
                    characters.next();
                }
            }
            _ => bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    Err(CompileError::new(at, "unterminated string"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token_kinds(text: &str) -> Vec<TokenKind<'_>> {
        let mut kinds: Vec<_> = tokenize(text)
            .unwrap()
            .into_iter()
            .map(|t| t.kind)
            .collect();
        assert_eq!(kinds.pop(), Some(TokenKind::End));
        kinds
    }

    #[test]
    fn all_token_kinds_are_recognized() {
        assert_eq!(
            token_kinds(r#"x1 0x0aF1 12 1. .5 1.5e-3 => "a\"\\\n\x41\u00e9\101""#),
            [
                TokenKind::Word("x1"),
                TokenKind::Bytes(vec![10, 0xf1]),
                TokenKind::Int(12),
                TokenKind::Double(1.0),
                TokenKind::Double(0.5),
                TokenKind::Double(0.0015),
                TokenKind::Sign("=>"),
                TokenKind::Text("a\"\\\nAéA".to_owned()),
            ]
        );
    }

    #[test]
    fn errors_report_their_offset() {
        for (text, offset) in [
            ("a #", 2),
            ("0x123", 0),
            (" 9223372036854775808", 1),
            (r#""\d""#, 1),
            (r#""open"#, 0),
            ("\"a\nb\"", 2),
            (r#""\xff""#, 0),
        ] {
            assert_eq!(tokenize(text).unwrap_err().offset, offset, "{text}");
        }
    }
}
