//! The operators and the metadata of one file.

use std::{fs::File, os::unix::fs::MetadataExt, sync::Arc};

use serde_json::{Value, json};
use stanza::{
    OperatorPipeline,
    beats::{ContainerMetadata, FileMetadata, NodeMetadata, container_id},
};
use tail::TailedLine;
use tokio::sync::watch;

use super::{
    super::{
        legacy::{FINGERPRINT_BYTES, file_fingerprint},
        records::path_of,
    },
    ContainerProvider, FilebeatBlock, without_empty,
};

/// How a selected file is read.
#[derive(Clone)]
pub(crate) struct FileInput {
    /// Replaces the component's operators, if the container has hints.
    pub(crate) pipeline: Option<OperatorPipeline>,
    pub(crate) metadata: FileMetadataSource,
}

/// Provides the metadata for the lines of a file.
#[derive(Clone)]
pub(crate) struct FileMetadataSource {
    path: String,
    provider: Option<ContainerProvider>,
    adds_inode: bool,
    adds_fingerprint: bool,
    latest: watch::Receiver<Arc<NodeMetadata>>,
    /// The ID of the file that `current` describes, and whether it was long enough for a fingerprint.
    described: Option<(u64, bool)>,
    pub(crate) current: Arc<FileMetadata>,
}

/// Returns the container whose ID is in `path`. Without a provider, both are searched.
pub(super) fn container_of<'n>(
    node: &'n NodeMetadata,
    provider: Option<ContainerProvider>,
    path: &str,
) -> Option<&'n Arc<ContainerMetadata>> {
    let id = container_id(path)?;
    let [docker, kubernetes] =
        [&node.docker, &node.kubernetes].map(|index| index.as_ref()?.get(id));
    match provider {
        Some(ContainerProvider::Docker) => docker,
        Some(ContainerProvider::Kubernetes) => kubernetes,
        None => kubernetes.or(docker),
    }
}

impl FileMetadataSource {
    pub(super) fn new(
        block: &FilebeatBlock,
        path: &str,
        latest: watch::Receiver<Arc<NodeMetadata>>,
    ) -> Self {
        let mut source = Self {
            path: path.to_owned(),
            provider: block.autodiscover.as_ref().map(|it| it.provider),
            adds_inode: block.release() >= Some((8, 10)),
            adds_fingerprint: block.fingerprint.unwrap_or(block.release() >= Some((9, 0))),
            latest,
            described: None,
            current: Arc::default(),
        };
        source.update_node();
        source
    }

    /// Updates the metadata for the next line. Blocks briefly at the start of a file.
    pub(crate) fn update(&mut self, line: &TailedLine) {
        if self.latest.has_changed().unwrap_or(false) {
            self.update_node();
        }
        let described = Some((line.end.file, line.end.offset >= FINGERPRINT_BYTES as u64));
        if self.adds_inode && (line.is_first || described != self.described) {
            self.described = described;
            let fields = self.file_fields(line.end.file).unwrap_or_default();
            Arc::make_mut(&mut self.current).file = fields;
        }
    }

    fn update_node(&mut self) {
        let node = self.latest.borrow_and_update().clone();
        let container = container_of(&node, self.provider, &self.path);
        // The last lines of a removed container keep its metadata.
        if container.is_none()
            && container_of(&self.current.node, self.provider, &self.path).is_some()
        {
            return;
        }
        let current = Arc::make_mut(&mut self.current);
        if let Some(container) = container.filter(|_| self.provider.is_some()) {
            current.discovered = container.discovered.clone();
        }
        current.node = node;
    }

    fn file_fields(&self, id: u64) -> Option<Value> {
        let target = std::fs::canonicalize(&self.path).ok()?;
        let file = File::open(path_of(target.to_str()?, id)?).ok()?;
        let metadata = file.metadata().ok()?;
        Some(without_empty(json!({ "log": { "file": {
            "device_id": metadata.dev().to_string(),
            "inode": metadata.ino().to_string(),
            "fingerprint": self.adds_fingerprint.then(|| file_fingerprint(&file)),
        } } })))
    }
}
