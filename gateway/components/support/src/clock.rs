//! The wall clock for telemetry timestamps, and limits on age that setting it does not affect.

mod steps;
mod unique_timestamps;

use std::{
    ops::Range,
    sync::OnceLock,
    time::{Duration, SystemTime},
};

pub use engine::task::thread_cpu_time;
use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::time::Instant;
use wal::ClockReading;

use self::{steps::ClockSteps, unique_timestamps::UniqueTimestamps};

/// A simulated time and when it was set. It advances with tokio's clock, and is never set in a
/// running gateway.
static SET: OnceLock<Mutex<(SystemTime, Instant)>> = OnceLock::new();

/// Shared by all components, because their records can end up in the same stream.
static LOG_TIMES: UniqueTimestamps = UniqueTimestamps::new();

/// Sets a simulated time for all components in the process.
pub fn set(time: SystemTime) {
    gocompat::template::set_clock(timestamp);

    let new = (time, Instant::now());
    let set = SET.get_or_init(|| Mutex::new(new));
    *set.lock() = new;
    LOG_TIMES.reset();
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

/// The current Unix time in nanoseconds, for the time or observed time of one log record. It is later
/// than that of every previous record.
pub fn log_time() -> u64 {
    log_times(1).start
}

/// Like [`log_time`] for `count` records, with one clock reading.
pub fn log_times(count: usize) -> Range<u64> {
    LOG_TIMES.assign(nanoseconds(), count as u64)
}

/// The current Unix time in milliseconds.
pub fn milliseconds() -> i64 {
    (nanoseconds() / 1_000_000).cast_signed()
}

/// The current Unix time in nanoseconds, for later comparison with a [`cutoff`]. It also checks the
/// clock for a step, so call it once per request.
pub fn activity_time() -> u64 {
    observe_steps(|_| nanoseconds())
}

/// The Unix time in nanoseconds before which everything is older than `age`, even if the clock has
/// been set since.
pub fn cutoff(age: Duration) -> u64 {
    let (now, advance) = observe_steps(|steps| (nanoseconds(), advance_of(steps, age)));
    let age = age.saturating_add(advance).as_nanos();
    now.saturating_sub(u64::try_from(age).unwrap_or(u64::MAX))
}

/// The most that steps of the clock have added to the apparent age of a time from the last `period`.
pub fn recent_advance(period: Duration) -> Duration {
    observe_steps(|steps| advance_of(steps, period))
}

/// The current Unix time in nanoseconds, and the sum of the clock's steps in milliseconds. State
/// stays as old as it is if its times move by each change of that sum.
pub fn with_total_steps() -> (u64, i64) {
    observe_steps(|steps| (nanoseconds(), steps.total()))
}

fn advance_of(steps: &ClockSteps, period: Duration) -> Duration {
    let period = i64::try_from(period.as_millis()).unwrap_or(i64::MAX);
    Duration::from_millis(steps.advance_within(period).unsigned_abs())
}

fn observe_steps<T>(read: impl FnOnce(&ClockSteps) -> T) -> T {
    static STEPS: Mutex<Option<ClockSteps>> = Mutex::new(None);

    let mut steps = STEPS.lock();
    let reading = ClockReading::now();
    let steps = steps.get_or_insert_with(|| ClockSteps::new(reading));
    steps.observe(reading);
    read(steps)
}

/// Parses an RFC 3339 timestamp into Unix nanoseconds.
pub fn of_rfc3339(text: &str) -> Option<u64> {
    let date = text.parse::<jiff::Timestamp>().ok()?;
    u64::try_from(date.as_nanosecond()).ok()
}
