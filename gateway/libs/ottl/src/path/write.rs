//! Assigns values to paths.

use std::borrow::Cow;

use protos::{Fields, MetricKind, write};

use super::keys::{EvaluatedKey, put, value_type};
use super::read::{KINDS, point_field, points_name};
use super::{FieldRef, FieldType, PathKey, PointField, ResolvedPath, table, tracestate};
use crate::EvalError;
use crate::coerce::{double, int};
use crate::context::EvalContext;
use crate::eval::EvalScope;
use crate::lexer::unhex;
use crate::record::{EncodedAttribute, EncodedRecord};
use crate::value::{IdKind, OrderedMap, Value};

impl ResolvedPath {
    /// Sets the value.
    ///
    /// # Errors
    /// Fails if the value has the wrong type or the path is read-only.
    pub(crate) fn set(
        &self,
        context: &mut EvalContext<'_>,
        value: &Value<'_>,
    ) -> Result<(), EvalError> {
        let field = &self.field;
        let Some((first, rest)) = self.keys.split_first() else {
            return field.write(context, value);
        };

        let mut encoded = std::mem::take(&mut context.memory);
        encoded.clear();
        let scope = EvalScope::new(context);
        let number = match field.form {
            FieldType::Attributes => Some(field.number),
            FieldType::Point(_) => {
                let kind = context.kind.ok_or_else(no_point)?;
                Some(kind.attributes())
            }
            _ => None,
        };
        if let Some(number) = number {
            let name = match first {
                PathKey::Text(name) => Cow::Borrowed(&**name),
                other => Cow::Owned(other.name(scope)?.into_owned()),
            };
            if rest.is_empty() {
                value.encode(&mut encoded)?;
            } else {
                let keys = rest.iter().map(|key| key.selection(scope));
                let keys: Vec<EvaluatedKey<'_>> = keys.collect::<Result<_, _>>()?;
                let old = context.frame(field.frame).attribute(number, &name);
                let mut whole = old.map_or(Value::Nil, Value::decode).into_owned();
                put(&mut whole, &keys, value.clone().into_owned())?;
                whole.encode(&mut encoded)?;
            }
            let record = context.frame_mut(field.frame);
            record.set_attribute(number, &name, &encoded);
            context.memory = encoded;
            return Ok(());
        }

        match field.form {
            FieldType::TraceState => {
                let name = first.name(scope)?;
                let state = context.frame(field.frame).text(field.number);
                if let Some(state) = tracestate::insert(state, &name, expect_text(value)?) {
                    let record = context.frame_mut(field.frame);
                    record.set_text(field.number, &state);
                }
                Ok(())
            }
            FieldType::Body | FieldType::Cache => {
                let whole = Self {
                    field: *field,
                    keys: Vec::new(),
                };
                let mut old = whole.get(scope)?.into_owned();
                if !matches!(old, Value::Map(_) | Value::List(_)) {
                    let kind = value_type(&old);
                    let message = format!("log bodies of type {kind} cannot be indexed");
                    return Err(EvalError::new(message));
                }
                let keys = self.keys.iter().map(|key| key.selection(scope));
                let keys: Vec<EvaluatedKey<'_>> = keys.collect::<Result<_, _>>()?;
                put(&mut old, &keys, value.clone().into_owned())?;
                field.write(context, &old)
            }
            _ => field.write(context, value),
        }
    }
}

impl ResolvedPath {
    /// Copies the value of `from` without decoding it. Returns false, and does nothing, unless both
    /// paths are attributes or bodies and `from` has a value.
    pub(crate) fn copy(&self, from: &Self, context: &mut EvalContext<'_>) -> bool {
        let targets = (from.encoded_target(context), self.encoded_target(context));
        let (Some((source, source_key)), Some((number, key))) = targets else {
            return false;
        };
        if let (Some(from_key), Some(key)) = (source_key, key)
            && (from.field.frame, source) == (self.field.frame, number)
        {
            let record = context.frame_mut(self.field.frame);
            return record.copy_attribute(number, from_key, key);
        }
        let mut memory = std::mem::take(&mut context.memory);
        let record = context.frame(from.field.frame);
        let value = match source_key {
            Some(key) => record.attribute(source, key).unwrap_or_default(),
            None => record.bytes(source),
        };
        if value.is_empty() {
            return false;
        }
        memory.clear();
        memory.extend_from_slice(value);
        let record = context.frame_mut(self.field.frame);
        match key {
            Some(key) => record.set_attribute(number, key, &memory),
            None => record.set_bytes(number, &memory),
        }
        context.memory = memory;
        true
    }

    /// The key, if the path is an attribute with a literal key.
    pub(crate) fn attribute_key(&self) -> Option<&str> {
        match (self.field.form, &*self.keys) {
            (
                FieldType::Attributes | FieldType::Point(PointField::Attributes),
                [PathKey::Text(key)],
            ) => Some(key),
            _ => None,
        }
    }

    /// Sets the attribute at this path from its pre-encoded form.
    pub(crate) fn set_entry(
        &self,
        context: &mut EvalContext<'_>,
        entry: &EncodedAttribute,
    ) -> Result<(), EvalError> {
        let number = match self.field.form {
            FieldType::Point(_) => context.kind.ok_or_else(no_point)?.attributes(),
            _ => self.field.number,
        };
        context.frame_mut(self.field.frame).set_entry(number, entry);
        Ok(())
    }

    /// The field number, and the attribute key if any, under which the value is stored as an
    /// `AnyValue`.
    pub(super) fn encoded_target(&self, context: &EvalContext<'_>) -> Option<(u32, Option<&str>)> {
        match (self.field.form, &*self.keys) {
            (FieldType::Body, []) => Some((self.field.number, None)),
            (FieldType::Attributes, [PathKey::Text(key)]) => Some((self.field.number, Some(key))),
            (FieldType::Point(_), [PathKey::Text(key)]) => {
                Some((context.kind?.attributes(), Some(key)))
            }
            _ => None,
        }
    }
}

impl FieldRef {
    fn write(&self, context: &mut EvalContext<'_>, value: &Value<'_>) -> Result<(), EvalError> {
        let kind = context.kind;
        let number = self.number;
        let record = context.frame_mut(self.frame);

        match self.form {
            FieldType::Text | FieldType::TraceState => record.set_text(number, expect_text(value)?),
            FieldType::Count => record.set_varint(number, (int(value)? as u32).into()),
            // Protobuf sign-extends negative enum values to ten bytes.
            FieldType::Enum => record.set_varint(number, i64::from(int(value)? as i32) as u64),
            FieldType::Flags => {
                let flags = int(value)?;
                let flags = u32::try_from(flags).map_err(|_| {
                    EvalError::new(format!("value {flags} is out of range for uint32"))
                })?;
                record.set(number, |out| {
                    if flags != 0 {
                        write::fixed32(out, number, flags);
                    }
                });
            }
            FieldType::Nanoseconds => record.set_fixed64(number, int(value)? as u64),
            FieldType::Time => match value {
                Value::Time(time) => record.set_fixed64(number, time.unix_nanoseconds() as u64),
                other => return Err(type_mismatch("time.Time", other)),
            },
            FieldType::TraceId => match value {
                Value::Id(IdKind::Trace(id)) => set_id(record, number, id),
                other => return Err(type_mismatch("pcommon.TraceID", other)),
            },
            FieldType::SpanId => match value {
                Value::Id(IdKind::Span(id)) => set_id(record, number, id),
                other => return Err(type_mismatch("pcommon.SpanID", other)),
            },
            FieldType::TraceIdText => set_id(record, number, &parse_id(value, 16, "trace")?),
            FieldType::SpanIdText => set_id(record, number, &parse_id(value, 8, "span")?),
            FieldType::Attributes => set_attributes(record, number, value)?,
            FieldType::Body => {
                let encoded = value.encoded()?;
                record.set(number, |out| write::bytes(out, number, &encoded));
            }
            FieldType::BodyText => {
                let value = Value::from(expect_text(value)?);
                return Self {
                    form: FieldType::Body,
                    ..*self
                }
                .write(context, &value);
            }
            FieldType::KindText | FieldType::KindSymbol => {
                let text = expect_text(value)?;
                let is_meant = |(short, symbol): &(&str, &str)| match self.form {
                    FieldType::KindText => *short == text,
                    _ => *symbol == text,
                };
                let found = KINDS.iter().position(is_meant);
                let found = found
                    .ok_or_else(|| EvalError::new(format!("unknown span kind string, {text}")))?;
                record.set_varint(number, found as u64);
            }
            FieldType::Status => match value {
                Value::Messages("ptrace.Status", status) => {
                    record.set_bytes(number, status.first().map_or(&[], |status| status));
                }
                other => return Err(type_mismatch("ptrace.Status", other)),
            },
            FieldType::StatusCode => {
                let code = i64::from(int(value)? as i32) as u64;
                edit_nested(record, number, |status| status.set_varint(3, code));
            }
            FieldType::StatusMessage => {
                let text = expect_text(value)?;
                edit_nested(record, number, |status| status.set_text(2, text));
            }
            FieldType::Messages(name) => set_messages(record, number, name, value)?,
            FieldType::MetricType => {}
            FieldType::Temporality => {
                let value = int(value)? as u64;
                if !matches!(kind, None | Some(MetricKind::Gauge | MetricKind::Summary)) {
                    record.set_varint(number, value);
                }
            }
            FieldType::IsMonotonic => match value {
                Value::Bool(value) if kind == Some(MetricKind::Sum) => {
                    record.set_varint(number, u64::from(*value));
                }
                Value::Bool(_) => {}
                other => return Err(type_mismatch("bool", other)),
            },
            FieldType::DataPoints => {
                if let Some(kind) = kind {
                    set_messages(record, number, points_name(kind), value)?;
                }
            }
            FieldType::Point(field) => {
                let kind = kind.ok_or_else(no_point)?;
                return write_point(record, kind, field, value);
            }
            FieldType::ExemplarDouble => {
                let number = double(value)?.to_bits();
                set_either(record, (self.number, 6), number);
            }
            FieldType::ExemplarInt => {
                let number = int(value)? as u64;
                set_either(record, (self.number, 3), number);
            }
            FieldType::EventIndex => {
                return Err(EvalError::new("the 'event_index' path cannot be modified"));
            }
            FieldType::Cache => {
                context.cache = match value {
                    Value::Nil => OrderedMap::default(),
                    Value::Map(map) => map.clone().into_owned(),
                    other => return Err(no_map(other)),
                };
            }
            FieldType::ClientAddress | FieldType::ClientMetadata | FieldType::ClientAuth => {
                let message = "client information is read-only and cannot be modified";
                return Err(EvalError::new(message));
            }
        }
        Ok(())
    }
}

fn type_mismatch(wanted: &str, found: &Value<'_>) -> EvalError {
    match found {
        Value::Nil => EvalError::new("setting a value to nil is not supported"),
        found => EvalError::new(format!("expects {wanted} but got {}", found.type_name())),
    }
}

fn no_point() -> EvalError {
    EvalError::new("the metric has no data points")
}

fn no_map(found: &Value<'_>) -> EvalError {
    let found = found.type_name();
    let message = format!("unsupported type provided for setting a pcommon.Map: {found}");
    EvalError::new(message)
}

fn expect_text<'v>(value: &'v Value<'_>) -> Result<&'v str, EvalError> {
    match value {
        Value::Text(text) => Ok(text),
        other => Err(type_mismatch("string", other)),
    }
}

/// An all-zero ID clears the field.
fn set_id(record: &mut EncodedRecord<'_>, number: u32, id: &[u8]) {
    let is_empty = id.iter().all(|byte| *byte == 0);
    record.set_bytes(number, if is_empty { &[] } else { id });
}

fn parse_id(value: &Value<'_>, length: usize, kind: &str) -> Result<Vec<u8>, EvalError> {
    let id = unhex(expect_text(value)?.as_bytes()).filter(|id| id.len() == length);
    let digits = length * 2;
    let invalid = || EvalError::new(format!("{kind} ids must be {digits} hex characters"));
    id.ok_or_else(invalid)
}

fn set_attributes(
    record: &mut EncodedRecord<'_>,
    number: u32,
    value: &Value<'_>,
) -> Result<(), EvalError> {
    let mut list = Vec::new();
    match value {
        Value::Nil => {}
        Value::Map(map) => map.encode(&mut list)?,
        other => return Err(no_map(other)),
    }
    set_encoded_attributes(record, number, &list);
    Ok(())
}

/// Replaces the attributes in field `number` with those of an encoded `KeyValueList`.
pub(super) fn set_encoded_attributes(record: &mut EncodedRecord<'_>, number: u32, list: &[u8]) {
    let messages: Vec<_> = Fields::new(list)
        .filter_map(|field| field.value.bytes().map(Cow::Borrowed))
        .collect();
    record.set_all(number, &messages);
}

fn set_messages(
    record: &mut EncodedRecord<'_>,
    number: u32,
    name: &'static str,
    value: &Value<'_>,
) -> Result<(), EvalError> {
    match value {
        Value::Nil => record.set_all(number, &[]),
        Value::Messages(found, messages) if *found == name => record.set_all(number, messages),
        other => return Err(type_mismatch(name, other)),
    }
    Ok(())
}

/// Edits a nested message.
fn edit_nested(
    record: &mut EncodedRecord<'_>,
    number: u32,
    change: impl FnOnce(&mut EncodedRecord<'_>),
) {
    let mut inner = EncodedRecord::new(Cow::Owned(record.bytes(number).to_vec()));
    change(&mut inner);
    if inner.is_changed() {
        let bytes = inner.encoded().into_owned();
        record.set_bytes(number, &bytes);
    }
}

/// Sets one member of a `oneof`, even to 0, and clears the other.
fn set_either(record: &mut EncodedRecord<'_>, (set, cleared): (u32, u32), bits: u64) {
    record.set(cleared, |_| {});
    record.set(set, |out| write::fixed64(out, set, bits));
}

fn write_point(
    record: &mut EncodedRecord<'_>,
    kind: MetricKind,
    field: PointField,
    value: &Value<'_>,
) -> Result<(), EvalError> {
    let number = point_field(kind, field).ok_or_else(|| {
        let kind = points_name(kind).trim_end_matches("Slice");
        let name = table::point_name(field);
        EvalError::new(format!("{name} cannot be set: a {kind} has no such field"))
    })?;
    match field {
        PointField::Attributes => set_attributes(record, number, value)?,
        PointField::ValueDouble => set_either(record, (number, 6), double(value)?.to_bits()),
        PointField::ValueInt => set_either(record, (number, 4), int(value)? as u64),
        PointField::Exemplars => set_messages(record, number, "pmetric.ExemplarSlice", value)?,
        PointField::Flags => record.set_varint(number, (int(value)? as u32).into()),
        PointField::Count | PointField::ZeroCount => {
            record.set_fixed64(number, int(value)? as u64);
        }
        // A sum of 0 differs from an absent sum.
        PointField::Sum => {
            let bits = double(value)?.to_bits();
            record.set(number, |out| write::fixed64(out, number, bits));
        }
        PointField::BucketCounts => {
            let counts = convert_list(value, int)?;
            set_packed(record, number, counts.into_iter().map(|count| count as u64));
        }
        PointField::ExplicitBounds => {
            let bounds = convert_list(value, double)?;
            set_packed(record, number, bounds.into_iter().map(f64::to_bits));
        }
        PointField::Scale => record.set_varint(number, zigzag(int(value)?)),
        PointField::Positive | PointField::Negative => match value {
            Value::Messages("pmetric.ExponentialHistogramDataPointBuckets", buckets) => {
                record.set_bytes(number, buckets.first().map_or(&[], |buckets| buckets));
            }
            other => {
                let name = "pmetric.ExponentialHistogramDataPointBuckets";
                return Err(type_mismatch(name, other));
            }
        },
        PointField::PositiveOffset | PointField::NegativeOffset => {
            let offset = zigzag(int(value)?);
            edit_nested(record, number, |buckets| buckets.set_varint(1, offset));
        }
        PointField::PositiveCounts | PointField::NegativeCounts => {
            let mut packed = Vec::new();
            for count in convert_list(value, int)? {
                write::number(&mut packed, count as u64);
            }
            edit_nested(record, number, |buckets| buckets.set_bytes(2, &packed));
        }
        PointField::QuantileValues => {
            let name = "pmetric.SummaryDataPointValueAtQuantileSlice";
            set_messages(record, number, name, value)?;
        }
    }
    Ok(())
}

fn convert_list<T>(
    value: &Value<'_>,
    item: impl Fn(&Value<'_>) -> Result<T, EvalError>,
) -> Result<Vec<T>, EvalError> {
    match value {
        Value::Nil => Ok(Vec::new()),
        Value::List(values) => values.iter().map(item).collect(),
        other => Err(type_mismatch("pcommon.Slice", other)),
    }
}

fn set_packed(record: &mut EncodedRecord<'_>, number: u32, values: impl Iterator<Item = u64>) {
    let packed: Vec<u8> = values.flat_map(u64::to_le_bytes).collect();
    record.set_bytes(number, &packed);
}

/// Encodes a protobuf `sint32`.
const fn zigzag(value: i64) -> u64 {
    let value = value as i32;
    ((value << 1) ^ (value >> 31)) as u32 as u64
}
