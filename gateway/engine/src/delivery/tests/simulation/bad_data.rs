//! Scenarios in which the handling of bad data or of an outage could cost valid data or requests.

use tokio::time::{Instant, sleep};

use super::{
    MINUTE, SECOND,
    backend::{BackendBehaviour, BackendProtocol, FailureMode},
    clock,
    comparison::assert_matches_plain_sender,
    scenarios::{METRICS, MIMIR, PROMETHEUS, drain, start},
};

const INTERNAL_ERROR: BackendBehaviour = BackendBehaviour {
    on_poison: FailureMode::Status(500),
    ..MIMIR
};

#[test]
fn one_delta_export_does_not_stop_its_application() {
    clock::run(async {
        let behaviour = BackendBehaviour {
            on_poison: FailureMode::Deltas,
            ..PROMETHEUS
        };
        let (mut gateway, _) = start(BackendProtocol::OtlpMetrics, behaviour, true);
        let start = Instant::now();
        for second in 0..20 {
            gateway.submit(0, 0..20, |_| second == 2).await;
            gateway.submit(0, 100..120, |_| false).await;
            sleep(SECOND).await;
        }
        assert_matches_plain_sender(gateway, start).await;
    });
}

#[test]
fn occasional_failures_do_not_keep_bad_data_parked() {
    clock::run(async {
        let (mut gateway, backend) = start(BackendProtocol::OtlpMetrics, INTERNAL_ERROR, true);
        for round in 0..60 {
            backend.state().outage = (round % 6 == 5).then_some(FailureMode::Status(503));
            gateway.submit(0, 0..4, |_| round == 0).await;
            gateway.submit(0, 100..104, |_| false).await;
            sleep(SECOND).await;
            backend.state().outage = None;
            sleep(9 * SECOND).await;
        }
        assert_eq!(gateway.dead_letters(0).await, (0..4).collect());
        assert_eq!(gateway.missing(0), [].into());
        gateway.stop().await;
    });
}

#[test]
fn rejected_probe_does_not_hide_an_outage() {
    clock::run(async {
        let behaviour = BackendBehaviour {
            on_poison: FailureMode::Deltas,
            ..PROMETHEUS
        };
        let (mut gateway, backend) = start(BackendProtocol::OtlpMetrics, behaviour, true);
        backend.state().outage = Some(FailureMode::StorageDown);
        for _ in 0..20 {
            gateway.submit(0, 0..4, |_| false).await;
            gateway.submit(0, 100..104, |_| true).await;
            sleep(30 * SECOND).await;
        }
        assert!(!gateway.has_parked(0));

        backend.state().outage = None;
        drain(&gateway).await;
        assert_eq!(gateway.missing(0), [].into());
        gateway.stop().await;
    });
}

#[test]
fn run_of_bad_exports_does_not_stop_the_only_client() {
    clock::run(async {
        let (mut gateway, _) = start(BackendProtocol::OtlpMetrics, INTERNAL_ERROR, true);
        for minute in 0..60 {
            gateway.submit(0, 0..4, |_| minute < 20).await;
            sleep(MINUTE).await;
        }
        assert_eq!(gateway.missing(0), [].into());
        assert_eq!(gateway.dead_letters(0).await, (0..80).collect());
        gateway.stop().await;
    });
}

#[test]
fn probe_does_not_expire_a_backlog() {
    clock::run(async {
        // The outage ends at different points between a retry and a probe.
        for seconds in (10..40).step_by(3) {
            let (mut gateway, backend) = start(BackendProtocol::RemoteWrite, PROMETHEUS, true);
            gateway.submit(0, 0..4, |_| false).await;
            drain(&gateway).await;

            backend.state().outage = Some(FailureMode::RetryAfter);
            for minute in 0..180 {
                gateway.time += MINUTE.as_millis() as i64;
                let pod = 10 + minute / 60;
                gateway.submit(0, [0, 1, 2, 3, pod], |_| false).await;
            }
            sleep(seconds * SECOND).await;
            backend.state().outage = None;
            assert_matches_plain_sender(gateway, Instant::now()).await;
        }
    });
}

#[test]
fn second_writer_does_not_multiply_requests() {
    clock::run(async {
        let (mut gateway, _) = start(BackendProtocol::RemoteWrite, PROMETHEUS, true);
        let start = Instant::now();
        for second in 0..30 {
            let host = 1000 * (1 + second % 5);
            gateway.time += 10_000;
            gateway.submit(0, 0..20, |_| false).await;
            gateway.submit(0, host..host + 100, |_| false).await;
            gateway.time -= 3000;
            let late = gateway.submit(0, host..host + 100, |_| false).await;
            gateway.expect_rejection(&late.unwrap());
            sleep(SECOND).await;
        }
        assert_matches_plain_sender(gateway, start).await;
    });
}

#[test]
fn series_limit_does_not_multiply_requests() {
    clock::run(async {
        for protocol in METRICS {
            let behaviour = BackendBehaviour {
                series_max: Some(50),
                ..MIMIR
            };
            let (mut gateway, _) = start(protocol, behaviour, true);
            let start = Instant::now();
            for second in 0..25 {
                let pod = 100 * (1 + second);
                let series = (0..50).chain(pod..pod + 50);
                gateway.submit(0, series, |_| false).await;
                sleep(SECOND).await;
            }
            assert_matches_plain_sender(gateway, start).await;
        }
    });
}
