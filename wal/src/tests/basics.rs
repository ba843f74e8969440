//! Commit, read, acknowledge and restart.

use super::{append, drain, fill, folder, next, nothing, number, open, options, queue};
use crate::{CommitError, Error, OpenError, Outcome, Position, QueueLimits, Record, Wal};

#[tokio::test]
async fn each_queue_gets_only_its_own_records_in_order() {
    let folder = folder();
    let log = open(folder.path());
    let a = queue(&log, "a");
    let b = queue(&log, "b");
    let mut reads_a = a.reader().unwrap();
    let mut reads_b = b.reader().unwrap();
    for n in 0..30 {
        let to: &[_] = match n % 3 {
            0 => &[&a],
            1 => &[&b],
            _ => &[&a, &b],
        };
        log.commit(vec![append(to, n, 100)]).await.unwrap();
    }
    for n in (0..30).filter(|n| n % 3 != 1) {
        assert_eq!(number(&next(&mut reads_a).await), n);
    }
    for n in (0..30).filter(|n| n % 3 != 0) {
        assert_eq!(number(&next(&mut reads_b).await), n);
    }
    nothing(&mut reads_a).await;
    nothing(&mut reads_b).await;
    assert_eq!(
        log.stats().disk_reads,
        0,
        "a reader that keeps up never reads the disk"
    );
}

#[tokio::test]
async fn unacked_records_are_replayed_after_a_restart() {
    let folder = folder();
    let log = open(folder.path());
    let a = queue(&log, "a");
    let mut reader = a.reader().unwrap();
    for n in 0..10 {
        log.commit(vec![append(&[&a], n, 100)]).await.unwrap();
    }
    for n in 0..6 {
        let entry = next(&mut reader).await;
        assert_eq!(number(&entry), n);
        if n != 4 {
            assert!(a.ack(entry.position, Outcome::Delivered));
            assert!(
                !a.ack(entry.position, Outcome::Delivered),
                "only the first outcome counts"
            );
        }
    }
    drop(reader);
    log.close();

    let log = open(folder.path());
    assert!(log.recovery().clean);
    let a = queue(&log, "a");
    let mut reader = a.reader().unwrap();
    let entry = next(&mut reader).await;
    assert_eq!((number(&entry), entry.replayed), (4, true));
    let entry = next(&mut reader).await;
    assert_eq!((number(&entry), entry.replayed), (6, false));
    let stats = a.stats().unwrap();
    assert!(stats.balances(), "{stats:?}");
    assert_eq!(stats.replayed, 5, "the items of record 4");
}

#[tokio::test]
async fn acks_above_the_cursor_survive_clean_restarts() {
    let folder = folder();
    let log = open(folder.path());
    let a = queue(&log, "a");
    fill(&log, &[&a], 0..6, 100).await;
    let mut reader = a.reader().unwrap();
    for n in 0..6 {
        let position = next(&mut reader).await.position;
        match n {
            0 | 4 => {}
            2 => assert!(a.ack(position, Outcome::Dropped { reason: "bad" })),
            _ => assert!(a.ack(position, Outcome::Delivered)),
        }
    }
    drop(reader);
    log.close();
    // A run that reads nothing must not lose them.
    open(folder.path()).close();

    let log = open(folder.path());
    let a = queue(&log, "a");
    assert_eq!(drain(&a).await, [0, 4]);
    let stats = a.stats().unwrap();
    assert_eq!((stats.delivered, stats.dropped["bad"]), (18, 3));
}

#[tokio::test]
async fn retracted_records_are_not_replayed_after_a_restart() {
    let folder = folder();
    let log = open(folder.path());
    let a = queue(&log, "a");
    fill(&log, &[&a], 0..2, 100).await;
    let mut reader = a.reader().unwrap();
    next(&mut reader).await;
    let second = next(&mut reader).await.position;
    reader.persist_watermark().await;
    drop(reader);
    a.retract_handed_out(second).await;
    log.close();

    let log = open(folder.path());
    let mut reader = queue(&log, "a").reader().unwrap();
    assert!(next(&mut reader).await.replayed);
    assert!(!next(&mut reader).await.replayed);
}

#[tokio::test]
async fn new_reader_redispatches_unacked_records() {
    let folder = folder();
    let log = open(folder.path());
    let a = queue(&log, "a");
    for n in 0..5 {
        log.commit(vec![append(&[&a], n, 100)]).await.unwrap();
    }
    let mut reader = a.reader().unwrap();
    assert_eq!(
        a.reader().unwrap_err(),
        Error::ReaderTaken {
            queue: "a".to_owned()
        }
    );
    assert_eq!(number(&next(&mut reader).await), 0);
    let second = next(&mut reader).await;
    assert!(a.ack(second.position, Outcome::Delivered));
    drop(reader);

    let mut reader = a.reader().unwrap();
    for n in [0, 2, 3, 4] {
        assert_eq!(number(&next(&mut reader).await), n);
    }
    nothing(&mut reader).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_commits_share_syncs_and_are_atomic() {
    let folder = tempfile::tempdir().unwrap();
    let log = open(folder.path());
    let a = queue(&log, "a");
    let b = queue(&log, "b");
    let mut callers = Vec::new();
    for caller in 0..32 {
        let log = log.clone();
        let a = a.clone();
        let b = b.clone();
        callers.push(tokio::spawn(async move {
            for n in 0..20 {
                let n = caller * 1000 + n * 2;
                let commit = vec![append(&[&a], n, 100), append(&[&b, &a], n + 1, 100)];
                log.commit(commit).await.unwrap();
            }
        }));
    }
    for caller in callers {
        caller.await.unwrap();
    }
    let stats = log.stats();
    assert_eq!((stats.commits, stats.records), (640, 1280));
    let in_a = drain(&a).await;
    let in_b = drain(&b).await;
    assert_eq!((in_a.len(), in_b.len()), (1280, 640));
    for pair in in_a.chunks(2) {
        assert_eq!(
            pair[0] + 1,
            pair[1],
            "the records of a commit stay together"
        );
    }
    for caller in 0..32 {
        let mine = in_b.iter().filter(|n| **n / 1000 == caller);
        assert!(mine.is_sorted(), "the commits of one caller stay in order");
    }

    let commits: Vec<_> = {
        // The writer cannot finish its first group while the index is locked.
        let _index = a.shared.index();
        (0..32)
            .map(|n| log.commit(vec![append(&[&a], n, 100)]))
            .collect()
    };
    for commit in commits {
        commit.await.unwrap();
    }
    let groups = log.stats().groups - stats.groups;
    assert!(groups <= 4, "{groups} groups for 32 commits");
}

#[tokio::test]
async fn deferrable_commit_waits_and_is_then_durable() {
    let folder = folder();
    let log = open(folder.path());
    let a = queue(&log, "a");
    for number in 0..3 {
        let arrived = tokio::time::Instant::now();
        let options = crate::CommitOptions {
            urgency: crate::Urgency::Deferrable { arrived },
            ..crate::CommitOptions::default()
        };
        let commit = log.commit_with(options, vec![append(&[&a], number, 100)], Vec::new());
        commit.await.unwrap();
        assert!(arrived.elapsed() >= std::time::Duration::from_millis(5));
        assert_eq!(log.stats().groups, number + 1);
    }
    assert_eq!(drain(&a).await, [0, 1, 2]);
}

#[tokio::test]
async fn queue_of_another_wal_is_rejected() {
    let folder = folder();
    let one = open(&folder.path().join("1"));
    let two = open(&folder.path().join("2"));
    let foreign = queue(&one, "a");
    queue(&two, "a");
    let refused = two.commit(vec![append(&[&foreign], 1, 10)]).await;
    assert!(matches!(refused, Err(CommitError::Unavailable(_))));
    assert_eq!(
        two.commit(vec![append(&[], 1, 10)]).await,
        Ok(()),
        "an append without queues is a no-op"
    );
    assert_eq!(one.stats().records + two.stats().records, 0);
    for name in ["", &"x".repeat(crate::NAME_BYTES_MAX + 1)] {
        let refused = one.queue(name, QueueLimits::default());
        assert!(matches!(refused, Err(Error::BadName { .. })));
    }
}

#[tokio::test]
async fn try_next_returns_none_when_drained() {
    let folder = folder();
    let log = open(folder.path());
    let a = queue(&log, "a");
    for n in 0..3 {
        log.commit(vec![append(&[&a], n, 100)]).await.unwrap();
    }
    let mut reader = a.reader().unwrap();
    for n in 0..3 {
        assert_eq!(number(&next(&mut reader).await), n);
    }
    assert_eq!(reader.try_next(), Ok(None));
}

#[tokio::test]
async fn new_reader_skips_acked_records() {
    let folder = folder();
    let log = open(folder.path());
    let a = queue(&log, "a");
    for n in 0..4 {
        log.commit(vec![append(&[&a], n, 100)]).await.unwrap();
    }
    let mut reader = a.reader().unwrap();
    let mut taken = Vec::new();
    for _ in 0..3 {
        taken.push(next(&mut reader).await);
    }
    for done in &taken[1..] {
        assert!(a.ack(done.position, Outcome::Delivered));
    }
    // The first record failed and is retried alone before the others are read.
    drop(reader);
    let mut reader = a.reader().unwrap();
    let probe = next(&mut reader).await;
    assert_eq!(number(&probe), 0);
    assert!(a.ack(probe.position, Outcome::Delivered));
    let last = next(&mut reader).await;
    assert_eq!(number(&last), 3);
    assert!(a.ack(last.position, Outcome::Delivered));
    nothing(&mut reader).await;
    let stats = a.stats().unwrap();
    assert!(stats.balances() && stats.records == 0, "{stats:?}");
}

#[tokio::test]
async fn open_is_exclusive_and_close_invalidates_handles() {
    let folder = folder();
    let log = open(folder.path());
    let a = queue(&log, "a");
    let mut reader = a.reader().unwrap();
    let locked = Wal::open(options(folder.path())).unwrap_err();
    assert_eq!(
        locked,
        OpenError::Locked {
            path: folder.path().to_owned()
        }
    );
    let other = log.clone();
    log.close();
    assert_eq!(reader.next().await, Err(Error::Closed));
    let refused = other.commit(vec![append(&[&a], 1, 100)]).await;
    assert!(matches!(refused, Err(CommitError::Unavailable(_))));
    let unknown = other.queue("b", QueueLimits::default());
    assert_eq!(unknown.unwrap_err(), Error::Closed);
    drop(open(folder.path()));
}

#[tokio::test]
async fn removing_a_queue_frees_space_and_counts_drops() {
    let folder = folder();
    let log = open(folder.path());
    let a = queue(&log, "a");
    let b = queue(&log, "b");
    log.commit(vec![append(&[&a, &b], 1, 1000), append(&[&a], 2, 1000)])
        .await
        .unwrap();
    let stats = log.remove_queue("a").unwrap();
    assert!(stats.balances(), "{stats:?}");
    assert_eq!(stats.dropped["removed"], 2 + 3);
    assert!(
        log.stats().owed_bytes < 1200,
        "b still has one pending record"
    );
    let refused = log.commit(vec![append(&[&a], 3, 10)]).await.unwrap_err();
    assert!(matches!(refused, CommitError::QueueRemoved { .. }));

    let again = queue(&log, "a");
    assert_eq!(
        again.stats().unwrap().accepted,
        0,
        "a queue of the same name is another queue"
    );
    log.commit(vec![append(&[&again, &b], 4, 10)])
        .await
        .unwrap();
    log.close();
    let log = open(folder.path());
    let names: Vec<_> = log.queues().into_iter().map(|stats| stats.name).collect();
    assert_eq!(names, ["b", "a"]);
    let mut reader = queue(&log, "b").reader().unwrap();
    assert_eq!(number(&next(&mut reader).await), 1);
    assert_eq!(number(&next(&mut reader).await), 4);
}

#[tokio::test]
async fn peek_returns_pending_records_without_dispatching() {
    let folder = folder();
    let log = open(folder.path());
    let a = queue(&log, "a");
    let b = queue(&log, "b");
    for n in 0..20 {
        let to: &[_] = if n % 4 == 0 { &[&b] } else { &[&a, &b] };
        log.commit(vec![append(to, n, 1000)]).await.unwrap();
    }
    let mut reader = a.reader().unwrap();
    let first = next(&mut reader).await;
    let second = next(&mut reader).await;
    let all = a.stats().unwrap().bytes;
    assert!(a.ack(second.position, Outcome::Delivered));
    let mut seen = Vec::new();
    let mut from = Some(Position::default());
    while let Some(position) = from {
        let (records, after) = a.peek(position, 3000).unwrap();
        assert!(records.len() <= 4, "{}", records.len());
        let number = |record: &Record| u64::from_le_bytes(record.payload[..8].try_into().unwrap());
        seen.extend(records.iter().map(number));
        from = after;
    }
    let pending: Vec<u64> = (0..20).filter(|n| n % 4 != 0 && *n != 2).collect();
    assert_eq!(seen, pending);
    assert_eq!(
        number(&next(&mut reader).await),
        3,
        "the reader keeps its position"
    );
    assert!(a.ack(first.position, Outcome::Delivered));
    let stats = a.stats().unwrap();
    assert!(stats.delivered_bytes > 2000);
    assert_eq!(stats.delivered_bytes + stats.bytes, all);
}

#[tokio::test]
async fn queue_with_pending_commit_or_reader_is_in_use() {
    let folder = folder();
    let log = open(folder.path());
    let a = queue(&log, "a");
    let commit = log.commit(vec![append(&[&a], 0, 100)]);
    assert!(log.remove_unused_queue("a").unwrap().is_none());
    commit.await.unwrap();
    assert_eq!(drain(&a).await, [0]);
    let reader = a.reader().unwrap();
    assert!(log.remove_unused_queue("a").unwrap().is_none());
    drop(reader);
    let account = log.remove_unused_queue("a").unwrap().unwrap();
    assert_eq!((account.accepted, account.delivered), (1, 1));
    let late = log.commit(vec![append(&[&a], 1, 100)]).await;
    assert!(matches!(late, Err(crate::CommitError::QueueRemoved { .. })));
}

#[test]
fn directories_with_records_are_private_to_their_owner() {
    use std::os::unix::fs::PermissionsExt;

    let folder = folder();
    let _log = open(folder.path());
    for directory in ["store", "store.outbox", crate::format::segment::DIRECTORY] {
        let metadata = std::fs::metadata(folder.path().join(directory)).unwrap();
        assert_eq!(metadata.permissions().mode() & 0o777, 0o700, "{directory}");
    }
}

#[tokio::test]
async fn closing_is_not_reported_as_a_writer_panic() {
    let folder = folder();
    for stop in [Wal::close, Wal::abort] {
        let log = open(folder.path());
        let panicked = log.writer_panicked();
        stop(log);
        let reported = tokio::time::timeout(std::time::Duration::ZERO, panicked);
        assert!(reported.await.is_err());
    }
}

#[tokio::test]
async fn renamed_queue_keeps_its_records_and_frees_its_name() {
    let directory = folder();
    let wal = open(directory.path());
    let old = queue(&wal, "a");
    let _other = queue(&wal, "other");
    wal.commit(vec![append(&[&old], 0, 8)]).await.unwrap();
    let rename = |new: &str| wal.rename_queues(vec![("a".to_owned(), new.to_owned())]);
    assert!(rename("other").is_err() && rename("").is_err());
    rename("b").unwrap();

    let new = queue(&wal, "a");
    let appends = vec![append(&[&old], 1, 8), append(&[&new], 2, 8)];
    wal.commit(appends).await.unwrap();
    wal.close();

    let wal = open(directory.path());
    assert_eq!(drain(&queue(&wal, "b")).await, [0, 1]);
    assert_eq!(drain(&queue(&wal, "a")).await, [2]);
    wal.close();
}
