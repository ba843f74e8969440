//! The clock of the date functions.

use std::sync::OnceLock;

use jiff::Timestamp;

static CLOCK: OnceLock<fn() -> Timestamp> = OnceLock::new();

/// Replaces the system clock for all templates in the process. Only the first call has an effect.
pub fn set_clock(clock: fn() -> Timestamp) {
    CLOCK.get_or_init(|| clock);
}

pub(super) fn timestamp() -> Timestamp {
    CLOCK.get().map_or_else(Timestamp::now, |clock| clock())
}
