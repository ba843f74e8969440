mod moves;
mod sent;

use std::{sync::Arc, time::Duration};

use ring::RingKey;
use tokio::time::advance;

use super::{demand::DemandReport, registry::TENANTS_KEPT, *};
use crate::{
    batch::{
        Batch, BatchContext, Consumer, Labels, LokiEntry, LokiPayload, LokiStream, RefusalKind,
        Signal, SignalUsage, StagedWrites, Tenant,
    },
    telemetry::MetricsRegistry,
};

const SECOND: Duration = Duration::from_secs(1);

/// One line in each of the streams `{job="api", pod=N}`.
fn loki_batch(tenant: &str, pods: std::ops::Range<u32>) -> Batch {
    let stream = |pod: u32| LokiStream {
        labels: [("job", "api"), ("pod", &*pod.to_string())]
            .into_iter()
            .collect(),
        entries: vec![LokiEntry::default()],
    };
    Batch {
        context: BatchContext {
            tenant: Tenant::new(tenant).unwrap(),
            ..BatchContext::default()
        },
        payload: LokiPayload::new(pods.map(stream).collect()).into(),
    }
}

fn items_per_second(limit: f64) -> TenantLimits {
    let key = RateKey {
        signal: Some(Signal::Logs),
        unit: RateUnit::Items,
    };
    let rate = RateLimit {
        per_second: Some(limit),
        burst: None,
    };
    TenantLimits {
        rates: [(key, rate)].into(),
        ..TenantLimits::default()
    }
}

fn stream_limit(limit: u64) -> TenantLimits {
    TenantLimits {
        active_streams: Some(limit),
        ..TenantLimits::default()
    }
}

fn policy_with(defaults: TenantLimits) -> Arc<TenantPolicy> {
    Arc::new(TenantPolicy {
        limits: LimitTable {
            defaults,
            ..LimitTable::default()
        },
        series_idle_timeout: 60 * SECOND,
        ..TenantPolicy::default()
    })
}

fn new_registry(policy: &Arc<TenantPolicy>) -> TenantRegistry {
    let registry = TenantRegistry::new(256 << 10);
    registry.install(policy);
    registry
}

fn stream_key(labels: &Labels) -> RingKey {
    RingKey::from_identity(labels.to_string().as_bytes())
}

async fn run_guard(node: &TenantRegistry, batch: Batch) -> StagedWrites {
    let guard = unsharded_guard(node).sharded(|_, series| match series {
        SeriesIdentity::Loki(labels) => Some(stream_key(labels)),
        _ => None,
    });
    guard.consume(batch).await.unwrap()
}

fn unsharded_guard(node: &TenantRegistry) -> TenantGuard {
    struct NullConsumer;
    impl Consumer for NullConsumer {
        fn consume(&self, _: Batch) -> crate::batch::ConsumeFuture<'_> {
            Box::pin(async { Ok(StagedWrites::nothing()) })
        }
    }
    TenantGuard::new(node, &"receiver".into(), Arc::new(NullConsumer))
}

/// One round of gossip, in which each node sees the reports of the previous round.
fn exchange_reports(nodes: &[TenantRegistry], reports: &mut [String]) {
    let previous = reports.to_vec();
    for (index, node) in nodes.iter().enumerate() {
        let mut others = previous.clone();
        others.remove(index);
        let own = node.rebalance(SECOND, &DemandReport::sum(&others));
        reports[index] = own.encode(nodes.len(), Vec::new());
    }
}

#[tokio::test(start_paused = true)]
async fn cluster_limit_holds_however_traffic_is_spread() {
    // Requests of 10 items in each 10 ms, so 1 is the limit.
    for requests in [[5, 0, 0], [3, 3, 3], [20, 1, 0], [1, 0, 0]] {
        let policy = policy_with(items_per_second(1000.0));
        let batch = loki_batch("a", 0..10);
        let nodes = [(); 3].map(|()| new_registry(&policy));
        let mut reports = vec![String::new(); 3];
        let mut accepted = 0;
        for tick in 1..=1500 {
            advance(SECOND / 100).await;
            for (node, requests) in nodes.iter().zip(requests) {
                for _ in 0..requests {
                    let early = node.check_rates(&policy, &batch.context.tenant, Signal::Logs);
                    let is_accepted = early.is_ok() && node.charge(&policy, &batch, false).is_ok();
                    accepted += u32::from(is_accepted && tick > 500);
                }
            }
            if tick % 100 == 0 {
                exchange_reports(&nodes, &mut reports);
            }
        }
        assert!((950..=1050).contains(&accepted), "{requests:?}: {accepted}");
    }
}

#[tokio::test(start_paused = true)]
async fn request_larger_than_the_burst_passes_and_is_paid_for_later() {
    let policy = policy_with(items_per_second(10.0));
    let node = new_registry(&policy);
    node.charge(&policy, &loki_batch("a", 0..69), false)
        .unwrap();
    let refusal = node
        .charge(&policy, &loki_batch("a", 0..1), false)
        .unwrap_err();
    assert_eq!(
        refusal.kind,
        RefusalKind::Throttled {
            retry_after: 5 * SECOND
        }
    );
    assert!(refusal.message.contains("logs.items_per_second = 10"));
    node.charge(&policy, &loki_batch("b", 0..1), false).unwrap();
    node.check_rates(&policy, &Tenant::sanitize("a"), Signal::Traces)
        .unwrap();
    advance(5 * SECOND).await;
    node.charge(&policy, &loki_batch("a", 0..1), false).unwrap();
}

#[tokio::test(start_paused = true)]
async fn debt_ends_with_a_refund_or_a_new_limit_but_not_with_a_reload() {
    let first = policy_with(items_per_second(10.0));
    let batch = loki_batch("a", 0..100);
    let node = new_registry(&first);
    node.charge(&first, &batch, false).unwrap().refund();
    node.charge(&first, &batch, false).unwrap();
    assert!(
        node.charge(&policy_with(items_per_second(10.0)), &batch, false)
            .is_err()
    );
    assert!(
        node.charge(&policy_with(items_per_second(11.0)), &batch, false)
            .is_ok()
    );
    assert!(
        node.charge(&policy_with(items_per_second(0.0)), &batch, false)
            .is_err()
    );
}

#[tokio::test(start_paused = true)]
async fn existing_streams_keep_flowing_and_idle_ones_make_space() {
    let node = new_registry(&policy_with(stream_limit(10)));
    let staged = run_guard(&node, loki_batch("a", 0..200)).await;
    assert_eq!(staged.rejected, 190);
    assert!(staged.rejection.unwrap().ends_with("\"pod\""));
    advance(40 * SECOND).await;
    assert_eq!(run_guard(&node, loki_batch("a", 0..4)).await.rejected, 0);
    advance(40 * SECOND).await;
    node.evict();
    assert_eq!(run_guard(&node, loki_batch("a", 50..60)).await.rejected, 4);
}

#[test]
fn flood_of_names_keeps_large_tenants_totals_and_bounded_metrics() {
    let node = TenantRegistry::new(0);
    for number in 0..30_000 {
        let bytes = if number == 29_000 { 1000 } else { 1 };
        let tenant = Tenant::sanitize(&number.to_string());
        node.count_accepted(&tenant, Signal::Logs, SignalUsage { bytes, items: 1 });
    }
    node.evict();
    let usage = node.usage();
    assert_eq!((usage.len(), usage["29000"].bytes()), (TENANTS_KEPT, 1000));
    assert_eq!(usage.values().map(|of| of.logs.items).sum::<u64>(), 30_000);
    let metrics = MetricsRegistry::default();
    metrics.collect(Box::new(node));
    assert_eq!(
        metrics.encode().unwrap().matches("{tenant=").count(),
        2 * 251
    );
}

fn accept_logs(node: &TenantRegistry, tenant: &str, items: u64) {
    node.count_accepted(
        &Tenant::sanitize(tenant),
        Signal::Logs,
        SignalUsage {
            bytes: items,
            items,
        },
    );
}

#[test]
fn late_busy_tenant_gets_a_label_and_the_shared_series_does_not_jump() {
    let node = TenantRegistry::new(0);
    for number in 0..300 {
        accept_logs(&node, &number.to_string(), 1);
    }
    accept_logs(&node, "busy", 1000);
    node.labels().reassign(&[].into());
    accept_logs(&node, "busy", 1000);

    let metrics = MetricsRegistry::default();
    metrics.collect(Box::new(node));
    let text = metrics.encode().unwrap();
    assert_eq!(text.matches("{tenant=").count(), 2 * 251);
    for (tenant, items) in [("busy", 2000), ("(other)", 1050)] {
        let series = format!("items_total{{tenant=\"{tenant}\",signal=\"logs\"}} {items}\n");
        assert!(text.contains(&series), "{series}");
    }
}

#[tokio::test]
async fn usage_of_silent_tenants_is_not_written_again() {
    let storage = tempfile::tempdir().unwrap();
    let read = |name: &str| std::fs::read(storage.path().join(name)).unwrap_or_default();
    let restore = || {
        let restarted = TenantRegistry::new(0);
        restarted.restore_usage(storage.path());
        restarted.usage()
    };
    let node = TenantRegistry::new(0);
    for number in 0..300 {
        accept_logs(&node, &number.to_string(), 1);
    }
    node.maintain(storage.path());
    let complete = read("tenant-usage.json");

    for tenant in ["7", "new"] {
        accept_logs(&node, tenant, 5);
        node.maintain(storage.path());
    }
    assert_eq!(read("tenant-usage.json"), complete);
    assert!(read("tenant-usage-recent.json").len() < complete.len() / 100);
    assert_eq!(restore(), node.usage());

    node.save_usage(storage.path()).await;
    assert!(read("tenant-usage-recent.json").is_empty());
    assert_eq!(restore(), node.usage());
}

#[test]
fn corrupt_usage_file_is_preserved() {
    let storage = tempfile::tempdir().unwrap();
    std::fs::write(storage.path().join("tenant-usage.json"), "{\"a\":").unwrap();
    TenantRegistry::new(0).restore_usage(storage.path());
    let backup = std::fs::read(storage.path().join("tenant-usage.json.corrupt"));
    assert_eq!(backup.unwrap(), b"{\"a\":");
}

#[test]
fn policy_outlives_its_predecessor_and_shutdown() {
    let old = policy_with(stream_limit(1));
    let new = policy_with(stream_limit(2));
    let node = new_registry(&old);
    node.uninstall(&old);
    assert!(node.policy("receiver").is_none());
    node.install(&new);
    node.uninstall(&old);
    node.seal();
    node.uninstall(&new);
    assert!(Arc::ptr_eq(&node.policy("receiver").unwrap(), &new));
}

#[test]
fn batch_may_name_a_thousand_tenants() {
    assert_eq!(
        loki_batch("", 0..1000)
            .split_by_tenant("pod")
            .unwrap()
            .len(),
        1000
    );
    let refusal = loki_batch("", 0..1001).split_by_tenant("pod").unwrap_err();
    assert_eq!(refusal.kind, RefusalKind::TooLarge);
}

#[tokio::test(start_paused = true)]
async fn second_signal_of_a_request_is_refused_only_by_its_own_limit() {
    for (signal, passes) in [(None, true), (Some(Signal::Logs), false)] {
        let mut limits = items_per_second(1.0);
        let (key, rate) = limits.rates.pop_first().unwrap();
        limits.rates.insert(RateKey { signal, ..key }, rate);
        let policy = policy_with(limits);
        let batch = loki_batch("a", 0..5);
        let node = new_registry(&policy);
        node.charge(&policy, &batch, false).unwrap();
        assert_eq!(node.charge(&policy, &batch, true).is_ok(), passes);
    }
}

#[test]
fn new_tenant_replaces_the_old_one_in_a_custom_header() {
    let mut batch = loki_batch("edge", 7..8);
    batch.context.metadata = crate::batch::RequestMetadata::new([("x-team".into(), "edge".into())]);
    let parts = batch.split_by_tenant("pod").unwrap();
    assert!(
        parts[0]
            .context
            .metadata
            .resolve(&parts[0].context.tenant)
            .map(|(_, value)| value)
            .eq(["7"; 3])
    );
}
