//! Corrupt files: readable data is delivered, corrupt data never is, and losses are counted and
//! reported.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::segments::frames;
use super::{append, copy, drain, fill, folder, open, options, queue, store_files};
use crate::format::frame::AtomicWriteBatch;
use crate::format::metadata::{MetadataKey, NEWEST_FORMAT};
use crate::store::{RecoveryMode, RocksStore};
use crate::{OpenError, Outcome, Wal, recovery};

/// Flips one bit of a file.
pub(super) fn flip(path: &Path, at: u64) {
    let file = File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 0x10], at).unwrap();
}

/// Creates an uncleanly stopped WAL with 40 records in RocksDB's log file. Returns that file's
/// length after each record's checkpoint.
async fn unclosed(path: &Path) -> Vec<u64> {
    let folder = folder();
    let log = open(folder.path());
    let a = queue(&log, "a");
    let mut lengths = Vec::new();
    for n in 0..40 {
        log.commit(vec![append(&[&a], n, 200)]).await.unwrap();
        log.checkpoint();
        let newest = store_files(folder.path(), "log").pop().unwrap();
        lengths.push(fs::metadata(newest).unwrap().len());
    }
    copy(folder.path(), path);
    lengths
}

#[tokio::test]
async fn truncated_log_file_keeps_records_before_the_cut() {
    check_truncated_log_files(1009).await;
}

/// Truncates RocksDB's log file at every `step`th byte.
async fn check_truncated_log_files(step: usize) {
    let folder = folder();
    let base = folder.path().join("base");
    let lengths = unclosed(&base).await;
    for cut in (lengths[0]..=lengths[39])
        .step_by(step)
        .chain([lengths[39]])
    {
        let path = folder.path().join(cut.to_string());
        copy(&base, &path);
        let newest = store_files(&path, "log").pop().unwrap();
        File::options()
            .write(true)
            .open(newest)
            .unwrap()
            .set_len(cut)
            .unwrap();

        let log = open(&path);
        let whole = lengths.iter().filter(|length| **length <= cut).count() as u64;
        assert_eq!(log.recovery().missing, 40 - whole, "cut at {cut}");
        assert_eq!(
            log.recovery().quarantined.is_some(),
            whole < 40,
            "cut at {cut}"
        );
        let a = queue(&log, "a");
        fill(&log, &[&a], 100..101, 200).await;
        let expected: Vec<u64> = (0..whole).chain([100]).collect();
        assert_eq!(drain(&a).await, expected, "cut at {cut}");
        assert!(a.stats().unwrap().balances());
        log.close();
        assert!(
            !open(&path).recovery().is_damaged(),
            "corruption is reported once"
        );
        fs::remove_dir_all(path).unwrap();
    }
}

/// Creates a WAL that was killed while checkpointing its last record, which is still in its
/// segment. Returns the length of RocksDB's log file before and after that checkpoint.
async fn killed_in_a_checkpoint(path: &Path) -> (u64, u64) {
    let folder = folder();
    let log = open(folder.path());
    let a = queue(&log, "a");
    fill(&log, &[&a], 0..9, 200).await;
    log.checkpoint();
    fill(&log, &[&a], 9..10, 200).await;
    let before = folder.path().join("before");
    copy(folder.path(), &before);
    log.checkpoint();
    copy(folder.path(), path);
    let segment = frames(&before).pop().unwrap().file;
    fs::copy(&segment, path.join(segment.strip_prefix(&before).unwrap())).unwrap();
    let length = |path| {
        let newest = store_files(path, "log").pop().unwrap();
        fs::metadata(newest).unwrap().len()
    };
    (length(&before), length(path))
}

#[tokio::test]
async fn torn_checkpoint_loses_nothing() {
    check_torn_checkpoints(37).await;
}

/// Tears a checkpoint at every `step`th byte, and after the last.
async fn check_torn_checkpoints(step: usize) {
    let folder = folder();
    let base = folder.path().join("base");
    let (before, after) = killed_in_a_checkpoint(&base).await;
    for cut in (before..after).step_by(step).chain([after]) {
        // A file system may also persist the new length with zeros in place of the data.
        for zeros in [false, true] {
            let path = folder.path().join("torn");
            copy(&base, &path);
            let newest = store_files(&path, "log").pop().unwrap();
            let file = File::options().write(true).open(&newest).unwrap();
            file.set_len(cut).unwrap();
            if zeros {
                file.set_len(after).unwrap();
            }
            let log = open(&path);
            let what = format!("cut at {cut} of {after}, {zeros}");
            assert!(!log.recovery().is_damaged(), "{what}: {:?}", log.recovery());
            let expected: Vec<u64> = (0..10).collect();
            assert_eq!(drain(&queue(&log, "a")).await, expected, "{what}");
            drop(log);
            fs::remove_dir_all(path).unwrap();
        }
    }
}

#[tokio::test]
async fn bit_flip_in_a_log_file_is_reported_and_never_delivered() {
    let folder = folder();
    let base = folder.path().join("base");
    let lengths = unclosed(&base).await;
    let mut noticed = 0;
    for at in (lengths[0]..lengths[39]).step_by(211) {
        let path = folder.path().join(at.to_string());
        copy(&base, &path);
        flip(&store_files(&path, "log").pop().unwrap(), at);
        let log = open(&path);
        let a = queue(&log, "a");
        let drained = drain(&a).await;
        let missing = 40 - drained.len() as u64;
        assert_eq!(drained, (0..40 - missing).collect::<Vec<_>>());
        assert_eq!(log.recovery().missing, missing, "bit at {at}");
        assert!(a.stats().unwrap().balances());
        noticed += u64::from(missing > 0);
        drop(log);
        fs::remove_dir_all(path).unwrap();
    }
    assert!(noticed > 10, "the bits were not in the records");
}

#[tokio::test]
async fn bit_flip_that_would_hang_rocksdb_is_handled() {
    let folder = folder();
    let base = folder.path().join("base");
    let lengths = unclosed(&base).await;
    // Change the type of the fragment after record 20 to a recycled one.
    let path = folder.path().join("flipped");
    copy(&base, &path);
    let newest = store_files(&path, "log").pop().unwrap();
    let file = File::options().write(true).open(&newest).unwrap();
    file.write_all_at(&[5], lengths[19] + 6).unwrap();
    assert!(crate::offline::check(&path).is_ok_and(|check| !check.is_sound()));
    let log = open(&path);
    assert_eq!(log.recovery().missing, 20);
    assert_eq!(drain(&queue(&log, "a")).await, (0..20).collect::<Vec<_>>());
    log.close();
    assert_eq!(crate::offline::repair(&path).unwrap().salvaged.records, 0);

    // The same in a manifest and in a torn tail.
    let path = folder.path().join("manifest");
    copy(&base, &path);
    let manifest = fs::read_dir(path.join("store")).unwrap();
    let mut manifest = manifest.map(|entry| entry.unwrap().path());
    let manifest = manifest
        .find(|path| path.to_string_lossy().contains("MANIFEST"))
        .unwrap();
    let length = u16::from_le_bytes(fs::read(&manifest).unwrap()[4..6].try_into().unwrap());
    let file = File::options().write(true).open(&manifest).unwrap();
    file.write_all_at(&[7], u64::from(length) + 7 + 6).unwrap();
    let newest = store_files(&path, "log").pop().unwrap();
    let file = File::options().append(true).open(newest).unwrap();
    std::io::Write::write_all(&mut &file, &[7; 300]).unwrap();
    let log = open(&path);
    assert!(log.recovery().is_damaged());
    assert!(queue(&log, "a").stats().unwrap().balances());
}

/// Creates a closed WAL with 30 records of 40 kB in one data file.
async fn in_a_file(path: &Path) {
    let mut options = options(path);
    options.memtable_bytes = 16 << 20;
    let log = Wal::open(options).unwrap();
    let a = queue(&log, "a");
    fill(&log, &[&a], 0..30, 40_000).await;
    log.flush();
    log.close();
    // The largest file holds the records, and another the metadata.
    assert!(!store_files(path, "sst").is_empty());
}

pub(super) fn largest(path: &Path) -> std::path::PathBuf {
    let files = store_files(path, "sst");
    files
        .into_iter()
        .max_by_key(|file| fs::metadata(file).unwrap().len())
        .unwrap()
}

#[tokio::test]
async fn corrupt_data_file_loses_only_the_affected_records() {
    let folder = folder();
    let base = folder.path().join("base");
    in_a_file(&base).await;
    // Inside the first, a middle and the last record.
    for (at, lost) in [
        (20_000, 0),
        (20_000 + 40_100 * 14, 14),
        (20_000 + 40_100 * 29, 29),
    ] {
        let path = folder.path().join(at.to_string());
        copy(&base, &path);
        flip(&largest(&path), at);
        let log = open(&path);
        assert_eq!(log.recovery().broken_streams, u64::from(lost == 29));
        let a = queue(&log, "a");
        let expected: Vec<u64> = (0..30).filter(|n| *n != lost).collect();
        assert_eq!(drain(&a).await, expected);
        let stats = a.stats().unwrap();
        assert_eq!(
            stats.dropped["damaged"],
            lost % 7 + 1,
            "exactly the record's items"
        );
        assert!(stats.balances(), "{stats:?}");
        assert!(log.stats().damaged > 0);
    }
}

#[tokio::test]
async fn lost_stream_tail_is_counted_while_another_stream_continues() {
    let folder = folder();
    let log = open(folder.path());
    let a = queue(&log, "a");
    let b = queue(&log, "b");
    fill(&log, &[&a, &b], 0..10, 40_000).await;
    fill(&log, &[&a], 10..11, 40_000).await;
    log.flush();
    log.close();
    flip(&largest(folder.path()), 20_000 + 40_100 * 9);
    let log = open(folder.path());
    assert_eq!(log.recovery().broken_streams, 1);
    let a = queue(&log, "a");
    assert_eq!(drain(&a).await, [0, 1, 2, 3, 4, 5, 6, 7, 8, 10]);
    let stats = a.stats().unwrap();
    assert_eq!(stats.dropped["damaged"], 9 % 7 + 1);
    assert!(stats.balances(), "{stats:?}");
    drain(&queue(&log, "b")).await;
    assert_eq!(log.stats().owed_bytes, 0, "no bytes remain pending");
}

#[tokio::test]
async fn wal_opens_with_any_file_missing_or_corrupt() {
    let folder = folder();
    let base = folder.path().join("base");
    in_a_file(&base).await;
    let largest = largest(&base);
    let length = fs::metadata(&largest).unwrap().len();
    let name = largest.file_name().unwrap().to_owned();
    let name = Path::new(&name);
    type Harm<'a> = (&'a str, &'a dyn Fn(&Path));
    let harms: [Harm<'_>; 5] = [
        ("no data file", &|store| {
            fs::remove_file(store.join(name)).unwrap()
        }),
        ("empty data file", &|store| {
            fs::write(store.join(name), b"").unwrap()
        }),
        ("broken end of a data file", &|store| {
            flip(&store.join(name), length - 20)
        }),
        ("no CURRENT", &|store| {
            fs::remove_file(store.join("CURRENT")).unwrap()
        }),
        ("empty CURRENT", &|store| {
            fs::write(store.join("CURRENT"), b"").unwrap()
        }),
    ];
    for (what, harm) in harms {
        let path = folder.path().join(what);
        copy(&base, &path);
        harm(&path.join("store"));
        let log = Wal::open(options(&path)).unwrap_or_else(|error| panic!("{what}: {error}"));
        assert!(log.recovery().is_damaged(), "{what}");
        let a = queue(&log, "a");
        fill(&log, &[&a], 100..101, 200).await;
        assert_eq!(drain(&a).await.last(), Some(&100), "{what}");
        let stats = a.stats().unwrap();
        assert!(stats.balances(), "{what}: {stats:?}");
    }
}

#[tokio::test]
async fn foreign_files_are_ignored() {
    let folder = folder();
    in_a_file(folder.path()).await;
    for name in [
        "store/notes.txt",
        "store/999999.tmp",
        "segments/notes.txt",
        "lost+found",
        "mark.bak",
    ] {
        fs::write(folder.path().join(name), b"not ours").unwrap();
    }
    let log = open(folder.path());
    assert!(!log.recovery().is_damaged());
    assert_eq!(drain(&queue(&log, "a")).await.len(), 30);
}

#[tokio::test]
async fn newer_format_is_refused_and_unchanged() {
    let folder = folder();
    drop(open(folder.path()));
    let options = options(folder.path());
    let store = RocksStore::open(
        &recovery::store_path(folder.path()),
        &options,
        RecoveryMode::Strict,
    )
    .unwrap();
    let notes = vec![(
        MetadataKey::Format,
        (NEWEST_FORMAT + 1).to_le_bytes().to_vec(),
    )];
    store
        .write(
            &AtomicWriteBatch {
                metadata: notes,
                ..AtomicWriteBatch::default()
            },
            true,
        )
        .unwrap();
    drop(store);
    for _ in 0..2 {
        let error = Wal::open(options.clone()).unwrap_err();
        assert_eq!(
            error,
            OpenError::NewerFormat {
                found: NEWEST_FORMAT + 1,
                supported: NEWEST_FORMAT
            }
        );
        assert!(error.to_string().contains("run the newer version"));
    }
}

#[tokio::test]
async fn ledgers_survive_any_number_of_restarts() {
    let folder = folder();
    let mut accepted = 0;
    for life in 0..5u64 {
        let log = open(folder.path());
        let a = queue(&log, "a");
        fill(&log, &[&a], life * 10..life * 10 + 10, 100).await;
        accepted += (life * 10..life * 10 + 10).map(|n| n % 7 + 1).sum::<u64>();
        let mut reader = a.reader().unwrap();
        for turn in 0..7 {
            let entry = reader.next().await.unwrap();
            let outcome = match turn % 2 {
                0 => Outcome::Delivered,
                _ => Outcome::Dropped { reason: "refused" },
            };
            a.ack(entry.position, outcome);
        }
        let stats = a.stats().unwrap();
        assert!(stats.balances(), "{stats:?}");
        assert_eq!((stats.accepted, stats.records), (accepted, (life + 1) * 3));
    }
}

#[tokio::test]
async fn kill_during_first_start_is_not_corruption() {
    let whole = folder();
    let folder = folder();
    open(whole.path()).close();
    let store = recovery::store_path(folder.path());
    fs::create_dir(&store).unwrap();
    let files = fs::read_dir(recovery::store_path(whole.path())).unwrap();
    let mut files = files.map(|entry| entry.unwrap().path());
    let manifest = files.find(|file| file.to_string_lossy().contains("MANIFEST"));
    fs::copy(manifest.unwrap(), store.join("MANIFEST-000001")).unwrap();
    File::create(recovery::high_watermark_path(folder.path())).unwrap();
    let log = open(folder.path());
    assert!(!log.recovery().is_damaged(), "{:?}", log.recovery());
    let a = queue(&log, "a");
    fill(&log, &[&a], 0..2, 100).await;
    assert_eq!(drain(&a).await, [0, 1]);
}

#[tokio::test]
#[ignore = "long"]
async fn log_file_truncated_in_any_record_keeps_records_before_the_cut() {
    check_truncated_log_files(101).await;
}

#[tokio::test]
#[ignore = "long"]
async fn checkpoint_torn_at_any_byte_loses_nothing() {
    check_torn_checkpoints(1).await;
}
