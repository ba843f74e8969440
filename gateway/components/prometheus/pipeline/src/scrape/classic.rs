//! Converts classic histograms to native histograms with custom buckets.
//!
//! The series of a histogram must be consecutive, as all client libraries write them. Any other
//! series ends the current histogram.

use std::collections::HashMap;

use super::collect::{EncodedExemplar, table_size};
use protos::prometheus::from_classic;

/// The role of a series in a classic histogram.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum HistogramRole {
    /// A cumulative bucket with this upper bound.
    Bucket(f64),
    /// The `_count` series.
    Count,
    /// The `_sum` series.
    Sum,
}

impl HistogramRole {
    /// Classifies the series `name` within the histogram `family`. `bound` is its `le` label.
    pub(super) fn from_series(name: &str, family: &str, bound: &str) -> Option<Self> {
        match name.strip_prefix(family)? {
            "_bucket" => {
                let bound = protos::prometheus::parse_float(bound.as_bytes())?;
                (!bound.is_nan()).then_some(Self::Bucket(bound))
            }
            "_count" => Some(Self::Count),
            "_sum" => Some(Self::Sum),
            _ => None,
        }
    }
}

/// Maps series to their histograms, and accumulates the current histogram.
#[derive(Debug, Default)]
pub(super) struct ClassicHistograms {
    /// For each series index, the index of its histogram and its role, or `None` if it belongs to
    /// none.
    parts: HashMap<u32, Option<(u32, HistogramRole)>>,
    current: Option<PendingHistogram>,
}

/// A classic histogram that is being accumulated.
#[derive(Debug)]
pub(super) struct PendingHistogram {
    /// Its index in the series cache.
    pub(super) slot: u32,
    /// The explicit timestamp of its series, if any.
    pub(super) timestamp: Option<i64>,
    pub(super) start: Option<i64>,
    upto: Vec<(f64, f64)>,
    count: Option<f64>,
    sum: f64,
    pub(super) exemplars: Vec<EncodedExemplar>,
}

impl PendingHistogram {
    fn new(slot: u32, timestamp: Option<i64>) -> Self {
        Self {
            slot,
            timestamp,
            start: None,
            upto: Vec::new(),
            count: None,
            sum: 0.0,
            exemplars: Vec::new(),
        }
    }

    /// Encodes the native histogram. Returns `false` if its series are inconsistent.
    pub(super) fn encode(&mut self, out: &mut Vec<u8>) -> bool {
        self.upto.sort_by(|a, b| a.0.total_cmp(&b.0));
        // For a duplicate bound, the first value wins.
        self.upto.dedup_by_key(|(bound, _)| bound.to_bits());
        from_classic(&self.upto, self.count, self.sum, out)
    }
}

impl ClassicHistograms {
    pub(super) fn memory_size(&self) -> usize {
        let current = self.current.as_ref().map_or(0, |current| {
            size_of_val(&current.upto[..]) + size_of_val(&current.exemplars[..])
        });
        table_size(&self.parts) + 2 * current
    }

    /// Returns the cached classification of a series.
    pub(super) fn part(&self, slot: u32) -> Option<Option<(u32, HistogramRole)>> {
        self.parts.get(&slot).copied()
    }

    /// Caches the classification of a series.
    pub(super) fn set(&mut self, slot: u32, part: Option<(u32, HistogramRole)>) {
        self.parts.insert(slot, part);
    }

    /// Adds a series to the histogram at `slot`. Returns the previous histogram if this starts a
    /// new one.
    pub(super) fn add(
        &mut self,
        (slot, part): (u32, HistogramRole),
        value: f64,
        timestamp: Option<i64>,
        exemplar: Option<EncodedExemplar>,
    ) -> Option<PendingHistogram> {
        let ended = match &self.current {
            Some(current) if current.slot == slot => None,
            _ => self.current.replace(PendingHistogram::new(slot, timestamp)),
        };
        if let Some(current) = &mut self.current {
            match part {
                HistogramRole::Bucket(bound) => current.upto.push((bound, value)),
                HistogramRole::Count => current.count = Some(value),
                HistogramRole::Sum => current.sum = value,
            }
            current.exemplars.extend(exemplar);
        }
        ended
    }

    /// Sets the start timestamp of the current histogram, unless it has one.
    pub(super) fn set_start(&mut self, start: Option<i64>) {
        if let Some(current) = &mut self.current {
            current.start = current.start.or(start);
        }
    }

    /// Finishes the current histogram.
    pub(super) fn end(&mut self) -> Option<PendingHistogram> {
        self.current.take()
    }

    /// Updates indices after the series cache was compacted.
    pub(super) fn relocate(&mut self, moved: &[u32]) {
        let to = |slot: u32| {
            moved
                .get(slot as usize)
                .copied()
                .filter(|to| *to != u32::MAX)
        };
        let parts = std::mem::take(&mut self.parts);
        self.parts = parts
            .into_iter()
            .filter_map(|(slot, part)| {
                let part = match part {
                    None => None,
                    Some((histogram, part)) => Some((to(histogram)?, part)),
                };
                Some((to(slot)?, part))
            })
            .collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classifies_series_by_suffix() {
        let table = [
            ("h_bucket", "0.5", Some(HistogramRole::Bucket(0.5))),
            (
                "h_bucket",
                "+Inf",
                Some(HistogramRole::Bucket(f64::INFINITY)),
            ),
            ("h_bucket", "", None),
            ("h_bucket", "NaN", None),
            ("h_count", "", Some(HistogramRole::Count)),
            ("h_sum", "", Some(HistogramRole::Sum)),
            ("h", "", None),
            ("other_sum", "", None),
        ];
        for (name, bound, expected) in table {
            assert_eq!(
                HistogramRole::from_series(name, "h", bound),
                expected,
                "{name} {bound}"
            );
        }
    }
}
