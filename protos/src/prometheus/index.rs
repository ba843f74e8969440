//! What later stages need to know about a write request, so that they need not read it again.

use xxhash_rust::xxh3::xxh3_64;

use super::{Labels, SeriesView, Written};
use crate::field::{Fields, Value};

/// The counts and time range of a write request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SeriesSummary {
    /// The counts of the request's contents.
    pub written: Written,
    /// The oldest timestamp, in Unix milliseconds.
    pub earliest: Option<i64>,
    /// The newest timestamp, in Unix milliseconds.
    pub latest: Option<i64>,
    /// Whether a native histogram has custom buckets.
    pub has_custom_buckets: bool,
}

impl SeriesSummary {
    /// Adds the contents of another request.
    #[inline]
    pub fn append(&mut self, other: &Self) {
        self.written += other.written;
        self.has_custom_buckets |= other.has_custom_buckets;
        if let (Some(earliest), Some(latest)) = (other.earliest, other.latest) {
            self.add_time(earliest);
            self.add_time(latest);
        }
    }

    #[inline]
    pub(super) fn add_sample(&mut self, timestamp: i64, has_start: bool) {
        self.written.samples += 1;
        self.written.starts += u64::from(has_start);
        self.add_time(timestamp);
    }

    fn add_series(&mut self, series: SeriesView<'_>) {
        self.written += series.survey().0;
        for time in series.times() {
            self.add_time(time);
        }
        self.has_custom_buckets |= series.histograms().any(|one| one.has_custom_buckets());
    }

    #[inline]
    fn add_time(&mut self, time: i64) {
        self.earliest = Some(self.earliest.map_or(time, |earliest| earliest.min(time)));
        self.latest = Some(self.latest.map_or(time, |latest| latest.max(time)));
    }
}

/// The series of a write request, and its summary.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SeriesIndex {
    /// The [hash](Self::hash_of) of each series, in the order of the request.
    pub hashes: Vec<u64>,
    /// The counts and time range.
    pub summary: SeriesSummary,
}

impl SeriesIndex {
    /// Reads a request in the internal format.
    pub fn new(body: &[u8]) -> Self {
        Self::of_prefix(body, u64::MAX).0
    }

    /// Reads the longest prefix of a request that has at most `items_max` samples and histograms,
    /// and returns its index and length. The prefix is itself a request. It is empty if the first
    /// series has too many items.
    pub fn of_prefix(body: &[u8], items_max: u64) -> (Self, usize) {
        let mut index = Self::default();
        let mut length = 0;
        for field in Fields::new(body) {
            match (field.number, field.value) {
                (1, Value::Bytes(message)) => {
                    let (labels, series) = SeriesView { message }.split_labels();
                    let sample = series.only_sample();
                    let items = if sample.is_some() { 1 } else { series.items() };
                    if index.summary.written.items() + items > items_max {
                        break;
                    }
                    let hash = Self::hash_of(labels);
                    match sample {
                        Some(sample) => index.add_sample(hash, sample.timestamp, sample.start != 0),
                        None => index.add_series(hash, series),
                    }
                }
                (3, Value::Bytes(_)) => index.summary.written.metadata += 1,
                _ => {}
            }
            length += field.raw.len();
        }
        (index, length)
    }

    /// The hash that identifies a series within one process.
    #[inline]
    pub fn hash_of(labels: Labels<'_>) -> u64 {
        xxh3_64(labels.encoded())
    }

    /// Adds a series with one float sample. A start timestamp of 0 counts as none.
    #[inline]
    pub fn add_sample(&mut self, hash: u64, timestamp: i64, has_start: bool) {
        self.hashes.push(hash);
        self.summary.add_sample(timestamp, has_start);
    }

    /// Adds any series. It is cheaper for a series [without labels](SeriesView::split_labels).
    #[inline]
    pub fn add_series(&mut self, hash: u64, series: SeriesView<'_>) {
        self.hashes.push(hash);
        match series.only_sample() {
            Some(sample) => self.summary.add_sample(sample.timestamp, sample.start != 0),
            None => self.summary.add_series(series),
        }
    }
}
