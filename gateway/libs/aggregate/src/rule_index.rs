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
    /// For each rule, the position of the matcher that holds whenever the rule is a candidate.
    pub(crate) indexed_matchers: Vec<Option<usize>>,
}

/// The last value of an indexed label, and its rules. Consecutive series often share it.
#[derive(Clone, Default)]
pub(crate) struct LastMatch<'a> {
    value: &'a [u8],
    rules: Vec<usize>,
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
        let mut indexed_matchers = Vec::new();
        for (position, rule) in rules.iter().enumerate() {
            let rarest = rule
                .matchers
                .iter()
                .enumerate()
                .filter(|(_, matcher)| !matcher.is_negated && !matcher.matches(b""))
                .min_by_key(|(_, matcher)| {
                    (
                        uses[&(&matcher.label, &matcher.operand)],
                        matcher.label.as_bytes() != NAME,
                    )
                });
            indexed_matchers.push(rarest.map(|(number, _)| number));
            match rarest {
                Some((_, matcher)) => by_label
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
            indexed_matchers,
        })
    }

    /// The cache for one request. It starts with empty values, which select no rule.
    pub(crate) fn create_cache<'a>(&self) -> Vec<LastMatch<'a>> {
        vec![LastMatch::default(); self.labels.len()]
    }

    /// Fills `candidates` with the positions of rules, in ascending order.
    #[inline]
    pub(crate) fn find_candidates<'a>(
        &self,
        series: &'a [u8],
        cache: &mut [LastMatch<'a>],
        candidates: &mut Vec<usize>,
    ) {
        candidates.clear();
        let mut labels = RawLabels(series);
        let mut current = labels.next();
        for (index, last) in self.labels.iter().zip(cache) {
            while let Some(label) = current {
                match label.name.cmp(&index.name) {
                    std::cmp::Ordering::Less => current = labels.next(),
                    std::cmp::Ordering::Equal => {
                        if last.value != label.value {
                            last.value = label.value;
                            last.rules.clear();
                            index.add_candidates(label.value, &mut last.rules);
                        }
                        candidates.extend_from_slice(&last.rules);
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
