//! The RocksDB store. Only this file, `files`, `identity`, `scan` and `tuning` use RocksDB directly.
//! It holds checkpointed data; newer data is in the write buffer, which is consulted first.
//!
//! There are three column families. `default` holds the metadata and `records` the records. They
//! are flushed together (`atomic_flush`), so a corrupt log file can never leave them inconsistent
//! and make RocksDB refuse to open. `bulk` holds records in ingested, sorted files, which are
//! written once instead of to the log and then to a file. A bulk file is valid only once a batch
//! with its metadata follows.

pub(crate) mod buffer;
pub(crate) mod checkpoint;
mod counter_backup;
pub(crate) mod files;
pub(crate) mod high_watermark;
pub(crate) mod identity;
pub(crate) mod lock;
pub(crate) mod manifest_watermark;
pub(crate) mod metadata_backup;
pub(crate) mod read_watermark;
pub(crate) mod scan;
pub(crate) mod tuning;

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, io};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use rocksdb::{
    Cache, ColumnFamily, ColumnFamilyDescriptor, DB, Direction, ErrorKind,
    IngestExternalFileOptions, IteratorMode, ReadOptions, SstFileWriter, WriteBatch, WriteOptions,
};
use tokio::time::Instant;

use crate::format::frame::AtomicWriteBatch;
use crate::format::metadata::{KEYS, MetadataKey};
use crate::format::record::{RecordKey, StoredRecord};
use crate::options::Options;
use crate::recovery::corruption::Corruption;
use crate::store::buffer::WriteBuffer;
use crate::store::identity::{WalId, tag_files};
use crate::store::manifest_watermark::ManifestWatermark;
use crate::store::scan::RecordScan;
use crate::store::tuning::StoreMemory;

/// The column family for records written in batches.
const RECORDS: &str = "records";

/// The column family for records from large groups, ingested as one file per stream.
const BULK: &str = "bulk";

/// How long a write may wait for memtable flushes: three memtables at 10 MB/s.
const STALL_MAX: Duration = Duration::from_secs(10);

/// The retry interval during a stall.
const STALL_WAIT: Duration = Duration::from_millis(5);

/// How to treat unreadable files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecoveryMode {
    /// Refuse to open, so that the corruption is noticed.
    Strict,
    /// Continue without them: reading them fails, and a failed compaction does not stop writes.
    Tolerant,
}

/// A store error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoreError {
    /// Whether a file is corrupt, as opposed to temporarily unreadable or unwritable.
    pub(crate) is_corruption: bool,
    /// Whether another process holds the store.
    pub(crate) is_locked: bool,
    /// RocksDB's error message.
    pub(crate) message: String,
}

impl StoreError {
    /// An error that does not come from RocksDB.
    pub(crate) fn other(message: &str) -> Self {
        Self {
            is_corruption: false,
            is_locked: false,
            message: message.to_owned(),
        }
    }
}

impl From<rocksdb::Error> for StoreError {
    fn from(error: rocksdb::Error) -> Self {
        let kind = error.kind();
        let message = error.into_string();
        let is_corruption =
            kind == ErrorKind::Corruption || message.contains("No such file or directory");
        let is_locked =
            message.contains("lock hold by current process") || message.contains("While lock file");
        Self {
            is_corruption,
            is_locked,
            message,
        }
    }
}

/// An open RocksDB.
pub(crate) struct RocksStore {
    db: DB,
    /// The ID to write into files. A read-only store has none.
    id: Option<WalId>,
    /// Where bulk files are written before ingestion.
    outbox: PathBuf,
    /// Whether any bulk files exist.
    has_bulk: AtomicBool,
    memory: StoreMemory,
    buffer: Mutex<WriteBuffer>,
    checkpointing: Mutex<()>,
}

impl RocksStore {
    pub(crate) fn open(
        path: &Path,
        options: &Options,
        recovery_mode: RecoveryMode,
    ) -> Result<Self, StoreError> {
        Self::open_with(path, options, recovery_mode, true)
    }

    /// Unless `may_flush`, RocksDB keeps its log files instead of copying them to SST files.
    pub(crate) fn open_with(
        path: &Path,
        options: &Options,
        recovery_mode: RecoveryMode,
        may_flush: bool,
    ) -> Result<Self, StoreError> {
        let memory = StoreMemory::new(options);
        let families = describe_families(options, &memory.cache);
        let id = WalId::load(path);
        let database = tuning::database_options(&memory, recovery_mode)?
            .get_options_from_string(format!("avoid_flush_during_recovery={}", !may_flush))?;
        let database = tag_files(database, id)?;
        let db = DB::open_cf_descriptors(&database, path, families)?;

        let outbox = path.with_extension("outbox");
        // A bulk file that was not ingested was not acknowledged.
        let emptied = match fs::remove_dir_all(&outbox) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => fs::DirBuilder::new().mode(0o700).create(&outbox),
        };
        emptied.map_err(|error| StoreError::other(&format!("{}: {error}", outbox.display())))?;

        Self::new(db, id, outbox, memory)
    }

    /// Opens a store read-only.
    pub(crate) fn open_to_read(path: &Path, options: &Options) -> Result<Self, StoreError> {
        let memory = StoreMemory::new(options);
        let families = describe_families(options, &memory.cache);
        let mut database = tuning::database_options(&memory, RecoveryMode::Tolerant)?;
        database.create_if_missing(false);
        database.create_missing_column_families(false);
        let db = DB::open_cf_descriptors_read_only(&database, path, families, false)?;
        Self::new(db, None, path.with_extension("outbox"), memory)
    }

    fn new(
        db: DB,
        id: Option<WalId>,
        outbox: PathBuf,
        memory: StoreMemory,
    ) -> Result<Self, StoreError> {
        let store = Self {
            db,
            id,
            outbox,
            has_bulk: AtomicBool::new(true),
            memory,
            buffer: Mutex::default(),
            checkpointing: Mutex::default(),
        };

        let bulk_ends = store.bulk_ends()?;
        store
            .has_bulk
            .store(!bulk_ends.is_empty(), Ordering::Release);
        store.advance_manifest_watermark();
        Ok(store)
    }

    /// A failure leaves the previous watermark, which is still a valid lower bound.
    fn advance_manifest_watermark(&self) {
        if let Some(id) = self.id
            && let Err(error) = ManifestWatermark::advance(self.db.path(), id)
        {
            tracing::debug!(%error, "failed to record the length of RocksDB's manifest");
        }
    }

    /// Runs RocksDB's repair on a store that cannot be opened.
    pub(crate) fn repair(path: &Path, options: &Options) -> Result<(), StoreError> {
        let memory = StoreMemory::new(options);
        Ok(DB::repair(
            &tag_files(
                tuning::database_options(&memory, RecoveryMode::Tolerant)?,
                WalId::load(path),
            )?,
            path,
        )?)
    }

    /// Locks the write buffer. The lock is held for microseconds.
    pub(crate) fn buffer(&self) -> MutexGuard<'_, WriteBuffer> {
        self.buffer.lock()
    }

    /// The lock held during a checkpoint.
    pub(crate) fn lock_checkpoints(&self) -> MutexGuard<'_, ()> {
        self.checkpointing.lock()
    }

    /// Writes a batch to RocksDB. Waits for a slow flush, but fails on a stuck one: on a full disk
    /// RocksDB would wait forever.
    pub(crate) fn write(&self, changes: &AtomicWriteBatch, sync: bool) -> Result<(), StoreError> {
        let deadline = Instant::now() + STALL_MAX;
        loop {
            match self.try_write(changes, sync) {
                Err(error)
                    if error.kind() == ErrorKind::Incomplete && Instant::now() < deadline =>
                {
                    std::thread::sleep(STALL_WAIT);
                }
                written => {
                    written?;
                    self.advance_manifest_watermark();
                    return Ok(());
                }
            }
        }
    }

    fn try_write(&self, changes: &AtomicWriteBatch, sync: bool) -> Result<(), rocksdb::Error> {
        let records = self.records();
        let record_bytes: usize = changes
            .records
            .iter()
            .map(|stored| stored.bytes() + 32)
            .sum();
        let metadata_bytes: usize = changes
            .metadata
            .iter()
            .map(|(_, value)| value.len() + 32)
            .sum();
        let mut batch = WriteBatch::with_capacity_bytes(record_bytes + metadata_bytes + 1024);

        if let Some(id) = self.id {
            batch.put_log_data(id.tag());
        }
        for stored in &changes.records {
            batch.put_cf(records, stored.key.to_bytes(), stored.joined());
        }
        for (key, value) in &changes.metadata {
            batch.put(key.bytes(), value);
        }
        for key in &changes.deleted_keys {
            batch.delete(key.bytes());
        }
        for &(stream, from, to) in &changes.trims {
            let from = RecordKey::new(stream, from).to_bytes();
            batch.delete_range_cf(records, from, RecordKey::new(stream, to).to_bytes());
        }
        if let Some(below) = changes.keys_below {
            let from = MetadataKey::Keys(0).bytes();
            batch.delete_range_cf(
                self.metadata_family(),
                from,
                MetadataKey::Keys(below).bytes(),
            );
        }

        self.db.write_opt(batch, &write_options(sync))
    }

    /// Flushes the memtables and waits for completion.
    pub(crate) fn flush(&self) -> Result<(), StoreError> {
        let mut options = rocksdb::FlushOptions::default();
        options.set_wait(true);
        let metadata = self.db.cf_handle("default");
        let families: Vec<_> = metadata
            .into_iter()
            .chain([self.records(), self.bulk()])
            .collect();

        self.db.flush_cfs_opt(&families, &options)?;
        self.advance_manifest_watermark();
        Ok(())
    }

    /// All metadata except deduplication keys and entries unknown to this version.
    pub(crate) fn read_metadata(&self) -> Result<Vec<(MetadataKey, Vec<u8>)>, StoreError> {
        let mut metadata = self.read_metadata_range(&[], &[KEYS])?;
        metadata.extend(self.read_metadata_range(&[KEYS + 1], &[])?);
        self.buffer()
            .overlay_metadata(&mut metadata, |key| !matches!(key, MetadataKey::Keys(_)));
        Ok(metadata.into_iter().collect())
    }

    /// The deduplication keys, by group.
    pub(crate) fn request_keys(&self) -> Result<Vec<(u64, Vec<u8>)>, StoreError> {
        let mut metadata = self.read_metadata_range(&[KEYS], &[KEYS + 1])?;
        self.buffer().overlay_metadata(&mut metadata, |_| true);
        let keys = metadata.into_iter().filter_map(|(key, value)| match key {
            MetadataKey::Keys(sequence) => Some((sequence, value)),
            _ => None,
        });
        Ok(keys.collect())
    }

    /// The metadata with `from <= key < to`. An empty `to` means unbounded.
    fn read_metadata_range(
        &self,
        from: &[u8],
        to: &[u8],
    ) -> Result<BTreeMap<MetadataKey, Vec<u8>>, StoreError> {
        let mut options = ReadOptions::default();
        if !to.is_empty() {
            options.set_iterate_upper_bound(to);
        }

        let mode = IteratorMode::From(from, Direction::Forward);
        let mut metadata = BTreeMap::new();
        for entry in self.db.iterator_opt(mode, options) {
            let (key, value) = entry?;
            metadata.extend(MetadataKey::parse(&key).map(|key| (key, value.into_vec())));
        }
        Ok(metadata)
    }

    /// Ingests the sorted records of one stream as a bulk file. They are valid only once their
    /// metadata has been written too.
    pub(crate) fn ingest(&self, records: &[StoredRecord]) -> Result<(), StoreError> {
        let Some(first) = records.first() else {
            return Ok(());
        };

        let path = self
            .outbox
            .join(format!("{}-{}", first.key.stream, first.key.sequence));
        // A partial file would use up the last space on a full disk.
        let remove = |_: &StoreError| drop(fs::remove_file(&path));
        self.ingest_as(&path, records).inspect_err(remove)
    }

    fn ingest_as(&self, path: &Path, records: &[StoredRecord]) -> Result<(), StoreError> {
        let options = tag_files(tuning::bulk_options(), self.id)?;
        let mut file = SstFileWriter::create(&options);
        file.open(path)?;
        for stored in records {
            file.put(stored.key.to_bytes(), stored.joined())?;
        }
        file.finish()?;

        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        self.has_bulk.store(true, Ordering::Release);
        self.db
            .ingest_external_file_cf_opts(self.bulk(), &options, vec![path])?;
        self.advance_manifest_watermark();
        Ok(())
    }

    /// Ingests the bulk files among `files` again, after a repair has lost track of them.
    pub(crate) fn adopt(&self, files: &[PathBuf]) -> Result<(), StoreError> {
        // The repair put rewritten bulk files into level 0, whose files cannot be deleted.
        self.db
            .compact_range_cf(self.bulk(), None::<&[u8]>, None::<&[u8]>);

        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        for file in files {
            // RocksDB rejects files that are corrupt or were not written for ingestion.
            match self
                .db
                .ingest_external_file_cf_opts(self.bulk(), &options, vec![file])
            {
                Ok(()) => self.has_bulk.store(true, Ordering::Release),
                Err(error) => tracing::info!(file = %file.display(), %error, "skipping an SST \
                    file that cannot be ingested as WAL records"),
            }
        }

        // The repair put their records into the metadata family, whose own keys start with a
        // letter.
        Ok(self
            .db
            .delete_range_cf(self.metadata_family(), [0], [b'a'])?)
    }

    /// Checks that the files needed by every read are readable.
    pub(crate) fn probe(self) -> Result<Self, StoreError> {
        for family in [self.metadata_family(), self.records()] {
            let end = RecordKey::new(u32::MAX, u64::MAX);
            RecordScan::new(&self.db, family, end, None).current_key()?;
        }
        Ok(self)
    }

    /// The first and last key of each bulk file. They come from the file list, so corrupt files do
    /// not matter.
    pub(crate) fn bulk_ranges(&self) -> Result<Vec<(RecordKey, RecordKey)>, StoreError> {
        let parse_key = |key: Option<Vec<u8>>| RecordKey::from_bytes(&key?);
        let files = self.db.live_files()?.into_iter();
        let bulk = files.filter(|file| file.column_family_name == BULK);
        let ranges =
            bulk.filter_map(|file| Some((parse_key(file.start_key)?, parse_key(file.end_key)?)));
        Ok(ranges.collect())
    }

    /// The last key in each stream's bulk files.
    pub(crate) fn bulk_ends(&self) -> Result<Vec<RecordKey>, StoreError> {
        let mut ends: BTreeMap<u32, RecordKey> = BTreeMap::new();
        for (_, end) in self.bulk_ranges()? {
            let last = ends.entry(end.stream).or_insert(end);
            *last = end.max(*last);
        }
        Ok(ends.into_values().collect())
    }

    /// Deletes a stream's invalid bulk records, from `from` to `last`.
    pub(crate) fn delete_unacknowledged(
        &self,
        from: u64,
        last: RecordKey,
    ) -> Result<(), StoreError> {
        let stream = last.stream;
        let from = RecordKey::new(stream, from).to_bytes();
        // A longer range would overlap the stream's later files and keep them out of the lowest
        // level.
        let to = RecordKey::new(stream, last.sequence + 1).to_bytes();
        self.db.delete_range_cf(self.bulk(), from, to)?;
        Ok(self.db.flush_wal(true)?)
    }

    /// Iterators over a stream's records with `from <= sequence < to`, one per column family. They
    /// are not merged here, so that corruption in one does not hide the other.
    pub(crate) fn scan(&self, stream: u32, from: u64, to: u64) -> Vec<RecordScan<'_>> {
        let from = RecordKey::new(stream, from);
        let to = RecordKey::new(stream, to);
        let families = self.families().into_iter();
        families
            .map(|family| RecordScan::new(&self.db, family, from, Some(to)))
            .collect()
    }

    /// The first record of a stream at or after `from`.
    pub(crate) fn first(
        &self,
        stream: u32,
        from: u64,
    ) -> Result<Option<(RecordKey, Bytes)>, StoreError> {
        let mut first = self.buffered(RecordKey::new(stream, from));
        for family in self.families() {
            let scan = RecordScan::new(&self.db, family, RecordKey::new(stream, from), None);
            let candidate = scan.current()?.filter(|(key, _)| key.stream == stream);
            first = first
                .into_iter()
                .chain(candidate)
                .min_by_key(|(key, _)| *key);
        }
        Ok(first)
    }

    /// Reads one record. Corruption in one column family does not hide a copy in the other.
    pub(crate) fn get(&self, key: RecordKey) -> Result<Option<Bytes>, StoreError> {
        if let Some((_, value)) = self
            .buffered(key)
            .filter(|(candidate, _)| *candidate == key)
        {
            return Ok(Some(value));
        }

        let mut result = Ok(None);
        for family in self.families() {
            match self.db.get_cf(family, key.to_bytes()) {
                Ok(Some(value)) => return Ok(Some(value.into())),
                Ok(None) => {}
                Err(error) => result = Err(error.into()),
            }
        }
        result
    }

    /// Whether a bulk file has a readable record with this key.
    pub(crate) fn is_in_bulk(&self, key: RecordKey) -> bool {
        let candidate = self.db.get_pinned_cf(self.bulk(), key.to_bytes());
        candidate.is_ok_and(|candidate| candidate.is_some())
    }

    /// The stream's first buffered record at or after a key.
    fn buffered(&self, from: RecordKey) -> Option<(RecordKey, Bytes)> {
        let buffer = self.buffer();
        let first = buffer.records(from).next()?;
        Some((first.key, first.joined().into_owned().into()))
    }

    /// The stream's last record in RocksDB at or before `to`.
    pub(crate) fn last(
        &self,
        stream: u32,
        to: u64,
    ) -> Result<Option<(RecordKey, Bytes)>, StoreError> {
        let mut last: Option<(RecordKey, Bytes)> = None;
        for family in self.families() {
            let candidate = RecordScan::last(&self.db, family, stream, to).current()?;
            last = last
                .into_iter()
                .chain(candidate)
                .max_by_key(|(key, _)| *key);
        }
        Ok(last)
    }

    /// All streams with records in RocksDB. Corruption is reported and does not fail the search.
    pub(crate) fn streams(
        &self,
        corruptions: &mut Vec<Corruption>,
    ) -> Result<Vec<u32>, StoreError> {
        let ends = self.bulk_ends()?.into_iter().map(|end| end.stream);
        let mut streams: BTreeSet<u32> = ends.collect();
        for family in self.families() {
            let mut scan = RecordScan::new(&self.db, family, RecordKey::new(0, 0), None);
            loop {
                match scan.current_key() {
                    Ok(None) => break,
                    Ok(Some(key)) => {
                        streams.insert(key.stream);
                        let Some(next) = key.stream.checked_add(1) else {
                            break;
                        };
                        scan.seek(RecordKey::new(next, 0));
                    }
                    Err(error) if error.is_corruption => {
                        corruptions.push(Corruption::from_store_error(&error.message));
                        break;
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(streams.into_iter().collect())
    }

    /// The data file that covers a key, relative to the WAL directory.
    pub(crate) fn file_of(&self, record_key: RecordKey) -> Option<PathBuf> {
        let key = record_key.to_bytes();
        let files = self.db.live_files().ok()?;
        let file = files.into_iter().find(|file| {
            let begins = file
                .start_key
                .as_deref()
                .is_some_and(|start| start <= &key[..]);
            let ends = file.end_key.as_deref().is_some_and(|end| end >= &key[..]);
            file.column_family_name != "default" && begins && ends
        })?;
        Some(Path::new("store").join(file.name.trim_start_matches('/')))
    }

    /// Bytes in memtables, including those awaiting a flush.
    pub(crate) fn memtable_bytes(&self) -> u64 {
        self.memory.memtables.get_usage() as u64
    }

    /// Memory used by the indexes and cached blocks of data files.
    pub(crate) fn table_bytes(&self) -> u64 {
        // The memtables are charged to the cache.
        let cached = self.memory.cache.get_usage() as u64;
        let blocks = cached.saturating_sub(self.memtable_bytes());
        self.sum_property("rocksdb.estimate-table-readers-mem") + blocks
    }

    /// Sums a property over all column families.
    fn sum_property(&self, property: &str) -> u64 {
        let families = [self.metadata_family(), self.records(), self.bulk()];
        let values = families.map(|family| self.db.property_int_value_cf(family, property));
        values.into_iter().flatten().flatten().sum()
    }

    fn records(&self) -> &ColumnFamily {
        self.db
            .cf_handle(RECORDS)
            .expect("the store is opened with this column family")
    }

    fn metadata_family(&self) -> &ColumnFamily {
        self.db
            .cf_handle("default")
            .expect("every store has this column family")
    }

    fn bulk(&self) -> &ColumnFamily {
        self.db
            .cf_handle(BULK)
            .expect("the store is opened with this column family")
    }

    /// The column families that may hold records.
    fn families(&self) -> Vec<&ColumnFamily> {
        let bulk = self.has_bulk.load(Ordering::Acquire).then(|| self.bulk());
        [self.records()].into_iter().chain(bulk).collect()
    }
}

impl Drop for RocksStore {
    fn drop(&mut self) {
        // Background flushes and compactions also extend the manifest.
        self.advance_manifest_watermark();
    }
}

fn write_options(sync: bool) -> WriteOptions {
    let mut options = WriteOptions::default();
    options.set_sync(sync);
    options.set_no_slowdown(true);
    options
}

fn describe_families(options: &Options, cache: &Cache) -> [ColumnFamilyDescriptor; 3] {
    [
        ColumnFamilyDescriptor::new("default", tuning::metadata_options(options, cache)),
        ColumnFamilyDescriptor::new(RECORDS, tuning::record_options(options, cache)),
        ColumnFamilyDescriptor::new(BULK, tuning::bulk_options()),
    ]
}
