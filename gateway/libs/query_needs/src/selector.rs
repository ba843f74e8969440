//! Decides whether two series selectors can select the same series.

use std::collections::{BTreeMap, BTreeSet};

use aggregate::LabelMatcher;
use regex_syntax::hir::literal::{ExtractKind, Extractor, Seq};

use crate::NAME;

/// The most alternatives of a regular expression that are enumerated, and the longest one.
const LITERALS_MAX: usize = 100_000;
const LITERAL_BYTES_MAX: usize = 1024;

/// The most prefixes or suffixes that are listed. A case-insensitive pattern has thousands.
const LISTED_ENDS_MAX: usize = 256;

/// The values of one label that some matchers allow. The default allows all.
#[derive(Clone, Debug, Default)]
pub struct ValueSet {
    /// All values, if they can be enumerated. The other fields are then empty.
    values: Option<BTreeSet<String>>,
    matchers: Vec<LabelMatcher>,
    /// Each value starts with one literal of each sequence.
    prefixes: Vec<Seq>,
    suffixes: Vec<Seq>,
}

impl ValueSet {
    /// Exactly these values.
    pub fn of<T: Into<String>>(values: impl IntoIterator<Item = T>) -> Self {
        Self {
            values: Some(values.into_iter().map(Into::into).collect()),
            ..Self::default()
        }
    }

    /// The values that a regular expression in Go's syntax matches as a whole, or with `is_negated`
    /// the others. Returns `None` if it is invalid.
    pub fn of_regex(pattern: &str, is_negated: bool) -> Option<Self> {
        let mut set = Self::default();
        set.restrict(compile_regex(NAME, pattern, is_negated)?);
        Some(set)
    }

    fn restrict(&mut self, matcher: LabelMatcher) {
        if let Some(values) = &mut self.values {
            return values.retain(|value| matcher.matches(value.as_bytes()));
        }

        let candidates = match matcher.pattern() {
            _ if matcher.is_negated() => None,
            None => Some(vec![matcher.operand().to_owned()]),
            Some(pattern) => self.extract_literals(pattern),
        };
        self.matchers.push(matcher);
        if let Some(mut candidates) = candidates {
            candidates.retain(|value| self.contains(value));
            *self = Self::of(candidates);
        }
    }

    /// Returns the values of a pattern if they can be enumerated, and otherwise notes their ends.
    fn extract_literals(&mut self, pattern: &str) -> Option<Vec<String>> {
        let expression = regex_syntax::parse(pattern).ok()?;
        let mut extractor = Extractor::new();
        extractor
            .limit_total(LITERALS_MAX)
            .limit_literal_len(LITERAL_BYTES_MAX);
        let prefixes = extractor.extract(&expression);
        if let Some(literals) = prefixes.literals().filter(|_| prefixes.is_exact()) {
            let values = literals
                .iter()
                .map(|it| String::from_utf8_lossy(it.as_bytes()));
            return Some(values.map(String::from).collect());
        }
        self.prefixes.push(prefixes);
        self.suffixes
            .push(extractor.kind(ExtractKind::Suffix).extract(&expression));
        None
    }

    /// The values, if they can be enumerated.
    pub(crate) fn values(&self) -> Option<&BTreeSet<String>> {
        self.values.as_ref()
    }

    /// Some non-empty prefixes, one of which each value of a pattern has.
    pub(crate) fn short_prefix_list(&self) -> Option<Vec<&[u8]>> {
        self.prefixes.iter().find_map(list_ends)
    }

    /// Like [`ValueSet::short_prefix_list`], for suffixes.
    pub(crate) fn short_suffix_list(&self) -> Option<Vec<&[u8]>> {
        self.suffixes.iter().find_map(list_ends)
    }

    /// Whether no matcher restricts the values to some names, prefixes or suffixes.
    pub(crate) fn is_unbounded(&self) -> bool {
        let mut ends = self.prefixes.iter().chain(&self.suffixes);
        self.values.is_none() && ends.all(|ends| ends.min_literal_len().unwrap_or(0) == 0)
    }

    /// Whether `value` is in the set.
    pub fn contains(&self, value: &str) -> bool {
        match &self.values {
            Some(values) => values.contains(value),
            None => (self.matchers.iter()).all(|matcher| matcher.matches(value.as_bytes())),
        }
    }

    /// Returns true only if each value, or else the prefix that it has, meets a condition.
    pub fn has_only(&self, condition: impl Fn(&str) -> bool) -> bool {
        match &self.values {
            Some(values) => values.iter().all(|value| condition(value)),
            None => (self.prefixes.iter().filter_map(Seq::literals)).any(|prefixes| {
                (prefixes.iter()).all(|it| condition(&String::from_utf8_lossy(it.as_bytes())))
            }),
        }
    }

    /// Returns false only if no value is in both sets.
    pub fn may_overlap(&self, other: &Self) -> bool {
        match (&self.values, &other.values) {
            (Some(own), Some(others)) => !own.is_disjoint(others),
            (Some(own), None) => own.iter().any(|value| other.contains(value)),
            (None, Some(_)) => other.may_overlap(self),
            (None, None) => {
                are_compatible(&self.prefixes, &other.prefixes, <[u8]>::starts_with)
                    && are_compatible(&self.suffixes, &other.suffixes, <[u8]>::ends_with)
            }
        }
    }

    /// Returns true only if every value of `other` is in this set.
    fn covers(&self, other: &Self) -> bool {
        match &other.values {
            Some(values) => values.iter().all(|value| self.contains(value)),
            None => {
                let mut own = self.matchers.iter();
                self.values.is_none() && own.all(|matcher| other.matchers.contains(matcher))
            }
        }
    }
}

fn list_ends(ends: &Seq) -> Option<Vec<&[u8]>> {
    let literals = ends.literals()?;
    (literals.len() <= LISTED_ENDS_MAX && ends.min_literal_len()? > 0)
        .then(|| literals.iter().map(|it| it.as_bytes()).collect())
}

/// Whether one value can have an end from each of the sequences.
fn are_compatible(one: &[Seq], other: &[Seq], extends: fn(&[u8], &[u8]) -> bool) -> bool {
    one.iter().filter_map(Seq::literals).all(|own| {
        other.iter().filter_map(Seq::literals).all(|others| {
            own.iter().map(|it| it.as_bytes()).any(|own| {
                let mut others = others.iter().map(|it| it.as_bytes());
                others.any(|other| extends(own, other) || extends(other, own))
            })
        })
    })
}

pub(crate) fn compile_regex(label: &str, pattern: &str, is_negated: bool) -> Option<LabelMatcher> {
    let matcher = LabelMatcher::regex(label, &syntax::pattern::translate(pattern).ok()?).ok()?;
    Some(if is_negated {
        matcher.negated()
    } else {
        matcher
    })
}

/// The values that each label may have. The default selects all series.
#[derive(Clone, Debug, Default)]
pub struct SeriesSelector {
    pub(crate) names: ValueSet,
    /// The other labels that have a matcher.
    labels: BTreeMap<String, ValueSet>,
}

impl FromIterator<LabelMatcher> for SeriesSelector {
    fn from_iter<T: IntoIterator<Item = LabelMatcher>>(matchers: T) -> Self {
        let mut selector = Self::default();
        for matcher in matchers {
            let set = match matcher.label() {
                NAME => &mut selector.names,
                label => selector.labels.entry(label.to_owned()).or_default(),
            };
            set.restrict(matcher);
        }
        selector
    }
}

impl From<ValueSet> for SeriesSelector {
    fn from(names: ValueSet) -> Self {
        Self {
            names,
            labels: BTreeMap::new(),
        }
    }
}

impl SeriesSelector {
    /// The metric names that it may select.
    pub fn names(&self) -> &ValueSet {
        &self.names
    }

    /// Whether it has no matcher.
    pub(crate) fn selects_all(&self) -> bool {
        self.names.values.is_none() && self.names.matchers.is_empty() && self.labels.is_empty()
    }

    /// Whether every selected series has this label.
    pub fn requires(&self, label: &str) -> bool {
        (self.labels.get(label)).is_some_and(|values| !values.contains(""))
    }

    /// The labels that have a matcher, apart from the name.
    pub(crate) fn labels(&self) -> impl Iterator<Item = &str> {
        self.labels.keys().map(String::as_str)
    }

    /// Whether the matchers contradict each other.
    pub fn is_empty(&self) -> bool {
        let mut sets = self.labels.values().chain([&self.names]);
        sets.any(|set| set.values().is_some_and(BTreeSet::is_empty))
    }

    /// Returns true only if this selects every series that `other` selects.
    pub fn covers(&self, other: &Self) -> bool {
        let any = ValueSet::default();
        self.names.covers(&other.names)
            && (self.labels.iter())
                .all(|(label, set)| set.covers(other.labels.get(label).unwrap_or(&any)))
    }

    /// Returns false only if the name, or a label for which `counts` holds, tells the series apart.
    pub(crate) fn may_overlap(&self, other: &Self, counts: impl Fn(&str) -> bool) -> bool {
        self.names.may_overlap(&other.names)
            && self.labels.iter().all(|(label, own)| {
                let others = other.labels.get(label).filter(|_| counts(label));
                others.is_none_or(|others| own.may_overlap(others))
            })
    }
}
