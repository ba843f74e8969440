//! Replaces a file atomically, and makes directory entries durable.

use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use tempfile::TempPath;

/// Writes and fsyncs a temporary file with the permissions `mode`, and renames it to `path`. The
/// rename is durable only after an fsync of the directory.
///
/// # Errors
/// If the file cannot be written. The previous content is then intact.
pub fn replace_file(
    path: &Path,
    mode: u32,
    write: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    // With a fixed name, the next write reuses the file that a crash has left.
    let temporary = TempPath::try_from_path(path.with_extension("new"))?;
    let mut options = File::options();
    options.write(true).create(true).truncate(true).mode(mode);

    let mut file = options.open(&temporary)?;
    write(&mut file)?;
    file.sync_all()?;
    Ok(temporary.persist(path)?)
}

/// Fsyncs a directory, which makes its entries durable.
pub(crate) fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Write;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn failed_write_keeps_the_content_and_no_temporary_file_stays() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state.json");
        let state = || {
            let files = fs::read_dir(directory.path()).unwrap().count();
            (fs::read_to_string(&path).unwrap(), files)
        };

        replace_file(&path, 0o600, |file| file.write_all(b"first")).unwrap();
        let permissions = fs::metadata(&path).unwrap().permissions();
        assert_eq!(permissions.mode() & 0o777, 0o600);

        replace_file(&path, 0o600, |_| Err(io::ErrorKind::StorageFull.into())).unwrap_err();
        assert_eq!(state(), ("first".to_owned(), 1));

        fs::write(directory.path().join("state.new"), "left by a crash").unwrap();
        replace_file(&path, 0o600, |file| file.write_all(b"second")).unwrap();
        assert_eq!(state(), ("second".to_owned(), 1));
    }
}
