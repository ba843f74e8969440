//! A paused clock on which the WAL's work takes no time.
//!
//! Tokio advances a paused clock whenever its tasks are idle, also while they wait for one of the
//! WAL's threads. Timeouts would then depend on the load of the host.

use std::{
    cell::{Cell, RefCell},
    hash::{DefaultHasher, Hash, Hasher},
    time::Duration,
};

use tokio::time::Instant;

/// The real time between checks of whether the WAL has finished.
const POLL_INTERVAL: Duration = Duration::from_micros(50);

thread_local! {
    static WALS: RefCell<Vec<wal::Wal>> = const { RefCell::new(Vec::new()) };
    static START: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// A number in [0, 1) that depends only on the key and the simulated time. Unlike the output of a
/// shared generator, it is the same in whichever order simultaneous tasks run.
pub(super) fn random(key: impl Hash) -> f64 {
    let mut hasher = DefaultHasher::new();
    (key, START.get().map(|start| start.elapsed())).hash(&mut hasher);
    (hasher.finish() >> 11) as f64 / (1_u64 << 53) as f64
}

/// Reproducible backoff jitter, if this thread runs on the simulated clock.
pub(in crate::delivery) fn jitter() -> Option<f64> {
    START.get().map(|_| random("jitter"))
}

/// The timestamp of live samples, if this thread runs on the simulated clock.
pub(in crate::delivery) fn current_timestamp() -> Option<i64> {
    START.get().map(|_| super::simulation::START_TIME)
}

/// Stops the clock of this thread whenever this WAL is busy.
pub(super) fn wait_for(wal: &wal::Wal) {
    WALS.with_borrow_mut(|wals| wals.push(wal.clone()));
}

/// Runs a test on a new runtime.
pub(super) fn run(test: impl Future<Output = ()>) {
    // The WAL wakes its caller before it becomes idle, and a wakeup prevents the advance.
    let wait_for_wal = || {
        while WALS.with_borrow(|wals| wals.iter().any(wal::Wal::is_busy)) {
            std::thread::sleep(POLL_INTERVAL);
        }
    };
    wal::enable_lockstep();
    let test = Box::pin(test);
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .on_thread_park(wait_for_wal)
        .build()
        .unwrap()
        .block_on(async {
            START.set(Some(Instant::now()));
            test.await;
        });
    START.set(None);
    WALS.set(Vec::new());
}
