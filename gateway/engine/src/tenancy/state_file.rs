//! JSON files in the storage directory that are replaced as a whole.

use std::{
    fs::{self, File},
    io::{self, BufWriter, Write},
    os::unix::fs::OpenOptionsExt,
    path::Path,
};

use serde::de::DeserializeOwned;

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
    write: impl FnOnce(&mut BufWriter<File>) -> serde_json::Result<()>,
) -> io::Result<()> {
    let temporary = path.with_extension("json.tmp");
    let mut options = File::options();
    options.write(true).create(true).truncate(true).mode(0o600);

    let mut file = BufWriter::new(options.open(&temporary)?);
    write(&mut file)?;
    file.flush()?;
    file.get_ref().sync_data()?;

    fs::rename(temporary, path)?;
    File::open(path.with_file_name("."))?.sync_all()
}
