//! Derives a pipeline, its backends and the kinds of faults from a seed.

use std::time::Duration;

use rand::{Rng, rngs::StdRng, seq::IndexedRandom};

use super::{
    backend::{BackendBehaviour, BackendProtocol, FailureMode},
    gateway::Pipeline,
    stage::Holding,
};
use crate::{
    batch::MergeSettings,
    delivery::{DeliverySettings, OnFull, QueueSettings, QueueSize, tests::settings},
};

/// Failures that do not tell poison data from an outage.
pub(super) const AMBIGUOUS: [FailureMode; 5] = [
    FailureMode::Status(403),
    FailureMode::Status(500),
    FailureMode::Status(502),
    FailureMode::Status(503),
    FailureMode::ConnectionReset,
];

/// The kind of fault that one destination has during a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FaultKind {
    None,
    Outages(FailureMode),
    LostResponses,
    /// Outages, during which another writer sends newer samples.
    Overtaken,
}

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) pipeline: Pipeline,
    pub(super) tenants: usize,
    pub(super) series: u32,
    /// The share of items that are poison.
    pub(super) poison: f64,
    /// Whether one more client sends only poison.
    pub(super) has_bad_client: bool,
    /// Whether one more client sends a backlog of which the start has expired.
    pub(super) has_old_backlog: bool,
    /// Whether the only client of one more tenant relays hours of samples in order.
    pub(super) has_late_site: bool,
    /// Whether two more clients are the replicas of an HA pair.
    pub(super) has_ha_pair: bool,
    pub(super) has_kills: bool,
    /// Whether the disk is full after some restarts.
    pub(super) has_full_disk: bool,
    pub(super) destinations: Vec<DestinationPlan>,
}

#[derive(Debug)]
pub(super) struct DestinationPlan {
    pub(super) fault: FaultKind,
    pub(super) behaviour: BackendBehaviour,
    pub(super) settings: DeliverySettings,
}

fn one_of<T: Copy>(random: &mut StdRng, choices: &[T]) -> T {
    *choices.choose(random).unwrap()
}

impl Plan {
    pub(super) fn new(seed: u64, random: &mut StdRng) -> Self {
        let has_shards = seed % 4 == 1;
        let protocol = one_of(random, &BackendProtocol::ALL);
        let pipeline = Pipeline {
            protocol: if has_shards {
                BackendProtocol::Loki
            } else {
                protocol
            },
            is_scraped: random.random_bool(0.25),
            stage: random.random_bool(0.35).then(|| Holding {
                interval: Duration::from_millis(one_of(random, &[300, 3000, 30_000])),
                records_max: one_of(random, &[1, 8]),
            }),
            wal_budget: random
                .random_bool(0.3)
                .then(|| one_of(random, &[2 << 10, 8 << 10])),
        };

        let has_kills = random.random_bool(0.3);
        let has_poison = random.random_bool(0.25);
        let has_series = pipeline.protocol.has_series();
        let mut destinations: Vec<_> = (0..random.random_range(1..=3))
            .map(|_| DestinationPlan::new(random, pipeline.protocol))
            .collect();
        if has_shards {
            for destination in &mut destinations {
                destination.add_shards(random);
            }
        }

        Self {
            pipeline,
            tenants: random.random_range(1..=3),
            series: random.random_range(1..=8),
            poison: if has_poison { 0.02 } else { 0.0 },
            has_bad_client: has_poison && random.random_bool(0.5),
            has_old_backlog: has_series && random.random_bool(0.25),
            has_late_site: has_series && random.random_bool(0.3),
            has_ha_pair: has_series && seed.is_multiple_of(3),
            has_kills,
            has_full_disk: random.random_bool(0.1),
            destinations,
        }
    }

    /// Whether the WAL may run out of space.
    pub(super) fn has_shortage(&self) -> bool {
        self.has_full_disk || self.pipeline.wal_budget.is_some()
    }

    /// Whether a backend has a limit on streams or series whose status is retryable.
    pub(super) fn has_retried_limit(&self) -> bool {
        let mut behaviours = self.destinations.iter().map(|one| one.behaviour);
        matches!(
            self.pipeline.protocol,
            BackendProtocol::Loki | BackendProtocol::Pyroscope
        ) && behaviours.any(|behaviour| behaviour.series_max.is_some())
    }

    /// Whether a destination's backend stores everything that it is sent.
    pub(super) fn is_healthy(&self, destination: usize) -> bool {
        let destination = &self.destinations[destination];
        destination.fault == FaultKind::None
            && destination.behaviour.series_max.is_none()
            && destination.behaviour.rate_limit.is_none()
            && !self.has_old_backlog
            && self.poison == 0.0
    }
}

impl DestinationPlan {
    fn new(random: &mut StdRng, protocol: BackendProtocol) -> Self {
        let has_series = protocol.has_series();
        let fault = match random.random_range(0..11) {
            0 | 1 => FaultKind::None,
            2 => FaultKind::LostResponses,
            3 | 4 if has_series => FaultKind::Overtaken,
            3 => FaultKind::Outages(FailureMode::ConnectionRefused),
            4 => FaultKind::Outages(FailureMode::Status(one_of(random, &[400, 429]))),
            5 => FaultKind::Outages(FailureMode::ConnectionRefused),
            6 => FaultKind::Outages(FailureMode::ShardDown),
            7 => FaultKind::Outages(FailureMode::Flaky(one_of(random, &[401, 500, 503]))),
            8 => FaultKind::Outages(FailureMode::RetryAfter),
            _ => FaultKind::Outages(one_of(random, &AMBIGUOUS)),
        };

        let has_known_error = matches!(
            protocol,
            BackendProtocol::OtlpMetrics | BackendProtocol::Pyroscope
        );
        let on_poison = match random.random_range(0..8) {
            0 => FailureMode::ProxyPage,
            1..4 if has_known_error => FailureMode::KnownError,
            _ => one_of(random, &AMBIGUOUS),
        };

        let has_limit = random.random_bool(0.15);
        let behaviour = BackendBehaviour {
            rolls_back: random.random_bool(0.5),
            has_partial_success: random.random_bool(0.5),
            on_poison,
            lost_responses: if fault == FaultKind::LostResponses {
                0.1
            } else {
                0.0
            },
            latency: Duration::from_millis(random.random_range(1..80)),
            items_max: random.random_bool(0.15).then(|| random.random_range(4..20)),
            series_max: has_limit.then(|| random.random_range(3..8)),
            rate_limit: random.random_bool(0.15).then_some((5.0, 20.0)),
        };

        let mut settings = settings();
        settings.retry.initial = Duration::from_millis(random.random_range(30..2000));
        settings.retry.max = Duration::from_secs(one_of(random, &[5, 300]));
        let mut queue = QueueSettings {
            consumers: random.random_range(1..=10),
            merging: random.random_bool(0.5).then_some(MergeSettings::NONE),
            ..QueueSettings::default()
        };
        if random.random_bool(0.2) {
            queue.size = one_of(random, &[QueueSize::Requests(5), QueueSize::Items(20)]);
            queue.budget.on_full = one_of(random, &[OnFull::Refuse, OnFull::DropOldest]);
        }
        settings.queue = Some(queue);

        Self {
            fault,
            behaviour,
            settings,
        }
    }

    /// Configures the queue as `loki.write` does with `min_shards`. A batch holds a few lines, so that
    /// most backlogs are divided by stream.
    fn add_shards(&mut self, random: &mut StdRng) {
        let batch_size = one_of(random, &[130, 250]);
        let queue = self.settings.queue.as_mut().unwrap();
        queue.consumers = random.random_range(2..=8);
        queue.merge_bytes_max = batch_size;
        queue.request_bytes_max = Some(batch_size);
        queue.merging = Some(MergeSettings {
            items: u64::MAX,
            items_max: 0,
            wait_milliseconds: one_of(random, &[0, 1000]),
        });
        self.behaviour.latency = Duration::from_millis(random.random_range(25..200));
        // Streams lag only if some requests fail and others succeed.
        if random.random_bool(0.5) {
            let failure = one_of(random, &[FailureMode::ShardDown, FailureMode::Flaky(503)]);
            self.fault = FaultKind::Outages(failure);
            self.behaviour.lost_responses = 0.0;
        }
    }

    /// The policy of the queue's configured limit, if it has one.
    pub(super) fn on_full(&self) -> Option<OnFull> {
        let queue = self.settings.queue.as_ref()?;
        (queue.size != QueueSize::Unbounded).then_some(queue.budget.on_full)
    }
}
