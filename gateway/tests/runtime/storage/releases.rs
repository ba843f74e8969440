//! Opens the storage and the Kafka messages that a killed process of an earlier release has left.
//!
//! `gateway/tests/e2e/upgrade/record.py` makes the archives, and describes their contents. An item
//! is named `TENANT/PROTOCOL-CONDITION/NUMBER`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use axum::{
    Router,
    body::Bytes,
    extract::State,
    http::{HeaderMap, Method, Uri},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use parking_lot::Mutex;
use prost::Message;
use protos::prometheus::messages::v1::WriteRequest;
use rdkafka::{
    ClientConfig, Offset, TopicPartitionList,
    consumer::{BaseConsumer, CommitMode, Consumer},
    message::{Header, OwnedHeaders},
    mocking::MockCluster,
    producer::{FutureProducer, FutureRecord},
};
use serde::{Deserialize, de::DeserializeOwned};
use tempfile::TempDir;
use test_support::{Gateway, corten, free_address, free_port, http_request, wait_until};

#[tokio::test(flavor = "multi_thread")]
async fn wal_of_bbe24c16_is_delivered_by_a_single_node() {
    check_single_node("bbe24c16").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wal_of_bbe24c16_is_delivered_by_a_cluster_member() {
    check_cluster_member("bbe24c16").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kafka_messages_of_bbe24c16_are_delivered() {
    check_kafka("bbe24c16").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wal_of_de656648_is_delivered_by_a_single_node() {
    check_single_node("de656648").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wal_of_de656648_is_delivered_by_a_cluster_member() {
    check_cluster_member("de656648").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kafka_messages_of_de656648_are_delivered() {
    check_kafka("de656648").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn member_of_de656648_remembers_its_cluster() {
    check_members("de656648").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_of_de656648_resumes_its_files_and_cached_configuration() {
    check_agent("de656648").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wal_of_99e5d7c05_is_delivered_by_a_single_node() {
    check_single_node("99e5d7c05").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wal_of_99e5d7c05_is_delivered_by_a_cluster_member() {
    check_cluster_member("99e5d7c05").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kafka_messages_of_99e5d7c05_are_delivered() {
    check_kafka("99e5d7c05").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn member_of_99e5d7c05_remembers_its_cluster() {
    check_members("99e5d7c05").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_of_99e5d7c05_resumes_its_files_and_cached_configuration() {
    check_agent("99e5d7c05").await;
}

async fn check_members(commit: &str) {
    let recording = Recording::extract(commit, "members.zip");
    let flags = recording.cluster_flags();
    let flags = flags.each_ref().map(String::as_str);
    let url = ItemBackend::default().start().await;
    let gateway = recording
        .start_gateway(&["config.alloy"], &flags, "", &url)
        .await;

    for metric in [
        r#"corten_cluster_missing_peers{cluster_name=""} 2"#,
        r#"corten_cluster_no_quorum{cluster_name=""} 1"#,
    ] {
        gateway
            .until("/metrics", &format!("\n{metric}"))
            .await
            .unwrap();
    }
}

async fn check_agent(commit: &str) {
    let recording = Recording::extract(commit, "agent.zip");
    let backend = ItemBackend::default();
    let log = recording.directory.path().join("log");
    // The paths of the logs depend on the working directory, and the fleet server is down.
    let _agent = tokio::process::Command::from(corten())
        .current_dir(recording.directory.path())
        .args([
            "run",
            "--storage.path=data",
            "--stability.level=experimental",
        ])
        .arg(format!("--server.http.listen-addr={}", free_address()))
        .arg(recording.release.join("agent.alloy"))
        .env("BACKEND", backend.start().await)
        .env("FLEET_SERVER", format!("http://{}", free_address()))
        .stderr(File::create(&log).unwrap())
        .kill_on_drop(true)
        .spawn()
        .unwrap();

    let mut expected = recording
        .read_json::<ExpectedData>("expected.json")
        .undelivered;
    wait_until(async || backend.items.lock().len() >= expected.len()).await;
    let mut arrived = backend.items.lock().clone();
    arrived.sort();
    expected.sort();
    assert_eq!(arrived, expected, "{}", fs::read_to_string(log).unwrap());
}

async fn check_single_node(commit: &str) {
    let recording = Recording::extract(commit, "wal.zip");
    recording.check_delivery(&["config.alloy"], &[], "").await;
}

async fn check_cluster_member(commit: &str) {
    let recording = Recording::extract(commit, "wal.zip");
    let flags = recording.cluster_flags();
    let flags = flags.each_ref().map(String::as_str);
    recording
        .check_delivery(&["config.alloy"], &flags, "")
        .await;
}

async fn check_kafka(commit: &str) {
    let recording = Recording::extract(commit, "kafka.zip");
    let cluster = MockCluster::new(1).unwrap();
    let broker = cluster.bootstrap_servers();
    let topics: BTreeMap<String, Vec<RecordedPartition>> = recording.read_json("topics.json");
    for (topic, partitions) in &topics {
        let count = i32::try_from(partitions.len()).unwrap();
        cluster.create_topic(topic, count, 1).unwrap();
    }
    restore_topics(&broker, &topics).await;
    recording
        .check_delivery(&["config.alloy", "kafka_log.alloy"], &[], &broker)
        .await;
}

/// The state at the end of a recording.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ExpectedData {
    /// The acknowledged items that the backend lacked, including those of dead letters.
    undelivered: Vec<String>,
    dead_letters: BTreeSet<ListedLetter>,
}

#[derive(Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
struct ListedLetter {
    id: String,
    component: String,
    signal: String,
    tenant: String,
    reason: String,
    message: String,
}

/// An extracted archive.
struct Recording {
    release: PathBuf,
    directory: TempDir,
}

impl Recording {
    fn extract(commit: &str, archive: &str) -> Self {
        let releases = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/runtime/storage/releases");
        let release = releases.join(commit);
        let directory = tempfile::tempdir().unwrap();
        let file = File::open(release.join(archive)).unwrap();
        let mut archive = zip::ZipArchive::new(file).unwrap();
        archive.extract(directory.path()).unwrap();
        Self { release, directory }
    }

    fn read_json<T: DeserializeOwned>(&self, name: &str) -> T {
        serde_json::from_slice(&fs::read(self.directory.path().join(name)).unwrap()).unwrap()
    }

    fn cluster_flags(&self) -> [String; 5] {
        let key = self.directory.path().join("key");
        let generated = corten().args(["cluster", "key"]).output().unwrap();
        fs::write(&key, generated.stdout).unwrap();
        [
            "--cluster.enabled".to_owned(),
            "--cluster.node-name=recorded".to_owned(),
            format!("--cluster.key-file={}", key.display()),
            format!("--cluster.listen-addr={}", free_address()),
            format!("--cluster.peer-listen-addr={}", free_address()),
        ]
    }

    async fn start_gateway(
        &self,
        files: &[&str],
        flags: &[&str],
        broker: &str,
        backend: &str,
    ) -> Gateway {
        let configuration: String = files
            .iter()
            .map(|name| fs::read_to_string(self.release.join(name)).unwrap())
            .collect();
        let ports = ["OTLP_PORT", "WRITE_PORT", "LOKI_PORT", "PROFILES_PORT"]
            .map(|name| (name, free_port().to_string()));
        let mut environment = vec![
            ("BACKEND", backend),
            ("BROKER", broker),
            ("AGGREGATION_DELAY", "1s"),
        ];
        environment.extend(ports.iter().map(|(name, port)| (*name, port.as_str())));
        Gateway::start_in(self.directory.path(), &configuration, flags, &environment)
            .await
            .unwrap()
    }

    /// Checks that the queues drain in order, and that the dead letters are listed and replayed.
    async fn check_delivery(&self, files: &[&str], flags: &[&str], broker: &str) {
        let expected: ExpectedData = self.read_json("expected.json");
        let backend = ItemBackend::default();
        let url = backend.start().await;
        let gateway = self.start_gateway(files, flags, broker, &url).await;

        let is_queued = |item: &&String| {
            let mut letters = expected.dead_letters.iter();
            letters.all(|letter| !item.starts_with(&letter.tenant))
        };
        let queued: Vec<_> = expected.undelivered.iter().filter(is_queued).collect();
        backend.expect_items(&gateway, &queued).await;
        expect_letters(&gateway, &expected.dead_letters).await;

        let path = "/api/v0/dead-letters/replay?all=true";
        let replay = http_request(&gateway.admin, Method::POST, path, &[], "").await;
        let (status, response) = replay.unwrap();
        assert_eq!(status, 200, "{response}");
        let undelivered: Vec<_> = expected.undelivered.iter().collect();
        backend.expect_items(&gateway, &undelivered).await;
        expect_letters(&gateway, &BTreeSet::new()).await;
        backend.assert_series_in_order();
    }
}

async fn expect_letters(gateway: &Gateway, expected: &BTreeSet<ListedLetter>) {
    let list = async || -> BTreeSet<ListedLetter> {
        let (_, body) = gateway.get("/api/v0/dead-letters").await.unwrap();
        serde_json::from_str(&body).unwrap()
    };
    // Letters in Kafka are restored after the start.
    wait_until(async || list().await == *expected).await;
    assert_eq!(list().await, *expected);
}

/// A backend for all protocols that accepts everything.
#[derive(Clone, Default)]
struct ItemBackend {
    /// The items that arrived with their own tenant, in the order of arrival.
    items: Arc<Mutex<Vec<String>>>,
}

impl ItemBackend {
    async fn start(&self) -> String {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let router = Router::new()
            .fallback(Self::receive)
            .with_state(self.clone());
        tokio::spawn(async move { axum::serve(listener, router).await });
        url
    }

    async fn receive(State(backend): State<Self>, uri: Uri, headers: HeaderMap, body: Bytes) {
        let decompress = || snap::raw::Decoder::new().decompress_vec(&body).unwrap();
        let mut items = match uri.path() {
            "/api/v1/write" => read_samples(&decompress()),
            "/loki/api/v1/push" => find_item_names(&decompress()),
            _ => find_item_names(&body),
        };
        let tenant = headers["x-scope-orgid"].to_str().unwrap();
        items.retain(|item| item.split('/').next() == Some(tenant));
        backend.items.lock().extend(items);
    }

    async fn expect_items(&self, gateway: &Gateway, expected: &[&String]) {
        let find_missing = || -> Vec<&String> {
            let arrived: BTreeSet<String> = self.items.lock().iter().cloned().collect();
            let expected = expected.iter().copied();
            expected.filter(|item| !arrived.contains(*item)).collect()
        };
        let is_complete = wait_until(async || find_missing().is_empty()).await;
        assert!(
            is_complete,
            "missing {:?}\n{}",
            find_missing(),
            gateway.log()
        );
    }

    fn assert_series_in_order(&self) {
        let items = self.items.lock();
        let mut series = BTreeMap::<&str, Vec<u32>>::new();
        for item in items.iter().filter(|item| item.contains("/write-")) {
            let (name, number) = item.rsplit_once('/').unwrap();
            let numbers = series.entry(name).or_default();
            numbers.push(number.parse().unwrap());
        }
        for (name, numbers) in series {
            assert!(numbers.is_sorted(), "{name} is out of order: {numbers:?}");
        }
    }
}

/// A sample's value is its number.
fn read_samples(body: &[u8]) -> Vec<String> {
    let mut items = Vec::new();
    for series in WriteRequest::decode(body).unwrap().timeseries {
        let label = series.labels.iter().find(|label| label.name == "item");
        let name = &label.unwrap().value;
        let values = series.samples.iter().map(|sample| sample.value);
        let numbers = values.filter(|value| !value.is_nan());
        items.extend(numbers.map(|number| format!("{name}/{number}")));
    }
    items
}

fn find_item_names(body: &[u8]) -> Vec<String> {
    String::from_utf8_lossy(body)
        .split("item:")
        .skip(1)
        .filter_map(|rest| Some(rest.split_once(';')?.0.to_owned()))
        .collect()
}

#[derive(Deserialize)]
struct RecordedPartition {
    messages: Vec<RecordedMessage>,
    /// The position of the consumer group that is named after the topic.
    commit: Option<RecordedCommit>,
}

/// The key and the values are in base64.
#[derive(Deserialize)]
struct RecordedMessage {
    key: Option<String>,
    value: Option<String>,
    headers: BTreeMap<String, String>,
    timestamp: i64,
}

#[derive(Deserialize)]
struct RecordedCommit {
    offset: i64,
    metadata: String,
}

async fn restore_topics(broker: &str, topics: &BTreeMap<String, Vec<RecordedPartition>>) {
    let mut client = ClientConfig::new();
    client.set("bootstrap.servers", broker);
    let producer: FutureProducer = client.create().unwrap();
    for (topic, partitions) in topics {
        let mut commits = TopicPartitionList::new();
        for (number, partition) in (0..).zip(partitions) {
            for message in &partition.messages {
                produce(&producer, topic, number, message).await;
            }
            if let Some(commit) = &partition.commit {
                let mut entry = commits.add_partition(topic, number);
                entry.set_offset(Offset::Offset(commit.offset)).unwrap();
                entry.set_metadata(&commit.metadata);
            }
        }
        if commits.count() > 0 {
            let consumer: BaseConsumer = client.set("group.id", topic).create().unwrap();
            consumer.commit(&commits, CommitMode::Sync).unwrap();
        }
    }
}

async fn produce(
    producer: &FutureProducer,
    topic: &str,
    partition: i32,
    message: &RecordedMessage,
) {
    let decode = |text: &str| STANDARD.decode(text).unwrap();
    let mut headers = OwnedHeaders::new();
    for (key, value) in &message.headers {
        headers = headers.insert(Header {
            key,
            value: Some(&decode(value)),
        });
    }
    let key = message.key.as_deref().map(decode);
    let value = message.value.as_deref().map(decode);
    let record = FutureRecord {
        topic,
        partition: Some(partition),
        payload: value.as_ref(),
        key: key.as_ref(),
        timestamp: Some(message.timestamp),
        headers: Some(headers),
    };
    producer.send(record, Duration::ZERO).await.unwrap();
}
