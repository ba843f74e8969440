//! How many requests of a signal and a tenant may be under way at once: found out from the backend's answers, so
//! that nobody has to tune it.
//!
//! The limit grows by one for each round of answers that come as fast as usual while all of it is
//! used, and shrinks when they become slow or say "not now" (as TCP does it). After a setback one
//! request goes as a probe, and then the window opens by doubling: the slower the longer the outage
//! was, and each lane in its own time, so that a backend that comes back is not stormed.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{family::Family, gauge::Gauge},
};
use tokio::time::Instant;

use crate::{batch::QueueKey, telemetry::Metrics};

/// The fewest requests under way: with none, nothing would be found out.
const FLOOR: usize = 1;

/// The limit at the beginning, if the ceiling is not below: the Collector's number of consumers.
const START: usize = 10;

/// What is left of the limit when the backend says "not now".
const SETBACK_FACTOR: f64 = 0.5;

/// What is left of the limit after a round that was slow.
const SLOW_FACTOR: f64 = 0.9;

/// A round is slow when it takes this many deviations longer than usual ...
const DEVIATIONS: f64 = 4.0;

/// ... and at least this much: what is faster says nothing about the backend.
const SLACK: Duration = Duration::from_millis(10);

/// The shortest round.
const ROUND_MIN: Duration = Duration::from_millis(50);

/// The window doubles in steps of this part of the outage ...
const RAMP_PART: u32 = 16;

/// ... but at least this often: ten requests at once are reached within about seven seconds.
const RAMP_STEP_MAX: Duration = Duration::from_secs(2);

/// Whose limit it is.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Labels {
    component: String,
    signal: &'static str,
    tenant: String,
}

/// A limit that is found out.
#[derive(Debug)]
pub(crate) struct AdaptiveConcurrency {
    ceiling: usize,
    state: Mutex<State>,
    /// What is shown of it, together with other limits of the same name.
    gauge: Gauge,
}

#[derive(Debug)]
struct State {
    limit: f64,
    ramp: Option<Ramp>,
    usual: Option<BaselineLatency>,
    round: Round,
    shown: i64,
}

/// The way back up after a setback.
#[derive(Debug)]
struct Ramp {
    window: usize,
    step: Duration,
    /// When the window may double again.
    due: Instant,
}

/// How long answers take as a rule, in seconds.
#[derive(Clone, Copy, Debug)]
struct BaselineLatency {
    mean: f64,
    deviation: f64,
}

/// Answers that are judged together.
#[derive(Debug)]
struct Round {
    ends: Instant,
    seconds: f64,
    answers: u32,
    /// Whether the whole window was in use.
    full: bool,
}

impl AdaptiveConcurrency {
    /// The limit of a signal and a tenant, shown under their names.
    pub(crate) fn of(metrics: &Metrics, component: &str, key: &QueueKey, ceiling: usize) -> Self {
        let family: Family<Labels, Gauge> = metrics.family(
            "corten_queue_concurrency_limit",
            "Requests that a queue may have under way at its destination, as found out from the \
             destination's answers",
        );
        let labels = Labels {
            component: component.to_owned(),
            signal: key.signal.as_str(),
            tenant: key.tenant.to_string(),
        };
        Self::new(ceiling, family.get_or_create(&labels).clone())
    }

    /// A limit that never exceeds the ceiling, and is shown in this gauge.
    fn new(ceiling: usize, gauge: Gauge) -> Self {
        let ceiling = ceiling.max(FLOOR);
        let state = State {
            limit: ceiling.min(START) as f64,
            ramp: None,
            usual: None,
            round: Round::new(Duration::ZERO),
            shown: 0,
        };
        let limit = Self {
            ceiling,
            state: Mutex::new(state),
            gauge,
        };
        limit.show(&mut limit.lock());
        limit
    }

    /// How many requests may be under way now.
    pub(crate) fn window(&self) -> usize {
        self.lock().window()
    }

    /// Notes that so many requests are under way.
    pub(crate) fn in_use(&self, requests: usize) {
        let mut state = self.lock();
        if requests >= state.window() {
            state.round.full = true;
        }
    }

    /// The backend has answered, and not with "not now", after this time.
    pub(crate) fn answered(&self, after: Duration) {
        let mut state = self.lock();
        state.round.seconds += after.as_secs_f64();
        state.round.answers += 1;
        if Instant::now() < state.round.ends {
            return;
        }
        let average = state.round.seconds / f64::from(state.round.answers);
        let usual = state
            .usual
            .get_or_insert_with(|| BaselineLatency::new(average));
        let slow = usual.is_slow(average);
        usual.learn(average);
        let length = Duration::from_secs_f64(usual.mean);
        if slow {
            state.limit *= SLOW_FACTOR;
        } else if state.round.full && state.ramp.is_none() {
            state.limit += 1.0;
        }
        state.limit = state.limit.clamp(FLOOR as f64, self.ceiling as f64);
        state.round = Round::new(length);
        self.show(&mut state);
    }

    /// A request went through, the first one after such an outage, if there was one.
    pub(crate) fn succeeded(&self, outage: Option<Duration>) {
        let mut state = self.lock();
        let Some(ramp) = &mut state.ramp else {
            return;
        };
        let now = Instant::now();
        if let Some(outage) = outage {
            ramp.step = (outage / RAMP_PART).min(RAMP_STEP_MAX);
        }
        if now >= ramp.due {
            ramp.window *= 2;
            ramp.due = now + ramp.step.mul_f64(0.5 + rand::random::<f64>());
        }
        if ramp.window as f64 >= state.limit {
            state.ramp = None;
        }
        self.show(&mut state);
    }

    /// A request came back. Only the first one of an outage says something about how much the
    /// backend bears; those after it are probes.
    pub(crate) fn set_back(&self, is_load: bool) {
        let mut state = self.lock();
        if is_load {
            state.limit = (state.limit * SETBACK_FACTOR).max(FLOOR as f64);
        }
        state.ramp = Some(Ramp {
            window: FLOOR,
            step: Duration::ZERO,
            due: Instant::now(),
        });
        self.show(&mut state);
    }

    fn show(&self, state: &mut State) {
        let window = i64::try_from(state.window()).unwrap_or(i64::MAX);
        self.gauge.inc_by(window - state.shown);
        state.shown = window;
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for AdaptiveConcurrency {
    fn drop(&mut self) {
        let shown = self.lock().shown;
        self.gauge.dec_by(shown);
    }
}

impl State {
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

impl Round {
    fn new(length: Duration) -> Self {
        Self {
            ends: Instant::now() + length.max(ROUND_MIN),
            seconds: 0.0,
            answers: 0,
            full: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One round in which the whole window is used and every answer takes this long.
    async fn round(limit: &AdaptiveConcurrency, latency: Duration) {
        let began = Instant::now();
        while began.elapsed() < latency.max(ROUND_MIN) {
            limit.in_use(limit.window());
            tokio::time::sleep(latency).await;
            limit.answered(latency);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_limit_grows_to_its_ceiling_while_answers_are_fast() {
        let gauge = Gauge::default();
        let limit = AdaptiveConcurrency::new(16, gauge.clone());
        assert_eq!((limit.window(), gauge.get()), (10, 10));
        for _ in 0..20 {
            round(&limit, Duration::from_millis(20)).await;
        }
        assert_eq!((limit.window(), gauge.get()), (16, 16));
        drop(limit);
        assert_eq!(gauge.get(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_answers_shrink_it_step_by_step_and_never_to_nothing() {
        let limit = AdaptiveConcurrency::new(10, Gauge::default());
        for _ in 0..10 {
            round(&limit, Duration::from_millis(20)).await;
        }
        let mut latency = Duration::from_millis(20);
        let mut before = limit.window();
        for _ in 0..25 {
            latency *= 2;
            round(&limit, latency).await;
            assert!(limit.window() <= before);
            before = limit.window();
        }
        assert_eq!(before, FLOOR);
    }

    #[tokio::test(start_paused = true)]
    async fn it_does_not_grow_by_what_is_not_used() {
        let limit = AdaptiveConcurrency::new(100, Gauge::default());
        for _ in 0..20 {
            limit.in_use(3);
            tokio::time::sleep(Duration::from_millis(60)).await;
            limit.answered(Duration::from_millis(60));
        }
        assert_eq!(limit.window(), 10);
    }

    #[tokio::test(start_paused = true)]
    async fn after_an_outage_one_probes_and_the_window_opens_slowly() {
        let limit = AdaptiveConcurrency::new(8, Gauge::default());
        limit.set_back(true);
        limit.set_back(false);
        assert_eq!(limit.window(), 1);
        let began = Instant::now();
        limit.succeeded(Some(Duration::from_secs(3600)));
        assert_eq!(limit.window(), 2, "the probe went through");
        limit.succeeded(None);
        assert_eq!(limit.window(), 2, "too soon for more");
        while limit.window() < 4 {
            tokio::time::sleep(Duration::from_millis(100)).await;
            limit.succeeded(None);
        }
        assert!(began.elapsed() >= Duration::from_secs(1));
        for _ in 0..20 {
            round(&limit, Duration::from_millis(20)).await;
        }
        assert_eq!(limit.window(), 8, "and then it grows again");
    }

    #[tokio::test(start_paused = true)]
    async fn a_moment_of_trouble_costs_a_moment() {
        let limit = AdaptiveConcurrency::new(8, Gauge::default());
        limit.set_back(true);
        for _ in 0..3 {
            limit.succeeded(Some(Duration::from_millis(10)));
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(limit.window(), 4);
    }
}
