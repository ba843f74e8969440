//! Keeps the log and SST files of another WAL out of the store.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::recovery::corruption::Corruption;
use crate::recovery::quarantine::create_private;
use crate::store::identity::WalId;
use crate::store::manifest_watermark::ManifestWatermark;

/// Not part of the quarantine, from which a repair restores records.
const DIRECTORY: &str = "foreign";

/// Saves the ID of a new WAL, or restores one that was lost.
pub(super) fn ensure_id(store: &Path) {
    let id = own_id(store).unwrap_or_else(WalId::random);

    // A full disk must not stop the WAL from opening and draining.
    if WalId::load(store) != Some(id)
        && let Err(error) = id.save(store)
    {
        tracing::warn!(%error, "failed to save the WAL's ID");
    }
}

/// The files with this extension that another WAL wrote, each with that WAL's ID.
pub(crate) fn find_files(store: &Path, extension: &str) -> Vec<(PathBuf, WalId)> {
    let wal_id = own_id(store);
    let mut files = identify_files(store, extension);
    files.retain(|(_, id)| Some(*id) != wal_id);
    files
}

/// Moves the foreign files with this extension out of the store, and reports them.
pub(super) fn move_files(
    store: &Path,
    extension: &str,
    corruptions: &mut Vec<Corruption>,
) -> io::Result<()> {
    for (file, id) in find_files(store, extension) {
        let name = file.file_name().unwrap_or_default();
        let directory = store.with_file_name(DIRECTORY).join(id.tag());
        create_private(&directory)?;
        fs::rename(&file, directory.join(name))?;

        let message = format!(
            "the file belongs to another WAL, and was moved to {}",
            directory.display()
        );
        corruptions.push(Corruption::new(
            Some(Path::new("store").join(name)),
            message,
        ));
    }
    Ok(())
}

/// The ID is saved twice. If the copies differ, one may be foreign itself, so the majority of all
/// files decides.
fn own_id(store: &Path) -> Option<WalId> {
    let saved = WalId::load(store);
    let copy = ManifestWatermark::load(store).map(|watermark| watermark.wal);
    if saved.is_some() && saved == copy {
        return saved;
    }

    let files = ["log", "sst"]
        .into_iter()
        .flat_map(|extension| identify_files(store, extension));
    let mut votes: BTreeMap<WalId, usize> = BTreeMap::new();
    for id in files.map(|(_, id)| id).chain(saved).chain(copy) {
        *votes.entry(id).or_default() += 1;
    }
    votes
        .into_iter()
        .max_by_key(|(_, count)| *count)
        .map(|(id, _)| id)
}

fn identify_files(store: &Path, extension: &str) -> Vec<(PathBuf, WalId)> {
    let entries = fs::read_dir(store).into_iter().flatten().flatten();
    entries
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_some_and(|found| found == extension))
        .filter_map(|path| WalId::read_from_file(&path).map(|id| (path, id)))
        .collect()
}
