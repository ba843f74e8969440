//! Names of functions in programs of Go, which have a table for their own use that nobody strips.

use std::io;

use crate::{
    elf::{Elf, Source, u32_at, u64_at},
    symbols::Function,
};

/// How the table begins, by the version of Go from which on it does.
const GO_1_20: u32 = 0xffff_fff1;
const GO_1_18: u32 = 0xffff_fff0;
const GO_1_16: u32 = 0xffff_fffa;

/// Functions that a program may have; the largest have some hundred thousand.
const FUNCTIONS_MAX: u64 = 4 << 20;

/// Where the table is in the file, if it is there.
pub(crate) fn table(elf: &Elf) -> Option<u64> {
    let names = [&b".gopclntab"[..], b".data.rel.ro.gopclntab"];
    let section = names.into_iter().find_map(|name| elf.section(name))?;
    Some(section.offset)
}

/// What the head of the table says.
struct Head {
    /// Where the functions' own places and descriptions begin, in the file.
    functions: u64,
    names: u64,
    count: u64,
    /// To what the places are relative.
    base: u64,
    /// Bytes of a place, and of where its description is.
    width: usize,
}

/// The functions at these addresses, which are in order; None if the program is not of Go.
pub(crate) fn find(elf: &Elf, addresses: &[u64]) -> Option<Vec<Function>> {
    let head = head(elf, table(elf)?)?;
    find_in(elf.source(), &head, addresses).ok()
}

fn head(elf: &Elf, table: u64) -> Option<Head> {
    let bytes = elf.source().read(table, 72).ok()?;
    let word = |number: usize| u64_at(&bytes, 8 + 8 * number);
    let offset = |number: usize| table.checked_add(word(number)?);
    let count = word(0).filter(|count| *count <= FUNCTIONS_MAX)?;
    // Pointers of 8 bytes are the only ones of programs of 64 bits.
    if bytes[7] != 8 {
        return None;
    }
    match u32_at(&bytes, 0)? {
        GO_1_18 | GO_1_20 => Some(Head {
            functions: offset(7)?,
            names: offset(3)?,
            count,
            base: base(elf, word(2)?)?,
            width: 4,
        }),
        GO_1_16 => Some(Head {
            functions: offset(6)?,
            names: offset(2)?,
            count,
            base: 0,
            width: 8,
        }),
        _ => None,
    }
}

/// Where the code begins. Where the linker leaves that to the start of the program, it is where the section
/// begins, unless there is code of C, which comes first.
fn base(elf: &Elf, said: u64) -> Option<u64> {
    match said {
        0 if elf.section(b".init").is_some() => None,
        0 => Some(elf.section(b".text")?.address),
        said => Some(said),
    }
}

fn find_in(source: &Source, head: &Head, addresses: &[u64]) -> io::Result<Vec<Function>> {
    // Each has its place and where its description is; behind the last stands where the code ends.
    let entry = 2 * head.width;
    let bytes = source.read(head.functions, head.count as usize * entry + head.width)?;
    let number = |at: usize| match head.width {
        4 => u32_at(&bytes, at).map(u64::from),
        _ => u64_at(&bytes, at),
    };
    let start = |index: usize| number(index * entry).map_or(u64::MAX, |at| at + head.base);
    let mut found: Vec<Function> = Vec::new();
    for address in addresses {
        let (mut first, mut behind) = (0, head.count as usize);
        while first < behind {
            let middle = first.midpoint(behind);
            match start(middle) <= *address {
                true => first = middle + 1,
                false => behind = middle,
            }
        }
        let Some(index) = first.checked_sub(1) else {
            continue;
        };
        let (begin, end) = (start(index), start(index + 1));
        if *address >= end || found.last().is_some_and(|last| last.start == begin) {
            continue;
        }
        let description = head.functions + number(index * entry + head.width).unwrap_or_default();
        let name = source.read(description + head.width as u64, 4)?;
        let name = u32_at(&name, 0).unwrap_or_default();
        found.push(Function {
            start: begin,
            end,
            name: source.text(head.names + u64::from(name))?,
        });
    }
    Ok(found)
}
