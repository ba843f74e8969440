//! The symbol table of a remote write 2.0 request.

use std::hash::{BuildHasher, RandomState};
use std::ops::Range;

use hashbrown::HashTable;

/// A string interner. Reusing one avoids allocations.
#[derive(Clone, Debug, Default)]
pub(super) struct SymbolTable {
    text: String,
    ranges: Vec<Range<usize>>,
    index: HashTable<u32>,
    /// Randomly seeded, so that crafted labels cannot cause hash collisions.
    hasher: RandomState,
}

impl SymbolTable {
    /// Removes all symbols except the empty string at index 0.
    pub(super) fn clear(&mut self) {
        self.text.clear();
        self.ranges.clear();
        self.index.clear();
        self.ranges.push(0..0);
    }

    /// Interns a string and returns its index.
    pub(super) fn intern(&mut self, text: &str) -> u32 {
        if text.is_empty() {
            return 0;
        }
        let hash = self.hasher.hash_one(text);
        let text_at = |symbol: u32| &self.text[self.ranges[symbol as usize].clone()];
        if let Some(symbol) = self.index.find(hash, |symbol| text_at(*symbol) == text) {
            return *symbol;
        }

        let symbol = self.ranges.len() as u32;
        let start = self.text.len();
        self.text.push_str(text);
        self.ranges.push(start..self.text.len());
        let text = &self.text;
        let ranges = &self.ranges;
        let hasher = &self.hasher;
        self.index.insert_unique(hash, symbol, |symbol| {
            hasher.hash_one(&text[ranges[*symbol as usize].clone()])
        });
        symbol
    }

    /// Iterates over the symbols in index order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &str> {
        self.ranges.iter().map(|range| &self.text[range.clone()])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_are_interned_once() {
        let mut symbols = SymbolTable::default();
        for _ in 0..2 {
            symbols.clear();
            let interned: Vec<u32> = ["a", "", "b", "a"].map(|text| symbols.intern(text)).into();
            assert_eq!(interned, [1, 0, 2, 1]);
            for number in 0..1000 {
                assert_eq!(symbols.intern(&number.to_string()), number + 3);
            }
            assert_eq!(
                symbols.iter().take(4).collect::<Vec<_>>(),
                ["", "a", "b", "0"]
            );
        }
    }
}
