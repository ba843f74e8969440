//! The rate of one service on this node.
//!
//! It is measured twice, and the lower result counts. Arrivals alone would take a backlog for a
//! flood. Timestamps alone would not show that a sender has stopped, or that its clock is stuck.

use std::ops::RangeInclusive;

use protos::StateCharge;

use crate::{
    arrivals::ServiceArrivals,
    gossip::LAG_STEP_SECONDS,
    line_seconds::LineSeconds,
    seconds::{HeldPeak, INTERVAL_SECONDS_MAX, LAG_SECONDS_MAX, SecondAmounts, WINDOW_SECONDS},
    tally::{LineRun, ServiceAllowance},
};

/// A flood that arrives late. If it pauses, its missing lines are still to come.
#[derive(Clone, Copy, Debug)]
struct LateFlood {
    demand: f64,
    lag: i64,
    /// The second of its last line.
    second: i64,
    /// The second of arrival until which they are expected.
    until: i64,
}

#[derive(Debug, Default)]
pub(crate) struct ServiceRates {
    pub(crate) bytes: LineSeconds,
    pub(crate) arrivals: ServiceArrivals,
    /// The newest second of the batches that were measured.
    newest: i64,
    /// The number of seconds that a batch covers.
    span: HeldPeak,
    /// The rate in `bytes` at the lines that arrive.
    line_rate: HeldPeak,
    /// The seconds by which the batch with that rate was late.
    lag: i64,
    /// The same rate at lines that arrive after newer ones. If several senders flush in turn, only
    /// those seconds are complete.
    completed_rate: HeldPeak,
    late_flood: Option<LateFlood>,
}

impl ServiceRates {
    /// `bytes` is negative for a refund.
    pub(crate) fn add(&mut self, second: i64, bytes: f64, arrival: i64, memory: &mut StateCharge) {
        self.bytes.add(second, bytes, arrival, memory);
        self.arrivals.add(arrival, bytes, self.span.value as i64);
    }

    /// Whether other senders of the service have recently passed `second`.
    pub(crate) fn is_behind(&self, second: i64) -> bool {
        (2..=INTERVAL_SECONDS_MAX).contains(&(self.newest - second))
    }

    /// Measures runs that were added, and that cover `seconds`. Returns for how many seconds the
    /// result holds, which is until after the sender's next batch.
    pub(crate) fn measure(
        &mut self,
        runs: &[LineRun],
        seconds: &RangeInclusive<i64>,
        now: i64,
    ) -> i64 {
        let span = (seconds.end() - seconds.start() + 1).min(INTERVAL_SECONDS_MAX);
        let hold_seconds = self.arrivals.interval().max(span) + WINDOW_SECONDS;
        self.span.record(span as f64, now, hold_seconds);
        self.newest = self.newest.max(*seconds.end());

        let (mut line_rate, mut completed_rate) = (0.0_f64, 0.0_f64);
        for run in runs {
            let rate = self.bytes.rate_at(run.second);
            line_rate = line_rate.max(rate);
            if run.is_behind {
                completed_rate = completed_rate.max(rate);
            }
        }
        if self.line_rate.record(line_rate, now, hold_seconds) {
            self.lag = now - seconds.end();
        }
        self.completed_rate
            .record(completed_rate, now, hold_seconds);
        hold_seconds
    }

    /// The demand of a late flood whose lines are still expected, or 0. It stands in for the
    /// arrivals, which are too low during a pause and for the first batches after it.
    fn expected_demand(&self, now: i64) -> f64 {
        let flood = self.late_flood.filter(|flood| now <= flood.until);
        flood.map_or(0.0, |flood| flood.demand)
    }

    fn highest_arrival_rate(&self, now: i64) -> f64 {
        self.arrivals
            .highest_rate(now)
            .max(self.expected_demand(now))
    }

    /// The bytes per second that the service would use without a budget.
    pub(crate) fn demand(&self, now: i64) -> f64 {
        self.highest_arrival_rate(now).min(self.line_rate.value)
    }

    fn settled_demand(&self, now: i64) -> f64 {
        /// A faster backlog has left its seconds before the other nodes could charge them.
        const SPEED_MAX: f64 = 2.5;

        let arrival_rate = self.arrivals.settled_rate(now);
        if arrival_rate > SPEED_MAX * self.line_rate.value {
            return 0.0;
        }
        arrival_rate.min(self.line_rate.value)
    }

    /// The demand for the other nodes, which add it up over the nodes and over time, and its lag.
    pub(crate) fn reported_demand(&self, now: i64) -> (f64, i64) {
        let demand = self.settled_demand(now);
        // Nodes often pause together, and then catch up faster than they can report it.
        let paused = self
            .late_flood
            .filter(|flood| now <= flood.until && flood.demand > demand);
        paused.map_or((demand, self.lag), |flood| (flood.demand, flood.lag))
    }

    /// Records whether the last run of a batch exceeds the share.
    pub(crate) fn note_last_run(&mut self, run: &LineRun, now: i64) {
        let lag = now - run.second;
        if (LAG_STEP_SECONDS..=LAG_SECONDS_MAX).contains(&lag) {
            // Only the timestamps show that the flood has slowed, because it may be catching up.
            let (demand, _) = self.reported_demand(now);
            self.late_flood = run.allowance.map(|_| LateFlood {
                demand: demand.min(self.bytes.rate_before(run.second)),
                lag,
                second: run.second,
                until: now + lag.min(INTERVAL_SECONDS_MAX),
            });
        }
    }

    /// A flood that continues on other nodes has moved, and has not paused.
    pub(crate) fn end_late_flood_if(&mut self, has_moved: impl FnOnce(i64) -> bool) {
        self.late_flood.take_if(|flood| has_moved(flood.second));
    }

    /// Returns an allowance for the lines of `run`, if the service exceeds `level` together with
    /// its rate `on_peers`.
    pub(crate) fn find_allowance(
        &self,
        run: &LineRun,
        now: i64,
        level: f64,
        on_peers: f64,
    ) -> Option<ServiceAllowance> {
        let mut own = self.bytes.rate_at(run.second);
        if self.newest - run.second <= INTERVAL_SECONDS_MAX {
            own = own.max(self.completed_rate.value);
        }
        let own = own.min(self.highest_arrival_rate(now));

        // The peers report averages. If a sender takes the nodes in turn, those include the rest of
        // `own`, so only this node's average is added to them.
        let average = own.min(self.arrivals.rate(now).max(self.expected_demand(now)));
        let total = own.max(average + on_peers);
        if total <= level || average <= 0.0 {
            return None;
        }

        // A pause earns at most a window of the share, so a longer one needs a larger part.
        let windows = (self.arrivals.interval() as f64 / WINDOW_SECONDS as f64).max(1.0);
        let part = (windows * average / (average + on_peers)).min(own / total);
        Some(ServiceAllowance {
            fraction: level / total,
            share: level * part,
            level,
            remaining_part: 1.0,
        })
    }
}
