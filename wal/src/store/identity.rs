//! A random ID that tells this WAL's RocksDB files from those of another WAL.
//!
//! RocksDB replays any log file that it finds, and its repair adopts any SST file. So each batch
//! starts with the ID, and each SST file has it as a property. Files of earlier releases have none
//! and are trusted.

use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;
use std::time::SystemTime;

use crate::recovery::logfile;

const FILE: &str = "identity";

const TAG_PREFIX: &str = "corten-wal-";

/// The prefix, the ID and its checksum, in hexadecimal.
const TAG_BYTES: usize = TAG_PREFIX.len() + 16 + 8;

/// The end of an SST file, which contains its uncompressed properties.
const PROPERTIES_BYTES: u64 = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WalId(pub(super) u64);

impl WalId {
    pub(crate) fn random() -> Self {
        Self(RandomState::new().hash_one(SystemTime::now()))
    }

    /// Reads the ID that is saved next to the RocksDB directory `store`.
    pub(crate) fn load(store: &Path) -> Option<Self> {
        Self::parse(&fs::read(store.with_file_name(FILE)).ok()?)
    }

    pub(crate) fn save(self, store: &Path) -> io::Result<()> {
        let path = store.with_file_name(FILE);
        fs::write(&path, self.tag())?;
        File::open(path)?.sync_data()
    }

    pub(crate) fn tag(self) -> String {
        let checksum = crc32c::crc32c(&self.0.to_le_bytes());
        format!("{TAG_PREFIX}{:016x}{checksum:08x}", self.0)
    }

    fn parse(tag: &[u8]) -> Option<Self> {
        let digits = tag.strip_prefix(TAG_PREFIX.as_bytes())?.get(..16)?;
        let id = Self(u64::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()?);
        (id.tag().as_bytes() == tag).then_some(id)
    }

    /// The WAL that wrote a log or SST file, or `None` if the file has no readable ID.
    pub(crate) fn read_from_file(path: &Path) -> Option<Self> {
        if path.extension()? == "log" {
            let mut id = None;
            let find_id = |_, batch: &[u8]| {
                id = id.or_else(|| Self::parse(logfile::leading_log_data(batch)?));
            };
            logfile::read(path, find_id).ok()?;
            return id;
        }

        let mut file = File::open(path).ok()?;
        let start = file.metadata().ok()?.len().saturating_sub(PROPERTIES_BYTES);
        let mut properties = Vec::new();
        file.seek(SeekFrom::Start(start)).ok()?;
        file.read_to_end(&mut properties).ok()?;
        properties.windows(TAG_BYTES).rev().find_map(Self::parse)
    }
}

/// Makes RocksDB write `id` into the SST files that it creates with these options.
pub(super) fn tag_files(
    mut options: rocksdb::Options,
    id: Option<WalId>,
) -> Result<rocksdb::Options, rocksdb::Error> {
    match id {
        Some(id) => options.get_options_from_string(format!("db_host_id={}", id.tag())),
        None => Ok(options),
    }
}
