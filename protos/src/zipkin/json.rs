//! Reads Zipkin v1 and v2 JSON.

use std::{borrow::Cow, net::IpAddr};

use opentelemetry_proto::tonic::{common::v1::any_value::Value, trace::v1::span::SpanKind};

use super::{ZipkinEndpoint, ZipkinSpan, v1::V1Span};
use crate::{
    json::{JsonParser, Problem},
    large_integers::exceeds_int64,
    translate::{AttributeMap, ElementCounter, FormatError},
};

type Result<T> = std::result::Result<T, FormatError>;

/// Passes each v2 span, or the reason why it is invalid, to `handle`.
pub(super) fn read_v2(
    body: &[u8],
    elements: &mut ElementCounter,
    handle: impl FnMut(Result<ZipkinSpan>) -> Result<()>,
) -> Result<()> {
    each_span(body, elements, read_span, handle)
}

/// Passes each v1 span, or the reason why it is invalid, to `handle`.
pub(super) fn read_v1(
    body: &[u8],
    elements: &mut ElementCounter,
    handle: impl FnMut(Result<V1Span>) -> Result<()>,
) -> Result<()> {
    each_span(body, elements, v1_span, handle)
}

fn each_span<S>(
    body: &[u8],
    elements: &mut ElementCounter,
    parse: fn(&mut JsonParser<'_>, &mut ElementCounter) -> Result<S>,
    mut handle: impl FnMut(Result<S>) -> Result<()>,
) -> Result<()> {
    let text = crate::lenient::decode_utf8(body);
    let mut parser = JsonParser::new(text.as_bytes())?;
    read_list(&mut parser, |parser| {
        let start = parser.clone();
        elements.release();
        let span = parse(parser, elements);
        if span.is_err() {
            // Parsing can resume after the span as long as it is well-formed JSON.
            *parser = start;
            parser.skip()?;
        }
        handle(span)
    })?;
    Ok(parser.end()?)
}

fn read_list(
    parser: &mut JsonParser<'_>,
    mut take: impl FnMut(&mut JsonParser<'_>) -> Result<()>,
) -> Result<()> {
    if parser.null()? {
        return Ok(());
    }
    parser.open(b'[', "an array")?;
    let mut is_first = true;
    while parser.element(is_first)? {
        is_first = false;
        take(parser)?;
    }
    Ok(())
}

/// Reads an object, skipping null members. `take` returns whether it consumed the value.
fn read_object<'a>(
    parser: &mut JsonParser<'a>,
    mut take: impl FnMut(&mut JsonParser<'a>, &str) -> Result<bool>,
) -> Result<()> {
    if parser.null()? {
        return Ok(());
    }
    parser.open(b'{', "an object")?;
    let mut is_first = true;
    while let Some(key) = parser.key(is_first)? {
        is_first = false;
        if !parser.null()? && !take(parser, &key)? {
            parser.skip()?;
        }
    }
    Ok(())
}

/// Reads a string, number or boolean as a string.
fn read_text<'a>(parser: &mut JsonParser<'a>) -> Result<Cow<'a, str>> {
    if parser.peek() == Some(b'"') {
        return Ok(parser.string()?);
    }
    match parser.bool()? {
        Some(value) => Ok(if value { "true" } else { "false" }.into()),
        None => Ok(parser.number()?.into()),
    }
}

/// Reads microseconds, which some clients write as a float or string.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "float casts saturate"
)]
fn read_number(parser: &mut JsonParser<'_>) -> Result<u64> {
    let text = read_text(parser)?;
    let number = text
        .parse()
        .or_else(|_| text.parse::<f64>().map(|number| number as u64));
    number.map_err(|_| parser.error(Problem::Type("a number")).into())
}

/// Parses a hexadecimal ID, padding it with leading zeros.
pub(super) fn parse_id(text: &str, bytes: usize) -> Option<Vec<u8>> {
    if text.is_empty() || text.len() > 2 * bytes {
        return None;
    }
    let number = u128::from_str_radix(text, 16)
        .ok()
        .filter(|_| !text.starts_with('+'))?;
    Some(number.to_be_bytes()[16 - bytes..].to_vec())
}

fn read_id(parser: &mut JsonParser<'_>, bytes: usize) -> Result<Vec<u8>> {
    parser.peek();
    let invalid = parser.error(Problem::Hex);
    let text = parser.string()?;
    // An empty ID means absent.
    if text.is_empty() {
        Ok(Vec::new())
    } else {
        parse_id(&text, bytes).ok_or_else(|| invalid.into())
    }
}

fn read_span(parser: &mut JsonParser<'_>, elements: &mut ElementCounter) -> Result<ZipkinSpan> {
    elements.count()?;
    let mut span = ZipkinSpan::default();
    read_object(parser, |parser, key| {
        match key {
            "traceId" => span.trace_id = read_id(parser, 16)?,
            "id" => span.id = read_id(parser, 8)?,
            "parentId" => span.parent_id = read_id(parser, 8)?,
            "name" => span.name = read_text(parser)?.into_owned(),
            "kind" => span.kind = parse_kind(&read_text(parser)?),
            "timestamp" => span.timestamp = read_number(parser)?,
            "duration" => span.duration = read_number(parser)?,
            "localEndpoint" => span.local = read_endpoint(parser)?,
            "remoteEndpoint" => span.remote = read_endpoint(parser)?,
            "annotations" => read_list(parser, |parser| {
                elements.count()?;
                let annotation = read_annotation(parser)?;
                span.annotations.push((annotation.0, annotation.1));
                Ok(())
            })?,
            "tags" => read_object(parser, |parser, key| {
                elements.count()?;
                span.tags
                    .push((key.to_owned(), read_text(parser)?.into_owned()));
                Ok(true)
            })?,
            _ => return Ok(false),
        }
        Ok(true)
    })?;
    Ok(span)
}

fn parse_kind(name: &str) -> SpanKind {
    match name {
        "CLIENT" => SpanKind::Client,
        "SERVER" => SpanKind::Server,
        "PRODUCER" => SpanKind::Producer,
        "CONSUMER" => SpanKind::Consumer,
        _ => SpanKind::Unspecified,
    }
}

fn read_endpoint(parser: &mut JsonParser<'_>) -> Result<ZipkinEndpoint> {
    let mut endpoint = ZipkinEndpoint::default();
    read_object(parser, |parser, key| {
        match key {
            "serviceName" => endpoint.service = read_text(parser)?.into_owned(),
            "ipv4" => endpoint.ipv4 = read_address(parser)?,
            "ipv6" => endpoint.ipv6 = read_address(parser)?,
            // Some clients send large ports as negative numbers.
            "port" => endpoint.port = read_text(parser)?.parse().unwrap_or(0),
            _ => return Ok(false),
        }
        Ok(true)
    })?;
    Ok(endpoint)
}

fn read_address(parser: &mut JsonParser<'_>) -> Result<Option<IpAddr>> {
    Ok(read_text(parser)?.parse().ok())
}

/// Reads an annotation's time, value and endpoint.
fn read_annotation(parser: &mut JsonParser<'_>) -> Result<(u64, String, ZipkinEndpoint)> {
    let mut time = 0;
    let mut value = String::new();
    let mut host = ZipkinEndpoint::default();
    read_object(parser, |parser, key| {
        match key {
            "timestamp" => time = read_number(parser)?,
            "value" => value = read_text(parser)?.into_owned(),
            "endpoint" => host = read_endpoint(parser)?,
            _ => return Ok(false),
        }
        Ok(true)
    })?;
    Ok((time, value, host))
}

fn v1_span(parser: &mut JsonParser<'_>, elements: &mut ElementCounter) -> Result<V1Span> {
    elements.count()?;
    let mut span = V1Span::default();
    read_object(parser, |parser, key| {
        match key {
            "traceId" => span.trace_id = read_id(parser, 16)?,
            "id" => span.id = read_id(parser, 8)?,
            "parentId" => span.parent_id = read_id(parser, 8)?,
            "name" => span.name = read_text(parser)?.into_owned(),
            "timestamp" => span.timestamp = read_number(parser)?,
            "duration" => span.duration = read_number(parser)?,
            "annotations" => read_list(parser, |parser| {
                elements.count()?;
                span.annotations.push(read_annotation(parser)?);
                Ok(())
            })?,
            "binaryAnnotations" => read_list(parser, |parser| {
                elements.count()?;
                span.tags.push(read_tag(parser)?);
                Ok(())
            })?,
            _ => return Ok(false),
        }
        Ok(true)
    })?;
    Ok(span)
}

fn read_tag(parser: &mut JsonParser<'_>) -> Result<(String, Value, ZipkinEndpoint)> {
    let mut name = String::new();
    let mut value = String::new();
    let mut host = ZipkinEndpoint::default();
    read_object(parser, |parser, key| {
        match key {
            "key" => name = read_text(parser)?.into_owned(),
            "value" => value = read_text(parser)?.into_owned(),
            "endpoint" => host = read_endpoint(parser)?,
            _ => return Ok(false),
        }
        Ok(true)
    })?;
    Ok((name, Value::StringValue(value), host))
}

/// Parses an object's scalar members. Returns `None` if it is not valid JSON.
pub(super) fn attributes(json: &str) -> Option<AttributeMap> {
    let mut parser = JsonParser::new(json.as_bytes()).ok()?;
    let mut pairs = Vec::new();
    let read = read_object(&mut parser, |parser, key| {
        let value = match parser.peek() {
            Some(b'"') => Value::StringValue(parser.string()?.into_owned()),
            Some(b'{' | b'[') => return Ok(false),
            _ => match parser.bool()? {
                Some(value) => Value::BoolValue(value),
                None => numeric_value(parser.number()?),
            },
        };
        pairs.push((key.to_owned(), value));
        Ok(true)
    });
    read.ok()?;
    parser.end().ok()?;
    Some(AttributeMap::new(pairs))
}

/// Integral numbers become integers regardless of notation.
#[expect(clippy::cast_possible_truncation, reason = "it has no fraction")]
fn numeric_value(text: &str) -> Value {
    let number: f64 = text.parse().unwrap_or_default();
    match text.parse() {
        Ok(whole) => Value::IntValue(whole),
        Err(_) if exceeds_int64(text) => Value::StringValue(text.to_owned()),
        Err(_) if number.fract() == 0.0 && number.abs() < 9e18 => Value::IntValue(number as i64),
        Err(_) => Value::DoubleValue(number),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_beyond_int64_become_strings() {
        let number = "18446744073709551617";
        assert_eq!(numeric_value(number), Value::StringValue(number.to_owned()));
    }
}
