//! The attribute list of a message being edited.

use std::borrow::Cow;

use super::splice::SpliceBuffer;
use crate::AttributeValue;
use crate::attribute::split_key_value;
use crate::field::{self, Fields, write_bytes};
use crate::varint;

/// An encoded attribute value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Encoded<'a>(pub(super) Cow<'a, [u8]>);

impl<'a> Encoded<'a> {
    /// Returns a view of the value.
    #[inline]
    pub fn view(&self) -> AttributeValue<'_> {
        AttributeValue::new(&self.0)
    }

    /// Borrows the value.
    #[inline]
    pub fn lend(&self) -> Encoded<'_> {
        Encoded(Cow::Borrowed(&self.0))
    }

    /// Returns the encoded `AnyValue`.
    pub fn into_bytes(self) -> Cow<'a, [u8]> {
        self.0
    }

    /// Encodes an array of strings.
    pub fn texts<'t>(texts: impl IntoIterator<Item = &'t str>) -> Self {
        let mut list = Vec::new();
        for text in texts {
            write_bytes(&mut list, 1, &Self::from(text).0);
        }
        Self::from_field(5, &list)
    }

    /// Encodes an array.
    pub fn array(elements: &[Self]) -> Self {
        let mut list = Vec::new();
        for element in elements {
            write_bytes(&mut list, 1, &element.0);
        }
        Self::from_field(5, &list)
    }

    /// Encodes a map.
    pub fn map(entries: &[(&str, Self)]) -> Self {
        let mut list = Vec::new();
        for (key, value) in entries {
            let mut pair = Vec::new();
            write_bytes(&mut pair, 1, key.as_bytes());
            write_bytes(&mut pair, 2, &value.0);
            write_bytes(&mut list, 1, &pair);
        }
        Self::from_field(6, &list)
    }

    pub(super) fn from_field(number: u32, bytes: &[u8]) -> Self {
        let mut out = Vec::with_capacity(bytes.len() + 4);
        write_bytes(&mut out, number, bytes);
        Self(out.into())
    }
}

impl From<&str> for Encoded<'_> {
    fn from(text: &str) -> Self {
        Self::from_field(1, text.as_bytes())
    }
}

impl From<bool> for Encoded<'_> {
    fn from(value: bool) -> Self {
        Self(vec![2 << 3, u8::from(value)].into())
    }
}

impl From<i64> for Encoded<'_> {
    fn from(value: i64) -> Self {
        let mut out = vec![3 << 3];
        varint::write(&mut out, value as u64);
        Self(out.into())
    }
}

impl From<f64> for Encoded<'_> {
    fn from(value: f64) -> Self {
        let mut out = vec![4 << 3 | 1];
        out.extend_from_slice(&value.to_le_bytes());
        Self(out.into())
    }
}

/// An editable attribute list. With duplicate keys, the first one wins.
#[derive(Debug, Default)]
pub struct AttributeList<'a> {
    entries: Vec<AttributeEntry<'a>>,
}

#[derive(Debug)]
struct AttributeEntry<'a> {
    /// Bytes, because most keys are only compared and need no UTF-8 validation.
    key: &'a [u8],
    value: Encoded<'a>,
    /// The original field, or `None` for a new attribute.
    raw: Option<&'a [u8]>,
    state: EntryState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EntryState {
    Kept,
    Changed,
    Removed,
}

impl<'a> AttributeList<'a> {
    /// Returns the value of a key.
    pub fn get(&self, key: &str) -> Option<&Encoded<'a>> {
        self.position(key).map(|index| &self.entries[index].value)
    }

    #[inline]
    fn position(&self, key: &str) -> Option<usize> {
        self.entries
            .iter()
            .position(|entry| entry.key == key.as_bytes() && entry.state != EntryState::Removed)
    }

    /// Iterates over keys and values.
    pub fn iter(&self) -> impl Iterator<Item = (&'a str, &Encoded<'a>)> {
        let left = |entry: &&AttributeEntry<'_>| entry.state != EntryState::Removed;
        let left = self.entries.iter().filter(left);
        left.map(|entry| (field::utf8(entry.key), &entry.value))
    }

    /// Inserts or replaces a value.
    pub fn set(&mut self, key: &'a str, value: Encoded<'a>) {
        match self.position(key) {
            Some(index) => self.entries[index].change(value),
            None => self.entries.push(AttributeEntry {
                key: key.as_bytes(),
                value,
                raw: None,
                state: EntryState::Changed,
            }),
        }
    }

    /// Replaces each value for which `change` returns a new one.
    pub fn update(
        &mut self,
        mut change: impl FnMut(&str, AttributeValue<'_>) -> Option<Encoded<'a>>,
    ) {
        for entry in &mut self.entries {
            if entry.state != EntryState::Removed
                && let Some(value) = change(field::utf8(entry.key), entry.value.view())
            {
                entry.change(value);
            }
        }
    }

    /// Like [`Self::update`], but saves validating the keys as UTF-8.
    pub fn update_values(
        &mut self,
        mut change: impl FnMut(AttributeValue<'_>) -> Option<Encoded<'a>>,
    ) {
        for entry in &mut self.entries {
            if entry.state != EntryState::Removed
                && let Some(value) = change(entry.value.view())
            {
                entry.change(value);
            }
        }
    }

    /// Removes a key.
    pub fn remove(&mut self, key: &str) {
        if let Some(index) = self.position(key) {
            self.entries[index].state = EntryState::Removed;
        }
    }

    /// Removes the keys for which `keep` is false.
    pub fn retain(&mut self, mut keep: impl FnMut(&str) -> bool) {
        for entry in &mut self.entries {
            if entry.state != EntryState::Removed && !keep(field::utf8(entry.key)) {
                entry.state = EntryState::Removed;
            }
        }
    }

    pub(super) fn clear(&mut self) {
        self.entries.clear();
    }

    /// Reads the attributes in field `number` of a message. Returns a bit for each field number
    /// in the message, modulo 64.
    pub(super) fn read(&mut self, message: &'a [u8], number: u32) -> u64 {
        self.clear();
        let mut field_bits = 0;
        for field in Fields::new(message) {
            field_bits |= 1u64 << (field.number % 64);
            let Some(attribute) = field.value.bytes().filter(|_| field.number == number) else {
                continue;
            };
            let (key, value) = split_key_value(attribute);
            self.entries.push(AttributeEntry {
                key,
                value: Encoded(Cow::Borrowed(value)),
                raw: Some(field.raw),
                state: EntryState::Kept,
            });
        }
        field_bits
    }

    /// Writes the changes. New attributes follow the existing ones.
    pub(super) fn write(&self, splice: &mut SpliceBuffer<'a>, message: &'a [u8], number: u32) {
        let old = self
            .entries
            .iter()
            .filter_map(|entry| entry.raw)
            .next_back();
        let end = splice.range(old.unwrap_or(message)).end;
        for entry in &self.entries {
            let range = match (entry.state, entry.raw) {
                (EntryState::Kept, _) | (EntryState::Removed, None) => continue,
                (_, Some(raw)) => splice.range(raw),
                (_, None) => end..end,
            };
            let out = splice.replace(range);
            if entry.state == EntryState::Changed {
                entry.encode(out, number);
            }
        }
    }

    /// Encodes the attributes as a message of their own.
    pub(super) fn encode(&self, number: u32) -> Vec<u8> {
        let mut out = Vec::new();
        for entry in &self.entries {
            if entry.state != EntryState::Removed {
                entry.encode(&mut out, number);
            }
        }
        out
    }
}

impl<'a> AttributeEntry<'a> {
    #[inline]
    fn change(&mut self, value: Encoded<'a>) {
        self.value = value;
        self.state = EntryState::Changed;
    }

    fn encode(&self, out: &mut Vec<u8>, number: u32) {
        let field = |length: usize| 1 + varint::len(length as u64) + length;
        let key = self.key;
        let value = &self.value.0;

        // Usually each tag and each length takes one byte.
        if let (..16, Ok(length @ ..0x80)) = (number, u8::try_from(key.len() + value.len() + 4)) {
            out.extend_from_slice(&[(number as u8) << 3 | 2, length, 0x0a, key.len() as u8]);
            out.extend_from_slice(key);
            out.extend_from_slice(&[0x12, value.len() as u8]);
            out.extend_from_slice(value);
            return;
        }

        varint::write(out, u64::from(number) << 3 | 2);
        varint::write(out, (field(key.len()) + field(value.len())) as u64);
        write_bytes(out, 1, key);
        write_bytes(out, 2, value);
    }
}
