//! The file with the format version. It lets an older version refuse a newer WAL with a clear
//! error, instead of RocksDB's complaint about unknown column families.

use std::fs;
use std::io::{self, Write};
use std::path::Path;

use crate::atomic_file::{replace_file, sync_directory};
use crate::error::OpenError;
use crate::format::metadata::{FORMAT, NEWEST_FORMAT};

/// The name of the file in the WAL directory. It holds one line of text.
const FILE: &str = "format";

/// The text before the version number.
const PREFIX: &str = "corten log, format ";

/// Refuses a WAL of a newer format. If the file is missing or unreadable, the version in the
/// store's metadata applies.
pub(crate) fn check(path: &Path) -> Result<Option<u32>, OpenError> {
    let version = read_version(path);
    match version {
        Some(version) if version > NEWEST_FORMAT => Err(OpenError::NewerFormat {
            found: version,
            supported: NEWEST_FORMAT,
        }),
        version => Ok(version),
    }
}

fn read_version(path: &Path) -> Option<u32> {
    let text = fs::read_to_string(path.join(FILE)).ok()?;
    text.strip_prefix(PREFIX)?.trim_end().parse().ok()
}

/// Writes the file if it is missing or has an older format.
pub(crate) fn write(path: &Path) -> io::Result<()> {
    set(path, read_version(path).unwrap_or_default().max(FORMAT))
}

/// Writes the file, unless it has this version.
pub(crate) fn set(path: &Path, version: u32) -> io::Result<()> {
    if read_version(path) == Some(version) {
        return Ok(());
    }

    replace_file(&path.join(FILE), 0o666, |file| {
        writeln!(file, "{PREFIX}{version}")
    })?;
    sync_directory(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newer_format_is_refused_and_malformed_file_is_ignored() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(check(directory.path()), Ok(None));
        write(directory.path()).unwrap();
        assert_eq!(check(directory.path()), Ok(Some(FORMAT)));
        for text in ["", "nonsense", "corten log, format x\n"] {
            fs::write(directory.path().join(FILE), text).unwrap();
            assert_eq!(check(directory.path()), Ok(None), "{text}");
        }
        fs::write(
            directory.path().join(FILE),
            format!("{PREFIX}{}\n", NEWEST_FORMAT + 1),
        )
        .unwrap();
        let refused = check(directory.path()).unwrap_err();
        assert_eq!(
            refused,
            OpenError::NewerFormat {
                found: NEWEST_FORMAT + 1,
                supported: NEWEST_FORMAT
            }
        );
        let text = refused.to_string();
        assert!(
            text.contains(&format!("format {}", NEWEST_FORMAT + 1)),
            "{text}"
        );
        assert!(text.contains(&format!("up to {NEWEST_FORMAT}")), "{text}");
    }
}
