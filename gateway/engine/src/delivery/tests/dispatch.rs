//! Tests of what may pass a waiting request, and of merging records that are not adjacent.

use std::{collections::BTreeMap, time::SystemTime};

use protos::{loki, prometheus::SeriesWriter};
use tokio::time::{Instant, sleep};

use super::{outage::until, *};
use crate::{
    batch::{OtlpFrame, RequestMetadata},
    delivery::{PayloadFamily, PayloadFormat, QueueName, record},
};

const LOGS: PayloadFormat = PayloadFormat::Otlp(Signal::Logs);
const SECOND: Duration = Duration::from_secs(1);
const NANOSECONDS: u64 = 1_000_000_000;
const RETRY_AFTER: Duration = Duration::from_secs(8);

/// Responds after 100 ms. Items are identified by their timestamps, in seconds.
struct SlowBackend {
    format: PayloadFormat,
    state: Mutex<SlowBackendState>,
}

#[derive(Default)]
struct SlowBackendState {
    /// Each of these fails one request that has the item.
    failures: Vec<u64>,
    /// The request that has this item takes `RETRY_AFTER` longer, and then succeeds or fails.
    slow_item: Option<u64>,
    /// Requests with more items are rate-limited for a second.
    burst: Option<usize>,
    /// The response to such requests instead, which has a delay of `RETRY_AFTER`.
    burst_verdict: Option<DeliveryVerdict>,
    is_down: bool,
    attempts: usize,
    stored: Vec<Vec<u64>>,
    not_before: BTreeMap<u64, Instant>,
    early_retries: usize,
    in_flight: usize,
    in_flight_max: usize,
    bytes_max: u64,
}

impl SlowBackend {
    fn items(&self, body: &Bytes) -> Vec<u64> {
        match self.format {
            PayloadFormat::Prometheus => self
                .format
                .samples(body)
                .iter()
                .map(|sample| sample.time as u64 / 1000)
                .collect(),
            PayloadFormat::Loki => loki::streams(body)
                .flat_map(|stream| stream.entries())
                .map(|line| line.timestamp_nanoseconds() as u64 / NANOSECONDS)
                .collect(),
            _ => numbers_in(body)
                .iter()
                .map(|time| time / NANOSECONDS)
                .collect(),
        }
    }
}

impl Destination for SlowBackend {
    fn send(&self, request: ExportRequest) -> SendFuture<'_> {
        Box::pin(async move {
            let items = self.items(&request.frame.bytes);
            {
                let mut state = self.state.lock();
                let is_early = items
                    .iter()
                    .any(|item| state.not_before.get(item) > Some(&Instant::now()));
                state.early_retries += usize::from(is_early);
                state.attempts += 1;
                state.in_flight += 1;
                state.in_flight_max = state.in_flight_max.max(state.in_flight);
                state.bytes_max = state.bytes_max.max(request.frame.plain_length);
            }
            let slow_item = self
                .state
                .lock()
                .slow_item
                .take_if(|item| items.contains(item));
            if slow_item.is_some() {
                sleep(RETRY_AFTER).await;
            }
            sleep(SECOND / 10).await;

            let mut state = self.state.lock();
            state.in_flight -= 1;
            if let Some(index) = state.failures.iter().position(|item| items.contains(item)) {
                state.failures.remove(index);
                state.not_before.extend(
                    items
                        .iter()
                        .map(|item| (*item, Instant::now() + RETRY_AFTER)),
                );
                return DeliveryVerdict::retry(
                    RetryCause::Unavailable,
                    Some(RETRY_AFTER),
                    "overloaded",
                );
            }
            if state.burst.is_some_and(|burst| items.len() > burst) {
                if let Some(verdict) = state.burst_verdict.clone() {
                    let not_before = |item: &u64| (*item, Instant::now() + RETRY_AFTER);
                    state.not_before.extend(items.iter().map(not_before));
                    return verdict;
                }
                return DeliveryVerdict::retry(RetryCause::Busy, Some(SECOND), "rate limit");
            }
            if state.is_down {
                return busy_verdict();
            }
            state.stored.push(items);
            DeliveryVerdict::Delivered
        })
    }
}

struct DispatchFixture {
    rig: DeliveryFixture,
    backend: Arc<SlowBackend>,
    queue: wal::Queue,
}

impl DispatchFixture {
    fn start(format: PayloadFormat, settings: DeliverySettings, failures: &[u64]) -> Self {
        let state = Mutex::new(SlowBackendState {
            failures: failures.to_vec(),
            ..SlowBackendState::default()
        });
        Self::open(
            tempfile::tempdir().unwrap(),
            Arc::new(SlowBackend { format, state }),
            settings,
        )
    }

    fn open(
        directory: tempfile::TempDir,
        backend: Arc<SlowBackend>,
        settings: DeliverySettings,
    ) -> Self {
        let (family, signal) = match backend.format {
            PayloadFormat::Prometheus => (PayloadFamily::Prometheus, "metrics"),
            PayloadFormat::Loki => (PayloadFamily::Loki, "logs"),
            _ => (PayloadFamily::Otlp, "logs"),
        };
        let mut rig = DeliveryFixture::in_folder(directory, &Arc::default(), settings.clone());
        let name = QueueName::Known(rig.ctx.id().clone());
        rig.sender = Arc::new(QueueSender::for_family(
            family,
            name,
            rig.ctx.clone(),
            settings,
            backend.clone(),
        ));

        let name = format!("{}/{signal}/", rig.ctx.id());
        let queue = rig
            .services
            .wal()
            .queue(&name, wal::QueueLimits::default())
            .unwrap();
        rig.run();
        Self {
            rig,
            backend,
            queue,
        }
    }

    /// Queues one record for each header value, origin and item.
    async fn append(&self, records: impl IntoIterator<Item = (u64, u64, u64)>) {
        let format = self.backend.format;
        let bodies = records
            .into_iter()
            .map(|(header, origin, item)| (header, encode_item(format, origin, item), 1));
        self.append_bodies(bodies).await;
    }

    /// Queues one record for each header value, body and number of items.
    async fn append_bodies(&self, records: impl IntoIterator<Item = (u64, Bytes, u64)>) {
        let append = |(header, bytes, items)| self.to_append(header, bytes, items);
        let appends: Vec<_> = records.into_iter().map(append).collect();
        self.rig.services.wal().commit(appends).await.unwrap();
    }

    fn to_append(&self, header: u64, bytes: Bytes, items: u64) -> wal::Append {
        let frame = OtlpFrame {
            codec: Codec::Identity,
            plain_length: bytes.len() as u64,
            bytes,
        };
        let metadata = RequestMetadata::new([("x-api-key".to_owned(), header.to_string())]);
        wal::Append {
            queues: (&self.queue).into(),
            record: record::encode(&frame, items, &metadata, &BatchContext::default()),
        }
    }

    fn stored(&self) -> Vec<u64> {
        self.backend.state.lock().stored.concat()
    }

    /// Waits for the queue to drain, and returns what the backend has recorded.
    async fn finish(self) -> SlowBackendState {
        until("the queue is empty", || self.queue.pending_records() == 0).await;
        self.rig.end().await;
        let state = std::mem::take(&mut *self.backend.state.lock());
        assert_eq!(state.early_retries, 0);
        state
    }
}

fn encode_item(format: PayloadFormat, origin: u64, item: u64) -> Bytes {
    match format {
        PayloadFormat::Prometheus => {
            let mut writer = SeriesWriter::new();
            writer.sample(
                &[0x0a, 3, 0x0a, 1, b'a' + origin as u8],
                1.0,
                item as i64 * 1000,
                None,
            );
            writer.bytes().to_vec().into()
        }
        PayloadFormat::Loki => {
            let mut writer = loki::Writer::default();
            writer.entry((item * NANOSECONDS) as i64, "line", std::iter::empty());
            writer.end_stream(&format!("{{n=\"{origin}\"}}"));
            writer.finish().0.into()
        }
        _ => logs([item * NANOSECONDS]),
    }
}

/// Batches of up to this many items, with a timeout of 200 ms.
fn batching(consumers: usize, items: u64) -> DeliverySettings {
    let merging = Some(MergeSettings {
        items,
        items_max: items,
        wait_milliseconds: 200,
    });
    DeliverySettings {
        queue: Some(QueueSettings {
            consumers,
            merging,
            ..QueueSettings::default()
        }),
        ..settings()
    }
}

/// Checks that the items 1 to `last` were stored once, and each origin in order.
fn assert_complete_and_ordered(
    state: &SlowBackendState,
    last: u64,
    origin_of: impl Fn(u64) -> u64,
) {
    let mut lists = [state.stored.concat(), (1..=last).collect()];
    for items in &mut lists {
        items.sort_by_key(|item| origin_of(*item));
    }
    assert_eq!(lists[0], lists[1]);
}

#[test]
fn only_data_that_must_stay_behind_a_failed_request_waits() {
    clock::run(async {
        for (format, consumers, passing) in [
            (LOGS, 10, vec![2, 3, 4, 5]),
            (PayloadFormat::Prometheus, 10, vec![2, 4]),
            (PayloadFormat::Loki, 10, vec![2, 4]),
            (LOGS, 1, vec![]),
            (PayloadFormat::Loki, 1, vec![]),
        ] {
            let fixture = DispatchFixture::start(format, batching(consumers, 100), &[1]);
            fixture.append([(0, 1, 1)]).await;
            sleep(SECOND).await;
            fixture
                .append((2..=5).map(|item| (0, item % 2, item)))
                .await;
            sleep(SECOND).await;
            assert_eq!(fixture.stored(), passing, "{format:?} {consumers}");

            let backlog = fixture
                .rig
                .services
                .ledger()
                .accounts()
                .pop()
                .unwrap()
                .backlog
                .unwrap();
            assert_eq!(backlog.last_failure.is_some(), passing.is_empty());
            let state = fixture.finish().await;
            assert_complete_and_ordered(&state, 5, |item| {
                if format == LOGS {
                    passing.contains(&item).into()
                } else {
                    item % 2
                }
            });
        }
    });
}

#[test]
fn newer_data_does_not_make_a_waiting_request_too_old() {
    clock::run(async {
        for format in [LOGS, PayloadFormat::Prometheus] {
            let fixture = DispatchFixture::start(format, batching(10, 1), &[1]);
            fixture.append([(0, 0, 1)]).await;
            sleep(SECOND).await;
            fixture
                .append([(0, 1, 1500), (0, 2, 3000), (0, 3, 1600)])
                .await;
            assert_eq!(
                fixture.finish().await.stored.concat(),
                [1500, 1600, 1, 3000]
            );
        }
    });
}

#[test]
fn probe_after_a_backoff_does_not_make_older_logs_too_old() {
    clock::run(async {
        let fixture = DispatchFixture::start(LOGS, batching(10, 1), &[1; 6]);
        fixture.append([(0, 0, 1), (0, 0, 7200)]).await;
        sleep(6 * RETRY_AFTER).await;
        assert_eq!(fixture.finish().await.stored.concat(), [1, 7200]);
    });
}

#[test]
fn logs_that_are_far_apart_are_never_in_flight_together() {
    clock::run(async {
        for (times, accepts_out_of_order, in_flight) in [
            ([1, 1801, 900], false, 3),
            ([1, 1802, 3603], false, 1),
            ([3603, 1802, 1], false, 1),
            ([1, 1802, 3603], true, 3),
        ] {
            let mut settings = batching(10, 1);
            settings.queue.as_mut().unwrap().accepts_out_of_order = accepts_out_of_order;
            let fixture = DispatchFixture::start(LOGS, settings, &[]);
            // The consumer is running, so these records are not delayed.
            fixture.append([(0, 0, 1)]).await;
            sleep(SECOND).await;
            fixture.append(times.map(|time| (0, 0, time))).await;
            let state = fixture.finish().await;
            assert_eq!(state.in_flight_max, in_flight, "{times:?}");
            assert_eq!(state.stored.len(), 4);
        }
    });
}

#[test]
fn interleaved_headers_are_batched_unless_there_is_one_consumer() {
    clock::run(async {
        for format in [LOGS, PayloadFormat::Prometheus, PayloadFormat::Loki] {
            for (consumers, requests) in [(10, 4), (1, 40)] {
                let fixture = DispatchFixture::start(format, batching(consumers, 100), &[]);
                fixture
                    .append((1..=40).map(|item| (item % 4, item % 4, item)))
                    .await;
                let state = fixture.finish().await;
                assert_eq!(state.attempts, requests, "{format:?}");
                assert_complete_and_ordered(&state, 40, |item| item % 4);
            }
        }
    });
}

#[test]
fn origins_stay_in_order_across_headers_failures_and_outages() {
    clock::run(async {
        for seed in 0..24_u64 {
            let random = |item: u64, salt: u64| {
                xxhash_rust::xxh64::xxh64(&item.to_le_bytes(), 10 * seed + salt)
            };
            let origin_of = |item| random(item, 0) % (3 + seed);
            let format = [PayloadFormat::Prometheus, PayloadFormat::Loki][seed as usize % 2];
            let failures =
                Vec::from_iter((1..=200).filter(|item| random(*item, 1).is_multiple_of(30)));
            let fixture = DispatchFixture::start(format, batching(10, 2 + seed % 7), &failures);
            for step in 0..20 {
                fixture.backend.state.lock().is_down = (5..5 + seed % 12).contains(&step);
                let items = 10 * step + 1..=10 * step + 10;
                fixture
                    .append(items.map(|item| (random(item, 2) % 3, origin_of(item), item)))
                    .await;
                sleep(SECOND).await;
            }
            let wal = fixture.rig.services.wal().clone();
            while wal.iter_queues().any(|queue| queue.records > 0) {
                sleep(SECOND).await;
            }
            assert_complete_and_ordered(&fixture.finish().await, 200, origin_of);
        }
    });
}

#[test]
fn outage_costs_a_few_requests_and_then_one_per_backoff() {
    clock::run(async {
        let fixture = DispatchFixture::start(LOGS, batching(10, 1), &[]);
        fixture.backend.state.lock().is_down = true;
        fixture.append((1..=500).map(|item| (0, 0, item))).await;
        sleep(120 * SECOND).await;
        let attempts = fixture.backend.state.lock().attempts;
        assert!(attempts <= 10 + 5 + 12, "{attempts}");

        fixture.backend.state.lock().is_down = false;
        assert_complete_and_ordered(&fixture.finish().await, 500, |item| item);
    });
}

#[test]
fn crash_does_not_repeat_data_that_passed_a_waiting_request() {
    clock::run(async {
        let fixture = DispatchFixture::start(LOGS, batching(10, 1), &[1]);
        fixture.append((1..=50).map(|item| (0, 0, item))).await;
        sleep(2 * SECOND).await;
        assert_eq!(fixture.stored().len(), 49);

        fixture.rig.running.as_ref().unwrap().abort();
        sleep(RETRY_AFTER).await;
        // A commit also writes the progress, which otherwise takes some milliseconds of real time.
        fixture.append([(0, 0, 51)]).await;
        fixture.rig.services.wal().clone().abort();
        let fixture = DispatchFixture::open(fixture.rig.folder, fixture.backend, batching(10, 1));
        assert_complete_and_ordered(&fixture.finish().await, 51, |item| item);
    });
}

#[test]
fn disabled_retries_drop_a_request_without_a_backoff() {
    clock::run(async {
        let mut settings = batching(1, 1);
        settings.retry.enabled = false;
        let fixture = DispatchFixture::start(LOGS, settings, &[2]);
        fixture.append((1..=3).map(|item| (0, 0, item))).await;
        sleep(SECOND).await;
        assert_eq!(fixture.stored(), [1, 3]);
        assert_eq!(fixture.finish().await.attempts, 3);
    });
}

#[test]
fn loki_backlog_uses_its_shards_and_keeps_streams_in_order() {
    clock::run(async {
        for failures in [&[][..], &[700, 1200]] {
            let mut settings = batching(8, 10_000);
            let queue = settings.queue.as_mut().unwrap();
            queue.merge_bytes_max = 1000;
            queue.request_bytes_max = Some(1000);
            let fixture = DispatchFixture::start(PayloadFormat::Loki, settings, failures);
            fixture
                .append((1..=1600).map(|item| (0, item % 16, item)))
                .await;

            let state = fixture.finish().await;
            assert_eq!(state.in_flight_max, 8);
            assert!(state.bytes_max <= 1000);
            assert_complete_and_ordered(&state, 1600, |item| item % 16);
        }
    });
}

#[test]
fn failed_or_slow_shard_delays_only_its_own_streams() {
    clock::run(async {
        for (failures, slow_item) in [(&[1][..], None), (&[], Some(1)), (&[1], Some(1))] {
            let mut settings = batching(8, 10_000);
            let queue = settings.queue.as_mut().unwrap();
            queue.merge_bytes_max = 200;
            queue.request_bytes_max = Some(200);
            let format = PayloadFormat::Loki;
            let fixture = DispatchFixture::start(format, settings, failures);
            fixture.backend.state.lock().slow_item = slow_item;
            // Every record has a line of every stream, and needs at least three shards.
            for step in 0..5_u64 {
                let items = 16 * step + 1..=16 * step + 16;
                let lines = Vec::from_iter(items.map(|item| encode_item(format, item % 16, item)));
                fixture.append_bodies([(0, format.merge(&lines), 16)]).await;
                sleep(SECOND).await;
            }

            let stored = fixture.stored();
            assert!(stored.len() >= 50, "{stored:?}");
            assert!(stored.iter().all(|item| item % 16 != 1), "{stored:?}");
            assert_complete_and_ordered(&fixture.finish().await, 80, |item| item % 16);
        }
    });
}

#[test]
fn rate_limited_backlog_is_dissolved_while_another_request_hangs() {
    clock::run(async {
        for failures in [&[][..], &[1]] {
            let fixture = DispatchFixture::start(PayloadFormat::Loki, settings(), failures);
            fixture.backend.state.lock().slow_item = Some(1);
            fixture.backend.state.lock().burst = Some(1);
            fixture.append([(0, 0, 1)]).await;
            sleep(SECOND / 2).await;
            fixture.append([(0, 1, 2), (0, 1, 3), (1, 0, 4)]).await;
            sleep(6 * SECOND).await;

            assert_eq!(fixture.stored(), [2, 3]);
            assert_eq!(fixture.finish().await.stored.concat(), [2, 3, 1, 4]);
        }
    });
}

#[test]
fn parts_of_a_rate_limited_request_wait_for_its_delay() {
    clock::run(async {
        let above_burst = DeliveryVerdict::TooLarge {
            after: Some(RETRY_AFTER),
            message: "above the burst".into(),
        };
        let throttled = DeliveryVerdict::retry(RetryCause::Throttled, Some(RETRY_AFTER), "limit");
        // A merged backlog is dissolved after one delay, and a batch is halved twice.
        for (format, settings, verdict, delays) in [
            (LOGS, settings(), &above_burst, 1),
            (LOGS, batching(10, 8), &above_burst, 3),
            (PayloadFormat::Prometheus, batching(10, 8), &above_burst, 3),
            (PayloadFormat::Loki, batching(10, 8), &throttled, 3),
        ] {
            let fixture = DispatchFixture::start(format, settings, &[]);
            fixture.backend.state.lock().burst = Some(2);
            fixture.backend.state.lock().burst_verdict = Some(verdict.clone());
            let started = Instant::now();
            fixture.append((1..=8).map(|item| (0, item, item))).await;

            assert_complete_and_ordered(&fixture.finish().await, 8, |item| item);
            let waited = started.elapsed().as_secs() / RETRY_AFTER.as_secs();
            assert!((1..=delays).contains(&waited), "{format:?}: {waited}");
        }
    });
}

#[test]
fn data_that_passes_a_failed_request_is_limited_by_the_byte_budget() {
    clock::run(async {
        let mut settings = batching(10, 10_000);
        settings.queue.as_mut().unwrap().budget.bytes = Some(1 << 20);
        let fixture = DispatchFixture::start(LOGS, settings, &[1]);
        fixture.append([(0, 0, 1)]).await;
        sleep(SECOND).await;

        let body = logs(vec![2 * NANOSECONDS; 10_000]);
        let passing = (1_usize << 20) / body.len() + 1;
        for _ in 0..=passing {
            fixture.append_bodies([(0, body.clone(), 10_000)]).await;
            sleep(SECOND / 4).await;
        }
        assert_eq!(fixture.stored().len(), passing * 10_000);
        let stored = fixture.finish().await.stored.concat();
        assert_eq!(stored.len(), (passing + 1) * 10_000 + 1);
    });
}

#[test]
fn retry_after_is_honoured_while_other_data_is_parked() {
    clock::run(async {
        let mut failures = vec![1; 8];
        failures.push(100);
        let fixture = DispatchFixture::start(PayloadFormat::Loki, batching(10, 2), &failures);
        fixture.append([(0, 0, 1)]).await;
        for step in 1..=50 {
            sleep(SECOND).await;
            fixture
                .append([(0, 1, 2 * step), (0, 1, 2 * step + 1)])
                .await;
        }
        // The first line has left this queue without being stored, so it is parked.
        assert_eq!(fixture.queue.pending_records(), 2);
        assert!(!fixture.stored().contains(&1));

        until("all lines are stored", || fixture.stored().len() == 101).await;
        assert_complete_and_ordered(&fixture.finish().await, 101, |item| item.min(2));
    });
}

#[test]
fn queue_reports_its_limit_only_if_that_alone_makes_it_fall_behind() {
    clock::run(async {
        let every_tenth = Vec::from_iter((0..2000).step_by(10));
        for (origins, age_step, failures, expected) in [
            (20, 0, &[][..], Some("num_consumers")),
            (1, 0, &[], Some("max_samples_per_send")),
            (20, 1, &[], None),
            (20, 0, &every_tenth, None),
        ] {
            let format = PayloadFormat::Prometheus;
            let mut settings = batching(4, 1);
            settings.queue.as_mut().unwrap().size_argument = Some("max_samples_per_send");
            let fixture = DispatchFixture::start(format, settings, failures);
            let oldest = SystemTime::now() - 3600 * SECOND;
            let appends = (0..1000).map(|item| {
                let mut append = fixture.to_append(0, encode_item(format, item % origins, item), 1);
                // A queue whose oldest data gets younger is catching up.
                append.record.accepted_at = oldest + Duration::from_secs(age_step * item);
                append
            });
            let services = &fixture.rig.services;
            services
                .wal()
                .commit(appends.collect::<Vec<_>>())
                .await
                .unwrap();
            sleep(12 * SECOND).await;

            let backlog = services.ledger().accounts().pop().unwrap().backlog;
            assert_eq!(
                backlog.unwrap().limited_by,
                expected,
                "{origins} {age_step}"
            );
            fixture.rig.end().await;
        }
    });
}
