//! Converts JSON to protobuf according to the schema.
//!
//! One byte is reserved for each length prefix, and the content is shifted if the length needs
//! more. Fields are sorted by number at the end of each object, so equal requests produce equal
//! bytes.
//!
//! Duplicate keys behave as in protobuf and the Collector: arrays and messages are merged, and
//! otherwise the last value wins.

use std::ops::Range;

use super::error::{JsonError, Problem};
use super::parser::JsonParser;
use super::scalar;
use crate::Budget;
use crate::field::patch_length;
use crate::schema::{FieldDescriptor, FieldKind, FieldLabel, MessageName};
use crate::varint;

/// Converts a JSON message of type `root`.
pub(super) fn message(
    root: MessageName,
    json: &[u8],
    budget: &Budget,
) -> Result<Vec<u8>, JsonError> {
    let (body, skipped) = valid_items(root, json, budget)?;
    skipped.first_error.map_or(Ok(body), Err)
}

/// The invalid items of a request.
#[derive(Default)]
pub(super) struct SkippedItems {
    pub(super) count: u64,
    pub(super) first_error: Option<JsonError>,
}

/// Converts a JSON message of type `root`, without its invalid items.
pub(super) fn valid_items(
    root: MessageName,
    json: &[u8],
    budget: &Budget,
) -> Result<(Vec<u8>, SkippedItems), JsonError> {
    let mut reader = OtlpJsonReader {
        parser: JsonParser::new(json)?,
        out: Vec::with_capacity(json.len() / 2),
        marks: Vec::new(),
        unsorted_content: Vec::new(),
        field_ranges: Vec::new(),
        levels: budget.levels(),
        elements_left: budget.elements,
        elements: budget.elements,
        bytes_max: budget.heap,
        skipped: SkippedItems::default(),
    };
    reader.object(root, 0)?;
    reader.check_size()?;
    reader.parser.end()?;
    Ok((reader.out, reader.skipped))
}

/// Marks a field that a later one replaced. No real field has this number.
const REPLACED: u32 = 0;

/// Field names before OTLP 0.15 and their replacements. The field numbers did not change, so only
/// JSON needs this.
const RENAMED: [(&str, &str); 4] = [
    ("instrumentationLibrarySpans", "scopeSpans"),
    ("instrumentationLibraryMetrics", "scopeMetrics"),
    ("instrumentationLibraryLogs", "scopeLogs"),
    ("instrumentationLibrary", "scope"),
];

struct OtlpJsonReader<'a> {
    parser: JsonParser<'a>,
    out: Vec<u8>,
    /// Number and start offset of each field in the open objects.
    marks: Vec<(u32, usize)>,
    /// Buffers that `sort_fields` reuses.
    unsorted_content: Vec<u8>,
    field_ranges: Vec<(u32, Range<usize>)>,
    levels: usize,
    elements_left: u64,
    elements: u64,
    bytes_max: u64,
    skipped: SkippedItems,
}

/// Whether a field holds the items that requests are counted in.
fn holds_items(field: &FieldDescriptor) -> bool {
    matches!(
        field.kind,
        FieldKind::Message(
            MessageName::LogRecord
                | MessageName::Span
                | MessageName::NumberDataPoint
                | MessageName::HistogramDataPoint
                | MessageName::ExponentialHistogramDataPoint
                | MessageName::SummaryDataPoint
        )
    )
}

/// Looks up a field by its pre-0.15 name.
fn by_old_name(name: MessageName, key: &str) -> Option<&'static FieldDescriptor> {
    let (_, new) = RENAMED.iter().find(|(old, _)| *old == key)?;
    name.field_by_key(new)
}

impl OtlpJsonReader<'_> {
    #[inline]
    fn check_size(&self) -> Result<(), JsonError> {
        if self.out.len() as u64 > self.bytes_max {
            return Err(self.parser.error(Problem::Memory(self.bytes_max)));
        }
        Ok(())
    }

    /// Appends the content of a message at depth `level`. `null` appends nothing.
    fn object(&mut self, name: MessageName, level: usize) -> Result<(), JsonError> {
        if self.parser.null()? {
            return Ok(());
        }
        self.check_size()?;
        self.parser.open(b'{', "an object")?;
        let start = self.out.len();
        let first_mark = self.marks.len();
        let mut seen = 0u32;
        let mut first = true;
        // A field given under its old name. If both names are present, they hold the same data.
        let mut old = None;
        while let Some(key) = self.parser.key(first)? {
            first = false;
            let marks = &mut self.marks[first_mark..];
            let field = match name.field_by_key(&key) {
                Some(field) if old == Some(field.number) => {
                    let again = marks.iter_mut().filter(|(number, _)| old == Some(*number));
                    again.for_each(|(number, _)| *number = REPLACED);
                    old = None;
                    Some(field)
                }
                Some(field) => Some(field),
                None => by_old_name(name, &key).filter(|field| {
                    let is_free = !marks.iter().any(|(number, _)| *number == field.number);
                    old = is_free.then_some(field.number).or(old);
                    is_free
                }),
            };
            let Some(field) = field else {
                // Skipping this field would acknowledge a profile without its samples.
                if name == MessageName::Profile && key == "sample" {
                    let expected = "the `samples` field of OTLP 1.10 instead of `sample`";
                    return Err(self.parser.error(Problem::Type(expected)));
                }
                self.parser.skip()?;
                continue;
            };
            if self.parser.null()? {
                continue;
            }
            self.replace(name, field, first_mark, &mut seen);
            let mark = self.out.len();
            let skipped = self.skipped.count;
            self.field(field, level)
                .map_err(|error| error.within(field.camel()))?;
            if skipped == 0 && self.skipped.count > 0 {
                let error = self.skipped.first_error.take();
                self.skipped.first_error = error.map(|error| error.within(field.camel()));
            }
            self.marks.push((field.number, mark));
        }
        self.sort_fields(start, first_mark);
        Ok(())
    }

    /// Records that `field` is present and marks any earlier value it replaces. Bit 0 of `seen`
    /// represents the oneof group.
    fn replace(
        &mut self,
        name: MessageName,
        field: &FieldDescriptor,
        first_mark: usize,
        seen: &mut u32,
    ) {
        let is_group = field.label == FieldLabel::Oneof;
        if !is_group
            && (field.label == FieldLabel::Repeated || matches!(field.kind, FieldKind::Message(_)))
        {
            return;
        }
        let bit = if is_group { 1 } else { 1 << field.number };
        if *seen & bit != 0 {
            let is_replaced = |number| match name.field(number) {
                Some(earlier) if is_group => earlier.label == FieldLabel::Oneof,
                _ => number == field.number,
            };
            // Only the latest occurrence has not been replaced yet.
            let mut earlier = self.marks[first_mark..].iter_mut().rev();
            if let Some((number, _)) = earlier.find(|(number, _)| is_replaced(*number)) {
                *number = REPLACED;
            }
        }
        *seen |= bit;
    }

    /// Sorts the fields of the object at `start` by number and removes replaced ones.
    fn sort_fields(&mut self, start: usize, first_mark: usize) {
        let marks = &self.marks[first_mark..];
        let is_whole = marks.first().is_none_or(|(number, _)| *number != REPLACED);
        if !is_whole || !marks.is_sorted() {
            let ends = marks[1..].iter().map(|mark| mark.1).chain([self.out.len()]);
            for (&(number, offset), end) in marks.iter().zip(ends) {
                if number != REPLACED {
                    self.field_ranges
                        .push((number, offset - start..end - start));
                }
            }
            self.field_ranges.sort_by_key(|(number, _)| *number);

            self.unsorted_content.clear();
            self.unsorted_content.extend_from_slice(&self.out[start..]);
            self.out.truncate(start);
            for (_, range) in self.field_ranges.drain(..) {
                self.out.extend_from_slice(&self.unsorted_content[range]);
            }
        }
        self.marks.truncate(first_mark);
    }

    /// Appends a field from the next JSON value.
    fn field(&mut self, field: &FieldDescriptor, level: usize) -> Result<(), JsonError> {
        if field.label != FieldLabel::Repeated {
            return self.value(field, level);
        }
        self.parser.open(b'[', "an array")?;
        if matches!(field.kind.wire_type(), 0 | 1) {
            return self.packed(field);
        }
        let mut first = true;
        while self.parser.element(first)? {
            if holds_items(field) {
                self.item(field, level)?;
            } else if !self.try_scalar_attribute(field, level) {
                self.value(field, level)?;
            }
            first = false;
        }
        Ok(())
    }

    /// Appends the next value if it is an attribute with a scalar value, spelled as SDKs do. Such
    /// attributes are most of a request. All other input and all errors are left to the general path.
    fn try_scalar_attribute(&mut self, field: &FieldDescriptor, level: usize) -> bool {
        /// The `KeyValue` and its `AnyValue`.
        const OBJECTS: usize = 2;
        let is_attribute = matches!(field.kind, FieldKind::Message(MessageName::KeyValue));
        if !is_attribute || level + OBJECTS > self.levels || self.elements_left < OBJECTS as u64 {
            return false;
        }

        let checkpoint = self.parser.clone();
        let length = self.out.len();
        if self.append_scalar_attribute(field.number).is_some() && self.check_size().is_ok() {
            self.elements_left -= OBJECTS as u64;
            return true;
        }

        self.parser = checkpoint;
        self.out.truncate(length);
        false
    }

    fn append_scalar_attribute(&mut self, number: u32) -> Option<()> {
        self.parser.take_token("{")?;
        self.parser.take_token(r#""key":"#)?;
        self.key(number, 2);
        let attribute_start = self.begin();
        self.key(1, 2);
        let is_key_empty = self.append_string().ok()?;
        if is_key_empty {
            return None;
        }

        self.parser.take_token(",")?;
        self.parser.take_token(r#""value":"#)?;
        self.parser.take_token("{")?;
        self.key(2, 2);
        let value_start = self.begin();

        if self.parser.take_token(r#""stringValue":"#).is_some() {
            self.key(1, 2);
            self.append_string().ok()?;
        } else if self.parser.take_token(r#""intValue":"#).is_some() {
            self.key(3, 0);
            self.scalar(FieldKind::Int64).ok()?;
        } else if self.parser.take_token(r#""boolValue":"#).is_some() {
            self.key(2, 0);
            self.scalar(FieldKind::Bool).ok()?;
        } else {
            self.parser.take_token(r#""doubleValue":"#)?;
            self.key(4, 1);
            self.scalar(FieldKind::Double).ok()?;
        }

        self.finish(value_start);
        self.finish(attribute_start);
        self.parser.take_token("}")?;
        self.parser.take_token("}")
    }

    /// Appends a length-prefixed string. Returns whether it is empty.
    #[inline(always)]
    fn append_string(&mut self) -> Result<bool, JsonError> {
        let start = self.begin();
        self.parser.append_string(&mut self.out)?;
        self.finish(start);
        Ok(self.out.len() == start)
    }

    /// Appends an item, or skips it if it is well-formed JSON with an invalid value.
    fn item(&mut self, field: &FieldDescriptor, level: usize) -> Result<(), JsonError> {
        let mut start = self.parser.clone();
        let length = self.out.len();
        let marks = self.marks.len();
        let Err(error) = self.value(field, level) else {
            return Ok(());
        };
        if error.problem().is_limit() || start.skip().is_err() {
            return Err(error);
        }
        self.parser = start;
        self.out.truncate(length);
        self.marks.truncate(marks);
        self.skipped.count += 1;
        self.skipped.first_error.get_or_insert(error);
        Ok(())
    }

    /// Appends an array of numbers as a packed field.
    fn packed(&mut self, field: &FieldDescriptor) -> Result<(), JsonError> {
        if !self.parser.element(true)? {
            return Ok(());
        }
        self.key(field.number, 2);
        let start = self.begin();
        loop {
            self.scalar(field.kind)?;
            if !self.parser.element(false)? {
                break;
            }
        }
        self.finish(start);
        Ok(())
    }

    /// Appends a tag and value, unless the value is an implicit default.
    fn value(&mut self, field: &FieldDescriptor, level: usize) -> Result<(), JsonError> {
        let before = self.out.len();
        self.key(field.number, field.kind.wire_type());
        let is_default = match field.kind {
            FieldKind::Message(name) => {
                self.enter(level)?;
                let start = self.begin();
                self.object(name, level + 1)?;
                self.finish(start);
                false
            }
            FieldKind::Text if self.parser.peek() == Some(b'"') => self.append_string()?,
            FieldKind::Text => {
                let text = scalar::text(&mut self.parser)?;
                self.bytes(text.as_bytes())
            }
            FieldKind::Bytes => {
                let bytes = scalar::bytes(&mut self.parser)?;
                self.bytes(&bytes)
            }
            // The Collector writes this ID in hexadecimal, and protobuf libraries in base64.
            FieldKind::Id(_) if field.name == "profile_id" => {
                let mut start = self.parser.clone();
                let bytes = scalar::id(&mut self.parser).or_else(|_| scalar::bytes(&mut start))?;
                self.bytes(&bytes)
            }
            FieldKind::Id(_) => {
                let start = self.begin();
                scalar::append_id(&mut self.parser, &mut self.out)?;
                self.finish(start);
                self.out.len() == start
            }
            kind => self.scalar(kind)?,
        };
        if field.label == FieldLabel::Repeated && !matches!(field.kind, FieldKind::Message(_)) {
            self.element()?;
        }
        if is_default && field.label == FieldLabel::Single {
            self.out.truncate(before);
        }
        Ok(())
    }

    /// Counts an object that starts inside one at depth `level`.
    fn enter(&mut self, level: usize) -> Result<(), JsonError> {
        if level == self.levels {
            return Err(self.parser.error(Problem::Depth(self.levels as u32)));
        }
        self.element()
    }

    fn element(&mut self) -> Result<(), JsonError> {
        match self.elements_left.checked_sub(1) {
            Some(left) => self.elements_left = left,
            None => return Err(self.parser.error(Problem::Elements(self.elements))),
        }
        Ok(())
    }

    #[inline(always)]
    fn key(&mut self, number: u32, wire_type: u8) {
        varint::write(&mut self.out, u64::from(number) << 3 | u64::from(wire_type));
    }

    /// Reserves one byte for a length prefix.
    #[inline(always)]
    fn begin(&mut self) -> usize {
        self.out.push(0);
        self.out.len()
    }

    /// Writes the length of the content that starts at `start`.
    #[inline(always)]
    fn finish(&mut self, start: usize) {
        patch_length(&mut self.out, start);
    }

    /// Appends length-prefixed bytes. Returns whether they are empty.
    fn bytes(&mut self, bytes: &[u8]) -> bool {
        varint::write(&mut self.out, bytes.len() as u64);
        self.out.extend_from_slice(bytes);
        bytes.is_empty()
    }

    /// Appends a number or boolean. Returns whether it is the default.
    fn scalar(&mut self, kind: FieldKind) -> Result<bool, JsonError> {
        let parser = &mut self.parser;
        let varint = match kind {
            FieldKind::Bool => {
                let value = parser.bool()?;
                u64::from(value.ok_or_else(|| parser.error(Problem::Type("true or false")))?)
            }
            FieldKind::Int32 => int32(parser)? as u64,
            FieldKind::Enum(names) => i64::from(scalar::enumeration(parser, names)?) as u64,
            FieldKind::Sint32 | FieldKind::Sint64 => {
                let value = match kind {
                    FieldKind::Sint32 => int32(parser)?,
                    _ => int64(parser)?,
                };
                ((value << 1) ^ (value >> 63)) as u64
            }
            FieldKind::Int64 => int64(parser)? as u64,
            FieldKind::Uint32 => u64::from(uint32(parser)?),
            FieldKind::Uint64 => uint64(parser)?,
            FieldKind::Fixed32 => {
                let value = uint32(parser)?;
                self.out.extend_from_slice(&value.to_le_bytes());
                return Ok(value == 0);
            }
            FieldKind::Fixed64 | FieldKind::Sfixed64 | FieldKind::Double => {
                let bits = match kind {
                    FieldKind::Fixed64 => uint64(parser)?,
                    FieldKind::Sfixed64 => int64(parser)? as u64,
                    _ => scalar::double(parser)?.to_bits(),
                };
                self.out.extend_from_slice(&bits.to_le_bytes());
                return Ok(bits == 0);
            }
            FieldKind::Text | FieldKind::Bytes | FieldKind::Id(_) | FieldKind::Message(_) => {
                return Err(parser.error(Problem::Type("a number")));
            }
        };
        varint::write(&mut self.out, varint);
        Ok(varint == 0)
    }
}

fn int32(parser: &mut JsonParser<'_>) -> Result<i64, JsonError> {
    let value = scalar::integer(parser, i32::MIN.into(), i32::MAX.into(), "a 32-bit integer")?;
    Ok(value as i64)
}

fn int64(parser: &mut JsonParser<'_>) -> Result<i64, JsonError> {
    let value = scalar::integer(parser, i64::MIN.into(), i64::MAX.into(), "a 64-bit integer")?;
    Ok(value as i64)
}

fn uint32(parser: &mut JsonParser<'_>) -> Result<u32, JsonError> {
    let value = scalar::integer(parser, 0, u32::MAX.into(), "an unsigned 32-bit integer")?;
    Ok(value as u32)
}

fn uint64(parser: &mut JsonParser<'_>) -> Result<u64, JsonError> {
    let value = scalar::integer(parser, 0, u64::MAX.into(), "an unsigned 64-bit integer")?;
    Ok(value as u64)
}
