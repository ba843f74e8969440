//! Ages under steps of the wall clock, restarts and reboots.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use super::*;
use crate::clock::ClockReading;
use crate::format::record::{from_millis, to_millis};
use crate::{CommitError, Committed, Policy, RequestKey};

const HOUR: i64 = 3_600_000;
const DAY: i64 = 24 * HOUR;

/// What is added to the uptime and to the wall clock, by WAL directory.
static SHIFTS: Mutex<BTreeMap<PathBuf, (i64, i64)>> = Mutex::new(BTreeMap::new());

pub(crate) fn shift(directory: &Path, reading: ClockReading) -> ClockReading {
    let (uptime_ms, wall_ms) = SHIFTS.lock().get(directory).copied().unwrap_or_default();
    ClockReading {
        uptime_ms: reading.uptime_ms + uptime_ms,
        wall_ms: reading.wall_ms + wall_ms,
    }
}

/// A WAL directory with its own clocks.
struct Host(TempDir);

impl Host {
    fn new() -> Self {
        Self(folder())
    }

    fn add(&self, uptime_ms: i64, wall_ms: i64) -> i64 {
        let mut shifts = SHIFTS.lock();
        let shift = shifts.entry(self.0.path().to_owned()).or_default();
        *shift = (shift.0 + uptime_ms, shift.1 + wall_ms);
        shift.1
    }

    fn set_clock_by(&self, step_ms: i64) {
        self.add(0, step_ms);
    }

    fn pass(&self, time_ms: i64) {
        self.add(time_ms, time_ms);
    }

    fn reboot(&self) {
        self.add(-365 * DAY, 0);
    }

    fn now(&self) -> SystemTime {
        from_millis(to_millis(SystemTime::now()).saturating_add_signed(self.add(0, 0)))
    }

    /// Opens the WAL and a queue with an age limit of two days.
    fn open(&self, policy: Policy) -> (Wal, Queue) {
        let wal = open(self.0.path());
        let limits = QueueLimits {
            age: Some(Duration::from_hours(48)),
            policy,
            ..QueueLimits::default()
        };
        let queue = wal.queue("a", limits).unwrap();
        (wal, queue)
    }
}

async fn commit_at(wal: &Wal, queue: &Queue, time: SystemTime) -> Result<(), CommitError> {
    let mut append = append(&[queue], 1, 100);
    append.record.accepted_at = time;
    wal.commit(vec![append]).await
}

fn hours(duration: Duration) -> u64 {
    (duration.as_secs() + 1800) / 3600
}

/// The ages of the pending records, rounded to hours.
async fn ages(queue: &Queue) -> Vec<u64> {
    let mut reader = queue.reader().unwrap();
    let mut ages = Vec::new();
    for _ in 0..queue.pending_records() {
        let entry = next(&mut reader).await;
        let age = queue.age(entry.position, entry.record.accepted_at);
        ages.push(hours(age));
    }
    ages
}

#[tokio::test]
async fn only_records_that_are_really_old_expire() {
    for step_ms in [3 * DAY, -3 * DAY, -DAY] {
        let host = Host::new();
        let (wal, queue) = host.open(Policy::DropOldest);
        commit_at(&wal, &queue, host.now()).await.unwrap();
        host.pass(2 * HOUR);
        commit_at(&wal, &queue, host.now()).await.unwrap();
        host.set_clock_by(step_ms);
        commit_at(&wal, &queue, host.now()).await.unwrap();

        host.pass(47 * HOUR);
        let expired = async {
            while queue.pending_records() == 3 {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let limit = Duration::from_secs(60);
        tokio::time::timeout(limit, expired).await.unwrap();
        // The writer finishes the expiry first.
        wal.sync_progress().unwrap();
        assert_eq!(ages(&queue).await, [47, 47], "{step_ms}");
    }
}

#[tokio::test]
async fn a_step_does_not_make_a_queue_refuse() {
    let host = Host::new();
    let (wal, queue) = host.open(Policy::Refuse);
    commit_at(&wal, &queue, host.now()).await.unwrap();
    host.set_clock_by(3 * DAY);
    commit_at(&wal, &queue, host.now()).await.unwrap();
    host.pass(49 * HOUR);
    host.set_clock_by(-9 * DAY);
    let refusal = commit_at(&wal, &queue, host.now()).await;
    assert!(matches!(refusal, Err(CommitError::QueueFull { .. })));
}

#[tokio::test]
async fn downtime_counts_and_steps_do_not() {
    for stop in [Wal::close, Wal::abort] {
        let host = Host::new();
        let (wal, queue) = host.open(Policy::Refuse);
        commit_at(&wal, &queue, host.now()).await.unwrap();
        host.pass(HOUR);
        host.set_clock_by(3 * DAY);
        commit_at(&wal, &queue, host.now()).await.unwrap();
        stop(wal);

        host.pass(5 * HOUR);
        host.set_clock_by(7 * DAY);
        let (wal, queue) = host.open(Policy::Refuse);
        commit_at(&wal, &queue, host.now()).await.unwrap();
        assert_eq!(ages(&queue).await, [6, 5, 0]);
    }
}

#[tokio::test]
async fn a_reboot_keeps_the_known_age_and_adds_nothing() {
    let host = Host::new();
    let (wal, queue) = host.open(Policy::Refuse);
    commit_at(&wal, &queue, host.now()).await.unwrap();
    host.pass(3 * HOUR);
    wal.close();

    host.reboot();
    host.set_clock_by(30 * DAY);
    let (wal, queue) = host.open(Policy::Refuse);
    commit_at(&wal, &queue, host.now()).await.unwrap();
    host.pass(HOUR);
    assert_eq!(ages(&queue).await, [4, 1]);
    // The host may have been off for those 30 days.
    assert_eq!(hours(queue.oldest_age_max().unwrap()), 30 * 24 + 4);
    host.set_clock_by(-90 * DAY);
    assert_eq!(hours(queue.oldest_age_max().unwrap()), 4);
}

#[tokio::test]
async fn without_a_history_ages_count_from_the_start() {
    let removes: fn(PathBuf) = |path| fs::remove_file(path).unwrap();
    for damage in [removes, |path| fs::write(path, "corten clock 1\n").unwrap()] {
        let host = Host::new();
        let (wal, queue) = host.open(Policy::Refuse);
        commit_at(&wal, &queue, host.now()).await.unwrap();
        wal.close();

        damage(host.0.path().join("clock"));
        host.set_clock_by(3 * DAY);
        let (_wal, queue) = host.open(Policy::Refuse);
        host.pass(HOUR);
        assert_eq!(ages(&queue).await, [1]);
    }
}

#[tokio::test]
async fn age_after_a_move_is_predicted_for_records_of_an_earlier_release() {
    let host = Host::new();
    let (wal, source) = host.open(Policy::Refuse);
    let accepted_at = host.now();
    commit_at(&wal, &source, accepted_at).await.unwrap();
    wal.close();
    fs::remove_file(host.0.path().join("clock")).unwrap();
    host.pass(3 * DAY);

    let (wal, source) = host.open(Policy::Refuse);
    assert_eq!(ages(&source).await, [0]);
    assert_eq!(hours(wal.age_after_move(accepted_at)), 72);
    let target = queue(&wal, "b");
    commit_at(&wal, &target, accepted_at).await.unwrap();
    assert_eq!(ages(&target).await, [72]);
}

#[tokio::test]
async fn moved_records_keep_their_age() {
    let host = Host::new();
    let wal = open(host.0.path());
    let queue = queue(&wal, "a");
    let before_step = host.now();
    host.pass(HOUR);
    host.set_clock_by(3 * DAY);
    let from_peer = host.now() - Duration::from_hours(5);
    for time in [before_step, from_peer] {
        commit_at(&wal, &queue, time).await.unwrap();
    }
    assert_eq!(ages(&queue).await, [1, 5]);

    let entry = next(&mut queue.reader().unwrap()).await;
    let corrected = queue.corrected_time(entry.position, before_step);
    let correction = corrected.duration_since(before_step).unwrap();
    assert_eq!(hours(correction), 72);
}

#[tokio::test]
async fn many_steps_never_add_to_an_age() {
    let host = Host::new();
    let (wal, queue) = host.open(Policy::Refuse);
    for _ in 0..300 {
        commit_at(&wal, &queue, host.now()).await.unwrap();
        host.set_clock_by(DAY);
    }
    host.pass(HOUR);
    assert_eq!(ages(&queue).await, [1; 300]);
}

#[tokio::test]
async fn request_keys_expire_by_elapsed_time() {
    let host = Host::new();
    let commit = async |wal: &Wal, queue: &Queue| {
        let appends = vec![append(&[queue], 1, 100)];
        let committed = wal.commit_with(keyed(RequestKey(7)), appends, Vec::new());
        committed.await.unwrap()
    };
    let wal = open(host.0.path());
    assert_eq!(commit(&wal, &queue(&wal, "a")).await, Committed::Appended);
    host.set_clock_by(DAY);
    assert_eq!(commit(&wal, &queue(&wal, "a")).await, Committed::Duplicate);
    wal.close();

    let wal = open(host.0.path());
    assert_eq!(commit(&wal, &queue(&wal, "a")).await, Committed::Duplicate);
    host.set_clock_by(-9 * DAY);
    host.pass(HOUR);
    assert_eq!(commit(&wal, &queue(&wal, "a")).await, Committed::Appended);
}
