//! `stage.budget` and `otelcol.processor.log_budget` in the `corten` binary.

use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::{
    ReceiverGateway, capture, corten, free_port,
    loki::{Arrived, Loki, ResponseMode},
    until,
};

/// About 100 kB, which is a hundred seconds of the budget.
const FLOOD_LINES: usize = 3000;

const RARE_ERROR: &str = "ERROR the ledger is corrupt";

#[derive(Clone, Copy, Debug)]
enum BudgetKind {
    Stage,
    Processor,
}

const BOTH: [BudgetKind; 2] = [BudgetKind::Stage, BudgetKind::Processor];

struct BudgetPipeline {
    kind: BudgetKind,
    gateway: ReceiverGateway,
    kept: Loki,
    archive: Loki,
    _directory: TempDir,
}

/// The parts of the configuration that a test chooses.
#[derive(Default)]
struct BudgetSettings<'a> {
    arguments: &'a str,
    has_archive: bool,
    /// The `sending_queue` of an OTLP archive that is down, which replaces the Loki archive.
    stuck_archive_queue: Option<&'a str>,
    earlier_stages: &'a str,
    other_blocks: &'a str,
}

impl BudgetPipeline {
    async fn start(kind: BudgetKind, settings: BudgetSettings<'_>) -> Self {
        let (kept, kept_address) = Loki::start().await;
        let (archive, archive_address) = Loki::start().await;
        let BudgetSettings {
            arguments,
            earlier_stages,
            other_blocks,
            ..
        } = settings;
        let overflow = match (kind, settings.stuck_archive_queue) {
            (BudgetKind::Stage, Some(_)) => "otelcol.receiver.loki.stuck.receiver",
            (BudgetKind::Processor, Some(_)) => "otelcol.exporter.otlphttp.stuck.input",
            _ if !settings.has_archive => "",
            (BudgetKind::Stage, None) => "loki.write.archive.receiver",
            (BudgetKind::Processor, None) => "otelcol.exporter.loki.archive.input",
        };
        let arguments =
            format!("bytes_per_second = \"1kB\"\noverflow_to = [{overflow}]\n{arguments}");

        let mut config = match kind {
            BudgetKind::Stage => format!(
                r#"loki.source.api "in" {{
                    http {{
                        listen_address = "127.0.0.1"
                        listen_port = PORT
                    }}
                    use_incoming_timestamp = true
                    forward_to = [loki.process.budget.receiver]
                }}
                loki.process "budget" {{
                    forward_to = [loki.write.kept.receiver]
                    {earlier_stages}
                    stage.budget {{
                        {arguments}
                    }}
                }}"#
            ),
            BudgetKind::Processor => format!(
                r#"otelcol.receiver.otlp "in" {{
                    http {{
                        endpoint = "127.0.0.1:PORT"
                        include_metadata = true
                    }}
                    output {{ logs = [otelcol.processor.log_budget.budget.input] }}
                }}
                otelcol.processor.log_budget "budget" {{
                    {arguments}
                    output {{ logs = [otelcol.exporter.loki.kept.input] }}
                }}"#
            ),
        };
        for (label, address) in [("kept", &kept_address), ("archive", &archive_address)] {
            config += &format!(
                r#"
                otelcol.exporter.loki "{label}" {{ forward_to = [loki.write.{label}.receiver] }}
                loki.write "{label}" {{
                    endpoint {{
                        url = "http://{address}/loki/api/v1/push"
                        batch_wait = "20ms"
                        min_backoff_period = "50ms"
                        max_backoff_period = "100ms"
                    }}
                }}"#
            );
        }
        config += &format!(
            r#"
            otelcol.receiver.loki "stuck" {{
                output {{ logs = [otelcol.exporter.otlphttp.stuck.input] }}
            }}
            otelcol.exporter.otlphttp "stuck" {{
                client {{ endpoint = "http://127.0.0.1:{}" }}
                sending_queue {{
                    {}
                }}
            }}
            {other_blocks}"#,
            free_port(),
            settings.stuck_archive_queue.unwrap_or_default(),
        );

        let directory = tempfile::tempdir().unwrap();
        Self {
            kind,
            gateway: ReceiverGateway::start(directory.path(), &config, free_port()).await,
            kept,
            archive,
            _directory: directory,
        }
    }

    /// Sends lines that are `age` seconds old, all with the same `fields`. Returns the status.
    async fn push(
        &self,
        tenant: &str,
        app: &str,
        lines: &[String],
        age: u64,
        fields: &[(&str, &str)],
    ) -> u16 {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        let time = (now.as_nanos() as u64 - age * 1_000_000_000).to_string();
        let attribute =
            |key: &str, value: &str| json!({"key": key, "value": {"stringValue": value}});
        let (path, body) = match self.kind {
            BudgetKind::Stage => {
                let metadata: Value = fields.iter().copied().collect();
                let values: Value = lines
                    .iter()
                    .map(|line| json!([time, line, metadata]))
                    .collect();
                (
                    "/loki/api/v1/push",
                    json!({"streams": [{"stream": {"app": app}, "values": values}]}),
                )
            }
            BudgetKind::Processor => {
                let attributes: Value = fields
                    .iter()
                    .map(|(key, value)| attribute(key, value))
                    .collect();
                let record = |line| json!({"timeUnixNano": time, "body": {"stringValue": line}, "attributes": attributes});
                let records: Value = lines.iter().map(record).collect();
                let resource =
                    json!({"attributes": [attribute("service.name", app), attribute("app", app)]});
                (
                    "/v1/logs",
                    json!({"resourceLogs": [{"resource": resource, "scopeLogs": [{"logRecords": records}]}]}),
                )
            }
        };
        let headers = [
            ("content-type", "application/json"),
            ("x-scope-orgid", tenant),
        ];
        self.gateway
            .post(path, &headers, body.to_string())
            .await
            .0
            .as_u16()
    }

    async fn send(&self, app: &str, lines: &[String]) {
        assert!(self.push("a", app, lines, 0, &[]).await < 300);
    }

    /// Sends a line of another service, and waits until all kept lines before it have arrived.
    async fn drain(&self) {
        self.send("quiet", &["last line".to_owned()]).await;
        until("the last line", async || {
            count_lines(&self.kept, "last line") == 1
        })
        .await;
        until("empty queues", async || {
            let pending = self.metric("corten_queue_items{", "loki.write.kept").await;
            pending == 0.0
        })
        .await;
    }

    /// The sum of the series that start with `prefix` and contain `text`.
    async fn metric(&self, prefix: &str, text: &str) -> f64 {
        let page = self.gateway.page("/metrics").await;
        let series = page
            .lines()
            .filter(|line| line.starts_with(prefix) && line.contains(text));
        series
            .map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap())
            .sum()
    }

    async fn dropped(&self, reason: &str) -> usize {
        let reason = format!("outcome=\"dropped\",reason=\"{reason}\"");
        self.metric("corten_ledger_items_total{", &reason).await as usize
    }
}

fn flood(round: usize) -> Vec<String> {
    let line = |index| format!("ERROR connection refused, try {round}.{index}");
    (0..FLOOD_LINES).map(line).collect()
}

fn entries(loki: &Loki, text: &str) -> Vec<Arrived> {
    let names = loki.names().into_iter();
    let all = names.flat_map(|(tenant, labels)| loki.stream(&tenant, &labels));
    all.filter(|(_, line, _)| line.contains(text)).collect()
}

fn count_lines(loki: &Loki, text: &str) -> usize {
    entries(loki, text).len()
}

/// `otelcol.exporter.loki` puts the attributes into a JSON line.
fn sample_rate((_, line, metadata): &Arrived) -> Option<f64> {
    match serde_json::from_str::<Value>(line) {
        Ok(record) => record["attributes"]["sample_rate"].as_f64(),
        Err(_) => {
            let rate = metadata.iter().find(|(name, _)| name == "sample_rate");
            rate.map(|(_, rate)| rate.parse().unwrap())
        }
    }
}

#[tokio::test]
async fn flood_is_thinned_and_its_overflow_is_archived() {
    for kind in BOTH {
        let settings = BudgetSettings {
            has_archive: true,
            ..BudgetSettings::default()
        };
        let pipeline = BudgetPipeline::start(kind, settings).await;
        let mut lines = flood(0);
        lines.insert(FLOOD_LINES / 2, RARE_ERROR.to_owned());
        assert!(
            pipeline
                .push("a", "cart", &lines, 0, &[("sample_rate", "2")])
                .await
                < 300
        );
        pipeline.drain().await;

        let kept = entries(&pipeline.kept, "refused");
        assert!((50..300).contains(&kept.len()), "{kind:?}: {}", kept.len());
        let restored: f64 = kept
            .iter()
            .map(|entry| sample_rate(entry).unwrap_or(2.0))
            .sum();
        let expected = 2.0 * FLOOD_LINES as f64;
        // Five standard deviations of a sample of this size.
        assert!(
            (restored / expected - 1.0).abs() < 0.45,
            "{kind:?}: {restored}"
        );
        assert!(
            pipeline
                .kept
                .names()
                .iter()
                .all(|(_, labels)| !labels.contains("sample_rate"))
        );
        assert_eq!(count_lines(&pipeline.kept, RARE_ERROR), 1);

        pipeline.archive.until_lines(FLOOD_LINES - kept.len()).await;
        assert_eq!(pipeline.archive.lines() + kept.len(), FLOOD_LINES);
        assert!(
            pipeline
                .archive
                .names()
                .iter()
                .all(|(tenant, _)| tenant == "a")
        );
        assert_eq!(pipeline.dropped("log_budget").await, 0);
    }
}

#[tokio::test]
async fn overflow_without_an_archive_is_counted_as_dropped() {
    for kind in BOTH {
        let settings = BudgetSettings {
            arguments: "add_sample_rate = false",
            ..BudgetSettings::default()
        };
        let pipeline = BudgetPipeline::start(kind, settings).await;
        pipeline.send("cart", &flood(0)).await;
        pipeline.drain().await;

        let kept = entries(&pipeline.kept, "refused");
        assert!(
            kept.len() < FLOOD_LINES / 5 && kept.iter().all(|entry| sample_rate(entry).is_none())
        );
        assert_eq!(
            pipeline.dropped("log_budget").await + kept.len(),
            FLOOD_LINES
        );
    }
}

#[tokio::test]
async fn observe_mode_only_counts() {
    for kind in BOTH {
        let settings = BudgetSettings {
            arguments: r#"mode = "observe""#,
            has_archive: true,
            ..BudgetSettings::default()
        };
        let pipeline = BudgetPipeline::start(kind, settings).await;
        pipeline.send("cart", &flood(0)).await;
        pipeline.kept.until_lines(FLOOD_LINES).await;

        assert!(
            entries(&pipeline.kept, "")
                .iter()
                .all(|entry| sample_rate(entry).is_none())
        );
        assert_eq!(pipeline.archive.lines(), 0);
        let excess = pipeline
            .metric("corten_log_budget_excess_lines_total", "")
            .await;
        assert!(excess > 0.8 * FLOOD_LINES as f64, "{kind:?}: {excess}");
    }
}

#[tokio::test]
async fn kept_and_unlimited_lines_pass() {
    let tenancy = r#"tenancy {
        override {
            tenants = ["unlimited"]
            limits { log_budget_bytes_per_second = "0B" }
        }
    }"#;
    for (kind, arguments) in [
        (BudgetKind::Stage, r#"keep = `{app="bank"} |= "refused"`"#),
        (
            BudgetKind::Processor,
            r#"keep = `{service_name="bank"} |= "refused"`"#,
        ),
        (
            BudgetKind::Processor,
            r#"keep = `resource.attributes["app"] == "bank"`"#,
        ),
    ] {
        let settings = BudgetSettings {
            arguments,
            other_blocks: tenancy,
            ..BudgetSettings::default()
        };
        let pipeline = BudgetPipeline::start(kind, settings).await;
        assert!(pipeline.push("a", "bank", &flood(0), 0, &[]).await < 300);
        assert!(pipeline.push("unlimited", "cart", &flood(1), 0, &[]).await < 300);
        assert_eq!(pipeline.dropped("log_budget").await, 0, "{arguments}");
        pipeline.kept.until_lines(2 * FLOOD_LINES).await;

        pipeline.send("cart", &flood(3)).await;
        assert!(
            pipeline.dropped("log_budget").await > FLOOD_LINES / 2,
            "{arguments}"
        );
    }
}

#[tokio::test]
async fn late_flood_is_thinned_and_an_ordinary_backlog_is_not() {
    for kind in BOTH {
        let pipeline = BudgetPipeline::start(kind, BudgetSettings::default()).await;
        // Twenty seconds of the budget, from 200 seconds of an hour ago.
        for (round, lines) in flood(0)[..600].chunks(30).enumerate() {
            let age = 3600 - 10 * round as u64;
            assert!(pipeline.push("a", "cart", lines, age, &[]).await < 300);
        }
        assert_eq!(pipeline.dropped("log_budget").await, 0, "{kind:?}");

        assert!(pipeline.push("a", "cart", &flood(1), 90, &[]).await < 300);
        assert!(
            pipeline.dropped("log_budget").await > FLOOD_LINES / 2,
            "{kind:?}"
        );
    }
}

#[tokio::test]
async fn attributes_are_charged_and_tell_exceptions_apart() {
    let frames = "\n\tat shop.Cart.pay(Cart.java:7)".repeat(30);
    for kind in BOTH {
        let pipeline = BudgetPipeline::start(kind, BudgetSettings::default()).await;
        // Without their attributes, the lines would fit the burst.
        for (cause, lines) in [("TimeoutException", 300), ("DeadlockException", 3)] {
            let stack = format!("ServletException: failed{frames}\nCaused by: {cause}");
            let lines: Vec<_> = (0..lines).map(|index| format!("failed {index}")).collect();
            let fields = [("exception_stacktrace", stack.as_str())];
            let before = pipeline.dropped("log_budget").await;
            assert!(pipeline.push("a", "cart", &lines, 0, &fields).await < 300);
            let dropped = pipeline.dropped("log_budget").await - before;
            assert_eq!(
                dropped > 0,
                cause == "TimeoutException",
                "{kind:?}: {dropped}"
            );
        }
    }
}

#[tokio::test]
async fn full_archive_makes_clients_wait_unless_it_drops() {
    for kind in BOTH {
        for (queue, is_blocking) in [
            ("queue_size = 1", true),
            ("queue_size = 1\non_full = \"drop_newest\"", false),
        ] {
            let settings = BudgetSettings {
                stuck_archive_queue: Some(queue),
                ..BudgetSettings::default()
            };
            let pipeline = BudgetPipeline::start(kind, settings).await;
            let mut is_refused = false;
            for round in 0..4 {
                is_refused |= pipeline.push("a", "cart", &flood(round), 0, &[]).await >= 300;
            }
            assert_eq!(is_refused, is_blocking, "{kind:?}");
            if is_blocking {
                assert_eq!(pipeline.dropped("queue_full").await, 0, "{kind:?}");
            } else {
                assert!(
                    pipeline.dropped("queue_full").await > FLOOD_LINES,
                    "{kind:?}"
                );
                pipeline.drain().await;
            }
        }
    }
}

#[tokio::test]
async fn joined_lines_are_masked_before_they_overflow_and_keep_their_tenant() {
    let earlier_stages = r#"
        stage.multiline {
            firstline = "^ERROR"
            max_wait_time = "50ms"
        }
        stage.replace {
            expression = "(refused)"
            replace = "masked"
        }
        stage.tenant { label = "app" }"#;
    let settings = BudgetSettings {
        has_archive: true,
        earlier_stages,
        ..BudgetSettings::default()
    };
    let pipeline = BudgetPipeline::start(BudgetKind::Stage, settings).await;
    pipeline.archive.set(ResponseMode::Down);
    pipeline.send("cart", &flood(0)).await;
    // Within the burst of its own tenant, but far above a share of the other one's budget.
    pipeline.send("shop", &flood(1)[..120]).await;
    until("the other tenant", async || {
        count_lines(&pipeline.kept, "try 1.") == 120
    })
    .await;

    pipeline.archive.set(ResponseMode::Well);
    until("all lines", async || {
        pipeline.kept.lines() + pipeline.archive.lines() == FLOOD_LINES + 120
    })
    .await;
    assert_eq!(
        count_lines(&pipeline.archive, "masked"),
        pipeline.archive.lines()
    );
    assert!(pipeline.archive.lines() > FLOOD_LINES / 2);
    assert!(
        pipeline
            .archive
            .names()
            .iter()
            .all(|(tenant, _)| tenant == "cart")
    );
}

#[test]
fn misplaced_or_invalid_stage_is_refused() {
    let budget = |arguments: &str| format!("stage.budget {{\nbytes_per_second = {arguments}\n}}\n");
    let valid = budget(r#""1MiB""#);
    let nested = format!("stage.match {{\nselector = `{{a=\"b\"}}`\n{valid}}}\n");
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("config.alloy");
    for (stages, level, error) in [
        (
            valid.clone(),
            "generally-available",
            "use --stability.level=public-preview",
        ),
        (
            format!("{valid}stage.decolorize {{ }}\n"),
            "public-preview",
            "must be the last stage",
        ),
        (valid.repeat(2), "public-preview", "must be the last stage"),
        (nested, "public-preview", "outside any stage.match"),
        (
            budget(r#""0B""#),
            "public-preview",
            "must be greater than 0",
        ),
        (
            budget("\"1MiB\"\nkeep = `audit`"),
            "public-preview",
            "expected {",
        ),
    ] {
        std::fs::write(
            &path,
            format!("loki.process \"a\" {{\nforward_to = []\n{stages}}}\n"),
        )
        .unwrap();
        let flag = format!("--stability.level={level}");
        let (status, output) = capture(corten().args(["validate", &flag]).arg(&path));
        assert!(
            !status.success() && output.contains(error),
            "{stages}: {output}"
        );
    }
}
