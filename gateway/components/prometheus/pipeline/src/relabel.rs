//! Rewrites the labels of series, or drops series, with relabel rules.
//!
//! Results are cached per label set, so a recurring series costs one lookup. The cache has two
//! generations: entries that are used move to the current one, and the previous one is evicted as a
//! whole.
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

use std::{collections::HashMap, sync::Arc, time::Duration};

use engine::{
    batch::{Batch, CommitEffects, Consumer, Payload, PrometheusPayload, Refusal},
    graph::{ComponentContext, ComponentError, ComponentPort, Processor, ProcessorComponent},
    relabel::{RelabelRules, RelabelScratch},
};
use parking_lot::Mutex;
use prometheus_client::metrics::{counter::Counter, gauge::Gauge};
use protos::prometheus::{Edit, LabelSet, Labels, edit};
use support::{
    ArgumentError,
    blocks::rule::{self, RuleBlock},
    component_metrics,
};
use tokio::time::Instant;

use super::{MetricsReceiver, fanout};

/// Minimum `cache_ttl`. A shorter one would evict entries between scrapes.
const TTL_MIN: Duration = Duration::from_secs(60);

/// Arguments of `prometheus.relabel`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Receivers to forward the relabeled series to.
    #[attr]
    forward_to: Vec<MetricsReceiver>,
    /// Number of series in the relabel cache. Up to the same number of older entries is kept as
    /// well. Set to 0 to use `cache_ttl` instead.
    #[attr(default = 100_000)]
    max_cache_size: u64,
    /// Time after which an unused cache entry is evicted; it can stay for up to twice as long. Must
    /// be at least `1m`, and requires `max_cache_size = 0`.
    #[attr(default = "0s")]
    cache_ttl: Duration,
    /// Relabel rules, applied in order. Without rules, all series are forwarded unchanged.
    #[block(name = "rule")]
    rules: Vec<RuleBlock>,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        let has_ttl = !self.cache_ttl.is_zero();
        if has_ttl == (self.max_cache_size > 0) {
            let why = "and cache_ttl are mutually exclusive: exactly one must be greater than 0";
            return Err(ArgumentError::new("max_cache_size", why));
        }
        if has_ttl && self.cache_ttl < TTL_MIN {
            return Err(ArgumentError::new("cache_ttl", "must be at least a minute"));
        }
        Ok(())
    }
}

/// Exports of `prometheus.relabel`.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Receiver to send series to.
    #[attr]
    receiver: MetricsReceiver,
    /// The configured rules, for use in other components.
    #[attr]
    rules: RelabelRules,
}

/// The `prometheus.relabel` component.
pub type Component = ProcessorComponent<SeriesRelabeler>;

/// Applies relabel rules and caches the results.
pub struct SeriesRelabeler {
    rules: RelabelRules,
    state: Mutex<RelabelState>,
    counters: RelabelCounters,
}

impl Processor for SeriesRelabeler {
    type Arguments = Arguments;
    type Exports = Exports;

    const DROP_REASON: &'static str = "relabel";

    fn outputs(arguments: &Arguments, ctx: &ComponentContext) -> Box<dyn Consumer> {
        Box::new(fanout(&arguments.forward_to).for_component(ctx))
    }

    fn new(arguments: Arguments, ctx: &ComponentContext) -> Result<Self, ComponentError> {
        let bound = match arguments.max_cache_size {
            0 => EvictionPolicy::Idle(arguments.cache_ttl),
            size => EvictionPolicy::Results(usize::try_from(size).unwrap_or(usize::MAX)),
        };
        Ok(Self {
            rules: rule::compile(&arguments.rules)?,
            state: Mutex::new(RelabelState {
                cache: RelabelCache::new(bound),
                set: LabelSet::new(),
                scratch: RelabelScratch::default(),
            }),
            counters: RelabelCounters::new(ctx),
        })
    }

    fn exports(&self, input: Arc<ComponentPort>) -> Exports {
        Exports {
            receiver: MetricsReceiver(input),
            rules: self.rules.clone(),
        }
    }

    async fn process(
        &self,
        batch: &mut Batch,
        _: &ComponentContext,
        effects: &mut CommitEffects,
    ) -> Result<(), Refusal> {
        let relabeled = self.edit(batch.payload.prometheus()?);
        effects.add(&self.counters.forwarded, relabeled.items());
        batch.payload = Payload::Prometheus(relabeled);
        Ok(())
    }
}

#[derive(Debug)]
struct RelabelState {
    cache: RelabelCache,
    set: LabelSet,
    scratch: RelabelScratch,
}

#[derive(Debug)]
struct RelabelCounters {
    hits: Counter,
    misses: Counter,
    expired: Counter,
    size: Gauge,
    processed: Counter,
    written: Counter,
    forwarded: Counter,
}

impl RelabelCounters {
    fn new(ctx: &ComponentContext) -> Self {
        let counter = |name, help| component_metrics::counter(ctx, name, help);

        Self {
            hits: counter(
                "prometheus_relabel_cache_hits",
                "Number of series found in the relabel cache",
            ),
            misses: counter(
                "prometheus_relabel_cache_misses",
                "Number of series not found in the relabel cache",
            ),
            expired: counter(
                "prometheus_relabel_cache_ttl_evictions",
                "Number of cache entries evicted after cache_ttl",
            ),
            size: component_metrics::gauge(
                ctx,
                "prometheus_relabel_cache_size",
                "Number of entries in the relabel cache",
            ),
            processed: counter(
                "prometheus_relabel_metrics_processed",
                "Number of series received",
            ),
            written: counter(
                "prometheus_relabel_metrics_written",
                "Number of series forwarded after relabeling",
            ),
            forwarded: component_metrics::forwarded(ctx),
        }
    }
}

impl SeriesRelabeler {
    /// Applies the rules to all series of a request.
    fn edit(&self, series: &PrometheusPayload) -> PrometheusPayload {
        if self.rules.is_empty() {
            return series.clone();
        }
        let state = &mut *self.state.lock();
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
                    let edit = apply_rules(&self.rules, labels, &mut state.set, &mut state.scratch);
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
            Some((body, written)) => PrometheusPayload::new(body.into(), written),
        }
    }
}

/// Applies the rules to one label set. A series without labels is dropped.
fn apply_rules(
    rules: &RelabelRules,
    labels: Labels<'_>,
    set: &mut LabelSet,
    scratch: &mut RelabelScratch,
) -> Edit {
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

/// Eviction policy of the cache.
#[derive(Clone, Copy, Debug)]
enum EvictionPolicy {
    /// Maximum number of entries per generation.
    Results(usize),
    /// Lifetime of a generation.
    Idle(Duration),
}

/// Relabel results, keyed by encoded labels.
#[derive(Debug)]
struct RelabelCache {
    bound: EvictionPolicy,
    fresh: HashMap<Box<[u8]>, Edit>,
    old: HashMap<Box<[u8]>, Edit>,
    rotated: Instant,
}

impl RelabelCache {
    fn new(bound: EvictionPolicy) -> Self {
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
        if let EvictionPolicy::Results(most) = self.bound
            && self.fresh.len() >= most.max(1)
        {
            self.old = std::mem::take(&mut self.fresh);
        }
        self.fresh.insert(labels, edit);
    }

    /// Evicts the old generation if its TTL has passed. Returns the number of evicted entries.
    fn rotate(&mut self, now: Instant) -> u64 {
        match self.bound {
            EvictionPolicy::Idle(time) if now.duration_since(self.rotated) >= time => {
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

    fn numbered_label(number: usize) -> Vec<u8> {
        number.to_string().into_bytes()
    }

    #[test]
    fn cache_keeps_used_entries_and_stays_bounded() {
        let mut cache = RelabelCache::new(EvictionPolicy::Results(100));
        cache.insert(b"kept", Edit::Drop);
        for number in 0..1000 {
            cache.insert(&numbered_label(number), Edit::Keep);
            assert_eq!(cache.get(b"kept"), Some(Edit::Drop), "{number}");
            assert!(cache.len() <= 200);
        }
        assert_eq!(cache.get(&numbered_label(0)), None);
        assert_eq!(cache.get(&numbered_label(999)), Some(Edit::Keep));
    }

    #[test]
    fn working_set_within_limit_always_hits() {
        let mut cache = RelabelCache::new(EvictionPolicy::Results(100));
        for number in 0..100 {
            cache.insert(&numbered_label(number), Edit::Keep);
        }
        for round in 0..3 {
            for number in 0..100 {
                assert!(
                    cache.get(&numbered_label(number)).is_some(),
                    "{number} in {round}"
                );
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn idle_entries_expire() {
        let mut cache = RelabelCache::new(EvictionPolicy::Idle(Duration::from_secs(60)));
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
