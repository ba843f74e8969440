//! Splits a template into text and tokenized actions.

use super::{TemplateError, value::whole_number};

/// A piece of a template.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum TemplateSegment {
    Text(String),
    /// The tokens between `{{` and `}}`.
    Action(Vec<ActionToken>),
}

/// A token in an action.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum ActionToken {
    /// A function name or keyword.
    Name(String),
    /// `.name`. The name is empty for a lone `.`.
    Field(String),
    /// `$name`. The name is empty for a lone `$`.
    Variable(String),
    Text(String),
    Int(i64),
    Float(f64),
    Sign(&'static str),
    /// Whitespace, which distinguishes `a .b` from `a.b`.
    Space,
}

/// Tokenizes a template.
///
/// # Errors
/// Fails on an unclosed action or quote, or an unexpected character.
pub(super) fn split_segments(text: &str) -> Result<Vec<TemplateSegment>, TemplateError> {
    let blank = |letter: char| matches!(letter, ' ' | '\t' | '\r' | '\n');
    let mut pieces = Vec::new();
    let mut rest = text;
    let mut trims = false;

    while let Some(start) = rest.find("{{") {
        let mut before = &rest[..start];
        let action = &rest[start + 2..];
        if trims {
            before = before.trim_start_matches(blank);
        }
        let is_trimmed = action.starts_with('-') && action[1..].starts_with(blank);
        let action = if is_trimmed {
            before = before.trim_end_matches(blank);
            action[1..].trim_start_matches(blank)
        } else {
            action
        };
        if !before.is_empty() {
            pieces.push(TemplateSegment::Text(before.to_owned()));
        }

        let (tokens, remainder) = match action.strip_prefix("/*") {
            Some(comment) => {
                let (_, remainder) = comment
                    .split_once("*/")
                    .ok_or_else(|| TemplateError::parse("a comment is not closed with */"))?;
                let trimmed = remainder.trim_start_matches(blank);
                trims = trimmed.starts_with("-}}");
                let remainder = trimmed.strip_prefix('-').unwrap_or(trimmed);
                (
                    None,
                    remainder
                        .strip_prefix("}}")
                        .ok_or_else(|| TemplateError::parse("unexpected text after a comment"))?,
                )
            }
            None => {
                let (tokens, remainder, trimmed) = action_tokens(action)?;
                trims = trimmed;
                (Some(tokens), remainder)
            }
        };
        pieces.extend(tokens.map(TemplateSegment::Action));
        rest = remainder;
    }

    let last = if trims {
        rest.trim_start_matches(blank)
    } else {
        rest
    };
    if !last.is_empty() {
        pieces.push(TemplateSegment::Text(last.to_owned()));
    }
    Ok(pieces)
}

/// Returns an action's tokens, the remaining text, and whether to trim the whitespace that follows.
fn action_tokens(text: &str) -> Result<(Vec<ActionToken>, &str, bool), TemplateError> {
    let mut tokens = Vec::new();
    let mut rest = text;
    loop {
        let trimmed = rest.trim_start();
        if trimmed.len() < rest.len() {
            if let Some(remainder) = trimmed.strip_prefix("-}}") {
                return Ok((tokens, remainder, true));
            }
            tokens.push(ActionToken::Space);
        }
        if let Some(remainder) = trimmed.strip_prefix("}}") {
            return Ok((tokens, remainder, false));
        }
        let (token, remainder) = read_token(trimmed)?;
        tokens.push(token);
        rest = remainder;
    }
}

fn split_word(text: &str) -> (&str, &str) {
    let is_part = |letter: char| letter.is_alphanumeric() || letter == '_';
    let end = text.find(|letter| !is_part(letter)).unwrap_or(text.len());
    text.split_at(end)
}

fn read_token(text: &str) -> Result<(ActionToken, &str), TemplateError> {
    let first = text
        .chars()
        .next()
        .ok_or_else(|| TemplateError::parse("a template action is not closed with }}"))?;
    let remainder = &text[first.len_utf8()..];
    let is_signed =
        matches!(first, '-' | '+') && remainder.starts_with(|c: char| c.is_ascii_digit());

    match first {
        '.' if remainder.starts_with(|c: char| c.is_ascii_digit()) => read_number(text),
        '.' if remainder.starts_with(|c: char| c.is_alphabetic() || c == '_') => {
            let (name, rest) = split_word(remainder);
            Ok((ActionToken::Field(name.to_owned()), rest))
        }
        '.' => Ok((ActionToken::Field(String::new()), remainder)),
        '$' => {
            let (name, rest) = split_word(remainder);
            Ok((ActionToken::Variable(name.to_owned()), rest))
        }
        '"' | '\'' => read_quoted(text, first),
        '`' => {
            let (raw, rest) = remainder
                .split_once('`')
                .ok_or_else(|| TemplateError::parse("a quoted string is not closed"))?;
            Ok((ActionToken::Text(raw.to_owned()), rest))
        }
        _ if first.is_ascii_digit() || is_signed => read_number(text),
        _ if first.is_alphabetic() || first == '_' => {
            let (name, rest) = split_word(text);
            Ok((ActionToken::Name(name.to_owned()), rest))
        }
        _ => {
            let signs = [":=", "=", "|", "(", ")", ","];
            let sign = signs.into_iter().find(|sign| text.starts_with(sign));
            let sign = sign
                .ok_or_else(|| TemplateError::Parse(format!("unexpected character {first:?}")))?;
            Ok((ActionToken::Sign(sign), &text[sign.len()..]))
        }
    }
}

fn read_number(text: &str) -> Result<(ActionToken, &str), TemplateError> {
    let is_part = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '.' | '_');
    let mut end = text[1..]
        .find(|letter| !is_part(letter))
        .map_or(text.len(), |end| end + 1);
    // The sign of an exponent.
    let is_decimal = !text[..end].contains(['x', 'X']);
    if is_decimal && text[..end].ends_with(['e', 'E']) && text[end..].starts_with(['-', '+']) {
        let remainder = &text[end + 1..];
        end += 1 + remainder
            .find(|letter| !is_part(letter))
            .unwrap_or(remainder.len());
    }
    let (digits, rest) = text.split_at(end);
    let token = match (whole_number(digits), digits.replace('_', "").parse()) {
        (Some(int), _) => ActionToken::Int(int),
        (_, Ok(float)) => ActionToken::Float(float),
        _ => {
            return Err(TemplateError::parse(format!(
                "{digits:?} is not a valid number"
            )));
        }
    };
    Ok((token, rest))
}

/// Reads a double-quoted string, or a single-quoted character, which is a number.
fn read_quoted(text: &str, quote: char) -> Result<(ActionToken, &str), TemplateError> {
    let mut escaped = false;
    let end = text.char_indices().skip(1).find_map(|(at, letter)| {
        let ends = letter == quote && !escaped;
        escaped = letter == '\\' && !escaped;
        ends.then_some(at)
    });
    let end = end.ok_or_else(|| TemplateError::parse("a quoted string is not closed"))?;
    let literal = crate::quoted::unquote_prefix(&text[..=end]).map_err(TemplateError::parse)?;
    let (inner, _) = literal.unwrap_or_default();
    let token = match (quote, inner.chars().next()) {
        ('\'', Some(letter)) => ActionToken::Int(i64::from(u32::from(letter))),
        _ => ActionToken::Text(inner),
    };
    Ok((token, &text[end + 1..]))
}
