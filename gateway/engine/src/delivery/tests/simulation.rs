//! Simulates intake, WAL and delivery under random faults, on a paused clock.
//!
//! A seed determines the pipeline, the traffic, the faults, the backends' behaviour and the jitter.
//! The WAL's threads run in lockstep, so a seed replays the same history, and
//! a failure prints the events that led to it. `CORTEN_SIMULATION_SEEDS` selects the seeds, as a
//! count (`10000`) or a range (`17..18`). `CORTEN_SIMULATION_HISTORIES` names a directory for the
//! history of each seed, by which a refactoring can be shown to change nothing.

mod backend;
mod bad_data;
mod cluster;
mod comparison;
mod delivery_rules;
mod fan_out;
mod gateway;
mod histograms;
mod invariants;
mod loki;
mod parking;
mod partial_recovery;
mod plain_sender;
mod plan;
mod response;
mod scenarios;
mod stage;
mod stream_limits;
mod sustained_load;
mod throughput;

use std::{
    fmt::Debug,
    num::NonZeroUsize,
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind},
    path::PathBuf,
    sync::Arc,
    thread,
    time::Duration,
};

use parking_lot::Mutex;
use rand::{Rng, SeedableRng, rngs::StdRng};
use tokio::time::{Instant, sleep};

use self::{
    backend::{AGE_MAX, FailureMode, HA_REPLICAS, ModelBackend},
    comparison::Comparison,
    gateway::SimulatedGateway,
    plan::{FaultKind, Plan},
};
use super::clock;

const DEFAULT_SEEDS: Range<u64> = 0..80;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// The default of `--storage.drain-timeout`.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);

/// How long the queues may take to drain once the faults have ended.
const RECOVERY_MAX: Duration = Duration::from_secs(30 * 60);

/// The first timestamp of current data, in milliseconds.
pub(super) const START_TIME: i64 = 100 * AGE_MAX;

/// One run.
struct Simulation {
    seed: u64,
    random: StdRng,
    plan: Plan,
    start: Instant,
    /// The number of requests that the old backlog and the late site have submitted.
    backlog_requests: i64,
    site_requests: u32,
    /// When the last restart or shortage ended, and the last outage of each destination.
    disturbed_at: Instant,
    outage_ends: Vec<Instant>,
    events: Vec<(Instant, String)>,
    backends: Vec<Arc<ModelBackend>>,
}

impl Simulation {
    fn new(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let plan = Plan::new(seed, &mut random);
        let backends = plan.destinations.iter().map(|destination| {
            let protocol = plan.pipeline.protocol;
            Arc::new(ModelBackend::new(
                protocol,
                destination.behaviour,
                random.random(),
            ))
        });
        Self {
            backends: backends.collect(),
            outage_ends: vec![Instant::now(); plan.destinations.len()],
            seed,
            random,
            plan,
            start: Instant::now(),
            backlog_requests: 0,
            site_requests: 0,
            disturbed_at: Instant::now(),
            events: Vec::new(),
        }
    }

    async fn run(&mut self) {
        let settings = self
            .plan
            .destinations
            .iter()
            .map(|one| one.settings.clone());
        let destinations = self.backends.iter().cloned().zip(settings).collect();
        let mut gateway = SimulatedGateway::start(self.plan.pipeline, destinations);
        gateway.time = START_TIME;
        for tenant in 0..self.plan.tenants {
            gateway.set_head(tenant, START_TIME);
        }
        for _ in 0..self.random.random_range(10..50) {
            self.step(&mut gateway).await;
            // Short pauses let the next fault hit requests in flight.
            let longest = match self.random.random_range(0..40) {
                0 => 60_000,
                1..12 => 40,
                _ => 800,
            };
            sleep(Duration::from_millis(self.random.random_range(0..longest))).await;
        }
        self.end_faults(&mut gateway).await;
        let mut comparisons = Vec::new();
        for (index, outage_end) in self.outage_ends.iter().enumerate() {
            let recovered_at = self.disturbed_at.max(*outage_end);
            comparisons.push(Comparison::wait(&gateway, index, recovered_at).await);
        }

        self.drain(&gateway).await;
        for index in 0..self.backends.len() {
            invariants::check(&self.plan, &gateway, index).await;
        }
        gateway.stop_corten().await;
        for comparison in comparisons {
            comparison.check().await;
        }
    }

    /// The faults and all requests, by time.
    fn history(&self) -> Vec<String> {
        let mut events = self.events.clone();
        for (index, backend) in self.backends.iter().enumerate() {
            for (time, ids, verdict) in &backend.state().requests {
                events.push((*time, format!("  d{index} {ids:?}: {verdict:?}")));
            }
        }

        events.sort();
        events
            .iter()
            .map(|(time, event)| format!("{:.3?} {event}", *time - self.start))
            .collect()
    }

    fn record(&mut self, event: impl Into<String>) {
        self.events.push((Instant::now(), event.into()));
    }

    /// Submits a batch or injects a fault.
    async fn step(&mut self, gateway: &mut SimulatedGateway) {
        let tenant = self.random.random_range(0..self.plan.tenants);
        match self.random.random_range(0..60) {
            0 => {
                self.record("reload");
                gateway.stop_components().await;
                gateway.start_components();
                self.disturbed_at = Instant::now();
            }
            1 => {
                self.terminate(gateway).await;
                self.restart(gateway);
            }
            2 | 3 if self.plan.has_kills => {
                self.record("kill");
                gateway.kill().await;
                self.restart(gateway);
            }
            4 => {
                self.record("fill the WAL");
                gateway.fill_wal().await;
            }
            5 | 6 => {
                self.record("free the WAL");
                gateway.free_wal();
            }
            7..15 => self.toggle_outage(gateway, tenant).await,
            15..25 if self.plan.has_bad_client => {
                let ids = gateway.submit(tenant, 20..24, |_| true).await;
                self.record(format!("tenant {tenant} submits poison: {ids:?}"));
            }
            25..35 if self.plan.has_old_backlog => {
                let now = gateway.time;
                for _ in 0..3 {
                    // The first five requests have expired, and the others are far from the cutoff.
                    self.backlog_requests += 1;
                    let age = match self.backlog_requests {
                        ..=5 => 2 * AGE_MAX,
                        _ => AGE_MAX / 3,
                    };
                    gateway.time = START_TIME - age + 1000 * self.backlog_requests;
                    let ids = gateway.submit(tenant, 30..34, |_| false).await;
                    self.record(format!("tenant {tenant} submits old samples: {ids:?}"));
                }
                gateway.time = now;
            }
            45..55 if self.plan.has_late_site => {
                let now = gateway.time;
                for _ in 0..4 {
                    // Requests are ten minutes apart, and a pod is replaced every hour.
                    self.site_requests += 1;
                    gateway.time = i64::from(self.site_requests) * AGE_MAX / 6;
                    let series = [0, 1, 40 + self.site_requests / 6];
                    let ids = gateway.submit(self.plan.tenants, series, |_| false).await;
                    self.record(format!("the late site submits: {ids:?}"));
                }
                gateway.time = now;
            }
            35..45 if self.plan.has_ha_pair => {
                for series in HA_REPLICAS.into_iter().rev() {
                    let ids = gateway.submit(tenant, series, |_| false).await;
                    self.record(format!("a replica of tenant {tenant} submits: {ids:?}"));
                }
            }
            _ => self.submit(gateway, tenant, self.plan.poison).await,
        }
    }

    async fn submit(&mut self, gateway: &mut SimulatedGateway, tenant: usize, poison: f64) {
        let Plan {
            pipeline, series, ..
        } = self.plan;
        let is_direct_scrape = pipeline.is_scraped && pipeline.stage.is_none();
        // A source that cannot wait reaches these, however full the other destinations are.
        let idle: Vec<usize> = (0..self.backends.len())
            .filter(|index| is_direct_scrape && self.plan.is_healthy(*index))
            .filter(|index| !gateway.is_disk_full() && gateway.totals(*index).queued == 0)
            .collect();
        let is_poison = |_| self.random.random_bool(poison);
        let ids = gateway.submit(tenant, 0..series, is_poison).await;
        self.record(format!("tenant {tenant} submits: {ids:?}"));
        let history = gateway.history.lock();
        for index in idle {
            let is_missed = |id| {
                history
                    .missed
                    .get(&index)
                    .is_some_and(|ids| ids.contains(id))
            };
            let is_queued = ids.as_ref().is_some_and(|ids| !ids.iter().any(is_missed));
            assert!(
                is_queued,
                "a healthy destination misses a scrape; destination {index}"
            );
        }
    }

    async fn toggle_outage(&mut self, gateway: &mut SimulatedGateway, tenant: usize) {
        let index = self.random.random_range(0..self.backends.len());
        let is_down = self.backends[index].state().outage.is_some();
        let fault = self.plan.destinations[index].fault;
        let failure = match fault {
            FaultKind::Outages(failure) => failure,
            FaultKind::Overtaken => FailureMode::ConnectionRefused,
            FaultKind::None | FaultKind::LostResponses => return,
        };
        if is_down && fault == FaultKind::Overtaken {
            self.record(format!(
                "another writer overtakes tenant {tenant} at d{index}"
            ));
            gateway.overtake(index, tenant, self.plan.series);
            self.submit(gateway, tenant, 0.0).await;
        }
        let outage = (!is_down).then_some(failure);
        self.record(format!("outage of d{index}: {outage:?}"));
        self.backends[index].state().outage = outage;
        self.outage_ends[index] = Instant::now();
    }

    /// Shuts down as on SIGTERM, which must flush everything if the backends accept it.
    async fn terminate(&mut self, gateway: &mut SimulatedGateway) {
        self.record("SIGTERM");
        let received = |backend: &Arc<ModelBackend>| backend.state().received;
        let before: Vec<usize> = self.backends.iter().map(received).collect();
        gateway.services.shutdown().begin_drain();
        let is_drained = gateway
            .wait(DRAIN_TIMEOUT, SimulatedGateway::is_drained)
            .await;
        let accepts = |backend: &Arc<ModelBackend>| backend.state().outage.is_none();
        let must_drain = self.backends.iter().all(accepts)
            && self.plan.poison == 0.0
            && self
                .plan
                .destinations
                .iter()
                .all(|one| one.behaviour.rate_limit.is_none())
            && !self.plan.has_retried_limit()
            && !self.plan.has_shortage();
        assert!(is_drained || !must_drain, "shutdown does not flush");
        gateway.stop_components().await;

        // A shutdown retries every second, and the plain sender has none.
        for (backend, before) in self.backends.iter().zip(before) {
            backend.state().received = before;
        }
    }

    fn restart(&mut self, gateway: &mut SimulatedGateway) {
        let is_disk_full = self.plan.has_full_disk && !gateway.is_disk_full();
        self.record(format!("start; the disk is full: {is_disk_full}"));
        gateway.restart(is_disk_full);
        self.disturbed_at = Instant::now();
    }

    /// Ends all faults but the poison.
    async fn end_faults(&mut self, gateway: &mut SimulatedGateway) {
        if gateway.is_disk_full() {
            gateway.stop_components().await;
            self.restart(gateway);
        }
        self.record("the faults end");
        gateway.free_wal();
        if self.plan.has_shortage() {
            self.disturbed_at = Instant::now();
        }
        for (backend, outage_end) in self.backends.iter().zip(&mut self.outage_ends) {
            if backend.state().outage.take().is_some() {
                *outage_end = Instant::now();
            }
        }
    }

    /// Empties the queues, so that the ledger can be checked. The comparisons are already taken.
    async fn drain(&mut self, gateway: &SimulatedGateway) {
        self.record("the backends accept the poison");
        for backend in &self.backends {
            backend.repair();
        }
        let is_drained = gateway
            .wait(RECOVERY_MAX, SimulatedGateway::is_drained)
            .await;
        assert!(
            is_drained,
            "the queues do not drain; {:?}",
            gateway.services.wal().queues()
        );
    }
}

impl Drop for Simulation {
    /// Prints the plan, the faults and all requests of a failed run.
    fn drop(&mut self) {
        if thread::panicking() {
            println!(
                "seed {}: {:?}\n{}",
                self.seed,
                self.plan,
                self.history().join("\n")
            );
        }
    }
}

fn configured_seeds(default: Range<u64>) -> Range<u64> {
    let Ok(text) = std::env::var("CORTEN_SIMULATION_SEEDS") else {
        return default;
    };
    let (start, end) = text.split_once("..").unwrap_or(("0", &text));
    let parse = |text: &str| {
        text.parse()
            .expect("CORTEN_SIMULATION_SEEDS is COUNT or START..END")
    };
    parse(start)..parse(end)
}

#[test]
fn acknowledged_data_is_accounted_for_under_random_faults() {
    let histories = std::env::var_os("CORTEN_SIMULATION_HISTORIES").map(PathBuf::from);
    run_seeds(DEFAULT_SEEDS, async |seed| {
        let mut simulation = Simulation::new(seed);
        simulation.run().await;
        if let Some(directory) = &histories {
            let history = simulation.history().join("\n");
            std::fs::write(directory.join(seed.to_string()), history).unwrap();
        }
    });
}

#[test]
fn valid_items_pass_bad_ones_in_a_parked_queue() {
    run_cases("seed", [187, 244], async |seed| {
        Simulation::new(seed).run().await
    });
}

#[test]
fn backlog_survives_a_partial_recovery() {
    run_cases("seed", [548, 587, 931], async |seed| {
        Simulation::new(seed).run().await
    });
}

#[test]
fn valid_end_of_an_overtaken_backlog_is_delivered() {
    run_cases("seed", [868], async |seed| {
        Simulation::new(seed).run().await
    });
}

#[test]
fn seed_replays_the_same_history() {
    run_seeds(0..8, async |seed| {
        let record_history = || {
            let mut history = Vec::new();
            clock::run(async {
                let mut simulation = Simulation::new(seed);
                simulation.run().await;
                history = simulation.history();
            });
            history
        };
        let [first, second] =
            [(); 2].map(|()| thread::scope(|scope| scope.spawn(record_history).join().unwrap()));

        let difference = first.iter().zip(&second).find(|(one, other)| one != other);
        assert!(first == second, "the histories differ at {difference:?}");
    });
}

/// Runs the selected seeds.
fn run_seeds(default: Range<u64>, simulate: impl AsyncFn(u64) + Sync) {
    run_cases("seed", configured_seeds(default), simulate);
}

/// Runs cases in parallel, each on its own paused clock, and reports all that fail.
fn run_cases<C: Copy + Debug>(
    name: &str,
    cases: impl IntoIterator<Item = C, IntoIter: Send>,
    simulate: impl AsyncFn(C) + Sync,
) {
    let cases = Mutex::new(cases.into_iter());
    let failures = Mutex::new(Vec::new());
    let next_case = || cases.lock().next();
    let work = || {
        while let Some(case) = next_case() {
            let run = AssertUnwindSafe(|| clock::run(simulate(case)));
            if let Err(panic) = catch_unwind(run) {
                let text = panic.downcast_ref::<String>().map(String::as_str);
                let text = text.or(panic.downcast_ref::<&str>().copied());
                let failure = format!("{name} {case:?} failed: {}", text.unwrap_or_default());
                failures.lock().push(failure);
            }
        }
    };
    // A run waits for the WAL's threads about half of the time.
    let threads = 2 * thread::available_parallelism().map_or(1, NonZeroUsize::get);
    thread::scope(|scope| {
        for _ in 0..threads.min(8) {
            scope.spawn(work);
        }
    });
    let failures = failures.into_inner();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
