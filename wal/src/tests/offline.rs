//! The offline tools: they report exactly, inspect without modifying, and refuse a WAL that is in
//! use.

use std::fs::{self, File};
use std::path::Path;

use super::corruption::{flip, largest};
use super::{append, copy, drain, fill, folder, next, number, open, queue, store_files};
use crate::offline::{self, OfflineError};
use crate::{OpenError, Outcome};

/// Creates a closed WAL with two queues, one of them half consumed.
async fn closed(path: &Path) {
    let log = open(path);
    let a = queue(&log, "a");
    let b = queue(&log, "b");
    log.open_counter("taken").unwrap().add(7);
    for n in 0..20 {
        let to: &[_] = if n % 2 == 0 { &[&a, &b] } else { &[&a] };
        log.commit(vec![append(to, n, 40_000)]).await.unwrap();
    }
    let mut reader = a.reader().unwrap();
    for _ in 0..10 {
        let entry = next(&mut reader).await;
        a.ack(entry.position, Outcome::Delivered);
    }
    drop(reader);
    log.flush();
    fill(&log, &[&b], 20..25, 100).await;
    log.close();
}

/// The names and contents of all files below a directory.
pub(super) fn everything(path: &Path) -> Vec<(std::path::PathBuf, Vec<u8>)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(path).unwrap() {
        let entry = entry.unwrap().path();
        if entry.is_dir() {
            found.extend(everything(&entry));
        } else {
            let bytes = fs::read(&entry).unwrap();
            found.push((entry, bytes));
        }
    }
    found.sort();
    found
}

fn exported(path: &Path, queue: &str) -> Vec<u64> {
    let mut numbers = Vec::new();
    let done = offline::export(path, queue, |exported| {
        let payload = &exported.record.payload;
        numbers.push(u64::from_le_bytes(payload[..8].try_into().unwrap()));
        Ok(())
    });
    let done = done.unwrap();
    assert_eq!(done.counts.records, numbers.len() as u64);
    numbers
}

#[test]
fn list_reports_a_raised_and_a_lowered_format() {
    let directory = folder();
    for (is_required, format) in [(true, 3), (false, 2)] {
        let wal = open(directory.path());
        wal.require_newest_format(is_required).unwrap();
        drop(wal);
        assert_eq!(offline::list(directory.path()).unwrap().format, format);
    }
}

#[tokio::test]
async fn list_check_and_export_do_not_modify_the_wal() {
    let folder = folder();
    closed(folder.path()).await;
    let before = everything(folder.path());
    let contents = offline::list(folder.path()).unwrap();
    assert!(contents.closed);
    assert_eq!(contents.format, crate::format::metadata::FORMAT);
    assert_eq!(contents.tallies, [("taken".to_owned(), 7)]);
    let queues: Vec<_> = contents
        .queues
        .iter()
        .map(|queue| (queue.stats.name.as_str(), queue.stats.records, queue.cursor))
        .collect();
    assert_eq!(queues, [("a", 10, 11), ("b", 15, 1)]);
    assert!(contents.queues.iter().all(|queue| queue.stats.balances()));
    assert!(contents.queues[0].stats.oldest.is_some());
    let mut streams: Vec<_> = contents
        .streams
        .iter()
        .map(|stream| {
            (
                stream.queues.join(","),
                stream.owed.records,
                stream.total.records,
            )
        })
        .collect();
    streams.sort();
    let expected = [("a", 5, 10), ("a,b", 10, 10), ("b", 5, 5)];
    assert_eq!(
        streams,
        expected.map(|(name, pending, total)| (name.to_owned(), pending, total))
    );

    let check = offline::check(folder.path()).unwrap();
    assert!(check.is_sound(), "{check:?}");
    assert_eq!((check.torn.len(), check.whole.records), (0, 20));
    assert_eq!(check.contents, Some(contents));

    assert_eq!(exported(folder.path(), "a"), (10..20).collect::<Vec<_>>());
    let of_b: Vec<u64> = (0..20).step_by(2).chain(20..25).collect();
    assert_eq!(exported(folder.path(), "b"), of_b);
    let unknown = offline::export(folder.path(), "c", |_| Ok(())).unwrap_err();
    assert!(matches!(unknown, OfflineError::NoQueue { .. }));
    let full = offline::export(folder.path(), "a", |_| Err(std::io::Error::other("full")));
    assert!(full.unwrap_err().to_string().contains("full"));
    assert!(
        everything(folder.path()) == before,
        "the tools have changed something"
    );
}

#[tokio::test]
async fn wal_in_use_is_refused() {
    let folder = folder();
    let nowhere = folder.path().join("nowhere");
    for path in [nowhere.as_path(), folder.path()] {
        let none = offline::list(path).unwrap_err();
        assert!(matches!(none, OfflineError::NoLog { .. }), "{none}");
    }
    let path = folder.path().join("log");
    let log = open(&path);
    let a = queue(&log, "a");
    let locked = OfflineError::Open(OpenError::Locked { path: path.clone() });
    assert_eq!(offline::list(&path).unwrap_err(), locked);
    assert_eq!(offline::check(&path).unwrap_err(), locked);
    assert_eq!(offline::repair(&path).unwrap_err(), locked);
    assert_eq!(offline::export(&path, "a", |_| Ok(())).unwrap_err(), locked);
    assert!(locked.to_string().contains("in use by another process"));
    fill(&log, &[&a], 0..3, 100).await;
    assert_eq!(drain(&a).await, [0, 1, 2], "the WAL keeps working");
}

#[tokio::test]
async fn check_locates_corruption_and_counts_losses() {
    let folder = folder();
    let path = folder.path();
    closed(path).await;
    // Inside the records of stream 2, which is {a}; the file is sorted by stream.
    let file = largest(path);
    let length = fs::metadata(&file).unwrap().len();
    flip(&file, length - 100_000);
    let check = offline::check(path).unwrap();
    assert!(!check.is_sound());
    assert_eq!(
        (check.lost.records, check.whole.records),
        (1, 19),
        "{check:?}"
    );
    let name = Path::new("store").join(file.file_name().unwrap());
    let named = check
        .damage
        .iter()
        .find(|damage| damage.file.as_ref() == Some(&name));
    let named = named.expect("the file should be named");
    assert!(
        named.offset.is_some_and(|offset| offset < length),
        "{named}"
    );
    let counted = check.damage.iter().find(|damage| damage.records == Some(1));
    let (from, to) = counted
        .expect("the record should be counted")
        .sequences
        .unwrap();
    assert!(from <= to && to <= 20, "{check:?}");
    let drained = drain(&queue(&open(path), "a")).await;
    assert_eq!(drained.len(), 9, "the opened WAL agrees: {drained:?}");
}

/// Creates a killed WAL with 40 records in RocksDB's log file. Returns that file's length after
/// each record.
async fn killed(path: &Path) -> Vec<u64> {
    let folder = folder();
    let log = open(folder.path());
    let a = queue(&log, "a");
    let b = queue(&log, "b");
    let mut lengths = Vec::new();
    for n in 0..40 {
        let to: &[_] = if n < 30 { &[&a, &b] } else { &[&b] };
        log.commit(vec![append(to, n, 900)]).await.unwrap();
        log.checkpoint();
        let newest = store_files(folder.path(), "log").pop().unwrap();
        lengths.push(fs::metadata(newest).unwrap().len());
    }
    copy(folder.path(), path);
    lengths
}

#[tokio::test]
async fn repair_restores_intact_records_after_a_corruption() {
    let folder = folder();
    let path = folder.path().join("log");
    let lengths = killed(&path).await;
    // In record 10. The rest of its 32 KiB block is lost too.
    flip(&store_files(&path, "log").pop().unwrap(), lengths[9] + 500);
    let check = offline::check(&path).unwrap();
    // The check reads past the corruption, so it predicts the result of a repair.
    let lost = check.lost.records;
    assert!((1..30).contains(&lost) && check.missing == 0, "{check:?}");
    assert!(!check.is_sound());
    let text: Vec<String> = check.damage.iter().map(ToString::to_string).collect();
    assert!(text[0].contains(".log at byte"), "{text:?}");

    // The gateway may run between the check and the repair.
    let log = open(&path);
    assert_eq!(log.recovery().missing, 30);
    let named = log
        .recovery()
        .damage
        .iter()
        .find(|damage| damage.offset.is_some());
    assert_eq!(named.unwrap().sequences, Some((11, 40)));
    let a = queue(&log, "a");
    fill(&log, &[&a], 100..101, 100).await;
    log.close();

    let repaired = offline::repair(&path).unwrap();
    assert!(repaired.salvaged.records >= 5, "{repaired:?}");
    assert_eq!(
        repaired.salvaged.records + repaired.lost,
        30,
        "{repaired:?}"
    );
    assert_eq!(repaired.lost, lost);
    assert_eq!(repaired.quarantined.len(), 1);
    let again = offline::repair(&path).unwrap();
    assert_eq!((again.salvaged.records, again.lost), (0, 0));
    assert!(offline::check(&path).unwrap().is_sound());

    let log = open(&path);
    let a = queue(&log, "a");
    let b = queue(&log, "b");
    let first = 40 - repaired.salvaged.records;
    let of_a: Vec<u64> = (0..10).chain([100]).chain(first..30).collect();
    let of_b: Vec<u64> = (0..10).chain(first..40).collect();
    assert_eq!((drain(&a).await, drain(&b).await), (of_a, of_b));
    assert!(a.stats().unwrap().balances() && b.stats().unwrap().balances());
}

#[tokio::test]
async fn torn_tail_is_reported_but_is_not_corruption() {
    let folder = folder();
    let path = folder.path().join("log");
    killed(&path).await;
    let newest = store_files(&path, "log").pop().unwrap();
    let length = fs::metadata(&newest).unwrap().len();
    // Bytes of an unfinished checkpoint.
    let file = File::options().append(true).open(&newest).unwrap();
    std::io::Write::write_all(&mut &file, &[0x5a; 300]).unwrap();
    let check = offline::check(&path).unwrap();
    assert!(check.is_sound(), "{check:?}");
    assert_eq!(check.torn.len(), 1);
    assert_eq!(check.torn[0].offset, Some(length));
    assert!(!check.contents.unwrap().closed);
    let log = open(&path);
    assert!(!log.recovery().is_damaged(), "{:?}", log.recovery());
}

#[tokio::test]
async fn unopenable_wal_is_checked_and_repaired() {
    let folder = folder();
    let path = folder.path();
    closed(path).await;
    fs::write(path.join("store").join("CURRENT"), b"").unwrap();
    let check = offline::check(path).unwrap();
    assert!(check.contents.is_none() && !check.is_sound());
    let refused = offline::list(path).unwrap_err();
    assert!(matches!(refused, OfflineError::Damaged { .. }), "{refused}");
    let repaired = offline::repair(path).unwrap();
    assert!(repaired.recovery.repaired);
    let check = offline::check(path).unwrap();
    assert!(check.is_sound(), "{check:?}");
    let log = open(path);
    let mut reader = queue(&log, "a").reader().unwrap();
    assert_eq!(number(&next(&mut reader).await), 10);
}

#[tokio::test]
async fn repeated_adoption_copies_each_record_once() {
    let folder = folder();
    let [here, there, before] = ["here", "there", "before"].map(|name| folder.path().join(name));
    closed(&there).await;
    // An interrupted adoption leaves the source with an identity and all its records.
    let log = open(&there);
    log.open_counter("identity").unwrap().add(7);
    log.close();
    copy(&there, &before);
    let log = open(&there);
    fill(&log, &[&queue(&log, "b")], 25..30, 100).await;
    log.close();

    let log = open(&here);
    fill(&log, &[&queue(&log, "b")], 100..102, 100).await;
    log.close();
    let itself = offline::adopt(&here, &here).unwrap_err();
    assert!(itself.to_string().contains("itself"), "{itself}");
    let adopted = offline::adopt(&here, &before).unwrap();
    assert_eq!((adopted.taken.records, adopted.damage.len()), (20, 0));

    // The gateway delivers some records before the adoption is repeated.
    let log = open(&here);
    assert_eq!(drain(&queue(&log, "a")).await, (10..20).collect::<Vec<_>>());
    log.close();
    for expected in [5, 0] {
        let adopted = offline::adopt(&here, &there).unwrap();
        assert_eq!(adopted.taken.records, expected);
    }
    assert_eq!(offline::list(&there).unwrap().queues, []);
    let log = open(&here);
    let of_b: Vec<u64> = (100..102).chain((0..20).step_by(2)).chain(20..30).collect();
    assert_eq!(drain(&queue(&log, "b")).await, of_b);
    assert_eq!(queue(&log, "a").stats().unwrap().records, 0);
}

#[tokio::test]
async fn adoption_merges_ordered_queues_by_time_of_acceptance() {
    let folder = folder();
    let here = folder.path().join("here");
    let there = folder.path().join("there");
    for (path, numbers) in [(&here, [1, 4, 5]), (&there, [0, 2, 3])] {
        let log = open(path);
        let queues = [&queue(&log, "ordered"), &queue(&log, "other")];
        for number in numbers {
            let mut append = super::append(&queues, number, 100);
            append.record.accepted_at =
                std::time::UNIX_EPOCH + std::time::Duration::from_secs(number + 1);
            log.commit(vec![append]).await.unwrap();
        }
        log.close();
    }
    let adopted = offline::adopt_in_order(
        &here,
        &there,
        &|name| name == "ordered",
        &|_, _| Ok(offline::QueueRemainders::new()),
        &|_, _| {},
    );
    assert_eq!(adopted.unwrap().taken.records, 3);

    let log = open(&here);
    let ordered = queue(&log, "ordered");
    let other = queue(&log, "other");
    assert_eq!(drain(&ordered).await, [0, 1, 2, 3, 4, 5]);
    assert_eq!(drain(&other).await, [1, 4, 5, 0, 2, 3]);
    let ordered = ordered.stats().unwrap();
    let other = other.stats().unwrap();
    assert_eq!(
        (ordered.accepted, ordered.delivered),
        (other.accepted, other.accepted)
    );
    assert!(ordered.dropped.is_empty());
}

#[tokio::test]
async fn adoption_skips_acknowledged_records_and_finished_items() {
    let folder = folder();
    let [here, there] = ["here", "there"].map(|name| folder.path().join(name));
    let log = open(&there);
    let [exporter, sampler] = ["exporter", "sampler"].map(|name| queue(&log, name));
    fill(&log, &[&exporter, &sampler], 0..3, 100).await;
    let mut reader = exporter.reader().unwrap();
    let mut positions = Vec::new();
    for _ in 0..3 {
        positions.push(reader.next().await.unwrap().position);
    }
    exporter.ack(positions[1], crate::Outcome::Delivered);
    exporter.save_acks();
    drop(reader);
    log.close();

    let part = super::append(&[], 7, 100).record;
    let prepare = |_: &crate::Wal, _: &crate::Wal| {
        let (positions, part) = (positions.clone(), part.clone());
        let find: offline::FindRemainder = Box::new(move |position, _| {
            match positions.iter().position(|known| *known == position) {
                Some(0) => offline::Remainder::Part(part.clone()),
                Some(1) => offline::Remainder::Nothing,
                _ => offline::Remainder::Whole,
            }
        });
        Ok(offline::QueueRemainders::from([(
            "sampler".to_owned(),
            find,
        )]))
    };
    let adopted = offline::adopt_in_order(&here, &there, &|_| false, &prepare, &|_, _| {});
    assert_eq!(adopted.unwrap().taken.records, 2);

    let log = open(&here);
    assert_eq!(drain(&queue(&log, "exporter")).await, [0, 2]);
    assert_eq!(drain(&queue(&log, "sampler")).await, [7, 2]);
}

#[tokio::test]
async fn adoption_refuses_a_wal_in_use() {
    let folder = folder();
    let here = folder.path().join("here");
    let there = folder.path().join("there");
    let nowhere = offline::adopt(&here, &there).unwrap_err();
    assert!(matches!(nowhere, OfflineError::NoLog { .. }), "{nowhere}");
    closed(&there).await;
    for busy in [&there, &here] {
        let log = open(busy);
        let refused = offline::adopt(&here, &there).unwrap_err();
        let path = busy.clone();
        assert_eq!(refused, OfflineError::Open(OpenError::Locked { path }));
        log.close();
    }
    let adopted = offline::adopt(&here, &there).unwrap();
    assert_eq!(adopted.taken.records, 20);
}
