//! Computes the labels of a source's entries from its configured labels, per-entry metadata and
//! relabeling rules.

use std::{collections::BTreeMap, sync::Arc};

use engine::{
    batch::{Labels, LokiEntry},
    graph::ComponentContext,
    relabel::{RelabelRules, RelabelScratch},
};
use protos::prometheus::LabelSet;

use crate::labels::INTERNAL;

/// The memory that `labels` add to `lines`, including their copy in the stream.
pub(super) fn added_labels_size(lines: &[(Arc<Labels>, LokiEntry)], labels: &Arc<Labels>) -> usize {
    match lines.last() {
        Some((last, _)) if Arc::ptr_eq(last, labels) => 0,
        _ => 2 * labels.memory_size(),
    }
}

/// Computes entry labels.
#[derive(Debug, Default)]
pub(super) struct EntryLabeler {
    fixed: BTreeMap<String, String>,
    rules: RelabelRules,
    set: LabelSet,
    scratch: RelabelScratch,
    /// The last input and its result. Consecutive entries usually have the same metadata.
    known: Option<(LabelSet, Option<Arc<Labels>>)>,
    /// The last labels that were not dropped.
    last: Arc<Labels>,
}

impl EntryLabeler {
    pub(super) fn new(fixed: BTreeMap<String, String>, rules: RelabelRules) -> Self {
        Self {
            fixed,
            rules,
            ..Self::default()
        }
    }

    /// Like [`EntryLabeler::new`], but without labels and rules it sets `job` to the component ID,
    /// because Loki rejects entries without labels.
    pub(super) fn with_job(
        ctx: &ComponentContext,
        fixed: &BTreeMap<String, String>,
        rules: RelabelRules,
    ) -> Self {
        let mut fixed = fixed.clone();
        if fixed.is_empty() && rules.is_empty() {
            fixed.insert("job".to_owned(), ctx.id().to_string());
        }
        Self::new(fixed, rules)
    }

    /// Whether there are rules. If not, callers can skip collecting metadata.
    pub(super) fn has_rules(&self) -> bool {
        !self.rules.is_empty()
    }

    /// Starts the next entry. Returns the label set to add its metadata to.
    pub(super) fn begin(&mut self) -> &mut LabelSet {
        self.set.clear();
        for (name, value) in &self.fixed {
            self.set.push(name, value);
        }
        &mut self.set
    }

    /// Applies the rules and removes internal labels. Returns `None` if a rule drops the entry.
    pub(super) fn finish(&mut self) -> Option<Arc<Labels>> {
        if let Some((seen, labels)) = &self.known
            && seen.iter().eq(self.set.iter())
        {
            return labels.clone();
        }
        let seen = self.set.clone();
        let labels = self.apply();
        self.known = Some((seen, labels.clone()));
        labels
    }

    fn apply(&mut self) -> Option<Arc<Labels>> {
        // For duplicate names, the last value wins.
        self.set.settle();
        if !self.rules.apply(&mut self.set, &mut self.scratch) {
            return None;
        }
        self.set
            .retain(|name, value| !name.starts_with(INTERNAL) && !value.is_empty());
        self.set.sort();
        if !self.last.iter().eq(self.set.iter()) {
            self.last = Arc::new(self.set.iter().collect());
        }
        Some(self.last.clone())
    }
}

#[cfg(test)]
mod tests {
    use engine::relabel::{RelabelAction, RelabelRule, RuleSettings};

    use super::*;

    #[test]
    fn rules_see_internal_labels_but_entries_do_not() {
        let rule = |action, regex: &str| {
            let settings = RuleSettings {
                action,
                source_labels: vec!["__level".to_owned()],
                regex: regex.to_owned(),
                target_label: "level".to_owned(),
                ..RuleSettings::default()
            };
            RelabelRule::new(settings).unwrap()
        };
        let rules = RelabelRules::new([
            rule(RelabelAction::Drop, "debug"),
            rule(RelabelAction::Replace, "(.*)"),
        ]);
        let fixed = BTreeMap::from([("job".to_owned(), "a".to_owned())]);
        let mut labeler = EntryLabeler::new(fixed, rules);
        let mut label = |level| {
            labeler.begin().set("__level", level);
            labeler.finish()
        };
        let first = label("info").unwrap();
        assert_eq!(first.to_string(), r#"{job="a", level="info"}"#);
        assert_eq!((label("debug"), label("debug")), (None, None));
        assert!(Arc::ptr_eq(&first, &label("info").unwrap()));
        assert_eq!(
            label("warn").unwrap().to_string(),
            r#"{job="a", level="warn"}"#
        );
    }
}
