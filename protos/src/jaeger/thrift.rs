//! Reads `jaeger.thrift` batches from HTTP bodies and agent UDP packets.

use opentelemetry_proto::tonic::common::v1::any_value::Value;

use super::{JaegerProcess, JaegerSpan, SAMPLED, SpanReference};
use crate::{
    Budget, lenient,
    thrift::{Protocol, ThriftReader, ThriftType},
    translate::{AttributeMap, ElementCounter, FormatError, RequestBuilder},
};

/// Translates the body of a collector HTTP request to OTLP.
///
/// # Errors
/// Fails if it is malformed or exceeds `budget`.
pub fn from_thrift(batch: &[u8], budget: &Budget) -> Result<Vec<u8>, FormatError> {
    let reader = &mut ThriftReader::new(Protocol::Binary, batch);
    let mut spans = RequestBuilder::new(budget);
    read_batch(reader, &mut ElementCounter::new(budget), &mut spans)?;
    Ok(spans.finish())
}

/// Translates an agent UDP packet to OTLP.
///
/// # Errors
/// Fails if it is malformed, calls a method other than `emitBatch`, or exceeds `budget`.
pub fn from_agent(
    protocol: Protocol,
    datagram: &[u8],
    budget: &Budget,
) -> Result<Vec<u8>, FormatError> {
    let reader = &mut ThriftReader::new(protocol, datagram);
    let method = reader.call()?;
    if method != b"emitBatch" {
        let method = String::from_utf8_lossy(method);
        let message = format!(
            "unknown agent method {:?}",
            method.chars().take(32).collect::<String>()
        );
        return Err(FormatError::new(message));
    }

    let mut elements = ElementCounter::new(budget);
    let mut spans = RequestBuilder::new(budget);
    reader.fields(|reader, number, kind| {
        let is_batch = number == 1 && kind == ThriftType::Struct;
        if is_batch {
            read_batch(reader, &mut elements, &mut spans)?;
        }
        Ok(is_batch)
    })?;
    Ok(spans.finish())
}

fn read_batch(
    reader: &mut ThriftReader<'_>,
    elements: &mut ElementCounter,
    spans: &mut RequestBuilder,
) -> Result<(), FormatError> {
    let mut process = JaegerProcess::default();
    let mut read = Vec::new();
    reader.fields(|reader, number, kind| {
        match (number, kind) {
            (1, ThriftType::Struct) => process = read_process(reader, elements)?,
            (2, ThriftType::List) => reader.structs(|reader| {
                read.push(read_span(reader, elements)?);
                elements.count_copy(size_of::<JaegerSpan>())?;
                Ok(())
            })?,
            _ => return Ok(false),
        }
        Ok(true)
    })?;
    let resource = spans.resource(&process.resource())?;
    for span in read {
        span.add_to(spans, resource)?;
    }
    Ok(())
}

fn read_process(
    reader: &mut ThriftReader<'_>,
    elements: &mut ElementCounter,
) -> Result<JaegerProcess, FormatError> {
    let mut process = JaegerProcess::default();
    reader.fields(|reader, number, kind| {
        match (number, kind) {
            (1, ThriftType::Bytes) => process.service = reader.text()?,
            (2, ThriftType::List) => process.tags = read_tags(reader, elements)?,
            _ => return Ok(false),
        }
        Ok(true)
    })?;
    Ok(process)
}

fn read_span(
    reader: &mut ThriftReader<'_>,
    elements: &mut ElementCounter,
) -> Result<JaegerSpan, FormatError> {
    elements.count()?;
    let mut span = JaegerSpan::default();
    let mut trace_id = [0; 2];
    let mut start = 0;
    let mut duration = 0;

    reader.fields(|reader, number, kind| {
        match (number, kind) {
            (1, ThriftType::I64) => trace_id[1] = reader.integer(kind)?,
            (2, ThriftType::I64) => trace_id[0] = reader.integer(kind)?,
            (3, ThriftType::I64) => span.span_id = id_bytes(reader.integer(kind)?),
            (4, ThriftType::I64) => {
                let parent = reader.integer(kind)?;
                span.parent_id = (parent != 0).then(|| id_bytes(parent));
            }
            (5, ThriftType::Bytes) => span.name = reader.text()?,
            (6, ThriftType::List) => reader.structs(|reader| {
                span.references.push(read_reference(reader, elements)?);
                Ok(())
            })?,
            (7, ThriftType::I32) => {
                let flags: i64 = reader.integer(kind)?;
                span.is_sampled = flags.cast_unsigned() & SAMPLED != 0;
            }
            (8, ThriftType::I64) => start = reader.integer(kind)?,
            (9, ThriftType::I64) => duration = reader.integer(kind)?,
            (10, ThriftType::List) => span.tags = read_tags(reader, elements)?,
            (11, ThriftType::List) => reader.structs(|reader| {
                span.logs.push(read_log(reader, elements)?);
                Ok(())
            })?,
            _ => return Ok(false),
        }
        Ok(true)
    })?;

    span.trace_id = trace_id.map(id_bytes).concat();
    span.start = to_nanoseconds(start);
    span.end = to_nanoseconds(start.saturating_add(duration));
    Ok(span)
}

fn read_reference(
    reader: &mut ThriftReader<'_>,
    elements: &mut ElementCounter,
) -> Result<SpanReference, FormatError> {
    elements.count()?;
    let mut kind_of = 0;
    let mut trace_id = [0; 2];
    let mut span_id = 0;
    reader.fields(|reader, number, kind| {
        match (number, kind) {
            (1, ThriftType::I32) => kind_of = reader.integer(kind)?,
            (2, ThriftType::I64) => trace_id[1] = reader.integer(kind)?,
            (3, ThriftType::I64) => trace_id[0] = reader.integer(kind)?,
            (4, ThriftType::I64) => span_id = reader.integer(kind)?,
            _ => return Ok(false),
        }
        Ok(true)
    })?;
    Ok(SpanReference {
        trace_id: trace_id.map(id_bytes).concat(),
        span_id: id_bytes(span_id),
        is_parent: kind_of == 0,
    })
}

fn read_log(
    reader: &mut ThriftReader<'_>,
    elements: &mut ElementCounter,
) -> Result<(u64, AttributeMap), FormatError> {
    elements.count()?;
    let mut time = 0;
    let mut fields = AttributeMap::default();
    reader.fields(|reader, number, kind| {
        match (number, kind) {
            (1, ThriftType::I64) => time = reader.integer(kind)?,
            (2, ThriftType::List) => fields = read_tags(reader, elements)?,
            _ => return Ok(false),
        }
        Ok(true)
    })?;
    Ok((to_nanoseconds(time), fields))
}

fn read_tags(
    reader: &mut ThriftReader<'_>,
    elements: &mut ElementCounter,
) -> Result<AttributeMap, FormatError> {
    let mut tags = Vec::new();
    reader.structs(|reader| {
        elements.count()?;
        tags.push(read_tag(reader)?);
        Ok(())
    })?;
    Ok(AttributeMap::new(tags))
}

fn read_tag(reader: &mut ThriftReader<'_>) -> Result<(String, Value), FormatError> {
    let mut key = String::new();
    let mut type_of = 0;
    // Absent values default to zero.
    let mut values = [
        Value::StringValue(String::new()),
        Value::DoubleValue(0.0),
        Value::BoolValue(false),
        Value::IntValue(0),
        Value::BytesValue(Vec::new()),
    ];

    reader.fields(|reader, number, kind| {
        match (number, kind) {
            (1, ThriftType::Bytes) => key = reader.text()?,
            (2, ThriftType::I32) => type_of = reader.integer(kind)?,
            (3, ThriftType::Bytes) => values[0] = Value::StringValue(reader.text()?),
            (4, ThriftType::Double) => values[1] = Value::DoubleValue(reader.double()?),
            (5, ThriftType::Bool) => values[2] = Value::BoolValue(reader.bool()?),
            (6, ThriftType::I64) => values[3] = Value::IntValue(reader.integer(kind)?),
            (7, ThriftType::Bytes) => values[4] = Value::BytesValue(reader.bytes()?.to_vec()),
            _ => return Ok(false),
        }
        Ok(true)
    })?;

    let at = usize::try_from(type_of).unwrap_or(usize::MAX);
    let value = values
        .into_iter()
        .nth(at)
        .unwrap_or_else(|| super::unknown_value(type_of));
    Ok((key, value))
}

fn id_bytes(number: i64) -> Vec<u8> {
    number.to_be_bytes().to_vec()
}

fn to_nanoseconds(microseconds: i64) -> u64 {
    let microseconds = u64::try_from(microseconds).unwrap_or(0);
    lenient::timestamp(microseconds, lenient::MICROSECOND)
}
