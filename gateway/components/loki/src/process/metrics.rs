//! `stage.metrics`: makes metrics of lines.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fmt,
    sync::{Arc, Mutex, OnceLock, PoisonError, Weak},
    time::Duration,
};

use engine::{batch::Labels, graph::ComponentContext};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, NoLabelSet},
    metrics::MetricType,
};
use tokio::time::Instant;

use super::{
    super::labels::{INTERNAL, is_name, sanitize},
    line::{Line, Value},
    stage::{Builder, Pass},
};

/// What the names of metrics begin with where nothing else is said.
const PREFIX: &str = "loki_process_custom_";

/// Series that the metrics of a component may have in all: labels come out of lines, and each series
/// costs memory and a row for everybody who looks.
const SERIES_MAX: usize = 100_000;

/// Makes metrics of lines.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct MetricsStage {
    /// The metrics.
    #[stages(prefix = "metric")]
    metrics: Vec<MetricBlock>,
}

/// A metric.
#[derive(syntax::BlockEnum, Clone, Debug, PartialEq)]
pub(super) enum MetricBlock {
    /// A number that only grows.
    #[block("counter")]
    Counter(CounterMetric),
    /// A number that goes up and down.
    #[block("gauge")]
    Gauge(GaugeMetric),
    /// How often values lie in ranges.
    #[block("histogram")]
    Histogram(HistogramMetric),
}

/// A number that only grows.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct CounterMetric {
    /// `inc` counts lines, `add` adds the value.
    #[attr]
    action: CounterAction,
    /// Whether the bytes of each line are added; for `match_all` with `add`.
    #[attr(default = false)]
    count_entry_bytes: bool,
    /// What the metric is, for people.
    #[attr(default)]
    description: String,
    /// Whether every line counts, whatever values it has.
    #[attr(default = false)]
    match_all: bool,
    /// How long a series is shown that no line adds to.
    #[attr(default = "5m")]
    max_idle_duration: Duration,
    /// The name, behind the prefix.
    #[attr]
    name: String,
    /// What the name begins with; `loki_process_custom_` if it is empty.
    #[attr(default)]
    prefix: String,
    /// The value that counts; the one of the metric's name if it is empty.
    #[attr(default)]
    source: String,
    /// What the value must be for the line to count.
    #[attr(default)]
    value: String,
}

/// What is done with each line.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CounterAction {
    /// One is added.
    #[keyword("inc")]
    Inc,
    /// The value is added.
    #[keyword("add")]
    Add,
}

/// A number that goes up and down.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct GaugeMetric {
    /// What is done with the value: `set`, `inc`, `dec`, `add` or `sub`.
    #[attr]
    action: GaugeAction,
    /// What the metric is, for people.
    #[attr(default)]
    description: String,
    /// How long a series is shown that no line changes.
    #[attr(default = "5m")]
    max_idle_duration: Duration,
    /// The name, behind the prefix.
    #[attr]
    name: String,
    /// What the name begins with; `loki_process_custom_` if it is empty.
    #[attr(default)]
    prefix: String,
    /// The value that counts; the one of the metric's name if it is empty.
    #[attr(default)]
    source: String,
    /// What the value must be for the line to count.
    #[attr(default)]
    value: String,
}

/// What is done with each line.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GaugeAction {
    /// It becomes the value.
    #[keyword("set")]
    Set,
    /// One is added.
    #[keyword("inc")]
    Inc,
    /// One is taken away.
    #[keyword("dec")]
    Dec,
    /// The value is added.
    #[keyword("add")]
    Add,
    /// The value is taken away.
    #[keyword("sub")]
    Sub,
}

/// How often values lie in ranges.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct HistogramMetric {
    /// The upper ends of the ranges.
    #[attr]
    buckets: Vec<f64>,
    /// What the metric is, for people.
    #[attr(default)]
    description: String,
    /// How long a series is shown that no line adds to.
    #[attr(default = "5m")]
    max_idle_duration: Duration,
    /// The name, behind the prefix.
    #[attr]
    name: String,
    /// What the name begins with; `loki_process_custom_` if it is empty.
    #[attr(default)]
    prefix: String,
    /// The value that counts; the one of the metric's name if it is empty.
    #[attr(default)]
    source: String,
    /// What the value must be for the line to count.
    #[attr(default)]
    value: String,
}

type Wrong = (&'static str, String);

fn check_common(name: &str, prefix: &str, idle: Duration) -> Result<(), Wrong> {
    if idle < Duration::from_secs(1) {
        return Err(("max_idle_duration", "must be at least 1s".to_owned()));
    }
    let whole = format!("{}{name}", or(prefix, PREFIX));
    match is_name(&whole.replace(':', "_")) && !name.is_empty() {
        true => Ok(()),
        false => Err((
            "name",
            format!("makes {whole:?}, which is no name of a metric"),
        )),
    }
}

fn or<'t>(text: &'t str, fallback: &'t str) -> &'t str {
    if text.is_empty() { fallback } else { text }
}

impl CounterMetric {
    fn check(&self) -> Result<(), Wrong> {
        check_common(&self.name, &self.prefix, self.max_idle_duration)?;
        if self.match_all && !self.value.is_empty() {
            return Err((
                "value",
                "has no meaning with match_all, keep one".to_owned(),
            ));
        }
        if self.count_entry_bytes && (!self.match_all || self.action != CounterAction::Add) {
            let reason = "needs match_all = true and action = \"add\"";
            return Err(("count_entry_bytes", reason.to_owned()));
        }
        Ok(())
    }
}

impl GaugeMetric {
    fn check(&self) -> Result<(), Wrong> {
        check_common(&self.name, &self.prefix, self.max_idle_duration)
    }
}

impl HistogramMetric {
    fn check(&self) -> Result<(), Wrong> {
        check_common(&self.name, &self.prefix, self.max_idle_duration)?;
        match self.buckets.is_sorted_by(|one, two| one < two) {
            true => Ok(()),
            false => Err(("buckets", "must grow".to_owned())),
        }
    }
}

/// The metrics of all stages of a component. They are left to its next instance, so that they go on
/// where they were.
#[derive(Default)]
pub(super) struct Custom {
    is_shown: OnceLock<()>,
    metrics: Arc<Mutex<Metrics>>,
}

#[derive(Default)]
struct Metrics {
    by_name: BTreeMap<String, Metric>,
    series: usize,
}

struct Metric {
    description: String,
    kind: Kind,
    idle: Duration,
    series: HashMap<Labels, Series>,
}

#[derive(Clone, Debug, PartialEq)]
enum Kind {
    Counter,
    Gauge,
    Histogram(Vec<f64>),
}

struct Series {
    value: f64,
    count: u64,
    /// Values in each range, and in none.
    ranges: Vec<u64>,
    at: Instant,
}

impl Custom {
    /// The metrics of the component that stands here.
    pub(super) fn of(ctx: &ComponentContext) -> Arc<Self> {
        let custom: Arc<Self> = ctx.reload_state();
        custom.is_shown.get_or_init(|| {
            ctx.services().metrics().collect(Box::new(Shown {
                component_id: ctx.id().to_string(),
                metrics: Arc::downgrade(&custom.metrics),
            }));
        });
        custom
    }

    fn declare(&self, name: &str, description: &str, kind: Kind, idle: Duration) {
        let mut metrics = self.lock();
        let stays = metrics
            .by_name
            .get(name)
            .is_some_and(|metric| metric.kind == kind);
        if !stays {
            let metric = Metric {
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

    /// Forgets all but these metrics. The component that starts does that, not the one that is built: a
    /// configuration may still be refused, and then the one before counts on.
    pub(super) fn keep(&self, names: &BTreeSet<String>) {
        let mut metrics = self.lock();
        metrics.by_name.retain(|name, _| names.contains(name));
        let left = metrics.by_name.values().map(|metric| metric.series.len());
        metrics.series = left.sum();
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Metrics> {
        self.metrics.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, name: &str, labels: &Labels, change: impl FnOnce(&mut Series, &Kind)) {
        let labels = labels
            .iter()
            .filter(|(name, _)| !name.starts_with(INTERNAL));
        let labels: Labels = labels
            .map(|(name, value)| (sanitize(name), value))
            .collect();
        let mut metrics = self.lock();
        let Metrics { by_name, series } = &mut *metrics;
        let Some(metric) = by_name.get_mut(name) else {
            return;
        };
        if !metric.series.contains_key(&labels) {
            if *series >= SERIES_MAX {
                return;
            }
            *series += 1;
        }
        let ranges = match &metric.kind {
            Kind::Histogram(buckets) => buckets.len() + 1,
            _ => 0,
        };
        let now = Instant::now();
        let found = metric.series.entry(labels).or_insert_with(|| Series {
            value: 0.0,
            count: 0,
            ranges: vec![0; ranges],
            at: now,
        });
        found.at = now;
        change(found, &metric.kind);
    }
}

/// Shows the metrics for as long as their component is there.
#[derive(Debug)]
struct Shown {
    component_id: String,
    metrics: Weak<Mutex<Metrics>>,
}

impl fmt::Debug for Metrics {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} metrics", self.by_name.len())
    }
}

impl Collector for Shown {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let Some(metrics) = self.metrics.upgrade() else {
            return Ok(());
        };
        let mut metrics = metrics.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        let mut left = 0;
        for (name, metric) in &mut metrics.by_name {
            let idle = metric.idle;
            metric
                .series
                .retain(|_, series| now.duration_since(series.at) < idle);
            left += metric.series.len();
            // Of a counter the library writes a name that ends with _total, and Alloy the name as it is.
            let (name, kind) = match (&metric.kind, name.strip_suffix("_total")) {
                (Kind::Counter, Some(name)) => (name, MetricType::Counter),
                (Kind::Counter, None) => (name.as_str(), MetricType::Unknown),
                (Kind::Gauge, _) => (name.as_str(), MetricType::Gauge),
                (Kind::Histogram(_), _) => (name.as_str(), MetricType::Histogram),
            };
            let mut family = encoder.encode_descriptor(name, &metric.description, None, kind)?;
            for (labels, series) in &metric.series {
                let mut pairs: Vec<(&str, &str)> = vec![("component_id", &self.component_id)];
                pairs.extend(labels.iter().filter(|(name, _)| *name != "component_id"));
                let mut row = family.encode_family(&pairs)?;
                match (&metric.kind, kind) {
                    (Kind::Counter, MetricType::Counter) => {
                        row.encode_counter::<NoLabelSet, f64, f64>(&series.value, None)?;
                    }
                    (Kind::Histogram(buckets), _) => {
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
        metrics.series = left;
        Ok(())
    }
}

/// The stage, compiled.
pub(super) struct Stage {
    custom: Arc<Custom>,
    metrics: Vec<(Arc<str>, MetricBlock)>,
}

impl MetricsStage {
    /// Declares the metrics.
    pub(super) fn build(&self, builder: &mut Builder) -> Stage {
        let named = self.metrics.iter().map(|block| {
            let (name, description, kind, idle) = match block {
                MetricBlock::Counter(metric) => (
                    format!("{}{}", or(&metric.prefix, PREFIX), metric.name),
                    &metric.description,
                    Kind::Counter,
                    metric.max_idle_duration,
                ),
                MetricBlock::Gauge(metric) => (
                    format!("{}{}", or(&metric.prefix, PREFIX), metric.name),
                    &metric.description,
                    Kind::Gauge,
                    metric.max_idle_duration,
                ),
                MetricBlock::Histogram(metric) => (
                    format!("{}{}", or(&metric.prefix, PREFIX), metric.name),
                    &metric.description,
                    Kind::Histogram(metric.buckets.clone()),
                    metric.max_idle_duration,
                ),
            };
            builder.custom.declare(&name, description, kind, idle);
            let shown: Arc<str> = name.as_str().into();
            builder.metrics.insert(name);
            (shown, block.clone())
        });
        let metrics = named.collect();
        Stage {
            custom: builder.custom.clone(),
            metrics,
        }
    }
}

/// The value that counts, if it is the one that is wanted.
fn wanted<'l>(line: &'l Line, name: &str, source: &str, value: &str) -> Option<&'l Value> {
    let found = line.extracted.get(or(source, name))?;
    let is_wanted = value.is_empty() || found.text().is_some_and(|text| text == value);
    is_wanted.then_some(found)
}

/// What a line does to a series.
#[derive(Clone, Copy, Debug)]
enum Change {
    Add(f64),
    Set(f64),
    Observe(f64),
}

impl Change {
    fn of(block: &MetricBlock, line: &Line) -> Option<Self> {
        match block {
            MetricBlock::Counter(metric) if metric.match_all => {
                let bytes = u32::try_from(line.entry.line.len()).unwrap_or(u32::MAX);
                match (metric.action, metric.count_entry_bytes) {
                    (_, true) => Some(Self::Add(f64::from(bytes))),
                    (CounterAction::Inc, _) => Some(Self::Add(1.0)),
                    // There is no value to be added.
                    (CounterAction::Add, _) => None,
                }
            }
            MetricBlock::Counter(metric) => {
                let found = wanted(line, &metric.name, &metric.source, &metric.value)?;
                match metric.action {
                    CounterAction::Inc => Some(Self::Add(1.0)),
                    CounterAction::Add => {
                        let number = found.number().filter(|number| *number >= 0.0);
                        number.map(Self::Add)
                    }
                }
            }
            MetricBlock::Gauge(metric) => {
                let found = wanted(line, &metric.name, &metric.source, &metric.value)?;
                match metric.action {
                    GaugeAction::Inc => Some(Self::Add(1.0)),
                    GaugeAction::Dec => Some(Self::Add(-1.0)),
                    GaugeAction::Add => found.number().map(Self::Add),
                    GaugeAction::Sub => found.number().map(|number| Self::Add(-number)),
                    GaugeAction::Set => found.number().map(Self::Set),
                }
            }
            MetricBlock::Histogram(metric) => {
                let found = wanted(line, &metric.name, &metric.source, &metric.value)?;
                found.number().map(Self::Observe)
            }
        }
    }

    fn make(self, series: &mut Series, kind: &Kind) {
        match self {
            Self::Add(number) => series.value += number,
            Self::Set(number) => series.value = number,
            Self::Observe(number) => observe(series, kind, number),
        }
    }
}

impl super::stage::Stage for Stage {
    fn run(&self, lines: Vec<Line>, pass: &mut Pass<'_>) -> Vec<Line> {
        let mut changes: Vec<(Arc<str>, Arc<Labels>, Change)> = Vec::new();
        for line in &lines {
            let found = self.metrics.iter().filter_map(|(name, block)| {
                let change = Change::of(block, line)?;
                Some((name.clone(), line.labels.clone(), change))
            });
            changes.extend(found);
        }
        if !changes.is_empty() {
            let custom = self.custom.clone();
            pass.effects.then(move || {
                for (name, labels, change) in &changes {
                    custom.change(name, labels, |series, kind| change.make(series, kind));
                }
            });
        }
        lines
    }
}

fn observe(series: &mut Series, kind: &Kind, number: f64) {
    let Kind::Histogram(buckets) = kind else {
        return;
    };
    let place = buckets.iter().position(|end| number <= *end);
    series.value += number;
    series.count += 1;
    if let Some(range) = series.ranges.get_mut(place.unwrap_or(buckets.len())) {
        *range += 1;
    }
}
