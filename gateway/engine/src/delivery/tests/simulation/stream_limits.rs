//! Streams that are over one of Loki's limits, and are not the last of their requests.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{
    MINUTE, SECOND,
    backend::{BackendBehaviour, BackendProtocol, FailureMode, ModelBackend},
    clock,
    gateway::SimulatedGateway,
    loki::BULKY_SERIES,
    run_cases,
    scenarios::{MIMIR, drain, start},
};

const LOKI: [BackendProtocol; 2] = [BackendProtocol::Loki, BackendProtocol::OtlpLogs];
const BULKY: u32 = BULKY_SERIES.start;

/// Admits the series below 10, which are one resource over OTLP.
const AT_STREAM_LIMIT: BackendBehaviour = BackendBehaviour {
    series_max: Some(10),
    ..MIMIR
};

/// Queues a backlog while Loki is down. Each record has these bulky lines, and then a quiet one.
async fn queue_backlog(
    gateway: &mut SimulatedGateway,
    backend: &ModelBackend,
    records: u32,
    bulky: &[u32],
) {
    backend.state().outage = Some(FailureMode::ConnectionRefused);
    for _ in 0..records {
        let series = bulky.iter().copied().chain([0]);
        gateway.submit(0, series, |_| false).await.unwrap();
    }
    backend.state().outage = None;
}

/// The number of requests that these series take.
async fn count_requests(
    gateway: &mut SimulatedGateway,
    backend: &ModelBackend,
    series: &[u32],
) -> usize {
    let before = backend.state().requests.len();
    gateway.submit(0, series.iter().copied(), |_| false).await;
    drain(gateway).await;
    backend.state().requests.len() - before
}

#[test]
fn fast_drain_of_one_stream_loses_no_line() {
    run_cases("protocol", LOKI, async |protocol| {
        let (mut gateway, backend) = start(protocol, MIMIR, true);
        if protocol == BackendProtocol::OtlpLogs {
            // Only an error shows that an OTLP backend is Loki.
            backend.state().series_max = Some(10);
            gateway.submit(0, [10], |_| false).await;
            sleep(SECOND).await;
            backend.state().series_max = None;
        }
        queue_backlog(&mut gateway, &backend, 60, &[BULKY; 8]).await;
        drain(&gateway).await;
        assert_eq!(gateway.missing(0), [].into());
        assert!(gateway.has_parked(0));

        sleep(MINUTE).await;
        assert_eq!(count_requests(&mut gateway, &backend, &[BULKY, 0]).await, 1);
        gateway.stop().await;
    });
}

#[test]
fn backend_without_a_stream_limit_is_not_throttled() {
    // The number of fast streams, and the most requests. Merged with the quiet one, 80 MiB take 54.
    let cases = LOKI
        .into_iter()
        .flat_map(|protocol| [(protocol, 1, 60), (protocol, 8, 100)]);
    run_cases("case", cases, async |(protocol, streams, requests_max)| {
        let behaviour = BackendBehaviour {
            latency: Duration::from_millis(20),
            ..MIMIR
        };
        let (mut gateway, backend) = start(protocol, behaviour, true);
        backend.state().ingester.is_unlimited = true;
        let bulky = Vec::from_iter((0..8).map(|line| BULKY + 10 * (line % streams)));
        queue_backlog(&mut gateway, &backend, 160, &bulky).await;
        drain(&gateway).await;

        let requests = backend.state().requests.len();
        assert!(requests <= requests_max, "{requests} requests");
        assert!(!gateway.has_parked(0));
        gateway.stop().await;
    });
}

#[test]
fn refused_stream_is_never_counted_as_delivered() {
    let cases = LOKI
        .into_iter()
        .flat_map(|protocol| [(protocol, false), (protocol, true)]);
    run_cases("case", cases, async |(protocol, restarts)| {
        let (mut gateway, backend) = start(protocol, AT_STREAM_LIMIT, true);
        gateway.submit(0, [0, 1, 10], |_| false).await;
        sleep(SECOND).await;
        if restarts {
            gateway.stop_components().await;
            gateway.restart(false);
        }
        for _ in 0..5 {
            gateway.submit(0, [10, 0, 1], |_| false).await;
            sleep(SECOND).await;
        }
        let totals = gateway.totals(0);
        assert_eq!((totals.delivered, totals.queued), (12, 6));

        backend.state().series_max = None;
        drain(&gateway).await;
        assert_eq!(gateway.missing(0), [].into());
        assert_eq!(count_requests(&mut gateway, &backend, &[10, 0, 1]).await, 1);
        gateway.stop().await;
    });
}

#[test]
fn streams_that_are_refused_together_lose_no_line_and_delay_no_other() {
    clock::run(async {
        let (mut gateway, backend) = start(BackendProtocol::Loki, AT_STREAM_LIMIT, false);
        gateway.submit(0, 10..1010, |_| false).await;
        for _ in 0..3 {
            let submitted = Instant::now();
            let ids = gateway
                .submit(0, (10..1010).chain([0]), |_| false)
                .await
                .unwrap();
            sleep(5 * SECOND).await;
            assert!(backend.state().stored[&ids[1000]] - submitted < 2 * SECOND);
        }
        assert_eq!(gateway.totals(0).delivered, 3);

        backend.state().series_max = None;
        let before = backend.state().requests.len();
        drain(&gateway).await;
        assert_eq!(gateway.missing(0), [].into());
        // Each stream needs one request of its own, and is merged afterwards.
        let requests = backend.state().requests.len() - before;
        assert!(requests < 2000, "{requests} requests");
        gateway.stop().await;
    });
}

#[test]
fn throttled_streams_travel_alone_after_a_restart() {
    clock::run(async {
        let behaviour = BackendBehaviour {
            on_poison: FailureMode::StreamThrottled,
            ..MIMIR
        };
        let (mut gateway, backend) = start(BackendProtocol::Loki, behaviour, true);
        for series in [&[1][..], &[2], &[1, 2], &[2, 1]] {
            gateway.submit(0, series.iter().copied(), |_| true).await;
            sleep(SECOND).await;
        }
        gateway.stop_components().await;
        backend.repair();
        backend.state().requests.clear();
        gateway.restart(false);
        drain(&gateway).await;

        {
            let state = backend.state();
            let stream = |id: &u32| state.items[*id as usize].series;
            for (_, ids, _) in &state.requests {
                assert!(
                    ids.iter().all(|id| stream(id) == stream(&ids[0])),
                    "{ids:?}"
                );
            }
            assert_eq!(state.stored.len(), 6);
        }
        gateway.stop().await;
    });
}

#[test]
fn thousand_refused_streams_delay_no_other() {
    clock::run(async {
        let (mut gateway, backend) = start(BackendProtocol::Loki, AT_STREAM_LIMIT, false);
        let refused = 10..1010;
        for series in refused.clone() {
            gateway.submit(0, [series], |_| false).await;
            sleep(SECOND / 10).await;
        }

        for round in 0..10 {
            // While the limit is lifted, the parked streams take 40 seconds for each record.
            if round == 5 {
                backend.state().series_max = None;
            }
            let submitted = Instant::now();
            let ids = gateway
                .submit(0, refused.clone().chain(0..10), |_| false)
                .await
                .unwrap();
            sleep(10 * SECOND).await;
            let state = backend.state();
            assert!(
                ids[1000..]
                    .iter()
                    .all(|id| state.stored[id] - submitted < SECOND / 10)
            );
            assert!(gateway.totals(0).delivered <= state.stored.len() as u64);
        }
        gateway
            .wait(30 * MINUTE, SimulatedGateway::is_drained)
            .await;
        assert_eq!(gateway.missing(0), [].into());
        gateway.stop().await;
    });
}
