//! The totals of received and sent data through crashes, upgrades and the removal of destinations.

use std::path::Path;

use super::*;
use crate::batch::{Payload, PrometheusPayload, TenantAssignments};

const FIVE: SignalUsage = SignalUsage {
    bytes: 50,
    items: 5,
};

fn start(storage: &Path) -> (TenantRegistry, wal::Wal) {
    let wal = wal::Wal::open(wal::Options::new(storage.join("wal"))).unwrap();
    let node = TenantRegistry::new(0);
    node.follow(wal.clone());
    node.restore_usage(storage);
    (node, wal)
}

fn receive_and_send(node: &TenantRegistry, destination: &str) {
    let tenant = Tenant::sanitize("a");
    let increments = node.accepted_increments(&tenant, Signal::Logs, FIVE);
    for (counter, count) in increments.unwrap() {
        counter.add(count);
    }
    node.count_accepted(&tenant, Signal::Logs, FIVE);
    node.count_sent(&tenant, &destination.into(), Signal::Logs, FIVE);
}

fn sent_items(node: &TenantRegistry) -> Vec<(String, u64)> {
    let items = |sent: &DestinationUsage| {
        let items = sent.totals.get(Signal::Logs).items;
        (sent.destination.to_string(), items)
    };
    node.usage()["a"].sent.iter().map(items).collect()
}

#[test]
fn totals_survive_crashes_and_omit_what_an_earlier_version_accepted() {
    let storage = tempfile::tempdir().unwrap();
    let earlier = r#"{"a":{"logs":{"bytes":1000,"items":100}}}"#;
    std::fs::write(storage.path().join("tenant-usage.json"), earlier).unwrap();
    for run in 0..4 {
        let (node, wal) = start(storage.path());
        let usage = &node.usage()["a"];
        assert_eq!(usage.logs.items, 100 + 10 * run);
        assert_eq!(usage.received.get(Signal::Logs).bytes, 100 * run);
        assert_eq!(sent_items(&node).pop().unwrap_or_default().1, 10 * run);

        receive_and_send(&node, "out#a b");
        if run == 1 {
            node.maintain(storage.path());
        }
        receive_and_send(&node, "out#a b");
        wal.close();
    }
}

#[test]
fn reassigned_totals_survive_crashes_and_leave_accepted_ones_unchanged() {
    let storage = tempfile::tempdir().unwrap();
    let [previous, assigned] = ["a", "b"].map(Tenant::sanitize);
    let assignments = TenantAssignments::of_parts(Signal::Logs, vec![(assigned, FIVE.into())]);
    for run in 1..4 {
        let (node, wal) = start(storage.path());
        receive_and_send(&node, "out");
        for (counter, count) in node.reassigned_increments(&previous, &assignments) {
            counter.add(count);
        }
        node.count_assignments(&previous, &assignments, true);

        let usage = node.usage();
        let items = |name: &str| {
            let received = usage[name].net_received(Signal::Logs);
            (usage[name].logs.items, received.items)
        };
        assert_eq!([items("a"), items("b")], [(5 * run, 0), (0, 5 * run)]);
        wal.close();
    }
}

#[tokio::test]
async fn series_over_the_limit_are_not_received() {
    let mut writer = protos::prometheus::SeriesWriter::new();
    for pod in 0..10 {
        let (mut set, mut labels) = (protos::prometheus::LabelSet::new(), Vec::new());
        set.push("__name__", "load");
        set.push("pod", &pod.to_string());
        set.encode(&mut labels).unwrap();
        writer.sample(&labels, 1.0, 1000, None);
    }
    let (body, written) = writer.take();
    let payload = Payload::Prometheus(PrometheusPayload::new(body.into(), written));
    let node = new_registry(&Arc::new(TenantPolicy {
        limits: LimitTable {
            defaults: TenantLimits {
                active_series: Some(4),
                ..TenantLimits::default()
            },
            ..LimitTable::default()
        },
        counts_series: true,
        ..TenantPolicy::default()
    }));

    let context = loki_batch("a", 0..0).context;
    let (tenant, received) = (context.tenant.clone(), node.measure(&payload));
    let mut staged = run_guard(&node, Batch { context, payload }).await;
    staged.assign(Signal::Metrics, vec![(tenant.clone(), received)]);
    node.count_assignments(&tenant, &staged.effects.assignments, false);
    assert_eq!(node.series_of("a").unwrap().received.estimate(), 4);
}

#[tokio::test(start_paused = true)]
async fn idle_tenant_has_no_counters_or_sketches() {
    let storage = tempfile::tempdir().unwrap();
    let (node, wal) = start(storage.path());
    node.install(&policy_with(TenantLimits::default()));
    receive_and_send(&node, "out");
    node.record_sent_series(&Tenant::sanitize("a"), &"out".into(), &[1, u64::MAX]);
    node.maintain(storage.path());
    assert_eq!(node.usage()["a"].sent[0].series, 2);
    assert_eq!(wal.counters().len(), 4);

    advance(601 * SECOND).await;
    node.maintain(storage.path());
    assert!(wal.counters().is_empty() && node.series_of("a").is_none());
    assert_eq!(node.usage()["a"].sent[0].series, 0);

    receive_and_send(&node, "out");
    wal.close();
    assert_eq!(sent_items(&start(storage.path()).0), [("out".into(), 10)]);
}

#[test]
fn removed_destinations_keep_their_totals_under_one_name() {
    let storage = tempfile::tempdir().unwrap();
    let (node, wal) = start(storage.path());
    for destination in ["first", "second", "kept"] {
        receive_and_send(&node, destination);
    }
    node.release_destinations(&["first".into(), "second".into()].into());
    node.maintain(storage.path());
    wal.close();
    assert_eq!(
        sent_items(&start(storage.path()).0),
        [(REMOVED_DESTINATIONS.into(), 10), ("kept".into(), 5)]
    );
}
