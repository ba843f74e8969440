//! Changes the labels of series, and drops series, by rules.
//!
//! What the rules make of a set of labels is remembered, so that a series that comes again and again
//! costs a lookup. What nobody has asked for is forgotten: results lie in two halves, one that is being
//! filled and the one before, from which what is asked for moves over before it goes as a whole.
//!
//! ```alloy
//! prometheus.relabel "default" {
//!     forward_to = [prometheus.remote_write.default.receiver]
//!
//!     rule {
//!         source_labels = ["__name__"]
//!         regex         = "go_.*"
//!         action        = "drop"
//!     }
//! }
//!
//! prometheus.remote_write "default" {
//!     endpoint {
//!         url = "http://mimir:9009/api/v1/push"
//!     }
//! }
//! ```

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use common::{
    blocks::rule::{self, RuleBlock},
    meters,
};
use engine::{
    batch::{Batch, Consumer, Effects, Payload, Prometheus, Refusal},
    graph::{ComponentContext, Port, Processing, Processor},
    relabel::{Rules, Scratch},
};
use prometheus_client::metrics::{counter::Counter, gauge::Gauge};
use protos::prometheus::{Edit, LabelSet, Labels, edit};
use tokio::time::Instant;

use super::{MetricsReceiver, fanout};

/// The shortest `cache_ttl`: below it results would be forgotten between two scrapes.
const TTL_MIN: Duration = Duration::from_secs(60);

/// Where to, and by which rules.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Who takes the series that are kept.
    #[attr]
    forward_to: Vec<MetricsReceiver>,
    /// Series of which the new labels are remembered, and at most as many again of those that did not
    /// come lately; 0 if `cache_ttl` says for how long instead.
    #[attr(default = 100_000)]
    max_cache_size: u64,
    /// How long the new labels of a series are remembered that does not come again, at least a minute;
    /// it can be up to twice as long. Needs `max_cache_size = 0`.
    #[attr(default = "0s")]
    cache_ttl: Duration,
    /// What is done to each series, in this order. Without rules everything passes.
    #[block(name = "rule")]
    rules: Vec<RuleBlock>,
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        let has_ttl = !self.cache_ttl.is_zero();
        if has_ttl == (self.max_cache_size > 0) {
            let why = "and cache_ttl exclude each other: exactly one of them must be above zero";
            return Err(("max_cache_size", why.to_owned()));
        }
        if has_ttl && self.cache_ttl < TTL_MIN {
            return Err(("cache_ttl", "must be at least a minute".to_owned()));
        }
        Ok(())
    }
}

/// What can be referred to.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Takes series and their samples.
    #[attr]
    receiver: MetricsReceiver,
    /// The rules, for components that apply the same ones.
    #[attr]
    rules: Rules,
}

/// Applies rules to what passes.
pub type Component = Processing<Relabel>;

/// The rules, and what they made of the series that came lately.
pub struct Relabel {
    rules: Rules,
    state: Mutex<State>,
    counters: Counters,
}

impl Processor for Relabel {
    type Arguments = Arguments;
    type Exports = Exports;

    const DROP_REASON: &'static str = "relabel";

    fn outputs(arguments: &Arguments, ctx: &ComponentContext) -> Box<dyn Consumer> {
        Box::new(fanout(&arguments.forward_to).of(ctx))
    }

    fn new(arguments: Arguments, ctx: &ComponentContext) -> Result<Self, String> {
        let bound = match arguments.max_cache_size {
            0 => Bound::Idle(arguments.cache_ttl),
            size => Bound::Results(usize::try_from(size).unwrap_or(usize::MAX)),
        };
        Ok(Self {
            rules: rule::compile(&arguments.rules)?,
            state: Mutex::new(State {
                cache: Cache::new(bound),
                set: LabelSet::new(),
                scratch: Scratch::default(),
            }),
            counters: Counters::new(ctx),
        })
    }

    fn exports(&self, input: Arc<Port>) -> Exports {
        Exports {
            receiver: MetricsReceiver(input),
            rules: self.rules.clone(),
        }
    }

    async fn process(
        &self,
        batch: &mut Batch,
        _: &ComponentContext,
        effects: &mut Effects,
    ) -> Result<(), Refusal> {
        let kept = self.edit(batch.payload.prometheus()?);
        effects.add(&self.counters.forwarded, kept.items());
        batch.payload = Payload::Prometheus(kept);
        Ok(())
    }
}

#[derive(Debug)]
struct State {
    cache: Cache,
    set: LabelSet,
    scratch: Scratch,
}

#[derive(Debug)]
struct Counters {
    hits: Counter,
    misses: Counter,
    expired: Counter,
    size: Gauge,
    processed: Counter,
    written: Counter,
    forwarded: Counter,
}

impl Counters {
    fn new(ctx: &ComponentContext) -> Self {
        let counter = |name, help| meters::counter(ctx, name, help);
        Self {
            hits: counter(
                "prometheus_relabel_cache_hits",
                "Series whose new labels were remembered",
            ),
            misses: counter(
                "prometheus_relabel_cache_misses",
                "Series to which the rules had to be applied",
            ),
            expired: counter(
                "prometheus_relabel_cache_ttl_evictions",
                "Remembered results that nobody asked for within cache_ttl",
            ),
            size: meters::gauge(
                ctx,
                "prometheus_relabel_cache_size",
                "Results that are remembered",
            ),
            processed: counter(
                "prometheus_relabel_metrics_processed",
                "Series that came in",
            ),
            written: counter(
                "prometheus_relabel_metrics_written",
                "Series that were kept",
            ),
            forwarded: meters::forwarded(ctx),
        }
    }
}

impl Relabel {
    /// The series as the rules want them.
    fn edit(&self, series: &Prometheus) -> Prometheus {
        if self.rules.is_empty() {
            return series.clone();
        }
        let state = &mut *self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let counters = &self.counters;
        counters.expired.inc_by(state.cache.rotate(Instant::now()));
        let edited = edit(series.body(), |labels| {
            counters.processed.inc();
            let encoded = labels.encoded();
            let edit = match state.cache.get(encoded) {
                Some(edit) => {
                    counters.hits.inc();
                    edit
                }
                None => {
                    counters.misses.inc();
                    let edit = apply(&self.rules, labels, &mut state.set, &mut state.scratch);
                    state.cache.insert(encoded, edit.clone());
                    edit
                }
            };
            if edit != Edit::Drop {
                counters.written.inc();
            }
            edit
        });
        counters
            .size
            .set(i64::try_from(state.cache.len()).unwrap_or(i64::MAX));
        match edited {
            None => series.clone(),
            Some((body, written)) => Prometheus::new(body.into(), written),
        }
    }
}

/// What the rules make of a set of labels. Without labels there is no series.
fn apply(rules: &Rules, labels: Labels<'_>, set: &mut LabelSet, scratch: &mut Scratch) -> Edit {
    set.clear();
    for (name, value) in labels.iter() {
        set.push(name, value);
    }
    if !rules.apply(set, scratch) || set.is_empty() {
        return Edit::Drop;
    }
    let mut encoded = Vec::with_capacity(labels.encoded().len());
    match set.encode(&mut encoded) {
        Err(_) => Edit::Drop,
        Ok(()) if encoded.is_empty() => Edit::Drop,
        Ok(()) if encoded == labels.encoded() => Edit::Keep,
        Ok(()) => Edit::Relabel(encoded.into()),
    }
}

/// How much is remembered.
#[derive(Clone, Copy, Debug)]
enum Bound {
    /// So many results.
    Results(usize),
    /// Everything that was asked for in so long a time.
    Idle(Duration),
}

/// Results by encoded labels.
#[derive(Debug)]
struct Cache {
    bound: Bound,
    fresh: HashMap<Box<[u8]>, Edit>,
    old: HashMap<Box<[u8]>, Edit>,
    rotated: Instant,
}

impl Cache {
    fn new(bound: Bound) -> Self {
        Self {
            bound,
            fresh: HashMap::new(),
            old: HashMap::new(),
            rotated: Instant::now(),
        }
    }

    fn len(&self) -> usize {
        self.fresh.len() + self.old.len()
    }

    fn get(&mut self, labels: &[u8]) -> Option<Edit> {
        if let Some(edit) = self.fresh.get(labels) {
            return Some(edit.clone());
        }
        let (labels, edit) = self.old.remove_entry(labels)?;
        self.insert_boxed(labels, edit.clone());
        Some(edit)
    }

    fn insert(&mut self, labels: &[u8], edit: Edit) {
        self.insert_boxed(labels.into(), edit);
    }

    fn insert_boxed(&mut self, labels: Box<[u8]>, edit: Edit) {
        if let Bound::Results(most) = self.bound
            && self.fresh.len() >= most.max(1)
        {
            self.old = std::mem::take(&mut self.fresh);
        }
        self.fresh.insert(labels, edit);
    }

    /// Forgets what nobody has asked for in time. How many results that were.
    fn rotate(&mut self, now: Instant) -> u64 {
        match self.bound {
            Bound::Idle(time) if now.duration_since(self.rotated) >= time => {
                let fresh = std::mem::take(&mut self.fresh);
                self.rotated = now;
                std::mem::replace(&mut self.old, fresh).len() as u64
            }
            _ => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn label(number: usize) -> Vec<u8> {
        number.to_string().into_bytes()
    }

    #[test]
    fn what_is_asked_for_is_remembered_and_the_rest_has_a_bound() {
        let mut cache = Cache::new(Bound::Results(100));
        cache.insert(b"kept", Edit::Drop);
        for number in 0..1000 {
            cache.insert(&label(number), Edit::Keep);
            assert_eq!(cache.get(b"kept"), Some(Edit::Drop), "{number}");
            assert!(cache.len() <= 200);
        }
        assert_eq!(cache.get(&label(0)), None);
        assert_eq!(cache.get(&label(999)), Some(Edit::Keep));
    }

    #[test]
    fn as_many_series_as_the_bound_allows_are_found_however_often_they_come() {
        let mut cache = Cache::new(Bound::Results(100));
        for number in 0..100 {
            cache.insert(&label(number), Edit::Keep);
        }
        for round in 0..3 {
            for number in 0..100 {
                assert!(cache.get(&label(number)).is_some(), "{number} in {round}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_idle_is_forgotten() {
        let mut cache = Cache::new(Bound::Idle(Duration::from_secs(60)));
        for _ in 0..3 {
            cache.insert(b"idle", Edit::Keep);
            cache.insert(b"busy", Edit::Keep);
            tokio::time::advance(Duration::from_secs(61)).await;
            cache.rotate(Instant::now());
            assert!(cache.get(b"busy").is_some());
            tokio::time::advance(Duration::from_secs(61)).await;
            cache.rotate(Instant::now());
            assert!(cache.get(b"busy").is_some());
            assert!(cache.get(b"idle").is_none());
        }
    }
}
