//! Scenarios in which a backend with a backlog of hours recovers, but still fails some series.

use std::sync::Arc;

use tokio::time::sleep;

use super::{
    MINUTE, SECOND, START_TIME,
    backend::{BackendBehaviour, BackendProtocol, FailureMode, ModelBackend},
    gateway::SimulatedGateway,
    run_cases,
    scenarios::{METRICS, MIMIR, PROMETHEUS, drain, start},
};

/// Submits eight series with the timestamp of this many minutes ago. Series 0 and 4 are in the shard
/// that can be down.
async fn submit_at(
    gateway: &mut SimulatedGateway,
    minutes_ago: i64,
    first_series: u32,
) -> Vec<u32> {
    gateway.time = START_TIME - minutes_ago * 60_000;
    let series = first_series..first_series + 8;
    gateway.submit(0, series, |_| false).await.unwrap()
}

/// Queues three hours of samples, and ends the outage for all but one shard.
async fn recover_partly(
    protocol: BackendProtocol,
    behaviour: BackendBehaviour,
    merges: bool,
) -> (SimulatedGateway, Arc<ModelBackend>) {
    let (mut gateway, backend) = start(protocol, behaviour, merges);
    backend.state().outage = Some(FailureMode::ConnectionRefused);
    for minutes_ago in (0..=180).rev().step_by(4) {
        // New series appear during the outage.
        submit_at(&mut gateway, minutes_ago, (180 - minutes_ago as u32) / 40).await;
    }
    sleep(SECOND).await;
    backend.state().outage = Some(FailureMode::ShardDown);
    (gateway, backend)
}

#[test]
fn backlog_waits_for_failing_series() {
    let variants = [(false, false), (true, false), (true, true)];
    let cases = METRICS
        .into_iter()
        .flat_map(|protocol| variants.map(|variant| (protocol, variant)))
        .flat_map(|case| [(case, false), (case, true)]);
    run_cases(
        "case",
        cases,
        async |((protocol, (merges, restarts)), rolls_back)| {
            let behaviour = if rolls_back { PROMETHEUS } else { MIMIR };
            let (mut gateway, backend) = recover_partly(protocol, behaviour, merges).await;
            sleep(MINUTE).await;
            assert!(!backend.state().stored.is_empty());
            if restarts {
                gateway.stop_components().await;
                gateway.restart(false);
            }
            sleep(MINUTE / 2).await;

            backend.state().outage = None;
            drain(&gateway).await;
            assert_eq!(gateway.missing(0), [].into());
            gateway.stop().await;
        },
    );
}

#[test]
fn wait_for_failing_series_ends_after_ten_minutes() {
    run_cases("merges", [false, true], async |merges| {
        let (gateway, backend) = recover_partly(BackendProtocol::RemoteWrite, MIMIR, merges).await;
        sleep(9 * MINUTE).await;
        assert!(backend.state().heads[&0] <= START_TIME - 149 * 60_000);

        sleep(3 * MINUTE).await;
        let missing = gateway.missing(0);
        let items = backend.state().items.clone();
        let failing = items.iter().filter(|item| item.series % 4 == 0);
        assert_eq!(missing, failing.map(|item| item.id).collect());
        gateway.stop().await;
    });
}

#[test]
fn live_samples_do_not_wait_for_failing_series() {
    run_cases("protocol", METRICS, async |protocol| {
        let (mut gateway, backend) = start(protocol, MIMIR, true);
        backend.state().outage = Some(FailureMode::ShardDown);
        submit_at(&mut gateway, 50, 0).await;
        sleep(MINUTE).await;

        // Once the backend has live samples, those of a late client can do no more harm.
        for (minutes_ago, first_series) in [(0, 0), (15, 8), (-1, 0)] {
            let ids = submit_at(&mut gateway, minutes_ago, first_series).await;
            sleep(MINUTE / 2).await;
            assert!(
                backend.state().stored.contains_key(&ids[1]),
                "{minutes_ago}"
            );
        }
        gateway.stop().await;
    });
}
