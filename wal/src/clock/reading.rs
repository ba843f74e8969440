//! Reads the wall clock together with a clock that cannot be set.

use std::time::{Instant, SystemTime};

use rustix::time::{ClockId, clock_gettime};

use crate::format::record::to_millis;

/// A reading that takes longer is repeated, because a preempted one would look like a step.
const READING_MS_MAX: i64 = 50;

/// Both clocks of the host at one moment. Their difference changes only if the wall clock is set.
#[derive(Clone, Copy, Debug)]
pub struct ClockReading {
    /// Milliseconds since the host booted. Unlike an `Instant`, it is comparable between processes.
    pub uptime_ms: i64,
    /// The Unix time in milliseconds.
    pub wall_ms: i64,
}

impl ClockReading {
    /// A smaller change of the difference is not a step until it has added up to this.
    pub const STEP_MS_MIN: i64 = 1000;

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
/// rustix bypasses libc, and `Instant` exposes its value only in its debug output.
fn uptime_ms() -> i64 {
    let instant = format!("{:?}", Instant::now());
    let mut numbers = instant
        .split(|character: char| !character.is_ascii_digit())
        .filter_map(|number| number.parse::<i64>().ok());
    let (seconds, nanoseconds) = numbers.next().zip(numbers.next()).unwrap_or_else(|| {
        let uptime = clock_gettime(ClockId::Monotonic);
        (uptime.tv_sec, uptime.tv_nsec)
    });
    seconds * 1000 + nanoseconds / 1_000_000
}
