//! Test data.

use std::hash::{DefaultHasher, Hash, Hasher};

/// Letters that take their full size in a queue. The same length gives the same string.
pub fn incompressible_text(length: usize) -> String {
    let letter = |index: usize| {
        let mut hasher = DefaultHasher::new();
        index.hash(&mut hasher);
        let letters = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
        char::from(letters[hasher.finish() as usize % letters.len()])
    };
    (0..length).map(letter).collect()
}
