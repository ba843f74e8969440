//! The samples of a cgroup, stored without its common labels, because container metadata can change
//! while the samples are cached.

use protos::prometheus::MetricKind;

use crate::page::ExpositionWriter;

/// Labels specific to one sample.
pub(super) type ExtraLabels = Vec<(&'static str, String)>;

/// The samples of a cgroup.
#[derive(Debug, Default)]
pub(super) struct CgroupSamples(Vec<CgroupSample>);

#[derive(Debug)]
struct CgroupSample {
    name: &'static str,
    help: &'static str,
    kind: MetricKind,
    labels: ExtraLabels,
    value: f64,
}

impl CgroupSamples {
    /// Adds a gauge if it has a value.
    pub(super) fn gauge(&mut self, name: &'static str, help: &'static str, value: Option<f64>) {
        self.add(name, help, MetricKind::Gauge, ExtraLabels::new(), value);
    }

    /// Adds a counter if it has a value.
    pub(super) fn counter(&mut self, name: &'static str, help: &'static str, value: Option<f64>) {
        self.add(name, help, MetricKind::Counter, ExtraLabels::new(), value);
    }

    /// Adds a counter with its own labels if it has a value.
    pub(super) fn part(
        &mut self,
        name: &'static str,
        help: &'static str,
        labels: ExtraLabels,
        value: Option<f64>,
    ) {
        self.add(name, help, MetricKind::Counter, labels, value);
    }

    fn add(
        &mut self,
        name: &'static str,
        help: &'static str,
        kind: MetricKind,
        labels: ExtraLabels,
        value: Option<f64>,
    ) {
        if let Some(value) = value {
            self.0.push(CgroupSample {
                name,
                help,
                kind,
                labels,
                value,
            });
        }
    }

    /// Writes the samples with the cgroup's labels.
    pub(super) fn write_metrics(&self, page: &mut ExpositionWriter, labels: &[(&str, &str)]) {
        let mut all = labels.to_vec();
        for sample in &self.0 {
            all.truncate(labels.len());
            all.extend(sample.labels.iter().map(|(name, value)| (*name, &**value)));
            page.sample(sample.name, sample.help, sample.kind, &all, sample.value);
        }
    }
}
