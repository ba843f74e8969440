//! Adds label matchers to the selectors of a query, like `promtool promql label-matchers set`. The
//! rest of the query is unchanged.

use engine::graph::ComponentError;

/// A label matcher.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LabelMatcher {
    pub(super) name: String,
    /// `=`, `!=`, `=~` or `!~`.
    pub(super) operator: String,
    pub(super) value: String,
}

/// A query language.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryLanguage {
    /// Braces always delimit a selector.
    LogQl,
    /// A bare metric name is also a selector.
    PromQl,
}

/// Keywords that are never metric names.
const KEYWORDS: [&str; 13] = [
    "and",
    "atan2",
    "bool",
    "by",
    "group_left",
    "group_right",
    "ignoring",
    "inf",
    "nan",
    "offset",
    "on",
    "or",
    "unless",
];

/// Keywords that are followed by a list of label names.
const GROUPINGS: [&str; 6] = [
    "by",
    "group_left",
    "group_right",
    "ignoring",
    "on",
    "without",
];

/// Adds `matchers` to every selector, replacing existing matchers for the same labels.
///
/// # Errors
/// Fails on an unclosed quote, brace, bracket or parenthesis.
pub(super) fn add_matchers(
    query: &str,
    matchers: &[LabelMatcher],
    language: QueryLanguage,
) -> Result<String, ComponentError> {
    let mut rewritten = String::with_capacity(query.len());
    let mut rest = query;
    // Whether the next parenthesized list contains label names.
    let mut follows_grouping = false;

    while let Some(first) = rest.chars().next() {
        let end = match first {
            '"' | '\'' | '`' => text_end(rest)?,
            '#' => rest.find('\n').unwrap_or(rest.len()),
            '{' => {
                let end = braces_end(rest)?;
                rewritten.push_str(&build_selector(&rest[1..end - 1], matchers)?);
                rest = &rest[end..];
                continue;
            }
            '[' => rest.find(']').ok_or("unclosed bracket in the query")? + 1,
            '(' if follows_grouping => {
                rest.find(')').ok_or("unclosed parenthesis in the query")? + 1
            }
            digit if digit.is_ascii_digit() => word_end(rest, |it| it == '.'),
            letter if letter.is_ascii_alphabetic() || matches!(letter, '_' | ':') => {
                let end = word_end(rest, |_| false);
                let (word, remainder) = rest.split_at(end);
                rewritten.push_str(word);
                let lower = word.to_ascii_lowercase();
                follows_grouping = GROUPINGS.contains(&lower.as_str());
                if language == QueryLanguage::PromQl && is_metric(&lower, remainder) {
                    rewritten.push_str(&build_selector("", matchers)?);
                }
                rest = remainder;
                continue;
            }
            other => other.len_utf8(),
        };

        follows_grouping &= first.is_whitespace();
        rewritten.push_str(&rest[..end]);
        rest = &rest[end..];
    }
    Ok(rewritten)
}

/// Whether `word` is a bare metric name, given the text that follows it.
fn is_metric(word: &str, remainder: &str) -> bool {
    let remainder = remainder.trim_start();
    let next = &remainder[..word_end(remainder, |_| false)];
    let is_aggregation = matches!(next.to_ascii_lowercase().as_str(), "by" | "without");
    !(KEYWORDS.contains(&word)
        || word == "without"
        || remainder.starts_with('(')
        || remainder.starts_with('{')
        || is_aggregation)
}

fn word_end(text: &str, belongs: impl Fn(char) -> bool) -> usize {
    let is_part = |it: char| it.is_ascii_alphanumeric() || matches!(it, '_' | ':') || belongs(it);
    text.find(|it| !is_part(it)).unwrap_or(text.len())
}

/// Returns the end of the quoted string at the start of `text`.
fn text_end(text: &str) -> Result<usize, ComponentError> {
    let mut letters = text.char_indices();
    let quote = letters.next().map(|(_, quote)| quote);
    while let Some((at, letter)) = letters.next() {
        if Some(letter) == quote {
            return Ok(at + letter.len_utf8());
        }
        if letter == '\\' && quote != Some('`') {
            letters.next();
        }
    }
    Err("unterminated string in the query".into())
}

/// Returns the end of the braces at the start of `text`.
fn braces_end(text: &str) -> Result<usize, ComponentError> {
    let mut at = 1;
    while let Some(letter) = text[at..].chars().next() {
        match letter {
            '}' => return Ok(at + 1),
            '"' | '\'' | '`' => at += text_end(&text[at..])?,
            other => at += other.len_utf8(),
        }
    }
    Err("unclosed brace in the query".into())
}

/// Builds a selector from the existing matchers in `inside` and the added ones.
fn build_selector(inside: &str, matchers: &[LabelMatcher]) -> Result<String, ComponentError> {
    let mut conditions = Vec::new();
    let mut rest = inside;
    loop {
        let end = condition_end(rest)?;
        let condition = rest[..end].trim();
        let name = condition[..word_end(condition, |_| false)].trim();
        let is_replaced = matchers.iter().any(|matcher| matcher.name == name);
        if !condition.is_empty() && !is_replaced {
            conditions.push(condition.to_owned());
        }
        let Some(remainder) = rest.get(end + 1..) else {
            break;
        };
        rest = remainder;
    }
    conditions.extend(matchers.iter().map(|matcher| {
        let value = matcher.value.replace('\\', "\\\\").replace('"', "\\\"");
        format!(
            "{}{}\"{}\"",
            matcher.name,
            matcher.operator,
            value.replace('\n', "\\n")
        )
    }));
    Ok(format!("{{{}}}", conditions.join(", ")))
}

/// Returns the position of the comma after the first matcher, or the end of `text`.
fn condition_end(text: &str) -> Result<usize, ComponentError> {
    let mut at = 0;
    while let Some(letter) = text[at..].chars().next() {
        match letter {
            ',' => break,
            '"' | '\'' | '`' => at += text_end(&text[at..])?,
            other => at += other.len_utf8(),
        }
    }
    Ok(at)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_matcher(query: &str, language: QueryLanguage) -> Result<String, ComponentError> {
        let matcher = LabelMatcher {
            name: "c".to_owned(),
            operator: "=~".to_owned(),
            value: "a\"|b".to_owned(),
        };
        let rewritten = add_matchers(query, &[matcher], language)?;
        Ok(rewritten.replace("c=~\"a\\\"|b\"", "+"))
    }

    #[test]
    fn adds_matchers_to_promql_selectors() {
        for (query, expected) in [
            ("up", "up{+}"),
            ("up{}", "up{+}"),
            ("up{a=\"x,}\", c!=\"1\",}", "up{a=\"x,}\", +}"),
            ("{__name__=~\"a|b\"}", "{__name__=~\"a|b\", +}"),
            (
                "sum by (job) (rate(a_total[5m:1m])) / on(x) group_left (y) b > bool 0.5e3",
                "sum by (job) (rate(a_total{+}[5m:1m])) / on(x) group_left (y) b{+} > bool 0.5e3",
            ),
            (
                "sum(a) without (b, c) offset 5m",
                "sum(a{+}) without (b, c) offset 5m",
            ),
            (
                "a and ignoring(b) c or Inf",
                "a{+} and ignoring(b) c{+} or Inf",
            ),
            (
                "label_replace(a, \"x\", \"$1\", \"y\", 'b')",
                "label_replace(a{+}, \"x\", \"$1\", \"y\", 'b')",
            ),
            ("a:b:c # d\n+ time()", "a:b:c{+} # d\n+ time()"),
            ("a @ end() + b @ 160e1", "a{+} @ end() + b{+} @ 160e1"),
        ] {
            assert_eq!(
                with_matcher(query, QueryLanguage::PromQl).unwrap(),
                expected
            );
        }

        for query in ["a{", "a{b=\"", "a[5m", "sum by (a"] {
            with_matcher(query, QueryLanguage::PromQl).unwrap_err();
        }
    }

    #[test]
    fn adds_matchers_to_logql_selectors() {
        for (query, expected) in [
            (
                "sum(rate({app=\"x\"} |= \"{\" | json | line_format `{{.a}}` [1m])) by (job) > 1",
                "sum(rate({app=\"x\", +} |= \"{\" | json | line_format `{{.a}}` [1m])) by (job) > 1",
            ),
            ("count_over_time({c=\"1\"}[5m])", "count_over_time({+}[5m])"),
        ] {
            assert_eq!(with_matcher(query, QueryLanguage::LogQl).unwrap(), expected);
        }
    }
}
