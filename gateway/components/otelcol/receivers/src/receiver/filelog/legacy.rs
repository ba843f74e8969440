//! Imports the read offsets of another log agent.

mod filebeat;
mod fluentd;
mod rotated;

use std::{
    collections::HashMap,
    fs::File,
    io,
    os::unix::fs::{FileExt, MetadataExt},
    path::{Path, PathBuf},
    time::SystemTime,
};

use data_encoding::HEXLOWER;
use engine::graph::{ComponentError, ErrorContext};
use sha2::{Digest, Sha256};

/// The default length of Filebeat's fingerprints.
pub(super) const FINGERPRINT_BYTES: usize = 1024;

/// Returns Filebeat's fingerprint of a file that is long enough.
pub(super) fn file_fingerprint(file: &File) -> Option<String> {
    let mut head = [0; FINGERPRINT_BYTES];
    file.read_exact_at(&mut head, 0).ok()?;
    Some(HEXLOWER.encode(&Sha256::digest(head)))
}

/// The offsets of another agent. They apply to files that existed when this component first ran,
/// until it has its own offset for them. The agent's files are never modified.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct LegacyPositionsBlock {
    /// The agent that wrote the offsets.
    #[attr]
    format: LegacyFormat,
    /// Where the offsets are stored; the first path that exists is used. For Filebeat, this is
    /// `registry` in its data directory. For Fluentd, it is the `pos_file`.
    #[attr]
    paths: Vec<String>,
    /// The `id` of the Filebeat `filestream` input to import. If empty, a file that several inputs
    /// have read resumes at the lowest offset.
    #[attr(default)]
    input_id: String,
}

#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
enum LegacyFormat {
    Filebeat,
    Fluentd,
}

/// A way to recognize the file that an offset belongs to.
#[derive(Debug, PartialEq, Eq, Hash)]
enum FileIdentity {
    InodeOnDevice(u64, u64),
    /// Still matches if the device number has changed after a reboot or in another container.
    InodeAtPath(u64, String),
    /// Still matches after a rotation has renamed the file, if the agent stores no device number.
    InodeInDirectory(u64, PathBuf),
    Path(String),
    /// Any other file at this path, which a rotation has put there.
    Successor(PathBuf),
    /// Any file that was created after the agent last saved its offsets.
    CreatedLater,
    /// The hexadecimal SHA-256 of the first [`FINGERPRINT_BYTES`].
    Fingerprint(String),
}

impl FileIdentity {
    fn in_directory_of(inode: u64, file: &str) -> Self {
        let mut directory = Path::new(".").join(file);
        directory.pop();
        Self::InodeInDirectory(inode, directory)
    }
}

/// The imported offsets.
#[derive(Debug, Default)]
pub(super) struct LegacyPositions {
    offsets: HashMap<FileIdentity, u64>,
    /// When the agent last saved offsets. A file that was created later only reuses an inode or path.
    saved: Option<SystemTime>,
    /// The files that the agent was following.
    followed: Vec<rotated::FollowedFile>,
    /// The positions in rotated files, by the path of their log.
    pub(super) rotated: HashMap<PathBuf, tail::ReadPosition>,
    /// The paths and offsets of the followed files that cannot be found.
    pub(super) missing: Vec<(PathBuf, u64)>,
}

impl LegacyPositionsBlock {
    /// Reads the offsets, and blocks. Unreadable ones are an error, because ignoring them would send
    /// all files again.
    pub(super) fn load(
        &self,
        component: &str,
        is_included: impl Fn(&Path) -> bool,
    ) -> Result<LegacyPositions, ComponentError> {
        let may_exist = |path: &&String| Path::new(path).try_exists().unwrap_or(true);
        let Some(path) = self.paths.iter().find(may_exist) else {
            let paths = self.paths.join(", ");
            tracing::warn!(component, paths, "found no legacy positions to import");
            return Ok(LegacyPositions::default());
        };
        let mut positions = LegacyPositions::default();
        let context = format!("failed to import legacy_positions from {path}");
        match self.format {
            LegacyFormat::Filebeat => {
                filebeat::read_registry(path.as_ref(), &self.input_id, &mut positions)
                    .context(context)?
            }
            LegacyFormat::Fluentd => {
                fluentd::read_positions(path.as_ref(), &mut positions).context(context)?
            }
        }
        positions.find_rotated(is_included);
        Ok(positions)
    }
}

impl LegacyPositions {
    /// Reads one of the agent's files, and records when it was saved.
    fn read_file(&mut self, path: &Path) -> io::Result<Vec<u8>> {
        self.saved = self.saved.max(path.metadata()?.modified().ok());
        std::fs::read(path)
    }

    fn add_followed(&mut self, path: &str, key: rotated::FileKey, offset: u64) {
        self.followed.push(rotated::FollowedFile {
            path: path.into(),
            key,
            offset,
        });
    }

    /// Adds an offset. The lowest one of a file wins, so that no line is skipped.
    fn insert(&mut self, identity: FileIdentity, offset: u64) {
        let known = self.offsets.entry(identity).or_insert(offset);
        *known = offset.min(*known);
    }

    /// Returns where to resume the file that is now at `path`.
    pub(super) fn offset(&self, path: &str) -> Option<u64> {
        if self.offsets.is_empty() {
            return None;
        }
        let file = File::open(path).ok()?;
        let metadata = file.metadata().ok()?;
        let mut identities = Vec::from_iter(file_fingerprint(&file).map(FileIdentity::Fingerprint));
        if metadata.created().ok() <= self.saved {
            identities.extend([
                FileIdentity::InodeOnDevice(metadata.ino(), metadata.dev()),
                FileIdentity::InodeAtPath(metadata.ino(), path.to_owned()),
                FileIdentity::in_directory_of(metadata.ino(), path),
                FileIdentity::Path(path.to_owned()),
            ]);
        } else {
            identities.push(FileIdentity::CreatedLater);
        }
        identities.push(FileIdentity::Successor(path.into()));
        let offset = *identities
            .iter()
            .find_map(|identity| self.offsets.get(identity))?;
        Some(if follows_line(&file, offset) {
            offset
        } else {
            0
        })
    }
}

/// An offset that does not follow a line belongs to content that has been truncated. In UTF-16LE, a
/// line ends in a zero byte.
fn follows_line(file: &File, offset: u64) -> bool {
    let mut last = [0];
    let read = file.read_exact_at(&mut last, offset.saturating_sub(1));
    read.is_ok() && matches!(last, [b'\n' | 0])
}
