//! Resolves addresses to functions by scanning a binary's symbol tables in chunks, without keeping
//! them in memory.

use std::io;

use crate::{
    elf::{ElfFile, ElfSection, ElfSource, u16_at, u32_at, u64_at},
    go,
};

/// The size of a symbol entry, and the number of entries read at once.
const SYMBOL_BYTES: usize = 24;
const SYMBOLS_AT_ONCE: usize = 16 << 10;

/// Symbol types `STT_FUNC` and `STT_GNU_IFUNC`.
const FUNCTION: u8 = 2;
const INDIRECT_FUNCTION: u8 = 10;

/// A function's address range and name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FunctionSymbol {
    pub(crate) start: u64,
    pub(crate) end: u64,
    pub(crate) name: String,
}

/// Returns the functions at `addresses`, which must be sorted and unique.
pub(crate) fn find_functions(elf: &ElfFile, addresses: &[u64]) -> Vec<FunctionSymbol> {
    let mut functions = Vec::new();
    let mut missing = addresses.to_vec();
    // Go executables can have both kinds of table, and Go's own is smaller.
    merge_found(
        &mut missing,
        &mut functions,
        go::find_functions(elf, addresses).unwrap_or_default(),
    );
    for (table, names) in elf.symbols() {
        if missing.is_empty() {
            break;
        }
        let more = look_up(elf.source(), table, names, &missing).unwrap_or_default();
        merge_found(&mut missing, &mut functions, more);
    }
    functions
}

fn merge_found(
    missing: &mut Vec<u64>,
    functions: &mut Vec<FunctionSymbol>,
    more: Vec<FunctionSymbol>,
) {
    let is_in = |address: u64| {
        let after = more.partition_point(|function| function.start <= address);
        after > 0 && address < more[after - 1].end
    };
    missing.retain(|address| !is_in(*address));
    functions.extend(more);
}

/// A symbol that may contain an address.
#[derive(Clone, Copy)]
struct SymbolCandidate {
    start: u64,
    bytes: u64,
    /// Among aliases of a function, global names are preferred.
    is_local: bool,
    name: u32,
}

impl SymbolCandidate {
    fn beats(&self, other: Option<&Self>) -> bool {
        other.is_none_or(|other| {
            let rank = |candidate: &Self| (candidate.start, !candidate.is_local);
            rank(self) > rank(other)
        })
    }
}

/// Returns the matching functions of one table, sorted by address.
fn look_up(
    source: &ElfSource,
    table: &ElfSection,
    names: u64,
    addresses: &[u64],
) -> io::Result<Vec<FunctionSymbol>> {
    // For each address, the last function that starts after the previous address and at or before
    // this one.
    let mut nearest: Vec<Option<SymbolCandidate>> = vec![None; addresses.len()];
    let mut offset = table.offset;
    let end = table.offset.saturating_add(table.bytes);
    while offset < end {
        let length = (end - offset).min((SYMBOL_BYTES * SYMBOLS_AT_ONCE) as u64);
        let bytes = source.read(offset, length as usize)?;
        offset += length;
        for candidate in bytes.chunks_exact(SYMBOL_BYTES).filter_map(parse_function) {
            let at = addresses.partition_point(|address| *address < candidate.start);
            if let Some(nearest) = nearest.get_mut(at)
                && candidate.beats(nearest.as_ref())
            {
                *nearest = Some(candidate);
            }
        }
    }

    let mut functions: Vec<FunctionSymbol> = Vec::new();
    let mut last: Option<SymbolCandidate> = None;
    for (address, nearest) in addresses.iter().zip(nearest) {
        last = nearest.or(last);
        let Some(function) = last else {
            continue;
        };
        // Functions written in assembly may have no size.
        let end = match function.bytes {
            0 => address.saturating_add(1),
            bytes => function.start.saturating_add(bytes),
        };
        if *address < end && functions.last().is_none_or(|last| last.end <= *address) {
            functions.push(FunctionSymbol {
                start: function
                    .start
                    .max(functions.last().map_or(0, |last| last.end)),
                end,
                name: source.text(names.saturating_add(function.name.into()))?,
            });
        }
    }
    Ok(functions)
}

fn parse_function(symbol: &[u8]) -> Option<SymbolCandidate> {
    let kind = symbol[4] & 0xf;
    let is_function = matches!(kind, FUNCTION | INDIRECT_FUNCTION) && u16_at(symbol, 6)? != 0;
    is_function.then_some(SymbolCandidate {
        start: u64_at(symbol, 8)?,
        bytes: u64_at(symbol, 16)?,
        is_local: symbol[4] >> 4 == 0,
        name: u32_at(symbol, 0)?,
    })
}

#[cfg(test)]
mod tests {
    use std::{fs::File, io::Write};

    use super::*;

    /// Looks up addresses in a table of `(name, start, size, is_local)`.
    fn resolve_names(
        symbols: &[(&str, u64, u64, bool)],
        addresses: &[u64],
    ) -> Vec<(String, u64, u64)> {
        let mut table = Vec::new();
        let mut names = vec![0_u8];
        for (name, start, bytes, is_local) in symbols {
            table.extend((names.len() as u32).to_le_bytes());
            table.extend([FUNCTION | u8::from(!is_local) << 4, 0, 1, 0]);
            table.extend(start.to_le_bytes());
            table.extend(bytes.to_le_bytes());
            names.extend(name.bytes().chain([0]));
        }
        let flags = rustix::fs::MemfdFlags::CLOEXEC;
        let mut file = File::from(rustix::fs::memfd_create("test", flags).unwrap());
        let bytes = table.len() as u64;
        file.write_all(&[table, names].concat()).unwrap();
        let table = ElfSection::alone(bytes);
        let functions = look_up(&ElfSource::new(file, 0), &table, bytes, addresses).unwrap();
        let functions = functions.into_iter();
        functions
            .map(|function| (function.name, function.start, function.end))
            .collect()
    }

    #[test]
    fn resolves_addresses_to_functions() {
        let table = [
            ("late", 300, 50, false),
            ("alias", 100, 20, true),
            ("early", 100, 20, false),
            ("assembler", 200, 0, true),
        ];
        let functions = resolve_names(&table, &[99, 100, 119, 120, 210, 300, 349, 350]);
        let owned = |name: &str, start, end| (name.to_owned(), start, end);
        let expected = [
            owned("early", 100, 120),
            owned("assembler", 200, 211),
            owned("late", 300, 350),
        ];
        assert_eq!(functions, expected);
        assert!(resolve_names(&[], &[1]).is_empty());
    }
}
