//! Tests of outages: the backlog, its effect on other destinations, and catching up.

use std::time::SystemTime;

use crate::{
    batch::{ConsumeFuture, Consumer, RequestMetadata, StagedWrites},
    delivery::{
        CatchUp, OnFull, QueueBudget, Rejection, classify::rejections::RejectionCause, record,
    },
};

use super::*;

const NAME: &str = "otelcol.exporter.otlp.x/logs/a";
const SECOND: &str = "second-queue/otelcol.exporter.otlp.x/logs/a";

/// Sends each record as its own request.
fn unmerged_context() -> BatchContext {
    BatchContext {
        merging: Some(MergeSettings::NONE),
        ..BatchContext::default()
    }
}

/// Queues records that were accepted `age` ago.
async fn pile_up(wal: &wal::Wal, queue: &str, numbers: impl Iterator<Item = u64>, age: Duration) {
    let found = wal.find_queue(queue);
    let queue = found.unwrap_or_else(|| wal.queue(queue, wal::QueueLimits::default()).unwrap());
    let append = |number| {
        let otlp = OtlpPayload::plain(Signal::Logs, 1, logs([number]));
        let mut record = record::encode(
            otlp.frame(),
            1,
            &RequestMetadata::default(),
            &unmerged_context(),
        );
        record.accepted_at = SystemTime::now() - age;
        wal::Append {
            queues: (&queue).into(),
            record,
        }
    };
    wal.commit(numbers.map(append).collect()).await.unwrap();
}

/// Waits on the test's clock until the condition holds.
pub(super) async fn until(description: &str, mut condition: impl FnMut() -> bool) {
    for _ in 0..1_000_000 {
        if condition() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    panic!("timed out waiting until {description}");
}

fn in_order(consumers: usize) -> DeliverySettings {
    let mut settings = settings();
    settings.queue = Some(QueueSettings {
        consumers,
        catch_up: CatchUp::InOrder,
        ..QueueSettings::default()
    });
    settings
}

/// A fan-out to two destinations.
struct FanOut(Arc<QueueSender>, Arc<QueueSender>);

impl Consumer for FanOut {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let mut staged: StagedWrites = self.0.consume(batch.clone()).await?;
            staged.merge(self.1.consume(batch).await?);
            Ok(staged)
        })
    }
}

#[test]
fn long_outage_loses_nothing_and_delays_no_other_destination() {
    clock::run(async {
        const RECORDS: u64 = 360;
        let away = ScriptedBackend::with_verdicts([]);
        let near = ScriptedBackend::with_verdicts([]);
        away.down.store(true, Ordering::Relaxed);
        let mut options = wal::Options::new("");
        options.tail_bytes = 20_000;
        let mut rig = DeliveryFixture::with(options, &away, in_order(1));
        clock::wait_for(rig.services.wal());
        let ctx = ComponentContext::alone("otelcol.exporter.otlp.near", rig.services.clone());
        let other = Arc::new(QueueSender::new(ctx, settings(), near.clone()));
        let both = FanOut(rig.sender.clone(), other.clone());
        let running = other.clone();
        let stop = rig.stop.clone();
        let running = tokio::spawn(async move { running.run(stop).await });
        rig.run();
        let start = tokio::time::Instant::now();
        for number in 0..RECORDS {
            let context = BatchContext {
                tenant: Tenant::new("a").unwrap(),
                ..BatchContext::default()
            };
            let payload = Payload::Otlp(OtlpPayload::plain(Signal::Logs, 1, logs([number])));
            let batch = Batch { context, payload };
            let intake = Intake::new(&rig.ctx);
            intake.submit(&both, batch).await.unwrap();
            until("the other destination has it at once", || {
                near.taken().len() as u64 == number + 1
            })
            .await;
            tokio::time::sleep(Duration::from_secs(10)).await;
        }
        let outage = start.elapsed();
        assert!(outage >= Duration::from_secs(3600));
        let attempts = away.attempts().len() as u64;
        assert!(
            (10..=outage.as_secs() / 15 + 10).contains(&attempts),
            "one attempt per backoff: {attempts} in {outage:?}"
        );
        let wal_stats = rig.services.wal().stats();
        assert!(
            wal_stats.tail_bytes <= 20_000,
            "memory is flat: {wal_stats:?}"
        );
        assert_eq!(rig.stats("a").items, RECORDS);

        away.down.store(false, Ordering::Relaxed);
        let stats = rig.drained("a").await;
        assert_eq!((stats.delivered, stats.dropped.len()), (RECORDS, 0));
        let stored = away.taken();
        assert!(stored.is_sorted(), "out of order: {stored:?}");
        assert_eq!(stored, (0..RECORDS).collect::<Vec<_>>());
        rig.stop.cancel();
        running.await.unwrap().unwrap();
        rig.end().await;
    });
}

#[test]
fn new_data_passes_a_backlog_and_both_survive_a_restart() {
    clock::run(async {
        const BACKLOG: u64 = 3000;
        let backend = ScriptedBackend::with_verdicts([]);
        backend.down.store(true, Ordering::Relaxed);
        let mut rig = DeliveryFixture::new(&backend, settings());
        clock::wait_for(rig.services.wal());
        let wal = rig.services.wal().clone();
        pile_up(&wal, NAME, 0..BACKLOG, Duration::from_secs(300)).await;
        rig.run();
        until("it is tried", || !backend.attempts().is_empty()).await;
        assert!(
            wal.find_queue(SECOND).is_none(),
            "no second queue during the outage"
        );
        backend.down.store(false, Ordering::Relaxed);
        until("the second queue exists", || {
            wal.find_queue(SECOND).is_some()
        })
        .await;
        rig.submit_with(unmerged_context(), "a", logs([BACKLOG]), 1)
            .await
            .unwrap();
        until("the fresh one arrived", || {
            backend.taken().contains(&BACKLOG)
        })
        .await;
        let before = backend.taken().len() as u64;
        assert!(before < BACKLOG / 2, "{before} went before it");

        // Restart while the backlog is being sent.
        drop(wal);
        let directory = rig.end().await;
        let mut rig = DeliveryFixture::in_folder(directory, &backend, settings());
        clock::wait_for(rig.services.wal());
        let left = rig.stats("a");
        assert!(left.items > BACKLOG / 4, "{left:?}");
        rig.run();
        let stats = rig.drained("a").await;
        assert_eq!(
            (stats.accepted, stats.delivered),
            (BACKLOG + 1, BACKLOG + 1)
        );
        let mut stored = backend.taken();
        let sent = stored.len() as u64;
        stored.sort_unstable();
        stored.dedup();
        assert_eq!(stored, (0..=BACKLOG).collect::<Vec<_>>());
        assert!(
            sent <= BACKLOG + 1 + 8,
            "{sent}: only requests in flight may be duplicated"
        );

        // The first queue is empty now, so it takes the new data during the next backlog.
        let wal = rig.services.wal().clone();
        pile_up(&wal, SECOND, 5000..6100, Duration::from_secs(300)).await;
        rig.drained("a").await;
        rig.submit("a", logs([9000]), 1).await.unwrap();
        rig.drained("a").await;
        let first = wal.find_queue(NAME).unwrap().stats().unwrap();
        assert!(first.accepted > BACKLOG, "{first:?}");
        drop(wal);
        rig.end().await;
    });
}

#[test]
fn manual_pause_survives_a_restart() {
    clock::run(async {
        const HOUR: Duration = Duration::from_secs(3600);
        let destination = "otelcol.exporter.otlp.x";
        let mut settings = settings();
        settings.retry.max_elapsed = Some(HOUR / 2);
        let backend = ScriptedBackend::with_verdicts([]);
        backend.down.store(true, Ordering::Relaxed);
        let mut rig = DeliveryFixture::new(&backend, settings.clone());
        rig.services.set_storage(rig.folder.path().to_owned());
        rig.submit("a", logs([1]), 1).await.unwrap();
        rig.run();
        until("it is tried", || !backend.attempts().is_empty()).await;
        let ledger = rig.services.ledger().clone();
        ledger.pause(destination).unwrap();
        rig.submit("a", logs([2]), 1).await.unwrap();
        tokio::time::sleep(HOUR).await;
        assert_eq!(backend.attempts().len(), 1);
        let account = ledger.accounts().pop().unwrap().backlog.unwrap();
        assert!(account.pause.is_some() && account.last_failure.is_none());

        // The paused hour does not count towards `max_elapsed_time`.
        ledger.resume(destination).unwrap();
        until("it is tried again", || backend.attempts().len() > 2).await;
        ledger.pause(destination).unwrap();
        backend.down.store(false, Ordering::Relaxed);
        drop(ledger);
        let mut rig = DeliveryFixture::in_folder(rig.end().await, &backend, settings);
        rig.services.set_storage(rig.folder.path().to_owned());
        let attempts = backend.attempts().len();
        rig.run();
        rig.submit("b", logs([3]), 1).await.unwrap();
        tokio::time::sleep(HOUR).await;
        assert_eq!(backend.attempts().len(), attempts);
        assert_eq!(rig.stats("a").items, 2);

        rig.services.ledger().resume(destination).unwrap();
        assert_eq!(rig.drained("a").await.delivered, 2);
        assert_eq!(rig.drained("b").await.delivered, 1);
        let mut stored = backend.taken();
        stored.sort_unstable();
        assert_eq!(stored, [1, 2, 3]);
        rig.end().await;
    });
}

#[test]
fn new_data_waits_when_order_is_required() {
    clock::run(async {
        let minutes = |minutes: u64| Duration::from_secs(60 * minutes);
        // Either the configuration requires order, or Loki would reject the backlog as too far behind.
        for (settings, age, current, old) in [
            (in_order(4), minutes(5), 1100, 0),
            (settings(), minutes(40), 1100, 0),
            (settings(), minutes(5), 0, 1100),
            (settings(), minutes(5), 3000, 10),
        ] {
            let backend = ScriptedBackend::with_verdicts([]);
            let mut rig = DeliveryFixture::new(&backend, settings);
            // These lines have timestamps, which were old when they arrived.
            let old = 1_000_000_000..1_000_000_000 + old;
            pile_up(rig.services.wal(), NAME, (0..current).chain(old), age).await;
            rig.run();
            until("it flows", || backend.taken().len() > 20).await;
            rig.submit_with(unmerged_context(), "a", logs([9999]), 1)
                .await
                .unwrap();
            rig.drained("a").await;
            let stored = backend.taken();
            let last = stored.iter().position(|number| *number == 9999).unwrap();
            assert!(last + 4 >= stored.len(), "{last} of {}", stored.len());
            assert!(rig.services.wal().find_queue(SECOND).is_none());
            rig.end().await;
        }
    });
}

#[test]
fn fresh_logs_wait_when_the_backlog_would_become_too_old() {
    clock::run(async {
        let backend = ScriptedBackend::with_verdicts([]);
        let mut rig = DeliveryFixture::new(&backend, settings());
        let wal = rig.services.wal().clone();
        pile_up(&wal, NAME, 0..100, Duration::from_secs(31 * 60)).await;
        pile_up(&wal, SECOND, 100..110, Duration::ZERO).await;
        rig.run();
        rig.drained("a").await;
        let stored = backend.taken();
        let fresh = stored.iter().position(|number| *number >= 100).unwrap();
        assert!(fresh >= 100, "{stored:?}");
        drop(wal);
        rig.end().await;
    });
}

#[tokio::test]
async fn drop_oldest_evicts_and_keeps_the_ledger_balanced() {
    let backend = ScriptedBackend::with_verdicts([]);
    backend.down.store(true, Ordering::Relaxed);
    let mut settings = settings();
    settings.queue.as_mut().unwrap().budget = QueueBudget {
        bytes: Some(20_000),
        age: Some(Duration::from_secs(60)),
        on_full: OnFull::DropOldest,
    };
    let rig = DeliveryFixture::new(&backend, settings.clone());
    pile_up(rig.services.wal(), NAME, 0..3, Duration::from_secs(61)).await;
    rig.submit("a", logs([3]), 1).await.unwrap();
    until("the old ones are dropped", || {
        rig.stats("a").dropped.get("budget_age") == Some(&3)
    })
    .await;
    for number in 4..400 {
        rig.submit("a", logs([number]), 1).await.unwrap();
    }
    let stats = rig.stats("a");
    assert!(stats.bytes <= 20_000 && stats.items > 50, "{stats:?}");
    assert!(stats.dropped["budget_bytes"] > 100, "{stats:?}");

    let directory = rig.end().await;
    let mut rig = DeliveryFixture::in_folder(directory, &backend, settings);
    let after = rig.stats("a");
    assert_eq!((after.items, &after.dropped), (stats.items, &stats.dropped));
    backend.down.store(false, Ordering::Relaxed);
    rig.run();
    let stats = rig.drained("a").await;
    let dropped: u64 = stats.dropped.values().sum();
    assert_eq!((stats.accepted, stats.delivered + dropped), (400, 400));
    assert_eq!(backend.taken().last(), Some(&399), "the newest is kept");
    let text = rig.services.metrics().encode().unwrap();
    let row = "corten_ledger_items_total{component=\"otelcol.exporter.otlp.x\",signal=\"logs\",\
               tenant=\"a\",outcome=\"dropped\",reason=\"budget_bytes\"}";
    assert!(text.contains(row), "{text}");
    rig.end().await;
}

#[tokio::test]
async fn full_budget_applies_backpressure_by_default() {
    let age = Duration::from_secs(60);
    for (bytes, age) in [(Some(2000), None), (None, Some(age))] {
        let backend = ScriptedBackend::with_verdicts([]);
        let mut settings = settings();
        settings.queue.as_mut().unwrap().budget = QueueBudget {
            bytes,
            age,
            ..QueueBudget::default()
        };
        let mut rig = DeliveryFixture::new(&backend, settings);
        // Records that are already in the WAL are not subject to admission.
        let old = Duration::from_secs(61);
        pile_up(rig.services.wal(), NAME, 0..20, old).await;
        let refusal = rig.submit("a", logs([20]), 1).await.unwrap_err();
        assert_eq!(
            (refusal.reason, refusal.is_retryable()),
            ("queue_full", true)
        );
        assert!(rig.stats("a").dropped.is_empty());
        rig.run();
        rig.drained("a").await;
        rig.submit("a", logs([20]), 1).await.unwrap();
        assert_eq!(rig.drained("a").await.delivered, 21);
        rig.end().await;
    }
}

#[tokio::test]
async fn crash_redelivers_only_requests_in_flight_and_marks_them() {
    const RECORDS: u64 = 40;
    let backend = ScriptedBackend::with_verdicts([]);
    backend.stalls_from.store(21, Ordering::Relaxed);
    let mut rig = DeliveryFixture::new(&backend, settings());
    for number in 0..RECORDS {
        rig.submit_with(unmerged_context(), "a", logs([number]), 1)
            .await
            .unwrap();
    }
    rig.run();
    let in_flight = || backend.attempts().len() - backend.taken().len();
    until("exactly four requests are in flight", || in_flight() == 4).await;
    // Progress is persisted some milliseconds after the last response.
    let mut persisted = None;
    for _ in 0..300 {
        tokio::time::sleep(Duration::from_millis(200)).await;
        let [inspected, killed] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        copy_wal_files(rig.folder.path(), killed.path());
        copy_wal_files(killed.path(), inspected.path());
        let wal = wal::Wal::open(wal::Options::new(inspected.path())).unwrap();
        let delivered: u64 = wal.queues().iter().map(|queue| queue.delivered).sum();
        wal.close();
        if delivered + 4 >= backend.taken().len() as u64 {
            persisted = Some(killed);
            break;
        }
    }
    let killed = persisted.expect("the progress is never persisted");
    let stored = backend.taken();
    let attempts = backend.attempts();

    let heir = ScriptedBackend::with_verdicts([]);
    let mut after = DeliveryFixture::in_folder(killed, &heir, settings());
    after.run();
    let stats = after.drained("a").await;
    assert_eq!((stats.accepted, stats.delivered), (RECORDS, RECORDS));
    let again = heir.taken();
    let twice: Vec<_> = again.iter().filter(|n| stored.contains(n)).collect();
    assert!(twice.len() <= 4, "{twice:?}");
    let mut all = [stored.clone(), again].concat();
    all.sort_unstable();
    all.dedup();
    assert_eq!(all, (0..RECORDS).collect::<Vec<_>>(), "nothing is lost");
    for request in heir.requests.lock().iter() {
        let number = request_numbers(request)[0];
        let was_sent = attempts.iter().any(|(_, sent)| sent.contains(&number));
        assert!(request.again || !was_sent, "{number}");
    }
    let fresh = |request: &&ExportRequest| !request.again;
    let fresh = heir.requests.lock().iter().filter(fresh).count();
    assert!(fresh >= 10, "{fresh} were not sent before");
    after.end().await;
    rig.stop.cancel();
    // Its requests never finish, so the task is aborted.
    rig.running.take().unwrap().abort();
    rig.services.wal().clone().close();
}

/// Copies the files of an idle WAL, as a kill would leave them.
fn copy_wal_files(from: &std::path::Path, to: &std::path::Path) {
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let path = entry.path();
        let target = to.join(entry.file_name());
        if path.is_dir() {
            std::fs::create_dir_all(&target).unwrap();
            copy_wal_files(&path, &target);
        } else if entry.file_name() != "LOCK" {
            std::fs::copy(&path, &target).unwrap();
        }
    }
}

#[test]
fn request_that_keeps_failing_is_split() {
    clock::run(async {
        // Like a rate limit's burst or a timeout, the error does not mention the size.
        let backend = Arc::new(ScriptedBackend {
            busy_above: 300,
            ..ScriptedBackend::default()
        });
        let mut rig = DeliveryFixture::new(&backend, settings());
        let record = |number| LogRecord {
            time_unix_nano: number,
            severity_text: "x".repeat(1000),
            ..LogRecord::default()
        };
        let scope_logs = vec![ScopeLogs {
            log_records: (0..1000).map(record).collect(),
            ..ScopeLogs::default()
        }];
        let resource_logs = vec![ResourceLogs {
            scope_logs,
            ..ResourceLogs::default()
        }];
        let body = ExportLogsServiceRequest { resource_logs };
        rig.submit("a", body.encode_to_vec().into(), 1000)
            .await
            .unwrap();
        rig.run();
        let stats = rig.drained("a").await;
        assert_eq!((stats.delivered, stats.dropped.len()), (1000, 0));
        assert_eq!(backend.taken(), (0..1000).collect::<Vec<_>>());
        rig.end().await;
    });
}

#[test]
fn small_merged_request_above_a_burst_is_split_between_records() {
    clock::run(async {
        let backend = Arc::new(ScriptedBackend {
            busy_above: 10,
            ..ScriptedBackend::default()
        });
        let mut rig = DeliveryFixture::new(&backend, settings());
        for first in (0..80).step_by(10) {
            rig.submit("a", logs(first..first + 10), 10).await.unwrap();
        }
        rig.run();
        let stats = rig.drained("a").await;
        assert_eq!((stats.delivered, stats.dropped.len()), (80, 0));
        assert_eq!(backend.taken(), (0..80).collect::<Vec<_>>());
        rig.end().await;
    });
}

#[test]
fn zero_retry_after_still_backs_off() {
    clock::run(async {
        let now = || DeliveryVerdict::retry(RetryCause::Busy, Some(Duration::ZERO), "at once");
        let backend = ScriptedBackend::with_verdicts(std::iter::repeat_with(now).take(10));
        let mut rig = DeliveryFixture::new(&backend, settings());
        rig.submit("a", logs([1]), 1).await.unwrap();
        let start = tokio::time::Instant::now();
        rig.run();
        rig.drained("a").await;
        assert!(start.elapsed() > Duration::from_secs(60));
        rig.end().await;
    });
}

#[test]
fn failing_item_is_parked_and_then_dead_lettered_while_the_others_are_delivered() {
    clock::run(async {
        for breaks in [vec![3], vec![2, 3], (0..4).collect()] {
            let backend = Arc::new(ScriptedBackend {
                breaks: breaks.clone(),
                ..ScriptedBackend::default()
            });
            let mut rig = DeliveryFixture::new(&backend, settings());
            clock::wait_for(rig.services.wal());
            rig.submit("a", logs(0..4), 4).await.unwrap();
            for number in 4..400 {
                rig.submit_with(unmerged_context(), "a", logs([number]), 1)
                    .await
                    .unwrap();
            }

            rig.run();
            tokio::time::sleep(Duration::from_secs(100)).await;
            let stats = rig.stats("a");
            let bad = breaks.len() as u64;
            assert_eq!(
                (stats.accepted, stats.delivered, stats.items),
                (400, 400 - bad, bad),
                "{stats:?}"
            );

            let mut stored = backend.taken();
            stored.sort_unstable();
            let good = (0..400).filter(|number| !breaks.contains(number));
            assert_eq!(stored, good.collect::<Vec<_>>());

            let stats = rig.drained("a").await;
            assert_eq!(stats.dropped["dead_lettered:failed"], bad, "{stats:?}");
            rig.end().await;
        }
    });
}

#[test]
fn backend_that_fails_everything_loses_nothing() {
    clock::run(async {
        let failed = || DeliveryVerdict::retry(RetryCause::Failed, None, "HTTP status 500");
        let backend = ScriptedBackend::with_verdicts(std::iter::repeat_with(failed).take(40));
        let mut rig = DeliveryFixture::new(&backend, settings());
        for number in 0..30 {
            rig.submit_with(unmerged_context(), "a", logs([number]), 1)
                .await
                .unwrap();
        }
        rig.run();
        let stats = rig.drained("a").await;
        assert_eq!((stats.delivered, stats.dropped.len()), (30, 0), "{stats:?}");
        assert!(backend.attempts().len() >= 70);
        rig.end().await;
    });
}

#[test]
fn duplicate_after_a_lost_response_is_kept_as_replayed() {
    clock::run(async {
        // The classification that a metrics backend's message would get.
        let stale = |message: &str| {
            DeliveryVerdict::Rejected(Rejection {
                reason: "invalid",
                message: message.into(),
                cause: if message.contains("order") {
                    RejectionCause::Stale
                } else {
                    RejectionCause::Item
                },
                ..Rejection::default()
            })
        };
        let no_response = || DeliveryVerdict::retry(RetryCause::Unanswered, None, "no answer");

        for (message, outcome) in [
            ("out of order sample", "dead_lettered:replayed"),
            ("label name too long", "dead_lettered:invalid"),
        ] {
            let backend = Arc::new(ScriptedBackend {
                verdicts: Mutex::new([no_response()].into()),
                duplicate_verdict: Some(stale(message)),
                ..ScriptedBackend::default()
            });
            let mut rig = DeliveryFixture::new(&backend, settings());
            rig.submit("a", logs([1]), 1).await.unwrap();
            rig.run();
            let stats = rig.drained("a").await;
            assert_eq!(stats.dropped.get(outcome), Some(&1), "{message}: {stats:?}");
            rig.end().await;
        }
    });
}
