//! The parsed lines of services that exceed their share.

use std::borrow::Cow;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    LineTally, LogLevel, Verdict,
    pattern::{LinePattern, ParsedLine, TEXT_BYTES_MAX, WORDS_MAX},
    tally::charged_bytes,
};

/// The seed with which the tail sampler derives `rv` from a trace ID.
const SAMPLER_SEED: u64 = 0x7276;

/// A line in either data model.
#[derive(Debug)]
pub struct LogLine<'a> {
    /// The line or body.
    pub text: &'a str,
    /// The attributes or structured metadata, with arrays and maps as JSON.
    pub attributes: &'a [(&'a str, Cow<'a, str>)],
    /// The size that was given to [`LineTally::add`].
    pub bytes: usize,
    /// The timestamp in Unix nanoseconds, or 0.
    pub time: i64,
    /// The level that accompanies the line. A higher one in the text or attributes replaces it.
    pub level: Option<LogLevel>,
    /// The trace ID in hexadecimal. Without one, it is read from the attributes or the text.
    pub trace_id: Option<Cow<'a, str>>,
    /// The line's `sample_rate` so far, or 1.
    pub sample_rate: f64,
    /// Whether the line matches `keep`.
    pub is_exempt: bool,
}

#[derive(Debug)]
pub(crate) struct Candidate {
    pub(crate) bytes: f64,
    /// `None` for a line that matches `keep`.
    pub(crate) pattern: Option<LinePattern>,
    /// The same for all lines of a trace.
    pub(crate) randomness: u64,
    pub(crate) has_sample_rate: bool,
}

impl Candidate {
    /// The bytes that leave the budget, with the sample rate that it adds.
    pub(crate) fn kept_bytes(&self, verdict: Verdict, key_bytes: Option<usize>) -> f64 {
        match (verdict, key_bytes) {
            (Verdict::Overflow, _) => 0.0,
            (Verdict::Sample(rate), Some(key_bytes)) if !self.has_sample_rate => {
                self.bytes + key_bytes as f64 + f64::from(rate.ilog10() + 1)
            }
            _ => self.bytes,
        }
    }
}

/// One entry for each line that may be thinned, in order.
#[derive(Debug)]
pub struct Candidates {
    pub(crate) lines: Vec<Candidate>,
    /// The text of each line's pattern.
    pub(crate) texts: String,
    pub(crate) salt: u64,
    /// The length of the name under which kept lines get their sample rate, if they do.
    pub sample_rate_key_bytes: Option<usize>,
}

impl Candidates {
    /// The most memory that a candidate takes.
    pub const LINE_BYTES: usize =
        size_of::<Candidate>() + TEXT_BYTES_MAX + WORDS_MAX * size_of::<u32>();

    /// Calls `add` with each of the tally's `lines` that may be thinned. It must call
    /// [`Candidates::push`] once. `budget` is in bytes per second.
    pub fn collect<T>(
        tally: &LineTally,
        budget: u64,
        lines: impl Iterator<Item = T>,
        mut add: impl FnMut(&mut Self, T),
    ) -> Self {
        let mut candidates = Self {
            lines: Vec::with_capacity(tally.candidate_count()),
            texts: String::new(),
            salt: budget,
            sample_rate_key_bytes: None,
        };
        let mut runs = tally.thinned_runs().peekable();
        for (position, line) in lines.enumerate() {
            runs.next_if(|run| run.lines.end <= position);
            match runs.peek() {
                Some(run) if run.lines.contains(&position) => add(&mut candidates, line),
                Some(_) => {}
                None => break,
            }
        }
        candidates
    }

    /// Parses a line.
    pub fn push(&mut self, line: &LogLine<'_>) {
        let mut candidate = Candidate {
            bytes: charged_bytes(line.bytes) as f64,
            pattern: None,
            randomness: 0,
            has_sample_rate: line.sample_rate > 1.0,
        };
        if !line.is_exempt {
            let mut parsed = ParsedLine::new(line.text);
            parsed.add_attributes(line.attributes);
            // The journal and container runtimes give all output of a process one level.
            parsed.level = line.level.max(parsed.level);
            candidate.pattern = Some(LinePattern::new(&parsed, &mut self.texts));

            // A second budget on the line's path must not select by the hash that the line has
            // passed already. That one has either another size, or has set a sample rate.
            let seed = self.salt ^ line.sample_rate.to_bits();
            let trace_seed = if line.sample_rate > 1.0 {
                seed
            } else {
                SAMPLER_SEED
            };
            let trace_id = line.trace_id.as_deref().filter(|id| is_valid_trace_id(id));
            let trace_id = trace_id.or(parsed.trace_id.as_deref());
            candidate.randomness = match trace_id.filter(|id| is_valid_trace_id(id)) {
                Some(id) => match u128::from_str_radix(id, 16) {
                    Ok(number) => xxh3_64_with_seed(&number.to_be_bytes(), trace_seed),
                    Err(_) => xxh3_64_with_seed(id.as_bytes(), trace_seed),
                },
                None => {
                    let place =
                        (line.time.cast_unsigned()).rotate_left(32) ^ self.lines.len() as u64;
                    xxh3_64_with_seed(line.text.as_bytes(), seed ^ place)
                }
            };
        }
        self.lines.push(candidate);
    }
}

/// Loggers write zeros or a dash for a line outside any trace.
fn is_valid_trace_id(id: &str) -> bool {
    id.bytes().any(|byte| !matches!(byte, b'0' | b'-'))
}
