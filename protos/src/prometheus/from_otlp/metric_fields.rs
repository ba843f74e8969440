//! Reads the fields of a metric in one pass. A metric often has a single point, so a pass for each
//! field would cost as much as the point.

use crate::field::Value;
use crate::{Metric, MetricKind};

/// The fields that determine the name and type of a metric's series.
#[derive(Clone, Copy, Default)]
pub(super) struct MetricFields<'a> {
    pub(super) name: &'a [u8],
    pub(super) unit: &'a [u8],
    pub(super) kind: Option<MetricKind>,
    pub(super) is_monotonic: bool,
}

impl<'a> MetricFields<'a> {
    pub(super) fn read(metric: Metric<'a>) -> Self {
        let mut fields = Self::default();
        for field in metric.fields() {
            match (field.value, field.number) {
                (Value::Bytes(name), 1) => fields.name = name,
                (Value::Bytes(unit), 3) => fields.unit = unit,
                (Value::Bytes(_), number) => {
                    fields.kind = MetricKind::from_field(number).or(fields.kind);
                }
                _ => {}
            }
        }
        fields.is_monotonic = fields.kind == Some(MetricKind::Sum) && metric.is_monotonic();
        fields
    }
}
