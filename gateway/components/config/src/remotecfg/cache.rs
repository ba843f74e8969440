//! Persistent state: the gateway's ID, the last good configuration and the results of trials.

use std::{collections::BTreeMap, fs, io, path::Path, time::SystemTime};

use engine::graph::{ComponentError, ErrorContext};
use serde::{Deserialize, Serialize};
use support::uuid::uuid;

use super::backlog::BacklogMove;
use crate::cache_file::{CacheFile, write_private};

/// Subdirectory of the storage path for cached configurations, as in Alloy.
const FOLDER: &str = "remotecfg";

const RECORD_EXTENSION: &str = "trial.json";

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
    /// The hash of the good revision, and the reason for its verdict if there is one.
    pub(super) note: Option<(String, String)>,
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

/// The on-disk cache of the last good configuration. Each server and ID has its own.
#[derive(Clone, Debug)]
pub(super) struct ConfigCache {
    /// Its name also depends on the attributes, so that every release finds it.
    pub(super) config: CacheFile,
    /// Holds the name that `config` had with the last attributes.
    last_name: CacheFile,
}

impl ConfigCache {
    pub(super) fn new(
        storage: &Path,
        url: &str,
        id: &str,
        attributes: &BTreeMap<String, String>,
    ) -> Self {
        let directory = storage.join(FOLDER);
        Self {
            config: CacheFile::new(&directory, &format!("{url}\n{id}\n{attributes:?}")),
            last_name: CacheFile::new(&directory, &format!("{url}\n{id}")).with_extension("name"),
        }
    }

    /// Renames the files if the attributes have changed. It can be repeated after a crash.
    pub(super) async fn follow_attributes(&self) -> Result<(), ComponentError> {
        let name = self
            .config
            .path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy();
        match self.last_name.read().await? {
            Some(last) if last == name => return Ok(()),
            Some(last) if u64::from_str_radix(&last, 16).is_ok() => {
                let previous = CacheFile {
                    path: self.config.path.with_file_name(last),
                };
                previous
                    .with_extension(RECORD_EXTENSION)
                    .move_to(&self.record_file())
                    .await?;
                previous.move_to(&self.config).await?;
            }
            _ => {}
        }
        self.last_name.write(name.into_owned()).await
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

    fn record_file(&self) -> CacheFile {
        self.config.with_extension(RECORD_EXTENSION)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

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
    async fn cache_follows_the_attributes_but_not_the_url_or_id() {
        let directory = tempfile::tempdir().unwrap();
        let open = async |url: &str, id: &str, role: &str| {
            let attributes = BTreeMap::from([("role".to_owned(), role.to_owned())]);
            let cache = ConfigCache::new(directory.path(), url, id, &attributes);
            cache.follow_attributes().await.unwrap();
            cache
        };
        let mut record = TrialRecord::default();
        for role in ["store", "office", "store", "store"] {
            let cache = open("url", "id", role).await;
            assert_eq!(cache.config.read().await.unwrap(), record.verified);
            assert_eq!(cache.read_record().await.unwrap(), record);
            record.verified = Some(role.to_owned());
            cache.config.write(role.to_owned()).await.unwrap();
            cache.write_record(&record).await.unwrap();

            for (url, id) in [("other", "id"), ("url", "other")] {
                assert_eq!(open(url, id, role).await.config.read().await.unwrap(), None);
            }
        }
        for entry in fs::read_dir(directory.path().join(FOLDER)).unwrap() {
            let mode = entry.unwrap().metadata().unwrap().permissions().mode();
            assert_eq!(mode & 0o077, 0);
        }

        let file = open("url", "id", "store").await.config;
        fs::write(&file.path, [0xff]).unwrap();
        assert!(
            file.read()
                .await
                .unwrap_err()
                .to_string()
                .contains("cannot read")
        );
    }
}
