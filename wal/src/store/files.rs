//! Measures RocksDB's data files, and frees the space of their acknowledged records.

use rocksdb::properties::{self, PropName};
use rocksdb::{ColumnFamily, Range, WriteBatch};

use crate::format::record::RecordKey;
use crate::store::{RocksStore, StoreError};

/// The kinds of data file, each of which has a column family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileKind {
    /// Files with the records of many streams, which RocksDB compacts.
    Shared,
    /// Files with the records of one stream.
    Bulk,
}

impl RocksStore {
    /// Bytes in data files of one kind.
    pub(crate) fn file_bytes(&self, kind: FileKind) -> u64 {
        self.read_property(kind, properties::LIVE_SST_FILES_SIZE)
    }

    /// Bytes in the files of each key range, with an error of one block for each level.
    pub(crate) fn range_bytes(
        &self,
        kind: FileKind,
        ranges: impl Iterator<Item = (RecordKey, RecordKey)>,
    ) -> Vec<u64> {
        let keys: Vec<_> = ranges
            .map(|(from, to)| (from.to_bytes(), to.to_bytes()))
            .collect();
        let ranges: Vec<_> = keys.iter().map(|(from, to)| Range::new(from, to)).collect();
        self.db.get_approximate_sizes_cf(self.family(kind), &ranges)
    }

    /// Whether RocksDB is writing a file that replaces others, or is about to.
    pub(crate) fn is_compacting(&self) -> bool {
        let activities = [
            properties::NUM_RUNNING_COMPACTIONS,
            properties::COMPACTION_PENDING,
            properties::NUM_RUNNING_FLUSHES,
        ];
        activities
            .into_iter()
            .any(|name| self.read_property(FileKind::Shared, name) > 0)
    }

    /// Bytes in level 0 and the base level, which RocksDB compacts in one step however large they
    /// are.
    pub(crate) fn upper_level_bytes(&self) -> u64 {
        let base_level = self.read_property(FileKind::Shared, properties::BASE_LEVEL);
        let table = self
            .db
            .property_value_cf(self.records(), properties::LEVELSTATS);
        sum_levels(&table.ok().flatten().unwrap_or_default(), base_level)
    }

    /// Deletes the files that hold only sequences below `to`, which is `u64::MAX` for a removed stream.
    pub(crate) fn drop_files(&self, stream: u32, to: u64) -> Result<(), StoreError> {
        // A running checkpoint may still add a file, and no later trim would delete it.
        if to == u64::MAX {
            drop(self.lock_checkpoints());
        }

        let first = RecordKey::new(stream, 0).to_bytes();
        let last = RecordKey::new(stream, to.saturating_sub(1)).to_bytes();
        for family in self.families() {
            self.db.delete_file_in_range_cf(family, first, last)?;
        }
        Ok(())
    }

    /// Rewrites the files from `from` to the last of `trim_points` without the records below those.
    pub(crate) fn rewrite(
        &self,
        kind: FileKind,
        from: RecordKey,
        trim_points: &[RecordKey],
    ) -> Result<(), StoreError> {
        let Some(last) = trim_points.last() else {
            return Ok(());
        };

        // Bulk files get no trims from checkpoints, and a deleted shared file takes its trims along.
        let family = self.family(kind);
        let mut batch = WriteBatch::default();
        if let Some(id) = self.id {
            batch.put_log_data(id.tag());
        }
        for to in trim_points.iter().filter(|to| to.sequence > 0) {
            let first = RecordKey::new(to.stream, 0);
            batch.delete_range_cf(family, first.to_bytes(), to.to_bytes());
        }
        self.db.write_opt(batch, &super::write_options(false))?;

        self.db
            .compact_range_cf(family, Some(from.to_bytes()), Some(last.to_bytes()));
        self.advance_manifest_watermark();
        Ok(())
    }

    fn family(&self, kind: FileKind) -> &ColumnFamily {
        match kind {
            FileKind::Shared => self.records(),
            FileKind::Bulk => self.bulk(),
        }
    }

    fn read_property(&self, kind: FileKind, name: &PropName) -> u64 {
        let value = self.db.property_int_value_cf(self.family(kind), name);
        value.ok().flatten().unwrap_or(0)
    }
}

/// The bytes of the levels up to `last`, from RocksDB's table of level, files and MiB.
fn sum_levels(table: &str, last: u64) -> u64 {
    let level_bytes = |line: &str| {
        let mut columns = line.split_whitespace().map(str::parse::<u64>);
        let (level, mebibytes) = (columns.next()?.ok()?, columns.nth(1)?.ok()?);
        (level <= last).then_some(mebibytes << 20)
    };
    table.lines().filter_map(level_bytes).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::frame::AtomicWriteBatch;
    use crate::format::record::{Record, StoredRecord, UnsequencedRecord};
    use crate::index::counts::Counts;
    use crate::options::Options;
    use crate::store::RecoveryMode;

    fn open_store(folder: &tempfile::TempDir) -> RocksStore {
        let options = Options::new(folder.path());
        RocksStore::open(&folder.path().join("store"), &options, RecoveryMode::Strict).unwrap()
    }

    fn large_record() -> StoredRecord {
        let record = UnsequencedRecord::new(&Record {
            payload: vec![0; 3 << 20].into(),
            attributes: bytes::Bytes::new(),
            items: 1,
            accepted_at: std::time::SystemTime::now(),
        });
        record.seal(RecordKey::new(1, 1), 0, Counts::default())
    }

    #[test]
    fn file_of_a_running_checkpoint_is_dropped_with_its_stream() {
        let folder = tempfile::tempdir().unwrap();
        let store = open_store(&folder);
        std::thread::scope(|scope| {
            let checkpoint = store.lock_checkpoints();
            scope.spawn(|| store.drop_files(1, u64::MAX).unwrap());
            store.ingest(&[large_record()]).unwrap();
            assert!(store.file_bytes(FileKind::Bulk) > 0);
            drop(checkpoint);
        });
        assert_eq!(store.file_bytes(FileKind::Bulk), 0);
    }

    #[test]
    fn upper_levels_are_read_from_rocksdb() {
        let folder = tempfile::tempdir().unwrap();
        let store = open_store(&folder);
        let changes = AtomicWriteBatch {
            records: vec![large_record()],
            ..AtomicWriteBatch::default()
        };
        store.write(&changes, false).unwrap();
        store.flush().unwrap();
        assert_eq!(store.upper_level_bytes(), 3 << 20);
    }
}
