//! Makes the WAL's threads take turns with a single-threaded runtime, so that a simulation repeats.

use std::cell::Cell;

use tokio::task::JoinHandle;

thread_local! {
    static IS_ENABLED: Cell<bool> = const { Cell::new(false) };
}

/// Makes this thread wait for each commit and disk read that it starts. WALs that it opens write
/// their progress only with commits, and not on a timer.
pub fn enable_lockstep() {
    IS_ENABLED.set(true);
}

pub(crate) fn is_enabled() -> bool {
    IS_ENABLED.get()
}

/// Runs a function that blocks on the WAL, as [`tokio::task::spawn_blocking`] does. In
/// [lockstep](enable_lockstep), it runs as an ordinary task.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    if is_enabled() {
        tokio::spawn(async move { work() })
    } else {
        tokio::task::spawn_blocking(work)
    }
}
