//! A copy of the notes beside the store, for the day the file with the notes is damaged.
//!
//! The notes are a few kilobytes, and without them nobody knows whose the records are. The copy may
//! be a few seconds old: what it says of streams that have grown since is made up from their last
//! records, and what queues have settled since is handed out once more.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::Instant;

use crate::format::fields::{Reader, Writer};
use crate::format::metadata::Key;
use crate::index::Book;

/// How old the copy may be while queues move. New queues and streams are copied at once.
const EVERY: Duration = Duration::from_secs(10);

/// What the file begins with.
const MAGIC: &[u8; 16] = b"corten notes 1\n\n";

/// The copy, in the directory of the log.
pub(crate) fn path(log: &Path) -> PathBuf {
    log.join("notes")
}

/// Writes a copy.
pub(crate) fn write(log: &Path, notes: &[(Key, Vec<u8>)]) -> io::Result<()> {
    let mut fields = Writer(MAGIC.to_vec());
    for (key, note) in notes {
        fields.bytes(&key.bytes()).bytes(note);
    }
    let mut bytes = fields.0;
    let sum = crc32c::crc32c(&bytes);
    bytes.extend_from_slice(&sum.to_le_bytes());
    let beside = log.join("notes.new");
    let mut file = File::create(&beside)?;
    file.write_all(&bytes)?;
    file.sync_all()?;
    fs::rename(beside, path(log))
}

/// Reads the copy; `None` when there is none, or it is damaged.
pub(crate) fn read(log: &Path) -> Option<Vec<(Key, Vec<u8>)>> {
    let bytes = fs::read(path(log)).ok()?;
    let (body, sum) = bytes.split_last_chunk::<4>()?;
    if u32::from_le_bytes(*sum) != crc32c::crc32c(body) {
        return None;
    }
    let mut fields = Reader(body.strip_prefix(MAGIC)?);
    let mut notes = Vec::new();
    while let Some(key) = fields.bytes() {
        let note = fields.bytes()?;
        notes.extend(Key::parse(key).map(|key| (key, note.to_vec())));
    }
    Some(notes)
}

/// Keeps the copy fresh.
pub(crate) struct Spare {
    written: Option<Instant>,
    /// How many queues, streams and tallies there were, and the numbers given out.
    shape: [usize; 5],
    groups: u64,
}

impl Spare {
    pub(crate) fn new() -> Self {
        Self {
            written: None,
            shape: [0; 5],
            groups: 0,
        }
    }

    /// The notes to write a copy of now, if there is anything new.
    pub(crate) fn due(&mut self, book: &Book, groups: u64) -> Option<Vec<(Key, Vec<u8>)>> {
        let shape = [
            book.queues.len(),
            book.streams.len(),
            book.tallies.cells().count(),
            book.clock.queue as usize,
            book.clock.stream as usize,
        ];
        let moved = groups != self.groups
            && self
                .written
                .is_none_or(|written| written.elapsed() >= EVERY);
        if shape == self.shape && !moved {
            return None;
        }
        (self.shape, self.groups) = (shape, groups);
        self.written = Some(Instant::now());
        Some(book.all_notes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_comes_back_whole_or_not_at_all() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(read(folder.path()), None);
        let notes = vec![(Key::Queue(1), b"a".to_vec()), (Key::Head(3), vec![])];
        write(folder.path(), &notes).unwrap();
        assert_eq!(read(folder.path()), Some(notes));
        let whole = fs::read(path(folder.path())).unwrap();
        for length in 0..whole.len() {
            fs::write(path(folder.path()), &whole[..length]).unwrap();
            assert_eq!(read(folder.path()), None, "cut at {length}");
        }
        for at in 0..whole.len() {
            let mut bytes = whole.clone();
            bytes[at] ^= 4;
            fs::write(path(folder.path()), &bytes).unwrap();
            assert_eq!(read(folder.path()), None, "flipped at {at}");
        }
    }
}
