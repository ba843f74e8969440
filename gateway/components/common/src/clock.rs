//! The present time, as telemetry counts it.

use std::{
    sync::{Mutex, OnceLock, PoisonError},
    time::SystemTime,
};

use jiff::Timestamp;
use tokio::time::Instant;

/// A time that somebody has set, and when: it goes on as tokio's clock does. Nobody does so in a gateway.
static SET: OnceLock<Mutex<(SystemTime, Instant)>> = OnceLock::new();

/// Makes it this time, for all components of the process.
pub fn set(time: SystemTime) {
    let new = (time, Instant::now());
    let set = SET.get_or_init(|| Mutex::new(new));
    *set.lock().unwrap_or_else(PoisonError::into_inner) = new;
}

/// The present time.
pub fn now() -> SystemTime {
    let Some(set) = SET.get() else {
        return SystemTime::now();
    };
    let (time, at) = *set.lock().unwrap_or_else(PoisonError::into_inner);
    time + at.elapsed()
}

/// The same for calendars.
pub fn timestamp() -> Timestamp {
    Timestamp::try_from(now()).unwrap_or(Timestamp::MAX)
}

/// Nanoseconds since 1970.
pub fn nanoseconds() -> u64 {
    tail::nanoseconds(now())
}

/// Milliseconds since 1970.
pub fn milliseconds() -> i64 {
    (nanoseconds() / 1_000_000).cast_signed()
}

/// A date and time of RFC 3339 as nanoseconds since 1970.
pub fn of_rfc3339(text: &str) -> Option<u64> {
    let date = text.parse::<jiff::Timestamp>().ok()?;
    u64::try_from(date.as_nanosecond()).ok()
}
