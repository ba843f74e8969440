//! Tests of the removal of idle tenants' queues.

use super::*;

#[tokio::test(start_paused = true)]
async fn idle_tenant_queue_is_removed_and_its_counts_are_kept() {
    let backend = ScriptedBackend::answering([]);
    let mut rig = DeliveryFixture::new(&backend, settings());
    rig.run();
    let has_queue = |rig: &DeliveryFixture| {
        rig.services
            .log()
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
}
