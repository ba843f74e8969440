//! Adapts the number of requests in flight for a signal and tenant to the backend's responses.
//!
//! As in TCP, the limit grows by one for each round of responses with normal latency in which it
//! was fully used, and shrinks when responses are slow or fail. After a backoff one request is
//! sent, and then the window doubles in steps. The steps are longer after a long outage and have
//! jitter, so that a recovering backend is not flooded. A queue of profiles may
//! [exceed the ceiling](super::extension).

use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{family::Family, gauge::Gauge},
};
use tokio::time::Instant;

use super::extension::WindowExtension;
use crate::{batch::QueueKey, delivery::consumer::random_jitter, telemetry::MetricsRegistry};

/// The lowest limit.
const FLOOR: usize = 1;

/// The initial limit, unless the ceiling is lower. It is the Collector's default `num_consumers`.
const START: usize = 10;

/// The factor applied to the limit after a retryable failure.
const FAILURE_FACTOR: f64 = 0.5;

/// The factor applied to the limit after a slow round.
const SLOW_FACTOR: f64 = 0.9;

/// A round is slow if its latency is this many deviations above the baseline ...
const DEVIATIONS: f64 = 4.0;

/// ... and at least this much above it, because smaller differences are noise.
const SLACK: Duration = Duration::from_millis(10);

/// The shortest round.
const ROUND_MIN: Duration = Duration::from_millis(50);

/// The window doubles at intervals of the outage's length divided by this ...
const RAMP_PART: u32 = 16;

/// ... but at least this often, which reaches ten requests within about seven seconds.
const RAMP_STEP_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ConcurrencyLabels {
    component: String,
    signal: &'static str,
    tenant: String,
}

/// An adaptive limit of requests in flight.
#[derive(Debug)]
pub(crate) struct AdaptiveConcurrency {
    ceiling: usize,
    state: Mutex<ConcurrencyState>,
    /// Exposes the window, summed with other limits that have the same labels.
    gauge: Gauge,
    /// Whether `gauge` is registered.
    pub(crate) has_metric: bool,
}

#[derive(Debug)]
struct ConcurrencyState {
    limit: f64,
    extension: Option<WindowExtension>,
    ramp: Option<RampUp>,
    baseline: Option<BaselineLatency>,
    round: ResponseWindow,
    shown: i64,
}

/// The growth of the window after a failure.
#[derive(Debug)]
struct RampUp {
    window: usize,
    step: Duration,
    /// When the window may double again.
    due: Instant,
}

/// The usual latency, in seconds.
#[derive(Clone, Copy, Debug)]
struct BaselineLatency {
    mean: f64,
    deviation: f64,
}

/// Responses that are evaluated together.
#[derive(Debug)]
struct ResponseWindow {
    ends: Instant,
    seconds: f64,
    responses: u32,
    /// Whether the whole window was in use.
    full: bool,
    /// Whether the queue could then have used twice as many requests.
    has_backlog: bool,
}

impl AdaptiveConcurrency {
    /// Creates the limit of a signal and tenant, and registers its metric.
    pub(crate) fn with_metric(
        metrics: &MetricsRegistry,
        component: &str,
        key: &QueueKey,
        ceiling: usize,
    ) -> Self {
        let (family, labels) = Self::metric(metrics, component, key);
        let gauge = family.get_or_create(&labels).clone();
        let mut limit = Self::new(ceiling, gauge);
        limit.has_metric = true;
        limit
    }

    /// Creates the limit of a tenant that has no series of its own.
    pub(crate) fn without_metric(ceiling: usize) -> Self {
        Self::new(ceiling, Gauge::default())
    }

    /// Removes the series of a queue that no longer exists.
    pub(crate) fn remove_metric(metrics: &MetricsRegistry, component: &str, key: &QueueKey) {
        let (family, labels) = Self::metric(metrics, component, key);
        family.remove(&labels);
    }

    fn metric(
        metrics: &MetricsRegistry,
        component: &str,
        key: &QueueKey,
    ) -> (Family<ConcurrencyLabels, Gauge>, ConcurrencyLabels) {
        let family: Family<ConcurrencyLabels, Gauge> = metrics.family(
            "corten_queue_concurrency_limit",
            "Number of requests that a queue may have in flight, adapted to the destination's \
             responses",
        );
        let labels = ConcurrencyLabels {
            component: component.to_owned(),
            signal: key.signal.as_str(),
            tenant: key.tenant.to_string(),
        };
        (family, labels)
    }

    fn new(ceiling: usize, gauge: Gauge) -> Self {
        let ceiling = ceiling.max(FLOOR);
        let state = ConcurrencyState {
            limit: ceiling.min(START) as f64,
            extension: None,
            ramp: None,
            baseline: None,
            round: ResponseWindow::new(Duration::ZERO),
            shown: 0,
        };
        let limit = Self {
            ceiling,
            state: Mutex::new(state),
            gauge,
            has_metric: false,
        };
        limit.update_gauge(&mut limit.state.lock());
        limit
    }

    /// Lets the limit grow beyond the ceiling while the latency stays level.
    pub(crate) fn allow_extension(&mut self) {
        self.state.get_mut().extension = Some(WindowExtension::new(self.ceiling));
    }

    pub(crate) fn is_extensible(&self) -> bool {
        self.state.lock().extension.is_some()
    }

    /// Whether the queue may use requests beyond the ceiling: it is allowed to, and the backend has
    /// responded without a sign of overload.
    pub(crate) fn is_extended(&self) -> bool {
        let state = self.state.lock();
        state.extension.is_some() && state.baseline.is_some() && state.window() >= self.ceiling
    }

    /// Records that a queue has all its requests in flight, and whether it could use twice as many.
    pub(crate) fn record_demand(&self, has_backlog: bool) {
        let mut state = self.state.lock();
        state.round.full = true;
        state.round.has_backlog |= has_backlog;
    }

    /// The number of requests that may be in flight now.
    pub(crate) fn window(&self) -> usize {
        self.state.lock().window()
    }

    /// Records the number of requests in flight.
    pub(crate) fn in_use(&self, requests: usize) {
        let mut state = self.state.lock();
        if requests >= state.window() {
            state.round.full = true;
        }
    }

    /// Records the latency of a request that the backend processed.
    pub(crate) fn answered(&self, latency: Duration) {
        let mut state = self.state.lock();
        state.round.seconds += latency.as_secs_f64();
        state.round.responses += 1;
        if Instant::now() < state.round.ends {
            return;
        }

        let average = state.round.seconds / f64::from(state.round.responses);
        let baseline = state
            .baseline
            .get_or_insert_with(|| BaselineLatency::new(average));
        let is_slow = baseline.is_slow(average);
        baseline.learn(average);
        let length = Duration::from_secs_f64(baseline.mean);
        // An unused limit cannot grow back, so occasional slow responses would wear it down.
        if state.round.full {
            state.adapt_limit(self.ceiling as f64, average, is_slow);
        }
        state.round = ResponseWindow::new(length);
        self.update_gauge(&mut state);
    }

    /// Records a success, with the length of the outage that it ends, if any.
    pub(crate) fn succeeded(&self, outage: Option<Duration>) {
        let mut state = self.state.lock();
        let Some(ramp) = &mut state.ramp else {
            return;
        };
        let now = Instant::now();
        if let Some(outage) = outage {
            ramp.step = (outage / RAMP_PART).min(RAMP_STEP_MAX);
        }
        if now >= ramp.due {
            ramp.window *= 2;
            ramp.due = now + ramp.step.mul_f64(0.5 + random_jitter());
        }
        if ramp.window as f64 >= state.limit {
            state.ramp = None;
        }
        self.update_gauge(&mut state);
    }

    /// Lowers the limit after several requests have failed.
    pub(crate) fn overloaded(&self) {
        let mut state = self.state.lock();
        state.halve_limit();
        self.update_gauge(&mut state);
    }

    /// Ends an extension at a rate limit. Every success would otherwise open the whole window again.
    pub(crate) fn rate_limited(&self) {
        let mut state = self.state.lock();
        if state.limit > self.ceiling as f64 {
            state.halve_limit();
            state.limit = state.limit.min(self.ceiling as f64);
            self.update_gauge(&mut state);
        }
    }

    /// Records a backoff of the whole queue, after which the window starts again at one request.
    pub(crate) fn backed_off(&self) {
        let mut state = self.state.lock();
        state.ramp = Some(RampUp {
            window: FLOOR,
            step: Duration::ZERO,
            due: Instant::now(),
        });
        self.update_gauge(&mut state);
    }

    fn update_gauge(&self, state: &mut ConcurrencyState) {
        let window = i64::try_from(state.window()).unwrap_or(i64::MAX);
        self.gauge.inc_by(window - state.shown);
        state.shown = window;
    }
}

impl Drop for AdaptiveConcurrency {
    fn drop(&mut self) {
        let shown = self.state.lock().shown;
        self.gauge.dec_by(shown);
    }
}

impl ConcurrencyState {
    /// Changes the limit after a round that used all of it, with this average latency in seconds.
    fn adapt_limit(&mut self, ceiling: f64, latency: f64, is_slow: bool) {
        let limit = self.limit;
        self.limit = match &mut self.extension {
            _ if is_slow => (limit * SLOW_FACTOR).max(FLOOR as f64),
            _ if self.ramp.is_some() => limit,
            Some(extension) if limit >= ceiling => {
                extension.next_limit(limit, latency, self.round.has_backlog)
            }
            _ => (limit + 1.0).min(ceiling),
        };
    }

    fn halve_limit(&mut self) {
        if let Some(extension) = &mut self.extension {
            extension.record_overload(self.limit);
        }
        self.limit = (self.limit * FAILURE_FACTOR).max(FLOOR as f64);
    }

    fn window(&self) -> usize {
        let limit = self.limit as usize;
        self.ramp
            .as_ref()
            .map_or(limit, |ramp| ramp.window.min(limit))
    }
}

impl BaselineLatency {
    fn new(average: f64) -> Self {
        Self {
            mean: average,
            deviation: average / 2.0,
        }
    }

    fn is_slow(self, average: f64) -> bool {
        let beyond = DEVIATIONS * self.deviation;
        average > self.mean + beyond.max(SLACK.as_secs_f64())
    }

    /// The weights are those of TCP's round-trip times (RFC 6298).
    fn learn(&mut self, average: f64) {
        self.deviation += ((average - self.mean).abs() - self.deviation) / 4.0;
        self.mean += (average - self.mean) / 8.0;
    }
}

impl ResponseWindow {
    fn new(length: Duration) -> Self {
        Self {
            ends: Instant::now() + length.max(ROUND_MIN),
            seconds: 0.0,
            responses: 0,
            full: false,
            has_backlog: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs one round that uses the whole window, with this latency.
    async fn run_round(limit: &AdaptiveConcurrency, latency: Duration) {
        let start = Instant::now();
        while start.elapsed() < latency.max(ROUND_MIN) {
            limit.in_use(limit.window());
            tokio::time::sleep(latency).await;
            limit.answered(latency);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn grows_to_the_ceiling_while_responses_are_fast() {
        let gauge = Gauge::default();
        let limit = AdaptiveConcurrency::new(16, gauge.clone());
        assert_eq!((limit.window(), gauge.get()), (10, 10));
        for _ in 0..20 {
            run_round(&limit, Duration::from_millis(20)).await;
        }
        assert_eq!((limit.window(), gauge.get()), (16, 16));
        drop(limit);
        assert_eq!(gauge.get(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_responses_shrink_it_to_the_floor() {
        let limit = AdaptiveConcurrency::new(10, Gauge::default());
        for _ in 0..10 {
            run_round(&limit, Duration::from_millis(20)).await;
        }
        let mut latency = Duration::from_millis(20);
        let mut before = limit.window();
        for _ in 0..25 {
            latency *= 2;
            run_round(&limit, latency).await;
            assert!(limit.window() <= before);
            before = limit.window();
        }
        assert_eq!(before, FLOOR);
    }

    /// Runs rounds with a backlog, at a latency that depends on the window. Returns the windows.
    async fn extend(limit: &AdaptiveConcurrency, latency: impl Fn(u32) -> Duration) -> Vec<usize> {
        let mut windows = Vec::new();
        for _ in 0..100 {
            let latency = latency(limit.window() as u32);
            limit.record_demand(true);
            tokio::time::sleep(latency).await;
            limit.answered(latency);
            windows.push(limit.window());
        }
        windows
    }

    #[tokio::test(start_paused = true)]
    async fn extension_doubles_only_while_the_latency_stays_level() {
        const LATENCY: Duration = Duration::from_millis(500);
        let extensible = || {
            let mut limit = AdaptiveConcurrency::new(10, Gauge::default());
            limit.allow_extension();
            limit
        };
        let limit = extensible();
        let windows = extend(&limit, |_| LATENCY).await;
        assert_eq!(windows[..8], [20, 40, 80, 160, 320, 640, 1024, 1024]);

        limit.rate_limited();
        assert_eq!(limit.window(), 10);
        let windows = extend(&limit, |_| LATENCY).await;
        assert_eq!(windows[4..7], [320, 512, 544]);

        // This backend processes 40 requests at once. The latency is level up to 60, which may then double.
        let windows = extend(&extensible(), |window| LATENCY * window.max(40) / 40).await;
        assert!(
            windows[2..]
                .iter()
                .all(|window| (40..=125).contains(window)),
            "{windows:?}"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn does_not_change_while_unused() {
        let limit = AdaptiveConcurrency::new(100, Gauge::default());
        for round in 1..=100 {
            limit.in_use(3);
            tokio::time::sleep(Duration::from_millis(60)).await;
            limit.answered(Duration::from_millis(if round % 20 == 0 {
                4000
            } else {
                60
            }));
        }
        assert_eq!(limit.window(), 10);
    }

    #[tokio::test(start_paused = true)]
    async fn ramps_up_slowly_after_a_long_outage() {
        let limit = AdaptiveConcurrency::new(8, Gauge::default());
        limit.overloaded();
        limit.backed_off();
        assert_eq!(limit.window(), 1);
        let start = Instant::now();
        limit.succeeded(Some(Duration::from_secs(3600)));
        assert_eq!(limit.window(), 2, "the first retry succeeded");
        limit.succeeded(None);
        assert_eq!(limit.window(), 2, "the next step is not due yet");
        while limit.window() < 4 {
            tokio::time::sleep(Duration::from_millis(100)).await;
            limit.succeeded(None);
        }
        assert!(start.elapsed() >= Duration::from_secs(1));
        for _ in 0..20 {
            run_round(&limit, Duration::from_millis(20)).await;
        }
        assert_eq!(limit.window(), 8, "the limit grows again");
    }

    #[tokio::test(start_paused = true)]
    async fn ramps_up_at_once_after_a_brief_failure() {
        let limit = AdaptiveConcurrency::new(8, Gauge::default());
        limit.overloaded();
        limit.backed_off();
        for _ in 0..3 {
            limit.succeeded(Some(Duration::from_millis(10)));
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(limit.window(), 4);
    }
}
