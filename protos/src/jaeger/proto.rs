//! Reads `jaeger.api_v2.PostSpansRequest`, the gRPC request.

use opentelemetry_proto::tonic::common::v1::any_value::Value as Attribute;

use super::{JaegerProcess, JaegerSpan, SAMPLED, SpanReference};
use crate::{
    Budget, Fields, Value,
    translate::{AttributeMap, ElementCounter, FormatError, RequestBuilder},
};

/// Translates a request to OTLP.
///
/// # Errors
/// Fails if it is malformed or exceeds `budget`.
pub fn from_proto(request: &[u8], budget: &Budget) -> Result<Vec<u8>, FormatError> {
    let mut reader = ProtoReader(ElementCounter::new(budget));
    let mut spans = RequestBuilder::new(budget);
    for_each_field(request, |number, value| match (number, value) {
        (1, Value::Bytes(batch)) => reader.batch(batch, &mut spans),
        _ => Ok(()),
    })?;
    Ok(spans.finish())
}

struct ProtoReader(ElementCounter);

fn for_each_field<'a>(
    message: &'a [u8],
    mut take: impl FnMut(u32, Value<'a>) -> Result<(), FormatError>,
) -> Result<(), FormatError> {
    let mut fields = Fields::new(message);
    for field in fields.by_ref() {
        take(field.number, field.value)?;
    }
    Ok(fields.finish()?)
}

fn decode_text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Converts a protobuf `Timestamp` or `Duration` to nanoseconds.
fn read_nanoseconds(message: &[u8]) -> Result<u64, FormatError> {
    let mut sum = 0_i128;
    for_each_field(message, |number, value| {
        if let Value::Varint(value) = value {
            let unit = if number == 1 { 1_000_000_000 } else { 1 };
            sum += i128::from(value.cast_signed()) * unit;
        }
        Ok(())
    })?;
    Ok(u64::try_from(sum.max(0)).unwrap_or(u64::MAX))
}

impl ProtoReader {
    fn batch(&mut self, batch: &[u8], spans: &mut RequestBuilder) -> Result<(), FormatError> {
        // The process is encoded after the spans, so it takes a separate pass.
        let mut process = JaegerProcess::default();
        for_each_field(batch, |number, value| match (number, value) {
            (2, Value::Bytes(message)) => {
                process = self.process(message)?;
                Ok(())
            }
            _ => Ok(()),
        })?;
        let shared = spans.resource(&process.resource())?;
        for_each_field(batch, |number, value| match (number, value) {
            // Empty messages are skipped.
            (1, Value::Bytes(message)) if !message.is_empty() => {
                let (span, own) = self.span(message)?;
                self.0.release();
                let resource = match own {
                    Some(process) => spans.resource(&process.resource())?,
                    None => shared,
                };
                span.add_to(spans, resource)
            }
            _ => Ok(()),
        })
    }

    fn process(&mut self, message: &[u8]) -> Result<JaegerProcess, FormatError> {
        let mut service = String::new();
        let mut tags = Vec::new();
        for_each_field(message, |number, value| {
            match (number, value) {
                (1, Value::Bytes(name)) => service = decode_text(name),
                (2, Value::Bytes(tag)) => tags.push(self.tag(tag)?),
                _ => {}
            }
            Ok(())
        })?;
        let tags = AttributeMap::new(tags);
        Ok(JaegerProcess { service, tags })
    }

    fn span(&mut self, message: &[u8]) -> Result<(JaegerSpan, Option<JaegerProcess>), FormatError> {
        self.0.count()?;
        let mut span = JaegerSpan::default();
        let mut tags = Vec::new();
        let mut process = None;
        let mut duration = 0;

        for_each_field(message, |number, value| {
            let bytes = match value {
                Value::Bytes(bytes) => bytes,
                Value::Varint(flags) if number == 5 => {
                    span.is_sampled = flags & SAMPLED != 0;
                    return Ok(());
                }
                _ => return Ok(()),
            };
            match number {
                1 => span.trace_id = bytes.to_vec(),
                2 => span.span_id = bytes.to_vec(),
                3 => span.name = decode_text(bytes),
                4 => span.references.push(self.reference(bytes)?),
                6 => span.start = read_nanoseconds(bytes)?,
                7 => duration = read_nanoseconds(bytes)?,
                8 => tags.push(self.tag(bytes)?),
                9 => span.logs.push(self.log(bytes)?),
                10 => process = Some(self.process(bytes)?),
                _ => {}
            }
            Ok(())
        })?;

        span.end = span.start.saturating_add(duration);
        span.tags = AttributeMap::new(tags);
        Ok((span, process))
    }

    fn reference(&mut self, message: &[u8]) -> Result<SpanReference, FormatError> {
        self.0.count()?;
        let mut reference = SpanReference {
            is_parent: true,
            ..SpanReference::default()
        };
        for_each_field(message, |number, value| {
            match (number, value) {
                (1, Value::Bytes(id)) => reference.trace_id = id.to_vec(),
                (2, Value::Bytes(id)) => reference.span_id = id.to_vec(),
                (3, Value::Varint(kind)) => reference.is_parent = kind == 0,
                _ => {}
            }
            Ok(())
        })?;
        Ok(reference)
    }

    fn log(&mut self, message: &[u8]) -> Result<(u64, AttributeMap), FormatError> {
        self.0.count()?;
        let mut time = 0;
        let mut fields = Vec::new();
        for_each_field(message, |number, value| {
            match (number, value) {
                (1, Value::Bytes(at)) => time = read_nanoseconds(at)?,
                (2, Value::Bytes(tag)) => fields.push(self.tag(tag)?),
                _ => {}
            }
            Ok(())
        })?;
        Ok((time, AttributeMap::new(fields)))
    }

    fn tag(&mut self, message: &[u8]) -> Result<(String, Attribute), FormatError> {
        self.0.count()?;
        let mut key = String::new();
        let mut kind = 0;
        // Absent values default to zero.
        let mut values = [
            Attribute::StringValue(String::new()),
            Attribute::BoolValue(false),
            Attribute::IntValue(0),
            Attribute::DoubleValue(0.0),
            Attribute::BytesValue(Vec::new()),
        ];

        for_each_field(message, |number, value| {
            match (number, value) {
                (1, Value::Bytes(name)) => key = decode_text(name),
                (2, Value::Varint(number)) => kind = number,
                (3, Value::Bytes(value)) => values[0] = Attribute::StringValue(decode_text(value)),
                (4, Value::Varint(value)) => values[1] = Attribute::BoolValue(value != 0),
                (5, Value::Varint(value)) => values[2] = Attribute::IntValue(value.cast_signed()),
                (6, Value::Fixed64(value)) => {
                    values[3] = Attribute::DoubleValue(f64::from_bits(value));
                }
                (7, Value::Bytes(value)) => values[4] = Attribute::BytesValue(value.to_vec()),
                _ => {}
            }
            Ok(())
        })?;

        let at = usize::try_from(kind).unwrap_or(usize::MAX);
        let value = values
            .into_iter()
            .nth(at)
            .unwrap_or_else(|| super::unknown_value(kind));
        Ok((key, value))
    }
}
