//! Validates the encoding of a request, and enforces its budget.

use super::plain::PlainSeries;
use super::{Version, check_write};
use crate::accept::replace_invalid_utf8;
use crate::check::heap_estimate;
use crate::field::Field;
use crate::schema::MessageName;
use crate::{Budget, Counts, WireError, WireErrorKind};

/// The nesting depth of a label or sample.
const SERIES_DEPTH: u32 = 2;

/// Like [`check_write`], but invalid UTF-8 is not an error.
pub(super) fn check_structure(
    version: Version,
    body: &[u8],
    budget: &Budget,
) -> Result<Counts, WireError> {
    match check_write(version, body, budget) {
        Err(error) if error.reason() == WireErrorKind::Utf8 => {
            let mut valid = body.to_vec();
            replace_invalid_utf8(version.request(), &mut valid);
            check_write(version, &valid, budget)
        }
        checked => checked,
    }
}

/// Validates a 1.0 request field by field. At the first sign of a problem it checks the whole
/// request, so its errors are exactly those of [`check_structure`].
pub(super) struct FieldValidator<'a> {
    body: &'a [u8],
    budget: &'a Budget,
    elements: u64,
    heap: u64,
    /// Whether the whole request has been checked.
    is_checked: bool,
}

impl<'a> FieldValidator<'a> {
    pub(super) fn new(body: &'a [u8], budget: &'a Budget) -> Self {
        Self {
            body,
            budget,
            elements: 0,
            heap: 0,
            is_checked: false,
        }
    }

    /// Charges a valid series, whose field has this length, to the budget.
    #[inline]
    pub(super) fn add_plain(
        &mut self,
        series: &PlainSeries<'_>,
        length: usize,
    ) -> Result<(), WireError> {
        let samples = series.summary.written.samples;
        let heap = heap_estimate(MessageName::WriteSeries)
            + heap_estimate(MessageName::WriteLabel) * series.label_count
            + heap_estimate(MessageName::WriteSample) * samples;
        self.charge(1 + series.label_count + samples, heap + length as u64)
    }

    /// Validates any field, and returns whether its strings are UTF-8.
    pub(super) fn check(&mut self, field: &Field<'_>) -> Result<bool, WireError> {
        // Unknown fields are not elements, so the budget would not limit the number of these calls.
        let is_known = matches!(field.number, 1 | 3);
        if is_known && let Ok(counts) = check_write(Version::V1, field.raw, self.budget) {
            self.charge(counts.elements, counts.heap_estimate)?;
            return Ok(true);
        }
        // If the whole request passes, a known field can only have failed for its strings.
        self.check_whole()?;
        Ok(!is_known)
    }

    /// Ends the validation. The fields that were read have this total length.
    pub(super) fn finish(mut self, length: usize) -> Result<(), WireError> {
        if length < self.body.len() || self.budget.depth < SERIES_DEPTH {
            self.check_whole()?;
        }
        Ok(())
    }

    #[inline]
    fn charge(&mut self, elements: u64, heap: u64) -> Result<(), WireError> {
        self.elements += elements;
        self.heap += heap;
        if self.elements > self.budget.elements || self.heap > self.budget.heap {
            self.check_whole()?;
        }
        Ok(())
    }

    #[cold]
    fn check_whole(&mut self) -> Result<(), WireError> {
        if !self.is_checked {
            check_structure(Version::V1, self.body, self.budget)?;
            self.is_checked = true;
        }
        Ok(())
    }
}
