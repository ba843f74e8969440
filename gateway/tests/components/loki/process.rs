//! The stages of `loki.process` in the `corten` binary.

use std::{collections::BTreeSet, fs::OpenOptions, io::Write, path::Path, time::Duration};

use http::Method;
use test_support::{
    Gateway, ReceiverGateway, free_port,
    loki::{Loki, ResponseMode},
    wait_until,
};

fn render_config(address: &str, source: &str, stages: &str) -> String {
    format!(
        "{source}
        loki.process \"blocks\" {{
            forward_to = [loki.write.out.receiver]
            {stages}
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

fn file_source(path: &Path) -> String {
    format!(
        "loki.source.file \"in\" {{
            targets = [{{ __path__ = \"{}\" }}]
            forward_to = [loki.process.blocks.receiver]
            file_watch {{
                min_poll_frequency = \"10ms\"
                max_poll_frequency = \"20ms\"
            }}
        }}",
        path.display()
    )
}

fn append_text(path: &Path, text: &str) {
    let file = OpenOptions::new().create(true).append(true).open(path);
    file.unwrap().write_all(text.as_bytes()).unwrap();
}

/// Sends a push request and returns the status.
async fn push(gateway: &ReceiverGateway, body: String) -> u16 {
    let headers = [("content-type", "application/json")];
    let response = gateway.post("/loki/api/v1/push", &headers, body);
    response.await.0.as_u16()
}

/// The distinct lines that have arrived.
fn received_lines(loki: &Loki) -> BTreeSet<String> {
    let names = loki.names().into_iter();
    let lines = names.flat_map(|(tenant, labels)| loki.stream(&tenant, &labels));
    lines.map(|(_, line, _)| line).collect()
}

#[tokio::test]
async fn pending_block_does_not_delay_other_streams() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let path = directory.path().join("0.log");
    let stages = "stage.cri { }
        stage.multiline {
            firstline = \"^START\"
            max_wait_time = \"1h\"
        }";
    append_text(&path, "2026-01-07T10:00:00Z stdout F START quiet\n");
    let configuration = render_config(&address, &file_source(&path), stages);
    let gateway = ReceiverGateway::start(directory.path(), &configuration, free_port()).await;
    for number in 0..20 {
        append_text(
            &path,
            &format!("2026-01-07T10:00:01Z stderr F START {number}\n"),
        );
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    // All stderr blocks but the last are complete, while the stdout block is still pending.
    loki.until_lines(19).await;
    assert!(!received_lines(&loki).contains("START quiet"));
    drop(gateway);
}

#[tokio::test]
async fn shutdown_flushes_pending_blocks() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let path = directory.path().join("0.log");
    let stages = "stage.multiline {
        firstline = \"^START\"
        max_wait_time = \"1h\"
    }";
    append_text(&path, "START one\nSTART two\n  at a\n");
    let configuration = render_config(&address, &file_source(&path), stages);
    let gateway = ReceiverGateway::start(directory.path(), &configuration, free_port()).await;
    loki.until_lines(1).await;
    gateway.end().await;
    let expected = ["START one", "START two\n  at a"].map(str::to_owned);
    assert_eq!(received_lines(&loki), expected.into());
}

#[tokio::test]
async fn block_spans_pushes_reloads_and_kills() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let source = "loki.source.api \"in\" {
        http {
            listen_address = \"127.0.0.1\"
            listen_port = PORT
        }
        forward_to = [loki.process.blocks.receiver]
    }";
    let stages = "stage.multiline {
        firstline = \"^START\"
        max_wait_time = \"6s\"
    }";
    let configuration = render_config(&address, source, stages);
    let ports = free_port();
    let mut gateway = ReceiverGateway::start(directory.path(), &configuration, ports).await;

    let mut time = 1_767_780_000_000_000_000_u64;
    let mut body = |stream: &str, line: &str| {
        time += 1;
        format!(
            r#"{{"streams": [{{"stream": {{"app": "{stream}"}}, "values": [["{time}", "{line}"]]}}]}}"#
        )
    };
    for round in 0..3 {
        // Blocks that Loki cannot accept yet also stay in the WAL.
        loki.set(if round == 1 {
            ResponseMode::Down
        } else {
            ResponseMode::Well
        });
        for line in [
            format!("START {round}"),
            "  at a".to_owned(),
            "  at b".to_owned(),
        ] {
            for stream in ["one", "two"] {
                assert_eq!(push(&gateway, body(stream, &line)).await, 204);
            }
            if line.ends_with('a') {
                gateway.kill().await;
                gateway = ReceiverGateway::start(directory.path(), &configuration, ports).await;
            }
        }
    }

    loki.set(ResponseMode::Well);
    let block = |round| format!("START {round}\n  at a\n  at b");
    let blocks: BTreeSet<String> = (0..3).map(block).collect();
    // A kill can leave lines of a delivered block unacknowledged, so they can arrive again
    // individually.
    let has_all = async || {
        while !received_lines(&loki).is_superset(&blocks) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let arrived = tokio::time::timeout(Duration::from_secs(60), has_all()).await;
    assert!(arrived.is_ok(), "{:?}", received_lines(&loki));
}

#[tokio::test]
async fn dropped_lines_are_counted_once() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let source = "loki.relabel \"rules\" {
            forward_to = [loki.process.blocks.receiver]
            rule {
                action = \"drop\"
                source_labels = [\"app\"]
                regex = \"noise\"
            }
        }
        loki.source.api \"in\" {
            http {
                listen_address = \"127.0.0.1\"
                listen_port = PORT
            }
            forward_to = [loki.relabel.rules.receiver]
        }";
    let stages = "stage.drop {
        expression = \"debug\"
        drop_counter_reason = \"too/loud\"
    }";
    let configuration = render_config(&address, source, stages);
    let gateway = ReceiverGateway::start(directory.path(), &configuration, free_port()).await;

    for (app, line) in [("noise", "a"), ("shop", "debug"), ("shop", "kept")] {
        let body = format!(
            r#"{{"streams": [{{"stream": {{"app": "{app}"}}, "values": [["1", "{line}"]]}}]}}"#
        );
        assert_eq!(push(&gateway, body).await, 204);
    }
    loki.until_lines(1).await;

    for (component, reason) in [
        ("loki.relabel.rules", "relabel"),
        ("loki.process.blocks", "too_loud"),
    ] {
        for (outcome, reason) in [("dropped", reason), ("accepted", "")] {
            let row = format!(
                "corten_ledger_items_total{{component=\"{component}\",signal=\"logs\",tenant=\"\",\
                 outcome=\"{outcome}\",reason=\"{reason}\"}} 1\n"
            );
            assert!(gateway.wait_for_text("/metrics", &row).await, "{row}");
        }
    }
    let row = "loki_process_dropped_lines_total{component_id=\"loki.process.blocks\",component_path=\"/\",reason=\"too/loud\"} 1\n";
    assert!(gateway.wait_for_text("/metrics", row).await);
}

#[tokio::test]
async fn open_block_too_large_to_requeue_does_not_stall() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let api = format!("127.0.0.1:{}", free_port());
    let (host, port) = api.split_once(':').unwrap();
    let source = format!(
        "loki.source.api \"in\" {{
            http {{
                listen_address = {host:?}
                listen_port = {port}
            }}
            forward_to = [loki.process.blocks.receiver]
        }}"
    );
    let stages = "stage.multiline {
        firstline = \"^START\"
        max_wait_time = \"1s\"
    }";

    let configuration = render_config(&address, &source, stages);
    let flags = ["--storage.budget=4MiB"];
    let gateway = test_support::Gateway::start(directory.path(), &configuration, &flags);
    let _gateway = gateway.await.unwrap();

    // The first line is complete, so the second is written to the queue again. Both copies together
    // exceed half of the budget.
    let wanted = [
        "START done".to_owned(),
        format!("START {}", test_support::incompressible_text(1_200_000)),
    ];
    let values = wanted.each_ref().map(|line| ["1767780000000000000", line]);
    let body = serde_json::json!({ "streams": [{ "stream": { "app": "a" }, "values": values }] });
    let json = [("content-type", "application/json")];
    let push = async || {
        let response = test_support::http_request(
            &api,
            Method::POST,
            "/loki/api/v1/push",
            &json,
            body.to_string(),
        );
        response.await.is_ok_and(|(status, _)| status == 204)
    };

    test_support::eventually(push).await;
    loki.until_lines(2).await;
    assert!(received_lines(&loki) == wanted.into());
}

#[tokio::test]
async fn parse_failures_are_logged_once_and_keep_the_lines() {
    let directory = tempfile::tempdir().unwrap();
    let (loki, address) = Loki::start().await;
    let path = directory.path().join("0.log");
    append_text(&path, "time=noon a=\"1\ntime=noon a=\"2\n");
    let stages = r#"stage.cri { }
        stage.docker { }
        stage.json { expressions = { a = "" } }
        stage.split_json { }
        stage.regex { expression = "^level=(?P<level>.*)" }
        stage.pattern { pattern = "level=<level>" }
        stage.logfmt { mapping = { time = "" } }
        stage.timestamp {
            source = "time"
            format = "RFC3339"
        }"#;
    let pipeline = render_config(&address, &file_source(&path), stages);
    let configuration = format!("{pipeline}\nlogging {{ level = \"debug\" }}");

    let flags = ["--stability.level=experimental"];
    let gateway = Gateway::start(directory.path(), &configuration, &flags)
        .await
        .unwrap();
    assert!(wait_until(async || received_lines(&loki).len() == 2).await);
    let last_message = "no configured format matches time = noon";
    assert!(wait_until(async || gateway.log().contains(last_message)).await);

    let log = gateway.log();
    for stage in stages
        .split_whitespace()
        .filter(|word| word.starts_with("stage."))
    {
        let message = format!("{stage} failed to parse a line");
        assert_eq!(log.matches(&message).count(), 1, "{stage}: {log}");
    }
    gateway.kill().await.unwrap();
}

#[tokio::test]
async fn each_component_logs_its_own_parse_failures() {
    let directory = tempfile::tempdir().unwrap();
    let (_loki, address) = Loki::start().await;
    let path = directory.path().join("0.log");
    append_text(&path, "plain text\n");
    let source = file_source(&path).replace("process.blocks", "process.first");
    let pipeline = render_config(&address, &source, "stage.docker { }");
    let configuration = format!(
        r#"{pipeline}
        loki.process "first" {{
            forward_to = [loki.process.blocks.receiver]
            stage.docker {{ }}
        }}
        logging {{ level = "debug" }}"#
    );

    let gateway = Gateway::start(directory.path(), &configuration, &[])
        .await
        .unwrap();
    for component in ["loki.process.first", "loki.process.blocks"] {
        let is_failure = |line: &str| line.contains("failed to parse") && line.contains(component);
        let is_logged = wait_until(async || gateway.log().lines().any(is_failure)).await;
        assert!(is_logged, "{component}: {}", gateway.log());
    }
    gateway.kill().await.unwrap();
}
