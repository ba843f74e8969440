//! Loads the cluster's shared keys.

use std::{io, path::PathBuf};

use ring::{Key, KeyError, KeyRing};

/// The source of the cluster's keys.
#[derive(Clone, Debug)]
pub enum ClusterKeys {
    /// A file with one key per line, reloaded when it changes.
    File(PathBuf),
    /// A well-known key. Any host that can reach the port can join.
    Public,
}

/// The key file cannot be used. The message contains no key material.
#[derive(Debug, thiserror::Error)]
pub(super) enum KeyFileError {
    #[error(
        "cannot read the cluster keys (--cluster.key-file) from {}: {source}; create a key with \
         `corten cluster key`",
        path.display()
    )]
    Read { path: PathBuf, source: io::Error },
    #[error("{} (--cluster.key-file): {source}", path.display())]
    Invalid { path: PathBuf, source: KeyError },
}

impl ClusterKeys {
    /// Reads the current keys.
    ///
    /// # Errors
    ///
    /// If the file is unreadable or invalid. The message contains no key material.
    pub(super) async fn read(&self) -> Result<KeyRing, KeyFileError> {
        match self {
            Self::Public => Ok(KeyRing::from_key(&Key::public())),
            Self::File(path) => {
                let text = tokio::fs::read_to_string(path).await;
                let text = text.map_err(|source| KeyFileError::Read {
                    path: path.clone(),
                    source,
                })?;
                KeyRing::parse(&text).map_err(|source| KeyFileError::Invalid {
                    path: path.clone(),
                    source,
                })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn key_file_errors_do_not_leak_its_content() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("keys");
        let keys = ClusterKeys::File(path.clone());
        let missing = keys.read().await.unwrap_err().to_string();
        assert!(missing.contains("--cluster.key-file"), "{missing}");

        std::fs::write(&path, "hunter2").unwrap();
        let invalid = keys.read().await.unwrap_err().to_string();
        assert!(
            invalid.contains("keys") && !invalid.contains("hunter2"),
            "{invalid}"
        );
        std::fs::write(&path, Key::generate().to_text()).unwrap();
        keys.read().await.unwrap();
    }
}
