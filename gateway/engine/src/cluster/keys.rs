//! Loads the cluster's shared keys.

use std::path::{Path, PathBuf};

use ring::{Key, KeyError, KeyRing};

/// The source of the cluster's keys.
#[derive(Clone, Debug)]
pub enum ClusterKeys {
    /// A file with one key per line, reloaded when it changes.
    File(PathBuf),
    /// A well-known key. Any host that can reach the port can join.
    Public,
}

impl ClusterKeys {
    /// Reads the current keys.
    ///
    /// # Errors
    ///
    /// If the file is unreadable or invalid. The message contains no key material.
    pub(super) async fn read(&self) -> Result<KeyRing, String> {
        match self {
            Self::Public => Ok(KeyRing::of(&Key::public())),
            Self::File(path) => {
                let text = tokio::fs::read_to_string(path).await;
                let text = text.map_err(|error| unreadable(path, &error))?;
                KeyRing::parse(&text).map_err(|error| wrong(path, &error))
            }
        }
    }
}

fn unreadable(path: &Path, error: &std::io::Error) -> String {
    let path = path.display();
    format!(
        "cannot read the cluster keys (--cluster.key-file) from {path}: {error}; create a key \
         with `corten cluster key`"
    )
}

fn wrong(path: &Path, error: &KeyError) -> String {
    format!("{} (--cluster.key-file): {error}", path.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn key_file_errors_do_not_leak_its_content() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("keys");
        let keys = ClusterKeys::File(path.clone());
        let missing = keys.read().await.unwrap_err();
        assert!(missing.contains("--cluster.key-file"), "{missing}");
        std::fs::write(&path, "hunter2").unwrap();
        let wrong = keys.read().await.unwrap_err();
        assert!(
            wrong.contains("keys") && !wrong.contains("hunter2"),
            "{wrong}"
        );
        std::fs::write(&path, Key::generate().to_text()).unwrap();
        keys.read().await.unwrap();
    }
}
