//! The glob dialects of Go libraries.
//!
//! Glob crates follow the shell, which differs from each of these in negation, escaping or `**`.

use std::{iter::Peekable, str::Chars};

use regex::Regex;

/// The Go library whose syntax a pattern has. All support `*`, `?`, `[a-z]` and `\`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GlobDialect {
    /// `path/filepath`: wildcards stop at `/`, and `^` negates a class.
    Filepath,
    /// `bmatcuk/doublestar`: as `Filepath`, with `**`, `{a,b}` and `[!a]`.
    Doublestar,
    /// `gobwas/glob` without separators: wildcards match `/`, `!` negates a class, and `{a,b}` is supported.
    Gobwas,
}

/// An invalid glob pattern.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GlobError {
    /// A `[` or `{` is not closed.
    #[error("invalid glob pattern {0:?}: a bracket or brace is not closed")]
    Unclosed(String),
    /// It cannot be compiled or expanded.
    #[error("invalid glob pattern {0:?}")]
    Invalid(String),
}

impl GlobDialect {
    /// Compiles a pattern to a regular expression that matches whole strings.
    ///
    /// # Errors
    /// Fails if the pattern is invalid, such as with an unclosed brace.
    pub fn compile(self, pattern: &str) -> Result<Regex, GlobError> {
        let source = self
            .translate_pattern(pattern)
            .ok_or_else(|| GlobError::Unclosed(pattern.to_owned()))?;
        Regex::new(&format!("(?s)^{source}$")).map_err(|_| GlobError::Invalid(pattern.to_owned()))
    }

    fn translate_pattern(self, pattern: &str) -> Option<String> {
        let any_character = if self == Self::Gobwas { "." } else { "[^/]" };
        let mut source = String::new();
        let mut characters = pattern.chars().peekable();
        let mut open_braces = 0;
        let mut at_segment_start = true;

        while let Some(character) = characters.next() {
            let may_recurse = at_segment_start && self == Self::Doublestar;
            at_segment_start = character == '/';

            match character {
                '*' if may_recurse && characters.next_if_eq(&'*').is_some() => {
                    match characters.peek() {
                        Some('/') => {
                            characters.next();
                            source.push_str("(?:.*/)?");
                            at_segment_start = true;
                        }
                        Some(_) => source.extend([any_character, "*"]),
                        None => source.push_str(".*"),
                    }
                }
                '*' => source.extend([any_character, "*"]),
                '?' => source.push_str(any_character),
                '[' => source.push_str(&self.translate_class(&mut characters)?),
                '{' if self != Self::Filepath => {
                    open_braces += 1;
                    source.push_str("(?:");
                }
                '}' if open_braces > 0 => {
                    open_braces -= 1;
                    source.push(')');
                }
                ',' if open_braces > 0 => source.push('|'),
                '\\' => push_literal(&mut source, self.read_required(&mut characters, '\\')?),
                literal => push_literal(&mut source, literal),
            }
        }

        (open_braces == 0).then_some(source)
    }

    /// Translates a character class, starting after its `[`.
    fn translate_class(self, characters: &mut Peekable<Chars<'_>>) -> Option<String> {
        let negations = match self {
            Self::Filepath => "^",
            Self::Doublestar => "^!",
            Self::Gobwas => "!",
        };
        let mut source = String::from("[");
        if characters
            .next_if(|next| negations.contains(*next))
            .is_some()
        {
            source.push('^');
        }

        loop {
            match self.read_required(characters, ']')? {
                ']' => return Some(source + "]"),
                '-' => source.push('-'),
                '\\' => push_literal(&mut source, self.read_required(characters, '\\')?),
                literal => push_literal(&mut source, literal),
            }
        }
    }

    /// Reads a character that must follow. A `Gobwas` pattern may end instead, which implies it.
    fn read_required(self, characters: &mut Peekable<Chars<'_>>, implied: char) -> Option<char> {
        characters
            .next()
            .or((self == Self::Gobwas).then_some(implied))
    }
}

fn push_literal(source: &mut String, character: char) {
    source.push_str(&regex::escape(character.encode_utf8(&mut [0; 4])));
}

/// Matches a pattern in which only `*` and `?` are special, without compiling it.
///
/// It backtracks only to the last `*`, so the time is bounded by the product of the two lengths.
pub fn matches_wildcards(pattern: &str, text: &str) -> bool {
    let mut pattern = pattern.chars();
    let mut text = text.chars();
    // The pattern after the last `*`, and the text that this `*` has not consumed.
    let mut last_star = None;

    while !text.as_str().is_empty() {
        match pattern.next() {
            Some('*') => last_star = Some((pattern.clone(), text.clone())),
            Some(expected) if text.next() == Some(expected) || expected == '?' => {}
            _ => {
                let Some((after_star, unconsumed)) = &mut last_star else {
                    return false;
                };
                unconsumed.next();
                pattern = after_star.clone();
                text = unconsumed.clone();
            }
        }
    }

    pattern.all(|character| character == '*')
}

#[cfg(test)]
mod tests {
    use super::{
        GlobDialect::{Doublestar, Filepath, Gobwas},
        *,
    };

    #[test]
    fn dialects_differ_only_in_their_own_syntax() {
        // The columns are Filepath, Doublestar, Gobwas and plain wildcards.
        for (pattern, text, expected) in [
            ("http.*", "http.method", [true; 4]),
            ("http.*", "https.method", [false; 4]),
            ("*.id", "user.id.id", [true; 4]),
            ("*.id", "user.id.x", [false; 4]),
            ("a*b*c", "a-b-b-c", [true; 4]),
            ("a?c", "aäc", [true; 4]),
            ("a?c", "a\nc", [true; 4]),
            ("a?c", "ac", [false; 4]),
            ("*", "", [true; 4]),
            ("", "a", [false; 4]),
            ("a,b}", "a,b}", [true; 4]),
            ("*", "a/b", [false, false, true, true]),
            ("**", "a/b", [false, true, true, true]),
            ("a/**/b", "a/b", [false, true, false, false]),
            ("{a,b}", "b", [false, true, true, false]),
            ("[a-c]", "b", [true, true, true, false]),
            ("[^a]", "b", [true, true, false, false]),
            ("[!a]", "b", [false, true, true, false]),
            (r"[\]]", "]", [true, true, true, false]),
            (r"\*", "*", [true, true, true, false]),
        ] {
            let matches = |dialect: GlobDialect| dialect.compile(pattern).unwrap().is_match(text);
            let actual = [
                matches(Filepath),
                matches(Doublestar),
                matches(Gobwas),
                matches_wildcards(pattern, text),
            ];
            assert_eq!(actual, expected, "{pattern} {text}");
        }
    }
}
