//! Detects secrets in log lines.

use std::{cell::OnceCell, collections::HashSet};

use regex::{Regex, RegexSet, RegexSetBuilder};
use tokio::time::Instant;

use super::{
    occurrences::SecretIndex,
    rules::{AllowlistTarget, CompiledAllowlist, SecretRule, SecretRules},
};

/// A line that contains this marker is exempt from redaction.
const ALLOWED: &str = "gitleaks:allow";

/// The keywords of the rules cannot be compiled.
#[derive(Debug, thiserror::Error)]
#[error("invalid rule keywords: {0}")]
pub(super) struct KeywordsError(#[source] regex::Error);

/// Matches lines against rules.
pub(super) struct SecretDetector {
    rules: SecretRules,
    /// The keywords of all rules. `owners` maps each keyword to its rule.
    keywords: RegexSet,
    owners: Vec<usize>,
}

/// A detected secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SecretFinding {
    pub(super) rule: String,
    pub(super) secret: String,
}

impl SecretDetector {
    pub(super) fn new(rules: SecretRules) -> Result<Self, KeywordsError> {
        let mut words = Vec::new();
        let mut owners = Vec::new();
        for (at, rule) in rules.rules.iter().enumerate() {
            words.extend(rule.keywords.iter().map(|word| regex::escape(word)));
            owners.resize(words.len(), at);
        }
        let is_ascii = words.iter().all(|word| word.is_ascii());
        let mut keywords = RegexSetBuilder::new(words);
        let keywords = keywords.case_insensitive(true).unicode(!is_ascii).build();
        Ok(Self {
            keywords: keywords.map_err(KeywordsError)?,
            owners,
            rules,
        })
    }

    /// Returns the secrets in a line, longest first, and whether the deadline cut the scan short.
    pub(super) fn find(&self, line: &str, deadline: Option<Instant>) -> (Vec<SecretFinding>, bool) {
        let mut is_wanted: Vec<bool> = self
            .rules
            .rules
            .iter()
            .map(SecretRule::has_no_keywords)
            .collect();
        for word in self.keywords.matches(line) {
            is_wanted[self.owners[word]] = true;
        }
        let mut findings = Vec::new();
        let mut is_late = false;
        let wanted = self.rules.rules.iter().zip(is_wanted);
        for (rule, _) in wanted.filter(|(rule, is_wanted)| *is_wanted && !rule.is_silent) {
            if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                is_late = true;
                break;
            }
            let mut found = self.find_by(rule, line);
            let needed = rule.needs.iter().all(|name| {
                let mut others = self.rules.rules.iter();
                let other = others.find(|other| other.name == *name);
                other.is_some_and(|other| !self.find_by(other, line).is_empty())
            });
            if needed {
                findings.append(&mut found);
            }
        }
        (rank_findings(findings), is_late)
    }

    fn find_by(&self, rule: &SecretRule, line: &str) -> Vec<SecretFinding> {
        let regex = rule.pattern.as_ref().and_then(|pattern| pattern.regex());
        let found = regex.map(|regex| find_matches(regex, rule.group, line));
        // Checks of the whole line run once, however many secrets it has.
        let is_exempt = OnceCell::new();
        let exceptions = rule.exceptions.iter().chain(&self.rules.exceptions);
        let exceptions: Vec<_> = exceptions.map(|it| (it, OnceCell::new())).collect();
        let found = found.into_iter().flatten().filter(|(all, secret)| {
            !secret.is_empty()
                && (rule.entropy == 0.0 || shannon_entropy(secret) > rule.entropy)
                && !*is_exempt.get_or_init(|| line.contains(ALLOWED))
                && !exceptions.iter().any(|(exception, line_matches)| {
                    exception.is_for(secret, all, line, line_matches)
                })
        });
        let found = found.map(|(_, secret)| SecretFinding {
            rule: rule.name.clone(),
            secret: secret.to_owned(),
        });
        found.collect()
    }
}

/// Returns each match together with its secret part.
fn find_matches<'l>(
    regex: &Regex,
    group: usize,
    line: &'l str,
) -> impl Iterator<Item = (&'l str, &'l str)> {
    regex.captures_iter(line).map(move |captures| {
        let all = captures.get(0).map_or("", |all| all.as_str());
        let all = all.trim_matches('\n');
        let part = match group {
            0 => {
                let mut parts = captures.iter().skip(1).flatten();
                parts.find(|part| !part.is_empty())
            }
            group => captures.get(group),
        };
        (all, part.map_or(all, |part| part.as_str()))
    })
}

/// Sorts longest first, so that redacting a substring cannot break a longer secret. Drops generic
/// findings that a specific rule also covers.
fn rank_findings(findings: Vec<SecretFinding>) -> Vec<SecretFinding> {
    let is_general = |finding: &SecretFinding| finding.rule.to_lowercase().contains("generic");
    let (general, specific): (Vec<_>, Vec<_>) = findings.iter().partition(|it| is_general(it));
    let covered: Option<HashSet<&str>> = SecretIndex::new(general).map(|index| {
        let found = specific.iter().flat_map(|it| index.find(&it.secret));
        found.map(|(_, finding)| finding.secret.as_str()).collect()
    });
    let is_better = |finding: &SecretFinding| match &covered {
        Some(covered) => covered.contains(finding.secret.as_str()),
        None => specific
            .iter()
            .any(|it| it.secret.contains(&finding.secret)),
    };
    let ranked = findings.iter();
    let ranked = ranked.filter(|finding| !(is_general(finding) && is_better(finding)));
    let mut ranked: Vec<SecretFinding> = ranked.cloned().collect();
    ranked.sort_by_key(|finding| std::cmp::Reverse(finding.secret.len()));
    ranked
}

impl SecretRule {
    /// Whether the rule has no keywords and so applies to every line.
    fn has_no_keywords(&self) -> bool {
        self.keywords.is_empty()
    }
}

impl CompiledAllowlist {
    fn is_for(&self, secret: &str, all: &str, line: &str, line_matches: &OnceCell<bool>) -> bool {
        let is_match = |text: &str| self.patterns.iter().any(|pattern| pattern.is_match(text));
        let matches = match self.target {
            AllowlistTarget::Secret => is_match(secret),
            AllowlistTarget::Match => is_match(all),
            AllowlistTarget::Line => *line_matches.get_or_init(|| is_match(line)),
        };
        let words = self.words.as_ref();
        let has_word = words.is_some_and(|words| words.is_match(&secret.to_lowercase()));
        if self.needs_all {
            (matches || self.patterns.is_empty()) && (has_word || self.words.is_none())
        } else {
            matches || has_word
        }
    }
}

/// Shannon entropy in bits per byte.
fn shannon_entropy(text: &str) -> f64 {
    let mut counts = [0_u32; 256];
    for byte in text.bytes() {
        counts[usize::from(byte)] += 1;
    }
    let length = text.len() as f64;
    let shares = counts.iter().filter(|count| **count > 0);
    let shares = shares.map(|count| f64::from(*count) / length);
    -shares.map(|share| share * share.log2()).sum::<f64>()
}

#[cfg(test)]
mod tests {
    use super::{super::rules::built_in, *};

    /// Test secrets are assembled at run time so that secret scanners ignore this file.
    fn detect_secrets(line: &str) -> Vec<(String, String)> {
        let detector = SecretDetector::new(built_in()).unwrap();
        let (findings, is_late) = detector.find(line, None);
        assert!(!is_late);
        let pairs = findings.into_iter();
        pairs
            .map(|finding| (finding.rule, finding.secret))
            .collect()
    }

    #[test]
    fn detects_known_secrets() {
        let random = "k3Jd8fLq0Zx7Vb2Nm5Rt9Yw1Ps4Hg6Uc8Ea3T0";
        for (rule, before, secret, behind) in [
            (
                "github-pat",
                "token is ",
                format!("ghp_{}", &random[..36]),
                "!",
            ),
            (
                "slack-bot-token",
                "",
                format!("xoxb-{}-{}", 1_234_567_890_u64, 1_234_567_890_u64),
                " x",
            ),
            (
                "generic-api-key",
                "api_key=\"",
                random[..32].to_owned(),
                "\"",
            ),
            (
                "stripe-access-token",
                "key: ",
                format!("sk_live_{}", &random[..24]),
                "",
            ),
        ] {
            let line = format!("{before}{secret}{behind}");
            assert_eq!(detect_secrets(&line), [(rule.to_owned(), secret)], "{line}");
        }
    }

    #[test]
    fn ignores_false_positives() {
        let key = format!("AKIA{}", "Z7QWERTY2B3C4D5F");
        for line in [
            "user logs in with api_key=${API_KEY}",
            "password=changeme",
            "GET /api/v1/users/8f14e45f-ceea-167a-9c2b-1f0a3e4d5c6b",
            "api_key=\"aaaaaaaaaaaaaaaaaaaaaaaaaaaa\"",
            &format!("{key} gitleaks:allow"),
            "",
        ] {
            assert_eq!(detect_secrets(line), [], "{line}");
        }
    }

    #[test]
    fn entropy_is_in_bits_per_byte() {
        assert_eq!(shannon_entropy("aaaa"), 0.0);
        assert_eq!(shannon_entropy("abab"), 1.0);
        assert_eq!(shannon_entropy("abcdefgh"), 3.0);
    }
}
