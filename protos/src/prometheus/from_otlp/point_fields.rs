//! Reads the fields of a data point in one pass.

use super::label_order::{EncodedAttribute, KEYS_MAX, read_attribute};
use crate::field::Value;
use crate::{DataPoint, MetricKind as Kind};

/// The "no recorded value" flag.
const NO_VALUE: u64 = 1;

/// The timestamps of a data point.
#[derive(Clone, Copy, Default)]
pub(super) struct PointTimes {
    /// Unix milliseconds.
    pub(super) time: i64,
    pub(super) start: Option<i64>,
    /// Whether the point is a staleness marker.
    pub(super) is_stale: bool,
}

impl PointTimes {
    pub(super) fn without_start(self) -> Self {
        Self {
            start: None,
            ..self
        }
    }
}

/// The scalar fields of a data point.
#[derive(Clone, Copy, Default)]
pub(super) struct PointFields {
    pub(super) times: PointTimes,
    /// The value of a gauge or sum, or the count of a histogram or summary.
    pub(super) value: f64,
    pub(super) sum: Option<f64>,
    /// The field number of the exemplars, if there are any.
    pub(super) exemplars: Option<u32>,
}

impl PointFields {
    /// Also fills `attributes`, with at most one more than [`KEYS_MAX`], and returns the part of the
    /// point from its first attribute to its last.
    pub(super) fn read<'a>(
        point: DataPoint<'a>,
        attributes: &mut Vec<EncodedAttribute<'a>>,
    ) -> (Self, &'a [u8]) {
        let milliseconds = |nanoseconds: u64| (nanoseconds / 1_000_000) as i64;
        let kind = point.kind();
        let attributes_number = kind.attributes();
        let exemplars_number = kind.exemplars();
        let is_number = matches!(kind, Kind::Gauge | Kind::Sum);
        let flags_number = if is_number || kind == Kind::Summary {
            8
        } else {
            10
        };

        let mut fields = Self::default();
        let mut start = 0;
        let mut offset = 0;
        let mut attribute_range = 0..0;
        attributes.clear();
        for field in point.fields() {
            offset += field.raw.len();
            match (field.value, field.number) {
                (Value::Bytes(message), number) if number == attributes_number => {
                    if attributes.is_empty() {
                        attribute_range.start = offset - field.raw.len();
                    }
                    attribute_range.end = offset;
                    if attributes.len() <= KEYS_MAX {
                        attributes.push(read_attribute(message));
                    }
                }
                (Value::Bytes(_), number) if Some(number) == exemplars_number => {
                    fields.exemplars = exemplars_number
                }
                (Value::Fixed64(time), 2) => start = milliseconds(time),
                (Value::Fixed64(time), 3) => fields.times.time = milliseconds(time),
                (Value::Fixed64(bits), 4) if is_number => fields.value = f64::from_bits(bits),
                (Value::Fixed64(count), 4) => fields.value = count as f64,
                (Value::Fixed64(bits), 5) => fields.sum = Some(f64::from_bits(bits)),
                (Value::Fixed64(integer), 6) if is_number => fields.value = integer as i64 as f64,
                (Value::Varint(flags), number) if number == flags_number => {
                    fields.times.is_stale = flags & NO_VALUE != 0
                }
                _ => {}
            }
        }

        fields.times.start = (0 < start && start < fields.times.time).then_some(start);
        (fields, &point.bytes()[attribute_range])
    }
}
