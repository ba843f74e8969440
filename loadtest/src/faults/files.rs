//! What the files of the gateway's log show of what it is doing, looked at from outside.
//!
//! A new log file of RocksDB means that the memtables were closed, and their flush begins: it writes a file for
//! each family that has something. Data files beyond these are the work of a compaction. A file in the outbox is a
//! checkpoint or a large group that is written to be handed over whole. What is under way when a blow falls is seen by
//! files without an end.

use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs::{self, File},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

/// The last eight bytes of every finished data file of RocksDB.
const END: [u8; 8] = 0x88e2_41b7_85f4_cff7_u64.to_le_bytes();

/// Files that a flush writes at most: one of the notes and one of the records.
const FLUSH_FILES: usize = 2;

/// What was seen since the last look.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Seen {
    /// A segment was made ready: the writer has just gone on in the one before.
    pub(super) segment: bool,
    /// A log file was begun.
    pub(super) log: bool,
    /// More data files were begun since the last log file than its flush writes.
    pub(super) rewrite: bool,
    /// A file is on its way to be handed over.
    pub(super) outbox: bool,
}

/// The files of a log.
pub(super) struct Files {
    store: PathBuf,
    outbox: PathBuf,
    segments: PathBuf,
    newest: Option<OsString>,
    logs: BTreeSet<OsString>,
    data: BTreeSet<OsString>,
    /// Data files begun since the last log file was; none if that was before the first look.
    flushed: Option<usize>,
}

impl Files {
    /// Looks at a storage path for the first time.
    pub(super) fn of(storage: &Path) -> Self {
        let mut files = Self {
            store: storage.join("store"),
            outbox: storage.join("store.outbox"),
            segments: storage.join("segments"),
            newest: None,
            logs: BTreeSet::new(),
            data: BTreeSet::new(),
            flushed: None,
        };
        files.look();
        // What was there before says nothing about what follows.
        files.flushed = None;
        files
    }

    /// What is new since the last look.
    pub(super) fn look(&mut self) -> Seen {
        let logs = named(&self.store, "log");
        let data = named(&self.store, "sst");
        let log = logs.difference(&self.logs).next().is_some();
        let begun = data.difference(&self.data).count();
        let before = if log { Some(0) } else { self.flushed };
        self.flushed = before.map(|files| files + begun);
        (self.logs, self.data) = (logs, data);
        let newest = names(&self.segments).max();
        let segment = newest > self.newest;
        self.newest = self.newest.take().max(newest);
        Seen {
            segment,
            log,
            rewrite: begun > 0 && self.flushed.is_some_and(|files| files > FLUSH_FILES),
            outbox: names(&self.outbox).next().is_some(),
        }
    }

    /// Whether a data file has no end yet: somebody is writing it.
    pub(super) fn has_half_a_file(&self) -> bool {
        self.data
            .iter()
            .any(|name| has_end(&self.store.join(name)) == Some(false))
    }
}

fn names(folder: &Path) -> impl Iterator<Item = OsString> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name())
}

fn named(folder: &Path, extension: &str) -> BTreeSet<OsString> {
    names(folder)
        .filter(|name| {
            Path::new(name)
                .extension()
                .is_some_and(|it| it == extension)
        })
        .collect()
}

/// Whether a data file is finished; nothing if it is gone or cannot be read.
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
    fn files_tell_a_segment_a_flush_a_compaction_and_a_handing_over() {
        let folder = tempfile::tempdir().unwrap();
        let storage = folder.path();
        let (store, outbox) = (storage.join("store"), storage.join("store.outbox"));
        fs::create_dir(&store).unwrap();
        fs::create_dir(&outbox).unwrap();
        let write = |name: &str, bytes: &[u8]| fs::write(store.join(name), bytes).unwrap();
        write("000004.log", b"");
        let mut files = Files::of(storage);
        assert_eq!(files.look(), Seen::default());

        fs::create_dir(storage.join("segments")).unwrap();
        fs::write(storage.join("segments/00000001-01.segment"), b"").unwrap();
        assert!(files.look().segment);
        write("000005.log", b"");
        let log = Seen {
            log: true,
            ..Seen::default()
        };
        assert_eq!(files.look(), log);
        write("000006.sst", b"");
        assert_eq!(files.look(), Seen::default());
        assert!(files.has_half_a_file());
        write("000006.sst", &END);
        assert!(!files.has_half_a_file());

        write("000007.sst", &[&b"more"[..], &END].concat());
        assert_eq!(files.look(), Seen::default());
        write("000008.sst", &END);
        let rewrite = Seen {
            rewrite: true,
            ..Seen::default()
        };
        assert_eq!(files.look(), rewrite);

        fs::write(outbox.join("1-7"), b"").unwrap();
        let outbox = Seen {
            outbox: true,
            ..Seen::default()
        };
        assert_eq!(files.look(), outbox);
    }
}
