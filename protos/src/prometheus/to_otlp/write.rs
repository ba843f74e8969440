//! Helpers for encoding OTLP fields.

use super::ConversionOptions;
use super::resource::ResourceBuilder;
use crate::prometheus::histogram::write_bytes;
use crate::varint;

/// Encodes a request. Also returns the number of points and of dropped samples.
pub(super) fn request(
    resources: Vec<ResourceBuilder<'_>>,
    options: &ConversionOptions<'_>,
) -> (Vec<u8>, u64, u64) {
    let mut out = Vec::new();
    let mut points = 0;
    let mut dropped = 0;
    for resource in resources {
        let (written, lost) = resource.write(&mut out, options);
        points += written;
        dropped += lost;
    }
    (out, points, dropped)
}

/// Appends a string unless it is empty.
pub(super) fn write_text(out: &mut Vec<u8>, number: u32, text: &str) {
    if !text.is_empty() {
        write_bytes(out, number, text.as_bytes());
    }
}

/// Appends a string attribute.
pub(super) fn text_attribute(out: &mut Vec<u8>, number: u32, key: &str, value: &str) {
    let field = |length: usize| 1 + varint::len(length as u64) + length;
    // The `AnyValue` is written even for an empty string.
    let any = field(value.len());
    varint::write(out, u64::from(number) << 3 | 2);
    varint::write(out, (field(key.len()) + field(any)) as u64);
    out.push(0x0a);
    varint::write(out, key.len() as u64);
    out.extend_from_slice(key.as_bytes());
    out.push(0x12);
    varint::write(out, any as u64);
    out.push(0x0a);
    varint::write(out, value.len() as u64);
    out.extend_from_slice(value.as_bytes());
}

/// Appends a `fixed64` unless it is zero.
pub(super) fn write_fixed64(out: &mut Vec<u8>, number: u32, bits: u64) {
    if bits != 0 {
        force_fixed64(out, number, bits);
    }
}

/// Appends a `fixed64` even if it is zero, for fields with explicit presence.
pub(super) fn force_fixed64(out: &mut Vec<u8>, number: u32, bits: u64) {
    varint::write(out, u64::from(number) << 3 | 1);
    out.extend_from_slice(&bits.to_le_bytes());
}

/// Converts milliseconds to nanoseconds.
pub(super) fn nanoseconds(milliseconds: i64) -> u64 {
    milliseconds.wrapping_mul(1_000_000) as u64
}
