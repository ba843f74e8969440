//! Tests of the release of removed components and endpoints.

use super::*;
use crate::{batch::dead_letters_name, ledger::ItemOutcome};

const ID: &str = "otelcol.exporter.otlp.x";

async fn sweep_for(rig: &DeliveryFixture, minutes: u64) {
    let is_awaited = |id: &str| id.starts_with("remotecfg/");
    let sweeps = rig.services.release_removed_components(is_awaited);
    let duration = Duration::from_mins(minutes);
    tokio::time::timeout(duration, sweeps).await.unwrap_err();
}

/// Whether any series, queue or counter has this text in its name.
fn is_retained(rig: &DeliveryFixture, text: &str) -> bool {
    let wal = rig.services.wal();
    rig.services.metrics().encode().unwrap().contains(text)
        || !wal.queue_names(|name| name.contains(text)).is_empty()
        || wal
            .counters()
            .iter()
            .any(|counter| counter.name().contains(text))
}

async fn create_queue(rig: &DeliveryFixture, name: &str, records: u64) {
    let wal = rig.services.wal();
    let queue = wal.queue(name, wal::QueueLimits::default()).unwrap();
    let append = |_| wal::Append {
        queues: (&queue).into(),
        record: wal::Record {
            payload: "x".into(),
            attributes: "".into(),
            items: 1,
            accepted_at: std::time::SystemTime::now(),
        },
    };
    wal.commit((0..records).map(append).collect())
        .await
        .unwrap();
}

fn count(rig: &DeliveryFixture, component: &str, outcome: ItemOutcome, items: u64) {
    let ledger = rig.services.ledger();
    ledger.count(
        &component.into(),
        Signal::Logs,
        &Tenant::default(),
        outcome,
        items,
    );
}

#[test]
fn removed_exporter_is_released_after_a_restart() {
    clock::run(async {
        let backend = ScriptedBackend::with_verdicts([]);
        let mut rig = DeliveryFixture::new(&backend, settings());
        rig.run();
        rig.submit("", logs([1]), 1).await.unwrap();
        rig.drained("").await;
        sweep_for(&rig, 65).await;
        assert_eq!(rig.stats("").delivered, 1, "it is still running");

        // The fixture's own context has series with the ID, but without a tenant.
        let names = [format!("{ID}/"), format!("{ID}\",signal=\"logs\",tenant=")];
        let retained = |rig: &DeliveryFixture| names.each_ref().map(|name| is_retained(rig, name));
        let rig = DeliveryFixture::in_folder(rig.end().await, &backend, settings());
        sweep_for(&rig, 55).await;
        assert_eq!(retained(&rig), [true; 2]);
        sweep_for(&rig, 65).await;
        assert_eq!(retained(&rig), [false; 2]);

        let rig = DeliveryFixture::in_folder(rig.end().await, &backend, settings());
        assert_eq!(retained(&rig), [false; 2]);
        rig.end().await;
    });
}

#[test]
fn empty_outbox_of_a_removed_exporter_does_not_wait_for_its_other_data() {
    clock::run(async {
        let rig = DeliveryFixture::new(&ScriptedBackend::with_verdicts([]), settings());
        let outbox = |tenant| format!("inherited-queue/ffffffffffffffff/a.b.gone/logs/{tenant}");
        create_queue(&rig, &outbox("empty"), 0).await;
        create_queue(&rig, &outbox("pending"), 1).await;
        create_queue(&rig, &dead_letters_name("a.b.gone", ""), 1).await;

        sweep_for(&rig, 10).await;
        let wal = rig.services.wal();
        let outboxes = wal.queue_names(crate::batch::needs_newest_wal_format);
        assert_eq!(outboxes, [outbox("pending")]);
        rig.end().await;
    });
}

#[test]
fn component_stays_while_it_is_configured_or_has_data() {
    clock::run(async {
        let mut rig = DeliveryFixture::new(&ScriptedBackend::with_verdicts([]), settings());
        rig.run();
        let configured = ["a.b.kept".into(), ID.into()];
        rig.services
            .configured()
            .replace(&"".into(), configured.into());
        let item = "foreach.a/foreach_gone_1/loki.write.b";
        let endpoint = format!("{ID}#gone");
        let kept = [
            "a.b.kept",
            "a.b.kept#url",
            "a.b.queued",
            "a.b.rejected",
            "remotecfg/a.b.c",
        ];
        for name in kept.into_iter().chain([item, &endpoint, "a.b.gone"]) {
            count(&rig, name, ItemOutcome::Accepted, 1);
            create_queue(&rig, &format!("{name}/logs/"), 0).await;
            create_queue(&rig, &dead_letters_name(name, ""), 0).await;
        }
        create_queue(&rig, "parked-queue/1/a.b.queued#url/logs/t", 1).await;
        create_queue(&rig, &dead_letters_name("a.b.rejected", "t"), 1).await;
        create_queue(&rig, "journal/a.b.gone:", 1).await;
        for counter in [
            "journal/a.b.gone:".to_owned(),
            "counted:a.b.gone/logs/".to_owned(),
            format!("destination-block/{item}"),
            format!("endpoint/{item}/url"),
            format!("endpoint-list/1f/{item}#url"),
            format!("endpoint-successor/1f/{item}#url"),
        ] {
            rig.services.wal().open_counter(&counter).unwrap().add(1);
        }

        sweep_for(&rig, 65).await;
        assert!(!is_retained(&rig, "gone"));
        let accounts = rig.services.ledger().accounts();
        for name in kept {
            let account = accounts.iter().find(|account| account.component == name);
            assert_eq!(account.map(|account| account.accepted), Some(1), "{name}");
            assert!(
                rig.services
                    .wal()
                    .find_queue(&format!("{name}/logs/"))
                    .is_some()
            );
        }
        rig.end().await;
    });
}

#[test]
fn release_changes_no_rate_and_hides_no_later_loss() {
    clock::run(async {
        let rig = DeliveryFixture::new(&ScriptedBackend::with_verdicts([]), settings());
        let ledger = rig.services.ledger();
        let source = "loki.source.file.gone";
        count(&rig, source, ItemOutcome::Accepted, 100);
        count(&rig, source, ItemOutcome::Dropped("log_full"), 10);
        ledger.record(|_| false);

        sweep_for(&rig, 65).await;
        count(&rig, source, ItemOutcome::Accepted, 7);
        count(&rig, source, ItemOutcome::Dropped("log_full"), 2);
        let accounts = ledger.record(|_| false);
        let logs = crate::batch::Signal::Logs as usize;
        let history = ledger.history().into_iter();
        let received: Vec<_> = history
            .map(|sample| sample.signals[logs].received)
            .collect();
        assert_eq!(received, [0, 5]);
        assert_eq!(ledger.update_incidents(&accounts, |_| false).losses[0].1, 2);
        rig.end().await;
    });
}

#[test]
fn concurrency_limit_ends_with_its_destination() {
    clock::run(async {
        let mut rig = DeliveryFixture::new(&ScriptedBackend::with_verdicts([]), settings());
        rig.run();
        rig.submit("", logs([1]), 1).await.unwrap();
        rig.drained("").await;
        assert!(is_retained(&rig, "corten_queue_concurrency_limit{"));

        rig.stop.cancel();
        rig.running.take().unwrap().await.unwrap().unwrap();
        assert!(!is_retained(&rig, "corten_queue_concurrency_limit{"));
        rig.end().await;
    });
}
