//! One scenario for each kind of response in `docs/contributing/delivery.md`.

use std::collections::BTreeSet;

use tokio::time::{Instant, sleep};

use super::{
    MINUTE, SECOND,
    backend::{BackendBehaviour, BackendProtocol, FailureMode},
    clock,
    comparison::assert_matches_plain_sender,
    gateway::{self, Pipeline},
    run_cases,
    scenarios::{METRICS, MIMIR, PROMETHEUS, drain, start, start_pipeline},
};

#[test]
fn failures_for_an_hour_lose_nothing() {
    let failures = [500, 503, 401].into_iter();
    let failures =
        failures.flat_map(|status| [FailureMode::Status(status), FailureMode::Flaky(status)]);
    let cases =
        failures.flat_map(|failure| BackendProtocol::ALL.map(|protocol| (protocol, failure)));
    run_cases("case", cases, async |(protocol, failure)| {
        let (mut gateway, backend) = start(protocol, MIMIR, true);
        gateway.submit(0, 0..2, |_| false).await;
        drain(&gateway).await;

        backend.state().outage = Some(failure);
        for _ in 0..60 {
            gateway.submit(0, 0..2, |_| false).await;
            sleep(MINUTE).await;
        }
        backend.state().outage = None;
        let recovered_at = Instant::now();

        drain(&gateway).await;
        assert_eq!(gateway.missing(0), [].into());
        assert_matches_plain_sender(gateway, recovered_at).await;
    });
}

#[test]
fn known_permanent_error_makes_a_dead_letter_at_once() {
    clock::run(async {
        for protocol in [BackendProtocol::OtlpMetrics, BackendProtocol::Pyroscope] {
            let behaviour = BackendBehaviour {
                on_poison: FailureMode::KnownError,
                ..PROMETHEUS
            };
            let (mut gateway, _) = start(protocol, behaviour, true);
            let start = Instant::now();
            let bad = gateway.submit(0, 0..4, |_| true).await.unwrap();
            gateway.submit(0, 0..4, |_| false).await;
            sleep(SECOND).await;

            assert_eq!(gateway.dead_letters(0).await, BTreeSet::from_iter(bad));
            assert_eq!(gateway.missing(0), [].into(), "{protocol:?}");
            assert_matches_plain_sender(gateway, start).await;
        }
    });
}

#[test]
fn client_that_keeps_sending_deltas_does_not_fill_the_wal() {
    clock::run(async {
        let pipeline = Pipeline {
            wal_budget: Some(32 << 10),
            ..Pipeline::direct(BackendProtocol::OtlpMetrics)
        };
        let behaviour = BackendBehaviour {
            on_poison: FailureMode::Deltas,
            ..PROMETHEUS
        };
        let (mut gateway, _) = start_pipeline(pipeline, behaviour, true);
        let start = Instant::now();
        for second in 0..100 {
            gateway.submit(0, 100..120, |_| true).await;
            let accepted = gateway.submit(0, 0..4, |_| false).await;
            assert!(accepted.is_some(), "refused after {second} s");
            sleep(SECOND).await;
        }
        assert_matches_plain_sender(gateway, start).await;
    });
}

#[test]
fn record_of_the_only_client_that_keeps_failing_becomes_a_dead_letter() {
    clock::run(async {
        let pages = BackendProtocol::ALL.map(|protocol| (protocol, FailureMode::ProxyPage));
        let otlp = [BackendProtocol::OtlpMetrics, BackendProtocol::OtlpTraces];
        let errors = otlp.map(|protocol| (protocol, FailureMode::Status(500)));
        for (protocol, on_poison) in pages.into_iter().chain(errors) {
            let behaviour = BackendBehaviour { on_poison, ..MIMIR };
            let (mut gateway, _) = start(protocol, behaviour, true);
            let start = Instant::now();
            for round in 0..60 {
                gateway.submit(0, 0..4, |_| round == 2).await;
                sleep(10 * SECOND).await;
            }

            let context = format!("{protocol:?} {on_poison:?}");
            assert_eq!(gateway.missing(0), [].into(), "{context}");
            assert_eq!(
                gateway.dead_letters(0).await,
                (8..12).collect(),
                "{context}"
            );
            assert_matches_plain_sender(gateway, start).await;
        }
    });
}

#[test]
fn error_page_for_one_request_delays_its_series_only_for_the_patience() {
    let cases = METRICS
        .into_iter()
        .flat_map(|protocol| [1, 20, 40].map(|series| (protocol, series)));
    run_cases("case", cases, async |(protocol, bad_series)| {
        let behaviour = BackendBehaviour {
            on_poison: FailureMode::ProxyPage,
            ..PROMETHEUS
        };
        let (mut gateway, _) = start(protocol, behaviour, true);
        for second in 0..24 {
            gateway.submit(0, 0..40, |_| false).await;
            if second == 2 {
                gateway.submit(0, 0..bad_series, |_| true).await;
            }
            sleep(SECOND).await;
        }
        assert_eq!(gateway.missing(0), [].into());
        gateway.stop().await;
    });
}

#[test]
fn series_of_a_failed_shard_wait_until_the_wal_is_full_and_are_not_deleted() {
    clock::run(async {
        let pipeline = Pipeline {
            wal_budget: Some(16 << 10),
            ..Pipeline::direct(BackendProtocol::RemoteWrite)
        };
        let (mut gateway, backend) = start_pipeline(pipeline, MIMIR, true);
        backend.state().outage = Some(FailureMode::ShardDown);
        let mut refused = 0;
        for _ in 0..200 {
            refused += u32::from(gateway.submit(0, 0..8, |_| false).await.is_none());
            sleep(10 * SECOND).await;
        }

        assert!((1..180).contains(&refused), "{refused}");
        let failing = gateway.acknowledged.iter().filter(|id| *id % 4 == 0);
        assert_eq!(gateway.missing(0), failing.copied().collect());
        assert_eq!(gateway.totals(0).dropped, [].into());
        backend.state().outage = None;
        assert_matches_plain_sender(gateway, Instant::now()).await;
    });
}

#[test]
fn streams_over_a_limit_are_retried_while_the_others_flow() {
    clock::run(async {
        for protocol in [BackendProtocol::Loki, BackendProtocol::Pyroscope] {
            for is_raised in [true, false] {
                let behaviour = BackendBehaviour {
                    series_max: Some(3),
                    ..MIMIR
                };
                let (mut gateway, backend) = start(protocol, behaviour, true);
                let start = Instant::now();
                for _ in 0..20 {
                    gateway.submit(0, 0..4, |_| false).await;
                    sleep(10 * SECOND).await;
                    assert_eq!(gateway.missing(0), [].into(), "{protocol:?}");
                }
                assert_eq!(gateway.dead_letters(0).await, [].into(), "{protocol:?}");

                if is_raised {
                    backend.state().series_max = None;
                }
                sleep(10 * MINUTE).await;
                drain(&gateway).await;
                let limited = (0..80).filter(|id| id % 4 == 3 && !is_raised);
                assert_eq!(gateway.dead_letters(0).await, limited.collect());
                assert_matches_plain_sender(gateway, start).await;
            }
        }
    });
}

#[test]
fn probe_does_not_pass_a_backlog_of_another_client_by_an_hour() {
    clock::run(async {
        for seconds in (10..40).step_by(3) {
            let (mut gateway, backend) = start(BackendProtocol::RemoteWrite, PROMETHEUS, true);
            backend.state().outage = Some(FailureMode::RetryAfter);
            for _ in 0..18 {
                gateway.time += 10 * MINUTE.as_millis() as i64;
                gateway.submit(0, 0..4, |_| false).await;
            }
            // Only this record shares no series with the backlog. It depends on timing whether the
            // plain sender stores the backlog before it, so the two are not compared.
            gateway.submit(0, [0, 100], |_| false).await;
            gateway.submit(0, [101], |_| false).await;
            sleep(seconds * SECOND).await;

            backend.state().outage = None;
            drain(&gateway).await;
            assert_eq!(gateway.missing(0), [].into(), "{seconds}");
            gateway.stop().await;
        }
    });
}

#[test]
fn splitting_saves_the_valid_items_of_a_rolled_back_request() {
    clock::run(async {
        let behaviour = BackendBehaviour {
            on_poison: FailureMode::KnownError,
            ..PROMETHEUS
        };
        let (mut gateway, _) = start(BackendProtocol::OtlpMetrics, behaviour, true);
        let start = Instant::now();
        gateway.submit(0, 0..200, |series| series == 77).await;
        sleep(SECOND).await;
        assert_eq!(gateway.dead_letters(0).await, [77].into());
        assert_eq!(gateway.totals(0).delivered, 199);

        // These records use up the budget, which must not cost the valid records between them.
        let mut valid = BTreeSet::new();
        for _ in 0..20 {
            gateway.submit(0, 1000..1200, |_| true).await;
            valid.extend(gateway.submit(0, 0..200, |_| false).await.unwrap());
        }
        sleep(10 * SECOND).await;
        assert_eq!(gateway.totals(0).queued, 0);
        assert!(gateway.dead_letters(0).await.is_disjoint(&valid));
        assert_matches_plain_sender(gateway, start).await;
    });
}

#[test]
fn partly_stored_request_is_one_dead_letter_and_is_not_resent() {
    clock::run(async {
        let limited = BackendBehaviour {
            series_max: Some(6),
            ..MIMIR
        };
        let counting = BackendBehaviour {
            has_partial_success: true,
            ..limited
        };
        let cases = METRICS.map(|protocol| (protocol, limited));
        let otlp = (BackendProtocol::OtlpMetrics, counting);
        for (protocol, behaviour) in cases.into_iter().chain([otlp]) {
            let (mut gateway, backend) = start(protocol, behaviour, true);
            let start = Instant::now();
            gateway.submit(0, 0..8, |_| false).await;
            drain(&gateway).await;

            let letters = gateway::list_dead_letters(&gateway.services, 0).await;
            assert_eq!(backend.state().received, 1, "{protocol:?}");
            assert_eq!(letters.len(), 1, "{protocol:?}");
            assert_eq!(letters[0].request_items, Some(8), "{protocol:?}");
            assert_eq!(gateway.dead_letters(0).await, (0..8).collect());

            let totals = gateway.totals(0);
            assert_eq!(totals.dropped_for("dead_lettered"), letters[0].items);
            if behaviour.has_partial_success {
                assert_eq!((totals.delivered, letters[0].items), (6, 2));
            }
            assert_matches_plain_sender(gateway, start).await;
        }
    });
}
