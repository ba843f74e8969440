//! A backup of the metadata, for use when the store's copy is corrupt.
//!
//! The metadata is a few kilobytes, and without it records cannot be assigned to queues. The backup
//! may be a few seconds old: stream heads are then recovered from their last records, and records
//! acknowledged since are dispatched again.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::Instant;

use crate::format::fields::{FieldReader, FieldWriter};
use crate::format::metadata::MetadataKey;
use crate::index::WalIndex;

/// The maximum age of the backup while queues progress. New queues and streams are backed up at
/// once.
const EVERY: Duration = Duration::from_secs(10);

/// The file header.
const MAGIC: &[u8; 16] = b"corten notes 1\n\n";

/// The backup file in the WAL directory.
pub(crate) fn path(log: &Path) -> PathBuf {
    log.join("notes")
}

/// Encodes metadata in chunks. With thousands of queues, one growing buffer or a list of all entries
/// would take several times the memory.
pub(crate) fn encode(notes: impl IntoIterator<Item = (MetadataKey, Vec<u8>)>) -> Vec<Vec<u8>> {
    const CHUNK_BYTES: usize = 60 << 10;
    let (mut chunks, mut fields) = (Vec::new(), FieldWriter(MAGIC.to_vec()));
    for (key, note) in notes {
        fields.bytes(&key.bytes()).bytes(&note);
        if fields.0.len() >= CHUNK_BYTES {
            chunks.push(fields.0.clone());
            fields.0.clear();
        }
    }
    chunks.push(fields.0);
    chunks
}

/// Writes the result of [`encode`] atomically.
pub(crate) fn write(log: &Path, chunks: &[Vec<u8>]) -> io::Result<()> {
    let beside = log.join("notes.new");
    // Queue names contain the names of tenants.
    let mut file = File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&beside)?;
    let mut sum = 0;
    for chunk in chunks {
        sum = crc32c::crc32c_append(sum, chunk);
        file.write_all(chunk)?;
    }
    file.write_all(&sum.to_le_bytes())?;
    file.sync_all()?;
    fs::rename(beside, path(log))
}

/// Reads the backup. Returns `None` if it is missing or corrupt.
pub(crate) fn read(log: &Path) -> Option<Vec<(MetadataKey, Vec<u8>)>> {
    let bytes = fs::read(path(log)).ok()?;
    let (body, sum) = bytes.split_last_chunk::<4>()?;
    if u32::from_le_bytes(*sum) != crc32c::crc32c(body) {
        return None;
    }
    let mut fields = FieldReader(body.strip_prefix(MAGIC)?);
    let mut notes = Vec::new();
    while let Some(key) = fields.bytes() {
        let note = fields.bytes()?;
        notes.extend(MetadataKey::parse(key).map(|key| (key, note.to_vec())));
    }
    Some(notes)
}

/// Decides when to refresh the backup.
pub(crate) struct MetadataBackup {
    written: Option<Instant>,
    /// The numbers of queues, streams and counters, and the next IDs, at the last backup.
    shape: [usize; 5],
    groups: u64,
}

impl MetadataBackup {
    pub(crate) fn new() -> Self {
        Self {
            written: None,
            shape: [0; 5],
            groups: 0,
        }
    }

    /// The encoded metadata to back up now, if a backup is due.
    pub(crate) fn due(&mut self, index: &WalIndex, groups: u64) -> Option<Vec<Vec<u8>>> {
        let shape = [
            index.queues.len(),
            index.streams.len(),
            index.tallies.cells().count(),
            index.clock.queue as usize,
            index.clock.stream as usize,
        ];
        let moved = groups != self.groups
            && self
                .written
                .is_none_or(|written| written.elapsed() >= EVERY);
        if shape == self.shape && !moved {
            return None;
        }
        (self.shape, self.groups) = (shape, groups);
        self.written = Some(Instant::now());
        Some(encode(index.all_notes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_of_several_chunks_is_read_back() {
        let folder = tempfile::tempdir().unwrap();
        let notes = (0..2000).map(|id| (MetadataKey::Queue(id), vec![7; 100]));
        write(folder.path(), &encode(notes.clone())).unwrap();
        assert_eq!(read(folder.path()), Some(notes.collect()));
    }

    #[test]
    fn truncated_or_corrupt_backup_is_rejected() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(read(folder.path()), None);
        let notes = vec![
            (MetadataKey::Queue(1), b"a".to_vec()),
            (MetadataKey::Head(3), vec![]),
        ];
        write(folder.path(), &encode(notes.clone())).unwrap();
        assert_eq!(read(folder.path()), Some(notes));
        let whole = fs::read(path(folder.path())).unwrap();
        for length in 0..whole.len() {
            fs::write(path(folder.path()), &whole[..length]).unwrap();
            assert_eq!(read(folder.path()), None, "cut at {length}");
        }
        for at in 0..whole.len() {
            let mut bytes = whole.clone();
            bytes[at] ^= 4;
            fs::write(path(folder.path()), &bytes).unwrap();
            assert_eq!(read(folder.path()), None, "flipped at {at}");
        }
    }
}
