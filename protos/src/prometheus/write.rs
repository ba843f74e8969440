//! Writes requests in the internal format from pre-encoded labels.

use super::edit::labels_len;
use super::histogram::{CUSTOM, write_bytes, write_double, write_varint};
use super::native::schema_of;
use super::{MetricKind, SeriesView, Written};
use crate::field::{self, Fields, Value};
use crate::varint;

/// Tag of a series in a request.
const SERIES: u8 = 0x0a;

/// The size of a sample's value with its tag.
const VALUE_BYTES: usize = 9;

/// Builds one request.
#[derive(Clone, Debug, Default)]
pub struct SeriesWriter {
    out: Vec<u8>,
    /// Buffer for a series with several parts.
    series: Vec<u8>,
    /// Buffer for a sample or histogram without its start timestamp.
    sample: Vec<u8>,
    times: SampleTimes,
    written: Written,
}

/// The metadata of a metric family.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Metadata<'a> {
    /// The family's name.
    pub family: &'a str,
    /// Its type.
    pub kind: MetricKind,
    /// Its HELP text.
    pub help: &'a str,
    /// Its unit.
    pub unit: &'a str,
}

impl SeriesWriter {
    /// Creates an empty writer.
    pub fn new() -> Self {
        Self::default()
    }

    /// Reserves capacity for `bytes` more bytes.
    pub fn reserve(&mut self, bytes: usize) {
        self.out.reserve_exact(bytes);
    }

    /// Bytes written so far.
    pub fn len(&self) -> usize {
        self.out.len()
    }

    /// Whether nothing was written.
    pub fn is_empty(&self) -> bool {
        self.out.is_empty()
    }

    /// The request so far.
    pub fn bytes(&self) -> &[u8] {
        &self.out
    }

    /// Counts of what was written so far.
    pub fn written(&self) -> Written {
        self.written
    }

    /// Appends a series with one sample. `labels` are encoded; `timestamp` and `start` are in Unix
    /// milliseconds.
    #[inline]
    pub fn sample(&mut self, labels: &[u8], value: f64, timestamp: i64, start: Option<i64>) {
        self.sample_of_slices([labels], value, timestamp, start);
    }

    /// Like [`sample`](Self::sample), for labels in several slices.
    #[inline]
    pub(super) fn sample_of_slices<const N: usize>(
        &mut self,
        labels: [&[u8]; N],
        value: f64,
        timestamp: i64,
        start: Option<i64>,
    ) {
        let times = self.times.encode(timestamp, start);
        let length: usize = labels.iter().map(|slice| slice.len()).sum();
        self.out.push(SERIES);
        varint::write(
            &mut self.out,
            (length + 2 + VALUE_BYTES + times.len()) as u64,
        );
        for slice in labels {
            if !slice.is_empty() {
                self.out.extend_from_slice(slice);
            }
        }
        write_sample(&mut self.out, value, times);
        self.written.samples += 1;
        self.written.starts += u64::from(start.is_some());
    }

    /// Starts a series with several samples, exemplars or native histograms.
    pub fn begin(&mut self, labels: &[u8]) -> SeriesParts<'_> {
        self.series.clear();
        self.series.extend_from_slice(labels);
        SeriesParts { writer: self }
    }

    /// Appends metric metadata.
    pub fn metadata(&mut self, metadata: &Metadata<'_>) {
        self.series.clear();
        write_varint(&mut self.series, 1, metadata.kind.number());
        for (number, text) in [(2, metadata.family), (4, metadata.help), (5, metadata.unit)] {
            if !text.is_empty() {
                write_bytes(&mut self.series, number, text.as_bytes());
            }
        }
        write_bytes(&mut self.out, 3, &self.series);
        self.written.metadata += 1;
    }

    /// Copies the selected `parts` of a series under new encoded `labels`. A series that loses all
    /// its samples is skipped, but exemplar-only series are kept.
    pub fn copy(&mut self, labels: &[u8], series: SeriesView<'_>, parts: Parts) {
        self.series.clear();
        self.series.extend_from_slice(labels);
        let mut written = Written::default();
        let mut had_items = false;

        for field in Fields::new(&series.message[labels_len(series.message)..]) {
            had_items |= matches!(field.number, 2 | 4);
            let starts = written.starts;
            let start_number = match (field.number, field.value) {
                (2, Value::Bytes(sample)) if parts.is_recent(sample, 2) => {
                    written.add_sample(sample);
                    3
                }
                (4, Value::Bytes(histogram)) if parts.keeps_histogram(histogram) => {
                    written.add_histogram(histogram);
                    17
                }
                (3, _) if parts.exemplars => {
                    written.exemplars += 1;
                    0
                }
                _ => continue,
            };
            if parts.starts || written.starts == starts {
                self.series.extend_from_slice(field.raw);
                continue;
            }

            written.starts = starts;
            let fields = Fields::new(field.value.bytes().unwrap_or_default());
            let others = fields.filter(|field| field.number != start_number);
            self.sample.clear();
            others.for_each(|field| self.sample.extend_from_slice(field.raw));
            write_bytes(&mut self.series, field.number, &self.sample);
        }

        let is_emptied = had_items && written.items() == 0;
        if !is_emptied && written != Written::default() {
            write_bytes(&mut self.out, 1, &self.series);
            self.written += written;
        }
    }

    /// Appends a fully encoded series.
    pub(super) fn raw_series(&mut self, series: &[u8], written: Written) {
        write_bytes(&mut self.out, 1, series);
        self.written += written;
    }

    /// Returns the request and resets the writer.
    pub fn take(&mut self) -> (Vec<u8>, Written) {
        (
            std::mem::take(&mut self.out),
            std::mem::take(&mut self.written),
        )
    }
}

/// Which parts of a series to copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Parts {
    /// Whether to copy exemplars.
    pub exemplars: bool,
    /// Whether to copy native histograms.
    pub histograms: bool,
    /// Whether to copy custom-bucket histograms, which remote write 1.0 does not support.
    pub custom_buckets: bool,
    /// Whether to copy start timestamps, which remote write 1.0 does not support.
    pub starts: bool,
    /// Oldest sample timestamp to copy, in Unix milliseconds.
    pub earliest: i64,
}

impl Parts {
    /// Everything.
    pub const ALL: Self = Self {
        exemplars: true,
        histograms: true,
        custom_buckets: true,
        starts: true,
        earliest: i64::MIN,
    };

    fn keeps_histogram(&self, histogram: &[u8]) -> bool {
        self.histograms
            && self.is_recent(histogram, 15)
            && (self.custom_buckets || schema_of(histogram) != CUSTOM)
    }

    /// Whether the timestamp in field `number` is recent enough.
    fn is_recent(&self, sample: &[u8], number: u32) -> bool {
        self.earliest == i64::MIN || field::varint(sample, number) as i64 >= self.earliest
    }
}

/// A series being written.
#[derive(Debug)]
pub struct SeriesParts<'w> {
    writer: &'w mut SeriesWriter,
}

impl SeriesParts<'_> {
    /// Appends a float sample.
    pub fn sample(self, value: f64, timestamp: i64, start: Option<i64>) -> Self {
        let times = self.writer.times.encode(timestamp, start);
        write_sample(&mut self.writer.series, value, times);
        self.writer.written.samples += 1;
        self.writer.written.starts += u64::from(start.is_some());
        self
    }

    /// Appends a native histogram, given in remote write encoding without timestamps.
    pub fn histogram(self, encoded: &[u8], timestamp: i64, start: Option<i64>) -> Self {
        let time = 1 + varint::len(timestamp as u64);
        let start_len = start.map_or(0, |start| 2 + varint::len(start as u64));
        let series = &mut self.writer.series;
        series.push(0x22);
        varint::write(series, (encoded.len() + time + start_len) as u64);
        series.extend_from_slice(encoded);
        write_varint(series, 15, timestamp as u64);
        if let Some(start) = start {
            write_varint(series, 17, start as u64);
        }
        self.writer.written.histograms += 1;
        self.writer.written.starts += u64::from(start.is_some());
        self
    }

    /// Appends an exemplar with encoded labels.
    pub fn exemplar(self, labels: &[u8], value: f64, timestamp: i64) -> Self {
        let length = labels.len() + 9 + 1 + varint::len(timestamp as u64);
        let series = &mut self.writer.series;
        series.push(0x1a);
        varint::write(series, length as u64);
        series.extend_from_slice(labels);
        write_double(series, 2, value);
        write_varint(series, 3, timestamp as u64);
        self.writer.written.exemplars += 1;
        self
    }

    /// Ends the series.
    pub fn finish(self) {
        write_bytes(&mut self.writer.out, 1, &self.writer.series);
    }
}

/// The encoded timestamps of the last sample, which the next one usually shares.
#[derive(Clone, Debug, Default)]
struct SampleTimes {
    times: Option<(i64, Option<i64>)>,
    encoded: Vec<u8>,
}

impl SampleTimes {
    #[inline]
    fn encode(&mut self, timestamp: i64, start: Option<i64>) -> &[u8] {
        if self.times != Some((timestamp, start)) {
            self.times = Some((timestamp, start));
            self.encoded.clear();
            field::write_varint(&mut self.encoded, 2, timestamp as u64);
            if let Some(start) = start {
                field::write_varint(&mut self.encoded, 3, start as u64);
            }
        }
        &self.encoded
    }
}

/// Appends a sample with encoded timestamps as field 2 of a series.
#[inline]
fn write_sample(out: &mut Vec<u8>, value: f64, times: &[u8]) {
    // The length is at most 31, so it fits one byte.
    out.extend_from_slice(&[0x12, (VALUE_BYTES + times.len()) as u8, 0x09]);
    out.extend_from_slice(&value.to_le_bytes());
    out.extend_from_slice(times);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::prometheus::series;

    #[test]
    fn copy_drops_exemplars_only_with_their_samples() {
        let mut writer = SeriesWriter::new();
        writer.begin(b"").exemplar(b"", 1.0, 5).finish();
        writer
            .begin(b"")
            .sample(1.0, 5, None)
            .exemplar(b"", 1.0, 5)
            .finish();
        let (body, _) = writer.take();
        let copied = |parts| {
            let mut writer = SeriesWriter::new();
            series(&body).for_each(|series| writer.copy(b"", series, parts));
            let written = writer.take().1;
            (written.samples, written.exemplars)
        };
        assert_eq!(copied(Parts::ALL), (1, 2));
        let earliest = Parts {
            earliest: 6,
            ..Parts::ALL
        };
        assert_eq!(copied(earliest), (0, 1));
        let without = Parts {
            exemplars: false,
            ..Parts::ALL
        };
        assert_eq!(copied(without), (1, 0));
    }

    #[test]
    fn only_sample_matches_the_general_reader() {
        for (timestamp, start) in [(0, None), (1 << 40, Some(1)), (-1, Some(i64::MIN))] {
            let mut writer = SeriesWriter::new();
            writer.sample(b"", 1.5, timestamp, start);
            let parts = writer.begin(b"").sample(1.5, timestamp, start);
            parts.exemplar(b"", 1.0, 1).finish();
            let all: Vec<_> = crate::prometheus::series(writer.bytes()).collect();
            let sample = all[0].only_sample().unwrap();
            assert_eq!(
                (sample.timestamp, sample.start),
                (timestamp, start.unwrap_or(0))
            );
            assert_eq!(all[0].samples().next(), Some(sample));
            assert_eq!(all[1].only_sample(), None);
        }
    }

    #[test]
    fn consecutive_samples_keep_their_own_timestamps() {
        let times = [(0, 0), (7, 0), (7, 0), (7, 3), (7, 4), (-1, 4), (-1, 0)];
        let mut writer = SeriesWriter::new();
        for (timestamp, start) in times {
            writer.sample(b"", 1.0, timestamp, (start != 0).then_some(start));
        }
        let samples = series(writer.bytes()).flat_map(SeriesView::samples);
        let read: Vec<_> = samples
            .map(|sample| (sample.timestamp, sample.start))
            .collect();
        assert_eq!(read, times);
    }
}
