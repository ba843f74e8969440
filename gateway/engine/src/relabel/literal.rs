//! Matches patterns that consist of literals and wildcards without a regex engine.

use hashbrown::HashSet;

use super::pattern::GroupSpan;

/// Wildcard alternatives are tried in turn. With more of them, a cached regex is faster.
const WILDCARDS_MAX: usize = 16;

/// A pattern such as `up|go_.*`, `(a|b)` or `label_(.+)`.
#[derive(Clone, Debug, Default)]
pub(super) struct LiteralPattern {
    exact: HashSet<Vec<u8>>,
    wildcards: Vec<WildcardPattern>,
    /// The number of bytes before and after the only capture group, if there is one.
    group_margins: Option<(usize, usize)>,
}

/// `.*` or `.+` between two literals.
#[derive(Clone, Debug)]
struct WildcardPattern {
    prefix: Vec<u8>,
    suffix: Vec<u8>,
    length_min: usize,
}

impl LiteralPattern {
    /// Returns `None` if the pattern has another form, or is invalid.
    pub(super) fn parse(source: &str) -> Option<Self> {
        let source = source.strip_prefix('^').unwrap_or(source);
        let source = source.strip_suffix('$').unwrap_or(source);
        let mut pattern = Self::default();
        if let Some(wildcard) = WildcardPattern::parse(source, ["(.*)", "(.+)"]) {
            pattern.group_margins = Some((wildcard.prefix.len(), wildcard.suffix.len()));
            pattern.wildcards.push(wildcard);
            return Some(pattern);
        }

        let group = source.strip_prefix('(');
        let group = group.and_then(|rest| rest.strip_suffix(')'));
        pattern.group_margins = group.map(|_| (0, 0));
        for alternative in group.unwrap_or(source).split('|') {
            if let Some(wildcard) = WildcardPattern::parse(alternative, [".*", ".+"]) {
                pattern.wildcards.push(wildcard);
            } else {
                pattern.exact.insert(parse_literal(alternative)?);
            }
        }
        (pattern.wildcards.len() <= WILDCARDS_MAX).then_some(pattern)
    }

    #[inline]
    pub(super) fn is_match(&self, text: &[u8]) -> bool {
        self.wildcards
            .iter()
            .any(|wildcard| wildcard.is_match(text))
            || self.exact.contains(text)
    }

    /// The first capture group of a string that matches.
    pub(super) fn group(&self, text: &[u8]) -> GroupSpan {
        let (before, after) = self.group_margins?;
        Some((before as u32, (text.len() - after) as u32))
    }
}

impl WildcardPattern {
    fn parse(source: &str, [any, non_empty]: [&str; 2]) -> Option<Self> {
        let (prefix, suffix) = source
            .split_once(any)
            .or_else(|| source.split_once(non_empty))?;
        let needs_character = source[prefix.len()..].starts_with(non_empty);
        let (prefix, suffix) = (parse_literal(prefix)?, parse_literal(suffix)?);
        Some(Self {
            length_min: prefix.len() + usize::from(needs_character) + suffix.len(),
            prefix,
            suffix,
        })
    }

    #[inline]
    fn is_match(&self, text: &[u8]) -> bool {
        // Most strings differ in the first byte, so a call of `memcmp` would cost more.
        let is_same = |(expected, actual): (&u8, &u8)| expected == actual;
        text.len() >= self.length_min
            && self.prefix.iter().zip(text).all(is_same)
            && self.suffix.iter().rev().zip(text.iter().rev()).all(is_same)
    }
}

/// Removes the escapes of a pattern that has no operators.
fn parse_literal(source: &str) -> Option<Vec<u8>> {
    let is_operator = |byte: &u8| br"\.+*?()|[]{}^$".contains(byte);
    let mut literal = Vec::with_capacity(source.len());
    let mut bytes = source.bytes();
    while let Some(byte) = bytes.next() {
        literal.push(match byte {
            b'\\' => bytes.next().filter(is_operator)?,
            _ if is_operator(&byte) => return None,
            _ => byte,
        });
    }
    Some(literal)
}

#[cfg(test)]
mod tests {
    use gocompat::regexp::whole_match;

    use super::*;

    /// All concatenations of up to three parts.
    fn combinations(parts: &[&str]) -> Vec<String> {
        let mut all = vec![String::new()];
        for _ in 0..3 {
            let longer = parts
                .iter()
                .flat_map(|part| all.iter().map(move |start| format!("{start}{part}")));
            all = longer.chain([String::new()]).collect();
        }
        all
    }

    #[test]
    fn common_patterns_need_no_regex() {
        for source in ["", "(.*)", "go_.*", r"(.+)\.svc", "^(up|node_.+|.*_sum)$"] {
            assert!(LiteralPattern::parse(source).is_some(), "{source}");
        }
    }

    #[test]
    fn matches_and_groups_equal_those_of_the_regex_engine() {
        let texts = combinations(&["a", "é", ".", "\n", "$"]);
        let tokens = [
            "a", "é", ".*", ".+", "(.*)", "(.+)", "(", ")", "|", "a|", "\\", ".", "^", "$", "?",
        ];
        for source in combinations(&tokens) {
            let Some(pattern) = LiteralPattern::parse(&source) else {
                continue;
            };
            let regex = whole_match(&source).unwrap();
            for text in &texts {
                let expected = regex.captures(text).map(|groups| {
                    groups
                        .get(1)
                        .map(|group| (group.start() as u32, group.end() as u32))
                });
                let bytes = text.as_bytes();
                let actual = pattern.is_match(bytes).then(|| pattern.group(bytes));
                assert_eq!(actual, expected, "{source:?} on {text:?}");
            }
        }
    }
}
