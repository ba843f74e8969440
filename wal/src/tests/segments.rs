//! Segments and checkpoints: what is written how often, what a crash leaves, and what damage costs.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::damage::flip;
use super::{append, copy, drain, fill, folder, next, number, open, options, queue, store_files};
use crate::format::frame::{BLOCK, Header, Layout};
use crate::format::metadata::{Key, Progress};
use crate::format::segment::{self, Segment, Written};
use crate::store::{Care, Changes, Store};
use crate::{Log, Outcome, offline, recovery, replay};

/// What the segments of [`options`] take on the disk at most.
const SEGMENTS_BYTES: u64 = 4 << 20;

/// A frame as a test sees it.
pub(super) struct Spot {
    pub(super) file: PathBuf,
    pub(super) at: u64,
    pub(super) length: u64,
    pub(super) number: u64,
    pub(super) has_trims: bool,
    /// Where in the file its records are, and their lengths.
    pub(super) records: Vec<(u64, u64)>,
}

/// The whole frames of a log, in order.
pub(super) fn frames(path: &Path) -> Vec<Spot> {
    let mut spots = Vec::new();
    for name in segment::list(path).unwrap() {
        // A checkpoint has just given it another name.
        let Ok(segment) = Written::open(path, name) else {
            continue;
        };
        for (at, frame) in segment.frames().unwrap() {
            spots.extend(frame.map(|frame| {
                let records = frame.records.iter();
                let records = records.map(|(_, offset, length)| (at + offset, *length as u64));
                Spot {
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

/// Those of them that have records.
fn groups(path: &Path) -> Vec<Spot> {
    let frames = frames(path).into_iter();
    frames.filter(|spot| !spot.records.is_empty()).collect()
}

fn writable(path: &Path) -> File {
    File::options().write(true).open(path).unwrap()
}

/// A log that was killed after ten groups of two records each.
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

/// Drains a damaged log, sees that it goes on, and that it has nothing to report the next time. Gives what it had, and
/// the items that it has counted as lost.
async fn live_on(path: &Path, log: Log) -> (Vec<u64>, u64) {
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
async fn what_is_delivered_in_time_never_reaches_rocksdb() {
    let folder = folder();
    let log = open(folder.path());
    let a = queue(&log, "a");
    let mut reader = a.reader().unwrap();
    for n in 0..400 {
        fill(&log, &[&a], n..n + 1, 100_000).await;
        let entry = next(&mut reader).await;
        assert_eq!(number(&entry), n);
        a.settle(entry.position, Outcome::Delivered);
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
async fn a_reader_that_is_behind_gets_each_record_once_while_checkpoints_move_them() {
    for bulk_bytes_min in [100_000, u64::MAX] {
        let folder = folder();
        let mut options = options(folder.path());
        (options.tail_bytes, options.bulk_bytes_min) = (0, bulk_bytes_min);
        options.behind_bytes = 5 << 20;
        let log = Log::open(options).unwrap();
        let (a, b) = (queue(&log, "a"), queue(&log, "b"));
        let mut reader = a.reader().unwrap();
        let write = async {
            for n in 0..600 {
                let to: &[_] = if n % 3 == 0 { &[&a] } else { &[&a, &b] };
                let size = if n % 50 == 1 { 150_000 } else { 30_000 };
                let appends = vec![append(to, n, size)];
                log.commit_sharing(None, appends, Vec::new()).await.unwrap();
            }
        };
        let read = async {
            for n in 0..600 {
                let entry = next(&mut reader).await;
                assert_eq!(number(&entry), n);
                a.settle(entry.position, Outcome::Delivered);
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
async fn the_buffer_is_read_in_chunks_without_a_gap() {
    let folder = folder();
    let mut options = options(folder.path());
    (options.tail_bytes, options.memtable_bytes) = (0, 64 << 20);
    let log = Log::open(options).unwrap();
    let (a, b) = (queue(&log, "a"), queue(&log, "b"));
    // More records than a chunk takes, then more bytes; and one of another stream behind both.
    let appends = (0..9000).map(|n| append(&[&a], n, 8)).collect();
    log.commit(appends).await.unwrap();
    fill(&log, &[&a], 9000..9050, 100_000).await;
    fill(&log, &[&a, &b], 9050..9051, 8).await;
    assert_eq!(drain(&a).await, (0..9051).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_commit_larger_than_a_segment_does_not_keep_its_space() {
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
async fn a_group_that_is_torn_anywhere_is_gone_as_a_whole_and_is_no_damage() {
    let folder = folder();
    let (base, before) = (folder.path().join("base"), folder.path().join("before"));
    let log = open(&folder.path().join("running"));
    let a = queue(&log, "a");
    fill(&log, &[&a], 0..3, 200).await;
    copy(&folder.path().join("running"), &before);
    let appends = vec![append(&[&a], 3, 3000), append(&[&a], 4, 3000)];
    log.commit(appends).await.unwrap();
    copy(&folder.path().join("running"), &base);
    // Nobody was answered for it.
    fs::copy(recovery::mark_path(&before), recovery::mark_path(&base)).unwrap();
    let last = groups(&base).pop().unwrap();
    let end = last.records[1].0 + last.records[1].1;
    for cut in (last.at..end).step_by(197).chain([end - 1, end]) {
        for is_cut in [false, true] {
            let path = folder.path().join("torn");
            copy(&base, &path);
            let file = writable(&groups(&path)[0].file);
            match is_cut {
                true => file.set_len(cut).unwrap(),
                false => file
                    .write_all_at(&vec![0x5a; (end - cut).min(512) as usize], cut)
                    .unwrap(),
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
async fn a_flipped_bit_costs_its_record_or_in_an_index_its_group() {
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
            let kept = log.recovery().quarantined.as_ref().unwrap();
            assert!(kept.join(file.file_name().unwrap()).exists());
            let rest: Vec<u64> = (0..20).filter(|n| !lost.contains(n)).collect();
            // The first group says whose its stream is, and the copy of the notes may not have been made yet.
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
async fn damage_in_the_last_group_is_told_from_a_torn_end_by_the_mark() {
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
async fn records_whose_queue_is_not_known_any_more_are_kept() {
    let folder = folder();
    let path = folder.path().join("log");
    killed(&path).await;
    let made = frames(&path).remove(0);
    flip(&made.file, made.at + 60);
    let _ = fs::remove_file(path.join("notes"));
    let log = open(&path);
    let recovered = log.find_queue("recovered").unwrap();
    assert_eq!(drain(&recovered).await, (0..20).collect::<Vec<_>>());
}

#[tokio::test]
async fn new_records_are_not_numbered_below_a_cursor_that_outlived_its_group() {
    let folder = folder();
    let (path, before) = (folder.path().join("log"), folder.path().join("before"));
    let log = open(&path);
    let a = queue(&log, "a");
    fill(&log, &[&a], 0..1, 200).await;
    copy(&path, &before);
    fill(&log, &[&a], 1..2, 200).await;
    assert_eq!(drain(&a).await, [0, 1]);
    log.close();
    // A power cut has left an old mark, which does not show that anything is missing.
    fs::copy(recovery::mark_path(&before), recovery::mark_path(&path)).unwrap();
    let last = groups(&path).pop().unwrap();
    flip(&last.file, last.at + 70);
    let log = open(&path);
    assert!(log.recovery().is_damaged());
    assert_eq!(live_on(&path, log).await, (vec![], 0));
}

#[tokio::test]
async fn a_segment_that_is_gone_costs_what_it_held() {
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
async fn checkpoints_behind_damage_in_rocksdbs_log_are_put_back_by_a_repair() {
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
async fn a_checkpoint_that_was_cut_short_leaves_nothing_twice() {
    let folder = folder();
    let path = folder.path().join("log");
    killed(&path).await;
    let mut options = options(&path);
    options.bulk_bytes_min = 10_000;
    let store = Store::open(&recovery::store_path(&path), &options, Care::Strict).unwrap();
    replay::replay(&path, &store, 20).unwrap();
    store.buffer().seal();
    let records = store.buffer().oldest().records;
    store.ingest(&records[..18]).unwrap();
    drop(store);
    for _ in 0..2 {
        let check = offline::check(&path).unwrap();
        assert!(check.is_sound() && check.whole.records == 20, "{check:?}");
        Log::open(options.clone()).unwrap().checkpoint();
    }
    assert_eq!(live_on(&path, open(&path)).await, ((0..20).collect(), 0));
}

#[tokio::test]
async fn a_frame_in_a_clients_payload_is_never_taken_for_one() {
    let folder = folder();
    let log = open(folder.path());
    let a = queue(&log, "a");
    fill(&log, &[&a], 0..2, 200).await;
    log.close();
    let last = frames(folder.path()).pop().unwrap();
    let forged = Changes {
        forgotten: vec![Key::Queue(1)],
        ..Changes::default()
    };
    let header = Header {
        number: last.number + 1,
        synced: last.number,
        sequences: 0..0,
    };
    // As it would stand behind the last frame of a file that is used again; all is right but the salt.
    let (layout, mut staging) = (Layout::new(&forged), Vec::new());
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
async fn a_frame_behind_a_torn_one_does_not_come_back_in_a_later_life() {
    let folder = folder();
    let path = folder.path().join("log");
    killed(&path).await;
    // Of two frames that were not synced, the second has reached the disk.
    let last = frames(&path).pop().unwrap();
    let name = segment::list(&path).unwrap()[0];
    let at = last.at + last.length + BLOCK as u64;
    let changes = Changes {
        forgotten: vec![Key::Queue(1)],
        ..Changes::default()
    };
    let header = Header {
        number: last.number + 2,
        synced: last.number,
        sequences: 0..0,
    };
    let mut segment = Segment::resume(&path, name, at, &[]).unwrap();
    segment
        .append(&Layout::new(&changes), &header, &mut Vec::new())
        .unwrap();

    let log = open(&path);
    fill(&log, &[&queue(&log, "a")], 20..21, 200).await;
    let later = folder.path().join("later");
    copy(&path, &later);
    assert_eq!(live_on(&later, open(&later)).await, ((0..21).collect(), 0));
}

#[tokio::test]
async fn a_record_of_an_earlier_torn_group_does_not_make_a_later_one_whole() {
    let folder = folder();
    let [base, first, second] = ["base", "first", "second"].map(|name| folder.path().join(name));
    killed(&base).await;
    let torn = async |path: &Path, number| {
        let running = path.with_extension("running");
        copy(&base, &running);
        let log = open(&running);
        let mark = fs::read(recovery::mark_path(&running)).unwrap();
        fill(&log, &[&queue(&log, "a")], number..number + 1, 3000).await;
        copy(&running, path);
        // Nobody was answered for it.
        fs::write(recovery::mark_path(path), mark).unwrap();
        groups(path).pop().unwrap()
    };
    let (old, new) = (torn(&first, 21).await, torn(&second, 28).await);
    assert_eq!(old.records, new.records);
    let (at, length) = old.records[0];
    let record = &fs::read(old.file).unwrap()[at as usize..][..length as usize];
    writable(&new.file).write_all_at(record, at).unwrap();
    let log = open(&second);
    assert!(!log.recovery().is_damaged(), "{:?}", log.recovery());
    assert_eq!(live_on(&second, log).await, ((0..20).collect(), 0));
}

#[tokio::test]
async fn new_records_are_not_numbered_below_a_cursor_that_is_ahead_of_the_clock() {
    let folder = folder();
    let log = open(folder.path());
    queue(&log, "a");
    log.close();
    let progress = Progress {
        cursor: 5,
        ..Progress::default()
    };
    let changes = Changes {
        notes: vec![(Key::Progress(1), progress.encode())],
        ..Changes::default()
    };
    let last = frames(folder.path()).pop().unwrap();
    let header = Header {
        number: last.number + 1,
        ..Header::default()
    };
    let name = segment::list(folder.path()).unwrap()[0];
    let mut segment = Segment::resume(folder.path(), name, last.at + last.length, &[]).unwrap();
    let layout = Layout::new(&changes);
    segment.append(&layout, &header, &mut Vec::new()).unwrap();
    assert_eq!(
        live_on(folder.path(), open(folder.path())).await,
        (vec![], 0)
    );
}

#[tokio::test]
async fn restarts_keep_four_segments_and_everything_in_order() {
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
