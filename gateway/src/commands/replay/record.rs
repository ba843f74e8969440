//! Decodes Prometheus WAL records.

use protos::prometheus::messages::{
    BucketSpan, Count, Histogram, ZeroCount,
    v1::{Exemplar, Label, Sample},
};

/// The schema number of native histograms with custom buckets.
const CUSTOM_BUCKETS: i32 = -53;

/// Start timestamp markers: no start timestamp, or the same as in the previous sample.
const NO_START: u8 = 0;
const SAME_START: u8 = 1;

/// A decoded record.
#[derive(Debug)]
pub(super) enum WalRecord {
    /// Series labels by series reference.
    Series(Vec<(u64, Vec<Label>)>),
    Samples(Vec<(u64, Sample)>),
    Histograms(Vec<(u64, Histogram)>),
    Exemplars(Vec<(u64, Exemplar)>),
    /// A record that is not replayed, such as tombstones or metadata.
    Other,
    /// A record type from a newer Prometheus version.
    Unknown(u8),
}

/// Decodes a record. Returns `None` if it is truncated.
pub(super) fn read(record: &[u8]) -> Option<WalRecord> {
    let (kind, rest) = record.split_first()?;
    let mut reader = RecordReader(rest);
    Some(match kind {
        1 => WalRecord::Series(reader.all(|reader| {
            let number = reader.long()?;
            Some((number, reader.labels()?))
        })?),
        2 => WalRecord::Samples(reader.timed(|reader, timestamp| {
            Some(Sample {
                value: reader.float()?,
                timestamp,
                start_timestamp: 0,
            })
        })?),
        4 => WalRecord::Exemplars(reader.timed(|reader, timestamp| {
            let value = reader.float()?;
            let labels = reader.labels()?;
            Some(Exemplar {
                labels,
                value,
                timestamp,
            })
        })?),
        7 | 9 => WalRecord::Histograms(
            reader.timed(|reader, timestamp| reader.histogram(timestamp, false))?,
        ),
        8 | 10 => WalRecord::Histograms(
            reader.timed(|reader, timestamp| reader.histogram(timestamp, true))?,
        ),
        3 | 5 | 6 => WalRecord::Other,
        11 => WalRecord::Samples(reader.started(|reader, timestamp, start_timestamp| {
            Some(Sample {
                value: reader.float()?,
                timestamp,
                start_timestamp,
            })
        })?),
        12 => WalRecord::Histograms(reader.started(|reader, timestamp, start_timestamp| {
            Some(Histogram {
                start_timestamp,
                ..reader.histogram(timestamp, false)?
            })
        })?),
        13 => WalRecord::Histograms(reader.started(|reader, timestamp, start_timestamp| {
            Some(Histogram {
                start_timestamp,
                ..reader.histogram(timestamp, true)?
            })
        })?),
        kind => WalRecord::Unknown(*kind),
    })
}

/// Reads numbers in the format of Go's `encoding/binary`.
struct RecordReader<'r>(&'r [u8]);

impl RecordReader<'_> {
    fn byte(&mut self) -> Option<u8> {
        let (byte, rest) = self.0.split_first()?;
        self.0 = rest;
        Some(*byte)
    }

    fn long(&mut self) -> Option<u64> {
        let (bytes, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(u64::from_be_bytes(*bytes))
    }

    fn float(&mut self) -> Option<f64> {
        self.long().map(f64::from_bits)
    }

    fn unsigned(&mut self) -> Option<u64> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            number |= u64::from(byte & 0x7F) << shift;
            if byte & 0x80 == 0 {
                return Some(number);
            }
        }
        None
    }

    fn signed(&mut self) -> Option<i64> {
        let number = self.unsigned()?;
        Some((number >> 1).cast_signed() ^ -(number & 1).cast_signed())
    }

    fn text(&mut self) -> Option<String> {
        let length = usize::try_from(self.unsigned()?).ok()?;
        let (text, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(String::from_utf8_lossy(text).into_owned())
    }

    /// Reads elements until the end of the record.
    fn all<T>(&mut self, mut read: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut all = Vec::new();
        while !self.0.is_empty() {
            all.push(read(self)?);
        }
        Some(all)
    }

    /// Reads a length-prefixed list.
    fn list<T>(&mut self, mut read: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let count = self.unsigned()?;
        // Each element takes at least one byte.
        let is_possible = count <= self.0.len() as u64;
        is_possible.then(|| (0..count).map(|_| read(self)).collect())?
    }

    fn labels(&mut self) -> Option<Vec<Label>> {
        self.list(|from| {
            let name = from.text()?;
            let value = from.text()?;
            Some(Label { name, value })
        })
    }

    /// Reads values with their series reference, timestamp and start timestamp. References are
    /// deltas from the previous value; timestamps are deltas from the first.
    fn started<T>(
        &mut self,
        mut read: impl FnMut(&mut Self, i64, i64) -> Option<T>,
    ) -> Option<Vec<(u64, T)>> {
        if self.0.is_empty() {
            return Some(Vec::new());
        }
        let mut number = self.signed()?.cast_unsigned();
        let time = self.signed()?;
        let start = self.signed()?;
        let mut began = start;
        let mut values = vec![(number, read(self, time, start)?)];
        while !self.0.is_empty() {
            number = number.wrapping_add_signed(self.signed()?);
            let time = time.wrapping_add(self.signed()?);
            began = match self.byte()? {
                NO_START => 0,
                SAME_START => began,
                _ => start.wrapping_add(self.signed()?),
            };
            values.push((number, read(self, time, began)?));
        }
        Some(values)
    }

    /// Reads values with their series reference and timestamp, both encoded as deltas from the
    /// first value.
    fn timed<T>(
        &mut self,
        mut read: impl FnMut(&mut Self, i64) -> Option<T>,
    ) -> Option<Vec<(u64, T)>> {
        if self.0.is_empty() {
            return Some(Vec::new());
        }
        let number = self.long()?;
        let time = self.long()?.cast_signed();
        self.all(|from| {
            let number = number.wrapping_add_signed(from.signed()?);
            let time = time.wrapping_add(from.signed()?);
            Some((number, read(from, time)?))
        })
    }

    fn histogram(&mut self, timestamp: i64, has_floats: bool) -> Option<Histogram> {
        let mut histogram = Histogram {
            reset_hint: i32::from(self.byte()?),
            schema: i32::try_from(self.signed()?).ok()?,
            zero_threshold: self.float()?,
            timestamp,
            ..Histogram::default()
        };
        (histogram.zero_count, histogram.count) = if has_floats {
            (
                Some(ZeroCount::Float(self.float()?)),
                Some(Count::Float(self.float()?)),
            )
        } else {
            (
                Some(ZeroCount::Int(self.unsigned()?)),
                Some(Count::Int(self.unsigned()?)),
            )
        };
        histogram.sum = self.float()?;

        histogram.positive_spans = self.list(Self::span)?;
        histogram.negative_spans = self.list(Self::span)?;
        if has_floats {
            histogram.positive_counts = self.list(Self::float)?;
            histogram.negative_counts = self.list(Self::float)?;
        } else {
            histogram.positive_deltas = self.list(Self::signed)?;
            histogram.negative_deltas = self.list(Self::signed)?;
        }
        if histogram.schema == CUSTOM_BUCKETS {
            histogram.custom_values = self.list(Self::float)?;
        }
        Some(histogram)
    }

    fn span(&mut self) -> Option<BucketSpan> {
        Some(BucketSpan {
            offset: i32::try_from(self.signed()?).ok()?,
            length: u32::try_from(self.unsigned()?).ok()?,
        })
    }
}
