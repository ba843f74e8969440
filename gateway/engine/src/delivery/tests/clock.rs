//! A paused clock on which the WAL's work takes no time.
//!
//! Tokio advances a paused clock whenever its tasks are idle, also while they wait for one of the
//! WAL's threads. Timeouts would then depend on the load of the host.

use std::{cell::RefCell, time::Duration};

/// The real time between checks of whether the WAL has finished.
const POLL_INTERVAL: Duration = Duration::from_micros(50);

thread_local! {
    static WAL: RefCell<Option<wal::Wal>> = const { RefCell::new(None) };
}

/// Stops the clock of this thread whenever this WAL is busy.
pub(super) fn wait_for(wal: &wal::Wal) {
    WAL.set(Some(wal.clone()));
}

/// Runs a test on a new runtime.
pub(super) fn run(test: impl Future<Output = ()>) {
    // The WAL wakes its caller before it becomes idle, and a wakeup prevents the advance.
    let wait_for_wal = || {
        while WAL.with_borrow(|wal| wal.as_ref().is_some_and(wal::Wal::is_busy)) {
            std::thread::sleep(POLL_INTERVAL);
        }
    };
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .on_thread_park(wait_for_wal)
        .build()
        .unwrap()
        .block_on(Box::pin(test));
    WAL.set(None);
}
