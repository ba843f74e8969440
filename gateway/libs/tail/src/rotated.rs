//! Orders the rotated files of a log.
//!
//! Names alone cannot: dates are in local time or start with the day, and numbers count up or down.
//! Modification times can, except that the kubelet compresses a file just before the next rotation,
//! so that the archive looks newer than its successor. Dates correct that case.

use std::path::{Path, PathBuf};

use crate::{
    FileStat,
    names::{self, RotatedName},
};

/// One hour in the rank of a kubelet's name. Local time repeats it when daylight saving time ends.
const REPEATED_HOUR: i64 = 10_000;

/// A sort key that puts the oldest file first: a time, and the rank of the name.
pub(crate) type RotationOrder = (u64, i64);

/// A rotated file of a log, found by its name.
pub(crate) struct RotatedFile {
    /// The path relative to the log's directory. It may be in a subdirectory.
    pub(crate) name: PathBuf,
    pub(crate) stat: FileStat,
    pub(crate) rotated: RotatedName,
    pub(crate) order: RotationOrder,
    /// Whether it is named as the kubelet names its files.
    pub(crate) has_kubelet_name: bool,
}

impl RotatedFile {
    pub(crate) fn new(name: PathBuf, stat: FileStat, rotated: RotatedName) -> Self {
        let has_kubelet_name = name
            .to_str()
            .is_some_and(|name| names::has_kubelet_suffix(names::split_compression(name).0));
        Self {
            name,
            stat,
            rotated,
            order: (stat.modified, rotated.rank),
            has_kubelet_name,
        }
    }

    /// Whether it is a dated archive whose modification time may be that of its compression. `gzip`
    /// and logrotate copy the original's time, which precedes the archive's creation.
    pub(crate) fn has_compression_time(&self) -> bool {
        self.rotated.is_dated()
            && self.rotated.format.is_some()
            && self.stat.born.is_none_or(|born| born <= self.stat.modified)
    }

    pub(crate) fn is_kubelet_archive(&self) -> bool {
        self.has_kubelet_name && self.has_compression_time()
    }
}

/// Returns the name that a file has after `gzip` or the kubelet has compressed it.
pub(crate) fn gzip_name(name: &Path) -> PathBuf {
    let mut name = name.as_os_str().to_owned();
    name.push(".gz");
    PathBuf::from(name)
}

/// Sorts the oldest file first, and omits an archive whose original the kubelet has yet to delete.
pub(crate) fn in_rotation_order(mut files: Vec<RotatedFile>) -> Vec<RotatedFile> {
    let duplicates: Vec<PathBuf> = files
        .iter()
        .filter(|file| file.has_kubelet_name && file.rotated.format.is_none())
        .map(|file| gzip_name(&file.name))
        .collect();
    files.retain(|file| !duplicates.contains(&file.name));

    let archives: Vec<RotationOrder> = files
        .iter()
        .filter(|file| file.has_compression_time())
        .map(|file| file.order)
        .collect();
    for file in files
        .iter_mut()
        .filter(|file| file.rotated.format.is_none())
    {
        let date = file.rotated.rank + i64::from(file.has_kubelet_name) * REPEATED_HOUR;
        file.order.0 = archives
            .iter()
            .filter(|(_, archive_date)| *archive_date < date)
            .map(|(compressed_at, _)| compressed_at.saturating_add(1))
            .fold(file.stat.modified, u64::max);
    }

    files.sort_by_key(|file| file.order);
    files
}
