//! Timestamps in Unix nanoseconds.

pub use gocompat::time::{TimeLayout, named, parse_rfc3339};

use crate::clock;

/// The current Unix time in nanoseconds.
pub fn now() -> i64 {
    clock::nanoseconds().cast_signed()
}
