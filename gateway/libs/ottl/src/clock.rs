//! The clock that OTTL functions read.

use std::sync::OnceLock;

use jiff::Timestamp;

/// Overrides the system clock.
static CLOCK: OnceLock<fn() -> Timestamp> = OnceLock::new();

/// Replaces the system clock, so that statements can be tested at a simulated time. Only the first
/// call has an effect.
pub fn set_clock(clock: fn() -> Timestamp) {
    let _ = CLOCK.set(clock);
}

/// Returns the current time.
#[must_use]
pub fn now() -> Timestamp {
    CLOCK.get().map_or_else(Timestamp::now, |clock| clock())
}
