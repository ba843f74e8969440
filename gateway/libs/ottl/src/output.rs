//! Builds a request from slices of the original and new bytes.
//!
//! Unchanged slices are copied only when new bytes follow them, so an unchanged request is never
//! copied and any other is copied once. A message's length prefix is written when the message is
//! closed; until then, it occupies as many bytes as the original prefix.

use std::ops::Range;

use protos::write;

#[derive(Debug)]
pub(crate) struct OutputWriter<'a> {
    body: &'a [u8],
    /// Pieces that have not been written yet.
    waiting: Vec<OutputSegment>,
    /// The open messages, outermost first.
    open: Vec<OpenMessage>,
    out: Vec<u8>,
    /// The capacity to reserve beyond the size of the original.
    pub(crate) spare_bytes: usize,
}

#[derive(Clone, Debug)]
enum OutputSegment {
    Old(Range<usize>),
    /// The tag and length of a message. An open message has no length yet.
    Header {
        number: u32,
        length: Option<usize>,
    },
}

#[derive(Clone, Copy, Debug)]
struct OpenMessage {
    number: u32,
    /// The original length.
    length: usize,
    /// Index of its header among the pending pieces.
    waiting: usize,
    /// Offset of its content in the output, once written.
    content: Option<usize>,
    /// Length of the prefix that [`close`](OutputWriter::close) can replace.
    first: usize,
}

fn header_length(number: u32, length: usize) -> usize {
    write::number_len(u64::from(number) << 3) + write::number_len(length as u64)
}

impl OutputSegment {
    fn length(&self) -> usize {
        match self {
            Self::Old(range) => range.len(),
            Self::Header { number, length } => header_length(*number, length.unwrap_or_default()),
        }
    }
}

impl<'a> OutputWriter<'a> {
    pub(crate) fn new(body: &'a [u8]) -> Self {
        Self {
            body,
            waiting: Vec::new(),
            open: Vec::new(),
            out: Vec::new(),
            spare_bytes: body.len() / 4,
        }
    }

    /// The number of bytes written so far.
    pub(crate) fn written(&self) -> usize {
        self.out.len()
    }

    /// Appends a slice of the original request.
    pub(crate) fn keep(&mut self, part: &[u8]) {
        let start = part.as_ptr() as usize - self.body.as_ptr() as usize;
        let range = start..start + part.len();
        match self.waiting.last_mut() {
            Some(OutputSegment::Old(last)) if last.end == range.start => last.end = range.end,
            _ => self.waiting.push(OutputSegment::Old(range)),
        }
    }

    /// Appends new bytes.
    pub(crate) fn add(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        if self.out.capacity() == 0 {
            // If one item changes, most do, and they grow. Untouched capacity uses no resident
            // memory.
            self.out.reserve(self.body.len() + self.spare_bytes);
        }
        self.flush();
        write(&mut self.out);
    }

    /// Opens a message that replaces one of `length` bytes. It ends with [`close`](Self::close) or
    /// [`abandon`](Self::abandon).
    pub(crate) fn open(&mut self, number: u32, length: usize) {
        self.open.push(OpenMessage {
            number,
            length,
            waiting: self.waiting.len(),
            content: None,
            first: 0,
        });
        let length = None;
        self.waiting.push(OutputSegment::Header { number, length });
    }

    /// Marks the content so far as the prefix that `close` can replace.
    pub(crate) fn end_first(&mut self) {
        if let Some(message) = self.open.last_mut() {
            let written = message
                .content
                .map_or(0, |content| self.out.len() - content);
            let waiting = match message.content {
                Some(_) => &self.waiting[..],
                None => &self.waiting[message.waiting + 1..],
            };
            message.first = written + waiting.iter().map(OutputSegment::length).sum::<usize>();
        }
    }

    /// Discards the current message.
    pub(crate) fn abandon(&mut self) {
        let Some(message) = self.open.pop() else {
            return;
        };
        match message.content {
            None => self.waiting.truncate(message.waiting),
            Some(content) => {
                self.waiting.clear();
                let header = header_length(message.number, message.length);
                self.out.truncate(content - header);
            }
        }
    }

    /// Closes the current message, replacing its marked prefix with `first` if given.
    pub(crate) fn close(&mut self, first: Option<&[u8]>) {
        if first.is_some() {
            self.flush();
        }
        let Some(message) = self.open.pop() else {
            return;
        };
        let Some(content) = message.content else {
            let inner = self.waiting[message.waiting + 1..].iter();
            self.waiting[message.waiting] = OutputSegment::Header {
                number: message.number,
                length: Some(inner.map(OutputSegment::length).sum()),
            };
            return;
        };
        self.flush();
        let old = content..content + message.first;
        if let Some(first) = first.filter(|first| self.out[old.clone()] != **first) {
            self.out.splice(old, first.iter().copied());
        }
        let mut length = Vec::new();
        write::number(&mut length, (self.out.len() - content) as u64);
        let length_bytes = content - write::number_len(message.length as u64)..content;
        if length.len() == length_bytes.len() {
            self.out[length_bytes].copy_from_slice(&length)
        } else {
            drop(self.out.splice(length_bytes, length))
        }
    }

    /// Writes the pending pieces.
    fn flush(&mut self) {
        for piece in self.waiting.drain(..) {
            match piece {
                OutputSegment::Old(range) => self.out.extend_from_slice(&self.body[range]),
                OutputSegment::Header { number, length } => {
                    let mut open = self.open.iter_mut();
                    let open = match length {
                        Some(_) => None,
                        None => open.find(|message| message.content.is_none()),
                    };
                    let old = open.as_ref().map_or(0, |message| message.length);
                    write::number(&mut self.out, u64::from(number) << 3 | 2);
                    write::number(&mut self.out, length.unwrap_or(old) as u64);
                    if let Some(message) = open {
                        message.content = Some(self.out.len());
                    }
                }
            }
        }
    }

    /// Returns the new request.
    pub(crate) fn finish(mut self) -> Vec<u8> {
        let waiting = self.waiting.iter().map(OutputSegment::length).sum();
        self.out.reserve_exact(waiting);
        self.flush();
        if self.out.len() < self.out.capacity() / 2 {
            self.out.shrink_to_fit();
        }
        self.out
    }
}
