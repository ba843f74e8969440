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

/// Bounds the search for the earlier attributes of a cache. It covers all subsets of 12 attributes.
const SUBSETS_MAX: usize = 4096;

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
    /// The server's URL and the ID.
    owner: String,
    attributes: BTreeMap<String, String>,
}

impl ConfigCache {
    pub(super) fn new(
        storage: &Path,
        url: &str,
        id: &str,
        attributes: &BTreeMap<String, String>,
    ) -> Self {
        let directory = storage.join(FOLDER);
        let owner = format!("{url}\n{id}");
        Self {
            config: config_file(&directory, &owner, attributes),
            last_name: CacheFile::new(&directory, &owner).with_extension("name"),
            owner,
            attributes: attributes.clone(),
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
        let previous = match self.last_name.read().await? {
            Some(last) if last == name => return Ok(()),
            Some(last) => is_config_name(&last).then(|| CacheFile {
                path: self.config.path.with_file_name(last),
            }),
            None => self
                .find_unnamed()
                .await
                .context("cannot search for the cached configuration")?,
        };
        if let Some(previous) = previous {
            previous
                .with_extension(RECORD_EXTENSION)
                .move_to(&self.record_file())
                .await?;
            previous.move_to(&self.config).await?;
        }
        self.last_name.write(name.into_owned()).await
    }

    /// Finds the cache of a release that does not write `last_name`, if attributes were only added.
    /// After other changes, its hashed name cannot be distinguished from that of another server or ID.
    async fn find_unnamed(&self) -> io::Result<Option<CacheFile>> {
        let directory = self.config.path.with_file_name("");
        let mut entries = match tokio::fs::read_dir(&directory).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            entries => entries?,
        };
        let mut files = Vec::new();
        while let Some(entry) = entries.next_entry().await? {
            if entry.path() == self.config.path {
                return Ok(None);
            }
            if is_config_name(&entry.file_name().to_string_lossy()) {
                files.push((entry.metadata().await?.modified()?, entry.path()));
            }
        }
        // Older files hold outdated configurations.
        let Some((_, newest)) = files.into_iter().max() else {
            return Ok(None);
        };

        // Breadth first, so that the bound only excludes many attributes being added at once.
        let mut subsets = vec![(self.attributes.clone(), 0_usize)];
        let mut next = 0;
        while let Some((subset, kept)) = subsets.get(next).cloned() {
            let file = config_file(&directory, &self.owner, &subset);
            if file.path == newest {
                return Ok(Some(file));
            }
            let free = SUBSETS_MAX - subsets.len();
            for (index, name) in subset.keys().enumerate().skip(kept).take(free) {
                let mut smaller = subset.clone();
                smaller.remove(name);
                subsets.push((smaller, index));
            }
            next += 1;
        }
        Ok(None)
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

fn config_file(directory: &Path, owner: &str, attributes: &BTreeMap<String, String>) -> CacheFile {
    CacheFile::new(directory, &format!("{owner}\n{attributes:?}"))
}

fn is_config_name(name: &str) -> bool {
    u64::from_str_radix(name, 16).is_ok()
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

    #[tokio::test]
    async fn cache_of_an_earlier_release_survives_added_attributes() {
        let directory = tempfile::tempdir().unwrap();
        let released = CacheFile::new(&directory.path().join(FOLDER), "url\nid\n{\"b\": \"1\"}");
        released.write("good".to_owned()).await.unwrap();

        let attributes =
            BTreeMap::from(["a", "b", "c"].map(|name| (name.to_owned(), "1".to_owned())));
        for (url, id, expected) in [
            ("other", "id", None),
            ("url", "other", None),
            ("url", "id", Some("good")),
        ] {
            let cache = ConfigCache::new(directory.path(), url, id, &attributes);
            cache.follow_attributes().await.unwrap();
            assert_eq!(cache.config.read().await.unwrap().as_deref(), expected);
        }
    }
}
