//! Nodes and senders on a simulated clock.

use std::{collections::HashMap, ops::Range};

use protos::StateCharge;
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    BudgetKey, Candidates, LineTally, LogLine, NodeDemand, PeerReports, TenantBudget, Verdict,
};

pub(super) const BUDGET: f64 = 20_000.0;

const START_SECOND: i64 = 1_800_000_000;
const TICKS_PER_SECOND: i64 = 10;
const TICK: i64 = 1_000_000_000 / TICKS_PER_SECOND;

/// A word without digits that differs for each index.
pub(super) fn name(index: u64) -> String {
    let bytes = xxh3_64(&index.to_le_bytes()).to_le_bytes();
    bytes
        .iter()
        .map(|byte| char::from(b'g' + byte % 20))
        .collect()
}

/// The time and the text of each line.
type LineBatch = Vec<(i64, String)>;
type BatchRoute = Box<dyn Fn(i64) -> (usize, i64)>;

pub(super) struct SimulatedSender {
    service: String,
    /// Its rate as a multiple of the budget.
    budgets: f64,
    line: fn(u64) -> String,
    node: usize,
    seconds: Range<i64>,
    /// The seconds in which it writes lines, but sends none.
    pause: Range<i64>,
    ticks_per_batch: i64,
    phase_ticks: i64,
    lag_seconds: i64,
    /// The seconds of lines that it sends in one second.
    speed: i64,
    /// Whether each batch goes to the next node.
    rotates: bool,
    route: Option<BatchRoute>,
    /// The flushed batches, each with its tick of arrival and its node.
    in_flight: Vec<(i64, usize, LineBatch)>,
    written_lines: u64,
    has_times: bool,
    is_exempt: bool,
    sample_rate_key: Option<&'static str>,
    unwritten_bytes: f64,
    batch: LineBatch,
    pub(super) lines: u64,
    pub(super) is_kept: Vec<bool>,
    pub(super) kept_bytes: f64,
    /// The time and the size of each kept line.
    kept_lines: Vec<(i64, usize)>,
    /// The sum of the sample rates.
    pub(super) restored_lines: f64,
}

impl SimulatedSender {
    pub(super) fn new(service: &str, budgets: f64, line: fn(u64) -> String) -> Self {
        Self {
            service: service.to_owned(),
            budgets,
            line,
            node: 0,
            seconds: 0..i64::MAX,
            pause: 0..0,
            ticks_per_batch: 1,
            phase_ticks: 0,
            lag_seconds: 0,
            speed: 1,
            rotates: false,
            route: None,
            in_flight: Vec::new(),
            written_lines: 0,
            has_times: true,
            is_exempt: false,
            sample_rate_key: None,
            unwritten_bytes: 0.0,
            batch: Vec::new(),
            lines: 0,
            is_kept: Vec::new(),
            kept_bytes: 0.0,
            kept_lines: Vec::new(),
            restored_lines: 0.0,
        }
    }

    pub(super) fn on(self, node: usize) -> Self {
        Self { node, ..self }
    }

    pub(super) fn during(self, seconds: Range<i64>) -> Self {
        Self { seconds, ..self }
    }

    pub(super) fn paused(self, pause: Range<i64>) -> Self {
        Self { pause, ..self }
    }

    pub(super) fn every(mut self, seconds: i64) -> Self {
        self.ticks_per_batch = seconds * TICKS_PER_SECOND;
        self
    }

    pub(super) fn late(self, lag_seconds: i64) -> Self {
        Self {
            lag_seconds,
            ..self
        }
    }

    pub(super) fn with_phase(mut self, seconds: i64) -> Self {
        self.phase_ticks += seconds * TICKS_PER_SECOND;
        self
    }

    /// Flushes this many tenths of a second earlier.
    pub(super) fn with_phase_ticks(mut self, ticks: i64) -> Self {
        self.phase_ticks += ticks;
        self
    }

    /// `route` gets the second of a flush, and returns the node and the second of its arrival.
    pub(super) fn routed(mut self, route: impl Fn(i64) -> (usize, i64) + 'static) -> Self {
        self.route = Some(Box::new(route));
        self
    }

    /// Sends the lines of the last `seconds` at `speed` times their rate, and then stops.
    pub(super) fn backlog(mut self, seconds: i64, speed: i64) -> Self {
        self.speed = speed;
        self.late(seconds).during(0..seconds / speed)
    }

    pub(super) fn rotating(mut self) -> Self {
        self.rotates = true;
        self
    }

    pub(super) fn without_times(mut self) -> Self {
        self.has_times = false;
        self
    }

    pub(super) fn exempt(mut self) -> Self {
        self.is_exempt = true;
        self
    }

    pub(super) fn with_sample_rates(mut self) -> Self {
        self.sample_rate_key = Some("sample_rate");
        self
    }

    pub(super) fn is_untouched(&self) -> bool {
        self.lines > 0 && !self.is_kept.contains(&false) && self.restored_lines == self.lines as f64
    }

    fn write_lines(&mut self, tick: i64, budget: f64) {
        self.unwritten_bytes += self.budgets * budget / TICKS_PER_SECOND as f64;
        let time = ((START_SECOND - self.lag_seconds) * TICKS_PER_SECOND + tick) * TICK;
        let time = i64::from(self.has_times) * time;
        loop {
            let line = (self.line)(self.written_lines);
            if line.len() as f64 > self.unwritten_bytes {
                return;
            }
            self.unwritten_bytes -= line.len() as f64;
            self.written_lines += 1;
            self.batch.push((time, line));
        }
    }

    fn flush(&mut self, tick: i64, nodes: usize) {
        let second = tick / TICKS_PER_SECOND;
        self.node = (self.node + usize::from(self.rotates)) % nodes;
        let (node, arrival) =
            (self.route.as_ref()).map_or((self.node, second), |route| route(second));
        let arrival = tick + (arrival - second) * TICKS_PER_SECOND;
        self.in_flight
            .push((arrival, node, std::mem::take(&mut self.batch)));
    }

    fn attempt(
        &self,
        batch: &[(i64, String)],
        node: &mut TenantBudget,
        now: i64,
        budget: u64,
    ) -> (LineTally, Vec<Verdict>) {
        let mut tally = LineTally::new(now);
        tally.set_service(&self.service);
        for (time, line) in batch {
            tally.add(*time, 0, line.len());
        }
        node.count(&mut tally, budget);

        let lines = batch.iter();
        let mut candidates = Candidates::collect(&tally, budget, lines, |all, (time, text)| {
            all.push(&LogLine {
                text,
                attributes: &[],
                bytes: text.len(),
                time: if *time == 0 { now } else { *time },
                level: None,
                trace_id: None,
                sample_rate: 1.0,
                is_exempt: self.is_exempt,
            });
        });
        candidates.sample_rate_key_bytes = self.sample_rate_key.map(str::len);
        let verdicts = node.select(&mut tally, candidates).verdicts;
        (tally, verdicts)
    }

    fn record(&mut self, batch: LineBatch, verdicts: Vec<Verdict>) {
        for ((time, line), verdict) in batch.into_iter().zip(verdicts) {
            self.lines += 1;
            self.is_kept.push(verdict != Verdict::Overflow);
            self.restored_lines += match verdict {
                Verdict::Pass => 1.0,
                Verdict::Sample(rate) => f64::from(rate),
                Verdict::Overflow => continue,
            };
            let added = match (verdict, self.sample_rate_key) {
                (Verdict::Sample(rate), Some(key)) => format!("{key}{rate}").len(),
                _ => 0,
            };
            self.kept_bytes += (line.len() + added) as f64;
            self.kept_lines.push((time, line.len() + added));
        }
    }
}

pub(super) struct SimulatedCluster {
    pub(super) nodes: Vec<TenantBudget>,
    pub(super) senders: Vec<SimulatedSender>,
    /// In bytes per second.
    pub(super) budget: f64,
    /// How often each batch is refused before it is stored.
    pub(super) refusals: usize,
    pub(super) is_partitioned: bool,
    pub(super) report_entries: usize,
    reports: Vec<Vec<(u64, f64)>>,
    tick: i64,
}

impl SimulatedCluster {
    pub(super) fn new(nodes: usize, senders: Vec<SimulatedSender>) -> Self {
        let node = |_| TenantBudget::new(START_SECOND, StateCharge::default()).unwrap();
        Self {
            nodes: (0..nodes).map(node).collect(),
            senders,
            budget: BUDGET,
            refusals: 0,
            is_partitioned: false,
            report_entries: 256,
            reports: vec![Vec::new(); nodes],
            tick: 0,
        }
    }

    pub(super) fn now(&self) -> i64 {
        START_SECOND + self.tick / TICKS_PER_SECOND
    }

    pub(super) fn kept_bytes(&self) -> f64 {
        self.senders.iter().map(|sender| sender.kept_bytes).sum()
    }

    /// The kept bytes with a timestamp in `seconds`, as a multiple of the budget.
    pub(super) fn kept_budgets(&self, seconds: Range<i64>) -> f64 {
        let lines = self.senders.iter().flat_map(|sender| &sender.kept_lines);
        let bytes: usize = lines
            .filter(|(time, _)| seconds.contains(&(time / TICK / TICKS_PER_SECOND - START_SECOND)))
            .map(|(_, bytes)| bytes)
            .sum();
        bytes as f64 / (seconds.end - seconds.start) as f64 / self.budget
    }

    /// Discards the state of a node.
    pub(super) fn restart(&mut self, node: usize) {
        self.nodes[node] = TenantBudget::new(self.now(), StateCharge::default()).unwrap();
        self.reports[node].clear();
    }

    pub(super) fn run(&mut self, seconds: i64) {
        for _ in 0..seconds * TICKS_PER_SECOND {
            if self.tick % TICKS_PER_SECOND == 3 {
                self.gossip();
            }
            let now = (START_SECOND * TICKS_PER_SECOND + self.tick) * TICK;
            for sender in &mut self.senders {
                if sender.seconds.contains(&(self.tick / TICKS_PER_SECOND)) {
                    for step in 0..sender.speed {
                        sender.write_lines(self.tick * sender.speed + step, self.budget);
                    }
                }
                let ticks = self.tick + 1 + sender.phase_ticks;
                let is_paused = sender.pause.contains(&(self.tick / TICKS_PER_SECOND));
                if ticks % sender.ticks_per_batch == 0 && !is_paused && !sender.batch.is_empty() {
                    sender.flush(self.tick, self.nodes.len());
                }
                let arrived = sender
                    .in_flight
                    .extract_if(.., |(tick, ..)| *tick <= self.tick);
                for (_, node, batch) in arrived.collect::<Vec<_>>() {
                    let (node, budget) = (&mut self.nodes[node], self.budget as u64);
                    for _ in 0..self.refusals {
                        let (tally, _) = sender.attempt(&batch, node, now, budget);
                        node.refund(&tally);
                    }
                    let (_, verdicts) = sender.attempt(&batch, node, now, budget);
                    sender.record(batch, verdicts);
                }
            }
            self.tick += 1;
        }
    }

    /// Each node reads the reports of the previous round.
    fn gossip(&mut self) {
        let key = BudgetKey::new("loki.process.default", "tenant");
        let (now, previous) = (self.now(), self.reports.clone());
        for (index, node) in self.nodes.iter_mut().enumerate() {
            let mut sums = HashMap::new();
            for (peer, report) in previous.iter().enumerate() {
                for (key, value) in report
                    .iter()
                    .filter(|_| peer != index && !self.is_partitioned)
                {
                    *sums.entry(*key).or_default() += value;
                }
            }
            if now % 10 == 0 {
                node.expire(now);
            }
            let peers = PeerReports::decode(sums.into_iter()).take(key);
            let mut own = NodeDemand::default();
            node.exchange(now, key, peers, &mut own);
            self.reports[index] = own.encode(self.report_entries, 0.01);
        }
    }
}
