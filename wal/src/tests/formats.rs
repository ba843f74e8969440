//! Compatibility with other format versions. The `format-1` fixture is from a killed process of the
//! first version: five requests for each of two destinations, and none of the later auxiliary
//! files. `format-2` is the same from the first version with segments, with one destination.

use std::fs;
use std::path::Path;

use super::{copy, folder, next, open, options, queue};
use crate::format::metadata::{FORMAT, MetadataKey, NEWEST_FORMAT};
use crate::format::version;
use crate::{OpenError, Outcome, Position, Wal, offline};

/// Copies the fixture of a format.
fn golden(format: u32, to: &Path) {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/tests");
    copy(&tests.join(format!("format-{format}")), to);
}

#[tokio::test]
async fn format_1_opens_and_continues() {
    let folder = folder();
    golden(1, folder.path());
    assert!(!folder.path().join("format").exists());
    assert!(offline::check(folder.path()).unwrap().is_sound());
    for life in 0..2 {
        let log = open(folder.path());
        assert!(!log.recovery().is_damaged(), "{:?}", log.recovery());
        assert_eq!(log.recovery().clean, life == 1);
        for name in ["away", "gone"] {
            let a = queue(&log, &format!("otelcol.exporter.otlphttp.{name}/logs/"));
            assert_eq!(a.stats().unwrap().accepted, 5);
            let mut reader = a.reader().unwrap();
            for line in 1..=5 {
                if line <= life {
                    continue;
                }
                let entry = next(&mut reader).await;
                let text = String::from_utf8_lossy(&entry.record.payload).into_owned();
                assert!(text.contains(&format!("golden line {line}")), "{text}");
                assert_eq!(entry.record.items, 1);
                if line == 1 {
                    a.ack(entry.position, Outcome::Delivered);
                }
            }
            assert!(a.stats().unwrap().balances());
        }
        // The first version checks only this entry.
        let notes = log.shared().store().unwrap().read_metadata().unwrap();
        assert!(notes.contains(&(MetadataKey::Format, FORMAT.to_le_bytes().to_vec())));
        log.close();
        let format = fs::read_to_string(folder.path().join("format")).unwrap();
        assert_eq!(format, format!("corten log, format {FORMAT}\n"));
    }
}

#[test]
fn format_2_opens_intact() {
    let folder = folder();
    golden(2, folder.path());
    assert!(offline::check(folder.path()).unwrap().is_sound());
    let log = open(folder.path());
    assert!(!log.recovery().is_damaged(), "{:?}", log.recovery());
    let away = queue(&log, "otelcol.exporter.otlphttp.away/logs/");
    let (records, _) = away.peek(Position::default(), usize::MAX).unwrap();
    assert_eq!(records.len(), 5);
    for (line, record) in (1..).zip(records) {
        let text = String::from_utf8_lossy(&record.payload);
        assert!(text.contains(&format!("golden line {line}")), "{text}");
    }
}

fn open_with_new_queues(path: &Path) -> Wal {
    let mut options = options(path);
    options.needs_newest_format = |name| name.starts_with("new");
    Wal::open(options).unwrap()
}

fn format_of(path: &Path) -> u32 {
    version::check(path).unwrap().unwrap()
}

#[test]
fn format_is_raised_from_the_first_queue_that_needs_it_to_the_last() {
    let directory = folder();
    let wal = open_with_new_queues(directory.path());
    wal.require_newest_format(false).unwrap();
    queue(&wal, "old");
    assert_eq!(format_of(directory.path()), 2);

    queue(&wal, "new-1");
    assert_eq!(format_of(directory.path()), 3);
    queue(&wal, "new-2");
    wal.require_newest_format(false).unwrap();
    wal.remove_queue("new-1").unwrap();
    assert_eq!(format_of(directory.path()), 3);
    wal.remove_unused_queue("new-2").unwrap().unwrap();
    assert_eq!(format_of(directory.path()), 2);
}

#[test]
fn format_is_not_lowered_while_records_may_need_it() {
    for is_required in [None, Some(true)] {
        let directory = folder();
        let wal = open_with_new_queues(directory.path());
        if let Some(is_required) = is_required {
            wal.require_newest_format(is_required).unwrap();
        }
        queue(&wal, "new");
        wal.remove_queue("new").unwrap();
        assert_eq!(format_of(directory.path()), 3, "{is_required:?}");
    }
}

#[test]
fn queue_is_not_created_unless_the_format_can_be_raised() {
    let directory = folder();
    let wal = open_with_new_queues(directory.path());
    let obstacle = directory.path().join("format.new");
    fs::create_dir(&obstacle).unwrap();
    let error = wal.queue("new", Default::default()).unwrap_err();
    assert!(error.to_string().contains("format version file"), "{error}");
    assert!(wal.find_queue("new").is_none());

    fs::remove_dir(&obstacle).unwrap();
    queue(&wal, "new");
    assert_eq!(format_of(directory.path()), 3);
}

#[test]
fn adoption_raises_the_format_to_that_of_the_source() {
    for (name, format) in [("old", 2), ("new", 3)] {
        let (source, target) = (folder(), folder());
        queue(&open_with_new_queues(source.path()), name);
        open(target.path()).close();
        offline::adopt(target.path(), source.path()).unwrap();
        assert_eq!(format_of(target.path()), format);
    }
}

#[tokio::test]
async fn newer_format_is_refused_before_any_change() {
    let folder = folder();
    golden(1, folder.path());
    // A store that this version would consider corrupt.
    fs::write(
        folder.path().join("store/MANIFEST-000005"),
        b"of a newer kind",
    )
    .unwrap();
    let newer = format!("corten log, format {}\n", NEWEST_FORMAT + 1);
    fs::write(folder.path().join("format"), newer).unwrap();
    let before = super::offline::everything(&folder.path().join("store"));
    let refused = OpenError::NewerFormat {
        found: NEWEST_FORMAT + 1,
        supported: NEWEST_FORMAT,
    };
    assert_eq!(Wal::open(options(folder.path())).unwrap_err(), refused);
    let words = refused.to_string();
    for error in [
        offline::list(folder.path()).map(drop).unwrap_err(),
        offline::check(folder.path()).map(drop).unwrap_err(),
        offline::repair(folder.path()).map(drop).unwrap_err(),
    ] {
        assert_eq!(error.to_string(), words);
    }
    assert!(words.contains("run the newer version"), "{words}");
    let after = super::offline::everything(&folder.path().join("store"));
    assert!(before == after, "the store was modified");
}
