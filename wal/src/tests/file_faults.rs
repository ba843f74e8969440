//! Corrupts every file of a WAL in several ways. The WAL must open, return only data that was
//! written, keep its counts balanced, accept new data and report the corruption once.
//!
//! `WAL_HARM_FLIPS` sets the number of bit flips and `WAL_HARM_SEED` their seed.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use super::corruption::flip;
use super::{FOLDERS, append, copy, drain, fill, folder, next, open, options, queue, store_files};
use crate::{Outcome, Wal};

/// This WAL's records are numbered below this, and the foreign WAL's above.
const OURS: u64 = 60;

fn with_files(path: &Path) -> Wal {
    let mut options = options(path);
    options.bulk_bytes_min = 10_000;
    options.behind_bytes = 0;
    Wal::open(options).unwrap()
}

/// Creates an uncleanly stopped WAL with records in data files, bulk files, a log file and a
/// segment, some of them acknowledged.
async fn filled(path: &Path, first: u64) {
    let folder = folder();
    let log = with_files(folder.path());
    let a = queue(&log, "a");
    let b = queue(&log, "b");
    let mut reader = a.reader().unwrap();
    for n in first..first + OURS {
        let size = if n % 5 == 0 { 12_000 } else { 300 };
        let to: &[_] = if n % 3 == 0 { &[&a, &b] } else { &[&a] };
        log.commit(vec![append(to, n, size)]).await.unwrap();
        if n % 10 == 3 {
            let entry = next(&mut reader).await;
            a.ack(entry.position, Outcome::Delivered);
        }
        if n == first + OURS / 2 {
            log.flush();
        }
        if n == first + OURS * 3 / 4 {
            log.checkpoint();
        }
    }
    // The metadata backup is written in the background.
    for _ in 0..3000 {
        if folder.path().join("notes").exists() {
            break;
        }
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    copy(folder.path(), path);
}

/// All files of a WAL, relative to its directory.
fn files(path: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for folder in FOLDERS {
        for entry in fs::read_dir(path.join(folder)).unwrap() {
            let entry = entry.unwrap();
            if entry.metadata().unwrap().is_file() {
                files.push(Path::new(folder).join(entry.file_name()));
            }
        }
    }
    files.sort();
    files
}

/// Opens a corrupted WAL and checks its guarantees. Returns the number of lost records.
async fn live_on(path: &Path, what: &str) -> usize {
    let log = Wal::open(options(path)).unwrap_or_else(|error| panic!("{what}: {error}"));
    let a = queue(&log, "a");
    let b = queue(&log, "b");
    // `drain` verifies the contents of each record.
    let in_a = drain(&a).await;
    let in_b = drain(&b).await;
    let mut found: Vec<u64> = in_a.iter().chain(&in_b).copied().collect();
    let known = |number: &u64| *number < OURS;
    assert!(
        found.iter().all(known),
        "{what}: unknown records: {found:?}"
    );
    for queue in [&a, &b] {
        let stats = queue.stats().unwrap();
        assert!(stats.balances(), "{what}: {stats:?}");
    }
    fill(&log, &[&a, &b], 500..502, 12_000).await;
    for queue in [&a, &b] {
        assert_eq!(drain(queue).await, [500, 501], "{what}");
    }
    found.sort_unstable();
    found.dedup();
    let pending = (0..OURS).filter(|number| *number >= 6 || number % 3 == 0);
    let lost = pending
        .filter(|number| found.binary_search(number).is_err())
        .count();
    let counted = [&a, &b].map(|queue| queue.stats().unwrap().dropped.contains_key("damaged"));
    let reported = log.recovery().is_damaged() || counted.contains(&true);
    assert!(
        lost == 0 || reported,
        "{what}: {lost} records were lost silently"
    );
    log.close();
    let log = open(path);
    // An unreadable data file is reported for as long as the store has it.
    let again = log.recovery();
    let news = again.is_damaged() && !again.unreadable_files;
    assert!(
        !news && again.quarantined.is_none(),
        "{what}: reported twice: {again:?}"
    );
    lost
}

#[tokio::test]
async fn wal_survives_corruption_of_any_file() {
    check_corrupted_files(HARMS.len()).await;
}

const HARMS: [&str; 5] = ["gone", "empty", "half", "noise", "foreign"];

/// Corrupts each file in every `step`th way, starting with another way for each file.
async fn check_corrupted_files(step: usize) {
    let folder = folder();
    let base = folder.path().join("base");
    let other = folder.path().join("other");
    filled(&base, 0).await;
    filled(&other, 1000).await;
    let names = files(&base);
    for needed in ["mark", "notes", "format", "store/CURRENT"] {
        assert!(
            names.contains(&PathBuf::from(needed)),
            "{needed} of {names:?}"
        );
    }
    assert!(store_files(&base, "sst").len() > 4);
    for (index, name) in names.iter().enumerate() {
        for harm in HARMS.into_iter().skip(index % step).step_by(step) {
            let what = format!("{} {harm}", name.display());
            let path = folder.path().join("harmed");
            copy(&base, &path);
            let file = path.join(name);
            let length = fs::metadata(&file).unwrap().len();
            match harm {
                "gone" => fs::remove_file(&file).unwrap(),
                "empty" => fs::write(&file, b"").unwrap(),
                "half" => {
                    let file = File::options().write(true).open(&file).unwrap();
                    file.set_len(length / 2).unwrap();
                }
                "noise" => {
                    let noise = (0..length)
                        .map(|at| (at * 31 % 251) as u8)
                        .collect::<Vec<_>>();
                    fs::write(&file, noise).unwrap();
                }
                _ => {
                    let theirs = if name.starts_with("segments") {
                        files(&other)
                            .into_iter()
                            .find(|it| it.starts_with("segments"))
                    } else {
                        Some(name.clone())
                    };
                    let Ok(bytes) = fs::read(other.join(theirs.unwrap())) else {
                        continue;
                    };
                    fs::write(&file, bytes).unwrap();
                }
            }
            let lost = live_on(&path, &what).await;
            if ["identity", "manifest-watermark"]
                .iter()
                .any(|name| what.contains(name))
            {
                assert_eq!(lost, 0, "{what}");
            }
            fs::remove_dir_all(path).unwrap();
        }
    }
}

#[tokio::test]
async fn manifest_that_is_truncated_after_any_entry_loses_nothing() {
    let folder = folder();
    let base = folder.path().join("base");
    filled(&base, 0).await;

    let current = fs::read_to_string(base.join("store/CURRENT")).unwrap();
    let manifest = Path::new("store").join(current.trim_end());
    let mut lengths = Vec::new();
    crate::recovery::logfile::read(&base.join(&manifest), |offset, _| lengths.push(offset))
        .unwrap();
    assert!(lengths.len() > 10, "{lengths:?}");

    for length in lengths {
        let path = folder.path().join("truncated");
        copy(&base, &path);
        let file = File::options()
            .write(true)
            .open(path.join(&manifest))
            .unwrap();
        file.set_len(length).unwrap();

        let what = format!("manifest of {length} bytes");
        assert_eq!(live_on(&path, &what).await, 0, "{what}");
        fs::remove_dir_all(path).unwrap();
    }
}

#[tokio::test]
async fn repair_does_not_adopt_the_files_of_another_wal() {
    let folder = folder();
    let own = folder.path().join("own");
    let other = folder.path().join("other");
    filled(&own, 0).await;
    filled(&other, 1000).await;

    for extension in ["log", "sst"] {
        for (index, file) in store_files(&other, extension).iter().enumerate() {
            fs::copy(
                file,
                own.join(format!("store/{:06}.{extension}", 900 + index)),
            )
            .unwrap();
        }
    }
    fs::remove_file(own.join("store/CURRENT")).unwrap();

    assert_eq!(live_on(&own, "mixed files").await, 0);
    assert!(own.join("foreign").is_dir());
}

fn setting(name: &str, default: u64) -> u64 {
    let value = std::env::var(name).ok();
    value
        .and_then(|value| value.parse().ok())
        .unwrap_or(default)
}

#[tokio::test]
async fn bit_flip_in_any_file_is_never_delivered() {
    let folder = folder();
    let base = folder.path().join("base");
    filled(&base, 0).await;
    let names = files(&base);
    let flips = setting("WAL_HARM_FLIPS", 60);
    let mut seed = setting("WAL_HARM_SEED", 1);
    println!("{flips} flips from seed {seed}");
    let mut random = move || {
        seed = seed
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        seed >> 33
    };
    let mut lost = 0;
    for flipped in 0..flips {
        let path = folder.path().join("harmed");
        copy(&base, &path);
        let name = &names[random() as usize % names.len()];
        let file = path.join(name);
        let length = fs::metadata(&file).unwrap().len();
        if length > 0 {
            let at = random() % length;
            flip(&file, at);
            let what = format!("flip {flipped}, {} at {at}", name.display());
            println!("{what}");
            lost += live_on(&path, &what).await;
        }
        fs::remove_dir_all(path).unwrap();
    }
    assert!(lost > 0, "no bit was in a record");
}

#[tokio::test]
#[ignore = "long"]
async fn wal_survives_every_corruption_of_every_file() {
    check_corrupted_files(1).await;
}
