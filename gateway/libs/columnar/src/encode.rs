//! Splits a message into columns. Its guesses about field types affect only the size.

use std::collections::HashMap;

use prost::encoding::encode_varint;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    COLUMNS_MAX, ColumnKind, DEPTH_MAX, DICTIONARY_MAX, MARKER, TIME_MICROSECONDS, TIME_NEGATIVE,
    read_value, read_varint,
};

/// The tags of the key and the value of an OTLP attribute.
const KEY_TAG: u64 = 10;
const VALUE_TAG: u64 = 18;

/// The parent's column, the key if the field is an attribute's value, and the tag.
type FieldPath<'a> = (usize, &'a [u8], u64);

#[derive(Default)]
struct ColumnWriter<'a> {
    tag: u64,
    kind: u8,
    codes: Vec<u8>,
    data: Vec<u8>,
    dictionary: HashMap<&'a [u8], u64>,
    last_string: &'a [u8],
    last_time: u64,
}

#[derive(Default)]
struct ColumnEncoder<'a> {
    /// The column of each kind that a field has needed.
    paths: HashMap<FieldPath<'a>, [Option<usize>; ColumnKind::ALL.len()]>,
    columns: Vec<ColumnWriter<'a>>,
    shape: Vec<u8>,
}

/// Returns the body in parts, each of which holds similar bytes. Returns `None` if the message is
/// not canonical protobuf, or has too many different fields.
pub fn rearrange(message: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut encoder = ColumnEncoder::default();
    encoder.add_message(message, usize::MAX, 0)?;

    let mut header = vec![MARKER];
    for number in [
        message.len() as u64,
        xxh3_64(message),
        encoder.columns.len() as u64,
    ] {
        encode_varint(number, &mut header);
    }

    let mut parts = vec![append_prefixed(header, &encoder.shape)];
    for column in encoder.columns {
        let mut header = Vec::new();
        encode_varint(column.tag, &mut header);
        header.push(column.kind);
        parts.extend([
            append_prefixed(header, &column.codes),
            append_prefixed(Vec::new(), &column.data),
        ]);
    }

    Some(parts)
}

fn append_prefixed(mut out: Vec<u8>, bytes: &[u8]) -> Vec<u8> {
    encode_varint(bytes.len() as u64, &mut out);
    out.extend_from_slice(bytes);
    out
}

fn read_field<'a>(input: &mut &'a [u8]) -> Option<(u64, &'a [u8])> {
    let tag = read_varint(input).filter(|tag| *tag >= 8)?;
    Some((tag, read_value(input, tag)?))
}

fn is_message(mut bytes: &[u8]) -> bool {
    while !bytes.is_empty() {
        if read_field(&mut bytes).is_none() {
            return false;
        }
    }
    true
}

impl<'a> ColumnEncoder<'a> {
    fn add_message(&mut self, mut rest: &'a [u8], parent: usize, depth: usize) -> Option<()> {
        let mut key = None;
        let mut last_time = None;
        while !rest.is_empty() {
            let (tag, value) = read_field(&mut rest)?;
            let is_attribute = tag == VALUE_TAG && rest.is_empty();
            let label: &[u8] = key.filter(|_| is_attribute).unwrap_or_default();
            let columns_by_kind = self.paths.entry((parent, label, tag)).or_default();

            // Some random IDs parse as messages, so a field that was a string once stays one.
            let may_nest =
                depth < DEPTH_MAX && columns_by_kind[ColumnKind::String as usize].is_none();
            let fixed = <[u8; 8]>::try_from(value).map_or(0, u64::from_le_bytes);
            // Unix nanoseconds from 2006 to 2079.
            let is_time = matches!(fixed >> 60, 1 | 2);
            let kind = match tag & 7 {
                2 if may_nest && is_message(value) => ColumnKind::Message,
                2 => ColumnKind::String,
                1 if is_time && last_time.is_none() => ColumnKind::FirstTime,
                1 if is_time => ColumnKind::LaterTime,
                _ => ColumnKind::Number,
            };

            let index = *columns_by_kind[kind as usize].get_or_insert(self.columns.len());
            if index == COLUMNS_MAX {
                return None;
            }
            if index == self.columns.len() {
                self.columns.push(ColumnWriter {
                    tag,
                    kind: kind as u8,
                    ..ColumnWriter::default()
                });
            }

            encode_varint(index as u64 + 1, &mut self.shape);
            let column = &mut self.columns[index];
            match kind {
                ColumnKind::Message => self.add_message(value, index, depth + 1)?,
                ColumnKind::String => column.add_string(value),
                ColumnKind::Number => column.data.extend_from_slice(value),
                ColumnKind::FirstTime | ColumnKind::LaterTime => {
                    column.add_time(fixed, last_time.replace(fixed))
                }
            }
            key = (tag == KEY_TAG && kind == ColumnKind::String).then_some(value);
        }

        self.shape.push(0);
        Some(())
    }
}

impl<'a> ColumnWriter<'a> {
    fn add_string(&mut self, value: &'a [u8]) {
        let code = if value == self.last_string {
            0
        } else if let Some(index) = self.dictionary.get(value) {
            2 * index + 2
        } else {
            if self.dictionary.len() < DICTIONARY_MAX {
                self.dictionary.insert(value, self.dictionary.len() as u64);
            }
            self.data.extend_from_slice(value);
            2 * value.len() as u64 + 1
        };
        encode_varint(code, &mut self.codes);
        self.last_string = value;
    }

    fn add_time(&mut self, time: u64, in_message: Option<u64>) {
        let base = in_message.unwrap_or(self.last_time);
        let mut difference = time.abs_diff(base);
        let mut flags = if time < base { TIME_NEGATIVE } else { 0 };
        if difference.is_multiple_of(1000) {
            difference /= 1000;
            flags |= TIME_MICROSECONDS;
        }

        let length = 8 - difference.leading_zeros() as usize / 8;
        self.codes.push(flags | length as u8);
        self.data
            .extend_from_slice(&difference.to_le_bytes()[..length]);
        self.last_time = time;
    }
}
