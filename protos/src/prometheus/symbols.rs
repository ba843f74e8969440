//! The symbol table of a remote write 2.0 request.

use std::hash::{BuildHasher, RandomState};
use std::ops::Range;

use hashbrown::HashTable;

/// A string interner. Reusing one avoids allocations.
#[derive(Clone, Debug, Default)]
pub(super) struct SymbolTable {
    text: String,
    places: Vec<Range<usize>>,
    index: HashTable<u32>,
    /// Randomly seeded, so that crafted labels cannot cause hash collisions.
    hasher: RandomState,
}

impl SymbolTable {
    /// Removes all symbols except the empty string at index 0.
    pub(super) fn clear(&mut self) {
        self.text.clear();
        self.places.clear();
        self.index.clear();
        self.places.push(0..0);
    }

    /// Interns a string and returns its index.
    pub(super) fn place(&mut self, text: &str) -> u32 {
        if text.is_empty() {
            return 0;
        }
        let hash = self.hasher.hash_one(text);
        let at = |place: u32| &self.text[self.places[place as usize].clone()];
        if let Some(place) = self.index.find(hash, |place| at(*place) == text) {
            return *place;
        }
        let place = self.places.len() as u32;
        let start = self.text.len();
        self.text.push_str(text);
        self.places.push(start..self.text.len());
        let (text, places, hasher) = (&self.text, &self.places, &self.hasher);
        self.index.insert_unique(hash, place, |place| {
            hasher.hash_one(&text[places[*place as usize].clone()])
        });
        place
    }

    /// Iterates over the symbols in index order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &str> {
        self.places.iter().map(|place| &self.text[place.clone()])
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
            let places: Vec<u32> = ["a", "", "b", "a"].map(|text| symbols.place(text)).into();
            assert_eq!(places, [1, 0, 2, 1]);
            for number in 0..1000 {
                assert_eq!(symbols.place(&number.to_string()), number + 3);
            }
            assert_eq!(
                symbols.iter().take(4).collect::<Vec<_>>(),
                ["", "a", "b", "0"]
            );
        }
    }
}
