//! Edits encoded labels without decoding or validating them again.

use std::{cmp::Ordering, collections::BTreeMap, mem, ops::Range};

use super::labels::{LabelReader, Labels, write_label_bytes};

/// The memory of a [`LabelEditor`]. Reusing it avoids allocations.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct LabelBuffers {
    current: Vec<u8>,
    next: Vec<u8>,
}

/// Encoded labels that are copied on write, and stay sorted. Names and values must be UTF-8.
#[derive(Debug)]
#[non_exhaustive]
pub struct LabelEditor<'a> {
    /// `None` after a change. The other fields of a series may follow its labels, and are preserved.
    original: Option<&'a [u8]>,
    buffers: &'a mut LabelBuffers,
}

impl<'a> LabelEditor<'a> {
    /// Starts to edit `labels`.
    #[inline]
    pub fn new(labels: Labels<'a>, buffers: &'a mut LabelBuffers) -> Self {
        Self::for_series(labels.encoded(), buffers)
    }

    #[inline]
    pub(super) fn for_series(series: &'a [u8], buffers: &'a mut LabelBuffers) -> Self {
        Self {
            original: Some(series),
            buffers,
        }
    }

    /// Returns the encoded labels, which are the original slice if nothing changed.
    #[inline]
    pub fn finish(self) -> &'a [u8] {
        let buffers: &'a LabelBuffers = self.buffers;
        self.original.unwrap_or(&buffers.current)
    }

    /// Whether there are no labels.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }

    /// Iterates over names and values, sorted by name.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        LabelReader(self.bytes())
    }

    /// The value of a label, or empty if it is absent.
    #[inline]
    pub fn get(&self, name: &[u8]) -> &[u8] {
        let is_named = |found: &[u8]| {
            found.len() == name.len() && found.first() == name.first() && found == name
        };
        let label = self.iter().find(|(found, _)| is_named(found));
        label.map_or(&[], |(_, value)| value)
    }

    /// Sets a label. An empty value removes it.
    pub fn set(&mut self, name: &[u8], value: &[u8]) {
        let (range, previous) = locate(self.bytes(), name);
        if previous != value {
            self.splice(range, |out| write_unless_empty(out, name, value));
        }
    }

    /// Like [`set`](Self::set) for each of `labels` in order, without quadratic cost.
    pub fn set_all(&mut self, labels: &[(Vec<u8>, Vec<u8>)]) {
        if labels.is_empty() {
            return;
        }
        self.rewrite(|bytes, out| {
            let mut reader = LabelReader(bytes);
            let mut merged: BTreeMap<&[u8], &[u8]> = reader.by_ref().collect();
            for (name, value) in labels {
                merged.insert(name, value);
            }
            for (name, value) in merged {
                write_unless_empty(out, name, value);
            }
            out.extend_from_slice(reader.0);
            true
        });
    }

    /// Keeps the labels for whose names `keep` returns true.
    pub fn retain(&mut self, mut keep: impl FnMut(&[u8]) -> bool) {
        self.rewrite(|bytes, out| {
            let mut reader = LabelReader(bytes);
            let (mut copied, mut start) = (0, 0);
            while let Some((name, _)) = reader.next() {
                let end = bytes.len() - reader.0.len();
                if !keep(name) {
                    out.extend_from_slice(&bytes[copied..start]);
                    copied = end;
                }
                start = end;
            }
            if copied > 0 {
                out.extend_from_slice(&bytes[copied..]);
            }
            copied > 0
        });
    }

    #[inline]
    fn bytes(&self) -> &[u8] {
        self.original.unwrap_or(&self.buffers.current)
    }

    /// Replaces a range of bytes with the output of `write`.
    pub(super) fn splice(&mut self, range: Range<usize>, write: impl FnOnce(&mut Vec<u8>)) {
        self.rewrite(|bytes, out| {
            out.extend_from_slice(&bytes[..range.start]);
            write(out);
            out.extend_from_slice(&bytes[range.end..]);
            true
        });
    }

    /// Replaces all bytes with the output of `write`, if it returns true.
    fn rewrite(&mut self, write: impl FnOnce(&[u8], &mut Vec<u8>) -> bool) {
        let LabelBuffers { current, next } = &mut *self.buffers;
        next.clear();
        if write(self.original.unwrap_or(current.as_slice()), next) {
            mem::swap(current, next);
            self.original = None;
        }
    }
}

/// The field and the value of a label. If it is absent, the empty range where it belongs.
fn locate<'a>(bytes: &'a [u8], name: &[u8]) -> (Range<usize>, &'a [u8]) {
    let mut reader = LabelReader(bytes);
    let mut start = 0;
    while let Some((found, value)) = reader.next() {
        let end = bytes.len() - reader.0.len();
        // The first byte usually decides, without a call of `memcmp`.
        let order = found
            .first()
            .cmp(&name.first())
            .then_with(|| found.cmp(name));
        match order {
            Ordering::Less => start = end,
            Ordering::Equal => return (start..end, value),
            Ordering::Greater => break,
        }
    }
    (start..start, &bytes[..0])
}

#[inline]
fn write_unless_empty(out: &mut Vec<u8>, name: &[u8], value: &[u8]) {
    if !value.is_empty() {
        write_label_bytes(out, 1, name, value);
    }
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh64::xxh64;

    use super::*;
    use crate::prometheus::LabelSet;

    const SAMPLE: [u8; 4] = [0x12, 2, 0x10, 1];

    fn encode_series(set: &mut LabelSet) -> Vec<u8> {
        let mut series = Vec::new();
        set.encode(&mut series).unwrap();
        series.extend(SAMPLE);
        series
    }

    #[test]
    fn edits_equal_those_of_a_label_set() {
        let long = "n".repeat(200);
        let strings = [
            "",
            "__name__",
            "a",
            "ab",
            "b",
            "é",
            &long[..122],
            &long[..123],
            &long[..],
        ];
        let mut seed = 0;
        let mut pick = |range: Range<usize>| {
            seed += 1;
            range.start + xxh64(&[], seed) as usize % range.len()
        };
        let mut set = LabelSet::new();
        let mut buffers = LabelBuffers::default();
        for _ in 0..1000 {
            let original = encode_series(&mut set);
            let mut editor = LabelEditor::for_series(&original, &mut buffers);
            for _ in 0..3 {
                let [name, other, value] = [1, 1, 0].map(|from| strings[pick(from..strings.len())]);
                assert_eq!(editor.get(name.as_bytes()), set.get(name).as_bytes());
                match pick(0..3) {
                    0 => {
                        set.set(name, value);
                        editor.set(name.as_bytes(), value.as_bytes());
                    }
                    1 => {
                        set.set(other, "x");
                        set.set(name, value);
                        editor.set_all(&[(other.into(), "x".into()), (name.into(), value.into())]);
                    }
                    _ => {
                        set.retain(|found, _| found != name && found != other);
                        editor
                            .retain(|found| found != name.as_bytes() && found != other.as_bytes());
                    }
                }
                assert_eq!(editor.is_empty(), set.is_empty());
            }
            assert_eq!(editor.finish(), encode_series(&mut set));
        }
    }

    #[test]
    fn unusual_encodings_are_read_and_not_copied_without_a_change() {
        let value_first = b"\x0a\x06\x12\x011\x0a\x01a";
        let long_tag = b"\x8a\x00\x06\x0a\x01b\x12\x012";
        let two_values = b"\x0a\x09\x0a\x01c\x12\x010\x12\x013";
        let series = [&value_first[..], long_tag, two_values, &SAMPLE].concat();
        let mut buffers = LabelBuffers::default();
        let mut editor = LabelEditor::for_series(&series, &mut buffers);
        for (name, value) in [("a", "1"), ("b", "2"), ("c", "3"), ("d", "")] {
            editor.set(name.as_bytes(), value.as_bytes());
        }
        editor.retain(|_| true);
        assert!(std::ptr::eq(editor.finish(), series.as_slice()));
    }
}
