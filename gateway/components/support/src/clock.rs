//! The wall clock for telemetry timestamps.

use std::{
    sync::OnceLock,
    time::{Duration, SystemTime},
};

use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::time::Instant;

/// A simulated time and when it was set. It advances with tokio's clock, and is never set in a
/// running gateway.
static SET: OnceLock<Mutex<(SystemTime, Instant)>> = OnceLock::new();

/// Sets a simulated time for all components in the process.
pub fn set(time: SystemTime) {
    gocompat::template::set_clock(timestamp);

    let new = (time, Instant::now());
    let set = SET.get_or_init(|| Mutex::new(new));
    *set.lock() = new;
}

/// The current time.
pub fn now() -> SystemTime {
    let Some(set) = SET.get() else {
        return SystemTime::now();
    };
    let (time, at) = *set.lock();
    time + at.elapsed()
}

/// The current time as a `jiff` timestamp.
pub fn timestamp() -> Timestamp {
    Timestamp::try_from(now()).unwrap_or(Timestamp::MAX)
}

/// The current Unix time in nanoseconds.
pub fn nanoseconds() -> u64 {
    tail::nanoseconds(now())
}

/// The current Unix time in milliseconds.
pub fn milliseconds() -> i64 {
    (nanoseconds() / 1_000_000).cast_signed()
}

/// The CPU time of the calling thread. Unlike elapsed time, it excludes throttling by a CPU limit.
pub fn thread_cpu_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    Duration::try_from(time).unwrap_or_default()
}

/// Parses an RFC 3339 timestamp into Unix nanoseconds.
pub fn of_rfc3339(text: &str) -> Option<u64> {
    let date = text.parse::<jiff::Timestamp>().ok()?;
    u64::try_from(date.as_nanosecond()).ok()
}
