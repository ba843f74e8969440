//! `otelcol.receiver.filelog` in the `corten` binary.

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

fn append(path: &Path, text: &str) {
    let mut file = OpenOptions::new()
        .create(true)
        .append(true)
        .open(path)
        .unwrap();
    file.write_all(text.as_bytes()).unwrap();
}

fn config(address: &str, include: &Path, more: &str, labels: &str) -> String {
    format!(
        "otelcol.receiver.filelog \"in\" {{
            include = [\"{}\"]
            start_at = \"beginning\"
            poll_interval = \"20ms\"
            {more}
            output {{
                logs = [otelcol.processor.attributes.hints.input]
            }}
        }}
        {}",
        include.display(),
        way(address, labels)
    )
}

/// A pipeline from `otelcol.processor.attributes.hints` to Loki that turns these attributes into
/// labels.
pub(super) fn way(address: &str, labels: &str) -> String {
    format!(
        "otelcol.processor.attributes \"hints\" {{
            action {{
                key = \"loki.attribute.labels\"
                value = \"{labels}\"
                action = \"insert\"
            }}
            output {{
                logs = [otelcol.exporter.loki.out.input]
            }}
        }}
        otelcol.exporter.loki \"out\" {{
            forward_to = [loki.write.out.receiver]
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

/// The body of each received record, with its timestamps and labels.
fn bodies(loki: &Loki) -> BTreeMap<String, (BTreeSet<i64>, String)> {
    let mut bodies: BTreeMap<String, (BTreeSet<i64>, String)> = BTreeMap::new();
    for (tenant, labels) in loki.names() {
        for (time, line, _) in loki.stream(&tenant, &labels) {
            let line: serde_json::Value = serde_json::from_str(&line).unwrap();
            let body = line["body"].as_str().unwrap_or_default().to_owned();
            let found = bodies.entry(body).or_default();
            found.0.insert(time);
            found.1.clone_from(&labels);
        }
    }
    bodies
}

/// Waits for this many records, and checks that no more arrive.
pub(super) async fn arrived(
    loki: &Loki,
    count: usize,
) -> BTreeMap<String, (BTreeSet<i64>, String)> {
    loki.until_lines(count).await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    let bodies = bodies(loki);
    let times: usize = bodies.values().map(|(times, _)| times.len()).sum();
    assert_eq!(times, count, "{bodies:?}");
    bodies
}

#[tokio::test]
async fn container_lines_arrive_once_across_kills_and_rotations() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let pod = directory.path().join("pods/ns_app-1_c0ffee/main");
    fs::create_dir_all(&pod).unwrap();
    let path = pod.join("0.log");
    let include = directory.path().join("pods/*/*/*.log");
    let operators = "operators = [{ type = \"container\" }]";
    let configuration = config(&address, &include, operators, "log.iostream");
    let ports = free_port();

    let line =
        |tag: &str, text: &str| format!("2026-01-07T10:00:00.000000001Z stdout {tag} {text}\n");
    let mut number = 0;
    let mut gateway = ReceiverGateway::start(directory.path(), &configuration, ports).await;

    for round in 0..3 {
        let mut text = String::new();
        for _ in 0..200 {
            text.push_str(&line("F", &format!("line {number}")));
            number += 1;
        }
        // A partial line, completed after the restart and possibly in another file.
        text.push_str(&line("P", &format!("li{}", "")));
        append(&path, &text);
        if round == 1 {
            loki.until_lines(number).await;
        }
        gateway.kill().await;
        if round > 0 {
            fs::rename(&path, pod.join(format!("0.log.2026010{round}-100000"))).unwrap();
        }
        append(&path, &line("F", &format!("ne {number}")));
        number += 1;
        gateway = ReceiverGateway::start(directory.path(), &configuration, ports).await;
    }

    let bodies = arrived(&loki, number).await;
    for number in 0..number {
        assert!(
            bodies.contains_key(&format!("line {number}")),
            "line {number}"
        );
    }
}

#[tokio::test]
async fn multiline_entries_keep_header_and_record_number() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let path = directory.path().join("app.log");
    let more = "include_file_record_number = true
        force_flush_period = \"200ms\"
        operators = [{ type = \"add\", field = \"attributes.n\", value = \"EXPR(string(attributes['log.file.record_number']))\" }]
        multiline {
            line_start_pattern = \"^START\"
        }
        header {
            pattern = \"^#\"
            metadata_operators = [{ type = \"regex_parser\", regex = \"env=(?P<env>.+)\" }]
        }";
    let configuration = config(&address, &path, more, "env,n");
    let ports = free_port();

    append(&path, "# env=prod\nSTART 1\n  at a\nSTART 2\n");
    let gateway = ReceiverGateway::start(directory.path(), &configuration, ports).await;
    // The last entry is flushed after a period without new lines.
    arrived(&loki, 2).await;

    gateway.kill().await;
    append(&path, "START 3\n  at b\n  at c");
    let _gateway = ReceiverGateway::start(directory.path(), &configuration, ports).await;

    let bodies = arrived(&loki, 3).await;
    for (body, number) in [
        ("START 1\n  at a", "1"),
        ("START 2", "2"),
        ("START 3\n  at b\n  at c", "3"),
    ] {
        let (_, labels) = &bodies[body];
        assert!(
            labels.contains("env=\"prod\"") && labels.contains(&format!("n=\"{number}\"")),
            "{labels}"
        );
    }
}

#[tokio::test]
async fn file_is_deleted_after_it_is_accepted() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let path = directory.path().join("once.log");
    append(&path, "one\ntwo");
    loki.set(ResponseMode::Down);
    let configuration = config(&address, &path, "delete_after_read = true", "x");
    let _gateway = ReceiverGateway::start(directory.path(), &configuration, free_port()).await;
    for _ in 0..1200 {
        if !path.exists() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(!path.exists());
    loki.set(ResponseMode::Well);
    arrived(&loki, 2).await;
}
