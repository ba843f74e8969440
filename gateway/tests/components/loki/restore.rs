//! Archives logs in a mock S3 and restores them, with the configurations in `examples/restore-logs`.

use std::{collections::HashMap, path::Path};

use axum::{
    Router,
    body::Bytes,
    extract::{Path as UrlPath, Query, State},
    http::{HeaderMap, Method, StatusCode},
    routing::{get, post},
};
use jiff::{SignedDuration, Timestamp};
use protos::loki::Writer;
use test_support::{
    Gateway, free_port, http_request,
    loki::{Arrived, Loki, ResponseMode},
    store::MockStore,
};

const ARCHIVE: &str = include_str!("../../../../examples/restore-logs/archive.alloy");
const RESTORE: &str = include_str!("../../../../examples/restore-logs/restore.alloy");
const RESTORE_WITH_MARGINS: &str =
    include_str!("../../../../examples/restore-logs/restore-with-margins.alloy");

/// The edit to a restore from an archive that has all lines, and not only the overflow.
const WHOLE_ARCHIVE: (&str, &str) = (
    "[otelcol.processor.attributes.overflow.input]",
    "[otelcol.exporter.loki.archive.input]",
);

const ARRIVAL_WARNING: &str = "filed by their time of arrival";

const SECOND: i64 = 1_000_000_000;
const MINUTE: i64 = 60 * SECOND;

/// Half of Loki's default `max_chunk_age`: how far a line may be behind the newest of its stream, and
/// the length of a time shard.
const WINDOW: i64 = 3600 * SECOND;

/// An object's metadata and content.
type StoredObject = (HeaderMap, Bytes);

/// The objects of a bucket, by an empty string and their key.
type Bucket = MockStore<StoredObject>;

async fn start_bucket() -> (Bucket, String) {
    async fn list(
        State(bucket): State<Bucket>,
        Query(query): Query<HashMap<String, String>>,
    ) -> String {
        let keys = bucket.names().into_iter().map(|(_, key)| key);
        let contents: String = keys
            .filter(|key| key.starts_with(&query["prefix"]))
            .map(|key| ["<Contents><Key>", &key, "</Key></Contents>"].concat())
            .collect();
        format!("<ListBucketResult><IsTruncated>false</IsTruncated>{contents}</ListBucketResult>")
    }
    async fn download(State(bucket): State<Bucket>, UrlPath(key): UrlPath<String>) -> StoredObject {
        bucket.stream("", &key).remove(0)
    }
    async fn upload(
        State(bucket): State<Bucket>,
        UrlPath(key): UrlPath<String>,
        headers: HeaderMap,
        body: Bytes,
    ) {
        let mut metadata = HeaderMap::new();
        for (name, value) in &headers {
            if name.as_str().starts_with("x-amz-meta-") {
                metadata.insert(name, value.clone());
            }
        }
        let object = vec![(metadata, body)];
        bucket.lock().taken.insert((String::new(), key), object);
    }
    let routes = Router::new()
        .route("/logs", get(list))
        .route("/logs/", get(list))
        .route("/logs/{*key}", get(download).put(upload));
    Bucket::serve(routes).await
}

/// Starts a Loki that rejects lines that are too far behind, and reports only the last stream of a
/// request. Its time sharding is on, except in [`ResponseMode::Strict`].
async fn start_loki() -> (Loki, String) {
    async fn push(
        State(loki): State<Loki>,
        headers: HeaderMap,
        body: Bytes,
    ) -> (StatusCode, &'static str) {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        let tenant = headers
            .get("x-scope-orgid")
            .map(|value| text(value.as_bytes()));
        let request = snap::raw::Decoder::new().decompress_vec(&body).unwrap();
        let mut state = loki.lock();
        let has_time_shards = state.mood != ResponseMode::Strict;

        let mut response = (StatusCode::NO_CONTENT, "");
        for stream in protos::loki::streams(&request) {
            response = (StatusCode::NO_CONTENT, "");
            let key = (tenant.clone().unwrap_or_default(), text(stream.labels()));
            let stored = state.taken.entry(key).or_default();
            let newest = stored.iter().map(|(time, ..)| *time).max();
            for entry in stream.entries() {
                let time = entry.timestamp_nanoseconds();
                // A time shard is a stream of its own, and no longer than the window.
                if !has_time_shards && newest.is_some_and(|newest| time < newest - WINDOW) {
                    response = (StatusCode::BAD_REQUEST, "entry too far behind");
                    continue;
                }
                let metadata = entry
                    .metadata()
                    .map(|(name, value)| (text(name), text(value)));
                stored.push((time, text(entry.line()), metadata.collect()));
            }
        }
        state.responses.push((response.0.as_u16(), request.len()));
        response
    }
    Loki::serve(Router::new().route("/loki/api/v1/push", post(push))).await
}

/// Every entry with its tenant and labels, sorted.
fn contents(loki: &Loki) -> Vec<((String, String), Arrived)> {
    let mut all = Vec::new();
    for (stream, entries) in &loki.lock().taken {
        all.extend(entries.iter().map(|entry| (stream.clone(), entry.clone())));
    }
    all.sort();
    all
}

/// Applies replacements, each of which must occur.
fn edit(text: &str, replacements: &[(&str, &str)]) -> String {
    replacements
        .iter()
        .fold(text.to_owned(), |text, (old, new)| {
            assert!(text.contains(old), "{old:?} is not in\n{text}");
            text.replace(old, new)
        })
}

/// Runs an example against the mocks.
async fn run(directory: &Path, example: &str, bucket: &str, loki: &str) -> Gateway {
    let zone = "s3_partition_timezone = \"UTC\"";
    let location = format!("{zone}\nendpoint = \"http://{bucket}\"\ns3_force_path_style = true");
    let text = edit(example, &[(zone, &location), ("loki:3100", loki)]);
    let credentials = [
        ("AWS_ACCESS_KEY_ID", "id"),
        ("AWS_SECRET_ACCESS_KEY", "key"),
    ];
    let flags = ["--stability.level=experimental"];
    Gateway::start_in(directory, &text, &flags, &credentials)
        .await
        .unwrap()
}

/// A gateway that runs a variant of `archive.alloy`, and its backends.
struct ArchivingGateway {
    gateway: Gateway,
    api: String,
    bucket: (Bucket, String),
    loki: (Loki, String),
    /// The start of the current minute, in Unix nanoseconds.
    start: i64,
    _directory: tempfile::TempDir,
}

impl ArchivingGateway {
    async fn start(replacements: &[(&str, &str)]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let (bucket, loki, port) = (start_bucket().await, start_loki().await, free_port());
        let batching = "sending_queue {\nbatch {\nflush_timeout = \"100ms\"\n}\n}\nmarshaler {";
        let text = edit(
            &edit(ARCHIVE, replacements),
            &[("= 3500", &format!("= {port}")), ("marshaler {", batching)],
        );
        Self {
            gateway: run(directory.path(), &text, &bucket.1, &loki.1).await,
            api: format!("127.0.0.1:{port}"),
            bucket,
            loki,
            start: Timestamp::now().as_second() / 60 * MINUTE,
            _directory: directory,
        }
    }

    /// Starts a gateway without a budget, which sends every line to both Loki and the archive.
    async fn start_copying(replacements: &[(&str, &str)]) -> Self {
        let both = (
            "[loki.process.apps.receiver]",
            "[loki.write.default.receiver, otelcol.receiver.loki.archive.receiver]",
        );
        Self::start(&[&[both], replacements].concat()).await
    }

    async fn push(&self, tenant: &str, mut writer: Writer) {
        let body = snap::raw::Encoder::new()
            .compress_vec(&writer.finish().0)
            .unwrap();
        let headers = [("x-scope-orgid", tenant)];
        let headers = if tenant.is_empty() { &[][..] } else { &headers };
        let response = http_request(&self.api, Method::POST, "/loki/api/v1/push", headers, body);
        assert_eq!(response.await.unwrap().0, 204);
    }

    /// Stops the gateway once it has delivered everything. Returns its Loki, and the archive.
    async fn finish(self) -> (Loki, FinishedArchive) {
        self.gateway.end().await.unwrap();
        assert!(!self.bucket.0.names().is_empty(), "nothing was archived");
        let archive = FinishedArchive {
            objects: self.bucket.0,
            bucket: self.bucket.1,
            start: self.start,
            example: RESTORE,
        };
        (self.loki.0, archive)
    }
}

struct FinishedArchive {
    objects: Bucket,
    bucket: String,
    /// The start of the hour to restore, in Unix nanoseconds.
    start: i64,
    example: &'static str,
}

impl FinishedArchive {
    /// Makes the objects look like those of a Collector.
    fn remove_metadata(&self) {
        for (metadata, _) in self.objects.lock().taken.values_mut().flatten() {
            metadata.clear();
        }
    }

    /// Runs the example until it has delivered everything, and returns its log.
    async fn restore(&self, loki: &str, replacements: &[(&str, &str)]) -> String {
        let directory = tempfile::tempdir().unwrap();
        let gateway = self.replay(directory.path(), loki, replacements).await;
        let log = gateway.log();
        gateway.end().await.unwrap();
        log
    }

    /// Runs the example until it has read the archive.
    async fn replay(&self, directory: &Path, loki: &str, replacements: &[(&str, &str)]) -> Gateway {
        let start = Timestamp::from_nanosecond(self.start.into()).unwrap();
        let at = |minutes| (start + SignedDuration::from_mins(minutes)).to_string();
        let text = edit(
            &edit(self.example, replacements),
            &[
                ("2026-01-01T10:00:00Z", &at(0)),
                ("2026-01-01T11:00:00Z", &at(60)),
            ],
        );
        let text = text
            .replace("2026-01-01T09:55:00Z", &at(-5))
            .replace("2026-01-01T11:05:00Z", &at(65));
        let gateway = run(directory, &text, &self.bucket, loki).await;
        let page = "/api/v0/web/components/otelcol.receiver.awss3.archive";
        gateway.until(page, "replay is complete").await.unwrap();
        gateway
    }
}

type Metadata = &'static [(&'static str, &'static str)];

/// Lines and metadata that both layouts of `otelcol.receiver.loki` can store.
const ENTRIES: [(&str, Metadata); 6] = [
    ("", &[]),
    (
        r#"{"body":"a","attributes":{"b":1},  "c":"<\u00e9>"}"#,
        &[("trace_id", "0af7")],
    ),
    (
        "level=info msg=\"a b\"",
        &[("z", "1"), ("a", ""), ("level", "warn")],
    ),
    (
        " tab\t nul\0 \\ 日本語 \u{fffd}\r\nsecond line\n",
        &[("loki.format", "logfmt")],
    ),
    ("123", &[("sample_rate", "10"), ("service.name", "true")]),
    ("null", &[("loki.resource.labels", "z")]),
];

/// Metadata that Alloy's layout confuses with labels or with its own attributes.
const COLLIDING_ENTRIES: [(&str, Metadata); 3] = [
    ("label name", &[("app", "other"), ("filename", "/b.log")]),
    (
        "added names",
        &[("log.file.name", "x"), ("loki.attribute.labels", "z")],
    ),
    ("repeated name", &[("a", "1"), ("a", "2")]),
];

const STREAMS: [&str; 3] = [
    r#"{app="shop", filename="/var/log/a.log"}"#,
    r#"{app="a,b \"c\"", exporter="x", job="j", tenant="t"}"#,
    r#"{_private="1", app="cart"}"#,
];

/// Checks that a second Loki gets from the archive what the first one got directly.
async fn assert_restored_exactly(entries: &[(&str, Metadata)], replacements: &[(&str, &str)]) {
    let archiving = ArchivingGateway::start_copying(replacements).await;
    let tenants = ["team-a", "team-b", ""];
    for tenant in tenants {
        let mut writer = Writer::default();
        for labels in STREAMS {
            for (offset, (line, metadata)) in (0..).zip(entries) {
                writer.entry(archiving.start + offset, line, metadata.iter().copied());
            }
            writer.end_stream(labels);
        }
        archiving.push(tenant, writer).await;
    }
    let (direct, archive) = archiving.finish().await;
    assert_eq!(
        direct.lines(),
        tenants.len() * STREAMS.len() * entries.len()
    );

    let (restored, address) = start_loki().await;
    let log = archive.restore(&address, &[WHOLE_ARCHIVE]).await;
    assert_eq!(contents(&restored), contents(&direct), "{replacements:?}");
    assert!(!log.contains(ARRIVAL_WARNING), "{log}");
}

#[tokio::test]
async fn lossless_archive_is_restored_exactly_in_every_format() {
    let entries = [&ENTRIES[..], &COLLIDING_ENTRIES].concat();
    for (marshaler, compression) in [
        ("otlp_proto", "zstd"),
        ("otlp_json", "gzip"),
        ("otlp_json", "none"),
    ] {
        assert_restored_exactly(
            &entries,
            &[("otlp_proto", marshaler), ("zstd", compression)],
        )
        .await;
    }
}

#[tokio::test]
async fn archive_in_the_default_layout_is_restored_if_no_names_collide() {
    assert_restored_exactly(&ENTRIES, &[("lossless = true", "")]).await;
}

#[tokio::test]
async fn only_the_range_is_restored_and_old_lines_need_time_sharding() {
    let archiving = ArchivingGateway::start_copying(&[]).await;
    let start = archiving.start;
    let mut writer = Writer::default();
    for (offset, line) in [
        (-1, "before"),
        (0, "first"),
        (WINDOW - 1, "last"),
        (WINDOW, "after"),
    ] {
        writer.entry(start + offset, line, [].into_iter());
    }
    writer.end_stream(r#"{app="shop"}"#);
    archiving.push("team-a", writer).await;
    let (_, archive) = archiving.finish().await;

    let (loki, address) = start_loki().await;
    let stream = ("team-a".to_owned(), r#"{app="shop"}"#.to_owned());
    let newest = (start + 3 * WINDOW, "newest".to_owned(), Vec::new());
    loki.lock().taken.insert(stream, vec![newest]);
    let lines = || -> Vec<String> {
        let entries = contents(&loki).into_iter();
        entries.map(|(_, (_, line, _))| line).collect()
    };

    loki.set(ResponseMode::Strict);
    archive.restore(&address, &[]).await;
    assert!(loki.answered(400) > 0);
    assert_eq!(lines(), ["newest"]);

    loki.set(ResponseMode::Well);
    archive.restore(&address, &[]).await;
    assert_eq!(lines(), ["first", "last", "newest"]);
}

#[tokio::test]
async fn late_and_scattered_lines_are_each_restored_in_their_own_range() {
    let archiving = ArchivingGateway::start_copying(&[]).await;
    let first = archiving.start - 200 * MINUTE;
    let mut writer = Writer::default();
    for minute in 0..100 {
        writer.entry(first + minute * MINUTE, "line", [].into_iter());
    }
    writer.end_stream(r#"{app="shop"}"#);
    archiving.push("team-a", writer).await;
    let is_uploaded = |bucket: &Bucket| bucket.names().len() >= 65;
    archiving.bucket.0.until(is_uploaded).await;
    let (_, mut archive) = archiving.finish().await;

    let keys = archive.objects.names();
    let is_unpartitioned = |key: &str| key.starts_with("overflow/_unpartitioned/logs_");
    let unpartitioned = keys.iter().filter(|(_, key)| is_unpartitioned(key));
    assert_eq!((keys.len(), unpartitioned.count()), (65, 1), "{keys:?}");

    for (start, expected) in [(-30, 0..30), (30, 30..90), (90, 90..100)] {
        let (loki, address) = start_loki().await;
        archive.start = first + start * MINUTE;
        archive.restore(&address, &[]).await;
        let entries = contents(&loki).into_iter();
        let minutes = entries.map(|(_, (time, ..))| (time - first) / MINUTE);
        assert_eq!(Vec::from_iter(minutes), Vec::from_iter(expected));
    }
}

#[tokio::test]
async fn restored_lines_that_loki_rejects_are_not_counted_as_delivered() {
    let archiving = ArchivingGateway::start_copying(&[]).await;
    let (now, first) = (archiving.start, archiving.start - 3 * WINDOW);
    let streams = ["a", "b", "c", "d", "e"].map(|app| format!("{{app={app:?}}}"));
    let mut writer = Writer::default();
    for labels in &streams {
        for offset in 0..20 {
            writer.entry(first + offset, "line", [].into_iter());
        }
        writer.end_stream(labels);
    }
    archiving.push("team-a", writer).await;
    let (_, mut archive) = archiving.finish().await;
    archive.start = first;

    // The last stream has ended, so Loki accepts its lines.
    let (loki, address) = start_loki().await;
    loki.set(ResponseMode::Strict);
    for labels in &streams[..4] {
        let stream = ("team-a".to_owned(), labels.clone());
        let live = (now, "live".to_owned(), Vec::new());
        loki.lock().taken.insert(stream, vec![live]);
    }

    let directory = tempfile::tempdir().unwrap();
    let gateway = archive.replay(directory.path(), &address, &[]).await;
    for row in [
        r#"outcome="dead_lettered",reason="too_far_behind"} 80"#,
        r#"outcome="delivered",reason=""} 20"#,
    ] {
        gateway.until("/metrics", row).await.unwrap();
    }
    assert_eq!(loki.lines(), 4 + 20);
}

#[tokio::test]
async fn archive_without_metadata_is_restored_with_margins_and_a_warning() {
    let tagging = (
        "s3_uploader {",
        "tenant_attribute = \"corten.tenant\"\ns3_uploader {",
    );
    let archiving = ArchivingGateway::start_copying(&[tagging]).await;
    for tenant in ["team-a", "team-b"] {
        let mut writer = Writer::default();
        writer.entry(archiving.start, tenant, [].into_iter());
        writer.end_stream(r#"{app="shop"}"#);
        archiving.push(tenant, writer).await;
    }
    let (direct, mut archive) = archiving.finish().await;
    archive.example = RESTORE_WITH_MARGINS;

    for warnings in [0, 1] {
        let (restored, address) = start_loki().await;
        let log = archive.restore(&address, &[WHOLE_ARCHIVE]).await;
        assert_eq!(contents(&restored), contents(&direct));
        assert_eq!(log.matches(ARRIVAL_WARNING).count(), warnings, "{log}");
        archive.remove_metadata();
    }
}

#[tokio::test]
async fn stream_label_cannot_choose_the_tenant_of_restored_lines() {
    let archiving = ArchivingGateway::start_copying(&[]).await;
    let mut writer = Writer::default();
    writer.entry(archiving.start, "line", [].into_iter());
    writer.end_stream(r#"{app="shop"}"#);
    archiving.push("team-a", writer).await;
    let (_, archive) = archiving.finish().await;

    // The records still have the label `__tenant_id__`, which any OTLP client could imitate.
    let (loki, address) = start_loki().await;
    archive.remove_metadata();
    archive.restore(&address, &[]).await;
    assert_eq!(
        loki.names(),
        [(String::new(), r#"{app="shop"}"#.to_owned())]
    );
}

/// The result of the query in "Reduce cost", which adds up the sample rates.
fn count_by_sample_rates(loki: &Loki) -> u64 {
    let rates = contents(loki).into_iter().map(|(_, (_, _, metadata))| {
        let rate = metadata.into_iter().find(|(name, _)| name == "sample_rate");
        rate.map_or(1, |(_, value)| value.parse::<u64>().unwrap())
    });
    rates.sum()
}

#[tokio::test]
async fn restoring_adds_the_overflow_to_the_kept_lines() {
    const ROUNDS: i64 = 40;
    const LINES: i64 = 100;

    let archiving = ArchivingGateway::start(&[("3MiB", "1KiB")]).await;
    let mut sent = Vec::new();
    for round in 0..ROUNDS {
        let tenant = ["team-a", "team-b"][round as usize % 2];
        let now = i64::try_from(Timestamp::now().as_nanosecond()).unwrap();
        let mut writer = Writer::default();
        for number in 0..LINES {
            let line = format!("level=warn msg=\"retrying the payment\" attempt={round}-{number}");
            writer.entry(now + number, &line, [("pod", "shop-1")].into_iter());
            let stream = (tenant.to_owned(), r#"{app="shop"}"#.to_owned());
            let metadata = vec![("pod".to_owned(), "shop-1".to_owned())];
            sent.push((stream, (now + number, line, metadata)));
        }
        writer.end_stream(r#"{app="shop"}"#);
        archiving.push(tenant, writer).await;
        // The budget measures rates, so the flood must last a few seconds.
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    let address = archiving.loki.1.clone();
    let (loki, archive) = archiving.finish().await;
    assert!(loki.lines() < sent.len());
    let count = count_by_sample_rates(&loki);

    archive.restore(&address, &[]).await;
    assert_eq!(count_by_sample_rates(&loki), count);
    let mut stored = contents(&loki);
    for (_, (_, _, metadata)) in &mut stored {
        metadata.retain(|(name, _)| name != "sample_rate");
    }
    sent.sort();
    assert_eq!(stored, sent);
}

/// Sends one OTLP record with the login `team-a`, to `outputs`. Checks that a second Loki gets from the
/// archive what the first one got directly.
async fn assert_otlp_restored(outputs: &str, is_tenant: bool, restore: &[(&str, &str)]) {
    let port = free_port();
    let (binding, header, stored) = if is_tenant {
        ("users_are_tenants = true", "team-a", "team-a")
    } else {
        ("", "", "(local)team-a")
    };
    let source = format!(
        "otelcol.auth.basic \"users\" {{
            {binding}
            htpasswd {{ inline = \"team-a:key\" }}
        }}
        otelcol.receiver.otlp \"in\" {{
            http {{
                endpoint = \"127.0.0.1:{port}\"
                auth = otelcol.auth.basic.users.handler
            }}
            output {{ logs = [{outputs}] }}
        }}
        otelcol.exporter.loki \"kept\" {{ forward_to = [loki.write.default.receiver] }}
        otelcol.exporter.loki \"entries\" {{ forward_to = [otelcol.receiver.loki.archive.receiver] }}
        loki.source.api"
    );
    let archiving = ArchivingGateway::start(&[("loki.source.api", &source)]).await;
    let request = r#"{"resourceLogs":[{
        "resource":{"attributes":[{"key":"service.name","value":{"stringValue":"shop"}}]},
        "scopeLogs":[{"logRecords":[{"timeUnixNano":"TIME","severityNumber":13,
            "body":{"stringValue":"line"},"attributes":[{"key":"n","value":{"intValue":"1"}}]}]}]}]}"#;
    let request = request.replace("TIME", &(archiving.start + 1).to_string());
    let headers = [
        ("content-type", "application/json"),
        ("authorization", "Basic dGVhbS1hOmtleQ=="),
    ];
    let address = format!("127.0.0.1:{port}");
    let response = http_request(&address, Method::POST, "/v1/logs", &headers, request);
    assert_eq!(response.await.unwrap().0, 200);
    let (direct, archive) = archiving.finish().await;
    assert_eq!(direct.names()[0].0, header);
    let (_, key) = archive.objects.names().remove(0);
    let (metadata, _) = archive.objects.stream("", &key).remove(0);
    assert_eq!(metadata["x-amz-meta-corten-tenant"], stored);

    let (restored, address) = start_loki().await;
    let replacements = [&[WHOLE_ARCHIVE], restore].concat();
    archive.restore(&address, &replacements).await;
    assert_eq!(contents(&restored), contents(&direct));
}

#[tokio::test]
async fn otlp_records_are_restored_through_their_own_exporter() {
    let outputs = "otelcol.exporter.loki.kept.input, otelcol.exporter.awss3.archive.input";
    assert_otlp_restored(outputs, true, &[("restore_entries = true", "")]).await;
    assert_otlp_restored(outputs, true, &[]).await;
}

#[tokio::test]
async fn local_tenant_stays_local_after_a_restore() {
    let outputs = "otelcol.exporter.loki.kept.input, otelcol.exporter.awss3.archive.input";
    assert_otlp_restored(outputs, false, &[]).await;
}

#[tokio::test]
async fn login_still_outranks_tenant_id_after_a_restore() {
    let outputs = "otelcol.exporter.loki.kept.input, otelcol.exporter.loki.entries.input";
    assert_otlp_restored(outputs, true, &[("url =", "tenant_id = \"other\"\nurl =")]).await;
}
