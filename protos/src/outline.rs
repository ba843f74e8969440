//! Decomposes a request into leaves (the units of splitting) and the wrapper messages around them.
//!
//! Every split assigns each leaf to a part. A part consists of its leaves in order, inside copies
//! of their wrappers, including unknown fields. Splits differ only in what a leaf is and how leaves
//! are assigned.

use std::ops::Range;

use bytes::Bytes;

use crate::Signal;
use crate::field::Fields;
use crate::metric::{MetricKind, POINTS};
use crate::resource::{ENTRIES, RESOURCES, SCOPES};
use crate::varint;

/// The granularity of a split.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SplitGranularity {
    /// Whole resources: `ResourceLogs`, `ResourceMetrics`, `ResourceSpans`.
    Resource,
    /// Whole scopes: `ScopeLogs`, `ScopeMetrics`, `ScopeSpans`.
    Scope,
    /// Log records, metrics with all their points, spans.
    Entry,
    /// Log records, data points or spans.
    Item,
}

/// Maximum depth of a leaf: resource, scope, metric, data, point.
const LEVELS: usize = 5;

/// Index of a wrapper.
type Index = u32;

/// The request itself, which wraps everything.
const ROOT: Index = 0;

/// A message that contains leaves. Parents precede their children in the outline.
struct WrapperMessage {
    parent: Index,
    /// Its field number in its parent.
    field: u32,
    /// Its fields that contain no leaves, as a range of `RequestOutline::own`.
    own: Range<usize>,
    own_len: usize,
}

/// An indivisible unit of a split.
pub(crate) struct LeafItem {
    /// The part it is assigned to.
    pub(crate) bucket: u64,
    parent: Index,
    /// Its range in the body, including tag and length.
    raw: Range<usize>,
}

/// The leaves and wrappers of a body, as byte ranges.
pub(crate) struct RequestOutline<'a> {
    body: &'a [u8],
    grain: SplitGranularity,
    signal: Signal,
    wrappers: Vec<WrapperMessage>,
    own: Vec<Range<usize>>,
    pub(crate) leaves: Vec<LeafItem>,
}

impl<'a> RequestOutline<'a> {
    /// Decomposes `body`. `assign` maps each leaf's content to a bucket.
    pub(crate) fn new(
        signal: Signal,
        body: &'a [u8],
        grain: SplitGranularity,
        assign: &mut dyn FnMut(&'a [u8]) -> u64,
    ) -> Self {
        let mut outline = Self {
            body,
            grain,
            signal,
            wrappers: Vec::new(),
            own: Vec::new(),
            leaves: Vec::new(),
        };
        outline.open(0, ROOT, 0, body, assign);
        outline
    }

    /// Decomposes the message `content` at depth `level`. The schema bounds the recursion to five
    /// levels.
    fn open(
        &mut self,
        level: usize,
        parent: Index,
        field: u32,
        content: &'a [u8],
        assign: &mut dyn FnMut(&'a [u8]) -> u64,
    ) {
        let index = self.wrappers.len() as Index;
        let own = self.own.len();
        let mut own_len = 0;
        for field in Fields::new(content).filter(|field| !contains_leaves(level, field.number)) {
            let range = self.range(field.raw);
            own_len += range.len();
            self.own.push(range);
        }
        self.wrappers.push(WrapperMessage {
            parent,
            field,
            own: own..self.own.len(),
            own_len,
        });

        for field in Fields::new(content).filter(|field| contains_leaves(level, field.number)) {
            let Some(inner) = field.value.bytes() else {
                continue;
            };
            if level + 1 == self.leaf_level() {
                let bucket = assign(inner);
                let raw = self.range(field.raw);
                self.leaves.push(LeafItem {
                    bucket,
                    parent: index,
                    raw,
                });
            } else {
                self.open(level + 1, index, field.number, inner, assign);
            }
        }
    }

    /// Depth of the leaves; the request is at depth 0.
    fn leaf_level(&self) -> usize {
        match (self.grain, self.signal) {
            (SplitGranularity::Resource, _) => 1,
            (SplitGranularity::Scope, _) => 2,
            (SplitGranularity::Entry, _) | (_, Signal::Logs | Signal::Traces) => 3,
            (SplitGranularity::Item, Signal::Metrics) => LEVELS,
        }
    }

    /// Whether each leaf is one log record, data point or span.
    pub(crate) fn has_item_leaves(&self) -> bool {
        self.grain == SplitGranularity::Item
            || (self.grain == SplitGranularity::Entry && self.signal != Signal::Metrics)
    }

    /// Range of `part` in the body.
    fn range(&self, part: &[u8]) -> Range<usize> {
        let start = part.as_ptr() as usize - self.body.as_ptr() as usize;
        start..start + part.len()
    }

    /// Upper bound on the bytes that `leaf` adds to a part after `previous`.
    pub(crate) fn growth(&self, previous: Option<&LeafItem>, leaf: &LeafItem) -> usize {
        let header = 1 + varint::len(self.body.len() as u64);
        let mut bytes = leaf.raw.len();
        // All leaves have the same depth, so ascending in step reaches the common ancestor.
        let mut old = previous.map(|leaf| leaf.parent);
        let mut new = leaf.parent;
        while old != Some(new) {
            let wrapper = &self.wrappers[new as usize];
            bytes += wrapper.own_len + header;
            if new == ROOT {
                break;
            }
            old = old.map(|old| self.wrappers[old as usize].parent);
            new = wrapper.parent;
        }
        bytes
    }

    /// Builds a request from `leaves`, an ordered subset of this outline's leaves.
    ///
    /// The layout is computed back to front, because a wrapper's length depends on its content.
    pub(crate) fn assemble(&self, leaves: &[LeafItem]) -> Bytes {
        let mut layout = SplitLayout::default();
        let mut open: Vec<OpenWrapper> = Vec::with_capacity(LEVELS);
        for leaf in leaves.iter().rev() {
            if open
                .last()
                .is_none_or(|innermost| innermost.index != leaf.parent)
            {
                self.move_to(leaf.parent, &mut open, &mut layout);
            }
            layout.copy(leaf.raw.clone());
        }
        while let Some(wrapper) = open.pop() {
            self.close(&wrapper, &mut layout);
        }
        layout.write(self.body)
    }

    /// Closes the open wrappers that do not contain `index`, and opens those that do.
    fn move_to(&self, index: Index, open: &mut Vec<OpenWrapper>, layout: &mut SplitLayout) {
        let mut chain = [ROOT; LEVELS];
        let chain = &mut chain[..self.leaf_level()];
        let mut next = index;
        for link in chain.iter_mut().rev() {
            *link = next;
            next = self.wrappers[next as usize].parent;
        }
        let shared = open
            .iter()
            .zip(chain.iter())
            .take_while(|(open, index)| open.index == **index);
        let shared = shared.count();
        while open.len() > shared {
            if let Some(wrapper) = open.pop() {
                self.close(&wrapper, layout);
            }
        }
        open.extend(chain[shared..].iter().map(|&index| OpenWrapper {
            index,
            behind: layout.len,
        }));
    }

    /// Adds a wrapper's own fields, tag and length to the layout.
    fn close(&self, open: &OpenWrapper, layout: &mut SplitLayout) {
        let wrapper = &self.wrappers[open.index as usize];
        for own in self.own[wrapper.own.clone()].iter().rev() {
            layout.copy(own.clone());
        }
        if open.index != ROOT {
            layout.header(wrapper.field, layout.len - open.behind);
        }
    }
}

/// Whether field `number` of a message at depth `level` contains leaves.
pub(crate) fn contains_leaves(level: usize, number: u32) -> bool {
    match level {
        0 => number == RESOURCES,
        1 => number == SCOPES,
        2 => number == ENTRIES,
        3 => MetricKind::from_field(number).is_some(),
        _ => number == POINTS,
    }
}

/// A wrapper being laid out, with the number of bytes that follow it.
struct OpenWrapper {
    index: Index,
    behind: usize,
}

/// Pieces of a request, last to first.
#[derive(Default)]
struct SplitLayout {
    pieces: Vec<OutputSegment>,
    len: usize,
}

enum OutputSegment {
    /// A range of the body.
    Copy(Range<usize>),
    /// A field's tag and content length.
    Header { key: u8, len: usize },
}

impl SplitLayout {
    fn copy(&mut self, range: Range<usize>) {
        self.len += range.len();
        match self.pieces.last_mut() {
            Some(OutputSegment::Copy(behind)) if behind.start == range.end => {
                behind.start = range.start
            }
            _ => self.pieces.push(OutputSegment::Copy(range)),
        }
    }

    fn header(&mut self, field: u32, len: usize) {
        // Wrapper field numbers are below 16, so their tags take one byte.
        let key = (field as u8) << 3 | 2;
        self.len += 1 + varint::len(len as u64);
        self.pieces.push(OutputSegment::Header { key, len });
    }

    fn write(&self, body: &[u8]) -> Bytes {
        let mut out = Vec::with_capacity(self.len);
        for piece in self.pieces.iter().rev() {
            match piece {
                OutputSegment::Copy(range) => out.extend_from_slice(&body[range.clone()]),
                OutputSegment::Header { key, len } => {
                    out.push(*key);
                    varint::write(&mut out, *len as u64);
                }
            }
        }
        out.into()
    }
}
