//! Edits attributes and removes items in an encoded request without decoding it.
//!
//! The request is traversed once, and unchanged bytes are copied in runs that are as long as
//! possible. Length prefixes are copied unchanged and patched at the end of their message. Data
//! moves only when a prefix changes width.

mod attributes;
mod elements;
mod splice;

pub use attributes::{AttributeList, Encoded};
pub use elements::{ElementChange, edit_elements, replace_scalars};

use std::borrow::Cow;

use crate::field::{Field, Fields};
use crate::metric::MetricKind;
use crate::outline::contains_leaves;
use crate::{BufferCharge, MemoryMeter, Signal, Unmetered};
use splice::SpliceBuffer;

/// Depth of a message below the request, numbered as in [`outline`](crate::outline).
type Level = usize;

const REQUEST: Level = 0;
const RESOURCE: Level = 1;
const SCOPE: Level = 2;
const ENTRY: Level = 3;
const KIND: Level = 4;
const POINT: Level = 5;

/// The field that holds the `Resource` or `InstrumentationScope`.
const IDENTITY: u32 = 1;

/// The span fields for events and links, each with its attributes field.
const PARTS_OF_SPANS: [(u32, u32); 2] = [(11, 3), (13, 4)];

/// The field with the attributes of an exemplar.
const FILTERED_ATTRIBUTES: u32 = 7;

/// Calls `visit` for each resource and returns the edited request, or `None` if nothing changed.
/// The body must have passed [`check`](crate::check()).
pub fn edit<'a>(
    signal: Signal,
    body: &'a [u8],
    visit: impl FnMut(&mut Message<'_, 'a>),
) -> Option<Vec<u8>> {
    edit_metered(signal, body, &mut Unmetered, visit)
}

/// Like [`edit`], and charges the output to `meter` while it is written. The caller accounts for the
/// result.
pub fn edit_metered<'a>(
    signal: Signal,
    body: &'a [u8],
    meter: &mut dyn MemoryMeter,
    mut visit: impl FnMut(&mut Message<'_, 'a>),
) -> Option<Vec<u8>> {
    let mut charge = BufferCharge::default();
    let mut splice = SpliceBuffer::new(body);
    let mut list = AttributeList::default();
    let mut replacements = Vec::new();
    let mut request = Message {
        splice: &mut splice,
        list: &mut list,
        meter: &mut *meter,
        charge: &mut charge,
        signal,
        level: REQUEST,
        attributes: 0,
        content: body,
        replacements: &mut replacements,
        field_bits: u64::MAX,
        is_removed: false,
    };
    request.each(&mut visit);
    charge.release(meter);
    splice.finish()
}

/// An editable resource, scope, log record, span, metric or data point.
///
/// Reads return the original bytes. Each part can be edited once, in wire order: attributes first,
/// then children.
pub struct Message<'r, 'a> {
    splice: &'r mut SpliceBuffer<'a>,
    /// Buffer reused for each attribute list.
    list: &'r mut AttributeList<'a>,
    meter: &'r mut dyn MemoryMeter,
    charge: &'r mut BufferCharge,
    signal: Signal,
    level: Level,
    /// Field number of its attributes.
    attributes: u32,
    content: &'a [u8],
    /// Replacement field contents by field number, written last. Those of its ancestors come first.
    replacements: &'r mut Vec<(u32, Cow<'a, [u8]>)>,
    /// A bit for each field number that may be present. Reading the attributes narrows it down.
    field_bits: u64,
    is_removed: bool,
}

impl<'a> Message<'_, 'a> {
    /// The original encoded message.
    pub fn bytes(&self) -> &'a [u8] {
        self.content
    }

    /// Returns false if editing the attributes of this span showed that it has no events or links.
    #[inline]
    pub fn may_have_events_or_links(&self) -> bool {
        PARTS_OF_SPANS
            .iter()
            .any(|(number, _)| self.field_bits & (1u64 << *number) != 0)
    }

    /// Returns false if editing the attributes of this data point showed that it has no exemplars.
    #[inline]
    pub fn may_have_exemplars(&self) -> bool {
        self.exemplars_field()
            .is_some_and(|number| self.field_bits & (1u64 << number) != 0)
    }

    /// Visits the exemplars of a data point.
    pub fn each_exemplar(&mut self, visit: &mut dyn FnMut(&mut Message<'_, 'a>)) {
        let number = self.exemplars_field();
        for field in Fields::new(self.content).filter(|field| Some(field.number) == number) {
            if let Some(content) = field.value.bytes() {
                self.enter(&field, content, FILTERED_ATTRIBUTES, &mut *visit);
            }
        }
    }

    /// The number of the attributes field identifies the type of a data point. A summary shares it
    /// with a gauge, but has no message in the field of the gauge's exemplars.
    fn exemplars_field(&self) -> Option<u32> {
        use MetricKind::{ExponentialHistogram, Gauge, Histogram};
        [Gauge, Histogram, ExponentialHistogram]
            .into_iter()
            .find(|kind| self.level == POINT && kind.attributes() == self.attributes)?
            .exemplars()
    }

    /// Removes the message, along with any parent that becomes empty.
    pub fn remove(&mut self) {
        self.is_removed = true;
    }

    /// Visits the children: scopes of a resource, items of a scope, data points of a metric, or
    /// events and links of a span.
    pub fn each(&mut self, visit: &mut dyn FnMut(&mut Message<'_, 'a>)) {
        if (self.level, self.signal) == (ENTRY, Signal::Traces) {
            return self.each_part_of_span(visit);
        }
        let has_parts = match self.level {
            REQUEST | RESOURCE | SCOPE => true,
            ENTRY | KIND => self.signal == Signal::Metrics,
            _ => false,
        };
        if !has_parts {
            return;
        }
        let mut parts = 0;
        let mut removed = 0;
        for field in Fields::new(self.content) {
            let is_part = contains_leaves(self.level, field.number);
            let Some(content) = field.value.bytes().filter(|_| is_part) else {
                continue;
            };
            parts += 1;
            let attributes = self.attributes_below(field.number);
            // The wrapper for the metric type is hidden from callers.
            removed += usize::from(match self.level {
                ENTRY => self.enter(&field, content, attributes, |kind| kind.each(&mut *visit)),
                _ => self.enter(&field, content, attributes, &mut *visit),
            });
        }
        self.is_removed |= parts > 0 && removed == parts;
    }

    fn each_part_of_span(&mut self, visit: &mut dyn FnMut(&mut Message<'_, 'a>)) {
        for field in Fields::new(self.content) {
            let mut parts = PARTS_OF_SPANS.into_iter();
            let part = parts.find(|(number, _)| *number == field.number);
            if let Some(((_, attributes), content)) = part.zip(field.value.bytes()) {
                self.enter(&field, content, attributes, &mut *visit);
            }
        }
    }

    /// Edits the attributes.
    pub fn attributes(&mut self, change: impl FnOnce(&mut AttributeList<'a>)) {
        if !matches!(self.level, RESOURCE | SCOPE) {
            return self.change(change);
        }
        let mut fields = Fields::new(self.content).filter(|field| field.number == IDENTITY);
        match fields.find_map(|field| Some((field, field.value.bytes()?))) {
            Some((field, identity)) => {
                self.enter(&field, identity, self.attributes, |inner| {
                    inner.change(change);
                });
            }
            None => {
                self.list.clear();
                change(self.list);
                let identity = self.list.encode(self.attributes);
                if !identity.is_empty() {
                    self.splice.insert(self.content, IDENTITY, &identity);
                }
            }
        }
    }

    /// Replaces the string in field `number`.
    pub fn set_text(&mut self, number: u32, text: impl Into<Cow<'a, str>>) {
        let bytes = match text.into() {
            Cow::Borrowed(text) => Cow::Borrowed(text.as_bytes()),
            Cow::Owned(text) => Cow::Owned(text.into_bytes()),
        };
        self.replacements.push((number, bytes));
    }

    /// Replaces the encoded message in field `number`.
    pub fn set_message(&mut self, number: u32, message: impl Into<Cow<'a, [u8]>>) {
        self.replacements.push((number, message.into()));
    }

    /// Field number of the attributes of the child in field `number`.
    fn attributes_below(&self, number: u32) -> u32 {
        match (self.level, self.signal) {
            (REQUEST, _) => 1,
            (RESOURCE, _) => 3,
            (SCOPE, Signal::Logs) => 6,
            (SCOPE, Signal::Traces) => 9,
            (SCOPE, Signal::Metrics) => 12,
            (ENTRY, _) => MetricKind::from_field(number).map_or(0, MetricKind::attributes),
            _ => self.attributes,
        }
    }

    /// Visits the child `content` in `field`. Returns whether it was removed.
    fn enter(
        &mut self,
        field: &Field<'a>,
        content: &'a [u8],
        attributes: u32,
        visit: impl FnOnce(&mut Message<'_, 'a>),
    ) -> bool {
        let at = self.splice.position(field.raw);
        if !self.charge.cover(self.splice.written(), self.meter) {
            return false;
        }

        let first_replacement = self.replacements.len();
        let mut message = Message {
            splice: &mut *self.splice,
            list: &mut *self.list,
            meter: &mut *self.meter,
            charge: &mut *self.charge,
            signal: self.signal,
            level: self.level + 1,
            attributes,
            content,
            replacements: &mut *self.replacements,
            field_bits: u64::MAX,
            is_removed: false,
        };
        visit(&mut message);

        if message.is_removed {
            self.replacements.truncate(first_replacement);
            self.splice.remove(at, field.raw);
            return true;
        }

        let start = at + field.raw.len() - content.len();
        for (number, bytes) in &self.replacements[first_replacement..] {
            let old = Fields::new(content).filter(|field| field.number == *number);
            self.splice.set(content, start, old.last(), *number, bytes);
        }
        self.replacements.truncate(first_replacement);

        self.splice.close(at, field.raw, content);
        false
    }

    fn change(&mut self, change: impl FnOnce(&mut AttributeList<'a>)) {
        self.field_bits = self.list.read(self.content, self.attributes);
        change(self.list);
        self.list.write(self.splice, self.content, self.attributes);
    }
}

#[cfg(test)]
mod tests;
