//! Matches logs and samples to targets, to copy the targets' labels.

use std::collections::{BTreeMap, HashMap};

use engine::discovery::Target;

use crate::targets::TargetLookup;

/// Targets indexed by the values of their match labels.
#[derive(Debug)]
pub struct TargetMatcher {
    /// Maps target label names to label names on the incoming data.
    match_labels: BTreeMap<String, String>,
    targets: TargetLookup<Vec<String>>,
    /// The labels to copy. Empty means all.
    labels: Vec<String>,
}

impl TargetMatcher {
    /// `match_labels` maps target label names to label names on the incoming data. If several
    /// targets have the same values, the last wins. Targets that lack a value are ignored.
    pub fn new(
        targets: &[Target],
        match_labels: &BTreeMap<String, String>,
        labels: &[String],
    ) -> Self {
        Self {
            match_labels: match_labels.clone(),
            targets: TargetLookup::new(index_by_values(targets, match_labels)),
            labels: labels.to_vec(),
        }
    }

    /// Returns the same matcher for other targets.
    #[must_use]
    pub fn with_targets(&self, targets: &[Target], is_discovery_pending: bool) -> Self {
        let targets = index_by_values(targets, &self.match_labels);
        Self {
            match_labels: self.match_labels.clone(),
            targets: self.targets.updated(targets, is_discovery_pending),
            labels: self.labels.clone(),
        }
    }

    /// Returns the labels to copy for an item whose labels `get` looks up.
    pub fn labels<'a>(
        &self,
        get: impl Fn(&str) -> Option<&'a str>,
    ) -> impl Iterator<Item = (&str, &str)> {
        let target = label_values(self.match_labels.values(), get)
            .and_then(|values| self.targets.get(&values));
        let labels = target.into_iter().flat_map(Target::iter);
        labels.filter(|(name, _)| {
            self.labels.is_empty() || self.labels.iter().any(|copied| copied == name)
        })
    }
}

fn index_by_values(
    targets: &[Target],
    match_labels: &BTreeMap<String, String>,
) -> HashMap<Vec<String>, Target> {
    let found = targets.iter().filter_map(|target| {
        let values = label_values(match_labels.keys(), |name| target.get(name))?;
        Some((values, target.clone()))
    });
    found.collect()
}

/// Returns the values of the labels, or `None` if any is missing.
fn label_values<'n, 'a>(
    names: impl Iterator<Item = &'n String>,
    get: impl Fn(&str) -> Option<&'a str>,
) -> Option<Vec<String>> {
    let values = names.map(|name| Some(get(name).filter(|value| !value.is_empty())?.to_owned()));
    values.collect()
}
