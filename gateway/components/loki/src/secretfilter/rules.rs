//! The rule model and the built-in rules.

use std::{
    fmt,
    sync::{Arc, LazyLock, OnceLock},
};

use engine::graph::{ComponentError, ErrorContext};
use engine::relabel::search;
use regex::Regex;

/// A set of rules with global allowlists.
#[derive(Clone, Debug, Default)]
pub(super) struct SecretRules {
    pub(super) rules: Vec<SecretRule>,
    pub(super) exceptions: Vec<Arc<CompiledAllowlist>>,
}

/// Describes one kind of secret.
#[derive(Clone, Debug, Default)]
pub(super) struct SecretRule {
    pub(super) name: String,
    /// `None` for rules that only match by file path.
    pub(super) pattern: Option<Arc<LazyRegex>>,
    /// The capture group of the secret. 0 selects the first non-empty group.
    pub(super) group: usize,
    /// Minimum entropy in bits per byte. 0 disables the check.
    pub(super) entropy: f64,
    /// A line must contain one of these. If empty, all lines are scanned.
    pub(super) keywords: Vec<String>,
    pub(super) exceptions: Vec<Arc<CompiledAllowlist>>,
    /// Rules that must also match the same line.
    pub(super) needs: Vec<String>,
    /// Whether the rule only serves as a requirement of other rules.
    pub(super) is_silent: bool,
}

/// An allowlist.
#[derive(Debug, Default)]
pub(super) struct CompiledAllowlist {
    pub(super) target: AllowlistTarget,
    pub(super) patterns: Vec<LazyRegex>,
    pub(super) words: Option<LazyRegex>,
    /// Whether both a pattern and a stop word must match.
    pub(super) needs_all: bool,
}

/// The text that an allowlist's patterns are matched against.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum AllowlistTarget {
    /// The secret.
    #[default]
    Secret,
    /// The whole match.
    Match,
    /// The whole line.
    Line,
}

/// A lazily compiled regex. Most logs trigger only a few of the 200 or so rules.
pub(super) struct LazyRegex {
    source: String,
    regex: OnceLock<Option<Regex>>,
}

/// The built-in rules.
const TABLE: &str = include_str!("rules.txt");

/// Stop words. A match that contains one is not a secret.
const WORDS: &str = include_str!("words.txt");

/// The regex around a key name for the table's assignment shorthand.
const ASSIGNMENT: [&str; 2] = [
    r"(?i)[\w.-]{0,50}?(?:",
    r#")(?:[ \t\w.-]{0,20})[\s'"]{0,3}(?:=|>|:{1,3}=|\|\||:|=>|\?=|,)[\x60'"\s=]{0,5}"#,
];

/// The regex for the delimiter after a value.
const END: &str = r#"(?:[\x60'"\s;]|\\[nr]|$)"#;

impl LazyRegex {
    /// Wraps a pattern that is known to be valid.
    fn known(source: String) -> Self {
        Self {
            source,
            regex: OnceLock::new(),
        }
    }

    /// Compiles a user-supplied pattern immediately.
    pub(super) fn new(source: &str) -> Result<Self, ComponentError> {
        let regex = search(source).with_context(|| format!("{source:?}"))?;
        Ok(Self {
            source: source.to_owned(),
            regex: OnceLock::from(Some(regex)),
        })
    }

    /// Matches any of `words`, lowercased.
    pub(super) fn words<'w>(words: impl IntoIterator<Item = &'w str>) -> Self {
        let words = words.into_iter();
        let words = words.map(|word| regex::escape(&word.to_lowercase()));
        Self::known(words.collect::<Vec<_>>().join("|"))
    }

    pub(super) fn regex(&self) -> Option<&Regex> {
        let compile = || {
            let compiled = search(&self.source);
            debug_assert!(compiled.is_ok(), "{}", self.source);
            compiled.ok()
        };
        self.regex.get_or_init(compile).as_ref()
    }

    pub(super) fn is_match(&self, text: &str) -> bool {
        self.regex().is_some_and(|regex| regex.is_match(text))
    }
}

impl fmt::Debug for LazyRegex {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?}", self.source)
    }
}

/// Returns the built-in rules. All components share their compiled patterns.
pub(super) fn built_in() -> SecretRules {
    static RULES: LazyLock<SecretRules> = LazyLock::new(|| parse_rules(TABLE));
    RULES.clone()
}

fn parse_rules(table: &str) -> SecretRules {
    let mut rules = SecretRules::default();
    let lines = table.lines();
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let fields: Vec<&str> = line.split('\t').collect();
        match fields[..] {
            ["*", "unless", target, pattern] => {
                rules
                    .exceptions
                    .push(compile_allowlist(target, pattern).into());
            }
            ["", "unless", target, ref pattern @ ..] => {
                let pattern = pattern.first().copied().unwrap_or_default();
                if let Some(rule) = rules.rules.last_mut() {
                    rule.exceptions
                        .push(compile_allowlist(target, pattern).into());
                }
            }
            [name, entropy, keywords, pattern] => rules.rules.push(SecretRule {
                name: name.to_owned(),
                pattern: Some(Arc::new(LazyRegex::known(written_out(pattern)))),
                entropy: entropy.parse().unwrap_or_default(),
                keywords: keywords.split(',').map(str::to_owned).collect(),
                ..SecretRule::default()
            }),
            _ => debug_assert!(false, "{line}"),
        }
    }
    rules
}

fn compile_allowlist(target: &str, pattern: &str) -> CompiledAllowlist {
    if target == "word" {
        return CompiledAllowlist {
            words: Some(LazyRegex::words(WORDS.split_whitespace())),
            ..CompiledAllowlist::default()
        };
    }
    CompiledAllowlist {
        target: match target {
            "match" => AllowlistTarget::Match,
            "line" => AllowlistTarget::Line,
            _ => AllowlistTarget::Secret,
        },
        patterns: vec![LazyRegex::known(pattern.to_owned())],
        ..CompiledAllowlist::default()
    }
}

fn written_out(pattern: &str) -> String {
    let [before, behind] = ASSIGNMENT;
    let pattern = pattern.replace('«', before).replace('»', behind);
    pattern.replace('¶', END)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn built_in_patterns_compile() {
        let SecretRules { rules, exceptions } = built_in();
        assert!(rules.len() > 200, "{}", rules.len());
        let own = rules.iter().flat_map(|rule| &rule.exceptions);
        for exception in own.chain(&exceptions) {
            for pattern in exception.patterns.iter().chain(&exception.words) {
                assert!(pattern.regex().is_some(), "{pattern:?}");
            }
        }
        for rule in &rules {
            let pattern = rule.pattern.as_ref().unwrap();
            assert!(pattern.regex().is_some(), "{}", rule.name);
            assert!(!rule.keywords.is_empty(), "{}", rule.name);
            let are_small = rule.keywords.iter();
            assert!(are_small.clone().all(|word| *word == word.to_lowercase()));
        }
    }
}
