//! Reads the fields that every conversion needs from a data point, in one pass.

use std::ops::Range;

use xxhash_rust::xxh3::xxh3_128;

use crate::field::{Fields, Value, write_bytes};
use crate::metric::{DataPoint, MetricKind};
use crate::varint;

/// Field numbers that all kinds of data points share.
pub(super) const START: u32 = 2;
pub(super) const TIME: u32 = 3;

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
pub(super) struct ParsedPoint<'a> {
    pub(super) encoded: DataPoint<'a>,
    pub(super) start: u64,
    pub(super) time: u64,
    pub(super) has_value: bool,
}

impl<'a> ParsedPoint<'a> {
    /// Also appends the point's attributes to `attributes`, sorted, and returns their range.
    pub(super) fn parse(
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
        };
        for field in encoded.fields() {
            match (field.number, field.value) {
                (number, _) if number == attributes_field => attributes.push(field.raw),
                (START, Value::Fixed64(start)) => point.start = start,
                (TIME, Value::Fixed64(time)) => point.time = time,
                (number, Value::Varint(flags)) if number == flags_field => {
                    point.has_value = flags & NO_VALUE == 0
                }
                _ => {}
            }
        }

        attributes[first..].sort_unstable();
        (point, first..attributes.len())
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
