//! A queue that is behind delivers as much as its concurrency limit allows.

use std::{sync::Arc, time::Duration};

use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tokio::time::{Instant, sleep};

use super::{
    backend::{BackendBehaviour, BackendProtocol, ModelBackend},
    gateway::{Pipeline, SimulatedGateway},
    run_seeds,
    scenarios::{MIMIR, drain},
};
use crate::{
    batch::MergeSettings,
    delivery::{DeliverySettings, QueueSettings, tests::settings},
};

/// A gateway that sends each record as a request, with at most this many in flight.
fn start(backend: &Arc<ModelBackend>, consumers: usize) -> SimulatedGateway {
    let settings = DeliverySettings {
        queue: Some(QueueSettings {
            consumers,
            merging: Some(MergeSettings::NONE),
            ..QueueSettings::default()
        }),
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
