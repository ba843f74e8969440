//! Matches one path segment against `*`, `?` and character classes. Every pod has its own pattern,
//! and compiling a regular expression costs far more than all of its matches.

use std::{iter::Peekable, ops::RangeInclusive, str::Chars};

use gocompat::glob::GlobError;

/// The pattern of a file or directory name.
#[derive(Clone, Debug, Default)]
pub(super) struct NamePattern(Vec<NameToken>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum NameToken {
    Literal(char),
    AnyCharacter,
    Star,
    Class {
        is_negated: bool,
        ranges: Box<[RangeInclusive<char>]>,
    },
}

impl NamePattern {
    /// Parses the segments of `expansion`, which is `pattern` with its braces expanded.
    pub(super) fn parse_path(expansion: &str, pattern: &str) -> Result<Vec<Self>, GlobError> {
        let mut segments = Vec::new();
        let mut segment = Self::default();
        let mut characters = expansion.chars().peekable();

        while let Some(character) = characters.next() {
            let token = match character {
                '*' => NameToken::Star,
                '?' => NameToken::AnyCharacter,
                '[' => parse_class(&mut characters, pattern)?,
                '{' => return Err(GlobError::Unclosed(pattern.to_owned())),
                '\\' => NameToken::Literal(require(characters.next(), pattern)?),
                literal => NameToken::Literal(literal),
            };
            if token == NameToken::Literal('/') {
                segments.push(std::mem::take(&mut segment));
            } else {
                segment.0.push(token);
            }
        }
        segments.push(segment);
        Ok(segments)
    }

    pub(super) fn is_double_star(&self) -> bool {
        self.0 == [NameToken::Star, NameToken::Star]
    }

    /// Returns the only matching name, if the pattern has no wildcards.
    pub(super) fn to_literal(&self) -> Option<String> {
        let characters = self.0.iter().map(|token| match token {
            NameToken::Literal(character) => Some(*character),
            _ => None,
        });
        characters.collect()
    }

    pub(super) fn is_match(&self, name: &str) -> bool {
        let is_star = |token: &NameToken| matches!(token, NameToken::Star);
        // A pod's pattern is `*UID`. The end of a name rules out the other pods without backtracking.
        let suffix = self.0.iter().rev().take_while(|token| !is_star(token));
        suffix
            .zip(name.chars().rev())
            .all(|(token, character)| token.is_match(character))
            && matches_sequence(&self.0, name.chars(), is_star, NameToken::is_match)
    }
}

impl NameToken {
    fn is_match(&self, character: char) -> bool {
        match self {
            Self::Literal(expected) => *expected == character,
            Self::AnyCharacter | Self::Star => true,
            Self::Class { is_negated, ranges } => {
                ranges.iter().any(|range| range.contains(&character)) != *is_negated
            }
        }
    }
}

/// Parses a character class, starting after its `[`.
fn parse_class(
    characters: &mut Peekable<Chars<'_>>,
    pattern: &str,
) -> Result<NameToken, GlobError> {
    let read_member = |characters: &mut Peekable<Chars<'_>>| {
        characters.next_if_eq(&'\\');
        require(characters.next(), pattern)
    };
    let is_negated = characters
        .next_if(|next| matches!(next, '^' | '!'))
        .is_some();

    let mut ranges = Vec::new();
    while characters.next_if_eq(&']').is_none() {
        let first = read_member(characters)?;
        let is_range =
            characters.clone().nth(1) != Some(']') && characters.next_if_eq(&'-').is_some();
        let last = if is_range {
            read_member(characters)?
        } else {
            first
        };
        ranges.push(first..=last);
    }

    if ranges.is_empty() || ranges.iter().any(|range| range.start() > range.end()) {
        return Err(GlobError::Invalid(pattern.to_owned()));
    }
    Ok(NameToken::Class {
        is_negated,
        ranges: ranges.into(),
    })
}

fn require(character: Option<char>, pattern: &str) -> Result<char, GlobError> {
    character.ok_or_else(|| GlobError::Unclosed(pattern.to_owned()))
}

/// Matches `items` against tokens, of which a star matches any number of items and the others one.
///
/// It backtracks only to the last star, so the time is bounded by the product of the two lengths.
pub(super) fn matches_sequence<T, I: Iterator + Clone>(
    mut tokens: &[T],
    mut items: I,
    is_star: impl Fn(&T) -> bool,
    is_match: impl Fn(&T, I::Item) -> bool,
) -> bool {
    // The tokens after the last star, and the items that it has not consumed.
    let mut last_star: Option<(&[T], I)> = None;
    loop {
        if let Some((token, rest)) = tokens.split_first()
            && is_star(token)
        {
            last_star = Some((rest, items.clone()));
            tokens = rest;
            continue;
        }
        let Some(item) = items.next() else {
            return tokens.is_empty();
        };

        if let Some((token, rest)) = tokens.split_first()
            && is_match(token, item)
        {
            tokens = rest;
        } else if let Some((after_star, unconsumed)) = &mut last_star {
            unconsumed.next();
            tokens = *after_star;
            items = unconsumed.clone();
        } else {
            return false;
        }
    }
}
