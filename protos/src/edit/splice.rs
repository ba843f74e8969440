//! Copies a buffer while replacing ranges of it.

use std::ops::Range;

use crate::field::{Field, Fields, write_bytes};
use crate::varint;

/// An input body and the output built from it so far.
pub(super) struct SpliceBuffer<'a> {
    body: &'a [u8],
    out: Vec<u8>,
    /// Input offset up to which bytes were copied or skipped.
    taken: usize,
}

impl<'a> SpliceBuffer<'a> {
    pub(super) fn new(body: &'a [u8]) -> Self {
        Self {
            body,
            out: Vec::new(),
            taken: 0,
        }
    }

    /// Returns the new body, or `None` if nothing changed.
    pub(super) fn finish(mut self) -> Option<Vec<u8>> {
        if self.taken == 0 {
            return None;
        }
        let end = self.body.len();
        self.replace(end..end);
        Some(self.out)
    }

    /// Length of the output so far.
    pub(super) fn written(&self) -> usize {
        self.out.len()
    }

    /// Range of `part` in the input.
    pub(super) fn range(&self, part: &[u8]) -> Range<usize> {
        let start = part.as_ptr() as usize - self.body.as_ptr() as usize;
        start..start + part.len()
    }

    /// Output offset that the uncopied `part` will have if nothing before it changes.
    pub(super) fn position(&self, part: &[u8]) -> usize {
        self.out.len() + self.range(part).start - self.taken
    }

    /// Skips a range and returns the output, so that the caller can append a replacement.
    pub(super) fn replace(&mut self, range: Range<usize>) -> &mut Vec<u8> {
        if self.out.capacity() == 0 {
            // A quarter more fits one or two added attributes per item.
            self.out.reserve(self.body.len() + self.body.len() / 4);
        }
        let before = &self.body[self.taken..range.start];
        self.out.extend_from_slice(before);
        self.taken = range.end;
        &mut self.out
    }

    /// Removes a field that starts at output offset `at`, discarding any edits in it.
    pub(super) fn remove(&mut self, at: usize, raw: &[u8]) {
        let range = self.range(raw);
        if self.taken > range.start {
            self.out.truncate(at);
            self.taken = range.end;
        } else {
            self.replace(range);
        }
    }

    /// Patches the length of a message whose field starts at output offset `at`.
    pub(super) fn close(&mut self, at: usize, raw: &[u8], content: &[u8]) {
        let range = self.range(raw);
        if self.taken <= range.start {
            return;
        }
        self.replace(range.end..range.end);
        let header = raw.len() - content.len();
        let key = varint::read(raw, 0).map_or(1, |(_, end)| end);
        let len = self.out.len() - at - header;
        self.set_length(at + key, header - key, len as u64);
    }

    /// Overwrites a length prefix of `width` bytes.
    fn set_length(&mut self, at: usize, width: usize, mut len: u64) {
        let needed = varint::len(len);
        if needed > width {
            (width..needed).for_each(|_| self.out.insert(at, 0));
        } else if needed < width {
            self.out.drain(at..at + width - needed);
        }
        let bytes = &mut self.out[at..at + needed];
        for byte in &mut *bytes {
            *byte = len as u8 | 0x80;
            len >>= 7;
        }
        bytes[needed - 1] &= 0x7f;
    }

    /// Inserts a field at the start of a message.
    pub(super) fn insert(&mut self, message: &[u8], number: u32, bytes: &[u8]) {
        let start = self.range(message).start;
        write_bytes(self.replace(start..start), number, bytes);
    }

    /// Replaces a string or message field, or appends it. The enclosing message's content starts at
    /// output offset `start`.
    pub(super) fn set(
        &mut self,
        message: &[u8],
        start: usize,
        old: Option<Field<'_>>,
        number: u32,
        bytes: &[u8],
    ) {
        let end = self.range(message).end;
        let range = old.map_or(end..end, |field| self.range(field.raw));
        if range.start >= self.taken {
            return write_bytes(self.replace(range), number, bytes);
        }
        // The old value was already copied and must be removed: it may be sensitive, and decoders
        // merge duplicate message fields.
        self.replace(end..end);
        let content = self.out.split_off(start);
        let others = Fields::new(&content).filter(|field| field.number != number);
        others.for_each(|field| self.out.extend_from_slice(field.raw));
        write_bytes(&mut self.out, number, bytes);
    }
}
