//! Estimates quantiles over a sliding window in bounded memory.
//!
//! Uses the sketch from Cormode, Korn, Muthukrishnan and Srivastava, "Effective Computation of
//! Biased Quantiles over Data Streams". Each target quantile has its own error bound, and samples
//! are kept densely only near the targets. Prometheus client libraries use the same algorithm, so
//! results are comparable.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

/// Number of values buffered before merging into the sketch. Up to this many values, quantiles are
/// exact.
const BUFFER: usize = 500;

/// A quantile and its allowed error.
pub(super) type Target = (f64, f64);

/// Quantiles over a window that slides in steps.
#[derive(Clone, Debug)]
pub(super) struct SlidingQuantiles {
    /// One sketch per step, oldest first. Observations go to all of them, and queries use the
    /// oldest.
    sketches: VecDeque<QuantileSketch>,
    step: Duration,
    /// When the oldest sketch expires.
    until: Instant,
}

impl SlidingQuantiles {
    /// Creates an estimator over a window of length `age`.
    pub(super) fn new(age: Duration, steps: usize, now: Instant) -> Self {
        let step = age / u32::try_from(steps).unwrap_or(u32::MAX).max(1);
        Self {
            sketches: vec![QuantileSketch::default(); steps.max(1)].into(),
            step,
            until: now + step,
        }
    }

    pub(super) fn observe(&mut self, value: f64, times: u64, targets: &[Target], now: Instant) {
        self.rotate(now);
        for sketch in &mut self.sketches {
            sketch.add(value, times as f64, targets);
        }
    }

    /// Returns the estimate for `quantile`, or NaN if the window is empty.
    pub(super) fn get(&mut self, quantile: f64, targets: &[Target], now: Instant) -> f64 {
        self.rotate(now);
        match self.sketches.front_mut() {
            Some(sketch) => sketch.get(quantile, targets),
            None => f64::NAN,
        }
    }

    fn rotate(&mut self, now: Instant) {
        for _ in 0..self.sketches.len() {
            if now < self.until {
                return;
            }
            self.sketches.pop_front();
            self.sketches.push_back(QuantileSketch::default());
            self.until += self.step;
        }
        // Every sketch has expired, so restart the window.
        if now >= self.until {
            self.until = now + self.step;
        }
    }
}

/// A value that represents nearby observations.
#[derive(Clone, Copy, Debug)]
struct SketchSample {
    value: f64,
    /// The number of observations represented.
    width: f64,
    /// The uncertainty of its rank.
    slack: f64,
}

#[derive(Clone, Debug, Default)]
struct QuantileSketch {
    buffer: Vec<SketchSample>,
    samples: Vec<SketchSample>,
    count: f64,
}

impl QuantileSketch {
    fn add(&mut self, value: f64, width: f64, targets: &[Target]) {
        let slack = 0.0;
        self.buffer.push(SketchSample {
            value,
            width,
            slack,
        });
        if self.buffer.len() >= BUFFER {
            self.merge(targets);
        }
    }

    fn get(&mut self, quantile: f64, targets: &[Target]) -> f64 {
        if self.samples.is_empty() {
            self.buffer.sort_by(|a, b| a.value.total_cmp(&b.value));
            let count: f64 = self.buffer.iter().map(|sample| sample.width).sum();
            let rank = (count * quantile).ceil();
            let mut before = 0.0;
            let found = self.buffer.iter().find(|sample| {
                before += sample.width;
                before >= rank
            });
            return found.map_or(f64::NAN, |sample| sample.value);
        }
        self.merge(targets);
        let rank = (quantile * self.count).ceil();
        let rank = rank + (max_rank_error(targets, rank, self.count) / 2.0).ceil();
        let mut before = 0.0;
        let pairs = self.samples.windows(2);
        let found = pairs.into_iter().find(|pair| {
            before += pair[0].width;
            before + pair[1].width + pair[1].slack > rank
        });
        let last = self.samples.last();
        found
            .map(|pair| pair[0])
            .or(last.copied())
            .map_or(f64::NAN, |sample| sample.value)
    }

    /// Merges the buffer into the sketch and compresses it.
    fn merge(&mut self, targets: &[Target]) {
        let mut buffer = std::mem::take(&mut self.buffer);
        buffer.sort_by(|a, b| a.value.total_cmp(&b.value));
        let mut new = buffer.into_iter().peekable();
        let mut merged = Vec::with_capacity(self.samples.len() + BUFFER);
        let mut rank = 0.0;
        for old in self.samples.drain(..) {
            while let Some(mut sample) = new.next_if(|sample| sample.value < old.value) {
                let slack = max_rank_error(targets, rank, self.count).floor() - 1.0;
                sample.slack = slack.max(0.0);
                self.count += sample.width;
                rank += sample.width;
                merged.push(sample);
            }
            rank += old.width;
            merged.push(old);
        }
        for sample in new {
            self.count += sample.width;
            merged.push(sample);
        }

        // Going from the largest value down, combine neighbours while the error bound holds.
        let mut compressed: Vec<SketchSample> = Vec::with_capacity(merged.len());
        let mut rank = self.count - 1.0;
        for sample in merged.into_iter().rev() {
            match compressed.last_mut() {
                Some(next)
                    if sample.width + next.width + next.slack
                        <= max_rank_error(targets, rank, self.count) =>
                {
                    next.width += sample.width;
                }
                _ => compressed.push(sample),
            }
            rank -= sample.width;
        }
        compressed.reverse();
        self.samples = compressed;
    }
}

/// Returns the largest rank error at `rank` that satisfies every target.
fn max_rank_error(targets: &[Target], rank: f64, count: f64) -> f64 {
    let bounds = targets.iter().map(|(quantile, error)| {
        if quantile * count <= rank {
            2.0 * error * rank / quantile
        } else {
            2.0 * error * (count - rank) / (1.0 - quantile)
        }
    });
    bounds.fold(f64::MAX, f64::min)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TARGETS: [Target; 3] = [(0.5, 0.05), (0.9, 0.01), (0.99, 0.001)];

    #[tokio::test(start_paused = true)]
    async fn quantiles_meet_error_bounds_in_bounded_memory() {
        let now = Instant::now();
        let mut quantiles = SlidingQuantiles::new(Duration::from_secs(600), 5, now);
        assert!(quantiles.get(0.5, &TARGETS, now).is_nan());
        // Every number below a prime, in shuffled order.
        let count = 100_003u64;
        for index in 0..count {
            let value = index * 7919 % count;
            quantiles.observe(value as f64, 1, &TARGETS, now);
        }
        for (quantile, error) in TARGETS {
            let found = quantiles.get(quantile, &TARGETS, now) / count as f64;
            assert!((found - quantile).abs() <= error, "{quantile}: {found}");
        }
        let retained = quantiles.sketches[0].samples.len();
        assert!(retained < 1000, "{retained} samples");
    }

    #[tokio::test(start_paused = true)]
    async fn small_samples_are_exact_and_expire() {
        let now = Instant::now();
        let mut quantiles = SlidingQuantiles::new(Duration::from_secs(100), 5, now);
        for value in [3.0, 1.0, 2.0, 4.0] {
            quantiles.observe(value, 1, &TARGETS, now);
        }
        let mut get = |quantile, seconds| {
            quantiles.get(quantile, &TARGETS, now + Duration::from_secs(seconds))
        };
        assert_eq!((get(0.5, 0), get(0.99, 0)), (2.0, 4.0));
        assert_eq!(get(0.5, 79), 2.0);
        assert!(get(0.5, 101).is_nan());
        quantiles.observe(9.0, 3, &TARGETS, now + Duration::from_secs(1000));
        assert_eq!(
            quantiles.get(0.5, &TARGETS, now + Duration::from_secs(1001)),
            9.0
        );
    }
}
