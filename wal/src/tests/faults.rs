//! Full and failing disks: no acknowledged data is lost, and writing resumes automatically.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::{
    append, copy, drain, fill, folder, next, nothing, number, open, options, queue, record,
};
use crate::format::metadata::IdAllocator;
use crate::options::FULL_DELAY;
use crate::store::{RecoveryMode, RocksStore};
use crate::{CommitError, Error, Outcome, Queue, Wal, offline, recovery};

/// A small tmpfs, if this user may mount one. Each time it fills up, the segments move to data
/// files, which stay below the reclamation threshold.
pub(super) struct SmallTmpfs<'a>(pub(super) &'a Path);

impl<'a> SmallTmpfs<'a> {
    pub(super) fn mount(path: &'a Path) -> Option<Self> {
        let mut mount = Command::new("mount");
        mount
            .args(["-t", "tmpfs", "-o", "size=64m", "tmpfs"])
            .arg(path);
        mount
            .output()
            .is_ok_and(|output| output.status.success())
            .then_some(Self(path))
    }
}

impl Drop for SmallTmpfs<'_> {
    fn drop(&mut self) {
        // A leftover mount only prevents the removal of the directory.
        let _ = Command::new("umount").arg("-l").arg(self.0).output();
    }
}

/// Retries a commit until it succeeds.
async fn resume(log: &Wal, queue: &crate::Queue, number: u64) {
    let again = async {
        while log
            .commit(vec![append(&[queue], number, 1000)])
            .await
            .is_err()
        {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let resumed = tokio::time::timeout(Duration::from_secs(60), again).await;
    assert!(
        resumed.is_ok(),
        "writing should resume: {:?}",
        log.stats().health
    );
}

#[tokio::test]
async fn full_disk_refuses_commits_and_recovers() {
    let folder = folder();
    let Some(small) = SmallTmpfs::mount(folder.path()) else {
        return test_skip::skip("cannot mount a small file system");
    };
    let log = Wal::open(options(&small.0.join("log"))).unwrap();
    let a = queue(&log, "a");
    let mut number = 0;
    let mut acknowledged = Vec::new();
    for _ in 0..3 {
        let mut filler = File::create(small.0.join("filler")).unwrap();
        while filler.write_all(&[0; 1 << 16]).is_ok() {}
        drop(filler);
        let mut failed = 0;
        while failed < 3 {
            match log.commit(vec![append(&[&a], number, 100_000)]).await {
                Ok(()) => acknowledged.push(number),
                Err(error) => {
                    assert!(error.is_retryable(), "{error}");
                    failed += 1;
                }
            }
            number += 1;
            assert!(number < 10_000, "the disk does not run full");
        }
        assert!(log.stats().health.is_some());
        fs::remove_file(small.0.join("filler")).unwrap();
        resume(&log, &a, number).await;
        acknowledged.push(number);
        number += 1;
        assert_eq!(log.stats().health, None);
        // Refused commits may still have reached the disk.
        let drained = drain(&a).await;
        assert!(acknowledged.iter().all(|number| drained.contains(number)));
        assert!(drained.is_sorted_by(|a, b| a < b), "no duplicates");
        acknowledged.clear();
        assert!(a.stats().unwrap().balances());
    }
    assert!(log.stats().reopened >= 1, "the disk never ran full");
    log.close();
    drop(small);
}

#[tokio::test]
async fn wal_on_a_full_disk_opens_delivers_and_keeps_progress() {
    let folder = folder();
    let Some(small) = SmallTmpfs::mount(folder.path()) else {
        return test_skip::skip("cannot mount a small file system");
    };
    let path = small.0.join("log");
    let log = Wal::open(options(&path)).unwrap();
    fill(&log, &[&queue(&log, "a")], 0..28, 100_000).await;
    log.close();
    let mut filler = File::create(small.0.join("filler")).unwrap();
    let mut fill_up = || while filler.write_all(&[0; 1 << 12]).is_ok() {};
    fill_up();
    let log = Wal::open(options(&path)).unwrap();
    fill_up();
    assert_eq!(drain(&queue(&log, "a")).await, (0..28).collect::<Vec<_>>());
    log.close();
    fill_up();
    let log = Wal::open(options(&path)).unwrap();
    assert_eq!(queue(&log, "a").stats().unwrap().records, 0);
    log.close();
    drop(small);
}

#[tokio::test]
async fn wal_opens_repeatedly_on_a_full_disk_without_space_for_a_flush() {
    let folder = folder();
    let Some(small) = SmallTmpfs::mount(folder.path()) else {
        return test_skip::skip("cannot mount a small file system");
    };
    let path = small.0.join("log");
    let mut settings = options(&path);
    settings.memtable_bytes = 8 << 20;
    let log = Wal::open(settings.clone()).unwrap();
    fill(&log, &[&queue(&log, "a")], 0..130, 100_000).await;
    log.close();

    let mut filler = File::create(small.0.join("filler")).unwrap();
    for _ in 0..3 {
        while filler.write_all(&[0; 1 << 12]).is_ok() {}
        let log = Wal::open(settings.clone()).unwrap();
        assert!(!log.recovery().is_damaged());
        log.close();
    }
    let log = Wal::open(settings).unwrap();
    assert_eq!(drain(&queue(&log, "a")).await, (0..130).collect::<Vec<_>>());
    log.close();
    drop(small);
}

/// Simulates a sender whose backend is available while `up` is set: it acknowledges records, or
/// restarts its reader on failure. Counts the acknowledgements of each number.
async fn serve(queue: Queue, up: Arc<AtomicBool>, stop: Arc<AtomicBool>) -> BTreeMap<u64, u64> {
    let mut settled = BTreeMap::new();
    loop {
        let mut reader = queue.reader().unwrap();
        loop {
            match tokio::time::timeout(Duration::from_millis(5), reader.next()).await {
                Ok(Ok(entry)) if up.load(Ordering::Relaxed) => {
                    if queue.ack(entry.position, Outcome::Delivered) {
                        *settled.entry(number(&entry)).or_default() += 1;
                    }
                }
                Ok(_) => {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                    break;
                }
                Err(_) if stop.load(Ordering::Relaxed) && queue.stats().unwrap().records == 0 => {
                    return settled;
                }
                Err(_) => {}
            }
        }
    }
}

#[tokio::test]
async fn full_disk_with_active_readers_keeps_counts_balanced() {
    let folder = folder();
    let Some(small) = SmallTmpfs::mount(folder.path()) else {
        return test_skip::skip("cannot mount a small file system");
    };
    let log = Wal::open(options(&small.0.join("log"))).unwrap();
    let a = queue(&log, "a");
    let b = queue(&log, "b");
    let [always, up, stop] = [true, false, false].map(|is| Arc::new(AtomicBool::new(is)));
    let steady = tokio::spawn(serve(a.clone(), always, stop.clone()));
    let fickle = tokio::spawn(serve(b.clone(), up.clone(), stop.clone()));
    let mut next = 0;
    let mut acknowledged = Vec::new();
    for _ in 0..5 {
        up.store(false, Ordering::Relaxed);
        let mut filler = File::create(small.0.join("filler")).unwrap();
        while filler.write_all(&[0; 1 << 12]).is_ok() {}
        drop(filler);
        let mut failed = 0;
        while failed < 5 {
            let mut commits = tokio::task::JoinSet::new();
            for n in next..next + 5 {
                let log = log.clone();
                let append = append(&[&a, &b], n, 20_000);
                commits.spawn(async move { (n, log.commit(vec![append]).await) });
            }
            next += 5;
            while let Some(result) = commits.join_next().await {
                match result.unwrap() {
                    (n, Ok(())) => acknowledged.push(n),
                    (_, Err(_)) => failed += 1,
                }
            }
        }
        // Pending data is delivered while the disk is full and shortly after.
        up.store(true, Ordering::Relaxed);
        tokio::time::sleep(Duration::from_millis(50)).await;
        fs::remove_file(small.0.join("filler")).unwrap();
        resume(&log, &a, next).await;
        for n in next + 1..next + 4 {
            log.commit(vec![append(&[&a, &b], n, 20_000)])
                .await
                .unwrap();
            acknowledged.push(n);
        }
        next += 4;
    }
    up.store(true, Ordering::Relaxed);
    stop.store(true, Ordering::Relaxed);
    let steady = steady.await.unwrap();
    let fickle = fickle.await.unwrap();
    assert!(log.stats().reopened >= 1, "the disk never ran full");
    for (queue, settled) in [(&a, steady), (&b, fickle)] {
        assert!(acknowledged.iter().all(|n| settled.contains_key(n)));
        let twice: Vec<_> = settled.iter().filter(|(_, count)| **count > 1).collect();
        assert!(twice.is_empty(), "acknowledged more than once: {twice:?}");
        let refused: Vec<_> = settled
            .keys()
            .filter(|n| !acknowledged.contains(n))
            .collect();
        let items: u64 = settled.keys().map(|n| n % 7 + 1).sum();
        let stats = queue.stats().unwrap();
        assert_eq!(stats.delivered, items, "refused and delivered: {refused:?}");
        assert!(
            stats.balances(),
            "{stats:?}, refused and delivered: {refused:?}"
        );
    }
    log.close();
    drop(small);
}

#[tokio::test]
async fn wal_is_not_recreated_when_its_disk_is_unmounted() {
    let folder = folder();
    let Some(small) = SmallTmpfs::mount(folder.path()) else {
        return test_skip::skip("cannot mount a small file system");
    };
    let path = folder.path().join("log");
    let log = Wal::open(options(&path)).unwrap();
    let a = queue(&log, "a");
    log.commit(vec![append(&[&a], 1, 1000)]).await.unwrap();
    while log.commit(vec![append(&[&a], 2, 500_000)]).await.is_ok() {}
    // The directory under the mount point exists and has free space.
    drop(small);
    assert!(!path.exists(), "the disk is unmounted");
    fs::create_dir(&path).unwrap();
    for turn in 0..20 {
        let refused = log.commit(vec![append(&[&a], 3, 1000)]).await.unwrap_err();
        assert!(refused.is_retryable(), "{turn}: {refused}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let health = log.stats().health.unwrap();
    assert!(
        health.contains("check that its disk is mounted"),
        "{health}"
    );
    assert!(!path.join("store").join("CURRENT").exists());
    log.close();
}

/// A WAL whose disk disappears after three commits and returns with only the first `records` of
/// them. `are_delivered` says whether all three were delivered before.
async fn returned_with(
    records: u64,
    are_delivered: bool,
) -> Option<(Wal, Queue, tempfile::TempDir, tempfile::TempDir)> {
    let backup = folder();
    let folder = folder();
    let small = SmallTmpfs::mount(folder.path())?;
    let path = folder.path().join("log");
    let log = Wal::open(options(&path)).unwrap();
    let a = queue(&log, "a");
    for number in 1..=3 {
        log.commit(vec![append(&[&a], number, 1000)]).await.unwrap();
        if number == records {
            copy(&path, &backup.path().join("log"));
        }
    }
    if are_delivered {
        assert_eq!(drain(&a).await, [1, 2, 3]);
    }
    let mut filler = File::create(folder.path().join("filler")).unwrap();
    while filler.write_all(&[0; 1 << 12]).is_ok() {}
    let refused = log.commit(vec![append(&[&a], 4, 6_000_000)]).await;
    assert!(refused.is_err_and(|error| error.is_retryable()));
    drop(small);
    std::mem::forget(SmallTmpfs::mount(folder.path())?);
    copy(&backup.path().join("log"), &folder.path().join("new"));
    fs::rename(folder.path().join("new"), &path).unwrap();
    Some((log, a, folder, backup))
}

#[tokio::test]
async fn disk_that_lost_only_the_last_group_is_reused() {
    for are_delivered in [false, true] {
        let returned = returned_with(2, are_delivered).await;
        let Some((log, a, folder, _backup)) = returned else {
            return test_skip::skip("cannot mount a small file system");
        };
        let small = SmallTmpfs(folder.path());
        resume(&log, &a, 5).await;
        let damage = log.stats().damage;
        assert_eq!(damage[0].records, Some(1), "{damage:?}");
        let (left, lost) = if are_delivered {
            (&[5][..], 0)
        } else {
            (&[1, 2, 5][..], record(3, 8).items)
        };
        assert_eq!(drain(&a).await, left);
        let stats = a.stats().unwrap();
        assert!(stats.balances(), "{stats:?}");
        assert_eq!(stats.dropped.values().sum::<u64>(), lost, "{stats:?}");
        log.close();
        // The auxiliary files have moved to the new mount too.
        let log = open(&folder.path().join("log"));
        assert!(log.recovery().clean, "{:?}", log.recovery());
        assert!(queue(&log, "a").stats().unwrap().balances());
        log.close();
        drop(small);
    }
}

#[tokio::test]
async fn sequences_of_a_failed_group_are_not_reported_missing() {
    let backup = folder();
    let folder = folder();
    let Some(_small) = SmallTmpfs::mount(folder.path()) else {
        return test_skip::skip("cannot mount a small file system");
    };
    let path = folder.path().join("log");
    let killed = backup.path().join("log");
    let log = open(&path);
    let a = queue(&log, "a");
    fill(&log, &[&a], 1..2, 1000).await;
    let mut filler = File::create(folder.path().join("filler")).unwrap();
    while filler.write_all(&[0; 1 << 12]).is_ok() {}
    let refused = log.commit(vec![append(&[&a], 2, 6_000_000)]).await;
    assert!(
        matches!(refused, Err(CommitError::Unavailable(_))),
        "{refused:?}"
    );
    filler.set_len(0).unwrap();
    let reopened = async {
        while log.stats().reopened == 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), reopened)
        .await
        .unwrap();
    // The cursor passes the failed group, and no other group follows.
    let mut reader = a.reader().unwrap();
    let entry = next(&mut reader).await;
    nothing(&mut reader).await;
    a.ack(entry.position, Outcome::Delivered);
    let mark = fs::read(recovery::high_watermark_path(&path)).unwrap();
    log.close();
    copy(&path, &killed);
    fs::write(recovery::high_watermark_path(&killed), mark).unwrap();
    for path in [killed, path] {
        assert!(offline::check(&path).unwrap().is_sound());
        let log = open(&path);
        assert!(!log.recovery().is_damaged(), "{:?}", log.recovery());
        let a = queue(&log, "a");
        fill(&log, &[&a], 3..5, 1000).await;
        assert_eq!(drain(&a).await, [3, 4]);
    }
}

#[tokio::test]
async fn disk_that_lost_more_than_one_group_is_rejected() {
    let Some((log, a, folder, _backup)) = returned_with(1, false).await else {
        return test_skip::skip("cannot mount a small file system");
    };
    let small = SmallTmpfs(folder.path());
    for _ in 0..20 {
        let refused = log.commit(vec![append(&[&a], 5, 1000)]).await.unwrap_err();
        assert!(refused.is_retryable(), "{refused}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let health = log.stats().health.unwrap();
    assert!(
        health.contains("check that the correct disk is mounted"),
        "{health}"
    );
    log.close();
    // No reopen attempt has checkpointed its record.
    let path = folder.path().join("log");
    let store = RocksStore::open(
        &recovery::store_path(&path),
        &options(&path),
        RecoveryMode::Strict,
    )
    .unwrap();
    let stream = IdAllocator::default().stream;
    assert!(store.last(stream, 3).unwrap().is_none());
    drop(store);
    drop(small);
}

#[tokio::test]
async fn queue_is_restored_after_a_failed_removal() {
    let folder = folder();
    let Some(small) = SmallTmpfs::mount(folder.path()) else {
        return test_skip::skip("cannot mount a small file system");
    };
    let log = Wal::open(options(&small.0.join("log"))).unwrap();
    let a = queue(&log, "a");
    let b = queue(&log, "b");
    for n in 0..10 {
        log.commit(vec![append(&[&a, &b], n, 5000)]).await.unwrap();
    }
    let mut filler = File::create(small.0.join("filler")).unwrap();
    while filler.write_all(&[0; 1 << 12]).is_ok() {}
    drop(filler);
    // A failed commit uses up the remaining segment space.
    while log.commit(vec![append(&[&b], 100, 500_000)]).await.is_ok() {}
    let failed = log.remove_queue("a");
    assert!(matches!(failed, Err(Error::Store(_))), "{failed:?}");
    fs::remove_file(small.0.join("filler")).unwrap();
    resume(&log, &b, 101).await;
    let a = queue(&log, "a");
    assert_eq!(drain(&a).await, (0..10).collect::<Vec<_>>());
    assert!(a.stats().unwrap().balances());
    log.commit(vec![append(&[&a, &b], 102, 100)]).await.unwrap();
    assert_eq!(drain(&a).await, [102]);
    assert_eq!(drain(&b).await.last(), Some(&102));
    log.close();
    drop(small);
}

/// Commits a record that fills its segment.
async fn overflow(log: &Wal, queue: &Queue, number: u64) -> Result<(), CommitError> {
    log.commit(vec![append(&[queue], number, 1_100_000)]).await
}

#[tokio::test]
async fn failed_removal_does_not_delete_the_queues_files() {
    let folder = folder();
    let segments = folder.path().join("segments");
    let away = folder.path().join("away");
    let log = open(folder.path());
    let a = queue(&log, "a");
    let b = queue(&log, "b");
    fill(&log, &[&a], 0..1, 1000).await;
    // The fourth segment starts a checkpoint, whose failure surfaces in the next write.
    fs::rename(&segments, &away).unwrap();
    for number in 1..4 {
        overflow(&log, &b, number).await.unwrap();
    }
    assert!(matches!(log.remove_queue("a"), Err(Error::Store(_))));
    let discarded = || log.shared().index().discarded.clone();
    assert!(discarded().is_empty());
    fs::rename(&away, &segments).unwrap();
    resume(&log, &b, 4).await;
    assert!(discarded().is_empty());
    assert_eq!(drain(&queue(&log, "a")).await, [0]);
    log.remove_queue("a").unwrap();
    assert_eq!(discarded(), [IdAllocator::default().stream]);
}

#[tokio::test]
async fn queue_lost_by_the_disk_keeps_later_records() {
    let folder = folder();
    let [path, backup, gone] = ["log", "kept", "gone"].map(|name| folder.path().join(name));
    let log = open(&path);
    let a = queue(&log, "a");
    for number in 0..2 {
        overflow(&log, &a, number).await.unwrap();
    }
    copy(&path, &backup);
    fs::rename(&path, gone).unwrap();
    let b = queue(&log, "b");
    overflow(&log, &a, 2).await.unwrap_err();
    fs::rename(backup, &path).unwrap();
    resume(&log, &b, 3).await;
    log.close();
    let log = open(&path);
    assert_eq!(drain(&queue(&log, "a")).await, [0, 1]);
    assert_eq!(drain(&queue(&log, "b")).await, [3]);
}

#[tokio::test]
async fn disk_reserve_refuses_before_the_disk_is_full() {
    let folder = folder();
    let mut options = options(folder.path());
    options.disk_reserve_bytes = u64::MAX;
    let refused = Wal::open(options.clone())
        .unwrap()
        .queue("a", crate::QueueLimits::default());
    assert!(
        refused
            .unwrap_err()
            .to_string()
            .contains("disk of the WAL is full")
    );

    options.disk_reserve_bytes = 0;
    let log = Wal::open(options.clone()).unwrap();
    let a = queue(&log, "a");
    log.commit(vec![append(&[&a], 1, 100)]).await.unwrap();
    log.close();
    options.disk_reserve_bytes = u64::MAX;
    let log = Wal::open(options).unwrap();
    let a = queue(&log, "a");
    let refused = log.commit(vec![append(&[&a], 2, 100)]).await;
    assert_eq!(refused, Err(CommitError::DiskFull));
    assert_eq!(drain(&a).await, [1], "queues keep draining");
    let refused = log.commit(vec![append(&[&a], 3, 100)]).await;
    assert_eq!(refused, Err(CommitError::DiskFull));
    // Progress is still written, even without a clean shutdown.
    for number in 0..30 {
        tokio::time::sleep(FULL_DELAY * 2).await;
        let copied = folder.path().join(format!("copied-{number}"));
        copy(folder.path(), &copied);
        let log = Wal::open(super::options(&copied)).unwrap();
        if queue(&log, "a").stats().unwrap().records == 0 {
            return;
        }
    }
    panic!("the acknowledgement was not written to the disk");
}
