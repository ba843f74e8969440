//! JSON files in the storage directory that are replaced as a whole.

use std::{
    fs::{self, File},
    io::{self, BufWriter, Write},
    os::unix::fs::FileExt,
    path::Path,
};

use serde::de::DeserializeOwned;

/// The size up to which a disk writes atomically.
pub(super) const SECTOR_BYTES: usize = 512;

/// Reads a file, or returns the default if there is none. An unreadable file is logged and
/// renamed, so that it is not overwritten.
pub fn load<T: DeserializeOwned + Default>(path: &Path) -> T {
    let parsed = fs::read(path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
    parsed.unwrap_or_else(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            let backup = path.with_extension("json.corrupt");
            let preserved_path = fs::rename(path, &backup).map_or(path, |()| &backup);
            tracing::error!(
                path = %preserved_path.display(),
                "failed to read saved state; starting without it: {error}"
            );
        }
        T::default()
    })
}

/// Replaces a file atomically, and returns when the new content is durable.
///
/// # Errors
/// If the file cannot be written.
pub fn replace(
    path: &Path,
    write: impl FnOnce(&mut BufWriter<&mut File>) -> serde_json::Result<()>,
) -> io::Result<()> {
    wal::replace_file(path, 0o600, |file| {
        let mut file = BufWriter::new(file);
        write(&mut file)?;
        file.flush()
    })?;
    File::open(path.with_file_name("."))?.sync_all()
}

/// Like [`replace`], but a change within one sector is written in place. That is atomic too, and
/// saves the two journal commits of a new file.
pub(super) fn update(path: &Path, content: &[u8]) -> io::Result<()> {
    let changes_one_sector = fs::read(path).is_ok_and(|old| {
        let sectors = old.chunks(SECTOR_BYTES).zip(content.chunks(SECTOR_BYTES));
        old.len() == content.len() && sectors.filter(|(old, new)| old != new).count() == 1
    });
    if changes_one_sector && let Ok(file) = File::options().write(true).open(path) {
        file.write_all_at(content, 0)?;
        return file.sync_data();
    }
    replace(path, |file| {
        file.write_all(content).map_err(serde_json::Error::io)
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn only_a_change_within_one_sector_is_written_in_place() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state.json");
        let inode = || fs::metadata(&path).ok().map(|metadata| metadata.ino());

        for (first, last, is_in_place) in [
            (1, 1, false),
            (2, 1, true),
            (2, 2, true),
            (3, 3, false),
            (3, 10, false),
            (3, 1, false),
        ] {
            let before = inode();
            update(
                &path,
                format!("[{first},{}{last}]", " ".repeat(SECTOR_BYTES)).as_bytes(),
            )
            .unwrap();
            assert_eq!(load::<Vec<u8>>(&path), [first, last]);
            assert_eq!(inode() == before, is_in_place, "{first} {last}");
        }
    }
}
