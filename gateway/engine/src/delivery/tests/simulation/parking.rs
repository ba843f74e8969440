//! Scenarios in which some data keeps failing, or has expired, while the backend accepts other data.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{
    MINUTE, SECOND,
    backend::{AGE_MAX, BackendBehaviour, BackendProtocol, FailureMode},
    clock,
    comparison::assert_matches_plain_sender,
    gateway::SimulatedGateway,
    plan::AMBIGUOUS,
    run_cases,
    scenarios::{METRICS, MIMIR, PROMETHEUS, drain, start},
};
use crate::{
    batch::QueueKind,
    delivery::{QueueAdmin, QueueOperation, QueueSelector, QueueSize},
};

/// A backend whose response to poison every protocol retries.
const UNAVAILABLE: BackendBehaviour = BackendBehaviour {
    on_poison: FailureMode::Status(503),
    ..MIMIR
};

fn parked_items(gateway: &SimulatedGateway) -> u64 {
    let queues = gateway.services.wal().iter_queues();
    let parked = queues.filter(|stats| QueueKind::parse(&stats.name).location().is_parked());
    parked.map(|stats| stats.items).sum()
}

/// Repairs the backend, which must then store everything.
async fn assert_complete_after_repair(gateway: SimulatedGateway) {
    gateway.destinations[0].0.repair();
    drain(&gateway).await;

    let totals = gateway.totals(0);
    let items = gateway.acknowledged.len() as u64;
    assert_eq!(gateway.missing(0), [].into(), "{:?}", gateway.pipeline);
    assert_eq!(
        (totals.accepted, totals.delivered),
        (items, items),
        "{totals:?}"
    );
    gateway.stop().await;
}

#[test]
fn failing_items_delay_only_their_own_series() {
    let failures = AMBIGUOUS.into_iter().enumerate();
    let cases =
        failures.flat_map(|failure| BackendProtocol::ALL.map(|protocol| (protocol, failure)));
    run_cases("case", cases, async |(protocol, (number, on_poison))| {
        let behaviour = BackendBehaviour { on_poison, ..MIMIR };
        let (mut gateway, _) = start(protocol, behaviour, number % 2 == 0);
        let start = Instant::now();
        for _ in 0..12 {
            gateway.submit(0, [9], |_| true).await;
        }
        for batch in 0..12 {
            gateway
                .submit(0, 0..8, |series| series == batch && series < 5)
                .await;
        }
        if !gateway.plain_senders[0].retries_poison() {
            return assert_matches_plain_sender(gateway, start).await;
        }

        gateway
            .wait(2 * MINUTE, |gateway| gateway.held_back(0).is_empty())
            .await;
        assert_eq!(gateway.held_back(0), [].into());
        assert_complete_after_repair(gateway).await;
    });
}

#[test]
fn client_that_keeps_sending_failing_data_does_not_delay_others() {
    run_cases("protocol", BackendProtocol::ALL, async |protocol| {
        let (mut gateway, _) = start(protocol, UNAVAILABLE, true);
        for round in 0..20 {
            gateway.submit(0, 100..120, |_| true).await;
            gateway.submit(0, 0..20, |_| false).await;
            sleep(10 * SECOND).await;
            assert!(round < 2 || gateway.missing(0).is_empty(), "round {round}");
        }

        assert_eq!(parked_items(&gateway), 400);
        assert_complete_after_repair(gateway).await;
    });
}

#[test]
fn parked_series_stay_in_order_through_a_restart() {
    clock::run(async {
        for protocol in METRICS {
            let (mut gateway, backend) = start(protocol, MIMIR, true);
            backend.state().outage = Some(FailureMode::ShardDown);
            for _ in 0..25 {
                gateway.submit(0, 0..8, |_| false).await;
                sleep(SECOND).await;
            }
            assert_eq!(parked_items(&gateway), 50);

            gateway.stop_components().await;
            gateway.restart(false);
            sleep(SECOND / 10).await;
            backend.state().outage = None;
            gateway.submit(0, 0..8, |_| false).await;
            assert_complete_after_repair(gateway).await;
        }
    });
}

#[test]
fn recovered_series_pass_parked_series_that_still_fail() {
    clock::run(async {
        let (mut gateway, backend) = start(BackendProtocol::RemoteWrite, MIMIR, true);
        for round in 0..60 {
            backend.state().outage = (round >= 20).then_some(FailureMode::ShardDown);
            gateway.submit(0, 0..8, |series| series == 1).await;
            sleep(SECOND).await;
        }

        backend.state().outage = None;
        assert!(
            gateway
                .wait(2 * MINUTE, |gateway| gateway.missing(0).is_empty())
                .await
        );
        assert_complete_after_repair(gateway).await;
    });
}

#[test]
fn skipping_a_parked_record_releases_its_series_and_spares_other_data() {
    clock::run(async {
        for parked in [Some(true), None] {
            let (mut gateway, backend) = start(BackendProtocol::RemoteWrite, MIMIR, true);
            for round in 0..10 {
                gateway
                    .submit(0, 0..2, |series| series == 0 && round == 0)
                    .await;
                sleep(SECOND).await;
            }
            backend.state().outage = Some(FailureMode::ConnectionRefused);
            gateway.submit(0, 0..2, |_| false).await;
            sleep(SECOND).await;

            let selector = QueueSelector {
                parked,
                ..QueueSelector::default()
            };
            let skip = QueueOperation::Skip { records: 1 };
            QueueAdmin::new(&gateway.services)
                .apply(&selector, &skip)
                .await
                .unwrap();
            backend.state().outage = None;
            drain(&gateway).await;

            assert_eq!(gateway.missing(0), [].into());
            assert_eq!(gateway.totals(0).dropped_for("skipped"), 1);
            gateway.stop().await;
        }
    });
}

#[test]
fn outage_does_not_reorder_a_stream() {
    clock::run(async {
        for seconds in (10..60).step_by(5) {
            let behaviour = BackendBehaviour {
                latency: Duration::from_millis(1),
                ..MIMIR
            };
            let (mut gateway, backend) = start(BackendProtocol::Loki, behaviour, true);
            backend.state().outage = Some(FailureMode::Status(503));
            for _ in 0..seconds {
                gateway.submit(0, [0], |_| false).await;
                sleep(SECOND).await;
            }
            sleep(SECOND / 2).await;

            assert_complete_after_repair(gateway).await;
            assert!(backend.state().stored.values().is_sorted(), "{seconds}");
        }
    });
}

#[test]
fn throttled_stream_keeps_its_order() {
    clock::run(async {
        let behaviour = BackendBehaviour {
            on_poison: FailureMode::StreamThrottled,
            ..MIMIR
        };
        let (mut gateway, backend) = start(BackendProtocol::Loki, behaviour, true);

        gateway.submit(0, [0], |_| true).await;
        for _ in 0..10 {
            sleep(SECOND).await;
            gateway.submit(0, [0, 1], |_| false).await;
        }
        sleep(MINUTE).await;

        let other_stream: Vec<u32> = (2..=20).step_by(2).collect();
        let stored: Vec<u32> = backend.state().stored.keys().copied().collect();
        assert_eq!(stored, other_stream);

        assert_complete_after_repair(gateway).await;
    });
}

#[test]
fn outage_parks_nothing() {
    clock::run(async {
        for failure in AMBIGUOUS {
            let (mut gateway, backend) = start(BackendProtocol::RemoteWrite, MIMIR, true);
            backend.state().outage = Some(failure);
            for _ in 0..10 {
                gateway.submit(0, 0..8, |_| false).await;
                sleep(MINUTE).await;
            }

            assert_eq!(parked_items(&gateway), 0);
            assert_complete_after_repair(gateway).await;
        }
    });
}

#[test]
fn failing_items_do_not_keep_a_bounded_queue_full() {
    // Each profile is a request, so a batch of eight would never fit into this queue.
    let protocols = BackendProtocol::ALL.into_iter();
    let protocols = protocols.filter(|protocol| *protocol != BackendProtocol::Pyroscope);
    run_cases("protocol", protocols, async |protocol| {
        let (mut gateway, _) = start(protocol, UNAVAILABLE, true);
        gateway.stop_components().await;
        gateway.destinations[0].1.queue.as_mut().unwrap().size = QueueSize::Requests(1);
        gateway.start_components();

        for _ in 0..3 {
            let accepted = gateway.submit(0, 0..8, |series| series >= 4).await;
            assert!(accepted.is_some());
            sleep(2 * MINUTE).await;
        }
        assert_eq!(gateway.totals(0).delivered, 12);
        assert_complete_after_repair(gateway).await;
    });
}

#[test]
fn expired_backlog_is_set_aside_in_few_requests() {
    clock::run(async {
        for protocol in METRICS {
            for rolls_back in [false, true] {
                let behaviour = BackendBehaviour {
                    rolls_back,
                    ..MIMIR
                };
                let (mut gateway, backend) = start(protocol, behaviour, true);
                gateway.set_head(0, 40_500 + AGE_MAX);
                // Each of 32 targets is scraped at a time of its own.
                for target in (0..32).cycle().take(96) {
                    gateway
                        .submit(0, target * 20..target * 20 + 20, |_| false)
                        .await;
                }
                drain(&gateway).await;

                let requests = backend.state().requests.len();
                // A rollback is halved between the records, of which a plain sender sends each.
                let requests_max = if rolls_back { 96 } else { 30 };
                assert!(
                    requests <= requests_max,
                    "{protocol:?} {rolls_back}: {requests}"
                );
                assert_eq!(gateway.missing(0), (0..800).collect());
                assert!(
                    gateway
                        .dead_letters(0)
                        .await
                        .is_superset(&(0..800).collect())
                );
                assert!(gateway.totals(0).delivered <= 1120);
                gateway.stop().await;
            }
        }
    });
}

#[test]
fn overtaken_backlog_is_not_searched_sample_by_sample() {
    clock::run(async {
        let (mut gateway, backend) = start(BackendProtocol::RemoteWrite, PROMETHEUS, true);
        backend.state().outage = Some(FailureMode::ConnectionRefused);
        for _ in 0..5 {
            gateway.submit(0, 0..1000, |_| false).await;
        }
        gateway.overtake(0, 0, 1000);
        gateway.submit(0, 0..1000, |_| false).await;
        sleep(MINUTE).await;

        backend.state().outage = None;
        drain(&gateway).await;
        assert_eq!(gateway.totals(0).delivered, 1000);
        assert_eq!(gateway.dead_letters(0).await, (0..5000).collect());
        let requests = backend.state().requests.len();
        assert!(requests < 1000, "{requests}");
        gateway.stop().await;
    });
}

#[test]
fn backlog_drains_at_nine_tenths_of_a_rate_limit() {
    clock::run(async {
        // Loki's burst lasts for 1.5 seconds, and it requests no delay.
        let behaviour = BackendBehaviour {
            rate_limit: Some((40.0, 60.0)),
            ..MIMIR
        };
        let (mut gateway, backend) = start(BackendProtocol::Loki, behaviour, false);
        gateway.stop_components().await;
        gateway.destinations[0].1.retry.initial = 5 * SECOND;
        gateway.start_components();

        let start = Instant::now();
        for batch in 0..200 {
            gateway
                .submit(0, batch * 20..batch * 20 + 20, |_| false)
                .await;
        }
        drain(&gateway).await;

        let end = *backend.state().stored.values().max().unwrap();
        let rate = 4000.0 / (end - start).as_secs_f64();
        assert!(rate >= 36.0, "{rate}");
        assert_complete_after_repair(gateway).await;
    });
}
