//! The `exceptions` metric.

use std::sync::Arc;

use protos::{
    Span, StateCharge,
    otlp::metrics::v1::{AggregationTemporality, Metric},
    resources,
};

use crate::{
    SpanAggregator,
    labels::{INSTANCE, UniqueLabels},
    series::{FlushInterval, SeriesBudget, SeriesTable, build_sum, encode_request},
};

/// The instrumentation scope that the Collector uses.
const SCOPE: &str = "exceptionsconnector";

/// How often unchanged counts are repeated, so that `rate` finds enough samples.
const REPEAT_NANOSECONDS: u64 = 15_000_000_000;

/// The limit for each data point, which is the default of span metrics.
const EXEMPLARS_MAX: usize = 5;

/// The settings of an [`ExceptionCounter`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExceptionCounterSettings {
    /// The extractor's dimensions. A change discards the series that have the old ones.
    pub dimensions: Vec<crate::Dimension>,
    /// Whether data points link to spans.
    pub has_exemplars: bool,
    /// The cluster node, which labels every data point so that each series has one writer.
    pub instance: Option<String>,
}

/// Counts [occurrences](super::ExceptionOutput::Occurrence) by their attributes.
#[derive(Debug)]
pub struct ExceptionCounter {
    settings: Arc<ExceptionCounterSettings>,
    counts: SeriesTable<u64>,
    budget: SeriesBudget,
    /// When the current counts were last sent.
    flushed: Option<u64>,
}

impl SpanAggregator for ExceptionCounter {
    type Settings = ExceptionCounterSettings;

    fn new(settings: Arc<ExceptionCounterSettings>, _now: u64) -> Self {
        Self {
            settings,
            counts: SeriesTable::default(),
            budget: SeriesBudget::new(0),
            flushed: None,
        }
    }

    fn charge(&mut self) -> &mut StateCharge {
        &mut self.budget.charge
    }

    fn ingest(&mut self, body: &[u8], now: u64) {
        let mut buffer = Vec::new();
        let scopes = resources(body).flat_map(|resource| resource.scopes());
        for span in scopes.flat_map(|scope| scope.entries()).map(Span::new) {
            let mut labels: UniqueLabels<'_> = span.attributes().collect();
            if let Some(instance) = &self.settings.instance {
                labels.add_text(INSTANCE, instance);
            }
            let key = labels.key(&mut buffer);
            let series = self
                .counts
                .series(&labels, key, &mut self.budget, now, || 0);
            series.value += 1;
            if self.settings.has_exemplars {
                series.add_exemplar(span, series.value as f64, EXEMPLARS_MAX);
            }
        }
        self.flushed = None;
    }

    fn select_revision(&mut self, revision: u64, _now: u64) {
        self.budget.revision = revision;
    }

    fn is_empty(&self) -> bool {
        self.counts.len() == 0
    }

    fn flush(&mut self, now: u64) -> Vec<u8> {
        let is_recent = |flushed: u64| now.abs_diff(flushed) < REPEAT_NANOSECONDS;
        let series = self.counts.of_revision(self.budget.revision);
        if series.is_empty() || self.flushed.is_some_and(is_recent) {
            return Vec::new();
        }
        self.flushed = Some(now);

        let interval = FlushInterval { since: None, now };
        let metric = Metric {
            name: "exceptions".to_owned(),
            data: Some(build_sum(
                AggregationTemporality::Cumulative,
                series.into_iter(),
                interval,
            )),
            ..Metric::default()
        };
        encode_request(SCOPE, vec![metric])
    }
}
