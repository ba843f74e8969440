//! Records how much of RocksDB's manifest is durable.
//!
//! A truncated manifest looks like an older valid one, and RocksDB deletes the SST files that it
//! does not list. The watermark is a lower bound, so it needs no fsync of its own.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::recovery::corruption::Corruption;
use crate::store::identity::WalId;

const FILE: &str = "manifest-watermark";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ManifestWatermark {
    pub(crate) wal: WalId,
    /// The number in the manifest's file name.
    number: u64,
    length: u64,
}

impl ManifestWatermark {
    /// Reads the watermark that is saved next to the RocksDB directory `store`.
    pub(crate) fn load(store: &Path) -> Option<Self> {
        let bytes = fs::read(store.with_file_name(FILE)).ok()?;
        let ([wal, number, length], _) = bytes.as_chunks::<8>() else {
            return None;
        };
        let watermark = Self {
            wal: WalId(u64::from_le_bytes(*wal)),
            number: u64::from_le_bytes(*number),
            length: u64::from_le_bytes(*length),
        };
        (watermark.encode() == bytes).then_some(watermark)
    }

    /// Saves the length of the current manifest.
    pub(super) fn advance(store: &Path, wal: WalId) -> io::Result<()> {
        let current = Self::measure(store, wal)?;
        if Self::load(store) == Some(current) {
            return Ok(());
        }

        // A background job may not have synced its latest entry yet.
        File::open(store.join(current.file_name()))?.sync_data()?;

        // Overwriting in place also works on a full disk.
        let path = store.with_file_name(FILE);
        let file = File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)?;
        file.write_all_at(&current.encode(), 0)
    }

    /// Reports a manifest that is shorter than its watermark.
    pub(crate) fn find_truncation(store: &Path) -> Option<Corruption> {
        let saved = Self::load(store)?;
        let current = Self::measure(store, WalId::load(store)?).ok()?;
        let is_same_file = saved.wal == current.wal && saved.number == current.number;

        (is_same_file && current.length < saved.length).then(|| Corruption {
            offset: Some(current.length),
            ..Corruption::new(
                Some(Path::new("store").join(current.file_name())),
                format!("the manifest is truncated; it had {} bytes", saved.length),
            )
        })
    }

    fn measure(store: &Path, wal: WalId) -> io::Result<Self> {
        let name = fs::read_to_string(store.join("CURRENT"))?;
        let name = name.trim_end();
        let number = name
            .trim_start_matches("MANIFEST-")
            .parse()
            .map_err(io::Error::other)?;
        let length = fs::metadata(store.join(name))?.len();
        Ok(Self {
            wal,
            number,
            length,
        })
    }

    fn file_name(self) -> PathBuf {
        format!("MANIFEST-{:06}", self.number).into()
    }

    fn encode(self) -> Vec<u8> {
        let mut bytes = [self.wal.0, self.number, self.length]
            .map(u64::to_le_bytes)
            .concat();
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    }
}
