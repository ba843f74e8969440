//! Makes labels unique where IDs differ only in characters that a label cannot have.

use std::collections::{BTreeMap, BTreeSet};

use xxhash_rust::xxh64::xxh64;

/// The pipeline groups and IDs that want each component type and label.
#[derive(Default)]
pub(super) struct LabelClaims(BTreeMap<(&'static str, String), BTreeSet<(String, String)>>);

impl LabelClaims {
    /// Claims a label, and returns it with a suffix if it is known to be ambiguous.
    ///
    /// Queues and positions belong to labels. So different IDs all get a suffix, or a new exporter
    /// could receive the backlog of an existing one.
    pub(super) fn claim(
        &mut self,
        component: &'static str,
        label: String,
        group: &str,
        id: &str,
    ) -> String {
        let owners = self.0.entry((component, label.clone())).or_default();
        owners.insert((group.to_owned(), id.to_owned()));

        let has_one_id = owners.iter().all(|(_, owner)| owner == id);
        if owners.len() == 1 || has_one_id && group.is_empty() {
            return label;
        }
        format!(
            "{label}_{:08x}",
            xxh64(format!("{group}\n{id}").as_bytes(), 0) >> 32
        )
    }

    /// Returns the component IDs that were claimed more than once.
    pub(super) fn conflicts(&self) -> Vec<String> {
        let ambiguous = self.0.iter().filter(|(_, owners)| owners.len() > 1);
        ambiguous
            .map(|((component, label), _)| format!("{component}.{label}"))
            .collect()
    }
}
