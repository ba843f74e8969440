//! Files that let a configuration load without its servers. They may contain credentials.

use std::{
    fs,
    io::{self, Write},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use data_encoding::HEXLOWER;
use engine::graph::{ComponentError, ErrorContext};
use sha2::{Digest, Sha256};

/// A text file that only its owner can read.
#[derive(Clone, Debug)]
pub(crate) struct CacheFile {
    pub(crate) path: PathBuf,
}

impl CacheFile {
    /// The file for `key`, which is named after the key's hash.
    pub(crate) fn new(directory: &Path, key: &str) -> Self {
        Self {
            path: directory.join(HEXLOWER.encode(&Sha256::digest(key)[..8])),
        }
    }

    pub(crate) fn with_extension(&self, extension: &str) -> Self {
        Self {
            path: self.path.with_extension(extension),
        }
    }

    /// Returns `None` if the file does not exist.
    pub(crate) async fn read(&self) -> Result<Option<String>, ComponentError> {
        match tokio::fs::read_to_string(&self.path).await {
            Ok(text) => Ok(Some(text)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(format!("cannot read {}: {error}", self.path.display()).into()),
        }
    }

    /// After an error, the previous content is intact.
    pub(crate) async fn write(&self, text: String) -> Result<(), ComponentError> {
        let path = self.path.clone();
        let written = engine::task::run_blocking(move || {
            path.parent().map_or(Ok(()), create_private_directory)?;
            write_private(&path, text.as_bytes())
        })
        .await;
        let written = written.unwrap_or_else(|error| Err(io::Error::other(error)));
        written.with_context(|| format!("cannot write {}", self.path.display()))
    }

    /// Replaces `target` with this file, if this file exists.
    pub(crate) async fn move_to(&self, target: &Self) -> Result<(), ComponentError> {
        match tokio::fs::rename(&self.path, &target.path).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            moved => moved.with_context(|| format!("cannot rename {}", self.path.display())),
        }
    }
}

/// Also restricts an existing directory, unless another user owns it, as on some mounted volumes.
pub(crate) fn create_private_directory(directory: &Path) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    if let Err(error) = fs::set_permissions(directory, fs::Permissions::from_mode(0o700)) {
        tracing::warn!(path = %directory.display(), "cannot restrict a cache to its owner: {error}");
    }
    Ok(())
}

/// Writes a file atomically, readable only by its owner.
pub(crate) fn write_private(path: &Path, text: &[u8]) -> io::Result<()> {
    if let Some(directory) = path.parent() {
        fs::create_dir_all(directory)?;
    }
    wal::replace_file(path, 0o600, |file| file.write_all(text))
}
