//! Tests of deduplication, fan-out and accounting at the intake.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use bytes::Bytes;
use futures::future::BoxFuture;
use prometheus_client::metrics::counter::Counter;
use protos::Signal;

use super::*;
use crate::{
    batch::{BatchContext, ConsumeFuture, MemoryBudget, OtlpPayload, Payload},
    services::{BacklogFence, SharedLog, UnreadData},
    telemetry::LogHandle,
};

/// A destination that stages everything to one queue.
struct StagingDestination(wal::Queue);

impl Consumer for StagingDestination {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let otlp = batch.payload.otlp()?;
            let record = wal::Record {
                payload: otlp.frame().bytes.clone(),
                attributes: Bytes::new(),
                items: otlp.items(),
                accepted_at: std::time::SystemTime::now(),
            };
            Ok(StagedWrites::append(self.0.clone(), record))
        })
    }
}

fn logs_batch(body: &'static str) -> Batch {
    let otlp = OtlpPayload::plain(Signal::Logs, 3, Bytes::from_static(body.as_bytes()));
    Batch {
        context: BatchContext::default(),
        payload: Payload::Otlp(otlp),
    }
}

/// A processor that drops and counts one item of each batch.
struct DroppingProcessor(StagingDestination, Counter);

impl Consumer for DroppingProcessor {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let signal = batch.signal();
            let tenant = batch.context.tenant.clone();
            let mut staged = self.0.consume(batch).await?;
            staged.effects.add(&self.1, 1);
            let effects = &mut staged.effects;
            effects.dropped(&"a.b.c".into(), signal, &tenant, "odd", 1);
            Ok(staged)
        })
    }
}

/// Opens the services of a process with a WAL in `folder`.
fn open_services(
    directory: &std::path::Path,
    window: Duration,
) -> (Services, Intake, StagingDestination) {
    let mut options = wal::Options::new(directory);
    options.request_age = window;
    let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
    services.open(wal::Wal::open(options).unwrap());
    let queue = services
        .wal()
        .queue("x/logs/", wal::QueueLimits::default())
        .unwrap();
    let intake = Intake::new(&ComponentContext::alone(
        "otelcol.receiver.otlp.x",
        services.clone(),
    ));
    (services, intake, StagingDestination(queue))
}

#[tokio::test]
async fn repeated_request_is_stored_once_if_deduplication_is_enabled() {
    for (window, stored) in [(Duration::from_secs(60), 2), (Duration::ZERO, 6)] {
        let directory = tempfile::tempdir().unwrap();
        for round in 1..=3 {
            let (services, intake, to) = open_services(directory.path(), window);
            for body in ["one", "two"] {
                let result = intake.submit(&to, logs_batch(body)).await;
                assert_eq!(result, Ok(AcceptedBatch::default()), "a success either way");
            }

            let metrics = services.metrics().encode().unwrap();
            let row = |outcome: &str, items: u64| {
                format!(
                    "corten_ledger_items_total{{component=\"otelcol.receiver.otlp.x\",\
                     signal=\"logs\",tenant=\"\",outcome=\"{outcome}\",reason=\"\"}} {items}\n"
                )
            };
            if window.is_zero() {
                assert!(metrics.contains(&row("accepted", 6 * round)), "{metrics}");
                assert!(!metrics.contains("repeated\""), "{metrics}");
            } else {
                assert!(metrics.contains(&row("accepted", 6)), "{metrics}");
                let repeated = row("repeated", 6 * (round - 1));
                assert_eq!(metrics.contains(&repeated), round > 1, "{metrics}");
            }

            if round == 3 {
                assert_eq!(to.0.stats().unwrap().records, stored);
            }
            services.wal().clone().close();
        }
    }
}

/// A fan-out.
struct FanOut(StagingDestination, StagingDestination);

impl Consumer for FanOut {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let mut staged = self.0.consume(batch.clone()).await?;
            staged.merge(self.1.consume(batch).await?);
            Ok(staged)
        })
    }
}

#[tokio::test]
async fn full_queue_does_not_block_another_destination() {
    let directory = tempfile::tempdir().unwrap();
    let (services, intake, _) = open_services(directory.path(), Duration::ZERO);
    let queue = |name: &str, records| {
        let limits = wal::QueueLimits {
            records,
            ..wal::QueueLimits::default()
        };
        services.wal().queue(name, limits).unwrap()
    };
    let healthy = queue("a.b.well/logs/", Some(3));
    let down = queue("a.b.away/logs/", Some(1));
    let both = FanOut(
        StagingDestination(healthy.clone()),
        StagingDestination(down.clone()),
    );

    for _ in 0..3 {
        intake.submit(&both, logs_batch("one")).await.unwrap();
    }
    let pending = [&healthy, &down].map(wal::Queue::pending_records);
    assert_eq!(pending, [3, 1]);
    let missed = "component=\"a.b.away\",signal=\"logs\",tenant=\"\",outcome=\"dropped\",\
                  reason=\"queue_full\"} 6\n";
    let metrics = services.metrics().encode().unwrap();
    assert!(metrics.contains(missed), "{metrics}");

    // If no destination has space, the request is refused and nothing is dropped.
    let refusal = intake.submit(&both, logs_batch("two")).await.unwrap_err();
    assert_eq!(refusal.reason, "queue_full");

    // A component's journal does not count as a destination.
    let with_journal = FanOut(
        StagingDestination(queue("journal/a.b.c:", None)),
        StagingDestination(down),
    );
    let refusal = intake
        .submit(&with_journal, logs_batch("three"))
        .await
        .unwrap_err();
    assert_eq!(refusal.reason, "queue_full");
    assert_eq!(
        services.metrics().encode().unwrap().matches(missed).count(),
        1
    );
    services.wal().clone().close();
}

#[test]
fn queue_may_miss_a_batch_only_if_another_destination_gets_it() {
    use crate::batch::QueueRole::{Backlog, Share};

    let directory = tempfile::tempdir().unwrap();
    let (services, ..) = open_services(directory.path(), Duration::ZERO);
    let staged = |owner: &str| {
        let name = format!("{owner}/logs/");
        let limits = wal::QueueLimits::default();
        let record = crate::delivery::record_of(&BatchContext::default(), Bytes::new(), 1);
        let mut staged = StagedWrites::append(services.wal().queue(&name, limits).unwrap(), record);
        match owner {
            "backlog" => staged.with_role(&Backlog),
            "filtered" => {
                staged.mark_as_subset();
                staged
            }
            "shared#1" | "shared#2" => staged.with_role(&Share("shared".into())),
            _ => staged,
        }
    };
    // The first owner's queue is the full one.
    for (owners, may_miss) in [
        (&["copied#1", "copied#2"][..], true),
        (&["shared#1", "shared#2"], false),
        (&["shared#1", "shared#2", "whole"], true),
        (&["whole", "shared#1", "shared#2"], true),
        (&["backlog", "whole"], false),
        (&["whole", "backlog"], false),
        (&["filtered", "whole"], true),
        (&["whole", "filtered"], false),
    ] {
        let mut all = StagedWrites::nothing();
        owners.iter().for_each(|owner| all.merge(staged(owner)));
        let full = format!("{}/logs/", owners[0]);
        assert_eq!(all.may_miss(&full, &[]), may_miss, "{owners:?}");
    }

    let mut behind_filter = staged("first");
    behind_filter.merge(staged("second"));
    behind_filter.mark_as_subset();
    let mut all = staged("whole");
    all.merge(behind_filter);
    assert!(!all.may_miss("whole/logs/", &[]));
    assert!(all.may_miss("first/logs/", &["whole/logs/".into()]));

    let mut all = staged("whole");
    all.merge(staged("shared#1"));
    all.merge(staged("shared#2"));
    assert!(!all.may_miss("whole/logs/", &["shared#1/logs/".into()]));

    let mut all = staged("kept");
    all.mark_as_subset();
    all.add_part(staged("archive"));
    assert!(!all.may_miss("archive/logs/", &[]) && !all.may_miss("kept/logs/", &[]));
    services.wal().clone().close();
}

#[tokio::test]
async fn processor_counts_apply_once_and_only_on_commit() {
    let directory = tempfile::tempdir().unwrap();
    let (services, intake, to) = open_services(directory.path(), Duration::from_secs(60));
    let queue = to.0.clone();
    let component = DroppingProcessor(to, Counter::default());
    for _ in 0..2 {
        intake.submit(&component, logs_batch("one")).await.unwrap();
        assert_eq!(component.1.get(), 1, "the second request is a duplicate");
    }
    let limits = wal::QueueLimits {
        records: Some(1),
        ..wal::QueueLimits::default()
    };
    queue.set_limits(limits).unwrap();
    let refusal = intake
        .submit(&component, logs_batch("two"))
        .await
        .unwrap_err();
    assert_eq!((refusal.reason, component.1.get()), ("queue_full", 1));
    let metrics = services.metrics().encode().unwrap();
    for outcome in [
        "outcome=\"accepted\",reason=\"\"",
        "outcome=\"dropped\",reason=\"odd\"",
    ] {
        let row = format!(
            "corten_ledger_items_total{{component=\"a.b.c\",signal=\"logs\",tenant=\"\",{outcome}}} 1\n"
        );
        assert!(metrics.contains(&row), "{row}: {metrics}");
    }
}

/// A shared log that is down, and whose outbox is removed just after it is first selected.
struct UnavailableLog {
    wal: wal::Wal,
    outbox: String,
    has_removed: AtomicBool,
}

impl SharedLog for UnavailableLog {
    fn store<'a>(
        &'a self,
        staged: &'a mut StagedWrites,
        _: bool,
    ) -> BoxFuture<'a, Result<(), Refusal>> {
        let outbox = self.wal.queue(&self.outbox, wal::QueueLimits::default());
        staged.appends[0].0 = outbox.unwrap();
        if !self.has_removed.swap(true, Ordering::Relaxed) {
            let removed = self.wal.remove_unused_queue(&self.outbox).unwrap();
            assert!(removed.is_some());
        }
        Box::pin(async { Ok(()) })
    }

    fn is_removed(&self) -> bool {
        false
    }

    fn replicates(&self, _: &str) -> bool {
        true
    }

    fn unread(&self, _: &str) -> Option<UnreadData> {
        None
    }

    fn fence(&self, _: &str) -> Option<Arc<dyn BacklogFence>> {
        None
    }

    fn is_drained(&self, _: &str, _: tokio::time::Instant) -> bool {
        false
    }

    fn readers(&self, _: &str) -> Option<usize> {
        None
    }

    fn retention(&self, _: &str) -> Option<Duration> {
        None
    }
}

#[tokio::test]
async fn removal_of_an_idle_outbox_loses_no_batch() {
    let directory = tempfile::tempdir().unwrap();
    let (services, intake, to) = open_services(directory.path(), Duration::ZERO);
    let (destination, key) = QueueKey::parse(to.0.name()).unwrap();
    let log = Arc::new(UnavailableLog {
        wal: services.wal().clone(),
        outbox: key.queue_name(destination, QueueLocation::OUTBOX),
        has_removed: AtomicBool::new(false),
    });
    let installed = Arc::downgrade(&log);
    services.shared_log().install(installed);

    let intake = intake.without_backpressure();
    intake.submit(&to, logs_batch("one")).await.unwrap();
    let outbox = services.wal().find_queue(&log.outbox).unwrap();
    assert_eq!(outbox.pending_records(), 1);
}

#[test]
fn large_body_is_copied_only_if_it_would_retain_more_memory() {
    const LARGE: usize = wal::SHARED_BYTES_MIN;
    // Bytes before the body in its buffer, in the body, and after it; whether the rest is still in
    // use.
    for (before, length, after, is_shared, is_copied) in [
        (9, LARGE, 0, false, false),
        (9, LARGE, 0, true, true),
        (9, LARGE, LARGE, false, true),
        (4 * LARGE, LARGE, 0, false, true),
        (9, LARGE - 1, 1 << 20, true, false),
    ] {
        let mut buffer = bytes::BytesMut::zeroed(before + length + after);
        buffer[before] = 7;
        drop(buffer.split_to(before));
        let body = buffer.split_to(length).freeze();
        let _rest = is_shared.then_some(buffer);
        let address = body.as_ptr();
        let wanted = body.to_vec();
        let own = in_own_buffer(body);
        assert!(own == wanted);
        assert_eq!(own.as_ptr() != address, is_copied, "{before} {after}");
    }
}

#[tokio::test]
async fn source_that_cannot_wait_skips_only_the_destination_whose_share_is_full() {
    let directory = tempfile::tempdir().unwrap();
    let mut options = wal::Options::new(directory.path());
    options.budget_bytes = Some(4096);
    let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
    services.open(wal::Wal::open(options).unwrap());
    let [down, up] = ["a.b.down", "a.b.up"].map(|name| {
        let queue = services
            .wal()
            .queue(&format!("{name}/logs/"), wal::QueueLimits::default());
        let queue = queue.unwrap();
        queue
            .join_pool(wal::Pool::Destination(name.into()))
            .unwrap();
        queue
    });
    let intake = Intake::new(&ComponentContext::alone("a.b.source", services.clone()));
    while intake
        .submit(&StagingDestination(down.clone()), logs_batch("one"))
        .await
        .is_ok()
    {}
    let full = down.pending_records();
    let both = FanOut(
        StagingDestination(down.clone()),
        StagingDestination(up.clone()),
    );

    let refusal = intake.submit(&both, logs_batch("two")).await.unwrap_err();
    assert_eq!((refusal.reason, up.pending_records()), ("log_full", 0));
    intake
        .without_backpressure()
        .submit(&both, logs_batch("two"))
        .await
        .unwrap();
    assert_eq!((down.pending_records(), up.pending_records()), (full, 1));
    let missed =
        r#"component="a.b.down",signal="logs",tenant="",outcome="dropped",reason="log_full"} 3"#;
    let metrics = services.metrics().encode().unwrap();
    assert!(metrics.contains(missed), "{metrics}");
    services.wal().clone().close();
}

#[test]
fn staged_body_is_shared_with_the_wal_only_if_it_fills_its_buffer() {
    const LARGE: usize = wal::SHARED_BYTES_MIN;
    for (before, after, is_cloned, expected) in [
        (0, 0, false, true),
        (9, LARGE / 16, false, true),
        (0, 0, true, false),
        (0, LARGE / 4, false, false),
        (LARGE, 0, false, false),
    ] {
        let buffer = [vec![0_u8; before], vec![7; LARGE], vec![0; after]].concat();
        let mut body = Bytes::from(buffer).slice(before..before + LARGE);
        let _clone = is_cloned.then(|| body.clone());
        assert_eq!(fills_own_buffer(&mut body), expected, "{before} {after}");
        assert!(body == vec![7_u8; LARGE]);
    }
}
