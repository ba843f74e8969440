//! Reads ELF files on demand, because the tables of a large executable take hundreds of megabytes.

use data_encoding::HEXLOWER;

use std::{
    fs::{File, Metadata},
    io,
    os::unix::fs::FileExt,
};

/// Maximum number of sections or segments.
const TABLE_MAX: usize = 4096;

/// Maximum length of a name.
const NAME_BYTES_MAX: usize = 4096;

/// Maximum length of a build ID.
const BUILD_ID_BYTES_MAX: usize = 64;

/// Section and segment types.
const SYMBOLS: u32 = 2;
const NOTES: u32 = 7;
const DYNAMIC_SYMBOLS: u32 = 11;
const EMPTY: u32 = 8;
const LOADED: u32 = 1;

/// A file that contains an ELF image.
#[derive(Debug)]
pub(crate) struct ElfSource {
    file: File,
    /// The offset of the image within the file.
    base: u64,
}

/// A 64-bit little-endian ELF file.
#[derive(Debug)]
pub(crate) struct ElfFile {
    source: ElfSource,
    sections: Vec<ElfSection>,
    /// The executable segments.
    pub(crate) segments: Vec<ElfSegment>,
}

/// A section header.
#[derive(Clone, Debug)]
pub(crate) struct ElfSection {
    name: Vec<u8>,
    kind: u32,
    /// The virtual address.
    pub(crate) address: u64,
    pub(crate) offset: u64,
    pub(crate) bytes: u64,
    /// The index of the linked section. For a symbol table, that is its string table.
    link: usize,
}

/// A loadable segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ElfSegment {
    pub(crate) address: u64,
    pub(crate) offset: u64,
    pub(crate) bytes: u64,
}

#[cfg(test)]
impl ElfSection {
    /// Creates a symbol table of this size at the start of a file.
    pub(crate) fn alone(bytes: u64) -> Self {
        Self {
            name: Vec::new(),
            kind: SYMBOLS,
            address: 0,
            offset: 0,
            bytes,
            link: 0,
        }
    }
}

impl ElfSource {
    pub(crate) fn new(file: File, base: u64) -> Self {
        Self { file, base }
    }

    /// Returns the file's metadata.
    pub(crate) fn metadata(&self) -> io::Result<Metadata> {
        self.file.metadata()
    }

    /// Reads exactly `length` bytes.
    pub(crate) fn read(&self, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        self.file.read_exact_at(&mut bytes, self.at(offset)?)?;
        Ok(bytes)
    }

    /// Reads the NUL-terminated string at `offset`.
    pub(crate) fn text(&self, offset: u64) -> io::Result<String> {
        let mut text = Vec::new();
        let mut piece = [0; 128];
        while text.len() < NAME_BYTES_MAX {
            let at = self.at(offset + text.len() as u64)?;
            let length = self.file.read_at(&mut piece, at)?;
            let piece = &piece[..length];
            let end = piece.iter().position(|byte| *byte == 0);
            text.extend(&piece[..end.unwrap_or(length)]);
            if end.is_some() || length == 0 {
                break;
            }
        }
        Ok(String::from_utf8_lossy(&text).into_owned())
    }

    fn at(&self, offset: u64) -> io::Result<u64> {
        let at = self.base.checked_add(offset);
        at.ok_or_else(|| io::ErrorKind::InvalidData.into())
    }
}

impl ElfFile {
    /// Reads the headers. Returns `None` if the file is not a supported ELF file.
    pub(crate) fn open(source: ElfSource) -> Option<Self> {
        let head = source.read(0, 64).ok()?;
        // 64-bit, little-endian.
        if !head.starts_with(b"\x7fELF\x02\x01") {
            return None;
        }

        let table = |offset: u64, size: u16, count: u16, least: usize| {
            let size = usize::from(size);
            let count = usize::from(count);
            if size < least || count > TABLE_MAX {
                return None;
            }
            let bytes = source.read(offset, size * count).ok()?;
            Some(bytes.chunks(size).map(<[u8]>::to_vec).collect::<Vec<_>>())
        };

        let segments = u64_at(&head, 32)?;
        let sections = u64_at(&head, 40)?;
        let number = |at| u16_at(&head, at);
        let segments = table(segments, number(54)?, number(56)?, 56).unwrap_or_default();
        // An in-memory image may have no section headers.
        let sections = table(sections, number(58)?, number(60)?, 64).unwrap_or_default();
        let segments = segments
            .iter()
            .filter_map(|entry| parse_segment(entry))
            .collect();

        let mut sections: Vec<(u32, ElfSection)> = sections
            .iter()
            .filter_map(|entry| parse_section(entry))
            .collect();
        if let Some((_, names)) = sections.get(usize::from(number(62)?)) {
            let names = names.offset;
            for (name, section) in &mut sections {
                let name = source.text(names + u64::from(*name)).unwrap_or_default();
                section.name = name.into_bytes();
            }
        }
        let sections = sections.into_iter().map(|(_, section)| section).collect();

        Some(Self {
            source,
            sections,
            segments,
        })
    }

    pub(crate) fn source(&self) -> &ElfSource {
        &self.source
    }

    pub(crate) fn section(&self, name: &[u8]) -> Option<&ElfSection> {
        let mut sections = self.sections.iter();
        sections.find(|section| section.name == name && section.kind != EMPTY)
    }

    /// Returns the symbol tables, most complete first, each with the offset of its string table.
    pub(crate) fn symbols(&self) -> impl Iterator<Item = (&ElfSection, u64)> {
        let tables = self.of_kind(SYMBOLS).chain(self.of_kind(DYNAMIC_SYMBOLS));
        tables.filter_map(|table| Some((table, self.sections.get(table.link)?.offset)))
    }

    fn of_kind(&self, kind: u32) -> impl Iterator<Item = &ElfSection> {
        let sections = self.sections.iter();
        sections.filter(move |section| section.kind == kind)
    }

    /// Returns the GNU build ID in hexadecimal.
    pub(crate) fn build_id(&self) -> Option<String> {
        self.of_kind(NOTES)
            .filter(|section| section.name == b".note.gnu.build-id")
            .find_map(|section| {
                let head = self.source.read(section.offset, 16).ok()?;
                let length = u32_at(&head, 4)? as usize;
                if &head[12..] != b"GNU\0" || length > BUILD_ID_BYTES_MAX {
                    return None;
                }
                let id = self.source.read(section.offset + 16, length).ok()?;
                Some(HEXLOWER.encode(&id))
            })
    }

    /// Returns the name of the separate debug file.
    pub(crate) fn debug_link(&self) -> Option<String> {
        let section = self.section(b".gnu_debuglink")?;
        let name = self.source.text(section.offset).ok()?;
        (!name.is_empty() && !name.contains('/')).then_some(name)
    }
}

fn parse_segment(entry: &[u8]) -> Option<ElfSegment> {
    const EXECUTABLE: u32 = 1;
    let is_code = u32_at(entry, 0)? == LOADED && u32_at(entry, 4)? & EXECUTABLE != 0;
    is_code.then_some(ElfSegment {
        offset: u64_at(entry, 8)?,
        address: u64_at(entry, 16)?,
        bytes: u64_at(entry, 32)?,
    })
}

/// Parses a section header and returns it with the offset of its name.
fn parse_section(entry: &[u8]) -> Option<(u32, ElfSection)> {
    let section = ElfSection {
        name: Vec::new(),
        kind: u32_at(entry, 4)?,
        address: u64_at(entry, 16)?,
        offset: u64_at(entry, 24)?,
        bytes: u64_at(entry, 32)?,
        link: u32_at(entry, 40)? as usize,
    };
    Some((u32_at(entry, 0)?, section))
}

pub(crate) fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    let bytes = bytes.get(at..)?.first_chunk()?;
    Some(u16::from_le_bytes(*bytes))
}

pub(crate) fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    let bytes = bytes.get(at..)?.first_chunk()?;
    Some(u32::from_le_bytes(*bytes))
}

pub(crate) fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    let bytes = bytes.get(at..)?.first_chunk()?;
    Some(u64::from_le_bytes(*bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_the_test_executable() {
        let file = File::open(std::env::current_exe().unwrap()).unwrap();
        let elf = ElfFile::open(ElfSource::new(file, 0)).unwrap();
        assert!(elf.section(b".text").is_some_and(|text| text.bytes > 0));
        assert!(elf.section(b".eh_frame").is_some());
        assert_eq!(elf.segments.len(), 1);
        assert!(elf.symbols().next().is_some());
    }

    #[test]
    fn rejects_files_that_are_not_elf() {
        for bytes in [&b""[..], b"#!/bin/sh\n", &[0x7f; 200], b"\x7fELF\x02\x01"] {
            let mut file = tempfile();
            io::Write::write_all(&mut file, bytes).unwrap();
            assert!(ElfFile::open(ElfSource::new(file, 0)).is_none());
        }
    }

    fn tempfile() -> File {
        let flags = rustix::fs::MemfdFlags::CLOEXEC;
        rustix::fs::memfd_create("test", flags).unwrap().into()
    }
}
