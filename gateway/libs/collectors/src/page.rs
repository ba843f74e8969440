//! Helpers for writing individual samples to an exposition.

use protos::prometheus::{MetricKind, exposition::Exposition, format_float};

/// Labels of a sample.
pub(crate) type Labels<'a> = &'a [(&'a str, &'a str)];

/// Writes samples to an exposition.
pub(crate) struct ExpositionWriter<'a> {
    exposition: &'a mut Exposition,
}

impl<'a> ExpositionWriter<'a> {
    pub(crate) fn new(exposition: &'a mut Exposition) -> Self {
        Self { exposition }
    }

    /// Writes a gauge.
    pub(crate) fn gauge(&mut self, name: &str, help: &str, labels: Labels, value: f64) {
        self.sample(name, help, MetricKind::Gauge, labels, value);
    }

    /// Writes a counter.
    pub(crate) fn counter(&mut self, name: &str, help: &str, labels: Labels, value: f64) {
        self.sample(name, help, MetricKind::Counter, labels, value);
    }

    /// Writes a counter if the name ends in `_total`, and a gauge otherwise.
    pub(crate) fn by_name(&mut self, name: &str, help: &str, labels: Labels, value: f64) {
        if name.ends_with("_total") {
            self.counter(name, help, labels, value)
        } else {
            self.gauge(name, help, labels, value)
        }
    }

    /// Writes an untyped sample, for metrics that are untyped upstream.
    pub(crate) fn untyped(&mut self, name: &str, help: &str, labels: Labels, value: f64) {
        self.sample(name, help, MetricKind::Unknown, labels, value);
    }

    /// Writes an info metric: a gauge with the value 1.
    pub(crate) fn info(&mut self, name: &str, help: &str, labels: Labels) {
        self.gauge(name, help, labels, 1.0);
    }

    /// Writes a gauge for each possible `state`, which is 1 for the current one.
    pub(crate) fn state_set(
        &mut self,
        name: &str,
        help: &str,
        labels: Labels,
        possible: &[&str],
        state: &str,
    ) {
        for possible in possible {
            let labels = [labels, &[("state", *possible)]].concat();
            self.gauge(name, help, &labels, f64::from(*possible == state));
        }
    }

    pub(crate) fn sample(
        &mut self,
        name: &str,
        help: &str,
        kind: MetricKind,
        labels: Labels,
        value: f64,
    ) {
        self.part(name, "", help, kind, labels, value);
    }

    /// Writes a gauge with a timestamp in Unix milliseconds.
    pub(crate) fn sample_at(
        &mut self,
        name: &str,
        help: &str,
        labels: Labels,
        value: f64,
        time: i64,
    ) {
        let mut family = self.exposition.family(name, help, MetricKind::Gauge);
        family.sample_at("", labels, value, time);
    }

    /// Writes a sample with a name suffix, as in histograms and summaries.
    pub(crate) fn part(
        &mut self,
        family: &str,
        suffix: &str,
        help: &str,
        kind: MetricKind,
        labels: Labels,
        value: f64,
    ) {
        let mut family = self.exposition.family(family, help, kind);
        family.sample(suffix, labels, value);
    }
}

/// Formats an `le` or `quantile` label value as Go does.
pub(crate) fn number_label(value: f64) -> String {
    let mut text = String::new();
    format_float(&mut text, value);
    let whole = text.strip_suffix(".0").map(str::to_owned);
    whole.unwrap_or(text)
}
