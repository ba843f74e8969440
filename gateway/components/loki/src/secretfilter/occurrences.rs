//! Finds and replaces the occurrences of detected secrets.

use std::{collections::HashSet, ops::Range};

use aho_corasick::AhoCorasick;

use super::detector::SecretFinding;

/// Up to this number of findings, one search for each is cheaper than an index.
const UNINDEXED_MAX: usize = 16;

/// Searches for many secrets in one pass.
pub(super) struct SecretIndex<'f> {
    findings: Vec<&'f SecretFinding>,
    automaton: AhoCorasick,
}

impl<'f> SecretIndex<'f> {
    /// Returns `None` if the caller should search for each secret instead.
    pub(super) fn new(mut findings: Vec<&'f SecretFinding>) -> Option<Self> {
        if findings.len() <= UNINDEXED_MAX {
            return None;
        }
        let mut seen = HashSet::new();
        findings.retain(|&finding| seen.insert(finding.secret.as_str()));
        let automaton = AhoCorasick::new(findings.iter().map(|it| &it.secret)).ok()?;
        Some(Self {
            findings,
            automaton,
        })
    }

    /// Returns all occurrences, including overlapping ones, in the order of their ends.
    pub(super) fn find(
        &self,
        text: &str,
    ) -> impl Iterator<Item = (Range<usize>, &'f SecretFinding)> {
        let found = self.automaton.find_overlapping_iter(text);
        found.map(move |found| (found.range(), self.findings[found.pattern().as_usize()]))
    }
}

/// Replaces every occurrence of the secrets, which are sorted longest first, in each text.
pub(super) fn redact_secrets<'t>(
    texts: impl IntoIterator<Item = &'t mut String>,
    findings: &[SecretFinding],
    mark: impl Fn(&SecretFinding) -> String,
) {
    let index = SecretIndex::new(findings.iter().collect());
    for text in texts {
        if let Some(index) = &index {
            *text = redact_indexed(text, index, &mark);
            continue;
        }
        for finding in findings {
            if text.contains(&finding.secret) {
                *text = text.replace(&finding.secret, &mark(finding));
            }
        }
    }
}

fn redact_indexed(
    line: &str,
    index: &SecretIndex<'_>,
    mark: impl Fn(&SecretFinding) -> String,
) -> String {
    // Overlapping secrets are replaced together, so that no part of either remains.
    let mut spans: Vec<(Range<usize>, &SecretFinding)> = Vec::new();
    for (mut range, mut longest) in index.find(line) {
        while let Some((earlier, finding)) = spans.pop_if(|(it, _)| it.end > range.start) {
            range.start = range.start.min(earlier.start);
            if finding.secret.len() >= longest.secret.len() {
                longest = finding;
            }
        }
        spans.push((range, longest));
    }

    let mut redacted = String::new();
    let mut copied = 0;
    for (range, finding) in spans {
        redacted.push_str(&line[copied..range.start]);
        redacted.push_str(&mark(finding));
        copied = range.end;
    }
    redacted.push_str(&line[copied..]);
    redacted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_nested_and_overlapping_secrets_are_replaced() {
        let secrets = ["abcde", "defg"].into_iter().chain(["bc"; UNINDEXED_MAX]);
        let findings: Vec<_> = secrets
            .map(|secret| SecretFinding {
                rule: String::new(),
                secret: secret.to_owned(),
            })
            .collect();
        let mut line = "ä abcde bcbc abcdefg defg.".to_owned();
        redact_secrets([&mut line], &findings, |it| {
            format!("<{}>", it.secret.len())
        });
        assert_eq!(line, "ä <5> <2><2> <5> <4>.");
    }
}
