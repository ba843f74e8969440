//! Infers the WAL's activity from its files.
//!
//! A new RocksDB log file means that a flush has started, which writes one SST file per non-empty
//! column family. Any further SST files come from a compaction. A file in the outbox is a
//! checkpoint or a large group about to be ingested. An SST file without a footer is still being
//! written.

use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs::{self, File},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

/// The magic number at the end of every complete SST file.
const END: [u8; 8] = 0x88e2_41b7_85f4_cff7_u64.to_le_bytes();

/// The maximum files per flush: one for metadata and one for records.
const FLUSH_FILES: usize = 2;

/// Changes since the last scan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct FileChanges {
    /// A new segment was prepared, so the writer has just switched segments.
    pub(super) segment: bool,
    /// A RocksDB log file was created.
    pub(super) log: bool,
    /// More SST files were created since the last log file than a flush writes.
    pub(super) rewrite: bool,
    /// A file is waiting to be ingested.
    pub(super) outbox: bool,
}

/// The files of a WAL.
pub(super) struct WalFileWatcher {
    store: PathBuf,
    outbox: PathBuf,
    segments: PathBuf,
    newest: Option<OsString>,
    logs: BTreeSet<OsString>,
    data: BTreeSet<OsString>,
    /// SST files created since the last log file, or `None` if that was before the first scan.
    flushed: Option<usize>,
}

impl WalFileWatcher {
    /// Scans a storage path for the first time.
    pub(super) fn new(storage: &Path) -> Self {
        let mut files = Self {
            store: storage.join("store"),
            outbox: storage.join("store.outbox"),
            segments: storage.join("segments"),
            newest: None,
            logs: BTreeSet::new(),
            data: BTreeSet::new(),
            flushed: None,
        };
        files.scan();
        // Existing files do not count as activity.
        files.flushed = None;
        files
    }

    /// Scans again and returns the changes.
    pub(super) fn scan(&mut self) -> FileChanges {
        let logs = list_with_extension(&self.store, "log");
        let data = list_with_extension(&self.store, "sst");
        let log = logs.difference(&self.logs).next().is_some();
        let new_files = data.difference(&self.data).count();
        let before = if log { Some(0) } else { self.flushed };
        self.flushed = before.map(|files| files + new_files);
        self.logs = logs;
        self.data = data;
        let newest = list_files(&self.segments).max();
        let segment = newest > self.newest;
        self.newest = self.newest.take().max(newest);
        FileChanges {
            segment,
            log,
            rewrite: new_files > 0 && self.flushed.is_some_and(|files| files > FLUSH_FILES),
            outbox: list_files(&self.outbox).next().is_some(),
        }
    }

    /// Whether an SST file is still being written.
    pub(super) fn has_half_a_file(&self) -> bool {
        self.data
            .iter()
            .any(|name| has_end(&self.store.join(name)) == Some(false))
    }
}

fn list_files(directory: &Path) -> impl Iterator<Item = OsString> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name())
}

fn list_with_extension(directory: &Path, extension: &str) -> BTreeSet<OsString> {
    list_files(directory)
        .filter(|name| {
            Path::new(name)
                .extension()
                .is_some_and(|it| it == extension)
        })
        .collect()
}

/// Whether an SST file is complete, or `None` if it cannot be read.
fn has_end(path: &Path) -> Option<bool> {
    let file = File::open(path).ok()?;
    let length = file.metadata().ok()?.len();
    let mut end = [0; END.len()];
    let Some(at) = length.checked_sub(END.len() as u64) else {
        return Some(false);
    };
    file.read_exact_at(&mut end, at).ok()?;
    Some(end == END)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_segment_flush_compaction_and_ingestion() {
        let directory = tempfile::tempdir().unwrap();
        let storage = directory.path();
        let store = storage.join("store");
        let outbox = storage.join("store.outbox");
        fs::create_dir(&store).unwrap();
        fs::create_dir(&outbox).unwrap();
        let write = |name: &str, bytes: &[u8]| fs::write(store.join(name), bytes).unwrap();
        write("000004.log", b"");
        let mut files = WalFileWatcher::new(storage);
        assert_eq!(files.scan(), FileChanges::default());

        fs::create_dir(storage.join("segments")).unwrap();
        fs::write(storage.join("segments/00000001-01.segment"), b"").unwrap();
        assert!(files.scan().segment);
        write("000005.log", b"");
        let log = FileChanges {
            log: true,
            ..FileChanges::default()
        };
        assert_eq!(files.scan(), log);
        write("000006.sst", b"");
        assert_eq!(files.scan(), FileChanges::default());
        assert!(files.has_half_a_file());
        write("000006.sst", &END);
        assert!(!files.has_half_a_file());

        write("000007.sst", &[&b"more"[..], &END].concat());
        assert_eq!(files.scan(), FileChanges::default());
        write("000008.sst", &END);
        let rewrite = FileChanges {
            rewrite: true,
            ..FileChanges::default()
        };
        assert_eq!(files.scan(), rewrite);

        fs::write(outbox.join("1-7"), b"").unwrap();
        let outbox = FileChanges {
            outbox: true,
            ..FileChanges::default()
        };
        assert_eq!(files.scan(), outbox);
    }
}
