//! `stage.metrics`: generates metrics from log entries.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fmt,
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use engine::{
    batch::{Labels, Tenant},
    graph::ComponentContext,
};
use parking_lot::Mutex;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, NoLabelSet},
    metrics::MetricType,
};
use protos::StateCharge;
use support::{ArgumentError, rate_limited_log::RateLimitedLog};
use tokio::time::Instant;

use super::{
    super::labels::{INTERNAL, is_name, sanitize},
    line::{ExtractedValue, PipelineLine},
    stage::{PipelinePass, StageBuilder},
};

/// Default prefix of metric names.
const PREFIX: &str = "loki_process_custom_";

/// Maximum number of series per component. Labels come from log data, so cardinality must be
/// bounded.
const SERIES_MAX: usize = 100_000;

/// The size of the component's labels, the bucket and the value in a line on `/metrics`.
const LINE_OVERHEAD: usize = 96;

/// `/metrics` is encoded, grouped by family, relabelled, and converted to the client's format.
const PAGE_COPIES: usize = 4;

/// Generates metrics from log entries.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct MetricsStage {
    /// The metrics to generate.
    #[stages(prefix = "metric")]
    metrics: Vec<MetricBlock>,
}

/// A metric definition.
#[derive(syntax::BlockEnum, Clone, Debug, PartialEq)]
pub(super) enum MetricBlock {
    /// Defines a counter.
    #[block("counter")]
    Counter(CounterMetric),
    /// Defines a gauge.
    #[block("gauge")]
    Gauge(GaugeMetric),
    /// Defines a histogram.
    #[block("histogram")]
    Histogram(HistogramMetric),
}

/// Defines a counter.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct CounterMetric {
    /// `inc` adds 1 for each matching line. `add` adds the extracted value.
    #[attr]
    action: CounterAction,
    /// Whether to add the size of each line in bytes. Requires `match_all` and the `add` action.
    #[attr(default = false)]
    count_entry_bytes: bool,
    /// Help text of the metric.
    #[attr(default)]
    description: String,
    /// Whether to count every line, regardless of its extracted values.
    #[attr(default = false)]
    match_all: bool,
    /// How long a series is exposed after its last update.
    #[attr(default = "5m")]
    max_idle_duration: Duration,
    /// Metric name, without the prefix.
    #[attr]
    name: String,
    /// Prefix of the metric name. Defaults to `loki_process_custom_`.
    #[attr(default)]
    prefix: String,
    /// Name of the extracted value to use. Defaults to `name`.
    #[attr(default)]
    source: String,
    /// If set, only lines whose `source` value equals this string update the metric.
    #[attr(default)]
    value: String,
}

/// How a line updates a counter.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CounterAction {
    /// Add 1.
    #[keyword("inc")]
    Inc,
    /// Add the extracted value.
    #[keyword("add")]
    Add,
}

/// Defines a gauge.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct GaugeMetric {
    /// How a line updates the gauge: `set`, `inc`, `dec`, `add` or `sub`.
    #[attr]
    action: GaugeAction,
    /// Help text of the metric.
    #[attr(default)]
    description: String,
    /// How long a series is exposed after its last update.
    #[attr(default = "5m")]
    max_idle_duration: Duration,
    /// Metric name, without the prefix.
    #[attr]
    name: String,
    /// Prefix of the metric name. Defaults to `loki_process_custom_`.
    #[attr(default)]
    prefix: String,
    /// Name of the extracted value to use. Defaults to `name`.
    #[attr(default)]
    source: String,
    /// If set, only lines whose `source` value equals this string update the metric.
    #[attr(default)]
    value: String,
}

/// How a line updates a gauge.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GaugeAction {
    /// Set to the extracted value.
    #[keyword("set")]
    Set,
    /// Add 1.
    #[keyword("inc")]
    Inc,
    /// Subtract 1.
    #[keyword("dec")]
    Dec,
    /// Add the extracted value.
    #[keyword("add")]
    Add,
    /// Subtract the extracted value.
    #[keyword("sub")]
    Sub,
}

/// Defines a histogram.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct HistogramMetric {
    /// Upper bounds of the buckets, in increasing order.
    #[attr]
    buckets: Vec<f64>,
    /// Help text of the metric.
    #[attr(default)]
    description: String,
    /// How long a series is exposed after its last update.
    #[attr(default = "5m")]
    max_idle_duration: Duration,
    /// Metric name, without the prefix.
    #[attr]
    name: String,
    /// Prefix of the metric name. Defaults to `loki_process_custom_`.
    #[attr(default)]
    prefix: String,
    /// Name of the extracted value to observe. Defaults to `name`.
    #[attr(default)]
    source: String,
    /// If set, only lines whose `source` value equals this string update the metric.
    #[attr(default)]
    value: String,
}

fn check_common(name: &str, prefix: &str, idle: Duration) -> Result<(), ArgumentError> {
    if idle < Duration::from_secs(1) {
        return Err(ArgumentError::new(
            "max_idle_duration",
            "must be at least 1s",
        ));
    }
    let whole = format!("{}{name}", non_empty_or(prefix, PREFIX));
    if is_name(&whole.replace(':', "_")) && !name.is_empty() {
        Ok(())
    } else {
        Err(ArgumentError::new(
            "name",
            format!("results in {whole:?}, which is not a valid metric name"),
        ))
    }
}

fn non_empty_or<'t>(text: &'t str, fallback: &'t str) -> &'t str {
    if text.is_empty() { fallback } else { text }
}

impl CounterMetric {
    fn check(&self) -> Result<(), ArgumentError> {
        check_common(&self.name, &self.prefix, self.max_idle_duration)?;
        if self.match_all && !self.value.is_empty() {
            return Err(ArgumentError::new(
                "value",
                "and match_all are mutually exclusive; set only one",
            ));
        }
        if self.count_entry_bytes && (!self.match_all || self.action != CounterAction::Add) {
            let reason = "requires match_all = true and action = \"add\"";
            return Err(ArgumentError::new("count_entry_bytes", reason));
        }
        Ok(())
    }
}

impl GaugeMetric {
    fn check(&self) -> Result<(), ArgumentError> {
        check_common(&self.name, &self.prefix, self.max_idle_duration)
    }
}

impl HistogramMetric {
    fn check(&self) -> Result<(), ArgumentError> {
        check_common(&self.name, &self.prefix, self.max_idle_duration)?;
        if self.buckets.is_sorted_by(|one, two| one < two) {
            Ok(())
        } else {
            Err(ArgumentError::new("buckets", "must be in increasing order"))
        }
    }
}

/// The user-defined metrics of a component. They keep their values across reloads.
#[derive(Default)]
pub(super) struct CustomMetrics {
    is_registered: OnceLock<()>,
    metrics: Arc<Mutex<MetricTable>>,
}

#[derive(Default)]
struct MetricTable {
    by_name: BTreeMap<String, CustomMetric>,
    series: usize,
    charge: StateCharge,
}

impl MetricTable {
    /// Updates the number and the memory of the series after some were removed.
    fn recount(&mut self) {
        let mut series = 0;
        let mut bytes = 0;
        for (name, metric) in &self.by_name {
            series += metric.series.len();
            let sizes = metric
                .series
                .keys()
                .map(|labels| series_bytes(name, labels, &metric.kind));
            bytes += sizes.sum::<usize>();
        }
        self.series = series;
        self.charge.set(bytes);
    }
}

/// Estimates the memory of a series, and of its lines on `/metrics`.
fn series_bytes(name: &str, labels: &Labels, kind: &MetricKind) -> usize {
    let lines = match kind {
        MetricKind::Histogram(buckets) => buckets.len() + 3,
        MetricKind::Counter | MetricKind::Gauge => 1,
    };
    let label_bytes: usize = labels
        .iter()
        .map(|(label, value)| label.len() + value.len() + "=\"\",".len())
        .sum();
    let page_bytes = lines * (name.len() + label_bytes + LINE_OVERHEAD);
    3 * size_of::<(Labels, CustomSeries)>() + 2 * labels.memory_size() + PAGE_COPIES * page_bytes
}

struct CustomMetric {
    description: String,
    kind: MetricKind,
    idle: Duration,
    series: HashMap<Labels, CustomSeries>,
}

#[derive(Clone, Debug, PartialEq)]
enum MetricKind {
    Counter,
    Gauge,
    Histogram(Vec<f64>),
}

struct CustomSeries {
    value: f64,
    count: u64,
    /// Count per bucket, including `+Inf`.
    ranges: Vec<u64>,
    at: Instant,
}

impl CustomMetrics {
    /// Returns the component's metrics, registering them on first use.
    pub(super) fn for_component(ctx: &ComponentContext) -> Arc<Self> {
        let custom: Arc<Self> = ctx.reload_state();
        custom.is_registered.get_or_init(|| {
            ctx.limit_state(&mut custom.metrics.lock().charge, &Tenant::default());
            ctx.services()
                .metrics()
                .collect(Box::new(CustomMetricsCollector {
                    component_id: ctx.id().to_string(),
                    metrics: Arc::downgrade(&custom.metrics),
                }));
        });
        custom
    }

    fn declare(&self, name: &str, description: &str, kind: MetricKind, idle: Duration) {
        let mut metrics = self.metrics.lock();
        let stays = metrics
            .by_name
            .get(name)
            .is_some_and(|metric| metric.kind == kind);
        if !stays {
            let metric = CustomMetric {
                description: description.to_owned(),
                kind,
                idle,
                series: HashMap::new(),
            };
            metrics.by_name.insert(name.to_owned(), metric);
        }
        if let Some(metric) = metrics.by_name.get_mut(name) {
            description.clone_into(&mut metric.description);
            metric.idle = idle;
        }
    }

    /// Removes all metrics except `names`. Called on start rather than on build, because the new
    /// configuration may still be rejected.
    pub(super) fn keep(&self, names: &BTreeSet<String>) {
        let mut metrics = self.metrics.lock();
        metrics.by_name.retain(|name, _| names.contains(name));
        metrics.recount();
    }

    fn change(
        &self,
        name: &str,
        labels: &Labels,
        limits: &RateLimitedLog,
        change: impl FnOnce(&mut CustomSeries, &MetricKind),
    ) {
        let labels = labels
            .iter()
            .filter(|(name, _)| !name.starts_with(INTERNAL));
        let labels: Labels = labels
            .map(|(name, value)| (sanitize(name), value))
            .collect();
        let mut metrics = self.metrics.lock();
        let MetricTable {
            by_name,
            series,
            charge,
        } = &mut *metrics;
        let Some(metric) = by_name.get_mut(name) else {
            return;
        };
        if !metric.series.contains_key(&labels) {
            if *series >= SERIES_MAX || !charge.grow(series_bytes(name, &labels, &metric.kind)) {
                limits.limit_reached(
                    "series",
                    format_args!("stage.metrics omits new series at its limit of {SERIES_MAX} or of memory; use fewer labels"),
                );
                return;
            }
            *series += 1;
        }

        let ranges = match &metric.kind {
            MetricKind::Histogram(buckets) => buckets.len() + 1,
            _ => 0,
        };
        let now = Instant::now();
        let series = metric.series.entry(labels).or_insert_with(|| CustomSeries {
            value: 0.0,
            count: 0,
            ranges: vec![0; ranges],
            at: now,
        });
        series.at = now;
        change(series, &metric.kind);
    }
}

/// Exposes the metrics while their component exists.
#[derive(Debug)]
struct CustomMetricsCollector {
    component_id: String,
    metrics: Weak<Mutex<MetricTable>>,
}

impl fmt::Debug for MetricTable {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} metrics", self.by_name.len())
    }
}

impl Collector for CustomMetricsCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let Some(metrics) = self.metrics.upgrade() else {
            return Ok(());
        };
        let mut metrics = metrics.lock();
        let now = Instant::now();
        for (name, metric) in &mut metrics.by_name {
            let idle = metric.idle;
            metric
                .series
                .retain(|_, series| now.duration_since(series.at) < idle);

            // The client library appends `_total` to counters, whereas Alloy exposes the name
            // unchanged.
            let (name, kind) = match (&metric.kind, name.strip_suffix("_total")) {
                (MetricKind::Counter, Some(name)) => (name, MetricType::Counter),
                (MetricKind::Counter, None) => (name.as_str(), MetricType::Unknown),
                (MetricKind::Gauge, _) => (name.as_str(), MetricType::Gauge),
                (MetricKind::Histogram(_), _) => (name.as_str(), MetricType::Histogram),
            };
            let mut family = encoder.encode_descriptor(name, &metric.description, None, kind)?;
            for (labels, series) in &metric.series {
                let mut pairs: Vec<(&str, &str)> = vec![("component_id", &self.component_id)];
                pairs.extend(
                    labels
                        .iter()
                        .filter(|(name, _)| !matches!(*name, "component_id" | "component_path")),
                );
                let mut row = family.encode_family(&pairs)?;
                match (&metric.kind, kind) {
                    (MetricKind::Counter, MetricType::Counter) => {
                        row.encode_counter::<NoLabelSet, f64, f64>(&series.value, None)?;
                    }
                    (MetricKind::Histogram(buckets), _) => {
                        let ends = buckets.iter().copied().chain([f64::INFINITY]);
                        let ranges: Vec<(f64, u64)> =
                            ends.zip(series.ranges.iter().copied()).collect();
                        row.encode_histogram::<NoLabelSet>(
                            series.value,
                            series.count,
                            &ranges,
                            None,
                        )?;
                    }
                    _ => row.encode_gauge(&series.value)?,
                }
            }
        }

        metrics.recount();
        Ok(())
    }
}

pub(super) struct MetricsRecorder {
    custom: Arc<CustomMetrics>,
    limits: Arc<RateLimitedLog>,
    metrics: Vec<(Arc<str>, MetricBlock)>,
}

impl MetricsStage {
    /// Registers the metrics and builds the stage.
    pub(super) fn build(&self, builder: &mut StageBuilder) -> MetricsRecorder {
        let named = self.metrics.iter().map(|block| {
            let (name, description, kind, idle) = match block {
                MetricBlock::Counter(metric) => (
                    format!("{}{}", non_empty_or(&metric.prefix, PREFIX), metric.name),
                    &metric.description,
                    MetricKind::Counter,
                    metric.max_idle_duration,
                ),
                MetricBlock::Gauge(metric) => (
                    format!("{}{}", non_empty_or(&metric.prefix, PREFIX), metric.name),
                    &metric.description,
                    MetricKind::Gauge,
                    metric.max_idle_duration,
                ),
                MetricBlock::Histogram(metric) => (
                    format!("{}{}", non_empty_or(&metric.prefix, PREFIX), metric.name),
                    &metric.description,
                    MetricKind::Histogram(metric.buckets.clone()),
                    metric.max_idle_duration,
                ),
            };

            builder.custom.declare(&name, description, kind, idle);
            let shared_name: Arc<str> = name.as_str().into();
            builder.metrics.insert(name);
            (shared_name, block.clone())
        });
        let metrics = named.collect();
        MetricsRecorder {
            custom: builder.custom.clone(),
            limits: Arc::new(builder.limit_log()),
            metrics,
        }
    }
}

/// Returns the source value if it passes the `value` filter.
fn matching_value<'l>(
    line: &'l PipelineLine,
    name: &str,
    source: &str,
    value: &str,
) -> Option<&'l ExtractedValue> {
    let found = line.extracted.get(non_empty_or(source, name))?;
    let is_wanted = value.is_empty() || found.text().is_some_and(|text| text == value);
    is_wanted.then_some(found)
}

/// An update to a series.
#[derive(Clone, Copy, Debug)]
enum SeriesUpdate {
    Add(f64),
    Set(f64),
    Observe(f64),
}

impl SeriesUpdate {
    fn from_line(block: &MetricBlock, line: &PipelineLine) -> Option<Self> {
        match block {
            MetricBlock::Counter(metric) if metric.match_all => {
                let bytes = u32::try_from(line.entry.line.len()).unwrap_or(u32::MAX);
                match (metric.action, metric.count_entry_bytes) {
                    (_, true) => Some(Self::Add(f64::from(bytes))),
                    (CounterAction::Inc, _) => Some(Self::Add(1.0)),
                    // There is no value to add.
                    (CounterAction::Add, _) => None,
                }
            }
            MetricBlock::Counter(metric) => {
                let value = matching_value(line, &metric.name, &metric.source, &metric.value)?;
                match metric.action {
                    CounterAction::Inc => Some(Self::Add(1.0)),
                    CounterAction::Add => {
                        let number = value.number().filter(|number| *number >= 0.0);
                        number.map(Self::Add)
                    }
                }
            }
            MetricBlock::Gauge(metric) => {
                let value = matching_value(line, &metric.name, &metric.source, &metric.value)?;
                match metric.action {
                    GaugeAction::Inc => Some(Self::Add(1.0)),
                    GaugeAction::Dec => Some(Self::Add(-1.0)),
                    GaugeAction::Add => value.number().map(Self::Add),
                    GaugeAction::Sub => value.number().map(|number| Self::Add(-number)),
                    GaugeAction::Set => value.number().map(Self::Set),
                }
            }
            MetricBlock::Histogram(metric) => {
                let value = matching_value(line, &metric.name, &metric.source, &metric.value)?;
                value.number().map(Self::Observe)
            }
        }
    }

    fn make(self, series: &mut CustomSeries, kind: &MetricKind) {
        match self {
            Self::Add(number) => series.value += number,
            Self::Set(number) => series.value = number,
            Self::Observe(number) => observe_histogram(series, kind, number),
        }
    }
}

impl super::stage::PipelineStage for MetricsRecorder {
    fn run(&self, lines: Vec<PipelineLine>, pass: &mut PipelinePass<'_>) -> Vec<PipelineLine> {
        let mut changes: Vec<(Arc<str>, Arc<Labels>, SeriesUpdate)> = Vec::new();
        for line in &lines {
            let found = self.metrics.iter().filter_map(|(name, block)| {
                let change = SeriesUpdate::from_line(block, line)?;
                Some((name.clone(), line.labels.clone(), change))
            });
            changes.extend(found);
        }
        if !changes.is_empty() {
            let custom = self.custom.clone();
            let limits = self.limits.clone();
            pass.effects.then(move || {
                for (name, labels, change) in &changes {
                    custom.change(name, labels, &limits, |series, kind| {
                        change.make(series, kind)
                    });
                }
            });
        }
        lines
    }
}

fn observe_histogram(series: &mut CustomSeries, kind: &MetricKind, number: f64) {
    let MetricKind::Histogram(buckets) = kind else {
        return;
    };
    let bucket = buckets.iter().position(|end| number <= *end);
    series.value += number;
    series.count += 1;
    if let Some(range) = series.ranges.get_mut(bucket.unwrap_or(buckets.len())) {
        *range += 1;
    }
}
