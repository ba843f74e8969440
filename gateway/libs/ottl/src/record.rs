//! A protobuf message that is read in place, and is indexed by field when it is first modified.
//!
//! Unmodified fields, including unknown ones, keep their original bytes.

use std::{borrow::Cow, ops::Range};

use hashbrown::HashMap;
use protos::{Field, Fields, Value as Wire, write};

use crate::EvalError;
use crate::value::{EncodedEntries, KEY, VALUE, write_attribute, write_key};

/// An encoded message.
#[derive(Debug, Default)]
pub(crate) struct EncodedRecord<'a> {
    source: Cow<'a, [u8]>,
    /// Buffer of the fields that were written.
    new: Vec<u8>,
    /// The field index, if `is_apart`.
    parts: Vec<FieldLocation>,
    /// The range of attributes in `parts`, computed on first use.
    attributes: Option<AttributeIndex>,
    /// A repeated field whose parts are adjacent, so that lookups of other fields can skip them.
    children: Option<u32>,
    is_apart: bool,
    is_changed: bool,
}

/// The location of a field in the source or in the buffer of written fields.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FieldLocation {
    number: u32,
    is_new: bool,
    /// The [`fingerprint_key`] of an attribute's key, or 0 if the attributes have not been indexed.
    mark: u16,
    /// The whole field, including its tag and length.
    raw: ByteRange,
    /// The key and the value of an attribute.
    key: ByteRange,
    value: ByteRange,
}

/// A cheap fingerprint of a key: most different keys have different lengths.
fn fingerprint_key(key: &[u8]) -> u16 {
    key.len().min(usize::from(u16::MAX) - 1) as u16 + 1
}

/// The range of parts that contains the indexed attributes, and their field number.
#[derive(Clone, Copy, Debug)]
struct AttributeIndex {
    number: u32,
    start: usize,
    end: usize,
}

/// An attribute that is encoded once and inserted into many messages.
#[derive(Debug)]
pub(crate) struct EncodedAttribute {
    raw: Vec<u8>,
    key: ByteRange,
    value: ByteRange,
}

impl EncodedAttribute {
    pub(crate) fn new(key: &str, value: &[u8]) -> Self {
        let mut raw = Vec::new();
        write_attribute(&mut raw, 1, key, value);
        let (key, value) = attribute_ranges(raw.len(), key.len(), value.len());
        Self { raw, key, value }
    }
}

/// A byte range. Protobuf messages are limited to 2 GiB.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct ByteRange {
    start: u32,
    end: u32,
}

impl ByteRange {
    fn new(range: Range<usize>) -> Self {
        Self {
            start: range.start as u32,
            end: range.end as u32,
        }
    }

    #[inline]
    fn len(self) -> usize {
        (self.end - self.start) as usize
    }

    #[inline]
    fn slice(self, bytes: &[u8]) -> &[u8] {
        &bytes[self.start as usize..self.end as usize]
    }

    /// Shifts the range by `start` bytes.
    fn shifted(self, start: usize) -> Self {
        Self {
            start: self.start + start as u32,
            end: self.end + start as u32,
        }
    }

    /// The range of the subslice `part` in `whole`.
    fn within(whole: &[u8], part: &[u8]) -> Self {
        if part.is_empty() {
            Self::default()
        } else {
            let start = part.as_ptr() as usize - whole.as_ptr() as usize;
            Self::new(start..start + part.len())
        }
    }
}

/// `part` of `whole`, borrowed if `whole` is.
#[inline]
pub(crate) fn part_of<'a>(whole: &Cow<'a, [u8]>, part: &[u8]) -> Cow<'a, [u8]> {
    match whole {
        Cow::Borrowed(bytes) => Cow::Borrowed(ByteRange::within(bytes, part).slice(bytes)),
        Cow::Owned(_) => Cow::Owned(part.to_vec()),
    }
}

impl<'a> EncodedRecord<'a> {
    pub(crate) fn new(source: Cow<'a, [u8]>) -> Self {
        Self {
            source,
            ..Self::default()
        }
    }

    /// Creates a record without the fields for which `leave` returns true; the caller processes
    /// those itself.
    pub(crate) fn frame(source: &'a [u8], mut leave: impl FnMut(Field<'a>) -> bool) -> Self {
        let mut parts = Vec::new();
        for field in Fields::new(source) {
            if !leave(field) {
                let raw = ByteRange::within(source, field.raw);
                parts.push(FieldLocation::new(field.number, false, raw));
            }
        }
        Self {
            source: Cow::Borrowed(source),
            parts,
            is_apart: true,
            ..Self::default()
        }
    }

    /// Replaces the message, reusing the buffers.
    pub(crate) fn reset(&mut self, source: Cow<'a, [u8]>) {
        self.source = source;
        self.new.clear();
        self.parts.clear();
        self.attributes = None;
        self.children = None;
        self.is_apart = false;
        self.is_changed = false;
    }

    /// Marks the record as changed.
    pub(crate) fn touch(&mut self) {
        self.is_changed = true;
    }

    pub(crate) fn is_changed(&self) -> bool {
        self.is_changed
    }

    /// The current fields.
    pub(crate) fn fields(&self) -> RecordFields<'_, 'a> {
        if self.is_apart {
            RecordFields::Apart(self, self.parts.iter())
        } else {
            RecordFields::Whole(Fields::new(&self.source))
        }
    }

    /// The value of field `number`. If it is repeated, the last one wins.
    pub(crate) fn get(&self, number: u32) -> Option<Wire<'_>> {
        let raw = if self.is_apart && self.children.is_none() {
            self.raw(self.parts.iter().rfind(|part| part.number == number)?)
        } else {
            self.named(number).last()?.raw
        };
        Fields::new(raw).next().map(|field| field.value)
    }

    /// All occurrences of a field.
    fn named(&self, number: u32) -> impl Iterator<Item = RawField<'_>> {
        let mut rest = if self.is_apart {
            &[][..]
        } else {
            &*self.source
        };
        let whole = std::iter::from_fn(move || {
            loop {
                let field = scan_field(rest)?;
                rest = &rest[field.raw.len()..];
                if field.number == number {
                    return Some(field);
                }
            }
        });
        let (before, after) = match self.children {
            Some(children) if children != number => self.around(children),
            _ => (&self.parts[..], &[][..]),
        };
        let parts = before
            .iter()
            .chain(after)
            .filter(move |part| part.number == number);
        whole.chain(parts.filter_map(move |part| scan_field(self.raw(part))))
    }

    /// The parts before and after the adjacent parts of field `number`.
    fn around(&self, number: u32) -> (&[FieldLocation], &[FieldLocation]) {
        let is_child = |part: &FieldLocation| part.number == number;
        let start = self.parts.iter().position(is_child).unwrap_or(0);
        let end = self.parts.iter().rposition(is_child).map_or(0, |at| at + 1);
        (&self.parts[..start], &self.parts[end..])
    }

    /// Makes reading other fields independent of the length of the repeated field `number`.
    ///
    /// Statements read fields of a metric or span once per data point or event, which would otherwise be quadratic.
    pub(crate) fn skip_in_lookups(&mut self, number: u32) {
        self.split_fields(None);
        let is_child = |part: &FieldLocation| part.number == number;
        let start = self.parts.iter().position(is_child).unwrap_or(0);
        self.parts[start..].sort_by_key(|part| !is_child(part));
        self.children = Some(number);
        self.locate();
    }

    /// The contents of a repeated field.
    pub(crate) fn all(&self, number: u32) -> impl Iterator<Item = &[u8]> {
        let fields = self.named(number).filter(RawField::has_length);
        fields.map(|field| field.content)
    }

    pub(crate) fn bytes(&self, number: u32) -> &[u8] {
        self.get(number).and_then(Wire::bytes).unwrap_or_default()
    }

    pub(crate) fn text(&self, number: u32) -> &str {
        str::from_utf8(self.bytes(number)).unwrap_or_default()
    }

    /// A numeric field of any width, or 0 if it is absent.
    pub(crate) fn number(&self, number: u32) -> u64 {
        match self.get(number) {
            Some(Wire::Varint(value) | Wire::Fixed64(value)) => value,
            Some(Wire::Fixed32(value)) => value.into(),
            _ => 0,
        }
    }

    pub(crate) fn set_text(&mut self, number: u32, text: &str) {
        self.set_bytes(number, text.as_bytes());
    }

    /// Sets a string or bytes field. An empty value removes it.
    pub(crate) fn set_bytes(&mut self, number: u32, bytes: &[u8]) {
        self.set(number, |out| {
            if !bytes.is_empty() {
                write::bytes(out, number, bytes);
            }
        });
    }

    /// Sets an integer field. Zero removes it.
    pub(crate) fn set_varint(&mut self, number: u32, value: u64) {
        self.set(number, |out| {
            if value != 0 {
                write::varint(out, number, value);
            }
        });
    }

    pub(crate) fn set_fixed64(&mut self, number: u32, value: u64) {
        self.set(number, |out| {
            if value != 0 {
                write::fixed64(out, number, value);
            }
        });
    }

    /// The contents of a repeated field, without borrowing the record.
    pub(crate) fn taken(&self, number: u32) -> Vec<Cow<'a, [u8]>> {
        let mut contents = Vec::new();
        if !self.is_apart {
            let mut rest = &*self.source;
            while let Some(field) = scan_field(rest) {
                if field.number == number && field.has_length() {
                    contents.push(part_of(&self.source, field.content));
                }
                rest = &rest[field.raw.len()..];
            }
        }

        for part in self.parts.iter().filter(|part| part.number == number) {
            let Some(field) = scan_field(self.raw(part)).filter(RawField::has_length) else {
                continue;
            };
            contents.push(if part.is_new {
                Cow::Owned(field.content.to_vec())
            } else {
                part_of(&self.source, field.content)
            });
        }
        contents
    }

    /// Replaces elements of a repeated field with ranges of `fields`, or removes them. `changes` is
    /// sorted by index.
    pub(crate) fn revise(
        &mut self,
        number: u32,
        fields: &[u8],
        changes: Vec<(usize, Option<Range<usize>>)>,
    ) {
        if changes.is_empty() {
            return;
        }
        self.change();
        let mut changes = changes.into_iter().peekable();
        let mut index = 0;
        let base = self.new.len();
        self.new.extend_from_slice(fields);
        self.parts.retain_mut(|part| {
            if part.number != number {
                return true;
            }
            index += 1;
            match changes.next_if(|(changed, _)| *changed == index - 1) {
                Some((_, Some(range))) => {
                    *part = FieldLocation::new(number, true, ByteRange::new(range).shifted(base));
                    true
                }
                Some((_, None)) => false,
                None => true,
            }
        });
        self.attributes = None;
    }

    /// The encoded length.
    pub(crate) fn length(&self) -> usize {
        if self.is_apart {
            let lengths = self.parts.iter().map(|part| part.raw.len());
            lengths.sum()
        } else {
            self.source.len()
        }
    }

    /// Replaces all elements of a repeated field.
    pub(crate) fn set_all(&mut self, number: u32, messages: &[Cow<'_, [u8]>]) {
        if self
            .all(number)
            .eq(messages.iter().map(|message| &**message))
        {
            return;
        }
        self.change();
        self.parts.retain(|part| part.number != number);
        let shifted = self.parts.iter().position(|part| part.number > number);
        let shifted = shifted.unwrap_or(self.parts.len());
        let new = messages.iter().map(|message| {
            append_field(&mut self.new, number, |out| {
                write::bytes(out, number, message)
            })
        });
        self.parts.splice(shifted..shifted, new);
        self.attributes = None;
    }

    /// Replaces field `number` with what `write` appends: a whole field, or nothing.
    pub(crate) fn set(&mut self, number: u32, write: impl FnOnce(&mut Vec<u8>)) {
        let part = append_field(&mut self.new, number, write);
        let raw = self.raw(&part);
        let is_empty = raw.is_empty();
        let is_same = if self.is_apart && self.children.is_none() {
            let mut old = self.parts.iter().filter(|part| part.number == number);
            let first = old.next();
            first.map_or(is_empty, |first| {
                self.raw(first) == raw && old.next().is_none()
            })
        } else {
            let mut old = self.named(number);
            match old.next() {
                Some(field) => field.raw == raw && old.next().is_none(),
                None => is_empty,
            }
        };
        if is_same {
            self.new.truncate(part.raw.start as usize);
            return;
        }
        self.change();
        let first = self.parts.iter().position(|part| part.number == number);
        if let Some(at) = first
            && !is_empty
            && self.parts[at + 1..]
                .iter()
                .all(|part| part.number != number)
        {
            self.parts[at] = part;
            return;
        }

        let shifted = || {
            let found = self.parts.iter().position(|part| part.number > number);
            found.unwrap_or(self.parts.len())
        };
        let at = first.unwrap_or_else(shifted);
        self.parts.retain(|part| part.number != number);
        if !is_empty {
            self.parts.insert(at.min(self.parts.len()), part);
        }
        self.locate();
    }

    /// The encoded value of an attribute in field `number`. If the key is duplicated, the first one
    /// wins.
    pub(crate) fn attribute(&self, number: u32, key: &str) -> Option<&[u8]> {
        let key = key.as_bytes();
        match self.attributes {
            Some(attributes) if attributes.number == number => {
                let at = self.position(attributes, key)?;
                Some(self.attribute_of(&self.parts[at]).1)
            }
            _ if !self.is_apart => find_attribute(&self.source, number, key),
            _ => {
                let mut attributes = self.all(number).map(attribute);
                let found = attributes.find(|(found, _)| *found == key);
                found.map(|(_, value)| value)
            }
        }
    }

    /// The index in `parts` of the attribute with this key.
    #[inline]
    fn position(&self, attributes: AttributeIndex, key: &[u8]) -> Option<usize> {
        let AttributeIndex { start, end, .. } = attributes;
        let mark = fingerprint_key(key);
        let mut parts = self.parts[start..end].iter();
        let found = parts
            .position(|part| part.mark == mark && part.key.slice(self.buffer(part.is_new)) == key);
        found.map(|at| start + at)
    }

    /// The keys and encoded values of the attributes in field `number`.
    pub(crate) fn attributes(&self, number: u32) -> impl Iterator<Item = (&str, &[u8])> {
        let attributes = self.all(number).map(attribute);
        attributes.map(|(key, value)| (text(key), value))
    }

    /// Sets each of `entries` for which `is_wanted`, given whether the key exists, returns true.
    pub(crate) fn merge_attributes(
        &mut self,
        number: u32,
        entries: &EncodedEntries,
        is_wanted: impl Fn(bool) -> bool,
    ) -> Result<(), EvalError> {
        /// A search mostly compares key lengths, while an index copies every key.
        const LINEAR_SEARCH_MAX: usize = 48;

        if entries.locations.is_empty() {
            return Ok(());
        }
        let AttributeIndex { start, end, .. } = self.find_attributes(number);
        let mut index: Option<HashMap<Vec<u8>, usize>> =
            (entries.locations.len() > LINEAR_SEARCH_MAX).then(|| {
                // In reverse, so that the first of duplicate keys wins.
                let positions = (start..end)
                    .rev()
                    .filter(|at| self.parts[*at].number == number);
                positions
                    .map(|at| (self.attribute_of(&self.parts[at]).0.to_vec(), at))
                    .collect()
            });

        let base = self.new.len();
        self.new.extend_from_slice(&entries.fields);
        for entry in &entries.locations {
            let (key_at, value_at) =
                attribute_ranges(entry.field.end, entry.key_length, entry.value_length);
            let key = key_at.slice(&entries.fields);
            let attributes = self.find_attributes(number);
            let found = match &index {
                Some(index) => index.get(key).copied(),
                None => self.position(attributes, key),
            };
            if !is_wanted(found.is_some()) {
                continue;
            }
            if let Some(error) = &entry.error {
                return Err(error.clone());
            }
            let value = value_at.slice(&entries.fields);
            if found.is_some_and(|at| self.attribute_of(&self.parts[at]).1 == value) {
                continue;
            }

            self.new[base + entry.field.start] = (number as u8) << 3 | 2;
            let raw = ByteRange::new(entry.field.clone()).shifted(base);
            let mut part = FieldLocation::new(number, true, raw);
            part.name(key, (key_at.shifted(base), value_at.shifted(base)));
            self.put(found, part);
            if let (None, Some(index)) = (found, &mut index) {
                index.insert(key.to_vec(), attributes.end);
            }
        }
        Ok(())
    }

    /// Inserts or replaces an attribute.
    pub(crate) fn set_attribute(&mut self, number: u32, key: &str, value: &[u8]) {
        let attributes = self.find_attributes(number);
        let found = self.position(attributes, key.as_bytes());
        if found.is_some_and(|at| self.attribute_of(&self.parts[at]).1 == value) {
            return;
        }
        self.put_attribute(found, number, key, value);
    }

    /// Encodes an attribute for [`Self::put`].
    #[inline]
    fn put_attribute(&mut self, found: Option<usize>, number: u32, key: &str, value: &[u8]) {
        let mut part = append_field(&mut self.new, number, |out| {
            write_attribute(out, number, key, value);
        });
        part.name(
            key.as_bytes(),
            attribute_ranges(self.new.len(), key.len(), value.len()),
        );
        self.put(found, part);
    }

    /// Replaces each encoded value for which `change` returns another one.
    pub(crate) fn update_attributes(
        &mut self,
        number: u32,
        mut change: impl FnMut(&[u8]) -> Option<Vec<u8>>,
    ) {
        let AttributeIndex { start, end, .. } = self.find_attributes(number);
        for at in start..end {
            if self.parts[at].number != number {
                continue;
            }
            let (key, old) = self.attribute_of(&self.parts[at]);
            let Some(value) = change(old) else {
                continue;
            };
            if value != old {
                let key = text(key).to_owned();
                self.put_attribute(Some(at), number, &key, &value);
            }
        }
    }

    /// Inserts or replaces a pre-encoded attribute. The field's tag must fit in one byte, as it
    /// does for all OTLP attributes.
    pub(crate) fn set_entry(&mut self, number: u32, entry: &EncodedAttribute) {
        let attributes = self.find_attributes(number);
        let key = entry.key.slice(&entry.raw);
        let found = self.position(attributes, key);
        let value = entry.value.slice(&entry.raw);
        if found.is_some_and(|at| self.attribute_of(&self.parts[at]).1 == value) {
            return;
        }
        let start = self.new.len();
        let mut part = append_field(&mut self.new, number, |out| {
            out.extend_from_slice(&entry.raw);
            out[start] = (number as u8) << 3 | 2;
        });
        part.name(key, (entry.key.shifted(start), entry.value.shifted(start)));
        self.put(found, part);
    }

    /// Copies the value of one attribute to another. Returns false if `from` has no value.
    pub(crate) fn copy_attribute(&mut self, number: u32, from: &str, to: &str) -> bool {
        let attributes = self.find_attributes(number);
        let Some(source) = self.position(attributes, from.as_bytes()) else {
            return false;
        };
        let is_new = self.parts[source].is_new;
        let value = self.parts[source].value;
        if value.len() == 0 {
            return false;
        }
        let found = self.position(attributes, to.as_bytes());
        let bytes = value.slice(self.buffer(is_new));
        if found.is_some_and(|at| self.attribute_of(&self.parts[at]).1 == bytes) {
            return true;
        }
        let mut part = append_field(&mut self.new, number, |out| {
            write_key(out, number, to, value.len());
            if is_new {
                out.extend_from_within(value.start as usize..value.end as usize)
            } else {
                out.extend_from_slice(value.slice(&self.source))
            }
        });
        part.name(
            to.as_bytes(),
            attribute_ranges(self.new.len(), to.len(), value.len()),
        );
        self.put(found, part);
        true
    }

    /// Replaces the attribute at index `found`, or appends a new one.
    #[inline(always)]
    fn put(&mut self, found: Option<usize>, part: FieldLocation) {
        self.is_changed = true;
        match (found, &mut self.attributes) {
            (Some(at), _) => self.parts[at] = part,
            (None, Some(attributes)) => {
                self.parts.insert(attributes.end, part);
                attributes.end += 1;
            }
            (None, None) => self.parts.push(part),
        }
    }

    pub(crate) fn remove_attribute(&mut self, number: u32, key: &str) {
        let attributes = self.find_attributes(number);
        if let Some(at) = self.position(attributes, key.as_bytes()) {
            self.is_changed = true;
            self.parts.remove(at);
            self.attributes = Some(AttributeIndex {
                end: attributes.end - 1,
                ..attributes
            });
        }
    }

    /// Removes the attributes for which `keep` is false.
    pub(crate) fn retain(&mut self, number: u32, mut keep: impl FnMut(&str) -> bool) {
        self.find_attributes(number);
        let before = self.parts.len();
        let mut parts = std::mem::take(&mut self.parts);
        parts.retain(|part| part.number != number || keep(text(self.attribute_of(part).0)));
        self.is_changed |= parts.len() < before;
        self.parts = parts;
        self.locate();
    }

    /// Appends the fields whose numbers satisfy `range` to `out`.
    pub(crate) fn encode(&self, out: &mut Vec<u8>, range: impl Fn(u32) -> bool) {
        if self.is_apart {
            // Copy adjacent fields in one operation.
            let mut run = (false, ByteRange::default());
            for part in self.parts.iter().filter(|part| range(part.number)) {
                if part.is_new == run.0 && part.raw.start == run.1.end {
                    run.1.end = part.raw.end;
                    continue;
                }
                out.extend_from_slice(run.1.slice(self.buffer(run.0)));
                run = (part.is_new, part.raw);
            }
            out.extend_from_slice(run.1.slice(self.buffer(run.0)));
        } else {
            for field in self.fields().filter(|field| range(field.number)) {
                out.extend_from_slice(field.raw);
            }
        }
    }

    /// Appends the message as field `number`.
    pub(crate) fn write_field(&self, out: &mut Vec<u8>, number: u32) {
        write::number(out, u64::from(number) << 3 | 2);
        write::number(out, self.length() as u64);
        self.encode(out, |_| true);
    }

    /// The current encoding of the message.
    pub(crate) fn encoded(&self) -> Cow<'_, [u8]> {
        if self.is_apart {
            let mut out = Vec::with_capacity(self.length());
            self.encode(&mut out, |_| true);
            Cow::Owned(out)
        } else {
            Cow::Borrowed(&self.source)
        }
    }

    /// Prepares for modifying a field.
    fn change(&mut self) {
        self.is_changed = true;
        self.split_fields(None);
    }

    /// Builds the field index. Fields with the number `attributes` also get their keys indexed.
    fn split_fields(&mut self, attributes: Option<u32>) {
        if self.is_apart {
            return;
        }
        self.is_apart = true;
        let mut rest = &*self.source;
        let mut at = 0;
        while let Some(RawField {
            number,
            raw,
            content,
        }) = scan_field(rest)
        {
            let end = at + raw.len();
            let mut part = FieldLocation::new(number, false, ByteRange::new(at..end));
            if attributes == Some(number) {
                part.read(content, end);
            }
            self.parts.push(part);
            rest = &rest[raw.len()..];
            at = end;
        }
    }

    /// Indexes the keys of the attributes in field `number`, unless that was already done.
    #[inline]
    fn find_attributes(&mut self, number: u32) -> AttributeIndex {
        match self.attributes {
            Some(attributes) if attributes.number == number => attributes,
            _ => self.read_attributes(number),
        }
    }

    fn read_attributes(&mut self, number: u32) -> AttributeIndex {
        if self.is_apart {
            for part in self.parts.iter_mut().filter(|part| part.number == number) {
                let buffer = if part.is_new {
                    &self.new
                } else {
                    &*self.source
                };
                part.read(content(part.raw.slice(buffer)), part.raw.end as usize);
            }
        } else {
            self.split_fields(Some(number));
        }
        let attributes = self.bounds(number);
        self.attributes = Some(attributes);
        attributes
    }

    /// The range of the attributes in field `number`, or the empty range where they would be
    /// inserted.
    fn bounds(&self, number: u32) -> AttributeIndex {
        let is_attribute = |part: &FieldLocation| part.number == number;
        let last = self.parts.iter().rposition(is_attribute);
        let before = || self.parts.iter().rposition(|part| part.number < number);
        let end = last.or_else(before).map_or(0, |at| at + 1);
        let start = self.parts[..end].iter().position(is_attribute);
        let start = start.unwrap_or(end);
        AttributeIndex { number, start, end }
    }

    /// Updates the range of attributes after other fields were added or removed.
    fn locate(&mut self) {
        self.attributes = self.attributes.map(|known| self.bounds(known.number));
    }

    /// The buffer that holds new or original parts.
    #[inline]
    fn buffer(&self, is_new: bool) -> &[u8] {
        if is_new { &self.new } else { &self.source }
    }

    fn raw(&self, part: &FieldLocation) -> &[u8] {
        part.raw.slice(self.buffer(part.is_new))
    }

    fn attribute_of(&self, part: &FieldLocation) -> (&[u8], &[u8]) {
        let buffer = self.buffer(part.is_new);
        (part.key.slice(buffer), part.value.slice(buffer))
    }
}

impl FieldLocation {
    #[inline]
    fn new(number: u32, is_new: bool, raw: ByteRange) -> Self {
        Self {
            number,
            is_new,
            mark: 0,
            raw,
            key: ByteRange::default(),
            value: ByteRange::default(),
        }
    }

    /// Records the locations of an attribute's key and value.
    #[inline]
    fn name(&mut self, key: &[u8], (key_at, value_at): (ByteRange, ByteRange)) {
        self.mark = fingerprint_key(key);
        self.key = key_at;
        self.value = value_at;
    }

    /// Indexes the key and value of an attribute whose content ends at `end`.
    #[inline(always)]
    fn read(&mut self, content: &[u8], end: usize) {
        let start = end - content.len();
        let (key, value) = attribute(content);
        let range_in = |part: &[u8]| ByteRange::within(content, part).shifted(start);
        self.name(key, (range_in(key), range_in(value)));
    }
}

/// Appends a field to the buffer of written fields.
fn append_field(new: &mut Vec<u8>, number: u32, write: impl FnOnce(&mut Vec<u8>)) -> FieldLocation {
    let start = new.len();
    write(new);
    FieldLocation::new(number, true, ByteRange::new(start..new.len()))
}

/// Computes the ranges of the key and value of an attribute that ends at `end`, given their
/// lengths.
fn attribute_ranges(end: usize, key: usize, value: usize) -> (ByteRange, ByteRange) {
    let value_at = end - value;
    let key_end = value_at - 1 - write::number_len(value as u64);
    (
        ByteRange::new(key_end - key..key_end),
        ByteRange::new(value_at..end),
    )
}

/// A field whose boundaries have been determined.
struct RawField<'m> {
    number: u32,
    raw: &'m [u8],
    /// The payload, if the field is length-delimited.
    content: &'m [u8],
}

impl RawField<'_> {
    /// Whether the field is length-delimited.
    fn has_length(&self) -> bool {
        self.raw.first().is_some_and(|key| key & 7 == 2)
    }
}

/// Reads the first field of a message.
#[inline(always)]
fn scan_field(message: &[u8]) -> Option<RawField<'_>> {
    // Fast path: the tag and the length almost always take one byte each.
    let [key, second] = *message.first_chunk()?;
    let (header, length) = match key & 0x87 {
        2 if second < 0x80 => (2, usize::from(second)),
        2 if *message.get(2)? < 0x80 => {
            (3, usize::from(second & 0x7f) | usize::from(message[2]) << 7)
        }
        0 if second < 0x80 => (2, 0),
        1 => (9, 0),
        5 => (5, 0),
        _ => return measure_long(message),
    };
    let raw = message.get(..header + length)?;
    Some(RawField {
        number: u32::from(key >> 3),
        raw,
        content: &raw[header..],
    })
}

fn measure_long(message: &[u8]) -> Option<RawField<'_>> {
    let field = Fields::new(message).next()?;
    Some(RawField {
        number: field.number,
        raw: field.raw,
        content: field.value.bytes().unwrap_or_default(),
    })
}

/// Returns the encoded value of the first attribute with this key in field `number`.
fn find_attribute<'m>(mut message: &'m [u8], number: u32, key: &[u8]) -> Option<&'m [u8]> {
    loop {
        let field = scan_field(message)?;
        if field.number == number && field.has_length() {
            let (name, value) = attribute(field.content);
            if name == key {
                return Some(value);
            }
        }
        message = &message[field.raw.len()..];
    }
}

/// The payload of a length-delimited field.
#[inline]
fn content(raw: &[u8]) -> &[u8] {
    // Fast path: the tag and the length almost always take one byte each.
    if let [key @ 0..=0x7f, length @ 0..=0x7f, content @ ..] = raw
        && key & 7 == 2
        && usize::from(*length) == content.len()
    {
        return content;
    }
    let field = Fields::new(raw).next();
    let bytes = field.and_then(|field| field.value.bytes());
    bytes.unwrap_or_default()
}

/// The key and the encoded value of a `KeyValue`.
#[inline]
fn attribute(message: &[u8]) -> (&[u8], &[u8]) {
    short_attribute(message).unwrap_or_else(|| long_attribute(message))
}

fn long_attribute(message: &[u8]) -> (&[u8], &[u8]) {
    let mut key = &[][..];
    let mut value = &[][..];
    for field in Fields::new(message) {
        match (field.number, field.value) {
            (1, Wire::Bytes(bytes)) => key = bytes,
            (2, Wire::Bytes(bytes)) => value = bytes,
            _ => {}
        }
    }
    (key, value)
}

/// Fast path for the common layout: a short key followed by a short value.
#[inline]
fn short_attribute(message: &[u8]) -> Option<(&[u8], &[u8])> {
    let [KEY, length @ ..=0x7f, rest @ ..] = message else {
        return None;
    };
    let (key, rest) = rest.split_at_checked(usize::from(*length))?;
    match rest {
        [VALUE, length @ ..=0x7f, value @ ..] if usize::from(*length) == value.len() => {
            Some((key, value))
        }
        _ => None,
    }
}

fn text(bytes: &[u8]) -> &str {
    str::from_utf8(bytes).unwrap_or_default()
}

/// Iterates over the fields of a record.
pub(crate) enum RecordFields<'r, 'a> {
    Whole(Fields<'r>),
    Apart(&'r EncodedRecord<'a>, std::slice::Iter<'r, FieldLocation>),
}

impl<'r> Iterator for RecordFields<'r, '_> {
    type Item = Field<'r>;

    fn next(&mut self) -> Option<Field<'r>> {
        match self {
            Self::Whole(fields) => fields.next(),
            Self::Apart(record, parts) => Fields::new(record.raw(parts.next()?)).next(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message() -> Vec<u8> {
        let mut message = Vec::new();
        write::bytes(&mut message, 1, b"name");
        write_attribute(&mut message, 3, "a", b"");
        write_attribute(&mut message, 3, "b", &[0x10, 1]);
        write::varint(&mut message, 9, 7);
        message
    }

    #[test]
    fn setting_the_same_value_changes_nothing() {
        let bytes = message();
        let mut record = EncodedRecord::new(Cow::Borrowed(&bytes));
        record.set_text(1, "name");
        record.set_varint(9, 7);
        record.set_varint(10, 0);
        record.set_attribute(3, "b", &[0x10, 1]);
        record.retain(3, |_| true);
        assert!(!record.is_changed());
        assert_eq!(record.encoded(), bytes);
    }

    #[test]
    fn fields_keep_their_order() {
        let bytes = message();
        let mut record = EncodedRecord::new(Cow::Borrowed(&bytes));
        record.set_text(1, "other");
        record.set_attribute(3, "c", b"");
        record.set_attribute(3, "a", &[0x10, 0]);
        record.set_varint(2, 1);
        record.retain(3, |key| key != "b");
        assert!(record.is_changed());
        let numbers: Vec<u32> = record.fields().map(|field| field.number).collect();
        assert_eq!(numbers, [1, 2, 3, 3, 9]);
        let keys: Vec<&str> = record.attributes(3).map(|(key, _)| key).collect();
        assert_eq!(keys, ["a", "c"]);
        assert_eq!(record.attribute(3, "a"), Some(&[0x10, 0][..]));
        record.set_text(1, "");
        assert_eq!(record.get(1), None);
    }

    #[test]
    fn many_attributes_are_merged_in_place() {
        let bytes = message();
        let mut record = EncodedRecord::new(Cow::Borrowed(&bytes));
        let keys = ('a'..='z').chain(['z']).chain('A'..='Z');
        let mut entries = EncodedEntries::default();
        for (key, value) in keys.zip(0..) {
            entries.push(&key.to_string(), &crate::Value::Int(value));
        }

        record
            .merge_attributes(3, &entries, |exists| !exists)
            .unwrap();
        assert_eq!(record.attribute(3, "b"), Some(&[0x10, 1][..]));
        assert_eq!(record.attribute(3, "z"), Some(&[0x18, 25][..]));
        record.merge_attributes(3, &entries, |_| true).unwrap();
        assert_eq!(record.attribute(3, "z"), Some(&[0x18, 26][..]));
        assert_eq!((record.attributes(3).count(), record.number(9)), (52, 7));
    }

    #[test]
    fn lookups_skip_children() {
        let mut bytes = message();
        for number in [11, 15, 11, 11] {
            write::bytes(&mut bytes, number, b"x");
        }
        let mut record = EncodedRecord::new(Cow::Borrowed(&bytes));
        record.skip_in_lookups(11);
        assert!(!record.is_changed());
        record.set_varint(12, 1);
        let (before, after) = record.around(11);
        assert_eq!((before.len(), after.len()), (4, 2));
        assert_eq!(
            (record.text(1), record.text(15), record.all(11).count()),
            ("name", "x", 3)
        );
    }
}
