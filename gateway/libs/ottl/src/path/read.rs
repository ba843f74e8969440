//! Reads the value of a path.

use std::borrow::Cow;

use data_encoding::HEXLOWER;
use protos::{AttributeValue, MetricKind, Value as Wire};

use super::{
    FieldRef, FieldType, PathKey, PointField, ResolvedPath, keys::pick, keys::value_type,
    tracestate,
};
use crate::EvalError;
use crate::context::{ContextFrame, EvalContext};
use crate::eval::EvalScope;
use crate::record::EncodedRecord;
use crate::value::{IdKind, OrderedMap, Time, Value};

/// Span kinds by number, as `kind.string` and `kind.deprecated_string` spell them.
pub(super) const KINDS: [(&str, &str); 6] = [
    ("Unspecified", "SPAN_KIND_UNSPECIFIED"),
    ("Internal", "SPAN_KIND_INTERNAL"),
    ("Server", "SPAN_KIND_SERVER"),
    ("Client", "SPAN_KIND_CLIENT"),
    ("Producer", "SPAN_KIND_PRODUCER"),
    ("Consumer", "SPAN_KIND_CONSUMER"),
];

impl ResolvedPath {
    /// Whether the path is a field of the resource.
    pub(crate) fn is_in_resource(&self) -> bool {
        self.field.frame == ContextFrame::Resource
    }

    /// Whether a path of the span context is the span's name.
    pub(crate) fn is_span_name(&self) -> bool {
        const NAME: FieldRef = FieldRef {
            frame: ContextFrame::Item,
            number: 5,
            form: FieldType::Text,
        };
        self.field == NAME && self.keys.is_empty()
    }

    /// Looks up a constant key in the cache or in a map body, without reading the other entries.
    /// Returns `None` for any other path, and `Some(None)` if the key is missing.
    fn look_up_entry<'v>(
        &self,
        context: &'v EvalContext<'v>,
        key: &PathKey,
    ) -> Option<Option<Value<'v>>> {
        match (self.field.form, key) {
            (FieldType::Cache, PathKey::Text(key)) => {
                Some(context.cache.get(key).map(|value| value.borrowed()))
            }
            (FieldType::Body, PathKey::Text(key)) => {
                let body = context.frame(self.field.frame).bytes(self.field.number);
                match AttributeValue::new(body) {
                    AttributeValue::Map(entries) => Some(entries.get(key).map(Value::from)),
                    _ => None,
                }
            }
            _ => None,
        }
    }

    /// Reads the current value.
    pub(crate) fn get<'v>(&'v self, scope: EvalScope<'v>) -> Result<Value<'v>, EvalError> {
        let context = scope.context;
        let record = context.frame(self.field.frame);
        let Some((first, rest)) = self.keys.split_first() else {
            return self.field.read(context);
        };
        if let Some(value) = self.look_up_entry(context, first) {
            return value.map_or(Ok(Value::Nil), |value| pick(value, rest, scope, false));
        }

        let attribute = |number| {
            let name = first.name(scope)?;
            match record.attribute(number, &name) {
                Some(value) => pick(Value::decode(value), rest, scope, false),
                None => Ok(Value::Nil),
            }
        };
        match self.field.form {
            FieldType::Attributes => attribute(self.field.number),
            FieldType::Point(_) => context
                .kind
                .map_or(Ok(Value::Nil), |kind| attribute(kind.attributes())),
            FieldType::TraceState => {
                let state = record.text(self.field.number);
                let value = tracestate::get(state, &first.name(scope)?);
                Ok(value.unwrap_or_default().into())
            }
            FieldType::Body => match self.field.read(context)? {
                value @ (Value::Map(_) | Value::List(_)) => pick(value, &self.keys, scope, false),
                other => {
                    let kind = value_type(&other);
                    let message = format!("log bodies of type {kind} cannot be indexed");
                    Err(EvalError::new(message))
                }
            },
            _ => pick(self.field.read(context)?, &self.keys, scope, false),
        }
    }
}

impl FieldRef {
    fn read<'v>(&self, context: &'v EvalContext<'v>) -> Result<Value<'v>, EvalError> {
        let record = context.frame(self.frame);
        let number = self.number;
        Ok(match self.form {
            FieldType::Text | FieldType::TraceState => record.text(number).into(),
            FieldType::Count | FieldType::Flags => {
                Value::Int((record.number(number) as u32).into())
            }
            FieldType::Enum => Value::Int((record.number(number) as i32).into()),
            FieldType::ExemplarInt => Value::Int(record.number(number) as i64),
            FieldType::ExemplarDouble => Value::Double(f64::from_bits(record.number(number))),
            FieldType::Nanoseconds => Value::Int(record.number(number) as i64),
            FieldType::Time => Time::utc((record.number(number) as i64).into())
                .map(Value::Time)
                .into(),
            FieldType::TraceId => Value::Id(IdKind::Trace(to_id(record.bytes(number)))),
            FieldType::SpanId => Value::Id(IdKind::Span(to_id(record.bytes(number)))),
            FieldType::TraceIdText => hex(&to_id::<16>(record.bytes(number))).into(),
            FieldType::SpanIdText => hex(&to_id::<8>(record.bytes(number))).into(),
            FieldType::Attributes => read_attributes(record, number),
            FieldType::Body => Value::decode(record.bytes(number)),
            FieldType::BodyText => AttributeValue::new(record.bytes(number)).to_text().into(),
            FieldType::KindText => find_span_kind(record.number(number))
                .map_or("", |(text, _)| text)
                .into(),
            FieldType::KindSymbol => find_span_kind(record.number(number))
                .map_or("", |(_, text)| text)
                .into(),
            FieldType::Status => {
                Value::Messages("ptrace.Status", vec![record.bytes(number).into()])
            }
            FieldType::StatusCode => {
                let status = EncodedRecord::new(record.bytes(number).into());
                Value::Int((status.number(3) as i32).into())
            }
            FieldType::StatusMessage => {
                let status = EncodedRecord::new(record.bytes(number).into());
                status.text(2).to_owned().into()
            }
            FieldType::Messages(name) => read_messages(record, name, number),
            FieldType::MetricType => Value::Int(context.kind.map_or(0, metric_type)),
            FieldType::Temporality => match context.kind {
                None | Some(MetricKind::Gauge | MetricKind::Summary) => Value::Nil,
                Some(_) => Value::Int((record.number(number) as i32).into()),
            },
            FieldType::IsMonotonic => match context.kind {
                Some(MetricKind::Sum) => Value::Bool(record.number(number) != 0),
                _ => Value::Nil,
            },
            FieldType::DataPoints => match context.kind {
                Some(kind) => read_messages(record, points_name(kind), number),
                None => Value::Nil,
            },
            FieldType::Point(field) => match context.kind {
                Some(kind) => read_point(record, kind, field),
                None => Value::Nil,
            },
            FieldType::EventIndex => match context.index {
                Some(index) => Value::Int(index),
                None => return Err(EvalError::new("no 'event_index' property has been set")),
            },
            FieldType::Cache => Value::Map(context.cache.borrowed()),
            FieldType::ClientAddress => {
                let address = context.client.address.map(|address| address.to_string());
                address.into()
            }
            FieldType::ClientMetadata => {
                let headers = context.client.metadata.iter();
                let headers = headers.map(|(name, values)| {
                    let values = values.iter().map(|value| Value::from(&**value));
                    (&**name, Value::List(values.collect()))
                });
                OrderedMap::from_iter(headers).into()
            }
            FieldType::ClientAuth => {
                let known = context.client.auth.iter();
                OrderedMap::from_iter(known.map(|(name, value)| (&**name, &**value))).into()
            }
        })
    }
}

/// An ID of the wrong length reads as all zeros.
fn to_id<const N: usize>(bytes: &[u8]) -> [u8; N] {
    bytes.try_into().unwrap_or([0; N])
}

/// Encodes bytes as hexadecimal.
pub(crate) fn hex(bytes: &[u8]) -> String {
    HEXLOWER.encode(bytes)
}

fn find_span_kind(number: u64) -> Option<&'static (&'static str, &'static str)> {
    KINDS.get(usize::try_from(number).ok()?)
}

fn read_attributes<'v>(record: &'v EncodedRecord<'_>, number: u32) -> Value<'v> {
    let entries = record.attributes(number);
    let entries = entries.map(|(key, value)| (Cow::Borrowed(key), Value::decode(value)));
    Value::Map(OrderedMap(entries.collect()))
}

fn read_messages<'v>(record: &'v EncodedRecord<'_>, name: &'static str, number: u32) -> Value<'v> {
    Value::Messages(name, record.all(number).map(Cow::Borrowed).collect())
}

const fn metric_type(kind: MetricKind) -> i64 {
    match kind {
        MetricKind::Gauge => 1,
        MetricKind::Sum => 2,
        MetricKind::Histogram => 3,
        MetricKind::ExponentialHistogram => 4,
        MetricKind::Summary => 5,
    }
}

pub(super) const fn points_name(kind: MetricKind) -> &'static str {
    match kind {
        MetricKind::Gauge | MetricKind::Sum => "pmetric.NumberDataPointSlice",
        MetricKind::Histogram => "pmetric.HistogramDataPointSlice",
        MetricKind::ExponentialHistogram => "pmetric.ExponentialHistogramDataPointSlice",
        MetricKind::Summary => "pmetric.SummaryDataPointSlice",
    }
}

/// The number of a field in data points of this metric type, if they have it.
pub(super) const fn point_field(kind: MetricKind, field: PointField) -> Option<u32> {
    use MetricKind::{ExponentialHistogram, Gauge, Histogram, Sum, Summary};
    Some(match (field, kind) {
        (PointField::Attributes, kind) => kind.attributes(),
        (PointField::ValueDouble, Gauge | Sum) => 4,
        (PointField::ValueInt, Gauge | Sum) => 6,
        (PointField::Exemplars, Gauge | Sum) => 5,
        (PointField::Exemplars, Histogram) => 8,
        (PointField::Exemplars, ExponentialHistogram) => 11,
        (PointField::Flags, Gauge | Sum | Summary) => 8,
        (PointField::Flags, Histogram | ExponentialHistogram) => 10,
        (PointField::Count, Histogram | ExponentialHistogram | Summary) => 4,
        (PointField::Sum, Histogram | ExponentialHistogram | Summary) => 5,
        (PointField::BucketCounts, Histogram) => 6,
        (PointField::ExplicitBounds, Histogram) => 7,
        (PointField::Scale, ExponentialHistogram) => 6,
        (PointField::ZeroCount, ExponentialHistogram) => 7,
        (
            PointField::Positive | PointField::PositiveOffset | PointField::PositiveCounts,
            ExponentialHistogram,
        ) => 8,
        (
            PointField::Negative | PointField::NegativeOffset | PointField::NegativeCounts,
            ExponentialHistogram,
        ) => 9,
        (PointField::QuantileValues, Summary) => 6,
        _ => return None,
    })
}

fn read_point<'v>(record: &'v EncodedRecord<'_>, kind: MetricKind, field: PointField) -> Value<'v> {
    let Some(number) = point_field(kind, field) else {
        return Value::Nil;
    };
    let buckets = || EncodedRecord::new(record.bytes(number).into());
    match field {
        PointField::Attributes => read_attributes(record, number),
        PointField::ValueDouble | PointField::Sum => {
            Value::Double(f64::from_bits(record.number(number)))
        }
        PointField::ValueInt | PointField::Count | PointField::ZeroCount => {
            Value::Int(record.number(number) as i64)
        }
        PointField::Exemplars => read_messages(record, "pmetric.ExemplarSlice", number),
        PointField::Flags => Value::Int((record.number(number) as u32).into()),
        PointField::BucketCounts => {
            let counts = read_fixed64s(record, number).map(|count| Value::Int(count as i64));
            Value::List(counts.collect())
        }
        PointField::ExplicitBounds => {
            let bounds =
                read_fixed64s(record, number).map(|bits| Value::Double(f64::from_bits(bits)));
            Value::List(bounds.collect())
        }
        PointField::Scale => Value::Int(unzigzag(record.number(number))),
        PointField::Positive | PointField::Negative => Value::Messages(
            "pmetric.ExponentialHistogramDataPointBuckets",
            vec![record.bytes(number).into()],
        ),
        PointField::PositiveOffset | PointField::NegativeOffset => {
            Value::Int(unzigzag(buckets().number(1)))
        }
        PointField::PositiveCounts | PointField::NegativeCounts => {
            let counts: Vec<Value<'_>> = read_varints(&buckets(), 2);
            Value::List(counts)
        }
        PointField::QuantileValues => read_messages(
            record,
            "pmetric.SummaryDataPointValueAtQuantileSlice",
            number,
        ),
    }
}

/// Decodes a protobuf `sint32`.
const fn unzigzag(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}

/// The values of a repeated 64-bit field, packed or not.
fn read_fixed64s(record: &EncodedRecord<'_>, number: u32) -> impl Iterator<Item = u64> {
    let fields = record.fields().filter(move |field| field.number == number);
    fields.flat_map(|field| match field.value {
        Wire::Fixed64(value) => vec![value],
        Wire::Bytes(packed) => {
            let numbers = packed.as_chunks::<8>().0;
            numbers
                .iter()
                .map(|bytes| u64::from_le_bytes(*bytes))
                .collect()
        }
        _ => Vec::new(),
    })
}

fn read_varints(record: &EncodedRecord<'_>, number: u32) -> Vec<Value<'static>> {
    let mut values = Vec::new();
    for field in record.fields().filter(|field| field.number == number) {
        match field.value {
            Wire::Varint(value) => values.push(Value::Int(value as i64)),
            Wire::Bytes(packed) => {
                let mut at = 0;
                while let Some((value, end)) = protos::write::read_number(packed, at) {
                    values.push(Value::Int(value as i64));
                    at = end;
                }
            }
            _ => {}
        }
    }
    values
}
