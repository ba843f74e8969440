//! The samples of a group that wait to be applied in timestamp order.

use std::collections::{BTreeMap, VecDeque};

use protos::prometheus::STALE_NAN;
use serde::{Deserialize, Serialize};

use super::growth_step;

/// A NaN that stands for a counter's start time. Counters with NaN values are never queued.
const START_NAN: u64 = STALE_NAN + 1;

/// Packed, because these are about half of the state's memory.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[repr(C, packed(4))]
pub(super) struct PendingSample {
    /// The timestamp, followed by 16 bits for the replica.
    order: i64,
    /// The bits of a float, or the key of a native histogram.
    bits: u64,
    input: u32,
}

impl PendingSample {
    pub(super) fn new(input: usize, time: i64, replica: u16, bits: u64) -> Self {
        Self {
            order: time << u16::BITS | i64::from(replica),
            bits,
            input: input as u32,
        }
    }

    /// Records that a counter was zero at `time`. It sorts after a sample at that time, which
    /// overrides it.
    pub(super) fn start(input: usize, time: i64) -> Self {
        Self::new(input, time, u16::MAX, START_NAN)
    }

    pub(super) fn time(self) -> i64 {
        self.order >> u16::BITS
    }

    pub(super) fn replica(self) -> u16 {
        self.order as u16
    }

    pub(super) fn input(self) -> usize {
        self.input as usize
    }

    pub(super) fn value(self) -> f64 {
        f64::from_bits(self.bits)
    }

    pub(super) fn is_start(self) -> bool {
        self.bits == START_NAN
    }

    pub(super) fn is_stale(self) -> bool {
        self.bits == STALE_NAN
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct PendingSamples {
    samples: VecDeque<PendingSample>,
    histograms: BTreeMap<u64, Box<[u8]>>,
    #[serde(skip)]
    is_sorted: bool,
}

impl PendingSamples {
    #[inline]
    pub(super) fn push(&mut self, sample: PendingSample) {
        if self.samples.len() == self.samples.capacity() {
            self.samples.reserve_exact(growth_step(self.samples.len()));
        }
        self.is_sorted &= self
            .samples
            .back()
            .is_none_or(|last| last.order <= sample.order);
        self.samples.push_back(sample);
    }

    /// Stores a native histogram, and returns the bits for its sample.
    pub(super) fn store_histogram(&mut self, encoded: &[u8]) -> u64 {
        let key = self
            .histograms
            .last_key_value()
            .map_or(0, |(key, _)| key + 1);
        self.histograms.insert(key, encoded.into());
        key
    }

    pub(super) fn take_histogram(&mut self, sample: PendingSample) -> Option<Box<[u8]>> {
        let key = sample.bits;
        self.histograms.remove(&key)
    }

    /// Must precede reading. The stable sort is fast for samples that are nearly in order.
    pub(super) fn sort(&mut self) {
        if !std::mem::replace(&mut self.is_sorted, true) {
            self.samples
                .make_contiguous()
                .sort_by_key(|sample| sample.order);
        }
    }

    pub(super) fn next_time(&self) -> Option<i64> {
        self.samples.front().map(|sample| sample.time())
    }

    /// Moves the oldest samples that share a timestamp and a replica into `samples`.
    pub(super) fn pop_simultaneous(&mut self, samples: &mut Vec<PendingSample>) {
        samples.clear();
        let oldest = self.samples.front().map(|sample| sample.order);
        while let Some(sample) = self
            .samples
            .pop_front_if(|sample| Some(sample.order) == oldest)
        {
            samples.push(sample);
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &PendingSample> {
        self.samples.iter()
    }

    pub(super) fn renumber_inputs(&mut self, new_positions: &[u32]) {
        for sample in &mut self.samples {
            sample.input = new_positions[sample.input()];
        }
    }

    /// Frees the capacity that a backlog has left.
    pub(super) fn shrink(&mut self) {
        self.samples.shrink_to(2 * self.samples.len());
    }

    pub(super) fn allocated_bytes(&self) -> usize {
        let histograms: usize = self.histograms.values().map(|encoded| encoded.len()).sum();
        self.samples.capacity() * size_of::<PendingSample>() + histograms
    }
}
