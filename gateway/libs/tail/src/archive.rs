//! The text of a file, which may be packed.

use std::{
    io::{self, ErrorKind, Read},
    sync::Arc,
};

use bzip2::read::MultiBzDecoder;
use flate2::read::{MultiGzDecoder, ZlibDecoder};

use crate::{Disk, place};

/// How archives are packed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// RFC 1952.
    Gzip,
    /// RFC 1950.
    Zlib,
    /// bzip2.
    Bzip2,
    /// RFC 8878.
    Zstandard,
    /// In a way that is known by its mark alone.
    Other,
}

/// What archives begin with that cannot be unpacked: xz, LZ4, zip, compress, 7-Zip, lzip, lzop, LZMA, RAR, and a packed
/// tar.
const OTHER_MARKS: [&[u8]; 10] = [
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

/// Bytes that are unpacked at once where they are passed by.
const SKIP_BYTES: usize = 64 << 10;

impl Format {
    /// What files with such a name are packed as.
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

    /// Whether a file with these first bytes may be packed so. It needs some that are not there yet if it is empty.
    pub(crate) fn may_begin(self, head: &[u8]) -> bool {
        let marks: &[&[u8]] = match self {
            Self::Gzip => &[b"\x1f\x8b"],
            Self::Zlib => &[b"\x78\x01", b"\x78\x5e", b"\x78\x9c", b"\x78\xda"],
            Self::Bzip2 => &[b"BZh"],
            Self::Zstandard => &[b"\x28\xb5\x2f\xfd"],
            Self::Other => &OTHER_MARKS,
        };
        marks
            .iter()
            .any(|mark| head.starts_with(mark) || mark.starts_with(head))
    }
}

/// The text of an open file.
pub(crate) struct Text<D: Disk> {
    disk: Arc<D>,
    file: Arc<D::File>,
    packed: Option<Packed>,
}

/// An archive, which can only be unpacked from its beginning on.
struct Packed {
    format: Format,
    reader: Option<Box<dyn Read + Send>>,
    /// Bytes that the reader has given.
    offset: u64,
    /// Whether the archive has an end, and it was reached.
    is_whole: bool,
}

/// What tells whether a text is another one up to some place.
pub(crate) struct Around {
    pub(crate) head: Vec<u8>,
    pub(crate) tail: Vec<u8>,
    /// [`crate::Place::line`].
    pub(crate) line: u64,
}

impl<D: Disk> Text<D> {
    pub(crate) fn new(disk: Arc<D>, file: D::File, format: Option<Format>) -> Self {
        let packed = format.map(|format| Packed {
            format,
            reader: None,
            offset: 0,
            is_whole: false,
        });
        Self {
            disk,
            file: Arc::new(file),
            packed,
        }
    }

    pub(crate) fn file(&self) -> &D::File {
        &self.file
    }

    pub(crate) fn is_packed(&self) -> bool {
        self.packed.is_some()
    }

    /// Whether no more can come: it is an archive of which all was read.
    pub(crate) fn is_whole(&self) -> bool {
        self.packed.as_ref().is_some_and(|packed| packed.is_whole)
    }

    /// Whether the next bytes come from where an archive is being unpacked, and not from the disk.
    pub(crate) fn is_under_way(&self, offset: u64) -> bool {
        let packed = self.packed.as_ref();
        packed.is_some_and(|packed| packed.reader.is_some() && packed.offset == offset)
    }

    /// Bytes at an offset, as many as there are up to a number. An archive that has no end yet has
    /// those that can be unpacked.
    ///
    /// # Errors
    /// If they cannot be read or unpacked.
    pub(crate) fn read(&mut self, offset: u64, most: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; most];
        let count = match &mut self.packed {
            Some(packed) => packed.read(&self.disk, &self.file, offset, &mut bytes)?,
            None => fill(&mut bytes, |at, into| {
                self.disk.read(&self.file, offset + at as u64, into)
            })?,
        };
        bytes.truncate(count);
        Ok(bytes)
    }

    /// Where the next bytes are behind an offset that are not in a hole.
    pub(crate) fn next_data(&self, offset: u64) -> u64 {
        self.disk.next_data(&self.file, offset)
    }

    /// What a place in it is known by; nothing if it is not that long.
    ///
    /// # Errors
    /// If it cannot be read or unpacked.
    pub(crate) fn around(&mut self, offset: u64) -> io::Result<Option<Around>> {
        let (head, tail) = place::lengths(offset);
        let around = Around {
            head: self.read(0, head)?,
            tail: self.read(offset - tail as u64, tail)?,
            line: 0,
        };
        let is_there = around.head.len() == head && around.tail.len() == tail;
        Ok(is_there.then_some(around))
    }

    /// Lets go of what unpacking takes.
    pub(crate) fn rest(&mut self) {
        if let Some(packed) = &mut self.packed {
            packed.reader = None;
        }
    }
}

impl Packed {
    fn read<D: Disk>(
        &mut self,
        disk: &Arc<D>,
        file: &Arc<D::File>,
        offset: u64,
        into: &mut [u8],
    ) -> io::Result<usize> {
        if self.reader.is_none() || self.offset > offset {
            let file = Stream {
                disk: disk.clone(),
                file: file.clone(),
                offset: 0,
            };
            self.offset = 0;
            self.is_whole = false;
            self.reader = Some(match self.format {
                Format::Gzip => Box::new(MultiGzDecoder::new(file)),
                Format::Zlib => Box::new(ZlibDecoder::new(file)),
                Format::Bzip2 => Box::new(MultiBzDecoder::new(file)),
                Format::Zstandard => Box::new(zstd::Decoder::new(file)?),
                Format::Other => {
                    let why = "it is packed in a way that is not known here";
                    return Err(io::Error::new(ErrorKind::Unsupported, why));
                }
            });
        }
        let mut passed_by = [0; SKIP_BYTES];
        while self.offset < offset {
            let left = usize::try_from(offset - self.offset).unwrap_or(SKIP_BYTES);
            if self.unpack(&mut passed_by[..left.min(SKIP_BYTES)])? == 0 {
                return Ok(0);
            }
        }
        fill(into, |_, into| self.unpack(into))
    }

    fn unpack(&mut self, into: &mut [u8]) -> io::Result<usize> {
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
            // It is still being written: what is there was unpacked.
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

/// Reads until there is nothing more. An error counts only where nothing was read before it.
fn fill(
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

/// The bytes of a file one after the other.
struct Stream<D: Disk> {
    disk: Arc<D>,
    file: Arc<D::File>,
    offset: u64,
}

impl<D: Disk> Read for Stream<D> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.disk.read(&self.file, self.offset, into)?;
        self.offset += count as u64;
        Ok(count)
    }
}
