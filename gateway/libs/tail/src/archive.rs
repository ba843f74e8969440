//! Reads the contents of a plain or compressed file.

use std::{
    io::{self, ErrorKind, Read},
    sync::Arc,
};

use bzip2::read::MultiBzDecoder;
use flate2::read::{MultiGzDecoder, ZlibDecoder};

use crate::{FileSystem, position};

/// A compression format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArchiveFormat {
    /// RFC 1952.
    Gzip,
    /// RFC 1950.
    Zlib,
    /// bzip2.
    Bzip2,
    /// RFC 8878.
    Zstandard,
    /// A format that is recognized but not supported.
    Other,
}

/// Magic bytes of unsupported formats: xz, LZ4, zip, compress, 7-Zip, lzip, lzop, LZMA, RAR and
/// gzipped tar.
const UNSUPPORTED_MAGIC: [&[u8]; 10] = [
    b"\xfd7zX",
    b"\x04\x22\x4d\x18",
    b"PK\x03\x04",
    b"\x1f\x9d",
    b"7z\xbc\xaf",
    b"LZIP",
    b"\x89LZO",
    b"\x5d\0\0",
    b"Rar!",
    b"\x1f\x8b",
];

/// Chunk size for skipping decompressed data.
const SKIP_BYTES: usize = 64 << 10;

impl ArchiveFormat {
    /// Returns the format that a file extension indicates.
    pub(crate) fn of_extension(extension: &str) -> Option<Self> {
        match extension {
            "gz" => Some(Self::Gzip),
            "z" | "zlib" => Some(Self::Zlib),
            "bz2" => Some(Self::Bzip2),
            "zst" => Some(Self::Zstandard),
            "xz" | "lz4" | "zip" | "Z" | "7z" | "lz" | "lzo" | "lzma" | "rar" | "tgz" => {
                Some(Self::Other)
            }
            _ => None,
        }
    }

    /// Whether `head` is consistent with this format's magic bytes. A file that is still too short
    /// to tell matches.
    pub(crate) fn may_begin(self, head: &[u8]) -> bool {
        let marks: &[&[u8]] = match self {
            Self::Gzip => &[b"\x1f\x8b"],
            Self::Zlib => &[b"\x78\x01", b"\x78\x5e", b"\x78\x9c", b"\x78\xda"],
            Self::Bzip2 => &[b"BZh"],
            Self::Zstandard => &[b"\x28\xb5\x2f\xfd"],
            Self::Other => &UNSUPPORTED_MAGIC,
        };
        marks
            .iter()
            .any(|mark| head.starts_with(mark) || mark.starts_with(head))
    }
}

/// The contents of an open file, decompressed if necessary.
pub(crate) struct DecompressingReader<D: FileSystem> {
    disk: Arc<D>,
    file: Arc<D::File>,
    decompressor: Option<Decompressor>,
}

/// The state of a decompressor, which can only read forward from the start.
struct Decompressor {
    format: ArchiveFormat,
    reader: Option<Box<dyn Read + Send>>,
    /// Number of decompressed bytes read so far.
    offset: u64,
    /// Whether the end of the compressed stream was reached.
    is_whole: bool,
}

/// The bytes that identify a file's contents up to a position.
pub(crate) struct FileFingerprint {
    pub(crate) head: Vec<u8>,
    pub(crate) tail: Vec<u8>,
    /// [`crate::ReadPosition::line`].
    pub(crate) line: u64,
}

impl<D: FileSystem> DecompressingReader<D> {
    pub(crate) fn new(disk: Arc<D>, file: D::File, format: Option<ArchiveFormat>) -> Self {
        let decompressor = format.map(|format| Decompressor {
            format,
            reader: None,
            offset: 0,
            is_whole: false,
        });
        Self {
            disk,
            file: Arc::new(file),
            decompressor,
        }
    }

    pub(crate) fn file(&self) -> &D::File {
        &self.file
    }

    pub(crate) fn is_compressed(&self) -> bool {
        self.decompressor.is_some()
    }

    /// Whether the file is compressed and was read completely, so that no more data can follow.
    pub(crate) fn is_whole(&self) -> bool {
        self.decompressor
            .as_ref()
            .is_some_and(|decompressor| decompressor.is_whole)
    }

    /// Whether a read at `offset` continues the current decompression stream.
    pub(crate) fn is_streaming_at(&self, offset: u64) -> bool {
        let decompressor = self.decompressor.as_ref();
        decompressor.is_some_and(|decompressor| {
            decompressor.reader.is_some() && decompressor.offset == offset
        })
    }

    /// Reads up to `most` bytes at `offset`. An incomplete compressed file yields what can be
    /// decompressed so far.
    ///
    /// # Errors
    /// If reading or decompressing fails.
    pub(crate) fn read(&mut self, offset: u64, most: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; most];
        let count = match &mut self.decompressor {
            Some(decompressor) => decompressor.read(&self.disk, &self.file, offset, &mut bytes)?,
            None => read_fully(&mut bytes, |at, into| {
                self.disk.read(&self.file, offset + at as u64, into)
            })?,
        };
        bytes.truncate(count);
        Ok(bytes)
    }

    /// Returns the first offset at or after `offset` that is not in a hole.
    pub(crate) fn next_data(&self, offset: u64) -> u64 {
        self.disk.next_data(&self.file, offset)
    }

    /// Reads the bytes that identify the position `offset`, or `None` if the file is shorter.
    ///
    /// # Errors
    /// If reading or decompressing fails.
    pub(crate) fn around(&mut self, offset: u64) -> io::Result<Option<FileFingerprint>> {
        let (head, tail) = position::hashed_lengths(offset);
        let around = FileFingerprint {
            head: self.read(0, head)?,
            tail: self.read(offset - tail as u64, tail)?,
            line: 0,
        };
        let is_complete = around.head.len() == head && around.tail.len() == tail;
        Ok(is_complete.then_some(around))
    }

    /// Releases the decompressor.
    pub(crate) fn rest(&mut self) {
        if let Some(decompressor) = &mut self.decompressor {
            decompressor.reader = None;
        }
    }
}

impl Decompressor {
    fn read<D: FileSystem>(
        &mut self,
        disk: &Arc<D>,
        file: &Arc<D::File>,
        offset: u64,
        into: &mut [u8],
    ) -> io::Result<usize> {
        if self.reader.is_none() || self.offset > offset {
            let file = FileStream {
                disk: disk.clone(),
                file: file.clone(),
                offset: 0,
            };
            self.offset = 0;
            self.is_whole = false;
            self.reader = Some(match self.format {
                ArchiveFormat::Gzip => Box::new(MultiGzDecoder::new(file)),
                ArchiveFormat::Zlib => Box::new(ZlibDecoder::new(file)),
                ArchiveFormat::Bzip2 => Box::new(MultiBzDecoder::new(file)),
                ArchiveFormat::Zstandard => Box::new(zstd::Decoder::new(file)?),
                ArchiveFormat::Other => {
                    let message = "unsupported compression format";
                    return Err(io::Error::new(ErrorKind::Unsupported, message));
                }
            });
        }

        let mut passed_by = [0; SKIP_BYTES];
        while self.offset < offset {
            let left = usize::try_from(offset - self.offset).unwrap_or(SKIP_BYTES);
            if self.decompress(&mut passed_by[..left.min(SKIP_BYTES)])? == 0 {
                return Ok(0);
            }
        }
        read_fully(into, |_, into| self.decompress(into))
    }

    fn decompress(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let Some(reader) = &mut self.reader else {
            return Ok(0);
        };
        match reader.read(into) {
            Ok(0) => {
                self.is_whole = !into.is_empty();
                Ok(0)
            }
            Ok(count) => {
                self.offset += count as u64;
                Ok(count)
            }
            // The file is still being written, and everything present was decompressed.
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                self.reader = None;
                Ok(0)
            }
            Err(error) => {
                self.reader = None;
                Err(error)
            }
        }
    }
}

/// Fills `into` until the end of the data. An error is returned only if nothing was read.
fn read_fully(
    into: &mut [u8],
    mut read: impl FnMut(usize, &mut [u8]) -> io::Result<usize>,
) -> io::Result<usize> {
    let mut count = 0;
    while count < into.len() {
        match read(count, &mut into[count..]) {
            Ok(0) => break,
            Ok(more) => count += more,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) if count == 0 => return Err(error),
            Err(_) => break,
        }
    }
    Ok(count)
}

/// A sequential reader over a file.
struct FileStream<D: FileSystem> {
    disk: Arc<D>,
    file: Arc<D::File>,
    offset: u64,
}

impl<D: FileSystem> Read for FileStream<D> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.disk.read(&self.file, self.offset, into)?;
        self.offset += count as u64;
        Ok(count)
    }
}
