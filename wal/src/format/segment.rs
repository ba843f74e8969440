//! Segments: recycled files of frames, written with direct I/O.
//!
//! Overwriting allocated blocks needs neither the page cache nor a file system journal commit,
//! which together cost more than the rest of a request. The file's previous content remains after
//! the last frame, and clients control some of it. Each use therefore has a random salt, which is
//! in the file name and starts every frame, so that old bytes cannot pass for a frame.

use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, IoSlice};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::io::Errno;

use crate::format::frame::{BLOCK, DecodedFrame, FrameHeader, FrameLayout};

/// The segment directory within the WAL directory.
pub(crate) const DIRECTORY: &str = "segments";

const EXTENSION: &str = ".segment";

/// A segment's number and salt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SegmentName {
    number: u64,
    salt: u64,
}

impl SegmentName {
    pub(crate) fn with_random_salt(number: u64) -> Self {
        // Never zero, because unwritten blocks contain zeros.
        let salt = RandomState::new().hash_one(number) | 1;
        Self { number, salt }
    }

    fn parse(name: &str) -> Option<Self> {
        let (number, salt) = name.strip_suffix(EXTENSION)?.split_once('-')?;
        let parsed = Self {
            number: number.parse().ok()?,
            salt: u64::from_str_radix(salt, 16).ok()?,
        };
        parsed.path().ends_with(name).then_some(parsed)
    }

    pub(crate) fn number(self) -> u64 {
        self.number
    }

    /// The path relative to the WAL directory.
    pub(crate) fn path(self) -> PathBuf {
        let Self { number, salt } = self;
        Path::new(DIRECTORY).join(format!("{number:08}-{salt:016x}{EXTENSION}"))
    }
}

/// Lists a WAL's segments, oldest first.
pub(crate) fn list(wal_path: &Path) -> io::Result<Vec<SegmentName>> {
    let entries = match fs::read_dir(wal_path.join(DIRECTORY)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };

    let mut names = Vec::new();
    for entry in entries {
        names.extend(entry?.file_name().to_str().and_then(SegmentName::parse));
    }
    names.sort_unstable();
    Ok(names)
}

/// Frees the space of a segment beyond `bytes`, including preallocated space.
pub(crate) fn shrink(wal_path: &Path, name: SegmentName, bytes: u64) -> io::Result<()> {
    let file = File::options()
        .write(true)
        .open(wal_path.join(name.path()))?;
    file.set_len(bytes.min(file.metadata()?.len()))?;
    preallocate_file(&file, bytes);
    // Some file systems reuse the blocks only after a journal commit.
    file.sync_all()
}

/// A segment that is open for writing.
pub(crate) struct SegmentWriter {
    file: File,
    name: SegmentName,
    /// The offset of the next frame.
    end: u64,
}

impl SegmentWriter {
    /// Creates a segment of `bytes` bytes, recycling the file of `recycled` if given. The directory must
    /// be fsynced before the first write.
    pub(crate) fn create(
        wal_path: &Path,
        name: SegmentName,
        recycled: Option<SegmentName>,
        bytes: u64,
    ) -> io::Result<Self> {
        let path = wal_path.join(name.path());
        if let Some(recycled) = recycled {
            fs::rename(wal_path.join(recycled.path()), &path)?;
        }

        let mut options = File::options();
        let file = options
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)?;
        // Shrink a file that one large commit has grown.
        if file.metadata()?.len() > bytes {
            file.set_len(bytes)?;
        }

        preallocate_file(&file, bytes);
        set_direct(&file, true);
        Ok(Self { file, name, end: 0 })
    }

    /// Resumes writing at `end`. The frames at the offsets `torn` are erased, because new frames
    /// reuse their numbers.
    pub(crate) fn resume(
        wal_path: &Path,
        name: SegmentName,
        end: u64,
        torn: &[u64],
    ) -> io::Result<Self> {
        let file = File::options()
            .write(true)
            .open(wal_path.join(name.path()))?;
        for offset in torn {
            file.write_all_at(&[0; BLOCK], *offset)?;
        }
        file.sync_data()?;
        set_direct(&file, true);
        Ok(Self { file, name, end })
    }

    pub(crate) fn name(&self) -> SegmentName {
        self.name
    }

    /// The total length of its frames.
    pub(crate) fn length(&self) -> u64 {
        self.end
    }

    pub(crate) fn append(
        &mut self,
        layout: &FrameLayout<'_>,
        header: &FrameHeader,
        staging: &mut Vec<u8>,
    ) -> io::Result<()> {
        let mut slices = layout.slices(self.name.salt, header, staging);
        let mut remaining = &mut slices[..];
        while !remaining.is_empty() {
            match rustix::io::pwritev(&self.file, remaining, self.end) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => {
                    self.end += written as u64;
                    IoSlice::advance_slices(&mut remaining, written);
                }
                Err(Errno::INTR) => {}
                // The device's blocks are larger than `BLOCK`. Nothing was written.
                Err(Errno::INVAL) if set_direct(&self.file, false) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}

/// Preallocates the file, so that progress can still be written after another process fills the
/// disk. A failure surfaces on a later write.
#[cfg(target_os = "linux")]
fn preallocate_file(file: &File, bytes: u64) {
    // On a nearly full disk, tmpfs allocates all of a range or nothing.
    const STEP_BYTES: u64 = 64 << 10;

    let allocate = |end| rustix::fs::fallocate(file, rustix::fs::FallocateFlags::KEEP_SIZE, 0, end);
    if allocate(bytes) == Err(Errno::NOSPC) {
        let _ = (1..=bytes / STEP_BYTES).try_for_each(|steps| allocate(steps * STEP_BYTES));
    }
}

#[cfg(not(target_os = "linux"))]
fn preallocate_file(_: &File, _: u64) {}

/// Switches direct I/O on or off, and returns whether that changed anything. It is only an
/// optimisation.
#[cfg(target_os = "linux")]
fn set_direct(file: &File, is_direct: bool) -> bool {
    use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};

    fcntl_getfl(file).is_ok_and(|flags| {
        flags.contains(OFlags::DIRECT) != is_direct
            && fcntl_setfl(file, flags ^ OFlags::DIRECT).is_ok()
    })
}

#[cfg(not(target_os = "linux"))]
fn set_direct(_: &File, _: bool) -> bool {
    false
}

/// A segment that is open for reading.
pub(crate) struct SegmentReader {
    file: File,
    name: SegmentName,
    length: u64,
}

impl SegmentReader {
    pub(crate) fn open(wal_path: &Path, name: SegmentName) -> io::Result<Self> {
        let file = File::open(wal_path.join(name.path()))?;
        let length = file.metadata()?.len();
        Ok(Self { file, name, length })
    }

    pub(crate) fn name(&self) -> SegmentName {
        self.name
    }

    /// The frames and their offsets, with `None` for a frame whose index is corrupt. After
    /// corruption, every block is checked for a frame.
    pub(crate) fn frames(&self) -> io::Result<Vec<(u64, Option<DecodedFrame>)>> {
        let mut frames = Vec::new();
        let mut offset = 0;
        while offset < self.length {
            let block = self.read(offset, BLOCK)?;
            let Some(end) = DecodedFrame::index_end(&block, self.name.salt) else {
                offset += BLOCK as u64;
                continue;
            };

            let frame = match block.get(..end) {
                Some(index) => DecodedFrame::decode(index),
                None => DecodedFrame::decode(&self.read(offset, end)?),
            };
            let length = frame.as_ref().map_or(BLOCK as u64, |frame| frame.length);
            frames.push((offset, frame));
            offset = offset.saturating_add(length);
        }
        Ok(frames)
    }

    /// Reads up to `length` bytes.
    pub(crate) fn read(&self, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; self.length.saturating_sub(offset).min(length as u64) as usize];
        self.file
            .read_exact_at(&mut bytes, offset)
            .map_err(|error| {
                let file = self.name.path();
                io::Error::other(format!("{} at byte {offset}: {error}", file.display()))
            })?;
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::frame::AtomicWriteBatch;
    use crate::format::metadata::MetadataKey;

    fn append(segment: &mut SegmentWriter, number: u64) {
        let changes = AtomicWriteBatch {
            metadata: vec![(MetadataKey::Queue(1), vec![7; 5000])],
            ..AtomicWriteBatch::default()
        };
        let header = FrameHeader {
            number,
            ..FrameHeader::default()
        };
        let layout = FrameLayout::new(&changes);
        segment.append(&layout, &header, &mut Vec::new()).unwrap();
    }

    fn numbers(wal_path: &Path, name: SegmentName) -> Vec<u64> {
        let frames = SegmentReader::open(wal_path, name)
            .unwrap()
            .frames()
            .unwrap();
        let frames = frames.into_iter().map(|(_, frame)| frame.unwrap());
        frames.map(|frame| frame.header.number).collect()
    }

    #[test]
    fn recycled_file_exposes_no_old_frames() {
        let directory = tempfile::tempdir().unwrap();
        let wal_path = directory.path();
        fs::create_dir(wal_path.join(DIRECTORY)).unwrap();
        let old = SegmentName::with_random_salt(1);
        let new = SegmentName::with_random_salt(2);
        let mut segment = SegmentWriter::create(wal_path, old, None, 1 << 20).unwrap();
        (1..=3).for_each(|number| append(&mut segment, number));
        assert_eq!(numbers(wal_path, old), [1, 2, 3]);

        let mut segment = SegmentWriter::create(wal_path, new, Some(old), 1 << 20).unwrap();
        assert_eq!(numbers(wal_path, new), []);
        set_direct(&segment.file, false);
        append(&mut segment, 4);
        assert_eq!(numbers(wal_path, new), [4]);
        for foreign in ["notes.txt", "1-ff.segment", "x-y.segment"] {
            fs::write(wal_path.join(DIRECTORY).join(foreign), b"not ours").unwrap();
        }
        assert_eq!(list(wal_path).unwrap(), [new]);
    }
}
