//! Writes samples, one at a time.

use protos::prometheus::{MetricKind, exposition::Exposition, format_float};

/// Labels of a sample.
pub(crate) type Labels<'a> = &'a [(&'a str, &'a str)];

/// The exposition that collectors write.
pub(crate) struct Page<'a> {
    exposition: &'a mut Exposition,
}

impl<'a> Page<'a> {
    pub(crate) fn new(exposition: &'a mut Exposition) -> Self {
        Self { exposition }
    }

    /// A value that goes up and down.
    pub(crate) fn gauge(&mut self, name: &str, help: &str, labels: Labels, value: f64) {
        self.sample(name, help, MetricKind::Gauge, labels, value);
    }

    /// A value that only grows.
    pub(crate) fn counter(&mut self, name: &str, help: &str, labels: Labels, value: f64) {
        self.sample(name, help, MetricKind::Counter, labels, value);
    }

    /// A counter if its name ends in `_total`, and a gauge otherwise.
    pub(crate) fn by_name(&mut self, name: &str, help: &str, labels: Labels, value: f64) {
        match name.ends_with("_total") {
            true => self.counter(name, help, labels, value),
            false => self.gauge(name, help, labels, value),
        }
    }

    /// A value of which the node exporter does not say what it is.
    pub(crate) fn untyped(&mut self, name: &str, help: &str, labels: Labels, value: f64) {
        self.sample(name, help, MetricKind::Unknown, labels, value);
    }

    /// A text, which stands in the labels.
    pub(crate) fn info(&mut self, name: &str, help: &str, labels: Labels) {
        self.gauge(name, help, labels, 1.0);
    }

    /// A gauge for each possible value of the label `state`, which is 1 for the present one.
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

    /// A value that was measured at this time, in milliseconds since 1970.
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

    /// A sample of a family whose series have names of their own, as histograms do.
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

/// A number as the value of `le` and `quantile`, in Go's form.
pub(crate) fn number_label(value: f64) -> String {
    let mut text = String::new();
    format_float(&mut text, value);
    let whole = text.strip_suffix(".0").map(str::to_owned);
    whole.unwrap_or(text)
}
