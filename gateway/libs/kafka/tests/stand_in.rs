//! Tests the client against a mock broker that validates its requests.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use kafka::{
    ApiKey, ClusterClient, ClusterSettings, KafkaError,
    balance::AssignmentStrategy,
    cluster::{PartitionEnd, PartitionId, TopicSelection},
    compression::{CompressionCodec, CompressionMethod},
    consumer::{self, ConsumerOptions, FetchLimits, RecordHandler, TopicSubscription},
    dial::{Dialer, Stream},
    groups,
    producer::{self, KeyHasher, Partitioner, Producer, ProducerMessage, RequiredAcks},
    records::FetchedRecords,
    sasl::SaslMechanism,
    stand_in::MockBroker,
};
use tokio::{net::TcpStream, time::sleep};
use tokio_util::sync::CancellationToken;

fn settings(broker: &MockBroker) -> ClusterSettings {
    let dialer = Dialer::new(|place| {
        Box::pin(async move {
            let stream = TcpStream::connect(&place).await;
            let stream = stream.map_err(|error| format!("cannot connect to {place}: {error}"));
            Ok(Box::new(stream?) as Stream)
        })
    });
    ClusterSettings {
        brokers: vec![broker.place()],
        client_id: "test".to_owned(),
        dialer,
        sasl: None,
        timeout: Duration::from_secs(10),
        idle_timeout: Duration::from_secs(540),
    }
}

fn producer(broker: &MockBroker, compression: CompressionCodec, acks: RequiredAcks) -> Producer {
    let options = producer::ProducerOptions {
        acks,
        compression: CompressionMethod {
            codec: compression,
            level: None,
        },
        partitioner: Partitioner::Key(KeyHasher::Fnv),
        timeout: Duration::from_secs(5),
        creates_topics: true,
        refresh_interval: Duration::from_secs(600),
        records_max: 2,
    };
    Producer::new(ClusterClient::new(settings(broker)), options)
}

fn message(key: Option<&str>, value: &str) -> ProducerMessage {
    ProducerMessage {
        key: key.map(|key| Bytes::copy_from_slice(key.as_bytes())),
        value: Bytes::copy_from_slice(value.as_bytes()),
        headers: vec![("a".to_owned(), Bytes::from_static(b"b"))],
    }
}

/// Records what a consumer received, by partition.
#[derive(Default)]
struct RecordingHandler {
    values: Mutex<BTreeMap<i32, Vec<String>>>,
    committed: Mutex<BTreeMap<i32, i64>>,
    assigned: Mutex<Vec<usize>>,
}

impl RecordHandler for RecordingHandler {
    fn assigned(&self, member: &str, partitions: &[PartitionId]) {
        assert_eq!(member, "member");
        self.assigned.lock().unwrap().push(partitions.len());
    }

    async fn handle_records(&self, read: Vec<(PartitionId, FetchedRecords)>) {
        let mut values = self.values.lock().unwrap();
        for (partition, read) in read {
            let records = read.records.into_iter();
            let read = records.map(|record| {
                assert_eq!(record.headers, [("a".to_owned(), Bytes::from_static(b"b"))]);
                String::from_utf8(record.value.unwrap().to_vec()).unwrap()
            });
            values.entry(partition.number).or_default().extend(read);
        }
    }

    fn committed(&self, partition: &PartitionId, next: i64) {
        let mut committed = self.committed.lock().unwrap();
        committed.insert(partition.number, next);
    }
}

fn options(topic: &str) -> ConsumerOptions {
    let wanted = topic.to_owned();
    ConsumerOptions {
        group: "group".to_owned(),
        instance: None,
        wanted: TopicSubscription {
            names: None,
            matches: Arc::new(move |name| name == wanted),
        },
        strategies: vec![AssignmentStrategy::Range],
        session_timeout: Duration::from_secs(10),
        heartbeat_interval: Duration::from_millis(50),
        rebalance_timeout: Duration::from_secs(10),
        commit_interval: Duration::from_millis(50),
        initial: PartitionEnd::Earliest,
        fetch: FetchLimits {
            bytes_min: 1,
            wait_max: Duration::from_millis(100),
            bytes_max: 1 << 20,
            partition_bytes_max: 1 << 20,
            rack: String::new(),
        },
    }
}

async fn eventually(what: &str, mut is_so: impl FnMut() -> bool) {
    for _ in 0..6000 {
        if is_so() {
            return;
        }
        sleep(Duration::from_millis(10)).await;
    }
    panic!("timed out waiting for {what}");
}

#[tokio::test]
async fn produced_records_are_consumed_once_and_committed() {
    let broker = MockBroker::start(&[("lines", 2), ("others", 1)]).await;
    // The first record of the second partition was already consumed.
    broker.commit("lines", 1, 1);
    for codec in [
        CompressionCodec::None,
        CompressionCodec::Gzip,
        CompressionCodec::Snappy,
        CompressionCodec::Lz4,
        CompressionCodec::Zstd,
    ] {
        let producer = producer(&broker, codec, RequiredAcks::All);
        // FNV-1a maps "a" to partition 0 and "b" to partition 1.
        let messages = vec![message(Some("a"), "one"), message(Some("b"), "two")];
        producer.write("lines", messages).await.unwrap();
    }
    let (notes, stop) = (RecordingHandler::default(), CancellationToken::new());
    let (cluster, options) = (ClusterClient::new(settings(&broker)), options("lines"));
    let reading = consumer::run(&cluster, &options, &notes, &stop);
    let acting = async {
        let count = |number| {
            let values = notes.values.lock().unwrap();
            values.get(&number).map_or(0, Vec::len)
        };
        eventually("reading", || (count(0), count(1)) == (5, 4)).await;
        broker.rebalance();
        let shared_out = || notes.assigned.lock().unwrap().len() == 2;
        eventually("the rebalance", shared_out).await;
        let late = producer(&broker, CompressionCodec::None, RequiredAcks::None);
        late.write("lines", vec![message(Some("a"), "late")])
            .await
            .unwrap();
        eventually("the late record", || count(0) == 6).await;
        stop.cancel();
    };
    let (ended, ()) = tokio::join!(reading, acting);
    ended.unwrap();
    assert_eq!(broker.committed("lines", 0), Some(6));
    assert_eq!(broker.committed("lines", 1), Some(5));
    assert_eq!(*notes.assigned.lock().unwrap(), [2, 2]);
    let committed = notes.committed.lock().unwrap();
    assert_eq!(*committed, BTreeMap::from([(0, 6), (1, 5)]));
    assert_eq!(broker.requests(ApiKey::LeaveGroup).len(), 1);
}

#[tokio::test]
async fn produce_request_matches_wire_format() {
    let broker = MockBroker::start(&[("t", 1)]).await;
    let producer = producer(&broker, CompressionCodec::None, RequiredAcks::Leader);
    producer.write("t", vec![message(None, "v")]).await.unwrap();
    let [request] = &broker.requests(ApiKey::Produce)[..] else {
        panic!("expected one request");
    };
    let (head, batch) = request.split_at(49);
    #[rustfmt::skip]
    let expected = [
        &[0, 0, 0, 7][..],                      // Produce, version 7
        &request[4..8],                         // its number
        b"\0\x04test",                          // the client
        b"\xff\xff",                            // no transaction
        &[0, 1], &[0, 0, 0x13, 0x88],           // one acknowledgement within 5000 ms
        &[0, 0, 0, 1], b"\0\x01t",              // one topic
        &[0, 0, 0, 1], &[0, 0, 0, 0],           // its partition 0
    ].concat();
    let length = expected.len();
    assert_eq!(request[..length], expected, "{head:?}");
    let batch_length = u32::from_be_bytes(request[length..length + 4].try_into().unwrap());
    let batch = [&head[length + 4..], batch].concat();
    assert_eq!(batch.len(), batch_length as usize);
    assert_eq!(batch[..8], [0; 8], "base offset");
    assert_eq!(batch[16], 2, "batch format version");
    assert_eq!(batch[21..27], [0; 6], "no compression, one record");
    assert_eq!(batch[43..57], [0xff; 14], "no producer ID or sequence");
    assert_eq!(
        batch[57..],
        *b"\0\0\0\x01\x16\0\0\0\x01\x02v\x02\x02a\x02b",
        "the record"
    );
}

#[tokio::test]
async fn authenticates_each_connection() {
    let broker = MockBroker::start(&[("t", 1)]).await;
    broker.admit("me", "secret");
    let cluster = |password: &str| {
        let sasl = SaslMechanism::Plain {
            user: "me".to_owned(),
            password: password.to_owned(),
        };
        ClusterClient::new(ClusterSettings {
            sasl: Some(sasl),
            ..settings(&broker)
        })
    };
    let metadata = cluster("secret").metadata(TopicSelection::All, false).await;
    assert_eq!(metadata.unwrap().topics.len(), 1);
    let refused = cluster("other").metadata(TopicSelection::All, false).await;
    let refused = refused.unwrap_err();
    assert!(
        matches!(refused, KafkaError::Unauthenticated(_)),
        "{refused}"
    );
    assert!(!refused.to_string().contains("other"), "{refused}");
}

#[tokio::test]
async fn lists_groups_and_committed_offsets() {
    let broker = MockBroker::start(&[("t", 2)]).await;
    broker.commit("t", 1, 7);
    let cluster = ClusterClient::new(settings(&broker));
    let client = cluster.client(&broker.place());
    let groups = groups::coordinated_by(&client, |name| name == "group")
        .await
        .unwrap();
    assert_eq!((groups.len(), groups[0].members), (1, 0));
    let partitions = [0, 1].map(|number| PartitionId {
        topic: "t".into(),
        number,
    });
    let committed = groups::committed(&client, "group", &partitions).await;
    let [_, second] = partitions;
    assert_eq!(committed.unwrap(), BTreeMap::from([(second, 7)]));
    assert!(
        groups::coordinated_by(&client, |_| false)
            .await
            .unwrap()
            .is_empty()
    );
}

#[tokio::test]
async fn non_kafka_server_error_has_a_hint() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let place = listener.local_addr().unwrap().to_string();
    let broker = MockBroker::start(&[]).await;
    let cluster = ClusterClient::new(ClusterSettings {
        brokers: vec![place.clone()],
        timeout: Duration::from_secs(2),
        ..settings(&broker)
    });
    let answering = async {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let (mut stream, _) = listener.accept().await.unwrap();
        let _ = stream.read(&mut [0; 1024]).await;
        let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
    };
    let (asked, ()) = tokio::join!(cluster.metadata(TopicSelection::All, false), answering);
    let error = asked.unwrap_err().to_string();
    assert!(error.contains(&place), "{error}");
    assert!(error.contains("whether it requires TLS"), "{error}");
}
