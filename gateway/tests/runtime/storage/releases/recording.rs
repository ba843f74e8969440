//! Extracts an archive, and reads the files that describe it.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    path::{Path, PathBuf},
};

use serde::{Deserialize, de::DeserializeOwned};
use tempfile::TempDir;
use test_support::{corten, free_address};

/// The state at the end of a recording.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ExpectedData {
    /// The items that the backend lacked, including those of dead letters and unread logs.
    pub(super) undelivered: Vec<String>,
    pub(super) dead_letters: BTreeSet<ListedLetter>,
}

#[derive(Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ListedLetter {
    id: String,
    component: String,
    signal: String,
    pub(super) tenant: String,
    reason: String,
    message: String,
}

/// An extracted archive.
pub(super) struct Recording {
    release: PathBuf,
    directory: TempDir,
}

impl Recording {
    pub(super) fn extract(commit: &str, archive: &str) -> Self {
        // A test that fails shows which release it had reached.
        println!("opening {archive} of {commit}");
        let releases = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/runtime/storage/releases");
        let release = releases.join(commit);
        let directory = tempfile::tempdir().unwrap();
        let file = File::open(release.join(archive)).unwrap();
        let mut archive = zip::ZipArchive::new(file).unwrap();
        archive.extract(directory.path()).unwrap();
        Self { release, directory }
    }

    pub(super) fn directory(&self) -> &Path {
        self.directory.path()
    }

    pub(super) fn read_json<T: DeserializeOwned>(&self, name: &str) -> T {
        serde_json::from_slice(&fs::read(self.directory().join(name)).unwrap()).unwrap()
    }

    pub(super) fn expected(&self) -> ExpectedData {
        self.read_json("expected.json")
    }

    /// Joins configuration files of the release.
    pub(super) fn configuration(&self, files: &[&str]) -> String {
        files
            .iter()
            .map(|name| fs::read_to_string(self.release.join(name)).unwrap())
            .collect()
    }

    pub(super) fn cluster_flags(&self) -> [String; 5] {
        let key = self.directory().join("key");
        let generated = corten().args(["cluster", "key"]).output().unwrap();
        fs::write(&key, generated.stdout).unwrap();
        [
            "--cluster.enabled".to_owned(),
            "--cluster.node-name=recorded".to_owned(),
            format!("--cluster.key-file={}", key.display()),
            format!("--cluster.listen-addr={}", free_address()),
            format!("--cluster.peer-listen-addr={}", free_address()),
        ]
    }
}
