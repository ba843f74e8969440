//! Makes the allocator return freed memory to the kernel when the process is idle or exceeds its
//! budget.
//!
//! mimalloc keeps freed memory for at least a second. That saves page faults under ordinary load, but
//! a burst of large requests leaves behind more than the whole budget.

use std::{
    cell::Cell,
    fs::File,
    hint::black_box,
    os::unix::fs::FileExt,
    sync::atomic::{AtomicU64, Ordering},
    thread,
    time::Duration,
};

use tokio::time::Instant;

/// Smaller budgets count as this much, because fixed costs dominate the memory of such a process.
const BUDGET_MIN: u64 = 40 << 20;

/// The assumed growth of resident memory, which determines how soon it is measured again.
const BYTES_PER_MICROSECOND: u64 = 2000;

/// The shortest time between two measurements.
const INTERVAL_MIN: Duration = Duration::from_millis(2);

/// The same while resident memory is constant.
const STEADY_INTERVAL_MIN: Duration = Duration::from_millis(25);

/// How long resident memory must be constant for the process to count as idle. mimalloc purges only
/// during allocations, so an idle process would keep the memory of its last burst.
const IDLE_TIME: Duration = Duration::from_millis(500);

/// The growth of resident memory that counts as a burst.
const BURST_BYTES: u64 = 8 << 20;

/// The number of bursts after which the process has become idle.
static ENDED_BURSTS: AtomicU64 = AtomicU64::new(0);

/// Purges the calling thread's pages once after each burst. No other thread can release them.
pub(super) fn purge_thread_after_burst() {
    thread_local! {
        static PURGED_BURSTS: Cell<u64> = const { Cell::new(0) };
    }
    let ended = ENDED_BURSTS.load(Ordering::Relaxed);
    if PURGED_BURSTS.replace(ended) != ended {
        purge_allocator();
    }
}

/// Watches resident memory on its own thread, because large requests occupy the runtime's threads.
/// Each measurement is also passed to `report`.
pub(super) fn purge_under_pressure(
    budget: u64,
    limit: u64,
    report: impl FnMut(u64) + Send + 'static,
) {
    let started = File::open("/proc/self/status").and_then(|status| {
        thread::Builder::new()
            .name("memory-purge".to_owned())
            .spawn(move || watch_resident_size(&status, budget.max(BUDGET_MIN), limit, report))
    });
    if let Err(error) = started {
        tracing::warn!("cannot watch resident memory, so it can exceed --memory.limit: {error}");
    }
}

fn watch_resident_size(status: &File, budget: u64, limit: u64, mut report: impl FnMut(u64)) {
    let mut history = ResidentHistory::new(limit, Instant::now());
    let (mut lowest, mut highest) = (u64::MAX, 0);
    while let Some(mut resident) = resident_bytes(status) {
        if history.needs_purge(budget, resident, Instant::now()) {
            purge_allocator();
            resident = resident_bytes(status).unwrap_or(resident);
            history.in_use = resident;
        }
        report(resident);
        (lowest, highest) = (resident.min(lowest), resident.max(highest));
        if highest - lowest >= BURST_BYTES && history.changed.elapsed() >= IDLE_TIME {
            ENDED_BURSTS.fetch_add(1, Ordering::Relaxed);
            (lowest, highest) = (resident, resident);
        }
        let headroom = next_threshold(budget, limit, history.in_use).saturating_sub(resident);
        let interval_min = history
            .changed
            .elapsed()
            .clamp(INTERVAL_MIN, STEADY_INTERVAL_MIN);
        thread::sleep(Duration::from_micros(headroom / BYTES_PER_MICROSECOND).max(interval_min));
    }
}

struct ResidentHistory {
    limit: u64,
    /// The smallest resident size since the last purge.
    in_use: u64,
    previous: u64,
    changed: Instant,
}

impl ResidentHistory {
    fn new(limit: u64, now: Instant) -> Self {
        Self {
            limit,
            in_use: 0,
            previous: 0,
            changed: now,
        }
    }

    /// Records a measurement, and returns whether to purge.
    fn needs_purge(&mut self, budget: u64, resident: u64, now: Instant) -> bool {
        self.in_use = resident.min(self.in_use);
        if std::mem::replace(&mut self.previous, resident) != resident {
            self.changed = now;
        }
        let is_idle = resident > self.in_use && now - self.changed >= IDLE_TIME;
        is_idle || resident >= next_threshold(budget, self.limit, self.in_use)
    }
}

/// The resident size for the next purge, if `in_use` bytes remained after the last one.
fn next_threshold(budget: u64, limit: u64, in_use: u64) -> u64 {
    // Memory above the bound is the state of components, which frequent purges would not reduce.
    let step = if in_use / 2 > budget {
        (limit.saturating_sub(in_use) / 8).clamp(budget / 16, budget / 2)
    } else {
        budget / 16
    };
    (in_use + step).max(budget.saturating_add(budget / 4))
}

/// mimalloc purges all its free memory before it reports a failed allocation. This is the only way to
/// request a purge without unsafe code.
fn purge_allocator() {
    let mut impossible = Vec::<u8>::new();
    let _ = impossible.try_reserve_exact(black_box(1 << 60));
    black_box(impossible);
}

fn resident_bytes(status: &File) -> Option<u64> {
    let mut buffer = [0; 8192];
    let length = status.read_at(&mut buffer, 0).ok()?;
    let text = String::from_utf8_lossy(&buffer[..length]);
    let (_, rest) = text.split_once("RssAnon:")?;
    Some(rest.split_whitespace().next()?.parse::<u64>().ok()? << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[global_allocator]
    static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

    #[test]
    fn failed_allocation_purges_freed_memory() {
        let memory = File::open("/proc/self/mem").unwrap();
        let is_purged = || {
            // Lets a descheduled thread release the purge lock.
            thread::sleep(Duration::from_millis(2));
            let block = black_box(vec![0xab_u8; 8 << 20]);
            let address = block[4 << 20..].as_ptr().addr() as u64;
            drop(block);
            purge_allocator();
            let mut content = [0xff; 64];
            memory.read_exact_at(&mut content, address).unwrap();
            content == [0; 64]
        };
        // Other tests can reuse the block, or hold the allocator's purge lock.
        assert!((0..200).filter(|_| is_purged()).nth(10).is_some());
    }

    #[test]
    fn idle_process_is_purged_once_after_each_burst() {
        let start = Instant::now();
        let mut history = ResidentHistory::new(u64::MAX, start);
        // The time in milliseconds, the resident size, and whether a purge is due.
        for (time, resident, is_due) in [
            (0, 100, false),
            (600, 200, false),
            (1099, 200, false),
            (1100, 200, true),
            (1200, 50, false),
            (9000, 50, false),
            (9100, 80, false),
            (9600, 80, true),
            (9601, 320, true),
        ] {
            let now = start + Duration::from_millis(time);
            assert_eq!(history.needs_purge(256, resident, now), is_due, "{time}");
            if is_due {
                history.in_use = 50;
            }
        }
    }

    #[test]
    fn steady_memory_use_is_not_purged_repeatedly() {
        assert_eq!(
            [0, 400, 1000].map(|in_use| next_threshold(256, u64::MAX, in_use)),
            [320, 416, 1128]
        );
    }

    #[test]
    fn purges_become_more_frequent_near_the_limit() {
        assert_eq!(
            [600, 960].map(|in_use| next_threshold(256, 1000, in_use)),
            [650, 976]
        );
    }
}
