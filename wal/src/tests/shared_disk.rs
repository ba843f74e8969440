//! The limits for a shared file system: they stop growth, and delete no backlog.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::faults::SmallTmpfs;
use super::{append, drain, folder, next, options};
use crate::space::disk::read_usage;
use crate::{
    CommitError, FreeSpace, GUARANTEED_BYTES, Outcome, Policy, Pool, Queue, QueueLimits,
    SharedDiskLimits, Wal,
};

const MIB: u64 = 1 << 20;
const BUDGET: u64 = 2 * MIB;
const RECORD: usize = 16_000;
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The records of a backlog that is about four times the budget.
const BACKLOG: u64 = 500;

fn open(path: &Path, budget: Option<u64>, min_free: Option<FreeSpace>) -> Wal {
    let limits = SharedDiskLimits {
        min_free,
        default_budget_bytes: budget,
    };
    Wal::open_with_limits(options(path), limits).unwrap()
}

fn member(wal: &Wal, destination: &str, tenant: &str, policy: Policy) -> Queue {
    let limits = QueueLimits {
        policy,
        ..QueueLimits::default()
    };
    let queue = wal.queue(&format!("{destination}/{tenant}"), limits);
    let queue = queue.unwrap();
    queue
        .join_pool(Pool::Destination(destination.into()))
        .unwrap();
    queue
}

fn tenant(wal: &Wal, destination: &str, tenant: &str) -> Queue {
    member(wal, destination, tenant, Policy::Refuse)
}

fn dead_letters(wal: &Wal, destination: &str) -> Queue {
    let queue = wal.queue("letters", QueueLimits::default()).unwrap();
    queue.make_expendable(Pool::Destination(destination.into()));
    queue
}

/// Retries like a client while a background compaction makes a large backlog wait.
async fn offer(wal: &Wal, queue: &Queue, size: usize) -> Result<(), CommitError> {
    for _ in 0..600 {
        match wal.commit(vec![append(&[queue], 0, size)]).await {
            Err(CommitError::CompactionBehind) => tokio::time::sleep(RETRY_DELAY).await,
            result => return result,
        }
    }
    panic!("compaction never caught up");
}

/// Commits until the WAL refuses, and returns the bytes that the queue holds.
async fn saturate(wal: &Wal, queue: &Queue, size: usize) -> u64 {
    for _ in 0..1000 {
        if let Err(error) = offer(wal, queue, size).await {
            assert_eq!(error, CommitError::LogFull);
            return queue.pending_bytes();
        }
    }
    panic!("{queue:?} was never refused");
}

/// Spreads a backlog over the queues without limits, and reopens the WAL with the default budget.
async fn upgrade_with_backlog(path: &Path, names: &[String]) -> Wal {
    let wal = open(path, None, None);
    for name in names.iter().cycle().take(BACKLOG as usize) {
        let queue = wal.queue(name, QueueLimits::default()).unwrap();
        offer(&wal, &queue, RECORD).await.unwrap();
    }
    drop(wal);
    open(path, Some(BUDGET), None)
}

fn assert_nothing_dropped(wal: &Wal) {
    for stats in wal.queues() {
        assert!(stats.dropped.is_empty(), "{stats:?}");
    }
}

#[tokio::test]
async fn default_budget_is_divided_into_shares() {
    let folder = folder();
    let wal = open(folder.path(), Some(BUDGET), None);
    assert_eq!(wal.room(), (0, Some(BUDGET)));
    let [first, second] = ["loki", "tempo"].map(|name| tenant(&wal, name, "a"));
    assert_eq!(saturate(&wal, &first, RECORD).await * 10 / BUDGET, 6);
    assert_eq!(saturate(&wal, &second, RECORD).await * 10 / BUDGET, 2);
    assert!(!wal.has_only_guaranteed_space());
}

#[tokio::test]
async fn explicit_budget_replaces_the_default_budget() {
    let folder = folder();
    let mut options = options(folder.path());
    options.budget_bytes = Some(2 * BUDGET);
    let limits = SharedDiskLimits {
        min_free: None,
        default_budget_bytes: Some(BUDGET),
    };
    let wal = Wal::open_with_limits(options, limits).unwrap();
    assert_eq!(wal.room(), (0, Some(2 * BUDGET)));
    assert!(saturate(&wal, &tenant(&wal, "loki", "a"), RECORD).await > BUDGET * 3 / 2);
}

#[tokio::test]
async fn queues_hold_the_guaranteed_bytes_in_all_also_after_a_restart() {
    let folder = folder();
    for _ in 0..2 {
        let wal = open(folder.path(), None, Some(FreeSpace::Percent(100.0)));
        assert!(wal.has_only_guaranteed_space());
        let (pending, free) = wal.room();
        assert_eq!(pending + free.unwrap(), GUARANTEED_BYTES);

        let held = saturate(&wal, &tenant(&wal, "loki", "a"), 1 << 20).await;
        assert!((118 * MIB..=120 * MIB).contains(&held), "{held}");
    }
}

#[tokio::test]
async fn backlog_stops_at_the_free_space_to_leave() {
    let folder = folder();
    let Some(_tmpfs) = SmallTmpfs::mount(folder.path()) else {
        return test_skip::skip("cannot mount a small file system");
    };
    let wal = open(
        &folder.path().join("wal"),
        None,
        Some(FreeSpace::Percent(60.0)),
    );
    assert!(wal.has_only_guaranteed_space());
    // The guaranteed bytes are more than the disk has.
    assert!(wal.room().1.unwrap() < 64 * MIB);

    let mut remount = Command::new("mount");
    remount.args(["-o", "remount,size=500m"]).arg(folder.path());
    assert!(remount.status().unwrap().success());
    assert!(!wal.has_only_guaranteed_space());
    assert!((180 * MIB..=200 * MIB).contains(&wal.room().1.unwrap()));

    let queue = tenant(&wal, "loki", "a");
    assert!(saturate(&wal, &queue, 1 << 20).await > 140 * MIB);
    assert!(read_usage(folder.path()).unwrap().free >= 295 * MIB);
}

#[tokio::test]
async fn limits_apply_to_a_bind_mount_but_not_to_a_whole_file_system() {
    let [volume, target] = [folder(), folder()];
    let Some(_tmpfs) = SmallTmpfs::mount(volume.path()) else {
        return test_skip::skip("cannot mount a small file system");
    };
    let directory = volume.path().join("claim");
    std::fs::create_dir(&directory).unwrap();
    let is_limited = |path: &Path| {
        let wal = open(path, Some(BUDGET), Some(FreeSpace::Percent(100.0)));
        wal.room().1.unwrap() <= BUDGET
    };
    assert!(!is_limited(volume.path()));
    assert!(is_limited(&directory));

    for (source, expected) in [(volume.path(), false), (&directory, true)] {
        let mut bind = Command::new("mount");
        bind.arg("--bind").arg(source).arg(target.path());
        assert!(bind.status().unwrap().success());
        let _bind = SmallTmpfs(target.path());
        assert_eq!(is_limited(target.path()), expected, "{source:?}");
    }
}

#[tokio::test]
async fn larger_backlog_is_kept_while_healthy_queues_flow() {
    for tenants in [1, 100] {
        let folder = folder();
        let names: Vec<_> = (0..tenants).map(|name| format!("loki/{name}")).collect();
        let wal = upgrade_with_backlog(folder.path(), &names).await;
        let dead = Vec::from_iter((0..tenants).map(|name| tenant(&wal, "loki", &name.to_string())));
        let mut healthy = vec![tenant(&wal, "tempo", "a")];
        if tenants == 1 {
            healthy.push(tenant(&wal, "loki", "healthy"));
        }
        assert_eq!(wal.room().1, Some(0));

        for _ in 0..20 {
            let refused = offer(&wal, &dead[0], RECORD).await;
            assert_eq!(refused, Err(CommitError::LogFull));
            for queue in &healthy {
                for _ in 0..8 {
                    offer(&wal, queue, RECORD).await.unwrap();
                }
                assert_eq!(drain(queue).await.len(), 8);
            }
        }
        assert!(saturate(&wal, &healthy[0], RECORD).await < BUDGET / 8);
        assert_nothing_dropped(&wal);
    }
}

#[tokio::test]
async fn staging_keeps_its_half_of_the_guarantee_beside_any_backlog() {
    for backlog in [&[][..], &["loki/a".to_owned()]] {
        let folder = folder();
        let wal = upgrade_with_backlog(folder.path(), backlog).await;
        let dead = tenant(&wal, "loki", "a");
        saturate(&wal, &dead, RECORD).await;
        let [busy, quiet] = ["sampler/a", "sampler/b"].map(|name| {
            let queue = wal.queue(name, QueueLimits::default()).unwrap();
            queue.join_pool(Pool::Staging).unwrap();
            queue
        });

        // One of two tenants gets three quarters of the half, and leaves space for the other.
        let held = saturate(&wal, &busy, RECORD).await;
        let share = BUDGET * 3 / 8;
        assert!(held.abs_diff(share) <= 2 * RECORD as u64, "{held}");
        assert!(saturate(&wal, &quiet, RECORD).await >= BUDGET / 16);
        assert_eq!(offer(&wal, &dead, RECORD).await, Err(CommitError::LogFull));
        assert_nothing_dropped(&wal);
    }
}

#[tokio::test]
async fn orphaned_queue_is_not_evicted() {
    let folder = folder();
    let wal = upgrade_with_backlog(folder.path(), &["gone/a".to_owned()]).await;
    tenant(&wal, "gone", "a").set_orphaned(true);
    assert!(saturate(&wal, &tenant(&wal, "loki", "a"), RECORD).await > 0);
    assert_nothing_dropped(&wal);
}

#[tokio::test]
async fn draining_backlog_admits_half_of_what_it_delivers() {
    let folder = folder();
    let wal = upgrade_with_backlog(folder.path(), &["loki/a".to_owned()]).await;
    let queue = tenant(&wal, "loki", "a");
    let mut reader = queue.reader().unwrap();
    for round in 0..20 {
        saturate(&wal, &queue, RECORD).await;
        assert_eq!(queue.pending_records(), BACKLOG - 5 * round);
        for _ in 0..10 {
            queue.ack(next(&mut reader).await.position, Outcome::Delivered);
        }
    }
}

#[tokio::test]
async fn drop_oldest_drops_only_as_much_as_new_data_needs() {
    let folder = folder();
    let wal = upgrade_with_backlog(folder.path(), &["loki/a".to_owned()]).await;
    let queue = member(&wal, "loki", "a", Policy::DropOldest);
    let before = queue.pending_bytes();
    for _ in 0..200 {
        offer(&wal, &queue, 500).await.unwrap();
        let shrunk = before.checked_sub(queue.pending_bytes()).unwrap();
        assert!(shrunk < 3 * RECORD as u64, "{shrunk}");
    }
}

#[tokio::test]
async fn dead_letters_make_only_as_much_room_as_new_data_needs() {
    for destination in ["loki", "tempo"] {
        let folder = folder();
        let wal = upgrade_with_backlog(folder.path(), &["letters".to_owned()]).await;
        let letters = dead_letters(&wal, "loki");
        let queue = tenant(&wal, destination, "a");
        let before = letters.pending_bytes();
        for _ in 0..600 {
            offer(&wal, &queue, 2000).await.unwrap();
        }

        let evicted = before - letters.pending_bytes();
        let added = queue.pending_bytes();
        assert!((added - BUDGET / 8..=added).contains(&evicted), "{evicted}");
    }
}

#[tokio::test]
async fn rejected_data_is_stored_beside_a_larger_backlog() {
    let folder = folder();
    let wal = upgrade_with_backlog(folder.path(), &["loki/a".to_owned()]).await;
    let queue = tenant(&wal, "loki", "a");
    let letters = dead_letters(&wal, "loki");
    for _ in 0..100 {
        offer(&wal, &letters, RECORD).await.unwrap();
    }
    assert!((BUDGET / 16..=BUDGET / 8).contains(&letters.pending_bytes()));
    assert_eq!(queue.pending_records(), BACKLOG);
}
