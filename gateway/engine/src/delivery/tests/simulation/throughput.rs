//! A queue that is behind delivers as much as its concurrency limit allows.

use std::{sync::Arc, time::Duration};

use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    SECOND,
    backend::{BackendBehaviour, BackendProtocol, FailureMode, ModelBackend},
    clock,
    gateway::{Pipeline, SimulatedGateway},
    run_cases, run_seeds,
    scenarios::{MIMIR, drain},
    sustained_load::default_retry,
};
use crate::{
    batch::MergeSettings,
    delivery::{DeliverySettings, DeliveryVerdict, QueueSettings, tests::settings},
};

/// A gateway that sends each record as a request, with at most this many in flight.
fn start(backend: &Arc<ModelBackend>, consumers: usize) -> SimulatedGateway {
    let settings = DeliverySettings {
        queue: Some(QueueSettings {
            consumers,
            merging: Some(MergeSettings::NONE),
            ..QueueSettings::default()
        }),
        retry: default_retry(backend.protocol),
        ..settings()
    };
    let pipeline = Pipeline::direct(backend.protocol);
    let gateway = SimulatedGateway::start(pipeline, vec![(backend.clone(), settings)]);
    // Its requests would not be compared.
    gateway.plain_senders[0].limit_consumers(0);
    gateway
}

/// The time at which the last item was stored.
fn last_stored(backend: &ModelBackend) -> Instant {
    *backend.state().stored.values().max().unwrap()
}

#[test]
fn backlog_of_independent_data_fills_the_concurrency_limit() {
    const ROUNDS: u32 = 20;
    run_seeds(0..24, async |seed| {
        let mut random = StdRng::seed_from_u64(seed);
        let protocol = BackendProtocol::ALL[seed as usize % BackendProtocol::ALL.len()];
        let latency = Duration::from_millis(*[9, 31, 101].choose(&mut random).unwrap());
        let consumers = random.random_range(2..10);
        let behaviour = BackendBehaviour { latency, ..MIMIR };
        let backend = Arc::new(ModelBackend::new(protocol, behaviour, seed));
        let mut gateway = start(&backend, consumers as usize);

        // The first requests are staggered, so that responses follow closely on other requests.
        let started = Instant::now();
        for series in 0..ROUNDS * consumers {
            gateway.submit(0, [series], |_| false).await.unwrap();
            if series < consumers {
                sleep(latency / consumers).await;
            }
        }
        drain(&gateway).await;

        // Timers are rounded up to a millisecond, twice for each request.
        let round_trip = latency + Duration::from_millis(2);
        let took = last_stored(&backend) - started;
        assert!(
            took <= (ROUNDS + 2) * round_trip,
            "{protocol:?}: {ROUNDS} rounds of {consumers} requests took {took:?} at {latency:?}"
        );
        gateway.stop().await;
    });
}

/// A Pyroscope 2, which answers when its 500 ms segment is stored.
fn pyroscope_2(rate_limit: Option<(f64, f64)>) -> Arc<ModelBackend> {
    let behaviour = BackendBehaviour {
        rate_limit,
        ..MIMIR
    };
    let backend = ModelBackend::new(BackendProtocol::Pyroscope, behaviour, 0);
    backend.state().segments = Some((SECOND / 2, Instant::now()));
    Arc::new(backend)
}

/// Submits this many profiles a second, taking turns among the tenants.
async fn submit_profiles(gateway: &mut SimulatedGateway, tenants: u32, rate: u32, seconds: u32) {
    let start = Instant::now();
    for profile in 0..rate * seconds {
        sleep_until(start + SECOND * profile / rate).await;
        let tenant = (profile % tenants) as usize;
        gateway.submit(tenant, [profile], |_| false).await.unwrap();
    }
}

/// The requests that have failed since this time.
fn failures_since(backend: &ModelBackend, since: Instant) -> usize {
    let state = backend.state();
    let requests = state.requests.iter();
    requests
        .filter(|(time, _, verdict)| *time >= since && *verdict != DeliveryVerdict::Delivered)
        .count()
}

#[test]
fn profiles_keep_up_with_pyroscope_2() {
    let rare = Some(FailureMode::Rare(100));
    let cases = [(1, 1000, None), (1, 300, rare), (30, 300, None)];
    run_cases("case", cases, async |(tenants, rate, failure)| {
        let backend = pyroscope_2(None);
        backend.state().outage = failure;
        let mut gateway = start(&backend, 10);
        submit_profiles(&mut gateway, tenants, rate, 9).await;
        let queued = gateway.totals(0).queued;
        assert!(queued <= u64::from(rate), "{queued} profiles are queued");
        gateway.stop().await;
    });
}

#[test]
fn other_number_of_consumers_stays_a_limit_for_profiles() {
    clock::run(async {
        let backend = pyroscope_2(None);
        let mut gateway = start(&backend, 11);
        submit_profiles(&mut gateway, 1, 100, 5).await;
        let stored = backend.state().stored.len();
        assert!((100..=11 * 11).contains(&stored), "{stored}");
        gateway.stop().await;
    });
}

#[test]
fn extended_window_makes_an_outage_or_a_rate_limit_no_more_expensive() {
    let cases = [
        (Some(FailureMode::Status(503)), None),
        (None, Some((10.0, 400.0))),
    ];
    run_cases("case", cases, async |(outage, rate_limit)| {
        let mut failures = Vec::new();
        // The limit of pyroscope.write was 32.
        for consumers in [32, 10] {
            let backend = pyroscope_2(rate_limit);
            let mut gateway = start(&backend, consumers);
            submit_profiles(&mut gateway, 1, 120, 8).await;
            backend.state().outage = outage;
            sleep(4 * SECOND).await;
            submit_profiles(&mut gateway, 1, 120, 1).await;
            let since = Instant::now();
            submit_profiles(&mut gateway, 1, 20, 30).await;
            failures.push(failures_since(&backend, since));
            gateway.stop().await;
        }
        assert!(failures[1] <= failures[0] + 5, "{failures:?}");
    });
}
