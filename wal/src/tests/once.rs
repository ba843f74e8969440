//! Request deduplication: retries are recognised within the window, also after a crash, and
//! appended again beyond it.

use std::time::Duration;

use super::{append, copy, drain, folder, keyed, open, options, queue};
use crate::{CommitError, Committed, QueueLimits, RequestKey, Wal};

/// Commits a record with a deduplication key.
async fn once(log: &Wal, queue: &crate::Queue, key: u128, number: u64) -> Committed {
    let commit = log.commit_with(
        keyed(RequestKey(key)),
        vec![append(&[queue], number, 100)],
        Vec::new(),
    );
    commit.await.unwrap()
}

#[tokio::test]
async fn duplicate_is_recognised_after_a_restart_and_a_kill() {
    let folder = folder();
    let log = open(folder.path());
    let a = queue(&log, "a");
    let taken = log.open_counter("taken").unwrap();
    for round in 0..2 {
        for n in 0..5 {
            let appends = vec![append(&[&a], n, 100)];
            let commit = log.commit_with(
                keyed(RequestKey(u128::from(n) << 70)),
                appends,
                vec![(taken.clone(), 1)],
            );
            let expected = match round {
                0 => Committed::Appended,
                _ => Committed::Duplicate,
            };
            assert_eq!(commit.await, Ok(expected));
        }
    }
    let stats = log.stats();
    assert_eq!((stats.records, stats.duplicates, taken.get()), (5, 5, 5));
    assert_eq!(stats.request_keys, 5);
    assert!(stats.request_bytes > 5 * 16);

    let killed = folder.path().join("killed");
    copy(folder.path(), &killed);
    log.close();
    for path in [folder.path(), &killed] {
        let log = open(path);
        let a = queue(&log, "a");
        for n in 0..5u64 {
            let again = once(&log, &a, u128::from(n) << 70, n).await;
            assert_eq!(again, Committed::Duplicate);
        }
        assert_eq!(once(&log, &a, 7, 7).await, Committed::Appended);
        assert_eq!(drain(&a).await, [0, 1, 2, 3, 4, 7]);
    }
}

#[tokio::test]
async fn concurrent_duplicates_are_appended_once() {
    let folder = folder();
    let log = open(folder.path());
    let a = queue(&log, "a");
    let commits: Vec<_> = (0..200u64)
        .map(|n| {
            let key = RequestKey(u128::from(n % 20));
            log.commit_with(keyed(key), vec![append(&[&a], n % 20, 5000)], Vec::new())
        })
        .collect();
    let mut appended = 0;
    for commit in commits {
        appended += u64::from(commit.await == Ok(Committed::Appended));
    }
    assert_eq!(appended, 20);
    assert_eq!(drain(&a).await, (0..20).collect::<Vec<_>>());
}

#[tokio::test]
async fn key_of_a_refused_commit_is_not_stored() {
    let folder = folder();
    let log = open(folder.path());
    let limits = QueueLimits {
        records: Some(1),
        ..QueueLimits::default()
    };
    let a = log.queue("a", limits).unwrap();
    assert_eq!(once(&log, &a, 1, 1).await, Committed::Appended);
    for _ in 0..2 {
        let refused = log.commit_with(keyed(RequestKey(2)), vec![append(&[&a], 2, 10)], Vec::new());
        assert!(matches!(refused.await, Err(CommitError::QueueFull { .. })));
    }
    assert_eq!(drain(&a).await, [1]);
    assert_eq!(once(&log, &a, 2, 2).await, Committed::Appended);
    // A commit without queues writes nothing and stores no key.
    for _ in 0..2 {
        let nobody = log.commit_with(keyed(RequestKey(3)), vec![append(&[], 3, 10)], Vec::new());
        assert_eq!(nobody.await, Ok(Committed::Appended));
    }
}

#[tokio::test]
async fn keys_expire_by_age_and_count_also_on_disk() {
    let folder = folder();
    let mut options = options(folder.path());
    options.request_keys_max = 2000;
    options.request_age = Duration::from_secs(3600);
    let log = Wal::open(options.clone()).unwrap();
    let a = queue(&log, "a");
    let mut commits = Vec::new();
    for key in 0..6000u64 {
        let appends = vec![append(&[&a], key, 10)];
        commits.push(log.commit_with(keyed(RequestKey(key.into())), appends, Vec::new()));
        if key % 100 == 99 {
            for commit in commits.drain(..) {
                assert_eq!(commit.await, Ok(Committed::Appended));
            }
        }
    }
    assert_eq!(once(&log, &a, 5999, 0).await, Committed::Duplicate);
    assert_eq!(once(&log, &a, 0, 0).await, Committed::Appended);
    assert!(
        log.stats().request_keys <= 2000,
        "{}",
        log.stats().request_keys
    );
    let written = log.written_request_keys();
    assert!((1000..=3500).contains(&written), "{written} on the disk");
    log.close();

    options.request_age = Duration::from_millis(1);
    let log = Wal::open(options).unwrap();
    std::thread::sleep(Duration::from_millis(5));
    let a = queue(&log, "a");
    assert_eq!(once(&log, &a, 5999, 0).await, Committed::Appended);
    assert_eq!(log.stats().request_keys, 1, "all older keys have expired");
}

#[tokio::test]
async fn deduplication_costs_nothing_when_unused() {
    let folder = folder();
    let log = open(folder.path());
    let a = queue(&log, "a");
    super::fill(&log, &[&a], 0..10, 100).await;
    let stats = log.stats();
    assert_eq!((stats.request_keys, stats.request_bytes), (0, 0));
    assert_eq!(log.written_request_keys(), 0);
    log.close();
    let mut options = options(folder.path());
    options.request_age = Duration::ZERO;
    let log = Wal::open(options).unwrap();
    let a = queue(&log, "a");
    for _ in 0..2 {
        assert_eq!(once(&log, &a, 1, 20).await, Committed::Appended);
    }
    assert_eq!(log.written_request_keys(), 0, "deduplication is disabled");
}
