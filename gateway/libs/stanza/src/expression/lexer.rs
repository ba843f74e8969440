//! The lexer for expressions.

use super::CompileError;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Token {
    Name(String),
    Text(String),
    Int(i64),
    Double(f64),
    Sign(&'static str),
}

/// Longer operators precede their prefixes.
const SIGNS: [&str; 35] = [
    "#index", "#acc", "?.", "??", "..", "**", "==", "!=", "<=", ">=", "&&", "||", "(", ")", "[",
    "]", "{", "}", ",", ".", ":", "?", "+", "-", "*", "/", "%", "^", "<", ">", "!", "|", "#", ";",
    "=",
];

/// Splits an expression into tokens.
///
/// # Errors
/// Fails on an invalid character or literal.
pub(super) fn tokenize(source: &str) -> Result<Vec<Token>, CompileError> {
    let mut tokens = Vec::new();
    let mut rest = source;
    loop {
        rest = rest.trim_start();
        if let Some(comment) = rest.strip_prefix("//") {
            rest = comment.split_once('\n').map_or("", |(_, rest)| rest);
            continue;
        }
        if let Some(comment) = rest.strip_prefix("/*") {
            (_, rest) = comment
                .split_once("*/")
                .ok_or(CompileError::UnclosedComment)?;
            continue;
        }

        let Some(first) = rest.chars().next() else {
            return Ok(tokens);
        };
        let (token, length) = match first {
            '"' | '\'' | '`' => scan_string(rest, first)?,
            '0'..='9' => scan_number(rest)?,
            '.' if rest[1..].starts_with(|next: char| next.is_ascii_digit()) => scan_number(rest)?,
            '$' | '_' => scan_name(rest),
            first if first.is_alphabetic() => scan_name(rest),
            _ => {
                let sign = SIGNS.iter().find(|sign| rest.starts_with(**sign));
                let sign = sign.ok_or(CompileError::Character(first))?;
                (Token::Sign(sign), sign.len())
            }
        };
        tokens.push(token);
        rest = &rest[length..];
    }
}

fn scan_name(text: &str) -> (Token, usize) {
    let is_part = |character: char| character.is_alphanumeric() || matches!(character, '_' | '$');
    let length = text
        .find(|character| !is_part(character))
        .unwrap_or(text.len());
    (Token::Name(text[..length].to_owned()), length)
}

fn scan_number(text: &str) -> Result<(Token, usize), CompileError> {
    let invalid = |text: &str| CompileError::Number(text.to_owned());
    for (prefix, radix) in [("0x", 16), ("0o", 8), ("0b", 2)] {
        let Some(digits) = text.strip_prefix(prefix) else {
            continue;
        };
        let length = digits.find(|digit: char| !digit.is_digit(radix));
        let digits = &digits[..length.unwrap_or(digits.len())];
        let value = i64::from_str_radix(digits, radix).map_err(|_| invalid(text))?;
        return Ok((Token::Int(value), digits.len() + 2));
    }

    let mut length = 0;
    let bytes = text.as_bytes();
    while let Some(byte) = bytes.get(length) {
        let next = bytes.get(length + 1).copied().unwrap_or_default();
        let is_part = match byte {
            b'0'..=b'9' | b'_' => true,
            // Two dots are the range operator.
            b'.' => next.is_ascii_digit(),
            b'e' | b'E' => next.is_ascii_digit() || matches!(next, b'-' | b'+'),
            b'-' | b'+' => matches!(bytes[length - 1], b'e' | b'E'),
            _ => false,
        };
        if !is_part {
            break;
        }
        length += 1;
    }

    let digits = text[..length].replace('_', "");
    let token = if digits.contains(['.', 'e', 'E']) {
        digits.parse().map(Token::Double).ok()
    } else {
        digits.parse().map(Token::Int).ok()
    };
    token
        .map(|token| (token, length))
        .ok_or_else(|| invalid(&digits))
}

fn scan_string(source: &str, quote: char) -> Result<(Token, usize), CompileError> {
    let mut text = String::new();
    let mut characters = source.char_indices().skip(1);

    while let Some((at, character)) = characters.next() {
        match character {
            character if character == quote => return Ok((Token::Text(text), at + 1)),
            '\\' if quote != '`' => {
                let escaped = characters.next().map(|(_, character)| character);
                let mut code = |digits: usize| {
                    let digits: String = characters.by_ref().take(digits).map(|(_, l)| l).collect();
                    let code = u32::from_str_radix(&digits, 16).ok();
                    // `from_str_radix` accepts a sign.
                    code.filter(|_| !digits.starts_with('+'))
                        .and_then(char::from_u32)
                        .ok_or(CompileError::CharacterCode(digits))
                };
                text.push(match escaped {
                    Some('n') => '\n',
                    Some('t') => '\t',
                    Some('r') => '\r',
                    Some('a') => '\u{7}',
                    Some('b') => '\u{8}',
                    Some('f') => '\u{c}',
                    Some('v') => '\u{b}',
                    Some('x') => code(2)?,
                    Some('u') => code(4)?,
                    Some('U') => code(8)?,
                    Some(character @ ('\\' | '"' | '\'' | '`')) => character,
                    other => {
                        let other = other.map(String::from).unwrap_or_default();
                        return Err(CompileError::Escape(other));
                    }
                });
            }
            character => text.push(character),
        }
    }
    Err(CompileError::UnclosedString(source.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numeric_escape_has_no_sign() {
        let valid = scan_string(r"'\u0041'", '\'');
        assert!(matches!(valid, Ok((Token::Text(text), _)) if text == "A"));

        let signed = scan_string(r"'\u+041'", '\'');
        assert!(matches!(signed, Err(CompileError::CharacterCode(_))));
    }
}
