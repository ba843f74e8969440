//! Extracts the groups of a regular expression.

mod scanner;

use regex::{Match, Regex};
use regex_automata::util::interpolate;

use self::scanner::GroupScanner;

/// A scan can read the rest of the text, which would be quadratic if a long text has many matches.
const REPEATED_SCAN_BYTES_MAX: usize = 2048;

/// A regular expression that is prepared for parsing log lines.
#[derive(Clone, Debug)]
pub struct GroupExtractor {
    regex: Regex,
    scanner: Option<GroupScanner>,
    /// The index and the original name of each named group.
    names: Vec<(usize, String)>,
}

impl GroupExtractor {
    /// Prepares a pattern for many lines. Its flags must be inline, not set on a `RegexBuilder`.
    #[must_use]
    pub fn new(regex: Regex) -> Self {
        let scanner = GroupScanner::compile(regex.as_str());
        Self {
            scanner,
            ..Self::for_single_use(regex)
        }
    }

    /// Skips the preparation, for a pattern that is computed for each item.
    pub(crate) fn for_single_use(regex: Regex) -> Self {
        let names = regex
            .capture_names()
            .enumerate()
            .filter_map(|(index, name)| {
                Some((index, syntax::pattern::group_name(name?).to_owned()))
            })
            .collect();
        Self {
            regex,
            scanner: None,
            names,
        }
    }

    /// Whether the pattern has a named group.
    #[must_use]
    pub fn has_names(&self) -> bool {
        !self.names.is_empty()
    }

    /// Returns the names and texts of the groups in the first match, if there is one. A group that
    /// took no part in the match has no text.
    pub fn extract<'e, 't>(
        &'e self,
        text: &'t str,
    ) -> Option<impl ExactSizeIterator<Item = (&'e str, Option<&'t str>)>> {
        let offsets = self.find_offsets(text)?;
        Some(self.names.iter().map(move |(index, name)| {
            let bounds = offsets[2 * index].zip(offsets[2 * index + 1]);
            (name.as_str(), bounds.map(|(start, end)| &text[start..end]))
        }))
    }

    pub(crate) fn regex(&self) -> &Regex {
        &self.regex
    }

    /// Appends `template`, with the groups of a match in `text` in place of `$1` and `${name}`.
    pub(crate) fn expand(&self, text: &str, found: Match<'_>, template: &str, out: &mut String) {
        let mut offsets = vec![None; 2 * self.regex.captures_len()];
        let is_scanned = text.len() <= REPEATED_SCAN_BYTES_MAX
            && text.is_ascii()
            && self
                .scanner
                .as_ref()
                .is_some_and(|scanner| scanner.scan(text, found.start(), &mut offsets));
        if !is_scanned {
            if let Some(groups) = self.regex.captures_at(text, found.start()) {
                syntax::pattern::expand(&self.regex, &groups, template, out);
            }
            return;
        }

        offsets[0] = Some(found.start());
        offsets[1] = Some(found.end());
        let group = |index: usize| {
            let [start, end] = *offsets.as_chunks::<2>().0.get(index)?;
            text.get(start?..end?)
        };
        let index_of = |name: &str| {
            let mut names = self.names.iter();
            let named = names.find(|(index, other)| other == name && group(*index).is_some());
            named.map(|(index, _)| *index)
        };
        let append =
            |index: usize, out: &mut String| out.push_str(group(index).unwrap_or_default());
        interpolate::string(template, append, index_of, out);
    }

    /// Returns the start and the end of each group.
    fn find_offsets(&self, text: &str) -> Option<Vec<Option<usize>>> {
        let mut offsets = vec![None; 2 * self.regex.captures_len()];
        if let Some(scanner) = self.scanner.as_ref().filter(|_| text.is_ascii()) {
            if scanner.scan(text, 0, &mut offsets) {
                return Some(offsets);
            }

            let start = self.regex.find(text)?.start();
            if start > 0 && scanner.scan(text, start, &mut offsets) {
                return Some(offsets);
            }
        }

        let captures = self.regex.captures(text)?;
        for (index, group) in captures.iter().enumerate() {
            offsets[2 * index] = group.map(|group| group.start());
            offsets[2 * index + 1] = group.map(|group| group.end());
        }
        Some(offsets)
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    fn assert_equals_regex(extractor: &GroupExtractor, text: &str) {
        let expected = extractor.regex.captures(text).map(|captures| {
            let groups = captures.iter().skip(1);
            groups
                .flat_map(|group| [group.map(|it| it.start()), group.map(|it| it.end())])
                .collect::<Vec<_>>()
        });
        let actual = extractor
            .find_offsets(text)
            .map(|offsets| offsets[2..].to_vec());
        assert_eq!(actual, expected, "{} in {text:?}", extractor.regex);

        for groups in extractor.regex.captures_iter(text).take(8) {
            let template = "$0|$1|${2}x|$3|$99|$$|$unknown";
            let mut expected = String::new();
            groups.expand(template, &mut expected);
            let mut actual = String::new();
            extractor.expand(text, groups.get(0).unwrap(), template, &mut actual);
            assert_eq!(actual, expected, "{} in {text:?}", extractor.regex);
        }
    }

    fn patterns() -> impl Strategy<Value = String> {
        let atoms = r"([ab .é]|\[ab\]|\[\^ \]|\(\?s:\.\)|\(\?i:A\))([*+?]\??|\{1,2\})?|[$^]|\\[bB]|\(\?m:[$^]\)";
        let part = atoms.prop_recursive(3, 10, 3, |inner| {
            (
                vec(inner, 1..4),
                r"\|?",
                r"(([*+?]|\{[012],2\}|\{2,\})\??)?",
            )
                .prop_map(|(parts, separator, repetition)| {
                    format!("({}){repetition}", parts.join(&separator))
                })
        });
        vec(part, 1..4).prop_map(|parts| format!("({})", parts.concat()))
    }

    proptest! {
        #[test]
        fn groups_equal_those_of_the_regex_crate(
            pattern in patterns(),
            texts in vec("[ab \n]{0,8}|[ab]{0,40}|[aé]{0,3}", 20),
        ) {
            let extractor = GroupExtractor::new(Regex::new(&pattern).unwrap());
            for text in texts {
                assert_equals_regex(&extractor, &text);
            }
        }
    }

    #[test]
    fn common_log_formats_need_no_fallback() {
        for (pattern, line) in [
            (
                r"^([^ ]+) (stdout|stderr) ([^ ]*) ?(.*)$",
                "2026-01-01T00:00:00Z stderr F a b",
            ),
            (
                r#"^(\S+) - (\S+) \[(.*?)\] "(\w+)(?: +(.*) HTTP/\S+)?" (\d{3}) (\d+|-)"#,
                r#"192.0.2.1 - - [01/Jan/2026:00:00:00 +0000] "GET /a HTTP/1.1" 200 - "-" "curl""#,
            ),
        ] {
            let pattern = syntax::pattern::translate(pattern).unwrap();
            let extractor = GroupExtractor::new(Regex::new(&pattern).unwrap());
            assert!(
                extractor
                    .scanner
                    .as_ref()
                    .unwrap()
                    .scan(line, 0, &mut [None; 16])
            );
            assert_equals_regex(&extractor, line);
        }
    }

    #[test]
    fn exponential_and_deep_searches_fall_back() {
        for pattern in ["^(a+)+b|(a)", "^(a|bb)*", "^(.*)(.*)(.*)b|(a)"] {
            let extractor = GroupExtractor::new(Regex::new(pattern).unwrap());
            assert_equals_regex(&extractor, &"a".repeat(20_000));
        }
    }
}
