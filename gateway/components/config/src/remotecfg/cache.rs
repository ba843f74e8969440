//! Persistent state: the gateway's ID, the last good configuration and the results of trials.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::SystemTime,
};

use data_encoding::HEXLOWER;
use engine::graph::{ComponentError, ErrorContext};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use support::uuid::uuid;

use super::backlog::BacklogMove;

/// Subdirectory of the storage path for cached configurations, as in Alloy.
const FOLDER: &str = "remotecfg";

/// The file that holds the generated ID.
const SEED: &str = "corten_seed.json";

/// Alloy's file of the same format. A server may have assigned pipelines to the ID in it.
const ALLOY_SEED: &str = "alloy_seed.json";

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct InstanceSeed {
    #[serde(rename = "UID")]
    id: String,
    created_at: String,
    version: String,
}

/// Returns the gateway's ID, which is stable across restarts.
///
/// # Errors
/// Fails if a seed file cannot be read, or the ID cannot be saved.
pub(super) fn load_or_create_id(storage: &Path) -> Result<String, ComponentError> {
    let path = storage.join(SEED);
    if let Some(id) = read_id(&path)? {
        return Ok(id);
    }
    let seed = InstanceSeed {
        id: read_id(&storage.join(ALLOY_SEED))?.unwrap_or_else(uuid),
        created_at: humantime::format_rfc3339_seconds(SystemTime::now()).to_string(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
    };
    let text = serde_json::to_vec(&seed)?;
    write_private(&path, &text).map_err(|error| {
        let path = path.display();
        format!("cannot save the gateway's identifier to {path}: {error}; set id instead")
    })?;
    Ok(seed.id)
}

/// Returns the ID in a seed file, or `None` if the file is missing or corrupt.
fn read_id(path: &Path) -> Result<Option<String>, ComponentError> {
    let text = match fs::read(path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => {
            let path = path.display();
            return Err(format!("cannot read {path}: {error}; make it readable, or set id").into());
        }
    };
    let seed: InstanceSeed = serde_json::from_slice(&text).unwrap_or_default();
    if seed.id.is_empty() {
        tracing::warn!(path = %path.display(), "ignoring a seed file that contains no ID");
        return Ok(None);
    }
    Ok(Some(seed.id))
}

/// The results of trials that must survive a restart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct TrialRecord {
    /// The hash of the last revision that passed.
    pub(super) verified: Option<String>,
    /// The hash of the offered revision if it failed, and the reason.
    pub(super) rejected: Option<(String, String)>,
    /// The start of the last trial, until it passes or its dead letters are replayed.
    pub(super) replay_from: Option<SystemTime>,
    /// The hash of the revision on trial, and how many trials in a row it began without ending.
    pub(super) unfinished: Option<(String, u32)>,
    /// The hashes of the earlier good revisions, newest first.
    pub(super) replaced: Vec<String>,
    /// The moves that complete the revert of the last trial.
    pub(super) moves: Vec<BacklogMove>,
}

/// The on-disk cache of the last good configuration.
#[derive(Clone, Debug)]
pub(super) struct ConfigCache {
    path: PathBuf,
}

impl ConfigCache {
    /// Derives the cache path from `properties`, so that each combination of server and gateway has
    /// its own file.
    pub(super) fn new(storage: &Path, properties: &str) -> Self {
        let sum = Sha256::digest(properties);
        let name = HEXLOWER.encode(&sum[..8]);
        Self {
            path: storage.join(FOLDER).join(name),
        }
    }

    pub(super) async fn read_record(&self) -> Result<TrialRecord, ComponentError> {
        let file = self.record_file();
        let Some(text) = file.read().await? else {
            return Ok(TrialRecord::default());
        };
        serde_json::from_str::<TrialRecord>(&text)
            .with_context(|| format!("{} is corrupt", file.path.display()))
    }

    pub(super) async fn write_record(&self, record: &TrialRecord) -> Result<(), ComponentError> {
        let text = serde_json::to_string(record)?;
        self.record_file().write(text).await
    }

    fn record_file(&self) -> Self {
        Self {
            path: self.path.with_extension("trial.json"),
        }
    }

    /// Reads the cached configuration, if any.
    ///
    /// # Errors
    /// Fails if the file exists but cannot be read.
    pub(super) async fn read(&self) -> Result<Option<String>, ComponentError> {
        match tokio::fs::read_to_string(&self.path).await {
            Ok(text) => Ok(Some(text)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => {
                let path = self.path.display();
                Err(format!("cannot read the configuration in {path}: {error}").into())
            }
        }
    }

    /// Caches a successfully loaded configuration.
    ///
    /// # Errors
    /// Fails if the file cannot be written. The previous one is left intact.
    pub(super) async fn write(&self, text: String) -> Result<(), ComponentError> {
        let path = self.path.clone();
        let written =
            engine::task::run_blocking(move || write_private(&path, text.as_bytes())).await;
        let written = written.unwrap_or_else(|error| Err(io::Error::other(error)));
        written.with_context(|| format!("cannot write {}", self.path.display()))
    }
}

/// Writes a file atomically, readable only by its owner.
fn write_private(path: &Path, text: &[u8]) -> io::Result<()> {
    use std::os::unix::fs::OpenOptionsExt;

    if let Some(directory) = path.parent() {
        fs::create_dir_all(directory)?;
    }
    let new = path.with_extension("new");
    let mut file = fs::OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&new)?;
    io::Write::write_all(&mut file, text)?;
    file.sync_all()?;
    fs::rename(&new, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identifier_is_persistent() {
        let directory = tempfile::tempdir().unwrap();
        let first = load_or_create_id(directory.path()).unwrap();
        assert_eq!(load_or_create_id(directory.path()).unwrap(), first);
        let parts: Vec<usize> = first.split('-').map(str::len).collect();
        assert_eq!(parts, [8, 4, 4, 4, 12], "{first}");
        assert_eq!(&first[14..15], "4");
        fs::write(directory.path().join(SEED), "broken").unwrap();
        assert_ne!(load_or_create_id(directory.path()).unwrap(), first);
    }

    #[test]
    fn alloys_identifier_is_used_unless_corten_has_one() {
        let directory = tempfile::tempdir().unwrap();
        let alloy = directory.path().join(ALLOY_SEED);
        fs::write(&alloy, r#"{"UID": "first"}"#).unwrap();
        assert_eq!(load_or_create_id(directory.path()).unwrap(), "first");
        fs::write(&alloy, r#"{"UID": "second"}"#).unwrap();
        assert_eq!(load_or_create_id(directory.path()).unwrap(), "first");
    }

    #[tokio::test]
    async fn cache_is_separate_per_server_and_gateway() {
        let directory = tempfile::tempdir().unwrap();
        let one = ConfigCache::new(directory.path(), "a");
        let other = ConfigCache::new(directory.path(), "b");
        assert_eq!(one.read().await.unwrap(), None);
        one.write("logging { }".to_owned()).await.unwrap();
        one.write("tracing { }".to_owned()).await.unwrap();
        assert_eq!(one.read().await.unwrap().as_deref(), Some("tracing { }"));
        assert_eq!(other.read().await.unwrap(), None);
        fs::write(&one.path, [0xff]).unwrap();
        assert!(
            one.read()
                .await
                .unwrap_err()
                .to_string()
                .contains("cannot read")
        );
    }
}
