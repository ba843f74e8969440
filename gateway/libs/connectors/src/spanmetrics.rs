//! Derives request, error and duration (RED) metrics from spans.

mod resource;
mod sampled;
pub(crate) mod settings;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use hashbrown::HashMap;
use protos::{
    Attribute, Span, SpanHead, StateCharge,
    otlp::{ExportMetricsServiceRequest, Message, metrics::v1::AggregationTemporality},
    resources,
};

use crate::{
    SpanAggregator,
    labels::UniqueLabels,
    series::{FlushInterval, SERIES_MAX, SeriesBudget, SeriesKey},
};
use resource::{ResourceState, SpanObservation};
use settings::SERVICE_NAME;
pub use settings::{DEFAULT_DIMENSIONS, SpanMetricsSettings, TimeUnit};

/// The key of the overflow resource. No attribute set encodes to it.
const OTHERS: &[u8] = &[0];

/// The limit on the series keys that are cached.
const CACHED_KEYS_MAX: usize = 3000;

/// Aggregates spans into metrics.
#[derive(Debug)]
pub struct SpanMetrics {
    settings: Arc<SpanMetricsSettings>,
    resources: HashMap<Vec<u8>, ResourceState>,
    budget: SeriesBudget,
    /// Recent series by `hash_labels`. They outlive a request, because few series repeat in a small one.
    series_keys: HashMap<SeriesKey, SeriesKey>,
    /// Time of the last flush.
    flushed: u64,
}

impl SpanAggregator for SpanMetrics {
    type Settings = SpanMetricsSettings;

    fn new(settings: Arc<SpanMetricsSettings>, now: u64) -> Self {
        let budget = SeriesBudget::new(settings.series_max);
        Self {
            settings,
            resources: HashMap::default(),
            budget,
            series_keys: HashMap::default(),
            flushed: now,
        }
    }

    fn charge(&mut self) -> &mut StateCharge {
        &mut self.budget.charge
    }

    fn ingest(&mut self, body: &[u8], now: u64) {
        let settings = self.settings.clone();
        let mut key = Vec::new();
        for resource in resources(body) {
            let attributes: Vec<_> = resource.attributes().collect();
            let service = attributes.iter().find(|it| it.key == SERVICE_NAME);
            let has_spans = resource.scopes().any(|it| it.entries().next().is_some());
            let Some(service) = service.filter(|_| has_spans) else {
                continue;
            };

            self.write_key(&attributes, &mut key);
            let series = self.resources.entry_ref(key.as_slice());
            let series = series.or_insert_with(|| {
                if key == OTHERS {
                    ResourceState::new(&[])
                } else {
                    ResourceState::new(&attributes)
                }
            });
            series.seen = now;

            for scope in resource
                .scopes()
                .filter(|scope| scope.entries().next().is_some())
            {
                let of_scope = settings.of_scope(scope);
                let mut shared = settings.labels(&service.value, &of_scope, SpanHead::default());
                shared.extend(&settings.dimensions, &[&attributes[..]]);
                let shared = shared.key(&mut key);

                for span in scope.entries().map(Span::new) {
                    let head = span.head();
                    let counted = SpanObservation {
                        settings: &settings,
                        resource: &attributes,
                        span,
                        head,
                        now,
                        revision: self.budget.revision,
                    };
                    let hash = counted.hash_labels(shared, &mut key);
                    if let Some(series_key) = hash.and_then(|hash| self.series_keys.get(&hash))
                        && series.count_existing(&counted, *series_key)
                    {
                        continue;
                    }

                    let labels = settings.labels(&service.value, &of_scope, head);
                    let series_key = series.count(counted, labels, &mut self.budget, &mut key);
                    if self.series_keys.len() >= CACHED_KEYS_MAX {
                        self.series_keys.clear();
                    }
                    if let Some(hash) = hash {
                        self.series_keys.insert(hash, series_key);
                    }
                }
            }
        }
    }

    fn select_revision(&mut self, revision: u64, _now: u64) {
        self.budget.revision = revision;
    }

    fn is_empty(&self) -> bool {
        self.resources.is_empty()
    }

    fn follow_clock_step(&mut self, step: i64) {
        self.flushed = self.flushed.saturating_add_signed(step);
        for resource in self.resources.values_mut() {
            resource.follow_clock_step(step);
        }
    }

    fn flush(&mut self, now: u64) -> Vec<u8> {
        self.flush_parts(now).concat()
    }

    fn flush_parts(&mut self, now: u64) -> Vec<Vec<u8>> {
        let is_delta = self.settings.temporality == AggregationTemporality::Delta;
        let since = is_delta.then_some(self.flushed);
        let interval = FlushInterval { since, now };
        self.flushed = now;
        self.series_keys = HashMap::default();

        let mut encoded = Vec::new();
        for resource in self.resources.values_mut() {
            resource.flush(&self.settings, self.budget.revision, interval, |metrics| {
                let request = ExportMetricsServiceRequest {
                    resource_metrics: vec![metrics],
                };
                encoded.push(request.encode_to_vec());
            });
        }

        if is_delta {
            self.resources.clear()
        } else {
            self.evict(now)
        }
        let series: usize = self.resources.values().map(ResourceState::len).sum();
        self.budget.left = SERIES_MAX.saturating_sub(series);
        if self.budget.excess_bytes > 0 {
            self.budget.excess_bytes = self
                .resources
                .values()
                .map(ResourceState::excess_bytes)
                .sum();
        }
        self.budget.charge.set(
            self.resources
                .values()
                .map(ResourceState::memory_size)
                .sum(),
        );
        encoded
    }
}

impl SpanMetrics {
    /// Writes the key of a resource, or the overflow key if a new resource exceeds a limit.
    fn write_key(&mut self, attributes: &[Attribute<'_>], key: &mut Vec<u8>) {
        let keys = &self.settings.resource_keys;
        let counts = |it: &&Attribute<'_>| keys.is_empty() || keys.iter().any(|key| key == it.key);
        let mut labels = UniqueLabels::default();
        labels.add_sorted(attributes.iter().filter(counts));
        labels.write_key(key);
        if self.resources.contains_key(key.as_slice()) {
            return;
        }
        let bytes = ResourceState::new(attributes).memory_size();
        if self.budget.left == 0 || !self.budget.charge.grow(bytes) {
            OTHERS.clone_into(key);
        }
    }

    /// Removes expired series and resources, then evicts the least recently seen resources over the
    /// limit.
    fn evict(&mut self, now: u64) {
        let expiration = self.settings.series_expiration.as_nanos() as u64;
        if let Some(since) = now.checked_sub(expiration).filter(|_| expiration > 0) {
            self.resources.retain(|_, resource| {
                resource.expire(since);
                resource.len() > 0
            });
        }
        let expiration = self.settings.resource_expiration.as_nanos() as u64;
        if let Some(since) = now.checked_sub(expiration).filter(|_| expiration > 0) {
            self.resources.retain(|_, resource| resource.seen > since);
        }
        let surplus = self
            .resources
            .len()
            .saturating_sub(self.settings.resources_max);
        if surplus > 0 {
            let mut seen: Vec<u64> = self.resources.values().map(|it| it.seen).collect();
            let (_, last, _) = seen.select_nth_unstable(surplus - 1);
            let last = *last;
            let mut surplus = surplus;
            self.resources.retain(|_, resource| {
                let stays = surplus == 0 || resource.seen > last;
                surplus -= usize::from(!stays);
                stays
            });
        }
    }
}
