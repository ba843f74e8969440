//! Bulk files: reading, validity and reclamation.

use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use tokio::time::Instant;

use super::segments::frames;
use super::{
    append, copy, drain, fill, folder, next, number, open, options, queue, record, store_files,
};
use crate::format::record::{RecordKey, StoredRecord, UnsequencedRecord};
use crate::index::counts::Counts;
use crate::store::{RecoveryMode, RocksStore};
use crate::{Wal, offline, recovery};

fn with_files(path: &Path) -> Wal {
    let mut options = options(path);
    options.bulk_bytes_min = 10_000;
    options.behind_bytes = 0;
    Wal::open(options).unwrap()
}

#[tokio::test]
async fn files_and_batches_are_read_as_one_queue() {
    let folder = folder();
    let log = with_files(folder.path());
    let a = queue(&log, "a");
    let b = queue(&log, "b");
    let mut reader = a.reader().unwrap();
    for n in 0..60 {
        let size = if n % 3 == 0 { 12_000 } else { 500 };
        let to: &[_] = if n % 2 == 0 { &[&a] } else { &[&a, &b] };
        log.commit(vec![append(to, n, size)]).await.unwrap();
        assert_eq!(number(&next(&mut reader).await), n);
    }
    let stats = log.stats();
    assert!(stats.bulk_bytes > 20 * 12_000 && stats.bulk_bytes < stats.bytes);
    drop(reader);
    log.close();
    let log = with_files(folder.path());
    assert!(!log.recovery().is_damaged(), "{:?}", log.recovery());
    assert_eq!(drain(&queue(&log, "a")).await, (0..60).collect::<Vec<_>>());
    let odd: Vec<u64> = (0..60).filter(|n| n % 2 == 1).collect();
    assert_eq!(drain(&queue(&log, "b")).await, odd);
    assert!(log.stats().disk_reads > 0);
}

#[tokio::test]
async fn bulk_files_are_reclaimed_when_fully_acked() {
    let folder = folder();
    let log = with_files(folder.path());
    let a = queue(&log, "a");
    for round in 0..3 {
        fill(&log, &[&a], round * 20..round * 20 + 20, 3_000_000).await;
        assert!(log.stats().disk_bytes > 60_000_000);
        assert_eq!(drain(&a).await.len(), 20);
        let began = Instant::now();
        // Less than 32 MiB of files is not reclaimed.
        while log.stats().disk_bytes > 40_000_000 {
            assert!(
                began.elapsed() < Duration::from_secs(20),
                "{:?}",
                log.stats()
            );
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

#[tokio::test]
async fn bulk_file_without_metadata_is_ignored() {
    let folder = folder();
    let log = with_files(folder.path());
    let a = queue(&log, "a");
    fill(&log, &[&a], 0..5, 12_000).await;
    log.close();
    // Ingest the next sequences as a crash before the metadata batch would leave them: in the
    // queue's stream and in a new one.
    let orphan = |stream: u32, sequence: u64| -> StoredRecord {
        let draft = UnsequencedRecord::new(&record(666, 12_000));
        draft.seal(RecordKey { stream, sequence }, 0, Counts::default())
    };
    let path = recovery::store_path(folder.path());
    let store = RocksStore::open(&path, &options(folder.path()), RecoveryMode::Strict).unwrap();
    store.ingest(&[orphan(1, 6), orphan(1, 7)]).unwrap();
    store.ingest(&[orphan(2, 8)]).unwrap();
    drop(store);

    for life in 0..2 {
        let log = with_files(folder.path());
        assert!(!log.recovery().is_damaged(), "{:?}", log.recovery());
        let a = queue(&log, "a");
        let b = queue(&log, "b");
        fill(&log, &[&a, &b], 10 + life..11 + life, 12_000).await;
        fill(&log, &[&a], 20 + life..21 + life, 12_000).await;
        if life == 1 {
            assert_eq!(drain(&a).await, [0, 1, 2, 3, 4, 10, 20, 11, 21]);
            assert_eq!(drain(&b).await, [10, 11]);
        }
        log.close();
    }
}

#[tokio::test]
async fn ignored_bulk_file_is_not_reported_missing_later() {
    let folder = folder();
    let mut path = folder.path().join("0");
    let log = with_files(&path);
    fill(&log, &[&queue(&log, "a")], 0..2, 12_000).await;
    log.close();
    let store = RocksStore::open(
        &recovery::store_path(&path),
        &options(&path),
        RecoveryMode::Strict,
    )
    .unwrap();
    for (stream, sequence) in [(2, 3), (1, 4)] {
        let draft = UnsequencedRecord::new(&record(666, 12_000));
        let orphan = draft.seal(RecordKey { stream, sequence }, 0, Counts::default());
        store.ingest(&[orphan]).unwrap();
    }
    drop(store);
    // Each run is killed before it writes a frame.
    for life in 1..4 {
        let log = with_files(&path);
        assert!(!log.recovery().is_damaged(), "{:?}", log.recovery());
        let killed = folder.path().join(life.to_string());
        copy(&path, &killed);
        let check = offline::check(&killed).unwrap();
        assert!(check.is_sound(), "{check:?}");
        path = killed;
    }
    assert_eq!(drain(&queue(&with_files(&path), "a")).await, [0, 1]);
}

#[tokio::test]
async fn record_after_an_ignored_bulk_file_is_kept() {
    for idle_lives in 0..4 {
        let folder = folder();
        let log = with_files(folder.path());
        fill(&log, &[&queue(&log, "a")], 0..2, 12_000).await;
        log.close();
        let path = recovery::store_path(folder.path());
        let store = RocksStore::open(&path, &options(folder.path()), RecoveryMode::Strict).unwrap();
        let orphan = UnsequencedRecord::new(&record(666, 12_000)).seal(
            RecordKey::new(1, 3),
            2,
            Counts::default(),
        );
        store.ingest(&[orphan]).unwrap();
        drop(store);
        (0..idle_lives).for_each(|_| with_files(folder.path()).close());
        let log = with_files(folder.path());
        fill(&log, &[&queue(&log, "a")], 2..4, 100).await;
        log.close();
        let log = with_files(folder.path());
        assert_eq!(drain(&queue(&log, "a")).await, [0, 1, 2, 3], "{idle_lives}");
    }
}

#[tokio::test]
async fn corrupt_bulk_file_loses_only_its_own_records() {
    let folder = folder();
    let base = folder.path().join("base");
    let log = with_files(&base);
    let a = queue(&log, "a");
    fill(&log, &[&a], 0..10, 20_000).await;
    // A small record between the corrupt file and the next one.
    fill(&log, &[&a], 10..11, 100).await;
    fill(&log, &[&a], 11..13, 20_000).await;
    log.close();
    let files = store_files(&base, "sst");
    let files: Vec<_> = files
        .iter()
        .filter(|file| fs::metadata(file).unwrap().len() > 20_000)
        .collect();
    assert_eq!(files.len(), 12);
    for (index, lost) in [(0, 0), (9, 9), (11, 12)] {
        let name = Path::new(files[index].file_name().unwrap());
        let length = fs::metadata(files[index]).unwrap().len();
        // Corrupt the record, the index or the footer, or delete the file.
        for at in [10_000, length - 600, length - 20, length] {
            let path = folder.path().join(format!("{index} {at}"));
            copy(&base, &path);
            let file = path.join("store").join(name);
            if at == length {
                fs::remove_file(file).unwrap();
            } else {
                super::corruption::flip(&file, at);
            }
            let log = with_files(&path);
            let a = queue(&log, "a");
            let drained = drain(&a).await;
            for n in (0..13).filter(|n| *n != lost) {
                assert!(
                    drained.contains(&n),
                    "{n} is lost with file {index} at {at}: {drained:?}"
                );
            }
            assert!(a.stats().unwrap().balances());
            fill(&log, &[&a], 20..21, 20_000).await;
            assert_eq!(drain(&a).await, [20]);
        }
    }
}

#[tokio::test]
async fn repair_keeps_bulk_files() {
    let folder = folder();
    let log = with_files(folder.path());
    let a = queue(&log, "a");
    fill(&log, &[&a], 0..3, 20_000).await;
    fill(&log, &[&a], 3..5, 100).await;
    log.flush();
    log.close();
    fs::remove_file(folder.path().join("store").join("CURRENT")).unwrap();
    for life in 0..2 {
        let log = with_files(folder.path());
        assert_eq!(log.recovery().repaired, life == 0, "{:?}", log.recovery());
        let a = queue(&log, "a");
        fill(&log, &[&a], 10 + life..11 + life, 20_000).await;
        if life == 1 {
            assert_eq!(drain(&a).await, [0, 1, 2, 3, 4, 10, 11]);
            assert!(a.stats().unwrap().balances());
        }
    }
}

#[tokio::test]
async fn acked_bulk_files_survive_a_corrupt_segment() {
    let folder = folder();
    let from = folder.path().join("from");
    let to = folder.path().join("to");
    let log = with_files(&from);
    let a = queue(&log, "a");
    fill(&log, &[&a], 0..3, 500).await;
    let last = frames(&from).pop().unwrap();
    fill(&log, &[&a], 3..6, 500).await;
    fill(&log, &[&a], 6..9, 12_000).await;
    copy(&from, &to);
    let newest = frames(&to).pop().unwrap().file;
    File::options()
        .write(true)
        .open(newest)
        .unwrap()
        .set_len(last.at + last.length)
        .unwrap();

    let log = open(&to);
    assert!(log.recovery().missing > 0 && log.recovery().quarantined.is_some());
    let a = queue(&log, "a");
    assert_eq!(drain(&a).await, [0, 1, 2, 6, 7, 8]);
    let stats = a.stats().unwrap();
    assert!(stats.balances(), "{stats:?}");
    assert_eq!(
        stats.dropped["damaged"],
        (3..6).map(|n| n % 7 + 1).sum::<u64>()
    );
}
