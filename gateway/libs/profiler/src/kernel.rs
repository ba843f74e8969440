//! Symbolizes kernel addresses.

use std::{
    fs::File,
    io::{BufRead, BufReader},
    sync::Arc,
};

/// The kernel's symbol list.
const SYMBOLS: &str = "/proc/kallsyms";

/// Number of uses between reloads of the list. Modules come and go, but a reload costs tens of
/// milliseconds.
const USES: u32 = 40;

/// The kernel's symbols, stored compactly in one index and one string.
#[derive(Debug, Default)]
pub(crate) struct KernelSymbols {
    /// Each function's start address and the end of its name in `names`, sorted by address.
    functions: Vec<(u64, u32)>,
    names: String,
    uses: u32,
}

impl KernelSymbols {
    /// Reloads the list if that is due. Call before looking up names.
    pub(crate) fn refresh(&mut self) {
        if self.uses.is_multiple_of(USES)
            && let Ok(file) = File::open(SYMBOLS)
        {
            self.load(BufReader::new(file));
        }
        self.uses += 1;
    }

    fn load(&mut self, list: impl BufRead) {
        let mut found: Vec<(u64, String)> = Vec::new();
        for line in list.lines().map_while(Result::ok) {
            let mut words = line.split_ascii_whitespace();
            let (Some(address), Some(kind), Some(name)) =
                (words.next(), words.next(), words.next())
            else {
                continue;
            };
            // Without permission, every address reads as zero.
            let address = u64::from_str_radix(address, 16).unwrap_or_default();
            if matches!(kind, "t" | "T" | "w" | "W") && address != 0 {
                found.push((address, name.to_owned()));
            }
        }
        found.sort_by_key(|(address, _)| *address);
        found.dedup_by_key(|(address, _)| *address);
        self.names = String::with_capacity(found.iter().map(|(_, name)| name.len()).sum());
        self.functions = Vec::with_capacity(found.len());
        for (address, name) in found {
            self.names.push_str(&name);
            self.functions.push((address, self.names.len() as u32));
        }
    }

    /// Returns the name of the function at `address`.
    pub(crate) fn name(&self, address: u64) -> Option<Arc<str>> {
        let behind = self
            .functions
            .partition_point(|(start, _)| *start <= address);
        let at = behind.checked_sub(1)?;
        let from = at
            .checked_sub(1)
            .map_or(0, |before| self.functions[before].1);
        let name = &self.names[from as usize..self.functions[at].1 as usize];
        Some(name.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_names_by_address() {
        let mut kernel = KernelSymbols::default();
        let list =
            "ffff2000 T second\nffff1000 t first\nffff1800 D data\nffff3000 t third\t[ext4]\n";
        kernel.load(list.as_bytes());
        let name = |address| kernel.name(address).map(|name| name.to_string());
        assert_eq!(name(0xffff0fff), None);
        assert_eq!(name(0xffff1900).as_deref(), Some("first"));
        assert_eq!(name(0xffff2000).as_deref(), Some("second"));
        assert_eq!(name(0xffff4000).as_deref(), Some("third"));
    }

    #[test]
    fn hidden_addresses_yield_no_names() {
        let mut kernel = KernelSymbols::default();
        kernel.load(&b"0000000000000000 T first\n0000000000000000 T second\n"[..]);
        assert_eq!(kernel.name(0xffff1000), None);
    }
}
