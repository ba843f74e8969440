//! Stores the usage of tenants. It has its own files, because each counter in the WAL adds to the
//! cost of every commit. Only active tenants have [counters](super::usage_counters).

use std::{cmp::Reverse, collections::BTreeMap, fs, io, path::Path, sync::atomic::Ordering};

use serde::Serializer as _;

use super::{TenantRegistry, TenantUsage, state_file};
use crate::{batch::Tenant, boxed, task::run_blocking};

/// The file in the storage directory with the usage of all tenants.
const USAGE_FILE: &str = "tenant-usage.json";

/// The totals that have changed since [`USAGE_FILE`] was written.
const RECENT_FILE: &str = "tenant-usage-recent.json";

/// Up to this many unchanged tenants are simply written again.
const UNCHANGED_MAX: usize = 100;

/// Up to this many tenants are encoded in memory, so that the file can be updated in place.
const BUFFERED_MAX: usize = 8;

/// The tenants that a save must include.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SaveScope {
    All,
    Changed,
}

impl TenantRegistry {
    /// Saves the usage of all tenants, if it has changed. A failure is logged.
    #[boxed]
    pub async fn save_usage(&self, storage: &Path) {
        let registry = self.clone();
        let storage = storage.to_owned();
        // It is cancelled only when the runtime shuts down.
        let _ = run_blocking(move || {
            if registry.save(&storage, SaveScope::All) {
                // An older version keeps the counters, but drops the totals that they belong to.
                registry.remove_counters(&registry.states(), |_| true);
            }
        })
        .await;
    }

    /// Returns whether the files are up to date. Blocks. After a failure, the next call tries again.
    pub(super) fn save(&self, storage: &Path, scope: SaveScope) -> bool {
        let _saving = self.0.saving.lock();
        let is_due = self.0.is_dirty.swap(false, Ordering::Relaxed)
            || scope == SaveScope::All && storage.join(RECENT_FILE).exists();
        if is_due && let Err(error) = self.write_usage(storage, scope) {
            for (_, state) in self.states() {
                state.lock().is_changed = true;
            }
            self.0.is_dirty.store(true, Ordering::Relaxed);
            tracing::warn!(path = %storage.display(), "failed to save tenant usage: {error}");
            return false;
        }
        true
    }

    /// Reads the usage of earlier runs.
    pub(crate) fn restore_usage(&self, storage: &Path) {
        self.restore_inherited_usage(storage);

        let [mut saved, recent]: [BTreeMap<String, TenantUsage>; 2] =
            [USAGE_FILE, RECENT_FILE].map(|name| state_file::load(&storage.join(name)));
        for (name, usage) in recent {
            // A crash or a rollback can leave an outdated file.
            if saved
                .get(&name)
                .is_none_or(|known| known.bytes() <= usage.bytes())
            {
                saved.insert(name, usage);
            }
        }

        let mut saved = Vec::from_iter(saved);
        // The first tenants get their own label in metrics.
        saved.sort_by_key(|(_, usage)| Reverse(usage.bytes()));
        for (name, usage) in saved {
            let totals = usage.into_totals();
            let tenant = Tenant::new(&name).unwrap_or_else(|_| Tenant::overflow());
            self.labels().record(&tenant, 0);
            self.update_usage(&tenant, |usage| usage.merge(&totals));
        }
        self.restore_counters();
    }

    /// Writes one tenant at a time, because a copy of the whole table is larger than the table.
    fn write_usage(&self, storage: &Path, scope: SaveScope) -> io::Result<()> {
        let states = self.states();
        let changed = states
            .iter()
            .filter(|(_, state)| state.lock().is_changed)
            .count();
        let is_partial =
            scope == SaveScope::Changed && states.len() - changed > changed.max(UNCHANGED_MAX);

        let usage = states.iter().filter_map(|(tenant, state)| {
            let mut state = state.lock();
            state.is_changed &= is_partial;
            (!is_partial || state.is_changed).then(|| (tenant.as_str(), state.snapshot()))
        });
        let name = if is_partial { RECENT_FILE } else { USAGE_FILE };
        let path = storage.join(name);
        if states.len() <= BUFFERED_MAX {
            let mut content = Vec::new();
            serde_json::Serializer::new(&mut content).collect_map(usage)?;
            // A counter that gains a digit then leaves the file's length unchanged.
            content.resize(
                content.len().next_multiple_of(state_file::SECTOR_BYTES),
                b' ',
            );
            state_file::update(&path, &content)?;
        } else {
            state_file::replace(&path, |file| {
                serde_json::Serializer::new(file).collect_map(usage)
            })?;
        }

        let recent = storage.join(RECENT_FILE);
        if !is_partial && recent.exists() {
            fs::remove_file(recent)?;
        }
        Ok(())
    }
}
