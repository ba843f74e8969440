//! Encodes the labels of a data point once for all of its series, which differ only in the metric
//! name and in `le` or `quantile`.

use std::cmp::Ordering;
use std::ops::Range;

use crate::prometheus::labels::{write_label, write_label_bytes};
use crate::prometheus::{LabelSet, NAME};

/// The number of cached bucket bounds. The SDKs' default histograms have 15.
const CACHED_BOUNDS: usize = 32;

/// The encoded labels of the current data point.
#[derive(Debug, Default)]
pub(super) struct PointLabels {
    /// All labels except the metric name.
    encoded: Vec<u8>,
    /// The encoded label with the metric name.
    name: Vec<u8>,
    /// Where the metric name belongs.
    name_offset: usize,
    /// The end of the labels that sort before `le`.
    prefix_end: usize,
    /// `le` or `quantile`.
    bound_name: &'static str,
    /// Where that label belongs. The range is not empty if an attribute has the same name.
    bound_range: Range<usize>,
    /// The index of that label in `bounds`, if the series has it.
    bound: Option<usize>,
    /// Recent bounds. The points of a metric usually share them.
    bounds: [EncodedBound; CACHED_BOUNDS],
}

/// An encoded `le` or `quantile` label.
#[derive(Debug, Default)]
struct EncodedBound {
    /// Whether the label is `le`, and the bits of its value.
    key: Option<(bool, u64)>,
    label: Vec<u8>,
}

/// How a label sorts against those that differ between the series of a point.
#[derive(Clone, Copy, Debug)]
pub(super) struct LabelPosition {
    is_before_name: bool,
    is_before_le: bool,
    to_bound: Ordering,
}

impl LabelPosition {
    pub(super) fn new(name: &str, bound_name: &str) -> Self {
        Self {
            is_before_name: name < NAME,
            is_before_le: name < "le",
            to_bound: name.cmp(bound_name),
        }
    }
}

impl PointLabels {
    /// Starts a data point. `set` must be sorted and have no duplicates.
    pub(super) fn reset(&mut self, set: &LabelSet, bound_name: &'static str) {
        self.clear(bound_name);
        for (name, value) in set.iter().filter(|(name, _)| *name != NAME) {
            self.push(name, LabelPosition::new(name, bound_name), value.as_bytes());
        }
    }

    /// Starts a data point without labels.
    pub(super) fn clear(&mut self, bound_name: &'static str) {
        self.encoded.clear();
        self.bound = None;
        self.name_offset = 0;
        self.prefix_end = 0;
        self.bound_name = bound_name;
        self.bound_range = 0..0;
    }

    /// Adds a label that sorts after the previous ones.
    #[inline]
    pub(super) fn push(&mut self, name: &str, position: LabelPosition, value: &[u8]) {
        if value.is_empty() {
            return;
        }
        write_label_bytes(&mut self.encoded, 1, name.as_bytes(), value);
        let end = self.encoded.len();
        if position.is_before_name {
            self.name_offset = end;
        }
        if position.is_before_le {
            self.prefix_end = end;
        }
        match position.to_bound {
            Ordering::Less => self.bound_range = end..end,
            Ordering::Equal => self.bound_range.end = end,
            Ordering::Greater => {}
        }
    }

    /// The labels that sort before `le`, including `instance` and `job`. Points of any type can
    /// share a series only if these are equal.
    pub(super) fn prefix(&self) -> &[u8] {
        &self.encoded[..self.prefix_end]
    }

    /// Sets `le` or `quantile` to the point's bound with this index.
    pub(super) fn set_bound(&mut self, index: usize, bound: f64) {
        let slot = index % CACHED_BOUNDS;
        let is_le = self.bound_name == "le";
        let cached = &mut self.bounds[slot];
        let key = Some((is_le, bound.to_bits()));
        if cached.key != key {
            let text = if is_le && bound == f64::INFINITY {
                "+Inf".to_owned()
            } else {
                bound.to_string()
            };
            cached.key = key;
            cached.label.clear();
            write_label(&mut cached.label, 1, self.bound_name, &text);
        }
        self.bound = Some(slot);
    }

    /// Removes the `le` or `quantile` label of the previous series.
    pub(super) fn clear_bound(&mut self) {
        self.bound = None;
    }

    /// Sets `le` for the last bucket.
    pub(super) fn set_infinite_bound(&mut self) {
        self.set_bound(CACHED_BOUNDS - 1, f64::INFINITY);
    }

    /// Sets the metric name, which also applies to the following points.
    pub(super) fn set_name(&mut self, name: &str) {
        self.name.clear();
        write_label(&mut self.name, 1, NAME, name);
    }

    /// The encoded labels of the current series, in order.
    #[inline]
    pub(super) fn slices(&self) -> [&[u8]; 5] {
        let (before, after) = self.encoded.split_at(self.name_offset);
        match self.bound {
            None => [before, &self.name, after, &[], &[]],
            Some(slot) => [
                before,
                &self.name,
                &self.encoded[self.name_offset..self.bound_range.start],
                &self.bounds[slot].label,
                &self.encoded[self.bound_range.end..],
            ],
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*, sample::select, test_runner::RngSeed};

    use super::*;
    use crate::field::write_bytes;

    fn encode(set: &mut LabelSet) -> Vec<u8> {
        set.sort();
        let mut out = Vec::new();
        for (name, value) in set.iter().filter(|(_, value)| !value.is_empty()) {
            let mut label = Vec::new();
            write_bytes(&mut label, 1, name.as_bytes());
            write_bytes(&mut label, 2, value.as_bytes());
            write_bytes(&mut out, 1, &label);
        }
        out
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn series_match_separately_encoded_label_sets(
            points in vec(vec(("__name__|le|quantile|[A_lqé]{1,2}", "x?|x{110,130}"), 0..8), 1..4),
            bound_names in vec(select(vec!["le", "quantile"]), 3),
            bounds in vec(select(vec![0.0_f64, -0.0, 0.25, 1e30, f64::NAN]), 0..40),
        ) {
            let mut labels = PointLabels::default();
            for (pairs, bound_name) in points.into_iter().zip(bound_names) {
                let mut set: LabelSet = pairs.into_iter().collect();
                set.settle();
                labels.reset(&set, bound_name);
                labels.set_name("metric");
                set.set(NAME, "metric");
                for (index, bound) in bounds.iter().enumerate() {
                    let written = labels.slices().concat();
                    prop_assert_eq!(written, encode(&mut set));
                    labels.set_bound(index, *bound);
                    set.set(bound_name, &bound.to_string());
                }
            }
        }
    }
}
