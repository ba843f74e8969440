//! Makes space for opening the store on a disk that another process has filled.
//!
//! RocksDB writes a few small files when it opens. They get the preallocated space that the segments
//! do not use, and the appender then allocates what is left of it again.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use crate::format::segment::{self, SegmentReader};
use crate::options::Options;
use crate::recovery::store_path;
use crate::space::disk;

/// The space for RocksDB's manifest, options and info log.
const OPEN_BYTES: u64 = 4 << 20;

/// The same, if the manifest is small.
const OPEN_BYTES_MIN: u64 = 512 << 10;

/// Frees space if the disk lacks it. Returns whether RocksDB has space to flush its log files.
pub(super) fn make_space(options: &Options) -> io::Result<bool> {
    let log_files = list_log_files(&store_path(&options.path));
    let sizes = log_files.iter().flat_map(fs::metadata);
    let needed = OPEN_BYTES + sizes.map(|metadata| metadata.len()).sum::<u64>();
    if has_space(options, needed) {
        return Ok(true);
    }

    release_segments(options)?;
    // Without a flush they stay in use, and a killed process may not have synced them.
    for file in &log_files {
        File::open(file)?.sync_data()?;
    }
    Ok(has_space(options, needed))
}

fn has_space(options: &Options, bytes: u64) -> bool {
    disk::read_usage(&options.path).is_none_or(|usage| usage.free >= bytes)
}

fn list_log_files(store: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(store).into_iter().flatten().flatten();
    let paths = entries.map(|entry| entry.path());
    paths
        .filter(|path| path.extension().is_some_and(|extension| extension == "log"))
        .collect()
}

/// Releases the segments without frames. If that is too little, releases half of the rest of the
/// newest one, whose other half records the progress of delivery.
fn release_segments(options: &Options) -> io::Result<()> {
    let path = &options.path;
    let mut newest = None;
    for name in segment::list(path)? {
        match SegmentReader::open(path, name)?.frames()?.pop() {
            None => segment::shrink(path, name, 0)?,
            Some((offset, frame)) => newest = frame.map(|frame| (name, offset + frame.length)),
        }
    }
    if let Some((name, end)) = newest.filter(|_| !has_space(options, OPEN_BYTES_MIN)) {
        let unused = options.segment_bytes().saturating_sub(end);
        segment::shrink(path, name, end + unused / 2)?;
    }
    Ok(())
}
