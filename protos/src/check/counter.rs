//! Running counts of the validator, checked against the budget.

use std::mem::size_of;

use super::table::{IDENTIFIABLE, MessageTable};
use crate::error::{RawError, WireErrorKind};
use crate::{Budget, Counts};

/// Vectors grow by doubling, so each element may cost twice its size.
pub(super) const GROWTH: u64 = 2;

/// Value of [`BudgetCounter::seen`] once all required fields were seen.
const ALL: u8 = 3;

pub(super) struct BudgetCounter {
    counts: Counts,
    elements: u64,
    heap: u64,
    /// Two packed counters: resources in the low half, messages with required fields in the high
    /// half.
    marks: u64,
    /// Number of messages that had all their required fields.
    identified: u64,
    /// Required fields seen in the current message, and the value of `marks` when it began.
    seen: u8,
    since: u64,
}

impl BudgetCounter {
    pub(super) fn new(budget: &Budget) -> Self {
        Self {
            counts: Counts::default(),
            elements: budget.elements,
            heap: budget.heap,
            marks: 0,
            identified: 0,
            seen: 0,
            since: 0,
        }
    }

    /// Counts a message whose tag is at `at`.
    #[inline(always)]
    pub(super) fn add(&mut self, shape: &MessageTable, at: usize) -> Result<(), RawError> {
        // Cannot wrap: each message takes at least one byte of the body and weighs less than a
        // megabyte.
        self.counts.items = self.counts.items.wrapping_add(u64::from(shape.is_item));
        self.marks = self.marks.wrapping_add(shape.marks);
        self.counts.heap_estimate = self
            .counts
            .heap_estimate
            .wrapping_add(u64::from(shape.heap));
        self.element(at)
    }

    /// Counts one string of a repeated field.
    pub(super) fn add_string(&mut self, at: usize) -> Result<(), RawError> {
        self.counts.heap_estimate += GROWTH * size_of::<String>() as u64;
        self.element(at)
    }

    /// Counts the numbers of a repeated field. They are not elements, but one byte can decode to
    /// eight.
    pub(super) fn add_numbers(&mut self, values: u64) {
        self.counts.heap_estimate += GROWTH * size_of::<u64>() as u64 * values;
    }

    /// Checks an optional ID of `length` bytes.
    #[inline(always)]
    pub(super) fn id(&mut self, id: &[u8], length: u8) {
        let is_valid = id.is_empty() || id.len() == usize::from(length);
        self.counts.invalid = self.counts.invalid.wrapping_add(u64::from(!is_valid));
    }

    /// Checks a required trace or span ID of `length` bytes.
    #[inline(always)]
    pub(super) fn required_id(&mut self, id: &[u8], length: u8) {
        let bits = match (id.first_chunk(), id.last_chunk()) {
            (Some(first), Some(last)) => u64::from_ne_bytes(*first) | u64::from_ne_bytes(*last),
            _ => 0,
        };
        let is_valid = id.len() == usize::from(length) && bits != 0;
        self.identify(is_valid, if length == 8 { 1 } else { 2 });
    }

    /// Records a required name.
    pub(super) fn required_name(&mut self, is_valid: bool) {
        self.identify(is_valid, ALL);
    }

    #[inline(always)]
    fn identify(&mut self, is_valid: bool, part: u8) {
        if !is_valid {
            self.counts.invalid = self.counts.invalid.wrapping_add(1);
            return;
        }
        if self.since != self.marks {
            self.since = self.marks;
            self.seen = 0;
        }
        // A duplicate field must not make up for a missing one.
        let is_complete = self.seen != ALL && self.seen | part == ALL;
        self.seen |= part;
        self.identified = self.identified.wrapping_add(u64::from(is_complete));
    }

    #[inline(always)]
    fn element(&mut self, at: usize) -> Result<(), RawError> {
        self.counts.elements = self.counts.elements.wrapping_add(1);
        if self.counts.elements > self.elements {
            return Err(RawError::new(at, WireErrorKind::Elements(self.elements)));
        }
        Ok(())
    }

    /// Returns the final counts for a body of `len` bytes, assuming all of it is copied as strings.
    pub(super) fn finish(mut self, len: usize) -> Result<Counts, RawError> {
        self.counts.heap_estimate += len as u64;
        self.counts.resources = self.marks as u32;
        // A span that is the root message has IDs but no mark.
        self.counts.invalid += (self.marks / IDENTIFIABLE).saturating_sub(self.identified);
        if self.counts.heap_estimate > self.heap {
            return Err(RawError::new(len, WireErrorKind::Heap(self.heap)));
        }
        Ok(self.counts)
    }
}

#[cfg(test)]
mod tests {
    use std::mem::size_of;

    use proptest::prelude::*;

    use crate::otlp::common::v1::any_value::Value;
    use crate::otlp::common::v1::{AnyValue, KeyValue};
    use crate::otlp::logs::v1::ResourceLogs;
    use crate::otlp::resource::v1::Resource;
    use crate::otlp::{ExportLogsServiceRequest, Message};
    use crate::{Budget, Signal, arbitrary, check};

    /// Heap size of a vector, with `inner` measuring each element.
    fn list_size<T>(list: &Vec<T>, inner: impl Fn(&T) -> usize) -> usize {
        list.capacity() * size_of::<T>() + list.iter().map(inner).sum::<usize>()
    }

    fn value_size(value: &AnyValue) -> usize {
        match &value.value {
            Some(Value::StringValue(text)) => text.capacity(),
            Some(Value::BytesValue(bytes)) => bytes.capacity(),
            Some(Value::ArrayValue(values)) => list_size(&values.values, value_size),
            Some(Value::KvlistValue(values)) => list_size(&values.values, attribute_size),
            _ => 0,
        }
    }

    fn attribute_size(attribute: &KeyValue) -> usize {
        attribute.key.capacity() + attribute.value.as_ref().map_or(0, value_size)
    }

    /// Heap size of a decoded request.
    fn request_size(request: &ExportLogsServiceRequest) -> usize {
        list_size(&request.resource_logs, |logs| {
            let resource = logs.resource.as_ref().map_or(0, |resource| {
                list_size(&resource.attributes, attribute_size)
                    + list_size(&resource.entity_refs, |entity| {
                        list_size(&entity.id_keys, String::capacity)
                            + list_size(&entity.description_keys, String::capacity)
                    })
            });
            let scopes = list_size(&logs.scope_logs, |logs| {
                let scope = logs.scope.as_ref();
                scope.map_or(0, |scope| list_size(&scope.attributes, attribute_size))
                    + list_size(&logs.log_records, |record| {
                        record.body.as_ref().map_or(0, value_size)
                            + list_size(&record.attributes, attribute_size)
                    })
            });
            resource + scopes
        })
    }

    /// Maximum ratio of the estimate to the real size, excluding the body itself. A full vector
    /// uses half of its growth allowance, and inline structs are counted twice: a 56-byte attribute
    /// contains a 32-byte value, which contains a 24-byte list.
    const ABOVE_MAX: u64 = 4;

    fn assert_near(request: &ExportLogsServiceRequest) {
        let body = request.encode_to_vec();
        let counts = check(Signal::Logs, &body, &Budget::UNLIMITED).unwrap();
        let held = request_size(&ExportLogsServiceRequest::decode(&body[..]).unwrap()) as u64;
        let estimate = counts.heap_estimate;
        assert!(held <= 2 * estimate, "holds {held}, estimated {estimate}");
        let most = ABOVE_MAX * held + body.len() as u64;
        assert!(estimate <= most, "holds {held}, estimated {estimate}");
    }

    #[test]
    fn estimate_covers_inline_structs() {
        let resource = |resource| ResourceLogs {
            resource,
            ..ResourceLogs::default()
        };
        let empty = Some(Resource::default());
        let resource_logs = vec![resource(empty.clone()), resource(empty), resource(None)];
        assert_near(&ExportLogsServiceRequest { resource_logs });
    }

    proptest! {
        #[test]
        fn estimate_is_close_to_decoded_size(request in arbitrary::logs()) {
            assert_near(&request);
        }
    }
}
