//! For each kind of backend, valid items are stored and invalid ones become dead letters, under
//! arbitrary merging, lost responses and crashes.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use http::{HeaderMap, StatusCode};
use protos::{
    loki,
    otlp::{
        ExportTraceServiceRequest,
        trace::v1::{ResourceSpans, ScopeSpans, Span},
    },
    prometheus::{LabelSet, SeriesWriter, Version, series},
};
use rand::{
    Rng, SeedableRng,
    rngs::StdRng,
    seq::{IndexedRandom, SliceRandom},
};
use tokio::time::Instant;

use super::{outage::until, *};
use crate::{
    batch::QueueKey,
    delivery::{
        PayloadFamily,
        classify::{
            self,
            remote_write::{ResponseClass, WriteResponse},
        },
    },
};

/// Backends, modelled on their source code.
#[derive(Clone, Copy, Debug, PartialEq)]
enum BackendKind {
    /// Stores the valid samples and names the first one that is out of order.
    Mimir,
    /// Rolls back.
    Prometheus,
    /// Stores the valid samples and reports a conflict.
    Thanos,
    /// Stores the valid samples and reports their number.
    RemoteWrite2,
    /// Parses all labels first, and otherwise stores the valid lines.
    Loki,
    /// Validates all IDs first.
    Tempo,
}

/// A sample, line or span with a unique number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct TestItem {
    number: u32,
    series: u32,
    time: i64,
    fault: ItemFault,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ItemFault {
    None,
    /// It is out of order.
    Late,
    /// Its whole series is rejected.
    Series,
    /// It is invalid.
    Own,
}

struct BackendModel {
    kind: BackendKind,
    /// One in this many responses is lost, and one in this many requests must be retried; 0 is
    /// none.
    failure_period: u32,
    latency: Duration,
    state: Mutex<BackendState>,
}

struct BackendState {
    random: StdRng,
    /// When each item was stored.
    arrived: BTreeMap<u32, Instant>,
    newest: HashMap<u32, (i64, u32)>,
    stored: BTreeSet<u32>,
    requests: usize,
}

impl BackendKind {
    const ALL: [Self; 6] = [
        Self::Mimir,
        Self::Prometheus,
        Self::Thanos,
        Self::RemoteWrite2,
        Self::Loki,
        Self::Tempo,
    ];

    fn family(self) -> PayloadFamily {
        match self {
            Self::Loki => PayloadFamily::Loki,
            Self::Tempo => PayloadFamily::Otlp,
            _ => PayloadFamily::Prometheus,
        }
    }

    fn signal(self) -> crate::batch::Signal {
        match self {
            Self::Loki => Signal::Logs.into(),
            Self::Tempo => Signal::Traces.into(),
            _ => Signal::Metrics.into(),
        }
    }

    /// The faults that this backend rejects.
    fn faults(self) -> &'static [ItemFault] {
        match self {
            Self::Mimir => &[ItemFault::Late, ItemFault::Series],
            Self::Prometheus | Self::Thanos | Self::RemoteWrite2 => &[ItemFault::Late],
            Self::Loki => &[ItemFault::Series, ItemFault::Own],
            Self::Tempo => &[ItemFault::Own],
        }
    }

    fn encode(self, items: &[TestItem]) -> Bytes {
        match self {
            Self::Loki => {
                let mut writer = loki::Writer::default();
                for item in items {
                    let line = match item.fault {
                        ItemFault::Own => format!("{} {}", item.number, "x".repeat(100)),
                        _ => item.number.to_string(),
                    };
                    writer.entry(item.time, &line, std::iter::empty());
                    writer.end_stream(&match item.fault {
                        ItemFault::Series => format!("{{a.b=\"{}\"}}", item.series),
                        _ => format!("{{job=\"{}\"}}", item.series),
                    });
                }
                writer.finish().0.into()
            }
            Self::Tempo => {
                let span = |item: &TestItem| Span {
                    trace_id: vec![1; if item.fault == ItemFault::Own { 8 } else { 16 }],
                    span_id: vec![1; 8],
                    name: item.number.to_string(),
                    ..Span::default()
                };
                let scope_spans = vec![ScopeSpans {
                    spans: items.iter().map(span).collect(),
                    ..ScopeSpans::default()
                }];
                let resource_spans = vec![ResourceSpans {
                    scope_spans,
                    ..ResourceSpans::default()
                }];
                let request = ExportTraceServiceRequest { resource_spans };
                request.encode_to_vec().into()
            }
            _ => {
                let mut writer = SeriesWriter::new();
                for item in items {
                    let mut labels = LabelSet::new();
                    let name = if item.fault == ItemFault::Series {
                        "above"
                    } else {
                        "s"
                    };
                    labels.push("__name__", name);
                    labels.push("n", &item.series.to_string());
                    let mut encoded = Vec::new();
                    labels.encode(&mut encoded).unwrap();
                    writer.sample(&encoded, f64::from(item.number), item.time, None);
                }
                writer.take().0.into()
            }
        }
    }

    /// The numbers of the items in a request.
    fn numbers(self, body: &Bytes) -> Vec<u32> {
        match self {
            Self::Loki => {
                let entries = loki::streams(body).flat_map(|stream| stream.entries());
                let number = |line: &[u8]| {
                    let text = std::str::from_utf8(line).unwrap();
                    text.split(' ').next().unwrap().parse().unwrap()
                };
                entries.map(|entry| number(entry.line())).collect()
            }
            Self::Tempo => {
                let request = ExportTraceServiceRequest::decode(body.clone()).unwrap();
                let resources = request.resource_spans.into_iter();
                let scopes = resources.flat_map(|resource| resource.scope_spans);
                let spans = scopes.flat_map(|scope| scope.spans);
                spans.map(|span| span.name.parse().unwrap()).collect()
            }
            _ => {
                let samples = series(body).flat_map(|series| series.samples());
                samples.map(|sample| sample.value as u32).collect()
            }
        }
    }
}

impl BackendModel {
    /// Processes a request, and returns the status, the error message and the number of written
    /// samples.
    fn ingest(&self, state: &mut BackendState, items: &[TestItem]) -> (u16, String, Option<usize>) {
        let mut newest = state.newest.clone();
        let mut stored = Vec::new();
        let mut refused: Option<String> = None;
        let is_late = |item: &TestItem, newest: &HashMap<u32, (i64, u32)>| {
            let last = newest.get(&item.series);
            last.is_some_and(|(time, number)| {
                item.time < *time || item.time == *time && item.number != *number
            })
        };

        for item in items {
            let fault = match self.kind {
                BackendKind::Mimir if item.fault == ItemFault::Series => Some(
                    "user=a: per-user series limit of 9 exceeded (err-mimir-max-series-per-user)"
                        .to_owned(),
                ),
                BackendKind::Mimir if is_late(item, &newest) => Some(format!(
                    "user=a: ... (err-mimir-sample-out-of-order). The affected sample has timestamp \
                     {} and is from series s{{n=\"{}\"}}",
                    humantime::format_rfc3339_millis(
                        std::time::UNIX_EPOCH + Duration::from_millis(item.time as u64)
                    ),
                    item.series
                )),
                BackendKind::Thanos if is_late(item, &newest) => Some("conflict".to_owned()),
                BackendKind::RemoteWrite2 if is_late(item, &newest) => {
                    Some("out of order sample for series ...".to_owned())
                }
                BackendKind::Prometheus if is_late(item, &newest) => {
                    // A sample that is far behind its series is outside the out-of-order window.
                    let is_far_behind = newest[&item.series].0 - item.time > 300_000;
                    let message = if is_far_behind {
                        "too old sample"
                    } else {
                        "out of order sample"
                    };
                    return (400, message.to_owned(), None);
                }
                BackendKind::Loki if item.fault == ItemFault::Series => {
                    return (400, "couldn't parse labels: 1:2".to_owned(), None);
                }
                BackendKind::Loki if item.fault == ItemFault::Own => {
                    Some("max entry size '50' bytes exceeded for stream".to_owned())
                }
                BackendKind::Tempo if item.fault == ItemFault::Own => {
                    return (
                        400,
                        "trace ids must be 128 bit, received 64 bits".to_owned(),
                        None,
                    );
                }
                _ => None,
            };

            match fault {
                Some(fault) => drop(refused.get_or_insert(fault)),
                None => {
                    stored.push(item.number);
                    newest.insert(item.series, (item.time, item.number));
                }
            }
        }

        let written = stored.len();
        state.newest = newest;
        let now = Instant::now();
        state
            .arrived
            .extend(stored.iter().map(|number| (*number, now)));
        state.stored.extend(stored);

        let status = if self.kind == BackendKind::Thanos {
            409
        } else {
            400
        };
        match refused {
            Some(message) => (status, message, Some(written)),
            None => (204, String::new(), Some(written)),
        }
    }

    fn verdict(
        &self,
        items: &[TestItem],
        (status, message, written): (u16, String, Option<usize>),
    ) -> DeliveryVerdict {
        let status = StatusCode::from_u16(status).unwrap();
        let mut headers = HeaderMap::new();
        let signal = match self.kind {
            BackendKind::Loki => Signal::Logs,
            BackendKind::Tempo => Signal::Traces,
            _ => {
                let sent = match self.kind {
                    BackendKind::RemoteWrite2 => Version::V2,
                    _ => Version::V1,
                };
                if let Some(written) = written.filter(|_| sent == Version::V2) {
                    let name = "x-prometheus-remote-write-samples-written";
                    headers.insert(name, written.into());
                }
                let response = WriteResponse {
                    sent,
                    items: items.len() as u64,
                    status,
                    headers,
                    body: message.into(),
                    retries_429: true,
                };
                let ResponseClass::Known(verdict) = response.classify() else {
                    panic!("remote write 2.0 is supported");
                };
                return verdict;
            }
        };
        classify::http(signal, status, &headers, message.as_bytes())
    }
}

/// All items by number.
type All = Arc<BTreeMap<u32, TestItem>>;

/// A backend with all items and the number of valid ones.
struct RuleBackend(BackendModel, All, usize);

impl Destination for RuleBackend {
    fn send(&self, request: ExportRequest) -> SendFuture<'_> {
        Box::pin(async move {
            let Self(model, all, _) = self;
            tokio::time::sleep(model.latency).await;
            let codec = request.frame.codec;
            let plain = codec.decompress(&request.frame.bytes, 1 << 20).unwrap();
            let numbers = model.kind.numbers(&plain);
            let items: Vec<TestItem> = numbers.iter().map(|number| all[number]).collect();
            assert_eq!(items.len() as u64, request.items);
            let mut state = model.state.lock();
            state.requests += 1;
            let mut happens =
                || model.failure_period > 0 && state.random.random_ratio(1, model.failure_period);
            let is_busy = happens();
            let is_lost = happens();
            let after = None;
            let message = "trouble".to_owned();
            if is_busy {
                return DeliveryVerdict::retry(RetryCause::Busy, after, message);
            }
            let response = model.ingest(&mut state, &items);
            if is_lost {
                DeliveryVerdict::unanswered(message)
            } else {
                model.verdict(&items, response)
            }
        })
    }
}

/// Requests of several clients, each with its own series, including invalid items.
fn random_requests(kind: BackendKind, random: &mut StdRng) -> Vec<Vec<TestItem>> {
    let mut number = 0;
    let mut requests = Vec::new();
    let clients = random.random_range(1..6);
    let bad = random.random_range(0..8);
    for client in 0..clients {
        let first = client * 100;
        let is_bad = random.random_bool(0.4);
        let mut own = Vec::new();
        for moment in 1..random.random_range(2..8) {
            let series = first..first + random.random_range(1..12);
            let item = |series: u32| {
                number += 1;
                let fault = kind.faults().choose(random).copied().unwrap();
                let is_bad = is_bad && series % 10 < bad && fault != ItemFault::Late;
                TestItem {
                    number,
                    series: if is_bad { series + 50 } else { series },
                    time: 1000 * i64::from(moment),
                    fault: if is_bad { fault } else { ItemFault::None },
                }
            };
            own.push(series.map(item).collect::<Vec<_>>());
        }

        // The last request holds samples that are older than the first.
        if is_bad && kind.faults().contains(&ItemFault::Late) {
            let late = (first..first + bad).filter(|series| {
                let mut items = own.iter().flatten();
                items.any(|item: &TestItem| item.series == *series)
            });
            let late: Vec<TestItem> = late
                .map(|series| {
                    number += 1;
                    let time = 1;
                    let fault = ItemFault::Late;
                    TestItem {
                        number,
                        series,
                        time,
                        fault,
                    }
                })
                .collect();
            own.push(late);
        }
        requests.extend(own.into_iter().filter(|items| !items.is_empty()));
    }

    // Each client's requests stay in order.
    let mut order: Vec<u32> = requests.iter().map(|items| items[0].series / 100).collect();
    order.shuffle(random);
    let mut by_client: HashMap<u32, std::collections::VecDeque<Vec<TestItem>>> = HashMap::new();
    for items in requests {
        by_client
            .entry(items[0].series / 100)
            .or_default()
            .push_back(items);
    }

    let next = |client: u32| {
        by_client
            .get_mut(&client)
            .and_then(std::collections::VecDeque::pop_front)
    };
    order.into_iter().filter_map(next).collect()
}

impl RuleBackend {
    fn new(
        kind: BackendKind,
        requests: &[Vec<TestItem>],
        failure_period: u32,
        latency: Duration,
    ) -> Arc<Self> {
        let items = requests.iter().flatten();
        let all: All = Arc::new(items.map(|item| (item.number, *item)).collect());
        let state = BackendState {
            random: StdRng::seed_from_u64(u64::from(failure_period)),
            arrived: BTreeMap::new(),
            newest: HashMap::new(),
            stored: BTreeSet::new(),
            requests: 0,
        };
        let model = BackendModel {
            kind,
            failure_period,
            latency,
            state: Mutex::new(state),
        };
        let good = all
            .values()
            .filter(|item| item.fault == ItemFault::None)
            .count();
        Arc::new(Self(model, all, good))
    }

    /// Whether all valid items are stored.
    fn has_all(&self) -> bool {
        self.0.state.lock().stored.len() >= self.2
    }
}

/// One run of a gateway with one sender.
struct GatewayRun {
    services: Services,
    sender: Arc<QueueSender>,
    running: JoinHandle<Result<(), wal::Error>>,
    kind: BackendKind,
}

impl GatewayRun {
    fn begin(
        directory: &std::path::Path,
        backend: &Arc<RuleBackend>,
        settings: DeliverySettings,
    ) -> Self {
        Self::with(directory, backend.0.kind, backend.clone(), settings)
    }

    fn with(
        directory: &std::path::Path,
        kind: BackendKind,
        backend: Arc<dyn Destination>,
        settings: DeliverySettings,
    ) -> Self {
        let services = Services::new(MemoryBudget::new(1 << 30), LogHandle::unstarted());
        let wal = wal::Wal::open(wal::Options::new(directory)).unwrap();
        clock::wait_for(&wal);
        services.open(wal);
        let ctx = ComponentContext::alone("a.b.c", services.clone());
        let name = ctx.id().clone();
        let sender = QueueSender::for_family(kind.family(), name, ctx, settings, backend);
        let sender = Arc::new(sender);
        let running = {
            let sender = sender.clone();
            let stop = CancellationToken::new();
            tokio::spawn(async move { sender.run(stop).await })
        };
        Self {
            services,
            sender,
            running,
            kind,
        }
    }

    /// Queues a client's request.
    async fn ingest(&self, items: &[TestItem]) {
        let key = QueueKey {
            signal: self.kind.signal(),
            tenant: Tenant::default(),
        };
        let body = self.kind.encode(items);
        let staged = self.sender.stage_body(key, body, items.len() as u64).await;
        let append = |(queue, record): (wal::Queue, _)| wal::Append {
            queues: (&queue).into(),
            record,
        };
        let appends = staged.unwrap().appends.into_iter().map(append);
        let wal = self.services.wal();
        wal.commit(appends.collect()).await.unwrap();
    }

    /// The queue's counters.
    fn stats(&self) -> wal::QueueStats {
        let mut queues = self.services.wal().queues().into_iter();
        queues
            .find(|stats| stats.name.starts_with("a.b.c/"))
            .unwrap()
    }

    async fn end(self) {
        self.running.abort();
        let _ = self.running.await;
        self.services.wal().clone().close();
    }
}

/// The outcome of one scenario.
struct ScenarioOutcome {
    stats: wal::QueueStats,
    /// The items in dead letters that hold only rejected items, and those in any dead letter.
    rejected: BTreeSet<u32>,
    kept: BTreeSet<u32>,
    stored: BTreeSet<u32>,
    all: All,
    /// The items of the client requests that have an invalid item.
    beside_invalid: BTreeSet<u32>,
    requests: usize,
}

impl ScenarioOutcome {
    /// The valid items that became dead letters with the invalid ones of their client's request. That
    /// may happen only after the 32 halvings of the budget, with two requests each.
    fn past_budget(&self) -> BTreeSet<u32> {
        if self.requests > 2 * 32 {
            &(&self.rejected & &self.beside_invalid) - &self.stored
        } else {
            BTreeSet::new()
        }
    }
}

/// Delivers random requests with this many crashes.
async fn run_scenario(
    kind: BackendKind,
    seed: u64,
    failure_period: u32,
    crashes: u32,
) -> ScenarioOutcome {
    let mut random = StdRng::seed_from_u64(seed);
    let requests = random_requests(kind, &mut random);
    let backend = RuleBackend::new(kind, &requests, failure_period, Duration::from_millis(2));
    let directory = tempfile::tempdir().unwrap();

    let mut waiting = requests.iter();
    for _ in 0..crashes {
        let gateway = GatewayRun::begin(directory.path(), &backend, settings());
        let share = random.random_range(1..20);
        for items in waiting.by_ref().take(share) {
            gateway.ingest(items).await;
            if random.random_bool(0.3) {
                tokio::time::sleep(Duration::from_millis(random.random_range(0..30))).await;
            }
        }
        gateway.end().await;
    }

    let gateway = GatewayRun::begin(directory.path(), &backend, settings());
    for items in waiting {
        gateway.ingest(items).await;
        // Varies which requests are merged.
        if random.random_bool(0.2) {
            tokio::time::sleep(Duration::from_millis(random.random_range(0..100))).await;
        }
    }
    // A run of lost responses can park data.
    until("all queues are empty", || {
        let mut queues = gateway.services.wal().iter_queues();
        queues.all(|queue| queue.items == 0 || QueueKey::parse(&queue.name).is_none())
    })
    .await;

    let letters = DeadLetters::new(gateway.services.wal().clone());
    let destination = letters.list(&DeadLetterSelection::default()).await.unwrap();
    let letters = || destination.iter().flat_map(|listed| &listed.letters);
    let numbers = |letter: &DeadLetter| kind.numbers(&letter.plain().unwrap());
    let kept = letters().flat_map(numbers).collect();
    let exact =
        letters().filter(|letter| letter.request_items.is_none() && letter.reason != "replayed");
    let rejected = exact.flat_map(numbers).collect();
    let stats = gateway.stats();
    let all = backend.1.clone();
    gateway.end().await;

    let state = backend.0.state.lock();
    let requests_max = 100 + 5 * requests.len();
    assert!(
        state.requests <= requests_max,
        "{kind:?} {seed}: {} requests",
        state.requests
    );
    let has_invalid =
        |items: &&Vec<TestItem>| items.iter().any(|item| item.fault != ItemFault::None);
    let beside_invalid = requests.iter().filter(has_invalid).flatten();
    ScenarioOutcome {
        beside_invalid: beside_invalid.map(|item| item.number).collect(),
        requests: state.requests,
        stats,
        rejected,
        kept,
        stored: state.stored.clone(),
        all,
    }
}

fn items_with_fault(all: &All, is_bad: impl Fn(ItemFault) -> bool) -> BTreeSet<u32> {
    let items = all.values().filter(|item| is_bad(item.fault));
    items.map(|item| item.number).collect()
}

#[test]
fn valid_items_are_stored_and_invalid_ones_dead_lettered() {
    clock::run(async {
        for seed in 0..12 {
            for kind in BackendKind::ALL {
                let outcome = run_scenario(kind, seed, 0, 0).await;
                let ScenarioOutcome { stats, all, .. } = &outcome;
                let context = format!("{kind:?} {seed}: {stats:?}");
                let good = items_with_fault(all, |fault| fault == ItemFault::None);
                let bad = items_with_fault(all, |fault| fault != ItemFault::None);
                assert!(outcome.kept.is_superset(&bad), "{context}");
                assert_eq!(outcome.stored, &good - &outcome.past_budget(), "{context}");

                // These two neither name nor count the samples that they reject.
                if matches!(kind, BackendKind::Mimir | BackendKind::Thanos) {
                    assert_eq!(stats.delivered, (all.len() - outcome.kept.len()) as u64);
                } else {
                    assert_eq!(stats.delivered, outcome.stored.len() as u64, "{context}");
                }
            }
        }
    });
}

#[test]
fn valid_items_survive_lost_responses_and_crashes() {
    clock::run(async {
        for seed in 100..106 {
            for kind in BackendKind::ALL {
                let outcome = run_scenario(kind, seed, 12, seed as u32 % 3).await;
                let ScenarioOutcome { stats, all, .. } = &outcome;
                let good = items_with_fault(all, |fault| fault == ItemFault::None);
                let bad = items_with_fault(all, |fault| fault != ItemFault::None);
                let expected = &good - &outcome.past_budget();
                assert_eq!(&expected - &outcome.stored, [].into(), "{kind:?} {seed}");
                assert_eq!(&bad - &outcome.kept, [].into(), "{kind:?} {seed}");
                assert!(
                    stats.balances() && stats.items == 0,
                    "{kind:?} {seed}: {stats:?}"
                );
            }
        }
    });
}

#[test]
fn stored_lines_are_not_resent_when_loki_names_the_rejected_one() {
    let line = |number| TestItem {
        number,
        series: 0,
        time: i64::from(number),
        fault: if number == 5 {
            ItemFault::Own
        } else {
            ItemFault::None
        },
    };
    let requests = [Vec::from_iter((0..10).map(line))];

    clock::run(async {
        let backend = RuleBackend::new(BackendKind::Loki, &requests, 0, Duration::ZERO);
        let directory = tempfile::tempdir().unwrap();
        let gateway = GatewayRun::begin(directory.path(), &backend, settings());
        gateway.ingest(&requests[0]).await;
        until("the queue is empty", || gateway.stats().items == 0).await;

        assert_eq!(gateway.stats().delivered, 9);
        assert_eq!(backend.0.state.lock().requests, 1);
        gateway.end().await;
    });
}

#[test]
fn sample_outside_the_window_does_not_expire_other_series() {
    let sample = |number, series, time, fault| TestItem {
        number,
        series,
        time,
        fault,
    };
    let valid = (1..=20).map(|series| sample(series, series, 1000, ItemFault::None));
    let requests = [
        vec![sample(0, 0, 600_000, ItemFault::None)],
        valid
            .chain([sample(21, 0, 2000, ItemFault::Late)])
            .collect(),
    ];

    clock::run(async {
        let backend = RuleBackend::new(BackendKind::Prometheus, &requests, 0, Duration::ZERO);
        let directory = tempfile::tempdir().unwrap();
        let gateway = GatewayRun::begin(directory.path(), &backend, settings());
        for items in &requests {
            gateway.ingest(items).await;
            until("the queue is empty", || gateway.stats().items == 0).await;
        }

        assert!(backend.has_all());
        gateway.end().await;
    });
}

/// Scrapes of two targets with 500 series each, of which 77 collide. The second target's samples are
/// older, and have this many distinct timestamps.
fn colliding_scrapes(timestamps: u32) -> Vec<Vec<TestItem>> {
    let scrape = |scrape: u32| -> Vec<TestItem> {
        let (round, is_second) = (scrape / 2 + 1, scrape % 2 == 1);
        let sample = |index: u32| {
            let collides = index % 25 == 7 || (300..360).contains(&index);
            let (series, offset, fault) = match (is_second, collides) {
                (false, _) => (index, 500, ItemFault::None),
                (true, true) => (index, index * timestamps / 500, ItemFault::Late),
                (true, false) => (500 + index, index * timestamps / 500, ItemFault::None),
            };
            TestItem {
                number: scrape * 500 + index,
                series,
                time: i64::from(1000 * round + offset),
                fault,
            }
        };
        (0..500).map(sample).collect()
    };
    (0..4).map(scrape).collect()
}

#[test]
fn colliding_series_cost_other_series_no_samples() {
    for timestamps in [1, 10] {
        let mut requests = colliding_scrapes(timestamps);
        // A scrape that is entirely stale uses up the halving budget.
        let stale = requests[0].iter().map(|item| TestItem {
            number: 10_000 + item.number,
            time: 1,
            fault: ItemFault::Late,
            ..*item
        });
        let stale = stale.collect();
        requests.insert(1, stale);

        clock::run(async {
            let backend = RuleBackend::new(BackendKind::Prometheus, &requests, 0, Duration::ZERO);
            let directory = tempfile::tempdir().unwrap();
            let gateway = GatewayRun::begin(directory.path(), &backend, settings());
            for items in &requests {
                gateway.ingest(items).await;
                until("the queue is empty", || gateway.stats().items == 0).await;
            }

            let valid = items_with_fault(&backend.1, |fault| fault == ItemFault::None);
            let missing = &valid - &backend.0.state.lock().stored;
            assert_eq!(missing.len(), 0, "{timestamps} timestamps");
            assert_eq!(gateway.stats().delivered, valid.len() as u64);
            gateway.end().await;
        });
    }
}

#[test]
fn backlog_outside_the_window_is_searched_only_once() {
    let scrape = |round: u32| -> Vec<TestItem> {
        let (time, fault) = match round {
            0 => (600_000, ItemFault::None),
            _ => (round.into(), ItemFault::Late),
        };
        (0..500)
            .map(|series| TestItem {
                number: round * 500 + series,
                series,
                time,
                fault,
            })
            .collect()
    };
    let requests: Vec<_> = (0..8).map(scrape).collect();

    clock::run(async {
        let backend = RuleBackend::new(BackendKind::Prometheus, &requests, 0, Duration::ZERO);
        let directory = tempfile::tempdir().unwrap();
        let gateway = GatewayRun::begin(directory.path(), &backend, settings());
        for items in &requests {
            gateway.ingest(items).await;
            until("the queue is empty", || gateway.stats().items == 0).await;
        }

        let sent = backend.0.state.lock().requests;
        assert!(sent < 250, "{sent}");
        gateway.end().await;
    });
}

/// How long a backend with 30 ms latency takes to store the valid items of a backlog in which `bad`
/// origins are always rejected.
async fn time_backlog_delivery(kind: BackendKind, bad: u32) -> Duration {
    const REQUESTS: u32 = 130;
    const ITEMS: u32 = 200;
    let fault = *kind.faults().last().unwrap();
    let item = |request: u32, series: u32| {
        let is_bad = series < bad;
        TestItem {
            number: request * ITEMS + series,
            series,
            // Out-of-order samples all have the same timestamp.
            time: if is_bad {
                1000
            } else {
                1000 * i64::from(request + 1)
            },
            fault: if is_bad && (fault != ItemFault::Late || request > 0) {
                fault
            } else {
                ItemFault::None
            },
        }
    };
    let request = |request: u32| (0..ITEMS).map(|series| item(request, series)).collect();
    let requests: Vec<Vec<TestItem>> = (0..REQUESTS).map(request).collect();

    let backend = RuleBackend::new(kind, &requests, 0, Duration::from_millis(30));
    let mut settings = settings();
    settings.queue.as_mut().unwrap().merging = Some(MergeSettings {
        items: u64::from(ITEMS),
        items_max: u64::from(ITEMS),
        wait_milliseconds: 0,
    });
    let directory = tempfile::tempdir().unwrap();
    let gateway = GatewayRun::begin(directory.path(), &backend, settings);

    let start = Instant::now();
    for items in &requests {
        gateway.ingest(items).await;
    }
    until("all valid items are stored", || backend.has_all()).await;
    let elapsed = start.elapsed();
    gateway.end().await;
    elapsed
}

#[test]
fn rejected_items_cost_no_time_or_one_more_request() {
    clock::run(async {
        // Mimir and Loki store the valid items. Tempo stores none, so they are sent once more.
        for (kind, round_trips) in [
            (BackendKind::Mimir, 1),
            (BackendKind::Loki, 1),
            (BackendKind::Tempo, 2),
        ] {
            let without = time_backlog_delivery(kind, 0).await;
            let with = time_backlog_delivery(kind, 2).await;
            println!("{kind:?}: {with:?}, and {without:?} without");
            assert!(
                with < without * round_trips * 11 / 10,
                "{kind:?}: {with:?}, and {without:?} without"
            );
        }
    });
}

#[test]
fn tenant_above_its_series_limit_does_not_lag() {
    clock::run(async {
        const SERIES: u32 = 2000;
        let scrape = |scrape: u32| {
            let item = |series: u32| TestItem {
                number: scrape * SERIES + series,
                series,
                time: 1000 * i64::from(scrape + 1),
                fault: if series % 100 == 7 {
                    ItemFault::Series
                } else {
                    ItemFault::None
                },
            };
            (0..SERIES).map(item).collect::<Vec<_>>()
        };
        let scrapes: Vec<Vec<TestItem>> = (0..8).map(scrape).collect();

        let backend = RuleBackend::new(BackendKind::Mimir, &scrapes, 0, Duration::from_millis(30));
        let directory = tempfile::tempdir().unwrap();
        let gateway = GatewayRun::begin(directory.path(), &backend, settings());

        let mut ingested_at = Vec::new();
        for items in &scrapes {
            ingested_at.push(Instant::now());
            gateway.ingest(items).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        until("the queue is empty", || gateway.stats().items == 0).await;
        let stats = gateway.stats();
        gateway.end().await;

        let state = backend.0.state.lock();
        let lag = |(number, arrived): (&u32, &Instant)| {
            *arrived - ingested_at[(*number / SERIES) as usize]
        };
        let lag = state.arrived.iter().map(lag).max().unwrap();
        assert!(lag < Duration::from_secs(5), "{lag:?}");
        assert_eq!(
            stats.dropped["dead_lettered:series_limit"],
            8 * u64::from(SERIES)
        );
        assert_eq!(state.requests, 8);
    });
}
