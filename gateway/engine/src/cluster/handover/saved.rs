//! The part of the ownership history that survives a restart of the whole cluster.

use std::{
    io::{self, Write},
    path::Path,
};

use serde::{Deserialize, Serialize};
use tokio::fs;

use crate::{cluster::roster::SavedRoster, task::run_blocking};

const EPOCH_FILE: &str = "cluster-epoch.json";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::cluster) struct SavedEpoch {
    pub(super) epoch: u64,
    /// The other members that may have undelivered samples or logs.
    pub(super) members: Vec<String>,
    /// `None` on an empty disk, and in a file that lists only `members`.
    pub(super) roster: Option<SavedRoster>,
}

impl SavedEpoch {
    /// A missing or corrupt file is not an error, because running members have the same information.
    pub(in crate::cluster) async fn load(storage: &Path) -> Self {
        let contents = fs::read(storage.join(EPOCH_FILE)).await.unwrap_or_default();
        serde_json::from_slice(&contents).unwrap_or_default()
    }

    pub(in crate::cluster) fn to_roster(&self) -> SavedRoster {
        self.roster.clone().unwrap_or_else(|| SavedRoster {
            has_joined: self.epoch > 0,
            voters: self.members.clone(),
            ..SavedRoster::default()
        })
    }

    pub(super) async fn save(&self, storage: &Path) {
        let path = storage.join(EPOCH_FILE);
        if let Err(error) = self.write(&path).await {
            tracing::warn!(
                path = %path.display(),
                "failed to save the cluster's members; after a restart of all nodes, queued samples \
                 may be delivered out of order: {error}"
            );
        }
    }

    async fn write(&self, path: &Path) -> io::Result<()> {
        let (path, content) = (path.to_owned(), serde_json::to_vec(self)?);
        run_blocking(move || wal::replace_file(&path, 0o666, |file| file.write_all(&content)))
            .await?
    }
}
