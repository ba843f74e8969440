//! Replacement templates with `$1` and `${name}`.

use super::pattern::{Captures, RelabelPattern};

/// A template that follows Go's rules: a name extends over all letters, digits and underscores
/// (`$1x` is the group `1x`), and both `$$` and a `$` without a name are a literal dollar sign.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ReplacementTemplate {
    pieces: Vec<TemplateSegment>,
}

#[derive(Clone, Debug, PartialEq)]
enum TemplateSegment {
    Text(String),
    /// The first of these groups that participated in the match.
    Group(Vec<usize>),
}

impl ReplacementTemplate {
    /// Parses a template for the groups of `pattern`.
    pub(super) fn new(source: &str, pattern: &RelabelPattern) -> Self {
        let mut pieces = Vec::new();
        let mut text = String::new();
        let mut rest = source;
        while let Some((before, after)) = rest.split_once('$') {
            text.push_str(before);
            if let Some(after) = after.strip_prefix('$') {
                text.push('$');
                rest = after;
                continue;
            }
            let Some((name, after)) = split_group_name(after) else {
                text.push('$');
                rest = after;
                continue;
            };
            rest = after;

            // An unknown group expands to nothing.
            let numbers = parse_group_number(name)
                .map_or_else(|| pattern.group_numbers(name), |number| vec![number]);
            if !numbers.is_empty() {
                if !text.is_empty() {
                    pieces.push(TemplateSegment::Text(std::mem::take(&mut text)));
                }
                pieces.push(TemplateSegment::Group(numbers));
            }
        }

        text.push_str(rest);
        if !text.is_empty() {
            pieces.push(TemplateSegment::Text(text));
        }
        Self { pieces }
    }

    /// Replaces `out` with the expansion for a match on `value`.
    pub(super) fn expand(&self, captures: &Captures, value: &str, out: &mut String) {
        out.clear();
        for piece in &self.pieces {
            out.push_str(match piece {
                TemplateSegment::Text(text) => text,
                TemplateSegment::Group(numbers) => numbers
                    .iter()
                    .find_map(|number| captures.group(*number, value))
                    .unwrap_or_default(),
            });
        }
    }
}

/// Splits the text after a `$` into the group name and the rest.
fn split_group_name(after: &str) -> Option<(&str, &str)> {
    let (inner, is_braced) = match after.strip_prefix('{') {
        Some(inner) => (inner, true),
        None => (after, false),
    };
    let is_name = |character: char| character.is_alphanumeric() || character == '_';
    let end = inner
        .find(|character| !is_name(character))
        .unwrap_or(inner.len());
    let (name, rest) = inner.split_at(end);
    let rest = if is_braced {
        rest.strip_prefix('}')?
    } else {
        rest
    };
    (!name.is_empty()).then_some((name, rest))
}

/// Parses a group number. A name with a leading zero is not a number.
fn parse_group_number(name: &str) -> Option<usize> {
    let is_number = name.bytes().all(|byte| byte.is_ascii_digit());
    let has_zero = name.len() > 1 && name.starts_with('0');
    (is_number && !has_zero).then(|| name.parse().ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicate_group_name_refers_to_the_group_that_matched() {
        let pattern = RelabelPattern::new("(?P<port>[0-9]+)|.*:(?P<port>[0-9]+)").unwrap();
        let mut out = String::new();
        let captures = pattern.captures("host:80").unwrap();
        ReplacementTemplate::new("${port}", &pattern).expand(&captures, "host:80", &mut out);
        assert_eq!(out, "80");
    }

    #[test]
    fn templates_expand_as_in_go() {
        let pattern = RelabelPattern::new("(?P<first>a+)(b)?").unwrap();
        let captures = pattern.captures("aa").unwrap();
        let table = [
            ("$1", "aa"),
            ("${1}x", "aax"),
            ("$1x", ""),
            ("${first}-$first", "aa-aa"),
            ("$0$2", "aa"),
            ("$01|$9|$none", "||"),
            ("$$1", "$1"),
            ("a$", "a$"),
            ("$-${", "$-${"),
            ("${1", "${1"),
            ("${}", "${}"),
            ("", ""),
        ];
        for (source, expected) in table {
            let mut out = "old".to_owned();
            ReplacementTemplate::new(source, &pattern).expand(&captures, "aa", &mut out);
            assert_eq!(out, expected, "{source}");
        }
    }
}
