//! Tests of delivery from the intake to a mock backend, on a real WAL.

mod backends;
mod capacity;
mod capped;
pub(super) mod clock;
mod compression;
mod dispatch;
mod idle;
mod latency;
mod named_lines;
mod old_streams;
mod outage;
mod removed;
mod sent_usage;
mod simulation;

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use protos::{
    Signal,
    otlp::{
        ExportLogsServiceRequest, Message,
        logs::v1::{LogRecord, ResourceLogs, ScopeLogs},
    },
};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::{
    DeadLetter, DeadLetterSelection, DeadLetters, DeliverySettings, DeliveryVerdict, Destination,
    ExportRequest, MovedTotals, QueueSender, QueueSettings, QueueSize, RetryCause, RetryPolicy,
    SendFuture,
};
use crate::{
    batch::{
        Batch, BatchContext, Codec, MemoryBudget, MergeSettings, OtlpPayload, Payload, Refusal,
        RefusalKind, Tenant,
    },
    graph::ComponentContext,
    ingest::Intake,
    services::Services,
    telemetry::LogHandle,
};

/// A backend with scripted responses that records what it accepts.
#[derive(Default)]
struct ScriptedBackend {
    verdicts: Mutex<VecDeque<DeliveryVerdict>>,
    /// Requests with more items are too large; 0 is unlimited.
    items_max: u64,
    /// Requests with more items get a retryable error; 0 is unlimited.
    busy_above: u64,
    /// Whether every request gets a retryable error.
    down: AtomicBool,
    /// Records from this number on get no response; 0 disables that.
    stalls_from: AtomicU64,
    /// A tenant that always gets a retryable error.
    refuses: &'static str,
    /// Records that cause the whole request to be rejected.
    bad: Vec<u64>,
    /// Records that cause an internal error.
    breaks: Vec<u64>,
    /// The response to a request that may be a duplicate.
    duplicate_verdict: Option<DeliveryVerdict>,
    requests: Mutex<Vec<ExportRequest>>,
    taken: Mutex<Vec<u64>>,
    in_flight_requests: AtomicUsize,
    in_flight_max: AtomicUsize,
}

impl ScriptedBackend {
    fn with_verdicts(verdicts: impl IntoIterator<Item = DeliveryVerdict>) -> Arc<Self> {
        let verdicts = Mutex::new(verdicts.into_iter().collect());
        Arc::new(Self {
            verdicts,
            ..Self::default()
        })
    }

    /// The accepted records, in order.
    fn taken(&self) -> Vec<u64> {
        self.taken.lock().clone()
    }

    /// All attempts, as the tenant and the record numbers.
    fn attempts(&self) -> Vec<(String, Vec<u64>)> {
        let requests = self.requests.lock();
        requests
            .iter()
            .map(|request| (request.tenant.to_string(), request_numbers(request)))
            .collect()
    }
}

impl Destination for ScriptedBackend {
    fn send(&self, request: ExportRequest) -> SendFuture<'_> {
        Box::pin(async move {
            let now = self.in_flight_requests.fetch_add(1, Ordering::Relaxed) + 1;
            self.in_flight_max.fetch_max(now, Ordering::Relaxed);
            tokio::time::sleep(Duration::from_millis(1)).await;
            self.in_flight_requests.fetch_sub(1, Ordering::Relaxed);

            let refused = !self.refuses.is_empty() && request.tenant.as_str() == self.refuses;
            let refused = refused
                || self.down.load(Ordering::Relaxed)
                || (self.busy_above > 0 && request.items > self.busy_above);
            let too_large = self.items_max > 0 && request.items > self.items_max;
            let numbers = request_numbers(&request);
            let is_bad = numbers.iter().any(|number| self.bad.contains(number));
            let breaks = numbers.iter().any(|number| self.breaks.contains(number));
            let repeated = request.again;
            self.requests.lock().push(request);

            if breaks {
                return DeliveryVerdict::retry(RetryCause::Failed, None, "panic: out of range");
            }
            if repeated && let Some(verdict) = self.duplicate_verdict.clone() {
                return verdict;
            }
            let stalls_from = self.stalls_from.load(Ordering::Relaxed);
            if stalls_from > 0 && numbers.iter().any(|number| *number >= stalls_from) {
                std::future::pending::<()>().await;
            }
            if is_bad {
                return DeliveryVerdict::rejected("invalid", "something in it\nis bad");
            }
            if refused {
                return busy_verdict();
            }
            if too_large {
                return DeliveryVerdict::too_large("too large");
            }

            let verdict = self.verdicts.lock().pop_front();
            let verdict = verdict.unwrap_or(DeliveryVerdict::Delivered);
            if verdict == DeliveryVerdict::Delivered {
                self.taken.lock().extend(numbers);
            }
            verdict
        })
    }
}

/// The numbers of a request's records, which are stored as their timestamps.
fn request_numbers(request: &ExportRequest) -> Vec<u64> {
    let plain = request
        .frame
        .codec
        .decompress(&request.frame.bytes, 1 << 20)
        .unwrap();
    numbers_in(&plain)
}

fn numbers_in(plain: &Bytes) -> Vec<u64> {
    let message = ExportLogsServiceRequest::decode(plain.clone()).unwrap();
    let scopes = message
        .resource_logs
        .into_iter()
        .flat_map(|resource| resource.scope_logs);
    scopes
        .flat_map(|scope| scope.log_records)
        .map(|record| record.time_unix_nano)
        .collect()
}

fn logs(numbers: impl IntoIterator<Item = u64>) -> Bytes {
    let record = |number| LogRecord {
        time_unix_nano: number,
        ..LogRecord::default()
    };
    let log_records = numbers.into_iter().map(record).collect();
    let scope_logs = vec![ScopeLogs {
        log_records,
        ..ScopeLogs::default()
    }];
    let resource_logs = vec![ResourceLogs {
        scope_logs,
        ..ResourceLogs::default()
    }];
    ExportLogsServiceRequest { resource_logs }
        .encode_to_vec()
        .into()
}

struct DeliveryFixture {
    folder: tempfile::TempDir,
    services: Services,
    ctx: ComponentContext,
    sender: Arc<QueueSender>,
    stop: CancellationToken,
    running: Option<JoinHandle<Result<(), wal::Error>>>,
}

impl DeliveryFixture {
    fn new(backend: &Arc<ScriptedBackend>, settings: DeliverySettings) -> Self {
        Self::in_folder(tempfile::tempdir().unwrap(), backend, settings)
    }

    fn in_folder(
        directory: tempfile::TempDir,
        backend: &Arc<ScriptedBackend>,
        settings: DeliverySettings,
    ) -> Self {
        Self::start(directory, wal::Options::new(""), backend, settings)
    }

    /// A rig with these WAL options and a temporary directory.
    fn with(
        options: wal::Options,
        backend: &Arc<ScriptedBackend>,
        settings: DeliverySettings,
    ) -> Self {
        Self::start(tempfile::tempdir().unwrap(), options, backend, settings)
    }

    fn start(
        directory: tempfile::TempDir,
        mut options: wal::Options,
        backend: &Arc<ScriptedBackend>,
        settings: DeliverySettings,
    ) -> Self {
        let services = Services::new(MemoryBudget::new(1 << 30), LogHandle::start());
        options.path = directory.path().to_owned();
        services.open(wal::Wal::open(options).unwrap());
        clock::wait_for(services.wal());
        let ctx = ComponentContext::alone("otelcol.exporter.otlp.x", services.clone());
        let sender = Arc::new(QueueSender::new(ctx.clone(), settings, backend.clone()));
        Self {
            folder: directory,
            services,
            ctx,
            sender,
            stop: CancellationToken::new(),
            running: None,
        }
    }

    fn run(&mut self) {
        let sender = self.sender.clone();
        let stop = self.stop.clone();
        self.running = Some(tokio::spawn(async move { sender.run(stop).await }));
    }

    async fn submit(&self, tenant: &str, body: Bytes, items: u64) -> Result<(), Refusal> {
        self.submit_with(BatchContext::default(), tenant, body, items)
            .await
    }

    async fn submit_with(
        &self,
        context: BatchContext,
        tenant: &str,
        body: Bytes,
        items: u64,
    ) -> Result<(), Refusal> {
        let context = BatchContext {
            tenant: Tenant::new(tenant).unwrap(),
            ..context
        };
        let payload = Payload::Otlp(OtlpPayload::plain(Signal::Logs, items, body));
        let batch = Batch { context, payload };
        Intake::new(&self.ctx)
            .submit(&*self.sender, batch)
            .await
            .map(|_| ())
    }

    fn stats(&self, tenant: &str) -> wal::QueueStats {
        let name = format!("otelcol.exporter.otlp.x/logs/{tenant}");
        let all = self.services.wal().queues();
        let mut found = all.into_iter().filter(|stats| {
            assert!(stats.balances(), "{stats:?}");
            stats.name.ends_with(&name)
        });
        let mut stats = found.next().unwrap();
        found.for_each(|other| stats.add(&other));
        stats
    }

    /// Waits until the queue is empty.
    async fn drained(&self, tenant: &str) -> wal::QueueStats {
        for _ in 0..100_000 {
            let stats = self.stats(tenant);
            if stats.items == 0 {
                return stats;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        panic!("not drained: {:?}", self.stats(tenant));
    }

    /// Stops the sender, closes the WAL and returns its directory.
    async fn end(mut self) -> tempfile::TempDir {
        self.stop.cancel();
        if let Some(running) = self.running.take() {
            running.await.unwrap().unwrap();
        }
        self.services.wal().clone().close();
        self.folder
    }
}

fn settings() -> DeliverySettings {
    DeliverySettings {
        queue: Some(QueueSettings {
            consumers: 4,
            ..QueueSettings::default()
        }),
        retry: RetryPolicy {
            enabled: true,
            initial: Duration::from_secs(5),
            max: Duration::from_secs(30),
            multiplier: 1.5,
            randomization: 0.5,
            max_elapsed: None,
        },
        codec: Codec::Identity,
        context_keys: Vec::new(),
    }
}

fn busy_verdict() -> DeliveryVerdict {
    DeliveryVerdict::retry(RetryCause::Busy, None, "unavailable")
}

#[test]
fn queued_records_are_merged_in_order() {
    clock::run(async {
        let backend = ScriptedBackend::with_verdicts([]);
        let mut rig = DeliveryFixture::new(&backend, settings());
        for number in 0..10 {
            rig.submit("a", logs([2 * number, 2 * number + 1]), 2)
                .await
                .unwrap();
        }
        rig.run();
        let stats = rig.drained("a").await;
        assert_eq!((stats.accepted, stats.delivered), (20, 20));
        let attempts = backend.attempts();
        assert!(
            attempts.len() < 10,
            "requests were not merged: {attempts:?}"
        );
        let all: Vec<u64> = attempts
            .into_iter()
            .flat_map(|(_, numbers)| numbers)
            .collect();
        assert_eq!(all, (0..20).collect::<Vec<_>>());
        rig.end().await;
    });
}

#[test]
fn tenants_that_wait_without_their_data_deliver_it_once() {
    clock::run(async {
        let backend = ScriptedBackend::with_verdicts([]);
        let mut rig = DeliveryFixture::new(&backend, settings());
        for number in 0..60 {
            let body = logs(200 * number..200 * (number + 1));
            rig.submit(&format!("t{}", number % 30), body, 200)
                .await
                .unwrap();
        }
        rig.services.memory().set_limit(1024);
        rig.run();
        for tenant in 0..30 {
            assert_eq!(rig.drained(&format!("t{tenant}")).await.delivered, 400);
        }

        let mut taken = backend.taken();
        taken.sort_unstable();
        assert!(taken.into_iter().eq(0..12_000));
        assert!(backend.in_flight_max.load(Ordering::Relaxed) <= 4 + 16);
        rig.end().await;
    });
}

#[test]
fn retry_keeps_request_bounds_and_starts_with_one_request() {
    clock::run(async {
        let backend = ScriptedBackend::with_verdicts([
            busy_verdict(),
            busy_verdict(),
            busy_verdict(),
            busy_verdict(),
            busy_verdict(),
        ]);
        let merging = Some(MergeSettings {
            items: 2,
            items_max: 2,
            wait_milliseconds: 0,
        });
        let mut rig = DeliveryFixture::new(&backend, settings());
        for number in 0..8 {
            let context = BatchContext {
                merging,
                ..BatchContext::default()
            };
            rig.submit_with(context, "a", logs([number]), 1)
                .await
                .unwrap();
        }

        rig.run();
        let stats = rig.drained("a").await;
        assert_eq!(stats.delivered, 8);

        let attempts = backend.attempts();
        // Four concurrent requests fail, one retry fails, and then each of the four succeeds.
        assert_eq!(attempts.len(), 9, "{attempts:?}");
        let mut bounds: Vec<_> = attempts
            .iter()
            .map(|(_, numbers)| numbers.clone())
            .collect();
        assert_eq!(bounds[4], bounds[5], "the first request is retried first");
        bounds.sort();
        bounds.dedup();
        assert_eq!(
            bounds,
            [[0, 1], [2, 3], [4, 5], [6, 7]],
            "bounds never change"
        );
        rig.end().await;
    });
}

#[test]
fn retry_after_is_honoured() {
    clock::run(async {
        let wait = Duration::from_secs(300);
        let busy = DeliveryVerdict::retry(RetryCause::Busy, Some(wait), "busy");
        let backend = ScriptedBackend::with_verdicts([busy]);
        let mut rig = DeliveryFixture::new(&backend, settings());
        rig.submit("", logs([1]), 1).await.unwrap();
        let started = tokio::time::Instant::now();
        rig.run();
        rig.drained("").await;
        assert!(started.elapsed() >= wait);
        assert_eq!(backend.attempts().len(), 2);
        rig.end().await;
    });
}

#[test]
fn oversized_request_is_split_until_it_fits() {
    clock::run(async {
        let backend = Arc::new(ScriptedBackend {
            items_max: 3,
            ..ScriptedBackend::default()
        });
        let mut rig = DeliveryFixture::new(&backend, settings());
        rig.submit("", logs(0..10), 10).await.unwrap();
        rig.run();
        let stats = rig.drained("").await;
        assert_eq!((stats.delivered, stats.dropped.len()), (10, 0));
        let sent = backend.attempts().into_iter().map(|(_, numbers)| numbers);
        let sent: Vec<u64> = sent
            .filter(|numbers| numbers.len() <= 3)
            .flatten()
            .collect();
        assert_eq!(sent, (0..10).collect::<Vec<_>>());
        rig.end().await;
    });
}

#[test]
fn configured_maximums_hold_on_the_first_attempt() {
    clock::run(async {
        for (items_max, request_bytes_max) in [(100, None), (0, Some(1100))] {
            let backend = ScriptedBackend::with_verdicts([]);
            let mut limited = settings();
            limited.queue = Some(QueueSettings {
                merging: Some(MergeSettings {
                    items_max,
                    ..MergeSettings::NONE
                }),
                request_bytes_max,
                ..QueueSettings::default()
            });
            let mut rig = DeliveryFixture::new(&backend, limited);
            rig.submit("", logs(1..=950), 950).await.unwrap();
            rig.run();
            rig.drained("").await;

            assert_eq!(backend.taken(), Vec::from_iter(1..=950));
            assert!(
                backend
                    .attempts()
                    .iter()
                    .all(|(_, numbers)| numbers.len() <= 100)
            );
            assert_eq!(backend.attempts().len(), 10);
            rig.end().await;
        }
    });
}

#[test]
fn delivered_parts_are_not_resent() {
    clock::run(async {
        let large = DeliveryVerdict::too_large(String::new());
        let backend =
            ScriptedBackend::with_verdicts([large, DeliveryVerdict::Delivered, busy_verdict()]);
        let mut rig = DeliveryFixture::new(&backend, settings());
        rig.submit("", logs(0..100), 100).await.unwrap();
        rig.run();
        assert_eq!(rig.drained("").await.delivered, 100);
        let attempts: Vec<_> = backend
            .attempts()
            .into_iter()
            .map(|(_, numbers)| numbers)
            .collect();
        assert_eq!(attempts.len(), 4, "{attempts:?}");
        assert_eq!(attempts[2], attempts[3]);
        let all = [&attempts[1][..], &attempts[2]].concat();
        assert_eq!(all, (0..100).collect::<Vec<_>>());
        rig.end().await;
    });
}

#[test]
fn rejections_are_counted_by_reason() {
    clock::run(async {
        let invalid = || DeliveryVerdict::rejected("invalid", "bad");
        let backend = ScriptedBackend::with_verdicts([
            invalid(),
            DeliveryVerdict::partial_success(1, "one is bad"),
            DeliveryVerdict::too_large("too large"),
        ]);
        let mut rig = DeliveryFixture::new(&backend, settings());
        rig.run();
        for items in [1, 3, 1] {
            rig.submit("", logs(0..items), items).await.unwrap();
            rig.drained("").await;
        }
        let stats = rig.stats("");
        assert_eq!((stats.accepted, stats.delivered), (5, 2));
        let dropped: Vec<_> = stats
            .dropped
            .iter()
            .map(|(reason, n)| (reason.as_str(), *n))
            .collect();
        let expected = [
            ("dead_lettered:invalid", 1),
            ("dead_lettered:partial_success", 1),
            ("dead_lettered:too_large", 1),
        ];
        assert_eq!(dropped, expected);

        let letters = DeadLetters::new(rig.services.wal().clone());
        assert_eq!(letters.items()[0].1, 3, "the list agrees with the ledger");
        let listed = letters.list(&DeadLetterSelection::default()).await.unwrap();
        let partly_stored = &listed[0].letters[1];
        assert_eq!(
            (partly_stored.items, partly_stored.request_items),
            (1, Some(3))
        );
        assert_eq!(numbers_in(&partly_stored.plain().unwrap()), [0, 1, 2]);
        rig.end().await;
    });
}

#[test]
fn replay_of_a_partly_stored_request_counts_only_its_rejected_items() {
    clock::run(async {
        // The backend also rejects the repeats of the 97 items that it has stored.
        let backend = ScriptedBackend::with_verdicts([
            DeliveryVerdict::partial_success(3, "too old"),
            DeliveryVerdict::partial_success(100, "out of order"),
        ]);
        let mut rig = DeliveryFixture::new(&backend, settings());
        rig.submit("", logs(0..100), 100).await.unwrap();
        rig.run();
        rig.drained("").await;

        let letters = DeadLetters::new(rig.services.wal().clone());
        let all = DeadLetterSelection::default();
        assert_eq!(letters.replay(&all).await.unwrap().items, 3);
        let stats = rig.drained("").await;
        assert_eq!(stats.dropped["dead_lettered:partial_success"], 6);
        assert_eq!(letters.items()[0].1, 3);
        assert_eq!(backend.attempts().len(), 2);
        rig.end().await;
    });
}

#[test]
fn record_of_only_invalid_items_costs_no_more_than_the_budget() {
    clock::run(async {
        let backend = Arc::new(ScriptedBackend {
            bad: (0..1000).collect(),
            ..ScriptedBackend::default()
        });
        let mut rig = DeliveryFixture::new(&backend, settings());
        rig.submit("", logs(0..1000), 1000).await.unwrap();
        rig.submit("", logs([1000]), 1).await.unwrap();
        rig.run();

        let stats = rig.drained("").await;
        assert_eq!(stats.dropped["dead_lettered:invalid"], 1000);
        assert_eq!(backend.taken(), [1000]);
        assert_eq!(backend.attempts().len(), 3 + 2 * 32);
        rig.end().await;
    });
}

#[test]
fn invalid_data_of_one_client_does_not_affect_others() {
    clock::run(async {
        let backend = Arc::new(ScriptedBackend {
            bad: vec![11],
            ..ScriptedBackend::default()
        });
        let mut rig = DeliveryFixture::new(&backend, settings());
        for number in 0..4 {
            let records = [10 * number, 10 * number + 1, 10 * number + 2];
            rig.submit("", logs(records), 3).await.unwrap();
        }

        rig.run();
        let stats = rig.drained("").await;
        let dead = stats.dropped.get("dead_lettered:invalid");
        assert_eq!((stats.delivered, dead), (11, Some(&1)));

        let attempts: Vec<_> = backend
            .attempts()
            .into_iter()
            .map(|(_, numbers)| numbers)
            .collect();
        let expected = [
            vec![0, 1, 2, 10, 11, 12, 20, 21, 22, 30, 31, 32],
            // Halves between records, ...
            vec![0, 1, 2, 10, 11, 12],
            vec![0, 1, 2],
            vec![10, 11, 12],
            // ... and then within the one that fails alone.
            vec![10],
            vec![11, 12],
            vec![11],
            vec![12],
            vec![20, 21, 22, 30, 31, 32],
        ];
        assert_eq!(attempts, expected);
        rig.end().await;
    });
}

#[test]
fn only_invalid_items_become_dead_letters_and_replay_once() {
    clock::run(async {
        let bad = vec![5, 77, 78];
        let backend = Arc::new(ScriptedBackend {
            bad: bad.clone(),
            ..ScriptedBackend::default()
        });
        let mut gzip = settings();
        gzip.codec = Codec::Gzip;
        let mut rig = DeliveryFixture::new(&backend, gzip.clone());
        rig.submit("a", logs(0..50), 50).await.unwrap();
        rig.submit("a", logs(50..100), 50).await.unwrap();
        rig.submit("b", logs(0..5), 5).await.unwrap();
        rig.run();
        let stats = rig.drained("a").await;
        rig.drained("b").await;
        let dead = stats.dropped.get("dead_lettered:invalid");
        assert_eq!((stats.delivered, dead), (97, Some(&3)));
        assert!(
            backend.attempts().len() < 40,
            "{}",
            backend.attempts().len()
        );

        let letters = DeadLetters::new(rig.services.wal().clone());
        let all = DeadLetterSelection::default();
        let listed = letters.list(&all).await.unwrap();
        assert_eq!(
            (listed.len(), &*listed[0].component),
            (1, "otelcol.exporter.otlp.x")
        );
        let items: u64 = listed[0].letters.iter().map(|letter| letter.items).sum();
        let mut found = Vec::new();
        for letter in &listed[0].letters {
            let message = "something in it\\nis bad";
            assert_eq!((&*letter.reason, &*letter.message), ("invalid", message));
            assert_eq!(letter.key.tenant.as_str(), "a");
            found.extend(numbers_in(&letter.plain().unwrap()));
        }
        assert_eq!((items, found), (3, bad));

        // The letters survive a restart and are replayed once to a backend that now accepts them.
        let directory = rig.end().await;
        let backend = ScriptedBackend::with_verdicts([]);
        let mut rig = DeliveryFixture::in_folder(directory, &backend, gzip);
        rig.run();
        let letters = DeadLetters::new(rig.services.wal().clone());
        let other = DeadLetterSelection {
            tenant: Some("b".to_owned()),
            ..DeadLetterSelection::default()
        };
        assert_eq!(
            letters.replay(&other).await.unwrap(),
            MovedTotals::default()
        );
        let one = letters.list(&all).await.unwrap()[0].letters[1].id();
        let one = DeadLetterSelection {
            ids: [one].into(),
            ..DeadLetterSelection::default()
        };
        let first = letters.replay(&one).await;
        let again = letters.replay(&one).await;
        assert!(first.unwrap().letters == 1 && again.unwrap().letters == 0);
        letters.replay(&all).await.unwrap();
        let stats = rig.drained("a").await;
        assert_eq!((stats.accepted, stats.delivered), (103, 100));
        let mut sent: Vec<u64> = backend
            .attempts()
            .into_iter()
            .flat_map(|(_, n)| n)
            .collect();
        sent.sort_unstable();
        assert_eq!(sent, [5, 77, 78]);
        assert!(letters.list(&all).await.unwrap().is_empty());
        rig.end().await;
    });
}

#[test]
fn removed_dead_letters_stay_removed() {
    clock::run(async {
        let backend = Arc::new(ScriptedBackend {
            bad: (0..6).collect(),
            ..ScriptedBackend::default()
        });
        let mut rig = DeliveryFixture::new(&backend, settings());
        for number in 0..6 {
            rig.submit("a", logs([number]), 1).await.unwrap();
        }
        rig.run();
        rig.drained("a").await;

        let letters = DeadLetters::new(rig.services.wal().clone());
        let listed = letters.list(&DeadLetterSelection::default()).await.unwrap();
        let ids: Vec<_> = listed[0].letters.iter().map(DeadLetter::id).collect();
        assert_eq!(ids.len(), 6);

        let some = DeadLetterSelection {
            ids: [ids[1].clone(), ids[4].clone()].into(),
            ..DeadLetterSelection::default()
        };
        let moved = MovedTotals {
            letters: 2,
            items: 2,
        };
        assert_eq!(letters.remove(&some).await.unwrap(), moved);

        let directory = rig.end().await;
        let rig = DeliveryFixture::in_folder(directory, &backend, settings());
        let letters = DeadLetters::new(rig.services.wal().clone());
        let listed = letters.list(&DeadLetterSelection::default()).await.unwrap();
        let mut remaining: Vec<_> = listed[0].letters.iter().map(DeadLetter::id).collect();
        let mut expected = [&ids[0], &ids[2], &ids[3], &ids[5]].map(String::clone);
        remaining.sort();
        expected.sort();
        assert_eq!(remaining, expected);
        rig.end().await;
    });
}

#[test]
fn bisection_resumes_after_a_retryable_failure() {
    clock::run(async {
        let invalid = || DeliveryVerdict::rejected("invalid", "bad");
        // The request is rejected. Its first half is accepted; the second is retried and then rejected.
        let backend = ScriptedBackend::with_verdicts([
            invalid(),
            DeliveryVerdict::Delivered,
            busy_verdict(),
            invalid(),
            invalid(),
            invalid(),
        ]);
        let mut rig = DeliveryFixture::new(&backend, settings());
        rig.submit("", logs(0..4), 4).await.unwrap();
        rig.run();
        let stats = rig.drained("").await;
        let dead = stats.dropped.get("dead_lettered:invalid");
        assert_eq!((stats.delivered, dead), (2, Some(&2)));
        let attempts: Vec<_> = backend.attempts().into_iter().map(|(_, n)| n).collect();
        let expected = [&[0, 1, 2, 3][..], &[0, 1], &[2, 3], &[2, 3], &[2], &[3]];
        assert_eq!(attempts, expected);
        rig.end().await;
    });
}

#[test]
fn throttled_stream_does_not_delay_others() {
    clock::run(async {
        let delay = Some(Duration::from_secs(10));
        let throttled = DeliveryVerdict::retry(RetryCause::Throttled, delay, "too many lines");
        let backend = ScriptedBackend::with_verdicts([throttled]);
        let mut rig = DeliveryFixture::new(&backend, settings());
        clock::wait_for(rig.services.wal());
        rig.run();

        rig.submit("", logs([1, 2]), 2).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;

        let mut other_stream = ExportLogsServiceRequest::decode(logs([3])).unwrap();
        let resource = other_stream.resource_logs[0]
            .resource
            .insert(Default::default());
        resource
            .attributes
            .push(protos::otlp::common::v1::KeyValue {
                key: "service.name".to_owned(),
                ..Default::default()
            });
        rig.submit("", other_stream.encode_to_vec().into(), 1)
            .await
            .unwrap();

        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(backend.taken(), [3], "{:?}", backend.attempts());
        assert_eq!(rig.drained("").await.delivered, 3);
        assert_eq!(backend.taken(), [3, 1, 2]);
        rig.end().await;
    });
}

#[test]
fn invalid_credentials_never_drop_data() {
    clock::run(async {
        let refused = || DeliveryVerdict::denied("who are you?");
        let backend = ScriptedBackend::with_verdicts(std::iter::repeat_with(refused).take(10));
        let mut bounded = settings();
        bounded.retry.max_elapsed = Some(Duration::from_secs(60));
        let mut rig = DeliveryFixture::new(&backend, bounded);
        rig.submit("", logs([1]), 1).await.unwrap();
        rig.run();
        let stats = rig.drained("").await;
        assert_eq!((stats.delivered, stats.dropped.len()), (1, 0));
        assert_eq!(backend.attempts().len(), 11);
        rig.end().await;
    });
}

#[test]
fn existing_queue_is_delivered_when_queueing_is_disabled() {
    clock::run(async {
        let mut rig = DeliveryFixture::new(&ScriptedBackend::with_verdicts([]), settings());
        rig.submit("a", logs([1]), 1).await.unwrap();
        let directory = {
            rig.run();
            rig.stop.cancel();
            rig.end().await
        };
        let backend = ScriptedBackend::with_verdicts([]);
        let mut direct = settings();
        direct.queue = None;
        let mut rig = DeliveryFixture::in_folder(directory, &backend, direct);
        rig.run();
        rig.drained("a").await;
        rig.end().await;
    });
}

#[test]
fn data_is_dropped_only_if_retry_settings_allow() {
    clock::run(async {
        let endless =
            || ScriptedBackend::with_verdicts(std::iter::repeat_with(busy_verdict).take(10_000));
        let mut bounded = settings();
        bounded.retry.max_elapsed = Some(Duration::from_secs(60));
        let mut once = settings();
        once.retry.enabled = false;
        for (settings, reason) in [(bounded, "max_elapsed_time"), (once, "retry_disabled")] {
            let mut rig = DeliveryFixture::new(&endless(), settings);
            rig.submit("", logs([1]), 1).await.unwrap();
            rig.run();
            let stats = rig.drained("").await;
            assert_eq!(stats.dropped.get(reason), Some(&1), "{stats:?}");
            rig.end().await;
        }
    });
}

#[test]
fn failing_tenant_does_not_block_others() {
    clock::run(async {
        let backend = Arc::new(ScriptedBackend {
            refuses: "noisy",
            ..ScriptedBackend::default()
        });
        let mut rig = DeliveryFixture::new(&backend, settings());
        rig.run();
        rig.submit("noisy", logs([1]), 1).await.unwrap();
        while backend.attempts().is_empty() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        for number in 0..5 {
            rig.submit("quiet", logs([number]), 1).await.unwrap();
        }
        rig.drained("quiet").await;
        assert_eq!(rig.stats("noisy").items, 1);
        rig.end().await;
    });
}

#[test]
fn queued_data_survives_a_restart() {
    clock::run(async {
        let backend =
            ScriptedBackend::with_verdicts(std::iter::repeat_with(busy_verdict).take(1000));
        let mut rig = DeliveryFixture::new(&backend, settings());
        rig.run();
        rig.submit("a", logs([7, 8]), 2).await.unwrap();
        while backend.attempts().is_empty() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let directory = rig.end().await;
        let backend = ScriptedBackend::with_verdicts([]);
        let mut rig = DeliveryFixture::in_folder(directory, &backend, settings());
        assert_eq!(rig.stats("a").items, 2);
        rig.run();
        rig.drained("a").await;
        assert_eq!(backend.attempts(), [("a".to_owned(), vec![7, 8])]);
        rig.end().await;
    });
}

#[test]
fn full_queue_applies_backpressure() {
    clock::run(async {
        let mut bounded = settings();
        bounded.queue.as_mut().unwrap().size = QueueSize::Requests(2);
        let mut rig = DeliveryFixture::new(&ScriptedBackend::with_verdicts([]), bounded);
        for number in 0..2 {
            rig.submit("", logs([number]), 1).await.unwrap();
        }
        let refusal = rig.submit("", logs([2]), 1).await.unwrap_err();
        assert!(refusal.is_retryable());
        assert_eq!(refusal.reason, "queue_full");
        rig.run();
        rig.drained("").await;
        rig.submit("", logs([2]), 1).await.unwrap();
        assert_eq!(rig.drained("").await.delivered, 3);
        rig.end().await;
    });
}

#[test]
fn without_a_queue_the_client_gets_the_backend_response() {
    clock::run(async {
        let wait = Duration::from_secs(9);
        let backend = ScriptedBackend::with_verdicts([
            DeliveryVerdict::Delivered,
            DeliveryVerdict::retry(RetryCause::Busy, Some(wait), "busy"),
            DeliveryVerdict::rejected("invalid", "bad"),
        ]);
        let mut direct = settings();
        direct.queue = None;
        direct.codec = Codec::Gzip;
        let rig = DeliveryFixture::new(&backend, direct);
        rig.submit("", logs([1]), 1).await.unwrap();
        let busy = rig.submit("", logs([2]), 1).await.unwrap_err();
        assert_eq!(busy.kind, RefusalKind::Unavailable { retry_after: wait });
        let bad = rig.submit("", logs([3]), 1).await.unwrap_err();
        assert_eq!((bad.kind, &*bad.message), (RefusalKind::Invalid, "bad"));
        let requests = backend.requests.lock().clone();
        assert!(
            requests
                .iter()
                .all(|request| request.frame.codec == Codec::Gzip)
        );
        rig.end().await;
    });
}

#[test]
fn frame_in_the_destination_codec_is_not_recompressed() {
    clock::run(async {
        let mut gzip = settings();
        gzip.codec = Codec::Gzip;
        let backend = ScriptedBackend::with_verdicts([]);
        let mut rig = DeliveryFixture::new(&backend, gzip);
        let plain = logs(0..5);
        let bytes = Codec::Gzip.compress_at(&plain, 9);
        let frame = crate::batch::OtlpFrame {
            codec: Codec::Gzip,
            bytes,
            plain_length: plain.len() as u64,
        };
        let payload = Payload::Otlp(OtlpPayload::new(Signal::Logs, 5, frame.clone(), None));
        let batch = Batch {
            context: BatchContext::default(),
            payload,
        };
        Intake::new(&rig.ctx)
            .submit(&*rig.sender, batch)
            .await
            .unwrap();
        rig.run();
        rig.drained("").await;
        assert_eq!(backend.requests.lock()[0].frame, frame);
        rig.end().await;
    });
}

#[test]
fn waiting_for_a_permit_loses_no_record() {
    clock::run(async {
        // Three consumers share two permits and merge nothing, so building a request is often cancelled
        // while it holds a record.
        let backend = ScriptedBackend::with_verdicts([]);
        let mut narrow = settings();
        narrow.queue.as_mut().unwrap().consumers = 2;
        let mut rig = DeliveryFixture::new(&backend, narrow);
        let tenants = ["a", "b", "c"];
        for number in 0..300 {
            let merging = Some(MergeSettings {
                items: 9,
                items_max: 1,
                wait_milliseconds: 0,
            });
            let context = BatchContext {
                merging,
                ..BatchContext::default()
            };
            let tenant = tenants[number as usize % 3];
            rig.submit_with(context, tenant, logs([number]), 1)
                .await
                .unwrap();
        }
        rig.run();
        for tenant in tenants {
            let stats = rig.drained(tenant).await;
            assert_eq!((stats.accepted, stats.delivered), (100, 100));
        }
        rig.end().await;
    });
}

#[tokio::test]
async fn tenant_limit_refuses_only_new_tenants() {
    let rig = DeliveryFixture::new(&ScriptedBackend::with_verdicts([]), settings());
    rig.submit("real", logs([1]), 1).await.unwrap();
    rig.sender.fill(&Tenant::new("invented").unwrap());
    let refusal = rig.submit("new", logs([2]), 1).await.unwrap_err();
    assert_eq!(
        (refusal.reason, refusal.is_retryable()),
        ("too_many_tenants", true)
    );
    rig.submit("real", logs([3]), 1).await.unwrap();
    rig.end().await;
}

#[test]
fn log_backlog_is_sent_concurrently_only_if_its_timestamps_are_close() {
    clock::run(async {
        for (seconds_apart, concurrency) in [(1, 4), (3600, 1)] {
            let backend = ScriptedBackend::with_verdicts([]);
            let mut settings = settings();
            settings.queue.as_mut().unwrap().merging = Some(MergeSettings::NONE);
            let rig = DeliveryFixture::new(&backend, settings.clone());
            for number in 1..=8 {
                let time = number * seconds_apart * 1_000_000_000;
                rig.submit("a", logs([time]), 1).await.unwrap();
            }
            let mut rig = DeliveryFixture::in_folder(rig.end().await, &backend, settings);
            clock::wait_for(rig.services.wal());
            rig.run();
            assert_eq!(rig.drained("a").await.delivered, 8);
            assert_eq!(backend.in_flight_max.load(Ordering::Relaxed), concurrency);
            rig.end().await;
        }
    });
}

#[test]
fn dropping_parked_data_of_a_queue_without_any_changes_nothing() {
    use crate::delivery::{QueueAdmin, QueueOperation, QueueOperationError, QueueSelector};

    clock::run(async {
        let rig = DeliveryFixture::new(&ScriptedBackend::with_verdicts([]), settings());
        let submitted = rig
            .submit_with(BatchContext::default(), "", logs([1]), 1)
            .await;
        submitted.unwrap();

        let admin = QueueAdmin::new(&rig.services);
        let mut selector = QueueSelector {
            parked: Some(true),
            ..QueueSelector::default()
        };
        let dropped = admin.apply(&selector, &QueueOperation::Drop).await;
        assert!(dropped.unwrap().is_empty());
        assert_eq!(admin.list(&QueueSelector::default())[0].stats.items, 1);

        selector.tenant = Some("unknown".to_owned());
        let dropped = admin.apply(&selector, &QueueOperation::Drop).await;
        assert!(matches!(dropped, Err(QueueOperationError::NoMatch)));
        rig.end().await;
    });
}
