//! Compares Corten with a plain sender of ten consumers, under sustained load and with the default
//! retry settings, in front of a backend that mostly works.
//!
//! The random simulation ends its faults before it compares, so it cannot detect a growing backlog.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep_until};

use super::{
    MINUTE, SECOND, START_TIME,
    backend::{BackendBehaviour, BackendProtocol, FailureMode, ModelBackend},
    gateway::{Pipeline, SimulatedGateway},
    run_cases,
    scenarios::MIMIR,
};
use crate::{
    batch::{MergeSettings, Signal},
    delivery::{
        DeliverySettings, DeliveryVerdict, PayloadFamily, QueueSettings, RetryPolicy,
        tests::settings,
    },
};

const CONSUMERS: usize = 10;
const CLIENTS: u32 = 20;

/// Requests per second, from all clients together. Each has one item.
const RATE: u32 = 10;

/// The duration of the load, and the part at its start whose delays are not compared.
const LOAD_SECONDS: u32 = 90;
const SETTLE_SECONDS: u32 = 50;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BackendFlaw {
    /// One request in thirty gets 503.
    RareErrors,
    /// A rate limit of twice the traffic, and an outage of ten seconds. As in Tempo, the burst lasts
    /// one second and `Retry-After` is five.
    RateLimit,
    /// The traffic occupies half of the consumers.
    Latency,
}

impl BackendFlaw {
    fn behaviour(self) -> BackendBehaviour {
        let limit = f64::from(2 * RATE);
        match self {
            Self::RareErrors => MIMIR,
            Self::RateLimit => BackendBehaviour {
                rate_limit: Some((limit, limit)),
                ..MIMIR
            },
            Self::Latency => BackendBehaviour {
                latency: SECOND / 2,
                ..MIMIR
            },
        }
    }

    fn failure_at(self, second: u32) -> Option<FailureMode> {
        match (self, second) {
            (Self::RareErrors, _) => Some(FailureMode::Rare(30)),
            (Self::RateLimit, 2..12) => Some(FailureMode::Status(503)),
            _ => None,
        }
    }
}

/// The default retry settings of the protocol's exporter.
pub(super) fn default_retry(protocol: BackendProtocol) -> RetryPolicy {
    let otlp = settings().retry;
    let (initial, max) = match protocol.family() {
        PayloadFamily::Otlp => return otlp,
        PayloadFamily::Prometheus => (Duration::from_millis(30), 5 * SECOND),
        PayloadFamily::Loki | PayloadFamily::Pyroscope => (SECOND / 2, 5 * MINUTE),
    };
    RetryPolicy {
        initial,
        max,
        multiplier: 2.0,
        randomization: 0.1,
        ..otlp
    }
}

/// The plain sender keeps each series in order. Where order does not matter, a client therefore
/// rotates through the ten series of its resource or service.
fn series_of(protocol: BackendProtocol, request: u32) -> u32 {
    let first = request % CLIENTS * 10;
    if protocol.signal() == Signal::Metrics || protocol == BackendProtocol::Loki {
        first
    } else {
        first + request / CLIENTS % 10
    }
}

/// The median and the 90th percentile of the time from commit to storage.
fn delays(gateway: &SimulatedGateway, backend: &ModelBackend) -> [Duration; 2] {
    let history = gateway.history.lock();
    let state = backend.state();
    let mut delays: Vec<Duration> = (SETTLE_SECONDS * RATE..LOAD_SECONDS * RATE)
        .filter_map(|id| Some(*state.stored.get(&id)? - history.committed[&id]))
        .collect();
    delays.sort_unstable();
    [50, 90].map(|percent| delays[delays.len() * percent / 100])
}

async fn compare(protocol: BackendProtocol, flaw: BackendFlaw, merging: Option<MergeSettings>) {
    let backend = Arc::new(ModelBackend::new(protocol, flaw.behaviour(), 0));
    let settings = DeliverySettings {
        queue: Some(QueueSettings {
            consumers: CONSUMERS,
            merging,
            ..QueueSettings::default()
        }),
        retry: default_retry(protocol),
        ..settings()
    };
    let mut gateway = SimulatedGateway::start(
        Pipeline::direct(protocol),
        vec![(backend.clone(), settings)],
    );
    let plain = gateway.plain_senders[0].clone();
    plain.limit_consumers(CONSUMERS);
    for backend in [&*backend, &plain.backend] {
        backend.state().rate_limit_delay = Some(5);
    }

    let start = Instant::now();
    for request in 0..LOAD_SECONDS * RATE {
        sleep_until(start + SECOND * request / RATE).await;
        backend.state().outage = flaw.failure_at(request / RATE);
        gateway.time = START_TIME + i64::from(1000 * request / RATE);
        let series = [series_of(protocol, request)];
        gateway.submit(0, series, |_| false).await.unwrap();
    }
    gateway
        .wait(10 * MINUTE, SimulatedGateway::is_drained)
        .await;
    plain.finish().await;
    let missing = gateway.missing(0);
    assert!(missing.is_empty(), "items are not stored: {missing:?}");

    let own = delays(&gateway, &backend);
    let reference = delays(&gateway, &plain.backend);
    assert!(
        own.into_iter()
            .zip(reference)
            .all(|(own, reference)| own <= 2 * reference + 2 * SECOND),
        "the median and p90 delays are {own:.1?}, against the plain sender's {reference:.1?}"
    );

    let errors = backend
        .state()
        .requests
        .iter()
        .filter(|(_, _, verdict)| *verdict != DeliveryVerdict::Delivered)
        .count();
    let plain_errors = plain.backend.state().received - gateway.acknowledged.len();
    assert!(
        errors <= 3 * plain_errors + 30,
        "{errors} requests failed, against the plain sender's {plain_errors}"
    );
    gateway.stop().await;
}

fn compare_every_protocol(flaw: BackendFlaw, merging: Option<MergeSettings>) {
    let protocols = BackendProtocol::ALL
        .into_iter()
        .chain([BackendProtocol::OtlpLogs]);
    run_cases("protocol", protocols, async |protocol| {
        compare(protocol, flaw, merging).await
    });
}

#[test]
fn full_batches_keep_up_with_rare_errors() {
    compare_every_protocol(BackendFlaw::RareErrors, Some(MergeSettings::NONE));
}

#[test]
fn merged_requests_keep_up_with_rare_errors() {
    compare_every_protocol(BackendFlaw::RareErrors, None);
}

#[test]
fn full_batches_catch_up_under_a_rate_limit() {
    compare_every_protocol(BackendFlaw::RateLimit, Some(MergeSettings::NONE));
}

#[test]
fn merged_requests_catch_up_under_a_rate_limit() {
    compare_every_protocol(BackendFlaw::RateLimit, None);
}

#[test]
fn full_batches_keep_up_with_a_distant_backend() {
    compare_every_protocol(BackendFlaw::Latency, Some(MergeSettings::NONE));
}
