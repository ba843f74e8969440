//! Queue and WAL budgets: refusal, eviction and their accounting.

use std::time::{Duration, SystemTime};

use super::{append, copy, drain, fill, folder, next, number, open, options, queue};
use crate::{COMMIT_BYTES_MAX, CommitError, Outcome, Policy, QueueLimits, Wal};

fn full(name: &str) -> Result<(), CommitError> {
    Err(CommitError::QueueFull {
        queue: name.to_owned(),
    })
}

#[tokio::test]
async fn full_queue_refuses_the_whole_commit_until_it_has_space() {
    let limits = [
        QueueLimits {
            records: Some(3),
            ..QueueLimits::default()
        },
        QueueLimits {
            bytes: Some(3500),
            ..QueueLimits::default()
        },
        QueueLimits {
            items: Some(1 + 2 + 3),
            ..QueueLimits::default()
        },
    ];
    for limits in limits {
        let folder = folder();
        let log = Wal::open(options(folder.path())).unwrap();
        let a = log.queue("a", limits).unwrap();
        let b = queue(&log, "b");
        fill(&log, &[&a], 0..3, 1000).await;
        let commit = vec![append(&[&b], 100, 1000), append(&[&a], 3, 1000)];
        assert_eq!(log.commit(commit.clone()).await, full("a"), "{limits:?}");
        assert_eq!(b.stats().unwrap().accepted, 0, "all or nothing");

        let mut reader = a.reader().unwrap();
        for _ in 0..3 {
            let entry = next(&mut reader).await;
            a.ack(entry.position, Outcome::Delivered);
        }
        assert_eq!(log.commit(commit).await, Ok(()), "{limits:?}");
        assert_eq!(drain(&b).await, [100]);
    }
}

#[tokio::test]
async fn commit_larger_than_the_budget_is_too_large() {
    let folder = folder();
    let mut options = options(folder.path());
    options.budget_bytes = Some(50_000);
    let log = Wal::open(options).unwrap();
    let limits = QueueLimits {
        bytes: Some(5000),
        ..QueueLimits::default()
    };
    let a = log.queue("a", limits).unwrap();
    let b = queue(&log, "b");
    for (append, limit) in [
        (append(&[&a], 1, 6000), 5000),
        (append(&[&b], 1, 60_000), 50_000),
    ] {
        let error = log.commit(vec![append]).await.unwrap_err();
        assert_eq!(error, CommitError::TooLarge { limit });
        assert!(!error.is_retryable());
    }
    let half = append(&[&b], 1, COMMIT_BYTES_MAX / 2);
    let error = log.commit(vec![half.clone(), half]).await.unwrap_err();
    assert_eq!(
        error,
        CommitError::TooLarge {
            limit: COMMIT_BYTES_MAX as u64
        }
    );
}

#[tokio::test]
async fn bytes_waiting_for_the_writer_are_bounded() {
    let folder = folder();
    let mut options = options(folder.path());
    options.waiting_bytes_max = 1_000_000;
    let log = Wal::open(options).unwrap();
    let a = queue(&log, "a");
    let commits: Vec<_> = {
        // The writer cannot finish a commit while the index is locked.
        let _index = a.shared.index();
        (0..100)
            .map(|n| log.commit(vec![append(&[&a], n, 400_000)]))
            .collect()
    };
    let mut done = 0;
    let mut refused = 0;
    for commit in commits {
        match commit.await {
            Ok(()) => done += 1,
            Err(error) => {
                assert!(matches!(error, CommitError::Unavailable(_)) && error.is_retryable());
                refused += 1;
            }
        }
    }
    assert_eq!((done, refused), (2, 98));
    let large = log.commit(vec![append(&[&a], 100, 2_000_000)]);
    assert_eq!(large.await, Ok(()), "a single commit may exceed the limit");
    assert_eq!(a.stats().unwrap().records, done + 1);
}

#[tokio::test]
async fn drop_oldest_evicts_undispatched_records() {
    let folder = folder();
    let mut options = options(folder.path());
    // The reader lags during the second half.
    options.tail_bytes = 50_000;
    let log = Wal::open(options).unwrap();
    let limits = QueueLimits {
        records: Some(100),
        policy: Policy::DropOldest,
        ..QueueLimits::default()
    };
    let a = log.queue("a", limits).unwrap();
    let mut reader = a.reader().unwrap();
    fill(&log, &[&a], 0..10, 1000).await;
    let first = next(&mut reader).await;
    fill(&log, &[&a], 10..500, 1000).await;
    let stats = a.stats().unwrap();
    assert!(stats.balances(), "{stats:?}");
    assert!(
        stats.records <= 100 && stats.dropped["budget_records"] > 0,
        "{stats:?}"
    );
    assert!(
        a.ack(first.position, Outcome::Delivered),
        "dispatched records are not evicted"
    );
    drop(reader);
    let rest = drain(&a).await;
    assert_eq!(rest.last(), Some(&499), "the newest stays");
    assert!(rest.is_sorted());
    let stats = a.stats().unwrap();
    assert!(stats.balances(), "{stats:?}");
    assert!(!stats.dropped.contains_key("damaged"), "{stats:?}");
}

#[tokio::test]
async fn eviction_does_not_count_acked_records_as_lost() {
    let folder = folder();
    let log = Wal::open(options(folder.path())).unwrap();
    let limits = QueueLimits {
        records: Some(10),
        policy: Policy::DropOldest,
        ..QueueLimits::default()
    };
    let a = log.queue("a", limits).unwrap();
    fill(&log, &[&a], 0..10, 1000).await;
    let mut reader = a.reader().unwrap();
    let _first = next(&mut reader).await;
    let second = next(&mut reader).await;
    assert!(a.ack(second.position, Outcome::Delivered));
    drop(reader);
    let mut reader = a.reader().unwrap();
    let probe = next(&mut reader).await;
    fill(&log, &[&a], 10..14, 1000).await;
    assert!(a.ack(probe.position, Outcome::Delivered));
    drop(reader);
    assert_eq!(drain(&a).await.last(), Some(&13));
    let stats = a.stats().unwrap();
    assert!(stats.balances(), "{stats:?}");
    assert_eq!(Vec::from_iter(stats.dropped.keys()), ["budget_records"]);
    assert!(log.problems().is_empty(), "{:?}", log.problems());
}

#[tokio::test]
async fn unlimited_handle_bypasses_only_its_own_queue_limit() {
    let folder = folder();
    let log = Wal::open(options(folder.path())).unwrap();
    let limits = QueueLimits {
        records: Some(2),
        ..QueueLimits::default()
    };
    let a = log.queue("a", limits).unwrap();
    let b = log.queue("b", limits).unwrap();
    fill(&log, &[&a], 0..2, 100).await;
    let commit = |a, n| log.commit(vec![append(&[&b], n, 100), append(&[a], n, 100)]);
    let unlimited = a.unlimited();
    assert!(commit(&a, 2).await.is_err());
    commit(&unlimited, 3).await.unwrap();
    commit(&unlimited, 4).await.unwrap();
    // The other queue's limit still applies.
    assert!(commit(&unlimited, 5).await.is_err());
    assert_eq!(drain(&a).await, [0, 1, 3, 4]);
}

#[tokio::test]
async fn eviction_keeps_out_of_order_acks() {
    let folder = folder();
    let log = Wal::open(options(folder.path())).unwrap();
    let limits = QueueLimits {
        records: Some(10),
        policy: Policy::DropOldest,
        ..QueueLimits::default()
    };
    let a = log.queue("a", limits).unwrap();
    fill(&log, &[&a], 0..10, 1000).await;
    let mut reader = a.reader().unwrap();
    let _first = next(&mut reader).await;
    let second = next(&mut reader).await;
    assert!(a.ack(second.position, Outcome::Delivered));
    // After a failure the first record must be resent, while the second is acknowledged.
    drop(reader);
    fill(&log, &[&a], 10..14, 1000).await;
    let stats = a.stats().unwrap();
    assert!(stats.balances(), "{stats:?}");
    assert!(!stats.dropped.contains_key("damaged"), "{stats:?}");
    assert_eq!(stats.delivered, second.record.items);
    assert_eq!(drain(&a).await, (4..14).collect::<Vec<_>>());
    let stats = a.stats().unwrap();
    assert!(stats.balances(), "{stats:?}");
}

#[tokio::test]
async fn wal_budget_applies_across_queues() {
    for policy in [Policy::Refuse, Policy::DropOldest] {
        let folder = folder();
        let mut options = options(folder.path());
        options.budget_bytes = Some(100_000);
        options.policy = policy;
        let log = Wal::open(options).unwrap();
        let a = queue(&log, "a");
        let b = queue(&log, "b");
        fill(&log, &[&a], 0..80, 1000).await;
        fill(&log, &[&b], 80..90, 1000).await;
        let mut refused = 0;
        for n in 90..190 {
            match log.commit(vec![append(&[&b], n, 1000)]).await {
                Ok(()) => {}
                Err(error) => {
                    assert_eq!(error, CommitError::LogFull);
                    refused += 1;
                }
            }
            assert!(log.stats().owed_bytes <= 100_000);
        }
        assert_eq!(refused > 0, policy == Policy::Refuse);
        let dropped = a.stats().unwrap().dropped.contains_key("budget_log");
        assert_eq!(
            dropped,
            policy == Policy::DropOldest,
            "the slowest queue is evicted"
        );
        assert!(a.stats().unwrap().balances() && b.stats().unwrap().balances());
    }
}

#[tokio::test]
async fn age_limit_refuses_or_evicts() {
    let folder = folder();
    let log = Wal::open(options(folder.path())).unwrap();
    let age = Some(Duration::from_secs(60));
    let refuses = QueueLimits {
        age,
        ..QueueLimits::default()
    };
    let drops = QueueLimits {
        age,
        policy: Policy::DropOldest,
        ..QueueLimits::default()
    };
    let a = log.queue("a", refuses).unwrap();
    let b = log.queue("b", drops).unwrap();
    let mut old = append(&[&a, &b], 1, 100);
    old.record.accepted_at = SystemTime::now() - Duration::from_secs(61);
    log.commit(vec![old]).await.unwrap();
    assert_eq!(log.commit(vec![append(&[&a], 2, 100)]).await, full("a"));
    log.commit(vec![append(&[&b], 2, 100)]).await.unwrap();
    let waited = async {
        while b.stats().unwrap().dropped.is_empty() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), waited)
        .await
        .unwrap();
    let mut reader = b.reader().unwrap();
    assert_eq!(number(&next(&mut reader).await), 2);
    assert_eq!(b.stats().unwrap().dropped["budget_age"], 2);
    assert!(b.stats().unwrap().balances());
}

#[tokio::test]
async fn drop_counts_survive_a_restart_and_a_crash() {
    let folder = folder();
    let first = folder.path().join("first");
    let killed = folder.path().join("killed");
    let limits = QueueLimits {
        bytes: Some(100_000),
        age: Some(Duration::from_secs(60)),
        policy: Policy::DropOldest,
        ..QueueLimits::default()
    };
    let log = Wal::open(options(&first)).unwrap();
    let a = log.queue("a", limits).unwrap();
    let mut old = append(&[&a], 0, 1000);
    old.record.accepted_at = SystemTime::now() - Duration::from_secs(61);
    log.commit(vec![old]).await.unwrap();
    let aged = async {
        while a.stats().unwrap().dropped.is_empty() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), aged)
        .await
        .unwrap();
    fill(&log, &[&a], 1..300, 1000).await;
    let stats = a.stats().unwrap();
    assert_eq!(stats.dropped["budget_age"], 1);
    assert!(
        stats.dropped["budget_bytes"] > 0 && stats.bytes <= 100_000,
        "{stats:?}"
    );
    copy(&first, &killed);
    log.close();
    for path in [first, killed] {
        let log = open(&path);
        let a = log.queue("a", limits).unwrap();
        let after = a.stats().unwrap();
        assert!(after.balances(), "{after:?}");
        assert_eq!(
            (after.accepted, after.items, &after.dropped),
            (stats.accepted, stats.items, &stats.dropped)
        );
        let rest = drain(&a).await;
        assert_eq!(
            (rest.len() as u64, rest.last()),
            (stats.records, Some(&299))
        );
        assert!(a.stats().unwrap().balances());
    }
}

#[tokio::test]
async fn two_queues_can_share_one_budget() {
    for policy in [Policy::Refuse, Policy::DropOldest] {
        let folder = folder();
        let log = Wal::open(options(folder.path())).unwrap();
        let limits = QueueLimits {
            records: Some(20),
            policy,
            ..QueueLimits::default()
        };
        let a = log.queue("a", limits).unwrap();
        let b = log.queue("b", limits).unwrap();
        a.share_budget(&b).unwrap();
        fill(&log, &[&a], 0..15, 100).await;
        fill(&log, &[&b], 15..20, 100).await;
        let (refused, records) = match policy {
            Policy::Refuse => (full("b"), (15, 5)),
            // The oldest records of either queue are evicted first, an eighth of the limit at once.
            Policy::DropOldest => (Ok(()), (13, 6)),
        };
        assert_eq!(log.commit(vec![append(&[&b], 20, 100)]).await, refused);
        let pending = |queue: &crate::Queue| queue.stats().unwrap().records;
        assert_eq!((pending(&a), pending(&b)), records);
        assert!(a.stats().unwrap().balances() && b.stats().unwrap().balances());
        drain(&a).await;
        assert_eq!(log.commit(vec![append(&[&b], 21, 100)]).await, Ok(()));
    }
}
