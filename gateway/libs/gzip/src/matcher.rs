//! Finds repeated byte sequences.
//!
//! Only the positions at which a search starts are indexed. Telemetry repeats whole fields, so the
//! next record is searched at the same places, and the inside of a match is rarely needed.

use crate::block::BlockWriter;

const WINDOW: usize = 32 << 10;
const LENGTH_MIN: usize = 4;
const LENGTH_MAX: usize = 258;

/// A position is indexed by this many of its bytes.
const KEY_BYTES: usize = 5;
const HASH_BITS: u32 = 13;

/// The earlier positions that one search compares.
const CANDIDATES: usize = 4;

/// A longer match is searched under a key that starts this far before the end of the current one.
const OVERLAP: usize = 3;

/// Hash chains of positions modulo 2^16. Every candidate is compared, so a stale one is harmless.
pub(crate) struct MatchFinder {
    newest: [u16; 1 << HASH_BITS],
    previous: [u16; WINDOW],
}

#[derive(Clone, Copy)]
struct Match {
    start: usize,
    length: usize,
    distance: usize,
}

impl MatchFinder {
    pub(crate) fn new() -> Box<Self> {
        Box::new(Self {
            newest: [0; _],
            previous: [0; _],
        })
    }

    /// Makes the output independent of earlier inputs.
    pub(crate) fn reset(&mut self) {
        self.newest.fill(0);
        self.previous[0] = 0;
    }

    /// Adds the input from `position` to a block until that is full, and returns the next position.
    pub(crate) fn fill_block(
        &mut self,
        input: &[u8],
        mut position: usize,
        block: &mut BlockWriter,
    ) -> usize {
        while let Some(byte) = input.get(position).filter(|_| !block.is_full()) {
            let Some(mut best) = self.find_longer(input, position, 0, LENGTH_MIN - 1) else {
                block.push_literal(*byte);
                position += 1;
                continue;
            };

            if let Some(later) = self.find_longer(input, position + 1, 0, best.length) {
                block.push_literal(*byte);
                best = later;
            }
            self.insert(input, position + 2);

            while best.length > KEY_BYTES
                && let Some(longer) =
                    self.find_longer(input, best.start, best.length - OVERLAP, best.length)
            {
                best = longer;
            }

            // The true start of the match may not have been indexed.
            while best.length < LENGTH_MAX
                && best.start > best.distance
                && block.pop_literal(input[best.start - best.distance - 1])
            {
                best.start -= 1;
                best.length += 1;
            }

            block.push_match(best.length, best.distance);
            position = best.start + best.length;
        }
        position
    }

    /// Indexes a position, and returns the previous one with the same hash.
    #[inline(always)]
    fn insert(&mut self, input: &[u8], position: usize) -> Option<u16> {
        let hash =
            read_key(input, position)?.wrapping_mul(0x9e37_79b1_85eb_ca87) >> (64 - HASH_BITS);
        let previous = std::mem::replace(&mut self.newest[hash as usize], position as u16);
        self.previous[position % WINDOW] = previous;
        Some(previous)
    }

    /// Finds a match at `start` that exceeds `length`, among those that share the key at `offset`.
    #[inline(always)]
    fn find_longer(
        &mut self,
        input: &[u8],
        start: usize,
        offset: usize,
        mut length: usize,
    ) -> Option<Match> {
        let key_position = start + offset;
        let distance_to =
            |candidate: u16| usize::from((key_position as u16).wrapping_sub(candidate));
        let mut candidate = self.insert(input, key_position)?;

        // Most searches in random IDs end here, at a branch that the CPU predicts well.
        if read_key(input, key_position.wrapping_sub(distance_to(candidate)))
            != read_key(input, key_position)
        {
            return None;
        }

        let current = &input[start..input.len().min(start + LENGTH_MAX)];
        let mut best_distance = 0;
        for _ in 0..CANDIDATES {
            let distance = distance_to(candidate);
            if distance.wrapping_sub(1) >= start.min(WINDOW) || length >= current.len() {
                break;
            }

            let earlier = &input[start - distance..][..current.len()];
            if earlier[length] == current[length] {
                let common = common_prefix(current, earlier);
                if common > length {
                    length = common;
                    best_distance = distance;
                }
            }
            candidate = self.previous[usize::from(candidate) % WINDOW];
        }

        (best_distance > 0).then_some(Match {
            start,
            length,
            distance: best_distance,
        })
    }
}

#[inline(always)]
fn read_key(input: &[u8], position: usize) -> Option<u64> {
    let bytes = input.get(position..)?.first_chunk()?;
    Some(u64::from_le_bytes(*bytes) << (64 - 8 * KEY_BYTES))
}

#[inline(always)]
fn common_prefix(left: &[u8], right: &[u8]) -> usize {
    let (left_words, left_rest) = left.as_chunks();
    let (right_words, right_rest) = right.as_chunks();
    for (index, (left, right)) in left_words.iter().zip(right_words).enumerate() {
        let difference = u128::from_le_bytes(*left) ^ u128::from_le_bytes(*right);
        if difference != 0 {
            return index << 4 | (difference.trailing_zeros() / 8) as usize;
        }
    }

    let rest = left_rest.iter().zip(right_rest);
    left_words.len() * 16 + rest.take_while(|(left, right)| left == right).count()
}
