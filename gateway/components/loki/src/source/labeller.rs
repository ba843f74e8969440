//! The labels of lines that a source takes: those of its configuration, and what rules make of what is
//! known of a line.

use std::{collections::BTreeMap, sync::Arc};

use engine::{
    batch::Labels,
    graph::ComponentContext,
    relabel::{Rules, Scratch},
};
use protos::prometheus::LabelSet;

use crate::labels::INTERNAL;

/// Gives lines their labels.
#[derive(Debug, Default)]
pub(super) struct Labeller {
    fixed: BTreeMap<String, String>,
    rules: Rules,
    set: LabelSet,
    scratch: Scratch,
    /// What was known of the last line, and what became of it: the next one is mostly like it.
    known: Option<(LabelSet, Option<Arc<Labels>>)>,
    /// The last labels that were kept.
    last: Arc<Labels>,
}

impl Labeller {
    /// Labels that each line has, and what is done to them.
    pub(super) fn new(fixed: BTreeMap<String, String>, rules: Rules) -> Self {
        Self {
            fixed,
            rules,
            ..Self::default()
        }
    }

    /// The same, where a line without any label would go nowhere: if nothing is said, it has the component's name as
    /// `job`.
    pub(super) fn with_job(
        ctx: &ComponentContext,
        fixed: &BTreeMap<String, String>,
        rules: Rules,
    ) -> Self {
        let mut fixed = fixed.clone();
        if fixed.is_empty() && rules.is_empty() {
            fixed.insert("job".to_owned(), ctx.id().to_string());
        }
        Self::new(fixed, rules)
    }

    /// Whether anybody looks at what is known of a line. Otherwise it need not be found out.
    pub(super) fn has_rules(&self) -> bool {
        !self.rules.is_empty()
    }

    /// The labels of the next line, to which what is known of it is to be added.
    pub(super) fn begin(&mut self) -> &mut LabelSet {
        self.set.clear();
        for (name, value) in &self.fixed {
            self.set.push(name, value);
        }
        &mut self.set
    }

    /// What rules leave of the labels, without those that are for rules alone; nothing if a rule drops
    /// the line.
    pub(super) fn finish(&mut self) -> Option<Arc<Labels>> {
        if let Some((seen, made)) = &self.known
            && seen.iter().eq(self.set.iter())
        {
            return made.clone();
        }
        let seen = self.set.clone();
        let made = self.apply();
        self.known = Some((seen, made.clone()));
        made
    }

    fn apply(&mut self) -> Option<Arc<Labels>> {
        // Of several values of one name the last counts.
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
    use engine::relabel::{Action, Rule, Settings};

    use super::*;

    #[test]
    fn rules_see_what_lines_behind_them_do_not() {
        let rule = |action, regex: &str| {
            let settings = Settings {
                action,
                source_labels: vec!["__level".to_owned()],
                regex: regex.to_owned(),
                target_label: "level".to_owned(),
                ..Settings::default()
            };
            Rule::new(settings).unwrap()
        };
        let rules = Rules::new([rule(Action::Drop, "debug"), rule(Action::Replace, "(.*)")]);
        let fixed = BTreeMap::from([("job".to_owned(), "a".to_owned())]);
        let mut labeller = Labeller::new(fixed, rules);
        let mut label = |level| {
            labeller.begin().set("__level", level);
            labeller.finish()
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
