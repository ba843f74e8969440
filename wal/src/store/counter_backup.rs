//! The part of the [metadata backup](super::metadata_backup) that holds the counters.
//!
//! A WAL can have 100,000 counters, of which few change. Each backup therefore appends only the
//! changes, and the file is rewritten once most of its entries are obsolete.
//!
//! The file is a sequence of sections, each with its length and in the format of the metadata backup.
//! An empty value removes a counter.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::atomic_file::replace_file;
use crate::format::metadata::{MetadataKey, encode_counter};
use crate::index::counters::PersistentCounters;
use crate::store::metadata_backup::{BACKUP_MODE, decode, encode, write_checksummed};

/// The obsolete entries that are tolerated in addition to one for each counter.
const OBSOLETE_ENTRIES: usize = 1024;

fn path(wal_path: &Path) -> PathBuf {
    wal_path.join("counters")
}

/// The encoded counters of one backup.
pub(crate) struct CounterSection {
    chunks: Vec<Vec<u8>>,
    entries: usize,
    /// The file to append to. Without one, the section has all counters.
    previous: Option<FileSize>,
}

#[derive(Clone, Copy, Default)]
struct FileSize {
    bytes: u64,
    entries: usize,
}

/// Writes the backup of the counters.
#[derive(Default)]
pub(crate) struct CounterBackup {
    /// `None` unless the file is known to have all earlier changes.
    size: Option<FileSize>,
}

impl CounterBackup {
    /// Encodes the changes since the last backup, or all counters if the file must be rewritten.
    pub(crate) fn encode(&mut self, counters: &mut PersistentCounters) -> CounterSection {
        let entries_max = 2 * counters.count() + OBSOLETE_ENTRIES;
        let previous = self.size.take().filter(|size| size.entries <= entries_max);
        let mut entries = 0;
        let changes = counters.take_backup_changes(previous.is_none());
        let chunks = encode(changes.map(|(number, counter)| {
            entries += 1;
            let value = counter.map(|(name, count)| encode_counter(name, count));
            (MetadataKey::Counter(number), value.unwrap_or_default())
        }));
        CounterSection {
            chunks,
            entries,
            previous,
        }
    }

    pub(crate) fn write(&mut self, wal_path: &Path, section: &CounterSection) -> io::Result<()> {
        let length: u64 = section.chunks.iter().map(|chunk| chunk.len() as u64).sum();
        let length = length + size_of::<u32>() as u64;
        let write = |file: &mut File| {
            file.write_all(&length.to_le_bytes())?;
            write_checksummed(file, &section.chunks)
        };

        match section.previous {
            None => replace_file(&path(wal_path), BACKUP_MODE, write)?,
            Some(previous) => {
                let mut file = File::options().append(true).open(path(wal_path))?;
                if file.metadata()?.len() != previous.bytes {
                    return Err(io::Error::other("the backup of the counters was modified"));
                }
                if section.entries == 0 {
                    self.size = Some(previous);
                    return Ok(());
                }
                write(&mut file)?;
                file.sync_data()?;
            }
        }

        let previous = section.previous.unwrap_or_default();
        self.size = Some(FileSize {
            bytes: previous.bytes + size_of::<u64>() as u64 + length,
            entries: previous.entries + section.entries,
        });
        Ok(())
    }
}

/// Reads the counters, up to the first section that is incomplete or corrupt.
pub(crate) fn read(wal_path: &Path) -> Vec<(MetadataKey, Vec<u8>)> {
    let bytes = fs::read(path(wal_path)).unwrap_or_default();
    let mut rest = &bytes[..];
    let sections = std::iter::from_fn(|| {
        let (length, after) = rest.split_first_chunk()?;
        let length = usize::try_from(u64::from_le_bytes(*length)).ok()?;
        let (section, after) = after.split_at_checked(length)?;
        rest = after;
        decode(section)
    });

    let mut counters = BTreeMap::new();
    for (key, value) in sections.flatten() {
        if value.is_empty() {
            counters.remove(&key.bytes());
        } else {
            counters.insert(key.bytes(), (key, value));
        }
    }
    counters.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::metadata::decode_counter;

    struct Fixture {
        directory: tempfile::TempDir,
        counters: PersistentCounters,
        backup: CounterBackup,
    }

    impl Fixture {
        fn with_counters(count: usize) -> Self {
            let mut fixture = Self {
                directory: tempfile::tempdir().unwrap(),
                counters: PersistentCounters::default(),
                backup: CounterBackup::default(),
            };
            for number in 0..count {
                fixture.counters.open(&number.to_string()).add(1);
            }
            assert_eq!(fixture.back_up().unwrap(), count);
            fixture
        }

        /// Returns the number of entries written, after checking that the backup is complete.
        fn back_up(&mut self) -> io::Result<usize> {
            let section = self.backup.encode(&mut self.counters);
            self.backup.write(self.directory.path(), &section)?;
            let all = self.counters.all();
            let expected = all.map(|(_, name, count)| (name.to_owned(), count));
            assert_eq!(self.stored(), expected.collect());
            Ok(section.entries)
        }

        fn stored(&self) -> BTreeMap<String, u64> {
            let entries = read(self.directory.path()).into_iter();
            entries
                .map(|(_, value)| decode_counter(&value).unwrap())
                .collect()
        }
    }

    #[test]
    fn only_changed_counters_are_written() {
        let mut fixture = Fixture::with_counters(5000);
        assert_eq!(fixture.back_up().unwrap(), 0);
        fixture.counters.open("7").add(1);
        assert_eq!(fixture.back_up().unwrap(), 1);
        fixture.counters.remove("8").unwrap();
        assert_eq!(fixture.back_up().unwrap(), 1);
        // The new counter has the number and the value of the removed one.
        fixture.counters.remove("9").unwrap();
        fixture.counters.open("new").add(1);
        assert_eq!(fixture.back_up().unwrap(), 1);
        assert_eq!(fixture.back_up().unwrap(), 0);
    }

    #[test]
    fn file_shrinks_after_counters_are_removed() {
        let mut fixture = Fixture::with_counters(5000);
        for number in 1..5000 {
            fixture.counters.remove(&number.to_string()).unwrap();
        }
        assert_eq!(fixture.back_up().unwrap(), 1);
        assert!(fs::read(path(fixture.directory.path())).unwrap().len() < 100);
    }

    #[test]
    fn incomplete_section_is_ignored_and_the_file_is_rewritten() {
        let mut fixture = Fixture::with_counters(3);
        let path = path(fixture.directory.path());
        let (before, first_length) = (fixture.stored(), fs::read(&path).unwrap().len());
        fixture.counters.open("0").add(1);
        fixture.back_up().unwrap();

        let whole = fs::read(&path).unwrap();
        for length in first_length..whole.len() {
            fs::write(&path, &whole[..length]).unwrap();
            assert_eq!(fixture.stored(), before, "truncated to {length}");
        }
        fixture.counters.open("1").add(1);
        fixture.back_up().unwrap_err();
        assert_eq!(fixture.back_up().unwrap(), 3);
    }
}
