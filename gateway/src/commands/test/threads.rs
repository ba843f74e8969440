//! Detects whether other threads of this process still have work to do.

use std::fs;

/// Whether another thread is running, waiting for a CPU or blocked on disk I/O.
///
/// On a loaded host a thread can be descheduled for longer than any fixed quiet period, so a lack
/// of visible progress does not prove that it has finished.
pub(super) fn others_are_active() -> bool {
    let own = rustix::thread::gettid().as_raw_nonzero().to_string();
    let threads = fs::read_dir("/proc/self/task").into_iter().flatten();
    threads
        .flatten()
        .filter(|thread| thread.file_name() != own.as_str())
        .filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok())
        .any(|stat| is_active(&stat))
}

/// Reads the state in a `stat` line. It follows the thread name, which may contain parentheses.
fn is_active(stat: &str) -> bool {
    stat.rsplit_once(") ")
        .is_some_and(|(_, rest)| rest.starts_with(['R', 'D']))
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Barrier,
        atomic::{AtomicBool, Ordering},
    };

    use super::*;

    #[test]
    fn only_runnable_and_disk_wait_states_are_active() {
        assert!(is_active("7 (wal) R 1"));
        assert!(is_active("7 (a) S (b) D 1"));
        assert!(!is_active("7 (a) R (b) S 1"));
    }

    #[test]
    fn detects_a_busy_thread() {
        let started = Barrier::new(2);
        let stop = AtomicBool::new(false);
        let detected = std::thread::scope(|scope| {
            scope.spawn(|| {
                started.wait();
                while !stop.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
            started.wait();
            let detected = (0..10_000).any(|_| others_are_active());
            stop.store(true, Ordering::Relaxed);
            detected
        });
        assert!(detected);
    }
}
