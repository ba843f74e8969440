//! Finds repeated byte sequences.
//!
//! Only the positions at which a search starts are indexed. Telemetry repeats whole fields, so the
//! next record is searched at the same places, and the inside of a match is rarely needed.
//! Candidates are compared without branches, because the CPU cannot predict which one is best.

use std::{hint::select_unpredictable, ops::Range};

use crate::{
    block::{BlockWriter, TokenSink},
    window::{InputWindow, STRIDE},
};

const DISTANCE_MAX: u16 = 32 << 10;
const LENGTH_MAX: u16 = 258;

/// The most input to add between two searches. It fits into the window and into any block.
pub(crate) const CHUNK_BYTES: usize = 16 << 10;

/// No search reads further than this beyond its position.
const LOOKAHEAD: u16 = 320;

/// A position is indexed by this many of its bytes. No match is shorter, except at the end.
const KEY_BYTES: u16 = 5;
const HASH_BITS: u32 = 13;

/// A longer match is searched under a key that starts this far before the end of the current one.
const OVERLAP: u16 = 4;

pub(crate) struct MatchFinder {
    window: InputWindow,
    buckets: [Bucket; 1 << HASH_BITS],
    input_bytes: u64,
    /// The input at the end of the window that has not been searched.
    pending_bytes: u16,
}

/// The last four positions with one hash. Each is compared, so a stale one is harmless.
#[derive(Clone, Copy)]
struct Bucket(u64);

impl Bucket {
    #[inline(always)]
    fn distances_from(self, position: u16) -> [u16; 4] {
        let distance = |shift: u32| position.wrapping_sub((self.0 >> shift) as u16);
        [distance(0), distance(16), distance(32), distance(48)]
    }
}

/// A longer match is greater. Of two with equal lengths, the closer one is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Match(u32);

impl Match {
    const NONE: Self = Self(0);

    #[inline(always)]
    fn new(length: u16, distance: u16) -> Self {
        Self(u32::from(length) << 16 | u32::from(distance.wrapping_neg()))
    }

    #[inline(always)]
    fn length(self) -> u16 {
        (self.0 >> 16) as u16
    }

    #[inline(always)]
    fn distance(self) -> u16 {
        (self.0 as u16).wrapping_neg()
    }

    #[inline(always)]
    fn only_if(self, condition: bool) -> Self {
        select_unpredictable(condition, self, Self::NONE)
    }

    /// An estimate of the bits that the match saves, plus a constant.
    #[inline(always)]
    fn benefit(self) -> u32 {
        u32::from(self.length()) * 4 + (u32::from(self.distance()) | 1).leading_zeros()
    }
}

impl MatchFinder {
    pub(crate) fn new() -> Box<Self> {
        Box::new(Self {
            window: InputWindow::new(),
            buckets: [Bucket(0); _],
            input_bytes: 0,
            pending_bytes: 0,
        })
    }

    pub(crate) fn reset(&mut self) {
        self.buckets.fill(Bucket(0));
        self.input_bytes = 0;
        self.pending_bytes = 0;
    }

    /// Adds up to [`CHUNK_BYTES`] of input, and the tokens for all but its end.
    pub(crate) fn add_input(&mut self, chunk: &[u8], block: &mut BlockWriter) {
        self.window.write(self.input_bytes as u16, chunk);
        self.input_bytes += chunk.len() as u64;
        self.pending_bytes += chunk.len() as u16;
        self.tokenize(LOOKAHEAD, block);
    }

    /// Adds the remaining tokens, and returns the length of the input.
    pub(crate) fn finish(&mut self, block: &mut BlockWriter) -> u64 {
        // Makes the output independent of earlier inputs.
        self.window
            .write(self.input_bytes as u16, &[0; LOOKAHEAD as usize]);
        self.tokenize(0, block);
        self.input_bytes
    }

    /// Turns pending input into tokens until at most `kept_bytes` remain.
    #[inline(never)]
    fn tokenize(&mut self, kept_bytes: u16, block: &mut BlockWriter) {
        let end = self.input_bytes as u16;
        let mut position = end.wrapping_sub(self.pending_bytes);
        // Until positions wrap around, each is also the number of bytes before it.
        let history_min = if self.input_bytes > u16::MAX.into() {
            DISTANCE_MAX + LENGTH_MAX
        } else {
            0
        };

        block.append(
            #[inline(always)]
            |tokens| {
                while end.wrapping_sub(position) > kept_bytes {
                    // Most searches in random IDs end here, at a branch that the CPU predicts well.
                    let bucket = self.insert(position);
                    if self.has_key(bucket, position)
                        && let Some(next) = self.push_match(
                            position..end,
                            bucket,
                            position.max(history_min),
                            tokens,
                        )
                    {
                        position = next;
                    } else {
                        tokens.push_literal(self.window.byte_at(position));
                        position = position.wrapping_add(1);
                    }
                }
            },
        );
        self.pending_bytes = end.wrapping_sub(position);
    }

    /// Adds a match near the start of the `pending` input, and returns the position after it. At
    /// least `history` bytes precede that input.
    #[inline(always)]
    fn push_match(
        &mut self,
        pending: Range<u16>,
        bucket: Bucket,
        history: u16,
        tokens: &mut TokenSink<'_>,
    ) -> Option<u16> {
        let Range { mut start, end } = pending;
        let reach = history.min(DISTANCE_MAX);
        let mut best = self.find_longest(start, bucket, reach);
        if best.length().min(end.wrapping_sub(start)) < KEY_BYTES {
            return None;
        }

        let next = start.wrapping_add(1);
        let bucket = self.insert(next);
        let later = self.find_longest(next, bucket, reach);
        if later.benefit() > best.benefit() + 2 && later.length() >= KEY_BYTES {
            tokens.push_literal(self.window.byte_at(start));
            start = next;
            best = later;
        }
        while let Some(longer) = self.find_longer(start, best.length(), reach) {
            best = longer;
        }

        let mut length = best.length().min(LENGTH_MAX).min(end.wrapping_sub(start));
        let match_end = start.wrapping_add(length);

        // The true start of the match may not have been indexed.
        let length_max = length
            .saturating_add(history - best.distance())
            .min(LENGTH_MAX);
        let source_end = match_end.wrapping_sub(best.distance());
        while length < length_max
            && tokens.pop_literal(self.window.byte_at(source_end.wrapping_sub(length + 1)))
        {
            length += 1;
        }

        tokens.push_match(length, best.distance());
        Some(match_end)
    }

    /// The longest match among a bucket's positions that are at most `reach` before `start`.
    #[inline(always)]
    fn find_longest(&self, start: u16, bucket: Bucket, reach: u16) -> Match {
        let mut candidates = [Match::NONE; 4];
        let mut best = Match::NONE;
        for (candidate, distance) in candidates.iter_mut().zip(bucket.distances_from(start)) {
            let length = self.window.common_prefix(start, distance);
            *candidate = Match::new(length, distance).only_if(is_within(distance, reach));
            best = best.max(*candidate);
        }
        if best.length() < STRIDE {
            return best;
        }

        for candidate in candidates {
            let more = self
                .window
                .common_prefix(start.wrapping_add(STRIDE), candidate.distance());
            let longer = Match::new(STRIDE + more, candidate.distance());
            best = best.max(longer.only_if(candidate.length() == STRIDE));
        }
        if best.length() < 2 * STRIDE {
            return best;
        }
        self.extend(start, best)
    }

    /// Finds a match at `start` that exceeds `length`, among those that share the bytes at its end.
    #[inline(always)]
    fn find_longer(&mut self, start: u16, length: u16, reach: u16) -> Option<Match> {
        if length <= KEY_BYTES || length >= LENGTH_MAX {
            return None;
        }
        let key_position = start.wrapping_add(length - OVERLAP);
        let bucket = self.insert(key_position);
        if !self.has_key(bucket, key_position) {
            return None;
        }

        let mut best = Match::NONE;
        for distance in bucket.distances_from(key_position) {
            let shares_start = self.window.common_prefix(start, distance) >= length.min(STRIDE);
            let tail = Match::new(self.window.common_prefix(key_position, distance), distance);
            best = best.max(tail.only_if(shares_start & is_within(distance, reach)));
        }
        if best.length() <= OVERLAP {
            return None;
        }

        let whole = self.extend(start, Match::new(0, best.distance()));
        (whole.length() > length).then_some(whole)
    }

    /// Extends a match to the first difference, or to at least [`LENGTH_MAX`].
    #[inline(always)]
    fn extend(&self, start: u16, known: Match) -> Match {
        let mut length = known.length();
        loop {
            let more = self
                .window
                .common_prefix(start.wrapping_add(length), known.distance());
            length += more;
            if more < STRIDE || length >= LENGTH_MAX {
                break;
            }
        }
        Match::new(length, known.distance())
    }

    /// Indexes a position, and returns the previous ones with the same hash.
    #[inline(always)]
    fn insert(&mut self, position: u16) -> Bucket {
        let hash = self.key_at(position).wrapping_mul(0x9e37_79b1_85eb_ca87) >> (64 - HASH_BITS);
        let previous = self.buckets[hash as usize];
        self.buckets[hash as usize] = Bucket(previous.0 << 16 | u64::from(position));
        previous
    }

    /// Whether the newest position of a bucket has the same key as `position`.
    #[inline(always)]
    fn has_key(&self, bucket: Bucket, position: u16) -> bool {
        self.key_at(bucket.0 as u16) == self.key_at(position)
    }

    #[inline(always)]
    fn key_at(&self, position: u16) -> u64 {
        self.window.word_at(position) << (64 - 8 * KEY_BYTES)
    }
}

/// Whether a distance is between 1 and `reach`.
#[inline(always)]
fn is_within(distance: u16, reach: u16) -> bool {
    distance.wrapping_sub(1) < reach
}
