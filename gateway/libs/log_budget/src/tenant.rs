//! Decides whether a tenant is over its budget, and divides the budget among its services.
//!
//! Once the tenant's token bucket is empty, services above the *level* are thinned to it. At that
//! rate, the sum of `min(rate, level)` over the cluster's services is the budget.

use hashbrown::HashMap;
use protos::StateCharge;

use crate::{
    BudgetKey, Candidates, LineSelection, LineTally, LogLevel, NodeDemand, PeerDemand,
    ServiceUsage, Verdict,
    bucket::TokenBucket,
    find_level,
    gossip::{LAG_STEP_SECONDS, service_key},
    line_seconds::LineSeconds,
    pattern_table::PATTERN_BYTES,
    seconds::{INTERVAL_SECONDS_MAX, SecondAmounts, WINDOW_SECONDS, WindowRing},
    selection::LineSelector,
    service_rates::ServiceRates,
    snapshot::heaviest_patterns,
    spending::{BudgetSpending, period_of},
    tally::{LineRun, ServiceAllowance},
    thinning::ServiceThinning,
};

/// Further services of a tenant count as one.
const SERVICES_MAX: usize = 4096;
const OTHER_SERVICES: (u64, &str) = (0, "(other services)");

/// The memory of a service with its name, and of its thinning without the patterns of its own.
const SERVICE_BYTES: usize = size_of::<ServiceState>() + 256;
const THINNING_BYTES: usize = size_of::<ServiceThinning>() + LogLevel::COUNT * PATTERN_BYTES;

/// The memory of a tenant without services.
const TENANT_BYTES: usize = size_of::<TenantBudget>() + LineSelector::BYTES;

/// The state of a service is removed after this long without use.
const IDLE_SECONDS: i64 = 2 * INTERVAL_SECONDS_MAX;

/// The part of its share that a flood has however much the other nodes have kept.
const REMAINING_PART_MIN: f64 = 0.1;

/// The growth of the tenant's rate within a second after which the level is computed again.
const LEVEL_TOLERANCE: f64 = 1.03;

#[derive(Debug, Default)]
struct ServiceState {
    name: String,
    rates: ServiceRates,
    /// The bytes that could not be thinned, and that no flood has repaid.
    whole_bytes: LineSeconds,
    /// The arrival of the last line that was over the budget, and the allowed fraction then.
    last_overflow: Option<(i64, f64)>,
    thinning: Option<Box<ServiceThinning>>,
}

impl ServiceState {
    fn charged_bytes(&self) -> usize {
        let thinning = self.thinning.as_ref();
        SERVICE_BYTES
            + self.rates.bytes.charged_bytes()
            + self.whole_bytes.charged_bytes()
            + thinning.map_or(0, |thinning| THINNING_BYTES + thinning.charged_bytes())
    }
}

/// The level, and what it was computed from.
#[derive(Clone, Copy, Debug)]
struct CachedLevel {
    level: f64,
    second: i64,
    arrival_rate: f64,
}

/// The budget of one tenant on this node.
#[derive(Debug)]
pub struct TenantBudget {
    /// Bytes per second in the whole cluster.
    budget: f64,
    /// The latest second of arrival.
    now: i64,
    services: HashMap<u64, Box<ServiceState>>,
    bucket: TokenBucket,
    spending: BudgetSpending,
    arrived_bytes: WindowRing,
    peers: PeerDemand,
    /// The last second in which the peers' demand was charged to the bucket.
    peers_charged_at: i64,
    level: Option<CachedLevel>,
    selector: Option<LineSelector>,
    memory: StateCharge,
}

impl TenantBudget {
    /// Creates a budget with a full bucket at `now`, in Unix seconds. Returns `None` if `memory` is
    /// used up.
    pub fn new(now: i64, mut memory: StateCharge) -> Option<Self> {
        memory
            .grow(TENANT_BYTES)
            .then(|| Self::starting_at(now, 1.0, memory))
    }

    fn starting_at(now: i64, budget: f64, memory: StateCharge) -> Self {
        Self {
            budget,
            now,
            services: HashMap::new(),
            bucket: TokenBucket::default(),
            spending: BudgetSpending::default(),
            arrived_bytes: WindowRing::default(),
            peers: PeerDemand::default(),
            peers_charged_at: 0,
            level: None,
            selector: None,
            memory,
        }
    }

    /// The bytes per second that were last given to [`TenantBudget::count`].
    pub fn bytes_per_second(&self) -> u64 {
        self.budget as u64
    }

    fn advance(&mut self, now: i64) {
        // After a step of the clock, the measurements no longer match the timestamps.
        if !(-WINDOW_SECONDS..=IDLE_SECONDS).contains(&(now - self.now)) {
            self.memory.set(TENANT_BYTES);
            *self = Self::starting_at(now, self.budget, std::mem::take(&mut self.memory));
        }
        self.now = self.now.max(now);
    }

    /// Charges a batch, and marks the lines that may be thinned. `budget` is in bytes per second.
    pub fn count(&mut self, tally: &mut LineTally, budget: u64) {
        self.advance(tally.arrival);
        let budget = budget.max(1) as f64;
        if std::mem::replace(&mut self.budget, budget) != budget {
            self.level = None;
        }

        for run in &mut tally.runs {
            if !self.services.contains_key(&run.service) {
                run.service = self.admit_service(run.service, &tally.names[run.name.clone()]);
            }
            let service = self.services.get(&run.service);
            run.is_behind = service.is_some_and(|service| service.rates.is_behind(run.second));
            self.add_bytes(run, tally.arrival, run.bytes as f64);
        }
        self.measure(&tally.runs);

        self.bucket.merge_excess(self.now);
        for run in &mut tally.runs {
            let is_excess = self.bucket.is_excess(run.second, self.now)
                || self.spending.is_full_on_peers(run.second);
            if is_excess {
                run.allowance = self.find_allowance(run);
            }
            if run.allowance.is_none() && (is_excess || self.now - run.second >= LAG_STEP_SECONDS) {
                run.booked = run.bytes as f64 / budget;
                self.spending.add(run.second, run.booked);
            }
            self.add_whole_bytes(run, run.bytes as f64);
        }

        // Only now, because a batch can cover more seconds than are remembered.
        self.bucket.trim(self.now, &mut self.memory);
        for runs in tally.runs.chunk_by(LineRun::is_continued_by) {
            if let Some(last) = runs.last()
                && let Some(service) = self.services.get_mut(&last.service)
            {
                service.rates.note_last_run(last, self.now);
                service.rates.bytes.trim(self.now, &mut self.memory);
                service.whole_bytes.trim(self.now, &mut self.memory);
            }
        }
    }

    /// Updates the rates of the services and the bucket, once all `runs` are added.
    fn measure(&mut self, runs: &[LineRun]) {
        let mut changes = Vec::new();
        for runs in runs.chunk_by(LineRun::is_continued_by) {
            let (oldest, newest) = runs.iter().fold((i64::MAX, i64::MIN), |range, run| {
                (range.0.min(run.second), range.1.max(run.second))
            });
            if let Some(service) = self.services.get_mut(&runs[0].service) {
                let hold_seconds = service.rates.measure(runs, &(oldest..=newest), self.now);
                changes.push([oldest, newest, hold_seconds]);
            }
        }

        // Most services of a batch cover the same seconds.
        changes.sort_unstable();
        changes.dedup();
        for [oldest, newest, hold_seconds] in changes {
            let memory = &mut self.memory;
            self.bucket
                .spend(oldest..=newest, self.budget, self.now, hold_seconds, memory);
        }
    }

    fn admit_service(&mut self, service: u64, name: &str) -> u64 {
        let has_room = self.services.len() < SERVICES_MAX && self.memory.grow(SERVICE_BYTES);
        let (service, name) = if has_room {
            (service, name)
        } else {
            OTHER_SERVICES
        };
        self.services.entry(service).or_insert_with(|| {
            Box::new(ServiceState {
                name: name.to_owned(),
                ..ServiceState::default()
            })
        });
        service
    }

    fn add_bytes(&mut self, run: &LineRun, arrival: i64, bytes: f64) {
        let memory = &mut self.memory;
        self.bucket.bytes.add(run.second, bytes, arrival, memory);
        self.arrived_bytes.add(arrival, bytes);
        if let Some(service) = self.services.get_mut(&run.service) {
            service.rates.add(run.second, bytes, arrival, memory);
        }
    }

    /// Has no effect on a run that may be thinned.
    fn add_whole_bytes(&mut self, run: &LineRun, bytes: f64) {
        if run.allowance.is_none()
            && let Some(service) = self.services.get_mut(&run.service)
        {
            (service.whole_bytes).add(run.second, bytes, self.now, &mut self.memory);
        }
    }

    /// Returns an allowance if the service of a run is above the level.
    fn find_allowance(&mut self, run: &LineRun) -> Option<ServiceAllowance> {
        let level = self.level();
        let service = self.services.get_mut(&run.service)?;
        let on_peers = self.peers.of_service(run.service) * self.budget;
        let mut allowance = service
            .rates
            .find_allowance(run, self.now, level, on_peers)?;
        let share_max = if self.spending.have_peers_passed(run.second, self.now) {
            level
        } else {
            allowance.share
        };
        let share = share_max.min(self.spending.remaining(run.second) * self.budget);
        let share = share * self.spending.part_after_repayment(run.second);
        allowance.remaining_part = (share / allowance.share).max(REMAINING_PART_MIN);
        // Without memory for the patterns, more is kept.
        if service.thinning.is_none() && !self.memory.grow(THINNING_BYTES) {
            return None;
        }

        let start = || Box::new(ServiceThinning::new(self.now, run.second));
        service
            .thinning
            .get_or_insert_with(start)
            .age(self.now, &mut self.memory);
        Some(allowance)
    }

    fn level(&mut self) -> f64 {
        let arrival_rate = self.arrived_bytes.rate_at(self.now);
        let cached = self.level.filter(|cached| {
            cached.second == self.now && arrival_rate <= cached.arrival_rate * LEVEL_TOLERANCE
        });
        if let Some(cached) = cached {
            return cached.level;
        }

        // The services that peers do not name may be the same ones as here, so they get no share.
        let mut only_on_peers = self.peers.services.clone();
        let mut rates = Vec::with_capacity(self.services.len() + only_on_peers.len());
        for (hash, service) in &self.services {
            let on_peers = only_on_peers
                .remove(&service_key(*hash))
                .unwrap_or_default();
            let own = service.rates.demand(self.now);
            rates.push((own + on_peers * self.budget, 1.0));
        }
        rates.extend(
            only_on_peers
                .values()
                .map(|fraction| (fraction * self.budget, 1.0)),
        );

        let level = find_level(rates, self.budget);
        self.level = Some(CachedLevel {
            level,
            second: self.now,
            arrival_rate,
        });
        level
    }

    /// Returns the verdict for each line of a batch that was counted.
    pub fn select(&mut self, tally: &mut LineTally, candidates: Candidates) -> LineSelection {
        let Candidates {
            mut lines,
            texts,
            salt,
            sample_rate_key_bytes,
        } = candidates;

        // The whole batch is counted first, so that its first lines are not taken for rare ones.
        let mut rest = &mut lines[..];
        for run in tally.thinned_runs() {
            let lines = rest.split_off_mut(..run.lines.len()).unwrap_or_default();
            let service = self.services.get_mut(&run.service);
            let Some(thinning) = service.and_then(|service| service.thinning.as_mut()) else {
                continue;
            };
            for line in lines {
                match &mut line.pattern {
                    Some(pattern) => {
                        thinning
                            .table
                            .count(pattern, &texts, line.bytes, &mut self.memory)
                    }
                    None => thinning.table.exempt_bytes += line.bytes,
                }
            }
        }

        let selector = self.selector.get_or_insert_with(LineSelector::new);
        selector.salt = salt;
        selector.sample_rate_key_bytes = sample_rate_key_bytes;
        let mut verdicts = vec![Verdict::Pass; tally.lines];
        let (mut excess_lines, mut excess_bytes) = (0, 0);
        let mut rest = &lines[..];
        for run in &mut tally.runs {
            let Some(allowance) = run.allowance else {
                continue;
            };
            let lines = rest.split_off(..run.lines.len()).unwrap_or_default();
            let verdicts = &mut verdicts[run.lines.clone()];
            if let Some(service) = self.services.get_mut(&run.service)
                && let Some(thinning) = &mut service.thinning
            {
                let whole = &mut service.whole_bytes;
                thinning.repay_burst(run.second, whole, allowance, &mut self.memory);
                let own = thinning.receive_share(run, allowance, &mut self.memory);
                run.spent += thinning.decide(own, self.budget, lines, selector, verdicts);
                // Lines that match `keep` count only up to the share of their service.
                run.booked = (run.received + run.spent) / self.budget;
                self.spending.add(run.second, run.booked);
                let outcomes = lines.iter().zip(verdicts);
                for (line, _) in outcomes.filter(|(_, verdict)| **verdict == Verdict::Overflow) {
                    excess_lines += 1;
                    excess_bytes += line.bytes as u64;
                    service.last_overflow = Some((self.now, allowance.fraction));
                }
            }
        }
        LineSelection {
            verdicts,
            excess_lines,
            excess_bytes,
        }
    }

    /// Takes back the charge for a batch that was not stored. Its retries are not a flood.
    pub fn refund(&mut self, tally: &LineTally) {
        // The clock was set back, which has discarded the charge.
        if tally.arrival > self.now {
            return;
        }
        for run in &tally.runs {
            self.add_bytes(run, tally.arrival, -(run.bytes as f64));
            self.add_whole_bytes(run, -(run.bytes as f64));
            self.spending.add(run.second, -run.booked);
            let service = self.services.get_mut(&run.service);
            if let Some(thinning) = service.and_then(|service| service.thinning.as_mut()) {
                thinning.refund(run, &mut self.memory);
            }
        }
        self.level = None;
    }

    /// Replaces the demand of the other nodes, and adds this node's to `own`. `now` is in Unix
    /// seconds.
    pub fn exchange(&mut self, now: i64, key: BudgetKey, peers: PeerDemand, own: &mut NodeDemand) {
        self.advance(now);
        self.peers = peers;
        self.level = None;
        for (period, sum) in self.peers.spending(period_of(self.now)) {
            self.spending.observe_peers(period, sum);
        }

        if std::mem::replace(&mut self.peers_charged_at, self.now) < self.now {
            for (lag, fraction) in self.peers.by_lag() {
                let (second, memory) = (self.now - lag, &mut self.memory);
                let bytes = fraction * self.budget;
                self.bucket.bytes.add(second, bytes, self.now, memory);
                self.bucket.spend(
                    second..=second,
                    self.budget,
                    self.now,
                    WINDOW_SECONDS,
                    memory,
                );
            }
            self.bucket.merge_excess(self.now);
            self.bucket.trim(self.now, &mut self.memory);
        }

        let on_peers = self.peers.by_lag().filter(|(lag, _)| *lag == 0);
        let mut on_time: f64 = on_peers.map(|(_, fraction)| fraction).sum();
        for (hash, service) in &mut self.services {
            (service.rates)
                .end_late_flood_if(|second| self.spending.have_peers_passed(second, self.now));
            let (demand, lag) = service.rates.reported_demand(self.now);
            if demand > 0.0 {
                own.add(key, *hash, lag, demand / self.budget);
            }
            if lag < LAG_STEP_SECONDS {
                on_time += demand / self.budget;
            }
        }
        self.bucket.check_average(on_time, self.now);
        for (period, amount) in self.spending.report(self.now) {
            own.add_spending(key, period, amount);
        }
    }

    /// Removes idle state. Returns whether any is left. `now` is in Unix seconds.
    pub fn expire(&mut self, now: i64) -> bool {
        self.advance(now);
        let is_recent = |second: i64| now - second <= IDLE_SECONDS;
        self.services.retain(|_, service| {
            service
                .last_overflow
                .take_if(|(second, _)| !is_recent(*second));
            // Also without an overflow, or the first lines of patterns would get a new burst.
            service
                .thinning
                .take_if(|thinning| !is_recent(thinning.aged_until));
            service.rates.bytes.expire(now - IDLE_SECONDS);
            service.whole_bytes.expire(now - IDLE_SECONDS);
            if let Some(thinning) = &mut service.thinning {
                thinning.received_shares.expire(now - IDLE_SECONDS);
            }
            is_recent(service.rates.arrivals.last)
        });
        self.bucket.expire(now);
        let services = self.services.values();
        let bytes: usize = services.map(|service| service.charged_bytes()).sum();
        self.memory
            .set(TENANT_BYTES + self.bucket.charged_bytes() + bytes);
        !self.services.is_empty()
    }

    /// The services, busiest first, each with up to `patterns_max` patterns. `now` is in Unix
    /// seconds.
    pub fn usage(&self, now: i64, patterns_max: usize) -> Vec<ServiceUsage> {
        let describe = |service: &ServiceState| {
            let bytes_per_second = service.rates.arrivals.rate(now);
            let shows_patterns = patterns_max > 0 && service.last_overflow.is_some();
            let thinning = service.thinning.as_deref().filter(|_| shows_patterns);
            ServiceUsage {
                name: service.name.clone(),
                bytes_per_second,
                kept_fraction: service.last_overflow.map_or(1.0, |(_, fraction)| fraction),
                seconds_since_overflow: service
                    .last_overflow
                    .map(|(second, _)| now.abs_diff(second)),
                patterns: thinning.map_or_else(Vec::new, |thinning| {
                    heaviest_patterns(thinning, bytes_per_second, patterns_max)
                }),
            }
        };
        let mut services: Vec<_> = self
            .services
            .values()
            .map(|service| describe(service))
            .collect();
        services.sort_by(|left, right| right.bytes_per_second.total_cmp(&left.bytes_per_second));
        services
    }
}
