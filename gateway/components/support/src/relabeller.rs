//! Relabeling for log streams and profiles.

use engine::{
    batch::Labels,
    relabel::{RelabelRules, RelabelScratch},
};
use prometheus_client::metrics::counter::Counter;
use protos::prometheus::LabelSet;

use crate::blocks::rule::{self, RuleBlock};

/// Arguments shared by `loki.relabel` and `pyroscope.relabel`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct RelabelArguments {
    /// The maximum number of label sets to cache.
    #[attr(default = 10000, unused = "the relabel cache has a fixed size")]
    max_cache_size: u64,
    /// Relabeling rules, applied in order.
    #[block(name = "rule")]
    rules: Vec<RuleBlock>,
}

/// Relabeling rules and their cache metrics.
pub struct Relabeller {
    rules: RelabelRules,
    hits: Counter,
    misses: Counter,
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
            hits,
            misses,
        })
    }

    /// The compiled rules.
    pub fn rules(&self) -> &RelabelRules {
        &self.rules
    }

    /// Returns [`relabel`] with buffers for the label sets of one batch.
    pub fn for_batch(&self) -> impl FnMut(&Labels) -> Option<Labels> {
        let mut set = LabelSet::new();
        let mut scratch = RelabelScratch::default();
        move |labels| {
            let relabeled = relabel(&self.rules, labels, &mut set, &mut scratch);
            if scratch.take_cache_miss() {
                self.misses.inc();
            } else {
                self.hits.inc();
            }
            relabeled
        }
    }
}

/// Relabels `labels`. Returns `None` if they are dropped or end up empty.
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
    fn cache_size_is_accepted_with_a_warning() {
        let warnings = crate::testing::warnings::<RelabelArguments>("max_cache_size = 2");
        assert!(warnings[0].contains("has no effect"), "{warnings:?}");
    }

    #[test]
    fn relabels_drops_and_caches() {
        let arguments: RelabelArguments = crate::testing::decode(
            r#"rule {
                action        = "drop"
                source_labels = ["level"]
                regex         = "(?i)debug"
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
        let mut relabel = relabeller.for_batch();
        let mut apply = |pairs: &[(&str, &str)]| {
            let relabeled = relabel(&pairs.iter().copied().collect());
            relabeled.map(|labels| labels.to_string())
        };

        for _ in 0..2 {
            assert_eq!(apply(&[("level", "debug"), ("job", "a")]), None);
            assert_eq!(apply(&[("pod", "x")]), None, "no label is left");
        }
        assert_eq!((hits.get(), misses.get()), (2, 2));

        let remaining = apply(&[("pod", "x"), ("job", "a")]);
        assert_eq!(remaining.as_deref(), Some(r#"{job="a"}"#));
        assert_eq!(misses.get(), 2, "only the value of `level` is cached");
    }
}
