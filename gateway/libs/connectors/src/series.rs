//! Tables of series, keyed by label set.

use std::sync::{Arc, Weak};

use hashbrown::HashMap;
use protos::{
    AttributeValue, Span, StateCharge,
    otlp::{
        ExportMetricsServiceRequest, Message,
        common::v1::{InstrumentationScope, KeyValue},
        metrics::v1::{
            AggregationTemporality, Exemplar, Metric, NumberDataPoint, ResourceMetrics,
            ScopeMetrics, Sum, exemplar, metric::Data, number_data_point,
        },
    },
};

use crate::labels::{INSTANCE, UniqueLabels, to_key_value};

/// Maximum number of series per connector and tenant, at about 1 KiB each. Beyond it, spans go to
/// the overflow series, as with `aggregation_cardinality_limit`.
pub(crate) const SERIES_MAX: usize = 1_000_000;

/// The size of a series' labels from which they are long. A resource attribute can be repeated in
/// every series, so the number of series alone does not bound memory.
const LONG_LABELS_BYTES: usize = 4 << 10;

/// How far the labels of a connector and tenant may exceed that size in total. Further series with
/// long labels go to the overflow series.
const EXCESS_BYTES_MAX: usize = 2 << 20;

/// The memory of a series without its labels, and of its data points during a flush.
pub(crate) const SERIES_BYTES: usize = 768;

/// The number of recent label sets that new series can share.
const RECENT_ATTRIBUTES_MAX: usize = 3000;

/// The label of the overflow series.
const OVERFLOW: &str = "otel.metric.overflow";

/// The key of the overflow series.
const OVERFLOW_KEY: SeriesKey = SeriesKey(0);

/// Metrics backends store timestamps in milliseconds.
const MILLISECOND: u64 = 1_000_000;

/// A hash of a label set, wide enough to rule out collisions. Comparing the labels themselves would
/// cost a cache miss per span.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct SeriesKey(pub(crate) u128);

/// The time range that data points cover.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FlushInterval {
    /// The start time of all series, or `None` if each uses its own.
    pub(crate) since: Option<u64>,
    pub(crate) now: u64,
}

impl FlushInterval {
    pub(crate) fn start(self, of_series: u64) -> u64 {
        self.since.unwrap_or(of_series)
    }
}

#[derive(Debug)]
pub(crate) struct SeriesState<V> {
    pub(crate) attributes: Arc<Vec<KeyValue>>,
    /// When the series was created.
    pub(crate) start: u64,
    /// When the series was last updated.
    pub(crate) seen: u64,
    /// The revision of that update.
    pub(crate) revision: u64,
    /// Whether the series has never been flushed.
    is_new: bool,
    exemplars: Vec<Exemplar>,
    pub(crate) value: V,
}

impl<V> SeriesState<V> {
    pub(crate) fn new(attributes: Arc<Vec<KeyValue>>, now: u64, value: V) -> Self {
        Self {
            attributes,
            start: now,
            seen: now,
            revision: 0,
            is_new: true,
            exemplars: Vec::new(),
            value,
        }
    }

    /// Returns the time of the zero that starts a cumulative series, at its first flush. Prometheus
    /// only sees increases, so without it the first error of a kind would not fire an alert.
    pub(crate) fn take_zero_time(&mut self, interval: FlushInterval) -> Option<u64> {
        if !std::mem::take(&mut self.is_new) || interval.since.is_some() {
            return None;
        }
        if self.is_per_instance() {
            self.start = self.start.min(interval.now.saturating_sub(MILLISECOND));
        }
        (interval.now / MILLISECOND > self.start / MILLISECOND).then_some(self.start)
    }

    /// Whether the series is one instance's part of a total, which must include its first value.
    pub(crate) fn is_per_instance(&self) -> bool {
        self.attributes.iter().any(|label| label.key == INSTANCE)
    }

    /// Records the span as an exemplar, unless the limit is reached or it has no trace ID.
    pub(crate) fn add_exemplar(&mut self, span: Span<'_>, value: f64, max: usize) {
        if self.exemplars.len() < max && span.trace_id().iter().any(|byte| *byte != 0) {
            self.exemplars.push(Exemplar {
                trace_id: span.trace_id().to_vec(),
                span_id: span.span_id().to_vec(),
                value: Some(exemplar::Value::AsDouble(value)),
                ..Exemplar::default()
            });
        }
    }

    /// Removes and returns the exemplars recorded since the last flush.
    pub(crate) fn exemplars(&mut self, now: u64) -> Vec<Exemplar> {
        let mut exemplars = std::mem::take(&mut self.exemplars);
        for exemplar in &mut exemplars {
            exemplar.time_unix_nano = now;
        }
        exemplars
    }
}

/// The series of a metric.
#[derive(Debug)]
pub(crate) struct SeriesTable<V>(HashMap<SeriesKey, SeriesState<V>>);

impl<V> Default for SeriesTable<V> {
    fn default() -> Self {
        Self(HashMap::default())
    }
}

/// Cardinality limits, and the revision that updated series get.
#[derive(Debug)]
pub(crate) struct SeriesBudget {
    /// Maximum number of series per table, or 0 for no limit.
    pub(crate) table: usize,
    /// Remaining number of series across all tables.
    pub(crate) left: usize,
    /// The sum of [`SeriesTable::excess_bytes`] across all tables.
    pub(crate) excess_bytes: usize,
    pub(crate) charge: StateCharge,
    /// See [`SpanAggregator::select_revision`](crate::SpanAggregator::select_revision).
    pub(crate) revision: u64,
    recent_attributes: HashMap<SeriesKey, Weak<Vec<KeyValue>>>,
}

impl SeriesBudget {
    pub(crate) fn new(series_per_table: usize) -> Self {
        Self {
            table: series_per_table,
            left: SERIES_MAX,
            excess_bytes: 0,
            charge: StateCharge::default(),
            revision: 0,
            recent_attributes: HashMap::default(),
        }
    }

    /// Labels are most of a series' memory, and repeat in each metric and each pod of a service.
    fn share_attributes(
        &mut self,
        key: SeriesKey,
        attributes: Vec<KeyValue>,
    ) -> Arc<Vec<KeyValue>> {
        // Values of different types can have the same key.
        if let Some(shared) = self.recent_attributes.get(&key).and_then(Weak::upgrade)
            && *shared == attributes
        {
            return shared;
        }

        if self.recent_attributes.len() >= RECENT_ATTRIBUTES_MAX {
            self.recent_attributes.clear();
        }
        let shared = Arc::new(attributes);
        self.recent_attributes.insert(key, Arc::downgrade(&shared));
        shared
    }

    /// Whether a new series with these attributes fits, and counts their size if so.
    fn admit(&mut self, attributes: &[KeyValue]) -> bool {
        let total = self.excess_bytes + excess_bytes(attributes);
        let fits = total <= EXCESS_BYTES_MAX && self.charge.grow(series_bytes(attributes));
        if fits {
            self.excess_bytes = total;
        }
        fits
    }
}

/// Estimates the memory of a series. A flush copies its labels into up to two points, and encodes them.
pub(crate) fn series_bytes(attributes: &[KeyValue]) -> usize {
    let encoded: usize = attributes.iter().map(Message::encoded_len).sum();
    SERIES_BYTES + 3 * size_of_val(attributes) + 5 * encoded
}

fn excess_bytes(attributes: &[KeyValue]) -> usize {
    let bytes: usize = attributes.iter().map(Message::encoded_len).sum();
    bytes.saturating_sub(LONG_LABELS_BYTES)
}

impl<V> SeriesTable<V> {
    /// Returns the series with these labels, or the overflow series if a limit is reached. `key` is
    /// the hash of `labels`; callers compute it once for several tables.
    pub(crate) fn series(
        &mut self,
        labels: &UniqueLabels<'_>,
        key: SeriesKey,
        budget: &mut SeriesBudget,
        now: u64,
        value: impl FnOnce() -> V,
    ) -> &mut SeriesState<V> {
        let has_overflown = || usize::from(self.0.contains_key(&OVERFLOW_KEY));
        let is_full = budget.table > 0 && self.0.len() - has_overflown() >= budget.table;
        let is_new = !self.0.contains_key(&key);
        let admitted = (is_new && !is_full && budget.left > 0).then(|| labels.to_attributes());
        let admitted = admitted.filter(|attributes| budget.admit(attributes));
        let key = if is_new && admitted.is_none() {
            OVERFLOW_KEY
        } else {
            key
        };
        let series = self.0.entry(key).or_insert_with(|| {
            budget.left = budget.left.saturating_sub(1);
            let attributes = admitted
                .unwrap_or_else(|| vec![to_key_value(OVERFLOW, &AttributeValue::Bool(true))]);
            SeriesState::new(budget.share_attributes(key, attributes), now, value())
        });
        series.seen = now;
        series.revision = budget.revision;
        series
    }

    pub(crate) fn get_mut(&mut self, key: SeriesKey) -> Option<&mut SeriesState<V>> {
        self.0.get_mut(&key)
    }

    /// The series whose last update had this revision.
    pub(crate) fn of_revision(&mut self, revision: u64) -> Vec<&mut SeriesState<V>> {
        let series = self.0.values_mut();
        series.filter(|it| it.revision == revision).collect()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// The sum of [`series_bytes`].
    pub(crate) fn memory_size(&self) -> usize {
        self.0
            .values()
            .map(|series| series_bytes(&series.attributes))
            .sum()
    }

    /// The bytes by which the series' labels exceed [`LONG_LABELS_BYTES`].
    pub(crate) fn excess_bytes(&self) -> usize {
        self.0
            .values()
            .map(|series| excess_bytes(&series.attributes))
            .sum()
    }

    /// Removes series that were not updated after `since`.
    pub(crate) fn expire(&mut self, since: u64) {
        self.0.retain(|_, series| series.seen > since);
    }

    /// Keeps the series' ages after the clock was set.
    pub(crate) fn follow_clock_step(&mut self, step: i64) {
        for series in self.0.values_mut() {
            series.seen = series.seen.saturating_add_signed(step);
        }
    }
}

/// Builds the OTLP data of some series of a counter.
pub(crate) fn build_sum<'a>(
    temporality: AggregationTemporality,
    series: impl Iterator<Item = &'a mut SeriesState<u64>>,
    interval: FlushInterval,
) -> Data {
    let mut data_points = Vec::with_capacity(series.size_hint().0);
    for series in series {
        let zero_time = series.take_zero_time(interval);
        let point = |time, count: u64| NumberDataPoint {
            attributes: series.attributes.to_vec(),
            start_time_unix_nano: interval.start(series.start),
            time_unix_nano: time,
            value: Some(number_data_point::Value::AsInt(count as i64)),
            ..NumberDataPoint::default()
        };
        data_points.extend(zero_time.map(|time| point(time, 0)));
        let last = point(interval.now, series.value);
        data_points.push(NumberDataPoint {
            exemplars: series.exemplars(interval.now),
            ..last
        });
    }
    Data::Sum(Sum {
        data_points,
        aggregation_temporality: temporality.into(),
        is_monotonic: true,
    })
}

/// Encodes metrics as a request with an empty resource.
pub(crate) fn encode_request(scope: &str, metrics: Vec<Metric>) -> Vec<u8> {
    let scope = InstrumentationScope {
        name: scope.to_owned(),
        ..InstrumentationScope::default()
    };
    let request = ExportMetricsServiceRequest {
        resource_metrics: vec![ResourceMetrics {
            scope_metrics: vec![ScopeMetrics {
                scope: Some(scope),
                metrics,
                ..ScopeMetrics::default()
            }],
            ..ResourceMetrics::default()
        }],
    };
    request.encode_to_vec()
}
