//! The read positions of files that have come and gone leave the WAL.

use std::{fs, path::Path, time::Duration};

use axum::Router;
use test_support::{Gateway, until};

const FLAGS: [&str; 1] = ["--stability.level=experimental"];

/// Reads `pods/*/0.log` with both file sources, and the logs of `items` with one source each.
fn configuration(directory: &Path, backend: &str, items: &[&str]) -> String {
    let pods = directory.join("pods");
    let pods = pods.display();
    format!(
        r#"otelcol.receiver.filelog "pods" {{
            include  = ["{pods}/*/0.log"]
            start_at = "beginning"
            output {{ logs = [otelcol.exporter.otlphttp.out.input] }}
        }}
        otelcol.exporter.otlphttp "out" {{
            client {{ endpoint = "http://{backend}" }}
        }}
        loki.source.file "pods" {{
            targets    = [{{ __path__ = "{pods}/*/0.log" }}]
            forward_to = [loki.write.out.receiver]
            file_match {{
                enabled     = true
                sync_period = "100ms"
            }}
        }}
        foreach "pods" {{
            collection = {items:?}
            var        = "pod"
            template {{
                loki.source.file "pod" {{
                    targets    = [{{ __path__ = "{pods}/" + pod + "/0.log" }}]
                    forward_to = [loki.write.out.receiver]
                }}
            }}
        }}
        loki.write "out" {{
            endpoint {{ url = "http://{backend}/loki/api/v1/push" }}
        }}"#
    )
}

/// Waits until the sources have accepted this many lines in all, across restarts.
async fn until_accepted(gateway: &Gateway, source: &str, lines: usize) {
    let series = format!("corten_ledger_items_total{{component=\"{source}");
    until("the lines are read", async || {
        let (_, metrics) = gateway.get("/metrics").await.unwrap();
        let rows = metrics.lines();
        let rows = rows.filter(|row| row.starts_with(&series) && row.contains("\"accepted\""));
        let counts = rows.map(|row| row.rsplit(' ').next().unwrap().parse::<usize>().unwrap());
        counts.sum::<usize>() >= lines
    })
    .await;
}

/// Adds nine days to the running time of a stopped gateway. Returns the counters of its positions.
fn add_nine_days(directory: &Path) -> Vec<String> {
    let wal = wal::Wal::open(wal::Options::new(directory.join("data"))).unwrap();
    let running_time = wal.open_counter("running time of positions").unwrap();
    running_time.add(9 * 24 * 3600);
    let counters = wal.counters();
    let names = counters.iter().map(|counter| counter.name().to_owned());
    let names = names.filter(|name| name.starts_with("position:")).collect();
    wal.close();
    names
}

#[tokio::test(flavor = "multi_thread")]
async fn positions_of_deleted_pods_rotated_files_and_foreach_items_expire() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let backend = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move { axum::serve(listener, Router::new().fallback(|| async {})).await });
    let pod = |name: &str| directory.join("pods").join(name);
    let write_log = |name: &str, line: &str| {
        fs::create_dir_all(pod(name)).unwrap();
        fs::write(pod(name).join("0.log"), format!("{name} {line}\n")).unwrap();
    };
    let sources = [
        "otelcol.receiver.filelog.pods",
        "loki.source.file.pods",
        "foreach.pods/",
    ];

    let pods = ["stays", "gone1", "gone2"];
    pods.iter().for_each(|name| write_log(name, "first"));
    let first = configuration(directory, &backend, &pods);
    let gateway = Gateway::start(directory, &first, &FLAGS).await.unwrap();
    for source in sources {
        until_accepted(&gateway, source, 3).await;
    }
    let rotated = pod("stays").join("0.log.1");
    fs::rename(pod("stays").join("0.log"), &rotated).unwrap();
    write_log("stays", "second");
    for source in sources {
        until_accepted(&gateway, source, 4).await;
    }
    gateway.end().await.unwrap();
    fs::remove_file(rotated).unwrap();
    for name in &pods[1..] {
        fs::remove_dir_all(pod(name)).unwrap();
    }

    // One run finds that the files are missing, and a later one removes their positions. Each of the
    // three sources keeps the current file of "stays", by its path and possibly by its inode.
    let last = configuration(directory, &backend, &pods[..1]);
    let count =
        |names: &[String], text: &str| names.iter().filter(|name| name.contains(text)).count();
    let before = add_nine_days(directory);
    assert!(count(&before, "gone") > 0, "{before:?}");
    for run in 1.. {
        let gateway = Gateway::start(directory, &last, &FLAGS).await.unwrap();
        tokio::time::sleep(Duration::from_secs(6)).await;
        gateway.end().await.unwrap();
        let names = add_nine_days(directory);
        let stays = count(&names, "stays%2F0.log");
        if count(&names, "gone") == 0 && stays + 3 == count(&before, "stays%2F0.log") {
            assert!(stays >= 3, "{names:?}");
            break;
        }
        assert!(run < 10, "{names:?}");
    }
}
