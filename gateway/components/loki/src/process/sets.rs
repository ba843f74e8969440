//! Interns the label sets of a batch and memoizes changes to them, so that changing a label costs
//! one lookup per line instead of a copy.

use std::{cell::RefCell, collections::HashSet, hash::BuildHasher, sync::Arc};

use engine::batch::Labels;
use hashbrown::{DefaultHashBuilder, HashTable};

/// Interned label sets. Equal sets share one allocation.
#[derive(Debug, Default)]
pub(super) struct LabelSets(RefCell<LabelSetInterner>);

#[derive(Debug, Default)]
struct LabelSetInterner {
    sets: HashSet<Arc<Labels>, DefaultHashBuilder>,
    changes: HashTable<LabelChange>,
    hasher: DefaultHashBuilder,
    /// The size of the changed sets that have not been charged yet.
    added_bytes: usize,
}

/// A memoized label change.
#[derive(Debug)]
struct LabelChange {
    before: Arc<Labels>,
    name: String,
    /// `None` if the label was removed.
    value: Option<String>,
    after: Arc<Labels>,
}

impl LabelSets {
    /// The memory that changed sets have taken since the last call, in bytes.
    pub(super) fn take_added_bytes(&self) -> usize {
        std::mem::take(&mut self.0.borrow_mut().added_bytes)
    }

    /// Interns a label set.
    pub(super) fn share(&self, labels: Labels) -> Arc<Labels> {
        self.0.borrow_mut().share(labels)
    }

    /// Returns the set that results from setting or removing a label.
    pub(super) fn change(
        &self,
        before: &Arc<Labels>,
        name: &str,
        value: Option<&str>,
    ) -> Arc<Labels> {
        let interner = &mut *self.0.borrow_mut();
        let hash = interner.hasher.hash_one((Arc::as_ptr(before), name, value));
        let is_same_change = |change: &LabelChange| {
            Arc::ptr_eq(&change.before, before)
                && change.name == name
                && change.value.as_deref() == value
        };
        if let Some(change) = interner.changes.find(hash, is_same_change) {
            return change.after.clone();
        }

        let mut labels = Labels::clone(before);
        match value {
            Some(value) => labels.set(name, value),
            None => labels.remove(name),
        }
        interner.added_bytes += size_of::<LabelChange>() + labels.memory_size();
        let after = interner.share(labels);

        let change = LabelChange {
            before: before.clone(),
            name: name.to_owned(),
            value: value.map(str::to_owned),
            after: after.clone(),
        };
        let hasher = &interner.hasher;
        interner.changes.insert_unique(hash, change, |change| {
            let before = Arc::as_ptr(&change.before);
            hasher.hash_one((before, change.name.as_str(), change.value.as_deref()))
        });
        after
    }
}

impl LabelSetInterner {
    fn share(&mut self, labels: Labels) -> Arc<Labels> {
        if let Some(present) = self.sets.get(&labels) {
            return present.clone();
        }
        let labels = Arc::new(labels);
        self.sets.insert(labels.clone());
        labels
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_label_sets_share_one_allocation() {
        let sets = LabelSets::default();
        let set = |pairs: &[(&str, &str)]| sets.share(pairs.iter().copied().collect());
        let begin = set(&[("app", "shop")]);
        let warn = sets.change(&begin, "level", Some("warn"));
        assert_eq!(warn.to_string(), r#"{app="shop", level="warn"}"#);
        for same in [
            sets.change(&begin, "level", Some("warn")),
            set(&[("level", "warn"), ("app", "shop")]),
            sets.change(
                &sets.change(&begin, "level", Some("info")),
                "level",
                Some("warn"),
            ),
        ] {
            assert!(Arc::ptr_eq(&same, &warn));
        }
        let without = sets.change(&warn, "level", None);
        assert!(Arc::ptr_eq(&without, &begin));
    }
}
