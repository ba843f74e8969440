//! Symbolizes Go executables from their `pclntab`, which survives stripping.

use std::io;

use crate::{
    elf::{ElfFile, ElfSource, u32_at, u64_at},
    symbols::FunctionSymbol,
};

/// The table's magic numbers, named after the Go version that introduced them.
const GO_1_20: u32 = 0xffff_fff1;
const GO_1_18: u32 = 0xffff_fff0;
const GO_1_16: u32 = 0xffff_fffa;

/// Maximum number of functions. The largest programs have a few hundred thousand.
const FUNCTIONS_MAX: u64 = 4 << 20;

/// Returns the file offset of the table, if there is one.
pub(crate) fn find_table(elf: &ElfFile) -> Option<u64> {
    let names = [&b".gopclntab"[..], b".data.rel.ro.gopclntab"];
    let section = names.into_iter().find_map(|name| elf.section(name))?;
    Some(section.offset)
}

/// The parsed table header.
struct PclntabHeader {
    /// The file offset of the function table.
    functions: u64,
    names: u64,
    count: u64,
    /// The address that function entries are relative to.
    base: u64,
    /// The size of each of the two fields of a function entry.
    width: usize,
}

/// Returns the functions at the sorted `addresses`, or `None` if this is not a Go executable.
pub(crate) fn find_functions(elf: &ElfFile, addresses: &[u64]) -> Option<Vec<FunctionSymbol>> {
    let head = read_header(elf, find_table(elf)?)?;
    find_in(elf.source(), &head, addresses).ok()
}

fn read_header(elf: &ElfFile, table: u64) -> Option<PclntabHeader> {
    let bytes = elf.source().read(table, 72).ok()?;
    let word = |number: usize| u64_at(&bytes, 8 + 8 * number);
    let offset = |number: usize| table.checked_add(word(number)?);
    let count = word(0).filter(|count| *count <= FUNCTIONS_MAX)?;
    // Only 64-bit executables are supported.
    if bytes[7] != 8 {
        return None;
    }
    match u32_at(&bytes, 0)? {
        GO_1_18 | GO_1_20 => Some(PclntabHeader {
            functions: offset(7)?,
            names: offset(3)?,
            count,
            base: find_text_start(elf, word(2)?)?,
            width: 4,
        }),
        GO_1_16 => Some(PclntabHeader {
            functions: offset(6)?,
            names: offset(2)?,
            count,
            base: 0,
            width: 8,
        }),
        _ => None,
    }
}

/// Returns the start address of the Go code. If the linker left it to be filled in at load time, it
/// is the start of `.text`, unless C code comes first.
fn find_text_start(elf: &ElfFile, declared: u64) -> Option<u64> {
    match declared {
        0 if elf.section(b".init").is_some() => None,
        0 => Some(elf.section(b".text")?.address),
        declared => Some(declared),
    }
}

fn find_in(
    source: &ElfSource,
    head: &PclntabHeader,
    addresses: &[u64],
) -> io::Result<Vec<FunctionSymbol>> {
    // Each entry has a start address and a descriptor offset. The end address of the code follows
    // the last entry.
    let entry = 2 * head.width;
    let bytes = source.read(head.functions, head.count as usize * entry + head.width)?;
    let number = |at: usize| match head.width {
        4 => u32_at(&bytes, at).map(u64::from),
        _ => u64_at(&bytes, at),
    };
    let start =
        |index: usize| number(index * entry).map_or(u64::MAX, |at| at.saturating_add(head.base));
    let mut functions: Vec<FunctionSymbol> = Vec::new();
    for address in addresses {
        let mut first = 0;
        let mut behind = head.count as usize;
        while first < behind {
            let middle = first.midpoint(behind);
            if start(middle) <= *address {
                first = middle + 1
            } else {
                behind = middle
            }
        }

        let Some(index) = first.checked_sub(1) else {
            continue;
        };
        let begin = start(index);
        let end = start(index + 1);
        if *address >= end || functions.last().is_some_and(|last| last.start == begin) {
            continue;
        }

        let offset = number(index * entry + head.width).unwrap_or_default();
        let description = head.functions.saturating_add(offset);
        let name = source.read(description.saturating_add(head.width as u64), 4)?;
        let name = u32_at(&name, 0).unwrap_or_default();
        functions.push(FunctionSymbol {
            start: begin,
            end,
            name: source.text(head.names.saturating_add(name.into()))?,
        });
    }
    Ok(functions)
}
