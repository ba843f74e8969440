//! Tests of the removal of idle tenants' queues.

use super::*;
use crate::{
    batch::{ConsumeFuture, Consumer, QueueKey},
    stateful::InputBacklog,
};

#[test]
fn idle_tenant_queue_is_removed_and_its_counts_remain() {
    clock::run(async {
        let backend = ScriptedBackend::with_verdicts([]);
        let mut rig = DeliveryFixture::new(&backend, settings());
        clock::wait_for(rig.services.wal());
        rig.run();
        let has_queue = |rig: &DeliveryFixture| {
            rig.services
                .wal()
                .find_queue("otelcol.exporter.otlp.x/logs/a")
                .is_some()
        };
        for delivered in 1..=2 {
            rig.submit("a", logs([0]), 1).await.unwrap();
            rig.drained("a").await;
            tokio::time::sleep(Duration::from_secs(50 * 60)).await;
            assert!(has_queue(&rig));
            tokio::time::sleep(Duration::from_secs(20 * 60)).await;
            assert!(!has_queue(&rig));

            let accounts = rig.services.ledger().accounts();
            let account = accounts.iter().find(|account| account.tenant == "a");
            assert_eq!(account.map(|account| account.delivered), Some(delivered));
            let metrics = rig.services.metrics().encode().unwrap();
            assert!(
                !metrics.contains("corten_queue_concurrency_limit{"),
                "{metrics}"
            );
        }
        rig.end().await;
    });
}

/// Delays each commit until the queue that was selected for it has been removed as idle.
struct DelayedCommit(Arc<QueueSender>);

impl Consumer for DelayedCommit {
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let staged = self.0.consume(batch).await?;
            tokio::time::sleep(Duration::from_mins(70)).await;
            assert!(staged.appends[0].0.is_removed());
            Ok(staged)
        })
    }
}

#[test]
fn removal_of_an_idle_queue_loses_no_batch() {
    clock::run(async {
        let mut rig = DeliveryFixture::new(&ScriptedBackend::with_verdicts([]), settings());
        rig.run();
        let context = BatchContext {
            tenant: Tenant::new("a").unwrap(),
            ..BatchContext::default()
        };
        let payload = OtlpPayload::plain(Signal::Logs, 1, logs([0])).into();
        let intake = Intake::new(&rig.ctx).without_backpressure();
        let destination = DelayedCommit(rig.sender.clone());
        let batch = Batch { context, payload };
        intake.submit(&destination, batch).await.unwrap();

        assert_eq!(rig.drained("a").await.delivered, 1);
        rig.end().await;
    });
}

#[test]
fn suspended_queues_deliver_new_data_and_are_removed_when_idle() {
    clock::run(async {
        let backend = ScriptedBackend::with_verdicts([]);
        let mut rig = DeliveryFixture::new(&backend, settings());
        clock::wait_for(rig.services.wal());
        rig.run();
        let tenants: Vec<_> = (0..80).map(|number| format!("t{number}")).collect();
        for round in 1..=3 {
            for tenant in &tenants {
                rig.submit(tenant, logs([round]), 1).await.unwrap();
                rig.drained(tenant).await;
            }
            tokio::time::sleep(Duration::from_secs(20)).await;
            let metrics = rig.services.metrics().encode().unwrap();
            let consumers = metrics.matches("\ncorten_queue_concurrency_limit{").count();
            assert!(consumers <= 64, "{consumers}");
            if round == 2 {
                tokio::time::sleep(Duration::from_secs(70 * 60)).await;
                assert!(rig.services.wal().queues().is_empty());
            }
        }
        let accounts = rig.services.ledger().accounts();
        let complete = accounts.iter().filter(|account| account.delivered == 3);
        assert_eq!(complete.count(), tenants.len());
        rig.end().await;
    });
}

#[test]
fn backlog_releases_idle_tenants_and_keeps_pending_data_and_exported_series() {
    clock::run(async {
        let rig = DeliveryFixture::new(&ScriptedBackend::with_verdicts([]), settings());
        clock::wait_for(rig.services.wal());
        let backlog = InputBacklog::new(rig.ctx.clone());
        let wal = rig.services.wal();

        let work = |key: QueueKey, queue: wal::Queue, stop: CancellationToken| async move {
            let mut reader = queue.reader().unwrap();
            while let Some(entry) = stop.run_until_cancelled(reader.next()).await {
                if key.tenant.as_str() != "pending" {
                    queue.ack(entry.unwrap().position, wal::Outcome::Delivered);
                }
            }
            Ok(())
        };

        let clients = async {
            for (tenant, remaining) in [("pending", 1), ("idle", 1), ("idle", 1), ("exporting", 2)]
            {
                let context = BatchContext {
                    tenant: Tenant::new(tenant).unwrap(),
                    ..BatchContext::default()
                };
                let payload = OtlpPayload::plain(Signal::Logs, 1, logs([0])).into();
                let intake = Intake::behind_backlog(&rig.ctx);
                intake
                    .submit(&backlog, Batch { context, payload })
                    .await
                    .unwrap();
                let key = QueueKey {
                    signal: Signal::Logs.into(),
                    tenant: Tenant::sanitize(tenant),
                };
                backlog.set_exporting(&key, tenant == "exporting");
                let journal = key.journal_name(rig.ctx.id());
                wal.queue(&journal, wal::QueueLimits::default()).unwrap();
                wal.open_counter(&journal).unwrap();
                let queue = wal
                    .find_queue(&format!("otelcol.exporter.otlp.x/logs/{tenant}"))
                    .unwrap();
                backlog.open_progress(&queue).unwrap();

                tokio::time::sleep(Duration::from_mins(55)).await;
                assert!(!queue.is_removed());
                tokio::time::sleep(Duration::from_mins(10)).await;
                assert_eq!(queue.is_removed(), tenant == "idle");
                assert_eq!(wal.queue_count(), 2 * remaining);
                let mut counters = wal.counters();
                counters.retain(|counter| counter.name().contains(':'));
                assert_eq!(counters.len(), 2 * remaining);
            }
            rig.stop.cancel();
        };

        tokio::join!(backlog.run(rig.stop.clone(), work), clients)
            .0
            .unwrap();
    });
}

#[test]
fn idle_tenant_loses_its_series_and_keeps_its_usage() {
    clock::run(async {
        let mut rig = DeliveryFixture::new(&ScriptedBackend::with_verdicts([]), settings());
        clock::wait_for(rig.services.wal());
        rig.run();
        let services = rig.services.clone();
        let storage = tempfile::tempdir().unwrap();

        for items in 1..=2 {
            rig.submit("a", logs([items]), 1).await.unwrap();
            rig.drained("a").await;
            for (minutes, has_series) in [(55, true), (10, false)] {
                let maintenance = services.maintain_tenants(storage.path());
                tokio::time::timeout(Duration::from_secs(60 * minutes + 5), maintenance)
                    .await
                    .unwrap_err();
                let metrics = services.metrics().encode().unwrap();
                let (usage, others): (Vec<_>, Vec<_>) = metrics
                    .lines()
                    .filter(|line| line.contains("tenant=\"a\""))
                    .partition(|line| line.starts_with("corten_tenant_"));
                assert!(!usage.is_empty(), "{metrics}");
                assert_eq!(!others.is_empty(), has_series, "{metrics}");
            }
        }
        assert_eq!(services.tenants().usage()["a"].logs.items, 2);
        let accounts = services.ledger().accounts();
        assert_eq!(
            accounts
                .iter()
                .map(|account| account.delivered)
                .sum::<u64>(),
            2
        );
        rig.end().await;
    });
}
