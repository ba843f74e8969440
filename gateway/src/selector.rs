//! The search syntax of the *Live* and *Why missing?* pages and of `corten tap`.
//!
//! It accepts the selectors of Prometheus and Loki, in which braces and quotes are optional, and
//! plain words.

use std::sync::Arc;

use protos::prometheus::NAME;
use serde::Serialize;
use support::labels::LabelTokenizer;

use crate::{error::CommandError, relabel::search};

/// The longer operators come first, because `=` is a prefix of `=~`.
const LABEL_OPERATORS: [&str; 4] = ["=~", "!~", "!=", "="];
const LINE_OPERATORS: [&str; 4] = ["|=", "!=", "|~", "!~"];

/// The prefix of the labels that service discovery adds to a target.
const DISCOVERED_PREFIX: &str = "__meta_";

/// Conditions that must all hold. The live view's script reads its JSON.
#[derive(Clone, Default, Serialize)]
pub(crate) struct DataSelector {
    matchers: Vec<(String, ValueTest)>,
    words: Vec<String>,
    lines: Vec<ValueTest>,
}

/// A syntax error in a selector.
#[derive(Debug, thiserror::Error)]
#[error("invalid selector at byte {offset}: {reason}")]
pub(crate) struct SelectorError {
    offset: usize,
    reason: CommandError,
}

type CompiledRegex = Arc<dyn Fn(&str) -> bool + Send + Sync>;

/// A comparison with a label value or a log line.
#[derive(Clone, Serialize)]
struct ValueTest {
    operator: &'static str,
    operand: String,
    #[serde(skip)]
    regex: Option<CompiledRegex>,
}

impl ValueTest {
    /// Reads the operand. A regular expression is anchored if it applies to a whole value.
    fn read(
        tokens: &mut LabelTokenizer<'_>,
        operator: &'static str,
        is_anchored: bool,
    ) -> Result<Self, CommandError> {
        let operand = match tokens.quoted()? {
            Some(operand) => operand,
            None => take_until(tokens, |next| next.is_whitespace() || ",}".contains(next))
                .ok_or_else(|| format!("expected a value after {operator}"))?
                .to_owned(),
        };

        let mut regex: Option<CompiledRegex> = None;
        if operator.ends_with('~') {
            let mut compiled = search(&operand)?;
            if is_anchored {
                compiled = search(&format!("^(?s:{operand})$"))?;
            }
            regex = Some(Arc::new(move |text: &str| compiled.is_match(text)));
        }
        Ok(Self {
            operator,
            operand,
            regex,
        })
    }

    fn is_negated(&self) -> bool {
        self.operator.starts_with('!')
    }

    /// Tests the values of the labels with one name. A missing label has the empty value.
    fn accepts_values<'a>(&self, mut values: impl Iterator<Item = &'a str>) -> bool {
        let is_match = |value: &str| match &self.regex {
            Some(regex) => regex(value),
            None => value == self.operand,
        };
        (is_match(values.next().unwrap_or_default()) || values.any(is_match)) != self.is_negated()
    }

    fn accepts_line(&self, line: &str) -> bool {
        let is_match = match &self.regex {
            Some(regex) => regex(line),
            None => line.contains(&self.operand),
        };
        is_match != self.is_negated()
    }
}

impl DataSelector {
    /// Parses text such as `up{job=~"a|b"}`, `{app="shop"} |= "error"` or `app=shop 10.0.4.3`.
    pub(crate) fn parse(text: &str) -> Result<Self, SelectorError> {
        let mut tokens = LabelTokenizer::new(text);
        let mut selector = Self::default();
        while !tokens.is_done() {
            selector
                .read_term(&mut tokens)
                .map_err(|reason| SelectorError {
                    offset: tokens.at(),
                    reason,
                })?;
        }
        Ok(selector)
    }

    /// Selects the label sets that have all of these labels.
    pub(crate) fn from_labels<'a>(labels: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let mut selector = Self::default();
        for (name, value) in labels {
            selector.require(name, value);
        }
        selector
    }

    fn require(&mut self, name: &str, value: &str) {
        let test = ValueTest {
            operator: "=",
            operand: value.to_owned(),
            regex: None,
        };
        self.matchers.push((name.to_owned(), test));
    }

    fn read_term(&mut self, tokens: &mut LabelTokenizer<'_>) -> Result<(), CommandError> {
        if tokens.consume(",") {
            return Ok(());
        }
        if tokens.consume("{") {
            return self.read_braces(tokens);
        }
        if let Some(text) = tokens.quoted()? {
            if !self.read_matcher(tokens, &text)? {
                self.words.push(text);
            }
            return Ok(());
        }

        // A path, an address or a URL is a word, even if it contains an operator or a brace.
        let rest = tokens.rest();
        let (name, after) = rest.split_at(rest.find(ends_name).unwrap_or(rest.len()));
        let after = after.trim_start();
        let is_name = name.starts_with(|first: char| first.is_alphabetic() || first == '_');
        if is_name && after.starts_with('{') {
            tokens.consume(name);
            self.require(NAME, name);
        } else if is_name && LABEL_OPERATORS.iter().any(|it| after.starts_with(it)) {
            tokens.consume(name);
            self.read_matcher(tokens, name)?;
        } else if rest.starts_with('|') {
            return Err(
                "expected |=, !=, |~ or !~ after braces; other LogQL is not supported".into(),
            );
        } else if let Some(word) = take_until(tokens, char::is_whitespace) {
            self.words.push(word.trim_end_matches(',').to_owned());
        }
        Ok(())
    }

    /// Reads the rest of a selector after its opening brace, and the line filters that follow it.
    fn read_braces(&mut self, tokens: &mut LabelTokenizer<'_>) -> Result<(), CommandError> {
        while !tokens.consume("}") {
            if let Some(name) = tokens.quoted()? {
                if !self.read_matcher(tokens, &name)? {
                    self.require(NAME, &name);
                }
            } else {
                let name = take_until(tokens, ends_name).ok_or("expected a label name or }")?;
                if !self.read_matcher(tokens, name)? {
                    return Err(format!("expected =, !=, =~ or !~ after {name}").into());
                }
            }
            tokens.consume(",");
        }

        while let Some(operator) = LINE_OPERATORS.into_iter().find(|it| tokens.consume(it)) {
            self.lines.push(ValueTest::read(tokens, operator, false)?);
        }
        Ok(())
    }

    /// Reads the operator and the value after a label name. Returns false if no operator follows.
    fn read_matcher(
        &mut self,
        tokens: &mut LabelTokenizer<'_>,
        name: &str,
    ) -> Result<bool, CommandError> {
        let Some(operator) = LABEL_OPERATORS.into_iter().find(|it| tokens.consume(it)) else {
            return Ok(false);
        };
        let test = ValueTest::read(tokens, operator, true)?;
        self.matchers.push((name.to_owned(), test));
        Ok(true)
    }

    /// Whether it has no condition.
    pub(crate) fn is_empty(&self) -> bool {
        self.matchers.is_empty() && self.words.is_empty() && self.lines.is_empty()
    }

    /// Whether it has a condition on log lines.
    pub(crate) fn has_line_filters(&self) -> bool {
        !self.lines.is_empty()
    }

    /// Whether it has neither a regular expression nor a negation on labels.
    pub(crate) fn is_literal(&self) -> bool {
        self.matchers.iter().all(|(_, test)| test.operator == "=")
    }

    /// Whether it has the matcher `name="value"`.
    pub(crate) fn requires(&self, name: &str, value: &str) -> bool {
        self.matchers.iter().any(|(wanted, test)| {
            is_same_name(wanted, name) && test.operator == "=" && test.operand == value
        })
    }

    /// Whether the labels of a series, stream or other item match. A word must be a label's name,
    /// its whole value, or the host of an address.
    pub(crate) fn matches(&self, labels: &[(&str, &str)]) -> bool {
        let has_word = |word: &String| {
            labels.iter().any(|(name, value)| {
                let rest = value.strip_prefix(word.as_str());
                *name == word.as_str()
                    || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(':'))
            })
        };
        self.matchers_accept(labels, is_same_name) && self.words.iter().all(has_word)
    }

    /// Whether a log line passes the line filters.
    pub(crate) fn matches_line(&self, line: &str) -> bool {
        self.lines.iter().all(|test| test.accepts_line(line))
    }

    /// Whether a target matches. A name also selects the discovered labels that end in it. A word
    /// may occur anywhere, in any case. With `are_words_whole`, no letter or digit may adjoin it.
    pub(crate) fn matches_target(&self, labels: &[(&str, &str)], are_words_whole: bool) -> bool {
        let is_selected = |wanted: &str, name: &str| {
            let prefix = name.strip_suffix(wanted).unwrap_or_default();
            is_same_name(wanted, name)
                || (prefix.starts_with(DISCOVERED_PREFIX) && prefix.ends_with('_'))
        };
        if !self.matchers_accept(labels, is_selected) {
            return false;
        }

        let parts = labels
            .iter()
            .flat_map(|&(name, value)| [name, "=", value, "\n"]);
        let text = parts.collect::<String>().to_lowercase();
        self.words.iter().all(|word| {
            let word = word.to_lowercase();
            text.contains(&word) && (!are_words_whole || contains_whole(&text, &word))
        })
    }

    fn matchers_accept(
        &self,
        labels: &[(&str, &str)],
        is_selected: impl Fn(&str, &str) -> bool,
    ) -> bool {
        self.matchers.iter().all(|(wanted, test)| {
            let selected = labels.iter().filter(|(name, _)| is_selected(wanted, name));
            test.accepts_values(selected.map(|(_, value)| *value))
        })
    }
}

fn ends_name(next: char) -> bool {
    !(next.is_alphanumeric() || "_.:/-".contains(next))
}

/// Consumes the text before the first character that `is_end` accepts, unless it is empty.
fn take_until<'t>(
    tokens: &mut LabelTokenizer<'t>,
    is_end: impl Fn(char) -> bool,
) -> Option<&'t str> {
    let text = tokens.rest().split(is_end).next()?;
    (!text.is_empty() && tokens.consume(text)).then_some(text)
}

/// Backends store an attribute such as `service.name` as `service_name`, so both names select it.
fn is_same_name(wanted: &str, name: &str) -> bool {
    wanted.len() == name.len()
        && wanted.bytes().zip(name.bytes()).all(|(wanted, actual)| {
            wanted == actual || (wanted == b'_' && actual.is_ascii_punctuation())
        })
}

/// Whether `word` occurs in `text` without an adjacent letter or digit.
fn contains_whole(text: &str, word: &str) -> bool {
    let is_end = |letter: Option<char>| !letter.is_some_and(char::is_alphanumeric);
    text.match_indices(word).any(|(at, _)| {
        is_end(text[..at].chars().next_back()) && is_end(text[at + word.len()..].chars().next())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_match_whole_values() {
        let labels = [
            (NAME, "orders_total"),
            ("app", "shopping-cart"),
            ("instance", "10.0.4.30:9090"),
            ("service.name", "till"),
        ];
        for (text, expected) in [
            ("orders_total", true),
            ("orders", false),
            ("__name__=orders_total", true),
            (r#"orders_total{app="shopping-cart"}"#, true),
            (r#"up{app="shopping-cart"}"#, false),
            (r#"{"orders_total", "service.name"="till"}"#, true),
            ("app=shop", false),
            ("app=Shopping-cart", false),
            (r#"{app = "shopping-cart"}"#, true),
            (r#"{app=~"shop.*", pod=""}"#, true),
            (r#"{app=~"shop|x"}"#, false),
            (r#"{app!~"shop", pod!="a"}"#, true),
            ("app!=shopping-cart", false),
            ("app=shopping-cart service.name=till", true),
            ("app=shopping-cart, service.name=bank", false),
            (r#"{service_name="till"}"#, true),
            ("10.0.4.30", true),
            ("10.0.4.3", false),
            ("instance", true),
        ] {
            let selector = DataSelector::parse(text).unwrap();
            assert_eq!(selector.matches(&labels), expected, "{text}");
        }
    }

    #[test]
    fn line_filters_search_the_line() {
        let selector = DataSelector::parse(r#"{app="a"} |= "err" != `bad` |~ "o.$""#).unwrap();
        for (line, expected) in [("an error", true), ("a bad error", false), ("err", false)] {
            assert_eq!(selector.matches_line(line), expected, "{line}");
        }
    }

    #[test]
    fn paths_and_urls_are_words() {
        for text in [
            "/log/day=1/{a,b}.log",
            "http://a:1/probe?module=b",
            "[::1]:80",
        ] {
            assert_eq!(DataSelector::parse(text).unwrap().words, [text]);
        }
    }

    #[test]
    fn targets_match_by_discovered_labels_and_substrings() {
        let labels = [
            ("__address__", "10.0.4.3:9090"),
            ("__meta_kubernetes_pod_label_app", "Shop"),
        ];
        for (text, expected) in [
            ("10.0.4", true),
            ("app=Shop 9090", true),
            ("shop", true),
            ("shop bank", false),
            ("app=Sho", false),
            ("pp=Shop", false),
            (r#"{app!="Shop"}"#, false),
        ] {
            let selector = DataSelector::parse(text).unwrap();
            assert_eq!(selector.matches_target(&labels, false), expected, "{text}");
        }
    }

    #[test]
    fn syntax_errors_name_their_cause() {
        for (text, cause) in [
            (r#"{app="a""#, "at byte 8: expected a label name or }"),
            ("{app}", "expected =, !=, =~ or !~ after app"),
            ("app=", "expected a value"),
            (r#"{app="a}"#, "closing quote"),
            (r#"{app=~"("}"#, "missing closing )"),
            (r#"{app="a"} | json"#, "not supported"),
        ] {
            let error = DataSelector::parse(text).err().unwrap().to_string();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }
}
