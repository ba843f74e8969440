//! Replacement templates with `$1` and `${name}`.

use super::pattern::{RelabelPattern, SearchState};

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

    /// Returns the expansion for the last match, which was on `value`.
    #[inline]
    pub(super) fn expand<'a>(
        &'a self,
        search: &SearchState,
        value: &[u8],
        buffer: &'a mut Vec<u8>,
    ) -> &'a [u8] {
        if let [TemplateSegment::Text(text)] = self.pieces.as_slice() {
            return text.as_bytes();
        }
        buffer.clear();
        for piece in &self.pieces {
            buffer.extend_from_slice(match piece {
                TemplateSegment::Text(text) => text.as_bytes(),
                TemplateSegment::Group(numbers) => numbers
                    .iter()
                    .find_map(|number| search.group(*number, value))
                    .unwrap_or_default(),
            });
        }
        buffer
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

    fn expand(template: &str, pattern: &RelabelPattern, value: &str) -> String {
        let mut search = SearchState::default();
        assert!(pattern.captures(value.as_bytes(), &mut search));
        let template = ReplacementTemplate::new(template, pattern);
        let mut buffer = b"old".to_vec();
        let expanded = template.expand(&search, value.as_bytes(), &mut buffer);
        String::from_utf8(expanded.to_vec()).unwrap()
    }

    #[test]
    fn duplicate_group_name_refers_to_the_group_that_matched() {
        let pattern = RelabelPattern::new("(?P<port>[0-9]+)|.*:(?P<port>[0-9]+)").unwrap();
        assert_eq!(expand("${port}", &pattern, "host:80"), "80");
    }

    #[test]
    fn templates_expand_as_in_go() {
        let pattern = RelabelPattern::new("(?P<first>a+)(b)?").unwrap();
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
            assert_eq!(expand(source, &pattern, "aa"), expected, "{source}");
        }
    }
}
