//! A moving average of spans per second.

const HALF_LIFE_SECONDS: f64 = 15.0;

/// Fewer traces than this can double by chance.
const BURST_TRACES_MIN: u64 = 16;

/// The traffic that one node has counted in a step.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StepTraffic {
    pub(super) traces: u64,
    /// Extrapolated to the cluster.
    pub(super) spans: f64,
}

impl StepTraffic {
    pub(super) fn add(&mut self, other: Self) {
        self.traces += other.traces;
        self.spans += other.spans;
    }

    pub(super) fn is_double(self, usual_spans: f64) -> bool {
        self.traces >= BURST_TRACES_MIN && self.spans > 2.0 * usual_spans
    }
}

/// Spans and time decay together, so the average starts as a plain mean. It is stored in the journal.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct MovingRate {
    #[prost(double, tag = "1")]
    spans: f64,
    #[prost(double, tag = "2")]
    seconds: f64,
    /// The largest recent step. SDKs send a batch every few seconds, which is not a burst.
    #[prost(double, tag = "3")]
    peak_spans: f64,
}

impl MovingRate {
    /// A rate of zero over the same period.
    pub(super) fn without_spans(self) -> Self {
        Self {
            seconds: self.seconds,
            ..Self::default()
        }
    }

    pub(super) fn per_second(&self) -> f64 {
        self.spans / self.seconds.max(1.0)
    }

    /// A step without duration only completes earlier steps, so it has no rate of its own.
    pub(super) fn is_burst(&self, traffic: StepTraffic, seconds: f64) -> bool {
        seconds > 0.0 && traffic.is_double(self.peak_spans.max(self.per_second() * seconds))
    }

    /// Adds a step. A burst discards the history.
    pub(super) fn add_step(&mut self, traffic: StepTraffic, seconds: f64) {
        let decay = (-seconds / HALF_LIFE_SECONDS).exp2();
        if self.is_burst(traffic, seconds) {
            self.spans = traffic.spans;
            self.seconds = seconds.max(1.0);
        } else {
            self.spans = self.spans * decay + traffic.spans;
            self.seconds = self.seconds * decay + seconds;
        }
        self.peak_spans = traffic.spans.max(self.peak_spans * decay.sqrt());
    }

    /// Multiplies the rate. The history loses weight, so that a wrong factor is soon corrected.
    pub(super) fn scale(&mut self, factor: f64) {
        let rate = self.per_second() * factor;
        self.seconds = (self.seconds / factor).max(1.0);
        self.spans = rate * self.seconds;
    }
}
