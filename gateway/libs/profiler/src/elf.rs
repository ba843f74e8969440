//! Programs and libraries as files, of which only the pieces are read that are wanted: the tables of a
//! large program have hundreds of megabytes.

use std::{
    fs::{File, Metadata},
    io,
    os::unix::fs::FileExt,
};

/// Sections and segments that a file may have.
const TABLE_MAX: usize = 4096;

/// Bytes of a name.
const NAME_BYTES_MAX: usize = 4096;

/// Bytes of a note that identifies a build.
const BUILD_ID_BYTES_MAX: usize = 64;

/// Kinds of sections and segments.
const SYMBOLS: u32 = 2;
const NOTES: u32 = 7;
const DYNAMIC_SYMBOLS: u32 = 11;
const EMPTY: u32 = 8;
const LOADED: u32 = 1;

/// Where bytes are read.
#[derive(Debug)]
pub(crate) struct Source {
    file: File,
    /// Where the file that is meant begins in this one.
    base: u64,
}

/// A file of 64 bits in the order of this machine's bytes.
#[derive(Debug)]
pub(crate) struct Elf {
    source: Source,
    sections: Vec<Section>,
    /// The segments that can be executed.
    pub(crate) segments: Vec<Segment>,
}

/// A section.
#[derive(Clone, Debug)]
pub(crate) struct Section {
    name: Vec<u8>,
    kind: u32,
    /// Where it is in memory, as the file has it.
    pub(crate) address: u64,
    pub(crate) offset: u64,
    pub(crate) bytes: u64,
    /// The section that belongs to it: the names of symbols.
    link: usize,
}

/// A part of the file that is loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Segment {
    pub(crate) address: u64,
    pub(crate) offset: u64,
    pub(crate) bytes: u64,
}

#[cfg(test)]
impl Section {
    /// A table of so many bytes at the beginning of a file.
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

impl Source {
    pub(crate) fn new(file: File, base: u64) -> Self {
        Self { file, base }
    }

    /// What the system says of the file.
    pub(crate) fn metadata(&self) -> io::Result<Metadata> {
        self.file.metadata()
    }

    /// Reads so many bytes, or fails.
    pub(crate) fn read(&self, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        self.file.read_exact_at(&mut bytes, self.at(offset)?)?;
        Ok(bytes)
    }

    /// The text that begins there, up to its zero.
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

impl Elf {
    /// Reads what a file says of its parts. None if it is no such file.
    pub(crate) fn open(source: Source) -> Option<Self> {
        let head = source.read(0, 64).ok()?;
        // 64 bits, the little end first.
        if !head.starts_with(b"\x7fELF\x02\x01") {
            return None;
        }
        let table = |offset: u64, size: u16, count: u16, least: usize| {
            let (size, count) = (usize::from(size), usize::from(count));
            if size < least || count > TABLE_MAX {
                return None;
            }
            let bytes = source.read(offset, size * count).ok()?;
            Some(bytes.chunks(size).map(<[u8]>::to_vec).collect::<Vec<_>>())
        };
        let (segments, sections) = (u64_at(&head, 32)?, u64_at(&head, 40)?);
        let number = |at| u16_at(&head, at);
        let segments = table(segments, number(54)?, number(56)?, 56).unwrap_or_default();
        // What is in memory alone has no sections to speak of.
        let sections = table(sections, number(58)?, number(60)?, 64).unwrap_or_default();
        let segments = segments.iter().filter_map(|entry| segment(entry)).collect();
        let mut sections: Vec<(u32, Section)> =
            sections.iter().filter_map(|entry| section(entry)).collect();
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

    pub(crate) fn source(&self) -> &Source {
        &self.source
    }

    pub(crate) fn section(&self, name: &[u8]) -> Option<&Section> {
        let mut sections = self.sections.iter();
        sections.find(|section| section.name == name && section.kind != EMPTY)
    }

    /// The tables of symbols, the fullest first, each with where its names are.
    pub(crate) fn symbols(&self) -> impl Iterator<Item = (&Section, u64)> {
        let tables = self.of_kind(SYMBOLS).chain(self.of_kind(DYNAMIC_SYMBOLS));
        tables.filter_map(|table| Some((table, self.sections.get(table.link)?.offset)))
    }

    fn of_kind(&self, kind: u32) -> impl Iterator<Item = &Section> {
        let sections = self.sections.iter();
        sections.filter(move |section| section.kind == kind)
    }

    /// What tells this build from all others.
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
                Some(id.iter().map(|byte| format!("{byte:02x}")).collect())
            })
    }

    /// The name of the file with what was stripped from this one.
    pub(crate) fn debug_link(&self) -> Option<String> {
        let section = self.section(b".gnu_debuglink")?;
        let name = self.source.text(section.offset).ok()?;
        (!name.is_empty() && !name.contains('/')).then_some(name)
    }
}

fn segment(entry: &[u8]) -> Option<Segment> {
    const EXECUTABLE: u32 = 1;
    let is_code = u32_at(entry, 0)? == LOADED && u32_at(entry, 4)? & EXECUTABLE != 0;
    is_code.then_some(Segment {
        offset: u64_at(entry, 8)?,
        address: u64_at(entry, 16)?,
        bytes: u64_at(entry, 32)?,
    })
}

/// A section with where its name is among the names.
fn section(entry: &[u8]) -> Option<(u32, Section)> {
    let section = Section {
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
    fn this_test_knows_itself() {
        let file = File::open(std::env::current_exe().unwrap()).unwrap();
        let elf = Elf::open(Source::new(file, 0)).unwrap();
        assert!(elf.section(b".text").is_some_and(|text| text.bytes > 0));
        assert!(elf.section(b".eh_frame").is_some());
        assert_eq!(elf.segments.len(), 1);
        assert!(elf.symbols().next().is_some());
    }

    #[test]
    fn other_files_are_none() {
        for bytes in [&b""[..], b"#!/bin/sh\n", &[0x7f; 200], b"\x7fELF\x02\x01"] {
            let mut file = tempfile();
            io::Write::write_all(&mut file, bytes).unwrap();
            assert!(Elf::open(Source::new(file, 0)).is_none());
        }
    }

    fn tempfile() -> File {
        let flags = rustix::fs::MemfdFlags::CLOEXEC;
        rustix::fs::memfd_create("test", flags).unwrap().into()
    }
}
