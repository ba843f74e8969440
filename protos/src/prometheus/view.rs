//! Zero-copy views of a request in the internal format.

use super::edit::labels_len;
use super::histogram::CUSTOM;
use super::labels::pair;
use super::native::schema_of;
use super::{Labels, Metadata, MetricKind, Written};
use crate::field::{self, Field, Fields, Value};
use crate::varint;

/// A series in a request.
#[derive(Clone, Copy, Debug)]
pub struct SeriesView<'a> {
    pub(super) message: &'a [u8],
}

/// A float sample.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct SampleView {
    /// The value.
    pub value: f64,
    /// Unix milliseconds.
    pub timestamp: i64,
    /// Start timestamp in Unix milliseconds, or 0 if unknown.
    pub start: i64,
}

impl SampleView {
    /// Reads a sample, if it is valid and in the usual encoding.
    #[inline]
    pub(super) fn read_plain(sample: &[u8]) -> Option<Self> {
        // Go's encoder omits a value of 0.
        let (value, times) = match sample {
            [0x09, rest @ ..] => rest.split_first_chunk::<8>()?,
            _ => (&[0; 8], sample),
        };
        if times.first() != Some(&0x10) {
            return None;
        }
        let (timestamp, end) = varint::read(times, 1)?;
        let (start, end) = match times.get(end) {
            Some(0x18) => varint::read(times, end + 1)?,
            _ => (0, end),
        };
        (end == times.len()).then_some(Self {
            value: f64::from_le_bytes(*value),
            timestamp: timestamp as i64,
            start: start as i64,
        })
    }
}

/// Iterates over the metric metadata of a request.
pub fn metadata(body: &[u8]) -> impl Iterator<Item = Metadata<'_>> {
    field::all(body, 3).map(|message| Metadata {
        family: field::text(message, 2),
        kind: MetricKind::from_number(field::varint(message, 1)),
        help: field::text(message, 4),
        unit: field::text(message, 5),
    })
}

/// Iterates over the series of a request.
pub fn series(body: &[u8]) -> impl Iterator<Item = SeriesView<'_>> {
    field::all(body, 1).map(|message| SeriesView { message })
}

impl<'a> SeriesView<'a> {
    /// The encoded message.
    pub fn bytes(self) -> &'a [u8] {
        self.message
    }

    /// Its labels.
    #[inline]
    pub fn labels(self) -> Labels<'a> {
        Labels::new(&self.message[..labels_len(self.message)])
    }

    /// Its labels and its latest timestamp in Unix milliseconds, read in one pass.
    pub fn labels_and_latest(self) -> (Labels<'a>, Option<i64>) {
        let (labels, message) = self.message.split_at(labels_len(self.message));
        let series = Self { message };
        let only = series.only_sample().map(|sample| sample.timestamp);
        (Labels::new(labels), only.or_else(|| series.times().max()))
    }

    /// The series without its labels, which makes repeated reads of its samples cheaper.
    #[must_use]
    pub fn without_labels(self) -> Self {
        Self {
            message: self.after_labels(),
        }
    }

    /// Its labels, and the series [without them](Self::without_labels).
    #[inline]
    pub fn split_labels(self) -> (Labels<'a>, Self) {
        let (labels, message) = self.message.split_at(labels_len(self.message));
        (Labels::new(labels), Self { message })
    }

    /// Its sample, if it consists of one float sample in the usual encoding. Most series do, and
    /// this is much cheaper than iterating over their fields.
    #[inline]
    pub fn only_sample(self) -> Option<SampleView> {
        match field::split_delimited(self.after_labels(), 2)? {
            (sample, []) => SampleView::read_plain(sample),
            _ => None,
        }
    }

    #[inline]
    fn after_labels(self) -> &'a [u8] {
        &self.message[labels_len(self.message)..]
    }

    /// Its float samples.
    pub fn samples(self) -> impl Iterator<Item = SampleView> + 'a {
        field::all(self.after_labels(), 2).map(|sample| SampleView {
            value: f64::from_bits(field::fixed64(sample, 1)),
            timestamp: field::varint(sample, 2) as i64,
            start: field::varint(sample, 3) as i64,
        })
    }

    /// Returns its counts and its latest sample timestamp in Unix milliseconds, if any.
    pub fn survey(self) -> (Written, Option<i64>) {
        let mut written = Written::default();
        let series = self.without_labels();
        if let Some(sample) = series.only_sample() {
            written.samples = 1;
            written.starts = u64::from(sample.start != 0);
            return (written, Some(sample.timestamp));
        }

        let mut latest = None;
        for field in Fields::new(series.message) {
            let time = match (field.number, field.value) {
                (2, Value::Bytes(sample)) => {
                    written.add_sample(sample);
                    field::varint(sample, 2)
                }
                (4, Value::Bytes(histogram)) => {
                    written.add_histogram(histogram);
                    field::varint(histogram, 15)
                }
                (number, _) => {
                    written.exemplars += u64::from(number == 3);
                    continue;
                }
            };
            latest = latest.max(Some(time as i64));
        }
        (written, latest)
    }

    /// Number of samples and histograms.
    pub fn items(self) -> u64 {
        let is_item = |field: &Field<'_>| matches!(field.number, 2 | 4);
        let parts = Fields::new(self.after_labels());
        parts.filter(is_item).count() as u64
    }

    /// Timestamps of its samples and histograms in wire order, in Unix milliseconds.
    pub(super) fn times(self) -> impl Iterator<Item = i64> + 'a {
        let parts = Fields::new(self.after_labels());
        parts.filter_map(|field| match (field.number, field.value) {
            (2, Value::Bytes(sample)) => Some(field::varint(sample, 2) as i64),
            (4, Value::Bytes(histogram)) => Some(field::varint(histogram, 15) as i64),
            _ => None,
        })
    }

    /// Number of samples and histograms at or after `earliest`, in Unix milliseconds.
    pub fn items_since(self, earliest: i64) -> u64 {
        let samples = self.samples().map(|sample| sample.timestamp);
        let times = samples.chain(self.histograms().map(HistogramView::timestamp));
        times.filter(|time| *time >= earliest).count() as u64
    }

    /// Its native histograms, encoded.
    pub fn histograms(self) -> impl Iterator<Item = HistogramView<'a>> {
        field::all(self.after_labels(), 4).map(|message| HistogramView { message })
    }

    /// Its exemplars.
    pub fn exemplars(self) -> impl Iterator<Item = ExemplarView<'a>> {
        field::all(self.message, 3).map(|message| ExemplarView { message })
    }
}

/// A native histogram in a request.
#[derive(Clone, Copy, Debug)]
pub struct HistogramView<'a> {
    message: &'a [u8],
}

impl<'a> HistogramView<'a> {
    /// The encoded message.
    pub fn encoded(self) -> &'a [u8] {
        self.message
    }

    /// Number of observations.
    pub fn count(self) -> f64 {
        if Fields::new(self.message).any(|field| field.number == 2) {
            f64::from_bits(field::fixed64(self.message, 2))
        } else {
            field::varint(self.message, 1) as f64
        }
    }

    /// Sum of the observations, or the staleness marker.
    pub fn sum(self) -> f64 {
        f64::from_bits(field::fixed64(self.message, 3))
    }

    /// Unix milliseconds.
    pub fn timestamp(self) -> i64 {
        field::varint(self.message, 15) as i64
    }

    /// Start timestamp in Unix milliseconds, or 0 if unknown.
    pub fn start(self) -> i64 {
        field::varint(self.message, 17) as i64
    }

    /// The schema: -4 to 8, or -53 for custom buckets.
    pub fn schema(self) -> i32 {
        schema_of(self.message)
    }

    /// Whether it has custom buckets.
    pub fn has_custom_buckets(self) -> bool {
        self.schema() == CUSTOM
    }
}

/// An exemplar in a request.
#[derive(Clone, Copy, Debug)]
pub struct ExemplarView<'a> {
    message: &'a [u8],
}

impl<'a> ExemplarView<'a> {
    /// Names and values of its labels.
    pub fn labels(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        field::all(self.message, 1).filter_map(pair)
    }

    /// The value.
    pub fn value(self) -> f64 {
        f64::from_bits(field::fixed64(self.message, 2))
    }

    /// Unix milliseconds.
    pub fn timestamp(self) -> i64 {
        field::varint(self.message, 3) as i64
    }
}
