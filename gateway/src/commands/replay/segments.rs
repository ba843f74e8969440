//! Reads Prometheus WAL segments. Records are split into checksummed fragments at page boundaries.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use crate::error::CommandError;

const PAGE_BYTES: usize = 32 << 10;

/// Size of a fragment header: type, length and checksum.
const HEADER_BYTES: usize = 7;

/// Header bits for the fragment type.
const KIND: u8 = 0b111;
const FULL: u8 = 1;
const FIRST: u8 = 2;
const LAST: u8 = 4;

/// Header bits for the record's compression.
const SNAPPY: u8 = 1 << 3;
const ZSTD: u8 = 1 << 4;

/// Maximum size of a decompressed record.
const RECORD_BYTES_MAX: usize = 256 << 20;

/// Returns the segments of the latest checkpoint and all later segments, in order. Accepts the WAL
/// directory or its parent.
///
/// # Errors
/// Fails if the directory is unreadable or contains no segments.
pub(super) fn list_files(directory: &Path) -> Result<Vec<PathBuf>, CommandError> {
    let inside = directory.join("wal");
    let directory = if inside.is_dir() { &inside } else { directory };
    let checkpoints = numbered_entries(directory, "checkpoint.")?;
    let mut files = Vec::new();
    let mut next = 0;
    if let Some((number, checkpoint)) = checkpoints.last() {
        files.extend(numbered_entries(checkpoint, "")?);
        next = number + 1;
    }
    files.extend(
        numbered_entries(directory, "")?
            .into_iter()
            .filter(|(number, _)| *number >= next),
    );
    if files.is_empty() {
        Err(format!("no WAL segments found in {}", directory.display()).into())
    } else {
        Ok(files.into_iter().map(|(_, path)| path).collect())
    }
}

/// Lists the directory entries named `prefix` plus a number, in numeric order.
fn numbered_entries(directory: &Path, prefix: &str) -> Result<Vec<(u64, PathBuf)>, CommandError> {
    let failed = |error: io::Error| format!("cannot read {}: {error}", directory.display());
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        let name = path.file_name().and_then(|name| name.to_str());
        let number = name.and_then(|name| name.strip_prefix(prefix)?.parse().ok());
        found.extend(number.map(|number| (number, path)));
    }
    found.sort();
    Ok(found)
}

/// Iterates over a segment's records, yielding the offset of any corruption as an error. The rest
/// of a corrupt page is skipped. A torn final fragment does not count as corruption.
pub(super) struct SegmentRecords<'f> {
    file: &'f [u8],
    at: usize,
    /// The fragments of the current record, once its first fragment has been read.
    record: Option<Vec<u8>>,
}

impl<'f> SegmentRecords<'f> {
    pub(super) fn new(file: &'f [u8]) -> Self {
        let at = 0;
        let record = None;
        Self { file, at, record }
    }

    /// Adds a fragment and returns the record if it is now complete.
    fn add(&mut self, header: u8, part: &[u8]) -> Result<Option<Vec<u8>>, ()> {
        let kind = header & KIND;
        if matches!(kind, FULL | FIRST) {
            self.record = Some(Vec::new());
        }
        // The record's first fragment was lost to corruption.
        let Some(record) = &mut self.record else {
            return Ok(None);
        };
        record.extend_from_slice(part);
        match self.record.take_if(|_| matches!(kind, FULL | LAST)) {
            Some(whole) => decompress_record(header, whole).map(Some).ok_or(()),
            None => Ok(None),
        }
    }
}

impl Iterator for SegmentRecords<'_> {
    type Item = Result<Vec<u8>, usize>;

    fn next(&mut self) -> Option<Self::Item> {
        let file = self.file;
        while self.at < file.len() {
            let at = self.at;
            let left = PAGE_BYTES - self.at % PAGE_BYTES;
            let header = file[at];
            if header & KIND == 0 || left < HEADER_BYTES {
                self.at += left;
                continue;
            }
            let (fields, rest) = file[at..].split_at_checked(HEADER_BYTES)?;
            let length = usize::from(u16::from_be_bytes([fields[1], fields[2]]));
            let sum = u32::from_be_bytes([fields[3], fields[4], fields[5], fields[6]]);
            let is_sound = header & KIND <= LAST && length <= left - HEADER_BYTES;
            let part = if is_sound { rest.get(..length)? } else { &[] };
            if is_sound && crc32c::crc32c(part) == sum {
                self.at += HEADER_BYTES + length;
                match self.add(header, part) {
                    Ok(None) => {}
                    Ok(Some(record)) => return Some(Ok(record)),
                    Err(()) => return Some(Err(at)),
                }
                continue;
            }
            self.at += left;
            self.record = None;
            return Some(Err(at));
        }
        None
    }
}

fn decompress_record(header: u8, record: Vec<u8>) -> Option<Vec<u8>> {
    if header & SNAPPY != 0 {
        let length = snap::raw::decompress_len(&record).ok()?;
        let fits = length <= RECORD_BYTES_MAX;
        return fits.then(|| snap::raw::Decoder::new().decompress_vec(&record).ok())?;
    }
    if header & ZSTD != 0 {
        return zstd::bulk::decompress(&record, RECORD_BYTES_MAX).ok();
    }
    Some(record)
}
