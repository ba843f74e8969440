//! Tailing files through rotation, truncation, deletion and kills.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, OpenOptions},
    io::Write,
    path::Path,
    time::Duration,
};

use test_support::{
    ReceiverGateway, free_port,
    loki::{Loki, ResponseMode},
};

fn append_text(path: &Path, text: &str) {
    let mut file = OpenOptions::new()
        .create(true)
        .append(true)
        .open(path)
        .unwrap();
    file.write_all(text.as_bytes()).unwrap();
}

fn render_config(address: &str, targets: &str, more: &str, forward_to: &str) -> String {
    format!(
        "loki.source.file \"in\" {{
            targets = {targets}
            forward_to = [{forward_to}]
            {more}
            file_watch {{
                min_poll_frequency = \"10ms\"
                max_poll_frequency = \"20ms\"
            }}
        }}
        loki.process \"blocks\" {{
            forward_to = [loki.write.out.receiver]
            stage.multiline {{
                firstline = \"^START\"
                max_wait_time = \"1s\"
            }}
        }}
        loki.write \"out\" {{
            endpoint {{
                url = \"http://{address}/loki/api/v1/push\"
                batch_wait = \"20ms\"
                min_backoff_period = \"50ms\"
                max_backoff_period = \"100ms\"
            }}
        }}"
    )
}

/// Each received line, with its timestamps.
fn received_lines(loki: &Loki) -> BTreeMap<String, BTreeSet<i64>> {
    let mut lines: BTreeMap<String, BTreeSet<i64>> = BTreeMap::new();
    for (tenant, labels) in loki.names() {
        for (time, line, _) in loki.stream(&tenant, &labels) {
            lines.entry(line).or_default().insert(time);
        }
    }
    lines
}

/// Waits for all numbered lines, and checks that each was read once. A line that was read twice has
/// two timestamps.
async fn until_each_once(loki: &Loki, count: usize) {
    loki.until_lines(count).await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    let lines = received_lines(loki);
    assert_eq!(lines.len(), count);
    for number in 0..count {
        let times = lines.get(&format!("line {number}"));
        assert_eq!(times.map(BTreeSet::len), Some(1), "line {number}");
    }
}

/// Waits until this many lines have been accepted across all restarts.
async fn until_taken(gateway: &ReceiverGateway, lines: usize) {
    let row = format!(
        "corten_ledger_items_total{{component=\"loki.source.file.in\",signal=\"logs\",tenant=\"\",\
         outcome=\"accepted\",reason=\"\"}} {lines}\n"
    );
    assert!(gateway.wait_for_text("/metrics", &row).await, "{row}");
}

#[tokio::test]
async fn renamed_file_is_read_once_across_kills() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let path = directory.path().join("app.log");
    let targets = format!(
        "[{{ __path__ = \"{}\", job = \"a\", __hidden__ = \"x\" }}]",
        path.display()
    );
    let configuration = render_config(&address, &targets, "", "loki.write.out.receiver");
    let ports = free_port();
    let mut gateway = ReceiverGateway::start(directory.path(), &configuration, ports).await;

    let mut number = 0;
    let mut write = |count: usize| {
        for _ in 0..count {
            append_text(&path, &format!("line {number}\n"));
            number += 1;
        }
        number
    };
    // A file can be found under a new name only if it was opened before.
    until_taken(&gateway, write(100)).await;

    for round in 0..4 {
        // An arbitrary part of these lines is read before the kill.
        write(700);
        if round == 1 {
            loki.set(ResponseMode::Down);
        }
        gateway.kill().await;
        write(50);
        fs::rename(&path, directory.path().join(format!("app.log.{round}"))).unwrap();
        write(50);
        gateway = ReceiverGateway::start(directory.path(), &configuration, ports).await;
        until_taken(&gateway, write(100)).await;
        fs::rename(&path, directory.path().join(format!("app.log.b{round}"))).unwrap();
        until_taken(&gateway, write(100)).await;
        loki.set(ResponseMode::Well);
    }

    until_each_once(&loki, 4100).await;
    let labels = format!("{{filename=\"{}\", job=\"a\"}}", path.display());
    assert_eq!(loki.names(), [(String::new(), labels)]);
    assert!(
        gateway
            .wait_for_text("/metrics", "loki_source_file_read_lines_total")
            .await
    );
}

#[tokio::test]
async fn truncated_or_recreated_file_is_read_from_start() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let path = directory.path().join("logs/app.log");
    fs::create_dir(directory.path().join("logs")).unwrap();
    append_text(&path, "line 0\nline 1\nlonger and longer\n");
    let targets = format!(
        "[{{ __path__ = \"{}/logs/*.log\" }}]",
        directory.path().display()
    );
    let more = "file_match {\n enabled = true\n sync_period = \"50ms\"\n}";
    let configuration = render_config(&address, &targets, more, "loki.write.out.receiver");

    let gateway = ReceiverGateway::start(directory.path(), &configuration, free_port()).await;
    loki.until_lines(3).await;

    fs::File::options()
        .write(true)
        .truncate(true)
        .open(&path)
        .unwrap();
    tokio::time::sleep(Duration::from_millis(300)).await;
    append_text(&path, "line 2\n");
    loki.until_lines(4).await;

    fs::remove_file(&path).unwrap();
    tokio::time::sleep(Duration::from_millis(300)).await;
    append_text(&path, "line 3\nhalf");
    append_text(&directory.path().join("logs/other.log"), "line 4\n");
    loki.until_lines(6).await;

    append_text(&path, " a line\n");
    loki.until_lines(7).await;

    let found: Vec<String> = received_lines(&loki).into_keys().collect();
    let expected = [
        "half a line",
        "line 0",
        "line 1",
        "line 2",
        "line 3",
        "line 4",
        "longer and longer",
    ];
    assert_eq!(found, expected);
    drop(gateway);
}

#[tokio::test]
async fn kill_repeats_no_block_that_shares_a_record_with_a_pending_one() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let path = directory.path().join("app.log");
    let targets = format!("[{{ __path__ = \"{}\" }}]", path.display());
    let configuration = render_config(&address, &targets, "", "loki.process.blocks.receiver");
    let configuration = configuration.replace("\"1s\"", "\"1h\"");

    append_text(&path, "START 0\n");
    for number in 1..=4 {
        append_text(&path, &format!("  more\nSTART {number}\n"));
        let gateway = ReceiverGateway::start(directory.path(), &configuration, free_port()).await;
        let block = format!("START {}\n  more", number - 1);
        loki.until(|loki| received_lines(loki).contains_key(&block))
            .await;
        gateway.kill().await;
    }

    assert_eq!(
        received_lines(&loki).len(),
        4,
        "{:?}",
        received_lines(&loki)
    );
}

#[tokio::test]
async fn multiline_blocks_survive_partial_writes() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let path = directory.path().join("app.log");
    let targets = format!("[{{ __path__ = \"{}\" }}]", path.display());
    let configuration = render_config(&address, &targets, "", "loki.process.blocks.receiver");
    let configuration = configuration.replace("\"1s\"", "\"1h\"");
    let ports = free_port();
    let mut gateway = ReceiverGateway::start(directory.path(), &configuration, ports).await;
    for number in 0..20 {
        append_text(&path, &format!("START {number}\n  more\n"));
        tokio::time::sleep(Duration::from_millis(30)).await;
        append_text(&path, "  and m");
        append_text(&path, "ore\n");
        if number % 5 == 0 {
            gateway.kill().await;
            gateway = ReceiverGateway::start(directory.path(), &configuration, ports).await;
        }
    }
    append_text(&path, "START of a block that stays pending\n");
    loki.until_lines(20).await;
    let found: BTreeSet<String> = received_lines(&loki).into_keys().collect();
    let block = |number| format!("START {number}\n  more\n  and more");
    assert_eq!(found, (0..20).map(block).collect());
    let times = received_lines(&loki).into_values().map(|times| times.len());
    assert_eq!(times.max(), Some(1), "each block must arrive once");
    drop(gateway);
}

#[tokio::test]
async fn archives_and_encodings_are_read() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let path = directory.path().join("app.log.gz");
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(b"line 0\nline 1\n").unwrap();
    let mut bytes = gzip.finish().unwrap();
    let mut second = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    second.write_all(b"line 2").unwrap();
    bytes.extend(second.finish().unwrap());
    fs::write(&path, bytes).unwrap();

    let targets = format!("[{{ __path__ = \"{}\" }}]", path.display());
    let more = "decompression {\n enabled = true\n format = \"gz\"\n}";
    let configuration = render_config(&address, &targets, more, "loki.write.out.receiver");
    let ports = free_port();

    // `tail_from_end` skips the content that existed when the component first ran.
    let text = directory.path().join("latin.log");
    fs::write(&text, b"old\ngr\xfc\xdfe").unwrap();
    for _ in 0..2 {
        let gateway = ReceiverGateway::start(directory.path(), &configuration, ports).await;
        until_each_once(&loki, 3).await;
        gateway.kill().await;
    }

    let targets = format!("[{{ __path__ = \"{}\" }}]", text.display());
    let more = "encoding = \"windows-1252\"\ntail_from_end = true";
    let configuration = render_config(&address, &targets, more, "loki.write.out.receiver");
    let gateway = ReceiverGateway::start(directory.path(), &configuration, ports).await;
    let opened = "loki_source_file_files_active_total{component_id=\"loki.source.file.in\",component_path=\"/\"} 1\n";
    assert!(gateway.wait_for_text("/metrics", opened).await);
    append_text(&text, "\n");
    loki.until_lines(4).await;
    assert!(
        received_lines(&loki).contains_key("grüße"),
        "{:?}",
        received_lines(&loki)
    );
    drop(gateway);
}

#[tokio::test]
async fn positions_follow_files_not_names_or_labels() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let logs = directory.path().join("logs");
    fs::create_dir(&logs).unwrap();
    let path = logs.join("app.log");
    let older = |ending| logs.join(format!("app.log.{ending}"));
    let configuration = |labels: &str| {
        let targets = format!("[{{ __path__ = \"{}/*\", {labels} }}]", logs.display());
        let more = "file_match {\n enabled = true\n sync_period = \"50ms\"\n}";
        render_config(&address, &targets, more, "loki.write.out.receiver")
    };

    let mut number = 0;
    let mut write = |path: &Path| {
        (0..50).for_each(|_| {
            append_text(path, &format!("line {number}\n"));
            number += 1;
        });
        number
    };

    let ports = free_port();
    let lines = write(&path);
    let gateway =
        ReceiverGateway::start(directory.path(), &configuration("job = \"a\""), ports).await;
    until_taken(&gateway, lines).await;

    gateway.kill().await;
    write(&path);
    fs::rename(&path, older("2")).unwrap();
    write(&older("1"));
    let lines = write(&path);
    let gateway =
        ReceiverGateway::start(directory.path(), &configuration("job = \"b\""), ports).await;
    until_taken(&gateway, lines).await;

    fs::rename(&path, older("0")).unwrap();
    let lines = write(&path);
    until_each_once(&loki, lines).await;
    drop(gateway);
}

#[tokio::test]
async fn last_lines_of_deleted_file_arrive() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let path = directory.path().join("app.log");
    let targets = format!(
        "[{{ __path__ = \"{}\" }}]",
        directory.path().join("*.log").display()
    );
    let more = "file_match {\n enabled = true\n sync_period = \"50ms\"\n}";
    let configuration = render_config(&address, &targets, more, "loki.process.blocks.receiver");
    let configuration = configuration.replace("\"1s\"", "\"1h\"\nmax_lines = 3");
    append_text(&path, "START\n");
    let gateway = ReceiverGateway::start(directory.path(), &configuration, free_port()).await;
    assert!(
        gateway
            .wait_for_text(
                "/metrics",
                "files_active_total{component_id=\"loki.source.file.in\",component_path=\"/\"} 1"
            )
            .await
    );
    append_text(&path, "START fatal\n  at main\n  at the end");
    fs::remove_file(&path).unwrap();
    loki.until_lines(2).await;
    assert!(received_lines(&loki).contains_key("START fatal\n  at main\n  at the end"));
    drop(gateway);
}

#[tokio::test]
async fn positions_of_deleted_files_do_not_accumulate() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let targets = format!("[{{ __path__ = {:?} }}]", directory.path().join("*.log"));
    let more = "file_match {\n enabled = true\n sync_period = \"50ms\"\n}";
    let configuration = render_config(&address, &targets, more, "loki.write.out.receiver");
    let gateway = ReceiverGateway::start(directory.path(), &configuration, free_port()).await;

    let closed = "files_active_total{component_id=\"loki.source.file.in\",component_path=\"/\"} 0";
    for (number, name) in ["a.log", "b.log", "c.log", "a.log"].iter().enumerate() {
        let path = directory.path().join(name);
        append_text(&path, &format!("line {number}\n"));
        until_each_once(&loki, number + 1).await;
        fs::remove_file(&path).unwrap();
        assert!(gateway.wait_for_text("/metrics", closed).await);
    }
    gateway.end().await;

    let wal = wal::Wal::open(wal::Options::new(directory.path().join("data"))).unwrap();
    let counters = wal.counters();
    let offsets: Vec<_> = counters
        .iter()
        .filter(|counter| counter.name().ends_with(":offset"))
        .map(wal::PersistentCounter::get)
        .collect();
    assert_eq!(offsets.iter().max(), Some(&0), "{offsets:?}");
}
