//! Reads the fields that every conversion needs from a data point, in one pass.

use std::ops::Range;

use xxhash_rust::xxh3::xxh3_128;

use super::PointOutcome;
use super::point_value::PointValue;
use crate::field::{Fields, Value, write_bytes};
use crate::metric::{DataPoint, MetricKind, POINTS};
use crate::varint;

/// Field numbers that all kinds of data points share.
pub(super) const START: u32 = 2;
pub(super) const TIME: u32 = 3;

/// Field numbers of a sum's value.
const AS_DOUBLE: u32 = 4;
const AS_INT: u32 = 6;

/// The "no recorded value" flag.
pub(super) const NO_VALUE: u64 = 1;

/// Longer attributes are hashed, so that a limit on series also limits the memory of their keys.
const KEY_ATTRIBUTES_BYTES_MAX: usize = 256;

/// The tag of the attributes in a series key, and the field number of their hash. Keys are stored.
const KEY_ATTRIBUTES_TAG: u8 = 0x12;
const KEY_ATTRIBUTES_HASH: u32 = 4;

/// The size of a `fixed64` field.
const FIXED_BYTES: usize = 9;

#[derive(Clone, Copy)]
pub(crate) struct ParsedPoint<'a> {
    pub(super) encoded: DataPoint<'a>,
    pub(crate) start: u64,
    pub(crate) time: u64,
    pub(super) has_value: bool,
    /// The offset at which the start time ends, or 0 if it is absent.
    start_end: usize,
    /// For a sum, the offset at which its value ends and its field number, or zeros.
    number_end: usize,
    number_field: u32,
}

impl<'a> ParsedPoint<'a> {
    /// Also appends the point's attributes to `attributes`, sorted, and returns their range.
    #[inline]
    pub(crate) fn parse(
        encoded: DataPoint<'a>,
        attributes: &mut Vec<&'a [u8]>,
    ) -> (Self, Range<usize>) {
        let attributes_field = encoded.kind().attributes();
        let flags_field = match encoded.kind() {
            MetricKind::Gauge | MetricKind::Sum | MetricKind::Summary => 8,
            MetricKind::Histogram | MetricKind::ExponentialHistogram => 10,
        };

        let first = attributes.len();
        let mut point = Self {
            encoded,
            start: 0,
            time: 0,
            has_value: true,
            start_end: 0,
            number_end: 0,
            number_field: 0,
        };
        let mut fields = encoded.fields();
        while let Some(field) = fields.next() {
            match (field.number, field.value) {
                (number, _) if number == attributes_field => attributes.push(field.raw),
                (START, Value::Fixed64(start)) => {
                    point.start = start;
                    point.start_end = fields.offset();
                }
                (AS_DOUBLE | AS_INT, Value::Fixed64(_)) if encoded.kind() == MetricKind::Sum => {
                    point.number_field = field.number;
                    point.number_end = fields.offset();
                }
                (TIME, Value::Fixed64(time)) => point.time = time,
                (number, Value::Varint(flags)) if number == flags_field => {
                    point.has_value = flags & NO_VALUE == 0
                }
                _ => {}
            }
        }

        // The tag and the length usually decide, which saves a call to `memcmp`.
        attributes[first..].sort_unstable_by_key(|field| {
            (field.first_chunk().copied().map(u16::from_be_bytes), *field)
        });
        (point, first..attributes.len())
    }

    /// Returns `None` if the value is absent or NaN.
    #[inline]
    pub(super) fn read_value(&self) -> Option<PointValue> {
        let number = self.encoded.bytes()[..self.number_end].last_chunk::<8>();
        let value = match (self.number_field, number) {
            (AS_INT, Some(bytes)) => PointValue::Int(i64::from_le_bytes(*bytes)),
            (AS_DOUBLE, Some(bytes)) => PointValue::Double(f64::from_le_bytes(*bytes)),
            _ => PointValue::read(self.encoded)?,
        };
        (!value.is_nan()).then_some(value)
    }

    /// Returns the outcome that gives the point this value and start time.
    #[inline]
    pub(super) fn replace_value(&self, value: &PointValue, start: u64) -> PointOutcome {
        let number = match (value, self.number_field, self.start_end) {
            (PointValue::Int(number), AS_INT, 1..) => number.to_le_bytes(),
            (PointValue::Double(number), AS_DOUBLE, 1..) => number.to_le_bytes(),
            _ => return PointOutcome::Changed(value.write(self.encoded, start)),
        };
        PointOutcome::Patched { start, number }
    }

    /// Appends the point to a metric's data, for [`PointOutcome::Patched`].
    #[inline]
    pub(super) fn write_patched(&self, data: &mut Vec<u8>, start: u64, number: [u8; 8]) {
        write_bytes(data, POINTS, self.encoded.bytes());

        let offset = data.len() - self.encoded.bytes().len();
        self.patch(&mut data[offset..], start, number);
    }

    /// Overwrites the start time and the number in a copy of the point.
    #[inline]
    pub(super) fn patch(&self, copy: &mut [u8], start: u64, number: [u8; 8]) {
        copy[self.start_end - 8..self.start_end].copy_from_slice(&start.to_le_bytes());
        copy[self.number_end - 8..self.number_end].copy_from_slice(&number);
    }

    /// Whether it covers an interval, which makes it unique. Instant points, such as log line
    /// counts, can legitimately be identical.
    pub(super) fn is_interval(self) -> bool {
        (1..self.time).contains(&self.start)
    }
}

/// Replaces `key` with the series key of a point, which excludes its start time.
pub(super) fn write_series_key(key: &mut Vec<u8>, metric_hash: &[u8; 16], attributes: &[&[u8]]) {
    let length: usize = attributes.iter().map(|field| field.len()).sum();
    key.clear();
    key.extend_from_slice(metric_hash);
    key.push(KEY_ATTRIBUTES_TAG);
    varint::write(key, length as u64);
    for field in attributes {
        key.extend_from_slice(field);
    }

    if length > KEY_ATTRIBUTES_BYTES_MAX {
        let hash = xxh3_128(&key[key.len() - length..]);
        key.truncate(metric_hash.len());
        write_bytes(key, KEY_ATTRIBUTES_HASH, &hash.to_le_bytes());
    }
}

/// Copies a message without some fields, and leaves capacity for their replacements.
#[inline]
pub(super) fn copy_without(message: &[u8], removed: &[u32]) -> Vec<u8> {
    let mut copy = Vec::with_capacity(message.len() + FIXED_BYTES);
    let mut copied_until = 0;
    let mut offset = 0;
    for field in Fields::new(message) {
        if removed.contains(&field.number) {
            copy.extend_from_slice(&message[copied_until..offset]);
            copied_until = offset + field.raw.len();
        }
        offset += field.raw.len();
    }
    copy.extend_from_slice(&message[copied_until..offset]);
    copy
}
