//! Reads the wall clock together with a clock that cannot be set.

use std::time::SystemTime;

use nix::sys::time::TimeValLike;
use nix::time::{ClockId, clock_gettime};

use crate::format::record::to_millis;

/// A reading that takes longer is repeated, because a preempted one would look like a step.
const READING_MS_MAX: i64 = 50;

/// Both clocks of the host at one moment. Their difference changes only if the wall clock is set.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ClockReading {
    /// Milliseconds since the host booted. Unlike an `Instant`, it is comparable between processes.
    pub uptime_ms: i64,
    /// The Unix time in milliseconds.
    pub wall_ms: i64,
}

impl ClockReading {
    /// A smaller change of the difference is not a step until it has added up to this.
    pub const STEP_MS_MIN: i64 = 1000;

    /// A reading with these values.
    pub fn new(uptime_ms: i64, wall_ms: i64) -> Self {
        Self { uptime_ms, wall_ms }
    }

    /// Reads both clocks.
    pub fn now() -> Self {
        loop {
            let reading = Self {
                uptime_ms: uptime_ms(),
                wall_ms: to_millis(SystemTime::now()).cast_signed(),
            };
            if uptime_ms() - reading.uptime_ms <= READING_MS_MAX {
                return reading;
            }
        }
    }
}

/// Both clocks must come from libc, so that a library that fakes the time moves them together.
/// rustix bypasses libc. Unlike `Instant`, this clock includes suspension.
fn uptime_ms() -> i64 {
    clock_gettime(ClockId::CLOCK_BOOTTIME)
        .expect("Linux has had CLOCK_BOOTTIME since 2.6.39")
        .num_milliseconds()
}
