//! Cached relabeling for log streams and profiles, whose label sets repeat.

use std::collections::HashMap;

use engine::{
    batch::Labels,
    relabel::{RelabelRules, RelabelScratch},
};
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::metrics::counter::Counter;
use protos::prometheus::LabelSet;

use crate::{
    ArgumentError,
    blocks::rule::{self, RuleBlock},
};

/// Arguments shared by `loki.relabel` and `pyroscope.relabel`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct RelabelArguments {
    /// Maximum number of label sets in the relabeling cache.
    #[attr(default = 10000)]
    max_cache_size: u64,
    /// Relabeling rules, applied in order.
    #[block(name = "rule")]
    rules: Vec<RuleBlock>,
}

impl RelabelArguments {
    fn check(&self) -> Result<(), ArgumentError> {
        match self.max_cache_size {
            0 => Err(ArgumentError::new(
                "max_cache_size",
                "must be greater than 0",
            )),
            _ => Ok(()),
        }
    }
}

/// Relabeling rules with a result cache.
pub struct Relabeller {
    rules: RelabelRules,
    /// Capacity of the cache.
    cache_capacity: usize,
    known: Mutex<RelabelCache>,
    /// Cache hits and misses.
    hits: Counter,
    misses: Counter,
}

/// Relabeling results. `None` means that the label set was dropped.
#[derive(Default)]
struct RelabelCache {
    labels: HashMap<Labels, Option<Labels>>,
    set: LabelSet,
    scratch: RelabelScratch,
}

/// Holds the cache lock for one batch.
pub struct RelabelGuard<'r> {
    relabeller: &'r Relabeller,
    known: MutexGuard<'r, RelabelCache>,
}

impl Relabeller {
    /// Compiles the rules.
    ///
    /// # Errors
    /// Fails if a rule is invalid.
    pub fn new(
        arguments: &RelabelArguments,
        [hits, misses]: [Counter; 2],
    ) -> Result<Self, rule::RuleBlockError> {
        Ok(Self {
            rules: rule::compile(&arguments.rules)?,
            cache_capacity: usize::try_from(arguments.max_cache_size).unwrap_or(usize::MAX),
            known: Mutex::default(),
            hits,
            misses,
        })
    }

    /// The compiled rules.
    pub fn rules(&self) -> &RelabelRules {
        &self.rules
    }

    /// Locks the cache for a batch.
    pub fn begin(&self) -> RelabelGuard<'_> {
        RelabelGuard {
            relabeller: self,
            known: self.known.lock(),
        }
    }
}

impl RelabelGuard<'_> {
    /// Relabels `labels`. Returns `None` if they are dropped or end up empty.
    pub fn labels(&mut self, labels: &Labels) -> Option<Labels> {
        let Relabeller {
            rules,
            cache_capacity,
            hits,
            misses,
            ..
        } = self.relabeller;
        let known = &mut *self.known;
        if let Some(relabeled) = known.labels.get(labels) {
            hits.inc();
            return relabeled.clone();
        }
        misses.inc();
        let relabeled = relabel(rules, labels, &mut known.set, &mut known.scratch);
        if known.labels.len() >= *cache_capacity {
            known.labels.clear();
        }
        known.labels.insert(labels.clone(), relabeled.clone());
        relabeled
    }

    /// Number of cached label sets.
    pub fn known(&self) -> usize {
        self.known.labels.len()
    }
}

/// Relabels `labels` without a cache. Returns `None` if they are dropped or end up empty.
pub fn relabel(
    rules: &RelabelRules,
    labels: &Labels,
    set: &mut LabelSet,
    scratch: &mut RelabelScratch,
) -> Option<Labels> {
    set.clear();
    for (name, value) in labels.iter().filter(|(_, value)| !value.is_empty()) {
        set.push(name, value);
    }
    if !rules.apply(set, scratch) {
        return None;
    }
    let remaining = set.iter().filter(|(_, value)| !value.is_empty());
    let relabeled: Labels = remaining.collect();
    Some(relabeled).filter(|relabeled| !relabeled.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relabels_drops_and_caches() {
        let arguments: RelabelArguments = crate::testing::decode(
            r#"max_cache_size = 2
            rule {
                action        = "drop"
                source_labels = ["level"]
                regex         = "debug"
            }
            rule {
                action = "labeldrop"
                regex  = "pod"
            }"#,
        )
        .unwrap();
        let hits = Counter::default();
        let misses = Counter::default();
        let relabeller = Relabeller::new(&arguments, [hits.clone(), misses.clone()]).unwrap();
        let mut relabelling = relabeller.begin();
        let mut apply = |pairs: &[(&str, &str)]| {
            let relabeled = relabelling.labels(&pairs.iter().copied().collect());
            relabeled.map(|labels| labels.to_string())
        };

        for _ in 0..2 {
            assert_eq!(apply(&[("level", "debug"), ("job", "a")]), None);
            assert_eq!(apply(&[("pod", "x")]), None, "no label is left");
        }
        assert_eq!((hits.get(), misses.get()), (2, 2));

        let remaining = apply(&[("pod", "x"), ("job", "a")]);
        assert_eq!(remaining.as_deref(), Some(r#"{job="a"}"#));
        assert_eq!(relabelling.known(), 1, "the full cache was cleared");
    }
}
