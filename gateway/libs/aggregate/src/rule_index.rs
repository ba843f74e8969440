//! Finds the rules that may match a series, at a cost that does not grow with the number of rules.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
};

use hashbrown::HashMap;
use regex::bytes::{RegexSet, RegexSetBuilder};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    LabelMatcher, Rule,
    labels::{NAME, RawLabels},
};

/// Slots in each label's cache of values that select no rule.
const MISS_SLOTS: usize = 1 << 14;

/// Memory limit for the regular expressions of one label. The default fits only a few hundred.
const REGEX_BYTES_MAX: usize = 128 << 20;

/// Lists each rule under one of its matchers.
#[derive(Debug)]
pub(crate) struct RuleIndex {
    /// Sorted by name, as the labels of a series are.
    labels: Vec<LabelIndex>,
    /// Rules that have no positive matcher.
    unindexed: Vec<usize>,
}

#[derive(Debug)]
struct LabelIndex {
    name: Box<[u8]>,
    by_value: HashMap<Box<[u8]>, Vec<usize>>,
    patterns: RegexSet,
    pattern_rules: Vec<usize>,
    /// Hashes of values that select no rule. A new value overwrites its slot.
    misses: Box<[AtomicU64]>,
}

impl RuleIndex {
    pub(crate) fn new(rules: &[Rule]) -> Result<Self, regex::Error> {
        let mut uses: HashMap<_, usize> = HashMap::new();
        for matcher in rules.iter().flat_map(|rule| &rule.matchers) {
            *uses.entry((&matcher.label, &matcher.operand)).or_default() += 1;
        }

        let mut by_label: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        let mut unindexed = Vec::new();
        for (position, rule) in rules.iter().enumerate() {
            let rarest = rule
                .matchers
                .iter()
                .filter(|matcher| !matcher.is_negated && !matcher.matches(b""))
                .min_by_key(|matcher| {
                    (
                        uses[&(&matcher.label, &matcher.operand)],
                        matcher.label.as_bytes() != NAME,
                    )
                });
            match rarest {
                Some(matcher) => by_label
                    .entry(&matcher.label)
                    .or_default()
                    .push((position, matcher)),
                None => unindexed.push(position),
            }
        }

        let labels = by_label
            .iter()
            .map(|(name, matchers)| LabelIndex::new(name, matchers));
        Ok(Self {
            labels: labels.collect::<Result<_, _>>()?,
            unindexed,
        })
    }

    /// Fills `candidates` with the positions of rules, in ascending order.
    #[inline]
    pub(crate) fn find_candidates(&self, series: &[u8], candidates: &mut Vec<usize>) {
        candidates.clear();
        let mut labels = RawLabels(series);
        let mut current = labels.next();
        for index in &self.labels {
            while let Some(label) = current {
                match label.name.cmp(&index.name) {
                    std::cmp::Ordering::Less => current = labels.next(),
                    std::cmp::Ordering::Equal => {
                        index.add_candidates(label.value, candidates);
                        break;
                    }
                    std::cmp::Ordering::Greater => break,
                }
            }
        }

        if !self.unindexed.is_empty() || candidates.len() > 1 {
            candidates.extend_from_slice(&self.unindexed);
            candidates.sort_unstable();
        }
    }
}

impl LabelIndex {
    fn new(name: &str, matchers: &[(usize, &LabelMatcher)]) -> Result<Self, regex::Error> {
        let mut by_value: HashMap<Box<[u8]>, Vec<usize>> = HashMap::new();
        let mut patterns = Vec::new();
        let mut pattern_rules = Vec::new();
        for &(position, matcher) in matchers {
            if matcher.regex.is_some() {
                patterns.push(&matcher.operand);
                pattern_rules.push(position);
            } else {
                by_value
                    .entry(matcher.operand.as_bytes().into())
                    .or_default()
                    .push(position);
            }
        }

        Ok(Self {
            name: name.as_bytes().into(),
            by_value,
            patterns: RegexSetBuilder::new(patterns)
                .size_limit(REGEX_BYTES_MAX)
                .build()?,
            pattern_rules,
            misses: (0..MISS_SLOTS).map(|_| AtomicU64::new(0)).collect(),
        })
    }

    #[inline]
    fn add_candidates(&self, value: &[u8], candidates: &mut Vec<usize>) {
        let hash = xxh3_64(value);
        let slot = &self.misses[hash as usize % MISS_SLOTS];
        if slot.load(Ordering::Relaxed) == hash {
            return;
        }

        let count_before = candidates.len();
        if let Some(rules) = self.by_value.get(value) {
            candidates.extend_from_slice(rules);
        }
        if !self.pattern_rules.is_empty() {
            let matches = self.patterns.matches(value);
            candidates.extend(matches.iter().map(|pattern| self.pattern_rules[pattern]));
        }
        if candidates.len() == count_before {
            slot.store(hash, Ordering::Relaxed);
        }
    }
}
