//! Handoffs between real WALs, with faults between them.

mod identity;
mod placement;

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, UNIX_EPOCH},
};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{
    HandoffInbox, HandoffPurpose, HandoffSource, HandoffSummary, HandoffTarget, OfferResponse,
    eligibility::is_eligible, source::CHUNK_RECORDS, wire::HandoffChunk,
};
use crate::{
    batch::{MemoryBudget, QueueKey, QueueKind, QueueLocation, Refusal},
    cluster::{HandoverTimes, PeerError},
    delivery::{BackendAddress, EndpointIdentity, EndpointSet, QueueName, record},
    services::Services,
    telemetry::LogHandle,
};

const EXPORTER: &str = "prometheus.remote_write.out";
const QUEUE: &str = "prometheus.remote_write.out/metrics/team";
const OFFER: usize = usize::MAX;
const CHUNK: u64 = CHUNK_RECORDS as u64;

struct TestNode {
    services: Services,
    inbox: HandoffInbox,
    _exporter: Arc<Notify>,
}

impl TestNode {
    fn open(directory: &Path, name: &str) -> Self {
        let services = Services::new(MemoryBudget::new(1 << 30), LogHandle::unstarted());
        let mut options = wal::Options::new(directory.join(name));
        options.budget_bytes = Some(1 << 20);
        services.open(wal::Wal::open(options).unwrap());
        Self {
            inbox: HandoffInbox::new(&services),
            _exporter: services.queues().register(EXPORTER.into()),
            services,
        }
    }

    /// Appends records that were accepted 1, 2, 3... milliseconds after the epoch.
    async fn fill(&self, queue: &str, count: u64) {
        let wal = self.services.wal();
        let create = || wal.queue(queue, wal::QueueLimits::default()).unwrap();
        let queue = wal.find_queue(queue).unwrap_or_else(create);
        let append = |time| wal::Append {
            queues: (&queue).into(),
            record: wal::Record {
                payload: Bytes::from_static(b"data"),
                attributes: Bytes::new(),
                items: 1,
                accepted_at: UNIX_EPOCH + Duration::from_millis(time),
            },
        };
        wal.commit((1..=count).map(append).collect()).await.unwrap();
    }

    fn records(&self, destination: &str) -> Vec<wal::Record> {
        let wal = self.services.wal();
        let mut records = Vec::new();
        for stats in wal.queues() {
            if QueueKey::parse(&stats.name).is_some_and(|(owner, _)| owner == destination) {
                let queue = wal.find_queue(&stats.name).unwrap();
                records.extend(queue.peek(wal::Position::default(), 8 << 20).unwrap().0);
            }
        }
        records
    }

    /// Records a list of endpoints, and returns their queue names.
    fn configure(&self, urls: &[&str]) -> Vec<Arc<str>> {
        let identity = |url: &&str| EndpointIdentity {
            key: (*url).to_owned(),
            is_named: false,
            target: (*url).to_owned(),
        };
        let set = EndpointSet::new(&EXPORTER.into(), urls.iter().map(identity).collect()).unwrap();
        let name = |index| QueueName::Endpoint(set.clone(), index).get(self.services.wal());
        (0..urls.len()).map(name).collect()
    }

    async fn hand_off(&self, target: &FaultyTarget) -> HandoffSummary {
        let source = HandoffSource::new(self.services.wal(), HandoverTimes::default(), target);
        source.run(Duration::MAX).await
    }

    fn set_address(&self, address: BackendAddress) {
        self.services
            .queues()
            .set_address(EXPORTER.into(), address, true);
    }

    /// Hands off as a running node, which knows its configuration.
    async fn leave(&self, purpose: HandoffPurpose, target: &FaultyTarget) -> HandoffSummary {
        let source = HandoffSource::new(self.services.wal(), HandoverTimes::default(), target);
        let handoff = source.of_node(&self.services, purpose).run(Duration::MAX);
        run_paused(self, target, handoff).await
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    None,
    Refuse,
    Unreachable,
    LoseResponse,
    HangAfterCommit,
    RespondSlowly,
}

struct FaultyTarget {
    inboxes: Vec<HandoffInbox>,
    wals: Vec<wal::Wal>,
    /// The fault for the index of a node and the number of a request. Offers have the number [`OFFER`].
    fault: fn(usize, usize) -> Fault,
    requests: AtomicUsize,
    hanging: Notify,
    /// The chunks with records that were sent.
    chunks: Mutex<Vec<HandoffChunk>>,
}

fn faulty_target(nodes: &[&TestNode], fault: fn(usize, usize) -> Fault) -> FaultyTarget {
    FaultyTarget {
        inboxes: nodes.iter().map(|node| node.inbox.clone()).collect(),
        wals: nodes
            .iter()
            .map(|node| node.services.wal().clone())
            .collect(),
        fault,
        requests: AtomicUsize::new(0),
        hanging: Notify::new(),
        chunks: Mutex::default(),
    }
}

impl HandoffTarget for FaultyTarget {
    fn nodes(&self) -> Vec<String> {
        (0..self.inboxes.len())
            .map(|index| index.to_string())
            .collect()
    }

    fn send<'a>(
        &'a self,
        node: &'a str,
        chunk: Bytes,
    ) -> BoxFuture<'a, Result<Option<OfferResponse>, PeerError>> {
        let refused = |message: String| PeerError::Refused(Refusal::unavailable("test", message));
        Box::pin(async move {
            let index: usize = node.parse().unwrap();
            let decoded = HandoffChunk::from_bytes(chunk.clone()).unwrap();
            let number = if decoded.is_offer {
                OFFER
            } else {
                self.chunks.lock().push(decoded);
                self.requests.fetch_add(1, Ordering::Relaxed)
            };
            let fault = (self.fault)(index, number);
            let mut response = None;
            if !matches!(fault, Fault::Refuse | Fault::Unreachable) {
                let stored = self.inboxes[index].receive(chunk).await;
                response = stored.map_err(|error| refused(error.to_string()))?;
            }
            match fault {
                Fault::None => Ok(response),
                Fault::RespondSlowly => {
                    tokio::time::sleep(Duration::from_millis(1500)).await;
                    Ok(response)
                }
                Fault::Refuse => Err(refused("refused".to_owned())),
                Fault::Unreachable | Fault::LoseResponse => {
                    Err(PeerError::Unreachable("no response".to_owned()))
                }
                Fault::HangAfterCommit => {
                    self.hanging.notify_one();
                    std::future::pending().await
                }
            }
        })
    }
}

fn open_nodes<const N: usize>(directory: &Path) -> [TestNode; N] {
    std::array::from_fn(|index| TestNode::open(directory, &index.to_string()))
}

async fn hand_off_paused(source: &TestNode, target: &FaultyTarget) -> HandoffSummary {
    hand_off_within(source, target, Duration::MAX).await
}

async fn hand_off_within(
    source: &TestNode,
    target: &FaultyTarget,
    limit: Duration,
) -> HandoffSummary {
    let handoff = HandoffSource::new(source.services.wal(), HandoverTimes::default(), target);
    run_paused(source, target, handoff.run(limit)).await
}

/// Runs a handoff on the paused clock. The clock advances in small steps and stops while a WAL is
/// busy, so that timeouts do not depend on the load of the host.
async fn run_paused(
    source: &TestNode,
    target: &FaultyTarget,
    handoff: BoxFuture<'_, HandoffSummary>,
) -> HandoffSummary {
    tokio::time::pause();
    let tick = async {
        loop {
            while source.services.wal().is_busy() || target.wals.iter().any(wal::Wal::is_busy) {
                // Tokio does not advance the clock during a blocking task.
                let pause = || std::thread::sleep(Duration::from_micros(50));
                wal::spawn_blocking(pause).await.unwrap();
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    let summary = tokio::select! {
        summary = handoff => summary,
        () = tick => unreachable!(),
    };
    tokio::time::resume();
    summary
}

#[tokio::test]
async fn time_limit_leaves_each_record_on_one_node() {
    let directory = tempfile::tempdir().unwrap();
    let [source, peer] = open_nodes(directory.path());
    for tenant in 0..12 {
        source.fill(&format!("{QUEUE}{tenant}"), 1).await;
    }
    let slow = faulty_target(&[&peer], |_, _| Fault::RespondSlowly);
    let summary = hand_off_within(&source, &slow, Duration::from_secs(10)).await;
    assert!(summary.items > 0 && summary.errors[EXPORTER].contains("timed out"));
    let moved = peer.records(EXPORTER).len() as u64;
    assert_eq!(moved + summary.remaining_items, 12);
}

#[tokio::test]
async fn chunk_with_lost_response_is_stored_once() {
    let directory = tempfile::tempdir().unwrap();
    let [source, peer] = open_nodes(directory.path());
    source.fill(QUEUE, CHUNK + 5).await;
    let lossy = faulty_target(&[&peer], |_, request| match request {
        0 => Fault::LoseResponse,
        _ => Fault::None,
    });
    let summary = source.hand_off(&lossy).await;
    assert_eq!((summary.items, summary.remaining_items), (CHUNK + 5, 0));
    assert_eq!(peer.records(EXPORTER).len(), CHUNK_RECORDS + 5);
}

#[tokio::test]
async fn handoff_resumes_without_duplicates_after_both_sides_crash() {
    let directory = tempfile::tempdir().unwrap();
    let [source, peer] = open_nodes(directory.path());
    source.fill(QUEUE, 3 * CHUNK).await;
    let hanging = faulty_target(&[&peer], |_, request| match request {
        1 => Fault::HangAfterCommit,
        _ => Fault::None,
    });
    tokio::select! {
        summary = source.hand_off(&hanging) => panic!("{summary:?}"),
        () = hanging.hanging.notified() => {}
    }
    for node in [source, peer] {
        node.services.wal().clone().abort();
    }
    let [source, peer] = open_nodes(directory.path());
    let summary = source
        .hand_off(&faulty_target(&[&peer], |_, _| Fault::None))
        .await;
    assert_eq!((summary.items, summary.remaining_items), (2 * CHUNK, 0));
    let times = peer
        .records(EXPORTER)
        .into_iter()
        .map(|record| record.accepted_at);
    assert!(times.eq((1..=3 * CHUNK).map(|time| UNIX_EPOCH + Duration::from_millis(time))));
}

#[tokio::test]
async fn rest_of_a_queue_goes_to_another_node_behind_a_barrier() {
    let directory = tempfile::tempdir().unwrap();
    let [source, one, other] = open_nodes(directory.path());
    source.fill(QUEUE, 2 * CHUNK).await;
    let filling = faulty_target(&[&one, &other], |_, request| match request {
        1 => Fault::Refuse,
        _ => Fault::None,
    });
    assert_eq!(source.hand_off(&filling).await.items, 2 * CHUNK);
    let mut barriers = [one, other].map(|node| {
        let records = node.records(EXPORTER);
        records.iter().map(record::barrier).collect::<Vec<_>>()
    });
    barriers.sort();
    assert_eq!(
        barriers,
        [1, CHUNK + 1].map(|barrier| vec![barrier; CHUNK_RECORDS])
    );
}

#[tokio::test]
async fn unreachable_and_leaving_nodes_are_skipped() {
    let directory = tempfile::tempdir().unwrap();
    let [source, unreachable, leaving, healthy] = open_nodes(directory.path());
    for tenant in 0..12 {
        source.fill(&format!("{QUEUE}{tenant}"), 1).await;
    }
    leaving.inbox.close().await;
    let peers = faulty_target(&[&unreachable, &leaving, &healthy], |node, _| match node {
        0 => Fault::Unreachable,
        _ => Fault::None,
    });
    assert!(hand_off_paused(&source, &peers).await.errors.is_empty());
    assert_eq!(healthy.records(EXPORTER).len(), 12);
}

#[tokio::test]
async fn data_stays_if_the_peer_would_evict_it_or_not_deliver_it() {
    let directory = tempfile::tempdir().unwrap();
    let [source, peer] = open_nodes(directory.path());
    source.fill(QUEUE, 6).await;
    source.fill("loki.write.gone/logs/", 2).await;
    peer.fill(QUEUE, 6).await;
    let limits = wal::QueueLimits {
        records: Some(10),
        policy: wal::Policy::DropOldest,
        ..wal::QueueLimits::default()
    };
    peer.services.wal().queue(QUEUE, limits).unwrap();
    let summary = hand_off_paused(&source, &faulty_target(&[&peer], |_, _| Fault::None)).await;
    assert_eq!((summary.items, summary.remaining_items), (0, 8));
    assert!(summary.errors[EXPORTER].contains("size limit"));
    assert!(summary.errors["loki.write.gone"].contains("is not running"));
    assert_eq!(peer.records(EXPORTER).len(), 6);
}

#[tokio::test]
async fn handoff_leaves_the_peer_space_for_its_own_data() {
    let directory = tempfile::tempdir().unwrap();
    let [source, peer] = open_nodes(directory.path());
    let limits = wal::QueueLimits {
        policy: wal::Policy::DropOldest,
        ..wal::QueueLimits::default()
    };
    let own = peer.services.wal().queue(QUEUE, limits).unwrap();
    own.join_pool(wal::Pool::Destination(EXPORTER.into()))
        .unwrap();
    peer.fill(QUEUE, 6 * CHUNK).await;
    source.fill(QUEUE, 8 * CHUNK).await;
    let summary = hand_off_paused(&source, &faulty_target(&[&peer], |_, _| Fault::None)).await;
    assert!(
        summary.items > 0 && summary.errors[EXPORTER].contains("free space"),
        "{summary:?}"
    );
    peer.fill(QUEUE, CHUNK).await;
    assert_eq!(own.pending_records(), 7 * CHUNK);
}

#[tokio::test]
async fn dead_letters_and_held_data_join_the_queues_of_the_peer() {
    let directory = tempfile::tempdir().unwrap();
    let [source, peer] = open_nodes(directory.path());
    let queues = [
        "dead-letters/loki.write.out",
        "loki.process.lines/logs/team",
    ];
    let _running = peer
        .services
        .queues()
        .register_backlog("loki.process.lines".into());
    for queue in queues {
        source.fill(queue, 3).await;
        peer.fill(queue, 1).await;
    }
    source
        .hand_off(&faulty_target(&[&peer], |_, _| Fault::None))
        .await;
    for queue in queues {
        assert_eq!(
            peer.services
                .wal()
                .find_queue(queue)
                .unwrap()
                .pending_records(),
            4
        );
    }
}

#[tokio::test]
async fn data_follows_its_endpoint_when_queue_names_differ() {
    let directory = tempfile::tempdir().unwrap();
    let [source, peer] = open_nodes(directory.path());
    source.configure(&["http://internal"]);
    source.fill(QUEUE, 3).await;
    peer.configure(&["http://vendor"]);
    let names = peer.configure(&["http://internal", "http://vendor"]);
    assert_eq!(&*names[1], EXPORTER);
    let _running = peer.services.queues().register(names[0].clone());
    source
        .hand_off(&faulty_target(&[&peer], |_, _| Fault::None))
        .await;
    assert_eq!(peer.records(&names[0]).len(), 3);
    assert!(peer.records(EXPORTER).is_empty());
}

#[tokio::test]
async fn shutdown_moves_a_queue_only_to_a_node_with_the_same_backend() {
    let directory = tempfile::tempdir().unwrap();
    let [source, other, other_table, same] = open_nodes(directory.path());
    for (node, url, table) in [
        (&source, "http://a/?password=old", "logs"),
        (&other, "http://b/?password=old", "logs"),
        (&other_table, "http://a/?password=old", "audit"),
        (&same, "http://a/?password=new", "logs"),
    ] {
        node.set_address(BackendAddress::new(
            [url.parse().unwrap()],
            vec![table.to_owned()],
        ));
    }
    source.fill(QUEUE, 5).await;

    for (peer, expected) in [(&other, 0), (&other_table, 0), (&same, 5)] {
        let target = faulty_target(&[peer], |_, _| Fault::None);
        source.leave(HandoffPurpose::Shutdown, &target).await;
        assert_eq!(peer.records(EXPORTER).len(), expected);
        assert_eq!(source.records(EXPORTER).len(), 5 - expected);
    }
}

#[tokio::test]
async fn shutdown_keeps_the_queues_that_belong_to_this_node() {
    const LOGS: &str = "loki.write.out/logs/team";
    let directory = tempfile::tempdir().unwrap();
    let [node] = open_nodes(directory.path());
    let moves = |queue: &str| is_eligible(&node.services, HandoffPurpose::Shutdown, queue);
    assert!(moves(QUEUE) && moves(LOGS));
    for exporter in [
        "m.x/otelcol.exporter.file.out",
        "otelcol.exporter.logfile.out",
    ] {
        node.services
            .queues()
            .set_address(exporter.into(), BackendAddress::default(), true);
        assert!(!moves(&format!("{exporter}/traces/team")));
    }
    assert!(!moves("dead-letters/@team/loki.write.out"));

    node.services.ledger().restore_pauses(directory.path());
    node.services.ledger().pause(EXPORTER).unwrap();
    assert!(!moves(QUEUE));
}

#[tokio::test]
async fn outbox_stays_an_outbox_through_two_handoffs() {
    let directory = tempfile::tempdir().unwrap();
    let [first, second, third] = open_nodes(directory.path());
    let (_, key) = QueueKey::parse(QUEUE).unwrap();
    let outbox = key.queue_name(EXPORTER, QueueLocation::OUTBOX);
    first.fill(QUEUE, 1).await;
    first.fill(&outbox, 2).await;
    second.fill(&outbox, 3).await;

    for (source, receiver) in [(&first, &second), (&second, &third)] {
        let target = faulty_target(&[receiver], |_, _| Fault::None);
        source.hand_off(&target).await;
    }

    let is_outbox = |name: &str| QueueKind::parse(name).location().is_outbox();
    let queues = third.services.wal().iter_queues();
    let mut received: Vec<_> = queues
        .map(|stats| (stats.records, is_outbox(&stats.name)))
        .collect();
    received.sort_unstable();
    assert_eq!(received, [(1, false), (2, true), (3, true)]);
}

#[tokio::test]
async fn restart_moves_only_ordered_metrics_and_state() {
    let directory = tempfile::tempdir().unwrap();
    let [node] = open_nodes(directory.path());
    let address = BackendAddress::from_urls(["http://a".parse().unwrap()]);
    node.services
        .queues()
        .set_address("otelcol.exporter.otlp.unordered".into(), address, false);

    for (queue, expected) in [
        (QUEUE, true),
        ("otelcol.exporter.otlp.x/metrics/", true),
        ("prometheus.aggregate.x/metrics/", true),
        ("otelcol.processor.tail_sampling.x/traces/", true),
        ("otelcol.exporter.otlp.unordered/metrics/", false),
        ("otelcol.exporter.otlp.x/logs/", false),
        ("otelcol.exporter.otlp.x/traces/", false),
        ("pyroscope.write.x/profiles/", false),
        ("loki.write.x/logs/", false),
        ("loki.process.x/logs/", false),
        ("dead-letters/prometheus.remote_write.out", false),
    ] {
        let moves = |purpose| is_eligible(&node.services, purpose, queue);
        assert_eq!(moves(HandoffPurpose::Restart), expected, "{queue}");
        assert!(moves(HandoffPurpose::Decommission), "{queue}");
    }
}
