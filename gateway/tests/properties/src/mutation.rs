//! Runs the assertions of a fuzz target on random edits of its seeds.

use std::{fs, path::Path};

use proptest::{
    collection::vec,
    prelude::*,
    sample::{Index, select},
};

/// Fragments that random bytes seldom form.
const FRAGMENTS: &[&[u8]] = &[
    b"",
    b"-",
    b"\\",
    b"\"",
    b" ",
    b"\n",
    b"e308",
    b"9999999999",
    "€".as_bytes(),
    &[0xff; 8],
];

/// `check` panics on a violation, and returns the number of decoded items.
pub(crate) fn check_mutated_seeds(target: &str, check: fn(&[u8]) -> u64) {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../fuzz/seeds")
        .join(target);
    let mut seeds: Vec<_> = fs::read_dir(directory)
        .unwrap()
        .map(|entry| fs::read(entry.unwrap().path()).unwrap())
        .collect();
    seeds.sort();
    for seed in &seeds {
        assert!(
            check(seed) > 0,
            "the seed has no items: {}",
            seed.escape_ascii()
        );
    }

    let insertion = prop_oneof![
        vec(any::<u8>(), 1..3),
        select(FRAGMENTS).prop_map(<[u8]>::to_vec)
    ];
    let edits = vec((any::<Index>(), any::<bool>(), insertion), 1..4);
    let config = ProptestConfig {
        failure_persistence: None,
        ..ProptestConfig::with_cases(3000)
    };

    proptest!(config, |(mut input in select(seeds), edits in edits)| {
        for (position, overwrites, bytes) in edits {
            let start = position.index(input.len() + 1);
            // Overwriting keeps the length prefixes of binary formats valid.
            let removed = if overwrites { bytes.len().max(1) } else { 0 };
            input.splice(start..input.len().min(start + removed), bytes);
        }
        check(&input);
    });
}
