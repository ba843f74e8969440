//! Validates and reads the usual series in one pass: canonical labels, followed by float samples.
//!
//! It only ever accepts. Any other series goes to the general checks, which decide whether it is
//! valid.

use crate::check::is_ascii;
use crate::field::{plain_pair, split_delimited};
use crate::prometheus::{Labels, NAME, SampleView, SeriesSummary};

/// A valid series that needs no repair.
pub(super) struct PlainSeries<'a> {
    pub(super) labels: Labels<'a>,
    pub(super) label_count: u64,
    pub(super) summary: SeriesSummary,
}

impl<'a> PlainSeries<'a> {
    /// Reads an encoded series that has not been validated.
    #[inline]
    pub(super) fn read(series: &'a [u8]) -> Option<Self> {
        let mut rest = series;
        let mut previous: &[u8] = &[];
        let mut label_count = 0;
        let mut is_named = false;
        while let Some((label, after)) = split_delimited(rest, 1) {
            let (name, value) = plain_pair(label)?;
            // The first byte usually decides, which saves a call to `memcmp`.
            let is_sorted = previous.first() < name.first() || previous < name;
            if !is_sorted || value.is_empty() {
                return None;
            }
            is_named = is_named || name == NAME.as_bytes();
            label_count += 1;
            previous = name;
            rest = after;
        }

        let labels = Labels::new(&series[..series.len() - rest.len()]);
        // Tags and short lengths are ASCII too, so one check usually covers all labels.
        let is_text = is_ascii(labels.encoded()) || is_utf8(labels);
        if !is_named || !is_text {
            return None;
        }

        let mut summary = SeriesSummary::default();
        loop {
            let (sample, after) = split_delimited(rest, 2)?;
            let sample = SampleView::read_plain(sample)?;
            summary.add_sample(sample.timestamp, sample.start != 0);
            if after.is_empty() {
                return Some(Self {
                    labels,
                    label_count,
                    summary,
                });
            }
            rest = after;
        }
    }
}

#[inline(never)]
fn is_utf8(labels: Labels<'_>) -> bool {
    let is_valid = |text: &[u8]| is_ascii(text) || str::from_utf8(text).is_ok();
    labels
        .iter_bytes()
        .all(|(name, value)| is_valid(name) && is_valid(value))
}
