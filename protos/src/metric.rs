//! Zero-copy views of metrics and data points.

use crate::attribute::Attributes;
use crate::field::{self, Fields, Value};

/// The metric types. Each has its own message and field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricKind {
    /// A gauge.
    Gauge,
    /// A sum, monotonic or not.
    Sum,
    /// A histogram with explicit bucket bounds.
    Histogram,
    /// A histogram with exponential buckets.
    ExponentialHistogram,
    /// Quantiles computed by the client.
    Summary,
}

impl MetricKind {
    /// The type stored in field `number` of a metric.
    pub fn from_field(number: u32) -> Option<Self> {
        match number {
            5 => Some(Self::Gauge),
            7 => Some(Self::Sum),
            9 => Some(Self::Histogram),
            10 => Some(Self::ExponentialHistogram),
            11 => Some(Self::Summary),
            _ => None,
        }
    }

    /// Field number of this type's data in a metric.
    pub(crate) const fn field(self) -> u32 {
        match self {
            Self::Gauge => 5,
            Self::Sum => 7,
            Self::Histogram => 9,
            Self::ExponentialHistogram => 10,
            Self::Summary => 11,
        }
    }

    /// Field number of the attributes in a data point of this type.
    pub const fn attributes(self) -> u32 {
        match self {
            Self::Gauge | Self::Sum | Self::Summary => 7,
            Self::Histogram => 9,
            Self::ExponentialHistogram => 1,
        }
    }

    /// Field number of the exemplars in a data point of this type, if it has any.
    pub(crate) const fn exemplars(self) -> Option<u32> {
        match self {
            Self::Gauge | Self::Sum => Some(5),
            Self::Histogram => Some(8),
            Self::ExponentialHistogram => Some(11),
            Self::Summary => None,
        }
    }
}

/// Field number of the data points in every type's message.
pub(crate) const POINTS: u32 = 1;

/// A view of an encoded `Metric`.
#[derive(Clone, Copy, Debug)]
pub struct Metric<'a>(&'a [u8]);

impl<'a> Metric<'a> {
    /// Reads an encoded metric.
    pub fn new(message: &'a [u8]) -> Self {
        Self(message)
    }

    /// The encoded metric.
    pub fn bytes(self) -> &'a [u8] {
        self.0
    }

    /// The name.
    pub fn name(self) -> &'a str {
        field::text(self.0, 1)
    }

    /// The description.
    pub fn description(self) -> &'a str {
        field::text(self.0, 2)
    }

    /// The unit in UCUM notation.
    pub fn unit(self) -> &'a str {
        field::text(self.0, 3)
    }

    /// The metadata attributes.
    pub fn metadata(self) -> Attributes<'a> {
        Attributes::new(self.0, 12)
    }

    /// The type, or `None` if the metric has no data or an unknown type.
    pub fn kind(self) -> Option<MetricKind> {
        self.data().last().map(|(kind, _)| kind)
    }

    /// `AggregationTemporality` as its number: 0 unspecified, 1 delta, 2 cumulative.
    pub fn temporality(self) -> i32 {
        match self.data().last() {
            Some((MetricKind::Gauge | MetricKind::Summary, _)) | None => 0,
            Some((_, data)) => field::varint(data, 2) as i32,
        }
    }

    /// Whether it is a monotonic sum.
    pub fn is_monotonic(self) -> bool {
        match self.data().last() {
            Some((MetricKind::Sum, data)) => field::varint(data, 3) != 0,
            _ => false,
        }
    }

    /// The data points.
    pub fn points(self) -> impl Iterator<Item = DataPoint<'a>> + Clone {
        self.data().flat_map(|(kind, data)| {
            field::all(data, POINTS).map(move |message| DataPoint { kind, message })
        })
    }

    /// Counts the data points.
    pub fn count_points(self) -> u64 {
        self.points().count() as u64
    }

    /// The raw fields.
    pub fn fields(self) -> Fields<'a> {
        Fields::new(self.0)
    }

    /// The data messages. A valid metric has exactly one.
    fn data(self) -> impl Iterator<Item = (MetricKind, &'a [u8])> + Clone {
        Fields::new(self.0).filter_map(|field| {
            let kind = MetricKind::from_field(field.number)?;
            Some((kind, field.value.bytes()?))
        })
    }
}

/// A view of an encoded data point of any type.
#[derive(Clone, Copy, Debug)]
pub struct DataPoint<'a> {
    kind: MetricKind,
    message: &'a [u8],
}

impl<'a> DataPoint<'a> {
    /// Wraps an encoded data point of a metric of this kind.
    pub fn new(kind: MetricKind, message: &'a [u8]) -> Self {
        Self { kind, message }
    }

    /// The type of its metric.
    pub fn kind(self) -> MetricKind {
        self.kind
    }

    /// The encoded data point.
    pub fn bytes(self) -> &'a [u8] {
        self.message
    }

    /// The attributes.
    pub fn attributes(self) -> Attributes<'a> {
        Attributes::new(self.message, self.kind.attributes())
    }

    /// Start of the interval in Unix nanoseconds, or 0 if unknown.
    pub fn start_time_unix_nano(self) -> u64 {
        field::fixed64(self.message, 2)
    }

    /// The timestamp in Unix nanoseconds.
    pub fn time_unix_nano(self) -> u64 {
        field::fixed64(self.message, 3)
    }

    /// The value of a gauge or sum.
    pub fn number(self) -> Option<f64> {
        if !matches!(self.kind, MetricKind::Gauge | MetricKind::Sum) {
            return None;
        }
        let numbers = self
            .fields()
            .filter_map(|found| match (found.number, found.value) {
                (4, Value::Fixed64(bits)) => Some(f64::from_bits(bits)),
                (6, Value::Fixed64(bits)) => Some(bits as i64 as f64),
                _ => None,
            });
        numbers.last()
    }

    /// The flags. Bit 0 means no recorded value.
    pub fn flags(self) -> u32 {
        let number = match self.kind {
            MetricKind::Gauge | MetricKind::Sum | MetricKind::Summary => 8,
            MetricKind::Histogram | MetricKind::ExponentialHistogram => 10,
        };
        field::varint(self.message, number) as u32
    }

    /// The raw fields.
    pub fn fields(self) -> Fields<'a> {
        Fields::new(self.message)
    }
}
