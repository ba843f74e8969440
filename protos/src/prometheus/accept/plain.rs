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
        while let Some((name, value, after)) = split_short_label(rest).or_else(|| split_label(rest))
        {
            // Names differ within a few bytes, so a loop is faster than a call to `memcmp`.
            if value.is_empty() || !previous.iter().lt(name) {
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

/// Returns the name and value of the first field and the bytes after it, if it is a label in the
/// usual encoding.
#[inline(always)]
fn split_label(series: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let (label, rest) = split_delimited(series, 1)?;
    let (name, value) = plain_pair(label)?;
    Some((name, value, rest))
}

/// Like [`split_label`], with fewer branches, if all lengths take one byte.
#[inline(always)]
fn split_short_label(series: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let [0x0a, length @ 0..0x80, 0x0a, name_length, ..] = *series else {
        return None;
    };
    let (label, rest) = series.split_at_checked(2 + usize::from(length))?;
    let (head, value) = label.split_at_checked(6 + usize::from(name_length))?;
    let (name, value_head) = head[4..].split_last_chunk()?;
    (*value_head == [0x12, value.len() as u8]).then_some((name, value, rest))
}

#[inline(never)]
fn is_utf8(labels: Labels<'_>) -> bool {
    let is_valid = |text: &[u8]| is_ascii(text) || str::from_utf8(text).is_ok();
    labels
        .iter_bytes()
        .all(|(name, value)| is_valid(name) && is_valid(value))
}
