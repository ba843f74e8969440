//! How far the records of each queue were handed out, kept outside of RocksDB.
//!
//! What was handed out may have reached its destination, so after a crash it is what may come there
//! twice. The notes say so too, but they are written with the next group or a few milliseconds later,
//! and a sender needs less. A place in this file is written before what was handed out is sent; a kill
//! of the process cannot lose it. It is synced with the high-water mark, so
//! after a power cut it may be half a second older than what was handed out.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{PoisonError, RwLock, RwLockReadGuard};

/// Bytes of a queue's place: the sequence up to which everything was handed out, zeros (4), and a
/// checksum over these and the queue's number.
const BYTES: usize = 16;

/// The file, in the directory of the log.
const FILE: &str = "handed";

#[derive(Debug)]
pub(crate) struct Handed {
    file: RwLock<File>,
    /// Whether anything was written since it was last synced.
    moved: AtomicBool,
    /// Whether a failure was reported already.
    failed: AtomicBool,
}

impl Handed {
    pub(crate) fn open(log: &Path) -> io::Result<Self> {
        Ok(Self {
            file: RwLock::new(open(log)?),
            moved: AtomicBool::new(false),
            failed: AtomicBool::new(false),
        })
    }

    /// Goes on in the file of this directory, which may be on another mount than the one before.
    pub(crate) fn move_to(&self, log: &Path) -> io::Result<()> {
        let file = open(log)?;
        *self.file.write().unwrap_or_else(PoisonError::into_inner) = file;
        self.failed.store(false, Ordering::Relaxed);
        Ok(())
    }

    fn file(&self) -> RwLockReadGuard<'_, File> {
        self.file.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Everything of a queue below this sequence may have been handed out; 0 when nothing is known.
    pub(crate) fn of(&self, queue: u32) -> u64 {
        let mut place = [0; BYTES];
        if self.file().read_exact_at(&mut place, at(queue)).is_err() {
            return 0;
        }
        let mut sequence = [0; 8];
        sequence.copy_from_slice(&place[..8]);
        let sequence = u64::from_le_bytes(sequence);
        match encode(queue, sequence) == place {
            true => sequence,
            false => 0,
        }
    }

    /// Notes that everything of a queue below this sequence was handed out. Blocks while the disk does.
    pub(crate) fn note(&self, queue: u32, sequence: u64) {
        let written = self
            .file()
            .write_all_at(&encode(queue, sequence), at(queue));
        self.moved.store(true, Ordering::Relaxed);
        // It only counts what comes twice; the data does not depend on it.
        if let Err(error) = written
            && !self.failed.swap(true, Ordering::Relaxed)
        {
            tracing::warn!(%error, "cannot note what is handed out of the WAL");
        }
    }

    /// Makes what was noted durable.
    pub(crate) fn sync(&self) -> io::Result<()> {
        match self.moved.swap(false, Ordering::Relaxed) {
            true => self.file().sync_data(),
            false => Ok(()),
        }
    }
}

fn open(log: &Path) -> io::Result<File> {
    File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(log.join(FILE))
}

fn at(queue: u32) -> u64 {
    u64::from(queue) * BYTES as u64
}

fn encode(queue: u32, sequence: u64) -> [u8; BYTES] {
    let mut place = [0; BYTES];
    place[..8].copy_from_slice(&sequence.to_le_bytes());
    let sum = crc32c::crc32c_append(crc32c::crc32c(&queue.to_le_bytes()), &place[..12]);
    place[12..].copy_from_slice(&sum.to_le_bytes());
    place
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_queue_has_its_place_and_a_torn_one_says_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let handed = Handed::open(folder.path()).unwrap();
        assert_eq!(handed.of(7), 0);
        for (queue, sequence) in [(1, 10), (7, 1 << 40), (1, 11)] {
            handed.note(queue, sequence);
        }
        handed.sync().unwrap();
        let handed = Handed::open(folder.path()).unwrap();
        assert_eq!((handed.of(1), handed.of(7)), (11, 1 << 40));
        assert_eq!((handed.of(0), handed.of(2)), (0, 0), "zeros say nothing");
        let file = File::options()
            .write(true)
            .open(folder.path().join(FILE))
            .unwrap();
        file.write_all_at(b"x", at(7) + 2).unwrap();
        assert_eq!((handed.of(1), handed.of(7)), (11, 0));
    }
}
