//! Tests of the whole WAL, by topic, and their helpers.

mod basics;
mod behind;
mod budgets;
mod bulk;
mod cap;
pub(crate) mod clock;
mod corruption;
mod counters;
mod directory_size;
mod fair_share;
mod faults;
mod file_faults;
mod formats;
mod idle;
mod kill;
mod memory;
mod model;
mod offline;
mod once;
mod power;
mod segments;
mod shared_disk;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use tempfile::TempDir;

use crate::{
    Append, CommitOptions, Entry, Options, Outcome, Queue, QueueLimits, QueueSet, Reader, Record,
    RequestKey, Wal,
};

/// A temporary directory, in memory if possible: these tests check file contents, not durability.
fn folder() -> TempDir {
    tempfile::tempdir_in("/dev/shm")
        .or_else(|_| tempfile::tempdir())
        .unwrap()
}

/// Small limits that tests can reach, and no disk reserve.
fn options(path: &Path) -> Options {
    let mut options = Options::new(path);
    options.disk_reserve_bytes = 0;
    options.memtable_bytes = 4 << 20;
    options.request_age = Duration::from_secs(600);
    options
}

fn open(path: &Path) -> Wal {
    Wal::open(options(path)).unwrap()
}

fn queue(log: &Wal, name: &str) -> Queue {
    log.queue(name, QueueLimits::default()).unwrap()
}

/// A record whose contents are derived from its number.
fn record(number: u64, size: usize) -> Record {
    let mut payload = number.to_le_bytes().to_vec();
    payload.resize(size.max(8), number as u8);
    Record {
        payload: payload.into(),
        attributes: Bytes::from(format!("#{number}")),
        items: number % 7 + 1,
        accepted_at: SystemTime::now(),
    }
}

fn append(queues: &[&Queue], number: u64, size: usize) -> Append {
    let queues: QueueSet = queues.iter().copied().cloned().collect();
    Append {
        queues,
        record: record(number, size),
    }
}

fn keyed(key: RequestKey) -> CommitOptions {
    CommitOptions {
        key: Some(key),
        ..CommitOptions::default()
    }
}

fn sharing() -> CommitOptions {
    CommitOptions {
        shares_payloads: true,
        ..CommitOptions::default()
    }
}

/// Verifies an entry's contents and returns its number.
fn number(entry: &Entry) -> u64 {
    let number = u64::from_le_bytes(entry.record.payload[..8].try_into().unwrap());
    let expected = record(number, entry.record.payload.len());
    assert_eq!(entry.record.payload, expected.payload);
    assert_eq!(entry.record.attributes, expected.attributes);
    assert_eq!(entry.record.items, expected.items);
    number
}

/// The next entry, with a timeout.
async fn next(reader: &mut Reader) -> Entry {
    let next = tokio::time::timeout(Duration::from_secs(60), reader.next());
    next.await.expect("expected a record").unwrap()
}

/// Asserts that no record arrives.
async fn nothing(reader: &mut Reader) {
    let next = tokio::time::timeout(Duration::from_millis(50), reader.next());
    assert!(next.await.is_err(), "unexpected record");
}

/// Reads and acknowledges all pending records, and returns their numbers.
async fn drain(queue: &Queue) -> Vec<u64> {
    let mut numbers = Vec::new();
    let mut reader = queue.reader().unwrap();
    let mut patience = 100;
    while queue.stats().unwrap().records > 0 {
        // The last pending records may be corrupt; they are counted as dropped while the reader
        // waits.
        let next = tokio::time::timeout(Duration::from_millis(100), reader.next());
        if let Ok(entry) = next.await {
            let entry = entry.unwrap();
            numbers.push(number(&entry));
            queue.ack(entry.position, Outcome::Delivered);
            patience = 100;
        } else {
            patience -= 1;
            assert!(
                patience > 0,
                "{:?}, but nothing is dispatched",
                queue.stats()
            );
        }
    }
    numbers
}

/// Commits one record per number, in order.
async fn fill(log: &Wal, queues: &[&Queue], numbers: std::ops::Range<u64>, size: usize) {
    for n in numbers {
        log.commit(vec![append(queues, n, size)]).await.unwrap();
    }
}

/// The directories of a WAL that contain files.
const FOLDERS: [&str; 3] = ["", "segments", "store"];

/// Copies the files of an idle WAL, as a kill would leave them.
fn copy(from: &Path, to: &Path) {
    let list = || {
        let folders = FOLDERS.map(|folder| fs::read_dir(from.join(folder)).into_iter().flatten());
        let mut files: Vec<(PathBuf, u64, SystemTime)> = Vec::new();
        for file in folders.into_iter().flatten() {
            let file = file.unwrap();
            if let Ok(found) = file.metadata()
                && found.is_file()
            {
                files.push((file.path(), found.len(), found.modified().unwrap()));
            }
        }
        files.sort();
        files
    };
    // Flushes and checkpoints write and delete files in the background, so retry until no file has
    // changed during the copy.
    loop {
        for folder in FOLDERS.iter().filter(|folder| from.join(folder).exists()) {
            fs::create_dir_all(to.join(folder)).unwrap();
        }
        let files = list();
        let copied = files
            .iter()
            .map(|(file, ..)| file)
            .filter(|file| !file.ends_with("LOCK"))
            .all(|file| fs::copy(file, to.join(file.strip_prefix(from).unwrap())).is_ok());
        if copied && list() == files {
            return;
        }
        fs::remove_dir_all(to).unwrap();
    }
}

/// RocksDB's files with this extension, in order of creation.
fn store_files(path: &Path, extension: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(path.join("store")).unwrap();
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.retain(|file| file.extension().is_some_and(|found| found == extension));
    files.sort();
    files
}
