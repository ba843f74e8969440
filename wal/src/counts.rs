//! Amounts of data as records, items and bytes.
//!
//! Arithmetic saturates. The numbers are read from disk, and a corrupt one must show up as a wrong
//! number in a report, not as a panic of the writer thread.

use std::ops::{Add, AddAssign, Sub, SubAssign};

/// An amount of data in a queue, a stream or the WAL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Records: one per append.
    pub records: u64,
    /// Items as counted by the caller, such as spans, log lines or data points.
    pub items: u64,
    /// Bytes as stored: payload, attributes and the record's header.
    pub bytes: u64,
}

impl Add for Counts {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            records: self.records.saturating_add(other.records),
            items: self.items.saturating_add(other.items),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }
}

impl Sub for Counts {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self {
            records: self.records.saturating_sub(other.records),
            items: self.items.saturating_sub(other.items),
            bytes: self.bytes.saturating_sub(other.bytes),
        }
    }
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl SubAssign for Counts {
    fn sub_assign(&mut self, other: Self) {
        *self = *self - other;
    }
}
