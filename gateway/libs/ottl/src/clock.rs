//! The present time.

use std::sync::OnceLock;

use jiff::Timestamp;

/// Whom functions ask instead of the machine.
static CLOCK: OnceLock<fn() -> Timestamp> = OnceLock::new();

/// Lets functions ask this clock for the present time, and not the machine's: for programs that try statements out
/// at another time. The first one stays.
pub fn tell_time_by(clock: fn() -> Timestamp) {
    let _ = CLOCK.set(clock);
}

/// Returns the current time.
#[must_use]
pub fn now() -> Timestamp {
    CLOCK.get().map_or_else(Timestamp::now, |clock| clock())
}
