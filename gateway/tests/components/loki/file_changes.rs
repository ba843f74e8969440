//! Both file readers through target changes, reloads, renames and shutdowns.

use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
};

use http::Method;
use test_support::{
    Gateway, http_request,
    loki::{Loki, ResponseMode},
};

#[derive(Clone, Copy, Debug)]
enum FileReader {
    Loki,
    Filelog,
}

const READERS: [FileReader; 2] = [FileReader::Loki, FileReader::Filelog];

/// A host with log files, and a Loki in which the first word of a line is its tenant.
struct AgentHost {
    directory: tempfile::TempDir,
    loki: Loki,
    address: String,
    reader: FileReader,
    joins_lines: bool,
    poll_interval: &'static str,
    /// `loki.source.file` reads each file once for each of these.
    jobs: &'static [&'static str],
}

impl AgentHost {
    async fn new(reader: FileReader, joins_lines: bool) -> Self {
        let (loki, address) = Loki::start().await;
        let directory = tempfile::tempdir().unwrap();
        Self {
            directory,
            loki,
            address,
            reader,
            joins_lines,
            poll_interval: "20ms",
            jobs: &["a"],
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(format!("{name}.txt"))
    }

    fn append(&self, name: &str, text: &str) {
        let file = fs::File::options()
            .create(true)
            .append(true)
            .open(self.path(name));
        file.unwrap().write_all(text.as_bytes()).unwrap();
    }

    fn config(&self, label: &str) -> String {
        let Self {
            address,
            poll_interval,
            ..
        } = self;
        let pattern = self.path("*");
        let targets = self
            .jobs
            .iter()
            .map(|job| format!("{{__path__ = {pattern:?}, job = {job:?}}}"));
        let targets = targets.collect::<Vec<_>>().join(", ");
        let (stage, block) = match self.reader {
            _ if !self.joins_lines => ("", ""),
            FileReader::Loki => (
                "stage.multiline {\n firstline = \"^START\"\n max_wait_time = \"1h\"\n}",
                "",
            ),
            FileReader::Filelog => ("", "multiline { line_start_pattern = \"^START\" }"),
        };
        let source = match self.reader {
            FileReader::Loki => format!(
                r#"local.file_match "all" {{
                    path_targets = [{targets}]
                    sync_period = "50ms"
                }}
                loki.source.file "{label}" {{
                    targets = local.file_match.all.targets
                    forward_to = [loki.process.all.receiver]
                    file_watch {{ min_poll_frequency = "{poll_interval}" }}
                }}"#
            ),
            FileReader::Filelog => format!(
                r#"otelcol.receiver.filelog "{label}" {{
                    include = [{pattern:?}]
                    start_at = "beginning"
                    poll_interval = "{poll_interval}"
                    force_flush_period = "1h"
                    attributes = {{"loki.format" = "raw"}}
                    {block}
                    output {{ logs = [otelcol.exporter.loki.all.input] }}
                }}
                otelcol.exporter.loki "all" {{ forward_to = [loki.process.all.receiver] }}"#
            ),
        };
        format!(
            r#"{source}
            loki.process "all" {{
                {stage}
                stage.regex {{ expression = "^(?P<word>\\w+)" }}
                stage.tenant {{ source = "word" }}
                forward_to = [loki.write.out.receiver]
            }}
            loki.write "out" {{
                endpoint {{
                    url = "http://{address}/loki/api/v1/push"
                    batch_wait = "20ms"
                    min_backoff_period = "50ms"
                    max_backoff_period = "100ms"
                    batch_size = "350B"
                    queue_config {{
                        capacity = "350B"
                        block_on_overflow = false
                    }}
                }}
            }}"#
        )
    }

    async fn start(&self, label: &str, drain_timeout: &str) -> Gateway {
        let drain = format!("--storage.drain-timeout={drain_timeout}");
        let flags = ["--stability.level=experimental", drain.as_str()];
        Gateway::start(self.directory.path(), &self.config(label), &flags)
            .await
            .unwrap()
    }

    async fn reload(&self, gateway: &Gateway, label: &str) {
        reload_with(gateway, self.directory.path(), &self.config(label)).await;
    }

    /// Writes lines of the tenant `job` until its queue refuses one. Returns their number.
    async fn fill_queue(&self, gateway: &Gateway) -> usize {
        let mut lines = 0;
        let is_full = async || {
            let text: String = (0..40).map(|_| rand::random::<u64>().to_string()).collect();
            self.append("job", &format!("job {text}\n"));
            lines += 1;
            ledger_count(gateway, "outcome=\"refused\",reason=\"queue_full\"").await > 0
        };
        assert!(test_support::wait_until(is_full).await);
        lines
    }

    fn received(&self) -> Vec<String> {
        let names = self.loki.names().into_iter();
        let entries = names.flat_map(|(tenant, labels)| self.loki.stream(&tenant, &labels));
        let mut lines: Vec<String> = entries.map(|(_, line, _)| line).collect();
        lines.sort();
        lines
    }
}

pub(super) async fn reload_with(gateway: &Gateway, directory: &Path, config: &str) {
    fs::write(directory.join("config.alloy"), config).unwrap();
    let response = http_request(&gateway.admin, Method::POST, "/-/reload", &[], "");
    let (status, text) = response.await.unwrap();
    assert_eq!(status, 200, "{text}");
}

async fn until_open_files(gateway: &Gateway, count: usize) {
    let row = format!(
        "files_active_total{{component_id=\"loki.source.file.a\",component_path=\"/\"}} {count}"
    );
    gateway.until("/metrics", &row).await.unwrap();
}

pub(super) async fn ledger_count(gateway: &Gateway, labels: &str) -> usize {
    let (_, metrics) = gateway.get("/metrics").await.unwrap();
    let rows = metrics
        .lines()
        .filter(|row| row.starts_with("corten_ledger_items_total") && row.contains(labels));
    rows.map(|row| row.rsplit(' ').next().unwrap().parse::<usize>().unwrap())
        .sum()
}

#[tokio::test]
async fn blocked_file_outlives_its_deletion_and_delays_no_other() {
    for reader in READERS {
        let mut host = AgentHost::new(reader, false).await;
        host.loki.lock().blocked_tenant = Some("job".to_owned());
        let gateway = host.start("a", "1m").await;
        let written = host.fill_queue(&gateway).await;
        host.append("job", "job without a newline");
        fs::remove_file(host.path("job")).unwrap();

        // These two files share a poll.
        host.append(
            "other_job",
            &format!("job {:?}\n", (0..500).collect::<Vec<_>>()),
        );
        host.append("web", "web 1\n");
        host.loki.until_lines(1).await;
        host.poll_interval = "30ms";
        for (number, label) in [(2, "a"), (3, "b")] {
            host.reload(&gateway, label).await;
            host.append("web", &format!("web {number}\n"));
            host.loki.until_lines(number).await;
        }

        host.loki.lock().blocked_tenant = None;
        host.loki.until_lines(written + 5).await;
        gateway.end().await.unwrap();
        assert_eq!(host.received().len(), written + 5, "{reader:?}");
    }
}

#[tokio::test]
async fn shutdown_counts_the_unread_lines_of_a_deleted_file() {
    for reader in READERS {
        let host = AgentHost::new(reader, false).await;
        host.loki.set(ResponseMode::Down);
        let gateway = host.start("a", "100ms").await;
        let written = host.fill_queue(&gateway).await + 2;
        host.append("job", "job unread\njob without a newline");
        fs::remove_file(host.path("job")).unwrap();
        gateway.end().await.unwrap();

        host.loki.set(ResponseMode::Well);
        let gateway = host.start("a", "1m").await;
        let dropped = ledger_count(&gateway, "reason=\"file_deleted\"").await;
        gateway.end().await.unwrap();
        assert!(dropped > 2, "{reader:?}");
        assert_eq!(host.received().len() + dropped, written, "{reader:?}");
    }
}

#[tokio::test]
async fn incomplete_record_survives_reloads_renames_and_rollbacks() {
    for reader in READERS {
        let mut host = AgentHost::new(reader, true).await;
        host.append("app", "START 0\n more\nSTART 1\n");
        let gateway = host.start("a", "1m").await;
        host.loki.until_lines(1).await;

        host.poll_interval = "30ms";
        for (number, label) in (2..).zip(["a", "b", "a"]) {
            host.reload(&gateway, label).await;
            host.append("app", &format!(" more\nSTART {number}\n"));
            host.loki.until_lines(number).await;
        }
        host.append("app", " more\n");
        gateway.end().await.unwrap();

        host.append("app", "START 5\n more\nSTART 6\n more\n");
        let gateway = host.start("c", "1m").await;
        host.loki.until_lines(6).await;
        gateway.end().await.unwrap();
        let expected: Vec<String> = (0..7)
            .map(|number| format!("START {number}\n more"))
            .collect();
        assert_eq!(host.received(), expected, "{reader:?}");
    }
}

#[tokio::test]
async fn shutdown_reads_on_before_it_flushes() {
    for reader in READERS {
        let mut host = AgentHost::new(reader, true).await;
        host.poll_interval = "1h";
        host.append("app", "START 0\nSTART 1\n");
        let gateway = host.start("a", "1m").await;
        host.loki.until_lines(1).await;

        fs::rename(host.path("app"), host.path("app").with_extension("txt.1")).unwrap();
        host.append("app", " more\nSTART 2\n");
        gateway.end().await.unwrap();
        assert_eq!(
            host.received(),
            ["START 0", "START 1\n more", "START 2"],
            "{reader:?}"
        );
    }
}

#[tokio::test]
async fn many_blocked_files_leave_turns_for_others() {
    let host = AgentHost::new(FileReader::Loki, false).await;
    host.loki.lock().blocked_tenant = Some("job".to_owned());
    let gateway = host.start("a", "0s").await;
    host.fill_queue(&gateway).await;

    // These files are too large for a group.
    let line = "x".repeat(15_000);
    for number in 0..140 {
        host.append(&format!("job{number}"), &format!("job {line}\n").repeat(9));
    }
    host.append("web", &format!("web {line}\n").repeat(9));
    host.loki.until_lines(9).await;
}

#[tokio::test]
async fn remaining_label_set_keeps_its_position_across_a_restart() {
    let mut host = AgentHost::new(FileReader::Loki, false).await;
    host.jobs = &["a", "b"];
    host.append("app", "one\n");
    let gateway = host.start("a", "1m").await;
    host.loki.until_lines(2).await;

    host.jobs = &["b"];
    host.reload(&gateway, "a").await;
    until_open_files(&gateway, 1).await;
    host.append("app", "two\n");
    gateway.end().await.unwrap();

    let gateway = host.start("a", "1m").await;
    until_open_files(&gateway, 1).await;
    gateway.end().await.unwrap();
    assert_eq!(host.received(), ["one", "one", "two"]);
}

#[tokio::test]
async fn renamed_source_takes_over_a_blocked_file_that_was_replaced() {
    for reader in READERS {
        let host = AgentHost::new(reader, false).await;
        host.loki.lock().blocked_tenant = Some("job".to_owned());
        let gateway = host.start("a", "1m").await;
        let written = host.fill_queue(&gateway).await;
        fs::remove_file(host.path("job")).unwrap();
        host.append("job", "job in the new file\n");

        host.reload(&gateway, "b").await;
        host.append("web", "web\n");
        host.loki.until_lines(1).await;
        host.loki.lock().blocked_tenant = None;
        host.loki.until_lines(written + 2).await;
        gateway.end().await.unwrap();
        assert_eq!(host.received().len(), written + 2, "{reader:?}");
    }
}

#[tokio::test]
async fn removed_target_keeps_its_unterminated_line_whole() {
    let host = AgentHost::new(FileReader::Loki, false).await;
    host.append("completed", "first\nhalf");
    host.append("deleted", "first\nlast");
    let pattern = host.directory.path().join("pattern");
    fs::write(&pattern, host.path("*").to_str().unwrap()).unwrap();
    let config = host.config("a").replace(
        &format!("{:?}", host.path("*")),
        "local.file.pattern.content",
    );
    let config = format!(
        r#"{config}
        local.file "pattern" {{
            filename = {pattern:?}
            detector = "poll"
            poll_frequency = "50ms"
        }}"#
    );
    let flags = ["--stability.level=experimental"];
    let gateway = Gateway::start(host.directory.path(), &config, &flags)
        .await
        .unwrap();
    host.loki.until_lines(2).await;

    // The line of the new pattern shows that the reader has the new targets.
    fs::write(host.directory.path().join("next.log"), "next\n").unwrap();
    fs::write(
        &pattern,
        host.directory.path().join("next.log").to_str().unwrap(),
    )
    .unwrap();
    host.loki.until_lines(3).await;
    fs::remove_file(host.path("deleted")).unwrap();
    until_open_files(&gateway, 2).await;
    host.append("completed", " a line\n");
    until_open_files(&gateway, 1).await;
    gateway.end().await.unwrap();
    assert_eq!(
        host.received(),
        ["first", "first", "half a line", "last", "next"]
    );
}

#[tokio::test]
async fn flush_period_includes_the_time_before_the_start() {
    let host = AgentHost::new(FileReader::Filelog, true).await;
    host.append("app", "START\n more\n");
    let written = std::time::SystemTime::now() - std::time::Duration::from_secs(7200);
    fs::File::open(host.path("app"))
        .unwrap()
        .set_modified(written)
        .unwrap();

    let _gateway = host.start("a", "0s").await;
    host.loki.until_lines(1).await;
    assert_eq!(host.received(), ["START\n more"]);
}

#[tokio::test]
async fn restart_of_a_container_completes_its_last_record() {
    let host = AgentHost::new(FileReader::Filelog, true).await;
    let container = host.directory.path().join("shop_web_u/app");
    fs::create_dir_all(&container).unwrap();
    fs::write(container.join("0.log"), "START 0\n more\n").unwrap();
    fs::write(container.join("1.log"), "START 1\n").unwrap();

    let config = host.config("a").replace("*.txt", "shop_*/app/*.log");
    let flags = ["--stability.level=experimental"];
    let _gateway = Gateway::start(host.directory.path(), &config, &flags)
        .await
        .unwrap();
    host.loki.until_lines(1).await;
    assert_eq!(host.received(), ["START 0\n more"]);
}

/// Kills a receiver that holds the record in `text`. Returns the records of its next run, before
/// which the file is continued with `rest`, or else deleted.
async fn records_after_kill(joiner: &str, text: &str, rest: Option<&str>) -> Vec<String> {
    let host = AgentHost::new(FileReader::Filelog, false).await;
    let config = host
        .config("a")
        .replace("start_at", &format!("{joiner}\nstart_at"));
    let flags = [
        "--stability.level=experimental",
        "--storage.drain-timeout=1m",
    ];
    let backups = host.directory.path().join("data/held_lines");
    let has_backup = || {
        let mut entries = fs::read_dir(&backups).into_iter().flatten();
        entries.any(|entry| entry.unwrap().path().extension().unwrap() == "json")
    };

    host.append("app", text);
    let gateway = Gateway::start(host.directory.path(), &config, &flags)
        .await
        .unwrap();
    assert!(test_support::wait_until(async || has_backup()).await);
    gateway.kill().await.unwrap();
    match rest {
        Some(rest) => host.append("app", rest),
        None => fs::remove_file(host.path("app")).unwrap(),
    }

    let gateway = Gateway::start(host.directory.path(), &config, &flags)
        .await
        .unwrap();
    host.loki.until_lines(1).await;
    gateway.end().await.unwrap();
    assert!(!has_backup());
    host.received()
}

const JOINERS: [&str; 2] = [
    r#"multiline { line_start_pattern = "^START" }"#,
    r#"operators = [{
        type = "recombine",
        combine_field = "body",
        is_first_entry = "body startsWith 'START'",
        force_flush_period = "1h",
    }]"#,
];

#[tokio::test]
async fn held_record_survives_a_kill_and_the_deletion_of_its_file() {
    for joiner in JOINERS {
        let records = records_after_kill(joiner, "START 1\nmore\n", None).await;
        assert_eq!(records, ["START 1\nmore"], "{joiner}");
    }
}

#[tokio::test]
async fn held_record_continues_after_a_kill() {
    for joiner in JOINERS {
        let records = records_after_kill(joiner, "START 1\nmore\n", Some("end\nSTART 2\n")).await;
        assert_eq!(records, ["START 1\nmore\nend", "START 2"], "{joiner}");
    }
}
