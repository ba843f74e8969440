//! The pattern of a line: its level and the words of its message and exception, without the parts
//! that vary.
//!
//! It depends on that line alone, so all nodes agree, also after a restart. A name cannot be told
//! from a word, and splits a message into many patterns, which the pattern table then groups.

mod exception;
mod formats;
mod level;
mod stack_trace;
#[cfg(test)]
mod tests;
mod words;

use std::ops::Range;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

pub(crate) use self::formats::ParsedLine;
use self::words::{MessageToken, MessageTokens};
pub use self::{
    formats::{LEVEL_KEYS, TRACE_KEYS},
    level::LogLevel,
};

/// Further words of a message are ignored.
const MESSAGE_WORDS_MAX: usize = 64;

/// The words that each of two causes has in addition, so that a long message does not hide them.
const CAUSE_WORDS: usize = 32;

pub(crate) const WORDS_MAX: usize = MESSAGE_WORDS_MAX + 2 * CAUSE_WORDS;

/// A level further into the line is an ordinary word.
const LEVEL_WORDS_MAX: usize = 12;

/// The length of a pattern's text, which is only displayed.
pub(crate) const TEXT_BYTES_MAX: usize = 160;

#[derive(Debug)]
pub(crate) struct LinePattern {
    pub(crate) level: LogLevel,
    pub(crate) hash: u64,
    /// The hash of each word.
    pub(crate) words: Vec<u32>,
    /// Its position in the string that was given to [`LinePattern::new`].
    pub(crate) text: Range<usize>,
}

impl LinePattern {
    /// Appends the text of the pattern to `texts`.
    pub(crate) fn new(line: &ParsedLine<'_>, texts: &mut String) -> Self {
        let start = texts.len();
        let mut level = line.level;
        let mut words = Vec::with_capacity(MESSAGE_WORDS_MAX);
        for (part, is_record, words_max) in [
            (&*line.message, line.is_record, MESSAGE_WORDS_MAX),
            (line.causes.first.as_str(), false, WORDS_MAX - CAUSE_WORDS),
            (line.causes.last.as_str(), false, WORDS_MAX),
        ] {
            let mut previous_character = 0;
            for token in MessageTokens::new(part, is_record) {
                write_token(texts, start, token);
                let (MessageToken::Word(word) | MessageToken::Character(word)) = token else {
                    continue;
                };
                if level.is_none() && words.len() < LEVEL_WORDS_MAX {
                    level = LogLevel::from_word(word);
                }
                // Names and messages share most single characters, but few pairs.
                let hash = xxh3_64(word.as_bytes()) as u32;
                let is_character = matches!(token, MessageToken::Character(_));
                words.push(hash ^ if is_character { previous_character } else { 0 });
                previous_character = if is_character { hash.rotate_left(7) } else { 0 };
                if words.len() == words_max {
                    break;
                }
            }
        }

        // Access logs give every request the level `info`, whatever its status.
        let failure = line.status_level.filter(|level| *level >= LogLevel::Warn);
        let level = level.or(line.status_level).max(failure);
        let level = level.unwrap_or(LogLevel::Unknown);
        Self {
            level,
            hash: hash_words(level as u64, words.iter().copied()),
            words,
            text: start..texts.len(),
        }
    }
}

/// Hashes up to [`WORDS_MAX`] words in their order.
pub(crate) fn hash_words(seed: u64, words: impl Iterator<Item = u32>) -> u64 {
    let mut bytes = [[0; 4]; WORDS_MAX];
    let mut count = 0;
    for (slot, word) in bytes.iter_mut().zip(words) {
        *slot = word.to_le_bytes();
        count += 1;
    }
    xxh3_64_with_seed(bytes[..count].as_flattened(), seed)
}

fn write_token(texts: &mut String, start: usize, token: MessageToken<'_>) {
    let written = &texts[start..];
    let (text, needs_space) = match token {
        MessageToken::Variable if written.ends_with('*') => return,
        MessageToken::Variable => ("*", true),
        MessageToken::Word(word) => (word, true),
        MessageToken::Character(character) => {
            (character, written.ends_with(|last: char| last.is_ascii()))
        }
    };
    if written.len() + text.len() < TEXT_BYTES_MAX {
        if needs_space && !written.is_empty() {
            texts.push(' ');
        }
        texts.push_str(text);
    }
}
