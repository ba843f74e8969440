//! A backup of the metadata, for use when the store's copy is corrupt.
//!
//! Without the metadata, records cannot be assigned to queues. The backup may be a minute old: stream
//! heads are then recovered from their last records, and records acknowledged since are dispatched
//! again.
//!
//! While the WAL is open, the counters are [backed up separately](super::counter_backup). The last
//! backup before it closes includes them, because their own file is not refreshed then.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::Instant;

use crate::atomic_file::replace_file;
use crate::format::fields::{FieldReader, FieldWriter};
use crate::format::metadata::MetadataKey;
use crate::index::WalIndex;
use crate::log::sync_schedule::SyncSchedule;
use crate::store::counter_backup::{self, CounterBackup, CounterSection};

/// The maximum age of the backup under heavy load. New queues and streams are backed up sooner.
const INTERVAL: Duration = Duration::from_secs(10);

/// The maximum age under light load, when few records would be dispatched again.
const LIGHT_LOAD_INTERVAL: Duration = Duration::from_secs(60);

/// Spaces out the backups of thousands of queues, because commits wait while they are encoded.
const GAP_PER_QUEUE: Duration = Duration::from_micros(200);

/// The file header.
const MAGIC: &[u8; 16] = b"corten notes 1\n\n";

/// The backup file in the WAL directory.
pub(crate) fn path(wal_path: &Path) -> PathBuf {
    wal_path.join("notes")
}

/// Encodes metadata in chunks. With thousands of queues, one growing buffer or a list of all entries
/// would take several times the memory.
pub(crate) fn encode(metadata: impl IntoIterator<Item = (MetadataKey, Vec<u8>)>) -> Vec<Vec<u8>> {
    const CHUNK_BYTES: usize = 60 << 10;
    let mut chunks = Vec::new();
    let mut fields = FieldWriter(MAGIC.to_vec());
    for (key, value) in metadata {
        fields.bytes(&key.bytes()).bytes(&value);
        if fields.0.len() >= CHUNK_BYTES {
            chunks.push(fields.0.clone());
            fields.0.clear();
        }
    }
    chunks.push(fields.0);
    chunks
}

/// Backups are private, because the names of queues and counters contain the names of tenants.
pub(super) const BACKUP_MODE: u32 = 0o600;

/// Writes the result of [`encode`] atomically.
pub(crate) fn write(wal_path: &Path, chunks: &[Vec<u8>]) -> io::Result<()> {
    replace_file(&path(wal_path), BACKUP_MODE, |file| {
        write_checksummed(file, chunks)
    })
}

pub(super) fn write_checksummed(file: &mut File, chunks: &[Vec<u8>]) -> io::Result<()> {
    let mut checksum = 0;
    for chunk in chunks {
        checksum = crc32c::crc32c_append(checksum, chunk);
        file.write_all(chunk)?;
    }
    file.write_all(&checksum.to_le_bytes())
}

/// Reads the backup. Returns `None` if it is missing or corrupt.
pub(crate) fn read(wal_path: &Path) -> Option<Vec<(MetadataKey, Vec<u8>)>> {
    let mut metadata = decode(&fs::read(path(wal_path)).ok()?)?;
    let has_counters = metadata
        .iter()
        .any(|(key, _)| matches!(key, MetadataKey::Counter(_)));
    if !has_counters {
        metadata.extend(counter_backup::read(wal_path));
    }
    Some(metadata)
}

/// Decodes what [`write_checksummed`] has written. Returns `None` if it is corrupt.
pub(super) fn decode(bytes: &[u8]) -> Option<Vec<(MetadataKey, Vec<u8>)>> {
    let (body, checksum) = bytes.split_last_chunk::<4>()?;
    if u32::from_le_bytes(*checksum) != crc32c::crc32c(body) {
        return None;
    }

    let mut fields = FieldReader(body.strip_prefix(MAGIC)?);
    let mut metadata = Vec::new();
    while let Some(key) = fields.bytes() {
        let value = fields.bytes()?;
        metadata.extend(MetadataKey::parse(key).map(|key| (key, value.to_vec())));
    }
    Some(metadata)
}

/// A backup that has not been written yet.
pub(crate) struct EncodedBackup {
    queues: Vec<Vec<u8>>,
    counters: CounterSection,
}

/// Refreshes the backup while the WAL is open.
pub(crate) struct MetadataBackup {
    written_at: Option<Instant>,
    /// The numbers of queues and streams, and the next IDs, at the last backup. New counters wait
    /// for the timed backup, because each tailed file has one and no record depends on them.
    shape: [usize; 4],
    schedule: SyncSchedule,
    counters: CounterBackup,
}

impl MetadataBackup {
    pub(crate) fn new() -> Self {
        Self {
            written_at: None,
            shape: [0; 4],
            schedule: SyncSchedule::new(LIGHT_LOAD_INTERVAL, Instant::now()),
            counters: CounterBackup::default(),
        }
    }

    /// The encoded metadata to back up now, if a backup is due.
    pub(crate) fn encode_if_due(
        &mut self,
        index: &mut WalIndex,
        writes: u64,
    ) -> Option<EncodedBackup> {
        let shape = [
            index.queues.len(),
            index.streams.len(),
            index.next_ids.queue as usize,
            index.next_ids.stream as usize,
        ];

        let is_stale = self.schedule.is_due(writes, Instant::now())
            && self
                .written_at
                .is_none_or(|written_at| written_at.elapsed() >= INTERVAL);
        let gap = INTERVAL.min(GAP_PER_QUEUE * index.queues.len() as u32);
        let is_recent = self
            .written_at
            .is_some_and(|written_at| written_at.elapsed() < gap);
        if is_recent || shape == self.shape && !is_stale {
            return None;
        }

        self.shape = shape;
        self.schedule.record_sync(writes, Instant::now());
        self.written_at = Some(Instant::now());
        Some(EncodedBackup {
            queues: encode(index.encode_queue_metadata()),
            counters: self.counters.encode(&mut index.counters),
        })
    }

    /// Writes the queues even if the counters fail, because records depend only on the queues.
    pub(crate) fn write(&mut self, wal_path: &Path, backup: &EncodedBackup) -> io::Result<()> {
        let counters = self.counters.write(wal_path, &backup.counters);
        write(wal_path, &backup.queues).and(counters)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_of_several_chunks_is_read_back() {
        let directory = tempfile::tempdir().unwrap();
        let metadata = (0..2000).map(|id| (MetadataKey::Queue(id), vec![7; 100]));
        write(directory.path(), &encode(metadata.clone())).unwrap();
        assert_eq!(read(directory.path()), Some(metadata.collect()));
    }

    #[test]
    fn counters_come_from_the_latest_backup() {
        let directory = tempfile::tempdir().unwrap();
        let mut index = WalIndex::default();
        index.counters.open("removed").add(1);
        index.counters.open("kept").add(1);
        let mut backup = MetadataBackup::new();
        let encoded = backup.encode_if_due(&mut index, 0).unwrap();
        backup.write(directory.path(), &encoded).unwrap();
        assert_eq!(
            read(directory.path()),
            Some(index.encode_metadata().collect())
        );

        // The backup at closing leaves the file of the counters outdated.
        index.counters.remove("removed").unwrap();
        index.counters.open("kept").add(1);
        write(directory.path(), &encode(index.encode_metadata())).unwrap();
        assert_eq!(
            read(directory.path()),
            Some(index.encode_metadata().collect())
        );
    }

    #[tokio::test(start_paused = true)]
    async fn new_queue_is_backed_up_at_once_and_new_counter_after_the_interval() {
        let mut index = WalIndex::default();
        let mut backup = MetadataBackup::new();
        index.next_ids.queue += 1;
        assert!(backup.encode_if_due(&mut index, 0).is_some());

        index.counters.open("position").add(1);
        tokio::time::advance(INTERVAL).await;
        assert!(backup.encode_if_due(&mut index, 1).is_none());
        tokio::time::advance(LIGHT_LOAD_INTERVAL).await;
        assert!(backup.encode_if_due(&mut index, 1).is_some());

        index.next_ids.queue += 1;
        assert!(backup.encode_if_due(&mut index, 1).is_some());
    }

    #[test]
    fn truncated_or_corrupt_backup_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(read(directory.path()), None);
        let metadata = vec![
            (MetadataKey::Queue(1), b"a".to_vec()),
            (MetadataKey::Head(3), vec![]),
        ];
        write(directory.path(), &encode(metadata.clone())).unwrap();
        assert_eq!(read(directory.path()), Some(metadata));
        let whole = fs::read(path(directory.path())).unwrap();
        for length in 0..whole.len() {
            fs::write(path(directory.path()), &whole[..length]).unwrap();
            assert_eq!(read(directory.path()), None, "cut at {length}");
        }
        for at in 0..whole.len() {
            let mut bytes = whole.clone();
            bytes[at] ^= 4;
            fs::write(path(directory.path()), &bytes).unwrap();
            assert_eq!(read(directory.path()), None, "flipped at {at}");
        }
    }
}
