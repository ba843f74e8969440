//! Timestamps in Unix nanoseconds.

pub use gocompat::time::{TimeLayout, named, parse_rfc3339};

use crate::clock;

/// The current Unix time in nanoseconds.
pub fn now() -> i64 {
    clock::nanoseconds().cast_signed()
}

/// [`clock::log_time`] as a signed number.
pub fn log_time() -> i64 {
    clock::log_time().cast_signed()
}
