//! Finds the positions whose files no longer exist.

use std::{collections::HashSet, path::Path};

use tail::{HostFileSystem, PresenceCheck};

use super::{
    file_positions::{FIRST_RUN, LAST_SEARCH, finished_key, from_numbers},
    succession::source_type,
};
use crate::positions::PositionStore;

/// One round of checks, for the positions of any number of sources.
pub(crate) struct MissingFiles(PresenceCheck<HostFileSystem>);

impl MissingFiles {
    pub(crate) fn new() -> Self {
        Self(PresenceCheck::new(HostFileSystem))
    }

    /// Whether the store with this name holds file positions. A reader that another component runs has
    /// that component's ID and `#NUMBER`.
    pub(crate) fn is_file_store(name: &str) -> bool {
        source_type(name).is_some()
            || name
                .rsplit('/')
                .next()
                .is_some_and(|local| local.contains('#'))
    }

    /// Returns the keys of the positions whose files are missing. Blocks.
    ///
    /// The file of a position without a path may exist. The source's own times count as missing once
    /// it has been removed and all its files are missing.
    pub(crate) fn find(
        &mut self,
        store: &PositionStore<5>,
        is_configured: impl FnOnce() -> bool,
    ) -> HashSet<u64> {
        let mut missing = HashSet::new();
        let mut has_files = false;
        for (key, numbers) in store.entries() {
            if key <= LAST_SEARCH {
                continue;
            }
            let position = from_numbers(numbers);
            let exists = store.is_in_use(key)
                || store.path(key).is_none_or(|path| {
                    let path = Path::new(&path);
                    key != finished_key(&position) && self.0.has_path(path)
                        || position.file != 0 && self.0.has_file(path, &position)
                });
            has_files |= exists;
            missing.extend((!exists).then_some(key));
        }
        if !has_files && !store.is_in_use(LAST_SEARCH) && !is_configured() {
            missing.extend([FIRST_RUN, LAST_SEARCH]);
        }
        missing
    }
}

#[cfg(test)]
mod tests;
