//! Appends messages to files durably.
//!
//! Each write opens and locks its file, so several components can share a path, and other tools can
//! rename or delete the file.

use std::{
    collections::HashMap,
    fs::{self, File},
    io::{self, Seek, SeekFrom, Write},
    os::unix::fs::{FileExt, MetadataExt},
    path::{Path, PathBuf},
};

use jiff::Timestamp;

use super::rotation::RotationBlock;

/// The number of files whose verified length is cached. Clients can choose the file names.
const CACHED_FILES_MAX: usize = 10_000;

/// How much is read at a time to find the last line break.
const SCAN_BYTES: u64 = 4096;

/// How messages are delimited.
#[derive(Clone, Copy)]
pub(super) enum FileFraming {
    Lines,
    LengthPrefix,
}

pub(super) struct FileWriter {
    framing: FileFraming,
    rotation: Option<RotationBlock>,
    /// The metadata of each file after the last write, when it ended with a complete message.
    verified: HashMap<PathBuf, fs::Metadata>,
}

impl FileWriter {
    pub(super) fn new(framing: FileFraming, rotation: Option<RotationBlock>) -> Self {
        Self {
            framing,
            rotation,
            verified: HashMap::new(),
        }
    }

    pub(super) fn append(&mut self, path: &Path, message: &[u8]) -> io::Result<()> {
        let frame = self.framing.frame(message)?;
        if is_stream(path) {
            return File::options().append(true).open(path)?.write_all(&frame);
        }

        loop {
            let mut file = open_locked(path)?;
            if has_other_format(&file, &frame)? {
                tracing::warn!(path = %path.display(), "rotating an output file that has another format or compression");
                let rotation = self.rotation.as_ref().unwrap_or(&RotationBlock::KEEP_ALL);
                rotation.rotate(path, Timestamp::now())?;
                continue;
            }

            let length = self.repair(path, &mut file)?;
            if let Some(rotation) = &self.rotation
                && length > 0
                && length + frame.len() as u64 > rotation.bytes_max()
            {
                rotation.rotate(path, Timestamp::now())?;
                continue;
            }

            if length == 0 {
                File::open(directory_of(path))?.sync_all()?;
            }
            if let Err(error) = file.write_all(&frame).and_then(|()| file.sync_data()) {
                // If this fails too, the next write repairs the file.
                let _ = file.set_len(length);
                return Err(error);
            }

            if self.verified.len() >= CACHED_FILES_MAX {
                self.verified.clear();
            }
            self.verified.insert(path.to_owned(), file.metadata()?);
            return Ok(());
        }
    }

    /// Removes an incomplete last message, and returns the new length. The bytes are saved, because
    /// they may instead be data in another format.
    fn repair(&self, path: &Path, file: &mut File) -> io::Result<u64> {
        let current = file.metadata()?;
        // The creation time distinguishes files that reuse an inode.
        let identity = |file: &fs::Metadata| (file.ino(), file.created().ok());
        let known = self
            .verified
            .get(path)
            .filter(|known| identity(known) == identity(&current) && known.len() <= current.len());
        let end =
            self.framing
                .last_boundary(file, known.map_or(0, fs::Metadata::len), current.len())?;
        if end < current.len() {
            let saved = path.with_added_extension("partial");
            let mut partial = File::options().create(true).append(true).open(&saved)?;
            file.seek(SeekFrom::Start(end))?;
            let bytes = io::copy(file, &mut partial)?;
            partial.sync_data()?;
            file.set_len(end)?;
            tracing::warn!(bytes, to = %saved.display(), "moved the incomplete end of an output file");
        }
        Ok(end)
    }
}

impl FileFraming {
    fn frame(self, message: &[u8]) -> io::Result<Vec<u8>> {
        Ok(match self {
            Self::Lines => [message, b"\n"].concat(),
            Self::LengthPrefix => {
                let length = u32::try_from(message.len()).map_err(io::Error::other)?;
                [length.to_be_bytes().as_slice(), message].concat()
            }
        })
    }

    /// The end of the last complete message before `end`, given that one ends at `start`.
    fn last_boundary(self, file: &File, mut start: u64, mut end: u64) -> io::Result<u64> {
        match self {
            Self::Lines => {
                while start < end {
                    let mut block = vec![0; SCAN_BYTES.min(end - start) as usize];
                    end -= block.len() as u64;
                    file.read_exact_at(&mut block, end)?;
                    if let Some(index) = block.iter().rposition(|byte| *byte == b'\n') {
                        return Ok(end + index as u64 + 1);
                    }
                }
            }
            Self::LengthPrefix => {
                let mut prefix = [0; 4];
                while start + 4 <= end {
                    file.read_exact_at(&mut prefix, start)?;
                    let length = u64::from(u32::from_be_bytes(prefix));
                    // A power cut can leave zeros.
                    if length == 0 || start + 4 + length > end {
                        break;
                    }
                    start += 4 + length;
                }
            }
        }
        Ok(start)
    }
}

#[derive(PartialEq)]
enum StoredFormat {
    Json,
    Protobuf,
    Zstd,
}

fn detect_format(start: &[u8]) -> Option<StoredFormat> {
    match start {
        [b'{', ..] => Some(StoredFormat::Json),
        // A length, followed by zstd's magic number or by the key of a request's only field.
        [_, _, _, _, 0x28, 0xb5, 0x2f, 0xfd, ..] => Some(StoredFormat::Zstd),
        [0..=8, _, _, _, 0x0a, ..] => Some(StoredFormat::Protobuf),
        _ => None,
    }
}

fn has_other_format(file: &File, frame: &[u8]) -> io::Result<bool> {
    let mut start = [0; 8];
    let length = file.read_at(&mut start, 0)?;
    let formats = detect_format(&start[..length]).zip(detect_format(frame));

    Ok(formats.is_some_and(|(stored, new)| stored != new))
}

/// Whether the path is a device, a pipe or the process's output, which cannot be repaired or rotated.
fn is_stream(path: &Path) -> bool {
    ["/dev/stdout", "/dev/stderr"]
        .map(Path::new)
        .contains(&path)
        || fs::metadata(path).is_ok_and(|found| !found.is_file())
}

pub(crate) fn open_locked(path: &Path) -> io::Result<File> {
    create_directory(directory_of(path))?;
    loop {
        let file = File::options()
            .create(true)
            .read(true)
            .append(true)
            .open(path)?;
        file.lock()?;
        // The previous holder of the lock may have rotated the file.
        let inode = file.metadata()?.ino();
        if fs::metadata(path).is_ok_and(|current| current.ino() == inode) {
            return Ok(file);
        }
    }
}

/// Creates a directory and its parents so that they survive a power cut.
fn create_directory(directory: &Path) -> io::Result<()> {
    let is_missing = |path: &&Path| !path.as_os_str().is_empty() && !path.exists();
    if !directory.try_exists()? {
        let missing: Vec<_> = directory.ancestors().take_while(is_missing).collect();
        fs::create_dir_all(directory)?;
        for created in missing {
            File::open(directory_of(created))?.sync_all()?;
        }
    }
    Ok(())
}

pub(crate) fn directory_of(path: &Path) -> &Path {
    path.parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_message_is_saved_and_removed() {
        for framing in [FileFraming::Lines, FileFraming::LengthPrefix] {
            let frame = |message: &[u8]| framing.frame(message).unwrap();
            for length in [1, 4, 5000] {
                let directory = tempfile::tempdir().unwrap();
                let path = directory.path().join("a");
                let torn = frame(&[b'x'; 6000])[..length].to_vec();
                fs::write(&path, [frame(b"one"), torn.clone()].concat()).unwrap();
                FileWriter::new(framing, None)
                    .append(&path, b"two")
                    .unwrap();
                assert_eq!(
                    fs::read(&path).unwrap(),
                    [frame(b"one"), frame(b"two")].concat()
                );
                assert_eq!(fs::read(path.with_extension("partial")).unwrap(), torn);
            }
        }
    }

    #[test]
    fn writers_that_share_a_file_rotate_it_at_the_limit() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("new/a");
        let rotation = || support::testing::decode("max_megabytes = 1").ok();
        let mut writers = [(); 2].map(|()| FileWriter::new(FileFraming::LengthPrefix, rotation()));
        for turn in 0..5 {
            writers[turn % 2].append(&path, &vec![1; 399_996]).unwrap();
        }
        let entries = fs::read_dir(directory_of(&path)).unwrap();
        let mut sizes: Vec<_> = entries
            .map(|entry| entry.unwrap().metadata().unwrap().len())
            .collect();
        sizes.sort_unstable();
        assert_eq!(sizes, [400_000, 800_000, 800_000]);
    }
}
