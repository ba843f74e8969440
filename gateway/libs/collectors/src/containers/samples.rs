//! What was found of a group, without the labels that all its samples have: what is known of its container can change
//! while the group rests.

use protos::prometheus::MetricKind;

use crate::page::Page;

/// Labels of one sample.
pub(super) type Own = Vec<(&'static str, String)>;

/// The samples of a group.
#[derive(Debug, Default)]
pub(super) struct Samples(Vec<Sample>);

#[derive(Debug)]
struct Sample {
    name: &'static str,
    help: &'static str,
    kind: MetricKind,
    labels: Own,
    value: f64,
}

impl Samples {
    /// A value that goes up and down, if there is one.
    pub(super) fn gauge(&mut self, name: &'static str, help: &'static str, value: Option<f64>) {
        self.add(name, help, MetricKind::Gauge, Own::new(), value);
    }

    /// A value that only grows, if there is one.
    pub(super) fn counter(&mut self, name: &'static str, help: &'static str, value: Option<f64>) {
        self.add(name, help, MetricKind::Counter, Own::new(), value);
    }

    /// The same for one of several series.
    pub(super) fn part(
        &mut self,
        name: &'static str,
        help: &'static str,
        labels: Own,
        value: Option<f64>,
    ) {
        self.add(name, help, MetricKind::Counter, labels, value);
    }

    fn add(
        &mut self,
        name: &'static str,
        help: &'static str,
        kind: MetricKind,
        labels: Own,
        value: Option<f64>,
    ) {
        if let Some(value) = value {
            self.0.push(Sample {
                name,
                help,
                kind,
                labels,
                value,
            });
        }
    }

    /// Writes them with the labels of the group.
    pub(super) fn show(&self, page: &mut Page, labels: &[(&str, &str)]) {
        let mut all = labels.to_vec();
        for sample in &self.0 {
            all.truncate(labels.len());
            all.extend(sample.labels.iter().map(|(name, value)| (*name, &**value)));
            page.sample(sample.name, sample.help, sample.kind, &all, sample.value);
        }
    }
}
