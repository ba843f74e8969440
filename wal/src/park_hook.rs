//! Lets the application run code on the WAL's threads while they have no work.

use std::sync::OnceLock;
use std::time::Duration;

/// The timeout after which an idle thread runs the hook again, because other threads may have freed
/// its allocations in the meantime.
pub(crate) const PARK_INTERVAL: Duration = Duration::from_secs(2);

static PARK_HOOK: OnceLock<fn()> = OnceLock::new();

/// Sets a function that the threads of every WAL call before they wait for work. An allocator with
/// a heap per thread needs this to release their free memory. The hook should return quickly,
/// because it delays commits. Later registrations are ignored.
pub fn on_thread_park(hook: fn()) {
    PARK_HOOK.get_or_init(|| hook);
}

pub(crate) fn run_park_hook() {
    if let Some(hook) = PARK_HOOK.get() {
        hook();
    }
}
