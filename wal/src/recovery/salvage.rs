//! Salvages records from log files that RocksDB could not read to the end.
//!
//! RocksDB stops at the first corruption and discards the rest, even if it is intact. The files are
//! in quarantine, and each record has its own checksums.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use bytes::Bytes;

use crate::format::metadata::{MetadataKey, QueueProgress, decode_members};
use crate::format::record::{RecordKey, StoredRecord};
use crate::recovery::corruption::Corruption;
use crate::recovery::logfile::{self, PutOperation};

/// The ID of the records column family, which follows from the order of creation.
const RECORDS: u32 = 1;

/// The contents of the intact batches in log files.
#[derive(Debug, Default)]
pub(crate) struct SalvagedData {
    pub(crate) records: BTreeMap<u64, StoredRecord>,
    pub(crate) queues: BTreeMap<u32, String>,
    pub(crate) streams: BTreeMap<u32, Vec<u32>>,
    /// The cursor of each queue.
    pub(crate) cursors: BTreeMap<u32, u64>,
    /// Corruptions, other than torn tails.
    pub(crate) corruptions: Vec<Corruption>,
    /// Torn tails.
    pub(crate) torn: Vec<Corruption>,
}

/// The log files in a directory, in order of creation.
pub(crate) fn log_files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "log") && path.is_file() {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

/// The store's files in log format: log files and manifests.
fn batch_files(store: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(store) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };

    let mut files = Vec::new();
    for entry in entries {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if (name.ends_with(".log") || name.starts_with("MANIFEST-")) && path.is_file() {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

/// Whether RocksDB would hang while reading one of the store's files.
pub(crate) fn has_false_recycled_headers(store: &Path) -> io::Result<bool> {
    let files = batch_files(store)?;
    let mut results = files
        .iter()
        .map(|file| logfile::find_false_recycled_headers(file));
    Ok(results.any(|offsets| offsets.is_ok_and(|offsets| !offsets.is_empty())))
}

/// Invalidates the corrupt fragments on which RocksDB would hang.
pub(crate) fn invalidate_false_headers(
    store: &Path,
    corruptions: &mut Vec<Corruption>,
) -> io::Result<()> {
    for file in batch_files(store)? {
        let offsets = logfile::find_false_recycled_headers(&file)?;
        let Some(first) = offsets.first() else {
            continue;
        };

        logfile::invalidate_false_headers(&file, &offsets)?;
        let name = Path::new("store").join(file.file_name().unwrap_or_default());
        tracing::warn!(file = %name.display(), at = *first, "found a corrupt fragment with an invalid type");
        // In a log file this could be a torn tail. Missing data is detected later.
        if file.extension().is_none_or(|extension| extension != "log") {
            corruptions.push(Corruption {
                offset: Some(*first),
                ..Corruption::new(Some(name), "a checksum does not match")
            });
        }
    }
    Ok(())
}

/// Reads the log files in a directory. `is_wanted` selects the sequences to salvage.
pub(crate) fn read(directory: &Path, is_wanted: impl Fn(u64) -> bool) -> io::Result<SalvagedData> {
    let mut salvage = SalvagedData::default();
    for file in log_files(directory)? {
        let contents = logfile::read(&file, |_, batch| {
            for put in logfile::parse_puts(batch).unwrap_or_default() {
                salvage.add_put(put, &is_wanted);
            }
        })?;

        let name = PathBuf::from("store").join(file.file_name().unwrap_or_default());
        for error in contents.errors {
            let corruption = Corruption {
                offset: Some(error.offset),
                ..Corruption::new(Some(name.clone()), error.description)
            };
            if error.precedes_valid_data {
                salvage.corruptions.push(corruption)
            } else {
                salvage.torn.push(corruption)
            }
        }
    }
    Ok(salvage)
}

impl SalvagedData {
    fn add_put(&mut self, put: PutOperation<'_>, is_wanted: &impl Fn(u64) -> bool) {
        if put.family == RECORDS {
            let key = RecordKey::from_bytes(put.key).filter(|key| is_wanted(key.sequence));
            let stored =
                key.and_then(|key| StoredRecord::open(key, Bytes::copy_from_slice(put.value)).ok());
            self.records
                .extend(stored.map(|stored| (stored.key.sequence, stored)));
            return;
        }

        if put.family != 0 {
            return;
        }
        match MetadataKey::parse(put.key) {
            Some(MetadataKey::Queue(id)) => {
                let name = String::from_utf8(put.value.to_vec()).ok();
                self.queues.extend(name.map(|name| (id, name)));
            }
            Some(MetadataKey::Stream(id)) => {
                let members = decode_members(put.value);
                self.streams.extend(members.map(|members| (id, members)));
            }
            Some(MetadataKey::Progress(id)) => {
                let progress = QueueProgress::decode(put.value);
                self.cursors
                    .extend(progress.map(|progress| (id, progress.cursor)));
            }
            _ => {}
        }
    }
}
