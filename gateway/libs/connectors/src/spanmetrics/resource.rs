//! The series of one resource.

use std::time::Duration;

use protos::{
    Attribute, Fields, Span, SpanHead,
    otlp::{
        common::v1::{InstrumentationScope, KeyValue},
        metrics::v1::{Metric, ResourceMetrics, ScopeMetrics, metric::Data},
        resource,
    },
};

use super::{
    SpanMetricsSettings,
    sampled::{adjusted_count, is_extrapolated},
};
use crate::{
    Dimension,
    histogram::{self, Histogram},
    labels::{UniqueLabels, hash_key, to_key_value, write_value},
    series::{
        FlushInterval, SERIES_BYTES, SeriesBudget, SeriesKey, SeriesTable, build_sum, series_bytes,
    },
};

/// The instrumentation scope that the Collector uses and dashboards query.
const SCOPE: &str = "spanmetricsconnector";

/// The number of series of each metric that a flush decodes at a time.
pub(super) const FLUSH_SERIES: usize = 1000;

/// Field number of a span event's attributes.
const EVENT_ATTRIBUTES: u32 = 3;

#[derive(Debug)]
pub(super) struct ResourceState {
    attributes: Vec<KeyValue>,
    /// When the last span was received.
    pub(super) seen: u64,
    calls: SeriesTable<u64>,
    durations: SeriesTable<Histogram>,
    events: SeriesTable<u64>,
}

/// A span to record, with its context.
#[derive(Clone, Copy)]
pub(super) struct SpanObservation<'a> {
    pub(super) settings: &'a SpanMetricsSettings,
    pub(super) resource: &'a [Attribute<'a>],
    pub(super) span: Span<'a>,
    pub(super) head: SpanHead<'a>,
    pub(super) now: u64,
    pub(super) revision: u64,
}

impl SpanObservation<'_> {
    /// Hashes what determines the series, without decoding other attributes. `shared` identifies the
    /// labels of the resource and scope. Returns `None` unless all metrics have the same, named dimensions.
    pub(super) fn hash_labels(&self, shared: SeriesKey, buffer: &mut Vec<u8>) -> Option<SeriesKey> {
        if self.settings.has_metric_dimensions() {
            return None;
        }

        buffer.clear();
        buffer.extend_from_slice(&shared.0.to_le_bytes());
        for dimension in &self.settings.dimensions {
            let Dimension::Named { name, .. } = dimension else {
                return None;
            };
            let value = self.span.attributes().get(name);
            buffer.push(u8::from(value.is_some()));
            if let Some(value) = value {
                write_value(buffer, &value);
            }
        }
        if self.settings.labels_sampling_method {
            buffer.push(u8::from(is_extrapolated(self.head)));
        }
        buffer.extend_from_slice(&self.head.kind.to_le_bytes());
        buffer.extend_from_slice(&self.head.status_code.to_le_bytes());
        buffer.extend_from_slice(self.head.name.as_bytes());
        Some(hash_key(buffer))
    }

    fn duration(&self) -> f64 {
        let start = self.head.start_time_unix_nano;
        let end = self.head.end_time_unix_nano;
        self.settings
            .unit
            .convert(Duration::from_nanos(end.saturating_sub(start)))
    }
}

impl ResourceState {
    pub(super) fn new(attributes: &[Attribute<'_>]) -> Self {
        let attributes = attributes.iter();
        Self {
            attributes: attributes
                .map(|it| to_key_value(it.key, &it.value))
                .collect(),
            seen: 0,
            calls: SeriesTable::default(),
            durations: SeriesTable::default(),
            events: SeriesTable::default(),
        }
    }

    /// Records a span in the series with this key, if all metrics share it. Returns false, and
    /// records nothing, unless the series exists in all metrics.
    pub(super) fn count_existing(&mut self, counted: &SpanObservation<'_>, key: SeriesKey) -> bool {
        let Some(calls) = self.calls.get_mut(key) else {
            return false;
        };
        let times = adjusted_count(counted.head);
        let duration = counted.duration();
        let exemplars_max = counted.settings.exemplars_max;
        if let Some(buckets) = &counted.settings.buckets {
            let Some(durations) = self.durations.get_mut(key) else {
                return false;
            };
            durations.seen = counted.now;
            durations.revision = counted.revision;
            durations.value.observe(buckets, duration, times);
            durations.add_exemplar(counted.span, duration, exemplars_max);
        }
        calls.seen = counted.now;
        calls.revision = counted.revision;
        calls.value += times;
        calls.add_exemplar(counted.span, duration, exemplars_max);
        true
    }

    /// Records a span under `labels` and the configured dimensions. `memory` is a scratch buffer.
    /// Returns the key for [`Self::count_existing`].
    pub(super) fn count<'a>(
        &mut self,
        counted: SpanObservation<'a>,
        mut labels: UniqueLabels<'a>,
        budget: &mut SeriesBudget,
        memory: &mut Vec<u8>,
    ) -> SeriesKey {
        let SpanObservation {
            settings,
            resource,
            span,
            head,
            now,
            ..
        } = counted;
        let attributes: Vec<_> = if settings.has_dimensions() {
            span.attributes().collect()
        } else {
            Vec::new()
        };
        let sources = [&attributes[..], resource];
        let exemplars_max = settings.exemplars_max;
        let times = adjusted_count(head);
        let duration = counted.duration();
        let own = labels.len();
        labels.extend(&settings.dimensions, &sources);
        let common = labels.len();

        labels.extend(&settings.calls_dimensions, &sources);
        let mut key = labels.key(memory);
        let calls = self.calls.series(&labels, key, budget, now, || 0);
        calls.value += times;
        calls.add_exemplar(span, duration, exemplars_max);

        if let Some(buckets) = &settings.buckets {
            let of_calls = labels.len();
            labels.truncate(common);
            labels.extend(&settings.duration_dimensions, &sources);
            if of_calls != common || labels.len() != common {
                key = labels.key(memory);
            }
            let new = || Histogram::new(buckets);
            let durations = self.durations.series(&labels, key, budget, now, new);
            durations.value.observe(buckets, duration, times);
            durations.add_exemplar(span, duration, exemplars_max);
        }

        let Some(dimensions) = &settings.events_dimensions else {
            return key;
        };
        for event in span.events() {
            let fields = Fields::new(event).filter(|field| field.number == EVENT_ATTRIBUTES);
            let event = fields.filter_map(|field| field.value.bytes());
            let event: Vec<_> = event.map(Attribute::new).collect();
            let sources = [&attributes[..], &event, resource];
            labels.truncate(own);
            labels.extend(&settings.dimensions, &sources);
            labels.extend(dimensions, &sources);
            let key = labels.key(memory);
            let events = self.events.series(&labels, key, budget, now, || 0);
            events.value += times;
            events.add_exemplar(span, duration, exemplars_max);
        }
        key
    }

    /// Passes the metrics to `emit` in parts, because decoded points are larger than their series.
    pub(super) fn flush(
        &mut self,
        settings: &SpanMetricsSettings,
        revision: u64,
        interval: FlushInterval,
        mut emit: impl FnMut(ResourceMetrics),
    ) {
        let temporality = settings.temporality;
        let metric = |name, unit: &str, data: Data| Metric {
            name: settings.name(name),
            unit: unit.to_owned(),
            data: Some(data),
            ..Metric::default()
        };
        let mut calls = self.calls.of_revision(revision).into_iter();
        let mut durations = self.durations.of_revision(revision).into_iter();
        let mut events = self.events.of_revision(revision).into_iter();
        let (calls_len, durations_len, events_len) = (calls.len(), durations.len(), events.len());
        for start in (0..calls_len.max(durations_len).max(events_len)).step_by(FLUSH_SERIES) {
            let mut metrics = Vec::new();
            if start < calls_len {
                let series = calls.by_ref().take(FLUSH_SERIES);
                metrics.push(metric(
                    "calls",
                    "",
                    build_sum(temporality, series, interval),
                ));
            }
            if start < durations_len
                && let Some(buckets) = &settings.buckets
            {
                let series = durations.by_ref().take(FLUSH_SERIES);
                let data = histogram::build_data(buckets, temporality, series, interval);
                metrics.push(metric("duration", settings.unit.name(), data));
            }
            if start < events_len {
                let series = events.by_ref().take(FLUSH_SERIES);
                metrics.push(metric(
                    "events",
                    "",
                    build_sum(temporality, series, interval),
                ));
            }

            let scope = InstrumentationScope {
                name: SCOPE.to_owned(),
                ..InstrumentationScope::default()
            };
            emit(ResourceMetrics {
                resource: Some(resource::v1::Resource {
                    attributes: self.attributes.clone(),
                    ..resource::v1::Resource::default()
                }),
                scope_metrics: vec![ScopeMetrics {
                    scope: Some(scope),
                    metrics,
                    ..ScopeMetrics::default()
                }],
                ..ResourceMetrics::default()
            });
        }
    }

    /// The estimated memory, with an allowance for the tables and their overflow series.
    pub(super) fn memory_size(&self) -> usize {
        let series =
            self.calls.memory_size() + self.durations.memory_size() + self.events.memory_size();
        series_bytes(&self.attributes) + 3 * SERIES_BYTES + series
    }

    /// Number of series.
    pub(super) fn len(&self) -> usize {
        self.calls.len() + self.durations.len() + self.events.len()
    }

    pub(super) fn excess_bytes(&self) -> usize {
        self.calls.excess_bytes() + self.durations.excess_bytes() + self.events.excess_bytes()
    }

    /// Removes series that were not updated after `since`.
    pub(super) fn expire(&mut self, since: u64) {
        self.calls.expire(since);
        self.durations.expire(since);
        self.events.expire(since);
    }

    pub(super) fn follow_clock_step(&mut self, step: i64) {
        self.seen = self.seen.saturating_add_signed(step);
        self.calls.follow_clock_step(step);
        self.durations.follow_clock_step(step);
        self.events.follow_clock_step(step);
    }
}
