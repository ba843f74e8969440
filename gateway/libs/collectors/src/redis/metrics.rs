//! Writes metrics with the configured namespace prefix.

use protos::prometheus::{MetricKind, exposition::Exposition};

use crate::page::{ExpositionWriter, Labels, number_label};

/// The metrics of one collection.
pub(super) struct RedisMetrics<'a> {
    page: ExpositionWriter<'a>,
    namespace: &'a str,
}

impl<'a> RedisMetrics<'a> {
    pub(super) fn new(exposition: &'a mut Exposition, namespace: &'a str) -> Self {
        let page = ExpositionWriter::new(exposition);
        Self { page, namespace }
    }

    pub(super) fn gauge(&mut self, name: &str, help: &str, labels: Labels, value: f64) {
        self.sample(name, help, MetricKind::Gauge, labels, value);
    }

    pub(super) fn counter(&mut self, name: &str, help: &str, labels: Labels, value: f64) {
        self.sample(name, help, MetricKind::Counter, labels, value);
    }

    pub(super) fn sample(
        &mut self,
        name: &str,
        help: &str,
        kind: MetricKind,
        labels: Labels,
        value: f64,
    ) {
        self.page
            .sample(&self.full(name), help, kind, labels, value);
    }

    /// Writes a summary, with optional quantiles.
    pub(super) fn summary(
        &mut self,
        name: &str,
        help: &str,
        labels: Labels,
        quantiles: &[(f64, f64)],
        (sum, count): (f64, f64),
    ) {
        let name = self.full(name);
        let parts = quantiles.iter().map(|(quantile, value)| {
            let label = number_label(*quantile);
            ("", Some(("quantile", label)), *value)
        });
        let ends = [("_sum", None, sum), ("_count", None, count)];
        for (suffix, label, value) in parts.chain(ends) {
            self.part(
                &name,
                suffix,
                help,
                MetricKind::Summary,
                labels,
                label,
                value,
            );
        }
    }

    /// Writes a histogram from cumulative buckets.
    pub(super) fn histogram(
        &mut self,
        name: &str,
        help: &str,
        labels: Labels,
        buckets: &[(f64, f64)],
        (sum, count): (f64, f64),
    ) {
        let name = self.full(name);
        let last = (f64::INFINITY, count);
        let parts = buckets.iter().chain([&last]).map(|(bound, value)| {
            let label = number_label(*bound);
            ("_bucket", Some(("le", label)), *value)
        });
        let ends = [("_sum", None, sum), ("_count", None, count)];
        for (suffix, label, value) in parts.chain(ends) {
            self.part(
                &name,
                suffix,
                help,
                MetricKind::Histogram,
                labels,
                label,
                value,
            );
        }
    }

    #[expect(clippy::too_many_arguments, reason = "one line of an exposition")]
    fn part(
        &mut self,
        name: &str,
        suffix: &str,
        help: &str,
        kind: MetricKind,
        labels: Labels,
        label: Option<(&str, String)>,
        value: f64,
    ) {
        let mut all = labels.to_vec();
        if let Some((name, value)) = &label {
            all.push((name, value.as_str()));
        }
        self.page.part(name, suffix, help, kind, &all, value);
    }

    fn full(&self, name: &str) -> String {
        match self.namespace {
            "" => name.to_owned(),
            namespace => format!("{namespace}_{name}"),
        }
    }
}
