//! Stores the series created by events and expires them.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    time::Duration,
};

use decoders::statsd::exporter::{EventKind, StatsdEvent, sanitize_name};
use protos::{StateCharge, prometheus::MetricKind};
use tokio::time::Instant;

use super::{
    mapping::{MappedMetric, ObserverAggregation},
    quantiles::SlidingQuantiles,
};
use crate::page::{ExpositionWriter, number_label};

/// Maximum number of series, so that a client that sends IDs as tags cannot exhaust memory.
const SERIES_MAX: usize = 500_000;

/// The memory of a series or of a label, without its strings.
const SERIES_BYTES: usize = 1024;
const LABEL_BYTES: usize = 128;

/// The minimum time between two searches for expired series while the store is full.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The suffixes that histograms and summaries reserve in addition to their own name.
const SUFFIXES: [&str; 3] = ["_bucket", "_count", "_sum"];

type Labels = BTreeMap<String, String>;

/// All metrics, by name.
#[derive(Debug, Default)]
pub(super) struct MetricStore {
    families: HashMap<String, StoredFamily>,
    series: usize,
    pub(super) charge: StateCharge,
    /// When expired series were last removed.
    last_sweep: Option<Instant>,
    /// Incremented whenever the mappings are replaced.
    generation: u64,
}

#[derive(Debug)]
struct StoredFamily {
    /// The generation of the family's last event.
    generation: u64,
    kind: MetricKind,
    help: String,
    /// The distinct sets of label names seen so far.
    forms: BTreeSet<Vec<String>>,
    series: HashMap<Labels, StoredSeries>,
}

#[derive(Debug)]
struct StoredSeries {
    /// The memory that is charged for the series.
    bytes: usize,
    value: SeriesValue,
    /// When the series expires, or `None` without a TTL.
    until: Option<Instant>,
}

#[derive(Debug)]
enum SeriesValue {
    Number(f64),
    Histogram {
        bounds: Vec<f64>,
        /// Non-cumulative counts, with an extra one for `+Inf`.
        counts: Vec<u64>,
        sum: f64,
    },
    Summary {
        targets: Vec<(f64, f64)>,
        quantiles: SlidingQuantiles,
        count: u64,
        sum: f64,
    },
}

/// The reason an event was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StoreError {
    /// The name collides with a metric of another type.
    Conflict,
    /// The series limit was reached.
    Full,
}

impl MetricStore {
    /// Allows existing metrics to change their type after the mappings were replaced.
    pub(super) fn next_generation(&mut self) {
        self.generation += 1;
    }

    /// Applies an event. Returns whether its set of label names is new for the metric.
    pub(super) fn add(
        &mut self,
        event: StatsdEvent,
        mapped: MappedMetric,
        now: Instant,
    ) -> Result<bool, StoreError> {
        let name = sanitize_name(&mapped.name);
        let mut labels = event.labels;
        for (name, value) in mapped.labels {
            if !mapped.honors_labels || !labels.contains_key(&name) {
                labels.insert(name, value);
            }
        }

        let kind = kind_of(event.kind, &mapped.shape);
        let is_other = |family: &StoredFamily| family.kind != kind;
        if let Some(family) = self.families.get(&name).filter(|family| is_other(family))
            && family.generation < self.generation
        {
            self.series -= family.series.len();
            self.families.remove(&name);
        }
        if self.is_taken(&name, kind, &labels) {
            return Err(StoreError::Conflict);
        }

        let is_known = self
            .families
            .get(&name)
            .and_then(|family| family.series.get(&labels));
        let bytes = series_bytes(&name, &labels, kind, &mapped.shape);
        if is_known.is_none() && !self.admit(bytes, now) {
            return Err(StoreError::Full);
        }

        let family = self.families.entry(name).or_insert_with(|| StoredFamily {
            generation: self.generation,
            kind,
            help: match &*mapped.help {
                "" => "Metric received over StatsD.".to_owned(),
                help => help.to_owned(),
            },
            forms: BTreeSet::new(),
            series: HashMap::new(),
        });
        family.generation = self.generation;
        let is_new = family.forms.insert(labels.keys().cloned().collect());
        let fresh = || SeriesValue::new(kind, &mapped.shape, now);

        let series = family.series.entry(labels).or_insert_with(|| {
            self.series += 1;
            let value = fresh();
            let until = None;
            StoredSeries {
                bytes,
                value,
                until,
            }
        });
        if series.until.is_some_and(|until| until < now) || !series.value.fits(&mapped.shape) {
            series.value = fresh();
        }
        series.until = (mapped.ttl > Duration::ZERO).then(|| now + mapped.ttl);
        series
            .value
            .add(event.kind, event.value * mapped.scale, event.times, now);
        Ok(is_new)
    }

    /// Whether a new series fits, and charges its memory if so.
    fn admit(&mut self, bytes: usize, now: Instant) -> bool {
        let fits = |store: &mut Self| store.series < SERIES_MAX && store.charge.grow(bytes);
        if fits(self) {
            return true;
        }
        if self.last_sweep.is_some_and(|at| now < at + SWEEP_INTERVAL) {
            return false;
        }
        self.forget(now);
        fits(self)
    }

    /// Whether the series would collide with the names of another family.
    fn is_taken(&self, name: &str, kind: MetricKind, labels: &Labels) -> bool {
        let is_plain = |kind| matches!(kind, MetricKind::Counter | MetricKind::Gauge);
        if let Some(family) = self.families.get(name) {
            return family.kind != kind;
        }
        if is_plain(kind) {
            let bases = SUFFIXES
                .iter()
                .filter_map(|suffix| name.strip_suffix(suffix));
            let mut families = bases.filter_map(|base| self.families.get(base));
            return families.any(|family| !is_plain(family.kind));
        }
        let mut names = SUFFIXES.iter().map(|suffix| format!("{name}{suffix}"));
        names.any(|name| self.families.contains_key(&name))
            || labels.contains_key("le")
            || labels.contains_key("quantile")
    }

    /// Removes expired series.
    fn forget(&mut self, now: Instant) {
        self.families.retain(|_, family| {
            let before = family.series.len();
            let is_young = |series: &StoredSeries| series.until.is_none_or(|until| until >= now);
            family.series.retain(|_, series| is_young(series));
            self.series -= before - family.series.len();
            !family.series.is_empty()
        });
        let all = self
            .families
            .values()
            .flat_map(|family| family.series.values());
        self.charge.set(all.map(|series| series.bytes).sum());
        self.last_sweep = Some(now);
    }

    pub(super) fn write(&mut self, now: Instant, page: &mut ExpositionWriter) {
        self.forget(now);
        for (name, family) in &mut self.families {
            for (labels, series) in &mut family.series {
                let mut part = |suffix: &str, label: Option<(&str, &str)>, value: f64| {
                    let labels = labels.iter().map(|(name, value)| (&**name, &**value));
                    let mut labels: Vec<(&str, &str)> = labels.collect();
                    labels.extend(label);
                    page.part(name, suffix, &family.help, family.kind, &labels, value);
                };
                series.value.write(now, &mut part);
            }
        }
    }
}

/// Estimates the memory of a series, and of the lines that a scrape writes for it.
fn series_bytes(
    name: &str,
    labels: &Labels,
    kind: MetricKind,
    shape: &ObserverAggregation,
) -> usize {
    let lines = match (kind, shape) {
        (MetricKind::Counter | MetricKind::Gauge, _) => 1,
        (_, ObserverAggregation::Histogram(bounds)) => bounds.len() + 3,
        (_, ObserverAggregation::Summary { quantiles, .. }) => quantiles.len() + 2,
    };
    let text: usize = labels
        .iter()
        .map(|(name, value)| name.len() + value.len())
        .sum();
    SERIES_BYTES + labels.len() * LABEL_BYTES + (2 + lines) * (name.len() + text)
}

fn kind_of(kind: EventKind, shape: &ObserverAggregation) -> MetricKind {
    match (kind, shape) {
        (EventKind::Counter, _) => MetricKind::Counter,
        (EventKind::Gauge | EventKind::Change, _) => MetricKind::Gauge,
        (EventKind::Observer, ObserverAggregation::Histogram(_)) => MetricKind::Histogram,
        (EventKind::Observer, ObserverAggregation::Summary { .. }) => MetricKind::Summary,
    }
}

impl SeriesValue {
    fn new(kind: MetricKind, shape: &ObserverAggregation, now: Instant) -> Self {
        match shape {
            ObserverAggregation::Histogram(bounds) if kind == MetricKind::Histogram => {
                Self::Histogram {
                    counts: vec![0; bounds.len() + 1],
                    bounds: bounds.clone(),
                    sum: 0.0,
                }
            }
            ObserverAggregation::Summary {
                quantiles,
                age,
                steps,
            } if kind == MetricKind::Summary => Self::Summary {
                targets: quantiles.clone(),
                quantiles: SlidingQuantiles::new(*age, *steps, now),
                count: 0,
                sum: 0.0,
            },
            _ => Self::Number(0.0),
        }
    }

    /// Whether the buckets or quantiles match `shape`.
    fn fits(&self, shape: &ObserverAggregation) -> bool {
        match (self, shape) {
            (Self::Histogram { bounds, .. }, ObserverAggregation::Histogram(wanted)) => {
                bounds == wanted
            }
            (Self::Summary { targets, .. }, ObserverAggregation::Summary { quantiles, .. }) => {
                targets == quantiles
            }
            _ => true,
        }
    }

    fn add(&mut self, kind: EventKind, value: f64, times: u64, now: Instant) {
        match self {
            Self::Number(number) if kind == EventKind::Gauge => *number = value,
            Self::Number(number) => *number += value,
            Self::Histogram {
                bounds,
                counts,
                sum: all,
            } => {
                let index = bounds.partition_point(|bound| *bound < value);
                counts[index] += times;
                *all += value * times as f64;
            }
            Self::Summary {
                targets,
                quantiles,
                count,
                sum,
            } => {
                quantiles.observe(value, times, targets, now);
                *count += times;
                *sum += value * times as f64;
            }
        }
    }

    fn write(&mut self, now: Instant, part: &mut impl FnMut(&str, Option<(&str, &str)>, f64)) {
        match self {
            Self::Number(number) => part("", None, *number),
            Self::Histogram {
                bounds,
                counts,
                sum,
            } => {
                let mut count = 0;
                let bounds = bounds.iter().copied().chain([f64::INFINITY]);
                for (bound, own) in bounds.zip(counts) {
                    count += *own;
                    part("_bucket", Some(("le", &number_label(bound))), count as f64);
                }
                part("_sum", None, *sum);
                part("_count", None, count as f64);
            }
            Self::Summary {
                targets,
                quantiles,
                count,
                sum,
            } => {
                for (quantile, _) in &*targets {
                    let value = quantiles.get(*quantile, targets, now);
                    part("", Some(("quantile", &number_label(*quantile))), value);
                }
                part("_sum", None, *sum);
                part("_count", None, *count as f64);
            }
        }
    }
}
