//! Repeated SIGKILL of a process that commits to the same WAL.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::Mutex;

use super::{append, drain, number, options, queue, sharing};
use crate::{Outcome, Wal};

/// Passes the WAL directory to the child process.
const PATH: &str = "WAL_VICTIM_PATH";

/// A test needs more commits than this to prove anything.
const COMMITS_MIN: usize = 20;

/// The child process: commits from several callers, consumes some records and prints what was
/// acknowledged. Does nothing without a path.
#[test]
fn victim() {
    let Ok(path) = std::env::var(PATH) else {
        return;
    };
    // With one test thread, the harness has printed the test's name without a newline.
    println!();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_time()
        .build()
        .unwrap();
    let mut options = options(Path::new(&path));
    options.tail_bytes = 100_000;
    options.memtable_bytes = 2 << 20;
    options.bulk_bytes_min = 100_000;
    options.behind_bytes = 1 << 20;
    let log = Wal::open(options).unwrap();
    assert!(!log.recovery().is_damaged(), "{:?}", log.recovery());
    let a = queue(&log, "a");
    let b = queue(&log, "b");
    let start = a.stats().unwrap().accepted + 1_000_000_000 * u64::from(std::process::id());
    runtime.spawn({
        let a = a.clone();
        async move {
            let mut reader = a.reader().unwrap();
            // Reading fails after a power cut.
            while let Ok(entry) = reader.next().await {
                println!("settled {}", number(&entry));
                a.ack(entry.position, Outcome::Delivered);
            }
        }
    });
    for caller in 0..4 {
        let log = log.clone();
        let a = a.clone();
        let b = b.clone();
        runtime.spawn(async move {
            for n in (start + caller..).step_by(4) {
                let size = (n % 90) as usize * 1000;
                let appends = vec![append(&[&a], n, size), append(&[&a, &b], n, 50)];
                let done = log.commit_with(sharing(), appends, Vec::new());
                if done.await.is_ok() {
                    println!("acknowledged {n}");
                }
            }
        });
    }
    std::thread::sleep(Duration::from_secs(60));
}

/// A running child process and its output.
pub(super) struct ChildProcess {
    child: Child,
    reported: Arc<Mutex<KillCounts>>,
    listener: Option<JoinHandle<()>>,
}

/// The numbers that child processes have reported.
#[derive(Clone, Default)]
pub(super) struct KillCounts {
    acknowledged: Vec<u64>,
    settled: Vec<u64>,
}

impl ChildProcess {
    pub(super) fn start(path: &Path) -> Self {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "tests::kill::victim", "--nocapture"])
            .env(PATH, path)
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let reported: Arc<Mutex<KillCounts>> = Arc::default();
        let listener = std::thread::spawn({
            let reported = reported.clone();
            move || {
                lines
                    .map_while(Result::ok)
                    .for_each(|line| reported.lock().record_line(&line))
            }
        });
        let listener = Some(listener);
        Self {
            child,
            reported,
            listener,
        }
    }

    fn is_running(&mut self) -> bool {
        self.child.try_wait().unwrap().is_none()
    }

    /// The commits acknowledged so far.
    pub(super) fn acknowledged(&self) -> Vec<u64> {
        self.reported.lock().acknowledged.clone()
    }

    /// Waits up to half a minute for the number of commits that [`KillCounts::check`] requires.
    pub(super) fn wait_for_commits(&self) {
        for _ in 0..3000 {
            if self.acknowledged().len() > COMMITS_MIN {
                return;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Kills the process if it is still running, and returns what it reported.
    pub(super) fn kill(mut self) -> KillCounts {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
        self.listener.take().unwrap().join().unwrap();
        std::mem::take(&mut self.reported.lock())
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        // Do not leak the process if the test fails before the kill.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl KillCounts {
    fn record_line(&mut self, line: &str) {
        if let Some(number) = line.strip_prefix("acknowledged ") {
            self.acknowledged.extend(number.parse::<u64>());
        } else if let Some(number) = line.strip_prefix("settled ") {
            self.settled.extend(number.parse::<u64>());
        }
    }

    pub(super) fn add(&mut self, acknowledged: Vec<u64>, life: Self) {
        self.acknowledged.extend(acknowledged);
        self.settled.extend(life.settled);
    }

    /// Checks that every acknowledged commit is still pending or was consumed.
    pub(super) async fn check(&self, path: &Path) {
        assert!(
            self.acknowledged.len() > COMMITS_MIN,
            "only {} commits",
            self.acknowledged.len()
        );
        let log = Wal::open(options(path)).unwrap();
        assert!(
            !log.recovery().clean && !log.recovery().is_damaged(),
            "{:?}",
            log.recovery()
        );
        let a = queue(&log, "a");
        let b = queue(&log, "b");
        assert!(a.stats().unwrap().balances() && b.stats().unwrap().balances());
        let in_a = drain(&a).await;
        let in_b = drain(&b).await;
        for number in &self.acknowledged {
            assert!(
                in_b.contains(number),
                "{number} was acknowledged and is lost"
            );
            let copies = in_a.iter().filter(|found| *found == number).count();
            let settled = self.settled.iter().filter(|found| *found == number).count();
            assert!(
                copies + settled >= 2,
                "{number} was acknowledged and is lost"
            );
        }
        assert!(a.stats().unwrap().balances() && b.stats().unwrap().balances());
    }
}

#[tokio::test]
async fn kill_loses_no_acknowledged_commit() {
    let folder = tempfile::tempdir().unwrap();
    let mut totals = KillCounts::default();
    for life in 0..6u64 {
        let mut victim = ChildProcess::start(folder.path());
        std::thread::sleep(Duration::from_millis(150 + 90 * life));
        if life == 5 {
            victim.wait_for_commits();
        }
        assert!(victim.is_running(), "the child exited early");
        let life = victim.kill();
        totals.add(life.acknowledged.clone(), life);
    }
    totals.check(folder.path()).await;
}
