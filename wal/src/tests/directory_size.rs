//! The WAL's directory stays close to its budget, and maintenance never delays a healthy destination.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use super::{append, next, number};
use crate::{Options, Outcome, Policy, Pool, Queue, QueueLimits, Reader, Wal};

const RECORD: usize = 20_000;

/// The allocated bytes and the number of files, as `du` would count them.
fn disk_usage(path: &Path) -> (u64, u64) {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    let usage = entries.filter_map(|entry| match entry.metadata().ok()? {
        found if found.is_dir() => Some(disk_usage(&entry.path())),
        // A file is in the outbox and in the store while it is ingested.
        found => Some((found.blocks() * 512 / found.nlink().max(1), 1)),
    });
    usage.fold((0, 0), |sum, file| (sum.0 + file.0, sum.1 + file.1))
}

/// Runs a scenario, and returns the most bytes and files that the directory had.
fn peak_usage(path: &Path, scenario: impl Future<Output = ()>) -> (u64, u64) {
    struct StopOnDrop<'a>(&'a AtomicBool);
    impl Drop for StopOnDrop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let watcher = scope.spawn(|| {
            let mut peak = (0, 0);
            while !is_done.load(Ordering::Relaxed) {
                let (bytes, files) = disk_usage(path);
                peak = (bytes.max(peak.0), files.max(peak.1));
                std::thread::sleep(Duration::from_millis(10));
            }
            peak
        });
        let stop = StopOnDrop(&is_done);
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_time().build().unwrap().block_on(scenario);
        drop(stop);
        watcher.join().unwrap()
    })
}

fn pooled(log: &Wal, destination: &str, tenant: usize, policy: Policy) -> Queue {
    let limits = QueueLimits {
        policy,
        ..QueueLimits::default()
    };
    let name = format!("{destination}/{tenant}");
    let queue = log.queue(&name, limits).unwrap();
    let pool = Pool::Destination(destination.into());
    queue.join_pool(pool).unwrap();
    queue
}

#[derive(Clone, Copy, Debug)]
struct Outage {
    tenants: usize,
    /// The records that a tenant sends before the next one's turn.
    burst: u64,
    policy: Policy,
    has_healthy_destination: bool,
}

impl Outage {
    /// Fills the share of a destination that is down, replaces its backlog once, and drains it.
    async fn run(self, options: Options) {
        let budget = options.budget_bytes.unwrap();
        let log = Wal::open(options).unwrap();
        let tenants = (0..self.tenants).map(|tenant| pooled(&log, "down", tenant, self.policy));
        let tenants: Vec<Queue> = tenants.collect();
        let mut healthy = self.has_healthy_destination.then(|| {
            let queue = pooled(&log, "healthy", 0, Policy::Refuse);
            (queue.reader().unwrap(), queue)
        });

        let share = if healthy.is_some() { 65 } else { 90 };
        let mut sent = 0;
        let mut progress_at = Instant::now();
        while match self.policy {
            Policy::Refuse => log.pending_bytes() < budget * share / 100,
            Policy::DropOldest => sent * (RECORD as u64) < 2 * budget,
        } {
            let tenant = |n: u64| &tenants[(n / self.burst) as usize % tenants.len()];
            let appends = (sent..sent + 20).map(|n| append(&[tenant(n)], n, RECORD));
            match log.commit(appends.collect()).await {
                Ok(()) => (sent, progress_at) = (sent + 20, Instant::now()),
                Err(error) if error.is_share_full() => {
                    // A queue that drops its oldest data is refused for no other reason.
                    let names_compaction = error.to_string().contains("compaction");
                    assert!(names_compaction || self.policy == Policy::Refuse, "{error}");
                    let pending = log.pending_bytes();
                    assert!(progress_at.elapsed().as_secs() < 60, "stuck at {pending}");
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
                Err(error) => panic!("{error}"),
            }

            if let Some((reader, queue)) = &mut healthy {
                for _ in 0..2 {
                    log.commit(vec![append(&[queue], 0, 100)]).await.unwrap();
                }
                for _ in 0..2 {
                    queue.ack(next(reader).await.position, Outcome::Delivered);
                }
            }
        }
        assert!(log.pending_bytes() >= budget * share / 100);

        // Half of the tenants drain first, so the files that they share with the others remain.
        let mut delivered = 0;
        for half in 0..2 {
            let queues = tenants.iter().skip(half).step_by(2);
            let mut readers: Vec<(&Queue, Reader)> =
                queues.map(|it| (it, it.reader().unwrap())).collect();
            for (queue, reader) in &mut readers {
                for _ in 0..queue.stats().unwrap().records {
                    let entry = next(reader).await;
                    number(&entry);
                    queue.ack(entry.position, Outcome::Delivered);
                    delivered += 1;
                }
            }
        }
        assert!(self.policy == Policy::DropOldest || delivered == sent);
        assert_eq!(log.stats().damaged, 0);
    }
}

fn outages() -> Vec<Outage> {
    let outage = |tenants, burst, policy, has_healthy_destination| Outage {
        tenants,
        burst,
        policy,
        has_healthy_destination,
    };
    vec![
        outage(1000, 1, Policy::Refuse, false),
        outage(8, 1, Policy::Refuse, true),
        outage(1, 1, Policy::DropOldest, false),
        outage(1000, 1, Policy::DropOldest, true),
        outage(1000, 1, Policy::DropOldest, false),
        outage(30, 800, Policy::DropOldest, false),
    ]
}

#[test]
#[ignore = "long"]
fn directory_stays_near_a_small_budget() {
    const BUDGET: u64 = 64 << 20;
    for mut outage in outages() {
        let folder = super::folder();
        let mut options = Options::new(folder.path()).within(32 << 20);
        options.budget_bytes = Some(BUDGET);
        options.disk_reserve_bytes = 32 << 20;
        outage.tenants = outage.tenants.min(100);
        outage.burst = outage.burst.min(100);

        // The segments are an eighth of their usual size, and so is most of the allowance.
        let (bytes, files) = peak_usage(folder.path(), outage.run(options));
        assert!(
            bytes <= BUDGET * 11 / 10 + (26 << 20),
            "{outage:?}: {bytes}"
        );
        assert!(files <= 300, "{outage:?}: {files} files");
    }
}

/// `CORTEN_WAL_BUDGET_MIB` sets the budget, and `CORTEN_WAL_OUTAGES` limits the scenarios.
#[test]
#[ignore = "writes several times the budget"]
fn directory_exceeds_its_budget_by_at_most_a_tenth_and_96_mib() {
    let setting = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let budget: u64 = setting("CORTEN_WAL_BUDGET_MIB", 400) << 20;
    let count = setting("CORTEN_WAL_OUTAGES", u64::MAX) as usize;
    for outage in outages().into_iter().take(count) {
        let folder = tempfile::tempdir().unwrap();
        let mut options = Options::new(folder.path());
        options.budget_bytes = Some(budget);

        let started_at = Instant::now();
        let (bytes, files) = peak_usage(folder.path(), outage.run(options));
        let (mebibytes, elapsed) = (bytes >> 20, started_at.elapsed());
        println!("{outage:?}: at most {mebibytes} MiB and {files} files, in {elapsed:.0?}");
        assert!(bytes <= budget * 11 / 10 + (96 << 20));
        assert!(files <= 500 + (budget >> 20) / 2);
    }
}
