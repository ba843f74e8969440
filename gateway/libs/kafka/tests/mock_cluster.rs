//! Tests the producer and the consumer against librdkafka's mock cluster. `make kafka` tests TLS,
//! SASL and group listing, which the mock lacks.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use kafka::{
    BoxError, ClusterClient, ClusterSettings, ErrorCode, KafkaError, PartitionEnd, PartitionId,
    consumer::{
        self, AssignmentStrategy, ConsumerOptions, FetchLimits, FetchedRecords, RecordHandler,
        TopicSubscription,
    },
    producer::{
        CompressionMethod, Partitioner, Producer, ProducerMessage, ProducerOptions, RequiredAcks,
    },
    sasl::{SaslMechanism, TokenProvider},
    tls::{TlsOptions, TlsProvider},
    tunnel::{BrokerDialer, BrokerStream, BrokerTunnel},
};
use parking_lot::Mutex;
use rdkafka::{
    Offset,
    consumer::{BaseConsumer, CommitMode, Consumer},
    mocking::{MockCluster, MockCoordinator},
    producer::DefaultProducerContext,
    types::{RDKafkaApiKey, RDKafkaRespErr::*},
};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

const TIMEOUT: Duration = Duration::from_secs(90);

/// A cluster with the topic `lines`, which has two partitions.
struct TestCluster {
    mock: MockCluster<'static, DefaultProducerContext>,
    settings: ClusterSettings,
}

impl TestCluster {
    fn start() -> Self {
        Self::with_brokers(1)
    }

    fn with_brokers(count: i32) -> Self {
        let mock = MockCluster::new(count).unwrap();
        mock.create_topic("lines", 2, 1).unwrap();
        let settings = ClusterSettings {
            timeout: TIMEOUT,
            ..ClusterSettings::new(&[mock.bootstrap_servers()], "test")
        };
        Self { mock, settings }
    }

    fn producer(&self, change: impl FnOnce(&mut ProducerOptions)) -> Producer {
        let mut options = ProducerOptions {
            acks: RequiredAcks::All,
            compression: CompressionMethod {
                codec: "none".to_owned(),
                level: None,
            },
            partitioner: Partitioner::Fnv,
            timeout: TIMEOUT,
            creates_topics: false,
            refresh_interval: Duration::MAX,
            records_max: usize::MAX,
            bytes_max: 1000,
        };
        change(&mut options);
        Producer::new(self.settings.clone(), options)
    }

    async fn write(&self, keys: &[&str]) {
        self.producer(|_| {})
            .write(&[records("lines", keys)])
            .await
            .unwrap();
    }

    async fn ends(&self) -> Vec<i64> {
        let client = ClusterClient::new(self.settings.clone());
        client
            .ends(&partitions(), PartitionEnd::Latest)
            .await
            .unwrap()
            .into_values()
            .collect()
    }

    async fn committed(&self) -> Vec<i64> {
        let client = ClusterClient::new(self.settings.clone());
        client
            .committed("group", &partitions())
            .await
            .unwrap()
            .into_values()
            .collect()
    }

    /// Runs a consumer until `scenario` ends.
    async fn consume(
        &self,
        initial: PartitionEnd,
        handler: &RecordingHandler,
        scenario: impl Future<Output = ()>,
    ) {
        let options = ConsumerOptions {
            group: "group".to_owned(),
            instance: None,
            wanted: TopicSubscription {
                names: Some(vec!["lines".to_owned()]),
                matches: Arc::new(|name| name == "lines"),
            },
            strategies: vec![AssignmentStrategy::Range],
            session_timeout: TIMEOUT,
            heartbeat_interval: Duration::from_secs(1),
            rebalance_timeout: TIMEOUT,
            commit_interval: Duration::from_millis(50),
            initial,
            fetch: FetchLimits {
                bytes_min: 1,
                wait_max: Duration::from_millis(100),
                bytes_max: i32::MAX,
                partition_bytes_max: 1 << 20,
                rack: String::new(),
            },
        };

        let stop = CancellationToken::new();
        let consumer = async {
            consumer::run(&self.settings, &options, handler, &stop)
                .await
                .unwrap()
        };
        tokio::join!(consumer, async {
            scenario.await;
            stop.cancel();
        });
    }
}

fn partitions() -> [PartitionId; 2] {
    [0, 1].map(|number| PartitionId {
        topic: "lines".into(),
        number,
    })
}

/// One record per key. FNV-1a maps `a` to partition 0 and `b` to partition 1.
fn records(topic: &str, keys: &[&str]) -> (String, Vec<ProducerMessage>) {
    let messages = keys.iter().map(|key| ProducerMessage {
        key: Some(Bytes::copy_from_slice(key.as_bytes())),
        partition: None,
        value: vec![b'x'; 300].into(),
        headers: vec![("name".to_owned(), "value".into())],
    });
    (topic.to_owned(), messages.collect())
}

async fn wait_until(condition: impl AsyncFn() -> bool) {
    let waiting = async {
        while !condition().await {
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(TIMEOUT, waiting).await.unwrap();
}

/// Records keys, and never finishes a batch that has the key `stall`.
#[derive(Default)]
struct RecordingHandler {
    keys: Mutex<Vec<Bytes>>,
    member: Mutex<String>,
    errors: Mutex<String>,
}

impl RecordHandler for RecordingHandler {
    fn assigned(&self, member: &str, _: &[PartitionId]) {
        *self.member.lock() = member.to_owned();
    }

    fn failed(&self, error: &KafkaError) {
        self.errors.lock().push_str(&error.to_string());
    }

    async fn handle_records(&self, read: Vec<(PartitionId, FetchedRecords)>) {
        for (_, fetched) in read {
            for record in fetched.records {
                assert_eq!(record.value.unwrap(), vec![b'x'; 300]);
                assert_eq!(record.headers, [("name".to_owned(), Bytes::from("value"))]);
                let key = record.key.unwrap();
                self.keys.lock().push(key.clone());
                if key == "stall" {
                    std::future::pending::<()>().await;
                }
            }
        }
    }
}

#[tokio::test]
async fn records_of_every_codec_are_consumed_once_and_committed() {
    let cluster = TestCluster::start();
    let handler = RecordingHandler::default();
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let level = (codec == "zstd").then_some(22);
        let producer = cluster.producer(|options| {
            options.compression = CompressionMethod {
                codec: codec.to_owned(),
                level,
            }
        });
        producer
            .write(&[records("lines", &["a", "b", "a"])])
            .await
            .unwrap();
    }
    let committed = wait_until(async || cluster.committed().await == [10, 5]);
    cluster
        .consume(PartitionEnd::Earliest, &handler, committed)
        .await;
    assert_eq!(handler.keys.lock().len(), 15);
    // The mock uses addresses as member IDs.
    assert!(handler.member.lock().starts_with("0x"));
}

#[tokio::test]
async fn initial_offsets_are_committed_but_unprocessed_records_are_not() {
    let cluster = TestCluster::start();
    let handler = RecordingHandler::default();
    cluster.write(&["a"]).await;
    let scenario = async {
        wait_until(async || cluster.committed().await == [1, 0]).await;
        cluster.write(&["stall"]).await;
        wait_until(async || *handler.keys.lock() == ["stall"]).await;
    };
    cluster
        .consume(PartitionEnd::Latest, &handler, scenario)
        .await;
    assert_eq!(cluster.committed().await, [1, 0]);
}

#[tokio::test]
async fn failed_lookup_of_the_latest_offset_replays_nothing() {
    let cluster = TestCluster::start();
    let handler = RecordingHandler::default();
    cluster.write(&["a"]).await;
    cluster.mock.request_errors(
        RDKafkaApiKey::ListOffsets,
        &[RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART; 4],
    );

    let scenario = async {
        wait_until(async || cluster.committed().await.contains(&1)).await;
        assert_eq!(handler.keys.lock().len(), 0);

        cluster.write(&["b"]).await;
        wait_until(async || cluster.committed().await == [1, 1]).await;
    };
    cluster
        .consume(PartitionEnd::Latest, &handler, scenario)
        .await;
    assert_eq!(*handler.keys.lock(), ["b"]);
}

#[tokio::test]
async fn partition_without_a_leader_delays_only_its_own_initial_offset() {
    let cluster = TestCluster::start();
    let handler = RecordingHandler::default();
    cluster.write(&["a", "b"]).await;
    cluster.mock.partition_leader("lines", 1, None).unwrap();

    let scenario = async {
        wait_until(async || cluster.committed().await == [1]).await;
        cluster.write(&["a"]).await;
        wait_until(async || cluster.committed().await == [2]).await;

        // Without this commit, a rebalance before the first record would skip to the end again.
        cluster.mock.partition_leader("lines", 1, Some(1)).unwrap();
        wait_until(async || cluster.committed().await == [2, 1]).await;
        cluster.write(&["b"]).await;
        wait_until(async || cluster.committed().await == [2, 2]).await;
    };
    cluster
        .consume(PartitionEnd::Latest, &handler, scenario)
        .await;
    assert_eq!(*handler.keys.lock(), ["a", "b"]);
}

#[tokio::test]
async fn unreachable_leader_delays_only_its_own_initial_offset() {
    let mut cluster = TestCluster::with_brokers(2);
    let handler = RecordingHandler::default();
    cluster
        .mock
        .coordinator(MockCoordinator::Group("group".to_owned()), 1)
        .unwrap();
    cluster.mock.partition_leader("lines", 0, Some(1)).unwrap();
    cluster.mock.partition_leader("lines", 1, Some(2)).unwrap();
    cluster.write(&["a", "b"]).await;
    cluster.mock.broker_down(2).unwrap();
    cluster.settings.timeout = Duration::from_secs(10);

    let scenario = async {
        wait_until(async || cluster.committed().await == [1]).await;
        cluster.mock.broker_up(2).unwrap();
        wait_until(async || cluster.committed().await == [1, 1]).await;
    };
    cluster
        .consume(PartitionEnd::Latest, &handler, scenario)
        .await;
    assert_eq!(handler.keys.lock().len(), 0);
}

#[tokio::test]
async fn offset_out_of_range_resumes_at_the_oldest_record() {
    let cluster = TestCluster::start();
    let handler = RecordingHandler::default();
    cluster.write(&["a", "a"]).await;
    let mut config = rdkafka::ClientConfig::new();
    config
        .set("bootstrap.servers", cluster.mock.bootstrap_servers())
        .set("group.id", "group");
    let offsets = [("lines".to_owned(), 0, Offset::Offset(100))]
        .into_iter()
        .collect();
    config
        .create::<BaseConsumer>()
        .unwrap()
        .commit(&offsets, CommitMode::Sync)
        .unwrap();
    let committed = wait_until(async || cluster.committed().await == [2, 0]);
    cluster
        .consume(PartitionEnd::Latest, &handler, committed)
        .await;
    assert_eq!(*handler.keys.lock(), ["a", "a"]);
}

#[tokio::test]
async fn token_provider_errors_are_reported() {
    let mut cluster = TestCluster::start();
    let handler = RecordingHandler::default();
    let tokens = TokenProvider::new(|| Box::pin(async { Err("identity is disabled".into()) }));
    cluster.settings.sasl = Some(SaslMechanism::Token(tokens));
    let reported = wait_until(async || handler.errors.lock().contains("identity is disabled"));
    cluster
        .consume(PartitionEnd::Latest, &handler, reported)
        .await;
}

#[tokio::test]
async fn retries_after_a_timeout_do_not_duplicate() {
    let cluster = TestCluster::start();
    let producer = cluster.producer(|options| options.timeout = Duration::from_millis(50));
    let request = [records("lines", &["a", "a", "b"])];
    cluster.mock.broker_down(1).unwrap();
    for _ in 0..3 {
        assert!(producer.write(&request).await.unwrap_err().is_unreachable());
    }
    cluster.mock.broker_up(1).unwrap();
    // The second round is a new request with the same content.
    for expected in [[2, 1], [4, 2]] {
        wait_until(async || producer.write(&request).await.is_ok()).await;
        assert_eq!(cluster.ends().await, expected);
    }
}

#[tokio::test]
async fn retries_for_a_denied_topic_do_not_duplicate_other_topics() {
    let cluster = TestCluster::start();
    cluster
        .mock
        .topic_error("denied", RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED)
        .unwrap();
    let producer = cluster.producer(|_| {});
    let request = [records("denied", &["a"]), records("lines", &["a"])];
    for _ in 0..3 {
        assert_eq!(
            producer.write(&request).await.unwrap_err().code,
            ErrorCode::TopicAuthorizationFailed
        );
    }
    assert_eq!(cluster.ends().await, [1, 0]);
}

#[tokio::test]
async fn writes_without_permission_for_idempotence() {
    let cluster = TestCluster::start();
    cluster.mock.request_errors(
        RDKafkaApiKey::InitProducerId,
        &[RD_KAFKA_RESP_ERR_CLUSTER_AUTHORIZATION_FAILED; 100],
    );
    cluster.write(&["a"]).await;
    assert_eq!(cluster.ends().await, [1, 0]);
}

#[tokio::test]
async fn record_is_too_large_only_if_it_fills_a_batch() {
    // Batches shrink from 1000 to 500 and 250 bytes.
    for (rejections, expected) in [(2, Ok(())), (3, Err(ErrorCode::MessageSizeTooLarge))] {
        let cluster = TestCluster::start();
        cluster.mock.request_errors(
            RDKafkaApiKey::Produce,
            &vec![RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE; rejections],
        );
        let result = cluster
            .producer(|_| {})
            .write(&[records("lines", &["a"])])
            .await;
        assert_eq!(result.map_err(|error| error.code), expected);
    }
}

#[tokio::test]
async fn uses_the_configured_partitioner() {
    let cluster = TestCluster::start();
    // Java's MurmurHash2 of "foobar" is -790332482, and of "abc" 479470107.
    let producer = cluster.producer(|options| options.partitioner = Partitioner::Murmur2);
    producer
        .write(&[records("lines", &["foobar", "abc", "abc"])])
        .await
        .unwrap();
    assert_eq!(cluster.ends().await, [1, 2]);
    let producer = cluster.producer(|options| {
        options.partitioner = Partitioner::RoundRobin;
        options.acks = RequiredAcks::Leader;
    });
    wait_until(async || {
        producer
            .write(&[records("lines", &["a"; 4])])
            .await
            .unwrap();
        cluster.ends().await.iter().all(|end| *end > 2)
    })
    .await;
}

/// Connects without TLS, and records the brokers.
#[derive(Clone, Debug, Default)]
struct RecordingDialer(Arc<Mutex<Vec<String>>>);

impl BrokerDialer for RecordingDialer {
    fn dial<'a>(
        &'a self,
        broker: &'a str,
    ) -> BoxFuture<'a, Result<Box<dyn BrokerStream>, BoxError>> {
        self.0.lock().push(broker.to_owned());
        Box::pin(async move {
            let stream = tokio::net::TcpStream::connect(broker).await?;
            Ok(Box::new(stream) as Box<dyn BrokerStream>)
        })
    }

    fn has_credentials(&self) -> bool {
        true
    }
}

#[derive(Debug)]
struct TunnelProvider(Arc<BrokerTunnel>);

impl TlsProvider for TunnelProvider {
    fn current(&self) -> Result<Arc<TlsOptions>, BoxError> {
        Ok(Arc::default())
    }

    fn tunnel(&self) -> Option<Arc<BrokerTunnel>> {
        Some(self.0.clone())
    }
}

#[tokio::test]
async fn advertised_brokers_are_reached_through_the_tunnel() {
    let mut cluster = TestCluster::start();
    let advertised = cluster.mock.bootstrap_servers();
    let dialer = RecordingDialer::default();
    let tunnel = Arc::new(BrokerTunnel::new(dialer.clone()));
    cluster.settings.tls = Some(Arc::new(TunnelProvider(tunnel)));
    cluster.settings.brokers = vec![advertised.replace("127.0.0.1", "localhost")];

    cluster.write(&["a", "b", "a"]).await;
    let committed = wait_until(async || cluster.committed().await == [2, 1]);
    cluster
        .consume(
            PartitionEnd::Earliest,
            &RecordingHandler::default(),
            committed,
        )
        .await;
    assert!(dialer.0.lock().contains(&advertised));

    let metadata = ClusterClient::new(cluster.settings.clone())
        .metadata()
        .await
        .unwrap();
    assert!(metadata.by_leader(&partitions()).keys().eq([&advertised]));
}
