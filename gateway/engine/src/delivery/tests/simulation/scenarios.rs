//! Fixed scenarios on the simulated gateway, one for each guarantee of the send path.

use std::{sync::Arc, time::Duration};

use tokio::time::sleep;

use super::{
    MINUTE,
    backend::{BackendBehaviour, BackendProtocol, FailureMode, HA_REPLICAS, ModelBackend},
    clock,
    gateway::{Pipeline, SimulatedGateway},
    stage::Holding,
};
use crate::{
    batch::MergeSettings,
    delivery::{QueueSettings, tests::settings},
};

pub(super) const METRICS: [BackendProtocol; 3] = [
    BackendProtocol::RemoteWrite,
    BackendProtocol::RemoteWrite2,
    BackendProtocol::OtlpMetrics,
];

pub(super) const MIMIR: BackendBehaviour = BackendBehaviour {
    rolls_back: false,
    has_partial_success: false,
    on_poison: FailureMode::Status(500),
    lost_responses: 0.0,
    latency: Duration::from_millis(40),
    items_max: None,
    series_max: None,
    rate_limit: None,
};

pub(super) const PROMETHEUS: BackendBehaviour = BackendBehaviour {
    rolls_back: true,
    ..MIMIR
};

/// A gateway with one destination, which sends each batch as a request unless it `merges`.
pub(super) fn start(
    protocol: BackendProtocol,
    behaviour: BackendBehaviour,
    merges: bool,
) -> (SimulatedGateway, Arc<ModelBackend>) {
    start_pipeline(Pipeline::direct(protocol), behaviour, merges)
}

pub(super) fn start_pipeline(
    pipeline: Pipeline,
    behaviour: BackendBehaviour,
    merges: bool,
) -> (SimulatedGateway, Arc<ModelBackend>) {
    let backend = Arc::new(ModelBackend::new(pipeline.protocol, behaviour, 0));
    let mut settings = settings();
    settings.retry.initial = Duration::from_millis(500);
    settings.queue = Some(QueueSettings {
        merging: (!merges).then_some(MergeSettings::NONE),
        ..QueueSettings::default()
    });
    (
        SimulatedGateway::start(pipeline, vec![(backend.clone(), settings)]),
        backend,
    )
}

pub(super) async fn drain(gateway: &SimulatedGateway) {
    let is_drained = gateway
        .wait(5 * MINUTE, |gateway| gateway.totals(0).queued == 0)
        .await;
    assert!(
        is_drained,
        "{:?} {:?}",
        gateway.pipeline.protocol,
        gateway.totals(0)
    );
}

fn is_unhealthy(gateway: &SimulatedGateway, message: &str) -> bool {
    let mut failures = gateway.states.iter().filter_map(|list| list.failure());
    failures.any(|(failure, _)| failure.contains(message))
}

#[test]
fn metric_backlog_is_stored_in_order() {
    clock::run(async {
        for protocol in METRICS {
            for failure in [FailureMode::ConnectionRefused, FailureMode::Status(503)] {
                let (mut gateway, backend) = start(protocol, MIMIR, false);
                backend.state().outage = Some(failure);
                for _ in 0..40 {
                    gateway.submit(0, 0..100, |_| false).await;
                }
                sleep(MINUTE).await;
                backend.state().outage = None;
                drain(&gateway).await;
                assert_eq!(gateway.missing(0).len(), 0, "{protocol:?} {failure:?}");
                assert_eq!(gateway.totals(0).delivered, 4000);
                gateway.stop().await;
            }
        }
    });
}

#[test]
fn backend_that_rejects_everything_pauses_the_queue() {
    clock::run(async {
        let (mut gateway, backend) = start(BackendProtocol::OtlpTraces, MIMIR, true);
        backend.state().outage = Some(FailureMode::Status(400));
        for _ in 0..4 {
            gateway.submit(0, 0..500, |_| false).await;
        }
        sleep(2 * MINUTE).await;
        assert!(
            is_unhealthy(&gateway, "rejects all traces"),
            "{:?}",
            gateway.states
        );
        assert!(
            backend.state().requests.len() < 600,
            "{}",
            backend.state().requests.len()
        );
        backend.state().outage = None;
        drain(&gateway).await;
        assert_eq!(gateway.totals(0).delivered, 2000);
        assert!(!is_unhealthy(&gateway, "rejects"));
        gateway.stop().await;
    });
}

#[test]
fn stalled_queue_is_unhealthy_until_it_delivers() {
    clock::run(async {
        let (mut gateway, backend) = start(BackendProtocol::Loki, MIMIR, true);
        backend.state().outage = Some(FailureMode::ConnectionRefused);
        gateway.submit(0, [0], |_| false).await;
        let is_stalled =
            |gateway: &SimulatedGateway| is_unhealthy(gateway, "has delivered nothing");
        assert!(!gateway.wait(4 * MINUTE, is_stalled).await);
        assert!(gateway.wait(2 * MINUTE, is_stalled).await);
        backend.state().outage = None;
        assert!(
            gateway
                .wait(2 * MINUTE, |gateway| !is_stalled(gateway))
                .await
        );
        gateway.stop().await;
    });
}

#[test]
fn overtaken_backlog_becomes_dead_letters_and_is_not_counted_as_delivered() {
    clock::run(async {
        for (protocol, rolls_back) in METRICS
            .into_iter()
            .flat_map(|one| [(one, false), (one, true)])
        {
            let (mut gateway, backend) = start(
                protocol,
                BackendBehaviour {
                    rolls_back,
                    ..MIMIR
                },
                true,
            );

            backend.state().outage = Some(FailureMode::ConnectionRefused);
            for batch in 0..6 {
                gateway.submit(0, 0..4, |_| false).await;
                if batch == 2 {
                    gateway.overtake(0, 0, 4);
                }
            }
            assert!(
                gateway
                    .wait(MINUTE, |_| backend.state().requests.len() > 2)
                    .await
            );

            gateway.stop_components().await;
            gateway.restart(false);
            backend.state().outage = None;
            drain(&gateway).await;

            let totals = gateway.totals(0);
            let context = format!("{protocol:?} {rolls_back}");
            assert_eq!(gateway.missing(0), (0..12).collect(), "{context}");
            assert!(
                gateway
                    .dead_letters(0)
                    .await
                    .is_superset(&gateway.missing(0)),
                "{context}"
            );
            assert!(
                totals.delivered <= 12 && totals.dropped_for("replayed") == 0,
                "{context} {totals:?}"
            );
            gateway.stop().await;
        }
    });
}

#[test]
fn drain_cancels_backoff_and_batch_wait() {
    clock::run(async {
        for is_down in [true, false] {
            let backend = Arc::new(ModelBackend::new(BackendProtocol::Loki, MIMIR, 0));
            backend.state().outage = is_down.then_some(FailureMode::ConnectionRefused);
            let mut settings = settings();
            settings.retry.initial = 60 * MINUTE;
            settings.retry.max = 60 * MINUTE;
            settings.queue.as_mut().unwrap().merging = Some(MergeSettings {
                items: 100,
                items_max: 0,
                wait_milliseconds: if is_down { 0 } else { 3_600_000 },
            });
            let mut gateway = SimulatedGateway::start(
                Pipeline::direct(BackendProtocol::Loki),
                vec![(backend.clone(), settings)],
            );
            gateway.submit(0, [0], |_| false).await;
            sleep(MINUTE / 2).await;
            backend.state().outage = None;
            assert_eq!(gateway.totals(0).queued, 1);
            gateway.services.shutdown().begin_drain();
            drain(&gateway).await;
            gateway.stop().await;
        }
    });
}

#[test]
fn partly_rejected_series_is_not_delivered_when_an_older_series_explains_the_error() {
    clock::run(async {
        for (protocol, restarts) in METRICS.into_iter().zip([false, false, true]) {
            let (mut gateway, backend) = start(protocol, MIMIR, true);
            // This request fails, so that the following ones are merged.
            backend.state().outage = Some(FailureMode::ConnectionRefused);
            gateway.submit(0, [2], |_| false).await;
            sleep(Duration::from_millis(100)).await;
            gateway.submit(0, [0], |_| false).await;
            gateway.submit(0, [1], |_| false).await;
            gateway.overtake(0, 0, 2);
            gateway.submit(0, [1], |_| false).await;
            if restarts {
                gateway.stop_components().await;
                gateway.restart(false);
            }
            backend.state().outage = None;
            drain(&gateway).await;
            assert_eq!(gateway.missing(0), [1, 2].into(), "{protocol:?}");
            let dead_letters = gateway.dead_letters(0).await;
            assert!(dead_letters.is_superset(&[1, 2].into()), "{protocol:?}");
            assert!(gateway.totals(0).delivered <= 2, "{protocol:?}");
            gateway.stop().await;
        }
    });
}

#[test]
fn older_samples_are_not_sent_in_one_request_with_newer_ones() {
    clock::run(async {
        for protocol in METRICS {
            let (mut gateway, backend) = start(protocol, PROMETHEUS, true);
            backend.state().outage = Some(FailureMode::ConnectionRefused);
            gateway.submit(0, [1], |_| false).await;
            sleep(Duration::from_millis(100)).await;
            for time in [20_000, 10_000] {
                gateway.time = time;
                gateway.submit(0, [0], |_| false).await;
            }
            backend.state().outage = None;
            drain(&gateway).await;
            assert_eq!(gateway.dead_letters(0).await, [2].into(), "{protocol:?}");
            assert_eq!(gateway.totals(0).delivered, 2, "{protocol:?}");
            gateway.stop().await;
        }
    });
}

#[test]
fn samples_overtaken_during_an_ambiguous_outage_become_dead_letters() {
    clock::run(async {
        for rolls_back in [false, true] {
            let behaviour = BackendBehaviour {
                rolls_back,
                ..MIMIR
            };
            let (mut gateway, backend) = start(BackendProtocol::RemoteWrite, behaviour, true);
            backend.state().outage = Some(FailureMode::Status(502));
            for _ in 0..3 {
                gateway.submit(0, 0..4, |_| false).await;
            }
            sleep(MINUTE).await;
            gateway.overtake(0, 0, 4);
            backend.state().outage = None;
            drain(&gateway).await;
            assert_eq!(gateway.dead_letters(0).await, (0..12).collect());
            gateway.stop().await;
        }
    });
}

#[test]
fn shard_that_is_unavailable_for_a_minute_causes_no_dead_letters() {
    clock::run(async {
        let on_poison = FailureMode::Status(503);
        let (mut gateway, backend) = start(
            BackendProtocol::Loki,
            BackendBehaviour { on_poison, ..MIMIR },
            true,
        );
        for _ in 0..30 {
            gateway.submit(0, 0..2, |series| series == 0).await;
            sleep(Duration::from_secs(2)).await;
        }
        for item in &mut backend.state().items {
            item.is_poison = false;
        }
        drain(&gateway).await;
        assert_eq!(gateway.totals(0).delivered, 60);
        gateway.stop().await;
    });
}

#[test]
fn overtaken_samples_become_dead_letters_if_a_reload_interrupts_their_request() {
    clock::run(async {
        let (mut gateway, backend) = start(BackendProtocol::RemoteWrite, MIMIR, true);
        gateway.time = 60_000;
        gateway.overtake(0, 0, 8);
        gateway.time = 0;
        gateway.submit(0, 0..8, |_| false).await;
        while backend.state().requests.is_empty() {
            sleep(Duration::from_millis(1)).await;
        }
        gateway.stop_components().await;
        gateway.start_components();
        drain(&gateway).await;
        assert_eq!(gateway.dead_letters(0).await, (0..8).collect());
        gateway.stop().await;
    });
}

#[test]
fn ha_replicas_that_a_stage_has_merged_are_separated() {
    clock::run(async {
        for protocol in METRICS {
            let pipeline = Pipeline {
                stage: Some(Holding {
                    interval: Duration::from_secs(3),
                    records_max: 8,
                }),
                ..Pipeline::direct(protocol)
            };
            let (mut gateway, _) = start_pipeline(pipeline, MIMIR, true);
            for series in HA_REPLICAS.into_iter().rev() {
                gateway.submit(0, series, |_| false).await;
            }
            sleep(MINUTE).await;
            assert_eq!(gateway.missing(0), [].into(), "{protocol:?}");
            gateway.stop().await;
        }
    });
}
