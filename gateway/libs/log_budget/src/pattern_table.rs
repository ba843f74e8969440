//! The recent volume of each pattern of one service, in bounded memory.

use hashbrown::HashMap;
use protos::StateCharge;

use crate::{
    LogLevel,
    pattern::{LinePattern, TEXT_BYTES_MAX},
    word_counts::WordCounts,
};

/// The patterns of a level that are counted on their own.
const OWN_PATTERNS_MAX: usize = 256;

/// The same for a *family*: the patterns with the same length and very frequent words.
const FAMILY_PATTERNS_MAX: usize = 16;

/// The fractions of the lines in which a frequent and a very frequent word occur.
const FREQUENT: f32 = 1.0 / 16.0;
const VERY_FREQUENT: f32 = 1.0 / 4.0;

/// Further patterns share one if they have the same frequent words, up to this number for a level.
/// Names from a short list are frequent too, so half of it is reserved for very frequent words.
const SHARED_PATTERNS_MAX: usize = 128;

/// What remains of a volume after one second, which averages it over about five.
const DECAY: f64 = 0.8;

/// A pattern expires after this long without lines.
const IDLE_SECONDS: i64 = 60;

/// The memory of a pattern, with its text and its entries in the maps.
pub(crate) const PATTERN_BYTES: usize = 2 * size_of::<PatternState>() + TEXT_BYTES_MAX + 128;

#[derive(Debug)]
pub(crate) struct PatternState {
    pub(crate) level: LogLevel,
    pub(crate) text: String,
    /// The decayed sum of its bytes.
    pub(crate) bytes: f64,
    /// The size of its last line.
    pub(crate) line_bytes: f64,
    /// The decayed number of its lines that have a verdict.
    pub(crate) decided_lines: f64,
    kind: PatternKind,
    idle_seconds: i64,
}

#[derive(Debug)]
enum PatternKind {
    Own {
        family: u64,
    },
    /// Shared by patterns with the same frequent words.
    Similar,
    /// Shared by all further patterns of a level. Its memory is charged with the service.
    Level,
}

#[derive(Debug, Default)]
pub(crate) struct PatternTable {
    pub(crate) patterns: HashMap<u64, PatternState>,
    /// The decayed sum of the bytes of all patterns.
    pub(crate) bytes: f64,
    /// The same for the lines that match `keep`.
    pub(crate) exempt_bytes: f64,
    family_sizes: HashMap<u64, usize>,
    own_sizes: [usize; LogLevel::COUNT],
    shared_sizes: [usize; LogLevel::COUNT],
    word_counts: WordCounts,
}

impl PatternTable {
    /// Counts a line, and replaces the hash of its pattern with the key that it was counted under.
    pub(crate) fn count(
        &mut self,
        pattern: &mut LinePattern,
        texts: &str,
        bytes: f64,
        memory: &mut StateCharge,
    ) {
        if !self.patterns.contains_key(&pattern.hash) {
            pattern.hash = self.admit(pattern, &texts[pattern.text.clone()], memory);
        }
        if let Some(state) = self.patterns.get_mut(&pattern.hash) {
            state.bytes += bytes;
            state.line_bytes = bytes;
            state.idle_seconds = 0;
            self.bytes += bytes;
        }
    }

    fn admit(&mut self, pattern: &LinePattern, text: &str, memory: &mut StateCharge) -> u64 {
        self.word_counts.add(pattern);
        let level = pattern.level;
        let (key, kind) = self
            .find_place(pattern)
            .filter(|(key, _)| self.patterns.contains_key(key) || memory.grow(PATTERN_BYTES))
            .unwrap_or((level as u64, PatternKind::Level));
        if self.patterns.contains_key(&key) {
            return key;
        }

        match kind {
            PatternKind::Own { family } => {
                *self.family_sizes.entry(family).or_default() += 1;
                self.own_sizes[level as usize] += 1;
            }
            PatternKind::Similar => self.shared_sizes[level as usize] += 1,
            PatternKind::Level => {}
        }
        let state = PatternState {
            level,
            text: match kind {
                PatternKind::Own { .. } => text.to_owned(),
                PatternKind::Similar => format!("{text} (and similar lines)"),
                PatternKind::Level => "(other lines)".to_owned(),
            },
            bytes: 0.0,
            line_bytes: 0.0,
            decided_lines: 0.0,
            kind,
            idle_seconds: 0,
        };
        self.patterns.insert(key, state);
        key
    }

    /// Returns the key for a pattern that is not in the table, unless its level is full.
    fn find_place(&self, pattern: &LinePattern) -> Option<(u64, PatternKind)> {
        let level = pattern.level as usize;
        let wide = self.word_counts.hash_frequent(pattern, VERY_FREQUENT);
        let family = wide ^ pattern.words.len() as u64;
        let family_size = self.family_sizes.get(&family).copied().unwrap_or_default();
        if family_size < FAMILY_PATTERNS_MAX && self.own_sizes[level] < OWN_PATTERNS_MAX {
            return Some((pattern.hash, PatternKind::Own { family }));
        }

        let narrow = self.word_counts.hash_frequent(pattern, FREQUENT);
        [
            (narrow, SHARED_PATTERNS_MAX / 2),
            (wide, SHARED_PATTERNS_MAX),
        ]
        .into_iter()
        .find(|(key, max)| self.shared_sizes[level] < *max || self.patterns.contains_key(key))
        .map(|(key, _)| (key, PatternKind::Similar))
    }

    /// Lets `seconds` pass.
    pub(crate) fn age(&mut self, seconds: i64, memory: &mut StateCharge) {
        let decay = DECAY.powf(seconds as f64);
        self.bytes *= decay;
        self.exempt_bytes *= decay;
        self.word_counts.decay(decay as f32);
        self.patterns.retain(|_, state| {
            state.bytes *= decay;
            state.decided_lines *= decay;
            state.idle_seconds += seconds;
            if state.idle_seconds <= IDLE_SECONDS {
                return true;
            }

            match state.kind {
                PatternKind::Own { family } => {
                    self.family_sizes
                        .entry(family)
                        .and_modify(|size| *size -= 1);
                    self.own_sizes[state.level as usize] -= 1;
                }
                PatternKind::Similar => self.shared_sizes[state.level as usize] -= 1,
                PatternKind::Level => return false,
            }
            memory.shrink(PATTERN_BYTES);
            false
        });
        self.family_sizes.retain(|_, size| *size > 0);
    }

    /// The memory that was charged for patterns.
    pub(crate) fn charged_bytes(&self) -> usize {
        self.own_sizes
            .iter()
            .chain(&self.shared_sizes)
            .sum::<usize>()
            * PATTERN_BYTES
    }
}
