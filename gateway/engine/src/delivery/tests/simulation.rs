//! Simulates intake, WAL and delivery under random faults, on a paused clock.
//!
//! A seed determines the pipeline, the traffic, the faults and the backends' behaviour. The WAL's
//! threads and the backoff jitter are real, so the exact interleaving can differ between runs.
//! `CORTEN_SIMULATION_SEEDS` selects the seeds, as a count (`10000`) or a range (`17..18`).

mod backend;
mod gateway;
mod scenarios;

use std::{ops::Range, sync::Arc, time::Duration};

use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tokio::time::sleep;

use self::{
    backend::{Behaviour, Failure, ModelBackend, Protocol},
    gateway::Gateway,
};
use super::{backends::steady, settings};
use crate::{
    batch::Merging,
    delivery::{OnFull, QueueSettings, QueueSize, Settings},
};

const DEFAULT_SEEDS: Range<u64> = 0..16;

/// Failures that do not tell poison data from an outage.
const AMBIGUOUS: [Failure; 5] = [
    Failure::Status(403),
    Failure::Status(500),
    Failure::Status(502),
    Failure::Status(503),
    Failure::ConnectionReset,
];

const MINUTE: Duration = Duration::from_secs(60);

/// The kind of trouble that one destination has during a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FaultKind {
    None,
    Outages(Failure),
    LostResponses,
    /// Outages, during which another writer sends newer samples.
    Overtaken,
}

#[derive(Debug)]
struct Plan {
    protocol: Protocol,
    tenants: usize,
    series: u32,
    /// The share of items that are poison.
    poison: f64,
    has_crashes: bool,
    wal_budget: Option<u64>,
    destinations: Vec<(FaultKind, Behaviour, Settings)>,
}

impl Plan {
    fn new(random: &mut StdRng) -> Self {
        let protocol = *Protocol::ALL.choose(random).unwrap();
        let (has_crashes, has_poison) = (random.random_bool(0.3), random.random_bool(0.3));
        // After an attempt with an unknown outcome, rejected samples count as `replayed`.
        let may_overtake =
            protocol.signal() == protos::Signal::Metrics && !has_crashes && !has_poison;
        let destinations = (0..random.random_range(1..=3)).map(|_| {
            let fault = match random.random_range(0..8) {
                0 | 1 => FaultKind::None,
                2 => FaultKind::LostResponses,
                3 | 4 if may_overtake => FaultKind::Overtaken,
                3 => FaultKind::Outages(Failure::ConnectionRefused),
                4 => FaultKind::Outages(Failure::Status(*[400, 429].choose(random).unwrap())),
                _ => FaultKind::Outages(*AMBIGUOUS.choose(random).unwrap()),
            };
            let behaviour = Behaviour {
                rolls_back: random.random_bool(0.5),
                on_poison: *AMBIGUOUS.choose(random).unwrap(),
                lost_responses: if fault == FaultKind::LostResponses {
                    0.1
                } else {
                    0.0
                },
                latency: Duration::from_millis(random.random_range(1..80)),
            };
            (fault, behaviour, random_settings(random))
        });
        Self {
            destinations: destinations.collect(),
            protocol,
            tenants: random.random_range(1..=3),
            series: random.random_range(1..=12),
            poison: if has_poison { 0.02 } else { 0.0 },
            has_crashes,
            wal_budget: random.random_bool(0.15).then_some(8 << 10),
        }
    }
}

fn random_settings(random: &mut StdRng) -> Settings {
    let mut settings = settings();
    settings.retry.initial = Duration::from_millis(random.random_range(30..2000));
    settings.retry.max = Duration::from_secs(5);
    let mut queue = QueueSettings {
        consumers: random.random_range(1..=10),
        merging: random.random_bool(0.5).then_some(Merging::NONE),
        ..QueueSettings::default()
    };
    if random.random_bool(0.2) {
        queue.size = QueueSize::Requests(5);
        queue.budget.on_full = *[OnFull::Refuse, OnFull::DropOldest].choose(random).unwrap();
    }
    settings.queue = Some(queue);
    settings
}

async fn simulate(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let plan = Plan::new(&mut random);
    let destinations = plan.destinations.iter().map(|(_, behaviour, settings)| {
        let backend = ModelBackend::new(plan.protocol, *behaviour, random.random());
        (Arc::new(backend), settings.clone())
    });
    let mut gateway = Gateway::start(plan.protocol, destinations.collect(), plan.wal_budget);
    for _ in 0..random.random_range(10..60) {
        step(&plan, &mut gateway, &mut random).await;
        sleep(Duration::from_millis(random.random_range(0..800))).await;
    }
    let context = format!("seed {seed}: {plan:?}");
    for (index, (fault, ..)) in plan.destinations.iter().enumerate() {
        if *fault == FaultKind::None && plan.poison == 0.0 {
            let is_drained = gateway.wait(MINUTE, |gateway| gateway.totals(index).queued == 0);
            assert!(
                is_drained.await,
                "healthy destination {index} lags; {context}"
            );
        }
    }
    for (backend, _) in &gateway.destinations {
        backend.state().outage = None;
    }
    // Poison is told from an outage by other data, so the clients keep sending.
    let all = 0..plan.destinations.len();
    let is_drained = |gateway: &Gateway| all.clone().all(|index| gateway.totals(index).queued == 0);
    let mut rounds = 0;
    while !gateway.wait(MINUTE / 4, is_drained).await {
        rounds += 1;
        assert!(rounds < 100, "the queues do not drain; {context}");
        for tenant in 0..plan.tenants {
            gateway.submit(tenant, 0..plan.series, |_| false).await;
        }
    }
    for index in all {
        check(&plan, &gateway, index, &context).await;
    }
    gateway.stop().await;
}

/// Submits a batch or injects a fault.
async fn step(plan: &Plan, gateway: &mut Gateway, random: &mut StdRng) {
    let tenant = random.random_range(0..plan.tenants);
    let index = random.random_range(0..plan.destinations.len());
    match random.random_range(0..40) {
        0 => gateway.reload().await,
        1 => gateway.restart(plan.has_crashes).await,
        2..8 => {
            let is_down = gateway.destinations[index].0.state().outage.is_some();
            let failure = match plan.destinations[index].0 {
                FaultKind::Outages(failure) => failure,
                FaultKind::Overtaken => Failure::ConnectionRefused,
                FaultKind::None | FaultKind::LostResponses => return,
            };
            if is_down && plan.destinations[index].0 == FaultKind::Overtaken {
                gateway.overtake(index, tenant, plan.series);
                gateway.submit(tenant, 0..plan.series, |_| false).await;
            }
            gateway.destinations[index].0.state().outage = (!is_down).then_some(failure);
        }
        _ => {
            gateway
                .submit(tenant, 0..plan.series, |_| random.random_bool(plan.poison))
                .await
        }
    }
}

/// Checks the invariants for one destination, after its queues have drained.
async fn check(plan: &Plan, gateway: &Gateway, index: usize, context: &str) {
    let (fault, _, settings) = &plan.destinations[index];
    let (totals, dead_letters) = (gateway.totals(index), gateway.dead_letters(index).await);
    let stored = gateway.destinations[index].0.state().stored.clone();
    let context = format!("destination {index}: {totals:?}; {context}");

    let missed = gateway.acknowledged.len() as u64 - totals.accepted;
    let evicted = totals.dropped_for("budget_");
    let is_bounded = settings.queue.as_ref().unwrap().size != QueueSize::Unbounded;
    assert!(
        is_bounded || missed + evicted == 0,
        "dropped without a rule; {context}"
    );
    // Dead letters are dropped if the WAL stays full.
    let unstorable = match plan.wal_budget {
        Some(_) => {
            totals.dropped.values().sum::<u64>() - evicted - totals.dropped_for("dead_lettered")
        }
        None => 0,
    };
    let lost = &(&gateway.acknowledged - &stored) - &dead_letters;
    assert!(
        lost.len() as u64 <= missed + evicted + unstorable,
        "lost {lost:?}; {context}"
    );

    let uncertain = totals.dropped_for("replayed") + totals.dropped_for("unconfirmed") + evicted;
    let ledger = totals.delivered..=totals.delivered + uncertain + unstorable;
    assert!(
        ledger.contains(&(stored.len() as u64)),
        "{} stored; {context}",
        stored.len()
    );

    // These faults cost nothing. The others may turn valid items into dead letters.
    let is_harmless = match fault {
        FaultKind::None | FaultKind::LostResponses => true,
        FaultKind::Outages(Failure::ConnectionRefused | Failure::Status(429)) => true,
        FaultKind::Outages(Failure::Status(400)) | FaultKind::Overtaken => false,
        FaultKind::Outages(_) => plan.protocol.signal() != protos::Signal::Metrics,
    };
    if is_harmless && (plan.poison == 0.0 || *fault == FaultKind::None) {
        let valid = &gateway.missing(index) & &dead_letters;
        assert!(
            valid.is_empty(),
            "valid items are dead letters: {valid:?}; {context}"
        );
    }
}

fn seeds() -> Range<u64> {
    let Ok(text) = std::env::var("CORTEN_SIMULATION_SEEDS") else {
        return DEFAULT_SEEDS;
    };
    let (start, end) = text.split_once("..").unwrap_or(("0", &text));
    let parse = |text: &str| {
        text.parse()
            .expect("CORTEN_SIMULATION_SEEDS is COUNT or START..END")
    };
    parse(start)..parse(end)
}

#[tokio::test(start_paused = true)]
async fn acknowledged_data_is_accounted_for_under_random_faults() {
    let _clock = steady(50);
    for seed in seeds() {
        Box::pin(simulate(seed)).await;
    }
}
