use std::{fs, io::Write, sync::Arc, time::Duration};

use engine::{batch::Labels, graph::ComponentContext};
use tail::{ReadPosition, TailOptions, TailStart, Tailer};

use super::*;
use crate::{
    clock,
    files::{FilePositions, file_positions::TailerKey, numbers},
    positions::tests::{TestProcess, position_counters},
};

const FILELOG: &str = "otelcol.receiver.filelog.a";

async fn open(process: &TestProcess, id: &str) -> FilePositions {
    let ctx = ComponentContext::alone(id, process.services.clone());
    let positions = FilePositions::open(&ctx, id).await.unwrap();
    positions.first_run(1).unwrap();
    positions
}

fn key_of(path: &Path) -> TailerKey {
    TailerKey {
        path: path.to_str().unwrap().to_owned(),
        rank: 0,
    }
}

fn append(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    let file = fs::File::options().create(true).append(true).open(path);
    file.unwrap().write_all(text.as_bytes()).unwrap();
}

/// Writes a line to a log, reads it, and saves the position.
fn tail_line(positions: &FilePositions, path: &Path, line: &str) -> ReadPosition {
    append(path, &format!("{line}\n"));
    let options = TailOptions {
        encoding: encoding_rs::UTF_8,
        format: None,
        initial_delay: Duration::ZERO,
        rest_after: None,
        line_bytes_max: tail::LINE_BYTES_MAX,
    };
    let disk = Arc::new(HostFileSystem);
    let mut tailer = Tailer::new(disk, Arc::default(), options, path, TailStart::Beginning);
    tailer.poll(clock::nanoseconds());
    let end = tailer.read(clock::nanoseconds()).last().unwrap().end;
    let position = positions.for_file(&key_of(path), &Labels::default());
    position.unwrap().set(numbers(&end));
    end
}

#[tokio::test(start_paused = true)]
async fn only_positions_of_missing_files_expire() {
    let logs = tempfile::tempdir().unwrap();
    let long = format!("{}/", "ü:7:key%|".repeat(20)).repeat(8);
    let names = [
        "untailed.log",
        &format!("{long}untailed.log"),
        "renamed.log",
        "deleted.log",
        &format!("{long}deleted.log"),
    ];
    let paths = names.map(|name| logs.path().join(name));
    let process = TestProcess::start(&[FILELOG]);
    let positions = open(&process, FILELOG).await;
    for (number, path) in paths.iter().enumerate() {
        tail_line(&positions, path, &number.to_string());
    }
    drop(positions);
    fs::rename(&paths[2], logs.path().join("other")).unwrap();
    paths[3..].iter().try_for_each(fs::remove_file).unwrap();

    // The files' existence counts even while the source is not configured.
    let mut process = process.restart(&[]).await;
    for (hours, expected) in [(191, [true; 5]), (2, [true, true, true, false, false])] {
        process.run_for_hours(hours).await;
        let store = PositionStore::load(&process.services, FILELOG, crate::files::NUMBER_NAMES);
        let store = store.unwrap();
        let is_saved = |path: &std::path::PathBuf| store.get(key_of(path).number()).is_some();
        assert_eq!(paths.each_ref().map(is_saved), expected);
        assert!(store.get(FIRST_RUN).is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn rotated_file_keeps_its_position_until_it_is_deleted() {
    let logs = tempfile::tempdir().unwrap();
    let [log, rotated] = ["app.log", "old/app.log.1"].map(|name| logs.path().join(name));
    let mut process = TestProcess::start(&[FILELOG]);
    let positions = open(&process, FILELOG).await;
    let end = tail_line(&positions, &log, &"first".repeat(300));
    positions.leave(&key_of(&log), &[end]);
    fs::create_dir(rotated.parent().unwrap()).unwrap();
    fs::rename(&log, &rotated).unwrap();
    append(&rotated, "late\n");
    let file = fs::File::options().write(true).open(&rotated).unwrap();
    file.set_modified(clock::now() + Duration::from_secs(9))
        .unwrap();
    let current = tail_line(&positions, &log, "second");

    process.run_for_hours(200).await;
    assert!(positions.all().any(|position| position == end));
    // This leaves the same inode with other contents, as a reused inode does.
    fs::write(&rotated, "other\n".repeat(300)).unwrap();
    file.set_modified(clock::now() + Duration::from_secs(9))
        .unwrap();
    process.run_for_hours(200).await;
    assert_eq!(positions.all().collect::<Vec<_>>(), [current]);
}

#[tokio::test(start_paused = true)]
async fn position_of_an_earlier_release_expires_only_once_its_path_is_known() {
    let logs = tempfile::tempdir().unwrap();
    let [listed, unknown] = ["a.log", "b.log"].map(|name| key_of(&logs.path().join(name)));
    let process = TestProcess::start(&[FILELOG]);
    for (slot, key) in [&listed, &unknown].into_iter().enumerate() {
        for (field, value) in [("key", key.number()), ("file", 7), ("offset", 9)] {
            let name = format!("position:{FILELOG}:{slot}:{field}");
            process
                .services
                .wal()
                .open_counter(&name)
                .unwrap()
                .add(value);
        }
    }

    let mut process = process.restart(&[FILELOG]).await;
    let positions = open(&process, FILELOG).await;
    let saved = positions
        .for_file(&listed, &Labels::default())
        .unwrap()
        .get();
    assert_eq!(saved, Some([0, 7, 9, 0, 0]));
    process.run_for_hours(200).await;
    assert_eq!(
        (positions.saved(&listed), positions.saved(&unknown)),
        (None, saved)
    );
}

/// In each round, ten logs come and go, and two days pass.
#[tokio::test(start_paused = true)]
async fn counters_level_off_under_churn() {
    for kind in ["pods", "one directory", "rotation", "foreach"] {
        let logs = tempfile::tempdir().unwrap();
        let mut process = TestProcess::start(&[FILELOG, "foreach.a"]);
        let mut levels = Vec::new();
        for round in 0..10 {
            for number in 0..10 {
                let name = format!("{round}-{number}");
                let (id, path) = match kind {
                    "pods" => (FILELOG.to_owned(), format!("{name}/0.log")),
                    "one directory" => (FILELOG.to_owned(), format!("{name}.log")),
                    "rotation" => (FILELOG.to_owned(), "app.log".to_owned()),
                    _ => (
                        format!("foreach.a/{name}/{FILELOG}"),
                        format!("{name}/0.log"),
                    ),
                };
                let path = logs.path().join(path);
                let positions = open(&process, &id).await;
                let end = tail_line(&positions, &path, &name);
                positions.leave(
                    &key_of(&path),
                    &[ReadPosition {
                        file: round * 10 + number + 1,
                        ..end
                    }],
                );
                fs::remove_file(&path).unwrap();
            }
            process.run_for_hours(48).await;
            levels.push(position_counters(&process.services).len());
        }
        assert!(levels[0] < levels[3], "{kind}: {levels:?}");
        assert_eq!(levels[4], levels[9], "{kind}: {levels:?}");

        let mut process = process.restart(&[]).await;
        process.run_for_hours(200).await;
        assert_eq!(position_counters(&process.services), [""; 0], "{kind}");
    }
}
