//! RocksDB: with `scan` and `tuning` the only files which name it. It has what checkpoints have brought; what is
//! newer is in the write buffer, and is looked at first.
//!
//! Three column families. `default` holds the notes and `records` the records; they are flushed
//! together (`atomic_flush`), so that no file of one is ever ahead of the other and damage in a log
//! file can never make RocksDB refuse to open because the two disagree. `bulk` holds records too,
//! but as whole files that were written in order beside RocksDB and handed to it: such a record is
//! written once, where one in a batch is written to the log first and to a file later. A bulk file
//! counts only when a batch with the notes about it follows.

pub(crate) mod appender;
pub(crate) mod buffer;
pub(crate) mod checkpoint;
pub(crate) mod disk;
pub(crate) mod high_watermark;
pub(crate) mod lock;
pub(crate) mod metadata_backup;
pub(crate) mod read_watermark;
pub(crate) mod scan;
pub(crate) mod tuning;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fs, io};

use bytes::Bytes;
use rocksdb::{
    Cache, ColumnFamily, ColumnFamilyDescriptor, DB, Direction, ErrorKind,
    IngestExternalFileOptions, IteratorMode, ReadOptions, SstFileWriter, WriteBatch, WriteOptions,
};
use tokio::time::Instant;

use crate::format::metadata::{KEYS, Key};
use crate::format::record::{Place, Stored};
use crate::options::Options;
use crate::recovery::corruption::Damage;
use crate::store::buffer::Buffer;
use crate::store::scan::Scan;
use crate::store::tuning::Memory;

/// The column family of the records that came in small groups.
const RECORDS: &str = "records";

/// The column family of the records that came in large groups, each stream's part as a file.
const BULK: &str = "bulk";

/// How long a write may wait for memtables to be flushed: three of them, on a disk that writes 10 MB a
/// second.
const STALL_MAX: Duration = Duration::from_secs(10);

/// How often it is tried meanwhile.
const STALL_WAIT: Duration = Duration::from_millis(5);

/// What to do about files that cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Care {
    /// Refuse to open, so that somebody notices.
    Strict,
    /// Go on without them: reading them fails, and compacting them does not stop writing.
    Tolerant,
}

/// Why the store refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoreError {
    /// Whether a file is damaged, as opposed to unreadable or unwritable just now.
    pub(crate) damage: bool,
    /// Whether another process holds the store.
    pub(crate) locked: bool,
    /// RocksDB's words.
    pub(crate) message: String,
}

impl StoreError {
    /// An error that RocksDB did not speak of.
    pub(crate) fn other(message: &str) -> Self {
        Self {
            damage: false,
            locked: false,
            message: message.to_owned(),
        }
    }
}

impl From<rocksdb::Error> for StoreError {
    fn from(error: rocksdb::Error) -> Self {
        let kind = error.kind();
        let message = error.into_string();
        let damage = kind == ErrorKind::Corruption || message.contains("No such file or directory");
        let locked =
            message.contains("lock hold by current process") || message.contains("While lock file");
        Self {
            damage,
            locked,
            message,
        }
    }
}

/// One batch: applied as a whole or not at all.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    pub(crate) records: Vec<Stored>,
    pub(crate) notes: Vec<(Key, Vec<u8>)>,
    pub(crate) forgotten: Vec<Key>,
    /// Streams, and the sequences `from..to` to delete in each.
    pub(crate) trims: Vec<(u32, u64, u64)>,
    /// The keys of requests in groups below this sequence are forgotten.
    pub(crate) keys_below: Option<u64>,
}

/// An open RocksDB.
pub(crate) struct Store {
    db: DB,
    /// Where bulk files are written before they are handed over.
    outbox: PathBuf,
    /// Whether there is anything in bulk files.
    has_bulk: AtomicBool,
    memory: Memory,
    buffer: Mutex<Buffer>,
    checkpointing: Mutex<()>,
}

impl Store {
    pub(crate) fn open(path: &Path, options: &Options, care: Care) -> Result<Self, StoreError> {
        let memory = Memory::new(options);
        let families = families(options, &memory.cache);
        let db = DB::open_cf_descriptors(&tuning::database(&memory, care), path, families)?;
        let outbox = path.with_extension("outbox");
        // A bulk file that was not handed over was not acknowledged.
        let emptied = match fs::remove_dir_all(&outbox) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => fs::create_dir_all(&outbox),
        };
        emptied.map_err(|error| StoreError::other(&format!("{}: {error}", outbox.display())))?;
        Self::new(db, outbox, memory)
    }

    /// Opens a store to look at it; nothing on the disk is changed.
    pub(crate) fn open_to_read(path: &Path, options: &Options) -> Result<Self, StoreError> {
        let memory = Memory::new(options);
        let families = families(options, &memory.cache);
        let mut database = tuning::database(&memory, Care::Tolerant);
        database.create_if_missing(false);
        database.create_missing_column_families(false);
        let db = DB::open_cf_descriptors_read_only(&database, path, families, false)?;
        Self::new(db, path.with_extension("outbox"), memory)
    }

    fn new(db: DB, outbox: PathBuf, memory: Memory) -> Result<Self, StoreError> {
        let store = Self {
            db,
            outbox,
            has_bulk: AtomicBool::new(true),
            memory,
            buffer: Mutex::default(),
            checkpointing: Mutex::default(),
        };
        let found = store.bulk_ends()?;
        store.has_bulk.store(!found.is_empty(), Ordering::Release);
        Ok(store)
    }

    /// Saves what can be saved of a store that cannot be opened.
    pub(crate) fn repair(path: &Path, options: &Options) -> Result<(), StoreError> {
        let memory = Memory::new(options);
        Ok(DB::repair(
            &tuning::database(&memory, Care::Tolerant),
            path,
        )?)
    }

    /// The write buffer; held for microseconds.
    pub(crate) fn buffer(&self) -> MutexGuard<'_, Buffer> {
        self.buffer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Held while a checkpoint is made.
    pub(crate) fn checkpointing(&self) -> MutexGuard<'_, ()> {
        let guard = self.checkpointing.lock();
        guard.unwrap_or_else(PoisonError::into_inner)
    }

    /// Writes a batch to RocksDB. A flush that is slow is waited for, and one that cannot go on is an error: on a
    /// full disk RocksDB would wait for space for ever.
    pub(crate) fn write(&self, changes: &Changes, sync: bool) -> Result<(), StoreError> {
        let end = Instant::now() + STALL_MAX;
        loop {
            match self.try_write(changes, sync) {
                Err(error) if error.kind() == ErrorKind::Incomplete && Instant::now() < end => {
                    std::thread::sleep(STALL_WAIT);
                }
                written => return Ok(written?),
            }
        }
    }

    fn try_write(&self, changes: &Changes, sync: bool) -> Result<(), rocksdb::Error> {
        let records = self.records();
        let payload: usize = changes
            .records
            .iter()
            .map(|stored| stored.bytes() + 32)
            .sum();
        let notes: usize = changes.notes.iter().map(|(_, note)| note.len() + 32).sum();
        let mut batch = WriteBatch::with_capacity_bytes(payload + notes + 1024);
        for stored in &changes.records {
            batch.put_cf(records, stored.place.key(), stored.joined());
        }
        for (key, note) in &changes.notes {
            batch.put(key.bytes(), note);
        }
        for key in &changes.forgotten {
            batch.delete(key.bytes());
        }
        for &(stream, from, to) in &changes.trims {
            let from = Place::new(stream, from).key();
            batch.delete_range_cf(records, from, Place::new(stream, to).key());
        }
        if let Some(below) = changes.keys_below {
            let from = Key::Keys(0).bytes();
            batch.delete_range_cf(self.notes_family(), from, Key::Keys(below).bytes());
        }
        let mut options = WriteOptions::default();
        options.set_sync(sync);
        options.set_no_slowdown(true);
        self.db.write_opt(batch, &options)
    }

    /// Writes the memtables to files, and returns when that is done.
    pub(crate) fn flush(&self) -> Result<(), StoreError> {
        let mut options = rocksdb::FlushOptions::default();
        options.set_wait(true);
        let notes = self.db.cf_handle("default");
        let all: Vec<_> = notes
            .into_iter()
            .chain([self.records(), self.bulk()])
            .collect();
        Ok(self.db.flush_cfs_opt(&all, &options)?)
    }

    /// All notes but the keys of requests, with those this version does not know left out.
    pub(crate) fn notes(&self) -> Result<Vec<(Key, Vec<u8>)>, StoreError> {
        let mut notes = self.notes_between(&[], &[KEYS])?;
        notes.extend(self.notes_between(&[KEYS + 1], &[])?);
        self.buffer()
            .amend(&mut notes, |key| !matches!(key, Key::Keys(_)));
        Ok(notes.into_iter().collect())
    }

    /// The keys of requests, by group.
    pub(crate) fn request_keys(&self) -> Result<Vec<(u64, Vec<u8>)>, StoreError> {
        let mut notes = self.notes_between(&[KEYS], &[KEYS + 1])?;
        self.buffer().amend(&mut notes, |_| true);
        let keys = notes.into_iter().filter_map(|(key, note)| match key {
            Key::Keys(sequence) => Some((sequence, note)),
            _ => None,
        });
        Ok(keys.collect())
    }

    /// The notes with `from <= key < to`; an empty `to` is no end.
    fn notes_between(&self, from: &[u8], to: &[u8]) -> Result<BTreeMap<Key, Vec<u8>>, StoreError> {
        let mut options = ReadOptions::default();
        if !to.is_empty() {
            options.set_iterate_upper_bound(to);
        }
        let begin = IteratorMode::From(from, Direction::Forward);
        let mut notes = BTreeMap::new();
        for entry in self.db.iterator_opt(begin, options) {
            let (key, value) = entry?;
            notes.extend(Key::parse(&key).map(|key| (key, value.into_vec())));
        }
        Ok(notes)
    }

    /// Hands over the records of one stream, in order, as a file. They count only when a batch with
    /// the notes about them has been written too.
    pub(crate) fn ingest(&self, records: &[Stored]) -> Result<(), StoreError> {
        let Some(first) = records.first() else {
            return Ok(());
        };
        let path = self
            .outbox
            .join(format!("{}-{}", first.place.stream, first.place.sequence));
        // What is left of it would take the last room of a disk that is full.
        let remove = |_: &StoreError| drop(fs::remove_file(&path));
        self.ingest_as(&path, records).inspect_err(remove)
    }

    fn ingest_as(&self, path: &Path, records: &[Stored]) -> Result<(), StoreError> {
        let options = tuning::bulk();
        let mut file = SstFileWriter::create(&options);
        file.open(path)?;
        for stored in records {
            file.put(stored.place.key(), stored.joined())?;
        }
        file.finish()?;
        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        self.has_bulk.store(true, Ordering::Release);
        Ok(self
            .db
            .ingest_external_file_cf_opts(self.bulk(), &options, vec![path])?)
    }

    /// Takes over those of the files that are bulk files, after a repair has lost sight of them.
    pub(crate) fn adopt(&self, files: &[PathBuf]) -> Result<(), StoreError> {
        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        for file in files {
            // RocksDB refuses files that were not written to be handed over, and damaged ones.
            match self
                .db
                .ingest_external_file_cf_opts(self.bulk(), &options, vec![file])
            {
                Ok(()) => self.has_bulk.store(true, Ordering::Release),
                Err(error) => tracing::info!(file = %file.display(), %error, "not a bulk file"),
            }
        }
        // The repair has put their records among the notes, whose keys begin with a letter.
        Ok(self.db.delete_range_cf(self.notes_family(), [0], [b'a'])?)
    }

    /// Whether the files every read has to look into can be read, and the notes understood.
    pub(crate) fn probe(self) -> Result<Self, StoreError> {
        crate::recovery::load::parse(self.notes()?)?;
        for family in [self.notes_family(), self.records()] {
            let end = Place::new(u32::MAX, u64::MAX);
            Scan::new(&self.db, family, end, None, 0).place()?;
        }
        Ok(self)
    }

    /// The first and the last place in each bulk file. They come from the list of files: nothing is
    /// read, so a damaged file is no obstacle.
    pub(crate) fn bulk_ranges(&self) -> Result<Vec<(Place, Place)>, StoreError> {
        let place = |key: Option<Vec<u8>>| Place::from_key(&key?);
        let files = self.db.live_files()?.into_iter();
        let bulk = files.filter(|file| file.column_family_name == BULK);
        let ranges = bulk.filter_map(|file| Some((place(file.start_key)?, place(file.end_key)?)));
        Ok(ranges.collect())
    }

    /// The last place in the bulk files of each stream.
    pub(crate) fn bulk_ends(&self) -> Result<Vec<Place>, StoreError> {
        let mut ends: BTreeMap<u32, Place> = BTreeMap::new();
        for (_, end) in self.bulk_ranges()? {
            let last = ends.entry(end.stream).or_insert(end);
            *last = end.max(*last);
        }
        Ok(ends.into_values().collect())
    }

    /// Takes back the bulk records of a stream from `from` to its last one; they were handed over
    /// and do not count.
    pub(crate) fn disown(&self, from: u64, last: Place) -> Result<(), StoreError> {
        let stream = last.stream;
        let from = Place::new(stream, from).key();
        // A range that went on would lie over the stream's later files and keep them from their
        // place at the lowest level.
        let to = Place::new(stream, last.sequence + 1).key();
        self.db.delete_range_cf(self.bulk(), from, to)?;
        Ok(self.db.flush_wal(true)?)
    }

    /// RocksDB's records of one stream with `from <= sequence < to`, in order; each of the iterators has
    /// some of them. They are not merged in here so that damage in one does not hide the other.
    pub(crate) fn scan(&self, stream: u32, from: u64, to: u64, ahead: usize) -> Vec<Scan<'_>> {
        let (from, to) = (Place::new(stream, from), Place::new(stream, to));
        let families = self.families().into_iter();
        families
            .map(|family| Scan::new(&self.db, family, from, Some(to), ahead))
            .collect()
    }

    /// The first record of a stream from `from` on, read by itself.
    pub(crate) fn first(
        &self,
        stream: u32,
        from: u64,
    ) -> Result<Option<(Place, Bytes)>, StoreError> {
        let mut first = self.buffered(Place::new(stream, from));
        for family in self.families() {
            let scan = Scan::new(&self.db, family, Place::new(stream, from), None, 0);
            let found = scan.current()?.filter(|(place, _)| place.stream == stream);
            first = first
                .into_iter()
                .chain(found)
                .min_by_key(|(place, _)| *place);
        }
        Ok(first)
    }

    /// The record at a place, read by itself. Damage in one family does not hide what the other has.
    pub(crate) fn get(&self, place: Place) -> Result<Option<Bytes>, StoreError> {
        if let Some((_, value)) = self.buffered(place).filter(|(found, _)| *found == place) {
            return Ok(Some(value));
        }
        let mut answer = Ok(None);
        for family in self.families() {
            match self.db.get_cf(family, place.key()) {
                Ok(Some(value)) => return Ok(Some(value.into())),
                Ok(None) => {}
                Err(error) => answer = Err(error.into()),
            }
        }
        answer
    }

    /// Whether a bulk file has the record at a place, and it can be read.
    pub(crate) fn is_in_bulk(&self, place: Place) -> bool {
        let found = self.db.get_pinned_cf(self.bulk(), place.key());
        found.is_ok_and(|found| found.is_some())
    }

    /// The buffer's first record of a stream from a place on.
    fn buffered(&self, from: Place) -> Option<(Place, Bytes)> {
        let buffer = self.buffer();
        let first = buffer.records(from).next()?;
        Some((first.place, first.joined().into_owned().into()))
    }

    /// RocksDB's last record of a stream up to `to`, if it has one.
    pub(crate) fn last(&self, stream: u32, to: u64) -> Result<Option<(Place, Bytes)>, StoreError> {
        let mut last: Option<(Place, Bytes)> = None;
        for family in self.families() {
            let found = Scan::last(&self.db, family, stream, to).current()?;
            last = last
                .into_iter()
                .chain(found)
                .max_by_key(|(place, _)| *place);
        }
        Ok(last)
    }

    /// All streams of which RocksDB has a record. Where damage hides some the search goes on behind it.
    pub(crate) fn streams(&self, damage: &mut Vec<Damage>) -> Result<Vec<u32>, StoreError> {
        let ends = self.bulk_ends()?.into_iter().map(|end| end.stream);
        let mut streams: BTreeSet<u32> = ends.collect();
        for family in self.families() {
            let mut scan = Scan::new(&self.db, family, Place::new(0, 0), None, 0);
            loop {
                match scan.place() {
                    Ok(None) => break,
                    Ok(Some(place)) => {
                        streams.insert(place.stream);
                        let Some(next) = place.stream.checked_add(1) else {
                            break;
                        };
                        scan.seek(Place::new(next, 0));
                    }
                    Err(error) if error.damage => {
                        damage.push(Damage::of_store(&error.message));
                        break;
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(streams.into_iter().collect())
    }

    /// The data file that a record is in, if it is in one, below the log's directory.
    pub(crate) fn file_of(&self, place: Place) -> Option<PathBuf> {
        let key = place.key();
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

    /// Gives back the files that hold nothing but sequences below `to`.
    pub(crate) fn drop_files(&self, stream: u32, to: u64) -> Result<(), StoreError> {
        let first = Place::new(stream, 0).key();
        let last = Place::new(stream, to.saturating_sub(1)).key();
        for family in self.families() {
            self.db.delete_file_in_range_cf(family, first, last)?;
        }
        Ok(())
    }

    /// Rewrites the files that hold sequences below `to` without them.
    pub(crate) fn compact(&self, stream: u32, to: u64) {
        let first = Place::new(stream, 0).key();
        let last = Place::new(stream, to).key();
        self.db
            .compact_range_cf(self.records(), Some(first), Some(last));
    }

    /// Bytes in data files.
    pub(crate) fn file_bytes(&self) -> u64 {
        let bytes = self.families().into_iter().map(|family| {
            let bytes = self
                .db
                .property_int_value_cf(family, "rocksdb.total-sst-files-size");
            bytes.ok().flatten().unwrap_or(0)
        });
        bytes.sum()
    }

    /// Bytes in data files whose records came in batches.
    pub(crate) fn batch_file_bytes(&self) -> u64 {
        let bytes = self
            .db
            .property_int_value_cf(self.records(), "rocksdb.total-sst-files-size");
        bytes.ok().flatten().unwrap_or(0)
    }

    /// Bytes in memtables, of which some may wait for their flush.
    pub(crate) fn memtable_bytes(&self) -> u64 {
        self.memory.memtables.get_usage() as u64
    }

    /// Bytes that indexes and cached blocks of data files take up in memory.
    pub(crate) fn table_bytes(&self) -> u64 {
        // The memtables take up a share of the cache.
        let cached = self.memory.cache.get_usage() as u64;
        let blocks = cached.saturating_sub(self.memtable_bytes());
        self.sum("rocksdb.estimate-table-readers-mem") + blocks
    }

    /// A figure of all column families together.
    fn sum(&self, property: &str) -> u64 {
        let families = [self.notes_family(), self.records(), self.bulk()];
        let figures = families.map(|family| self.db.property_int_value_cf(family, property));
        figures.into_iter().flatten().flatten().sum()
    }

    fn records(&self) -> &ColumnFamily {
        self.db
            .cf_handle(RECORDS)
            .expect("the store is opened with this column family")
    }

    fn notes_family(&self) -> &ColumnFamily {
        self.db
            .cf_handle("default")
            .expect("every store has this column family")
    }

    fn bulk(&self) -> &ColumnFamily {
        self.db
            .cf_handle(BULK)
            .expect("the store is opened with this column family")
    }

    /// Where records may be.
    fn families(&self) -> Vec<&ColumnFamily> {
        let bulk = self.has_bulk.load(Ordering::Acquire).then(|| self.bulk());
        [self.records()].into_iter().chain(bulk).collect()
    }
}

fn families(options: &Options, cache: &Cache) -> [ColumnFamilyDescriptor; 3] {
    [
        ColumnFamilyDescriptor::new("default", tuning::notes(options, cache)),
        ColumnFamilyDescriptor::new(RECORDS, tuning::records(options, cache)),
        ColumnFamilyDescriptor::new(BULK, tuning::bulk()),
    ]
}
