//! A queue holds at least what that of Alloy or the Collector holds with the same settings.

use super::*;
use crate::{batch::QueueKey, delivery::OnFull};

const BATCH: Option<MergeSettings> = Some(MergeSettings {
    items: 10,
    items_max: 0,
    wait_milliseconds: 10_000,
});

fn sized(size: QueueSize) -> DeliverySettings {
    let mut settings = settings();
    settings.queue.as_mut().unwrap().size = size;
    settings
}

/// A sender that delivers nothing.
fn stopped(settings: DeliverySettings) -> DeliveryFixture {
    DeliveryFixture::new(&ScriptedBackend::with_verdicts([]), settings)
}

/// Submits records of this many items, and returns how many were accepted.
async fn offer(
    rig: &DeliveryFixture,
    tenant: &str,
    merging: Option<MergeSettings>,
    records: u64,
    items: u64,
) -> u64 {
    let mut accepted = 0;
    for _ in 0..records {
        let context = BatchContext {
            merging,
            ..BatchContext::default()
        };
        match rig
            .submit_with(context, tenant, logs(1..=items), items)
            .await
        {
            Ok(()) => accepted += 1,
            Err(refusal) => assert_eq!(refusal.reason, "queue_full"),
        }
    }
    accepted
}

#[test]
fn queue_holds_its_size_and_the_batch_that_is_being_filled() {
    let bytes = logs([1]).len() as u64;
    for (size, merging, items, expected) in [
        (QueueSize::Requests(3), None, 1, 3),
        (QueueSize::Requests(3), BATCH, 1, 30 + 9),
        // A batch ends with the record that fills it.
        (QueueSize::Requests(3), BATCH, 9, 6 + 1),
        (QueueSize::Requests(3), BATCH, 500, 3),
        (QueueSize::Items(20), None, 1, 20),
        (QueueSize::Items(20), BATCH, 1, 20 + 9),
        (QueueSize::Bytes(20 * bytes), None, 1, 20),
        (QueueSize::Bytes(20 * bytes), BATCH, 1, 20 + 9),
        (QueueSize::Unbounded, BATCH, 500, 50),
    ] {
        clock::run(async {
            let rig = stopped(sized(size));
            assert_eq!(
                offer(&rig, "", merging, 50, items).await,
                expected,
                "{size:?} {merging:?} {items}"
            );
            rig.end().await;
        });
    }
}

#[test]
fn record_counts_as_its_fraction_of_the_sources_batch() {
    for (size, merging, items, expected) in [
        (QueueSize::Requests(3), None, 1, 24 + 7),
        (QueueSize::Requests(3), None, 8, 3),
        // The batch processor needs two requests of 8 items for a batch of 10.
        (QueueSize::Requests(2), BATCH, 1, 32 + 15),
        (QueueSize::Items(20), None, 1, 20),
    ] {
        clock::run(async {
            let rig = stopped(sized(size));
            let mut accepted = 0;
            for _ in 0..50 {
                let context = BatchContext {
                    merging,
                    source_batch_items: 8,
                    ..BatchContext::default()
                };
                let result = rig.submit_with(context, "", logs(1..=items), items).await;
                accepted += u64::from(result.is_ok());
            }
            assert_eq!(accepted, expected, "{size:?} {merging:?} {items}");
            rig.end().await;
        });
    }
}

#[test]
fn mixed_records_keep_their_counts_across_a_restart() {
    clock::run(async {
        let settings = sized(QueueSize::Requests(6));
        let rig = stopped(settings.clone());
        assert_eq!(offer(&rig, "", BATCH, 1, 500).await, 1);
        assert_eq!(offer(&rig, "", BATCH, 20, 1).await, 20);
        assert_eq!(offer(&rig, "", None, 1, 1).await, 1);

        let backend = ScriptedBackend::with_verdicts([]);
        let rig = DeliveryFixture::in_folder(rig.end().await, &backend, settings);
        assert_eq!(offer(&rig, "", None, 5, 1).await, 2);
        rig.end().await;
    });
}

#[test]
fn backlog_that_is_not_measured_yet_refuses_nothing() {
    clock::run(async {
        let settings = sized(QueueSize::Requests(12));
        let rig = stopped(settings.clone());
        let body = compression::random_body(3 << 20);
        for _ in 0..6 {
            rig.submit("", body.clone(), 10).await.unwrap();
        }
        assert_eq!(offer(&rig, "", BATCH, 30, 1).await, 30);

        let backend = ScriptedBackend::with_verdicts([]);
        let rig = DeliveryFixture::in_folder(rig.end().await, &backend, settings);
        assert_eq!(offer(&rig, "", BATCH, 1, 10).await, 1);
        assert_eq!(offer(&rig, "", BATCH, 40, 1).await, 20 + 9);
        rig.end().await;
    });
}

#[test]
fn concurrent_first_requests_fit_into_one_batch() {
    clock::run(async {
        let rig = stopped(sized(QueueSize::Requests(1)));
        let offers = (0..10).map(|_| offer(&rig, "", BATCH, 1, 1));
        assert_eq!(futures::future::join_all(offers).await, [1; 10]);
        rig.end().await;
    });
}

#[test]
fn large_records_evict_the_small_ones_of_another_tenant_only_when_full() {
    clock::run(async {
        let mut settings = sized(QueueSize::Requests(5));
        settings.queue.as_mut().unwrap().budget.on_full = OnFull::DropOldest;
        let rig = stopped(settings);
        offer(&rig, "small", BATCH, 30, 1).await;
        offer(&rig, "large", BATCH, 2, 10).await;
        assert_eq!(rig.stats("small").items, 30);
        offer(&rig, "large", BATCH, 1, 10).await;
        assert!(rig.stats("small").items < 30);
        rig.end().await;
    });
}

#[test]
fn loki_capacity_counts_only_lines_and_metadata() {
    clock::run(async {
        let rig = stopped(sized(QueueSize::LineBytes(100)));
        let mut writer = protos::loki::Writer::default();
        writer.entry(1, "12345678", [("a", "b")].into_iter());
        writer.end_stream(r#"{job="a name that is longer than the line"}"#);
        let body = Bytes::from(writer.finish().0);
        let key = QueueKey {
            signal: crate::batch::Signal::Logs,
            tenant: Tenant::default(),
        };

        for line in 0..12 {
            let staged = rig
                .sender
                .stage_body(key.clone(), body.clone(), 1)
                .await
                .unwrap();
            let (queue, record) = &staged.appends[0];
            let append = wal::Append {
                queues: queue.into(),
                record: record.clone(),
            };
            assert_eq!(
                rig.services.wal().commit(vec![append]).await.is_ok(),
                line < 10
            );
        }
        rig.end().await;
    });
}

#[test]
fn full_queue_is_not_measured_for_every_request() {
    clock::run(async {
        let rig = stopped(sized(QueueSize::Requests(32)));
        assert_eq!(offer(&rig, "", BATCH, 330, 1).await, 320 + 9);
        let key = QueueKey {
            signal: crate::batch::Signal::Logs,
            tenant: Tenant::default(),
        };
        let meter = rig.sender.pair(&key).await.unwrap().meter.clone().unwrap();

        let before = meter.measurements();
        assert_eq!(offer(&rig, "", BATCH, 100, 1).await, 0);
        assert!((1..=20).contains(&(meter.measurements() - before)));
        rig.end().await;
    });
}
