//! Label sets, mutable and encoded.
//!
//! Encoded labels are the concatenated `labels` fields of a remote write 1.0 `TimeSeries`, sorted
//! by name, without duplicates or empty values. Two series are equal exactly if their bytes are.

use std::fmt;
use std::ops::Range;

use xxhash_rust::xxh64::{Xxh64, xxh64};

use crate::field::{self, Fields};
use crate::varint;

/// Separates names and values when hashing; it never occurs in UTF-8.
const SEPARATOR: u8 = 0xff;

/// Encoded labels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Labels<'a>(&'a [u8]);

impl<'a> Labels<'a> {
    /// Wraps labels encoded by a [`LabelSet`] or [`accept`](super::accept).
    #[inline]
    pub fn new(encoded: &'a [u8]) -> Self {
        Self(encoded)
    }

    /// The encoded bytes.
    #[inline]
    pub fn encoded(self) -> &'a [u8] {
        self.0
    }

    /// Iterates over names and values, sorted by name.
    pub fn iter(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        Fields::new(self.0).filter_map(|label| pair(label.value.bytes()?))
    }

    /// Like [`iter`](Self::iter), without the cost of checking UTF-8 again.
    #[inline]
    pub fn iter_bytes(self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        LabelReader(self.0)
    }

    /// The value of a label, or empty if it is absent.
    pub fn get(self, name: &str) -> &'a str {
        self.iter_bytes()
            .find(|(found, _)| *found == name.as_bytes())
            .map_or("", |(_, value)| field::utf8(value))
    }

    /// Appends these labels merged with `others`, which must be sorted and have no empty values. On
    /// conflict, `self` wins.
    pub fn encode_with(self, others: &[(String, String)], out: &mut Vec<u8>) {
        let mut others = others.iter().peekable();
        let mut fields = Fields::new(self.0);
        let mut copied = 0;
        while others.peek().is_some()
            && let Some(label) = fields.next()
        {
            let (name, _) = field::pair(label.value.bytes().unwrap_or_default());
            while let Some((other, value)) = others.next_if(|(other, _)| other.as_bytes() <= name) {
                if other.as_bytes() != name {
                    let start = fields.offset() - label.raw.len();
                    out.extend_from_slice(&self.0[copied..start]);
                    write_label(out, 1, other, value);
                    copied = start;
                }
            }
        }
        out.extend_from_slice(&self.0[copied..]);
        for (other, value) in others {
            write_label(out, 1, other, value);
        }
    }

    /// A hash that is stable across nodes and versions, equal to Prometheus's `StableHash`.
    pub fn hash(self) -> u64 {
        let mut hasher = Xxh64::new(0);
        for (name, value) in self.iter_bytes() {
            for part in [name, value] {
                hasher.update(part);
                hasher.update(&[SEPARATOR]);
            }
        }
        hasher.digest()
    }
}

impl fmt::Display for Labels<'_> {
    /// Formats as Prometheus does: `{a="1", b="2"}`.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("{")?;
        for (index, (name, value)) in self.iter().enumerate() {
            let comma = if index > 0 { ", " } else { "" };
            write!(formatter, "{comma}{name}={value:?}")?;
        }
        formatter.write_str("}")
    }
}

/// Iterates over labels up to the first other field, and holds the unread bytes.
pub(super) struct LabelReader<'a>(pub(super) &'a [u8]);

impl<'a> Iterator for LabelReader<'a> {
    type Item = (&'a [u8], &'a [u8]);

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        if let Some((label, rest)) = field::split_delimited(self.0, 1)
            && let Some(pair) = field::plain_pair(label)
        {
            self.0 = rest;
            return Some(pair);
        }
        // Any other tag of one byte ends the labels.
        let [0x0a | 0x80..=0xff, ..] = self.0 else {
            return None;
        };
        let [name, value, rest] = split_any_label(self.0)?;
        self.0 = rest;
        Some((name, value))
    }
}

/// The name and value of a long or unusually encoded label, and the bytes after it.
#[cold]
fn split_any_label(bytes: &[u8]) -> Option<[&[u8]; 3]> {
    let first = Fields::new(bytes)
        .next()
        .filter(|first| first.number == 1)?;
    let (name, value) = field::pair(first.value.bytes()?);
    Some([name, value, &bytes[first.raw.len()..]])
}

/// Name and value of an encoded label.
pub(super) fn pair(label: &[u8]) -> Option<(&str, &str)> {
    let (name, value) = field::pair(label);
    Some((field::utf8(name), field::utf8(value)))
}

/// Appends one label as field `number`.
pub(super) fn write_label(out: &mut Vec<u8>, number: u32, name: &str, value: &str) {
    write_label_bytes(out, number, name.as_bytes(), value.as_bytes());
}

/// Like [`write_label`], for bytes that are known to be UTF-8.
#[inline]
pub(super) fn write_label_bytes(out: &mut Vec<u8>, number: u32, name: &[u8], value: &[u8]) {
    let length = name.len() + value.len() + 4;
    if length < 0x80 && number < 16 {
        // The tag and all lengths take one byte each.
        out.extend_from_slice(&[
            (number as u8) << 3 | 2,
            length as u8,
            0x0a,
            name.len() as u8,
        ]);
        out.extend_from_slice(name);
        out.extend_from_slice(&[0x12, value.len() as u8]);
        out.extend_from_slice(value);
        return;
    }
    let text = |text: &[u8]| 1 + varint::len(text.len() as u64) + text.len();
    varint::write(out, u64::from(number) << 3 | 2);
    varint::write(out, (text(name) + text(value)) as u64);
    for (key, part) in [(0x0a, name), (0x12, value)] {
        out.push(key);
        varint::write(out, part.len() as u64);
        out.extend_from_slice(part);
    }
}

/// A duplicate label name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("duplicate label {0:?}")]
pub struct DuplicateLabelError(pub String);

/// A mutable label set. Reusing one avoids allocations.
#[derive(Clone, Debug, Default)]
pub struct LabelSet {
    /// Storage for all names and values, including replaced ones, until the set is cleared.
    text: String,
    pairs: Vec<LabelPair>,
}

#[derive(Clone, Debug)]
struct LabelPair {
    name: Range<u32>,
    value: Range<u32>,
}

impl LabelSet {
    /// Creates an empty set.
    pub fn new() -> Self {
        Self::default()
    }

    /// Removes all labels.
    pub fn clear(&mut self) {
        self.text.clear();
        self.pairs.clear();
    }

    /// Number of labels.
    pub fn len(&self) -> usize {
        self.pairs.len()
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.pairs.is_empty()
    }

    /// Adds a label without checking for duplicates.
    pub fn push(&mut self, name: &str, value: &str) {
        let name = self.keep(name);
        let value = self.keep(value);
        self.pairs.push(LabelPair { name, value });
    }

    /// The value of a label, or empty if it is absent.
    pub fn get(&self, name: &str) -> &str {
        self.find(name)
            .and_then(|index| self.pairs.get(index))
            .map_or("", |pair| self.part(&pair.value))
    }

    /// Whether the set has a label with this name.
    pub fn contains(&self, name: &str) -> bool {
        self.find(name).is_some()
    }

    /// Sets a label. An empty value removes it.
    pub fn set(&mut self, name: &str, value: &str) {
        if value.is_empty() {
            return self.remove(name);
        }
        match self.find(name) {
            Some(index) => {
                let value = self.keep(value);
                if let Some(pair) = self.pairs.get_mut(index) {
                    pair.value = value;
                }
            }
            None => self.push(name, value),
        }
    }

    /// Removes a label.
    pub fn remove(&mut self, name: &str) {
        if let Some(index) = self.find(name) {
            self.pairs.remove(index);
        }
    }

    /// Keeps the labels for which `keep` returns true.
    pub fn retain(&mut self, mut keep: impl FnMut(&str, &str) -> bool) {
        let text = &self.text;
        self.pairs
            .retain(|pair| keep(slice(text, &pair.name), slice(text, &pair.value)));
    }

    /// Iterates over names and values in their current order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.pairs
            .iter()
            .map(|pair| (self.part(&pair.name), self.part(&pair.value)))
    }

    /// The name and value at an index.
    pub fn at(&self, index: usize) -> Option<(&str, &str)> {
        let pair = self.pairs.get(index)?;
        Some((self.part(&pair.name), self.part(&pair.value)))
    }

    /// Sorts the labels by name.
    pub fn sort(&mut self) {
        let text = &self.text;
        self.pairs
            .sort_by(|a, b| slice(text, &a.name).cmp(slice(text, &b.name)));
    }

    /// Sorts by name and removes duplicates, keeping the last value. Returns whether there were
    /// duplicates.
    pub fn settle(&mut self) -> bool {
        self.sort();
        let text = &self.text;
        let before = self.pairs.len();
        self.pairs.dedup_by(|later, earlier| {
            let is_same = slice(text, &later.name) == slice(text, &earlier.name);
            if is_same {
                earlier.value = later.value.clone();
            }
            is_same
        });
        self.pairs.len() < before
    }

    /// Appends the encoded labels, omitting empty values.
    ///
    /// # Errors
    /// Fails on a duplicate name, without appending anything.
    pub fn encode(&mut self, out: &mut Vec<u8>) -> Result<(), DuplicateLabelError> {
        self.encode_as(1, out)
    }

    /// Like [`encode`](Self::encode), with another field number.
    pub(super) fn encode_as(
        &mut self,
        number: u32,
        out: &mut Vec<u8>,
    ) -> Result<(), DuplicateLabelError> {
        self.sort();
        let name_of = |index: usize| self.at(index).map_or("", |(name, _)| name);
        if let Some(index) = (1..self.len()).find(|index| name_of(index - 1) == name_of(*index)) {
            return Err(DuplicateLabelError(name_of(index).to_owned()));
        }
        for (name, value) in self.iter().filter(|(_, value)| !value.is_empty()) {
            write_label(out, number, name, value);
        }
        Ok(())
    }

    /// The same hash as [`Labels::hash`]. The set must be sorted.
    pub fn hash(&self) -> u64 {
        let mut bytes = Vec::with_capacity(self.text.len() + 2 * self.pairs.len());
        for (name, value) in self.iter().filter(|(_, value)| !value.is_empty()) {
            for part in [name, value] {
                bytes.extend_from_slice(part.as_bytes());
                bytes.push(SEPARATOR);
            }
        }
        xxh64(&bytes, 0)
    }

    fn find(&self, name: &str) -> Option<usize> {
        self.pairs
            .iter()
            .position(|pair| self.part(&pair.name) == name)
    }

    fn keep(&mut self, text: &str) -> Range<u32> {
        let start = self.text.len() as u32;
        self.text.push_str(text);
        start..self.text.len() as u32
    }

    fn part(&self, range: &Range<u32>) -> &str {
        slice(&self.text, range)
    }
}

fn slice<'a>(text: &'a str, range: &Range<u32>) -> &'a str {
    &text[range.start as usize..range.end as usize]
}

impl<N: AsRef<str>, V: AsRef<str>> FromIterator<(N, V)> for LabelSet {
    fn from_iter<I: IntoIterator<Item = (N, V)>>(pairs: I) -> Self {
        let mut set = Self::new();
        for (name, value) in pairs {
            set.push(name.as_ref(), value.as_ref());
        }
        set
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn set_is_edited_and_encoded() {
        let mut set: LabelSet = [("job", "node"), ("__name__", "up"), ("a", "")]
            .into_iter()
            .collect();
        set.set("instance", "h:9100");
        set.set("job", "other");
        set.set("gone", "x");
        set.remove("gone");
        set.set("instance", "");
        assert_eq!(
            (set.get("job"), set.get("instance"), set.len()),
            ("other", "", 3)
        );
        let mut bytes = Vec::new();
        set.encode(&mut bytes).unwrap();
        let labels = Labels::new(&bytes);
        let pairs: Vec<_> = labels.iter().collect();
        assert_eq!(pairs, [("__name__", "up"), ("job", "other")]);
        assert_eq!(labels.get("job"), "other");
        assert_eq!(labels.to_string(), r#"{__name__="up", job="other"}"#);
        assert_eq!(labels.hash(), set.hash());
        set.push("job", "twice");
        assert_eq!(
            set.encode(&mut bytes),
            Err(DuplicateLabelError("job".to_owned()))
        );
    }

    /// Golden value from Prometheus's `labels.StableHash`.
    #[test]
    fn hash_matches_prometheus() {
        let mut set: LabelSet = [
            ("__name__", "up"),
            ("instance", "localhost:9090"),
            ("job", "prometheus"),
        ]
        .into_iter()
        .collect();
        set.sort();
        assert_eq!(set.hash(), STABLE_HASH);
    }

    const STABLE_HASH: u64 = 0xf28c_8afc_d224_e55f;
}
