//! Simulates an outage for the WAL alone: how fast a backlog is written, how long opening takes
//! after a crash, how fast the backlog drains with a cold page cache, and the memory used.
//! `WAL_BACKLOG_GB` sets the size (default 2) and `WAL_BACKLOG_PATH` the directory.
//!
//! The process that fills the WAL exits without closing it, as if it had been killed.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use bytes::Bytes;
use tokio::runtime::Runtime;
use tokio::time::Instant;
use wal::{Append, Options, Outcome, QueueLimits, QueueSet, Record, Wal};

/// Passes the WAL's path to the child process that fills it.
const FILL: &str = "WAL_BACKLOG_FILL";

/// The number of concurrent callers, and the size of each record.
const CALLERS: usize = 64;
const RECORD: usize = 256 << 10;

fn main() {
    let gigabytes: f64 = std::env::var("WAL_BACKLOG_GB")
        .ok()
        .and_then(|value| value.parse().ok())
        .unwrap_or(2.0);
    let records = (gigabytes * 1e9 / RECORD as f64) as usize;
    if let Ok(path) = std::env::var(FILL) {
        fill(Path::new(&path), records);
        // Exit without closing the WAL.
        std::process::exit(0);
    }
    let folder = match std::env::var("WAL_BACKLOG_PATH") {
        Ok(path) => tempfile::tempdir_in(path),
        Err(_) => tempfile::tempdir(),
    };
    let folder = folder.expect("a directory");
    let path: PathBuf = folder.path().join("log");
    let began = Instant::now();
    let filled = Command::new(std::env::current_exe().expect("this program"))
        .env(FILL, &path)
        .status()
        .expect("the filling process should start");
    assert!(filled.success(), "failed to fill the WAL");
    print_line(&format!("filled: {:.0} MB/s", rate(gigabytes, began)));
    // Dropping the page cache needs root. Without it, the output reports that the cache may be
    // warm.
    let cold = Command::new("sync").status().is_ok()
        && std::fs::write("/proc/sys/vm/drop_caches", "3").is_ok();
    let began = Instant::now();
    let log = Wal::open(Options::new(&path)).expect("the WAL should open");
    print_line(&format!(
        "opened after a crash in {:?}, with {} records pending",
        began.elapsed(),
        log.recovery().owed.records
    ));
    drain(&log, gigabytes, cold);
}

fn fill(path: &Path, records: usize) {
    let runtime = Runtime::new().expect("a runtime");
    let log = Wal::open(Options::new(path)).expect("the WAL should open");
    let queue = log.queue("away", QueueLimits::default()).expect("a queue");
    let set = QueueSet::from(&queue);
    runtime.block_on(async {
        let callers = (0..CALLERS).map(|caller| {
            let log = log.clone();
            let set = set.clone();
            tokio::spawn(async move {
                for number in (caller..records).step_by(CALLERS) {
                    let record = Record {
                        payload: noise(number as u64),
                        attributes: Bytes::from_static(b"logs"),
                        items: 512,
                        accepted_at: SystemTime::now(),
                    };
                    let append = Append {
                        queues: set.clone(),
                        record,
                    };
                    log.commit(vec![append])
                        .await
                        .expect("the commit should succeed");
                }
            })
        });
        for caller in callers.collect::<Vec<_>>() {
            caller.await.expect("a caller should not panic");
        }
    });
    let stats = log.stats();
    print_line(&format!(
        "groups of {:.1} MB, fsync p50 {:?} p99 {:?}, {:.2} bytes on disk per pending byte",
        stats.bytes as f64 / stats.groups as f64 / 1e6,
        stats.sync.quantile(0.5),
        stats.sync.quantile(0.99),
        stats.disk_bytes as f64 / stats.owed_bytes as f64,
    ));
}

fn drain(log: &Wal, gigabytes: f64, cold: bool) {
    let runtime = Runtime::new().expect("a runtime");
    let queue = log.queue("away", QueueLimits::default()).expect("a queue");
    let mut reader = queue.reader().expect("the reader");
    let began = Instant::now();
    let mut bytes = 0;
    let mut memory = 0;
    runtime.block_on(async {
        while queue.stats().expect("an account").records > 0 {
            let entry = reader.next().await.expect("a record");
            bytes += entry.record.payload.len();
            queue.ack(entry.position, Outcome::Delivered);
            if bytes % (64 * RECORD) == 0 {
                memory = memory.max(log.stats().memory_bytes());
            }
        }
    });
    let how = if cold { "cold" } else { "perhaps warm" };
    print_line(&format!(
        "drained, {how}: {:.0} MB/s, peak WAL memory {:.0} MB of {:.0}, peak RSS {} kB",
        rate(gigabytes, began),
        memory as f64 / 1e6,
        log.memory_bytes_max() as f64 / 1e6,
        peak()
    ));
}

/// Incompressible bytes generated from a seed.
fn noise(mut seed: u64) -> Bytes {
    let mut bytes = Vec::with_capacity(RECORD);
    while bytes.len() < RECORD {
        seed = seed
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        bytes.extend_from_slice(&seed.to_le_bytes());
    }
    bytes.into()
}

fn rate(gigabytes: f64, began: Instant) -> f64 {
    gigabytes * 1e3 / began.elapsed().as_secs_f64()
}

/// The peak resident memory of the process, in kB.
fn peak() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let number = line.and_then(|line| line.split_whitespace().next()?.parse().ok());
    number.unwrap_or(0)
}

fn print_line(line: &str) {
    // A closed stdout is not an error for a benchmark.
    let _ = writeln!(std::io::stdout(), "{line}");
}
