//! Decides whether a line is kept with a given probability.

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// OpenTelemetry's consistent sampling keeps the items whose lowest 56 bits reach a threshold.
const RANDOMNESS_BITS: u32 = 56;

/// More lines of one trace than this are selected individually. A retry loop within a single trace
/// would otherwise be kept or dropped as a whole.
const TRACE_LINES_MAX: u32 = 64;

/// A trace with more than one line in this many is noticed.
const TRACE_SLOTS: usize = 1024;

/// What happens to a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It passes unchanged.
    Pass,
    /// It is kept, and stands for this many lines.
    Sample(u32),
    /// It is over the budget.
    Overflow,
}

/// The result for a batch.
#[derive(Debug)]
pub struct LineSelection {
    /// One for each line.
    pub verdicts: Vec<Verdict>,
    /// The number of lines that are over the budget.
    pub excess_lines: u64,
    /// Their bytes.
    pub excess_bytes: u64,
}

/// Notices that an earlier budget or sampler has selected by the same hash. The remaining hashes are
/// then not uniform, and selecting by them again would miss both the budget and the sample rates.
#[derive(Debug, Default)]
pub(crate) struct SelectionBias {
    /// The recent traces that their hash has kept, less the expected number.
    surplus: f64,
    /// The variance of that number.
    variance: f64,
}

impl SelectionBias {
    /// Beyond this variance, older traces lose half of their weight.
    const VARIANCE_MAX: f64 = 16_384.0;

    fn record(&mut self, is_kept: bool, probability: f64) {
        self.surplus += f64::from(u8::from(is_kept)) - probability;
        self.variance += probability * (1.0 - probability);
        if self.variance > Self::VARIANCE_MAX {
            self.surplus /= 2.0;
            self.variance /= 2.0;
        }
    }

    /// Allows six standard deviations, and a little more because a trace can be recorded twice.
    fn is_significant(&self) -> bool {
        self.surplus.abs() > 6.0 * (self.variance + 4.0).sqrt() + 0.05 * self.variance
    }
}

/// The traces whose hashes have the same remainder.
#[derive(Clone, Copy, Debug, Default)]
struct TraceSlot {
    /// Part of the most frequent hash, and its lead over the others (Boyer-Moore voting).
    owner: u32,
    lead: u32,
    /// Part of the last hash.
    last: u32,
}

/// Selects the lines of one tenant.
#[derive(Debug)]
pub(crate) struct LineSelector {
    slots: Box<[TraceSlot; TRACE_SLOTS]>,
    lines: u64,
    /// Differs from that of other budgets on the lines' path.
    pub(crate) salt: u64,
    /// See [`crate::Candidates::sample_rate_key_bytes`].
    pub(crate) sample_rate_key_bytes: Option<usize>,
}

impl LineSelector {
    pub(crate) const BYTES: usize = TRACE_SLOTS * size_of::<TraceSlot>();

    pub(crate) fn new() -> Self {
        Self {
            slots: Box::new([TraceSlot::default(); TRACE_SLOTS]),
            lines: 0,
            salt: 0,
            sample_rate_key_bytes: None,
        }
    }

    /// A trace that is kept with one probability is also kept with every higher one. Sample rates
    /// are integers, so a line gets one of the two that enclose `1 / probability`, at random.
    pub(crate) fn select(
        &mut self,
        randomness: u64,
        probability: f64,
        bias: &mut SelectionBias,
    ) -> Verdict {
        if probability >= 1.0 {
            return Verdict::Pass;
        }
        self.lines += 1;
        let line_hash = xxh3_64_with_seed(&self.lines.to_le_bytes(), randomness ^ self.salt);
        let is_kept_by = |hash: u64| 1.0 - to_fraction(hash) <= probability;

        let slot = &mut self.slots[randomness as usize % TRACE_SLOTS];
        let identity = (randomness >> 16) as u32;
        if std::mem::replace(&mut slot.last, identity) != identity {
            bias.record(is_kept_by(randomness), probability);
        }
        let hash = if slot.vote(identity) {
            xxh3_64_with_seed(&line_hash.to_le_bytes(), 0)
        } else if bias.is_significant() {
            xxh3_64_with_seed(&randomness.to_le_bytes(), self.salt)
        } else {
            randomness
        };
        if !is_kept_by(hash) {
            return Verdict::Overflow;
        }
        match (probability.recip() + to_fraction(line_hash)) as u32 {
            1 => Verdict::Pass,
            sample_rate => Verdict::Sample(sample_rate),
        }
    }
}

impl TraceSlot {
    /// Counts a line, and returns whether its trace has too many to be selected as a whole.
    fn vote(&mut self, identity: u32) -> bool {
        if self.lead == 0 {
            self.owner = identity;
        }
        if self.owner != identity {
            self.lead -= 1;
            return false;
        }

        // The cap lets another trace take the slot soon after this one has ended.
        self.lead = (self.lead + 1).min(2 * TRACE_LINES_MAX);
        self.lead > TRACE_LINES_MAX
    }
}

/// Maps a hash to the range from 0 to 1.
fn to_fraction(hash: u64) -> f64 {
    const RANGE: u64 = 1 << RANDOMNESS_BITS;
    (hash % RANGE) as f64 / RANGE as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hashes() -> impl Iterator<Item = u64> {
        (0..100_000_u64).map(|index| xxh3_64_with_seed(&index.to_le_bytes(), 1))
    }

    /// The kept hashes, and the sum of their sample rates.
    fn select(hashes: impl Iterator<Item = u64>, probability: f64, salt: u64) -> (Vec<u64>, f64) {
        let (mut selector, mut bias) = (LineSelector::new(), SelectionBias::default());
        selector.salt = salt;
        let (mut kept, mut restored) = (Vec::new(), 0.0);
        for hash in hashes {
            restored += match selector.select(hash, probability, &mut bias) {
                Verdict::Pass => 1.0,
                Verdict::Sample(rate) => f64::from(rate),
                Verdict::Overflow => continue,
            };
            kept.push(hash);
        }
        (kept, restored)
    }

    #[test]
    fn highest_randomness_is_kept_at_any_probability() {
        for probability in [0.1, 0.37, 0.6, 0.95] {
            let (kept, restored) = select(hashes(), probability, 7);
            let highest = hashes().filter(|hash| to_fraction(*hash) >= 1.0 - probability);
            assert!(highest.eq(kept), "{probability}");
            assert!((restored / 100_000.0 - 1.0).abs() < 0.05, "{restored}");
        }
    }

    #[test]
    fn input_that_was_selected_by_the_same_hash_is_selected_independently() {
        // What another budget has kept, and what a sampler has dropped.
        for range in [0.25..1.0, 0.5..1.0, 0.0..0.9] {
            let input = || hashes().filter(|hash| range.contains(&to_fraction(*hash)));
            for probability in [0.1, 0.5] {
                let restored = select(input(), probability, 7).1 / input().count() as f64;
                assert!(
                    (restored - 1.0).abs() < 0.06,
                    "{range:?} {probability}: {restored}"
                );
            }
        }
    }
}
