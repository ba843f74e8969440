//! Segments and checkpoints: write amplification, crash recovery and corruption.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::corruption::flip;
use super::{
    append, copy, drain, fill, folder, next, number, open, options, queue, sharing, store_files,
};
use crate::format::frame::AtomicWriteBatch;
use crate::format::frame::{BLOCK, FrameHeader, FrameLayout};
use crate::format::metadata::{MetadataKey, QueueProgress};
use crate::format::segment::{self, SegmentReader, SegmentWriter};
use crate::store::{RecoveryMode, RocksStore};
use crate::{Outcome, Wal, offline, recovery, recovery::replay};

/// The maximum size of the segments with [`options`].
const SEGMENTS_BYTES: u64 = 4 << 20;

/// The location and properties of a frame.
pub(super) struct FrameLocation {
    pub(super) file: PathBuf,
    pub(super) at: u64,
    pub(super) length: u64,
    pub(super) number: u64,
    pub(super) has_trims: bool,
    /// The file offsets and lengths of its records.
    pub(super) records: Vec<(u64, u64)>,
}

/// The intact frames of a WAL, in order.
pub(super) fn frames(path: &Path) -> Vec<FrameLocation> {
    let mut spots = Vec::new();
    for name in segment::list(path).unwrap() {
        // A checkpoint has just renamed it.
        let Ok(segment) = SegmentReader::open(path, name) else {
            continue;
        };
        // A checkpoint shrinks an oversized file once after renaming it, possibly during this read.
        let frames = segment
            .frames()
            .or_else(|_| SegmentReader::open(path, name)?.frames());
        for (at, frame) in frames.unwrap() {
            spots.extend(frame.map(|frame| {
                let records = frame.records.iter();
                let records = records.map(|(_, offset, length)| (at + offset, *length as u64));
                FrameLocation {
                    file: path.join(name.path()),
                    at,
                    length: frame.length,
                    number: frame.header.number,
                    has_trims: !frame.changes.trims.is_empty(),
                    records: records.collect(),
                }
            }));
        }
    }
    spots
}

/// The frames that contain records.
fn groups(path: &Path) -> Vec<FrameLocation> {
    let frames = frames(path).into_iter();
    frames.filter(|spot| !spot.records.is_empty()).collect()
}

fn writable(path: &Path) -> File {
    File::options().write(true).open(path).unwrap()
}

/// Creates a WAL that was killed after ten groups of two records.
async fn killed(path: &Path) {
    let folder = folder();
    let log = open(folder.path());
    let a = queue(&log, "a");
    for n in (0..20).step_by(2) {
        let appends = vec![append(&[&a], n, 3000), append(&[&a], n + 1, 3000)];
        log.commit(appends).await.unwrap();
    }
    copy(folder.path(), path);
}

/// Drains a corrupt WAL, and checks that it accepts new data and reports nothing on the next open.
/// Returns the drained numbers and the count of dropped items.
async fn live_on(path: &Path, log: Wal) -> (Vec<u64>, u64) {
    let a = queue(&log, "a");
    fill(&log, &[&a], 1000..1001, 200).await;
    let mut drained = drain(&a).await;
    assert_eq!(drained.pop(), Some(1000));
    let stats = a.stats().unwrap();
    assert!(stats.balances(), "{stats:?}");
    log.close();
    let again = open(path);
    assert!(!again.recovery().is_damaged(), "{:?}", again.recovery());
    (drained, stats.dropped.values().sum())
}

fn items(numbers: &[u64]) -> u64 {
    numbers.iter().map(|number| number % 7 + 1).sum()
}

#[tokio::test]
async fn promptly_delivered_records_never_reach_rocksdb() {
    let folder = folder();
    let log = open(folder.path());
    let a = queue(&log, "a");
    let mut reader = a.reader().unwrap();
    for n in 0..400 {
        fill(&log, &[&a], n..n + 1, 100_000).await;
        let entry = next(&mut reader).await;
        assert_eq!(number(&entry), n);
        a.ack(entry.position, Outcome::Delivered);
    }
    let stats = log.stats();
    assert!(stats.disk_bytes < SEGMENTS_BYTES + 200_000, "{stats:?}");
    assert!(stats.memtable_bytes < 1 << 20, "{stats:?}");
    log.close();
    assert_eq!(segment::list(folder.path()).unwrap().len(), 4);
    let log = open(folder.path());
    assert!(!log.recovery().is_damaged(), "{:?}", log.recovery());
    assert_eq!(queue(&log, "a").stats().unwrap().records, 0);
}

#[tokio::test]
async fn large_backlog_is_not_kept_in_the_write_buffer() {
    let directory = folder();
    let mut options = options(directory.path());
    options.bulk_bytes_min = 100_000;
    let wal = Wal::open(options).unwrap();
    let backlog = queue(&wal, "a");
    for record in 0..105 {
        fill(&wal, &[&backlog], record..record + 1, 100_000).await;
    }

    // The active segment, and one whose checkpoint may still be running.
    let stats = wal.stats();
    assert!(stats.memtable_bytes < SEGMENTS_BYTES / 2, "{stats:?}");
    wal.close();

    let wal = open(directory.path());
    assert!(!wal.recovery().is_damaged(), "{:?}", wal.recovery());
    assert_eq!(drain(&queue(&wal, "a")).await, (0..105).collect::<Vec<_>>());
}

#[tokio::test]
async fn lagging_reader_gets_each_record_once_during_checkpoints() {
    for bulk_bytes_min in [100_000, u64::MAX] {
        let folder = folder();
        let mut options = options(folder.path());
        options.tail_bytes = 0;
        options.bulk_bytes_min = bulk_bytes_min;
        options.behind_bytes = 5 << 20;
        let log = Wal::open(options).unwrap();
        let a = queue(&log, "a");
        let b = queue(&log, "b");
        let mut reader = a.reader().unwrap();
        let write = async {
            for n in 0..600 {
                let to: &[_] = if n % 3 == 0 { &[&a] } else { &[&a, &b] };
                let size = if n % 50 == 1 { 150_000 } else { 30_000 };
                let appends = vec![append(to, n, size)];
                log.commit_with(sharing(), appends, Vec::new())
                    .await
                    .unwrap();
            }
        };
        let read = async {
            for n in 0..600 {
                let entry = next(&mut reader).await;
                assert_eq!(number(&entry), n);
                a.ack(entry.position, Outcome::Delivered);
            }
        };
        tokio::join!(write, read);
        assert!(log.stats().memtable_bytes < 3 * SEGMENTS_BYTES);
        assert_eq!(log.stats().bulk_bytes > 0, bulk_bytes_min < u64::MAX);
        let of_b: Vec<u64> = (0..600).filter(|n| n % 3 != 0).collect();
        assert_eq!(drain(&b).await, of_b);
        assert_eq!(log.stats().damaged, 0);
    }
}

#[tokio::test]
async fn buffer_is_read_in_chunks_without_gaps() {
    let folder = folder();
    let mut options = options(folder.path());
    options.tail_bytes = 0;
    options.memtable_bytes = 64 << 20;
    let log = Wal::open(options).unwrap();
    let a = queue(&log, "a");
    let b = queue(&log, "b");
    // Exceed a chunk's record limit, then its byte limit, then add a record of another stream.
    let appends = (0..9000).map(|n| append(&[&a], n, 8)).collect();
    log.commit(appends).await.unwrap();
    fill(&log, &[&a], 9000..9050, 100_000).await;
    fill(&log, &[&a, &b], 9050..9051, 8).await;
    assert_eq!(drain(&a).await, (0..9051).collect::<Vec<_>>());
}

#[tokio::test]
async fn space_of_an_oversized_commit_is_reclaimed() {
    let folder = folder();
    let log = open(folder.path());
    let a = queue(&log, "a");
    fill(&log, &[&a], 0..1, 3_000_000).await;
    for n in 1..60 {
        assert_eq!(drain(&a).await, [n - 1]);
        fill(&log, &[&a], n..n + 1, 100_000).await;
    }
    assert!(log.stats().disk_bytes < SEGMENTS_BYTES + 200_000);
}

#[tokio::test]
async fn torn_group_is_discarded_whole_and_is_not_corruption() {
    let folder = folder();
    let base = folder.path().join("base");
    let before = folder.path().join("before");
    let log = open(&folder.path().join("running"));
    let a = queue(&log, "a");
    fill(&log, &[&a], 0..3, 200).await;
    copy(&folder.path().join("running"), &before);
    let appends = vec![append(&[&a], 3, 3000), append(&[&a], 4, 3000)];
    log.commit(appends).await.unwrap();
    copy(&folder.path().join("running"), &base);
    // The group was never acknowledged.
    fs::copy(
        recovery::high_watermark_path(&before),
        recovery::high_watermark_path(&base),
    )
    .unwrap();
    let last = groups(&base).pop().unwrap();
    let end = last.records[1].0 + last.records[1].1;
    for cut in (last.at..end).step_by(197).chain([end - 1, end]) {
        for is_cut in [false, true] {
            let path = folder.path().join("torn");
            copy(&base, &path);
            let file = writable(&groups(&path)[0].file);
            if is_cut {
                file.set_len(cut).unwrap()
            } else {
                file.write_all_at(&vec![0x5a; (end - cut).min(512) as usize], cut)
                    .unwrap()
            }
            let check = offline::check(&path).unwrap();
            assert!(check.is_sound(), "{cut}: {check:?}");
            let is_seen = (last.at + 16..end).contains(&cut);
            assert_eq!(
                check.torn.first().and_then(|torn| torn.offset),
                is_seen.then_some(last.at)
            );
            let log = open(&path);
            assert!(!log.recovery().is_damaged(), "{cut}: {:?}", log.recovery());
            let expected = (0..if cut == end { 5 } else { 3 }).collect();
            assert_eq!(live_on(&path, log).await, (expected, 0), "{cut}");
            fs::remove_dir_all(path).unwrap();
        }
    }
}

#[tokio::test]
async fn bit_flip_loses_its_record_or_in_a_frame_index_its_group() {
    let folder = folder();
    let base = folder.path().join("base");
    killed(&base).await;
    for group in [0, 4, 8] {
        let spot = &groups(&base)[group];
        let first = 2 * group as u64;
        for (at, lost) in [
            (spot.at + 3, vec![first, first + 1]),
            (spot.at + 70, vec![first, first + 1]),
            (spot.records[0].0 + 5, vec![first]),
            (spot.records[1].0 + 2000, vec![first + 1]),
        ] {
            let path = folder.path().join("flipped");
            copy(&base, &path);
            let file = groups(&path).remove(0).file;
            flip(&file, at);
            assert!(!offline::check(&path).unwrap().is_sound());
            let other = folder.path().join("repaired");
            copy(&path, &other);
            assert_eq!(offline::repair(&other).unwrap().lost, lost.len() as u64);
            fs::remove_dir_all(other).unwrap();
            let log = open(&path);
            let named = &log.recovery().damage[0];
            assert_eq!(named.file.as_deref(), file.strip_prefix(&path).ok());
            assert!((spot.at..=at).contains(&named.offset.unwrap()), "{named}");
            assert_eq!(
                named.sequences,
                Some((lost[0] + 1, lost[lost.len() - 1] + 1))
            );
            let quarantine = log.recovery().quarantined.as_ref().unwrap();
            assert!(quarantine.join(file.file_name().unwrap()).exists());
            let rest: Vec<u64> = (0..20).filter(|n| !lost.contains(n)).collect();
            // The first group defines its stream, and the metadata backup may not exist yet.
            match log.find_queue("recovered") {
                Some(recovered) => assert_eq!((lost, drain(&recovered).await), (vec![0, 1], rest)),
                None => assert_eq!(
                    live_on(&path, log).await,
                    (rest, items(&lost)),
                    "bit at {at}"
                ),
            }
            fs::remove_dir_all(path).unwrap();
        }
    }
}

#[tokio::test]
async fn high_watermark_distinguishes_corruption_from_a_torn_tail() {
    let folder = folder();
    let base = folder.path().join("base");
    killed(&base).await;
    let last = groups(&base).pop().unwrap();
    for (at, rest, missing) in [
        (last.records[0].0 + 100, &[19][..], 0),
        (last.at + 70, &[], 2),
    ] {
        let path = folder.path().join(at.to_string());
        copy(&base, &path);
        flip(&groups(&path)[0].file, at);
        let log = open(&path);
        assert_eq!(log.recovery().missing, missing);
        assert!(log.recovery().damage[0].offset >= Some(last.at));
        let expected: Vec<u64> = (0..18).chain(rest.iter().copied()).collect();
        assert_eq!(live_on(&path, log).await.0, expected);
    }
}

#[tokio::test]
async fn records_of_an_unknown_queue_are_kept() {
    let folder = folder();
    let path = folder.path().join("log");
    killed(&path).await;
    let creation_frame = frames(&path).remove(0);
    flip(&creation_frame.file, creation_frame.at + 60);
    let _ = fs::remove_file(path.join("notes"));
    let log = open(&path);
    let recovered = log.find_queue("recovered").unwrap();
    assert_eq!(drain(&recovered).await, (0..20).collect::<Vec<_>>());
}

#[tokio::test]
async fn sequences_stay_above_a_cursor_whose_group_was_lost() {
    let folder = folder();
    let path = folder.path().join("log");
    let before = folder.path().join("before");
    let log = open(&path);
    let a = queue(&log, "a");
    fill(&log, &[&a], 0..1, 200).await;
    copy(&path, &before);
    fill(&log, &[&a], 1..2, 200).await;
    assert_eq!(drain(&a).await, [0, 1]);
    log.close();
    // A power cut has left a stale high watermark, which does not reveal the loss.
    fs::copy(
        recovery::high_watermark_path(&before),
        recovery::high_watermark_path(&path),
    )
    .unwrap();
    let last = groups(&path).pop().unwrap();
    flip(&last.file, last.at + 70);
    let log = open(&path);
    assert!(log.recovery().is_damaged());
    assert_eq!(live_on(&path, log).await, (vec![], 0));
}

#[tokio::test]
async fn missing_segment_loses_only_its_own_records() {
    let folder = folder();
    let log = open(folder.path());
    fill(&log, &[&queue(&log, "a")], 0..25, 100_000).await;
    log.close();
    let middle = folder
        .path()
        .join(segment::list(folder.path()).unwrap()[1].path());
    let (lost, rest): (Vec<u64>, Vec<u64>) = {
        let groups = groups(folder.path());
        (0..25).partition(|n| groups[*n as usize].file == middle)
    };
    assert!(lost.len() > 5 && rest.contains(&24));
    fs::remove_file(middle).unwrap();
    let log = open(folder.path());
    assert!(log.recovery().is_damaged());
    assert_eq!(live_on(folder.path(), log).await, (rest, items(&lost)));
}

#[tokio::test]
async fn repair_restores_checkpoints_after_corruption_in_rocksdbs_log() {
    let folder = folder();
    let log = open(folder.path());
    let a = queue(&log, "a");
    for n in 0..4 {
        fill(&log, &[&a], n..n + 1, 100_000).await;
        log.checkpoint();
    }
    fill(&log, &[&a], 4..6, 200).await;
    log.close();
    flip(&store_files(folder.path(), "log").pop().unwrap(), 150_000);
    let repaired = offline::repair(folder.path()).unwrap();
    assert_eq!((repaired.salvaged.records, repaired.lost), (2, 1));
    assert_eq!(
        drain(&queue(&open(folder.path()), "a")).await,
        [0, 4, 5, 2, 3]
    );
}

#[tokio::test]
async fn interrupted_checkpoint_leaves_no_duplicates() {
    let folder = folder();
    let path = folder.path().join("log");
    killed(&path).await;
    let mut options = options(&path);
    options.bulk_bytes_min = 10_000;
    let store =
        RocksStore::open(&recovery::store_path(&path), &options, RecoveryMode::Strict).unwrap();
    replay::replay(&path, &store, 20).unwrap();
    store.buffer().seal();
    let records = store.buffer().oldest().records;
    store.ingest(&records[..18]).unwrap();
    drop(store);
    for _ in 0..2 {
        let check = offline::check(&path).unwrap();
        assert!(check.is_sound() && check.whole.records == 20, "{check:?}");
        Wal::open(options.clone()).unwrap().checkpoint();
    }
    assert_eq!(live_on(&path, open(&path)).await, ((0..20).collect(), 0));
}

#[tokio::test]
async fn frame_forged_in_a_payload_is_ignored() {
    let folder = folder();
    let log = open(folder.path());
    let a = queue(&log, "a");
    fill(&log, &[&a], 0..2, 200).await;
    log.close();
    let last = frames(folder.path()).pop().unwrap();
    let forged = AtomicWriteBatch {
        deleted_keys: vec![MetadataKey::Queue(1)],
        ..AtomicWriteBatch::default()
    };
    let header = FrameHeader {
        number: last.number + 1,
        synced: last.number,
        sequences: 0..0,
    };
    // Place it as stale data after the last frame of a reused file. Only the salt is wrong.
    let layout = FrameLayout::new(&forged);
    let mut staging = Vec::new();
    let block = &layout.slices(1, &header, &mut staging)[0][..BLOCK];
    writable(&last.file)
        .write_all_at(block, last.at + last.length)
        .unwrap();
    assert_eq!(
        live_on(folder.path(), open(folder.path())).await,
        (vec![0, 1], 0)
    );
}

#[tokio::test]
async fn frame_after_a_torn_frame_is_never_replayed() {
    let folder = folder();
    let path = folder.path().join("log");
    killed(&path).await;
    // Of two unsynced frames, only the second reached the disk.
    let last = frames(&path).pop().unwrap();
    let name = segment::list(&path).unwrap()[0];
    let at = last.at + last.length + BLOCK as u64;
    let changes = AtomicWriteBatch {
        deleted_keys: vec![MetadataKey::Queue(1)],
        ..AtomicWriteBatch::default()
    };
    let header = FrameHeader {
        number: last.number + 2,
        synced: last.number,
        sequences: 0..0,
    };
    let mut segment = SegmentWriter::resume(&path, name, at, &[]).unwrap();
    segment
        .append(&FrameLayout::new(&changes), &header, &mut Vec::new())
        .unwrap();

    let log = open(&path);
    fill(&log, &[&queue(&log, "a")], 20..21, 200).await;
    let later = folder.path().join("later");
    copy(&path, &later);
    assert_eq!(live_on(&later, open(&later)).await, ((0..21).collect(), 0));
}

#[tokio::test]
async fn stale_record_does_not_complete_a_later_torn_group() {
    let folder = folder();
    let [base, first, second] = ["base", "first", "second"].map(|name| folder.path().join(name));
    killed(&base).await;
    let torn = async |path: &Path, number| {
        let running = path.with_extension("running");
        copy(&base, &running);
        let log = open(&running);
        let mark = fs::read(recovery::high_watermark_path(&running)).unwrap();
        fill(&log, &[&queue(&log, "a")], number..number + 1, 3000).await;
        copy(&running, path);
        // The group was never acknowledged.
        fs::write(recovery::high_watermark_path(path), mark).unwrap();
        groups(path).pop().unwrap()
    };
    let old = torn(&first, 21).await;
    let new = torn(&second, 28).await;
    assert_eq!(old.records, new.records);
    let (at, length) = old.records[0];
    let record = &fs::read(old.file).unwrap()[at as usize..][..length as usize];
    writable(&new.file).write_all_at(record, at).unwrap();
    let log = open(&second);
    assert!(!log.recovery().is_damaged(), "{:?}", log.recovery());
    assert_eq!(live_on(&second, log).await, ((0..20).collect(), 0));
}

#[tokio::test]
async fn sequences_stay_above_a_cursor_ahead_of_the_clock() {
    let folder = folder();
    let log = open(folder.path());
    queue(&log, "a");
    log.close();
    let progress = QueueProgress {
        cursor: 5,
        ..QueueProgress::default()
    };
    let changes = AtomicWriteBatch {
        metadata: vec![(MetadataKey::Progress(1), progress.encode())],
        ..AtomicWriteBatch::default()
    };
    let last = frames(folder.path()).pop().unwrap();
    let header = FrameHeader {
        number: last.number + 1,
        ..FrameHeader::default()
    };
    let name = segment::list(folder.path()).unwrap()[0];
    let mut segment =
        SegmentWriter::resume(folder.path(), name, last.at + last.length, &[]).unwrap();
    let layout = FrameLayout::new(&changes);
    segment.append(&layout, &header, &mut Vec::new()).unwrap();
    assert_eq!(
        live_on(folder.path(), open(folder.path())).await,
        (vec![], 0)
    );
}

#[tokio::test]
async fn restarts_keep_four_segments_and_record_order() {
    let folder = folder();
    for life in 0..12 {
        let log = open(folder.path());
        assert!(!log.recovery().is_damaged(), "{:?}", log.recovery());
        fill(&log, &[&queue(&log, "a")], life * 7..life * 7 + 7, 100_000).await;
        log.close();
        assert_eq!(segment::list(folder.path()).unwrap().len(), 4);
    }
    assert_eq!(
        drain(&queue(&open(folder.path()), "a")).await,
        (0..84).collect::<Vec<_>>()
    );
}
